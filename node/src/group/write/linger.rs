//! Delays the next batch briefly for callers that were just answered, because many send their next request at once.
//!
//! ```text
//! entry of 16 answered -> 16 callers return one by one -> without delay: the first alone, then the others:  two entries in turns
//!                                                      -> with it:       all of them together:              one entry
//! ```
//!
//! So once nothing is in flight, the next entry waits until as many requests are queued as were just answered, but little longer than
//! an entry takes. Callers that send at random times aren't back by then; after a delay in vain the next few entries aren't delayed.
//!
//! Invariants
//! * A lone caller isn't delayed.
//! * At most one in `SKIPPED` + 1 entries is delayed in vain.
//!
//! Not here: gathering while an entry is in flight (`batcher.rs`).

use tokio::time::Instant;

/// Entries that aren't delayed after one that was delayed in vain. Fewer detect returning callers sooner; more cost callers at
/// random times less: with 8, a ninth of such a delay.
const SKIPPED: u32 = 8;

#[derive(Default)]
pub struct Linger {
    awaited: Option<Awaited>,
    to_skip: u32,
}

struct Awaited {
    /// Requests in the queue once all callers are back.
    expected: usize,
    until: Instant,
}

impl Linger {
    /// Records that an entry of so many requests was answered, and that nothing is in flight.
    pub fn answered(&mut self, answered_count: usize, waiting_count: usize, until: Instant) {
        let expected = answered_count + waiting_count;
        self.awaited = (self.to_skip == 0).then_some(Awaited { expected, until });
        self.to_skip = self.to_skip.saturating_sub(1);
    }

    /// Until when the queued requests should wait for more. `None`: all callers are back, or won't return.
    pub fn wait_until(&mut self, waiting_count: usize, now: Instant) -> Option<Instant> {
        let Awaited { expected, until } = *self.awaited.as_ref()?;
        if waiting_count < expected && now < until {
            return Some(until);
        }
        if waiting_count < expected {
            self.to_skip = SKIPPED;
        }
        self.awaited = None;
        None
    }

    /// Expects no callers back: the leader has changed.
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
        let (mut linger, now) = (Linger::default(), Instant::now());
        linger.answered(16, 2, now + TAKES);
        assert_eq!(linger.wait_until(3, now), Some(now + TAKES));
        assert_eq!(linger.wait_until(17, now), Some(now + TAKES));
        assert_eq!(linger.wait_until(18, now), None);
        linger.answered(18, 0, now + TAKES);
        assert_eq!(linger.wait_until(1, now), Some(now + TAKES), "one that came is waited for again");
    }

    #[test]
    fn a_lone_caller_is_not_delayed() {
        let (mut linger, now) = (Linger::default(), Instant::now());
        for _ in 0..100 {
            linger.answered(1, 0, now + TAKES);
            assert_eq!(linger.wait_until(1, now), None);
        }
    }

    #[test]
    fn lingering_backs_off_after_a_useless_delay() {
        let (mut linger, now) = (Linger::default(), Instant::now());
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
