//! Finds accounts and transfers by their `reference` (a string that the client chooses), using a hash index.
//!
//! Invariants
//! * Hashes can collide, so each record that the index returns is checked against the query's whole filter, including
//!   the reference.
//! * A search proceeds in chunks of bounded size, however many records share a reference.

use std::ops::Range;

use jangbu_ledger::{EventNumber, QueryFilter, RecordKind, Slot, Transfer};
use jangbu_raft_log::error::StoreError;
use tokio::task::yield_now;

use super::{EVENTS_AT_ONCE, EXAMINED_MAX, Page, StateReader};

impl StateReader {
    /// Returns the transfers in a range of events that match a filter with a reference. Stops early, and sets
    /// `scanned_to`, after [`EXAMINED_MAX`] candidates.
    pub(super) async fn transfers_by_reference(
        &self,
        filter: &QueryFilter,
        mut events: Range<u64>,
    ) -> Result<Page<Transfer>, StoreError> {
        let mut page = Page::whole(Vec::new());
        let limit = filter.limit as usize;
        for _ in 0..EXAMINED_MAX / EVENTS_AT_ONCE {
            let numbers = self.next_indexed(RecordKind::Transfer, filter, &mut events).await?;
            let candidates = self.transfers_at(numbers.into_iter().map(EventNumber).collect()).await?;
            page.scanned_to = candidates.last().map_or(0, |transfer| transfer.timestamp);
            let matching = candidates.into_iter().filter(|transfer| filter.matches(transfer));
            page.items.extend(matching.take(limit - page.items.len()));
            if events.is_empty() || page.items.len() == limit {
                return Ok(Page::whole(page.items));
            }
        }
        Ok(page)
    }

    /// Returns the slots in a range whose accounts match a filter with a reference.
    pub(super) async fn slots_by_reference(
        &self,
        filter: &QueryFilter,
        slots: Range<u32>,
    ) -> Result<Vec<Slot>, StoreError> {
        let mut found = Vec::new();
        let limit = filter.limit as usize;
        let mut slots = slots.start.into()..slots.end.into();
        while !slots.is_empty() && found.len() < limit {
            let candidates = self.next_indexed(RecordKind::Account, filter, &mut slots).await?;
            {
                let state = self.shared.read();
                let candidates = candidates.into_iter().map(|slot| Slot(slot as u32));
                let matching = candidates.filter(|slot| filter.matches_account(&state.books.account_at(*slot)));
                found.extend(matching.take(limit - found.len()));
            }
            yield_now().await;
        }
        Ok(found)
    }

    /// Returns the next event numbers or slots under the filter's reference, in its order, and shrinks `within` to what
    /// is left.
    async fn next_indexed(
        &self,
        kind: RecordKind,
        filter: &QueryFilter,
        within: &mut Range<u64>,
    ) -> Result<Vec<u64>, StoreError> {
        let is_reversed = filter.is_reversed();
        let range = within.clone();
        let (key, mut values, flushed) = {
            let state = self.shared.read();
            let key = state.flushed.hash_key.reference_key(kind, filter.ledger, &filter.reference);
            let recent = state.books.recent_references(key, range.clone());
            let recent: Vec<u64> = match is_reversed {
                true => recent.rev().take(EVENTS_AT_ONCE).collect(),
                false => recent.take(EVENTS_AT_ONCE).collect(),
            };
            (key, recent, state.flushed.clone())
        };

        values.extend(self.on_disk(move || flushed.references(key, range, is_reversed, EVENTS_AT_ONCE)).await?);
        values.sort_unstable();
        if is_reversed {
            values.reverse();
        }
        values.truncate(EVENTS_AT_ONCE);

        // A chunk that isn't full has exhausted the range.
        match values.get(EVENTS_AT_ONCE - 1) {
            None => within.start = within.end,
            Some(last) if is_reversed => within.end = *last,
            Some(last) => within.start = last + 1,
        }
        Ok(values)
    }
}
