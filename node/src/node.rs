//! The lifecycle of a node: opens its store and its ports, serves, drains and stops.
//!
//! To start, a node:
//! 1. Opens its monitoring and peer ports.
//! 2. Loads its state.
//! 3. Asks the other members whether it must stop, and answers the same question for them.
//! 4. Opens its client ports, and takes part in Raft.
//!
//! To stop, a node:
//! 1. Reports that it isn't ready, so that load balancers stop sending it calls.
//! 2. Transfers leadership, if it is the leader.
//! 3. Closes its client ports, and finishes the calls in progress.
//! 4. Stops its background tasks, Raft and the store.
//!
//! A stopping leader keeps serving clients while it transfers leadership, and forwards their requests to the new
//! leader.
//!
//! To replace a damaged state, a node stops and starts again within the same process (`repair.rs`). Only the monitoring
//! port stays open meanwhile.
//!
//! Invariants
//! * The client ports are closed while the accounts are being loaded, so clients fail over to another node immediately.
//! * The peer port accepts connections even while the state is loading. `jangbu recover` and `jangbu skip-entry`
//!   connect to that port to check whether a member is running, and must not mistake a loading node for a stopped one.
//! * Before a node votes, acknowledges or serves anything, it asks the other members whether a disaster recovery has
//!   replaced its cluster, and whether they remember a longer log than it has.
//! * The node starts an election only when all its ports are open.
//! * When Raft or the store fails, [`Node::serve`] immediately closes all ports and returns the cause. A node that
//!   accepts connections but can't commit is worse than a node that is down.
//! * A node that must exit or reopen its store because of lost or damaged data first checks that its log files are
//!   still in the data directory. If any are missing, it waits until they have been restored. The node's open file
//!   descriptors may be the only remaining way to read the missing files, so closing them could lose the data for good.
//!
//! Not here: signals and files (`main.rs`).

pub mod ports;
pub mod systemd;

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt, future::BoxFuture};
use jangbu_proto::entry::NodeInfo;
use jangbu_raft_store::{
    Damage, DamageKind, DataDirectory, Fatal, Keys, LogStats, Raft, Remedy, Store, StoreConfig, StoreError,
    StoreLoader, type_config::StoredMembership,
};
use jangbu_transport::Listener;
use openraft::async_runtime::WatchReceiver;
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep, timeout, timeout_at},
};
use tokio_util::sync::CancellationToken;

use crate::{
    api::monitoring::MonitoringPort,
    auth::tls::TlsIdentity,
    config::NodeConfig,
    environment::{Environment, draw_id},
    error::NodeError,
    group::{CHECK_FILES_EVERY, Group, stop_notice},
    integrity::{self, repair},
    leadership,
    node::ports::{Listeners, bind_peer_port, close_connections, open_monitoring, serve_while_starting},
    peers::{GROUP, NOTICES_MAX, PeerNotice, identity::Identity},
    process::Process,
    telemetry::loading::log_while_loading,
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

/// How long a node that reopens itself waits for the last users of its old store.
const RELEASE_LIMIT: Duration = Duration::from_secs(60);
const RELEASE_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Runs a node until `stop`; ends with an error when it can't go on.
///
/// The futures here and in [`Node`] are boxed. The code of an async function is generated where it is awaited, so every
/// binary and every test would otherwise compile the whole node again.
pub fn run(
    config: NodeConfig,
    environment: Environment,
    stop: CancellationToken,
) -> BoxFuture<'static, Result<(), NodeError>> {
    let run = async move {
        match stop.run_until_cancelled(Node::start(config, environment)).await {
            Some(started) => started?.serve(stop).await,
            None => Ok(()),
        }
    };
    run.boxed()
}

/// A node whose ports are open.
pub struct Node {
    process: Arc<Process>,
    group: Arc<Group>,
    setup: Setup,
    store: OpenStore,
    api_address: Option<String>,
    /// Errors that end the process.
    endings: mpsc::UnboundedReceiver<NodeError>,
}

/// What a node keeps when it reopens itself.
struct Setup {
    config: NodeConfig,
    environment: Environment,
    monitoring: Option<MonitoringPort>,
    /// The running Raft instance and its log, for the watchdog's probe.
    raft: watch::Sender<Option<(Raft, LogStats)>>,
    /// Until this time, a state that fails with a read error is loaded again instead of being repaired.
    read_error_deadline: Instant,
}

