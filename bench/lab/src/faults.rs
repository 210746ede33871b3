//! Measures how long clients wait when a network, a disk or a process fails, with the shipped binaries.
//!
//! ```text
//!     cluster     the faults, and a cluster that can have them
//!     situations  lasting faults that leave a healthy majority, each on a cluster of its own
//!     slowness    slow links and disks under a steady load, and whether they cause an election
//!     disk        a file system for each node, which can hang or be slow
//!     dns         two DNS servers for the nodes' names
//!     clients     plain gRPC clients, one at each node
//!     health      whether `jangbu cluster health` reports a fault, and the faults that are harmless
//!     table       median and worst waits beside their bounds
//! ```
//!
//! For each fault: the time until a payment that was sent after it is acknowledged, to a plain client at each healthy
//! node, and to three clients with the client library, each of which began with another node. Payments must then
//! continue while the fault lasts (`--hold`). After that, `jangbu cluster health` must report the fault. Then the fault
//! is repaired, and the next begins. At the end every transfer is checked on every replica (`check_history`). A
//! linearizable read that misses an acknowledged transfer ends the run.
//!
//! Exit status: 1 if a wait is above its bound or a fault wasn't reported, 2 for wrong arguments, 77 if this user may
//! not make networks, 101 if an answer or a replica was wrong, or if a fault had no effect.
//!
//! Invariants
//! * Traffic stays in namespaces that this program made, and that have no way out (`network.rs`).
//! * Nothing is left behind, however this program ends: its namespaces, mounts and disks have no names outside of it,
//!   so the kernel removes them with its last process. For the same reason, two of them can run side by side.
//!
//! A few of the faults are part of the tests (`tests/cluster/partitions.rs`).

mod clients;
pub(crate) mod cluster;
pub(crate) mod disk;
mod dns;
mod health;
mod situations;
mod slowness;
mod table;

use std::{
    fs::File,
    time::{Duration, Instant},
};

use clap::Args;
use jangbu_program::{failure::Failure, output, text};
use jangbu_tests::{Cluster, History, Payments, Workload, check_history, open_accounts, until};
use tokio::time::sleep;

use self::{
    clients::PlainClients,
    cluster::{FAULTS, Fault, FaultyCluster},
    health::Finding,
    situations::{SITUATIONS, Situation, Trial},
    slowness::CASES,
    table::{Table, Waits, longer},
};
use crate::network::{self, Network};

/// The values of a node's `network` setting, which decides how soon a silent leader is replaced.
const DISTANCES: [&str; 2] = ["loopback", "metro"];

/// How long a fault lasts if nobody is served. More than any bound.
const FAULT_MAX: Duration = Duration::from_secs(15);

/// The guaranteed time within which payments resume while a majority is healthy.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// One pause counts for at most this much of `--hold`, so that payments must also continue after a long pause.
const COUNTED_PAUSE_MAX: Duration = Duration::from_secs(1);

/// The deadline of a plain client's payment. It is many times what a payment takes in a healthy cluster.
const PLAIN_DEADLINE: Duration = Duration::from_millis(500);

/// The deadline of a plain client's payment in a situation, where a payment may wait for several slow syncs.
const SITUATION_DEADLINE: Duration = Duration::from_secs(5);

/// How often the clients' progress is checked. The waits themselves come from the times of the responses.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// As automake and others have it: skipped.
const CANNOT_RUN: i32 = 77;

/// One client for each node. Their entries fill more than one packet.
const LIBRARY_CLIENTS: Payments = Payments {
    callers_count: NODES_COUNT,
    batch_count: 12,
    deadline: Duration::from_secs(10),
    // So that a run's history has a million transfers, and not a hundred times as many.
    pause: Duration::from_millis(10),
};

/// Transfers before each fault, from which the library learns how long answers take: ten requests of each client.
const WARM_UP_COUNT: usize = 10 * NODES_COUNT * LIBRARY_CLIENTS.batch_count;

pub(crate) const NODES_COUNT: usize = 3;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  jangbu-lab faults                                            every fault, five times each
  jangbu-lab faults --network loopback --times 1 'leader is'   faults whose name contains these words
  jangbu-lab faults --times 1 liveness                         six persistent faults that leave a healthy majority
  jangbu-lab faults --times 1 slowness                         only a slow leader is replaced

Requires root. Exits with code 1 if a wait exceeds its limit or `jangbu cluster health` misses a fault, or 77 if
not run as root.")]
pub struct Arguments {
    /// Run only the faults whose name contains one of these strings.
    words: Vec<String>,
    /// Skip the faults whose name contains this text. May be repeated.
    #[arg(long, value_name = "WORD")]
    skip: Vec<String>,
    /// Test only this value of the nodes' `network` setting. Default: both values, but only metro for the liveness
    /// and slowness cases.
    #[arg(long, value_parser = DISTANCES)]
    network: Option<String>,
    /// Number of repetitions of each fault.
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    times: u32,
    /// How long payments must continue before the fault is repaired. Applies to the last repetition of each fault, and
    /// to each liveness situation. With 0s, `jangbu cluster health` is checked only in the liveness and slowness cases.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = text::duration)]
    hold: Duration,
}

