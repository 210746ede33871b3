//! Settlement: pays the merchants what is due, by one file for each payout day, and books the bank's answer.
//!
//! ```text
//! merchant ──payout──► settling ──paid──► trust
//!    │  ▲                 │
//!    │  └────rejected─────┘
//!    └──repayment──► its debt
//! ```
//!
//! A day's run is a series of *batches*. Each is one chain: a mark with the next number of all batches ever, and the payouts of the
//! next merchants. Of two runs one gets the number, and the other reads its mark and continues behind it. The file is read back from the
//! ledger after the last batch.
//!
//! Invariants
//! * No payout is added to a day after its last batch. So every file of a day is the same.
//! * A day is begun only on that day, by the cluster's clock, and when the one before it is finished.
//! * A payout is answered once.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use jangbu_client::{
    Account, AccountFilter, AccountFilterFlags, AccountId, CreateTransferStatus as Status, QueryFilter, Transfer,
    TransferFlags, TransferId,
};

use super::{AT_ONCE, Failure, PAGE, Vouchers, is_closed, is_taken, merchants::Merchant};
use crate::{
    bank::{
        Bank,
        file::{PayoutFile, Record, Row},
    },
    chart::{Kind, chain, code},
    ledger::{Freshness, Ledger},
    terms::Day,
};

/// Each has at most four transfers. A larger chain would delay the payments behind it.
const MERCHANTS_PER_BATCH: u32 = 250;
/// The cursor of a day's last batch.
const FINISHED: u64 = u64::MAX;

/// What `book_answer` has done, in rows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize)]
pub struct Booked {
    pub paid: usize,
    pub rejected: usize,
    pub booked_before: usize,
}

/// What a batch has done, in merchants.
#[derive(Debug, Clone, Copy, Default)]
pub struct Progress {
    pub merchants: usize,
    /// Those that have unpaid sales, and are frozen or closed.
    pub withheld: usize,
}

/// The mark of a batch.
#[derive(Clone, Copy)]
struct Batch {
    number: u128,
    day: Day,
    /// The timestamp of the last merchant's account that is settled, or `FINISHED`.
    cursor: u64,
    at: u64,
}

impl<L: Ledger, B: Bank> Vouchers<L, B> {
    /// Settles today, or finishes an earlier day, and returns that day's file. `progress` is called after each batch.
    pub async fn settle(&self, day: Day, mut progress: impl FnMut(Progress)) -> Result<PayoutFile, Failure> {
        // Each round ends with a new batch, this run's or another's.
        loop {
            let (number, cursor) = match self.last_batch(Day(0)).await?.0 {
                Some(last) if last.day > day || (last.day, last.cursor) == (day, FINISHED) => break,
                Some(last) if last.day == day => (last.number + 1, last.cursor),
                Some(last) if last.cursor != FINISHED => {
                    let day = last.day;
                    return Err(Failure::Declined(format!(
                        "the settlement of {day} is unfinished: run it with --day {day}"
                    )));
                }
                last => {
                    self.check_payout_day(day).await?;
                    (last.map_or(1, |last| last.number + 1), 0)
                }
            };
            progress(self.pay_batch(Batch { number, day, cursor, at: 0 }).await?);
        }
        self.payout_file(day).await
    }

    async fn check_payout_day(&self, day: Day) -> Result<(), Failure> {
        let today = self.ledger_today().await?;
        Err(Failure::Declined(match self.scheme.cut_off(day) {
            _ if day > today => format!("{day} hasn't begun: it is {today} in Korea"),
            _ if day < today => format!("nothing was settled on {day}; the next settlement pays what was due then"),
            None => format!("{day} is no business day; its sales are paid out on {}", self.scheme.payout_day(day)),
            Some(_) => return Ok(()),
        }))
    }

    /// Returns the newest batch of a day, or with `Day(0)` of all days, and the log time.
    async fn last_batch(&self, day: Day) -> Result<(Option<Batch>, u64), Failure> {
        let flags = AccountFilterFlags::DEBITS.with(AccountFilterFlags::REVERSED);
        let mut filter = AccountFilter {
            account_id: self.chart.batches,
            user_data_32: day.0,
            flags,
            limit: 16,
            ..Default::default()
        };
        loop {
            let read = self.ledger.account_transfers(&filter).await?;
            // The account also has guards, and may have freezes.
            let mark = read.value.items.iter().find(|it| it.id == self.chart.batch_id(it.user_data_128));
            let batch = mark.map(|it| Batch {
                number: it.user_data_128,
                day: Day(it.user_data_32),
                cursor: it.user_data_64,
                at: it.timestamp,
            });
            match read.value.next_account_filter(&filter) {
                Some(older) if batch.is_none() => filter = older,
                _ => return Ok((batch, read.at.timestamp)),
            }
        }
    }

