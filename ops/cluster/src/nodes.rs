//! Asks nodes for their status: all of them, any of them, or the leader.
//!
//! A slow handshake is indistinguishable from a silent node. So each node first gets a short time to connect. If no
//! node responds, the nodes that timed out are asked again, concurrently and with the full timeout.
//!
//! A read replica is never asked, because it would see the caller's token. The leader's status says how it is doing.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Once,
    time::{Duration, Instant},
};

use futures_util::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use jangbu_program::{
    clock::now_ns,
    failure::{Cause, Failure, Kind},
    operator::{ConnectLimit, Operator, is_connect_timeout},
    output, text,
};
use jangbu_proto::cluster::v1::{self, MemberStatus, NodeInfo, StatusReply};
use serde::Serialize;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::connection::GlobalOptions;

/// The advice for an error that occurs because too few voters are ready.
pub const NO_QUORUM: &str = "a majority of the voters must be running and connected: see jangbu cluster health";

/// Fails if no node has returned its status: then nothing is known of the cluster.
pub fn check_any_answer(nodes: &[Node]) -> Result<(), Failure> {
    if nodes.iter().any(|node| node.status.is_some()) {
        return Ok(());
    }
    // A node that refuses the call runs, and needs no restart.
    let refusal = nodes.iter().find_map(|node| node.refusal.clone());
    Err(refusal.unwrap_or_else(|| no_answer(nodes.iter().map(|node| node.endpoint.as_str()))))
}

pub fn no_answer<'a>(endpoints: impl Iterator<Item = &'a str>) -> Failure {
    let endpoints: Vec<&str> = endpoints.collect();
    Failure::new(Kind::Unavailable, format!("no node responded at {}", endpoints.join(", "))).advise(
        "check that the addresses are correct and the nodes are running; if DNS or TLS is slow, use a longer --timeout",
    )
}

/// Returns the first named node that has a quorum, or else a member that responds. Use it for calls that any member can
/// serve.
pub async fn any(global: &GlobalOptions) -> Result<(Operator, StatusReply), Failure> {
    let (operator, status) = choose(global).await?;
    Ok((operator, status?))
}

/// Returns the node that [`any`] would return, or else a node that denies the caller its status. If the next call is
/// denied too, its error names that call and the roles that it needs.
pub async fn reachable(global: &GlobalOptions) -> Result<Operator, Failure> {
    let (operator, _status) = choose(global).await?;
    Ok(operator)
}

/// Returns the node that [`reachable`] would return, and the cluster's current log time. If the node doesn't report
/// log time, the result is estimated from this machine's clock.
pub async fn reachable_with_log_time(global: &GlobalOptions) -> Result<(Operator, u64), Failure> {
    let (operator, status) = choose(global).await?;
    let status = status.unwrap_or_default();
    let log_time_ns = match status.log_time_ns {
        0 => now_ns().max(status.last_timestamp),
        reported_ns => reported_ns,
    };
    Ok((operator, log_time_ns))
}

/// Returns the best of the named nodes, with its status or its denial. The first choice is a node with a quorum. The
/// second is a member that is cut off, whose leader and state may be stale. The third is a node that denies the caller
/// its status.
async fn choose(global: &GlobalOptions) -> Result<(Operator, Result<StatusReply, Failure>), Failure> {
    // The note about a stale node is printed only once, because some commands call this in a loop.
    static NOTED: Once = Once::new();
    let endpoints = global.endpoints()?;
    let last_failure = no_answer(endpoints.iter().map(String::as_str));
    let mut fallbacks = Fallbacks { first_stale: None, last_denying: None, last_failure };
    if let Some((operator, status)) = find_quorum(global, endpoints, &mut fallbacks).await? {
        check_same_cluster(global, &operator.address, &status).await?;
        return Ok((operator, Ok(status)));
    }

    let Fallbacks { first_stale, last_denying, last_failure } = fallbacks;
    let Some((operator, status)) = first_stale else { return last_denying.ok_or(last_failure) };
    check_same_cluster(global, &operator.address, &status).await?;
    NOTED.call_once(|| {
        output::note(format!(
            "none of the specified nodes has a quorum: querying {}, whose state may be stale",
            operator.address
        ))
    });
    Ok((operator, Ok(status)))
}

