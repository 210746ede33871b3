//! Examples of the controller's decisions. `model.rs` tries random faults, and `tests/kubernetes` a real Kubernetes.

mod model;
mod simulated_kubernetes;

use jangbu_proto::cluster::v1::{
    self, ContinuousBackup, Lockout, NodeInfo, ProblemKind, StatusReply, Suspension, WriteFailures, WriteWindow,
};

use crate::{
    admission::{Admission, Refusal, accept_restore, admit},
    decision::{Action, decide, disruption_budget, learn},
    enrollment::{Contents, EnrollRequest},
    observation::{ClusterReport, Leader, Member, Node, Observation, Pod, Role, Voter},
    problems::{Problem, Reason, diagnose},
    recovery::{choose_leader, enter_phase},
    rollout::HealthHistory,
    state::{Phase, State},
    warning,
};

#[derive(Default)]
struct World {
    state: State,
    seen: Observation,
    health: HealthHistory,
    restore_node_id: Option<u64>,
}

const CANARY_S: i64 = 60;

fn pod(name: &str) -> Pod {
    Pod {
        name: name.into(),
        uid: name.into(),
        revision: "old".into(),
        ip: Some(name.into()),
        data_center: Some("a".into()),
        ..Pod::default()
    }
}

fn member(id: u64, peer_address: String, role: Role) -> Member {
    Member { id, peer_address, role, answers: true, has_caught_up: true }
}

/// Returns the leader that voter 1 becomes after `jangbu recover`.
fn survivor(cluster_id: &str) -> Leader {
    Leader {
        id: 1,
        cluster_id: cluster_id.into(),
        highest_node_id: 3,
        members: vec![member(1, "v1:7401".into(), Role::Voter)],
        ..Leader::default()
    }
}

/// Returns the report of a node whose cluster has a quorum, and has suspended writes.
fn suspended(cluster_id: &str) -> ClusterReport {
    ClusterReport { id: cluster_id.into(), has_quorum: true, ..ClusterReport::default() }
}

fn serving(cluster_id: &str) -> ClusterReport {
    ClusterReport { allows_writes: true, ..suspended(cluster_id) }
}

fn pending(cluster_id: &str, old_ids: &[&str]) -> ClusterReport {
    ClusterReport { pending_ids: old_ids.iter().copied().map(String::from).collect(), ..suspended(cluster_id) }
}

fn armed(cluster_id: &str, old_ids: &[&str]) -> ClusterReport {
    ClusterReport { superseded_ids: old_ids.iter().copied().map(String::from).collect(), ..suspended(cluster_id) }
}

fn without_quorum(report: ClusterReport) -> ClusterReport {
    ClusterReport { has_quorum: false, ..report }
}

fn problem(reason: Reason, name: &str) -> Result<u64, Refusal> {
    Err(Refusal::Problem(Problem::new(reason, name)))
}

/// Returns the status of a ready node without problems.
fn healthy() -> StatusReply {
    StatusReply { ready: true, leader_id: 1, ..StatusReply::default() }
}

/// Returns the status of a node whose release reports a problem without a kind.
fn untyped(detail: &str) -> StatusReply {
    StatusReply { warnings: vec![detail.into()], ..healthy() }
}

fn typed(kind: impl Into<i32>, detail: &str) -> StatusReply {
    StatusReply { problems: vec![v1::Problem { kind: kind.into(), detail: detail.into() }], ..untyped(detail) }
}

fn failing_payments(reason: &str) -> StatusReply {
    StatusReply { payments_fail_because: reason.into(), ..healthy() }
}

/// Returns whether an upgrade pauses if the canary and the outdated voters send these statuses.
fn is_upgrade_paused(canary: &StatusReply, outdated: &StatusReply) -> bool {
    let mut world = World::running(3);
    world.start_canary();
    world.observe_warnings(1, outdated);
    world.observe_warnings(2, canary);
    world.observe_warnings(3, outdated);
    world.seen.now_s += CANARY_S;
    let is_paused = world.settle().is_empty();
    if is_paused {
        assert_eq!(world.reasons(), [Reason::UpgradeStalled]);
    }
    is_paused
}

impl World {
    /// Returns a new installation, whose pods `v1`, `v2`, … have empty volumes.
    fn installed(count: u64) -> World {
        let mut world = World::default();
        world.seen.now_s = 100;
        world.seen.canary_s = CANARY_S;
        world.set_revision("old");
        world.grow_to(count);
        world
    }

    /// Returns a healthy cluster that node 1 leads. Each volume's id is its ordinal.
    fn running(count: u64) -> World {
        let mut world = World::installed(count);
        for ordinal in 1..=count {
            world.enroll_and_start(ordinal, ordinal);
        }
        world.settle();
        world
    }

