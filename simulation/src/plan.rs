//! The plan of a run: the size of the cluster, its clients, and which faults happen when.
//!
//! A plan follows from the seed alone: it is drawn before the run begins, so the code under test can't shift it. As
//! a scenario file (`plan/file.rs`) it can be saved, edited and shrunk (`minimize.rs`).
//!
//! Each seed enables a random subset of all faults ("swarm testing"): faults that are always on together hide what each
//! of them alone would show, and long quiet periods matter too.
//!
//! To add a fault: a variant of [`Kind`] with its line in [`KINDS`] (`plan/faults.rs`), how it is drawn
//! (`plan/generate.rs`), and its effect (`cluster/inject.rs`, and `cluster/revert.rs` if it lasts).
//!
//! Not here: the effects of faults (`cluster.rs`, `disk.rs`, `environment.rs`).

mod damage;
mod drill;
mod faults;
pub mod file;
mod generate;
mod limits;
mod places;
pub mod reference;
mod spelling;
pub mod topologies;
mod torn_log;
mod validate;

pub use damage::{Condition, Damage, DamageKind, DataFile};
pub use drill::{Crowd, Import, LoadPhase, MEASURING_MS, RequestMix};
pub use faults::{
    Act, DOWN_FOR_SNAPSHOT_MS_MIN, Description, Direction, End, GradualPartition, GrowthStage, KINDS, Kind, Place,
    STEPS, Step, Survival,
};
pub use limits::{PendingsQuota, QuotaScope, RoomFor};
pub use places::{DataCenter, Latency, Network};
use serde::{Deserialize, Serialize};
pub use torn_log::{Extent, SecondCrash, Tear};
pub use validate::fit_faults;

use crate::{
    marks::{self, Mark},
    random::Rng,
};

/// The shipped terms of the voucher service.
pub const TERMS: &str = include_str!("../../services/vouchers/terms.toml");

/// Everything that determines one run.
#[derive(Debug, Clone, Serialize, Deserialize, PartialEq)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    pub seed: u64,
    /// The name of the scenario, if it is one.
    #[serde(default)]
    pub scenario: Option<String>,
    pub nodes: usize,
    /// How far apart the data centres are.
    #[serde(default)]
    pub network: Network,
    /// How many read replicas the cluster has, besides its `nodes` voters.
    #[serde(default)]
    pub read_replicas: usize,
    /// Simulated milliseconds under faults and load.
    pub duration_ms: u64,
    pub engine: Engine,
    pub tuning: Tuning,
    #[serde(rename = "client")]
    pub clients: Vec<ClientPlan>,
    /// How many further callers share one client.
    #[serde(default)]
    pub callers_sharing: u32,
    /// Whether further callers repeat linked chains.
    #[serde(default)]
    pub repeats_chains: bool,
    /// Whether further callers declare ledgers and use names.
    #[serde(default)]
    pub uses_names: bool,
    /// Whether administrators send random commands, such as suspensions.
    #[serde(default)]
    pub administers: bool,
    /// Whether a backup reads snapshots and the log from the voters.
    #[serde(default)]
    pub takes_backups: bool,
    /// The quota of pending transfers that a further caller sets for all clients.
    #[serde(default)]
    pub pendings_quota: Option<PendingsQuota>,
    /// Whether a further caller sends transfers that have the bytes of log records.
    #[serde(default)]
    pub forges_records: bool,
    /// The faults during the creation of the cluster.
    #[serde(default)]
    pub interrupted_init: Option<InterruptedInit>,
    #[serde(rename = "fault")]
    pub faults: Vec<Fault>,
    /// From this time of the load on, only the customers pay. Such a period takes little real time.
    #[serde(default)]
    pub quiet_from_ms: Option<u64>,
    /// The minority whose faults stay in place during a liveness phase after the load. `None` omits that phase.
    #[serde(default)]
    pub stays_faulty: Option<Vec<Target>>,
    /// Bit i is set: node i begins as an older binary, which does not know the newest version of the cluster.
    #[serde(with = "spelling::node_names")]
    pub older: u32,
    /// From this time of the load on, an operator asks for arbitrary changes of members.
    #[serde(default)]
    pub changes_members_from_ms: Option<u64>,
    /// How many leaders may be elected, including the first. `None` allows any number.
    #[serde(default)]
    pub leaders_max: Option<usize>,
    /// The terms of the vouchers as TOML, if people use that service as well.
    #[serde(with = "spelling::terms")]
    pub vouchers: Option<String>,
    /// The load on the voucher service. Without a crowd, the service gets racing requests and a hostile customer.
    #[serde(default)]
    pub crowd: Option<Crowd>,
    /// The marks without which the run hasn't tested what it is for.
    #[serde(default)]
    pub must_reach: Vec<String>,
    /// Whether the run may pass although one of its faults didn't happen as planned.
    #[serde(default)]
    pub allows_skipped_faults: bool,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum Engine {
    Memory,
    Rocks,
}

