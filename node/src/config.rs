//! The configuration: every setting with its unit, its bounds and the reason for its default.
//!
//! Flags override environment variables (`JANGBU__SECTION__KEY`), which override the configuration file (TOML). Unknown
//! keys are rejected, because a misspelt setting would otherwise be silently ignored.
//!
//! Not here: the command line (`main.rs`), how the storage settings are used (`raft-store`).

pub mod oidc;

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use jangbu_proto::identity::Identity;
use jangbu_raft_store::{LogConfig, StateConfig, control::VERSION_MAX};
use jangbu_transport::{ClientAuth, Http2Settings, descriptors_max, is_loopback};
use serde::Deserialize;
use tracing_subscriber::filter::{LevelFilter, Targets};

use self::oidc::ProviderConfig;

/// The prefix of environment variables.
pub const ENVIRONMENT_PREFIX: &str = "JANGBU__";

/// The most connections of the peer port, and of the monitoring port. A cluster and its monitoring use far fewer.
const INTERNAL_CONNECTIONS_MAX: usize = 256;

/// The most connections of a port that have yet to authenticate. An honest client authenticates with its first call.
pub(crate) const ANONYMOUS_CONNECTIONS_MAX: usize = 1_000;

/// The file descriptors that are kept from the ports, for state tables, log segments and connections to other nodes.
const RESERVED_DESCRIPTORS: usize = 1_500;

/// The lowest `limits.requests_bytes_max`. Imports may use half of it, and a full request with full text takes 3.6 MiB.
pub(crate) const REQUESTS_BYTES_MIN: usize = 8 << 20;

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeConfig {
    /// This node's id: 1 or more, never used by another node of the cluster, past or present.
    pub node_id: u64,
    /// The directory of everything this node keeps. One process at a time.
    pub data_dir: PathBuf,
    /// The name of this node's data centre, for operators and for placement. At most 64 bytes.
    #[serde(default)]
    pub data_center: String,
    /// Whether this voter is the last choice among the voters that are fit to lead.
    #[serde(default)]
    pub avoid_leadership: bool,
    /// How far apart the nodes are; it sets every timeout between them.
    #[serde(default)]
    pub network: Network,
    pub listen: Listen,
    /// Where others reach this node, if it isn't where it listens.
    #[serde(default)]
    pub advertise: Advertise,
    /// The TLS settings. Their `mode` has no default: plain text must be configured explicitly.
    #[serde(default)]
    pub tls: Tls,
    /// The OpenID Connect providers whose tokens are accepted.
    #[serde(default)]
    pub oidc: Vec<ProviderConfig>,
    #[serde(default)]
    pub limits: Limits,
    #[serde(default)]
    pub storage: Storage,
    #[serde(default)]
    pub logging: Logging,
    #[serde(default)]
    pub tracing: Tracing,
    /// The overrides of the state's thresholds, which only a simulation sets.
    #[serde(skip)]
    pub state_overrides: StateOverrides,
}

/// The address (host:port) of each listener. Port 0 picks a free port.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Listen {
    pub client: String,
    pub peer: String,
    /// The address of the monitoring port, which serves metrics and health over HTTP. The port is optional.
    pub metrics: Option<String>,
    /// The address of the optional HTTP/JSON API, which uses the client port's certificates and authorization.
    pub api: Option<String>,
}

/// The addresses (host:port) at which clients and peers reach this node.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Advertise {
    pub client: Option<String>,
    pub peer: Option<String>,
}

/// Mutual authentication with TLS 1.3: one CA for clients, another for nodes.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Tls {
    /// Whether TLS is used. With `off`, traffic is plain text, and every caller may do everything.
    pub mode: Option<TlsMode>,
    /// Allows `off` on addresses that other machines can reach.
    pub allow_insecure_remote: bool,
    /// The cluster's name, as certificates have it. 1 to 64 letters, digits, dots, hyphens and underscores.
    pub cluster: String,
    /// Whether a client needs a certificate to connect at all. A client with neither a certificate nor a token may only
    /// check health.
    pub client_certificates: ClientCertificates,
    /// The CAs by which clients verify this node, if they aren't those of `client.ca`. The node checks
    /// its own certificate with this file, and accepts no client because of it.
    pub server_ca: Option<PathBuf>,
    /// The files that the ports for clients use.
    pub client: Option<TlsFiles>,
    /// The files that the peer port and the calls to other nodes use.
    pub peer: Option<TlsFiles>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TlsMode {
    On,
    Off,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ClientCertificates {
    #[default]
    Required,
    Optional,
}

impl From<ClientCertificates> for ClientAuth {
    fn from(certificates: ClientCertificates) -> Self {
        match certificates {
            ClientCertificates::Required => ClientAuth::Required,
            ClientCertificates::Optional => ClientAuth::Optional,
        }
    }
}

/// PEM files. They are checked every second; changes apply to new connections.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsFiles {
    /// This node's certificate, followed by the intermediate ones, if any.
    pub certificate: PathBuf,
    pub key: PathBuf,
    /// The CA whose certificates are accepted. While it is being replaced, the file holds the old and the new.
    pub ca: PathBuf,
}

impl Tls {
    /// Returns settings that allow plain text on any address, for simulations and tests.
    pub fn off() -> Self {
        Self { mode: Some(TlsMode::Off), allow_insecure_remote: true, ..Self::default() }
    }

    pub fn is_on(&self) -> bool {
        self.mode == Some(TlsMode::On)
    }

    /// Returns the name of the cluster whose certificates are accepted, or `None` if TLS is off.
    pub fn accepted_cluster(&self) -> Option<String> {
        if self.is_on() { Some(self.cluster.clone()) } else { None }
    }

