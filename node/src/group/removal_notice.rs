//! Stops this node when it learns that it was removed from the cluster.
//!
//! A removed node may never find its removal in its own log, because the leader stops sending it entries. When it next
//! calls a peer, as for a vote, the peer refuses and names the committed membership that excludes the node. The node
//! then exits. It also exits if it has applied its own removal.
//!
//! Invariants
//! * A notice of removal ends this node only if it comes from the same cluster, and names a committed membership that
//!   is newer than every membership in this node's log. A removal is final, because node ids are never used again.
//!
//! Not here: where the notices come from (`peers/envelope.rs`).

use std::{sync::Arc, time::Duration};

use jangbu_proto::cluster::v1::Removal;
use jangbu_raft_store::{LogId, Raft, StateReader};
use openraft::async_runtime::WatchReceiver;
use tokio::{
    sync::mpsc,
    time::{MissedTickBehavior, interval},
};

use crate::{
    error::NodeError,
    identity::Identity,
    peers::{PeerNotice, convert},
};

/// How often a node checks that it is still in the membership that it has applied. Long enough for the response of a
/// leader that removed itself to reach the operator first.
const CHECK_EVERY: Duration = Duration::from_secs(1);

pub struct NoticeHandler {
    pub raft: Raft,
    pub state: StateReader,
    pub identity: Arc<Identity>,
    pub notices: mpsc::Receiver<PeerNotice>,
    /// The channel that ends the process with an error.
    pub end: mpsc::UnboundedSender<NodeError>,
    /// Whether this node has already warned that the membership records another address for it.
    pub moved: bool,
}

impl NoticeHandler {
    /// Runs until this node was removed.
    pub async fn run(mut self) {
        let mut ticks = interval(CHECK_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let removed = tokio::select! {
                biased;
                notice = self.notices.recv() => match notice {
                    Some(PeerNotice::Removed { by, removal }) if self.is_proved_by(&removal) => {
                        Some(format!("reported by node {by}"))
                    }
                    Some(PeerNotice::Removed { .. }) => None,
                    None => return,
                },
                _ = ticks.tick() => {
                    self.check_address();
                    if self.is_removed_by_own_log() { Some("found in its own log".into()) } else { None }
                }
            };
            if let Some(how) = removed {
                // Without a receiver the process is ending anyway.
                let _ = self.end.send(NodeError::Removed { node: self.identity.node_id, how });
                return;
            }
        }
    }

    fn is_proved_by(&self, removal: &Removal) -> bool {
        let own = *self.raft.server_metrics().borrow_watched().membership_config.log_id();
        proves(removal, self.identity.cluster_id(), own.as_ref())
    }

    fn is_removed_by_own_log(&self) -> bool {
        self.state.removed(self.identity.node_id).is_some()
    }

    /// Warns once if this node's address differs from the one that the membership records for it.
    fn check_address(&mut self) {
        let metrics = self.raft.server_metrics();
        let known = metrics.borrow_watched().membership_config.membership().get_node(&self.identity.node_id).cloned();
        let now = &self.identity.info.peer_address;
        let moved = known.as_ref().is_some_and(|known| known.peer_address != *now);
        if moved && !self.moved {
            let known = known.map(|known| known.peer_address);
            tracing::warn!(
                known,
                now,
                "the membership has a different address for this node; run: jangbu member update {now}"
            );
        }
        self.moved = moved;
    }
}

/// Returns whether a peer's notice proves that this node was removed. `own` is the log id of the newest membership in
/// this node's log.
fn proves(removal: &Removal, cluster_id: Option<[u8; 16]>, own: Option<&LogId>) -> bool {
    let Some(agreed) = removal.membership.map(convert::log_id_from_wire) else { return false };
    cluster_id.is_some_and(|id| id[..] == removal.cluster_id[..]) && own.is_none_or(|own| *own < agreed)
}

#[cfg(test)]
mod tests {
    use jangbu_raft_store::log_id;

    use super::*;

    fn removal(cluster: u8, term: u64, index: u64) -> Removal {
        let membership = Some(convert::log_id_to_wire(&log_id(term, 1, index)));
        Removal { cluster_id: vec![cluster; 16].into(), membership }
    }

    #[test]
    fn a_later_membership_of_the_same_cluster_is_accepted() {
        assert!(proves(&removal(7, 2, 40), Some([7; 16]), Some(&log_id(2, 1, 39))));
        assert!(proves(&removal(7, 2, 40), Some([7; 16]), None), "it was removed before it heard of anything");
        let never_agreed_on = log_id(1, 3, 90);
        assert!(proves(&removal(7, 2, 40), Some([7; 16]), Some(&never_agreed_on)), "a later term counts for more");
    }

    #[test]
    fn an_earlier_or_foreign_membership_is_ignored() {
        assert!(!proves(&removal(7, 2, 40), Some([7; 16]), Some(&log_id(2, 1, 40))), "it has that one itself");
        assert!(!proves(&removal(7, 2, 40), Some([7; 16]), Some(&log_id(2, 1, 41))), "the peer is behind");
        assert!(!proves(&removal(7, 2, 40), Some([7; 16]), Some(&log_id(3, 1, 20))), "the peer is behind");
        assert!(!proves(&removal(8, 2, 40), Some([7; 16]), None));
        assert!(!proves(&removal(7, 2, 40), None, None), "this node is in no cluster");
        assert!(!proves(&Removal { membership: None, ..removal(7, 2, 40) }, Some([7; 16]), None));
    }
}
