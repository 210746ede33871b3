//! Plans an import: which rows are new, in which order the ledger accepts them, and with which timestamps.
//!
//! ```text
//!     look up    the accounts and transfers that exist already are compared, and left out
//!     order      the source's; by date if the dates are far from that order, unless that refuses more rows, or could change a result
//!     rehearse   a row that lacks money or its pending transfer is held back, and tried again when that comes
//!     date       each record gets its date, or the next free nanosecond
//! ```
//!
//! Invariants
//! * Planning only reads.
//! * The ledger accepts every row of a plan without problems, unless another client has written to its accounts since; with dates, to the cluster.
//!   That needs a credential for all ledgers. A killed run's last request counts as such a write: balances are read before ids.

use std::{
    collections::{HashMap, HashSet, VecDeque, hash_map::Entry},
    io,
    ops::Range,
};

use jangbu_archive::import::extract::{Extract, Origin, Problem, ProblemKind, Record, TransferRow, posted, text_id};
use jangbu_ledger::{
    Account, AccountFlags, AccountId, CreateTransferStatus as Status, EVENTS_MAX, QueryFilter, QueryFilterFlags,
    Transfer, TransferFlags, TransferId,
};
use jangbu_shared::{
    clock,
    failure::{Failure, Kind},
    text,
};

use super::{
    controls::Controls,
    rehearsal::{Original, Rehearsal},
};
use crate::{
    compare::{self, Field, Sums},
    records::{self, read_rows},
    target::Target,
};

const SECOND: u64 = 1_000_000_000;

/// How far dates may be from the source's order, or ahead of this machine's clock. A row's date is often the start of its
/// transaction, and its place in the order the end.
pub const DATES_SLACK: u64 = 60 * SECOND;

pub const OTHER_LEDGERS: &str = "the credential isn't granted all ledgers, so it can't see whether others have used these ids \
    or have later records; then a row is refused, and the rows that need its money burn their ids";

const TAKEN: &str = "exists_with_different_ledger: a record of another ledger has this id";

/// What to create. Rows are named by their indexes in the extract.
#[derive(Default)]
pub struct Plan {
    pub accounts: Vec<usize>,
    /// In the order of creation.
    pub transfers: Vec<usize>,
    pub accounts_there: u64,
    pub transfers_there: u64,
    /// The lines of those among them whose date the ledger doesn't confirm, as it wasn't kept or was moved.
    pub unconfirmed_lines: Vec<u64>,
    /// The latest timestamp of the transfers that exist already.
    pub newest_there: u64,
    /// Rows that are created later than the source has them.
    pub held_back: u64,
    /// Rows that the ledger would refuse, or has with other fields. A plan with a refused row must not be run.
    pub problems: Vec<Problem>,
    pub controls: Controls,
    longest_chain: usize,
    /// The timestamp before the first record. `None`: the cluster gives the timestamps.
    pub dated_after: Option<u64>,
    rehearsal: Rehearsal,
    /// What the refused rows would have posted.
    refused: HashMap<AccountId, Sums>,
    /// The accounts that refuse all their rows, and that a problem names already.
    bad_accounts: HashSet<AccountId>,
}

/// Rows that are linked; most are one row.
type Chain = Range<usize>;

/// What a refused chain waits for.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Need {
    Balance(AccountId),
    Original(TransferId),
}

impl Plan {
    /// Plans without dates, for a cluster or, without one, for an empty cluster. Blocks on a quorum and on the disk.
    pub async fn of(extract: &Extract, target: Option<Target<'_>>) -> Result<Plan, Failure> {
        let (plan, is_sorted) = Plan::in_order(extract, target, true).await?;
        if !is_sorted || plan.problems.is_empty() {
            return Ok(plan);
        }
        let (unsorted, _) = Plan::in_order(extract, target, false).await?;
        Ok(if unsorted.problems.len() < plan.problems.len() { unsorted } else { plan })
    }

