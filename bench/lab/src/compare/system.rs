//! What the comparison needs of a system: three replicas on this machine that accept the same requests.
//!
//! Invariants
//! * A request that counts as done is durable on a majority of the replicas.
//! * A system that can't do a workload skips it; it never does something else instead.

use anyhow::{Result, anyhow, ensure};
use futures_util::{FutureExt as _, future::BoxFuture};

use super::workload::{HISTORY_TRANSFERS_COUNT, Request, Row};

pub const REPLICAS_COUNT: usize = 3;

/// Three running replicas, which end on drop.
pub trait System: Send + Sync {
    fn name(&self) -> &'static str;

    /// The main process of each replica that is running.
    fn replicas(&self) -> Vec<u32>;

    fn can(&self, row: &Row) -> bool;

    /// Creates the accounts of the workloads.
    fn open_accounts(&self) -> BoxFuture<'_, Result<()>>;

    /// Does the maintenance that an operator would do after a bulk load, outside of measured time.
    fn finish_preload(&self) -> BoxFuture<'_, Result<()>> {
        std::future::ready(Ok(())).boxed()
    }

    /// The callers of a workload, each for its own task.
    fn callers<'a>(&'a self, row: &'a Row) -> BoxFuture<'a, Result<Vec<Box<dyn Caller>>>>;

    /// Returns the replicas' addresses for the system's Python library, separated by commas.
    fn python_addresses(&self) -> BoxFuture<'_, Result<String>> {
        std::future::ready(Err(anyhow!("{} has no Python client", self.name()))).boxed()
    }

    /// Returns the environment variables that the system's Python library needs.
    fn python_environment(&self) -> Vec<(&'static str, String)> {
        Vec::new()
    }

    /// Returns a future that kills the leader with SIGKILL, or `None` if the system has no automatic failover.
    fn kill_leader(&mut self) -> Option<BoxFuture<'_, Result<()>>> {
        None
    }
}

/// A caller with one request in flight.
pub trait Caller: Send {
    /// Sends a request until it is done: retries count towards its latency.
    fn ask<'a>(&'a mut self, request: &'a Request) -> BoxFuture<'a, Result<()>>;
}

/// Checks that a history has all the transfers that were asked for. A shorter history would be cheaper to read.
pub fn check_history(transfers_count: usize, account: u64) -> Result<()> {
    ensure!(
        transfers_count == HISTORY_TRANSFERS_COUNT as usize,
        "the history of account {account} has {transfers_count} transfers instead of {HISTORY_TRANSFERS_COUNT}"
    );
    Ok(())
}
