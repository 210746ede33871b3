//! *Trusted time*: a node's wall clock, unless that clock has jumped more than a minute ahead.
//!
//! The nodes usually share one time source, so a majority of their wall clocks can jump together. Each node therefore
//! remembers the last time on which a majority agreed, and advances it with the boot clock. While the wall clock is
//! more than `JUMP_NS_MAX` ahead, the node uses the remembered time instead.
//!
//! Invariants
//! * A node follows its wall clock until it has a time from a majority or from a peer. Nodes that start together
//!   therefore settle on their wall clocks.
//! * A wall clock that returns to the latest or the highest trusted time is followed again.
//! * This module never reads a clock. The caller passes in all times as arguments.
//!
//! Not here: reading the clocks (`trusted_clock.rs`), and finding the majority's time (`clock/skew.rs`).

use crate::clock::log_time::Moment;

/// The largest forward step that is followed. It is far above what NTP corrects on a running machine, and short
/// compared with the lifetime of a hold or a token.
const JUMP_NS_MAX: u64 = 60_000_000_000;

/// The times against which a wall clock is checked. Both advance with the boot clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reference {
    /// The last time on which a majority agreed. It replaces a wall clock that has jumped.
    pub latest: Moment,
    /// The highest time on which a majority has agreed. A return to it isn't a jump, so that clocks which had stepped
    /// back can be corrected.
    pub highest: Moment,
}

#[derive(Debug, Default)]
pub struct TrustedTime {
    reference: Option<Reference>,
    /// Whether the reference was confirmed since this process started, as opposed to adopted from a peer.
    is_confirmed: bool,
}

impl TrustedTime {
    /// Returns the trusted time, given a reading of the wall clock.
    pub fn now(&self, wall: Moment) -> u64 {
        let Some(Reference { latest, highest }) = self.reference else { return wall.time_ns };
        let latest_ns = latest.time_at(wall.uptime_ns);
        let has_jumped = wall.time_ns.saturating_sub(latest_ns) > JUMP_NS_MAX;
        let has_returned = wall.time_ns.abs_diff(highest.time_at(wall.uptime_ns)) <= JUMP_NS_MAX;
        if has_jumped && !has_returned { latest_ns } else { wall.time_ns }
    }

    pub fn reference(&self) -> Option<Reference> {
        self.reference
    }

    /// Records a time on which a majority agrees, or that an operator has accepted.
    pub fn confirm(&mut self, time: Moment) {
        let highest = self.reference.map_or(time, |reference| later(reference.highest, time));
        self.reference = Some(Reference { latest: time, highest });
        self.is_confirmed = true;
    }

    /// Adopts a peer's reference, unless this node has confirmed its own. Of several peers, the one with the latest
    /// time counts, because the boot clock of a machine that was paused is behind.
    pub fn adopt(&mut self, peer: Reference) {
        if self.is_confirmed {
            return;
        }
        let own = self.reference.unwrap_or(peer);
        self.reference =
            Some(Reference { latest: later(own.latest, peer.latest), highest: later(own.highest, peer.highest) });
    }

    /// Measures future jumps from the latest time, because an operator has confirmed that the higher time was wrong.
    pub fn forget_highest(&mut self) {
        if let Some(reference) = &mut self.reference {
            reference.highest = reference.latest;
        }
    }
}

/// Returns the moment that gives the later time when both are advanced to the same uptime.
fn later(one: Moment, other: Moment) -> Moment {
    let uptime_ns = one.uptime_ns.max(other.uptime_ns);
    if one.time_at(uptime_ns) >= other.time_at(uptime_ns) { one } else { other }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000_000;
    const START_S: i64 = 1_800_000_000;

    /// An event, with the error of its time in seconds.
    #[derive(Debug, Clone, Copy)]
    enum Event {
        Confirm(i64),
        Adopt(i64),
        ForgetHighest,
    }
    use Event::{Adopt, Confirm, ForgetHighest};

    fn moment(uptime_s: i64, error_s: i64) -> Moment {
        Moment { time_ns: ((START_S + uptime_s + error_s) * SECOND) as u64, uptime_ns: (uptime_s * SECOND) as u64 }
    }

    /// Asserts the error of the trusted time after these events, if the wall clock has the error `wall_s`.
    #[track_caller]
    fn check(events: &[Event], wall_s: i64, trusted_s: i64) {
        let mut trusted = TrustedTime::default();
        for (uptime_s, event) in (0..).step_by(100).zip(events) {
            match *event {
                Confirm(error_s) => trusted.confirm(moment(uptime_s, error_s)),
                Adopt(error_s) => {
                    let time = moment(uptime_s, error_s);
                    trusted.adopt(Reference { latest: time, highest: time });
                }
                ForgetHighest => trusted.forget_highest(),
            }
        }
        assert_eq!(trusted.now(moment(1_000, wall_s)), moment(1_000, trusted_s).time_ns);
    }

    #[test]
    fn only_a_jump_of_more_than_a_minute_ahead_is_ignored() {
        check(&[Confirm(0)], 60, 60);
        check(&[Confirm(0)], 61, 0);
        check(&[Confirm(0)], -3_600, -3_600);
        check(&[Confirm(0), Confirm(3_600)], 3_600, 3_600);
        check(&[Confirm(0), Confirm(3_600)], 7_200, 3_600);
    }

    #[test]
    fn a_clock_may_return_from_a_step_back() {
        check(&[Confirm(0), Confirm(-3_600)], 0, 0);
        check(&[Confirm(0), Confirm(-3_600)], 61, -3_600);
        check(&[Confirm(3_600), Confirm(0)], 1_800, 0);
        check(&[Confirm(3_600), Confirm(0), ForgetHighest], 3_600, 0);
    }

    #[test]
    fn a_starting_node_adopts_the_latest_time_of_its_peers() {
        check(&[], 3_600, 3_600);
        check(&[Adopt(0)], 3_600, 0);
        check(&[Adopt(-3_600), Adopt(0), Adopt(-3_600)], 0, 0);
        check(&[Confirm(0), Adopt(3_600)], 3_600, 0);
    }
}