    /// Returns the pending successor `d` of the cluster `c`, whose only running node is the survivor, node 1. Also
    /// returns the leader that `c` has if its other nodes come back.
    fn recovered(count: u64) -> (World, Leader) {
        let mut world = World::running(count);
        let mut old_leader = Leader { id: 2, ..world.leader().clone() };
        old_leader.members[0].answers = false;
        (2..=count).for_each(|ordinal| world.stop(ordinal));
        world.report(1, 1, pending("d", &["c"]));
        world.observe_leaders(vec![Leader { highest_node_id: count, ..survivor("d") }]);
        assert_eq!(world.settle(), ["record cluster id d"]);
        (world, old_leader)
    }

    fn grow_to(&mut self, count: u64) {
        self.seen.surplus_voters.clear();
        for ordinal in self.seen.voters.len() as u64 + 1..=count {
            let name = format!("v{ordinal}");
            self.seen.voters.push(Voter {
                ordinal,
                host: name.clone(),
                pod: Some(pod(&name)),
                name,
                ..Voter::default()
            });
        }
    }

    fn shrink_to(&mut self, count: u64) {
        for ordinal in count + 1..=self.seen.voters.len() as u64 {
            self.stop(ordinal);
        }
        self.seen.surplus_voters = self.seen.voters.split_off(count as usize);
    }

    fn voter(&mut self, ordinal: u64) -> &mut Voter {
        &mut self.seen.voters[ordinal as usize - 1]
    }

    fn leader(&mut self) -> &mut Leader {
        self.seen.leader.as_mut().unwrap()
    }

    fn ask(&mut self, pod_uid: &str, volume_id: u64, contents: Contents) -> Result<Admission, Refusal> {
        let request = EnrollRequest::of_volume(volume_id, contents);
        admit(&mut self.state, &self.seen, self.restore_node_id, pod_uid, &request)
    }

    fn enroll(&mut self, pod_uid: &str, volume_id: u64, contents: Contents) -> Result<u64, Refusal> {
        match self.ask(pod_uid, volume_id, contents)? {
            Admission::Voter { assignment, .. } | Admission::Replica(assignment) => Ok(assignment.node_id),
            other => panic!("{pod_uid} is told to {other:?}"),
        }
    }

    fn enroll_and_start(&mut self, ordinal: u64, volume_id: u64) {
        let id = self.enroll(&format!("v{ordinal}"), volume_id, Contents::Empty).unwrap();
        self.start(ordinal, id);
    }

    fn pod(&mut self, ordinal: u64) -> &mut Pod {
        self.voter(ordinal).pod.as_mut().unwrap()
    }

    /// Starts a node in a new pod, which has the present revision.
    fn start(&mut self, ordinal: u64, id: u64) {
        let revision = self.seen.revision.clone().unwrap();
        let created_at_s = self.seen.now_s;
        let voter = self.voter(ordinal);
        voter.node = Some(Node { id, is_ready: true, ..Node::default() });
        voter.is_of_another_cluster = false;
        voter.pod =
            Some(Pod { revision, created_at_s, running_since_s: Some(0), ready_since_s: Some(0), ..pod(&voter.name) });
        for member in self.seen.leader.iter_mut().flat_map(|leader| &mut leader.members) {
            member.answers |= member.id == id;
        }
    }

    fn warn(&mut self, ordinal: u64, detail: &str) {
        self.observe_warnings(ordinal, &untyped(detail));
    }

    /// Gives a voter's node the warnings that follow from a status.
    fn observe_warnings(&mut self, ordinal: u64, status: &StatusReply) {
        let voter = self.voter(ordinal);
        let endpoint = voter.client_address();
        let node = voter.node.as_mut().unwrap();
        let info = NodeInfo { node_id: node.id, ..NodeInfo::default() };
        node.warnings = warning::find(endpoint, &StatusReply { node: Some(info), ..status.clone() });
    }

    /// Stops a node, as between two starts of its container.
    fn stop(&mut self, ordinal: u64) {
        let voter = self.voter(ordinal);
        let id = voter.node.take().unwrap().id;
        let revision = voter.pod.take().unwrap().revision;
        voter.pod = Some(Pod { revision, ..pod(&voter.name) });
        for member in &mut self.leader().members {
            member.answers &= member.id != id;
        }
    }

    fn add_replica(&mut self, name: &str, is_running: bool) {
        self.seen.replicas.push(Pod { running_since_s: is_running.then_some(0), ..pod(name) });
        self.enroll(name, 0, Contents::Empty).unwrap();
    }

    fn set_revision(&mut self, revision: &str) {
        self.seen.revision = Some(revision.into());
    }

    /// Begins an upgrade to the revision `new`, and returns when voter 2 has started with it.
    fn start_canary(&mut self) {
        self.set_revision("new");
        assert_eq!(self.settle(), ["evict pod v2"]);
        self.start(2, 2);
        assert_eq!(self.step(), None);
    }

    fn elect(&mut self, members: Vec<Member>) {
        let highest_node_id = members.last().unwrap().id;
        self.seen.leader =
            Some(Leader { id: members[0].id, cluster_id: "c".into(), highest_node_id, members, ..Leader::default() });
    }

