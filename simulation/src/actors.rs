//! The actors that use the cluster during a run: clients, an operator, and those that set up, watch and check.
//!
//! They share simulated hosts (`cluster/places.rs`), and use `jangbu_client` for the ledger, as an application would.
//! This file has the plan's clients, the watcher, and the functions that several actors use.
//!
//! A node is named by its index, so node 0 runs on the host `n1`. A node's incarnation is a counter that rises when
//! the node stops or starts. An actor that the finisher must wait for counts itself in `callers_running`.
//!
//! Not here: which requests clients send (`workload.rs`), which faults there are (`cluster.rs`).

pub mod administrator;
pub mod backup;
mod bootstrap;
pub mod consumer;
mod customer;
pub mod deposition;
mod finisher;
pub mod forger;
pub mod liveness;
pub mod member_changes;
pub mod names;
mod operator;
mod operator_api;
pub mod pendings_quota;
pub mod race;
pub mod read_replicas;
pub mod repeated_chains;
pub mod shared_client;
pub mod skipped_entry;

use std::{cell::RefCell, ops::RangeFrom, rc::Rc, sync::Arc, time::Duration};

use futures_util::future::join_all;
use jangbu_client::{Client, ClientConfig};
use jangbu_node::{clock::Clock, environment::Entropy};
use jangbu_proto::cluster::v1::StatusRequest;
use tokio::time::{Instant, sleep};

use self::operator_api::{OperatorApi, Stub};
pub use self::{
    bootstrap::bootstrap,
    customer::{customer, customer_number, is_customer},
    finisher::finisher,
    operator::operator,
};
use crate::{
    auditor::records::*,
    client_adapter,
    environment::{CLIENT_PORT, PEER_PORT, RelayConfig, SimClock, SimEntropy, SimTransport, http2, token_named},
    invariants::Observation,
    message_faults::MessageFaults,
    plan::DataCenter,
    random::Rng,
    recorder::{HostAction, Phase, Recorder},
    time::now_ns,
    workload::{BANK, Generator, MAIN_LEDGER, MERCHANTS, Request, SharedWorkload},
};

/// The account that the actors' own payments credit.
const MERCHANT: u128 = MERCHANTS[0];

/// How many rows an actor asks for when it reads all pages of a list.
const PAGE_ROWS: u32 = 1_000;

/// The simulated time that each step of the recovery may take. The steps that may wait for a timeout of a node scale it
/// to the network.
const HEALING_MAX: Duration = Duration::from_secs(60);

/// The pause before an actor repeats a call that must succeed in the end.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// How often an idle client checks whether it may send requests.
const LOAD_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The watcher's pause between two rounds over all nodes.
const WATCH_PAUSE: Duration = Duration::from_millis(100);

/// The watcher's deadline is short, because it asks the nodes in sequence, and a silent node delays the others.
const WATCH_DEADLINE: Duration = Duration::from_millis(80);

/// How many requests a burst draws. It discards the reads among them.
const BURST_DRAWS: usize = 6;

/// The most writes that a burst sends.
const BURST_WRITES_MAX: usize = 4;

/// Returns how long a node may need to connect to four peers and ask them, one after the other.
fn asking_all_peers_max(recorder: &Recorder) -> Duration {
    8 * recorder.network().round_trip_max()
}

/// How a client behaves.
#[derive(Clone)]
pub struct CallerConfig {
    /// The client's number in the history and the trace.
    pub number: u32,
    /// Where the client runs, which follows from its number (`Plan::data_center_of_client`).
    pub data_center: DataCenter,
    pub seed: u64,
    /// The indexes of the nodes that the client knows, in the order in which it tries them.
    pub nodes: Vec<usize>,
    pub deadline: Duration,
    /// The most attempts of a call. With a single attempt, the history shows the outcome of each attempt.
    pub attempts_max: u32,
    /// The indexes of the read replicas that its reads try first.
    pub read_endpoints: Vec<usize>,
    /// Whether the client now and then makes several writes at once.
    pub sends_bursts: bool,
    /// The share of the plan's calls whose deadline is close to the client's last response time.
    pub hurried_percent: u64,
    /// The faults on its messages, if the plan has any.
    pub message_faults: Option<MessageFaults>,
}

impl CallerConfig {
    /// Returns the client's name in the trace and for the relay.
    pub fn host(&self) -> String {
        format!("c{}", self.number)
    }

