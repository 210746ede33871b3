//! The commands for backup and recovery: from lost data, a lost majority, or a log entry that crashes every node. The
//! conversion of an old data directory is here too, because it works like a restore.

pub mod backup;
pub mod convert;
pub mod new_node;
pub mod old_cluster;
mod old_formats;
pub mod recover;
pub mod skip_entry;

use std::fmt;

use jangbu_program::text;
use serde::Serialize;

/// The last entry that a restored or recovered cluster certainly shares with the old cluster.
#[derive(Debug, Serialize)]
struct Divergence {
    log_index: u64,
    /// A log time in RFC 3339. Everything that either cluster has booked after the entry has a later timestamp.
    time: String,
}

impl Divergence {
    const LABEL: &str = "histories can differ after";

    fn new(log_index: u64, time_ns: u64) -> Divergence {
        Divergence { log_index, time: text::timestamp_text(time_ns) }
    }
}

impl fmt::Display for Divergence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "entry {}, log time {}", self.log_index, self.time)
    }
}

/// Returns what an operator does after a restore or a recovery.
fn next_steps(node_id: u64) -> String {
    format!(
        "Node {node_id} is the only member of the new cluster. Writes are suspended until you run `jangbu resume \
         writes`.\nStart the node, and continue with the checklist in docs/operating/recovery.md."
    )
}

/// Returns the current user, for the audit trail of a cluster that isn't running.
fn operator_name() -> String {
    let named = ["USER", "LOGNAME"].into_iter().find_map(|name| std::env::var(name).ok());
    format!("{} (offline)", named.as_deref().unwrap_or("-"))
}
