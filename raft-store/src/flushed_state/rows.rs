//! Writes and reads the state's auxiliary tables: overdraft limits, account references and memos (*text*), refund
//! totals, closed accounting periods, and the names of callers (*authors*).
//!
//! Invariants
//! * Text, refund and author rows are immutable. A reader sees the state as of one flush, and ignores rows that were
//!   written by later flushes.
//! * Overdraft limits and closed periods are overwritten in place, like account pages. To avoid seeing values that are
//!   too new, the node never reads them while a flush is running.
//! * Each refund row stores the total refunded so far. If the refunded transfer belongs to a transaction step, the
//!   latest total is also stored in a summary row. A step's summary rows are adjacent, so one seek finds the totals for
//!   all of its transfers, however many refunds there were.
//! * Later refunds overwrite a summary row. If a reader finds a summary row that is newer than its view of the state,
//!   it reads the total from the immutable refund rows instead.
//!
//! Not here: the keys of these tables (`schema.rs`), and their changes since the last flush (`ledger`'s Books).

use std::ops::Range;

use jangbu_ledger::{
    Amount, Author, AuthorNumber, Authors, Books, EventNumber, LegRange, Sealed, Slot, Text, TransferFlags,
};
use jangbu_raft_log::error::StoreError;

use super::FlushedState;
use crate::{
    codec::{self, Decoder, Put},
    engine::WriteBatch,
    schema::{self, Family, TEXTS_PER_ROW},
};

/// Encodes the text of new accounts: for each row its first slot and its payload. Accounts without text take no row.
pub fn account_text_rows(books: &Books, mut slots: Range<u32>) -> Vec<(Slot, Vec<u8>)> {
    let mut rows = Vec::new();
    while !slots.is_empty() {
        let row = slots.start..(slots.start + 1).next_multiple_of(TEXTS_PER_ROW).min(slots.end);
        let texts = row.clone().map(|slot| books.account_text(Slot(slot)));
        if texts.clone().any(|text| !text.is_empty()) {
            let mut payload = Vec::new();
            texts.for_each(|text| text.encode(&mut payload));
            rows.push((Slot(row.start), payload));
        }
        slots.start = row.end;
    }
    rows
}

/// Encodes the authors after the first `flushed_count`: for each row its number and its payload.
pub fn author_rows(authors: &Authors, flushed_count: u32) -> Vec<(AuthorNumber, Vec<u8>)> {
    let new_numbers = (flushed_count + 1..=authors.count()).map(AuthorNumber);
    new_numbers.map(|number| (number, authors.get(number).as_str().as_bytes().to_vec())).collect()
}

/// Writes the overdraft limits and the closed periods that the sealed events set. The last event wins.
pub fn write_limits_and_closed_periods(sealed: &Sealed, batch: &mut WriteBatch) {
    for event in sealed.events.iter().filter(|event| event.transfer.flags.intersects(TransferFlags::CONTROL)) {
        if let Some(limit) = event.transfer.limit() {
            let key = schema::limit_row(event.debit.slot);
            match limit {
                Amount::ZERO => batch.delete(Family::Rows, &key),
                Amount(limit) => batch.put_checksummed(Family::Rows, &key, limit.to_le_bytes().to_vec()),
            }
        }
        if let Some(closed_until) = event.transfer.closed_until() {
            let key = schema::closed_row(event.transfer.ledger);
            batch.put_checksummed(Family::Rows, &key, closed_until.to_le_bytes().to_vec());
        }
    }
}

/// Writes a row for each sealed refund, and the new sum of each leg that was refunded.
pub fn write_refunds(sealed: &Sealed, batch: &mut WriteBatch) {
    let mut refunds = sealed.indexes.refunds.iter().peekable();
    while let Some(((original, refund), sum)) = refunds.next() {
        batch.put_checksummed(Family::Rows, &schema::refund_row(*original, *refund), sum.0.to_le_bytes().to_vec());

        let is_newest = refunds.peek().is_none_or(|((next_original, _), _)| next_original != original);
        let is_leg = sealed.events[(refund.0 - sealed.first.0) as usize].transfer.text.leg().is_some();
        if is_newest && is_leg {
            let mut payload = Vec::new();
            payload.put_u64(refund.0);
            payload.put_u128(sum.0);
            batch.put_checksummed(Family::Rows, &schema::leg_sum_row(*original), payload);
        }
    }
}

impl FlushedState {
    /// Reads the table of authors from disk. Fails if a row is missing.
    pub fn authors(&self) -> Result<Authors, StoreError> {
        let expected_count = self.header.authors_count;
        let from = schema::author_row(AuthorNumber::NONE);
        let to = schema::author_row(AuthorNumber(expected_count + 1));
        let mut authors = Authors::default();
        self.engine.scan(Family::Rows, &from, &to, &mut |key, value| {
            let damaged = || codec::corrupt(Family::Rows, key, "is not a valid author row");
            let name = codec::verify_checksum(Family::Rows, key, value)?;
            authors.push(Author::decode(name).map_err(|_| damaged())?);
            Ok(())
        })?;

        let count = authors.count();
        if count != expected_count {
            return Err(StoreError::DamagedState(format!("there are {count} authors instead of {expected_count}")));
        }
        Ok(authors)
    }

