//! Creates the accounts and transfers of a plan, and compares the resulting balances.
//!
//! Requests are sent one after the other, so that an account's transfers are created in the order of the plan. Other clients may pay
//! into the same accounts before, meanwhile and afterwards, and an import may be repeated. So the comparison is of what this run
//! added, and recorded balances are compared as of the import's last transfer.
//!
//! Invariants
//! * Through a failover, the same request is retried with the same ids until it is answered or `patience` is over.
//! * A chain of linked events is never split between requests.
//! * What other clients post is never reported as a difference.
//!
//! Not here: whether every balance is the sum of all its transfers (`jangbu verify --audit`).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use indicatif::ProgressBar;
use jangbu_archive::import::plan::{self, EndBalance, File, Plan, Sums};
use jangbu_client::{Client, ClientError, reason};
use jangbu_ledger::{
    Account, AccountFilter, AccountFilterFlags, AccountFlags, AccountId, Amount, Balances, CreateAccountStatus,
    CreateResult, CreateTransferStatus, EVENTS_MAX, Transfer, TransferFlags,
};

use super::report::{DifferentBalance, Loaded, RefusedEvent};
use crate::{
    connection,
    error::{Failure, Kind},
    interruption, progress,
    retry::retry,
    text,
};

/// Returns what was created, and the recorded balances that differ from the ledger's.
pub async fn run(
    client: &Client,
    plan: &Plan,
    batch: usize,
    patience: Duration,
) -> Result<(Loaded, Vec<EndBalance>), Failure> {
    let (began, mut loaded) = (Instant::now(), Loaded::default());
    // Both before anything is created, as a chain can be too long.
    let accounts = requests(&plan.accounts, batch, |account| account.flags.contains(AccountFlags::LINKED))?;
    let transfers = requests(&plan.transfers, batch, |transfer| transfer.flags.contains(TransferFlags::LINKED))?;
    let mut controls = Controls::default();
    plan.transfers.iter().for_each(|(_, transfer)| controls.note(transfer));
    controls.check_role(client, patience).await?;

    let created =
        send("accounts", &accounts, async |rows: &[Account]| create_accounts(client, rows, patience).await).await?;
    let ids = plan.accounts.iter().map(|(line, account)| (*line, account.id.0));
    (loaded.accounts_created, loaded.accounts_already_there) = loaded.count(File::Accounts, ids, &created);

    let parties = plan.transfers.iter().flat_map(|(_, row)| [row.debit_account_id, row.credit_account_id]);
    let parties: BTreeSet<AccountId> =
        parties.chain(plan.recorded.iter().map(|recorded| recorded.account_id)).collect();
    let before = posted(client, &parties, patience).await?;
    let created =
        send("transfers", &transfers, async |rows: &[Transfer]| create_transfers(client, rows, patience).await).await?;
    let after = posted(client, &parties, patience).await?;
    let ids = plan.transfers.iter().map(|(line, transfer)| (*line, transfer.id.0));
    (loaded.transfers_created, loaded.transfers_already_there) = loaded.count(File::Transfers, ids, &created);

    let mut added = BTreeMap::new();
    for ((_, transfer), outcome) in plan.transfers.iter().zip(&created) {
        if matches!(outcome, Outcome::Created(_)) {
            plan::add(&mut added, transfer);
        }
    }
    loaded.balances_compared = added.len() as u64;
    loaded.balances_different = missing_sums(&added, &before, &after);
    let sums = sums_at(client, plan, &after, newest(&created), patience).await?;
    loaded.seconds = began.elapsed().as_secs_f64();
    Ok((loaded, plan.end_balances_that_differ(&sums)))
}

/// The kinds of control transfers of an import, as one transfer. Its id is 0, so the ledger refuses it without a trace.
#[derive(Default)]
pub struct Controls(Transfer);

impl Controls {
    pub fn note(&mut self, transfer: &Transfer) {
        if transfer.flags.intersects(TransferFlags::CONTROL) {
            self.0.flags.0 |= transfer.flags.0 & TransferFlags::CONTROL.0;
            self.0.ledger = transfer.ledger;
        }
    }

    /// Fails if the credential may not send them, so that an import doesn't stop halfway. Blocks on a quorum.
    pub async fn check_role(&self, client: &Client, patience: Duration) -> Result<(), Failure> {
        if self.0.flags == TransferFlags::NONE {
            return Ok(());
        }
        match retry(patience, || client.create_transfers(std::slice::from_ref(&self.0))).await {
            Err(failure) if failure.kind == Kind::Denied => {
                let message = format!("nothing was imported: the files have freezes or limits; {}", failure.message);
                Err(Failure::new(Kind::Denied, message).advise("use a credential with the roles writer and controller"))
            }
            sent => sent.map(drop),
        }
    }
}

