//! Sends the heartbeats for one peer over a stream that stays open between them.
//!
//! openraft asks for a new stream for each heartbeat, and every round of linearizable reads is one. A gRPC call costs both nodes
//! several times as much as a message on an open stream.
//!
//! After a heartbeat without a response the next one opens a new stream. A peer accepts that at once, also while its responses wait
//! for its disk. Until it has, it gets no further heartbeat: a leader that is heard and doesn't hear would keep its followers from
//! electing another.
//!
//! Invariants
//! * A response is that to the heartbeat which was just sent, never a late one to an earlier heartbeat: it confirms reads.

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
};

type Stream = OpenStream<AppendRequest, AppendReply>;

#[derive(Default)]
pub struct Heartbeats {
    /// All of its heartbeats were accepted.
    idle: Option<Stream>,
    opening: Option<BoxFuture<'static, Result<Stream, Status>>>,
}

impl Heartbeats {
    /// Ends the idle stream gracefully.
    pub fn end(self) {
        self.idle.into_iter().for_each(Stream::end);
    }

    /// Sends a heartbeat, and waits for the peer without a limit. A caller that drops this future also drops an unanswered stream.
    pub async fn send(&mut self, link: &Link, heartbeat: AppendEntriesRequest<TypeConfig>) -> Answer {
        let (limit, failed) = (link.common.timings.takeover_max(), |status| rpc_error(link, status));
        if let Some(earlier) = &mut self.opening {
            let _too_late = earlier.await.map(Stream::end);
            self.opening = None;
        }
        if link.common.is_silent() {
            return Err(silent());
        }
        let baseline = link.common.follower_logs.baseline(link.id, heartbeat.vote.leader_id);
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
        let result = answer_of(link, baseline, reply.map_err(failed)?)?;
        match result {
            Ok(_) => self.idle = Some(stream),
            Err(_) => stream.end(),
        }
        Ok(result)
    }
}
