//! Executes one run: a plan in, an outcome out.
//!
//! Invariants
//! * One process makes one run (`runner.rs`): tokio's task ids are process-global and decide the order in which a crash
//!   drops tasks.
//! * A run that can't decide has failed.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    auditor::{self, records::*},
    call_text,
    cluster::Cluster,
    coverage::{self, Coverage, Lasted},
    invariants::{each_event_arrives_once, payments_go_on},
    marks,
    plan::Plan,
    printer::Verbosity,
    race_story::{self, RaceStory},
    recorder::{Line, Recorder, Violation},
};

/// The invariant that a run violates if it doesn't reach the situation that its scenario is for.
pub const SCENARIO_HAPPENS: &str = "the_scenario_happens";

/// The kind of the trace's lines about faults that didn't happen as planned.
pub const SKIPPED: &str = "skipped";

/// The outcome of a run, which the child process reports to its parent.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Outcome {
    pub seed: u64,
    /// The violations are sorted by time.
    pub violations: Vec<Violation>,
    pub simulated_ms: u64,
    /// A hash of everything that was recorded, and the number of lines.
    pub trace: String,
    pub trace_lines: u64,
    pub calls: u64,
    pub transfers: u64,
    /// Calls by fault, operation and outcome.
    pub coverage: Coverage,
    /// By fault: the longest time without an acknowledged payment while a majority was healthy.
    #[serde(default)]
    pub pauses_ms: BTreeMap<String, u64>,
    /// Transfers by status.
    pub statuses: BTreeMap<String, u64>,
    pub faults: BTreeMap<String, u64>,
    /// How many faults didn't happen as planned, by fault and reason.
    pub faults_skipped: BTreeMap<String, u64>,
    pub marks: BTreeMap<String, u64>,
    /// The summary of the race for the wallets, line by line, if clients race.
    #[serde(default)]
    pub race_story: Vec<String>,
    pub unknown_resolved: u64,
    pub silent: u64,
    pub assumed_burnt: u64,
    pub change_events: u64,
    pub syncs: u64,
    pub writes_lost: u64,
    pub disk_failures: u64,
    /// Real time, and CPU time of the process; everything else is simulated.
    #[serde(default)]
    pub real_ms: u64,
    #[serde(default)]
    pub cpu_us: u64,
}

impl Outcome {
    /// Prints the summary of the race, if there is one.
    pub fn print_race_story(&self) {
        if !self.race_story.is_empty() {
            let verdict = if self.violations.is_empty() { "passed" } else { "failed" };
            println!("\nThe race of seed {}, which {verdict}\n  {}\n", self.seed, self.race_story.join("\n  "));
        }
    }
}

/// A run with its whole trace, for the report.
pub struct Story {
    pub plan: Plan,
    pub outcome: Outcome,
    pub lines: Vec<Line>,
    pub history: Vec<Call>,
    pub faults: Vec<Lasted>,
}

