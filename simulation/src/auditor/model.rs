//! The reference model of the ledger, in the plainest form that is fast enough: a vector of accounts, a vector of
//! events.
//!
//! Written from the text of the data model, not from `ledger/`. It knows no storage, no batches and no Raft; the caller
//! gives the time of each request.
//!
//! A rule for transfers returns the new transfer's timestamp, or the status of the refusal as its error. A *place* is
//! an index into the vector of events. An id is *burnt* if its transfer was refused for good.
//!
//! Not here: which requests were applied, and in which order (`auditor.rs`).

#![expect(clippy::disallowed_types, reason = "these maps are never iterated")]
#![expect(clippy::result_large_err, reason = "the cause of a refusal is `Copy`, like the other records")]

mod breaches;
mod conditions;
mod groups;
mod legs;
mod transactions;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use super::{
    chart::{has_its_name, is_in_named_range},
    codes::{account as ac, transfer as tc},
    records::{account_flags as af, transfer_flags as tf, *},
    text::{names_bytes, text_bytes},
};
use crate::time::NS_PER_SECOND;

const TIMESTAMP_MAX: u64 = (1 << 63) - 1;
const REFUNDS_LISTED_MAX: usize = 100;
const LIMITED: u16 = af::DEBITS_MUST_NOT_EXCEED_CREDITS | af::CREDITS_MUST_NOT_EXCEED_DEBITS;

/// An upper bound for the expiries of one sweep, each of which takes a nanosecond of log time.
const SWEEP_NS_MAX: u64 = 8_192;

// The kinds of change events besides `EXPIRED`, as on the wire.
const KIND_SINGLE_PHASE: u8 = 0;
const KIND_PENDING: u8 = 1;
const KIND_POSTED: u8 = 2;
const KIND_VOIDED: u8 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PendingState {
    Open,
    Posted,
    Voided,
    Expired,
}

/// One change of balances, with both accounts as it has left them.
#[derive(Debug, Clone, Copy)]
struct Entry {
    /// When it happened.
    timestamp: u64,
    kind: u8,
    author: Option<Author>,
    transfer: Transfer,
    debit: Account,
    credit: Account,
}

/// Copies of the two accounts of a transfer, with their indexes in the vector of accounts.
#[derive(Clone, Copy)]
struct AccountPair {
    debit_index: usize,
    credit_index: usize,
    debit: Account,
    credit: Account,
}

/// A pending transfer that an entry has ended.
#[derive(Clone, Copy)]
struct EndedPending {
    id: u128,
    state_before: PendingState,
}

/// When an open pending transfer expires. Expiries are due in the order of these fields.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Expiry {
    at: u64,
    place: usize,
}

/// A record of an undo log: what is needed to remove the newest account or entry.
#[derive(Clone, Copy)]
#[expect(clippy::large_enum_variant, reason = "chains are short")]
enum Undo {
    Account,
    Entry { accounts_before: AccountPair, ended: Option<EndedPending>, last_timestamp_before: u64 },
}

#[derive(Default)]
pub struct Model {
    /// The author of the request that is applied next.
    pub author: Author,
    /// Whether the rules for named accounts apply to the request that is applied next.
    pub has_names: bool,
    /// Whether the cluster's version has the rules of version 5 for imported records.
    pub has_revised_imports: bool,
    accounts: Vec<Account>,
    account_index: HashMap<u128, usize>,
    account_timestamps: HashSet<u64>,
    transfer_timestamps: HashSet<u64>,
    entries: Vec<Entry>,
    /// The places of all transfers, in the order of their timestamps. These are the entries that aren't expiries.
    transfers: Vec<usize>,
    transfer_index: HashMap<u128, usize>,
    /// The places of each account's transfers, ascending.
    history: HashMap<u128, Vec<usize>>,
    /// The places of each original's refunds, ascending. Their sum is counted anew each time.
    refunds: HashMap<u128, Vec<usize>>,
    pendings: HashMap<u128, PendingState>,
    /// The open pending transfers that have a timeout.
    expiries: BTreeSet<Expiry>,
    burnt: HashSet<u128>,
    transactions: BTreeMap<TransactionId, transactions::Transaction>,
    refused_groups: BTreeMap<GroupKey, groups::RefusedGroup>,
    /// The transfers that have closed a period, of all ledgers.
    closings: Vec<Transfer>,
    last_account_timestamp: u64,
    last_transfer_timestamp: u64,
    /// The undo log of the chain, step or group that is being applied.
    undo: Option<Vec<Undo>>,
    trial: Option<Trial>,
    /// A page of change events ends with this much text. `None`: no page has enough text to end early.
    page_text_bytes_max: Option<usize>,
}

/// The effects of a request that is only tried.
#[derive(Default)]
struct Trial {
    undo: Vec<Undo>,
    burnt: Vec<u128>,
    assumed: Vec<u128>,
}

impl Model {
    pub fn new(page_text_bytes_max: Option<usize>) -> Model {
        Model { page_text_bytes_max, ..Model::default() }
    }

    /// Applies a request of accounts, whose last event has the log time `time`.
    pub fn create_accounts(&mut self, time: u64, events: &[Account]) -> Vec<Outcome> {
        let imported = events.first().is_some_and(|event| event.flags & af::IMPORTED != 0);
        let codes = Codes {
            linked_event_failed: ac::LINKED_EVENT_FAILED,
            chain_open: ac::LINKED_EVENT_CHAIN_OPEN,
            import_expected: ac::IMPORTED_EVENT_EXPECTED,
            import_not_expected: ac::IMPORTED_EVENT_NOT_EXPECTED,
            timestamp_must_be_zero: ac::TIMESTAMP_MUST_BE_ZERO,
            timestamp_out_of_range: ac::IMPORTED_EVENT_TIMESTAMP_OUT_OF_RANGE,
            timestamp_must_not_advance: ac::IMPORTED_EVENT_TIMESTAMP_MUST_NOT_ADVANCE,
        };
        let heads: Vec<Head> = events
            .iter()
            .map(|event| Head {
                linked: event.flags & af::LINKED != 0,
                imported: event.flags & af::IMPORTED != 0,
                timestamp: event.timestamp,
            })
            .collect();
        self.run(time, imported, &heads, &codes, |model, now, index| model.create_account(now, &events[index]))
    }

    /// Applies a request of transfers, whose last event has the log time `time`.
    pub fn create_transfers(&mut self, time: u64, events: &[Transfer]) -> Vec<Outcome> {
        let imported = events.first().is_some_and(|event| event.flags & tf::IMPORTED != 0);
        let codes = Codes {
            linked_event_failed: tc::LINKED_EVENT_FAILED,
            chain_open: tc::LINKED_EVENT_CHAIN_OPEN,
            import_expected: tc::IMPORTED_EVENT_EXPECTED,
            import_not_expected: tc::IMPORTED_EVENT_NOT_EXPECTED,
            timestamp_must_be_zero: tc::TIMESTAMP_MUST_BE_ZERO,
            timestamp_out_of_range: tc::IMPORTED_EVENT_TIMESTAMP_OUT_OF_RANGE,
            timestamp_must_not_advance: tc::IMPORTED_EVENT_TIMESTAMP_MUST_NOT_ADVANCE,
        };
        let heads: Vec<Head> = events
            .iter()
            .map(|event| Head {
                linked: event.flags & tf::LINKED != 0,
                imported: event.flags & tf::IMPORTED != 0,
                timestamp: event.timestamp,
            })
            .collect();
        self.run(time, imported, &heads, &codes, |model, now, index| {
            let outcome = model.create_transfer(now, &events[index]);
            if tc::burns(outcome.status) {
                model.burn(events[index].id);
            }
            outcome
        })
    }

