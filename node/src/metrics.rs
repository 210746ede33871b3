//! Defines all Prometheus metrics of a node, with their names, units and descriptions.
//!
//! Names follow the Prometheus conventions: base units, and `_total` for counters. Labels have low cardinality, and
//! never contain an account or an id. Statistics that other modules keep, such as Raft's indexes and the store's sizes,
//! are read on each scrape.
//!
//! Invariants
//! * Each node has its own registry, so the nodes of a simulation, which run in one process, never share a metric.
//! * Each metric is listed in `docs/reference/metrics.md`, with advice for operators (`tests/in_process/metrics.rs`
//!   checks that).
//!
//! Not here: the port that serves them (`monitoring.rs`), alerts (`ops/deploy`).

mod outcomes;

use std::{
    collections::BTreeMap,
    fmt,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use jangbu_proto::{cluster::v1::ContinuousBackup, reason, request::Priority};
use jangbu_raft_store::{SyncHistogram, panics::poisoned};
use prometheus_client::{
    encoding::{EncodeLabelSet, EncodeMetric, MetricEncoder, NoLabelSet, text},
    metrics::{
        MetricType,
        counter::Counter,
        family::Family,
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
        info::Info,
    },
    registry::{Registry, Unit},
};
use tokio::time::Instant;

use self::outcomes::OutcomeMetrics;
use crate::{
    error::CallError,
    process_stats::ProcessStats,
    traces::{CallSpan, SpanError, TraceContext},
};

type FloatGauge = Gauge<f64, AtomicU64>;
type FloatCounter = Counter<f64, AtomicU64>;

pub struct Metrics {
    registry: Registry,
    /// The metrics that every process has, under Prometheus' standard names.
    process_registry: Registry,
    calls: Family<CallLabels, Counter>,
    call_duration: Family<MethodLabels, Histogram, fn() -> Histogram>,
    shed: Family<ClassLabels, Counter>,
    not_admitted: Family<ReasonLabels, Counter>,
    queue_requests: Gauge,
    queue_bytes: Gauge,
    /// The time from a request's arrival until its entry is sent.
    pub queue_wait: Histogram,
    entries: Counter,
    entry_events: Histogram,
    entry_requests: Histogram,
    clock_offset: Family<PeerLabels, FloatGauge>,
    /// Comparisons of digests with the other replicas that found a difference. Must be 0.
    pub digest_mismatches: Counter,
    /// This gauge is 1 while a majority's clocks differ from this node's. It must be 0.
    pub clock_skew_exceeded: Gauge,
    /// Snapshots that other nodes sent and that couldn't be opened here. Must be 0.
    pub snapshots_refused: Counter,
    pub integrity: Integrity,
    pub outcomes: OutcomeMetrics,
    /// The number of expiry entries that this node has proposed.
    pub expiry_entries: Counter,
    /// The number of leader changes that this node has seen, including the first election.
    pub leader_changes: Counter,
    certificate_expiry: Family<CertificateLabels, Gauge>,
    certificate_renewal_overdue: Family<CertificateLabels, Gauge>,
    certificate_reload_failed: Family<CertificateLabels, Gauge>,
    oidc_checks: Family<OutcomeLabels, Counter>,
    oidc_keys_fetched: Family<ProviderLabels, Gauge>,
    /// The number of OIDC providers whose file of keys can't be used. It must be 0.
    pub oidc_key_files_unusable: Gauge,
    raft: RaftGauges,
    machine: ProcessGauges,
}

/// The outcome of checking an OIDC token that wasn't in the cache.
#[derive(Debug, Clone, Copy)]
pub enum OidcOutcome {
    Accepted,
    /// The token is valid, but no rule matches it.
    NoRule,
    Invalid,
    /// The node lacks the token's key, which may still arrive.
    KeyMissing,
    /// The token wasn't checked, because of its connection's limit.
    Limited,
}

impl OidcOutcome {
    pub const ALL: [Self; 5] = [Self::Accepted, Self::NoRule, Self::Invalid, Self::KeyMissing, Self::Limited];

    pub fn name(self) -> &'static str {
        match self {
            Self::Accepted => "accepted",
            Self::NoRule => "no_rule",
            Self::Invalid => "invalid",
            Self::KeyMissing => "key_missing",
            Self::Limited => "limited",
        }
    }
}

