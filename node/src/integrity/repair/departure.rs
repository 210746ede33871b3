//! Decides when a damaged node may leave the quorum, either to reopen its store or to exit.
//!
//! Invariants
//! * A node first marks itself as leaving, and then polls the other voters to see whether they can form a quorum
//!   without it. It doesn't count voters that are also marked as leaving. Two nodes therefore never both leave on the
//!   assumption that the other one will stay.

use std::{collections::BTreeSet, sync::atomic::Ordering, time::Duration};

use futures_util::StreamExt as _;
use jangbu_raft_store::type_config::StoredMembership;
use tokio::time::{Instant, sleep};

use super::{View, shortened, sources};
use crate::{group::Group, peers::conditions::ask_voters, process::Process, status::quorum::is_quorum};

/// How long a node with a replacement waits for the other voters. A damaged state can stop working at any time, and
/// can't bring another voter up to date.
const REOPEN_WAIT_MAX: Duration = Duration::from_secs(60);

/// The shortest pause between two attempts to leave.
const ATTEMPT_PAUSE: Duration = Duration::from_millis(200);

/// The healthy voters that a leaving node counts towards the remaining quorum.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Counted {
    Undamaged,
    AlsoDamaged,
}

/// Waits until this node can reopen its store without pausing payments, but at most for [`REOPEN_WAIT_MAX`].
pub(super) async fn wait_for_turn_to_reopen(process: &Process, group: &Group) {
    let wait_max = shortened(&process.config, REOPEN_WAIT_MAX);
    let began = Instant::now();
    tracing::info!("the replacement state is ready; waiting until the other voters form a quorum");
    while began.elapsed() < wait_max {
        let view = View::of(group);
        // If a majority is damaged, no node can wait for undamaged voters, so the damaged nodes take turns.
        let counted = if began.elapsed() < wait_max / 2 { Counted::Undamaged } else { Counted::AlsoDamaged };
        if sources(process, &view).is_empty() || try_to_leave(process, &view.membership, counted).await {
            return;
        }
        // Each voter has a different pause, so that two of them don't keep blocking each other.
        let rank = view.membership.voter_ids().filter(|id| *id < process.config.node_id).count() as u32;
        sleep(ATTEMPT_PAUSE * (1 + rank)).await;
    }
    tracing::warn!("the other voters still don't form a quorum; payments will pause while this node reopens its store");
}

/// Returns whether the other voters form a quorum without this node. If they do, the caller must leave. Blocks on them.
pub(super) async fn try_to_leave(process: &Process, membership: &StoredMembership, counted: Counted) -> bool {
    if !membership.voter_ids().any(|id| id == process.config.node_id) {
        return true;
    }
    process.is_leaving.store(true, Ordering::SeqCst);
    let mut replies = ask_voters(&process.peers, membership, process.peers.common.timings.read_index_max());
    let mut staying = BTreeSet::new();
    while let Some((id, reply)) = replies.next().await {
        if reply.is_healthy_voter && !reply.is_leaving && (!reply.is_damaged || counted == Counted::AlsoDamaged) {
            staying.insert(id);
        }
        if is_quorum(membership.get_joint_config(), |id| staying.contains(&id)) {
            return true;
        }
    }
    process.is_leaving.store(false, Ordering::SeqCst);
    false
}
