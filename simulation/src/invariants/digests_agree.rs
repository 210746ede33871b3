//! Replicas that applied the same index hold the same state. Digests are compared only at equal indexes.

use std::collections::BTreeMap;

use super::{Invariant, Observation};

#[derive(Default)]
pub(super) struct DigestsAgree {
    /// The first report for each applied index.
    first_reports: BTreeMap<u64, Report>,
}

struct Report {
    node: usize,
    digest: Vec<u8>,
}

impl Invariant for DigestsAgree {
    fn name(&self) -> &'static str {
        "digests_agree"
    }

    fn check(&mut self, Observation { node, status, .. }: &Observation) -> Option<String> {
        // The recorder removes a digest that the plan has falsified.
        if status.digest.is_empty() {
            return None;
        }
        let digest = status.digest.to_vec();
        let index = status.applied_index;
        let first = self.first_reports.entry(index).or_insert_with(|| Report { node: *node, digest: digest.clone() });
        if first.digest != digest {
            return Some(format!(
                "at index {index} the state of n{} differs from that of n{}",
                node + 1,
                first.node + 1
            ));
        }
        None
    }
}
