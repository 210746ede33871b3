//! The kinds of faults, with their names and how often they are drawn.

use serde::{Deserialize, Serialize};

use super::{Damage, Extent, SecondCrash, Target, Tear};

/// A fault that forces a snapshot transfer keeps its follower down at least this long, so that the other nodes can
/// purge the entries that the follower lacks.
pub const DOWN_FOR_SNAPSHOT_MS_MIN: u64 = 1_500;

/// What survives a crash of the writes that were not synced.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum Survival {
    /// All writes survive, but still aren't durable: only the process crashed.
    All,
    /// The power failed before anything was written back.
    Nothing,
    /// The power failed while it was written back.
    Some,
}

/// One operation on a disk, at which the power can fail.
#[derive(Debug, Clone, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct Step {
    pub act: Act,
    /// The part of the data directory that the operation changes.
    pub place: Place,
    /// How many such operations pass first.
    pub skip: u64,
    /// Whether the power fails before the operation has any effect, and not right after it.
    pub before: bool,
}

/// An operation on a disk.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "kebab-case")]
pub enum Act {
    Create,
    Write,
    Sync,
    Rename,
    Link,
    Remove,
    SyncDirectory,
}

/// A part of the data directory.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "kebab-case")]
pub enum Place {
    Log,
    State,
    /// The file that names the state in use.
    Current,
    Snapshots,
    /// A snapshot that is being received, or prepared for a repair.
    Incoming,
    Identity,
}

/// One end of a snapshot's transfer.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum End {
    Sender,
    Receiver,
}

/// When the leader of three voters is deposed while two nodes join, and which nodes it still reaches.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum GrowthStage {
    /// The new nodes are still learners, and the leader reaches both.
    Learners,
    /// The leader has just proposed the promotion, and reaches both new nodes. In its joint configuration, it has a
    /// majority of the new voters only.
    Joint,
    /// The promotion began `after_ms` ago. The leader reaches one old voter, and so has a majority of the old voters
    /// only.
    Promoting { after_ms: u64 },
    /// All members have just received the joint configuration, and the leader reaches none of them. The next leader
    /// must finish the change, while the operator still waits for the old leader.
    Replicated,
}

impl GrowthStage {
    /// Returns whether the new nodes are still learners after a deposition at this stage.
    pub fn leaves_learners(self) -> bool {
        matches!(self, GrowthStage::Learners | GrowthStage::Joint)
    }
}

/// One direction of the links between the leader's side of a partition and the majority.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum Direction {
    FromLeader,
    ToLeader,
}

/// The course of a partition that begins and heals in steps.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct GradualPartition {
    /// The direction that fails first.
    pub first: Direction,
    /// How much later the other direction fails.
    pub one_way_ms: u64,
    /// Whether the majority takes snapshots and purges its logs during the partition.
    pub compacts: bool,
    /// Each link heals at a random time within this period, which follows the fault's duration.
    pub healing_ms: u64,
    /// Whether the leader's links heal earlier than those of the followers on its side, and not later.
    pub leader_heals_first: bool,
    /// What is sent this shortly before a link heals arrives at the healing, as if TCP had retransmitted it.
    pub retransmitted_ms: u64,
}

/// The operations by which a node makes something durable.
pub const STEPS: &[(Act, Place)] = &[
    (Act::Write, Place::Log),
    (Act::Sync, Place::Log),
    (Act::Create, Place::Log),
    (Act::Rename, Place::Log),
    (Act::Remove, Place::Log),
    (Act::SyncDirectory, Place::Log),
    (Act::Write, Place::Snapshots),
    (Act::Rename, Place::Snapshots),
    (Act::Write, Place::Incoming),
    (Act::Rename, Place::Incoming),
    (Act::SyncDirectory, Place::Incoming),
    (Act::SyncDirectory, Place::State),
    (Act::Rename, Place::Current),
];

