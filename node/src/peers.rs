//! Connections to the other nodes.
//!
//! ```text
//! network    openraft's network                     append, heartbeat            entries and heartbeats
//! envelope   checks both ends of each call          snapshot_sender, _receiver   for a replica too far behind for entries
//! convert    openraft's types to messages and back  lost_entries                 a follower whose disk went back in time
//! newcomers  whether an unknown caller may be a member
//! member_addresses   which new connections the peer port prefers
//! ```
//!
//! There are three connections per peer, so that a vote or a heartbeat never waits behind megabytes: `append` for entries and for
//! forwarded requests (those two flow in opposite directions), `control` for everything small, `snapshot` for bulk data.
//!
//! Invariants
//! * With TLS, the node at the other end has proved to be the intended one.
//! * A connection leads to the address in the newest membership, also for tasks that hold it for long; or to where an operator has
//!   located the member, until the membership has another address than it had then.
//!
//! Not here: the services that peers call (`api/peer.rs`), HTTP/2, keepalives and reconnecting (`transport`).

pub mod append;
pub mod convert;
pub mod envelope;
pub mod errors;
pub mod heartbeat;
pub mod lost_entries;
pub mod member_addresses;
pub mod network;
pub mod newcomers;
pub mod snapshot_receiver;
pub mod snapshot_sender;

