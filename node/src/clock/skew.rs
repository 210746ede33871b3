//! Detects clock skew by comparing this node's clock with those of its peers. The clocks that are compared are the
//! nodes' trusted clocks, which ignore large jumps ahead (`trusted_time.rs`).
//!
//! A leader whose clock jumps forward by an hour would expire pending transfers an hour too early. To prevent that,
//! *log time* (the source of log entries' timestamps) follows a node's wall clock only if a majority confirms that
//! clock. Nodes exchange clock readings periodically (`integrity/digests.rs`), and each node evaluates its own clock:
//!
//! * If a majority (including this node) agrees with this node's clock, the clock is *confirmed*, and log time follows
//!   it (`log_time.rs`).
//! * If a majority agrees on a different time, this node's clock is *wrong*. If the node is the leader, it steps down
//!   (`leadership/policy.rs`).
//! * If too few nodes respond, or their clocks all differ, there is no verdict. Log time then advances with the node's
//!   monotonic clock.
//!
//! Invariants
//! * Only a majority can declare a clock wrong. If no majority agrees on a time, all nodes continue.
//! * A node can't timestamp entries if its clock is wrong and hasn't been confirmed at any time since the process
//!   started, because the node then has no trusted time to count from.
//! * Such a node still considers its clock wrong after it loses contact with its peers: it assumes that they still
//!   agree on the time that the majority last reported. If all remaining nodes are in this state, writes stop until one
//!   of their clocks is corrected (decision 0022).
//! * Only timestamping depends on the clock. A node with a wrong clock still votes, replicates and serves clients.
//!
//! Not here: how log time advances (`log_time.rs`), and the order of entries, which doesn't depend on clocks
//! (`proto::batch`).

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use jangbu_raft_store::panics::poisoned;

use crate::{
    clock::{
        Clock,
        log_time::{LogTime, Moment},
        trusted_clock::TrustedClock,
    },
    status::quorum,
    telemetry::metrics::Metrics,
};

/// This node's verdict on its own clock, and the log time that follows from it.
pub struct ClockSkew {
    clock: Arc<TrustedClock>,
    metrics: Arc<Metrics>,
    /// The largest difference at which two clocks still agree.
    max: Duration,
    log_time: Mutex<LogTime>,
    /// The time that the majority agrees on. It is set only while this node's clock is wrong.
    majority_time: Mutex<Option<Moment>>,
    is_wrong: AtomicBool,
}

impl ClockSkew {
    pub fn new(clock: Arc<TrustedClock>, metrics: Arc<Metrics>, max: Duration) -> Self {
        Self {
            clock,
            metrics,
            max,
            log_time: Mutex::default(),
            majority_time: Mutex::default(),
            is_wrong: AtomicBool::new(false),
        }
    }

    /// Reads this node's wall clock and monotonic clock.
    pub fn read(&self) -> Moment {
        Moment { time_ns: self.clock.wall_ns(), uptime_ns: self.clock.uptime_ns() }
    }

    /// Returns how many nanoseconds a peer's clock is ahead of this node's, or `None` if the peer reported no time or
    /// the round trip was too long for a useful estimate.
    ///
    /// `clock` is this node's clock when the round of measurements began. All peers are compared with that reading, so
    /// that a step of the clock in the middle of the round isn't confirmed.
    pub fn estimate(&self, clock: Moment, peer_ns: u64, round_trip: Duration) -> Option<i128> {
        let is_useful = peer_ns > 0 && round_trip <= self.max / 4;
        let own_ns = clock.time_at(self.clock.uptime_ns());
        if !is_useful {
            return None;
        }
        let peer_now_ns = i128::from(peer_ns) + round_trip.as_nanos() as i128 / 2;
        Some(peer_now_ns - i128::from(own_ns))
    }

