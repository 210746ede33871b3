//! *Log time*: the clock with which a leader timestamps log entries, and by which pending transfers expire.
//!
//! Log time is the last wall-clock time that a majority of the nodes confirmed (`clock/skew.rs`), plus the monotonic
//! time since then. If a wall clock is stepped, log time doesn't follow until a majority confirms the new time. Writes
//! don't wait for that confirmation. Each node keeps its own log time, and continues from the timestamps of earlier
//! leaders.
//!
//! Log time can be ahead of real time if a majority's clocks were wrong and were then corrected. It is then slewed: it
//! runs 10% slower until the wall clocks have caught up. Pending transfers last about 10% longer meanwhile, whereas
//! stopping the clock would keep them from expiring at all.
//!
//! Invariants
//! * Log time is never earlier than the timestamp of an entry that this node has applied. Even if that timestamp is
//!   ahead of the wall clock, log time keeps advancing from it, at no less than 90% of the monotonic clock's rate.
//! * This module never reads a clock. The caller passes in all times as arguments.
//!
//! Not here: keeping the timestamps of entries in order, which is enforced when they are applied (`proto::batch`).

use jangbu_proto::batch::TIME_MAX;

/// Log time that is ahead of the clocks loses one second in this many seconds.
pub const SLOWER_BY: u64 = 10;

/// A time, paired with what the monotonic clock showed at that moment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Moment {
    /// The nanoseconds since the Unix epoch.
    pub time_ns: u64,
    /// The reading of [`Clock::uptime_ns`](crate::clock::Clock::uptime_ns).
    pub uptime_ns: u64,
}

impl Moment {
    /// Returns this moment's time, advanced by what the monotonic clock has counted until `uptime_ns`.
    pub fn time_at(self, uptime_ns: u64) -> u64 {
        self.time_ns.saturating_add(uptime_ns.saturating_sub(self.uptime_ns))
    }
}

#[derive(Debug, Default)]
pub struct LogTime {
    /// This node's clock when a majority last agreed with it. Until that first happens after a start, log time
    /// follows this node's clock, right or wrong.
    confirmed: Option<Moment>,
    /// The lower bound of log time: the time of the latest entry, advanced by the monotonic clock. No reading of this
    /// node's wall clock enters the bound, because the reading may have been wrong.
    reached: Moment,
}

impl LogTime {
    /// Records that a majority's clocks agree with `clock`, a reading of this node's clock.
    pub fn confirm(&mut self, clock: Moment) {
        self.confirmed = Some(clock);
    }

    pub fn is_confirmed(&self) -> bool {
        self.confirmed.is_some()
    }

    /// Advances log time to at least `entry_ns`, the time of an applied entry, which may be another leader's.
    pub fn reach(&mut self, entry_ns: u64, clock: Moment) {
        self.reached = Moment {
            time_ns: self.lower_bound(clock).max(entry_ns),
            uptime_ns: self.reached.uptime_ns.max(clock.uptime_ns),
        };
    }

    /// Returns the current log time, given the current reading of this node's clock.
    pub fn now(&self, clock: Moment) -> u64 {
        self.clock_time(clock).max(self.lower_bound(clock)).min(TIME_MAX)
    }

    /// Returns how far log time is ahead of the clocks.
    pub fn ahead_ns(&self, clock: Moment) -> u64 {
        self.lower_bound(clock).saturating_sub(self.clock_time(clock))
    }

    /// Returns the clocks' time: the last confirmed time, advanced by the monotonic clock.
    pub fn clock_time(&self, clock: Moment) -> u64 {
        self.confirmed.map_or(clock.time_ns, |confirmed| confirmed.time_at(clock.uptime_ns))
    }

