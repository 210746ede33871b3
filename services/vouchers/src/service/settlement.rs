//! Settlement: pays the merchants what is due, by one file for each payout day, and books the bank's answer.
//!
//! ```text
//! merchant ──payout──► settling ──paid──► trust
//!    │  ▲                 │
//!    │  └────rejected─────┘
//!    └──repayment──► its debt
//! ```
//!
//! A day's run is a series of *batches*. Each is one chain: a mark with the next number of all batches ever, and the
//! payouts of the next merchants. Of two runs one gets the number, and the other reads its mark and continues behind
//! it. The file is read back from the ledger after the last batch.
//!
//! Terms
//! * A merchant has three accounts. The *digital account* holds payments from wallets, and the *paper account* redeemed
//!   paper vouchers, until they are paid out. The *debt* is what was advanced for payments that the merchant gave back.
//! * The *cap* is the most that may leave a merchant's paper account in a calendar month.
//! * The *settling account* holds the payouts that the bank hasn't answered yet.
//! * The *trust account* stands for the scheme's money at the bank.
//! * A *chain* is a series of linked transfers, of which all are made or none.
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

use super::{
    AT_ONCE, Execution, Failure, GUARD, PAGE, Vouchers, is_closed, is_taken,
    merchants::{Merchant, Split},
};
use crate::{
    bank::{
        Bank,
        file::{PayoutFile, Record, Row},
    },
    chart::{Kind, chain, code},
    ledger::{Freshness, Ledger},
    terms::Day,
};

/// The most merchants in a batch. Each has up to four transfers, and a larger chain would delay the payments behind it.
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
    /// The number of merchants that have unpaid sales, and are frozen or closed.
    pub withheld: usize,
}

/// The mark of a batch.
#[derive(Clone, Copy)]
struct Batch {
    number: u128,
    day: Day,
    /// The timestamp of the last merchant's account that is settled, or `FINISHED`.
    cursor: u64,
    /// The timestamp of the mark.
    at: u64,
}

/// The result of a search for the newest batch.
struct LastBatch {
    batch: Option<Batch>,
    /// The log time of the read.
    log_time: u64,
}

impl<L: Ledger, B: Bank> Vouchers<L, B> {
    /// Settles today, or finishes an earlier day, and returns that day's file. `progress` is called after each batch.
    pub async fn settle(&self, day: Day, mut progress: impl FnMut(Progress)) -> Result<PayoutFile, Failure> {
        // Each round ends with a new batch, this run's or another's.
        loop {
            let last = self.last_batch(None).await?.batch;
            let cursor = match last {
                Some(last) if last.day > day || (last.day == day && last.cursor == FINISHED) => break,
                Some(last) if last.day == day => last.cursor,
                Some(last) if last.cursor != FINISHED => {
                    let day = last.day;
                    return Err(Failure::Declined(format!(
                        "the settlement of {day} is unfinished: run it with --day {day}"
                    )));
                }
                // The day has no batch yet, so its run starts at the first merchant.
                _ => {
                    self.check_payout_day(day).await?;
                    0
                }
            };
            let number = last.map_or(1, |last| last.number + 1);
            progress(self.pay_batch(number, day, cursor).await?);
        }
        self.payout_file(day).await
    }

    /// Fails unless `day` is today by the cluster's clock, and is a payout day.
    async fn check_payout_day(&self, day: Day) -> Result<(), Failure> {
        let today = self.ledger_today().await?;
        let reason = if day > today {
            format!("{day} hasn't begun: it is {today} in Korea")
        } else if day < today {
            format!("nothing was settled on {day}; the next settlement pays what was due then")
        } else if self.scheme.cut_off(day).is_none() {
            format!("{day} is not a business day; its sales are paid out on {}", self.scheme.payout_day(day))
        } else {
            return Ok(());
        };
        Err(Failure::Declined(reason))
    }

    /// Finds the newest batch, of one day if `day` is given. Blocks on a quorum.
    async fn last_batch(&self, day: Option<Day>) -> Result<LastBatch, Failure> {
        let flags = AccountFilterFlags::DEBITS.with(AccountFilterFlags::REVERSED);
        let mut filter = AccountFilter {
            account_id: self.chart.batches,
            // In a filter, 0 matches any value.
            user_data_32: day.map_or(0, |day| day.0),
            flags,
            limit: 16,
            ..Default::default()
        };
        loop {
            let read = self.ledger.account_transfers(&filter).await?;
            // The account also has guards, and may have freezes.
            let mark = read.value.items.iter().find(|debit| debit.id == self.chart.batch_id(debit.user_data_128));
            let batch = mark.map(|mark| Batch {
                number: mark.user_data_128,
                day: Day(mark.user_data_32),
                cursor: mark.user_data_64,
                at: mark.timestamp,
            });
            match read.value.next_account_filter(&filter) {
                Some(older) if batch.is_none() => filter = older,
                _ => return Ok(LastBatch { batch, log_time: read.at.timestamp }),
            }
        }
    }

