//! The `cluster.v1.Operator` gRPC service, which handles administrative calls from the `jangbu` command.
//!
//! The service runs on the client port. If only the leader can carry out a call, a follower forwards the call to the
//! leader's peer port. Apart from these forwarded calls and `Identify`, the service isn't available on the peer port
//! (`authentication.rs`).
//!
//! Not here: the rules for changing a membership (`group/membership.rs`), the audit trail (`group/administration.rs`).

use std::sync::Arc;

use jangbu_proto::{
    Malformed,
    audit_chain::RECORDS_MAX,
    cluster::v1::{self, operator_server::Operator},
    convert, reason,
};
use jangbu_raft_store::control::{EACH_LEDGER, Suspension, VERSION_WITH_NAMES};
use openraft::async_runtime::WatchReceiver;
use sha2::{Digest as _, Sha256};
use tokio::time::{Instant, timeout_at};
use tonic::{Request, Response, Status, Streaming};

use super::{
    authentication::{authorization_for_change, forward_for, ledgers_of_original_caller, valid_authorization_of},
    backup::{BackupApi, ReplyStream, credential_check},
    deadline,
    status::to_status,
    verification_deadline,
};
use crate::{
    auth::authorization::Authorization,
    error::{CallError, identity_suspended},
    group::{Group, administration::Actor, known_leader::Route, read_index::check_has_state},
    integrity::{repair::recent_repairs_count, verification::Verifier},
    peers::{Link, Purpose, envelope},
    process::Process,
};

#[derive(Clone)]
pub struct OperatorApi {
    pub process: Arc<Process>,
    pub group: Arc<Group>,
    pub backup: BackupApi,
    pub verifier: Arc<Verifier>,
    /// This node's monitoring port, or 0 if it has none.
    pub metrics_port: u16,
}

/// The node that performs an operation which needs the leader.
enum Leader {
    ThisNode,
    Peer(Arc<Link>),
}

/// Performs a leader's operation here, or forwards the call to the leader.
macro_rules! at_the_leader {
    ($service:ident, $request:ident, $method:ident, |$caller:ident, $asked:ident, $deadline:ident| $here:expr) => {{
        let $deadline = deadline($request.metadata(), &$service.process.config.limits);
        let access = authorization_for_change(&$request, $deadline).await?;
        match $service.route(&access).map_err(to_status)? {
            Leader::ThisNode => {
                let $caller = actor(&access);
                let $asked = $request.into_inner();
                let done: Result<_, CallError> = async { $here }.await;
                done.map(Response::new).map_err(to_status)
            }
            Leader::Peer(leader) => {
                let request = forwarded(&access, &leader, $request.into_inner(), $deadline);
                leader.operator()?.$method(request).await
            }
        }
    }};
}

