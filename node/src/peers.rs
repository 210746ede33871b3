//! Manages this node's connections to the other nodes, and the RPCs that it sends over them.
//!
//! ```text
//! network                      implements openraft's network traits
//! append, heartbeat            send entries and heartbeats
//! snapshot_sender              sends snapshots to a replica that is too far behind to catch up from the log
//! conditions, digests          ask the members about their fitness, their state, their clock and their disk
//! identity, envelope           know this node's identity, and check the identities of both ends of each call
//! convert, errors              convert between openraft's types and messages, and map errors
//! link_health                  extends timeouts on a slow link, and tracks failed calls to the leader
//! log_positions, lost_entries  detect a node whose disk was rolled back
//! old_nodes                    finds running nodes of the cluster that a recovery would supersede
//! read_replica                 validates the responses of a read replica, which isn't trusted
//! newcomers                    decides whether an unknown caller may be a new member
//! member_addresses             resolves the members' host names in advance
//! ```
//!
//! There are three connections per peer, so that a vote or a heartbeat never waits behind bulk data:
//! * `append` carries log entries from the leader to a follower, or forwarded requests from a follower to the leader.
//! * `control` carries small messages, such as votes and heartbeats.
//! * `snapshot` carries snapshots and bandwidth probes (`leadership/probe.rs`).
//!
//! Invariants
//! * With TLS, the node at the other end has proved that it is the intended node.
//! * A connection always uses the peer's address from the newest membership, even if a task obtained the connection
//!   before the address changed.
//! * An operator can override a member's address. The node then uses the operator's address instead, until a membership
//!   change gives that member a new address.
//!
//! Not here: the services that peers call (`api/peer.rs`), HTTP/2, keepalives and reconnecting (`transport`).

pub mod append;
pub mod conditions;
pub mod convert;
pub mod digests;
pub mod envelope;
pub mod errors;
pub mod heartbeat;
pub mod identity;
pub mod link_health;
pub mod log_positions;
pub mod lost_entries;
pub mod member_addresses;
pub mod network;
pub mod newcomers;
pub mod old_nodes;
pub mod read_replica;
pub mod refusals;
pub mod snapshot_sender;

