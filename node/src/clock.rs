//! The machine's clocks, and the times that a node derives from them.

pub mod log_time;
pub mod skew;
pub mod trusted_clock;
pub mod trusted_time;

use std::time::SystemTime;

/// The clocks that log time depends on (`log_time.rs`).
pub trait Clock: Send + Sync + 'static {
    /// Returns the nanoseconds since the Unix epoch. This clock may jump both ways: never measure a duration with it.
    fn wall_ns(&self) -> u64;

    /// Returns the machine's wall clock. It is ahead of [`Self::wall_ns`] while a jump is being ignored.
    fn machine_ns(&self) -> u64 {
        self.wall_ns()
    }

    /// Returns the nanoseconds of a monotonic clock, which can't be set. Unlike `tokio::time`, this clock counts the
    /// time for which the machine was suspended, as the wall clock does.
    fn uptime_ns(&self) -> u64;
}

/// Reads the system clock directly. Only code that no simulation runs, such as tracing, may call this function.
#[expect(clippy::disallowed_methods, reason = "this is the interface")]
pub fn system_time() -> SystemTime {
    SystemTime::now()
}

pub(crate) struct SystemClock;

impl Clock for SystemClock {
    fn wall_ns(&self) -> u64 {
        let since_epoch = system_time().duration_since(SystemTime::UNIX_EPOCH);
        // A clock before 1970 is broken; log time continues from the last timestamp (log_time.rs).
        since_epoch.map_or(0, |elapsed| elapsed.as_nanos() as u64)
    }

    fn uptime_ns(&self) -> u64 {
        let mut uptime = libc::timespec { tv_sec: 0, tv_nsec: 0 };
        // SAFETY: clock_gettime fills the struct it is given, which lives here.
        let done = unsafe { libc::clock_gettime(libc::CLOCK_BOOTTIME, &mut uptime) };
        assert_eq!(done, 0, "every Linux since 2.6.39 has this clock");
        uptime.tv_sec as u64 * 1_000_000_000 + uptime.tv_nsec as u64
    }
}
