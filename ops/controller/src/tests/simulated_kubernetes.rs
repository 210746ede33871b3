//! A small model of Kubernetes and of the voters' cluster, for `model.rs`.
//!
//! It has the StatefulSet's controller, the kubelets and Raft's membership. It knows nothing of the controller's rules.
//!
//! Not here: read replicas, restores, certificates, and the disruption budget, without which the controller must be
//! safe.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use jangbu_cluster::problems::Kind;

use crate::{
    enrollment::Contents,
    observation::{Leader, Member, Node, Observation, Pod, Role, Voter},
    warning::Warning,
};

/// The time of one step of the model, which is one round of the controller.
pub(super) const TICK_S: i64 = 3;
pub(super) const CANARY_S: i64 = 30;
pub(super) const ORDINALS: [u64; 5] = [1, 2, 3, 4, 5];

/// The most steps by which a kubelet's report is late.
pub(super) const REPORT_LAG_MAX: usize = 3;

/// What a revision does to its nodes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Quality {
    Good,
    /// The image can't be pulled.
    NeverStarts,
    /// The node crashes after this many seconds, which are fewer than the canary time.
    CrashesAfter(i64),
    /// The node serves, and reports a full disk.
    Warns,
    /// The node serves, but a sidecar keeps its pod from becoming ready.
    SidecarFails,
    /// The node runs, and reaches no peer.
    NeverReady,
}

#[derive(Default)]
pub(super) struct Kubernetes {
    pub(super) now_s: i64,
    pub(super) voters_count: u64,
    /// All revisions that there have been. A revision's name is its index.
    pub(super) qualities: Vec<Quality>,
    pub(super) revision: usize,
    /// When the StatefulSet's status names the present revision.
    pub(super) status_at_s: i64,
    pub(super) pods: BTreeMap<u64, SimulatedPod>,
    pub(super) volumes: BTreeMap<u64, Volume>,
    pub(super) cluster: Cluster,
    /// The last number that was given to a pod or a volume.
    serial: u64,
}

pub(super) struct SimulatedPod {
    pub(super) uid: String,
    pub(super) revision: usize,
    pub(super) container: Container,
    pub(super) gone_at_s: Option<i64>,
    created_at_s: i64,
    restarts_count: u64,
    ready_since_s: Option<i64>,
    /// The pod's statuses of the last steps, the newest first.
    reports: VecDeque<Pod>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Container {
    Enrolling,
    Running { node_id: u64, since_s: i64 },
    Crashed { node_id: u64, until_s: i64 },
}

pub(super) struct Volume {
    pub(super) id: u64,
    pub(super) contents: Contents,
    /// The node whose data the volume has.
    pub(super) node_id: Option<u64>,
    /// The voters as that node last saw them.
    pub(super) voter_ids: Vec<u64>,
    pub(super) is_claim_deleted: bool,
}

#[derive(Default)]
pub(super) struct Cluster {
    /// Each member's ordinal and role, by its id.
    pub(super) members: BTreeMap<u64, (u64, Role)>,
    pub(super) highest_node_id: u64,
    leader_id: Option<u64>,
    /// The members that were up one step ago. A leader takes that long to notice a silence.
    recently_up: BTreeSet<u64>,
}

impl Cluster {
    pub(super) fn voter_ids(&self) -> Vec<u64> {
        self.members.iter().filter(|(_, (_, role))| *role == Role::Voter).map(|(id, _)| *id).collect()
    }

    pub(super) fn is_quorum(&self, ids: &BTreeSet<u64>) -> bool {
        let voter_ids = self.voter_ids();
        voter_ids.iter().filter(|id| ids.contains(id)).count() > voter_ids.len() / 2
    }
}

impl Kubernetes {
    pub(super) fn new(voters_count: u64) -> Kubernetes {
        Kubernetes { voters_count, qualities: vec![Quality::Good], ..Kubernetes::default() }
    }

