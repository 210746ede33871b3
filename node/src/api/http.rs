//! The HTTP/JSON API for clients: authorizes each request, reads its body, runs its operation and records metrics.
//!
//! A request is routed, authorized and checked against the node's capacity, based on its headers alone. The node then
//! reads the body and runs the operation. The response is the result in JSON, or an error in the problem details format
//! (RFC 9457).
//!
//! Invariants
//! * If a request is refused because of its headers or a full queue, its body is neither buffered nor parsed.
//! * Every error response has a `reason`, and says whether the request may have taken effect.
//! * If a request's path contains the id of a record or a transaction, an error response includes that id.
//! * A response echoes the request's `jangbu-request-id` header.
//!
//! Not here: connections and their limits (`transport`), what the operations do (`service.rs`), what a caller may do
//! (`authorization.rs`).

#[cfg(test)]
mod document_tests;
pub mod operations;
pub mod parameters;
pub mod problem;
pub mod routes;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use http::{
    HeaderMap, HeaderValue, Request, Response, StatusCode, Version,
    header::{CONTENT_ENCODING, CONTENT_TYPE},
    request::Parts,
};
use jangbu_proto::{Malformed, json::parse_id};
use jangbu_transport::{ConnectionGate, ConnectionInfo, Handler, RequestBody};
use tokio::time::Instant;

use self::{
    operations::{
        Call,
        transactions::{LedgerPath, name_in_path},
    },
    parameters::Parameters,
    problem::Problem,
    routes::Matched,
};
use super::{client_gate::ClientGate, deadline_within, handshake_gate::handshake_gate, status::span_error};
use crate::{
    auth::{
        authorization::Authorization,
        operations::{Endpoint, Operation},
    },
    error::CallError,
    group::outcomes::TrackedCall,
    limits::concurrency::ClientPort,
    process::Process,
    service::{CallContext, LedgerService},
};

/// When a client with too many unread responses may try again.
const UNREAD_RETRY: Duration = Duration::from_millis(500);

/// The header by which a client tells the response to its request from that to another.
const REQUEST_ID: &str = "jangbu-request-id";
/// The longest request id, which is enough for a UUID with a prefix.
const REQUEST_ID_BYTES_MAX: usize = 64;

pub struct HttpApi {
    pub process: Arc<Process>,
    pub service: LedgerService,
    pub gate: Arc<ClientGate>,
}

/// A request whose URL and headers have passed all checks.
struct Accepted {
    operation: &'static Operation,
    endpoint: Endpoint,
    caller: Authorization,
    tracked: TrackedCall,
    id: u128,
    path: LedgerPath,
    parameters: Parameters,
    deadline: Instant,
}

impl Handler for HttpApi {
    fn answer(self: Arc<Self>, request: Request<RequestBody>) -> BoxFuture<'static, Response<Bytes>> {
        async move {
            let (head, body) = request.into_parts();
            let mut response = match self.respond(&head, body).await {
                Ok(response) => response,
                Err(problem) => with_id_in_path(problem, &head).into_response(),
            };
            if let Ok(Some(id)) = request_id(&head.headers) {
                // A clone would keep the request's buffer for as long as the response is unread.
                let copy = HeaderValue::from_bytes(id.as_bytes()).expect("it is a header's value");
                response.headers_mut().insert(REQUEST_ID, copy);
            }
            response
        }
        .boxed()
    }

    fn connection_gate(&self) -> Option<Arc<dyn ConnectionGate>> {
        handshake_gate(&self.process, ClientPort::Http)
    }
}

impl HttpApi {
    /// Checks a request's head, reads its body, and runs its operation with metrics and a trace.
    #[expect(clippy::result_large_err, reason = "the only caller turns the problem into a response immediately")]
    async fn respond(&self, head: &Parts, body: RequestBody) -> Result<Response<Bytes>, Problem> {
        let Accepted { operation, endpoint, caller, tracked, id, path, parameters, deadline } = match self.accept(head)
        {
            Ok(accepted) => accepted,
            Err(refusal) => {
                body.discard().await;
                return Err(*refusal);
            }
        };
        let body = if endpoint.has_body() {
            body.read(self.process.config.limits.message_bytes_max).await?
        } else {
            drop(body);
            Bytes::new()
        };
        if endpoint.is_body_optional() && !body.is_empty() {
            check_type(&head.headers).map_err(unsupported_type)?;
        }

        let traces = &self.process.environment.traces;
        let span = traces.call(operation.metric, &traces.parent(&head.headers));
        let measured = self.process.metrics.call(operation.metric, span);
        tracked.begin();
        let context = CallContext {
            caller,
            deadline,
            trace: measured.trace(),
            tracked: tracked.clone(),
            waits_for_capacity: head.version < Version::HTTP_2,
        };
        let call = Call { endpoint, context, id, path, parameters, body };
        let answer = operations::answer(&self.service, call).await;
        measured.end(&answer, span_error);
        tracked.end(&answer);
        Ok(answer?)
    }