#[derive(Debug, Clone, Serialize, Deserialize, PartialEq)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Kind {
    /// A process is killed; unsynced writes survive.
    Kill {
        node: Target,
    },
    /// One machine loses power.
    PowerOff {
        node: Target,
    },
    /// All machines lose power at once.
    PowerCut,
    /// All nodes stop, and their logs get an entry with a payment that is marked as skipped.
    EntrySkipped,
    /// A node crashes several times in a row, also during its recovery.
    CrashLoop {
        node: Target,
        times: u64,
    },
    /// A majority crashes, and comes back.
    QuorumLost,
    /// The data centre of a node is cut off with its clients, which still reach its nodes.
    DataCenterLost {
        of: Target,
    },
    /// The cluster is split in two; bit i set: node i is in the first half.
    Partition {
        #[serde(with = "super::spelling::node_names")]
        first: u32,
    },
    /// A link is cut in one direction.
    OneWay {
        from: Target,
        to: Target,
    },
    /// The link between two nodes is cut; all others work.
    Partial {
        a: Target,
        b: Target,
    },
    /// Two halves that only one node connects.
    Bridge {
        node: Target,
    },
    /// Each node is connected to its two neighbours only.
    Ring,
    /// The leader is cut off from its peers and not from its clients.
    LeaderAlone,
    /// The leader and the largest minority are cut off, with connections reset and refused, so that the majority elects
    /// within the old leader's lease. Clients read from that minority (`actors/deposition.rs`).
    LeaderDeposed,
    /// The leader is deposed as in `LeaderDeposed`, while two nodes join. Each stage deposes one leader.
    LeaderDeposedGrowing {
        stages: Vec<GrowthStage>,
    },
    /// The leader and the largest minority are cut off in steps, while calls at every node wait for the healing.
    GradualPartition(GradualPartition),
    /// The links of one node after the other are delayed, and released in another order.
    Swizzle,
    /// Messages between two nodes are held back.
    Hold {
        a: Target,
        b: Target,
    },
    /// A link becomes slow and uneven, so that messages overtake each other.
    SlowLink {
        a: Target,
        b: Target,
        ms: u64,
    },
    /// A link loses some messages. A lost segment blocks its connection, as turmoil doesn't retransmit.
    Loss {
        a: Target,
        b: Target,
        permille: u64,
    },
    /// A node is paused and then goes on: neither its peers nor its clients hear from it, and its disk does nothing.
    /// Its timers go on, because turmoil can't stop those of one host; what they cause stays within the node until the
    /// pause is over.
    Pause {
        node: Target,
    },
    SlowDisk {
        node: Target,
        ms: u64,
    },
    /// Each sync of a log takes `ms` longer, on all nodes.
    SlowSyncs {
        ms: u64,
    },
    /// A node takes `ms` longer to apply each batch of entries.
    SlowApply {
        node: Target,
        ms: u64,
    },
    /// A node takes `ms` longer for each flush of its state.
    SlowFlush {
        node: Target,
        ms: u64,
    },
    /// Each link between two nodes has this bandwidth (`wires.rs`).
    LowBandwidth {
        kbit_per_s: u64,
    },
    /// Each link from one node to a peer has this bandwidth.
    SlowUplink {
        node: Target,
        kbit_per_s: u64,
    },
    /// Connections between a node and its peers open in only one direction. The others are reset.
    OneWayConnections {
        node: Target,
        /// Whether the node still accepts connections and opens none, or the reverse.
        accepts: bool,
    },
    /// A node is down while a client writes large entries.
    FallsBehind {
        node: Target,
        mebibytes: u64,
    },
    /// What a node writes to its disk waits until the fault is over.
    DiskHangs {
        node: Target,
    },
    /// The disks of all machines hang, as if they shared one storage, and the leader's process dies. No vote can become
    /// durable.
    StorageHangs,
    /// The disk and all links of a node are slow.
    SlowNode {
        node: Target,
        ms: u64,
    },
    /// A node needs time for each byte that it receives or sends (`cpu.rs`).
    SlowCpu {
        node: Target,
        bytes_per_ms: u64,
    },
    /// The power fails at one operation that makes something durable, whenever it comes.
    CrashAtStep {
        node: Target,
        step: Step,
        survival: Survival,
    },
    /// Nodes crash while they sync their logs. They start when the fault's time is over, and then lose their power.
    TornLog {
        node: Target,
        extent: Extent,
        tear: Tear,
        /// The first crash waits for the first write to a new segment.
        at_new_segment: bool,
        second_crash: SecondCrash,
    },
    SyncFails {
        node: Target,
    },
    DiskFull {
        node: Target,
    },
    /// The disks of `count` members report little free space: that of `node`, and those of the next members.
    DiskLow {
        node: Target,
        count: usize,
        room_for: super::RoomFor,
    },
    /// One of a node's files is damaged, or can't be read correctly for a while.
    Damage(Damage),
    /// A node restarts with a well-formed state whose digest differs from the other replicas'.
    WrongDigest {
        node: Target,
    },
    /// The wall clock of a node is off for a while.
    ClockOffset {
        node: Target,
        ms: i64,
    },
    /// All wall clocks are off by the same for a while: what a majority confirms is wrong, and then set right.
    ClocksOffset {
        ms: i64,
    },
    /// The wall clock of a node runs fast or slow.
    ClockDrift {
        node: Target,
        ppm: i64,
    },
    /// The wall clock of a node jumps and stays there.
    ClockJump {
        node: Target,
        ms: i64,
    },
    /// A snapshot is taken, and the log behind it purged.
    Snapshot {
        node: Target,
    },
    /// A node that comes back needs a snapshot, and one end of the transfer crashes in the middle.
    SnapshotCut {
        end: End,
        /// How many messages of the transfer pass before the crash.
        after: u64,
    },
    /// A node that comes back needs a snapshot, and it is damaged in transit.
    SnapshotDamaged,
    /// A node that comes back needs a snapshot, and is offered another cluster's.
    SnapshotForeign,
    /// Snapshots that a node was sent are sent to it again, now older than what it has.
    SnapshotOlder {
        node: Target,
    },
    /// A large message in a stream of entries from this node is lost, and with it all that follows on the connection,
    /// as on a path with too small an MTU. Heartbeats, votes and small entries pass.
    LargeMessagesLost {
        node: Target,
    },
    /// No connection between this node and its peers can be opened, as behind a firewall or with an expired
    /// certificate. Open ones go on.
    NoNewConnections {
        node: Target,
    },
    /// Messages to a node arrive twice: whole calls, and messages within a stream.
    Duplicate {
        node: Target,
        percent: u64,
    },
    /// Earlier messages to a node are sent to it again, much later.
    Replay {
        node: Target,
        calls: u64,
    },
    /// The leadership is transferred.
    MoveLeader,
    /// One node after the other is restarted, with other sizes of segments, caches and flushes.
    RollingRestart,
    /// One node after the other is restarted with the newer binary, or with the older one again.
    RollingUpgrade {
        back: bool,
        /// When an operator asks for the newer version, as a percentage of the way; the last node is restarted at 100.
        finalize_percent: Option<u64>,
    },
    /// An operator asks for the newest version that all nodes know.
    Finalize,
    /// A node is removed, and another added and promoted.
    Replace {
        node: Target,
    },
    /// Two nodes are added, and promoted in one change.
    Grow,
    /// A node loses its disk and comes back empty, with its old id.
    Wipe {
        node: Target,
    },
    /// A snapshot of a follower's disk is taken, and restored when the fault's time is over.
    DiskRestored {
        node: Target,
    },
    /// A voter's disk is copied. When the fault's time is over, the voter starts from the copy, if all other voters
    /// have recorded a later position of its log.
    DiskRolledBack {
        node: Target,
    },
    /// All clients repeat their earlier requests at once.
    RetryStorm,
}

