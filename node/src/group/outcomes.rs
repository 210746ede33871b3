//! Records what clients experience at this node: whether their writes succeed, and whether they can authenticate.
//!
//! A node can report itself as ready while every payment fails, for reasons that its own health checks can't detect.
//! `jangbu cluster health` and the alerts therefore also evaluate the outcomes of calls, summed over all nodes.
//!
//! * `lockouts` records rejected TLS handshakes and credentials, to detect a client that normally writes but now has
//!   all its calls rejected (a *lockout*). A client whose writes all fail on a quota is locked out too.
//! * `certificates` records the client certificates of accepted calls, to find those that expire soon.
//! * `writes` records how each write ended, to compute the fraction of recent writes that failed.
//!
//! Invariants
//! * Each write request from an authenticated caller is counted once, even if it is cancelled or can't be decoded.
//! * A call that is refused because of an operator's action (a suspension or a revoked token) doesn't count as a failed
//!   write or towards a lockout.
//! * Nothing here affects readiness, or the handling of a call.
//!
//! Not here: evaluating the outcomes across the cluster (`ops/cluster/src/problems.rs`, `ops/deploy/prometheus`).

mod certificates;
mod lockouts;
mod writes;

use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use jangbu_ledger::Author;
use jangbu_proto::{cluster::v1, identity::Identity, token};
use jangbu_raft_store::{StateReader, panics::poisoned};
use jangbu_transport::{CertificateInfo, HandshakeFault, RejectedHandshake};
use tokio::{
    sync::broadcast::{self, error::RecvError},
    time::{Instant, sleep},
};

use self::{
    certificates::ClientCertificates,
    lockouts::Lockouts,
    writes::{SAMPLES_PER_WINDOW, WriteCounts},
};
use crate::{
    auth::authorization::Authorization,
    clock::Clock,
    error::CallError,
    process::Process,
    telemetry::{
        metrics::Metrics,
        outcome_labels::{Rejection, WriteOutcome},
    },
};

/// How often the counts of writes are sampled. `StatusReply.write_seconds` has one window for each sample.
const SAMPLE_EVERY: Duration = Duration::from_secs(1);

/// The number of samples after which the gauges are updated.
const SAMPLES_PER_UPDATE: usize = 5;

/// An identity can be locked out only if it has written within this time.
const RECENT_WRITER: Duration = Duration::from_secs(24 * 3_600);

pub struct Outcomes {
    /// The cluster's name in certificates.
    cluster: String,
    state: StateReader,
    clock: Arc<dyn Clock>,
    metrics: Arc<Metrics>,
    /// When this node started, in nanoseconds since the Unix epoch. The state has no record of earlier writes' times.
    started_at_ns: u64,
    /// A read replica serves no writers, so it tracks no lockouts.
    is_read_replica: bool,
    writes: WriteCounts,
    lockouts: Mutex<Lockouts>,
    /// The identities whose writes fail on a quota. They are kept apart from `lockouts`, because neither a read nor a
    /// request in the log ends such a lockout: a request is logged even if a quota has refused its events.
    quota_lockouts: Mutex<Lockouts>,
    certificates: Mutex<ClientCertificates>,
}

impl Outcomes {
    pub fn new(process: &Process, state: StateReader) -> Self {
        let clock = process.clock.clone();
        Self {
            cluster: process.config.tls.cluster.clone(),
            state,
            started_at_ns: clock.wall_ns(),
            clock,
            is_read_replica: process.identity.info.read_replica,
            writes: WriteCounts::new(&process.metrics),
            metrics: process.metrics.clone(),
            lockouts: Mutex::default(),
            quota_lockouts: Mutex::default(),
            certificates: Mutex::default(),
        }
    }

    /// Begins to track a call whose caller is authorized.
    pub fn track(self: &Arc<Self>, caller: &Authorization, is_write: bool) -> TrackedCall {
        // A write that never reaches the service has a request that couldn't be read or decoded.
        let write_outcome = Mutex::new(is_write.then_some(WriteOutcome::Invalid));
        TrackedCall(Some(Arc::new(Tracked { outcomes: self.clone(), caller: caller.clone(), write_outcome })))
    }

