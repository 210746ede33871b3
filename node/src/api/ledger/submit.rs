//! The packed stream (`Submit`): several requests in flight, each answered by its tag, in any order.
//!
//! Invariants
//! * A window bounds the requests in flight; while it is full nothing more is read, so HTTP/2's flow control stops the sender.
//! * A refused request leaves the stream open. A message that can't be decoded ends it with the reason, after all requests
//!   before it have been answered.
//!
//! Not here: batching (`group/write/batcher.rs`), how a stream carries a failure (`proto::reason::failure`).

use std::time::Duration;

use futures_util::{StreamExt, stream, stream::BoxStream};
use jangbu_proto::{
    convert,
    jangbu::v1::{self, submit_reply::Outcome},
    reason,
};
use tokio::{sync::mpsc, time::Instant};
use tonic::{Status, Streaming};

use super::{LedgerApi, applied_at};
use crate::{
    api::status::{span_error, to_status},
    authorization::Authorization,
    config::Limits,
    error::CallError,
    service::CallContext,
    traces::Parent,
};

type Reply = Result<v1::SubmitReply, Status>;

pub(super) fn serve(
    api: LedgerApi,
    caller: Authorization,
    parent: Parent,
    requests: Streaming<v1::SubmitRequest>,
) -> BoxStream<'static, Reply> {
    let window = api.process.config.limits.stream_window_max;
    // One slot per request in flight: an answer never waits for space.
    let (replies, outgoing) = mpsc::channel(window);
    let tasks = api.process.clients.tracker.clone();
    tasks.spawn(run(api, caller, parent, requests, replies, window));
    Box::pin(stream::unfold(outgoing, |mut outgoing| async { Some((outgoing.recv().await?, outgoing)) }))
}

async fn run(
    api: LedgerApi,
    caller: Authorization,
    parent: Parent,
    requests: Streaming<v1::SubmitRequest>,
    replies: mpsc::Sender<Reply>,
    window: usize,
) {
    let closing = api.process.clients.stop.clone();
    let gone = replies.clone();
    let mut unreadable = None;
    let requests = requests
        .scan((), |(), request| {
            std::future::ready(match request {
                Ok(request) => Some(request),
                Err(status) => {
                    unreadable = Some(status);
                    None
                }
            })
        })
        .take_until(async move {
            tokio::select! {
                biased;
                () = closing.cancelled() => {}
                () = gone.closed() => {}
            }
        });
    requests
        .for_each_concurrent(window, |request| async {
            let reply = answer(&api, &caller, &parent, request).await;
            // A client that disconnected will retry with the same ids.
            let _ = replies.send(Ok(reply)).await;
        })
        .await;
    if let Some(status) = unreadable {
        let _ = replies.send(Err(status)).await;
    }
}

/// Each request is a call of its own in the trace that the stream belongs to.
async fn answer(
    api: &LedgerApi,
    caller: &Authorization,
    parent: &Parent,
    request: v1::SubmitRequest,
) -> v1::SubmitReply {
    let measured = api.process.metrics.call("submit", api.process.environment.traces.call("submit", parent));
    let tag = request.tag;
    let deadline = Instant::now() + limit(&api.process.config.limits, request.deadline_ms);
    let call = CallContext { caller: caller.clone(), deadline, trace: measured.trace(), waits_for_capacity: false };
    let created: Result<_, CallError> = async {
        call.caller.renew()?;
        api.service.create(&call, convert::submitted(request)?).await
    }
    .await;
    measured.end(&created, span_error);
    let outcome = match created {
        Ok(created) => Outcome::Applied(convert::applied(applied_at(&created), &created.reply)),
        Err(error) => Outcome::Failure(reason::failure(&to_status(error))),
    };
    v1::SubmitReply { tag, outcome: Some(outcome) }
}

fn limit(limits: &Limits, deadline_ms: u32) -> Duration {
    match deadline_ms {
        0 => limits.deadline_default(),
        ms => Duration::from_millis(ms.into()).min(limits.deadline_max()),
    }
}
