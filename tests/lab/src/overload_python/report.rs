//! The result of the Python experiment: the rates of each step, the recovery, and the aims that are missed.

use std::{collections::BTreeMap, path::PathBuf};

use clap::ValueEnum;
use jangbu_shared::output;
use serde::{Deserialize, Serialize};

use crate::results::recovered_after;

/// In each step, the rate with TLS must be at least this part of the rate without TLS.
const TLS_RATIO_MIN: f64 = 0.9;

/// The cluster must recover within so many seconds after the load has fallen.
const RECOVERY_SECONDS_MAX: usize = 5;

/// If a larger part of a step's calls starts late, the step shows the limit of the load generator, not that of the
/// nodes.
const STARTED_LATE_MAX: f64 = 0.05;

/// How the clients and the nodes of a run connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Mode {
    /// With TLS and a client certificate.
    Tls,
    /// Without TLS.
    Plain,
}

#[derive(Debug, Serialize)]
pub struct Report {
    machine: String,
    #[serde(flatten)]
    settings: Settings,
    /// Why the experiment is incomplete.
    pub cut_short: Option<String>,
    runs: Vec<Run>,
    /// For each step, the rate with TLS divided by the rate without. The list is empty unless both runs are complete.
    /// A ratio is absent if no call was served without TLS.
    tls_ratios: Vec<Option<f64>>,
    /// The aims that are missed, and the steps whose load couldn't be offered.
    pub problems: Vec<String>,
}

#[derive(Debug, Serialize)]
pub struct Settings {
    pub library: PathBuf,
    pub clients: u32,
    /// The offered load of each step, in calls per second.
    pub steps: Vec<u32>,
    /// The duration of each step.
    pub seconds: usize,
    /// The share of one CPU that the nodes have together.
    pub cpu_percent: f64,
}

/// The result of all steps on one cluster.
#[derive(Debug, Serialize)]
pub struct Run {
    mode: Mode,
    steps: Vec<Step>,
    /// The recovery is absent if the load never falls.
    recovery: Option<Recovery>,
    seconds: Vec<Second>,
}

#[derive(Debug, Serialize)]
struct Step {
    /// The calls that were due in a second, in the second half of the step. It varies around the step's setting.
    offered_per_second: f64,
    /// The calls that were served in a second, in the second half of the step.
    served_per_second: f64,
    /// The failed calls of the whole step, by the name of the library's error.
    errors: BTreeMap<String, u64>,
    is_limited_by_generator: bool,
}

/// What happened after the last step with the highest load.
#[derive(Debug, PartialEq, Serialize)]
struct Recovery {
    /// How many seconds the load went on after it had fallen.
    observed_s: usize,
    /// After how many seconds enough calls were served in time again. It is absent if that didn't happen while the load
    /// went on.
    recovered_after_s: Option<usize>,
}

/// What the load generator counted in one second. `Second` in python_load.py describes the fields.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Second {
    offered: u64,
    started_late: u64,
    served_in_time: u64,
    errors: BTreeMap<String, u64>,
    served: u64,
}

impl Mode {
    pub fn name(self) -> &'static str {
        match self {
            Mode::Tls => "with TLS",
            Mode::Plain => "without TLS",
        }
    }
}

impl Report {
    pub fn new(machine: String, settings: Settings, runs: Vec<Run>) -> Report {
        let tls_ratios = tls_ratios(&runs);
        let mut problems: Vec<String> = runs.iter().flat_map(Run::problems).collect();
        for (index, ratio) in tls_ratios.iter().enumerate() {
            let number = index + 1;
            match *ratio {
                Some(ratio) if ratio >= TLS_RATIO_MIN => {}
                Some(ratio) => {
                    problems.push(format!("step {number}: TLS serves {} of the rate without TLS", percent(ratio)));
                }
                None => problems.push(format!("step {number}: no call was served without TLS")),
            }
        }
        Report { machine, settings, cut_short: None, runs, tls_ratios, problems }
    }