    /// Also returns whether it has sorted the rows by date.
    async fn in_order(extract: &Extract, target: Option<Target<'_>>, may_sort: bool) -> Result<(Plan, bool), Failure> {
        let mut plan = Plan::default();
        if let Some(target) = target {
            plan.rehearsal.accounts = target.accounts(extract.account_keys.keys().copied()).await?;
        }
        plan.add_accounts(extract);
        plan.note_bad_accounts(extract);
        let mut chains = plan.new_chains(extract, target).await?;
        plan.longest_chain = chains.iter().map(Chain::len).fold(plan.longest_chain, usize::max);
        let mut latest = 0;
        let is_far_from_order = chains.iter().map(|chain| extract.date(chain.start)).any(|date| {
            latest = latest.max(date);
            latest - date > DATES_SLACK
        });
        // Of two limits the later one stays.
        let is_sorted = may_sort && is_far_from_order && plan.controls.is_empty();
        if is_sorted {
            chains.sort_by_key(|chain| extract.date(chain.start));
        }
        tokio::task::block_in_place(|| plan.add_transfers(extract, chains))?;
        plan.problems.sort_by_key(|problem| (problem.record, problem.line));
        Ok((plan, is_sorted))
    }

    /// Fails unless each chain fits into a request of `batch` events.
    pub fn check_chains(&self, batch: usize) -> Result<(), Failure> {
        if self.longest_chain > batch { Err(chain_too_long()) } else { Ok(()) }
    }

    /// Whether a row names a pending transfer with this id, and that has a timeout.
    pub fn may_expire(&self, id: TransferId) -> bool {
        self.rehearsal.originals.get(&id).is_some_and(|original| original.transfer.timeout != 0)
    }

    /// An account's balance if all new rows were created, the refused ones too.
    pub fn balance(&self, id: AccountId) -> Option<i128> {
        let booked = self.rehearsal.accounts.get(&id).map(Sums::of).unwrap_or_default();
        booked.plus(self.refused.get(&id).copied().unwrap_or_default()).balance()
    }

    fn add_accounts(&mut self, extract: &Extract) {
        let mut end = 0;
        for rows in extract.accounts.split_inclusive(|row| !row.account.flags.contains(AccountFlags::LINKED)) {
            end += rows.len();
            self.longest_chain = self.longest_chain.max(rows.len());
            let mut absent = Vec::new();
            for row in rows {
                match self.rehearsal.accounts.get(&row.account.id) {
                    Some(found) if found.ledger != row.account.ledger => {
                        self.problems.push(row.problem(ProblemKind::Taken, TAKEN));
                    }
                    Some(found) => match different(compare::accounts(extract, &row.account, found)) {
                        Some(reason) => self.problems.push(row.problem(ProblemKind::Different, reason)),
                        None => self.accounts_there += 1,
                    },
                    None => absent.push(row),
                }
            }
            if absent.len() < rows.len() {
                self.problems.extend(absent.iter().map(|row| row.problem(ProblemKind::Refused, PART_OF_CHAIN)));
                continue;
            }
            let chain: Vec<Account> = rows.iter().map(|row| row.account.clone()).collect();
            match self.rehearsal.create_accounts(&chain) {
                Ok(()) => self.accounts.extend(end - rows.len()..end),
                Err((index, status)) => self.problems.push(rows[index].problem(ProblemKind::Refused, status.name())),
            }
        }
    }

    /// Notes the accounts whose own rows are invalid or refused.
    fn note_bad_accounts(&mut self, extract: &Extract) {
        let is_bad_account = |problem: &&Problem| {
            problem.record == Record::Account && matches!(problem.kind, ProblemKind::Invalid | ProblemKind::Refused)
        };
        let problems = extract.problems.iter().chain(&self.problems).filter(is_bad_account);
        self.bad_accounts = problems.map(|problem| AccountId(text_id(&problem.key))).collect();
    }