    /// Pays the merchants after the batch's cursor, unless another run takes its number.
    async fn pay_batch(&self, batch: Batch) -> Result<Progress, Failure> {
        let (chart, limit, timestamp_min) = (&self.chart, MERCHANTS_PER_BATCH, batch.cursor + 1);
        let filter = QueryFilter {
            ledger: chart.ledger,
            code: Kind::Merchant as u16,
            timestamp_min,
            limit,
            ..Default::default()
        };
        let page = self.ledger.query_accounts(&filter).await?;
        let merchants = self.merchants(&page.value).await?;
        let withheld = merchants.iter().filter(|it| it.is_frozen() && it.unpaid() != [0, 0]).count();
        let log_time = self.last_batch(Day(0)).await?.1;
        let payouts = stream::iter(&merchants).map(|merchant| self.payouts(merchant, batch.day, log_time));
        let mut payouts: Vec<Transfer> = payouts.buffered(AT_ONCE).try_concat().await?;
        let mark = Transfer {
            user_data_128: batch.number,
            user_data_64: page.value.last().map_or(FINISHED, |last| last.timestamp),
            user_data_32: batch.day.0,
            ..chart.transfer(chart.batch_id(batch.number), chart.batches, chart.settling, 0, code::BATCH)
        };
        loop {
            let transfers = chain([&[self.guard(&mark), mark.clone()], &payouts[..]].concat());
            match self.create_chain(&transfers).await? {
                Ok(()) | Err((0, Status::Exists)) => return Ok(Progress { merchants: merchants.len(), withheld }),
                Err((1, status)) if is_taken(status) => return Ok(Progress::default()),
                // The merchant was frozen since it was read, which has burnt the id of this day's payout.
                Err((index @ 2.., status))
                    if is_closed(status) || matches!(status, Status::DebitAccountFrozen | Status::IdAlreadyFailed) =>
                {
                    payouts.retain(|it| it.user_data_128 != transfers[index].user_data_128);
                }
                Err((index, status)) => return Err(Failure::unexpected(&transfers[index], status)),
            }
        }
    }

    /// Reads all accounts of these merchants. Blocks on a quorum.
    async fn merchants(&self, listed: &[Account]) -> Result<Vec<Merchant>, Failure> {
        if let Some(other) = listed.iter().find(|it| it.id != self.chart.merchant(it.user_data_128)) {
            return Err(Failure::Unexpected(format!("account {} has a merchant's code, and not its id", other.id)));
        }
        let ids: Vec<AccountId> =
            listed.iter().flat_map(|it| Kind::OF_MERCHANT.map(|kind| kind.beside(it.id))).collect();
        let found = if ids.is_empty() { Vec::new() } else { self.ledger.accounts(&ids).await? };
        let found: BTreeMap<AccountId, Account> = found.into_iter().map(|it| (it.id, it)).collect();
        listed.iter().map(|it| Merchant::among(it, |kind| found.get(&kind.beside(it.id)).cloned())).collect()
    }

    /// A merchant's transfers of a day. They debit both its accounts, if need be by 0, so that a freeze of either stops them.
    async fn payouts(&self, merchant: &Merchant, day: Day, log_time: u64) -> Result<Vec<Transfer>, Failure> {
        if merchant.is_frozen() {
            return Ok(Vec::new());
        }
        let amounts = merchant.repaid_and_paid(self.due(merchant, day, log_time, Freshness::Linearizable).await?);
        if amounts == [(0, 0); 2] {
            return Ok(Vec::new());
        }
        let (chart, mut transfers) = (&self.chart, Vec::new());
        for (from, (repaid, paid)) in [merchant.sales.id, merchant.paper.id].into_iter().zip(amounts) {
            let repayment =
                chart.transfer(chart.repayment_id(from, day), from, merchant.debt.id, repaid, code::REPAYMENT);
            transfers.extend((repaid > 0).then_some(repayment));
            transfers.push(chart.transfer(chart.payout_id(from, day), from, chart.settling, paid, code::PAYOUT));
        }
        // Balancing: a merchant's cancel after the read lowers its payout, and doesn't fail the batch of the others.
        let (flags, user_data_128) = (TransferFlags::BALANCING_DEBIT, merchant.sales.user_data_128);
        Ok(transfers.into_iter().map(|it| Transfer { flags, user_data_128, user_data_32: day.0, ..it }).collect())
    }

