//! Verifies the identity of both nodes, and their cluster, on every call between nodes.
//!
//! A replica that accepts a vote or an entry from the wrong node can lose acknowledged transfers. Each call therefore
//! has an *envelope* with the cluster id, both node ids, and both *incarnations* (random ids of the data
//! directories). The check catches operator mistakes and reports their cause: a wiped directory, an address that was
//! reassigned to another cluster, or a copied configuration.
//!
//! A certificate stays valid after its node is removed, and its holder can put anything into the envelope. Access
//! therefore depends on the caller's membership status, as this node knows it:
//!
//! ```text
//! the caller's status                                                     Raft RPCs                  other RPCs
//! a member, according to the newest membership                            served                     served
//! this node's leader, but not in the newest membership                    served                     refused
//! removed, but the removal isn't committed yet                            served                     refused
//! removed, and the removal is committed                                   refused                    refused
//! unknown, and this node may have missed a membership change              served (`newcomers.rs`)    refused
//! unknown, in all other cases                                             refused                    refused
//! ```
//!
//! In this table, the Raft RPCs also include `Digests`, `Identify` and `Condition` (with which the leader polls each
//! voter's progress and health).
//!
//! A read replica may call only a few RPCs (`api/authentication.rs`), and only while it is in this node's newest
//! membership.
//!
//! Invariants
//! * On a stream, the caller is checked again for every message.
//! * With TLS, the caller has proved that it is the node named in the envelope (`api/authentication.rs`).
//! * When the survivor of a disaster recovery refuses a non-member, the error lists the ids of the clusters that it has
//!   superseded. A caller that finds its own cluster in that list knows that it must stop.
//! * A Raft RPC is refused if it shows that either node has started on an old copy of its disk (`log_positions.rs`).
//! * A new node joins a cluster only when that cluster calls it with an envelope that contains the new node's current
//!   incarnation.
//! * A node whose directory was wiped can't rejoin under its old id, and exits with an error that says so. It has
//!   forgotten how it voted, so it could otherwise vote twice and help to elect two leaders in one term.
//!
//! Not here: who may become a member (`group/membership.rs`).

use std::sync::Arc;

use jangbu_proto::{
    Malformed,
    cluster::v1::{Envelope, StopNotice},
    convert::bytes_16,
    reason,
};
use jangbu_raft_store::{LogId, Raft, StateReader};
use openraft::async_runtime::WatchReceiver;
use prost::Message as _;
use tokio::sync::mpsc;
use tonic::{
    Request,
    metadata::{MetadataMap, MetadataValue},
};

use super::{
    Common, GROUP, convert::log_id_to_wire, log_positions::LogPositions, newcomers::Newcomers, old_nodes::OldNodeCalls,
};
use crate::{
    error::{CallError, NodeError, Reason},
    peers::identity::{Identity, hex},
};

/// The header that holds the envelope of a call of `cluster.v1.Operator`, whose messages have no field for it.
const HEADER: &str = "jangbu-envelope-bin";

/// Returns an envelope from this node, without a receiver.
pub fn from(identity: &Identity) -> Envelope {
    Envelope {
        cluster_id: identity.cluster_id().map(|id| id.to_vec()).unwrap_or_default().into(),
        from_node: identity.node_id,
        from_incarnation: identity.info.incarnation.to_vec().into(),
        group: GROUP,
        ..Envelope::default()
    }
}

/// Returns a request with the envelope in a header.
pub fn in_header<T>(envelope: &Envelope, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert_bin(HEADER, MetadataValue::from_bytes(&envelope.encode_to_vec()));
    request
}

/// Returns the envelope of a request that [`in_header`] has made.
pub fn of_header(metadata: &MetadataMap) -> Result<Envelope, Malformed> {
    let envelope = metadata.get_bin(HEADER).and_then(|value| Envelope::decode(value.to_bytes().ok()?).ok());
    envelope.ok_or_else(|| Malformed::new(HEADER, "is missing, or isn't an envelope"))
}

/// Refuses a caller that must stop, as far as a node can tell before its Raft instance runs.
pub fn check_while_starting(peers: &Common, caller: PeerIdentity, envelope: &Envelope) -> Result<(), CallError> {
    let envelope = Claim::read(Some(envelope))?;
    caller.check_is(envelope.from_node)?;
    check_cluster(&peers.identity, &envelope)?;
    check_callers_log(&peers.identity, &peers.log_positions, &envelope)
}