    /// Pays the next merchants whose accounts were created after `cursor`, unless another run takes the batch's number.
    /// If no merchant is left, the batch marks the day as finished.
    async fn pay_batch(&self, number: u128, day: Day, cursor: u64) -> Result<Progress, Failure> {
        let chart = &self.chart;
        let filter = QueryFilter {
            ledger: chart.ledger,
            code: Kind::Merchant as u16,
            timestamp_min: cursor + 1,
            limit: MERCHANTS_PER_BATCH,
            ..Default::default()
        };
        let page = self.ledger.query_accounts(&filter).await?;
        let merchants = self.merchants(&page.value).await?;
        let withheld = merchants.iter().filter(|merchant| merchant.is_frozen() && !merchant.unpaid().is_zero()).count();

        // This read only provides a log time that is no earlier than the read of the accounts.
        let log_time = self.last_batch(None).await?.log_time;
        let payouts = stream::iter(&merchants).map(|merchant| self.payouts(merchant, day, log_time));
        let payouts: Vec<Transfer> = payouts.buffered(AT_ONCE).try_concat().await?;

        let mark = Transfer {
            user_data_128: number,
            user_data_64: page.value.last().map_or(FINISHED, |last| last.timestamp),
            user_data_32: day.0,
            ..chart.transfer(chart.batch_id(number), chart.batches, chart.settling, 0, code::BATCH)
        };
        match self.create_batch(&mark, payouts).await? {
            Execution::Now => Ok(Progress { merchants: merchants.len(), withheld }),
            Execution::Before => Ok(Progress::default()),
        }
    }

    /// Creates a batch's chain, without merchants that turn out to be frozen or closed. Returns `Execution::Before` if
    /// another run has taken the batch's number.
    async fn create_batch(&self, mark: &Transfer, mut payouts: Vec<Transfer>) -> Result<Execution, Failure> {
        const MARK: usize = 1;
        const FIRST_PAYOUT: usize = 2;

        loop {
            let transfers = chain([&[self.guard(mark), mark.clone()], &payouts[..]].concat());
            match self.create_chain(&transfers).await? {
                Ok(()) | Err((GUARD, Status::Exists)) => return Ok(Execution::Now),
                Err((MARK, status)) if is_taken(status) => return Ok(Execution::Before),
                // The merchant was frozen since it was read, which has burnt the id of this day's payout.
                Err((index @ FIRST_PAYOUT.., status))
                    if is_closed(status) || matches!(status, Status::DebitAccountFrozen | Status::IdAlreadyFailed) =>
                {
                    let merchant = transfers[index].user_data_128;
                    payouts.retain(|payout| payout.user_data_128 != merchant);
                }
                Err((index, status)) => return Err(Failure::unexpected(&transfers[index], status)),
            }
        }
    }

    /// Reads all accounts of these merchants. Blocks on a quorum.
    async fn merchants(&self, listed: &[Account]) -> Result<Vec<Merchant>, Failure> {
        if let Some(other) = listed.iter().find(|sales| sales.id != self.chart.merchant(sales.user_data_128)) {
            return Err(Failure::Unexpected(format!("account {} has a merchant's code, and not its id", other.id)));
        }
        let ids: Vec<AccountId> =
            listed.iter().flat_map(|sales| Kind::OF_MERCHANT.map(|kind| kind.beside(sales.id))).collect();
        let found = if ids.is_empty() { Vec::new() } else { self.ledger.accounts(&ids).await? };
        let found: BTreeMap<AccountId, Account> = found.into_iter().map(|account| (account.id, account)).collect();
        listed.iter().map(|sales| Merchant::among(sales, |kind| found.get(&kind.beside(sales.id)).cloned())).collect()
    }

    /// Returns a merchant's repayments and payouts of a day. If there are any, they debit both its digital and its
    /// paper account, if need be by 0, so that a freeze of either account stops them all.
    async fn payouts(&self, merchant: &Merchant, day: Day, log_time: u64) -> Result<Vec<Transfer>, Failure> {
        if merchant.is_frozen() {
            return Ok(Vec::new());
        }
        let due = self.due(merchant, day, log_time, Freshness::Linearizable).await?;
        let Split { repaid, paid } = merchant.split(due);
        if repaid.is_zero() && paid.is_zero() {
            return Ok(Vec::new());
        }

        let chart = &self.chart;
        let mut transfers = Vec::new();
        let digital = (merchant.sales.id, repaid.digital, paid.digital);
        let paper = (merchant.paper.id, repaid.paper, paid.paper);
        for (from, repaid, paid) in [digital, paper] {
            if repaid > 0 {
                let id = chart.repayment_id(from, day);
                transfers.push(chart.transfer(id, from, merchant.debt.id, repaid, code::REPAYMENT));
            }
            transfers.push(chart.transfer(chart.payout_id(from, day), from, chart.settling, paid, code::PAYOUT));
        }
        for transfer in &mut transfers {
            // With this flag, a cancel after the read lowers the merchant's payout, and doesn't fail the whole batch.
            transfer.flags = TransferFlags::BALANCING_DEBIT;
            transfer.user_data_128 = merchant.sales.user_data_128;
            transfer.user_data_32 = day.0;
        }
        Ok(transfers)
    }

