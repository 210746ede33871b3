//! Creates the cluster and changes its members: adds, promotes and removes nodes, and updates their addresses. Also
//! transfers the leadership.
//!
//! A node joins as a learner, receives the state, and can be promoted to a voter when it has caught up. Several nodes
//! can be added or promoted in one change. This lets a cluster grow directly from three voters to five, which is useful
//! because four voters tolerate no more failures than three.
//!
//! Each operation that takes an address first asks the node at that address for its id and its *incarnation*, a random
//! id that identifies the node's data directory.
//!
//! Invariants
//! * A node id is never used twice. Raft couldn't tell the new node from the old one, and would rely on votes and
//!   entries that were lost with the old one.
//! * Changing several voters at once takes two entries (joint consensus). Once the first is committed, the current
//!   leader proposes the second, even if the caller or the original leader has gone. Until then, a write needs a
//!   majority of both the old and the new voters.
//! * A change that fails after its first entry was proposed has an unknown outcome.
//! * A leader doesn't change the membership until it has committed an entry in its own term. That commit ensures that
//!   any change proposed by an earlier leader is either committed or can never take effect.
//! * Before it changes the voters, the leader waits for responses to a fresh heartbeat. It needs responses from a
//!   majority of the old voters, a majority of the new voters, and every node that is being promoted. If either
//!   majority were unavailable, the change would stop all writes and couldn't be undone.
//! * Before it changes a member's address, the leader checks that the member responds at the new address, and that no
//!   other process with the same id responds at the old one. Two processes with one id could vote twice, and so elect
//!   two leaders.
//! * A node's certificate decides whether it is a read replica. A read replica never becomes a voter.
//!
//! Not here: refusing calls from nodes that aren't members (`peers/envelope.rs`), how a node learns that it was removed
//! (`stop_notice.rs`).

mod answering;
mod successor;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::TryFutureExt as _;
use futures_util::future::join_all;
use jangbu_proto::{
    cluster::v1::{IdentifyReply, IdentifyRequest, MemberStatus, NodeVersion},
    convert,
    entry::NodeInfo,
    reason,
};
use jangbu_raft_store::{LogId, Raft, StateReader, TypeConfig, Vote, type_config::StoredMembership};
use openraft::{
    ChangeMembers, Instant as _, RaftMetrics,
    async_runtime::WatchReceiver,
    errors::{ClientWriteError, InitializeError, RaftError},
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout_at},
};
use tonic::Code;

use self::answering::{VoterChange, check_successor};
pub use self::successor::Successor;
use crate::{
    environment::{Entropy, draw_id},
    error::CallError,
    group::{
        known_leader::{self, Leadership, Route},
        write::proposer::Proposer,
    },
    peers::{Peers, envelope, identity::Identity},
};

/// The most entries that a node may lack when it is promoted or takes over the leadership.
const LAG_ENTRIES_MAX: u64 = 1_000;

/// The most voters that a cluster may have. More voters would slow down every write for little benefit.
const VOTERS_MAX: usize = 9;

/// The most read replicas, and the most other learners, because each costs the leader CPU time. The two are counted
/// separately, so that read replicas can't prevent the replacement of a voter.
const LEARNERS_MAX: usize = 8;

/// How far a new node's id may be above the highest so far. Ids only grow, so a huge one would use up all below it.
const ID_JUMP_MAX: u64 = 1_000;

/// The time limit of an attempt to finish an interrupted change, and the pause before the next.
const FINISH_LIMIT: Duration = Duration::from_secs(1);

/// The least time that a node gets to show that it runs.
const ANSWER_LIMIT_MIN: Duration = Duration::from_secs(1);

/// The pause between attempts to identify a member that doesn't know this node yet.
const IDENTIFY_PAUSE: Duration = Duration::from_millis(50);

pub struct Membership {
    pub raft: Raft,
    pub proposer: Arc<Proposer>,
    pub peers: Arc<Peers>,
    pub identity: Arc<Identity>,
    pub state: StateReader,
    pub leadership: watch::Receiver<Leadership>,
    pub entropy: Arc<dyn Entropy>,
    /// The lock that allows one change at a time. It also covers the checks before the change is proposed.
    pub changing: tokio::sync::Mutex<()>,
}

/// A member that has answered at an address.
struct IdentifiedMember {
    id: u64,
    /// What the membership records about the member.
    known: NodeInfo,
    /// What the member reports about itself now.
    reported: NodeInfo,
}

