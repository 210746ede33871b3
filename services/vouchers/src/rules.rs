//! The rules of the vouchers: reads a wallet's past, decides, and returns the transfers that carry the decision out.
//!
//! Nothing about a wallet is stored beside the ledger. Money comes in as *lots*, which are spent oldest first. So the
//! lots in a wallet are the newest ones that add up to its balance, and a payment needs no decision.
//!
//! A returned payment makes no lot. It raises the balance, so the lots are as if the payment had never been made. The
//! same holds for a refund that was made directly in the ledger. An overdrawn wallet has no lots, and its next lots pay
//! its debt first.
//!
//! Every chain that changes lots ends with a *mark*: a transfer of nothing whose id is derived from the wallet and a
//! number that counts up. Of two chains that were decided on the same past only one is made, because the other's mark
//! exists. So a decision is exact, although it is made outside the ledger.
//!
//! Terms
//! * A *chain* is a series of linked transfers, of which all are made or none.
//! * A *claim* is a transfer of 0 whose id is derived from its operation. The ledger takes an id once, so a chain with
//!   a claim is made at most once.
//! * An id is *burnt* if the ledger has refused a transfer with it, and will never accept it.
//! * The *holding cap* is the most that a wallet may hold.
//! * A *compensation* is money that the operator grants to a wallet from the budget.
//! * A *return* gives a cancelled payment back to its wallet. A *refund* pays what is left of a purchase back to the
//!   person.
//!
//! Invariants
//! * No purchase or compensation lifts a wallet above the holding cap, open purchases included; no person exceeds the
//!   monthly limit.
//! * A lot is refunded once, and only what is still there of it.
//! * Only marks have ids that are derived from a wallet's past.
//! * A refusal burns a transfer's id. So where a refusal may be temporary, the transfer has a new id in each attempt.
//!
//! Not here: input and output (`service.rs`), what the terms are (`terms.rs`).

use std::collections::{BTreeMap, BTreeSet};

use jangbu_client::{Account, AccountId, Transfer, TransferFlags, TransferId};

use crate::{
    chart::{Chart, chain, code, is_foreign},
    opening::Origin,
    terms::{Day, Scheme, Terms},
};

/// How long the bank may take for a purchase, in seconds. Its money is reserved for so long.
pub const PURCHASE_TIMEOUT: u32 = 600;

/// The indexes of the transfers in the chain of `Wallet::reserve`.
pub(crate) mod purchase_chain {
    pub(crate) const DISCOUNT: usize = 0;
    pub(crate) const PURCHASE: usize = 1;
    pub(crate) const MARK: usize = 2;
}

/// The indexes of the transfers in the chain of `Wallet::refund`.
pub(crate) mod refund_chain {
    pub(crate) const CHECK: usize = 0;
    pub(crate) const REFUND: usize = 2;
    pub(crate) const MARK: usize = 4;
}

/// The indexes of the transfers in the chain of `Wallet::credit`.
pub(crate) mod credit_chain {
    pub(crate) const CLAIM: usize = 0;
    pub(crate) const MONEY: usize = 1;
    pub(crate) const MARK: usize = 2;
}

/// Why the rules say no.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{detail}")]
pub struct Refusal {
    /// The stable name of the reason, for programs.
    pub reason: &'static str,
    /// The explanation for people.
    pub detail: &'static str,
}

pub(crate) const fn refusal(reason: &'static str, detail: &'static str) -> Refusal {
    Refusal { reason, detail }
}

pub const HOLDING_CAP: Refusal = refusal("holding_cap", "the wallet would hold more than it may");
pub const PURCHASE_MINIMUM: Refusal = refusal("purchase_minimum", "the amount is below the smallest purchase");
pub const PURCHASE_LIMIT: Refusal = refusal("purchase_limit", "the person would buy more than is allowed in a month");
pub const IN_PROGRESS: Refusal =
    refusal("in_progress", "a purchase or a card payment of this wallet is in progress: try again when it is over");
pub const OVERDRAFT_LIMIT: Refusal =
    refusal("overdraft_limit", "nothing is refunded while the wallet has an overdraft limit");
pub const NOT_REFUNDABLE: Refusal = refusal(
    "not_refundable",
    "the purchase must be unused and within the refund period, or meet the \
     minimum usage and have a remaining balance",
);

/// Money that came into a wallet at once, and what is left of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lot {
    /// The caller's id, if this is a purchase that hasn't been refunded.
    pub purchase: Option<u128>,
    pub day: Day,
    /// The lot's original amount. For an imported purchase it includes what was spent before the import.
    pub amount: u128,
    /// The state's share of `amount`.
    pub subsidy: u128,
    pub rest: u128,
}

/// A wallet, as far as decisions need it.
#[derive(Clone)]
pub struct Wallet<'a> {
    chart: &'a Chart,
    id: AccountId,
    /// The number of the wallet's newest mark, or 0 if it has none.
    marks: u32,
    /// The lots that have money left, newest first.
    pub lots: Vec<Lot>,
    /// The amount that counts towards the holding cap. It includes card holds and open purchases.
    pub holding: u128,
    pub bought_this_month: u128,
    /// The callers' ids of the sales of paper to the wallet's holder. They cover at least this month.
    pub(crate) paper_sales: Vec<u128>,
    is_purchase_open: bool,
    /// The amount that open card payments hold.
    held: u128,
    may_overdraw: bool,
}

