//! Checks the rules over everything that ever happened in the ledger, by a model of its own: it follows the transfers
//! forward and spends each wallet's lots one by one, where the service reads them backward from the balance.
//!
//! | module | checks |
//! |---|---|
//! | `legs.rs` | ids, steps, codes, accounts and references |
//! | `wallets.rs` | the holding cap, the monthly limit, discounts, cancels, refunds and expiries |
//! | `shops.rs` | notes and payouts |
//! | this file | budgets, amounts that two transfers share, and the sums of what the trust account holds and owes |
//!
//! The audit needs only the transfers of the vouchers' ledger, so a reader of that ledger can run it.
//!
//! Invariants
//! * A transfer that moves or holds money passes only if the secret derives the id of its transaction, or for an
//!   opening balance its own id. So a writer of the ledger can't forge one under an id that it hasn't seen.
//!
//! Not here: who made a transfer. An id doesn't bind the amount, so a writer can use one that it has seen and that is
//! free: that of an opening balance, or of a transaction that a restore has lost. A writer can also capture or void an
//! open hold as the service would.

mod legs;
mod shops;
mod wallets;

use std::collections::{BTreeMap, BTreeSet};

use jangbu_client::{AccountId, Transfer, TransferFlags, TransferId};
use serde::Serialize;

use self::{shops::Shops, wallets::Wallet};
use crate::{
    bank::Statement,
    chart::{Chart, Kind, code},
    json::number,
    terms::Scheme,
    transaction::{Memo, id_of, number_of, operation},
};

/// The most transfers that a report lists for each rule. Further ones are only counted, so they can't hide other rules.
const LISTED_PER_RULE: u64 = 20;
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
    wallets: BTreeMap<AccountId, Wallet>,
    shops: Shops,
    /// What the posted transfers have moved to an account, less what they have taken.
    balances: BTreeMap<AccountId, i128>,
    /// The holds of a valid form that were neither captured nor voided.
    holds: BTreeMap<TransferId, Transfer>,
    /// The amounts of the refunds whose owed hold is still to come, by the id that the hold will have.
    refunds: BTreeMap<String, u128>,
    /// The recipient and the number of each compensation.
    gifts: BTreeSet<(AccountId, u128)>,
    budgets_paid_in: u128,
    /// The number of transfers that break each rule.
    breaches_counts: BTreeMap<&'static str, u64>,
    /// The transfer before the one that is checked, if its form is valid. No other comes between those of a chain.
    previous: Option<Transfer>,
    report: Report,
}

/// The result of a check. The error describes the rule that a transfer breaks.
type Checked = Result<(), &'static str>;

/// What a transfer does with its amount.
#[derive(Clone, Copy, PartialEq)]
enum Phase {
    /// The transfer moves its amount without a hold.
    Single,
    Pending,
    Post,
    Void,
    /// The transfer is one of the ledger's own refunds, which the service never makes.
    Refund,
}

impl<'a> Audit<'a> {
    pub fn new(scheme: &'a Scheme, chart: &'a Chart) -> Self {
        Self {
            scheme,
            chart,
            wallets: BTreeMap::new(),
            shops: Shops::default(),
            balances: BTreeMap::new(),
            holds: BTreeMap::new(),
            refunds: BTreeMap::new(),
            gifts: BTreeSet::new(),
            budgets_paid_in: 0,
            breaches_counts: BTreeMap::new(),
            previous: None,
            report: Report::default(),
        }
    }

    /// Checks the next transfer. Call it with all transfers, in order.
    pub fn transfer(&mut self, transfer: &Transfer) {
        if transfer.ledger != self.scheme.ledger {
            return;
        }
        self.report.transfers += 1;
        let previous = self.end_previous(transfer);
        let checked = self.check(transfer, previous.as_ref());
        self.record(transfer, checked);
    }

