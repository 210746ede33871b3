//! The samples and the verdict of a soak, as text and as JSON. Each `second` counts from the beginning of the load.

use std::path::Path;

use anyhow::Result;
use jangbu_cli::{
    common::verdict::{Check, Verdict},
    development::load::tally::Quantiles,
    recovery::backup::megabytes,
};
use jangbu_program::{failure::Failure, output};
use serde::Serialize;

use crate::{results, usage};

#[derive(Serialize)]
pub struct Report {
    pub machine: String,
    /// The rides per second that were offered.
    pub rate: u32,
    /// The checks so far. The run counts as passed only after [`Report::conclude`].
    pub verdict: Verdict,
    pub faults: Vec<InjectedFault>,
    /// What the clients saw. It is empty until the load has ended.
    pub load: Vec<Window>,
    pub samples: Vec<Sample>,
}

#[derive(Serialize)]
pub struct InjectedFault {
    pub second: f64,
    pub name: &'static str,
    /// When the fault was repaired, and steps were booked again.
    pub repaired_second: f64,
    /// How long the fault may stall a step.
    pub stall_seconds_max: f64,
}

/// The responses of the sampling interval that ended at `second`.
#[derive(Serialize)]
pub struct Window {
    pub second: f64,
    pub rides_per_second: f64,
    /// The latency of holds and captures, from when they were due. A window without a response has none.
    pub latency: Option<Quantiles>,
}

/// The resources of all processes at one moment. Every sample lists the processes in the same order.
#[derive(Serialize)]
pub struct Sample {
    pub second: f64,
    pub processes: Vec<Resources>,
}

/// The resources of a process and its descendants.
#[derive(Serialize)]
pub struct Resources {
    pub name: String,
    /// The process id, whose change reveals a restart.
    pub pid: u32,
    pub memory_bytes: u64,
    pub open_files: usize,
    /// The size of the data directory, if the process has one.
    pub disk_bytes: Option<u64>,
}

impl Resources {
    pub fn measure(name: &str, pid: u32, directory: Option<&Path>) -> Result<Resources> {
        Ok(Resources {
            name: name.to_owned(),
            pid,
            memory_bytes: usage::memory_bytes(pid),
            open_files: usage::open_files_count(pid),
            disk_bytes: directory.map(usage::disk_bytes).transpose()?,
        })
    }
}

impl Report {
    pub fn new(rate: u32) -> Report {
        Report {
            machine: results::machine(),
            rate,
            verdict: Verdict { passed: false, checks: Vec::new() },
            faults: Vec::new(),
            load: Vec::new(),
            samples: Vec::new(),
        }
    }

    pub fn add_success(&mut self, what: &'static str, found: String) {
        output::note(format!("ok: {what}"));
        self.verdict.checks.push(Check { what, found, passed: true });
    }

    pub fn add_failure(&mut self, what: &'static str, failure: &Failure) {
        output::note(format!("WRONG: {what}: {failure}"));
        self.verdict.checks.push(Check { what, found: failure.to_string(), passed: false });
    }

    /// Decides whether the run has passed, after its last check.
    pub fn conclude(&mut self) {
        self.verdict.passed = self.verdict.checks.iter().all(|check| check.passed);
    }

    /// Returns a table of the growth in the second half of the run, and the verdict.
    pub fn text(&self) -> String {
        let Some(last) = self.samples.last() else { return self.verdict.text() };
        let middle = &self.samples[self.samples.len() / 2];
        let rows = middle.processes.iter().zip(&last.processes).map(|(halfway, at_end)| {
            [
                at_end.name.clone(),
                if halfway.pid == at_end.pid { "no" } else { "yes" }.to_owned(),
                format!("{} to {}", megabytes(halfway.memory_bytes), megabytes(at_end.memory_bytes)),
                format!("{} to {}", halfway.open_files, at_end.open_files),
                at_end.disk_bytes.map(megabytes).unwrap_or_default(),
            ]
        });
        let table = output::table(&["process", "restarted", "memory", "open files", "final disk use"], rows);
        format!("{}\n\nIn the second half of the run:\n\n{table}\n{}", self.machine, self.verdict.text())
    }
}
