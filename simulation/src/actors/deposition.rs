//! Reads from a deposed leader and its minority while the majority acknowledges writes.
//!
//! ```text
//!     cut ─► the majority drops its leases ─► elects ─► acknowledges a write ─► the minority is read
//!     ├──────────────────────── the old leader's lease: 550 ms ────────────────────────┤
//! ```
//!
//! After a silent partition the old leader's lease ends before the majority elects, and openraft then refuses reads
//! whatever the node's own confirmation does. Only an election within the lease tests that confirmation. It follows
//! when connections are reset and new ones refused: the majority takes the leader's process for dead
//! (`node/src/leadership/fast_failover.rs`).
//!
//! During a gradual partition, the prober's calls have deadlines that outlast the partition. So the nodes must decide
//! the outcome of each call, whereas most other callers give up first.
//!
//! Not here: the cut (`cluster/network.rs`), and the check of the reads (`auditor/real_time.rs`).

use std::{collections::BTreeSet, ops::RangeFrom, time::Duration};

use futures_util::future::{join, join_all};
use jangbu_client::Client;
use jangbu_proto::cluster::v1::{AddMemberRequest, PromoteMemberRequest, StatusReply, StatusRequest};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout},
};

use super::{
    OperatorApi, RETRY_PAUSE, Retries, Stub, act_on_host, balance_inquiry, client_config, connect, first_id, named,
    next_payment, operator_api::nothing_was_done, peer_address, recorded_call,
};
use crate::{
    auditor::records::*,
    invariants::{MEMBERS_CHANGE_BY_THE_RULES, without_read_replicas},
    marks,
    plan::GrowthStage,
    random::Rng,
    recorder::{Deposition, HostAction, Phase, Recorder, SKIPPED},
    time::{NS_PER_MS, now_ns},
};

/// A deposition that has begun.
pub struct Partition {
    pub deposition: Deposition,
    pub majority: Vec<usize>,
    pub began_ns: u64,
    /// The term of the old leader.
    pub term: u64,
}

/// The lease on `metro`, less the age that the last heartbeat may have had at the cut.
const LEASE_LEFT_MS: u64 = 400;

/// The deadline on `metro` is short, so that several calls fit into the lease.
const DEADLINE: Duration = Duration::from_millis(100);

/// How long the majority's syncs stall. It is enough for a call to reach the leader, and its entry the followers.
const STALL_MS: u64 = 40;

/// The time on `metro` in which the nodes reconnect after a partition, and complete the calls that have waited.
const RECONNECTING: Duration = Duration::from_secs(6);

/// When the prober calls each node, in milliseconds from the beginning of a gradual partition. The calls meet one-way
/// links, a leader that doesn't suspect anything yet, and the election.
const OUTWAITING_CALLS_AT_MS: [u64; 5] = [0, 20, 300, 800, 1_200];

/// The time on `metro` in which a healthy cluster must leave a joint configuration.
const FINISHING_MAX: Duration = Duration::from_secs(20);

/// The prober's number among the clients.
const NUMBER: u32 = 8_000;

/// Tests the reads of each partition's minority.
pub async fn prober(recorder: Recorder, seed: u64, mut partitions: mpsc::UnboundedReceiver<Partition>) {
    let mut ids = first_id(NUMBER)..;
    while let Some(partition) = partitions.recv().await {
        recorder.data().callers_running += 1;
        probe(&recorder, seed, &partition, &mut ids).await;
        recorder.data().callers_running -= 1;
    }
}

/// Makes the majority elect at once. Then pays through the majority while the partition lasts, and reads from the
/// minority after each acknowledged payment.
async fn probe(recorder: &Recorder, seed: u64, partition: &Partition, ids: &mut RangeFrom<u128>) {
    let deposition = &partition.deposition;
    let partition_ends_ns = partition.began_ns + deposition.for_ms * NS_PER_MS;
    let lease_ends_ns = partition.began_ns + recorder.network().scale_ms(LEASE_LEFT_MS) * NS_PER_MS;

    let deadline = recorder.network().scale(DEADLINE);
    let client_of = |node: usize| client_at(seed, node, deadline);
    let mut minority = vec![client_of(deposition.leader)];
    minority.extend(deposition.companions.iter().copied().map(client_of));
    let old_leader = &minority[0];
    // This client gives up sooner, because its first write is forwarded to the old leader, and lost.
    let writer = client_of(partition.majority[0]).with_deadline(deadline / 3);

    let resets = partition.majority.iter().copied().map(imitate_connection_reset);
    let _ = timeout(deadline, join_all(resets)).await;
    // Reads before the election must be local, because a failed confirmation ends the leader's read confirmer.
    read_from_all(recorder, &minority, Level::Local).await;

    while recorder.phase() == Phase::Load && now_ns() < partition_ends_ns {
        let answer = pay(recorder, &writer, next_payment(ids)).await;
        if let Answer::Written { term, .. } = answer {
            if term > partition.term && now_ns() < lease_ends_ns {
                recorder.mark(deposition.mark);
            }
            // Linearizability demands the payment only of reads that begin after its response.
            sleep(Duration::from_millis(1)).await;

            // A write makes the companions send acknowledgements to the old leader while the reads wait.
            let reads = read_from_all(recorder, &minority, Level::Linearizable);
            join(reads, pay(recorder, old_leader, next_payment(ids))).await;
            read_from_all(recorder, &minority, Level::Local).await;
        }
        sleep(Duration::from_millis(5)).await;
    }
}

