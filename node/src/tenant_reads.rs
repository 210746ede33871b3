//! Queues each tenant's reads that can go to the disk, so that no tenant fills the queue of the read threads.
//!
//! A query's cost isn't known before it runs: a filter that matches nothing examines thousands of events. So the bound is on
//! queries in progress. The others wait in order of arrival, each with its slot of `limits.reads_max`; so one tenant gets only nine
//! tenths of the slots. A tenant is the first ledger of a caller that was granted only some; callers of all ledgers wait only
//! with calls of many queries.
//!
//! Not here: a tenant's writes (`admission.rs`), the load of the whole node (`concurrency_limit.rs`).

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use jangbu_raft_store::panics::poisoned;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::{
    error::CallError,
    metrics::{self, Metrics},
};

/// Of one tenant: half of the threads that read the disk.
const QUERIES_MAX: usize = 2;

/// By tenant. A semaphore lives as long as a permit of it is held or awaited.
type Semaphores = Mutex<BTreeMap<u32, Weak<Semaphore>>>;

pub struct TenantReads {
    /// Of one tenant.
    slots_max: usize,
    slots: Semaphores,
    queues: Semaphores,
    metrics: Arc<Metrics>,
}

impl TenantReads {
    pub fn new(reads_max: usize, metrics: Arc<Metrics>) -> Self {
        Self { slots_max: reads_max - reads_max / 10, slots: Mutex::default(), queues: Mutex::default(), metrics }
    }

    /// Counts a read that is ready to run its queries against its tenant, until the permit is dropped.
    pub fn admit(&self, tenant: Option<u32>) -> Result<Option<OwnedSemaphorePermit>, CallError> {
        let slot = tenant.map(|tenant| semaphore(&self.slots, tenant, self.slots_max).try_acquire_owned());
        slot.transpose().map_err(|_| {
            self.metrics.shed(metrics::READS);
            CallError::Overloaded { what: "reads of this ledger in flight", retry_after: Duration::from_millis(50) }
        })
    }

    /// Runs a query when its turn comes. Blocks on the tenant's earlier queries.
    pub async fn run<T>(&self, tenant: Option<u32>, query: impl Future<Output = T>) -> T {
        let _permit = match tenant.map(|tenant| semaphore(&self.queues, tenant, QUERIES_MAX)) {
            Some(queue) => Some(queue.acquire_owned().await.expect("a queue is never closed")),
            None => None,
        };
        query.await
    }
}

fn semaphore(all: &Semaphores, tenant: u32, permits_count: usize) -> Arc<Semaphore> {
    let mut all = all.lock().unwrap_or_else(poisoned);
    all.get(&tenant).and_then(Weak::upgrade).unwrap_or_else(|| {
        all.retain(|_, other| other.strong_count() > 0);
        let new = Arc::new(Semaphore::new(permits_count));
        all.insert(tenant, Arc::downgrade(&new));
        new
    })
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn slow_queries_of_one_tenant_delay_only_its_own() {
        let reads = TenantReads::new(1_000, Metrics::new(1));
        let mut slow = Vec::new();
        for tenant in [Some(700), None].repeat(QUERIES_MAX) {
            let mut query = Box::pin(reads.run(tenant, pending::<()>()));
            assert!(query.as_mut().now_or_never().is_none());
            slow.push(query);
        }
        let mut next = Box::pin(reads.run(Some(700), ready(())));
        assert!(next.as_mut().now_or_never().is_none(), "it waits for its tenant's queries");
        assert!(reads.run(Some(800), ready(())).now_or_never().is_some());
        assert!(reads.run(None, ready(())).now_or_never().is_some(), "callers of all ledgers");
        drop(slow);
        assert!(next.now_or_never().is_some());
        drop(semaphore(&reads.queues, 900, QUERIES_MAX));
        assert_eq!(reads.queues.lock().unwrap_or_else(poisoned).len(), 1, "idle queues are removed");
    }

    #[test]
    fn waiting_reads_of_one_tenant_leave_slots_to_the_others() {
        let reads = TenantReads::new(1_000, Metrics::new(1));
        let admitted = |tenant| (0..1_000).flat_map(|_| reads.admit(tenant)).collect::<Vec<_>>();
        let waiting = admitted(Some(700));
        assert_eq!((waiting.len(), admitted(None).len()), (900, 1_000));
        assert!(reads.admit(Some(700)).is_err() && reads.admit(Some(800)).is_ok());
        drop(waiting);
        assert!(reads.admit(Some(700)).is_ok());
    }
}
