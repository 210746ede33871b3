//! Injects faults: resolves a fault's target, and dispatches to the module that has its effect.
//!
//! ```text
//!     network.rs   partitions, delays, losses         machines.rs   processes, power, binaries, clocks
//!     disks.rs     slow, full and lost disks          messages.rs   duplicates, replays, losses, snapshot transfers
//!     damage.rs    damaged files                      divergence.rs a wrong digest
//!     rollback.rs  an old copy of a disk
//! ```
//!
//! Each returns how to revert the fault when its time is over (`revert.rs`).

use jangbu_raft_store::blocking::Lane;

use super::{
    Cluster,
    revert::{FollowUp, Revert},
    settings::Setting,
    skipped::reason_until_triggered,
    torn_log::Crashes,
};
use crate::{
    disk::DiskFaults,
    message_faults::SnapshotFault,
    plan::{Fault, Kind, Target},
    recorder::Command,
};

impl Cluster<'_> {
    /// Begins one of the plan's faults, and schedules its end.
    pub(super) fn inject(&mut self, fault: &Fault, now_ms: u64) {
        if let Some(reason) = self.obstacle_to(&fault.kind) {
            return self.report_skipped(fault.kind.name(), reason);
        }
        self.report_wrong_target(&fault.kind);

        *self.faults_injected.entry(fault.kind.name()).or_default() += 1;
        self.begin_fault(fault.kind.name(), now_ms, fault.for_ms);
        if let Some(reason) = reason_until_triggered(&fault.kind) {
            self.skip_current_fault(reason);
        }
        let revert = self.apply_effect(fault, now_ms);
        if let Revert::Setting(setting) = &revert {
            self.apply_setting(setting, now_ms);
        }
        self.links.apply(&self.sim);
        self.revert_at(now_ms + fault.for_ms, revert);
    }

    /// Applies the effect of a fault, and returns how to revert it.
    fn apply_effect(&mut self, fault: &Fault, now_ms: u64) -> Revert {
        let for_ms = fault.for_ms;
        match fault.kind.clone() {
            Kind::Kill { node } => self.kill(node),
            Kind::FallsBehind { node, mebibytes } => self.leave_behind(node, mebibytes),
            Kind::PowerOff { node } => self.power_off(node),
            Kind::PowerCut => self.power_cut(),
            Kind::EntrySkipped => self.skip_entry(now_ms),
            Kind::QuorumLost => self.lose_quorum(),
            Kind::CrashLoop { node, times } => self.begin_crash_loop(node, times),
            Kind::Pause { node } => self.pause(node, now_ms + for_ms),
            Kind::SlowNode { node, ms } => self.slow_node(node, ms),
            Kind::SlowCpu { node, bytes_per_ms } => self.slow_cpu(node, bytes_per_ms),
            Kind::ClockOffset { node, ms } => self.offset_clock(node, ms),
            Kind::ClocksOffset { ms } => self.offset_all_clocks(ms),
            Kind::ClockJump { node, ms } => {
                self.jump_clock(node, ms);
                Revert::Nothing
            }
            Kind::ClockDrift { node, ppm } => self.drift_clock(node, ppm),
            Kind::RollingRestart => self.restart_one_by_one(for_ms, now_ms),
            Kind::RollingUpgrade { back, finalize_percent } => {
                self.upgrade_one_by_one(back, finalize_percent, for_ms, now_ms)
            }
            Kind::Finalize => {
                self.queue_command(Command::Finalize);
                Revert::Nothing
            }
            Kind::Replace { node } => {
                let node_index = self.resolve(node);
                self.replace(node_index);
                Revert::Nothing
            }
            Kind::Grow => self.grow(None),

            Kind::DataCenterLost { of } => self.lose_data_center(of),
            Kind::Partition { first } => self.partition(first),
            Kind::OneWay { from, to } => self.cut_one_way(from, to),
            Kind::Partial { a, b } => self.cut_between(a, b),
            Kind::Bridge { node } => self.leave_a_bridge(node),
            Kind::Ring => self.leave_a_ring(),
            Kind::LeaderAlone => self.isolate_leader(),
            Kind::LeaderDeposed => self.depose_leader(for_ms),
            Kind::LeaderDeposedGrowing { stages } => self.grow(Some((stages, for_ms))),
            Kind::GradualPartition(course) => self.partition_gradually(course, for_ms, now_ms),
            Kind::Swizzle => self.swizzle(for_ms, now_ms),
            Kind::Hold { a, b } => self.hold(a, b),
            Kind::SlowLink { a, b, ms } => self.slow_link(a, b, ms),
            Kind::LowBandwidth { kbit_per_s } => Revert::Setting(Setting::Bandwidth { kbit_per_s }),
            Kind::SlowUplink { node, kbit_per_s } => {
                Revert::Setting(Setting::Uplink { node_index: self.resolve(node), kbit_per_s })
            }
            Kind::OneWayConnections { node, accepts } => {
                Revert::Setting(Setting::OneWayConnections { node_index: self.resolve(node), accepts })
            }
            Kind::Loss { a, b, permille } => self.lose_messages(a, b, permille),

            Kind::SlowDisk { node, ms } => self.slow_disk(node, ms),
            Kind::SlowSyncs { ms } => Revert::Setting(Setting::SlowSyncs { ms }),
            Kind::SlowApply { node, ms } => self.slow_lane(node, Lane::Apply, ms),
            Kind::SlowFlush { node, ms } => self.slow_lane(node, Lane::Flush, ms),
            Kind::DiskHangs { node } => self.hang_disk(node, now_ms + for_ms),
            Kind::StorageHangs => self.hang_storage(now_ms + for_ms),
            Kind::SyncFails { node } => self.break_disk(node, DiskFaults { sync_fails: true, ..DiskFaults::default() }),
            Kind::DiskFull { node } => self.break_disk(node, DiskFaults { full: true, ..DiskFaults::default() }),
            Kind::DiskLow { node, count, room_for } => self.lower_disk_space(node, count, room_for),
            Kind::CrashAtStep { node, step, survival } => self.set_trap(node, step, survival),
            Kind::TornLog { node, extent, tear, at_new_segment, second_crash } => {
                let crashes = Crashes { tear, at_new_segment, second_crash, down_ms: for_ms };
                self.tear_logs(node, extent, crashes, now_ms)
            }
            Kind::Damage(damage) => self.inject_damage(damage, now_ms),
            Kind::WrongDigest { node } => self.falsify_digest(node, now_ms),
            Kind::Wipe { node } => self.wipe(node),
            Kind::DiskRestored { node } => self.save_volume(node),
            Kind::DiskRolledBack { node } => self.copy_for_rollback(node),

            Kind::Snapshot { node } => self.take_snapshot(node),
            Kind::SnapshotCut { end, after } => {
                self.force_snapshot_transfer(for_ms, now_ms, FollowUp::Tamper(SnapshotFault::Cut { end, after }))
            }
            Kind::SnapshotDamaged => {
                self.force_snapshot_transfer(for_ms, now_ms, FollowUp::Tamper(SnapshotFault::Damage))
            }
            Kind::SnapshotForeign => {
                self.force_snapshot_transfer(for_ms, now_ms, FollowUp::Tamper(SnapshotFault::Foreign))
            }
            Kind::SnapshotOlder { node } => self.replay_snapshots(node),
            Kind::NoNewConnections { node } => self.firewall(node),
            Kind::LargeMessagesLost { node } => self.lose_large_messages(node),
            Kind::Duplicate { node, percent } => self.duplicate(node, percent),
            Kind::Replay { node, calls } => self.replay(node, calls, for_ms),

            Kind::MoveLeader => {
                self.queue_command(Command::MoveLeader);
                Revert::Nothing
            }
            Kind::RetryStorm => Revert::Setting(Setting::Storm),
        }
    }

    /// Returns the index of the node that a target means now, and notes that the current fault strikes that node.
    pub(super) fn resolve(&mut self, target: Target) -> usize {
        let node_index = self.index_of_target(target);
        self.note_affected(&[node_index]);
        node_index
    }

    /// Returns the index of the node that a target means now. If there is no such node, another member stands in for
    /// it.
    pub(super) fn index_of_target(&self, target: Target) -> usize {
        let leader = self.recorder.leader();
        let members = self.members.borrow().clone();
        match target {
            Target::Node(node_index) if self.is_read_replica(node_index) => node_index,
            Target::Node(node_index) if members.contains(&node_index) => node_index,
            Target::Node(node_index) => members[node_index % members.len()],
            Target::Leader => leader.filter(|leader| members.contains(leader)).unwrap_or(members[0]),
            Target::Follower(_) if members.len() == 1 => members[0],
            Target::Follower(index) => {
                let followers: Vec<usize> =
                    members.iter().copied().filter(|node_index| Some(*node_index) != leader).collect();
                followers[index % followers.len()]
            }
        }
    }

    /// Resolves a target as `resolve` does, and returns the name of its host.
    pub(super) fn host_of(&mut self, target: Target) -> String {
        let node_index = self.resolve(target);
        self.nodes[node_index].name.clone()
    }

    /// Queues a command for the simulated operator.
    pub(super) fn queue_command(&self, command: Command) {
        self.recorder.data().commands.push_back(command);
    }

    /// Schedules a further step of the current fault.
    pub(super) fn schedule(&mut self, at_ms: u64, next: FollowUp) {
        self.revert_at(at_ms, Revert::Then(Box::new(next)));
    }

    /// Executes a scheduled step of the current fault.
    pub(super) fn follow_up(&mut self, next: FollowUp, now_ms: u64) {
        match next {
            FollowUp::TakeSnapshot => self.have_others_take_snapshots(),
            FollowUp::Tamper(fault) => self.message_faults().tamper(fault),
            FollowUp::RestoreVolume(snapshot) => self.restore_volume(snapshot, now_ms),
            FollowUp::RollBackVolume(snapshot, log) => self.roll_back_volume(snapshot, log, now_ms),
            FollowUp::Clog { node_index, for_ms } => self.clog(node_index, now_ms + for_ms),
            FollowUp::Restart { node_index } => self.request_stop(node_index, now_ms),
            FollowUp::Kill { node_index, for_ms } => self.kill_until(node_index, now_ms + for_ms),
            FollowUp::Install { node_index, version_max } => self.install(node_index, version_max, now_ms),
            FollowUp::Command(command) => self.queue_command(command),
            FollowUp::Cut { link, until_ms } => self.cut_until(link, until_ms),
            FollowUp::MuteLeader(deposition) => self.mute_leader(deposition, now_ms),
            FollowUp::Depose(deposition) => self.depose(deposition, now_ms),
        }
    }
}
