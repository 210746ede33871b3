//! Defines the metrics that mirror the statistics of other modules, such as Raft's indexes and the store's sizes.
//!
//! Each scrape collects [`Readings`], which overwrite these metrics.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, atomic::Ordering},
    time::Duration,
};

use jangbu_proto::cluster::v1::ContinuousBackup;
use jangbu_raft_store::{SyncHistogram, panics::poisoned};
use prometheus_client::{
    encoding::{EncodeMetric, MetricEncoder, NoLabelSet},
    metrics::{MetricType, counter::Counter, family::Family, gauge::Gauge},
    registry::{Registry, Unit},
};

use super::{
    FloatCounter, FloatGauge,
    labels::{BackupLabels, PeerLabels, ProviderLabels, QuotaLabels, ThreadsLabels},
};
use crate::telemetry::process_stats::ProcessStats;

/// The statistics that one scrape collects from other modules and from the operating system.
#[derive(Debug, Default)]
pub struct Readings {
    pub is_state_damaged: bool,
    pub recent_repairs_count: usize,
    /// The mean busy time per thread of each runtime, by the runtime's label.
    pub busy_seconds: Vec<(&'static str, f64)>,
    pub ready: bool,
    pub is_leader: bool,
    pub has_leader: bool,
    pub term: u64,
    pub last_log_index: u64,
    pub committed_index: u64,
    pub applied_index: u64,
    pub snapshot_index: u64,
    pub purged_index: u64,
    pub voters: u64,
    pub staleness: Option<Duration>,
    pub log_time_ahead: Duration,
    pub clock_jump: Duration,
    pub accounts: u64,
    /// The log time of the last complete backup, in nanoseconds since the Unix epoch, or 0 if there was none.
    pub backed_up_at: u64,
    /// The age of the oldest change that no backup has reported as archived.
    pub backup_lag: Duration,
    pub continuous_backups: Vec<ContinuousBackup>,
    /// Whether writes are suspended for the whole cluster.
    pub writes_suspended: bool,
    pub events: u64,
    pub transfers_refused: u64,
    pub pendings_open: u64,
    /// The disk space that the open pending transfers will still need.
    pub disk_reserved_bytes: u64,
    /// The size of the newest snapshot, or 0 if there is none.
    pub snapshot_bytes: u64,
    pub snapshot_files_count: u64,
    /// The used part of each quota, by resource and scope.
    pub quota_ratios: BTreeMap<(&'static str, &'static str), f64>,
    /// The used part of each OIDC provider's limit on authors.
    pub author_ratios: BTreeMap<String, f64>,
    /// The size on disk of all Bloom filters of transfer ids.
    pub filter_bytes: u64,
    pub filter_memory_bytes: u64,
    pub filter_memory_limit_bytes: u64,
    pub filter_page_reads: u64,
    pub log_bytes: u64,
    pub log_syncs: SyncHistogram,
    /// How long the disk has synced nothing although a write waits.
    pub log_unsynced: Duration,
    /// Whether payments get through from here.
    pub writes_available: bool,
    pub is_healthy_voter: bool,
    pub is_read_replica: bool,
    /// Lines that were dropped because the log's reader was too slow.
    pub log_lines_lost: u64,
    /// Each peer's id, and the number of entries that the peer has yet to receive. Only the leader reports these.
    pub lags: Vec<(u64, u64)>,
    pub machine: ProcessStats,
}

/// The metrics that are read from other modules on each scrape.
#[derive(Default)]
pub(super) struct RaftGauges {
    busy: Family<ThreadsLabels, FloatCounter>,
    ready: Gauge,
    is_leader: Gauge,
    has_leader: Gauge,
    term: Gauge,
    last_log_index: Gauge,
    committed_index: Gauge,
    applied_index: Gauge,
    snapshot_index: Gauge,
    purged_index: Gauge,
    voters: Gauge,
    staleness: FloatGauge,
    log_time_ahead: FloatGauge,
    clock_jump: FloatGauge,
    accounts: Gauge,
    backed_up_at: Gauge,
    backup_lag: Gauge,
    continuous_backup_lag: Family<BackupLabels, Gauge>,
    continuous_backup_reporting: Family<BackupLabels, Gauge>,
    writes_suspended: Gauge,
    events: Counter,
    transfers_refused: Counter,
    pendings_open: Gauge,
    disk_reserved: Gauge,
    snapshot_size: Gauge,
    snapshot_files: Gauge,
    quota_ratios: Family<QuotaLabels, FloatGauge>,
    author_ratios: Family<ProviderLabels, FloatGauge>,
    filter_bytes: Gauge,
    filter_memory: Gauge,
    filter_memory_limit: Gauge,
    filter_page_reads: Counter,
    log_bytes: Gauge,
    log_syncs: LogSyncs,
    log_unsynced: FloatGauge,
    writes_available: Gauge,
    is_healthy_voter: Gauge,
    is_read_replica: Gauge,
    log_lines_lost: Counter,
    replication_lag: Family<PeerLabels, Gauge>,
}

impl RaftGauges {
    /// Registers the name and the help text of each metric.
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register_with_unit(
            "busy",
            "Mean busy time per thread, including time waiting for a CPU",
            Unit::Seconds,
            self.busy.clone(),
        );
        registry.register("ready", "1 if this node can serve linearizable reads", self.ready.clone());
        registry.register(
            "writes_available",
            "1 if writes through this node can commit",
            self.writes_available.clone(),
        );
        registry.register("raft_is_leader", "1 if this node is the leader", self.is_leader.clone());
        registry.register("raft_has_leader", "1 if this node has a known leader", self.has_leader.clone());
        registry.register("raft_term", "The current term", self.term.clone());
        registry.register(
            "raft_last_log_index",
            "Index of the last entry in this node's log",
            self.last_log_index.clone(),
        );
        registry.register("raft_committed_index", "Commit index known to this node", self.committed_index.clone());
        registry.register("raft_applied_index", "Index of the last applied entry", self.applied_index.clone());
        registry.register("raft_snapshot_index", "Index of the newest snapshot", self.snapshot_index.clone());
        registry.register("raft_purged_index", "Index of the last purged entry", self.purged_index.clone());
        registry.register(
            "raft_is_healthy_voter",
            "1 if this node counts towards a quorum",
            self.is_healthy_voter.clone(),
        );
        registry.register("raft_is_read_replica", "1 if this node is a read replica", self.is_read_replica.clone());
        registry.register("raft_voters", "Voters in the membership", self.voters.clone());
        registry.register_with_unit(
            "staleness",
            "Upper bound on replica staleness; -1 if it has been unknown since startup",
            Unit::Seconds,
            self.staleness.clone(),
        );
        registry.register_with_unit(
            "log_time_ahead",
            "How far log time is ahead of the clocks",
            Unit::Seconds,
            self.log_time_ahead.clone(),
        );
        registry.register_with_unit(
            "clock_jump",
            "How far the wall clock has jumped ahead of the trusted time; must be 0",
            Unit::Seconds,
            self.clock_jump.clone(),
        );
        registry.register("accounts", "Accounts in the ledger", self.accounts.clone());
        registry.register_with_unit(
            "backup_newest_timestamp",
            "Time when a backup was last recorded as complete, as a Unix timestamp; 0 if never",
            Unit::Seconds,
            self.backed_up_at.clone(),
        );
        registry.register_with_unit(
            "backup_lag",
            "Age of the oldest change that no backup has reported as archived; 0 if there is none",
            Unit::Seconds,
            self.backup_lag.clone(),
        );
        registry.register_with_unit(
            "continuous_backup_lag",
            "Age of the oldest change that a continuous backup hasn't reported as stored; 0 if there is none",
            Unit::Seconds,
            self.continuous_backup_lag.clone(),
        );
        registry.register(
            "continuous_backup_reporting",
            "1 if a continuous backup has reported to this node in the last 30 seconds",
            self.continuous_backup_reporting.clone(),
        );
        registry.register(
            "writes_suspended",
            "1 while writes are suspended for the whole cluster",
            self.writes_suspended.clone(),
        );
        registry.register("events", "Total number of change events in the ledger", self.events.clone());
        registry.register(
            "transfers_refused",
            "Transfers and transaction steps refused by the ledger's rules",
            self.transfers_refused.clone(),
        );
        registry.register(
            "pendings_open",
            "Pending transfers that have not yet been posted, voided or expired",
            self.pendings_open.clone(),
        );
        registry.register_with_unit(
            "disk_reserved",
            "Free disk space reserved for posting, voiding and expiring open pending transfers",
            Unit::Bytes,
            self.disk_reserved.clone(),
        );
        registry.register_with_unit(
            "snapshot_size",
            "Size of the newest snapshot",
            Unit::Bytes,
            self.snapshot_size.clone(),
        );
        registry.register("snapshot_files", "Files in the newest snapshot", self.snapshot_files.clone());
        registry.register(
            "quota_usage_ratio",
            "Quota usage of the cluster, or of the fullest ledger",
            self.quota_ratios.clone(),
        );
        registry.register(
            "oidc_authors_usage_ratio",
            "Subjects of an OIDC provider that are authors, as a fraction of its authors_max",
            self.author_ratios.clone(),
        );
        registry.register_with_unit(
            "id_filter",
            "Size of all id filters on disk",
            Unit::Bytes,
            self.filter_bytes.clone(),
        );
        registry.register_with_unit(
            "id_filter_memory",
            "Id filters in memory",
            Unit::Bytes,
            self.filter_memory.clone(),
        );
        registry.register_with_unit(
            "id_filter_memory_limit",
            "Memory limit for id filters",
            Unit::Bytes,
            self.filter_memory_limit.clone(),
        );
        registry.register("id_filter_page_reads", "Id filter pages read from RocksDB", self.filter_page_reads.clone());
        registry.register_with_unit(
            "log_unpurged",
            "Size of the replicated log on disk",
            Unit::Bytes,
            self.log_bytes.clone(),
        );
        registry.register_with_unit(
            "log_sync_duration",
            "Sync latency of the replicated log",
            Unit::Seconds,
            self.log_syncs.clone(),
        );
        registry.register_with_unit(
            "log_unsynced",
            "Duration of the current log sync stall",
            Unit::Seconds,
            self.log_unsynced.clone(),
        );
        registry.register(
            "log_lines_lost",
            "Log lines dropped because the log consumer was too slow",
            self.log_lines_lost.clone(),
        );
        registry.register(
            "raft_replication_lag_entries",
            "Replication lag of a peer, in entries; reported by the leader",
            self.replication_lag.clone(),
        );
    }

