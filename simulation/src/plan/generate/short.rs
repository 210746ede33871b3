//! Draws a short plan: a few seconds of light load, with a few faults that strike the same nodes in quick succession.
//!
//! Most guards in a node matter only if a second fault arrives while the node is handling a first one. Faults at
//! independent times and nodes rarely meet like that. Here, each fault strikes one of two *victims*, and begins shortly
//! after an earlier fault has begun or ended.

use super::{draw_clients, draw_duration_ms, draw_older_nodes, draw_tuning};
use crate::{
    plan::{Description, Fault, KINDS, Kind, Plan, Target, Tuning, validate::last_step_ms},
    random::Rng,
};

/// The weights of the faults that long plans add by separate rules, and that have no weight in [`KINDS`].
const FURTHER_WEIGHTS: &[(&str, u64)] = &[
    // This fault has hundreds of variants.
    ("damage", 30),
    ("torn-log", 8),
    ("gradual-partition", 5),
    ("leader-deposed", 5),
    ("disk-rolled-back", 4),
    ("wrong-digest", 4),
    ("disk-low", 2),
];

/// No fault begins later than this, and the plan's clients stop here. Only the customers keep paying.
const BUSY_MS_MAX: u64 = 6_000;

/// The duration of the load while the faults are drawn. It is then shortened to fit them.
const DURATION_MS_MAX: u64 = 12_000;

impl Plan {
    /// Draws a short plan.
    pub(super) fn short(seed: u64) -> Plan {
        let mut rng = Rng::new(seed, "short plan");
        // With five voters, the cluster keeps its quorum through two faults.
        let nodes = if rng.percent(50) { 3 } else { 5 };
        let names = Vec::from_iter((0..rng.range(2, 4)).map(|_| draw_name(&mut rng)));
        let victims = draw_victims(nodes, &mut rng);

        let mut plan = Plan::quiet(seed, nodes, DURATION_MS_MAX);
        plan.tuning = draw_small_tuning(seed, &mut rng);
        if names.iter().any(|name| Kind::example(name).is_about_versions()) {
            plan.older = draw_older_nodes(nodes, &mut rng);
        }
        plan.add_light_load(names.contains(&"slow-cpu"), &mut rng);

        let mut moments_ms = vec![rng.range(200, 1_500)];
        for turn in 0..rng.range(3, 7) as usize {
            let name = names.get(turn).unwrap_or_else(|| rng.pick(&names));
            let at_ms = rng.pick(&moments_ms) + draw_delay_ms(&mut rng);
            let node = if rng.percent(20) { Target::Leader } else { *rng.pick(&[victims[0], victims[0], victims[1]]) };
            let kind = Kind::draw_at(name, node, nodes, &mut rng);
            let for_ms = draw_duration_ms(&mut rng);
            if at_ms <= BUSY_MS_MAX && plan.try_insert_fault(Fault { at_ms, for_ms, kind }) {
                moments_ms.extend([at_ms, at_ms + for_ms]);
            }
        }

        plan.end_after_faults(&mut rng);
        match rng.below(10) {
            0..4 => plan.keep_victims_faulty(&victims, &mut rng),
            4 | 5 if plan.allows_member_changes() => plan.changes_members_from_ms = Some(rng.below(500)),
            _ => {}
        }
        plan
    }

    /// Adds up to three clients, and each further workload in a few plans. A slow CPU needs heavy load to matter.
    fn add_light_load(&mut self, has_slow_cpu: bool, rng: &mut Rng) {
        self.clients = draw_clients(self.seed, rng);
        if !has_slow_cpu {
            self.clients.truncate(rng.range(1, 3) as usize);
            for client in &mut self.clients {
                client.think_ms = client.think_ms.clamp(20, 100);
                client.events_max = client.events_max.min(20);
            }
        }

        if rng.percent(25) {
            self.add_transactions();
            self.add_conditions();
            self.narrow_limits_of_holds();
        }
        if rng.percent(15) {
            self.add_pendings_quota();
        }
        if rng.percent(10) {
            self.add_interrupted_init();
        }
        if has_slow_cpu || rng.percent(10) {
            self.callers_sharing = rng.range(4, 12) as u32;
        }
        self.uses_names = self.older != 0 && rng.percent(50);
        self.administers = rng.percent(25);
        self.takes_backups = rng.percent(12);
        self.read_replicas = usize::from(rng.percent(10));
    }