    async fn payout_file(&self, day: Day) -> Result<PayoutFile, Failure> {
        let last = self.last_batch(day).await?.0;
        let last = last.ok_or_else(|| Failure::Declined(format!("nothing was settled on {day}")))?;
        let mut filter = Some(AccountFilter {
            account_id: self.chart.settling,
            timestamp_min: day.start(),
            timestamp_max: last.at,
            flags: AccountFilterFlags::CREDITS,
            limit: PAGE,
            ..AccountFilter::default()
        });
        let mut rows = Vec::new();
        while let Some(page) = self.next_page(&mut filter).await? {
            rows.extend(page.iter().filter(|it| self.is_payout(it, day)).map(row));
        }
        Ok(PayoutFile { day, rows })
    }

    /// The sum of all payouts whose answer isn't booked.
    pub async fn unanswered(&self) -> Result<u128, Failure> {
        let settling = self.ledger.accounts(&[self.chart.settling]).await?;
        Ok(settling.iter().map(|it| it.credits_posted.0.saturating_sub(it.debits_posted.0)).sum())
    }

    fn is_payout(&self, transfer: &Transfer, day: Day) -> bool {
        transfer.id == self.chart.payout_id(transfer.debit_account_id, day) && !transfer.amount.is_zero()
    }

    /// Books the bank's answer: a paid amount leaves the trust account, a rejected one returns to its merchant. Books nothing if a row
    /// isn't a payout of that day, or was answered otherwise before. Fails after all other rows if a rejected payout
    /// can't return to its merchant. May be repeated.
    pub async fn book_answer(&self, answer: &PayoutFile) -> Result<Booked, Failure> {
        let (mut new, mut booked) = (Vec::new(), Booked::default());
        for (rows, first_line) in answer.rows.chunks(PAGE as usize).zip((2..).step_by(PAGE as usize)) {
            let ids = rows.iter().flat_map(|it| [TransferId(it.id), self.chart.answer_id(TransferId(it.id))]);
            let found = self.ledger.transfers(&ids.collect::<Vec<_>>()).await?.value;
            let found: BTreeMap<TransferId, Transfer> = found.into_iter().map(|it| (it.id, it)).collect();
            for (answered, line) in rows.iter().zip(first_line..) {
                let declined = |why: &str| Failure::Declined(format!("line {line}: {why}; nothing was booked"));
                let is_it = |it: &&Transfer| {
                    self.is_payout(it, answer.day) && Row { record: answered.record, ..row(it) } == *answered
                };
                let payout = found.get(&TransferId(answered.id)).filter(is_it);
                let payout =
                    payout.ok_or_else(|| declined("no payout of that day has this id, merchant and amount"))?;
                let (to, code) = match answered.record {
                    Record::Paid => (self.chart.trust, code::PAYOUT_PAID),
                    // Also paper, which has passed its cap.
                    Record::Rejected => (Kind::Merchant.beside(payout.debit_account_id), code::PAYOUT_REJECTED),
                    Record::Payout => return Err(declined("record must be paid or rejected")),
                };
                let transfer = self.chart.transfer(
                    self.chart.answer_id(payout.id),
                    self.chart.settling,
                    to,
                    answered.amount,
                    code,
                );
                match found.get(&transfer.id) {
                    Some(before) if before.code == code => booked.booked_before += 1,
                    Some(_) => return Err(declined("the opposite answer was booked before")),
                    None => new.push(Transfer { user_data_128: answered.merchant, ..transfer }),
                }
            }
        }
        let mut closed = BTreeSet::new();
        let mut statuses = stream::iter(&new).map(async |it| (it, self.create_guarded(it).await)).buffered(AT_ONCE);
        while let Some((transfer, status)) = statuses.next().await {
            match status.map_err(Failure::partly_done)? {
                Status::Created if transfer.code == code::PAYOUT_PAID => booked.paid += 1,
                Status::Created => booked.rejected += 1,
                Status::Exists => booked.booked_before += 1,
                Status::CreditAccountAlreadyClosed if transfer.code == code::PAYOUT_REJECTED => {
                    closed.insert(transfer.user_data_128);
                }
                status => return Err(Failure::unexpected(transfer, status)),
            }
        }
        if !closed.is_empty() {
            return Err(Failure::Declined(format!(
                "the rejected payouts of the merchants {closed:?} aren't booked, as their accounts are closed; all other rows are. \
                 Reopen the accounts, and book the answer again"
            )));
        }
        Ok(booked)
    }
}

fn row(payout: &Transfer) -> Row {
    Row { record: Record::Payout, id: payout.id.0, merchant: payout.user_data_128, amount: payout.amount.0 }
}
