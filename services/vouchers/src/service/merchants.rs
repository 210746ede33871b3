//! What a merchant is owed, and when: the one calculation behind its page and its payouts.
//!
//! Terms
//! * A merchant has three accounts. The *digital account* holds payments from wallets, and the *paper account* redeemed
//!   paper vouchers, until they are paid out. The *debt* is what was advanced for payments that the merchant gave back.
//! * The *cap* is the most that may leave a merchant's paper account in a calendar month.
//! * *Log time* is the cluster's time as of the last entry that a replica has applied.
//! * A read's *freshness* says whether it may be stale.
//!
//! Invariants
//! * What is due on a day are the credits before its *cut-off*, less all debits so far. The cut-off is the first day
//!   whose sales are paid out later.
//! * What leaves a merchant's paper account in a calendar month is at most the cap; the rest waits.

use jangbu_client::{Account, AccountFlags, Read};

use super::{Failure, Vouchers, authorize};
use crate::{
    actor::Actor,
    bank::Bank,
    chart::Kind,
    ledger::{Freshness, Ledger, StaleRead},
    terms::Day,
};

/// A merchant's three accounts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Merchant {
    /// The account of digital sales. It also has the merchant's number and name.
    pub sales: Account,
    pub paper: Account,
    pub debt: Account,
}

/// A merchant's accounts and its next payout. Amounts are in won.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MerchantBalance {
    pub merchant: Merchant,
    /// How much more paper can be paid out in this month.
    pub paper_cap_left: u128,
    /// The day and the amount of the next payout of the sales so far. A frozen merchant has none.
    pub next_payout: Option<(Day, u128)>,
}

/// An amount of a merchant's sales for each form of voucher, in won.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Sales {
    pub digital: u128,
    pub paper: u128,
}

impl Sales {
    pub(super) fn is_zero(self) -> bool {
        self.digital == 0 && self.paper == 0
    }
}

/// What a settlement takes from a merchant's sales.
pub(super) struct Split {
    /// The part that repays the merchant's debt.
    pub(super) repaid: Sales,
    /// The part that is paid out.
    pub(super) paid: Sales,
}

/// The posted sums of an account.
#[derive(Default)]
struct Posted {
    debits: u128,
    credits: u128,
}

impl Merchant {
    /// Returns whether the merchant's payouts are withheld, because an account that they need is frozen or closed.
    pub fn is_frozen(&self) -> bool {
        let stopped = AccountFlags::FROZEN.with(AccountFlags::CLOSED);
        let cannot_repay = self.debt.flags.contains(AccountFlags::CLOSED) && self.owes() > 0;
        cannot_repay || self.sales.flags.intersects(stopped) || self.paper.flags.intersects(stopped)
    }

    /// Returns the sales that aren't paid out yet.
    pub fn unpaid(&self) -> Sales {
        let balance = |account: &Account| account.credits_posted.0.saturating_sub(account.debits_posted.0);
        Sales { digital: balance(&self.sales), paper: balance(&self.paper) }
    }

    pub fn owes(&self) -> u128 {
        self.debt.debits_posted.0.saturating_sub(self.debt.credits_posted.0)
    }

    /// Splits the sales that are due into the repayment of the merchant's debt and the payout.
    ///
    /// Digital sales repay the debt even before they are due. Cancels are deducted at once, so a merchant could
    /// otherwise keep what is due at 0, and never repay.
    pub(super) fn split(&self, due: Sales) -> Split {
        let digital = self.owes().min(self.unpaid().digital);
        let paper = (self.owes() - digital).min(due.paper);
        let repaid = Sales { digital, paper };
        let paid = Sales { digital: due.digital.saturating_sub(repaid.digital), paper: due.paper - repaid.paper };
        Split { repaid, paid }
    }
}

impl<L: Ledger, B: Bank> Vouchers<L, B> {
    /// Returns a merchant's name, which may be empty. Any actor may ask. Needs no quorum.
    pub async fn merchant_name(&self, number: u128) -> Result<String, Failure> {
        let found = self.ledger.accounts(&[self.chart.merchant(number)], Freshness::Stale).await?.value.pop();
        Ok(found.ok_or(Failure::NotFound)?.text.memo().into())
    }

