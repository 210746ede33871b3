//! The arithmetic of quorums.
//!
//! A *configuration* is a set of voters. A membership has one configuration, except during a change of the voters. It
//! is then *joint*: a quorum needs a majority of both the old and the new configuration.

use std::collections::BTreeSet;

/// Returns the smallest majority of `count` nodes.
pub fn majority(count: usize) -> usize {
    count / 2 + 1
}

/// Returns whether the voters for which `counts` is true form a quorum.
pub fn is_quorum(configurations: &[BTreeSet<u64>], counts: impl Fn(u64) -> bool) -> bool {
    margin(configurations, counts) >= 0
}

/// Returns how many of the voters for which `counts` is true may fail before the others are no quorum. A negative
/// margin says how many voters are missing.
pub fn margin(configurations: &[BTreeSet<u64>], counts: impl Fn(u64) -> bool) -> i64 {
    let margin_of = |voters: &BTreeSet<u64>| {
        let counted = voters.iter().filter(|id| counts(**id)).count();
        counted as i64 - majority(voters.len()) as i64
    };
    configurations.iter().map(margin_of).min().unwrap_or(0)
}

/// Returns the highest value that a quorum has reached, or `None` if there are no voters.
pub fn reached(configurations: &[BTreeSet<u64>], value_of: impl Fn(u64) -> u64) -> Option<u64> {
    let reached_by_majority = |voters: &BTreeSet<u64>| {
        let mut values: Vec<u64> = voters.iter().copied().map(&value_of).collect();
        values.sort_unstable();
        values.into_iter().rev().nth(majority(voters.len()) - 1)
    };
    configurations.iter().filter_map(reached_by_majority).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sets(configurations: &[&[u64]]) -> Vec<BTreeSet<u64>> {
        configurations.iter().map(|voters| voters.iter().copied().collect()).collect()
    }

    #[test]
    fn a_quorum_needs_a_majority_of_each_configuration() {
        let margin = |configurations: &[&[u64]], up: &[u64]| margin(&sets(configurations), |id| up.contains(&id));
        assert_eq!(margin(&[&[1, 2, 3]], &[1, 2, 3]), 1);
        assert_eq!(margin(&[&[1, 2, 3]], &[1, 4, 5]), -1, "learners don't count");
        assert_eq!(margin(&[&[1, 2, 3, 4]], &[1, 2]), -1, "half of the voters are no majority");
        assert_eq!(margin(&[&[1, 2, 3], &[1, 2, 3, 4, 5]], &[1, 4, 5]), -1, "the old voters have no majority");
        assert_eq!(margin(&[&[1, 2, 3], &[1, 2, 3, 4, 5]], &[1, 2]), -1, "the new voters have no majority");
        assert_eq!(margin(&[&[1, 2, 3], &[1, 2, 3, 4, 5]], &[1, 2, 5]), 0);
    }

    #[test]
    fn a_quorum_has_reached_the_value_of_its_last_voter() {
        let reached = |configurations: &[&[u64]]| reached(&sets(configurations), |id| 10 * id);
        assert_eq!(reached(&[]), None);
        assert_eq!(reached(&[&[1, 2, 3]]), Some(20));
        assert_eq!(reached(&[&[1, 2, 3, 4]]), Some(20));
        assert_eq!(reached(&[&[3, 4, 5], &[1, 2, 3]]), Some(20));
    }
}
