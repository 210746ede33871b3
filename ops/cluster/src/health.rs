//! The report and the exit code of `jangbu cluster health`.
//!
//! Not here: what is a problem, and which problems make the command fail (`problems.rs`).

use jangbu_program::{
    failure::{Failure, Kind},
    output,
};
use serde::Serialize;

use crate::{
    nodes::{self, Node, Suspension, newest_status, statuses},
    problems::{self, Problem},
    quorum,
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
    /// The time by which log time is ahead of the clocks. [`crate::problems`] decides whether that is a problem.
    log_time_ahead_ms: u64,
    /// The descriptions of the problems that make the cluster unhealthy.
    pub problems: Vec<String>,
    /// The kind of each of `problems`, in the same order.
    problem_kinds: Vec<problems::Kind>,
    pub read_replicas: usize,
    /// The descriptions of the other problems.
    pub warnings: Vec<String>,
    pub suspension: Suspension,
    /// Whether a recovery has created the cluster, and no operator has allowed writes yet.
    is_recovery_pending: bool,
}

impl Health {
    /// Derives the leader, the quorum margin and the problems from the nodes' statuses. The most recent status decides
    /// which nodes are members.
    pub fn of(nodes: &[Node]) -> Health {
        let (failures, warnings): (Vec<Problem>, Vec<Problem>) =
            problems::find(nodes).into_iter().partition(Problem::is_failure);
        let problem_kinds = failures.iter().map(|problem| problem.kind).collect();
        let problems: Vec<String> = failures.into_iter().map(|problem| problem.description).collect();
        let Some(newest) = newest_status(nodes) else {
            return Health { problems, problem_kinds, ..Health::default() };
        };

        let voters = statuses(nodes).filter(|status| newest.voters.contains(&status.node_id));
        let members_count = newest.voters.len() + newest.learners.len();
        let member_statuses = || statuses(nodes).filter(|status| newest.is_member(status.node_id));
        let nodes_writable = match newest.suspension.writes_suspended {
            true => 0,
            false => member_statuses().filter(|status| status.pays()).count(),
        };
        Health {
            healthy: Some(problems.is_empty()),
            uninitialized: statuses(nodes).all(|status| status.cluster_id.is_empty()),
            leader_id: quorum::confirmed_leader(nodes),
            nodes_count: if members_count == 0 { statuses(nodes).count() } else { members_count },
            nodes_writable,
            nodes_readable: member_statuses().filter(|status| status.ready).count(),
            voters: newest.voters.len(),
            voters_serving: voters.filter(|status| status.serves()).count(),
            quorum_margin: quorum::margin(nodes),
            log_time_ahead_ms: log_time_ahead_ms(nodes),
            problems,
            problem_kinds,
            read_replicas: newest.read_replicas.len(),
            warnings: warnings.into_iter().map(|problem| problem.description).collect(),
            suspension: newest.suspension.clone(),
            is_recovery_pending: newest.is_recovery_pending,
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
        if self.problem_kinds == [problems::Kind::WritesSuspended] {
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

/// Returns the median of the nodes' reports, because log time also looks ahead to a node whose own clock is late.
fn log_time_ahead_ms(nodes: &[Node]) -> u64 {
    let mut reports_ms: Vec<u64> = statuses(nodes).map(|status| status.log_time_ahead_ms).collect();
    reports_ms.sort_unstable();
    reports_ms.get(reports_ms.len() / 2).copied().unwrap_or(0)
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
