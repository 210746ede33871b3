//! Records what happens in a run: calls, faults, and what nodes report; checks the invariants on the way.
//!
//! Invariants
//! * Every line carries simulated time and follows from the seed alone. It contains no address, no path and no real
//!   time.
//!
//! Not here: how the trace is shown (`printer.rs`, `report.rs`).

mod member_changes;

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet, VecDeque},
    rc::Rc,
};

use jangbu_client::Cursor;
use jangbu_proto::cluster::v1::{AuditRecord, StatusReply};
use serde::{Deserialize, Serialize};

pub use self::member_changes::{HostAction, MemberChanges};
use crate::{
    auditor::{Books, call_text, limits::Limits, records::*},
    injected_fault::InjectedFault,
    invariants::{self, AcknowledgedMember, Disks, Invariant, Notice, Observation, leaders_stay::Election},
    mark_detection,
    marks::Mark,
    plan::{GrowthStage, Network},
    printer::{Printer, Verbosity},
};

/// The kind of the trace's lines about faults that didn't happen as planned.
pub const SKIPPED: &str = "skipped";

// The parameters of the 64-bit FNV-1a hash, which is enough to tell two traces apart.
const FNV_OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
const FNV_PRIME: u64 = 0x0000_0100_0000_01b3;

/// A period in which one majority was healthy and connected.
#[derive(Debug, Clone, Copy)]
pub struct HealthyPeriod {
    pub from_ns: u64,
    pub to_ns: u64,
}

/// What the consumer has stored.
#[derive(Default)]
pub struct ConsumerState {
    /// The ledger whose events the consumer reads, or 0 for all ledgers.
    pub ledger: u32,
    pub events: Vec<ChangeEvent>,
    pub cursor: Cursor,
}

/// A leader to be cut off from the majority.
pub struct Deposition {
    pub leader: usize,
    /// The nodes that it still reaches.
    pub companions: Vec<usize>,
    /// For so long the majority receives entries and syncs none. It then acknowledges these, and the cut follows.
    pub stall_ms: u64,
    /// Whether the joint configuration that follows the stall reaches the majority before the cut.
    pub replicates_joint: bool,
    pub for_ms: u64,
    /// The mark that is reached if the old leader is read from within its lease, after another leader has acknowledged
    /// a write.
    pub mark: &'static Mark,
}

/// The phases of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// The cluster is initialized and its accounts are created.
    Bootstrap,
    /// Load and faults.
    Load,
    /// All faults have ended; clients finish their open calls.
    Healing,
    /// The final state of all replicas has been read.
    Done,
}

/// The state of the liveness phase, which is the last part of [`Phase::Load`] (`cluster/liveness.rs`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Liveness {
    #[default]
    NotBegun,
    Running,
    Over,
}

/// A line of the trace.
#[derive(Debug, Clone, Serialize)]
pub struct Line {
    pub at_ns: u64,
    /// What it is about: a host, `faults` or `invariant`.
    pub lane: String,
    pub kind: &'static str,
    pub text: String,
}

/// An invariant that did not hold.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Violation {
    pub invariant: String,
    pub text: String,
    pub at_ns: u64,
    /// The index in the history of the call that showed it.
    #[serde(default)]
    pub call: Option<usize>,
}

/// A command for the operator; see `actors::operator`.
#[derive(Debug, Clone)]
pub enum Command {
    Snapshot {
        node: usize,
    },
    MoveLeader,
    Replace {
        old: usize,
        new: usize,
    },
    /// `deposition`: at which stages a leader is deposed, and for how many milliseconds it is cut off.
    Grow {
        new: [usize; 2],
        deposition: Option<(Vec<GrowthStage>, u64)>,
    },
    Finalize,
}

