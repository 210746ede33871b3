//! Measures start-up time, memory and disk usage after ten million transfers.

use std::{
    fs,
    os::unix::fs::MetadataExt as _,
    path::Path,
    time::{Duration, Instant},
};

use futures_util::{StreamExt as _, stream};
use jangbu_client::{Client, ClientConfig};
use jangbu_tests::{Cluster, Settings, Signal, Sizes, damage, open_accounts, payment, replicas_agree, until_ok};

use super::Figure;
use crate::usage;

const TRANSFERS_COUNT: u64 = 10_000_000;
/// Divides [`TRANSFERS_COUNT`].
const BATCH_COUNT: u64 = 8_000;
const IN_FLIGHT: usize = 4;

pub async fn measure() -> Vec<Figure> {
    let mut cluster = Cluster::start_with(Settings { sizes: Sizes::Shipped, tls: false, ..Settings::default() }).await;
    open_accounts(&cluster, 1).await;
    fill(&cluster).await;
    cluster.until_serving().await;

    let log_bytes = disk_bytes(&cluster.node(1).data.join("group-0/log"));
    let state_bytes = disk_bytes(&cluster.node(1).data) - log_bytes;
    let figures = vec![
        ("history_disk_log_bytes_per_transfer", log_bytes as f64 / TRANSFERS_COUNT as f64),
        ("history_disk_state_bytes_per_transfer", state_bytes as f64 / TRANSFERS_COUNT as f64),
        ("history_memory_largest_mib", cluster.ids().iter().map(|id| memory_mib(&cluster, *id)).fold(0.0, f64::max)),
        ("history_start_after_kill_ms", restarted_ms(&mut cluster, Signal::Kill).await),
        ("history_start_after_stop_ms", restarted_ms(&mut cluster, Signal::Terminate).await),
        ("history_memory_after_start_mib", memory_mib(&cluster, 1)),
    ];
    replicas_agree(&cluster).await;
    figures
}

async fn fill(cluster: &Cluster) {
    let endpoints: Vec<String> = cluster.ids().iter().map(|id| cluster.node(*id).addresses.client.clone()).collect();
    let config = ClientConfig { deadline: Duration::from_secs(30), ..ClientConfig::default() };
    let client = &Client::connect(endpoints, config).expect("the harness made these addresses");
    let request = |_| async move {
        let batch: Vec<_> = (0..BATCH_COUNT).map(|_| payment(1)).collect();
        client.create_transfers(&batch).await.expect("the cluster has no faults");
    };
    stream::iter(0..TRANSFERS_COUNT / BATCH_COUNT).for_each_concurrent(IN_FLIGHT, request).await;
}

/// From the start of the process until it is ready to serve linearizable requests.
async fn restarted_ms(cluster: &mut Cluster, by: Signal) -> f64 {
    match by {
        Signal::Kill => cluster.node_mut(1).kill(),
        by => {
            cluster.node(1).signal(by);
            cluster.node_ended(1, "it was told to").await.assert_clean();
        }
    }
    let started = Instant::now();
    cluster.node_mut(1).start();
    until_ok("node 1 is ready", async || match cluster.client(1).status().await {
        Ok(status) if status.ready => Ok(()),
        Ok(status) => Err(status.not_ready_because),
        Err(status) => Err(status.to_string()),
    })
    .await;
    let elapsed = started.elapsed();
    cluster.until_serving().await;
    elapsed.as_secs_f64() * 1e3
}

fn memory_mib(cluster: &Cluster, id: u64) -> f64 {
    usage::memory_bytes(cluster.node(id).pid()) as f64 / f64::from(1 << 20)
}

/// The bytes on disk. A file with two names, as in snapshots, counts once.
fn disk_bytes(directory: &Path) -> u64 {
    let mut seen = std::collections::BTreeSet::new();
    let files = damage::files_under(directory).into_iter().filter_map(|file| fs::metadata(file).ok());
    files.filter(|meta| seen.insert(meta.ino())).map(|meta| meta.blocks() * 512).sum()
}
