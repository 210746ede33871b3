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

use std::time::Duration;

use futures_util::future::{join, join_all};
use jangbu_client::Client;
use jangbu_proto::cluster::v1::{AddMemberRequest, PromoteMemberRequest, StatusRequest};
use tokio::{sync::mpsc, time::sleep};

use super::{MERCHANT, Nodes, Stub, ask, client_address, client_config, peer_address, small_payment};
use crate::{
    auditor::records::*,
    invariants::without_read_replicas,
    marks,
    plan::GrowthStage,
    random::Rng,
    recorder::{Deposition, Phase, Recorder},
    time::now_ns,
};

/// A deposition that has begun.
pub struct Split {
    pub deposition: Deposition,
    pub majority: Vec<usize>,
    pub began_ns: u64,
    /// The old leader's.
    pub term: u64,
}

/// The lease on `metro`, less the age that the last heartbeat may have had at the cut.
const LEASE_LEFT_MS: u64 = 400;

/// The deadline on `metro` is short, so that several calls fit into the lease.
const DEADLINE: Duration = Duration::from_millis(100);

/// Enough for a call to reach the leader, and for its entry to reach the followers.
const STALL_MS: u64 = 40;

const CLIENT: u32 = 8_000;

/// Tests the reads of each split's minority.
pub async fn prober(recorder: Recorder, seed: u64, mut splits: mpsc::UnboundedReceiver<Split>) {
    let mut ids = u128::from(CLIENT) << 64..;
    let mut payment = || Op::CreateTransfers(vec![small_payment(ids.next().expect("the range has no end"))]);
    while let Some(split) = splits.recv().await {
        recorder.data().callers_running += 1;
        probe(&recorder, seed, &split, &mut payment).await;
        recorder.data().callers_running -= 1;
    }
}

async fn probe(recorder: &Recorder, seed: u64, split: &Split, payment: &mut impl FnMut() -> Op) {
    let Split { deposition: Deposition { leader, companions, for_ms, mark, .. }, majority, began_ns, term } = split;
    let deadline = recorder.network().scale(DEADLINE);
    let lease_left_ns = recorder.network().scale_ms(LEASE_LEFT_MS) * 1_000_000;
    let connect = |node: &usize| {
        let config = client_config(seed, &format!("prober {node}"), deadline, 1);
        Client::connect([client_address(*node)], config).expect("the address is valid")
    };
    let minority: Vec<Client> = [leader].into_iter().chain(companions).map(connect).collect();
    // Its first write is forwarded to the old leader, and lost.
    let writer = connect(&majority[0]).with_deadline(deadline / 3);
    let read = |client, level| ask(recorder, client, CLIENT, Op::LookupAccounts(vec![MERCHANT]), level, false);
    let write = |client, op| ask(recorder, client, CLIENT, op, Level::Linearizable, false);
    // turmoil refuses new connections over a cut link and resets no open one, so another connection ends in their
    // place.
    let resets =
        majority.iter().map(|node| async { drop(turmoil::net::TcpStream::connect(peer_address(*node)).await) });
    // Only local reads before the election: a round that fails dismisses the leader's read confirmer.
    let local_reads = || join_all(minority.iter().map(|client| read(client, Level::Local)));
    let _ = tokio::time::timeout(deadline, join_all(resets)).await;
    local_reads().await;
    while recorder.phase() == Phase::Load && now_ns() < began_ns + for_ms * 1_000_000 {
        if let Answer::Written { term: new_term, .. } = write(&writer, payment()).await {
            if new_term > *term && now_ns() < began_ns + lease_left_ns {
                recorder.mark(mark);
            }
            // Real time orders only what begins after the response.
            sleep(Duration::from_millis(1)).await;
            // The entry of a write has the companions acknowledge the old leader while the reads wait.
            let reads = join_all(minority.iter().map(|client| read(client, Level::Linearizable)));
            join(reads, write(&minority[0], payment())).await;
            local_reads().await;
        }
        sleep(Duration::from_millis(5)).await;
    }
}

/// Adds two nodes as learners, and has the leader deposed at a stage of their promotion. Leaves the rest of it to the
/// caller.
pub(super) async fn interrupt_growth(
    recorder: &Recorder,
    seed: u64,
    everyone: &Nodes,
    members: &[usize],
    new: [usize; 2],
    (stage, for_ms): (GrowthStage, u64),
) {
    let Some(leader) = add_learners(recorder, everyone, members.len(), new).await else { return };
    let lasts = Duration::from_millis(for_ms);
    let at_leader = Nodes::new([leader], lasts, 1);
    // Connects, so that the promotion arrives at once.
    let _ = at_leader.call(Stub::status, StatusRequest {}).await;
    let promotion = PromoteMemberRequest { node_ids: new.map(|place| recorder.data().ids[&place]).into() };
    let depose = |companions, stall_ms, mark| {
        recorder.data().deposition = Some(Deposition { leader, companions, stall_ms, for_ms, mark });
    };
    match stage {
        GrowthStage::Learners => depose(new.into(), 0, &marks::DEPOSED_WITH_JOINING),
        GrowthStage::Joint => {
            // A promotion begins with its audit record. The old voters must commit that and answer a heartbeat, and
            // not receive the entry after it.
            depose(new.into(), STALL_MS, &marks::DEPOSED_WITH_JOINING);
            sleep(Duration::from_millis(1)).await;
            let status = async {
                sleep(Duration::from_millis(3 * STALL_MS)).await;
                at_leader.call(Stub::status, StatusRequest {}).await
            };
            let (promoted, status) = join(at_leader.call(Stub::promote_member, promotion), status).await;
            if promoted.is_err()
                && status.is_ok_and(|status| {
                    status.role == "Leader" && without_read_replicas(&status).all(|member| member.voter)
                })
            {
                recorder.mark(&marks::DEPOSED_JOINT);
            }
            return;
        }
        GrowthStage::Promoting { after_ms } => {
            let old: Vec<usize> =
                members.iter().copied().filter(|place| *place != leader && !new.contains(place)).collect();
            let cut = async {
                sleep(Duration::from_millis(after_ms)).await;
                depose(vec![*Rng::new(seed, "companion").pick(&old)], 0, &marks::DEPOSED_PROMOTING);
            };
            let _ = join(at_leader.call(Stub::promote_member, promotion), cut).await;
        }
    }
    sleep(lasts).await;
}

/// Returns the leader once all other members have caught up with it; `None` if the load ends before.
async fn add_learners(recorder: &Recorder, everyone: &Nodes, members_count: usize, new: [usize; 2]) -> Option<usize> {
    let everyone = everyone.with_deadline(Duration::from_secs(1));
    while recorder.phase() == Phase::Load {
        let request = AddMemberRequest { peer_addresses: new.map(peer_address).into() };
        let is_added = everyone.call(Stub::add_member, request).await.is_ok();
        sleep(Duration::from_millis(250)).await;
        let is_followed = |leader: &usize| {
            let data = recorder.data();
            let members = without_read_replicas(&data.observations[leader].status);
            members.filter(|member| member.lag_entries.is_some_and(|lag| lag <= 1)).count() >= members_count
        };
        if let Some(leader) = recorder.leader().filter(|leader| is_added && is_followed(leader)) {
            return Some(leader);
        }
    }
    None
}
