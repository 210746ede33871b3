//! A client that sets a quota of pending transfers for the time of the load, and sends holds against it.
//!
//! All clients meet that quota, but a stale node may let them exceed it. This client reads from a node before it writes
//! to the same node, so the auditor knows which usage the node must have seen. At intervals it asks for more than
//! the whole quota in one request, and sends a batch whose first response is lost.
//!
//! Not here: the checks (`auditor/limits.rs`).

mod breaking;

use std::{cell::RefCell, rc::Rc, sync::Arc, time::Duration};

use futures_util::future::join_all;
use jangbu_client::{Client, ClientConfig};
use jangbu_proto::cluster::v1::{Quota, Resource, SetQuotaRequest};
use jangbu_raft_store::control::EACH_LEDGER;
use tokio::time::sleep;
use tonic::Status;

use self::breaking::BreakingTransport;
use super::{
    CallerConfig, RETRY_PAUSE, Retries, balance_inquiry,
    operator_api::{OperatorApi, Stub},
    recorded_call,
};
use crate::{
    auditor::{PENDINGS_QUOTA_LEDGER, limits::limit_in, records::*},
    marks,
    plan::{ClientPlan, Habit, PendingsQuota, QuotaScope},
    random::Rng,
    recorder::{Phase, Recorder},
    workload::{Generator, SharedWorkload},
};

/// The client's number. The ids of its transfers derive from it.
pub const NUMBER: u32 = 8_620;

const HABITS: &[Habit] = &[Habit::Transact, Habit::Transact, Habit::Link, Habit::Link, Habit::Expire];

/// The longest pause between two requests.
const PAUSE_MS_MAX: u64 = 60;

/// One of this many rounds fills the quota, and the next one sends a batch.
const CYCLE_ROUNDS: u64 = 10;

/// Sends requests until the load ends. `incarnations` counts how often each node has stopped or started.
pub async fn caller(
    recorder: Recorder,
    config: CallerConfig,
    quota: PendingsQuota,
    workload: SharedWorkload,
    incarnations: Rc<RefCell<Vec<u64>>>,
) {
    let plan = ClientPlan { habits: HABITS.into(), ..ClientPlan::transacting(0) };
    let mut client = HoldsClient {
        recorder: &recorder,
        config: &config,
        clients: config.single_node_clients(),
        generator: Generator::new(NUMBER, plan, config.seed, workload.clone()),
        rng: Rng::new(config.seed, "holds at a quota"),
        workload,
        incarnations,
        rounds_count: 0,
    };
    let operator = OperatorApi::new(config.nodes.clone(), Duration::from_secs(2), 1);
    let mut is_quota_set = false;

    recorder.data().limits.quota = Some(quota);
    recorder.data().callers_running += 1;
    while recorder.phase() <= Phase::Load {
        sleep(Duration::from_millis(client.rng.range(1, PAUSE_MS_MAX))).await;
        if !recorder.is_under_load() {
            continue;
        }
        if is_quota_set {
            client.play_round().await;
        } else {
            is_quota_set = set_quota(&operator, quota.scope, Some(quota.max)).await.is_ok();
        }
    }

    lift_quota(&operator, quota.scope).await;
    recorder.data().callers_running -= 1;
}

struct HoldsClient<'a> {
    recorder: &'a Recorder,
    config: &'a CallerConfig,
    /// One client for each node, by the node's index.
    clients: Vec<Client>,
    generator: Generator,
    rng: Rng,
    workload: SharedWorkload,
    incarnations: Rc<RefCell<Vec<u64>>>,
    rounds_count: u64,
}

/// A read that precedes a write to the same node.
struct PriorRead {
    node: usize,
    /// The node's incarnation before the read.
    incarnation: u64,
    /// The log time that the read has shown.
    timestamp: u64,
}

