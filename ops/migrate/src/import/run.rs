//! Creates the accounts and transfers of a plan, one request after the other.
//!
//! Invariants
//! * Through a failover, a request is retried with the same ids until it is answered or the retry timeout is over.
//! * A chain of linked events is never split between requests.
//! * Nothing is sent after a request with a refusal: what depends on the refused row would burn its id.

use std::{
    collections::{HashMap, HashSet},
    time::{Duration, Instant},
};

use indicatif::{ProgressBar, ProgressDrawTarget};
use jangbu_client::{ClientError, reason};
use jangbu_formats::import::extract::{Extract, Problem, ProblemKind};
use jangbu_ledger::{
    Account, AccountFlags, CreateAccountStatus, CreateResult, CreateTransferStatus, Transfer, TransferFlags, TransferId,
};
use jangbu_program::{
    clock, connection,
    failure::{Failure, Kind},
    interruption, progress, text,
};
use serde::Serialize;

use super::{
    dry_run::EFFECTIVE_TIME_LEAD_MAX,
    plan::{Plan, advice_for_earlier_dates, chain_too_long},
};
use crate::target::Target;

/// What was created.
///
/// A record was already there if the plan found it. Any other counts as created, also when its status is `exists`: that
/// is the answer to this command's own retry.
#[derive(Debug, Default, Serialize)]
pub struct Loaded {
    pub seconds: f64,
    pub accounts_created: u64,
    pub accounts_existing: u64,
    pub transfers_created: u64,
    pub transfers_existing: u64,
    /// The latest timestamp of the extract's transfers; 0 if there is none.
    #[serde(skip)]
    pub newest: u64,
}

/// Creates a plan's accounts and then its transfers, with at most `batch` events in a request. Blocks on a quorum.
pub async fn run(extract: &Extract, plan: &Plan, target: Target<'_>, batch: usize) -> Result<Loaded, Failure> {
    assert!(
        extract.problems.is_empty() && plan.problems.is_empty(),
        "a plan with problems may have rows that burn their ids"
    );
    let began = Instant::now();
    let mut loaded = Loaded {
        accounts_existing: plan.accounts_there,
        transfers_existing: plan.transfers_there,
        newest: plan.newest_there,
        ..Loaded::default()
    };
    plan.controls.check_role(target.client).await?;
    if let Some(latest) = &plan.latest_backdated {
        wait_until_effective(latest, target).await?;
    }
    let mut timestamps = plan.timestamps(extract);
    load_accounts(extract, plan, target, batch, &mut timestamps, &mut loaded).await?;
    load_transfers(extract, plan, target, batch, &mut timestamps, &mut loaded).await?;
    loaded.seconds = began.elapsed().as_secs_f64();
    Ok(loaded)
}

/// Waits until the cluster's clock has passed the effective time of `transfer`. Before then, the ledger would refuse
/// the transfer and burn its id. Blocks on a quorum.
async fn wait_until_effective(transfer: &Transfer, target: Target<'_>) -> Result<(), Failure> {
    // The cluster's clock isn't this far behind, and each probe counts as a refusal in the metrics.
    if transfer.effective_at().saturating_add(EFFECTIVE_TIME_LEAD_MAX) < clock::now_ns() {
        return Ok(());
    }

    // An idle cluster's log time doesn't advance, so only a write reveals its clock. The probe has the id 0, so it is
    // refused, and a refusal has the log time.
    let probe = [Transfer { ledger: transfer.ledger, ..Transfer::default() }];
    loop {
        let results = create_transfers(target, &probe).await?;
        let log_time = results.first().map_or(0, |result| result.timestamp);
        let Some(lead) = transfer.effective_at().checked_sub(log_time) else { return Ok(()) };
        if lead > EFFECTIVE_TIME_LEAD_MAX {
            let message = format!("the effective time of transfer {} is ahead of the cluster's clock", transfer.id);
            return Err(Failure::new(Kind::Conflict, message).advise(CLOCK_IS_BEHIND));
        }
        tokio::time::sleep(Duration::from_nanos(lead)).await;
    }
}

