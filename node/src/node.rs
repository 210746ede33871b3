//! The lifecycle of a node: opens its store and its ports, serves, drains and stops.
//!
//! ```text
//! start ─► monitoring and peer ports open ─► state is loaded ─► ports for clients open ─► Raft runs
//! stop ─► not ready any more ─► leadership transferred ─► client port closes, its calls end ─► tasks, Raft, store
//! ```
//!
//! Clients are served until the leadership has moved: their requests are forwarded to the new leader.
//!
//! Invariants
//! * The ports for clients are closed while the accounts are loaded, so clients turn to another node at once.
//! * The peer port accepts connections from the start: `jangbu recover` and `jangbu skip-entry` tell by it that a
//!   member runs, and must not take a loading node for a stopped one.
//! * Raft campaigns only when all ports are open.
//! * When Raft or the store can't be trusted any more, [`Node::serve`] closes all ports at once and returns the cause.
//!   A node that listens but can't commit is worse than one that is gone.
//!
//! Not here: signals and files (`main.rs`).

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt, TryFutureExt, future::BoxFuture};
use jangbu_proto::entry::NodeInfo;
use jangbu_raft_store::{Keys, Store, StoreConfig};
use openraft::async_runtime::WatchReceiver;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout, timeout_at},
};
use tokio_util::sync::CancellationToken;

use crate::{
    config::NodeConfig,
    environment::{Environment, draw_id},
    error::NodeError,
    group::Group,
    identity::Identity,
    loading::log_while_loading,
    monitoring::MonitoringPort,
    peers::{GROUP, NOTICES_MAX},
    ports::{Listeners, bind_peer_port, close_connections, open_monitoring},
    process::Process,
    tls::TlsIdentity,
};

/// How long the last tasks may take to end once they are stopped.
const TASKS_LIMIT: Duration = Duration::from_secs(2);

/// How long a stopping node waits for the log's last sync and its anchor. A hung disk must not keep the process alive.
const LOG_CLOSE_LIMIT: Duration = Duration::from_secs(5);

/// How long the peer port stays open after the last write was answered. In this time the last responses leave, and
/// nodes that still forward here learn that they shouldn't.
const PEERS_NOTICE: Duration = Duration::from_millis(100);

/// The longest wait for the transfer of the leadership, so that the rest of the drain has time left.
const TRANSFER_LIMIT: Duration = Duration::from_secs(3);

/// How long a stopping node reports "not ready" before it goes on, so that load balancers notice. The time can be
/// short, because the node forwards the requests that still arrive.
const BALANCERS_NOTICE: Duration = Duration::from_millis(100);

/// Runs a node until `stop`; ends with an error when it can't go on.
///
/// The futures here and in [`Node`] are boxed. The code of an async function is generated where it is awaited, so every
/// binary and every test would otherwise compile the whole node again.
pub fn run(
    config: NodeConfig,
    environment: Environment,
    stop: CancellationToken,
) -> BoxFuture<'static, Result<(), NodeError>> {
    Node::start(config, environment).and_then(|node| node.serve(stop)).boxed()
}

/// A node whose ports are open.
pub struct Node {
    process: Arc<Process>,
    group: Arc<Group>,
    monitoring: Option<MonitoringPort>,
    api_address: Option<String>,
    /// Errors that end the process.
    endings: mpsc::UnboundedReceiver<NodeError>,
}

