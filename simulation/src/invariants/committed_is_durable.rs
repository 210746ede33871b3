//! Committed entries are in the durable logs of a quorum of voters, logs that share an entry share its content, and no
//! log loses an entry that it held durably. Source: Raft, "Log Matching", "Leader Completeness"; checked on what would
//! survive if all machines lost power now.
//!
//! A node whose synced data the plan destroyed counts as if it still held it. But a log with a flipped bit must be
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

/// Leader id and content of an entry, by its index. The term wouldn't do: one term can have several leaders.
type Entries = BTreeMap<u64, (LeaderId, u64)>;

#[derive(Default)]
pub(super) struct CommittedIsDurable {
    voters: Voters,
    /// Entries that were once found on a quorum.
    committed: Entries,
    /// What each node's log held at the last check.
    held: BTreeMap<usize, Entries>,
    /// Node id and index of the entries that a damaged log held, and that recovery would cut.
    cut: BTreeSet<(u64, u64)>,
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

    fn last(&self) -> u64 {
        self.entries.last_key_value().map_or(self.purged, |(last, _)| *last)
    }
}

fn content(entry: &Entry) -> (LeaderId, u64) {
    let mut hasher = DefaultHasher::new();
    match &entry.payload {
        EntryPayload::Blank => {}
        EntryPayload::Normal(Command(bytes)) => bytes.hash(&mut hasher),
        EntryPayload::Membership(membership) => format!("{membership:?}").hash(&mut hasher),
    }
    (entry.log_id.leader_id, hasher.finish())
}

impl Invariant for CommittedIsDurable {
    fn name(&self) -> &'static str {
        "committed_is_durable"
    }

    fn hear(&mut self, notice: &Notice) {
        self.voters.confirm(notice);
    }

    fn check(&mut self, observation: &Observation) -> Option<String> {
        self.voters.hear(observation);
        None
    }

    fn check_disks(&mut self, disks: &Disks<'_>) -> Option<String> {
        let mut logs = Vec::new();
        // Nothing is known of these any more.
        let mut robbed = BTreeSet::new();
        for node in disks.nodes {
            match &node.log {
                Ok(Some(inspection)) if node.loss != Loss::All => {
                    self.voters.read(inspection);
                    logs.push(Log::of(node, inspection));
                }
                Err(error) if node.loss == Loss::None => {
                    let found = "the log that it would find after a power cut can't be used";
                    return Some(format!("n{}: {found}: {error}", node.node + 1));
                }
                _ if node.loss != Loss::None => drop(robbed.insert(node.id)),
                _ => {}
            }
        }
        if !disks.told.is_empty() {
            self.voters.acknowledge();
        }
        if let Some(forgotten) = logs.iter().find_map(|log| self.forgotten(log)) {
            return Some(forgotten);
        }
        logs.iter().for_each(|log| self.note_cut(log));
        let first = logs.iter().map(|log| log.purged + 1).min()?;
        let wrong = (first..=disks.committed).find_map(|index| self.wrong(index, &logs, &robbed));
        self.held = logs.into_iter().map(|log| (log.node, log.entries)).collect();
        wrong
    }
}

impl CommittedIsDurable {
    fn note_cut(&mut self, log: &Log) {
        if let (Loss::Some, Some(held)) = (log.loss, self.held.get(&log.node)) {
            self.cut.extend(held.range(log.last() + 1..).map(|(index, _)| (log.id, *index)));
        }
    }

    /// Returns what is wrong with a committed entry.
    fn wrong(&mut self, index: u64, logs: &[Log], robbed: &BTreeSet<u64>) -> Option<String> {
        let mut copies: BTreeMap<(LeaderId, u64), BTreeSet<u64>> = BTreeMap::new();
        let mut holders = robbed.clone();
        for log in logs {
            match log.entries.get(&index) {
                Some(entry) => drop(copies.entry(*entry).or_default().insert(log.id)),
                None if index <= log.purged || self.cut.contains(&(log.id, index)) => drop(holders.insert(log.id)),
                None => {}
            }
        }
        // Nodes that were away may still hold an entry of an old leader, and with learners they may be more than the
        // quorum.
        let may_be_committed = |nodes: &BTreeSet<u64>| self.voters.could_commit(index, &(nodes | &holders));
        let most = copies.into_iter().max_by_key(|(entry, nodes)| (may_be_committed(nodes), *entry));
        let proven = most.as_ref().is_some_and(|(_, nodes)| self.voters.could_commit(index, nodes));
        holders.extend(most.iter().flat_map(|(_, nodes)| nodes));
        if !self.voters.could_commit(index, &holders) {
            return Some(format!("entry {index} is committed, and durable on nodes {holders:?} alone"));
        }
        let (entry, _) = most.filter(|_| proven)?;
        let known = *self.committed.entry(index).or_insert(entry);
        (known != entry).then(|| {
            let (before, now) = (known.0, entry.0);
            format!("entry {index} was committed by leader {before}, and is another one of leader {now}")
        })
    }

