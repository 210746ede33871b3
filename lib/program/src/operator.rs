//! Client of one node's operator API: membership, leadership, verification, snapshots, tokens, quotas.
//!
//! Unlike the ledger's client, which falls back to any node that answers, it addresses one node.
//!
//! Not here: which nodes there are (`ops/cluster/src/nodes.rs`).

use std::{error::Error as _, io, iter, time::Duration};

use futures_util::Stream;
use jangbu_proto::{
    PEER_MESSAGE_BYTES_MAX,
    cluster::v1::{operator_client::OperatorClient, *},
    cluster_id::{self, ClusterId},
    reason,
};
use jangbu_transport::{Channel, HandshakeRefused, Http2Settings};
use tonic::{Code, ConnectError, Request, Status, Streaming};
use tonic_types::StatusExt as _;

use crate::{
    credentials::{self, SharedTransport},
    failure::{Cause, Failure, Kind},
    interruption, text,
};

/// The size limit of a reply. It is enough for the list of all tokens, and a page of the largest audit records.
const REPLY_BYTES_MAX: usize = 64 << 20;

/// How much of its timeout a call may spend on connecting, including the TLS handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectLimit {
    /// A quarter of the timeout. Use it to leave a silent node quickly if another node can serve the caller.
    Short,
    /// The whole timeout.
    Full,
}

impl ConnectLimit {
    /// Returns the time limit for connecting. It has an upper bound because a verification's timeout may be hours,
    /// while a node abandons a handshake after 10 s.
    pub fn duration(self, timeout: Duration) -> Duration {
        match self {
            ConnectLimit::Short => (timeout / 4).clamp(Duration::from_secs(1), Duration::from_secs(10)),
            ConnectLimit::Full => timeout.clamp(Duration::from_secs(1), Duration::from_secs(30)),
        }
    }
}

/// Client of the operator API of one node.
#[derive(Clone)]
pub struct Operator {
    pub address: String,
    channel: Channel,
    timeout: Duration,
    /// The cluster that the node must belong to. `None` allows any.
    cluster_id: Option<ClusterId>,
}

impl Operator {
    /// Creates a client, which connects when its first call is made.
    pub fn new(transport: &SharedTransport, address: &str, timeout: Duration) -> Result<Operator, Failure> {
        Operator::with_connect_limit(transport, address, timeout, ConnectLimit::Full)
    }

    /// Creates a client like [`Operator::new`], with the given limit for connecting.
    pub fn with_connect_limit(
        transport: &SharedTransport,
        address: &str,
        timeout: Duration,
        limit: ConnectLimit,
    ) -> Result<Operator, Failure> {
        let settings = Http2Settings {
            // Commands that wait for a restarted node should notice it soon.
            connect_backoff_max: Duration::from_millis(50),
            // These calls aren't retried, so their only attempt must allow for a slow lookup and a slow handshake.
            lookup_timeout: Some(timeout),
            connect_timeout: limit.duration(timeout),
            ..Http2Settings::default()
        };
        let channel = jangbu_transport::channel(transport.clone(), address, &settings)
            .map_err(|malformed| Failure::usage(malformed.to_string()))?;
        Ok(Operator { address: address.to_string(), channel, timeout, cluster_id: None })
    }

    /// Makes calls fail if the node belongs to another cluster than this one. `None` allows any cluster.
    pub fn keeping_to(self, cluster_id: Option<ClusterId>) -> Operator {
        Operator { cluster_id, ..self }
    }

    /// Returns the node's status, also if the node is in no cluster yet.
    pub async fn status(&self) -> Result<StatusReply, Failure> {
        let answer = self.client().status(self.request_to_any_cluster(StatusRequest {})).await;
        let status = answer.map_err(|status| status_failure(&self.address, &status))?.into_inner();
        if let Some(expected) = self.cluster_id
            && !status.cluster_id.is_empty()
            && status.cluster_id[..] != expected.0
        {
            let its_id = text::hex(&status.cluster_id);
            let message = format!("{} belongs to another cluster, {its_id}, not to {expected}", self.address);
            let failure = Failure::new(Kind::Conflict, message).caused_by(Cause::WrongCluster);
            return Err(failure.advise("correct --endpoints or --cluster-id"));
        }
        Ok(status)
    }

