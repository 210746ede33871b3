//! While a majority's clocks are right, log time is. So no pending transfer ends before its timeout, less twice the
//! bound.
//!
//! Two things can move log time all the same (decision 0022): a majority of wrong clocks, and a node that starts with a
//! wrong clock and leads before the clocks are compared. After either, the rest of the run decides nothing here.

use std::collections::{BTreeMap, BTreeSet};

use super::{Binary, Invariant, Notice};
use crate::time::EPOCH_NS;

/// `limits.clock_skew_ms_max`, within which a clock is confirmed; a quarter of it, the error of the comparison; and
/// what a right clock may be off here.
const BOUND_NS: u64 = 1_500_000_000;

#[derive(Default)]
pub(super) struct LogTimeIsRight {
    /// By node id.
    clocks: BTreeMap<u64, Clock>,
    /// The ids of the read replicas, whose clocks count for no majority.
    read_replicas: BTreeSet<u64>,
    undecided: bool,
    /// Whether the voters change arbitrarily, so that any wrong clock may be that of a majority.
    voters_vary: bool,
    wrong: Option<String>,
}

struct Clock {
    is_right: bool,
    /// Its binary was started while the cluster was at work, and perhaps not yet compared with others.
    started_late: bool,
}

impl Invariant for LogTimeIsRight {
    fn name(&self) -> &'static str {
        "log_time_is_right"
    }

    fn hear(&mut self, notice: &Notice) {
        match *notice {
            Notice::ReadReplica { id } => {
                self.clocks.remove(&id);
                self.read_replicas.insert(id);
            }
            Notice::Binary(Binary { id, .. }) | Notice::Clock { id, .. } if self.read_replicas.contains(&id) => return,
            Notice::Binary(Binary { at_ns, id, knows: Some(_) }) => {
                let clock = self.clocks.entry(id).or_insert(Clock { is_right: true, started_late: false });
                clock.started_late |= at_ns > 0;
            }
            Notice::Clock { id, is_right } => {
                self.clocks.get_mut(&id).expect("its binary was started before").is_right = is_right;
            }
            Notice::MemberChangesBegin => self.voters_vary = true,
            Notice::Written { invoked_ns, answered_ns, timestamp } => {
                let range = EPOCH_NS + invoked_ns - BOUND_NS..=EPOCH_NS + answered_ns + BOUND_NS;
                if !self.undecided && !range.contains(&timestamp) {
                    let off_ns = i128::from(timestamp) - i128::from(EPOCH_NS + answered_ns);
                    self.wrong =
                        Some(format!("a write has a log time {:.3} s from that of its response", off_ns as f64 / 1e9));
                }
                return;
            }
            _ => return,
        }
        let wrong = || self.clocks.values().filter(|clock| !clock.is_right);
        self.undecided |= wrong().count() * 2 >= self.clocks.len() || wrong().any(|clock| clock.started_late);
        self.undecided |= self.voters_vary && wrong().next().is_some();
    }

    fn check(&mut self, _: &super::Observation) -> Option<String> {
        self.wrong.take()
    }
}

#[cfg(test)]
mod tests {
    use jangbu_proto::cluster::v1::StatusReply;

    use super::*;
    use crate::invariants::Observation;

    const SECOND: u64 = 1_000_000_000;

    fn started(at_ns: u64, id: u64) -> Notice {
        Notice::Binary(Binary { at_ns, id, knows: Some(1) })
    }

    /// Whether a write at second 10 whose log time is off by so much is noticed, after these events in a cluster of
    /// three.
    fn notices(events: &[Notice], off_ns: i64) -> bool {
        let mut invariant = LogTimeIsRight::default();
        let written = Notice::Written {
            invoked_ns: 10 * SECOND,
            answered_ns: 10 * SECOND,
            timestamp: (EPOCH_NS + 10 * SECOND).saturating_add_signed(off_ns),
        };
        let founding = (1..=3).map(|id| started(0, id));
        founding.chain(events.iter().cloned()).chain([written]).for_each(|notice| invariant.hear(&notice));
        invariant.check(&Observation { at_ns: 0, node: 0, life: 0, status: StatusReply::default() }).is_some()
    }

    #[test]
    fn only_a_majority_of_wrong_clocks_permits_wrong_log_time() {
        let wrong = |id| Notice::Clock { id, is_right: false };
        for off_ns in [2 * SECOND as i64, -2 * SECOND as i64] {
            assert!(notices(&[], off_ns));
            assert!(notices(&[wrong(1)], off_ns));
            assert!(
                notices(&[wrong(1), Notice::Clock { id: 1, is_right: true }, wrong(2)], off_ns),
                "never two at once"
            );
            assert!(!notices(&[wrong(1), wrong(2)], off_ns));
            assert!(!notices(&[wrong(1), started(SECOND, 1)], off_ns), "it may lead before the clocks are compared");
            assert!(notices(&[wrong(1), started(SECOND, 2)], off_ns));
        }
        assert!(!notices(&[], SECOND as i64), "within the bound");
    }
}
