//! Totals of many runs, as text or JSON.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::{Display, Write},
};

use serde::Serialize;

use crate::{marks, run::Outcome};

#[derive(Debug, Default, Serialize)]
pub struct Totals {
    pub commit: String,
    pub seeds: u64,
    /// Seeds with a violation.
    pub failed: Vec<u64>,
    /// In how many seeds each scenario failed.
    pub failed_scenarios: BTreeMap<String, u64>,
    /// In how many seeds each invariant was violated.
    pub violations: BTreeMap<String, u64>,
    /// Seeds that were run twice and gave the same trace.
    pub determinism_checks: u64,
    pub simulated_hours: f64,
    pub real_seconds: f64,
    /// `gate` checks openraft's assertions, `sweep` is what is shipped.
    pub build: String,
    /// CPU time of all first runs, their start and end included.
    pub cpu_seconds: f64,
    /// Simulated time per CPU time.
    pub ratio_cpu: f64,
    /// Simulated time per real time of one process, whatever share of a core it got.
    pub ratio_wall: f64,
    pub transfers_per_cpu_second: f64,
    pub calls: u64,
    pub transfers: u64,
    pub unknown_resolved: u64,
    /// Attempts that were applied without a response to the client.
    pub unacknowledged_attempts: u64,
    pub change_events: u64,
    pub syncs: u64,
    pub writes_lost: u64,
    pub disk_failures: u64,
    pub faults: BTreeMap<String, u64>,
    /// How many faults didn't happen as planned, by fault and reason.
    pub faults_skipped: BTreeMap<String, u64>,
    /// Transfers by status.
    pub statuses: BTreeMap<String, u64>,
    pub marks: BTreeMap<String, u64>,
    /// Marks that this many seeds must have reached and did not.
    pub marks_missing: Vec<&'static str>,
    /// By fault: the longest time without an acknowledged payment in any run while a majority was healthy.
    pub pauses_ms: BTreeMap<String, u64>,
    #[serde(skip)]
    run_seconds: f64,
}

impl Totals {
    /// Adds the outcome of one run.
    pub fn add(&mut self, outcome: &Outcome) {
        self.seeds += 1;
        self.simulated_hours += outcome.simulated_ms as f64 / 3.6e6;
        self.run_seconds += outcome.real_ms as f64 / 1e3;
        self.cpu_seconds += outcome.cpu_us as f64 / 1e6;
        self.calls += outcome.calls;
        self.transfers += outcome.transfers;
        self.unknown_resolved += outcome.unknown_resolved;
        self.unacknowledged_attempts += outcome.unacknowledged_attempts;
        self.change_events += outcome.change_events;
        self.syncs += outcome.syncs;
        self.writes_lost += outcome.writes_lost;
        self.disk_failures += outcome.disk_failures;

        add_counts(&mut self.faults, &outcome.faults);
        add_counts(&mut self.faults_skipped, &outcome.faults_skipped);
        add_counts(&mut self.statuses, &outcome.statuses);
        add_counts(&mut self.marks, &outcome.marks);
        for (fault, ms) in &outcome.pauses_ms {
            let longest = self.pauses_ms.entry(fault.clone()).or_default();
            *longest = (*longest).max(*ms);
        }

        if !outcome.violations.is_empty() {
            self.failed.push(outcome.seed);
            let invariants: BTreeSet<&str> =
                outcome.violations.iter().map(|violation| violation.invariant.as_str()).collect();
            for invariant in invariants {
                *self.violations.entry(invariant.to_owned()).or_default() += 1;
            }
        }
    }

    /// Computes the ratios after the last run. With `requires_marks`, as for random plans, a missing mark is a failure.
    pub fn finish(&mut self, commit: String, real_seconds: f64, requires_marks: bool) {
        self.commit = commit;
        self.real_seconds = real_seconds;
        self.ratio_cpu = self.simulated_hours * 3_600.0 / self.cpu_seconds.max(0.001);
        self.ratio_wall = self.simulated_hours * 3_600.0 / self.run_seconds.max(0.001);
        self.transfers_per_cpu_second = self.transfers as f64 / self.cpu_seconds.max(0.001);
        self.failed.sort_unstable();
        if requires_marks {
            self.marks_missing = marks::missing(self.seeds, &self.marks).into_iter().map(|mark| mark.name).collect();
        }
    }

    /// Returns whether no run failed, and all required marks were reached.
    pub fn is_good(&self) -> bool {
        self.failed.is_empty() && self.marks_missing.is_empty()
    }

