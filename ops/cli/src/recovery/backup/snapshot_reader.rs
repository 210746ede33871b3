//! Reads the snapshot of a running node, at a limited rate: for backups and exports.

use std::time::Duration;

use jangbu_cluster::{
    connection::GlobalOptions,
    nodes::{self, NodeStatus},
};
use jangbu_program::{
    credentials,
    failure::{Cause, Failure, Kind},
    operator::{self, Operator},
};
use jangbu_proto::cluster::v1::{ReadSnapshotReply, ReadSnapshotRequest};
use jangbu_raft_store::manifest::FileInfo;
use jangbu_transport::RateLimiter;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Streaming};

/// The longest wait for the next part of a file.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// The longest wait for a node to take a snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);

/// The pause between two checks whether the snapshot is complete.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The node that is read from.
pub struct SnapshotSource {
    pub operator: Operator,
    pub status: NodeStatus,
}

impl SnapshotSource {
    /// Chooses a ready node that has applied all that was acknowledged before this call. See `preference`.
    pub async fn choose(global: &GlobalOptions, before: Option<u64>) -> Result<SnapshotSource, Failure> {
        let nodes = nodes::ask_all(global).await?;
        if nodes.iter().any(|node| node.refusal.is_some()) {
            // If no node accepts the caller, the credentials are at fault, and not the cluster's health.
            nodes::check_any_answer(&nodes)?;
        }
        let mut unreachable = nodes.iter().find_map(|node| node.error.clone());
        let serving = nodes.into_iter().filter_map(|node| Some((node.endpoint, node.status?)));
        let mut serving: Vec<_> = serving.filter(|(_, status)| status.ready).collect();
        serving.sort_by_key(|(_, status)| preference(status, before));
        for (endpoint, status) in serving.into_iter().rev() {
            let operator = global.operator(&endpoint)?;
            match nodes::confirmed_status(&operator).await {
                Ok(confirmed) if nodes::has_quorum(&confirmed) => return Ok(SnapshotSource { operator, status }),
                Ok(_) => {}
                Err(failure) => unreachable = Some(failure.message),
            }
        }
        let why = unreachable.map(|why| format!(" ({why})")).unwrap_or_default();
        let message = format!("no node is ready to be read from{why}");
        Err(credentials::unavailable(message, "check which nodes are reachable: jangbu cluster health"))
    }

    /// Makes the node take a snapshot of everything applied so far, and waits for it.
    pub async fn snapshot(&self) -> Result<(), Failure> {
        let wanted = self.operator.status().await?.applied_index;
        let taken = async {
            // A call that times out leaves the node working. But the node forgets the request if it has to repair its
            // state or restarts, so the request is repeated at growing intervals.
            let mut wait = POLL_INTERVAL;
            loop {
                match self.operator.take_snapshot().await {
                    Err(failure) if failure.kind == Kind::Unavailable => {}
                    result => return result.map(drop),
                }
                if timeout(wait, self.wait_for_snapshot(wanted)).await.is_ok() {
                    return Ok(());
                }
                wait *= 2;
            }
        };
        timeout(SNAPSHOT_TIMEOUT, taken).await.map_err(|_| {
            Failure::new(
                Kind::Unavailable,
                format!("{}: no snapshot was created within 10 minutes", self.operator.address),
            )
            .advise("check the node's log and disk utilization")
        })?
    }

