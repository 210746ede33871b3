//! Replicas that applied the same index hold the same state. Compared at equal index only: etcd once compared without.

use std::collections::BTreeMap;

use super::{Invariant, Observation};

#[derive(Default)]
pub(super) struct DigestsAgree {
    /// index -> (who said so first, digest)
    digests: BTreeMap<u64, (usize, Vec<u8>)>,
}

impl Invariant for DigestsAgree {
    fn name(&self) -> &'static str {
        "digests_agree"
    }

    fn check(&mut self, Observation { node, status, .. }: &Observation) -> Option<String> {
        let digest = status.digest.to_vec();
        let (other, known) = self.digests.entry(status.applied_index).or_insert((*node, digest.clone()));
        (*known != digest).then(|| {
            format!("at index {} the state of n{} differs from that of n{}", status.applied_index, node + 1, *other + 1)
        })
    }
}
