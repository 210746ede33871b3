//! Simulated time: its epoch, its units, and how much of it has passed.

/// The wall time at which each run begins, in nanoseconds since the Unix epoch: 2025-03-01 00:00 UTC.
pub const EPOCH_NS: u64 = 1_740_787_200_000_000_000;

pub const NS_PER_MS: u64 = 1_000_000;
pub const NS_PER_SECOND: u64 = 1_000 * NS_PER_MS;
pub const NS_PER_DAY: u64 = 24 * 3_600 * NS_PER_SECOND;

/// Returns the simulated nanoseconds since the run began. Returns 0 outside of a host's step, for example in a
/// destructor during a crash.
pub fn now_ns() -> u64 {
    turmoil::sim_elapsed().map_or(0, |elapsed| elapsed.as_nanos() as u64)
}

/// Converts nanoseconds to seconds, for display.
pub fn as_seconds(ns: u64) -> f64 {
    ns as f64 / NS_PER_SECOND as f64
}
