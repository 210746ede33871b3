//! Creates the cluster and its accounts, and interrupts the creation if the plan says so.
//!
//! Invariants
//! * Repeating the call creates the cluster, however the first call was interrupted.

use std::{pin::pin, time::Duration};

use jangbu_proto::{
    cluster::v1::{InitializeRequest, StatusReply, StatusRequest},
    reason,
};
use tokio::time::sleep;

use super::{
    OperatorApi, RETRY_PAUSE, Retries, Stub, act_on_host, asking_all_peers_max, client_config, connect, named,
    peer_address, read_replicas, recorded_call,
};
use crate::{
    auditor::records::{Answer, Level, Op},
    invariants::Notice,
    plan::{InitStage, InterruptedInit, Plan},
    recorder::{HostAction, Phase, Recorder, SKIPPED},
    time::now_ns,
    workload::SharedWorkload,
};

/// The bootstrap actor's number among the clients.
const NUMBER: u32 = 1_000;

/// How long a node is down after its power has failed.
const DOWN_MS: u64 = 50;

/// The time in which a node that has restarted rejoins the cluster.
const REJOINING: Duration = Duration::from_secs(1);

/// Initializes the cluster, creates its accounts with `initial_requests`, and then starts the load.
pub async fn bootstrap(recorder: Recorder, plan: Plan, initial_requests: Vec<Op>, workload: SharedWorkload) {
    let operator = OperatorApi::new([0], Duration::from_secs(3), 1);
    // Initializing a cluster also agrees on its first version.
    recorder.notify(&Notice::FinalizeRequested { at_ns: now_ns() });
    if let Some(interruption) = plan.interrupted_init {
        initialize_with_interruption(&recorder, &operator, interruption, plan.nodes).await;
    }
    initialize_cluster(&recorder, &operator, plan.nodes).await;
    if plan.interrupted_init.is_some() {
        wait_until_ready(&operator).await;
    }
    create_accounts(&recorder, &plan, initial_requests, &workload).await;
    if plan.interrupted_init.is_some() {
        restart_follower(&recorder).await;
    }
    recorder.notify(&Notice::FinalizeEnded { at_ns: now_ns() });
    read_replicas::add_to_cluster(&recorder, &operator).await;

    // During this pause the nodes compare their clocks, so that the clocks are confirmed before the first fault.
    sleep(Duration::from_millis(500) + asking_all_peers_max(&recorder)).await;
    recorder.enter(Phase::Load);
}

/// Asks a node to create a cluster of the first `nodes_count` nodes. Repeats the call until the cluster exists.
async fn initialize_cluster(recorder: &Recorder, operator: &OperatorApi, nodes_count: usize) {
    let request =
        InitializeRequest { peer_addresses: (0..nodes_count).map(peer_address).collect(), ..Default::default() };
    while let Err(error) = operator.call(Stub::initialize, request.clone()).await {
        if reason::details(&error).reason == reason::ALREADY_INITIALIZED {
            return;
        }
        recorder.line("bootstrap", "note", format!("initialize: {}", error.message()));
        sleep(Duration::from_millis(200)).await;
    }
}

/// Starts to create the cluster, and injects the faults of an interruption when the first node reaches its stage.
async fn initialize_with_interruption(
    recorder: &Recorder,
    operator: &OperatorApi,
    interruption: InterruptedInit,
    nodes_count: usize,
) {
    let mut initializing = pin!(initialize_cluster(recorder, operator, nodes_count));
    tokio::select! {
        biased;
        () = wait_for_stage(operator, interruption.stage) => {}
        () = &mut initializing => {
            return recorder.line("faults", SKIPPED, "interrupted_init: the call completed first".into());
        }
    }

    for node in (0..nodes_count).filter(|node| interruption.power_off & (1 << node) != 0) {
        recorder.data().member_changes.actions.push(HostAction::PowerOff { node, for_ms: DOWN_MS });
    }
    if interruption.cancels {
        recorder.line("bootstrap", "note", "initialize: the operator cancels the call".into());
    } else {
        initializing.await;
    }
}

async fn wait_for_stage(operator: &OperatorApi, stage: InitStage) {
    let has_reached_stage = |status: StatusReply| match stage {
        InitStage::Named => !status.cluster_id.is_empty(),
        InitStage::Campaigning => status.term > 0,
        InitStage::Elected => status.leader_id != 0,
    };
    while !operator.call(Stub::status, StatusRequest {}).await.is_ok_and(has_reached_stage) {
        sleep(Duration::from_millis(1)).await;
    }
}

/// Waits for the election to finish. The first request must not time out, because it imports accounts: they don't show
/// when they were created, so the auditor can't attribute them to an attempt without a response.
async fn wait_until_ready(operator: &OperatorApi) {
    while !operator.call(Stub::status, StatusRequest {}).await.is_ok_and(|status| status.ready) {
        sleep(RETRY_PAUSE).await;
    }
}

/// Repeats each request until it is acknowledged.
async fn create_accounts(recorder: &Recorder, plan: &Plan, requests: Vec<Op>, workload: &SharedWorkload) {
    let config = client_config(plan.seed, "bootstrap", Duration::from_secs(2), 1);
    let client = connect(0..plan.nodes, named(NUMBER, config));
    for op in requests {
        loop {
            let answer = recorded_call(recorder, &client, NUMBER, op.clone(), Level::Linearizable, Retries::Off).await;
            workload.borrow_mut().learn(&op, &answer);
            if matches!(answer, Answer::Written { .. }) {
                break;
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}

/// Makes a follower load what an interrupted creation has left on its disk, before later commands can repair that.
async fn restart_follower(recorder: &Recorder) {
    sleep(REJOINING).await;
    let node = if recorder.leader() == Some(1) { 0 } else { 1 };
    act_on_host(recorder, HostAction::PowerOff { node, for_ms: DOWN_MS }).await;
    sleep(REJOINING).await;
}