impl Membership {
    /// Creates a cluster of fresh nodes, including this one. Blocks on all of them.
    pub async fn initialize(
        &self,
        peer_addresses: &[String],
        requested_id: Option<[u8; 16]>,
        deadline: Instant,
    ) -> Result<(), CallError> {
        let _changes_lock = self.try_lock_changes()?;
        if self.raft.is_initialized().await.map_err(stopped)? {
            return Err(CallError::precondition(reason::ALREADY_INITIALIZED, "this node is already in a cluster"));
        }
        let mut nodes = BTreeMap::new();
        for address in peer_addresses {
            let (id, node) = self.identify(address, deadline).await?;
            if nodes.insert(id, node).is_some() {
                return Err(named_twice(address, id));
            }
        }
        self.check_initial_members(&nodes)?;
        // An earlier attempt may have failed after this: its cluster id is as good as a new one.
        let cluster_id = self.identity.cluster_id().or(requested_id).unwrap_or_else(|| draw_id(&*self.entropy));
        self.identity.join(cluster_id).await?;
        match self.raft.initialize(nodes).await {
            Ok(()) => {}
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {
                return Err(CallError::precondition(reason::ALREADY_INITIALIZED, "this node is already in a cluster"));
            }
            Err(error) => return Err(stopped(error)),
        }
        let mut leadership = self.leadership.clone();
        // The first entry is in this node's log, and takes effect whenever a leader is elected.
        known_leader::known(&mut leadership, deadline).await.ok_or_else(CallError::outcome_unknown)?;
        Ok(())
    }

    /// Adds fresh nodes as learners, all or none, and returns their ids. Blocks on them and on a quorum.
    pub async fn add(&self, peer_addresses: &[String], deadline: Instant) -> Result<Vec<u64>, CallError> {
        let _changes_lock = self.try_lock_changes()?;
        let highest = self.state.highest_node_id();
        let mut ids = Vec::new();
        let mut fresh = BTreeMap::new();
        for address in peer_addresses {
            let (id, node) = self.identify(address, deadline).await?;
            if ids.contains(&id) {
                return Err(named_twice(address, id));
            }
            ids.push(id);
            match self.member(id) {
                // The node was added before, as when this call is a retry.
                Some(member) if member.incarnation == node.incarnation => {}
                Some(_) => return Err(another_directory(id)),
                None if id <= highest => {
                    let message = format!("node id {id} may have been used before; ids above {highest} are available");
                    return Err(CallError::precondition(reason::NODE_IN_USE, message));
                }
                None if id - highest > ID_JUMP_MAX => {
                    let message =
                        format!("node id {id} is more than {ID_JUMP_MAX} above the highest id used so far, {highest}");
                    return Err(CallError::precondition(reason::REFUSED, message));
                }
                None => {
                    fresh.insert(id, node);
                }
            }
        }
        if fresh.is_empty() {
            check_committed(&self.metrics())?;
        } else {
            check_learners_count(&self.metrics().membership_config, &fresh)?;
            self.change(ChangeMembers::AddNodes(fresh), deadline).await?;
        }
        Ok(ids)
    }

    /// Updates the address of the member that answers at `peer_address`, and returns its id. The member must run on the
    /// data directory that the cluster knows. Blocks on that member and on a quorum.
    pub async fn update(&self, peer_address: &str, deadline: Instant) -> Result<u64, CallError> {
        let _changes_lock = self.try_lock_changes()?;
        let IdentifiedMember { id, known, reported } = self.identify_member(peer_address, deadline).await?;
        if known == reported {
            check_committed(&self.metrics())?;
        } else {
            self.change(ChangeMembers::SetNodes(BTreeMap::from([(id, reported)])), deadline).await?;
        }
        Ok(id)
    }

    /// Tells this node the members' new addresses, without changing the membership. This is needed when all members
    /// have moved, because they can't elect the leader that would update their addresses. Accepts all addresses or
    /// none. Blocks on those members.
    pub async fn locate(&self, peer_addresses: &[String], deadline: Instant) -> Result<(), CallError> {
        let mut found: BTreeMap<u64, IdentifiedMember> = BTreeMap::new();
        // All at once, because each member's old address may stay silent until its time limit.
        let answers = join_all(peer_addresses.iter().map(|address| self.identify_member(address, deadline))).await;
        for (address, answer) in peer_addresses.iter().zip(answers) {
            let member = answer?;
            let id = member.id;
            let advertised = &member.reported.peer_address;
            if let Some(other) = found.values().find(|other| other.reported.peer_address == *advertised) {
                if other.id == id {
                    return Err(named_twice(address, id));
                }
                let message =
                    format!("{address}: node {id} advertises {advertised}, which is already used by node {}", other.id);
                return Err(CallError::precondition(reason::NODE_IN_USE, message));
            }
            found.insert(id, member);
        }

        for (id, member) in found {
            self.peers.locate(id, member.known.peer_address, member.reported);
        }
        Ok(())
    }

