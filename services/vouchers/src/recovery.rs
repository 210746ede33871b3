//! Recovers interrupted operations: a purchase is complete or given up, and a refund is paid out.
//!
//! The marks account has one transfer for each change of a wallet, in order. A pass reads them from where the last one
//! came to, and stores a cursor in the ledger: how far everything is finished. Several instances of the service may do
//! this at once.
//!
//! An operation that the bank keeps refusing holds the cursor back. So an instance remembers how far it has read and
//! which marks are waiting, and retries only those. A new instance starts at the cursor.
//!
//! Terms
//! * A *mark* is the transfer of 0 that numbers a change of a wallet (`rules.rs`).
//! * An *instance* is one running process of this service.
//!
//! Invariants
//! * The cursor never passes anything that isn't finished.
//! * Each mark up to `Backlog::read_to` is finished, or in `Backlog::waiting`.
//!
//! Both assume that only the service writes to the ledger: a cursor's id proves nothing.

use std::slice;

use futures_util::future::join_all;
use jangbu_client::{AccountFilter, AccountFilterFlags, Transfer};

use crate::{
    bank::{Bank, NoResponse},
    chart::{code, is_foreign},
    ledger::Ledger,
    service::{Failure, Vouchers},
};

/// The age, in nanoseconds, from which no caller waits for an operation any more.
pub const ABANDONED_AFTER: u64 = 30_000_000_000;

const PAGE: u32 = 1_000;

/// The number of waiting marks at which an instance stops remembering more; each pass then reads the later marks again.
/// With one page beyond it, the proofs of all waiting marks still fit one lookup.
const WAITING_MAX: usize = 3_000;

/// The number of operations that are finished at once, and share requests to the ledger: an outage leaves hundreds.
const AT_ONCE: usize = 32;

/// What a pass has done.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Recovered {
    pub given_up: usize,
    pub paid_out: usize,
    /// The number of operations that stay open, as the bank doesn't respond or the ledger holds something unexpected.
    pub waiting: usize,
}

impl<L: Ledger, B: Bank> Vouchers<L, B> {
    /// Makes one pass: gives up the open purchases and pays out the owed refunds that are older than `age_ns`, and
    /// advances the stored cursor. Blocks on a quorum and on the bank.
    pub async fn recover(&self, age_ns: u64) -> Result<Recovered, Failure> {
        let mut backlog = self.backlog.lock().await;
        let until = (self.clock)().saturating_sub(age_ns);
        let start = self.cursor().await?;
        backlog.read_to = backlog.read_to.max(start);
        let retries_count = backlog.waiting.len();
        let mut recovered = Recovered::default();

        let new_marks = AccountFilter {
            account_id: self.chart.marks,
            timestamp_min: backlog.read_to + 1,
            timestamp_max: until,
            limit: PAGE,
            flags: AccountFilterFlags::DEBITS,
            ..AccountFilter::default()
        };
        let mut next = if backlog.read_to < until { Some(new_marks) } else { None };
        while let Some(filter) = next {
            let page = self.ledger.account_transfers(&filter).await?.value;
            let waiting = self.finish_all(&page.items, &mut recovered).await?;
            if backlog.waiting.len() < WAITING_MAX {
                backlog.waiting.extend(waiting);
                let last_mark_at = page.items.last().map_or(backlog.read_to, |mark| mark.timestamp);
                backlog.read_to = last_mark_at.max(page.scanned_to);
            }
            next = page.next_account_filter(&filter);
        }

        // The marks of earlier passes are retried last, so that an error in a retry doesn't delay the new marks.
        let still_waiting = self.finish_all(&backlog.waiting[..retries_count], &mut recovered).await?;
        backlog.waiting.splice(..retries_count, still_waiting);

        let cursor = backlog.waiting.first().map_or(backlog.read_to, |first| first.timestamp - 1);
        if cursor > start {
            let transfer = self.chart.transfer(self.new_id(), self.chart.cursor, self.chart.marks, 0, code::CURSOR);
            self.record(Transfer { user_data_64: cursor, ..transfer }).await?;
        }
        Ok(recovered)
    }

