//! The invariants on the bank's books, checked against the change events of the vouchers' ledger.
//!
//! * `the_bank_pays_only_what_is_due`: a person gets back at most what the bank took from them for the unspent part of
//!   the purchases that were refunded.
//! * `the_bank_agrees_with_the_ledger`: each withdrawal is a posted purchase and the reverse, each payout is a refund,
//!   and the ledger has recorded all payouts.
//!
//! The `user_data_128` of a wallet, or of a buyer of paper, is its person. A *lot* is money that came into a wallet at
//! once, and a wallet spends its oldest lot first.
//!
//! Nothing here uses the service's rules or its audit. Only the ids of the bank's orders are derived as in the service,
//! because the ledger doesn't store them.

use std::collections::{BTreeMap, BTreeSet};

use jangbu_vouchers::{
    chart::{Chart, code},
    transaction::operation,
};

use super::{
    bank::{BankBooks, Movement},
    caller_id, is_wallet, memo, transaction_id,
};
use crate::auditor::records::{ChangeEvent, Transfer, transfer_flags};

/// Money that came into a wallet at once.
struct Lot {
    /// The lot's purchase. It is `None` if the lot wasn't bought, or has been refunded.
    purchase: Option<Purchase>,
    /// The lot's amount, less what was refunded.
    amount: u128,
}

#[derive(Clone, Copy)]
struct Purchase {
    /// The id that the caller gave the purchase.
    id: u128,
    /// What the bank took for the purchase.
    price: u128,
}

/// An order to the bank, as the ledger has recorded it.
struct Order {
    id: u128,
    movement: Movement,
}

/// Describes each person whom the bank has paid more than is due.
pub(super) fn overpaid(bank: &BankBooks, chart: &Chart, events: &[ChangeEvent]) -> Vec<String> {
    let mut paid_by_person = BTreeMap::<u128, u128>::new();
    for movement in bank.paid_out.values() {
        *paid_by_person.entry(movement.person).or_default() += movement.amount;
    }
    let due_by_person = refunds_due(&bank.taken(), chart, events);

    let mut violations = Vec::new();
    for (person, paid) in paid_by_person {
        let due = due_by_person.get(&person).copied().unwrap_or(0);
        if paid > due {
            violations.push(format!("the bank has paid person {person} {paid} won, and {due} are due"));
        }
    }
    violations
}

/// Replays the lots of all wallets, and returns what each person is owed for refunds.
fn refunds_due(withdrawals: &BTreeMap<u128, Movement>, chart: &Chart, events: &[ChangeEvent]) -> BTreeMap<u128, u128> {
    let mut lots = BTreeMap::<u128, Vec<Lot>>::new();
    let mut due = BTreeMap::<u128, u128>::new();
    for event in events {
        let id = caller_id(&event.transfer);
        let amount = event.transfer.amount;
        if let Some(order) = withdrawal_order(chart, event, code::PURCHASE) {
            let person = order.movement.person;
            let price = match withdrawals.get(&order.id) {
                Some(withdrawal) if withdrawal.person == person => withdrawal.amount,
                _ => 0,
            };
            lots.entry(person).or_default().push(Lot { purchase: Some(Purchase { id, price }), amount });
        } else if matches!(event.transfer.code, code::OPENING | code::COMPENSATION) {
            let person = event.credit_account.user_data_128;
            lots.entry(person).or_default().push(Lot { purchase: None, amount });
        } else if let Some(order) = refund_order(chart, event) {
            let person = order.movement.person;
            let wallet = &event.debit_account;
            let balance_before = wallet.credits_posted + amount - wallet.debits_posted;
            let price = take_back(lots.entry(person).or_default(), id, balance_before);
            *due.entry(person).or_default() += price;
        }
    }
    due
}

/// Removes the unspent part of a purchase from its lot, and returns the price of that part.
///
/// `lots` begins with the oldest lot, which is spent first. So the wallet's `balance` consists of the newest lots.
fn take_back(lots: &mut [Lot], purchase_id: u128, balance: u128) -> u128 {
    let mut newer_amount = 0;
    for lot in lots.iter_mut().rev() {
        if let Some(purchase) = lot.purchase
            && purchase.id == purchase_id
        {
            let unspent = lot.amount.min(balance.saturating_sub(newer_amount));
            let due = purchase.price * unspent / lot.amount;
            lot.purchase = None;
            lot.amount -= unspent;
            return due;
        }
        newer_amount += lot.amount;
    }
    0
}

