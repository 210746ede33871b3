//! Distinguishes panics that must terminate the process from panics that fail only one call.
//!
//! Work is marked as *critical* if the replica can't continue without it: the Raft and state machine tasks
//! (`runtime.rs`), the threads that write to disk (`blocking.rs`), and a node's background tasks. If [`is_critical`]
//! returns true, the panic hook of `jangbud` exits the process before unwinding. Any other panic unwinds only its own
//! task, which serves one call or one connection.
//!
//! Marking work as critical has no effect unless that hook is installed. This lets `jangbu skip-entry` and the
//! simulator handle panics in their own way.
//!
//! Invariants
//! * A task doesn't inherit the critical mark from its parent. If a critical task spawns a task to serve a call or a
//!   connection, the new task is not critical.
//! * If a call panics while it holds a lock on shared data, the lock is poisoned. The next task that takes the lock
//!   raises a critical panic, because the data may be inconsistent ([`poisoned`]).

use std::sync::PoisonError;

tokio::task_local! {
    static CRITICAL: ();
}

/// Returns whether the calling code is critical, so that its panic must end the process.
pub fn is_critical() -> bool {
    CRITICAL.try_with(|()| ()).is_ok()
}

/// Runs `work` as critical.
pub fn critical<T>(work: impl FnOnce() -> T) -> T {
    CRITICAL.sync_scope((), work)
}

/// Marks a future as critical.
pub fn critical_task<F: Future>(task: F) -> impl Future<Output = F::Output> {
    CRITICAL.scope((), task)
}

/// Raises a critical panic for a poisoned lock, whichever task finds it: `mutex.lock().unwrap_or_else(poisoned)`.
pub fn poisoned<T>(_: PoisonError<T>) -> T {
    critical(|| panic!("a lock is poisoned: an earlier panic may have left its data inconsistent"))
}

#[cfg(test)]
mod tests {
    use openraft_rt::AsyncRuntime as _;

    use super::*;
    use crate::runtime::Runtime;

    #[tokio::test]
    async fn a_task_of_raft_is_critical_and_a_task_that_it_spawns_is_not() {
        let task = Runtime::spawn(async {
            let spawned = tokio::spawn(async { is_critical() }).await.unwrap();
            (is_critical(), spawned)
        });
        assert_eq!(task.await.unwrap(), (true, false));
        assert!(!is_critical());
    }
}
