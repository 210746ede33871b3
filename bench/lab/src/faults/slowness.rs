//! Slow links and disks under a steady load. A slow leader must be replaced, and any other leader must stay.
//!
//! Payments continue at a trickle in these cases, so a pause says nothing. Each case instead reports when the cluster
//! was again serving most of its load, and how many elections there were.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use jangbu_cli::development::load::{
    driver::{self, Call, Pace, Schedule, Step},
    tally::Outcome,
};
use jangbu_ledger::Transfer;
use jangbu_tests::{Cluster, library_client, open_accounts, payment, until};
use tokio::{task::JoinHandle, time::sleep};

use super::{
    PAUSE_MAX,
    cluster::FaultyCluster,
    disk::SlowDisk,
    health::{self, Finding},
};
use crate::network::{Direction, Network, Packets, Path, Shape, between};

/// A lasting fault, the load, and what the cluster must do. The node with the highest id leads at first.
#[derive(Clone, Copy)]
pub(super) struct Case {
    pub(super) name: &'static str,
    pub(super) nodes_count: usize,
    fault: Fault,
    load: Load,
    replaces_leader: bool,
}

#[derive(Clone, Copy)]
enum Fault {
    None,
    /// These nodes have a bandwidth limit.
    SlowLinks(&'static [u64], Direction, Shape),
    LeaderLosesPackets,
    LeaderFarAway,
    /// Node 1 is down, and node 2 can't open a connection to the leader.
    NoElectableFollower,
    SlowSyncs,
}

#[derive(Clone, Copy)]
struct Load {
    requests_per_s: f64,
    batch_count: usize,
    in_flight_max: usize,
}

const SINGLE_PAYMENTS: Load = Load { requests_per_s: 1_000.0, batch_count: 1, in_flight_max: 2_000 };

/// This load exceeds what a link of 5 Mbit/s carries.
const SMALL_BATCHES: Load = Load { requests_per_s: 100.0, batch_count: 100, in_flight_max: 200 };

/// This load exceeds the capacity of the nodes.
const FULL_BATCHES: Load = Load { requests_per_s: 300.0, batch_count: 8_000, in_flight_max: 24 };

/// Overload control refuses hardly any of these batches, so the nodes flush and take snapshots even on slow disks.
const FEW_FULL_BATCHES: Load = Load { in_flight_max: 4, ..FULL_BATCHES };

const QUEUEING: Shape = Shape { kbit_per_s: 1_000, burst_kib: 32, queue_ms: 100 };
const DROPPING: Shape = Shape { kbit_per_s: 1_000, burst_kib: 8, queue_ms: 1 };
const NARROW: Shape = Shape { kbit_per_s: 512, ..QUEUEING };
const BURSTING: Shape = Shape { kbit_per_s: 5_000, burst_kib: 256, queue_ms: 100 };

const fn replaced(name: &'static str, nodes_count: usize, fault: Fault) -> Case {
    Case { name, nodes_count, fault, load: SINGLE_PAYMENTS, replaces_leader: true }
}

const fn stays(name: &'static str, fault: Fault, load: Load) -> Case {
    Case { name, nodes_count: 3, fault, load, replaces_leader: false }
}

/// All cases. The common prefix of their names selects them on the command line.
pub(super) const CASES: [Case; 11] = [
    replaced("slowness: leader's uplink", 3, Fault::SlowLinks(&[3], Direction::Up, QUEUEING)),
    replaced("slowness: leader's downlink", 3, Fault::SlowLinks(&[3], Direction::Down, NARROW)),
    replaced("slowness: leader's link drops its excess", 3, Fault::SlowLinks(&[3], Direction::Up, DROPPING)),
    replaced("slowness: leader loses a quarter of its packets", 3, Fault::LeaderLosesPackets),
    replaced("slowness: two of five uplinks", 5, Fault::SlowLinks(&[1, 5], Direction::Up, QUEUEING)),
    stays("slowness: follower's uplink", Fault::SlowLinks(&[1], Direction::Up, NARROW), SINGLE_PAYMENTS),
    stays("slowness: all uplinks", Fault::SlowLinks(&[1, 2, 3], Direction::Up, BURSTING), SMALL_BATCHES),
    stays("slowness: distant leader", Fault::LeaderFarAway, SINGLE_PAYMENTS),
    stays("slowness: no electable follower", Fault::NoElectableFollower, SINGLE_PAYMENTS),
    stays("slowness: overload", Fault::None, FULL_BATCHES),
    stays("slowness: all syncs, with full batches", Fault::SlowSyncs, FEW_FULL_BATCHES),
];

/// The slowest sync that the guarantee covers.
const SYNC_DELAY: Duration = Duration::from_secs(1);

/// The setting with which a node on slow disks takes one snapshot after the other.
const FREQUENT_SNAPSHOTS: &str = "[storage]\nsnapshot_after_log_bytes = 16777216\n";

/// The time limit for two snapshots on slow disks. Each takes about a minute.
const TWO_SNAPSHOTS_MAX: Duration = Duration::from_mins(6);

/// How long a leader is watched at least. A slow leader would have been replaced twice in this time.
const WATCHED_MIN: Duration = Duration::from_secs(15);

/// The time in which a request must be served.
const DEADLINE: Duration = Duration::from_secs(2);

/// The cluster has recovered when it serves this share of the requests of [`STEADY_S`] consecutive seconds.
const SERVED_PERCENT_MIN: u64 = 90;
const STEADY_S: u64 = 3;

/// The result of one run.
pub(super) struct Report {
    /// When the cluster began to serve its load again. It is `None` if that didn't happen.
    pub(super) recovered_after: Option<Duration>,
    pub(super) elections_count: u64,
    pub(super) is_as_expected: bool,
    pub(super) health: Finding,
}

impl Case {
    /// Runs this case on a new cluster. A leader that must stay is watched for `hold`.
    pub(super) async fn run(
        &self,
        network: &Network,
        distance: &'static str,
        disks: Vec<File>,
        hold: Duration,
    ) -> Report {
        let leader = self.nodes_count as u64;
        let has_slow_syncs = matches!(self.fault, Fault::SlowSyncs);
        let settings = |_| if has_slow_syncs { FREQUENT_SNAPSHOTS.into() } else { String::new() };
        let mut cluster = FaultyCluster::start_with(network, distance, disks, settings).await;
        open_accounts(&cluster.nodes, 1).await;
        cluster.nodes.move_leader(leader).await;
        health::until_healthy(&cluster.nodes).await;
        let slow_disks = self.inject(&mut cluster, network).await;
        // Node 2 is healthy in every case.
        let first_term = cluster.nodes.status(2).await.term;

        let endpoints: &[u64] = if self.replaces_leader { &[2] } else { &[leader] };
        let clients = Clients::start(&cluster.nodes, endpoints, self.load);
        if self.replaces_leader {
            // A lossy link can serve the load for a few seconds, so the run doesn't end before an election.
            let has_time_left = || clients.began.elapsed() < PAUSE_MAX + 3 * DEADLINE;
            while cluster.nodes.status(2).await.term == first_term && has_time_left() {
                sleep(DEADLINE / 10).await;
            }
            sleep(DEADLINE).await;
            while clients.recovered_after().is_none() && has_time_left() {
                sleep(DEADLINE / 10).await;
            }
        } else {
            sleep(hold.max(WATCHED_MIN)).await;
        }
        if has_slow_syncs {
            until_two_snapshots(&cluster.nodes, leader).await;
        }
        let recovered_after = clients.recovered_after();
        let elections_count = cluster.nodes.status(2).await.term - first_term;
        // These clients call only one node, so they can't contradict the list of harmless faults.
        let health = health::check(&cluster.nodes, self.name, || true).await;
        clients.task.abort();

        drop(slow_disks);
        network.repair();
        if let Fault::SlowLinks(ids, direction, _) = self.fault {
            ids.iter().for_each(|id| network.remove_bandwidth_limit(*id, direction));
        }
        cluster.remove();
        let is_as_expected =
            if self.replaces_leader { elections_count > 0 && recovered_after.is_some() } else { elections_count == 0 };
        Report { recovered_after, elections_count, is_as_expected, health }
    }

