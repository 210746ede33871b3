//! Committed entries are in the durable logs of a quorum of voters, logs that share an entry share its content, and no
//! log loses an entry that it held durably. Source: Raft, "Log Matching", "Leader Completeness"; checked on what would
//! survive if all machines lost power now.
//!
//! A node whose synced data the plan destroyed counts as if it still held it. But a damaged log must be
//! refused, or hold what it held before, except for its last write: that looks like a torn tail (decision 0004).

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash, Hasher},
};

use jangbu_raft_store::{Command, Entry, LeaderId, log::Inspection};
use openraft::EntryPayload;

use super::{Disks, DurableNode, Invariant, Loss, Notice, Observation, voters::Voters};

/// Nothing proves that the newest entries of a damaged log were synced, so recovery may cut them: as many as one write
/// holds.
const CUT_ENTRIES_MAX: u64 = 64;

/// What tells the entries at one log index apart.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Content {
    /// The leader that proposed the entry. The term wouldn't do: one term can have several leaders.
    leader: LeaderId,
    payload_hash: u64,
}

/// Entries by their log index.
type Entries = BTreeMap<u64, Content>;

/// An entry that a damaged log held, and that recovery would cut.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct CutEntry {
    node_id: u64,
    index: u64,
}

#[derive(Default)]
pub(super) struct CommittedIsDurable {
    voters: Voters,
    /// Entries that were once found on a quorum.
    committed: Entries,
    /// What each node's log held at the last check.
    held: BTreeMap<usize, Entries>,
    cut: BTreeSet<CutEntry>,
}

/// The content of one durable log.
struct Log {
    node: usize,
    id: u64,
    loss: Loss,
    purged: u64,
    entries: Entries,
}

impl Log {
    fn of(node: &DurableNode, inspection: &Inspection) -> Self {
        Self {
            node: node.node,
            id: node.id,
            loss: node.loss,
            purged: inspection.purged.map_or(0, |id| id.index),
            entries: inspection.entries.iter().map(|entry| (entry.log_id.index, content(entry))).collect(),
        }
    }

    /// Returns the index of the last entry, also if that entry is purged.
    fn last(&self) -> u64 {
        self.entries.last_key_value().map_or(self.purged, |(last, _)| *last)
    }
}

fn content(entry: &Entry) -> Content {
    let mut hasher = DefaultHasher::new();
    match &entry.payload {
        EntryPayload::Blank => {}
        EntryPayload::Normal(Command(bytes)) => bytes.hash(&mut hasher),
        EntryPayload::Membership(membership) => format!("{membership:?}").hash(&mut hasher),
    }
    Content { leader: entry.log_id.leader_id, payload_hash: hasher.finish() }
}

impl Invariant for CommittedIsDurable {
    fn name(&self) -> &'static str {
        "committed_is_durable"
    }

    fn on_notice(&mut self, notice: &Notice) {
        self.voters.learn_from_notice(notice);
    }

    fn check(&mut self, observation: &Observation) -> Option<String> {
        self.voters.learn_from_status(observation);
        None
    }

    fn check_disks(&mut self, disks: &Disks<'_>) -> Option<String> {
        let mut logs = Vec::new();
        // The ids of the nodes whose logs the plan has destroyed.
        let mut destroyed = BTreeSet::new();
        for node in disks.nodes {
            match &node.log {
                Ok(Some(inspection)) if node.loss != Loss::All => {
                    self.voters.learn_from_log(inspection);
                    logs.push(Log::of(node, inspection));
                }
                Err(error) if node.loss == Loss::None => {
                    let found = "the log that it would find after a power cut can't be used";
                    return Some(format!("n{}: {found}: {error}", node.node + 1));
                }
                _ if node.loss != Loss::None => {
                    destroyed.insert(node.id);
                }
                _ => {}
            }
        }
        if !disks.acknowledged_members.is_empty() {
            self.voters.acknowledge();
        }

        if let Some(violation) = logs.iter().find_map(|log| self.check_nothing_lost(log)) {
            return Some(violation);
        }
        for log in &logs {
            self.note_cut(log);
        }

        let first_unpurged = logs.iter().map(|log| log.purged + 1).min()?;
        let mut violation = None;
        for index in first_unpurged..=disks.committed {
            violation = self.check_committed_entry(index, &logs, &destroyed);
            if violation.is_some() {
                break;
            }
        }

        // A log that is unreadable now must still have its entries if the node accepts it later.
        self.held.extend(logs.into_iter().map(|log| (log.node, log.entries)));
        violation
    }
}