    pub fn text(&self) -> String {
        let Settings { library, clients, seconds, cpu_percent, .. } = &self.settings;
        let nodes = format!("three nodes with {cpu_percent:.0} % of one CPU, {seconds} s a step");
        let mut parts = vec![format!("{}\n{nodes}\n{clients} clients of {}", self.machine, library.display())];
        if let Some(cause) = &self.cut_short {
            parts.push(format!("Incomplete: {cause}"));
        }
        parts.extend(self.runs.iter().map(Run::text));
        if !self.tls_ratios.is_empty() {
            let ratios: Vec<String> = self.tls_ratios.iter().map(|ratio| ratio.map_or("-".into(), percent)).collect();
            parts.push(format!("Rate with TLS, as a share of the rate without: {}", ratios.join(", ")));
        }
        parts.join("\n\n")
    }
}

fn tls_ratios(runs: &[Run]) -> Vec<Option<f64>> {
    let find = |mode: Mode| runs.iter().find(|run| run.mode == mode);
    let (Some(tls), Some(plain)) = (find(Mode::Tls), find(Mode::Plain)) else {
        return Vec::new();
    };
    let mut ratios = Vec::new();
    for (tls, plain) in tls.steps.iter().zip(&plain.steps) {
        let ratio = (plain.served_per_second > 0.0).then(|| tls.served_per_second / plain.served_per_second);
        ratios.push(ratio);
    }
    ratios
}

fn percent(ratio: f64) -> String {
    format!("{:.1} %", 100.0 * ratio)
}

impl Run {
    /// Summarizes `seconds`, which has an element for each second of each step.
    pub fn new(mode: Mode, settings: &Settings, seconds: Vec<Second>) -> Run {
        let steps = seconds.chunks(settings.seconds).map(Step::new).collect();
        let recovery = Recovery::find(settings, &seconds);
        Run { mode, steps, recovery, seconds }
    }

    fn problems(&self) -> Vec<String> {
        let mode = self.mode.name();
        let mut problems = Vec::new();
        for (index, step) in self.steps.iter().enumerate() {
            if step.is_limited_by_generator {
                problems.push(format!("step {} {mode}: the load generator couldn't offer the load", index + 1));
            }
        }
        if let Some(recovery) = &self.recovery
            && !recovery.meets_the_aim()
        {
            problems.push(format!("recovery {mode}: {}", recovery.text()));
        }
        problems
    }

    fn text(&self) -> String {
        let rows = self.steps.iter().enumerate().map(|(index, step)| {
            let mark = if step.is_limited_by_generator { " *" } else { "" };
            [
                format!("{}{mark}", index + 1),
                format!("{:.0}", step.offered_per_second),
                format!("{:.0}", step.served_per_second),
                step.errors_text(),
            ]
        });
        let table = output::table(&["step", "offered/s", "served/s", "errors"], rows);
        let mut lines = vec![format!("Python library {}", self.mode.name()), table];
        if let Some(recovery) = &self.recovery {
            lines.push(format!("recovery: {}", recovery.text()));
        }
        if self.steps.iter().any(|step| step.is_limited_by_generator) {
            lines.push("* limited by the load generator".into());
        }
        lines.join("\n")
    }
}

impl Step {
    fn new(seconds: &[Second]) -> Step {
        let second_half = &seconds[seconds.len() / 2..];
        let mut errors: BTreeMap<String, u64> = BTreeMap::new();
        for (name, count) in seconds.iter().flat_map(|second| &second.errors) {
            *errors.entry(name.clone()).or_default() += *count;
        }
        let offered = mean(seconds, |second| second.offered);
        let started_late = mean(seconds, |second| second.started_late);
        Step {
            offered_per_second: mean(second_half, |second| second.offered),
            served_per_second: mean(second_half, |second| second.served),
            errors,
            is_limited_by_generator: started_late > offered * STARTED_LATE_MAX,
        }
    }

