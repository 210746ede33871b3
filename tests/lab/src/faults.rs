//! Measures how long clients wait when a network, a disk or a process fails, with the shipped binaries.
//!
//! ```text
//!     faults      the faults, and a cluster that can have them
//!     network     a network namespace for each node; packets that are lost or late
//!     disk        a file system for each node, which can hang
//!     clients     plain gRPC clients, one at each node
//!     table       median and worst waits beside their bounds, in Markdown
//! ```
//!
//! For each fault: the time until a payment that was sent after it is acknowledged, to a plain client at each healthy
//! node, and to three clients with the client library, each of which began with another node. Then the fault is repaired,
//! and the next begins. At the end every transfer is checked on every replica (`check_history`). A linearizable read
//! that misses an acknowledged transfer ends the run.
//!
//! With `--seconds` each fault lasts that long, and the longest time without an acknowledgement counts: a cure may swing.
//! `--transfers` is the size of the library's requests: 1 is some 100 bytes, 8189 a mebibyte.
//!
//! Exit status: 1 if a wait is above its bound, 2 for wrong arguments, 77 if this user may not make networks, 101 if an
//! answer or a replica was wrong.
//!
//! Invariants
//! * Traffic stays in namespaces that this program made, and that have no way out (`network`).
//! * Nothing is left behind, however this program ends: its namespaces, mounts and disks have no names outside of it,
//!   so the kernel removes them with its last process. For the same reason, two of them can run side by side.
//!
//! Run it with `ops/faults.sh`. A few of the faults are part of the tests (`cluster/partitions.rs`).

mod clients;
mod disk;
mod faults;
mod network;
mod table;