#[tonic::async_trait]
impl Operator for OperatorApi {
    async fn status(&self, request: Request<v1::StatusRequest>) -> Result<Response<v1::StatusReply>, Status> {
        let pending_recovery = self.group.recovery_guard.report().await;
        let metrics = self.group.raft.metrics().borrow_watched().clone();
        let applied = self.group.state.applied();
        let head = self.group.state.head();
        let local = self.group.status();
        let not_ready = local.not_ready_because();
        let problems = local.problems();
        let index = |id: &Option<jangbu_raft_store::LogId>| id.as_ref().map_or(0, |id| id.index);
        let caller = valid_authorization_of(&request)?;
        let mut status = v1::StatusReply {
            node: Some(convert::node_to_wire(self.process.identity.node_id, &self.process.identity.info)),
            cluster_id: self.cluster_id(),
            version: env!("CARGO_PKG_VERSION").into(),
            role: local.role().into(),
            term: metrics.current_term,
            leader_id: metrics.current_leader.unwrap_or(0),
            last_log_index: metrics.last_log_index.unwrap_or(0),
            committed_index: index(&metrics.local_committed),
            applied_index: applied.log_index,
            snapshot_index: index(&metrics.snapshot),
            purged_index: index(&metrics.purged),
            digest: digest_for(&caller, applied.digest),
            last_timestamp: applied.timestamp,
            accounts_count: self.group.state.accounts_count(),
            events_count: head.next_event.0,
            staleness_ns: self.group.reader.staleness_ns(),
            members: self.group.membership.members(),
            ready: not_ready.is_none(),
            not_ready_because: not_ready.unwrap_or_default(),
            pendings_open_count: head.pendings_open,
            cluster_version: self.group.state.version(),
            cluster_version_max: self.process.config.limits.cluster_version_max,
            draining: local.is_draining,
            payments_fail_because: local.payments_fail_because().unwrap_or_default(),
            warnings: problems.iter().map(|problem| problem.detail.clone()).collect(),
            problems,
            log_time_ahead_ms: self.process.clock_skew.log_time_ahead().as_millis() as u64,
            is_log_time_acknowledged: self.group.log_time_ahead.is_acknowledged(),
            log_time_ns: self.process.clock_skew.timestamp().map_or(0, |now| now.max(applied.timestamp)),
            clock_jump_ms: self.process.clock.jump().as_millis() as u64,
            metrics_port: self.metrics_port.into(),
            highest_node_id: self.group.state.highest_node_id(),
            state_damage: local.storage.damage.as_ref().map(ToString::to_string).unwrap_or_default(),
            recent_repairs_count: recent_repairs_count(&self.process, &self.group.repair) as u32,
            is_disk_stalled: local.is_disk_stalled(),
            predecessor_cluster_ids: self.process.identity.predecessor_ids(),
            suspension: Some(self.group.state.read_suspension(Suspension::to_wire)),
            write_windows: self.group.outcomes.write_windows(),
            write_seconds: self.group.outcomes.write_seconds(),
            lockouts: self.group.outcomes.locked_out(),
            expiring_client_certificates: self.group.outcomes.expiring_certificates(),
            continuous_backups: self.group.continuous_backups(),
            pending_recovery,
            calling_old_node_ids: self.group.envelope_check.old_node_calls.recent(),
        };
        if caller.ledgers().is_some() {
            remove_names(&mut status);
        }
        Ok(Response::new(status))
    }

    async fn identify(&self, request: Request<v1::IdentifyRequest>) -> Result<Response<v1::IdentifyReply>, Status> {
        // A node calls this on the peer port, where the request carries no authorization.
        if request.extensions().get::<Authorization>().is_some() {
            valid_authorization_of(&request)?;
        }
        Ok(Response::new(v1::IdentifyReply {
            node: Some(convert::node_to_wire(self.process.identity.node_id, &self.process.identity.info)),
            cluster_id: self.cluster_id(),
            version: env!("CARGO_PKG_VERSION").into(),
        }))
    }

    async fn initialize(
        &self,
        request: Request<v1::InitializeRequest>,
    ) -> Result<Response<v1::MembershipReply>, Status> {
        let deadline = deadline(request.metadata(), &self.process.config.limits);
        let access = authorization_for_change(&request, deadline).await?;
        let caller = actor(&access);
        let v1::InitializeRequest { peer_addresses: addresses, cluster_id } = request.into_inner();
        let requested_id =
            if cluster_id.is_empty() { None } else { Some(convert::bytes_16("cluster_id", &cluster_id)) };
        let requested_id = requested_id.transpose().map_err(|malformed| to_status(malformed.into()))?;
        self.group.membership.initialize(&addresses, requested_id, deadline).await.map_err(to_status)?;
        // The cluster exists whether or not this succeeds, so a failure is not a reason to report that it doesn't.
        if let Err(error) = self.group.administration.record_bootstrap(&caller, addresses.join(", "), deadline).await {
            tracing::warn!(caller = caller.name, %error, "failed to record the cluster's creation in the audit trail");
        }
        Ok(Response::new(self.members()))
    }

    async fn add_member(
        &self,
        request: Request<v1::AddMemberRequest>,
    ) -> Result<Response<v1::MembershipReply>, Status> {
        at_the_leader!(self, request, add_member, |caller, asked, deadline| {
            let work = self.group.membership.add(&asked.peer_addresses, deadline);
            let detail = asked.peer_addresses.join(", ");
            let node_ids = self.group.administration.audited(&caller, "member add", detail, deadline, work).await?;
            Ok(v1::MembershipReply { node_ids, ..self.members() })
        })
    }

