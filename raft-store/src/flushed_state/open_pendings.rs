//! Caches the newest pending transfers that were open at the last flush.
//!
//! Nearly every one of them is posted or voided soon. From the disk that takes a page of the ids, one of the journal
//! and one of each run of resolutions, on every replica, while no other entry is applied.
//!
//! Invariants
//! * It answers what the disk would, or nothing. It is empty after a start.

use jangbu_ledger::{EventKind, EventNumber, Sealed, Transfer, TransferId};

/// The capacity of the cache. It takes 24 MiB without text, and twice that during a flush.
const COUNT_MAX: usize = 128 << 10;

#[derive(Default)]
pub struct OpenPendings {
    /// The cached transfers, oldest first.
    transfers: Vec<(EventNumber, Transfer)>,
    /// The index of each transfer in `transfers`, sorted by id.
    places: Vec<(TransferId, u32)>,
}

impl OpenPendings {
    pub fn get(&self, id: TransferId) -> Option<(EventNumber, Transfer)> {
        let found = self.places.binary_search_by_key(&id, |(id, _)| *id).ok()?;
        Some(self.transfers[self.places[found].1 as usize].clone())
    }

    /// Returns the cache for the state after a flush: adds the new pending transfers, drops the resolved transfers, and
    /// keeps the newest that fit.
    pub fn after(&self, sealed: &Sealed) -> OpenPendings {
        let events = (sealed.first.0..).map(EventNumber).zip(&sealed.events);
        let new = events
            .filter(|(_, event)| event.kind == EventKind::Pending)
            .map(|(number, event)| (number, event.transfer.clone()));
        // The transfers and the resolutions both ascend by event number, so one pass over both suffices.
        let mut resolved = sealed.resolutions.iter().map(|(pending, _)| *pending).peekable();
        let is_open = |(number, _): &(EventNumber, Transfer)| {
            while resolved.next_if(|pending| pending < number).is_some() {}
            resolved.peek() != Some(number)
        };
        let mut transfers: Vec<_> = self.transfers.iter().cloned().chain(new).filter(is_open).collect();
        transfers.drain(..transfers.len().saturating_sub(COUNT_MAX));
        transfers.shrink_to_fit();
        let mut places: Vec<_> = transfers.iter().map(|(_, transfer)| transfer.id).zip(0..).collect();
        places.sort_unstable();
        OpenPendings { transfers, places }
    }
}
