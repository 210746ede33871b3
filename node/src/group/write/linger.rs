//! Briefly delays the next log entry to improve batching, because clients that have just received a response often send
//! their next request immediately.
//!
//! For example, when an entry with 16 requests completes, the 16 callers send their next requests at slightly different
//! times. Without a delay, the first request would get an entry to itself, and the other 15 would need a second entry.
//! With the delay, all 16 share one entry.
//!
//! When the last entry in flight completes, the batcher notes how many requests have just completed, and delays the
//! next entry until the same number of new requests have arrived. The batcher limits that wait to a few milliseconds.
//! A few clients that send at random times gain nothing from the wait. So if a wait times out, and has gathered fewer
//! than `GATHERED_MIN` requests, the next `SKIPPED` entries aren't delayed.
//!
//! Invariants
//! * A single caller that sends one request at a time isn't delayed, because its next request ends the wait.
//! * At most one in `SKIPPED` + 1 entries is delayed by such a useless wait.
//!
//! Not here: batching requests while an entry is in flight (`batcher.rs`).

use tokio::time::Instant;

/// How many entries aren't delayed after one that was delayed in vain. A smaller number detects returning callers
/// sooner. A larger number costs less for callers that send at random times: with 8, they pay a ninth of a delay.
const SKIPPED: u32 = 8;

/// The number of new requests for which a wait is worthwhile, even if some callers haven't returned. An entry costs the
/// cluster about as much CPU time as this many payments.
const GATHERED_MIN: usize = 8;

#[derive(Default)]
pub struct Linger {
    awaited: Option<Awaited>,
    to_skip: u32,
}

struct Awaited {
    /// The number of requests in the queue once all callers are back.
    expected: usize,
    /// The number of requests in the queue from which the wait has been worthwhile.
    worthwhile: usize,
    until: Instant,
}

impl Linger {
    /// Records that an entry was answered and that nothing is in flight. Its callers are awaited up to `until`.
    pub fn answered(&mut self, answered_count: usize, waiting_count: usize, until: Instant) {
        let expected = answered_count + waiting_count;
        let worthwhile = answered_count.min(GATHERED_MIN) + waiting_count;
        if self.to_skip == 0 {
            self.awaited = Some(Awaited { expected, worthwhile, until });
        } else {
            self.awaited = None;
            self.to_skip -= 1;
        }
    }

    /// Returns until when the queued requests should wait for more. Returns `None` if no caller is awaited any longer,
    /// because all are back or their time is up.
    pub fn wait_until(&mut self, waiting_count: usize, now: Instant) -> Option<Instant> {
        let Awaited { expected, worthwhile, until } = *self.awaited.as_ref()?;
        if waiting_count < expected && now < until {
            return Some(until);
        }
        if waiting_count < worthwhile {
            self.to_skip = SKIPPED;
        }
        self.awaited = None;
        None
    }

    /// Stops waiting for the callers of the previous entry. The batcher calls this when the leader changes.
    pub fn forget(&mut self) {
        self.awaited = None;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const TAKES: Duration = Duration::from_millis(1);

    #[test]
    fn a_batch_lingers_for_the_callers_of_the_previous_one() {
        let mut linger = Linger::default();
        let now = Instant::now();
        linger.answered(16, 2, now + TAKES);
        assert_eq!(linger.wait_until(3, now), Some(now + TAKES));
        assert_eq!(linger.wait_until(17, now), Some(now + TAKES));
        assert_eq!(linger.wait_until(18, now), None);
        linger.answered(18, 0, now + TAKES);
        assert_eq!(linger.wait_until(1, now), Some(now + TAKES), "one that came is waited for again");
    }

    #[test]
    fn a_lone_caller_is_not_delayed() {
        let mut linger = Linger::default();
        let now = Instant::now();
        for _ in 0..100 {
            linger.answered(1, 0, now + TAKES);
            assert_eq!(linger.wait_until(1, now), None);
        }
    }

    #[test]
    fn lingering_continues_after_a_delay_that_has_gathered_many_requests() {
        let mut linger = Linger::default();
        let now = Instant::now();
        linger.answered(16, 2, now + TAKES);
        assert_eq!(linger.wait_until(2 + GATHERED_MIN, now + TAKES), None);
        linger.answered(10, 0, now + TAKES);
        assert_eq!(linger.wait_until(1, now), Some(now + TAKES));
    }

    #[test]
    fn lingering_backs_off_after_a_useless_delay() {
        let mut linger = Linger::default();
        let now = Instant::now();
        let mut waited = |now| {
            linger.answered(2, 1, now + TAKES);
            let waits = linger.wait_until(1, now).is_some();
            assert_eq!(linger.wait_until(1, now + TAKES), None, "no longer than that");
            waits
        };
        let waits: Vec<bool> = (0..20).map(|round| waited(now + TAKES * round)).collect();
        let expected: Vec<bool> = (0..20).map(|round| round % (SKIPPED + 1) == 0).collect();
        assert_eq!(waits, expected);
    }
}