    /// Counts a write that was refused before it could be tracked.
    pub fn count_write(&self, outcome: WriteOutcome) {
        self.writes.count(outcome);
    }

    /// Counts a rejected credential. `claimed_name` is the identity that the credential names, which may be forged.
    pub fn note_rejected_credential(&self, claimed_name: Option<&str>, rejection: Rejection) {
        self.metrics.outcomes.credential_rejected(rejection);
        if let Some(name) = claimed_name {
            self.note_rejection(name, rejection);
        }
    }

    /// Notes that an authenticated call has arrived on a connection with this client certificate.
    pub fn note_certificate(&self, certificate: &CertificateInfo) {
        self.certificates().note_use(certificate, Instant::now());
    }

    fn note_rejection(&self, name: &str, rejection: Rejection) {
        let Some(last_write_ns) = self.last_write_ns(name) else { return };
        let idle_ns = self.clock.wall_ns().saturating_sub(last_write_ns.max(self.started_at_ns));
        if !self.is_read_replica && Duration::from_nanos(idle_ns) < RECENT_WRITER && !self.is_stopped(name) {
            self.lockouts().note_rejection(name, rejection, last_write_ns, Instant::now());
        }
    }

    /// Starts, continues or ends an identity's lockout by a quota, according to the outcome of its write.
    fn note_write(&self, name: &str, outcome: WriteOutcome) {
        match outcome {
            WriteOutcome::Ok => self.quota_lockouts().remove(name),
            WriteOutcome::QuotaExceeded => {
                let unused_last_write_ns = 0;
                self.quota_lockouts().note_rejection(
                    name,
                    Rejection::QuotaExceeded,
                    unused_last_write_ns,
                    Instant::now(),
                );
            }
            _ => {}
        }
    }

    /// Returns the log time of an identity's latest write through any node, which is 0 if that write preceded the
    /// loading of the state. Returns `None` if the identity has never written.
    fn last_write_ns(&self, name: &str) -> Option<u64> {
        let author = Author::new(name).ok()?;
        self.state.read_authors(|authors| authors.last_request_at(&author))
    }

    /// Returns whether an operator has suspended this identity, or revoked its token.
    fn is_stopped(&self, name: &str) -> bool {
        let token = name.strip_prefix(token::NAME_PREFIX).and_then(|id| self.state.token(id));
        let is_revoked = token.is_some_and(|token| token.revoked_at > 0);
        is_revoked || self.state.read_suspension(|suspension| suspension.is_identity_suspended(name))
    }

    /// Returns the counts of write requests in the recent windows, the oldest first.
    pub fn write_windows(&self) -> Vec<v1::WriteWindow> {
        self.writes.windows(SAMPLES_PER_WINDOW)
    }

    /// Returns the counts of the same requests for each second, the oldest first.
    pub fn write_seconds(&self) -> Vec<v1::WriteWindow> {
        self.writes.windows(1)
    }

    /// Returns the writers whose calls to this node have all been rejected for at least a minute, and those whose
    /// writes have all failed on a quota.
    pub fn locked_out(&self) -> Vec<v1::Lockout> {
        let mut lockouts = self.lockouts();
        lockouts.remove_ended(Instant::now(), |name, last_write_ns| {
            self.is_stopped(name) || self.last_write_ns(name) != Some(last_write_ns)
        });
        let mut quota_lockouts = self.quota_lockouts();
        quota_lockouts.remove_ended(Instant::now(), |name, _| self.is_stopped(name));
        [quota_lockouts.lasting(), lockouts.lasting()].concat()
    }

    /// Returns the client certificates in use that should have been renewed by now.
    pub fn expiring_certificates(&self) -> Vec<v1::ExpiringCertificate> {
        let now_s = Duration::from_nanos(self.clock.wall_ns()).as_secs() as i64;
        self.certificates().overdue(now_s)
    }

