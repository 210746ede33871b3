//! While a majority's clocks are right, log time is. So no pending transfer ends before its timeout, less twice the
//! bound.
//!
//! Two things can move log time all the same (decision 0022): a majority of wrong clocks, and a node that starts with a
//! wrong clock and leads before the clocks are compared. After either, the rest of the run isn't checked here.

use std::collections::{BTreeMap, BTreeSet};

use super::{Binary, Invariant, Notice, Observation};
use crate::time::EPOCH_NS;

/// How far log time may be from the true time. It covers `limits.clock_skew_ms_max`, within which a clock is confirmed,
/// a quarter of that for the error of the comparison, and the offset that a right clock may have in the simulation.
const BOUND_NS: u64 = 1_500_000_000;

#[derive(Default)]
pub(super) struct LogTimeIsRight {
    /// The clocks by node id.
    clocks: BTreeMap<u64, Clock>,
    /// The ids of the read replicas, whose clocks count for no majority.
    read_replicas: BTreeSet<u64>,
    /// Whether wrong clocks may have moved log time, which ends the checks.
    is_disabled: bool,
    /// Whether the voters change arbitrarily, so that any wrong clock may be that of a majority.
    voters_vary: bool,
    /// A violation that a notice has shown, until the next check returns it.
    violation: Option<String>,
}

struct Clock {
    is_right: bool,
    /// Whether the node was started after the run began, so that it may lead before its clock is compared with others.
    started_late: bool,
}

impl Invariant for LogTimeIsRight {
    fn name(&self) -> &'static str {
        "log_time_is_right"
    }

    fn on_notice(&mut self, notice: &Notice) {
        match *notice {
            Notice::ReadReplica { id } => {
                self.clocks.remove(&id);
                self.read_replicas.insert(id);
            }
            Notice::Binary(Binary { id, .. }) | Notice::Clock { id, .. } if self.read_replicas.contains(&id) => return,
            Notice::Binary(Binary { at_ns, id, version_max: Some(_) }) => {
                let clock = self.clocks.entry(id).or_insert(Clock { is_right: true, started_late: false });
                if at_ns > 0 {
                    clock.started_late = true;
                }
            }
            Notice::Clock { id, is_right } => {
                let clock = self.clocks.get_mut(&id).expect("its binary was started before");
                clock.is_right = is_right;
            }
            Notice::MemberChangesBegin => self.voters_vary = true,
            Notice::Written { invoked_ns, answered_ns, timestamp } => {
                self.check_write(invoked_ns, answered_ns, timestamp);
                return;
            }
            _ => return,
        }

        // The notice has changed the clocks or the voters.
        if self.may_wrong_clocks_prevail() {
            self.is_disabled = true;
        }
    }

    fn check(&mut self, _observation: &Observation) -> Option<String> {
        self.violation.take()
    }
}

impl LogTimeIsRight {
    /// Checks that the log time of a write lies between the start and the end of its call, give or take the bound.
    fn check_write(&mut self, invoked_ns: u64, answered_ns: u64, timestamp: u64) {
        let earliest = EPOCH_NS + invoked_ns - BOUND_NS;
        let latest = EPOCH_NS + answered_ns + BOUND_NS;
        if self.is_disabled || (earliest..=latest).contains(&timestamp) {
            return;
        }

        let off_ns = i128::from(timestamp) - i128::from(EPOCH_NS + answered_ns);
        let off_seconds = off_ns as f64 / 1e9;
        self.violation = Some(format!("a write has a log time {off_seconds:.3} s from that of its response"));
    }

    /// Returns whether the clocks that are wrong now can move log time in a correct cluster.
    fn may_wrong_clocks_prevail(&self) -> bool {
        let wrong_clocks: Vec<&Clock> = self.clocks.values().filter(|clock| !clock.is_right).collect();
        let are_half_or_more = wrong_clocks.len() * 2 >= self.clocks.len();
        let may_lead_uncompared = wrong_clocks.iter().any(|clock| clock.started_late);
        let may_be_voters_majority = self.voters_vary && !wrong_clocks.is_empty();
        are_half_or_more || may_lead_uncompared || may_be_voters_majority
    }
}

#[cfg(test)]
mod tests {
    use jangbu_proto::cluster::v1::StatusReply;

    use super::*;
    use crate::time::NS_PER_SECOND;

    fn started(at_ns: u64, id: u64) -> Notice {
        Notice::Binary(Binary { at_ns, id, version_max: Some(1) })
    }

    /// Returns whether a write at second 10 whose log time is off by `off_ns` is a violation, after these events in a
    /// cluster of three.
    fn is_violation(events: &[Notice], off_ns: i64) -> bool {
        let mut invariant = LogTimeIsRight::default();
        for id in 1..=3 {
            invariant.on_notice(&started(0, id));
        }
        for event in events {
            invariant.on_notice(event);
        }

        let written = Notice::Written {
            invoked_ns: 10 * NS_PER_SECOND,
            answered_ns: 10 * NS_PER_SECOND,
            timestamp: (EPOCH_NS + 10 * NS_PER_SECOND).saturating_add_signed(off_ns),
        };
        invariant.on_notice(&written);
        invariant.check(&Observation { at_ns: 0, node: 0, incarnation: 0, status: StatusReply::default() }).is_some()
    }

    #[test]
    fn only_a_majority_of_wrong_clocks_permits_wrong_log_time() {
        let wrong = |id| Notice::Clock { id, is_right: false };
        for off_ns in [2 * NS_PER_SECOND as i64, -2 * NS_PER_SECOND as i64] {
            assert!(is_violation(&[], off_ns));
            assert!(is_violation(&[wrong(1)], off_ns));
            assert!(
                is_violation(&[wrong(1), Notice::Clock { id: 1, is_right: true }, wrong(2)], off_ns),
                "never two at once"
            );
            assert!(!is_violation(&[wrong(1), wrong(2)], off_ns));
            assert!(
                !is_violation(&[wrong(1), started(NS_PER_SECOND, 1)], off_ns),
                "it may lead before the clocks are compared"
            );
            assert!(is_violation(&[wrong(1), started(NS_PER_SECOND, 2)], off_ns));
        }
        assert!(!is_violation(&[], NS_PER_SECOND as i64), "within the bound");
    }
}
