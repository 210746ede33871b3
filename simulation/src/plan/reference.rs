//! Describes the fields of faults and the habits of clients, for `jangbu-sim list`.
//!
//! `validate.rs` enforces the same ranges that are shown here.

use super::{Habit, KINDS, Kind, STEPS, file};
use crate::random::Rng;

/// A field of a fault.
pub(super) struct Field {
    /// The name of the fault, or [`ANY`].
    kind: &'static str,
    name: &'static str,
    about: &'static str,
    pub(super) values: Values,
}

/// The values that a field may have.
#[derive(Clone, Copy)]
pub(super) enum Values {
    Node,
    /// A number from the first to the second.
    Between(i64, i64),
    /// A positive or negative number of at most this size.
    Signed(i64),
    /// One of [`STEPS`].
    Step,
    /// The text lists the values. The field's type or a rule in `validate.rs` enforces them.
    Other(&'static str),
}

/// Stands for each fault that has the field and no earlier row for it.
const ANY: &str = "";

const BOOLEAN: Values = Values::Other("true or false");
const PERCENT: Values = Values::Between(1, 100);
const DELAY_MS: Values = Values::Between(1, 10_000);
/// A delay that exceeds the duration of its fault blocks the work until the fault ends.
const STALL_MS: Values = Values::Between(1, 3_600_000);
/// A clock is wrong by at most a year.
const OFFSET_MS: Values = Values::Signed(365 * 86_400_000);
const TEARS: Values = Values::Other(r#""prefix", "hole", "cut-header", "garbage", "scattered" or "kill""#);
const FILES: Values = Values::Other(
    "\"newest-segment\", \"older-segment\", \"spare-segment\", \"anchor\", \"identity\", \"current\", \"state-table\", \
     \"shared-table\", \"snapshot-table\", \"snapshot-manifest\" or \"repair-record\"",
);
const DAMAGE_KINDS: Values = Values::Other(
    "\"flipped-bit\", \"overwritten-block\", \"truncated\", \"deleted\", \"unreadable-block\", \
     or the passing \"failing-reads\" or \"wrong-reads\"",
);
const SECOND_CRASHES: Values = Values::Other(r#""in-recovery", "after-recovery", "first-appends" or "next-segment""#);
const STAGES: Values =
    Values::Other(r#"a list of "learners", "joint", "replicated" and { promoting = { after_ms = 0 to 1000 } }"#);

const fn row(kind: &'static str, name: &'static str, about: &'static str, values: Values) -> Field {
    Field { kind, name, about, values }
}

const FIELDS: &[Field] = &[
    row("crash-loop", "times", "the number of additional crashes", Values::Between(1, 100)),
    row("data-center-lost", "of", "a node in that data centre", Values::Node),
    row("partition", "first", "the nodes on one side", Values::Other(r#"a list such as ["n1", "n4"]"#)),
    row("one-way", "from", "the sender of the lost messages", Values::Node),
    row("one-way", "to", "the receiver of the lost messages", Values::Node),
    row("bridge", "node", "the node that reaches both halves", Values::Node),
    row("leader-deposed-growing", "stages", "the stages at which a leader is cut off", STAGES),
    row(
        "gradual-partition",
        "first",
        "the direction that fails first",
        Values::Other(r#""to-leader" or "from-leader""#),
    ),
    row("gradual-partition", "one_way_ms", "how much later the other direction fails", DELAY_MS),
    row("gradual-partition", "compacts", "whether the majority purges its logs during the partition", BOOLEAN),
    row("gradual-partition", "healing_ms", "the period after `for_ms` in which the links heal", DELAY_MS),
    row(
        "gradual-partition",
        "retransmitted_ms",
        "how long before healing a link starts delaying packets instead of dropping them",
        Values::Between(0, 10_000),
    ),
    row("gradual-partition", "leader_heals_first", "whether the leader rejoins before its follower", BOOLEAN),
    row("slow-link", "ms", "the maximum message delay", DELAY_MS),
    row("loss", "permille", "packets lost per 1000", Values::Between(1, 1_000)),
    row("slow-disk", "ms", "the disk latency", DELAY_MS),
    row("slow-syncs", "ms", "the delay of each sync", DELAY_MS),
    row("slow-apply", "ms", "the delay of each batch of entries", STALL_MS),
    row("slow-flush", "ms", "the delay of each flush", STALL_MS),
    row("low-bandwidth", "kbit_per_s", "the bandwidth of each link", Values::Between(100, 1_000_000)),
    row("slow-uplink", "kbit_per_s", "the bandwidth of each of its links", Values::Between(10, 1_000_000)),
    row("one-way-connections", "accepts", "whether only inbound connections work, rather than only outbound", BOOLEAN),
    row("falls-behind", "mebibytes", "the amount written while the node is down", Values::Between(1, 64)),
    row("slow-node", "ms", "the latency of the disk and of each link", DELAY_MS),
    row(
        "slow-cpu",
        "bytes_per_ms",
        "the rate at which the node receives and sends data",
        Values::Between(1, 1_000_000),
    ),
    row("crash-at-step", "step", "the disk operation", Values::Step),
    row("crash-at-step", "survival", "which unsynced writes survive", Values::Other(r#""all", "some" or "nothing""#)),
    row("torn-log", "extent", "how many nodes crash", Values::Other(r#""one", "majority" or "all""#)),
    row("torn-log", "tear", "how the write is torn", TEARS),
    row("torn-log", "at_new_segment", "whether the crash waits for the first write to a new segment", BOOLEAN),
    row("torn-log", "second_crash", "when the power fails after the restart", SECOND_CRASHES),
    row("disk-low", "count", "the number of low disks, starting at `node`", Values::Other("1 to the number of voters")),
    row("disk-low", "room_for", "what still fits", Values::Other(r#""few-holds", "splits" or "nothing""#)),
    row("damage", "file", "the kind of file", FILES),
    row("damage", "damage", "what happens to it", DAMAGE_KINDS),
    row("damage", "condition", "the node's condition", Values::Other(r#""running", "stopped" or "crashed""#)),
    row("clock-offset", "ms", "how far the clock is ahead", OFFSET_MS),
    row("clocks-offset", "ms", "how far the clocks are ahead", OFFSET_MS),
    row("clock-drift", "ppm", "how much faster the clock runs, in parts per million", Values::Signed(1_000_000)),
    row("clock-jump", "ms", "how far the clock jumps ahead", OFFSET_MS),
    row("snapshot-cut", "end", "which node crashes", Values::Other(r#""sender" or "receiver""#)),
    row("snapshot-cut", "after", "the number of snapshot messages delivered first", Values::Between(0, 1_000)),
    row("duplicate", "percent", "the percentage of messages delivered twice", PERCENT),
    row("replay", "calls", "the number of earlier calls to resend", Values::Between(1, 1_000)),
    row("rolling-upgrade", "back", "whether to roll back to the older binary", BOOLEAN),
    row(
        "rolling-upgrade",
        "finalize_percent",
        "optional: when the version is raised, as a percentage of `for_ms` times the number of voters",
        Values::Between(0, 1_000),
    ),
    row(ANY, "node", "the affected node", Values::Node),
    row(ANY, "a", "one end of the link", Values::Node),
    row(ANY, "b", "the other end of the link", Values::Node),
];

const HABIT_TEXTS: &[(Habit, &str)] = &[
    (Habit::Pay, "pays from wallets with small balances, and tops them up"),
    (Habit::TwoPhase, "creates pending transfers, then posts or voids them"),
    (Habit::Expire, "creates pending transfers that expire soon, or posts them at the last moment"),
    (Habit::Chain, "sends chains of linked transfers"),
    (Habit::Balance, "sends balancing transfers, which move as much as the balance allows"),
    (Habit::Close, "closes accounts"),
    (Habit::Import, "imports events with client-supplied timestamps"),
    (Habit::Open, "creates accounts, and uses some before they exist"),
    (Habit::Repeat, "resends its own and other clients' earlier requests"),
    (Habit::Conflict, "reuses an id for a different transfer"),
    (Habit::Nonsense, "sends malformed events"),
    (Habit::Lookup, "looks up accounts and transfers by id"),
    (Habit::Query, "reads history through queries and change events"),
    (Habit::Stale, "reads with weaker consistency"),
    (Habit::Control, "freezes and unfreezes accounts, and sets their limits"),
    (Habit::Refund, "partially refunds transfers that other clients also refund"),
    (Habit::Transact, "submits transaction steps and reads them back"),
    (Habit::Link, "sends groups of linked steps, and repeats, reorders and regroups them"),
    (Habit::Require, "reads accounts, then sends steps and groups with conditions that barely hold or fail"),
    (Habit::Race, "races to spend the remaining balance of a few wallets, using transfers and single-leg payments"),
];

impl Kind {
    /// Returns some fault of a kind in [`KINDS`], which shows the fields of that kind.
    pub(super) fn example(name: &str) -> Kind {
        Kind::draw(name, 5, &mut Rng::new(0, "example"))
    }
}

/// Returns the description of the field `name` of the fault `kind`.
pub(super) fn field(kind: &str, name: &str) -> Option<&'static Field> {
    FIELDS.iter().find(|field| field.name == name && (field.kind == kind || field.kind == ANY))
}

/// Returns what `for_ms` means for a fault, or `None` if the fault has no duration.
pub(super) fn duration(kind: &Kind) -> Option<&'static str> {
    match kind {
        Kind::ClockJump { .. } | Kind::CrashAtStep { .. } | Kind::WrongDigest { .. } => None,
        Kind::Snapshot { .. } | Kind::SnapshotOlder { .. } => None,
        Kind::Damage(_) => Some("how long passing damage lasts"),
        Kind::MoveLeader | Kind::Finalize | Kind::Replace { .. } | Kind::Grow => None,
        Kind::RollingRestart | Kind::RollingUpgrade { .. } => Some("the interval between node restarts"),
        Kind::SnapshotCut { .. } | Kind::SnapshotDamaged | Kind::SnapshotForeign => {
            Some("how long follower-1 is down before the transfer; values below 1500 are treated as 1500")
        }
        Kind::Kill { .. } | Kind::PowerOff { .. } | Kind::Wipe { .. } => Some("how long the node is down"),
        Kind::CrashLoop { .. } | Kind::TornLog { .. } => Some("how long the node is down after its first crash"),
        Kind::DiskRestored { .. } | Kind::DiskRolledBack { .. } => {
            Some("the time between taking the disk snapshot and restoring it")
        }
        _ => Some("how long the fault lasts"),
    }
}

/// Lists the acts and places at which the power can fail.
pub(super) fn steps() -> String {
    let steps = STEPS.iter().map(|(act, place)| format!("{} {}", file::name_of(act), file::name_of(place)));
    Vec::from_iter(steps).join(", ")
}

/// Returns a line for each fault, and below it a line for each of its fields.
pub fn faults() -> String {
    let mut lines = Vec::new();
    for kind in KINDS {
        lines.push(format!("  {:<28} {}", kind.name, kind.about));
        let example = Kind::example(kind.name);
        if let Some(about) = duration(&example) {
            lines.push(format!("      {:<26} {about}", "for_ms"));
        }
        for name in file::kind_fields(&example).keys() {
            let Some(field) = field(kind.name, name) else { continue };
            lines.push(format!("      {:<26} {}: {}", field.name, field.about, describe(field.values)));
        }
    }
    lines.join("\n")
}

/// Returns a line for each habit.
pub fn habits() -> String {
    let lines = HABIT_TEXTS.iter().map(|(habit, about)| format!("  {:<28} {about}", file::name_of(habit)));
    Vec::from_iter(lines).join("\n")
}

/// Returns the text with which `list` shows the allowed values of a field.
fn describe(values: Values) -> String {
    match values {
        Values::Node => r#""leader", "follower-1", … or "n1", …"#.into(),
        Values::Between(min, max) => format!("{min} to {max}"),
        Values::Signed(max) => format!("-{max} to {max}, but not 0"),
        Values::Step => {
            let lines = [
                r#"{ act = "sync", place = "log", skip = 0, before = true }"#,
                "the first `skip` matching operations succeed; with `before`, the next one has no effect",
                "valid `act` and `place` pairs:",
            ];
            let separator = format!("\n{:35}", "");
            format!("{} {}", lines.join(separator.as_str()), steps())
        }
        Values::Other(text) => text.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::HABITS;

    #[test]
    fn every_field_of_every_fault_is_described() {
        for kind in KINDS {
            for name in file::kind_fields(&Kind::example(kind.name)).keys() {
                assert!(field(kind.name, name).is_some(), "FIELDS lacks `{name}` of `{}`", kind.name);
            }
        }
    }

    #[test]
    fn every_habit_is_described() {
        for habit in HABITS {
            assert!(HABIT_TEXTS.iter().any(|(described, _)| described == habit), "HABIT_TEXTS lacks {habit:?}");
        }
    }
}
