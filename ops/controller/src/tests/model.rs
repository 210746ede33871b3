//! A property test: the controller's pure decisions run against `simulated_kubernetes.rs`, under random faults.
//!
//! Properties
//! * No action takes away a quorum, and no removal leaves fewer than three voters.
//! * The cluster is bootstrapped at most once, no id goes to two volumes, and no member's data is discarded.
//! * The controller gives a bad revision to no second voter.
//! * Once the faults end, the cluster converges to the StatefulSet, unless a majority of its volumes is lost.
//!
//! The cases are the same in each run. `PROPTEST_CASES=100000 PROPTEST_RNG_SEED=2` tries more, and others.

use std::collections::{BTreeMap, BTreeSet};

use proptest::{collection::vec, prelude::*, sample::select, test_runner::RngSeed};

use super::simulated_kubernetes::{CANARY_S, Container, Kubernetes, ORDINALS, Quality, REPORT_LAG_MAX, TICK_S};
use crate::{
    admission::{Admission, admit},
    decision::{Action, decide, learn},
    enrollment::{Contents, EnrollRequest},
    observation::{Observation, Role},
    problems::{Reason, diagnose},
    rollout::{self, HealthHistory},
    state::{Phase, State},
};

/// How many rounds the controller gets to converge. It needs far fewer to replace and upgrade every voter.
const CONVERGENCE_ROUNDS: usize = 300;

#[derive(Clone, Copy, Debug)]
enum Event {
    Crash {
        ordinal: u64,
        down_s: i64,
    },
    /// Someone else deletes a pod, as a drain does.
    DeletePod(u64),
    DeleteClaim(u64),
    LoseVolume(u64),
    Upgrade(Quality),
    RollBack,
    Scale(u64),
    RestartController,
}

/// An event, and the rounds that follow it.
#[derive(Clone, Debug)]
struct Step {
    event: Event,
    /// Whether the event falls between an observation and the action that is decided on it.
    is_during_round: bool,
    rounds_count: usize,
    report_lag: usize,
}

fn step() -> impl Strategy<Value = Step> {
    let ordinal = || select(&ORDINALS[..]);
    let quality = prop_oneof![
        2 => Just(Quality::Good),
        1 => Just(Quality::NeverStarts),
        1 => (0..CANARY_S - TICK_S).prop_map(Quality::CrashesAfter),
        1 => Just(Quality::Warns),
        1 => Just(Quality::SidecarFails),
        1 => Just(Quality::NeverReady),
    ];
    let event = prop_oneof![
        5 => (ordinal(), 0..3 * CANARY_S).prop_map(|(ordinal, down_s)| Event::Crash { ordinal, down_s }),
        1 => ordinal().prop_map(Event::DeletePod),
        1 => ordinal().prop_map(Event::DeleteClaim),
        1 => ordinal().prop_map(Event::LoseVolume),
        4 => quality.prop_map(Event::Upgrade),
        2 => Just(Event::RollBack),
        2 => select(&[3, 5][..]).prop_map(Event::Scale),
        1 => Just(Event::RestartController),
    ];
    let rounds_count = prop_oneof![0..4_usize, 0..25_usize];
    (event, any::<bool>(), rounds_count, 0..=REPORT_LAG_MAX).prop_map(
        |(event, is_during_round, rounds_count, report_lag)| Step { event, is_during_round, rounds_count, report_lag },
    )
}