/// Creates the plan's accounts with the next `timestamps`, and counts them in `loaded`. Fails at the first refusal.
async fn load_accounts(
    extract: &Extract,
    plan: &Plan,
    target: Target<'_>,
    batch: usize,
    timestamps: impl Iterator<Item = u64>,
    loaded: &mut Loaded,
) -> Result<(), Failure> {
    let bar = bar_for("accounts", plan.accounts.len(), batch);
    let accounts = plan.accounts.iter().zip(timestamps).map(|(index, timestamp)| {
        let account = &extract.accounts[*index].account;
        let flags = if timestamp == 0 { account.flags } else { account.flags.with(AccountFlags::IMPORTED) };
        Ok(Account { flags, timestamp, ..account.clone() })
    });
    let mut requests = Requests::new(accounts, batch);
    while let Some(accounts) = requests.next(|account| account.flags.contains(AccountFlags::LINKED))? {
        let results = target.client.create_accounts(&accounts).await?.results;
        stop_at_limit(results.iter().map(|result| result.status.code()))?;
        for result in results {
            match result.status {
                CreateAccountStatus::Created | CreateAccountStatus::Exists => loaded.accounts_created += 1,
                CreateAccountStatus::LinkedEventFailed => {}
                status => {
                    let row = &extract.accounts[plan.accounts[bar.position() as usize]];
                    let problem = row.problem(ProblemKind::Refused, status.name());
                    return Err(refused(problem).advise(advice_for_account(status, extract)));
                }
            }
            bar.inc(1);
        }
        record_progress(&bar);
    }
    bar.finish_and_clear();
    Ok(())
}

/// Creates the plan's transfers with the next `timestamps`, and counts them in `loaded`. Fails at the first refusal.
async fn load_transfers(
    extract: &Extract,
    plan: &Plan,
    target: Target<'_>,
    batch: usize,
    timestamps: impl Iterator<Item = u64>,
    loaded: &mut Loaded,
) -> Result<(), Failure> {
    let bar = bar_for("transfers", plan.transfers.len(), batch);
    let transfers = plan.transfers.iter().zip(timestamps).map(|(index, timestamp)| {
        let transfer = extract.row(*index)?.transfer;
        let flags = if timestamp == 0 { transfer.flags } else { transfer.flags.with(TransferFlags::IMPORTED) };
        Ok(Transfer { flags, timestamp, ..transfer })
    });
    let mut requests = Requests::new(transfers, batch);
    while let Some(transfers) = requests.next(is_linked)? {
        // The first dated chain is sent alone. A record of another ledger may be later than this chain but not than the
        // next, and then the ledger would refuse only the first.
        let is_first_dated_request = bar.position() == 0 && plan.dated_after.is_some();
        let alone_count = match transfers.iter().position(|transfer| !is_linked(transfer)) {
            Some(chain_end) if is_first_dated_request => chain_end + 1,
            _ => 0,
        };
        let (alone, rest) = transfers.split_at(alone_count);
        let parts = [alone].into_iter().chain(independent(rest, |id| plan.is_uncertain(id)));

        for transfers in parts.filter(|part| !part.is_empty()) {
            for result in create_transfers(target, transfers).await? {
                match result.status {
                    CreateTransferStatus::Created | CreateTransferStatus::Exists => loaded.transfers_created += 1,
                    CreateTransferStatus::LinkedEventFailed => {}
                    status => {
                        let row = extract.row(plan.transfers[bar.position() as usize])?;
                        let problem = row.problem(ProblemKind::Refused, status.name());
                        return Err(refused(problem).advise(advice_for_transfer(status, extract)));
                    }
                }
                loaded.newest = loaded.newest.max(result.timestamp);
                bar.inc(1);
            }
            record_progress(&bar);
        }
    }
    bar.finish_and_clear();
    Ok(())
}

/// Returns a progress bar, which is hidden if all events fit into one request.
fn bar_for(what: &'static str, count: usize, batch: usize) -> ProgressBar {
    let bar = progress::bar(what, count as u64);
    if count <= batch {
        bar.set_draw_target(ProgressDrawTarget::hidden());
    }
    if count > 0 {
        record_progress(&bar);
    }
    bar
}

/// Returns the failure for a refusal that the plan had ruled out, so the cluster has changed since.
fn refused(problem: Problem) -> Failure {
    Failure::new(Kind::Conflict, format!("the ledger refused {problem}"))
}

const CLOCK_IS_BEHIND: &str = "the cluster's clock is behind this machine's: check both clocks";
const OTHER_WRITER: &str = "another client has written to these accounts or used this id; records already created are \
    kept: run the command again";

