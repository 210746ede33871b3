//! Estimates the commit latency that the cluster would have with this node as its leader.
//!
//! A *probe* sends a large message to the other voters, which echo it together with their recent disk sync times. An
//! echo involves neither Raft nor a disk, so a backlog of entries doesn't delay it.
//!
//! Small pings would be misleading. If all links have equally low bandwidth, traffic queues up only on the leader's
//! links, so the other nodes would look faster. Conversely, a slow link that drops excess traffic instead of queueing
//! it would look healthy.
//!
//! Not here: when to probe, and acting on the result (`policy/contest.rs`).

use std::{collections::BTreeSet, future::ready, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream::FuturesUnordered};
use jangbu_proto::cluster::v1::{EchoRequest, ProbeReply, ProbeRequest};
use jangbu_raft_store::type_config::StoredMembership;
use openraft::async_runtime::WatchReceiver as _;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    group::Group,
    peers::{Link, Peers, Purpose},
    status::quorum::is_quorum,
};

/// The size of the first echo, which a link of 5 Mbit/s carries in 0.2 s.
pub const SMALL_ECHO_BYTES: usize = 128 << 10;

/// The size of the second echo, which follows only if the first was fast. It exceeds most links' burst allowances.
const LARGE_ECHO_BYTES: usize = 1 << 20;

/// How long a follower waits for echoes. It allows for five voters on links of 5 Mbit/s.
const ECHO_TIME_MAX: Duration = Duration::from_millis(2_500);

/// The times that a leader and its quorum need, or that they may need at most.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Speed {
    pub echo_bytes: usize,
    /// The time until a quorum has echoed `echo_bytes`.
    pub echo: Duration,
    /// The mean time of a sync, on the slowest node of that quorum.
    pub sync: Duration,
    /// The mean time in which the leader applies an entry.
    pub apply: Duration,
}

impl From<Speed> for ProbeReply {
    fn from(speed: Speed) -> Self {
        Self {
            echo_bytes: speed.echo_bytes as u32,
            echo_ns: speed.echo.as_nanos() as u64,
            sync_ns: speed.sync.as_nanos() as u64,
            apply_ns: speed.apply.as_nanos() as u64,
        }
    }
}

impl From<ProbeReply> for Speed {
    fn from(reply: ProbeReply) -> Self {
        Self {
            echo_bytes: LARGE_ECHO_BYTES.min(reply.echo_bytes as usize),
            echo: Duration::from_nanos(reply.echo_ns),
            sync: Duration::from_nanos(reply.sync_ns),
            apply: Duration::from_nanos(reply.apply_ns),
        }
    }
}

/// A voter's response to an echo.
struct Echo {
    voter: u64,
    sync: Duration,
}

pub struct Prober<'a> {
    group: &'a Group,
    peers: &'a Peers,
}

impl<'a> Prober<'a> {
    pub fn new(group: &'a Group) -> Self {
        Self { group, peers: &group.process.peers }
    }

    /// Asks a follower to measure itself and a quorum without this leader. Blocks on that quorum.
    pub async fn ask_for_speed(&self, follower: u64) -> Option<Speed> {
        let link = self.peers.link(follower, self.membership().membership().get_node(&follower)?, Purpose::Control);
        let mut client = link.client().ok()?;
        let call = client.probe(ProbeRequest { envelope: Some(link.envelope()) });
        let reply = timeout(2 * ECHO_TIME_MAX + self.peers.common.timings.takeover_max(), call).await.ok()?.ok()?;
        Some(reply.into_inner().into())
    }

    /// Measures this follower and a quorum that doesn't include `leader`. Blocks on that quorum, and returns `None` if
    /// it doesn't respond in time.
    pub async fn measure_without(&self, leader: u64) -> Option<Speed> {
        let small = self.measure(leader, SMALL_ECHO_BYTES).await?;
        if small.echo > self.peers.common.timings.latency_target {
            return Some(small);
        }
        // If the large echo times out, only a burst allowance has made the small one fast.
        let timed_out = Speed { echo_bytes: LARGE_ECHO_BYTES, echo: ECHO_TIME_MAX, ..small };
        Some(self.measure(leader, LARGE_ECHO_BYTES).await.unwrap_or(timed_out))
    }