    /// Copies the readings into the metrics. Counters are overwritten, because other modules do the counting.
    pub(super) fn set(&self, now: Readings) {
        for (threads, seconds) in now.busy_seconds {
            let busy = self.busy.get_or_create(&ThreadsLabels { threads });
            busy.inner().store(seconds.to_bits(), Ordering::Relaxed);
        }
        self.ready.set(now.ready.into());
        self.writes_available.set(now.writes_available.into());
        self.is_leader.set(now.is_leader.into());
        self.has_leader.set(now.has_leader.into());
        self.term.set(now.term as i64);
        self.last_log_index.set(now.last_log_index as i64);
        self.committed_index.set(now.committed_index as i64);
        self.applied_index.set(now.applied_index as i64);
        self.snapshot_index.set(now.snapshot_index as i64);
        self.purged_index.set(now.purged_index as i64);
        self.is_healthy_voter.set(now.is_healthy_voter.into());
        self.is_read_replica.set(now.is_read_replica.into());
        self.voters.set(now.voters as i64);
        self.staleness.set(now.staleness.map_or(-1.0, |staleness| staleness.as_secs_f64()));
        self.log_time_ahead.set(now.log_time_ahead.as_secs_f64());
        self.clock_jump.set(now.clock_jump.as_secs_f64());
        self.accounts.set(now.accounts as i64);
        self.backed_up_at.set((now.backed_up_at / 1_000_000_000) as i64);
        self.backup_lag.set(now.backup_lag.as_secs() as i64);
        self.continuous_backup_lag.clear();
        self.continuous_backup_reporting.clear();
        for backup in now.continuous_backups {
            let labels = BackupLabels { location: backup.location };
            self.continuous_backup_lag.get_or_create(&labels).set(backup.lag_s as i64);
            self.continuous_backup_reporting.get_or_create(&labels).set(backup.is_reporting.into());
        }
        self.writes_suspended.set(now.writes_suspended.into());
        self.events.inner().store(now.events, Ordering::Relaxed);
        self.transfers_refused.inner().store(now.transfers_refused, Ordering::Relaxed);
        self.pendings_open.set(now.pendings_open as i64);
        self.disk_reserved.set(now.disk_reserved_bytes as i64);
        self.snapshot_size.set(now.snapshot_bytes as i64);
        self.snapshot_files.set(now.snapshot_files_count as i64);
        for ((resource, scope), ratio) in now.quota_ratios {
            self.quota_ratios.get_or_create(&QuotaLabels { resource, scope }).set(ratio);
        }
        for (provider, ratio) in now.author_ratios {
            self.author_ratios.get_or_create(&ProviderLabels { provider }).set(ratio);
        }
        self.filter_bytes.set(now.filter_bytes as i64);
        self.filter_memory.set(now.filter_memory_bytes as i64);
        self.filter_memory_limit.set(now.filter_memory_limit_bytes as i64);
        self.filter_page_reads.inner().store(now.filter_page_reads, Ordering::Relaxed);
        self.log_bytes.set(now.log_bytes as i64);
        self.log_syncs.set(now.log_syncs);
        self.log_unsynced.set(now.log_unsynced.as_secs_f64());
        self.log_lines_lost.inner().store(now.log_lines_lost, Ordering::Relaxed);
        self.replication_lag.clear();
        for (peer, lag) in now.lags {
            self.replication_lag.get_or_create(&PeerLabels { peer }).set(lag as i64);
        }
    }
}

/// The log's own histogram, as of the last scrape.
#[derive(Debug, Default, Clone)]
struct LogSyncs(Arc<Mutex<SyncHistogram>>);

impl LogSyncs {
    fn set(&self, now: SyncHistogram) {
        *self.0.lock().unwrap_or_else(poisoned) = now;
    }
}

impl EncodeMetric for LogSyncs {
    fn encode(&self, mut encoder: MetricEncoder) -> fmt::Result {
        let SyncHistogram { sum, count, buckets } = self.0.lock().unwrap_or_else(poisoned).clone();
        encoder.encode_histogram::<NoLabelSet>(sum.as_secs_f64(), count, &buckets, None)
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}