    /// Returns the id of the node in this ordinal's pod, if it runs and can reach its peers.
    pub(super) fn node_up_at(&self, ordinal: u64) -> Option<u64> {
        let pod = self.pods.get(&ordinal)?;
        let Container::Running { node_id, .. } = pod.container else { return None };
        (pod.gone_at_s.is_none() && self.qualities[pod.revision] != Quality::NeverReady).then_some(node_id)
    }

    pub(super) fn nodes_up(&self) -> BTreeSet<u64> {
        ORDINALS.into_iter().filter_map(|ordinal| self.node_up_at(ordinal)).collect()
    }

    fn is_ready(&self, ordinal: u64) -> bool {
        let is_member = self.node_up_at(ordinal).is_some_and(|id| self.cluster.members.contains_key(&id));
        is_member && self.cluster.is_quorum(&self.nodes_up())
    }

    pub(super) fn delete_pod(&mut self, ordinal: u64) {
        if let Some(pod) = self.pods.get_mut(&ordinal) {
            pod.gone_at_s.get_or_insert(self.now_s + 2 * TICK_S);
        }
    }

    pub(super) fn crash(&mut self, ordinal: u64, down_s: i64) {
        if let Some(pod) = self.pods.get_mut(&ordinal)
            && let Container::Running { node_id, .. } = pod.container
        {
            pod.container = Container::Crashed { node_id, until_s: self.now_s + down_s };
        }
    }

    /// Advances the time by one step.
    pub(super) fn tick(&mut self) {
        self.now_s += TICK_S;
        for ordinal in ORDINALS {
            self.run_stateful_set(ordinal);
            self.run_kubelet(ordinal);
        }
        let up = self.nodes_up();
        let candidates: Vec<u64> = self.cluster.voter_ids().into_iter().filter(|id| up.contains(id)).collect();
        if !self.cluster.leader_id.is_some_and(|id| candidates.contains(&id)) {
            self.cluster.leader_id = candidates.first().copied();
        }
        self.cluster.recently_up = up;
        self.replicate_membership();
        for ordinal in ORDINALS {
            self.report(ordinal);
        }
    }

    /// Lets the ready nodes learn the present voters.
    pub(super) fn replicate_membership(&mut self) {
        for ordinal in ORDINALS {
            if self.is_ready(ordinal)
                && let Some(volume) = self.volumes.get_mut(&ordinal)
            {
                volume.voter_ids = self.cluster.voter_ids();
            }
        }
    }

    fn run_stateful_set(&mut self, ordinal: u64) {
        if ordinal > self.voters_count {
            self.delete_pod(ordinal);
        }
        if self.pods.get(&ordinal).is_some_and(|pod| pod.gone_at_s.is_none_or(|at_s| at_s > self.now_s)) {
            return;
        }
        self.pods.remove(&ordinal);
        self.volumes.retain(|at, volume| *at != ordinal || !volume.is_claim_deleted);
        if ordinal > self.voters_count {
            return;
        }
        self.serial += 1;
        self.volumes.entry(ordinal).or_insert(Volume {
            id: self.serial,
            contents: Contents::Empty,
            node_id: None,
            voter_ids: Vec::new(),
            is_claim_deleted: false,
        });
        let pod = SimulatedPod {
            uid: self.serial.to_string(),
            revision: self.revision,
            container: Container::Enrolling,
            gone_at_s: None,
            created_at_s: self.now_s,
            restarts_count: 0,
            ready_since_s: None,
            reports: VecDeque::new(),
        };
        self.pods.insert(ordinal, pod);
    }

    fn run_kubelet(&mut self, ordinal: u64) {
        let Some(pod) = self.pods.get_mut(&ordinal) else { return };
        let now_s = self.now_s;
        match (pod.container, self.qualities[pod.revision]) {
            (_, Quality::NeverStarts) => {}
            (Container::Enrolling, _) => {
                if let Contents::Node { id } = self.volumes[&ordinal].contents {
                    pod.container = Container::Running { node_id: id, since_s: now_s };
                }
            }
            (Container::Running { since_s, .. }, Quality::CrashesAfter(lasts_s)) if now_s - since_s >= lasts_s => {
                self.crash(ordinal, 2 * TICK_S);
            }
            (Container::Crashed { node_id, until_s }, _) if until_s <= now_s => {
                pod.restarts_count += 1;
                pod.container = Container::Running { node_id, since_s: now_s };
            }
            _ => {}
        }
    }

