//! The `Histories` stream: `GetAccountTransfers`, request after request, with replies of packed (128-byte) records.
//!
//! Not here: the queries (`service.rs`), when a client opens such a stream (`proto/transport/src/call_stream.rs`).

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt, stream::BoxStream};
use jangbu_proto::{convert, jangbu::v1};
use tokio::time::timeout;
use tonic::{Status, Streaming};

use super::{LedgerApi, StreamCaller};
use crate::{api::status::to_status, service::CallContext};

/// A stream keeps the buffers of its largest messages until it ends.
const AGE_MAX: Duration = Duration::from_secs(5);

/// Ends with the first error, when it is old, or when the node stops.
pub(super) fn serve(
    api: LedgerApi,
    caller: StreamCaller,
    requests: Streaming<v1::HistoriesRequest>,
) -> BoxStream<'static, Result<v1::HistoriesReply, Status>> {
    let requests = requests.take_until(timeout(AGE_MAX, api.process.clients.stop.clone().cancelled_owned()));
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