    async fn update_member(
        &self,
        request: Request<v1::UpdateMemberRequest>,
    ) -> Result<Response<v1::MembershipReply>, Status> {
        at_the_leader!(self, request, update_member, |caller, asked, deadline| {
            let work = self.group.membership.update(&asked.peer_address, deadline);
            let detail = asked.peer_address.clone();
            let node_id = self.group.administration.audited(&caller, "member update", detail, deadline, work).await?;
            Ok(v1::MembershipReply { node_ids: vec![node_id], ..self.members() })
        })
    }

    /// Tells this node the new addresses of members. The call needs no leader, and changes nothing that is replicated.
    /// The audit trail records only the update of each address that follows.
    async fn locate_members(
        &self,
        request: Request<v1::LocateMembersRequest>,
    ) -> Result<Response<v1::LocateMembersReply>, Status> {
        let deadline = deadline(request.metadata(), &self.process.config.limits);
        let caller = actor(&authorization_for_change(&request, deadline).await?);
        let addresses = request.into_inner().peer_addresses;
        self.group.membership.locate(&addresses, deadline).await.map_err(to_status)?;
        tracing::info!(caller = caller.name, ?addresses, "using new addresses for members");
        Ok(Response::new(v1::LocateMembersReply {}))
    }

    async fn promote_member(
        &self,
        request: Request<v1::PromoteMemberRequest>,
    ) -> Result<Response<v1::MembershipReply>, Status> {
        at_the_leader!(self, request, promote_member, |caller, asked, deadline| {
            let work = self.group.membership.promote(&asked.node_ids, deadline);
            let detail = asked.node_ids.iter().map(|id| format!("node {id}")).collect::<Vec<_>>().join(", ");
            self.group.administration.audited(&caller, "member promote", detail, deadline, work).await?;
            Ok(self.members())
        })
    }

    async fn remove_member(
        &self,
        request: Request<v1::RemoveMemberRequest>,
    ) -> Result<Response<v1::MembershipReply>, Status> {
        at_the_leader!(self, request, remove_member, |caller, asked, deadline| {
            let work = self.group.membership.remove(asked.node_id, asked.force, deadline);
            let detail = format!("node {}{}", asked.node_id, if asked.force { ", forced" } else { "" });
            self.group.administration.audited(&caller, "member remove", detail, deadline, work).await?;
            Ok(self.members())
        })
    }

    async fn move_leader(
        &self,
        request: Request<v1::MoveLeaderRequest>,
    ) -> Result<Response<v1::MoveLeaderReply>, Status> {
        at_the_leader!(self, request, move_leader, |caller, asked, deadline| {
            let successor = if asked.node_id == 0 { None } else { Some(asked.node_id) };
            let work = self.group.membership.move_leader(successor, deadline);
            let detail = if asked.node_id > 0 { format!("to node {}", asked.node_id) } else { "to any".into() };
            let moved =
                self.group.administration.audited_if_possible(&caller, "leader move", detail, deadline, work).await?;
            let (leader_id, term) = moved;
            Ok(v1::MoveLeaderReply { leader_id, term })
        })
    }

    async fn finalize_upgrade(
        &self,
        request: Request<v1::FinalizeUpgradeRequest>,
    ) -> Result<Response<v1::FinalizeUpgradeReply>, Status> {
        at_the_leader!(self, request, finalize_upgrade, |caller, asked, deadline| {
            self.group.administration.finalize(&caller, asked.dry_run, deadline).await
        })
    }

    async fn create_token(
        &self,
        mut request: Request<v1::CreateTokenRequest>,
    ) -> Result<Response<v1::AuditRecord>, Status> {
        // The first node checks the token, because the leader doesn't learn the ledgers of a forwarded call's caller.
        let creator = valid_authorization_of(&request)?;
        if creator.forwarded_by().is_none() {
            let token = request.get_mut().token.get_or_insert_default();
            creator.check_new_token(token).map_err(to_status)?;
            token.tenant = if creator.ledgers().is_some() { creator.name().to_owned() } else { String::new() };
        }
        at_the_leader!(self, request, create_token, |caller, asked, deadline| {
            self.group.administration.create_token(&caller, asked.token.unwrap_or_default(), deadline).await
        })
    }

