//! Reverts faults when their time is over, and all of them at the end of the load.

use std::time::Duration;

use jangbu_raft_store::engine::memory::SavedRows;

use super::{Cluster, NodeState, rollback::CopiedLog, settings::Setting};
use crate::{
    disk::{DiskFaults, SavedDisk},
    injected_fault::InjectedFault,
    links::Link,
    marks,
    message_faults::SnapshotFault,
    plan::Survival,
    recorder::{Command, Deposition, Phase},
    time::NS_PER_MS,
};

/// How long a node runs in a crash loop. The times reach from the start of its recovery to well after the end.
const CRASH_LOOP_UP_MS: &[u64] = &[1, 5, 30, 200, 900];

/// How long a node is down in a crash loop.
const CRASH_LOOP_DOWN_MS: &[u64] = &[1, 50, 400];

/// A part of a fault that lasts, and how to revert it.
pub(super) struct ActiveFault {
    pub(super) until_ms: u64,
    pub(super) revert: Revert,
    /// The index of the fault in `RunData::faults`.
    pub(super) fault: usize,
}

/// A snapshot of a node's volume.
pub(super) struct VolumeSnapshot {
    pub(super) node_index: usize,
    pub(super) disk: SavedDisk,
    pub(super) rows: SavedRows,
}

/// What to do when the time of a fault, or of one of its parts, is over.
pub(super) enum Revert {
    Nothing,
    /// Repairs links that were cut.
    RepairLinks(Vec<Link>),
    /// Releases links that were held.
    ReleaseLinks(Vec<Link>),
    /// Lets the nodes with these indexes start again, unless another fault keeps them down.
    Up(Vec<usize>),
    /// Starts a node in a crash loop.
    CrashLoopStart {
        node_index: usize,
        crashes_left: u64,
    },
    /// Crashes a node in a crash loop. `crashes_left` doesn't count this crash.
    CrashLoopCrash {
        node_index: usize,
        crashes_left: u64,
    },
    /// Ends a setting, which `inject` applies.
    Setting(Setting),
    /// Moves the wall clocks of these nodes.
    JumpClocks {
        node_indexes: Vec<usize>,
        ns: i64,
    },
    /// Continues with the next step of the same fault.
    Then(Box<FollowUp>),
}

/// A later step of a fault that has several.
pub(super) enum FollowUp {
    TakeSnapshot,
    Tamper(SnapshotFault),
    RestoreVolume(VolumeSnapshot),
    RollBackVolume(VolumeSnapshot, CopiedLog),
    Clog { node_index: usize, for_ms: u64 },
    Restart { node_index: usize },
    Kill { node_index: usize, for_ms: u64 },
    Install { node_index: usize, version_max: u32 },
    Command(Command),
    Cut { link: Link, until_ms: u64 },
    MuteLeader(Deposition),
    Depose(Deposition),
}