/// Handles on a store that show whether any of its parts is still in use.
struct OpenStore {
    directory: DataDirectory,
    fatal: Fatal,
}

/// The result of one attempt to open a node.
enum Opened {
    Serving(Node),
    /// A committed entry needs a damaged value, so the state must be repaired before the next attempt.
    NeedsRepair {
        setup: Setup,
        damage: Damage,
    },
}

impl Node {
    /// Loads the state and opens the ports. Blocks on the disk, without a time limit. If the state is corrupt, also
    /// blocks on its repair.
    pub fn start(config: NodeConfig, environment: Environment) -> BoxFuture<'static, Result<Self, NodeError>> {
        let start = async move {
            let monitoring = open_monitoring(&config, &environment).await?;
            let read_error_deadline = repair::read_error_deadline(&config);
            let raft = watch::Sender::new(None);
            Self::load(Setup { config, environment, monitoring, raft, read_error_deadline }, None).await
        };
        start.boxed()
    }

    /// Serves until `stop`, then drains. Ends with an error when the node can't go on.
    pub fn serve(self, stop: CancellationToken) -> BoxFuture<'static, Result<(), NodeError>> {
        self.serve_and_reopen(stop).boxed()
    }

    /// Opens the node. `blocking_damage` is damage that must be repaired before the state can be used.
    fn load(mut setup: Setup, mut blocking_damage: Option<Damage>) -> BoxFuture<'static, Result<Self, NodeError>> {
        let attempts = async move {
            // This can repeat for days if no voter can supply a snapshot.
            loop {
                match Self::open(setup, blocking_damage).await? {
                    Opened::Serving(node) => return Ok(node),
                    Opened::NeedsRepair { setup: kept, damage } => {
                        setup = kept;
                        blocking_damage = Some(damage);
                    }
                }
            }
        };
        log_while_loading("the state", attempts.boxed()).boxed()
    }

    /// Starts a node in the order that the head of this file shows.
    async fn open(mut setup: Setup, blocking_damage: Option<Damage>) -> Result<Opened, NodeError> {
        let config = setup.config.clone();
        let environment = setup.environment.clone();
        let tls = TlsIdentity::open(&config)?.map(Arc::new);
        let mut peer_port = bind_peer_port(&config, &environment, tls.as_deref()).await?;
        // Peers can connect while the store loads, but their connections are closed at once.
        let loading = load_store(&config, &environment, tls.as_deref(), blocking_damage, setup.read_error_deadline);
        let mut store = tokio::select! {
            biased;
            store = loading => store?,
            never = close_connections(&mut peer_port) => match never {},
        };
        check_may_start(&config, &environment, tls.as_deref(), &mut store, &mut peer_port).await?;
        let open_store = OpenStore { directory: store.directory.clone(), fatal: store.fatal.clone() };

        let listeners = Listeners::open(peer_port, &config, &environment, tls.as_deref()).await?;
        listeners.keep_chosen_ports(&mut setup.config.listen);
        let info = NodeInfo {
            peer_address: config.advertise.peer.clone().unwrap_or_else(|| listeners.peer.address.clone()),
            client_address: config.advertise.client.clone().unwrap_or_else(|| listeners.client.address.clone()),
            ..info_without_addresses(&config, &environment, tls.as_deref(), &store.directory)
        };
        let identity = Identity::new(config.node_id, info, store.directory.clone(), environment.store.blocking.clone());
        let (end, endings) = mpsc::unbounded_channel();
        let (notify, notices) = mpsc::channel(NOTICES_MAX);
        let process = Arc::new(Process::new(config, environment, identity, tls.as_deref(), notify, end));
        let group = match Group::open(&process, store, notices).await {
            Ok(group) => Arc::new(group),
            Err(error) => {
                // Raft applies the committed entries when it starts, and one of them may need a damaged value.
                let damage = open_store.corruption().ok_or(error)?;
                drop((listeners, process));
                open_store.close().await?;
                return Ok(Opened::NeedsRepair { setup, damage });
            }
        };
        integrity::start(&group);
        leadership::start(&group);
        process.background.spawn(group.clone().log_changes());
        if let Some(tls) = tls {
            process.background.spawn(group.outcomes.clone().follow_handshakes(tls.rejected_client_handshakes()));
            process.background.spawn(tls.watch(process.environment.clock.clone(), process.metrics.clone()));
        }

        let metrics_address = setup.monitoring.as_ref().map(|port| port.address.clone());
        let api_address = listeners.api.as_ref().map(|listener| listener.address.clone());
        tracing::info!(
            node_id = process.config.node_id,
            client = listeners.client.address,
            peer = listeners.peer.address,
            metrics = metrics_address,
            api = api_address,
            "serving"
        );
        listeners.serve(&process, &group, setup.monitoring.as_ref()).await?;
        group.raft.run();
        setup.raft.send_replace(Some((group.raft.clone(), group.log_stats.clone())));
        Ok(Opened::Serving(Self { process, group, setup, store: open_store, api_address, endings }))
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
        self.setup.monitoring.as_ref().map(|port| port.address.as_str())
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
        let current = self.setup.raft.subscribe();
        move || {
            let raft = current.borrow().clone();
            let probe = async move {
                // While files are missing, the core may be waiting to save a vote, and a restart would lose them.
                if let Some((raft, log)) = raft
                    && log.lost_files().is_none()
                {
                    drop(raft.with_raft_state(|_| ()).await);
                }
            };
            probe.boxed()
        }
    }

    /// Serves until `stop` or a fatal error, and reopens the node whenever a repair requires that.
    async fn serve_and_reopen(mut self, stop: CancellationToken) -> Result<(), NodeError> {
        loop {
            let settled_at = repair::read_error_deadline(&self.setup.config);
            let ended = self.serve_until(&stop).await;
            if !matches!(ended, Err(NodeError::MustReopen)) {
                return ended;
            }
            // A node that fails again soon after it has opened keeps its deadline, so that a lasting error is repaired.
            if Instant::now() >= settled_at {
                self.setup.read_error_deadline = repair::read_error_deadline(&self.setup.config);
            }
            match stop.run_until_cancelled(self.reopen()).await {
                Some(reopened) => self = reopened?,
                None => return Ok(()),
            }
        }
    }

    /// Opens a node again that has been closed.
    async fn reopen(self) -> Result<Self, NodeError> {
        let Self { process, group, setup, store, .. } = self;
        let mut blocking_damage = store.corruption();
        // A compaction or a merge may have hit new damage. They are paused for a state that is marked as damaged, so
        // that state may still be usable during its repair.
        let is_marked = group.state.damage().borrow().is_some();
        if !is_marked && let Some(damage) = blocking_damage.take() {
            group.state.record_damage(damage).await;
        }

        if let Some(monitoring) = &setup.monitoring {
            monitoring.report(None);
        }
        drop((process, group));
        store.close().await?;
        Self::load(setup, blocking_damage).await
    }

    /// Waits for `stop` or a fatal error, drains if the node can still be trusted, and closes everything.
    async fn serve_until(&mut self, stop: &CancellationToken) -> Result<(), NodeError> {
        let ended = tokio::select! {
            biased;
            cause = self.must_end() => Err(cause),
            () = stop.cancelled() => Ok(()),
        };
        match &ended {
            Ok(()) => {}
            Err(NodeError::MustReopen) => tracing::warn!("this node is reopening its store because of damaged data"),
            Err(cause) => tracing::error!(%cause, "fatal error: this node is stopping"),
        }
        // If Raft and the store still work, the node finishes its calls. A leader's own removal is among them.
        let may_drain = matches!(
            ended,
            Ok(()) | Err(NodeError::Removed { .. } | NodeError::MustReopen | NodeError::FailingDisk { .. })
        );
        if may_drain && self.group.fatal.cause().is_none() {
            self.drain().await;
        }
        tokio::join!(self.close(), record_permanent_stop(&self.process.identity, &ended));
        ended
    }

    /// Waits until this node must exit or reopen, and returns the cause. If lost data is the cause, also waits until
    /// the log's files are in place.
    async fn must_end(&mut self) -> NodeError {
        let mut cause = self.failed().await;
        loop {
            let store_error = self.group.fatal.cause();
            if let Some(error) = &store_error
                && !error.is_lost_data()
            {
                return store_failed(error);
            }
            let is_lost_data = match cause {
                NodeError::MustReopen | NodeError::FailingDisk { .. } => true,
                NodeError::Removed { .. } | NodeError::Superseded { .. } => false,
                _ => store_error.is_some(),
            };
            if !is_lost_data {
                return cause;
            }

            // A hung disk must not keep the node from stopping.
            let _ = timeout(LOG_CLOSE_LIMIT, self.group.log.check_files()).await;
            if self.group.log_stats.lost_files().is_none() {
                return cause;
            }
            tokio::select! {
                biased;
                Some(later) = self.endings.recv() => cause = later,
                () = sleep(CHECK_FILES_EVERY) => {}
            }
        }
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
                Ok(()) => "its task exited".to_owned(),
            }
        };
        tokio::select! {
            biased;
            // The store's error comes first: it is the cause when both fail.
            cause = fatal.raised() => store_failed(&cause),
            Some(cause) = self.endings.recv() => cause,
            cause = raft_stopped => match fatal.cause() {
                Some(store) => store_failed(&store),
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
            Ok((leader, term)) => tracing::info!(leader, term, "leadership was transferred"),
            // The others will elect a leader when this node is gone.
            Err(error) => tracing::warn!(%error, "failed to transfer leadership"),
        }
    }

    /// Stops Raft and all tasks without draining, and waits a bounded time for them to end.
    async fn close(&self) {
        let Process { write_capacity, clients, background, .. } = &*self.process;
        write_capacity.close();
        clients.stop.cancel();
        background.stop.cancel();
        self.setup.raft.send_replace(None);
        // A Raft core that hangs must not keep the process.
        if timeout(TASKS_LIMIT, self.group.raft.shutdown()).await.is_err() {
            tracing::warn!("the Raft core did not stop in time");
        }
        let ended = async {
            background.ended().await;
            clients.ended().await;
        };
        if timeout(TASKS_LIMIT, ended).await.is_err() {
            tracing::warn!("some tasks did not stop in time");
        }
        match timeout(LOG_CLOSE_LIMIT, self.group.log.close()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "the log was not closed cleanly"),
            Err(_) => tracing::warn!("the log was not closed cleanly: the disk did not respond in time"),
        }
        // On a stalled disk, the digests that were saved earlier remain.
        let _ = timeout(TASKS_LIMIT, self.group.repair.save_digests(self.group.state.digest_history())).await;
        tracing::info!("stopped");
    }
}

