//! Expands a step into its legs: sources, splits, captures and refunds in proportion.
//!
//! Invariants
//! * A draft sees only the accounts of its step's ledger, so no answer depends on another ledger's records.
//! * A refund's legs follow from the item's refunded sum before and after it, and from no sum of a single leg.
//!
//! Not here: whether the legs can be booked (`transactions.rs`).

use super::{Model, swapped};
use crate::auditor::{
    chart::is_optional_source,
    codes::{step as sc, transfer as tc},
    records::{transfer_flags as tf, *},
};

/// The legs of a step so far.
pub(super) struct Draft<'a> {
    model: &'a Model,
    step: &'a Step,
    legs: Vec<DraftLeg>,
}

/// A leg that has no id, timestamp or position yet.
#[derive(Clone, Copy)]
struct DraftLeg {
    item: Name,
    role: LegRole,
    transfer: Transfer,
}

/// What all source legs of an item share.
#[derive(Clone, Copy)]
struct Payee {
    account_id: u128,
    code: u16,
}

/// How much of one leg the refunds of its item have returned.
struct Returned<'a> {
    original: &'a Transfer,
    amount: u128,
}

impl<'a> Draft<'a> {
    /// Returns the legs of a step as they will be stored. The transaction's state must allow the step.
    pub(super) fn legs_of(model: &'a Model, now: u64, step: &'a Step) -> Result<Vec<Transfer>, Cause> {
        let mut draft = Draft { model, step, legs: Vec::new() };
        let transaction = &model.transactions[&step.transaction];
        let booked = transaction.items();
        let each_held = |amount| Vec::from_iter(booked.iter().map(|item| Item::held(item.name, amount)));
        match &step.body.action {
            Action::Pay(items) | Action::Hold { items, .. } | Action::Capture(items) => {
                draft.add_items(items, &booked)?
            }
            Action::CaptureAll => draft.add_items(&each_held(ItemAmount::All), &booked)?,
            Action::Void => draft.add_items(&each_held(ItemAmount::Exactly(Amount::ZERO)), &booked)?,
            Action::Refund { items, .. } => draft.add_refund(items, &booked)?,
            Action::RefundAll { .. } => {
                let open = booked.iter().filter(|item| transaction.refunded(item.name) < item.amount());
                let items = Vec::from_iter(open.map(|item| (item.name, ItemAmount::All)));
                draft.add_refund(&items, &booked)?;
            }
        }

        if draft.legs.len() > LEGS_MAX {
            return Err(Cause::of_step(sc::TOO_MANY_LEGS));
        }
        Ok((0..draft.legs.len()).map(|index| draft.finished_leg(now, index)).collect())
    }