impl CommittedIsDurable {
    /// Remembers the entries that a damaged log has lost from its end since the last check. They still count as held.
    fn note_cut(&mut self, log: &Log) {
        if log.loss != Loss::Some {
            return;
        }
        let Some(held) = self.held.get(&log.node) else { return };
        for (&index, _) in held.range(log.last() + 1..) {
            self.cut.insert(CutEntry { node_id: log.id, index });
        }
    }

    /// Checks that a quorum holds the committed entry at `index`, and that it is the same entry as at earlier checks.
    ///
    /// A node is presumed to hold the entry if it has purged that index, or if the plan has destroyed its copy.
    fn check_committed_entry(&mut self, index: u64, logs: &[Log], destroyed: &BTreeSet<u64>) -> Option<String> {
        let mut holders_by_content: BTreeMap<Content, BTreeSet<u64>> = BTreeMap::new();
        let mut presumed_holders = destroyed.clone();
        for log in logs {
            if let Some(content) = log.entries.get(&index) {
                holders_by_content.entry(*content).or_default().insert(log.id);
            } else if index <= log.purged || self.cut.contains(&CutEntry { node_id: log.id, index }) {
                presumed_holders.insert(log.id);
            }
        }

        // Nodes that were away may still hold an entry of an old leader, and with learners they may be more than the
        // quorum. So the number of copies doesn't decide: the newest entry that may have a quorum is the committed one.
        let may_have_quorum = |nodes: &BTreeSet<u64>| self.voters.could_commit(index, &(nodes | &presumed_holders));
        let chosen = holders_by_content.into_iter().max_by_key(|(content, nodes)| (may_have_quorum(nodes), *content));

        let mut holders = presumed_holders;
        if let Some((_, actual_holders)) = &chosen {
            holders.extend(actual_holders);
        }
        if !self.voters.could_commit(index, &holders) {
            return Some(format!("entry {index} is committed, and durable on nodes {holders:?} alone"));
        }

        // Only a quorum of actual copies proves which entry was committed.
        let (content, actual_holders) = chosen?;
        if !self.voters.could_commit(index, &actual_holders) {
            return None;
        }
        let first_seen = *self.committed.entry(index).or_insert(content);
        if first_seen != content {
            return Some(format!(
                "entry {index} was committed by leader {}, and is another one of leader {}",
                first_seen.leader, content.leader
            ));
        }
        None
    }