use std::{
    borrow::Cow,
    collections::BTreeMap,
    io,
    sync::{
        Arc, Mutex, MutexGuard, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use jangbu_proto::{
    Malformed, PEER_MESSAGE_BYTES_MAX,
    cluster::v1::{
        Envelope, ForwardReply, ForwardRequest, ReadIndexReply, ReadIndexRequest, StopNotice,
        operator_client::OperatorClient, peer_client::PeerClient,
    },
    entry::NodeInfo,
    reason,
};
use jangbu_raft_store::{Raft, panics::poisoned};
use jangbu_transport::{CallStream, Channel, Http2Settings, Io, TlsTransport, Transport, channel};
use openraft::async_runtime::WatchReceiver;
use tokio::{
    sync::{Notify, mpsc, watch},
    time::Instant,
};
use tonic::{Code, Status};

use self::{
    link_health::{TimeoutBackoff, UnservedCalls},
    log_positions::LogPositions,
    lost_entries::FollowerLogs,
    snapshot_sender::OutgoingSnapshots,
};
use crate::{clock::trusted_clock::TrustedClock, config::Timings, environment::Environment, peers::identity::Identity};

/// The only Raft group at present. Every path, record and call names it already.
pub const GROUP: u32 = 0;

/// The capacity of the queue of notices, which exceeds the number of peers. A peer repeats a notice that was dropped.
pub const NOTICES_MAX: usize = 16;

/// The notice with which the peer `by` has refused this node.
#[derive(Debug)]
pub struct PeerNotice {
    pub by: u64,
    pub notice: StopNotice,
}

/// What a connection is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    Append,
    Control,
    Snapshot,
}

/// The connections to all peers.
pub struct Peers {
    pub common: Arc<Common>,
    links: Mutex<BTreeMap<(u64, Purpose), Arc<Link>>>,
    /// The members that an operator has located, by node id. If both locks are needed, `links` is locked first.
    located: Mutex<BTreeMap<u64, Located>>,
}

/// A member that answers at another address than the membership has.
struct Located {
    outdated_address: String,
    node: NodeInfo,
}

/// What every connection needs.
pub struct Common {
    pub identity: Arc<Identity>,
    pub timings: Timings,
    pub clock: TrustedClock,
    pub follower_logs: FollowerLogs,
    pub log_positions: Arc<LogPositions>,
    /// Whether a leader has called this node since it started (`group/known_leader.rs`).
    pub was_called_by_leader: watch::Sender<bool>,
    pub outgoing_snapshots: Arc<OutgoingSnapshots>,
    /// The last entry of a purge that must not wait for a slow peer, because the disk is filling or a segment is
    /// lost (`group/snapshot_schedule.rs`).
    pub urgent_purge_index: AtomicU64,
    /// Whether this leader has stopped sending entries, heartbeats and snapshots, so that another node is elected
    /// (`leadership/policy.rs`).
    pub is_silent: AtomicBool,
    /// This is notified whenever a connection to the peer port ends, which may mean that the leader's process ended.
    pub connection_ended: Arc<Notify>,
    /// The plain transport, without TLS.
    network: Arc<dyn Transport>,
    /// The TLS transport to other nodes. It is `None` if the nodes use plain text.
    to_nodes: Option<TlsTransport>,
    settings: Http2Settings,
    notices: mpsc::Sender<PeerNotice>,
}

impl Common {
    pub fn is_silent(&self) -> bool {
        self.is_silent.load(Ordering::Relaxed)
    }

    pub fn note_call_by_leader(&self) {
        self.was_called_by_leader.send_if_modified(|was_called| !std::mem::replace(was_called, true));
    }

    pub fn uses_tls(&self) -> bool {
        self.to_nodes.is_some()
    }

    /// Returns a transport to nodes. With TLS and an `expected` node, the transport accepts only a certificate with
    /// that node's id and role.
    fn transport_to(&self, expected: Option<(u64, &NodeInfo)>) -> Arc<dyn Transport> {
        match (&self.to_nodes, expected) {
            (None, _) => self.network.clone(),
            (Some(to_nodes), None) => Arc::new(to_nodes.clone()),
            (Some(to_nodes), Some((id, node))) if node.read_replica => Arc::new(to_nodes.to_read_replica(id)),
            (Some(to_nodes), Some((id, _))) => Arc::new(to_nodes.to_node(id)),
        }
    }
}

impl Peers {
    pub fn new(
        identity: Arc<Identity>,
        timings: Timings,
        settings: Http2Settings,
        environment: &Environment,
        to_nodes: Option<TlsTransport>,
        notices: mpsc::Sender<PeerNotice>,
    ) -> Self {
        let common = Common {
            log_positions: Arc::new(LogPositions::new(identity.clone())),
            was_called_by_leader: watch::Sender::new(false),
            identity,
            timings,
            clock: environment.trusted_clock(),
            follower_logs: FollowerLogs::default(),
            outgoing_snapshots: Arc::default(),
            urgent_purge_index: AtomicU64::new(0),
            is_silent: AtomicBool::default(),
            connection_ended: Arc::default(),
            network: environment.transport.clone(),
            to_nodes,
            settings,
            notices,
        };
        Self { common: Arc::new(common), links: Mutex::default(), located: Mutex::default() }
    }

    /// Returns the shared connection to a peer for one purpose. It connects on first use.
    pub fn link(&self, id: u64, node: &NodeInfo, purpose: Purpose) -> Arc<Link> {
        let mut links = self.links.lock().unwrap_or_else(poisoned);
        let node = self.present(id, node);
        if let Some(link) = links.get(&(id, purpose)) {
            link.follow(&node);
            return link.clone();
        }

        let link = Arc::new(Link::new(self.common.clone(), id, node.into_owned()));
        links.insert((id, purpose), link.clone());
        link
    }

    /// Tells a peer the commit index without delay, as its clients wait for it (`append.rs`).
    pub fn send_commit(&self, id: u64) {
        if let Some(link) = self.links.lock().unwrap_or_else(poisoned).get(&(id, Purpose::Append)) {
            link.commit_wanted.notify_one();
        }
    }

    /// Returns the time that the entries which are on their way to a peer may need on a slow link.
    pub fn transfer_time(&self, id: u64) -> Duration {
        let links = self.links.lock().unwrap_or_else(poisoned);
        let link = links.get(&(id, Purpose::Append));
        let progress = link.and_then(|link| link.append_progress.lock().unwrap_or_else(poisoned).upgrade());
        progress.map_or(Duration::ZERO, |progress| progress.transfer_time())
    }

    /// Returns false if the forwarded writes or the read indexes that this node sends to a leader keep failing.
    pub fn reaches_leader(&self, leader: u64) -> bool {
        let links = self.links.lock().unwrap_or_else(poisoned);
        let mut to_leader = links.values().filter(|link| link.id == leader);
        to_leader.all(|link| link.unserved_calls().failing_for() < self.common.timings.takeover_max())
    }

    /// Returns a member's present addresses: where an operator has located it, or else `node` from the membership.
    pub fn present<'a>(&self, id: u64, node: &'a NodeInfo) -> Cow<'a, NodeInfo> {
        match self.located.lock().unwrap_or_else(poisoned).get(&id) {
            Some(located) if located.outdated_address == node.peer_address => Cow::Owned(located.node.clone()),
            _ => Cow::Borrowed(node),
        }
    }

    /// Redirects the connections to a member to the address in `node`, for as long as the membership has
    /// `outdated_address` for that member. The redirection is kept in memory only.
    pub fn locate(&self, id: u64, outdated_address: String, node: NodeInfo) {
        let links = self.links.lock().unwrap_or_else(poisoned);
        for ((peer_id, _), link) in links.iter() {
            if *peer_id == id {
                link.follow(&node);
            }
        }
        self.located.lock().unwrap_or_else(poisoned).insert(id, Located { outdated_address, node });
    }

    /// Opens a plain TCP connection, to find out whether any process listens.
    pub async fn connect(&self, peer_address: &str) -> io::Result<Io> {
        self.common.network.connect(peer_address.to_owned()).await
    }

    /// Follows the members' addresses in the membership: openraft keeps its connection to a peer for as long as the
    /// peer is a member, wherever it moves.
    pub async fn follow(self: Arc<Self>, raft: Raft) {
        let mut metrics = raft.server_metrics();
        loop {
            let membership = metrics.borrow_watched().membership_config.clone();
            let known = |id: &u64| membership.membership().get_node(id);
            self.located
                .lock()
                .unwrap_or_else(poisoned)
                .retain(|id, located| known(id).is_some_and(|node| node.peer_address == located.outdated_address));
            for ((id, _), link) in self.links.lock().unwrap_or_else(poisoned).iter() {
                if let Some(node) = known(id) {
                    link.follow(&self.present(*id, node));
                }
            }
            self.forget_read_replicas(|id| known(&id).is_none());
            // On a follower these metrics change with each message of the leader.
            while metrics.borrow_watched().membership_config.log_id() == membership.log_id() {
                if metrics.changed().await.is_err() {
                    return;
                }
            }
        }
    }

    /// Drops the unused connections to read replicas that have left. Under auto scaling their number has no bound.
    fn forget_read_replicas(&self, has_left: impl Fn(u64) -> bool) {
        let is_obsolete = |link: &Arc<Link>| link.is_read_replica && has_left(link.id) && Arc::strong_count(link) == 1;
        self.links.lock().unwrap_or_else(poisoned).retain(|_, link| !is_obsolete(link));
    }

    /// Returns a client of the operator's service at a peer port, to identify the node there.
    pub fn operator(
        &self,
        peer_address: &str,
        expected: Option<(u64, &NodeInfo)>,
    ) -> Result<OperatorClient<Channel>, Malformed> {
        Ok(OperatorClient::new(channel(self.common.transport_to(expected), peer_address, &self.common.settings)?))
    }
}