    /// Starts a node that reports on its cluster.
    fn report(&mut self, ordinal: u64, id: u64, cluster: ClusterReport) {
        self.start(ordinal, id);
        self.voter(ordinal).node.as_mut().unwrap().cluster = cluster;
    }

    /// Observes several nodes, or one, that each lead a quorum.
    fn observe_leaders(&mut self, leaders: Vec<Leader>) {
        choose_leader(&self.state, &mut self.seen, leaders);
    }

    /// Takes the most urgent action, and returns its description.
    fn step(&mut self) -> Option<String> {
        self.health.update(&mut self.seen);
        learn(&mut self.state, &self.seen);
        let action = decide(&self.state, &self.seen).into_iter().next()?;
        match action.clone() {
            Action::EnterPhase(phase) => enter_phase(&mut self.state, &self.seen, phase),
            Action::Bootstrap { peer_addresses, .. } => {
                self.elect((1..).zip(peer_addresses).map(|(id, address)| member(id, address, Role::Voter)).collect());
            }
            Action::Add { id, peer_address } => {
                let role = if peer_address.starts_with('v') { Role::Learner } else { Role::Replica };
                assert!(id > self.leader().highest_node_id);
                self.leader().highest_node_id = id;
                self.leader().members.push(member(id, peer_address, role));
            }
            Action::Promote { id } => {
                self.leader().members.iter_mut().find(|member| member.id == id).unwrap().role = Role::Voter
            }
            Action::Remove { id } => self.leader().members.retain(|member| member.id != id),
            Action::EvictPod { uid, .. } | Action::DeletePod { uid, .. } => {
                let voters = self.seen.voters.iter_mut().filter_map(|voter| voter.pod.as_mut());
                voters.chain(&mut self.seen.replicas).find(|pod| pod.uid == uid).unwrap().is_terminating = true;
            }
        }
        Some(action.to_string())
    }

    /// Takes actions until none is left.
    fn settle(&mut self) -> Vec<String> {
        std::iter::from_fn(|| self.step()).take(20).collect()
    }

    fn configure_restore(&mut self, source: Option<&str>) -> Result<(), Reason> {
        accept_restore(&mut self.state, source).map_err(|problem| problem.reason)
    }

    fn reasons(&self) -> Vec<Reason> {
        diagnose(&self.state, &self.seen).iter().map(|problem| problem.reason).collect()
    }
}

#[test]
fn bootstrap_waits_for_all_voters_and_is_recorded_first() {
    let mut world = World::installed(3);
    world.enroll_and_start(3, 3);
    world.enroll_and_start(1, 1);
    assert_eq!(world.step(), None);
    world.enroll_and_start(2, 2);
    assert_eq!(
        world.settle(),
        [
            "enter phase Bootstrapping",
            "bootstrap a cluster with members v1:7401, v2:7401, v3:7401",
            "record cluster id c"
        ]
    );
    assert_eq!(world.reasons(), []);
}

#[test]
fn empty_volumes_get_no_id_without_a_quorum() {
    for phase in [Phase::Bootstrapping, Phase::Restored, Phase::Running { cluster_id: "c".into() }] {
        let mut world = World { state: World::running(3).state, ..World::installed(3) };
        world.state.phase = phase;
        assert_eq!(world.enroll("v1", 77, Contents::Empty), problem(Reason::EmptyVolume, "v1"));
        assert_eq!(world.reasons(), [Reason::QuorumLost]);
    }
}

#[test]
fn nodes_that_kept_only_their_identities_do_not_bootstrap_a_second_cluster() {
    let mut world = World::running(3);
    world.seen.leader = None;
    assert_eq!(world.step(), None);
}

#[test]
fn one_old_volume_prevents_bootstrap_after_the_state_was_lost() {
    let mut world = World::installed(3);
    world.enroll_and_start(1, 1);
    world.enroll_and_start(2, 2);
    for contents in [Contents::Node { id: 3 }, Contents::Data] {
        assert_eq!(world.enroll("v3", 3, contents), problem(Reason::UnknownVolume, "v3"));
    }
    assert_eq!(world.step(), None);
    // With supplied CAs, the old node still answers the controller.
    world.voter(3).node = Some(Node { id: 3, voter_ids: vec![1, 2, 3], ..Node::default() });
    assert_eq!(world.enroll("v3", 3, Contents::Node { id: 3 }), Ok(3));
    assert_eq!(world.step(), None);
}

#[test]
fn a_renewal_needs_no_quorum() {
    let mut world = World { state: World::running(3).state, ..World::installed(3) };
    assert_eq!(world.enroll("v2", 2, Contents::Node { id: 2 }), Ok(2));
}

#[test]
fn a_silent_voter_is_only_reported() {
    let mut world = World::running(3);
    world.stop(2);
    assert_eq!(world.step(), None);
    assert_eq!(world.reasons(), [Reason::VoterDown]);
}

