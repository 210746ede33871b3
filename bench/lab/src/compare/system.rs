//! What the comparison needs of a system: three replicas on this machine that accept the same requests.
//!
//! Invariants
//! * A request that counts as done is durable on a majority of the replicas.
//! * A system that can't do a workload skips it; it never does something else instead.

use std::time::Duration;

use anyhow::{Result, ensure};
use futures_util::{FutureExt as _, future::BoxFuture};

use super::workload::{HISTORY_TRANSFERS_COUNT, Request, Row};

/// Three running replicas, which end on drop.
pub trait System: Send + Sync {
    fn name(&self) -> &'static str;

    /// The main process of each replica that is running.
    fn replicas(&self) -> Vec<u32>;

    fn can(&self, row: &Row) -> bool;

    /// Creates the accounts from 0 to `count`, if they don't exist.
    fn open_accounts(&self, count: u64) -> BoxFuture<'_, Result<()>>;

    /// Does the maintenance that an operator would do after a bulk load, outside of measured time.
    fn finish_preload(&self) -> BoxFuture<'_, Result<()>> {
        std::future::ready(Ok(())).boxed()
    }

    /// The callers of a workload, each for its own task.
    fn callers<'a>(&'a self, row: &'a Row) -> BoxFuture<'a, Result<Vec<Box<dyn Caller>>>>;

    /// Called before a load under which a replica is killed, outside of measured time, so that it restarts soon.
    fn make_ready_for_a_kill(&self) -> BoxFuture<'_, Result<()>> {
        std::future::ready(Ok(())).boxed()
    }

    /// Kills a follower with SIGKILL.
    fn kill_follower(&mut self) -> BoxFuture<'_, Result<()>>;

    /// Kills the leader with SIGKILL. `None`: there is no automatic failover.
    fn kill_leader(&mut self) -> Option<BoxFuture<'_, Result<()>>>;

    /// Starts the killed replica, and waits until it has caught up. Returns how long after its start it had answered
    /// a payment and a linearizable lookup, if that is measured.
    fn revive(&mut self) -> BoxFuture<'_, Result<Option<Duration>>>;
}

/// A caller with one request in flight.
pub trait Caller: Send {
    /// Sends a request until it is done: retries count towards its latency.
    fn ask<'a>(&'a mut self, request: &'a Request) -> BoxFuture<'a, Result<()>>;

    /// The replica that it prefers: an index into [`PLACES`].
    fn place(&self) -> usize {
        0
    }
}

/// Checks that a history has all the transfers that were asked for. A shorter history would be cheaper to read.
pub fn check_history(transfers_count: usize, account: u64) -> Result<()> {
    ensure!(
        transfers_count == HISTORY_TRANSFERS_COUNT as usize,
        "the history of account {account} has {transfers_count} transfers instead of {HISTORY_TRANSFERS_COUNT}"
    );
    Ok(())
}

/// The replicas by their role at the start of a workload.
pub const PLACES: [&str; 3] = ["leader", "first follower", "second follower"];