/// An interruption of the operator's first call to create the cluster.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct InterruptedInit {
    pub stage: InitStage,
    /// Whether the operator cancels the call.
    pub cancels: bool,
    /// Bit i is set: node i loses power.
    #[serde(with = "spelling::node_names")]
    pub power_off: u32,
}

/// How far the first node has got with creating the cluster.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum InitStage {
    /// The node has stored the cluster's id.
    Named,
    /// The node asks for votes.
    Campaigning,
    /// The node leads.
    Elected,
}

/// Sizes and limits, set so low that what is rare in production happens every few seconds.
#[derive(Debug, Clone, Serialize, Deserialize, PartialEq)]
#[serde(deny_unknown_fields)]
pub struct Tuning {
    pub segment_bytes: u64,
    pub cache_bytes: u64,
    pub snapshot_after_log_bytes: u64,
    pub log_retention_entries: u64,
    /// The most log that is kept for an absent voter. With 0, a short absence can cause a snapshot transfer.
    #[serde(default)]
    pub absent_voter_log_bytes: u64,
    pub flush_events: usize,
    pub deadline_ms: u64,
    /// How many accounts with a small balance the clients pay from.
    pub wallets: u64,
    /// The pause before each pass of the scrubber.
    pub scrub_pause_ms: u64,
    /// The longest delay that is added to each piece of disk work, on all nodes and throughout the run.
    pub disk_delay_ms: u64,
    /// The share of each client's calls whose deadline is close to the client's last response time.
    pub hurried_calls_percent: u64,
    /// How many accounts one flush writes, a multiple of 32. `None`: as many as in production, so each flush writes
    /// all.
    #[serde(default)]
    pub accounts_per_stripe: Option<usize>,
    /// A page of change events ends with this much text. `None`: with as much as in production, which no page here has.
    #[serde(default)]
    pub page_text_bytes_max: Option<usize>,
    /// How many pending transfers one entry expires. `None`: as many as in production, so one entry expires all.
    #[serde(default)]
    pub expiries_per_entry_max: Option<usize>,
    /// How many flushed pending transfers are cached. `None`: as many as in production, so all are.
    #[serde(default)]
    pub cached_pendings_max: Option<usize>,
}

#[derive(Debug, Clone, Serialize, Deserialize, PartialEq)]
#[serde(deny_unknown_fields)]
pub struct ClientPlan {
    /// What this client does, each as often as the others.
    pub habits: Vec<Habit>,
    /// Milliseconds between two calls, on average.
    pub think_ms: u64,
    /// The most events in one request.
    pub events_max: u64,
    /// Where this client runs. Without a value, clients are placed by the same rule as nodes.
    #[serde(default)]
    pub data_center: Option<DataCenter>,
}

impl ClientPlan {
    /// Creates a client that only works on transactions.
    pub fn transacting(think_ms: u64) -> ClientPlan {
        ClientPlan { habits: vec![Habit::Transact], think_ms, events_max: 4, data_center: None }
    }

    /// Returns whether `Race` is this client's only habit.
    pub fn only_races(&self) -> bool {
        self.habits.iter().all(|habit| *habit == Habit::Race)
    }

    /// Creates a client that only works on transactions, and links steps in half of its requests.
    pub fn linking(think_ms: u64) -> ClientPlan {
        ClientPlan { habits: vec![Habit::Transact, Habit::Link], ..ClientPlan::transacting(think_ms) }
    }
}

