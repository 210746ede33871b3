//! Tests gray (partial) failures: log replication that stalls while heartbeats still succeed, a disk that hangs, and a
//! single broken network link.

use std::{
    io,
    sync::{
        Arc, Condvar, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::future::BoxFuture;
use jangbu_node::{Environment, NodeConfig};
use jangbu_proto::{
    cluster::v1::{
        AddMemberRequest, DrainRequest, InitializeRequest, MoveLeaderRequest, PromoteMemberRequest,
        RemoveMemberRequest, TakeSnapshotRequest,
    },
    jangbu::v1::CreateTransfersRequest,
    reason,
};
use jangbu_raft_store::{
    blocking::{Lane, Work},
    control::VERSION_MAX,
};
use jangbu_transport::{Io, Listener, TcpTransport, Transport};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, duplex, split},
    sync::watch,
    time::{sleep, timeout},
};
use tonic::{Code, Request};

use crate::harness::{
    Cluster, intercepted, long_leases, pay_once, payment, reason as reason_of, slow_elections, until,
};

/// A path with a smaller MTU than the machines assume loses larger packets.
const PACKET_BYTES_MAX: usize = 1_400;

/// A commit then takes 0.4 s, and an election twice as long: well within the timeouts of `long_leases`.
const SLOW_DISK_PAUSE: Duration = Duration::from_millis(200);

/// What is wrong with a node.
#[derive(Default)]
struct Faults {
    /// Large packets that it sends to its peers are lost, and with them what follows on their connection.
    loses_large_packets: AtomicBool,
    /// The peer that it can't connect to; existing connections end.
    unreachable: Mutex<Option<String>>,
    /// All that it sends to its peers is lost.
    is_unheard: AtomicBool,
    /// The peers whose responses wait in the network.
    delayed: watch::Sender<Vec<String>>,
    disk_hangs: Mutex<bool>,
    /// A hanging disk stops the lookups that applying needs, instead of the log.
    hangs_in_apply: AtomicBool,
    disk_changed: Condvar,
    /// Each write of its log, and each sync, takes [`SLOW_DISK_PAUSE`] longer.
    is_disk_slow: AtomicBool,
}

impl Faults {
    fn cannot_reach(&self, address: &str) -> bool {
        self.unreachable.lock().unwrap().as_deref() == Some(address)
    }

    fn let_disk_hang(&self, hangs: bool) {
        *self.disk_hangs.lock().unwrap() = hangs;
        self.disk_changed.notify_all();
    }
}

struct Network(Arc<Faults>);

impl Transport for Network {
    fn listen(&self, address: String) -> BoxFuture<'static, io::Result<Listener>> {
        TcpTransport.listen(address)
    }

    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Io>> {
        let faults = self.0.clone();
        Box::pin(async move {
            if faults.cannot_reach(&address) {
                return Err(io::ErrorKind::TimedOut.into());
            }
            let (mut from_peer, mut to_peer) = split(TcpTransport.connect(address.clone()).await?);
            let (near, far) = duplex(1 << 20);
            let (mut from_node, mut to_node) = split(far);
            let mut delayed = faults.delayed.subscribe();
            let peer = address.clone();
            tokio::spawn(async move {
                let mut bytes = vec![0; 64 << 10];
                while let Ok(count @ 1..) = from_peer.read(&mut bytes).await {
                    let _ = delayed.wait_for(|delayed| !delayed.contains(&peer)).await;
                    if to_node.write_all(&bytes[..count]).await.is_err() {
                        break;
                    }
                }
                let _ = to_node.shutdown().await;
            });
            tokio::spawn(async move {
                let mut bytes = vec![0; 64 << 10];
                let mut is_stuck = false;
                while let Ok(count @ 1..) = from_node.read(&mut bytes).await {
                    is_stuck |= faults.loses_large_packets.load(Ordering::Relaxed) && count > PACKET_BYTES_MAX;
                    is_stuck |= faults.is_unheard.load(Ordering::Relaxed);
                    if faults.cannot_reach(&address) {
                        break;
                    }
                    if !is_stuck && to_peer.write_all(&bytes[..count]).await.is_err() {
                        break;
                    }
                }
                let _ = to_peer.shutdown().await;
            });
            Ok(Box::new(near) as Io)
        })
    }
}

