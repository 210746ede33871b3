//! Message faults: duplicates, replays, and interrupted or damaged snapshot transfers.

use super::{
    Cluster, SNAPSHOT_AHEAD_MS, STARVE_MIN_MS,
    hosts::NodeState,
    revert::{FollowUp, Revert},
    settings::Setting,
};
use crate::{
    marks,
    message_faults::{Incident, MessageFaults, SnapshotFault},
    plan::{End, Survival, Target},
    recorder::Command,
};

impl Cluster<'_> {
    pub(super) fn message_faults(&self) -> MessageFaults {
        self.message_faults.clone().expect("a plan with such a fault is listened to")
    }

    pub(super) fn take_snapshot(&mut self, node: Target) -> Revert {
        let node = self.resolve(node);
        self.recorder.data().commands.push_back(Command::Snapshot { node });
        Revert::Nothing
    }

    /// Takes a follower down until the log that it needs is purged, so that it needs a snapshot when it comes back.
    /// `next` happens just before that.
    pub(super) fn starve(&mut self, for_ms: u64, now_ms: u64, next: FollowUp) -> Revert {
        let place = self.resolve(Target::Follower(0));
        let up_at_ms = now_ms + for_ms.max(STARVE_MIN_MS);
        let revert = self.take_down(place, Survival::Some);
        self.revert_at(up_at_ms, revert);
        self.later(up_at_ms - SNAPSHOT_AHEAD_MS, FollowUp::TakeSnapshot);
        self.later(up_at_ms, next);
        Revert::Nothing
    }

    /// A leader keeps the log that a follower lacks, so one of the others, which has purged its own, must lead.
    pub(super) fn have_others_take_snapshots(&mut self) {
        let leader = self.resolve(Target::Leader);
        let up = |place: &usize| *place != leader && self.nodes[*place].state == NodeState::Up;
        let others: Vec<usize> = self.members.borrow().iter().copied().filter(up).collect();
        let mut data = self.recorder.data();
        data.commands.extend(others.into_iter().map(|node| Command::Snapshot { node }));
        data.commands.push_back(Command::MoveLeader);
    }

    pub(super) fn replay_snapshots(&mut self, node: Target) -> Revert {
        let host = self.host_of(node);
        let count = self.message_faults().replay_snapshots(&host);
        if count == 0 {
            self.report_skipped("snapshot-older", "there was no earlier transfer to repeat");
        }
        self.recorder.line("faults", "line", format!("{count} transfers are made again"));
        Revert::Nothing
    }

    pub(super) fn duplicate(&mut self, node: Target, percent: u64) -> Revert {
        let host = self.host_of(node);
        Revert::Setting(Setting::Duplicate { host, percent })
    }

    pub(super) fn lose_large_messages(&mut self, node: Target) -> Revert {
        let host = self.host_of(node);
        Revert::Setting(Setting::LargeLost { host })
    }

    pub(super) fn firewall(&mut self, node: Target) -> Revert {
        let host = self.host_of(node);
        Revert::Setting(Setting::Firewall { host })
    }

    pub(super) fn replay(&mut self, node: Target, calls: u64, for_ms: u64) -> Revert {
        let host = self.host_of(node);
        let count = self.message_faults().replay(&host, calls, for_ms);
        if count == 0 {
            self.report_skipped("replay", "there was no earlier call to repeat");
        }
        self.recorder.line("faults", "line", format!("{count} calls are made again"));
        Revert::Nothing
    }

    /// Records the effects of message faults, and crashes the hosts that they crash.
    pub(super) fn note_message_faults(&mut self, now_ms: u64) {
        let Some(message_faults) = self.message_faults.clone() else { return };
        for incident in message_faults.incidents() {
            self.recorder.line("faults", "line", format!("{incident:?}"));
            match incident {
                Incident::Cut { end, host } => {
                    self.recorder.mark(match end {
                        End::Sender => &marks::SNAPSHOT_CUT_SENDER,
                        End::Receiver => &marks::SNAPSHOT_CUT_RECEIVER,
                    });
                    let place = self.nodes.iter().position(|node| node.name == host);
                    let place = place.expect("transfers go from node to node");
                    if !self.nodes[place].replaced {
                        self.begin_fault("snapshot-cut", now_ms, 0);
                        let revert = self.take_down(place, Survival::Some);
                        self.revert_at(now_ms + 500, revert);
                    }
                }
                Incident::Refused { fault: SnapshotFault::Damage, .. } => self.recorder.mark(&marks::DAMAGED_REFUSED),
                Incident::Refused { fault: SnapshotFault::Foreign, .. } => self.recorder.mark(&marks::FOREIGN_REFUSED),
                Incident::LargeLost { .. } => self.recorder.mark(&marks::LARGE_LOST),
                Incident::Refused { .. } | Incident::Damaged | Incident::Foreign => {}
            }
        }
    }
}
