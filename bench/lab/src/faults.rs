//! Measures how long clients wait when a network, a disk or a process fails, with the shipped binaries.
//!
//! ```text
//!     cluster     the faults, and a cluster that can have them
//!     disk        a file system for each node, which can hang
//!     clients     plain gRPC clients, one at each node
//!     table       median and worst waits beside their bounds
//! ```
//!
//! For each fault: the time until a payment that was sent after it is acknowledged, to a plain client at each healthy
//! node, and to three clients with the client library, each of which began with another node. Then the fault is
//! repaired, and the next begins. At the end every transfer is checked on every replica (`check_history`). A
//! linearizable read that misses an acknowledged transfer ends the run.
//!
//! Exit status: 1 if a wait is above its bound, 2 for wrong arguments, 77 if this user may not make networks, 101 if an
//! answer or a replica was wrong.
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
mod table;

use std::time::{Duration, Instant};

use clap::Args;
use jangbu_program::{failure::Failure, output};
use jangbu_tests::{History, Payments, Workload, check_history, open_accounts, until};
use tokio::time::timeout;

use self::{
    clients::PlainClients,
    cluster::{FAULTS, Fault, FaultyCluster},
    table::{Table, Waits},
};
use crate::network::{self, Network};

/// The values of a node's `network` setting, which decides how soon a silent leader is replaced.
const DISTANCES: [&str; 2] = ["loopback", "metro"];

/// How long a fault lasts if nobody is served. More than any bound.
const FAULT_MAX: Duration = Duration::from_secs(15);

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
  jangbu-lab faults                                            17 faults, five times each, on two networks: 20 minutes
  jangbu-lab faults --network loopback --times 1 'leader is'   the faults with these words in their names

Needs root. Exit code 1 if a wait is above its bound, 77 without root.")]
pub struct Arguments {
    /// Only the faults with one of these texts in their names.
    words: Vec<String>,
    /// Only this value of the nodes' `network` setting.
    #[arg(long, value_parser = DISTANCES)]
    network: Option<String>,
    /// Repetitions of each fault.
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    times: u32,
}

impl Arguments {
    pub async fn run(self) -> Result<(), Failure> {
        if let Some(word) = self.words.iter().find(|word| !FAULTS.iter().any(|fault| fault.name.contains(*word))) {
            return Err(Failure::usage(format!("no fault has `{word}` in its name")));
        }
        leave_the_host_or_exit();
        let table = self.measure().await;
        output::line(&table.text())?;
        if table.has_broken_bounds { Err(Failure::general("a wait is above its bound")) } else { Ok(()) }
    }

    async fn measure(&self) -> Table {
        let mut faults = FAULTS.to_vec();
        let mut distances = DISTANCES.to_vec();
        faults.retain(|fault| self.words.is_empty() || self.words.iter().any(|word| fault.name.contains(word)));
        distances.retain(|distance| self.network.as_deref().is_none_or(|wanted| wanted == *distance));
        let mut disks = disk::make(distances.len() * NODES_COUNT);
        let network = Network::new(NODES_COUNT).with_far_bridge();
        let mut table = Table::default();
        for distance in distances {
            let disks = disks.split_off(disks.len() - NODES_COUNT);
            let mut cluster = FaultyCluster::start(&network, distance, disks).await;
            open_accounts(&cluster.nodes, 1).await;
            let mut history = History::default();
            for fault in &faults {
                let mut all = Vec::new();
                for _ in 0..self.times {
                    let waits;
                    (waits, history) = measure_once(&mut cluster, fault, history).await;
                    eprintln!("{distance:<9} {:<60} plain, client library: {waits:.0?} ms", fault.name);
                    all.push(waits);
                }
                table.add(fault, distance, &all);
            }
            check_history(&mut cluster.nodes, &history).await;
            eprintln!("{distance:<9} {} transfers are acknowledged once, on every node", history.acknowledged_count());
        }
        table
    }
}

/// Moves this program into its own namespaces, or exits with 77 if this user may not make them.
pub(crate) fn leave_the_host_or_exit() {
    if let Err(error) = network::leave_the_host() {
        Failure::general(format!("no network namespace can be made: {error}")).advise("run it as root").report();
        std::process::exit(CANNOT_RUN);
    }
}

/// Has the fault once. Returns when all nodes serve again.
async fn measure_once(cluster: &mut FaultyCluster<'_>, fault: &Fault, history: History) -> (Waits, History) {
    let ids = cluster.nodes.ids();
    let library = Workload::continue_at(&cluster.nodes, &ids, LIBRARY_CLIENTS, history);
    let plain = PlainClients::start(&cluster.nodes, &library.history);
    let started_at = Instant::now();
    let all_served = |nodes: &[u64], since| plain.resumed_after(nodes, since).zip(library.resumed_after(since));
    until("each client is served", async || all_served(&ids, started_at)).await;
    library.until_progress(WARM_UP_COUNT, "before the fault").await;

    let healthy = cluster.begin(fault).await;
    let since = Instant::now();
    // An error: some wait until it is repaired.
    let _ = timeout(FAULT_MAX, until("each client is served again", async || all_served(&healthy, since))).await;
    let waits = [plain.resumed_after(&healthy, since), library.resumed_after(since)];
    let waits = waits.map(|wait| wait.map_or(f64::INFINITY, |wait| wait.as_secs_f64() * 1e3));

    cluster.repair();
    let repaired_at = Instant::now();
    until("each client is served by a healthy cluster", async || all_served(&ids, repaired_at)).await;
    cluster.nodes.until_serving().await;
    plain.stop().await;
    (waits, library.stop().await)
}
