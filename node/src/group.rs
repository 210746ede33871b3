//! Assembles this node's part of one Raft group: the Raft instance, the write and read paths, and the background tasks.
//!
//! [`Group::open`] connects the parts. To follow a request, begin at `write.rs` for a write, at `read_index.rs` for a
//! read, and at `administration.rs` for an operator's action.
//!
//! Not here: storage (`raft-store`), RPC between replicas (`peers`), the resources of the whole process (`process.rs`).

pub mod administration;
pub mod applied_index;
pub mod backup_lag;
pub mod declarations;
pub mod disk_space;
pub mod expiry;
pub mod inbox;
pub mod known_leader;
pub mod log_readers;
pub mod log_time_ahead;
pub mod membership;
mod observation;
pub mod outcomes;
pub mod pending_recovery;
pub mod quotas;
pub mod read_index;
pub mod snapshot_receiver;
pub mod snapshot_schedule;
pub mod stop_notice;
pub mod tokens;
pub mod write;

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use jangbu_proto::cluster::v1::ContinuousBackup;
use jangbu_raft_store::{Fatal, LogStats, LogStore, Raft, RecentMean, Repair, StateReader, Store, StoreError};
use openraft::{Config, SnapshotPolicy};
use tokio::{
    sync::{mpsc, watch},
    time::Instant,
};

use crate::{
    config::Timings,
    error::{CallError, NodeError},
    group::{
        administration::Administration,
        applied_index::AppliedIndex,
        backup_lag::BackupLag,
        disk_space::DiskSpace,
        expiry::Expiry,
        known_leader::Leadership,
        log_time_ahead::LogTimeAhead,
        membership::Membership,
        outcomes::Outcomes,
        pending_recovery::RecoveryGuard,
        quotas::QuotaCheck,
        read_index::Reader,
        snapshot_receiver::SnapshotReception,
        snapshot_schedule::SnapshotSchedule,
        stop_notice::NoticeHandler,
        write::{batcher::Batcher, proposer::Proposer},
    },
    peers::{Common, PeerNotice, envelope::EnvelopeCheck, network::Network},
    process::Process,
    status::members::Members,
};

/// The most entries that are sent to a peer in one message. The log store limits their bytes.
const APPEND_ENTRIES_MAX: u64 = 256;

/// The most entries that are appended to the log in one write.
const WRITE_ENTRIES_MAX: u64 = 64;

/// How long an idle log may lack a record of its last commit. Each such record costs a sync.
/// The log's anchor is updated at the same interval.
const WRITE_COMMITTED_EVERY: Duration = Duration::from_millis(250);

/// How often the log checks that its files still exist. Each check costs two system calls per file.
pub const CHECK_FILES_EVERY: Duration = Duration::from_secs(1);

pub struct Group {
    pub process: Arc<Process>,
    pub raft: Raft,
    pub log: LogStore,
    pub log_stats: LogStats,
    pub state: StateReader,
    pub repair: Repair,
    /// The signal that is raised when the store can't be trusted any more.
    pub fatal: Fatal,
    pub leadership: watch::Receiver<Leadership>,
    pub applied: AppliedIndex,
    /// The mean time in which recent entries were applied.
    pub apply_time: Arc<RecentMean>,
    pub members: Members,
    history: Mutex<observation::History>,
    pub batcher: Batcher,
    pub reader: Arc<Reader>,
    pub quotas: Arc<QuotaCheck>,
    pub disk_space: Arc<DiskSpace>,
    pub backup_lag: Arc<BackupLag>,
    pub outcomes: Arc<Outcomes>,
    pub log_time_ahead: Arc<LogTimeAhead>,
    pub membership: Arc<Membership>,
    pub administration: Arc<Administration>,
    pub recovery_guard: Arc<RecoveryGuard>,
    pub snapshots: Arc<SnapshotSchedule>,
    pub envelope_check: Arc<EnvelopeCheck>,
    pub snapshot_reception: Arc<SnapshotReception>,
}

