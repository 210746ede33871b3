//! Tests clock skew: a wrong clock doesn't affect the timestamps in the log, and a leader whose clock is wrong steps
//! down.

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use jangbu_node::{Environment, clock::Clock};
use jangbu_proto::{
    cluster::v1::{AddMemberRequest, MoveLeaderRequest},
    jangbu::v1::{CreateTransfersRequest, Transfer},
};
use tokio::time::{Instant, sleep};

use crate::harness::{CREATED, Cluster, PATIENCE, pay_once, payment};

const SECOND: i64 = 1_000_000_000;
/// A step that nodes compare with each other's clocks. Each node would ignore a step of over a minute by itself.
const STEP: i64 = 50 * SECOND;

/// The system's clock, and by how much it is wrong.
#[derive(Clone, Default)]
struct WrongBy(Arc<AtomicI64>);

impl WrongBy {
    fn set(&self, ns: i64) {
        self.0.store(ns, Ordering::Relaxed);
    }
}

impl Clock for WrongBy {
    fn wall_ns(&self) -> u64 {
        now_ns().saturating_add_signed(self.0.load(Ordering::Relaxed))
    }

    fn uptime_ns(&self) -> u64 {
        now_ns()
    }
}

#[expect(clippy::disallowed_methods, reason = "the right time, to compare with")]
fn now_ns() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("it is after 1970").as_nanos() as u64
}

async fn cluster() -> (Cluster, [WrongBy; 3]) {
    let clocks: [WrongBy; 3] = Default::default();
    let kept = clocks.clone();
    let world =
        move |id| Environment { clock: Arc::new(kept[(id as usize - 1) % 3].clone()), ..Environment::production() };
    let cluster = Cluster::in_environments(3, |config| config.storage.digest_interval_ms = 100, world).await;
    cluster.open_accounts().await;
    (cluster, clocks)
}

impl Cluster {
    async fn until_clock_is(&self, id: u64, wrong: u64) {
        let what = if wrong == 1 { "it knows that its clock is wrong" } else { "it trusts its clock" };
        let line = format!("jangbu_clock_skew_exceeded{{node=\"{id}\"}} {wrong}\n");
        self.until_metrics(id, what, |metrics| metrics.contains(&line)).await;
    }

    async fn until_metrics(&self, id: u64, what: &str, is_so: impl Fn(&str) -> bool) {
        let deadline = Instant::now() + PATIENCE;
        while !is_so(&self.get(id, "/metrics").await) {
            assert!(Instant::now() < deadline, "node {id}: waited in vain until {what}");
            sleep(Duration::from_millis(20)).await;
        }
    }

    /// How far the newest entry's timestamp is from the right time, in seconds.
    async fn log_time_off_by(&self, id: u64) -> i64 {
        let status = self.status(id).await.expect("it runs");
        (status.last_timestamp as i64 - now_ns() as i64) / SECOND
    }

