//! The client's sources of time and randomness, which a simulation replaces.
//!
//! Invariants
//! * The system clock and the operating system's randomness are read in this file and nowhere else in this crate.
//!   What measures a duration is `tokio::time`, which a simulation can advance.
//!
//! Not here: the network (`jangbu_transport::Transport`).

use std::{
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

/// Returns nanoseconds since the Unix epoch. The clock may jump in either direction, because it is used only to make
/// ids sort by time.
pub type Clock = Arc<dyn Fn() -> u64 + Send + Sync>;

/// Returns 64 random bits, which are used for ids and retry jitter.
pub type Entropy = Arc<dyn Fn() -> u64 + Send + Sync>;

/// Returns the system clock. It reads 0 if the system time is before 1970.
pub fn system_clock() -> Clock {
    #[expect(clippy::disallowed_methods, reason = "the only place")]
    Arc::new(|| SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_nanos() as u64))
}

/// Returns a source of randomness seeded by the operating system.
pub fn system_entropy() -> Entropy {
    #[expect(clippy::disallowed_methods, reason = "the only place")]
    Arc::new(rand::random::<u64>)
}