use std::{
    borrow::Cow,
    collections::BTreeMap,
    io,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use jangbu_proto::{
    Malformed, PEER_MESSAGE_BYTES_MAX,
    cluster::v1::{
        Envelope, ForwardReply, ForwardRequest, ReadIndexReply, ReadIndexRequest, Removal,
        operator_client::OperatorClient, peer_client::PeerClient,
    },
    entry::NodeInfo,
    reason,
};
use jangbu_raft_store::{Raft, panics::poisoned};
use jangbu_transport::{CallStream, Channel, Http2Settings, Io, TlsTransport, Transport, channel};
use openraft::async_runtime::WatchReceiver;
use tokio::{
    sync::{Notify, mpsc},
    time::Instant,
};
use tonic::{Code, Status};

use self::{lost_entries::FollowerLogs, snapshot_sender::OutgoingSnapshots};
use crate::{config::Timings, environment::Environment, identity::Identity};

/// The only Raft group at present. Every path, record and call names it already.
pub const GROUP: u32 = 0;

/// More than the peers of the largest cluster; a notice that finds no space is sent again.
pub const NOTICES_MAX: usize = 16;

/// What a peer reports about this node.
#[derive(Debug)]
pub enum PeerNotice {
    /// It was removed from the cluster.
    Removed { by: u64, removal: Removal },
    /// Its snapshot can't be opened.
    SnapshotUnusable { by: u64 },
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
    /// By node id. Locked after `links`, if both are.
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
    pub follower_logs: FollowerLogs,
    pub outgoing_snapshots: Arc<OutgoingSnapshots>,
    /// The last entry of a purge that must not wait for a slow peer, because the disk is filling (`group/snapshot_schedule.rs`).
    pub urgent_purge_index: AtomicU64,
    /// Set while this leader lets another node lead: it sends no entries, heartbeats or snapshots (`group/watchdog.rs`).
    pub is_silent: AtomicBool,
    /// While this node leads: for how long entries have waited and none was committed.
    pub commits_stalled_ms: AtomicU64,
    /// Notified whenever a connection to this node's peer port ends: perhaps the leader's process did.
    pub connection_ended: Arc<Notify>,
    /// Without TLS.
    network: Arc<dyn Transport>,
    /// `None`: the nodes use plain text.
    to_nodes: Option<TlsTransport>,
    settings: Http2Settings,
    notices: mpsc::Sender<PeerNotice>,
}

impl Common {
    pub fn is_silent(&self) -> bool {
        self.is_silent.load(Ordering::Relaxed)
    }

    /// The transport to a node; with an id, only to that node.
    fn transport_to(&self, id: Option<u64>) -> Arc<dyn Transport> {
        match (&self.to_nodes, id) {
            (None, _) => self.network.clone(),
            (Some(to_nodes), None) => Arc::new(to_nodes.clone()),
            (Some(to_nodes), Some(id)) => Arc::new(to_nodes.to_node(id)),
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
            identity,
            timings,
            follower_logs: FollowerLogs::default(),
            outgoing_snapshots: Arc::default(),
            urgent_purge_index: AtomicU64::new(0),
            is_silent: AtomicBool::default(),
            commits_stalled_ms: AtomicU64::default(),
            connection_ended: Arc::default(),
            network: environment.transport.clone(),
            to_nodes,
            settings,
            notices,
        };
        Self { common: Arc::new(common), links: Mutex::default(), located: Mutex::default() }
    }

    /// The shared connection to a peer for one purpose. Connects on first use.
    pub fn link(&self, id: u64, node: &NodeInfo, purpose: Purpose) -> Arc<Link> {
        let mut links = self.links.lock().unwrap_or_else(poisoned);
        let node = self.present(id, node);
        let link = links.entry((id, purpose)).and_modify(|link| link.follow(&node));
        link.or_insert_with(|| Arc::new(Link::new(self.common.clone(), id, node.into_owned()))).clone()
    }

    /// Tells a peer the commit index without delay, as its clients wait for it (`append.rs`).
    pub fn send_commit(&self, id: u64) {
        if let Some(link) = self.links.lock().unwrap_or_else(poisoned).get(&(id, Purpose::Append)) {
            link.commit_wanted.notify_one();
        }
    }

    /// A member's present addresses. `node`: those in the membership.
    pub fn present<'a>(&self, id: u64, node: &'a NodeInfo) -> Cow<'a, NodeInfo> {
        match self.located.lock().unwrap_or_else(poisoned).get(&id) {
            Some(located) if located.outdated_address == node.peer_address => Cow::Owned(located.node.clone()),
            _ => Cow::Borrowed(node),
        }
    }

    /// Connects to `node` where the membership has `outdated_address` for it, until the membership changes that address. In memory only.
    pub fn locate(&self, id: u64, outdated_address: String, node: NodeInfo) {
        let links = self.links.lock().unwrap_or_else(poisoned);
        links.iter().filter(|((to, _), _)| *to == id).for_each(|(_, link)| link.follow(&node));
        self.located.lock().unwrap_or_else(poisoned).insert(id, Located { outdated_address, node });
    }

    /// A plain TCP connection, to find out whether any process listens.
    pub async fn connect(&self, peer_address: &str) -> io::Result<Io> {
        self.common.network.connect(peer_address.to_owned()).await
    }

    /// Follows the members' addresses in the membership: openraft keeps its connection to a peer for as long as the peer is a
    /// member, wherever it moves.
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
            // On a follower these metrics change with each message of the leader.
            while metrics.borrow_watched().membership_config.log_id() == membership.log_id() {
                if metrics.changed().await.is_err() {
                    return;
                }
            }
        }
    }

    /// The operator's service at a peer port, to identify the node there.
    pub fn operator(&self, peer_address: &str) -> Result<OperatorClient<Channel>, Malformed> {
        Ok(OperatorClient::new(channel(self.common.transport_to(None), peer_address, &self.common.settings)?))
    }
}

/// One connection to one peer. It reconnects by itself; [`Link::drop_channel`] forces it to.
pub struct Link {
    pub common: Arc<Common>,
    pub id: u64,
    forwards: CallStream<ForwardRequest, ForwardReply>,
    read_indexes: CallStream<ReadIndexRequest, ReadIndexReply>,
    node: Mutex<NodeInfo>,
    /// With the expiry of the certificate that was in use when it was made.
    channel: Mutex<Option<(Channel, Option<i64>)>>,
    commit_wanted: Arc<Notify>,
    refused_at: Mutex<Option<Instant>>,
    /// The manifest of a snapshot that the peer couldn't open, and how long it isn't offered again.
    unusable_snapshot: Mutex<Option<(Bytes, Instant)>>,
}

/// How often the log repeats that a peer refuses this node.
const REFUSAL_EVERY: Duration = Duration::from_secs(10);