impl Arguments {
    pub async fn run(self) -> Result<(), Failure> {
        for word in self.words.iter().chain(&self.skip) {
            if !all_names().iter().any(|name| name.contains(word.as_str())) {
                return Err(Failure::usage(format!("no fault has `{word}` in its name")));
            }
        }
        leave_the_host_or_exit();
        let table = self.measure().await;
        output::line(&table.text())?;
        if table.has_missed_faults {
            return Err(Failure::general("`jangbu cluster health` didn't report a fault"));
        }
        if table.has_broken_bounds { Err(Failure::general("a result is outside its limit")) } else { Ok(()) }
    }

    fn selects(&self, name: &str) -> bool {
        let is_selected = self.words.is_empty() || self.words.iter().any(|word| name.contains(word.as_str()));
        let is_skipped = self.skip.iter().any(|word| name.contains(word.as_str()));
        is_selected && !is_skipped
    }

    async fn measure(&self) -> Table {
        let mut faults = FAULTS.to_vec();
        let mut situations = SITUATIONS.to_vec();
        let mut cases = CASES.to_vec();
        let mut distances = DISTANCES.to_vec();
        faults.retain(|fault| self.selects(fault.name));
        situations.retain(|situation| self.selects(situation.name));
        cases.retain(|case| self.selects(case.name));
        distances.retain(|distance| self.network.as_deref().is_none_or(|wanted| wanted == *distance));

        let mut cluster_sizes: Vec<usize> = situations.iter().map(|situation| situation.nodes_count).collect();
        cluster_sizes.extend(cases.iter().map(|case| case.nodes_count));
        let situation_disks_count = cluster_sizes.iter().sum::<usize>() * self.times as usize;
        let mut disks = disk::make(distances.len() * NODES_COUNT + situation_disks_count);
        let mut take_disks = |count: usize| disks.split_off(disks.len() - count);
        let network = Network::new(cluster_sizes.into_iter().fold(NODES_COUNT, usize::max)).with_far_bridge();

        let mut table = Table::default();
        if !faults.is_empty() {
            for &distance in &distances {
                self.measure_faults(&faults, &network, distance, take_disks(NODES_COUNT), &mut table).await;
            }
        }
        let distance = *distances.last().expect("at least one distance is selected");
        for situation in &situations {
            let mut all = Vec::new();
            for _ in 0..self.times {
                let trial = Trial::start(situation, &network, distance, take_disks(situation.nodes_count)).await;
                let (waits, finding) = measure_situation(trial, situation, self.hold).await;
                eprintln!("{distance:<9} {:<60} plain, client library: {waits:.0?} ms", situation.name);
                all.push(waits);
                table.add_health(situation.name, distance, &finding);
            }
            let longest = all.iter().copied().fold([0.0; 2], longer);
            table.add(situation.name, distance, PAUSE_MAX.as_secs_f64() * 1e3, &all, longest);
        }
        for case in &cases {
            for _ in 0..self.times {
                let report = case.run(&network, distance, take_disks(case.nodes_count), self.hold).await;
                eprintln!("{distance:<9} {:<60} {} elections", case.name, report.elections_count);
                table.add_slowness(case.name, distance, &report);
                table.add_health(case.name, distance, &report.health);
            }
        }
        table
    }

    /// Injects the faults one after the other into one cluster, and adds a row to the table for each.
    async fn measure_faults(
        &self,
        faults: &[Fault],
        network: &Network,
        distance: &'static str,
        disks: Vec<File>,
        table: &mut Table,
    ) {
        let mut cluster = FaultyCluster::start(network, distance, disks).await;
        open_accounts(&cluster.nodes, 1).await;
        let mut history = History::default();
        for fault in faults {
            let mut all = Vec::new();
            let mut longest = [0.0; 2];
            for repetition in 1..=self.times {
                let hold = if repetition == self.times { self.hold } else { Duration::ZERO };
                let checks_health = !hold.is_zero();
                if checks_health {
                    health::until_healthy(&cluster.nodes).await;
                }
                let clients = Clients::start(&cluster.nodes, &cluster.nodes.ids(), PLAIN_DEADLINE, history).await;
                let healthy = cluster.begin(fault).await;
                let waits = clients.next_waits(&healthy, FAULT_MAX).await;
                eprintln!("{distance:<9} {:<60} plain, client library: {waits:.0?} ms", fault.name);
                all.push(waits);
                longest = longer(longest, clients.longest_waits(&healthy, waits, hold).await);
                if checks_health {
                    table.add_health(fault.name, distance, &clients.check_health(&cluster.nodes, fault.name).await);
                }
                cluster.repair();
                history = clients.stop_after_recovery(&mut cluster.nodes).await;
            }
            table.add(fault.name, distance, fault.recovery.bound_ms(distance), &all, longest);
        }
        check_history(&mut cluster.nodes, &history).await;
        eprintln!(
            "{distance:<9} {} acknowledged transfers exist exactly once on every node",
            history.acknowledged_count()
        );
    }
}

