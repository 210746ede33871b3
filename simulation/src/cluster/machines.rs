//! Machine faults: crashed processes, power failures, other binary versions, wrong clocks.

use jangbu_raft_store::{ChecksumKey, LogSetup, control::VERSION_MAX};

use super::{
    Cluster,
    hosts::{NodeState, OLDER, durable_log},
    revert::{FollowUp, Revert},
    settings::Setting,
};
use crate::{
    actors::skipped_entry::{self, StoppedLog},
    marks,
    plan::{Survival, Target},
    recorder::Command,
};

impl Cluster<'_> {
    pub(super) fn kill(&mut self, node: Target) -> Revert {
        let place = self.resolve(node);
        self.take_down(place, Survival::All)
    }

    pub(super) fn power_off(&mut self, node: Target) -> Revert {
        let place = self.resolve(node);
        let survival = *self.rng.pick(&[Survival::Nothing, Survival::Some]);
        self.take_down(place, survival)
    }

    pub(super) fn power_cut(&mut self) -> Revert {
        let members = self.members_and_read_replicas();
        let survival = *self.rng.pick(&[Survival::Nothing, Survival::Some]);
        for &place in &members {
            self.take_down(place, survival);
        }
        self.recorder.mark(&marks::POWER_CUT);
        Revert::Up(members)
    }

    /// Stops all nodes. If a majority has the newest entry, lets an actor append a skipped entry to those logs.
    pub(super) fn skip_entry(&mut self, now_ms: u64) -> Revert {
        let members = self.members.borrow().clone();
        // A read replica may hold an entry that no voter has synced, and whose log id must not be used again.
        let stopped = self.members_and_read_replicas();
        for &place in &stopped {
            self.take_down(place, Survival::Nothing);
        }
        let last_log_id = |place: &usize| {
            let log = durable_log(&self.nodes[*place]).ok()??;
            log.entries.last().map(|entry| entry.log_id)
        };
        let newest = stopped.iter().filter_map(last_log_id).max();
        let up_to_date = members.iter().filter(|place| last_log_id(place) == newest);
        let logs = Vec::from_iter(up_to_date.map(|place| self.stopped_log(*place)));
        if let Some(last) = newest
            && logs.len() > members.len() / 2
        {
            let acts = skipped_entry::skip_and_retry(self.recorder.clone(), self.plan.seed, logs, last);
            self.actor(&format!("skipper{now_ms}"), acts);
        } else {
            self.report_skipped("entry-skipped", "no majority had the newest entry");
        }
        Revert::Up(stopped)
    }

    fn stopped_log(&self, place: usize) -> StoppedLog {
        let node = &self.nodes[place];
        let config = node.config.borrow().log();
        let new_key = ChecksumKey::new([0; 16]);
        let setup = LogSetup { dir: node.log_dir(), group: 0, config, must_exist: true, new_key };
        StoppedLog { node: place, setup, disk: node.disk.mount() }
    }

    pub(super) fn lose_quorum(&mut self) -> Revert {
        let members = self.members.borrow().clone();
        let dying = members[..members.len() / 2 + 1].to_vec();
        for &place in &dying {
            self.take_down(place, Survival::Some);
        }
        Revert::Up(dying)
    }

    pub(super) fn crash_again_and_again(&mut self, node: Target, times: u64) -> Revert {
        let place = self.resolve(node);
        self.take_down(place, Survival::Some);
        Revert::Loop(place, times)
    }

    pub(super) fn pause(&mut self, node: Target, until_ms: u64) -> Revert {
        let place = self.resolve(node);
        self.nodes[place].pace.stand_still_until(until_ms * 1_000_000);
        self.hold_links(self.all_links_of(place))
    }

    pub(super) fn slow_node(&mut self, node: Target, ms: u64) -> Revert {
        let place = self.resolve(node);
        Revert::Setting(Setting::SlowNode { place, ms })
    }

    pub(super) fn slow_cpu(&mut self, node: Target, bytes_per_ms: u64) -> Revert {
        let place = self.resolve(node);
        Revert::Setting(Setting::SlowCpu { place, bytes_per_ms })
    }

    /// Until it is reverted. The monotonic clock goes on.
    pub(super) fn set_clock_off(&mut self, node: Target, ms: i64) -> Revert {
        let place = self.jump_clock(node, ms);
        Revert::Clocks(vec![place], -ms * 1_000_000)
    }

    pub(super) fn set_all_clocks_off(&mut self, ms: i64) -> Revert {
        let members = self.members.borrow().clone();
        members.iter().for_each(|place| self.nodes[*place].clock.jump(ms * 1_000_000));
        Revert::Clocks(members, -ms * 1_000_000)
    }

    /// Returns the node's index.
    pub(super) fn jump_clock(&mut self, node: Target, ms: i64) -> usize {
        let place = self.resolve(node);
        self.nodes[place].clock.jump(ms * 1_000_000);
        if ms.abs() >= 5_000 && self.recorder.leader() == Some(place) {
            self.recorder.mark(&marks::LEADERS_CLOCK);
        }
        place
    }

    pub(super) fn drift_clock(&mut self, node: Target, ppm: i64) -> Revert {
        let place = self.resolve(node);
        Revert::Setting(Setting::Drift { place, ppm })
    }

    pub(super) fn restart_one_by_one(&mut self, for_ms: u64, now_ms: u64) -> Revert {
        let members = self.members_and_read_replicas();
        for (place, turn) in members.into_iter().zip(0..) {
            self.later(now_ms + turn * for_ms, FollowUp::Restart { place });
        }
        Revert::Nothing
    }

    /// Installs another binary on one node after the other, `for_ms` apart.
    pub(super) fn upgrade_one_by_one(
        &mut self,
        back: bool,
        finalize_percent: Option<u64>,
        for_ms: u64,
        now_ms: u64,
    ) -> Revert {
        let members = self.members.borrow().clone();
        let whole_ms = for_ms * members.len() as u64;
        let knows = if back { OLDER } else { VERSION_MAX };
        for (place, turn) in members.into_iter().zip(0..) {
            self.later(now_ms + turn * for_ms, FollowUp::Install { place, knows });
        }
        if let Some(percent) = finalize_percent {
            self.later(now_ms + whole_ms * percent / 100, FollowUp::Finalize);
        }
        Revert::Nothing
    }

    /// Installs a binary, and restarts the node.
    pub(super) fn install(&mut self, place: usize, knows: u32, now_ms: u64) {
        if !self.nodes[place].replaced && !self.nodes[place].lost {
            self.nodes[place].install_binary(knows);
            self.request_stop(place, now_ms);
        }
    }

    pub(super) fn finalize(&mut self) -> Revert {
        self.recorder.data().commands.push_back(Command::Finalize);
        Revert::Nothing
    }

    pub(super) fn request_stop(&mut self, place: usize, now_ms: u64) {
        let node = &mut self.nodes[place];
        if node.state == NodeState::Up && !node.replaced && !node.lost {
            node.stop_requested_ms = Some(now_ms);
            self.recorder.data().stopping.insert(place);
            node.stop.borrow().cancel();
            let name = node.name.clone();
            self.recorder.line(&name, "stopping", String::new());
        }
    }

    /// At most once in a run, and not while a node is lost for good.
    pub(super) fn replace_unless_missed(&mut self, node: Target) -> Revert {
        let place = self.resolve(node);
        if self.replacements == 0 && !self.nodes.iter().any(|node| node.lost) {
            self.replace(place);
        }
        Revert::Nothing
    }
}
