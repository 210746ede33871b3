//! Summarizes a surviving node's log for a disaster recovery: which entries are known to be committed, and what the
//! membership is.
//!
//! A [`History`] doesn't perform I/O, so a recovery can compute its result before it changes anything.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
};

use bytes::Bytes;
use jangbu_control::{VERSION_MIN, monitored_after};
use jangbu_proto::{
    Malformed,
    batch::{Batch, Kind},
    cluster::v1::{AdminCommand, MonitoredBackup, PendingRecovery, admin_command, change_suspension::Change},
    entry::NodeInfo,
};
use jangbu_raft_log::type_config::{Command, Entry, LogId, StoredMembership};
use openraft::EntryPayload;
use prost::Message as _;

use crate::{state::initial_cluster_version, state_header::StateHeader};

/// A log entry, and what is in effect once it has been applied.
#[derive(Clone, Debug)]
pub struct Position {
    pub log_id: LogId,
    /// A log time, in nanoseconds since the Unix epoch, that precedes everything that later entries book.
    pub time: u64,
    pub(crate) version: u32,
    pub(crate) inheritance: Arc<Inheritance>,
    membership: Arc<StoredMembership>,
}

/// What a recovery must write to the log again, because the new cluster's first entries would discard it.
#[derive(Clone, Debug, Default)]
pub struct Inheritance {
    pub(crate) monitored_backups: Vec<MonitoredBackup>,
    pub(crate) pending_recovery: Option<PendingRecovery>,
}

/// The last entry that is known to be committed, and the entries that follow it.
#[derive(Clone, Debug)]
pub struct History {
    committed: Position,
    uncommitted: VecDeque<Position>,
}

impl History {
    /// Creates the history of a flushed state and the log `entries` that follow it. Returns `None` if both are empty.
    pub fn new(
        state: &StateHeader,
        inheritance: Inheritance,
        entries: &[Entry],
        committed: Option<LogId>,
    ) -> Result<Option<History>, Malformed> {
        let (base, entries) = match (state.applied, entries) {
            (Some(log_id), _) => {
                let position = Position {
                    log_id,
                    time: state.head.last_timestamp,
                    version: state.version,
                    inheritance: Arc::new(inheritance),
                    membership: Arc::new(state.membership.clone()),
                };
                (position, entries)
            }
            // Every log of a cluster begins with the same entry, so that entry counts as committed.
            (None, [first, rest @ ..]) => (Position::first(first)?, rest),
            (None, []) => return Ok(None),
        };

        let mut history = History { committed: base, uncommitted: VecDeque::new() };
        for entry in entries {
            let position = history.last().followed_by(entry)?;
            if committed.is_some_and(|committed| entry.log_id.index <= committed.index) {
                history.committed = position;
            } else {
                history.uncommitted.push_back(position);
            }
        }
        Ok(Some(history))
    }

    /// Returns the last entry that is known to be committed. Every history of the cluster is the same up to there.
    pub fn committed(&self) -> &Position {
        &self.committed
    }

    pub fn last(&self) -> &Position {
        self.uncommitted.back().unwrap_or(&self.committed)
    }

    /// Returns whether this history includes an entry that the cluster has committed.
    pub fn includes_committed(&self, entry: LogId) -> bool {
        entry.index <= self.committed.log_id.index || self.uncommitted.iter().any(|own| own.log_id == entry)
    }

    /// Records that the cluster has committed an entry, if this history includes that entry.
    pub fn commit_through(&mut self, entry: LogId) {
        if let Some(place) = self.uncommitted.iter().position(|own| own.log_id == entry) {
            self.committed = self.uncommitted[place].clone();
            self.uncommitted.drain(..=place);
        }
    }

    /// Adds the entry that the cluster has committed after [`Self::committed`]. If this history has another entry at
    /// that index, that entry and all later ones can never have been committed. They are dropped, and their number is
    /// returned.
    pub fn add_committed(&mut self, entry: &Entry) -> Result<usize, Malformed> {
        self.committed = self.committed.followed_by(entry)?;
        if self.uncommitted.front().is_some_and(|own| own.log_id == entry.log_id) {
            self.uncommitted.pop_front();
            return Ok(0);
        }
        Ok(self.uncommitted.drain(..).count())
    }

    /// Returns the newest membership, committed or not.
    pub fn membership(&self) -> &StoredMembership {
        &self.last().membership
    }

    /// Returns a node's details in the newest membership, or `None` if the node isn't a member.
    pub fn member(&self, node_id: u64) -> Option<&NodeInfo> {
        self.membership().membership().get_node(&node_id)
    }

    /// Returns whether every quorum that could have committed an entry includes one of `nodes`. The most recent log of
    /// those nodes then has every acknowledged write.
    ///
    /// A membership change may have been completed or abandoned without these nodes. So they must intersect the
    /// majorities of every configuration since the last committed entry.
    pub fn intersects_every_quorum(&self, nodes: &BTreeSet<u64>) -> bool {
        let positions = std::iter::once(&self.committed).chain(&self.uncommitted);
        let mut configurations = positions.flat_map(|position| position.membership.get_joint_config());
        configurations.all(|voters| {
            let majority = voters.len() / 2 + 1;
            voters.difference(nodes).count() < majority
        })
    }
}

impl Position {
    fn first(entry: &Entry) -> Result<Position, Malformed> {
        let empty = Position {
            log_id: entry.log_id,
            time: 0,
            version: VERSION_MIN,
            inheritance: Arc::default(),
            membership: Arc::default(),
        };
        empty.with(entry)
    }

