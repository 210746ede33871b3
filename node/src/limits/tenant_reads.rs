//! Limits each tenant's concurrent disk queries, so that no tenant can monopolize the threads that read the disk. A
//! *tenant* is a caller whose access is restricted to specific ledgers.
//!
//! A query's cost isn't known in advance: a filter that matches nothing can examine thousands of events. The limit
//! therefore applies to the number of running queries, and further queries wait in a FIFO queue for each tenant.
//! Callers with access to all ledgers share one queue with a higher limit.
//!
//! A waiting query still counts towards the node's limit on concurrent reads (`limits.reads_max`). To leave room for
//! other callers, a tenant may use only 90% of that limit.
//!
//! The queues also bound memory. A query keeps its partial results while it waits for a read thread, and the memory
//! that those threads allocate isn't charged to any connection.
//!
//! Not here: a tenant's writes (`limits/write_capacity.rs`), the node-wide limit (`limits/concurrency.rs`).

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use jangbu_raft_store::panics::poisoned;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use super::tenant::{Scope, Tenant};
use crate::{
    error::CallError,
    telemetry::metrics::{self, Metrics},
};

/// How many queries of one tenant run at the same time. It is half the number of threads that read the disk.
pub(crate) const QUERIES_MAX: usize = 2;

/// How many queries of [`ReadQueue::AllLedgers`] run at the same time. A few slow ones must not delay the quick ones.
const ALL_LEDGERS_QUERIES_MAX: usize = 16;

/// How many queries of all queues run at the same time. One client can be many tenants, and each query holds a page of
/// up to some megabytes.
const TOTAL_QUERIES_MAX: usize = 64;

/// A semaphore for each tenant, which lives as long as one of its permits is held or awaited.
type Semaphores = Mutex<BTreeMap<Tenant, Weak<Semaphore>>>;

/// The queue in which a query waits for its turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadQueue {
    /// The query runs at once.
    Bypass,
    Tenant(Tenant),
    /// The callers that were granted all ledgers share this queue.
    AllLedgers,
}

/// Returns how many of a node's `reads_max` reads one tenant may have.
pub(crate) fn slots_per_tenant(reads_max: usize) -> usize {
    reads_max - reads_max / 10
}

pub struct TenantReads {
    /// The most reads that one tenant may have, waiting or running.
    slots_max: usize,
    slots: Semaphores,
    queues: Semaphores,
    all_ledgers_queue: Arc<Semaphore>,
    running: Semaphore,
    metrics: Arc<Metrics>,
}

impl TenantReads {
    pub fn new(reads_max: usize, metrics: Arc<Metrics>) -> Self {
        Self {
            slots_max: slots_per_tenant(reads_max),
            slots: Semaphores::default(),
            queues: Semaphores::default(),
            all_ledgers_queue: Arc::new(Semaphore::new(ALL_LEDGERS_QUERIES_MAX)),
            running: Semaphore::new(TOTAL_QUERIES_MAX),
            metrics,
        }
    }

    /// Counts a read that is ready to run its queries against its tenant, until the permit is dropped.
    pub fn admit(&self, scope: Scope) -> Result<Option<OwnedSemaphorePermit>, CallError> {
        let Scope::Tenant(tenant) = scope else { return Ok(None) };
        let Ok(slot) = semaphore(&self.slots, tenant, self.slots_max).try_acquire_owned() else {
            self.metrics.shed(metrics::READS);
            return Err(CallError::Overloaded {
                what: "too many reads in flight for this ledger",
                retry_after: Duration::from_millis(50),
            });
        };
        Ok(Some(slot))
    }

    /// Runs a query when its turn comes. Blocks on the earlier queries of its queue.
    pub async fn run<T>(&self, queue: ReadQueue, query: impl Future<Output = T>) -> T {
        let _turn = self.wait_for_turn(queue).await;
        query.await
    }