    /// Decides from one round of measurements whether this node's clock is confirmed, wrong, or neither.
    ///
    /// `offsets` holds the result of [`Self::estimate`] by node id. `members` also counts this node and silent peers.
    pub fn judge(&self, clock: Moment, offsets: &BTreeMap<u64, i128>, members: usize) {
        let mut offsets_ns: Vec<i128> = offsets.values().copied().collect();
        let max_ns = self.max.as_nanos() as i128;
        if is_confirmed_by(&offsets_ns, members, max_ns) {
            self.log_time().confirm(clock);
            self.clock.confirm(clock);
        }
        self.metrics.clock_offsets(offsets);

        let mut majority_time = self.majority_time.lock().unwrap_or_else(poisoned);
        let own_ns = i128::from(clock.time_ns);
        if let Some(time) = *majority_time
            && !self.is_confirmed()
        {
            // Silent peers are assumed to still have the majority's time.
            let assumed_offset_ns = i128::from(time.time_at(clock.uptime_ns)) - own_ns;
            offsets_ns.resize(members.saturating_sub(1), assumed_offset_ns);
        }
        let majority_offset_ns = contradicted_by(&offsets_ns, members, max_ns);
        *majority_time = majority_offset_ns.map(|offset| Moment { time_ns: (own_ns + offset) as u64, ..clock });
        if let Some(time) = *majority_time {
            // If the wall clock has jumped to the majority's time, as after a pause of the machine, this accepts it.
            self.clock.confirm(time);
        }

        let is_wrong = majority_offset_ns.is_some();
        let changed = self.is_wrong.swap(is_wrong, Ordering::Relaxed) != is_wrong;
        self.metrics.clock_skew_exceeded.set(is_wrong.into());
        match majority_offset_ns {
            Some(offset_ns) if changed => tracing::error!(
                behind_seconds = offset_ns as f64 / 1e9,
                "this node's clock is out of sync with a majority of the nodes: it won't act as leader until the clock \
                 is corrected"
            ),
            None if changed => tracing::info!("this node's clock is correct again"),
            _ => {}
        }
    }

    pub fn is_wrong(&self) -> bool {
        self.is_wrong.load(Ordering::Relaxed)
    }

    /// Returns whether a majority has agreed with this node's clock since the process started.
    pub fn is_confirmed(&self) -> bool {
        self.log_time().is_confirmed()
    }

    /// Returns the log time for a new entry, or `None` if this node's clock is wrong and was never confirmed.
    pub fn timestamp(&self) -> Option<u64> {
        let log_time = self.log_time();
        let is_known = log_time.is_confirmed() || !self.is_wrong();
        if is_known { Some(log_time.now(self.read())) } else { None }
    }

    /// Advances log time to at least `entry_ns`, the time of an applied entry, and returns the current log time.
    pub fn reach(&self, entry_ns: u64) -> u64 {
        let mut log_time = self.log_time();
        let clock = self.read();
        log_time.reach(entry_ns, clock);
        log_time.now(clock)
    }

    /// Returns how far log time is ahead of the clocks.
    pub fn log_time_ahead(&self) -> Duration {
        Duration::from_nanos(self.log_time().ahead_ns(self.read()))
    }

    /// Returns the time of the clocks, from which [`Self::log_time_ahead`] is measured.
    pub fn clock_time(&self) -> u64 {
        self.log_time().clock_time(self.read())
    }

    fn log_time(&self) -> MutexGuard<'_, LogTime> {
        self.log_time.lock().unwrap_or_else(poisoned)
    }
}

/// Returns whether this node and the peers whose clocks are within `max` of its own form a majority.
fn is_confirmed_by(offsets: &[i128], members: usize, max: i128) -> bool {
    let near = offsets.iter().filter(|offset| offset.abs() <= max).count();
    members > 0 && near + 1 >= quorum::majority(members)
}

