//! The results of `distance`, their comparison with the target, and their text.

use std::time::{Duration, Instant};

use jangbu_program::output;
use serde::Serialize;

use crate::results::short;

/// The target applies only beside this many requests a second.
pub const TARGET_RATE: u32 = 1_000;

/// The target applies only at this distance.
const TARGET_ROUND_TRIP_MS: u64 = 10;

/// The target for the median transaction from the leader's data centre. Raft needs one round trip.
const LEADER_ROUND_TRIPS_MAX: f64 = 1.5;

/// The target for the median transaction from a follower's data centre. Raft needs two round trips.
const FOLLOWER_ROUND_TRIPS_MAX: f64 = 2.8;

#[derive(Default, Serialize)]
pub struct Report {
    pub machine: String,
    /// The load, in requests a second.
    pub rate: u32,
    pub callers: u32,
    pub runs: Vec<Run>,
    /// Whether a run had the target's distance and load.
    pub target_measured: bool,
    /// The missed targets, and the calls that failed while latency was measured.
    pub problems: Vec<String>,
    /// Why the experiment ended early, if it did.
    pub cut_short: Option<String>,
}

/// The results at one distance.
#[derive(Default, Serialize)]
pub struct Run {
    pub round_trip_ms: u64,
    pub measured_round_trip_ms: f64,
    pub network: &'static str,
    /// The data centre that had the leader while latency was measured.
    pub leader: String,
    pub idle: Vec<Latency>,
    pub beside_load: Vec<Latency>,
    /// The calls of the load itself.
    pub load: Summary,
    pub rides: Summary,
    pub rides_per_second: f64,
    pub failovers: Vec<Failover>,
}

/// The latency of one kind of call from one data centre.
#[derive(Serialize)]
pub struct Latency {
    pub data_center: String,
    pub call: Call,
    #[serde(flatten)]
    pub summary: Summary,
}

#[derive(Clone, Copy, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Call {
    Transaction,
    Read,
}

/// The pause of payments in one data centre after the leader was lost.
#[derive(Serialize)]
pub struct Failover {
    pub data_center: String,
    pub pause_ms: f64,
    /// The error of each payment that failed during the pause.
    pub errors: Vec<String>,
}

/// The counts and percentiles of a series of calls. A failed call ranks as slower than all successful calls, and a
/// percentile that falls on a failed call is `None`.
#[derive(Default, Serialize)]
pub struct Summary {
    calls_count: usize,
    failed_count: usize,
    example_error: Option<String>,
    median: Option<Percentile>,
    p99: Option<Percentile>,
}

#[derive(Clone, Copy, Serialize)]
struct Percentile {
    ms: f64,
    round_trips: f64,
}

/// The outcomes of a series of calls.
#[derive(Default)]
pub struct Tally {
    /// The latency of each successful call.
    pub latencies: Vec<Duration>,
    failed_count: usize,
    example_error: Option<String>,
}

impl Tally {
    /// Records a call that has just ended.
    pub fn record(&mut self, began: Instant, outcome: anyhow::Result<()>) {
        match outcome {
            Ok(()) => self.latencies.push(began.elapsed()),
            Err(error) => {
                self.failed_count += 1;
                self.example_error = Some(error.to_string());
            }
        }
    }

    pub fn merge(mut self, other: Tally) -> Tally {
        self.latencies.extend(other.latencies);
        self.failed_count += other.failed_count;
        self.example_error = self.example_error.or(other.example_error);
        self
    }

    pub fn summary(self, round_trip: Duration) -> Summary {
        let Tally { mut latencies, failed_count, example_error } = self;
        latencies.sort();
        let calls_count = latencies.len() + failed_count;
        let percentile = |percent: usize| -> Option<Percentile> {
            let latency = latencies.get(calls_count * percent / 100)?;
            Some(Percentile { ms: latency.as_secs_f64() * 1e3, round_trips: latency.div_duration_f64(round_trip) })
        };
        Summary { calls_count, failed_count, example_error, median: percentile(50), p99: percentile(99) }
    }
}

impl Report {
    /// Adds a complete run and its problems.
    pub fn add(&mut self, run: Run) {
        let latencies = run.idle.iter().chain(&run.beside_load);
        let mut failed_count: usize = latencies.map(|latency| latency.summary.failed_count).sum();
        failed_count += run.load.failed_count;
        if failed_count > 0 {
            let distance = run.round_trip_ms;
            self.problems.push(format!("at {distance} ms, {failed_count} calls failed during the latency measurement"));
        }
        if run.round_trip_ms == TARGET_ROUND_TRIP_MS && self.rate == TARGET_RATE {
            self.target_measured = true;
            self.problems.extend(run.missed_targets());
        }
        self.runs.push(run);
    }

