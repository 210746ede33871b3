//! Adds sequences of faults to a random plan. Independent faults would seldom meet in the right order.

use crate::{
    plan::{
        Direction, Engine, Fault, GradualPartition, InitStage, InterruptedInit, Kind, Place, Plan, STEPS, Step,
        Survival, Target,
    },
    random::Rng,
};

/// A sequence among other faults begins after the early deposition, which needs a healthy cluster.
const EARLIEST_AT_MS: u64 = 2_500;

/// The longest duration of a sequence on `metro`.
const SEQUENCE_MS: u64 = 5_500;

/// The time in which the clients open their connections, before a partition at the beginning of the load.
const WARM_UP_MS: u64 = 200;

/// The time in which the nodes reconnect after that partition, before the other faults begin.
const RECOVERY_MS: u64 = 1_000;

/// How long a node is down before it needs a snapshot.
const DOWN_FOR_SNAPSHOT_MS: u64 = 3_000;

/// With more entries behind a snapshot, a node that was away for seconds would catch up from the log.
const RETENTION_ENTRIES_MAX: u64 = 10;

impl Plan {
    /// Interrupts the creation of the cluster, in two thirds of the seeds.
    pub(super) fn add_interrupted_init(&mut self) {
        let mut rng = Rng::new(self.seed, "interrupted init");
        if !rng.percent(66) {
            return;
        }
        let stage = *rng.pick(&[InitStage::Named, InitStage::Campaigning, InitStage::Elected]);
        let all_nodes_mask = (1 << self.nodes) - 1;
        let power_off = if rng.percent(60) { rng.range(1, all_nodes_mask) as u32 } else { 0 };
        let cancels = power_off == 0 || rng.percent(50);
        self.interrupted_init = Some(InterruptedInit { stage, cancels, power_off });
    }

    /// Adds sequences that overlap the plan's other faults, in some seeds.
    pub(super) fn add_overlapping_sequences(&mut self) {
        let mut rng = Rng::new(self.seed, "sequences");
        let latest_at_ms = self.duration_ms - SEQUENCE_MS;
        if rng.percent(25) {
            let at_ms = rng.range(EARLIEST_AT_MS, latest_at_ms);
            let for_ms = rng.range(1_500, 3_500);
            self.add_gradual_partition(at_ms, for_ms, draw_gradual_partition(&mut rng), &mut rng);
        }

        // RocksDB's files are real, so a simulated power failure loses nothing of them.
        let purges_soon = self.tuning.log_retention_entries <= RETENTION_ENTRIES_MAX;
        if self.engine == Engine::Memory && purges_soon && rng.percent(45) {
            let at_ms = rng.range(EARLIEST_AT_MS, latest_at_ms);
            self.add_power_failure_after_snapshot(at_ms, &mut rng);
        }
    }

    /// Rolls a voter's disk back, in some seeds whose members stay. Either that voter is the leader, or the leader is
    /// killed just before, so that no leader remembers what the voter has acknowledged.
    pub(super) fn add_rollback(&mut self) {
        let mut rng = Rng::new(self.seed, "rollback");
        if self.engine != Engine::Memory || self.changes_members_from_ms.is_some() || !rng.percent(25) {
            return;
        }
        // The voters poll each other every second. The shortest load leaves time for the replacement.
        let at_ms = rng.range(500, 2_000);
        let for_ms = rng.range(2_200, 3_500);
        let node = super::draw_target(self.nodes, &mut rng);
        self.insert_fault(Fault { at_ms, for_ms, kind: Kind::DiskRolledBack { node } });
        if node != Target::Leader {
            let kind = Kind::Kill { node: Target::Leader };
            self.insert_fault(Fault { at_ms: at_ms + for_ms - 10, for_ms: rng.range(50, 1_500), kind });
        }
    }

