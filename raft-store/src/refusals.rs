//! An in-memory record of recently refused transfers and their reasons, for diagnosing failed payments.
//!
//! The record isn't part of the replicated state. Each replica builds its own record while applying entries, and starts
//! afresh after a restart or after installing a snapshot. For refused transaction steps, this module keeps only a
//! count, because the ledger itself stores the reasons.
//!
//! Invariants
//! * No result, digest or file depends on this record.
//! * Normally only the latest refusal is kept for each id. But if a refusal has *burnt* the id (made it permanently
//!   unusable), later attempts don't overwrite it, so the original reason stays visible.
//!
//! Not here: whether the id has since been used successfully (`reader/transfers.rs`).

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
};

use jangbu_ledger::{
    CreateResult, CreateTransferStatus as Status, Step, StepOutcome, StepStatus, Transfer, TransferFlags, TransferId,
};
use jangbu_proto::convert::Refusal;

/// The number of refusals that are kept. Each takes about 250 bytes, and its text.
const REFUSALS_MAX: usize = 100_000;

/// The most transfers of a chain that are returned on each side of a transfer. They are collected under the lock.
const CHAIN_REACH: usize = 200;

#[derive(Default)]
pub struct Refusals {
    ring: Vec<Noted>,
    /// The index that is overwritten next, once the ring is full.
    oldest: usize,
    indexes: BTreeMap<TransferId, usize>,
    /// The number of all refusals, including the evicted ones and those of steps. A chain or a group counts once.
    pub count: u64,
}

struct Noted {
    transfer: Transfer,
    status: Status,
    /// The previous transfer in the chain. Neighbours are linked by id, not by time, because a retry renews the times
    /// of all transfers but the burnt one.
    previous: Option<TransferId>,
    next: Option<TransferId>,
}

impl Noted {
    fn refusal(&self) -> Refusal {
        Refusal { transfer: self.transfer.clone(), status: self.status, chain: Vec::new() }
    }
}

impl Refusals {
    /// Notes the refusals among the results of one request.
    pub fn note(&mut self, transfers: &[Transfer], results: &[CreateResult<Status>]) {
        for (index, result) in results.iter().enumerate() {
            if !matches!(result.status, Status::Created | Status::Exists | Status::IdAlreadyFailed) {
                self.count += u64::from(result.status != Status::LinkedEventFailed);
                self.insert(transfers, index, result);
            }
        }
    }

    /// Counts the steps and groups of one request that the rules refused. `stored_count` is the number of refusals that
    /// the request has stored. A retry of a refused attempt stores none, and so isn't counted again.
    pub fn count_steps(&mut self, steps: &[Step], outcomes: &[StepOutcome], stored_count: usize) {
        let mut conflicts_count = 0;
        let mut early_voids_count = 0;
        // All members of a group have the same status, so the last member stands for the group.
        for (_, outcome) in steps.iter().zip(outcomes).filter(|(step, _)| !step.linked) {
            match outcome.status {
                // A conflict with a booked step is refused without storing anything.
                StepStatus::ExistsWithDifferentBody | StepStatus::StepAlreadyBooked => conflicts_count += 1,
                // A void that arrives before its hold succeeds, but stores a refusal for that hold.
                StepStatus::Created if outcome.record.is_none() => early_voids_count += 1,
                _ => {}
            }
        }
        self.count += stored_count.saturating_sub(early_voids_count) as u64 + conflicts_count;
    }

    pub fn get(&self, id: TransferId) -> Option<Refusal> {
        self.noted(id).map(Noted::refusal)
    }

    /// Returns the latest refusal of each transfer in the chain of `id`, in order; nothing if no other one is known.
    pub fn chain(&self, id: TransferId) -> Vec<Refusal> {
        // Clients may repeat ids, so the links may form a circle.
        let mut seen = BTreeSet::from([id]);
        let mut walk = |step: fn(&Noted) -> Option<TransferId>| -> Vec<Refusal> {
            let neighbour = |noted: &&Noted| self.noted(step(noted).filter(|id| seen.insert(*id))?);
            iter::successors(self.noted(id), neighbour).skip(1).take(CHAIN_REACH).map(Noted::refusal).collect()
        };
        let before = walk(|noted| noted.previous);
        let after = walk(|noted| noted.next);
        if before.is_empty() && after.is_empty() {
            return Vec::new();
        }
        before.into_iter().rev().chain(self.get(id)).chain(after).collect()
    }

    fn noted(&self, id: TransferId) -> Option<&Noted> {
        self.indexes.get(&id).map(|index| &self.ring[*index])
    }

    /// Records the refusal of `transfers[index]`. It replaces an earlier refusal of the same id, unless that refusal
    /// burnt the id. A new id evicts the oldest refusal if the ring is full.
    #[cold]
    fn insert(&mut self, transfers: &[Transfer], index: usize, result: &CreateResult<Status>) {
        let is_linked = |transfer: &Transfer| transfer.flags.contains(TransferFlags::LINKED);
        let transfer = &transfers[index];
        let refusal = Noted {
            transfer: Transfer { timestamp: result.timestamp, ..transfer.clone() },
            status: result.status,
            previous: transfers[..index].last().filter(|previous| is_linked(previous)).map(|previous| previous.id),
            next: if is_linked(transfer) { transfers.get(index + 1).map(|next| next.id) } else { None },
        };
        let id = transfer.id;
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
    fn a_chain_is_found_from_each_of_its_transfers_also_after_a_retry() {
        let mut refusals = Refusals::default();
        let linked = TransferFlags::LINKED;
        let last = TransferFlags::NONE;
        let sent = [(1, linked), (2, linked), (3, last), (4, last), (5, linked), (5, last)];
        let sent = sent.map(|(id, flags)| Transfer { id: TransferId(id), flags, ..Transfer::default() });
        for (timestamp, cause) in [(1, Status::ExceedsCredits), (9, Status::IdAlreadyFailed)] {
            let other = Status::LinkedEventFailed;
            let statuses = [other, cause, other, cause, other, other];
            refusals.note(&sent, &statuses.map(|status| CreateResult { status, timestamp }));
            let ids = |id| refusals.chain(TransferId(id)).iter().map(|leg| leg.transfer.id.0).collect::<Vec<_>>();
            assert_eq!([1, 2, 3].map(ids), [[1, 2, 3]; 3]);
            assert!(ids(4).is_empty() && ids(5).is_empty());
            assert_eq!(refusals.chain(TransferId(1))[1].status, Status::ExceedsCredits);
        }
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
