//! Derives a cluster's health from the statuses of its nodes: the leader, the quorum margin and the problems.

use std::collections::{BTreeMap, BTreeSet};

use jangbu_program::{
    failure::{Failure, Kind},
    output,
};
use serde::Serialize;

use crate::{
    nodes::{self, Node, NodeStatus, Suspension, newest_status, statuses},
    outages,
};

/// The result of `jangbu cluster health`.
#[derive(Debug, Default, Serialize)]
pub struct Health {
    /// Whether no problem was found. Like `quorum_margin`, it is `None` if no node responded.
    healthy: Option<bool>,
    /// Whether nodes answer, but none of them is in a cluster.
    uninitialized: bool,
    pub leader_id: Option<u64>,
    /// The number of members, responding or not. Without a cluster, it is the number of nodes that respond.
    nodes_count: usize,
    /// The number of members at which writes are available.
    nodes_writable: usize,
    /// The number of members at which reads are available.
    nodes_readable: usize,
    pub voters: usize,
    pub voters_serving: usize,
    /// The number of voters that may still fail before writes stop. A negative number says how many are missing.
    pub quorum_margin: Option<i64>,
    /// The time by which log time is ahead of the clocks. [`outages`] decides whether that is a problem.
    log_time_ahead_ms: u64,
    pub problems: Vec<String>,
    pub read_replicas: usize,
    /// The read replicas that are silent or behind, the suspended identities, and the client certificates that expire
    /// soon. They don't make the cluster unhealthy.
    pub warnings: Vec<String>,
    pub suspension: Suspension,
    /// Whether a recovery has created the cluster, and no operator has allowed writes yet.
    is_recovery_pending: bool,
}

impl Health {
    /// Derives the leader, the quorum margin and the problems from the nodes' statuses. The most recent status decides
    /// which nodes are members.
    pub fn of(nodes: &[Node]) -> Health {
        // Without any response, nothing is known but the errors.
        let Some(newest) = newest_status(nodes) else {
            return Health { problems: absence_problems(nodes), ..Health::default() };
        };
        let leader_id = confirmed_leader(nodes);

        let with_lost_entries: BTreeSet<u64> =
            statuses(nodes).flat_map(|status| status.members_with_lost_entries.iter().copied()).collect();
        let suspension = newest.suspension.clone();
        let is_recovery_pending = newest.is_recovery_pending;
        let mut problems = match is_recovery_pending {
            true => vec![pending_recovery_problem(nodes)],
            false => Vec::from_iter(suspended_writes_problem(&suspension)),
        };
        problems.extend(outages::find(nodes).into_iter().map(|outage| outage.description));
        problems.extend(with_lost_entries.iter().copied().map(lost_entries_problem));
        problems.extend(absence_problems(nodes));
        problems.extend(reported_problems(nodes, newest));
        if leader_id.is_none() {
            problems.push("there is no leader".into());
        }
        problems.extend(digest_problems(nodes));

        let voters: BTreeSet<u64> = newest.voters.iter().copied().collect();
        let voters_serving =
            statuses(nodes).filter(|status| status.serves() && voters.contains(&status.node_id)).count();
        let majority = voters.len() / 2 + 1;
        let is_voter = |status: &&NodeStatus| voters.contains(&status.node_id);
        // Without a leader no voter serves, but each one that responds can help to elect a leader.
        let is_available = |status: &&NodeStatus| match leader_id {
            Some(_) => status.serves(),
            None => !with_lost_entries.contains(&status.node_id),
        };
        let available = statuses(nodes).filter(is_voter).filter(is_available);
        let mut quorum_margin = available.filter(|status| !status.is_disk_stalled).count() as i64 - majority as i64;
        // A ready node proves that a quorum responds, even if this command can't reach all of its voters. But a voter
        // responds even while its disk is stalled.
        let has_stalled_voter = statuses(nodes).filter(is_voter).any(|status| status.is_disk_stalled);
        if !has_stalled_voter && statuses(nodes).any(|status| status.ready) {
            quorum_margin = quorum_margin.max(0);
        }

        let members_count = newest.voters.len() + newest.learners.len();
        let member_statuses = || statuses(nodes).filter(|status| newest.is_member(status.node_id));
        let nodes_writable = match suspension.writes_suspended {
            true => 0,
            false => member_statuses().filter(|status| status.pays()).count(),
        };
        let mut warnings = nodes::read_replica_warnings(nodes);
        warnings.extend(suspension.suspended_identities.iter().map(|name| suspended_identity_warning(name)));
        warnings.extend(outages::certificate_warnings(nodes));
        Health {
            healthy: Some(problems.is_empty()),
            uninitialized: statuses(nodes).all(|status| status.cluster_id.is_empty()),
            leader_id,
            nodes_count: if members_count == 0 { statuses(nodes).count() } else { members_count },
            nodes_writable,
            nodes_readable: member_statuses().filter(|status| status.ready).count(),
            voters: voters.len(),
            voters_serving,
            quorum_margin: Some(quorum_margin),
            log_time_ahead_ms: log_time_ahead_ms(nodes),
            problems,
            read_replicas: newest.read_replicas.len(),
            warnings,
            suspension,
            is_recovery_pending,
        }
    }

