//! What `jangbu recover` prints, and what it records in the audit trail.

use std::path::PathBuf;

use jangbu_program::{output, text};
use jangbu_raft_store::recover::Survivor;
use serde::Serialize;

use crate::recovery::{Divergence, next_steps};

#[derive(Serialize)]
pub(super) struct Report {
    pub survivor: SurvivorReport,
    /// The survivor's directory, and those of `--compare`.
    pub compared: Vec<Compared>,
    /// The number of entries that are taken from the backup, or `None` if no backup was given.
    pub backup_entries_count: Option<u64>,
    /// The number of the survivor's uncommitted entries that are dropped, because they conflict with the backup.
    pub dropped_entries_count: u64,
    /// The last entry of the old cluster that the new cluster has.
    pub last_index: u64,
    /// The last entry that is known to be committed.
    pub diverges_after: Divergence,
    /// Whether the new cluster certainly has every write that the old cluster has acknowledged.
    pub is_lossless: bool,
    pub is_copy: bool,
    /// The cluster that an earlier recovery of the old cluster has created, if any of the directories knows of one.
    pub earlier_successor_id: Option<String>,
    /// Whether the new cluster was created. Otherwise nothing was changed.
    pub recovered: bool,
    pub new_cluster_id: Option<String>,
}

/// The end of the log in a directory.
#[derive(Clone, Serialize)]
pub(super) struct Compared {
    directory: PathBuf,
    node_id: u64,
    last_index: u64,
    /// The log time of the last entry, in RFC 3339.
    last_time: String,
}

impl From<&Survivor> for Compared {
    fn from(node: &Survivor) -> Compared {
        let last = node.history.last();
        Compared {
            directory: node.data_dir.clone(),
            node_id: node.node_id,
            last_index: last.log_id.index,
            last_time: text::timestamp_text(last.time),
        }
    }
}

/// The survivor, as it was before the recovery.
#[derive(Serialize)]
pub(super) struct SurvivorReport {
    directory: PathBuf,
    node_id: u64,
    cluster_id: String,
    is_voter: bool,
    last_index: u64,
    last_term: u64,
    /// What the node's own log has lost, if `--accept-short-log` was needed to read it.
    log_loss: Option<String>,
    /// Whether an earlier attempt was interrupted. That attempt may have hidden a loss of the log.
    was_interrupted: bool,
    /// The ids of the voters. During a membership change, they are those of both configurations.
    voters: Vec<u64>,
}

impl From<&Survivor> for SurvivorReport {
    fn from(survivor: &Survivor) -> SurvivorReport {
        let last = survivor.history.last().log_id;
        let voters: Vec<u64> = survivor.history.membership().voter_ids().collect();
        SurvivorReport {
            directory: survivor.data_dir.clone(),
            node_id: survivor.node_id,
            cluster_id: text::hex(&survivor.cluster_id),
            is_voter: voters.contains(&survivor.node_id),
            last_index: last.index,
            last_term: last.leader_id.term,
            log_loss: survivor.lost_end.as_ref().map(ToString::to_string),
            was_interrupted: survivor.was_interrupted(),
            voters,
        }
    }
}

impl Report {
    /// Returns the description of the recovery for the audit trail.
    pub(super) fn audit_detail(&self) -> String {
        let source = if self.is_copy { "a copy of node" } else { "node" };
        let mut parts = vec![
            format!(
                "of cluster {} from {source} {} up to entry {}",
                self.survivor.cluster_id, self.survivor.node_id, self.last_index
            ),
            format!("{} {}", Divergence::LABEL, self.diverges_after),
            format!("backup: {}", self.backup_text()),
        ];
        if self.is_lossless {
            parts.push("no acknowledged payment is lost, unless a compared directory is an earlier copy".into());
        }
        parts.extend(self.survivor.log_loss.clone());
        if self.survivor.was_interrupted {
            parts.push("finished after an interruption".into());
        }
        parts.extend(self.earlier_successor_id.iter().map(|id| format!("already superseded by cluster {id}")));
        parts.join("; ")
    }

    pub(super) fn text(&self) -> String {
        let SurvivorReport { node_id, cluster_id, .. } = &self.survivor;
        let role = if self.survivor.is_voter { "a voter" } else { "a learner" };
        let voters: Vec<String> = self.survivor.voters.iter().map(ToString::to_string).collect();
        let pairs = output::pairs([
            ("survivor", format!("node {node_id}, {role} of cluster {cluster_id}")),
            ("voters", voters.join(", ")),
            ("backup", self.backup_text()),
            ("last entry kept", self.last_index.to_string()),
            (Divergence::LABEL, self.diverges_after.to_string()),
            ("new cluster", self.new_cluster_id.clone().unwrap_or_else(|| "not created yet".into())),
        ]);

        let mut paragraphs = vec![pairs, self.compared_text()];
        if let Some(loss) = &self.survivor.log_loss {
            paragraphs.push(format!("Warning: {loss}.\nPayments that this node acknowledged may be lost."));
        }
        if self.survivor.was_interrupted {
            paragraphs.push("An earlier attempt was interrupted, so this one can't rule out a loss.".into());
        }
        if let Some(id) = &self.earlier_successor_id
            && !self.is_copy
        {
            paragraphs.push(format!(
                "Warning: the old cluster was already recovered, as cluster {id}.\nThis recovery doesn't include that \
                 cluster's payments, and doesn't stop it. Unless you have stopped\nall its nodes permanently, you will \
                 have two ledgers."
            ));
        }
        paragraphs.push(self.loss_text());
        paragraphs.push(self.old_cluster_text());
        if self.recovered {
            paragraphs.push(next_steps(*node_id));
        }
        paragraphs.join("\n\n")
    }

    fn compared_text(&self) -> String {
        let rows = self.compared.iter().map(|Compared { directory, node_id, last_index, last_time }| {
            [directory.display().to_string(), node_id.to_string(), last_index.to_string(), last_time.clone()]
        });
        output::table(&["directory", "node", "last entry", "log time"], rows)
    }

    fn backup_text(&self) -> String {
        match (self.backup_entries_count, self.dropped_entries_count) {
            (None, _) => "not used".into(),
            (Some(0), _) => "has no newer entries".into(),
            (Some(added), 0) => format!("adds {added} entries"),
            (Some(added), dropped) => format!("adds {added} entries, which replace {dropped} uncommitted entries"),
        }
    }

    fn loss_text(&self) -> String {
        if self.is_lossless {
            return "No acknowledged payment is lost: every quorum of the old cluster includes one of these nodes.\n\
                    This assumes that each directory is as its node left it, and isn't an earlier copy: check the log \
                    times."
                .into();
        }
        format!(
            "Payments that the old cluster acknowledged after entry {} may be lost.\nSee docs/operating/rebooking.md \
             to list them.",
            self.diverges_after.log_index
        )
    }

    fn old_cluster_text(&self) -> String {
        if self.is_copy {
            return "This is a copy, so the old cluster isn't stopped.".into();
        }
        format!(
            "The old cluster isn't stopped until you allow writes on the new one. From then on, each old node stops\n\
             permanently as soon as it reaches node {}.",
            self.survivor.node_id
        )
    }
}
