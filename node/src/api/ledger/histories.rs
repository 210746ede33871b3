//! The `BatchGetAccountTransfers` stream: serves one batch of history reads at a time.
//!
//! The work runs in the task that writes the response. So the next request is read only when HTTP/2 can accept its
//! reply, and a read is cancelled when its client disconnects.
//!
//! Invariants
//! * Each request is authorized and admitted like a unary call.
//! * The stream ends with the first error, or when the node stops.

use futures_util::stream::{self, BoxStream};
use jangbu_proto::{
    convert,
    jangbu::v1::{BatchGetAccountTransfersReply as BatchReply, BatchGetAccountTransfersRequest as BatchRequest},
};
use tonic::{Status, Streaming};

use super::{LedgerApi, StreamCaller};
use crate::{
    api::status::to_status,
    error::{CallError, shutting_down},
    operations,
    service::{CallContext, LedgerService},
};

struct StreamState {
    api: LedgerApi,
    caller: StreamCaller,
    requests: Streaming<BatchRequest>,
}

/// Returns the stream of the replies to `requests`.
pub(super) fn serve(
    api: LedgerApi,
    caller: StreamCaller,
    requests: Streaming<BatchRequest>,
) -> BoxStream<'static, Result<BatchReply, Status>> {
    Box::pin(stream::try_unfold(StreamState { api, caller, requests }, next_reply))
}

/// Waits for the next request, and serves it. Returns `None` when the client has ended the stream.
async fn next_reply(mut state: StreamState) -> Result<Option<(BatchReply, StreamState)>, Status> {
    let request = tokio::select! {
        biased;
        () = state.api.process.clients.stop.cancelled() => return Err(to_status(shutting_down())),
        request = state.requests.message() => request?,
    };
    let Some(request) = request else { return Ok(None) };
    let reply = answer(&state.api, &state.caller, request).await.map_err(to_status)?;
    Ok(Some((reply, state)))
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
