//! Sends one attempt of a payment: on an open stream if calls follow each other closely, else as a unary call.
//!
//! Invariants
//! * Results and errors are the same either way.
//!
//! Not here: when a stream is open (`proto/transport/src/call_stream.rs`), retries (`retry`).

use std::sync::Arc;

use jangbu_ledger::Transfer;
use jangbu_proto::{
    Malformed,
    batch::EVENTS_MAX,
    convert,
    jangbu::v1::{self, submit_reply::Outcome},
    reason,
};
use tonic::{Response, Status};

use super::stub;
use crate::{Packed, attempts::TimeLimit, endpoints::Endpoint};

pub(super) async fn create_transfers(
    node: Arc<Endpoint>,
    limit: TimeLimit,
    transfers: &[Transfer],
) -> Result<Response<v1::CreateTransfersReply>, Status> {
    let mut call = node.submits.begin(|requests| {
        let mut stub = stub(&node);
        async move { stub.submit(requests).await }
    });
    // Only the error of a unary call names the field.
    let reply = match call.stream.as_mut().filter(|_| (1..=EVENTS_MAX).contains(&transfers.len())) {
        Some(stream) => {
            let (operation, deadline_ms) = (v1::Operation::CreateTransfers.into(), limit.deadline_ms());
            let Packed { records, texts } = Packed::of_transfers(transfers);
            let request = v1::SubmitRequest { tag: 0, operation, records, texts, deadline_ms };
            Response::new(created(stream.call(request).await?, transfers.len())?)
        }
        None => Box::pin(stub(&node).create_transfers(limit.request(convert::transfers_to_wire(transfers)))).await?,
    };
    call.succeeded();
    Ok(reply)
}

/// A reply that can't be decoded leaves the outcome unknown.
fn created(reply: v1::SubmitReply, events_count: usize) -> Result<v1::CreateTransfersReply, Status> {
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