/// Returns the first node that has a quorum, and records the other nodes' responses in `fallbacks`.
async fn find_quorum(
    global: &GlobalOptions,
    endpoints: Vec<String>,
    fallbacks: &mut Fallbacks,
) -> Result<Option<(Operator, StatusReply)>, Failure> {
    let mut timed_out = Vec::new();
    for endpoint in endpoints {
        let operator = global.operator_with(&endpoint, ConnectLimit::Short)?;
        let answer = confirmed_status(&operator).await;
        if needs_more_time(global, &answer) {
            timed_out.push(endpoint);
        }
        match answer {
            Ok(status) if has_quorum(&status) => return Ok(Some((operator, status))),
            answer => fallbacks.record(operator, answer),
        }
    }
    if fallbacks.first_stale.is_some() || fallbacks.last_denying.is_some() {
        return Ok(None);
    }

    let mut asking = FuturesUnordered::new();
    for endpoint in timed_out {
        let operator = global.operator(&endpoint)?;
        asking.push(async move {
            let answer = confirmed_status(&operator).await;
            (operator, answer)
        });
    }
    while let Some((operator, answer)) = asking.next().await {
        match answer {
            Ok(status) if has_quorum(&status) => return Ok(Some((operator, status))),
            answer => fallbacks.record(operator, answer),
        }
    }
    Ok(None)
}

/// What [`choose`] returns if no node has a quorum, in order of preference.
struct Fallbacks {
    first_stale: Option<(Operator, StatusReply)>,
    last_denying: Option<Answer>,
    last_failure: Failure,
}

/// A node's client, with the node's status or the error of the request for it.
type Answer = (Operator, Result<StatusReply, Failure>);

/// The status or the error of each node, by client address.
type Answers = BTreeMap<String, Result<StatusReply, Failure>>;

impl Fallbacks {
    fn record(&mut self, operator: Operator, answer: Result<StatusReply, Failure>) {
        match answer {
            Ok(status) if status.cluster_id.is_empty() => self.last_failure = in_no_cluster(&operator.address),
            Ok(status) if self.first_stale.is_none() => self.first_stale = Some((operator, status)),
            Ok(_) => {}
            Err(failure) if failure.kind == Kind::Denied => self.last_denying = Some((operator, Err(failure))),
            Err(failure) => self.last_failure = failure,
        }
    }
}

/// Returns whether a call ran into the short limit for connecting, and `--timeout` allows a longer attempt.
fn needs_more_time(global: &GlobalOptions, answer: &Result<StatusReply, Failure>) -> bool {
    let is_more_allowed = ConnectLimit::Full.duration(global.timeout) > ConnectLimit::Short.duration(global.timeout);
    is_more_allowed && answer.as_ref().is_err_and(is_connect_timeout)
}

/// Returns the error for a node that is in no cluster, and whose empty state therefore says nothing about one.
pub fn in_no_cluster(address: &str) -> Failure {
    Failure::new(Kind::Unavailable, format!("the node at {address} is not in a cluster"))
        .advise("specify a running member in --endpoints; if there is no cluster yet, create one: jangbu cluster init")
}

/// Fails if another named node belongs to a different cluster than the chosen node. Otherwise the order of the
/// endpoints would decide which cluster a command changes.
async fn check_same_cluster(global: &GlobalOptions, chosen: &str, status: &StatusReply) -> Result<(), Failure> {
    let others = global.endpoints()?.into_iter().filter(|endpoint| endpoint != chosen).map(|endpoint| async move {
        let operator = global.operator(&endpoint).ok()?;
        let answer = timeout(OPTIONAL_STATUS_TIMEOUT, operator.status()).await.ok()?;
        Some((endpoint, answer))
    });
    let mut answers = BTreeMap::from([(chosen.to_owned(), Ok(status.clone()))]);
    answers.extend(join_all(others).await.into_iter().flatten());
    common_cluster_id(&answers).map(drop)
}

/// The time limit for a status that a command can do without. A node that hangs mustn't hold up the commands that deal
/// with it.
pub const OPTIONAL_STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the node's status once the node has applied all that was acknowledged before this call, or once it fails
/// [`has_quorum`]. That takes two seconds at most. A single status isn't enough, because a node that was just cut off
/// still counts as having a quorum.
pub async fn confirmed_status(operator: &Operator) -> Result<StatusReply, Failure> {
    let began = Instant::now();
    loop {
        let waited = began.elapsed();
        let status = operator.status().await?;
        if Duration::from_nanos(status.staleness_ns) <= waited || !has_quorum(&status) {
            return Ok(status);
        }
        sleep(CONFIRMATION_POLL).await;
    }
}

