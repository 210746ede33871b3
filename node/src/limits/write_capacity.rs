//! Limits the size of this node's write queue by priority, and refuses further writes before they have any effect.
//!
//! The limit is in bytes. Each request counts as at least 12 KiB, which also limits the number of requests.
//!
//! Imports may use half of the capacity, and new payments may use 90%. The rest is reserved for posts and voids of
//! pending transfers, which have the highest priority because they release held money.
//!
//! Calls that are waiting for the concurrency limit also count towards the queue's size. A call may wait only while the
//! queue is below half of the limit for the call's priority. This keeps waiting calls from crowding out the others.
//!
//! Each tenant (a caller restricted to specific ledgers) also has a rate limit on the disk lookups that its writes
//! cause. If all the ids in a maximum-size request are already on disk, looking them up keeps every replica busy for a
//! third of a second. A stream of such requests would starve all other ledgers.
//!
//! Invariants
//! * A refused write has no effect. It gets `RESOURCE_EXHAUSTED` and a retry delay.
//! * Capacity is released exactly once, when its [`QueueSlot`] is dropped.
//!
//! Not here: the order of admitted writes and how long they may wait (`group/write/batcher.rs`), and limits on
//! connections (`transport`).

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use jangbu_proto::{
    batch::{BatchBuilder, RECORD_BYTES},
    request::{PackedRequest, Priority},
};
use jangbu_raft_store::panics::poisoned;
use jangbu_transport::RateLimiter;
use tokio::{sync::Notify, time::Instant};

use super::tenant::Tenant;
use crate::{
    config::Limits,
    environment::Entropy,
    error::{CallError, shutting_down},
    telemetry::metrics::Metrics,
};

/// Returns how full the queue may be, in tenths, for a request of this priority to be admitted.
fn share_tenths(priority: Priority) -> usize {
    match priority {
        Priority::PostOrVoid => 10,
        Priority::Start => 9,
        Priority::Import => 5,
    }
}

/// The least that a request counts as in the node's queue, for the memory of its call. The default capacity then holds
/// about 20,000 requests.
const REQUEST_BYTES_MIN: usize = 12 << 10;

/// A tenant may use its allowance of lookups for this much time in one burst, and one request beyond that.
const LOOKUPS_BURST: Duration = Duration::from_secs(1);

/// A tenant isn't charged for repeated legs while it owes this much. The charge comes after the commit, so one burst
/// could otherwise keep the tenant's batches out for minutes.
const REPEATED_LEGS_DEBT_MAX: Duration = Duration::from_secs(5);

/// Returns the bytes that a request counts as in the queue. A step of a few bytes can book many legs, so it counts at
/// least as much as its weight in transfers.
pub fn queued_bytes(request: &PackedRequest) -> usize {
    let records_bytes = request.weight as usize * RECORD_BYTES;
    BatchBuilder::bytes_of(request.packed.bytes().max(records_bytes))
}

/// The capacity for writes.
pub struct WriteCapacity {
    bytes_max: usize,
    /// The time in which a tenant earns one lookup on disk.
    lookup_interval: Duration,
    entropy: Arc<dyn Entropy>,
    metrics: Arc<Metrics>,
    usage: Mutex<Usage>,
    emptied: Notify,
}

#[derive(Default)]
struct Usage {
    requests: usize,
    bytes: usize,
    /// The limiter of each tenant's lookups on disk. There is at most one entry for each ledger that was granted.
    lookups: BTreeMap<Tenant, RateLimiter>,
    /// The limiter of the legs that each tenant's repeated steps read. It is separate from `lookups`, because its debt
    /// also refuses batches of new payments. Each priority has its own debt, so that conflicting payments can't keep
    /// captures and voids out.
    repeated_legs: BTreeMap<(Tenant, Priority), RateLimiter>,
    closed: bool,
}

/// A request's place in the write queue, which is dropped when the request is answered.
pub struct QueueSlot {
    pub priority: Priority,
    /// Whether another node has admitted the requests.
    pub is_forwarded: bool,
    capacity: Arc<WriteCapacity>,
    requests: usize,
    bytes: usize,
}

impl Drop for QueueSlot {
    fn drop(&mut self) {
        let mut usage = self.capacity.usage();
        usage.requests -= self.requests;
        usage.bytes -= self.bytes;
        self.capacity.metrics.queue(usage.requests, usage.bytes);
        if usage.requests == 0 {
            self.capacity.emptied.notify_waiters();
        }
    }
}