#[test]
fn a_lost_volume_is_replaced_once_the_old_node_is_silent() {
    let mut world = World::running(3);
    assert!(matches!(world.enroll("v2", 77, Contents::Empty), Err(Refusal::Wait(_))));
    world.stop(2);
    assert_eq!(world.enroll("v2", 77, Contents::Empty), Ok(4));
    world.enroll_and_start(2, 77);
    assert_eq!(world.settle(), ["add node 4 at v2:7401", "promote node 4 to voter", "remove node 2"]);
}

#[test]
fn a_volume_that_is_lost_at_any_step_of_a_replacement_leaves_no_stray_member() {
    for steps_count in 0..=3 {
        let mut world = World::running(5);
        world.stop(2);
        world.enroll_and_start(2, 77);
        for _ in 0..steps_count {
            world.step().unwrap();
        }
        world.stop(2);
        world.enroll_and_start(2, 78);
        world.settle();
        assert_eq!(world.leader().members.iter().map(|member| member.id).collect::<Vec<_>>(), [1, 3, 4, 5, 7]);
    }
}

#[test]
fn voters_are_added_one_at_a_time() {
    let mut world = World::running(3);
    world.grow_to(5);
    world.enroll_and_start(5, 5);
    for _ in ["add", "promote"] {
        assert_eq!(world.enroll("v4", 4, Contents::Empty), Err(Refusal::Wait("another voter is joining")));
        world.step().unwrap();
    }
    world.enroll_and_start(4, 4);
    assert_eq!(world.settle(), ["add node 5 at v4:7401", "promote node 5 to voter"]);
}

#[test]
fn five_voters_shrink_to_three_and_grow_again_on_their_old_volumes() {
    let mut world = World::running(5);
    world.shrink_to(3);
    assert_eq!(disruption_budget(&world.seen), Some(4));
    assert_eq!(world.settle(), ["remove node 5", "remove node 4"]);
    assert_eq!(disruption_budget(&world.seen), Some(2));
    assert_eq!(world.reasons(), []);

    let copy = world.state.clone();
    world.grow_to(5);
    world.pod(4).restarts_count = 1;
    assert_eq!(world.ask("v4", 4, Contents::Node { id: 4 }), Ok(Admission::Discard));
    assert_eq!(world.settle(), ["delete pod v4 because its node was removed by a scale-down"]);
    assert_eq!(world.ask("v4", 4, Contents::Data), Ok(Admission::Discard));
    world.enroll_and_start(4, 4);
    assert_eq!(world.settle(), ["add node 6 at v4:7401", "promote node 6 to voter"]);

    world.state = copy;
    assert_eq!(world.enroll("v4", 4, Contents::Node { id: 6 }), Ok(6), "an old copy of the state learns the new id");
}

#[test]
fn no_member_is_removed_unless_three_healthy_voters_remain() {
    let mut too_few = World::running(3);
    too_few.shrink_to(2);
    assert_eq!(too_few.step(), None);
    assert_eq!(too_few.reasons(), [Reason::SurplusVoter]);

    let mut world = World::running(5);
    world.warn(2, "its disk is almost full");
    world.shrink_to(3);
    assert_eq!(world.step(), None);
    assert_eq!(world.reasons(), [Reason::SurplusVoter; 2]);

    world.stop(2);
    world.seen.leader = None;
    world.voter(1).node.as_mut().unwrap().voter_ids = vec![1, 2, 3, 4, 5];
    assert_eq!(world.step(), None);
    assert_eq!(world.reasons(), [Reason::SurplusVoter, Reason::SurplusVoter, Reason::QuorumLost]);
    world.grow_to(5);
    assert_eq!(world.enroll("v4", 4, Contents::Node { id: 4 }), Ok(4));
}

#[test]
fn the_data_of_a_node_that_someone_else_has_removed_is_kept() {
    let mut world = World::running(5);
    world.stop(5);
    world.leader().members.pop();
    assert_eq!(world.step(), None);
    assert_eq!(world.enroll("v5", 5, Contents::Node { id: 5 }), Ok(5));
}

#[test]
fn an_upgrade_watches_its_canary_and_evicts_the_leader_last() {
    let mut world = World::running(3);
    world.start_canary();
    world.seen.now_s += CANARY_S - 1;
    assert_eq!(world.step(), None);
    world.seen.now_s += 1;
    for ordinal in [3, 1] {
        assert_eq!(world.settle(), [format!("evict pod v{ordinal}")]);
        world.start(ordinal, ordinal);
    }
    assert_eq!(world.step(), None);
    assert_eq!(world.state.proven_revisions, ["old", "new"]);
}

#[test]
fn a_crash_between_two_rounds_restarts_the_canary_time() {
    let mut world = World::running(3);
    world.start_canary();
    world.pod(2).restarts_count = 1;
    world.seen.now_s += CANARY_S;
    assert_eq!(world.step(), None);
    assert_eq!(world.reasons(), [Reason::UpgradeStalled]);
}

