//! Admits and paces the verifications of this replica.
//!
//! A verification recounts the accounts and events in memory between two entries, and no entry is applied meanwhile: each one pauses
//! the replica in proportion to its accounts. So the recounts are rate-limited by their size, and only a few verifications may wait or run
//! at once. Callers of some ledgers share one budget, and callers of all ledgers another: tenants can't keep an operator from verifying.
//!
//! Not here: the recount itself, and its reads of the disk (`raft-store/src/reader/verify.rs`).

use std::{pin::pin, time::Duration};

use jangbu_proto::reason;
use jangbu_raft_store::{Scrubbed, StateReader, VerifyReport};
use jangbu_transport::RateLimiter;
use tokio::{
    sync::{Mutex, Semaphore},
    time::{Instant, sleep, timeout, timeout_at},
};

use crate::{authorization::Authorization, error::CallError, identity_limit::IdentityLimit};

/// Verifications that wait or run: of one identity, and of one budget.
const OPEN_PER_IDENTITY_MAX: usize = 2;
const OPEN_MAX: usize = 8;

/// The time between two recounts, for each account and event in them. Far longer than recounting one, so entries are applied most of the time.
const INTERVAL_NS_PER_RECORD: u64 = 2_000;

/// Recounts that may follow another without that interval: `jangbu verify --deep` makes two, and more if its first index is past.
const BURST: u32 = 2;

/// How soon a verification ends after its credential.
const CREDENTIAL_INTERVAL: Duration = Duration::from_secs(1);

pub struct Verifier {
    state: StateReader,
    per_identity: IdentityLimit,
    of_all_ledgers: Budget,
    of_some_ledgers: Budget,
}

impl Verifier {
    pub fn new(state: StateReader) -> Self {
        let per_identity = IdentityLimit::new(OPEN_PER_IDENTITY_MAX, "verifications of this identity");
        Self { state, per_identity, of_all_ledgers: Budget::new(), of_some_ledgers: Budget::new() }
    }

    /// Recounts the state at `log_index` (0: the last applied entry), and returns the totals of the caller's ledgers. `deep`: also reads
    /// everything that is stored. Blocks on the disk, and until the entry is applied.
    pub async fn verify(
        &self,
        caller: &Authorization,
        log_index: u64,
        deep: bool,
        deadline: Instant,
    ) -> Result<(VerifyReport, Scrubbed), CallError> {
        if deep {
            caller.check_all_ledgers()?;
        }
        let budget = if caller.ledgers().is_none() { &self.of_all_ledgers } else { &self.of_some_ledgers };
        let _own = self.per_identity.acquire(caller)?;
        let _open = budget.open.try_acquire().map_err(|_| CallError::Overloaded {
            what: "other verifications on this node",
            retry_after: Duration::from_secs(1),
        })?;
        let recount = while_valid(caller, timeout_at(deadline, self.recount(budget, log_index)));
        let mut report = recount.await?.map_err(|_| {
            let message = format!(
                "entry {log_index} isn't applied here yet, or the recount waits for others or takes longer than the deadline"
            );
            CallError::unavailable(reason::STALE, message)
        })??;
        let scrubbed = if deep { while_valid(caller, self.scrub(deadline)).await?? } else { Scrubbed::default() };
        caller.check_credential()?;
        report.totals.retain(|ledger, _| caller.includes(*ledger));
        Ok((report, scrubbed))
    }

    async fn recount(&self, budget: &Budget, log_index: u64) -> Result<VerifyReport, CallError> {
        let at_index = (log_index > 0).then_some(log_index);
        // An index that is past costs no recount.
        if at_index.is_none_or(|index| index >= self.state.applied().log_index) {
            budget.take_turn(Duration::from_nanos(self.state.recount_records_count() * INTERVAL_NS_PER_RECORD)).await;
        }
        self.state.verify(at_index).await?.ok_or_else(|| {
            let message = format!("later entries than {log_index} are applied here, so its state is gone");
            CallError::precondition(reason::GONE_BY, message)
        })
    }

    async fn scrub(&self, deadline: Instant) -> Result<Scrubbed, CallError> {
        let scrubbed = timeout_at(deadline, self.state.scrub()).await.map_err(|_| {
            let message =
                "the deep verification exceeded the deadline; it continues, and the node stops if it finds damage";
            CallError::unavailable(reason::STALE, message)
        })?;
        Ok(scrubbed?)
    }
}

/// Ends `work` when the caller's credential does: it could otherwise hold its place for hours.
async fn while_valid<T>(caller: &Authorization, work: impl Future<Output = T>) -> Result<T, CallError> {
    let mut work = pin!(work);
    loop {
        match timeout(CREDENTIAL_INTERVAL, &mut work).await {
            Ok(done) => return Ok(done),
            Err(_) => caller.check_credential()?,
        }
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
        let (budget, began) = (Budget::new(), Instant::now());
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