/// What became of an event; where it is in the ledger, with its timestamp there.
#[derive(Clone, Copy, Debug)]
pub enum Outcome {
    Created(u64),
    Exists(u64),
    Refused(&'static str),
}

/// The newest timestamp; 0 if none of the events is in the ledger.
fn newest(outcomes: &[Outcome]) -> u64 {
    let timestamp = |outcome: &Outcome| match *outcome {
        Outcome::Created(timestamp) | Outcome::Exists(timestamp) => timestamp,
        Outcome::Refused(_) => 0,
    };
    outcomes.iter().map(timestamp).max().unwrap_or(0)
}

impl Loaded {
    /// Returns how many were created and how many existed, and lists the others by line and id.
    fn count(&mut self, file: File, ids: impl Iterator<Item = (u64, u128)>, outcomes: &[Outcome]) -> (u64, u64) {
        let (mut created, mut exists) = (0, 0);
        for ((line, id), outcome) in ids.zip(outcomes) {
            match *outcome {
                Outcome::Created(_) => created += 1,
                Outcome::Exists(_) => exists += 1,
                Outcome::Refused(status) => self.refused.push(RefusedEvent { file, line, id: id.to_string(), status }),
            }
        }
        (created, exists)
    }
}

/// Sends one request after the other. Returns the outcome of each event.
async fn send<E: Clone>(
    what: &'static str,
    requests: &[&[(u64, E)]],
    create: impl AsyncFn(&[E]) -> Result<Vec<Outcome>, Failure>,
) -> Result<Vec<Outcome>, Failure> {
    let bar = progress::bar(what, requests.iter().map(|rows| rows.len() as u64).sum());
    record_progress(&bar);
    let mut outcomes = Vec::new();
    for rows in requests {
        let events: Vec<E> = rows.iter().map(|(_, event)| event.clone()).collect();
        outcomes.extend(create(&events).await?);
        bar.inc(rows.len() as u64);
        record_progress(&bar);
    }
    bar.finish_and_clear();
    Ok(outcomes)
}

async fn create_accounts(client: &Client, accounts: &[Account], patience: Duration) -> Result<Vec<Outcome>, Failure> {
    use CreateAccountStatus::{Created, Exists, ExistsWithDifferentFlags};
    let results = retry(patience, || client.create_accounts(accounts)).await?.results;
    stop_at_limit(results.iter().map(|result| result.status.code()))?;
    // An account may have been closed since.
    let unclear = accounts.iter().zip(&results);
    let unclear = unclear.filter(|(_, result)| result.status == ExistsWithDifferentFlags);
    let unclear: Vec<AccountId> = unclear.map(|(account, _)| account.id).collect();
    let found = match unclear.is_empty() {
        true => Vec::new(),
        false => retry(patience, || client.lookup_accounts(&unclear)).await?.value,
    };
    // In the order of the ids; missing ones are left out.
    let mut found = found.into_iter().peekable();
    let outcome = |(account, result): (&Account, &CreateResult<CreateAccountStatus>)| match result.status {
        Created => Outcome::Created(result.timestamp),
        Exists => Outcome::Exists(result.timestamp),
        status => match found.next_if(|found| found.id == account.id) {
            Some(found) if is_same_account(account, &found) => Outcome::Exists(found.timestamp),
            _ => Outcome::Refused(status.name()),
        },
    };
    Ok(accounts.iter().zip(&results).map(outcome).collect())
}

/// Blocks on a quorum.
pub async fn create_transfers(
    client: &Client,
    transfers: &[Transfer],
    patience: Duration,
) -> Result<Vec<Outcome>, Failure> {
    use CreateTransferStatus::{Created, Exists};
    let results = retry(patience, || client.create_transfers(transfers)).await?.results;
    stop_at_limit(results.iter().map(|result| result.status.code()))?;
    let outcome = |result: &CreateResult<CreateTransferStatus>| match result.status {
        Created => Outcome::Created(result.timestamp),
        Exists => Outcome::Exists(result.timestamp),
        status => Outcome::Refused(status.name()),
    };
    Ok(results.iter().map(outcome).collect())
}

/// Fails if an event wasn't admitted: transfers that depend on it would burn their ids, and the import couldn't be repeated.
fn stop_at_limit(mut statuses: impl Iterator<Item = u32>) -> Result<(), Failure> {
    match statuses.find_map(reason::of_not_admitted) {
        Some(limit) => Err(connection::failure(ClientError::at_limit(limit))),
        None => Ok(()),
    }
}

/// Whether `found` is the account of the file, apart from what happened to it since.
fn is_same_account(account: &Account, found: &Account) -> bool {
    let mut created = Account {
        flags: found.flags.without(AccountFlags::FROZEN),
        timestamp: 0,
        limit: Amount::ZERO,
        ..found.clone()
    };
    created.set_balances(Balances::default());
    created == *account || created == Account { flags: account.flags.with(AccountFlags::CLOSED), ..account.clone() }
}

/// What was posted to accounts by the log time of the read.
type Posted = BTreeMap<AccountId, (Sums, u64)>;

async fn posted(client: &Client, ids: &BTreeSet<AccountId>, patience: Duration) -> Result<Posted, Failure> {
    let (ids, mut posted): (Vec<AccountId>, _) = (ids.iter().copied().collect(), Posted::new());
    for ids in ids.chunks(EVENTS_MAX) {
        let read = retry(patience, || client.lookup_accounts(ids)).await?;
        let sums = |account: &Account| Sums { debits: account.debits_posted.0, credits: account.credits_posted.0 };
        posted.extend(read.value.iter().map(|account| (account.id, (sums(account), read.at.timestamp))));
    }
    Ok(posted)
}

/// The accounts to which less was posted between two reads than this import added. More can come from other clients.
fn missing_sums(added: &BTreeMap<AccountId, Sums>, before: &Posted, after: &Posted) -> Vec<DifferentBalance> {
    let of = |posted: &Posted, id| posted.get(&id).map_or(Sums::default(), |(sums, _)| *sums);
    let compare = |(id, added): (&AccountId, &Sums)| {
        let (before, after) = (of(before, *id), of(after, *id));
        let debits = after.debits.saturating_sub(before.debits);
        let credits = after.credits.saturating_sub(before.credits);
        (debits < added.debits || credits < added.credits).then(|| DifferentBalance {
            account_id: id.to_string(),
            ledger_debits: debits.to_string(),
            ledger_credits: credits.to_string(),
            file_debits: added.debits.to_string(),
            file_credits: added.credits.to_string(),
        })
    };
    added.iter().filter_map(compare).collect()
}

/// The sums of the accounts for which the file records a balance, as of the import's last transfer: what was posted later is
/// subtracted. `timestamp`: 0 if there is no such transfer; then they are those of now.
async fn sums_at(
    client: &Client,
    plan: &Plan,
    posted: &Posted,
    timestamp: u64,
    patience: Duration,
) -> Result<BTreeMap<AccountId, Sums>, Failure> {
    let mut found = BTreeMap::new();
    for recorded in &plan.recorded {
        let Some((mut sums, read_at)) = posted.get(&recorded.account_id).copied() else { continue };
        if sums.balance() != Some(recorded.balance) && timestamp != 0 {
            let later = posted_between(client, recorded.account_id, timestamp + 1, read_at, patience).await?;
            sums.debits = sums.debits.saturating_sub(later.debits);
            sums.credits = sums.credits.saturating_sub(later.credits);
        }
        found.insert(recorded.account_id, sums);
    }
    Ok(found)
}

/// The sums of an account's transfers from one timestamp to another, both included.
async fn posted_between(
    client: &Client,
    account_id: AccountId,
    mut timestamp_min: u64,
    timestamp_max: u64,
    patience: Duration,
) -> Result<Sums, Failure> {
    const POSTS_NOTHING: TransferFlags = TransferFlags::PENDING.with(TransferFlags::VOID_PENDING_TRANSFER);
    let flags = AccountFilterFlags::DEBITS.with(AccountFilterFlags::CREDITS);
    let mut sums = Sums::default();
    while timestamp_min <= timestamp_max {
        let limit = EVENTS_MAX as u32;
        let filter =
            AccountFilter { account_id, timestamp_min, timestamp_max, limit, flags, ..AccountFilter::default() };
        let page = retry(patience, || client.get_account_transfers(&filter)).await?.value;
        for transfer in page.items.iter().filter(|transfer| !transfer.flags.intersects(POSTS_NOTHING)) {
            match transfer.debit_account_id == account_id {
                true => sums.debits += transfer.amount.0,
                false => sums.credits += transfer.amount.0,
            }
        }
        timestamp_min = match page.items.last() {
            _ if page.scanned_to != 0 => page.scanned_to + 1,
            Some(last) if page.items.len() == EVENTS_MAX => last.timestamp + 1,
            _ => break,
        };
    }
    Ok(sums)
}

/// For the report of an interruption.
pub fn record_progress(bar: &ProgressBar) {
    let (what, there, all) = (bar.message(), bar.position(), bar.length().unwrap_or(0));
    let (there, all) = (text::grouped(there), text::grouped(all));
    interruption::progress(format!("{there} of {all} {what} are in the ledger, and perhaps those of one more request"));
}

/// Splits rows into requests of at most `batch` events, and never a chain.
fn requests<E>(
    mut rows: &[(u64, E)],
    batch: usize,
    is_linked: impl Fn(&E) -> bool,
) -> Result<Vec<&[(u64, E)]>, Failure> {
    let mut requests = Vec::new();
    while let Some((line, _)) = rows.first() {
        let length = request_length(rows, batch, |(_, event)| is_linked(event))
            .map_err(|failure| Failure { message: format!("line {line}: {}", failure.message), ..failure })?;
        let (request, rest) = rows.split_at(length);
        requests.push(request);
        rows = rest;
    }
    Ok(requests)
}

/// How many of these events go into the next request: at most `batch`, and no part of a chain.
pub fn request_length<E>(events: &[E], batch: usize, is_linked: impl Fn(&E) -> bool) -> Result<usize, Failure> {
    let mut end = events.len().min(batch);
    while end > 0 && end < events.len() && is_linked(&events[end - 1]) {
        end -= 1;
    }
    if end == 0 {
        return Err(Failure::usage("a chain of linked events is longer than a request")
            .advise(format!("a request holds at most {EVENTS_MAX}: leave out --batch")));
    }
    Ok(end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_full_and_never_split_a_chain() {
        let split = |events: &str, batch: usize| {
            let rows: Vec<(u64, char)> = (2..).zip(events.chars()).collect();
            let requests = requests(&rows, batch, |event| event.is_uppercase())?;
            let texts = requests.iter().map(|rows| rows.iter().map(|(_, event)| event).collect::<String>());
            Ok::<_, Failure>(texts.collect::<Vec<_>>().join(" "))
        };
        assert_eq!(split("abcdefgh", 3).unwrap(), "abc def gh");
        assert_eq!(split("abCDe", 3).unwrap(), "ab CDe");
        assert_eq!(split("abCDe", 4).unwrap(), "ab CDe");
        assert_eq!(split("abCDe", 5).unwrap(), "abCDe");
        assert_eq!(split("aBCDe", 4).unwrap(), "a BCDe");
        let too_long = split("aBCDEf", 4).unwrap_err().message;
        assert!(too_long.starts_with("line 3: a chain"), "{too_long}");
    }

    #[test]
    fn comparison_ignores_other_writers_and_reports_missing_amounts() {
        let sums = |debits, credits| Sums { debits, credits };
        let posted = |debits, credits| Posted::from([(AccountId(41), (sums(debits, credits), 0))]);
        let added = BTreeMap::from([(AccountId(41), sums(50, 0))]);
        assert!(missing_sums(&added, &posted(100, 7), &posted(150, 7)).is_empty(), "the second month");
        assert!(missing_sums(&added, &posted(100, 7), &posted(155, 9)).is_empty(), "others pay meanwhile");
        assert!(missing_sums(&added, &Posted::new(), &posted(50, 0)).is_empty(), "the first month");
        for (before, after) in [(posted(100, 7), posted(149, 99)), (posted(100, 7), Posted::new())] {
            assert_eq!(missing_sums(&added, &before, &after).len(), 1);
        }
    }

    #[test]
    fn an_account_exists_only_as_the_file_has_it() {
        let account = Account { id: AccountId(1), ledger: 1, code: 1, ..Account::default() };
        let mut found = Account { timestamp: 5, limit: Amount(9), ..account.clone() };
        found.flags = AccountFlags::CLOSED.with(AccountFlags::FROZEN);
        found.set_balances(Balances { debits_posted: Amount(9), ..Balances::default() });
        assert!(is_same_account(&account, &found), "it was used, given a limit, frozen and closed since");
        assert!(!is_same_account(&Account { code: 2, ..account.clone() }, &found));
        let closed = Account { flags: AccountFlags::CLOSED, ..account.clone() };
        assert!(is_same_account(&closed, &found) && !is_same_account(&closed, &account));
    }
}