    /// Checks that a log has neither changed an entry nor lost a committed entry since the last check. Raft itself may
    /// remove an entry that was never committed, or replace it by the entry of another leader.
    fn check_nothing_lost(&self, log: &Log) -> Option<String> {
        let held = self.held.get(&log.node)?;
        let number = log.node + 1;
        let last = log.last();
        let cut_entries_max = if log.loss == Loss::Some { CUT_ENTRIES_MAX } else { 0 };
        let may_be_cut = last + 1..=last + cut_entries_max;

        for (index, before) in held.range(log.purged + 1..) {
            match log.entries.get(index) {
                Some(now) if now.leader == before.leader && now.payload_hash != before.payload_hash => {
                    return Some(format!("entry {index} of n{number} had another content when it became durable"));
                }
                None if self.committed.get(index) == Some(before) && !may_be_cut.contains(index) => {
                    return Some(format!(
                        "n{number} held the committed entry {index} durably, and has lost it; its log ends at {last}"
                    ));
                }
                _ => {}
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use jangbu_proto::cluster::v1::{MemberStatus, NodeInfo, StatusReply};

    use super::*;

    fn proposed_in(term: u64, payload_hash: u64) -> Content {
        Content { leader: LeaderId { term, node_id: 1 }, payload_hash }
    }

    /// Returns a log that has an entry of term 1 at each of these indexes.
    fn log(node: usize, loss: Loss, indexes: impl Iterator<Item = u64>) -> Log {
        let entries = indexes.map(|index| (index, proposed_in(1, index))).collect();
        Log { node, id: node as u64 + 1, loss, purged: 0, entries }
    }

    /// Returns the invariant after a check that found this log, with all its entries committed.
    fn invariant(held: &Log) -> CommittedIsDurable {
        let held_by = BTreeMap::from([(held.node, held.entries.clone())]);
        CommittedIsDurable { committed: held.entries.clone(), held: held_by, ..Default::default() }
    }

    #[test]
    fn a_log_that_loses_committed_entries_is_a_violation() {
        let invariant = invariant(&log(0, Loss::None, 1..200));
        assert_eq!(invariant.check_nothing_lost(&log(0, Loss::None, 1..200)), None);
        assert!(invariant.check_nothing_lost(&log(0, Loss::None, 1..199)).is_some());
        assert_eq!(
            invariant.check_nothing_lost(&log(0, Loss::Some, 1..190)),
            None,
            "nothing proved the last ones durable"
        );
        assert!(invariant.check_nothing_lost(&log(0, Loss::Some, 1..90)).is_some(), "a middle is missing");
        let purged = Log { purged: 199, ..log(0, Loss::None, 0..0) };
        assert_eq!(invariant.check_nothing_lost(&purged), None);
    }

    #[test]
    fn a_committed_entry_that_is_lost_before_the_end_of_the_log_is_a_violation() {
        let invariant = invariant(&log(0, Loss::None, 1..20));
        assert!(invariant.check_nothing_lost(&log(0, Loss::None, 2..20)).is_some());
        assert!(invariant.check_nothing_lost(&log(0, Loss::Some, 2..20)).is_some());
    }

    #[test]
    fn an_entry_that_changes_under_the_same_leader_is_a_violation() {
        let invariant = invariant(&log(0, Loss::Some, 1..20));
        let mut damaged = log(0, Loss::Some, 1..20);
        damaged.entries.insert(7, proposed_in(1, 777));
        assert!(invariant.check_nothing_lost(&damaged).is_some());
        damaged.entries.insert(7, proposed_in(2, 777));
        assert_eq!(invariant.check_nothing_lost(&damaged), None, "Raft put another one there");
    }

    #[test]
    fn a_second_leader_of_the_same_term_may_replace_an_entry() {
        let log_of = |node_id, body: &'static [u8]| {
            let payload = EntryPayload::Normal(Command(body.into()));
            let entry = Entry { log_id: jangbu_raft_store::log_id(1, node_id, 1), payload };
            Log { entries: BTreeMap::from([(1, content(&entry))]), ..log(0, Loss::None, 0..0) }
        };
        let invariant = CommittedIsDurable { committed: Entries::new(), ..invariant(&log_of(1, b"first")) };
        assert_eq!(invariant.check_nothing_lost(&log_of(2, b"second")), None);
        assert!(
            invariant.check_nothing_lost(&log_of(1, b"second")).is_some(),
            "one leader proposes one entry at an index"
        );
    }

    #[test]
    fn entries_destroyed_by_the_plan_count_as_durable() {
        let mut invariant = CommittedIsDurable::default();
        let voter = |node_id| MemberStatus {
            node: Some(NodeInfo { node_id, ..Default::default() }),
            voter: true,
            ..Default::default()
        };
        let status = StatusReply { role: "Leader".into(), members: (1..=3).map(voter).collect(), ..Default::default() };
        invariant.check(&Observation { at_ns: 0, node: 0, incarnation: 0, status });

        let logs = [log(0, Loss::None, 1..5), log(1, Loss::None, 1..3)];
        assert_eq!(invariant.check_committed_entry(2, &logs, &BTreeSet::new()), None);
        assert!(invariant.check_committed_entry(4, &logs, &BTreeSet::new()).is_some(), "one of three");
        assert_eq!(invariant.check_committed_entry(4, &logs, &BTreeSet::from([3])), None, "the third may have had it");

        invariant.held.insert(1, log(1, Loss::None, 1..4).entries);
        let logs = [log(0, Loss::None, 1..5), log(1, Loss::Some, 1..3)];
        invariant.note_cut(&logs[1]);
        assert_eq!(
            invariant.check_committed_entry(3, &logs, &BTreeSet::new()),
            None,
            "a bit flipped in the second's last write"
        );
        assert!(invariant.check_committed_entry(4, &logs, &BTreeSet::new()).is_some(), "the second never held it");
    }
}
