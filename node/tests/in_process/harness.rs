//! The test harness: starts nodes, calls them, and polls for conditions.

use std::{
    collections::BTreeMap,
    fmt::Debug,
    net::{TcpListener, UdpSocket},
    ops::Range,
    path::PathBuf,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use futures_util::future::BoxFuture;
use jangbu_node::{Environment, Node, NodeConfig, NodeError, config::Network};
use jangbu_proto::{
    cluster::v1::{InitializeRequest, StatusReply, StatusRequest, operator_client::OperatorClient},
    convert::u128_from_wire,
    jangbu::v1::{
        Account, CreateAccountsRequest, CreateTransfersReply, CreateTransfersRequest, Local, LookupAccountsRequest,
        ReadOptions, Transfer, Uint128, ledger_client::LedgerClient, read_options::Consistency,
    },
};
use jangbu_raft_store::blocking::{Blocking, Lane, Work};
use tempfile::TempDir;
use tokio::{
    runtime::{Builder, Runtime},
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status, transport::Channel};

/// The deadline of all waits. It is far longer than anything here takes, so only a test that hangs reaches it.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// The time between two checks of a condition, which is short against an election.
pub const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The status of an account or a transfer that was created.
pub const CREATED: u32 = u32::MAX;

/// The status of a transfer that was made before, with the same body.
pub const EXISTS: u32 = 46;

/// Nodes in this process, and the directory that holds their data.
pub struct Cluster {
    pub nodes: BTreeMap<u64, Running>,
    pub directory: TempDir,
    /// Changes a node's configuration at each of its starts.
    pub adjust: fn(&mut NodeConfig),
    /// Returns the environment of the node with this id. Tests inject faults through it.
    environment_of: Box<dyn Fn(u64) -> Environment + Send + Sync>,
}

/// A node on a runtime of its own, so that all its tasks can be ended together.
pub struct Running {
    tasks: Tasks,
    pub client_address: String,
    pub peer_address: String,
    pub metrics_address: Option<String>,
    pub api_address: Option<String>,
    /// The check that resets systemd's watchdog.
    pub core_answers: Box<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>,
    pub stop: CancellationToken,
    pub ended: JoinHandle<Result<(), NodeError>>,
}

/// The runtime and the store's threads of a node that is starting or running.
struct Tasks {
    runtime: Option<Runtime>,
    /// Alive while the store's own threads, which no runtime ends, may still write to the node's directory.
    store_work: Weak<()>,
}

/// The store's threads behind a filter.
struct Intercepted<F> {
    blocking: Arc<dyn Blocking>,
    filter: F,
}

impl<F: Fn(Lane, Work) -> Option<Work> + Send + Sync + 'static> Blocking for Intercepted<F> {
    fn run(&self, lane: Lane, work: Work) -> BoxFuture<'static, ()> {
        match (self.filter)(lane, work) {
            Some(work) => self.blocking.run(lane, work),
            // `run_blocking` waits for the result itself.
            None => Box::pin(async {}),
        }
    }
}

/// Passes the store's work through `filter`, which returns what to run instead, or `None` if it holds the work back.
pub fn intercepted(
    mut environment: Environment,
    filter: impl Fn(Lane, Work) -> Option<Work> + Send + Sync + 'static,
) -> Environment {
    environment.store.blocking = Arc::new(Intercepted { blocking: environment.store.blocking, filter });
    environment
}

impl Running {
    /// Ends the node's tasks, and waits for the store's threads. Afterwards, nothing holds its directory or its ports.
    async fn tear_down(&mut self) {
        // The check holds a handle of Raft, which must go with the node.
        self.core_answers = Box::new(|| Box::pin(async {}));
        self.tasks.end().await;
    }
}

impl Tasks {
    async fn end(&mut self) {
        let runtime = self.runtime.take().expect("the node runs");
        #[expect(clippy::disallowed_methods, reason = "a runtime must not be waited for in a task")]
        let waited = tokio::task::spawn_blocking(move || runtime.shutdown_timeout(PATIENCE));
        waited.await.expect("a runtime can be shut down");

        let deadline = Instant::now() + PATIENCE;
        while self.store_work.strong_count() > 0 {
            assert!(Instant::now() < deadline, "the store's threads still work for a node that is gone");
            sleep(Duration::from_millis(5)).await;
        }
    }
}

/// Lengthens the election timeout, so that a stall of a busy machine causes no election. An election would fail the
/// calls that tests make only once.
pub fn slow_elections(config: &mut NodeConfig) {
    config.network = Network::Metro;
}

/// Lengthens the leader's lease, for tests of a leader that has lost its followers and hasn't noticed yet.
pub fn long_leases(config: &mut NodeConfig) {
    config.network = Network::Continent;
}

