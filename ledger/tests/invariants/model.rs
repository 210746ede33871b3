//! A reference model of the ledger, against which the rules are tested.
//!
//! The model is written from docs/reference/ledger.md, shares no code with the rules, and is as simple as possible. It
//! stores the created records, the outcome of each pending transfer, and the ids of failed transfers that can't be
//! reused. It recomputes every balance, limit and freeze from these, rolls back a chain by restoring a copy of itself,
//! and finds expired transfers by a linear search.
//!
//! From the crate under test, the model uses only the record types, as plain data. It decodes the flags itself.

use std::collections::{BTreeMap, BTreeSet};

use jangbu_ledger::{Account, Amount, Transfer};
use sha2::{Digest as _, Sha256};

const SECOND: u128 = 1_000_000_000;
const TIME_MAX: u128 = (1 << 63) - 1;

/// The bits of an account's and of a transfer's flags.
const LINKED: u16 = 1;
const DEBITS_LIMITED: u16 = 2;
const CREDITS_LIMITED: u16 = 4;
const ACCOUNT_IMPORTED: u16 = 16;
const CLOSED: u16 = 32;
pub(crate) const FROZEN: u16 = 1 << 14;
const PENDING: u16 = 2;
const POST: u16 = 4;
const VOID: u16 = 8;
const BALANCING_DEBIT: u16 = 16;
const BALANCING_CREDIT: u16 = 32;
const CLOSING_DEBIT: u16 = 64;
const CLOSING_CREDIT: u16 = 128;
const TRANSFER_IMPORTED: u16 = 256;
pub(crate) const CLOSING_PERIOD: u16 = 1 << 10;
pub(crate) const UNFREEZING: u16 = 1 << 11;
pub(crate) const FREEZING: u16 = 1 << 12;
pub(crate) const SETTING_LIMIT: u16 = 1 << 13;
pub(crate) const REFUND: u16 = 1 << 14;
pub(crate) const BACKDATED: u16 = 1 << 15;
const CONTROL: u16 = CLOSING_PERIOD | UNFREEZING | FREEZING | SETTING_LIMIT;
pub(crate) const NOT_POSTING: u16 = PENDING | VOID | CONTROL;

/// The first 48 bits of the ids of named accounts.
const NAMED_ACCOUNTS: u128 = 0x4A42_4E41;

/// The high half of the transfer ids that no caller may use.
pub(crate) const RESERVED_TRANSFERS: u128 = 0x4A42_4C45_4753;

pub(crate) fn named_id(ledger: u32, name: &str) -> u128 {
    let hash = Sha256::digest([&ledger.to_be_bytes()[..], name.as_bytes()].concat());
    hash[..10].iter().fold(NAMED_ACCOUNTS, |id, byte| (id << 8) | u128::from(*byte))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    Posted(u128),
    Voided,
    Expired,
}

/// Debits pending, debits posted, credits pending, credits posted.
pub(crate) type Sums = [u128; 4];

/// An account after an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct After {
    pub(crate) flags: u16,
    pub(crate) sums: Sums,
    pub(crate) limit: u128,
}

/// A change event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Happened {
    pub(crate) timestamp: u64,
    /// As on the wire: 0 single phase, 1 pending, 2 posted, 3 voided, 4 expired.
    pub(crate) kind: u8,
    pub(crate) transfer: Transfer,
    /// The index in `happened` of the pending transfer that this event resolves.
    pub(crate) pending: Option<usize>,
    pub(crate) debit: After,
    pub(crate) credit: After,
}