/// The newest credits of a wallet, newest first. They must have been read *before* the account: a chain in between then
/// takes the mark that a decision on them needs.
pub struct Credits<'a> {
    pub transfers: &'a [Transfer],
    /// Whether the wallet has no older credits.
    pub are_all: bool,
    /// The log time of the read.
    pub log_time: u64,
}

impl<'a> Wallet<'a> {
    /// Derives a wallet's lots, marks and purchases of this month from its credits, going from the newest to the
    /// oldest. Returns `None` if older credits are needed.
    pub fn read(chart: &'a Chart, account: &Account, credits: &Credits<'_>, today: Day) -> Option<Wallet<'a>> {
        let mut wallet = Wallet {
            chart,
            id: account.id,
            marks: 0,
            lots: Vec::new(),
            holding: (account.credits_posted.0 + account.credits_pending.0).saturating_sub(account.debits_posted.0),
            bought_this_month: 0,
            paper_sales: Vec::new(),
            is_purchase_open: false,
            held: account.debits_pending.0,
            may_overdraw: !account.limit.is_zero(),
        };

        // The part of the balance that no lot accounts for yet.
        let mut unexplained = account.credits_posted.0.saturating_sub(account.debits_posted.0);
        // The margin of a day allows for clocks that differ.
        let is_before_this_month = |credit: &Transfer| Day::at(credit.timestamp).plus_days(1).month() < today.month();
        // A post, a void or a refund is newer than its purchase, so the loop sees it first.
        let mut posted = BTreeSet::new();
        let mut voided = BTreeSet::new();
        let mut refunded = BTreeMap::new();

        for credit in credits.transfers.iter().filter(|credit| !is_foreign(credit)) {
            if credit.debit_account_id == chart.marks {
                wallet.marks = wallet.marks.max(credit.user_data_32);
                if credit.code == code::REFUND {
                    let taken_from_lot = u128::from(credit.user_data_64);
                    refunded.insert(credit.user_data_128, taken_from_lot);
                } else if credit.code == code::PAPER_SALE && !is_before_this_month(credit) {
                    wallet.paper_sales.push(credit.user_data_128);
                }
            } else if credit.flags.contains(TransferFlags::VOID_PENDING_TRANSFER) {
                voided.insert(credit.pending_id);
            } else if credit.flags.contains(TransferFlags::PENDING) {
                // This credit reserves a purchase. It counts towards the monthly limit unless it was released.
                let has_expired = credit.expires_at().is_some_and(|at| at <= credits.log_time);
                let is_open = !has_expired && !posted.contains(&credit.id) && !voided.contains(&credit.id);
                wallet.is_purchase_open |= is_open;
                if (is_open || posted.contains(&credit.id)) && Day(credit.user_data_32).month() == today.month() {
                    wallet.bought_this_month += credit.amount.0;
                }
            } else if credit.code != code::RETURN {
                posted.insert(credit.pending_id);
                let mut lot = Lot::of(credit);
                if let Some(Origin { day, amount, subsidy }) = Origin::of(chart, credit) {
                    lot = Lot { purchase: Some(credit.user_data_128), day, amount, subsidy, ..lot };
                    if day.month() == today.month() {
                        wallet.bought_this_month += amount;
                    }
                }
                // What was spent of a lot before its refund can still come back, by a cancel.
                if let Some(taken) = lot.purchase.and_then(|id| refunded.get(&id)) {
                    lot = Lot { purchase: None, rest: lot.rest - taken, ..lot };
                }
                lot.rest = lot.rest.min(unexplained);
                unexplained -= lot.rest;
                if lot.rest > 0 {
                    wallet.lots.push(lot);
                }
            }
        }