fn config() -> ProptestConfig {
    ProptestConfig { cases: 1_000, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn the_controller_never_makes_things_worse_and_converges(
        voters_count in select(&[3, 5][..]),
        first_rounds_count in 0..20_usize,
        steps in vec(step(), 0..16),
        ends_by_rollback: bool,
    ) {
        let mut run = Run::new(voters_count);
        run.rounds(first_rounds_count, 0);
        for step in steps {
            if step.is_during_round {
                run.round(step.report_lag, Some(step.event));
            } else {
                run.apply(step.event);
            }
            run.rounds(step.rounds_count, step.report_lag);
        }
        if run.kubernetes.qualities[run.kubernetes.revision] != Quality::Good {
            run.apply(if ends_by_rollback { Event::RollBack } else { Event::Upgrade(Quality::Good) });
        }
        run.converge();
    }
}

struct Run {
    kubernetes: Kubernetes,
    state: State,
    health: HealthHistory,
    is_bootstrapped: bool,
    has_lost_volume_during_bootstrap: bool,
    /// The ids that were given to volumes.
    used_ids: BTreeSet<u64>,
}

impl Run {
    fn new(voters_count: u64) -> Run {
        Run {
            kubernetes: Kubernetes::new(voters_count),
            state: State::default(),
            health: HealthHistory::default(),
            is_bootstrapped: false,
            has_lost_volume_during_bootstrap: false,
            used_ids: BTreeSet::new(),
        }
    }

    fn apply(&mut self, event: Event) {
        let kubernetes = &mut self.kubernetes;
        match event {
            Event::Crash { ordinal, down_s } => kubernetes.crash(ordinal, down_s),
            Event::DeletePod(ordinal) => kubernetes.delete_pod(ordinal),
            Event::DeleteClaim(ordinal) => {
                self.has_lost_volume_during_bootstrap |= !self.is_bootstrapped;
                kubernetes.volumes.entry(ordinal).and_modify(|volume| volume.is_claim_deleted = true);
            }
            Event::LoseVolume(ordinal) => {
                self.apply(Event::DeleteClaim(ordinal));
                self.apply(Event::DeletePod(ordinal));
            }
            Event::Upgrade(quality) => {
                kubernetes.qualities.push(quality);
                kubernetes.revision = kubernetes.qualities.len() - 1;
            }
            Event::RollBack => {
                let earlier = &kubernetes.qualities[..kubernetes.revision];
                kubernetes.revision = earlier.iter().rposition(|quality| *quality == Quality::Good).unwrap_or(0);
            }
            Event::Scale(count) => kubernetes.voters_count = count,
            Event::RestartController => self.health = HealthHistory::default(),
        }
        if matches!(event, Event::Upgrade(_) | Event::RollBack | Event::Scale(_)) {
            self.kubernetes.status_at_s = self.kubernetes.now_s + 2 * TICK_S;
        }
    }

    fn rounds(&mut self, count: usize, report_lag: usize) {
        for _ in 0..count {
            self.round(report_lag, None);
        }
    }

    /// Does what `Controller::round` does. The event happens after the observation.
    fn round(&mut self, report_lag: usize, event: Option<Event>) -> Observation {
        self.kubernetes.tick();
        let mut seen = self.kubernetes.observe(report_lag);
        self.health.update(&mut seen);
        learn(&mut self.state, &seen);
        for ordinal in ORDINALS {
            self.enroll(&seen, ordinal);
        }
        let action = decide(&self.state, &seen).into_iter().next();
        // An action answers for the moment of its observation. No controller can foresee a later fault.
        if let Some(action) = &action {
            self.check_quorum(action);
            self.check_revisions(action, &seen);
        }
        if let Some(event) = event {
            self.apply(event);
        }
        if let Some(action) = action {
            self.execute(action);
            self.kubernetes.replicate_membership();
        }
        seen
    }

    /// Does what the agent in a pod does: `enroll` before the node starts, and `renew` afterwards.
    fn enroll(&mut self, seen: &Observation, ordinal: u64) {
        let kubernetes = &mut self.kubernetes;
        let (Some(pod), Some(volume)) = (kubernetes.pods.get(&ordinal), kubernetes.volumes.get_mut(&ordinal)) else {
            return;
        };
        if kubernetes.qualities[pod.revision] == Quality::NeverStarts {
            return;
        }
        let request = EnrollRequest::of_volume(volume.id, volume.contents);
        match admit(&mut self.state, seen, None, &pod.uid, &request) {
            Ok(Admission::Voter { assignment, .. }) => {
                let id = assignment.node_id;
                if volume.node_id.is_none() && self.is_bootstrapped {
                    assert!(!self.used_ids.contains(&id), "an empty volume gets the used id {id}");
                }
                assert_eq!(*volume.node_id.get_or_insert(id), id, "a volume's data changes its id");
                self.used_ids.insert(id);
                volume.contents = Contents::Node { id };
            }
            Ok(Admission::Discard) if pod.container == Container::Enrolling && volume.contents == Contents::Data => {
                let id = volume.node_id.take().expect("the volume has data");
                assert!(!kubernetes.cluster.members.contains_key(&id), "the data of member {id} is discarded");
                volume.contents = Contents::Empty;
                volume.voter_ids.clear();
            }
            Ok(Admission::Discard) => volume.contents = Contents::Data,
            _ => {}
        }
    }

    fn check_quorum(&self, action: &Action) {
        let cluster = &self.kubernetes.cluster;
        let mut up = self.kubernetes.nodes_up();
        let had_quorum = cluster.is_quorum(&up);
        let mut voter_ids = BTreeSet::from_iter(cluster.voter_ids());
        match action {
            Action::EvictPod { name, .. } | Action::DeletePod { name, .. } => {
                up.retain(|id| Some(*id) != self.kubernetes.node_up_at(ordinal_in(name)));
            }
            Action::Promote { id } => drop(voter_ids.insert(*id)),
            Action::Remove { id } => {
                let was_voter = voter_ids.remove(id);
                assert!(!was_voter || voter_ids.len() >= 3, "`{action}` leaves fewer than three voters");
            }
            _ => return,
        }
        let has_quorum = voter_ids.intersection(&up).count() > voter_ids.len() / 2;
        assert!(has_quorum || !had_quorum, "`{action}` takes away the quorum");
    }

    /// Checks that a voter loses a good revision for a bad revision only as the first voter to get that.
    fn check_revisions(&self, action: &Action, seen: &Observation) {
        let (Action::EvictPod { name, .. } | Action::DeletePod { name, .. }) = action else { return };
        let kubernetes = &self.kubernetes;
        let ordinal = ordinal_in(name);
        let is_good = |revision: usize| kubernetes.qualities[revision] == Quality::Good;
        let has_served = matches!(self.state.phase, Phase::Running { .. });
        if !has_served || is_good(kubernetes.revision) || !is_good(kubernetes.pods[&ordinal].revision) {
            return;
        }
        let node_id = kubernetes.volumes[&ordinal].node_id;
        if !node_id.is_some_and(|id| kubernetes.cluster.members.contains_key(&id)) {
            return;
        }
        // In two cases the good revision looks like the cause of a fault: its pod can't start and there is no quorum,
        // or someone else has given it to the voter, and it has never proved itself.
        let voter = &seen.voters[ordinal as usize - 1];
        let pod = voter.pod.as_ref().expect("the pod was observed");
        let serves = rollout::serves(seen, voter);
        if (seen.leader.is_none() && pod.cannot_start) || (!serves && !self.state.is_proven(pod)) {
            return;
        }
        for other in (1..=kubernetes.voters_count).filter(|other| *other != ordinal) {
            let staying = kubernetes.pods.get(&other).filter(|pod| pod.gone_at_s.is_none());
            let revision = staying.map_or(kubernetes.revision, |pod| pod.revision);
            assert_ne!(
                revision, kubernetes.revision,
                "`{action}` gives voter {other}'s bad revision to a second voter"
            );
        }
    }

    fn execute(&mut self, action: Action) {
        let kubernetes = &mut self.kubernetes;
        let has_quorum = kubernetes.cluster.is_quorum(&kubernetes.nodes_up());
        let cluster = &mut kubernetes.cluster;
        match action {
            Action::EnterPhase(phase) => self.state.phase = phase,
            Action::Bootstrap { peer_addresses, .. } => self.bootstrap(&peer_addresses),
            Action::EvictPod { name, .. } | Action::DeletePod { name, .. } => kubernetes.delete_pod(ordinal_in(&name)),
            _ if !has_quorum => {}
            Action::Add { id, peer_address } => {
                cluster.members.insert(id, (ordinal_in(&peer_address), Role::Learner));
                cluster.highest_node_id = id;
            }
            Action::Promote { id } => cluster.members.get_mut(&id).expect("it is a learner").1 = Role::Voter,
            Action::Remove { id } => drop(cluster.members.remove(&id)),
        }
    }

    /// Bootstraps the cluster, if all its nodes can be reached.
    fn bootstrap(&mut self, peer_addresses: &[String]) {
        let kubernetes = &mut self.kubernetes;
        let ordinals = peer_addresses.iter().map(|address| ordinal_in(address));
        let initial_members = ordinals.map(|ordinal| Some((kubernetes.node_up_at(ordinal)?, (ordinal, Role::Voter))));
        let Some(members) = initial_members.collect::<Option<BTreeMap<_, _>>>() else { return };
        assert!(!self.is_bootstrapped, "the cluster is bootstrapped twice");
        self.is_bootstrapped = true;
        kubernetes.cluster.highest_node_id = *members.keys().max().expect("there are initial members");
        kubernetes.cluster.members = members;
        kubernetes.volumes.get_mut(&1).expect("the first node runs").voter_ids = kubernetes.cluster.voter_ids();
    }

    /// Runs without further faults, and with an operator who restores the count of voters when an Event asks for that.
    fn converge(&mut self) {
        for round in 0..CONVERGENCE_ROUNDS {
            let seen = self.round(0, None);
            let problems = diagnose(&self.state, &seen);
            let has_all_members = self.kubernetes.cluster.members.len() == seen.voters.len();
            let has_deleted_claim = seen.voters.iter().any(|voter| voter.is_claim_deleted);
            if rollout::is_complete(&seen) && has_all_members && !has_deleted_claim && problems.is_empty() {
                return;
            }
            if round >= CONVERGENCE_ROUNDS / 3 && problems.iter().any(|problem| problem.reason == Reason::SurplusVoter)
            {
                self.apply(Event::Scale(5));
            }
        }
        assert!(self.is_beyond_repair(), "no convergence: {:?}\n{:?}", self.state, self.kubernetes.observe(0));
    }

    /// Returns whether the volumes whose claims aren't deleted are too few for a quorum.
    fn is_beyond_repair(&self) -> bool {
        if !self.is_bootstrapped {
            // docs/known-issues.md describes this case.
            return self.has_lost_volume_during_bootstrap;
        }
        let kept = self.kubernetes.volumes.values().filter(|volume| !volume.is_claim_deleted);
        !self.kubernetes.cluster.is_quorum(&kept.filter_map(|volume| volume.node_id).collect())
    }
}

/// Returns the ordinal in a pod's name or in an address.
fn ordinal_in(text: &str) -> u64 {
    text[..1].parse().expect("the model's names are digits")
}