    /// Checks that a mode was chosen, and that the other settings suit that mode.
    fn check(&self, listen: &Listen) -> Result<(), String> {
        match self.mode {
            None => Err(
                "tls.mode is not set: create certificates (jangbu cert) and set it to \"on\", or set it to \"off\" for \
                 plain text"
                    .into(),
            ),
            Some(TlsMode::Off) => self.check_off(listen),
            Some(TlsMode::On) => {
                Identity::check_name("tls.cluster", &self.cluster).map_err(|malformed| malformed.to_string())?;
                for (name, keys) in [("client", &self.client), ("peer", &self.peer)] {
                    if keys.is_none() {
                        return Err(format!(
                            "tls.mode = \"on\" requires tls.{name}.certificate, tls.{name}.key and tls.{name}.ca"
                        ));
                    }
                }
                Ok(())
            }
        }
    }

    /// Refuses plain text on an address that other machines can reach, unless `allow_insecure_remote` allows it.
    fn check_off(&self, listen: &Listen) -> Result<(), String> {
        let api = listen.api.iter().map(|address| ("api", address));
        for (name, address) in [("client", &listen.client), ("peer", &listen.peer)].into_iter().chain(api) {
            if !self.allow_insecure_remote && !is_loopback(address) {
                return Err(format!(
                    "tls.mode = \"off\", but listen.{name} = \"{address}\" is reachable from other machines, which \
                     could then move money. Set tls.mode = \"on\" (jangbu cert creates the certificates), or allow \
                     this with tls.allow_insecure_remote = true"
                ));
            }
        }
        Ok(())
    }
}

/// How far apart the nodes of a cluster are.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Network {
    /// One machine: round trips under a millisecond.
    #[default]
    Loopback,
    /// Data centres of one metropolitan area: round trips of 1 to 10 ms.
    Metro,
    /// Data centres of one continent: round trips of 10 to 100 ms.
    Continent,
}

/// The slowest sync of a log with which a cluster is guaranteed to stay available.
pub(crate) const SLOW_SYNC: Duration = Duration::from_secs(1);

/// The intervals and timeouts that follow from the distance between the nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Timings {
    /// How often a leader sends a heartbeat.
    pub heartbeat: Duration,
    /// The lower end of the election timeout. A follower starts a pre-vote when it has had no heartbeat for the lease
    /// plus a random election timeout. A leader whose process has died is noticed at once (`fast_failover.rs`).
    pub election_min: Duration,
    /// The upper end of the election timeout, which is also the lease. No node votes for another candidate for this
    /// long after the leader's last heartbeat. A leader that has had no quorum for this long accepts no more writes.
    pub election_max: Duration,
    /// How long it may take to open a connection to a peer.
    pub connect_timeout: Duration,
    /// How often an idle connection is probed.
    pub keepalive_interval: Duration,
    /// How long a probe may be unanswered before its connection counts as dead.
    pub keepalive_timeout: Duration,
    /// How long an append may be unanswered before its connection is replaced. Like `keepalive_timeout`, it is
    /// prolonged on a slow link (`peers/link_health.rs`).
    pub progress_timeout: Duration,
    /// How long a snapshot transfer may make no progress before it is restarted; it resumes where it was.
    pub snapshot_progress_timeout: Duration,
    /// How often, at least, a replica asks for the leader's commit index, so that it knows its own staleness.
    pub freshness_interval: Duration,
    /// How long responses may take on average before calls are refused for overload. The target is well above the two
    /// round trips and the sync that a single call takes. The slowest responses take twice the average and more.
    pub latency_target: Duration,
}

impl Timings {
    /// Returns the time within which a stopped leader is nearly always replaced.
    pub fn takeover_max(&self) -> Duration {
        4 * self.election_max
    }

    /// Returns how long to wait for a read index. A leader that takes longer may be dead.
    pub fn read_index_max(&self) -> Duration {
        2 * self.election_max
    }

    /// Returns how long the response to a vote or a heartbeat is awaited. The peer may first have to sync two votes,
    /// each behind an earlier sync. The keepalive detects a dead connection sooner.
    pub fn response_max(&self) -> Duration {
        self.election_max + 4 * SLOW_SYNC
    }

    /// Returns how long a disk may sync nothing before it counts as hung. A merely slow disk pauses for a second.
    pub fn disk_hang(&self) -> Duration {
        2 * self.progress_timeout
    }
}

impl Network {
    pub fn timings(self) -> Timings {
        let ms = Duration::from_millis;
        match self {
            // A leader that hangs is replaced after 350 to 440 ms. Three nodes and their load on two cores delay a
            // heartbeat by 100 ms now and then: shorter timeouts would depose healthy leaders.
            Self::Loopback => Timings {
                heartbeat: ms(40),
                election_min: ms(130),
                election_max: ms(220),
                connect_timeout: ms(250),
                keepalive_interval: ms(500),
                keepalive_timeout: ms(1_000),
                progress_timeout: ms(1_000),
                snapshot_progress_timeout: ms(10_000),
                freshness_interval: ms(100),
                latency_target: ms(160),
            },
            // A leader that hangs is replaced after 0.85 to 1.1 s: at least eight heartbeats.
            Self::Metro => Timings {
                heartbeat: ms(100),
                election_min: ms(300),
                election_max: ms(550),
                connect_timeout: ms(500),
                keepalive_interval: ms(1_000),
                keepalive_timeout: ms(2_000),
                progress_timeout: ms(2_000),
                snapshot_progress_timeout: ms(20_000),
                freshness_interval: ms(250),
                latency_target: ms(160),
            },
            Self::Continent => Timings {
                heartbeat: ms(250),
                election_min: ms(1_500),
                election_max: ms(3_000),
                connect_timeout: ms(1_500),
                keepalive_interval: ms(2_000),
                keepalive_timeout: ms(4_000),
                progress_timeout: ms(6_000),
                snapshot_progress_timeout: ms(60_000),
                freshness_interval: ms(500),
                latency_target: ms(500),
            },
        }
    }
}

