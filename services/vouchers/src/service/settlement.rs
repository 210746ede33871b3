//! Settlement: pays the merchants what is due, by one file for each payout day, and books the bank's answer.
//!
//! ```text
//! merchant ──payout──► settling ──paid──► trust
//!    │  ▲                 │
//!    │  └────rejected─────┘
//!    └──repayment──► its debt
//! ```
//!
//! A day's run gives each merchant one transaction: a payout, or a void if nothing is paid. Both are final, so a
//! repeated or concurrent run changes nothing, and reads the same file back from the ledger.
//!
//! Terms
//! * A merchant has three accounts. The *digital account* holds payments from wallets, and the *paper account* redeemed
//!   paper vouchers, until they are paid out. The *debt* is what was advanced for payments that the merchant gave back.
//! * The *cap* is the most that may leave a merchant's paper account in a calendar month.
//! * The *settling account* holds the payouts that the bank hasn't answered yet.
//! * The *trust account* stands for the scheme's money at the bank.
//!
//! Invariants
//! * A day's run covers exactly the merchants that existed when it began. So every file of a day is the same.
//! * A day is begun only on that day, by the cluster's clock, and when the one before it is finished.
//! * A payout is answered once.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use jangbu_client::{
    Account, Amount, Condition, QueryFilter, QueryFilterFlags, Read, Requirement, Selection, Step, StepKind,
    StepStatus as Status, TransactionState,
};

use super::{
    AT_ONCE, Failure, Vouchers,
    booking::{CLOSED, FROZEN, failure_of, first_leg, require_booked},
    merchants::Split,
};
use crate::{
    actor::Actor,
    bank::{
        Bank,
        file::{PayoutFile, Record, Row},
    },
    chart::{Kind, code},
    ledger::{Freshness, Ledger},
    rules::{Refusal, refusal},
    terms::Day,
    transaction::{Memo, id_of, item, number_of, operation},
};

/// The number of merchants between two reports of progress.
const MERCHANTS_PAGE: u32 = 250;
/// The reference of the steps that begin and finish the days' runs.
const RUNS: &str = "settlements";

const NOTHING_DUE: Refusal = refusal("nothing_due", "no sales are due");

/// What `book_answer` has done, in rows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize)]
pub struct Booked {
    pub paid: usize,
    pub rejected: usize,
    pub booked_before: usize,
}

/// What a run has done for one page of merchants.
#[derive(Debug, Clone, Default)]
pub struct Progress {
    pub merchants: usize,
    /// The numbers of the merchants whose unpaid sales wait for a later day, because they are frozen or closed, or
    /// kept cancelling sales during the run.
    pub withheld: Vec<u128>,
}

impl<L: Ledger, B: Bank> Vouchers<L, B> {
    /// Settles today, or finishes an earlier day, and returns that day's file. `progress` is called after each page of
    /// merchants, unless the day was finished before.
    pub async fn settle(&self, day: Day, mut progress: impl FnMut(Progress)) -> Result<PayoutFile, Failure> {
        let id = self.chart.id(operation::SETTLEMENT, day.0.into(), &[]);
        let run = self.find(&id).await?;
        let began_at = match run.as_ref().and_then(first_leg) {
            Some(hold) => hold.timestamp,
            None => self.begin_run(&id, day).await?,
        };

        if run.is_none_or(|run| run.state == TransactionState::Held) {
            let mut filter = QueryFilter {
                ledger: self.chart.ledger,
                code: Kind::Merchant as u16,
                timestamp_max: began_at,
                limit: MERCHANTS_PAGE,
                ..QueryFilter::default()
            };
            loop {
                let merchants = self.ledger.query_accounts(&filter, Freshness::Linearizable).await?;
                let payouts = stream::iter(&merchants).map(|sales| self.pay_merchant(sales, day));
                let withheld =
                    payouts.buffered(AT_ONCE).try_filter_map(async |number| Ok(number)).try_collect().await?;
                progress(Progress { merchants: merchants.len(), withheld });
                let Some(last) = merchants.last() else { break };
                filter.timestamp_min = last.timestamp + 1;
            }
            let finish = self.steps.with_text(Memo::default().text(RUNS)).capture(&id, Selection::All)?;
            require_booked(&self.insist_on(Actor::Operator, vec![finish]).await?)?;
        }
        self.payout_file(day).await
    }

    /// Begins a day's run with a hold of 0, unless another process was faster. Returns the hold's timestamp.
    async fn begin_run(&self, id: &str, day: Day) -> Result<u64, Failure> {
        let runs = self.find_all(QueryFilter { flags: QueryFilterFlags::REVERSED, ..self.by_reference(RUNS) }).await?;
        if let Some(newest) = runs.first()
            && newest.text.leg().is_some_and(|leg| leg.step == StepKind::Hold)
            && number_of(newest) < day.0.into()
        {
            let earlier = Day(number_of(newest) as u32);
            return Err(Failure::Declined(format!(
                "the settlement for {earlier} is unfinished: run the command with --day {earlier}"
            )));
        }
        self.check_payout_day(day).await?;

        let begin = self.steps.with_text(Memo::default().text(RUNS)).with_legs().hold(id, [self.chart.record()], 0)?;
        let result = self.insist_on(Actor::Operator, vec![begin]).await?;
        require_booked(&result)?;
        Ok(result.legs[0].timestamp)
    }

