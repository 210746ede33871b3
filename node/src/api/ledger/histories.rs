//! The `BatchGetAccountTransfers` gRPC stream, which reads the histories of several accounts per request, one request
//! at a time.
//!
//! Each stream runs in its own task. If a read ran in the task that writes the response, it would stall whenever the
//! client's HTTP/2 window is full, and would count against the limit on concurrent queries indefinitely.
//!
//! Invariants
//! * Each request is authorized and admitted like a unary call.
//! * The node starts a request only when the stream's reply queue has room for the reply, so a running read never waits
//!   for the client.
//! * The stream ends at the first error, or when the node stops. A read is cancelled when its client disconnects.

use futures_util::stream::{self, BoxStream};
use jangbu_proto::{
    convert,
    jangbu::v1::{BatchGetAccountTransfersReply as BatchReply, BatchGetAccountTransfersRequest as BatchRequest},
};
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

use super::{LedgerApi, StreamCaller};
use crate::{
    api::status::to_status,
    auth::operations,
    error::{CallError, shutting_down},
    service::{CallContext, LedgerService},
};

type Reply = Result<BatchReply, Status>;

/// Starts the task that serves one stream, and returns the stream of its replies.
pub(super) fn serve(
    api: LedgerApi,
    caller: StreamCaller,
    requests: Streaming<BatchRequest>,
) -> BoxStream<'static, Reply> {
    let (replies, outgoing) = mpsc::channel(1);
    let tasks = api.process.clients.tracker.clone();
    let connection = caller.connection.clone();
    tasks.spawn(connection.metered(run(api, caller, requests, replies)));
    Box::pin(stream::unfold(outgoing, |mut outgoing| async { Some((outgoing.recv().await?, outgoing)) }))
}

/// Serves requests until they end, one of them fails, or the client disconnects.
async fn run(
    api: LedgerApi,
    caller: StreamCaller,
    mut requests: Streaming<BatchRequest>,
    replies: mpsc::Sender<Reply>,
) {
    while let Ok(slot) = replies.reserve().await {
        let next = tokio::select! {
            biased;
            () = replies.closed() => return,
            next = next_reply(&api, &caller, &mut requests) => next,
        };
        match next {
            Ok(Some(reply)) => slot.send(Ok(reply)),
            Ok(None) => return,
            Err(status) => return slot.send(Err(status)),
        }
    }
}

/// Waits for the next request, and serves it. Returns `None` when the client has ended the stream.
async fn next_reply(
    api: &LedgerApi,
    caller: &StreamCaller,
    requests: &mut Streaming<BatchRequest>,
) -> Result<Option<BatchReply>, Status> {
    let request = tokio::select! {
        biased;
        () = api.process.clients.stop.cancelled() => return Err(to_status(shutting_down())),
        request = requests.message() => request?,
    };
    let Some(request) = request else { return Ok(None) };
    let reply = answer(api, caller, request).await.map_err(to_status)?;
    Ok(Some(reply))
}

async fn answer(api: &LedgerApi, caller: &StreamCaller, request: BatchRequest) -> Result<BatchReply, CallError> {
    let deadline_ms = request.deadline_ms;
    let work = async |call: CallContext| read(&api.service, &call, request).await;
    api.answer_message(&operations::BATCH_GET_ACCOUNT_TRANSFERS, caller, deadline_ms, work).await
}

async fn read(service: &LedgerService, call: &CallContext, request: BatchRequest) -> Result<BatchReply, CallError> {
    let filters = convert::batch_filters(&request.filters)?;
    let consistency = convert::consistency(request.read.as_ref())?;
    let (at, pages) = service.batch_get_account_transfers(call, consistency, filters).await?;
    let pages = pages.iter().map(|page| convert::pack_page(&page.items, page.scanned_to)).collect();
    Ok(BatchReply { read_at: Some(at.into()), pages })
}
