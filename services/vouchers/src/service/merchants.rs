//! What a merchant is owed, and when: the one calculation behind its page and its payouts.
//!
//! Invariants
//! * What is due on a day are the credits up to that day's cut-off, less all debits so far.
//! * What leaves a merchant's paper account in a calendar month is at most the cap; the rest waits.

use jangbu_client::{Account, AccountFlags};

use super::{Failure, Vouchers, authorize};
use crate::{
    actor::Actor,
    bank::Bank,
    chart::Kind,
    ledger::{Freshness, Ledger},
    statement::Aged,
    terms::Day,
};

/// A merchant's three accounts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Merchant {
    /// Has its number and its name.
    pub sales: Account,
    pub paper: Account,
    pub debt: Account,
}

/// Amounts are in won.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MerchantBalance {
    pub merchant: Merchant,
    /// For this month.
    pub paper_cap_left: u128,
    /// The first day with a payout of the sales so far, and its amount. `None` also while the merchant is frozen.
    pub next_payout: Option<(Day, u128)>,
}

impl Merchant {
    /// Finds the accounts of a merchant among others.
    pub(super) fn among(sales: &Account, find: impl Fn(Kind) -> Option<Account>) -> Result<Merchant, Failure> {
        let lacks =
            || Failure::Unexpected(format!("merchant {} lacks an account: repeat `setup`", sales.user_data_128));
        let [sales, paper, debt] = Kind::OF_MERCHANT.map(|kind| find(kind).ok_or_else(lacks));
        Ok(Merchant { sales: sales?, paper: paper?, debt: debt? })
    }

    /// Whether it isn't paid out.
    pub fn is_frozen(&self) -> bool {
        let stopped = AccountFlags::FROZEN.with(AccountFlags::CLOSED);
        let cannot_repay = self.debt.flags.contains(AccountFlags::CLOSED) && self.owes() > 0;
        cannot_repay || [&self.sales, &self.paper].iter().any(|it| it.flags.intersects(stopped))
    }

    /// Its digital and its paper sales that aren't paid out yet.
    pub fn unpaid(&self) -> [u128; 2] {
        [&self.sales, &self.paper].map(|it| it.credits_posted.0.saturating_sub(it.debits_posted.0))
    }

    pub fn owes(&self) -> u128 {
        self.debt.debits_posted.0.saturating_sub(self.debt.credits_posted.0)
    }

    /// Returns what a settlement takes from its digital and from its paper sales, each as the repayment and the payout.
    ///
    /// Digital sales repay the debt before they are due: cancels are deducted at once, so a merchant can keep what is due at 0.
    pub(super) fn repaid_and_paid(&self, due: [u128; 2]) -> [(u128, u128); 2] {
        let digital = self.owes().min(self.unpaid()[0]);
        let paper = (self.owes() - digital).min(due[1]);
        [(digital, due[0].saturating_sub(digital)), (paper, due[1] - paper)]
    }
}

impl<L: Ledger, B: Bank> Vouchers<L, B> {
    /// Returns a merchant's name, which may be empty. Any actor may ask. Needs no quorum.
    pub async fn merchant_name(&self, number: u128) -> Result<String, Failure> {
        let found = self.ledger.balances(&[self.chart.merchant(number)]).await?.value.pop();
        Ok(found.ok_or(Failure::NotFound)?.text.memo().into())
    }

    /// Needs no quorum.
    pub async fn merchant_balance(&self, actor: Actor, number: u128) -> Result<Aged<MerchantBalance>, Failure> {
        authorize_merchant(actor, number)?;
        let id = self.chart.merchant(number);
        let read = self.ledger.balances(&Kind::OF_MERCHANT.map(|kind| kind.beside(id))).await?;
        let find = |kind: Kind| read.value.iter().find(|it| it.id == kind.beside(id)).cloned();
        let merchant = Merchant::among(&find(Kind::Merchant).ok_or(Failure::NotFound)?, find)?;
        let (today, log_time) = (self.today(), read.at.timestamp);
        let (mut day, mut next_payout) = (today, None);
        while next_payout.is_none() && !merchant.is_frozen() && day <= self.scheme.payout_day(today) {
            let due = self.due(&merchant, day, log_time, Freshness::Stale).await?;
            let [(_, digital), (_, paper)] = merchant.repaid_and_paid(due);
            next_payout = Some((day, digital + paper)).filter(|it| it.1 > 0);
            day = day.plus_days(1);
        }
        let paper_cap_left = self.paper_cap_left(&merchant, today, log_time, Freshness::Stale).await?;
        Ok(Aged::of(&read.at, MerchantBalance { merchant, paper_cap_left, next_payout }))
    }

    /// The digital and the paper sales that are due on a day, before the debt is deducted. `log_time`: no earlier than the accounts' read.
    pub(super) async fn due(
        &self,
        merchant: &Merchant,
        day: Day,
        log_time: u64,
        freshness: Freshness,
    ) -> Result<[u128; 2], Failure> {
        let (mut due, Some(cut_off)) = (merchant.unpaid(), self.scheme.cut_off(day)) else { return Ok([0, 0]) };
        for (due, account) in due.iter_mut().zip([&merchant.sales, &merchant.paper]).filter(|(due, _)| **due > 0) {
            let [_, credits] = self.posted_before(account, cut_off, log_time, freshness).await?;
            *due = credits.saturating_sub(account.debits_posted.0).min(*due);
        }
        if due[1] > 0 {
            due[1] = due[1].min(self.paper_cap_left(merchant, day, log_time, freshness).await?);
        }
        Ok(due)
    }

    async fn paper_cap_left(
        &self,
        merchant: &Merchant,
        day: Day,
        log_time: u64,
        freshness: Freshness,
    ) -> Result<u128, Failure> {
        let (cap, debits) = (u128::from(self.scheme.on(day).paper_payout_cap), merchant.paper.debits_posted.0);
        if debits == 0 {
            return Ok(cap);
        }
        let [earlier, _] = self.posted_before(&merchant.paper, day.first_of_month(), log_time, freshness).await?;
        Ok(cap.saturating_sub(debits.saturating_sub(earlier)))
    }

    /// An account's posted debits and credits when a day began.
    async fn posted_before(
        &self,
        account: &Account,
        day: Day,
        log_time: u64,
        freshness: Freshness,
    ) -> Result<[u128; 2], Failure> {
        if day.start() > log_time {
            return Ok([account.debits_posted.0, account.credits_posted.0]);
        }
        let found = self.ledger.balance_at(account.id, day.start() - 1, freshness).await?;
        Ok(found.map_or([0, 0], |it| [it.debits_posted.0, it.credits_posted.0]))
    }
}

pub(crate) fn authorize_merchant(actor: Actor, number: u128) -> Result<(), Failure> {
    let is_allowed = actor == Actor::Merchant(number) || actor == Actor::Operator;
    authorize(is_allowed, "only the merchant or the operator reads a merchant's accounts")
}
