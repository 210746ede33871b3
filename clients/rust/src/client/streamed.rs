//! Sends one attempt of a write: on an open stream if calls follow each other closely, else as a unary call.
//!
//! Invariants
//! * Results and errors are the same either way.
//!
//! Not here: when a stream is open (`lib/transport/src/call_stream.rs`), retries (`retry`).

use std::sync::Arc;

use jangbu_ledger::Transfer;
use jangbu_proto::{
    Malformed,
    batch::{EVENTS_MAX, Packed},
    convert,
    jangbu::v1::{self, submit_reply::Outcome},
    reason,
};
use tonic::{Response, Status};

use super::{OutgoingStep, stub};
use crate::{attempts::TimeLimit, endpoints::Endpoint, headers::Headers, retry::is_credential_refused};

/// Sends `transfers` to `node` once: on the node's `Submit` stream if that is available, otherwise as a unary call.
pub(super) async fn create_transfers(
    node: Arc<Endpoint>,
    limit: TimeLimit,
    headers: &Headers,
    transfers: &[Transfer],
) -> Result<Response<v1::CreateTransfersReply>, Status> {
    let node: &Endpoint = &node;
    let encode = || {
        let operation = v1::Operation::CreateTransfers.into();
        let Packed { records, texts } = Packed::of_transfers(transfers);
        v1::SubmitRequest { tag: 0, operation, records, texts, deadline_ms: limit.deadline_ms(), steps: None }
    };
    let decode = |outcome: Option<Outcome>| decode_transfers_reply(outcome, transfers.len());
    let send_unary = move || {
        let request = headers.add_to(limit.request(convert::transfers_to_wire(transfers)));
        let mut stub = stub(node);
        async move { stub.create_transfers(request).await }
    };
    // A request of an invalid size is sent as a unary call, because only the error of a unary call names the field.
    let has_valid_size = (1..=EVENTS_MAX).contains(&transfers.len());
    send(node, has_valid_size && headers.is_empty(), encode, decode, send_unary).await
}

/// Sends `steps` to `node` once: on the node's `Submit` stream if that is available, otherwise as a unary call.
pub(super) async fn create_steps<S: OutgoingStep>(
    node: Arc<Endpoint>,
    limit: TimeLimit,
    headers: &Headers,
    steps: &[S],
) -> Result<Response<v1::CreateTransactionStepsReply>, Status> {
    let node: &Endpoint = &node;
    let encode = || v1::SubmitRequest {
        steps: Some(steps_to_wire(steps)),
        deadline_ms: limit.deadline_ms(),
        ..v1::SubmitRequest::default()
    };
    let decode = |outcome: Option<Outcome>| match outcome {
        Some(Outcome::Steps(reply)) => Ok(reply),
        _ => Err(Malformed::new("steps", "is missing")),
    };
    let send_unary = move || {
        let request = headers.add_to(limit.request(steps_to_wire(steps)));
        let mut stub = stub(node);
        async move { stub.create_transaction_steps(request).await }
    };
    send(node, headers.is_empty(), encode, decode, send_unary).await
}

fn steps_to_wire<S: OutgoingStep>(steps: &[S]) -> v1::CreateTransactionStepsRequest {
    v1::CreateTransactionStepsRequest { steps: steps.iter().map(S::to_wire).collect() }
}

/// Sends a request on the node's stream, or else with `send_unary`. A request with headers doesn't fit the stream.
///
/// `encode` builds the stream's message, and `decode` converts its outcome to the reply of a unary call.
async fn send<R, F>(
    node: &Endpoint,
    fits_stream: bool,
    encode: impl FnOnce() -> v1::SubmitRequest,
    decode: impl FnOnce(Option<Outcome>) -> Result<R, Malformed>,
    send_unary: impl FnOnce() -> F,
) -> Result<Response<R>, Status>
where
    F: Future<Output = Result<Response<R>, Status>>,
{
    let mut call = node.submits.begin(|requests| {
        let mut stub = stub(node);
        async move { stub.submit(requests).await }
    });

    if let Some(stream) = call.stream.as_mut()
        && fits_stream
    {
        let reply = stream.call(encode()).await.and_then(|reply| match reply.outcome {
            Some(Outcome::Failure(failure)) => Err(reason::status_of_failure(&failure)),
            // A reply that can't be decoded leaves the outcome unknown.
            outcome => decode(outcome).map_err(|malformed| Status::internal(malformed.to_string())),
        });
        match reply {
            Ok(reply) => {
                call.succeeded();
                return Ok(Response::new(reply));
            }
            // A stream keeps the token with which it was opened. The unary call sends the current token.
            Err(status) if is_credential_refused(&status) => call.stream = None,
            Err(status) => return Err(status),
        }
    }

    let reply = Box::pin(send_unary()).await?;
    call.succeeded();
    Ok(reply)
}

fn decode_transfers_reply(
    outcome: Option<Outcome>,
    events_count: usize,
) -> Result<v1::CreateTransfersReply, Malformed> {
    let Some(Outcome::Applied(applied)) = outcome else { return Err(Malformed::new("applied", "is missing")) };
    let (at, reply) = convert::view_of_applied(&applied, events_count)?;
    Ok(convert::create_transfers_reply(at, &reply))
}

#[cfg(test)]
mod tests;