    /// Returns a leg as it is stored: with its id, its timestamp, its position, and its link to the next leg.
    fn finished_leg(&self, now: u64, index: usize) -> Transfer {
        let DraftLeg { item, role, transfer } = self.legs[index];
        let Step { transaction, body, fingerprint, .. } = self.step;
        let leg = Leg {
            transaction: *transaction,
            step: self.step.kind(),
            item,
            role,
            index: index as u8,
            count: self.legs.len() as u8,
            effective_at: body.effective_at.unwrap_or(now),
            fingerprint: if index == 0 { Some(*fingerprint) } else { None },
        };

        let timestamp = now + index as u64;
        let chain_continues = index + 1 < self.legs.len() || self.step.linked;
        let linked = if chain_continues { tf::LINKED } else { 0 };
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

    /// Adds the legs of all items of a step. The step must name every item that is `held`.
    fn add_items(&mut self, items: &[Item], held: &[BookedItem]) -> Result<(), Cause> {
        for held_item in held {
            let is_named = items.iter().any(|item| item.name == held_item.name);
            if !is_named {
                return Err(Cause::of_item(sc::ITEMS_DIFFER, held_item.name));
            }
        }

        let mut amounts = Vec::new();
        for item in items {
            let amount = match held.iter().find(|held_item| held_item.name == item.name) {
                Some(held_item) => self.add_item(item, &held_item.sources)?,
                None => self.add_item(item, &[])?,
            };
            amounts.push(amount);
        }

        // A new item that asks for "all" may find nothing, unless all items of the step add up to zero.
        let is_new = |item: &Item| held.iter().all(|held_item| held_item.name != item.name);
        let first_asking_for_all = items.iter().find(|item| item.amount == ItemAmount::All && is_new(item));
        match first_asking_for_all {
            Some(item) if amounts.iter().all(|amount| *amount == 0) => Err(sources_insufficient(item)),
            _ => Ok(()),
        }
    }

    /// Adds the legs of one item. Its amount comes first from the `held` legs, and then from its sources in order.
    /// A new item has no held legs. Returns the item's amount.
    fn add_item(&mut self, item: &Item, held: &[Transfer]) -> Result<u128, Cause> {
        let payee = payee_of(item, held).ok_or(Cause::of_item(sc::ITEMS_DIFFER, item.name))?;
        self.check_accounts_exist(item, payee)?;

        let wanted = match item.amount {
            ItemAmount::Exactly(amount) => amount.0,
            ItemAmount::All => AMOUNT_MAX,
        };
        let mut paid = 0;
        for leg in held {
            let posted = leg.amount.min(wanted - paid);
            let end = Transfer { pending_id: leg.id, timeout: 0, ..*leg };
            let transfer = if posted > 0 {
                Transfer { flags: tf::POST, amount: posted, ..end }
            } else {
                Transfer { flags: tf::VOID, ..end }
            };
            self.legs.push(DraftLeg { item: item.name, role: LegRole::Source, transfer });
            paid += posted;
        }

        let mut last_emptied = None;
        for (index, source) in self.paying_sources(item) {
            let mut given = source.max.map_or(AMOUNT_MAX, |max| max.0).min(wanted - paid);
            if source.up_to_balance {
                let (credits, debits) = self.credits_and_debits(source.account_id.0);
                let available = credits.saturating_sub(debits);
                if available < given {
                    given = available;
                    last_emptied = Some(source.account_id.0);
                }
            }
            // An item of zero would have no leg, so its last source books a leg of zero.
            let records_zero_item = paid == 0 && held.is_empty() && index + 1 == item.sources.len();
            if given > 0 || records_zero_item {
                let transfer = self.movement(source.account_id.0, payee.account_id, given, payee.code);
                self.legs.push(DraftLeg { item: item.name, role: LegRole::Source, transfer });
            }
            paid += given;
        }

        if item.amount != ItemAmount::All && paid < wanted {
            let Some(id) = last_emptied else { return Err(sources_insufficient(item)) };
            return Err(self.lack_of_funds(item, id, wanted - paid));
        }
        self.add_splits(item, payee.account_id, paid)?;
        Ok(paid)
    }

    /// Returns an item's sources with their indexes, except for the optional sources that the ledger doesn't have.
    fn paying_sources<'item>(&self, item: &'item Item) -> Vec<(usize, &'item Source)> {
        let is_skipped = |index: usize, source: &Source| {
            self.model.has_names && is_optional_source(item, index) && self.account(source.account_id.0).is_none()
        };
        item.sources.iter().enumerate().filter(|(index, source)| !is_skipped(*index, source)).collect()
    }

    /// Returns the refusal of an item that is `missing` an amount because the source `id` has run out.
    fn lack_of_funds(&self, item: &Item, id: u128, missing: u128) -> Cause {
        let (credits, debits) = self.credits_and_debits(id);
        let shortfall = debits.saturating_sub(credits).saturating_add(missing);
        let breach = Some(self.model.breach_of_source(id, shortfall));
        Cause { breach, ..Cause::of_account(sc::SOURCES_INSUFFICIENT, item.name, id) }
    }

    /// Refuses an item with its first account that the ledger lacks, in the order of sources, payee and splits.
    fn check_accounts_exist(&self, item: &Item, payee: Payee) -> Result<(), Cause> {
        let sources = self.paying_sources(item).into_iter().map(|(_, source)| source.account_id.0);
        let splits = item.splits.iter().map(|split| split.account_id.0);
        for id in sources.chain([payee.account_id]).chain(splits) {
            if self.account(id).is_none() {
                return Err(Cause::of_account(sc::ACCOUNT_NOT_FOUND, item.name, id));
            }
        }
        Ok(())
    }

