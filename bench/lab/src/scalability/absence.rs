//! Measures whether a returning voter's time to catch up depends on the length of the history.
//!
//! ```text
//!     fill -> kill the leader -> book the missed transfers -> restart the follower -> start the former leader
//! ```
//!
//! The sequence runs on a small and on a large ledger. The run fails if the former leader installs a snapshot.

use std::time::Instant;

use clap::Args;
use jangbu_cli::development::load;
use jangbu_program::{failure::Failure, output, text};
use jangbu_tests::{Cluster, Signal};

use super::{
    Report,
    history::{BATCH_COUNT, SETTINGS, TIMEOUT, all_acknowledged, begin_load, restarted_ms, until_acknowledged},
};

/// Each load sends the accounts again, so a large number would add to the missed log.
const ACCOUNTS_COUNT: u64 = 10_000;

#[derive(Debug, Args)]
pub struct Counts {
    /// Number of transfers that the former leader misses in `absence`.
    #[arg(long, default_value_t = 2_000_000)]
    missed: u64,
    /// Number of transfers in the small ledger of `absence` before its leader is killed.
    #[arg(long, default_value_t = 5_000_000)]
    stored_small: u64,
    /// Number of transfers in the large ledger of `absence` before its leader is killed.
    #[arg(long, default_value_t = 30_000_000)]
    stored_large: u64,
}

pub(super) async fn measure(counts: &Counts, report: &mut Report) -> Result<(), Failure> {
    let names = ["absence_small_kept_log_mib", "absence_small_restart_ms", "absence_small_catch_up_ms"];
    let small_ms = catch_up_ms(counts.stored_small, counts.missed, names, report).await?;
    let names = ["absence_large_kept_log_mib", "absence_large_restart_ms", "absence_large_catch_up_ms"];
    let large_ms = catch_up_ms(counts.stored_large, counts.missed, names, report).await?;
    report.add([("absence_catch_up_ratio", large_ms / small_ms)]);
    Ok(())
}

/// Runs the sequence on a new cluster. Returns the time from the former leader's start until it has applied everything.
async fn catch_up_ms(stored: u64, missed: u64, names: [&'static str; 3], report: &mut Report) -> Result<f64, Failure> {
    let [kept_log_name, restart_name, catch_up_name] = names;
    let mut cluster = Cluster::start_with(SETTINGS).await;
    book(&cluster, &cluster.ids(), stored).await?;
    cluster.until_serving().await;

    let away = cluster.leader().await;
    cluster.node_mut(away).kill();
    let others: Vec<u64> = cluster.ids().into_iter().filter(|id| *id != away).collect();
    cluster.leader_among(&others).await;
    book(&cluster, &others, missed).await?;

    let leader = cluster.leader_among(&others).await;
    let follower = cluster.other_than(&[away, leader]);
    let kept_mib =
        log_mib(&cluster, follower).await.ok_or_else(|| Failure::general("failed to read the log's size"))?;
    report.add([(kept_log_name, kept_mib), (restart_name, restarted_ms(&mut cluster, follower, Signal::Kill).await)]);

    let started = Instant::now();
    cluster.node_mut(away).start();
    cluster.until_serving().await;
    let elapsed_ms = started.elapsed().as_secs_f64() * 1e3;
    report.add([(catch_up_name, elapsed_ms)]);
    if cluster.node(away).output().contains("installed a snapshot") {
        return Err(Failure::general(format!("node {away} needed a snapshot to catch up")));
    }
    Ok(elapsed_ms)
}

/// Books `count` transfers through these nodes.
async fn book(cluster: &Cluster, nodes: &[u64], count: u64) -> Result<u64, Failure> {
    output::note(format!("creating {} transfers", text::grouped(count)));
    let (run, workers) = begin_load(cluster, nodes, ACCOUNTS_COUNT, BATCH_COUNT, Some(count)).await?;
    until_acknowledged(&run, &workers, count).await;
    all_acknowledged(&load::finish(&run, workers).await?)
}

/// Returns the size of the log that a node would read at a start.
async fn log_mib(cluster: &Cluster, id: u64) -> Option<f64> {
    let (_, metrics) = jangbu_cluster::http::get(&cluster.node(id).addresses.metrics, "/metrics", TIMEOUT).await?;
    let line = metrics.lines().find(|line| line.starts_with("jangbu_log_unpurged_bytes"))?;
    let bytes: f64 = line.rsplit(' ').next()?.parse().ok()?;
    Some(bytes / f64::from(1 << 20))
}