    /// Checks that the previous transfer has its successor, if it needs one. Returns that transfer.
    fn end_previous(&mut self, next: &Transfer) -> Option<Transfer> {
        let previous = self.previous.take()?;
        self.record(&previous, legs::check_chain(self.chart, &previous, next));
        Some(previous)
    }

    /// Checks a transfer and applies it to the model. Returns the first rule that it breaks.
    fn check(&mut self, transfer: &Transfer, previous: Option<&Transfer>) -> Checked {
        // A control transfer moves no money. If a wallet's limit is drawn on, the payment is the breach.
        if transfer.flags.intersects(TransferFlags::CONTROL) {
            let is_own = matches!(Kind::of(transfer.debit_account_id), Some(Kind::Own | Kind::MerchantDebt));
            rule(!is_own, "a control transfer acts on one of the service's own accounts")?;
            rule(!is_wallet(transfer.credit_account_id), "a control transfer credits a wallet")?;
            let referenced = transfer.text.reference().parse().map(AccountId);
            return rule(!referenced.is_ok_and(is_wallet), "a control transfer has a wallet as its reference");
        }

        let hold = self.holds.remove(&transfer.pending_id);
        let form = legs::check_form(self.chart, transfer, hold.as_ref());
        if form.is_ok() {
            if Phase::of(transfer) == Phase::Pending {
                self.holds.insert(transfer.id, transfer.clone());
            }
            self.previous = Some(transfer.clone());
        }
        // No sum could hold larger amounts.
        if u64::try_from(transfer.amount.0).is_err() {
            return form.and(Err("the amount is too large"));
        }

        // The model also follows a transfer that breaks a rule, so that later transfers aren't reported for it.
        let balances = self.apply_to_balances(transfer);
        let wallets = self.apply_to_wallets(transfer);
        let shops = self.shops.apply(self.chart, self.scheme, transfer);
        let own_accounts = self.apply_to_own_accounts(transfer, previous);
        form.and(wallets).and(shops).and(own_accounts).and(balances)
    }

    /// Applies a transfer to the balances, and checks that it hasn't overdrawn a merchant. The ledger allows an
    /// overdraft under a limit, and no debt is booked then.
    fn apply_to_balances(&mut self, transfer: &Transfer) -> Checked {
        if !Phase::of(transfer).is_posted() || transfer.amount.is_zero() {
            return Ok(());
        }
        let from = transfer.debit_account_id;
        *self.balances.entry(from).or_default() -= transfer.amount.0 as i128;
        *self.balances.entry(transfer.credit_account_id).or_default() += transfer.amount.0 as i128;
        rule(!is_sales_account(from) || self.balances[&from] >= 0, "a merchant's account is overdrawn")
    }

    fn apply_to_wallets(&mut self, transfer: &Transfer) -> Checked {
        let mut checked = Ok(());
        if is_wallet(transfer.debit_account_id) {
            checked = self.wallets.entry(transfer.debit_account_id).or_default().debit(self.scheme, transfer);
        }
        if is_wallet(transfer.credit_account_id) {
            let wallet = self.wallets.entry(transfer.credit_account_id).or_default();
            checked = checked.and(wallet.credit(self.chart, self.scheme, transfer));
        }
        checked
    }

