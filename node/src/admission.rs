//! Bounds the writes that this node queues, by priority, and refuses the rest before any work is done for them.
//!
//! The bounds are on requests, bytes and time: when the oldest request has waited too long, more arrives than gets done, and a
//! longer queue would only delay every caller. Posts and voids go before new payments, and those before imports: imports may
//! use half of the capacity, new payments nine tenths, and the rest is reserved for what releases held money. Callers
//! that were granted only some ledgers (tenants) have much smaller bounds of their own, on bytes and on lookups on disk: a full
//! request of stored ids takes every replica a third of a second, and a stream of those would keep all other ledgers out.
//!
//! Invariants
//! * A refusal means that nothing was done: `RESOURCE_EXHAUSTED`, with a delay before the retry.
//! * Capacity is released exactly once, when its [`Permit`] is dropped.
//!
//! Not here: the order of what was admitted (`group/write/batcher.rs`), limits on connections (`transport`).

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use jangbu_proto::{
    batch::BatchBuilder,
    reason,
    request::{PackedRequest, Priority},
};
use jangbu_raft_store::panics::poisoned;
use jangbu_transport::RateLimiter;
use tokio::{sync::Notify, time::Instant};

use crate::{config::Limits, environment::Entropy, error::CallError, metrics::Metrics};

/// Tenths of the capacity that requests of a priority may help to fill.
fn share_tenths(priority: Priority) -> usize {
    match priority {
        Priority::Finish => 10,
        Priority::Start => 9,
        Priority::Import => 5,
    }
}

/// The first ledger of a caller that was granted only some.
type Tenant = u32;

/// A tenant may use the lookups of this time at once, and one request beyond them.
const LOOKUPS_BURST: Duration = Duration::from_secs(1);

/// The capacity for writes.
pub struct Admission {
    requests_max: usize,
    bytes_max: usize,
    tenant_bytes_max: usize,
    /// What one lookup on disk costs a tenant.
    lookup_interval: Duration,
    wait_max: Duration,
    entropy: Arc<dyn Entropy>,
    metrics: Arc<Metrics>,
    usage: Mutex<Usage>,
    emptied: Notify,
}

#[derive(Default)]
struct Usage {
    requests: usize,
    bytes: usize,
    /// Only tenants with requests in progress.
    tenant_bytes: BTreeMap<Tenant, usize>,
    /// The limiter of each tenant's lookups on disk. There is at most one entry for each ledger that was granted.
    lookups: BTreeMap<Tenant, RateLimiter>,
    closed: bool,
    /// By priority: since when the oldest request waits although a leader is known; set by the batcher.
    oldest: [Option<Instant>; Priority::ALL.len()],
}

impl Usage {
    /// How long the oldest request waits that goes before or with this priority: imports that wait keep no payment out.
    fn waited(&self, priority: Priority) -> Duration {
        let oldest = self.oldest[..=priority as usize].iter().flatten().min();
        oldest.map_or(Duration::ZERO, |oldest| oldest.elapsed())
    }
}

/// Reserved capacity; dropped when the request is answered.
pub struct Permit {
    pub priority: Priority,
    /// Whether another node has admitted the requests.
    pub is_forwarded: bool,
    admission: Arc<Admission>,
    tenant: Option<Tenant>,
    requests: usize,
    bytes: usize,
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut usage = self.admission.usage();
        usage.requests -= self.requests;
        usage.bytes -= self.bytes;
        if let Some(tenant) = self.tenant {
            match usage.tenant_bytes.get_mut(&tenant) {
                Some(bytes) if *bytes > self.bytes => *bytes -= self.bytes,
                _ => drop(usage.tenant_bytes.remove(&tenant)),
            }
        }
        self.admission.metrics.queue(usage.requests, usage.bytes);
        if usage.requests == 0 {
            self.admission.emptied.notify_waiters();
        }
    }
}

