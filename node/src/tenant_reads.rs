//! Queues each tenant's reads that can go to the disk, so that no tenant fills the queue of the read threads.
//!
//! A query's cost isn't known before it runs: a filter that matches nothing examines thousands of events. So the bound is on
//! queries in progress. The others wait in order of arrival, and none is refused. A tenant is the first ledger of a caller that
//! was granted only some; callers of all ledgers don't wait.
//!
//! Not here: a tenant's writes (`admission.rs`), the load of the whole node (`concurrency_limit.rs`).

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, Weak},
};

use jangbu_raft_store::panics::poisoned;
use tokio::sync::Semaphore;

/// Of one tenant: half of the threads that read the disk.
const QUERIES_MAX: usize = 2;

#[derive(Default)]
pub struct TenantReads {
    /// A queue lives as long as a query runs or waits in it.
    queues: Mutex<BTreeMap<u32, Weak<Semaphore>>>,
}

impl TenantReads {
    /// Runs a query when its turn comes. Blocks on the tenant's earlier queries.
    pub async fn run<T>(&self, tenant: Option<u32>, query: impl Future<Output = T>) -> T {
        let _permit = match tenant {
            Some(tenant) => Some(self.queue(tenant).acquire_owned().await.expect("a queue is never closed")),
            None => None,
        };
        query.await
    }

    fn queue(&self, tenant: u32) -> Arc<Semaphore> {
        let mut queues = self.queues.lock().unwrap_or_else(poisoned);
        queues.get(&tenant).and_then(Weak::upgrade).unwrap_or_else(|| {
            queues.retain(|_, queue| queue.strong_count() > 0);
            let queue = Arc::new(Semaphore::new(QUERIES_MAX));
            queues.insert(tenant, Arc::downgrade(&queue));
            queue
        })
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn slow_queries_of_one_tenant_delay_only_its_own() {
        let reads = TenantReads::default();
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
        drop(reads.queue(900));
        assert_eq!(reads.queues.lock().unwrap_or_else(poisoned).len(), 1, "idle queues are removed");
    }
}