/// Limits on calls: how many, how large, how long.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Limits {
    /// Milliseconds a call may take when its caller names no deadline. 1 to `deadline_ms_max`.
    pub deadline_ms_default: u64,
    /// Milliseconds a call may take at most. 1 to 3,600,000.
    pub deadline_ms_max: u64,
    /// Whether calls are refused when more arrive than can be answered in time. The limit adapts to the node's
    /// throughput (`limits/concurrency.rs`), so there is nothing to tune. `false` is for experiments.
    pub overload_control: bool,
    /// Bytes of records and text waiting or in flight at once. A request counts as at least 12 KiB. 8 MiB to 16 GiB.
    pub requests_bytes_max: usize,
    /// The disk lookups of ids and timestamps that one tenant's writes may cause per second. A tenant is a caller of
    /// only some ledgers, and is counted by its first ledger. 1 to 10,000,000.
    pub tenant_lookups_per_second: u32,
    /// Milliseconds that a new transfer may wait in the queue while a leader is known; then it is refused. 1 to 60,000.
    pub queue_wait_ms_max: u64,
    /// The most microseconds that a request may be delayed for batching. 0 to 100,000.
    ///
    /// The delay follows the latency that load adds to an entry, beyond the network's own. While an entry is in flight,
    /// it is half of that. Otherwise it is up to 2 ms more than that, so that callers which were just answered can join
    /// the batch.
    pub linger_us_max: u64,
    /// Entries proposed or forwarded and not yet answered. 1 to 256.
    pub entries_in_flight_max: usize,
    /// Reads answered at once; each may hold a few MiB, and three times as much with full text. 1 to 100,000.
    pub reads_max: usize,
    /// Requests in flight on one packed stream. 1 to 4,096.
    pub stream_window_max: usize,
    /// Bytes of one message from a client. 4 MiB to 64 MiB.
    pub message_bytes_max: usize,
    /// Milliseconds to finish what is in flight when stopping. 0 to 600,000.
    pub drain_ms_max: u64,
    /// The number of threads that serve clients. A third as many more serve Raft and other nodes. 1 to 1,024; three
    /// quarters of the CPUs if it isn't set.
    pub worker_threads: Option<usize>,
    /// The milliseconds that this node's clock may differ from the majority's before the node transfers its leadership
    /// away. 100 to 3,600,000.
    pub clock_skew_ms_max: u64,
    /// Open connections of each port for clients; fewer if the process may not open as many files. 1 to 1,000,000.
    pub connections_max: usize,
    /// Open connections of each port from one address. 1 to 1,000,000.
    pub connections_per_address_max: usize,
    /// The bytes that all connections of a port for clients may hold in buffers, calls in progress and unread
    /// responses. Beyond this limit, connections of the identity that holds the most are closed. Queued writes count
    /// too, so keep the limit at twice `requests_bytes_max`. 64 MiB to 1 TiB.
    pub connections_bytes_max: usize,
    /// The milliseconds that a client may stall. After this time, an unread response closes its connection, and an
    /// unfinished request or an idle stream ends its call. 100 to 3,600,000.
    pub client_stall_ms_max: u64,
    /// The calls and packed requests that one caller may make per second, and also in one burst. A caller is identified
    /// by its name, or without TLS by its address. 0 means no limit; up to 1,000,000.
    pub identity_calls_per_second: u32,
    /// The newest cluster version that this node takes part in. Lower it to test an upgrade and its rollback. 1 to the
    /// newest version that the binary supports.
    pub cluster_version_max: u32,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            deadline_ms_default: 5_000,
            deadline_ms_max: 60_000,
            overload_control: true,
            requests_bytes_max: 256 << 20,
            // A lookup takes some 20 µs, so a tenant that writes through three nodes gets an eighth of the replicas'
            // time.
            tenant_lookups_per_second: 2_000,
            // Longer than it takes to replace a leader that hangs, and as long as most callers wait.
            queue_wait_ms_max: 1_000,
            // Under load, fewer and larger entries increase the throughput. Where an entry takes long because the nodes
            // are far apart, a longer delay would only add latency.
            linger_us_max: 8_000,
            entries_in_flight_max: 8,
            reads_max: 1_000,
            stream_window_max: 256,
            // 8,189 typed transfers take up to 1.3 MiB, and under 4 MiB with full text.
            message_bytes_max: jangbu_proto::CLIENT_MESSAGE_BYTES_MAX,
            drain_ms_max: 10_000,
            worker_threads: None,
            // Clocks that are kept by NTP are within some tens of milliseconds, holds last for seconds at least.
            clock_skew_ms_max: 1_000,
            connections_max: 10_000,
            // Several services often share an address, but no address needs more than a fifth of all connections.
            connections_per_address_max: 2_000,
            // Half for the writes that are queued, half for messages on their way in and out.
            connections_bytes_max: 512 << 20,
            // As long as the slowest honest link takes for the largest response: 16 MiB at 5 Mbit/s.
            client_stall_ms_max: 30_000,
            // A useful limit depends on the callers; admission limits the total.
            identity_calls_per_second: 0,
            cluster_version_max: VERSION_MAX,
        }
    }
}

impl Limits {
    pub fn deadline_default(&self) -> Duration {
        Duration::from_millis(self.deadline_ms_default)
    }
    pub fn deadline_max(&self) -> Duration {
        Duration::from_millis(self.deadline_ms_max)
    }
    pub fn queue_wait_max(&self) -> Duration {
        Duration::from_millis(self.queue_wait_ms_max)
    }
    pub fn linger_max(&self) -> Duration {
        Duration::from_micros(self.linger_us_max)
    }
    pub fn clock_skew_max(&self) -> Duration {
        Duration::from_millis(self.clock_skew_ms_max)
    }
    pub fn drain_max(&self) -> Duration {
        Duration::from_millis(self.drain_ms_max)
    }
}

