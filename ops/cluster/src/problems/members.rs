//! Finds the problems of single nodes: those that are absent, don't serve, or report a fault of their own.

use jangbu_proto::cluster::v1::ProblemKind;

use super::{Kind, Problem, Subject};
use crate::nodes::{Node, NodeStatus, ReadReplica, newest_status, statuses};

/// A read replica that is silent for longer has missed several heartbeats on any network.
const READ_REPLICA_SILENCE_MS_MAX: u64 = 3_000;

/// A read replica that is missing more entries is still catching up.
const READ_REPLICA_LAG_ENTRIES_MAX: u64 = 1_000;

/// Returns a problem for each node that didn't return its status.
pub(super) fn absent(nodes: &[Node]) -> Vec<Problem> {
    let newest = newest_status(nodes);
    nodes.iter().filter(|node| node.status.is_none()).map(|node| absence(node, newest)).collect()
}

fn absence(node: &Node, newest: Option<&NodeStatus>) -> Problem {
    let error = node.error.as_deref().unwrap_or("");
    let address = Subject::Address(node.endpoint.clone());
    if node.is_of_another_cluster {
        let description = format!("{error}: stop that node, or remove it from the endpoints of every client");
        return Problem { kind: Kind::OtherCluster, subject: address, description, values: None };
    }

    let what = if node.refusal.is_some() { "refused the call" } else { "isn't responding" };
    let members_are_known = newest.is_some_and(|newest| !newest.voters.is_empty());
    let is_stray = members_are_known && node.member.is_none();
    let hint = if is_stray { " (no member has this address: check whether --endpoints is out of date)" } else { "" };
    let description = format!("{} {what}: {error}{hint}", node.endpoint);

    let kind = if newest.is_some() { Kind::NodeDown } else { Kind::NoAnswer };
    let subject = node.member.as_ref().map_or(address, |member| Subject::Node(member.node_id));
    Problem { kind, subject, description, values: None }.with_reason(error)
}

/// Returns a problem for each node that isn't ready, is ready without being a member, or can't commit payments.
pub(super) fn not_serving(nodes: &[Node], newest: &NodeStatus) -> Vec<Problem> {
    let mut problems = Vec::new();
    for status in statuses(nodes).filter(|status| !status.ready) {
        let id = status.node_id;
        let was_removed = status.draining && !newest.is_member(id);
        let why = if was_removed { "it is not a member" } else { &status.not_ready_because };
        problems.push(Problem::of_node(Kind::NotReady, id, format!("node {id} isn't ready: {why}")).with_reason(why));
    }
    for status in statuses(nodes).filter(|status| status.ready && newest.is_outsider(status.node_id)) {
        let description = format!("node {} is ready, but isn't a member of the cluster: stop it", status.node_id);
        problems.push(Problem::of_node(Kind::NotAMember, status.node_id, description));
    }
    for status in statuses(nodes).filter(|status| status.ready && !status.pays()) {
        let why = &status.payments_fail_because;
        let description = format!("payments are failing on node {}: {why}", status.node_id);
        problems.push(Problem::of_node(Kind::PaymentsStalled, status.node_id, description).with_reason(why));
    }
    problems
}

/// Returns the faults that the nodes have found in themselves.
pub(super) fn reported(nodes: &[Node]) -> Vec<Problem> {
    statuses(nodes).flat_map(reported_by).collect()
}

fn reported_by(status: &NodeStatus) -> Vec<Problem> {
    let id = status.node_id;
    let problem =
        |kind: Kind, detail: &str| Problem::of_node(kind, id, format!("node {id}: {detail}")).with_reason(detail);
    // A node of an earlier release sends the details without their kinds.
    if status.problems.is_empty() {
        return status.warnings.iter().map(|detail| problem(Kind::Unknown, detail)).collect();
    }
    status.problems.iter().map(|reported| problem(kind_of(reported.kind()), &reported.detail)).collect()
}

fn kind_of(reported: ProblemKind) -> Kind {
    match reported {
        // A kind of a later release is decoded as `Unspecified` too.
        ProblemKind::Unspecified => Kind::Unknown,
        ProblemKind::FilesMissing => Kind::FilesMissing,
        ProblemKind::LogSegmentLost => Kind::LogSegmentLost,
        ProblemKind::FileCopiedBack => Kind::FileCopiedBack,
        ProblemKind::DiskStalled => Kind::DiskStalled,
        ProblemKind::DiskSlowsElection => Kind::DiskSlowsElection,
        ProblemKind::DiskAlmostFull => Kind::DiskAlmostFull,
        ProblemKind::ClockWrong => Kind::ClockSkewExceeded,
        ProblemKind::StateDamaged => Kind::StateDamaged,
        ProblemKind::StateUnconfirmed => Kind::StateUnconfirmed,
        ProblemKind::CertificateExpiring => Kind::CertificateEnds,
        ProblemKind::ReloadFailed => Kind::ReloadFailed,
    }
}

/// Returns a problem for each read replica that is silent or behind, if the leader is among the nodes.
pub(super) fn absent_read_replicas(nodes: &[Node]) -> Vec<Problem> {
    let leaders = statuses(nodes).filter(|status| status.role == "Leader");
    let Some(leader) = leaders.max_by_key(|status| status.recency()) else { return Vec::new() };
    leader.read_replicas.iter().filter_map(absent_read_replica).collect()
}

fn absent_read_replica(replica: &ReadReplica) -> Option<Problem> {
    let id = replica.node_id;
    let description = if replica.last_contact_age_ms.is_none_or(|age_ms| age_ms > READ_REPLICA_SILENCE_MS_MAX) {
        format!("read replica {id} isn't responding to the leader")
    } else if replica.lag_entries.is_none_or(|lag| lag > READ_REPLICA_LAG_ENTRIES_MAX) {
        format!("read replica {id} hasn't caught up yet")
    } else {
        return None;
    };
    Some(Problem::of_node(Kind::ReadReplicaAway, id, description))
}
