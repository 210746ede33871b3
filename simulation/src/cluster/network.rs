//! Network faults: partitions, delays and lost messages.
//!
//! A deposition cuts the leader and its companions off from a majority, which then elects another leader. Meanwhile the
//! prober (`actors/deposition.rs`) reads from the old leader.

use std::time::Duration;

use super::{
    Cluster, NodeBits, has_node,
    revert::{FollowUp, Revert},
    settings::Setting,
};
use crate::{
    actors::deposition::{self, Partition},
    links::Link,
    marks,
    plan::{DataCenter, Direction, GradualPartition, Target},
    recorder::{Command, Deposition},
    time::NS_PER_MS,
};

/// The time in which the majority's last responses reach a muted leader.
const ACKNOWLEDGED_MS: u64 = 20;

/// The fixed latency between a promoting leader and the majority, so that a cut can be timed between two messages.
const HOP_MS: u64 = 10;

/// The majority compacts its logs this long before a gradual partition begins to heal.
const COMPACTION_AHEAD_MS: u64 = 700;

/// How much later one part of the leader's side heals than the other, on `metro`.
const HEALING_LAG_MS: u64 = 600;

/// The probability with which the fault `swizzle` includes each node.
const SWIZZLED_PERCENT: u64 = 60;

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
        self.set_fault_description(&side.nodes, format!("{lost} ({names}) is cut off"));
        let others = Vec::from_iter(DataCenter::ALL.into_iter().filter(|data_center| *data_center != lost));
        self.note_sides(&side.data_centers, &others);

        let inside = self.hosts_of_side(&side);
        let all_hosts = self.nodes.iter().map(|node| &node.name).chain(&self.callers);
        let outside = Vec::from_iter(all_hosts.filter(|host| !inside.contains(host)).cloned());
        self.cut_both_ways(&links_between(&inside, &outside))
    }

    /// Splits the cluster in two: the nodes in `first`, and all others.
    pub(super) fn partition(&mut self, first: NodeBits) -> Revert {
        let members = self.members_and_read_replicas();
        let (first_half, second_half): (Vec<usize>, Vec<usize>) =
            members.iter().partition(|node_index| has_node(first, **node_index));
        let mut smaller = self.side_of(&first_half, &second_half);
        let mut larger = self.side_of(&second_half, &first_half);
        if has_majority(&first_half, &self.members.borrow()) {
            std::mem::swap(&mut smaller, &mut larger);
        }

        self.note_sides(&smaller.data_centers, &larger.data_centers);
        let cut_off = self.list_names(&smaller.nodes, &smaller.data_centers);
        let rest = self.list_names(&larger.nodes, &larger.data_centers);
        self.set_fault_description(&smaller.nodes, format!("one side ({cut_off}) is cut off from the other ({rest})"));
        self.cut_both_ways(&links_between(&self.hosts_of_side(&smaller), &self.hosts_of_side(&larger)))
    }

    /// Returns the side of the members `own`. A data centre that has only such members is on that side as a whole. The
    /// callers and the other nodes of a divided data centre are on neither side, so they reach both.
    fn side_of(&self, own: &[usize], opposite: &[usize]) -> Side {
        let mut side = Side { nodes: own.to_vec(), data_centers: Vec::new() };
        for data_center in DataCenter::ALL {
            let is_here = |node_index: &usize| DataCenter::of_node(*node_index) == data_center;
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
        let in_use = (0..self.nodes.len()).filter(|node_index| !self.nodes[*node_index].replaced);
        in_use.filter(|node_index| DataCenter::of_node(*node_index) == data_center).collect()
    }

    fn hosts_of_side(&self, side: &Side) -> Vec<String> {
        [self.hosts(&side.nodes), self.caller_hosts_in(&side.data_centers)].concat()
    }

    pub(super) fn cut_one_way(&mut self, from: Target, to: Target) -> Revert {
        let ends = [self.resolve(from), self.resolve(to)];
        let sender = self.host_of(from);
        let receiver = self.host_of(to);
        self.set_fault_description(&ends, format!("messages from {sender} to {receiver} are lost"));
        self.cut_links(vec![Link { from: sender, to: receiver }])
    }

    /// Cuts the link between two nodes. Both still reach all others.
    pub(super) fn cut_between(&mut self, a: Target, b: Target) -> Revert {
        let link = self.resolve_link(a, b);
        self.cut_both_ways(&[link])
    }

    /// Leaves two halves that only this node connects.
    pub(super) fn leave_a_bridge(&mut self, node: Target) -> Revert {
        let bridge = self.resolve(node);
        let others = self.hosts(&self.members_except(bridge));
        let (left, right) = others.split_at(others.len() / 2);
        let text = format!("only {} connects {} with {}", self.nodes[bridge].name, left.join(", "), right.join(", "));
        self.set_fault_description(&[bridge], text);
        self.cut_both_ways(&links_between(left, right))
    }

    /// Leaves each node connected to its two neighbours only.
    pub(super) fn leave_a_ring(&mut self) -> Revert {
        let members = self.members.borrow().clone();
        self.note_affected(&members);
        let hosts = self.hosts(&members);

        let mut links = Vec::new();
        for (position, host) in hosts.iter().enumerate() {
            for (earlier_position, earlier_host) in hosts[..position].iter().enumerate() {
                let distance = position - earlier_position;
                let are_neighbours = distance == 1 || distance == hosts.len() - 1;
                if !are_neighbours {
                    links.push(Link::new(host, earlier_host));
                }
            }
        }
        self.cut_both_ways(&links)
    }

    /// Cuts the leader off from all other members. Its callers still reach it.
    pub(super) fn isolate_leader(&mut self) -> Revert {
        let leader = self.resolve(Target::Leader);
        self.recorder.mark(&marks::LEADER_ISOLATED);
        let followers = self.hosts(&self.members_except(leader));
        self.cut_both_ways(&links_between(&self.hosts(&[leader]), &followers))
    }

    /// Cuts the leader off with as many followers as leave a majority on the other side.
    pub(super) fn depose_leader(&mut self, for_ms: u64) -> Revert {
        let deposition = self.draw_deposition(for_ms);
        self.describe_deposition(&deposition);
        self.cut_for_deposition(deposition)
    }

    /// Cuts the leader's side off in one direction, and schedules the other steps. Each link heals at its own time, so
    /// the nodes of that side learn of the new leader at different times.
    pub(super) fn partition_gradually(&mut self, course: GradualPartition, for_ms: u64, now_ms: u64) -> Revert {
        let deposition = self.draw_deposition(for_ms);
        self.describe_deposition(&deposition);
        let minority = minority_of(&deposition);
        let majority = self.majority_of(&deposition);

        let leader = self.nodes[deposition.leader].name.clone();
        let lag_ms = self.plan.network.scale_ms(HEALING_LAG_MS);
        for outbound in links_between(&self.hosts(&minority), &self.hosts(&majority)) {
            let heals_first = (outbound.from == leader) == course.leader_heals_first;
            let healing_begins_ms = if heals_first { now_ms + for_ms } else { now_ms + for_ms + lag_ms };
            let first = if course.first == Direction::FromLeader { outbound } else { outbound.reversed() };
            let healed_ms = healing_begins_ms + self.rng.below(course.healing_ms);
            // The hold takes effect when the cuts end.
            let release = self.hold_links(vec![first.clone()]);
            self.revert_at(healed_ms, release);

            let until_ms = healed_ms - course.retransmitted_ms;
            self.schedule(now_ms + course.one_way_ms, FollowUp::Cut { link: first.reversed(), until_ms });
            self.cut_until(first, until_ms);
        }
        if course.compacts {
            let at_ms = now_ms + for_ms.saturating_sub(COMPACTION_AHEAD_MS);
            for &node in &majority {
                self.schedule(at_ms, FollowUp::Command(Command::Snapshot { node }));
            }
        }

        // The outside checker doesn't know the prober's calls.
        if !self.plan.only_races() {
            let nodes = [minority, majority].concat();
            let cut = Duration::from_millis(for_ms);
            let healing = Duration::from_millis(lag_ms + course.healing_ms);
            let calls = deposition::outwait_partition(self.recorder.clone(), self.plan.seed, nodes, cut, healing);
            self.spawn_observer("prober", calls);
        }
        Revert::Nothing
    }

    /// Cuts a link in its own direction, and schedules its repair.
    pub(super) fn cut_until(&mut self, link: Link, until_ms: u64) {
        let revert = self.cut_links(vec![link]);
        self.revert_at(until_ms, revert);
    }

    /// Draws the followers that stay with the leader.
    fn draw_deposition(&mut self, for_ms: u64) -> Deposition {
        let leader = self.resolve(Target::Leader);
        let mut companions = self.members_except(leader);
        self.rng.shuffle(&mut companions);
        companions.truncate(companions.len() / 2 - 1);

        let mark = if companions.is_empty() { &marks::DEPOSED_ALONE } else { &marks::DEPOSED_WITH_VOTER };
        Deposition { leader, companions, stall_ms: 0, replicates_joint: false, for_ms, mark }
    }

    fn describe_deposition(&self, deposition: &Deposition) {
        let minority = minority_of(deposition);
        let cut_off = self.list_names(&minority, &[]);
        let rest = self.list_names(&self.majority_of(deposition), &[]);
        self.set_fault_description(
            &minority,
            format!("the leader's side ({cut_off}) is cut off from its peers ({rest})"),
        );
    }

    /// Schedules the cut that the operator's command has timed, if there is one.
    pub(super) fn depose_on_request(&mut self, now_ms: u64) {
        let Some(deposition) = self.recorder.data().deposition.take() else { return };
        self.recorder.confirm_fault("leader-deposed-growing", None);
        self.begin_fault("leader-deposed-growing", now_ms, deposition.for_ms);
        self.describe_deposition(&deposition);
        if deposition.stall_ms == 0 {
            self.schedule(now_ms, FollowUp::Depose(deposition));
        } else {
            self.depose_at_joint_configuration(deposition, now_ms);
        }
    }

    /// Times a deposition so that the leader sends the joint configuration of a promotion, but can't commit it. Stalled
    /// disks and fixed latencies make the moment of that message predictable.
    fn depose_at_joint_configuration(&mut self, deposition: Deposition, now_ms: u64) {
        let synced_ms = now_ms + deposition.stall_ms;
        for node_index in self.majority_of(&deposition) {
            self.nodes[node_index].delays.hang_disk_until(synced_ms * NS_PER_MS);
            let leader = self.nodes[deposition.leader].name.as_str();
            self.sim.set_link_latency(leader, self.nodes[node_index].name.as_str(), Duration::from_millis(HOP_MS));
        }

        // The distance to the joining nodes must not shift the hops that are counted below.
        for companion in self.hosts(&deposition.companions) {
            let leader = self.nodes[deposition.leader].name.as_str();
            self.sim.set_link_latency(leader, companion.as_str(), Duration::ZERO);
        }

        // Four hops follow the sync: its acknowledgement, the heartbeat that asks which voters answer, their response,
        // and the joint configuration.
        if deposition.replicates_joint {
            // The fifth hop, which acknowledges the joint configuration, must not arrive.
            self.schedule(synced_ms + 5 * HOP_MS, FollowUp::Depose(deposition));
        } else {
            self.schedule(synced_ms + 4 * HOP_MS - 1, FollowUp::MuteLeader(deposition));
        }
    }

    /// Cuts the links from the leader to the majority. The opposite direction follows when the last responses have
    /// arrived.
    pub(super) fn mute_leader(&mut self, deposition: Deposition, now_ms: u64) {
        let majority = self.hosts(&self.majority_of(&deposition));
        let revert = self.cut_links(links_between(&self.hosts(&[deposition.leader]), &majority));
        self.revert_at(now_ms + deposition.for_ms, revert);
        self.schedule(now_ms + ACKNOWLEDGED_MS, FollowUp::Depose(deposition));
    }

    /// Returns the members that a deposition separates from the leader.
    fn majority_of(&self, deposition: &Deposition) -> Vec<usize> {
        let mut majority = self.members_except(deposition.leader);
        majority.retain(|node_index| !deposition.companions.contains(node_index));
        majority
    }

    /// Makes the cut of a scheduled deposition, and schedules its repair.
    pub(super) fn depose(&mut self, deposition: Deposition, now_ms: u64) {
        // Any fixed latencies that timed this cut are no longer needed.
        self.set_added_delay_of(deposition.leader, Duration::ZERO);
        self.apply_active_settings(now_ms);

        let until_ms = now_ms + deposition.for_ms;
        let revert = self.cut_for_deposition(deposition);
        self.revert_at(until_ms, revert);
    }

    /// Cuts the links between both sides, and tells the prober.
    fn cut_for_deposition(&mut self, mut deposition: Deposition) -> Revert {
        // The read replicas stay with the deposed leader, which must not take them for a quorum.
        deposition.companions.extend(self.plan.read_replica_indexes());
        let minority = minority_of(&deposition);
        let majority = self.majority_of(&deposition);
        let cut_off = self.hosts(&minority);
        let rest = self.hosts(&majority);
        self.recorder.line("faults", "split", format!("{} from {}", cut_off.join(", "), rest.join(", ")));

        let term = self.recorder.data().observations.get(&deposition.leader).map_or(0, |seen| seen.status.term);
        let partition = Partition { deposition, majority, began_ns: self.recorder.now_ns(), term };
        let partitions = self.partitions.as_ref().expect("a plan with a deposition has a prober");
        let sent = partitions.send(partition);
        assert!(sent.is_ok(), "the prober runs as long as the cluster");

        self.cut_both_ways(&links_between(&cut_off, &rest))
    }

    /// Holds back the messages of some random nodes. The nodes begin a quarter of `for_ms` apart, in random order, and
    /// each is clogged for between half and twice `for_ms`.
    pub(super) fn swizzle(&mut self, for_ms: u64, now_ms: u64) -> Revert {
        let mut clogged = Vec::new();
        for node_index in self.members_and_read_replicas() {
            if self.rng.percent(SWIZZLED_PERCENT) {
                clogged.push(node_index);
            }
        }
        if clogged.is_empty() {
            self.skip_current_fault("no node was drawn");
        }

        self.rng.shuffle(&mut clogged);
        for (node_index, turn) in clogged.into_iter().zip(0..) {
            let clogged_ms = self.rng.range(for_ms / 2, for_ms * 2 + 1);
            self.schedule(now_ms + turn * for_ms / 4, FollowUp::Clog { node_index, for_ms: clogged_ms });
        }
        Revert::Nothing
    }

    /// Holds back all messages to and from a node until `until_ms`.
    pub(super) fn clog(&mut self, node_index: usize, until_ms: u64) {
        let revert = self.hold_links(self.all_links_of(node_index));
        self.revert_at(until_ms, revert);
    }

    /// Holds back the messages between two nodes, which arrive when the fault ends.
    pub(super) fn hold(&mut self, a: Target, b: Target) -> Revert {
        let link = self.resolve_link(a, b);
        self.hold_links(vec![link])
    }

    pub(super) fn slow_link(&mut self, a: Target, b: Target, ms: u64) -> Revert {
        let link = self.resolve_link(a, b);
        Revert::Setting(Setting::SlowLink { link, ms })
    }

    pub(super) fn lose_messages(&mut self, a: Target, b: Target, permille: u64) -> Revert {
        let link = self.resolve_link(a, b);
        Revert::Setting(Setting::Loss { link, permille })
    }

    fn resolve_link(&mut self, a: Target, b: Target) -> Link {
        Link { from: self.host_of(a), to: self.host_of(b) }
    }

    pub(super) fn hosts(&self, node_indexes: &[usize]) -> Vec<String> {
        node_indexes.iter().map(|node_index| self.nodes[*node_index].name.clone()).collect()
    }

    /// Returns the indexes of all members but one.
    pub(super) fn members_except(&self, node_index: usize) -> Vec<usize> {
        self.members.borrow().iter().copied().filter(|member| *member != node_index).collect()
    }

    /// Returns the links from a node to its peers and to its callers.
    pub(super) fn all_links_of(&self, node_index: usize) -> Vec<Link> {
        let own = &self.nodes[node_index].name;
        let peers = self.nodes.iter().map(|node| &node.name).filter(|name| *name != own);
        peers.chain(&self.callers).map(|other| Link::new(own, other)).collect()
    }

    pub(super) fn cut_both_ways(&mut self, links: &[Link]) -> Revert {
        let mut both_ways = links.to_vec();
        both_ways.extend(links.iter().map(Link::reversed));
        self.cut_links(both_ways)
    }

    /// Cuts each link in its own direction only. Ignores a link from a host to itself.
    fn cut_links(&mut self, mut links: Vec<Link>) -> Revert {
        links.retain(|link| link.from != link.to);
        if links.is_empty() {
            self.skip_current_fault("the cluster had no such link");
        }
        for link in &links {
            self.links.cut(link);
        }
        Revert::RepairLinks(links)
    }

    pub(super) fn hold_links(&mut self, links: Vec<Link>) -> Revert {
        for link in &links {
            self.links.hold(link);
        }
        Revert::ReleaseLinks(links)
    }
}

fn has_majority(side: &[usize], voters: &[usize]) -> bool {
    let voters_count = side.iter().filter(|node_index| voters.contains(node_index)).count();
    voters_count * 2 > voters.len()
}

/// Returns the leader of a deposition, and its companions.
fn minority_of(deposition: &Deposition) -> Vec<usize> {
    let mut minority = vec![deposition.leader];
    minority.extend(&deposition.companions);
    minority
}

/// Returns the links from each of the senders to each of the receivers.
fn links_between(senders: &[String], receivers: &[String]) -> Vec<Link> {
    let mut links = Vec::new();
    for from in senders {
        for to in receivers {
            links.push(Link::new(from, to));
        }
    }
    links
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