impl Cluster<'_> {
    /// Records that a fault begins, and makes it the current fault. Reverts that are scheduled from now on belong to
    /// it.
    pub(super) fn begin_fault(&mut self, kind: &'static str, now_ms: u64, for_ms: u64) {
        let from_ns = now_ms * NS_PER_MS;
        let to_ns = (now_ms + for_ms) * NS_PER_MS;
        let mut data = self.recorder.data();
        self.current_fault = data.faults.len();
        data.faults.push(InjectedFault { kind, from_ns, to_ns, ..InjectedFault::default() });
    }

    /// Reverts a part of the current fault at this time. The fault is active until then.
    pub(super) fn revert_at(&mut self, until_ms: u64, revert: Revert) {
        self.note_affected_by(&revert);
        let mut data = self.recorder.data();
        let injected = &mut data.faults[self.current_fault];
        injected.to_ns = injected.to_ns.max(until_ms * NS_PER_MS);
        self.active_faults.push(ActiveFault { until_ms, revert, fault: self.current_fault });
    }

    /// Executes the reverts that are due, in the order in which they were scheduled.
    pub(super) fn revert_expired_faults(&mut self, now_ms: u64) {
        let expired = Vec::from_iter(self.active_faults.extract_if(.., |active| active.until_ms <= now_ms));
        if expired.is_empty() {
            return;
        }

        for ActiveFault { revert, fault, .. } in expired {
            self.current_fault = fault;
            self.execute_revert(revert, now_ms);
        }
        self.links.apply(&self.sim);
    }

    fn execute_revert(&mut self, revert: Revert, now_ms: u64) {
        match revert {
            Revert::Nothing => {}
            Revert::RepairLinks(links) => {
                for link in &links {
                    self.links.repair(link);
                }
            }
            Revert::ReleaseLinks(links) => {
                for link in &links {
                    self.links.release(link);
                }
            }
            Revert::Up(node_indexes) => {
                for node_index in node_indexes {
                    let node = &mut self.nodes[node_index];
                    node.outages_count = node.outages_count.saturating_sub(1);
                    node.up_at_ms = Some(now_ms);
                }
            }
            Revert::CrashLoopStart { node_index, crashes_left } => {
                self.start_in_crash_loop(node_index, crashes_left, now_ms)
            }
            Revert::CrashLoopCrash { node_index, crashes_left } => {
                self.crash_in_crash_loop(node_index, crashes_left, now_ms)
            }
            Revert::Setting(setting) => {
                self.reset_setting(setting, now_ms);
                self.apply_active_settings(now_ms);
            }
            Revert::JumpClocks { node_indexes, ns } => {
                for node_index in node_indexes {
                    self.nodes[node_index].clock.jump(ns);
                }
            }
            Revert::Then(next) => self.follow_up(*next, now_ms),
        }
    }

    /// Applies the settings of all active faults, from the oldest to the newest.
    pub(super) fn apply_active_settings(&mut self, now_ms: u64) {
        let active_faults = std::mem::take(&mut self.active_faults);
        for active in &active_faults {
            if let Revert::Setting(setting) = &active.revert {
                self.apply_setting(setting, now_ms);
            }
        }
        self.active_faults = active_faults;
    }

    /// Starts a node unless another fault keeps it down, and schedules its next crash if any is left.
    fn start_in_crash_loop(&mut self, node_index: usize, crashes_left: u64, now_ms: u64) {
        let node = &mut self.nodes[node_index];
        node.outages_count = node.outages_count.saturating_sub(1);
        if node.may_start() {
            self.start(node_index);
        }

        if crashes_left > 0 {
            let up_ms = *self.rng.pick(CRASH_LOOP_UP_MS);
            self.revert_at(now_ms + up_ms, Revert::CrashLoopCrash { node_index, crashes_left: crashes_left - 1 });
        }
    }

    /// Kills a node or cuts its power, and schedules its next start.
    fn crash_in_crash_loop(&mut self, node_index: usize, crashes_left: u64, now_ms: u64) {
        let survival = *self.rng.pick(&[Survival::All, Survival::Nothing, Survival::Some]);
        self.take_down(node_index, survival);
        self.recorder.mark(&marks::DIED_RECOVERING);

        let down_ms = *self.rng.pick(CRASH_LOOP_DOWN_MS);
        self.revert_at(now_ms + down_ms, Revert::CrashLoopStart { node_index, crashes_left });
    }

    /// Ends all faults, except for lasting damage.
    pub(super) fn heal(&mut self, now_ms: u64) {
        self.recorder.line("faults", "heal", "all faults are lifted".into());
        self.active_faults.clear();
        let now_ns = now_ms * NS_PER_MS;
        for fault in &mut self.recorder.data().faults {
            fault.to_ns = fault.to_ns.min(now_ns);
        }

        if let Some(message_faults) = &self.message_faults {
            message_faults.clear();
        }
        self.links.repair_all();
        self.links.apply(&self.sim);
        self.workload.borrow_mut().storm = false;
        for node_index in 0..self.nodes.len() {
            self.repair_machine(node_index, now_ms);
        }
        self.reset_delays_and_losses();
        self.recorder.enter(Phase::Healing);
    }

    /// Ends the faults of a node's disk, CPU, clock and connections, and lets the node start if it is down.
    pub(super) fn repair_machine(&mut self, node_index: usize, now_ms: u64) {
        let node = &mut self.nodes[node_index];
        node.disk.set_faults(DiskFaults::default());
        node.disk.set_low_space(None);
        node.disk.remove_trap();
        node.delays.repair();
        node.cpu.set_speed(None);
        node.clock.repair();
        node.wires.repair();
        node.outages_count = 0;
        if node.state == NodeState::Down {
            node.up_at_ms = Some(now_ms);
        }
    }

    /// Ends the added delays and the losses of all links.
    pub(super) fn reset_delays_and_losses(&mut self) {
        for node_index in 0..self.nodes.len() {
            for link in self.all_links_of(node_index) {
                self.set_added_delay(&link, Duration::ZERO);
                self.set_loss(&link, 0);
            }
        }
    }
}
