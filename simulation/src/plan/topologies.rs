//! Enumerates the sets of cut links that leave a fully connected majority.
//!
//! Three voters get one-way cuts, and five voters get two-way cuts. Voter 0 is the leader. Two sets count as one
//! topology if they differ only in the numbering of the followers.

use std::collections::BTreeSet;

use super::{Kind, Plan, Target};
use crate::random::Rng;

/// The load before the cuts, in which the nodes open their connections.
const LOAD_MS: u64 = 1_000;

/// The directed links that are cut, each as its sender and its receiver.
type Cuts = BTreeSet<(usize, usize)>;

struct Topology {
    voters_count: usize,
    cuts: Cuts,
}

/// Returns the plan of the scenario `cut-links`. Consecutive seeds go through all topologies.
pub fn plan_of(seed: u64) -> Plan {
    let all = Vec::from_iter([3, 5].into_iter().flat_map(enumerate));
    let topology = &all[seed as usize % all.len()];
    let mut plan = Plan::quiet(seed, topology.voters_count, LOAD_MS);
    topology.add_to(&mut plan, &mut Rng::new(seed, "majority"));
    plan
}

impl Topology {
    /// Cuts the links at the end of the load, and chooses a connected majority for the liveness phase.
    fn add_to(&self, plan: &mut Plan, rng: &mut Rng) {
        let target = |voter: usize| if voter == 0 { Target::Leader } else { Target::Follower(voter - 1) };
        for &(from, to) in &self.cuts {
            plan.add_lasting(Kind::OneWay { from: target(from), to: target(to) });
        }

        // A majority without the leader is the harder case.
        let mut majorities = self.connected_majorities();
        rng.shuffle(&mut majorities);
        majorities.sort_by_key(|majority| majority.contains(&0));
        let minority = (0..self.voters_count).filter(|voter| !majorities[0].contains(voter));
        plan.stays_faulty = Some(minority.map(target).collect());
    }

    /// Returns the smallest majorities within which no link is cut.
    fn connected_majorities(&self) -> Vec<Vec<usize>> {
        let mut majorities = subsets(&Vec::from_iter(0..self.voters_count));
        majorities.retain(|voters| voters.len() == self.voters_count / 2 + 1);
        majorities.retain(|voters| !self.cuts.iter().any(|(from, to)| voters.contains(from) && voters.contains(to)));
        majorities
    }
}

/// Returns each topology of three or five voters once.
fn enumerate(voters_count: usize) -> Vec<Topology> {
    let is_one_way = voters_count == 3;
    let mut links = Vec::new();
    for to in 0..voters_count {
        for from in 0..to {
            if is_one_way {
                links.extend([vec![(from, to)], vec![(to, from)]]);
            } else {
                links.push(vec![(from, to), (to, from)]);
            }
        }
    }

    // Of all numberings of the same cuts, the one that sorts first represents them.
    let numberings = numberings(voters_count);
    let mut distinct = BTreeSet::new();
    for cut_links in subsets(&links) {
        let cuts = cut_links.concat();
        let renumber =
            |numbers: &Vec<usize>| Cuts::from_iter(cuts.iter().map(|&(from, to)| (numbers[from], numbers[to])));
        distinct.extend(numberings.iter().map(renumber).min());
    }

    distinct.remove(&Cuts::new());

    let topologies = distinct.into_iter().map(|cuts| Topology { voters_count, cuts });
    topologies.filter(|topology| !topology.connected_majorities().is_empty()).collect()
}

/// Returns all permutations of the voters that keep the leader first.
fn numberings(voters_count: usize) -> Vec<Vec<usize>> {
    let mut permutations = vec![vec![0]];
    for follower in 1..voters_count {
        for shorter in std::mem::take(&mut permutations) {
            for position in 1..=follower {
                let mut longer = shorter.clone();
                longer.insert(position, follower);
                permutations.push(longer);
            }
        }
    }
    permutations
}

fn subsets<T: Clone>(items: &[T]) -> Vec<Vec<T>> {
    let mut subsets = vec![Vec::new()];
    for item in items {
        for mut subset in subsets.clone() {
            subset.push(item.clone());
            subsets.push(subset);
        }
    }
    subsets
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn there_are_74_topologies() {
        assert_eq!(enumerate(3).len() + enumerate(5).len(), 74);
    }
}