    async fn revoke_token(
        &self,
        request: Request<v1::RevokeTokenRequest>,
    ) -> Result<Response<v1::AuditRecord>, Status> {
        let token = self.group.state.token(&request.get_ref().token_id);
        valid_authorization_of(&request)?.check_token(token.as_ref()).map_err(to_status)?;
        at_the_leader!(self, request, revoke_token, |caller, asked, deadline| {
            self.group.administration.revoke_token(&caller, asked.token_id, deadline).await
        })
    }

    async fn list_tokens(
        &self,
        request: Request<v1::ListTokensRequest>,
    ) -> Result<Response<v1::ListTokensReply>, Status> {
        let caller = valid_authorization_of(&request)?;
        check_has_state(&self.group.state).map_err(to_status)?;
        let mut tokens = self.group.state.tokens(|token| caller.includes_token(token));
        for token in &mut tokens {
            token.secret_hash.clear();
            token.tenant.clear();
        }
        Ok(Response::new(v1::ListTokensReply { tokens }))
    }

    async fn declare_ledger(
        &self,
        request: Request<v1::DeclareLedgerRequest>,
    ) -> Result<Response<v1::AuditRecord>, Status> {
        let declaration = request.get_ref().declare.as_ref().and_then(|declare| declare.declaration.as_ref());
        let number = declaration.map_or(0, |declaration| declaration.number);
        valid_authorization_of(&request)?.check_declared_ledger(number).map_err(to_status)?;
        let granted = ledgers_of_original_caller(&request).map_err(to_status)?;
        // The version is checked before the call is forwarded, because a leader with an older binary would refuse it.
        let until = deadline(request.metadata(), &self.process.config.limits);
        self.group.administration.require_version(VERSION_WITH_NAMES, until).await.map_err(to_status)?;

        at_the_leader!(self, request, declare_ledger, |caller, asked, deadline| {
            let declare = asked.declare.unwrap_or_default();
            self.group.administration.declare_ledger(&caller, granted.as_deref(), declare, deadline).await
        })
    }

    async fn set_quota(&self, request: Request<v1::SetQuotaRequest>) -> Result<Response<v1::AuditRecord>, Status> {
        at_the_leader!(self, request, set_quota, |caller, asked, deadline| {
            self.group.administration.set_quota(&caller, asked.quota.unwrap_or_default(), deadline).await
        })
    }

    async fn list_quotas(
        &self,
        request: Request<v1::ListQuotasRequest>,
    ) -> Result<Response<v1::ListQuotasReply>, Status> {
        let access = valid_authorization_of(&request)?;
        check_has_state(&self.group.state).map_err(to_status)?;
        let mut quotas = self.group.quotas.list();
        let ledger_of = |usage: &v1::QuotaUsage| usage.quota?.ledger.filter(|ledger| *ledger != EACH_LEDGER);
        quotas.retain(|usage| ledger_of(usage).is_none_or(|ledger| access.includes(ledger)));
        Ok(Response::new(v1::ListQuotasReply { quotas }))
    }

    async fn change_suspension(
        &self,
        request: Request<v1::ChangeSuspensionRequest>,
    ) -> Result<Response<v1::AuditRecord>, Status> {
        at_the_leader!(self, request, change_suspension, |caller, asked, deadline| {
            let change = asked.change.unwrap_or_default();
            let confirmation = asked.confirmation.unwrap_or_default();
            self.group.recovery_guard.change_suspension(&caller, change, confirmation, deadline).await
        })
    }

    async fn audit(&self, request: Request<v1::AuditRequest>) -> Result<Response<v1::AuditReply>, Status> {
        valid_authorization_of(&request)?;
        let asked = request.into_inner();
        self.audit_trail(asked).await.map(Response::new).map_err(to_status)
    }

    async fn drain(&self, request: Request<v1::DrainRequest>) -> Result<Response<v1::DrainReply>, Status> {
        let deadline = deadline(request.metadata(), &self.process.config.limits);
        let caller = actor(&authorization_for_change(&request, deadline).await?);
        let undrain = request.into_inner().undrain;
        let action = if undrain { "node undrain" } else { "node drain" };
        let detail = format!("node {}", self.process.config.node_id);
        let work = self.drained(undrain, deadline);
        let drained = self.group.administration.audited_if_possible(&caller, action, detail, deadline, work).await;
        drained.map(Response::new).map_err(to_status)
    }