        let covers_this_month = credits.transfers.last().is_some_and(is_before_this_month);
        let is_enough = wallet.marks > 0 && unexplained == 0 && covers_this_month;
        if credits.are_all || is_enough { Some(wallet) } else { None }
    }

    /// Checks a purchase of digital vouchers, and returns the chain that reserves it.
    pub fn purchase(&self, id: u128, amount: u128, terms: &Terms, today: Day) -> Result<Vec<Transfer>, Refusal> {
        if amount < terms.purchase_minimum.into() {
            return Err(PURCHASE_MINIMUM);
        }
        self.check_cap(amount, terms)?;
        if self.bought_this_month + amount > terms.purchase_limit.into() {
            return Err(PURCHASE_LIMIT);
        }
        Ok(self.reserve(&self.chart.purchase(self.id, id, amount), terms.subsidy(amount), today))
    }

    /// Returns the chain that reserves a purchase until the bank has responded: discount, purchase, mark.
    pub(crate) fn reserve(&self, asked: &Transfer, subsidy: u128, today: Day) -> Vec<Transfer> {
        let purchase = Transfer {
            flags: TransferFlags::PENDING,
            timeout: PURCHASE_TIMEOUT,
            user_data_64: subsidy as u64,
            user_data_32: today.0,
            ..asked.clone()
        };
        chain([self.chart.discount(&purchase), purchase, self.next_mark(asked.code, asked.user_data_128)])
    }

    /// Returns the chain that refunds the rest of a purchase: check, the check's void, refund, discount, mark.
    ///
    /// The purchase must be new and unused, or used far enough. Its rest is divided between the person and the state in
    /// the proportion in which they paid. `new_id` must never have been used.
    pub fn refund(&self, id: u128, scheme: &Scheme, today: Day, new_id: TransferId) -> Result<Vec<Transfer>, Refusal> {
        // The chain's check would draw on the limit, and miss a concurrent payment.
        if self.may_overdraw {
            return Err(OVERDRAFT_LIMIT);
        }
        if self.is_purchase_open {
            return Err(IN_PROGRESS);
        }
        let index = self.lots.iter().position(|lot| lot.purchase == Some(id)).ok_or(NOT_REFUNDABLE)?;
        // A capture takes the oldest money: this lot's, once the older lots are spent. The chain's check counts holds
        // too.
        let older_lots: u128 = self.lots[index + 1..].iter().map(|lot| lot.rest).sum();
        if self.held > older_lots {
            return Err(IN_PROGRESS);
        }

        let lot = &self.lots[index];
        let chart = self.chart;
        let terms = scheme.on(lot.day);
        let used = lot.amount - lot.rest;
        let is_new = used == 0 && today <= lot.day.plus_days(terms.full_refund_days);
        if !is_new && used < terms.used_before_refund(lot.amount) {
            return Err(NOT_REFUNDABLE);
        }

        let to_person = lot.rest * (lot.amount - lot.subsidy) / lot.amount;
        let refund = chart.refund(self.id, id, to_person);
        let discount_id = chart.discount_id(refund.id);
        let discount = chart.transfer(discount_id, self.id, chart.subsidy, lot.rest - to_person, code::DISCOUNT);

        // A payment may be made at any moment, and takes the oldest money. So the chain first makes sure that this
        // lot's rest and all newer lots are still there.
        let untouched: u128 = self.lots[..=index].iter().map(|lot| lot.rest).sum();
        let check = chart.transfer(new_id, self.id, chart.payable, untouched, code::CHECK);
        let void = chart.void(&check);
        Ok(chain([
            Transfer { flags: TransferFlags::PENDING, ..check },
            void,
            refund,
            Transfer { user_data_128: id, ..discount },
            Transfer { user_data_64: lot.rest as u64, ..self.next_mark(code::REFUND, id) },
        ]))
    }

    /// Returns the chain that credits a wallet once: claim, money, mark. `new_id` must never have been used.
    pub fn credit(
        &self,
        credit: &Credit,
        terms: &Terms,
        today: Day,
        new_id: TransferId,
    ) -> Result<Vec<Transfer>, Refusal> {
        // The return of a cancelled payment may exceed the holding cap: the terminal has declined the payment, and the
        // person has got nothing for it.
        if credit.code != code::RETURN {
            self.check_cap(credit.amount, terms)?;
        }
        let operation_id = credit.claim.user_data_128;
        let money = self.chart.transfer(new_id, credit.from, self.id, credit.amount, credit.code);
        Ok(chain([
            credit.claim.clone(),
            Transfer { user_data_128: operation_id, user_data_32: today.0, ..money },
            self.next_mark(credit.code, operation_id),
        ]))
    }

    /// Returns the id of the next mark. If it exists, the wallet has changed since it was read.
    pub fn next_mark_id(&self) -> TransferId {
        self.chart.mark_id(self.id, self.marks + 1)
    }

    fn check_cap(&self, amount: u128, terms: &Terms) -> Result<(), Refusal> {
        if self.holding.saturating_add(amount) > terms.holding_cap.into() { Err(HOLDING_CAP) } else { Ok(()) }
    }

    /// Returns the wallet's next mark, which has its number in `user_data_32`. For a refund, the caller adds in
    /// `user_data_64` what is taken from the lot.
    fn next_mark(&self, code: u16, id: u128) -> Transfer {
        let mark = self.chart.transfer(self.next_mark_id(), self.chart.marks, self.id, 0, code);
        Transfer { user_data_128: id, user_data_32: self.marks + 1, ..mark }
    }
}

/// Money for a wallet that isn't bought.
pub struct Credit {
    pub from: AccountId,
    pub amount: u128,
    pub code: u16,
    /// The transfer of 0 whose existence shows that the credit was made.
    pub claim: Transfer,
}

impl Lot {
    /// Returns the lot that a credit has brought, with nothing spent.
    fn of(credit: &Transfer) -> Lot {
        Lot {
            purchase: if credit.code == code::PURCHASE { Some(credit.user_data_128) } else { None },
            day: Day(credit.user_data_32),
            amount: credit.amount.0,
            subsidy: credit.user_data_64.into(),
            rest: credit.amount.0,
        }
    }
}