    /// Creates a cluster. Without a `cluster_id`, the node draws a random id.
    pub async fn initialize(
        &self,
        peer_addresses: Vec<String>,
        cluster_id: Option<ClusterId>,
    ) -> Result<MembershipReply, Failure> {
        let cluster_id = cluster_id.map(|id| id.0.to_vec()).unwrap_or_default().into();
        let request = self.request(InitializeRequest { peer_addresses, cluster_id });
        self.change("the creation of the cluster", self.client().initialize(request)).await
    }

    pub async fn add_members(&self, peer_addresses: Vec<String>) -> Result<MembershipReply, Failure> {
        let what = format!("the addition of {}", peer_addresses.join(", "));
        let request = self.request(AddMemberRequest { peer_addresses });
        self.change(what, self.client().add_member(request)).await
    }

    pub async fn update_member(&self, peer_address: String) -> Result<MembershipReply, Failure> {
        let what = format!("the address change to {peer_address}");
        let request = self.request(UpdateMemberRequest { peer_address });
        self.change(what, self.client().update_member(request)).await
    }

    /// Tells this node the members' current addresses, though it finds no leader.
    pub async fn locate_members(&self, peer_addresses: Vec<String>) -> Result<LocateMembersReply, Failure> {
        let what = format!("the address update on {}", self.address);
        let request = self.request(LocateMembersRequest { peer_addresses });
        self.change(what, self.client().locate_members(request)).await
    }

    pub async fn promote_members(&self, node_ids: Vec<u64>) -> Result<MembershipReply, Failure> {
        let nodes: Vec<String> = node_ids.iter().map(|id| format!("node {id}")).collect();
        let what = format!("the promotion of {}", nodes.join(", "));
        let request = self.request(PromoteMemberRequest { node_ids });
        self.change(what, self.client().promote_member(request)).await
    }

    pub async fn remove_member(&self, node_id: u64, force: bool) -> Result<MembershipReply, Failure> {
        let request = self.request(RemoveMemberRequest { node_id, force });
        self.change(format!("the removal of node {node_id}"), self.client().remove_member(request)).await
    }

    /// Transfers leadership to a node, and fails if another node is elected. With `node_id` 0, any node may take over.
    pub async fn move_leader(&self, node_id: u64) -> Result<MoveLeaderReply, Failure> {
        let request = self.request(MoveLeaderRequest { node_id });
        let what = match node_id {
            0 => "the transfer of leadership".to_owned(),
            id => format!("the transfer of leadership to node {id}"),
        };
        let reply = self.change(what, self.client().move_leader(request)).await?;
        if node_id != 0 && reply.leader_id != node_id {
            let message =
                format!("leadership was meant to move to node {node_id}, but node {} was elected", reply.leader_id);
            return Err(Failure::new(Kind::Unavailable, message)
                .advise(format!("run the command again once node {node_id} is ready: jangbu cluster status")));
        }
        Ok(reply)
    }

    pub async fn verify(&self, log_index: u64) -> Result<VerifyReply, Failure> {
        self.run_verification(VerifyRequest { log_index, deep: false }).await
    }

    /// Makes the node read and check everything that it has stored.
    pub async fn verify_deep(&self) -> Result<VerifyReply, Failure> {
        self.run_verification(VerifyRequest { log_index: 0, deep: true }).await
    }

    async fn run_verification(&self, request: VerifyRequest) -> Result<VerifyReply, Failure> {
        let answer = self.client().verify(self.request(request)).await;
        answer.map(tonic::Response::into_inner).map_err(|status| verification_failure(&self.address, &status))
    }

