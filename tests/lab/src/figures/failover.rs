//! Measures the interruption that clients see when the leader dies.
//!
//! One client per node, each sending one transfer after the other through the client library, which knows all nodes. The
//! interruption is the longest time that any of them waited between two acknowledgements around the kill.

use std::time::{Duration, Instant};

use jangbu_tests::{Cluster, Payments, Settings, Sizes, Workload, check_history};

use crate::report::{Report, median};

const KILLS_COUNT: usize = 20;

pub(crate) async fn measure(report: &mut Report) {
    let mut cluster = Cluster::start_with(Settings { sizes: Sizes::Shipped, tls: false, ..Settings::default() }).await;
    let callers =
        Payments { callers_count: 3, batch_count: 1, deadline: Duration::from_secs(10), ..Payments::default() };
    let workload = Workload::start_at(&cluster, &cluster.ids(), callers).await;
    let mut pauses_ms = Vec::new();
    for _ in 0..KILLS_COUNT {
        cluster.until_serving().await;
        workload.until_progress(300, "before the next kill").await;
        let leader = cluster.leader().await;
        let killed_at = Instant::now();
        cluster.node_mut(leader).kill();
        workload.until_progress(300, "after the kill").await;
        let pause = workload.latencies(killed_at).longest();
        pauses_ms.push(pause.as_secs_f64() * 1e3);
        cluster.node_mut(leader).start();
    }
    let history = workload.stop().await;
    check_history(&mut cluster, &history).await;
    report.add("failover_kills_count", KILLS_COUNT as f64, "");
    report.add("failover_pause_worst_ms", pauses_ms.iter().copied().fold(0.0, f64::max), "ms");
    report.add("failover_pause_median_ms", median(pauses_ms), "ms");
}