    async fn inject(&self, cluster: &mut FaultyCluster<'_>, network: &Network) -> Vec<SlowDisk> {
        let leader = self.nodes_count as u64;
        let mut slow_disks = Vec::new();
        match self.fault {
            Fault::None => {}
            Fault::SlowLinks(ids, direction, shape) => {
                ids.iter().for_each(|id| network.limit_bandwidth(*id, direction, shape));
            }
            Fault::LeaderLosesPackets => network.lose(Packets::Quarter, &between(leader, &[1, 2])),
            Fault::LeaderFarAway => network.move_away(leader),
            Fault::NoElectableFollower => {
                network.lose(Packets::Opening, &[Path { from: vec![2], to: vec![leader] }]);
                cluster.restart(&[2]);
                let term = cluster.nodes.status(leader).await.term;
                until("node 2 follows the leader", async || (cluster.nodes.status(2).await.term >= term).then_some(()))
                    .await;
                cluster.kill(1);
            }
            Fault::SlowSyncs => {
                // strace is known to be attached only once it has delayed a sync, which needs a load.
                let clients = Clients::start(&cluster.nodes, &[leader], SINGLE_PAYMENTS);
                let ids = cluster.nodes.ids();
                slow_disks = join_all(ids.iter().map(|id| SlowDisk::attach(cluster.nodes.node(*id), SYNC_DELAY))).await;
                clients.task.abort();
            }
        }
        slow_disks
    }
}

/// Waits until a node has finished two further snapshots.
async fn until_two_snapshots(nodes: &Cluster, id: u64) {
    let began = Instant::now();
    let mut indexes = BTreeSet::new();
    while indexes.len() < 3 {
        assert!(began.elapsed() < TWO_SNAPSHOTS_MAX, "node {id} has taken too few snapshots: {indexes:?}");
        indexes.insert(nodes.status(id).await.snapshot_index);
        sleep(DEADLINE).await;
    }
}

/// How many requests were due in one second, and how many of them were served in time.
#[derive(Clone, Copy, Default)]
struct Second {
    due_count: u64,
    served_count: u64,
}

/// A client with the Rust library, which offers its load whatever the responses.
struct Clients {
    began: Instant,
    seconds: Arc<Mutex<BTreeMap<u64, Second>>>,
    task: JoinHandle<()>,
}

impl Clients {
    fn start(cluster: &Cluster, nodes: &[u64], load: Load) -> Clients {
        // Full batches must stay in flight during slow syncs, so the library's deadline is longer than ours.
        let client = library_client(cluster, nodes, 5 * DEADLINE);

        let began = Instant::now();
        let seconds = Arc::new(Mutex::new(BTreeMap::<u64, Second>::new()));
        let counts = seconds.clone();
        let next = move |due: Instant| {
            let second = (due - began).as_secs();
            counts.lock().expect("the lock is not poisoned").entry(second).or_default().due_count += 1;
            let (client, counts) = (client.clone(), counts.clone());
            let outcome = async move {
                let transfers: Vec<Transfer> = (0..load.batch_count).map(|_| payment(1)).collect();
                if client.create_transfers(&transfers).await.is_err() || due.elapsed() > DEADLINE {
                    return Outcome::failed("not served in time");
                }
                counts.lock().expect("the lock is not poisoned").entry(second).or_default().served_count += 1;
                Outcome::Answered
            };
            Some(Call { class: 0, may_skip: true, outcome })
        };
        let schedule = Schedule::new(&[Step { per_second: load.requests_per_s, lasts: Duration::MAX }], 0, 1);
        let task = tokio::spawn(async move {
            driver::drive(Pace::open(began, schedule, load.in_flight_max), next).await;
        });
        Clients { began, seconds, task }
    }

    /// Returns the time since which every second was served, if that has lasted for [`STEADY_S`].
    fn recovered_after(&self) -> Option<Duration> {
        let seconds = self.seconds.lock().expect("the lock is not poisoned");
        let is_served = |second: u64| {
            seconds.get(&second).is_some_and(|it| 100 * it.served_count >= SERVED_PERCENT_MIN * it.due_count)
        };
        // The requests of later seconds may still be served.
        let judged_count = self.began.elapsed().checked_sub(DEADLINE)?.as_secs();
        let served_count = (0..judged_count).rev().take_while(|second| is_served(*second)).count() as u64;
        (served_count >= STEADY_S).then(|| Duration::from_secs(judged_count - served_count))
    }
}
