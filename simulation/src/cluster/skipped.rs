//! Reports the faults that don't happen as the plan says, for reasons that show only during the run.
//!
//! A fault that has an obstacle is never injected. A fault that waits for a trigger counts as skipped until
//! `Recorder::confirm_fault` is called. Neither appears in the timeline.
//!
//! Not here: faults that can never happen, which are refused before the run (`plan/validate.rs`).

use super::{Cluster, DEPOSITION_VOTERS_MIN, NodeBits, has_node, revert::Revert};
use crate::{
    plan::{Kind, Target, file},
    recorder::SKIPPED,
};

/// Returns the reason to report if a fault's trigger never comes, or `None` if the fault takes effect immediately.
pub(super) fn reason_until_triggered(kind: &Kind) -> Option<&'static str> {
    match kind {
        Kind::CrashAtStep { .. } => Some("the node didn't reach the step"),
        Kind::Damage(damage) if damage.damage.is_lasting() => Some("its node didn't stop during the load"),
        Kind::TornLog { .. } => Some("no node crashed"),
        Kind::LeaderDeposedGrowing { .. } => Some("the growth didn't reach its stage during the load"),
        Kind::SnapshotCut { .. } | Kind::SnapshotDamaged | Kind::SnapshotForeign => {
            Some("no snapshot transfer got that far")
        }
        Kind::DiskRestored { .. } => Some("its node was not a follower, or a node was lost"),
        Kind::DiskRolledBack { .. } => Some("a voter had recorded no later position, or a node was lost or added"),
        Kind::Snapshot { .. } | Kind::MoveLeader | Kind::Finalize => Some("the operator's command failed"),
        _ => None,
    }
}

impl Cluster<'_> {
    /// Adds a line to the trace about a fault that was skipped in whole or in part.
    pub(super) fn report_skipped(&self, fault: &str, reason: &str) {
        self.recorder.line("faults", SKIPPED, format!("{fault}: {reason}"));
    }

    /// Notes that the current fault has not happened.
    pub(super) fn skip_current_fault(&self, reason: &'static str) {
        self.recorder.data().faults[self.current_fault].skip_reason = Some(reason);
    }

    /// Returns why a fault can't be injected now, if it can't.
    pub(super) fn obstacle_to(&self, kind: &Kind) -> Option<&'static str> {
        let has_equal_ends =
            kind.link_ends().is_some_and(|[first, second]| self.index_of_target(first) == self.index_of_target(second));
        let is_damaged = |member: &usize| self.nodes[*member].lost || self.nodes[*member].is_damaged();
        let has_damaged_member = self.members.borrow().iter().any(is_damaged);
        let is_affordable = |node: &Target| self.can_afford_to_lose(self.index_of_target(*node));

        match kind {
            Kind::Wipe { node } | Kind::Replace { node } if !is_affordable(node) => {
                Some("another node was damaged, lost or joining")
            }
            Kind::WrongDigest { .. } if self.nodes.iter().any(|node| node.divergence.is_some()) => {
                Some("a node still had a wrong digest")
            }
            Kind::LeaderDeposedGrowing { .. } if self.is_changing_members() || has_damaged_member => {
                Some("a node was damaged, lost or joining")
            }
            Kind::LeaderDeposed | Kind::GradualPartition(_) if self.members.borrow().len() < DEPOSITION_VOTERS_MIN => {
                Some("the cluster had fewer than three voters")
            }
            _ if has_equal_ends => Some("both ends were the same node"),
            _ => None,
        }
    }

    /// Reports a fault that is about to strike other nodes than the plan names.
    pub(super) fn report_wrong_target(&self, kind: &Kind) {
        let reason = match kind {
            Kind::Partition { first } if !self.are_members(*first) => "a node in `first` was not a member",
            _ if self.names_absent_node(kind) => "its node was not a member, so another was struck",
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

    /// Reports the faults that were injected, but have not happened by the end of the run.
    pub(super) fn report_skipped_faults(&mut self) {
        let faults = self.recorder.data().faults.clone();
        for fault in faults {
            let Some(reason) = fault.skip_reason else { continue };
            self.report_skipped(fault.kind, reason);
            self.faults_injected.entry(fault.kind).and_modify(|count| *count -= 1);
        }
        self.faults_injected.retain(|_, count| *count > 0);
    }

    /// Reports the faults that have further steps at the end of the load.
    pub(super) fn report_unfinished_faults(&self) {
        for active in self.active_faults.iter().filter(|active| matches!(active.revert, Revert::Then(_))) {
            let fault = self.recorder.data().faults[active.fault].kind;
            self.report_skipped(fault, "the load ended before one of its steps");
        }
    }
}