    /// Adds a fault, unless the plan would then be invalid. Returns whether it was added.
    fn try_insert_fault(&mut self, fault: Fault) -> bool {
        let mut extended = self.clone();
        extended.insert_fault(fault);
        let is_valid = extended.validate().is_ok();
        if is_valid {
            *self = extended;
        }
        is_valid
    }

    /// Ends the load soon after the last fault, so that the nodes recover under load.
    fn end_after_faults(&mut self, rng: &mut Rng) {
        let end_of = |fault: &Fault| (fault.at_ms + fault.for_ms).max(last_step_ms(fault, self.nodes));
        let last_ms = self.faults.iter().map(end_of).max().unwrap_or(0);
        self.duration_ms = DURATION_MS_MAX.min(last_ms + rng.range(500, 1_500));
        self.quiet_from_ms = (self.duration_ms > BUSY_MS_MAX).then_some(BUSY_MS_MAX);
    }

    /// Adds a liveness phase, and gives each victim outside the majority a fault that lasts throughout that phase.
    fn keep_victims_faulty(&mut self, victims: &[Target], rng: &mut Rng) {
        let minority = &victims[..self.nodes / 2];
        for &node in minority {
            let at_ms = rng.below(self.duration_ms);
            let kind = self.draw_continuous_fault(node, self.nodes, rng);
            self.insert_fault(Fault { at_ms, for_ms: self.duration_ms + 1 - at_ms, kind });
        }
        self.stays_faulty = Some(minority.into());
    }
}

/// Draws the name of a kind of fault.
fn draw_name(rng: &mut Rng) -> &'static str {
    let weight_of = |kind: &Description| match FURTHER_WEIGHTS.iter().find(|(name, _)| *name == kind.name) {
        Some((_, weight)) => *weight,
        None => kind.weight,
    };
    rng.pick_weighted(KINDS, weight_of).name
}

/// Draws two different voters. In half of the plans, the first victim is `n1`, which is the first leader.
fn draw_victims(nodes: usize, rng: &mut Rng) -> [Target; 2] {
    let first = if rng.percent(50) { 0 } else { rng.range(1, nodes as u64 - 1) as usize };
    let second = (first + rng.range(1, nodes as u64 - 1) as usize) % nodes;
    [Target::Node(first), Target::Node(second)]
}

/// Draws sizes with which a light load causes new segments, flushes and snapshots within seconds.
fn draw_small_tuning(seed: u64, rng: &mut Rng) -> Tuning {
    Tuning {
        segment_bytes: *rng.pick(&[16 << 10, 32 << 10, 128 << 10]),
        snapshot_after_log_bytes: *rng.pick(&[16 << 10, 64 << 10, 512 << 10]),
        flush_events: *rng.pick(&[1, 20, 20, 300]),
        ..draw_tuning(seed, rng)
    }
}

/// Draws the time between two events, on the scale of a commit, a restart or an election.
fn draw_delay_ms(rng: &mut Rng) -> u64 {
    let limit_ms = *rng.pick(&[20, 300, 300, 2_000]);
    rng.below(limit_ms)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_short_plan_has_a_few_faults_of_a_few_kinds() {
        let mut faults_count = 0;
        for plan in (0..500).map(Plan::short) {
            let lasting_count = plan.stays_faulty.as_ref().map_or(0, Vec::len);
            let names = BTreeSet::from_iter(plan.faults.iter().map(|fault| fault.kind.name()));
            assert!(names.len() <= 4 + lasting_count, "{}: {names:?}", plan.seed);
            assert!(plan.duration_ms <= DURATION_MS_MAX, "{}", plan.seed);
            faults_count += plan.faults.len();
        }
        assert!((4 * 500..6 * 500).contains(&faults_count), "{faults_count}");
    }

    #[test]
    fn each_further_weight_is_for_a_fault_without_a_weight() {
        for (name, _) in FURTHER_WEIGHTS {
            assert!(KINDS.iter().any(|kind| kind.name == *name && kind.weight == 0), "{name}");
        }
    }
}