    /// Returns the relay that injects the faults on this client's messages, if the plan has any.
    fn relay(&self) -> Option<RelayConfig> {
        self.message_faults.clone().map(|faults| RelayConfig { host: self.host(), faults })
    }

    /// Returns the library's configuration for this client, with its read endpoints and message faults.
    fn client_config(&self) -> ClientConfig {
        ClientConfig {
            transport: Arc::new(SimTransport { relay: self.relay(), ..transport_of(self.number) }),
            read_token: Some(token_named("reader")),
            read_endpoints: self.read_endpoints.iter().copied().map(client_address).collect(),
            ..client_config(self.seed, &format!("caller {}", self.number), self.deadline, self.attempts_max)
        }
    }

    /// Creates a client that knows all of `nodes`.
    fn client(&self) -> Client {
        self.client_with(self.client_config())
    }

    /// Creates a client that knows all of `nodes`, with another configuration of the library.
    fn client_with(&self, config: ClientConfig) -> Client {
        connect(self.nodes.iter().copied(), config)
    }

    /// Creates one client for each node, by the node's index. None retries, so each response comes from a known node.
    fn single_node_clients(&self) -> Vec<Client> {
        let without_retries = CallerConfig { attempts_max: 1, ..self.clone() };
        (0..self.nodes.len()).map(|node| connect([node], without_retries.client_config())).collect()
    }

    fn retries(&self) -> Retries {
        if self.attempts_max > 1 { Retries::On } else { Retries::Off }
    }
}

/// Runs one of the plan's clients, which sends the generator's requests until the load ends.
pub async fn caller(recorder: Recorder, config: CallerConfig, mut generator: Generator, workload: SharedWorkload) {
    let client = config.client();
    let mut rng = Rng::new(config.seed, &format!("caller {}", config.number));
    recorder.data().callers_running += 1;
    wait_for_load(&recorder).await;

    let mut response_time = config.deadline;
    while recorder.phase() == Phase::Load {
        if !recorder.is_under_load() {
            sleep(LOAD_POLL_INTERVAL).await;
            continue;
        }
        sleep(Duration::from_millis(generator.think_ms())).await;
        if config.sends_bursts && rng.percent(30) {
            burst(&recorder, &client, &config, &mut generator, &workload).await;
            continue;
        }
        let Request { op, level } = generator.request();
        // A hurried call often expires between its commit and its response.
        let is_hurried = config.hurried_percent > 0 && rng.percent(config.hurried_percent);
        let deadline = if is_hurried { response_time * rng.range(50, 200) as u32 / 100 } else { config.deadline };
        let client = client.with_deadline(deadline.clamp(Duration::from_millis(1), config.deadline));

        let began_at = Instant::now();
        let answer = recorded_call(&recorder, &client, config.number, op.clone(), level, config.retries()).await;
        if matches!(answer, Answer::Written { .. }) {
            response_time = began_at.elapsed();
        }
        workload.borrow_mut().learn(&op, &answer);
    }
    recorder.data().callers_running -= 1;
}

/// Makes several writes at once, and records them.
async fn burst(
    recorder: &Recorder,
    client: &Client,
    config: &CallerConfig,
    generator: &mut Generator,
    workload: &SharedWorkload,
) {
    let mut ops: Vec<Op> = (0..BURST_DRAWS).map(|_| generator.request().op).collect();
    ops.retain(Op::is_write);
    ops.truncate(BURST_WRITES_MAX);

    let write = |op| recorded_call(recorder, client, config.number, op, Level::Linearizable, config.retries());
    let answers = join_all(ops.iter().cloned().map(write)).await;
    for (op, answer) in ops.iter().zip(&answers) {
        workload.borrow_mut().learn(op, answer);
    }
}

/// Polls the status of every node until the run ends. The recorder checks the invariants on each status.
pub async fn watcher(recorder: Recorder, incarnations: Rc<RefCell<Vec<u64>>>) {
    let mut operators: Vec<OperatorApi> = Vec::new();
    while recorder.phase() != Phase::Done {
        // The plan may have started further nodes since the last round.
        let nodes_count = incarnations.borrow().len();
        for node in operators.len()..nodes_count {
            operators.push(OperatorApi::new([node], WATCH_DEADLINE, 1));
        }

        for (node, operator) in operators.iter().enumerate() {
            if recorder.data().read_replicas.contains(&node) {
                continue;
            }
            if recorder.data().member_changes.unwatched.contains(&node) {
                continue;
            }
            let incarnation = incarnations.borrow()[node];
            let Ok(status) = operator.call(Stub::status, StatusRequest {}).await else { continue };
            // After a restart during the call, the status could be that of either process.
            if incarnations.borrow()[node] == incarnation {
                recorder.observation(Observation { at_ns: now_ns(), node, incarnation, status });
            }
        }
        sleep(WATCH_PAUSE).await;
    }
}

