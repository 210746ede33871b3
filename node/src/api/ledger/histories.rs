//! The packed stream of queries (`Histories`): `GetAccountTransfers`, request after request, without the cost of a call for each.
//!
//! Not here: the queries (`service.rs`), when a client opens such a stream (`transport/src/call_stream.rs`).

use std::sync::Arc;

use futures_util::{StreamExt, stream::BoxStream};
use jangbu_proto::{convert, jangbu::v1};
use tonic::{Status, Streaming};

use super::{LedgerApi, StreamCaller};
use crate::{api::status::to_status, service::CallContext};

/// Ends with the first error, or when the node stops.
pub(super) fn serve(
    api: LedgerApi,
    caller: StreamCaller,
    requests: Streaming<v1::HistoriesRequest>,
) -> BoxStream<'static, Result<v1::HistoriesReply, Status>> {
    let requests = requests.take_until(api.process.clients.stop.clone().cancelled_owned());
    let shared = Arc::new((api, caller));
    Box::pin(requests.then(move |request| {
        let shared = shared.clone();
        async move { answer(&shared.0, &shared.1, request?).await }
    }))
}

async fn answer(
    api: &LedgerApi,
    caller: &StreamCaller,
    request: v1::HistoriesRequest,
) -> Result<v1::HistoriesReply, Status> {
    let query = request.query.unwrap_or_default();
    let work = async |call: CallContext| {
        let (filters, consistency) = (convert::account_filters(&query)?, convert::consistency(query.read.as_ref())?);
        api.service.get_account_transfers(&call, consistency, &filters).await
    };
    let pages = api.answer_message("get_account_transfers", caller, request.deadline_ms, work).await;
    let pages = pages.map_err(to_status)?.into_iter();
    let pages = pages.map(|(at, page)| convert::packed_transfers(at.into(), &page.items, page.scanned_to));
    Ok(v1::HistoriesReply { pages: pages.collect() })
}