    /// Makes learners voters, all or none, if they have caught up and answer now. Blocks on a quorum.
    pub async fn promote(&self, ids: &[u64], deadline: Instant) -> Result<(), CallError> {
        let _changes_lock = self.try_lock_changes()?;
        let metrics = self.metrics();
        let voters = final_voters(&metrics);
        if let Some(id) = ids.iter().find(|id| self.member(**id).is_none()) {
            return Err(unknown_node(*id));
        }
        if let Some(id) = ids.iter().find(|id| self.member(**id).is_some_and(|node| node.read_replica)) {
            return Err(never_votes(*id));
        }
        let learners: BTreeSet<u64> = ids.iter().copied().filter(|id| !voters.contains(id)).collect();
        if learners.is_empty() {
            // All are voters already, but the change that promoted them may be unfinished.
            return if is_settled(&metrics) { Ok(()) } else { self.finish_change(deadline).await };
        }
        if voters.len() + learners.len() > VOTERS_MAX {
            let message = format!(
                "there are already {} voters; more than {VOTERS_MAX} would only slow writes down",
                voters.len()
            );
            return Err(CallError::precondition(reason::NODE_IN_USE, message));
        }
        for &id in &learners {
            let message = match lag_entries(&metrics, id) {
                Some(lag) if lag <= LAG_ENTRIES_MAX => continue,
                Some(lag) => format!("node {id} is {lag} entries behind; try again when it has caught up"),
                None => format!("node {id} has not responded yet"),
            };
            return Err(CallError::precondition(reason::LAGGING, message));
        }
        let change = VoterChange { after: &voters | &learners, before: voters, allows_single_voter: true };
        self.check_voters_answer(&change, deadline).await?;
        self.change(ChangeMembers::AddVoterIds(learners), deadline).await
    }

    /// Removes a node for good. Blocks on a quorum.
    pub async fn remove(&self, id: u64, force: bool, deadline: Instant) -> Result<(), CallError> {
        let _changes_lock = self.try_lock_changes()?;
        if self.member(id).is_none() {
            // An id that may have been used before counts as removed, so that a retry succeeds.
            return if id <= self.state.highest_node_id() {
                check_committed(&self.metrics())
            } else {
                Err(unknown_node(id))
            };
        }
        if is_joint(&self.metrics().membership_config) {
            self.finish_change(deadline).await?;
        }
        let voters = final_voters(&self.metrics());
        if !voters.contains(&id) {
            return self.change(ChangeMembers::RemoveNodes(BTreeSet::from([id])), deadline).await;
        }
        let after = &voters - &BTreeSet::from([id]);
        self.check_voters_answer(&VoterChange { before: voters, after, allows_single_voter: force }, deadline).await?;
        self.change(ChangeMembers::RemoveVoters(BTreeSet::from([id])), deadline).await
    }