/// The interval at which [`confirmed_status`] polls. An idle node has its state confirmed every 100 to 500 ms,
/// depending on its `network`.
const CONFIRMATION_POLL: Duration = Duration::from_millis(100);

/// Returns whether the node has heard from a quorum within the last two seconds.
pub fn has_quorum(status: &StatusReply) -> bool {
    status.staleness_ns <= QUORUM_SILENCE_NS_MAX
}

/// Returns a client of the leader, and its status. Only the leader changes membership and leadership.
pub async fn leader(global: &GlobalOptions) -> Result<(Operator, StatusReply), Failure> {
    let (operator, status) = any(global).await?;
    leader_of(global, operator, status).await
}

/// Returns the leader that a node's status names.
pub async fn leader_of(
    global: &GlobalOptions,
    operator: Operator,
    status: StatusReply,
) -> Result<(Operator, StatusReply), Failure> {
    if status.role == "Leader" {
        return Ok((operator, status));
    }
    let leading =
        status.members.iter().filter_map(|member| member.node.as_ref()).find(|node| node.node_id == status.leader_id);
    let Some(leading) = leading else {
        return Err(no_leader(&operator.address));
    };
    let address = leading.client_address.clone();
    let leader = global.operator(&address)?;
    let status = of_cluster(Some(&text::hex(&status.cluster_id)), &address, leader.status().await?)?;
    Ok((leader, status))
}

pub fn no_leader(asked: &str) -> Failure {
    Failure::new(Kind::Unavailable, format!("{asked} reports no leader confirmed by a quorum")).advise(NO_QUORUM)
}

/// A node and its status, if it answered.
#[derive(Clone, Debug, Serialize)]
pub struct Node {
    pub endpoint: String,
    pub status: Option<NodeStatus>,
    pub error: Option<String>,
    /// The error, if the node answered and refused the call.
    #[serde(skip)]
    pub refusal: Option<Failure>,
    /// The member that has this client address, if any status lists one. It identifies a node that doesn't respond.
    #[serde(skip)]
    pub member: Option<Member>,
    /// Whether the node has responded, but belongs to another cluster than the other nodes.
    #[serde(skip)]
    pub is_of_another_cluster: bool,
}

/// A node's id and data centre, as the cluster's membership lists them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub node_id: u64,
    pub data_center: String,
}

impl From<&NodeInfo> for Member {
    fn from(node: &NodeInfo) -> Member {
        Member { node_id: node.node_id, data_center: node.data_center.clone() }
    }
}

impl Node {
    /// Returns a node that has returned this status.
    pub fn responding(endpoint: String, reply: StatusReply) -> Node {
        let status = Some(NodeStatus::from(reply));
        Node { endpoint, status, error: None, refusal: None, member: None, is_of_another_cluster: false }
    }

    /// Returns a node that hasn't returned its status.
    pub fn absent(endpoint: String, error: String) -> Node {
        Node { endpoint, status: None, error: Some(error), refusal: None, member: None, is_of_another_cluster: false }
    }
}

/// Returns the statuses of the nodes that responded.
pub fn statuses(nodes: &[Node]) -> impl Iterator<Item = &NodeStatus> {
    nodes.iter().filter_map(|node| node.status.as_ref())
}

/// Returns the status with the most recent view of the cluster, or `None` if no node responded.
pub fn newest_status(nodes: &[Node]) -> Option<&NodeStatus> {
    statuses(nodes).max_by_key(|status| status.recency())
}

