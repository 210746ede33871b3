//! Simulated time: its epoch, and how much of it has passed.

/// 2025-03-01, the day that the vouchers stopped. Nanoseconds.
pub const EPOCH_NS: u64 = 1_740_787_200_000_000_000;

/// Simulated nanoseconds since the run began; 0 in a destructor during a crash, where there is no simulation.
pub fn now_ns() -> u64 {
    turmoil::sim_elapsed().map_or(0, |elapsed| elapsed.as_nanos() as u64)
}
