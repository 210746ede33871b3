//! Adds damaged files and wrong digests to a random plan.
//!
//! The file, the kind of damage and the node's condition are drawn independently. Lasting damage strikes only the
//! *victims*, which are a minority of the voters.

use crate::{
    plan::{Condition, Damage, DamageKind, DataFile, Fault, Kind, Plan, Target},
    random::Rng,
};

/// A file that is listed more than once is drawn more often, because its damage has more possible outcomes.
const FILES: &[DataFile] = &[
    DataFile::NewestSegment,
    DataFile::NewestSegment,
    DataFile::NewestSegment,
    DataFile::OlderSegment,
    DataFile::OlderSegment,
    DataFile::OlderSegment,
    DataFile::SpareSegment,
    DataFile::Anchor,
    DataFile::Anchor,
    DataFile::Identity,
    DataFile::Current,
    DataFile::StateTable,
    DataFile::StateTable,
    DataFile::SharedTable,
    DataFile::SharedTable,
    DataFile::SharedTable,
    DataFile::SnapshotTable,
    DataFile::SnapshotManifest,
    DataFile::RepairRecord,
];

const DAMAGE_KINDS: &[DamageKind] = &[
    DamageKind::FlippedBit,
    DamageKind::FlippedBit,
    DamageKind::OverwrittenBlock,
    DamageKind::Truncated,
    DamageKind::Deleted,
    DamageKind::UnreadableBlock,
    DamageKind::FailingReads,
    DamageKind::WrongReads,
];

/// The faults that may strike any node during or after the damage, so that they meet a repair in progress.
const COMPANION_FAULTS: &[&str] = &["kill", "power-off", "crash-at-step", "disk-hangs", "wrong-digest", "wrong-digest"];

/// The first damage comes after the nodes have written some data.
const EARLIEST_AT_MS: u64 = 2_500;

/// A snapshot is requested this long before some damage, so that the node has each kind of file.
const SNAPSHOT_AHEAD_MS: u64 = 600;

impl Plan {
    /// Adds damaged files to most plans: in some a single one, and in others one every second. In some, the same
    /// damage comes again and again.
    pub(super) fn add_damage(&mut self) {
        let mut rng = Rng::new(self.seed, "damage");
        if !rng.percent(65) {
            return;
        }
        let mut voters = Vec::from_iter((0..self.nodes).map(Target::Node));
        rng.shuffle(&mut voters);
        let victims = &voters[..self.nodes / 2];

        let repeated = rng.percent(30).then(|| draw_damage(victims[0], &mut rng));
        let period_ms = self.duration_ms - EARLIEST_AT_MS - 1_000;
        let count = if repeated.is_some() { 4 } else { rng.range(1, period_ms / 1_000) };
        let interval_ms = period_ms / count;
        for turn in 0..count {
            let at_ms = EARLIEST_AT_MS + turn * interval_ms + rng.below(interval_ms / 2);
            let damage = repeated.unwrap_or_else(|| draw_damage(*rng.pick(victims), &mut rng));
            if rng.percent(70) {
                let kind = Kind::Snapshot { node: damage.node };
                self.insert_fault(Fault { at_ms: at_ms - SNAPSHOT_AHEAD_MS, for_ms: 100, kind });
            }

            let strikes_all = !damage.damage.is_lasting() && rng.percent(30);
            let targets = if strikes_all { &voters[..] } else { &[damage.node] };
            let for_ms = rng.range(300, 3_000);
            for &node in targets {
                self.insert_fault(Fault { at_ms, for_ms, kind: Kind::Damage(Damage { node, ..damage }) });
            }

            if rng.percent(40) {
                let node = if rng.percent(50) { damage.node } else { *rng.pick(&voters) };
                self.add_companion_fault(node, at_ms, &mut rng);
            }
        }
    }

    fn add_companion_fault(&mut self, node: Target, damage_at_ms: u64, rng: &mut Rng) {
        let name = *rng.pick(COMPANION_FAULTS);
        let kind = Kind::draw_at(name, node, self.nodes, rng);
        // A backup trusts the node that it reads from.
        if matches!(kind, Kind::WrongDigest { .. }) && self.takes_backups {
            return;
        }
        let at_ms = damage_at_ms - 200 + rng.below(1_000);
        self.insert_fault(Fault { at_ms, for_ms: super::draw_duration_ms(rng), kind });
    }
}

/// Draws damage to a file of `node`.
pub(super) fn draw_damage(node: Target, rng: &mut Rng) -> Damage {
    let file = *rng.pick(FILES);
    let damage = *rng.pick(DAMAGE_KINDS);
    let condition = *rng.pick(&[Condition::Running, Condition::Stopped, Condition::Crashed]);
    Damage { node, file, damage, condition }
}