    /// Reads a merchant's accounts, and forecasts its next payout. Needs no quorum.
    pub async fn merchant_balance(&self, actor: Actor, number: u128) -> Result<StaleRead<MerchantBalance>, Failure> {
        authorize_merchant(actor, number)?;
        let Read { at, value: merchant } = self.read_merchant(number, Freshness::Stale).await?;

        let today = self.today();
        let log_time = at.timestamp;
        let next_payout = self.next_payout(&merchant, today, log_time).await?;
        let paper_cap_left = self.paper_cap_left(&merchant, today, log_time, Freshness::Stale).await?;
        Ok(StaleRead::of(&at, MerchantBalance { merchant, paper_cap_left, next_payout }))
    }

    /// Reads a merchant's three accounts. Fails with `NotFound` if there is no such merchant.
    pub(super) async fn read_merchant(&self, number: u128, freshness: Freshness) -> Result<Read<Merchant>, Failure> {
        let sales = self.chart.merchant(number);
        let ids = Kind::OF_MERCHANT.map(|kind| kind.beside(sales));
        let Read { at, value: found } = self.ledger.accounts(&ids, freshness).await?;
        match ids.map(|id| found.iter().find(|account| account.id == id).cloned()) {
            [Some(sales), Some(paper), Some(debt)] => Ok(Read { at, value: Merchant { sales, paper, debt } }),
            [None, ..] => Err(Failure::NotFound),
            _ => Err(Failure::Unexpected(format!("merchant {number} is missing an account: run `setup` again"))),
        }
    }

    /// Returns the first day from today on which some of the sales so far are paid out, and that payout's amount.
    async fn next_payout(
        &self,
        merchant: &Merchant,
        today: Day,
        log_time: u64,
    ) -> Result<Option<(Day, u128)>, Failure> {
        if merchant.is_frozen() {
            return Ok(None);
        }
        let mut day = today;
        while day <= self.scheme.payout_day(today) {
            let due = self.due(merchant, day, log_time, Freshness::Stale).await?;
            let paid = merchant.split(due).paid;
            if !paid.is_zero() {
                return Ok(Some((day, paid.digital + paid.paper)));
            }
            day = day.plus_days(1);
        }
        Ok(None)
    }

    /// Returns the sales that are due on a day, before the debt is deducted. Nothing is due unless it is a payout day.
    /// `log_time` must be no earlier than the read of the merchant's accounts.
    pub(super) async fn due(
        &self,
        merchant: &Merchant,
        day: Day,
        log_time: u64,
        freshness: Freshness,
    ) -> Result<Sales, Failure> {
        let Some(cut_off) = self.scheme.cut_off(day) else { return Ok(Sales::default()) };

        let mut due = merchant.unpaid();
        for (amount, account) in [(&mut due.digital, &merchant.sales), (&mut due.paper, &merchant.paper)] {
            if *amount > 0 {
                let at_cut_off = self.posted_before(account, cut_off, log_time, freshness).await?;
                *amount = at_cut_off.credits.saturating_sub(account.debits_posted.0).min(*amount);
            }
        }
        if due.paper > 0 {
            due.paper = due.paper.min(self.paper_cap_left(merchant, day, log_time, freshness).await?);
        }
        Ok(due)
    }

    /// Returns how much more may leave a merchant's paper account in the month of `day`.
    async fn paper_cap_left(
        &self,
        merchant: &Merchant,
        day: Day,
        log_time: u64,
        freshness: Freshness,
    ) -> Result<u128, Failure> {
        let cap = u128::from(self.scheme.on(day).paper_payout_cap);
        let debits = merchant.paper.debits_posted.0;
        if debits == 0 {
            return Ok(cap);
        }
        let earlier = self.posted_before(&merchant.paper, day.first_of_month(), log_time, freshness).await?;
        let debits_in_month = debits.saturating_sub(earlier.debits);
        Ok(cap.saturating_sub(debits_in_month))
    }

    /// Returns an account's posted sums at the start of a day, or its present sums if the log hasn't reached that day.
    async fn posted_before(
        &self,
        account: &Account,
        day: Day,
        log_time: u64,
        freshness: Freshness,
    ) -> Result<Posted, Failure> {
        if day.start() > log_time {
            return Ok(Posted { debits: account.debits_posted.0, credits: account.credits_posted.0 });
        }
        match self.ledger.balance_at(account.id, day.start() - 1, freshness).await? {
            Some(balance) => Ok(Posted { debits: balance.debits_posted.0, credits: balance.credits_posted.0 }),
            None => Ok(Posted::default()),
        }
    }
}

pub(crate) fn authorize_merchant(actor: Actor, number: u128) -> Result<(), Failure> {
    let is_allowed = actor == Actor::Merchant(number) || actor == Actor::Operator;
    authorize(is_allowed, "only the merchant or the operator can read a merchant's accounts")
}
