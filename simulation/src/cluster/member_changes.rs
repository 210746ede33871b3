//! Starts, stops and cuts off hosts for the actors that create the cluster and change its members.

use std::collections::BTreeSet;

use openraft::EntryPayload;

use super::{Cluster, hosts::durable_log, revert::FollowUp};
use crate::{
    actors::member_changes::second_peer_address,
    links::Link,
    marks,
    plan::{Fault, Kind, Survival, Target},
    recorder::HostAction,
};

impl Cluster<'_> {
    /// Performs the actions that the operator has requested since the last step.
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
                let node_index = self.start_new_node(format!("with an empty disk and the id {id}"));
                self.nodes[node_index].config.borrow_mut().node_id = id;
                self.recorder.data().member_changes.unwatched.insert(node_index);
            }
            HostAction::Kill { node, after_ms, for_ms } => {
                self.begin_fault("kill", now_ms + after_ms, for_ms);
                self.note_affected(&[node]);
                self.schedule(now_ms + after_ms, FollowUp::Kill { node_index: node, for_ms });
            }
            HostAction::PowerOff { node, for_ms } => {
                self.inject(
                    &Fault { at_ms: now_ms, for_ms, kind: Kind::PowerOff { node: Target::Node(node) } },
                    now_ms,
                );
            }
            HostAction::CutOff { node, for_ms } => {
                self.begin_fault("partition", now_ms, for_ms);
                self.cut_off_until(node, now_ms + for_ms);
            }
            HostAction::Move(node_index) => {
                // The node must restart to advertise its new address.
                self.nodes[node_index].config.borrow_mut().advertise.peer = Some(second_peer_address(node_index));
                self.begin_fault("kill", now_ms, 1);
                self.kill_until(node_index, now_ms + 1);
            }
            HostAction::SwitchOff(node_index) => self.switch_off(node_index),
            HostAction::ReadVoters { node, after_index } => {
                let voters = self.logged_voters(node, after_index).unwrap_or_default();
                self.recorder.data().member_changes.logged_voters = voters;
            }
        }
    }

    /// Adds a node, which reads its configuration at the next step.
    fn start_new_node(&mut self, how: String) -> usize {
        let node_index = self.add_node();
        self.recorder.line(&self.nodes[node_index].name, "start", how);
        node_index
    }

    pub(super) fn kill_until(&mut self, node_index: usize, until_ms: u64) {
        let revert = self.take_down(node_index, Survival::All);
        self.revert_at(until_ms, revert);
    }

    /// Cuts a node off from all other nodes. Its callers still reach it.
    fn cut_off_until(&mut self, node_index: usize, until_ms: u64) {
        let own = self.nodes[node_index].name.clone();
        self.set_fault_description(&[node_index], format!("{own} is cut off from all other nodes"));

        let peers = self.nodes.iter().filter(|node| node.name != own);
        let links = Vec::from_iter(peers.map(|peer| Link::new(&own, &peer.name)));
        let revert = self.cut_both_ways(&links);
        self.links.apply(&self.sim);
        self.revert_at(until_ms, revert);
    }

    /// Returns the voters of the newest membership entry after `after_index` in a node's durable log. A joint
    /// configuration has two sets.
    fn logged_voters(&self, node_index: usize, after_index: u64) -> Option<Vec<BTreeSet<u64>>> {
        let Ok(Some(log)) = durable_log(&self.nodes[node_index]) else { return None };
        let new_entries = log.entries.iter().filter(|entry| entry.log_id.index > after_index);
        new_entries.rev().find_map(|entry| match &entry.payload {
            EntryPayload::Membership(membership) => Some(membership.get_joint_config().clone()),
            _ => None,
        })
    }

    /// Switches off a node that considers itself removed. The operator checks that it was.
    pub(super) fn end_as_removed(&mut self, node_index: usize) {
        self.recorder.mark(&marks::REMOVED_ENDED);
        self.recorder.data().member_changes.ended_as_removed.push(node_index);
        self.switch_off(node_index);
    }

    /// Stops a node for good, and stops watching its status.
    fn switch_off(&mut self, node_index: usize) {
        self.recorder.data().observations.remove(&node_index);
        self.recorder.data().member_changes.unwatched.insert(node_index);
        self.stop(node_index, Survival::All);
        self.nodes[node_index].replaced = true;
    }
}
