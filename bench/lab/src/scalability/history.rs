//! Measures whether a long history of random ids makes transfers dearer, and what restart, replacement and restore take
//! with it.
//!
//! ```text
//!     fill, in ten tenths -> restart node 1 -> replace a follower under load -> back up
//!         -> delete the cluster -> restore
//! ```
//!
//! Invariants
//! * The disk holds at most three replicas and one backup, and nothing of them at the end.
//! * The run fails if a request fails, if the replicas or the restored state differ, or if CPU time misses its target.

use std::{
    fs,
    os::unix::fs::MetadataExt as _,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use jangbu_cli::development::load::{self, Ids, Run, Workers};
use jangbu_program::{failure::Failure, output, text};
use jangbu_tests::{Cluster, Settings, Signal, Sizes, damage, jangbu, scratch_dir, until, until_ok};
use serde::Serialize;
use serde_json::Value;
use tokio::{process::Command, time::sleep};

use super::Report;
use crate::{results::short, usage};

pub const TRANSFERS_COUNT: u64 = 60_000_000;
const ACCOUNTS_COUNT: u64 = 1_000_000;
pub(super) const BATCH_COUNT: u64 = 8_000;
/// Transfers per request during the replacement: a load that leaves the new node CPU time to catch up, and doesn't fill
/// the disk.
const REPLACEMENT_BATCH_COUNT: u64 = 10;
const CLIENTS_COUNT: u32 = 4;

/// The target: CPU time per transfer in any tenth, against the second. The first has no history, and is cheaper.
const CPU_RATIO_MAX: f64 = 1.5;

pub(super) const TIMEOUT: Duration = Duration::from_secs(30);
/// Short against a tenth of the shortest run.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

pub(super) const SETTINGS: Settings = Settings { nodes_count: 3, sizes: Sizes::Shipped, tls: false };
const REPLACEMENT_ID: u64 = 4;
const RESTORED_ID: u64 = 5;

/// One tenth of the transfers.
#[derive(Serialize)]
pub struct Tenth {
    /// In the ledger at its end.
    transfers: u64,
    transfers_per_second: f64,
    /// Of all nodes together.
    cpu_per_transfer_us: f64,
    /// The resident set size of the largest node at its end.
    memory_largest_mib: f64,
}

pub(super) async fn measure(transfers_count: u64, report: &mut Report) -> Result<(), Failure> {
    let accounts_count = ACCOUNTS_COUNT.min(transfers_count);
    let mut cluster = Cluster::start_with(SETTINGS).await;
    let mut acknowledged = fill(&mut cluster, accounts_count, transfers_count, report).await?;
    let cpu_ratio = report.tenths.iter().filter_map(|tenth| tenth.cpu_ratio(&report.tenths)).fold(0.0, f64::max);

    let log_bytes = disk_bytes(&cluster.node(1).data.join("group-0/log"));
    let state_bytes = disk_bytes(&cluster.node(1).data).saturating_sub(log_bytes);
    report.add([
        ("history_cpu_ratio_max", cpu_ratio),
        ("history_disk_log_bytes_per_transfer", log_bytes as f64 / acknowledged as f64),
        ("history_disk_state_bytes_per_transfer", state_bytes as f64 / acknowledged as f64),
        ("history_start_after_kill_ms", restarted_ms(&mut cluster, 1, Signal::Kill).await),
        ("history_start_after_stop_ms", restarted_ms(&mut cluster, 1, Signal::Terminate).await),
        ("history_memory_after_start_mib", memory_mib(&cluster, 1)),
    ]);

    acknowledged += replace(&mut cluster, accounts_count, report).await?;
    let began = Instant::now();
    let state = verified(&cluster, acknowledged).await?;
    report.add([("history_verify_s", began.elapsed().as_secs_f64())]);

    let restored = verified(&back_up_and_restore(cluster, report).await?, acknowledged).await?;
    if restored != state {
        return Err(Failure::general(format!("the restored state is {restored}, but the cluster's was {state}")));
    }
    output::note(format!("the restored state matches the cluster's: {state}"));
    if transfers_count >= TRANSFERS_COUNT && cpu_ratio > CPU_RATIO_MAX {
        let message = format!(
            "one tenth of the run used {cpu_ratio:.2} times the CPU time of the second tenth (target: {CPU_RATIO_MAX})"
        );
        return Err(Failure::general(message));
    }
    Ok(())
}

/// Creates the accounts and the transfers in one load, and records its tenths. Returns the number of acknowledged
/// transfers.
async fn fill(cluster: &mut Cluster, accounts_count: u64, count: u64, report: &mut Report) -> Result<u64, Failure> {
    output::note(format!("creating {} accounts and {} transfers", text::grouped(accounts_count), text::grouped(count)));
    // In a short run, a tenth still has many requests.
    let (run, workers) =
        begin_load(cluster, &cluster.ids(), accounts_count, BATCH_COUNT.min(count / 200), Some(count)).await?;
    let sample = || {
        let cpu_seconds: f64 = cluster.ids().iter().filter_map(|id| usage::cpu_seconds(cluster.node(*id).pid())).sum();
        (Instant::now(), run.acknowledged(), cpu_seconds)
    };
    let mut before = sample();
    for number in 1..=10 {
        until_acknowledged(&run, &workers, count * number / 10).await;
        let (now, transfers, cpu_seconds) = sample();
        let (began, transfers_before, cpu_seconds_before) =
            std::mem::replace(&mut before, (now, transfers, cpu_seconds));
        let added = (transfers - transfers_before).max(1) as f64;
        report.tenths.push(Tenth {
            transfers,
            transfers_per_second: added / (now - began).as_secs_f64(),
            cpu_per_transfer_us: (cpu_seconds - cpu_seconds_before) * 1e6 / added,
            memory_largest_mib: cluster.ids().iter().map(|id| memory_mib(cluster, *id)).fold(0.0, f64::max),
        });
        let [transfers, rate, cpu, ratio, memory] = report.tenths[report.tenths.len() - 1].cells(&report.tenths);
        output::note(format!("{transfers} transfers: {rate}/s, {cpu} µs of CPU each (ratio {ratio}), {memory} MiB"));
    }
    let acknowledged = all_acknowledged(&load::finish(&run, workers).await?)?;
    if let Some(id) = cluster.ids().into_iter().find(|id| !cluster.node_mut(*id).runs()) {
        return Err(Failure::general(format!("node {id} has exited: {}", cluster.node(id).log_tail(5))));
    }
    cluster.until_serving().await;
    Ok(acknowledged)
}

/// Kills a follower under load, deletes its directory, and replaces it. Returns the number of transfers acknowledged
/// meanwhile.
async fn replace(cluster: &mut Cluster, accounts_count: u64, report: &mut Report) -> Result<u64, Failure> {
    let leader = cluster.leader().await;
    let lost = cluster.other_than(&[leader]);
    output::note(format!("replacing node {lost} under load"));
    let (run, workers) = begin_load(cluster, &cluster.ids(), accounts_count, REPLACEMENT_BATCH_COUNT, None).await?;
    until_acknowledged(&run, &workers, 1_000).await;
    cluster.node_mut(lost).kill();
    cluster.detach(lost).wipe();

    let began = Instant::now();
    let survivors = cluster.ids();
    cluster.new_node(REPLACEMENT_ID).start();
    until("the new node responds", async || cluster.client(REPLACEMENT_ID).status().await.ok()).await;
    let peer_address = cluster.node(REPLACEMENT_ID).addresses.peer.clone();
    command(cluster, &survivors, &["node", "replace", &lost.to_string(), &peer_address]).await?;
    cluster.until_serving().await;
    let elapsed = began.elapsed();

    run.stop();
    let load = load::finish(&run, workers).await?;
    report.add([
        ("history_replace_s", elapsed.as_secs_f64()),
        ("history_replace_transfers_per_second", load.transfers_per_second),
        ("history_replace_longest_pause_ms", load.longest_pause.ms),
        ("history_replace_failed_requests", load.total.all(|class| class.offered - class.answered) as f64),
    ]);
    all_acknowledged(&load)
}

/// Backs a cluster up, deletes it, and returns a serving cluster of one node that is restored from the backup.
async fn back_up_and_restore(cluster: Cluster, report: &mut Report) -> Result<Cluster, Failure> {
    output::note("backing up");
    let directory = tempfile::Builder::new().prefix("backup-").tempdir_in(scratch_dir())?;
    let location = directory.path().join("backups").display().to_string();
    let began = Instant::now();
    command(&cluster, &cluster.ids(), &["backup", "run", &location, "--rate", "10000"]).await?;
    report.add([
        ("history_backup_s", began.elapsed().as_secs_f64()),
        ("history_backup_mib", disk_bytes(directory.path()) as f64 / f64::from(1 << 20)),
    ]);
    drop(cluster);

    output::note("deleted the cluster; restoring from the backup");
    let mut restored = Cluster::not_started(Settings { nodes_count: 0, ..SETTINGS });
    let node = restored.new_node(RESTORED_ID);
    let options = [
        format!("--into={}", node.data.display()),
        format!("--node-id={RESTORED_ID}"),
        format!("--peer-address={}", node.addresses.peer),
        format!("--client-address={}", node.addresses.client),
        format!("--data-center=dc-{RESTORED_ID}"),
    ];
    let mut arguments = vec!["backup", "restore", location.as_str()];
    arguments.extend(options.iter().map(String::as_str));
    let began = Instant::now();
    command(&restored, &[], &arguments).await?;
    restored.node_mut(RESTORED_ID).start();
    restored.until_serving().await;
    report.add([("history_restore_until_ready_s", began.elapsed().as_secs_f64())]);
    Ok(restored)
}

/// Has every replica recompute its state, and checks the number of transfers. Returns the digest and the totals that
/// they agree on.
async fn verified(cluster: &Cluster, acknowledged: u64) -> Result<Value, Failure> {
    output::note("verifying");
    let json = command(cluster, &cluster.ids(), &["verify", "--timeout", "1h", "-o", "json"]).await?;
    let report: Value = serde_json::from_slice(&json).map_err(|error| Failure::general(format!("verify: {error}")))?;
    let replica = &report["replicas"]["replicas"][0];
    if replica["events"].as_u64() != Some(acknowledged) {
        return Err(Failure::general(format!(
            "{acknowledged} transfers were acknowledged, but a replica reports {replica}"
        )));
    }
    let fields = ["digest", "accounts", "events", "ledgers"].map(|name| (name.to_owned(), replica[name].clone()));
    Ok(Value::Object(fields.into_iter().collect()))
}

/// Runs `jangbu` with these nodes as its endpoints, and returns its standard output.
async fn command(cluster: &Cluster, nodes: &[u64], arguments: &[&str]) -> Result<Vec<u8>, Failure> {
    let environment = cluster.environment(nodes, arguments);
    let ended = Command::new(jangbu()).args(arguments).envs(environment).kill_on_drop(true).output().await?;
    if !ended.status.success() {
        let said = String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned();
        return Err(Failure::general(format!("jangbu {}: {}: {said}", arguments.join(" "), ended.status)));
    }
    Ok(ended.stdout)
}

/// Creates the accounts and starts a closed loop with random ids, which ends after `count` transfers or when it is
/// stopped.
pub(super) async fn begin_load(
    cluster: &Cluster,
    nodes: &[u64],
    accounts: u64,
    batch: u64,
    count: Option<u64>,
) -> Result<(Arc<Run>, Workers), Failure> {
    let endpoints: Vec<String> = nodes.iter().map(|id| cluster.node(*id).addresses.client.clone()).collect();
    let load = load::Arguments {
        duration: Duration::MAX,
        count,
        accounts,
        batch: batch as u32,
        clients: CLIENTS_COUNT,
        rate: None,
        transactions: false,
        hot: 0,
        two_phase: 0,
        read: 0,
        ids: Ids::Random,
        node: Vec::new(),
        ack_log: None,
        ledger: 700,
        seed: 1,
        retry_timeout: TIMEOUT,
        cluster_id: None,
    };
    load.begin(&endpoints, TIMEOUT, &cluster.transport()).await
}

/// Waits until so many transfers are acknowledged. If none is for twice the clients' retry timeout, it stops the load,
/// which then reports why.
pub(super) async fn until_acknowledged(run: &Run, workers: &Workers, count: u64) {
    let mut last = run.acknowledged();
    let mut moved = Instant::now();
    while last < count && !workers.iter().all(|(_, worker)| worker.is_finished()) {
        sleep(POLL_INTERVAL).await;
        if run.acknowledged() > last {
            last = run.acknowledged();
            moved = Instant::now();
        } else if moved.elapsed() > 2 * TIMEOUT {
            run.stop();
        }
    }
}

/// Returns the number of transfers of a load; fails unless all were acknowledged.
pub(super) fn all_acknowledged(load: &load::report::Report) -> Result<u64, Failure> {
    match load.total.all(|class| class.offered - class.answered) == 0 && load.transfers_refused.is_empty() {
        true => Ok(load.transfers_acknowledged),
        false => Err(Failure::general(format!("not all transfers were acknowledged:\n{}", load.text()))),
    }
}

pub fn table(tenths: &[Tenth]) -> String {
    let heading = ["transfers", "per second", "cpu µs each", "vs. 2nd tenth", "max rss MiB"];
    output::table(&heading, tenths.iter().map(|tenth| tenth.cells(tenths)))
}

impl Tenth {
    /// Its CPU time per transfer against that of the second tenth.
    fn cpu_ratio(&self, all: &[Tenth]) -> Option<f64> {
        all.get(1).map(|second| self.cpu_per_transfer_us / second.cpu_per_transfer_us)
    }

    fn cells(&self, all: &[Tenth]) -> [String; 5] {
        [
            text::grouped(self.transfers),
            short(self.transfers_per_second),
            short(self.cpu_per_transfer_us),
            self.cpu_ratio(all).map_or_else(|| "-".to_owned(), short),
            short(self.memory_largest_mib),
        ]
    }
}

/// From the start of the process until it is ready to serve linearizable requests.
pub(super) async fn restarted_ms(cluster: &mut Cluster, id: u64, by: Signal) -> f64 {
    match by {
        Signal::Kill => cluster.node_mut(id).kill(),
        by => {
            cluster.node(id).signal(by);
            cluster.node_ended(id, "it was signalled to stop").await.assert_clean();
        }
    }
    let started = Instant::now();
    cluster.node_mut(id).start();
    until_ok(format!("node {id} is ready"), async || match cluster.client(id).status().await {
        Ok(status) if status.ready => Ok(()),
        Ok(status) => Err(status.not_ready_because),
        Err(status) => Err(status.to_string()),
    })
    .await;
    let elapsed = started.elapsed();
    cluster.until_serving().await;
    elapsed.as_secs_f64() * 1e3
}

/// The resident set size.
fn memory_mib(cluster: &Cluster, id: u64) -> f64 {
    usage::field(&format!("/proc/{}/status", cluster.node(id).pid()), "VmRSS:").unwrap_or(0) as f64 / 1_024.0
}

/// The bytes on disk. A file with two names, as in snapshots, counts once.
fn disk_bytes(directory: &Path) -> u64 {
    let mut seen = std::collections::BTreeSet::new();
    let files = damage::files_under(directory).into_iter().filter_map(|file| fs::metadata(file).ok());
    files.filter(|meta| seen.insert(meta.ino())).map(|meta| meta.blocks() * 512).sum()
}