impl HoldsClient<'_> {
    /// Creates the accounts if they are missing. Otherwise plays the next round of the cycle at a random node.
    async fn play_round(&mut self) {
        let node = self.rng.below(self.clients.len() as u64) as usize;
        if let Some(op) = self.generator.missing_accounts() {
            self.call_and_learn(node, &op).await;
            return;
        }

        let round = self.rounds_count % CYCLE_ROUNDS;
        self.rounds_count += 1;
        match round {
            0 => self.fill_quota(node).await,
            1 => send_batch_in_doubt(self.recorder, self.config, self.generator.batch_beyond_quota()).await,
            _ => self.send_random_request(node).await,
        }
    }

    /// Asks for more holds than the quota allows. Then voids the created holds, because other clients need the room.
    async fn fill_quota(&mut self, node: usize) {
        let Some(read) = self.read(node).await else { return };
        let holds = self.generator.holds_beyond_quota();
        let answer = self.call_after(&read, &Op::CreateSteps(holds.clone())).await;
        let Answer::Written { steps: results, .. } = answer else { return };

        let mut voids = Vec::new();
        for (hold, result) in holds.iter().zip(results) {
            if result.status == CREATED {
                voids.push(self.generator.void_of(hold));
            }
        }
        if !voids.is_empty() {
            self.call_and_learn(node, &Op::CreateSteps(voids)).await;
        }
    }

    async fn send_random_request(&mut self, node: usize) {
        let Some(read) = self.read(node).await else { return };
        let op = self.generator.request().op;
        self.call_after(&read, &op).await;
    }

    /// Reads from a node to learn its log time. Returns `None` if the read fails.
    async fn read(&self, node: usize) -> Option<PriorRead> {
        let incarnation = self.incarnations.borrow()[node];
        let Answer::Read { timestamp, .. } = self.call(node, balance_inquiry()).await else { return None };
        Some(PriorRead { node, incarnation, timestamp })
    }

    /// Calls the node that has served `read`. For a write, tells the auditor which state that node had seen before,
    /// unless the node has restarted since.
    async fn call_after(&self, read: &PriorRead, op: &Op) -> Answer {
        let answer = self.call_and_learn(read.node, op).await;
        let is_same_process = self.incarnations.borrow()[read.node] == read.incarnation;
        if is_same_process && let Answer::Written { timestamp, .. } = answer {
            self.recorder.data().limits.read_before_write.insert(timestamp, read.timestamp);
        }
        answer
    }

    /// Makes a call, and shares its response with the generators of all clients.
    async fn call_and_learn(&self, node: usize, op: &Op) -> Answer {
        let answer = self.call(node, op.clone()).await;
        self.workload.borrow_mut().learn(op, &answer);
        answer
    }

    async fn call(&self, node: usize, op: Op) -> Answer {
        recorded_call(self.recorder, &self.clients[node], NUMBER, op, Level::Linearizable, Retries::Off).await
    }
}

/// Makes three calls at once, and breaks the connection that has carried the large middle one. That attempt may still
/// be booked, so a limit that refuses the retry must leave the outcome unknown.
async fn send_batch_in_doubt(recorder: &Recorder, config: &CallerConfig, ops: [Op; 3]) {
    let usual = config.client_config();
    let transport = Arc::new(BreakingTransport::new(usual.transport.clone()));
    let client = config.client_with(ClientConfig { transport: transport.clone(), attempts_max: 6, ..usual });
    let call = |op| recorded_call(recorder, &client, NUMBER, op, Level::Linearizable, Retries::On);

    // With this read, the client connects and learns the cluster's id.
    let Answer::Read { .. } = call(balance_inquiry()).await else { return };
    if transport.has_broken() {
        return;
    }

    let answers = join_all(ops.map(call)).await;
    let large_call_answer = &answers[1];
    match large_call_answer {
        Answer::Unknown(error) if limit_in(error).is_some() => recorder.mark(&marks::LIMIT_REFUSED_RETRY),
        Answer::Unavailable(error) if limit_in(error).is_some() && transport.has_broken() => {
            let text = format!("a batched call was refused for good, although an attempt had no response: {error}");
            recorder.violation("nothing_done_means_nothing_done", text);
        }
        _ => {}
    }
}

/// Restores the default, so that every unknown outcome can be resolved. Blocks until the cluster has healed.
async fn lift_quota(operator: &OperatorApi, scope: QuotaScope) {
    while set_quota(operator, scope, None).await.is_err() {
        sleep(RETRY_PAUSE).await;
    }
}

/// Sets the quota of pending transfers, or restores its default if `max` is `None`.
async fn set_quota(operator: &OperatorApi, scope: QuotaScope, max: Option<u64>) -> Result<(), Status> {
    let ledger = match scope {
        QuotaScope::OneLedger => Some(PENDINGS_QUOTA_LEDGER),
        QuotaScope::EachLedger => Some(EACH_LEDGER),
        QuotaScope::Cluster => None,
    };
    let quota = Quota { resource: Resource::Pendings.into(), ledger, max };
    operator.call(Stub::set_quota, SetQuotaRequest { quota: Some(quota) }).await?;
    Ok(())
}
