//! Stops, crashes and restarts nodes, as a service manager would.

use jangbu_raft_store::control::VERSION_MAX;

use super::{
    Cluster, NodeState, STOPPING_MAX_MS, divergence::OUTVOTED, hosts::CLEAN_EXIT, recovery::Recovery, revert::Revert,
    rollback::LOST_LOG_END,
};
use crate::{
    invariants::{Binary, Notice},
    marks,
    plan::{GrowthStage, Survival},
    recorder::{Command, Liveness, Phase},
    time::NS_PER_MS,
};

/// Part of the error of a binary that is too old for its cluster (`StoreError::TooNew`).
const TOO_OLD: &str = "start the newer binary again";

/// Part of the error of a node that has learnt of its removal (`NodeError::Removed`).
const REMOVED: &str = "was removed from the cluster";

/// Part of the error of a node that has needed too many repairs (`NodeError::FailingDisk`).
const FAILING_DISK: &str = "its disk is failing";

/// A node may exit with a failing disk only after so many repairs (`docs/internals/repair.md`).
const REPAIRS_BEFORE_FAILING: u32 = 2;

/// How long a node is down after its power has failed at a planned operation of its disk.
const DOWN_AFTER_TRAP_MS: u64 = 300;

/// The delay before a node that has exited starts again. Each further failure adds as much, up to the maximum.
const RESTART_DELAY_MS: u64 = 200;
const RESTART_DELAY_MS_MAX: u64 = 4_000;

/// A node that was told to stop starts again within this time.
const PLANNED_RESTART_MS_MAX: u64 = 300;

/// A node that has lost data is replaced after so many failures, so that it has to refuse its disk repeatedly.
const FAILURES_BEFORE_REPLACEMENT: u32 = 3;

