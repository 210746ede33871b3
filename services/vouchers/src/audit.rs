//! Checks the rules over everything that ever happened in the ledger, by a model of its own: it follows the transfers
//! forward and spends each wallet's lots one by one, where the service reads them backward from the balance.
//!
//! ```text
//! transfers, from the first ─► ids and accounts · holding cap · monthly limit · discounts · marks · lots ─► breaches
//!                              returns · refunds · payouts · notes · settlement
//!                              sums: what the trust account holds, and to whom it is owed
//! ```
//!
//! A *lot* is money that came into a wallet at once, and a *mark* is the transfer of 0 that numbers a change of a
//! wallet (`rules.rs`). The audit needs only the transfers of the vouchers' ledger, so a reader of that ledger can run
//! it.
//!
//! Invariants
//! * A transfer that moves or holds money passes only if the secret derives its id, or that of its neighbour in its
//!   chain. So a writer of the ledger can't forge one under an id that it hasn't seen.
//!
//! Not here: who made a transfer. An id binds neither the amount nor the payee, so a writer can use one that it has
//! seen and that is free: that of an opening balance, or of a transfer that a restore has lost.

mod shops;

use std::collections::{BTreeMap, BTreeSet};

use jangbu_client::{AccountId, Transfer, TransferFlags, TransferId};
use serde::Serialize;

use self::shops::{Shops, is_closing, is_sales_account};
use crate::{
    bank::Statement,
    chart::{Chart, Kind, code},
    json::number,
    opening::Origin,
    terms::{Day, Scheme},
};

/// The most breaches in a report. Further ones would say nothing new.
const BREACHES_MAX: usize = 100;
/// How long before its transfers a decision may have been made, and so perhaps by the previous day's terms.
const DECISION_MAX_NS: u64 = 60_000_000_000;

/// The result of an audit. Amounts are in won.
#[derive(Debug, Default, Serialize)]
pub struct Report {
    pub transfers: u64,
    pub wallets: usize,
    #[serde(serialize_with = "number")]
    pub in_trust: u128,
    #[serde(serialize_with = "number")]
    pub owed_to_people: u128,
    #[serde(serialize_with = "number")]
    pub owed_to_merchants: u128,
    /// Notes that are sold and haven't ended.
    #[serde(serialize_with = "number")]
    pub owed_by_notes: u128,
    /// Payouts to merchants that the bank hasn't answered.
    #[serde(serialize_with = "number")]
    pub owed_by_payouts: u128,
    /// What was advanced for merchants. The trust account is short of it.
    #[serde(serialize_with = "number")]
    pub debts_of_merchants: u128,
    /// Refunds that the bank hasn't paid out yet.
    #[serde(serialize_with = "number")]
    pub owed_by_refunds: u128,
    #[serde(serialize_with = "number")]
    pub left_of_budgets: u128,
    /// All that was imported. The comparison with the bank assumes that the trust account has received it.
    #[serde(serialize_with = "number")]
    pub opening_balances: u128,
    pub breaches: Vec<String>,
}

/// The model of the ledger after the transfers that were checked so far.
pub struct Audit<'a> {
    scheme: &'a Scheme,
    chart: &'a Chart,
    wallets: BTreeMap<AccountId, WalletModel>,
    /// What the posted transfers have moved to an account, less what they have taken.
    balances: BTreeMap<AccountId, i128>,
    /// The amounts of refunds that aren't paid out yet, by the id that their payout will have.
    payouts_due: BTreeMap<TransferId, u128>,
    budgets_paid_in: u128,
    /// The transfer before the one that is checked. No other comes between those of a chain.
    previous: Transfer,
    shops: Shops,
    report: Report,
}

/// The result of a check. The error describes the rule that a transfer breaks.
type Checked = Result<(), &'static str>;

