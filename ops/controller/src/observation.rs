//! What one round sees: the pods and claims in Kubernetes, and the statuses of the voters.
//!
//! Invariants
//! * A replica is never called. What is known about it comes from its pod and from the leader.

use std::time::Duration;

use futures_util::future::join_all;
use jangbu_cluster::quorum::majority;
use jangbu_program::{Failure, clock, credentials::SharedTransport, operator::Operator, text};
use jangbu_proto::cluster::v1::{MemberStatus, StatusReply};
use serde_json::Value;
use tokio::time::timeout;

use crate::{
    config::{CLIENT_PORT, Config, PEER_PORT},
    https,
    kubernetes::{self, Kubernetes},
    warning::{self, Warning},
};

const STATUS_LIMIT: Duration = Duration::from_secs(3);

/// How long a member, or a leader's quorum, may be silent and still count as answering.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// The most entries that a member lacks when it counts as caught up. The leader has the same limit for a promotion.
const LAG_ENTRIES_MAX: u64 = 1_000;

/// After this many restarts, a container that waits for another start counts as unable to start.
const CRASH_LOOP_RESTARTS_MIN: u64 = 3;

/// The highest ordinal that is looked for after a scale-down. The chart stops at 5, but `kubectl scale` doesn't.
const ORDINAL_MAX: u64 = 9;

/// The annotation of the StatefulSet that tells which values of the chart it was rendered from.
const CHECKSUM_ANNOTATION: &str = "jangbu/checksum";

#[derive(Clone, Debug, Default)]
pub(crate) struct Observation {
    pub(crate) now_s: i64,
    /// How long the first voter of an upgrade must be healthy.
    pub(crate) canary_s: i64,
    /// The revision that a new pod gets. It is `None` for a moment after each change of the StatefulSet.
    pub(crate) revision: Option<String>,
    /// Whether the StatefulSet was rendered from the same values as this controller's configuration.
    pub(crate) has_own_values: bool,
    /// One entry for each voter that the StatefulSet asks for, in the order of their ordinals.
    pub(crate) voters: Vec<Voter>,
    /// The ordinals above those, which may still have members after the StatefulSet was scaled down. None is called.
    pub(crate) surplus_voters: Vec<Voter>,
    /// The replicas' pods that haven't ended.
    pub(crate) replicas: Vec<Pod>,
    /// The leader of the cluster that the controller manages, if it has a quorum. `recovery::choose_leader` sets it.
    pub(crate) leader: Option<Leader>,
}

/// One ordinal of the StatefulSet. Its name and address stay, while its pod, its volume and its node are replaced.
#[derive(Clone, Debug, Default)]
pub(crate) struct Voter {
    pub(crate) ordinal: u64,
    pub(crate) name: String,
    pub(crate) host: String,
    pub(crate) pod: Option<Pod>,
    /// Whether the claim was deleted. Kubernetes keeps such a claim for as long as its pod exists.
    pub(crate) is_claim_deleted: bool,
    /// Whether the claim is marked as that of an enrolled volume.
    pub(crate) is_claim_marked: bool,
    /// The node that answers at the voter's address, unless it belongs to another cluster than the leader.
    pub(crate) node: Option<Node>,
    /// Whether a node of another cluster than the leader's answers at the voter's address.
    pub(crate) is_of_another_cluster: bool,
    /// For how long the voter has been healthy without a break. `rollout::HealthHistory` sets it.
    pub(crate) healthy_for_s: Option<i64>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Pod {
    pub(crate) name: String,
    pub(crate) uid: String,
    /// The revision of the StatefulSet's template from which the pod was made.
    pub(crate) revision: String,
    pub(crate) created_at_s: i64,
    pub(crate) ip: Option<String>,
    /// The zone, or else the machine. It is `None` until the pod is scheduled.
    pub(crate) data_center: Option<String>,
    pub(crate) is_terminating: bool,
    /// Since when the node's container runs, if it does.
    pub(crate) running_since_s: Option<i64>,
    pub(crate) restarts_count: u64,
    /// Whether the node's container has never run, or is in a crash loop. A single crash doesn't count.
    pub(crate) cannot_start: bool,
    pub(crate) ready_since_s: Option<i64>,
}

/// What a node says about itself.
#[derive(Clone, Debug, Default)]
pub(crate) struct Node {
    pub(crate) id: u64,
    /// The voters that the node knows. There are none while the node is in no cluster.
    pub(crate) voter_ids: Vec<u64>,
    pub(crate) is_ready: bool,
    /// The problems that `jangbu cluster health` would list for a ready node, such as a full disk.
    pub(crate) warnings: Vec<Warning>,
    pub(crate) cluster: ClusterReport,
}

/// What a node says about its cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClusterReport {
    /// The cluster's id. It is empty while the node is in no cluster.
    pub(crate) id: String,
    pub(crate) has_quorum: bool,
    /// Whether any identity may write.
    pub(crate) allows_writes: bool,
    /// The old clusters of a pending recovery. A node other than the survivor may omit them for a moment.
    pub(crate) pending_ids: Vec<String>,
    /// The clusters that this cluster has superseded. Only the survivor reports them.
    pub(crate) superseded_ids: Vec<String>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Leader {
    pub(crate) id: u64,
    pub(crate) client_address: String,
    pub(crate) cluster_id: String,
    pub(crate) highest_node_id: u64,
    pub(crate) members: Vec<Member>,
}

/// What the leader knows about a member.
#[derive(Clone, Debug)]
pub(crate) struct Member {
    pub(crate) id: u64,
    pub(crate) peer_address: String,
    pub(crate) role: Role,
    pub(crate) answers: bool,
    pub(crate) has_caught_up: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Role {
    Voter,
    /// A learner is a node that has yet to become a voter.
    Learner,
    Replica,
}

impl Observation {
    /// Returns whether a voter's pod has another revision than a new pod would get.
    pub(crate) fn is_outdated(&self, voter: &Voter) -> bool {
        let (Some(pod), Some(present)) = (&voter.pod, &self.revision) else { return false };
        pod.revision != *present
    }

