//! Replaces a leader that has failed or that holds the cluster back, beyond what Raft's own elections do.
//!
//! ```text
//! status ──► policy ──► task ──┬─► probe         compares this leader's speed with another voter's
//!              ▲               ├─► membership    finds a successor, and transfers the leadership
//!              └── outcomes ───┴─► Raft, peers   suspends heartbeats, delays campaigns
//! ```
//!
//! `policy.rs` has all rules for a leader whose process runs. `fast_failover.rs` starts an election as soon as the
//! leader's process has exited.
//!
//! Not here: which node leads (`group/known_leader.rs`), and the transfer at shutdown (`node.rs`).

mod fast_failover;
mod policy;
pub mod probe;
mod task;

use std::sync::Arc;

use crate::group::Group;

/// Starts the tasks of this module.
pub fn start(group: &Arc<Group>) {
    let process = &group.process;
    let fast_failover =
        fast_failover::watch(group.raft.clone(), process.peers.clone(), process.config.avoid_leadership);
    process.background.spawn(task::run(group.clone()));
    process.background.spawn(fast_failover);
}