#[test]
fn a_voter_that_restarts_beside_a_crashing_canary_keeps_its_revision() {
    let mut world = World::running(3);
    world.start_canary();
    world.stop(2);
    world.stop(3);
    world.seen.leader = None;
    assert_eq!(world.step(), None);
    assert_eq!(world.reasons(), [Reason::UpgradeStalled, Reason::QuorumLost]);

    world.set_revision("old");
    assert_eq!(world.settle(), ["delete pod v2 because it is outdated and down"]);
}

#[test]
fn a_second_upgrade_goes_to_the_failed_canary() {
    let mut world = World::running(3);
    world.start_canary();
    world.warn(2, "its disk is almost full");
    world.set_revision("newer");
    world.stop(3);
    assert_eq!(world.step(), None);
}

#[test]
fn a_new_warning_stops_an_upgrade_and_no_warning_stops_its_rollback() {
    let mut world = World::running(3);
    world.start_canary();
    world.warn(2, "its disk is almost full");
    world.voter(3).is_claim_deleted = true;
    world.seen.now_s += CANARY_S;
    assert_eq!(world.step(), None);
    assert_eq!(world.reasons(), [Reason::UpgradeStalled]);

    world.voter(3).is_claim_deleted = false;
    world.warn(1, "its disk has stalled for 3 s");
    world.set_revision("old");
    assert_eq!(world.settle(), ["evict pod v2"]);
}

#[test]
fn a_canary_whose_pod_is_not_ready_stops_an_upgrade() {
    let mut world = World::running(3);
    world.start_canary();
    world.pod(2).ready_since_s = None;
    world.seen.now_s += CANARY_S;
    world.stop(3);
    assert_eq!(world.step(), None);
    assert_eq!(world.reasons(), [Reason::UpgradeStalled, Reason::VoterDown]);
}

/// A kind of problem that a later release has added.
const LATER_KIND: i32 = 1_000;

#[test]
fn a_warning_of_all_voters_stops_no_upgrade() {
    let stalled = |detail: &str| typed(ProblemKind::DiskStalled, detail);
    // Each row has the situation, the canary's status, and the status of the outdated voters.
    let rows = [
        ("a kind was reworded", stalled("a sync hangs"), stalled("its disk has stalled")),
        ("only the canary sends kinds", stalled("stalled for 3 s"), untyped("stalled for 12 s")),
        ("only the canary sends no kinds", untyped("stalled for 3 s"), stalled("stalled for 12 s")),
        ("no voter sends kinds", untyped("stalled for 3 s"), untyped("stalled for 12 s")),
        ("the kind is unknown", typed(LATER_KIND, "it is too hot"), typed(LATER_KIND, "it is too hot")),
        ("payments fail everywhere", failing_payments("no commits"), failing_payments("commits have stalled")),
    ];
    for (situation, canary, outdated) in rows {
        assert!(!is_upgrade_paused(&canary, &outdated), "{situation}");
    }
}

#[test]
fn a_warning_of_only_the_canary_stops_an_upgrade() {
    let full = || typed(ProblemKind::DiskAlmostFull, "its disk is almost full");
    // Each row has the situation, the canary's status, and the status of the outdated voters.
    let rows = [
        ("the others are healthy", full(), healthy()),
        ("the others have another kind", full(), typed(ProblemKind::DiskStalled, "its disk is almost full")),
        ("the others have another problem without a kind", full(), untyped("its disk has stalled")),
        ("no voter sends kinds", untyped("its disk is almost full"), untyped("its disk has stalled")),
        ("the kind is unknown", typed(LATER_KIND, "it is too hot"), healthy()),
        ("the unknown kinds differ", typed(LATER_KIND, "it is too hot"), typed(LATER_KIND + 1, "it is too cold")),
        ("payments fail only through the canary", failing_payments("it can't reach the leader"), healthy()),
        ("payments fail besides a shared problem", StatusReply { payments_fail_because: "x".into(), ..full() }, full()),
    ];
    for (situation, canary, outdated) in rows {
        assert!(is_upgrade_paused(&canary, &outdated), "{situation}");
    }
}

#[test]
fn a_problem_of_the_whole_cluster_is_no_warning_of_the_voter_that_reports_it() {
    let failures = vec![WriteFailures { outcome: "overloaded".into(), count: 100 }];
    let write_windows = vec![WriteWindow { requests_count: 100, failures }; 3];
    let continuous_backups = vec![ContinuousBackup { lag_s: 3_600, ..ContinuousBackup::default() }];
    let lockouts = vec![Lockout { identity: "shop".into(), reason: "expired".into() }];
    let suspension = Some(Suspension { writes_suspended: true, ..Suspension::default() });
    let rows = [
        ("writes fail", StatusReply { write_windows, ..healthy() }),
        ("a backup lags", StatusReply { continuous_backups, ..healthy() }),
        ("a client is locked out", StatusReply { lockouts, ..healthy() }),
        ("writes are suspended", StatusReply { suspension, ..healthy() }),
        ("a clock has jumped", StatusReply { clock_jump_ms: 600_000, ..healthy() }),
        ("there is no leader", StatusReply { ready: false, leader_id: 0, ..failing_payments("no leader is known") }),
    ];
    for (situation, status) in rows {
        assert!(!is_upgrade_paused(&status, &healthy()), "{situation}");
    }
}