    pub async fn take_snapshot(&self) -> Result<TakeSnapshotReply, Failure> {
        self.answer(self.client().take_snapshot(self.request(TakeSnapshotRequest {})).await)
    }

    /// Drains the node that this client addresses, or ends its drain. No node can drain another one.
    pub async fn drain(&self, undrain: bool) -> Result<DrainReply, Failure> {
        let request = self.request(DrainRequest { undrain });
        self.change(if undrain { "the cancellation of the drain" } else { "the drain" }, self.client().drain(request))
            .await
    }

    pub async fn finalize_upgrade(&self, dry_run: bool) -> Result<FinalizeUpgradeReply, Failure> {
        let request = self.request(FinalizeUpgradeRequest { dry_run });
        if dry_run {
            return self.answer(self.client().finalize_upgrade(request).await);
        }
        self.change("the cluster version upgrade", self.client().finalize_upgrade(request)).await
    }

    pub async fn audit(&self, from_number: u64, limit: u32) -> Result<AuditReply, Failure> {
        self.answer(self.client().audit(self.request(AuditRequest { from_number, limit })).await)
    }

    /// Creates a token. The request carries the hash of the secret, never the secret.
    pub async fn create_token(&self, token: Token) -> Result<AuditRecord, Failure> {
        let what = format!("token {}", token.token_id);
        let request = self.request(CreateTokenRequest { token: Some(token) });
        self.change(what, self.client().create_token(request)).await
    }

    pub async fn revoke_token(&self, token_id: String) -> Result<AuditRecord, Failure> {
        let what = format!("the revocation of token {token_id}");
        let request = self.request(RevokeTokenRequest { token_id });
        self.change(what, self.client().revoke_token(request)).await
    }

    pub async fn list_tokens(&self) -> Result<ListTokensReply, Failure> {
        self.answer(self.client().list_tokens(self.request(ListTokensRequest {})).await)
    }

    /// Declares a ledger, or changes its declaration.
    pub async fn declare_ledger(&self, declare: DeclareLedger) -> Result<AuditRecord, Failure> {
        let request = self.request(DeclareLedgerRequest { declare: Some(declare) });
        self.change("the declaration of the ledger", self.client().declare_ledger(request)).await
    }

    pub async fn set_quota(&self, quota: Quota) -> Result<AuditRecord, Failure> {
        let request = self.request(SetQuotaRequest { quota: Some(quota) });
        self.change("the quota", self.client().set_quota(request)).await
    }

    pub async fn list_quotas(&self) -> Result<ListQuotasReply, Failure> {
        self.answer(self.client().list_quotas(self.request(ListQuotasRequest {})).await)
    }

    pub async fn change_suspension(
        &self,
        change: ChangeSuspension,
        confirmation: Option<RecoveryConfirmation>,
    ) -> Result<AuditRecord, Failure> {
        let request = self.request(ChangeSuspensionRequest { change: Some(change), confirmation });
        self.change("the change of the suspension", self.client().change_suspension(request)).await
    }

    /// Records in the cluster that a backup has everything up to an entry.
    pub async fn record_backup(&self, log_index: u64, location: String) -> Result<AuditRecord, Failure> {
        self.answer(self.client().record_backup(self.request(RecordBackupRequest { log_index, location })).await)
    }

    /// Tells this node that a continuous backup has stored everything up to an entry.
    pub async fn report_backup(&self, log_index: u64, location: String) -> Result<ReportBackupReply, Failure> {
        let request = ReportBackupRequest { log_index, location, has_lost_history: false };
        self.answer(self.client().report_backup(self.request(request)).await)
    }

    /// Tells the cluster that a backup has entries which the cluster has lost.
    pub async fn report_lost_history(&self, location: String) -> Result<ReportBackupReply, Failure> {
        let request = ReportBackupRequest { log_index: 0, location, has_lost_history: true };
        self.answer(self.client().report_backup(self.request(request)).await)
    }