    /// Reads the stored cursor: the time up to which everything is finished. Returns 0 if there is no valid cursor.
    async fn cursor(&self) -> Result<u64, Failure> {
        let flags = AccountFilterFlags::DEBITS.with(AccountFilterFlags::REVERSED);
        let newest = AccountFilter { account_id: self.chart.cursor, limit: 1, flags, ..AccountFilter::default() };
        let newest = self.ledger.account_transfers(&newest).await?.value.items.pop();
        // After a foreign transfer, a new instance starts from the beginning. A cursor in the future would skip all
        // marks to come.
        match newest {
            Some(stored) if !is_foreign(&stored) && stored.user_data_64 <= stored.timestamp => Ok(stored.user_data_64),
            _ => Ok(0),
        }
    }

    /// Finishes the open operations of these marks, and counts them in `recovered`. Returns the marks that must wait.
    async fn finish_all(&self, marks: &[Transfer], recovered: &mut Recovered) -> Result<Vec<Transfer>, Failure> {
        let mut waiting = Vec::new();
        for marks in self.unfinished(marks).await?.chunks(AT_ONCE) {
            // A clock that is ahead would give up the purchases that other instances have in progress.
            self.check_clock().await?;
            let results = join_all(marks.iter().map(|mark| self.finish_one(mark))).await;
            for (mark, finished) in marks.iter().zip(results) {
                match finished {
                    Ok(()) if mark.code != code::REFUND => recovered.given_up += 1,
                    Ok(()) => recovered.paid_out += 1,
                    // One such operation must not hold up the others.
                    Err(error @ (Failure::Bank(_) | Failure::Unexpected(_))) => {
                        if matches!(error, Failure::Unexpected(_)) {
                            tracing::error!(%error, "an operation can't be recovered");
                        }
                        recovered.waiting += 1;
                        waiting.push(mark.clone());
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(waiting)
    }

    /// Returns the marks whose operations have no proof of their end.
    async fn unfinished(&self, marks: &[Transfer]) -> Result<Vec<Transfer>, Failure> {
        let proofs: Vec<Vec<Transfer>> = marks.iter().map(|mark| self.proofs(mark)).collect();
        let all = proofs.concat();
        if all.is_empty() {
            return Ok(Vec::new());
        }
        let found = self.look_up(&all).await?;

        let mut unfinished = Vec::new();
        for (mark, proofs) in marks.iter().zip(&proofs) {
            let has_ended = proofs.is_empty() || proofs.iter().any(|proof| matches!(found.get(proof), Ok(Some(_))));
            if !has_ended {
                unfinished.push(mark.clone());
            }
        }
        Ok(unfinished)
    }

    /// Returns the transfers of which any one proves that a mark's operation has ended. An operation without a call to
    /// the bank ends with its chain, and has no proofs.
    fn proofs(&self, mark: &Transfer) -> Vec<Transfer> {
        let chart = &self.chart;
        let wallet = mark.credit_account_id;
        let id = mark.user_data_128;
        if let Some(purchase) = self.purchase_of(mark) {
            return vec![chart.post(&purchase), chart.pay_out(&purchase, 0)];
        }
        match mark.code {
            code::REFUND if !is_foreign(mark) => vec![chart.pay_out(&chart.refund(wallet, id, 0), 0)],
            _ => Vec::new(),
        }
    }

    /// Returns the purchase, digital or of paper, that a mark has reserved.
    fn purchase_of(&self, mark: &Transfer) -> Option<Transfer> {
        match mark.code {
            _ if is_foreign(mark) => None,
            code::PURCHASE => Some(self.chart.purchase(mark.credit_account_id, mark.user_data_128, 0)),
            code::PAPER_SALE => Some(self.chart.paper_sale(mark.credit_account_id, mark.user_data_128, 0)),
            _ => None,
        }
    }

    /// Gives up the purchase of a mark, or pays out its refund.
    async fn finish_one(&self, mark: &Transfer) -> Result<(), Failure> {
        let wallet = mark.credit_account_id;
        let id = mark.user_data_128;
        let account = self.ledger.accounts(&[wallet]).await?.pop().ok_or(Failure::NotFound)?;
        let number = self.checked_wallet(account)?.user_data_128;
        if let Some(purchase) = self.purchase_of(mark) {
            let purchase = self.look_up(slice::from_ref(&purchase)).await?.require(&purchase)?;
            return self.give_up_purchase(&purchase, number).await;
        }
        let refund = self.chart.refund(wallet, id, 0);
        let refund = self.look_up(slice::from_ref(&refund)).await?.require(&refund)?;
        if self.pay_out(&refund, number).await?.is_paid_out { Ok(()) } else { Err(NoResponse.into()) }
    }
}