    async fn wait_for_turn(&self, queue: ReadQueue) -> Option<Turn<'_>> {
        let places = match queue {
            ReadQueue::Bypass => return None,
            ReadQueue::Tenant(tenant) => semaphore(&self.queues, tenant, QUERIES_MAX),
            ReadQueue::AllLedgers => self.all_ledgers_queue.clone(),
        };
        let in_queue = places.acquire_owned().await.expect("the semaphore is never closed");
        let in_total = self.running.acquire().await.expect("the semaphore is never closed");
        Some(Turn { _in_queue: in_queue, _in_total: in_total })
    }
}

/// The places that a running query holds.
struct Turn<'a> {
    _in_queue: OwnedSemaphorePermit,
    _in_total: SemaphorePermit<'a>,
}

/// Returns a tenant's semaphore. If it has none, creates one, and removes the entries of idle tenants.
fn semaphore(all: &Semaphores, tenant: Tenant, permits_count: usize) -> Arc<Semaphore> {
    let mut all = all.lock().unwrap_or_else(poisoned);
    if let Some(existing) = all.get(&tenant).and_then(Weak::upgrade) {
        return existing;
    }
    all.retain(|_, other| other.strong_count() > 0);
    let new = Arc::new(Semaphore::new(permits_count));
    all.insert(tenant, Arc::downgrade(&new));
    new
}

#[cfg(test)]
mod tests {
    use std::{
        cell::Cell,
        future::{pending, ready},
    };

    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn slow_queries_of_one_tenant_delay_only_its_own() {
        let reads = TenantReads::new(1_000, Metrics::new(1));
        let mut slow = Vec::new();
        for tenant in [ReadQueue::Tenant(Tenant(700)), ReadQueue::AllLedgers].repeat(QUERIES_MAX) {
            let mut query = Box::pin(reads.run(tenant, pending::<()>()));
            assert!(query.as_mut().now_or_never().is_none());
            slow.push(query);
        }
        let mut next = Box::pin(reads.run(ReadQueue::Tenant(Tenant(700)), ready(())));
        assert!(next.as_mut().now_or_never().is_none(), "it waits for its tenant's queries");
        assert!(reads.run(ReadQueue::Tenant(Tenant(800)), ready(())).now_or_never().is_some());
        assert!(reads.run(ReadQueue::AllLedgers, ready(())).now_or_never().is_some());
        drop(slow);
        assert!(next.now_or_never().is_some());
        drop(semaphore(&reads.queues, Tenant(900), QUERIES_MAX));
        assert_eq!(reads.queues.lock().unwrap_or_else(poisoned).len(), 1, "idle queues are removed");
    }

    #[test]
    fn few_queries_hold_rows_at_once_whoever_asks() {
        let begun_count = |queue_of: fn(u32) -> ReadQueue| {
            let reads = TenantReads::new(1_000, Metrics::new(1));
            let begun = Cell::new(0);
            let slow = async || {
                begun.set(begun.get() + 1);
                pending::<()>().await;
            };
            let query = |number| Box::pin(reads.run(queue_of(number), slow()));
            let mut queries: Vec<_> = (1..=1_000).map(query).collect();
            assert!(queries.iter_mut().all(|query| query.now_or_never().is_none()));
            begun.get()
        };
        assert_eq!(begun_count(|_| ReadQueue::AllLedgers), ALL_LEDGERS_QUERIES_MAX);
        assert_eq!(begun_count(|number| ReadQueue::Tenant(Tenant(number))), TOTAL_QUERIES_MAX);
    }

    #[test]
    fn waiting_reads_of_one_tenant_leave_slots_to_the_others() {
        let reads = TenantReads::new(1_000, Metrics::new(1));
        let admitted = |tenant| (0..1_000).flat_map(|_| reads.admit(tenant)).collect::<Vec<_>>();
        let waiting = admitted(Scope::Tenant(Tenant(700)));
        assert_eq!((waiting.len(), admitted(Scope::AllLedgers).len()), (900, 1_000));
        assert!(reads.admit(Scope::Tenant(Tenant(700))).is_err() && reads.admit(Scope::Tenant(Tenant(800))).is_ok());
        drop(waiting);
        assert!(reads.admit(Scope::Tenant(Tenant(700))).is_ok());
    }
}
