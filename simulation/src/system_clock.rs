//! Replaces the operating system's clocks with simulated time, for the thread of a run.
//!
//! Jangbu's own code takes its time from tokio and from an interface, but its dependencies don't: h2 reads the
//! monotonic clock to forget reset streams, and hyper reads the wall clock for the `date` header. Both clocks go
//! through the C library's `clock_gettime`. This module defines a function of that name, which the linker prefers.
//!
//! Other threads, such as those of RocksDB and of `runner.rs`, see the real clocks.
//!
//! Not here: the wall clocks of the nodes, with their faults (`environment.rs`).

use std::{cell::Cell, time::Duration};

use crate::time::EPOCH_NS;

/// The monotonic clock at the start of a run. It is far from zero, so that code can subtract from an `Instant`.
const UPTIME_AT_START: Duration = Duration::from_secs(86_400);

thread_local! {
    /// The simulated time since the run began, or `None` if this thread is not in a run.
    static ELAPSED: Cell<Option<Duration>> = const { Cell::new(None) };
}

/// A guard that keeps the real clocks from the current thread until it is dropped.
pub struct SystemClock(());

impl SystemClock {
    /// Takes over the clocks of the current thread, and sets them to the start of a run.
    pub fn take_over() -> Self {
        ELAPSED.set(Some(Duration::ZERO));
        Self(())
    }

    /// Sets the clocks to `elapsed` after the start of the run. They stand still until the next call.
    pub fn advance_to(&self, elapsed: Duration) {
        ELAPSED.set(Some(elapsed));
    }
}

impl Drop for SystemClock {
    fn drop(&mut self) {
        ELAPSED.set(None);
    }
}

/// Returns the simulated time since the run began, or `None` if this thread is not in a run.
pub fn elapsed() -> Option<Duration> {
    ELAPSED.get()
}

/// Reads a clock, as `man 2 clock_gettime` describes.
///
/// # Safety
/// `time` must be valid for writing a `timespec`.
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> libc::c_int {
    let Some(elapsed) = ELAPSED.get() else {
        // SAFETY: the system call has the same contract as this function.
        return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) } as libc::c_int;
    };
    let now = match clock {
        libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => Duration::from_nanos(EPOCH_NS) + elapsed,
        _ => UPTIME_AT_START + elapsed,
    };
    let now = libc::timespec { tv_sec: now.as_secs() as libc::time_t, tv_nsec: now.subsec_nanos().into() };
    // SAFETY: the caller guarantees that `time` can be written.
    unsafe { time.write(now) };
    0
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "these tests read the clocks as a dependency does")]
mod tests {
    use std::time::{Instant, SystemTime, UNIX_EPOCH};

    use super::*;

    #[test]
    fn the_standard_library_reads_simulated_time_during_a_run() {
        let hour = Duration::from_secs(3_600);
        let clock = SystemClock::take_over();
        let start = Instant::now();

        clock.advance_to(hour);

        assert_eq!(start.elapsed(), hour);
        assert_eq!(SystemTime::now(), UNIX_EPOCH + Duration::from_nanos(EPOCH_NS) + hour);
    }

    #[test]
    fn other_threads_and_later_code_read_real_time() {
        let clock = SystemClock::take_over();
        let simulated = SystemTime::now();

        let of_other_thread = std::thread::spawn(SystemTime::now).join().unwrap();
        assert_ne!(of_other_thread, simulated);

        drop(clock);
        assert_ne!(SystemTime::now(), simulated);
    }
}