use std::{
    fs::File,
    process::ExitCode,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use clients::PlainClients;
use faults::{FAULTS, Fault, FaultyCluster};
use jangbu_ledger::EVENTS_MAX;
use jangbu_tests::{History, Payments, Workload, check_history, open_accounts, until};
use network::Network;
use table::{Table, Waits};
use tokio::{
    runtime::Runtime,
    time::{sleep, timeout},
};

/// The values of a node's `network` setting, which decides how soon a silent leader is replaced.
const DISTANCES: [&str; 2] = ["loopback", "metro"];

/// How long a fault lasts if nobody is served. More than any bound.
const FAULT_MAX: Duration = Duration::from_secs(15);

const USAGE: &str =
    "ops/faults.sh [--network loopback|metro] [--times N] [--seconds N] [--transfers N] [WORDS OF A FAULT'S NAME]…";

/// As automake and others have it: skipped.
const CANNOT_RUN: u8 = 77;

/// One client for each node. Their entries fill more than one packet.
const LIBRARY_CLIENTS: Payments = Payments {
    callers_count: NODES_COUNT,
    batch_count: 12,
    deadline: Duration::from_secs(10),
    // So that a run's history has a million transfers, and not a hundred times as many.
    pause: Duration::from_millis(10),
};

/// The same for large requests: two seconds after the largest.
const PAUSE_PER_TRANSFER: Duration = Duration::from_micros(250);

/// Transfers before each fault, from which the library learns how long answers take: ten requests of each client.
const WARM_UP_COUNT: usize = 10 * NODES_COUNT * LIBRARY_CLIENTS.batch_count;

const NODES_COUNT: usize = 3;

fn main() -> ExitCode {
    let plan = match Plan::parse(std::env::args().skip(1)) {
        Ok(plan) => plan,
        Err(error) => {
            eprintln!("error: {error:#}\n  -> {USAGE}");
            return ExitCode::from(2);
        }
    };
    // Before there is a second thread, which would stay outside.
    if let Err(error) = network::leave_the_host() {
        eprintln!("error: no network of its own can be made: {error}\n  -> run it as root");
        return ExitCode::from(CANNOT_RUN);
    }
    let disks = disk::make(plan.distances.len() * NODES_COUNT);
    let table = Runtime::new().expect("threads can be started").block_on(measure(&plan, disks));
    println!("{table}");
    if table.has_broken_bounds() { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

/// What is measured.
struct Plan {
    distances: Vec<&'static str>,
    faults: Vec<Fault>,
    times: usize,
    /// `None`: each fault lasts until all clients are served again.
    lasts: Option<Duration>,
    library: Payments,
}

impl Plan {
    fn parse(mut arguments: impl Iterator<Item = String>) -> Result<Plan> {
        let (mut distances, mut words, mut times) = (DISTANCES.to_vec(), Vec::new(), 5);
        let (mut lasts, mut library) = (None, LIBRARY_CLIENTS);
        while let Some(argument) = arguments.next() {
            let mut value = || arguments.next().with_context(|| format!("{argument} needs a value"));
            match argument.as_str() {
                "--times" => times = value()?.parse::<usize>().context("--times: no number")?,
                "--seconds" => lasts = Some(Duration::from_secs(value()?.parse().context("--seconds: no number")?)),
                "--transfers" => library.batch_count = value()?.parse().context("--transfers: no number")?,
                "--network" => {
                    let wanted = value()?;
                    distances.retain(|distance| *distance == wanted);
                    ensure!(!distances.is_empty(), "--network: `{wanted}` is not one of {DISTANCES:?}");
                }
                option if option.starts_with('-') => bail!("there is no option {option}"),
                _ => words.push(argument),
            }
        }
        ensure!(times > 0, "--times: 0 would measure nothing");
        ensure!((1..=EVENTS_MAX).contains(&library.batch_count), "--transfers: must be 1 to {EVENTS_MAX}");
        library.pause = library.pause.max(PAUSE_PER_TRANSFER * library.batch_count as u32);
        for word in &words {
            ensure!(FAULTS.iter().any(|fault| fault.name.contains(word)), "no fault has `{word}` in its name");
        }
        let is_wanted = |fault: &Fault| words.is_empty() || words.iter().any(|word| fault.name.contains(word));
        Ok(Plan { distances, faults: FAULTS.into_iter().filter(is_wanted).collect(), times, lasts, library })
    }
}

async fn measure(plan: &Plan, mut disks: Vec<File>) -> Table {
    let network = Network::new(NODES_COUNT);
    let mut table = Table::new(&plan.faults, &plan.distances);
    for (column, distance) in plan.distances.iter().enumerate() {
        let mut cluster = FaultyCluster::start(&network, distance, disks.split_off(disks.len() - NODES_COUNT)).await;
        open_accounts(&cluster.nodes, 1).await;
        let mut history = History::default();
        for (row, fault) in plan.faults.iter().enumerate() {
            for _ in 0..plan.times {
                let waits;
                (waits, history) = measure_once(plan, &mut cluster, fault, history).await;
                eprintln!("{distance:<9} {:<60} {waits}", fault.name);
                table.add(row, column, &waits);
            }
        }
        check_history(&mut cluster.nodes, &history).await;
        eprintln!("{distance:<9} {} transfers are acknowledged once, on every node", history.acknowledged_count());
    }
    table
}

/// Has the fault once. Returns when all nodes serve again.
async fn measure_once(
    plan: &Plan,
    cluster: &mut FaultyCluster<'_>,
    fault: &Fault,
    history: History,
) -> (Waits, History) {
    let ids = cluster.nodes.ids();
    let library = Workload::go_on_at(&cluster.nodes, &ids, plan.library, history);
    let plain = PlainClients::start(&cluster.nodes, &library.history);
    let started_at = Instant::now();
    let all_served = |nodes: &[u64], since| plain.resumed_after(nodes, since).zip(library.resumed_after(since));
    until("each client is served", async || all_served(&ids, started_at)).await;
    library.until_progress(WARM_UP_COUNT, "before the fault").await;

    let healthy = cluster.begin(fault).await;
    let since = Instant::now();
    let mut waits = if let Some(lasts) = plan.lasts {
        sleep(lasts).await;
        let ended = |pause: Duration| Some(pause).filter(|pause| *pause < lasts.min(FAULT_MAX));
        Waits { plain: ended(plain.longest_pause(&healthy, since)), library: ended(library.longest_pause(since)) }
    } else {
        // An error: some wait until it is repaired.
        let _ = timeout(FAULT_MAX, until("each client is served again", async || all_served(&healthy, since))).await;
        Waits { plain: plain.resumed_after(&healthy, since), library: library.resumed_after(since) }
    };
    waits.library = waits.library.map(|wait| wait.saturating_sub(plan.library.pause - LIBRARY_CLIENTS.pause));

    cluster.repair();
    let repaired_at = Instant::now();
    until("each client is served by a healthy cluster", async || all_served(&ids, repaired_at)).await;
    cluster.nodes.until_serving().await;
    plain.stop().await;
    (waits, library.stop().await)
}