    /// Returns the chains that aren't in the cluster, and loads the transfers there that they name.
    async fn new_chains(&mut self, extract: &Extract, target: Option<Target<'_>>) -> Result<Vec<Chain>, Failure> {
        let (mut chains, mut chain, mut absent) = (Vec::new(), 0..0, Vec::new());
        let mut originals = Vec::new();
        for start in (0..extract.len()).step_by(EVENTS_MAX) {
            let rows = read_rows(extract, start..extract.len().min(start + EVENTS_MAX))?;
            let used = used_ids(&rows, target).await?;
            for row in rows {
                chain.end += 1;
                let is_last = !row.transfer.flags.contains(TransferFlags::LINKED) || chain.end == extract.len();
                match used.get(&row.transfer.id) {
                    Some(Some(found)) => self.compare(extract, &row, found),
                    Some(None) => {
                        self.problems.push(row.problem(ProblemKind::Refused, BURNT));
                        self.note_refused(&row.transfer);
                    }
                    None => {
                        self.controls.note(&row.transfer);
                        originals.extend(Some(row.transfer.named_id()).filter(|id| *id != TransferId::ZERO));
                        absent.push(row);
                    }
                }
                if is_last {
                    match absent.len() == chain.len() {
                        true => chains.push(chain.clone()),
                        false => self
                            .problems
                            .extend(absent.iter().map(|it| it.problem(ProblemKind::Refused, PART_OF_CHAIN))),
                    }
                    absent.clear();
                    chain.start = chain.end;
                }
            }
        }
        let Some(target) = target else { return Ok(chains) };
        let is_new = |index: usize| {
            chains.get(chains.partition_point(|it| it.end <= index)).is_some_and(|it| it.contains(&index))
        };
        originals.retain(|id| !extract.find(*id).is_some_and(is_new));
        for id in originals {
            if let Some(found) = target.client.get_transfer(id).await?.value {
                let state = found.outcome.map(|outcome| outcome.state);
                self.rehearsal
                    .originals
                    .insert(id, Original { transfer: found.transfer, state, refunded: found.refunded });
            }
        }
        Ok(chains)
    }

    fn compare(&mut self, extract: &Extract, row: &TransferRow, found: &Transfer) {
        self.newest_there = self.newest_there.max(found.timestamp);
        match different(compare::transfers(extract, &row.transfer, found)) {
            // A post, a void or a refund may leave its ledger to its original.
            Some(_) if ![0, found.ledger].contains(&row.transfer.ledger) => {
                self.problems.push(row.problem(ProblemKind::Taken, TAKEN));
            }
            Some(reason) => self.problems.push(row.problem(ProblemKind::Different, reason)),
            // A database's row keeps its id when its date is updated.
            None if extract.origin == Origin::Query || row.date == 0 => self.transfers_there += 1,
            None if is_of_a_later_date(row, found) => {
                let reason = "exists_with_different_timestamp: if it is the same payment, leave the row out; \
                              if it is another, give this row an id of its own";
                self.problems.push(row.problem(ProblemKind::Different, reason));
            }
            None => {
                self.transfers_there += 1;
                self.unconfirmed_lines.extend((row.date.abs_diff(found.timestamp) > DATES_SLACK).then_some(row.line));
            }
        }
    }

    fn add_transfers(&mut self, extract: &Extract, chains: Vec<Chain>) -> io::Result<()> {
        let mut held: HashMap<Need, VecDeque<Chain>> = HashMap::new();
        let (mut supplied, mut held_rows) = (Vec::new(), HashSet::new());
        for chain in chains {
            if let Some(need) = self.attempt(extract, &chain, false, &mut supplied)? {
                held_rows.extend(chain.clone());
                held.entry(need).or_default().push_back(chain);
            }
            // Only the first of each queue is tried again, which keeps the work linear if an account never gets enough.
            while let Some(need) = supplied.pop() {
                while let Some(chain) = held.get_mut(&need).and_then(VecDeque::pop_front) {
                    match self.attempt(extract, &chain, false, &mut supplied)? {
                        None => {}
                        Some(next) if next != need => held.entry(next).or_default().push_back(chain),
                        Some(_) => {
                            held.entry(need).or_default().push_front(chain);
                            break;
                        }
                    }
                }
            }
        }
        // What was queued behind a row that stays may pass. The round after the last success names what is left.
        let mut rest: Vec<Chain> = held.into_values().flatten().collect();
        rest.sort_by_key(|chain| chain.start);
        let mut is_last_round = false;
        while !rest.is_empty() {
            let planned = self.transfers.len();
            for chain in std::mem::take(&mut rest) {
                rest.extend(self.attempt(extract, &chain, is_last_round, &mut Vec::new())?.map(|_| chain));
            }
            is_last_round = self.transfers.len() == planned;
        }
        // A row that stays refused counts as a problem.
        self.held_back = self.transfers.iter().filter(|index| held_rows.contains(*index)).count() as u64;
        Ok(())
    }

