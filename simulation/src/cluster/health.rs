//! Notes which majorities of the nodes are healthy and connected, by the cluster's own records of its faults.
//!
//! A node is healthy while it runs and is not about to stop, its state is intact, its CPU and disk work as usual, and
//! its clock is right.
//!
//! Two nodes are connected while messages pass between them both ways, at the usual pace and of any size. During a
//! replacement or an interrupted growth there is no such majority. While another promotion or removal is in flight or
//! in doubt, a majority counts only if all voters are healthy and connected.
//!
//! Not here: what such a majority must achieve (`invariants/payments_go_on.rs`).

use super::{Cluster, NodeBits, NodeState, has_node, node_bit, revert::Revert, settings::Setting};
use crate::{
    disk::DiskFaults,
    links::Link,
    recorder::{HealthyPeriod, Phase},
    time::NS_PER_MS,
};

/// The simulated time between two checks of the majorities.
const EVERY_MS: u64 = 10;

impl Cluster<'_> {
    /// Begins a period for each majority that has become healthy, and records the period of each that no longer is.
    pub(super) fn note_health(&mut self, now_ms: u64) {
        if !now_ms.is_multiple_of(EVERY_MS) {
            return;
        }
        self.check_anchors(now_ms);
        let now_ns = now_ms * NS_PER_MS;
        let can_pay = self.recorder.phase() == Phase::Load && !self.is_replacing() && !self.is_growth_interrupted();
        let healthy = if can_pay { self.healthy_majorities(now_ns) } else { Vec::new() };

        for (majority, from_ns) in std::mem::take(&mut self.healthy_since) {
            if healthy.contains(&majority) {
                self.healthy_since.insert(majority, from_ns);
            } else {
                self.recorder.data().healthy_periods.push(HealthyPeriod { from_ns, to_ns: now_ns });
            }
        }
        for majority in healthy {
            self.healthy_since.entry(majority).or_insert(now_ns);
        }
    }

    /// Returns each set of exactly a quorum of members that are healthy and all connected with each other.
    pub(super) fn healthy_majorities(&self, now_ns: u64) -> Vec<NodeBits> {
        let members = self.members.borrow();
        let reachable = self.reachable_members(now_ns);

        // A change with an unknown outcome may have made any of the voters necessary.
        let needs_all = self.recorder.data().member_changes.voters_may_change;
        let all_voters: NodeBits = members.iter().copied().map(node_bit).sum();
        if needs_all && !is_fully_connected(all_voters, &reachable) {
            return Vec::new();
        }

        // Each initial member has a customer in its data centre. All other callers may be cut off from a majority.
        let nodes_with_customer: NodeBits = (0..self.plan.nodes).map(node_bit).sum();
        let all_nodes: NodeBits = (0..self.nodes.len()).map(node_bit).sum();
        let quorum = members.len() as u32 / 2 + 1;
        let mut majorities = Vec::new();
        for subset in 1..=all_nodes {
            let has_customer = subset & nodes_with_customer != 0;
            if subset.count_ones() == quorum && has_customer && is_fully_connected(subset, &reachable) {
                majorities.push(subset);
            }
        }
        majorities
    }

    /// Returns, by node index, the healthy members that each healthy member reaches, including itself. The set of any
    /// other node is empty.
    fn reachable_members(&self, now_ns: u64) -> Vec<NodeBits> {
        let mut healthy = self.members.borrow().clone();
        healthy.retain(|node_index| self.is_healthy(*node_index, now_ns));

        let mut reachable: Vec<NodeBits> = vec![0; self.nodes.len()];
        for (position, &member) in healthy.iter().enumerate() {
            reachable[member] |= node_bit(member);
            for &peer in &healthy[..position] {
                if self.are_connected(member, peer) {
                    reachable[member] |= node_bit(peer);
                    reachable[peer] |= node_bit(member);
                }
            }
        }
        reachable
    }

    pub(super) fn is_healthy(&self, node_index: usize, now_ns: u64) -> bool {
        let node = &self.nodes[node_index];
        let runs = node.state == NodeState::Up && node.stop_requested_ms.is_none() && !node.lost;
        // The load of a crowd is made for its CPUs: payments must go on.
        let keeps_up = !node.cpu.is_slow() || self.plan.crowd.is_some();
        runs && keeps_up
            && !node.is_damaged()
            && !node.damage.is_replaying
            && node.divergence.is_none()
            && node.disk.faults() == DiskFaults::default()
            && node.delays.are_usual(now_ns)
            && node.clock.is_right(now_ns)
    }

    pub(super) fn are_connected(&self, member: usize, peer: usize) -> bool {
        let link = Link::new(&self.nodes[member].name, &self.nodes[peer].name);
        let is_impaired = self.active_faults.iter().any(|fault| match &fault.revert {
            Revert::Setting(Setting::Uplink { node_index, .. }) => [member, peer].contains(node_index),
            Revert::Setting(setting) => impairs(setting, &link),
            _ => false,
        });
        let is_blocked = self.nodes[member].wires.is_blocked(&link.to) || self.nodes[peer].wires.is_blocked(&link.from);
        !is_impaired && !is_blocked && self.links.is_open(&link)
    }
}

/// Returns whether each node of `set` reaches all nodes of `set`. `reachable` has the nodes that each node reaches.
fn is_fully_connected(set: NodeBits, reachable: &[NodeBits]) -> bool {
    let mut node_indexes = (0..reachable.len()).filter(|node_index| has_node(set, *node_index));
    node_indexes.all(|node_index| reachable[node_index] & set == set)
}

/// Returns whether a setting delays or loses messages of a link, in either direction.
fn impairs(setting: &Setting, link: &Link) -> bool {
    match setting {
        Setting::SlowLink { link: impaired, .. } | Setting::Loss { link: impaired, .. } => {
            impaired.undirected() == link.undirected()
        }
        Setting::LargeLost { host } | Setting::Firewall { host } => *host == link.from || *host == link.to,
        Setting::Bandwidth { .. } => true,
        _ => false,
    }
}