impl Admission {
    pub fn new(limits: &Limits, entropy: Arc<dyn Entropy>, metrics: Arc<Metrics>) -> Self {
        Self {
            requests_max: limits.requests_max,
            bytes_max: limits.requests_bytes_max,
            tenant_bytes_max: limits.tenant_bytes_max,
            lookup_interval: Duration::from_secs(1) / limits.tenant_lookups_per_second,
            wait_max: limits.queue_wait_max(),
            entropy,
            metrics,
            usage: Mutex::default(),
            emptied: Notify::new(),
        }
    }

    /// Capacity for a request of this size, which need not be decoded yet.
    pub fn admit(
        self: &Arc<Self>,
        priority: Priority,
        tenant: Option<Tenant>,
        bytes: usize,
    ) -> Result<Permit, CallError> {
        let mut usage = self.usage();
        if usage.closed {
            return Err(shutting_down());
        }
        // A capacity too small to be divided is shared by all.
        let share = |whole: usize| whole / 10 * share_tenths(priority) + whole % 10;
        let waited = usage.waited(priority);
        let of_tenant = tenant.and_then(|tenant| usage.tenant_bytes.get(&tenant));
        let full = if usage.requests >= share(self.requests_max) {
            Some("requests in the queue")
        } else if usage.bytes + bytes > share(self.bytes_max) {
            Some("bytes in the queue")
        } else if of_tenant.is_some_and(|bytes| *bytes >= share(self.tenant_bytes_max)) {
            Some("bytes of this ledger in the queue")
        } else if waited > self.wait_max / 10 * share_tenths(priority) as u32 {
            Some("time in the queue")
        } else {
            None
        };
        if let Some(what) = full {
            return Err(self.refuse(priority, what, waited));
        }
        let mut permit = self.grant(&mut usage, priority, 1, bytes);
        if let Some(tenant) = tenant {
            *usage.tenant_bytes.entry(tenant).or_default() += bytes;
            permit.tenant = Some(tenant);
        }
        Ok(permit)
    }

    /// Charges a tenant for the lookups on disk that its request needs, or refuses it. A request that needs none always passes.
    pub fn admit_lookups(&self, priority: Priority, tenant: Tenant, count: usize) -> Result<(), CallError> {
        if count == 0 {
            return Ok(());
        }
        let mut usage = self.usage();
        self.check_debt_in(&usage, priority, tenant)?;
        let limiter = usage.lookups.entry(tenant).or_default();
        limiter.charge(Instant::now(), self.lookup_interval * count as u32);
        Ok(())
    }

    /// Refuses a tenant that may cause no more lookups on disk for now.
    pub fn check_debt(&self, priority: Priority, tenant: Tenant) -> Result<(), CallError> {
        self.check_debt_in(&self.usage(), priority, tenant)
    }

    fn check_debt_in(&self, usage: &Usage, priority: Priority, tenant: Tenant) -> Result<(), CallError> {
        let Some(limiter) = usage.lookups.get(&tenant) else { return Ok(()) };
        let Err(delay) = limiter.check(Instant::now(), LOOKUPS_BURST) else { return Ok(()) };
        self.metrics.shed(priority.name());
        // An earlier retry would be refused again, so jitter only adds to the delay.
        let retry_after = delay + self.retry_after(Duration::ZERO);
        Err(CallError::TenantLookups { retry_after })
    }

    /// Capacity for requests that another node has admitted and forwards. They are never refused for overload: their callers would
    /// have waited in vain, and each node forwards a few entries at a time.
    pub fn admit_forwarded(self: &Arc<Self>, requests: &[PackedRequest]) -> Result<Permit, CallError> {
        let bytes = requests.iter().map(|request| BatchBuilder::bytes_of(request.packed.bytes())).sum();
        let mut usage = self.usage();
        if usage.closed {
            return Err(shutting_down());
        }
        // They have waited already, so they go first.
        let mut permit = self.grant(&mut usage, Priority::Finish, requests.len(), bytes);
        permit.is_forwarded = true;
        Ok(permit)
    }

