//! A client of the operator API: membership, leadership, snapshots, verification.
//!
//! Any node accepts any call. Calls that change the cluster are retried only if the last attempt was certainly not carried out: a
//! second attempt would fail because the first succeeded, or do the same again.

use std::{sync::Arc, time::Duration};

use jangbu_proto::cluster::v1::{
    AddMemberRequest, FinalizeUpgradeReply, FinalizeUpgradeRequest, InitializeRequest, MembershipReply,
    MoveLeaderReply, MoveLeaderRequest, PromoteMemberRequest, RemoveMemberRequest, StatusReply, StatusRequest,
    TakeSnapshotReply, TakeSnapshotRequest, VerifyReply, VerifyRequest, operator_client,
};
use jangbu_transport::Channel;
use tonic::{Request, Response, Status};

use crate::{
    ClientConfig, ClientError,
    attempts::{Kind, TimeLimit},
    endpoints::{Endpoint, Endpoints},
    retry::{Retrier, RetryPolicy},
};

/// A client of one cluster's operator service. Cheap to clone.
///
/// With one endpoint it calls that node; with several, the first that answers. Every call may wait for nodes, up to the deadline.
/// [`ClientError::OutcomeUnknown`] has no ids here: check the cluster's status before you retry.
#[derive(Clone)]
pub struct OperatorClient {
    retrier: Arc<Retrier>,
    policy: RetryPolicy,
}

type Stub = operator_client::OperatorClient<Channel>;

impl OperatorClient {
    /// `endpoints`: the nodes' client ports, as host:port. Makes no connection yet. Fails with
    /// [`ClientError::InvalidRequest`] if one is no address, or there is none.
    pub fn connect(
        endpoints: impl IntoIterator<Item = impl Into<String>>,
        config: ClientConfig,
    ) -> Result<Self, ClientError> {
        let endpoints = Endpoints::new(
            endpoints.into_iter().map(Into::into),
            &config.transport,
            Some(config.http2.unwrap_or_default()),
        )
        .map_err(ClientError::InvalidRequest)?;
        let policy = RetryPolicy {
            deadline: config.deadline,
            attempts_max: config.attempts_max,
            // Adding a node or verifying may take long.
            is_hedged: false,
        };
        Ok(Self { retrier: Arc::new(Retrier::new(endpoints, config.entropy)), policy })
    }

    /// The same client with another deadline for each call.
    pub fn with_deadline(&self, deadline: Duration) -> Self {
        Self { policy: RetryPolicy { deadline, ..self.policy }, ..self.clone() }
    }

    /// The state of the node, and of the cluster as it sees it. Available without a quorum.
    pub async fn status(&self) -> Result<StatusReply, ClientError> {
        self.call(Kind::Read, StatusRequest {}, |mut stub: Stub, request| async move { stub.status(request).await })
            .await
    }

    /// Creates a cluster of fresh nodes, given by their peer addresses (host:port), including that of the called one.
    pub async fn initialize(&self, peer_addresses: &[String]) -> Result<MembershipReply, ClientError> {
        let request = InitializeRequest { peer_addresses: peer_addresses.to_vec() };
        self.call(Kind::Change, request, |mut stub: Stub, request| async move { stub.initialize(request).await }).await
    }

    /// Adds the fresh nodes at these peer addresses (host:port) as learners, all or none.
    pub async fn add_members(&self, peer_addresses: &[String]) -> Result<MembershipReply, ClientError> {
        let request = AddMemberRequest { peer_addresses: peer_addresses.to_vec() };
        self.call(Kind::Change, request, |mut stub: Stub, request| async move { stub.add_member(request).await }).await
    }

    /// Makes voters of learners that have caught up, in one change.
    pub async fn promote_members(&self, node_ids: &[u64]) -> Result<MembershipReply, ClientError> {
        let request = PromoteMemberRequest { node_ids: node_ids.to_vec() };
        self.call(Kind::Change, request, |mut stub: Stub, request| async move { stub.promote_member(request).await })
            .await
    }

    /// Removes a node for good. `force`: even if fewer than two reachable voters would remain.
    pub async fn remove_member(&self, node_id: u64, force: bool) -> Result<MembershipReply, ClientError> {
        let request = RemoveMemberRequest { node_id, force };
        self.call(Kind::Change, request, |mut stub: Stub, request| async move { stub.remove_member(request).await })
            .await
    }

    /// Transfers leadership to a voter that has caught up; 0: to any other.
    pub async fn move_leader(&self, node_id: u64) -> Result<MoveLeaderReply, ClientError> {
        let request = MoveLeaderRequest { node_id };
        self.call(Kind::Change, request, |mut stub: Stub, request| async move { stub.move_leader(request).await }).await
    }

    /// Raises the cluster's version to the highest that every member's program supports; it can't be lowered. `dry_run`: only
    /// reports what would be done.
    pub async fn finalize_upgrade(&self, dry_run: bool) -> Result<FinalizeUpgradeReply, ClientError> {
        let request = FinalizeUpgradeRequest { dry_run };
        self.call(Kind::Write, request, |mut stub: Stub, request| async move { stub.finalize_upgrade(request).await })
            .await
    }

    /// The digest and the sums of the node's replica at a log index; 0: the newest applied there.
    pub async fn verify(&self, log_index: u64) -> Result<VerifyReply, ClientError> {
        let request = VerifyRequest { log_index, deep: false };
        self.call(Kind::Read, request, |mut stub: Stub, request| async move { stub.verify(request).await }).await
    }

    /// Takes a snapshot on the node now, and purges the log behind it.
    pub async fn take_snapshot(&self) -> Result<TakeSnapshotReply, ClientError> {
        self.call(Kind::Write, TakeSnapshotRequest {}, |mut stub: Stub, request| async move {
            stub.take_snapshot(request).await
        })
        .await
    }

    async fn call<M: Clone, T, F>(
        &self,
        kind: Kind,
        message: M,
        mut send: impl FnMut(Stub, Request<M>) -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let attempt = |node: Arc<Endpoint>, limit: TimeLimit| {
            send(Stub::new(node.channel.clone()), limit.request(message.clone()))
        };
        match self.retrier.call(self.policy, kind, attempt).await {
            Ok(reply) => Ok(reply.value),
            Err(failed) if kind == Kind::Read => Err(failed.read_error()),
            Err(failed) => Err(failed.write_error(Vec::new)),
        }
    }
}

#[cfg(test)]
mod tests;