    pub fn text(&self) -> String {
        let Report { machine, rate, callers, .. } = self;
        let mut parts = vec![format!("{machine}\nload: {rate} requests per second; rides: {callers} callers")];
        parts.extend(self.runs.iter().map(Run::text));
        parts.extend(self.problems.iter().map(|problem| format!("problem: {problem}")));
        if !self.target_measured {
            parts.push(format!(
                "the target wasn't checked: it requires a {TARGET_ROUND_TRIP_MS} ms round trip and --rate {TARGET_RATE}"
            ));
        } else if self.problems.is_empty() {
            parts.push("the target was met".to_owned());
        }
        if let Some(reason) = &self.cut_short {
            parts.push(format!("incomplete: {reason}"));
        }
        parts.join("\n\n")
    }
}

impl Run {
    fn missed_targets(&self) -> Vec<String> {
        let mut missed = Vec::new();
        for latency in self.beside_load.iter().filter(|latency| latency.call == Call::Transaction) {
            let name = &latency.data_center;
            let target = if *name == self.leader { LEADER_ROUND_TRIPS_MAX } else { FOLLOWER_ROUND_TRIPS_MAX };
            let result = match latency.summary.median {
                Some(median) if median.round_trips <= target => continue,
                Some(median) => format!("took {:.2} round trips", median.round_trips),
                None => "failed".to_owned(),
            };
            missed.push(format!("the median transaction from {name} {result} (target: {target})"));
        }
        missed
    }

    fn text(&self) -> String {
        let mut rows = Vec::new();
        for (condition, latencies) in [("idle", &self.idle), ("under load", &self.beside_load)] {
            for Latency { data_center, call, summary } in latencies {
                let call = if *call == Call::Transaction { "transaction" } else { "read" };
                let role = if *data_center == self.leader { "leader" } else { "follower" };
                rows.push(summary.row(&format!("{call}, {condition}"), &format!("{data_center} ({role})")));
            }
        }
        rows.push(self.load.row("background load", "all"));
        rows.push(self.rides.row("ride", "all"));

        let Run { round_trip_ms, measured_round_trip_ms, network, .. } = self;
        let mut lines = vec![
            format!(
                "round trip (RTT) of {round_trip_ms} ms, measured {measured_round_trip_ms:.2} ms, preset {network}"
            ),
            output::table(&["call", "from", "median", "p99", "calls", "failed"], rows),
            format!("throughput: {} rides per second", short(self.rides_per_second)),
        ];
        for Failover { data_center, pause_ms, errors } in &self.failovers {
            let failed = errors.len();
            lines.push(format!("leader lost: payments in {data_center} paused for {pause_ms:.0} ms; {failed} failed"));
        }
        lines.join("\n")
    }
}

impl Summary {
    fn row(&self, call: &str, from: &str) -> [String; 6] {
        let cell = |percentile: Option<Percentile>| match percentile {
            Some(Percentile { ms, round_trips }) => format!("{ms:.1} ms = {round_trips:.2} RTT"),
            None => "failed".to_owned(),
        };
        let failed = match &self.example_error {
            Some(error) => format!("{}, e.g. {error}", self.failed_count),
            None => self.failed_count.to_string(),
        };
        [call.to_owned(), from.to_owned(), cell(self.median), cell(self.p99), self.calls_count.to_string(), failed]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Judges ten transactions of `latency_ms` and some failed ones. Seoul leads, and 11 ms were measured.
    fn problems(round_trip_ms: u64, from: &str, latency_ms: u64, failed_count: usize) -> Vec<String> {
        let tally = Tally { latencies: vec![Duration::from_millis(latency_ms); 10], failed_count, example_error: None };
        let summary = tally.summary(Duration::from_millis(11));
        let beside_load = vec![Latency { data_center: from.to_owned(), call: Call::Transaction, summary }];
        let mut report = Report { rate: TARGET_RATE, ..Report::default() };
        report.add(Run { round_trip_ms, leader: "seoul".to_owned(), beside_load, ..Run::default() });
        report.problems
    }

    #[test]
    fn leader_and_followers_have_their_own_targets_in_measured_round_trips() {
        assert!(problems(10, "seoul", 16, 0).is_empty());
        assert_eq!(
            problems(10, "seoul", 17, 0),
            ["the median transaction from seoul took 1.55 round trips (target: 1.5)"]
        );
        assert!(problems(10, "busan", 30, 0).is_empty());
        assert_eq!(problems(10, "busan", 31, 0).len(), 1);
    }

    #[test]
    fn at_other_distances_only_failed_calls_are_a_problem() {
        assert!(problems(2, "seoul", 100, 0).is_empty());
        assert_eq!(problems(2, "seoul", 100, 2), ["at 2 ms, 2 calls failed during the latency measurement"]);
    }

    #[test]
    fn failed_calls_count_in_the_median() {
        assert_eq!(problems(10, "seoul", 12, 11)[1], "the median transaction from seoul failed (target: 1.5)");
    }
}