/// A kind of fault: its name, what it is, and how often it is drawn.
pub struct Description {
    pub name: &'static str,
    pub about: &'static str,
    /// How often the fault is drawn, relative to the others. With 0, only scenarios and special rules in `generate.rs`
    /// use the fault.
    pub weight: u64,
    /// Messages must pass through a relay (`environment/relay.rs`).
    pub needs_relay: bool,
}

/// Describes a fault that needs no relay.
const fn plain(name: &'static str, about: &'static str, weight: u64) -> Description {
    Description { name, about, weight, needs_relay: false }
}

/// Describes a fault that acts on single messages, and so needs a relay.
const fn relayed(name: &'static str, about: &'static str, weight: u64) -> Description {
    Description { name, about, weight, needs_relay: true }
}

pub const KINDS: &[Description] = &[
    plain("kill", "a process dies; unsynced writes survive", 6),
    plain("power-off", "a machine loses power; unsynced writes are lost or torn", 6),
    plain("power-cut", "all machines lose power simultaneously", 3),
    plain("crash-loop", "a node crashes repeatedly, including during recovery", 3),
    plain("quorum-lost", "a majority of the nodes crash and restart", 3),
    plain("data-center-lost", "a data centre is cut off with its nodes and clients", 3),
    plain("partition", "the cluster is split in two", 6),
    plain("one-way", "a link is cut in one direction", 4),
    plain("partial", "the link between two nodes is cut; all other links stay up", 4),
    plain("bridge", "two partitions are bridged by one node", 2),
    plain("ring", "each node can reach only its two neighbours", 2),
    plain("leader-alone", "the leader is cut off from its peers but not from clients", 6),
    plain(
        "leader-deposed",
        "the leader is cut off with a minority and replaced within its lease; clients still read from it",
        0,
    ),
    plain("leader-deposed-growing", "the leader is deposed while two nodes join; clients still read from it", 0),
    plain("gradual-partition", "the leader's side is cut off one way, then both ways, and heals link by link", 0),
    plain("swizzle", "links are delayed node by node, then released in a different order", 3),
    plain("hold", "messages between two nodes are delayed", 3),
    plain("slow-link", "a link has high latency and jitter", 3),
    plain("loss", "a link loses packets", 3),
    plain("pause", "a node is paused and resumed", 4),
    plain("slow-disk", "a disk becomes slow", 4),
    plain("slow-syncs", "log syncs are slow on all nodes", 1),
    plain("slow-apply", "a node applies entries slowly, or not at all", 2),
    plain("slow-flush", "a node flushes its state slowly, or not at all", 2),
    plain("low-bandwidth", "the links between nodes have low bandwidth", 1),
    plain("slow-uplink", "one node's links to its peers have low bandwidth", 2),
    plain("one-way-connections", "connections between a node and its peers open in only one direction", 2),
    plain("falls-behind", "a node is down while large entries are written", 1),
    plain("disk-hangs", "a disk stalls all writes", 4),
    plain("storage-hangs", "all disks hang, and the leader crashes", 3),
    plain("slow-node", "a node's disk and all its links become slow", 3),
    plain("slow-cpu", "a node's CPU is slow: each byte received or sent takes time", 3),
    plain("crash-at-step", "the power fails at a durability point", 6),
    plain("torn-log", "a crash tears a write to the log, and the power fails again after the restart", 0),
    plain("sync-fails", "fsync fails", 3),
    plain("disk-full", "a disk runs out of space", 2),
    plain("disk-low", "some disks run low on space; new records are refused if a majority is low", 0),
    plain("damage", "a file of a running, stopped or crashed node is damaged, deleted or misread", 0),
    plain("wrong-digest", "a node restarts with a state whose digest is wrong, and must be fenced", 0),
    plain("clock-offset", "a wall clock has a temporary offset", 3),
    plain("clocks-offset", "all wall clocks have the same temporary offset", 2),
    plain("clock-drift", "a wall clock drifts", 2),
    plain("clock-jump", "a wall clock is stepped permanently", 3),
    plain("snapshot", "a snapshot is taken and the log purged", 5),
    relayed("snapshot-cut", "the sender or receiver crashes during a snapshot transfer", 3),
    relayed("snapshot-damaged", "a snapshot is damaged in transit", 2),
    relayed("snapshot-foreign", "a node is offered another cluster's snapshot", 1),
    relayed("snapshot-older", "old snapshots are replayed", 1),
    relayed("large-messages-lost", "a node's large entries are dropped; heartbeats and votes get through", 2),
    relayed("no-new-connections", "a node's existing peer connections work, but new ones fail", 2),
    relayed("duplicate", "messages to a node are duplicated", 2),
    relayed("replay", "old messages to a node are replayed", 2),
    plain("move-leader", "leadership is transferred", 4),
    plain("rolling-restart", "nodes restart one at a time with different settings", 2),
    plain("rolling-upgrade", "nodes are upgraded or downgraded one at a time", 4),
    plain("finalize", "an operator raises the cluster version to the highest that all nodes support", 2),
    plain("replace", "a node is removed, and a new one is added and promoted", 2),
    plain("grow", "two nodes are added, and promoted in one change", 0),
    plain("wipe", "a node loses its disk and restarts with its old id", 1),
    // Not drawn: if another fault takes the leader away before it has reached that follower, no protocol can save the
    // entries.
    plain("disk-restored", "a follower's disk is restored from an earlier disk snapshot", 0),
    plain("disk-rolled-back", "a voter starts from an old copy of its disk, and must be fenced before it votes", 0),
    // Not drawn: the nodes must stay down, and their disks must work, while their logs are changed.
    plain("entry-skipped", "all nodes stop, then restart with a skipped payment in their logs", 0),
    plain("retry-storm", "clients repeat their earlier requests", 2),
];