    /// Expires a pending transfer. Returns what is wrong with that, if anything is.
    pub fn expire(&mut self, id: u128, now: u64) -> Result<(), String> {
        let Some(&place) = self.transfer_index.get(&id) else {
            return Err(format!("transfer {id} expired and was never made"));
        };
        let Some(&Expiry { at: expires_at, place: next }) = self.expiries.first() else {
            return Err(format!("transfer {id} expired, and nothing was open that could expire"));
        };
        if next != place {
            let due = self.entries[next].transfer.id;
            return Err(format!("transfer {id} expired before transfer {due}, which was due first at {expires_at}"));
        }
        // The events of one sweep count down to its time, so the first of many may have a slightly earlier timestamp.
        if expires_at > now + SWEEP_NS_MAX {
            return Err(format!("transfer {id} expired at {now}, before its time {expires_at}"));
        }

        let transfer = self.entries[place].transfer;
        self.release(&transfer, 0, now, EXPIRED, transfer, PendingState::Expired);
        Ok(())
    }

    /// Marks the id of a refused transfer as burnt. A trial remembers the id, in order to roll it back.
    fn burn(&mut self, id: u128) {
        let is_new = self.burnt.insert(id);
        if is_new && let Some(trial) = &mut self.trial {
            trial.burnt.push(id);
        }
    }

    /// Marks an id as burnt by an attempt that left no other trace.
    pub fn assume_burnt(&mut self, id: u128) {
        let is_new = self.burnt.insert(id);
        if is_new && let Some(trial) = &mut self.trial {
            trial.assumed.push(id);
        }
    }

    /// Returns whether a transfer id is used or burnt.
    pub fn is_known(&self, id: u128) -> bool {
        self.burnt.contains(&id) || self.transfer_index.contains_key(&id)
    }

    /// Runs the events of one request, whose last event has the log time `time`, and rolls back each chain that fails.
    ///
    /// `imported` tells whether the request's first event is imported. `create` applies one event, given its log time
    /// and its index.
    fn run(
        &mut self,
        time: u64,
        imported: bool,
        heads: &[Head],
        codes: &Codes,
        mut create: impl FnMut(&mut Self, u64, usize) -> Outcome,
    ) -> Vec<Outcome> {
        let count = heads.len();
        let time_of = |index: usize| time - count as u64 + index as u64 + 1;
        let mut outcomes: Vec<Outcome> = Vec::with_capacity(count);
        let mut chain_start = None;
        let mut chain_broken = false;
        for (index, head) in heads.iter().enumerate() {
            let now = time_of(index);
            let is_last = index + 1 == count;
            let refuse = |status| Outcome { status, timestamp: now };
            if head.linked && chain_start.is_none() {
                chain_start = Some(index);
                chain_broken = false;
                self.undo = Some(Vec::new());
            }

            let outcome = if head.linked && is_last {
                refuse(codes.chain_open)
            } else if chain_start.is_some() && chain_broken {
                refuse(codes.linked_event_failed)
            } else if head.imported != imported {
                refuse(if imported { codes.import_expected } else { codes.import_not_expected })
            } else if !imported && head.timestamp != 0 {
                refuse(codes.timestamp_must_be_zero)
            } else if imported && (head.timestamp == 0 || head.timestamp > TIMESTAMP_MAX) {
                refuse(codes.timestamp_out_of_range)
            } else if imported && head.timestamp >= time {
                refuse(codes.timestamp_must_not_advance)
            } else {
                create(self, now, index)
            };

            if let Some(start) = chain_start {
                if outcome.status != CREATED && !chain_broken {
                    chain_broken = true;
                    self.roll_back_chain();
                    for (earlier, outcome) in outcomes.iter_mut().enumerate().skip(start) {
                        *outcome = Outcome { status: codes.linked_event_failed, timestamp: time_of(earlier) };
                    }
                }
                if !head.linked || is_last {
                    chain_start = None;
                    self.undo = None;
                }
            }
            outcomes.push(outcome);
        }
        outcomes
    }

    /// Begins a trial that can be rolled back.
    pub fn begin_trial(&mut self) {
        self.trial = Some(Trial::default());
    }

    /// Returns the ids that the trial's transfers have burnt, without those that were only assumed to be burnt.
    pub fn burnt_on_trial(&self) -> &[u128] {
        self.trial.as_ref().map_or(&[], |trial| &trial.burnt)
    }

    /// Rolls the trial back.
    pub fn roll_back_trial(&mut self) {
        let trial = self.trial.take().expect("a trial was begun");
        self.roll_back(trial.undo);
        for id in trial.burnt.into_iter().chain(trial.assumed) {
            self.burnt.remove(&id);
        }
    }

    /// Appends a record to the undo logs of the open chain and of the open trial.
    fn log_undo(&mut self, undo: Undo) {
        if let Some(chain) = &mut self.undo {
            chain.push(undo);
        }
        if let Some(trial) = &mut self.trial {
            trial.undo.push(undo);
        }
    }

    /// Undoes the open chain, step or group. Its records leave the trial's undo log, so that none is undone twice.
    fn roll_back_chain(&mut self) {
        let chain = self.undo.take().unwrap_or_default();
        if let Some(trial) = &mut self.trial {
            trial.undo.truncate(trial.undo.len() - chain.len());
        }
        self.roll_back(chain);
    }

    fn roll_back(&mut self, undo_log: Vec<Undo>) {
        for undo in undo_log.into_iter().rev() {
            match undo {
                Undo::Account => self.remove_last_account(),
                Undo::Entry { accounts_before, ended, last_timestamp_before } => {
                    self.remove_last_transfer();
                    self.accounts[accounts_before.debit_index] = accounts_before.debit;
                    self.accounts[accounts_before.credit_index] = accounts_before.credit;
                    if let Some(ended) = ended {
                        self.reopen_pending(ended);
                    }
                    self.last_transfer_timestamp = last_timestamp_before;
                }
            }
        }
    }

    fn remove_last_account(&mut self) {
        let account = self.accounts.pop().expect("an undo record has its account");
        self.account_index.remove(&account.id);
        self.account_timestamps.remove(&account.timestamp);
        self.last_account_timestamp = self.accounts.last().map_or(0, |account| account.timestamp);
    }

    /// Removes the newest entry, and its transfer from all indexes. The caller restores the balances.
    fn remove_last_transfer(&mut self) {
        let place = self.entries.len() - 1;
        let entry = self.entries.pop().expect("an undo record has its entry");
        let id = entry.transfer.id;
        self.transfers.pop();
        self.transfer_index.remove(&id);
        self.transfer_timestamps.remove(&entry.transfer.timestamp);

        for account_id in [entry.debit.id, entry.credit.id] {
            if let Some(history) = self.history.get_mut(&account_id) {
                history.pop();
            }
        }
        let is_refund = entry.transfer.flags & tf::REFUND != 0;
        if is_refund && let Some(refunds) = self.refunds.get_mut(&entry.transfer.pending_id) {
            refunds.pop();
        }

        self.closings.pop_if(|closing| closing.id == id);
        self.pendings.remove(&id);
        // Chains are short and rare, so the expiries have no second index by place.
        self.expiries.retain(|expiry| expiry.place != place);
    }

    /// Restores the state and the expiry of a pending transfer whose post or void is rolled back.
    fn reopen_pending(&mut self, ended: EndedPending) {
        self.pendings.insert(ended.id, ended.state_before);
        let place = self.transfer_index[&ended.id];
        let pending = &self.entries[place].transfer;
        if pending.timeout > 0 {
            self.expiries.insert(Expiry { at: expires_at(pending), place });
        }
    }

    fn create_account(&mut self, now: u64, event: &Account) -> Outcome {
        let status = self.account_status(event);
        match status {
            ac::EXISTS => {
                let existing = &self.accounts[self.account_index[&event.id]];
                return Outcome { status, timestamp: existing.timestamp };
            }
            CREATED => {}
            _ => return Outcome { status, timestamp: now },
        }

        let timestamp = if event.flags & af::IMPORTED != 0 { event.timestamp } else { now };
        self.account_index.insert(event.id, self.accounts.len());
        self.account_timestamps.insert(timestamp);
        self.accounts.push(Account { timestamp, author: Some(self.author), ..*event });
        self.last_account_timestamp = timestamp;
        self.log_undo(Undo::Account);
        Outcome { status: CREATED, timestamp }
    }

