//! Executes one run: a plan in, an outcome out.
//!
//! Invariants
//! * One process makes one run (`runner.rs`): tokio's task ids are process-global and decide the order in which a crash
//!   drops tasks.
//! * A run that can't decide has failed.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    auditor::{self, Books, Verdict, call_text, double_bookings, records::*},
    cluster::{Cluster, RunStats},
    injected_fault::InjectedFault,
    invariants::{
        each_event_arrives_once, leaders_stay,
        payments_go_on::{self, Pause},
        suspensions_hold,
    },
    mark_detection,
    marks::{self, MarkCount},
    plan::Plan,
    printer::Verbosity,
    race_summary::{self, RaceSummary},
    recorder::{Line, Recorder, SKIPPED, Violation},
    time::{NS_PER_MS, as_seconds},
};

/// The invariant that a run violates if it doesn't reach the situation that its scenario is for.
pub const SCENARIO_HAPPENS: &str = "the_scenario_happens";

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
    /// By fault: the longest time without an acknowledged payment while a majority was healthy.
    #[serde(default)]
    pub pauses_ms: BTreeMap<String, u64>,
    /// How often a leader was elected after the first.
    #[serde(default)]
    pub leader_changes: u64,
    /// Transfers by status.
    pub statuses: BTreeMap<String, u64>,
    pub faults: BTreeMap<String, u64>,
    /// How many faults didn't happen as planned, by fault and reason.
    pub faults_skipped: BTreeMap<String, u64>,
    pub marks: BTreeMap<String, u64>,
    /// The summary of the race for the wallets, line by line, if clients race.
    #[serde(default)]
    pub race_summary: Vec<String>,
    pub unknown_resolved: u64,
    /// How many requests were applied without a response to the client.
    pub unacknowledged_attempts: u64,
    /// How many ids an unacknowledged attempt must have used up.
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
    pub fn print_race_summary(&self) {
        if !self.race_summary.is_empty() {
            let verdict = if self.violations.is_empty() { "passed" } else { "failed" };
            println!("\nRace summary for seed {} ({verdict})\n  {}\n", self.seed, self.race_summary.join("\n  "));
        }
    }
}

/// A run with its whole trace, for the report.
pub struct RecordedRun {
    pub plan: Plan,
    pub outcome: Outcome,
    pub lines: Vec<Line>,
    pub history: Vec<Call>,
    pub faults: Vec<InjectedFault>,
}

/// Runs a plan, and then makes the checks that need the whole history.
pub fn run(plan: &Plan, verbosity: Verbosity) -> RecordedRun {
    let recorder = Recorder::new(verbosity, plan.needs_relay());
    let mut cluster = Cluster::new(plan, recorder.clone());
    let stats = cluster.run();

    let finished = FinishedRun::take_from(&recorder, plan);
    finished.check_double_bookings();
    finished.report_verdict();
    if let Some(books) = &finished.books {
        if let Some(vouchers) = cluster.vouchers.take() {
            vouchers.check(books, &recorder);
        }
        finished.check_consumed_events(books);
        finished.check_audit_trail(books);
    }
    finished.check_pauses();
    finished.check_elections();
    finished.count_marks();
    finished.check_scenario_happened();

    let outcome = finished.outcome(&stats);
    let lines = std::mem::take(&mut recorder.data().trace);
    let faults = std::mem::take(&mut recorder.data().faults);
    RecordedRun { plan: plan.clone(), outcome, lines, history: finished.history, faults }
}

/// The history of a run that has ended, and what follows from it. The checks report violations to the recorder.
struct FinishedRun<'a> {
    plan: &'a Plan,
    recorder: &'a Recorder,
    history: Vec<Call>,
    /// The final state of the ledger, unless it could not be read.
    books: Option<Books>,
    verdict: Verdict,
    /// The times without an acknowledged payment while a majority was healthy.
    pauses: Vec<Pause>,
    /// The faults, including those that were skipped in part. Their first steps may have stopped a node.
    attempted_faults: Vec<InjectedFault>,
    race: RaceSummary,
}