    /// Pays, and tells how far the stamp is from the right time, in seconds.
    async fn stamp_off_by(&self, through: u64, id: u128) -> i64 {
        self.pay(through, id, 1).await;
        let reply = pay_once(&mut self.ledger(through).await, id + 1_000_000, 1).await.expect("it is paid");
        assert_eq!(reply.results[0].status, CREATED);
        (reply.results[0].timestamp as i64 - now_ns() as i64) / SECOND
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_clock_skew_steps_down_until_it_is_corrected() {
    let (cluster, clocks) = cluster().await;
    let wrong = cluster.leader(1).await;
    let peers = (1..=3)
        .filter(|id| *id != wrong)
        .map(|id| format!("jangbu_clock_offset_seconds{{node=\"{wrong}\",peer=\"{id}\"}}"));
    let peers: Vec<String> = peers.collect();
    let has_compared = |metrics: &str| peers.iter().all(|peer| metrics.contains(peer));
    cluster.until_metrics(wrong, "it has compared its clock", has_compared).await;
    clocks[wrong as usize - 1].set(STEP);
    cluster.pay(wrong, 4, 1).await;
    assert!(cluster.log_time_off_by(wrong).await.abs() < 25, "a leap of one clock moves no log time");
    cluster.until(wrong, "another leads", |status| ![0, wrong].contains(&status.leader_id)).await;
    assert!(cluster.stamp_off_by(wrong, 1).await.abs() < 25, "log time stays with the majority");

    // Made to lead, it hands over again before it stamps anything.
    let elsewhere = cluster.leader(wrong).await;
    let request = MoveLeaderRequest { node_id: wrong };
    let _ = cluster.operator(elsewhere).await.move_leader(request).await;
    assert!(cluster.stamp_off_by(elsewhere, 2).await.abs() < 25, "log time stays with the majority");
    cluster.until(wrong, "another leads again", |status| ![0, wrong].contains(&status.leader_id)).await;

    clocks[wrong as usize - 1].set(0);
    cluster.until_clock_is(wrong, 0).await;
    let elsewhere = cluster.leader(wrong).await;
    let moved = cluster.operator(elsewhere).await.move_leader(request).await.expect("it leads").into_inner();
    assert_eq!(moved.leader_id, wrong);
    cluster.pay(elsewhere, 3, 1).await;
    cluster.until_equal().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn log_time_ahead_of_all_clocks_advances_and_pending_transfers_expire() {
    let (cluster, clocks) = cluster().await;
    clocks.iter().for_each(|clock| clock.set(STEP));
    let deadline = Instant::now() + PATIENCE;
    for id in 1.. {
        cluster.pay(1, id, 1).await;
        if cluster.log_time_off_by(1).await > 25 {
            break;
        }
        assert!(Instant::now() < deadline, "log time follows what a majority confirms");
    }
    clocks.iter().for_each(|clock| clock.set(0));
    cluster.until(1, "it shows the difference", |status| status.log_time_ahead_ms > 25_000).await;

    let hold = Transfer { flags: 1 << 1, timeout: 1, ..payment(1_000_000_000, 1) };
    let request = CreateTransfersRequest { transfers: vec![hold] };
    while cluster.ledger(1).await.create_transfers(request.clone()).await.is_err() {
        assert!(Instant::now() < deadline, "the pending transfer is never made");
    }
    cluster.until_equal().await;
    cluster.until(1, "it has expired", |status| status.pendings_open_count == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_clock_offset_of_an_unreachable_peer_is_not_exported() {
    let (mut cluster, _) = cluster().await;
    let offset = "jangbu_clock_offset_seconds{node=\"1\",peer=\"3\"}";
    cluster.until_metrics(1, "it knows the peer's clock", |metrics| metrics.contains(offset)).await;
    cluster.kill(3).await;
    cluster.until_metrics(1, "it has forgotten it", |metrics| !metrics.contains(offset)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_learner_does_not_hide_a_wrong_clock() {
    let (mut cluster, clocks) = cluster().await;
    cluster.start(4).await;
    let peer_addresses = vec![cluster.nodes[&4].peer_address.clone()];
    cluster.operator(1).await.add_member(AddMemberRequest { peer_addresses }).await.expect("it is added");
    cluster.until(2, "it knows the learner", |status| status.members.len() == 4).await;
    cluster.kill(4).await;
    clocks[1].set(STEP);
    cluster.until_clock_is(2, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_serve_if_all_clocks_differ() {
    let (cluster, clocks) = cluster().await;
    for (clock, ns) in clocks.iter().zip([-STEP, 0, STEP]) {
        clock.set(ns);
    }
    // One that is wrong shows that the clocks were compared …
    clocks[0].set(STEP);
    cluster.until_clock_is(2, 1).await;
    // … and with the majority gone, it isn't any more.
    clocks[0].set(-STEP);
    for id in 1..=3 {
        cluster.until_clock_is(id, 0).await;
    }
    for id in 1..=20_u128 {
        cluster.pay(1 + (id % 3) as u64, id, 1).await;
    }
    cluster.until_equal().await;
}