    /// Transfers the leadership to the voter `to`. If no voter is named, chooses the fittest voter that responds.
    /// Returns the new leader's id and term. Blocks on the election.
    pub async fn move_leader(&self, to: Option<u64>, deadline: Instant) -> Result<(u64, u64), CallError> {
        let metrics = self.metrics();
        let this = self.identity.node_id;
        let mut leadership = self.leadership.clone();
        let is_named = to.is_some();
        let has_moved = |now: &Leadership| {
            now.leader_id().is_some_and(|id| id != this && (now.term, id) > (metrics.current_term, this))
        };
        let to = match to {
            None => tokio::select! {
                biased;
                // A transfer may be in progress already.
                Ok(now) = leadership.wait_for(has_moved).map_ok(|now| now.clone()) => {
                    return Ok((now.leader_id().unwrap_or_default(), now.term));
                }
                successor = self.successor(deadline) => successor?.id,
            },
            Some(to) if metrics.membership_config.voter_ids().any(|id| id == to) => to,
            Some(to) => return Err(CallError::precondition(reason::UNKNOWN_NODE, format!("node {to} isn't a voter"))),
        };
        if to == this {
            return Ok((this, metrics.current_term));
        }
        if is_named {
            // A transfer to a dead node would stop all writes until the next election.
            self.check_answers(deadline, |answering| check_successor(&final_voters(&metrics), to, answering)).await?;
            self.check_is_electable(to, deadline).await?;
        }
        if lag_entries(&self.metrics(), to).is_none_or(|lag| lag > LAG_ENTRIES_MAX) {
            return Err(CallError::precondition(reason::LAGGING, format!("node {to} hasn't caught up yet")));
        }

        // openraft gives the successor only an election timeout to get the last entries, which a slow link exceeds.
        let pause = self.proposer.pause();
        let has_all_entries = |metrics: &RaftMetrics<TypeConfig>| lag_entries(metrics, to).is_none_or(|lag| lag == 0);
        let wait = self.raft.wait(Some(self.answer_limit(deadline)));
        let _ = wait.metrics(has_all_entries, "the successor has all entries").await;
        self.raft.trigger().transfer_leader(to).await.map_err(stopped)?;
        drop(pause);
        match timeout_at(deadline, leadership.wait_for(has_moved)).await {
            Ok(Ok(now)) => Ok((now.leader_id().unwrap_or_default(), now.term)),
            _ => Err(CallError::unavailable(reason::NO_LEADER, format!("node {to} did not take over in time"))),
        }
    }

