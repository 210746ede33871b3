//! Adds a liveness phase to a random plan, with faults that begin at the end of the load and therefore last.
//!
//! Faults that happen to be active at that time last too. But they seldom strike the leader, which is the only node of
//! a minority that can stop a majority.

use crate::{
    plan::{Fault, Kind, Plan, Target, topologies},
    random::Rng,
};

/// The faults that a node of the minority may suffer permanently.
const NODE_FAULTS: &[&str] = &[
    "kill",
    "pause",
    "disk-hangs",
    "slow-disk",
    "slow-node",
    "slow-apply",
    "slow-flush",
    "clock-offset",
    "one-way-connections",
];

/// The share of the suitable plans that get a liveness phase.
const PLANS_PERCENT: u64 = 75;

/// The time for the first steps of a situation, which is added to the load.
const PREPARATION_MS: u64 = 2_000;

impl Plan {
    /// Adds a liveness phase to most plans in which no operator changes the members arbitrarily.
    pub(super) fn add_liveness_phase(&mut self) {
        let mut rng = Rng::new(self.seed, "liveness");
        if self.changes_members_from_ms.is_some() || !rng.percent(PLANS_PERCENT) {
            return;
        }
        self.duration_ms += PREPARATION_MS;

        let has_grown = self.faults.iter().any(|fault| fault.kind.grows());
        let voters_count = if has_grown { self.nodes + 2 } else { self.nodes };
        let mut minority = vec![Target::Leader];
        if voters_count == 5 {
            minority.push(Target::Follower(rng.below(4) as usize));
        }

        match (voters_count, rng.below(10)) {
            (5, 0..2) => self.add_leader_without_quorum(),
            (5, 2..4) => self.add_wrong_clocks(&mut rng),
            (3, 0..2) => self.add_slow_catch_up(&mut rng),
            (_, 4) => topologies::cut_at_random(self, voters_count, &mut rng),
            (_, 5) => {
                self.add_lasting(Kind::SlowApply { node: Target::Leader, ms: 3_600_000 });
                self.stays_faulty = Some(minority);
            }
            (_, 6) => {
                self.add_lasting(Kind::draw("slow-syncs", voters_count, &mut rng));
                self.add_lasting(Kind::Kill { node: Target::Leader });
                self.stays_faulty = Some(minority);
            }
            _ => self.add_faulty_minority(minority, &mut rng),
        }
        for (slowness, percent) in [("slow-syncs", 15), ("low-bandwidth", 10)] {
            if rng.percent(percent) {
                self.add_lasting(Kind::draw(slowness, voters_count, &mut rng));
            }
        }
    }

    /// Adds a fault in the last millisecond of the load, so that it lasts throughout the liveness phase.
    pub(in crate::plan) fn add_lasting(&mut self, kind: Kind) {
        self.insert_fault(Fault { at_ms: self.duration_ms - 1, for_ms: 2, kind });
    }

    /// Gives each node of the minority one or two random faults.
    fn add_faulty_minority(&mut self, minority: Vec<Target>, rng: &mut Rng) {
        for &node in &minority {
            for _ in 0..rng.range(1, 2) {
                let name = *rng.pick(NODE_FAULTS);
                self.add_lasting(Kind::draw_at(name, node, self.nodes, rng));
            }
        }
        self.stays_faulty = Some(minority);
    }

    /// Leaves the leader of five voters with one follower, which the majority needs.
    fn add_leader_without_quorum(&mut self) {
        self.add_lasting(Kind::Kill { node: Target::Follower(0) });
        for follower in [1, 2] {
            self.add_lasting(Kind::Partial { a: Target::Leader, b: Target::Follower(follower) });
        }
        self.stays_faulty = Some(vec![Target::Leader, Target::Follower(0)]);
    }

    /// Restarts two of five voters with wrong clocks, and transfers the leadership to one of them. Each looks like the
    /// other's best successor, because they reach only one further voter, over slow links.
    fn add_wrong_clocks(&mut self, rng: &mut Rng) {
        let pair = vec![Target::Node(0), Target::Node(1)];
        let restart_ms = self.duration_ms - PREPARATION_MS;
        let ms = *rng.pick(&[-30_000, 30_000]);
        for &node in &pair {
            self.insert_fault(Fault { at_ms: restart_ms, for_ms: 0, kind: Kind::ClockJump { node, ms } });
            self.insert_fault(Fault { at_ms: restart_ms, for_ms: 50, kind: Kind::Kill { node } });
        }

        // The two nodes first need the time to compare their clocks with all others.
        let at_ms = restart_ms + 500;
        self.insert_fault(Fault { at_ms, for_ms: PREPARATION_MS, kind: Kind::Partition { first: 0b111 } });
        for &node in &pair {
            let kind = Kind::SlowLink { a: node, b: Target::Node(2), ms: 200 };
            self.insert_fault(Fault { at_ms, for_ms: PREPARATION_MS, kind });
        }
        self.add_lasting(Kind::MoveLeader);
        self.stays_faulty = Some(pair);
    }

    /// Makes the majority depend on a follower that must first copy large entries over a slow link.
    fn add_slow_catch_up(&mut self, rng: &mut Rng) {
        // With a purged log, the follower receives a snapshot instead.
        if rng.percent(75) {
            self.tuning.snapshot_after_log_bytes = 64 << 20;
        }
        let kind = Kind::FallsBehind { node: Target::Node(2), mebibytes: 4 };
        self.insert_fault(Fault { at_ms: self.duration_ms - PREPARATION_MS, for_ms: PREPARATION_MS, kind });
        self.add_lasting(Kind::draw("low-bandwidth", self.nodes, rng));
        self.add_lasting(Kind::Kill { node: Target::Node(1) });
        self.stays_faulty = Some(vec![Target::Node(1)]);
    }
}
