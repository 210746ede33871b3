//! Reports whether this node can serve, and if not, why: for load balancers, operators and gRPC health checks.
//!
//! A node is *live* while its process runs, and *ready* when it can serve a linearizable read: it is in a cluster,
//! knows a leader, and a quorum has confirmed that leader. A node that isn't ready still serves stale local reads.
//!
//! Whether writes succeed is a separate check ([`Health::payments_fail_because`]). Log replication can stall while
//! heartbeats succeed, and the node must then stay ready, so that balances can still be read.
//!
//! There are two readiness checks:
//! * [`Health::not_ready_because`] is passive. It relies on the last response from a quorum, which may be up to
//!   [`STALENESS_MAX`] old. Metrics, gRPC health and `Status` use it.
//! * [`Health::check`] performs a linearizable read within [`PROOF_LIMIT`]. `/readyz` uses it.

use std::{sync::Arc, time::Duration};

use jangbu_proto::{
    cluster::v1::ContinuousBackup,
    phrases::{DISK_FULL_WARNING, DISK_WARNING, RELOAD_WARNING},
};
use openraft::{ServerState, async_runtime::WatchReceiver};
use tokio::{runtime::Handle, time::Instant};

use crate::{
    group::{Group, condition::list_nodes, membership::lag_entries, read_index::STALENESS_MAX},
    metrics::{self, Readings},
    process::Process,
    process_stats::ProcessStats,
    repair::recent_repairs_count,
    tls::{self, TlsIdentity},
};

/// How long [`Health::check`] may take: longer than an election on one machine or in a metropolis and than a read under
/// overload, shorter than the timeouts of most load balancers.
pub const PROOF_LIMIT: Duration = Duration::from_secs(2);

/// How long a node warns that it has copied a deleted file back, so that periodic health checks see the warning.
const COPIED_BACK_WARNING_FOR: Duration = Duration::from_secs(3_600);

pub struct Health {
    pub process: Arc<Process>,
    pub group: Arc<Group>,
}

/// A check of readiness that doesn't wait.
struct QuickCheck {
    name: &'static str,
    /// Runs the check. The error is the reason why the node isn't ready.
    run: fn(&Health) -> Result<(), String>,
    /// Whether a failure of this check rules out every read. A missing leader doesn't: stale reads need no leader,
    /// and a linearizable read can wait for one.
    is_needed_for_any_read: bool,
}

const QUICK_CHECKS: &[QuickCheck] = &[
    QuickCheck { name: "running", run: Health::is_running, is_needed_for_any_read: true },
    QuickCheck { name: "cluster", run: Health::is_in_a_cluster, is_needed_for_any_read: true },
    QuickCheck { name: "raft", run: Health::has_a_core, is_needed_for_any_read: true },
    QuickCheck { name: "leader", run: Health::knows_a_leader, is_needed_for_any_read: false },
];

/// One check and its result.
pub struct Check {
    pub name: &'static str,
    /// The result of the check. The error is the reason why it failed.
    pub outcome: Result<(), String>,
    pub took: Duration,
}

impl Check {
    fn of(name: &'static str, began: Instant, outcome: Result<(), String>) -> Self {
        Self { name, outcome, took: began.elapsed() }
    }
}

impl Health {
    /// Returns why this node isn't ready, or `None` if it was ready at the last response of a quorum.
    pub fn not_ready_because(&self) -> Option<String> {
        for check in QUICK_CHECKS {
            if let Err(reason) = (check.run)(self) {
                return Some(reason);
            }
        }
        match self.group.reader.staleness() {
            None => Some("it hasn't caught up since it started".into()),
            Some(staleness) if staleness > STALENESS_MAX => {
                let cause = self.stale_because().map(|cause| format!(": {cause}")).unwrap_or_default();
                Some(format!("its state is up to {staleness:.1?} old{cause}"))
            }
            Some(_) => None,
        }
    }

    /// Returns why payments through this node fail, or `None` if they got through at the last response of a quorum.
    pub fn payments_fail_because(&self) -> Option<String> {
        if let Some(reason) = self.not_ready_because() {
            return Some(reason);
        }
        if self.group.leadership.borrow().is_here() {
            return self.group.condition.writes_fail_because();
        }
        self.group.reader.leader_fault().or_else(|| self.forwarding_fails_because())
    }

    /// Returns why this node's state is stale, if the node can tell.
    fn stale_because(&self) -> Option<String> {
        let findings = self.group.condition.findings();
        let voters_count = self.group.raft.server_metrics().borrow_watched().membership_config.voter_ids().count();
        let unreachable = &findings.unreachable_voters;
        if findings.apply_lag > STALENESS_MAX / 2 {
            Some(format!("it is {:.1?} behind in applying entries", findings.apply_lag))
        } else if 2 * unreachable.len() >= voters_count {
            Some(format!("it is the leader but has no quorum, because it can't reach {}", list_nodes(unreachable)))
        } else {
            self.forwarding_fails_because()
        }
    }

    fn forwarding_fails_because(&self) -> Option<String> {
        let leader = self.group.leadership.borrow().leader_id()?;
        if self.process.peers.reaches_leader(leader) {
            return None;
        }
        Some(format!("its requests to the leader, node {leader}, are failing"))
    }