fn advice_for_account(status: CreateAccountStatus, extract: &Extract) -> &'static str {
    match status {
        CreateAccountStatus::ImportedEventTimestampMustNotRegress => advice_for_earlier_dates(extract),
        CreateAccountStatus::ImportedEventTimestampMustNotAdvance => CLOCK_IS_BEHIND,
        _ => OTHER_WRITER,
    }
}

fn advice_for_transfer(status: CreateTransferStatus, extract: &Extract) -> &'static str {
    match status {
        CreateTransferStatus::ImportedEventTimestampMustNotRegress => advice_for_earlier_dates(extract),
        CreateTransferStatus::ImportedEventTimestampMustNotAdvance => CLOCK_IS_BEHIND,
        CreateTransferStatus::ClosedUntilMustAdvance => "that period is already closed: remove the row",
        CreateTransferStatus::PeriodClosed => "give the row an effective_at after the ledger's closed period",
        CreateTransferStatus::EffectiveAtBeforePayment => {
            "the original payment is effective from the time it was copied: give the refund a later effective_at, or \
             omit it"
        }
        CreateTransferStatus::PendingTransferExpired => {
            "the row's hold expired during the import; records already created are kept"
        }
        CreateTransferStatus::IdAlreadyFailed => {
            "give the row a new id; such ids can be detected in advance only with a credential for all ledgers"
        }
        _ => OTHER_WRITER,
    }
}

fn is_linked(transfer: &Transfer) -> bool {
    transfer.flags.contains(TransferFlags::LINKED)
}

/// Splits a request where a row can be refused against the plan, so that the rows that depend on it don't burn their
/// ids:
/// * between a transfer that is dated or has a timeout, and the chain that names it. Any client's transfer can make the
///   ledger refuse the first, and so can a quota;
/// * after a chain with a timeout, as a quota refuses its other transfers too;
/// * after a post, void or refund of a transfer that `is_uncertain`;
/// * after the earliest effective time so far in a ledger, which may be in a closed period.
fn independent(transfers: &[Transfer], is_uncertain: impl Fn(TransferId) -> bool) -> Vec<&[Transfer]> {
    let mut parts = Vec::new();
    let mut start = 0;
    let mut end = 0;
    // These are the ids in the current part, `start..end`, that the ledger may refuse.
    let mut uncertain = HashSet::new();
    let mut follows_uncertain = false;
    let mut earliest_by_ledger: HashMap<u32, u64> = HashMap::new();
    for chain in transfers.split_inclusive(|transfer| !is_linked(transfer)) {
        if follows_uncertain || chain.iter().any(|transfer| uncertain.contains(&transfer.named_id())) {
            parts.push(&transfers[start..end]);
            start = end;
            uncertain.clear();
        }
        let mut may_be_closed = false;
        for transfer in chain {
            if transfer.timestamp != 0 || transfer.timeout != 0 {
                uncertain.insert(transfer.id);
            }
            if let Some(effective_at) = transfer.backdated_to() {
                let earliest = earliest_by_ledger.entry(transfer.ledger).or_insert(u64::MAX);
                may_be_closed |= effective_at < *earliest;
                *earliest = effective_at.min(*earliest);
            }
        }
        let names_uncertain = chain.iter().any(|transfer| is_uncertain(transfer.named_id()));
        let is_linked_to_timeout = chain.len() > 1 && chain.iter().any(|transfer| transfer.timeout != 0);
        follows_uncertain = names_uncertain || is_linked_to_timeout || may_be_closed;
        end += chain.len();
    }
    parts.push(&transfers[start..]);
    parts
}

/// Sends one request and returns its results. Fails if a transfer wasn't admitted. Blocks on a quorum.
async fn create_transfers(
    target: Target<'_>,
    transfers: &[Transfer],
) -> Result<Vec<CreateResult<CreateTransferStatus>>, Failure> {
    let results = target.client.create_transfers(transfers).await?.results;
    stop_at_limit(results.iter().map(|result| result.status.code()))?;
    Ok(results)
}

/// Fails if an event wasn't admitted: transfers that depend on it would burn their ids, and the import couldn't be
/// repeated.
fn stop_at_limit(mut statuses: impl Iterator<Item = u32>) -> Result<(), Failure> {
    match statuses.find_map(reason::of_not_admitted) {
        Some(limit) => Err(connection::failure(ClientError::at_limit(limit))),
        None => Ok(()),
    }
}