    /// Returns whether this leader and a quorum stay within `limits`. Blocks on the voters for at most `limits.echo`.
    pub async fn stays_within(&self, limits: Speed) -> bool {
        if self.group.log_stats.recent_sync_time() > limits.sync || self.group.apply_time.get() > limits.apply {
            return false;
        }
        let membership = self.membership();
        let mut echoes = self.send_echoes(&membership, self.own_id(), limits.echo_bytes, limits.echo);
        let mut fast_voters = BTreeSet::from([self.own_id()]);
        while !is_quorum(membership.get_joint_config(), |id| fast_voters.contains(&id)) {
            let Some(echo) = echoes.next().await else { return false };
            if echo.sync <= limits.sync {
                fast_voters.insert(echo.voter);
            }
        }
        true
    }

    async fn measure(&self, leader: u64, echo_bytes: usize) -> Option<Speed> {
        let membership = self.membership();
        let began = Instant::now();
        let mut pending = self.send_echoes(&membership, leader, echo_bytes, ECHO_TIME_MAX);
        let mut echoes = Vec::new();
        while self.quorum_sync_time(&membership, &echoes).is_none() {
            echoes.push(pending.next().await?);
        }
        let echo = began.elapsed();

        // A voter that responds a moment later may have a faster disk.
        let grace = sleep(echo.max(self.peers.common.timings.heartbeat));
        echoes.extend(pending.take_until(grace).collect::<Vec<_>>().await);
        let sync = self.quorum_sync_time(&membership, &echoes)?;
        Some(Speed { echo_bytes, echo, sync, apply: self.group.apply_time.get() })
    }

    /// Returns the sync time of the fastest quorum that this node forms with voters that have echoed, if there is one.
    fn quorum_sync_time(&self, membership: &StoredMembership, echoes: &[Echo]) -> Option<Duration> {
        let own_sync = self.group.log_stats.recent_sync_time();
        let has_quorum_within = |limit: &Duration| {
            let is_fast = |id| id == self.own_id() || echoes.iter().any(|echo| echo.voter == id && echo.sync <= *limit);
            is_quorum(membership.get_joint_config(), is_fast)
        };
        echoes.iter().map(|echo| echo.sync.max(own_sync)).filter(has_quorum_within).min()
    }

    /// Sends an echo to each other voter except the leader, and yields the responses that arrive within `limit`.
    fn send_echoes(
        &self,
        membership: &StoredMembership,
        leader: u64,
        echo_bytes: usize,
        limit: Duration,
    ) -> impl Stream<Item = Echo> + Unpin + use<'a> {
        let padding = Bytes::from(vec![0_u8; echo_bytes]);
        let calls = FuturesUnordered::new();
        for id in membership.voter_ids().filter(|id| *id != leader && *id != self.own_id()) {
            let node = membership.membership().get_node(&id).expect("a voter is a member");
            // On the other connections, heartbeats or entries would wait behind the echo.
            let link = self.peers.link(id, node, Purpose::Snapshot);
            calls.push(call_echo(link, padding.clone(), limit));
        }
        calls.filter_map(ready)
    }

    fn membership(&self) -> Arc<StoredMembership> {
        self.group.raft.server_metrics().borrow_watched().membership_config.clone()
    }

    fn own_id(&self) -> u64 {
        self.peers.common.identity.node_id
    }
}

async fn call_echo(link: Arc<Link>, padding: Bytes, limit: Duration) -> Option<Echo> {
    let call_until_answered = async {
        loop {
            let request = EchoRequest { envelope: Some(link.envelope()), padding: padding.clone() };
            if let Ok(mut client) = link.client()
                && let Ok(reply) = client.echo(request).await
            {
                return reply;
            }
            // On a saturated link, opening a connection can take several attempts.
            sleep(link.common.timings.heartbeat).await;
        }
    };
    let Ok(reply) = timeout(limit, call_until_answered).await else {
        // The rest of the echo would keep occupying the slow link.
        link.drop_channel();
        return None;
    };
    Some(Echo { voter: link.id, sync: Duration::from_nanos(reply.into_inner().sync_ns) })
}
