//! The history of a test: every transfer that clients sent, and its outcome as far as they know it.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard},
};

use jangbu_ledger::{CreateTransferStatus, Transfer, TransferId};

/// The outcome of a transfer, as far as its client knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransferOutcome {
    /// Sent, without a final response: it may have been done, or may yet be.
    Unknown,
    /// Done, with this timestamp.
    Acknowledged { timestamp: u64 },
    /// Refused by the rules.
    Refused(CreateTransferStatus),
    /// The cluster answered that nothing was done.
    NotDone,
}

/// Every transfer of a test. Shared by the clients.
#[derive(Debug, Default)]
pub struct History {
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    payments: BTreeMap<TransferId, (Transfer, TransferOutcome)>,
    acknowledged_count: usize,
    troubles: Vec<String>,
}

impl History {
    /// Records a transfer before its first attempt.
    pub fn asked(&self, transfer: &Transfer) {
        let before = self.inner().payments.insert(transfer.id, (transfer.clone(), TransferOutcome::Unknown));
        assert!(before.is_none(), "a test asks each id once; asking again is the judge's");
    }

    pub fn told(&self, id: TransferId, outcome: TransferOutcome) {
        let mut inner = self.inner();
        inner.acknowledged_count += usize::from(matches!(outcome, TransferOutcome::Acknowledged { .. }));
        let payment = inner.payments.get_mut(&id).expect("only what was asked is answered");
        assert!(matches!(payment.1, TransferOutcome::Unknown), "{id} was told {:?} and then {outcome:?}", payment.1);
        payment.1 = outcome;
    }

    /// Records the result of one event.
    pub fn answered(&self, id: TransferId, status: CreateTransferStatus, timestamp: u64) -> TransferOutcome {
        let outcome = match status {
            // `exists` to an id of our own is the response to a retry: done, by an earlier attempt.
            CreateTransferStatus::Created | CreateTransferStatus::Exists => TransferOutcome::Acknowledged { timestamp },
            refused => TransferOutcome::Refused(refused),
        };
        self.told(id, outcome);
        outcome
    }

    /// Records the error of a call. Some tests allow none.
    pub fn trouble(&self, words: String) {
        self.inner().troubles.push(words);
    }

    pub fn troubles(&self) -> Vec<String> {
        self.inner().troubles.clone()
    }

    pub fn acknowledged_count(&self) -> usize {
        self.inner().acknowledged_count
    }

    pub fn payments(&self) -> Vec<(Transfer, TransferOutcome)> {
        self.inner().payments.values().cloned().collect()
    }

    /// Transfers with an unknown outcome, by id; the ids of one client are in the order in which it sent them.
    pub fn unknown(&self) -> Vec<Transfer> {
        self.inner()
            .payments
            .values()
            .filter(|(_, outcome)| *outcome == TransferOutcome::Unknown)
            .map(|(transfer, _)| transfer.clone())
            .collect()
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        // A client that panicked fails the test by itself; what it recorded before is still true.
        self.inner.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }
}
