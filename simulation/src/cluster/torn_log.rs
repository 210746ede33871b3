//! The fault `torn-log`: a node crashes while it syncs its log, starts again, and loses its power.
//!
//! ```text
//!     the disk stalls ─> first crash ─> down for `for_ms` ─> recovery ─> second crash ─> down briefly ─> recovery
//! ```
//!
//! Not here: the shapes of a tear (`disk/tears.rs`), and the check of each recovery (`recovery.rs`).

use super::{Cluster, NodeState, recovery::Recovery, revert::Revert};
use crate::{
    disk::{LogTrap, Moment},
    marks,
    plan::{Extent, SecondCrash, Survival, Target, Tear},
    time::NS_PER_MS,
};

/// The disk stalls this long before the first crash, so that several records gather for one write.
const STALL_MS: u64 = 100;

/// This many small writes may pass while the first crash waits for a large write.
const SMALL_WRITES_MAX: u64 = 4;

/// A crash waits this long for its sync, which may need an election first. Then the power fails anyway.
const WAIT_MS_MAX: u64 = 2_000;

/// A node is down this long after the second crash.
const DOWN_AGAIN_MS: u64 = 50;

/// The two crashes that a fault plans for each of its nodes.
#[derive(Clone, Copy)]
pub(super) struct Crashes {
    pub(super) tear: Tear,
    pub(super) at_new_segment: bool,
    pub(super) second_crash: SecondCrash,
    /// How long the node is down between the crashes.
    pub(super) down_ms: u64,
}

/// The progress of the fault on one node.
pub(super) struct TornLog {
    crashes: Crashes,
    /// The index of the fault in `RunData::faults`.
    fault: usize,
    /// The time of the next crash at the latest.
    deadline_ms: u64,
    has_crashed: bool,
    /// What the node found when it started after the first crash.
    recovery: Option<Recovery>,
}

impl TornLog {
    /// Returns the word that the trace uses for the crash that is still to come.
    fn next_crash_ordinal(&self) -> &'static str {
        if self.has_crashed { "second" } else { "first" }
    }
}