    /// Finishes each change of the voters that was interrupted between its two entries, while this node leads.
    pub async fn finish_interrupted_changes(self: Arc<Self>) {
        let mut changes = self.raft.server_metrics();
        let is_half_done = || {
            let metrics = self.raft.server_metrics().borrow_watched().clone();
            metrics.state.is_leader() && is_joint(&metrics.committed_membership_config)
        };
        loop {
            while is_half_done() {
                // Usually the call that began the change is about to finish it.
                sleep(FINISH_LIMIT).await;
                if let Ok(_changes_lock) = self.try_lock_changes()
                    && is_half_done()
                {
                    let outcome = self.finish_change(Instant::now() + FINISH_LIMIT).await;
                    tracing::info!(?outcome, "resuming an interrupted membership change");
                }
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Leaves the joint configuration.
    async fn finish_change(&self, deadline: Instant) -> Result<(), CallError> {
        self.change(ChangeMembers::AddVoterIds(BTreeSet::new()), deadline).await
    }

    /// Returns the status of each member, as far as this node knows it.
    pub fn members(&self) -> Vec<MemberStatus> {
        let metrics = self.metrics();
        let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
        let nodes = metrics.membership_config.membership().nodes();
        nodes
            .map(|(id, node)| MemberStatus {
                node: Some(convert::node_to_wire(*id, node)),
                voter: voters.contains(id),
                lag_entries: lag_entries(&metrics, *id),
                last_contact_age_ms: last_contact_age(&metrics, *id).map(|age| age.as_millis() as u64),
                has_lost_entries: self.peers.common.follower_logs.lost_entry(*id).is_some(),
            })
            .collect()
    }

    /// Returns the route to the leader, which is the only node that can change the members.
    pub fn route(&self) -> Route {
        self.leadership.borrow().route()
    }

    /// Takes the lock that allows one change at a time, or fails if another change is in progress.
    pub(crate) fn try_lock_changes(&self) -> Result<tokio::sync::MutexGuard<'_, ()>, CallError> {
        self.changing.try_lock().map_err(|_| busy())
    }

    /// Asks each member for the version of its binary, except the read replicas. Blocks on all of those members.
    pub async fn versions(&self, deadline: Instant) -> Result<Vec<NodeVersion>, CallError> {
        let metrics = self.metrics();
        let mut versions = Vec::new();
        for (id, node) in metrics.membership_config.membership().nodes().filter(|(_, node)| !node.read_replica) {
            if *id == self.identity.node_id {
                // Some networks don't let a node reach its own advertised address.
                versions.push(NodeVersion {
                    node_id: *id,
                    binary_version: env!("CARGO_PKG_VERSION").into(),
                    cluster_version_max: self.identity.info.cluster_version_max,
                });
                continue;
            }
            let reply = self.request_identity(&node.peer_address, deadline).await?;
            let (answering, present) = convert::node_from_wire(reply.node.as_ref())?;
            if answering != *id {
                let message =
                    format!("node {answering} responded at {}, which is the address of node {id}", node.peer_address);
                return Err(CallError::precondition(reason::NODE_IN_USE, message));
            }
            versions.push(NodeVersion {
                node_id: *id,
                binary_version: reply.version,
                cluster_version_max: present.cluster_version_max,
            });
        }
        Ok(versions)
    }

    /// Returns a warning for each read replica that doesn't respond, or doesn't support the cluster version `version`.
    /// Blocks on them briefly.
    pub async fn read_replica_warnings(&self, version: u32, deadline: Instant) -> Vec<String> {
        let membership = self.metrics().membership_config;
        let limit = Instant::now() + self.answer_limit(deadline);
        let mut warnings = Vec::new();
        for (&id, node) in membership.nodes().filter(|(_, node)| node.read_replica) {
            warnings.push(async move {
                let reply = self.call_identify(&node.peer_address, Some((id, node)), limit).await;
                match reply.ok().and_then(|reply| reply.node) {
                    Some(present) if present.cluster_version_max >= version => None,
                    Some(_) => Some(format!("read replica {id} can't run at version {version}: upgrade its binary")),
                    None => Some(format!("read replica {id} isn't responding")),
                }
            });
        }
        join_all(warnings).await.into_iter().flatten().collect()
    }

    /// Returns the id and the details of the node at an address. Fails if that node belongs to another cluster, or if
    /// its binary doesn't support this cluster's version.
    async fn identify(&self, peer_address: &str, deadline: Instant) -> Result<(u64, NodeInfo), CallError> {
        let reply = self.request_identity(peer_address, deadline).await?;
        let (id, node) = convert::node_from_wire(reply.node.as_ref())?;
        let version = self.state.version();
        if node.cluster_version_max < version {
            let message = format!(
                "{peer_address}: node {id} runs binary {}, which supports cluster versions up to {}; the cluster is at {version}",
                reply.version, node.cluster_version_max
            );
            return Err(CallError::precondition(reason::WRONG_VERSION, message));
        }
        Ok((id, node))
    }

    /// Identifies the node at an address. Fails unless it is a member with the data directory that the cluster knows,
    /// and no other process answers for it at its old address.
    async fn identify_member(&self, peer_address: &str, deadline: Instant) -> Result<IdentifiedMember, CallError> {
        let (id, node) = self.identify(peer_address, deadline).await?;
        let known = self.member(id).ok_or_else(|| unknown_node(id))?;
        if known.incarnation != node.incarnation {
            return Err(another_directory(id));
        }
        if known.read_replica != node.read_replica {
            let message = format!("node {id} now has a certificate for a different role; it must join under a new id");
            return Err(CallError::precondition(reason::NODE_IN_USE, message));
        }
        if known.peer_address != node.peer_address {
            self.check_old_address_is_vacant(id, &known, &node, deadline).await?;
        }
        Ok(IdentifiedMember { id, known, reported: node })
    }

    /// Refuses a member's new address while another process answers for the member at the old one. The two then run on
    /// copies of one data directory, and the copy at the new address lacks what the other process has acknowledged
    /// since.
    async fn check_old_address_is_vacant(
        &self,
        id: u64,
        known: &NodeInfo,
        moved: &NodeInfo,
        deadline: Instant,
    ) -> Result<(), CallError> {
        let limit = Instant::now() + self.answer_limit(deadline);
        let Ok(reply) = self.request_identity(&known.peer_address, limit).await else { return Ok(()) };
        let (answering_id, answering) = convert::node_from_wire(reply.node.as_ref())?;
        let is_the_member = answering_id == id && answering.incarnation == known.incarnation;
        // One process may listen at both addresses. It then advertises the new one at both.
        if !is_the_member || answering.peer_address == moved.peer_address {
            return Ok(());
        }
        let message = format!(
            "node {id} is still responding at {}, so the process at {} is running on a copy of its data directory. \
             Stop that process and delete the copy. To move a node, stop it before you copy its directory",
            known.peer_address, moved.peer_address
        );
        Err(CallError::precondition(reason::NODE_IN_USE, message))
    }

    /// How long a node that runs may take to answer a question, also on a busy machine. It is at most half of the time
    /// until `deadline`: the other half is for the change, or for recording its refusal.
    fn answer_limit(&self, deadline: Instant) -> Duration {
        let usual = (2 * self.peers.common.timings.election_max).max(ANSWER_LIMIT_MIN);
        usual.min(deadline.saturating_duration_since(Instant::now()) / 2)
    }

    /// Asks the node at an address for its identity. With TLS, the node's certificate has proved the id and the role in
    /// the reply: the node is asked a second time, on a connection that accepts only the certificate that it claims.
    async fn request_identity(&self, peer_address: &str, deadline: Instant) -> Result<IdentifyReply, CallError> {
        let claimed = self.call_identify(peer_address, None, deadline).await?;
        if !self.peers.common.uses_tls() {
            return Ok(claimed);
        }
        let (id, node) = convert::node_from_wire(claimed.node.as_ref())?;
        let proved = self.call_identify(peer_address, Some((id, &node)), deadline).await?;
        if proved.node != claimed.node {
            return Err(unreachable_node(peer_address, "two different nodes responded at that address"));
        }
        Ok(proved)
    }

    /// Asks the node at an address for its identity, without checking the reply. Retries while that node refuses the
    /// call only because it doesn't know this node yet. Blocks on it for at most five seconds.
    async fn call_identify(
        &self,
        peer_address: &str,
        expected: Option<(u64, &NodeInfo)>,
        deadline: Instant,
    ) -> Result<IdentifyReply, CallError> {
        let mut operator = self.peers.operator(peer_address, expected)?;
        let limit = deadline.min(Instant::now() + Duration::from_secs(5));
        loop {
            let request = envelope::in_header(&envelope::from(&self.identity), IdentifyRequest {});
            let status = match timeout_at(limit, operator.identify(request)).await {
                Ok(Ok(reply)) => return Ok(reply.into_inner()),
                Ok(Err(status)) => status,
                Err(_) => return Err(unreachable_node(peer_address, "the request timed out")),
            };
            if status.code() != Code::PermissionDenied {
                return Err(unreachable_node(peer_address, status.message()));
            }
            // A member that was away when this node joined refuses it until it has asked the others
            // (`peers/newcomers.rs`).
            let details = reason::details(&status);
            let was_removed = details.stop_notice.is_some_and(|notice| notice.removed_by.is_some());
            let is_temporary = details.reason == reason::NOT_A_MEMBER && !was_removed;
            if !is_temporary || Instant::now() + IDENTIFY_PAUSE >= limit {
                let message = format!("{peer_address}: {}", status.message());
                return Err(CallError::precondition(reason::NODE_IN_USE, message));
            }
            sleep(IDENTIFY_PAUSE).await;
        }
    }

    /// Checks that the nodes of a new cluster aren't too many, that all may vote, and that they include this node.
    fn check_initial_members(&self, nodes: &BTreeMap<u64, NodeInfo>) -> Result<(), CallError> {
        if nodes.len() > VOTERS_MAX {
            let message = format!("{} nodes were specified; at most {VOTERS_MAX} may vote", nodes.len());
            return Err(CallError::precondition(reason::NODE_IN_USE, message));
        }
        if let Some((id, _)) = nodes.iter().find(|(_, node)| node.read_replica) {
            return Err(never_votes(*id));
        }
        let this = &self.identity;
        match nodes.get(&this.node_id) {
            Some(node) if node.incarnation == this.info.incarnation => Ok(()),
            Some(_) => {
                let message = format!("another node also uses id {}", this.node_id);
                Err(CallError::precondition(reason::NODE_IN_USE, message))
            }
            None => {
                let message =
                    format!("the specified nodes don't include node {}, which received this request", this.node_id);
                Err(CallError::precondition(reason::UNKNOWN_NODE, message))
            }
        }
    }

    /// Refuses a change of the voters unless the nodes that it needs answer now. Blocks on them.
    async fn check_voters_answer(&self, change: &VoterChange, deadline: Instant) -> Result<(), CallError> {
        self.check_answers(deadline, |answering| change.check(answering)).await
    }

    /// Sends heartbeats, and waits until the members that have answered since, and this leader, satisfy `check`.
    /// Returns the error of `check` if they don't in time. Earlier answers prove nothing: a node's last position in the
    /// log outlives the node.
    async fn check_answers(
        &self,
        deadline: Instant,
        check: impl Fn(&BTreeSet<u64>) -> Result<(), CallError> + Sync,
    ) -> Result<(), CallError> {
        let since = Instant::now();
        self.raft.trigger().heartbeat().await.map_err(stopped)?;
        let check_metrics = |metrics: &RaftMetrics<TypeConfig>| {
            let mut answering = answered_since(metrics, since);
            answering.insert(metrics.id);
            check(&answering)
        };
        let wait = self.raft.wait(Some(self.answer_limit(deadline)));
        if wait.metrics(|metrics| check_metrics(metrics).is_ok(), "the members answer").await.is_ok() {
            return Ok(());
        }
        if !self.leadership.borrow().is_here() {
            return Err(CallError::unavailable(reason::NOT_LEADER, "the leader has changed; try again"));
        }
        check_metrics(&self.metrics())
    }

    /// Commits a change of the members, once an entry of this leader is applied. Blocks on a quorum. Voters that are
    /// removed don't stay as learners.
    async fn change(&self, change: ChangeMembers<u64, NodeInfo>, deadline: Instant) -> Result<(), CallError> {
        let wait = self.raft.wait(Some(deadline.saturating_duration_since(Instant::now())));
        let has_committed =
            wait.metrics(|now| is_of_leader(now.last_applied, &now.vote), "an entry of this leader is applied");
        has_committed
            .await
            .map_err(|_| CallError::unavailable(reason::NO_QUORUM, "the leader hasn't reached a quorum yet"))?;
        let before = *self.metrics().membership_config.log_id();
        let done = timeout_at(deadline, self.raft.change_membership(change, false)).await;
        // openraft refuses the second entry of a change with the same errors as the first. But the first entry is then
        // committed, and the next leader finishes the change.
        let is_refused = matches!(done, Ok(Err(RaftError::APIError(_))));
        if is_refused && self.newest_membership_log_id().await? != before {
            return Err(CallError::outcome_unknown());
        }
        changed(done)
    }

    /// Returns the log id of the newest membership entry. Asks the Raft core, because its metrics may lag.
    async fn newest_membership_log_id(&self) -> Result<Option<LogId>, CallError> {
        self.raft.with_raft_state(|state| *state.membership_state.effective().log_id()).await.map_err(stopped)
    }

    fn member(&self, id: u64) -> Option<NodeInfo> {
        self.metrics().membership_config.membership().get_node(&id).cloned()
    }

    fn metrics(&self) -> RaftMetrics<TypeConfig> {
        // Cloned at once: a borrow blocks the Raft core.
        self.raft.metrics().borrow_watched().clone()
    }
}

/// Refuses `fresh` nodes with which there would be too many read replicas, or too many other learners.
fn check_learners_count(membership: &StoredMembership, fresh: &BTreeMap<u64, NodeInfo>) -> Result<(), CallError> {
    let voters: BTreeSet<u64> = membership.voter_ids().collect();
    for (read_replica, kind) in [(true, "read replicas"), (false, "learners")] {
        let learners = membership.nodes().chain(fresh).filter(|(id, _)| !voters.contains(id));
        let count = learners.filter(|(_, node)| node.read_replica == read_replica).count();
        if count > LEARNERS_MAX {
            let message =
                format!("there would be {count} {kind}, but at most {LEARNERS_MAX} are allowed; remove some first");
            return Err(CallError::precondition(reason::REFUSED, message));
        }
    }
    Ok(())
}

/// Returns whether the leader that `vote` names has proposed the entry. Comparing terms isn't enough, because openraft
/// allows several successive leaders in one term.
fn is_of_leader(entry: Option<LogId>, vote: &Vote) -> bool {
    entry.is_some_and(|entry| entry.leader_id == vote.leader_id)
}

/// Returns whether a membership is half-way through a change, and so has both the old voters and the new.
fn is_joint(membership: &StoredMembership) -> bool {
    membership.membership().get_joint_config().len() > 1
}

/// Returns the voters. Half-way through a change, it returns the voters after the change.
fn final_voters(metrics: &RaftMetrics<TypeConfig>) -> BTreeSet<u64> {
    metrics.membership_config.get_joint_config().last().cloned().unwrap_or_default()
}

/// Returns whether no change of the members is in progress.
fn is_settled(metrics: &RaftMetrics<TypeConfig>) -> bool {
    metrics.membership_config == metrics.committed_membership_config && !is_joint(&metrics.membership_config)
}

/// Fails while the newest membership is not committed. A retry that finds its change in such a membership must not be
/// acknowledged, because the next leader may discard that change.
fn check_committed(metrics: &RaftMetrics<TypeConfig>) -> Result<(), CallError> {
    if metrics.membership_config == metrics.committed_membership_config { Ok(()) } else { Err(busy()) }
}

/// Returns how many entries a node has yet to receive. Only a leader that the node has answered knows that.
pub fn lag_entries(metrics: &RaftMetrics<TypeConfig>, id: u64) -> Option<u64> {
    let last = metrics.last_log_index.unwrap_or(0);
    let matched = metrics.replication.as_ref()?.get(&id)?.as_ref()?.index;
    Some(last.saturating_sub(matched))
}

/// Returns how long ago this leader sent the last request that a member has answered. Returns `None` if this node
/// doesn't lead, or if the member hasn't answered it yet.
pub(super) fn last_contact_age(metrics: &RaftMetrics<TypeConfig>, id: u64) -> Option<Duration> {
    let heartbeats = metrics.heartbeat.as_ref()?;
    if id == metrics.id {
        return Some(Duration::ZERO);
    }
    let sent_at = heartbeats.get(&id)?.as_ref()?;
    Some(sent_at.elapsed())
}

/// Returns the other members that have answered a request which this leader sent at `since` or later. The set is empty
/// if this node doesn't lead.
pub fn answered_since(metrics: &RaftMetrics<TypeConfig>, since: Instant) -> BTreeSet<u64> {
    let mut answering = BTreeSet::new();
    for (id, sent_at) in metrics.heartbeat.iter().flatten() {
        if *id != metrics.id && sent_at.is_some_and(|sent_at| sent_at.elapsed() <= since.elapsed()) {
            answering.insert(*id);
        }
    }
    answering
}

type Changed<T> = Result<Result<T, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>, tokio::time::error::Elapsed>;

/// Translates openraft's result of a change of the members, or its timeout, into the result of the call.
fn changed<T>(result: Changed<T>) -> Result<(), CallError> {
    match result {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error)))) => {
            Err(CallError::precondition(reason::MEMBERSHIP_BUSY, error.to_string()))
        }
        Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))) => {
            Err(CallError::unavailable(reason::NOT_LEADER, "the leader has changed; try again"))
        }
        // The change may be in the log; the list of members shows whether it is.
        Ok(Err(RaftError::APIError(_))) | Err(_) => Err(CallError::outcome_unknown()),
        Ok(Err(RaftError::Fatal(fatal))) => Err(stopped(fatal)),
    }
}