#[derive(Clone, Debug, Serialize)]
pub struct NodeStatus {
    pub node_id: u64,
    pub data_center: String,
    pub peer_address: String,
    pub cluster_id: String,
    pub version: String,
    pub role: String,
    pub term: u64,
    pub leader_id: u64,
    pub last_log_index: u64,
    pub committed_index: u64,
    pub applied_index: u64,
    pub snapshot_index: u64,
    pub purged_index: u64,
    pub digest: String,
    pub last_timestamp: String,
    pub accounts_count: u64,
    pub events_count: u64,
    pub pendings_open_count: u64,
    pub staleness_ns: String,
    pub voters: Vec<u64>,
    /// The learners that aren't read replicas.
    pub learners: Vec<u64>,
    pub read_replicas: Vec<ReadReplica>,
    /// The members that this node has seen to lose entries which they had acknowledged.
    pub members_with_lost_entries: Vec<u64>,
    pub ready: bool,
    pub not_ready_because: String,
    pub cluster_version: u32,
    pub draining: bool,
    /// The reason why payments through this node fail. It is empty if they succeed.
    pub payments_fail_because: String,
    /// The damage that the node has found in its state and not yet repaired. It is empty if there is none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub state_damage: String,
    /// Whether the node's disk has stalled, so that it can't acknowledge entries. `warnings` reports that too.
    #[serde(skip)]
    pub is_disk_stalled: bool,
    /// The details of `problems`. A node of an earlier release sends only these.
    pub warnings: Vec<String>,
    /// The faults that the node has found in itself.
    #[serde(skip)]
    pub problems: Vec<v1::Problem>,
    /// The time by which log time is ahead of the clocks, in milliseconds.
    pub log_time_ahead_ms: u64,
    /// Whether an operator has acknowledged that lead. It is `None` if no acknowledgement is needed or possible.
    #[serde(skip)]
    pub is_log_time_acknowledged: Option<bool>,
    /// The jump of the wall clock that the node is ignoring, in milliseconds, or 0 if there is none.
    #[serde(skip)]
    pub clock_jump_ms: u64,
    /// The port for metrics and health checks, or 0 if they are disabled.
    pub metrics_port: u32,
    pub suspension: Suspension,
    /// The outcomes that [`crate::problems`] evaluates for the whole cluster.
    #[serde(skip)]
    pub write_windows: Vec<v1::WriteWindow>,
    #[serde(skip)]
    pub write_seconds: Vec<v1::WriteWindow>,
    #[serde(skip)]
    pub lockouts: Vec<v1::Lockout>,
    #[serde(skip)]
    pub expiring_client_certificates: Vec<v1::ExpiringCertificate>,
    #[serde(skip)]
    pub continuous_backups: Vec<v1::ContinuousBackup>,
    /// Whether a recovery has created the node's cluster, and no operator has allowed writes yet.
    pub is_recovery_pending: bool,
    /// The nodes of the old cluster that are calling this survivor of a pending recovery.
    #[serde(skip)]
    pub calling_old_node_ids: Vec<u64>,
}

/// What an operator has suspended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Suspension {
    /// Whether the ledger refuses the writes of all identities except `allowed_writers`.
    pub writes_suspended: bool,
    pub allowed_writers: Vec<String>,
    /// The identities whose calls are all refused.
    pub suspended_identities: Vec<String>,
}

impl From<v1::Suspension> for Suspension {
    fn from(suspension: v1::Suspension) -> Suspension {
        let v1::Suspension { writes_suspended, allowed_writers, suspended_identities } = suspension;
        Suspension { writes_suspended, allowed_writers, suspended_identities }
    }
}

/// What a node knows of a read replica. Only a leader knows more than its id.
#[derive(Clone, Debug, Serialize)]
pub struct ReadReplica {
    pub node_id: u64,
    pub lag_entries: Option<u64>,
    pub last_contact_age_ms: Option<u64>,
}

impl ReadReplica {
    fn of(member: &MemberStatus) -> Option<ReadReplica> {
        let node_id = member.node.as_ref().filter(|node| node.read_replica)?.node_id;
        Some(ReadReplica { node_id, lag_entries: member.lag_entries, last_contact_age_ms: member.last_contact_age_ms })
    }
}

/// Returns the members in a status that aren't read replicas.
fn full_members(status: &StatusReply) -> impl Iterator<Item = &MemberStatus> {
    status.members.iter().filter(|member| ReadReplica::of(member).is_none())
}

/// The longest time for which a node calls itself ready without hearing from a quorum (`node/src/status/health.rs`).
const QUORUM_SILENCE_NS_MAX: u64 = 2_000_000_000;

impl NodeStatus {
    /// Returns whether the node has heard from a quorum just now. A draining node may have, though it isn't ready.
    pub fn has_quorum(&self) -> bool {
        self.staleness_ns.parse().is_ok_and(|staleness: u64| staleness <= QUORUM_SILENCE_NS_MAX)
    }

    /// Returns a key that orders statuses from the oldest to the newest: by term, then by leader id (one term can have
    /// several leaders), then by applied index.
    pub fn recency(&self) -> (u64, u64, u64) {
        (self.term, self.leader_id, self.applied_index)
    }

    /// Returns whether the node counts for a quorum: a drained node votes and replicates, unless it is cut off.
    pub fn serves(&self) -> bool {
        self.ready || (self.draining && self.has_quorum())
    }

    /// Returns whether the node is ready, and payments through it succeed.
    pub fn pays(&self) -> bool {
        self.ready && self.payments_fail_because.is_empty()
    }