    /// Applies and checks what enters and leaves the budget and the trust account.
    fn apply_to_own_accounts(&mut self, transfer: &Transfer, previous: Option<&Transfer>) -> Checked {
        let amount = transfer.amount.0;
        match (Phase::of(transfer), transfer.code) {
            (Phase::Single, code::BUDGET) => {
                self.budgets_paid_in += amount;
                let budget =
                    self.scheme.budgets.iter().find(|budget| self.chart.budget_id(&budget.name) == id_of(transfer));
                let is_listed = budget.is_some_and(|budget| u128::from(budget.amount) == amount);
                rule(is_listed, "the terms don't list a budget with this id and amount")
            }
            (Phase::Single, code::OPENING) => {
                self.report.opening_balances += amount;
                Ok(())
            }
            (Phase::Pending, code::PURCHASE | code::PAPER_SALE) => {
                let discount = previous.filter(|leg| leg.code == code::DISCOUNT && id_of(leg) == id_of(transfer));
                let is_paid = discount.is_some_and(|leg| leg.amount.0 == Memo::of(transfer).subsidy);
                rule(is_paid, "the discount doesn't match the subsidy of its purchase")
            }
            (Phase::Single, code::COMPENSATION) => {
                let is_first = self.gifts.insert((transfer.credit_account_id, number_of(transfer)));
                rule(is_first, "a compensation recipient was credited twice")
            }
            (Phase::Single, code::REFUND) => {
                let owed = self.chart.id(operation::OWED, number_of(transfer), &[transfer.debit_account_id]);
                self.refunds.insert(owed, amount);
                Ok(())
            }
            (Phase::Pending, code::PAY_OUT) => {
                rule(self.refunds.remove(id_of(transfer)) == Some(amount), "a bank payout has no matching refund")
            }
            _ => Ok(()),
        }
    }

    /// Checks that the sums agree with each other, and returns the report. If the bank's statement is given, the trust
    /// account is compared with it, which is only meaningful while no operation is in progress.
    pub fn finish(mut self, bank: Option<Statement>) -> Report {
        // The last transfer may be one whose successor is missing.
        self.end_previous(&Transfer::default());
        for (breach, count) in &self.breaches_counts {
            if *count > LISTED_PER_RULE {
                self.report.breaches.push(format!("{breach}: {} more transfers", count - LISTED_PER_RULE));
            }
        }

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
            self.breach(format!(
                "the trust account holds {in_trust} and merchants owe {debts}, but liabilities are {owed:?}"
            ));
        }
        let in_circulation = self.shops.in_circulation();
        if in_circulation as i128 != notes {
            self.breach(format!("the notes add up to {in_circulation}, but the paper account holds {notes}"));
        }
        let lots: i128 = self.wallets.values().map(Wallet::balance).sum();
        if lots != people {
            self.breach(format!("the lots in all wallets add up to {lots}, but the balances add up to {people}"));
        }
        if let Some(bank) = bank {
            let paid_in = self.budgets_paid_in + self.report.opening_balances;
            let at_bank = (paid_in + bank.taken) as i128 - bank.paid_out as i128;
            if at_bank != in_trust {
                self.breach(format!("the bank has {at_bank} in the trust account, but the ledger has {in_trust}"));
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

    fn record(&mut self, transfer: &Transfer, checked: Checked) {
        let Err(breach) = checked else { return };
        let count = self.breaches_counts.entry(breach).or_default();
        *count += 1;
        if *count <= LISTED_PER_RULE {
            self.breach(format!("{breach}: transfer {} at {}", transfer.id, transfer.timestamp));
        }
    }

    fn breach(&mut self, text: String) {
        self.report.breaches.push(text);
    }
}

impl Phase {
    fn of(transfer: &Transfer) -> Phase {
        match transfer.flags {
            flags if flags.contains(TransferFlags::PENDING) => Phase::Pending,
            flags if flags.contains(TransferFlags::POST_PENDING_TRANSFER) => Phase::Post,
            flags if flags.contains(TransferFlags::VOID_PENDING_TRANSFER) => Phase::Void,
            flags if flags.contains(TransferFlags::REFUND) => Phase::Refund,
            _ => Phase::Single,
        }
    }

    fn is_posted(self) -> bool {
        matches!(self, Phase::Single | Phase::Post | Phase::Refund)
    }
}

fn rule(holds: bool, breach: &'static str) -> Checked {
    if holds { Ok(()) } else { Err(breach) }
}

fn is_wallet(account: AccountId) -> bool {
    Kind::of(account) == Some(Kind::Wallet)
}

fn is_sales_account(account: AccountId) -> bool {
    matches!(Kind::of(account), Some(Kind::Merchant | Kind::MerchantPaper))
}
