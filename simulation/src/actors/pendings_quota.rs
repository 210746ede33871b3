//! A client that sets a quota of pending transfers for the time of the load, and sends holds against it.
//!
//! All clients meet that quota, but a stale node may let them exceed it. This client reads from a node before it writes
//! to the same node, so the auditor knows which usage the node must have seen. At intervals it asks for more than
//! the whole quota in one request, and sends a batch whose first response is lost.
//!
//! Not here: the checks (`auditor/limits.rs`), and the quota of accounts (`quota.rs`).

mod breaking;

use std::{cell::RefCell, rc::Rc, sync::Arc, time::Duration};

use futures_util::future::join_all;
use jangbu_client::ClientConfig;
use jangbu_proto::cluster::v1::{Quota, Resource, SetQuotaRequest};
use jangbu_raft_store::control::EACH_LEDGER;
use tokio::time::sleep;
use tonic::{Code, Status};

use self::breaking::BreakingTransport;
use super::{
    CallerConfig, MERCHANT, ask,
    operator_api::{Nodes, Stub},
};
use crate::{
    auditor::{limits::limit_in, records::*},
    marks,
    plan::{ClientPlan, Habit, PendingsQuota, QuotaScope},
    random::Rng,
    recorder::{Phase, Recorder},
    workload::{Generator, SharedWorkload, TRANSACTION_LEDGERS},
};

/// The client's number. The ids of its transfers derive from it.
pub const NUMBER: u32 = 8_620;

const HABITS: &[Habit] = &[Habit::Transact, Habit::Transact, Habit::Link, Habit::Link, Habit::Expire];

/// The longest pause between two requests.
const PAUSE_MS_MAX: u64 = 60;

/// One of this many rounds fills the quota, and the next one sends a batch.
const CYCLE_ROUNDS: u64 = 10;

/// Sends requests until the load ends. `lives` has a number for each node that changes when the node stops or starts.
pub async fn caller(
    recorder: Recorder,
    config: CallerConfig,
    quota: PendingsQuota,
    workload: SharedWorkload,
    lives: Rc<RefCell<Vec<u64>>>,
) {
    let client_of = |node: usize| {
        let config = CallerConfig { nodes: vec![node], attempts_max: 1, ..config.clone() };
        config.connect(config.client_config())
    };
    let clients = Vec::from_iter((0..config.nodes.len()).map(client_of));
    let operator = Nodes::new(config.nodes.clone(), Duration::from_secs(2), 1);
    let plan = ClientPlan { habits: HABITS.into(), ..ClientPlan::transacting(0) };
    let mut generator = Generator::new(NUMBER, plan, config.seed, workload.clone());
    let mut rng = Rng::new(config.seed, "holds at a quota");
    let mut is_set = false;
    let mut rounds_count = 0;

    recorder.data().limits.quota = Some(quota);
    recorder.data().callers_running += 1;
    while recorder.phase() <= Phase::Load {
        sleep(Duration::from_millis(rng.range(1, PAUSE_MS_MAX))).await;
        if !recorder.is_under_load() {
            continue;
        }
        if !is_set {
            is_set = set_quota(&operator, quota.scope, Some(quota.max)).await.is_ok();
            continue;
        }

        let node = rng.below(clients.len() as u64) as usize;
        let life_before = lives.borrow()[node];
        let call = |op| ask(&recorder, &clients[node], NUMBER, op, Level::Linearizable, false);
        if let Some(op) = generator.missing_accounts() {
            let answer = call(op.clone()).await;
            workload.borrow_mut().learn(&op, &answer);
            continue;
        }
        let round = rounds_count % CYCLE_ROUNDS;
        rounds_count += 1;
        if round == 1 {
            send_batch_in_doubt(&recorder, &config, generator.batch_beyond_quota()).await;
            continue;
        }

        let Answer::Read { timestamp: read_at, .. } = call(Op::LookupAccounts(vec![MERCHANT])).await else { continue };
        let fills_quota = round == 0;
        let op = if fills_quota { Op::CreateSteps(generator.holds_beyond_quota()) } else { generator.request().0 };
        let answer = call(op.clone()).await;
        workload.borrow_mut().learn(&op, &answer);
        if let Answer::Written { timestamp, .. } = answer
            && lives.borrow()[node] == life_before
        {
            recorder.data().limits.read_before_write.insert(timestamp, read_at);
        }
        // The other clients need the room again.
        if fills_quota && let Some(voids) = voids_of_created(&mut generator, &op, &answer) {
            let answer = call(voids.clone()).await;
            workload.borrow_mut().learn(&voids, &answer);
        }
    }
    lift_quota(&operator, quota.scope, is_set).await;
    recorder.data().callers_running -= 1;
}

fn voids_of_created(generator: &mut Generator, op: &Op, answer: &Answer) -> Option<Op> {
    let Op::CreateSteps(holds) = op else { return None };
    let Answer::Written { steps: results, .. } = answer else { return None };
    let created = holds.iter().zip(results).filter(|(_, result)| result.status == CREATED);
    let voids = Vec::from_iter(created.map(|(hold, _)| generator.void_of(hold)));
    (!voids.is_empty()).then_some(Op::CreateSteps(voids))
}

/// Makes three calls at once, and breaks the connection that has carried the large middle one. That attempt may still
/// be booked, so a limit that refuses the retry must leave the outcome unknown.
async fn send_batch_in_doubt(recorder: &Recorder, config: &CallerConfig, ops: [Op; 3]) {
    let usual = config.client_config();
    let transport = Arc::new(BreakingTransport::new(usual.transport.clone()));
    let client = config.connect(ClientConfig { transport: transport.clone(), attempts_max: 6, ..usual });
    let call = |op| ask(recorder, &client, NUMBER, op, Level::Linearizable, true);
    // With this read, the client connects and learns the cluster's id.
    let Answer::Read { .. } = call(Op::LookupAccounts(vec![MERCHANT])).await else { return };
    if transport.has_broken() {
        return;
    }

    let answers = join_all(ops.map(call)).await;
    match &answers[1] {
        Answer::Unknown(error) if limit_in(error).is_some() => recorder.mark(&marks::LIMIT_LEFT_DOUBT),
        Answer::Unavailable(error) if limit_in(error).is_some() && transport.has_broken() => {
            let text = format!("a batched call was refused for good, although an attempt had no response: {error}");
            recorder.violation("nothing_done_means_nothing_done", text);
        }
        _ => {}
    }
}

/// Restores the default, so that every unknown outcome can be resolved. Blocks until the cluster has healed.
async fn lift_quota(operator: &Nodes, scope: QuotaScope, was_acknowledged: bool) {
    while let Err(status) = set_quota(operator, scope, None).await {
        // A cluster of the older version has no quotas.
        if !was_acknowledged && status.code() == Code::FailedPrecondition {
            return;
        }
        sleep(Duration::from_millis(100)).await;
    }
}

async fn set_quota(operator: &Nodes, scope: QuotaScope, max: Option<u64>) -> Result<(), Status> {
    let ledger = match scope {
        QuotaScope::OneLedger => Some(TRANSACTION_LEDGERS[0]),
        QuotaScope::EachLedger => Some(EACH_LEDGER),
        QuotaScope::Cluster => None,
    };
    let quota = Quota { resource: Resource::Pendings.into(), ledger, max };
    operator.call(Stub::set_quota, SetQuotaRequest { quota: Some(quota) }).await?;
    Ok(())
}