    /// Returns why this node can't answer even reads that need no quorum, or `None` if it can.
    pub fn stale_reads_fail_because(&self) -> Option<String> {
        if self.group.reader.is_starting_read_replica() {
            return self.not_ready_because();
        }
        let mut needed_checks = QUICK_CHECKS.iter().filter(|check| check.is_needed_for_any_read);
        needed_checks.find_map(|check| (check.run)(self).err())
    }

    /// Returns the conditions that will make this node fail unless an operator fixes them.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if let Some(reason) = self.group.log_stats.lost_files() {
            warnings.push(format!(
                "its files are missing, so it acknowledges nothing ({reason}); don't restart it, because its open \
                 files may be the only copy"
            ));
        }
        if let Some(path) = self.group.log_stats.lost_segment() {
            warnings.push(format!(
                "{} was truncated or lost; don't restart the node until a snapshot has replaced its log",
                path.display()
            ));
        }
        if let Some(path) = self.group.log_stats.file_copied_back_within(COPIED_BACK_WARNING_FOR) {
            warnings.push(format!(
                "{} was deleted or replaced, and was copied back; exclude the data directory from clean-up jobs",
                path.display()
            ));
        }
        if let Some(unsynced) = self.disk_hangs_for() {
            warnings.push(format!("{DISK_WARNING} has stalled for {unsynced:.1?}"));
        }
        let election_sync = self.group.condition.findings().election_sync_max;
        if election_sync > self.process.peers.common.timings.election_min / 2 && self.not_ready_because().is_some() {
            warnings
                .push(format!("{DISK_WARNING} took at least {election_sync:.0?} to sync, which slows the election"));
        }
        if self.process.clock_skew.is_wrong() {
            warnings.push("its clock is out of sync with a majority of the nodes".to_owned());
        }
        if self.group.disk_space.is_low_here() {
            warnings.push(DISK_FULL_WARNING.to_owned());
        }
        if let Some(damage) = &*self.group.state.damage().borrow() {
            warnings.push(format!("its state is damaged, and it is attempting a repair: {damage}"));
        }
        if self.group.repair.is_unconfirmed_copy() {
            warnings.push(
                "its state is an unconfirmed copy of a peer's state, so its digest isn't an independent check"
                    .to_owned(),
            );
        }
        warnings.extend(tls::expiry_warnings(&self.process.metrics, &*self.process.environment.clock));
        warnings.extend(self.process.tls.iter().flat_map(TlsIdentity::reload_warnings));
        if self.process.metrics.oidc_key_files_unusable.get() > 0 {
            warnings.push(format!("{RELOAD_WARNING} the keys_file of an OIDC provider; its log says why"));
        }
        warnings
    }

    /// Returns what this node knows of each continuous backup.
    pub fn continuous_backups(&self) -> Vec<ContinuousBackup> {
        self.group.backup_lag.continuous(self.process.clock_skew.reach(self.group.state.head().last_timestamp))
    }

    /// Returns whether this node counts towards a quorum: it votes, keeps up with a leader, and its disk responds.
    pub fn is_healthy_voter(&self) -> bool {
        let membership = self.group.raft.server_metrics().borrow_watched().membership_config.clone();
        let is_voter = membership.voter_ids().any(|id| id == self.process.config.node_id);
        let is_fresh = self.group.reader.staleness().is_some_and(|staleness| staleness <= STALENESS_MAX);
        is_voter && is_fresh && self.disk_hangs_for().is_none()
    }

    /// Returns how long the log has waited for a sync, if that is long enough for the disk to count as hung. A log
    /// whose files are missing counts as hung immediately.
    pub fn disk_hangs_for(&self) -> Option<Duration> {
        let unsynced = self.group.log_stats.unsynced_for();
        let limit = self.process.peers.common.timings.disk_hang();
        let has_lost_files = self.group.log_stats.lost_files().is_some();
        if unsynced > limit || has_lost_files { Some(unsynced) } else { None }
    }

    /// Runs the quick checks and then a linearizable read. Blocks on a quorum, at most for [`PROOF_LIMIT`].
    pub async fn check(&self) -> Vec<Check> {
        let mut checks = Vec::new();
        let mut read_can_succeed = true;
        for check in QUICK_CHECKS {
            let began = Instant::now();
            let outcome = (check.run)(self);
            if outcome.is_err() && check.is_needed_for_any_read {
                read_can_succeed = false;
            }
            checks.push(Check::of(check.name, began, outcome));
        }

        let began = Instant::now();
        let outcome = if read_can_succeed {
            self.group.reader.check(began + PROOF_LIMIT).await.map_err(|error| error.to_string())
        } else {
            Err("not tried".into())
        };
        checks.push(Check::of("read", began, outcome));
        checks
    }

    fn is_running(&self) -> Result<(), String> {
        if *self.process.draining.borrow() { Err("it is draining".into()) } else { Ok(()) }
    }

    fn is_in_a_cluster(&self) -> Result<(), String> {
        if self.process.identity.cluster_id().is_none() {
            return Err("it is not in a cluster yet".into());
        }
        if !self.group.state.has_state() {
            return Err("it hasn't received the cluster's state yet".into());
        }
        Ok(())
    }

    fn has_a_core(&self) -> Result<(), String> {
        let state = self.group.raft.metrics().borrow_watched().running_state.clone();
        state.map_err(|fatal| format!("its Raft core has stopped: {fatal}"))
    }

    fn knows_a_leader(&self) -> Result<(), String> {
        let leader = self.group.raft.metrics().borrow_watched().current_leader;
        match leader {
            Some(_) => Ok(()),
            None => Err("no leader is known".into()),
        }
    }

    /// Returns the name of this node's Raft role, as operators see it.
    pub fn role(&self) -> &'static str {
        let metrics = self.group.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.running_state.is_err() {
            return "Stopped";
        }
        if metrics.membership_config.membership().nodes().next().is_none() {
            return "Uninitialized";
        }
        match metrics.state {
            ServerState::Leader => "Leader",
            ServerState::Follower => "Follower",
            ServerState::Learner => "Learner",
            ServerState::Candidate => "Candidate",
            _ => "Stopped",
        }
    }

    /// Collects the current statistics of Raft, the state and the process, for the metrics.
    pub fn readings(&self) -> Readings {
        let raft = self.group.raft.metrics().borrow_watched().clone();
        let index = |id: &Option<jangbu_raft_store::LogId>| id.as_ref().map_or(0, |id| id.index);
        let head = self.group.state.head();
        let filters = self.group.state.filter_usage();
        let snapshot = self.group.snapshot_reception.receiver.newest();
        let snapshot_files = snapshot.as_ref().map(|newest| newest.description().files.as_slice()).unwrap_or_default();
        // A read replica's lag endangers no quorum, and its own staleness shows it.
        let members = raft.membership_config.membership().nodes();
        let peers = members.filter(|(id, node)| **id != raft.id && !node.read_replica).map(|(id, _)| *id);
        let mut busy_by_runtime = vec![(metrics::CORE, busy_seconds(&Handle::current()))];
        if let Some(runtime) = self.process.clients.runtime() {
            busy_by_runtime.push((metrics::CLIENTS, busy_seconds(&runtime)));
        }

        Readings {
            is_state_damaged: self.group.state.damage().borrow().is_some(),
            recent_repairs_count: recent_repairs_count(&self.process, &self.group.repair),
            busy_seconds: busy_by_runtime,
            ready: self.not_ready_because().is_none(),
            is_leader: raft.state == ServerState::Leader,
            is_read_replica: self.process.identity.info.read_replica,
            has_leader: raft.current_leader.is_some(),
            term: raft.current_term,
            last_log_index: raft.last_log_index.unwrap_or(0),
            committed_index: index(&raft.local_committed),
            applied_index: index(&raft.last_applied),
            snapshot_index: index(&raft.snapshot),
            purged_index: index(&raft.purged),
            voters: raft.membership_config.voter_ids().count() as u64,
            is_healthy_voter: self.is_healthy_voter(),
            staleness: self.group.reader.staleness(),
            log_time_ahead: self.process.clock_skew.log_time_ahead(),
            clock_jump: self.process.clock.jump(),
            accounts: self.group.state.accounts_count(),
            backed_up_at: self.group.state.backed_up_at(),
            backup_lag: self.group.backup_lag.age(self.process.clock_skew.reach(head.last_timestamp)),
            continuous_backups: self.continuous_backups(),
            writes_suspended: self.group.state.read_suspension(|suspension| suspension.are_writes_suspended()),
            events: head.next_event.0,
            transfers_refused: self.group.state.refusals_count(),
            pendings_open: head.pendings_open,
            disk_reserved_bytes: self.group.disk_space.reserved_bytes(),
            snapshot_bytes: snapshot_files.iter().map(|file| file.bytes).sum(),
            snapshot_files_count: snapshot_files.len() as u64,
            quota_ratios: self.group.quotas.ratios(),
            author_ratios: self.group.quotas.author_ratios(),
            filter_bytes: filters.total_bytes,
            filter_memory_bytes: filters.memory_bytes,
            filter_memory_limit_bytes: self.process.config.state().id_filter_bytes as u64,
            filter_page_reads: filters.page_reads,
            log_bytes: self.group.log_stats.bytes_unpurged(),
            log_syncs: self.group.log_stats.sync_times(),
            log_unsynced: self.group.log_stats.unsynced_for(),
            writes_available: self.payments_fail_because().is_none(),
            log_lines_lost: (self.process.environment.log_lines_lost)(),
            machine: ProcessStats::read(&self.process.config.data_dir),
            lags: peers.filter_map(|id| Some((id, lag_entries(&raft, id)?))).collect(),
        }
    }
}

/// Returns how long the runtime's worker threads have been busy since the start, as the mean per thread.
fn busy_seconds(runtime: &Handle) -> f64 {
    let metrics = runtime.metrics();
    let busy = (0..metrics.num_workers()).map(|worker| metrics.worker_total_busy_duration(worker).as_secs_f64());
    busy.sum::<f64>() / metrics.num_workers() as f64
}