/// Makes each snapshot purge the whole log behind it, so that a node that was away needs the snapshot.
pub fn no_log_retention(config: &mut NodeConfig) {
    config.storage.log_retention_entries = 0;
    config.storage.absent_voter_log_bytes = 0;
}

impl Cluster {
    /// Starts a cluster of nodes 1 to `count`, and waits until they are ready.
    pub async fn of(count: u64) -> Self {
        Self::adjusted(count, slow_elections).await
    }

    /// Starts a cluster of nodes 1 to `count`, and creates accounts 1 and 2.
    pub async fn with_accounts(count: u64) -> Self {
        let cluster = Self::of(count).await;
        cluster.open_accounts().await;
        cluster
    }

    /// Starts a cluster of nodes 1 to `count`, whose configurations `adjust` changes.
    pub async fn adjusted(count: u64, adjust: fn(&mut NodeConfig)) -> Self {
        Self::fresh(count, adjust).await.initialized().await
    }

    /// Starts a cluster of nodes 1 to `count`, each in the environment that `environment_of` returns for its id.
    pub async fn in_environments(
        count: u64,
        adjust: fn(&mut NodeConfig),
        environment_of: impl Fn(u64) -> Environment + Send + Sync + 'static,
    ) -> Self {
        Self::fresh_in(count, adjust, Box::new(environment_of)).await.initialized().await
    }

    /// Bootstraps a cluster from the fresh nodes, and waits until they are ready.
    pub async fn initialized(self) -> Self {
        let peer_addresses = self.nodes.values().map(|node| node.peer_address.clone()).collect();
        let mut operator = self.operator(1).await;
        operator
            .initialize(InitializeRequest { peer_addresses, ..Default::default() })
            .await
            .expect("fresh nodes make a cluster");

        for id in 1..=self.nodes.len() as u64 {
            self.until_ready(id).await;
        }
        self
    }

    /// Starts nodes 1 to `count`, and doesn't bootstrap a cluster.
    pub async fn fresh(count: u64, adjust: fn(&mut NodeConfig)) -> Self {
        Self::fresh_in(count, adjust, Box::new(|_| Environment::production())).await
    }