/// A kind of request that a client sends again and again.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "kebab-case")]
pub enum Habit {
    /// Pays from accounts with almost no balance, so that many clients compete for the last unit.
    Pay,
    /// Races for the last money of a few wallets, with transfers and payments of one leg, in a ledger of its own. Also
    /// tops the wallets up, reads them, and repeats the writes of all racing clients.
    Race,
    /// Makes pending transfers, then posts or voids them.
    TwoPhase,
    /// Makes pending transfers that expire after a second or two, or posts them at the last moment.
    Expire,
    /// Sends chains of linked transfers.
    Chain,
    /// Sends balancing transfers, which move as much as the balance allows.
    Balance,
    /// Closes accounts.
    Close,
    /// Imports events with timestamps of its own.
    Import,
    /// Creates accounts, and uses some before they exist.
    Open,
    /// Repeats earlier requests, its own and those of others.
    Repeat,
    /// Uses an id again for another transfer.
    Conflict,
    /// Sends malformed events.
    Nonsense,
    /// Looks accounts and transfers up by id.
    Lookup,
    /// Reads history, by queries and change events.
    Query,
    /// Reads with weaker consistency.
    Stale,
    /// Freezes and unfreezes accounts and sets their limits, between payments and posts, also in chains.
    Control,
    /// Refunds parts of the same old transfers as other clients, also in chains.
    Refund,
    /// Sends the steps of transactions and reads them, between top-ups, freezes and closings, in ledgers of its own.
    Transact,
    /// Sends groups of linked steps on the transactions of `Transact`, and repeats, reorders and regroups them.
    Link,
    /// Reads the accounts of `Transact`, then sends a step or a group with conditions that are close to their sums.
    Require,
}

impl Habit {
    /// Returns whether the habit sends steps of transactions.
    pub fn sends_steps(self) -> bool {
        matches!(self, Habit::Transact | Habit::Link | Habit::Require | Habit::Race)
    }
}

pub const HABITS: &[Habit] = &[
    Habit::Pay,
    Habit::Race,
    Habit::TwoPhase,
    Habit::Expire,
    Habit::Chain,
    Habit::Balance,
    Habit::Close,
    Habit::Import,
    Habit::Open,
    Habit::Repeat,
    Habit::Conflict,
    Habit::Nonsense,
    Habit::Lookup,
    Habit::Query,
    Habit::Stale,
    Habit::Control,
    Habit::Refund,
    Habit::Transact,
    Habit::Link,
    Habit::Require,
];

/// The node that a fault affects, resolved when the fault begins.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, PartialEq, Eq)]
#[serde(try_from = "String", into = "String")]
pub enum Target {
    /// The node with this index, from 0.
    Node(usize),
    /// The current leader.
    Leader,
    /// The follower with this index.
    Follower(usize),
}

#[derive(Debug, Clone, Serialize, Deserialize, PartialEq)]
#[serde(deny_unknown_fields)]
pub struct Fault {
    /// Milliseconds from the beginning of the load.
    pub at_ms: u64,
    /// How long it lasts.
    pub for_ms: u64,
    pub kind: Kind,
}

impl Plan {
    /// Returns a plan with three ordinary clients and no faults. Scenario files take their defaults from it.
    pub fn quiet(seed: u64, nodes: usize, duration_ms: u64) -> Plan {
        let client =
            |habits: &[Habit]| ClientPlan { habits: habits.into(), think_ms: 30, events_max: 5, data_center: None };
        Plan {
            seed,
            scenario: None,
            nodes,
            network: Network::Metro,
            read_replicas: 0,
            duration_ms,
            engine: Engine::Memory,
            tuning: Tuning {
                segment_bytes: 128 << 10,
                cache_bytes: 256 << 10,
                snapshot_after_log_bytes: 64 << 20,
                log_retention_entries: 10,
                absent_voter_log_bytes: 0,
                flush_events: 300,
                deadline_ms: 2_000,
                wallets: 12,
                scrub_pause_ms: 1_000,
                disk_delay_ms: 0,
                hurried_calls_percent: 0,
                accounts_per_stripe: None,
                page_text_bytes_max: None,
                expiries_per_entry_max: None,
                cached_pendings_max: None,
            },
            clients: vec![
                client(&[Habit::Pay, Habit::Repeat]),
                client(&[Habit::TwoPhase, Habit::Expire, Habit::Chain]),
                client(&[Habit::Lookup, Habit::Query, Habit::Stale, Habit::Pay]),
            ],
            callers_sharing: 0,
            repeats_chains: false,
            uses_names: false,
            administers: false,
            takes_backups: false,
            pendings_quota: None,
            forges_records: false,
            interrupted_init: None,
            faults: Vec::new(),
            quiet_from_ms: None,
            stays_faulty: None,
            older: 0,
            changes_members_from_ms: None,
            leaders_max: None,
            vouchers: None,
            crowd: None,
            must_reach: Vec::new(),
            allows_skipped_faults: true,
        }
    }