impl Kind {
    /// Returns the name that the fault has in [`KINDS`] and in scenario files.
    pub fn name(&self) -> &'static str {
        match self {
            Kind::Kill { .. } => "kill",
            Kind::PowerOff { .. } => "power-off",
            Kind::PowerCut => "power-cut",
            Kind::CrashLoop { .. } => "crash-loop",
            Kind::QuorumLost => "quorum-lost",
            Kind::DataCenterLost { .. } => "data-center-lost",
            Kind::Partition { .. } => "partition",
            Kind::OneWay { .. } => "one-way",
            Kind::Partial { .. } => "partial",
            Kind::Bridge { .. } => "bridge",
            Kind::Ring => "ring",
            Kind::LeaderAlone => "leader-alone",
            Kind::LeaderDeposed => "leader-deposed",
            Kind::LeaderDeposedGrowing { .. } => "leader-deposed-growing",
            Kind::GradualPartition(_) => "gradual-partition",
            Kind::Swizzle => "swizzle",
            Kind::Hold { .. } => "hold",
            Kind::SlowLink { .. } => "slow-link",
            Kind::Pause { .. } => "pause",
            Kind::SlowDisk { .. } => "slow-disk",
            Kind::SlowSyncs { .. } => "slow-syncs",
            Kind::SlowApply { .. } => "slow-apply",
            Kind::SlowFlush { .. } => "slow-flush",
            Kind::LowBandwidth { .. } => "low-bandwidth",
            Kind::SlowUplink { .. } => "slow-uplink",
            Kind::OneWayConnections { .. } => "one-way-connections",
            Kind::FallsBehind { .. } => "falls-behind",
            Kind::DiskHangs { .. } => "disk-hangs",
            Kind::StorageHangs => "storage-hangs",
            Kind::Loss { .. } => "loss",
            Kind::SlowNode { .. } => "slow-node",
            Kind::SlowCpu { .. } => "slow-cpu",
            Kind::CrashAtStep { .. } => "crash-at-step",
            Kind::TornLog { .. } => "torn-log",
            Kind::SnapshotCut { .. } => "snapshot-cut",
            Kind::SnapshotDamaged => "snapshot-damaged",
            Kind::SnapshotForeign => "snapshot-foreign",
            Kind::SnapshotOlder { .. } => "snapshot-older",
            Kind::NoNewConnections { .. } => "no-new-connections",
            Kind::LargeMessagesLost { .. } => "large-messages-lost",
            Kind::Duplicate { .. } => "duplicate",
            Kind::Replay { .. } => "replay",
            Kind::RollingRestart => "rolling-restart",
            Kind::RollingUpgrade { .. } => "rolling-upgrade",
            Kind::Finalize => "finalize",
            Kind::SyncFails { .. } => "sync-fails",
            Kind::DiskFull { .. } => "disk-full",
            Kind::DiskLow { .. } => "disk-low",
            Kind::Damage(_) => "damage",
            Kind::WrongDigest { .. } => "wrong-digest",
            Kind::ClockOffset { .. } => "clock-offset",
            Kind::ClocksOffset { .. } => "clocks-offset",
            Kind::ClockDrift { .. } => "clock-drift",
            Kind::ClockJump { .. } => "clock-jump",
            Kind::Snapshot { .. } => "snapshot",
            Kind::MoveLeader => "move-leader",
            Kind::Replace { .. } => "replace",
            Kind::Grow => "grow",
            Kind::Wipe { .. } => "wipe",
            Kind::DiskRestored { .. } => "disk-restored",
            Kind::DiskRolledBack { .. } => "disk-rolled-back",
            Kind::EntrySkipped => "entry-skipped",
            Kind::RetryStorm => "retry-storm",
        }
    }

    pub fn needs_relay(&self) -> bool {
        KINDS.iter().any(|kind| kind.name == self.name() && kind.needs_relay)
    }

    /// Returns whether the fault adds nodes, or may lead to the replacement of a node.
    pub(super) fn may_change_members(&self) -> bool {
        self.grows() || self.may_replace_node()
    }

    /// Returns whether the fault replaces a node, or damages a node so that it must be replaced.
    fn may_replace_node(&self) -> bool {
        match self {
            Kind::Damage(damage) => damage.damage.is_lasting(),
            Kind::DiskRolledBack { .. } => true,
            _ => matches!(self, Kind::Wipe { .. } | Kind::DiskRestored { .. } | Kind::Replace { .. }),
        }
    }

    /// Returns whether a node may need two other voters to recover from the fault.
    pub(super) fn needs_other_voters(&self) -> bool {
        match self {
            Kind::Damage(damage) => damage.file.is_table(),
            _ => matches!(self, Kind::WrongDigest { .. }),
        }
    }

    /// Returns whether a read of a snapshot's file may fail, or return other bytes than were written.
    pub fn may_corrupt_snapshot(&self) -> bool {
        matches!(self, Kind::Damage(_) | Kind::SnapshotDamaged)
    }

    /// Returns whether two nodes join.
    pub(super) fn grows(&self) -> bool {
        matches!(self, Kind::Grow | Kind::LeaderDeposedGrowing { .. })
    }

    /// Returns whether the fault changes the nodes' binaries or the cluster's version.
    pub(super) fn is_about_versions(&self) -> bool {
        matches!(self, Kind::RollingUpgrade { .. } | Kind::Finalize)
    }
}
