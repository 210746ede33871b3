//! The audit's model of a wallet. A *lot* is money that came into the wallet at once, and payments spend the oldest lot
//! first.

use std::collections::BTreeMap;

use jangbu_client::{AccountId, Transfer};

use super::{Checked, DECISION_MAX_NS, Phase, rule};
use crate::{
    chart::{Chart, Kind, code},
    lots::Origin,
    terms::{Day, Form, Scheme},
    transaction::{Memo, number_of},
};

#[derive(Default)]
pub(super) struct Wallet {
    /// The wallet's lots, oldest first. Spent lots are kept, as a cancel fills them again.
    lots: Vec<Lot>,
    /// What was paid beyond the lots, under an overdraft limit. While there is any, no lot has a rest.
    debt: u128,
    /// The holds of the purchases that wait for the bank.
    reserved: Vec<Transfer>,
    /// The sum of the complete purchases, by month.
    bought: BTreeMap<u32, u128>,
    /// The payments, by their merchant and number.
    payments: BTreeMap<(AccountId, u128), Payment>,
    /// The timestamp of the latest refund of a purchase that was partly used.
    rest_refunded_at: u64,
    /// The state's share of the refund in progress, which the next leg must return.
    discount_due: u128,
}

struct Payment {
    /// The amount, which is 0 once the payment is cancelled.
    amount: u128,
    timestamp: u64,
}

struct Lot {
    /// The timestamp of the credit, by which a refund or an expiry names the lot.
    timestamp: u64,
    day: Day,
    /// The purchase, until it is refunded or expired.
    purchase: Option<Purchase>,
    /// The amount that came in, less what a refund or an expiry has taken.
    amount: u128,
    rest: u128,
}

struct Purchase {
    id: u128,
    /// The amount that was bought. For an imported purchase it includes what was spent before the import.
    amount: u128,
    subsidy: u128,
}

impl Wallet {
    /// Returns the sum of the lots, less the debt.
    pub(super) fn balance(&self) -> i128 {
        self.lots.iter().map(|lot| lot.rest as i128).sum::<i128>() - self.debt as i128
    }

    /// Applies and checks a credit: a phase of a purchase, a cancel, a compensation or an opening balance.
    pub(super) fn credit(&mut self, chart: &Chart, scheme: &Scheme, transfer: &Transfer) -> Checked {
        self.reserved.retain(|hold| hold.id != transfer.pending_id);
        let memo = Memo::of(transfer);
        match (Phase::of(transfer), transfer.code) {
            (Phase::Pending, _) => {
                self.reserved.push(transfer.clone());
                self.check_purchase(transfer, scheme)?;
                self.check_cap(transfer.timestamp, scheme)
            }
            (Phase::Post, _) => {
                let purchase = Purchase { id: number_of(transfer), amount: transfer.amount.0, subsidy: memo.subsidy };
                self.add_lot(transfer, memo.day(), Some(purchase));
                Ok(())
            }
            (Phase::Void, _) => Ok(()),
            (Phase::Refund, _) => {
                self.restore(transfer.amount.0);
                Ok(())
            }
            (Phase::Single, code::RETURN) => self.cancel(transfer, scheme),
            (Phase::Single, code::OPENING) => {
                let id = transfer.user_data_128;
                let origin = Origin::of(chart, transfer);
                let day = origin.as_ref().map_or(Day(0), |origin| origin.day);
                let purchase = origin.map(|origin| Purchase { id, amount: origin.amount, subsidy: origin.subsidy });
                self.add_lot(transfer, day, purchase);
                self.check_cap(transfer.timestamp, scheme)
            }
            (Phase::Single, _) => {
                self.add_lot(transfer, memo.day(), None);
                self.check_cap(transfer.timestamp, scheme)
            }
        }
    }

    /// Applies and checks a debit: a payment, a share of a refund, or an expiry.
    pub(super) fn debit(&mut self, scheme: &Scheme, transfer: &Transfer) -> Checked {
        match (Phase::of(transfer), transfer.code) {
            (Phase::Pending | Phase::Void, _) => Ok(()),
            (Phase::Single, code::REFUND) => self.refund(transfer, scheme),
            (Phase::Single, code::DISCOUNT) => {
                let due = std::mem::take(&mut self.discount_due);
                rule(
                    transfer.amount.0 == due,
                    "a refund and its discount don't add up to the remainder of the purchase",
                )
            }
            (Phase::Single, code::EXPIRY) => self.expire(transfer, scheme),
            _ => self.pay(transfer),
        }
    }

    fn add_lot(&mut self, credit: &Transfer, day: Day, purchase: Option<Purchase>) {
        if let Some(purchase) = &purchase {
            *self.bought.entry(day.month()).or_default() += purchase.amount;
        }
        let amount = credit.amount.0;
        let rest = self.repay(amount);
        self.lots.push(Lot { timestamp: credit.timestamp, day, purchase, amount, rest });
    }

