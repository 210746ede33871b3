//! No node has applied an entry, loaded a flush or installed a snapshot of a version that its binary does not know.
//!
//! The entry that raises the version is of the version that it raises to, so the state's version stands for all of
//! them.

use super::{Invariant, Observation};

pub(super) struct VersionIsKnown;

impl Invariant for VersionIsKnown {
    fn name(&self) -> &'static str {
        "version_is_known"
    }

    fn check(&mut self, Observation { node, status, .. }: &Observation) -> Option<String> {
        let version = status.cluster_version;
        let version_max = status.cluster_version_max;
        if version > version_max {
            return Some(format!(
                "n{} is at version {version} at entry {}, and its binary knows versions up to {version_max}",
                node + 1,
                status.applied_index
            ));
        }
        None
    }
}