/// All that a run has recorded, and the state that its actors share with the cluster.
#[derive(Default)]
pub struct RunData {
    pub liveness: Liveness,
    /// Whether the load has reached `Plan::quiet_from_ms`.
    pub is_quiet: bool,
    pub history: Vec<Call>,
    /// The lines of the trace.
    pub trace: Vec<Line>,
    pub violations: Vec<Violation>,
    /// The last status of each node.
    pub observations: BTreeMap<usize, Observation>,
    pub commands: VecDeque<Command>,
    pub command_running: Option<Command>,
    /// A cut that the operator's command has timed, until the cluster makes it.
    pub deposition: Option<Deposition>,
    /// Membership changes that were acknowledged to an operator, until the disks were checked for them.
    pub acknowledged_members: Vec<AcknowledgedMember>,
    pub member_changes: MemberChanges,
    /// A new leader was seen: the votes for it must be durable already, so the disks are checked at once.
    pub needs_disk_check: bool,
    pub callers_running: usize,
    /// The plan's network, from which actors derive their time limits.
    pub network: Network,
    /// Whether each member has served a payment since the faults ended.
    pub has_recovered: bool,
    /// Nodes that were told to stop and have not ended yet.
    pub stopping: BTreeSet<usize>,
    /// A binary was refused as too old for the cluster's version.
    pub has_refused_older_binary: bool,
    pub books: Option<Books>,
    /// The audit trail, which is read after the books.
    pub audit_trail: Vec<AuditRecord>,
    /// The audit records that the administrators have received as responses.
    pub acknowledged_records: Vec<AuditRecord>,
    /// The quota and the low disks that the run has had.
    pub limits: Limits,
    /// What the consumer of change events has stored, if the run has one.
    pub consumed: Option<ConsumerState>,
    /// Requests with an unknown outcome, as indexes of `history`.
    pub unknown_writes: Vec<usize>,
    pub unknown_resolved: usize,
    /// How often each mark was reached.
    pub marks: BTreeMap<&'static str, u64>,
    /// The highest log index that a response or a status has shown as committed.
    pub committed_index: u64,
    /// When each fault began and ended.
    pub faults: Vec<InjectedFault>,
    /// When which majorities were healthy.
    pub healthy_periods: Vec<HealthyPeriod>,
    /// When the leader of each term was first seen.
    pub elections: Vec<Election>,
    /// The highest term in which a leader was seen.
    last_leader_term: u64,
    /// Nodes that lost unsynced writes in their last crash.
    pub torn_nodes: BTreeSet<usize>,
    /// A hash of everything that was recorded.
    pub trace_hash: u64,
    /// How many lines the hash covers. That includes the statuses and responses that the trace doesn't show.
    pub trace_lines: u64,
    invariants: Vec<Box<dyn Invariant>>,
    /// The indexes of the nodes that are read replicas. They report no status.
    pub read_replicas: Vec<usize>,
    /// Node ids by index.
    pub ids: BTreeMap<usize, u64>,
    /// Nodes whose synced data the plan took: no invariant applies to them until they are replaced.
    pub lost_nodes: BTreeSet<usize>,
    /// The nodes that have had a falsified digest.
    pub wrong_digests: BTreeSet<usize>,
    /// Describes the damage whose outcome is still open. It is `None` until the faults have ended.
    pub unsettled_damage: Option<Vec<String>>,
}

/// The recorder of a run, shared by all its parts. Clones are the same recorder.
#[derive(Clone)]
pub struct Recorder {
    data: Rc<RefCell<RunData>>,
    phase: Rc<Cell<Phase>>,
    now_ns: Rc<Cell<u64>>,
    printer: Rc<RefCell<Printer>>,
    /// Messages may arrive twice in this run.
    duplicates_messages: bool,
}

impl Recorder {
    /// Creates the recorder of a run. `duplicates_messages` tells whether messages may arrive twice in it.
    pub fn new(verbosity: Verbosity, duplicates_messages: bool) -> Self {
        let data = RunData { invariants: invariants::all(), trace_hash: FNV_OFFSET_BASIS, ..RunData::default() };
        Self {
            data: Rc::new(RefCell::new(data)),
            phase: Rc::new(Cell::new(Phase::Bootstrap)),
            now_ns: Rc::default(),
            printer: Rc::new(RefCell::new(Printer::new(verbosity))),
            duplicates_messages,
        }
    }