    /// Visits the overdraft limits of a range of slots.
    pub fn limits(&self, slots: Range<u32>, visit: &mut dyn FnMut(Slot, Amount)) -> Result<(), StoreError> {
        let from = schema::limit_row(Slot(slots.start));
        let to = schema::limit_row(Slot(slots.end));
        self.engine.scan(Family::Rows, &from, &to, &mut |key, value| {
            let row =
                schema::parse_slot_row(key).zip(Decoder::new(codec::verify_checksum(Family::Rows, key, value)?).u128());
            let (slot, limit) = row.ok_or_else(|| codec::corrupt(Family::Rows, key, "is not a valid limit row"))?;
            visit(slot, Amount(limit));
            Ok(())
        })
    }

    /// Visits the accounts with text in a range of slots, in order. The range begins at a multiple of
    /// [`TEXTS_PER_ROW`], and ends at one or with the last account.
    pub fn account_texts(&self, slots: Range<u32>, visit: &mut dyn FnMut(Slot, Text)) -> Result<(), StoreError> {
        let from = schema::text_row(Slot(slots.start));
        let to = schema::text_row(Slot(slots.end));
        self.engine.scan(Family::Rows, &from, &to, &mut |key, value| {
            let damaged = || codec::corrupt(Family::Rows, key, "is not a valid account text row");
            let mut payload = codec::verify_checksum(Family::Rows, key, value)?;
            let mut slots = schema::parse_slot_row(key).ok_or_else(damaged)?.0..slots.end;
            while !payload.is_empty() {
                let slot = slots.next().ok_or_else(damaged)?;
                let text = Text::decode(&mut payload).map_err(|_| damaged())?;
                if !text.is_empty() {
                    visit(Slot(slot), text);
                }
            }
            Ok(())
        })
    }

    /// Visits each ledger that has closed a period, with the time up to which its books are closed.
    pub fn closed_periods(&self, visit: &mut dyn FnMut(u32, u64)) -> Result<(), StoreError> {
        let (from, to) = schema::closed_rows();
        self.engine.scan(Family::Rows, &from, &to, &mut |key, value| {
            let damaged = || codec::corrupt(Family::Rows, key, "is not a valid closed period row");
            let mut payload = Decoder::new(codec::verify_checksum(Family::Rows, key, value)?);
            let ledger = schema::parse_closed_row(key).ok_or_else(damaged)?;
            visit(ledger, payload.u64().ok_or_else(damaged)?);
            Ok(())
        })
    }

    /// Reads the sum of the refunds of each leg of a step from disk, with one seek.
    pub fn refunded_sums(&self, legs: LegRange) -> Result<Vec<Amount>, StoreError> {
        let mut sums = vec![Amount::ZERO; legs.count.into()];
        let from = schema::leg_sum_row(legs.first);
        let to = schema::leg_sum_row(EventNumber(legs.first.0 + u64::from(legs.count)));
        let mut rows = self.engine.rows(Family::Rows, &from, &to, 0);
        while let Some((key, value)) = rows.next()? {
            let damaged = || codec::corrupt(Family::Rows, key, "is not a valid row for a leg's refunded sum");
            let mut payload = Decoder::new(codec::verify_checksum(Family::Rows, key, value)?);
            let leg = schema::parse_leg_sum_row(key).ok_or_else(damaged)?;
            let newest_refund = EventNumber(payload.u64().ok_or_else(damaged)?);
            let is_of_later_flush = newest_refund >= self.header.head.next_event;
            sums[(leg.0 - legs.first.0) as usize] = match is_of_later_flush {
                true => self.refunded(leg)?,
                false => Amount(payload.u128().ok_or_else(damaged)?),
            };
        }
        Ok(sums)
    }

    /// Reads the sum of an original's refunds from disk. Each refund is stored with the sum so far, so it is enough to
    /// read the newest one.
    pub fn refunded(&self, original: EventNumber) -> Result<Amount, StoreError> {
        let newest_refund = self.refunds(original, 1)?;
        Ok(newest_refund.first().map_or(Amount::ZERO, |(_, sum)| *sum))
    }

    /// Reads at most `limit` refunds of an original from disk, newest first. Returns each refund's event number, with
    /// the sum of the refunds up to and including it.
    pub fn refunds(&self, original: EventNumber, limit: usize) -> Result<Vec<(EventNumber, Amount)>, StoreError> {
        let Some(newest) = self.header.head.next_event.0.checked_sub(1) else { return Ok(Vec::new()) };
        let from = schema::refund_row(original, EventNumber(newest));
        let to = schema::refund_row(original, EventNumber(0));
        let mut rows = self.engine.rows(Family::Rows, &from, &to, 0);
        let mut refunds = Vec::new();
        while refunds.len() < limit
            && let Some((key, value)) = rows.next()?
        {
            let sum = Decoder::new(codec::verify_checksum(Family::Rows, key, value)?).u128().map(Amount);
            let row = schema::parse_refund_row(key).zip(sum);
            refunds.push(row.ok_or_else(|| codec::corrupt(Family::Rows, key, "is not a valid refund row"))?);
        }
        Ok(refunds)
    }
}
