//! Sends concurrent reads of account histories as one request of `BatchGetAccountTransfers`.
//!
//! Invariants
//! * A filter that a node would refuse in a batch is sent alone, so it can't fail other calls.
//!
//! Not here: the queue (`batching`), when a stream is open (`lib/transport/src/call_stream.rs`).

use std::sync::Arc;

use futures_util::stream;
use jangbu_ledger::{AccountFilter, Transfer};
use jangbu_proto::{
    Malformed, convert,
    jangbu::v1::{BatchGetAccountTransfersReply as BatchReply, BatchGetAccountTransfersRequest as BatchRequest},
};
use tonic::{Request, Response, Status};

use super::{batching::Item, stub};
use crate::{
    Client, ClientError, Page, Read,
    attempts::{Kind, TimeLimit},
    endpoints::Endpoint,
    headers::Headers,
    retry::is_credential_refused,
};

/// One page for each filter of a request.
type Histories = Read<Vec<Page<Transfer>>>;

impl Item for AccountFilter {
    type Reply = Histories;

    const CALLS_MAX: usize = convert::BATCH_FILTERS_MAX;

    fn id(&self) -> Option<u128> {
        None
    }

    fn can_be_batched(filters: &[Self]) -> bool {
        filters.iter().all(|filter| convert::check_batch_filter(filter).is_ok())
    }

    fn send(client: &Client, _: Kind, filters: &[Self]) -> impl Future<Output = Result<Histories, ClientError>> + Send {
        client.read_histories_now(filters)
    }

    fn split_off(reply: &mut Self::Reply, filters: &[Self]) -> Self::Reply {
        let start = reply.value.len() - filters.len();
        Read { at: reply.at, value: reply.value.split_off(start) }
    }
}

impl Client {
    /// Reads a page for each filter with one request, and its retries.
    async fn read_histories_now(&self, filters: &[AccountFilter]) -> Result<Histories, ClientError> {
        if let [filter] = filters {
            // The unary call accepts every filter, and is the cheapest for an overloaded node to refuse.
            let Read { at, value: page } = self.get_account_transfers_now(filter).await?;
            return Ok(Read { at, value: vec![page] });
        }

        let send = |node: Arc<Endpoint>, limit: TimeLimit, read| {
            let filters = filters.iter().map(convert::account_filter_to_wire).collect();
            let request = BatchRequest { filters, read, deadline_ms: limit.deadline_ms() };
            send_batch(node, self.headers.clone(), request)
        };
        let decode = |reply: BatchReply| (reply.read_at, decode_pages(&reply, filters.len()));
        self.read("BatchGetAccountTransfers", send, decode).await
    }
}

/// Sends a batch to `node` once: on the node's open stream if that is available, otherwise on a stream of its own.
async fn send_batch(
    node: Arc<Endpoint>,
    headers: Headers,
    request: BatchRequest,
) -> Result<Response<BatchReply>, Status> {
    let mut call = node.histories.begin(|requests| {
        let mut stub = stub(&node);
        async move { stub.batch_get_account_transfers(requests).await }
    });

    // A message of an open stream can't have headers.
    if let Some(stream) = call.stream.as_mut()
        && headers.is_empty()
    {
        match stream.call(request.clone()).await {
            Ok(reply) => {
                call.succeeded();
                return Ok(Response::new(reply));
            }
            // A stream keeps the token with which it was opened. A new stream sends the current token.
            Err(status) if is_credential_refused(&status) => call.stream = None,
            Err(status) => return Err(status),
        }
    }

    // The future is boxed, so that the usual attempt doesn't carry its state.
    let reply = Box::pin(send_on_new_stream(&node, &headers, request)).await?;
    call.succeeded();
    Ok(Response::new(reply))
}

/// Sends a batch as the only request of a stream, which costs about as much as a unary call.
async fn send_on_new_stream(node: &Endpoint, headers: &Headers, request: BatchRequest) -> Result<BatchReply, Status> {
    let requests = headers.add_to(Request::new(stream::iter([request])));
    let mut replies = stub(node).batch_get_account_transfers(requests).await?.into_inner();
    let reply = replies.message().await?;
    // Dropping a stream before its end resets it, and HTTP/2 closes a connection after many resets.
    let _ = replies.message().await;
    reply.ok_or_else(|| Status::unavailable("the stream was closed without a reply"))
}

fn decode_pages(reply: &BatchReply, filters_count: usize) -> Result<Vec<Page<Transfer>>, Malformed> {
    if reply.pages.len() != filters_count {
        return Err(Malformed::new("pages", "must contain one page for each filter"));
    }
    let mut pages = Vec::with_capacity(filters_count);
    for (index, page) in reply.pages.iter().enumerate() {
        let items = convert::unpack_page(page).map_err(|malformed| malformed.within(&format!("pages[{index}]")))?;
        pages.push(Page { items, scanned_to: page.scanned_to });
    }
    Ok(pages)
}

#[cfg(test)]
mod tests;
