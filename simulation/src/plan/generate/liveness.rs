//! Adds a liveness phase to a random plan: draws the healthy majority, and the faults that last outside of it.
//!
//! ```text
//!     load ─┬─ rounds of long faults of any voters ─┬─ a long fault within the majority ─┬─ liveness phase
//!           └─ in most plans                        └─ in some plans                     ├─ the majority is repaired
//!                                                                                        └─ the minority's faults last
//! ```
//!
//! Faults that happen to be active outside the majority at the end of the load last too.

use crate::{
    plan::{Fault, KINDS, Kind, Network, Plan, Target},
    random::Rng,
};

/// The faults that affect one node, or one of its links, for as long as they last.
const CONTINUOUS_FAULTS: &[&str] = &[
    "kill",
    "pause",
    "disk-hangs",
    "disk-full",
    "slow-disk",
    "slow-node",
    "slow-apply",
    "slow-flush",
    "slow-uplink",
    "clock-offset",
    "one-way-connections",
    "no-new-connections",
    "large-messages-lost",
    "falls-behind",
    "one-way",
    "partial",
    "slow-link",
    "loss",
];

/// The share of the suitable plans that get a liveness phase.
const PLANS_PERCENT: u64 = 90;

/// The time that is added to the load before the phase, in which the last short faults end.
const SETTLING_MS: u64 = 1_000;

impl Plan {
    /// Adds a liveness phase to most plans in which no operator changes the members arbitrarily.
    pub(super) fn add_liveness_phase(&mut self) {
        let mut rng = Rng::new(self.seed, "liveness");
        if self.changes_members_from_ms.is_some() || !rng.percent(PLANS_PERCENT) {
            return;
        }
        self.duration_ms += SETTLING_MS;
        self.quiet_from_ms = Some(self.duration_ms);

        let has_grown = self.faults.iter().any(|fault| fault.kind.grows());
        let voters_count = if has_grown { self.nodes + 2 } else { self.nodes };
        let mut voters = Vec::from_iter((0..voters_count - 1).map(Target::Follower));
        rng.shuffle(&mut voters);
        // The first voters are the minority. Half of the minorities have the leader.
        voters.insert(if rng.percent(50) { 0 } else { voters.len() }, Target::Leader);
        if rng.percent(70) {
            self.add_long_faults(&voters, &mut rng);
        }

        // The leader may change while the majority has its own faults, so the voters are then drawn by their names.
        let minority_fails_at_ms = self.duration_ms - 1;
        if !has_grown && rng.percent(50) {
            voters = Vec::from_iter((0..voters_count).map(Target::Node));
            rng.shuffle(&mut voters);
            let for_ms = self.draw_long_duration_ms(&mut rng);
            let node = *rng.pick(&voters[voters_count / 2..]);
            let kind = self.draw_continuous_fault(node, voters_count, &mut rng);
            self.insert_fault(Fault { at_ms: self.duration_ms + SETTLING_MS, for_ms, kind });
            self.duration_ms += SETTLING_MS + for_ms;
        }

        let minority = voters[..voters_count / 2].to_vec();
        for &node in &minority {
            for _ in 0..rng.range(1, 2) {
                let kind = self.draw_continuous_fault(node, voters_count, &mut rng);
                let for_ms = self.duration_ms + 1 - minority_fails_at_ms;
                self.insert_fault(Fault { at_ms: minority_fails_at_ms, for_ms, kind });
            }
        }
        if rng.percent(30) {
            self.cut_random_links(&minority, &voters, &mut rng);
        }
        for (slowness, percent) in [("slow-syncs", 30), ("low-bandwidth", 20)] {
            if rng.percent(percent) {
                self.add_lasting(Kind::draw(slowness, voters_count, &mut rng));
            }
        }
        self.stays_faulty = Some(minority);
    }

    /// Adds a fault in the last millisecond of the load, so that it lasts throughout the liveness phase.
    pub(in crate::plan) fn add_lasting(&mut self, kind: Kind) {
        self.insert_fault(Fault { at_ms: self.duration_ms - 1, for_ms: 2, kind });
    }

    /// Extends the load by rounds of long faults of any voters. Some plans repeat the same round.
    fn add_long_faults(&mut self, voters: &[Target], rng: &mut Rng) {
        let rounds_count = if self.network == Network::Metro { rng.range(1, 4) } else { 1 };
        let repeats = rng.percent(35);

        let mut kinds = Vec::new();
        for round in 0..rounds_count {
            if round == 0 || !repeats {
                kinds = self.draw_round(voters, rng);
            }
            let begin_ms = self.duration_ms + rng.range(500, 4_000);
            let end_ms = begin_ms + self.draw_long_duration_ms(rng);
            for kind in kinds.iter().cloned() {
                let at_ms = begin_ms + rng.pick(&[0, 0, 2_000]);
                self.insert_fault(Fault { at_ms, for_ms: end_ms - at_ms, kind });
            }
            self.duration_ms = end_ms;
        }
    }

    /// Draws a duration that exceeds the nodes' election and stall timeouts.
    fn draw_long_duration_ms(&self, rng: &mut Rng) -> u64 {
        let timings = self.network.setting().timings();
        let timeout_ms = (timings.disk_hang() + timings.election_max).as_millis() as u64;
        rng.range(timeout_ms, timeout_ms + 10_000)
    }

    /// Draws the simultaneous faults of one round. The first mostly strikes the leader.
    fn draw_round(&self, voters: &[Target], rng: &mut Rng) -> Vec<Kind> {
        let mut kinds = Vec::new();
        for index in 0..rng.range(1, voters.len() as u64 - 1) {
            let node = if index == 0 && rng.percent(70) { Target::Leader } else { *rng.pick(voters) };
            kinds.push(self.draw_continuous_fault(node, voters.len(), rng));
        }
        if rng.percent(15) {
            kinds.push(Kind::draw("slow-syncs", voters.len(), rng));
        }
        kinds
    }

    /// Draws one of [`CONTINUOUS_FAULTS`]. Faults of single messages are drawn only if the plan has a relay anyway.
    pub(super) fn draw_continuous_fault(&self, node: Target, voters_count: usize, rng: &mut Rng) -> Kind {
        let needs_relay = |name: &str| KINDS.iter().any(|kind| kind.name == name && kind.needs_relay);
        let mut names = CONTINUOUS_FAULTS.to_vec();
        names.retain(|name| self.needs_relay() || !needs_relay(name));
        let name = *rng.pick(&names);
        Kind::draw_at(name, node, voters_count, rng)
    }

    /// Cuts each link of the minority with a probability of one half, mostly in both directions.
    fn cut_random_links(&mut self, minority: &[Target], voters: &[Target], rng: &mut Rng) {
        for (position, &node) in minority.iter().enumerate() {
            for &peer in &voters[position + 1..] {
                match rng.below(8) {
                    0 => self.add_lasting(Kind::OneWay { from: node, to: peer }),
                    1 => self.add_lasting(Kind::OneWay { from: peer, to: node }),
                    2 | 3 => self.add_lasting(Kind::Partial { a: node, b: peer }),
                    _ => {}
                }
            }
        }
    }
}