    async fn accept_clock(
        &self,
        request: Request<v1::AcceptClockRequest>,
    ) -> Result<Response<v1::AcceptClockReply>, Status> {
        let deadline = deadline(request.metadata(), &self.process.config.limits);
        let caller = actor(&authorization_for_change(&request, deadline).await?);
        let time_ns = request.into_inner().time_ns;
        let detail = format!("node {}, {} s ahead", self.process.config.node_id, self.process.clock.jump().as_secs());
        let work = async { self.process.clock.accept(time_ns) };
        let accepted =
            self.group.administration.audited_if_possible(&caller, "cluster accept-clock", detail, deadline, work);
        accepted.await.map_err(to_status)?;
        Ok(Response::new(v1::AcceptClockReply {}))
    }

    async fn acknowledge_log_time(
        &self,
        request: Request<v1::AcknowledgeLogTimeRequest>,
    ) -> Result<Response<v1::AuditRecord>, Status> {
        let deadline = deadline(request.metadata(), &self.process.config.limits);
        let caller = actor(&authorization_for_change(&request, deadline).await?);
        let administration = &self.group.administration;
        administration.require_admin_entries(deadline).await.map_err(to_status)?;
        let note = self.group.log_time_ahead.note();
        let record = administration.record(&caller, note, deadline).await.map_err(to_status)?;
        self.group.log_time_ahead.observe(&record);
        Ok(Response::new(record))
    }

    async fn verify(&self, request: Request<v1::VerifyRequest>) -> Result<Response<v1::VerifyReply>, Status> {
        let caller = valid_authorization_of(&request)?;
        let deadline = match caller.ledgers() {
            None => verification_deadline(request.metadata(), &self.process.config.limits),
            Some(_) => deadline(request.metadata(), &self.process.config.limits),
        };
        self.verified(&caller, request.into_inner(), deadline).await.map(Response::new).map_err(to_status)
    }

    async fn take_snapshot(
        &self,
        request: Request<v1::TakeSnapshotRequest>,
    ) -> Result<Response<v1::TakeSnapshotReply>, Status> {
        let deadline = deadline(request.metadata(), &self.process.config.limits);
        let caller = actor(&authorization_for_change(&request, deadline).await?);
        let detail = format!("node {}", self.process.config.node_id);
        let work = self.group.take_snapshot(deadline);
        let taken = self.group.administration.audited_if_possible(&caller, "snapshot", detail, deadline, work).await;
        let log_index = taken.map_err(to_status)?;
        Ok(Response::new(v1::TakeSnapshotReply { log_index }))
    }

    type ReadSnapshotStream = ReplyStream<v1::ReadSnapshotReply>;

    async fn read_snapshot(
        &self,
        request: Request<Streaming<v1::ReadSnapshotRequest>>,
    ) -> Result<Response<Self::ReadSnapshotStream>, Status> {
        let access = valid_authorization_of(&request)?;
        let (index, replies) =
            self.backup.snapshot(credential_check(&access), request.into_inner()).await.map_err(to_status)?;
        let detail = format!("as of entry {index}");
        self.group.administration.record_reading(&actor(&access), "snapshot read", detail).await.map_err(to_status)?;
        Ok(Response::new(replies))
    }

    type ReadLogStream = ReplyStream<v1::ReadLogReply>;

    async fn read_log(&self, request: Request<v1::ReadLogRequest>) -> Result<Response<Self::ReadLogStream>, Status> {
        let access = valid_authorization_of(&request)?;
        let asked = request.into_inner();
        let index = asked.after.as_ref().map_or(0, |after| after.index);
        let replies = self.backup.log(&access, asked).await.map_err(to_status)?;
        let detail = format!("after entry {index}");
        self.group.administration.record_reading(&actor(&access), "log read", detail).await.map_err(to_status)?;
        Ok(Response::new(replies))
    }

