//! Checks that a majority agrees with a voter's state before a damaged node copies that voter's snapshot.
//!
//! Without this check, a node could copy a state that has diverged, and the two copies would then outvote the correct
//! replica. The check compares state digests (checksums, see `integrity/digests.rs`). Digests are cumulative, so two
//! replicas that agree at one log index also agreed before it.
//!
//! Invariants
//! * The check uses only the digests that each replica reports about its own state. It ignores the digest stored in the
//!   snapshot, because that comes from the *source*, the voter whose snapshot is being checked.
//! * Normally, a majority of the voters must have the same digest as the source, at the snapshot's index or later.
//! * The damaged node's own digests may end before the snapshot's index, so they show only that the source was correct
//!   up to an earlier index. If there is no majority without the damaged node (for example, because one of three voters
//!   is down), that earlier match counts, provided that every other voter that reported digests agrees with the source.
//!   The node then copies the snapshot, but marks the copy as *unconfirmed*, because the source may have diverged after
//!   the earlier index.
//! * A node with an unconfirmed copy doesn't report its digests until all other voters agree with its state. Otherwise
//!   the copy would count as independent evidence that the source is correct.

use std::collections::{BTreeMap, BTreeSet};

use jangbu_raft_store::DigestHistory;

use crate::status::quorum;

/// How well a snapshot's source is confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Confirmation {
    /// A majority agrees at the snapshot's index or later.
    Full,
    /// The majority includes the damaged node's earlier digests, so the source may have diverged since.
    Provisional,
    None,
}

/// How a replica's digests compare with those of the snapshot's source.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Comparison {
    /// They agree at the snapshot's index or later.
    Confirms,
    /// They agree, but their newest common index is before the snapshot's.
    AgreedEarlier,
    Differs,
    NoCommonIndex,
}

/// Returns whether `this_node` may copy the snapshot that `source` has at `snapshot_index`. `histories` has the digests
/// of this node and of each voter that responded. `configurations` has two sets of voters during a membership change.
pub(super) fn check_source(
    source: u64,
    snapshot_index: u64,
    this_node: u64,
    histories: &BTreeMap<u64, DigestHistory>,
    configurations: &[BTreeSet<u64>],
) -> Confirmation {
    let Some(of_source) = histories.get(&source) else { return Confirmation::None };
    let comparison_of = |id: &u64| compare(of_source, &histories[id], snapshot_index);
    let is_quorum = |ids: &BTreeSet<u64>| quorum::is_quorum(configurations, |id| ids.contains(&id));
    let reporting: BTreeSet<u64> = histories.keys().copied().filter(|id| !histories[id].is_empty()).collect();
    let confirming: BTreeSet<u64> =
        reporting.iter().copied().filter(|id| comparison_of(id) == Comparison::Confirms).collect();
    let all_others_confirm = confirming.len() + 1 == reporting.len();

    match comparison_of(&this_node) {
        // This node or the source has diverged, which an operator must investigate.
        Comparison::Differs => Confirmation::None,
        _ if is_quorum(&confirming) => Confirmation::Full,
        Comparison::AgreedEarlier if all_others_confirm && is_quorum(&reporting) => Confirmation::Provisional,
        _ => Confirmation::None,
    }
}

/// Returns whether a voter raises no doubt about a state that this node had copied by `index`: it agrees at that index
/// or later, or it has only a copy itself.
pub(super) fn accepts_copy(own: &DigestHistory, of_voter: &DigestHistory, index: u64) -> bool {
    of_voter.is_empty() || compare(own, of_voter, index) == Comparison::Confirms
}

fn compare(of_source: &DigestHistory, other: &DigestHistory, snapshot_index: u64) -> Comparison {
    let agreement_at = |index| if index >= snapshot_index { Comparison::Confirms } else { Comparison::AgreedEarlier };
    let newest_of_other = other.values().next_back();
    for (&index, digest) in of_source.iter().rev() {
        match other.get(&index) {
            Some(others_digest) if others_digest == digest => return agreement_at(index),
            Some(_) => return Comparison::Differs,
            // An election adds an entry that doesn't change the digest.
            None if newest_of_other == Some(digest) => return agreement_at(index),
            None => {}
        }
    }
    Comparison::NoCommonIndex
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether node 1 of three voters may copy node 2's snapshot of entry 20. The argument has the pairs of an
    /// index and a digest that nodes 1, 2 and 3 report.
    fn confirmation(reports: &[&[(u64, u8)]]) -> Confirmation {
        let history = |pairs: &&[(u64, u8)]| pairs.iter().map(|(index, digest)| (*index, [*digest; 16])).collect();
        let histories = (1..).zip(reports.iter().map(history)).collect();
        check_source(2, 20, 1, &histories, &[BTreeSet::from([1, 2, 3])])
    }

    const SOURCE: &[(u64, u8)] = &[(10, 1), (30, 3)];

    #[test]
    fn the_source_needs_one_of_the_two_other_voters() {
        assert_eq!(confirmation(&[&[], SOURCE]), Confirmation::None);
        assert_eq!(confirmation(&[&[], SOURCE, &[(30, 3)]]), Confirmation::Full);
        assert_eq!(confirmation(&[&[(30, 3)], SOURCE, &[(30, 9)]]), Confirmation::Full);
    }

    #[test]
    fn own_earlier_digests_count_while_the_third_voter_is_down() {
        assert_eq!(confirmation(&[&[(10, 1), (15, 2)], SOURCE]), Confirmation::Provisional);
        assert_eq!(confirmation(&[&[(10, 1)], SOURCE, &[]]), Confirmation::Provisional, "node 3 has only a copy");
    }

    #[test]
    fn own_earlier_digests_do_not_decide_between_two_voters() {
        assert_eq!(confirmation(&[&[(10, 1)], SOURCE, &[(10, 1), (30, 9)]]), Confirmation::None);
        assert_eq!(confirmation(&[&[(10, 1)], SOURCE, &[(10, 1), (31, 9)]]), Confirmation::None);
    }

    #[test]
    fn a_node_whose_digest_differs_does_not_repair_itself() {
        assert_eq!(confirmation(&[&[(10, 9)], SOURCE, SOURCE]), Confirmation::None);
    }

    #[test]
    fn an_equal_digest_at_another_index_confirms_the_source() {
        assert_eq!(confirmation(&[&[(29, 3)], SOURCE]), Confirmation::Full);
    }
}