/// The label of the certificate that is shown to clients, and of the threads that serve clients.
pub const CLIENTS: &str = "clients";

/// The label of the certificate that is shown to other nodes.
pub const PEERS: &str = "peers";

/// The label of the threads that don't serve clients.
pub const CORE: &str = "core";

/// The class of refused reads. The class of a refused write is its priority.
pub const READS: &str = "read";

/// The class of new connections that were closed before their handshakes.
pub const CONNECTIONS: &str = "connection";

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct CallLabels {
    method: &'static str,
    code: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct MethodLabels {
    method: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ClassLabels {
    class: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ReasonLabels {
    reason: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct QuotaLabels {
    resource: &'static str,
    scope: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PeerLabels {
    peer: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OutcomeLabels {
    outcome: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ProviderLabels {
    provider: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct CertificateLabels {
    listener: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct BackupLabels {
    location: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ThreadsLabels {
    threads: &'static str,
}

/// The metrics that are read from other modules on each scrape.
#[derive(Default)]
struct RaftGauges {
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

/// The metrics that are read from the operating system on each scrape.
#[derive(Default)]
struct ProcessGauges {
    cpu: FloatCounter,
    resident: Gauge,
    memory_limit: Gauge,
    open_fds: Gauge,
    max_fds: Gauge,
    started: FloatGauge,
    disk_free: Gauge,
    disk_size: Gauge,
}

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

/// The metrics of the scrubber and of repairs.
#[derive(Default)]
pub struct Integrity {
    pub scrub_bytes: Counter,
    pub scrub_passes: Counter,
    pub scrub_errors: Counter,
    pub scrub_progress: FloatGauge,
    state_damaged: Gauge,
    recent_repairs: Gauge,
}

impl Integrity {
    fn register(&self, registry: &mut Registry) {
        registry.register("scrub_bytes", "Bytes verified by the scrubber", self.scrub_bytes.clone());
        registry.register("scrub_passes", "Completed scrubber passes", self.scrub_passes.clone());
        registry.register("scrub_errors", "Damaged log entries and snapshot files found", self.scrub_errors.clone());
        registry.register("scrub_progress_ratio", "Progress of the current scrubber pass", self.scrub_progress.clone());
        registry.register("state_damaged", "1 while the state is known to be damaged", self.state_damaged.clone());
        registry.register("state_repairs_recent", "State repairs in the last 7 days", self.recent_repairs.clone());
    }
}

impl Metrics {
    /// Creates and registers all metrics, labelled with the node's id.
    pub fn new(node_id: u64) -> Arc<Self> {
        let labels = || [("node".into(), node_id.to_string().into())].into_iter();
        let mut registry = Registry::with_prefix_and_labels("jangbu", labels());
        let mut process_registry = Registry::with_prefix_and_labels("process", labels());
        let metrics = Self {
            calls: Family::default(),
            call_duration: Family::new_with_constructor(latencies),
            shed: Family::default(),
            not_admitted: Family::default(),
            queue_requests: Gauge::default(),
            queue_bytes: Gauge::default(),
            queue_wait: latencies(),
            entries: Counter::default(),
            entry_events: Histogram::new(exponential_buckets(1.0, 4.0, 8)),
            entry_requests: Histogram::new(exponential_buckets(1.0, 4.0, 8)),
            clock_offset: Family::default(),
            digest_mismatches: Counter::default(),
            clock_skew_exceeded: Gauge::default(),
            snapshots_refused: Counter::default(),
            integrity: Integrity::default(),
            outcomes: OutcomeMetrics::default(),
            expiry_entries: Counter::default(),
            leader_changes: Counter::default(),
            certificate_expiry: Family::default(),
            certificate_renewal_overdue: Family::default(),
            certificate_reload_failed: Family::default(),
            oidc_checks: Family::default(),
            oidc_keys_fetched: Family::default(),
            oidc_key_files_unusable: Gauge::default(),
            raft: RaftGauges::default(),
            machine: ProcessGauges::default(),
            registry: Registry::default(),
            process_registry: Registry::default(),
        };
        metrics.register(&mut registry);
        metrics.machine.register(&mut registry, &mut process_registry);

        // Counters of rare events start at 0: a series that begins with its first event hides that event.
        for class in Priority::ALL.map(Priority::name).into_iter().chain([READS, CONNECTIONS]) {
            drop(metrics.shed.get_or_create(&ClassLabels { class }));
        }
        for reason in [reason::QUOTA_EXCEEDED, reason::LOW_DISK_SPACE] {
            drop(metrics.not_admitted.get_or_create(&ReasonLabels { reason }));
        }
        for outcome in OidcOutcome::ALL {
            drop(metrics.oidc_checks.get_or_create(&OutcomeLabels { outcome: outcome.name() }));
        }
        for listener in [CLIENTS, PEERS] {
            metrics.record_certificate(listener, 0, false);
            metrics.record_certificate_reload(listener, false);
        }
        Arc::new(Self { registry, process_registry, ..metrics })
    }

    /// Registers the name and the help text of every metric except those of the operating system.
    fn register(&self, registry: &mut Registry) {
        let version = Info::new([("version", env!("CARGO_PKG_VERSION"))]);
        registry.register("build", "The version of this binary", version);
        registry.register("calls", "Calls completed, by method and code", self.calls.clone());
        registry.register_with_unit("call_duration", "Call latency", Unit::Seconds, self.call_duration.clone());
        registry.register("shed", "Requests refused before processing, by class", self.shed.clone());
        registry.register(
            "limit_refusals",
            "Requests with events that were refused because of a quota or low disk space, by reason",
            self.not_admitted.clone(),
        );
        registry.register("queue_requests", "Write requests waiting or in flight", self.queue_requests.clone());
        registry.register_with_unit(
            "queue",
            "Size of the write requests waiting or in flight",
            Unit::Bytes,
            self.queue_bytes.clone(),
        );
        registry.register_with_unit(
            "queue_wait",
            "Queueing time of a write, from arrival to its log entry",
            Unit::Seconds,
            self.queue_wait.clone(),
        );
        registry.register("entries", "Entries proposed by this node or forwarded to the leader", self.entries.clone());
        registry.register("entry_events", "Events per log entry", self.entry_events.clone());
        registry.register("entry_requests", "Requests per log entry", self.entry_requests.clone());
        registry.register_with_unit(
            "clock_offset",
            "Clock offset: a peer's wall clock minus this node's",
            Unit::Seconds,
            self.clock_offset.clone(),
        );
        registry.register(
            "digest_mismatches",
            "Digest mismatches between replicas; must be 0",
            self.digest_mismatches.clone(),
        );
        registry.register(
            "clock_skew_exceeded",
            "1 while this node's clock is out of sync with a majority of the nodes; must be 0",
            self.clock_skew_exceeded.clone(),
        );
        registry.register(
            "snapshots_refused",
            "Snapshots from other nodes that could not be opened; must be 0",
            self.snapshots_refused.clone(),
        );
        self.integrity.register(registry);
        self.outcomes.register(registry);
        registry.register(
            "expiry_entries",
            "Entries proposed to expire pending transfers",
            self.expiry_entries.clone(),
        );
        registry.register(
            "raft_leader_changes",
            "Leader changes seen by this node, including the first election",
            self.leader_changes.clone(),
        );
        registry.register_with_unit(
            "certificate_expiry_timestamp",
            "Expiry time of this node's certificate, as a Unix timestamp; 0 if there is no certificate",
            Unit::Seconds,
            self.certificate_expiry.clone(),
        );
        registry.register(
            "certificate_renewal_overdue",
            "1 if one of this node's certificates has less than a tenth of its lifetime and less than a week left",
            self.certificate_renewal_overdue.clone(),
        );
        registry.register(
            "certificate_reload_failed",
            "1 while this node can't use its changed certificate, key or CA files",
            self.certificate_reload_failed.clone(),
        );
        registry.register("oidc_checks", "OIDC tokens that weren't in the cache, by outcome", self.oidc_checks.clone());
        registry.register(
            "oidc_key_files_unusable",
            "OIDC providers whose key file is missing, is damaged or has no usable key",
            self.oidc_key_files_unusable.clone(),
        );
        registry.register_with_unit(
            "oidc_keys_fetched_timestamp",
            "Time when usable keys were last fetched from an OIDC provider, as a Unix timestamp; 0 if the node hasn't \
             read any",
            Unit::Seconds,
            self.oidc_keys_fetched.clone(),
        );
        self.raft.register(registry);
    }

    /// Updates the metrics from the readings `now`, and returns all metrics as OpenMetrics text.
    pub fn encode(&self, now: Readings) -> String {
        self.integrity.state_damaged.set(now.is_state_damaged.into());
        self.integrity.recent_repairs.set(now.recent_repairs_count as i64);
        self.machine.set(&now.machine);
        self.raft.set(now);
        let mut exposition = String::new();
        text::encode_registry(&mut exposition, &self.registry).expect("a String takes all");
        text::encode(&mut exposition, &self.process_registry).expect("a String takes all");
        exposition
    }

    /// Begins to measure a call, which has a span if it is traced. [`Call::end`] counts it.
    pub fn call(self: &Arc<Self>, method: &'static str, span: Option<Box<CallSpan>>) -> Call {
        Call { metrics: self.clone(), method, began: Instant::now(), span }
    }

    /// Records when a certificate expires, in seconds since the Unix epoch. 0 means that there is no certificate.
    pub fn record_certificate(&self, listener: &'static str, expires_at_s: i64, is_renewal_overdue: bool) {
        let labels = CertificateLabels { listener };
        self.certificate_expiry.get_or_create(&labels).set(expires_at_s);
        self.certificate_renewal_overdue.get_or_create(&labels).set(is_renewal_overdue.into());
    }

    /// Records whether the changed TLS files of a port can't be used.
    pub fn record_certificate_reload(&self, listener: &'static str, has_failed: bool) {
        self.certificate_reload_failed.get_or_create(&CertificateLabels { listener }).set(has_failed.into());
    }

    /// Returns the expiry that [`Self::record_certificate`] has recorded, if the renewal is overdue.
    pub fn overdue_certificate_expiry_s(&self, listener: &'static str) -> Option<i64> {
        let labels = CertificateLabels { listener };
        let is_overdue = self.certificate_renewal_overdue.get_or_create(&labels).get() == 1;
        is_overdue.then(|| self.certificate_expiry.get_or_create(&labels).get())
    }

    /// Records when the keys of an OIDC provider were last fetched, in seconds since the Unix epoch.
    pub fn record_oidc_keys(&self, provider: &str, fetched_at_s: i64) {
        self.oidc_keys_fetched.get_or_create(&ProviderLabels { provider: provider.to_owned() }).set(fetched_at_s);
    }

    /// Counts an OIDC token that wasn't in the cache.
    pub fn oidc_checked(&self, outcome: OidcOutcome) {
        self.oidc_checks.get_or_create(&OutcomeLabels { outcome: outcome.name() }).inc();
    }

    /// Counts a request or a connection that was refused for overload.
    pub fn shed(&self, class: &'static str) {
        self.shed.get_or_create(&ClassLabels { class }).inc();
    }

    /// Counts a request with events that a quota or low disk space refused.
    pub fn not_admitted(&self, reason: &'static str) {
        self.not_admitted.get_or_create(&ReasonLabels { reason }).inc();
    }

    /// Records the number and the size of the writes that are waiting or in flight.
    pub fn queue(&self, requests: usize, bytes: usize) {
        self.queue_requests.set(requests as i64);
        self.queue_bytes.set(bytes as i64);
    }

    /// Counts an entry that was proposed or forwarded, and records its size.
    pub fn entry(&self, events: usize, requests: usize) {
        self.entries.inc();
        self.entry_events.observe(events as f64);
        self.entry_requests.observe(requests as f64);
    }

    /// Records how many nanoseconds each peer's clock is ahead of this node's. Peers not in `offsets` are removed.
    pub fn clock_offsets(&self, offsets: &BTreeMap<u64, i128>) {
        self.clock_offset.clear();
        for (&peer, &offset_ns) in offsets {
            self.clock_offset.get_or_create(&PeerLabels { peer }).set(offset_ns as f64 / 1e9);
        }
    }
}

impl RaftGauges {
    /// Registers the name and the help text of each metric.
    fn register(&self, registry: &mut Registry) {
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
    fn set(&self, now: Readings) {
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

impl ProcessGauges {
    /// Registers the metrics that have standard Prometheus names in `process`, and the others in `registry`.
    fn register(&self, registry: &mut Registry, process: &mut Registry) {
        let free = self.disk_free.clone();
        let size = self.disk_size.clone();
        registry.register_with_unit("disk_free", "Free space on the disk that holds the data", Unit::Bytes, free);
        registry.register_with_unit("disk_size", "Size of the disk that holds the data", Unit::Bytes, size);
        let limit = self.memory_limit.clone();
        registry.register_with_unit(
            "memory_limit",
            "Memory limit of the control group, or total memory of the machine",
            Unit::Bytes,
            limit,
        );
        process.register_with_unit("cpu", "CPU time of all threads", Unit::Seconds, self.cpu.clone());
        process.register_with_unit("resident_memory", "Memory in use", Unit::Bytes, self.resident.clone());
        process.register("open_fds", "Open file descriptors", self.open_fds.clone());
        process.register("max_fds", "Limit on open file descriptors", self.max_fds.clone());
        process.register_with_unit(
            "start_time",
            "Start time of the process, as a Unix timestamp",
            Unit::Seconds,
            self.started.clone(),
        );
    }

    fn set(&self, now: &ProcessStats) {
        self.cpu.inner().store(now.cpu_seconds.to_bits(), Ordering::Relaxed);
        self.resident.set(now.resident_bytes as i64);
        self.memory_limit.set(now.memory_limit_bytes as i64);
        self.open_fds.set(now.open_fds as i64);
        self.max_fds.set(now.max_fds as i64);
        self.started.set(now.start_seconds);
        self.disk_free.set(now.disk_free_bytes as i64);
        self.disk_size.set(now.disk_size_bytes as i64);
    }
}

/// The measurement of a call in progress.
pub struct Call {
    metrics: Arc<Metrics>,
    method: &'static str,
    began: Instant,
    span: Option<Box<CallSpan>>,
}

impl Call {
    pub fn trace(&self) -> TraceContext {
        self.span.as_ref().map(|span| span.context()).unwrap_or_default()
    }

    /// Counts the call and ends its span, for which `span_error` translates an error.
    pub fn end<T>(self, answer: &Result<T, CallError>, span_error: fn(&CallError) -> SpanError) {
        let code = match answer {
            Ok(_) => "Ok",
            Err(error) => error.kind(),
        };
        self.metrics.calls.get_or_create(&CallLabels { method: self.method, code }).inc();
        let duration = self.metrics.call_duration.get_or_create(&MethodLabels { method: self.method }).clone();
        duration.observe(self.began.elapsed().as_secs_f64());
        if let Some(span) = self.span {
            span.end(answer.as_ref().err().map(span_error));
        }
    }
}

/// Returns a histogram with buckets from a tenth of a millisecond to half a minute.
fn latencies() -> Histogram {
    Histogram::new(exponential_buckets(0.000_1, 2.0, 19))
}