    /// Returns a remark for the user if log time is at least a second ahead of the clocks.
    pub fn log_time_note(&self) -> Option<String> {
        // Two good clocks may differ by less than a second, so such a lead isn't worth a remark.
        let seconds = self.log_time_ahead_ms / 1_000;
        if seconds == 0 {
            return None;
        }
        Some(format!("log time is {seconds} s ahead of the clocks: pending transfers take up to 10% longer to expire"))
    }

    /// Returns the failure that decides the exit code, unless the cluster is healthy.
    pub fn verdict(&self) -> Result<(), Failure> {
        if self.uninitialized {
            return Err(Failure::new(Kind::Unavailable, "these nodes are not in a cluster yet")
                .advise("create a cluster from their peer addresses (host:port): jangbu cluster init PEER,PEER,PEER"));
        }
        if self.leader_id.is_none() {
            return Err(Failure::new(Kind::Unavailable, "no leader: writes fail, but local reads continue")
                .advise(no_leader_advice(self.quorum_margin)));
        }
        if self.suspension.writes_suspended && self.problems.len() == 1 {
            let advice = match self.is_recovery_pending {
                true => "finish or abandon the recovery: see docs/operating/recovery.md",
                false => "when the applications may write again, run: jangbu resume writes",
            };
            return Err(Failure::new(Kind::Unhealthy, "writes are suspended").advise(advice));
        }
        if self.healthy != Some(true) {
            return Err(Failure::new(Kind::Unhealthy, format!("{} problem(s)", self.problems.len()))
                .advise("resolve the problems listed above; to check each node, run: jangbu cluster status"));
        }
        Ok(())
    }
}

/// Returns what an operator should do about a cluster without a leader, given its quorum margin.
pub fn no_leader_advice(quorum_margin: Option<i64>) -> String {
    match quorum_margin {
        None => nodes::NO_QUORUM.into(),
        Some(0..) => "a majority of the voters is running, so an election should complete within a minute; if it \
            doesn't, check their disks, their logs and the network between them"
            .into(),
        Some(margin) => format!(
            "start or reconnect {} more voter(s) to resume writes without data loss; if that isn't possible, see \
             docs/operating/recovery.md",
            -margin
        ),
    }
}

/// Returns the id of the most recent leader that a quorum has confirmed, if there is one.
fn confirmed_leader(nodes: &[Node]) -> Option<u64> {
    // A ready node has heard from a quorum under its leader, which may be out of reach from here. A leader that has
    // lost its quorum leads no node, whether or not it knows that.
    let leaders = statuses(nodes).filter_map(|status| match status.role.as_str() {
        "Leader" if status.has_quorum() => Some((status.term, status.node_id)),
        "Leader" => None,
        _ if status.ready && status.leader_id > 0 => Some((status.term, status.leader_id)),
        _ => None,
    });
    leaders.max().map(|(_term, id)| id)
}