/// The model of one wallet.
#[derive(Default)]
struct WalletModel {
    /// The number of the wallet's newest mark.
    marks: u32,
    /// The wallet's lots, oldest first. Spent lots are kept, as a return fills them again.
    lots: Vec<Lot>,
    /// What was paid beyond the lots, under an overdraft limit. While there is any, no lot has a rest.
    debt: u128,
    /// Purchases that wait for the bank.
    reserved: Vec<Transfer>,
    /// Posted purchases, by month.
    bought: BTreeMap<u32, u128>,
    /// Payments less returns, by merchant.
    paid: BTreeMap<AccountId, u128>,
    /// The codes and callers' ids of compensations and returns.
    credited: BTreeSet<(u16, u128)>,
    /// The state's share of the refund in progress, which the next transfer must return.
    discount_due: u128,
}

struct Lot {
    /// The caller's id, if this is a purchase that hasn't been refunded.
    purchase: Option<u128>,
    day: Day,
    /// The amount that came in, less what was refunded.
    amount: u128,
    rest: u128,
    /// What was spent of an imported purchase before the import. It is not part of `amount`.
    used_before: u128,
}

#[derive(Clone, Copy, PartialEq)]
enum Phase {
    Single,
    Pending,
    Post,
    Void,
}

impl<'a> Audit<'a> {
    pub fn new(scheme: &'a Scheme, chart: &'a Chart) -> Self {
        Self {
            scheme,
            chart,
            wallets: BTreeMap::new(),
            balances: BTreeMap::new(),
            payouts_due: BTreeMap::new(),
            budgets_paid_in: 0,
            previous: Transfer::default(),
            shops: Shops::default(),
            report: Report::default(),
        }
    }

    /// Checks the next transfer. Call it with all transfers, in order.
    pub fn transfer(&mut self, transfer: &Transfer) {
        if transfer.ledger != self.scheme.ledger {
            return;
        }
        self.report.transfers += 1;
        self.check_previous_hold(transfer);
        if let Err(breach) = self.check(transfer) {
            self.breach(format!("{breach}: transfer {} at {}", transfer.id, transfer.timestamp));
        }
        self.previous = transfer.clone();
    }

    /// Checks the previous transfer, if it is a hold whose id can only be verified with the next transfer of its chain.
    fn check_previous_hold(&mut self, next: &Transfer) {
        let chart = self.chart;
        let hold = &self.previous;
        let is_derived = match (Phase::of(hold), hold.code) {
            (Phase::Pending, code::DISCOUNT) => hold.id == chart.discount_id(next.id),
            (Phase::Pending, code::PAPER_SALE) => {
                hold.id == chart.paper_sale(next.credit_account_id, next.user_data_128, 0).id
            }
            (Phase::Pending, code::CHECK) => next.id == chart.void_id(hold.id),
            _ => true,
        };
        if !is_derived {
            let text = format!("the hold is in no chain of the service: transfer {} at {}", hold.id, hold.timestamp);
            self.breach(text);
        }
    }

    /// Checks a transfer and applies it to the model. Returns the first rule that it breaks.
    fn check(&mut self, transfer: &Transfer) -> Checked {
        // A control transfer moves no money. If a wallet's limit is drawn on, the payment is the breach.
        if transfer.flags.intersects(TransferFlags::CONTROL) {
            let is_own = matches!(Kind::of(transfer.debit_account_id), Some(Kind::Own | Kind::MerchantDebt));
            rule(!is_own, "a control transfer acts on one of the service's own accounts")?;
            return rule(!is_wallet(transfer.credit_account_id), "a control transfer credits a wallet");
        }

        let known = if transfer.flags.contains(TransferFlags::REFUND) {
            Err("a transfer was refunded past the service")
        } else {
            rule(self.is_in_chart(transfer), "the service makes no transfer with this id, code and accounts")
        };
        let is_ahead = transfer.debit_account_id == self.chart.cursor && transfer.user_data_64 > transfer.timestamp;
        let known = known.and(rule(!is_ahead, "the cursor of recovery is in the future"));
        // No sum could hold larger amounts.
        if u64::try_from(transfer.amount.0).is_err() {
            return known.and(Err("it is too large"));
        }

        // The model also follows a transfer that breaks a rule, so that later transfers aren't reported for it.
        let wallets = self.apply(transfer);
        let shops = self.shops.apply(self.chart, self.scheme, transfer);
        let overdraft = self.check_overdraft(transfer);
        known.and(wallets).and(shops).and(overdraft)
    }