impl Link {
    fn new(common: Arc<Common>, id: u64, node: NodeInfo) -> Self {
        Self {
            common,
            id,
            forwards: CallStream::default(),
            read_indexes: CallStream::default(),
            node: Mutex::new(node),
            channel: Mutex::default(),
            commit_wanted: Arc::default(),
            refused_at: Mutex::default(),
            unusable_snapshot: Mutex::default(),
        }
    }

    fn known(&self) -> MutexGuard<'_, NodeInfo> {
        self.node.lock().unwrap_or_else(poisoned)
    }

    /// The peer may have moved.
    fn follow(&self, node: &NodeInfo) {
        let has_moved = {
            let mut known = self.known();
            let has_moved = known.peer_address != node.peer_address;
            if *known != *node {
                *known = node.clone();
            }
            has_moved
        };
        // After the new address is set, so that a channel made to the old one meanwhile is dropped, too.
        if has_moved {
            self.drop_channel();
        }
    }

    pub fn client(&self) -> Result<PeerClient<Channel>, Status> {
        Ok(PeerClient::new(self.channel()?)
            .max_decoding_message_size(PEER_MESSAGE_BYTES_MAX)
            .max_encoding_message_size(PEER_MESSAGE_BYTES_MAX))
    }

    /// For the operator's calls that are forwarded to the leader.
    pub fn operator(&self) -> Result<OperatorClient<Channel>, Status> {
        self.channel().map(OperatorClient::new)
    }

    fn channel(&self) -> Result<Channel, Status> {
        let mut kept = self.channel.lock().unwrap_or_else(poisoned);
        // A connection keeps the certificate of its handshake, and the peer refuses its calls once that has expired.
        let expiry = self.common.to_nodes.as_ref().and_then(TlsTransport::expires_at_s);
        let channel = match &*kept {
            Some((channel, its_expiry)) if *its_expiry == expiry => channel.clone(),
            _ => {
                let made =
                    channel(self.common.transport_to(Some(self.id)), &self.known().peer_address, &self.common.settings)
                        .map_err(|error| Status::invalid_argument(error.to_string()))?;
                kept.insert((made, expiry)).0.clone()
            }
        };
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

    /// The same for `ReadIndex`.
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

    /// Makes the next call reconnect. For a connection on which nothing arrives although the kernel considers it alive.
    pub fn drop_channel(&self) {
        self.channel.lock().unwrap_or_else(poisoned).take();
        self.forwards.close();
        self.read_indexes.close();
    }

    /// Logs that the peer refused this node's envelope, and acts on a notice of removal.
    pub fn note_refusal(&self, status: &Status) {
        if status.code() != Code::PermissionDenied {
            return;
        }
        let details = reason::details(status);
        if let Some(removal) = details.removal {
            self.notify(PeerNotice::Removed { by: self.id, removal });
        }
        let mut refused_at = self.refused_at.lock().unwrap_or_else(poisoned);
        if refused_at.is_none_or(|at| at.elapsed() >= REFUSAL_EVERY) {
            *refused_at = Some(Instant::now());
            tracing::warn!(peer = self.id, reason = details.reason, "a peer refuses this node: {}", status.message());
        }
    }

    pub fn note_unusable_snapshot(&self, manifest: Bytes, for_now: Duration) {
        tracing::error!(peer = self.id, "a peer can't open the snapshot that this node sent, and keeps its old state");
        *self.unusable_snapshot.lock().unwrap_or_else(poisoned) = Some((manifest, Instant::now() + for_now));
        self.notify(PeerNotice::SnapshotUnusable { by: self.id });
    }

    /// The manifest of the snapshot that isn't offered for now.
    pub fn unusable_snapshot(&self) -> Option<Bytes> {
        let noted = self.unusable_snapshot.lock().unwrap_or_else(poisoned);
        noted.as_ref().filter(|(_, until)| Instant::now() < *until).map(|(manifest, _)| manifest.clone())
    }

    /// Passes on what the peer reports about this node. If the queue is full, the peer will report it again.
    pub fn notify(&self, notice: PeerNotice) {
        let _ = self.common.notices.try_send(notice);
    }

    pub fn envelope(&self) -> Envelope {
        let to_incarnation = self.known().incarnation.to_vec().into();
        Envelope { to_node: self.id, to_incarnation, ..envelope::from(&self.common.identity) }
    }
}