impl Cluster<'_> {
    /// Handles what has happened to each node in this step, and starts the nodes that are due.
    pub(super) fn supervise_nodes(&mut self, now_ms: u64) {
        for node_index in 0..self.nodes.len() {
            self.handle_sprung_trap(node_index, now_ms);
            self.continue_torn_log(node_index, now_ms);
            self.check_recovery(node_index);
            self.note_installations(node_index, now_ms);
            self.note_reopening(node_index);
            self.check_required_refusal(node_index);
            self.resolve_deadlock(node_index, now_ms);
            self.note_clock(node_index, now_ms);
            self.check_stop_deadline(node_index, now_ms);

            let exit_reason = self.nodes[node_index].exit_reason.take();
            if let Some(why) = exit_reason {
                self.handle_exit(node_index, &why, now_ms);
            }
            self.update_damage(node_index);
            self.supervise_rollback(node_index, now_ms);
            self.replace_if_due(node_index);
            self.start_if_due(node_index, now_ms);
        }
    }

    /// Takes a node down if its disk has reached the operation at which the fault `crash-at-step` cuts the power.
    fn handle_sprung_trap(&mut self, node_index: usize, now_ms: u64) {
        let Some(step) = self.nodes[node_index].disk.take_sprung_step() else { return };
        self.recorder.line("faults", "power-off", format!("{}: {step:?}", self.nodes[node_index].name));
        self.recorder.mark(&marks::CRASH_AT_DURABILITY_POINT);
        self.recorder.confirm_fault("crash-at-step", Some(node_index));
        self.begin_fault("crash-at-step", now_ms, 0);
        // The trap has already decided what survives on the disk.
        self.kill_until(node_index, now_ms + DOWN_AFTER_TRAP_MS);
    }

    /// Reports a violation, once, if a node still runs long after it was told to stop.
    fn check_stop_deadline(&mut self, node_index: usize, now_ms: u64) {
        let node = &mut self.nodes[node_index];
        let Some(requested_ms) = node.stop_requested_ms else { return };
        if now_ms > requested_ms + STOPPING_MAX_MS {
            node.stop_requested_ms = None;
            let text = format!("{} was told to stop and still runs after {STOPPING_MAX_MS} ms", node.name);
            self.recorder.violation("a_node_stops_when_it_is_told_to", text);
        }
    }

    /// Replaces a lost node, once it has refused its disk repeatedly or the faults have ended.
    fn replace_if_due(&mut self, node_index: usize) {
        let node = &self.nodes[node_index];
        if !node.lost || node.replaced {
            return;
        }
        let has_given_up = node.must_stay_down || node.failures_count >= FAILURES_BEFORE_REPLACEMENT;
        let is_due = has_given_up || self.recorder.phase() == Phase::Healing;
        // The liveness phase has chosen its majority among the present voters.
        let is_liveness_phase = self.recorder.data().liveness == Liveness::Running;
        if is_due && !is_liveness_phase && !self.is_changing_members() {
            self.replace(node_index);
        }
    }

    /// Returns whether a node has reported its status since it last started or reopened its store.
    pub(super) fn is_serving(&self, node_index: usize) -> bool {
        let incarnation = self.incarnations.borrow()[node_index];
        self.recorder.data().observations.get(&node_index).is_some_and(|seen| seen.incarnation == incarnation)
    }

    fn start_if_due(&mut self, node_index: usize, now_ms: u64) {
        let node = &self.nodes[node_index];
        let is_due = node.up_at_ms.is_some_and(|up_at_ms| up_at_ms <= now_ms);
        if is_due && node.may_start() {
            self.start(node_index);
        }
    }

    /// Notes that a node has installed a snapshot. That shows as a switch to another state directory. Only the first
    /// switch is not an installation: it creates the empty state.
    fn note_installations(&mut self, node_index: usize, now_ms: u64) {
        let node = &mut self.nodes[node_index];
        let state_switches = node.disk.stats().state_switches;
        let switches_before = std::mem::replace(&mut node.state_switches, state_switches);
        if state_switches > switches_before && switches_before > 0 && !node.lost {
            self.recorder.line(&node.name, "installed", "a snapshot is its state now".into());
            self.recorder.mark(&marks::SNAPSHOT_INSTALLED);
            if self.plan.read_replica_indexes().contains(&node_index) {
                self.recorder.mark(&marks::READ_REPLICA_INSTALLED);
            }
            if self.recorder.data().torn_nodes.contains(&node_index) {
                self.recorder.mark(&marks::SNAPSHOT_OVER_TORN);
            }
            self.check_new_state(node_index, now_ms);
        }
    }

    /// Counts a node that has reopened its store as stopped and started, because its applied index may go back.
    fn note_reopening(&mut self, node_index: usize) {
        let node = &mut self.nodes[node_index];
        if node.disk.take_reopened() {
            node.recovery = Recovery::begin(&node.disk);
            node.must_refuse = node.must_refuse_to_start();
            self.incarnations.borrow_mut()[node_index] += 2;
            self.recorder.line(&node.name, "reopened", "its store, within the same process".into());
            self.recorder.mark(&marks::REOPENED);
            self.check_disks();
        }
    }

    /// Tells the invariants when a node's clock has become wrong, or right again.
    fn note_clock(&mut self, node_index: usize, now_ms: u64) {
        let node = &mut self.nodes[node_index];
        let is_right = node.clock.is_right(now_ms * NS_PER_MS);
        if node.clock_is_right != is_right {
            node.clock_is_right = is_right;
            self.recorder.notify(&Notice::Clock { id: self.ids.borrow()[node_index], is_right });
        }
    }

    /// Handles a process that has exited with the message `why`, and decides whether and how the node starts again.
    fn handle_exit(&mut self, node_index: usize, why: &str, now_ms: u64) {
        // RocksDB's directory has another name in each run, and the trace must not depend on it.
        let why = match &self.root {
            Some(root) => why.replace(&root.path().display().to_string(), ""),
            None => why.to_owned(),
        };
        self.check_refusal(node_index, &why);
        self.recorder.line(&self.nodes[node_index].name, "ended", why.clone());
        self.mark_exit(node_index, &why);
        self.check_rollback_fence(node_index, &why);
        if why == CLEAN_EXIT {
            self.check_final_anchor(node_index, now_ms);
        }

        if why.contains(REMOVED) && self.plan.changes_members_from_ms.is_some() {
            self.end_as_removed(node_index);
        } else if why.contains(OUTVOTED) && self.nodes[node_index].divergence.is_some() {
            self.handle_fence(node_index, now_ms);
        } else if why.contains(TOO_OLD) {
            self.restart_with_newer_binary(node_index, now_ms);
        } else if self.nodes[node_index].stop_requested_ms.is_some() {
            self.restart_with_new_settings(node_index, now_ms);
        } else {
            self.handle_failure(node_index, &why, now_ms);
        }
    }

    /// Records the marks for the cause that a node's exit message names.
    fn mark_exit(&self, node_index: usize, why: &str) {
        for (part, mark) in [
            ("reading failed", &marks::READ_STOPPED),
            ("syncing", &marks::SYNC_STOPPED),
            ("no space left", &marks::FULL_STOPPED),
            ("lost its data directory", &marks::OLD_ID_REFUSED),
            ("which it had acknowledged", &marks::RESTORED_STOPPED),
            (LOST_LOG_END, &marks::RESTORED_STOPPED),
        ] {
            if why.contains(part) {
                self.recorder.mark(mark);
            }
        }

        // The second message is about an end of the log that no two reads agree on.
        let saw_corruption = why.contains("damaged data") || why.contains("different data on a second read");
        let node = &self.nodes[node_index];
        if why.contains("ends before its anchor") {
            self.recorder.mark(&marks::SHORT_LOG_REFUSED);
        } else if saw_corruption && node.may_refuse_to_start() {
            self.recorder.mark(&marks::ROT_STOPPED);
        } else if saw_corruption && node.disk.stats().flips > 0 {
            self.recorder.mark(&marks::FLIP_STOPPED);
        }
    }

    /// Checks that a fault explains a node's failure, and schedules a restart with backoff.
    fn handle_failure(&mut self, node_index: usize, why: &str, now_ms: u64) {
        let was_serving = self.is_serving(node_index);
        let node = &self.nodes[node_index];
        let is_refusal = !was_serving && node.may_refuse_to_start() && !node.was_disturbed();
        // Disturbed reads cause repairs too.
        let had_enough_damage =
            node.damage.tables_count > REPAIRS_BEFORE_FAILING || node.disk.stats().disturbances() > 0;
        let has_failing_disk = why.contains(FAILING_DISK) && had_enough_damage;
        // A node exits if stalled work keeps it from closing its store for a repair.
        let is_repair_stalled = node.is_damaged() && !node.delays.are_usual(now_ms * NS_PER_MS);

        let is_passing = node.was_disturbed() || node.may_exit_while_serving() || is_repair_stalled;
        if !(is_refusal || has_failing_disk || is_passing || node.lost || node.replaced) {
            let text = format!("{} ended without a fault that must end it: {why}", node.name);
            self.recorder.violation("a_node_stops_only_for_a_reason", text);
        }
        self.stop(node_index, Survival::All);
        if has_failing_disk {
            // As if the data were moved to a new disk, earlier repairs no longer count.
            let node = &self.nodes[node_index];
            node.disk.remove_durably(&node.group_dir().join("repairs"));
            self.recorder.mark(&marks::FAILING_DISK_STOPPED);
        } else if is_refusal && !self.nodes[node_index].lost {
            self.handle_refusal(node_index);
        }

        let node = &mut self.nodes[node_index];
        node.failures_count += 1;
        let delay_ms = RESTART_DELAY_MS * u64::from(node.failures_count);
        node.up_at_ms = Some(now_ms + delay_ms.min(RESTART_DELAY_MS_MAX));
    }

    /// Installs the newer binary on a node whose binary was refused as too old, as an operator would after reading the
    /// error.
    fn restart_with_newer_binary(&mut self, node_index: usize, now_ms: u64) {
        self.recorder.mark(&marks::OLDER_REFUSED);
        self.recorder.data().has_refused_older_binary = true;
        self.stop(node_index, Survival::All);
        let node = &mut self.nodes[node_index];
        node.install_binary(VERSION_MAX);
        node.up_at_ms = Some(now_ms + RESTART_DELAY_MS);
    }

    /// Restarts a node that was told to stop, with settings that another version could have as its own.
    fn restart_with_new_settings(&mut self, node_index: usize, now_ms: u64) {
        self.nodes[node_index].stop_requested_ms = None;
        self.stop(node_index, Survival::All);

        let flush_events_min = self.plan.flush_events_min();
        let node = &mut self.nodes[node_index];
        {
            let storage = &mut node.config.borrow_mut().storage;
            storage.log_segment_bytes = Some(*self.rng.pick(&[32 << 10, 128 << 10, 1 << 20]));
            storage.flush_events = Some(flush_events_min.max(*self.rng.pick(&[1, 50, 1_000])));
            storage.log_retention_entries = *self.rng.pick(&[0, 10, 1_000]);
            storage.snapshot_after_log_bytes = *self.rng.pick(&[64 << 10, 512 << 10, 64 << 20]);
        }
        node.up_at_ms = Some(now_ms + self.rng.range(1, PLANNED_RESTART_MS_MAX));
        self.recorder.mark(&marks::RESTARTED);
    }

    /// Starts a node that is down, and notes what its recovery will find on the disk.
    pub(super) fn start(&mut self, node_index: usize) {
        self.mark_restart(node_index);
        let node = &mut self.nodes[node_index];
        node.recovery = Recovery::begin(&node.disk);
        node.must_refuse = node.must_refuse_to_start();
        node.disturbances_at_start = node.disk.stats().disturbances();
        node.state = NodeState::Up;
        node.up_at_ms = None;
        self.incarnations.borrow_mut()[node_index] += 1;

        let name = node.name.clone();
        let version_max = node.version_max();
        let text = if version_max < VERSION_MAX {
            format!("as a binary that knows versions up to {version_max}")
        } else {
            String::new()
        };
        self.recorder.line(&name, "start", text);
        self.note_binary(node_index, Some(version_max));
        self.sim.bounce(name.as_str());
    }

    /// Tells the invariants the newest cluster version that a node's process knows, or `None` if the node has stopped.
    fn note_binary(&self, node_index: usize, version_max: Option<u32>) {
        let binary = Binary { at_ns: self.recorder.now_ns(), id: self.ids.borrow()[node_index], version_max };
        self.recorder.notify(&Notice::Binary(binary));
    }

    /// Ends a node's process at once. `survival` says what remains of its unsynced writes.
    pub(super) fn stop(&mut self, node_index: usize, survival: Survival) {
        let node = &mut self.nodes[node_index];
        if node.state == NodeState::Down {
            // A power failure still loses what a killed process has left unsynced.
            if survival != Survival::All {
                node.disk.crash(survival);
            }
            return;
        }
        node.state = NodeState::Down;
        // The first switch creates the empty state.
        if survival != Survival::All && node.state_switches > 1 {
            self.recorder.mark(&marks::POWER_OFF_AFTER_INSTALL);
        }
        let name = node.name.clone();
        self.recorder.line(&name, "stop", format!("{survival:?}"));

        // First the disk, then the process: its destructors must find nothing to write to.
        let lost_before = node.disk.stats().writes_lost;
        node.disk.crash(survival);
        let has_lost_writes = node.disk.stats().writes_lost > lost_before;
        node.stop_requested_ms = None;
        self.recorder.data().stopping.remove(&node_index);
        self.note_binary(node_index, None);
        if has_lost_writes {
            self.recorder.mark(&marks::WRITES_TORN);
            self.recorder.data().torn_nodes.insert(node_index);
        } else {
            self.recorder.data().torn_nodes.remove(&node_index);
        }

        self.incarnations.borrow_mut()[node_index] += 1;
        self.sim.crash(name.as_str());
        self.nodes[node_index].exit_reason.take();

        let was_leader = match self.recorder.data().observations.get(&node_index) {
            Some(observation) => observation.status.role == "Leader",
            None => false,
        };
        if was_leader {
            self.recorder.mark(&marks::LEADER_DIED);
        }
    }

    /// Stops a node, and keeps it down until the returned revert is executed.
    pub(super) fn take_down(&mut self, node_index: usize, survival: Survival) -> Revert {
        self.nodes[node_index].outages_count += 1;
        self.stop(node_index, survival);
        Revert::Up(vec![node_index])
    }

    /// Returns whether the operator has yet to complete the replacement of a node.
    pub(super) fn is_replacing(&self) -> bool {
        let data = self.recorder.data();
        data.commands.iter().chain(&data.command_running).any(|command| matches!(command, Command::Replace { .. }))
    }

    /// Returns whether the operator has yet to complete a growth during which the leader is deposed. Until then, the
    /// new members may still be learners.
    pub(super) fn is_growth_interrupted(&self) -> bool {
        let data = self.recorder.data();
        let is_interrupted = |command: &Command| matches!(command, Command::Grow { deposition: Some(_), .. });
        data.commands.iter().chain(&data.command_running).any(is_interrupted)
    }

    /// Lets two more nodes join. `deposition` says at which stages a leader is cut off, and for how many milliseconds.
    pub(super) fn grow(&mut self, deposition: Option<(Vec<GrowthStage>, u64)>) -> Revert {
        let new = [self.add_node(), self.add_node()];
        self.members.borrow_mut().extend(new);
        self.queue_command(Command::Grow { new, deposition });
        Revert::Nothing
    }

    /// Replaces this node by a new one, for good.
    pub(super) fn replace(&mut self, old: usize) {
        if self.is_read_replica(old) {
            return self.retire_read_replica(old);
        }
        let new = self.add_node();
        self.stop(old, Survival::All);
        self.nodes[old].replaced = true;
        self.members.borrow_mut().retain(|node_index| *node_index != old);
        self.members.borrow_mut().push(new);
        self.recorder.data().observations.remove(&old);
        self.queue_command(Command::Replace { old, new });
    }
}