    /// Makes the cluster stop monitoring the continuous backup in `location`.
    pub async fn forget_backup(&self, location: String) -> Result<AuditRecord, Failure> {
        let request = self.request(ForgetBackupRequest { location });
        self.change("the end of the backup's monitoring", self.client().forget_backup(request)).await
    }

    /// Makes this node follow its clock again after a jump, if the clock shows about `time_ns`.
    pub async fn accept_clock(&self, time_ns: u64) -> Result<AcceptClockReply, Failure> {
        let request = self.request(AcceptClockRequest { time_ns });
        self.change("the acceptance of the clock", self.client().accept_clock(request)).await
    }

    /// Records that the operator knows how far log time is ahead of the clocks.
    pub async fn acknowledge_log_time(&self) -> Result<AuditRecord, Failure> {
        let request = self.request(AcknowledgeLogTimeRequest {});
        self.change("the acknowledgement of log time", self.client().acknowledge_log_time(request)).await
    }

    /// Opens a stream that reads the node's snapshot. The call has no deadline, so the caller must check for progress.
    pub async fn read_snapshot(
        &self,
        requests: impl Stream<Item = ReadSnapshotRequest> + Send + 'static,
    ) -> Result<Streaming<ReadSnapshotReply>, Failure> {
        // The manifest is as large as between nodes.
        let mut client = self.client().max_decoding_message_size(PEER_MESSAGE_BYTES_MAX);
        self.answer(client.read_snapshot(self.name_cluster(Request::new(requests))).await)
    }

    /// Opens a stream of the log entries after `after`. The call has no deadline, and with `follow` it never ends.
    pub async fn read_log(&self, request: ReadLogRequest) -> Result<Streaming<ReadLogReply>, Failure> {
        let mut client = self.client().max_decoding_message_size(PEER_MESSAGE_BYTES_MAX);
        let request = Request::new(request);
        self.answer(client.read_log(self.name_cluster(request)).await)
    }

    /// Returns the client for one call. The token file is read first, because a refused call isn't repeated here.
    fn client(&self) -> OperatorClient<Channel> {
        self.channel.reload_token();
        OperatorClient::new(self.channel.clone()).max_decoding_message_size(REPLY_BYTES_MAX)
    }

    fn request<T>(&self, message: T) -> Request<T> {
        self.name_cluster(self.request_to_any_cluster(message))
    }

    fn name_cluster<T>(&self, mut request: Request<T>) -> Request<T> {
        if let Some(id) = self.cluster_id {
            let value = id.to_string().parse().expect("hexadecimal digits are valid in a header");
            request.metadata_mut().insert(cluster_id::HEADER, value);
        }
        request
    }

    fn request_to_any_cluster<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.set_timeout(self.timeout);
        request
    }

    /// Awaits a call that changes something. If the command is interrupted before the reply, it reports that the
    /// outcome of `what` is unknown.
    async fn change<T>(
        &self,
        what: impl Into<String>,
        call: impl Future<Output = Result<tonic::Response<T>, Status>>,
    ) -> Result<T, Failure> {
        let failed = |status: Status| change_failure(&self.address, &status);
        interruption::track(what, async { call.await.map(tonic::Response::into_inner).map_err(failed) }).await
    }

    fn answer<T>(&self, answer: Result<tonic::Response<T>, Status>) -> Result<T, Failure> {
        answer.map(tonic::Response::into_inner).map_err(|status| failure(&self.address, &status))
    }
}

/// What to do at a node that can't check the caller's token.
const USE_A_CERTIFICATE: &str = "use a certificate (--cert and --key), or start nodes until there is a quorum";

/// Converts an error of the call `Status`, like [`failure`]. That call needs no quorum, so `NOT_READY` means a token
/// that the node doesn't know yet.
pub fn status_failure(address: &str, status: &Status) -> Failure {
    match status.get_details_error_info().is_some_and(|info| info.reason == "NOT_READY") {
        true => failure(address, status).caused_by(Cause::TokenUnchecked).advise(USE_A_CERTIFICATE),
        false => failure(address, status),
    }
}