    /// Adds a chain to the plan or to the problems, or returns what it needs. Notes what it has `supplied`.
    fn attempt(
        &mut self,
        extract: &Extract,
        chain: &Chain,
        is_final: bool,
        supplied: &mut Vec<Need>,
    ) -> io::Result<Option<Need>> {
        let rows = read_rows(extract, chain.clone())?;
        let transfers: Vec<Transfer> = rows.iter().map(|row| row.transfer.clone()).collect();
        self.substitute_missing_accounts(extract, &rows);
        let Err((index, status)) = self.rehearsal.create_transfers(&transfers, &extract.originals) else {
            self.transfers.extend(chain.clone());
            supplied.extend(transfers.iter().flat_map(|it| {
                [Need::Balance(it.debit_account_id), Need::Balance(it.credit_account_id), Need::Original(it.id)]
            }));
            return Ok(None);
        };
        let refused = &transfers[index];
        if let Some(account) = self.unusable_account(refused, status) {
            self.report_once(extract, account, &rows[index], status);
            transfers.iter().for_each(|transfer| self.fund_despite_refusal(transfer, supplied));
            return Ok(None);
        }
        let account = status.account_at_fault(refused);
        let need = match status {
            Status::ExceedsCredits | Status::ExceedsDebits => account.map(Need::Balance),
            Status::PendingTransferNotFound | Status::OriginalNotFound => Some(Need::Original(refused.named_id())),
            _ => None,
        };
        // A limit that is held back would replace a later one.
        let has_control = transfers.iter().any(|it| it.flags.intersects(TransferFlags::CONTROL));
        if need.is_some() && !is_final && !has_control {
            return Ok(need);
        }
        let account = account.map(|id| format!(" (account {})", compare::account_key(extract, id)));
        self.problems
            .push(rows[index].problem(ProblemKind::Refused, format!("{status}{}", account.unwrap_or_default())));
        transfers.iter().for_each(|transfer| self.note_refused(transfer));
        Ok(None)
    }

    /// Reports each missing account of these rows, and rehearses with an account without limits in its place. Otherwise all its
    /// rows would be refused, and then the rows that need their money.
    fn substitute_missing_accounts(&mut self, extract: &Extract, rows: &[TransferRow]) {
        for row in rows {
            let Transfer { debit_account_id, credit_account_id, ledger, code, .. } = row.transfer;
            let sides =
                [(debit_account_id, Status::DebitAccountNotFound), (credit_account_id, Status::CreditAccountNotFound)];
            for (id, status) in sides {
                if let Entry::Vacant(place) = self.rehearsal.accounts.entry(id) {
                    place.insert(Account { id, ledger, code, ..Account::default() });
                    self.report_once(extract, id, row, status);
                }
            }
        }
    }

    /// Returns the account that has caused a refusal, if it would refuse any such transfer: it is closed, or in another ledger.
    fn unusable_account(&self, refused: &Transfer, status: Status) -> Option<AccountId> {
        let is_elsewhere = |id: &AccountId| self.rehearsal.accounts[id].ledger != refused.ledger;
        match status {
            Status::DebitAccountAlreadyClosed => Some(refused.debit_account_id),
            Status::CreditAccountAlreadyClosed => Some(refused.credit_account_id),
            Status::AccountsMustHaveTheSameLedger => {
                [refused.debit_account_id, refused.credit_account_id].into_iter().find(is_elsewhere)
            }
            _ => None,
        }
    }

    /// Reports a row that a bad account refuses, unless a problem names that account already.
    fn report_once(&mut self, extract: &Extract, account: AccountId, row: &TransferRow, status: Status) {
        if self.bad_accounts.insert(account) {
            let key = compare::account_key(extract, account);
            let reason = format!("{status} (account {key}); its other rows aren't listed");
            self.problems.push(row.problem(ProblemKind::Refused, reason));
        }
    }

    /// Notes a refused transfer, but gives an account with a limit the money that it would have got. Otherwise that account's
    /// later rows would be refused too.
    fn fund_despite_refusal(&mut self, transfer: &Transfer, supplied: &mut Vec<Need>) {
        for (id, sums) in Sums::postings(transfer, posted(transfer)) {
            let account = self.rehearsal.accounts.get_mut(&id).expect("a missing account has a substitute");
            let funded_flag = match sums.credits {
                0 => AccountFlags::CREDITS_MUST_NOT_EXCEED_DEBITS,
                _ => AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS,
            };
            let after = Sums::of(account).plus(sums);
            let fits = after.debits < u128::MAX - account.debits_pending.0
                && after.credits < u128::MAX - account.credits_pending.0;
            if account.flags.contains(funded_flag) && fits {
                account.debits_posted.0 = after.debits;
                account.credits_posted.0 = after.credits;
                supplied.push(Need::Balance(id));
            } else {
                let refused = self.refused.entry(id).or_default();
                *refused = refused.plus(sums);
            }
        }
    }

