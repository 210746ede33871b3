//! Reads this machine's clock, for messages and records that need no cluster.
//!
//! Not here: log time, which the leader assigns; durations, which `Instant` measures.

use std::time::{SystemTime, UNIX_EPOCH};

/// Returns the seconds since the Unix epoch, as certificates count them.
pub fn now_s() -> i64 {
    (now_ns() / 1_000_000_000) as i64
}

/// Returns the nanoseconds since the Unix epoch, or 0 if the clock is set to an earlier time.
pub fn now_ns() -> u64 {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH);
    elapsed.map_or(0, |elapsed| u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX))
}