impl<'a> FinishedRun<'a> {
    /// Takes the history and the books out of the recorder, and audits them.
    fn take_from(recorder: &'a Recorder, plan: &'a Plan) -> Self {
        let mut data = recorder.data();
        let history = std::mem::take(&mut data.history);
        let books = data.books.take();
        let attempted_faults = data.faults.clone();
        data.faults.retain(|fault| fault.skip_reason.is_none());

        let verdict = auditor::audit(
            &history,
            books.as_ref().unwrap_or(&Books::default()),
            plan.tuning.page_text_bytes_max,
            &data.limits,
        );
        let pauses = payments_go_on::find(&history, &data.healthy_periods);
        let race = race_summary::summarize(plan, &history, &data.faults, books.as_ref());
        Self { plan, recorder, history, books, verdict, pauses, attempted_faults, race }
    }

    /// Reports the first transfer or step that was booked twice.
    fn check_double_bookings(&self) {
        let Some(found) = double_bookings::find(&self.history).into_iter().next() else { return };
        let mut text = format!("The cluster booked {} twice.", found.booking);
        for index in [found.first_call, found.second_call] {
            text.push_str(&describe_call(&self.history[index], index));
        }
        let at_ns = self.history[found.second_call].answered_ns;
        self.recorder.violation_at(double_bookings::NAME, text, at_ns, Some(found.second_call));
    }

    /// Reports the auditor's violations. Without the books they mean nothing, so the run then fails for that reason,
    /// unless it has failed already.
    fn report_verdict(&self) {
        let recorder = self.recorder;
        if self.books.is_none() {
            if recorder.data().violations.is_empty() {
                recorder.violation("the_cluster_heals", "the books could not be read in the end".into());
            }
            return;
        }

        for (index, violation) in self.verdict.violations.iter().enumerate() {
            let mut text = violation.text.clone();
            if let Some(call_index) = violation.call {
                text.push_str(&describe_call(&self.history[call_index], call_index));
            }
            let log_time = self.verdict.log_times.get(&index).copied();
            let at_ns = first_visible_ns(&self.history, violation.call, log_time).unwrap_or(recorder.now_ns());
            recorder.violation_at(violation.invariant, text, at_ns, violation.call);
        }
    }

    /// Checks that the consumer, if the run has one, has stored each change event once.
    fn check_consumed_events(&self, books: &Books) {
        let Some(consumed) = self.recorder.data().consumed.take() else { return };
        if let Some(text) = each_event_arrives_once::check(consumed.ledger, &consumed.events, &books.events) {
            self.recorder.violation(each_event_arrives_once::NAME, text);
        }
    }

    /// Checks that the audit trail has each acknowledged command, and that its suspensions have had their effect.
    fn check_audit_trail(&self, books: &Books) {
        let trail = std::mem::take(&mut self.recorder.data().audit_trail);
        let acknowledged = std::mem::take(&mut self.recorder.data().acknowledged_records);
        if let Some(record) = acknowledged.iter().find(|record| !trail.contains(record)) {
            let text = format!("the acknowledged record {} of entry {} is missing", record.number, record.log_index);
            self.recorder.violation("commands_are_recorded", text);
        }
        if let Err(text) = suspensions_hold::check(&trail, &self.history, &books.events) {
            self.recorder.violation(suspensions_hold::NAME, text);
        }
    }

    /// Reports the first pause of payments that is longer than the faults justify.
    fn check_pauses(&self) {
        for pause in &self.pauses {
            if let Some(text) = payments_go_on::check(pause, &self.attempted_faults, self.plan.network) {
                return self.recorder.violation_at("payments_go_on", text, pause.to_ns, None);
            }
        }
    }

