//! Generates the documentation's tables of limits. Each number comes from the constant that the code enforces, or from
//! a setting's default.

use std::time::Duration;

use jangbu_ledger::{CONDITIONS_MAX, EVENTS_MAX, STEPS_MAX, Text};
use jangbu_proto::{STEP_ELEMENTS_MAX, batch::ADMIN_BYTES_MAX};
use jangbu_raft_store::{blocking::READ_THREADS, control};
use jangbu_transport::{HEADERS_BYTES_MAX, limits as transport};

use super::table;
use crate::{
    api::{SMALL_MESSAGE_BYTES_MAX, backup, monitoring::SCRAPE_PAUSE},
    config::{ANONYMOUS_CONNECTIONS_MAX, Limits, NodeConfig},
    group::declarations::{RESERVED_BYTES, TENANT_BYTES_MAX},
    limits::{tenant_reads, verifications},
    process::LONG_POLLS_MAX,
};

const TITLES: [&str; 3] = ["resource", "limit", "when exceeded"];

pub(super) fn requests() -> String {
    let message = format!("{} (`message_bytes_max`)", size(Limits::default().message_bytes_max));
    table(
        TITLES,
        &[
            ["headers per call", &size(HEADERS_BYTES_MAX as usize), "refused"],
            ["message size", &message, "refused"],
            ["message size for operator calls", &size(ADMIN_BYTES_MAX), "refused"],
            ["message size for health and reflection calls", &size(SMALL_MESSAGE_BYTES_MAX), "refused"],
            ["elements per list", &count(EVENTS_MAX), "refused"],
            ["steps per request", &count(STEPS_MAX), "refused"],
            ["conditions per step", &count(CONDITIONS_MAX), "refused"],
            ["total items, sources, splits and conditions per step", &count(STEP_ELEMENTS_MAX), "refused"],
            ["`reference`", &size(Text::REFERENCE_BYTES_MAX), "refused"],
            ["`memo`", &size(Text::MEMO_BYTES_MAX), "refused"],
        ],
    )
}

pub(super) fn work() -> String {
    let rate = match Limits::default().identity_calls_per_second {
        0 => "none".to_owned(),
        calls => count(calls as usize),
    };
    let per_identity = count(verifications::OPEN_PER_IDENTITY_MAX);
    table(
        TITLES,
        &[
            ["calls per second per identity", &format!("{rate} (`identity_calls_per_second`)"), "retry later"],
            ["long polls per identity", &count(LONG_POLLS_MAX), "429, with `Retry-After`"],
            ["verifications per identity, waiting or running", &per_identity, "retry later"],
            ["verifications across all tenants", &count(verifications::OPEN_MAX), "retry later"],
            [
                "verifications across all callers with access to all ledgers",
                &count(verifications::OPEN_MAX),
                "retry later",
            ],
        ],
    )
}

pub(super) fn tenant_share() -> String {
    let limits = Limits::default();
    let running = format!("{} of the node's {READ_THREADS} read threads", tenant_reads::QUERIES_MAX);
    let slots = count(tenant_reads::slots_per_tenant(limits.reads_max));
    let reads = format!("{slots} of the node's {} (`reads_max`)", count(limits.reads_max));
    let lookups = format!("{} (`tenant_lookups_per_second`)", count(limits.tenant_lookups_per_second as usize));
    table(
        TITLES,
        &[
            ["running reads that may access the disk", &running, "the read waits, up to its deadline"],
            ["running or waiting reads that may access the disk", &reads, "retry later"],
            ["disk lookups per second for writes", &lookups, "retry later"],
        ],
    )
}

pub(super) fn tokens() -> String {
    table(
        ["resource", "limit"],
        &[
            ["tokens per cluster", &count(control::TOKENS_MAX)],
            ["reserved for admins of all ledgers", &format!("the last {}", count(control::TOKENS_RESERVED))],
            ["tokens created by a tenant's admin", &count(control::TENANT_TOKENS_MAX)],
            ["ledgers per token or certificate", &count(jangbu_proto::identity::LEDGERS_MAX)],
        ],
    )
}

pub(super) fn declarations() -> String {
    table(
        ["resource", "limit"],
        &[
            ["one declaration", &size(control::DECLARATION_BYTES_MAX)],
            ["all declarations", &size(control::DECLARATIONS_BYTES_MAX)],
            ["reserved for admins of all ledgers", &format!("the last {}", size(RESERVED_BYTES))],
            ["a tenant's declarations, when its own admin extends them", &size(TENANT_BYTES_MAX)],
        ],
    )
}