/// Describes where the bank's books differ from the ledger's, once recovery has settled everything.
pub(super) fn differences(bank: &BankBooks, chart: &Chart, events: &[ChangeEvent]) -> Vec<String> {
    let mut differences = Vec::new();
    for id in &bank.altered {
        differences.push(format!("order {id} was repeated with another person or amount"));
    }
    differences.extend(compare_withdrawals(bank, chart, events));
    differences.extend(compare_payouts(bank, chart, events));
    differences
}

/// Describes each withdrawal that has no matching purchase in the ledger, and the reverse.
fn compare_withdrawals(bank: &BankBooks, chart: &Chart, events: &[ChangeEvent]) -> Vec<String> {
    let withdrawals = bank.taken();
    let mut purchases = BTreeMap::new();
    for sale_code in [code::PURCHASE, code::PAPER_SALE] {
        purchases.extend(movements_by_id(events.iter().filter_map(|event| withdrawal_order(chart, event, sale_code))));
    }
    let ids: BTreeSet<&u128> = withdrawals.keys().chain(purchases.keys()).collect();

    let mut differences = Vec::new();
    for id in ids {
        let taken = withdrawals.get(id);
        let purchase = purchases.get(id);
        if taken != purchase {
            differences.push(format!("purchase {id}: the bank took {taken:?}, the ledger has {purchase:?}"));
        }
    }
    differences
}

/// Describes each payout that has no matching refund in the ledger, and a difference between the sums of all payouts.
fn compare_payouts(bank: &BankBooks, chart: &Chart, events: &[ChangeEvent]) -> Vec<String> {
    let refunds = movements_by_id(events.iter().filter_map(|event| refund_order(chart, event)));
    let mut differences = Vec::new();
    for (id, paid) in &bank.paid_out {
        let refund = refunds.get(id);
        if refund != Some(paid) {
            differences.push(format!("refund {id}: the bank paid {paid:?}, the ledger has {refund:?}"));
        }
    }

    let payouts = events.iter().filter(|event| event.transfer.code == code::PAY_OUT && is_post(&event.transfer));
    let recorded: u128 = payouts.map(|event| event.transfer.amount).sum();
    let paid = bank.statement().paid_out;
    if recorded != paid {
        differences.push(format!("the bank has paid out {paid} won, the ledger has recorded {recorded}"));
    }
    differences
}

fn movements_by_id(orders: impl Iterator<Item = Order>) -> BTreeMap<u128, Movement> {
    orders.map(|order| (order.id, order.movement)).collect()
}

/// Returns the order to take a sale's price from its buyer, if the event posts a leg with the code of that sale.
fn withdrawal_order(chart: &Chart, event: &ChangeEvent, sale_code: u16) -> Option<Order> {
    let ChangeEvent { transfer, credit_account, .. } = event;
    if transfer.code != sale_code || !is_post(transfer) {
        return None;
    }
    let movement = Movement { person: credit_account.user_data_128, amount: transfer.amount - memo(transfer).subsidy };
    Some(Order { id: chart.bank_id(&transaction_id(transfer), chart.trust), movement })
}

/// Returns the order to pay a refund out, if the event is a refund.
fn refund_order(chart: &Chart, event: &ChangeEvent) -> Option<Order> {
    let ChangeEvent { transfer, debit_account, .. } = event;
    if transfer.code != code::REFUND || !is_wallet(debit_account) {
        return None;
    }
    let movement = Movement { person: debit_account.user_data_128, amount: transfer.amount };
    Some(Order { id: refund_order_id(chart, movement.person, caller_id(transfer)), movement })
}

/// Returns the id under which the bank pays the refund of a person's purchase.
pub(super) fn refund_order_id(chart: &Chart, person: u128, purchase_id: u128) -> u128 {
    let owed = chart.id(operation::OWED, purchase_id, &[chart.wallet(person)]);
    chart.bank_id(&owed, chart.trust)
}

fn is_post(transfer: &Transfer) -> bool {
    transfer.flags & transfer_flags::POST != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_price_of_the_unspent_part_is_due_once() {
        let mut lots = [
            Lot { purchase: Some(Purchase { id: 7, price: 900 }), amount: 1_000 },
            Lot { purchase: None, amount: 500 },
        ];
        assert_eq!(take_back(&mut lots, 8, 800), 0, "there is no such purchase");
        assert_eq!(take_back(&mut lots, 7, 800), 270, "500 of the balance are the newer lot's");
        assert_eq!(take_back(&mut lots, 7, 800), 0);
    }
}
