//! The only list of a cluster's problems. `jangbu cluster health`, the console and the controller all use it.
//!
//! `jangbu cluster health` fails if [`find`] returns a problem whose [`Kind::severity`] is [`Severity::Failure`]. Each
//! variant of [`Kind`] says when it is found, and these modules have the detectors:
//!
//! ```text
//!     members       nodes that are absent, aren't ready, or report a fault of their own
//!     consensus     the leader, lost entries, and replicas that differ
//!     clients       suspensions, lockouts and client certificates
//!     writes        failing write requests, and their recovery
//!     backups       continuous backups
//!     clocks        clocks that have jumped, and log time that is far ahead
//!     advisories    the further warnings of `find_with_metrics`
//! ```
//!
//! Invariants
//! * No detector matches a sentence. A node's problem without a known kind is [`Kind::Unknown`], which is a failure.
//! * [`find_with_metrics`] only adds warnings to what [`find`] returns, so both lead to the same verdict.
//!
//! Not here: the exit code and the report (`health.rs`), and the alerts, which have the same thresholds
//! (`ops/deploy/prometheus/alerts.yaml`).

mod advisories;
mod backups;
mod clients;
mod clocks;
mod consensus;
mod members;
#[cfg(test)]
mod tests;
mod writes;

use serde::Serialize;

use crate::{
    nodes::{Node, newest_status},
    sample::Sample,
    view::View,
};

/// Returns the problems that the nodes' statuses show, in the order in which `jangbu cluster health` prints them.
///
/// [`Node::responding`] makes a node from a status. A node that is left out of `nodes` isn't reported as down.
pub fn find(nodes: &[Node]) -> Vec<Problem> {
    // Without any response, nothing is known but the errors.
    let Some(newest) = newest_status(nodes) else { return members::absent(nodes) };

    let mut problems = Vec::new();
    problems.extend(clients::suspended_writes(nodes, newest));
    problems.extend(consensus::two_leaders(nodes));
    problems.extend(writes::failing(nodes));
    problems.extend(clients::lockouts(nodes));
    problems.extend(backups::lagging(nodes));
    problems.extend(clocks::jumps(nodes));
    problems.extend(clocks::unacknowledged_log_time(nodes));
    problems.extend(consensus::lost_entries(nodes));
    problems.extend(members::absent(nodes));
    problems.extend(members::not_serving(nodes, newest));
    problems.extend(members::reported(nodes));
    problems.extend(consensus::no_leader(nodes));
    problems.extend(consensus::diverged_replicas(nodes));
    problems.extend(members::absent_read_replicas(nodes));
    problems.extend(clients::suspended_identities(newest));
    problems.extend(clients::expiring_certificates(nodes));
    problems
}

/// Returns the problems of [`find`], followed by the warnings that a dashboard adds. `view` must end with `sample`.
pub fn find_with_metrics(sample: &Sample, view: &View) -> Vec<Problem> {
    let mut problems = find(&sample.to_nodes());
    problems.extend(advisories::find(sample, view));
    problems
}

/// Something that is wrong with a cluster, or with one of its nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Problem {
    pub kind: Kind,
    /// What the problem affects. In JSON, it is a node's id, a node's address, or null for the whole cluster.
    #[serde(rename = "node")]
    pub subject: Subject,
    /// The English sentence that `jangbu cluster health` prints: what is wrong, and often what to do.
    pub description: String,
    /// The facts that a translation of the sentence needs. In JSON, they are an object with the variant's fields.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub values: Option<Values>,
}