    /// Returns the status of the first rule that a new account breaks, or `CREATED`. It changes nothing.
    fn account_status(&self, event: &Account) -> u32 {
        if event.reserved != 0 {
            ac::RESERVED_FIELD
        } else if event.flags & !af::CREATABLE != 0 {
            ac::RESERVED_FLAG
        } else if event.id == 0 {
            ac::ID_MUST_NOT_BE_ZERO
        } else if event.id == u128::MAX {
            ac::ID_MUST_NOT_BE_INT_MAX
        } else if self.is_id_reserved(event) {
            ac::ID_IS_RESERVED
        } else if let Some(&index) = self.account_index.get(&event.id) {
            let existing = &self.accounts[index];
            if event.ledger != existing.ledger {
                ac::EXISTS_WITH_DIFFERENT_LEDGER
            } else if event.flags | self.implied_flag(existing.flags, af::IMPORTED) != existing.flags & !af::FROZEN {
                ac::EXISTS_WITH_DIFFERENT_FLAGS
            } else if event.user_data_128 != existing.user_data_128 {
                ac::EXISTS_WITH_DIFFERENT_USER_DATA_128
            } else if event.user_data_64 != existing.user_data_64 {
                ac::EXISTS_WITH_DIFFERENT_USER_DATA_64
            } else if event.user_data_32 != existing.user_data_32 {
                ac::EXISTS_WITH_DIFFERENT_USER_DATA_32
            } else if event.code != existing.code {
                ac::EXISTS_WITH_DIFFERENT_CODE
            } else if event.text != existing.text {
                ac::EXISTS_WITH_DIFFERENT_TEXT
            } else {
                ac::EXISTS
            }
        } else if event.flags & LIMITED == LIMITED {
            ac::FLAGS_ARE_MUTUALLY_EXCLUSIVE
        } else if event.debits_pending != 0 {
            ac::DEBITS_PENDING_MUST_BE_ZERO
        } else if event.debits_posted != 0 {
            ac::DEBITS_POSTED_MUST_BE_ZERO
        } else if event.credits_pending != 0 {
            ac::CREDITS_PENDING_MUST_BE_ZERO
        } else if event.credits_posted != 0 {
            ac::CREDITS_POSTED_MUST_BE_ZERO
        } else if event.ledger == 0 {
            ac::LEDGER_MUST_NOT_BE_ZERO
        } else if event.code == 0 {
            ac::CODE_MUST_NOT_BE_ZERO
        } else if event.flags & af::IMPORTED != 0
            && (event.timestamp <= self.last_account_timestamp || self.transfer_timestamps.contains(&event.timestamp))
        {
            ac::IMPORTED_EVENT_TIMESTAMP_MUST_NOT_REGRESS
        } else {
            CREATED
        }
    }

    /// Returns whether a new account claims a named id without its name. An account from before the upgrade can still
    /// be retried.
    fn is_id_reserved(&self, event: &Account) -> bool {
        let is_retry = self.account(event.id).is_some_and(|old| old.ledger == event.ledger && !has_its_name(old));
        self.has_names && is_in_named_range(event.id) && !has_its_name(event) && !is_retry
    }

    /// Checks a transfer's flags and ids, answers a retry from what is stored, and applies any other transfer.
    fn create_transfer(&mut self, now: u64, event: &Transfer) -> Outcome {
        let refuse = |status| Outcome { status, timestamp: now };
        if event.flags & !tf::ALL != 0 {
            return refuse(tc::RESERVED_FLAG);
        }
        if event.id == 0 {
            return refuse(tc::ID_MUST_NOT_BE_ZERO);
        }
        if event.id == u128::MAX {
            return refuse(tc::ID_MUST_NOT_BE_INT_MAX);
        }
        if is_leg_id(event.id) {
            return refuse(tc::ID_IS_RESERVED);
        }
        if is_leg_id(event.pending_id) {
            return refuse(tc::BELONGS_TO_TRANSACTION);
        }

        if let Some(&place) = self.transfer_index.get(&event.id) {
            let existing = self.entries[place].transfer;
            let status = self.compare_transfers(event, &existing);
            let timestamp = if status == tc::EXISTS { existing.timestamp } else { now };
            return Outcome { status, timestamp };
        }
        if self.burnt.contains(&event.id) {
            return refuse(tc::ID_ALREADY_FAILED);
        }

        match self.apply_transfer(now, event) {
            Ok(timestamp) => Outcome { status: CREATED, timestamp },
            Err(status) => refuse(status),
        }
    }

    /// Applies a transfer whose id is unused by the rule for its flags, and returns its timestamp.
    fn apply_transfer(&mut self, now: u64, event: &Transfer) -> Result<u64, u32> {
        match event.flags & !(tf::LINKED | tf::IMPORTED) {
            tf::REFUND => self.refund(now, event),
            tf::FREEZING | tf::UNFREEZING | tf::SETTING_LIMIT | tf::CLOSING_PERIOD => self.control(now, event),
            flags if flags & (tf::REFUND | tf::CONTROL) != 0 => Err(tc::FLAGS_ARE_MUTUALLY_EXCLUSIVE),
            flags if flags & (tf::POST | tf::VOID) != 0 => self.post_or_void(now, event),
            _ => self.move_or_reserve(now, event),
        }
    }

    /// Returns the flag `imported` of a stored record if a retry may omit it, and otherwise 0.
    fn implied_flag(&self, stored_flags: u16, imported: u16) -> u16 {
        if self.has_revised_imports { stored_flags & imported } else { 0 }
    }

    /// Returns `EXISTS` if `event` is a retry of the stored transfer with its id, and otherwise the status that names
    /// the first field that differs.
    fn compare_transfers(&self, event: &Transfer, existing: &Transfer) -> u32 {
        let names_other_transfer = event.flags & (tf::POST | tf::VOID | tf::REFUND) != 0;
        let inherits_ledger = names_other_transfer && event.ledger == 0;
        if event.ledger != existing.ledger && !inherits_ledger {
            return tc::EXISTS_WITH_DIFFERENT_LEDGER;
        }
        if event.flags | self.implied_flag(existing.flags, tf::IMPORTED) != existing.flags {
            return tc::EXISTS_WITH_DIFFERENT_FLAGS;
        }
        if event.flags & tf::REFUND != 0 && event.pending_id != existing.pending_id {
            return tc::EXISTS_WITH_DIFFERENT_ORIGINAL_ID;
        }
        if event.pending_id != existing.pending_id {
            return tc::EXISTS_WITH_DIFFERENT_PENDING_ID;
        }
        if event.timeout != existing.timeout {
            return tc::EXISTS_WITH_DIFFERENT_TIMEOUT;
        }

        // What a post, void or refund leaves out is inherited from the transfer that it names.
        let named = self.transfer(existing.pending_id).copied().unwrap_or_default();
        let held = if event.flags & tf::REFUND != 0 { swapped(named) } else { named };
        if given_or(event.debit_account_id, held.debit_account_id) != existing.debit_account_id {
            return tc::EXISTS_WITH_DIFFERENT_DEBIT_ACCOUNT_ID;
        }
        if given_or(event.credit_account_id, held.credit_account_id) != existing.credit_account_id {
            return tc::EXISTS_WITH_DIFFERENT_CREDIT_ACCOUNT_ID;
        }
        if !asks_for_amount(event, existing.amount, held.amount) {
            return tc::EXISTS_WITH_DIFFERENT_AMOUNT;
        }

        if event.flags & tf::SETTING_LIMIT != 0 && event.user_data_128 != existing.user_data_128 {
            return tc::EXISTS_WITH_DIFFERENT_LIMIT;
        }
        if event.flags & tf::CLOSING_PERIOD != 0 && event.user_data_64 != existing.user_data_64 {
            return tc::EXISTS_WITH_DIFFERENT_CLOSED_UNTIL;
        }
        if given_or(event.user_data_128, held.user_data_128) != existing.user_data_128 {
            return tc::EXISTS_WITH_DIFFERENT_USER_DATA_128;
        }
        if given_or(event.user_data_64, held.user_data_64) != existing.user_data_64 {
            return tc::EXISTS_WITH_DIFFERENT_USER_DATA_64;
        }
        if given_or(event.user_data_32, held.user_data_32) != existing.user_data_32 {
            return tc::EXISTS_WITH_DIFFERENT_USER_DATA_32;
        }
        if given_or(event.code, held.code) != existing.code {
            return tc::EXISTS_WITH_DIFFERENT_CODE;
        }
        if event.text != existing.text {
            return tc::EXISTS_WITH_DIFFERENT_TEXT;
        }
        tc::EXISTS
    }

