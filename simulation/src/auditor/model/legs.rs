//! Expands a step into its legs: sources, splits, captures and refunds in proportion.
//!
//! Invariants
//! * A draft sees only the accounts of its step's ledger, so no answer depends on another ledger's records.
//! * A refund's legs follow from the item's refunded sum before and after it, and from no sum of a single leg.
//!
//! Not here: whether the legs can be booked (`transactions.rs`).

use super::{Model, swapped};
use crate::auditor::{
    codes::{step as sc, transfer as tc},
    records::{transfer_flags as tf, *},
};

/// The legs of a step so far, each with its item and role.
pub(super) struct Draft<'a> {
    model: &'a Model,
    step: &'a Step,
    legs: Vec<(Name, Role, Transfer)>,
}

impl<'a> Draft<'a> {
    /// Returns the legs of a step as they will be stored. The transaction's state must allow the step.
    pub(super) fn legs_of(model: &'a Model, now: u64, step: &'a Step) -> Result<Vec<Transfer>, Cause> {
        let mut draft = Draft { model, step, legs: Vec::new() };
        let transaction = &model.transactions[&step.transaction];
        let booked = transaction.items();
        let each_held = |amount| Vec::from_iter(booked.iter().map(|item| Item::held(item.name, amount)));
        match &step.body.action {
            Action::Pay(items) | Action::Hold { items, .. } | Action::Capture(items) => draft.items(items, &booked)?,
            Action::CaptureAll => draft.items(&each_held(ItemAmount::All), &booked)?,
            Action::Void => draft.items(&each_held(ItemAmount::Exactly(0)), &booked)?,
            Action::Refund { items, .. } => draft.refund(items, &booked)?,
            Action::RefundAll { .. } => {
                let open = booked.iter().filter(|item| transaction.refunded(item.name) < item.amount());
                let items = Vec::from_iter(open.map(|item| (item.name, ItemAmount::All)));
                if items.is_empty() {
                    return Err(Cause::of_step(tc::EXCEEDS_REFUNDABLE_AMOUNT));
                }
                draft.refund(&items, &booked)?;
            }
        }
        if draft.legs.len() > LEGS_MAX {
            return Err(Cause::of_step(sc::TOO_MANY_LEGS));
        }
        Ok((0..draft.legs.len()).map(|index| draft.finished_leg(now, index)).collect())
    }

    fn finished_leg(&self, now: u64, index: usize) -> Transfer {
        let (item, role, transfer) = self.legs[index];
        let Step { transaction, body, fingerprint, .. } = self.step;
        let leg = Leg {
            transaction: *transaction,
            step: self.step.kind(),
            item,
            role,
            index: index as u8,
            count: self.legs.len() as u8,
            effective_at: body.effective_at.unwrap_or(now),
            fingerprint: (index == 0).then_some(*fingerprint),
        };
        let timestamp = now + index as u64;
        let linked = if index + 1 < self.legs.len() || self.step.linked { tf::LINKED } else { 0 };
        Transfer {
            id: LEG_IDS + u128::from(timestamp),
            ledger: transaction.ledger,
            flags: transfer.flags | linked,
            timestamp,
            text: body.text,
            leg: Some(leg),
            ..transfer
        }
    }

    fn items(&mut self, items: &[Item], held: &[BookedItem]) -> Result<(), Cause> {
        if let Some(missing) = held.iter().find(|held| items.iter().all(|item| item.name != held.name)) {
            return Err(Cause::of_item(sc::ITEMS_DIFFER, missing.name));
        }
        for item in items {
            let held_item = held.iter().find(|held| held.name == item.name);
            self.item(item, held_item.map(|held| held.sources.as_slice()).unwrap_or_default())?;
        }
        Ok(())
    }

    /// Adds the legs of one item. A new item has no `held` legs.
    fn item(&mut self, item: &Item, held: &[Transfer]) -> Result<(), Cause> {
        let (to, code) = payee_and_code(item, held).ok_or(Cause::of_item(sc::ITEMS_DIFFER, item.name))?;
        let sources = item.sources.iter().map(|source| source.account_id);
        let splits = item.splits.iter().map(|split| split.account_id);
        if let Some(absent) = sources.chain([to]).chain(splits).find(|id| self.account(*id).is_none()) {
            return Err(Cause::of_account(sc::ACCOUNT_NOT_FOUND, item.name, absent));
        }

        let wanted = match item.amount {
            ItemAmount::Exactly(amount) => amount,
            ItemAmount::All => AMOUNT_MAX,
        };
        let mut paid = 0;
        for leg in held {
            let posted = leg.amount.min(wanted - paid);
            let (flags, amount) = if posted > 0 { (tf::POST, posted) } else { (tf::VOID, leg.amount) };
            let end = Transfer { pending_id: leg.id, flags, amount, timeout: 0, ..*leg };
            self.legs.push((item.name, Role::Source, end));
            paid += posted;
        }
        for (index, source) in item.sources.iter().enumerate() {
            let mut given = source.max.unwrap_or(AMOUNT_MAX).min(wanted - paid);
            if source.up_to_balance {
                given = given.min(self.available(source.account_id));
            }
            let records_zero_item = wanted == 0 && held.is_empty() && index + 1 == item.sources.len();
            if given > 0 || records_zero_item {
                self.legs.push((item.name, Role::Source, self.movement(source.account_id, to, given, code)));
            }
            paid += given;
        }

        let falls_short = match item.amount {
            ItemAmount::Exactly(amount) => paid < amount,
            ItemAmount::All => paid == 0 && held.is_empty(),
        };
        if falls_short {
            let account_id = item.sources.last().map(|source| source.account_id);
            return Err(Cause { account_id, ..Cause::of_item(sc::SOURCES_INSUFFICIENT, item.name) });
        }
        self.splits(item, to, paid)
    }