    /// Checks that a transfer hasn't overdrawn a merchant. The ledger allows an overdraft under a limit, which may be
    /// set after the service has checked for one. No debt is booked then.
    fn check_overdraft(&self, applied: &Transfer) -> Checked {
        let from = applied.debit_account_id;
        let has_moved = matches!(Phase::of(applied), Phase::Single | Phase::Post) && !applied.amount.is_zero();
        let is_overdrawn = has_moved && is_sales_account(from) && self.balances[&from] < 0;
        rule(!is_overdrawn, "a merchant's account is overdrawn")
    }

    /// Returns whether the code of a transfer fits its accounts, and its id was derived for it. The ids of budgets, of
    /// the ends of notes and of the bank's payments and answers are checked when they are applied.
    fn is_in_chart(&self, transfer: &Transfer) -> bool {
        let chart = self.chart;
        let id = transfer.id;
        let operation = transfer.user_data_128;
        let from = transfer.debit_account_id;
        let to = transfer.credit_account_id;
        let is_merchant = |account| Kind::of(account) == Some(Kind::Merchant);

        match (Phase::of(transfer), transfer.code) {
            (Phase::Post, code::PURCHASE | code::DISCOUNT | code::PAYMENT) => id == chart.post_id(transfer.pending_id),
            (Phase::Pending | Phase::Void, code::CLOSING) => is_closing(transfer),
            (Phase::Void, _) => id == chart.void_id(transfer.pending_id),
            (Phase::Single, _) if from == chart.marks => id == chart.mark_id(to, transfer.user_data_32),
            (Phase::Pending, code::PURCHASE) => from == chart.trust && id == chart.purchase_id(to, operation),
            (Phase::Pending, code::DISCOUNT) => from == chart.subsidy && to == chart.trust,
            (Phase::Pending, code::CHECK) => is_wallet(from) && to == chart.payable,
            (_, code::PAYMENT) => is_merchant(to) && id == chart.payment_id(from, operation),
            (Phase::Single, code::REFUND) => {
                to == chart.payable && id == chart.refund_id(chart.purchase_id(from, operation))
            }
            (Phase::Single, code::DISCOUNT) => {
                let refund = chart.refund_id(chart.purchase_id(from, operation));
                is_wallet(from) && to == chart.subsidy && id == chart.discount_id(refund)
            }
            (Phase::Single, code::PAY_OUT) => from == chart.payable && to == chart.trust,
            (Phase::Single, code::OPENING) => {
                let is_derived = id == chart.opening_id(to) || id == chart.purchase_id(to, operation);
                from == chart.trust && is_wallet(to) && is_derived
            }
            // These two have a new id in each attempt, and follow their claim.
            (Phase::Single, code::COMPENSATION) => {
                from == chart.subsidy && is_wallet(to) && self.previous.id == chart.compensation_id(to, operation)
            }
            (Phase::Single, code::RETURN) => {
                let is_claimed = self.previous.id == chart.return_id(chart.payment_id(to, operation));
                (is_merchant(from) || Kind::of(from) == Some(Kind::MerchantDebt)) && is_wallet(to) && is_claimed
            }
            (Phase::Single, code::BUDGET) => from == chart.trust && to == chart.subsidy,
            (Phase::Single, code::CLAIM | code::CURSOR | code::CHECK) => transfer.amount.is_zero(),
            _ => Shops::is_in_chart(chart, transfer),
        }
    }