impl Node {
    /// Loads the state and opens the ports. Blocks on the disk, without a time limit.
    pub fn start(config: NodeConfig, environment: Environment) -> BoxFuture<'static, Result<Self, NodeError>> {
        log_while_loading("the state", Self::open(config, environment).boxed()).boxed()
    }

    /// Serves until `stop`, then drains. Ends with an error when the node can't go on.
    pub fn serve(self, stop: CancellationToken) -> BoxFuture<'static, Result<(), NodeError>> {
        self.serve_until(stop).boxed()
    }

    /// Starts a node in the order that the head of this file shows.
    async fn open(config: NodeConfig, environment: Environment) -> Result<Self, NodeError> {
        let tls = TlsIdentity::open(&config)?.map(Arc::new);
        let monitoring = open_monitoring(&config, &environment).await?;
        let mut peer_port = bind_peer_port(&config, &environment, tls.as_deref()).await?;
        // Peers can connect while the store loads, but their connections are closed at once.
        let store = tokio::select! {
            biased;
            store = load_store(&config, &environment) => store?,
            never = close_connections(&mut peer_port) => match never {},
        };

        let listeners = Listeners::open(peer_port, &config, &environment, tls.as_deref()).await?;
        let is_read_replica = match &tls {
            Some(tls) => tls.is_read_replica,
            None => environment.is_read_replica_without_tls,
        };
        let info = node_info(&config, &listeners, &store, is_read_replica);
        let identity = Identity::new(config.node_id, info, store.directory.clone(), environment.store.blocking.clone());
        let (end, endings) = mpsc::unbounded_channel();
        let (notify, notices) = mpsc::channel(NOTICES_MAX);
        let process = Arc::new(Process::new(config, environment, identity, tls.as_deref(), notify, end));
        let group = Arc::new(Group::open(&process, store, notices).await?);
        if let Some(tls) = tls {
            process.background.spawn(tls.watch(process.environment.clock.clone(), process.metrics.clone()));
        }

        let metrics_address = monitoring.as_ref().map(|port| port.address.clone());
        let api_address = listeners.api.as_ref().map(|listener| listener.address.clone());
        tracing::info!(
            node_id = process.config.node_id,
            client = listeners.client.address,
            peer = listeners.peer.address,
            metrics = metrics_address,
            api = api_address,
            "serving"
        );
        listeners.serve(&process, &group, monitoring.as_ref()).await?;
        group.raft.run();
        Ok(Self { process, group, monitoring, api_address, endings })
    }

    /// Returns the advertised address (host:port) of the client port.
    pub fn client_address(&self) -> &str {
        &self.process.identity.info.client_address
    }

    /// Returns the advertised address (host:port) of the peer port.
    pub fn peer_address(&self) -> &str {
        &self.process.identity.info.peer_address
    }

    /// Returns the address (host:port) of the monitoring port, if there is one.
    pub fn metrics_address(&self) -> Option<&str> {
        self.monitoring.as_ref().map(|port| port.address.as_str())
    }

    /// Returns the address (host:port) of the HTTP API, if there is one.
    pub fn api_address(&self) -> Option<&str> {
        self.api_address.as_deref()
    }

    /// Returns a probe for the watchdog. The probe's future completes once the Raft core has handled a message.
    ///
    /// The probe ignores the quorum and the disk, because a restart fixes neither. It also completes if the core has
    /// stopped, because the node then ends by itself.
    pub fn core_answers(&self) -> impl Fn() -> BoxFuture<'static, ()> + Send + Sync + 'static {
        let raft = self.group.raft.clone();
        move || {
            let raft = raft.clone();
            async move { drop(raft.with_raft_state(|_| ()).await) }.boxed()
        }
    }

    /// Waits for `stop` or a fatal error, drains if the node can still be trusted, and closes everything.
    async fn serve_until(mut self, stop: CancellationToken) -> Result<(), NodeError> {
        let ended = tokio::select! {
            biased;
            cause = self.failed() => Err(cause),
            () = stop.cancelled() => Ok(()),
        };
        if let Err(cause) = &ended {
            tracing::error!(%cause, "fatal error: this node stops");
        }
        // A removed node is intact, so it finishes its calls. If it was the leader, the removal itself is among them.
        if matches!(ended, Ok(()) | Err(NodeError::Removed { .. })) {
            self.drain().await;
        }
        self.close().await;
        ended
    }

    /// Waits until this node can't go on, and returns the cause.
    async fn failed(&mut self) -> NodeError {
        let Group { raft, fatal, leadership, .. } = &*self.group;
        let metrics = raft.metrics();
        // The end of Raft's task closes this channel. It also closes that of the metrics, but waiting there would wake
        // this task at every entry.
        let mut leadership = leadership.clone();
        let raft_stopped = async {
            while leadership.changed().await.is_ok() {}
            match &metrics.borrow_watched().running_state {
                Err(fatal) => fatal.to_string(),
                Ok(()) => "its task has ended".to_owned(),
            }
        };
        tokio::select! {
            biased;
            // The store's error comes first: it is the cause when both fail.
            cause = fatal.raised() => NodeError::Fenced(cause.to_string()),
            Some(cause) = self.endings.recv() => cause,
            cause = raft_stopped => match fatal.cause() {
                Some(store) => NodeError::Fenced(store.to_string()),
                None => NodeError::RaftStopped(cause),
            },
        }
    }

    /// Transfers the leadership, stops accepting calls, and waits for the calls in progress, all within
    /// `limits.drain_ms_max`.
    async fn drain(&self) {
        tracing::info!("stopping");
        let Process { config, write_capacity, clients, .. } = &*self.process;
        let deadline = Instant::now() + config.limits.drain_max();
        self.transfer_leadership(deadline).await;
        clients.stop.cancel();
        write_capacity.close();
        // Writes that other nodes have forwarded hold write capacity too, so they are answered before the peer port
        // closes.
        let answered = async {
            clients.ended().await;
            write_capacity.emptied().await;
            sleep(PEERS_NOTICE).await;
        };
        if timeout_at(deadline, answered).await.is_err() {
            tracing::warn!("some calls were aborted");
        }
    }

    /// Reports "not ready", and then transfers the leadership to the most up-to-date voter if this node leads. Blocks
    /// on that voter.
    async fn transfer_leadership(&self, deadline: Instant) {
        self.process.draining.send_replace(true);
        sleep(BALANCERS_NOTICE.min(deadline.saturating_duration_since(Instant::now()))).await;
        if !self.group.leadership.borrow().is_here() {
            return;
        }
        let limit = deadline.min(Instant::now() + TRANSFER_LIMIT);
        match self.group.membership.move_leader(None, limit).await {
            Ok((leader, term)) => tracing::info!(leader, term, "the leadership was transferred"),
            // The others will elect a leader when this node is gone.
            Err(error) => tracing::warn!(%error, "the leadership could not be transferred"),
        }
    }

    /// Stops Raft and all tasks without draining, and waits a bounded time for them to end.
    async fn close(self) {
        let Process { write_capacity, clients, background, .. } = &*self.process;
        write_capacity.close();
        clients.stop.cancel();
        background.stop.cancel();
        // A Raft core that hangs must not keep the process.
        if timeout(TASKS_LIMIT, self.group.raft.shutdown()).await.is_err() {
            tracing::warn!("the Raft core did not stop in time");
        }
        let ended = async {
            background.ended().await;
            clients.ended().await;
        };
        if timeout(TASKS_LIMIT, ended).await.is_err() {
            tracing::warn!("some tasks did not end in time");
        }
        match timeout(LOG_CLOSE_LIMIT, self.group.log.close()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "the log was not closed cleanly"),
            Err(_) => tracing::warn!("the log was not closed cleanly: the disk did not respond in time"),
        }
        tracing::info!("stopped");
    }
}