/// One connection to one peer. It reconnects by itself; [`Link::drop_channel`] forces it to.
pub struct Link {
    pub common: Arc<Common>,
    pub id: u64,
    /// Whether the peer is a read replica. A member's role never changes.
    pub is_read_replica: bool,
    forwards: CallStream<ForwardRequest, ForwardReply>,
    read_indexes: CallStream<ReadIndexRequest, ReadIndexReply>,
    node: Mutex<NodeInfo>,
    channel: Mutex<Option<CachedChannel>>,
    /// The unanswered requests of the open stream of entries, if there is one.
    append_progress: Mutex<Weak<append::Progress>>,
    timeout_backoff: Mutex<TimeoutBackoff>,
    unserved_calls: Mutex<UnservedCalls>,
    commit_wanted: Arc<Notify>,
    /// When a refusal by the peer was last logged.
    refused_at: Mutex<Option<Instant>>,
    unusable_snapshot: Mutex<Option<UnusableSnapshot>>,
}

struct CachedChannel {
    channel: Channel,
    /// The expiry of the certificate that this node used when the channel was made, if the nodes use TLS.
    certificate_expires_at_s: Option<i64>,
    keepalive_timeout: Duration,
}

/// A snapshot that the peer couldn't open.
struct UnusableSnapshot {
    manifest: Bytes,
    offer_again_at: Instant,
}