/// Returns the median of the nodes' reports, because log time also looks ahead to a node whose own clock is late.
fn log_time_ahead_ms(nodes: &[Node]) -> u64 {
    let mut reports_ms: Vec<u64> = statuses(nodes).map(|status| status.log_time_ahead_ms).collect();
    reports_ms.sort_unstable();
    reports_ms.get(reports_ms.len() / 2).copied().unwrap_or(0)
}

/// Describes each node that didn't return its status.
fn absence_problems(nodes: &[Node]) -> Vec<String> {
    let members_are_known = newest_status(nodes).is_some_and(|newest| !newest.voters.is_empty());
    let mut problems = Vec::new();
    for node in nodes.iter().filter(|node| node.status.is_none()) {
        if node.is_of_another_cluster() {
            let error = node.error.as_deref().unwrap_or("");
            problems.push(format!("{error}: stop that node, or remove it from the endpoints of every client"));
            continue;
        }
        let what = if node.refusal.is_some() { "refused the call" } else { "isn't responding" };
        let is_stray = members_are_known && node.member.is_none();
        let hint =
            if is_stray { " (no member has this address: check whether --endpoints is out of date)" } else { "" };
        problems.push(format!("{} {what}: {}{hint}", node.endpoint, node.error.as_deref().unwrap_or("")));
    }
    problems
}

/// Describes what the nodes report about themselves: that they aren't ready, that they are ready without being members,
/// that payments fail, and their warnings.
fn reported_problems(nodes: &[Node], newest: &NodeStatus) -> Vec<String> {
    let mut problems = Vec::new();
    for status in statuses(nodes).filter(|status| !status.ready) {
        let was_removed = status.draining && !newest.is_member(status.node_id);
        let why = if was_removed { "it is not a member" } else { &status.not_ready_because };
        problems.push(format!("node {} isn't ready: {why}", status.node_id));
    }
    for status in statuses(nodes).filter(|status| status.ready && newest.is_outsider(status.node_id)) {
        problems.push(format!("node {} is ready, but isn't a member of the cluster: stop it", status.node_id));
    }
    for status in statuses(nodes).filter(|status| status.ready && !status.pays()) {
        problems.push(format!("payments are failing on node {}: {}", status.node_id, status.payments_fail_because));
    }
    for status in statuses(nodes) {
        problems.extend(status.warnings.iter().map(|warning| format!("node {}: {warning}", status.node_id)));
    }
    problems
}

/// Describes each log index at which two replicas have different digests.
fn digest_problems(nodes: &[Node]) -> Vec<String> {
    let mut digests_by_index: BTreeMap<u64, BTreeSet<&str>> = BTreeMap::new();
    for status in statuses(nodes) {
        digests_by_index.entry(status.applied_index).or_default().insert(&status.digest);
    }
    let differing = digests_by_index.iter().filter(|(_, digests)| digests.len() > 1);
    differing.map(|(index, _)| format!("replicas differ at log index {index}: run `jangbu verify`")).collect()
}

fn suspended_writes_problem(suspension: &Suspension) -> Option<String> {
    if !suspension.writes_suspended {
        return None;
    }
    let exceptions = match suspension.allowed_writers.as_slice() {
        [] => String::new(),
        writers => format!(", except for {}", writers.join(", ")),
    };
    Some(format!("writes are suspended{exceptions}; to resume them, run: jangbu resume writes"))
}

fn pending_recovery_problem(nodes: &[Node]) -> String {
    let calling = statuses(nodes).flat_map(|status| &status.calling_old_node_ids);
    let calling: Vec<String> = calling.map(ToString::to_string).collect();
    if calling.is_empty() {
        return "writes are suspended after a recovery; if the old cluster is lost, run `jangbu resume writes`, which \
                stops it permanently"
            .into();
    }
    format!(
        "writes are suspended after a recovery, but the old cluster's node(s) {} are running; if a majority of its \
         voters can run, abandon the recovery",
        calling.join(", ")
    )
}