    /// Starts nodes 1 to `count`, each in the environment for its id, and doesn't bootstrap a cluster.
    pub async fn fresh_in(
        count: u64,
        adjust: fn(&mut NodeConfig),
        environment_of: Box<dyn Fn(u64) -> Environment + Send + Sync>,
    ) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut cluster = Self { nodes: BTreeMap::new(), directory, adjust, environment_of };
        for id in 1..=count {
            cluster.start(id).await;
        }
        cluster
    }

    /// Starts a node, at the addresses it had before.
    pub async fn start(&mut self, id: u64) {
        self.try_start(id).await.expect("the node starts");
    }

    /// Starts a node, or returns the error with which it refuses to start.
    pub async fn try_start(&mut self, id: u64) -> Result<(), NodeError> {
        let config = self.config(id);
        let node = run(config, &|| (self.environment_of)(id)).await?;
        jangbu_raft_store::testing::leave_without_destructors();
        self.nodes.insert(id, node);
        Ok(())
    }

    /// Starts a node that must fail, at its start or later. Waits until it has ended, and returns the cause.
    pub async fn start_and_end(&mut self, id: u64) -> NodeError {
        let mut node = match run(self.config(id), &|| (self.environment_of)(id)).await {
            Ok(node) => node,
            Err(error) => return error,
        };
        let ended = timeout(PATIENCE, &mut node.ended).await.expect("the node ends").expect("without a panic");
        node.tear_down().await;
        ended.expect_err("it can't go on")
    }

    /// Returns the configuration for a node's next start. A node that has run before keeps its client and peer
    /// addresses.
    pub fn config(&self, id: u64) -> NodeConfig {
        let previous = self.nodes.get(&id);
        let client = previous.map_or_else(free_address, |node| node.client_address.clone());
        let peer = previous.map_or_else(free_address, |node| node.peer_address.clone());
        // A node closes this port while it repairs itself. Another test could then take an ephemeral port.
        let api = free_address();
        let data_dir = self.data_dir(id).display().to_string();
        let toml = format!(
            r#"node_id = {id}
data_dir = "{data_dir}"
data_center = "dc{id}"

[listen]
client = "{client}"
peer = "{peer}"
metrics = "127.0.0.1:0"
api = "{api}"

[tls]
mode = "off"
"#
        );

        let mut config = NodeConfig::read(&toml, [], []).expect("the configuration is good");
        // Small segments let a new node start sooner, because it fills its first segment with zeros.
        config.storage.log_segment_bytes = Some(4 << 20);
        config.state_overrides.repair_wait_max = Some(Duration::from_secs(1));
        (self.adjust)(&mut config);
        config
    }

    pub fn data_dir(&self, id: u64) -> PathBuf {
        self.directory.path().join(format!("node-{id}"))
    }

    /// Stops a node as SIGTERM does, and waits until it has ended.
    pub async fn stop(&mut self, id: u64) {
        let node = self.nodes.get_mut(&id).expect("the node runs");
        node.stop.cancel();
        let ended = timeout(PATIENCE, &mut node.ended).await.expect("the node ends").expect("without a panic");
        ended.expect("a node that is asked to stop has no error");
        node.tear_down().await;
    }

    /// Ends a node as a crash does: its tasks are dropped, and its connections break.
    pub async fn kill(&mut self, id: u64) {
        let node = self.nodes.get_mut(&id).expect("the node runs");
        node.tear_down().await;
        let _ = (&mut node.ended).await;
    }

    pub async fn ledger(&self, id: u64) -> LedgerClient<Channel> {
        LedgerClient::new(channel(&self.nodes[&id].client_address))
    }

    pub async fn operator(&self, id: u64) -> OperatorClient<Channel> {
        OperatorClient::new(channel(&self.nodes[&id].client_address))
    }

    /// Returns a node's status, or `None` if the call fails.
    pub async fn status(&self, id: u64) -> Option<StatusReply> {
        let mut operator = self.operator(id).await;
        Some(operator.status(StatusRequest {}).await.ok()?.into_inner())
    }

    pub async fn until_ready(&self, id: u64) {
        self.until(id, "it is ready", |status| status.ready).await;
    }

    /// Waits until a node's status meets `condition`, and returns that status.
    pub async fn until(&self, id: u64, what: &str, condition: impl Fn(&StatusReply) -> bool) -> StatusReply {
        let deadline = Instant::now() + PATIENCE;
        let mut last = None;
        while Instant::now() < deadline {
            last = self.status(id).await;
            if let Some(status) = &last
                && condition(status)
            {
                return status.clone();
            }
            sleep(POLL_INTERVAL).await;
        }
        panic!("node {id}: waited in vain until {what}; its status is {last:#?}");
    }

    /// Waits until node `id` knows a leader, and returns the leader's id.
    pub async fn leader(&self, id: u64) -> u64 {
        self.until(id, "it knows a leader", |status| status.leader_id != 0).await.leader_id
    }

    pub async fn a_follower(&self) -> u64 {
        let leader = self.leader(1).await;
        *self.nodes.keys().find(|id| **id != leader).expect("there are followers")
    }

    /// Opens two accounts, 1 and 2, of ledger 1.
    pub async fn open_accounts(&self) {
        let accounts = (1..=2).map(|id| Account { id: uint(id), ledger: 1, code: 1, ..Account::default() }).collect();
        let reply = self.ledger(1).await.create_accounts(CreateAccountsRequest { accounts }).await.expect("a reply");
        let statuses: Vec<u32> = reply.into_inner().results.iter().map(|result| result.status).collect();
        assert_eq!(statuses, [CREATED, CREATED]);
    }

    /// Sends a transfer to node `through` until the transfer is acknowledged, always with the same id.
    pub async fn pay(&self, through: u64, id: u128, amount: u128) {
        let deadline = Instant::now() + PATIENCE;
        while Instant::now() < deadline {
            match pay_once(&mut self.ledger(through).await, id, amount).await {
                Ok(reply) => {
                    let status = reply.results[0].status;
                    assert!(status == CREATED || status == EXISTS, "transfer {id}: status {status}");
                    return;
                }
                Err(status) => assert!(is_transient(&status), "transfer {id}: {status:?}"),
            }
            sleep(Duration::from_millis(10)).await;
        }
        panic!("transfer {id} was never acknowledged");
    }

    /// Returns the posted debits of account 1, as node `id` reads them.
    pub async fn paid(&self, id: u64, consistency: Option<Consistency>) -> Result<u128, Status> {
        let request = LookupAccountsRequest { ids: vec![number(1)], read: Some(ReadOptions { consistency }) };
        let reply = self.ledger(id).await.lookup_accounts(request).await?.into_inner();
        Ok(u128_from_wire(&reply.accounts[0].debits_posted))
    }

    /// Waits until all running nodes have the same digest at the same applied index.
    pub async fn until_equal(&self) {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let mut states = Vec::new();
            for id in self.nodes.keys().filter(|id| !self.nodes[id].ended.is_finished()) {
                let status = self.status(*id).await.expect("a node that runs answers");
                states.push((status.applied_index, status.digest));
            }
            if states.windows(2).all(|pair| pair[0] == pair[1]) {
                return;
            }
            assert!(Instant::now() < deadline, "the replicas differ: {states:?}");
            sleep(POLL_INTERVAL).await;
        }
    }
}