    /// Returns the accounts of a transfer. Both must exist.
    fn account_pair(&self, transfer: &Transfer) -> AccountPair {
        let debit_index = self.account_index[&transfer.debit_account_id];
        let credit_index = self.account_index[&transfer.credit_account_id];
        AccountPair {
            debit_index,
            credit_index,
            debit: self.accounts[debit_index],
            credit: self.accounts[credit_index],
        }
    }

    /// Checks the fields and the accounts of a transfer that names no other transfer.
    fn check_fields_and_accounts(&self, event: &Transfer) -> Result<(), u32> {
        let pending = event.flags & tf::PENDING != 0;
        let closing = event.flags & (tf::CLOSING_DEBIT | tf::CLOSING_CREDIT) != 0;
        refuse_if(event.debit_account_id == 0, tc::DEBIT_ACCOUNT_ID_MUST_NOT_BE_ZERO)?;
        refuse_if(event.debit_account_id == u128::MAX, tc::DEBIT_ACCOUNT_ID_MUST_NOT_BE_INT_MAX)?;
        refuse_if(event.credit_account_id == 0, tc::CREDIT_ACCOUNT_ID_MUST_NOT_BE_ZERO)?;
        refuse_if(event.credit_account_id == u128::MAX, tc::CREDIT_ACCOUNT_ID_MUST_NOT_BE_INT_MAX)?;
        refuse_if(event.debit_account_id == event.credit_account_id, tc::ACCOUNTS_MUST_BE_DIFFERENT)?;
        refuse_if(event.pending_id != 0, tc::PENDING_ID_MUST_BE_ZERO)?;
        refuse_if(!pending && event.timeout != 0, tc::TIMEOUT_RESERVED_FOR_PENDING_TRANSFER)?;
        refuse_if(!pending && closing, tc::CLOSING_TRANSFER_MUST_BE_PENDING)?;
        refuse_if(event.ledger == 0, tc::LEDGER_MUST_NOT_BE_ZERO)?;
        refuse_if(event.code == 0, tc::CODE_MUST_NOT_BE_ZERO)?;
        refuse_if(event.flags & tf::CONTROL != 0 && event.amount != 0, tc::AMOUNT_MUST_BE_ZERO)?;

        // Anyone can compute a named id, so a transfer must not show that another ledger has that account.
        let is_hidden =
            |account: &Account| self.has_names && account.ledger != event.ledger && is_in_named_range(account.id);
        let find = |id| self.account(id).filter(|account| !is_hidden(account));
        let debit = find(event.debit_account_id).ok_or(tc::DEBIT_ACCOUNT_NOT_FOUND)?;
        let credit = find(event.credit_account_id).ok_or(tc::CREDIT_ACCOUNT_NOT_FOUND)?;
        let has_account_here = debit.ledger == event.ledger || credit.ledger == event.ledger;
        refuse_if(!has_account_here, tc::TRANSFER_MUST_HAVE_THE_SAME_LEDGER_AS_ACCOUNTS)?;
        refuse_if(debit.ledger != credit.ledger, tc::ACCOUNTS_MUST_HAVE_THE_SAME_LEDGER)
    }

    /// Freezes or unfreezes the debit account, sets its limit, or closes a period. Either account may be closed.
    fn control(&mut self, now: u64, event: &Transfer) -> Result<u64, u32> {
        self.check_fields_and_accounts(event)?;
        let before = self.account_pair(event);
        let AccountPair { mut debit, credit, .. } = before;

        let sets_limit = event.flags & tf::SETTING_LIMIT != 0;
        refuse_if(sets_limit && debit.flags & LIMITED == 0, tc::ACCOUNT_HAS_NO_LIMIT)?;
        let spends_by_credits = debit.flags & af::CREDITS_MUST_NOT_EXCEED_DEBITS != 0;
        refuse_if(event.flags & tf::FREEZING != 0 && spends_by_credits, tc::ACCOUNT_NOT_FREEZABLE)?;
        let timestamp = self.timestamp_for(now, event, &debit, &credit)?;
        let frozen = debit.flags & af::FROZEN != 0;
        refuse_if(event.flags & tf::FREEZING != 0 && frozen, tc::DEBIT_ACCOUNT_FROZEN)?;
        refuse_if(event.flags & tf::UNFREEZING != 0 && !frozen, tc::DEBIT_ACCOUNT_NOT_FROZEN)?;

        if sets_limit {
            debit.limit = event.user_data_128;
            let limits_debits = debit.flags & af::DEBITS_MUST_NOT_EXCEED_CREDITS != 0;
            let status = if limits_debits { tc::EXCEEDS_CREDITS } else { tc::EXCEEDS_DEBITS };
            refuse_if(is_over_limit(&debit), status)?;
        } else if event.flags & tf::CLOSING_PERIOD != 0 {
            let closed_until = event.user_data_64;
            refuse_if(closed_until >= timestamp, tc::CLOSED_UNTIL_MUST_BE_PAST)?;
            refuse_if(closed_until <= self.closed_until(event.ledger), tc::CLOSED_UNTIL_MUST_ADVANCE)?;
            self.closings.push(*event);
        } else {
            // A freeze has found the account unfrozen, and an unfreeze has found it frozen.
            debit.flags ^= af::FROZEN;
        }

        self.accounts[before.debit_index] = debit;
        let transfer = Transfer { timestamp, ..*event };
        let author = Some(self.author);
        self.record(Entry { timestamp: now, kind: KIND_SINGLE_PHASE, author, transfer, debit, credit }, before, None);
        Ok(timestamp)
    }

    /// Pays back a part of the transfer that `pending_id` names. `AMOUNT_MAX` asks for all that isn't refunded yet.
    fn refund(&mut self, now: u64, event: &Transfer) -> Result<u64, u32> {
        refuse_if(event.pending_id == 0, tc::ORIGINAL_ID_MUST_NOT_BE_ZERO)?;
        refuse_if(event.pending_id == u128::MAX, tc::ORIGINAL_ID_MUST_NOT_BE_INT_MAX)?;
        refuse_if(event.pending_id == event.id, tc::ORIGINAL_ID_MUST_BE_DIFFERENT)?;
        refuse_if(event.timeout != 0, tc::TIMEOUT_RESERVED_FOR_PENDING_TRANSFER)?;

        let stored = self.transfer(event.pending_id).ok_or(tc::ORIGINAL_NOT_FOUND)?;
        let original = swapped(*stored);
        let is_other = differs(event.debit_account_id, original.debit_account_id)
            || differs(event.credit_account_id, original.credit_account_id)
            || differs(event.ledger, original.ledger);
        refuse_if(is_other, tc::ORIGINAL_DIFFERS)?;
        refuse_if(!original.is_refundable(), tc::ORIGINAL_NOT_REFUNDABLE)?;

        let rest = original.amount - self.refunded(original.id);
        let amount = if event.amount == AMOUNT_MAX {
            refuse_if(rest == 0, tc::EXCEEDS_REFUNDABLE_AMOUNT)?;
            rest
        } else {
            refuse_if(event.amount > rest, tc::EXCEEDS_REFUNDABLE_AMOUNT)?;
            event.amount
        };

        let refund = Transfer { amount, ..inherit(event, &original) };
        let timestamp = self.book(now, &refund)?;
        self.refunds.entry(original.id).or_default().push(self.entries.len() - 1);
        Ok(timestamp)
    }

