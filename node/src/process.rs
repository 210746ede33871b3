//! The per-process state, shared by all Raft groups and ports: configuration, identity, peers, admission, metrics.
//!
//! Not here: what belongs to one group (`group.rs`), starting and stopping (`node.rs`).

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64},
};

use jangbu_raft_store::panics::critical_task;
use tokio::{
    runtime::Handle,
    sync::{mpsc, watch},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    auth::tls::TlsIdentity,
    clock::{skew::ClockSkew, trusted_clock::TrustedClock},
    config::NodeConfig,
    environment::Environment,
    error::NodeError,
    limits::{
        concurrency::ConcurrencyLimit, per_identity::IdentityLimit, tenant_reads::TenantReads,
        write_capacity::WriteCapacity,
    },
    peers::{PeerNotice, Peers, identity::Identity},
    telemetry::metrics::Metrics,
};

/// The most long polls of one identity. Each poll reads again whenever entries were applied, and a consumer needs one.
pub(crate) const LONG_POLLS_MAX: usize = 16;

pub struct Process {
    pub config: NodeConfig,
    pub environment: Environment,
    pub identity: Arc<Identity>,
    /// The node's certificates and keys, which are absent if TLS is off.
    pub tls: Option<TlsIdentity>,
    pub metrics: Arc<Metrics>,
    pub peers: Arc<Peers>,
    pub write_capacity: Arc<WriteCapacity>,
    pub concurrency: Arc<ConcurrencyLimit>,
    pub tenant_reads: Arc<TenantReads>,
    /// The limit on long polls, which gRPC and HTTP share.
    pub long_polls: Arc<IdentityLimit>,
    pub clock: Arc<TrustedClock>,
    pub clock_skew: Arc<ClockSkew>,
    /// How much more free space the last refused snapshot needed, or 0. The next purge of the log resets it.
    pub snapshot_shortfall_bytes: Arc<AtomicU64>,
    /// While true, this node reports that it isn't ready and transfers its leadership away.
    pub draining: watch::Sender<bool>,
    /// Whether this node may be about to exit or to reopen its store because of damage (`repair/departure.rs`).
    pub is_leaving: AtomicBool,
    /// An error that is sent to this channel ends the process.
    pub end: mpsc::UnboundedSender<NodeError>,
    /// The tasks that don't serve clients. They are stopped last.
    pub background: Tasks,
    /// The tasks of the ports for clients, and of their calls. They are stopped first.
    pub clients: Tasks,
}

impl Process {
    /// Creates the shared state. Notices about peers are sent to `notices`, and fatal errors to `end`.
    pub fn new(
        config: NodeConfig,
        environment: Environment,
        identity: Identity,
        tls: Option<&TlsIdentity>,
        notices: mpsc::Sender<PeerNotice>,
        end: mpsc::UnboundedSender<NodeError>,
    ) -> Self {
        let identity = Arc::new(identity);
        let metrics = Metrics::new(config.node_id);
        let limits = &config.limits;
        let clock = Arc::new(environment.trusted_clock());
        let to_nodes = tls.map(|tls| tls.peer_transport(environment.transport.clone()));
        let timings = config.network.timings();
        let latency_target = if limits.overload_control { Some(timings.latency_target) } else { None };
        let peers = Peers::new(identity.clone(), timings, config.http2(), &environment, to_nodes, notices);
        Self {
            peers: Arc::new(peers),
            write_capacity: Arc::new(WriteCapacity::new(limits, environment.entropy.clone(), metrics.clone())),
            concurrency: ConcurrencyLimit::new(latency_target, environment.entropy.clone(), metrics.clone()),
            tenant_reads: Arc::new(TenantReads::new(limits.reads_max, metrics.clone())),
            long_polls: Arc::new(IdentityLimit::new(LONG_POLLS_MAX, "too many long polls for this identity")),
            clock_skew: Arc::new(ClockSkew::new(clock.clone(), metrics.clone(), limits.clock_skew_max())),
            clock,
            snapshot_shortfall_bytes: Arc::default(),
            draining: watch::Sender::new(false),
            is_leaving: AtomicBool::new(false),
            end,
            background: Tasks::default(),
            clients: Tasks::on(environment.client_runtime.clone()),
            tls: tls.cloned(),
            identity,
            metrics,
            environment,
            config,
        }
    }
}

/// Tasks that are stopped together and waited for.
#[derive(Clone, Default)]
pub struct Tasks {
    pub tracker: TaskTracker,
    pub stop: CancellationToken,
    /// The runtime that runs the tasks. If it is absent, each task runs on the runtime that spawns it.
    runtime: Option<Handle>,
}

impl Tasks {
    /// Creates an empty set of tasks that run on `runtime`.
    fn on(runtime: Option<Handle>) -> Self {
        Self { runtime, ..Self::default() }
    }

    pub fn runtime(&self) -> Option<Handle> {
        self.runtime.clone()
    }

    /// Runs a task to its end, even after `stop`. A panic of the task ends the process, so the task of a single call is
    /// spawned on `tracker` instead.
    pub fn spawn_to_end(&self, task: impl Future<Output = ()> + Send + 'static) {
        let task = critical_task(task);
        match &self.runtime {
            Some(runtime) => self.tracker.spawn_on(task, runtime),
            None => self.tracker.spawn(task),
        };
    }

    /// Runs a task until it ends or the tasks are stopped, at whichever `await` it is then.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        self.spawn_to_end(async move {
            let _ = stop.run_until_cancelled(task).await;
        });
    }

    /// Waits until all tasks have ended.
    pub async fn ended(&self) {
        self.tracker.close();
        self.tracker.wait().await;
    }
}
