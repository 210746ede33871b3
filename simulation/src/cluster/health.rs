//! Notes which majorities of the nodes are healthy and connected, by the cluster's own records of its faults.
//!
//! A node is healthy while it runs and is not about to stop, its CPU and disk work as usual, and its clock is right.
//! Two nodes are connected while messages pass between them both ways, at the usual pace and of any size. During a
//! replacement or an interrupted growth there is no such majority. While another promotion or removal is in flight or
//! in doubt, a majority counts only if all voters are healthy and connected.
//!
//! Not here: what such a majority must achieve (`invariants/payments_go_on.rs`).

use super::{Cluster, hosts::NodeState, revert::Revert, settings::Setting};
use crate::{disk::DiskFaults, invariants::payments_go_on::Healthy, recorder::Phase};

/// Simulated time between two looks.
const EVERY_MS: u64 = 10;

impl Cluster<'_> {
    pub(super) fn note_health(&mut self, now_ms: u64) {
        if !now_ms.is_multiple_of(EVERY_MS) {
            return;
        }
        let now_ns = now_ms * 1_000_000;
        let can_pay = self.recorder.phase() == Phase::Load && !self.is_replacing() && !self.is_growth_interrupted();
        let healthy = if can_pay { self.healthy_majorities(now_ns) } else { Vec::new() };
        let mut data = self.recorder.data();
        self.healthy_since.retain(|majority, from_ns| {
            let goes_on = healthy.contains(majority);
            if !goes_on {
                data.healthy.push(Healthy { from_ns: *from_ns, to_ns: now_ns });
            }
            goes_on
        });
        for majority in healthy {
            self.healthy_since.entry(majority).or_insert(now_ns);
        }
    }

    /// The smallest majorities. Bit i is set: node i belongs to it.
    pub(super) fn healthy_majorities(&self, now_ns: u64) -> Vec<u32> {
        let members = self.members.borrow();
        let quorum = members.len() as u32 / 2 + 1;
        let healthy: Vec<usize> = members.iter().copied().filter(|place| self.is_healthy(*place, now_ns)).collect();
        let mut reached = vec![0u32; self.nodes.len()];
        for &a in &healthy {
            reached[a] |= 1 << a;
            for &b in healthy.iter().filter(|b| **b < a && self.are_connected(a, **b)) {
                reached[a] |= 1 << b;
                reached[b] |= 1 << a;
            }
        }
        let is_whole =
            |set: &u32| (0..reached.len()).all(|place| set >> place & 1 == 0 || reached[place] & set == *set);
        // A change with an unknown outcome may have made any of the voters necessary.
        let needs_all = self.recorder.data().member_changes.voters_may_change;
        let all_voters: u32 = members.iter().map(|place| 1u32 << *place).sum();
        if needs_all && !is_whole(&all_voters) {
            return Vec::new();
        }
        // Each founding node has a customer in its data centre. All other callers may be cut off from a majority.
        let has_customer = |set: &u32| (0..self.plan.nodes).any(|place| set >> place & 1 == 1);
        (1u32..1 << reached.len())
            .filter(|set| set.count_ones() == quorum)
            .filter(is_whole)
            .filter(has_customer)
            .collect()
    }

    fn is_healthy(&self, place: usize, now_ns: u64) -> bool {
        let node = &self.nodes[place];
        let runs = node.state == NodeState::Up && node.stop_requested_ms.is_none() && !node.lost;
        // The load of a crowd is made for its CPUs: payments must go on.
        let keeps_up = !node.cpu.is_slow() || self.plan.crowd.is_some();
        runs && keeps_up
            && node.disk.faults() == DiskFaults::default()
            && node.pace.is_usual(now_ns)
            && node.clock.is_right(now_ns)
    }

    fn are_connected(&self, a: usize, b: usize) -> bool {
        let (a, b) = (&self.nodes[a].name, &self.nodes[b].name);
        let is_impaired = self.active_faults.iter().any(|fault| match &fault.revert {
            Revert::Setting(Setting::SlowLink { a: from, b: to, .. } | Setting::Loss { a: from, b: to, .. }) => {
                [(a, b), (b, a)].contains(&(from, to))
            }
            Revert::Setting(Setting::LargeLost { host } | Setting::Firewall { host }) => [a, b].contains(&host),
            _ => false,
        });
        !is_impaired && self.links.is_open(a, b)
    }
}