/// Opens the log and the state, and loads all accounts. Blocks on the disk.
async fn load_store(config: &NodeConfig, environment: &Environment) -> Result<Store, NodeError> {
    let mut store = jangbu_raft_store::open(store_config(config, environment), environment.store.clone()).await?;
    store.ensure_snapshot_covers_purged_log().await?;
    Ok(store)
}

fn store_config(config: &NodeConfig, environment: &Environment) -> StoreConfig {
    StoreConfig {
        data_dir: config.data_dir.clone(),
        group: GROUP,
        node_id: config.node_id,
        new_incarnation: draw_id(&*environment.entropy),
        new_keys: Keys::new(draw_id(&*environment.entropy), draw_id(&*environment.entropy)),
        log: config.log(),
        state: config.state(),
    }
}

fn node_info(config: &NodeConfig, listeners: &Listeners, store: &Store, read_replica: bool) -> NodeInfo {
    let identity = store.directory.identity();
    NodeInfo {
        peer_address: config.advertise.peer.clone().unwrap_or_else(|| listeners.peer.address.clone()),
        client_address: config.advertise.client.clone().unwrap_or_else(|| listeners.client.address.clone()),
        data_center: config.data_center.clone(),
        incarnation: identity.incarnation,
        cluster_version_max: config.limits.cluster_version_max,
        read_replica,
    }
}
