//! Measures the figures of docs/figures.md, with the shipped binaries on this machine.
//!
//! ```text
//!     failover      interruption from the leader's SIGKILL to the next acknowledged transfer, over many kills
//!     reconnect     5,000 clients with TLS whose node is killed: until the last one is served again
//!     throughput    transfers per second: one per request from 1, 16 and 256 clients, and full batches
//!     history       after ten million transfers: start-up, memory, bytes on disk
//! ```
//!
//! Three nodes on loopback, every write synced. Prints a table to standard error and JSON to standard output.
//!
//! This is no test: nothing passes or fails. Run it alone, on an idle machine: `ops/figures.sh`.
//!
//! Not here: other workloads, which is `jangbu load`.

mod failover;
mod history;
mod reconnect;
mod report;
mod throughput;

use anyhow::{Result, bail};
use report::Report;

#[tokio::main]
async fn main() -> Result<()> {
    let chosen: Vec<String> = std::env::args().skip(1).collect();
    let all = ["failover", "reconnect", "throughput", "history"];
    if let Some(unknown) = chosen.iter().find(|name| !all.contains(&name.as_str())) {
        bail!("`{unknown}` is not one of {all:?}");
    }
    let wanted = |name: &str| chosen.is_empty() || chosen.iter().any(|chosen| chosen == name);
    let mut report = Report::new();
    if wanted("failover") {
        failover::measure(&mut report).await;
    }
    if wanted("reconnect") {
        reconnect::measure(&mut report).await;
    }
    if wanted("throughput") {
        throughput::measure(&mut report).await;
    }
    if wanted("history") {
        history::measure(&mut report).await;
    }
    report.print();
    Ok(())
}