#[test]
fn an_unhealthy_canary_is_rolled_back_while_another_of_five_voters_is_down() {
    let mut world = World::running(5);
    world.start_canary();
    world.warn(2, "its disk is almost full");
    world.stop(5);
    world.set_revision("old");
    assert_eq!(world.settle(), ["delete pod v2 because it is outdated and unhealthy"]);
}

#[test]
fn a_canary_that_leads_without_answering_is_rolled_back() {
    let mut world = World::running(3);
    world.start_canary();
    world.voter(2).node = None;
    world.seen.leader = None;
    world.set_revision("old");
    for ordinal in [1, 3] {
        assert_eq!(world.step(), None);
        world.voter(ordinal).node.as_mut().unwrap().voter_ids = vec![1, 2, 3];
    }
    assert_eq!(world.settle(), ["delete pod v2 because it is outdated and unhealthy"]);
}

#[test]
fn a_rollback_stops_if_the_old_revision_no_longer_starts() {
    let mut world = World::running(3);
    world.set_revision("new");
    (1..=3).for_each(|ordinal| world.start(ordinal, ordinal));
    assert_eq!(world.step(), None);

    world.set_revision("old");
    assert_eq!(world.settle(), ["evict pod v2"]);
    world.start(2, 2);
    world.stop(2);
    world.stop(3);
    assert_eq!(world.step(), None);
}

#[test]
fn a_rollback_stops_for_a_warning_that_it_causes_and_for_no_other() {
    let upgraded = || {
        let mut world = World::running(3);
        world.set_revision("new");
        (1..=3).for_each(|ordinal| world.start(ordinal, ordinal));
        assert_eq!(world.step(), None);
        world.seen.now_s += 1;
        world.set_revision("old");
        world
    };
    let mut world = upgraded();
    assert_eq!(world.settle(), ["evict pod v2"]);
    world.start(2, 2);
    world.warn(2, "its disk is almost full");
    assert_eq!(world.step(), None);
    assert_eq!(world.reasons(), [Reason::UpgradeStalled]);

    let mut world = upgraded();
    world.warn(2, "its disk is almost full");
    for ordinal in [3, 1, 2] {
        assert_eq!(world.settle(), [format!("evict pod v{ordinal}")]);
        world.start(ordinal, ordinal);
    }
}

#[test]
fn an_upgrade_rescues_voters_that_can_no_longer_start() {
    let mut world = World::running(3);
    for ordinal in 1..=3 {
        world.stop(ordinal);
        world.pod(ordinal).cannot_start = true;
    }
    world.seen.leader = None;
    world.set_revision("more memory");
    assert_eq!(world.settle(), ["delete pod v1 because it is outdated and down"]);
    world.start(1, 1);
    assert_eq!(world.settle().len(), 2);
}

#[test]
fn without_a_quorum_neither_a_running_voter_nor_a_deleted_claim_is_given_up() {
    let mut world = World::running(3);
    world.set_revision("new");
    for ordinal in 1..=3 {
        world.stop(ordinal);
        world.pod(ordinal).cannot_start = true;
    }
    world.seen.leader = None;
    world.pod(1).running_since_s = Some(0);
    world.voter(2).is_claim_deleted = true;
    assert_eq!(world.settle(), ["delete pod v3 because it is outdated and down"]);
}

#[test]
fn deleted_claims_are_released_one_at_a_time() {
    let mut world = World::running(3);
    world.seen.voters.iter_mut().for_each(|voter| voter.is_claim_deleted = true);
    assert_eq!(world.settle(), ["evict pod v2"]);
    world.stop(2);
    assert_eq!(world.settle(), ["delete pod v2 because its claim was deleted"]);
}

#[test]
fn a_restored_cluster_is_adopted_and_never_restored_again() {
    let mut world = World { restore_node_id: Some(1_000), ..World::installed(3) };
    world.configure_restore(Some("monday")).unwrap();
    assert!(matches!(world.ask("v2", 2, Contents::Empty), Err(Refusal::Wait(_))));
    assert!(matches!(world.ask("v1", 1, Contents::Empty), Ok(Admission::Restore(_))));
    world.set_revision("new");
    assert!(world.enroll("v1", 1, Contents::Data).is_err(), "an outdated pod may have restored another backup");
    world.set_revision("old");
    assert_eq!(world.enroll("v1", 1, Contents::Data), Ok(1_000));
    assert_eq!(world.enroll("v1", 77, Contents::Empty), problem(Reason::EmptyVolume, "v1"));

    world.start(1, 1_000);
    world.elect(vec![member(1_000, "v1:7401".into(), Role::Voter)]);
    world.enroll_and_start(2, 2);
    assert_eq!(world.settle(), ["record cluster id c", "add node 1001 at v2:7401", "promote node 1001 to voter"]);
}