/// A result: a status by name, and a timestamp.
pub(crate) type Answer = (&'static str, u64);

#[derive(Clone, Default)]
pub(crate) struct Model {
    /// As they were created, in order.
    pub(crate) accounts: Vec<Account>,
    /// As they were recorded, in order.
    pub(crate) transfers: Vec<Transfer>,
    pub(crate) fates: BTreeMap<u128, Fate>,
    pub(crate) burnt: BTreeSet<u128>,
    pub(crate) happened: Vec<Happened>,
}

impl Model {
    pub(crate) fn create_accounts(&mut self, time: u64, events: &[Account]) -> Vec<Answer> {
        let linked: Vec<bool> = events.iter().map(|event| event.flags.0 & LINKED != 0).collect();
        let imported = events.first().is_some_and(|event| event.flags.0 & ACCOUNT_IMPORTED != 0);
        self.run(time, &linked, |model, index, at| {
            let event = &events[index];
            let is_imported = event.flags.0 & ACCOUNT_IMPORTED != 0;
            if let Some(status) = refused_for_its_time(imported, is_imported, event.timestamp, time) {
                return (status, at);
            }
            model.create_account(event, if is_imported { event.timestamp } else { at }, at)
        })
    }

    pub(crate) fn create_transfers(&mut self, time: u64, events: &[Transfer]) -> Vec<Answer> {
        let linked: Vec<bool> = events.iter().map(|event| event.flags.0 & LINKED != 0).collect();
        let imported = events.first().is_some_and(|event| event.flags.0 & TRANSFER_IMPORTED != 0);
        self.run(time, &linked, |model, index, at| {
            let event = &events[index];
            let is_imported = event.flags.0 & TRANSFER_IMPORTED != 0;
            if let Some(status) = refused_for_its_time(imported, is_imported, event.timestamp, time) {
                return (status, at);
            }
            let answer = model.create_transfer(event, if is_imported { event.timestamp } else { at }, at);
            // `run` keeps this when a failed chain returns to the copy.
            if is_transient(answer.0) {
                model.burnt.insert(event.id.0);
            }
            answer
        })
    }

    /// Runs the events of a request, chain by chain. A single event is a chain of one.
    fn run(
        &mut self,
        time: u64,
        linked: &[bool],
        mut create: impl FnMut(&mut Model, usize, u64) -> Answer,
    ) -> Vec<Answer> {
        let count = linked.len();
        let mut answers: Vec<Answer> =
            (0..count).map(|index| ("linked_event_failed", time - count as u64 + index as u64 + 1)).collect();
        let mut first = 0;
        while first < count {
            let last = (first..count).find(|index| !linked[*index]).unwrap_or(count - 1);
            let world = self.clone();
            let mut done = Vec::new();
            for index in first..=last {
                let is_open = index == count - 1 && linked[index];
                let at = answers[index].1;
                let answer = if is_open { ("linked_event_chain_open", at) } else { create(self, index, at) };
                done.push(answer);
                if answer.0 != "created" {
                    break;
                }
            }
            let failed = done.iter().position(|answer| answer.0 != "created");
            match failed {
                None => answers[first..=last].copy_from_slice(&done),
                Some(place) => {
                    let burnt = std::mem::replace(self, world).burnt;
                    self.burnt = burnt;
                    answers[first + place] = done[place];
                    if last == count - 1 && linked[last] {
                        answers[last].0 = "linked_event_chain_open";
                    }
                }
            }
            first = last + 1;
        }
        answers
    }

    fn create_account(&mut self, event: &Account, recorded: u64, at: u64) -> Answer {
        let id = event.id.0;
        let flags = event.flags.0;
        let existing = self.accounts.iter().find(|account| account.id.0 == id);
        let status = if event.reserved != 0 || event.limit.0 != 0 {
            "reserved_field"
        } else if flags >= 64 {
            "reserved_flag"
        } else if id == 0 {
            "id_must_not_be_zero"
        } else if id == u128::MAX {
            "id_must_not_be_int_max"
        } else if id >> 80 == NAMED_ACCOUNTS && id != named_id(event.ledger, event.text.reference()) {
            "id_is_reserved"
        } else if let Some(existing) = existing {
            if event.ledger != existing.ledger {
                "exists_with_different_ledger"
            } else if flags | (self.flags_of(id) & ACCOUNT_IMPORTED) != self.flags_of(id) & !FROZEN {
                "exists_with_different_flags"
            } else if event.user_data_128 != existing.user_data_128 {
                "exists_with_different_user_data_128"
            } else if event.user_data_64 != existing.user_data_64 {
                "exists_with_different_user_data_64"
            } else if event.user_data_32 != existing.user_data_32 {
                "exists_with_different_user_data_32"
            } else if event.code != existing.code {
                "exists_with_different_code"
            } else if event.text != existing.text {
                "exists_with_different_text"
            } else {
                return ("exists", existing.timestamp);
            }
        } else if flags & DEBITS_LIMITED != 0 && flags & CREDITS_LIMITED != 0 {
            "flags_are_mutually_exclusive"
        } else if event.debits_pending.0 != 0 {
            "debits_pending_must_be_zero"
        } else if event.debits_posted.0 != 0 {
            "debits_posted_must_be_zero"
        } else if event.credits_pending.0 != 0 {
            "credits_pending_must_be_zero"
        } else if event.credits_posted.0 != 0 {
            "credits_posted_must_be_zero"
        } else if event.ledger == 0 {
            "ledger_must_not_be_zero"
        } else if event.code == 0 {
            "code_must_not_be_zero"
        } else if flags & ACCOUNT_IMPORTED != 0
            && (self.accounts.iter().any(|account| account.timestamp >= recorded)
                || self.transfers.iter().any(|transfer| transfer.timestamp == recorded))
        {
            "imported_event_timestamp_must_not_regress"
        } else if self.is_closed_at(event.ledger, recorded) {
            "period_closed"
        } else {
            self.accounts.push(Account { timestamp: recorded, ..event.clone() });
            return ("created", recorded);
        };
        (status, at)
    }

    fn create_transfer(&mut self, event: &Transfer, recorded: u64, at: u64) -> Answer {
        let id = event.id.0;
        let flags = event.flags.0;
        let status = if flags & !(CONTROL | REFUND | BACKDATED) >= 512 {
            "reserved_flag"
        } else if id == 0 {
            "id_must_not_be_zero"
        } else if id == u128::MAX {
            "id_must_not_be_int_max"
        } else if id >> 64 == RESERVED_TRANSFERS {
            "id_is_reserved"
        } else if event.pending_id.0 >> 64 == RESERVED_TRANSFERS {
            "belongs_to_transaction"
        } else if let Some(existing) = self.transfer(id) {
            match self.compare(event, existing) {
                None => return ("exists", existing.timestamp),
                Some(status) => status,
            }
        } else if self.burnt.contains(&id) {
            "id_already_failed"
        } else {
            let has_several = (flags & !(LINKED | TRANSFER_IMPORTED | BACKDATED)).count_ones() > 1;
            let backdates_nothing = flags & BACKDATED != 0 && flags & NOT_POSTING != 0;
            let decided = if backdates_nothing || (flags & (CONTROL | REFUND) != 0 && has_several) {
                Err("flags_are_mutually_exclusive")
            } else if flags & REFUND != 0 {
                self.refund(event, recorded, at)
            } else if flags & (POST | VOID) != 0 {
                self.post_or_void(event, recorded, at)
            } else {
                self.move_or_reserve(event, recorded, at)
            };
            match decided {
                Ok(()) => return ("created", recorded),
                Err(status) => status,
            }
        };
        (status, at)
    }

    /// Returns the first difference, if there is one.
    fn compare(&self, event: &Transfer, existing: &Transfer) -> Option<&'static str> {
        let refunds = existing.flags.0 & REFUND != 0;
        let posts = existing.flags.0 & POST != 0;
        let balances = existing.flags.0 & (BALANCING_DEBIT | BALANCING_CREDIT) != 0;
        if event.ledger != existing.ledger && (event.ledger != 0 || event.flags.0 & (POST | VOID | REFUND) == 0) {
            return Some("exists_with_different_ledger");
        }
        if (event.flags.0 | (existing.flags.0 & TRANSFER_IMPORTED)) & !BACKDATED != existing.flags.0 & !BACKDATED {
            return Some("exists_with_different_flags");
        }
        if event.pending_id != existing.pending_id {
            return Some(if refunds {
                "exists_with_different_original_id"
            } else {
                "exists_with_different_pending_id"
            });
        }
        if event.timeout != existing.timeout {
            return Some("exists_with_different_timeout");
        }
        let named = self.transfer(existing.pending_id.0);
        let named = named.map(|named| if refunds { reversed(named) } else { named.clone() });
        let pending = named.as_ref();
        // A field that a post, void or refund leaves out is that of the transfer that it names.
        let differs = |asked: u128, recorded: u128, held: fn(&Transfer) -> u128| match pending {
            Some(pending) if asked == 0 => held(pending) != recorded,
            _ => asked != recorded,
        };
        if differs(event.debit_account_id.0, existing.debit_account_id.0, |pending| pending.debit_account_id.0) {
            return Some("exists_with_different_debit_account_id");
        }
        if differs(event.credit_account_id.0, existing.credit_account_id.0, |pending| pending.credit_account_id.0) {
            return Some("exists_with_different_credit_account_id");
        }
        let amount_fits = match pending {
            Some(_) if refunds => event.amount.0 == u128::MAX || event.amount == existing.amount,
            Some(pending) if posts && event.amount.0 == u128::MAX => existing.amount == pending.amount,
            Some(pending) if !posts && event.amount.0 == 0 => existing.amount == pending.amount,
            Some(_) => event.amount == existing.amount,
            None if balances => event.amount.0 >= existing.amount.0,
            None => event.amount == existing.amount,
        };
        if !amount_fits {
            return Some("exists_with_different_amount");
        }
        if event.flags.0 & SETTING_LIMIT != 0 && event.user_data_128 != existing.user_data_128 {
            return Some("exists_with_different_limit");
        }
        if event.flags.0 & CLOSING_PERIOD != 0 && event.user_data_64 != existing.user_data_64 {
            return Some("exists_with_different_closed_until");
        }
        if backdated_to(event) != backdated_to(existing) {
            return Some("exists_with_different_effective_at");
        }
        if differs(event.user_data_128, existing.user_data_128, |pending| pending.user_data_128) {
            return Some("exists_with_different_user_data_128");
        }
        let has_user_data_64 = backdated_to(event).is_none();
        if has_user_data_64
            && differs(event.user_data_64.into(), existing.user_data_64.into(), |named| user_data_64(named).into())
        {
            return Some("exists_with_different_user_data_64");
        }
        if differs(event.user_data_32.into(), existing.user_data_32.into(), |pending| pending.user_data_32.into()) {
            return Some("exists_with_different_user_data_32");
        }
        if differs(event.code.into(), existing.code.into(), |pending| pending.code.into()) {
            return Some("exists_with_different_code");
        }
        (event.text != existing.text).then_some("exists_with_different_text")
    }

    /// Also for control transfers, and for refunds once their own checks have passed.
    fn move_or_reserve(&mut self, event: &Transfer, recorded: u64, at: u64) -> Result<(), &'static str> {
        let flags = event.flags.0;
        let debit_id = event.debit_account_id.0;
        let credit_id = event.credit_account_id.0;
        let is_pending = flags & PENDING != 0;
        let is_control = flags & CONTROL != 0;
        let sets_limit = flags & SETTING_LIMIT != 0;
        let refusals = [
            (debit_id == 0, "debit_account_id_must_not_be_zero"),
            (debit_id == u128::MAX, "debit_account_id_must_not_be_int_max"),
            (credit_id == 0, "credit_account_id_must_not_be_zero"),
            (credit_id == u128::MAX, "credit_account_id_must_not_be_int_max"),
            (debit_id == credit_id, "accounts_must_be_different"),
            (event.pending_id.0 != 0 && flags & REFUND == 0, "pending_id_must_be_zero"),
            (!is_pending && event.timeout != 0, "timeout_reserved_for_pending_transfer"),
            (!is_pending && flags & (CLOSING_DEBIT | CLOSING_CREDIT) != 0, "closing_transfer_must_be_pending"),
            (event.ledger == 0, "ledger_must_not_be_zero"),
            (event.code == 0, "code_must_not_be_zero"),
            (is_control && event.amount.0 != 0, "amount_must_be_zero"),
        ];
        first_of(&refusals)?;
        let find =
            |id: u128| self.account(id).filter(|found| id >> 80 != NAMED_ACCOUNTS || found.ledger == event.ledger);
        let debit = find(debit_id).ok_or("debit_account_not_found")?;
        let credit = find(credit_id).ok_or("credit_account_not_found")?;
        let closes_period = flags & CLOSING_PERIOD != 0;
        let is_frozen = self.flags_of(debit_id) & FROZEN != 0;
        let imported = flags & TRANSFER_IMPORTED != 0;
        let refusals = [
            (![debit.ledger, credit.ledger].contains(&event.ledger), "transfer_must_have_the_same_ledger_as_accounts"),
            (debit.ledger != credit.ledger, "accounts_must_have_the_same_ledger"),
            (sets_limit && debit.flags.0 & (DEBITS_LIMITED | CREDITS_LIMITED) == 0, "account_has_no_limit"),
            (flags & FREEZING != 0 && debit.flags.0 & CREDITS_LIMITED != 0, "account_not_freezable"),
            (imported && self.regresses(recorded), "imported_event_timestamp_must_not_regress"),
            (imported && recorded <= debit.timestamp, "imported_event_timestamp_must_postdate_debit_account"),
            (imported && recorded <= credit.timestamp, "imported_event_timestamp_must_postdate_credit_account"),
            (imported && event.timeout != 0, "imported_event_timeout_must_be_zero"),
            (closes_period && event.user_data_64 >= recorded, "closed_until_must_be_past"),
            (closes_period && event.user_data_64 <= self.closed_until(event.ledger), "closed_until_must_advance"),
            (backdated_to(event).is_some_and(|time| time > recorded), "effective_at_in_future"),
            (backdated_to(event).is_some_and(|time| self.is_closed_at(event.ledger, time)), "period_closed"),
            (!is_control && self.flags_of(debit_id) & CLOSED != 0, "debit_account_already_closed"),
            (!is_control && self.flags_of(credit_id) & CLOSED != 0, "credit_account_already_closed"),
            (is_frozen && flags & (UNFREEZING | SETTING_LIMIT | CLOSING_PERIOD) == 0, "debit_account_frozen"),
            (!is_frozen && flags & UNFREEZING != 0, "debit_account_not_frozen"),
        ];
        first_of(&refusals)?;

        let [debits_pending, debits_posted, promised, spendable] = self.sums_of(debit_id);
        let [_, receivable, credits_pending, credits_posted] = self.sums_of(credit_id);
        let mut amount = event.amount.0;
        if flags & BALANCING_DEBIT != 0 {
            amount = amount.min(spendable.saturating_sub(debits_pending + debits_posted));
        }
        if flags & BALANCING_CREDIT != 0 {
            amount = amount.min(receivable.saturating_sub(credits_pending + credits_posted));
        }
        let overflows =
            |sums: &[u128]| sums.iter().try_fold(amount, |sum: u128, next| sum.checked_add(*next)).is_none();
        let expires_at = u128::from(recorded) + u128::from(event.timeout) * SECOND;
        // Whether the account has this flag, and what it would have drawn is more than its overdraft.
        let exceeds = |account: &Account, limited: u16, sums: [u128; 2], other_side: u128| {
            let is_set = sets_limit && account.id.0 == debit_id;
            let overdraft = if is_set { event.user_data_128 } else { self.limit_of(account.id.0) };
            let drawn = sums.into_iter().fold(amount, u128::saturating_add).saturating_sub(other_side);
            account.flags.0 & limited != 0 && drawn > overdraft
        };
        let refusals = [
            (is_pending && overflows(&[debits_pending]), "overflows_debits_pending"),
            (is_pending && overflows(&[credits_pending]), "overflows_credits_pending"),
            (overflows(&[debits_posted]), "overflows_debits_posted"),
            (overflows(&[credits_posted]), "overflows_credits_posted"),
            (overflows(&[debits_pending, debits_posted]), "overflows_debits"),
            (overflows(&[credits_pending, credits_posted]), "overflows_credits"),
            (expires_at > TIME_MAX, "overflows_timeout"),
            (exceeds(debit, DEBITS_LIMITED, [debits_pending, debits_posted], spendable), "exceeds_credits"),
            (exceeds(credit, CREDITS_LIMITED, [credits_pending, credits_posted], receivable), "exceeds_debits"),
            (sets_limit && exceeds(debit, CREDITS_LIMITED, [promised, spendable], debits_posted), "exceeds_debits"),
        ];
        first_of(&refusals)?;
        let transfer = Transfer { amount: Amount(amount), timestamp: recorded, ..event.clone() };
        self.transfers.push(transfer.clone());
        self.happen(at, if is_pending { 1 } else { 0 }, transfer, None);
        Ok(())
    }

    fn refund(&mut self, event: &Transfer, recorded: u64, at: u64) -> Result<(), &'static str> {
        check_naming(event)?;
        let original = reversed(self.transfer(event.pending_id.0).ok_or("original_not_found")?);
        let differs = is_other(event.debit_account_id.0, original.debit_account_id.0)
            || is_other(event.credit_account_id.0, original.credit_account_id.0)
            || is_other(event.ledger.into(), original.ledger.into());
        first_of(&[(differs, "original_differs"), (!is_refundable(&original), "original_not_refundable")])?;
        let refunds =
            self.transfers.iter().filter(|other| other.flags.0 & REFUND != 0 && other.pending_id == original.id);
        let rest = original.amount.0 - refunds.map(|refund| refund.amount.0).sum::<u128>();
        let wants_rest = event.amount.0 == u128::MAX;
        first_of(&[(if wants_rest { rest == 0 } else { event.amount.0 > rest }, "exceeds_refundable_amount")])?;
        let paid_at = backdated_to(&original).unwrap_or(original.timestamp);
        first_of(&[(backdated_to(event).is_some_and(|time| time < paid_at), "effective_at_before_payment")])?;
        let refund = completed(event, &original, if wants_rest { rest } else { event.amount.0 }, recorded);
        self.move_or_reserve(&refund, recorded, at)
    }

    fn post_or_void(&mut self, event: &Transfer, recorded: u64, at: u64) -> Result<(), &'static str> {
        let flags = event.flags.0;
        let posts = flags & POST != 0;
        let others = PENDING | BALANCING_DEBIT | BALANCING_CREDIT | CLOSING_DEBIT | CLOSING_CREDIT;
        first_of(&[(posts && flags & VOID != 0 || flags & others != 0, "flags_are_mutually_exclusive")])?;
        check_naming(event)?;
        let pending = self.transfer(event.pending_id.0).ok_or("pending_transfer_not_found")?.clone();
        let amount = match event.amount.0 {
            u128::MAX if posts => pending.amount.0,
            0 if !posts => pending.amount.0,
            amount => amount,
        };
        let fate = self.fates.get(&pending.id.0).copied();
        let is_late = expiry(&pending).is_some_and(|expires_at| u128::from(at) >= expires_at);
        let imported = flags & TRANSFER_IMPORTED != 0;
        let debit_id = pending.debit_account_id.0;
        let credit_id = pending.credit_account_id.0;
        let is_closed = |id: u128| posts && self.flags_of(id) & CLOSED != 0;
        let refusals = [
            (is_other(event.ledger.into(), pending.ledger.into()), "pending_transfer_has_different_ledger"),
            (pending.flags.0 & PENDING == 0, "pending_transfer_not_pending"),
            (is_other(event.debit_account_id.0, debit_id), "pending_transfer_has_different_debit_account_id"),
            (is_other(event.credit_account_id.0, credit_id), "pending_transfer_has_different_credit_account_id"),
            (is_other(event.code.into(), pending.code.into()), "pending_transfer_has_different_code"),
            (amount > pending.amount.0, "exceeds_pending_transfer_amount"),
            (!posts && amount < pending.amount.0, "pending_transfer_has_different_amount"),
            (matches!(fate, Some(Fate::Posted(_))), "pending_transfer_already_posted"),
            (fate == Some(Fate::Voided), "pending_transfer_already_voided"),
            (fate == Some(Fate::Expired) || is_late, "pending_transfer_expired"),
            (imported && self.regresses(recorded), "imported_event_timestamp_must_not_regress"),
            (backdated_to(event).is_some_and(|time| time > recorded), "effective_at_in_future"),
            (backdated_to(event).is_some_and(|time| self.is_closed_at(pending.ledger, time)), "period_closed"),
            (is_closed(debit_id), "debit_account_already_closed"),
            (is_closed(credit_id), "credit_account_already_closed"),
        ];
        first_of(&refusals)?;
        let transfer = completed(event, &pending, amount, recorded);
        self.transfers.push(transfer.clone());
        self.fates.insert(pending.id.0, if posts { Fate::Posted(amount) } else { Fate::Voided });
        self.happen(at, if posts { 2 } else { 3 }, transfer, Some(&pending));
        Ok(())
    }

    /// Returns the pending transfers that are due at `now`, in order.
    pub(crate) fn due(&self, now: u64) -> Vec<Transfer> {
        let mut due: Vec<Transfer> =
            self.open().into_iter().filter(|pending| expiry(pending).is_some_and(|at| at <= u128::from(now))).collect();
        // A stable sort: transfers that expire at the same time stay in the order of creation.
        due.sort_by_key(expiry);
        due
    }

    /// Returns the first `limit` due transfers, and more while they could be legs of one hold: consecutive events that
    /// expire at the same instant.
    pub(crate) fn due_within(&self, now: u64, limit: usize) -> Vec<Transfer> {
        let number = |pending: &Transfer| {
            self.happened.iter().position(|it| it.transfer.id == pending.id).expect("it is recorded")
        };
        let mut due = Vec::new();
        for legs in self.due(now).chunk_by(|one, next| expiry(one) == expiry(next) && number(one) + 1 == number(next)) {
            if due.len() < limit {
                due.extend_from_slice(legs);
            }
        }
        due
    }

    pub(crate) fn expire(&mut self, time: u64, limit: usize) -> usize {
        let due = self.due_within(time, limit);
        for (index, pending) in due.iter().enumerate() {
            self.fates.insert(pending.id.0, Fate::Expired);
            self.happen(time - due.len() as u64 + index as u64 + 1, 4, pending.clone(), Some(pending));
        }
        due.len()
    }

    pub(crate) fn next_expiry(&self) -> Option<u64> {
        self.open().iter().filter_map(expiry).min().map(|at| at as u64)
    }

    pub(crate) fn open(&self) -> Vec<Transfer> {
        let is_open =
            |transfer: &&Transfer| transfer.flags.0 & PENDING != 0 && !self.fates.contains_key(&transfer.id.0);
        self.transfers.iter().filter(is_open).cloned().collect()
    }

    fn happen(&mut self, timestamp: u64, kind: u8, transfer: Transfer, pending: Option<&Transfer>) {
        let is_pending = |happened: &Happened| Some(happened.transfer.id) == pending.map(|pending| pending.id);
        let pending = self.happened.iter().position(is_pending);
        let after = |id: u128| After { flags: self.flags_of(id), sums: self.sums_of(id), limit: self.limit_of(id) };
        let debit = after(transfer.debit_account_id.0);
        let credit = after(transfer.credit_account_id.0);
        self.happened.push(Happened { timestamp, kind, transfer, pending, debit, credit });
    }

    fn regresses(&self, recorded: u64) -> bool {
        self.transfers.iter().any(|transfer| transfer.timestamp >= recorded)
            || self.happened.iter().any(|happened| happened.kind == 4 && happened.timestamp >= recorded)
            || self.accounts.iter().any(|account| account.timestamp == recorded)
    }

    pub(crate) fn account(&self, id: u128) -> Option<&Account> {
        self.accounts.iter().find(|account| account.id.0 == id)
    }

    fn transfer(&self, id: u128) -> Option<&Transfer> {
        self.transfers.iter().find(|transfer| transfer.id.0 == id)
    }

    /// Returns the current flags: an account is created closed, or closed by an open pending transfer; it is frozen
    /// until it is unfrozen.
    pub(crate) fn flags_of(&self, id: u128) -> u16 {
        let closes = |pending: &Transfer| {
            pending.debit_account_id.0 == id && pending.flags.0 & CLOSING_DEBIT != 0
                || pending.credit_account_id.0 == id && pending.flags.0 & CLOSING_CREDIT != 0
        };
        let born = self.account(id).expect("the account exists").flags.0;
        let is_frozen = self.last_debit(id, FREEZING | UNFREEZING).is_some_and(|last| last.flags.0 & FREEZING != 0);
        let flags = if is_frozen { born | FROZEN } else { born };
        if self.open().iter().any(closes) { flags | CLOSED } else { flags }
    }

    fn is_closed_at(&self, ledger: u32, time: u64) -> bool {
        let closed_until = self.closed_until(ledger);
        closed_until != 0 && time <= closed_until
    }

    /// Returns the end of the ledger's closed period, or 0 if it has none.
    pub(crate) fn closed_until(&self, ledger: u32) -> u64 {
        let closes = |transfer: &&Transfer| transfer.ledger == ledger && transfer.flags.0 & CLOSING_PERIOD != 0;
        self.transfers.iter().rfind(closes).map_or(0, |last| last.user_data_64)
    }

    pub(crate) fn limit_of(&self, id: u128) -> u128 {
        self.last_debit(id, SETTING_LIMIT).map_or(0, |last| last.user_data_128)
    }

    /// Returns the newest transfer from an account that has one of these flags.
    fn last_debit(&self, id: u128, flags: u16) -> Option<&Transfer> {
        self.transfers.iter().rfind(|transfer| transfer.debit_account_id.0 == id && transfer.flags.0 & flags != 0)
    }

    /// Sums up the balances over all recorded transfers.
    pub(crate) fn sums_of(&self, id: u128) -> Sums {
        let mut sums = [0u128; 4];
        let mut add = |place: usize, amount: u128| {
            sums[place] = sums[place].checked_add(amount).expect("amounts don't wrap");
        };
        for transfer in &self.transfers {
            let is_pending = transfer.flags.0 & PENDING != 0;
            let posted = match self.fates.get(&transfer.id.0) {
                None if is_pending => None,
                None if transfer.flags.0 & (POST | VOID) != 0 => continue,
                None => Some(transfer.amount.0),
                Some(Fate::Posted(amount)) => Some(*amount),
                Some(Fate::Voided | Fate::Expired) => continue,
            };
            let side = transfer.debit_account_id.0;
            let other = transfer.credit_account_id.0;
            match (posted, side == id, other == id) {
                (None, true, _) => add(0, transfer.amount.0),
                (Some(amount), true, _) => add(1, amount),
                (None, _, true) => add(2, transfer.amount.0),
                (Some(amount), _, true) => add(3, amount),
                _ => {}
            }
        }
        sums
    }
}

