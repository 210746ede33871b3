//! Starts, stops and cuts off hosts for the operator who changes the members (`actors/member_changes.rs`).

use std::collections::BTreeSet;

use openraft::EntryPayload;

use super::{
    Cluster,
    hosts::{OLDER, durable_log},
    revert::{FollowUp, Revert},
};
use crate::{
    actors::member_changes::{HostAction, second_peer_address},
    marks,
    plan::Survival,
};

impl Cluster<'_> {
    pub(super) fn perform_host_actions(&mut self, now_ms: u64) {
        let actions = std::mem::take(&mut self.recorder.data().member_changes.actions);
        for action in actions {
            self.perform_host_action(action, now_ms);
        }
    }

    fn perform_host_action(&mut self, action: HostAction, now_ms: u64) {
        match action {
            HostAction::StartSpare => {
                self.start_new_node("as a spare node".into());
            }
            HostAction::StartWithId(id) => {
                let place = self.start_new_node(format!("with an empty disk and the id {id}"));
                self.nodes[place].config.borrow_mut().node_id = id;
                self.recorder.data().member_changes.unwatched.insert(place);
            }
            HostAction::StartOlderBinary => {
                let place = self.start_new_node("as a binary that is too old for the cluster".into());
                self.nodes[place].install_binary(OLDER);
                self.recorder.data().member_changes.unwatched.insert(place);
            }
            HostAction::Kill { node, after_ms, for_ms } => {
                self.begin_fault("kill", now_ms + after_ms, for_ms);
                self.note_struck(&[node]);
                self.later(now_ms + after_ms, FollowUp::Kill { place: node, for_ms });
            }
            HostAction::CutOff { node, for_ms } => {
                self.begin_fault("partition", now_ms, for_ms);
                self.cut_off_until(node, now_ms + for_ms);
            }
            HostAction::Move(place) => {
                self.nodes[place].config.borrow_mut().advertise.peer = Some(second_peer_address(place));
                self.begin_fault("kill", now_ms, 1);
                self.kill_until(place, now_ms + 1);
            }
            HostAction::SwitchOff(place) => self.switch_off(place),
            HostAction::ReadVoters { node, after_index } => {
                let voters = self.logged_voters(node, after_index).unwrap_or_default();
                self.recorder.data().member_changes.logged_voters = voters;
            }
        }
    }

    /// Adds a node, which reads its configuration at the next step.
    fn start_new_node(&mut self, how: String) -> usize {
        let place = self.add_node();
        self.recorder.line(&self.nodes[place].name, "start", how);
        place
    }

    pub(super) fn kill_until(&mut self, place: usize, until_ms: u64) {
        let revert = self.take_down(place, Survival::All);
        self.revert_at(until_ms, revert);
    }

    fn cut_off_until(&mut self, place: usize, until_ms: u64) {
        let own = self.nodes[place].name.clone();
        self.describe_fault(&[place], format!("{own} is cut off from all other nodes"));
        let mut links = Vec::new();
        for peer in self.nodes.iter().filter(|node| node.name != own) {
            links.push((own.clone(), peer.name.clone()));
            links.push((peer.name.clone(), own.clone()));
        }
        for (from, to) in &links {
            self.links.cut(from, to);
        }
        self.links.apply(&self.sim);
        self.revert_at(until_ms, Revert::Links(links));
    }

    fn logged_voters(&self, place: usize, after_index: u64) -> Option<Vec<BTreeSet<u64>>> {
        let log = durable_log(&self.nodes[place]).ok()??;
        let new_entries = log.entries.iter().filter(|entry| entry.log_id.index > after_index);
        new_entries.rev().find_map(|entry| match &entry.payload {
            EntryPayload::Membership(membership) => Some(membership.get_joint_config().clone()),
            _ => None,
        })
    }

    /// Switches off a node that considers itself removed. The operator checks that it was.
    pub(super) fn end_as_removed(&mut self, place: usize) {
        self.recorder.mark(&marks::REMOVED_ENDED);
        self.recorder.data().member_changes.ended_as_removed.push(place);
        self.switch_off(place);
    }

    fn switch_off(&mut self, place: usize) {
        self.recorder.data().observations.remove(&place);
        self.recorder.data().member_changes.unwatched.insert(place);
        self.stop(place, Survival::All);
        self.nodes[place].replaced = true;
    }
}