    /// Applies a single-phase transfer or a pending transfer.
    fn move_or_reserve(&mut self, now: u64, event: &Transfer) -> Result<u64, u32> {
        self.check_fields_and_accounts(event)?;
        self.book(now, event)
    }

    /// Moves or reserves a transfer's amount, if the state and the balances of its accounts allow that.
    fn book(&mut self, now: u64, event: &Transfer) -> Result<u64, u32> {
        let pending = event.flags & tf::PENDING != 0;
        let before = self.account_pair(event);
        let AccountPair { mut debit, mut credit, .. } = before;
        let timestamp = self.timestamp_for(now, event, &debit, &credit)?;
        refuse_if(event.flags & tf::IMPORTED != 0 && event.timeout != 0, tc::IMPORTED_EVENT_TIMEOUT_MUST_BE_ZERO)?;
        refuse_if(debit.flags & af::CLOSED != 0, tc::DEBIT_ACCOUNT_ALREADY_CLOSED)?;
        refuse_if(credit.flags & af::CLOSED != 0, tc::CREDIT_ACCOUNT_ALREADY_CLOSED)?;
        refuse_if(debit.flags & af::FROZEN != 0, tc::DEBIT_ACCOUNT_FROZEN)?;

        let amount = amount_after_balancing(event, &debit, &credit);
        if pending {
            refuse_if(sum_overflows(&[amount, debit.debits_pending]), tc::OVERFLOWS_DEBITS_PENDING)?;
            refuse_if(sum_overflows(&[amount, credit.credits_pending]), tc::OVERFLOWS_CREDITS_PENDING)?;
        }
        refuse_if(sum_overflows(&[amount, debit.debits_posted]), tc::OVERFLOWS_DEBITS_POSTED)?;
        refuse_if(sum_overflows(&[amount, credit.credits_posted]), tc::OVERFLOWS_CREDITS_POSTED)?;
        refuse_if(sum_overflows(&[amount, debit.debits_pending, debit.debits_posted]), tc::OVERFLOWS_DEBITS)?;
        refuse_if(sum_overflows(&[amount, credit.credits_pending, credit.credits_posted]), tc::OVERFLOWS_CREDITS)?;
        let timeout_ns = u64::from(event.timeout) * NS_PER_SECOND;
        refuse_if(timestamp.saturating_add(timeout_ns) > TIMESTAMP_MAX, tc::OVERFLOWS_TIMEOUT)?;

        if pending {
            debit.debits_pending += amount;
            credit.credits_pending += amount;
        } else {
            debit.debits_posted += amount;
            credit.credits_posted += amount;
        }
        refuse_if(is_over_limit(&debit), tc::EXCEEDS_CREDITS)?;
        refuse_if(is_over_limit(&credit), tc::EXCEEDS_DEBITS)?;
        if event.flags & tf::CLOSING_DEBIT != 0 {
            debit.flags |= af::CLOSED;
        }
        if event.flags & tf::CLOSING_CREDIT != 0 {
            credit.flags |= af::CLOSED;
        }

        self.accounts[before.debit_index] = debit;
        self.accounts[before.credit_index] = credit;
        let transfer = Transfer { amount, timestamp, ..*event };
        let kind = if pending { KIND_PENDING } else { KIND_SINGLE_PHASE };
        self.record(Entry { timestamp: now, kind, author: Some(self.author), transfer, debit, credit }, before, None);
        if pending {
            self.pendings.insert(event.id, PendingState::Open);
            if event.timeout > 0 {
                self.expiries.insert(Expiry { at: expires_at(&transfer), place: self.entries.len() - 1 });
            }
        }
        Ok(timestamp)
    }

    /// Ends the pending transfer that `pending_id` names. A post may take a part of its amount, and a void may not.
    fn post_or_void(&mut self, now: u64, event: &Transfer) -> Result<u64, u32> {
        let post = event.flags & tf::POST != 0;
        let others = tf::PENDING | tf::BALANCING_DEBIT | tf::BALANCING_CREDIT | tf::CLOSING_DEBIT | tf::CLOSING_CREDIT;
        refuse_if(post && event.flags & tf::VOID != 0, tc::FLAGS_ARE_MUTUALLY_EXCLUSIVE)?;
        refuse_if(event.flags & others != 0, tc::FLAGS_ARE_MUTUALLY_EXCLUSIVE)?;
        check_pending_id(event)?;

        let held = *self.transfer(event.pending_id).ok_or(tc::PENDING_TRANSFER_NOT_FOUND)?;
        refuse_if(differs(event.ledger, held.ledger), tc::PENDING_TRANSFER_HAS_DIFFERENT_LEDGER)?;
        refuse_if(held.flags & tf::PENDING == 0, tc::PENDING_TRANSFER_NOT_PENDING)?;
        refuse_if(
            differs(event.debit_account_id, held.debit_account_id),
            tc::PENDING_TRANSFER_HAS_DIFFERENT_DEBIT_ACCOUNT_ID,
        )?;
        refuse_if(
            differs(event.credit_account_id, held.credit_account_id),
            tc::PENDING_TRANSFER_HAS_DIFFERENT_CREDIT_ACCOUNT_ID,
        )?;
        refuse_if(differs(event.code, held.code), tc::PENDING_TRANSFER_HAS_DIFFERENT_CODE)?;

        let asks_for_all = if post { event.amount == AMOUNT_MAX } else { event.amount == 0 };
        let amount = if asks_for_all { held.amount } else { event.amount };
        refuse_if(amount > held.amount, tc::EXCEEDS_PENDING_TRANSFER_AMOUNT)?;
        refuse_if(!post && amount < held.amount, tc::PENDING_TRANSFER_HAS_DIFFERENT_AMOUNT)?;

        match self.pendings[&held.id] {
            PendingState::Posted => return Err(tc::PENDING_TRANSFER_ALREADY_POSTED),
            PendingState::Voided => return Err(tc::PENDING_TRANSFER_ALREADY_VOIDED),
            PendingState::Expired => return Err(tc::PENDING_TRANSFER_EXPIRED),
            PendingState::Open => {}
        }
        refuse_if(held.timeout > 0 && expires_at(&held) <= now, tc::PENDING_TRANSFER_EXPIRED)?;

        let AccountPair { debit, credit, .. } = self.account_pair(&held);
        let timestamp = self.timestamp_for(now, event, &debit, &credit)?;
        refuse_if(post && debit.flags & af::CLOSED != 0, tc::DEBIT_ACCOUNT_ALREADY_CLOSED)?;
        refuse_if(post && credit.flags & af::CLOSED != 0, tc::CREDIT_ACCOUNT_ALREADY_CLOSED)?;

        let transfer = Transfer { amount, timestamp, ..inherit(event, &held) };
        if post {
            self.release(&held, amount, now, KIND_POSTED, transfer, PendingState::Posted);
        } else {
            self.release(&held, 0, now, KIND_VOIDED, transfer, PendingState::Voided);
        }
        Ok(timestamp)
    }