/// Pays and reads at each node during a gradual partition, and waits for the responses until well after `cut` and
/// `healing` have passed. The first node is the old leader.
pub async fn outwait_partition(recorder: Recorder, seed: u64, nodes: Vec<usize>, cut: Duration, healing: Duration) {
    let recorder = &recorder;
    let deadline = cut + healing + recorder.network().scale(RECONNECTING);
    let began = Instant::now();
    // The time keeps the ids of different partitions apart.
    let mut ids = first_id(NUMBER) + u128::from(now_ns())..;

    let mut calls = Vec::new();
    for &node in &nodes {
        for at_ms in OUTWAITING_CALLS_AT_MS {
            // A shared client would queue a payment behind the earlier ones.
            let client = client_at(seed, node, deadline);
            let payment = next_payment(&mut ids);
            let is_old_leader = node == nodes[0];
            calls.push(async move {
                sleep(Duration::from_millis(at_ms)).await;
                let write = async {
                    let answer = pay(recorder, &client, payment).await;
                    if is_old_leader && matches!(answer, Answer::Written { .. }) && began.elapsed() >= cut {
                        recorder.mark(&marks::WAITED_FOR_HEALING);
                    }
                };
                join(write, read_from_all(recorder, std::slice::from_ref(&client), Level::Linearizable)).await;
            });
        }
    }
    recorder.data().callers_running += 1;
    join_all(calls).await;
    recorder.data().callers_running -= 1;
}

/// Opens and closes a connection to a node's peer port. This stands in for a reset of the old leader's connection,
/// because turmoil resets no open connection when it cuts a link.
async fn imitate_connection_reset(node: usize) {
    drop(turmoil::net::TcpStream::connect(peer_address(node)).await);
}

/// Creates a client that knows one node, and doesn't retry.
fn client_at(seed: u64, node: usize, deadline: Duration) -> Client {
    let config = client_config(seed, &format!("prober {node}"), deadline, 1);
    connect([node], named(NUMBER, config))
}

async fn pay(recorder: &Recorder, client: &Client, payment: Op) -> Answer {
    recorded_call(recorder, client, NUMBER, payment, Level::Linearizable, Retries::Off).await
}

/// Reads the merchant's balance through all these clients at once.
async fn read_from_all(recorder: &Recorder, clients: &[Client], level: Level) {
    let reads =
        clients.iter().map(|client| recorded_call(recorder, client, NUMBER, balance_inquiry(), level, Retries::Off));
    join_all(reads).await;
}

/// Adds two nodes as learners, and has the leader cut off for `for_ms` at a stage of their promotion. The caller
/// completes the promotion.
pub(super) async fn interrupt_growth(
    recorder: &Recorder,
    seed: u64,
    cluster: &OperatorApi,
    members: &[usize],
    new: [usize; 2],
    stage: GrowthStage,
    for_ms: u64,
) {
    let Some(leader) = add_learners(recorder, cluster, members.len(), new).await else {
        return recorder.line(
            "faults",
            SKIPPED,
            "leader-deposed-growing: the load ended before one of its stages".into(),
        );
    };
    let cut_duration = Duration::from_millis(for_ms);
    let at_leader = OperatorApi::new([leader], cut_duration, 1);
    // This call opens the connection, so that the promotion arrives without delay.
    let _ = at_leader.call(Stub::status, StatusRequest {}).await;

    let promotion = PromoteMemberRequest { node_ids: new.map(|node| recorder.data().ids[&node]).into() };
    let without_stall =
        |companions, mark| Deposition { leader, companions, stall_ms: 0, replicates_joint: false, for_ms, mark };
    let with_learners = without_stall(new.to_vec(), &marks::DEPOSED_WITH_JOINING);
    match stage {
        GrowthStage::Learners => {
            request_cut(recorder, with_learners);
            sleep(cut_duration).await;
        }
        GrowthStage::Joint => {
            // A promotion begins with its audit record. The old voters must commit that and answer a heartbeat, and
            // not receive the entry after it.
            request_cut(recorder, Deposition { stall_ms: STALL_MS, ..with_learners });
            sleep(Duration::from_millis(1)).await;
            promote_during_stall(recorder, &at_leader, promotion).await;
        }
        GrowthStage::Replicated => {
            let alone = without_stall(Vec::new(), &marks::DEPOSED_ALONE);
            request_cut(recorder, Deposition { stall_ms: STALL_MS, replicates_joint: true, ..alone });
            sleep(Duration::from_millis(1)).await;
            let at_leader = at_leader.with_deadline(cut_duration + recorder.network().scale(RECONNECTING));
            promote_across_failover(recorder, &at_leader, leader, promotion).await;
        }
        GrowthStage::Promoting { after_ms } => {
            let mut old_followers = members.to_vec();
            old_followers.retain(|node| *node != leader && !new.contains(node));
            let cut = async {
                sleep(Duration::from_millis(after_ms)).await;
                let companion = *Rng::new(seed, "companion").pick(&old_followers);
                request_cut(recorder, without_stall(vec![companion], &marks::DEPOSED_PROMOTING));
            };
            let _ = join(at_leader.call(Stub::promote_member, promotion), cut).await;
            sleep(cut_duration).await;
        }
    }
}