    /// Borrows the run's data. Drop the guard before an `await`, and before the next call to the recorder.
    pub fn data(&self) -> std::cell::RefMut<'_, RunData> {
        self.data.borrow_mut()
    }

    pub fn network(&self) -> Network {
        self.data().network
    }

    pub fn phase(&self) -> Phase {
        self.phase.get()
    }

    /// Returns whether clients send requests. They pause while a growing cluster's leader is deposed: their reads would
    /// dismiss its read confirmer before the majority has elected another leader.
    pub fn is_under_load(&self) -> bool {
        let is_paused = matches!(self.data().command_running, Some(Command::Grow { deposition: Some(_), .. }));
        self.is_injecting_faults() && !is_paused && !self.data().is_quiet
    }

    /// Returns whether the load has begun, and neither the liveness phase nor the healing has.
    pub fn is_injecting_faults(&self) -> bool {
        self.phase() == Phase::Load && self.data().liveness == Liveness::NotBegun
    }

    pub fn enter(&self, phase: Phase) {
        self.phase.set(phase);
        self.line("run", "phase", format!("{phase:?}"));
    }

    /// Sets the time for the moments between steps, when turmoil has none.
    pub fn set_now(&self, ns: u64) {
        self.now_ns.set(ns);
    }

    pub fn now_ns(&self) -> u64 {
        match turmoil::sim_elapsed() {
            Some(elapsed) => elapsed.as_nanos() as u64,
            None => self.now_ns.get(),
        }
    }

    /// Adds a line to the trace, and prints it if the verbosity asks for that.
    pub fn line(&self, lane: &str, kind: &'static str, text: String) {
        let at_ns = self.now_ns();
        let mut data = self.data();
        data.hash_line(at_ns, lane, kind, &text);
        print!("{}", self.printer.borrow_mut().line(at_ns, lane, kind, &text));
        data.trace.push(Line { at_ns, lane: lane.into(), kind, text });
    }

    /// Notes that the newest waiting fault of a kind has happened. With `node`, only the faults of that node count.
    pub fn confirm_fault(&self, kind: &str, node: Option<usize>) {
        let mut data = self.data();
        let mut waiting = data.faults.iter_mut().filter(|fault| fault.kind == kind && fault.skip_reason.is_some());
        if let Some(fault) = waiting.rfind(|fault| node.is_none_or(|node| fault.nodes.contains(&node))) {
            fault.skip_reason = None;
        }
    }

    /// Counts that the run has reached a mark.
    pub fn mark(&self, mark: &'static Mark) {
        *self.data().marks.entry(mark.name).or_default() += 1;
    }

    pub fn violation(&self, invariant: &str, text: String) {
        self.violation_at(invariant, text, self.now_ns(), None);
    }

    /// Records a violation that is found later than it happened.
    pub fn violation_at(&self, invariant: &str, text: String, at_ns: u64, call: Option<usize>) {
        self.line("invariant", "BROKEN", format!("{invariant}: {text}"));
        self.data().violations.push(Violation { invariant: invariant.into(), text, at_ns, call });
    }

    /// Marks a write as possibly applied without a response, if messages may arrive twice. A second copy of the request
    /// may then be applied even after "nothing was done", and the node that answers can't know that.
    fn allow_for_duplicates(&self, mut call: Call) -> Call {
        if self.duplicates_messages && call.op.is_write() {
            call.retried = true;
            if let Answer::Unavailable(why) = call.answer {
                call.answer = Answer::Unknown(format!("messages may arrive twice; {why}"));
            }
        }
        call
    }

    /// Records a call that has ended.
    pub fn call(&self, call: Call) {
        let call = self.allow_for_duplicates(call);
        if let Answer::Written { timestamp, .. } = call.answer {
            self.notify(&Notice::Written { invoked_ns: call.invoked_ns, answered_ns: call.answered_ns, timestamp });
        }
        self.trace_call(&call);

        let mut data = self.data();
        if let Answer::Written { log_index, .. } | Answer::Read { log_index, .. } = call.answer {
            data.committed_index = data.committed_index.max(log_index);
        }
        if matches!(call.answer, Answer::Unknown(_)) && call.op.is_write() {
            let index = data.history.len();
            data.unknown_writes.push(index);
        }
        data.history.push(call);
    }

    /// Adds a call to the trace. Its line is a summary, and the hash also covers all its results or rows.
    fn trace_call(&self, call: &Call) {
        let lane = format!("c{}", call.client);
        let content = match &call.answer {
            Answer::Written { results, steps, .. } => format!("{results:?} {steps:?}"),
            Answer::Read { rows, .. } => format!("{rows:?}"),
            _ => String::new(),
        };
        self.data().hash_line(call.answered_ns, &lane, "answer", &content);

        self.line(&lane, call_text::outcome_name(&call.answer), call_text::short(call));
        print!("{}", self.printer.borrow_mut().whole_call(&lane, call));
    }

    /// Records a node's status, and checks the invariants on it, unless the plan has destroyed the node's data.
    pub fn observation(&self, mut observation: Observation) {
        self.trace_status(&observation);

        let mut data = self.data();
        data.committed_index = data.committed_index.max(observation.status.committed_index);
        if data.lost_nodes.contains(&observation.node) {
            return;
        }
        if data.wrong_digests.contains(&observation.node) {
            observation.status.digest.clear();
        }
        data.note_new_leader(&observation);
        let previous = data.observations.get(&observation.node);
        let reached = mark_detection::in_status(&observation, previous, &data.observations);
        drop(data);

        for mark in reached {
            self.mark(mark);
        }
        self.check_invariants(|invariant| invariant.check(&observation));
        self.data().observations.insert(observation.node, observation);
    }

    /// Adds a status to the hash of the trace. It gets a line only if the node's role, term or version has changed.
    fn trace_status(&self, observation: &Observation) {
        let Observation { at_ns, node, status, .. } = observation;
        let text = format!(
            "{} term {} last {} committed {} applied {} snapshot {} purged {}",
            status.role,
            status.term,
            status.last_log_index,
            status.committed_index,
            status.applied_index,
            status.snapshot_index,
            status.purged_index
        );
        self.data().hash_line(*at_ns, "status", "status", &format!("{node} {text} {:?}", status.digest));

        let differs_from = |before: &StatusReply| {
            before.role != status.role || before.term != status.term || before.cluster_version != status.cluster_version
        };
        let has_changed = self.data().observations.get(node).is_none_or(|before| differs_from(&before.status));
        if has_changed {
            self.line(&format!("n{}", node + 1), "role", format!("{text} version {}", status.cluster_version));
        }
    }

    /// Notifies the invariants of an event that no node's status shows.
    pub fn notify(&self, notice: &Notice) {
        // Where messages may be replayed, a call has ended only for its client.
        if self.duplicates_messages && matches!(notice, Notice::FinalizeEnded { .. }) {
            return;
        }
        let mut data = self.data();
        for invariant in &mut data.invariants {
            invariant.on_notice(notice);
        }
    }

    /// Checks the invariants on all disks, as a power failure would leave them now.
    pub fn check_disks(&self, disks: &Disks<'_>) {
        self.check_invariants(|invariant| invariant.check_disks(disks));
    }

    /// Runs one check on each invariant, and records the violations.
    fn check_invariants(&self, check: impl Fn(&mut dyn Invariant) -> Option<String>) {
        // Recording a violation borrows the data, so the invariants are moved out of it meanwhile.
        let mut invariants = std::mem::take(&mut self.data().invariants);
        for invariant in &mut invariants {
            if let Some(text) = check(invariant.as_mut()) {
                self.violation(invariant.name(), text);
            }
        }
        self.data().invariants = invariants;
    }

    /// Returns the node with the highest term among those whose last status says that they lead.
    pub fn leader(&self) -> Option<usize> {
        let data = self.data();
        let leaders = data.observations.values().filter(|observation| observation.status.role == "Leader");
        let newest = leaders.max_by_key(|observation| observation.status.term)?;
        Some(newest.node)
    }
}

impl RunData {
    /// Returns whether the disks must be checked now, and resets `needs_disk_check`.
    pub fn take_disk_check_request(&mut self) -> bool {
        let has_new_leader = std::mem::take(&mut self.needs_disk_check);
        has_new_leader || !self.acknowledged_members.is_empty()
    }

    /// Notes when a status first shows the leader of a higher term, and asks for a check of the votes on the disks.
    fn note_new_leader(&mut self, Observation { at_ns, node, status, .. }: &Observation) {
        if status.role == "Leader" && status.term > self.last_leader_term {
            self.last_leader_term = status.term;
            self.elections.push(Election { at_ns: *at_ns, leader: *node });
            self.needs_disk_check = true;
        }
    }

    /// Adds a line to the hash of the trace.
    fn hash_line(&mut self, at_ns: u64, lane: &str, kind: &str, text: &str) {
        let line = format!("{at_ns} {lane} {kind} {text}");
        for byte in line.bytes() {
            self.trace_hash ^= u64::from(byte);
            self.trace_hash = self.trace_hash.wrapping_mul(FNV_PRIME);
        }
        self.trace_lines += 1;
    }
}
