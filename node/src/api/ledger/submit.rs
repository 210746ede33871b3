//! The `Submit` gRPC stream, which pipelines writes. A request holds packed 128-byte records or transaction steps.
//! Replies may arrive in any order, and are matched to requests by a tag.
//!
//! Invariants
//! * A window limits the requests in flight. While the window is full, the node stops reading, so HTTP/2 flow control
//!   blocks the sender.
//! * The number of transaction steps in flight has a separate limit, because their replies can be large. A step counts
//!   against that limit until its reply has been sent.
//! * A refused request leaves the stream open.
//! * The stream ends with an error if a message can't be decoded, or if the node stops. It also ends with an error if
//!   the node waits longer than `limits.client_stall_ms_max` for the client to begin or finish its next message.
//! * Before it sends that error, the node replies to every request that it has read. When the client receives the
//!   error, it therefore knows that its unanswered requests had no effect.
//!
//! Not here: batching (`group/write/batcher.rs`), and the encoding of errors in a stream (`proto::reason::failure`).

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, stream, stream::BoxStream};
use jangbu_proto::{
    convert,
    jangbu::v1::{self, submit_reply::Outcome},
    reason,
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tonic::{Code, Status, Streaming};

use super::{LedgerApi, StreamCaller, applied_at};
use crate::{
    api::status::to_status,
    auth::operations,
    error::{CallError, shutting_down},
    service::CallContext,
    telemetry::outcome_labels::WriteOutcome,
};

/// The most steps of a stream that are being booked, or whose replies wait to be sent. A step of a few bytes can have
/// a result of about 64 KiB in memory, so this bounds a stream's replies to about 64 MiB.
const STEPS_IN_FLIGHT_MAX: usize = 1_024;

type Reply = Result<v1::SubmitReply, Status>;

/// A reply that waits for HTTP/2 to accept it.
struct Outgoing {
    reply: Reply,
    /// The request's share of [`STEPS_IN_FLIGHT_MAX`].
    _steps_permit: Option<OwnedSemaphorePermit>,
}

/// Starts the task that serves one stream, and returns the stream of its replies.
pub(super) fn serve(
    api: LedgerApi,
    caller: StreamCaller,
    requests: Streaming<v1::SubmitRequest>,
) -> BoxStream<'static, Reply> {
    let window = api.process.config.limits.stream_window_max;
    // One slot per request in flight: a response never waits for space.
    let (replies, outgoing) = mpsc::channel(window);
    let tasks = api.process.clients.tracker.clone();
    let connection = caller.connection.clone();
    tasks.spawn(connection.metered(run(api, caller, requests, replies, window)));
    Box::pin(stream::unfold(outgoing, |mut outgoing| async { Some((outgoing.recv().await?.reply, outgoing)) }))
}

/// Answers up to `window` requests at a time, until the requests end, the client disconnects or the node stops.
async fn run(
    api: LedgerApi,
    caller: StreamCaller,
    requests: Streaming<v1::SubmitRequest>,
    replies: mpsc::Sender<Outgoing>,
    window: usize,
) {
    let closing = &api.process.clients.stop;
    let mut unreadable = None;
    let requests = requests
        .scan((), |(), request| match request {
            Ok(request) => std::future::ready(Some(request)),
            Err(status) => {
                // These codes stand for a request that is too large or malformed, and not for a lost connection.
                if matches!(status.code(), Code::OutOfRange | Code::InvalidArgument | Code::Internal) {
                    api.outcomes.count_write(WriteOutcome::Invalid);
                }
                unreadable = Some(status);
                std::future::ready(None)
            }
        })
        .take_until(closing.cancelled());
    let steps_in_flight = Arc::new(Semaphore::new(STEPS_IN_FLIGHT_MAX));
    let answering = requests.for_each_concurrent(window, |request| async {
        let steps_permit = reserve_steps(&steps_in_flight, &request).await;
        let reply = answer(&api, &caller, request).await;
        let _ = replies.send(Outgoing { reply: Ok(reply), _steps_permit: steps_permit }).await;
    });
    tokio::select! {
        biased;
        // As with a cancelled call, what isn't proposed yet never is. The client will retry with the same ids.
        () = replies.closed() => return,
        () = answering => {}
    }

    let status = match unreadable {
        Some(status) => status,
        None if closing.is_cancelled() => to_status(shutting_down()),
        None => return,
    };
    let _ = replies.send(Outgoing { reply: Err(status), _steps_permit: None }).await;
}

/// Waits until the stream has room for the steps of a request. A request of records doesn't wait.
async fn reserve_steps(in_flight: &Arc<Semaphore>, request: &v1::SubmitRequest) -> Option<OwnedSemaphorePermit> {
    // The codec has refused any request with more than 127 steps.
    let steps_count = request.steps.as_ref()?.steps.len() as u32;
    let permit = in_flight.clone().acquire_many_owned(steps_count).await;
    Some(permit.expect("the semaphore is never closed"))
}

async fn answer(api: &LedgerApi, caller: &StreamCaller, request: v1::SubmitRequest) -> v1::SubmitReply {
    let tag = request.tag;
    let result = if request.steps.is_some() {
        create_steps(api, caller, request).await
    } else {
        create_records(api, caller, request).await
    };
    let outcome = result.unwrap_or_else(|error| Outcome::Failure(reason::failure(&to_status(error))));
    v1::SubmitReply { tag, outcome: Some(outcome) }
}

async fn create_records(
    api: &LedgerApi,
    caller: &StreamCaller,
    mut request: v1::SubmitRequest,
) -> Result<Outcome, CallError> {
    // Admission counts records and text, and a slice would keep all of a message that is padded with unknown fields.
    request.records = Bytes::copy_from_slice(&request.records);
    request.texts = Bytes::copy_from_slice(&request.texts);
    let deadline_ms = request.deadline_ms;
    let work = async |call: CallContext| api.service.create(&call, convert::submitted(request)?).await;
    let created = api.answer_message(&operations::SUBMIT, caller, deadline_ms, work).await?;
    Ok(Outcome::Applied(convert::applied(applied_at(&created), &created.reply)))
}

/// Books the steps of a request. Metrics and traces record it under the name of the unary call.
async fn create_steps(
    api: &LedgerApi,
    caller: &StreamCaller,
    request: v1::SubmitRequest,
) -> Result<Outcome, CallError> {
    let deadline_ms = request.deadline_ms;
    let work = async |call: CallContext| api.create_steps(&call, convert::unpack_submitted_steps(request)?).await;
    let reply = api.answer_message(&operations::CREATE_TRANSACTION_STEPS, caller, deadline_ms, work).await?;
    Ok(Outcome::Steps(reply))
}