    /// Reads a finished day's payouts back from the ledger. Blocks on a quorum.
    async fn payout_file(&self, day: Day) -> Result<PayoutFile, Failure> {
        let last = self.last_batch(Some(day)).await?.batch;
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
            rows.extend(page.iter().filter(|credit| self.is_payout(credit, day)).map(payout_row));
        }
        Ok(PayoutFile { day, rows })
    }

    /// Returns the sum of all payouts whose answer isn't booked.
    pub async fn unanswered(&self) -> Result<u128, Failure> {
        let settling = self.ledger.accounts(&[self.chart.settling]).await?;
        Ok(settling.iter().map(|account| account.credits_posted.0.saturating_sub(account.debits_posted.0)).sum())
    }

    /// Returns whether a transfer is a payout of this day that moves money.
    fn is_payout(&self, transfer: &Transfer, day: Day) -> bool {
        transfer.id == self.chart.payout_id(transfer.debit_account_id, day) && !transfer.amount.is_zero()
    }

    /// Books the bank's answer: a paid amount leaves the trust account, a rejected one returns to its merchant. Books
    /// nothing if a row isn't a payout of that day, or was answered otherwise before. Fails after all other rows if a
    /// rejected payout can't return to its merchant. May be repeated.
    pub async fn book_answer(&self, answer: &PayoutFile) -> Result<Booked, Failure> {
        let new = self.unbooked_answers(answer).await?;
        let mut booked = Booked { booked_before: answer.rows.len() - new.len(), ..Booked::default() };

        let mut closed = BTreeSet::new();
        let bookings = stream::iter(&new).map(async |transfer| (transfer, self.create_guarded(transfer).await));
        let mut statuses = bookings.buffered(AT_ONCE);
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
                "the rejected payouts of the merchants {closed:?} aren't booked, as their accounts are closed; \
                 all other rows are. Reopen the accounts, and book the answer again"
            )));
        }
        Ok(booked)
    }

    /// Checks each row of the bank's answer against the ledger, and returns a transfer for each row that isn't booked
    /// yet. Writes nothing.
    async fn unbooked_answers(&self, answer: &PayoutFile) -> Result<Vec<Transfer>, Failure> {
        let mut unbooked = Vec::new();
        // The file's first line is its header.
        let mut line = 1;
        for rows in answer.rows.chunks(PAGE as usize) {
            let ids: Vec<TransferId> =
                rows.iter().flat_map(|row| [TransferId(row.id), self.chart.answer_id(TransferId(row.id))]).collect();
            let found = self.ledger.transfers(&ids).await?.value;
            let found: BTreeMap<TransferId, Transfer> =
                found.into_iter().map(|transfer| (transfer.id, transfer)).collect();

            for row in rows {
                line += 1;
                let declined = |why: &str| Failure::Declined(format!("line {line}: {why}; nothing was booked"));
                let payout = found.get(&TransferId(row.id));
                let transfer = self.answer_transfer(row, answer.day, payout).map_err(declined)?;
                match found.get(&transfer.id) {
                    Some(before) if before.code == transfer.code => {}
                    Some(_) => return Err(declined("the opposite answer was booked before")),
                    None => unbooked.push(transfer),
                }
            }
        }
        Ok(unbooked)
    }

    /// Returns the transfer that books a row of the bank's answer. `found` is what the ledger has under the row's id.
    fn answer_transfer(&self, row: &Row, day: Day, found: Option<&Transfer>) -> Result<Transfer, &'static str> {
        let fits_row = |payout: &Transfer| payout.user_data_128 == row.merchant && payout.amount.0 == row.amount;
        let payout = match found {
            Some(payout) if self.is_payout(payout, day) && fits_row(payout) => payout,
            _ => return Err("no payout of that day has this id, merchant and amount"),
        };
        let (to, code) = match row.record {
            Record::Paid => (self.chart.trust, code::PAYOUT_PAID),
            // A rejected payout goes to the merchant's digital account, even if it came from the paper account. It has
            // counted towards the cap once, and would count again if it left the paper account a second time.
            Record::Rejected => (Kind::Merchant.beside(payout.debit_account_id), code::PAYOUT_REJECTED),
            Record::Payout => return Err("record must be paid or rejected"),
        };
        let id = self.chart.answer_id(payout.id);
        let transfer = self.chart.transfer(id, self.chart.settling, to, row.amount, code);
        Ok(Transfer { user_data_128: row.merchant, ..transfer })
    }
}

fn payout_row(payout: &Transfer) -> Row {
    Row { record: Record::Payout, id: payout.id.0, merchant: payout.user_data_128, amount: payout.amount.0 }
}