/// A disk whose log hangs, or is slow, while the fault lasts.
fn on_faulty_disk(faults: Arc<Faults>, lane: Lane, work: Work) -> Work {
    Box::new(move || {
        let faulty_lane = if faults.hangs_in_apply.load(Ordering::Relaxed) { Lane::Apply } else { Lane::Log };
        if lane == faulty_lane {
            drop(faults.disk_changed.wait_while(faults.disk_hangs.lock().unwrap(), |hangs| *hangs));
            if faults.is_disk_slow.load(Ordering::Relaxed) {
                #[expect(clippy::disallowed_methods, reason = "this is the thread of the disk")]
                std::thread::sleep(SLOW_DISK_PAUSE);
            }
        }
        work();
    })
}

async fn cluster() -> (Cluster, [Arc<Faults>; 3]) {
    adjusted(|_| {}).await
}

async fn adjusted(adjust: fn(&mut NodeConfig)) -> (Cluster, [Arc<Faults>; 3]) {
    let faults: [Arc<Faults>; 3] = Default::default();
    let kept = faults.clone();
    let world = move |id| {
        let faults = kept.get(id as usize - 1).cloned().unwrap_or_default();
        let mut environment = Environment::production();
        environment.transport = Arc::new(Network(faults.clone()));
        intercepted(environment, move |lane, work| Some(on_faulty_disk(faults.clone(), lane, work)))
    };
    let cluster = Cluster::in_environments(3, adjust, world).await;
    cluster.open_accounts().await;
    (cluster, faults)
}

fn others(id: u64) -> Vec<u64> {
    (1..=3).filter(|other| *other != id).collect()
}

