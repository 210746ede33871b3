//! The reference model of the ledger, in the plainest form that is fast enough: a vector of accounts, a vector of
//! events.
//!
//! Written from the text of the data model, not from `ledger/`. It knows no storage, no batches and no Raft; the caller
//! gives the time of each request.
//!
//! Not here: which requests were applied, and in which order (`auditor.rs`).

#![expect(clippy::disallowed_types, reason = "these maps are never iterated")]

mod groups;
mod legs;
mod transactions;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use super::{
    codes::{account as ac, transfer as tc},
    records::{account_flags as af, transfer_flags as tf, *},
    text::{names_bytes, text_bytes},
};

const SECOND_NS: u64 = 1_000_000_000;
const TIMESTAMP_MAX: u64 = (1 << 63) - 1;
const REFUNDS_LISTED_MAX: usize = 100;
const LIMITED: u16 = af::DEBITS_MUST_NOT_EXCEED_CREDITS | af::CREDITS_MUST_NOT_EXCEED_DEBITS;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PendingState {
    Open,
    Posted,
    Voided,
    Expired,
}

/// One change of balances.
#[derive(Debug, Clone, Copy)]
struct Entry {
    /// When it happened.
    timestamp: u64,
    kind: u8,
    transfer: Transfer,
    debit: Account,
    credit: Account,
}

/// The author of all transfers, because simulated callers use no TLS.
const AUTHOR: &str = "-";

/// An undo log for chains, newest first.
#[derive(Clone, Copy)]
#[expect(clippy::large_enum_variant, reason = "chains are short")]
enum Undo {
    Account,
    Entry {
        debit: (usize, Account),
        credit: (usize, Account),
        pending: Option<(u128, PendingState)>,
        stamp_before: u64,
    },
}

#[derive(Default)]
pub struct Model {
    accounts: Vec<Account>,
    account_index: HashMap<u128, usize>,
    account_timestamps: HashSet<u64>,
    transfer_timestamps: HashSet<u64>,
    entries: Vec<Entry>,
    /// Transfers in order of their timestamps: entries that are no expiries.
    transfers: Vec<usize>,
    transfer_index: HashMap<u128, usize>,
    /// Per account: its transfers, ascending.
    history: HashMap<u128, Vec<usize>>,
    /// Per original: its refunds, ascending. Their sum is counted anew each time.
    refunds: HashMap<u128, Vec<usize>>,
    pendings: HashMap<u128, PendingState>,
    /// Open pending transfers with a timeout: (expires at, index in `entries`).
    expiries: BTreeSet<(u64, usize)>,
    burnt: HashSet<u128>,
    transactions: BTreeMap<TransactionId, transactions::Transaction>,
    refused_groups: BTreeMap<GroupKey, groups::RefusedGroup>,
    /// The transfers that have closed a period, of all ledgers.
    closings: Vec<Transfer>,
    last_account_timestamp: u64,
    last_transfer_timestamp: u64,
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