    /// Returns the position after the next entry. Fails if `entry` can't follow this position in a Raft log.
    fn followed_by(&self, entry: &Entry) -> Result<Position, Malformed> {
        if entry.log_id.index != self.log_id.index + 1 || entry.log_id.leader_id < self.log_id.leader_id {
            return Err(Malformed::new("entry", format!("{} can't follow {}", entry.log_id, self.log_id)));
        }
        self.with(entry)
    }

    fn with(&self, entry: &Entry) -> Result<Position, Malformed> {
        let mut next = Position { log_id: entry.log_id, ..self.clone() };
        match &entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Membership(membership) => {
                next.membership = Arc::new(StoredMembership::new(Some(entry.log_id), membership.clone()));
                next.version = initial_cluster_version(&next.membership).unwrap_or(self.version);
            }
            EntryPayload::Normal(Command(body)) => {
                let batch = Batch::parse(body.clone())?;
                match batch.kind() {
                    Kind::Batch | Kind::Expiry => next.time = self.time.max(batch.time()),
                    Kind::Admin => {
                        next.time = self.time.max(batch.time());
                        next.apply(batch.admin())?;
                    }
                    // The time of a skipped entry has no effect.
                    Kind::Skipped => {}
                }
            }
        }
        Ok(next)
    }

    /// Applies what an administrative command changes in a position.
    fn apply(&mut self, command: &Bytes) -> Result<(), Malformed> {
        let command = AdminCommand::decode(&command[..]).map_err(|error| Malformed::new("admin", error.to_string()))?;
        match command.command {
            Some(admin_command::Command::RaiseVersion(raise)) => self.version = self.version.max(raise.version),
            Some(admin_command::Command::Note(note)) => {
                let backups = &mut Arc::make_mut(&mut self.inheritance).monitored_backups;
                *backups = monitored_after(backups, &note, self.log_id.index);
            }
            Some(admin_command::Command::ChangeSuspension(change)) => {
                let pending = &mut Arc::make_mut(&mut self.inheritance).pending_recovery;
                match change.change {
                    Some(Change::SuspendWrites(suspension)) => *pending = suspension.pending_recovery,
                    Some(Change::ResumeWrites(_)) => *pending = None,
                    _ => {}
                }
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use openraft::entry::RaftEntry as _;

    use super::*;
    use crate::log_id;

    fn membership(index: u64, configurations: &[&[u64]]) -> Entry {
        let voters: Vec<BTreeSet<u64>> = configurations.iter().map(|ids| ids.iter().copied().collect()).collect();
        let nodes: BTreeMap<u64, NodeInfo> = voters.iter().flatten().map(|id| (*id, NodeInfo::default())).collect();
        Entry::new(log_id(1, 1, index), EntryPayload::Membership(openraft::Membership::new(voters, nodes).unwrap()))
    }

    fn blank(term: u64, index: u64) -> Entry {
        Entry::new_blank(log_id(term, 1, index))
    }

    /// Returns the history of these entries, of which only the first is committed.
    fn history(entries: &[Entry]) -> History {
        let mut history = History { committed: Position::first(&entries[0]).unwrap(), uncommitted: VecDeque::new() };
        for entry in &entries[1..] {
            history.uncommitted.push_back(history.last().followed_by(entry).unwrap());
        }
        history
    }

    #[test]
    fn committed_entries_confirm_the_uncommitted_tail_or_replace_it() {
        let mut history = history(&[membership(0, &[&[1, 2, 3]]), blank(1, 1), blank(1, 2), blank(1, 3)]);
        assert_eq!(history.add_committed(&blank(1, 1)), Ok(0));
        assert_eq!(history.last().log_id, log_id(1, 1, 3));
        assert!(history.includes_committed(log_id(1, 1, 2)) && !history.includes_committed(log_id(2, 1, 2)));

        assert_eq!(history.add_committed(&blank(2, 2)), Ok(2));
        assert_eq!(history.last().log_id, log_id(2, 1, 2));
        assert!(history.add_committed(&blank(2, 4)).is_err(), "entry 3 is missing");
        assert!(history.add_committed(&blank(1, 3)).is_err(), "terms never decrease");
    }

    #[test]
    fn survivors_intersect_every_quorum_if_the_other_voters_are_no_majority() {
        let intersects = |voters: &[u64], survivors: &[u64]| {
            history(&[membership(0, &[voters])]).intersects_every_quorum(&survivors.iter().copied().collect())
        };
        assert!(intersects(&[1, 2, 3, 4], &[3, 4]));
        assert!(!intersects(&[1, 2, 3, 4], &[4]));
        assert!(!intersects(&[1, 2, 3, 4], &[4, 5]), "node 5 doesn't vote");
        assert!(!intersects(&[1, 2, 3], &[3]));
        assert!(!intersects(&[1, 2, 3, 4, 5], &[4, 5]));
    }

    #[test]
    fn both_configurations_count_until_the_end_of_a_membership_change_is_committed() {
        let old: &[u64] = &[1, 2, 3];
        let new: &[u64] = &[1, 2, 3, 4];
        let survivors = BTreeSet::from([3, 4]);
        let mut history = history(&[membership(0, &[old, new]), membership(1, &[new])]);
        assert!(!history.intersects_every_quorum(&survivors));
        history.commit_through(log_id(1, 1, 1));
        assert!(history.intersects_every_quorum(&survivors));
    }
}