/// For all that this leader knows, the others have elected another since they answered.
#[tokio::test(flavor = "multi_thread")]
async fn responses_from_before_a_read_do_not_confirm_its_leader() {
    let (cluster, faults) = adjusted(long_leases).await;
    let leader = cluster.leader(1).await;
    let faults = &faults[leader as usize - 1];
    cluster.until_equal().await;
    faults.delayed.send_replace(others(leader).iter().map(|id| cluster.nodes[id].peer_address.clone()).collect());
    let before = cluster.status(leader).await.expect("it runs").applied_index;
    let mut ledger = cluster.ledger(leader).await;
    tokio::spawn(async move { pay_once(&mut ledger, 1, 1).await });
    for id in others(leader) {
        cluster.until(id, "it has the entry", |status| status.last_log_index > before).await;
    }
    faults.is_unheard.store(true, Ordering::Relaxed);

    // The first response commits the entry; the second arrives after the notice of that has left.
    let answers_arrive = async {
        for _ in 0..3 {
            sleep(Duration::from_millis(200)).await;
            faults.delayed.send_modify(|delayed| drop(delayed.pop()));
        }
    };
    tokio::select! {
        biased;
        Ok(paid) = cluster.paid(leader, None) => panic!("it has read {paid}, and no follower has heard from it since"),
        () = answers_arrive => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_large_entries_are_lost_is_replaced_although_its_heartbeats_arrive() {
    let (cluster, faults) = cluster().await;
    let sick = cluster.leader(1).await;
    cluster.pay(sick, 1, 1).await;
    faults[sick as usize - 1].loses_large_packets.store(true, Ordering::Relaxed);
    // Its outcome is unknown, or another leader has it.
    let transfers = (100..200).map(|id| payment(id, 1)).collect();
    let _ = cluster.ledger(sick).await.create_transfers(CreateTransfersRequest { transfers }).await;

    let healthy = others(sick)[0];
    cluster.until(healthy, "another leads", |status| ![0, sick].contains(&status.leader_id)).await;
    for id in 100..200 {
        cluster.pay(healthy, id, 1).await;
    }
    assert_eq!(cluster.paid(healthy, None).await.expect("a read"), 101, "each once");
    cluster.until_equal().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_of_an_uncommitted_change_of_members_is_not_acknowledged() {
    let (mut cluster, faults) = adjusted(|config| {
        long_leases(config);
        // In later versions the retry first commits an audit record, so only a race reaches the same check.
        config.limits.cluster_version_max = 1;
    })
    .await;
    cluster.start(4).await;
    let leader = cluster.leader(1).await;
    faults[leader as usize - 1].loses_large_packets.store(true, Ordering::Relaxed);
    let transfers = (100..200).map(|id| payment(id, 1)).collect();
    let mut large = Request::new(CreateTransfersRequest { transfers });
    large.set_timeout(Duration::from_millis(500));
    cluster.ledger(leader).await.create_transfers(large).await.expect_err("this entry and all later ones are lost");

    let mut operator = cluster.operator(leader).await;
    let addition = AddMemberRequest { peer_addresses: vec![cluster.nodes[&4].peer_address.clone()] };
    let mut first_attempt = Request::new(addition.clone());
    first_attempt.set_timeout(Duration::from_secs(1));
    operator.add_member(first_attempt).await.expect_err("no quorum stores the change");
    cluster.until(leader, "its log has the change", |status| status.members.len() == 4).await;

    let status = operator.add_member(addition).await.unwrap_err();

    assert_eq!(reason_of(&status), reason::MEMBERSHIP_BUSY, "{status:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deposed_leader_that_gets_no_entries_from_its_successor_keeps_no_caller_waiting() {
    let (cluster, faults) = cluster().await;
    let sick = cluster.leader(1).await;
    cluster.pay(sick, 1, 1).await;
    faults[sick as usize - 1].loses_large_packets.store(true, Ordering::Relaxed);
    for id in others(sick) {
        *faults[id as usize - 1].unreachable.lock().unwrap() = Some(cluster.nodes[&sick].peer_address.clone());
    }
    assert_eq!(early_error(&cluster, sick, 100).await, reason::OUTCOME_UNKNOWN);
}

#[tokio::test(flavor = "multi_thread")]
async fn short_deadlines_do_not_fill_the_log_faster_than_it_is_applied() {
    let (cluster, faults) = adjusted(|config| {
        long_leases(config);
        config.limits.entries_in_flight_max = 1;
    })
    .await;
    let leader = cluster.leader(1).await;
    faults.iter().for_each(|faults| faults.let_disk_hang(true));
    for first in [10_000, 20_000, 30_000] {
        let transfers = (first..first + 8_000).map(|id| payment(id, 1)).collect();
        let mut request = Request::new(CreateTransfersRequest { transfers });
        request.set_timeout(Duration::from_millis(200));
        cluster.ledger(leader).await.create_transfers(request).await.expect_err("nothing is committed");
    }
    faults.iter().for_each(|faults| faults.let_disk_hang(false));
    cluster.pay(leader, 1, 1).await;
    let paid = cluster.paid(leader, None).await.expect("a read");
    assert!(paid <= 8_001, "{paid} were paid, so more than one entry was in flight");
}

/// A follower that gets no response from the leader for longer than a failover takes considers itself cut off. It then
/// forwards one payment at a time, and refuses the others. A response that arrives after its caller's deadline must
/// count as a response, or one caller with a short deadline could get other callers refused.
#[tokio::test(flavor = "multi_thread")]
async fn a_short_deadline_does_not_pass_for_a_silent_leader() {
    let (cluster, faults) = adjusted(slow_elections).await;
    let leader = cluster.leader(1).await;
    let leader_address = &cluster.nodes[&leader].peer_address;
    let follower = others(leader)[0];
    let delayed_peers = &faults[follower as usize - 1].delayed;
    cluster.pay(follower, 1, 1).await;

    // The leader's response reaches the follower only after the caller has given up.
    delayed_peers.send_replace(vec![leader_address.clone()]);
    let mut request = Request::new(CreateTransfersRequest { transfers: vec![payment(2, 1)] });
    request.set_timeout(Duration::from_millis(50));
    cluster.ledger(follower).await.create_transfers(request).await.expect_err("the response is delayed");
    delayed_peers.send_replace(Vec::new());

    // The other follower is really cut off. Once it notices that, the first follower has had the time to do so too.
    let cut_off = others(leader)[1];
    *faults[cut_off as usize - 1].unreachable.lock().unwrap() = Some(leader_address.clone());
    until(async || early_error(&cluster, cut_off, 100).await, |error| error == reason::NO_QUORUM).await;

    // The first follower still forwards a payment while another one is unanswered.
    delayed_peers.send_replace(vec![leader_address.clone()]);
    let paid_at_leader = async || cluster.paid(leader, None).await.expect("the leader has a quorum");
    let mut calls = Vec::new();
    for id in [3, 4] {
        let paid_before = paid_at_leader().await;
        let mut ledger = cluster.ledger(follower).await;
        let call = tokio::spawn(async move { pay_once(&mut ledger, id, 1).await });
        until(&paid_at_leader, |paid| *paid > paid_before || call.is_finished()).await;
        calls.push(call);
    }
    delayed_peers.send_replace(Vec::new());
    for call in calls {
        call.await.unwrap().expect("the leader was never silent");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_a_stalled_disk_reports_it_and_steps_down() {
    let (cluster, faults) = cluster().await;
    let sick = cluster.leader(1).await;
    faults[sick as usize - 1].let_disk_hang(true);
    let healthy = others(sick)[0];
    cluster.pay(healthy, 1, 1).await;
    cluster.until(healthy, "another leads", |status| ![0, sick].contains(&status.leader_id)).await;
    let hangs = |warning: &String| warning.contains("its disk has stalled for");
    cluster.until(sick, "its status names the disk", |status| status.warnings.iter().any(hangs)).await;
    cluster.pay(healthy, 2, 1).await;

    faults[sick as usize - 1].let_disk_hang(false);
    cluster.until(sick, "its disk syncs again", |status| status.ready && status.warnings.is_empty()).await;
    assert_eq!(cluster.paid(sick, None).await.expect("a read"), 2);
    cluster.until_equal().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leadership_is_not_transferred_to_a_voter_that_reaches_no_quorum() {
    let (mut cluster, faults) = adjusted(slow_elections).await;
    let leader = cluster.leader(1).await;
    let (dead, cut_off) = (others(leader)[0], others(leader)[1]);
    cluster.kill(dead).await;
    *faults[cut_off as usize - 1].unreachable.lock().unwrap() = Some(cluster.nodes[&leader].peer_address.clone());

    for (node_id, expected) in [(cut_off, reason::NO_QUORUM_LEFT), (0, reason::UNKNOWN_NODE)] {
        let status = cluster.operator(leader).await.move_leader(MoveLeaderRequest { node_id }).await.unwrap_err();
        assert_eq!(reason_of(&status), expected, "{status:?}");
    }
    cluster.pay(leader, 1, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_no_follower_can_connect_to_steps_down() {
    let (cluster, faults) = cluster().await;
    let sick = cluster.leader(1).await;
    for id in others(sick) {
        *faults[id as usize - 1].unreachable.lock().unwrap() = Some(cluster.nodes[&sick].peer_address.clone());
    }
    let healthy = others(sick)[0];
    cluster.until(healthy, "another leads", |status| ![0, sick].contains(&status.leader_id)).await;
    cluster.pay(healthy, 1, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_draining_voter_is_the_last_choice_although_it_responds_first() {
    let (cluster, faults) = adjusted(long_leases).await;
    let leader = cluster.leader(1).await;
    let [draining, fit] = others(leader)[..] else { unreachable!() };
    cluster.operator(draining).await.drain(DrainRequest { undrain: false }).await.unwrap();

    let delayed_peers = &faults[leader as usize - 1].delayed;
    delayed_peers.send_replace(vec![cluster.nodes[&fit].peer_address.clone()]);
    let response_arrives = async {
        sleep(Duration::from_millis(500)).await;
        delayed_peers.send_replace(Vec::new());
    };
    let mut operator = cluster.operator(leader).await;
    let (moved, ()) = tokio::join!(operator.move_leader(MoveLeaderRequest { node_id: 0 }), response_arrives);
    assert_eq!(moved.unwrap().into_inner().leader_id, fit);
}

/// The others may elect that voter, which then has to replace the removal in the old leader's log.
#[tokio::test(flavor = "multi_thread")]
async fn a_voter_whose_removal_is_not_committed_may_still_make_rafts_calls() {
    let (cluster, faults) = adjusted(|config| {
        long_leases(config);
        // In later versions, a removal first commits an audit record.
        config.limits.cluster_version_max = 1;
    })
    .await;
    let leader = cluster.leader(1).await;
    let [removed, remaining] = others(leader)[..] else { unreachable!() };
    let envelope = cluster.envelope(removed, leader).await;

    // The removal of one voter is a single entry, which can't be committed until the remaining follower has synced it.
    let remaining_faults = &faults[remaining as usize - 1];
    remaining_faults.let_disk_hang(true);
    let mut operator = cluster.operator(leader).await;
    tokio::spawn(async move { operator.remove_member(RemoveMemberRequest { node_id: removed, force: false }).await });
    cluster.until(leader, "its log has the removal", |status| status.members.len() == 2).await;

    let response = cluster.digests(leader, Some(envelope)).await;
    remaining_faults.let_disk_hang(false);
    response.expect("the removal may yet be discarded");
}

/// What is forwarded to the old leader during the election must go back to its node, which waits for that leader only
/// briefly.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_is_moved_without_an_unknown_outcome_although_the_disks_are_slow() {
    let (cluster, faults) = adjusted(long_leases).await;
    let leader = cluster.leader(1).await;
    let successor = others(leader)[0];
    let follower = others(leader)[1];
    cluster.until_equal().await;
    faults.iter().for_each(|faults| faults.is_disk_slow.store(true, Ordering::Relaxed));
    let mut ledger = cluster.ledger(follower).await;
    let mut operator = cluster.operator(leader).await;
    let moving = tokio::spawn(async move { operator.move_leader(MoveLeaderRequest { node_id: successor }).await });
    let mut paid = 0;
    while !moving.is_finished() {
        paid += 1;
        pay_once(&mut ledger, paid, 1).await.expect("the move is not noticed");
    }
    assert_eq!(moving.await.unwrap().expect("it is moved").into_inner().leader_id, successor);
    assert_eq!(cluster.paid(follower, None).await.expect("a read"), paid);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_cut_off_from_the_leader_refuses_calls_before_their_deadline() {
    let (cluster, faults) = cluster().await;
    let leader = cluster.leader(1).await;
    let cut = others(leader)[0];
    *faults[cut as usize - 1].unreachable.lock().unwrap() = Some(cluster.nodes[&leader].peer_address.clone());
    let deadline = Duration::from_secs(30);
    let mut refusal = None;
    // The first may be on its way when the connection ends.
    for id in 1..10 {
        let mut request = Request::new(CreateTransfersRequest { transfers: vec![payment(id, 1)] });
        request.set_timeout(deadline);
        let began = tokio::time::Instant::now();
        let status = cluster.ledger(cut).await.create_transfers(request).await.expect_err("the leader isn't reached");
        if reason_of(&status) != reason::OUTCOME_UNKNOWN {
            assert!(began.elapsed() < deadline / 2, "it waited until the deadline");
            refusal = Some(status);
            break;
        }
    }
    let refusal = refusal.expect("what wasn't sent is refused");
    assert_eq!((refusal.code(), reason_of(&refusal).as_str()), (Code::Unavailable, reason::NO_QUORUM), "{refusal:?}");
    let status = cluster.until(cut, "it knows that payments fail", |status| !status.payments_fail_because.is_empty());
    assert_eq!(status.await.leader_id, leader, "it still hears the leader");
    pay_once(&mut cluster.ledger(leader).await, 100, 1).await.expect("the others go on");

    *faults[cut as usize - 1].unreachable.lock().unwrap() = None;
    cluster.until(cut, "payments pass again", |status| status.payments_fail_because.is_empty()).await;
    cluster.pay(cut, 101, 1).await;
    cluster.until_equal().await;
}

/// Waits for the error of 100 payments from `first_id` on, which must come long before their deadline.
async fn early_error(cluster: &Cluster, node: u64, first_id: u128) -> String {
    let transfers = (first_id..first_id + 100).map(|id| payment(id, 1)).collect();
    let mut request = Request::new(CreateTransfersRequest { transfers });
    request.set_timeout(Duration::from_secs(60));
    let answer = timeout(Duration::from_secs(30), cluster.ledger(node).await.create_transfers(request)).await;
    reason_of(&answer.expect("it doesn't wait until the deadline").expect_err("nothing commits"))
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_moves_a_leader_that_commits_nothing_and_its_followers_keep_no_caller_waiting() {
    let (cluster, faults) = adjusted(slow_elections).await;
    let sick = cluster.leader(1).await;
    let healthy = others(sick)[0];
    let last_index = cluster.status(sick).await.expect("it runs").last_log_index;
    faults[sick as usize - 1].loses_large_packets.store(true, Ordering::Relaxed);
    let moving = async {
        cluster.until(sick, "a large entry waits", |status| status.last_log_index > last_index).await;
        let mut request = Request::new(MoveLeaderRequest { node_id: healthy });
        request.set_timeout(Duration::from_secs(60));
        cluster.operator(sick).await.move_leader(request).await.expect("it does without its record").into_inner()
    };
    let (reason, moved) = tokio::join!(early_error(&cluster, healthy, 100), moving);
    assert_eq!(reason, reason::OUTCOME_UNKNOWN);
    assert_ne!(moved.leader_id, sick);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_is_slow_to_apply_reports_overload_and_then_steps_down() {
    let (cluster, faults) = adjusted(slow_elections).await;
    let leader = cluster.leader(1).await;
    cluster.pay(leader, 1, 1).await;
    cluster.operator(leader).await.take_snapshot(TakeSnapshotRequest {}).await.expect("the id is on disk");
    cluster.pay(leader, 1_000, 1).await;
    let faults = &faults[leader as usize - 1];
    faults.hangs_in_apply.store(true, Ordering::Relaxed);
    faults.let_disk_hang(true);
    let refusal = async {
        let mut ledger = cluster.ledger(leader).await;
        loop {
            let mut request = Request::new(CreateTransfersRequest { transfers: vec![payment(1, 1)] });
            request.set_timeout(Duration::from_millis(500));
            let status = ledger.create_transfers(request).await.expect_err("nothing is applied");
            if status.code() == Code::Unavailable || status.message().contains("waiting to be applied") {
                break status;
            }
        }
    };
    tokio::select! {
        biased;
        error = early_error(&cluster, leader, 1) => panic!("the entry in flight has ended with {error}"),
        status = refusal => assert_eq!(reason_of(&status), reason::OVERLOADED, "{status:?}"),
    }

    let healthy = others(leader)[0];
    cluster.until(healthy, "another leads", |status| ![0, leader].contains(&status.leader_id)).await;
    cluster.pay(healthy, 2, 1).await;
    cluster.until(leader, "it names the cause", |status| status.not_ready_because.contains("applying entries")).await;
    faults.let_disk_hang(false);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_a_quorum_reports_no_quorum_instead_of_overload() {
    let (mut cluster, _) = cluster().await;
    let leader = cluster.leader(1).await;
    for id in others(leader) {
        cluster.kill(id).await;
    }
    cluster.until(leader, "it has noticed", |status| !status.ready).await;
    for first_id in [100, 200] {
        assert_eq!(early_error(&cluster, leader, first_id).await, reason::NO_QUORUM);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_the_voters_is_completed_after_its_caller_has_given_up() {
    let faults = Arc::new(Faults::default());
    let of_new_nodes = faults.clone();
    let world = move |id| {
        let faults = if id == 1 { Arc::default() } else { of_new_nodes.clone() };
        intercepted(Environment::production(), move |lane, work| Some(on_faulty_disk(faults.clone(), lane, work)))
    };
    let mut cluster = Cluster::in_environments(1, long_leases, world).await;
    cluster.start(2).await;
    cluster.start(3).await;
    let mut operator = cluster.operator(1).await;
    let peer_addresses = [2, 3].map(|id| cluster.nodes[&id].peer_address.clone()).to_vec();
    operator.add_member(AddMemberRequest { peer_addresses }).await.unwrap();
    cluster.until_equal().await;
    cluster
        .until(1, "both have answered", |status| status.members.iter().all(|member| member.lag_entries == Some(0)))
        .await;

    // They still answer heartbeats, but can't acknowledge the first entry of the change.
    faults.let_disk_hang(true);
    let mut request = Request::new(PromoteMemberRequest { node_ids: vec![2, 3] });
    request.set_timeout(Duration::from_secs(2));
    let outcome = operator.promote_member(request).await;
    let first_entry_index = cluster.status(1).await.expect("it runs").last_log_index;
    faults.let_disk_hang(false);
    let status = outcome.expect_err("no majority of the new voters has the entry");
    assert_ne!(status.code(), Code::FailedPrecondition, "{status:?}");

    cluster.until(1, "the second entry is applied", |status| status.applied_index > first_entry_index).await;
    cluster.until(1, "all vote", |status| status.members.iter().all(|member| member.voter)).await;
    // In the middle of a change, node 1 would be the only one of the old voters, and nothing could be committed without
    // it.
    cluster.until_equal().await;
    cluster.kill(1).await;
    cluster.until(2, "another node leads", |status| status.leader_id > 1 && status.ready).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_has_its_initial_members_version_although_one_is_lost_during_bootstrap() {
    let faults: [Arc<Faults>; 3] = Default::default();
    let kept = faults.clone();
    let world = move |id| {
        let faults = kept[id as usize - 1].clone();
        intercepted(Environment::production(), move |lane, work| Some(on_faulty_disk(faults.clone(), lane, work)))
    };
    let mut cluster = Cluster::fresh_in(3, slow_elections, Box::new(world)).await;
    // Node 1 identifies the initial members, and then waits for its disk with the first entry.
    faults[0].let_disk_hang(true);
    let peer_addresses = cluster.nodes.values().map(|node| node.peer_address.clone()).collect();
    let mut operator = cluster.operator(1).await;
    let initializing =
        tokio::spawn(
            async move { operator.initialize(InitializeRequest { peer_addresses, ..Default::default() }).await },
        );
    cluster.until(1, "the initial members are identified", |status| !status.cluster_id.is_empty()).await;
    cluster.kill(3).await;
    faults[0].let_disk_hang(false);
    initializing.await.unwrap().expect("two of three initial members are a quorum");

    assert_eq!(cluster.status(1).await.expect("it runs").cluster_version, VERSION_MAX);
}
