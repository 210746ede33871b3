//! This node's identity: its node id, its cluster, and its *incarnation*, a random id that identifies the node's data
//! directory.
//!
//! The identity is stored in the data directory (`raft-store/log/src/identity.rs`). A new directory has an incarnation,
//! but doesn't belong to a cluster yet. The cluster id is set when an operator initializes a cluster on this node, or
//! when the node receives a peer's call that is addressed to this incarnation.
//!
//! Invariants
//! * A node joins only one cluster, and only once. Wiping the data directory gives the node a new incarnation, so the
//!   cluster won't accept the node again under its old node id.
//!
//! Not here: the identity that peers must prove (`peers/envelope.rs`), certificates (`tls.rs`).

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use jangbu_proto::entry::NodeInfo;
use jangbu_raft_store::{
    DataDirectory, StoreError,
    blocking::{Blocking, Lane, run_blocking},
};
use tokio::sync::Mutex;

pub struct Identity {
    pub node_id: u64,
    pub info: NodeInfo,
    cluster_id: OnceLock<[u8; 16]>,
    directory: DataDirectory,
    blocking: Arc<dyn Blocking>,
    /// This lock serializes joins, because two peers may call a fresh node at once.
    joining: Mutex<()>,
}

impl Identity {
    pub fn new(node_id: u64, info: NodeInfo, directory: DataDirectory, blocking: Arc<dyn Blocking>) -> Self {
        let cluster_id = directory.identity().cluster_id.map(OnceLock::from).unwrap_or_default();
        Self { node_id, info, cluster_id, directory, blocking, joining: Mutex::new(()) }
    }

    /// Returns the id of this node's cluster, or `None` if the node hasn't joined one yet.
    pub fn cluster_id(&self) -> Option<[u8; 16]> {
        self.cluster_id.get().copied()
    }

    /// Returns the ids of the clusters that recoveries of this node have superseded.
    pub fn predecessor_ids(&self) -> Vec<Bytes> {
        self.directory.predecessors().iter().map(|id| Bytes::copy_from_slice(id)).collect()
    }

    /// Durably records that the cluster `successor` has superseded this node's cluster, so that the node never starts
    /// again. Blocks on the disk.
    pub async fn mark_superseded(&self, successor: [u8; 16]) -> Result<(), StoreError> {
        let directory = self.directory.clone();
        // The snapshot lane can be busy for minutes, whereas the read lane only has short tasks.
        run_blocking(&*self.blocking, Lane::Read, move || directory.mark_superseded(successor)).await
    }

    /// Joins a cluster durably, and blocks on the disk. Returns false if this node already belongs to another cluster.
    pub async fn join(&self, cluster_id: [u8; 16]) -> Result<bool, StoreError> {
        let _one_at_a_time = self.joining.lock().await;
        if let Some(joined) = self.cluster_id() {
            return Ok(joined == cluster_id);
        }
        let directory = self.directory.clone();
        run_blocking(&*self.blocking, Lane::Snapshot, move || directory.join(cluster_id)).await?;
        tracing::info!(cluster_id = %hex(&cluster_id), "this node has joined a cluster");
        Ok(*self.cluster_id.get_or_init(|| cluster_id) == cluster_id)
    }
}

/// Formats an id as hexadecimal digits, for logs and messages.
pub fn hex(id: &[u8]) -> String {
    id.iter().map(|byte| format!("{byte:02x}")).collect()
}