    /// Applies a transfer to the balances and to its wallet's lots, and checks the rules of wallets, budgets and
    /// refunds.
    fn apply(&mut self, transfer: &Transfer) -> Checked {
        let from = transfer.debit_account_id;
        let to = transfer.credit_account_id;
        let amount = transfer.amount.0;
        let is_posted = matches!(Phase::of(transfer), Phase::Single | Phase::Post);
        if is_posted {
            *self.balances.entry(from).or_default() -= amount as i128;
            *self.balances.entry(to).or_default() += amount as i128;
        }
        // A refund that was made directly in the ledger is reported already. The lots follow its money, so that it
        // causes no further breach. Its code and user data are inherited, and mean nothing.
        if transfer.flags.contains(TransferFlags::REFUND) {
            return match (is_wallet(from), is_wallet(to)) {
                (true, _) => self.wallets.entry(from).or_default().pay(transfer),
                (_, true) => self.wallets.entry(to).or_default().take_back(transfer),
                _ => Ok(()),
            };
        }

        match transfer.code {
            code::BUDGET if is_posted => self.budgets_paid_in += amount,
            code::OPENING if is_posted => self.report.opening_balances += amount,
            _ => {}
        }

        if is_wallet(to) {
            let wallet = self.wallets.entry(to).or_default();
            if from == self.chart.marks {
                return wallet.mark(transfer);
            }
            return wallet.credit(transfer, Origin::of(self.chart, transfer), self.scheme);
        }
        match transfer.code {
            code::BUDGET => {
                let budget =
                    self.scheme.budgets.iter().find(|budget| self.chart.budget_id(&budget.name) == transfer.id);
                let is_listed = budget.is_some_and(|budget| u128::from(budget.amount) == amount);
                rule(is_listed, "the terms list no budget with this id and amount")
            }
            // A purchase that was given up ends with such a transfer too, of the amount 0.
            code::PAY_OUT => {
                let due = self.payouts_due.remove(&transfer.id).unwrap_or(0);
                rule(amount == due, "a bank payout has no matching refund")
            }
            _ if !is_wallet(from) || !is_posted => Ok(()),
            code::REFUND => {
                self.payouts_due.insert(self.chart.pay_out_id(transfer.id), amount);
                self.wallets.entry(from).or_default().refund(transfer, self.scheme)
            }
            code::DISCOUNT => {
                let due = std::mem::take(&mut self.wallets.entry(from).or_default().discount_due);
                rule(amount == due, "a refund and its discount aren't the rest of the purchase")
            }
            _ => self.wallets.entry(from).or_default().pay(transfer),
        }
    }

    /// Checks that the sums agree with each other, and returns the report. If the bank's statement is given, the trust
    /// account is compared with it, which is only meaningful while no operation is in progress.
    pub fn finish(mut self, bank: Option<Statement>) -> Report {
        // The last transfer may be a hold whose chain is missing.
        self.check_previous_hold(&Transfer::default());

        let balance = |account: AccountId| self.balances.get(&account).copied().unwrap_or_default();
        let sum = |kind: Kind| -> i128 {
            self.balances.iter().filter(|(id, _)| Kind::of(**id) == Some(kind)).map(|(_, balance)| balance).sum()
        };
        let people = sum(Kind::Wallet);
        let merchants = sum(Kind::Merchant) + sum(Kind::MerchantPaper);
        let debts = -sum(Kind::MerchantDebt);
        let refunds = balance(self.chart.payable);
        let budgets = balance(self.chart.subsidy);
        let notes = balance(self.chart.paper);
        let payouts = balance(self.chart.settling);
        let in_trust = -balance(self.chart.trust);

        let owed = [people, merchants, refunds, budgets, notes, payouts];
        if owed.iter().any(|owed| *owed < 0) || owed.iter().sum::<i128>() != in_trust + debts {
            self.breach(format!("the trust account holds {in_trust}, merchants owe {debts}, and {owed:?} is owed"));
        }
        let in_circulation = self.shops.in_circulation();
        if in_circulation as i128 != notes {
            self.breach(format!("the notes add up to {in_circulation}, and the paper account holds {notes}"));
        }
        let lots: i128 = self.wallets.values().map(|wallet| wallet.balance() as i128 - wallet.debt as i128).sum();
        if lots != people {
            self.breach(format!("the lots in all wallets add up to {lots}, and the balances to {people}"));
        }
        if let Some(bank) = bank {
            let paid_in = self.budgets_paid_in + self.report.opening_balances;
            let at_bank = (paid_in + bank.taken) as i128 - bank.paid_out as i128;
            if at_bank != in_trust {
                self.breach(format!("the bank has {at_bank} in the trust account, and the ledger {in_trust}"));
            }
        }

        let unsigned = |amount: i128| amount.max(0) as u128;
        Report {
            wallets: self.wallets.len(),
            in_trust: unsigned(in_trust),
            owed_to_people: unsigned(people),
            owed_to_merchants: unsigned(merchants),
            owed_by_notes: unsigned(notes),
            owed_by_payouts: unsigned(payouts),
            debts_of_merchants: unsigned(debts),
            owed_by_refunds: unsigned(refunds),
            left_of_budgets: unsigned(budgets),
            ..self.report
        }
    }

