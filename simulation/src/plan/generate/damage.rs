//! Adds permanent damage to the log or the state of one node to a random plan.

use crate::{
    plan::{Engine, Fault, Kind, Place, Plan, STEPS, Step, Survival, Target},
    random::Rng,
};

impl Plan {
    /// Adds one kind of damage to some of the plans that neither replace a node nor corrupt other data.
    pub(super) fn add_damage(&mut self) {
        if self.faults.iter().any(|fault| fault.kind.may_replace_node() || fault.kind.may_corrupt_snapshot()) {
            return;
        }
        let mut rng = Rng::new(self.seed, "damage");
        let at_ms = rng.range(2_500, self.duration_ms - 4_000);
        match rng.below(100) {
            0..15 => {
                let kind = Kind::draw("log-end-lost", self.nodes, &mut rng);
                self.insert_fault(Fault { at_ms, for_ms: 100, kind });
            }
            15..35 if self.engine == Engine::Memory => self.add_state_damage(at_ms, &mut rng),
            _ => {}
        }
    }

    /// Damages a voter's state. In half of the cases, the power also fails at one step of the repair.
    fn add_state_damage(&mut self, at_ms: u64, rng: &mut Rng) {
        let node = Target::Node(rng.below(self.nodes as u64) as usize);
        // A snapshot flushes the state, so that there is a value to damage.
        self.insert_fault(Fault { at_ms: at_ms - 1_000, for_ms: 100, kind: Kind::Snapshot { node } });
        let kind = Kind::draw_at("state-damaged", node, self.nodes, rng);
        self.insert_fault(Fault { at_ms, for_ms: rng.range(10, 2_000), kind });

        if rng.percent(50) {
            let repair_steps = Vec::from_iter(STEPS.iter().copied().filter(|(_, place)| *place != Place::Log));
            let (act, place) = *rng.pick(&repair_steps);
            let step = Step { act, place, skip: rng.below(2), before: rng.percent(50) };
            let survival = *rng.pick(&[Survival::Nothing, Survival::Some]);
            self.insert_fault(Fault { at_ms, for_ms: 100, kind: Kind::CrashAtStep { node, step, survival } });
        }
    }
}
