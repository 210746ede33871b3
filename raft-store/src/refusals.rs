//! The latest transfers that the rules refused, with their reasons, for diagnosing a failed payment.
//!
//! They are no part of the replicated state: each replica notes what it applies, in memory, and begins anew with a restart or
//! an installed snapshot.
//!
//! Invariants
//! * No decision, digest or file depends on them.
//! * The reason for which an id was burnt isn't replaced by that of a later attempt.
//!
//! Not here: whether the id has been used since (`reader/transfers.rs`).

use std::collections::BTreeMap;

use jangbu_ledger::{CreateResult, CreateTransferStatus as Status, Transfer, TransferId};
use jangbu_proto::convert::Refusal;

/// About 200 bytes each.
const REFUSALS_MAX: usize = 100_000;

#[derive(Default)]
pub struct Refusals {
    ring: Vec<Refusal>,
    /// The index that is overwritten next, once the ring is full.
    oldest: usize,
    indexes: BTreeMap<TransferId, usize>,
    /// Including those that are forgotten. A chain counts once.
    pub count: u64,
}

impl Refusals {
    /// Notes the refusals among the results of one request.
    pub fn note(&mut self, transfers: &[Transfer], results: &[CreateResult<Status>]) {
        for (transfer, &CreateResult { status, timestamp }) in transfers.iter().zip(results) {
            if !matches!(status, Status::Created | Status::Exists | Status::IdAlreadyFailed) {
                self.count += u64::from(status != Status::LinkedEventFailed);
                self.insert(Refusal { transfer: Transfer { timestamp, ..*transfer }, status });
            }
        }
    }

    pub fn get(&self, id: TransferId) -> Option<Refusal> {
        self.indexes.get(&id).map(|index| self.ring[*index])
    }

    #[cold]
    fn insert(&mut self, refusal: Refusal) {
        let id = refusal.transfer.id;
        match self.indexes.get(&id) {
            Some(&index) if self.ring[index].status.is_transient() => {}
            Some(&index) => self.ring[index] = refusal,
            None if self.ring.len() < REFUSALS_MAX => {
                self.indexes.insert(id, self.ring.len());
                self.ring.push(refusal);
            }
            None => {
                let forgotten = std::mem::replace(&mut self.ring[self.oldest], refusal);
                self.indexes.remove(&forgotten.transfer.id);
                self.indexes.insert(id, self.oldest);
                self.oldest = (self.oldest + 1) % REFUSALS_MAX;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the status that is known of the id afterwards.
    fn note(refusals: &mut Refusals, id: usize, status: Status) -> Option<Status> {
        let id = TransferId(id as u128);
        refusals.note(&[Transfer { id, ..Transfer::default() }], &[CreateResult { status, timestamp: 1 }]);
        refusals.get(id).map(|refusal| refusal.status)
    }

    #[test]
    fn the_reason_that_burnt_an_id_stays() {
        let refusals = &mut Refusals::default();
        assert_eq!(note(refusals, 1, Status::Created), None);
        assert_eq!(note(refusals, 2, Status::LinkedEventFailed), Some(Status::LinkedEventFailed));
        for status in [Status::ExceedsCredits, Status::IdAlreadyFailed, Status::LinkedEventFailed] {
            assert_eq!(note(refusals, 2, status), Some(Status::ExceedsCredits));
        }
        assert_eq!(refusals.count, 1);
    }

    #[test]
    fn the_oldest_refusals_are_evicted() {
        let refusals = &mut Refusals::default();
        for id in 0..2 * REFUSALS_MAX + 5 {
            note(refusals, id, Status::ExceedsCredits);
        }
        assert_eq!((refusals.ring.len(), refusals.indexes.len()), (REFUSALS_MAX, REFUSALS_MAX));
        for id in (REFUSALS_MAX + 5..2 * REFUSALS_MAX + 5).map(|id| TransferId(id as u128)) {
            assert_eq!(refusals.get(id).map(|refusal| refusal.transfer.id), Some(id));
        }
    }
}
