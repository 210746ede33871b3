//! Rate-limits requests to verify the replica's state.
//!
//! The node can't apply log entries while a verification reads the accounts and the unflushed change events.
//! Verifications are therefore spaced out in proportion to the number of records that they read, and only a few may be
//! open at once.
//!
//! All tenants (callers restricted to specific ledgers) share one budget, and unrestricted callers share another, so
//! that tenants can't prevent an operator from running a verification.
//!
//! Not here: running a verification (`integrity/verification.rs`).

use std::time::Duration;

use jangbu_transport::RateLimiter;
use tokio::{
    sync::{Mutex, Semaphore, SemaphorePermit},
    time::{Instant, sleep},
};

use super::{
    per_identity::{IdentityKey, IdentityLimit, OpenCall},
    tenant::Scope,
};
use crate::error::CallError;

/// The most verifications of one identity that may wait or run.
pub(crate) const OPEN_PER_IDENTITY_MAX: usize = 2;

/// The most verifications of one budget that may wait or run.
pub(crate) const OPEN_MAX: usize = 8;

/// The time between two recounts, for each account and event in them. It is far longer than recounting a record takes,
/// so entries are applied most of the time.
const INTERVAL_NS_PER_RECORD: u64 = 2_000;

/// How many recounts may follow another without a wait. `jangbu verify --deep` makes two, and more if the replica has
/// passed its first index.
const BURST: u32 = 2;

pub struct VerificationLimits {
    per_identity: IdentityLimit,
    all_ledgers: Budget,
    tenants: Budget,
}

impl Default for VerificationLimits {
    fn default() -> Self {
        let per_identity = IdentityLimit::new(OPEN_PER_IDENTITY_MAX, "too many verifications for this identity");
        Self { per_identity, all_ledgers: Budget::new(), tenants: Budget::new() }
    }
}

impl VerificationLimits {
    /// Admits a verification, unless its identity or its budget has too many open.
    pub fn admit(&self, identity: IdentityKey, scope: Scope) -> Result<VerificationSlot<'_>, CallError> {
        let budget = match scope {
            Scope::AllLedgers => &self.all_ledgers,
            Scope::Tenant(_) => &self.tenants,
        };
        let of_identity = self.per_identity.acquire(identity)?;
        let of_budget = budget.open.try_acquire().map_err(|_| CallError::Overloaded {
            what: "too many verifications on this node",
            retry_after: Duration::from_secs(1),
        })?;
        Ok(VerificationSlot { budget, _of_budget: of_budget, _of_identity: of_identity })
    }
}

/// An admitted verification, which counts as open until it is dropped.
pub struct VerificationSlot<'a> {
    budget: &'a Budget,
    _of_budget: SemaphorePermit<'a>,
    _of_identity: OpenCall<'a>,
}

impl VerificationSlot<'_> {
    /// Waits until a recount of this many records may begin.
    pub async fn wait_to_recount(&self, records_count: u64) {
        self.budget.take_turn(Duration::from_nanos(records_count * INTERVAL_NS_PER_RECORD)).await;
    }
}

struct Budget {
    open: Semaphore,
    recounts: Mutex<RateLimiter>,
}

impl Budget {
    fn new() -> Self {
        Self { open: Semaphore::new(OPEN_MAX), recounts: Mutex::default() }
    }

    /// Waits until a recount may begin, in the order of arrival. A caller that gives up before costs nothing.
    async fn take_turn(&self, interval: Duration) {
        let mut recounts = self.recounts.lock().await;
        if let Err(delay) = recounts.check(Instant::now(), interval * BURST) {
            sleep(delay).await;
        }
        recounts.charge(Instant::now(), interval);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn recounts_beyond_a_burst_are_an_interval_apart() {
        let budget = Budget::new();
        let began = Instant::now();
        let mut seconds = Vec::new();
        for _ in 0..6 {
            budget.take_turn(SECOND).await;
            seconds.push(began.elapsed().as_secs());
        }
        assert_eq!(seconds, [0, 0, 0, 1, 2, 3]);
        for _ in 0..50 {
            timeout(SECOND / 100, budget.take_turn(SECOND)).await.expect_err("it is too early");
        }
        budget.take_turn(SECOND).await;
        assert_eq!(began.elapsed().as_secs(), 4, "cancelled calls delay no other");
    }
}