    /// Checks the number of leader changes against the plan's limit, and against the faults.
    fn check_elections(&self) {
        let data = self.recorder.data();
        let leaders_count = data.elections.len();
        // The operator who changes the members also transfers the leadership, and removes leaders.
        let end_ns = data.member_changes.began_ns.unwrap_or(u64::MAX);
        let elections = Vec::from_iter(data.elections.iter().copied().filter(|election| election.at_ns < end_ns));
        let aftermath_ns = self.plan.network.scale_ms(leaders_stay::AFTERMATH_MS) * NS_PER_MS;
        let unjustified = leaders_stay::check(&elections, &self.attempted_faults, self.plan.nodes, aftermath_ns);
        drop(data);

        if let Some((at_ns, text)) = unjustified {
            self.recorder.violation_at(leaders_stay::NAME, text, at_ns, None);
        }
        if self.plan.leaders_max.is_some_and(|max| leaders_count > max) {
            self.recorder.violation(leaders_stay::NAME, format!("{leaders_count} leaders were elected"));
        }
    }

    /// Counts the marks, which are rare situations that the run has reached, that only the whole history shows.
    fn count_marks(&self) {
        let mut data = self.recorder.data();
        let history = &self.history;
        let no_books = Books::default();
        let books = self.books.as_ref().unwrap_or(&no_books);
        let mut counts = mark_detection::in_history(history, books, &data.elections);
        let reads_count = mark_detection::places::reads_in_lost_data_center(self.plan, history, &data.faults);
        counts.push(marks::READ_IN_LOST_DATA_CENTER.times(reads_count));
        for mark in mark_detection::limits::in_history(history) {
            counts.push(mark.times(1));
        }
        for mark in mark_detection::names::in_history(history, books) {
            counts.push(mark.times(1));
        }
        let suspended_count = history.iter().filter(|call| suspensions_hold::is_suspended(&call.answer)).count();
        counts.push(marks::WRITE_SUSPENDED.times(suspended_count as u64));
        if self.race.races_count >= race_summary::RACES_MIN {
            counts.push(marks::RACED_OFTEN.times(self.race.races_count as u64));
        }

        for MarkCount { name, count } in counts {
            if count > 0 {
                *data.marks.entry(name).or_default() += count;
            }
        }
    }

    /// Checks that the run has had the marks and faults that its plan requires. Such a violation adds no line to the
    /// trace.
    fn check_scenario_happened(&self) {
        let mut data = self.recorder.data();
        let unreached = self.plan.must_reach.iter().filter(|mark| !data.marks.contains_key(mark.as_str()));
        let mut texts = Vec::from_iter(unreached.map(|mark| format!("never reached: {mark}")));
        if !self.plan.allows_skipped_faults {
            for skipped in count_skipped(&data.trace).keys() {
                texts.push(format!("skipped {skipped}; to allow this, set `allows_skipped_faults = true`"));
            }
        }

        let at_ns = self.recorder.now_ns();
        for text in texts {
            data.violations.push(Violation { invariant: SCENARIO_HAPPENS.into(), text, at_ns, call: None });
        }
    }

    /// Sums the run up, after all checks. Real time and CPU time are left for the runner to fill in.
    fn outcome(&self, stats: &RunStats) -> Outcome {
        let data = self.recorder.data();
        let status_name = |status: &u32| auditor::codes::transfer::name(*status).to_lowercase();
        Outcome {
            seed: self.plan.seed,
            violations: earliest_first(data.violations.clone()),
            simulated_ms: stats.simulated_ms,
            trace: format!("{:016x}", data.trace_hash),
            trace_lines: data.trace_lines,
            calls: self.history.len() as u64,
            transfers: self.verdict.statuses.values().sum(),
            pauses_ms: payments_go_on::longest_by_fault(&self.pauses, &data.faults),
            leader_changes: data.elections.len().saturating_sub(1) as u64,
            statuses: self.verdict.statuses.iter().map(|(status, count)| (status_name(status), *count)).collect(),
            faults: stats.faults.iter().map(|(kind, count)| ((*kind).to_owned(), *count)).collect(),
            faults_skipped: count_skipped(&data.trace),
            marks: data.marks.iter().map(|(mark, count)| ((*mark).to_owned(), *count)).collect(),
            race_summary: self.race.lines.clone(),
            unknown_resolved: data.unknown_resolved as u64,
            unacknowledged_attempts: self.verdict.unacknowledged_attempts as u64,
            assumed_burnt: self.verdict.assumed_burnt as u64,
            change_events: self.books.as_ref().map_or(0, |books| books.events.len() as u64),
            syncs: stats.syncs,
            writes_lost: stats.writes_lost,
            disk_failures: stats.disk_failures,
            real_ms: 0,
            cpu_us: 0,
        }
    }
}