/// Records the bar's position for the message that is printed if the command is interrupted.
fn record_progress(bar: &ProgressBar) {
    let what = bar.message();
    let there = text::grouped(bar.position());
    let all = text::grouped(bar.length().unwrap_or(0));
    interruption::progress(format!(
        "{there} of {all} {what} are in the ledger; one more request may have been committed"
    ));
}

/// Groups events into requests of at most `batch` events, without splitting chains.
struct Requests<I, E> {
    events: I,
    buffer: Vec<E>,
    batch: usize,
}

impl<E, I: Iterator<Item = Result<E, Failure>>> Requests<I, E> {
    fn new(events: I, batch: usize) -> Requests<I, E> {
        Requests { events, buffer: Vec::new(), batch }
    }

    /// Returns the events of the next request, or `None` after the last. Fails if a chain is longer than a request.
    fn next(&mut self, is_linked: impl Fn(&E) -> bool) -> Result<Option<Vec<E>>, Failure> {
        // Reading one event more than a request holds shows whether this request is the last.
        while self.buffer.len() <= self.batch {
            match self.events.next() {
                Some(event) => self.buffer.push(event?),
                None if self.buffer.is_empty() => return Ok(None),
                None => break,
            }
        }

        let mut end = self.buffer.len().min(self.batch);
        while end > 0 && end < self.buffer.len() && is_linked(&self.buffer[end - 1]) {
            end -= 1;
        }
        if end == 0 {
            return Err(chain_too_long());
        }
        Ok(Some(self.buffer.drain(..end).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_full_and_never_split_a_chain() {
        let split = |events: &str, batch: usize| {
            let mut requests = Requests::new(events.chars().map(Ok), batch);
            let mut texts = Vec::new();
            while let Some(request) = requests.next(|event| event.is_uppercase())? {
                texts.push(String::from_iter(request));
            }
            Ok::<_, Failure>(texts.join(" "))
        };
        assert_eq!(split("abcdefgh", 3).unwrap(), "abc def gh");
        assert_eq!(split("abCDe", 3).unwrap(), "ab CDe");
        assert_eq!(split("abCDe", 4).unwrap(), "ab CDe");
        assert_eq!(split("abCDe", 5).unwrap(), "abCDe");
        assert_eq!(split("aBCDe", 4).unwrap(), "a BCDe");
        assert!(split("aBCDEf", 4).unwrap_err().message.starts_with("a chain"));
    }

    #[test]
    fn a_post_is_not_sent_with_its_dated_pending_transfer_unless_they_are_linked() {
        let lengths = |timestamp, flags| {
            let pending = Transfer { id: TransferId(1), timestamp, flags, ..Transfer::default() };
            let post = Transfer { id: TransferId(2), pending_id: TransferId(1), ..Transfer::default() };
            independent(&[pending, post], |_| false).iter().map(|part| part.len()).collect::<Vec<_>>()
        };
        assert_eq!(lengths(7, TransferFlags::NONE), [1, 1]);
        assert_eq!(lengths(7, TransferFlags::LINKED), [2]);
        assert_eq!(lengths(0, TransferFlags::NONE), [2]);
    }

    #[test]
    fn nothing_is_sent_behind_the_post_of_a_pending_transfer_that_may_expire() {
        let post = Transfer { pending_id: TransferId(1), ..Transfer::default() };
        let transfers = [Transfer::default(), post, Transfer::default(), Transfer::default()];
        let parts = independent(&transfers, |id| id == TransferId(1));
        assert_eq!(parts.iter().map(|part| part.len()).collect::<Vec<_>>(), [2, 2]);
    }

    #[test]
    fn nothing_is_sent_behind_an_effective_time_that_may_be_in_a_closed_period() {
        let transfers = [5, 7, 5, 3, 4].map(|time| Transfer::default().with_effective_at(time));
        assert_eq!(independent(&transfers, |_| false).iter().map(|part| part.len()).collect::<Vec<_>>(), [1, 3, 1]);
    }

    #[test]
    fn nothing_is_sent_behind_a_chain_that_a_quota_may_refuse() {
        let hold = Transfer { id: TransferId(1), timeout: 9, flags: TransferFlags::LINKED, ..Transfer::default() };
        let transfers = [hold, Transfer::default(), Transfer::default()];
        assert_eq!(independent(&transfers, |_| false).iter().map(|part| part.len()).collect::<Vec<_>>(), [2, 1]);
    }
}