fn suspended_identity_warning(identity: &str) -> String {
    format!("{identity} is suspended; to resume it, run: jangbu resume identity {}", output::shell_word(identity))
}

fn lost_entries_problem(node_id: u64) -> String {
    format!(
        "node {node_id} has lost entries that it had acknowledged, for example after a restore from a disk snapshot, \
         and must not vote again: start a node with a new id, and run `jangbu node replace {node_id} PEER`"
    )
}

/// Formats the health as `jangbu cluster health` prints it.
pub fn health_text(health: &Health) -> String {
    let mut lines = vec![match (health.healthy, health.quorum_margin) {
        (Some(healthy), Some(margin)) => output::pairs([
            ("healthy", if healthy { "yes".into() } else { "no".into() }),
            ("writes available on", writable_text(health)),
            ("reads available on", format!("{} of {} nodes", health.nodes_readable, health.nodes_count)),
            ("leader", health.leader_id.map_or_else(|| "none".into(), |id| format!("node {id}"))),
            ("voters serving", format!("{} of {}", health.voters_serving, health.voters)),
            ("quorum margin", if health.uninitialized { "-".into() } else { margin_text(margin, health.leader_id) }),
        ]),
        _ => output::pairs([("healthy", "unknown: no node is reachable".into())]),
    }];
    if health.read_replicas > 0 {
        lines.push(format!("{} read replica(s): see `jangbu member list`", health.read_replicas));
    }
    lines.extend(health.warnings.iter().map(|warning| format!("warning: {warning}")));
    lines.extend(health.log_time_note());
    lines.extend(health.problems.iter().map(|problem| format!("- {problem}")));
    lines.join("\n")
}

fn writable_text(health: &Health) -> String {
    let text = format!("{} of {} nodes", health.nodes_writable, health.nodes_count);
    if health.suspension.writes_suspended { format!("{text}: WRITES ARE SUSPENDED") } else { text }
}