/// Looks for a majority whose clocks are within `max` of each other, and all further than `max` from this node's clock.
/// Returns the median offset of that majority.
fn contradicted_by(offsets: &[i128], members: usize, max: i128) -> Option<i128> {
    let mut sorted = offsets.to_vec();
    sorted.sort_unstable();
    let majority = quorum::majority(members);
    for window in sorted.windows(majority) {
        let lowest = window[0];
        let highest = window[majority - 1];
        let agree_with_each_other = highest - lowest <= max;
        let differ_from_this_node = lowest > max || highest < -max;
        if agree_with_each_other && differ_from_this_node {
            return Some(window[majority / 2]);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: i128 = 1_000;

    struct Still;
    impl Clock for Still {
        fn wall_ns(&self) -> u64 {
            1_000_000_000_000_000_000
        }

        fn uptime_ns(&self) -> u64 {
            0
        }
    }

    fn with_still_clock() -> ClockSkew {
        let clock = TrustedClock::new(Arc::new(Still), Arc::default());
        ClockSkew::new(Arc::new(clock), Metrics::new(1), Duration::from_secs(1))
    }

    #[test]
    fn timestamps_are_withheld_only_if_the_clock_is_wrong_and_was_never_confirmed() {
        let clock_skew = with_still_clock();
        let compare = |offset_ns| clock_skew.judge(clock_skew.read(), &[(2, offset_ns), (3, offset_ns)].into(), 3);
        assert!(clock_skew.timestamp().is_some(), "before the first comparison");
        compare(3_600_000_000_000);
        assert_eq!(clock_skew.timestamp(), None);
        compare(0);
        compare(3_600_000_000_000);
        assert!(clock_skew.timestamp().is_some(), "log time continues from the confirmed time");
    }

    #[test]
    fn a_wrong_clock_that_was_never_confirmed_stays_wrong_while_peers_are_silent() {
        const HOUR: i128 = 3_600_000_000_000;
        let clock_skew = with_still_clock();
        let is_wrong = |own: i128, peers: &[i128]| {
            let clock = Moment { time_ns: Still.wall_ns() + own as u64, uptime_ns: 0 };
            clock_skew.judge(clock, &(2..).zip(peers.iter().map(|peer| peer - own)).collect(), 3);
            clock_skew.is_wrong()
        };
        assert!(!is_wrong(HOUR, &[0]), "no majority has contradicted it");
        assert!(is_wrong(HOUR, &[0, 0]) && is_wrong(HOUR, &[0]) && is_wrong(HOUR, &[]));
        assert!(!is_wrong(0, &[HOUR]), "the other node may have found its own clock wrong, and one must lead");
        assert!(!is_wrong(0, &[0]) && is_wrong(HOUR, &[0, 0]) && !is_wrong(HOUR, &[0]), "log time is confirmed");
    }

    #[test]
    fn a_clock_that_a_majority_contradicts_is_wrong() {
        assert_eq!(contradicted_by(&[-3_600_000, -3_600_010], 3, MAX), Some(-3_600_000));
        assert_eq!(contradicted_by(&[5_000, 5_100, 4_900, 90_000], 5, MAX), Some(5_000));
    }

    #[test]
    fn a_clock_that_makes_a_majority_with_others_is_confirmed() {
        assert!(is_confirmed_by(&[900, 5_000], 3, MAX));
        assert!(is_confirmed_by(&[-900], 3, MAX), "the third gave no response");
        assert!(is_confirmed_by(&[], 1, MAX), "it is alone");
        assert!(!is_confirmed_by(&[1_100], 3, MAX), "two that differ");
        assert!(!is_confirmed_by(&[0], 5, MAX));
        assert!(!is_confirmed_by(&[], 0, MAX), "it is in no cluster yet");
    }

    #[test]
    fn skew_within_the_bound_is_tolerated() {
        assert_eq!(contradicted_by(&[0, 5_000], 3, MAX), None);
        assert_eq!(contradicted_by(&[500, 1_400], 3, MAX), None);
        assert_eq!(contradicted_by(&[-1_500, -700], 3, MAX), None);
    }

    #[test]
    fn without_a_majority_no_clock_is_rejected() {
        assert_eq!(contradicted_by(&[5_000, -5_000], 3, MAX), None, "three clocks, three times");
        assert_eq!(contradicted_by(&[5_000], 3, MAX), None, "the third gave no response");
        assert_eq!(contradicted_by(&[], 1, MAX), None);
        assert_eq!(contradicted_by(&[5_000], 2, MAX), None);
    }
}
