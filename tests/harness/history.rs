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

/// A transfer that a client has sent, and its outcome.
#[derive(Debug, Clone)]
pub struct SentTransfer {
    pub transfer: Transfer,
    pub outcome: TransferOutcome,
}

/// Every transfer of a test. Shared by the clients.
#[derive(Debug, Default)]
pub struct History {
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    payments: BTreeMap<TransferId, SentTransfer>,
    acknowledged_count: usize,
    errors: Vec<String>,
}

impl History {
    /// Records a transfer before its first attempt.
    pub fn asked(&self, transfer: &Transfer) {
        let sent = SentTransfer { transfer: transfer.clone(), outcome: TransferOutcome::Unknown };
        let earlier = self.inner().payments.insert(transfer.id, sent);
        assert!(earlier.is_none(), "a test records each id once; only the checker sends a transfer again");
    }

    /// Records the final outcome of a transfer. Panics if the transfer already has one.
    pub fn record_outcome(&self, id: TransferId, outcome: TransferOutcome) {
        let mut inner = self.inner();
        let sent = inner.payments.get_mut(&id).expect("only a transfer that was sent has an outcome");
        assert_eq!(sent.outcome, TransferOutcome::Unknown, "{id} has a second outcome: {outcome:?}");
        sent.outcome = outcome;

        if matches!(outcome, TransferOutcome::Acknowledged { .. }) {
            inner.acknowledged_count += 1;
        }
    }

    /// Records a node's result for a transfer, and returns the outcome that the result means.
    pub fn answered(&self, id: TransferId, status: CreateTransferStatus, timestamp: u64) -> TransferOutcome {
        let outcome = match status {
            // `exists` to an id of our own is the response to a retry: done, by an earlier attempt.
            CreateTransferStatus::Created | CreateTransferStatus::Exists => TransferOutcome::Acknowledged { timestamp },
            refused => TransferOutcome::Refused(refused),
        };
        self.record_outcome(id, outcome);
        outcome
    }

    /// Records the error of a call. Some tests allow none.
    pub fn record_error(&self, message: String) {
        self.inner().errors.push(message);
    }

    pub fn errors(&self) -> Vec<String> {
        self.inner().errors.clone()
    }

    pub fn acknowledged_count(&self) -> usize {
        self.inner().acknowledged_count
    }

    /// Returns all transfers in the order of their ids.
    pub fn payments(&self) -> Vec<SentTransfer> {
        self.inner().payments.values().cloned().collect()
    }

    /// Returns the transfers with an unknown outcome in the order of their ids, which for one client is the order in
    /// which it sent them.
    pub fn unknown(&self) -> Vec<Transfer> {
        let inner = self.inner();
        let unknown = inner.payments.values().filter(|sent| sent.outcome == TransferOutcome::Unknown);
        unknown.map(|sent| sent.transfer.clone()).collect()
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        // A client that panicked fails the test by itself; what it recorded before is still true.
        self.inner.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }
}