    /// Ends the pending transfer `held` in the state `state`: releases its amount, and posts `posted` of it. The change
    /// event gets `kind` and `transfer`.
    fn release(&mut self, held: &Transfer, posted: u128, now: u64, kind: u8, transfer: Transfer, state: PendingState) {
        let before = self.account_pair(held);
        let AccountPair { mut debit, mut credit, .. } = before;
        debit.debits_pending -= held.amount;
        credit.credits_pending -= held.amount;
        debit.debits_posted += posted;
        credit.credits_posted += posted;
        // A void or an expiry reopens the accounts that the pending transfer has closed.
        if state != PendingState::Posted {
            if held.flags & tf::CLOSING_DEBIT != 0 {
                debit.flags &= !af::CLOSED;
            }
            if held.flags & tf::CLOSING_CREDIT != 0 {
                credit.flags &= !af::CLOSED;
            }
        }
        self.accounts[before.debit_index] = debit;
        self.accounts[before.credit_index] = credit;

        let state_before = self.pendings.insert(held.id, state).expect("only a pending transfer is released");
        if held.timeout > 0 {
            self.expiries.remove(&Expiry { at: expires_at(held), place: self.transfer_index[&held.id] });
        }
        let ended = EndedPending { id: held.id, state_before };
        let author = if kind == EXPIRED { None } else { Some(self.author) };
        self.record(Entry { timestamp: now, kind, author, transfer, debit, credit }, before, Some(ended));
    }

    /// Returns the timestamp of a new transfer: `now`, or the transfer's own timestamp if it is a valid import.
    fn timestamp_for(&self, now: u64, event: &Transfer, debit: &Account, credit: &Account) -> Result<u64, u32> {
        if event.flags & tf::IMPORTED == 0 {
            return Ok(now);
        }
        let timestamp = event.timestamp;
        let regresses = timestamp <= self.last_transfer_timestamp || self.account_timestamps.contains(&timestamp);
        let last_expiry = self.entries.last().filter(|entry| entry.kind == EXPIRED);
        let precedes_expiry = self.has_revised_imports && last_expiry.is_some_and(|entry| timestamp <= entry.timestamp);
        refuse_if(regresses || precedes_expiry, tc::IMPORTED_EVENT_TIMESTAMP_MUST_NOT_REGRESS)?;
        refuse_if(timestamp <= debit.timestamp, tc::IMPORTED_EVENT_TIMESTAMP_MUST_POSTDATE_DEBIT_ACCOUNT)?;
        refuse_if(timestamp <= credit.timestamp, tc::IMPORTED_EVENT_TIMESTAMP_MUST_POSTDATE_CREDIT_ACCOUNT)?;
        Ok(timestamp)
    }

    /// Appends an entry, and indexes its transfer. An expiry has no new transfer, and is never rolled back.
    fn record(&mut self, entry: Entry, accounts_before: AccountPair, ended: Option<EndedPending>) {
        let place = self.entries.len();
        self.entries.push(entry);
        if entry.kind == EXPIRED {
            return;
        }

        let last_timestamp_before = self.last_transfer_timestamp;
        self.log_undo(Undo::Entry { accounts_before, ended, last_timestamp_before });

        let transfer = entry.transfer;
        self.transfers.push(place);
        self.transfer_index.insert(transfer.id, place);
        self.transfer_timestamps.insert(transfer.timestamp);
        self.last_transfer_timestamp = transfer.timestamp;
        self.history.entry(transfer.debit_account_id).or_default().push(place);
        self.history.entry(transfer.credit_account_id).or_default().push(place);
    }
}

/// Queries.
impl Model {
    pub fn accounts(&self) -> &[Account] {
        &self.accounts
    }

    pub fn account(&self, id: u128) -> Option<&Account> {
        self.account_index.get(&id).map(|&index| &self.accounts[index])
    }

    pub fn transfer(&self, id: u128) -> Option<&Transfer> {
        self.transfer_index.get(&id).map(|&place| &self.entries[place].transfer)
    }

    /// Returns the refunds of a transfer, oldest first.
    fn refunds_of(&self, original: u128) -> impl DoubleEndedIterator<Item = &Transfer> {
        let places = self.refunds.get(&original).map(Vec::as_slice).unwrap_or_default();
        places.iter().map(|&place| &self.entries[place].transfer)
    }

    /// Returns the entries of an account's transfers, oldest first.
    fn history_of(&self, account_id: u128) -> impl DoubleEndedIterator<Item = &Entry> {
        let places = self.history.get(&account_id).map(Vec::as_slice).unwrap_or_default();
        places.iter().map(|&place| &self.entries[place])
    }

    fn refunded(&self, original: u128) -> u128 {
        self.refunds_of(original).map(|refund| refund.amount).sum()
    }

    fn details(&self, id: u128) -> Option<Details> {
        let transfer = *self.transfer(id)?;
        let newest_refunds = self.refunds_of(id).rev().take(REFUNDS_LISTED_MAX);
        Some(Details { transfer, refunded: self.refunded(id), refunds: newest_refunds.copied().collect() })
    }

    /// Returns the posted sums of an account's transfers up to `at`, if the account existed then.
    fn balance_at(&self, account_id: u128, at: u64) -> Option<Balance> {
        let account = self.account(account_id)?;
        if account.timestamp > at {
            return None;
        }

        let mut balance = Balance::default();
        for Entry { transfer, .. } in self.history_of(account_id) {
            let is_posted = transfer.flags & (tf::PENDING | tf::VOID) == 0;
            if transfer.timestamp > at || !is_posted {
                continue;
            }
            if transfer.debit_account_id == account_id {
                balance.debits_posted += transfer.amount;
            } else {
                balance.credits_posted += transfer.amount;
            }
        }
        Some(balance)
    }

    /// Compares event `index` of a write with the stored record that has its id, if there is one. The outcome has
    /// `exists` or the field that differs, and the stored record's timestamp.
    pub fn compare_with_existing(&self, op: &Op, index: usize) -> Option<Outcome> {
        match op {
            Op::CreateTransfers(events) => {
                let existing = self.transfer(events[index].id)?;
                let status = self.compare_transfers(&events[index], existing);
                Some(Outcome { status, timestamp: existing.timestamp })
            }
            Op::CreateAccounts(events) => {
                let existing = self.account(events[index].id)?;
                // The account may have been closed or reopened since, so that flag isn't compared.
                let flags = (events[index].flags & !af::CLOSED) | (existing.flags & af::CLOSED);
                let status = self.account_status(&Account { flags, ..events[index] });
                Some(Outcome { status, timestamp: existing.timestamp })
            }
            _ => None,
        }
    }

    pub fn events_count(&self) -> usize {
        self.entries.len()
    }

    /// Returns the change event with this number, as a reader of all ledgers gets it.
    pub fn event(&self, index: usize) -> ChangeEvent {
        let Entry { timestamp, kind, author, transfer, debit, credit } = self.entries[index];
        let debit_account = Account { limit: 0, author: None, ..debit };
        let credit_account = Account { limit: 0, author: None, ..credit };
        let continues = !self.begins_chain(index + 1);
        ChangeEvent {
            number: index as u64,
            timestamp,
            kind,
            continues,
            author,
            transfer,
            debit_account,
            credit_account,
        }
    }

    /// Returns whether no chain reaches from an earlier event to the event at `index`, which may be the next to come.
    /// The legs of a step or a group count as a chain, and so do the expiries of a hold's legs.
    fn begins_chain(&self, index: usize) -> bool {
        let Some(before) = self.entries[..index].last() else { return true };
        if before.kind == EXPIRED {
            // The last leg of a hold may be linked to the next member of its group, which doesn't expire with it.
            return before.transfer.leg.is_none_or(|leg| leg.index + 1 == leg.count);
        }
        before.transfer.flags & tf::LINKED == 0
    }

    /// Returns the first index from `start` on at which a chain begins, or else the end of the events.
    fn next_chain_from(&self, start: usize) -> usize {
        let end = self.entries.len();
        (start..end).find(|&index| self.begins_chain(index)).unwrap_or(end)
    }

