//! An openraft responder that notifies an observer when an entry is committed and when it is applied. It is used to
//! trace individual requests.
//!
//! 1. The proposer submits the entry with `client_write_ff`.
//! 2. A quorum stores the entry, and the observer is told that the entry is committed.
//! 3. The state machine applies the entry, and the observer is told that the entry is applied.
//! 4. The proposer receives the result.
//!
//! The observer is called synchronously, so it sees the exact times. The proposer sees the result only when its task is
//! next scheduled.
//!
//! Not here: untraced entries, which are the vast majority, and use openraft's `client_write`.

use std::sync::Arc;

use openraft::{OptionalSend, RaftTypeConfig, raft::responder::Responder, type_config::alias::LogIdOf};
use tokio::sync::oneshot;

/// Observes the progress of one proposed entry. Each method is called at most once, `committed` before `applied`, and
/// delays Raft for as long as it takes.
pub trait WriteObserver: Send + Sync + 'static {
    /// Reports that the entry is durable on a quorum. This replica, the leader, is about to apply it.
    fn committed(&self);

    /// Reports that this replica has applied the entry. If `committed` wasn't called before, the proposal has failed
    /// instead.
    fn applied(&self);
}

/// A responder for openraft that calls an observer, and then returns the result to the proposer.
pub struct ObservedResponder<T> {
    observer: Arc<dyn WriteObserver>,
    result: oneshot::Sender<T>,
}

impl<T> ObservedResponder<T> {
    pub fn new(observer: Arc<dyn WriteObserver>) -> (Self, oneshot::Receiver<T>) {
        let (result, receiver) = oneshot::channel();
        (Self { observer, result }, receiver)
    }
}

impl<C: RaftTypeConfig, T: OptionalSend + 'static> Responder<C, T> for ObservedResponder<T> {
    fn on_commit(&mut self, _: LogIdOf<C>) {
        self.observer.committed();
    }

    fn on_complete(self, result: T) {
        self.observer.applied();
        // The proposer may have given up.
        let _ = self.result.send(result);
    }
}