impl WriteCapacity {
    pub fn new(limits: &Limits, entropy: Arc<dyn Entropy>, metrics: Arc<Metrics>) -> Self {
        Self {
            bytes_max: limits.requests_bytes_max,
            lookup_interval: Duration::from_secs(1) / limits.tenant_lookups_per_second,
            entropy,
            metrics,
            usage: Mutex::default(),
            emptied: Notify::new(),
        }
    }

    /// Reserves a place in the queue for a request of this size, or refuses the request.
    pub fn admit(self: &Arc<Self>, priority: Priority, bytes: usize) -> Result<QueueSlot, CallError> {
        let mut usage = self.usage();
        if usage.closed {
            return Err(shutting_down());
        }
        let bytes = bytes.max(REQUEST_BYTES_MIN);
        if usage.bytes + bytes > self.share_bytes(priority) {
            return Err(self.refuse(priority, "too many bytes in the queue", Duration::ZERO));
        }
        Ok(self.grant(&mut usage, priority, 1, bytes))
    }

    /// Reserves the memory of a call while it waits for the concurrency limit. Returns `None` if it must not wait.
    pub fn admit_waiting(self: &Arc<Self>, priority: Priority, bytes: usize) -> Option<QueueSlot> {
        let mut usage = self.usage();
        let bytes = bytes.max(REQUEST_BYTES_MIN);
        if usage.closed || usage.bytes + bytes > self.share_bytes(priority) / 2 {
            return None;
        }
        Some(self.grant(&mut usage, priority, 1, bytes))
    }

    fn share_bytes(&self, priority: Priority) -> usize {
        self.bytes_max / 10 * share_tenths(priority)
    }

    /// Charges a tenant for the lookups on disk that its request needs, or refuses it. A request that needs none always
    /// passes.
    pub fn admit_lookups(&self, priority: Priority, tenant: Tenant, count: usize) -> Result<(), CallError> {
        if count == 0 {
            return Ok(());
        }
        let mut usage = self.usage();
        self.check_rate(usage.lookups.get(&tenant), priority)?;
        let limiter = usage.lookups.entry(tenant).or_default();
        limiter.charge(Instant::now(), self.lookup_interval * count as u32);
        Ok(())
    }

    /// Refuses a tenant that may cause no more lookups on disk for now.
    pub fn check_lookup_rate(&self, priority: Priority, tenant: Tenant) -> Result<(), CallError> {
        self.check_rate(self.usage().lookups.get(&tenant), priority)
    }

    /// Returns whether a tenant may cause no more lookups on disk for now.
    pub fn is_over_lookup_rate(&self, tenant: Tenant) -> bool {
        self.usage().lookups.get(&tenant).is_some_and(|limiter| limiter.check(Instant::now(), LOOKUPS_BURST).is_err())
    }

    /// Charges a tenant for legs of earlier requests, each at the cost of one lookup.
    pub fn charge_repeated_legs(&self, priority: Priority, tenant: Tenant, count: usize) {
        let mut usage = self.usage();
        let limiter = usage.repeated_legs.entry((tenant, priority)).or_default();
        let now = Instant::now();
        if limiter.check(now, REPEATED_LEGS_DEBT_MAX).is_ok() {
            limiter.charge(now, self.lookup_interval * count as u32);
        }
    }

    /// Refuses a tenant that has exceeded its rate of repeated legs with requests of this priority.
    pub fn check_repeated_legs_rate(&self, priority: Priority, tenant: Tenant) -> Result<(), CallError> {
        self.check_rate(self.usage().repeated_legs.get(&(tenant, priority)), priority)
    }

    fn check_rate(&self, limiter: Option<&RateLimiter>, priority: Priority) -> Result<(), CallError> {
        let Some(limiter) = limiter else { return Ok(()) };
        let Err(delay) = limiter.check(Instant::now(), LOOKUPS_BURST) else { return Ok(()) };
        self.metrics.shed(priority.name());
        // An earlier retry would be refused again, so jitter only adds to the delay.
        let retry_after = delay + self.retry_after(Duration::ZERO);
        Err(CallError::TenantLookups { retry_after })
    }