    /// Returns the rows that a read should get. `scanned_to` is the timestamp at which the response says that its scan
    /// stopped, or 0 if the scan was complete.
    pub fn answer(&self, op: &Op, scanned_to: u64) -> Rows {
        match op {
            Op::CreateAccounts(_) | Op::CreateTransfers(_) | Op::CreateSteps(_) => {
                unreachable!("a write is not a query")
            }
            Op::GetTransaction(_) => unreachable!("a transaction is read at a log time"),
            Op::LookupAccounts(ids) => Rows::Accounts(ids.iter().filter_map(|&id| self.account(id).copied()).collect()),
            Op::LookupTransfers(ids) => {
                Rows::Transfers(ids.iter().filter_map(|&id| self.transfer(id).copied()).collect())
            }
            Op::GetTransfer(id) => Rows::Details(Vec::from_iter(self.details(*id))),
            Op::BalanceAt { account_id, at } => Rows::Balances(Vec::from_iter(self.balance_at(*account_id, *at))),
            Op::AccountTransfers(filter) => {
                let entries = self.account_entries(filter, scanned_to);
                Rows::Transfers(entries.iter().map(|entry| entry.transfer).collect())
            }
            Op::AccountBalances(filter) => Rows::Balances(self.account_balances(filter, scanned_to)),
            Op::QueryAccounts(filter) => {
                let matching = self.accounts.iter().filter(|account| matches_account(filter, account));
                Rows::Accounts(first_rows(matching.copied(), filter.reversed, filter.limit))
            }
            Op::QueryTransfers(filter) => {
                let transfers = self.transfers.iter().map(|&place| self.entries[place].transfer);
                let matching = transfers.filter(|transfer| {
                    matches_query(filter, transfer) && was_scanned(transfer.timestamp, scanned_to, filter.reversed)
                });
                Rows::Transfers(first_rows(matching, filter.reversed, filter.limit))
            }
            Op::ChangeEvents(filter) => Rows::Events(self.events_page(filter)),
        }
    }

    /// Returns the page of change events that a filter selects. A chain is in the filter's range of time if its first
    /// event is.
    fn events_page(&self, filter: &EventsFilter) -> EventsPage {
        let first_by_time = self.entries.partition_point(|entry| entry.timestamp < filter.timestamp_min);
        let first_wanted = self.next_chain_from(first_by_time).max(filter.number_min as usize);
        let first = first_wanted.min(self.entries.len());

        let timestamp_max = if filter.timestamp_max == 0 { u64::MAX } else { filter.timestamp_max };
        let end_by_time = self.entries.partition_point(|entry| entry.timestamp <= timestamp_max);
        let end = self.next_chain_from(end_by_time);

        let page_end = if first < end { self.page_end(first, end, filter.limit) } else { first };
        let events = (first..page_end).map(|index| self.event(index)).collect();
        let cursor = match page_end.checked_sub(1) {
            Some(last) => (last as u64, self.entries[last].timestamp),
            None => (0, 0),
        };
        EventsPage { events, cursor, has_more: page_end < end }
    }

    /// Returns where a page of the events from `first` to `end` ends: behind the last whole chain that fits. The first
    /// chain may exceed `limit`, and is cut only if it has too much text.
    fn page_end(&self, first: usize, end: usize, limit: u32) -> usize {
        let first_chain_end = self.next_chain_from(first + 1);
        let end_by_limit = end.min(first + limit as usize).max(first_chain_end);
        let end_by_text = self.end_by_text(first, end_by_limit);
        let last_chain_end = (first_chain_end..=end_by_text).rfind(|&index| self.begins_chain(index));
        last_chain_end.unwrap_or(end_by_text)
    }

    /// Returns where a page of the events from `first` to `end` ends: at `end`, or behind the event with which it has
    /// enough text.
    fn end_by_text(&self, first: usize, end: usize) -> usize {
        let Some(bytes_max) = self.page_text_bytes_max else { return end };
        let mut bytes = 0;
        for (index, entry) in self.entries.iter().enumerate().take(end).skip(first) {
            let Entry { author, transfer, debit, credit, .. } = entry;
            bytes += text_bytes(transfer.text) + text_bytes(debit.text) + text_bytes(credit.text);
            bytes += transfer.leg.map_or(0, names_bytes);
            bytes += author.map_or(0, |author| author.to_string().len());
            if bytes >= bytes_max {
                return index + 1;
            }
        }
        end
    }

    /// Returns the entries of an account that a filter selects, in the filter's order and up to its limit.
    fn account_entries(&self, filter: &AccountFilter, scanned_to: u64) -> Vec<&Entry> {
        let only_open = filter.flags.contains(AccountFilterFlags::OPEN);
        let reversed = filter.flags.contains(AccountFilterFlags::REVERSED);
        let matching = self.history_of(filter.account_id.0).filter(|entry| {
            let transfer = &entry.transfer;
            matches_account_filter(filter, transfer)
                && (!only_open || self.is_open_hold(transfer))
                && was_scanned(transfer.timestamp, scanned_to, reversed)
        });
        first_rows(matching, reversed, filter.limit)
    }

    /// Returns whether a transfer reserves money. After its timeout, it does so until its expiry is recorded.
    fn is_open_hold(&self, transfer: &Transfer) -> bool {
        transfer.amount > 0 && self.pendings.get(&transfer.id) == Some(&PendingState::Open)
    }

    /// Returns an account's balance after each selected transfer. Only an account with the flag `HISTORY` has them.
    fn account_balances(&self, filter: &AccountFilter, scanned_to: u64) -> Vec<Balance> {
        let keeps_history = self.account(filter.account_id.0).is_some_and(|account| account.flags & af::HISTORY != 0);
        if !keeps_history {
            return Vec::new();
        }

        let mut balances = Vec::new();
        for entry in self.account_entries(filter, scanned_to) {
            let account = if entry.debit.id == filter.account_id.0 { &entry.debit } else { &entry.credit };
            balances.push(Balance {
                debits_pending: account.debits_pending,
                debits_posted: account.debits_posted,
                credits_pending: account.credits_pending,
                credits_posted: account.credits_posted,
                timestamp: entry.transfer.timestamp,
            });
        }
        balances
    }
}

/// The fields that are checked in the same way for accounts and transfers.
struct Head {
    linked: bool,
    imported: bool,
    timestamp: u64,
}

/// The statuses for the checks of a [`Head`], whose numbers differ between accounts and transfers.
struct Codes {
    linked_event_failed: u32,
    chain_open: u32,
    import_expected: u32,
    import_not_expected: u32,
    timestamp_must_be_zero: u32,
    timestamp_out_of_range: u32,
    timestamp_must_not_advance: u32,
}

fn refuse_if(condition: bool, status: u32) -> Result<(), u32> {
    if condition { Err(status) } else { Ok(()) }
}

/// Returns whether the limited side, pending amounts included, exceeds the other side's posted sum by more than the
/// overdraft limit.
pub fn is_over_limit(account: &Account) -> bool {
    let debits_drawn = (account.debits_pending + account.debits_posted).saturating_sub(account.credits_posted);
    let credits_drawn = (account.credits_pending + account.credits_posted).saturating_sub(account.debits_posted);
    let limits_debits = account.flags & af::DEBITS_MUST_NOT_EXCEED_CREDITS != 0;
    let limits_credits = account.flags & af::CREDITS_MUST_NOT_EXCEED_DEBITS != 0;
    (limits_debits && debits_drawn > account.limit) || (limits_credits && credits_drawn > account.limit)
}

/// Returns the amount that a transfer books. A balancing transfer books no more than its account's balance allows.
fn amount_after_balancing(event: &Transfer, debit: &Account, credit: &Account) -> u128 {
    let mut amount = event.amount;
    if event.flags & tf::BALANCING_DEBIT != 0 {
        let spent = debit.debits_posted.saturating_add(debit.debits_pending);
        amount = amount.min(debit.credits_posted.saturating_sub(spent));
    }
    if event.flags & tf::BALANCING_CREDIT != 0 {
        let received = credit.credits_posted.saturating_add(credit.credits_pending);
        amount = amount.min(credit.debits_posted.saturating_sub(received));
    }
    amount
}