    /// Returns whether node `id` is a member other than a read replica, as far as this node knows.
    pub fn is_member(&self, id: u64) -> bool {
        self.voters.contains(&id) || self.learners.contains(&id)
    }

    /// Returns whether node `id` is neither a member nor a read replica, as far as this node knows.
    pub fn is_outsider(&self, id: u64) -> bool {
        !self.is_member(id) && self.read_replicas.iter().all(|replica| replica.node_id != id)
    }
}

impl From<StatusReply> for NodeStatus {
    fn from(reply: StatusReply) -> NodeStatus {
        let ids = |voter: bool| {
            let members = full_members(&reply).filter(|member| member.voter == voter);
            members.filter_map(|member| Some(member.node.as_ref()?.node_id)).collect()
        };
        let voters = ids(true);
        let learners = ids(false);
        let with_lost_entries = full_members(&reply).filter(|member| member.has_lost_entries);
        let members_with_lost_entries =
            with_lost_entries.filter_map(|member| Some(member.node.as_ref()?.node_id)).collect();
        let node = reply.node.unwrap_or_default();
        NodeStatus {
            node_id: node.node_id,
            data_center: node.data_center,
            peer_address: node.peer_address,
            cluster_id: text::hex(&reply.cluster_id),
            version: reply.version,
            role: reply.role,
            term: reply.term,
            leader_id: reply.leader_id,
            last_log_index: reply.last_log_index,
            committed_index: reply.committed_index,
            applied_index: reply.applied_index,
            snapshot_index: reply.snapshot_index,
            purged_index: reply.purged_index,
            digest: text::hex(&reply.digest),
            last_timestamp: reply.last_timestamp.to_string(),
            accounts_count: reply.accounts_count,
            events_count: reply.events_count,
            pendings_open_count: reply.pendings_open_count,
            staleness_ns: reply.staleness_ns.to_string(),
            voters,
            learners,
            read_replicas: reply.members.iter().filter_map(ReadReplica::of).collect(),
            members_with_lost_entries,
            ready: reply.ready,
            not_ready_because: reply.not_ready_because,
            cluster_version: reply.cluster_version,
            draining: reply.draining,
            payments_fail_because: reply.payments_fail_because,
            state_damage: reply.state_damage,
            is_disk_stalled: reply.is_disk_stalled,
            warnings: reply.warnings,
            problems: reply.problems,
            log_time_ahead_ms: reply.log_time_ahead_ms,
            is_log_time_acknowledged: reply.is_log_time_acknowledged,
            clock_jump_ms: reply.clock_jump_ms,
            metrics_port: reply.metrics_port,
            suspension: reply.suspension.unwrap_or_default().into(),
            write_windows: reply.write_windows,
            write_seconds: reply.write_seconds,
            lockouts: reply.lockouts,
            expiring_client_certificates: reply.expiring_client_certificates,
            continuous_backups: reply.continuous_backups,
            is_recovery_pending: reply.pending_recovery.is_some(),
            calling_old_node_ids: reply.calling_old_node_ids,
        }
    }
}

/// Asks the named nodes and every member that they know, except read replicas, concurrently. Fails if the named nodes
/// belong to different clusters.
pub async fn ask_all(global: &GlobalOptions) -> Result<Vec<Node>, Failure> {
    let (named, limit) = ask_named(global).await?;
    let answers = by_address(named);
    let cluster_id = common_cluster_id(&answers)?;
    Ok(list_nodes(ask_members(global, answers, cluster_id, limit).await?))
}

/// Does what [`ask_all`] does, for a health report. If the named nodes belong to different clusters, this function
/// chooses one of the clusters, and lists the other nodes with an error.
pub async fn ask_all_for_health(global: &GlobalOptions) -> Result<Vec<Node>, Failure> {
    let (named, limit) = ask_named(global).await?;
    let answers = by_address(named);
    let cluster_id = main_cluster_id(&answers);
    Ok(list_nodes(ask_members(global, answers, cluster_id, limit).await?))
}