    async fn record_backup(
        &self,
        request: Request<v1::RecordBackupRequest>,
    ) -> Result<Response<v1::AuditRecord>, Status> {
        let deadline = deadline(request.metadata(), &self.process.config.limits);
        let access = authorization_for_change(&request, deadline).await?;
        let v1::RecordBackupRequest { log_index, location } = request.into_inner();
        let recorded = self.group.administration.record_backup(&actor(&access), log_index, &location, deadline).await;
        recorded.map(Response::new).map_err(to_status)
    }

    async fn report_backup(
        &self,
        request: Request<v1::ReportBackupRequest>,
    ) -> Result<Response<v1::ReportBackupReply>, Status> {
        let deadline = deadline(request.metadata(), &self.process.config.limits);
        let access = authorization_for_change(&request, deadline).await?;
        let v1::ReportBackupRequest { log_index, location, has_lost_history } = request.into_inner();
        let administration = &self.group.administration;
        if has_lost_history {
            administration.record_lost_history(&actor(&access), &location, deadline).await.map_err(to_status)?;
            return Ok(Response::new(v1::ReportBackupReply {}));
        }
        self.group.backup_lag.note_report(&location, log_index);
        // Every node receives the report, and one audit record is enough.
        if self.group.leadership.borrow().is_here() {
            administration.monitor_backup(&actor(&access), log_index, &location, deadline).await.map_err(to_status)?;
        }
        Ok(Response::new(v1::ReportBackupReply {}))
    }

    async fn forget_backup(
        &self,
        request: Request<v1::ForgetBackupRequest>,
    ) -> Result<Response<v1::AuditRecord>, Status> {
        let deadline = deadline(request.metadata(), &self.process.config.limits);
        let access = authorization_for_change(&request, deadline).await?;
        let location = request.into_inner().location;
        let recorded = self.group.administration.forget_backup(&actor(&access), &location, deadline).await;
        recorded.map(Response::new).map_err(to_status)
    }
}

impl OperatorApi {
    /// Finds the leader for a call. Fails if no leader is known, or if the call would be forwarded a second time.
    fn route(&self, access: &Authorization) -> Result<Leader, CallError> {
        if let Some(peer) = access.forwarded_by() {
            // The peer is checked again, because it may have held back its message until after its removal.
            self.group.envelope_check.check_member(peer)?;
            // The peer may be lagging, and not know of the suspension yet.
            if self.group.state.read_suspension(|suspension| suspension.is_identity_suspended(access.name())) {
                return Err(identity_suspended(access.name()));
            }
        }
        match self.group.membership.route() {
            Route::Here => Ok(Leader::ThisNode),
            // A call is forwarded only once, or two nodes that disagree about the leader would pass it in a circle.
            Route::There(id, node) if access.forwarded_by().is_none() => {
                Ok(Leader::Peer(self.process.peers.link(id, &node, Purpose::Control)))
            }
            Route::There(..) => Err(CallError::unavailable(reason::NOT_LEADER, "the leader has changed; try again")),
            Route::Unknown if self.process.identity.cluster_id().is_none() => Err(CallError::precondition(
                reason::NOT_INITIALIZED,
                "this node is not in a cluster yet; create one (jangbu cluster init) or add the node to one",
            )),
            Route::Unknown => Err(CallError::unavailable(reason::NO_LEADER, "no leader is known")),
        }
    }

    /// Drains this node, or ends the drain; returns the leader. Waits for another leader, if this node led.
    async fn drained(&self, undrain: bool, deadline: Instant) -> Result<v1::DrainReply, CallError> {
        let mut leadership = self.group.membership.leadership.clone();
        let led = leadership.borrow().is_here();
        self.process.draining.send_replace(!undrain);
        if led && !undrain {
            // A task transfers the leadership, repeatedly if needed (`leadership/task.rs`).
            let elsewhere = leadership.wait_for(|now| now.leader_id().is_some() && !now.is_here());
            if !matches!(timeout_at(deadline, elsewhere).await, Ok(Ok(_))) {
                let message = "no other voter has taken over as leader yet; this node keeps trying while it is drained";
                return Err(CallError::unavailable(reason::LAGGING, message));
            }
        }
        let leader_id = leadership.borrow().leader_id().unwrap_or(0);
        Ok(v1::DrainReply { led, leader_id })
    }

