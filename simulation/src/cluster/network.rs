//! Network faults: partitions, delays and lost messages.

use std::time::Duration;

use super::{
    Cluster,
    revert::{FollowUp, Revert},
    settings::Setting,
};
use crate::{
    actors::deposition::Split,
    marks,
    plan::{DataCenter, Target},
    recorder::Deposition,
};

/// The time in which the majority's last responses reach a muted leader.
const ACKNOWLEDGED_MS: u64 = 20;

/// The fixed latency between a promoting leader and the majority, so that a cut can be timed between two messages.
const HOP_MS: u64 = 10;

/// One side of a partition.
struct Side {
    nodes: Vec<usize>,
    /// The data centres whose callers are on this side.
    data_centers: Vec<DataCenter>,
}

impl Cluster<'_> {
    /// Cuts off the data centre of a node, with all its nodes and callers.
    pub(super) fn lose_data_center(&mut self, of: Target) -> Revert {
        let lost = DataCenter::of_node(self.resolve(of));
        let side = Side { nodes: self.nodes_in(lost), data_centers: vec![lost] };
        let names = self.list_names(&side.nodes, &side.data_centers);
        self.describe_fault(&side.nodes, format!("{lost} ({names}) is cut off"));
        let others = Vec::from_iter(DataCenter::ALL.into_iter().filter(|data_center| *data_center != lost));
        self.note_sides(&side.data_centers, &others);
        let inside = self.hosts_of_side(&side);
        let all_hosts = self.nodes.iter().map(|node| &node.name).chain(&self.callers);
        let outside = Vec::from_iter(all_hosts.filter(|host| !inside.contains(host)).cloned());
        self.cut_both(&product(&inside, &outside))
    }

    /// Splits the cluster in two. Bit i is set: node i is in the first half.
    pub(super) fn partition(&mut self, first: u32) -> Revert {
        let members = self.members_and_read_replicas();
        let (a, b): (Vec<usize>, Vec<usize>) = members.iter().partition(|place| first >> **place & 1 == 1);
        let mut smaller = self.side_of(&a, &b);
        let mut larger = self.side_of(&b, &a);
        if has_majority(&a, &self.members.borrow()) {
            std::mem::swap(&mut smaller, &mut larger);
        }
        self.note_sides(&smaller.data_centers, &larger.data_centers);
        let cut_off = self.list_names(&smaller.nodes, &smaller.data_centers);
        let rest = self.list_names(&larger.nodes, &larger.data_centers);
        self.describe_fault(&smaller.nodes, format!("one side ({cut_off}) is cut off from the other ({rest})"));
        self.cut_both(&product(&self.hosts_of_side(&smaller), &self.hosts_of_side(&larger)))
    }

    /// Returns the side of the members `own`. A data centre that has only such members is on that side as a whole. The
    /// callers and the other nodes of a divided data centre are on neither side, so they reach both.
    fn side_of(&self, own: &[usize], opposite: &[usize]) -> Side {
        let mut side = Side { nodes: own.to_vec(), data_centers: Vec::new() };
        for data_center in DataCenter::ALL {
            let is_here = |place: &usize| DataCenter::of_node(*place) == data_center;
            if own.iter().any(is_here) && !opposite.iter().any(is_here) {
                side.data_centers.push(data_center);
                side.nodes.extend(self.nodes_in(data_center));
            }
        }
        side.nodes.sort_unstable();
        side.nodes.dedup();
        side
    }

    fn nodes_in(&self, data_center: DataCenter) -> Vec<usize> {
        let in_use = (0..self.nodes.len()).filter(|place| !self.nodes[*place].replaced);
        in_use.filter(|place| DataCenter::of_node(*place) == data_center).collect()
    }

    fn hosts_of_side(&self, side: &Side) -> Vec<String> {
        [self.hosts(&side.nodes), self.caller_hosts_in(&side.data_centers)].concat()
    }

    pub(super) fn cut_one_way(&mut self, from: Target, to: Target) -> Revert {
        let ends = [self.resolve(from), self.resolve(to)];
        let sender = self.host_of(from);
        let receiver = self.host_of(to);
        self.describe_fault(&ends, format!("messages from {sender} to {receiver} are lost"));
        self.cut_links(vec![(sender, receiver)])
    }

    pub(super) fn part_two(&mut self, a: Target, b: Target) -> Revert {
        let pair = (self.host_of(a), self.host_of(b));
        self.cut_both(&[pair])
    }

    /// Leaves two halves that only this node connects.
    pub(super) fn leave_a_bridge(&mut self, node: Target) -> Revert {
        let bridge = self.resolve(node);
        let others = self.others(bridge);
        let (a, b) = others.split_at(others.len() / 2);
        let text = format!("only {} connects {} with {}", self.nodes[bridge].name, a.join(", "), b.join(", "));
        self.describe_fault(&[bridge], text);
        self.cut_both(&product(a, b))
    }

    /// Leaves each node connected to its two neighbours only.
    pub(super) fn leave_a_ring(&mut self) -> Revert {
        let members = self.members.borrow().clone();
        self.note_struck(&members);
        let hosts = self.hosts(&members);
        let mut pairs = Vec::new();
        for a in 0..hosts.len() {
            for b in 0..a {
                if a - b != 1 && a - b != hosts.len() - 1 {
                    pairs.push((hosts[a].clone(), hosts[b].clone()));
                }
            }
        }
        self.cut_both(&pairs)
    }

    pub(super) fn leave_leader_alone(&mut self) -> Revert {
        let leader = self.resolve(Target::Leader);
        self.recorder.mark(&marks::LEADER_ALONE);
        self.cut_both(&product(&self.hosts(&[leader]), &self.others(leader)))
    }

    /// Cuts the leader off with as many followers as leave a majority on the other side.
    pub(super) fn depose_leader(&mut self, for_ms: u64) -> Revert {
        let leader = self.resolve(Target::Leader);
        let mut companions: Vec<usize> =
            self.members.borrow().iter().copied().filter(|place| *place != leader).collect();
        self.rng.shuffle(&mut companions);
        companions.truncate(companions.len() / 2 - 1);
        let mark = if companions.is_empty() { &marks::DEPOSED_ALONE } else { &marks::DEPOSED_WITH_VOTER };
        let deposition = Deposition { leader, companions, stall_ms: 0, for_ms, mark };
        self.describe_deposition(&deposition);
        self.split(deposition)
    }

    fn describe_deposition(&self, deposition: &Deposition) {
        let minority = [&[deposition.leader], &deposition.companions[..]].concat();
        let cut_off = self.list_names(&minority, &[]);
        let rest = self.list_names(&self.majority_of(deposition), &[]);
        self.describe_fault(&minority, format!("the leader's side ({cut_off}) is cut off from its peers ({rest})"));
    }

    /// Schedules the cut that the operator's command has timed, if there is one.
    pub(super) fn depose_on_request(&mut self, now_ms: u64) {
        let Some(deposition) = self.recorder.data().deposition.take() else { return };
        self.begin_fault("leader-deposed-growing", now_ms, deposition.for_ms);
        self.describe_deposition(&deposition);
        if deposition.stall_ms == 0 {
            return self.later(now_ms, FollowUp::Depose(deposition));
        }
        let synced_ms = now_ms + deposition.stall_ms;
        for place in self.majority_of(&deposition) {
            self.nodes[place].pace.hang_disk_until(synced_ms * 1_000_000);
            let leader = self.nodes[deposition.leader].name.as_str();
            self.sim.set_link_latency(leader, self.nodes[place].name.as_str(), Duration::from_millis(HOP_MS));
        }
        // The distance to the joining nodes must not shift the hops that are counted below.
        for companion in self.hosts(&deposition.companions) {
            let leader = self.nodes[deposition.leader].name.as_str();
            self.sim.set_link_latency(leader, companion.as_str(), Duration::ZERO);
        }
        // Four hops follow the sync: its acknowledgement, the heartbeat that asks which voters answer, their response,
        // and the joint configuration. The last one must not arrive.
        self.later(synced_ms + 4 * HOP_MS - 1, FollowUp::MuteLeader(deposition));
    }

    /// Cuts the links from the leader to the majority, and soon after those back.
    pub(super) fn mute_leader(&mut self, deposition: Deposition, now_ms: u64) {
        self.set_added_delay_of(deposition.leader, Duration::ZERO);
        self.apply_active_settings(now_ms);
        let majority = self.hosts(&self.majority_of(&deposition));
        let revert = self.cut_links(product(&self.hosts(&[deposition.leader]), &majority));
        self.revert_at(now_ms + deposition.for_ms, revert);
        self.later(now_ms + ACKNOWLEDGED_MS, FollowUp::Depose(deposition));
    }

    fn majority_of(&self, Deposition { leader, companions, .. }: &Deposition) -> Vec<usize> {
        self.members.borrow().iter().copied().filter(|place| place != leader && !companions.contains(place)).collect()
    }

    pub(super) fn depose(&mut self, deposition: Deposition, now_ms: u64) {
        let until_ms = now_ms + deposition.for_ms;
        let revert = self.split(deposition);
        self.revert_at(until_ms, revert);
    }

    /// Cuts the links between both sides, and tells the prober.
    fn split(&mut self, mut deposition: Deposition) -> Revert {
        // The read replicas stay with the deposed leader, which must not take them for a quorum.
        deposition.companions.extend(self.plan.read_replica_indexes());
        let minority = [&[deposition.leader], &deposition.companions[..]].concat();
        let majority = self.majority_of(&deposition);
        let (cut_off, rest) = (self.hosts(&minority), self.hosts(&majority));
        self.recorder.line("faults", "split", format!("{} from {}", cut_off.join(", "), rest.join(", ")));
        let term = self.recorder.data().observations.get(&deposition.leader).map_or(0, |seen| seen.status.term);
        let split = Split { deposition, majority, began_ns: self.recorder.now_ns(), term };
        let splits = self.splits.as_ref().expect("a plan with a deposition has a prober");
        assert!(splits.send(split).is_ok(), "the prober runs as long as the cluster");
        self.cut_both(&product(&cut_off, &rest))
    }

    /// Delays all links of one node after the other, in random order and for random times.
    pub(super) fn swizzle(&mut self, for_ms: u64, now_ms: u64) -> Revert {
        let members = self.members_and_read_replicas();
        let mut clogged: Vec<usize> = members.into_iter().filter(|_| self.rng.percent(60)).collect();
        if clogged.is_empty() {
            self.report_skipped("swizzle", "no node was drawn");
        }
        self.rng.shuffle(&mut clogged);
        for (place, turn) in clogged.into_iter().zip(0..) {
            let clogged_ms = self.rng.range(for_ms / 2, for_ms * 2 + 1);
            self.later(now_ms + turn * for_ms / 4, FollowUp::Clog { place, for_ms: clogged_ms });
        }
        Revert::Nothing
    }

    pub(super) fn clog(&mut self, place: usize, until_ms: u64) {
        let revert = self.hold_links(self.all_links_of(place));
        self.revert_at(until_ms, revert);
    }

    pub(super) fn hold(&mut self, a: Target, b: Target) -> Revert {
        match self.link(a, b) {
            Some(link) => self.hold_links(vec![link]),
            None => Revert::Nothing,
        }
    }

    pub(super) fn slow_link(&mut self, a: Target, b: Target, ms: u64) -> Revert {
        let Some((a, b)) = self.link(a, b) else { return Revert::Nothing };
        Revert::Setting(Setting::SlowLink { a, b, ms })
    }

    pub(super) fn lose_messages(&mut self, a: Target, b: Target, permille: u64) -> Revert {
        let Some((a, b)) = self.link(a, b) else { return Revert::Nothing };
        Revert::Setting(Setting::Loss { a, b, permille })
    }

    /// The link between two, if they are two.
    fn link(&mut self, a: Target, b: Target) -> Option<(String, String)> {
        let (a, b) = (self.host_of(a), self.host_of(b));
        (a != b).then_some((a, b))
    }

    fn hosts(&self, places: &[usize]) -> Vec<String> {
        places.iter().map(|place| self.nodes[*place].name.clone()).collect()
    }

    /// The hosts of all members but one.
    fn others(&self, place: usize) -> Vec<String> {
        let others: Vec<usize> = self.members.borrow().iter().copied().filter(|other| *other != place).collect();
        self.hosts(&others)
    }

    /// All links of a node, to its peers and to its callers.
    pub(super) fn all_links_of(&self, place: usize) -> Vec<(String, String)> {
        let own = &self.nodes[place].name;
        let peers = self.nodes.iter().map(|node| &node.name).filter(|name| *name != own);
        peers.chain(&self.callers).map(|other| (own.clone(), other.clone())).collect()
    }

    fn cut_both(&mut self, pairs: &[(String, String)]) -> Revert {
        self.cut_links(pairs.iter().flat_map(|(a, b)| [(a.clone(), b.clone()), (b.clone(), a.clone())]).collect())
    }

    fn cut_links(&mut self, links: Vec<(String, String)>) -> Revert {
        let links: Vec<_> = links.into_iter().filter(|(from, to)| from != to).collect();
        links.iter().for_each(|(from, to)| self.links.cut(from, to));
        Revert::Links(links)
    }

    pub(super) fn hold_links(&mut self, links: Vec<(String, String)>) -> Revert {
        links.iter().for_each(|(a, b)| self.links.hold(a, b));
        Revert::Held(links)
    }
}

fn has_majority(side: &[usize], voters: &[usize]) -> bool {
    let voters_count = side.iter().filter(|place| voters.contains(place)).count();
    voters_count * 2 > voters.len()
}

fn product(a: &[String], b: &[String]) -> Vec<(String, String)> {
    a.iter().flat_map(|a| b.iter().map(move |b| (a.clone(), b.clone()))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_replicas_do_not_make_a_side_the_majority() {
        let voters = [0, 1, 2, 3, 4];
        assert!(has_majority(&[0, 1, 2], &voters));
        assert!(!has_majority(&[3, 4, 5, 6, 7, 8], &voters));
    }
}