    /// Checks the hold of a purchase, which is in `reserved` already, against the terms of its day.
    fn check_purchase(&self, hold: &Transfer, scheme: &Scheme) -> Checked {
        let memo = Memo::of(hold);
        let month = memo.day().month();
        let reserved = self.reserved.iter().filter(|other| Memo::of(other).day().month() == month);
        let bought = self.bought.get(&month).unwrap_or(&0) + reserved.map(|other| other.amount.0).sum::<u128>();
        let terms = scheme.on(memo.day());
        rule(hold.amount.0 >= terms.purchase_minimum.into(), "the purchase is below the minimum")?;
        rule(bought <= terms.purchase_limit.into(), "the monthly limit was exceeded")?;
        rule(memo.subsidy == terms.subsidy(hold.amount.0), "the discount doesn't match the terms")
    }

    fn check_cap(&self, now: u64, scheme: &Scheme) -> Checked {
        let holding = self.balance() + self.reserved.iter().map(|hold| hold.amount.0 as i128).sum::<i128>();
        let cap_at = |at| scheme.on(Day::at(at)).holding_cap;
        let cap = cap_at(now).max(cap_at(now.saturating_sub(DECISION_MAX_NS)));
        rule(holding <= i128::from(cap), "the holding cap was exceeded")
    }

    /// Applies a payment, which spends the oldest money. What the lots don't cover becomes the wallet's debt.
    fn pay(&mut self, payment: &Transfer) -> Checked {
        let mut amount = payment.amount.0;
        let key = (payment.credit_account_id, number_of(payment));
        self.payments.insert(key, Payment { amount, timestamp: payment.timestamp });
        for lot in &mut self.lots {
            let used = amount.min(lot.rest);
            lot.rest -= used;
            amount -= used;
        }
        self.debt += amount;
        rule(amount == 0, "the wallet spent more than it received")
    }

    /// Applies a cancel, and checks that it returns exactly its payment, once. A merchant's cancel has further rules.
    fn cancel(&mut self, cancel: &Transfer, scheme: &Scheme) -> Checked {
        self.restore(cancel.amount.0);
        let key = (Kind::Merchant.beside(cancel.debit_account_id), number_of(cancel));
        let payment = self.payments.get_mut(&key).ok_or("a merchant returned more than the wallet paid it")?;
        let paid = std::mem::take(&mut payment.amount);
        rule(paid > 0, "the wallet was credited twice")?;
        rule(cancel.amount.0 == paid, "the cancelled amount differs from the payment amount")?;
        if Memo::of(cancel).by_operator {
            return Ok(());
        }

        rule(
            self.rest_refunded_at < payment.timestamp,
            "a merchant cancelled a sale that had counted towards a refund",
        )?;
        self.check_cap(cancel.timestamp, scheme)
    }

    /// Restores the money that was spent last.
    fn restore(&mut self, amount: u128) {
        let mut amount = self.repay(amount);
        for lot in self.lots.iter_mut().rev() {
            let restored = amount.min(lot.amount - lot.rest);
            lot.rest += restored;
            amount -= restored;
        }
    }

    /// Pays the debt from an amount that comes in, and returns the rest.
    fn repay(&mut self, amount: u128) -> u128 {
        let repaid = amount.min(self.debt);
        self.debt -= repaid;
        amount - repaid
    }

    /// Empties the lot of a refunded purchase. Checks that the terms of the purchase's day allow the refund, and that
    /// the person gets the share that they paid.
    fn refund(&mut self, refund: &Transfer, scheme: &Scheme) -> Checked {
        const MISSING: &str = "the refunded purchase doesn't exist";
        let memo = Memo::of(refund);
        let lot = self.lots.iter_mut().find(|lot| lot.timestamp == memo.lot).ok_or(MISSING)?;
        let purchase = lot.purchase.take_if(|purchase| purchase.id == number_of(refund)).ok_or(MISSING)?;
        let rest = std::mem::take(&mut lot.rest);
        lot.amount -= rest;
        self.discount_due = rest.saturating_sub(refund.amount.0);

        let terms = scheme.on(lot.day);
        let used = purchase.amount - rest;
        if used > 0 {
            self.rest_refunded_at = refund.timestamp;
        }
        let day = Day::at(refund.timestamp.saturating_sub(DECISION_MAX_NS));
        let is_new = used == 0 && day <= lot.day.plus_days(terms.full_refund_days);
        rule(is_new || used >= terms.used_before_refund(purchase.amount), "the terms don't allow the refund")?;
        rule(memo.used == used, "the refund's memo misstates the amount used")?;

        let price = purchase.amount.saturating_sub(purchase.subsidy);
        let share = (rest * price).checked_div(purchase.amount);
        rule(share == Some(refund.amount.0), "the refund doesn't match the customer's share of the remainder")
    }

    /// Takes an expiry from its lot. The expiry may be less than the lot's rest, as it leaves what card payments hold.
    fn expire(&mut self, expiry: &Transfer, scheme: &Scheme) -> Checked {
        let timestamp = Memo::of(expiry).lot;
        let lot = self.lots.iter_mut().find(|lot| lot.timestamp == timestamp).ok_or("the expired lot doesn't exist")?;
        let taken = expiry.amount.0.min(lot.rest);
        lot.purchase = None;
        lot.amount -= taken;
        lot.rest -= taken;

        let today = Day::at(expiry.timestamp);
        let has_expired = lot.day.is_date() && scheme.valid_until(Form::Digital, lot.day, today) < today;
        rule(has_expired, "a voucher was marked as expired while still valid")?;
        rule(taken == expiry.amount.0, "the expired amount exceeds the remainder of the lot")
    }
}