/// Asks the cluster to begin a deposition at its next step.
fn request_cut(recorder: &Recorder, deposition: Deposition) {
    recorder.data().deposition = Some(deposition);
}

/// Sends the promotion, and marks the run if the cut has left the leader in a joint configuration that it can't commit.
async fn promote_during_stall(recorder: &Recorder, at_leader: &OperatorApi, promotion: PromoteMemberRequest) {
    let status_after_cut = async {
        sleep(Duration::from_millis(3 * STALL_MS)).await;
        at_leader.call(Stub::status, StatusRequest {}).await
    };
    let (promoted, status) = join(at_leader.call(Stub::promote_member, promotion), status_after_cut).await;
    if promoted.is_err() && status.as_ref().is_ok_and(leads_without_learners) {
        recorder.mark(&marks::DEPOSED_JOINT);
    }
}

/// Sends the promotion to a leader that is deposed halfway. Checks that the next leader finishes the change without
/// being asked, and that the response doesn't deny the change.
async fn promote_across_failover(
    recorder: &Recorder,
    at_leader: &OperatorApi,
    leader: usize,
    promotion: PromoteMemberRequest,
) {
    let new_id = promotion.node_ids[0];
    let was_promoted_before = leads_without_learners(&recorder.data().observations[&leader].status);
    let Err(error) = at_leader.call(Stub::promote_member, promotion).await else { return };
    recorder.line("operator", "failed", format!("promote: {}", error.message()));

    let Some(voters) = settled_voters(recorder).await else {
        return recorder.violation(MEMBERS_CHANGE_BY_THE_RULES, "no leader has left the joint configuration".into());
    };
    if was_promoted_before || !voters.contains(&new_id) {
        return;
    }
    recorder.mark(&marks::JOINT_FINISHED);
    if nothing_was_done(&error) {
        let text = format!("the promotion of node {new_id} took effect, but its response was: {}", error.message());
        recorder.violation("nothing_done_means_nothing_done", text);
    }
}

/// Waits until the newest configuration in the leader's log isn't joint, and returns its voters. They are empty if the
/// entry was purged. Returns `None` if the configuration stays joint after all faults have ended.
async fn settled_voters(recorder: &Recorder) -> Option<BTreeSet<u64>> {
    let mut healthy_since = Instant::now();
    while healthy_since.elapsed() < recorder.network().scale(FINISHING_MAX) {
        if let Some(node) = recorder.leader() {
            act_on_host(recorder, HostAction::ReadVoters { node, after_index: 0 }).await;
            let mut configs = std::mem::take(&mut recorder.data().member_changes.logged_voters);
            if configs.len() < 2 {
                return Some(configs.pop().unwrap_or_default());
            }
        }
        sleep(RETRY_PAUSE).await;
        if recorder.phase() == Phase::Load {
            healthy_since = Instant::now();
        }
    }
    None
}

fn leads_without_learners(status: &StatusReply) -> bool {
    status.role == "Leader" && without_read_replicas(status).all(|member| member.voter)
}

/// Adds the `new` nodes as learners, and returns the leader once all members have caught up with it. Returns `None` if
/// the load ends first.
async fn add_learners(
    recorder: &Recorder,
    cluster: &OperatorApi,
    members_count: usize,
    new: [usize; 2],
) -> Option<usize> {
    let cluster = cluster.with_deadline(Duration::from_secs(1));
    while recorder.phase() == Phase::Load {
        let request = AddMemberRequest { peer_addresses: new.map(peer_address).into() };
        let is_added = cluster.call(Stub::add_member, request).await.is_ok();
        sleep(Duration::from_millis(250)).await;

        let Some(leader) = recorder.leader() else { continue };
        if is_added && caught_up_count(recorder, leader) >= members_count {
            return Some(leader);
        }
    }
    None
}

/// Returns how many voters and learners lag by at most one entry, according to the leader's latest status.
fn caught_up_count(recorder: &Recorder, leader: usize) -> usize {
    let data = recorder.data();
    let members = without_read_replicas(&data.observations[&leader].status);
    members.filter(|member| member.lag_entries.is_some_and(|lag| lag <= 1)).count()
}
