//! Sends the heartbeats for one peer over a stream that stays open between them.
//!
//! openraft asks for a new stream for each heartbeat, and every round of linearizable reads sends a heartbeat. A gRPC
//! call costs both nodes several times as much as a message on an open stream.
//!
//! After a heartbeat without a response, the next heartbeat opens a new stream. A peer accepts a stream at once, even
//! while its responses wait for its disk. The peer gets no further heartbeat until it has accepted the stream.
//! Otherwise a leader that can send but not receive would keep its followers from electing another leader.
//!
//! Invariants
//! * A response always belongs to the heartbeat that was just sent, never to an earlier one, because it confirms reads.

use futures_util::future::BoxFuture;
use jangbu_proto::cluster::v1::{AppendReply, AppendRequest};
use jangbu_raft_store::TypeConfig;
use jangbu_transport::OpenStream;
use openraft::raft::AppendEntriesRequest;
use tonic::Status;

use super::{
    Link,
    append::{Answer, answer_of, first_to_wire, to_wire},
    errors::{rpc_error, silent},
    read_replica::SentRange,
};

type Stream = OpenStream<AppendRequest, AppendReply>;

#[derive(Default)]
pub struct Heartbeats {
    /// The open stream, between two heartbeats. The peer has accepted every heartbeat on it.
    idle: Option<Stream>,
    /// A stream that the peer hasn't accepted yet. It is kept here so that it outlives a heartbeat's timeout.
    opening: Option<BoxFuture<'static, Result<Stream, Status>>>,
}

impl Heartbeats {
    /// Ends the idle stream gracefully.
    pub fn end(self) {
        if let Some(stream) = self.idle {
            stream.end();
        }
    }

    /// Sends a heartbeat, and waits for the peer without a limit. A caller that drops this future also drops an
    /// unanswered stream.
    pub async fn send(&mut self, link: &Link, heartbeat: AppendEntriesRequest<TypeConfig>) -> Answer {
        let limit = link.common.timings.takeover_max();
        let failed = |status| rpc_error(link, status);

        // The heartbeat that began to open this stream has timed out, so the stream is awaited and then ended.
        if let Some(earlier) = &mut self.opening {
            if let Ok(stream) = earlier.await {
                stream.end();
            }
            self.opening = None;
        }
        if link.common.is_silent() {
            return Err(silent());
        }
        let baseline = link.common.follower_logs.baseline(link.id, heartbeat.vote.leader_id);
        let sent = SentRange::of(&heartbeat);
        let (reply, stream) = match self.idle.take().and_then(Stream::reusable) {
            Some(mut stream) => (stream.call(to_wire(heartbeat)).await, stream),
            None => {
                let first = first_to_wire(link, heartbeat);
                let mut peer = link.client().map_err(failed)?;
                let opening = Stream::open(Some(first), |requests| async move { peer.append(requests).await }, limit);
                let opened = self.opening.insert(opening).await;
                self.opening = None;
                let mut stream = opened.map_err(failed)?;
                (stream.reply().await, stream)
            }
        };
        let result = answer_of(link, baseline, Some(sent), reply.map_err(failed)?)?;
        match result {
            Ok(_) => self.idle = Some(stream),
            Err(_) => stream.end(),
        }
        Ok(result)
    }
}