    /// Returns whether a quorum serves without this voter.
    pub(crate) fn others_have_quorum(&self, voter: &Voter) -> bool {
        let others = || self.voters.iter().filter(|other| other.name != voter.name);
        if let Some(leader) = &self.leader {
            let serving_count = others().filter(|other| leader.is_served_by(other)).count();
            return serving_count >= majority(leader.members_with(Role::Voter).count());
        }
        // The leader may have a bad setting that keeps it from answering the controller. Its followers still answer.
        let staying = others().filter(|other| other.pod.as_ref().is_some_and(|pod| !pod.is_terminating));
        let ready: Vec<&Node> = staying.filter_map(|other| other.node.as_ref()).filter(|node| node.is_ready).collect();
        let counts_quorum = |node: &&Node| {
            let ready_voters_count = ready.iter().filter(|other| node.voter_ids.contains(&other.id)).count();
            ready_voters_count >= majority(node.voter_ids.len())
        };
        !ready.is_empty() && ready.iter().all(counts_quorum)
    }
}

impl Pod {
    pub(crate) fn is_running(&self) -> bool {
        self.running_since_s.is_some()
    }

    /// Returns whether the pod is past its enrolment: the node's container runs, or was restarted.
    pub(crate) fn has_started_node(&self) -> bool {
        self.is_running() || self.restarts_count > 0
    }
}

impl Voter {
    pub(crate) fn has_warning(&self) -> bool {
        self.warnings().next().is_some()
    }

    /// Returns whether the other voter has each of this voter's warnings too.
    pub(crate) fn shares_all_warnings_with(&self, other: &Voter) -> bool {
        self.warnings().all(|own| other.warnings().any(|warning| warning.is_same_as(own)))
    }

    fn warnings(&self) -> impl Iterator<Item = &Warning> {
        self.node.iter().flat_map(|node| &node.warnings)
    }

    /// Returns whether the voter's pod is ready. That needs all its containers, and the clients' Service needs that.
    pub(crate) fn has_ready_pod(&self) -> bool {
        self.pod.as_ref().is_some_and(|pod| pod.ready_since_s.is_some())
    }

    pub(crate) fn peer_address(&self) -> String {
        https::address(&self.host, PEER_PORT)
    }

    pub(crate) fn client_address(&self) -> String {
        https::address(&self.host, CLIENT_PORT)
    }

    pub(crate) fn answers_as(&self, node_id: u64) -> bool {
        self.node.as_ref().is_some_and(|node| node.id == node_id)
    }
}

impl Leader {
    pub(crate) fn member(&self, id: u64) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }

    pub(crate) fn members_with(&self, role: Role) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(move |member| member.role == role)
    }

    /// Returns the voters and learners with a voter's address. There are several during a replacement.
    pub(crate) fn members_at(&self, voter: &Voter) -> impl Iterator<Item = &Member> {
        let address = voter.peer_address();
        self.members.iter().filter(move |member| member.role != Role::Replica && member.peer_address == address)
    }

