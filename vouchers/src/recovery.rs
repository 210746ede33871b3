//! Finishes what interrupted operations left: a purchase is complete or given up, and a refund is paid out.
//!
//! The marks account has one transfer for each change of a wallet, in order. A pass reads them from where the last one came to,
//! and stores in the ledger how far everything is settled. So nothing is kept outside the ledger, and several instances of the
//! service may do this at once.
//!
//! Invariants
//! * The cursor never passes anything that isn't settled.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use jangbu_client::{AccountFilter, AccountFilterFlags, Transfer, TransferId};

use crate::{
    bank::{Bank, NoAnswer},
    chart::{CURSOR, MARKS, code, transfer},
    ledger::Ledger,
    rules::refund_of,
    service::{Failure, Vouchers, paid_out, posted},
};

/// After this time, in nanoseconds, no one waits for an operation any more.
pub const ABANDONED_AFTER: u64 = 30_000_000_000;

const PAGE: u32 = 1_000;

/// Operations that are settled at once, and share requests to the ledger: an outage leaves hundreds.
const AT_ONCE: usize = 32;

/// What a pass has done.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Recovered {
    pub given_up: usize,
    pub paid_out: usize,
    /// The bank doesn't answer.
    pub waiting: usize,
}

impl<L: Ledger, B: Bank> Vouchers<L, B> {
    /// Settles all that is older than `age_ns`.
    pub async fn recover(&self, age_ns: u64) -> Result<Recovered, Failure> {
        let until = (self.clock)().saturating_sub(age_ns);
        let start = self.cursor().await?;
        let (mut reached, mut waits_since, mut recovered) = (start, None, Recovered::default());
        while reached < until {
            let filter = AccountFilter {
                account_id: MARKS,
                timestamp_min: reached + 1,
                timestamp_max: until,
                limit: PAGE,
                flags: AccountFilterFlags::DEBITS,
                ..AccountFilter::default()
            };
            let page = self.ledger.account_transfers(&filter).await?.value;
            let first_waiting = self.settle(&page.items, &mut recovered).await?;
            waits_since = waits_since.or(first_waiting);
            match page.items.last().map_or(0, |mark| mark.timestamp).max(page.scanned_to) {
                0 => break,
                last => reached = last,
            }
        }
        let cursor = waits_since.map_or(reached, |first| first - 1);
        if cursor > start {
            let note = transfer(self.scheme.ledger, self.new_id(), CURSOR, MARKS, 0, code::CURSOR);
            self.ledger.create_transfers(&[Transfer { user_data_64: cursor, ..note }]).await?;
        }
        Ok(recovered)
    }

    /// The time up to which everything is settled.
    async fn cursor(&self) -> Result<u64, Failure> {
        let flags = AccountFilterFlags::DEBITS.with(AccountFilterFlags::REVERSED);
        let newest = AccountFilter { account_id: CURSOR, limit: 1, flags, ..AccountFilter::default() };
        Ok(self.ledger.account_transfers(&newest).await?.value.items.first().map_or(0, |note| note.user_data_64))
    }

    /// Returns the time of the first mark whose operation must wait for the bank.
    async fn settle(&self, marks: &[Transfer], recovered: &mut Recovered) -> Result<Option<u64>, Failure> {
        // What proves that the operation of a mark is complete.
        let proofs = |mark: &Transfer| {
            let subject = TransferId(mark.user_data_128);
            match mark.code {
                code::PURCHASE => vec![posted(subject), paid_out(subject)],
                code::REFUND => vec![paid_out(refund_of(subject))],
                _ => Vec::new(),
            }
        };
        let ids: Vec<TransferId> = marks.iter().flat_map(proofs).collect();
        let found = if ids.is_empty() { Vec::new() } else { self.ledger.transfers(&ids).await? };
        let found: BTreeSet<u128> = found.iter().map(|transfer| transfer.id.0).collect();
        let is_open = |mark: &&Transfer| {
            let proofs = proofs(mark);
            !proofs.is_empty() && !proofs.iter().any(|proof| found.contains(&proof.0))
        };
        let mut waits_since = None;
        let open: Vec<Transfer> = marks.iter().filter(is_open).copied().collect();
        for marks in open.chunks(AT_ONCE) {
            for (mark, settled) in marks.iter().zip(join_all(marks.iter().map(|mark| self.settle_one(mark))).await) {
                match settled {
                    Ok(()) if mark.code == code::PURCHASE => recovered.given_up += 1,
                    Ok(()) => recovered.paid_out += 1,
                    Err(Failure::Bank(_)) => {
                        recovered.waiting += 1;
                        waits_since = waits_since.or(Some(mark.timestamp));
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(waits_since)
    }

    async fn settle_one(&self, mark: &Transfer) -> Result<(), Failure> {
        let subject = TransferId(mark.user_data_128);
        match mark.code {
            code::PURCHASE => self.give_up_purchase(subject).await,
            _ => self.pay_out_refund(subject).await,
        }
    }

    async fn pay_out_refund(&self, purchase: TransferId) -> Result<(), Failure> {
        let found = self.ledger.transfers(&[refund_of(purchase)]).await?;
        let refund = found.first().ok_or(Failure::NotFound)?;
        if self.pay_out(refund).await?.is_paid_out { Ok(()) } else { Err(NoAnswer.into()) }
    }
}
