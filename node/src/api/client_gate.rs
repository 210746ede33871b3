//! Checks the headers of a client's gRPC or HTTP call: the credential, the rate limit and the cluster id. Records each
//! refusal in the client outcome statistics (`outcomes.rs`).
//!
//! Not here: the checks themselves (`authorization.rs`, `cluster_check.rs`).

use std::sync::Arc;

use http::{Extensions, HeaderMap};
use jangbu_proto::{CLIENT_API_DESCRIPTORS, reason};
use jangbu_transport::{Authorizer, CallKind, ConnectionInfo, Messages};
use tonic::Status;

use super::{
    SMALL_MESSAGE_BYTES_MAX,
    authentication::bearer_token,
    cluster_check::{asks_for_cluster_id, check_cluster},
    status::to_status,
};
use crate::{
    auth::{
        authorization::{Authorization, ClientAuthorizer},
        operations::{self, is_write},
    },
    error::CallError,
    group::outcomes::Outcomes,
    peers::identity::Identity,
    telemetry::outcome_labels::{Rejection, WriteOutcome},
};

const LEDGER_CALLS: &str = "/jangbu.v1.Ledger/";
const REFLECTION: &str = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";

pub struct ClientGate {
    pub authorizer: ClientAuthorizer,
    pub identity: Arc<Identity>,
    pub outcomes: Arc<Outcomes>,
}

impl ClientGate {
    /// Accepts or refuses a call of the RPC at `path`.
    pub fn admit(&self, client: &ConnectionInfo, path: &str, headers: &HeaderMap) -> Result<Authorization, CallError> {
        let authorized = self.authorizer.authorize(client, path, || bearer_token(headers));
        let caller = authorized.inspect_err(|error| self.note_unauthorized(client, path, headers, error))?;
        if let Some(certificate) = client.certificate() {
            self.outcomes.note_certificate(certificate);
        }

        let checked = caller.count_call().and_then(|()| check_cluster(headers, self.identity.cluster_id()));
        match &checked {
            Ok(()) => {}
            // This error is how a client learns the cluster's id.
            Err(CallError::WrongCluster { .. }) if asks_for_cluster_id(headers) => {}
            Err(error) => self.outcomes.track(&caller, is_write(path)).fail(error),
        }
        checked.map(|()| caller)
    }

    fn note_unauthorized(&self, client: &ConnectionInfo, path: &str, headers: &HeaderMap, error: &CallError) {
        if let CallError::Unavailable { reason: reason::SUSPENDED | reason::READ_REPLICA, .. } = error {
            return;
        }
        let token = bearer_token(headers).ok().flatten();
        let claimed_name = self.authorizer.claimed_name(client, token.as_ref());
        let rejection = match claimed_name {
            None if token.is_none() => Rejection::Missing,
            // The other errors ask for a retry, because this node can't verify the token yet.
            _ => Rejection::of(error).unwrap_or(Rejection::InvalidToken),
        };
        // A writer's credential isn't meant for the operator's calls, so their refusal shows no fault.
        let counted_name = if path.starts_with(LEDGER_CALLS) { claimed_name.as_deref() } else { None };
        self.outcomes.note_rejected_credential(counted_name, rejection);
        if rejection == Rejection::NotPermitted && is_write(path) {
            self.outcomes.count_write(WriteOutcome::Denied);
        }
    }
}

impl Authorizer for ClientGate {
    fn authorize(
        &self,
        client: &ConnectionInfo,
        path: &str,
        headers: &HeaderMap,
        extensions: &mut Extensions,
    ) -> Result<(), Status> {
        let caller = self.admit(client, path, headers).map_err(to_status)?;
        // Each request of a stream is tracked separately.
        if path != operations::SUBMIT.grpc_path {
            extensions.insert(self.outcomes.track(&caller, is_write(path)));
        }
        extensions.insert(caller);
        Ok(())
    }

    fn call_kind(&self, path: &str) -> CallKind {
        let messages = match path {
            "/jangbu.v1.Ledger/Submit" | "/jangbu.v1.Ledger/BatchGetAccountTransfers" | REFLECTION => Messages::Stream,
            // A backup stores one file before it asks for the next (`backup.rs`).
            "/cluster.v1.Operator/ReadSnapshot" => Messages::UntimedStream,
            _ => Messages::Unary,
        };
        // Reflection's task keeps a request and two replies, each of which has a file's descriptor and quotes the
        // request twice.
        let reflection_bytes = 2 * CLIENT_API_DESCRIPTORS.len() + 8 * SMALL_MESSAGE_BYTES_MAX;
        let unmetered_bytes = if path == REFLECTION { reflection_bytes } else { 0 };
        CallKind { messages, is_auxiliary: path.starts_with("/grpc."), unmetered_bytes }
    }
}
