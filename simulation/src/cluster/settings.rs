//! The settings that faults change while they last, such as the delay of a disk.
//!
//! Invariants
//! * A setting has the value of the newest active fault that changes it, or else its default (`revert.rs`).
//!
//! Not here: cut and held links, which are counted (`links.rs`).

use std::time::Duration;

use jangbu_raft_store::blocking::Lane;

use super::{Cluster, NodeState};
use crate::{disk::DiskFaults, links::Link, plan::RoomFor, time::NS_PER_MS, wires::Wires};

/// A setting, with the value that one fault gives it.
pub(super) enum Setting {
    SlowDisk { node_index: usize, ms: u64 },
    SlowLane { node_index: usize, lane: Lane, ms: u64 },
    SlowSyncs { ms: u64 },
    Bandwidth { kbit_per_s: u64 },
    Uplink { node_index: usize, kbit_per_s: u64 },
    OneWayConnections { node_index: usize, accepts: bool },
    SlowNode { node_index: usize, ms: u64 },
    SlowCpu { node_index: usize, bytes_per_ms: u64 },
    BrokenDisk { node_index: usize, faults: DiskFaults },
    LowDisks { node_indexes: Vec<usize>, room_for: RoomFor },
    Drift { node_index: usize, ppm: i64 },
    SlowLink { link: Link, ms: u64 },
    Loss { link: Link, permille: u64 },
    Duplicate { host: String, percent: u64 },
    LargeLost { host: String },
    Firewall { host: String },
    Storm,
}

impl Cluster<'_> {
    pub(super) fn apply_setting(&mut self, setting: &Setting, now_ms: u64) {
        match setting {
            Setting::SlowDisk { node_index, ms } => self.nodes[*node_index].delays.slow_down(*ms),
            Setting::SlowLane { node_index, lane, ms } => self.nodes[*node_index].delays.delay_lane(*lane, *ms),
            Setting::SlowSyncs { ms } => self.delay_syncs(*ms),
            Setting::Bandwidth { kbit_per_s } => self.set_bandwidth(Some(*kbit_per_s)),
            Setting::Uplink { node_index, kbit_per_s } => self.nodes[*node_index].wires.set_uplink(Some(*kbit_per_s)),
            Setting::OneWayConnections { node_index, accepts } => {
                self.change_firewall(*node_index, *accepts, Wires::block)
            }
            Setting::SlowNode { node_index, ms } => {
                self.nodes[*node_index].delays.slow_down(*ms);
                self.set_added_delay_of(*node_index, Duration::from_millis(*ms));
            }
            Setting::SlowCpu { node_index, bytes_per_ms } => self.nodes[*node_index].cpu.set_speed(Some(*bytes_per_ms)),
            Setting::BrokenDisk { node_index, faults } => {
                let disk = &self.nodes[*node_index].disk;
                disk.set_faults(combine(disk.faults(), *faults));
            }
            Setting::LowDisks { node_indexes, room_for } => {
                for node_index in node_indexes {
                    self.nodes[*node_index].disk.set_low_space(Some(*room_for));
                }
            }
            Setting::Drift { node_index, ppm } => self.nodes[*node_index].clock.drift(*ppm, now_ms * NS_PER_MS),
            Setting::SlowLink { link, ms } => self.set_added_delay(link, Duration::from_millis(*ms)),
            Setting::Loss { link, permille } => self.set_loss(link, *permille),
            Setting::Duplicate { host, percent } => self.message_faults().duplicate(host, *percent),
            Setting::LargeLost { host } => self.message_faults().lose_large(host, true),
            Setting::Firewall { host } => self.message_faults().firewall(host, true),
            Setting::Storm => self.workload.borrow_mut().storm = true,
        }
    }

    fn delay_syncs(&self, ms: u64) {
        for node in &self.nodes {
            // A write and its sync are two pieces of work.
            node.delays.delay_lane(Lane::Log, ms.div_ceil(2));
        }
    }

    fn set_bandwidth(&self, kbit_per_s: Option<u64>) {
        for node in &self.nodes {
            node.wires.set_bandwidth(kbit_per_s);
        }
    }

    /// Blocks or unblocks the connections of a node: the outgoing ones if it still `accepts`, or else the incoming.
    fn change_firewall(&self, node_index: usize, accepts: bool, change: fn(&Wires, &str)) {
        let node = &self.nodes[node_index];
        for peer in &self.nodes {
            let (from, to) = if accepts { (node, peer) } else { (peer, node) };
            change(&from.wires, &to.name);
        }
    }

    /// Sets the share of its messages that a link loses.
    pub(super) fn set_loss(&mut self, link: &Link, permille: u64) {
        self.sim.set_link_fail_rate(link.from.as_str(), link.to.as_str(), permille as f64 / 1_000.0);
    }

    /// Gives a setting its default. The caller then applies the settings of the faults that are still active.
    pub(super) fn reset_setting(&mut self, setting: Setting, now_ms: u64) {
        match setting {
            Setting::SlowDisk { node_index, .. } => self.nodes[node_index].delays.slow_down(0),
            Setting::SlowLane { node_index, lane, .. } => self.nodes[node_index].delays.delay_lane(lane, 0),
            Setting::SlowSyncs { .. } => self.delay_syncs(0),
            Setting::Bandwidth { .. } => self.set_bandwidth(None),
            Setting::Uplink { node_index, .. } => self.nodes[node_index].wires.set_uplink(None),
            Setting::OneWayConnections { node_index, accepts } => {
                self.change_firewall(node_index, accepts, Wires::unblock)
            }
            Setting::SlowNode { node_index, .. } => {
                self.nodes[node_index].delays.slow_down(0);
                self.set_added_delay_of(node_index, Duration::ZERO);
            }
            Setting::SlowCpu { node_index, .. } => self.nodes[node_index].cpu.set_speed(None),
            Setting::BrokenDisk { node_index, .. } => {
                let node = &mut self.nodes[node_index];
                node.disk.set_faults(DiskFaults::default());
                if node.state == NodeState::Down {
                    node.up_at_ms = Some(now_ms);
                }
            }
            Setting::LowDisks { node_indexes, .. } => {
                for node_index in node_indexes {
                    self.nodes[node_index].disk.set_low_space(None);
                }
            }
            Setting::Drift { node_index, .. } => self.nodes[node_index].clock.drift(0, now_ms * NS_PER_MS),
            Setting::SlowLink { link, .. } => self.set_added_delay(&link, Duration::ZERO),
            Setting::Loss { link, .. } => self.set_loss(&link, 0),
            Setting::Duplicate { host, .. } => self.message_faults().duplicate(&host, 0),
            Setting::LargeLost { host } => self.message_faults().lose_large(&host, false),
            Setting::Firewall { host } => self.message_faults().firewall(&host, false),
            Setting::Storm => self.workload.borrow_mut().storm = false,
        }
    }
}

/// Returns the faults of a disk that has both sets. Where both disturb reads in the same way, the newer applies.
fn combine(older: DiskFaults, newer: DiskFaults) -> DiskFaults {
    DiskFaults {
        full: older.full || newer.full,
        sync_fails: older.sync_fails || newer.sync_fails,
        failing_reads: newer.failing_reads.or(older.failing_reads),
        wrong_reads: newer.wrong_reads.or(older.wrong_reads),
    }
}
