//! Logs messages while a node loads its state. A node does that at startup and after it has received a snapshot.
//!
//! Loading takes time in proportion to the number of accounts. It has no timeout, because a restart would only start
//! the load again. Instead, a periodic warning lets an operator notice a load that hangs.
//!
//! Not here: reading the accounts (`raft-store`), and responding to health probes meanwhile (`monitoring.rs`).

use std::{pin::pin, time::Duration};

use tokio::time::{Instant, timeout};

/// The time between two warnings. Twenty million accounts load in less than half of it.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Waits for `load`, and logs that `what` is being loaded: once at the start, and then as a repeated warning.
pub async fn log_while_loading<T>(what: &str, load: impl Future<Output = T>) -> T {
    tracing::info!("loading {what}");
    let began = Instant::now();
    let mut load = pin!(load);
    loop {
        match timeout(WARNING_INTERVAL, &mut load).await {
            Ok(loaded) => return loaded,
            Err(_) => tracing::warn!(seconds = began.elapsed().as_secs(), "still loading {what}"),
        }
    }
}