    fn note_refused(&mut self, transfer: &Transfer) {
        for (id, sums) in Sums::postings(transfer, posted(transfer)) {
            let refused = self.refused.entry(id).or_default();
            *refused = refused.plus(sums);
        }
    }
}

const BURNT: &str =
    "id_already_failed: the ledger has refused this id before, and never takes it again; the row needs another id";
const PART_OF_CHAIN: &str = "the id of another row of its linked chain is used already";

/// Dates.
impl Plan {
    /// Gives the records their dates, if the source has any and the cluster's records aren't later. Blocks on a quorum.
    pub async fn keep_dates(&mut self, extract: &Extract, target: Option<Target<'_>>) -> Result<(), Failure> {
        let first = self.transfers.first().filter(|_| extract.transfer_fields.contains("timestamp"));
        let Some(first) = first.map(|index| extract.date(*index)) else { return Ok(()) };
        let (account, transfer) = match target {
            Some(target) => latest_records(extract, target).await?,
            None => (None, None),
        };
        let is_continued = transfer.as_ref().is_some_and(|transfer| extract.find(transfer.id).is_some());
        let own_account = account.as_ref().filter(|it| is_continued && extract.account_keys.contains_key(&it.id));
        if (is_continued && transfer.as_ref().is_some_and(|it| !it.flags.contains(TransferFlags::IMPORTED)))
            || own_account.is_some_and(|it| !it.flags.contains(AccountFlags::IMPORTED))
        {
            // Rows of this source have the cluster's timestamps already.
            return Ok(());
        }
        let is_own_account = own_account.is_some();
        let records = [
            account.map(|account| ("account", account.id.0, account.timestamp, is_own_account)),
            transfer.map(|transfer| ("transfer", transfer.id.0, transfer.timestamp, is_continued)),
        ];
        let mut after = first.min(clock::now_ns() - SECOND).saturating_sub(self.accounts.len() as u64 + 1);
        for (record, id, timestamp, is_own) in records.into_iter().flatten() {
            if !is_own && timestamp > first + SECOND {
                let (timestamp, first) = (text::timestamp_text(timestamp), text::timestamp_text(first));
                let message = format!(
                    "dates can't be kept: the cluster has {record} {id} of {timestamp}, and the rows begin at {first}"
                );
                return Err(Failure::new(Kind::Conflict, message).advise(NO_DATES));
            }
            after = after.max(timestamp);
        }
        self.dated_after = Some(after);

        let future = clock::now_ns() + DATES_SLACK;
        let has_timeouts = extract.transfer_fields.contains("timeout");
        for index in self.transfers.iter().filter(|index| has_timeouts || extract.date(**index) > future) {
            let row = extract.row(*index)?;
            if row.date > future {
                self.problems.push(row.problem(ProblemKind::Refused, "timestamp: is in the future"));
            } else if row.transfer.timeout != 0 {
                self.problems.push(row.problem(ProblemKind::Refused, "timeout: must be 0 where dates are kept"));
            }
        }
        Ok(())
    }

    /// The timestamps of the accounts and then of the transfers; 0 without dates.
    pub fn timestamps<'a>(&'a self, extract: &'a Extract) -> impl Iterator<Item = u64> + 'a {
        // The ledger takes only the past.
        let (mut last, past) = (self.dated_after, clock::now_ns() - SECOND);
        let dates = self.accounts.iter().map(|_| 0).chain(self.transfers.iter().map(|index| extract.date(*index)));
        dates.map(move |date| {
            last = last.map(|last| date.min(past).max(last + 1));
            last.unwrap_or(0)
        })
    }

    /// How many transfers get a timestamp that is more than a second later than their date.
    pub fn dates_moved(&self, extract: &Extract) -> u64 {
        let timestamps = self.timestamps(extract).skip(self.accounts.len()).zip(&self.transfers);
        timestamps.filter(|(timestamp, index)| *timestamp > extract.date(**index) + SECOND).count() as u64
    }
}