pub(super) fn connections() -> String {
    let port = default_config().http2_of_clients();
    let per_port = format!("{} (`connections_max`)", count(port.connections_max));
    let per_address = format!("{} (`connections_per_address_max`)", count(port.connections_per_address_max));
    let anonymous = format!("{}, and at most half of `connections_max`", count(ANONYMOUS_CONNECTIONS_MAX));
    let partial = size(transport::PARTIAL_MESSAGES_BYTES_MAX);
    let unread = format!(
        "{}, or {} responses for {}",
        size(transport::UNREAD_BYTES_MAX),
        count(transport::UNREAD_PARTS_MAX),
        seconds(transport::UNREAD_PARTS_LATE),
    );
    table(
        TITLES,
        &[
            ["connections per port", &per_port, "closed immediately"],
            ["connections per address", &per_address, "closed immediately"],
            ["connections without an authenticated call", &anonymous, "an old connection is closed"],
            [
                "concurrent calls on a connection",
                &count(port.streams_max as usize),
                "additional calls wait at the client",
            ],
            ["calls opened and immediately reset (HTTP/2 rapid reset)", &count(transport::RESETS_MAX), "closed"],
            ["partially received messages on a connection", &partial, "further messages wait unread"],
            ["unread responses on a connection", &unread, "RESOURCE_EXHAUSTED until some are read"],
        ],
    )
}

pub(super) fn timeouts() -> String {
    table(
        ["the node waits for", "limit", "when exceeded"],
        &[
            ["the handshake and the first bytes", &seconds(transport::PREFACE_TIMEOUT), "the connection is closed"],
            ["a unary request, after its headers", &stall_timeout(), "NOT_PROPOSED"],
            ["the rest of a stream's message, or the next message", &stall_timeout(), "the stream is closed"],
            ["the next message of `ReadSnapshot`", &seconds(backup::PROGRESS_LIMIT), "the stream is closed"],
            ["the client to read a response", &stall_timeout(), "the connection is closed"],
        ],
    )
}

pub(super) fn http1() -> String {
    let dropped_size = size(transport::DISCARD_BYTES_MAX as usize);
    let dropped = format!("{dropped_size}, and {}", seconds(transport::DISCARD_TIME_MAX));
    table(
        TITLES,
        &[
            ["headers per request", &size(HEADERS_BYTES_MAX as usize), "431, then closed"],
            ["time to receive the headers, including on an idle connection", &stall_timeout(), "closed"],
            ["time to receive a body", &stall_timeout(), "408, then closed"],
            ["discarded body of a request that is refused based on its headers", &dropped, "closed after the response"],
        ],
    )
}

pub(super) fn monitoring_port() -> String {
    let port = default_config().http2_of_monitoring();
    let scrapes = Duration::from_secs(1).as_nanos() / SCRAPE_PAUSE.as_nanos();
    table(
        ["on the monitoring port", "limit"],
        &[
            ["memory", &size(port.connections_bytes_max)],
            ["calls on a connection", &count(port.streams_max as usize)],
            ["stall timeout (replaces `client_stall_ms_max`)", &seconds(port.stall_timeout)],
            ["scrapes per second", &count(scrapes as usize)],
        ],
    )
}

/// Returns a configuration with the default limits.
fn default_config() -> NodeConfig {
    let example = include_str!("../../../jangbud.example.toml");
    let mut config = NodeConfig::read(example, [], []).expect("the example is valid");
    config.limits = Limits::default();
    config
}

fn stall_timeout() -> String {
    let timeout = Duration::from_millis(Limits::default().client_stall_ms_max);
    format!("{} (`client_stall_ms_max`)", seconds(timeout))
}

/// Writes a number with commas between its thousands.
fn count(number: usize) -> String {
    if number < 1_000 {
        return number.to_string();
    }
    format!("{},{:03}", count(number / 1_000), number % 1_000)
}

/// Writes a size in the largest unit that needs no rounding.
fn size(bytes: usize) -> String {
    for (unit, unit_bytes) in [("MiB", 1_usize << 20), ("KiB", 1 << 10)] {
        if bytes.is_multiple_of(unit_bytes) {
            return format!("{} {unit}", count(bytes / unit_bytes));
        }
    }
    format!("{} bytes", count(bytes))
}

fn seconds(duration: Duration) -> String {
    format!("{} s", duration.as_secs_f64())
}