/// The default of `storage.absent_voter_log_bytes`. A start reads the whole log, so this bounds the time of a restart.
const ABSENT_VOTER_LOG_BYTES: u64 = 2 << 30;

/// Sizes on disk, and when snapshots and flushes happen.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Storage {
    /// The bytes of log after which a snapshot is taken and the log behind it is purged. A restart reads the log, so a
    /// higher value makes restarts slower. 4 KiB to 1 TiB.
    pub snapshot_after_log_bytes: u64,
    /// The bytes of log kept behind a snapshot, so that a replica that was briefly away needs no snapshot. 0 to 1 TiB.
    pub log_retention_bytes: u64,
    /// The most entries that are kept behind a snapshot. 0 to 10,000,000.
    pub log_retention_entries: u64,
    /// The most bytes of log that are kept for a voter that is down or behind, so that it needs no snapshot. The free
    /// disk space and 64 times `snapshot_after_log_bytes` also limit that log. 0 to 1 TiB; 0 keeps no extra log.
    pub absent_voter_log_bytes: u64,
    /// Milliseconds between comparisons of the replicas' digests, clocks and disk space. 100 to 10,000. The same poll
    /// tells a node that its cluster was superseded, which must not take longer than 15 s.
    pub digest_interval_ms: u64,
    /// The average rate at which the scrubber verifies stored data. 64 KiB to 1 TiB.
    pub scrub_bytes_per_second: u64,
    /// Milliseconds before each pass of the scrubber. 1 to 2,592,000,000 (30 days).
    pub scrub_pause_ms: u64,
    /// Events after which the working set is written to the state's disk. 1 to 10,000,000.
    pub flush_events: Option<usize>,
    /// Bytes of one log segment. 16 KiB to 1 GiB.
    pub log_segment_bytes: Option<u64>,
    /// The bytes of the newest log entries that stay in memory. Older entries are read from the disk when a replica
    /// lacks them. 4 KiB to 64 GiB.
    pub log_cache_bytes: Option<u64>,
    /// The bytes of memory for the Bloom filters of transfer ids, which take two bytes for each id. 0 to 1 TiB; an
    /// eighth of the memory if it isn't set.
    ///
    /// A filter takes memory only once it is read: for random ids, and for lookups and retries of any stored id.
    /// Filters that don't fit are read from the disk.
    pub id_filter_bytes: Option<usize>,
    /// Bytes of RocksDB's block cache. 8 MiB to 1 TiB; 1/64 of the memory and at least 64 MiB if it isn't set.
    pub block_cache_bytes: Option<usize>,
    /// The free bytes below which this node's disk counts as low, not counting 1 KiB that is reserved for each open
    /// pending transfer. Once no quorum has space, new accounts and transfers are refused.
    ///
    /// 0 turns the check off. The default is 4 % of the disk, but at least 256 MiB and at most 2 GiB.
    pub disk_free_bytes_min: Option<u64>,
}

impl Default for Storage {
    fn default() -> Self {
        Self {
            snapshot_after_log_bytes: 128 << 20,
            log_retention_bytes: 64 << 20,
            log_retention_entries: 1_000_000,
            absent_voter_log_bytes: ABSENT_VOTER_LOG_BYTES,
            digest_interval_ms: 5_000,
            scrub_bytes_per_second: 4 << 20,
            scrub_pause_ms: 60_000,
            flush_events: None,
            log_segment_bytes: None,
            log_cache_bytes: None,
            id_filter_bytes: None,
            block_cache_bytes: None,
            disk_free_bytes_min: None,
        }
    }
}

/// The sizes of the store's caches, as configured or as derived from the memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CacheSizes {
    pub id_filter_bytes: usize,
    pub block_cache_bytes: usize,
}