pub const NO_DATES: &str = "timestamps are ordered over the whole cluster: use a cluster that nothing else writes to, or add \
    --no-dates, which gives every row the time of its creation";

/// The latest account and transfer of the cluster; of the source's ledgers, if the credential isn't granted all.
async fn latest_records(extract: &Extract, target: Target<'_>) -> Result<(Option<Account>, Option<Transfer>), Failure> {
    let Target { client } = target;
    let latest = |ledger| QueryFilter { ledger, limit: 1, flags: QueryFilterFlags::REVERSED, ..QueryFilter::default() };
    let ledgers = if target.sees_all_ledgers().await? { [0].into() } else { records::ledgers(extract) };
    let (mut accounts, mut transfers) = (Vec::new(), Vec::new());
    for filter in ledgers.into_iter().map(latest) {
        accounts.extend(client.query_accounts(&filter).await?.value);
        // One page: a transfer beyond it is older than many of other ledgers, and those decide whether dates can be kept.
        transfers.extend(client.query_transfers(&filter).await?.value.items);
    }
    Ok((accounts.into_iter().max_by_key(|it| it.timestamp), transfers.into_iter().max_by_key(|it| it.timestamp)))
}

/// The ids of these rows that the cluster knows: with their transfer, or without one if the id is burnt.
async fn used_ids(
    rows: &[TransferRow],
    target: Option<Target<'_>>,
) -> Result<HashMap<TransferId, Option<Transfer>>, Failure> {
    let Some(Target { client }) = target else { return Ok(HashMap::new()) };
    let mut ids: Vec<TransferId> = rows.iter().map(|row| row.transfer.id).collect();
    let found = client.lookup_transfers(&ids).await?.value;
    let mut used: HashMap<_, _> = found.into_iter().map(|transfer| (transfer.id, Some(transfer))).collect();
    ids.retain(|id| !used.contains_key(id));
    if !ids.is_empty() {
        let refusals = client.lookup_refusals(&ids).await?.value;
        let burnt = refusals.iter().filter(|it| it.status.is_transient() || it.status == Status::IdAlreadyFailed);
        used.extend(burnt.map(|refusal| (refusal.transfer.id, None)));
    }
    Ok(used)
}

/// Whether the row can't be the one that `found` was made from: a bank's numbers may start again on each statement. A transfer's
/// timestamp is never before its row's date, unless that was in the future and wasn't kept.
fn is_of_a_later_date(row: &TransferRow, found: &Transfer) -> bool {
    row.date > found.timestamp + DATES_SLACK
        && (found.flags.contains(TransferFlags::IMPORTED) || row.date <= clock::now_ns())
}

fn different(fields: Vec<Field>) -> Option<String> {
    let Field { name, source, ledger } = fields.first()?;
    Some(format!("exists_with_different_{name}: `{source}` here, `{ledger}` in the ledger"))
}

pub fn chain_too_long() -> Failure {
    Failure::usage("a chain of linked events is longer than a request")
        .advise(format!("a request holds at most {EVENTS_MAX}: leave out --batch"))
}

#[cfg(test)]
mod tests {
    use jangbu_archive::import::csv::Reading;

    use super::*;

    /// Account 1 has no limit; 2 and 3 must not be overdrawn. A row is id, debit, credit, amount, flags, named id, second.
    async fn plan(rows: &[&str]) -> (Extract, Plan) {
        let accounts = "id,ledger,code,flags\n1,1,1,\n2,1,1,debits_must_not_exceed_credits\n3,1,1,debits_must_not_exceed_credits\n";
        let mut transfers =
            "ledger,code,id,debit_account_id,credit_account_id,amount,flags,pending_id,original_id,timestamp\n"
                .to_owned();
        for row in rows {
            let (fields, time) = row.split_once('@').unwrap_or((row, "00:00"));
            let (fields, named_id) = fields.rsplit_once(',').unwrap();
            let ids = if fields.ends_with("refund") { format!(",{named_id}") } else { format!("{named_id},") };
            transfers += &format!("1,1,{fields},{ids},2020-01-01T00:{time}Z\n");
        }
        let extract =
            Extract::read(transfers.as_bytes(), Some(accounts.as_bytes()), &Reading::default(), Origin::File, true);
        let extract = extract.unwrap();
        assert_eq!(extract.problems, []);
        let mut plan = Plan::of(&extract, None).await.unwrap();
        plan.keep_dates(&extract, None).await.unwrap();
        (extract, plan)
    }