    async fn audit_trail(&self, asked: v1::AuditRequest) -> Result<v1::AuditReply, CallError> {
        let limit = asked.limit as usize;
        if !(1..=RECORDS_MAX).contains(&limit) {
            return Err(Malformed::new("limit", format!("{limit} is not between 1 and {RECORDS_MAX}")).into());
        }
        check_has_state(&self.group.state)?;
        let (records, records_count, last_hash) = self.group.state.audit(asked.from_number.max(1), limit).await?;
        Ok(v1::AuditReply { records, records_count, last_hash: last_hash.to_vec().into() })
    }

    /// Recounts this replica's state, and returns the report as the caller may see it. Blocks on the disk.
    async fn verified(
        &self,
        caller: &Authorization,
        asked: v1::VerifyRequest,
        deadline: Instant,
    ) -> Result<v1::VerifyReply, CallError> {
        // A recount at a given index waits for that entry, and so for the state.
        if asked.log_index == 0 {
            check_has_state(&self.group.state)?;
        }
        let (report, scrubbed) = self.verifier.verify(caller, asked.log_index, asked.deep, deadline).await?;
        Ok(v1::VerifyReply {
            log_index: report.at.log_index,
            digest: digest_for(caller, report.at.digest),
            digest_recount: digest_for(caller, report.digest_recount),
            totals: report
                .totals
                .into_iter()
                .map(|(ledger, totals)| v1::LedgerTotals {
                    ledger,
                    debits_posted: totals.debits_posted.to_string(),
                    credits_posted: totals.credits_posted.to_string(),
                    debits_pending: totals.debits_pending.to_string(),
                    credits_pending: totals.credits_pending.to_string(),
                })
                .collect(),
            accounts_over_limit: report.accounts_over_limit,
            accounts_count: report.accounts_count,
            events_count: report.events_count,
            values_read_count: scrubbed.values_count,
            values_read_bytes: scrubbed.values_bytes,
        })
    }

    fn members(&self) -> v1::MembershipReply {
        let members = self.group.membership.members();
        v1::MembershipReply { members, cluster_id: self.cluster_id(), node_ids: Vec::new() }
    }

    fn cluster_id(&self) -> bytes::Bytes {
        self.process.identity.cluster_id().map(|id| id.to_vec()).unwrap_or_default().into()
    }
}

/// Returns a digest as the caller may see it. A tenant gets the digest's hash, which it can still compare between
/// replicas. A digest is a sum over the records of all ledgers, so the difference of two digests would confirm guesses
/// at another tenant's record.
fn digest_for(caller: &Authorization, digest: [u8; 16]) -> bytes::Bytes {
    match caller.ledgers() {
        None => digest.to_vec().into(),
        Some(_) => Sha256::digest(digest)[..digest.len()].to_vec().into(),
    }
}

/// Removes what a tenant must not see: the names of identities, which may be other tenants', and backup locations.
fn remove_names(status: &mut v1::StatusReply) {
    if let Some(suspension) = &mut status.suspension {
        suspension.allowed_writers.clear();
        suspension.suspended_identities.clear();
    }
    for lockout in &mut status.lockouts {
        lockout.identity.clear();
    }
    status.expiring_client_certificates.clear();
    for (backup, number) in status.continuous_backups.iter_mut().zip(1..) {
        backup.location = format!("location-{number}");
    }
    for old_cluster in status.pending_recovery.iter_mut().flat_map(|recovery| &mut recovery.old_clusters) {
        old_cluster.backup_location.clear();
    }
}

fn actor(caller: &Authorization) -> Actor {
    let address = caller.address().map(|address| address.to_string()).unwrap_or_default();
    Actor { name: caller.name().to_owned(), address, forwarded_by: caller.forwarded_by() }
}

/// Builds the request that forwards a call to the leader, with the envelope, the time left and the original caller.
fn forwarded<T>(access: &Authorization, leader: &Link, asked: T, deadline: Instant) -> Request<T> {
    let mut request = envelope::in_header(&leader.envelope(), asked);
    request.set_timeout(deadline.saturating_duration_since(Instant::now()));
    forward_for(access, &mut request);
    request
}