    /// Returns whether a client has the habit `Race`.
    pub fn races(&self) -> bool {
        self.clients.iter().any(|client| client.habits.contains(&Habit::Race))
    }

    /// Returns whether the race is the only workload. Such a run sends only calls that the outside checker knows.
    pub fn only_races(&self) -> bool {
        let has_own_caller = |fault: &Fault| {
            matches!(
                fault.kind,
                Kind::EntrySkipped | Kind::FallsBehind { .. } | Kind::LeaderDeposed | Kind::LeaderDeposedGrowing { .. }
            )
        };
        let has_other_callers = self.callers_sharing > 0
            || self.repeats_chains
            || self.uses_names
            || self.administers
            || self.pendings_quota.is_some()
            || self.read_replicas > 0
            || self.forges_records
            || self.stays_faulty.is_some()
            || self.vouchers.is_some()
            || self.faults.iter().any(has_own_caller);
        self.races() && self.clients.iter().all(ClientPlan::only_races) && !has_other_callers
    }

    /// Returns whether a client sends groups of linked steps.
    pub fn links_steps(&self) -> bool {
        let sends_groups = |habit: &Habit| matches!(habit, Habit::Link | Habit::Require);
        self.clients.iter().any(|client| client.habits.iter().any(sends_groups))
    }

    /// Returns the plan of the scenario `only-NAME`, which has one kind of fault three times. A fault that may change
    /// the members happens only once.
    pub fn of_single_fault(seed: u64, name: &str) -> Plan {
        let mut rng = Rng::new(seed, "alone");
        // These faults need five nodes. For example, a ring of three nodes would be fully connected.
        let nodes = if matches!(name, "bridge" | "ring" | "data-center-lost" | "leader-deposed" | "gradual-partition") {
            5
        } else {
            3
        };
        let mut plan = Plan::quiet(seed, nodes, 12_000);
        // The log is purged early and has small segments, so that a short run has snapshot transfers and new segments.
        plan.tuning.log_retention_entries = 0;
        plan.tuning.segment_bytes = 32 << 10;
        // With a small cache, a replica that was away is served from the leader's disk.
        plan.tuning.cache_bytes = 8 << 10;
        plan.clients.push(ClientPlan::linking(80));

        for at_ms in [1_000, 4_500, 8_000] {
            let kind = Kind::draw(name, nodes, &mut rng);
            let happens_once = kind.may_change_members();
            plan = plan.with(at_ms, 2_000, kind);
            if happens_once {
                break;
            }
        }
        fit_faults(&mut plan.faults, nodes, plan.duration_ms);

        // Only a flushed state can be damaged.
        if matches!(plan.faults[0].kind, Kind::Damage(_) | Kind::WrongDigest { .. }) {
            plan.tuning.flush_events = 20;
        }
        // Skipping an entry proves little unless a client sends its request again.
        if plan.faults[0].kind == Kind::EntrySkipped {
            plan = plan.requiring_mark(&marks::SKIPPED_RETRIED);
        }
        if plan.faults.iter().any(|fault| fault.kind.is_about_versions()) {
            plan.older = generate::draw_older_nodes(nodes, &mut rng);
        }
        plan
    }

    /// Returns the indexes of the nodes that are read replicas.
    pub fn read_replica_indexes(&self) -> std::ops::Range<usize> {
        self.nodes..self.nodes + self.read_replicas
    }

    /// Returns whether the faults allow arbitrary changes of members. No fault may change the members itself, write to
    /// the logs, or destroy a node's data, which a cluster of one or two voters doesn't survive.
    pub fn allows_member_changes(&self) -> bool {
        let forbids =
            |kind: &Kind| kind.may_change_members() || kind.needs_other_voters() || *kind == Kind::EntrySkipped;
        !self.faults.iter().any(|fault| forbids(&fault.kind))
    }

    /// Returns whether a fault needs messages to pass through a relay, which can drop, change or repeat them.
    pub fn needs_relay(&self) -> bool {
        self.faults.iter().any(|fault| fault.kind.needs_relay())
    }

    /// Makes the run fail unless it reaches this coverage mark.
    pub fn requiring_mark(mut self, mark: &Mark) -> Plan {
        self.must_reach.push(mark.name.into());
        self
    }

    /// Appends a fault. The caller keeps the faults in the order of their times.
    pub fn with(mut self, at_ms: u64, for_ms: u64, kind: Kind) -> Plan {
        self.faults.push(Fault { at_ms, for_ms, kind });
        self
    }
}
