//! Plans an import: which rows are new, in which order the ledger accepts them, and with which timestamps.
//!
//! ```text
//!     look up    the accounts and transfers that exist already are compared, and left out
//!     order      as in the source; by date if the dates are far from that order, unless sorting refuses more rows
//!                or could change a result
//!     dry run    a row that lacks money or its pending transfer is held back, and tried again when that comes
//!     date       each record gets its date, or the next free nanosecond
//! ```
//!
//! Invariants
//! * Planning only reads.
//! * The ledger accepts every row of a plan that has no problems, unless another client has since written to the plan's
//!   accounts or, if dates are kept, to the cluster. The last request of a killed run counts as such a write, because
//!   balances are read before ids. The guarantee needs a credential for all ledgers. It doesn't cover an effective
//!   time in one of the cluster's closed periods (`run.rs`).

use std::{
    collections::{HashMap, HashSet, VecDeque, hash_map::Entry},
    io,
    ops::Range,
};

use jangbu_formats::import::extract::{Extract, Origin, Problem, ProblemKind, Record, TransferRow, posted};
use jangbu_ledger::{
    Account, AccountFlags, AccountId, CreateTransferStatus as Status, EVENTS_MAX, QueryFilter, QueryFilterFlags,
    Transfer, TransferFlags, TransferId,
};
use jangbu_program::{
    clock,
    failure::{Failure, Kind},
    text,
};

use super::{
    controls::Controls,
    dry_run::{DryRun, Original},
};
use crate::{
    compare::{self, Field, Sums},
    records::{self, read_rows},
    target::Target,
};

const SECOND: u64 = 1_000_000_000;

/// How far dates may be from the source's order, or ahead of this machine's clock. A row's date is often the start of
/// its transaction, and its place in the order the end.
pub const DATES_SLACK: u64 = 60 * SECOND;

pub const OTHER_LEDGERS: &str = "the credential doesn't have access to all ledgers, so the command can't check whether \
    other ledgers use these ids or have newer records; if they do, a row will be refused, and the ids of rows that \
    depend on its funds will become unusable";

const TAKEN: &str = "exists_with_different_ledger: a record in another ledger has this id";

/// The rows that an import creates, and the problems that prevent it. Rows are named by their indexes in the extract.
#[derive(Default)]
pub struct Plan {
    pub accounts: Vec<usize>,
    /// The new transfers, in the order of their creation.
    pub transfers: Vec<usize>,
    /// The number of rows whose account exists already, with the same fields.
    pub accounts_there: u64,
    /// The number of rows whose transfer exists already, with the same fields.
    pub transfers_there: u64,
    /// The lines of the existing transfers whose timestamp isn't the row's date, because the date was moved or not
    /// kept.
    pub unconfirmed_lines: Vec<u64>,
    /// The latest timestamp of the transfers that exist already.
    pub newest_there: u64,
    /// The number of rows that are created out of order, because they wait for a later row.
    pub held_back: u64,
    /// Rows that the ledger would refuse, or has with other fields. A plan with a refused row must not be run.
    pub problems: Vec<Problem>,
    pub controls: Controls,
    longest_chain: usize,
    /// The timestamp before the first record, if dates are kept. Otherwise the cluster assigns the timestamps.
    pub dated_after: Option<u64>,
    /// The new transfer with the latest effective time, if any is backdated.
    pub latest_backdated: Option<Transfer>,
    /// The originals that have a backdated refund, and no effective time of their own. The dry run assumes that they
    /// keep their dates.
    dated_originals: HashSet<TransferId>,
    dry_run: DryRun,
    /// What the refused rows would have posted.
    refused: HashMap<AccountId, Sums>,
    /// The accounts that refuse all their rows, and that a problem names already.
    bad_accounts: HashSet<AccountId>,
}

/// The indexes of rows that are linked. Most chains have one row.
type Chain = Range<usize>;

/// What a refused chain waits for.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Need {
    Balance(AccountId),
    Original(TransferId),
}

/// The order in which chains are tried.
#[derive(Clone, Copy, PartialEq)]
enum Order {
    Source,
    Date,
}

/// What becomes of a refused chain that a later row could make valid.
#[derive(Clone, Copy, PartialEq)]
enum OnNeed {
    HoldBack,
    Report,
}

