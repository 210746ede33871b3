//! Reports the faults that don't happen as the plan says, for reasons that show only during the run.
//!
//! Not here: faults that can never happen, which are refused before the run (`plan/validate.rs`).

use super::{Cluster, DEPOSITION_VOTERS_MIN, NodeBits, has_node, revert::Revert};
use crate::{
    marks,
    plan::{Kind, Target, file},
    recorder::SKIPPED,
};

impl Cluster<'_> {
    pub(super) fn report_skipped(&self, fault: &str, reason: &str) {
        self.recorder.line("faults", SKIPPED, format!("{fault}: {reason}"));
    }

    /// Reports a fault that is about to be injected, if it will miss its target.
    pub(super) fn report_obstacle(&self, kind: &Kind) {
        let has_equal_ends =
            kind.link_ends().is_some_and(|[first, second]| self.index_of_target(first) == self.index_of_target(second));
        let has_lost_node = self.replacements_count > 0 || self.nodes.iter().any(|node| node.lost);
        let names_absent_node = self.names_absent_node(kind);

        let reason = match kind {
            Kind::BitRot { .. } | Kind::RotAlive { .. } | Kind::Wipe { .. } if self.is_replacing() => {
                "a node was being replaced"
            }
            Kind::Replace { .. } if has_lost_node => "a node was lost or replaced already",
            Kind::LeaderDeposed if self.members.borrow().len() < DEPOSITION_VOTERS_MIN => {
                "the cluster had fewer than three voters"
            }
            Kind::Partition { first } if !self.are_members(*first) => "a node in `first` was not a member",
            _ if has_equal_ends => "both ends were the same node",
            _ if names_absent_node => "its node was not a member, so another was struck",
            _ => return,
        };
        self.report_skipped(kind.name(), reason);
    }

    /// Returns whether each node whose bit is set is a voter or a read replica.
    fn are_members(&self, set: NodeBits) -> bool {
        let members = self.members_and_read_replicas();
        let mut node_indexes = (0..NodeBits::BITS as usize).filter(|node_index| has_node(set, *node_index));
        node_indexes.all(|node_index| members.contains(&node_index))
    }

    /// Returns whether a fault names a node that is not a member now. The targets are looked for among the fault's
    /// serialized fields, so that each kind of fault is covered.
    fn names_absent_node(&self, kind: &Kind) -> bool {
        file::kind_fields(kind).into_values().any(|value| match serde_json::from_value::<Target>(value) {
            Ok(Target::Node(index)) => self.index_of_target(Target::Node(index)) != index,
            _ => false,
        })
    }

    /// Reports the faults that still wait for something at the end of the load.
    pub(super) fn report_unfinished_faults(&self) {
        let traps_count = self.faults_injected.get("crash-at-step").copied().unwrap_or(0);
        let sprung_count = self.recorder.data().marks.get(marks::CRASH_AT_DURABILITY_POINT.name).copied().unwrap_or(0);
        for _ in sprung_count..traps_count {
            self.report_skipped("crash-at-step", "the node didn't reach the step");
        }

        // A plan has at most one such fault. Its growth and its cut are recorded separately.
        let growth = "leader-deposed-growing";
        let parts_count = self.recorder.data().faults.iter().filter(|injected| injected.kind == growth).count();
        if parts_count == 1 {
            self.report_skipped(growth, "the growth didn't reach its stage during the load");
        }

        for active in self.active_faults.iter().filter(|active| matches!(active.revert, Revert::Then(_))) {
            let fault = self.recorder.data().faults[active.fault].kind;
            self.report_skipped(fault, "the load ended before one of its steps");
        }
    }
}