/// Checks a post, void or refund by itself.
fn check_naming(event: &Transfer) -> Result<(), &'static str> {
    let refunds = event.flags.0 & REFUND != 0;
    first_of(&[
        (refunds && event.pending_id.0 == 0, "original_id_must_not_be_zero"),
        (refunds && event.pending_id.0 == u128::MAX, "original_id_must_not_be_int_max"),
        (refunds && event.pending_id == event.id, "original_id_must_be_different"),
        (event.pending_id.0 == 0, "pending_id_must_not_be_zero"),
        (event.pending_id.0 == u128::MAX, "pending_id_must_not_be_int_max"),
        (event.pending_id == event.id, "pending_id_must_be_different"),
        (event.timeout != 0, "timeout_reserved_for_pending_transfer"),
    ])
}

/// Returns a post, void or refund as it is recorded.
fn completed(event: &Transfer, named: &Transfer, amount: u128, recorded: u64) -> Transfer {
    let inherits_user_data_64 = event.user_data_64 == 0 && backdated_to(event).is_none();
    Transfer {
        id: event.id,
        debit_account_id: named.debit_account_id,
        credit_account_id: named.credit_account_id,
        amount: Amount(amount),
        pending_id: named.id,
        user_data_128: if event.user_data_128 == 0 { named.user_data_128 } else { event.user_data_128 },
        user_data_64: if inherits_user_data_64 { user_data_64(named) } else { event.user_data_64 },
        user_data_32: if event.user_data_32 == 0 { named.user_data_32 } else { event.user_data_32 },
        timeout: 0,
        ledger: named.ledger,
        code: if event.code == 0 { named.code } else { event.code },
        flags: event.flags,
        timestamp: recorded,
        text: event.text.clone(),
    }
}

