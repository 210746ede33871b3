//! Queues each tenant's reads that can go to the disk, so that no tenant fills the queue of the read threads.
//!
//! A query's cost isn't known before it runs: a filter that matches nothing examines thousands of events. So the bound is on
//! queries in progress. The others wait in order of arrival, each with its slot of `limits.reads_max`; so one tenant gets only nine
//! tenths of the slots. A tenant is the first ledger of a caller that was granted only some; callers of all ledgers share a wider
//! queue.
//!
//! The queues also bound memory: a query keeps the rows that it has found while it waits for a read thread again, and what those
//! threads allocate counts for no connection.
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

/// In the place of a tenant: no ledger has this number.
pub const ALL_LEDGERS: u32 = 0;

/// Of [`ALL_LEDGERS`], where a few slow queries must not delay the quick ones.
const ALL_LEDGERS_QUERIES_MAX: usize = 16;

/// Of all queues together, as one client can be many tenants. Each query holds up to a page of some megabytes.
const TOTAL_QUERIES_MAX: usize = 64;

/// By tenant. A semaphore lives as long as a permit of it is held or awaited.
type Semaphores = Mutex<BTreeMap<u32, Weak<Semaphore>>>;

pub struct TenantReads {
    /// Of one tenant.
    slots_max: usize,
    slots: Semaphores,
    queues: Semaphores,
    running: Semaphore,
    metrics: Arc<Metrics>,
}

impl TenantReads {
    pub fn new(reads_max: usize, metrics: Arc<Metrics>) -> Self {
        let (slots, queues) = Default::default();
        Self {
            slots_max: reads_max - reads_max / 10,
            slots,
            queues,
            running: Semaphore::new(TOTAL_QUERIES_MAX),
            metrics,
        }
    }

    /// Counts a read that is ready to run its queries against its tenant, until the permit is dropped.
    pub fn admit(&self, tenant: Option<u32>) -> Result<Option<OwnedSemaphorePermit>, CallError> {
        let slot = tenant.map(|tenant| semaphore(&self.slots, tenant, self.slots_max).try_acquire_owned());
        slot.transpose().map_err(|_| {
            self.metrics.shed(metrics::READS);
            CallError::Overloaded { what: "reads of this ledger in flight", retry_after: Duration::from_millis(50) }
        })
    }

    /// Runs a query when its turn comes, or without a tenant at once. Blocks on the tenant's earlier queries.
    pub async fn run<T>(&self, tenant: Option<u32>, query: impl Future<Output = T>) -> T {
        let mut _turn = None;
        if let Some(tenant) = tenant {
            let queries_max = if tenant == ALL_LEDGERS { ALL_LEDGERS_QUERIES_MAX } else { QUERIES_MAX };
            let of_tenant = semaphore(&self.queues, tenant, queries_max).acquire_owned().await;
            _turn = Some((of_tenant.expect("it is never closed"), self.running.acquire().await.expect("nor is this")));
        }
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
        for tenant in [Some(700), Some(ALL_LEDGERS)].repeat(QUERIES_MAX) {
            let mut query = Box::pin(reads.run(tenant, pending::<()>()));
            assert!(query.as_mut().now_or_never().is_none());
            slow.push(query);
        }
        let mut next = Box::pin(reads.run(Some(700), ready(())));
        assert!(next.as_mut().now_or_never().is_none(), "it waits for its tenant's queries");
        assert!(reads.run(Some(800), ready(())).now_or_never().is_some());
        assert!(reads.run(Some(ALL_LEDGERS), ready(())).now_or_never().is_some());
        drop(slow);
        assert!(next.now_or_never().is_some());
        drop(semaphore(&reads.queues, 900, QUERIES_MAX));
        assert_eq!(reads.queues.lock().unwrap_or_else(poisoned).len(), 1, "idle queues are removed");
    }

    #[test]
    fn few_queries_hold_rows_at_once_whoever_asks() {
        let begun_count = |tenant_of: fn(u32) -> u32| {
            let (reads, begun) = (TenantReads::new(1_000, Metrics::new(1)), Cell::new(0));
            let slow = async || {
                begun.set(begun.get() + 1);
                pending::<()>().await;
            };
            let query = |number| Box::pin(reads.run(Some(tenant_of(number)), slow()));
            let mut queries: Vec<_> = (1..=1_000).map(query).collect();
            assert!(queries.iter_mut().all(|query| query.now_or_never().is_none()));
            begun.get()
        };
        assert_eq!(begun_count(|_| ALL_LEDGERS), ALL_LEDGERS_QUERIES_MAX);
        assert_eq!(begun_count(|number| number), TOTAL_QUERIES_MAX);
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