/// Has the cluster perform an action, and waits for that.
async fn act_on_host(recorder: &Recorder, action: HostAction) {
    recorder.data().member_changes.actions.push(action);
    while !recorder.data().member_changes.actions.is_empty() {
        sleep(Duration::from_millis(1)).await;
    }
}

/// Waits until the bootstrap actor has started the load.
async fn wait_for_load(recorder: &Recorder) {
    while recorder.phase() == Phase::Bootstrap {
        sleep(LOAD_POLL_INTERVAL).await;
    }
}

/// Returns the transport of the client with this number, whose writes have that client as their author.
fn transport_of(number: u32) -> SimTransport {
    SimTransport { token: Some(token_named(&Author::of_client(number).to_string())), ..SimTransport::default() }
}

/// Gives a client the name that belongs to `number`. Each client that writes needs a name.
pub fn named(number: u32, config: ClientConfig) -> ClientConfig {
    ClientConfig { transport: Arc::new(transport_of(number)), ..config }
}

/// Returns the configuration of an anonymous client on the simulated network and clock. `name` selects its random
/// stream.
pub fn client_config(seed: u64, name: &str, deadline: Duration, attempts_max: u32) -> ClientConfig {
    let clock = SimClock::default();
    let entropy = SimEntropy::new(Rng::new(seed, name));
    ClientConfig {
        deadline,
        attempts_max,
        learns_cluster_id: true,
        http2: Some(http2()),
        transport: Arc::new(SimTransport::default()),
        clock: Arc::new(move || clock.wall_ns()),
        entropy: Arc::new(move || entropy.next_u64()),
        ..ClientConfig::default()
    }
}

pub fn client_address(node: usize) -> String {
    format!("n{}:{CLIENT_PORT}", node + 1)
}

pub fn peer_address(node: usize) -> String {
    format!("n{}:{PEER_PORT}", node + 1)
}

/// Creates a client that knows only these nodes.
fn connect(nodes: impl IntoIterator<Item = usize>, config: ClientConfig) -> Client {
    Client::connect(nodes.into_iter().map(client_address), config).expect("the addresses are valid")
}

/// Whether a client is configured to retry. If so, the auditor allows for attempts whose responses were lost.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Retries {
    On,
    Off,
}

/// Makes a call, and records it in the history under the client's `number`.
async fn recorded_call(
    recorder: &Recorder,
    client: &Client,
    number: u32,
    op: Op,
    level: Level,
    retries: Retries,
) -> Answer {
    let invoked_ns = now_ns();
    let answer = client_adapter::call(client, &op, level).await;
    let answered_ns = now_ns();

    let retried = retries == Retries::On;
    recorder.call(Call { client: number, op, level, invoked_ns, answered_ns, answer: answer.clone(), retried });
    answer
}

/// Repeats a linearizable call until the cluster serves it, and records each repetition.
async fn call_until_served(recorder: &Recorder, client: &Client, number: u32, op: &Op) -> Answer {
    loop {
        let answer = recorded_call(recorder, client, number, op.clone(), Level::Linearizable, Retries::On).await;
        if matches!(answer, Answer::Written { .. } | Answer::Read { .. }) {
            return answer;
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Returns the first of the ids that belong to the actor with this client number.
fn first_id(number: u32) -> u128 {
    u128::from(number) << 64
}

/// Returns a transfer of one unit from the bank, which has no limit, to the merchant.
fn small_payment(id: u128) -> Transfer {
    Transfer {
        id,
        debit_account_id: BANK,
        credit_account_id: MERCHANT,
        amount: 1,
        ledger: MAIN_LEDGER,
        code: 1,
        ..Transfer::default()
    }
}

/// Returns a request with one small payment, which takes the next of `ids`.
fn next_payment(ids: &mut RangeFrom<u128>) -> Op {
    let id = ids.next().expect("the range has no end");
    Op::CreateTransfers(vec![small_payment(id)])
}

/// Returns a read of the merchant's account, which each small payment changes.
fn balance_inquiry() -> Op {
    Op::LookupAccounts(vec![MERCHANT])
}