    /// Adds the legs that pass parts of an item's `total` on from its payee.
    fn add_splits(&mut self, item: &Item, payee_id: u128, total: u128) -> Result<(), Cause> {
        let mut rest = total;
        for split in &item.splits {
            let amount = match split.portion {
                Portion::Amount(amount) => amount.0,
                Portion::Share { numerator, denominator } => fraction_of(total, numerator.into(), denominator.into()),
                Portion::Rest => rest,
            };
            if amount > rest {
                return Err(Cause::of_account(sc::SPLITS_EXCEED_AMOUNT, item.name, split.account_id.0));
            }
            rest -= amount;
            if amount > 0 {
                let transfer = self.movement(payee_id, split.account_id.0, amount, split.code);
                self.legs.push(DraftLeg { item: item.name, role: LegRole::Split, transfer });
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

    /// Returns an account, if it exists in the step's ledger.
    fn account(&self, id: u128) -> Option<&Account> {
        self.model.account(id).filter(|account| account.ledger == self.step.transaction.ledger)
    }

    /// Returns an account's posted credits, and its posted and pending debits, after the legs so far.
    fn credits_and_debits(&self, id: u128) -> (u128, u128) {
        let account = self.account(id).expect("the item's accounts exist");
        let mut credits = account.credits_posted;
        let mut debits = account.debits_posted + account.debits_pending;
        for DraftLeg { transfer: leg, .. } in &self.legs {
            let moved = if leg.flags == tf::VOID { 0 } else { leg.amount };
            if leg.debit_account_id == id {
                let released = self.model.transfer(leg.pending_id).map_or(0, |held| held.amount);
                debits = (debits - released).saturating_add(moved);
            }
            if leg.credit_account_id == id && leg.flags != tf::PENDING {
                credits = credits.saturating_add(moved);
            }
        }
        (credits, debits)
    }

    /// Adds the legs of a refund of `items`, in the reverse order of their booking. An item of zero gets no leg.
    fn add_refund(&mut self, items: &[(Name, ItemAmount)], booked: &[BookedItem]) -> Result<(), Cause> {
        for (name, _) in items {
            let is_booked = booked.iter().any(|item| item.name == *name);
            if !is_booked {
                return Err(Cause::of_item(sc::ITEM_NOT_FOUND, *name));
            }
        }

        if let Some(paid_by) = self.step.body.paid_by
            && self.account(paid_by).is_none()
        {
            return Err(Cause { account_id: Some(paid_by), ..Cause::of_step(sc::ACCOUNT_NOT_FOUND) });
        }

        for item in booked.iter().rev() {
            let Some((_, asked)) = items.iter().find(|(name, _)| *name == item.name) else { continue };
            let refunded = self.model.transactions[&self.step.transaction].refunded(item.name);
            let rest = item.amount() - refunded;
            let amount = match *asked {
                ItemAmount::Exactly(amount) => amount.0,
                ItemAmount::All => rest,
            };
            // "All" of a free item is zero, but "all" of an item that was refunded in full is an error.
            let is_refunded_in_full = refunded > 0 && rest == 0;
            if amount > rest || (*asked == ItemAmount::All && is_refunded_in_full) {
                return Err(Cause::of_item(tc::EXCEEDS_REFUNDABLE_AMOUNT, item.name));
            }
            if amount > 0 {
                self.add_item_refund(item, refunded, amount);
            }
        }

        if self.legs.is_empty() {
            return Err(Cause::of_step(tc::EXCEEDS_REFUNDABLE_AMOUNT));
        }
        match self.step.body.paid_by {
            Some(paid_by) => self.check_payers(paid_by, booked),
            None => Ok(()),
        }
    }

    /// Refuses a refund if a source of a refunded item is `paid_by`, or is the payee of a refunded item.
    fn check_payers(&self, paid_by: u128, booked: &[BookedItem]) -> Result<(), Cause> {
        let is_refunded = |item: &&BookedItem| self.legs.iter().any(|leg| leg.item == item.name);
        let refunded_items = Vec::from_iter(booked.iter().rev().filter(is_refunded));
        let mut payers = Vec::from_iter(refunded_items.iter().map(|item| item.sources[0].credit_account_id));
        payers.push(paid_by);
        for item in refunded_items {
            if let Some(source) = item.sources.iter().find(|source| payers.contains(&source.debit_account_id)) {
                return Err(Cause::of_account(tc::ACCOUNTS_MUST_BE_DIFFERENT, item.name, source.debit_account_id));
            }
        }
        Ok(())
    }

    /// Adds the legs that refund `amount` of an item, of which `refunded` was refunded before.
    fn add_item_refund(&mut self, item: &BookedItem, refunded: u128, amount: u128) {
        let paid_by = self.step.body.paid_by;
        let Transfer { credit_account_id: payee_id, code, .. } = item.sources[0];
        if let Some(payer_id) = paid_by.filter(|payer_id| *payer_id != payee_id) {
            let transfer = self.movement(payer_id, payee_id, amount, code);
            self.legs.push(DraftLeg { item: item.name, role: LegRole::Split, transfer });
        }

        let returned_before = returned_by_leg(item, refunded);
        let returned_after = returned_by_leg(item, refunded + amount);
        for (before, after) in returned_before.iter().zip(&returned_after) {
            let original = before.original;
            let role = original.leg.expect("a step books only legs").role;
            let keeps_its_share = role == LegRole::Split && paid_by.is_some();
            if after.amount > before.amount && !keeps_its_share {
                let amount = after.amount - before.amount;
                let transfer = Transfer { pending_id: original.id, flags: tf::REFUND, amount, ..swapped(*original) };
                self.legs.push(DraftLeg { item: item.name, role, transfer });
            }
        }
    }
}

/// Returns the refusal of an item whose sources give too little, without numbers. It names the last source.
fn sources_insufficient(item: &Item) -> Cause {
    let account_id = item.sources.last().map(|source| source.account_id.0);
    Cause { account_id, ..Cause::of_item(sc::SOURCES_INSUFFICIENT, item.name) }
}

/// Returns an item's `to` and `code`, or `None` if a held item changes them or a new item is incomplete.
fn payee_of(item: &Item, held: &[Transfer]) -> Option<Payee> {
    let Some(leg) = held.first() else {
        if item.sources.is_empty() {
            return None;
        }
        return Some(Payee { account_id: item.to?.0, code: item.code? });
    };

    let keeps_account = item.to.is_none_or(|to| to.0 == leg.credit_account_id);
    let keeps_code = item.code.is_none_or(|code| code == leg.code);
    if keeps_account && keeps_code { Some(Payee { account_id: leg.credit_account_id, code: leg.code }) } else { None }
}

/// Returns how much each leg has returned once `refunded` of its item is refunded, in the order of a refund's legs.
/// The splits return their parts in proportion, and the sources are repaid from the last to the first.
fn returned_by_leg(item: &BookedItem, refunded: u128) -> Vec<Returned<'_>> {
    let mut returns = Vec::new();
    let mut amount_left = item.amount();
    let mut refund_left = refunded;
    for split in &item.splits {
        let returned = fraction_of(split.amount, refund_left, amount_left);
        returns.push(Returned { original: split, amount: returned });
        amount_left -= split.amount;
        refund_left -= returned;
    }

    let mut unpaid = refunded;
    for source in item.sources.iter().rev() {
        let repaid = source.amount.min(unpaid);
        returns.push(Returned { original: source, amount: repaid });
        unpaid -= repaid;
    }
    returns
}

/// Returns `amount × numerator / denominator`, rounded down. The fraction is at most 1.
///
/// It doubles and adds for each bit of the amount, as a whole part and a remainder, so it needs no wider integer.
fn fraction_of(amount: u128, numerator: u128, denominator: u128) -> u128 {
    let mut product = MixedNumber { whole: 0, remainder: 0, denominator };
    for bit in (0..u128::BITS).rev() {
        product.double();
        let is_set = (amount >> bit) & 1 == 1;
        if is_set {
            product.add_fraction(numerator);
        }
    }
    product.whole
}

/// The number `whole + remainder / denominator`, whose remainder is below its denominator.
struct MixedNumber {
    whole: u128,
    remainder: u128,
    denominator: u128,
}

impl MixedNumber {
    fn double(&mut self) {
        self.whole *= 2;
        self.add_fraction(self.remainder);
    }

    /// Adds `numerator / denominator`, which is at most 1. No sum exceeds the denominator, so none overflows.
    fn add_fraction(&mut self, numerator: u128) {
        let missing_to_whole = self.denominator - self.remainder;
        if numerator >= missing_to_whole {
            self.whole += 1;
            self.remainder = numerator - missing_to_whole;
        } else {
            self.remainder += numerator;
        }
    }
}
