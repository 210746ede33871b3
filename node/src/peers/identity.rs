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
use jangbu_proto::{cluster::v1::PendingRecovery, entry::NodeInfo};
use jangbu_raft_store::{
    DataDirectory, StoreError,
    blocking::{Blocking, Lane, run_blocking},
    identity::SideFile,
};
use prost::Message as _;
use tokio::sync::Mutex;

pub struct Identity {
    pub node_id: u64,
    pub info: NodeInfo,
    cluster_id: OnceLock<[u8; 16]>,
    directory: DataDirectory,
    blocking: Arc<dyn Blocking>,
    /// This lock serializes changes of the identity file. For example, two peers may call a fresh node at once.
    writing: Mutex<()>,
}

impl Identity {
    pub fn new(node_id: u64, info: NodeInfo, directory: DataDirectory, blocking: Arc<dyn Blocking>) -> Self {
        let cluster_id = directory.identity().cluster_id.map(OnceLock::from).unwrap_or_default();
        Self { node_id, info, cluster_id, directory, blocking, writing: Mutex::new(()) }
    }

    /// Returns the id of this node's cluster, or `None` if the node hasn't joined one yet.
    pub fn cluster_id(&self) -> Option<[u8; 16]> {
        self.cluster_id.get().copied()
    }

    /// Returns the ids of the clusters that recoveries of this node have superseded.
    pub fn predecessor_ids(&self) -> Vec<Bytes> {
        self.directory.predecessors().iter().map(|id| Bytes::copy_from_slice(id)).collect()
    }

    /// Returns the recovery of which this node is the survivor, until the old clusters are superseded.
    pub fn pending_recovery(&self) -> Option<PendingRecovery> {
        let recovery = PendingRecovery::decode(self.side_file(SideFile::PendingRecovery)?).ok()?;
        let is_of_this_cluster = recovery.cluster_id[..] == self.cluster_id()?;
        (is_of_this_cluster && !self.supersedes(&recovery)).then_some(recovery)
    }

    /// Returns whether this node tells the old clusters of a recovery to stop.
    pub fn supersedes(&self, recovery: &PendingRecovery) -> bool {
        let predecessor_ids = self.predecessor_ids();
        recovery.old_clusters.iter().all(|old| predecessor_ids.contains(&old.cluster_id))
    }

    /// Makes this node tell the old clusters of a recovery to stop, permanently. Blocks on the disk.
    pub async fn supersede(&self, recovery: &PendingRecovery) -> Result<(), StoreError> {
        let _one_at_a_time = self.writing.lock().await;
        let old_ids = recovery.old_clusters.iter().filter_map(|old| old.cluster_id[..].try_into().ok());
        let old_ids: Vec<[u8; 16]> = old_ids.collect();
        let directory = self.directory.clone();
        run_blocking(&*self.blocking, Lane::Spare, move || directory.add_predecessors(&old_ids)).await?;
        tracing::warn!("the recovery is final: this node now stops the old cluster's nodes");
        Ok(())
    }

    /// Returns the contents that a side file had when this node started.
    pub fn side_file(&self, file: SideFile) -> Option<&[u8]> {
        self.directory.side_file(file)
    }

    /// Durably replaces a side file. Blocks on the disk.
    pub async fn write_side_file(&self, file: SideFile, contents: Vec<u8>) -> Result<(), StoreError> {
        let directory = self.directory.clone();
        run_blocking(&*self.blocking, Lane::Spare, move || directory.write_side_file(file, &contents)).await
    }

    /// Durably records that this node was removed, so that it is never started or recovered. Blocks on the disk.
    pub async fn mark_removed(&self) -> Result<(), StoreError> {
        let directory = self.directory.clone();
        run_blocking(&*self.blocking, Lane::Read, move || directory.mark_removed()).await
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
        let _one_at_a_time = self.writing.lock().await;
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