impl OpenStore {
    /// Returns the corruption that has stopped the store, if that was the cause.
    fn corruption(&self) -> Option<Damage> {
        match &*self.fatal.cause()? {
            StoreError::Corrupt(damage) => Some(damage.clone()),
            _ => None,
        }
    }

    /// Waits until no task or thread uses the store any more, and unlocks its directory.
    async fn close(self) -> Result<(), NodeError> {
        let released = async {
            while self.fatal.has_clones() || self.directory.has_clones() {
                sleep(RELEASE_POLL_INTERVAL).await;
            }
        };
        timeout(RELEASE_LIMIT, released).await.map_err(|_| NodeError::MustReopen)
    }
}

fn store_failed(cause: &StoreError) -> NodeError {
    match cause.remedy() {
        Remedy::Retry | Remedy::Repair => NodeError::MustReopen,
        Remedy::Fence | Remedy::Exit => NodeError::Fenced(cause.to_string()),
    }
}

/// Opens the log and the state, and loads all accounts. Repairs the state first if it can't be used. Blocks on the
/// disk, and during a repair on the peers.
async fn load_store(
    config: &NodeConfig,
    environment: &Environment,
    tls: Option<&TlsIdentity>,
    blocking_damage: Option<Damage>,
    read_error_deadline: Instant,
) -> Result<Store, NodeError> {
    let loader = StoreLoader::open(store_config(config, environment), environment.store.clone()).await?;
    if loader.directory.was_removed() {
        return Err(NodeError::Removed { node: config.node_id, how: "recorded in its data directory".into() });
    }
    let mut loaded = match blocking_damage {
        Some(damage) => Err(StoreError::Corrupt(damage)),
        None => loader.load().await,
    };
    // Only the state is retried or repaired here. The log has just been recovered, so any other error is final.
    while let Err(StoreError::Corrupt(damage)) = loaded {
        if damage.kind == DamageKind::ReadError && Instant::now() < read_error_deadline {
            tracing::warn!(damage = damage.detail, "failed to read the state; will retry");
            sleep(repair::RETRY_PAUSE).await;
            loaded = loader.load().await;
            continue;
        }
        let (process, notices) = process_without_ports(config, environment, tls, &loader.directory);
        repair::repair_before_start(&process, &loader.repair, &damage).await?;
        loaded = loader.load().await;
        if loaded.is_err() {
            // The voters of a superseded cluster never come back, so the repair could wait forever.
            ask_members(&process, notices, &loader.repair.membership().await?).await?;
            sleep(repair::RETRY_PAUSE).await;
        }
    }
    Ok(loaded?)
}

