//! Reports whether this node can serve, and if not, why: for load balancers, operators and gRPC health checks.
//!
//! A node is *live* while its process runs, and *ready* when it can serve a linearizable read: it is in a cluster,
//! knows a leader, and a quorum has confirmed that leader. A node that isn't ready still answers local reads.
//!
//! Whether payments get through is another question ([`Health::payments_fail_because`]): the leader's heartbeats can arrive while its
//! entries don't, and then balances must go on being answered.
//!
//! There are two checks of readiness. [`Health::not_ready_because`] costs nothing and rests on the last response of a quorum,
//! which may be [`STALENESS_MAX`] old: for metrics, gRPC health and `Status`. [`Health::check`] performs a linearizable read,
//! within [`PROOF_LIMIT`]: for `/readyz`.

use std::{sync::Arc, time::Duration};

use openraft::{ServerState, async_runtime::WatchReceiver};
use tokio::{runtime::Handle, time::Instant};

use crate::{
    group::{Group, membership::lag_entries, read_index::STALENESS_MAX},
    metrics::{self, Readings},
    process::Process,
    process_stats::ProcessStats,
    tls,
};

const LEADER: &str = "leader";

/// How long [`Health::check`] may take: longer than an election on one machine or in a metropolis and than a read under
/// overload, shorter than the timeouts of most load balancers.
pub const PROOF_LIMIT: Duration = Duration::from_secs(2);

pub struct Health {
    pub process: Arc<Process>,
    pub group: Arc<Group>,
}

