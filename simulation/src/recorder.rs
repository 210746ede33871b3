//! Records what happens in a run: calls, faults, and what nodes report; checks the invariants on the way.
//!
//! Invariants
//! * Every line carries simulated time and follows from the seed alone. It contains no address, no path and no real
//!   time.
//!
//! Not here: how the trace is shown (`printer.rs`, `report.rs`).

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet, VecDeque},
    fmt::Write as _,
    rc::Rc,
};

use jangbu_client::Cursor;
use jangbu_proto::cluster::v1::StatusReply;
use serde::{Deserialize, Serialize};

use crate::{
    actors::member_changes::MemberChanges,
    auditor::{Books, limits::Limits, records::*},
    call_text,
    coverage::{self, Lasted},
    invariants::{self, AcknowledgedMember, Invariant, Notice, Observation, payments_go_on::Healthy},
    marks::{self, Mark},
    plan::{GrowthStage, Network},
    printer::{Printer, Verbosity},
};

/// What the consumer has stored.
#[derive(Default)]
pub struct Consumed {
    /// Its filter; 0 is all ledgers.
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
    pub for_ms: u64,
    /// Reached if it is read from within its lease, after another leader has acknowledged a write.
    pub mark: &'static Mark,
}

/// The phases of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// The cluster is initialized and its accounts are created.
    Founding,
    /// Load and faults.
    Load,
    /// All faults have ended; clients finish their open calls.
    Healing,
    /// The final state of all replicas has been read.
    Done,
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
    /// `deposition`: at which stage the leader is deposed, and for how many milliseconds it is cut off.
    Grow {
        new: [usize; 2],
        deposition: Option<(GrowthStage, u64)>,
    },
    Finalize,
}

#[derive(Default)]
pub struct RunData {
    pub history: Vec<Call>,
    pub story: Vec<Line>,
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
    pub disks_wanted: bool,
    pub callers_running: usize,
    /// The plan's network, from which actors derive their time limits.
    pub network: Network,
    /// Whether each member has served a payment since the faults ended.
    pub has_recovered: bool,
    /// Nodes that were told to stop and have not ended yet.
    pub stopping: BTreeSet<usize>,
    /// A binary was refused as too old for the cluster's version.
    pub older_refused: bool,
    pub books: Option<Books>,
    /// The quota and the low disks that the run has had.
    pub limits: Limits,
    /// What the consumer of change events has stored, if the run has one.
    pub consumed: Option<Consumed>,
    /// Requests with an unknown outcome, as indexes of `history`.
    pub unknown: Vec<usize>,
    pub unknown_resolved: usize,
    /// How often each mark was reached.
    pub marks: BTreeMap<&'static str, u64>,
    pub committed: u64,
    /// When each fault began and ended.
    pub faults: Vec<Lasted>,
    /// When which majorities were healthy.
    pub healthy: Vec<Healthy>,
    /// When the leader of each term was first seen; the last term.
    pub leaders: Vec<u64>,
    last_leaders_term: u64,
    /// Nodes that lost unsynced writes in their last crash.
    pub torn: BTreeSet<usize>,
    trace: u64,
    trace_lines: u64,
    invariants: Vec<Box<dyn Invariant>>,
    /// The indexes of the nodes that are read replicas. They report no status.
    pub read_replicas: Vec<usize>,
    /// Node ids by index.
    pub ids: BTreeMap<usize, u64>,
    /// Nodes whose synced data the plan took: no invariant applies to them until they are replaced.
    pub lost: BTreeSet<usize>,
}

/// The recorder of a run, shared by all its parts. Clones are the same recorder.
#[derive(Clone)]
pub struct Recorder {
    data: Rc<RefCell<RunData>>,
    phase: Rc<Cell<Phase>>,
    now_ns: Rc<Cell<u64>>,
    printer: Rc<RefCell<Printer>>,
    /// Messages may arrive twice in this run.
    echoes: bool,
}

impl Recorder {
    /// `echoes`: messages may arrive twice in this run.
    pub fn new(verbosity: Verbosity, echoes: bool) -> Self {
        let data = RunData { invariants: invariants::all(), trace: 0xcbf2_9ce4_8422_2325, ..RunData::default() };
        Self {
            data: Rc::new(RefCell::new(data)),
            phase: Rc::new(Cell::new(Phase::Founding)),
            now_ns: Rc::default(),
            printer: Rc::new(RefCell::new(Printer::new(verbosity))),
            echoes,
        }
    }

