//! The hosts of the read replicas. They follow those of the first voters, and are never in `Cluster::members`.
//!
//! Not here: how read replicas join and are read (`actors/read_replicas.rs`).

use super::{Cluster, SHARING_CALLERS};
use crate::{invariants::Notice, plan::Survival};

/// How many of the plan's clients have a read endpoint. Each opens 32 connections to it, which slows a run.
const CLIENTS_WITH_READ_ENDPOINT: u32 = 2;

impl Cluster<'_> {
    pub(super) fn add_read_replicas(&mut self) {
        for node_index in self.plan.read_replica_indexes() {
            self.recorder.data().read_replicas.push(node_index);
            let added = self.add_node();
            assert_eq!(added, node_index, "the read replicas directly follow the first voters");
            let id = self.ids.borrow()[node_index];
            self.recorder.notify(&Notice::ReadReplica { id });
        }
    }

    pub(super) fn is_read_replica(&self, node_index: usize) -> bool {
        self.plan.read_replica_indexes().contains(&node_index)
    }

    pub(super) fn members_and_read_replicas(&self) -> Vec<usize> {
        let mut node_indexes = self.members.borrow().clone();
        node_indexes.extend(self.plan.read_replica_indexes());
        node_indexes
    }

    /// Returns the read replicas that the caller with this number uses as its read endpoints.
    pub(super) fn read_endpoints_of(&self, number: u32) -> Vec<usize> {
        let has_read_endpoint = number < CLIENTS_WITH_READ_ENDPOINT || number == SHARING_CALLERS.start;
        if !has_read_endpoint || self.plan.read_replicas == 0 {
            return Vec::new();
        }
        vec![self.plan.nodes + number as usize % self.plan.read_replicas]
    }

    /// Stops a read replica for good. The cluster must do without it, so no node takes its place.
    pub(super) fn retire_read_replica(&mut self, node_index: usize) {
        self.stop(node_index, Survival::All);
        self.nodes[node_index].replaced = true;
        self.recorder.data().lost_nodes.insert(node_index);
    }
}