impl Plan {
    /// Plans without dates, for a cluster or, without one, for an empty cluster. Blocks on a quorum and on the disk.
    pub async fn of(extract: &Extract, target: Option<Target<'_>>) -> Result<Plan, Failure> {
        let (plan, order) = Plan::in_order(extract, target, Order::Date).await?;
        if order == Order::Source || plan.problems.is_empty() {
            return Ok(plan);
        }
        let (unsorted, _) = Plan::in_order(extract, target, Order::Source).await?;
        Ok(if unsorted.problems.len() < plan.problems.len() { unsorted } else { plan })
    }

    /// Returns a plan and the order that it has used. Even if `Order::Date` is preferred, the rows are sorted only if
    /// their dates are far from the source's order, and none is a control transfer.
    async fn in_order(
        extract: &Extract,
        target: Option<Target<'_>>,
        preferred: Order,
    ) -> Result<(Plan, Order), Failure> {
        let mut plan = Plan::default();
        if let Some(target) = target {
            plan.dry_run.accounts = target.accounts(extract.account_keys.keys().copied()).await?;
        }
        plan.add_accounts(extract);
        plan.note_bad_accounts(extract);

        let mut chains = plan.new_chains(extract, target).await?;
        plan.longest_chain = chains.iter().map(Chain::len).fold(plan.longest_chain, usize::max);
        // Control transfers keep their order, because the later of two limits replaces the earlier one.
        let may_sort = plan.controls.is_empty() && are_dates_far_from_order(extract, &chains);
        let order = if may_sort { preferred } else { Order::Source };
        if order == Order::Date {
            chains.sort_by_key(|chain| extract.date(chain.start));
        }

        tokio::task::block_in_place(|| plan.add_transfers(extract, chains))?;
        plan.problems.sort_by_key(|problem| (problem.record, problem.line));
        Ok((plan, order))
    }

    /// Fails unless each chain fits into a request of `batch` events.
    pub fn check_chains(&self, batch: usize) -> Result<(), Failure> {
        if self.longest_chain > batch { Err(chain_too_long()) } else { Ok(()) }
    }

    /// Returns whether the ledger may refuse a row that names this transfer, although the dry run accepted it. A
    /// pending transfer with a timeout may expire, and an original may be dated after its refund's effective time.
    pub fn is_uncertain(&self, id: TransferId) -> bool {
        let may_expire = self.dry_run.originals.get(&id).is_some_and(|original| original.transfer.timeout != 0);
        may_expire || self.dated_originals.contains(&id)
    }

    /// Returns the balance that an account would have if all new rows were created, including the refused ones.
    pub fn balance(&self, id: AccountId) -> Option<i128> {
        let booked = self.dry_run.accounts.get(&id).map(Sums::of).unwrap_or_default();
        booked.plus(self.refused.get(&id).copied().unwrap_or_default()).balance()
    }

    /// Returns whether the new rows lead to the balance that each account's last row records.
    pub fn reaches_closing_balances(&self, extract: &Extract) -> bool {
        extract.closing_balances.iter().all(|(id, balance)| self.balance(*id) == Some(*balance))
    }

