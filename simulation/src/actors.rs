//! The actors that use the cluster during a run: clients, an operator, and those that set up, watch and check.
//!
//! They share simulated hosts (`cluster/places.rs`), and use `jangbu_client` for the ledger, as an application would.
//!
//! Not here: which requests clients send (`workload.rs`), which faults there are (`cluster.rs`).

pub mod backup;
pub mod consumer;
pub mod deposition;
pub mod forger;
pub mod member_changes;
mod operator_api;
pub mod pendings_quota;
pub mod quota;
pub mod race;
pub mod read_replicas;
pub mod repeated_chains;
pub mod shared_client;
pub mod skipped_entry;

use std::{cell::RefCell, rc::Rc, sync::Arc, time::Duration};

use futures_util::future::join_all;
use jangbu_client::{Client, ClientConfig};
use jangbu_node::environment::{Clock, Entropy};
use jangbu_proto::{
    cluster::v1::{
        AddMemberRequest, FinalizeUpgradeRequest, InitializeRequest, MoveLeaderRequest, PromoteMemberRequest,
        RemoveMemberRequest, StatusRequest, TakeSnapshotRequest, VerifyRequest,
    },
    reason,
};
use jangbu_raft_store::control::VERSION_MAX;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use tonic::Status;

use crate::{
    auditor::{Books, records::*},
    client_adapter,
    environment::{CLIENT_PORT, PEER_PORT, SimClock, SimEntropy, SimTransport, http2},
    invariants::{AcknowledgedMember, Notice, Observation},
    marks,
    message_faults::MessageFaults,
    plan::DataCenter,
    random::Rng,
    recorder::{Command, Phase, Recorder},
    time::now_ns,
    workload::{Generator, SharedWorkload},
};
use operator_api::{Nodes, Stub};

