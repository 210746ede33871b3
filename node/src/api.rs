//! The node's network APIs: the gRPC services (one per file), the HTTP API, and the mapping from errors to statuses.
//!
//! Not here: the implementation of the client operations (`service.rs`), and the listeners (`ports.rs`).

pub mod authentication;
pub mod backup;
pub mod client_gate;
pub mod cluster_check;
#[cfg(test)]
mod documented_tables;
pub mod early_refusal;
pub mod handshake_gate;
pub mod http;
pub mod ledger;
pub mod monitoring;
pub mod operator;
pub mod peer;
pub mod starting;
pub mod status;

use std::time::Duration;

use jangbu_proto::less_answer_margin;
use tokio::time::Instant;
use tonic::metadata::MetadataMap;

use crate::config::Limits;

/// The size of the largest request to the health and reflection services. Such requests hold only names.
pub const SMALL_MESSAGE_BYTES_MAX: usize = 16 * 1024;

/// The number of results on a page if the caller gives no `limit`.
const LIMIT_DEFAULT: u32 = 100;

/// The longest verification: enough to read terabytes.
const VERIFICATION_MAX: Duration = Duration::from_secs(24 * 3_600);

/// Returns the deadline of a gRPC call that has just arrived: the caller's or the default, up to the maximum.
pub fn deadline(metadata: &MetadataMap, limits: &Limits) -> Instant {
    deadline_within(Instant::now(), time_left(metadata), limits)
}

/// Returns the deadline of a call, up to the maximum. `left` is the caller's timeout, if the caller gave one.
fn deadline_within(arrived: Instant, left: Option<Duration>, limits: &Limits) -> Instant {
    let left = left.map_or(limits.deadline_default(), less_answer_margin);
    arrived + left.min(limits.deadline_max())
}

/// Returns the deadline of a verification of all ledgers. Such a verification reads the whole history, so
/// `limits.deadline_ms_max` doesn't apply.
pub fn verification_deadline(metadata: &MetadataMap, limits: &Limits) -> Instant {
    let left = time_left(metadata).map_or(limits.deadline_default(), less_answer_margin);
    Instant::now() + left.min(VERIFICATION_MAX)
}

/// Parses the header `grpc-timeout`, which has up to eight digits and a unit. An invalid header counts as absent.
pub fn time_left(metadata: &MetadataMap) -> Option<Duration> {
    let text = metadata.get("grpc-timeout")?.to_str().ok()?;
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    if digits.is_empty() || digits.len() > 8 {
        return None;
    }
    let count: u64 = digits.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(count * 3_600),
        "M" => Duration::from_secs(count * 60),
        "S" => Duration::from_secs(count),
        "m" => Duration::from_millis(count),
        "u" => Duration::from_micros(count),
        "n" => Duration::from_nanos(count),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn left(text: &str) -> Option<Duration> {
        let mut metadata = MetadataMap::new();
        metadata.insert("grpc-timeout", text.parse().unwrap());
        time_left(&metadata)
    }

    #[test]
    fn a_timeout_is_read_in_all_its_units() {
        assert_eq!(left("2H"), Some(Duration::from_secs(7_200)));
        assert_eq!(left("250m"), Some(Duration::from_millis(250)));
        assert_eq!(left("99999999n"), Some(Duration::from_nanos(99_999_999)));
    }

    #[test]
    fn a_verification_may_take_longer_than_other_calls() {
        let mut metadata = MetadataMap::new();
        let limits = Limits::default();
        metadata.insert("grpc-timeout", "2H".parse().unwrap());
        assert!(verification_deadline(&metadata, &limits) > deadline(&metadata, &limits) + Duration::from_secs(3_600));
    }

    #[test]
    fn a_malformed_timeout_is_ignored() {
        for text in ["", "5", "m", "123456789S", "-1S", "5x"] {
            assert_eq!(left(text), None, "{text}");
        }
    }
}