/// Returns when a client could first see a violation that the auditor found. Returns `None` if only the final state
/// shows it.
///
/// Log time follows clocks that may be wrong, so it is converted by the first response that includes it.
fn first_visible_ns(history: &[Call], call_index: Option<usize>, log_time: Option<u64>) -> Option<u64> {
    let first_response_ns = log_time.and_then(|log_time| first_response_including(history, log_time));
    let Some(call_index) = call_index else { return first_response_ns };

    // The violation of a call became visible during that call.
    let call = &history[call_index];
    let visible_ns = first_response_ns.unwrap_or(call.answered_ns).min(call.answered_ns);
    Some(visible_ns.max(call.invoked_ns))
}

/// Returns the simulated time of the first response whose timestamp is at least `log_time`.
fn first_response_including(history: &[Call], log_time: u64) -> Option<u64> {
    let including = history.iter().filter(|call| match call.answer {
        Answer::Written { timestamp, .. } | Answer::Read { timestamp, .. } => log_time <= timestamp,
        _ => false,
    });
    including.map(|call| call.answered_ns).min()
}

/// Sorts violations by time. Drops those about unreached marks if there is any other, because a run that has found a
/// violation needs no further proof that it tested something.
fn earliest_first(mut violations: Vec<Violation>) -> Vec<Violation> {
    if violations.iter().any(|violation| violation.invariant != SCENARIO_HAPPENS) {
        violations.retain(|violation| violation.invariant != SCENARIO_HAPPENS);
    }
    violations.sort_by_key(|violation| violation.at_ns);
    violations
}

/// Counts the faults that didn't happen as planned, by fault and reason.
fn count_skipped(lines: &[Line]) -> BTreeMap<String, u64> {
    let mut counts: BTreeMap<String, u64> = BTreeMap::new();
    for line in lines.iter().filter(|line| line.lane == "faults" && line.kind == SKIPPED) {
        *counts.entry(line.text.clone()).or_default() += 1;
    }
    counts
}

/// Describes a call in indented lines, which follow the text of its violation.
fn describe_call(call: &Call, index: usize) -> String {
    format!(
        "\n    call {index} of c{}, called at {:.3} s, answered at {:.3} s{}:\n    {}",
        call.client,
        as_seconds(call.invoked_ns),
        as_seconds(call.answered_ns),
        if call.retried { ", may have been attempted more than once" } else { "" },
        call_text::short(call)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{plan::file, scenarios};

    #[test]
    fn a_skipped_fault_is_hidden_and_fails_only_a_users_file() {
        let violations_count = |plan: Plan| {
            let recorder = Recorder::new(Verbosity::Silent, false);
            recorder.line("faults", SKIPPED, "swizzle: no node was drawn".into());
            recorder.data().faults.push(InjectedFault { skip_reason: Some("a reason"), ..InjectedFault::default() });
            FinishedRun::take_from(&recorder, &plan).check_scenario_happened();
            assert!(recorder.data().faults.is_empty());
            recorder.data().violations.len()
        };
        assert_eq!(violations_count(file::parse("").unwrap().plan), 1);
        assert_eq!(violations_count(file::parse("allows_skipped_faults = true").unwrap().plan), 0);
        assert_eq!(violations_count(scenarios::find("quiet").unwrap().plan_of(0)), 0);
        assert_eq!(violations_count(Plan::of_seed(0)), 0);
    }
}