#[test]
fn a_recovered_cluster_is_adopted_and_gets_new_voters_on_empty_volumes() {
    let (mut world, _) = World::recovered(3);
    assert_eq!(world.reasons(), [Reason::VoterDown; 2]);
    assert_eq!(world.enroll("v2", 2, Contents::Node { id: 2 }), Ok(2), "an old volume keeps its data");

    world.enroll_and_start(2, 77);
    assert_eq!(world.settle(), ["add node 4 at v2:7401", "promote node 4 to voter"]);
}

#[test]
fn a_cluster_that_was_recovered_twice_is_adopted() {
    for report in [pending("e", &["c", "d"]), armed("e", &["c", "d"])] {
        let mut world = World::running(3);
        world.stop(2);
        world.report(1, 1, report);
        world.observe_leaders(vec![survivor("e")]);
        assert!(matches!(world.enroll("v2", 77, Contents::Empty), Err(Refusal::Wait(_))));
        assert_eq!(world.settle(), ["record cluster id e"]);
    }
}

#[test]
fn a_recovered_copy_and_the_successor_of_another_cluster_are_ignored() {
    for report in [serving("y"), pending("y", &["x"]), armed("y", &["x"])] {
        let mut world = World::running(3);
        let own_leader = world.leader().clone();
        world.report(1, 1, report);
        world.observe_leaders(vec![survivor("y")]);
        assert_eq!(world.step(), None);
        assert_eq!(world.reasons(), [Reason::QuorumLost]);

        world.report(2, 2, serving("c"));
        world.observe_leaders(vec![survivor("y"), own_leader]);
        assert_eq!(world.leader().cluster_id, "c");
    }
}

#[test]
fn an_old_cluster_with_a_quorum_is_preferred_until_the_survivor_is_armed() {
    let mut world = World::running(3);
    let old_leader = Leader { id: 2, ..world.leader().clone() };
    world.report(1, 1, pending("d", &["c"]));
    world.report(2, 2, serving("c"));
    world.observe_leaders(vec![old_leader.clone(), survivor("d")]);
    assert_eq!(world.step(), None);
    assert_eq!(world.reasons(), [Reason::VoterDown], "the survivor isn't taken for member 1");

    world.report(1, 1, armed("d", &["c"]));
    world.observe_leaders(vec![old_leader, survivor("d")]);
    assert_eq!(world.settle(), ["record cluster id d"]);
    assert_eq!(world.state.pending_recovery, None);
}

#[test]
fn abandoning_a_recovery_costs_one_replacement() {
    let (mut world, old_leader) = World::recovered(3);
    world.report(2, 2, serving("c"));
    world.report(3, 3, serving("c"));
    world.observe_leaders(vec![survivor("d"), old_leader]);
    assert_eq!(world.settle(), ["record cluster id c"]);
    assert_eq!(world.state.pending_recovery, None);

    world.enroll_and_start(1, 77);
    assert_eq!(world.settle(), ["add node 4 at v1:7401", "promote node 4 to voter", "remove node 1"]);
}

#[test]
fn a_node_that_was_added_to_an_abandoned_recovery_is_not_awaited() {
    let (mut world, old_leader) = World::recovered(5);
    world.enroll_and_start(5, 55);
    assert_eq!(world.settle(), ["add node 6 at v5:7401", "promote node 6 to voter"]);
    world.report(5, 6, pending("d", &["c"]));
    (2..=4).for_each(|ordinal| world.report(ordinal, ordinal, serving("c")));
    world.observe_leaders(vec![survivor("d"), old_leader]);
    assert_eq!(world.settle(), ["record cluster id c"]);

    world.enroll_and_start(1, 77);
    assert_eq!(world.settle(), ["add node 7 at v1:7401", "promote node 7 to voter", "remove node 1"]);
}

#[test]
fn an_old_volume_that_was_replaced_gets_certificates_while_the_recovery_is_pending() {
    let (mut world, _) = World::recovered(3);
    assert_eq!(world.enroll("v2", 77, Contents::Empty), Ok(4));
    assert_eq!(world.enroll("v3", 2, Contents::Node { id: 2 }), problem(Reason::UnknownVolume, "v3"));
    assert_eq!(world.enroll("v2", 2, Contents::Node { id: 2 }), Ok(2));
}