    /// Samples the counts of writes and updates the gauges, until it is dropped.
    pub async fn run(self: Arc<Self>) {
        loop {
            for _ in 0..SAMPLES_PER_UPDATE {
                sleep(SAMPLE_EVERY).await;
                self.writes.sample();
            }
            self.metrics.outcomes.record_lockouts(&self.locked_out());
            self.certificates().remove_unused(Instant::now());
            let earliest_expiry_s = self.certificates().earliest_expiry_s();
            let is_overdue = !self.expiring_certificates().is_empty();
            self.metrics.outcomes.record_client_certificates(earliest_expiry_s, is_overdue);
        }
    }

    /// Records the rejected handshakes of the client ports, until it is dropped.
    pub async fn follow_handshakes(self: Arc<Self>, mut handshakes: broadcast::Receiver<RejectedHandshake>) {
        loop {
            let RejectedHandshake { fault, claimed_identity } = match handshakes.recv().await {
                Ok(handshake) => handshake,
                // In a flood of failing handshakes, the counters miss some of them.
                Err(RecvError::Lagged(_)) => continue,
                Err(RecvError::Closed) => return,
            };
            self.metrics.outcomes.handshake_rejected(fault);
            if let Some(Identity::Client { cluster, grant }) = claimed_identity
                && cluster == self.cluster
            {
                let is_expired = fault == HandshakeFault::Expired;
                let rejection = if is_expired { Rejection::Expired } else { Rejection::UntrustedCertificate };
                self.note_rejection(&grant.name, rejection);
            }
        }
    }

    fn lockouts(&self) -> MutexGuard<'_, Lockouts> {
        self.lockouts.lock().unwrap_or_else(poisoned)
    }

    fn quota_lockouts(&self) -> MutexGuard<'_, Lockouts> {
        self.quota_lockouts.lock().unwrap_or_else(poisoned)
    }

    fn certificates(&self) -> MutexGuard<'_, ClientCertificates> {
        self.certificates.lock().unwrap_or_else(poisoned)
    }
}

/// A call in progress. If it is a write, its outcome is counted when the last clone is dropped. The default value
/// tracks nothing.
#[derive(Clone, Default)]
pub struct TrackedCall(Option<Arc<Tracked>>);

struct Tracked {
    outcomes: Arc<Outcomes>,
    caller: Authorization,
    /// The outcome that would be counted if the call were dropped now. It is `None` if the call isn't counted.
    write_outcome: Mutex<Option<WriteOutcome>>,
}

impl TrackedCall {
    /// Notes that the request has reached the service. If the call is dropped before it ends, its caller has given up.
    pub fn begin(&self) {
        self.update_write(|_| Some(WriteOutcome::TimedOut));
    }

    /// Notes that a limit has refused some of the request's events, so that the write counts as failed.
    pub fn note_partial_failure(&self, outcome: WriteOutcome) {
        self.update_write(|_| Some(outcome));
    }

    /// Notes the call's result.
    pub fn end<T>(&self, result: &Result<T, CallError>) {
        match result {
            Ok(_) => self.succeed(),
            Err(error) => self.fail(error),
        }
    }

    fn succeed(&self) {
        let Some(tracked) = &self.0 else { return };
        // A partial failure stands.
        self.update_write(|noted| Some(if noted == WriteOutcome::TimedOut { WriteOutcome::Ok } else { noted }));
        tracked.outcomes.lockouts().remove(tracked.caller.name());
    }

    /// Notes that the call has failed.
    pub fn fail(&self, error: &CallError) {
        let Some(tracked) = &self.0 else { return };
        self.update_write(|_| WriteOutcome::of(error));
        if let Some(rejection) = Rejection::of(error) {
            tracked.outcomes.note_rejected_credential(Some(tracked.caller.name()), rejection);
        }
    }

    fn update_write(&self, update: impl FnOnce(WriteOutcome) -> Option<WriteOutcome>) {
        let Some(tracked) = &self.0 else { return };
        let mut outcome = tracked.write_outcome.lock().unwrap_or_else(poisoned);
        *outcome = outcome.and_then(update);
    }
}

impl Drop for Tracked {
    fn drop(&mut self) {
        if let Some(outcome) = *self.write_outcome.lock().unwrap_or_else(poisoned) {
            self.outcomes.count_write(outcome);
            self.outcomes.note_write(self.caller.name(), outcome);
        }
    }
}
