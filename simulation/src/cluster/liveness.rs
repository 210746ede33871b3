//! The liveness phase, which checks that a healthy majority serves payments while all other faults stay in place.
//!
//! At the end of the load, the faults within one majority are repaired. The faults of the other nodes, and of the links
//! to them, no longer expire. Slow syncs and a bandwidth limit also stay, if the availability guarantee covers them.
//! The idea is from TigerBeetle's simulator.
//!
//! Not here: the client and its time bounds (`actors/liveness.rs`).

use super::{Cluster, revert::Revert, settings::Setting};
use crate::{
    actors::liveness::{self, Pace},
    links::Link,
    marks,
    plan::Target,
    recorder::{Command, Liveness},
    time::NS_PER_MS,
};

/// The slowest sync that the guarantee covers.
const GUARANTEED_SYNC_MS_MAX: u64 = 1_000;

/// The lowest bandwidth that the guarantee covers.
const GUARANTEED_KBIT_PER_S_MIN: u64 = 5_000;

impl Cluster<'_> {
    /// Begins the liveness phase, if the plan has one and it is possible.
    pub(super) fn begin_liveness_phase(&mut self, now_ms: u64) -> Liveness {
        let Some(minority) = self.plan.stays_faulty.clone() else { return Liveness::Over };
        let Some(majority) = self.choose_majority(&minority) else {
            self.report_skipped("stays_faulty", "the members were changing, or too many nodes were lost");
            return Liveness::Over;
        };
        let names = self.list_names(&majority, &[]);
        self.recorder.line("faults", "repair", format!("{names} are repaired, and all other faults stay"));
        self.repair_majority(&majority, now_ms);

        let is_slow = self.active_faults.iter().any(|fault| match &fault.revert {
            Revert::Setting(setting) => is_guaranteed_slowness(setting),
            _ => false,
        });
        let pace = if is_slow { Pace::Slow } else { Pace::Usual };
        self.recorder.mark(if is_slow { &marks::SLOW_MAJORITY_PROBED } else { &marks::MAJORITY_PROBED });
        self.spawn_observer("liveness", liveness::probe(self.recorder.clone(), self.plan.seed, majority, pace));
        Liveness::Running
    }

    /// Returns a smallest majority of the voters. It has no lost or damaged node, and as few of `minority` as possible.
    fn choose_majority(&self, minority: &[Target]) -> Option<Vec<usize>> {
        if self.is_changing_members() {
            return None;
        }
        let minority = Vec::from_iter(minority.iter().map(|target| self.index_of_target(*target)));
        let mut candidates = self.members.borrow().clone();
        let quorum = candidates.len() / 2 + 1;
        candidates.retain(|node_index| {
            let node = &self.nodes[*node_index];
            !node.lost && !node.is_damaged() && node.divergence.is_none()
        });
        candidates.sort_by_key(|node_index| minority.contains(node_index));
        candidates.get(..quorum).map(Vec::from)
    }

    pub(super) fn is_changing_members(&self) -> bool {
        let data = self.recorder.data();
        let changes_members = |command: &Command| matches!(command, Command::Grow { .. } | Command::Replace { .. });
        data.commands.iter().chain(&data.command_running).any(changes_members)
    }

    /// Ends the faults within a majority, and makes all other faults last until the cluster is healed.
    fn repair_majority(&mut self, majority: &[usize], now_ms: u64) {
        for mut active in std::mem::take(&mut self.active_faults) {
            if self.outlasts_repair(&active.revert, majority) {
                self.recorder.data().faults[active.fault].to_ns = u64::MAX;
                if !matches!(active.revert, Revert::CrashLoopStart { .. } | Revert::CrashLoopCrash { .. }) {
                    active.until_ms = u64::MAX;
                }
                self.active_faults.push(active);
            } else if let Revert::Setting(setting) = active.revert {
                self.reset_setting(setting, now_ms);
            }
        }

        for node_index in 0..self.nodes.len() {
            if majority.contains(&node_index) {
                self.repair_machine(node_index, now_ms);
            } else {
                self.nodes[node_index].delays.prolong_stalls(now_ms * NS_PER_MS);
            }
        }
        self.links.repair_among(&self.hosts(majority));
        self.links.apply(&self.sim);
        self.apply_active_settings(now_ms);
    }

    /// Returns whether some effect of a fault remains when a majority is repaired.
    fn outlasts_repair(&self, revert: &Revert, majority: &[usize]) -> bool {
        let hosts = self.hosts(majority);
        let is_outside = |node_index: &usize| !majority.contains(node_index);
        let leads_outside = |link: &Link| !hosts.contains(&link.from) || !hosts.contains(&link.to);
        match revert {
            Revert::Nothing | Revert::Then(_) => false,
            Revert::RepairLinks(links) | Revert::ReleaseLinks(links) => links.iter().any(leads_outside),
            Revert::Up(node_indexes) | Revert::JumpClocks { node_indexes, .. } => node_indexes.iter().any(is_outside),
            Revert::CrashLoopStart { node_index, .. } | Revert::CrashLoopCrash { node_index, .. } => {
                is_outside(node_index)
            }
            Revert::Setting(setting) => match setting {
                Setting::SlowDisk { node_index, .. }
                | Setting::SlowLane { node_index, .. }
                | Setting::SlowNode { node_index, .. }
                | Setting::SlowCpu { node_index, .. }
                | Setting::BrokenDisk { node_index, .. }
                | Setting::Uplink { node_index, .. }
                | Setting::Drift { node_index, .. }
                | Setting::OneWayConnections { node_index, .. } => is_outside(node_index),
                Setting::LowDisks { node_indexes, .. } => node_indexes.iter().all(is_outside),
                Setting::SlowLink { link, .. } | Setting::Loss { link, .. } => leads_outside(link),
                Setting::Duplicate { host, .. } | Setting::LargeLost { host } | Setting::Firewall { host } => {
                    !hosts.contains(host)
                }
                Setting::SlowSyncs { .. } | Setting::Bandwidth { .. } => is_guaranteed_slowness(setting),
                Setting::Storm => false,
            },
        }
    }
}

/// Returns whether a setting slows all nodes, but no more than the guarantee covers.
fn is_guaranteed_slowness(setting: &Setting) -> bool {
    match setting {
        Setting::SlowSyncs { ms } => *ms <= GUARANTEED_SYNC_MS_MAX,
        Setting::Bandwidth { kbit_per_s } => *kbit_per_s >= GUARANTEED_KBIT_PER_S_MIN,
        _ => false,
    }
}
