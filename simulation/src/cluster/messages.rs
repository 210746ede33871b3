//! Message faults: duplicates, replays, and interrupted or damaged snapshot transfers.

use super::{
    Cluster, NodeState,
    revert::{FollowUp, Revert},
    settings::Setting,
};
use crate::{
    marks,
    message_faults::{Incident, MessageFaults, SnapshotFault},
    plan::{DOWN_FOR_SNAPSHOT_MS_MIN, End, Survival, Target},
    recorder::Command,
};

/// The other nodes take their snapshots this long before a follower returns that is to need one.
const SNAPSHOT_AHEAD_MS: u64 = 700;

/// How long a node is down after it has crashed during a snapshot transfer.
const DOWN_AFTER_CUT_MS: u64 = 500;

impl Cluster<'_> {
    pub(super) fn message_faults(&self) -> MessageFaults {
        self.message_faults.clone().expect("a plan with such a fault has relays")
    }

    pub(super) fn take_snapshot(&mut self, node: Target) -> Revert {
        let node = self.resolve(node);
        self.queue_command(Command::Snapshot { node });
        Revert::Nothing
    }

    /// Takes a follower down until the log that it needs is purged, so that it needs a snapshot when it comes back.
    /// `next` happens just before that.
    pub(super) fn force_snapshot_transfer(&mut self, for_ms: u64, now_ms: u64, next: FollowUp) -> Revert {
        let node_index = self.resolve(Target::Follower(0));
        let up_at_ms = now_ms + for_ms.max(DOWN_FOR_SNAPSHOT_MS_MIN);
        let revert = self.take_down(node_index, Survival::Some);
        self.revert_at(up_at_ms, revert);
        self.schedule(up_at_ms - SNAPSHOT_AHEAD_MS, FollowUp::TakeSnapshot);
        self.schedule(up_at_ms, next);
        Revert::Nothing
    }

    /// Lets the running followers take snapshots, and then moves the leadership. A leader keeps the log that a follower
    /// lacks, so a node that has purged its own log must take over.
    pub(super) fn have_others_take_snapshots(&mut self) {
        let leader = self.resolve(Target::Leader);
        for follower in self.members_except(leader) {
            if self.nodes[follower].state == NodeState::Up {
                self.queue_command(Command::Snapshot { node: follower });
            }
        }
        self.queue_command(Command::MoveLeader);
    }

    /// Sends a node the snapshots again that it has received earlier.
    pub(super) fn replay_snapshots(&mut self, node: Target) -> Revert {
        let host = self.host_of(node);
        let count = self.message_faults().replay_snapshots(&host);
        if count == 0 {
            self.skip_current_fault("there was no earlier transfer to repeat");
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

    /// Drops new connections between a node and its peers. Open connections keep working.
    pub(super) fn firewall(&mut self, node: Target) -> Revert {
        let host = self.host_of(node);
        Revert::Setting(Setting::Firewall { host })
    }

    /// Sends a node some of its earlier calls again, within the next `for_ms`.
    pub(super) fn replay(&mut self, node: Target, calls: u64, for_ms: u64) -> Revert {
        let host = self.host_of(node);
        let count = self.message_faults().replay(&host, calls, for_ms);
        if count == 0 {
            self.skip_current_fault("there was no earlier call to repeat");
        }
        self.recorder.line("faults", "line", format!("{count} calls are made again"));
        Revert::Nothing
    }

    /// Cuts the power of the node at one end of a snapshot transfer, which the relay has just interrupted.
    fn crash_in_snapshot_transfer(&mut self, end: End, host: &str, now_ms: u64) {
        self.recorder.mark(match end {
            End::Sender => &marks::SNAPSHOT_CUT_SENDER,
            End::Receiver => &marks::SNAPSHOT_CUT_RECEIVER,
        });

        let node_index = self.nodes.iter().position(|node| node.name == host);
        let node_index = node_index.expect("transfers go from node to node");
        if !self.nodes[node_index].replaced {
            self.recorder.confirm_fault("snapshot-cut", None);
            self.begin_fault("snapshot-cut", now_ms, 0);
            let revert = self.take_down(node_index, Survival::Some);
            self.revert_at(now_ms + DOWN_AFTER_CUT_MS, revert);
        }
    }

    /// Records the effects of message faults, and crashes the hosts that they crash.
    pub(super) fn note_message_faults(&mut self, now_ms: u64) {
        let Some(message_faults) = self.message_faults.clone() else { return };
        for incident in message_faults.take_incidents() {
            self.recorder.line("faults", "line", format!("{incident:?}"));
            match incident {
                Incident::Cut { end, host } => self.crash_in_snapshot_transfer(end, &host, now_ms),
                Incident::Refused { fault: SnapshotFault::Damage, .. } => self.recorder.mark(&marks::DAMAGED_REFUSED),
                Incident::Refused { fault: SnapshotFault::Foreign, .. } => self.recorder.mark(&marks::FOREIGN_REFUSED),
                Incident::LargeLost { .. } => self.recorder.mark(&marks::LARGE_LOST),
                Incident::Damaged => self.recorder.confirm_fault("snapshot-damaged", None),
                Incident::Foreign => self.recorder.confirm_fault("snapshot-foreign", None),
                Incident::Refused { .. } => {}
            }
        }
    }
}
