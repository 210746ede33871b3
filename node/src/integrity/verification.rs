//! Verifies this replica's state at a caller's request.
//!
//! A verification recomputes the state's digest (checksum) from the accounts and change events, as of one log index. A
//! deep verification also reads all stored data, to find damage on the disk.
//!
//! Not here: how many verifications may run (`limits/verifications.rs`), and the computation itself
//! (`raft-store/src/reader/verify.rs`).

use std::{pin::pin, time::Duration};

use jangbu_proto::reason;
use jangbu_raft_store::{Scrubbed, StateReader, VerifyReport};
use tokio::time::{Instant, timeout, timeout_at};

use crate::{
    auth::authorization::Authorization,
    error::{CallError, verification_failed},
    limits::verifications::{VerificationLimits, VerificationSlot},
};

/// How often a running verification checks that its caller's credential is still valid.
const CREDENTIAL_INTERVAL: Duration = Duration::from_secs(1);

pub struct Verifier {
    state: StateReader,
    limits: VerificationLimits,
}

impl Verifier {
    pub fn new(state: StateReader) -> Self {
        Self { state, limits: VerificationLimits::default() }
    }

    /// Recounts the state at `log_index`, and returns the totals of the caller's ledgers. An index of 0 means the last
    /// applied entry. A `deep` verification also reads everything that is stored. Blocks on the disk, and until the
    /// entry is applied.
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
        let slot = self.limits.admit(caller.identity_key(), caller.scope())?;
        let recount = while_valid(caller, timeout_at(deadline, self.recount(&slot, log_index)));
        let mut report = recount.await?.map_err(|_| {
            let message = format!(
                "verification did not finish before the deadline: entry {log_index} has not been applied yet, or the \
                 recount is queued or still running"
            );
            CallError::unavailable(reason::STALE, message)
        })??;
        let scrubbed = if deep { while_valid(caller, self.scrub(deadline)).await?? } else { Scrubbed::default() };
        caller.check_credential()?;
        report.totals.retain(|ledger, _| caller.includes(*ledger));
        Ok((report, scrubbed))
    }

    async fn recount(&self, slot: &VerificationSlot<'_>, log_index: u64) -> Result<VerifyReport, CallError> {
        let at_index = (log_index > 0).then_some(log_index);
        // An index that is past costs no recount.
        if at_index.is_none_or(|index| index >= self.state.applied().log_index) {
            slot.wait_to_recount(self.state.recount_records_count()).await;
        }
        let report = self.state.verify(at_index).await.map_err(verification_failed)?;
        report.ok_or_else(|| {
            let message =
                format!("the state at entry {log_index} is no longer available: this node has applied later entries");
            CallError::precondition(reason::GONE_BY, message)
        })
    }

    async fn scrub(&self, deadline: Instant) -> Result<Scrubbed, CallError> {
        let scrubbed = timeout_at(deadline, self.state.scrub()).await.map_err(|_| {
            let message = "the deep verification exceeded the deadline; it continues in the background, and the node \
                will report any damage";
            CallError::unavailable(reason::STALE, message)
        })?;
        scrubbed.map_err(verification_failed)
    }
}

/// Runs `work`, and cancels it if the caller's credential becomes invalid. The caller could otherwise occupy a
/// verification slot for hours after losing access.
async fn while_valid<T>(caller: &Authorization, work: impl Future<Output = T>) -> Result<T, CallError> {
    let mut work = pin!(work);
    loop {
        match timeout(CREDENTIAL_INTERVAL, &mut work).await {
            Ok(done) => return Ok(done),
            Err(_) => caller.check_credential()?,
        }
    }
}