    /// Returns what a log held durably and has lost or changed. (Raft itself may remove what was never committed.)
    fn forgotten(&self, log: &Log) -> Option<String> {
        let (held, n) = (self.held.get(&log.node)?, log.node + 1);
        let may_be_cut = if log.loss == Loss::Some { CUT_ENTRIES_MAX } else { 0 };
        for (index, before) in held.range(log.purged + 1..) {
            match log.entries.get(index) {
                Some(now) if now.0 == before.0 && now != before => {
                    return Some(format!("entry {index} of n{n} had another content when it became durable"));
                }
                None if self.committed.get(index) == Some(before) && index - log.last() > may_be_cut => {
                    let last = log.last();
                    return Some(format!("n{n} held the committed entry {index} durably, and its log ends at {last}"));
                }
                _ => {}
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(node: usize, loss: Loss, entries: impl Iterator<Item = u64>) -> Log {
        let entries = entries.map(|index| (index, (LeaderId { term: 1, node_id: 1 }, index))).collect();
        Log { node, id: node as u64 + 1, loss, purged: 0, entries }
    }

    fn invariant(held: &Log) -> CommittedIsDurable {
        let held_by = BTreeMap::from([(held.node, held.entries.clone())]);
        CommittedIsDurable { committed: held.entries.clone(), held: held_by, ..Default::default() }
    }

    #[test]
    fn a_log_that_loses_committed_entries_is_a_violation() {
        let invariant = invariant(&log(0, Loss::None, 1..200));
        assert_eq!(invariant.forgotten(&log(0, Loss::None, 1..200)), None);
        assert!(invariant.forgotten(&log(0, Loss::None, 1..199)).is_some());
        assert_eq!(invariant.forgotten(&log(0, Loss::Some, 1..190)), None, "nothing proved the last ones durable");
        assert!(invariant.forgotten(&log(0, Loss::Some, 1..90)).is_some(), "a middle is missing");
        let purged = Log { purged: 199, ..log(0, Loss::None, 0..0) };
        assert_eq!(invariant.forgotten(&purged), None);
    }

    #[test]
    fn an_entry_that_changed_was_not_checked() {
        let invariant = invariant(&log(0, Loss::Some, 1..20));
        let mut rotten = log(0, Loss::Some, 1..20);
        rotten.entries.insert(7, (LeaderId { term: 1, node_id: 1 }, 777));
        assert!(invariant.forgotten(&rotten).is_some());
        rotten.entries.insert(7, (LeaderId { term: 2, node_id: 1 }, 777));
        assert_eq!(invariant.forgotten(&rotten), None, "Raft put another one there");
    }

    #[test]
    fn a_second_leader_of_the_same_term_may_replace_an_entry() {
        let log_of = |node_id, body: &'static [u8]| {
            let payload = EntryPayload::Normal(Command(body.into()));
            let entry = Entry { log_id: jangbu_raft_store::log_id(1, node_id, 1), payload };
            Log { entries: BTreeMap::from([(1, content(&entry))]), ..log(0, Loss::None, 0..0) }
        };
        let invariant = CommittedIsDurable { committed: Entries::new(), ..invariant(&log_of(1, b"first")) };
        assert_eq!(invariant.forgotten(&log_of(2, b"second")), None);
        assert!(invariant.forgotten(&log_of(1, b"second")).is_some(), "one leader proposes one entry at an index");
    }

    #[test]
    fn entries_destroyed_by_the_plan_count_as_durable() {
        let mut invariant = CommittedIsDurable::default();
        let (one, two) = (log(0, Loss::None, 1..5), log(1, Loss::None, 1..3));
        let status = |id| jangbu_proto::cluster::v1::MemberStatus {
            node: Some(jangbu_proto::cluster::v1::NodeInfo { node_id: id, ..Default::default() }),
            voter: true,
            ..Default::default()
        };
        let status = jangbu_proto::cluster::v1::StatusReply {
            role: "Leader".into(),
            members: (1..=3).map(status).collect(),
            ..Default::default()
        };
        invariant.check(&Observation { at_ns: 0, node: 0, life: 0, status });
        let logs = [one, two];
        assert_eq!(invariant.wrong(2, &logs, &BTreeSet::new()), None);
        assert!(invariant.wrong(4, &logs, &BTreeSet::new()).is_some(), "one of three");
        assert_eq!(invariant.wrong(4, &logs, &BTreeSet::from([3])), None, "the third may have had it");

        invariant.held.insert(1, log(1, Loss::None, 1..4).entries);
        let logs = [log(0, Loss::None, 1..5), log(1, Loss::Some, 1..3)];
        invariant.note_cut(&logs[1]);
        assert_eq!(invariant.wrong(3, &logs, &BTreeSet::new()), None, "a bit flipped in the second's last write");
        assert!(invariant.wrong(4, &logs, &BTreeSet::new()).is_some(), "the second never held it");
    }
}
