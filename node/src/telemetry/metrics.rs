//! Defines all Prometheus metrics of a node, with their names, units and descriptions.
//!
//! Names follow the Prometheus conventions: base units, and `_total` for counters. Labels have low cardinality, and
//! never contain an account or an id. Statistics that other modules keep, such as Raft's indexes and the store's sizes,
//! are read on each scrape (`metrics/readings.rs`).
//!
//! Invariants
//! * Each node has its own registry, so the nodes of a simulation, which run in one process, never share a metric.
//! * Each metric is listed in `docs/reference/metrics.md`, with advice for operators (`tests/in_process/metrics.rs`
//!   checks that).
//!
//! Not here: the port that serves them (`monitoring.rs`), alerts (`ops/deploy`).

mod call;
mod integrity;
mod labels;
mod machine;
mod outcomes;
mod readings;

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::AtomicU64},
};

use jangbu_proto::{reason, request::Priority};
use prometheus_client::{
    encoding::text,
    metrics::{
        counter::Counter,
        family::Family,
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
        info::Info,
    },
    registry::{Registry, Unit},
};

pub use self::{
    call::Call,
    integrity::Integrity,
    labels::{CLIENTS, CONNECTIONS, CORE, OidcOutcome, PEERS, READS},
    readings::Readings,
};
use self::{
    labels::{
        CallLabels, CertificateLabels, ClassLabels, MethodLabels, OutcomeLabels, PeerLabels, ProviderLabels,
        ReasonLabels,
    },
    machine::ProcessGauges,
    outcomes::OutcomeMetrics,
    readings::RaftGauges,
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

/// Returns a histogram with buckets from a tenth of a millisecond to half a minute.
fn latencies() -> Histogram {
    Histogram::new(exponential_buckets(0.000_1, 2.0, 19))
}