/// A client's configuration; `name` selects its random stream.
pub fn client_config(seed: u64, name: &str, deadline: Duration, attempts_max: u32) -> ClientConfig {
    let clock = SimClock::default();
    let entropy = SimEntropy::new(Rng::new(seed, name));
    ClientConfig {
        deadline,
        attempts_max,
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

/// Initializes the cluster and its accounts, then starts the load.
pub async fn founder(recorder: Recorder, seed: u64, nodes: usize, founding: Vec<Op>, workload: SharedWorkload) {
    let peers: Vec<String> = (0..nodes).map(peer_address).collect();
    let operator = Nodes::new([0], Duration::from_secs(3), 1);
    // Initializing a cluster also agrees on its first version.
    recorder.hear(&Notice::FinalizeAsked { at_ns: now_ns() });
    loop {
        match operator.call(Stub::initialize, InitializeRequest { peer_addresses: peers.clone() }).await {
            Ok(_) => break,
            Err(error) if reason::details(&error).reason == reason::ALREADY_INITIALIZED => break,
            Err(error) => recorder.line("founder", "note", format!("initialize: {}", error.message())),
        }
        sleep(Duration::from_millis(200)).await;
    }
    let config = client_config(seed, "founder calls", Duration::from_secs(2), 1);
    let client = Client::connect((0..nodes).map(client_address), config).expect("the addresses are valid");
    for op in founding {
        loop {
            let answer = ask(&recorder, &client, 1_000, op.clone(), Level::Linearizable, false).await;
            workload.borrow_mut().learn(&op, &answer);
            if matches!(answer, Answer::Written { .. }) {
                break;
            }
        }
    }
    recorder.hear(&Notice::FinalizeOver { at_ns: now_ns() });
    read_replicas::add_to_cluster(&recorder, &operator).await;
    // By then the nodes have compared their clocks, so that the first fault finds them confirmed.
    sleep(Duration::from_millis(500) + asking_all_peers_max(&recorder)).await;
    recorder.enter(Phase::Load);
}

/// Returns how long a node may need to connect to four peers and ask them, one after the other.
fn asking_all_peers_max(recorder: &Recorder) -> Duration {
    8 * recorder.network().round_trip_max()
}

/// Makes a call and records it.
async fn ask(recorder: &Recorder, client: &Client, number: u32, op: Op, level: Level, retried: bool) -> Answer {
    let invoked_ns = now_ns();
    let answer = client_adapter::call(client, &op, level).await;
    let (client, answered_ns) = (number, now_ns());
    let call = Call { client, op, level, invoked_ns, answered_ns, answer: answer.clone(), retried };
    recorder.call(call);
    answer
}

/// How a client behaves.
#[derive(Clone)]
pub struct CallerConfig {
    pub number: u32,
    /// Where the client runs, which follows from its number (`Plan::data_center_of_client`).
    pub data_center: DataCenter,
    pub seed: u64,
    /// Indexes of the nodes it knows; the one it tries first is in front.
    pub nodes: Vec<usize>,
    pub deadline: Duration,
    /// 1: every attempt is a call of its own, so its outcome is known exactly.
    pub attempts_max: u32,
    /// The indexes of the read replicas that its reads try first.
    pub read_endpoints: Vec<usize>,
    /// Whether the client now and then makes several writes at once.
    pub sends_bursts: bool,
    /// The faults on its messages, if the plan has any.
    pub message_faults: Option<MessageFaults>,
}

impl CallerConfig {
    /// Returns the client's name in the trace and for the relay.
    pub fn host(&self) -> String {
        format!("c{}", self.number)
    }

    fn client_config(&self) -> ClientConfig {
        let relayed = self.message_faults.clone().map(|faults| (self.host(), faults));
        ClientConfig {
            transport: Arc::new(SimTransport { relayed, ..SimTransport::default() }),
            read_endpoints: self.read_endpoints.iter().copied().map(client_address).collect(),
            ..client_config(self.seed, &format!("caller {}", self.number), self.deadline, self.attempts_max)
        }
    }

    fn connect(&self, config: ClientConfig) -> Client {
        Client::connect(self.nodes.iter().copied().map(client_address), config).expect("the addresses are valid")
    }
}

/// Sends requests until the load ends.
pub async fn caller(recorder: Recorder, config: CallerConfig, mut generator: Generator, workload: SharedWorkload) {
    let client = config.connect(config.client_config());
    let mut rng = Rng::new(config.seed, &format!("caller {}", config.number));
    recorder.data().callers_running += 1;
    while recorder.phase() == Phase::Founding {
        sleep(Duration::from_millis(20)).await;
    }
    while recorder.phase() == Phase::Load {
        if !recorder.is_under_load() {
            sleep(Duration::from_millis(20)).await;
            continue;
        }
        sleep(Duration::from_millis(generator.think_ms())).await;
        if config.sends_bursts && rng.percent(30) {
            burst(&recorder, &client, &config, &mut generator, &workload).await;
            continue;
        }
        let (op, level) = generator.request();
        let retried = config.attempts_max > 1;
        let answer = ask(&recorder, &client, config.number, op.clone(), level, retried).await;
        workload.borrow_mut().learn(&op, &answer);
    }
    recorder.data().callers_running -= 1;
}

/// Makes up to four writes at once, and records them.
async fn burst(
    recorder: &Recorder,
    client: &Client,
    config: &CallerConfig,
    generator: &mut Generator,
    workload: &SharedWorkload,
) {
    let mut ops: Vec<Op> = (0..6).map(|_| generator.request().0).filter(Op::is_write).collect();
    ops.truncate(4);
    let retried = config.attempts_max > 1;
    let calls = ops.iter().map(|op| ask(recorder, client, config.number, op.clone(), Level::Linearizable, retried));
    let answers = join_all(calls).await;
    for (op, answer) in ops.iter().zip(&answers) {
        workload.borrow_mut().learn(op, answer);
    }
}

/// How often a customer pays. Together they do so several times a second, which costs a run some hundredths of its
/// time.
const CUSTOMERS_PAY_EVERY: Duration = Duration::from_millis(500);

/// Returns the number of the customer that pays through this node.
pub fn customer_number(node: usize) -> u32 {
    5_000 + node as u32
}

/// Pays through one node and reads from another, until the load ends. Each founding node has a customer in its data
/// centre. So whenever no payment is acknowledged, some wait (`invariants/payments_go_on.rs`), and replicas are read
/// right after writes elsewhere.
pub async fn customer(recorder: Recorder, seed: u64, pays_at: usize, reads_at: usize) {
    let client_of = |node: usize, deadline_ms| {
        let config =
            client_config(seed, &format!("customer {pays_at} at {node}"), Duration::from_millis(deadline_ms), 1);
        Client::connect([client_address(node)], config).expect("the address is valid")
    };
    // Two reads from a replica that doesn't answer must not hold up the next payment.
    let (payer, reader) = (client_of(pays_at, 1_000), client_of(reads_at, 250));
    let number = customer_number(pays_at);
    recorder.data().callers_running += 1;
    while recorder.phase() == Phase::Founding {
        sleep(Duration::from_millis(20)).await;
    }
    // One after the other, so that some payment is due soon whenever a leader is back.
    sleep(CUSTOMERS_PAY_EVERY / 5 * pays_at as u32).await;
    let mut due = interval(CUSTOMERS_PAY_EVERY);
    due.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for id in u128::from(number) << 64.. {
        due.tick().await;
        if recorder.phase() != Phase::Load {
            break;
        }
        let op = Op::CreateTransfers(vec![small_payment(id)]);
        let answer = ask(&recorder, &payer, number, op, Level::Linearizable, false).await;
        if !matches!(answer, Answer::Written { .. }) {
            continue;
        }
        // For the first the replica asks the leader how old its state is; the second relies on that answer.
        for level in [Level::Bounded { max_ms: 100 }, Level::Local] {
            ask(&recorder, &reader, number, Op::LookupAccounts(vec![MERCHANT]), level, false).await;
        }
    }
    recorder.data().callers_running -= 1;
}

const MERCHANT: u128 = 1_000;

/// One unit, from an account without a limit.
fn small_payment(id: u128) -> Transfer {
    Transfer {
        id,
        debit_account_id: 1,
        credit_account_id: MERCHANT,
        amount: 1,
        ledger: 1,
        code: 1,
        ..Transfer::default()
    }
}

/// Polls the status of every node.
pub async fn watcher(recorder: Recorder, lives: Rc<RefCell<Vec<u64>>>) {
    let mut operators: Vec<Nodes> = Vec::new();
    while recorder.phase() != Phase::Done {
        let count = lives.borrow().len();
        for node in operators.len()..count {
            operators.push(Nodes::new([node], Duration::from_millis(80), 1));
        }
        for (node, operator) in operators.iter().enumerate() {
            if recorder.data().read_replicas.contains(&node) {
                continue;
            }
            if recorder.data().member_changes.unwatched.contains(&node) {
                continue;
            }
            let life = lives.borrow()[node];
            if let Ok(status) = operator.call(Stub::status, StatusRequest {}).await
                && lives.borrow()[node] == life
            {
                recorder.observation(Observation { at_ns: now_ns(), node, life, status });
            }
        }
        sleep(Duration::from_millis(100)).await;
    }
}

/// Executes the operator's commands of the plan.
pub async fn operator(recorder: Recorder, seed: u64, ids: Rc<RefCell<Vec<u64>>>, members: Rc<RefCell<Vec<usize>>>) {
    let deadline = Duration::from_secs(5);
    while recorder.phase() != Phase::Done {
        sleep(Duration::from_millis(50)).await;
        let command = recorder.data().commands.pop_front();
        let Some(command) = command else { continue };
        recorder.data().command_running = Some(command.clone());
        recorder.line("operator", "command", format!("{command:?}"));
        // A node that is in no cluster yet answers too, but knows no members.
        let members = members.borrow().clone();
        let is_new = |place: &usize| match &command {
            Command::Replace { new, .. } => new == place,
            Command::Grow { new, .. } => new.contains(place),
            _ => false,
        };
        let serving = members.iter().copied().filter(|place| !is_new(place));
        let everyone = Nodes::new(serving, deadline, members.len().max(3));
        let done = match command {
            Command::Snapshot { node } => {
                let one = Nodes::new([node], deadline, 3);
                let taken = one.call(Stub::take_snapshot, TakeSnapshotRequest {}).await;
                taken.map(|reply| format!("snapshot at {}", reply.log_index))
            }
            Command::MoveLeader => {
                let moved = everyone.call(Stub::move_leader, MoveLeaderRequest { node_id: 0 }).await;
                moved.map(|reply| format!("leader is {}", reply.leader_id))
            }
            Command::Finalize => finalize(&recorder, &everyone).await,
            Command::Replace { old, new } => {
                let (old_id, new_id) = (ids.borrow()[old], ids.borrow()[new]);
                replace(&recorder, &everyone, old_id, new_id, new).await
            }
            Command::Grow { new, deposition } => {
                if let Some(deposition) = deposition {
                    deposition::interrupt_growth(&recorder, seed, &everyone, &members, new, deposition).await;
                }
                let new_ids = new.map(|place| ids.borrow()[place]);
                grow(&recorder, &everyone, &new_ids, &new.map(peer_address)).await
            }
        };
        match done {
            Ok(text) => recorder.line("operator", "done", text),
            Err(error) => recorder.line("operator", "failed", error.message().to_owned()),
        }
        recorder.data().command_running = None;
    }
}

/// Short, because a node that is down delays the others and the operator has more to do.
const FINALIZE_DEADLINE: Duration = Duration::from_secs(2);

async fn finalize(recorder: &Recorder, everyone: &Nodes) -> Result<String, Status> {
    recorder.hear(&Notice::FinalizeAsked { at_ns: now_ns() });
    let request = FinalizeUpgradeRequest { dry_run: false };
    let asked = everyone.with_deadline(FINALIZE_DEADLINE).call(Stub::finalize_upgrade, request).await;
    // If the call was cut off, the leader may still be asking its peers.
    let at_ns = now_ns() + asking_all_peers_max(recorder).as_nanos() as u64;
    recorder.hear(&Notice::FinalizeOver { at_ns });
    let reply = asked?;
    if reply.version > reply.version_before {
        recorder.mark(&marks::FINALIZED);
    } else if reply.nodes.iter().any(|node| node.cluster_version_max > reply.version) {
        recorder.mark(&marks::FINALIZED_MIXED);
    }
    let nodes: Vec<String> =
        reply.nodes.iter().map(|node| format!("{}: {}", node.node_id, node.cluster_version_max)).collect();
    Ok(format!("version {} -> {} ({})", reply.version_before, reply.version, nodes.join(", ")))
}

/// Adds a node, promotes it, and removes the one that it replaces. Repeats each step until it is done.
async fn replace(
    recorder: &Recorder,
    everyone: &Nodes,
    old_id: u64,
    new_id: u64,
    new: usize,
) -> Result<String, Status> {
    let is = |members: &[jangbu_proto::cluster::v1::MemberStatus], id: u64, voter: bool| {
        members
            .iter()
            .any(|member| member.node.as_ref().is_some_and(|node| node.node_id == id) && (member.voter || !voter))
    };
    let members =
        async || everyone.call(Stub::status, StatusRequest {}).await.map(|status| status.members).unwrap_or_default();
    for attempt in 0..200 {
        let now = members().await;
        let (step, done) = if now.is_empty() {
            ("status", Ok(()))
        } else if !is(&now, new_id, false) {
            let request = AddMemberRequest { peer_addresses: vec![peer_address(new)] };
            ("add", everyone.call(Stub::add_member, request).await.map(drop))
        } else if !is(&now, new_id, true) {
            let told = || recorder.data().acknowledged_members.push(AcknowledgedMember { id: new_id, voter: true });
            let request = PromoteMemberRequest { node_ids: vec![new_id] };
            ("promote", everyone.call(Stub::promote_member, request).await.map(|_| told()))
        } else if is(&now, old_id, false) {
            let told = || recorder.data().acknowledged_members.push(AcknowledgedMember { id: old_id, voter: false });
            let request = RemoveMemberRequest { node_id: old_id, force: true };
            ("remove", everyone.call(Stub::remove_member, request).await.map(|_| told()))
        } else {
            recorder.mark(&marks::REPLACED);
            return Ok(format!("node {old_id} replaced by {new_id}"));
        };
        if let Err(error) = done
            && attempt % 10 == 0
        {
            recorder.line("operator", "retry", format!("{step}: {}", error.message()));
        }
        sleep(Duration::from_millis(250)).await;
    }
    Err(Status::unavailable("the node could not be replaced"))
}

/// Adds nodes, and promotes all of them in one change. Repeats each step until it is done.
async fn grow(recorder: &Recorder, everyone: &Nodes, new_ids: &[u64], peers: &[String]) -> Result<String, Status> {
    for _ in 0..200 {
        // Added again, they stay as they are.
        if everyone.call(Stub::add_member, AddMemberRequest { peer_addresses: peers.to_vec() }).await.is_ok()
            && everyone.call(Stub::promote_member, PromoteMemberRequest { node_ids: new_ids.to_vec() }).await.is_ok()
        {
            let member = |id: &u64| AcknowledgedMember { id: *id, voter: true };
            recorder.data().acknowledged_members.extend(new_ids.iter().map(member));
            recorder.mark(&marks::GROWN);
            return Ok(format!("nodes {new_ids:?} are voters"));
        }
        sleep(Duration::from_millis(250)).await;
    }
    Err(Status::unavailable("the nodes could not be added"))
}

/// After all faults have ended: checks that the cluster serves, agrees, and resolves every unknown outcome.
pub async fn finisher(recorder: Recorder, seed: u64, members: Rc<RefCell<Vec<usize>>>, workload: SharedWorkload) {
    while recorder.phase() < Phase::Healing {
        sleep(Duration::from_millis(50)).await;
    }
    if let Err(text) = finish(&recorder, seed, &members, &workload).await {
        recorder.violation("the_cluster_heals", text);
    }
    recorder.enter(Phase::Done);
}

/// Simulated time for each step of the recovery. The steps that may wait for a timeout of a node scale it to the
/// network.
const HEALING_MAX: Duration = Duration::from_secs(60);

async fn finish(
    recorder: &Recorder,
    seed: u64,
    members: &RefCell<Vec<usize>>,
    workload: &SharedWorkload,
) -> Result<(), String> {
    // First wait for the operator's and the clients' open calls. A node that is stopping could answer one call and not
    // the next.
    within(recorder, "the calls in flight", || {
        let data = recorder.data();
        let idle = data.commands.is_empty() && data.command_running.is_none();
        idle && data.callers_running == 0 && data.stopping.is_empty()
    })
    .await?;
    let members = members.borrow().clone();
    let client_of = |nodes: &[usize], name: &str| {
        let config = client_config(seed, name, Duration::from_secs(5), 100);
        Client::connect(nodes.iter().copied().map(client_address), config).expect("the addresses are valid")
    };
    for &node in &members {
        let client = client_of(&[node], &format!("finisher {node}"));
        fresh_payment(recorder, &client, node).await?;
    }
    recorder.data().has_recovered = true;
    let only_races = workload.borrow().race.is_exclusive;
    if !only_races {
        hold_ends(recorder, &client_of(&members, "holder")).await;
    }
    resolve_unknown(recorder, &client_of(&members, "resolver"), workload).await?;
    if only_races {
        race::final_calls(recorder, &client_of(&members, "final calls"), workload).await?;
    }
    agree(recorder, &members).await?;
    let mut with_books = members.clone();
    with_books.extend(read_replicas::catch_up(recorder, seed).await?);
    read_books(recorder, seed, &with_books).await?;
    consumer::catch_up(recorder, &client_of(&members, "consumer calls")).await
}

async fn within(recorder: &Recorder, what: &str, is_so: impl Fn() -> bool) -> Result<(), String> {
    let limit = recorder.network().scale(HEALING_MAX);
    let waited = timeout(limit, async {
        while !is_so() {
            sleep(Duration::from_millis(100)).await;
        }
    });
    waited.await.map_err(|_| format!("{what} did not finish within {limit:?}"))
}

/// Makes a transfer through each node by itself.
async fn fresh_payment(recorder: &Recorder, client: &Client, node: usize) -> Result<(), String> {
    let transfer = small_payment((0xf1u128 << 64) + node as u128);
    let limit = recorder.network().scale(HEALING_MAX);
    let asked = timeout(limit, async {
        loop {
            let op = Op::CreateTransfers(vec![transfer]);
            let answer = ask(recorder, client, 2_000 + node as u32, op, Level::Linearizable, true).await;
            if matches!(answer, Answer::Written { .. }) {
                return;
            }
            sleep(Duration::from_millis(100)).await;
        }
    });
    asked.await.map_err(|_| format!("n{} served no payment within {limit:?}", node + 1))
}

/// Simulated time after which a pending transfer with a timeout of one second must have expired.
const HOLD_MAX: Duration = Duration::from_secs(5);

/// Makes a pending transfer and waits until it expires. Log time may be ahead of all clocks, and must go on.
async fn hold_ends(recorder: &Recorder, client: &Client) {
    let hold = Transfer { timeout: 1, flags: transfer_flags::PENDING, ..small_payment(0xf2u128 << 64) };
    let op = Op::CreateTransfers(vec![hold]);
    let Answer::Written { results, .. } = ask(recorder, client, 4_000, op, Level::Linearizable, true).await else {
        return;
    };
    let [Outcome { status: CREATED, timestamp }] = results[..] else { return };
    let limit = recorder.network().scale(HOLD_MAX);
    let expired = timeout(limit, async {
        let timestamp_min = timestamp + 1_000_000_000;
        let mut number_min = 0;
        loop {
            let op = Op::ChangeEvents(EventsFilter { number_min, timestamp_min, timestamp_max: 0, limit: PAGE });
            let answer = ask(recorder, client, 4_000, op, Level::Linearizable, true).await;
            let is_it = |event: &ChangeEvent| event.kind == EXPIRED && event.transfer.id == hold.id;
            if let Answer::Read { rows: Rows::Events(page), .. } = answer {
                if page.events.iter().any(is_it) {
                    return;
                }
                if let Some(last) = page.events.last().filter(|_| page.has_more) {
                    number_min = last.number + 1;
                    continue;
                }
            }
            sleep(Duration::from_millis(100)).await;
        }
    });
    if expired.await.is_err() {
        let text = format!("a pending transfer with a timeout of one second is still there after {limit:?}");
        recorder.violation("holds_end", text);
    }
}

/// Resolves every unknown outcome: sends the request again with the same ids.
async fn resolve_unknown(recorder: &Recorder, client: &Client, workload: &SharedWorkload) -> Result<(), String> {
    let unknown = std::mem::take(&mut recorder.data().unknown);
    for place in unknown {
        let op = recorder.data().history[place].op.clone();
        let mut statuses = Vec::new();
        let resolved = timeout(HEALING_MAX, async {
            loop {
                let answer = ask(recorder, client, 3_000, op.clone(), Level::Linearizable, true).await;
                workload.borrow_mut().learn(&op, &answer);
                if let Answer::Written { results, .. } = answer {
                    statuses.extend(results.iter().map(|result| result.status));
                    return;
                }
                sleep(Duration::from_millis(100)).await;
            }
        });
        if resolved.await.is_err() {
            recorder.violation("every_outcome_is_found_out", format!("call {place} ({}) has no outcome", op.name()));
        }
        recorder.data().unknown_resolved += 1;
        // The code is the same for accounts and transfers.
        if statuses.contains(&crate::auditor::codes::transfer::EXISTS) {
            recorder.mark(&marks::UNKNOWN_WAS_DONE);
        } else if statuses.contains(&CREATED) {
            recorder.mark(&marks::UNKNOWN_WAS_NOT);
        }
    }
    // What stays open in the finisher's own calls belongs to requests that were answered since.
    recorder.data().unknown.clear();
    Ok(())
}

/// Waits until all replicas have applied the same index, and compares a recount of their state with their running
/// digest.
async fn agree(recorder: &Recorder, members: &[usize]) -> Result<(), String> {
    within(recorder, "agreement of the replicas", || {
        let data = recorder.data();
        let mut indexes: Vec<u64> = members
            .iter()
            .map(|node| data.observations.get(node).map_or(0, |observation| observation.status.applied_index))
            .collect();
        indexes.sort_unstable();
        indexes.dedup();
        indexes.len() == 1 && indexes[0] >= data.committed
    })
    .await?;
    way_back_was_open(recorder, members);
    for &node in members {
        let operator = Nodes::new([node], Duration::from_secs(20), 3);
        let report = operator.call(Stub::verify, VerifyRequest { log_index: 0, deep: false }).await;
        let report = report.map_err(|error| format!("n{} could not be verified: {}", node + 1, error.message()))?;
        if report.digest != report.digest_recount {
            let text = format!("n{} at index {}: the recount differs", node + 1, report.log_index);
            recorder.violation("the_digest_is_what_is_stored", text);
        }
        if report.accounts_over_limit != 0 {
            let text = format!("n{}: {} accounts are over their limit", node + 1, report.accounts_over_limit);
            recorder.violation("no_account_breaks_its_limit", text);
        }
        for totals in &report.totals {
            if totals.debits_posted != totals.credits_posted || totals.debits_pending != totals.credits_pending {
                recorder.violation("debits_equal_credits", format!("n{}: {totals:?}", node + 1));
            }
        }
    }
    Ok(())
}

/// Checks that an older binary was refused only after the version was raised.
fn way_back_was_open(recorder: &Recorder, members: &[usize]) {
    let (refused, raised) = {
        let data = recorder.data();
        let raised =
            |node: &usize| data.observations.get(node).is_some_and(|seen| seen.status.cluster_version == VERSION_MAX);
        (data.older_refused, members.iter().all(raised))
    };
    if refused && !raised {
        let text = "an older binary was refused, and the version was not raised".into();
        recorder.violation("a_downgrade_works_until_finalized", text);
    }
}

/// Reads the full state of every replica and compares them.
async fn read_books(recorder: &Recorder, seed: u64, members: &[usize]) -> Result<(), String> {
    let mut first: Option<(usize, Books)> = None;
    for &node in members {
        let config = client_config(seed, &format!("reader {node}"), Duration::from_secs(10), 20);
        let client = Client::connect([client_address(node)], config).expect("the address is valid");
        let read = timeout(HEALING_MAX, books_of(&client)).await;
        let books = read
            .map_err(|_| format!("the books of n{} could not be read in time", node + 1))?
            .map_err(|text| format!("the books of n{} could not be read: {text}", node + 1))?;
        match &first {
            None => first = Some((node, books)),
            Some((other, others)) => {
                if let Some(text) = difference(others, &books) {
                    recorder.violation("the_replicas_agree", format!("n{} and n{}: {text}", other + 1, node + 1));
                }
            }
        }
    }
    recorder.data().books = first.map(|(_, books)| books);
    Ok(())
}

const PAGE: u32 = 1_000;

/// Reads events and accounts as of one moment. An expiry may run between two reads, so events are read again until none
/// is new.
async fn books_of(client: &Client) -> Result<Books, String> {
    let mut books = Books::default();
    loop {
        read_events(client, &mut books.events).await?;
        books.accounts = read_accounts(client).await?;
        if read_events(client, &mut books.events).await? == 0 {
            return Ok(books);
        }
    }
}

async fn read_accounts(client: &Client) -> Result<Vec<Account>, String> {
    let mut accounts: Vec<Account> = Vec::new();
    loop {
        let timestamp_min = accounts.last().map_or(0, |account| account.timestamp + 1);
        let filter = QueryFilter { timestamp_min, limit: PAGE, ..QueryFilter::default() };
        match client_adapter::call(client, &Op::QueryAccounts(filter), Level::Linearizable).await {
            Answer::Read { rows: Rows::Accounts(rows), .. } => {
                let full = rows.len() == PAGE as usize;
                accounts.extend(rows);
                if !full {
                    return Ok(accounts);
                }
            }
            answer => return Err(crate::auditor::describe(&answer)),
        }
    }
}

/// Continues after the last event; returns how many were new.
async fn read_events(client: &Client, events: &mut Vec<ChangeEvent>) -> Result<usize, String> {
    let before = events.len();
    loop {
        let number_min = events.last().map_or(0, |event| event.number + 1);
        let filter = EventsFilter { number_min, limit: PAGE, ..EventsFilter::default() };
        match client_adapter::call(client, &Op::ChangeEvents(filter), Level::Linearizable).await {
            Answer::Read { rows: Rows::Events(page), .. } if page.events.is_empty() => return Ok(events.len() - before),
            Answer::Read { rows: Rows::Events(page), .. } => events.extend(page.events),
            answer => return Err(crate::auditor::describe(&answer)),
        }
    }
}

/// Compares what both have: entries may expire between two reads of a running cluster.
fn difference(one: &Books, other: &Books) -> Option<String> {
    let count = one.events.len().min(other.events.len());
    if let Some(index) = (0..count).find(|&index| one.events[index] != other.events[index]) {
        return Some(format!("change event {index}: {:?} and {:?}", one.events[index], other.events[index]));
    }
    if one.events.len() == other.events.len() && one.accounts != other.accounts {
        let index = (0..one.accounts.len()).find(|&index| one.accounts.get(index) != other.accounts.get(index));
        return Some(format!("account {index:?} differs"));
    }
    None
}
