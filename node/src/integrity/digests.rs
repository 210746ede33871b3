//! Detects a replica whose state has diverged, by comparing its state digests (checksums) with those of the voters.
//!
//! Every replica records a digest of its state at the same log indexes. This node periodically fetches the other
//! voters' digests, and compares digests at the newest index for which both this node and at least one other voter have
//! a digest. The replies also carry each voter's clock, disk space and log position, which this task passes to other
//! modules.
//!
//! Learners are polled too, for a different reason. A disaster recovery may have turned a learner into a new cluster,
//! with a new cluster id. That node then refuses the poll, which tells this node that its cluster has been replaced and
//! that it must stop (`stop_notice.rs`).
//!
//! Invariants
//! * A replica *fences* itself if a majority of the voters agrees on a digest that differs from the replica's own.
//!   Fencing means that the process exits, and refuses to start again until the state has been rebuilt.
//! * A learner fences itself by the same rule, except that it needs a majority of the group formed by the voters and
//!   itself.
//! * If digests differ but no majority contradicts this replica, the replica logs an error and keeps running.
//!
//! Not here: computing the digest (`ledger`), fencing (`raft-store`), and evaluating the clocks (`clock/skew.rs`) and
//! the disk space (`disk_space.rs`).

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use jangbu_proto::entry::NodeInfo;
use jangbu_raft_store::{Raft, StateReader};
use openraft::async_runtime::WatchReceiver;
use tokio::time::{Instant, sleep};

use crate::{
    clock::skew::ClockSkew,
    group::disk_space::DiskSpace,
    peers::{
        Peers,
        digests::{ask, digests_of, polled_members},
        identity::hex,
    },
    status::{members::Members, quorum},
    telemetry::metrics::Metrics,
};

type Digest = [u8; 16];

pub struct Digests {
    pub raft: Raft,
    pub peers: Arc<Peers>,
    pub state: StateReader,
    pub clock_skew: Arc<ClockSkew>,
    pub metrics: Arc<Metrics>,
    pub disk_space: Arc<DiskSpace>,
    pub members: Members,
    pub every: Duration,
}

impl Digests {
    pub async fn run(self) {
        loop {
            self.compare().await;
            // Until a majority has confirmed this node's clock, log time follows whatever that clock does.
            sleep(if self.clock_skew.is_confirmed() { self.every } else { self.every / 10 }).await;
        }
    }

    /// Asks the other members once, and passes the voters' clocks and disk reports on. Then compares their digests with
    /// this replica's, and fences it if it is outvoted. Blocks on the members.
    async fn compare(&self) {
        let members = self.members();
        let clock = self.clock_skew.read();
        let mut reported = BTreeMap::new();
        let mut offsets = BTreeMap::new();
        let mut log_positions = BTreeMap::new();
        let membership = self.raft.server_metrics().borrow_watched().membership_config.clone();
        let polled = polled_members(&self.peers, &membership);
        let asked = Instant::now();
        let mut replies = FuturesUnordered::new();
        for (id, node) in &polled {
            replies.push(async move { (id, ask(&self.peers, *id, node, false).await) });
        }
        while let Some((id, reply)) = replies.next().await {
            log_positions.extend(reply.as_ref().map(|reply| (*id, reply.log_position)));
            if let Some(reply) = reply
                && members.contains_key(id)
            {
                if let Some(offset) = self.clock_skew.estimate(clock, reply.clock_ns, asked.elapsed()) {
                    offsets.insert(*id, offset);
                }
                self.members.reports().record_storage(*id, &reply);
                if let Some(digests) = digests_of(reply) {
                    reported.insert(*id, digests);
                }
            }
        }

        self.clock_skew.judge(clock, &offsets, members.len());
        let membership = self.raft.server_metrics().borrow_watched().membership_config.clone();
        // The positions are remembered together, so that they are stored with one write.
        for (id, node) in &polled {
            let position = log_positions.get(id).copied().unwrap_or(0);
            self.peers.common.log_positions.remember(*id, node.incarnation, position);
        }
        self.disk_space.judge(membership.membership().get_joint_config());
        // So that log time goes on from here if this node becomes leader.
        self.clock_skew.reach(self.state.head().last_timestamp);

        // Read last, so that what the others have recorded is recorded here too, or will be by the next round.
        let own: BTreeMap<u64, Digest> = self.state.digests().into_iter().collect();
        match judge(&own, &reported, members.len()) {
            Verdict::Agreed => {}
            Verdict::Unclear { index } => {
                self.metrics.digest_mismatches.inc();
                tracing::error!(
                    index,
                    "replicas differ, and there is no majority to determine which one is wrong: verify all of them"
                );
            }
            Verdict::Outvoted { index, own, theirs } => {
                self.metrics.digest_mismatches.inc();
                self.state.fence(format!(
                    "at log index {index} the state of this replica has digest {}, but a majority has {}. It must no \
                     longer serve requests: replace this node with one that has a new node_id and an empty data_dir \
                     (jangbu node replace)",
                    hex(&own),
                    hex(&theirs),
                ));
            }
        }
    }