fn margin_text(quorum_margin: i64, leader_id: Option<u64>) -> String {
    match quorum_margin {
        0.. if leader_id.is_none() => "a majority is running, but has no leader".into(),
        margin @ 0.. => margin.to_string(),
        missing => format!("none: {} more voter(s) needed before writes can resume", -missing),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{gone, node};

    #[test]
    fn three_agreeing_nodes_with_one_leader_are_healthy() {
        let health = Health::of(&[node(1, "Follower", 7), node(2, "Leader", 7), node(3, "Follower", 7)]);
        assert_eq!(health.healthy, Some(true), "{health:?}");
        assert_eq!((health.leader_id, health.quorum_margin), (Some(2), Some(1)));
    }

    #[test]
    fn log_time_that_is_ahead_is_shown_and_no_problem() {
        let mut leader = node(1, "Leader", 7);
        let text = |leader: &Node| health_text(&Health::of(&[leader.clone(), node(2, "Follower", 7)]));
        leader.status.as_mut().unwrap().log_time_ahead_ms = 999;
        assert!(!text(&leader).contains("log time"));
        leader.status.as_mut().unwrap().log_time_ahead_ms = 600_000;
        assert!(text(&leader).contains("log time is 600 s ahead of the clocks"));
        assert_eq!(Health::of(&[leader]).healthy, Some(true));
    }

    #[test]
    fn one_late_clock_does_not_put_log_time_ahead() {
        let mut nodes = [node(1, "Leader", 7), node(2, "Follower", 7), node(3, "Follower", 7)];
        nodes[2].status.as_mut().unwrap().log_time_ahead_ms = 30_000;
        assert_eq!(Health::of(&nodes).log_time_note(), None);
    }

    #[test]
    fn write_and_read_availability_are_reported_separately() {
        let mut nodes = [node(1, "Leader", 7), node(2, "Follower", 7), node(3, "Follower", 7)];
        for status in nodes.iter_mut().filter_map(|node| node.status.as_mut()) {
            status.payments_fail_because = "commits have stalled for 3 s".into();
        }
        nodes[0].status.as_mut().unwrap().warnings = vec!["its disk has stalled for 3 s".into()];
        let health = Health::of(&nodes);
        assert_eq!((health.nodes_writable, health.nodes_readable, health.healthy), (0, 3, Some(false)));
        assert!(health.problems.contains(&"node 1: its disk has stalled for 3 s".into()), "{health:?}");
    }

    #[test]
    fn without_a_leader_the_advice_counts_the_voters_that_respond() {
        let survivor = |id| {
            let mut survivor = node(id, "Follower", 7);
            survivor.status.as_mut().unwrap().ready = false;
            survivor
        };
        let advice = |nodes: &[Node]| Health::of(nodes).verdict().unwrap_err().advice.unwrap();
        assert!(advice(&[survivor(1)]).starts_with("start or reconnect 1 more"));
        assert!(advice(&[survivor(1), survivor(2)]).starts_with("a majority of the voters is running"));
    }

    #[test]
    fn uninitialized_nodes_are_reported_with_advice() {
        let mut fresh = node(1, "Uninitialized", 0);
        let status = fresh.status.as_mut().unwrap();
        status.cluster_id = String::new();
        status.voters = Vec::new();
        status.ready = false;
        let failure = Health::of(&[fresh]).verdict().unwrap_err();
        assert_eq!(failure.kind, Kind::Unavailable);
        assert!(failure.advice.unwrap().contains("jangbu cluster init"));
    }

    #[test]
    fn a_cluster_with_one_node_down_serves_but_is_unhealthy() {
        let health = Health::of(&[node(1, "Follower", 7), node(2, "Leader", 7), gone("127.0.0.1:3")]);
        assert_eq!(health.verdict().unwrap_err().kind, Kind::Unhealthy);
        assert_eq!(health.quorum_margin, Some(0));
    }

    #[test]
    fn availability_counts_the_members_and_not_the_responses() {
        let counts = |third: Node| {
            let health = Health::of(&[third, node(1, "Follower", 7), node(2, "Leader", 7)]);
            (health.nodes_writable, health.nodes_readable, health.nodes_count)
        };
        assert_eq!(counts(gone("127.0.0.1:3")), (2, 2, 3));
        assert_eq!(counts(node(4, "Follower", 7)), (2, 2, 3), "node 4 is not a member");
    }

    #[test]
    fn a_ready_node_that_is_not_a_member_is_a_problem() {
        let health = Health::of(&[node(4, "Follower", 7), node(1, "Follower", 7), node(2, "Leader", 7)]);
        assert_eq!(health.problems, ["node 4 is ready, but isn't a member of the cluster: stop it"]);

        let mut leader = node(2, "Leader", 7);
        let replica = nodes::ReadReplica { node_id: 4, lag_entries: Some(0), last_contact_age_ms: Some(0) };
        leader.status.as_mut().unwrap().read_replicas.push(replica);
        let health = Health::of(&[node(4, "Learner", 7), node(1, "Follower", 7), leader]);
        assert!(health.problems.is_empty(), "a read replica belongs to the cluster: {:?}", health.problems);
    }

    #[test]
    fn suspended_writes_are_a_problem_and_a_suspended_identity_is_a_warning() {
        let mut leader = node(1, "Leader", 7);
        leader.status.as_mut().unwrap().suspension.suspended_identities = vec!["token:shop".into()];
        let health = Health::of(&[leader.clone()]);
        assert!(health.verdict().is_ok() && health.warnings[0].contains("jangbu resume identity token:shop"));

        leader.status.as_mut().unwrap().suspension.writes_suspended = true;
        let health = Health::of(&[leader]);
        assert_eq!((health.nodes_writable, health.nodes_readable), (0, 1));
        assert!(health.verdict().unwrap_err().advice.unwrap().ends_with("jangbu resume writes"));
    }

    #[test]
    fn the_health_of_an_unreachable_cluster_is_unknown() {
        let mut refusing = gone("a");
        refusing.refusal = Some(Failure::new(Kind::Denied, "a: the node speaks TLS"));
        let nodes = [gone("b"), refusing];
        let health = Health::of(&nodes);
        assert_eq!((health.healthy, health.leader_id, health.quorum_margin), (None, None, None));
        let text = health_text(&health);
        assert!(text.contains("unknown") && !text.contains("leader"), "{text}");
        assert_eq!(nodes::check_any_answer(&nodes).unwrap_err().kind, Kind::Denied, "it runs, so it isn't down");
        assert_eq!(nodes::check_any_answer(&nodes[..1]).unwrap_err().kind, Kind::Unavailable);
    }

    #[test]
    fn of_two_leaders_of_one_term_the_one_with_the_higher_id_knows_the_voters() {
        let mut earlier = node(1, "Leader", 7);
        let mut later = node(2, "Leader", 7);
        earlier.status.as_mut().unwrap().leader_id = 1;
        let status = later.status.as_mut().unwrap();
        status.leader_id = 2;
        status.voters = vec![2];
        let health = Health::of(&[later, earlier]);
        assert_eq!((health.leader_id, health.voters_serving), (Some(2), 1));
    }

    #[test]
    fn a_voter_whose_disk_is_stalled_does_not_count_for_the_quorum() {
        let mut nodes = [node(1, "Follower", 7), node(2, "Leader", 7), node(3, "Follower", 7)];
        nodes[0].status.as_mut().unwrap().is_disk_stalled = true;
        assert_eq!(Health::of(&nodes).quorum_margin, Some(0));
        assert_eq!(Health::of(&nodes[..2]).quorum_margin, Some(-1));
        nodes[2].status.as_mut().unwrap().is_disk_stalled = true;
        assert_eq!(Health::of(&nodes).quorum_margin, Some(-1));
    }

    #[test]
    fn a_drained_voter_counts_for_the_quorum() {
        let mut drained = node(1, "Follower", 7);
        let status = drained.status.as_mut().unwrap();
        status.ready = false;
        status.draining = true;
        let health = Health::of(&[drained, node(2, "Leader", 7), gone("c")]);
        assert_eq!((health.voters_serving, health.quorum_margin), (2, Some(0)));
    }

    #[test]
    fn a_leader_unreachable_from_the_command_is_not_an_outage() {
        let mut follower = node(1, "Follower", 7);
        follower.status.as_mut().unwrap().leader_id = 2;
        let health = Health::of(&[follower, gone("b"), gone("c")]);
        assert_eq!((health.leader_id, health.quorum_margin), (Some(2), Some(0)));
        assert_eq!(health.verdict().unwrap_err().kind, Kind::Unhealthy);
    }

    #[test]
    fn a_leader_without_a_quorum_does_not_count() {
        let mut cut_off = node(1, "Leader", 7);
        let status = cut_off.status.as_mut().unwrap();
        status.ready = false;
        status.staleness_ns = "2500000000".into();
        let health = Health::of(&[cut_off.clone(), gone("b"), gone("c")]);
        assert_eq!((health.leader_id, health.verdict().unwrap_err().kind), (None, Kind::Unavailable));
        // The others have elected one of them.
        let mut follower = node(2, "Follower", 7);
        follower.status.as_mut().unwrap().leader_id = 3;
        assert_eq!(Health::of(&[cut_off, follower, gone("c")]).leader_id, Some(3));
    }

    #[test]
    fn a_draining_leader_leads_until_another_one_does() {
        let mut draining = node(1, "Leader", 7);
        let status = draining.status.as_mut().unwrap();
        status.ready = false;
        status.draining = true;
        assert_eq!(Health::of(&[draining]).leader_id, Some(1));
    }

    #[test]
    fn the_exit_code_reports_a_missing_leader() {
        let health = Health::of(&[node(1, "Candidate", 7), gone("a"), gone("b")]);
        assert_eq!(health.verdict().unwrap_err().kind, Kind::Unavailable);
    }

    #[test]
    fn replicas_that_differ_at_one_index_are_a_problem() {
        let health = Health::of(&[node(1, "Leader", 7), node(2, "Follower", 8), node(3, "Follower", 7)]);
        assert!(health.problems[0].contains("differ at log index 9"), "{:?}", health.problems);
    }
}