    /// Reserves a place for requests that another node has admitted and forwarded. They are never refused for overload:
    /// their callers would have waited in vain, and each node forwards only a few entries at a time.
    pub fn admit_forwarded(self: &Arc<Self>, requests: &[PackedRequest]) -> Result<QueueSlot, CallError> {
        let bytes = requests.iter().map(queued_bytes).sum();
        let mut usage = self.usage();
        if usage.closed {
            return Err(shutting_down());
        }
        // Forwarded requests have waited already, so they go first.
        let mut slot = self.grant(&mut usage, Priority::PostOrVoid, requests.len(), bytes);
        slot.is_forwarded = true;
        Ok(slot)
    }

    fn grant(self: &Arc<Self>, usage: &mut Usage, priority: Priority, requests: usize, bytes: usize) -> QueueSlot {
        usage.requests += requests;
        usage.bytes += bytes;
        self.metrics.queue(usage.requests, usage.bytes);
        QueueSlot { priority, is_forwarded: false, capacity: self.clone(), requests, bytes }
    }

    /// Counts a refusal, and returns its error. `what` names the exceeded bound, and `waited` is the queue's delay.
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

    /// Returns a retry delay close to the queue's delay, with jitter, so that refused callers don't return together.
    fn retry_after(&self, waited: Duration) -> Duration {
        let base = waited.clamp(Duration::from_millis(50), Duration::from_secs(1));
        base / 2 + base.mul_f64((self.entropy.next_u64() % 1_024) as f64 / 1_024.0)
    }

    fn usage(&self) -> std::sync::MutexGuard<'_, Usage> {
        self.usage.lock().unwrap_or_else(poisoned)
    }
}

#[cfg(test)]
mod tests {
    use jangbu_proto::batch::{EVENTS_MAX, REQUEST_BYTES_MAX};

    use super::*;
    use crate::{Environment, config::REQUESTS_BYTES_MIN};

    fn capacity(limits: &Limits) -> Arc<WriteCapacity> {
        Arc::new(WriteCapacity::new(limits, Environment::production().entropy, Metrics::new(1)))
    }

    #[test]
    fn small_requests_are_bounded_in_number() {
        let capacity = capacity(&Limits::default());
        let admitted: Vec<QueueSlot> =
            (0..30_000).map_while(|_| capacity.admit(Priority::Start, RECORD_BYTES).ok()).collect();
        assert_eq!(admitted.len(), 19_660);
    }

    #[test]
    fn waiting_calls_count_towards_the_capacity_but_leave_room_for_other_calls() {
        let capacity = capacity(&Limits::default());
        let waiting: Vec<QueueSlot> =
            (0..300).map_while(|_| capacity.admit_waiting(Priority::PostOrVoid, 1 << 20)).collect();
        let admitted: Vec<QueueSlot> = (0..300).map_while(|_| capacity.admit(Priority::Start, 1 << 20).ok()).collect();
        assert_eq!((waiting.len(), admitted.len()), (127, 103));
    }

    #[test]
    fn the_smallest_limits_admit_the_largest_request_of_each_priority() {
        let capacity = capacity(&Limits { requests_bytes_max: REQUESTS_BYTES_MIN, ..Limits::default() });
        for priority in Priority::ALL {
            assert!(capacity.admit(priority, BatchBuilder::bytes_of(REQUEST_BYTES_MAX)).is_ok());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_tenant_with_too_many_lookups_is_admitted_after_its_retry_delay() {
        let capacity = WriteCapacity::new(&Limits::default(), Environment::production().entropy, Metrics::new(1));
        let admit = || capacity.admit_lookups(Priority::Start, Tenant(700), 2 * EVENTS_MAX);
        assert!(admit().is_ok());
        let Err(CallError::TenantLookups { retry_after }) = admit() else { panic!("it isn't refused") };
        tokio::time::advance(retry_after).await;
        assert!(admit().is_ok(), "after {retry_after:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_of_repeated_legs_refuses_a_tenant_only_for_seconds() {
        let capacity = WriteCapacity::new(&Limits::default(), Environment::production().entropy, Metrics::new(1));
        for _ in 0..100 {
            capacity.charge_repeated_legs(Priority::Start, Tenant(700), EVENTS_MAX);
        }
        assert!(capacity.check_repeated_legs_rate(Priority::Start, Tenant(700)).is_err());
        tokio::time::advance(2 * REPEATED_LEGS_DEBT_MAX).await;
        assert!(capacity.check_repeated_legs_rate(Priority::Start, Tenant(700)).is_ok());
    }
}