fn list_nodes(mut answers: Answers) -> Vec<Node> {
    let members: BTreeMap<String, Member> = answers
        .values()
        .flatten()
        .flat_map(full_members)
        .filter_map(|member| member.node.as_ref())
        .map(|node| (node.client_address.clone(), Member::from(node)))
        .collect();
    reject_reused_ids(&mut answers);
    let displaced = displaced_members(&answers);

    // A node that is reachable at two addresses is listed once.
    let mut seen = BTreeSet::new();
    let mut nodes: Vec<Node> = Vec::new();
    for (endpoint, answer) in answers {
        let member = members.get(&endpoint).cloned();
        match answer {
            Ok(reply) => {
                let node_id = reply.node.as_ref().map(|node| node.node_id);
                if seen.insert(node_id) {
                    nodes.push(Node { member, ..Node::responding(endpoint, reply) });
                }
            }
            Err(failure) => {
                let absent = Node::absent(endpoint, failure.message.clone());
                let is_of_another_cluster = failure.is_caused_by(Cause::WrongCluster);
                let refusal = if is_refusal(&failure) { Some(failure) } else { None };
                nodes.push(Node { refusal, member, is_of_another_cluster, ..absent });
            }
        }
    }
    nodes.extend(displaced);
    nodes.sort_by_key(|node| node.status.as_ref().map_or(u64::MAX, |status| status.node_id));
    nodes
}

fn by_address(answers: Vec<Answer>) -> Answers {
    answers.into_iter().map(|(operator, answer)| (operator.address, answer)).collect()
}

/// Completes the answers of the named nodes in rounds, each of which asks the members that the replies have revealed.
/// The status of a node that isn't of the cluster `cluster_id` is replaced with an error.
async fn ask_members(
    global: &GlobalOptions,
    named: Answers,
    cluster_id: Option<String>,
    limit: ConnectLimit,
) -> Result<Answers, Failure> {
    let mut answers = Answers::new();
    let mut round = named;
    while !round.is_empty() {
        for (endpoint, answer) in round {
            let answer = answer.and_then(|status| of_cluster(cluster_id.as_deref(), &endpoint, status));
            answers.insert(endpoint, answer);
        }
        round = by_address(ask_each(global, &members_to_ask(&answers), limit).await?);
    }
    Ok(answers)
}

/// Returns the client addresses of the members that the statuses list, and that haven't been asked yet.
fn members_to_ask(answers: &Answers) -> BTreeSet<String> {
    let members = answers.values().flatten().flat_map(full_members);
    let known = members.filter_map(|member| Some(member.node.as_ref()?.client_address.clone()));
    known.filter(|address| !answers.contains_key(address)).collect()
}

/// Returns clients of the named nodes that return their status.
pub async fn responding(global: &GlobalOptions) -> Result<Vec<Operator>, Failure> {
    let (answers, _limit) = ask_named(global).await?;
    Ok(answers.into_iter().filter(|(_, answer)| answer.is_ok()).map(|(operator, _)| operator).collect())
}

/// Asks the named nodes concurrently. Also returns the limit for connecting that this network turned out to need.
async fn ask_named(global: &GlobalOptions) -> Result<(Vec<Answer>, ConnectLimit), Failure> {
    let endpoints = BTreeSet::from_iter(global.endpoints()?);
    let answers = ask_each(global, &endpoints, ConnectLimit::Short).await?;
    let has_response = answers.iter().any(|(_, answer)| answer.is_ok() || answer.as_ref().is_err_and(is_refusal));
    let has_timeout = answers.iter().any(|(_, answer)| needs_more_time(global, answer));
    if has_response || !has_timeout {
        return Ok((answers, ConnectLimit::Short));
    }
    Ok((ask_each(global, &endpoints, ConnectLimit::Full).await?, ConnectLimit::Full))
}

async fn ask_each(
    global: &GlobalOptions,
    endpoints: &BTreeSet<String>,
    limit: ConnectLimit,
) -> Result<Vec<Answer>, Failure> {
    let mut asking = JoinSet::new();
    for endpoint in endpoints {
        let operator = global.operator_with(endpoint, limit)?;
        asking.spawn(async move {
            let answer = operator.status().await;
            (operator, answer)
        });
    }
    Ok(asking.join_all().await)
}

/// Returns the id of the nodes' cluster, or `None` if no node is in a cluster. Fails if there are two clusters: their
/// nodes can have the same id, and one would hide the other.
fn common_cluster_id(answers: &Answers) -> Result<Option<String>, Failure> {
    let mut ids = BTreeMap::new();
    for (endpoint, answer) in answers {
        if let Ok(status) = answer
            && !status.cluster_id.is_empty()
        {
            ids.insert(endpoint, text::hex(&status.cluster_id));
        }
    }
    let Some(first_id) = ids.values().next() else { return Ok(None) };
    if ids.values().all(|id| id == first_id) {
        return Ok(Some(first_id.clone()));
    }

    let each: Vec<String> = ids.iter().map(|(endpoint, id)| format!("{endpoint} in {id}")).collect();
    Err(Failure::new(Kind::Conflict, format!("the endpoints belong to different clusters: {}", each.join(", ")))
        .advise("specify nodes from a single cluster"))
}