    pub fn data(&self) -> std::cell::RefMut<'_, RunData> {
        self.data.borrow_mut()
    }

    pub fn network(&self) -> Network {
        self.data().network
    }

    pub fn phase(&self) -> Phase {
        self.phase.get()
    }

    /// Whether clients send requests. They pause while a growing cluster's leader is deposed: their reads would dismiss
    /// its read confirmer before the majority has elected another.
    pub fn is_under_load(&self) -> bool {
        let is_paused = matches!(self.data().command_running, Some(Command::Grow { deposition: Some(_), .. }));
        self.phase() == Phase::Load && !is_paused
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
        turmoil::sim_elapsed().map_or(self.now_ns.get(), |elapsed| elapsed.as_nanos() as u64)
    }

    pub fn line(&self, lane: &str, kind: &'static str, text: String) {
        let at_ns = self.now_ns();
        let mut data = self.data();
        data.note(at_ns, lane, kind, &text);
        print!("{}", self.printer.borrow_mut().line(at_ns, lane, kind, &text));
        data.story.push(Line { at_ns, lane: lane.into(), kind, text });
    }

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

    /// Where messages may arrive twice, another copy of a write may be applied than the one that was answered, even
    /// after "nothing was done": the node that answers can't know.
    fn doubted(&self, mut call: Call) -> Call {
        if self.echoes && call.op.is_write() {
            call.retried = true;
            if let Answer::Unavailable(why) = call.answer {
                call.answer = Answer::Unknown(format!("messages may arrive twice; {why}"));
            }
        }
        call
    }

    /// Records a call that has ended.
    pub fn call(&self, call: Call) {
        let call = self.doubted(call);
        if let Answer::Written { timestamp, .. } = call.answer {
            let (invoked_ns, answered_ns) = (call.invoked_ns, call.answered_ns);
            self.hear(&Notice::Written { invoked_ns, answered_ns, timestamp });
        }
        let text = call_text::short(&call);
        let kind = coverage::outcome(&call.answer);
        let lane = format!("c{}", call.client);
        let digest = match &call.answer {
            Answer::Written { results, steps, .. } => format!("{results:?} {steps:?}"),
            Answer::Read { rows, .. } => format!("{rows:?}"),
            _ => String::new(),
        };
        self.data().note(call.answered_ns, &lane, "answer", &digest);
        self.line(&lane, kind, text);
        print!("{}", self.printer.borrow_mut().whole_call(&lane, &call));
        let mut data = self.data();
        if let Answer::Written { log_index, .. } | Answer::Read { log_index, .. } = call.answer {
            data.committed = data.committed.max(log_index);
        }
        if matches!(call.answer, Answer::Unknown(_)) && call.op.is_write() {
            let place = data.history.len();
            data.unknown.push(place);
        }
        data.history.push(call);
    }

    /// Records a node's status, and checks the invariants on it.
    pub fn observation(&self, observation: Observation) {
        let Observation { at_ns, node, status, .. } = &observation;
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
        let changed = {
            let mut data = self.data();
            data.note(*at_ns, "status", "status", &format!("{node} {text} {:?}", status.digest));
            data.committed = data.committed.max(status.committed_index);
            let is_told = |status: &StatusReply| (status.role.clone(), status.term, status.cluster_version);
            data.observations.get(node).is_none_or(|before| is_told(&before.status) != is_told(status))
        };
        if changed {
            self.line(&format!("n{}", node + 1), "role", format!("{text} version {}", status.cluster_version));
        }
        if self.data().lost.contains(&observation.node) {
            return;
        }
        let marks = {
            let mut data = self.data();
            if status.role == "Leader" && status.term > data.last_leaders_term {
                data.last_leaders_term = status.term;
                data.leaders.push(*at_ns);
                data.disks_wanted = true;
            }
            marks::seen(&observation, data.observations.get(node), &data.observations)
        };
        marks.into_iter().for_each(|mark| self.mark(mark));
        let mut invariants = std::mem::take(&mut self.data().invariants);
        for invariant in &mut invariants {
            if let Some(text) = invariant.check(&observation) {
                self.violation(invariant.name(), text);
            }
        }
        let mut data = self.data();
        data.invariants = invariants;
        data.observations.insert(observation.node, observation);
    }

    /// Passes on an event that no node's status shows.
    pub fn hear(&self, notice: &Notice) {
        // Where messages may be replayed, a call has ended only for its client.
        if self.echoes && matches!(notice, Notice::FinalizeOver { .. }) {
            return;
        }
        self.data().invariants.iter_mut().for_each(|invariant| invariant.hear(notice));
    }

    /// Checks the invariants on all disks, as a power failure would leave them now.
    pub fn check_disks(&self, disks: &crate::invariants::Disks<'_>) {
        let mut invariants = std::mem::take(&mut self.data().invariants);
        for invariant in &mut invariants {
            if let Some(text) = invariant.check_disks(disks) {
                self.violation(invariant.name(), text);
            }
        }
        self.data().invariants = invariants;
    }

    /// The leader by the nodes' own reports: the one with the highest term.
    pub fn leader(&self) -> Option<usize> {
        let data = self.data();
        let leaders = data.observations.values().filter(|observation| observation.status.role == "Leader");
        leaders.max_by_key(|observation| observation.status.term).map(|observation| observation.node)
    }

    /// A hash of everything that was recorded, and the number of lines.
    pub fn trace(&self) -> (u64, u64) {
        let data = self.data();
        (data.trace, data.trace_lines)
    }
}

impl RunData {
    /// Whether the disks must be checked now; resets the wish.
    pub fn wants_disks(&mut self) -> bool {
        std::mem::take(&mut self.disks_wanted) || !self.acknowledged_members.is_empty()
    }

    /// FNV-1a over every line: enough to tell two traces apart.
    fn note(&mut self, at_ns: u64, lane: &str, kind: &str, text: &str) {
        let mut line = String::new();
        write!(line, "{at_ns} {lane} {kind} {text}").expect("writing to a String can't fail");
        for byte in line.bytes() {
            self.trace = (self.trace ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
        }
        self.trace_lines += 1;
    }
}