/// How often the log repeats that a peer refuses this node.
const REFUSAL_EVERY: Duration = Duration::from_secs(10);

impl Link {
    fn new(common: Arc<Common>, id: u64, node: NodeInfo) -> Self {
        Self {
            common,
            id,
            is_read_replica: node.read_replica,
            forwards: CallStream::default(),
            read_indexes: CallStream::default(),
            node: Mutex::new(node),
            channel: Mutex::default(),
            append_progress: Mutex::default(),
            timeout_backoff: Mutex::default(),
            unserved_calls: Mutex::default(),
            commit_wanted: Arc::default(),
            refused_at: Mutex::default(),
            unusable_snapshot: Mutex::default(),
        }
    }

    fn known(&self) -> MutexGuard<'_, NodeInfo> {
        self.node.lock().unwrap_or_else(poisoned)
    }

    pub fn timeout_backoff(&self) -> MutexGuard<'_, TimeoutBackoff> {
        self.timeout_backoff.lock().unwrap_or_else(poisoned)
    }

    pub fn unserved_calls(&self) -> MutexGuard<'_, UnservedCalls> {
        self.unserved_calls.lock().unwrap_or_else(poisoned)
    }

    /// Updates what is known about the peer, and drops the connection if the peer's address has changed.
    fn follow(&self, node: &NodeInfo) {
        let has_moved = {
            let mut known = self.known();
            let has_moved = known.peer_address != node.peer_address;
            if *known != *node {
                *known = node.clone();
            }
            has_moved
        };
        // The new address is set first, so that a channel that was made to the old address meanwhile is dropped, too.
        if has_moved {
            self.drop_channel();
        }
    }

    pub fn client(&self) -> Result<PeerClient<Channel>, Status> {
        Ok(PeerClient::new(self.channel()?)
            .max_decoding_message_size(PEER_MESSAGE_BYTES_MAX)
            .max_encoding_message_size(PEER_MESSAGE_BYTES_MAX))
    }

    /// Returns a client for the operator's calls that are forwarded to the leader.
    pub fn operator(&self) -> Result<OperatorClient<Channel>, Status> {
        self.channel().map(OperatorClient::new)
    }

    /// Returns the cached channel. Makes a new one if there is none, or if its certificate or timeout has changed.
    fn channel(&self) -> Result<Channel, Status> {
        let mut kept = self.channel.lock().unwrap_or_else(poisoned);
        // A connection keeps the certificate of its handshake, and the peer refuses its calls once that has expired.
        let expiry = self.common.to_nodes.as_ref().and_then(TlsTransport::expires_at_s);
        let keepalive_timeout = self.common.settings.keepalive_timeout * self.timeout_backoff().factor();
        if let Some(cached) = &*kept
            && cached.keepalive_timeout == keepalive_timeout
            && cached.certificate_expires_at_s == expiry
        {
            return Ok(cached.channel.clone());
        }

        let transport = self.common.transport_to(Some((self.id, &self.known())));
        let settings = Http2Settings { keepalive_timeout, ..self.common.settings.clone() };
        let channel = channel(transport, &self.known().peer_address, &settings)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        *kept = Some(CachedChannel { channel: channel.clone(), certificate_expires_at_s: expiry, keepalive_timeout });
        Ok(channel)
    }

    /// Calls `Forward` with `client`, or sends the request on its stream. Blocks on the peer and its quorum.
    pub async fn forward(
        &self,
        mut client: PeerClient<Channel>,
        request: ForwardRequest,
    ) -> Result<ForwardReply, Status> {
        let mut call = self.forwards.begin(|requests| {
            let mut client = client.clone();
            async move { client.forward_stream(requests).await }
        });
        let reply = match &mut call.stream {
            Some(stream) => stream.call(request).await?,
            // Boxed, so that the usual call doesn't carry kilobytes of its state.
            None => Box::pin(client.forward(request)).await?.into_inner(),
        };
        call.succeeded();
        Ok(reply)
    }

    /// Calls `ReadIndex`, or sends the request on that call's open stream. Blocks on the peer and its quorum.
    pub async fn read_index(&self, request: ReadIndexRequest) -> Result<ReadIndexReply, Status> {
        let mut client = self.client()?;
        let mut call = self.read_indexes.begin(|requests| {
            let mut client = client.clone();
            async move { client.read_index_stream(requests).await }
        });
        let reply = match &mut call.stream {
            Some(stream) => stream.call(request).await?,
            None => Box::pin(client.read_index(request)).await?.into_inner(),
        };
        call.succeeded();
        Ok(reply)
    }

    /// Makes the next call reconnect. This ends a connection on which nothing arrives, although it looks alive.
    pub fn drop_channel(&self) {
        self.channel.lock().unwrap_or_else(poisoned).take();
        self.forwards.close();
        self.read_indexes.close();
    }

    /// Logs that the peer refused this node's envelope, and passes on its notice.
    pub fn note_refusal(&self, status: &Status) {
        if status.code() != Code::PermissionDenied {
            return;
        }
        let details = reason::details(status);
        if let Some(notice) = details.stop_notice {
            self.notify(PeerNotice { by: self.id, notice });
        }
        let mut refused_at = self.refused_at.lock().unwrap_or_else(poisoned);
        if refused_at.is_none_or(|at| at.elapsed() >= REFUSAL_EVERY) {
            *refused_at = Some(Instant::now());
            tracing::warn!(peer = self.id, reason = details.reason, "a peer refused this node: {}", status.message());
        }
    }

    /// Notes that the peer can't open a snapshot, so that the snapshot isn't offered again during `pause`.
    pub fn note_unusable_snapshot(&self, manifest: Bytes, pause: Duration) {
        tracing::error!(
            peer = self.id,
            "a peer failed to open the snapshot that this node sent and is keeping its old state"
        );
        let unusable = UnusableSnapshot { manifest, offer_again_at: Instant::now() + pause };
        *self.unusable_snapshot.lock().unwrap_or_else(poisoned) = Some(unusable);
    }

    /// Returns the manifest of the snapshot that must not be offered to this peer for now.
    pub fn unusable_snapshot(&self) -> Option<Bytes> {
        let noted = self.unusable_snapshot.lock().unwrap_or_else(poisoned);
        let unusable = noted.as_ref()?;
        if Instant::now() < unusable.offer_again_at { Some(unusable.manifest.clone()) } else { None }
    }

    /// Passes on what the peer reports about this node. If the queue is full, the peer will report it again.
    /// A read replica isn't believed, because a notice can stop this node.
    pub fn notify(&self, notice: PeerNotice) {
        if !self.is_read_replica {
            let _ = self.common.notices.try_send(notice);
        }
    }

    pub fn envelope(&self) -> Envelope {
        let incarnation = self.known().incarnation;
        let positions = &self.common.log_positions;
        Envelope {
            to_node: self.id,
            to_incarnation: incarnation.to_vec().into(),
            from_log_position: positions.own_at_start().unwrap_or(0),
            to_log_position: positions.of_peer(self.id, &incarnation),
            ..envelope::from(&self.common.identity)
        }
    }
}