/// Returns the id of the cluster that most of the nodes belong to, among the clusters that no other takes precedence
/// over. A recovered cluster takes precedence over its old one, unless the recovery is pending and the old cluster has
/// a quorum.
fn main_cluster_id(answers: &Answers) -> Option<String> {
    let statuses = || answers.values().flatten();
    let is_superseded = |id| statuses().any(|status| status.predecessor_cluster_ids.contains(id));
    let is_serving = |id| !is_superseded(id) && statuses().any(|status| status.cluster_id == id && has_quorum(status));
    let mut outranked = BTreeSet::new();
    for recovery in statuses().filter_map(|status| status.pending_recovery.as_ref()) {
        for old_id in recovery.old_clusters.iter().map(|old| &old.cluster_id) {
            outranked.insert(if is_serving(old_id) { &recovery.cluster_id } else { old_id });
        }
    }
    let nodes_count = |id| statuses().filter(|status| status.cluster_id == id).count();
    let ids = statuses().map(|status| &status.cluster_id).filter(|id| !id.is_empty());
    ids.max_by_key(|id| (!is_superseded(*id), !outranked.contains(id), nodes_count(*id))).map(|id| text::hex(id))
}

/// Returns the status, unless it comes from a node of another cluster than `cluster_id`. The member at that address
/// then counts as unavailable. A node that is in no cluster passes, and so does any node if `cluster_id` is `None`.
fn of_cluster(cluster_id: Option<&str>, address: &str, status: StatusReply) -> Result<StatusReply, Failure> {
    let its_id = text::hex(&status.cluster_id);
    if its_id.is_empty() || cluster_id.is_none_or(|id| id == its_id) {
        return Ok(status);
    }
    let origin = if status.pending_recovery.is_some() { ", of a recovery that can still be abandoned" } else { "" };
    let message = format!("the node at {address} belongs to another cluster, {its_id}{origin}");
    Err(Failure::new(Kind::Unavailable, message).caused_by(Cause::WrongCluster))
}

/// Replaces a node's status with an error if the node is in no cluster but has a member's id, as a wiped node has.
/// Otherwise that node would be taken for the member.
fn reject_reused_ids(answers: &mut Answers) {
    let members = answers.values().flatten().flat_map(full_members);
    let ids: BTreeSet<u64> = members.filter_map(|member| Some(member.node.as_ref()?.node_id)).collect();
    for (address, answer) in answers {
        if let Ok(StatusReply { cluster_id, node: Some(node), .. }) = answer
            && cluster_id.is_empty()
            && ids.contains(&node.node_id)
        {
            let message = format!("{}, but has the id of member {}", in_no_cluster(address).message, node.node_id);
            *answer = Err(Failure::new(Kind::Unavailable, message));
        }
    }
}

/// Returns the members that haven't responded because another node responds at their address. Nothing else would show
/// that they are absent.
fn displaced_members(answers: &Answers) -> Vec<Node> {
    let id_of = |status: &StatusReply| status.node.as_ref().map(|node| node.node_id);
    let newest = answers.values().flatten().max_by_key(|status| NodeStatus::from((*status).clone()).recency());
    let members = newest.into_iter().flat_map(full_members).filter_map(|member| member.node.as_ref());

    let mut displaced = Vec::new();
    for node in members {
        let has_answered = answers.values().flatten().any(|status| id_of(status) == Some(node.node_id));
        if has_answered {
            continue;
        }
        let Some(Ok(status_at_address)) = answers.get(&node.client_address) else { continue };
        let Some(other) = id_of(status_at_address) else { continue };
        let error = format!("node {other} responded at the client address of node {}", node.node_id);
        displaced.push(Node { member: Some(Member::from(node)), ..Node::absent(node.client_address.clone(), error) });
    }
    displaced
}

