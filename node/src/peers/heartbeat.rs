//! Sends the heartbeats for one peer over a stream that stays open between them.
//!
//! openraft asks for a new stream for each heartbeat, and every round of linearizable reads is one. A gRPC call costs both nodes
//! several times as much as a message on an open stream.
//!
//! After a heartbeat without an answer the next one opens a new stream. A peer accepts that at once, also while its answers wait
//! for its disk. Until it has, it gets no further heartbeat: a leader that is heard and doesn't hear would keep its followers from
//! electing another.
//!
//! Invariants
//! * An answer is that to the heartbeat which was just sent, never a late one to an earlier heartbeat: it confirms reads.

use std::time::Duration;

use futures_util::{FutureExt as _, future::BoxFuture, stream};
use jangbu_proto::cluster::v1::{AppendReply, AppendRequest, peer_client::PeerClient};
use jangbu_raft_store::TypeConfig;
use jangbu_transport::Channel;
use openraft::raft::AppendEntriesRequest;
use tokio::{
    sync::mpsc,
    time::{Instant, timeout},
};
use tonic::{Status, Streaming};

use super::{
    Link,
    append::{Answer, to_wire},
    convert,
    errors::{network_error, rpc_error, silent},
};

/// Address, certificate and membership are checked when a stream begins.
const STREAM_AGE_MAX: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct Heartbeats {
    /// All of its heartbeats were accepted.
    idle: Option<OpenStream>,
    opening: Option<BoxFuture<'static, Result<OpenStream, Status>>>,
}

struct OpenStream {
    requests: mpsc::UnboundedSender<AppendRequest>,
    replies: Streaming<AppendReply>,
    opened_at: Instant,
}

impl Heartbeats {
    /// Waits for the peer. openraft drops this future after the interval between heartbeats, and with it an unanswered stream.
    pub async fn send(&mut self, link: &Link, heartbeat: AppendEntriesRequest<TypeConfig>) -> Answer {
        let (limit, failed) = (link.common.timings.takeover_max(), |status| rpc_error(link, status));
        if let Some(earlier) = &mut self.opening {
            let _too_late = earlier.await.map(|stream| stream.end(limit));
            self.opening = None;
        }
        if link.common.is_silent() {
            return Err(silent());
        }
        let sent = link.common.acknowledgements.sending(&heartbeat.vote);
        let request = to_wire(heartbeat, None, link.common.clock.wall_ns());
        let mut stream = match self.idle.take() {
            Some(stream) if stream.requests.send(request.clone()).is_ok() => stream,
            _ => {
                let first = AppendRequest { envelope: Some(link.envelope()), ..request };
                let opening = OpenStream::begin(link.client().map_err(failed)?, first, limit);
                let opened = self.opening.insert(opening.boxed()).await;
                self.opening = None;
                opened.map_err(failed)?
            }
        };
        let reply = stream.replies.message().await.map_err(failed)?;
        let reply = reply.ok_or_else(|| network_error("the peer has ended the stream".into()))?;
        let result = convert::append_result_from_wire(reply).map_err(|error| network_error(error.to_string()))?;
        link.common.acknowledgements.answered(link.id, sent, &result);
        if result.is_ok() && stream.opened_at.elapsed() < STREAM_AGE_MAX {
            self.idle = Some(stream);
        } else {
            stream.end(limit);
        }
        Ok(result)
    }
}

impl OpenStream {
    async fn begin(mut peer: PeerClient<Channel>, first: AppendRequest, limit: Duration) -> Result<Self, Status> {
        let (requests, mut queue) = mpsc::unbounded_channel();
        requests.send(first).expect("the receiver is here");
        let opened = timeout(limit, peer.append(stream::poll_fn(move |cx| queue.poll_recv(cx)))).await;
        let replies = opened.map_err(|_| Status::deadline_exceeded("the peer accepts no stream"))??.into_inner();
        Ok(Self { requests, replies, opened_at: Instant::now() })
    }

    /// Lets the peer end it, too: HTTP/2 closes a connection on which many streams were reset.
    fn end(self, limit: Duration) {
        let mut replies = self.replies;
        tokio::spawn(timeout(limit, async move { while let Ok(Some(_)) = replies.message().await {} }));
    }
}
