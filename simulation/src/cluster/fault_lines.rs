//! Says in the trace which nodes a fault struck, and when the fault ends.
//!
//! A fault is described at the end of the step in which it begins. Its nodes are those that its targets resolved to,
//! and those that its reverts name. Its text comes from [`KINDS`], unless its effect calls `set_fault_description`.

use super::{
    Cluster,
    places::Site,
    revert::{FollowUp, Revert},
};
use crate::{
    injected_fault::InjectedFault,
    plan::{DataCenter, KINDS},
    time::NS_PER_MS,
};

/// These faults are single events, so the trace gives them neither a duration nor an end.
const SINGLE_EVENTS: &[&str] = &[
    "clock-jump",
    "crash-at-step",
    "finalize",
    "grow",
    "move-leader",
    "replace",
    "snapshot",
    "snapshot-older",
    "wrong-digest",
];

/// What the trace has said about the faults in `RunData::faults`.
#[derive(Default)]
pub(super) struct FaultLines {
    /// How many faults have their first line.
    begun_count: usize,
    /// The indexes of the faults that have yet to get their last line.
    lasting: Vec<usize>,
}

impl Cluster<'_> {
    /// Notes that the current fault strikes these nodes. Does nothing if that fault has its text already.
    pub(super) fn note_affected(&self, node_indexes: &[usize]) {
        let mut data = self.recorder.data();
        let Some(injected) = data.faults.get_mut(self.current_fault) else { return };
        if !injected.text.is_empty() {
            return;
        }
        for node_index in node_indexes {
            if !injected.nodes.contains(node_index) {
                injected.nodes.push(*node_index);
            }
        }
    }

    /// Notes the nodes that a fault strikes without having them as its target.
    pub(super) fn note_affected_by(&self, revert: &Revert) {
        match revert {
            Revert::Up(node_indexes) | Revert::JumpClocks { node_indexes, .. } => self.note_affected(node_indexes),
            Revert::Then(next) => {
                if let FollowUp::Clog { node_index, .. }
                | FollowUp::Restart { node_index }
                | FollowUp::Install { node_index, .. } = **next
                {
                    self.note_affected(&[node_index]);
                }
            }
            _ => {}
        }
    }

    /// Sets the nodes and the text of the current fault.
    pub(super) fn set_fault_description(&self, node_indexes: &[usize], text: String) {
        let mut data = self.recorder.data();
        let injected = &mut data.faults[self.current_fault];
        injected.nodes = node_indexes.to_vec();
        injected.text = text;
    }

    /// Notes the data centres whose callers the current fault separates.
    pub(super) fn note_sides(&self, cut_off: &[DataCenter], other_side: &[DataCenter]) {
        let mut data = self.recorder.data();
        let injected = &mut data.faults[self.current_fault];
        injected.cut_off = cut_off.to_vec();
        injected.other_side = other_side.to_vec();
    }

    /// Lists these nodes and the callers in these data centres, as in "n1, n4, c0".
    pub(super) fn list_names(&self, node_indexes: &[usize], data_centers: &[DataCenter]) -> String {
        let mut names = Vec::from_iter(node_indexes.iter().map(|node_index| self.nodes[*node_index].name.as_str()));
        for data_center in data_centers {
            if let Some(host) = self.shared_hosts.get(&Site::In(*data_center)) {
                names.extend(host.actors.iter().map(String::as_str));
            }
        }
        names.join(", ")
    }

    /// Writes a line for each fault that has begun or ended in this step.
    pub(super) fn trace_faults(&mut self, now_ms: u64) {
        let faults_count = self.recorder.data().faults.len();
        for index in self.fault_lines.begun_count..faults_count {
            self.trace_beginning(index);
        }
        self.fault_lines.begun_count = faults_count;

        for index in std::mem::take(&mut self.fault_lines.lasting) {
            let is_over = self.recorder.data().faults[index].to_ns <= now_ms * NS_PER_MS;
            if is_over {
                let injected = self.recorder.data().faults[index].clone();
                self.recorder.line("faults", "over", format!("{} ends ({})", injected.kind, injected.text));
            } else {
                self.fault_lines.lasting.push(index);
            }
        }
    }

    /// Writes the first line of a fault. A fault with a duration is noted, so that it gets a last line too.
    fn trace_beginning(&mut self, index: usize) {
        let mut injected = self.recorder.data().faults[index].clone();
        if injected.text.is_empty() {
            injected.text = self.general_text(&injected);
            self.recorder.data().faults[index] = injected.clone();
        }

        let for_ms = (injected.to_ns - injected.from_ns) / NS_PER_MS;
        if for_ms == 0 || SINGLE_EVENTS.contains(&injected.kind) {
            self.recorder.line("faults", injected.kind, injected.text);
        } else {
            self.recorder.line("faults", injected.kind, format!("{}, for {for_ms} ms", injected.text));
            self.fault_lines.lasting.push(index);
        }
    }

    /// Returns the text of a fault that has none of its own: its nodes, and the description of its kind.
    fn general_text(&self, injected: &InjectedFault) -> String {
        let kind = KINDS.iter().find(|kind| kind.name == injected.kind);
        let about = kind.map_or(injected.kind, |kind| kind.about);
        if injected.nodes.is_empty() {
            return about.to_owned();
        }
        let locate =
            |node_index: &usize| format!("{} in {}", self.nodes[*node_index].name, DataCenter::of_node(*node_index));
        let nodes = Vec::from_iter(injected.nodes.iter().map(locate));
        format!("{}: {about}", nodes.join(", "))
    }
}
