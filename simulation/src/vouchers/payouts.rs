//! The invariants on the bank's books, checked against the change events of the vouchers' ledger.
//!
//! * `the_bank_pays_only_what_is_due`: a person gets back at most what the bank took from them for the unspent part of
//!   the purchases that were refunded.
//! * `the_bank_agrees_with_the_ledger`: each withdrawal is a posted purchase and the reverse, each payout is a refund,
//!   and the ledger has recorded all payouts.
//!
//! Nothing here uses the service's rules, its audit or its derivation of ids.

use std::collections::{BTreeMap, BTreeSet};

use jangbu_vouchers::chart::code;

use super::bank::{BankBooks, Movement};
use crate::auditor::records::{ChangeEvent, transfer_flags};

/// Money that came into a wallet at once.
struct Lot {
    /// The caller's id and the price that the bank took, if it is a purchase that hasn't been refunded.
    purchase: Option<(u128, u128)>,
    /// Less what was refunded.
    amount: u128,
}

/// Describes each person whom the bank has paid more than is due.
pub(super) fn overpaid(bank: &BankBooks, events: &[ChangeEvent]) -> Vec<String> {
    let mut paid = BTreeMap::<u128, u128>::new();
    for movement in bank.paid_out.values() {
        *paid.entry(movement.person).or_default() += movement.amount;
    }
    let due = due(&bank.taken(), events);
    let overpaid = |(person, paid): (u128, u128)| {
        let due = due.get(&person).copied().unwrap_or(0);
        (paid > due).then(|| format!("the bank has paid person {person} {paid} won, and {due} are due"))
    };
    paid.into_iter().filter_map(overpaid).collect()
}

/// What is due to each person.
fn due(taken: &BTreeMap<u128, Movement>, events: &[ChangeEvent]) -> BTreeMap<u128, u128> {
    let (mut lots, mut due) = (BTreeMap::<u128, Vec<Lot>>::new(), BTreeMap::new());
    for event @ ChangeEvent { transfer, debit_account, credit_account, .. } in events {
        let (id, amount) = (transfer.user_data_128, transfer.amount);
        if let Some((purchase, Movement { person, .. })) = purchase(event) {
            let price = taken.get(&purchase).filter(|taken| taken.person == person).map_or(0, |taken| taken.amount);
            lots.entry(person).or_default().push(Lot { purchase: Some((id, price)), amount });
        } else if matches!(transfer.code, code::OPENING | code::COMPENSATION) {
            lots.entry(credit_account.user_data_128).or_default().push(Lot { purchase: None, amount });
        } else if let Some((_, Movement { person, .. })) = refund(event) {
            let balance_before = debit_account.credits_posted + amount - debit_account.debits_posted;
            *due.entry(person).or_default() += take_back(lots.entry(person).or_default(), id, balance_before);
        }
    }
    due
}

/// Removes the unspent part of a purchase from its lot, and returns the price of that part. `lots`: oldest first, as
/// they are spent.
fn take_back(lots: &mut [Lot], id: u128, balance: u128) -> u128 {
    let mut newer = 0;
    for lot in lots.iter_mut().rev() {
        if let Some((_, price)) = lot.purchase.take_if(|(purchase, _)| *purchase == id) {
            let unspent = lot.amount.min(balance.saturating_sub(newer));
            let due = price * unspent / lot.amount;
            lot.amount -= unspent;
            return due;
        }
        newer += lot.amount;
    }
    0
}

/// Describes where the bank's books differ from the ledger's, once recovery has settled everything.
pub(super) fn differences(bank: &BankBooks, events: &[ChangeEvent]) -> Vec<String> {
    let mut found: Vec<String> =
        bank.altered.iter().map(|id| format!("order {id} was repeated with another person or amount")).collect();
    let purchases = events.iter().filter_map(|event| purchase(event).or_else(|| paper_sale(event)));
    let (taken, purchases) = (bank.taken(), purchases.collect::<BTreeMap<_, _>>());
    for id in taken.keys().chain(purchases.keys()).collect::<BTreeSet<_>>() {
        let (taken, purchase) = (taken.get(id), purchases.get(id));
        if taken != purchase {
            found.push(format!("purchase {id}: the bank took {taken:?}, the ledger has {purchase:?}"));
        }
    }
    let refunds: BTreeMap<u128, Movement> = events.iter().filter_map(refund).collect();
    for (id, paid) in &bank.paid_out {
        let refund = refunds.get(id);
        if refund != Some(paid) {
            found.push(format!("refund {id}: the bank paid {paid:?}, the ledger has {refund:?}"));
        }
    }
    let payouts = events.iter().filter(|event| event.transfer.code == code::PAY_OUT);
    let (recorded, paid) = (payouts.map(|event| event.transfer.amount).sum::<u128>(), bank.statement().paid_out);
    if recorded != paid {
        found.push(format!("the bank has paid out {paid} won, the ledger has recorded {recorded}"));
    }
    found
}

/// If the event completes a purchase: its id at the bank, and its price.
fn purchase(ChangeEvent { transfer, credit_account, .. }: &ChangeEvent) -> Option<(u128, Movement)> {
    (transfer.code == code::PURCHASE && transfer.flags & transfer_flags::POST != 0).then(|| {
        let price = transfer.amount - u128::from(transfer.user_data_64);
        (transfer.pending_id, Movement { person: credit_account.user_data_128, amount: price })
    })
}

/// The same for a sale of paper, whose caller's id is its buyer's number (`notes.rs`).
fn paper_sale(ChangeEvent { transfer, .. }: &ChangeEvent) -> Option<(u128, Movement)> {
    (transfer.code == code::PAPER_SALE && transfer.flags & transfer_flags::POST != 0).then(|| {
        let price = transfer.amount - u128::from(transfer.user_data_64);
        (transfer.pending_id, Movement { person: transfer.user_data_128, amount: price })
    })
}

/// If the event is a refund: its id at the bank, and what the ledger owes for it.
fn refund(ChangeEvent { transfer, debit_account, .. }: &ChangeEvent) -> Option<(u128, Movement)> {
    let is_refund = transfer.code == code::REFUND && super::is_wallet(debit_account);
    is_refund.then_some((transfer.id, Movement { person: debit_account.user_data_128, amount: transfer.amount }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_price_of_the_unspent_part_is_due_once() {
        let mut lots = [Lot { purchase: Some((7, 900)), amount: 1_000 }, Lot { purchase: None, amount: 500 }];
        assert_eq!(take_back(&mut lots, 8, 800), 0, "there is no such purchase");
        assert_eq!(take_back(&mut lots, 7, 800), 270, "500 of the balance are the newer lot's");
        assert_eq!(take_back(&mut lots, 7, 800), 0);
    }
}
