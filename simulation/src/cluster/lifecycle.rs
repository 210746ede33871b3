//! Stops, crashes and restarts nodes, as a service manager would.

use jangbu_raft_store::control::VERSION_MAX;

use super::{Cluster, STOPPING_MAX_MS, hosts::NodeState, recovery::Recovery, revert::Revert};
use crate::{
    invariants::{Binary, Notice},
    marks,
    plan::{GrowthStage, Survival},
    recorder::Command,
};

/// Part of the error of a binary that is too old for its cluster (`StoreError::TooNew`).
const TOO_OLD: &str = "start the newer binary again";

/// Part of the error of a node that has learnt of its removal (`NodeError::Removed`).
const REMOVED: &str = "was removed from the cluster";

impl Cluster<'_> {
    /// Notices nodes that have ended, and starts those that are due.
    pub(super) fn tend(&mut self, now_ms: u64) {
        for place in 0..self.nodes.len() {
            if let Some(step) = self.nodes[place].disk.sprung() {
                self.recorder.line("faults", "power-off", format!("{}: {step:?}", self.nodes[place].name));
                self.recorder.mark(&marks::STEP_SPRUNG);
                self.begin_fault("crash-at-step", now_ms, 0);
                let revert = self.take_down(place, Survival::All);
                self.revert_at(now_ms + 300, revert);
            }
            self.continue_torn_log(place, now_ms);
            self.check_recovery(place);
            self.note_installations(place);
            self.note_clock(place, now_ms);
            let told = self.nodes[place].stop_requested_ms;
            if told.is_some_and(|told_ms| told_ms + STOPPING_MAX_MS < now_ms) {
                self.nodes[place].stop_requested_ms = None;
                let text =
                    format!("{} was told to stop and still runs after {STOPPING_MAX_MS} ms", self.nodes[place].name);
                self.recorder.violation("a_node_stops_when_it_is_told_to", text);
            }
            let ended = self.nodes[place].ended.borrow_mut().take();
            if let Some(why) = ended {
                self.ended(place, &why, now_ms);
            }
            let node = &self.nodes[place];
            let due = node.up_at_ms.is_some_and(|at| at <= now_ms);
            if node.state == NodeState::Down && node.down == 0 && due && !node.replaced {
                self.start(place);
            }
        }
    }

    /// Notices installed snapshots: only they switch to another state directory, apart from the first.
    pub(super) fn note_installations(&mut self, place: usize) {
        let node = &mut self.nodes[place];
        let switched = node.disk.stats().switched;
        if switched > node.switched && node.switched > 0 && !node.lost {
            self.recorder.line(&node.name, "installed", "a snapshot is its state now".into());
            self.recorder.mark(&marks::SNAPSHOT_INSTALLED);
            if self.plan.read_replica_indexes().contains(&place) {
                self.recorder.mark(&marks::READ_REPLICA_INSTALLED);
            }
            if self.recorder.data().torn.contains(&place) {
                self.recorder.mark(&marks::SNAPSHOT_OVER_TORN);
            }
        }
        node.switched = switched;
    }

    fn note_clock(&mut self, place: usize, now_ms: u64) {
        let node = &mut self.nodes[place];
        let is_right = node.clock.is_right(now_ms * 1_000_000);
        if std::mem::replace(&mut node.clock_is_right, is_right) != is_right {
            self.recorder.hear(&Notice::Clock { id: self.ids.borrow()[place], is_right });
        }
    }

    pub(super) fn ended(&mut self, place: usize, why: &str, now_ms: u64) {
        // RocksDB's directory has another name in each run, and the trace must not depend on it.
        let root = self.root.as_ref().map(|root| root.path().display().to_string());
        let why = &root.map_or(why.to_owned(), |root| why.replace(&root, ""));
        self.check_refusal(place, why);
        let node = &mut self.nodes[place];
        self.recorder.line(&node.name, "ended", why.to_owned());
        for (part, mark) in [
            ("reading failed", &marks::READ_STOPPED),
            ("syncing", &marks::SYNC_STOPPED),
            ("no space left", &marks::FULL_STOPPED),
            ("lost its data directory", &marks::OLD_ID_REFUSED),
            ("which it had acknowledged", &marks::RESTORED_STOPPED),
        ] {
            if why.contains(part) {
                self.recorder.mark(mark);
            }
        }
        // "Damaged data", or an end of the log that no two reads agree on.
        let read_wrongly = why.contains("damaged data") || why.contains("other data when it was read again");
        if read_wrongly && node.lost {
            self.recorder.mark(&marks::ROT_STOPPED);
        } else if read_wrongly && node.disk.stats().flips > 0 {
            self.recorder.mark(&marks::FLIP_STOPPED);
        }
        if why.contains(REMOVED) && self.plan.changes_members_from_ms.is_some() {
            return self.end_as_removed(place);
        }
        if why.contains(TOO_OLD) {
            return self.bring_newer_back(place, now_ms);
        }
        if node.stop_requested_ms.take().is_some() {
            return self.come_back_changed(place, now_ms);
        }
        let reason = node.disk_suffered || node.lost || node.replaced;
        if !reason {
            let text = format!("{} ended without a fault that must end it: {why}", node.name);
            self.recorder.violation("a_node_stops_only_for_a_reason", text);
        }
        let node = &mut self.nodes[place];
        node.starts_failed += 1;
        let starts_failed = node.starts_failed;
        self.stop(place, Survival::All);
        let node = &mut self.nodes[place];
        // A node that fails again and again is restarted after longer pauses, and replaced in the end.
        node.up_at_ms = Some(now_ms + 200 * u64::from(starts_failed.min(20)));
        if node.lost && starts_failed >= 3 {
            self.replace(place);
        }
    }

    /// Its binary was refused as too old: the newer one is installed, as an operator would who reads the error.
    fn bring_newer_back(&mut self, place: usize, now_ms: u64) {
        self.recorder.mark(&marks::OLDER_REFUSED);
        self.recorder.data().older_refused = true;
        self.stop(place, Survival::All);
        let node = &mut self.nodes[place];
        node.install_binary(VERSION_MAX);
        node.up_at_ms = Some(now_ms + 200);
    }

    /// Restarts a node that was told to stop, with settings that another version could have as its own.
    pub(super) fn come_back_changed(&mut self, place: usize, now_ms: u64) {
        self.stop(place, Survival::All);
        let flush_events_min = self.plan.flush_events_min();
        let node = &mut self.nodes[place];
        {
            let storage = &mut node.config.borrow_mut().storage;
            storage.log_segment_bytes = Some(*self.rng.pick(&[32 << 10, 128 << 10, 1 << 20]));
            storage.flush_events = Some(flush_events_min.max(*self.rng.pick(&[1, 50, 1_000])));
            storage.log_entries_kept = *self.rng.pick(&[0, 10, 1_000]);
            storage.snapshot_after_log_bytes = *self.rng.pick(&[64 << 10, 512 << 10, 64 << 20]);
        }
        node.up_at_ms = Some(now_ms + self.rng.range(1, 300));
        self.recorder.mark(&marks::RESTARTED);
    }

    pub(super) fn start(&mut self, place: usize) {
        self.mark_restart(place);
        let node = &mut self.nodes[place];
        node.recovery = Recovery::begin(&node.disk);
        node.state = NodeState::Up;
        node.up_at_ms = None;
        self.lives.borrow_mut()[place] += 1;
        let (name, knows) = (node.name.clone(), node.knows());
        let older =
            if knows < VERSION_MAX { format!("as a binary that knows versions up to {knows}") } else { String::new() };
        self.recorder.line(&name, "start", older);
        self.note_binary(place, Some(knows));
        self.sim.bounce(name.as_str());
    }

    fn note_binary(&self, place: usize, knows: Option<u32>) {
        let binary = Binary { at_ns: self.recorder.now_ns(), id: self.ids.borrow()[place], knows };
        self.recorder.hear(&Notice::Binary(binary));
    }

    /// Ends the process at once.
    pub(super) fn stop(&mut self, place: usize, survival: Survival) {
        let node = &mut self.nodes[place];
        if node.state == NodeState::Down {
            if survival != Survival::All {
                node.disk.crash(survival);
            }
            return;
        }
        node.state = NodeState::Down;
        let name = node.name.clone();
        self.recorder.line(&name, "stop", format!("{survival:?}"));
        // First the disk, then the process: its destructors must find nothing to write to.
        let lost_before = node.disk.stats().writes_lost;
        node.disk.crash(survival);
        let tore = node.disk.stats().writes_lost > lost_before;
        node.stop_requested_ms = None;
        self.recorder.data().stopping.remove(&place);
        self.note_binary(place, None);
        if tore {
            self.recorder.mark(&marks::WRITES_TORN);
            self.recorder.data().torn.insert(place);
        } else {
            self.recorder.data().torn.remove(&place);
        }
        self.lives.borrow_mut()[place] += 1;
        self.sim.crash(name.as_str());
        self.nodes[place].ended.borrow_mut().take();
        let role = self.recorder.data().observations.get(&place).map(|observation| observation.status.role.clone());
        if role.as_deref() == Some("Leader") {
            self.recorder.mark(&marks::LEADER_DIED);
        }
    }

    pub(super) fn take_down(&mut self, place: usize, survival: Survival) -> Revert {
        self.nodes[place].down += 1;
        self.stop(place, survival);
        Revert::Up(vec![place])
    }

    pub(super) fn is_replacing(&self) -> bool {
        let data = self.recorder.data();
        data.commands.iter().chain(&data.command_running).any(|command| matches!(command, Command::Replace { .. }))
    }

    /// Whether a deposition may keep some members learners.
    pub(super) fn is_growth_interrupted(&self) -> bool {
        let data = self.recorder.data();
        let is_interrupted = |command: &Command| matches!(command, Command::Grow { deposition: Some(_), .. });
        data.commands.iter().chain(&data.command_running).any(is_interrupted)
    }

    /// Lets two more nodes join.
    pub(super) fn grow(&mut self, deposition: Option<(GrowthStage, u64)>) -> Revert {
        let new = [(); 2].map(|()| self.add_node());
        self.members.borrow_mut().extend(new);
        self.recorder.data().commands.push_back(Command::Grow { new, deposition });
        Revert::Nothing
    }

    /// Replaces this node by a new one, for good.
    pub(super) fn replace(&mut self, old: usize) {
        if self.is_read_replica(old) {
            return self.retire_read_replica(old);
        }
        self.replacements += 1;
        let new = self.add_node();
        self.stop(old, Survival::All);
        self.nodes[old].replaced = true;
        self.members.borrow_mut().retain(|place| *place != old);
        self.members.borrow_mut().push(new);
        self.recorder.data().observations.remove(&old);
        self.recorder.data().commands.push_back(Command::Replace { old, new });
    }
}