impl Cluster<'_> {
    /// Sets the traps for the first crash. A node that still awaits a crash of an earlier such fault is left out.
    pub(super) fn tear_logs(&mut self, node: Target, extent: Extent, crashes: Crashes, now_ms: u64) -> Revert {
        for node_index in self.nodes_within(extent, node) {
            let node = &mut self.nodes[node_index];
            if node.torn_log.is_some() {
                self.report_skipped("torn-log", "its node still awaited a crash of an earlier one");
                continue;
            }

            let moment = if crashes.at_new_segment {
                Moment::NewSegment
            } else {
                node.delays.hang_disk_until((now_ms + STALL_MS) * NS_PER_MS);
                Moment::LargeWrite { skip_max: SMALL_WRITES_MAX }
            };
            node.disk.set_log_trap(Some(LogTrap { moment, tear: crashes.tear }));
            node.torn_log = Some(TornLog {
                crashes,
                fault: self.current_fault,
                deadline_ms: now_ms + WAIT_MS_MAX,
                has_crashed: false,
                recovery: None,
            });
            self.note_affected(&[node_index]);
        }
        Revert::Nothing
    }

    /// Returns the target's node, followed by as many other members as `extent` asks for.
    fn nodes_within(&mut self, extent: Extent, target: Target) -> Vec<usize> {
        let target = self.resolve(target);
        let mut node_indexes = self.members.borrow().clone();
        let count = match extent {
            Extent::One => 1,
            Extent::Majority => node_indexes.len() / 2 + 1,
            Extent::All => node_indexes.len(),
        };
        node_indexes.retain(|node_index| *node_index != target);
        node_indexes.insert(0, target);
        node_indexes.truncate(count);
        node_indexes
    }

    /// Takes a node down if its trap has sprung, or if its next crash is due.
    pub(super) fn continue_torn_log(&mut self, node_index: usize, now_ms: u64) {
        let node = &mut self.nodes[node_index];
        let Some(mut torn) = node.torn_log.take() else { return };
        let is_up = node.state == NodeState::Up;
        let has_restarted = torn.has_crashed && is_up;
        if has_restarted && torn.recovery.is_none() {
            torn.recovery = node.recovery.clone();
        }

        let has_recovered = has_restarted && node.recovery.is_none();
        let is_due = has_recovered && torn.crashes.second_crash == SecondCrash::AfterRecovery;
        let is_late = now_ms >= torn.deadline_ms;
        let is_cancelled = !self.recorder.is_injecting_faults() || node.lost || node.replaced || (is_late && !is_up);

        let has_sprung = node.disk.take_log_trap_sprung();
        if has_sprung {
            // The trap has already decided what survives.
            self.crash_for_torn_log(node_index, torn, Survival::All, now_ms);
        } else if is_cancelled {
            node.disk.set_log_trap(None);
            let ordinal = torn.next_crash_ordinal();
            let reason = format!("the load ended, or its node was down or lost, before the {ordinal} crash");
            self.report_skipped("torn-log", &reason);
        } else if is_due || is_late {
            node.disk.set_log_trap(None);
            self.crash_for_torn_log(node_index, torn, Survival::Some, now_ms);
        } else {
            node.torn_log = Some(torn);
        }
    }

    /// Takes a node down and schedules its start. After the first crash, also sets the trap for the second.
    fn crash_for_torn_log(&mut self, node_index: usize, mut torn: TornLog, survival: Survival, now_ms: u64) {
        self.current_fault = torn.fault;
        self.recorder.data().faults[torn.fault].skip_reason = None;
        let ordinal = torn.next_crash_ordinal();
        let text = format!("{} crashes for the {ordinal} time", self.nodes[node_index].name);
        self.recorder.line("faults", "torn-log", text);
        let revert = self.take_down(node_index, survival);
        if torn.has_crashed {
            if let Some(recovery) = &torn.recovery {
                self.mark_second_crash(node_index, recovery);
            }
            self.revert_at(now_ms + DOWN_AGAIN_MS, revert);
            return;
        }

        let up_at_ms = now_ms + torn.crashes.down_ms;
        self.revert_at(up_at_ms, revert);
        torn.has_crashed = true;
        torn.deadline_ms = up_at_ms + WAIT_MS_MAX;
        let trap = self.second_trap(torn.crashes.second_crash);
        self.nodes[node_index].disk.set_log_trap(trap);
        self.nodes[node_index].torn_log = Some(torn);
    }

    /// Returns the trap for the second crash, with a random tear. Returns `None` if that crash doesn't wait for a sync.
    fn second_trap(&mut self, second_crash: SecondCrash) -> Option<LogTrap> {
        // The first sync after a start is that of recovery.
        let moment = match second_crash {
            SecondCrash::InRecovery => Moment::Sync { skip: 0 },
            SecondCrash::AfterRecovery => return None,
            SecondCrash::FirstAppends => Moment::Sync { skip: self.rng.range(1, 3) },
            SecondCrash::NextSegment => Moment::NewSegment,
        };
        Some(LogTrap { moment, tear: *self.rng.pick(Tear::OF_POWER_FAILURE) })
    }

    /// Marks a second crash by what the disk held after each of the crashes, whatever the plan had intended.
    fn mark_second_crash(&self, node_index: usize, recovery: &Recovery) {
        let node = &self.nodes[node_index];
        let first = &recovery.found;
        let Some(second) = node.disk.durable_log_tail() else { return };
        if recovery.found_unsynced {
            self.recorder.mark(&marks::CRASH_AFTER_UNSYNCED);
        }
        if !first.is_torn() {
            return;
        }
        if node.recovery.is_some() {
            self.recorder.mark(&marks::CRASH_IN_REPAIR);
            return;
        }
        self.recorder.mark(&marks::CRASH_AFTER_REPAIR);

        let has_appended = second.valid.len() > first.valid.len() || !second.stale.is_empty();
        let ends_in_old_tail = first.stale.iter().any(|record| record.end > second.valid.len());
        if second.path != first.path || second.has_headless_successor {
            self.recorder.mark(&marks::CRASH_IN_NEXT_SEGMENT);
        } else if has_appended && ends_in_old_tail {
            self.recorder.mark(&marks::CRASH_IN_OLD_TAIL);
        }
    }
}