/// Returns the names of all faults, situations and cases.
fn all_names() -> Vec<&'static str> {
    let mut names: Vec<&str> = FAULTS.iter().map(|fault| fault.name).collect();
    names.extend(SITUATIONS.iter().map(|situation| situation.name));
    names.extend(CASES.iter().map(|case| case.name));
    names
}

/// Moves this program into its own namespaces, or exits with 77 if this user may not make them.
pub(crate) fn leave_the_host_or_exit() {
    if let Err(error) = network::leave_the_host() {
        let failure = Failure::general(format!("failed to create a network namespace: {error}"));
        let _ = failure.advise("run it as root").report();
        std::process::exit(CANNOT_RUN);
    }
}

/// Runs a situation, checks every replica, and returns the longest waits and the result of the health check. The first
/// waits could be too short, because some situations stop payments only after a moment.
async fn measure_situation(mut trial: Trial<'_>, situation: &Situation, hold: Duration) -> (Waits, Finding) {
    let majority = situation.majority;
    health::until_healthy(&trial.cluster.nodes).await;
    let clients = Clients::start(&trial.cluster.nodes, majority, SITUATION_DEADLINE, History::default()).await;
    // The load by itself must not fill a slow link.
    clients.library.slow_down();
    trial.begin(&clients.library.history).await;
    let first = clients.next_waits(majority, PAUSE_MAX).await;
    let longest = clients.longest_waits(majority, first, hold.max(COUNTED_PAUSE_MAX)).await;
    let finding = clients.check_health(&trial.cluster.nodes, situation.name).await;
    trial.verify_fault().await;

    trial.repair();
    let history = clients.stop_after_recovery(&mut trial.cluster.nodes).await;
    check_history(&mut trial.cluster.nodes, &history).await;
    trial.cluster.remove();
    (longest, finding)
}

/// The clients of both kinds that pay during one fault.
struct Clients {
    plain: PlainClients,
    library: Workload,
    /// The nodes that the clients know.
    nodes: Vec<u64>,
}

impl Clients {
    /// Starts the clients, and returns when they have warmed up.
    async fn start(cluster: &Cluster, nodes: &[u64], plain_deadline: Duration, history: History) -> Clients {
        let library = Workload::continue_at(cluster, nodes, LIBRARY_CLIENTS, history);
        let plain = PlainClients::start(cluster, nodes, plain_deadline, &library.history);
        let clients = Clients { plain, library, nodes: nodes.to_vec() };
        clients.until_all_served("each client is served").await;
        clients.library.until_progress(WARM_UP_COUNT, "before the fault").await;
        clients
    }

    async fn until_all_served(&self, what: &str) {
        let since = Instant::now();
        until(what, async || self.plain.resumed_after(&self.nodes, since).zip(self.library.resumed_after(since))).await;
    }

    /// Waits until each client has a new payment acknowledged, except for plain clients of nodes that aren't `healthy`.
    /// A wait that exceeds `limit` is returned as infinite.
    async fn next_waits(&self, healthy: &[u64], limit: Duration) -> Waits {
        let since = Instant::now();
        loop {
            sleep(POLL_INTERVAL).await;
            let waits = [self.plain.resumed_after(healthy, since), self.library.resumed_after(since)];
            if waits.iter().all(Option::is_some) || since.elapsed() > limit {
                return waits.map(|wait| wait.map_or(f64::INFINITY, |wait| wait.as_secs_f64() * 1e3));
            }
        }
    }

    /// Watches payments until they have continued for `hold`, or have stopped. Returns the longest waits, including
    /// the `first` waits after the fault.
    async fn longest_waits(&self, healthy: &[u64], first: Waits, hold: Duration) -> Waits {
        let mut longest = first;
        let mut held = Duration::ZERO;
        while held < hold && longest.iter().all(|wait| wait.is_finite()) {
            // A long history would slow down the restarts that later faults measure.
            self.library.slow_down();
            let started_at = Instant::now();
            longest = longer(longest, self.next_waits(healthy, PAUSE_MAX).await);
            held += started_at.elapsed().min(COUNTED_PAUSE_MAX);
        }
        longest
    }

    /// Checks that `jangbu cluster health` reports the fault. Even a fault that is listed as harmless must be reported,
    /// unless every node acknowledges a new payment.
    async fn check_health(&self, cluster: &Cluster, name: &str) -> Finding {
        let since = Instant::now();
        health::check(cluster, name, || self.plain.resumed_after(&self.nodes, since).is_some()).await
    }

    /// Waits until all nodes of a repaired cluster serve, and stops the clients.
    async fn stop_after_recovery(self, cluster: &mut Cluster) -> History {
        self.until_all_served("each client is served by a healthy cluster").await;
        cluster.until_serving().await;
        self.plain.stop().await;
        self.library.stop().await
    }
}
