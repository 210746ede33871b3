//! The cluster's version never falls: not along the log, not on a replica that goes back to an older state in a crash,
//! and not from one replica to another. It follows from the index alone.

use std::collections::BTreeMap;

use super::{Invariant, Observation};

#[derive(Default)]
pub(super) struct VersionOnlyRises {
    /// The applied indexes at which each version was seen.
    seen: BTreeMap<u32, Indexes>,
}

struct Indexes {
    lowest: u64,
    highest: u64,
}

impl Invariant for VersionOnlyRises {
    fn name(&self) -> &'static str {
        "version_only_rises"
    }

    fn check(&mut self, Observation { node, status, .. }: &Observation) -> Option<String> {
        let version = status.cluster_version;
        let applied = status.applied_index;
        let indexes = self.seen.entry(version).or_insert(Indexes { lowest: applied, highest: applied });
        indexes.lowest = indexes.lowest.min(applied);
        indexes.highest = indexes.highest.max(applied);

        let higher_but_not_later = self.seen.range(version + 1..).find(|(_, indexes)| indexes.lowest <= applied);
        let lower_but_not_earlier = self.seen.range(..version).find(|(_, indexes)| indexes.highest >= applied);
        let (other, _) = higher_but_not_later.or(lower_but_not_earlier)?;
        Some(format!(
            "n{} has version {version} at entry {applied}; another had {other} at or before it, or after",
            node + 1
        ))
    }
}

#[cfg(test)]
mod tests {
    use jangbu_proto::cluster::v1::StatusReply;

    use super::*;

    fn observation(applied_index: u64, cluster_version: u32) -> Observation {
        let status = StatusReply { applied_index, cluster_version, ..StatusReply::default() };
        Observation { at_ns: 0, node: 0, incarnation: 0, status }
    }

    #[test]
    fn versions_may_be_observed_in_any_order_but_must_rise_with_the_index() {
        let mut invariant = VersionOnlyRises::default();
        for (applied, version) in [(5, 1), (12, 2), (9, 1), (10, 2), (3, 1)] {
            assert_eq!(invariant.check(&observation(applied, version)), None, "{applied}");
        }
        assert!(invariant.check(&observation(11, 1)).is_some(), "it has fallen");

        let mut invariant = VersionOnlyRises { seen: BTreeMap::from([(1, Indexes { lowest: 3, highest: 9 })]) };
        assert!(invariant.check(&observation(9, 2)).is_some(), "one index, two versions");
    }
}