    /// Compares the accounts that exist with their rows, and plans each chain of new accounts that the rules accept.
    fn add_accounts(&mut self, extract: &Extract) {
        let mut end = 0;
        for rows in extract.accounts.split_inclusive(|row| !row.account.flags.contains(AccountFlags::LINKED)) {
            end += rows.len();
            self.longest_chain = self.longest_chain.max(rows.len());
            let mut absent = Vec::new();
            for row in rows {
                match self.dry_run.accounts.get(&row.account.id) {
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
            match self.dry_run.create_accounts(&chain) {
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
        self.bad_accounts = problems.map(|problem| extract.account_id(&problem.key)).collect();
    }

    /// Returns the chains that aren't in the cluster, and loads the existing transfers that they name. Compares the
    /// other rows with the cluster's transfers.
    async fn new_chains(&mut self, extract: &Extract, target: Option<Target<'_>>) -> Result<Vec<Chain>, Failure> {
        let mut chains: Vec<Chain> = Vec::new();
        let mut chain = 0..0;
        // These are the rows of the current chain whose ids the cluster doesn't know.
        let mut absent = Vec::new();
        let mut originals = Vec::new();
        for start in (0..extract.len()).step_by(EVENTS_MAX) {
            let rows = read_rows(extract, start..extract.len().min(start + EVENTS_MAX))?;
            let used = used_ids(&rows, target).await?;
            for row in rows {
                chain.end += 1;
                let is_last = !row.transfer.flags.contains(TransferFlags::LINKED) || chain.end == extract.len();
                match used.get(&row.transfer.id) {
                    Some(UsedId::Exists(found)) => self.compare(extract, &row, found),
                    Some(UsedId::Burnt) => {
                        self.problems.push(row.problem(ProblemKind::Refused, BURNT));
                        self.note_refused(&row.transfer);
                    }
                    None => {
                        self.controls.note(&row.transfer);
                        if row.transfer.named_id() != TransferId::ZERO {
                            originals.push(row.transfer.named_id());
                        }
                        absent.push(row);
                    }
                }
                if is_last {
                    if absent.len() == chain.len() {
                        chains.push(chain.clone());
                    } else {
                        self.problems.extend(absent.iter().map(|row| row.problem(ProblemKind::Refused, PART_OF_CHAIN)));
                    }
                    absent.clear();
                    chain.start = chain.end;
                }
            }
        }

        let Some(target) = target else { return Ok(chains) };
        let is_new = |index: usize| {
            let candidate = chains.partition_point(|chain| chain.end <= index);
            chains.get(candidate).is_some_and(|chain| chain.contains(&index))
        };
        originals.retain(|id| !extract.find(*id).is_some_and(is_new));
        self.load_originals(originals, target).await?;
        Ok(chains)
    }

    /// Copies the transfers with these ids from the cluster into the dry run, if they exist.
    async fn load_originals(&mut self, originals: Vec<TransferId>, target: Target<'_>) -> Result<(), Failure> {
        for id in originals {
            if let Some(found) = target.client.get_transfer(id).await?.value {
                let state = found.outcome.map(|outcome| outcome.state);
                let original = Original { transfer: found.transfer, state, refunded: found.refunded };
                self.dry_run.originals.insert(id, original);
            }
        }
        Ok(())
    }

    /// Counts a row as already there if it agrees with the transfer that has its id. Otherwise notes a problem.
    fn compare(&mut self, extract: &Extract, row: &TransferRow, found: &Transfer) {
        self.newest_there = self.newest_there.max(found.timestamp);
        match different(compare::transfers(extract, &row.transfer, found)) {
            // A post, a void or a refund may have the ledger 0, which means the ledger of its original.
            Some(_) if ![0, found.ledger].contains(&row.transfer.ledger) => {
                self.problems.push(row.problem(ProblemKind::Taken, TAKEN));
            }
            Some(reason) => self.problems.push(row.problem(ProblemKind::Different, reason)),
            // A database's row keeps its id when its date is updated.
            None if extract.origin == Origin::Query || row.date == 0 => self.transfers_there += 1,
            None if is_of_a_later_date(row, found) => {
                let reason = "exists_with_different_timestamp: if this is the same payment, remove the row; if it is a \
                    different payment, give the row its own id";
                self.problems.push(row.problem(ProblemKind::Different, reason));
            }
            None => {
                self.transfers_there += 1;
                if row.date.abs_diff(found.timestamp) > DATES_SLACK {
                    self.unconfirmed_lines.push(row.line);
                }
            }
        }
    }

    /// Dry-runs the chains in order. A chain that lacks money or its original is held back, and is tried again when
    /// another chain may have supplied that need.
    fn add_transfers(&mut self, extract: &Extract, chains: Vec<Chain>) -> io::Result<()> {
        let mut held: HashMap<Need, VecDeque<Chain>> = HashMap::new();
        let mut held_rows = HashSet::new();
        let mut supplied = Vec::new();
        for chain in chains {
            if let Some(need) = self.attempt(extract, &chain, OnNeed::HoldBack, &mut supplied)? {
                held_rows.extend(chain.clone());
                held.entry(need).or_default().push_back(chain);
            }
            // A queue is retried only up to the first chain that still has the same need. That keeps the work linear if
            // an account never gets enough.
            while let Some(need) = supplied.pop() {
                while let Some(chain) = held.get_mut(&need).and_then(VecDeque::pop_front) {
                    match self.attempt(extract, &chain, OnNeed::HoldBack, &mut supplied)? {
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

        self.add_remaining(extract, held.into_values().flatten().collect())?;
        // A row that stays refused counts as a problem, and not as held back.
        self.held_back = self.transfers.iter().filter(|index| held_rows.contains(*index)).count() as u64;
        Ok(())
    }

    /// Retries the chains that are still held back, in rounds: a valid chain may have been queued behind one that stays
    /// refused. After a round without a success, the next round reports the refusals.
    fn add_remaining(&mut self, extract: &Extract, mut remaining: Vec<Chain>) -> io::Result<()> {
        remaining.sort_by_key(|chain| chain.start);
        let mut on_need = OnNeed::HoldBack;
        while !remaining.is_empty() {
            let planned_before = self.transfers.len();
            for chain in std::mem::take(&mut remaining) {
                let need = self.attempt(extract, &chain, on_need, &mut Vec::new())?;
                if need.is_some() {
                    remaining.push(chain);
                }
            }
            on_need = if self.transfers.len() == planned_before { OnNeed::Report } else { OnNeed::HoldBack };
        }
        Ok(())
    }

    /// Dry-runs a chain, and adds it to the plan or to the problems. If the chain is held back instead, returns what
    /// it needs. Adds to `supplied` the needs of other chains that this chain may have met.
    fn attempt(
        &mut self,
        extract: &Extract,
        chain: &Chain,
        on_need: OnNeed,
        supplied: &mut Vec<Need>,
    ) -> io::Result<Option<Need>> {
        let rows = read_rows(extract, chain.clone())?;
        let transfers: Vec<Transfer> = rows.iter().map(|row| row.transfer.clone()).collect();
        self.substitute_missing_accounts(extract, &rows);
        let Err((index, status)) = self.dry_run.create_transfers(&transfers, &extract.originals) else {
            self.transfers.extend(chain.clone());
            for row in &rows {
                self.note_times(row);
            }
            for transfer in &transfers {
                supplied.push(Need::Balance(transfer.debit_account_id));
                supplied.push(Need::Balance(transfer.credit_account_id));
                supplied.push(Need::Original(transfer.id));
            }
            return Ok(None);
        };

        let refused = &transfers[index];
        if let Some(account) = self.unusable_account(refused, status) {
            self.report_once(extract, account, &rows[index], status);
            for transfer in &transfers {
                self.fund_despite_refusal(transfer, supplied);
            }
            return Ok(None);
        }

        let account = status.account_at_fault(refused);
        let need = match status {
            Status::ExceedsCredits | Status::ExceedsDebits => account.map(Need::Balance),
            Status::PendingTransferNotFound | Status::OriginalNotFound => Some(Need::Original(refused.named_id())),
            _ => None,
        };
        // A limit that is held back would replace a later one.
        let has_control = transfers.iter().any(|transfer| transfer.flags.intersects(TransferFlags::CONTROL));
        if need.is_some() && on_need == OnNeed::HoldBack && !has_control {
            return Ok(need);
        }

        let reason = match account {
            Some(id) => format!("{status} (account {})", compare::account_key(extract, id)),
            None => status.to_string(),
        };
        self.problems.push(rows[index].problem(ProblemKind::Refused, reason));
        for transfer in &transfers {
            self.note_refused(transfer);
        }
        Ok(None)
    }

    /// Notes what the effective times of other rows and of the import depend on, for a row that the dry run accepted.
    fn note_times(&mut self, row: &TransferRow) {
        // The dry run has dated the row today, which would rule out every backdated refund of it.
        if row.date != 0
            && let Some(original) = self.dry_run.originals.get_mut(&row.transfer.id)
        {
            original.transfer.timestamp = row.date;
        }

        let Some(effective_at) = row.transfer.backdated_to() else { return };
        if effective_at > self.latest_effective_at() {
            self.latest_backdated = Some(row.transfer.clone());
        }
        let original = row.transfer.original_id().and_then(|id| self.dry_run.originals.get(&id));
        if let Some(original) = original
            && original.transfer.backdated_to().is_none()
        {
            self.dated_originals.insert(original.transfer.id);
        }
    }

    /// Returns the latest effective time of the new transfers, or 0 if none is backdated.
    fn latest_effective_at(&self) -> u64 {
        self.latest_backdated.as_ref().map_or(0, Transfer::effective_at)
    }

    /// Reports each missing account of these rows, and continues with an account without limits in its place. Otherwise
    /// all its rows would be refused, and then the rows that need their money.
    fn substitute_missing_accounts(&mut self, extract: &Extract, rows: &[TransferRow]) {
        for row in rows {
            let Transfer { debit_account_id, credit_account_id, ledger, code, .. } = row.transfer;
            let sides =
                [(debit_account_id, Status::DebitAccountNotFound), (credit_account_id, Status::CreditAccountNotFound)];
            for (id, status) in sides {
                if let Entry::Vacant(place) = self.dry_run.accounts.entry(id) {
                    place.insert(Account { id, ledger, code, ..Account::default() });
                    self.report_once(extract, id, row, status);
                }
            }
        }
    }

    /// Returns the account that has caused a refusal, if it would refuse any such transfer: it is closed, or in another
    /// ledger.
    fn unusable_account(&self, refused: &Transfer, status: Status) -> Option<AccountId> {
        let is_elsewhere = |id: &AccountId| self.dry_run.accounts[id].ledger != refused.ledger;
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
            let reason = format!("{status} (account {key}); other rows for this account aren't listed");
            self.problems.push(row.problem(ProblemKind::Refused, reason));
        }
    }

    /// Notes a refused transfer, but gives an account with a limit the money that it would have got. Otherwise that
    /// account's later rows would be refused too.
    ///
    /// Adds the balance of each funded account to `supplied`, so that the chains which wait for it are tried again.
    fn fund_despite_refusal(&mut self, transfer: &Transfer, supplied: &mut Vec<Need>) {
        for (id, sums) in Sums::postings(transfer, posted(transfer)) {
            let account = self.dry_run.accounts.get_mut(&id).expect("a missing account has a substitute");

            // A posting funds an account if it makes room under the account's limit: a credit allows more debits, and
            // a debit allows more credits.
            let is_credit = sums.credits > 0;
            let funds_account = if is_credit {
                account.flags.contains(AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS)
            } else {
                account.flags.contains(AccountFlags::CREDITS_MUST_NOT_EXCEED_DEBITS)
            };
            let after = Sums::of(account).plus(sums);
            let fits_128_bits = after.debits < u128::MAX - account.debits_pending.0
                && after.credits < u128::MAX - account.credits_pending.0;

            if funds_account && fits_128_bits {
                account.debits_posted.0 = after.debits;
                account.credits_posted.0 = after.credits;
                supplied.push(Need::Balance(id));
            } else {
                self.note_refused_posting(id, sums);
            }
        }
    }

    /// Notes what a refused transfer would have posted, so that `balance` includes it.
    fn note_refused(&mut self, transfer: &Transfer) {
        for (id, sums) in Sums::postings(transfer, posted(transfer)) {
            self.note_refused_posting(id, sums);
        }
    }

    fn note_refused_posting(&mut self, id: AccountId, sums: Sums) {
        let refused = self.refused.entry(id).or_default();
        *refused = refused.plus(sums);
    }
}

const BURNT: &str =
    "id_already_failed: the ledger refused this id earlier and will never accept it; give the row a new id";
const PART_OF_CHAIN: &str = "the id of another row in the same linked chain is already in use";

/// These methods turn the rows' dates into timestamps.
impl Plan {
    /// Gives the records their dates, if the source has any. Fails if the cluster has a later record that isn't from
    /// this source. Blocks on a quorum.
    pub async fn keep_dates(&mut self, extract: &Extract, target: Option<Target<'_>>) -> Result<(), Failure> {
        let Some(&first_index) = self.transfers.first() else { return Ok(()) };
        if !extract.transfer_fields.contains("timestamp") {
            return Ok(());
        }
        let first_date = extract.date(first_index);

        let latest = match target {
            Some(target) => latest_records(extract, target).await?,
            None => Vec::new(),
        };
        if latest.iter().any(|record| record.is_own && !record.is_imported) {
            // Earlier rows of this source have got the cluster's timestamps, so the new rows get them too.
            return Ok(());
        }

        // Each new account needs a nanosecond before the first transfer.
        let first_timestamp = first_date.min(clock::now_ns() - SECOND);
        let mut after = first_timestamp.saturating_sub(self.accounts.len() as u64 + 1);
        for LatestRecord { record, id, timestamp, is_own, .. } in latest {
            if !is_own && timestamp > first_date + SECOND {
                let record = record.name();
                let timestamp = text::timestamp_text(timestamp);
                let first = text::timestamp_text(first_date);
                let message = format!(
                    "dates can't be kept: the cluster has {record} {id} dated {timestamp}, but the rows begin at \
                     {first}"
                );
                return Err(Failure::new(Kind::Conflict, message).advise(advice_for_earlier_dates(extract)));
            }
            after = after.max(timestamp);
        }
        self.dated_after = Some(after);
        self.report_undatable_rows(extract)
    }

    /// Reports the rows that can't keep their dates, because they are in the future or have a timeout.
    fn report_undatable_rows(&mut self, extract: &Extract) -> Result<(), Failure> {
        let future = clock::now_ns() + DATES_SLACK;
        let has_timeouts = extract.transfer_fields.contains("timeout");
        for index in self.transfers.iter().filter(|index| has_timeouts || extract.date(**index) > future) {
            let row = extract.row(*index)?;
            if row.date > future {
                self.problems.push(row.problem(ProblemKind::Refused, "timestamp: is in the future"));
            } else if row.transfer.timeout != 0 {
                self.problems.push(row.problem(ProblemKind::Refused, "timeout: must be 0 when dates are kept"));
            }
        }
        Ok(())
    }

    /// Reports each backdated refund that would be effective before its original, given the timestamp that the original
    /// will get. If dates are kept, call [`Plan::keep_dates`] first.
    pub fn report_early_refunds(&mut self, extract: &Extract) -> io::Result<()> {
        if self.dated_originals.is_empty() {
            return Ok(());
        }
        let now = clock::now_ns();
        let mut originals_timestamps = HashMap::new();
        let mut problems = Vec::new();
        for (timestamp, index) in self.timestamps(extract).skip(self.accounts.len()).zip(&self.transfers) {
            let row = extract.row(*index)?;
            if self.dated_originals.contains(&row.transfer.id) {
                originals_timestamps.insert(row.transfer.id, if timestamp == 0 { now } else { timestamp });
            }
            if let Some(effective_at) = row.transfer.backdated_to()
                && let Some(original_id) = row.transfer.original_id()
                && originals_timestamps.get(&original_id).is_some_and(|original| effective_at < *original)
            {
                let reason = "effective_at_before_payment: the original payment will get a later timestamp; set \
                    effective_at on the original too";
                problems.push(row.problem(ProblemKind::Refused, reason));
            }
        }
        self.problems.extend(problems);
        Ok(())
    }

    /// Returns the increasing timestamps of the accounts and then of the transfers. All are 0 if dates aren't kept.
    pub fn timestamps<'a>(&'a self, extract: &'a Extract) -> impl Iterator<Item = u64> + 'a {
        // The ledger accepts only timestamps in the past, and none before the row's effective time. An import waits
        // until the latest effective time is past.
        let past = (clock::now_ns() - SECOND).max(self.latest_effective_at());
        let mut previous = self.dated_after;
        let dates = self.accounts.iter().map(|_| 0).chain(self.transfers.iter().map(|index| extract.date(*index)));
        dates.map(move |date| {
            let Some(after) = previous else { return 0 };
            let timestamp = date.min(past).max(after + 1);
            previous = Some(timestamp);
            timestamp
        })
    }

    /// Returns how many transfers get a timestamp that is more than a second later than their date.
    pub fn dates_moved(&self, extract: &Extract) -> u64 {
        let timestamps = self.timestamps(extract).skip(self.accounts.len()).zip(&self.transfers);
        timestamps.filter(|(timestamp, index)| *timestamp > extract.date(**index) + SECOND).count() as u64
    }
}

/// Returns the advice for rows that are dated before a record of the cluster, or before the expiry of a hold.
pub fn advice_for_earlier_dates(extract: &Extract) -> &'static str {
    if extract.has_derived_ids {
        // The later records may be these same rows with other ids, in which case only their dates protect them.
        return "timestamps are ordered across the whole cluster, including the expiries of holds: check with `jangbu \
            account history` that these rows aren't booked yet, and then see \"Dates and order\" in the import guide";
    }
    "timestamps are ordered across the whole cluster, including the expiries of holds: use a cluster that nothing else \
     writes to or, if these rows aren't booked under other ids, add --reset-timestamps to timestamp each row with its \
     import time"
}

/// Returns whether a chain is dated more than `DATES_SLACK` before a chain that precedes it.
fn are_dates_far_from_order(extract: &Extract, chains: &[Chain]) -> bool {
    let mut latest: u64 = 0;
    for chain in chains {
        let date = extract.date(chain.start);
        latest = latest.max(date);
        if latest - date > DATES_SLACK {
            return true;
        }
    }
    false
}

/// The cluster's latest account, or its latest transfer.
struct LatestRecord {
    record: Record,
    id: u128,
    timestamp: u64,
    is_imported: bool,
    /// Whether the record is from this source. An account counts only if the latest transfer is from this source too.
    is_own: bool,
}

/// Returns the cluster's latest account and then its latest transfer, as far as they exist. Searches only the source's
/// ledgers if the credential isn't granted all.
async fn latest_records(extract: &Extract, target: Target<'_>) -> Result<Vec<LatestRecord>, Failure> {
    let Target { client } = target;
    let latest = |ledger| QueryFilter { ledger, limit: 1, flags: QueryFilterFlags::REVERSED, ..QueryFilter::default() };
    // In a filter, the ledger 0 means all ledgers.
    let ledgers = if target.sees_all_ledgers().await? { [0].into() } else { records::ledgers(extract) };
    let mut accounts: Vec<Account> = Vec::new();
    let mut transfers: Vec<Transfer> = Vec::new();
    for filter in ledgers.into_iter().map(latest) {
        accounts.extend(client.query_accounts(&filter).await?.value);
        // One page suffices. A transfer beyond it is older than many transfers of other ledgers, which then decide
        // whether dates can be kept.
        transfers.extend(client.query_transfers(&filter).await?.value.items);
    }

    let account = accounts.iter().max_by_key(|account| account.timestamp);
    let transfer = transfers.iter().max_by_key(|transfer| transfer.timestamp);
    let is_own_transfer = transfer.is_some_and(|transfer| extract.find(transfer.id).is_some());
    let account = account.map(|account| LatestRecord {
        record: Record::Account,
        id: account.id.0,
        timestamp: account.timestamp,
        is_imported: account.flags.contains(AccountFlags::IMPORTED),
        is_own: is_own_transfer && extract.account_keys.contains_key(&account.id),
    });
    let transfer = transfer.map(|transfer| LatestRecord {
        record: Record::Transfer,
        id: transfer.id.0,
        timestamp: transfer.timestamp,
        is_imported: transfer.flags.contains(TransferFlags::IMPORTED),
        is_own: is_own_transfer,
    });
    Ok(account.into_iter().chain(transfer).collect())
}

/// What the cluster knows about a transfer id.
enum UsedId {
    Exists(Transfer),
    /// The ledger has refused a transfer with this id, and never accepts the id again.
    Burnt,
}

/// Returns the ids of these rows that the cluster knows.
async fn used_ids(rows: &[TransferRow], target: Option<Target<'_>>) -> Result<HashMap<TransferId, UsedId>, Failure> {
    let Some(Target { client }) = target else { return Ok(HashMap::new()) };
    let mut ids: Vec<TransferId> = rows.iter().map(|row| row.transfer.id).collect();
    let found = client.lookup_transfers(&ids).await?.value;
    let mut used: HashMap<_, _> = found.into_iter().map(|transfer| (transfer.id, UsedId::Exists(transfer))).collect();
    ids.retain(|id| !used.contains_key(id));
    if !ids.is_empty() {
        for refusal in client.lookup_refusals(&ids).await?.value {
            if refusal.status.is_transient() || refusal.status == Status::IdAlreadyFailed {
                used.insert(refusal.transfer.id, UsedId::Burnt);
            }
        }
    }
    Ok(used)
}

/// Returns whether the row is dated too late to be the origin of `found`, as when a bank's numbers start again on each
/// statement. A transfer's timestamp is never before its row's date, unless that date was in the future and wasn't
/// kept.
fn is_of_a_later_date(row: &TransferRow, found: &Transfer) -> bool {
    row.date > found.timestamp + DATES_SLACK
        && (found.flags.contains(TransferFlags::IMPORTED) || row.date <= clock::now_ns())
}

/// Describes the first field that differs, if there is one.
fn different(fields: Vec<Field>) -> Option<String> {
    let Field { name, source, ledger } = fields.first()?;
    Some(format!("exists_with_different_{name}: `{source}` here, `{ledger}` in the ledger"))
}

pub fn chain_too_long() -> Failure {
    Failure::usage("a chain of linked events doesn't fit in one request")
        .advise(format!("a request can hold at most {EVENTS_MAX} events: omit --batch"))
}

#[cfg(test)]
mod tests {
    use jangbu_formats::import::csv::CsvOptions;

    use super::*;

    /// Account 1 has no limit; 2 and 3 must not be overdrawn. A row is id, debit, credit, amount, flags, named id,
    /// second.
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
            Extract::read(transfers.as_bytes(), Some(accounts.as_bytes()), &CsvOptions::default(), Origin::File, true);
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

    /// Plans rows of the amount 5. A row is id, debit, credit, flags, original id, timestamp, effective time.
    async fn plan_with_effective_times(rows: &str) -> (Extract, Plan) {
        let accounts = "id,ledger,code\n1,1,1\n2,1,1\n";
        let mut transfers =
            "ledger,code,amount,id,debit_account_id,credit_account_id,flags,original_id,timestamp,effective_at\n"
                .to_owned();
        for row in rows.lines() {
            transfers += &format!("1,1,5,{}\n", row.trim());
        }
        let extract =
            Extract::read(transfers.as_bytes(), Some(accounts.as_bytes()), &CsvOptions::default(), Origin::File, true);
        let extract = extract.unwrap();
        assert_eq!(extract.problems, []);
        let mut plan = Plan::of(&extract, None).await.unwrap();
        plan.keep_dates(&extract, None).await.unwrap();
        (extract, plan)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_backdated_refund_is_compared_with_the_date_of_its_original() {
        let (_, plan) = plan_with_effective_times(
            "1,1,2,,,2020-02-01T00:00:00Z,
             2,2,1,refund,1,2020-04-01T00:00:00Z,2020-01-01T00:00:00Z
             3,2,1,refund,1,2020-04-01T00:00:00Z,2020-03-01T00:00:00Z",
        )
        .await;
        assert_eq!(refused(&plan), [("2", "effective_at_before_payment")]);
        assert!(plan.is_uncertain(TransferId(1)));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_backdated_refund_is_compared_with_the_timestamp_that_its_original_gets() {
        // Transfer 2 shares its date with transfer 1, so it gets the next nanosecond.
        let (extract, mut plan) = plan_with_effective_times(
            "1,1,2,,,2020-02-01T00:00:00Z,
             2,1,2,,,2020-02-01T00:00:00Z,
             3,2,1,refund,1,2020-04-01T00:00:00Z,2020-02-01T00:00:00Z
             4,2,1,refund,2,2020-04-01T00:00:00Z,2020-02-01T00:00:00Z",
        )
        .await;
        let mut refused_ids = |dated_after| {
            plan.dated_after = dated_after;
            plan.report_early_refunds(&extract).unwrap();
            plan.problems.drain(..).map(|problem| problem.key).collect::<Vec<_>>()
        };
        assert_eq!(refused_ids(Some(1)), ["4"]);
        assert_eq!(refused_ids(None), ["3", "4"], "without dates, both originals count from today");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_row_from_a_clock_that_is_ahead_is_not_dated_before_its_effective_time() {
        let soon = clock::now_ns() + 30 * SECOND;
        let time = text::timestamp_text(soon / SECOND * SECOND);
        let (extract, plan) = plan_with_effective_times(&format!("1,1,2,,,{time},{time}")).await;
        assert_eq!(plan.problems, []);
        assert_eq!(plan.timestamps(&extract).last(), Some(soon / SECOND * SECOND));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn effective_times_are_compared_to_the_microsecond() {
        let (extract, _) = plan_with_effective_times("1,1,2,,,2020-02-01T00:00:00Z,2020-01-01T00:00:00Z").await;
        let row = extract.row(0).unwrap().transfer;
        let differing = |found: Transfer| -> Vec<&'static str> {
            compare::transfers(&extract, &row, &found).iter().map(|field| field.name).collect()
        };
        assert!(differing(row.clone().with_effective_at(row.effective_at() + 999)).is_empty());
        assert_eq!(differing(row.clone().with_effective_at(row.effective_at() + 1_000)), ["effective_at"]);
        let not_backdated = Transfer { flags: TransferFlags::NONE, user_data_64: 0, ..row.clone() };
        assert_eq!(differing(not_backdated), ["effective_at"]);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_row_that_stays_refused_is_named_and_those_behind_it_are_not() {
        let (_, plan) = plan(&["1,2,1,900,,", "2,2,1,5,,", "3,1,2,5,,", "4,1,9,5,,", "5,1,1,5,,"]).await;
        let expected = [
            ("1", "exceeds_credits (account 2)"),
            ("4", "credit_account_not_found (account 9); other rows for this account aren't listed"),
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