fn check_cluster(identity: &Identity, envelope: &Claim) -> Result<(), CallError> {
    if identity.cluster_id() == Some(envelope.cluster_id) {
        return Ok(());
    }
    let message = format!("a node in cluster {} called a node in another cluster", hex(&envelope.cluster_id));
    Err(CallError::PeerRefused { reason: reason::WRONG_CLUSTER, message, notice: notice_of(identity).into() })
}

/// Refuses a starting caller whose log is shorter than it has reported before.
fn check_callers_log(identity: &Identity, positions: &LogPositions, envelope: &Claim) -> Result<(), CallError> {
    let log_position = positions.of_peer(envelope.from_node, &envelope.from_incarnation);
    if envelope.from_log_position == 0 || envelope.from_log_position >= log_position {
        return Ok(());
    }
    let message = format!("node {} has started on an old copy of its data directory", envelope.from_node);
    let notice = StopNotice { log_position, ..notice_of(identity) };
    Err(CallError::PeerRefused { reason: reason::WRONG_INCARNATION, message, notice: notice.into() })
}

/// Returns the notice that every refused node gets. It stops only the nodes of a superseded cluster.
fn notice_of(identity: &Identity) -> StopNotice {
    StopNotice {
        cluster_id: identity.cluster_id().map(|id| id.to_vec()).unwrap_or_default().into(),
        predecessor_cluster_ids: identity.predecessor_ids(),
        ..StopNotice::default()
    }
}

pub struct EnvelopeCheck {
    identity: Arc<Identity>,
    log_positions: Arc<LogPositions>,
    raft: Raft,
    reader: StateReader,
    pub newcomers: Arc<Newcomers>,
    pub old_node_calls: Arc<OldNodeCalls>,
    /// An error that is sent here ends the process.
    end: mpsc::UnboundedSender<NodeError>,
}

/// The calling node, as its certificate proves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerIdentity {
    Node(u64),
    ReadReplica(u64),
    /// The nodes don't use TLS, so the caller has proved nothing.
    Unauthenticated,
}

impl PeerIdentity {
    fn check_is(self, node_id: u64) -> Result<(), CallError> {
        match self {
            Self::Node(proved) | Self::ReadReplica(proved) if proved != node_id => {
                let message =
                    format!("the caller claims to be node {node_id} but presented the certificate of node {proved}");
                Err(CallError::denied(reason::WRONG_NODE, message))
            }
            _ => Ok(()),
        }
    }
}

/// A decoded envelope.
struct Claim {
    cluster_id: [u8; 16],
    from_node: u64,
    from_incarnation: [u8; 16],
    to_node: u64,
    to_incarnation: [u8; 16],
    from_log_position: u64,
    to_log_position: u64,
}

impl EnvelopeCheck {
    pub fn new(peers: &Common, raft: Raft, reader: StateReader, end: mpsc::UnboundedSender<NodeError>) -> Self {
        Self {
            identity: peers.identity.clone(),
            log_positions: peers.log_positions.clone(),
            raft,
            reader,
            newcomers: Arc::default(),
            old_node_calls: Arc::new(OldNodeCalls::new(peers.identity.pending_recovery())),
            end,
        }
    }

    /// Returns the caller's node id, or an error unless it is a member.
    pub fn member(&self, caller: PeerIdentity, envelope: Option<&Envelope>) -> Result<u64, CallError> {
        let envelope = Claim::read(envelope)?;
        self.check_nodes(caller, &envelope)?;
        self.check_receiver(&envelope)?;
        self.check_member(envelope.from_node)?;
        self.check_incarnation(envelope.from_node, &envelope.from_incarnation)?;
        Ok(envelope.from_node)
    }

    /// Returns the caller's node id, or an error if it may not make Raft's calls. Blocks on the disk once in a node's
    /// life, when it joins.
    pub async fn replica(&self, caller: PeerIdentity, envelope: Option<&Envelope>) -> Result<u64, CallError> {
        let envelope = Claim::read(envelope)?;
        self.check_nodes(caller, &envelope)?;
        if self.identity.cluster_id().is_none() {
            if envelope.to_incarnation != self.identity.info.incarnation {
                return Err(self.disowned(&envelope));
            }
            self.identity.join(envelope.cluster_id).await?;
        }
        self.check_receiver(&envelope)?;
        self.check_replica(envelope.from_node)?;
        self.check_incarnation(envelope.from_node, &envelope.from_incarnation)?;
        let membership = self.raft.server_metrics().borrow_watched().membership_config.clone();
        if membership.voter_ids().any(|voter| voter == envelope.from_node) {
            self.check_own_log(&envelope)?;
        }
        check_callers_log(&self.identity, &self.log_positions, &envelope)?;
        Ok(envelope.from_node)
    }