    /// Returns whether a node with this id can still be added: ids are added in ascending order.
    pub(crate) fn can_add(&self, id: u64) -> bool {
        id > self.highest_node_id && self.member(id).is_none()
    }

    /// Returns whether a voter's node is ready, votes and has caught up, and isn't being stopped.
    pub(crate) fn is_served_by(&self, voter: &Voter) -> bool {
        let (Some(pod), Some(node)) = (&voter.pod, &voter.node) else { return false };
        let Some(member) = self.member(node.id) else { return false };
        !pod.is_terminating && node.is_ready && member.role == Role::Voter && member.answers && member.has_caught_up
    }
}

/// Asks Kubernetes and the voters. Blocks on both, and fails only if Kubernetes does. Also returns the nodes that lead
/// a quorum, in whichever cluster.
pub(crate) async fn observe(
    config: &Config,
    kubernetes: &Kubernetes,
    transport: &SharedTransport,
) -> Result<(Observation, Vec<Leader>), Failure> {
    let stateful_set = kubernetes.stateful_set().await?;
    let pods = kubernetes.list("pods").await?;
    let claims = kubernetes.list("persistentvolumeclaims").await?;
    let now_s = clock::now_s();

    let voters_count = stateful_set["spec"]["replicas"].as_u64().unwrap_or(0);
    let voter_at = |ordinal| voter(config, ordinal, &pods, &claims);
    let mut voters: Vec<Voter> = (1..=voters_count).map(voter_at).collect();
    let surplus_voters = (voters_count + 1..=ORDINAL_MAX).map(voter_at).collect();
    let replicas = pods.iter().filter(|pod| runs_as(pod, &config.name_of("replica")) && !has_ended(pod, now_s));
    let replicas = replicas.map(pod).collect();

    let statuses = join_all(voters.iter().map(|voter| status(transport, voter))).await;
    let mut leaders = Vec::new();
    for (voter, status) in voters.iter_mut().zip(statuses) {
        let Some(status) = status else { continue };
        let node = node(voter, &status);
        leaders.extend(leader(&node, voter, &status));
        voter.node = Some(node);
    }
    let seen = Observation {
        now_s,
        canary_s: config.canary_seconds.into(),
        revision: present_revision(&stateful_set),
        has_own_values: stateful_set["metadata"]["annotations"][CHECKSUM_ANNOTATION] == config.checksum,
        voters,
        surplus_voters,
        replicas,
        leader: None,
    };
    Ok((seen, leaders))
}

async fn status(transport: &SharedTransport, voter: &Voter) -> Option<StatusReply> {
    let operator = Operator::new(transport, &voter.client_address(), STATUS_LIMIT).ok()?;
    timeout(STATUS_LIMIT, operator.status()).await.ok()?.ok()
}

fn node(voter: &Voter, status: &StatusReply) -> Node {
    let voters = status.members.iter().filter(|member| member.voter);
    Node {
        id: status.node.as_ref().map_or(0, |node| node.node_id),
        voter_ids: voters.filter_map(|member| member.node.as_ref()).map(|node| node.node_id).collect(),
        is_ready: status.ready,
        warnings: warning::find(voter.client_address(), status),
        cluster: cluster_report(status),
    }
}

fn cluster_report(status: &StatusReply) -> ClusterReport {
    let old_clusters = status.pending_recovery.iter().flat_map(|recovery| &recovery.old_clusters);
    let suspension = status.suspension.clone().unwrap_or_default();
    ClusterReport {
        id: text::hex(&status.cluster_id),
        has_quorum: Duration::from_nanos(status.staleness_ns) <= SILENCE_MAX,
        allows_writes: !suspension.writes_suspended || !suspension.allowed_writers.is_empty(),
        pending_ids: old_clusters.map(|old| text::hex(&old.cluster_id)).collect(),
        superseded_ids: status.predecessor_cluster_ids.iter().map(|id| text::hex(id)).collect(),
    }
}

/// Returns what a node knows as the leader, if it leads a quorum.
fn leader(node: &Node, voter: &Voter, status: &StatusReply) -> Option<Leader> {
    (status.role == "Leader" && node.cluster.has_quorum).then(|| Leader {
        id: node.id,
        client_address: voter.client_address(),
        cluster_id: node.cluster.id.clone(),
        highest_node_id: status.highest_node_id,
        members: status.members.iter().filter_map(|status| member(status, node.id)).collect(),
    })
}