    fn grant(self: &Arc<Self>, usage: &mut Usage, priority: Priority, requests: usize, bytes: usize) -> Permit {
        usage.requests += requests;
        usage.bytes += bytes;
        self.metrics.queue(usage.requests, usage.bytes);
        Permit { priority, is_forwarded: false, admission: self.clone(), tenant: None, requests, bytes }
    }

    /// The refusal of a request because of `what`, after the queue's oldest has `waited` for so long.
    pub fn refuse(&self, priority: Priority, what: &'static str, waited: Duration) -> CallError {
        self.metrics.shed(priority.name());
        CallError::Overloaded { what, retry_after: self.retry_after(waited) }
    }

    /// Refuses all requests from now on.
    pub fn close(&self) {
        self.usage().closed = true;
    }

    /// Waits until everything that was admitted is answered.
    pub async fn emptied(&self) {
        loop {
            let emptied = self.emptied.notified();
            if self.usage().requests == 0 {
                return;
            }
            emptied.await;
        }
    }

    pub fn set_oldest(&self, oldest: [Option<Instant>; Priority::ALL.len()]) {
        self.usage().oldest = oldest;
    }

    /// About as long as the queue is, with jitter, so that refused callers don't all return at once.
    fn retry_after(&self, waited: Duration) -> Duration {
        let base = waited.clamp(Duration::from_millis(50), Duration::from_secs(1));
        base / 2 + base.mul_f64((self.entropy.next_u64() % 1_024) as f64 / 1_024.0)
    }

    fn usage(&self) -> std::sync::MutexGuard<'_, Usage> {
        self.usage.lock().unwrap_or_else(poisoned)
    }
}

/// The response to calls that arrive while the node stops.
pub fn shutting_down() -> CallError {
    CallError::unavailable(reason::SHUTTING_DOWN, "this node is stopping; use another")
}

#[cfg(test)]
mod tests {
    use jangbu_proto::batch::{EVENTS_MAX, RECORD_BYTES, REQUEST_BYTES_MAX};

    use super::*;
    use crate::{Environment, config::REQUESTS_BYTES_MIN};

    #[test]
    fn large_requests_of_one_tenant_leave_capacity_to_the_others() {
        let entropy = Environment::production().entropy;
        let admission = Arc::new(Admission::new(&Limits::default(), entropy, Metrics::new(1)));
        let full = |tenant| admission.admit(Priority::Finish, tenant, EVENTS_MAX * RECORD_BYTES).ok();
        let admitted: Vec<Permit> = (0..300).map_while(|_| full(Some(700))).collect();
        assert_eq!(admitted.len(), 2);
        assert!(admission.admit(Priority::Start, Some(710), RECORD_BYTES).is_ok());
        assert_eq!((0..10).map_while(|_| full(None)).collect::<Vec<_>>().len(), 10, "callers of all ledgers");
        drop(admitted);
        assert!(admission.usage().tenant_bytes.is_empty());
    }

    #[test]
    fn the_smallest_limits_admit_the_largest_request_of_each_priority() {
        let limits = Limits { requests_bytes_max: REQUESTS_BYTES_MIN, tenant_bytes_max: 64 << 10, ..Limits::default() };
        let admission = Arc::new(Admission::new(&limits, Environment::production().entropy, Metrics::new(1)));
        for priority in Priority::ALL {
            assert!(admission.admit(priority, Some(700), BatchBuilder::bytes_of(REQUEST_BYTES_MAX)).is_ok());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_tenant_with_too_many_lookups_is_admitted_after_its_retry_delay() {
        let admission = Admission::new(&Limits::default(), Environment::production().entropy, Metrics::new(1));
        let admit = || admission.admit_lookups(Priority::Start, 700, 2 * EVENTS_MAX);
        assert!(admit().is_ok());
        let Err(CallError::TenantLookups { retry_after }) = admit() else { panic!("it isn't refused") };
        tokio::time::advance(retry_after).await;
        assert!(admit().is_ok(), "after {retry_after:?}");
    }
}
