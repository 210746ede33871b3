//! Finds out whether the nodes of a cluster that a pending recovery would supersede are still running.
//!
//! There are two sources. A node can ask at the old nodes' addresses. The survivor also notices their calls, which can
//! arrive even if a firewall hides those addresses.
//!
//! Not here: what follows from the answer (`group/pending_recovery.rs`).

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::join_all;
use jangbu_proto::{
    cluster::v1::{Envelope, IdentifyRequest, OldCluster, OldNode, PendingRecovery},
    reason,
};
use jangbu_raft_store::panics::poisoned;
use tokio::time::{Instant, sleep, timeout};

use super::{Peers, envelope};

/// The time limit for connecting to an old node, and then for its response. Both must fit into an operator's call.
const ASK_LIMIT: Duration = Duration::from_secs(2);

/// How long a call counts as recent. A running node polls its members every five seconds.
const RECENT_FOR: Duration = Duration::from_secs(15);

/// How long the survivor listens for further calls. An old leader retries at least twice a second.
const LISTEN_FOR: Duration = Duration::from_secs(2);

/// The most callers that are remembered. It exceeds the number of voters and learners in any cluster.
const CALLERS_MAX: usize = 64;

/// The calls of old nodes to the survivor of a pending recovery.
pub struct OldNodeCalls {
    /// The ids of the old clusters. The list is empty on any other node.
    cluster_ids: Vec<Bytes>,
    /// The time of each recent caller's last call, by node id.
    called_at: Mutex<BTreeMap<u64, Instant>>,
}

impl OldNodeCalls {
    pub fn new(recovery: Option<PendingRecovery>) -> Self {
        let old_clusters = recovery.unwrap_or_default().old_clusters;
        Self { cluster_ids: old_clusters.into_iter().map(|old| old.cluster_id).collect(), called_at: Mutex::default() }
    }

    /// Notes the refused call of a non-member, unless its cluster is known not to be an old one. The node's id says
    /// nothing, because the old cluster may have added nodes that the survivor never knew.
    pub fn note(&self, node_id: u64, cluster_id: Option<[u8; 16]>) {
        if !self.cluster_ids.iter().any(|old_id| cluster_id.is_none_or(|id| id[..] == old_id[..])) {
            return;
        }
        let mut calls = self.lock();
        calls.retain(|id, called_at| *id != node_id && called_at.elapsed() < RECENT_FOR);
        if calls.len() < CALLERS_MAX {
            calls.insert(node_id, Instant::now());
        }
    }

    /// Returns the ids of the old nodes that have called recently.
    pub fn recent(&self) -> Vec<u64> {
        self.within(RECENT_FOR)
    }

    /// Fails with a description if an old node that has called recently keeps calling. Blocks for `LISTEN_FOR` if there
    /// is such a node, because the operator may have just stopped it.
    pub async fn check_silent(&self) -> Result<(), String> {
        if self.recent().is_empty() {
            return Ok(());
        }
        sleep(LISTEN_FOR).await;
        match self.within(LISTEN_FOR).first() {
            Some(node_id) => Err(format!("node {node_id} of the old cluster is running, and is calling the survivor")),
            None => Ok(()),
        }
    }

    fn within(&self, duration: Duration) -> Vec<u64> {
        let calls = self.lock();
        let recent = calls.iter().filter(|(_, called_at)| called_at.elapsed() < duration);
        recent.map(|(node_id, _)| *node_id).collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Instant>> {
        self.called_at.lock().unwrap_or_else(poisoned)
    }
}

/// Fails with a description if an old node is running at its address, or may be. Blocks on those addresses.
pub async fn check_unreachable(peers: &Peers, recovery: &PendingRecovery) -> Result<(), String> {
    let mut checks = Vec::new();
    for cluster in &recovery.old_clusters {
        checks.extend(cluster.nodes.iter().map(|node| check_node(peers, cluster, node)));
    }
    // All findings are reported, because the operator can only override them together.
    let findings: Vec<String> = join_all(checks).await.into_iter().filter_map(Result::err).collect();
    if findings.is_empty() { Ok(()) } else { Err(findings.join("; ")) }
}

async fn check_node(peers: &Peers, cluster: &OldCluster, node: &OldNode) -> Result<(), String> {
    let OldNode { node_id, peer_address } = node;
    if !matches!(timeout(ASK_LIMIT, peers.connect(peer_address)).await, Ok(Ok(_))) {
        return Ok(());
    }
    match timeout(ASK_LIMIT, is_of_cluster(peers, peer_address, cluster)).await {
        Ok(Some(false)) => Ok(()),
        Ok(Some(true)) => Err(format!("node {node_id} of the old cluster is running at {peer_address}")),
        Ok(None) | Err(_) => Err(format!(
            "node {node_id} of the old cluster may be running: {peer_address} accepts connections, but doesn't identify \
             itself"
        )),
    }
}

/// Returns whether the node at an address belongs to `cluster`, or `None` if its response doesn't show that.
async fn is_of_cluster(peers: &Peers, peer_address: &str, cluster: &OldCluster) -> Option<bool> {
    let envelope = Envelope { cluster_id: cluster.cluster_id.clone(), ..envelope::from(&peers.common.identity) };
    let mut operator = peers.operator(peer_address, None).ok()?;
    match operator.identify(envelope::in_header(&envelope, IdentifyRequest {})).await {
        Ok(reply) => Some(reply.get_ref().cluster_id == cluster.cluster_id),
        // A node checks the cluster id before it checks the caller.
        Err(status) => match reason::details(&status).reason.as_str() {
            reason::WRONG_CLUSTER => Some(false),
            reason::NOT_A_MEMBER | reason::WRONG_INCARNATION => Some(true),
            _ => None,
        },
    }
}
