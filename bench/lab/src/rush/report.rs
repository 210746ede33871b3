//! The report of `jangbu-lab rush`: a row for each run, and then the errors of each run.

use std::path::PathBuf;

use jangbu_program::output;
use serde::Serialize;

use super::run::{Run, percent};

const HEADING: [&str; 10] =
    ["run", "capacity", "pre-spike", "in spike", "share", "captured", "unknown", "p99", "recovery", "started late"];

#[derive(Debug, Serialize)]
pub struct Report {
    pub machine: String,
    /// The directory with the sources of the HTTP libraries.
    pub sources: PathBuf,
    pub clients: u32,
    /// The share of one CPU that the nodes have together.
    pub cpu_percent: f64,
    /// Why the experiment is incomplete.
    pub cut_short: Option<String>,
    pub runs: Vec<Run>,
    /// The targets that are missed, and the runs whose load couldn't be offered.
    pub problems: Vec<String>,
}

impl Report {
    pub fn text(&self) -> String {
        let mut lines = vec![
            self.machine.clone(),
            format!("three nodes with {:.0} % of one CPU, and {} clients", self.cpu_percent, self.clients),
            format!("HTTP libraries from {}", self.sources.display()),
            String::new(),
            output::table(&HEADING, self.runs.iter().map(row)),
        ];
        for run in self.runs.iter().filter(|run| !run.errors.is_empty()) {
            let counts: Vec<String> = run.errors.iter().map(|(error, count)| format!("{error} {count}")).collect();
            lines.push(format!("Errors for {}: {}", run.name(), counts.join(", ")));
        }
        if let Some(cause) = &self.cut_short {
            lines.push(format!("Incomplete: {cause}"));
        }
        lines.join("\n")
    }
}

fn row(run: &Run) -> [String; 10] {
    [
        run.name(),
        format!("{}/s", run.load.capacity),
        format!("{:.0}/s", run.rate_before_rush),
        format!("{:.0}/s", run.rate_in_rush),
        percent(run.rate_share),
        percent(run.captured_share),
        percent(run.unknown_share),
        run.p99_ms.map_or("-".into(), |p99_ms| format!("{p99_ms} ms")),
        run.recovery_text(),
        percent(run.started_late_share),
    ]
}