    fn refused(plan: &Plan) -> Vec<(&str, &str)> {
        plan.problems.iter().map(|problem| (problem.key.as_str(), problem.reason.as_str())).collect()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_row_is_held_back_until_its_credit_or_its_pending_transfer_has_come() {
        let (_, plan) = plan(&["1,3,1,5,,", "2,2,3,5,post_pending_transfer,3", "3,2,3,5,pending,", "4,1,2,5,,"]).await;
        assert_eq!((refused(&plan), &plan.transfers[..], plan.held_back), (vec![], &[3, 2, 1, 0][..], 3));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_row_that_is_dated_after_the_creation_of_its_transfer_is_refused() {
        let (extract, mut plan) = plan(&["1,1,2,5,,"]).await;
        let row = extract.row(0).unwrap();
        plan.compare(&extract, &row, &Transfer { timestamp: row.date - 3_600 * SECOND, ..row.transfer.clone() });
        assert_eq!((plan.transfers_there, plan.problems.len()), (0, 1));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_row_that_stays_refused_is_named_and_those_behind_it_are_not() {
        let (_, plan) = plan(&["1,2,1,900,,", "2,2,1,5,,", "3,1,2,5,,", "4,1,9,5,,", "5,1,1,5,,"]).await;
        let expected = [
            ("1", "exceeds_credits (account 2)"),
            ("4", "credit_account_not_found (account 9); its other rows aren't listed"),
            ("5", "accounts_must_be_different"),
        ];
        assert_eq!((refused(&plan), &plan.transfers[..]), (expected.to_vec(), &[2, 3, 1][..]));
        assert_eq!(plan.balance(AccountId(2)), Some(-900), "the sum of its rows");
        assert_eq!(plan.held_back, 1, "a refused row isn't also counted as held back");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn chains_refunds_holds_freezes_and_limits_follow_the_ledgers_rules() {
        let (_, plan) = plan(&[
            "1,1,2,10,,",
            "2,2,1,6,refund,1",
            "3,1,2,10,linked,",
            "4,2,1,6,refund,1",
            "5,2,3,4,pending,",
            "6,2,3,4,void_pending_transfer,5",
            "7,2,3,4,post_pending_transfer,5",
            "8,2,1,0,freezing,",
            "9,2,1,1,,",
        ])
        .await;
        let expected = [
            ("4", "exceeds_refundable_amount"),
            ("7", "pending_transfer_already_voided"),
            ("9", "debit_account_frozen (account 2)"),
        ];
        assert_eq!((refused(&plan), &plan.transfers[..]), (expected.to_vec(), &[0, 1, 4, 5, 7][..]));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn timestamps_increase_and_rows_are_sorted_only_if_their_dates_are_far_from_the_order() {
        let start = 1_577_836_800 * SECOND;
        let (extract, near) = plan(&["1,1,2,5,,@00:09", "2,1,2,5,,@00:00"]).await;
        let timestamps: Vec<u64> = near.timestamps(&extract).map(|timestamp| timestamp - start).collect();
        assert_eq!(timestamps, [9 * SECOND - 3, 9 * SECOND - 2, 9 * SECOND - 1, 9 * SECOND, 9 * SECOND + 1]);
        assert_eq!(near.dates_moved(&extract), 1);
        let (extract, far) = plan(&["1,1,2,5,,@09:00", "2,1,2,5,,@00:00"]).await;
        assert_eq!((&far.transfers[..], far.dates_moved(&extract)), (&[1, 0][..], 0));
        let (_, frozen) = plan(&["1,1,2,5,,@09:00", "2,3,1,0,freezing,@00:00"]).await;
        assert_eq!(frozen.transfers, [0, 1], "a control transfer keeps its place");
        // By date, the last row would take the money that the second needs.
        let (_, valid) = plan(&["1,1,2,5,,@00:00", "2,2,3,5,,@09:00", "3,3,2,5,,@09:01", "4,2,1,5,,@01:00"]).await;
        assert_eq!((refused(&valid), &valid.transfers[..]), (vec![], &[0, 1, 2, 3][..]));
    }
}
