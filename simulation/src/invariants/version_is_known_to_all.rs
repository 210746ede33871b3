//! The cluster's version rises only to what every member's binary knew at some moment of the operator's call. (Between
//! that moment and the entry a node may go back to an older binary: it is then refused, and comes back with the newer
//! one.) Read replicas aren't asked.

use std::collections::BTreeMap;

use super::{Binary, Invariant, Notice, Observation, without_read_replicas};

/// A call that was cut off may go on at the leader for a moment.
const GRACE_NS: u64 = 200_000_000;

#[derive(Default)]
pub(super) struct VersionIsKnownToAll {
    /// By node id: which version its binary knew, and from when on; `None` while it was down.
    binaries: BTreeMap<u64, Vec<(u64, Option<u32>)>>,
    /// The start and end of each operator's call. The first is the initialization of the cluster.
    asked: Vec<(u64, u64)>,
    version: u32,
}

impl Invariant for VersionIsKnownToAll {
    fn name(&self) -> &'static str {
        "version_is_known_to_all"
    }

    fn hear(&mut self, notice: &Notice) {
        match *notice {
            Notice::Binary(Binary { at_ns, id, knows }) => {
                self.binaries.entry(id).or_default().push((at_ns, knows));
            }
            Notice::FinalizeAsked { at_ns } => self.asked.push((at_ns, u64::MAX)),
            Notice::FinalizeOver { at_ns } => {
                if let Some(asked) = self.asked.last_mut() {
                    asked.1 = at_ns + GRACE_NS;
                }
            }
            _ => {}
        }
    }

    fn check(&mut self, Observation { at_ns, status, .. }: &Observation) -> Option<String> {
        let version = status.cluster_version;
        if version <= self.version {
            return None;
        }
        self.version = version;
        let members: Vec<u64> =
            without_read_replicas(status).filter_map(|member| Some(member.node.as_ref()?.node_id)).collect();
        let all_knew =
            |(from, to): &(u64, u64)| members.iter().all(|id| self.knew(*id, version, *from, *at_ns.min(to)));
        (!self.asked.iter().any(all_knew))
            .then(|| format!("the version is {version}, and at each call for it one of {members:?} did not know it"))
    }
}

impl VersionIsKnownToAll {
    /// Whether a node's binary knew a version at some moment between two.
    fn knew(&self, id: u64, version: u32, from: u64, to: u64) -> bool {
        let Some(binaries) = self.binaries.get(&id) else { return false };
        let ends = binaries.iter().skip(1).map(|(at_ns, _)| *at_ns).chain([u64::MAX]);
        binaries
            .iter()
            .zip(ends)
            .any(|((begin, knows), end)| knows.is_some_and(|knows| knows >= version) && *begin <= to && end >= from)
    }
}

#[cfg(test)]
mod tests {
    use jangbu_proto::cluster::v1::{MemberStatus, NodeInfo, StatusReply};

    use super::*;

    fn binary(at_ns: u64, id: u64, knows: Option<u32>) -> Notice {
        Notice::Binary(Binary { at_ns, id, knows })
    }

    /// Two nodes; the second begins as an older binary, and runs the newer one from 500 to 600.
    fn invariant(asked_ns: u64) -> VersionIsKnownToAll {
        let mut invariant = VersionIsKnownToAll { version: 1, ..Default::default() };
        for notice in [
            binary(0, 1, Some(2)),
            binary(0, 2, Some(1)),
            binary(400, 2, None),
            binary(500, 2, Some(2)),
            binary(600, 2, None),
            binary(700, 2, Some(1)),
            Notice::FinalizeAsked { at_ns: asked_ns },
            Notice::FinalizeOver { at_ns: asked_ns + 10 },
        ] {
            invariant.hear(&notice);
        }
        invariant
    }

    fn raised(at_ns: u64) -> Observation {
        let member = |node_id| MemberStatus {
            node: Some(NodeInfo { node_id, ..NodeInfo::default() }),
            ..MemberStatus::default()
        };
        let status = StatusReply { cluster_version: 2, members: vec![member(1), member(2)], ..StatusReply::default() };
        Observation { at_ns, node: 0, life: 0, status }
    }

    #[test]
    fn all_members_must_support_the_version_during_the_call() {
        assert_eq!(invariant(550).check(&raised(560)), None);
        assert_eq!(invariant(450).check(&raised(900)), None, "it came up while the question was on its way");
        assert!(invariant(100).check(&raised(300)).is_some(), "one did not know it yet");
        assert!(invariant(800).check(&raised(900)).is_some(), "one had gone back");
    }
}
