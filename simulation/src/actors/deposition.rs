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
//! (`node/src/group/fast_failover.rs`).
//!
//! Not here: the cut (`cluster/network.rs`), and the check of the reads (`auditor/real_time.rs`).

use std::{ops::RangeFrom, time::Duration};

use futures_util::future::{join, join_all};
use jangbu_client::Client;
use jangbu_proto::cluster::v1::{AddMemberRequest, PromoteMemberRequest, StatusReply, StatusRequest};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};

use super::{
    OperatorApi, Retries, Stub, balance_inquiry, client_config, connect, first_id, named, next_payment, peer_address,
    recorded_call,
};
use crate::{
    auditor::records::*,
    invariants::without_read_replicas,
    marks,
    plan::GrowthStage,
    random::Rng,
    recorder::{Deposition, Phase, Recorder},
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
    let Some(leader) = add_learners(recorder, cluster, members.len(), new).await else { return };
    let cut_duration = Duration::from_millis(for_ms);
    let at_leader = OperatorApi::new([leader], cut_duration, 1);
    // This call opens the connection, so that the promotion arrives without delay.
    let _ = at_leader.call(Stub::status, StatusRequest {}).await;

    let promotion = PromoteMemberRequest { node_ids: new.map(|node| recorder.data().ids[&node]).into() };
    let without_stall = |companions, mark| Deposition { leader, companions, stall_ms: 0, for_ms, mark };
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