    /// Returns totals, violations and unreached required marks; with `details` also the tables of what the runs
    /// covered.
    pub fn table(&self, details: bool) -> String {
        let mut out = String::new();
        let _ = writeln!(out, "\n{} runs, {} failed {:?}", self.seeds, self.failed.len(), self.failed);
        let mut row = |name: &str, value: &dyn Display| {
            let _ = writeln!(out, "  {name:<28} {value}");
        };
        row("commit", &self.commit);
        row("build", &self.build);
        row("determinism checks", &self.determinism_checks);
        row("simulated hours", &format!("{:.3}", self.simulated_hours));
        row("wall-clock seconds", &format!("{:.1}", self.real_seconds));
        row("CPU seconds", &format!("{:.1}", self.cpu_seconds));
        row("simulated / CPU time", &format!("{:.1}", self.ratio_cpu));
        row("simulated / wall, per run", &format!("{:.1}", self.ratio_wall));
        row("calls", &self.calls);
        row("transfers checked", &format!("{} ({:.0} per CPU second)", self.transfers, self.transfers_per_cpu_second));
        row("change events", &self.change_events);
        row("unknown outcomes resolved", &self.unknown_resolved);
        row("unacknowledged attempts", &self.unacknowledged_attempts);
        row("disk: syncs", &self.syncs);
        row("disk: writes torn or lost", &self.writes_lost);
        row("disk: injected failures", &self.disk_failures);

        if details {
            self.write_details(&mut out);
        }
        if !self.faults_skipped.is_empty() {
            write_counts(&mut out, "skipped faults", &self.faults_skipped);
        }
        if !self.failed_scenarios.is_empty() {
            write_counts(&mut out, "failed seeds per scenario", &self.failed_scenarios);
        }
        if !self.violations.is_empty() {
            write_counts(&mut out, "failed seeds per invariant", &self.violations);
        }
        for mark in &self.marks_missing {
            let _ = writeln!(out, "  NEVER REACHED  {mark}: expected at least once in {} seeds", self.seeds);
        }
        out
    }

    /// Writes the tables of what the runs covered, and names the optional marks that no run reached.
    fn write_details(&self, out: &mut String) {
        write_counts(out, "faults", &self.faults);
        write_counts(out, "transfers by status", &self.statuses);
        write_counts(out, "marks reached", &self.marks);
        write_counts(out, "longest write unavailability with a healthy majority, in ms, by fault", &self.pauses_ms);

        let mut unreached: Vec<&str> = marks::TABLE.iter().map(|mark| mark.name).collect();
        unreached.retain(|name| !self.marks.contains_key(*name) && !self.marks_missing.contains(name));
        if !unreached.is_empty() {
            let _ = writeln!(out, "  not reached (not required for this number of runs): {}", unreached.join("; "));
        }
    }
}

fn add_counts(into: &mut BTreeMap<String, u64>, from: &BTreeMap<String, u64>) {
    for (name, count) in from {
        *into.entry(name.clone()).or_default() += count;
    }
}

fn write_counts(out: &mut String, title: &str, counts: &BTreeMap<String, u64>) {
    let _ = writeln!(out, "  {title}");
    if counts.is_empty() {
        let _ = writeln!(out, "    none");
    }
    for (name, count) in counts {
        let _ = writeln!(out, "    {name:<64} {count}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recorder::Violation;

    fn outcome(seed: u64, invariants: &[&str]) -> Outcome {
        let violation =
            |invariant: &&str| Violation { invariant: (*invariant).into(), text: String::new(), at_ns: 0, call: None };
        Outcome {
            seed,
            simulated_ms: 36_000,
            violations: invariants.iter().map(violation).collect(),
            ..Outcome::default()
        }
    }

    #[test]
    fn a_run_that_misses_a_required_mark_fails() {
        let mut totals = Totals::default();
        (0..marks::LEADER_DIED.within_seeds).for_each(|seed| totals.add(&outcome(seed, &[])));
        totals.finish(String::new(), 1.0, true);
        assert!(totals.marks_missing.contains(&marks::LEADER_DIED.name));
        assert!(!totals.is_good());
        assert!(totals.table(false).contains("NEVER REACHED  a leader died"));
        totals.marks_missing.clear();
        totals.finish(String::new(), 1.0, false);
        assert!(totals.is_good(), "a scenario need not meet what seeds must");
    }

    #[test]
    fn the_longest_pause_of_all_runs_is_shown_only_with_details() {
        let mut totals = Totals::default();
        for ms in [300, 2_000, 900] {
            totals.add(&Outcome { pauses_ms: [("kill".to_owned(), ms)].into(), ..outcome(ms, &[]) });
        }
        assert_eq!(totals.pauses_ms["kill"], 2_000);
        assert!(!totals.table(false).contains("kill"));
        let table = totals.table(true);
        assert!(table.lines().any(|line| line.split_whitespace().eq(["kill", "2000"])), "{table}");
    }

    #[test]
    fn violations_are_counted_by_seed() {
        let mut totals = Totals::default();
        totals.add(&outcome(9, &["b", "a", "a"]));
        totals.add(&outcome(3, &["a"]));
        totals.finish("abc".into(), 2.0, false);
        assert_eq!(totals.failed, [3, 9]);
        assert_eq!(totals.violations["a"], 2);
        assert!(totals.table(false).lines().any(|line| line.split_whitespace().eq(["a", "2"])));
        assert!(!totals.is_good());
        let json: serde_json::Value = serde_json::from_str(&serde_json::to_string(&totals).unwrap()).unwrap();
        assert_eq!(json["violations"]["b"], 1);
        assert_eq!(json["commit"], "abc");
    }
}