fn sum_overflows(amounts: &[u128]) -> bool {
    let sum = amounts.iter().try_fold(0u128, |sum, amount| sum.checked_add(*amount));
    sum.is_none()
}

/// Returns whether a retry asks for the amount that was `booked`. `held` is the amount of the transfer that it names.
///
/// A void asks for everything with 0, and a post or a refund with `AMOUNT_MAX`. A balancing transfer gives a maximum.
fn asks_for_amount(event: &Transfer, booked: u128, held: u128) -> bool {
    if event.flags & tf::VOID != 0 {
        event.amount == booked || (event.amount == 0 && booked == held)
    } else if event.flags & tf::POST != 0 {
        if event.amount == AMOUNT_MAX { booked == held } else { event.amount == booked }
    } else if event.flags & tf::REFUND != 0 {
        event.amount == AMOUNT_MAX || event.amount == booked
    } else if event.flags & (tf::BALANCING_DEBIT | tf::BALANCING_CREDIT) != 0 {
        event.amount >= booked
    } else {
        event.amount == booked
    }
}

/// Checks the fields of a post or void.
fn check_pending_id(event: &Transfer) -> Result<(), u32> {
    refuse_if(event.pending_id == 0, tc::PENDING_ID_MUST_NOT_BE_ZERO)?;
    refuse_if(event.pending_id == u128::MAX, tc::PENDING_ID_MUST_NOT_BE_INT_MAX)?;
    refuse_if(event.pending_id == event.id, tc::PENDING_ID_MUST_BE_DIFFERENT)?;
    refuse_if(event.timeout != 0, tc::TIMEOUT_RESERVED_FOR_PENDING_TRANSFER)
}

/// Returns `event` with the accounts and the ledger of the transfer that it names. It also inherits the user data and
/// the code that it leaves out, but never the text.
fn inherit(event: &Transfer, named: &Transfer) -> Transfer {
    Transfer {
        debit_account_id: named.debit_account_id,
        credit_account_id: named.credit_account_id,
        user_data_128: given_or(event.user_data_128, named.user_data_128),
        user_data_64: given_or(event.user_data_64, named.user_data_64),
        user_data_32: given_or(event.user_data_32, named.user_data_32),
        ledger: named.ledger,
        code: given_or(event.code, named.code),
        ..*event
    }
}

/// Returns a field of a request, or the inherited value if the request has left the field at zero.
fn given_or<T: Default + PartialEq>(given: T, inherited: T) -> T {
    if given == T::default() { inherited } else { given }
}

/// Returns whether a field of a request contradicts the transfer that it names. A zero contradicts nothing.
fn differs<T: Default + PartialEq>(given: T, named: T) -> bool {
    given != T::default() && given != named
}

/// Returns the transfer with its debit and credit account exchanged, as its refund has them.
fn swapped(transfer: Transfer) -> Transfer {
    Transfer { debit_account_id: transfer.credit_account_id, credit_account_id: transfer.debit_account_id, ..transfer }
}

/// Returns whether an id is reserved for legs, whose ids share their upper 64 bits.
fn is_leg_id(id: u128) -> bool {
    id >> 64 == LEG_IDS >> 64
}

/// Returns when a pending transfer expires. All legs of a hold expire when its first leg does.
fn expires_at(transfer: &Transfer) -> u64 {
    let leg_index = transfer.leg.map_or(0, |leg| leg.index);
    let began_at = transfer.timestamp - u64::from(leg_index);
    began_at + u64::from(transfer.timeout) * NS_PER_SECOND
}

/// Returns whether a scan that stopped at `scanned_to` has passed a timestamp. A complete scan has `scanned_to` 0.
fn was_scanned(timestamp: u64, scanned_to: u64, reversed: bool) -> bool {
    if scanned_to == 0 {
        return true;
    }
    if reversed { timestamp >= scanned_to } else { timestamp <= scanned_to }
}

/// Returns up to `limit` rows from the start, or backwards from the end.
fn first_rows<T>(rows: impl DoubleEndedIterator<Item = T>, reversed: bool, limit: u32) -> Vec<T> {
    let limit = limit as usize;
    if reversed { rows.rev().take(limit).collect() } else { rows.take(limit).collect() }
}

/// Returns whether a timestamp is within a filter's inclusive bounds. A `max` of 0 means no bound.
fn in_range(timestamp: u64, min: u64, max: u64) -> bool {
    timestamp >= min && (max == 0 || timestamp <= max)
}

/// Returns a transfer's user data. A limit is stored in the same place, but is not user data.
fn user_data_128(transfer: &Transfer) -> u128 {
    if transfer.flags & tf::SETTING_LIMIT != 0 { 0 } else { transfer.user_data_128 }
}

/// Returns a transfer's user data. The end of a closed period is stored in the same place, but is not user data.
fn user_data_64(transfer: &Transfer) -> u64 {
    if transfer.flags & tf::CLOSING_PERIOD != 0 { 0 } else { transfer.user_data_64 }
}

/// Returns whether a query for an account's transfers selects a transfer. A zero in the filter matches any value.
fn matches_account_filter(filter: &AccountFilter, transfer: &Transfer) -> bool {
    let has_flag = |flag| filter.flags.contains(flag);
    let is_wanted_debit = has_flag(AccountFilterFlags::DEBITS) && transfer.debit_account_id == filter.account_id.0;
    let is_wanted_credit = has_flag(AccountFilterFlags::CREDITS) && transfer.credit_account_id == filter.account_id.0;
    let has_posted = transfer.flags & (tf::PENDING | tf::VOID) == 0 && transfer.amount > 0;
    (is_wanted_debit || is_wanted_credit)
        && (!has_flag(AccountFilterFlags::POSTED_ONLY) || has_posted)
        && (!has_flag(AccountFilterFlags::CONTROL) || transfer.flags & tf::CONTROL != 0)
        && (filter.user_data_128 == 0 || filter.user_data_128 == user_data_128(transfer))
        && (filter.user_data_64 == 0 || filter.user_data_64 == user_data_64(transfer))
        && (filter.user_data_32 == 0 || filter.user_data_32 == transfer.user_data_32)
        && (filter.code == 0 || filter.code == transfer.code)
        && in_range(transfer.timestamp, filter.timestamp_min, filter.timestamp_max)
}

/// Returns whether a query selects a transfer. A zero in the filter matches any value.
fn matches_query(filter: &QueryFilter, transfer: &Transfer) -> bool {
    (filter.user_data_128 == 0 || filter.user_data_128 == user_data_128(transfer))
        && (filter.user_data_64 == 0 || filter.user_data_64 == user_data_64(transfer))
        && (filter.user_data_32 == 0 || filter.user_data_32 == transfer.user_data_32)
        && (filter.ledger == 0 || filter.ledger == transfer.ledger)
        && (filter.reference == 0 || filter.reference == transfer.text.reference)
        && (filter.code == 0 || filter.code == transfer.code)
        && in_range(transfer.timestamp, filter.timestamp_min, filter.timestamp_max)
}

/// Returns whether a query selects an account. A zero in the filter matches any value.
fn matches_account(filter: &QueryFilter, account: &Account) -> bool {
    (filter.user_data_128 == 0 || filter.user_data_128 == account.user_data_128)
        && (filter.user_data_64 == 0 || filter.user_data_64 == account.user_data_64)
        && (filter.user_data_32 == 0 || filter.user_data_32 == account.user_data_32)
        && (filter.ledger == 0 || filter.ledger == account.ledger)
        && (filter.reference == 0 || filter.reference == account.text.reference)
        && (filter.code == 0 || filter.code == account.code)
        && in_range(account.timestamp, filter.timestamp_min, filter.timestamp_max)
}
