//! Machine faults: crashed processes, power failures, other binary versions, wrong clocks.

use jangbu_raft_store::{ChecksumKey, LogSetup, control::VERSION_MAX};

use super::{
    Cluster, NodeState,
    hosts::{OLDER_VERSION_MAX, durable_log},
    revert::{FollowUp, Revert},
    settings::Setting,
};
use crate::{
    actors::{
        liveness::write_large_entries,
        skipped_entry::{self, StoppedLog},
    },
    marks,
    plan::{Survival, Target},
    recorder::Command,
    time::NS_PER_MS,
};

/// A jump of the leader's clock counts for its mark from this size on.
const LARGE_CLOCK_JUMP_MS: i64 = 5_000;

impl Cluster<'_> {
    /// Kills a node's process. The machine keeps running, so unsynced writes survive.
    pub(super) fn kill(&mut self, node: Target) -> Revert {
        let node_index = self.resolve(node);
        self.take_down(node_index, Survival::All)
    }

    /// Kills a node's process, and writes large entries that the node must copy later.
    pub(super) fn leave_behind(&mut self, node: Target, mebibytes: u64) -> Revert {
        let node_index = self.resolve(node);
        let others = self.members_except(node_index);
        self.spawn_observer("writer", write_large_entries(self.recorder.clone(), self.plan.seed, others, mebibytes));
        self.take_down(node_index, Survival::All)
    }

    /// Cuts the power of one node, which loses some or all of its unsynced writes.
    pub(super) fn power_off(&mut self, node: Target) -> Revert {
        let node_index = self.resolve(node);
        let survival = *self.rng.pick(&[Survival::Nothing, Survival::Some]);
        self.take_down(node_index, survival)
    }

    /// Cuts the power of all nodes at once.
    pub(super) fn power_cut(&mut self) -> Revert {
        let members = self.members_and_read_replicas();
        let survival = *self.rng.pick(&[Survival::Nothing, Survival::Some]);
        for &node_index in &members {
            self.take_down(node_index, survival);
        }
        self.recorder.mark(&marks::POWER_CUT);
        Revert::Up(members)
    }

    /// Stops all nodes. If a majority has the newest entry, lets an actor append a skipped entry to those logs.
    pub(super) fn skip_entry(&mut self, now_ms: u64) -> Revert {
        let members = self.members.borrow().clone();
        // A read replica may hold an entry that no voter has synced, and whose log id must not be used again.
        let stopped = self.members_and_read_replicas();
        for &node_index in &stopped {
            self.take_down(node_index, Survival::Nothing);
        }

        let last_log_id = |node_index: &usize| {
            let Ok(Some(log)) = durable_log(&self.nodes[*node_index]) else { return None };
            log.entries.last().map(|entry| entry.log_id)
        };
        let newest = stopped.iter().filter_map(last_log_id).max();
        let up_to_date = members.iter().filter(|node_index| last_log_id(node_index) == newest);
        let logs = Vec::from_iter(up_to_date.map(|node_index| self.stopped_log(*node_index)));

        if let Some(last) = newest
            && logs.len() > members.len() / 2
        {
            let actor = skipped_entry::skip_and_retry(self.recorder.clone(), self.plan.seed, logs, last);
            self.spawn_observer(&format!("skipper{now_ms}"), actor);
        } else {
            self.skip_current_fault("no majority had the newest entry");
        }
        Revert::Up(stopped)
    }

    /// Returns what an actor needs to open the log of a stopped node.
    fn stopped_log(&self, node_index: usize) -> StoppedLog {
        let node = &self.nodes[node_index];
        let config = node.config.borrow().log();
        let new_key = ChecksumKey::new([0; 16]);
        let setup = LogSetup {
            dir: node.log_dir(),
            group: 0,
            config,
            must_exist: true,
            snapshot_index: None,
            new_key,
            owner: None,
        };
        StoppedLog { node: node_index, setup, disk: node.disk.mount() }
    }

    /// Cuts the power of a majority of the members.
    pub(super) fn lose_quorum(&mut self) -> Revert {
        let members = self.members.borrow().clone();
        let majority = members[..members.len() / 2 + 1].to_vec();
        for &node_index in &majority {
            self.take_down(node_index, Survival::Some);
        }
        Revert::Up(majority)
    }

    /// Crashes a node now, and `times` more times soon after it has started again.
    pub(super) fn begin_crash_loop(&mut self, node: Target, times: u64) -> Revert {
        let node_index = self.resolve(node);
        self.take_down(node_index, Survival::Some);
        Revert::CrashLoopStart { node_index, crashes_left: times }
    }

    /// Simulates a frozen process: pauses the node's blocking work, and holds back all its messages.
    pub(super) fn pause(&mut self, node: Target, until_ms: u64) -> Revert {
        let node_index = self.resolve(node);
        self.nodes[node_index].delays.pause_until(until_ms * NS_PER_MS);
        self.hold_links(self.all_links_of(node_index))
    }

    pub(super) fn slow_node(&mut self, node: Target, ms: u64) -> Revert {
        let node_index = self.resolve(node);
        Revert::Setting(Setting::SlowNode { node_index, ms })
    }

    pub(super) fn slow_cpu(&mut self, node: Target, bytes_per_ms: u64) -> Revert {
        let node_index = self.resolve(node);
        Revert::Setting(Setting::SlowCpu { node_index, bytes_per_ms })
    }

    /// Moves a node's wall clock until the fault is reverted. The monotonic clock is unaffected.
    pub(super) fn offset_clock(&mut self, node: Target, ms: i64) -> Revert {
        let node_index = self.jump_clock(node, ms);
        Revert::JumpClocks { node_indexes: vec![node_index], ns: -ms * NS_PER_MS as i64 }
    }

    /// Moves the wall clocks of all members by the same amount, until the fault is reverted.
    pub(super) fn offset_all_clocks(&mut self, ms: i64) -> Revert {
        let members = self.members.borrow().clone();
        let ns = ms * NS_PER_MS as i64;
        for &node_index in &members {
            self.nodes[node_index].clock.jump(ns);
        }
        Revert::JumpClocks { node_indexes: members, ns: -ns }
    }

    /// Moves a node's wall clock, and returns the node's index.
    pub(super) fn jump_clock(&mut self, node: Target, ms: i64) -> usize {
        let node_index = self.resolve(node);
        self.nodes[node_index].clock.jump(ms * NS_PER_MS as i64);
        if ms.abs() >= LARGE_CLOCK_JUMP_MS && self.recorder.leader() == Some(node_index) {
            self.recorder.mark(&marks::LEADER_CLOCK_STEPPED);
        }
        node_index
    }

    pub(super) fn drift_clock(&mut self, node: Target, ppm: i64) -> Revert {
        let node_index = self.resolve(node);
        Revert::Setting(Setting::Drift { node_index, ppm })
    }

    /// Schedules a graceful restart of one node after the other, `for_ms` apart.
    pub(super) fn restart_one_by_one(&mut self, for_ms: u64, now_ms: u64) -> Revert {
        let members = self.members_and_read_replicas();
        for (node_index, turn) in members.into_iter().zip(0..) {
            self.schedule(now_ms + turn * for_ms, FollowUp::Restart { node_index });
        }
        Revert::Nothing
    }

    /// Installs the newer binary, or with `back` the older one, on one node after the other, `for_ms` apart. The
    /// operator tries to finalize the upgrade after `finalize_percent` of the whole time.
    pub(super) fn upgrade_one_by_one(
        &mut self,
        back: bool,
        finalize_percent: Option<u64>,
        for_ms: u64,
        now_ms: u64,
    ) -> Revert {
        let members = self.members.borrow().clone();
        let whole_ms = for_ms * members.len() as u64;
        let version_max = if back { OLDER_VERSION_MAX } else { VERSION_MAX };
        for (node_index, turn) in members.into_iter().zip(0..) {
            self.schedule(now_ms + turn * for_ms, FollowUp::Install { node_index, version_max });
        }
        if let Some(percent) = finalize_percent {
            self.schedule(now_ms + whole_ms * percent / 100, FollowUp::Command(Command::Finalize));
        }
        Revert::Nothing
    }

    /// Installs a binary, and restarts the node.
    pub(super) fn install(&mut self, node_index: usize, version_max: u32, now_ms: u64) {
        // A node that joins later needs the newer binary, in case the version is raised meanwhile.
        let is_initial = node_index < self.plan.nodes;
        if is_initial && !self.nodes[node_index].replaced && !self.nodes[node_index].lost {
            self.nodes[node_index].install_binary(version_max);
            self.request_stop(node_index, now_ms);
        }
    }

    /// Tells a running node to shut down gracefully. The node is restarted when it has exited.
    pub(super) fn request_stop(&mut self, node_index: usize, now_ms: u64) {
        let node = &mut self.nodes[node_index];
        if node.state == NodeState::Up && !node.replaced && !node.lost {
            node.stop_requested_ms = Some(now_ms);
            self.recorder.data().stopping.insert(node_index);
            node.stop.borrow().cancel();
            let name = node.name.clone();
            self.recorder.line(&name, "stopping", String::new());
        }
    }
}