    /// Returns the lowest allowed log time: `reached`, advanced at nine tenths of the monotonic clock's speed.
    fn lower_bound(&self, clock: Moment) -> u64 {
        let elapsed = clock.uptime_ns.saturating_sub(self.reached.uptime_ns);
        self.reached.time_ns.saturating_add(elapsed - elapsed / SLOWER_BY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;
    const HOUR: u64 = 3_600 * SECOND;
    /// The right time when the machine was started.
    const START: u64 = 500_000 * HOUR;

    /// The clock `uptime` seconds after the start, wrong by `off` seconds.
    fn clock(uptime: u64, off: i64) -> Moment {
        let uptime_ns = uptime * SECOND;
        Moment { time_ns: (START + uptime_ns).saturating_add_signed(off * SECOND as i64), uptime_ns }
    }

    /// Log time of a node whose clock was confirmed at second 0.
    fn confirmed() -> LogTime {
        let mut log_time = LogTime::default();
        log_time.confirm(clock(0, 0));
        log_time
    }

    #[test]
    fn an_unconfirmed_clock_step_does_not_move_log_time() {
        for off in [3_600, -3_600, 9 * 3_600, 2, -2] {
            let log_time = confirmed();
            for uptime in 1..20 {
                let wrong = if (5..9).contains(&uptime) { off } else { 0 };
                assert_eq!(log_time.now(clock(uptime, wrong)), START + uptime * SECOND, "{off} s");
            }
        }
    }

    #[test]
    fn a_step_forward_is_followed_at_once_when_a_majority_confirms_it() {
        let mut log_time = confirmed();
        assert_eq!(log_time.now(clock(10, 600)), START + 10 * SECOND);
        log_time.confirm(clock(10, 600));
        assert_eq!(log_time.now(clock(11, 600)), START + 611 * SECOND);
    }

    #[test]
    fn log_time_slews_by_a_tenth_until_the_clocks_catch_up() {
        let mut log_time = LogTime::default();
        log_time.confirm(clock(0, 600));
        log_time.reach(log_time.now(clock(0, 600)), clock(0, 600));
        log_time.confirm(clock(0, 0));
        assert_eq!(log_time.now(clock(10, 0)), START + 609 * SECOND, "a hold of nine seconds lasts ten");
        assert_eq!(log_time.ahead_ns(clock(10, 0)), 599 * SECOND);
        assert_eq!(log_time.now(clock(6_000, 0)), START + 6_000 * SECOND, "600 s are made up in 6,000");
        assert_eq!(log_time.ahead_ns(clock(7_000, 0)), 0);
        assert_eq!(log_time.now(clock(7_000, 0)), START + 7_000 * SECOND);
    }

    #[test]
    fn a_new_leader_continues_its_predecessors_log_time() {
        let mut log_time = confirmed();
        log_time.reach(START + HOUR, clock(10, 0));
        assert_eq!(log_time.now(clock(20, 0)), START + HOUR + 9 * SECOND);
        log_time.reach(START + 5 * SECOND, clock(20, 0));
        assert_eq!(log_time.now(clock(20, 0)), START + HOUR + 9 * SECOND, "an old entry changes nothing");
    }

    #[test]
    fn a_clock_that_no_majority_ever_confirmed_is_followed() {
        let log_time = LogTime::default();
        assert_eq!(log_time.now(clock(1, 1)), START + 2 * SECOND);
        assert_eq!(log_time.now(clock(2, 5)), START + 7 * SECOND);
    }

    #[test]
    fn unused_log_time_follows_a_clock_corrected_after_start() {
        let mut log_time = LogTime::default();
        log_time.reach(START, clock(1, 9 * 3_600));
        assert_eq!(log_time.now(clock(1, 9 * 3_600)), START + 9 * HOUR + SECOND);
        log_time.confirm(clock(2, 0));
        assert_eq!(log_time.now(clock(3, 0)), START + 3 * SECOND);
    }

    #[test]
    fn a_machine_that_was_suspended_is_not_behind() {
        assert_eq!(confirmed().now(clock(3_600, 0)), START + HOUR, "uptime counts the suspension");
    }

    #[test]
    fn log_time_is_monotonic() {
        let mut log_time = confirmed();
        let mut before = 0;
        for (uptime, off) in [(5, 0), (4, 0), (6, -500_000), (6, 500_000), (3, 0), (7, 0)] {
            let now = log_time.now(clock(uptime, off));
            assert!(now >= before, "at {uptime}");
            log_time.reach(now, clock(uptime, off));
            log_time.confirm(clock(uptime, off));
            before = now;
        }
        assert_eq!(log_time.now(Moment { time_ns: u64::MAX, uptime_ns: u64::MAX }), TIME_MAX);
    }

    #[test]
    fn frequent_entries_do_not_change_the_rate_of_log_time() {
        let mut often = confirmed();
        let mut once = confirmed();
        for log_time in [&mut often, &mut once] {
            log_time.reach(START + HOUR, clock(0, 0));
        }
        for entry in 1..=10_000 {
            often.reach(START, Moment { time_ns: START, uptime_ns: entry * 10_007 });
        }
        assert!(often.now(clock(1, 0)).abs_diff(once.now(clock(1, 0))) <= 10_000, "a nanosecond each at most");
    }
}
