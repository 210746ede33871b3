//! The cluster's version rises only to what every member's binary knew at some moment of the operator's call. (Between
//! that moment and the entry a node may go back to an older binary: it is then refused, and comes back with the newer
//! one.) Read replicas aren't asked.

use std::collections::BTreeMap;

use super::{Binary, Invariant, Notice, Observation, member_id, without_read_replicas};

/// A call that was cut off may go on at the leader for a moment.
const GRACE_NS: u64 = 200_000_000;

#[derive(Default)]
pub(super) struct VersionIsKnownToAll {
    /// The binaries that each node has run, by node id and then by time.
    binaries: BTreeMap<u64, Vec<Binary>>,
    /// The operator's calls that can raise the version. The first is the initialization of the cluster.
    calls: Vec<FinalizeCall>,
    /// The highest version that was seen.
    version: u32,
}

struct FinalizeCall {
    from_ns: u64,
    /// The end of the call and its grace period. It is `u64::MAX` while the call is open.
    to_ns: u64,
}

impl Invariant for VersionIsKnownToAll {
    fn name(&self) -> &'static str {
        "version_is_known_to_all"
    }

    fn on_notice(&mut self, notice: &Notice) {
        match notice {
            Notice::Binary(binary) => self.binaries.entry(binary.id).or_default().push(binary.clone()),
            Notice::FinalizeRequested { at_ns } => self.calls.push(FinalizeCall { from_ns: *at_ns, to_ns: u64::MAX }),
            Notice::FinalizeEnded { at_ns } => {
                if let Some(call) = self.calls.last_mut() {
                    call.to_ns = at_ns + GRACE_NS;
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

        // The version has risen, which one of the calls so far must justify.
        let members: Vec<u64> = without_read_replicas(status).filter_map(member_id).collect();
        for call in &self.calls {
            let to_ns = call.to_ns.min(*at_ns);
            if members.iter().all(|id| self.knew(*id, version, call.from_ns, to_ns)) {
                return None;
            }
        }
        Some(format!("the version is {version}, and at each call for it one of {members:?} did not know it"))
    }
}

impl VersionIsKnownToAll {
    /// Returns whether a node ran a binary that knew a version, at some moment from `from_ns` to `to_ns`.
    fn knew(&self, id: u64, version: u32, from_ns: u64, to_ns: u64) -> bool {
        let Some(binaries) = self.binaries.get(&id) else { return false };
        binaries.iter().enumerate().any(|(index, binary)| {
            let ended_ns = binaries.get(index + 1).map_or(u64::MAX, |next| next.at_ns);
            let ran_then = binary.at_ns <= to_ns && ended_ns >= from_ns;
            let knows_version = binary.version_max.is_some_and(|version_max| version_max >= version);
            ran_then && knows_version
        })
    }
}

#[cfg(test)]
mod tests {
    use jangbu_proto::cluster::v1::{MemberStatus, NodeInfo, StatusReply};

    use super::*;

    fn binary(at_ns: u64, id: u64, version_max: Option<u32>) -> Notice {
        Notice::Binary(Binary { at_ns, id, version_max })
    }

    /// Returns the invariant for two nodes, after an operator's call at `asked_ns`. Node 2 begins with an older
    /// binary, and runs the newer binary from 500 to 600.
    fn invariant(asked_ns: u64) -> VersionIsKnownToAll {
        let mut invariant = VersionIsKnownToAll { version: 1, ..Default::default() };
        for notice in [
            binary(0, 1, Some(2)),
            binary(0, 2, Some(1)),
            binary(400, 2, None),
            binary(500, 2, Some(2)),
            binary(600, 2, None),
            binary(700, 2, Some(1)),
            Notice::FinalizeRequested { at_ns: asked_ns },
            Notice::FinalizeEnded { at_ns: asked_ns + 10 },
        ] {
            invariant.on_notice(&notice);
        }
        invariant
    }

    /// Returns a status in which the version has risen to 2.
    fn raised(at_ns: u64) -> Observation {
        let member = |node_id| MemberStatus {
            node: Some(NodeInfo { node_id, ..NodeInfo::default() }),
            ..MemberStatus::default()
        };
        let status = StatusReply { cluster_version: 2, members: vec![member(1), member(2)], ..StatusReply::default() };
        Observation { at_ns, node: 0, incarnation: 0, status }
    }

    #[test]
    fn all_members_must_support_the_version_during_the_call() {
        assert_eq!(invariant(550).check(&raised(560)), None);
        assert_eq!(invariant(450).check(&raised(900)), None, "it came up while the question was on its way");
        assert!(invariant(100).check(&raised(300)).is_some(), "one did not know it yet");
        assert!(invariant(800).check(&raised(900)).is_some(), "one had gone back");
    }
}