/// Converts an error of the call `Verify`, like [`failure`].
fn verification_failure(address: &str, status: &Status) -> Failure {
    let is_damaged = match reason::details(status).reason.as_str() {
        reason::STATE_DAMAGED => true,
        // A node of release a9a6b231 has no reason for damage, which must not pass for a mere absence.
        reason::NOT_READY | reason::INTERNAL => status.message().contains("damaged state:"),
        _ => false,
    };
    let failure = failure(address, status);
    if is_damaged { failure.caused_by(Cause::StateDamaged) } else { failure }
}

/// Converts the error of a call that changes something, like [`failure`]. The outcome is unknown unless a node's
/// reason, or the lack of a connection, proves that nothing was done: a timeout, a broken connection and a proxy's
/// error can all follow the change.
fn change_failure(address: &str, status: &Status) -> Failure {
    let was_not_sent =
        iter::successors(status.source(), |&error| error.source()).any(|error| error.is::<ConnectError>());
    let nothing_was_done = match reason::details(status).reason.as_str() {
        reason::OUTCOME_UNKNOWN | reason::INTERNAL => false,
        "" => was_not_sent || status.code() == Code::Unimplemented,
        _ => true,
    };
    if nothing_was_done {
        return failure(address, status);
    }
    Failure::new(Kind::OutcomeUnknown, format!("{address}: {}", status.message())).advise(CHECK_THE_OUTCOME)
}

const CHECK_THE_OUTCOME: &str =
    "the change may have been applied: check with `jangbu cluster status` or `jangbu audit list`; it is safe to retry";

/// The advice for a call that was never sent because connecting timed out.
const CONNECT_TIMEOUT_ADVICE: &str = "check that the address is correct and the node is running; if DNS lookups or TLS \
    handshakes are slow, use a longer --timeout";

/// Returns whether a call was never sent because connecting timed out.
pub fn is_connect_timeout(failure: &Failure) -> bool {
    failure.is_caused_by(Cause::ConnectTimeout)
}

fn timed_out_connecting(status: &Status) -> bool {
    iter::successors(status.source(), |&error| error.source())
        .skip_while(|error| !error.is::<ConnectError>())
        .filter_map(|error| error.downcast_ref::<io::Error>())
        .any(|error| error.kind() == io::ErrorKind::TimedOut)
}

/// Converts a gRPC status to a failure with advice and an exit code.
pub fn failure(address: &str, status: &Status) -> Failure {
    let reason = status.get_details_error_info().map(|info| info.reason).unwrap_or_default();
    let message = format!("{address}: {}", status.message());
    match (status.code(), reason.as_str()) {
        // The message says what to do.
        _ if HandshakeRefused::caused(status) => Failure::new(Kind::Denied, message),
        _ if timed_out_connecting(status) => {
            Failure::new(Kind::Unavailable, message).caused_by(Cause::ConnectTimeout).advise(CONNECT_TIMEOUT_ADVICE)
        }
        (_, reason::GONE_BY) => Failure::new(Kind::Conflict, message).caused_by(Cause::IndexGone),
        (Code::FailedPrecondition, reason::WRONG_CLUSTER) => {
            Failure::new(Kind::Conflict, message).caused_by(Cause::WrongCluster)
        }
        (_, "OUTCOME_UNKNOWN") => Failure::new(Kind::OutcomeUnknown, message).advise(CHECK_THE_OUTCOME),
        (_, reason::SUSPENDED) => Failure::new(Kind::Denied, message)
            .advise("another operator can resume it: jangbu resume identity IDENTITY"),
        (Code::Unavailable, _) => {
            Failure::new(Kind::Unavailable, message).advise("check which nodes are reachable: jangbu cluster health")
        }
        (Code::DeadlineExceeded, _) | (Code::Cancelled, _) => {
            Failure::new(Kind::Unavailable, format!("{address}: no response in time ({})", status.message()))
                .advise("use a longer --timeout, or check which nodes are reachable: jangbu cluster health")
        }
        (Code::Unimplemented, _) => Failure::new(Kind::Conflict, format!("{address} doesn't support this call"))
            .advise("specify client ports (listen.client) in --endpoints"),
        (Code::InvalidArgument, _) => Failure::new(Kind::Usage, message),
        (Code::Unauthenticated, _) => credentials::unauthenticated(message),
        (Code::PermissionDenied, _) => credentials::denied(message),
        (Code::FailedPrecondition | Code::AlreadyExists | Code::Aborted | Code::NotFound, _) => {
            Failure::new(Kind::Conflict, message)
        }
        _ => Failure::general(format!("{message} ({:?})", status.code())),
    }
}