    /// Lets a kubelet probe its pod, and report the pod's status.
    fn report(&mut self, ordinal: u64) {
        let is_ready = self.is_ready(ordinal);
        let Some(pod) = self.pods.get_mut(&ordinal) else { return };
        let is_pod_ready = is_ready && self.qualities[pod.revision] != Quality::SidecarFails;
        pod.ready_since_s = if is_pod_ready { pod.ready_since_s.or(Some(self.now_s)) } else { None };
        let mut status = Pod { restarts_count: pod.restarts_count, ready_since_s: pod.ready_since_s, ..Pod::default() };
        match pod.container {
            Container::Enrolling => status.cannot_start = true,
            Container::Running { since_s, .. } => status.running_since_s = Some(since_s),
            Container::Crashed { .. } => status.cannot_start = pod.restarts_count >= 3,
        }
        pod.reports.push_front(status);
        pod.reports.truncate(REPORT_LAG_MAX + 1);
    }

    /// Returns what the controller sees. The kubelets' reports are `report_lag` steps old.
    pub(super) fn observe(&self, report_lag: usize) -> Observation {
        let mut voters: Vec<Voter> = ORDINALS.into_iter().map(|ordinal| self.voter(ordinal, report_lag)).collect();
        let surplus_voters = voters.split_off(self.voters_count as usize);
        Observation {
            now_s: self.now_s,
            canary_s: CANARY_S,
            revision: (self.status_at_s <= self.now_s).then(|| self.revision.to_string()),
            has_own_values: true,
            leader: self.leader(&voters),
            voters,
            surplus_voters,
            replicas: Vec::new(),
        }
    }

    fn voter(&self, ordinal: u64, report_lag: usize) -> Voter {
        let name = ordinal.to_string();
        let pod = self.pods.get(&ordinal).map(|pod| Pod {
            name: name.clone(),
            uid: pod.uid.clone(),
            revision: pod.revision.to_string(),
            created_at_s: pod.created_at_s,
            data_center: Some(name.clone()),
            is_terminating: pod.gone_at_s.is_some(),
            ..pod.reports.get(report_lag).or(pod.reports.back()).cloned().unwrap_or_default()
        });
        let is_claim_deleted = self.volumes.get(&ordinal).is_some_and(|volume| volume.is_claim_deleted);
        Voter { ordinal, host: name.clone(), name, pod, is_claim_deleted, node: self.node(ordinal), ..Voter::default() }
    }

    fn node(&self, ordinal: u64) -> Option<Node> {
        let pod = self.pods.get(&ordinal).filter(|pod| pod.gone_at_s.is_none())?;
        let Container::Running { node_id, .. } = pod.container else { return None };
        let warns = self.qualities[pod.revision] == Quality::Warns;
        let warning = Warning { kind: Kind::DiskAlmostFull, description: String::new() };
        Some(Node {
            id: node_id,
            voter_ids: self.volumes[&ordinal].voter_ids.clone(),
            is_ready: self.is_ready(ordinal),
            warnings: Vec::from_iter(warns.then_some(warning)),
            ..Node::default()
        })
    }

    fn leader(&self, voters: &[Voter]) -> Option<Leader> {
        let cluster = &self.cluster;
        let id = cluster.leader_id?;
        voters.iter().find(|voter| voter.answers_as(id) && self.is_ready(voter.ordinal))?;
        let members = cluster.members.iter().map(|(id, (ordinal, role))| Member {
            id: *id,
            peer_address: format!("{ordinal}:7401"),
            role: *role,
            answers: cluster.recently_up.contains(id),
            has_caught_up: cluster.recently_up.contains(id),
        });
        Some(Leader { id, highest_node_id: cluster.highest_node_id, members: members.collect(), ..Leader::default() })
    }
}