    async fn wait_for_snapshot(&self, index_min: u64) {
        while !self.operator.status().await.is_ok_and(|status| status.snapshot_index >= index_min) {
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Ranks a node as a source. An undamaged node is best, because a damaged one sends no snapshot; then a follower; then
/// the node `before`, whose files an earlier backup has stored; then the node that has applied the most entries.
fn preference(status: &NodeStatus, before: Option<u64>) -> (bool, bool, bool, u64) {
    let is_follower = status.leader_id != status.node_id;
    let was_read_before = before == Some(status.node_id);
    (status.state_damage.is_empty(), is_follower, was_read_before, status.applied_index)
}

/// Reads a node's snapshot file by file. The node keeps the snapshot until this is dropped.
///
/// If the stream's token expires or is revoked, the reader goes on with a new stream, which has the current token.
pub struct SnapshotReader {
    operator: Operator,
    requests: mpsc::Sender<ReadSnapshotRequest>,
    replies: Streaming<ReadSnapshotReply>,
    /// The request that would yield the next reply.
    position: ReadSnapshotRequest,
    /// What [`Self::describe`] has returned.
    description: Option<ReadSnapshotReply>,
    pub address: String,
}

impl SnapshotReader {
    pub async fn open(operator: &Operator) -> Result<SnapshotReader, Failure> {
        let (requests, receiver) = mpsc::channel(1);
        let replies = operator.read_snapshot(ReceiverStream::new(receiver)).await?;
        Ok(SnapshotReader {
            operator: operator.clone(),
            requests,
            replies,
            position: ReadSnapshotRequest::default(),
            description: None,
            address: operator.address.clone(),
        })
    }

    /// Returns the snapshot's manifest and log time.
    pub async fn describe(&mut self) -> Result<ReadSnapshotReply, Failure> {
        self.ask("", 0).await;
        let description = self.next().await?;
        self.description = Some(description.clone());
        Ok(description)
    }

    /// Starts reading a file from an offset.
    pub async fn ask(&mut self, file: &str, offset: u64) {
        self.position = ReadSnapshotRequest { file: file.to_owned(), offset };
        // Sending fails only if the stream has ended, and then the next reply has the cause.
        let _ = self.requests.send(self.position.clone()).await;
    }

    /// Asks for the empty end of a file: the node ends a call that has had no request for two minutes.
    pub async fn keep_alive(&mut self, file: &FileInfo) -> Result<(), Failure> {
        self.ask(&file.name, file.bytes).await;
        self.next().await.map(drop)
    }

    pub async fn next(&mut self) -> Result<ReadSnapshotReply, Failure> {
        loop {
            match timeout(READ_TIMEOUT, self.replies.message()).await {
                Ok(Ok(Some(reply))) => {
                    self.position.offset += reply.data.len() as u64;
                    return Ok(reply);
                }
                Ok(Ok(None)) => return Err(self.broken("the stream ended early")),
                Ok(Err(status)) if status.code() == Code::Unauthenticated => Box::pin(self.reopen()).await?,
                Ok(Err(status)) => return Err(operator::failure(&self.address, &status)),
                Err(_) => return Err(self.broken("no data received for a minute")),
            }
        }
    }

    /// Continues at the same position on a new stream. The node refuses that stream unless there is a new token.
    async fn reopen(&mut self) -> Result<(), Failure> {
        let mut reopened = SnapshotReader::open(&self.operator).await?;
        if let Some(description) = &self.description
            && reopened.describe().await? != *description
        {
            let why = "the token became invalid during the snapshot download, and the node has since replaced that \
                snapshot";
            return Err(self.broken(why).caused_by(Cause::SnapshotReplaced));
        }
        reopened.ask(&self.position.file, self.position.offset).await;
        *self = reopened;
        Ok(())
    }

    fn broken(&self, why: &str) -> Failure {
        Failure::new(Kind::Unavailable, format!("{}: {why}", self.address))
            .advise("run the command again: data that is already stored won't be copied again")
    }
}

/// Limits how fast a node is read.
pub struct RateLimit {
    bytes_per_second: f64,
    limiter: RateLimiter,
}

impl RateLimit {
    pub fn new(mib_per_second: u32) -> RateLimit {
        RateLimit { bytes_per_second: f64::from(mib_per_second) * f64::from(1 << 20), limiter: RateLimiter::default() }
    }

    /// Waits until the limit allows for these bytes. Unused capacity isn't saved up.
    pub async fn spend(&mut self, bytes: usize) {
        let cost = Duration::from_secs_f64(bytes as f64 / self.bytes_per_second);
        let now = Instant::now();
        self.limiter.charge(now, cost);
        if let Err(delay) = self.limiter.check(now, Duration::ZERO) {
            sleep(delay).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use jangbu_proto::cluster::v1::StatusReply;

    use super::*;

    #[test]
    fn an_undamaged_leader_is_preferred_to_a_damaged_previous_source() {
        let status = |node_id, damage: &str| {
            let reply = StatusReply { leader_id: 1, state_damage: damage.into(), ..StatusReply::default() };
            NodeStatus { node_id, ..NodeStatus::from(reply) }
        };
        let leader = preference(&status(1, ""), Some(2));
        assert!(leader < preference(&status(2, ""), Some(2)));
        assert!(leader > preference(&status(2, "wrong checksum"), Some(2)));
    }
}
