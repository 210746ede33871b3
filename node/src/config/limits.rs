//! The section `[limits]` of the configuration: the limits on calls and connections.

use std::time::Duration;

use jangbu_raft_store::control::VERSION_MAX;
use serde::Deserialize;

use super::{NodeConfig, within};

/// The lowest `limits.requests_bytes_max`. Imports may use half of it, and a full request with full text takes 3.6 MiB.
pub(crate) const REQUESTS_BYTES_MIN: usize = 8 << 20;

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

impl NodeConfig {
    /// Checks that each setting of the section `limits` is within its bounds.
    pub(super) fn check_limits(&self) -> Result<(), String> {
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
}
