//! Reverts faults when their time is over, and all of them at the end of the load.

use std::time::Duration;

use jangbu_raft_store::engine::memory::SavedRows;

use super::{Cluster, hosts::NodeState, settings::Setting};
use crate::{
    coverage::Lasted,
    disk::{DiskFaults, SavedDisk},
    marks,
    message_faults::SnapshotFault,
    plan::Survival,
    recorder::{Deposition, Phase},
};

/// A part of a fault that lasts, and how to revert it.
pub(super) struct ActiveFault {
    until_ms: u64,
    pub(super) revert: Revert,
    /// The index of the fault in `RunData::faults`.
    pub(super) fault: usize,
}

/// A snapshot of a node's volume.
pub(super) struct VolumeSnapshot {
    pub(super) place: usize,
    pub(super) disk: SavedDisk,
    pub(super) rows: SavedRows,
}

pub(super) enum Revert {
    Nothing,
    /// Directed links to repair.
    Links(Vec<(String, String)>),
    Held(Vec<(String, String)>),
    Up(Vec<usize>),
    /// Starts a node in a crash loop: (node, crashes left).
    Loop(usize, u64),
    /// Crashes a node in a crash loop.
    Die(usize, u64),
    /// Ends a setting, which `inject` applies.
    Setting(Setting),
    /// Sets the clocks of these nodes by so many nanoseconds.
    Clocks(Vec<usize>, i64),
    /// Continues with the next step of the same fault.
    Then(Box<FollowUp>),
}

/// A later step of a fault that has several.
pub(super) enum FollowUp {
    TakeSnapshot,
    Tamper(SnapshotFault),
    RotSnapshot,
    RestoreVolume(VolumeSnapshot),
    Clog { place: usize, for_ms: u64 },
    Restart { place: usize },
    Kill { place: usize, for_ms: u64 },
    Install { place: usize, knows: u32 },
    Finalize,
    MuteLeader(Deposition),
    Depose(Deposition),
}

impl Cluster<'_> {
    /// Records that a fault is active. What is reverted from now on belongs to it.
    pub(super) fn begin_fault(&mut self, fault: &'static str, now_ms: u64, for_ms: u64) {
        let (from_ns, to_ns) = (now_ms * 1_000_000, (now_ms + for_ms) * 1_000_000);
        let mut data = self.recorder.data();
        self.current_fault = data.faults.len();
        data.faults.push(Lasted { fault, from_ns, to_ns, ..Lasted::default() });
    }

    /// Reverts a part of the current fault at this time. The fault is active until then.
    pub(super) fn revert_at(&mut self, until_ms: u64, revert: Revert) {
        self.note_struck_by(&revert);
        let mut data = self.recorder.data();
        let lasted = &mut data.faults[self.current_fault];
        lasted.to_ns = lasted.to_ns.max(until_ms * 1_000_000);
        self.active_faults.push(ActiveFault { until_ms, revert, fault: self.current_fault });
    }

    pub(super) fn revert_expired_faults(&mut self, now_ms: u64) {
        let (over, still): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.active_faults).into_iter().partition(|fault| fault.until_ms <= now_ms);
        self.active_faults = still;
        if over.is_empty() {
            return;
        }
        for ActiveFault { revert, fault, .. } in over {
            self.current_fault = fault;
            match revert {
                Revert::Nothing => {}
                Revert::Links(links) => links.iter().for_each(|(from, to)| self.links.repair(from, to)),
                Revert::Held(links) => links.iter().for_each(|(a, b)| self.links.release(a, b)),
                Revert::Up(places) => {
                    for place in places {
                        let node = &mut self.nodes[place];
                        node.down = node.down.saturating_sub(1);
                        node.up_at_ms = Some(now_ms);
                    }
                }
                Revert::Loop(place, times) => {
                    let node = &mut self.nodes[place];
                    node.down = node.down.saturating_sub(1);
                    if node.down == 0 && !node.replaced && node.state == NodeState::Down {
                        self.start(place);
                    }
                    if times > 0 {
                        // Long enough to get somewhere in its recovery, or through it.
                        let life_ms = *self.rng.pick(&[1, 5, 30, 200, 900]);
                        self.revert_at(now_ms + life_ms, Revert::Die(place, times - 1));
                    }
                }
                Revert::Die(place, times) => {
                    let survival = *self.rng.pick(&[Survival::All, Survival::Nothing, Survival::Some]);
                    self.take_down(place, survival);
                    self.recorder.mark(&marks::DIED_RECOVERING);
                    let gap_ms = *self.rng.pick(&[1, 50, 400]);
                    self.revert_at(now_ms + gap_ms, Revert::Loop(place, times));
                }
                Revert::Setting(setting) => self.end_setting(setting, now_ms),
                Revert::Clocks(places, ns) => places.iter().for_each(|place| self.nodes[*place].clock.jump(ns)),
                Revert::Then(next) => self.follow_up(*next, now_ms),
            }
        }
        self.links.apply(&self.sim);
    }

    /// Ends all faults, and replaces the nodes that are lost for good.
    pub(super) fn heal(&mut self, now_ms: u64) {
        self.recorder.line("faults", "heal", "all faults are lifted".into());
        self.active_faults.clear();
        let now_ns = now_ms * 1_000_000;
        self.recorder.data().faults.iter_mut().for_each(|fault| fault.to_ns = fault.to_ns.min(now_ns));
        if let Some(message_faults) = &self.message_faults {
            message_faults.clear();
        }
        self.links.repair_all();
        self.links.apply(&self.sim);
        self.workload.borrow_mut().storm = false;
        for place in 0..self.nodes.len() {
            let node = &mut self.nodes[place];
            node.disk.set_faults(DiskFaults::default());
            node.disk.set_low_space(None);
            node.disk.remove_trap();
            node.pace.repair();
            node.cpu.set_speed(None);
            node.clock.repair();
            node.down = 0;
            if node.state == NodeState::Down {
                node.up_at_ms = Some(now_ms);
            }
        }
        self.usual_latencies();
        for place in 0..self.nodes.len() {
            if self.nodes[place].lost && !self.nodes[place].replaced {
                self.replace(place);
            }
        }
        self.recorder.enter(Phase::Healing);
    }

    /// Ends the added delays and the losses of all links.
    pub(super) fn usual_latencies(&mut self) {
        for place in 0..self.nodes.len() {
            for (own, other) in self.all_links_of(place) {
                self.set_added_delay(&own, &other, Duration::ZERO);
                self.sim.set_link_fail_rate(own.as_str(), other.as_str(), 0.0);
            }
        }
    }
}