#[test]
fn no_old_volume_is_emptied_or_released_while_the_recovery_is_pending() {
    let (mut world, _) = World::recovered(3);
    world.state.voters.get_mut("v3").unwrap().is_scaled_away = true;
    world.voter(2).is_claim_deleted = true;
    assert_eq!(world.enroll("v3", 3, Contents::Node { id: 3 }), Ok(3));
    assert_eq!(world.step(), None);

    world.report(1, 1, armed("d", &["c"]));
    assert_eq!(world.settle(), ["delete pod v2 because its claim was deleted"]);
    assert_eq!(world.ask("v3", 3, Contents::Node { id: 3 }), Ok(Admission::Discard));
}

#[test]
fn the_controller_never_returns_once_writes_were_allowed() {
    for report in [without_quorum(armed("d", &["c"])), serving("d")] {
        let (mut world, old_leader) = World::recovered(3);
        world.report(2, 2, serving("c"));
        // The second report is that of a node which hasn't learned that writes were allowed.
        for report in [report, without_quorum(pending("d", &["c"]))] {
            world.report(1, 1, report);
            world.observe_leaders(vec![old_leader.clone()]);
            assert_eq!(world.step(), None);
            assert_eq!(world.state.cluster_id(), Some("d"));
        }
    }
}

#[test]
fn a_successor_that_omits_its_recovery_only_delays_a_return() {
    let (mut world, old_leader) = World::recovered(3);
    world.report(1, 1, suspended("d"));
    world.report(2, 2, serving("c"));
    world.observe_leaders(vec![survivor("d"), old_leader.clone()]);
    assert_eq!(world.step(), None);

    // A node that is catching up doesn't have the suspension yet.
    world.report(1, 1, without_quorum(serving("d")));
    world.report(2, 2, serving("c"));
    world.observe_leaders(vec![old_leader]);
    assert_eq!(world.settle(), ["record cluster id c"]);
}

#[test]
fn a_pending_recovery_can_be_replaced_by_the_recovery_of_another_old_volume() {
    let (mut world, _) = World::recovered(3);
    world.stop(1);
    world.report(2, 2, pending("e", &["c"]));
    world.observe_leaders(vec![Leader { id: 2, ..survivor("e") }]);
    assert_eq!(world.step().unwrap(), "record cluster id e");
}

#[test]
fn a_replica_is_a_member_while_its_pod_exists() {
    let mut world = World::running(3);
    world.add_replica("r1", true);
    assert_eq!(world.settle(), ["add node 4 at r1:7401"]);
    world.seen.replicas[0].is_terminating = true;
    assert_eq!(world.step(), None);
    world.seen.replicas.clear();
    assert_eq!(world.settle(), ["remove node 4"]);
    assert!(world.enroll("r1", 0, Contents::Node { id: 4 }).is_err());
}

#[test]
fn a_replica_gets_no_other_identity_whatever_it_claims() {
    let mut world = World::running(3);
    world.add_replica("r1", true);
    let admission = world.ask("r1", 1, Contents::Node { id: 1 });
    assert!(matches!(admission, Ok(Admission::Replica(assignment)) if assignment.node_id == 4));
}

#[test]
fn a_stuck_replica_is_overtaken_and_deleted() {
    let mut world = World::running(3);
    world.add_replica("r1", false);
    world.add_replica("r2", true);
    assert_eq!(world.step(), None);
    world.seen.now_s += 60;
    assert_eq!(world.step().unwrap(), "add node 5 at r2:7401");
    assert!(world.step().unwrap().starts_with("delete pod r1"));
}

#[test]
fn a_voter_is_never_overtaken() {
    let mut world = World::running(3);
    world.stop(2);
    assert_eq!(world.enroll("v2", 77, Contents::Empty), Ok(4));
    world.add_replica("r1", true);
    world.seen.now_s += 3_600;
    assert_eq!(world.step(), None);
    world.start(2, 4);
    assert_eq!(world.settle().last().unwrap(), "add node 5 at r1:7401");
}

#[test]
fn an_unfinished_restore_never_becomes_an_empty_cluster() {
    let mut world = World::installed(3);
    world.configure_restore(Some("monday")).unwrap();
    assert_eq!(world.configure_restore(None), Err(Reason::RestoreUnfinished));
    assert!(world.enroll("v1", 1, Contents::Empty).is_err());
}

#[test]
fn a_restore_can_be_changed_only_until_the_cluster_begins() {
    assert_eq!(World::running(3).configure_restore(Some("monday")), Err(Reason::RestoreRefused));

    let mut world = World { restore_node_id: Some(1_000), ..World::installed(3) };
    world.configure_restore(Some("monday")).unwrap();
    world.configure_restore(Some("tuesday")).unwrap();
    world.enroll("v1", 1, Contents::Data).unwrap();
    assert_eq!(world.configure_restore(Some("monday")), Err(Reason::RestoreRefused));
    assert_eq!(world.configure_restore(Some("tuesday")), Ok(()));
    assert_eq!(world.configure_restore(None), Ok(()));
}