/// Asks the members whether this node must stop, and answers those that ask the same. Blocks on the peers.
async fn check_may_start(
    config: &NodeConfig,
    environment: &Environment,
    tls: Option<&TlsIdentity>,
    store: &mut Store,
    peer_port: &mut Listener,
) -> Result<(), NodeError> {
    let membership = store.newest_membership().await?;
    let (process, notices) = process_without_ports(config, environment, tls, &store.directory);
    process.peers.common.log_positions.start_at(store.log_stats.anchored_position());
    let asked = tokio::select! {
        biased;
        asked = ask_members(&process, notices, &membership) => asked,
        never = serve_while_starting(&process, peer_port) => match never {},
    };
    asked.inspect_err(|cause| stop_notice::fence_if_rolled_back(&store.reader, cause))
}

/// Asks the members whether this node must stop. If so, marks the data directory and fails.
async fn ask_members(
    process: &Process,
    notices: mpsc::Receiver<PeerNotice>,
    membership: &StoredMembership,
) -> Result<(), NodeError> {
    let asked = stop_notice::ask_before_start(&process.peers, notices, membership).await;
    record_permanent_stop(&process.identity, &asked).await;
    asked
}

/// Marks the data directory if the node ends because it was removed, or because its cluster was superseded. A failure
/// is only logged, because the node will ask its members again at its next start.
async fn record_permanent_stop(identity: &Identity, ended: &Result<(), NodeError>) {
    let marked = match ended {
        Err(NodeError::Superseded { successor, .. }) => {
            timeout(LOG_CLOSE_LIMIT, identity.mark_superseded(*successor)).await
        }
        Err(NodeError::Removed { .. }) => timeout(LOG_CLOSE_LIMIT, identity.mark_removed()).await,
        _ => return,
    };
    match marked {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::error!(%error, "failed to mark the data directory as out of service"),
        Err(_) => {
            tracing::error!("failed to mark the data directory as out of service: the disk did not respond in time")
        }
    }
}

/// Returns the state of a process that calls its peers, but serves no port. Also returns the peers' notices.
fn process_without_ports(
    config: &NodeConfig,
    environment: &Environment,
    tls: Option<&TlsIdentity>,
    directory: &DataDirectory,
) -> (Process, mpsc::Receiver<PeerNotice>) {
    let info = info_without_addresses(config, environment, tls, directory);
    let identity = Identity::new(config.node_id, info, directory.clone(), environment.store.blocking.clone());
    let (notify, notices) = mpsc::channel(NOTICES_MAX);
    let (end, _) = mpsc::unbounded_channel();
    (Process::new(config.clone(), environment.clone(), identity, tls, notify, end), notices)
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

fn info_without_addresses(
    config: &NodeConfig,
    environment: &Environment,
    tls: Option<&TlsIdentity>,
    directory: &DataDirectory,
) -> NodeInfo {
    NodeInfo {
        data_center: config.data_center.clone(),
        incarnation: directory.identity().incarnation,
        cluster_version_max: config.limits.cluster_version_max,
        read_replica: tls.map_or(environment.is_read_replica_without_tls, |tls| tls.is_read_replica),
        ..NodeInfo::default()
    }
}