/// Returns whether a node that runs has refused to return its status.
fn is_refusal(failure: &Failure) -> bool {
    matches!(failure.kind, Kind::Denied | Kind::Conflict) || failure.is_caused_by(Cause::TokenUnchecked)
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use jangbu_program::operator::status_failure;
    use tonic::{Code, Status};
    use tonic_types::{ErrorDetails, StatusExt as _};

    use super::*;

    #[test]
    fn a_member_is_absent_if_another_node_answers_at_its_address() {
        let status = |node_id, applied_index, members: &[(u64, &str)]| {
            let members = members.iter().map(|&(node_id, address)| MemberStatus {
                node: Some(NodeInfo { node_id, client_address: address.into(), ..NodeInfo::default() }),
                ..MemberStatus::default()
            });
            let node = Some(NodeInfo { node_id, ..NodeInfo::default() });
            Ok(StatusReply { node, applied_index, members: members.collect(), ..StatusReply::default() })
        };
        let all = [(1, "a"), (2, "b"), (3, "b")];
        let mut answers = BTreeMap::from([("a".into(), status(1, 5, &all)), ("b".into(), status(2, 5, &all))]);
        let absent: Vec<_> = displaced_members(&answers).into_iter().map(|node| node.member).collect();
        assert_eq!(absent, [Some(Member { node_id: 3, data_center: String::new() })]);
        answers.insert("b".into(), status(2, 6, &all[..2]));
        assert!(displaced_members(&answers).is_empty(), "only a replica that is behind still has it");
    }

    #[test]
    fn a_node_of_another_cluster_does_not_answer_for_a_member() {
        let is_taken = |id: &[u8]| {
            of_cluster(Some("01"), "a", StatusReply { cluster_id: id.to_vec().into(), ..StatusReply::default() })
                .is_ok()
        };
        assert_eq!([is_taken(&[1]), is_taken(&[]), is_taken(&[2])], [true, true, false]);

        let foreign = of_cluster(Some("01"), "a", StatusReply { cluster_id: vec![2].into(), ..StatusReply::default() });
        assert!(list_nodes(Answers::from([("a".into(), foreign)]))[0].is_of_another_cluster);
    }

    #[test]
    fn a_successor_is_the_main_cluster_even_if_more_old_nodes_respond() {
        let status = |id: u8, predecessors: &[u8]| {
            let predecessor_cluster_ids = predecessors.iter().map(|id| vec![*id].into()).collect();
            Ok(StatusReply { cluster_id: vec![id].into(), predecessor_cluster_ids, ..StatusReply::default() })
        };
        let mut answers = Answers::from([("a".into(), status(1, &[])), ("b".into(), status(1, &[]))]);
        answers.insert("c".into(), status(2, &[]));
        assert_eq!(main_cluster_id(&answers).unwrap(), "01");
        answers.insert("c".into(), status(2, &[1]));
        assert_eq!(main_cluster_id(&answers).unwrap(), "02");
    }

    #[test]
    fn a_pending_successor_is_the_main_cluster_only_while_the_old_cluster_has_no_quorum() {
        let old = |staleness_ns| StatusReply { cluster_id: vec![1].into(), staleness_ns, ..StatusReply::default() };
        let recovery = v1::PendingRecovery {
            cluster_id: vec![2].into(),
            survivor_id: 3,
            old_clusters: vec![v1::OldCluster { cluster_id: vec![1].into(), ..v1::OldCluster::default() }],
        };
        let new = || StatusReply { cluster_id: vec![2].into(), pending_recovery: Some(recovery.clone()), ..old(0) };
        let main_of = |statuses: [StatusReply; 3]| {
            let addresses = ["a", "b", "c"].map(String::from);
            let answers: Answers = addresses.into_iter().zip(statuses.map(Ok)).collect();
            main_cluster_id(&answers).unwrap()
        };
        assert_eq!(main_of([old(0), new(), new()]), "01");
        assert_eq!(main_of([old(u64::MAX), old(u64::MAX), new()]), "02");

        // Another node may not have applied the entry that allows writes yet.
        let armed = StatusReply { predecessor_cluster_ids: vec![vec![1].into()], pending_recovery: None, ..new() };
        assert_eq!(main_of([old(0), new(), armed]), "02");
    }

    #[test]
    fn a_node_that_does_not_know_a_token_yet_is_not_reported_as_down() {
        let details = ErrorDetails::with_error_info("NOT_READY", "jangbu", HashMap::<String, String>::new());
        let unknown = status_failure("a", &Status::with_error_details(Code::Unavailable, "unknown token", details));
        assert!(is_refusal(&unknown) && unknown.kind == Kind::Unavailable, "{unknown:?}");
        assert!(!is_refusal(&status_failure("a", &Status::unavailable("connection refused"))));
    }
}