impl Storage {
    /// Returns the cache sizes for a process with `memory_bytes` of memory. Only `main.rs` calls this function, so that
    /// a node in a simulation or a test doesn't depend on the machine.
    pub fn cache_sizes(&self, memory_bytes: usize) -> CacheSizes {
        CacheSizes {
            id_filter_bytes: self.id_filter_bytes.unwrap_or(memory_bytes / 8),
            block_cache_bytes: self.block_cache_bytes.unwrap_or((memory_bytes / 64).max(64 << 20)),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Logging {
    /// What is written: levels by target, such as `info` or `jangbu_node=debug,info`.
    pub filter: String,
    pub format: LogFormat,
}

impl Logging {
    pub fn targets(&self) -> Result<Targets, String> {
        let refused = |why: String| {
            format!("logging.filter = \"{}\" is not a list of LEVEL and TARGET=LEVEL: {why}", self.filter)
        };
        // The parser takes any word that isn't a level for a target, so a misspelt level would switch the log off.
        let is_no_level = |word: &&str| !word.contains('=') && word.parse::<LevelFilter>().is_err();
        if let Some(word) = self.filter.split(',').find(is_no_level) {
            return Err(refused(format!("`{word}` is not one of off, error, warn, info, debug, trace")));
        }
        self.filter.parse::<Targets>().map_err(|error| refused(error.to_string()))
    }
}

impl Default for Logging {
    fn default() -> Self {
        // openraft logs every tick and step; of its messages only errors are useful to an operator.
        Self { filter: "info,openraft=error".into(), format: LogFormat::Text }
    }
}

/// Traces of single calls, for an OpenTelemetry collector.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Tracing {
    /// Where spans are sent: an OTLP/gRPC receiver, http://host:port, in plain text. Absent: nothing is traced.
    pub endpoint: Option<String>,
    /// How many of a million calls are traced if the caller hasn't decided (header `traceparent`). 0 to 1,000,000.
    pub samples_per_million: u32,
    /// Spans waiting for export, each under a kilobyte; more are dropped. 512 to 1,000,000.
    pub queue_max: usize,
}

impl Default for Tracing {
    fn default() -> Self {
        // The largest cluster then traces some dozens of calls a second, which shows where time is spent.
        Self { endpoint: None, samples_per_million: 1_000, queue_max: 2_048 }
    }
}

impl Tracing {
    fn check(&self) -> Result<(), String> {
        if let Some(endpoint) = &self.endpoint {
            let address = endpoint.strip_prefix("http://").ok_or_else(|| {
                format!(
                    "tracing.endpoint = \"{endpoint}\" is not in http://host:port format: spans are sent in plain \
                    text to a collector that runs alongside the node"
                )
            })?;
            check_address("tracing.endpoint", address)?;
        }
        within("tracing.samples_per_million", self.samples_per_million.into(), 0, 1_000_000)?;
        within("tracing.queue_max", self.queue_max as u64, 512, 1_000_000)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    Text,
    Json,
}

/// The thresholds of the state that a simulation lowers, so that a small run reaches them. `None` keeps the value of
/// [`StateConfig`].
#[derive(Debug, Clone, Default, PartialEq)]
pub struct StateOverrides {
    pub accounts_per_stripe: Option<usize>,
    pub page_text_bytes_max: Option<usize>,
    pub expiries_per_entry_max: Option<usize>,
    pub cached_pendings_max: Option<usize>,
    pub digest_interval: Option<u64>,
    /// How often the digests are saved to the disk. `None` keeps the default of `repair.rs`.
    pub save_digests_every: Option<Duration>,
    /// The longest that a repair waits for a read error to pass, or for the other voters to form a quorum.
    pub repair_wait_max: Option<Duration>,
}

/// Returns how many of a port's connections may be unauthenticated. It is at most half of them, so that unauthenticated
/// callers can't lock out authenticated clients.
fn anonymous_max(connections_max: usize) -> usize {
    (connections_max / 2).clamp(1, ANONYMOUS_CONNECTIONS_MAX)
}

impl NodeConfig {
    /// Reads the settings from TOML, overlays them with `environment` (name and value) and then with `overrides`
    /// (dotted key and value), and checks the result.
    pub fn read(
        toml: &str,
        environment: impl IntoIterator<Item = (String, String)>,
        overrides: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, String> {
        let mut table: toml::Table = toml.parse().map_err(|error: toml::de::Error| error.to_string())?;
        let from_environment: BTreeMap<String, String> =
            environment.into_iter().filter_map(|(name, value)| Some((dotted_key(&name)?, value))).collect();
        for (key, value) in from_environment.into_iter().chain(overrides) {
            overlay(&mut table, &key, &value)?;
        }
        let config: Self = table.try_into().map_err(|error: toml::de::Error| error.to_string())?;
        config.check()?;
        Ok(config)
    }

    /// Checks all settings, and returns a message about the first invalid one.
    pub fn check(&self) -> Result<(), String> {
        within("node_id", self.node_id, 1, u64::MAX - 1)?;
        within("data_center (bytes)", self.data_center.len() as u64, 0, 64)?;
        self.check_addresses()?;
        self.tls.check(&self.listen)?;
        if !self.oidc.is_empty() && !self.tls.is_on() {
            return Err("oidc requires tls.mode = \"on\": without TLS, every caller has full access".into());
        }
        oidc::check(&self.oidc)?;
        self.check_limits()?;
        self.check_storage()?;
        self.logging.targets()?;
        self.tracing.check()
    }

    /// Checks that each address is host:port, and that a listener on all interfaces has an advertised address.
    fn check_addresses(&self) -> Result<(), String> {
        check_address("listen.client", &self.listen.client)?;
        check_address("listen.peer", &self.listen.peer)?;
        let optional_addresses = [
            ("listen.metrics", &self.listen.metrics),
            ("listen.api", &self.listen.api),
            ("advertise.client", &self.advertise.client),
            ("advertise.peer", &self.advertise.peer),
        ];
        for (name, address) in optional_addresses {
            if let Some(address) = address {
                check_address(name, address)?;
            }
        }

        let advertised_ports = [
            ("peer", &self.listen.peer, &self.advertise.peer),
            ("client", &self.listen.client, &self.advertise.client),
        ];
        for (name, address, advertised) in advertised_ports {
            if advertised.is_none() && (address.starts_with("0.0.0.0:") || address.starts_with("[::]:")) {
                return Err(format!(
                    "listen.{name} = \"{address}\" isn't an address that other machines can connect to: set \
                     advertise.{name}"
                ));
            }
        }
        Ok(())
    }

    /// Checks that each setting of the section `limits` is within its bounds.
    fn check_limits(&self) -> Result<(), String> {
        let limits = &self.limits;
        within("limits.deadline_ms_max", limits.deadline_ms_max, 1, 3_600_000)?;
        within("limits.deadline_ms_default", limits.deadline_ms_default, 1, limits.deadline_ms_max)?;
        within("limits.requests_bytes_max", limits.requests_bytes_max as u64, REQUESTS_BYTES_MIN as u64, 16 << 30)?;
        within("limits.tenant_lookups_per_second", limits.tenant_lookups_per_second.into(), 1, 10_000_000)?;
        within("limits.queue_wait_ms_max", limits.queue_wait_ms_max, 1, 60_000)?;
        within("limits.linger_us_max", limits.linger_us_max, 0, 100_000)?;
        within("limits.entries_in_flight_max", limits.entries_in_flight_max as u64, 1, 256)?;
        within("limits.reads_max", limits.reads_max as u64, 1, 100_000)?;
        within("limits.stream_window_max", limits.stream_window_max as u64, 1, 4_096)?;
        within("limits.connections_bytes_max", limits.connections_bytes_max as u64, 64 << 20, 1 << 40)?;
        within("limits.connections_max", limits.connections_max as u64, 1, 1_000_000)?;
        let per_address = limits.connections_per_address_max as u64;
        within("limits.connections_per_address_max", per_address, 1, 1_000_000)?;
        within("limits.client_stall_ms_max", limits.client_stall_ms_max, 100, 3_600_000)?;
        let per_second = limits.identity_calls_per_second;
        within("limits.identity_calls_per_second", per_second.into(), 0, 1_000_000)?;
        within("limits.message_bytes_max", limits.message_bytes_max as u64, 4 << 20, 64 << 20)?;
        within("limits.drain_ms_max", limits.drain_ms_max, 0, 600_000)?;
        if let Some(threads) = limits.worker_threads {
            within("limits.worker_threads", threads as u64, 1, 1_024)?;
        }
        within("limits.clock_skew_ms_max", limits.clock_skew_ms_max, 100, 3_600_000)?;
        within("limits.cluster_version_max", limits.cluster_version_max.into(), 1, VERSION_MAX.into())
    }

    /// Checks that each setting of the section `storage` is within its bounds.
    fn check_storage(&self) -> Result<(), String> {
        let storage = &self.storage;
        within("storage.snapshot_after_log_bytes", storage.snapshot_after_log_bytes, 4 << 10, 1 << 40)?;
        within("storage.log_retention_bytes", storage.log_retention_bytes, 0, 1 << 40)?;
        within("storage.log_retention_entries", storage.log_retention_entries, 0, 10_000_000)?;
        within("storage.absent_voter_log_bytes", storage.absent_voter_log_bytes, 0, 1 << 40)?;
        within("storage.digest_interval_ms", storage.digest_interval_ms, 100, 10_000)?;
        within("storage.scrub_bytes_per_second", storage.scrub_bytes_per_second, 64 << 10, 1 << 40)?;
        within("storage.scrub_pause_ms", storage.scrub_pause_ms, 1, 2_592_000_000)?;
        if let Some(events) = storage.flush_events {
            within("storage.flush_events", events as u64, 1, 10_000_000)?;
        }
        if let Some(bytes) = storage.log_segment_bytes {
            within("storage.log_segment_bytes", bytes, 16 << 10, 1 << 30)?;
        }
        if let Some(bytes) = storage.log_cache_bytes {
            within("storage.log_cache_bytes", bytes, 4 << 10, 64 << 30)?;
        }
        if let Some(bytes) = storage.id_filter_bytes {
            within("storage.id_filter_bytes", bytes as u64, 0, 1 << 40)?;
        }
        if let Some(bytes) = storage.block_cache_bytes {
            within("storage.block_cache_bytes", bytes as u64, 8 << 20, 1 << 40)?;
        }
        Ok(())
    }

    /// Returns the settings of connections between nodes.
    pub fn http2(&self) -> Http2Settings {
        let timings = self.network.timings();
        let connections_max = self.limits.connections_max.min(INTERNAL_CONNECTIONS_MAX);
        Http2Settings {
            keepalive_interval: timings.keepalive_interval,
            keepalive_timeout: timings.keepalive_timeout,
            keepalive_while_idle: true,
            connect_timeout: timings.connect_timeout,
            // The backoff is short, because a request that waits to connect to a dead leader can't go to the new
            // leader.
            connect_backoff_max: timings.heartbeat,
            connections_max,
            anonymous_connections_max: Some(anonymous_max(connections_max)),
            // Nodes are trusted, and no other caller gets past the TLS handshake.
            connections_bytes_max: usize::MAX,
            connections_per_address_max: self.limits.connections_per_address_max,
            stall_timeout: Duration::from_millis(self.limits.client_stall_ms_max),
            ..Http2Settings::default()
        }
    }

    /// Returns the connection settings of the ports for clients. Pings are rare here: each costs a write and a read,
    /// there may be thousands of clients, and a dead client's connection only takes memory.
    pub fn http2_of_clients(&self) -> Http2Settings {
        Http2Settings {
            keepalive_interval: Duration::from_secs(20),
            keepalive_timeout: Duration::from_secs(10),
            connections_max: self.limits.connections_max,
            anonymous_connections_max: Some(anonymous_max(self.limits.connections_max)),
            connections_bytes_max: self.limits.connections_bytes_max,
            ..self.http2()
        }
    }

    /// Returns the connection settings of the monitoring port, whose connections all stay anonymous.
    pub fn http2_of_monitoring(&self) -> Http2Settings {
        let stall_timeout = Duration::from_secs(10);
        Http2Settings { connections_bytes_max: 16 << 20, stall_timeout, streams_max: 4, ..self.http2() }
    }

    /// Returns the highest `limits.connections_max`, up to the configured value, with which the ports leave the store
    /// its reserved file descriptors. `allowed` is the process's limit on open files, of which at most half is
    /// reserved.
    pub fn connections_that_fit(&self, allowed: usize) -> usize {
        let available = allowed - RESERVED_DESCRIPTORS.min(allowed / 2);
        (1..=self.limits.connections_max).rfind(|max| self.descriptors_of_ports(*max) <= available).unwrap_or(1)
    }

    /// Returns how many tables a state may keep open: a third of the file descriptors that the ports leave. Two states
    /// are open while a snapshot is installed. The last third is for a snapshot being verified, the log, and
    /// connections to other nodes.
    pub fn tables_that_fit(&self, allowed: usize) -> usize {
        allowed.saturating_sub(self.descriptors_of_ports(self.limits.connections_max)) / 3
    }

    /// Returns the most file descriptors that all ports together use under the limit `connections_max`.
    fn descriptors_of_ports(&self, connections_max: usize) -> usize {
        let client_ports_count = if self.listen.api.is_some() { 2 } else { 1 };
        let internal_ports_count = if self.listen.metrics.is_some() { 2 } else { 1 };
        client_ports_count * descriptors_max(connections_max)
            + internal_ports_count * descriptors_max(connections_max.min(INTERNAL_CONNECTIONS_MAX))
    }

    pub fn log(&self) -> LogConfig {
        let mut log = LogConfig::default();
        if let Some(bytes) = self.storage.log_segment_bytes {
            log.segment_bytes = bytes;
        }
        if let Some(bytes) = self.storage.log_cache_bytes {
            log.cache_bytes = bytes;
        }
        log
    }

    /// Returns the configuration of the state machine: its defaults, overridden by the settings that are set.
    pub fn state(&self) -> StateConfig {
        let mut state = StateConfig { version_max: self.limits.cluster_version_max, ..StateConfig::default() };
        if let Some(events) = self.storage.flush_events {
            state.flush_events = events;
            // An event takes 128 bytes of log. Allow twice that, or the bound on bytes would trigger the flush first.
            state.flush_log_bytes = state.flush_log_bytes.max(256 * events as u64);
        }
        if let Some(bytes) = self.storage.id_filter_bytes {
            state.id_filter_bytes = bytes;
        }
        if let Some(count) = self.state_overrides.accounts_per_stripe {
            state.accounts_per_stripe = count;
        }
        if let Some(bytes) = self.state_overrides.page_text_bytes_max {
            state.page_text_bytes_max = bytes;
        }
        if let Some(count) = self.state_overrides.expiries_per_entry_max {
            state.expiries_per_entry_max = count;
        }
        if let Some(count) = self.state_overrides.cached_pendings_max {
            state.cached_pendings_max = count;
        }
        if let Some(entries) = self.state_overrides.digest_interval {
            state.digest_interval = entries;
        }
        state
    }
}

/// Returns the setting that an environment variable names: `JANGBU__LIMITS__READS_MAX` is `limits.reads_max`.
fn dotted_key(name: &str) -> Option<String> {
    Some(name.strip_prefix(ENVIRONMENT_PREFIX)?.to_lowercase().replace("__", "."))
}

/// The settings that are always strings, even if their text looks like a number or a boolean.
const NAME_SETTINGS: [&str; 3] = ["data_center", "data_dir", "tls.cluster"];

/// Sets the dotted `key` in `table`, and creates missing sections. `text` becomes an integer or a boolean if it parses
/// as one, and otherwise a string.
fn overlay(table: &mut toml::Table, key: &str, text: &str) -> Result<(), String> {
    let (sections, name) = match key.rsplit_once('.') {
        Some((sections, name)) => (sections.split('.').collect(), name),
        None => (vec![], key),
    };
    let mut place = table;
    for section in sections {
        place = place
            .entry(section)
            .or_insert_with(|| toml::Value::Table(toml::Table::new()))
            .as_table_mut()
            .ok_or_else(|| format!("{key}: `{section}` is a setting, not a section"))?;
    }

    let value = if NAME_SETTINGS.contains(&key) {
        toml::Value::String(text.to_owned())
    } else if let Ok(number) = text.parse::<i64>() {
        toml::Value::Integer(number)
    } else if let Ok(boolean) = text.parse::<bool>() {
        toml::Value::Boolean(boolean)
    } else {
        toml::Value::String(text.to_owned())
    };
    place.insert(name.to_owned(), value);
    Ok(())
}

fn within(name: &str, value: u64, min: u64, max: u64) -> Result<(), String> {
    if value < min || value > max {
        return Err(format!("{name} = {value} is not between {min} and {max}"));
    }
    Ok(())
}

fn check_address(name: &str, address: &str) -> Result<(), String> {
    match address.rsplit_once(':') {
        Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => Ok(()),
        _ => Err(format!("{name} = \"{address}\" is not in host:port format")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SMALLEST: &str = r#"
        node_id = 1
        data_dir = "data"
        [listen]
        client = "127.0.0.1:7400"
        peer = "127.0.0.1:7401"
        [tls]
        mode = "off"
    "#;

    fn read(toml: &str) -> Result<NodeConfig, String> {
        NodeConfig::read(toml, [], [])
    }

    #[test]
    fn a_minimal_configuration_is_valid() {
        let config = read(SMALLEST).unwrap();
        assert_eq!(config.network, Network::Loopback);
        assert_eq!(config.limits, Limits::default());
    }

    #[test]
    fn the_ports_leave_the_store_its_file_descriptors() {
        let config = read(include_str!("../jangbud.example.toml")).unwrap();
        assert_eq!(config.connections_that_fit(65_536), config.limits.connections_max);
        for (allowed, reserved) in [(500, 250), (4_096, RESERVED_DESCRIPTORS), (20_000, RESERVED_DESCRIPTORS)] {
            let mut fitted = config.clone();
            fitted.limits.connections_max = config.connections_that_fit(allowed);
            let ports =
                [fitted.http2_of_clients(), fitted.http2_of_clients(), fitted.http2(), fitted.http2_of_monitoring()];
            let taken: usize = ports.iter().map(|port| descriptors_max(port.connections_max)).sum();
            assert!((reserved..reserved + 10).contains(&(allowed - taken)), "{taken} of {allowed}");
            assert_eq!(fitted.tables_that_fit(allowed), (allowed - taken) / 3);
        }
        assert!(config.tables_that_fit(65_536) > 14_000, "tables get what the ports don't need");
    }

    #[test]
    fn cache_sizes_follow_the_memory_unless_they_are_set() {
        let with = |settings: &str| read(&format!("{SMALLEST}\n[storage]\n{settings}"));
        let unset = with("").unwrap().storage;
        assert_eq!(unset.cache_sizes(64 << 30), CacheSizes { id_filter_bytes: 8 << 30, block_cache_bytes: 1 << 30 });
        assert_eq!(unset.cache_sizes(1 << 30), CacheSizes { id_filter_bytes: 128 << 20, block_cache_bytes: 64 << 20 });
        let set = with("id_filter_bytes = 0\nblock_cache_bytes = 8388608").unwrap();
        assert_eq!(set.storage.cache_sizes(64 << 30), CacheSizes { id_filter_bytes: 0, block_cache_bytes: 8 << 20 });
        assert_eq!(set.state().id_filter_bytes, 0);
        assert!(with("block_cache_bytes = 0").unwrap_err().contains("storage.block_cache_bytes"));
    }

    #[test]
    fn the_example_shows_every_setting_with_its_default() {
        let config = read(include_str!("../jangbud.example.toml")).unwrap();
        assert_eq!((config.limits, config.logging), (Limits::default(), Logging::default()));
        let Storage { flush_events, log_segment_bytes, log_cache_bytes, .. } = config.storage;
        let shown = Storage { flush_events, log_segment_bytes, log_cache_bytes, ..Storage::default() };
        assert_eq!(config.storage, shown);
        assert_eq!(flush_events, Some(StateConfig::default().flush_events));
        assert_eq!(log_segment_bytes, Some(LogConfig::default().segment_bytes));
        assert_eq!(log_cache_bytes, Some(LogConfig::default().cache_bytes));
        assert_eq!(config.tracing, Tracing::default());
    }

    #[test]
    fn an_unknown_key_is_refused_by_name() {
        let error = read(&format!("{SMALLEST}\n[limits]\nreads_maximum = 3")).unwrap_err();
        assert!(error.contains("reads_maximum"), "{error}");
    }

    #[test]
    fn a_setting_out_of_its_bound_is_refused_by_name() {
        let error = read(&format!("{SMALLEST}\n[limits]\nreads_max = 0")).unwrap_err();
        assert_eq!(error, "limits.reads_max = 0 is not between 1 and 100000");
    }

    #[test]
    fn flags_override_the_environment_which_overrides_the_file() {
        let environment = [("JANGBU__NODE_ID", "2"), ("JANGBU__LIMITS__READS_MAX", "7"), ("HOME", "/")]
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        let flags = [("node_id".to_owned(), "3".to_owned()), ("network".to_owned(), "metro".to_owned())];
        let config = NodeConfig::read(SMALLEST, environment, flags).unwrap();
        assert_eq!((config.node_id, config.limits.reads_max, config.network), (3, 7, Network::Metro));
    }

    #[test]
    fn a_name_may_be_a_number() {
        let config = NodeConfig::read(SMALLEST, [("JANGBU__DATA_CENTER".into(), "01".into())], []).unwrap();
        assert_eq!(config.data_center, "01");
    }

    #[test]
    fn an_address_without_a_port_is_refused() {
        let error = NodeConfig::read(SMALLEST, [], [("listen.peer".into(), "localhost".into())]).unwrap_err();
        assert_eq!(error, "listen.peer = \"localhost\" is not in host:port format");
    }

    #[test]
    fn plain_text_must_be_configured_explicitly() {
        let unset = SMALLEST.replace("mode = \"off\"", "");
        assert!(read(&unset).unwrap_err().starts_with("tls.mode is not set"));
        let beyond = SMALLEST.replace("127.0.0.1:7400", "10.0.0.1:7400");
        let error = read(&beyond).unwrap_err();
        assert!(error.contains("listen.client") && error.contains("tls.allow_insecure_remote = true"), "{error}");
        assert!(read(&format!("{beyond}\nallow_insecure_remote = true")).is_ok());
        for here in ["localhost:1", "[::1]:1", "127.8.8.8:1"] {
            assert!(read(&SMALLEST.replace("127.0.0.1:7401", here)).is_ok(), "{here}");
        }
    }

    #[test]
    fn tls_that_lacks_its_keys_is_refused_by_name() {
        let on = SMALLEST.replace("mode = \"off\"", "mode = \"on\"\ncluster = \"demo\"");
        assert!(read(&on).unwrap_err().contains("tls.client.certificate"));
        let unnamed = SMALLEST.replace("mode = \"off\"", "mode = \"on\"");
        assert!(read(&unnamed).unwrap_err().contains("tls.cluster"));
        let keys = |port: &str| format!("\n[tls.{port}]\ncertificate = \"a\"\nkey = \"b\"\nca = \"c\"");
        let whole = read(&(on + &keys("client") + &keys("peer"))).unwrap();
        assert_eq!(whole.tls.accepted_cluster().as_deref(), Some("demo"));
    }

    #[test]
    fn an_invalid_log_filter_is_refused_by_name() {
        let with = |filter: &str| read(&format!("{SMALLEST}\n[logging]\nfilter = \"{filter}\""));
        assert!(with("warn,jangbu_node=debug").is_ok());
        for filter in ["jangbu_node=loud", "inof", "info,jangbu_node"] {
            assert!(with(filter).unwrap_err().contains("logging.filter"), "{filter}");
        }
    }

    #[test]
    fn the_tracing_endpoint_must_be_plain_http() {
        let with = |setting: &str| read(&format!("{SMALLEST}\n[tracing]\n{setting}"));
        assert!(with("endpoint = \"http://127.0.0.1:4317\"").is_ok());
        for endpoint in ["https://127.0.0.1:4317", "127.0.0.1:4317", "http://nowhere"] {
            let error = with(&format!("endpoint = \"{endpoint}\"")).unwrap_err();
            assert!(error.contains("tracing.endpoint"), "{error}");
        }
        assert!(with("samples_per_million = 1000001").unwrap_err().contains("tracing.samples_per_million"));
    }

    #[test]
    fn a_peers_last_address_has_time_to_connect_on_every_network() {
        for network in [Network::Loopback, Network::Metro, Network::Continent] {
            assert!(network.timings().connect_timeout >= 2 * jangbu_transport::ALL_ADDRESSES_WITHIN, "{network:?}");
        }
    }

    #[test]
    fn elections_leave_room_for_heartbeats_on_every_network() {
        for network in [Network::Loopback, Network::Metro, Network::Continent] {
            let timings = network.timings();
            assert!(timings.heartbeat * 2 < timings.election_min, "{network:?}");
            assert!(timings.election_min < timings.election_max, "{network:?}");
        }
    }
}
