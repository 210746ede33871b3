//! Finds the problems that the controller must not repair, and reports those that last: as a log line, a metric and a
//! Kubernetes Event.

use std::{
    collections::BTreeMap,
    fmt,
    time::{Duration, Instant},
};

use crate::{
    kubernetes::{EventType, Kubernetes},
    metrics::Metrics,
    observation::{Observation, Role, Voter},
    rollout::{self, Fault},
    state::{Phase, State},
};

/// How long a problem lasts before it is reported, so that an election isn't.
const REPORTED_AFTER: Duration = Duration::from_secs(20);

/// How long a voter is down before it is reported, so that its restart in an upgrade usually isn't.
const VOTER_REPORTED_AFTER: Duration = Duration::from_mins(1);

/// How often a report is repeated. Kubernetes deletes Events after an hour.
const REPEATED_AFTER: Duration = Duration::from_mins(10);

/// In how many rounds in a row a problem must be absent to be over. A refused pod doesn't ask in each round.
const ABSENT_ROUNDS_MAX: u32 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reason {
    VoterDown,
    UpgradeStalled,
    QuorumLost,
    EmptyVolume,
    UnknownVolume,
    SurplusVoter,
    StateLost,
    StateOutdated,
    CaExpiring,
    CertificateRefused,
    NamesRefused,
    RotationStalled,
    RestoreRefused,
    RestoreUnfinished,
    ReconcileFailed,
}

