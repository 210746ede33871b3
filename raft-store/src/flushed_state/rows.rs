//! Writes and reads the sparse tables beside the accounts and the journal: overdraft limits, accounts' text, sums of
//! refunds.
//!
//! Invariants
//! * Rows of text and of refunds are written once, and a reader ignores those of later flushes. A limit's row is
//!   overwritten, as pages of accounts are: it is read only while no flush runs.
//!
//! Not here: their keys (`schema.rs`), and the same tables since the last flush (`ledger`'s Books).

use std::ops::Range;

use jangbu_ledger::{Amount, Books, EventNumber, Sealed, Slot, Text};
use jangbu_raft_log::error::StoreError;

use super::FlushedState;
use crate::{
    codec::{self, Take},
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

/// Writes the overdraft limits that the sealed events set, and the sums of their refunds. An account's last limit wins.
pub fn write_limits_and_refunds(sealed: &Sealed, batch: &mut WriteBatch) {
    for event in &sealed.events {
        let Some(limit) = event.transfer.limit() else { continue };
        let key = schema::limit_row(event.debit.slot);
        match limit {
            Amount::ZERO => batch.delete(Family::Rows, &key),
            Amount(limit) => batch.put_checksummed(Family::Rows, &key, limit.to_le_bytes().to_vec()),
        }
    }
    for ((original, refund), sum) in &sealed.indexes.refunds {
        batch.put_checksummed(Family::Rows, &schema::refund_row(*original, *refund), sum.0.to_le_bytes().to_vec());
    }
}

impl FlushedState {
    /// Visits the overdraft limits of a range of slots.
    pub fn limits(&self, slots: Range<u32>, visit: &mut dyn FnMut(Slot, Amount)) -> Result<(), StoreError> {
        let from = schema::limit_row(Slot(slots.start));
        let to = schema::limit_row(Slot(slots.end));
        self.engine.scan(Family::Rows, &from, &to, &mut |key, value| {
            let row =
                schema::parse_slot_row(key).zip(Take::new(codec::verify_checksum(Family::Rows, key, value)?).u128());
            let (slot, limit) = row.ok_or_else(|| codec::corrupt(Family::Rows, key, "is not the row of a limit"))?;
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
            let damaged = || codec::corrupt(Family::Rows, key, "is not a row of accounts' text");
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
            let sum = Take::new(codec::verify_checksum(Family::Rows, key, value)?).u128().map(Amount);
            let row = schema::parse_refund_row(key).zip(sum);
            refunds.push(row.ok_or_else(|| codec::corrupt(Family::Rows, key, "is not the row of a refund"))?);
        }
        Ok(refunds)
    }
}