    /// Does what [`Self::replica`] does, for a call that only a candidate or a leader makes.
    pub async fn voter(&self, caller: PeerIdentity, envelope: Option<&Envelope>) -> Result<u64, CallError> {
        let from = self.replica(caller, envelope).await?;
        self.check_own_log(&Claim::read(envelope)?)?;
        Ok(from)
    }

    /// Fences this node if the caller remembers a longer log than the one with which this node has started.
    fn check_own_log(&self, envelope: &Claim) -> Result<(), CallError> {
        let Some(cause) = self.log_positions.rollback(envelope.from_node, envelope.to_log_position) else {
            return Ok(());
        };
        self.reader.fence(cause.clone());
        Err(CallError::unavailable(reason::FENCED, cause))
    }

    /// Refuses `Identify` to a caller that may not make Raft's calls. The response reveals this node's incarnation,
    /// which the envelope of every other call must contain.
    pub fn check_identify(&self, caller: PeerIdentity, envelope: &Envelope) -> Result<(), CallError> {
        caller.check_is(envelope.from_node)?;
        if self.identity.cluster_id().is_some_and(|id| id[..] != envelope.cluster_id[..]) {
            let message = format!("node {} is in another cluster", self.identity.node_id);
            return Err(CallError::denied(reason::WRONG_CLUSTER, message));
        }
        self.check_replica(envelope.from_node)?;
        self.check_incarnation(envelope.from_node, &envelope.from_incarnation)
    }

    /// Refuses a node that isn't a member now.
    pub fn check_member(&self, node: u64) -> Result<(), CallError> {
        self.incarnation_of(node).map(drop).ok_or_else(|| self.not_a_member(node))
    }

    /// Refuses a read replica's certificate unless its id is that of a read replica in the membership. So its holder
    /// can't speak for a voter, nor make a fresh node join a cluster.
    pub fn check_read_replica(&self, node: u64) -> Result<(), CallError> {
        let membership = self.raft.server_metrics().borrow_watched().membership_config.clone();
        match membership.membership().get_node(&node) {
            Some(member) if member.read_replica => Ok(()),
            Some(_) => Err(self.refuse_outsider(reason::WRONG_NODE, format!("node {node} isn't a read replica"), None)),
            None => Err(self.not_a_member(node)),
        }
    }

    /// Refuses a node that may not make Raft's calls now.
    pub fn check_replica(&self, node: u64) -> Result<(), CallError> {
        let (membership, leader) = {
            let metrics = self.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            (metrics.membership_config.clone(), metrics.current_leader)
        };
        let may_call = membership.membership().get_node(&node).is_some()
            // A removal that isn't committed may yet be discarded, even by the removed node as the next leader.
            || self.committed_incarnation_of(node).is_some()
            // A leader that removes itself commits that, and then transfers the leadership.
            || leader == Some(node)
            // This node is being added, and has received nothing yet.
            || membership.nodes().next().is_none()
            // Ids only grow: one above all that are known here may be of a node that joined while this one was away.
            || (node > self.reader.highest_node_id() && self.newcomers.are_possible(&membership));
        if may_call {
            return Ok(());
        }
        // With TLS, this refusal comes before the envelope is read, so the caller's cluster isn't known.
        self.old_node_calls.note(node, None);
        Err(self.not_a_member(node))
    }

    /// Checks that the caller is the node that it claims to be, and that the call is from another node to this one.
    fn check_nodes(&self, caller: PeerIdentity, envelope: &Claim) -> Result<(), CallError> {
        caller.check_is(envelope.from_node)?;
        let this = self.identity.node_id;
        if envelope.to_node != this {
            let message = format!("this is node {this}, but the call is for node {}", envelope.to_node);
            return Err(CallError::denied(reason::WRONG_NODE, message));
        }
        if envelope.from_node == this {
            let message = format!(
                "node {this} received a call from its own id: the id is duplicated, or a peer \
                 address points to this node"
            );
            return Err(CallError::denied(reason::WRONG_NODE, message));
        }
        Ok(())
    }