    fn breach(&mut self, text: String) {
        if self.report.breaches.len() < BREACHES_MAX {
            self.report.breaches.push(text);
        }
    }
}

impl WalletModel {
    fn mark(&mut self, mark: &Transfer) -> Checked {
        let is_next = mark.user_data_32.checked_sub(1) == Some(self.marks);
        self.marks = self.marks.max(mark.user_data_32);
        rule(is_next, "the marks of the wallet have a gap")
    }

    /// Applies and checks a credit: a phase of a purchase, a return, a compensation or an opening balance. `origin` is
    /// the purchase behind an opening balance, if it has one.
    fn credit(&mut self, transfer: &Transfer, origin: Option<Origin>, scheme: &Scheme) -> Checked {
        let amount = transfer.amount.0;
        let day = Day(transfer.user_data_32);
        let phase = Phase::of(transfer);
        let has_expired = |purchase: &Transfer| purchase.expires_at().is_some_and(|at| at <= transfer.timestamp);
        self.reserved.retain(|purchase| purchase.id != transfer.pending_id && !has_expired(purchase));
        if matches!(transfer.code, code::COMPENSATION | code::RETURN) {
            let is_first = self.credited.insert((transfer.code, transfer.user_data_128));
            rule(is_first, "the wallet is credited twice")?;
        }

        match phase {
            Phase::Void => Ok(()),
            Phase::Pending => {
                self.reserved.push(transfer.clone());
                self.check_purchase(transfer, scheme).and(self.check_cap(transfer.timestamp, scheme))
            }
            Phase::Post => {
                *self.bought.entry(day.month()).or_default() += amount;
                let rest = self.repay(amount);
                self.lots.push(Lot { purchase: Some(transfer.user_data_128), day, amount, rest, used_before: 0 });
                Ok(())
            }
            Phase::Single if transfer.code == code::RETURN => self.take_back(transfer),
            Phase::Single => {
                let rest = self.repay(amount);
                let mut lot = Lot { purchase: None, day, amount, rest, used_before: 0 };
                if let Some(origin) = origin {
                    *self.bought.entry(day.month()).or_default() += origin.amount;
                    lot.purchase = Some(transfer.user_data_128);
                    lot.used_before = origin.amount - amount;
                }
                self.lots.push(lot);
                self.check_cap(transfer.timestamp, scheme)
            }
        }
    }

    /// Checks a purchase, which is in `reserved` already, against the terms of its day.
    fn check_purchase(&self, purchase: &Transfer, scheme: &Scheme) -> Checked {
        let day = Day(purchase.user_data_32);
        let reserved = self.reserved.iter().filter(|other| Day(other.user_data_32).month() == day.month());
        let bought = self.bought.get(&day.month()).unwrap_or(&0) + reserved.map(|other| other.amount.0).sum::<u128>();
        let terms = scheme.on(day);
        let discount = u128::from(purchase.user_data_64);
        rule(purchase.amount.0 >= terms.purchase_minimum.into(), "the purchase is below the minimum")?;
        rule(bought <= terms.purchase_limit.into(), "the monthly limit is exceeded")?;
        rule(discount == terms.subsidy(purchase.amount.0), "the discount isn't that of the terms")
    }