impl Reason {
    const ALL: [Reason; 15] = [
        Reason::VoterDown,
        Reason::UpgradeStalled,
        Reason::QuorumLost,
        Reason::EmptyVolume,
        Reason::UnknownVolume,
        Reason::SurplusVoter,
        Reason::StateLost,
        Reason::StateOutdated,
        Reason::CaExpiring,
        Reason::CertificateRefused,
        Reason::NamesRefused,
        Reason::RotationStalled,
        Reason::RestoreRefused,
        Reason::RestoreUnfinished,
        Reason::ReconcileFailed,
    ];
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Problem {
    pub(crate) reason: Reason,
    /// What the message names: a pod, a node, a Secret, a CA, a cluster, a backup or a task.
    subject: String,
}

impl Problem {
    pub(crate) fn new(reason: Reason, subject: impl ToString) -> Problem {
        Problem { reason, subject: subject.to_string() }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let subject = &self.subject;
        match self.reason {
            Reason::VoterDown => write!(
                f,
                "voter {subject} isn't serving: check its pod and log; if it has failed permanently, delete the claim \
                 data-{subject} so that the voter is replaced"
            ),
            Reason::UpgradeStalled => write!(
                f,
                "the upgraded voter {subject}, so the upgrade is paused: roll back with `helm rollback`, unless the \
                 voter is still loading its state; don't delete any pods, because they would be recreated with the \
                 same revision"
            ),
            Reason::QuorumLost => write!(
                f,
                "{subject} has no reachable leader with a quorum: undo a stalled upgrade or scale-down, or bring the \
                 voters back with their volumes; read the JangbuClusterLost runbook before you delete any claim"
            ),
            Reason::EmptyVolume => write!(
                f,
                "{subject} has an empty volume and there is no quorum, so the controller won't enrol it or bootstrap a \
                 second cluster: bring the other volumes back, or follow the JangbuClusterLost runbook; if the \
                 installation is new and no client has used it, reinstall into a new namespace"
            ),
            Reason::UnknownVolume => write!(
                f,
                "{subject} has a volume that the controller didn't enrol, so it won't be issued certificates: restore \
                 the controller Secret that belongs to this volume"
            ),
            Reason::SurplusVoter => write!(
                f,
                "voter {subject} has no pod, but can be removed from the cluster only if at least three voters remain \
                 and all of them are healthy: restore the previous voters.count, and repair the cluster first"
            ),
            Reason::StateLost => write!(
                f,
                "the state in the Secret {subject}-controller is missing, but the claims or the ConfigMap {subject}-ca \
                 show that a cluster exists, so the controller won't make any changes: restore the Secret before the \
                 certificates expire"
            ),
            Reason::StateOutdated => write!(
                f,
                "the CAs in the Secret {subject}-controller don't match the ConfigMap {subject}-ca (the Secret may be \
                 a copy from before a rotation), so the controller won't make any changes: restore a newer copy, or \
                 supply the current CAs and their keys in certificates.caSecret"
            ),
            Reason::CaExpiring => {
                write!(f, "the CA {subject} expires soon: reissue its certificate, or rotate the CA")
            }
            Reason::CertificateRefused => write!(f, "ignoring the Secret {subject}"),
            Reason::NamesRefused => write!(
                f,
                "the controller is paused until certificates.extraHosts and clusterDomain contain only names that the \
                 CA is allowed to sign: {subject}"
            ),
            Reason::RotationStalled => write!(
                f,
                "the CA rotation is stalled because node {subject} hasn't fetched the previous step: check the log of \
                 its `renew` container, and repair or replace the node"
            ),
            Reason::RestoreRefused => write!(
                f,
                "the restore was refused because this cluster was initialised from {subject}: the controller is paused \
                 until the `restore` value is removed; restore into a new namespace instead"
            ),
            Reason::RestoreUnfinished => write!(
                f,
                "the restore of {subject} hasn't finished, and the controller won't bootstrap an empty cluster in its \
                 place: set the `restore` value again, or install into a new namespace"
            ),
            Reason::ReconcileFailed => write!(f, "the controller is failing to {subject}: check its log"),
        }
    }
}

/// Returns the problems of the voters. It is pure.
pub(crate) fn diagnose(state: &State, seen: &Observation) -> Vec<Problem> {
    let faults = rollout::faults(state, seen);
    let mut problems: Vec<Problem> = faults.iter().map(|(voter, fault)| upgrade_stalled(voter, *fault)).collect();
    problems.extend(surplus_voters(state, seen).map(|voter| Problem::new(Reason::SurplusVoter, &voter.name)));
    let Some(leader) = &seen.leader else {
        problems.extend(match &state.phase {
            Phase::New | Phase::Restoring => None,
            Phase::Bootstrapping | Phase::Restored => Some(Problem::new(Reason::QuorumLost, "the new cluster")),
            Phase::Running { cluster_id } => Some(Problem::new(Reason::QuorumLost, format!("cluster {cluster_id}"))),
        });
        return problems;
    };
    for voter in &seen.voters {
        let is_catching_up = leader.members_at(voter).any(|member| member.role == Role::Learner && member.answers);
        // The remedy for a failed upgrade is a rollback, and not the voter's replacement.
        let stalls_upgrade = faults.iter().any(|(faulty, _)| faulty.name == voter.name);
        if !rollout::serves(seen, voter) && !is_catching_up && !stalls_upgrade {
            problems.push(Problem::new(Reason::VoterDown, &voter.name));
        }
    }
    problems
}

/// Returns the voters that still count for the quorum, although the StatefulSet no longer has their ordinals.
fn surplus_voters<'a>(state: &'a State, seen: &'a Observation) -> impl Iterator<Item = &'a Voter> {
    seen.surplus_voters.iter().filter(|voter| {
        if let Some(leader) = &seen.leader {
            return leader.members_at(voter).any(|member| member.role == Role::Voter);
        }
        let Some(enrolled) = state.voters.get(&voter.name) else { return false };
        let mut nodes = seen.voters.iter().filter_map(|other| other.node.as_ref());
        nodes.any(|node| node.voter_ids.contains(&enrolled.node_id))
    })
}

fn upgrade_stalled(voter: &Voter, fault: Fault) -> Problem {
    let symptom = match fault {
        Fault::NotServing => "isn't serving reliably",
        Fault::NewWarning => "has a warning that the other voters don't have (see `jangbu cluster health`)",
    };
    Problem::new(Reason::UpgradeStalled, format!("{} {symptom}", voter.name))
}

/// The problems of the last rounds.
#[derive(Default)]
pub(crate) struct Problems(BTreeMap<Problem, History>);

struct History {
    report_at: Instant,
    is_reported: bool,
    absent_rounds: u32,
}

impl Problems {
    /// Records that this round has met a problem.
    pub(crate) fn note(&mut self, problem: Problem) {
        let delay = match problem.reason {
            Reason::VoterDown | Reason::UpgradeStalled => VOTER_REPORTED_AFTER,
            _ => REPORTED_AFTER,
        };
        let new = History { report_at: Instant::now() + delay, is_reported: false, absent_rounds: 0 };
        self.0.entry(problem).or_insert(new).absent_rounds = 0;
    }

    /// Ends a round: reports the problems that are due, and forgets those that are over.
    pub(crate) async fn report(&mut self, kubernetes: &Kubernetes, metrics: &Metrics) {
        self.0.retain(|_, history| history.absent_rounds < ABSENT_ROUNDS_MAX);
        for (problem, history) in &mut self.0 {
            if history.absent_rounds == 0 && history.report_at <= Instant::now() {
                history.is_reported = true;
                history.report_at = Instant::now() + REPEATED_AFTER;
                kubernetes.report(EventType::Warning, &format!("{:?}", problem.reason), &problem.to_string()).await;
            }
            history.absent_rounds += 1;
        }
        for reason in Reason::ALL {
            let reported = self.0.iter().filter(|(problem, history)| problem.reason == reason && history.is_reported);
            metrics.problems.get_or_create(&[("reason", format!("{reason:?}"))]).set(reported.count() as i64);
        }
    }
}