/// Runs a plan.
pub fn run(plan: &Plan, verbosity: Verbosity) -> Story {
    let recorder = Recorder::new(verbosity, plan.needs_relay());
    let mut cluster = Cluster::new(plan, recorder.clone());
    let ran = cluster.run();
    let vouchers = cluster.vouchers.take();
    let (history, books, consumed) = {
        let mut data = recorder.data();
        (std::mem::take(&mut data.history), data.books.take(), data.consumed.take())
    };
    let limits = std::mem::take(&mut recorder.data().limits);
    let verdict = auditor::judge_at_limits(
        &history,
        books.as_ref().unwrap_or(&auditor::Books::default()),
        plan.tuning.page_text_bytes_max,
        &limits,
    );
    if books.is_some() {
        for (index, violation) in verdict.violations.iter().enumerate() {
            let call = violation.call.map_or(String::new(), |index| describe_call(&history[index], index));
            let log_time = verdict.log_times.get(&index).copied();
            let at_ns = first_visible_ns(&history, violation.call, log_time).unwrap_or(recorder.now_ns());
            recorder.violation_at(violation.invariant, format!("{}{call}", violation.text), at_ns, violation.call);
        }
    } else if recorder.data().violations.is_empty() {
        recorder.violation("the_cluster_heals", "the books could not be read in the end".into());
    }
    if let (Some(books), Some(vouchers)) = (&books, vouchers) {
        vouchers.check(books, &recorder);
    }
    if let (Some(books), Some(consumed)) = (&books, consumed)
        && let Some(text) = each_event_arrives_once::check(consumed.ledger, &consumed.events, &books.events)
    {
        recorder.violation(each_event_arrives_once::NAME, text);
    }
    let pauses = {
        let data = recorder.data();
        payments_go_on::longest(&history, &data.healthy, &data.faults)
    };
    // The operator who changes the members adds faults, so the bound for one kind of fault ends when they begin.
    let early_pauses = {
        let data = recorder.data();
        let healthy = payments_go_on::before(&data.healthy, data.member_changes.began_ns.unwrap_or(u64::MAX));
        payments_go_on::longest(&history, &healthy, &data.faults)
    };
    let early_pause_ms_max = plan.network.scale_ms(payments_go_on::bound_ms(plan.needs_only_an_election()));
    let pause_ms_max = plan.network.scale_ms(payments_go_on::PAUSE_MAX_MS);
    let early_violation = payments_go_on::check(&early_pauses, early_pause_ms_max);
    if let Some((text, at_ns)) = early_violation.or_else(|| payments_go_on::check(&pauses, pause_ms_max)) {
        recorder.violation_at("payments_go_on", text, at_ns, None);
    }
    let leaders = recorder.data().leaders.len();
    if plan.leaders_max.is_some_and(|max| leaders > max) {
        recorder.violation("leaders_stay", format!("{leaders} leaders were elected"));
    }
    let (trace, trace_lines) = recorder.trace();
    let mut data = recorder.data();
    let mut shown = marks::look_back(&history, books.as_ref().unwrap_or(&auditor::Books::default()), &data.leaders);
    let reads_count = marks::places::reads_in_lost_data_center(plan, &history, &data.faults);
    shown.push((&marks::READ_IN_LOST_DATA_CENTER, reads_count));
    shown.extend(marks::limits::reached(&history).into_iter().map(|mark| (mark, 1)));
    let race = match &books {
        Some(books) => race_story::tell(plan, &history, &data.faults, books),
        None => RaceStory::default(),
    };
    if race.races_count >= race_story::RACES_MIN {
        shown.push((&marks::RACED_OFTEN, race.races_count as u64));
    }
    shown.push((&marks::SILENT, verdict.silent as u64));
    shown.push((&marks::CHAIN_FOUND, verdict.chain_events_found as u64));
    shown.push((&marks::CHAIN_CHANGED, verdict.chain_events_changed as u64));
    for (mark, count) in shown.into_iter().filter(|(_, count)| *count > 0) {
        *data.marks.entry(mark.name).or_default() += count;
    }
    for mark in &plan.must_reach {
        if !data.marks.contains_key(mark.as_str()) {
            let (invariant, text) = (SCENARIO_HAPPENS.into(), format!("never reached: {mark}"));
            data.violations.push(Violation { invariant, text, at_ns: recorder.now_ns(), call: None });
        }
    }
    let name = |status: &u32| auditor::codes::transfer::name(*status).to_lowercase();
    let outcome = Outcome {
        seed: plan.seed,
        violations: earliest_first(data.violations.clone()),
        simulated_ms: ran.simulated_ms,
        trace: format!("{trace:016x}"),
        trace_lines,
        calls: history.len() as u64,
        transfers: verdict.statuses.values().sum(),
        coverage: coverage::of(&history, &data.faults),
        pauses_ms: pauses.iter().map(|(fault, pause)| ((*fault).to_owned(), pause.ms())).collect(),
        statuses: verdict.statuses.iter().map(|(status, count)| (name(status), *count)).collect(),
        faults: ran.faults.iter().map(|(kind, count)| ((*kind).to_owned(), *count)).collect(),
        faults_skipped: count_skipped(&data.story),
        marks: data.marks.iter().map(|(mark, count)| ((*mark).to_owned(), *count)).collect(),
        race_story: race.lines,
        unknown_resolved: data.unknown_resolved as u64,
        silent: verdict.silent as u64,
        assumed_burnt: verdict.assumed_burnt as u64,
        change_events: books.map_or(0, |books| books.events.len() as u64),
        syncs: ran.syncs,
        writes_lost: ran.writes_lost,
        disk_failures: ran.disk_failures,
        real_ms: 0,
        cpu_us: 0,
    };
    let (lines, faults) = (std::mem::take(&mut data.story), std::mem::take(&mut data.faults));
    Story { plan: plan.clone(), outcome, lines, history, faults }
}

/// Returns when a client could first see a violation that the auditor found. Returns `None` if only the final state
/// shows it.
///
/// Log time follows clocks that may be wrong, so it is converted by the first response that includes it.
fn first_visible_ns(history: &[Call], call: Option<usize>, log_time: Option<u64>) -> Option<u64> {
    let own_call = call.map(|index| &history[index]);
    let includes_it = |other: &&Call| match other.answer {
        Answer::Written { timestamp, .. } | Answer::Read { timestamp, .. } => {
            log_time.is_some_and(|time| time <= timestamp)
        }
        _ => false,
    };
    let first_ns = history.iter().filter(includes_it).chain(own_call).map(|call| call.answered_ns).min()?;
    Some(first_ns.max(own_call.map_or(0, |call| call.invoked_ns)))
}

/// Sorts violations by time. A run that has found a violation needs no further proof that it tested something.
fn earliest_first(mut violations: Vec<Violation>) -> Vec<Violation> {
    if violations.iter().any(|violation| violation.invariant != SCENARIO_HAPPENS) {
        violations.retain(|violation| violation.invariant != SCENARIO_HAPPENS);
    }
    violations.sort_by_key(|violation| violation.at_ns);
    violations
}

fn count_skipped(lines: &[Line]) -> BTreeMap<String, u64> {
    let mut counts: BTreeMap<String, u64> = BTreeMap::new();
    for line in lines.iter().filter(|line| line.lane == "faults" && line.kind == SKIPPED) {
        *counts.entry(line.text.clone()).or_default() += 1;
    }
    counts
}

fn describe_call(call: &Call, index: usize) -> String {
    format!(
        "\n    call {index} of c{}, called at {:.3} s, answered at {:.3} s{}:\n    {}",
        call.client,
        call.invoked_ns as f64 / 1e9,
        call.answered_ns as f64 / 1e9,
        if call.retried { ", may have been attempted more than once" } else { "" },
        call_text::short(call)
    )
}