    /// Checks that the call is for this node's cluster and incarnation.
    fn check_receiver(&self, envelope: &Claim) -> Result<(), CallError> {
        check_cluster(&self.identity, envelope)
            .inspect_err(|_| self.old_node_calls.note(envelope.from_node, Some(envelope.cluster_id)))?;
        if envelope.to_incarnation != self.identity.info.incarnation {
            let message = format!("the call is for another incarnation of node {}", self.identity.node_id);
            return Err(CallError::denied(reason::WRONG_INCARNATION, message));
        }
        Ok(())
    }

    /// Ends the process, because a cluster calls this fresh node by a former incarnation. Returns the caller's error.
    fn disowned(&self, envelope: &Claim) -> CallError {
        let message = format!(
            "node {} of cluster {} has lost its data directory (incarnation {} is gone, this one is {}). It must not vote \
             again under its old id: start it with a new node_id and an empty data_dir, and run: \
             jangbu node replace {} PEER (its peer address)",
            self.identity.node_id,
            hex(&envelope.cluster_id),
            hex(&envelope.to_incarnation),
            hex(&self.identity.info.incarnation),
            self.identity.node_id,
        );
        // Without a receiver the process is ending anyway.
        let _ = self.end.send(NodeError::Disowned(message.clone()));
        CallError::denied(reason::WRONG_INCARNATION, message)
    }

    fn check_incarnation(&self, node: u64, incarnation: &[u8]) -> Result<(), CallError> {
        let known = self.incarnation_of(node).or_else(|| self.committed_incarnation_of(node));
        if known.is_some_and(|known| known[..] != *incarnation) {
            let message = format!("node {node} has a data directory that the cluster doesn't recognise");
            return Err(CallError::denied(reason::WRONG_INCARNATION, message));
        }
        Ok(())
    }

    /// Returns a node's incarnation in the newest membership here, or `None` if the node isn't a member.
    fn incarnation_of(&self, node: u64) -> Option<[u8; 16]> {
        let metrics = self.raft.server_metrics();
        metrics.borrow_watched().membership_config.membership().get_node(&node).map(|node| node.incarnation)
    }

    /// Returns a node's incarnation in the newest membership that this node knows to be committed.
    fn committed_incarnation_of(&self, node: u64) -> Option<[u8; 16]> {
        let metrics = self.raft.server_metrics();
        metrics.borrow_watched().committed_membership_config.membership().get_node(&node).map(|node| node.incarnation)
    }

    /// Returns the error for a caller that isn't a member. If the caller's removal is committed, the error includes the
    /// proof, so that the caller can end its process.
    fn not_a_member(&self, node: u64) -> CallError {
        let removed_by = self.reader.removed(node);
        let message = match removed_by {
            Some(_) => format!("node {node} was removed from the cluster"),
            None => format!("node {node} isn't a member, according to node {}", self.identity.node_id),
        };
        self.refuse_outsider(reason::NOT_A_MEMBER, message, removed_by)
    }

    /// Returns the error for a caller from outside this cluster, with the notice that may tell it to stop.
    fn refuse_outsider(&self, reason: Reason, message: String, removed_by: Option<LogId>) -> CallError {
        let notice = StopNotice { removed_by: removed_by.as_ref().map(log_id_to_wire), ..notice_of(&self.identity) };
        CallError::PeerRefused { reason, message, notice: Box::new(notice) }
    }
}

impl Claim {
    fn read(envelope: Option<&Envelope>) -> Result<Self, Malformed> {
        let envelope = envelope.ok_or_else(|| Malformed::new("envelope", "is missing"))?;
        if envelope.group != GROUP {
            return Err(Malformed::new("envelope.group", format!("group {} doesn't exist", envelope.group)));
        }
        Ok(Self {
            cluster_id: bytes_16("envelope.cluster_id", &envelope.cluster_id)?,
            from_node: envelope.from_node,
            from_incarnation: bytes_16("envelope.from_incarnation", &envelope.from_incarnation)?,
            to_node: envelope.to_node,
            to_incarnation: bytes_16("envelope.to_incarnation", &envelope.to_incarnation)?,
            from_log_position: envelope.from_log_position,
            to_log_position: envelope.to_log_position,
        })
    }
}