    /// Fails unless `day` is today by the cluster's clock, and is a payout day.
    async fn check_payout_day(&self, day: Day) -> Result<(), Failure> {
        let today = self.ledger_today().await?;
        let reason = if day > today {
            format!("{day} is in the future: today is {today} in Korea")
        } else if day < today {
            format!("nothing was settled on {day}; the next settlement will pay the amounts that were due that day")
        } else if self.scheme.cut_off(day).is_none() {
            format!("{day} is not a business day; its sales are paid out on {}", self.scheme.payout_day(day))
        } else {
            return Ok(());
        };
        Err(Failure::Declined(reason))
    }

    /// Books a merchant's payout of a day, or voids it if nothing can be paid. Returns the merchant's number if
    /// its sales are withheld.
    async fn pay_merchant(&self, sales: &Account, day: Day) -> Result<Option<u128>, Failure> {
        let number = sales.user_data_128;
        if sales.id != self.chart.merchant(number) {
            return Err(Failure::Unexpected(format!(
                "account {} has the merchant account code, but its id doesn't match the merchant",
                sales.id
            )));
        }
        let id = self.payout_id(number, day);
        // Both mean that a cancel has taken money from the merchant after the plan was made.
        let conflicts = [Status::AboveMaxDebits, Status::SourcesInsufficient];
        let failure = match self.insist(Actor::Operator, &conflicts, || self.plan_payout(&id, number, day)).await {
            // The merchant was paid, or an earlier run has voided the payout.
            Ok(result) if result.state.is_some() => return Ok(None),
            Ok(result) => failure_of(&result),
            Err(failure) => failure,
        };
        let is_withheld = match failure {
            Failure::Refused(NOTHING_DUE) => false,
            // A merchant that cancels sales without pause must delay only its own payout.
            Failure::Refused(_) | Failure::Contended => true,
            failure => return Err(failure),
        };

        let void = self.insist_on(Actor::Operator, vec![self.steps.void(&id)?]).await?;
        match void.state {
            Some(TransactionState::Voided) if is_withheld => Ok(Some(number)),
            Some(_) => Ok(None),
            None => Err(failure_of(&void)),
        }
    }

    /// Plans a merchant's repayments and payouts of a day. Blocks on a quorum.
    async fn plan_payout(&self, id: &str, number: u128, day: Day) -> Result<Vec<Step>, Failure> {
        let Read { at, value: merchant } = self.read_merchant(number, Freshness::Linearizable).await?;
        if merchant.is_frozen() && !merchant.unpaid().is_zero() {
            return Err(FROZEN.into());
        }
        let due = self.due(&merchant, day, at.timestamp, Freshness::Linearizable).await?;
        let Split { repaid, paid } = merchant.split(due);
        if repaid.is_zero() && paid.is_zero() {
            return Err(NOTHING_DUE.into());
        }

        let mut items = Vec::new();
        let mut conditions = Vec::new();
        let digital = ("digital", &merchant.sales, repaid.digital, paid.digital);
        let paper = ("paper", &merchant.paper, repaid.paper, paid.paper);
        for (form, account, repaid, paid) in [digital, paper] {
            if repaid > 0 {
                items.push(item(&format!("{form}-debt"), repaid, code::REPAYMENT, account.id, merchant.debt.id));
            }
            // Even an item of 0 debits its account, so a freeze of either account stops the whole payout.
            items.push(item(form, paid, code::PAYOUT, account.id, self.chart.settling));
            // A cancel since the read has lowered what is due. New sales haven't, so `unchanged` would be too strict.
            let debits = Amount(account.debits_posted.0 + account.debits_pending.0 + repaid + paid);
            conditions.push(Condition::new(account.id, Requirement::MaxDebits(debits)));
        }
        // If a cancel has emptied an account, the ledger then reports a conflict, and `insist` plans again.
        for source in items.iter_mut().flat_map(|item| &mut item.sources) {
            source.up_to_balance = true;
        }
        let text = Memo { customer: number, ..Memo::default() }.text(&format!("payouts:{day}"));
        Ok(vec![self.steps.with_text(text).with_conditions(conditions).pay(id, items)?])
    }