    /// Begins the load with a gradual partition, and postpones everything else. Among other faults, few calls would
    /// still be waiting when the partition heals.
    pub(super) fn prepend_gradual_partition(&mut self) {
        let mut rng = Rng::new(self.seed, "first partition");
        // Only with five nodes can a follower stay with the deposed leader.
        let percent = if self.nodes == 5 { 100 } else { 60 };
        // Behind a relay, "nothing was done" can't be checked.
        if self.needs_relay() || !rng.percent(percent) {
            return;
        }

        // The nodes must give up their stalled connections, or these would delay the healing.
        let timings = self.network.setting().timings();
        let reconnected_ms = (timings.election_max + timings.progress_timeout).as_millis() as u64;
        let for_ms = reconnected_ms + rng.range(400, 900);
        let course = draw_gradual_partition(&mut rng);

        let delay_ms = WARM_UP_MS + for_ms + course.healing_ms + self.network.scale_ms(RECOVERY_MS);
        self.duration_ms += delay_ms;
        self.changes_members_from_ms = self.changes_members_from_ms.map(|from_ms| from_ms + delay_ms);
        for fault in &mut self.faults {
            fault.at_ms += delay_ms;
        }
        self.add_gradual_partition(WARM_UP_MS, for_ms, course, &mut rng);
    }

    /// Adds a gradual partition. In some, a slow disk and a slow link delay the new leader's first commit.
    fn add_gradual_partition(&mut self, at_ms: u64, for_ms: u64, course: GradualPartition, rng: &mut Rng) {
        self.insert_fault(Fault { at_ms, for_ms, kind: Kind::GradualPartition(course) });
        if rng.percent(25) {
            let slow_disk = Kind::SlowDisk { node: Target::Follower(0), ms: 50 };
            let slow_link = Kind::SlowLink { a: Target::Follower(0), b: Target::Follower(1), ms: 100 };
            self.insert_fault(Fault { at_ms, for_ms: 1_500, kind: slow_disk });
            self.insert_fault(Fault { at_ms, for_ms: 1_500, kind: slow_link });
        }
    }

    /// Makes a voter install a snapshot, and cuts its power afterwards. In half of the cases, the power also fails at
    /// one step of receiving or installing the snapshot.
    fn add_power_failure_after_snapshot(&mut self, at_ms: u64, rng: &mut Rng) {
        let node_index = rng.below(self.nodes as u64) as usize;
        let node = Target::Node(node_index);
        self.force_snapshot_install(node_index, at_ms);

        let up_at_ms = at_ms + DOWN_FOR_SNAPSHOT_MS;
        if rng.percent(50) {
            let snapshot_steps = Vec::from_iter(STEPS.iter().copied().filter(|(_, place)| *place != Place::Log));
            let (act, place) = *rng.pick(&snapshot_steps);
            let step = Step { act, place, skip: rng.below(2), before: rng.percent(50) };
            let survival = *rng.pick(&[Survival::Nothing, Survival::Some]);
            self.insert_fault(Fault { at_ms: up_at_ms, for_ms: 100, kind: Kind::CrashAtStep { node, step, survival } });
        }
        let off_at_ms = up_at_ms + rng.range(700, 2_000);
        self.insert_fault(Fault { at_ms: off_at_ms, for_ms: 100, kind: Kind::PowerOff { node } });
    }

    /// Keeps a node down until a follower that has purged its log leads. The node then needs a snapshot.
    pub(super) fn force_snapshot_install(&mut self, node_index: usize, at_ms: u64) {
        self.tuning.absent_voter_log_bytes = 0;
        let kind = Kind::PowerOff { node: Target::Node(node_index) };
        self.insert_fault(Fault { at_ms, for_ms: DOWN_FOR_SNAPSHOT_MS, kind });

        let purge_at_ms = at_ms + DOWN_FOR_SNAPSHOT_MS * 2 / 3;
        for follower in 0..self.nodes - 1 {
            let kind = Kind::Snapshot { node: Target::Follower(follower) };
            self.insert_fault(Fault { at_ms: purge_at_ms, for_ms: 100, kind });
        }
        self.insert_fault(Fault { at_ms: purge_at_ms, for_ms: 100, kind: Kind::MoveLeader });
    }
}

pub(super) fn draw_gradual_partition(rng: &mut Rng) -> GradualPartition {
    GradualPartition {
        // If the acknowledgements are lost first, the next leader commits entries that the old leader can't.
        first: if rng.percent(90) { Direction::ToLeader } else { Direction::FromLeader },
        one_way_ms: rng.range(50, 400),
        compacts: rng.percent(85),
        healing_ms: *rng.pick(&[1, 300, 700]),
        leader_heals_first: rng.percent(85),
        retransmitted_ms: if rng.percent(90) { 500 } else { 0 },
    }
}
