//! Publishes this node's view of which node is the leader.
//!
//! One task reduces openraft's metrics to a [`Leadership`], which changes only with the term, the leader or the
//! leader's details. Other tasks watch that value, so unrelated changes in the metrics don't wake them.
//!
//! Invariants
//! * Another node counts as the leader only once a leader has called this node, or this node has led, since it started.
//!   A clone of a node at another address is never called, so it forwards nothing to the original's cluster.
//!
//! Not here: whether that leader still leads, which only a quorum can confirm (`read_index.rs`, `write/proposer.rs`).

use std::sync::{Arc, atomic::Ordering};

use jangbu_proto::entry::NodeInfo;
use jangbu_raft_store::{Raft, TypeConfig};
use openraft::{
    async_runtime::WatchReceiver, metrics::RaftServerMetrics, type_config::alias::WatchReceiverOf, vote::RaftLeaderId,
};
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

use crate::{environment::Term, process::Tasks, telemetry::metrics::Metrics};

/// The leader of one term.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Leadership {
    pub this_node: u64,
    pub term: u64,
    /// The leader's id and addresses. It is `None` during an election, and before any leader is known.
    pub leader: Option<(u64, NodeInfo)>,
}

/// Where a request must go to get into the log.
#[derive(Debug, Clone)]
pub enum Route {
    Here,
    There(u64, NodeInfo),
    Unknown,
}

impl Leadership {
    pub fn route(&self) -> Route {
        match &self.leader {
            Some((id, _)) if *id == self.this_node => Route::Here,
            Some((id, node)) => Route::There(*id, node.clone()),
            None => Route::Unknown,
        }
    }

    pub fn leader_id(&self) -> Option<u64> {
        self.leader.as_ref().map(|(id, _)| *id)
    }

    pub fn is_here(&self) -> bool {
        self.leader_id() == Some(self.this_node)
    }
}

/// Starts a task that publishes each change of the leadership to the returned receiver, and keeps `term` current.
pub fn watch(
    raft: &Raft,
    mut was_called: watch::Receiver<bool>,
    node_metrics: Arc<Metrics>,
    term: Term,
    tasks: &Tasks,
) -> watch::Receiver<Leadership> {
    let mut metrics = raft.server_metrics();
    let first = read(&metrics, *was_called.borrow());
    term.store(first.term, Ordering::Relaxed);
    let (sender, receiver) = watch::channel(first);
    tasks.spawn(async move {
        let mut has_led = false;
        loop {
            tokio::select! {
                biased;
                changed = metrics.changed() => if changed.is_err() { return },
                Ok(()) = was_called.changed() => {}
            }
            let now = read(&metrics, has_led || *was_called.borrow());
            has_led |= now.is_here();
            term.store(now.term, Ordering::Relaxed);
            sender.send_if_modified(|before| {
                let changed = *before != now;
                if changed {
                    tracing::info!(term = now.term, leader = now.leader_id(), "leadership");
                    if now.leader.is_some() {
                        node_metrics.leader_changes.inc();
                    }
                    *before = now;
                }
                changed
            });
        }
    });
    receiver
}

/// Waits until a leader is known, at most until `deadline`.
pub async fn known(leadership: &mut watch::Receiver<Leadership>, deadline: Instant) -> Option<Route> {
    let known = leadership.wait_for(|leadership| leadership.leader.is_some());
    timeout_at(deadline, known).await.ok()?.ok().map(|leadership| leadership.route())
}

fn read(metrics: &WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>, may_follow: bool) -> Leadership {
    // The borrow blocks the Raft core: copy what is needed and release it.
    let metrics = metrics.borrow_watched();
    let leader = metrics.current_leader.filter(|id| may_follow || *id == metrics.id).and_then(|id| {
        let node = metrics.membership_config.membership().get_node(&id)?;
        Some((id, node.clone()))
    });
    Leadership { this_node: metrics.id, term: metrics.vote.leader_id().term(), leader }
}