    /// Runs every check that needs only the URL and the headers. The refusal is boxed because it is large.
    fn accept(&self, head: &Parts) -> Result<Accepted, Box<Problem>> {
        let arrived_at = Instant::now();
        let Matched { operation, endpoint, placeholders } =
            routes::find(head.method.as_str(), head.uri.path()).map_err(Problem::from)?;
        let client = head.extensions.get::<ConnectionInfo>().cloned().unwrap_or_default();
        let caller = self.authorize(&client, operation, &head.headers).map_err(Problem::from)?;
        let tracked = self.gate.outcomes.track(&caller, !operation.is_read());
        let id = placeholders.id.map(parse_id).transpose();
        let id = id.map_err(|reason| Problem::from(Malformed::new("id", reason)))?;
        let path = LedgerPath::parse(&placeholders).map_err(Problem::from)?;
        request_id(&head.headers).map_err(Problem::from)?;
        let mut parameters = Parameters::of(&head.uri).map_err(Problem::from)?;
        let timeout = parameters.duration("timeout").map_err(Problem::from)?;
        let deadline = deadline_within(arrived_at, timeout, &self.process.config.limits);
        if endpoint.has_body() && !endpoint.is_body_optional() {
            check_type(&head.headers).map_err(unsupported_type)?;
        }
        if endpoint.is_write()
            && let Err(error) = self.service.check_capacity()
        {
            tracked.fail(&error);
            return Err(Problem::from(error).into());
        }
        Ok(Accepted { operation, endpoint, caller, tracked, id: id.unwrap_or_default(), path, parameters, deadline })
    }

    fn authorize(
        &self,
        client: &ConnectionInfo,
        operation: &Operation,
        headers: &HeaderMap,
    ) -> Result<Authorization, CallError> {
        if client.has_too_many_unread_responses() {
            let what = "too many unread responses on this connection: read them before sending more requests";
            return Err(CallError::Overloaded { what, retry_after: UNREAD_RETRY });
        }
        self.gate.admit(client, operation.grpc_path, headers)
    }
}

fn request_id(headers: &HeaderMap) -> Result<Option<&HeaderValue>, Malformed> {
    match headers.get(REQUEST_ID) {
        Some(id) if id.len() > REQUEST_ID_BYTES_MAX => {
            Err(Malformed::new(REQUEST_ID, format!("must not be longer than {REQUEST_ID_BYTES_MAX} bytes")))
        }
        id => Ok(id),
    }
}

/// Adds the id in a request's path to its problem, if the request has a route and the id is valid.
fn with_id_in_path(problem: Problem, head: &Parts) -> Problem {
    let Ok(Matched { placeholders, .. }) = routes::find(head.method.as_str(), head.uri.path()) else { return problem };
    if let Some(Ok(id)) = placeholders.id.map(parse_id) {
        return problem.about(id);
    }
    match placeholders.transaction_id.map(|segment| name_in_path("transaction_id", segment)) {
        Some(Ok(transaction_id)) => problem.about_transaction(&transaction_id),
        _ => problem,
    }
}

fn unsupported_type(refusal: Malformed) -> Problem {
    Problem::malformed(StatusCode::UNSUPPORTED_MEDIA_TYPE, refusal)
}

/// Refuses a body that isn't declared as uncompressed JSON.
///
/// This also prevents cross-site request forgery with a browser's client certificate: a browser sends JSON to another
/// site only if that site allows it, and a node doesn't. The same holds for any PUT, so a void needs no body.
fn check_type(headers: &HeaderMap) -> Result<(), Malformed> {
    if headers.get_all(CONTENT_ENCODING).iter().any(|coding| !coding.as_bytes().eq_ignore_ascii_case(b"identity")) {
        return Err(Malformed::new("content-encoding", "is not supported: send the body uncompressed"));
    }
    let content_type = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let media_type = content_type.split(';').next().unwrap_or_default().trim();
    if !media_type.eq_ignore_ascii_case("application/json") {
        return Err(Malformed::new("content-type", "must be application/json"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_json_is_accepted_as_json() {
        let check = |value: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(CONTENT_TYPE, value.parse().expect("a header"));
            check_type(&headers)
        };
        assert!(check("application/json").is_ok() && check("Application/JSON; charset=utf-8").is_ok());
        assert!(check("text/plain").is_err() && check("application/x-www-form-urlencoded").is_err());
        assert!(check("text/plain; application/json").is_err() && check_type(&HeaderMap::new()).is_err());
    }
}