    fn check_cap(&self, now: u64, scheme: &Scheme) -> Checked {
        let holding = self.balance() + self.reserved.iter().map(|purchase| purchase.amount.0).sum::<u128>();
        let holding = holding.saturating_sub(self.debt);
        let cap_at = |at| scheme.on(Day::at(at)).holding_cap;
        let cap = cap_at(now).max(cap_at(now.saturating_sub(DECISION_MAX_NS)));
        rule(holding <= cap.into(), "the holding cap is exceeded")
    }

    /// Applies a payment, which spends the oldest money. What the lots don't cover becomes the wallet's debt.
    fn pay(&mut self, payment: &Transfer) -> Checked {
        let mut amount = payment.amount.0;
        *self.paid.entry(payment.credit_account_id).or_default() += amount;
        for lot in &mut self.lots {
            let used = amount.min(lot.rest);
            lot.rest -= used;
            amount -= used;
        }
        self.debt += amount;
        rule(amount == 0, "more is paid than came in")
    }

    /// Pays the debt from an amount that comes in, and returns the rest.
    fn repay(&mut self, amount: u128) -> u128 {
        let repaid = amount.min(self.debt);
        self.debt -= repaid;
        amount - repaid
    }

    /// Applies a returned payment, which restores the money that was spent last.
    fn take_back(&mut self, returned: &Transfer) -> Checked {
        let mut amount = returned.amount.0;
        let paid = self.paid.entry(Kind::Merchant.beside(returned.debit_account_id)).or_default();
        *paid = paid.checked_sub(amount).ok_or("a merchant returns more than the wallet has paid it")?;
        amount = self.repay(amount);
        for lot in self.lots.iter_mut().rev() {
            let restored = amount.min(lot.amount - lot.rest);
            lot.rest += restored;
            amount -= restored;
        }
        Ok(())
    }

    /// Empties the lot of a refunded purchase, and checks that the terms of the purchase's day allow the refund.
    fn refund(&mut self, refund: &Transfer, scheme: &Scheme) -> Checked {
        let lot = self.lots.iter_mut().find(|lot| lot.purchase == Some(refund.user_data_128));
        let lot = lot.ok_or("what is refunded isn't there")?;
        let terms = scheme.on(lot.day);
        let rest = lot.rest;
        let used = lot.amount - lot.rest;
        let day = Day::at(refund.timestamp.saturating_sub(DECISION_MAX_NS));
        let is_new = lot.used_before + used == 0 && day <= lot.day.plus_days(terms.full_refund_days);
        let is_used_enough = lot.used_before + used >= terms.used_before_refund(lot.used_before + lot.amount);
        let is_allowed = is_new || is_used_enough;

        lot.purchase = None;
        lot.amount = used;
        lot.rest = 0;
        self.discount_due = rest.saturating_sub(refund.amount.0);
        rule(is_allowed && refund.amount.0 <= rest, "the refund isn't by the terms")
    }

    fn balance(&self) -> u128 {
        self.lots.iter().map(|lot| lot.rest).sum()
    }
}

impl Phase {
    fn of(transfer: &Transfer) -> Phase {
        match transfer.flags {
            flags if flags.contains(TransferFlags::PENDING) => Phase::Pending,
            flags if flags.contains(TransferFlags::POST_PENDING_TRANSFER) => Phase::Post,
            flags if flags.contains(TransferFlags::VOID_PENDING_TRANSFER) => Phase::Void,
            _ => Phase::Single,
        }
    }
}

fn rule(holds: bool, breach: &'static str) -> Checked {
    if holds { Ok(()) } else { Err(breach) }
}

fn is_wallet(account: AccountId) -> bool {
    Kind::of(account) == Some(Kind::Wallet)
}
