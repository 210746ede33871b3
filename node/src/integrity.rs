//! Finds damage in this replica's state, and repairs it.

pub mod digests;
pub mod repair;
pub mod scrubber;
pub mod verification;

use std::{sync::Arc, time::Duration};

use self::{digests::Digests, scrubber::Scrubber};
use crate::{group::Group, process::Process};

/// Starts the tasks of this module.
pub fn start(group: &Arc<Group>) {
    let process = &group.process;
    let Process { config, peers, metrics, background, .. } = &**process;
    let digests = Digests {
        raft: group.raft.clone(),
        peers: peers.clone(),
        state: group.state.clone(),
        clock_skew: process.clock_skew.clone(),
        metrics: metrics.clone(),
        disk_space: group.disk_space.clone(),
        members: group.members.clone(),
        every: Duration::from_millis(config.storage.digest_interval_ms),
    };
    background.spawn(digests.run());
    background.spawn(Scrubber { process: process.clone(), group: group.clone() }.run());
    background.spawn(repair::repair_when_damaged(process.clone(), group.clone()));
    background.spawn(repair::confirm_copied_state(process.clone(), group.clone()));
    background.spawn(repair::save_digests(process.clone(), group.clone()));
}