impl Drop for Tasks {
    fn drop(&mut self) {
        // A runtime must not be waited for in a task.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Starts a node on a new runtime.
pub async fn run(config: NodeConfig, new_environment: &(dyn Fn() -> Environment + Sync)) -> Result<Running, NodeError> {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");

    let alive = Arc::new(());
    let handle = runtime.handle().clone();
    let mut tasks = Tasks { runtime: Some(runtime), store_work: Arc::downgrade(&alive) };
    // The store's threads keep `alive` until they have done all that they were handed.
    let environment = intercepted(new_environment(), move |_, work| {
        let alive = alive.clone();
        let tracked: Work = Box::new(move || {
            work();
            drop(alive);
        });
        Some(tracked)
    });

    let node = match handle.spawn(Node::start(config, environment)).await.expect("no panic") {
        Ok(node) => node,
        Err(error) => {
            tasks.end().await;
            return Err(error);
        }
    };

    let stop = CancellationToken::new();
    Ok(Running {
        client_address: node.client_address().to_owned(),
        peer_address: node.peer_address().to_owned(),
        metrics_address: node.metrics_address().map(str::to_owned),
        api_address: node.api_address().map(str::to_owned),
        core_answers: Box::new(node.core_answers()),
        stop: stop.clone(),
        ended: handle.spawn(node.serve(stop)),
        tasks,
    })
}

/// Waits until a node gives a response that `is_expected`.
pub async fn until<T: Debug>(ask: impl AsyncFn() -> T, is_expected: impl Fn(&T) -> bool) {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let answer = ask().await;
        if is_expected(&answer) {
            return;
        }
        assert!(Instant::now() < deadline, "{answer:?}");
        sleep(POLL_INTERVAL).await;
    }
}

/// Sends a transfer from account 1 to account 2, without a retry.
pub async fn pay_once(
    ledger: &mut LedgerClient<Channel>,
    id: u128,
    amount: u128,
) -> Result<CreateTransfersReply, Status> {
    let request = CreateTransfersRequest { transfers: vec![payment(id, amount)] };
    Ok(ledger.create_transfers(request).await?.into_inner())
}

/// Returns a transfer from account 1 to account 2.
pub fn payment(id: u128, amount: u128) -> Transfer {
    Transfer {
        id: uint(id),
        debit_account_id: uint(1),
        credit_account_id: uint(2),
        amount: uint(amount),
        ledger: 1,
        code: 1,
        ..Transfer::default()
    }
}

pub fn local() -> Option<Consistency> {
    Some(Consistency::Local(Local {}))
}

pub fn uint(value: u128) -> Option<Uint128> {
    Some(number(value))
}

pub fn number(value: u128) -> Uint128 {
    Uint128 { high: (value >> 64) as u64, low: value as u64 }
}

pub fn reason(status: &Status) -> String {
    jangbu_proto::reason::details(status).reason
}

/// Returns whether a call with this error should be retried with the same ids.
pub fn is_transient(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::Unavailable | Code::DeadlineExceeded | Code::Unknown | Code::Cancelled | Code::ResourceExhausted
    )
}

pub fn channel(address: &str) -> Channel {
    tonic::transport::Endpoint::from_shared(format!("http://{address}")).expect("an address").connect_lazy()
}

/// Returns a free address that no other test takes, not even while its node is stopped. `tests/harness/node.rs` claims
/// its ports in the same way.
pub fn free_address() -> String {
    static UNUSED_PORTS: Mutex<Range<u16>> = Mutex::new(0..0);

    let mut unused_ports = UNUSED_PORTS.lock().expect("the lock is not poisoned");
    loop {
        let Some(port) = unused_ports.next() else {
            *unused_ports = claim_ports();
            continue;
        };
        let address = format!("127.0.0.1:{port}");
        if TcpListener::bind(&address).is_ok() {
            return address;
        }
    }
}

/// Claims a block of TCP ports, by holding the UDP port with the block's first number until this process ends. Other
/// test processes then skip the block.
fn claim_ports() -> Range<u16> {
    /// The range lies below the system's ephemeral ports and those of `jangbu dev`.
    const PORTS: Range<u16> = 10_000..20_000;
    const BLOCK_PORTS: u16 = 25;

    loop {
        let blocks_count = (PORTS.end - PORTS.start) / BLOCK_PORTS;
        let first = PORTS.start + BLOCK_PORTS * rand::random_range(0..blocks_count);
        if let Ok(claim) = UdpSocket::bind(("127.0.0.1", first)) {
            std::mem::forget(claim);
            return first..first + BLOCK_PORTS;
        }
    }
}
