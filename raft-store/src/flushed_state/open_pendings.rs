//! Caches the newest pending transfers that were open at the last flush.
//!
//! Nearly all of these transfers are posted or voided soon. Without the cache, each post or void would need several
//! disk reads: to look up the id, to fetch the transfer from the journal, and to check that it hasn't already been
//! resolved. Every replica would perform those reads, and couldn't apply any other entry in the meantime.
//!
//! Invariants
//! * A lookup either misses, or returns the same result as the disk would. The cache is empty after a restart.
//! * A transaction's *hold* consists of one or more pending transfers (*legs*). Looking up a hold returns either all of
//!   its legs or none. The legs are always resolved together, so only eviction can remove some of them and leave
//!   others. Eviction removes the first leg first, and without that leg the cache can't find the hold at all.

use jangbu_ledger::{EventKind, EventNumber, HashKey, IdHash, LegRange, Sealed, StepKey, Transfer, TransferId};

#[derive(Default)]
pub struct OpenPendings {
    /// The cached transfers, oldest first.
    transfers: Vec<(EventNumber, Transfer)>,
    /// The index of each transfer in `transfers`, sorted by id.
    places: Vec<(TransferId, u32)>,
    /// The index of each hold's first leg in `transfers`, sorted by the hash of the hold's key.
    holds: Vec<(u64, u32)>,
}

impl OpenPendings {
    pub fn get(&self, id: TransferId) -> Option<(EventNumber, Transfer)> {
        let found = self.places.binary_search_by_key(&id, |(id, _)| *id).ok()?;
        Some(self.transfers[self.places[found].1 as usize].clone())
    }

    /// Returns the place and the legs of the open hold that has this key.
    pub fn hold<'c>(
        &'c self,
        key: &StepKey,
        IdHash(hash): IdHash,
    ) -> Option<(LegRange, impl Iterator<Item = &'c Transfer> + use<'c>)> {
        let from = self.holds.partition_point(|(other, _)| *other < hash);
        for (_, place) in self.holds[from..].iter().take_while(|(other, _)| *other == hash) {
            let from_first_leg = &self.transfers[*place as usize..];
            let (first, transfer) = &from_first_leg[0];
            let leg = transfer.text.leg().expect("a hold's transfers are legs");
            if leg.step_key(transfer.ledger) == *key {
                let legs = from_first_leg[..usize::from(leg.count)].iter().map(|(_, transfer)| transfer);
                return Some((LegRange { first: *first, count: leg.count }, legs));
            }
        }
        None
    }

    /// Returns the cache for the state after a flush: adds the new pending transfers, drops the resolved transfers, and
    /// keeps the newest `count_max`.
    pub fn after(&self, sealed: &Sealed, hash_key: HashKey, count_max: usize) -> OpenPendings {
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
        transfers.drain(..transfers.len().saturating_sub(count_max));
        transfers.shrink_to_fit();
        let mut places: Vec<_> = transfers.iter().map(|(_, transfer)| transfer.id).zip(0..).collect();
        places.sort_unstable();
        let holds = index_holds(&transfers, hash_key);
        OpenPendings { transfers, places, holds }
    }
}

/// Returns the hash of each hold's key with the index of its first leg, sorted.
fn index_holds(transfers: &[(EventNumber, Transfer)], hash_key: HashKey) -> Vec<(u64, u32)> {
    let mut holds = Vec::new();
    for ((_, transfer), place) in transfers.iter().zip(0..) {
        let Some(leg) = transfer.text.leg() else { continue };
        if leg.index == 0 {
            holds.push((hash_key.step_hash(&leg.step_key(transfer.ledger)).0, place));
        }
    }
    holds.sort_unstable();
    holds
}