/// The kind of a problem. The kinds are ordered by urgency, the most urgent first.
///
/// A problem affects the whole cluster and has no values, unless its kind says otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// No node has returned its status. Each node has this problem, with its error as [`Values::Reason`].
    NoAnswer,
    /// No leader is confirmed by a quorum.
    NoLeader,
    /// Two ready nodes each claim to be the leader.
    TwoLeaders,
    /// An operator has suspended writes, or hasn't allowed them since a recovery.
    WritesSuspended,
    /// Over a tenth of the write requests have failed for some time, and haven't recovered ([`Values::Writes`]).
    WritesFailing,
    /// All calls or all writes of a recent writer have been rejected for a minute.
    LockedOut,
    /// A continuous backup has entries that the cluster has lost ([`Values::Backup`]).
    HistoryLost,
    /// A continuous backup is running, but is more than two minutes behind ([`Values::Backup`]).
    BackupBehind,
    /// A continuous backup is more than two minutes behind, and doesn't report to the nodes ([`Values::Backup`]).
    BackupSilent,
    /// A node is ignoring a jump of its clock. This counts for the whole cluster, because it must not pause a rollout.
    ClockJumped,
    /// Log time is more than a minute ahead of the clocks, and no operator has acknowledged that.
    LogTimeUnacknowledged,
    /// A node belongs to another cluster than the other nodes.
    OtherCluster,
    /// A node is ready, but isn't a member.
    NotAMember,
    /// A node is ready, but payments through it can't commit ([`Values::Reason`]).
    PaymentsStalled,
    /// Two replicas have different digests at one log index.
    ReplicasDiverged,
    /// A node has lost entries that it had acknowledged.
    EntriesLost,
    /// A node reports that files of its log are missing ([`Values::Reason`]).
    FilesMissing,
    /// A node reports that a segment of its log was truncated or lost ([`Values::Reason`]).
    LogSegmentLost,
    /// A node reports that its state is damaged ([`Values::Reason`]).
    StateDamaged,
    /// The nodes are shedding calls. [`Values::Amount`] is the number per second.
    TurnedAway,
    /// A node hasn't returned its status, although another node has. Its error is the [`Values::Reason`].
    NodeDown,
    /// One more failure of a voter would stop writes.
    MarginZero,
    /// A node isn't ready ([`Values::Reason`]).
    NotReady,
    /// A node reports a problem without a kind, or of a kind that this release doesn't know ([`Values::Reason`]).
    Unknown,
    /// The busiest node is more than 80 % busy. [`Values::Amount`] is the percentage.
    NearCapacity,
    /// A node reports that a sync of its log has stalled ([`Values::Reason`]).
    DiskStalled,
    /// A node reports that slow syncs are delaying an election ([`Values::Reason`]).
    DiskSlowsElection,
    /// A node reports that its disk is almost full ([`Values::Reason`]).
    DiskAlmostFull,
    /// A node reports that its clock is out of sync with a majority of the nodes ([`Values::Reason`]).
    ClockSkewExceeded,
    /// A node reports that its state is an unconfirmed copy of a peer's state ([`Values::Reason`]).
    StateUnconfirmed,
    /// A node reports that it has copied a deleted file back in the past hour ([`Values::Reason`]).
    FileCopiedBack,
    /// Less than 15 % of a node's disk is free. [`Values::Amount`] is the percentage.
    DiskFilling,
    /// Log time is more than two seconds ahead of the leader's clock. [`Values::Amount`] is the number of seconds.
    LogTimeAhead,
    /// A node reports that one of its certificates has expired, or is overdue for renewal ([`Values::Reason`]).
    CertificateEnds,
    /// A node reports that it can't use a changed file of certificates or keys ([`Values::Reason`]).
    ReloadFailed,
    /// A client uses a certificate that is overdue for renewal.
    ClientCertificateEnds,
    /// A read replica doesn't respond to the leader, or hasn't caught up. The problem affects that node.
    ReadReplicaAway,
    /// A change hasn't been backed up for more than 26 hours. [`Values::Amount`] is the number of hours.
    BackupStale,
    /// The cluster has no backup.
    BackupNever,
    /// An identity is suspended ([`Values::Identity`]). Each suspended identity is one problem.
    IdentitiesSuspended,
}

/// What a problem means for `jangbu cluster health`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// The cluster is unhealthy, and the command fails.
    Failure,
    /// The cluster is still healthy.
    Warning,
}

impl Kind {
    /// Returns whether a problem of this kind makes `jangbu cluster health` fail.
    pub fn severity(self) -> Severity {
        match self {
            Kind::NoAnswer
            | Kind::NoLeader
            | Kind::TwoLeaders
            | Kind::WritesSuspended
            | Kind::WritesFailing
            | Kind::LockedOut
            | Kind::HistoryLost
            | Kind::BackupBehind
            | Kind::BackupSilent
            | Kind::ClockJumped
            | Kind::LogTimeUnacknowledged
            | Kind::OtherCluster
            | Kind::NotAMember
            | Kind::PaymentsStalled
            | Kind::ReplicasDiverged
            | Kind::EntriesLost
            | Kind::FilesMissing
            | Kind::LogSegmentLost
            | Kind::StateDamaged
            | Kind::NodeDown
            | Kind::NotReady
            | Kind::Unknown
            | Kind::DiskStalled
            | Kind::DiskSlowsElection
            | Kind::DiskAlmostFull
            | Kind::ClockSkewExceeded
            | Kind::StateUnconfirmed
            | Kind::FileCopiedBack
            | Kind::CertificateEnds
            | Kind::ReloadFailed => Severity::Failure,

            Kind::ClientCertificateEnds | Kind::ReadReplicaAway | Kind::IdentitiesSuspended => Severity::Warning,

            // Only `find_with_metrics` returns these.
            Kind::TurnedAway
            | Kind::MarginZero
            | Kind::NearCapacity
            | Kind::DiskFilling
            | Kind::LogTimeAhead
            | Kind::BackupStale
            | Kind::BackupNever => Severity::Warning,
        }
    }
}

/// What a problem affects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum Subject {
    /// The whole cluster. Such a problem says nothing about the health of any one node.
    Cluster,
    /// The node with this id.
    Node(u64),
    /// The node at this client address, whose id in this cluster isn't known.
    Address(String),
}

/// The facts about a problem that a translation needs. The problem's [`Kind`] determines the variant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum Values {
    /// A node's own words, or the error of the request for its status.
    Reason { reason: String },
    /// A number, whose unit depends on the kind.
    Amount { amount: u64 },
    /// The name of an identity.
    Identity { identity: String },
    /// The percentage of the latest write requests that have failed, and the most frequent outcome among the failures.
    Writes { percent: u64, outcome: String },
    /// A continuous backup, its lag, and the command that makes the cluster forget the backup.
    Backup { location: String, lag_s: u64, command: String },
}

impl Problem {
    /// Returns whether the problem makes `jangbu cluster health` fail.
    pub fn is_failure(&self) -> bool {
        self.kind.severity() == Severity::Failure
    }

    fn of_cluster(kind: Kind, description: impl Into<String>) -> Problem {
        Problem { kind, subject: Subject::Cluster, description: description.into(), values: None }
    }

    fn of_node(kind: Kind, node_id: u64, description: String) -> Problem {
        Problem { kind, subject: Subject::Node(node_id), description, values: None }
    }

    fn with(self, values: Values) -> Problem {
        Problem { values: Some(values), ..self }
    }

    fn with_reason(self, reason: &str) -> Problem {
        self.with(Values::Reason { reason: reason.to_owned() })
    }
}
