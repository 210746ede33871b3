//! Sends one attempt of a payment: on an open stream if calls follow each other closely, else as a unary call.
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

use super::stub;
use crate::{attempts::TimeLimit, endpoints::Endpoint, headers::Headers, retry::is_credential_refused};

/// Sends `transfers` to `node` once: on the node's `Submit` stream if that is available, otherwise as a unary call.
pub(super) async fn create_transfers(
    node: Arc<Endpoint>,
    limit: TimeLimit,
    headers: &Headers,
    transfers: &[Transfer],
) -> Result<Response<v1::CreateTransfersReply>, Status> {
    let mut call = node.submits.begin(|requests| {
        let mut stub = stub(&node);
        async move { stub.submit(requests).await }
    });

    // A request of an invalid size is sent as a unary call, because only the error of a unary call names the field.
    let has_valid_size = (1..=EVENTS_MAX).contains(&transfers.len());
    // A message of a stream can't have headers.
    let fits_stream = has_valid_size && headers.is_empty();
    if let Some(stream) = call.stream.as_mut()
        && fits_stream
    {
        let operation = v1::Operation::CreateTransfers.into();
        let deadline_ms = limit.deadline_ms();
        let Packed { records, texts } = Packed::of_transfers(transfers);
        let request = v1::SubmitRequest { tag: 0, operation, records, texts, deadline_ms };
        match stream.call(request).await.and_then(|reply| decode_reply(reply, transfers.len())) {
            Ok(reply) => {
                call.succeeded();
                return Ok(Response::new(reply));
            }
            // A stream keeps the token with which it was opened. The unary call sends the current token.
            Err(status) if is_credential_refused(&status) => call.stream = None,
            Err(status) => return Err(status),
        }
    }

    let request = headers.add_to(limit.request(convert::transfers_to_wire(transfers)));
    let reply = Box::pin(stub(&node).create_transfers(request)).await?;
    call.succeeded();
    Ok(reply)
}

/// Converts a stream's reply to that of a unary call. A reply that can't be decoded leaves the outcome unknown.
fn decode_reply(reply: v1::SubmitReply, events_count: usize) -> Result<v1::CreateTransfersReply, Status> {
    let applied = match reply.outcome {
        Some(Outcome::Applied(applied)) => convert::view_of_applied(&applied, events_count),
        Some(Outcome::Failure(failure)) => return Err(reason::status_of_failure(&failure)),
        None => Err(Malformed::new("outcome", "is missing")),
    };
    let (at, reply) = applied.map_err(|malformed| Status::internal(malformed.to_string()))?;
    Ok(convert::create_transfers_reply(at, &reply))
}

#[cfg(test)]
mod tests;