impl Group {
    /// Starts Raft on the store, and the group's tasks. No election begins before `raft.run()`.
    pub async fn open(
        process: &Arc<Process>,
        store: Store,
        notices: mpsc::Receiver<PeerNotice>,
    ) -> Result<Self, NodeError> {
        let Store { log, state: state_machine, reader: state, log_stats, incoming, repair, fatal, .. } = store;
        let Process { config, environment, identity, peers, metrics, background, .. } = &**process;
        peers.common.log_positions.start_at(log_stats.anchored_position());
        let network = Network { peers: peers.clone() };
        let raft_config = Arc::new(raft_config(&peers.common.timings)?);
        let apply_time = state_machine.apply_time();
        let raft = Raft::build(config.node_id, raft_config, network, log.clone(), state_machine).await;
        let raft = raft.map_err(|error| NodeError::RaftStopped(error.to_string()))?;

        let was_called = peers.common.was_called_by_leader.subscribe();
        let leadership = known_leader::watch(&raft, was_called, metrics.clone(), environment.term.clone(), background);
        let applied = AppliedIndex::watch(&raft, background);
        let proposer = Arc::new(Proposer::new(raft.clone(), process.clock_skew.clone()));
        let batcher = Batcher::start(process, leadership.clone(), proposer.clone(), log_stats.clone());
        let reader = Reader::start(process, raft.clone(), log_stats.clone(), applied.clone(), leadership.clone());
        let members = Members::default();
        let disk_space = Arc::new(DiskSpace::new(process, state.clone(), members.clone()));
        let backup_lag = Arc::new(BackupLag::new(log.clone(), state.clone(), applied.clone()));
        let outcomes = Arc::new(Outcomes::new(process, state.clone()));
        let log_time_ahead = Arc::new(LogTimeAhead::new(process, state.clone()));
        let quotas =
            Arc::new(QuotaCheck::new(state.clone(), reader.clone(), disk_space.clone(), metrics.clone(), &config.oidc));
        let membership = Arc::new(Membership {
            raft: raft.clone(),
            proposer: proposer.clone(),
            peers: peers.clone(),
            identity: identity.clone(),
            state: state.clone(),
            leadership: leadership.clone(),
            entropy: environment.entropy.clone(),
            changing: Default::default(),
        });
        let administration = Arc::new(Administration {
            proposer: proposer.clone(),
            state: state.clone(),
            reader: reader.clone(),
            membership: membership.clone(),
            tasks: background.clone(),
            changing: Default::default(),
        });
        let snapshots = SnapshotSchedule::new(
            &config.storage,
            raft.clone(),
            log.clone(),
            applied.clone(),
            disk_space.clone(),
            peers,
            members.clone(),
        );
        let envelope_check = EnvelopeCheck::new(&peers.common, raft.clone(), state.clone(), process.end.clone());
        let envelope_check = Arc::new(envelope_check);
        let recovery_guard =
            RecoveryGuard::new(administration.clone(), peers.clone(), envelope_check.old_node_calls.clone());
        let snapshot_reception = SnapshotReception {
            raft: raft.clone(),
            envelope_check: envelope_check.clone(),
            receiver: incoming,
            log: log.clone(),
            process: process.clone(),
            limit: peers.common.timings.snapshot_progress_timeout,
            one_at_a_time: Default::default(),
        };
        let group = Self {
            process: process.clone(),
            raft,
            log,
            log_stats,
            state,
            repair,
            fatal,
            leadership,
            applied,
            apply_time,
            members,
            history: Mutex::default(),
            batcher,
            reader,
            quotas,
            disk_space,
            backup_lag,
            outcomes,
            log_time_ahead,
            membership,
            administration,
            recovery_guard: Arc::new(recovery_guard),
            snapshots: Arc::new(snapshots),
            envelope_check,
            snapshot_reception: Arc::new(snapshot_reception),
        };
        group.start_upkeep(process, proposer, notices);
        Ok(group)
    }