#[cfg(test)]
mod tests {
    use std::{future::pending, sync::Arc};

    use futures_util::future::BoxFuture;
    use jangbu_transport::{Io, Transport};
    use tokio::time::Instant;

    use super::*;

    /// A network on which no handshake completes.
    struct Silent;

    impl Transport for Silent {
        fn connect(&self, _: String) -> BoxFuture<'static, io::Result<Io>> {
            Box::pin(pending())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_change_waits_for_a_connection_up_to_its_limit_and_then_has_done_nothing() {
        let transport: SharedTransport = Arc::new(Silent);
        for (limit, seconds) in [(ConnectLimit::Short, 5), (ConnectLimit::Full, 20)] {
            let operator = Operator::with_connect_limit(&transport, "n1:7400", Duration::from_secs(20), limit).unwrap();
            let began = Instant::now();
            let status = operator.client().drain(operator.request(DrainRequest { undrain: false })).await.unwrap_err();
            assert_eq!(began.elapsed().as_secs(), seconds);

            let failure = change_failure(&operator.address, &status);
            assert_eq!(failure.kind, Kind::Unavailable);
            assert!(is_connect_timeout(&failure), "{status:?}");
        }
    }

    #[test]
    fn a_reason_gives_the_cause_in_any_wording() {
        let cause = |code, name| verification_failure("a", &reason::status(code, name, "reworded")).cause;
        assert_eq!(cause(Code::FailedPrecondition, reason::GONE_BY), Some(Cause::IndexGone));
        assert_eq!(cause(Code::FailedPrecondition, reason::WRONG_CLUSTER), Some(Cause::WrongCluster));
        assert_eq!(cause(Code::Unavailable, reason::STATE_DAMAGED), Some(Cause::StateDamaged));
        assert_eq!(cause(Code::Unavailable, reason::NOT_READY), None);
    }

    #[test]
    fn damage_on_a_node_of_the_previous_release_is_recognized() {
        let status = reason::status(Code::Unavailable, reason::NOT_READY, "damaged state: wrong checksum");
        assert!(verification_failure("a", &status).is_caused_by(Cause::StateDamaged));
    }

    #[test]
    fn the_outcome_of_a_change_is_unknown_unless_the_error_proves_otherwise() {
        let kind = |status: Status| change_failure("a", &status).kind;
        for code in [Code::Unavailable, Code::Cancelled, Code::DeadlineExceeded, Code::Unknown, Code::Internal] {
            assert_eq!(kind(Status::new(code, "without a reason")), Kind::OutcomeUnknown, "{code:?}");
        }
        assert_eq!(kind(reason::status(Code::Internal, reason::INTERNAL, "")), Kind::OutcomeUnknown);
        assert_eq!(kind(reason::status(Code::Unavailable, reason::NO_LEADER, "")), Kind::Unavailable);
        assert_eq!(kind(reason::status(Code::DeadlineExceeded, reason::NOT_PROPOSED, "")), Kind::Unavailable);
        assert_eq!(kind(Status::from_error(Box::new(ConnectError("refused".into())))), Kind::Unavailable);
    }
}