    /// Reads a day's payouts back from the ledger, ordered by merchant. Blocks on a quorum.
    async fn payout_file(&self, day: Day) -> Result<PayoutFile, Failure> {
        let filter = QueryFilter { code: code::PAYOUT, ..self.by_reference(&format!("payouts:{day}")) };
        let mut rows = Vec::new();
        for payout in self.find_all(filter).await? {
            let merchant = Memo::of(&payout).customer;
            if !payout.amount.is_zero() && id_of(&payout) == self.payout_id(merchant, day) {
                let id = self.chart.bank_id(id_of(&payout), payout.debit_account_id);
                rows.push(Row { record: Record::Payout, id, merchant, amount: payout.amount.0 });
            }
        }
        rows.sort_by_key(|row| row.merchant);
        Ok(PayoutFile { day, rows })
    }

    fn payout_id(&self, merchant: u128, day: Day) -> String {
        self.chart.id(operation::PAYOUT, day.0.into(), &[self.chart.merchant(merchant)])
    }

    /// Returns the sum of all payouts whose answer isn't booked.
    pub async fn unanswered(&self) -> Result<u128, Failure> {
        let settling = self.ledger.accounts(&[self.chart.settling], Freshness::Linearizable).await?.value;
        Ok(settling.iter().map(|account| account.credits_posted.0.saturating_sub(account.debits_posted.0)).sum())
    }

    /// Books the bank's answer: a paid amount leaves the trust account, a rejected one returns to its merchant. Books
    /// nothing if a row isn't a payout of that day, or was answered otherwise before. Fails after all other rows if a
    /// rejected payout can't return to its merchant. May be repeated.
    pub async fn book_answer(&self, answer: &PayoutFile) -> Result<Booked, Failure> {
        let reference = format!("answers:{}", answer.day);
        let new = self.unbooked_rows(answer, &reference).await?;
        let mut booked = Booked { booked_before: answer.rows.len() - new.len(), ..Booked::default() };

        let mut closed = BTreeSet::new();
        let bookings = stream::iter(&new).map(async |row| (row, self.book_row(row, &reference).await));
        let mut results = bookings.buffered(AT_ONCE);
        while let Some((row, result)) = results.next().await {
            match result {
                Ok(Status::Created) if row.record == Record::Paid => booked.paid += 1,
                Ok(Status::Created) => booked.rejected += 1,
                Ok(Status::Exists) => booked.booked_before += 1,
                Ok(_) => {
                    return Err(Failure::Unexpected(format!("payout {} already has the opposite response", row.id)));
                }
                Err(Failure::Refused(CLOSED)) => _ = closed.insert(row.merchant),
                Err(failure) => return Err(failure.partly_done()),
            }
        }

        if !closed.is_empty() {
            return Err(Failure::Declined(format!(
                "the rejected payouts for merchants {closed:?} weren't booked because their accounts are closed; all \
                 other rows were booked. Reopen the accounts, then book the response again"
            )));
        }
        Ok(booked)
    }

    /// Checks each row of the bank's answer against the ledger, and returns the rows that aren't booked yet.
    async fn unbooked_rows(&self, answer: &PayoutFile, reference: &str) -> Result<Vec<Row>, Failure> {
        let payouts = self.payout_file(answer.day).await?.rows;
        let payouts: BTreeMap<u128, Row> = payouts.into_iter().map(|row| (row.id, row)).collect();
        let answers = self.find_all(self.by_reference(reference)).await?;
        let is_paid: BTreeMap<&str, bool> =
            answers.iter().map(|leg| (id_of(leg), leg.code == code::PAYOUT_PAID)).collect();

        let mut unbooked = Vec::new();
        for row in &answer.rows {
            let declined = |why: &str| Err(Failure::Declined(format!("id {}: {why}; nothing was booked", row.id)));
            if payouts.get(&row.id) != Some(&Row { record: Record::Payout, ..*row }) {
                return declined("no payout on that day has this id, merchant and amount");
            }
            if row.record == Record::Payout {
                return declined("record must be paid or rejected");
            }
            match is_paid.get(self.answer_id(row).as_str()) {
                None => unbooked.push(*row),
                Some(was_paid) if *was_paid == (row.record == Record::Paid) => {}
                Some(_) => return declined("the opposite response has already been booked"),
            }
        }
        Ok(unbooked)
    }

    /// Books one row of the bank's answer, and returns the status of the booked step. Blocks on a quorum.
    async fn book_row(&self, row: &Row, reference: &str) -> Result<Status, Failure> {
        // A rejected payout goes to the merchant's digital account, even if it came from the paper account. It has
        // counted towards the cap once, and would count again if it left the paper account a second time.
        let (to, code) = match row.record {
            Record::Paid => (self.chart.trust, code::PAYOUT_PAID),
            _ => (self.chart.merchant(row.merchant), code::PAYOUT_REJECTED),
        };
        let money = [item("payout", row.amount, code, self.chart.settling, to)];
        let step = self.steps.with_text(Memo::default().text(reference)).pay(&self.answer_id(row), money)?;
        let result = self.insist_on(Actor::Operator, vec![step]).await?;
        require_booked(&result).map(|_| result.status)
    }

    fn answer_id(&self, row: &Row) -> String {
        self.chart.id(operation::ANSWER, row.id, &[])
    }
}