fn busy() -> CallError {
    CallError::precondition(reason::MEMBERSHIP_BUSY, "another membership change is in progress")
}

fn unknown_node(id: u64) -> CallError {
    CallError::precondition(reason::UNKNOWN_NODE, format!("node {id} isn't a member"))
}

fn never_votes(id: u64) -> CallError {
    CallError::precondition(reason::REFUSED, format!("node {id} is a read replica, which never votes"))
}

fn named_twice(address: &str, id: u64) -> CallError {
    CallError::precondition(reason::NODE_IN_USE, format!("{address}: node {id} is specified twice"))
}

fn another_directory(id: u64) -> CallError {
    let message = format!(
        "node id {id} belongs to a member with a different data directory; a node that has lost its data must join \
         under a new id"
    );
    CallError::precondition(reason::NODE_IN_USE, message)
}

fn unreachable_node(address: &str, why: &str) -> CallError {
    CallError::unavailable(reason::NOT_READY, format!("no node is responding at {address}: {why}"))
}

fn stopped(error: impl std::fmt::Display) -> CallError {
    CallError::internal(error.to_string())
}

#[cfg(test)]
mod tests {
    use jangbu_raft_store::log_id;

    use super::*;

    #[test]
    fn read_replicas_are_limited_and_leave_room_for_a_new_voter() {
        let node = |id, read_replica| (id, NodeInfo { read_replica, ..NodeInfo::default() });
        let nodes: BTreeMap<u64, NodeInfo> = (1..=11).map(|id| node(id, id > 3)).collect();
        let members = openraft::Membership::new(vec![BTreeSet::from([1, 2, 3])], nodes).unwrap();
        let full = StoredMembership::new(None, members);
        let allows = |count: u64, read_replica| {
            let fresh = (12..12 + count).map(|id| node(id, read_replica)).collect();
            check_learners_count(&full, &fresh).is_ok()
        };
        assert!(!allows(1, true));
        assert!(allows(8, false));
        assert!(!allows(9, false));
    }

    #[test]
    fn an_entry_of_an_earlier_leader_of_the_same_term_is_not_this_leaders() {
        let vote = Vote::new_committed(5, 3);
        assert!(is_of_leader(Some(log_id(5, 3, 40)), &vote));
        assert!(!is_of_leader(Some(log_id(5, 2, 40)), &vote));
        assert!(!is_of_leader(None, &vote));
    }
}
