//! Sends the heartbeats for one peer over a stream that stays open between them.
//!
//! openraft requests a new stream for each heartbeat, and every ReadIndex round sends a heartbeat. Reusing one stream
//! is several times cheaper for both nodes than a gRPC call per heartbeat.
//!
//! The leader doesn't send the next heartbeat until the peer has responded or a timeout has expired. That timeout is
//! longer than the leader's lease (the time after a heartbeat during which a follower refuses to vote). This matters if
//! the leader can send but not receive: its heartbeats then become too rare to renew the lease, so the followers can
//! elect another leader.
//!
//! Invariants
//! * A late response to an earlier heartbeat is never mistaken for the response to the latest one. Linearizable reads
//!   rely on this guarantee.

use jangbu_proto::cluster::v1::{AppendReply, AppendRequest};
use jangbu_raft_store::TypeConfig;
use jangbu_transport::OpenStream;
use openraft::raft::AppendEntriesRequest;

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
        let limit = link.common.timings.response_max();
        let failed = |status| rpc_error(link, status);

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
                let mut stream = opening.await.map_err(failed)?;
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