    /// Returns the nodes whose digests count: the voters and this node. Other learners are left out. A dead learner
    /// could prevent a majority, and new learners would only repeat the digest of the replica whose snapshot they have
    /// received.
    fn members(&self) -> BTreeMap<u64, NodeInfo> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let counts =
            |id: u64| id == self.peers.common.identity.node_id || membership.voter_ids().any(|voter| voter == id);
        membership.nodes().filter(|(id, _)| counts(**id)).map(|(id, node)| (*id, node.clone())).collect()
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Agreed,
    Unclear { index: u64 },
    Outvoted { index: u64, own: Digest, theirs: Digest },
}

/// Compares this replica's digest with the reported ones, at the newest index that it shares with any other replica.
fn judge(own: &BTreeMap<u64, Digest>, reported: &BTreeMap<u64, BTreeMap<u64, Digest>>, members: usize) -> Verdict {
    let newest_common =
        own.iter().rev().find(|(index, _)| reported.values().any(|digests| digests.contains_key(index)));
    let Some((&index, &own)) = newest_common else { return Verdict::Agreed };
    let mut votes: BTreeMap<Digest, usize> = BTreeMap::new();
    for digest in reported.values().filter_map(|digests| digests.get(&index)) {
        *votes.entry(*digest).or_default() += 1;
    }
    if votes.keys().all(|digest| *digest == own) {
        return Verdict::Agreed;
    }
    let outvoted = votes.into_iter().find(|(digest, count)| *digest != own && *count >= quorum::majority(members));
    match outvoted {
        Some((theirs, _)) => Verdict::Outvoted { index, own, theirs },
        None => Verdict::Unclear { index },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digests(at: &[(u64, u8)]) -> BTreeMap<u64, Digest> {
        at.iter().map(|(index, digest)| (*index, [*digest; 16])).collect()
    }

    fn reported(replicas: &[&[(u64, u8)]]) -> BTreeMap<u64, BTreeMap<u64, Digest>> {
        (2..).zip(replicas.iter().map(|at| digests(at))).collect()
    }

    #[test]
    fn equal_digests_agree_although_one_replica_is_behind() {
        let own = digests(&[(1_024, 1), (2_048, 2)]);
        assert_eq!(judge(&own, &reported(&[&[(1_024, 1)], &[(1_024, 1), (2_048, 2)]]), 3), Verdict::Agreed);
    }

    #[test]
    fn a_replica_that_a_majority_contradicts_is_outvoted() {
        let verdict = judge(&digests(&[(1_024, 9)]), &reported(&[&[(1_024, 1)], &[(1_024, 1)]]), 3);
        assert_eq!(verdict, Verdict::Outvoted { index: 1_024, own: [9; 16], theirs: [1; 16] });
    }

    #[test]
    fn a_divergent_replica_does_not_fence_the_majority() {
        let verdict = judge(&digests(&[(1_024, 1)]), &reported(&[&[(1_024, 9)], &[(1_024, 1)]]), 3);
        assert_eq!(verdict, Verdict::Unclear { index: 1_024 });
    }

    #[test]
    fn a_mismatch_without_a_majority_is_undecided() {
        assert_eq!(judge(&digests(&[(1_024, 1)]), &reported(&[&[(1_024, 9)]]), 3), Verdict::Unclear { index: 1_024 });
    }

    #[test]
    fn digests_without_a_common_index_are_not_a_mismatch() {
        assert_eq!(judge(&digests(&[(2_048, 1)]), &reported(&[&[(1_024, 9)]]), 3), Verdict::Agreed);
    }
}