    fn splits(&mut self, item: &Item, to: u128, total: u128) -> Result<(), Cause> {
        let mut rest = total;
        for split in &item.splits {
            let amount = match split.portion {
                Portion::Amount(amount) => amount,
                Portion::Share { numerator, denominator } => fraction_of(total, numerator.into(), denominator.into()),
                Portion::Rest => rest,
            };
            let excess = Cause::of_account(sc::SPLITS_EXCEED_AMOUNT, item.name, split.account_id);
            rest = rest.checked_sub(amount).ok_or(excess)?;
            if amount > 0 {
                self.legs.push((item.name, Role::Split, self.movement(to, split.account_id, amount, split.code)));
            }
        }
        Ok(())
    }

    /// Returns a transfer that moves money, or reserves it if the step is a hold.
    fn movement(&self, debit_account_id: u128, credit_account_id: u128, amount: u128, code: u16) -> Transfer {
        let transfer = Transfer { debit_account_id, credit_account_id, amount, code, ..Transfer::default() };
        match self.step.body.action {
            Action::Hold { timeout, .. } => Transfer { flags: tf::PENDING, timeout, ..transfer },
            _ => transfer,
        }
    }

    fn account(&self, id: u128) -> Option<&Account> {
        self.model.account(id).filter(|account| account.ledger == self.step.transaction.ledger)
    }

    /// Returns an account's posted credits less its posted and pending debits, after the legs so far, and at least 0.
    fn available(&self, id: u128) -> u128 {
        let account = self.account(id).expect("the item's accounts exist");
        let mut credits = account.credits_posted;
        let mut debits = account.debits_posted + account.debits_pending;
        for (_, _, leg) in &self.legs {
            let moved = if leg.flags == tf::VOID { 0 } else { leg.amount };
            if leg.debit_account_id == id {
                let released = self.model.transfer(leg.pending_id).map_or(0, |held| held.amount);
                debits = (debits - released).saturating_add(moved);
            }
            if leg.credit_account_id == id && leg.flags != tf::PENDING {
                credits = credits.saturating_add(moved);
            }
        }
        credits.saturating_sub(debits)
    }

    fn refund(&mut self, items: &[(Name, ItemAmount)], booked: &[BookedItem]) -> Result<(), Cause> {
        if let Some((unknown, _)) = items.iter().find(|(name, _)| booked.iter().all(|item| item.name != *name)) {
            return Err(Cause::of_item(sc::ITEM_NOT_FOUND, *unknown));
        }
        for item in booked.iter().rev() {
            let Some((_, asked)) = items.iter().find(|(name, _)| *name == item.name) else { continue };
            let refunded = self.model.transactions[&self.step.transaction].refunded(item.name);
            let rest = item.amount() - refunded;
            let amount = match *asked {
                ItemAmount::Exactly(amount) => amount,
                ItemAmount::All => rest,
            };
            if amount == 0 || amount > rest {
                return Err(Cause::of_item(tc::EXCEEDS_REFUNDABLE_AMOUNT, item.name));
            }

            let before = returns(item, refunded);
            let after = returns(item, refunded + amount);
            for ((original, before), (_, after)) in before.into_iter().zip(after) {
                if after > before {
                    let role = original.leg.expect("a step books only legs").role;
                    let amount = after - before;
                    let refund = Transfer { pending_id: original.id, flags: tf::REFUND, amount, ..swapped(*original) };
                    self.legs.push((item.name, role, refund));
                }
            }
        }
        Ok(())
    }
}

/// Returns an item's `to` and `code`, or `None` if a held item changes them or a new item is incomplete.
fn payee_and_code(item: &Item, held: &[Transfer]) -> Option<(u128, u16)> {
    let Some(leg) = held.first() else {
        return if item.sources.is_empty() { None } else { item.to.zip(item.code) };
    };
    let keeps_payee = item.to.is_none_or(|to| to == leg.credit_account_id);
    let keeps_code = item.code.is_none_or(|code| code == leg.code);
    (keeps_payee && keeps_code).then_some((leg.credit_account_id, leg.code))
}

/// Returns how much each leg has returned once `refunded` of its item is refunded, in the order of a refund's legs.
fn returns(item: &BookedItem, refunded: u128) -> Vec<(&Transfer, u128)> {
    let mut returns = Vec::new();
    let mut amount_left = item.amount();
    let mut refund_left = refunded;
    for split in &item.splits {
        let returned = fraction_of(split.amount, refund_left, amount_left);
        returns.push((split, returned));
        amount_left -= split.amount;
        refund_left -= returned;
    }

    let mut unpaid = refunded;
    for source in item.sources.iter().rev() {
        let repaid = source.amount.min(unpaid);
        returns.push((source, repaid));
        unpaid -= repaid;
    }
    returns
}

/// Returns `amount × numerator / denominator`, rounded down. The fraction is at most 1.
///
/// It doubles and adds for each bit of the amount, as a whole part and a remainder, so it needs no wider integer.
fn fraction_of(amount: u128, numerator: u128, denominator: u128) -> u128 {
    let add = |(whole, remainder): (u128, u128), addend: u128| match addend.checked_sub(denominator - remainder) {
        Some(excess) => (whole + 1, excess),
        None => (whole, remainder + addend),
    };
    let (mut whole, mut remainder) = (0, 0);
    for bit in (0..u128::BITS).rev() {
        (whole, remainder) = add((2 * whole, remainder), remainder);
        if amount >> bit & 1 == 1 {
            (whole, remainder) = add((whole, remainder), numerator);
        }
    }
    whole
}