fn backdated_to(transfer: &Transfer) -> Option<u64> {
    if transfer.flags.0 & BACKDATED != 0 { Some(transfer.user_data_64) } else { None }
}

/// Returns a transfer's user data. An effective time is stored in the same place, but is not user data.
fn user_data_64(transfer: &Transfer) -> u64 {
    if transfer.flags.0 & BACKDATED != 0 { 0 } else { transfer.user_data_64 }
}

pub(crate) fn reversed(transfer: &Transfer) -> Transfer {
    let debit_account_id = transfer.credit_account_id;
    let credit_account_id = transfer.debit_account_id;
    Transfer { debit_account_id, credit_account_id, ..transfer.clone() }
}

pub(crate) fn is_refundable(transfer: &Transfer) -> bool {
    transfer.flags.0 & (PENDING | VOID | CONTROL | REFUND) == 0
}

fn is_other(asked: u128, recorded: u128) -> bool {
    asked != 0 && asked != recorded
}

fn first_of(refusals: &[(bool, &'static str)]) -> Result<(), &'static str> {
    refusals.iter().find(|(applies, _)| *applies).map_or(Ok(()), |(_, status)| Err(status))
}

fn expiry(pending: &Transfer) -> Option<u128> {
    (pending.timeout != 0).then(|| u128::from(pending.timestamp) + u128::from(pending.timeout) * SECOND)
}

fn refused_for_its_time(request: bool, event: bool, given: u64, time: u64) -> Option<&'static str> {
    match (request, event) {
        (true, false) => Some("imported_event_expected"),
        (false, true) => Some("imported_event_not_expected"),
        (false, false) if given != 0 => Some("timestamp_must_be_zero"),
        (false, false) => None,
        (true, true) if given == 0 || u128::from(given) > TIME_MAX => Some("imported_event_timestamp_out_of_range"),
        (true, true) if given >= time => Some("imported_event_timestamp_must_not_advance"),
        (true, true) => None,
    }
}

fn is_transient(status: &str) -> bool {
    [
        "debit_account_not_found",
        "credit_account_not_found",
        "pending_transfer_not_found",
        "debit_account_already_closed",
        "credit_account_already_closed",
        "original_not_found",
        "closed_until_must_be_past",
        "effective_at_in_future",
        "debit_account_frozen",
        "debit_account_not_frozen",
        "exceeds_credits",
        "exceeds_debits",
    ]
    .contains(&status)
}