    /// Starts the tasks that no caller waits for.
    fn start_upkeep(&self, process: &Process, proposer: Arc<Proposer>, notices: mpsc::Receiver<PeerNotice>) {
        let Process { peers, metrics, background, .. } = process;
        let expiry = Expiry {
            proposer,
            state: self.state.clone(),
            applied: self.applied.clone(),
            leadership: self.leadership.clone(),
            clock_skew: process.clock_skew.clone(),
            metrics: metrics.clone(),
        };
        let notice_handler = NoticeHandler {
            raft: self.raft.clone(),
            state: self.state.clone(),
            peers: peers.common.clone(),
            notices,
            end: process.end.clone(),
            moved: false,
        };
        background.spawn(expiry.run());
        background.spawn(notice_handler.run());
        background.spawn(note_catching_up(self.reader.clone(), peers.common.clone()));
        background.spawn(peers.common.log_positions.clone().keep_stored());
        background.spawn(self.recovery_guard.clone().arm_when_writes_are_allowed());
        background.spawn(self.membership.clone().finish_interrupted_changes());
        background.spawn(peers.clone().follow(self.raft.clone()));
        background.spawn(self.envelope_check.newcomers.clone().run(self.raft.clone(), peers.clone()));
        background.spawn(self.snapshots.clone().run());
        background.spawn(self.backup_lag.clone().run());
        background.spawn(self.outcomes.clone().run());
        background.spawn(self.log_time_ahead.clone().run());
        background.spawn(write_commits(self.log.clone()));
        background.spawn(check_files(self.log.clone()));
    }

    /// Returns what this node knows of each continuous backup.
    pub fn continuous_backups(&self) -> Vec<ContinuousBackup> {
        self.backup_lag.continuous(self.process.clock_skew.reach(self.state.head().last_timestamp))
    }

    /// Takes a snapshot for a backup or a peer, and returns its index. Fails as soon as the state is known to be
    /// damaged, which the snapshot itself may reveal. Blocks on the disk.
    pub async fn take_snapshot(&self, deadline: Instant) -> Result<u64, CallError> {
        let mut damage = self.state.damage();
        let damage_found = async { damage.wait_for(Option::is_some).await.ok()?.clone() };
        tokio::select! {
            biased;
            Some(reason) = damage_found => Err(StoreError::Corrupt(reason).into()),
            taken = self.snapshots.take(deadline) => taken,
        }
    }
}

/// Waits until this node has caught up for the first time, after which no peer's log position can stop it.
async fn note_catching_up(reader: Arc<Reader>, peers: Arc<Common>) {
    while reader.staleness().is_none() {
        tokio::time::sleep(peers.timings.heartbeat).await;
    }
    peers.log_positions.note_caught_up();
}

/// Periodically writes the commit position to the log, so that it reaches the disk even if no further entries arrive.
/// Also updates the log's anchor. Runs until the store fails.
async fn write_commits(log: LogStore) {
    loop {
        tokio::time::sleep(WRITE_COMMITTED_EVERY).await;
        log.update_anchor();
        if log.write_committed().is_err() {
            return;
        }
    }
}

/// Periodically checks that the log's files haven't been deleted or replaced. Never returns.
async fn check_files(log: LogStore) {
    loop {
        tokio::time::sleep(CHECK_FILES_EVERY).await;
        log.check_files().await;
    }
}

fn raft_config(timings: &Timings) -> Result<Config, NodeError> {
    let ms = |duration: Duration| duration.as_millis() as u64;
    let raft = Config {
        cluster_name: "jangbu".into(),
        heartbeat_interval: ms(timings.heartbeat),
        election_timeout_min: ms(timings.election_min),
        election_timeout_max: ms(timings.election_max),
        // Only a bound on the whole transfer, which our own progress deadline makes needless.
        install_snapshot_timeout: 24 * 3_600 * 1_000,
        max_payload_entries: APPEND_ENTRIES_MAX,
        max_append_entries: Some(WRITE_ENTRIES_MAX),
        // Snapshots are taken by bytes, and the log behind them is purged by bytes (`snapshot_schedule.rs`).
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        // A node that was cut off must not disturb a healthy leader when it comes back.
        enable_pre_vote: Some(true),
        // A restarted leader asks first: its state may be behind what it had acknowledged.
        enable_leader_restore: Some(false),
        // A follower whose log went back has lost what it acknowledged.
        allow_log_reversion: Some(false),
        ..Config::default()
    };
    raft.validate().map_err(|error| NodeError::Config(error.to_string()))
}