/// A check that doesn't wait; `Err`: the reason why the node isn't ready.
type QuickCheck = (&'static str, fn(&Health) -> Result<(), String>);

/// One check and its result.
pub struct Check {
    pub name: &'static str,
    /// `Err`: the reason.
    pub outcome: Result<(), String>,
    pub took: Duration,
}

impl Check {
    fn of(name: &'static str, began: Instant, outcome: Result<(), String>) -> Self {
        Self { name, outcome, took: began.elapsed() }
    }
}

impl Health {
    /// `None`: ready, as of the last round with a quorum.
    pub fn not_ready_because(&self) -> Option<String> {
        let known = self.quick_checks().iter().find_map(|(_, ask)| ask(self).err());
        known.or_else(|| match self.group.reader.staleness() {
            None => Some("it has yet to catch up since it started".into()),
            Some(staleness) if staleness > STALENESS_MAX => Some(format!("its state is up to {staleness:.1?} old")),
            Some(_) => None,
        })
    }

    /// `None`: payments get through from here, as of the last round with a quorum.
    pub fn payments_fail_because(&self) -> Option<String> {
        let stalled = self.group.reader.commits_stalled();
        let limit = self.process.peers.common.timings.takeover_max();
        let stall = || (stalled > limit).then(|| format!("commits have stalled for {stalled:.1?}"));
        self.not_ready_because().or_else(stall)
    }

    /// `None`: reads that need no quorum are answered here.
    pub fn stale_reads_fail_because(&self) -> Option<String> {
        self.quick_checks().iter().filter(|(name, _)| *name != LEADER).find_map(|(_, ask)| ask(self).err())
    }

    /// Conditions that an operator should fix before they stop this node.
    pub fn warnings(&self) -> Vec<String> {
        let disk = self.disk_hangs_for().map(|unsynced| format!("its disk has stalled for {unsynced:.1?}"));
        let space = self.group.disk_space.is_low_here().then(|| "its disk is almost full".to_owned());
        let certificates = tls::expiry_warnings(&self.process.metrics, &*self.process.environment.clock);
        disk.into_iter().chain(space).chain(certificates).collect()
    }

    fn disk_hangs_for(&self) -> Option<Duration> {
        Some(self.group.log_stats.unsynced_for()).filter(|time| *time > self.process.peers.common.timings.disk_hang())
    }

    /// Every check in turn, the last one a linearizable read. Blocks on a quorum, at most for [`PROOF_LIMIT`].
    pub async fn check(&self) -> Vec<Check> {
        let mut checks: Vec<Check> = self
            .quick_checks()
            .into_iter()
            .map(|(name, ask)| {
                let began = Instant::now();
                Check::of(name, began, ask(self))
            })
            .collect();
        let began = Instant::now();
        // Without a cluster or a Raft core no read can succeed; a leader may still be found while it waits.
        let is_hopeless = checks.iter().any(|check| check.outcome.is_err() && check.name != LEADER);
        let outcome = match is_hopeless {
            true => Err("not tried".into()),
            false => self.group.reader.check(began + PROOF_LIMIT).await.map_err(|error| error.to_string()),
        };
        checks.push(Check::of("read", began, outcome));
        checks
    }

    fn quick_checks(&self) -> [QuickCheck; 4] {
        [
            ("running", Self::is_running),
            ("cluster", Self::is_in_a_cluster),
            ("raft", Self::has_a_core),
            (LEADER, Self::knows_a_leader),
        ]
    }

    fn is_running(&self) -> Result<(), String> {
        if *self.process.draining.borrow() { Err("it is draining".into()) } else { Ok(()) }
    }

    fn is_in_a_cluster(&self) -> Result<(), String> {
        if self.process.identity.cluster_id().is_none() {
            return Err("it is in no cluster yet".into());
        }
        if !self.group.state.has_state() {
            return Err("it has yet to receive the state of its cluster".into());
        }
        Ok(())
    }

    fn has_a_core(&self) -> Result<(), String> {
        let state = self.group.raft.metrics().borrow_watched().running_state.clone();
        state.map_err(|fatal| format!("its Raft core has stopped: {fatal}"))
    }

    fn knows_a_leader(&self) -> Result<(), String> {
        let leader = self.group.raft.metrics().borrow_watched().current_leader;
        leader.map(drop).ok_or_else(|| "no leader is known".into())
    }

    pub fn role(&self) -> &'static str {
        let metrics = self.group.raft.metrics();
        let metrics = metrics.borrow_watched();
        match metrics.state {
            _ if metrics.running_state.is_err() => "Stopped",
            _ if metrics.membership_config.membership().nodes().next().is_none() => "Uninitialized",
            ServerState::Leader => "Leader",
            ServerState::Follower => "Follower",
            ServerState::Learner => "Learner",
            ServerState::Candidate => "Candidate",
            _ => "Stopped",
        }
    }

    /// What the metrics show of Raft and of the state.
    pub fn readings(&self) -> Readings {
        let raft = self.group.raft.metrics().borrow_watched().clone();
        let index = |id: &Option<jangbu_raft_store::LogId>| id.as_ref().map_or(0, |id| id.index);
        let head = self.group.state.head();
        let filters = self.group.state.filter_usage();
        let peers = raft.membership_config.membership().nodes().map(|(id, _)| *id).filter(|id| *id != raft.id);
        let runtimes = [(metrics::CORE, Some(Handle::current())), (metrics::CLIENTS, self.process.clients.runtime())];
        Readings {
            busy_seconds: runtimes
                .into_iter()
                .filter_map(|(name, runtime)| Some((name, busy_seconds(&runtime?))))
                .collect(),
            ready: self.not_ready_because().is_none(),
            is_leader: raft.state == ServerState::Leader,
            has_leader: raft.current_leader.is_some(),
            term: raft.current_term,
            last_log_index: raft.last_log_index.unwrap_or(0),
            committed_index: index(&raft.local_committed),
            applied_index: index(&raft.last_applied),
            snapshot_index: index(&raft.snapshot),
            purged_index: index(&raft.purged),
            voters: raft.membership_config.voter_ids().count() as u64,
            is_healthy_voter: raft.membership_config.voter_ids().any(|id| id == raft.id)
                && self.group.reader.staleness().is_some_and(|staleness| staleness <= STALENESS_MAX)
                && self.disk_hangs_for().is_none(),
            staleness: self.group.reader.staleness(),
            log_time_ahead: self.process.clock_skew.log_time_ahead(),
            accounts: self.group.state.accounts_count(),
            backed_up_at: self.group.state.backed_up_at(),
            backup_lag: self.group.backup_lag.age(self.process.clock_skew.reach(head.last_timestamp)),
            events: head.next_event.0,
            transfers_refused: self.group.state.refusals_count(),
            pendings_open: head.pendings_open,
            disk_reserved_bytes: self.group.disk_space.reserved_bytes(),
            quota_ratios: self.group.quotas.ratios(),
            filter_bytes: filters.total_bytes,
            filter_memory_bytes: filters.memory_bytes,
            filter_memory_limit_bytes: self.process.config.state().filter_bytes as u64,
            filter_page_reads: filters.page_reads,
            log_bytes: self.group.log_stats.bytes_unpurged(),
            log_syncs: self.group.log_stats.sync_times(),
            log_unsynced: self.group.log_stats.unsynced_for(),
            payments_pass: self.payments_fail_because().is_none(),
            log_lines_lost: (self.process.environment.log_lines_lost)(),
            machine: ProcessStats::read(&self.process.config.data_dir),
            lags: peers.filter_map(|id| Some((id, lag_entries(&raft, id)?))).collect(),
        }
    }
}

/// For how long a worker thread had something to do since the start, on average.
fn busy_seconds(runtime: &Handle) -> f64 {
    let metrics = runtime.metrics();
    let busy = (0..metrics.num_workers()).map(|worker| metrics.worker_total_busy_duration(worker).as_secs_f64());
    busy.sum::<f64>() / metrics.num_workers() as f64
}