fn member(status: &MemberStatus, leader_id: u64) -> Option<Member> {
    let node = status.node.as_ref()?;
    let is_leader = node.node_id == leader_id;
    let role = match (status.voter, node.read_replica) {
        (true, _) => Role::Voter,
        (false, false) => Role::Learner,
        (false, true) => Role::Replica,
    };
    Some(Member {
        id: node.node_id,
        peer_address: node.peer_address.clone(),
        role,
        answers: is_leader || status.last_contact_age_ms.is_some_and(|age| Duration::from_millis(age) <= SILENCE_MAX),
        has_caught_up: is_leader || status.lag_entries.is_some_and(|lag| lag <= LAG_ENTRIES_MAX),
    })
}

fn voter(config: &Config, ordinal: u64, pods: &[Value], claims: &[Value]) -> Voter {
    let name = config.name_of(&ordinal.to_string());
    let object = pods.iter().find(|pod| pod["metadata"]["name"] == name && runs_as(pod, &config.name_of("voter")));
    let claim_name = claim_name(&name);
    let claim = claims.iter().find(|claim| claim["metadata"]["name"] == claim_name);
    Voter {
        ordinal,
        host: config.host(&name),
        name,
        pod: object.map(pod),
        is_claim_deleted: claim.is_some_and(|claim| deletion_time_s(claim).is_some()),
        is_claim_marked: claim.is_some_and(kubernetes::is_marked),
        node: None,
        is_of_another_cluster: false,
        healthy_for_s: None,
    }
}

/// Returns the name of the claim of the voter with this name.
pub(crate) fn claim_name(voter: &str) -> String {
    format!("data-{voter}")
}

fn present_revision(stateful_set: &Value) -> Option<String> {
    let status = &stateful_set["status"];
    if status["observedGeneration"] != stateful_set["metadata"]["generation"] {
        return None;
    }
    status["updateRevision"].as_str().map(str::to_owned)
}

fn pod(object: &Value) -> Pod {
    let string = |value: &Value| value.as_str().map(str::to_owned);
    let metadata = &object["metadata"];
    let container = find(&object["status"]["containerStatuses"], "name", "jangbud");
    let ready = find(&object["status"]["conditions"], "type", "Ready");
    let zone = string(&metadata["labels"]["topology.kubernetes.io/zone"]);
    let restarts_count = container["restartCount"].as_u64().unwrap_or(0);
    let state = &container["state"];
    let has_run = state["running"].is_object()
        || state["terminated"].is_object()
        || container["lastState"]["terminated"].is_object();
    let is_in_crash_loop =
        state["waiting"]["reason"] == "CrashLoopBackOff" && restarts_count >= CRASH_LOOP_RESTARTS_MIN;
    Pod {
        name: string(&metadata["name"]).unwrap_or_default(),
        uid: string(&metadata["uid"]).unwrap_or_default(),
        revision: string(&metadata["labels"]["controller-revision-hash"]).unwrap_or_default(),
        created_at_s: time_s(&metadata["creationTimestamp"]).unwrap_or_default(),
        ip: string(&object["status"]["podIP"]),
        data_center: zone.or(string(&object["spec"]["nodeName"])),
        is_terminating: deletion_time_s(object).is_some(),
        running_since_s: time_s(&state["running"]["startedAt"]),
        restarts_count,
        cannot_start: !has_run || is_in_crash_loop,
        ready_since_s: if ready["status"] == "True" { time_s(&ready["lastTransitionTime"]) } else { None },
    }
}

fn runs_as(pod: &Value, service_account: &str) -> bool {
    pod["spec"]["serviceAccountName"] == service_account
}

/// Returns whether a pod will never serve again. On a dead machine, a deleted pod outlasts its grace period.
fn has_ended(pod: &Value, now_s: i64) -> bool {
    let phase = &pod["status"]["phase"];
    phase == "Failed" || phase == "Succeeded" || deletion_time_s(pod).is_some_and(|time_s| time_s < now_s)
}

/// Returns the end of a deleted object's grace period.
fn deletion_time_s(object: &Value) -> Option<i64> {
    time_s(&object["metadata"]["deletionTimestamp"])
}

fn time_s(time: &Value) -> Option<i64> {
    let time_ns = text::timestamp(time.as_str()?).ok()?;
    Some(Duration::from_nanos(time_ns).as_secs() as i64)
}

/// Returns the item of a list whose `field` has this value, or null.
fn find<'a>(list: &'a Value, field: &str, value: &str) -> &'a Value {
    list.as_array().into_iter().flatten().find(|item| item[field] == value).unwrap_or(&Value::Null)
}