    pub fn create_accounts(&mut self, time: u64, events: &[Account]) -> Vec<Outcome> {
        let imported = events.first().is_some_and(|event| event.flags & af::IMPORTED != 0);
        let codes = Codes {
            failed: ac::LINKED_EVENT_FAILED,
            open: ac::LINKED_EVENT_CHAIN_OPEN,
            expected: ac::IMPORTED_EVENT_EXPECTED,
            not_expected: ac::IMPORTED_EVENT_NOT_EXPECTED,
            zero: ac::TIMESTAMP_MUST_BE_ZERO,
            range: ac::IMPORTED_EVENT_TIMESTAMP_OUT_OF_RANGE,
            advance: ac::IMPORTED_EVENT_TIMESTAMP_MUST_NOT_ADVANCE,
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

    pub fn create_transfers(&mut self, time: u64, events: &[Transfer]) -> Vec<Outcome> {
        let imported = events.first().is_some_and(|event| event.flags & tf::IMPORTED != 0);
        let codes = Codes {
            failed: tc::LINKED_EVENT_FAILED,
            open: tc::LINKED_EVENT_CHAIN_OPEN,
            expected: tc::IMPORTED_EVENT_EXPECTED,
            not_expected: tc::IMPORTED_EVENT_NOT_EXPECTED,
            zero: tc::TIMESTAMP_MUST_BE_ZERO,
            range: tc::IMPORTED_EVENT_TIMESTAMP_OUT_OF_RANGE,
            advance: tc::IMPORTED_EVENT_TIMESTAMP_MUST_NOT_ADVANCE,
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
            if tc::burns(outcome.status)
                && model.burnt.insert(events[index].id)
                && let Some(trial) = &mut model.trial
            {
                trial.burnt.push(events[index].id);
            }
            outcome
        })
    }

    /// Expires a pending transfer. Returns what is wrong with that, if anything is.
    pub fn expire(&mut self, id: u128, now: u64) -> Result<(), String> {
        let Some(&place) = self.transfer_index.get(&id) else {
            return Err(format!("transfer {id} expired and was never made"));
        };
        let Some(&(expires_at, next)) = self.expiries.first() else {
            return Err(format!("transfer {id} expired, and nothing was open that could expire"));
        };
        if next != place {
            let due = self.entries[next].transfer.id;
            return Err(format!("transfer {id} expired before transfer {due}, which was due first at {expires_at}"));
        }
        // The events of one sweep count down to its time, so the first of many may have a slightly earlier timestamp.
        if expires_at > now + 8_192 {
            return Err(format!("transfer {id} expired at {now}, before its time {expires_at}"));
        }
        let transfer = self.entries[place].transfer;
        self.release(&transfer, 0, now, EXPIRED, transfer, PendingState::Expired);
        Ok(())
    }

    /// Marks an id as burnt by an attempt that left no other trace.
    pub fn assume_burnt(&mut self, id: u128) {
        if self.burnt.insert(id)
            && let Some(trial) = &mut self.trial
        {
            trial.assumed.push(id);
        }
    }

    pub fn is_known(&self, id: u128) -> bool {
        self.burnt.contains(&id) || self.transfer_index.contains_key(&id)
    }

    /// Runs the events of one request, with their timestamps and chains.
    fn run(
        &mut self,
        time: u64,
        imported: bool,
        heads: &[Head],
        codes: &Codes,
        mut create: impl FnMut(&mut Self, u64, usize) -> Outcome,
    ) -> Vec<Outcome> {
        let count = heads.len();
        let mut outcomes: Vec<Outcome> = Vec::with_capacity(count);
        let mut chain_start = None;
        let mut chain_broken = false;
        for (index, head) in heads.iter().enumerate() {
            let now = time - count as u64 + index as u64 + 1;
            let refuse = |status| Outcome { status, timestamp: now };
            if head.linked && chain_start.is_none() {
                chain_start = Some(index);
                chain_broken = false;
                self.undo = Some(Vec::new());
            }
            let outcome = if head.linked && index + 1 == count {
                refuse(codes.open)
            } else if chain_start.is_some() && chain_broken {
                refuse(codes.failed)
            } else if head.imported != imported {
                refuse(if imported { codes.expected } else { codes.not_expected })
            } else if !imported && head.timestamp != 0 {
                refuse(codes.zero)
            } else if imported && (head.timestamp == 0 || head.timestamp > TIMESTAMP_MAX) {
                refuse(codes.range)
            } else if imported && head.timestamp >= time {
                refuse(codes.advance)
            } else {
                create(self, now, index)
            };
            if let Some(start) = chain_start {
                if outcome.status != CREATED && !chain_broken {
                    chain_broken = true;
                    self.take_back();
                    for (earlier, outcome) in outcomes.iter_mut().enumerate().skip(start) {
                        *outcome =
                            Outcome { status: codes.failed, timestamp: time - count as u64 + earlier as u64 + 1 };
                    }
                }
                if !head.linked || index + 1 == count {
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

    /// Ids burnt by the trial.
    pub fn burnt_on_trial(&self) -> &[u128] {
        self.trial.as_ref().map_or(&[], |trial| &trial.burnt)
    }

    /// Rolls the trial back.
    pub fn roll_back_trial(&mut self) {
        let trial = self.trial.take().expect("a trial was begun");
        trial.undo.into_iter().rev().for_each(|undo| self.undo(undo));
        for id in trial.burnt.into_iter().chain(trial.assumed) {
            self.burnt.remove(&id);
        }
    }

    fn note(&mut self, undo: Undo) {
        let trial = self.trial.as_mut().map(|trial| &mut trial.undo);
        self.undo.as_mut().into_iter().chain(trial).for_each(|notes| notes.push(undo));
    }

    fn take_back(&mut self) {
        let chain = self.undo.take().unwrap_or_default();
        if let Some(trial) = &mut self.trial {
            trial.undo.truncate(trial.undo.len() - chain.len());
        }
        chain.into_iter().rev().for_each(|undo| self.undo(undo));
    }

    fn undo(&mut self, undo: Undo) {
        match undo {
            Undo::Account => {
                let account = self.accounts.pop().expect("what is taken back was made");
                self.account_index.remove(&account.id);
                self.account_timestamps.remove(&account.timestamp);
                self.last_account_timestamp = self.accounts.last().map_or(0, |account| account.timestamp);
            }
            Undo::Entry { debit, credit, pending, stamp_before } => {
                let place = self.entries.len() - 1;
                let entry = self.entries.pop().expect("what is taken back was made");
                let id = entry.transfer.id;
                self.transfers.pop();
                self.transfer_index.remove(&id);
                self.transfer_timestamps.remove(&entry.transfer.timestamp);
                for account in [entry.debit.id, entry.credit.id] {
                    self.history.get_mut(&account).map(Vec::pop);
                }
                if entry.transfer.flags & tf::REFUND != 0 {
                    self.refunds.get_mut(&entry.transfer.pending_id).map(Vec::pop);
                }
                self.closings.pop_if(|closing| closing.id == id);
                self.pendings.remove(&id);
                self.expiries.retain_last(place);
                self.accounts[debit.0] = debit.1;
                self.accounts[credit.0] = credit.1;
                if let Some((pending_id, state)) = pending {
                    self.pendings.insert(pending_id, state);
                    let place = self.transfer_index[&pending_id];
                    let pending = &self.entries[place].transfer;
                    if pending.timeout > 0 {
                        self.expiries.insert((expires_at(pending), place));
                    }
                }
                self.last_transfer_timestamp = stamp_before;
            }
        }
    }

    fn create_account(&mut self, now: u64, event: &Account) -> Outcome {
        let status = self.judge_account(event);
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
        self.accounts.push(Account { timestamp, ..*event });
        self.last_account_timestamp = timestamp;
        self.note(Undo::Account);
        Outcome { status: CREATED, timestamp }
    }

    fn judge_account(&self, event: &Account) -> u32 {
        if event.reserved != 0 {
            ac::RESERVED_FIELD
        } else if event.flags & !af::CREATABLE != 0 {
            ac::RESERVED_FLAG
        } else if event.id == 0 {
            ac::ID_MUST_NOT_BE_ZERO
        } else if event.id == u128::MAX {
            ac::ID_MUST_NOT_BE_INT_MAX
        } else if let Some(&index) = self.account_index.get(&event.id) {
            let existing = &self.accounts[index];
            if event.ledger != existing.ledger {
                ac::EXISTS_WITH_DIFFERENT_LEDGER
            } else if event.flags != existing.flags & !af::FROZEN {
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
            let status = self.compare_with_existing(event, &existing);
            return Outcome { status, timestamp: if status == tc::EXISTS { existing.timestamp } else { now } };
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

    fn compare_with_existing(&self, event: &Transfer, existing: &Transfer) -> u32 {
        let inherits = event.flags & (tf::POST | tf::VOID | tf::REFUND) != 0;
        if event.ledger != existing.ledger && (event.ledger != 0 || !inherits) {
            return tc::EXISTS_WITH_DIFFERENT_LEDGER;
        }
        if event.flags != existing.flags {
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
        if or(event.debit_account_id, held.debit_account_id) != existing.debit_account_id {
            return tc::EXISTS_WITH_DIFFERENT_DEBIT_ACCOUNT_ID;
        }
        if or(event.credit_account_id, held.credit_account_id) != existing.credit_account_id {
            return tc::EXISTS_WITH_DIFFERENT_CREDIT_ACCOUNT_ID;
        }
        let same_amount = if event.flags & tf::VOID != 0 {
            event.amount == existing.amount || (event.amount == 0 && existing.amount == held.amount)
        } else if event.flags & tf::POST != 0 {
            if event.amount == AMOUNT_MAX { existing.amount == held.amount } else { event.amount == existing.amount }
        } else if event.flags & tf::REFUND != 0 {
            event.amount == AMOUNT_MAX || event.amount == existing.amount
        } else if event.flags & (tf::BALANCING_DEBIT | tf::BALANCING_CREDIT) != 0 {
            event.amount >= existing.amount
        } else {
            event.amount == existing.amount
        };
        if !same_amount {
            return tc::EXISTS_WITH_DIFFERENT_AMOUNT;
        }
        if event.flags & tf::SETTING_LIMIT != 0 && event.user_data_128 != existing.user_data_128 {
            return tc::EXISTS_WITH_DIFFERENT_LIMIT;
        }
        if event.flags & tf::CLOSING_PERIOD != 0 && event.user_data_64 != existing.user_data_64 {
            return tc::EXISTS_WITH_DIFFERENT_CLOSED_UNTIL;
        }
        if or(event.user_data_128, held.user_data_128) != existing.user_data_128 {
            return tc::EXISTS_WITH_DIFFERENT_USER_DATA_128;
        }
        if or(event.user_data_64.into(), held.user_data_64.into()) != u128::from(existing.user_data_64) {
            return tc::EXISTS_WITH_DIFFERENT_USER_DATA_64;
        }
        if or(event.user_data_32.into(), held.user_data_32.into()) != u128::from(existing.user_data_32) {
            return tc::EXISTS_WITH_DIFFERENT_USER_DATA_32;
        }
        if or(event.code.into(), held.code.into()) != u128::from(existing.code) {
            return tc::EXISTS_WITH_DIFFERENT_CODE;
        }
        if event.text != existing.text {
            return tc::EXISTS_WITH_DIFFERENT_TEXT;
        }
        tc::EXISTS
    }

    /// Checks the fields of a transfer that names no other, and returns the indexes of its debit and credit account.
    fn accounts_of(&self, event: &Transfer) -> Result<(usize, usize), u32> {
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
        let debit_index = *self.account_index.get(&event.debit_account_id).ok_or(tc::DEBIT_ACCOUNT_NOT_FOUND)?;
        let credit_index = *self.account_index.get(&event.credit_account_id).ok_or(tc::CREDIT_ACCOUNT_NOT_FOUND)?;
        let (debit, credit) = (&self.accounts[debit_index], &self.accounts[credit_index]);
        let has_account_here = [debit.ledger, credit.ledger].contains(&event.ledger);
        refuse_if(!has_account_here, tc::TRANSFER_MUST_HAVE_THE_SAME_LEDGER_AS_ACCOUNTS)?;
        refuse_if(debit.ledger != credit.ledger, tc::ACCOUNTS_MUST_HAVE_THE_SAME_LEDGER)?;
        Ok((debit_index, credit_index))
    }

    /// Freezes or unfreezes the debit account, sets its limit, or closes a period. Either account may be closed.
    fn control(&mut self, now: u64, event: &Transfer) -> Result<u64, u32> {
        let (debit_index, credit_index) = self.accounts_of(event)?;
        let (mut debit, credit) = (self.accounts[debit_index], self.accounts[credit_index]);
        let before = ((debit_index, debit), (credit_index, credit));
        let sets_limit = event.flags & tf::SETTING_LIMIT != 0;
        refuse_if(sets_limit && debit.flags & LIMITED == 0, tc::ACCOUNT_HAS_NO_LIMIT)?;
        let spends_by_credits = debit.flags & af::CREDITS_MUST_NOT_EXCEED_DEBITS != 0;
        refuse_if(event.flags & tf::FREEZING != 0 && spends_by_credits, tc::ACCOUNT_NOT_FREEZABLE)?;
        let timestamp = self.import_stamp(now, event, &debit, &credit)?;
        let frozen = debit.flags & af::FROZEN != 0;
        refuse_if(event.flags & tf::FREEZING != 0 && frozen, tc::DEBIT_ACCOUNT_FROZEN)?;
        refuse_if(event.flags & tf::UNFREEZING != 0 && !frozen, tc::DEBIT_ACCOUNT_NOT_FROZEN)?;
        if sets_limit {
            debit.limit = event.user_data_128;
            let limits_debits = debit.flags & af::DEBITS_MUST_NOT_EXCEED_CREDITS != 0;
            refuse_if(is_over_limit(&debit), if limits_debits { tc::EXCEEDS_CREDITS } else { tc::EXCEEDS_DEBITS })?;
        } else if event.flags & tf::CLOSING_PERIOD != 0 {
            refuse_if(event.user_data_64 >= timestamp, tc::CLOSED_UNTIL_MUST_BE_PAST)?;
            refuse_if(event.user_data_64 <= self.closed_until(event.ledger), tc::CLOSED_UNTIL_MUST_ADVANCE)?;
            self.closings.push(*event);
        } else {
            debit.flags ^= af::FROZEN;
        }
        self.accounts[debit_index] = debit;
        self.record(now, 0, Transfer { timestamp, ..*event }, before, (debit, credit), None);
        Ok(timestamp)
    }

    fn refund(&mut self, now: u64, event: &Transfer) -> Result<u64, u32> {
        refuse_if(event.pending_id == 0, tc::ORIGINAL_ID_MUST_NOT_BE_ZERO)?;
        refuse_if(event.pending_id == u128::MAX, tc::ORIGINAL_ID_MUST_NOT_BE_INT_MAX)?;
        refuse_if(event.pending_id == event.id, tc::ORIGINAL_ID_MUST_BE_DIFFERENT)?;
        refuse_if(event.timeout != 0, tc::TIMEOUT_RESERVED_FOR_PENDING_TRANSFER)?;
        let original = swapped(*self.transfer(event.pending_id).ok_or(tc::ORIGINAL_NOT_FOUND)?);
        let is_other = differs(event.debit_account_id, original.debit_account_id)
            || differs(event.credit_account_id, original.credit_account_id)
            || differs(event.ledger.into(), original.ledger.into());
        refuse_if(is_other, tc::ORIGINAL_DIFFERS)?;
        refuse_if(!original.is_refundable(), tc::ORIGINAL_NOT_REFUNDABLE)?;
        let rest = original.amount - self.refunded(original.id);
        let all = event.amount == AMOUNT_MAX;
        refuse_if(if all { rest == 0 } else { event.amount > rest }, tc::EXCEEDS_REFUNDABLE_AMOUNT)?;
        let refund = Transfer { amount: if all { rest } else { event.amount }, ..inherit(event, &original) };
        let accounts = (self.account_index[&refund.debit_account_id], self.account_index[&refund.credit_account_id]);
        let timestamp = self.book(now, &refund, accounts)?;
        self.refunds.entry(original.id).or_default().push(self.entries.len() - 1);
        Ok(timestamp)
    }

    fn move_or_reserve(&mut self, now: u64, event: &Transfer) -> Result<u64, u32> {
        let accounts = self.accounts_of(event)?;
        self.book(now, event, accounts)
    }

    fn book(&mut self, now: u64, event: &Transfer, (debit_index, credit_index): (usize, usize)) -> Result<u64, u32> {
        let pending = event.flags & tf::PENDING != 0;
        let (mut debit, mut credit) = (self.accounts[debit_index], self.accounts[credit_index]);
        let timestamp = self.import_stamp(now, event, &debit, &credit)?;
        refuse_if(event.flags & tf::IMPORTED != 0 && event.timeout != 0, tc::IMPORTED_EVENT_TIMEOUT_MUST_BE_ZERO)?;
        refuse_if(debit.flags & af::CLOSED != 0, tc::DEBIT_ACCOUNT_ALREADY_CLOSED)?;
        refuse_if(credit.flags & af::CLOSED != 0, tc::CREDIT_ACCOUNT_ALREADY_CLOSED)?;
        refuse_if(debit.flags & af::FROZEN != 0, tc::DEBIT_ACCOUNT_FROZEN)?;

        let mut amount = event.amount;
        if event.flags & tf::BALANCING_DEBIT != 0 {
            let spent = debit.debits_posted.saturating_add(debit.debits_pending);
            amount = amount.min(debit.credits_posted.saturating_sub(spent));
        }
        if event.flags & tf::BALANCING_CREDIT != 0 {
            let received = credit.credits_posted.saturating_add(credit.credits_pending);
            amount = amount.min(credit.debits_posted.saturating_sub(received));
        }
        let over = |sum: &[u128]| sum.iter().try_fold(0u128, |sum, part| sum.checked_add(*part)).is_none();
        if pending {
            refuse_if(over(&[amount, debit.debits_pending]), tc::OVERFLOWS_DEBITS_PENDING)?;
            refuse_if(over(&[amount, credit.credits_pending]), tc::OVERFLOWS_CREDITS_PENDING)?;
        }
        refuse_if(over(&[amount, debit.debits_posted]), tc::OVERFLOWS_DEBITS_POSTED)?;
        refuse_if(over(&[amount, credit.credits_posted]), tc::OVERFLOWS_CREDITS_POSTED)?;
        refuse_if(over(&[amount, debit.debits_pending, debit.debits_posted]), tc::OVERFLOWS_DEBITS)?;
        refuse_if(over(&[amount, credit.credits_pending, credit.credits_posted]), tc::OVERFLOWS_CREDITS)?;
        let timeout_ns = u64::from(event.timeout) * SECOND_NS;
        refuse_if(timestamp.checked_add(timeout_ns).is_none_or(|at| at > TIMESTAMP_MAX), tc::OVERFLOWS_TIMEOUT)?;

        let before = ((debit_index, debit), (credit_index, credit));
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
        self.accounts[debit_index] = debit;
        self.accounts[credit_index] = credit;
        let transfer = Transfer { amount, timestamp, ..*event };
        self.record(now, u8::from(pending), transfer, before, (debit, credit), None);
        if pending {
            self.pendings.insert(event.id, PendingState::Open);
            if event.timeout > 0 {
                self.expiries.insert((expires_at(&transfer), self.entries.len() - 1));
            }
        }
        Ok(timestamp)
    }

    fn post_or_void(&mut self, now: u64, event: &Transfer) -> Result<u64, u32> {
        let post = event.flags & tf::POST != 0;
        let others = tf::PENDING | tf::BALANCING_DEBIT | tf::BALANCING_CREDIT | tf::CLOSING_DEBIT | tf::CLOSING_CREDIT;
        refuse_if(post && event.flags & tf::VOID != 0 || event.flags & others != 0, tc::FLAGS_ARE_MUTUALLY_EXCLUSIVE)?;
        check_pending_id(event)?;
        let held_place = *self.transfer_index.get(&event.pending_id).ok_or(tc::PENDING_TRANSFER_NOT_FOUND)?;
        let held = self.entries[held_place].transfer;
        refuse_if(differs(event.ledger.into(), held.ledger.into()), tc::PENDING_TRANSFER_HAS_DIFFERENT_LEDGER)?;
        refuse_if(held.flags & tf::PENDING == 0, tc::PENDING_TRANSFER_NOT_PENDING)?;
        refuse_if(
            differs(event.debit_account_id, held.debit_account_id),
            tc::PENDING_TRANSFER_HAS_DIFFERENT_DEBIT_ACCOUNT_ID,
        )?;
        refuse_if(
            differs(event.credit_account_id, held.credit_account_id),
            tc::PENDING_TRANSFER_HAS_DIFFERENT_CREDIT_ACCOUNT_ID,
        )?;
        refuse_if(differs(event.code.into(), held.code.into()), tc::PENDING_TRANSFER_HAS_DIFFERENT_CODE)?;
        let all = if post { event.amount == AMOUNT_MAX } else { event.amount == 0 };
        let amount = if all { held.amount } else { event.amount };
        refuse_if(amount > held.amount, tc::EXCEEDS_PENDING_TRANSFER_AMOUNT)?;
        refuse_if(!post && amount < held.amount, tc::PENDING_TRANSFER_HAS_DIFFERENT_AMOUNT)?;
        match self.pendings[&held.id] {
            PendingState::Posted => return Err(tc::PENDING_TRANSFER_ALREADY_POSTED),
            PendingState::Voided => return Err(tc::PENDING_TRANSFER_ALREADY_VOIDED),
            PendingState::Expired => return Err(tc::PENDING_TRANSFER_EXPIRED),
            PendingState::Open => {}
        }
        refuse_if(held.timeout > 0 && expires_at(&held) <= now, tc::PENDING_TRANSFER_EXPIRED)?;
        let debit = self.accounts[self.account_index[&held.debit_account_id]];
        let credit = self.accounts[self.account_index[&held.credit_account_id]];
        let timestamp = self.import_stamp(now, event, &debit, &credit)?;
        refuse_if(post && debit.flags & af::CLOSED != 0, tc::DEBIT_ACCOUNT_ALREADY_CLOSED)?;
        refuse_if(post && credit.flags & af::CLOSED != 0, tc::CREDIT_ACCOUNT_ALREADY_CLOSED)?;

        let transfer = Transfer { amount, timestamp, ..inherit(event, &held) };
        let (kind, state) = if post { (2, PendingState::Posted) } else { (3, PendingState::Voided) };
        self.release(&held, if post { amount } else { 0 }, now, kind, transfer, state);
        Ok(timestamp)
    }

    /// Ends a pending transfer: releases what it held, and posts `posted` of it.
    fn release(&mut self, held: &Transfer, posted: u128, now: u64, kind: u8, transfer: Transfer, state: PendingState) {
        let debit_index = self.account_index[&held.debit_account_id];
        let credit_index = self.account_index[&held.credit_account_id];
        let before = ((debit_index, self.accounts[debit_index]), (credit_index, self.accounts[credit_index]));
        let (mut debit, mut credit) = (before.0.1, before.1.1);
        debit.debits_pending -= held.amount;
        credit.credits_pending -= held.amount;
        debit.debits_posted += posted;
        credit.credits_posted += posted;
        if state != PendingState::Posted {
            if held.flags & tf::CLOSING_DEBIT != 0 {
                debit.flags &= !af::CLOSED;
            }
            if held.flags & tf::CLOSING_CREDIT != 0 {
                credit.flags &= !af::CLOSED;
            }
        }
        self.accounts[debit_index] = debit;
        self.accounts[credit_index] = credit;
        let was = self.pendings.insert(held.id, state).expect("only a pending transfer is released");
        if held.timeout > 0 {
            self.expiries.remove(&(expires_at(held), self.transfer_index[&held.id]));
        }
        self.record(now, kind, transfer, before, (debit, credit), Some((held.id, was)));
    }

    fn import_stamp(&self, now: u64, event: &Transfer, debit: &Account, credit: &Account) -> Result<u64, u32> {
        if event.flags & tf::IMPORTED == 0 {
            return Ok(now);
        }
        let stamp = event.timestamp;
        let regresses = stamp <= self.last_transfer_timestamp || self.account_timestamps.contains(&stamp);
        refuse_if(regresses, tc::IMPORTED_EVENT_TIMESTAMP_MUST_NOT_REGRESS)?;
        refuse_if(stamp <= debit.timestamp, tc::IMPORTED_EVENT_TIMESTAMP_MUST_POSTDATE_DEBIT_ACCOUNT)?;
        refuse_if(stamp <= credit.timestamp, tc::IMPORTED_EVENT_TIMESTAMP_MUST_POSTDATE_CREDIT_ACCOUNT)?;
        Ok(stamp)
    }

    fn record(
        &mut self,
        timestamp: u64,
        kind: u8,
        transfer: Transfer,
        before: ((usize, Account), (usize, Account)),
        after: (Account, Account),
        pending: Option<(u128, PendingState)>,
    ) {
        let place = self.entries.len();
        self.entries.push(Entry { timestamp, kind, transfer, debit: after.0, credit: after.1 });
        if kind == EXPIRED {
            return;
        }
        let stamp_before = self.last_transfer_timestamp;
        self.note(Undo::Entry { debit: before.0, credit: before.1, pending, stamp_before });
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

    /// Oldest first.
    fn refunds_of(&self, original: u128) -> impl DoubleEndedIterator<Item = &Transfer> {
        self.refunds.get(&original).into_iter().flatten().map(|&place| &self.entries[place].transfer)
    }

    fn refunded(&self, original: u128) -> u128 {
        self.refunds_of(original).map(|refund| refund.amount).sum()
    }

    fn details(&self, id: u128) -> Option<Details> {
        let refunds = self.refunds_of(id).rev().take(REFUNDS_LISTED_MAX).copied().collect();
        Some(Details { transfer: *self.transfer(id)?, refunded: self.refunded(id), refunds })
    }

    /// The posted sums of an account's transfers up to `at`, if it existed then.
    fn balance_at(&self, account_id: u128, at: u64) -> Option<Balance> {
        self.account(account_id).filter(|account| account.timestamp <= at)?;
        let mut balance = Balance::default();
        let transfers = self.history.get(&account_id).into_iter().flatten().map(|&place| &self.entries[place].transfer);
        for transfer in transfers.filter(|it| it.timestamp <= at && it.flags & (tf::PENDING | tf::VOID) == 0) {
            if transfer.debit_account_id == account_id {
                balance.debits_posted += transfer.amount;
            } else {
                balance.credits_posted += transfer.amount;
            }
        }
        Some(balance)
    }

    /// If the id of event `index` of a write exists: `exists` or the field that differs, and the existing record's
    /// timestamp.
    pub fn repetition(&self, op: &Op, index: usize) -> Option<Outcome> {
        match op {
            Op::CreateTransfers(events) => {
                let existing = self.transfer(events[index].id)?;
                let status = self.compare_with_existing(&events[index], existing);
                Some(Outcome { status, timestamp: existing.timestamp })
            }
            Op::CreateAccounts(events) => {
                let existing = self.account(events[index].id)?;
                // It may have been closed or reopened since.
                let flags = events[index].flags & !af::CLOSED | existing.flags & af::CLOSED;
                let status = self.judge_account(&Account { flags, ..events[index] });
                Some(Outcome { status, timestamp: existing.timestamp })
            }
            _ => None,
        }
    }

    pub fn events_count(&self) -> usize {
        self.entries.len()
    }

    pub fn event(&self, index: usize) -> ChangeEvent {
        let Entry { timestamp, kind, transfer, debit, credit } = self.entries[index];
        let [debit_account, credit_account] = [debit, credit].map(|account| Account { limit: 0, ..account });
        let continues = !self.begins_chain(index + 1);
        ChangeEvent { number: index as u64, timestamp, kind, continues, transfer, debit_account, credit_account }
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

    fn next_chain_from(&self, index: usize) -> usize {
        (index..self.entries.len()).find(|&index| self.begins_chain(index)).unwrap_or(self.entries.len())
    }

    /// The rows of a complete response. `scanned_to`: how far the response says that it looked; 0: all the way.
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
                Rows::Transfers(self.account_entries(filter, scanned_to).map(|entry| entry.transfer).collect())
            }
            Op::AccountBalances(filter) => Rows::Balances(self.account_balances(filter, scanned_to)),
            Op::QueryAccounts(filter) => {
                Rows::Accounts(take(self.accounts.iter().copied(), filter.reversed, filter.limit, |account| {
                    matches_account(filter, account)
                }))
            }
            Op::QueryTransfers(filter) => Rows::Transfers(take(
                self.transfers.iter().map(|&place| self.entries[place].transfer),
                filter.reversed,
                filter.limit,
                |transfer| matches_query(filter, transfer) && seen(transfer.timestamp, scanned_to, filter.reversed),
            )),
            Op::ChangeEvents(filter) => Rows::Events(self.events_page(filter)),
        }
    }

    fn events_page(&self, filter: &EventsFilter) -> EventsPage {
        let max = if filter.timestamp_max == 0 { u64::MAX } else { filter.timestamp_max };
        let first = self.entries.partition_point(|entry| entry.timestamp < filter.timestamp_min);
        let first = self.next_chain_from(first).max(filter.number_min as usize).min(self.entries.len());
        let end = self.next_chain_from(self.entries.partition_point(|entry| entry.timestamp <= max));
        let mut next = first;
        if first < end {
            let first_chain_end = self.next_chain_from(first + 1);
            let end_by_limit = end.min(first + filter.limit as usize).max(first_chain_end);
            let end_by_text = self.end_by_text(first, end_by_limit);
            next = (first_chain_end..=end_by_text).rfind(|&index| self.begins_chain(index)).unwrap_or(end_by_text);
        }
        EventsPage {
            events: (first..next).map(|index| self.event(index)).collect(),
            cursor: next.checked_sub(1).map_or((0, 0), |last| (last as u64, self.entries[last].timestamp)),
            has_more: next < end,
        }
    }

    /// Returns where a page of the events from `first` to `end` ends: at `end`, or behind the event with which it has
    /// enough text.
    fn end_by_text(&self, first: usize, end: usize) -> usize {
        let Some(bytes_max) = self.page_text_bytes_max else { return end };
        let mut bytes = 0;
        for index in first..end {
            let Entry { kind, transfer, debit, credit, .. } = &self.entries[index];
            bytes += text_bytes(transfer.text) + text_bytes(debit.text) + text_bytes(credit.text);
            bytes += transfer.leg.map_or(0, names_bytes);
            if *kind != EXPIRED {
                bytes += AUTHOR.len();
            }
            if bytes >= bytes_max {
                return index + 1;
            }
        }
        end
    }

    fn account_entries(&self, filter: &AccountFilter, scanned_to: u64) -> impl Iterator<Item = &Entry> {
        let places = self.history.get(&filter.account_id).map_or(&[][..], Vec::as_slice);
        take(places.iter().copied(), filter.reversed, filter.limit, |&place| {
            let transfer = &self.entries[place].transfer;
            matches_account_filter(filter, transfer) && seen(transfer.timestamp, scanned_to, filter.reversed)
        })
        .into_iter()
        .map(|place| &self.entries[place])
    }

    fn account_balances(&self, filter: &AccountFilter, scanned_to: u64) -> Vec<Balance> {
        if self.account(filter.account_id).is_none_or(|account| account.flags & af::HISTORY == 0) {
            return Vec::new();
        }
        self.account_entries(filter, scanned_to)
            .map(|entry| {
                let side = if entry.debit.id == filter.account_id { &entry.debit } else { &entry.credit };
                Balance {
                    debits_pending: side.debits_pending,
                    debits_posted: side.debits_posted,
                    credits_pending: side.credits_pending,
                    credits_posted: side.credits_posted,
                    timestamp: entry.transfer.timestamp,
                }
            })
            .collect()
    }
}

/// The fields that are checked in the same way for accounts and transfers.
struct Head {
    linked: bool,
    imported: bool,
    timestamp: u64,
}

/// The codes of those checks, which differ between accounts and transfers.
struct Codes {
    failed: u32,
    open: u32,
    expected: u32,
    not_expected: u32,
    zero: u32,
    range: u32,
    advance: u32,
}

trait RetainLast {
    fn retain_last(&mut self, place: usize);
}

impl RetainLast for BTreeSet<(u64, usize)> {
    /// Removes the newest entry if it is in the set. Chains are short and rare, so there is no second index for it.
    fn retain_last(&mut self, place: usize) {
        self.retain(|&(_, other)| other != place);
    }
}

fn refuse_if(condition: bool, status: u32) -> Result<(), u32> {
    if condition { Err(status) } else { Ok(()) }
}

/// Whether the limited side, pending amounts included, exceeds the other side's posted sum by more than the overdraft
/// limit.
pub fn is_over_limit(account: &Account) -> bool {
    let debits_drawn = (account.debits_pending + account.debits_posted).saturating_sub(account.credits_posted);
    let credits_drawn = (account.credits_pending + account.credits_posted).saturating_sub(account.debits_posted);
    account.flags & af::DEBITS_MUST_NOT_EXCEED_CREDITS != 0 && debits_drawn > account.limit
        || account.flags & af::CREDITS_MUST_NOT_EXCEED_DEBITS != 0 && credits_drawn > account.limit
}

/// Checks the fields of a post or void.
fn check_pending_id(event: &Transfer) -> Result<(), u32> {
    refuse_if(event.pending_id == 0, tc::PENDING_ID_MUST_NOT_BE_ZERO)?;
    refuse_if(event.pending_id == u128::MAX, tc::PENDING_ID_MUST_NOT_BE_INT_MAX)?;
    refuse_if(event.pending_id == event.id, tc::PENDING_ID_MUST_BE_DIFFERENT)?;
    refuse_if(event.timeout != 0, tc::TIMEOUT_RESERVED_FOR_PENDING_TRANSFER)
}

/// `event` with the accounts and the ledger of the transfer that it names, and with the other fields that it leaves
/// out. Not its text.
fn inherit(event: &Transfer, named: &Transfer) -> Transfer {
    Transfer {
        debit_account_id: named.debit_account_id,
        credit_account_id: named.credit_account_id,
        user_data_128: or(event.user_data_128, named.user_data_128),
        user_data_64: or(event.user_data_64.into(), named.user_data_64.into()) as u64,
        user_data_32: or(event.user_data_32.into(), named.user_data_32.into()) as u32,
        ledger: named.ledger,
        code: or(event.code.into(), named.code.into()) as u16,
        ..*event
    }
}

fn or(given: u128, inherited: u128) -> u128 {
    if given == 0 { inherited } else { given }
}

fn differs(given: u128, named: u128) -> bool {
    given != 0 && given != named
}

/// With its accounts as a refund has them.
fn swapped(transfer: Transfer) -> Transfer {
    Transfer { debit_account_id: transfer.credit_account_id, credit_account_id: transfer.debit_account_id, ..transfer }
}

fn is_leg_id(id: u128) -> bool {
    id >> 64 == LEG_IDS >> 64
}

/// Returns when a pending transfer expires. All legs of a hold expire when its first leg does.
fn expires_at(transfer: &Transfer) -> u64 {
    let began_at = transfer.timestamp - transfer.leg.map_or(0, |leg| u64::from(leg.index));
    began_at + u64::from(transfer.timeout) * SECOND_NS
}

fn seen(timestamp: u64, scanned_to: u64, reversed: bool) -> bool {
    scanned_to == 0 || if reversed { timestamp >= scanned_to } else { timestamp <= scanned_to }
}

fn take<T>(
    rows: impl DoubleEndedIterator<Item = T>,
    reversed: bool,
    limit: u32,
    mut matches: impl FnMut(&T) -> bool,
) -> Vec<T> {
    let limit = limit as usize;
    if reversed {
        rows.rev().filter(|row| matches(row)).take(limit).collect()
    } else {
        rows.filter(|row| matches(row)).take(limit).collect()
    }
}

fn in_range(timestamp: u64, min: u64, max: u64) -> bool {
    timestamp >= min && (max == 0 || timestamp <= max)
}

/// Returns a transfer's user data. A limit is stored in the same place, but is no user data.
fn user_data_128(transfer: &Transfer) -> u128 {
    if transfer.flags & tf::SETTING_LIMIT != 0 { 0 } else { transfer.user_data_128 }
}

/// Returns a transfer's user data. The end of a closed period is stored in the same place, but is no user data.
fn user_data_64(transfer: &Transfer) -> u64 {
    if transfer.flags & tf::CLOSING_PERIOD != 0 { 0 } else { transfer.user_data_64 }
}

fn matches_account_filter(filter: &AccountFilter, transfer: &Transfer) -> bool {
    let side = filter.debits && transfer.debit_account_id == filter.account_id
        || filter.credits && transfer.credit_account_id == filter.account_id;
    side && (!filter.control || transfer.flags & tf::CONTROL != 0)
        && (filter.user_data_128 == 0 || filter.user_data_128 == user_data_128(transfer))
        && (filter.user_data_64 == 0 || filter.user_data_64 == user_data_64(transfer))
        && (filter.user_data_32 == 0 || filter.user_data_32 == transfer.user_data_32)
        && (filter.code == 0 || filter.code == transfer.code)
        && in_range(transfer.timestamp, filter.timestamp_min, filter.timestamp_max)
}

fn matches_query(filter: &QueryFilter, transfer: &Transfer) -> bool {
    (filter.user_data_128 == 0 || filter.user_data_128 == user_data_128(transfer))
        && (filter.user_data_64 == 0 || filter.user_data_64 == user_data_64(transfer))
        && (filter.user_data_32 == 0 || filter.user_data_32 == transfer.user_data_32)
        && (filter.ledger == 0 || filter.ledger == transfer.ledger)
        && (filter.reference == 0 || filter.reference == transfer.text.reference)
        && (filter.code == 0 || filter.code == transfer.code)
        && in_range(transfer.timestamp, filter.timestamp_min, filter.timestamp_max)
}

fn matches_account(filter: &QueryFilter, account: &Account) -> bool {
    (filter.user_data_128 == 0 || filter.user_data_128 == account.user_data_128)
        && (filter.user_data_64 == 0 || filter.user_data_64 == account.user_data_64)
        && (filter.user_data_32 == 0 || filter.user_data_32 == account.user_data_32)
        && (filter.ledger == 0 || filter.ledger == account.ledger)
        && (filter.reference == 0 || filter.reference == account.text.reference)
        && (filter.code == 0 || filter.code == account.code)
        && in_range(account.timestamp, filter.timestamp_min, filter.timestamp_max)
}