    fn errors_text(&self) -> String {
        if self.errors.is_empty() {
            return "-".into();
        }
        let counts: Vec<String> = self.errors.iter().map(|(name, count)| format!("{name} {count}")).collect();
        counts.join(", ")
    }
}

fn mean(seconds: &[Second], count: fn(&Second) -> u64) -> f64 {
    let sum: u64 = seconds.iter().map(count).sum();
    sum as f64 / seconds.len() as f64
}

impl Recovery {
    /// Returns `None` if no step follows the last step with the highest load.
    fn find(settings: &Settings, seconds: &[Second]) -> Option<Recovery> {
        let highest = settings.steps.iter().max()?;
        let peak_index = settings.steps.iter().rposition(|step| step == highest)?;
        let after_peak = &seconds[(peak_index + 1) * settings.seconds..];
        if after_peak.is_empty() {
            return None;
        }
        let counts = after_peak.iter().map(|second| (second.served_in_time, second.offered));
        Some(Recovery { observed_s: after_peak.len(), recovered_after_s: recovered_after(counts) })
    }

    fn meets_the_aim(&self) -> bool {
        self.recovered_after_s.is_some_and(|after| after <= RECOVERY_SECONDS_MAX)
    }

    fn text(&self) -> String {
        match self.recovered_after_s {
            Some(after) => format!("after {after} s"),
            None => format!("none within {} s", self.observed_s),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A step of 400 calls a second and one of 100, of eight seconds each.
    fn settings() -> Settings {
        Settings { library: PathBuf::new(), clients: 30, steps: vec![400, 100], seconds: 8, cpu_percent: 10.0 }
    }

    /// A run that serves every call, except in these seconds, in which every call fails.
    fn run(mode: Mode, failing: std::ops::Range<usize>) -> Run {
        let second = |index: usize| {
            let offered = if index < 8 { 400 } else { 100 };
            if failing.contains(&index) {
                let errors = BTreeMap::from([("Unavailable".to_owned(), offered)]);
                return Second { offered, errors, ..Second::default() };
            }
            Second { offered, served: offered, served_in_time: offered, ..Second::default() }
        };
        Run::new(mode, &settings(), (0..16).map(second).collect())
    }

    fn report(tls: Run) -> Report {
        Report::new(String::new(), settings(), vec![tls, run(Mode::Plain, 0..0)])
    }

    #[test]
    fn rates_are_those_of_the_second_half_of_a_step_and_errors_those_of_all_of_it() {
        let report = report(run(Mode::Tls, 0..4));
        assert_eq!(report.tls_ratios, [Some(1.0), Some(1.0)]);
        assert!(report.problems.is_empty(), "{:?}", report.problems);
        assert_eq!(report.runs[0].steps[0].errors_text(), "Unavailable 1600");
    }

    #[test]
    fn a_collapse_misses_both_aims() {
        let report = report(run(Mode::Tls, 6..16));
        let expected = [
            "recovery with TLS: none within 8 s",
            "step 1: TLS serves 50.0 % of the rate without TLS",
            "step 2: TLS serves 0.0 % of the rate without TLS",
        ];
        assert_eq!(report.problems, expected);
    }

    #[test]
    fn recovery_is_counted_from_the_fall_of_the_load() {
        let in_time = run(Mode::Tls, 0..13);
        assert_eq!(in_time.recovery, Some(Recovery { observed_s: 8, recovered_after_s: Some(5) }));
        assert!(in_time.problems().is_empty());
        assert_eq!(run(Mode::Tls, 0..14).problems(), ["recovery with TLS: after 6 s"]);
    }

    #[test]
    fn a_load_that_could_not_be_offered_is_a_problem() {
        let second = Second { offered: 100, started_late: 6, served_in_time: 100, ..Second::default() };
        let run = Run::new(Mode::Plain, &settings(), vec![second; 16]);
        assert_eq!(run.problems()[0], "step 1 without TLS: the load generator couldn't offer the load");
    }
}
