//! The report of `jangbu-lab overload`: the medians of each kind of spike, and the targets that they miss.

use jangbu_program::{output, text};
use serde::Serialize;

use super::{
    Sender, Via,
    measurement::{Measurement, Spike},
};
use crate::{
    capacity::drift::Runs,
    results::{Spread, machine},
};

/// With a smaller share of a CPU, a run only tests whether the cluster survives and recovers.
const CPU_PERCENT_MIN: f64 = 50.0;

/// If more of the load isn't offered in time, a run shows the limit of the load generator, not that of the nodes.
const NOT_OFFERED_SHARE_MAX: f64 = 0.05;

const HEADING: [&str; 13] = [
    "run",
    "discarded",
    "capacity",
    "goodput",
    "captured",
    "unknown",
    "refused by client",
    "by node",
    "p50",
    "p99",
    "recovery",
    "bystander",
    "node memory",
];

#[derive(Debug, Serialize)]
pub struct Report {
    machine: String,
    /// The share of one CPU that the nodes have together.
    cpu_percent: f64,
    /// Why the experiment is incomplete.
    pub cut_short: Option<String>,
    rows: Vec<Row>,
    /// The targets that are missed, and the rows whose load couldn't be offered.
    pub problems: Vec<String>,
}

/// The runs of one kind of spike.
#[derive(Debug, Serialize)]
pub struct Row {
    via: Via,
    #[serde(flatten)]
    spike: Spike,
    pub runs: Runs<Measurement>,
    pub elections: u64,
    /// The number of failed health probes, which are made as Kubernetes makes them.
    pub probes_failed: u64,
    /// The most memory that a node has used so far.
    pub memory_mib: u64,
}

impl Report {
    pub fn new(cpu_percent: f64) -> Report {
        Report { machine: machine(), cpu_percent, cut_short: None, rows: Vec::new(), problems: Vec::new() }
    }

    pub fn add(&mut self, row: Row) {
        let missed = row.missed_targets(self.cpu_percent);
        self.problems.extend(missed.into_iter().map(|target| format!("{}: expected {target}", row.name())));
        self.rows.push(row);
    }

    pub fn text(&self) -> String {
        let mut lines = vec![
            self.machine.clone(),
            format!("three nodes with {:.0} % of one CPU", self.cpu_percent),
            String::new(),
            output::table(&HEADING, self.rows.iter().map(Row::cells)),
        ];
        if let Some(cause) = &self.cut_short {
            lines.push(format!("Incomplete: {cause}"));
        }
        lines.join("\n")
    }
}

impl Row {
    pub fn new(via: Via, spike: Spike) -> Row {
        Row { via, spike, runs: Runs::default(), elections: 0, probes_failed: 0, memory_mib: 0 }
    }

    pub fn name(&self) -> String {
        format!("{}, {} clients, {} ×", self.via, self.spike.clients_count, self.spike.factor)
    }

    fn spread(&self, result: impl Fn(&Measurement) -> f64) -> Spread {
        Spread::of(self.runs.reported().map(|run| result(&run.result))).expect("a row has runs")
    }

    fn median(&self, result: impl Fn(&Measurement) -> f64) -> f64 {
        self.spread(result).median
    }

    /// Returns the median recovery time, which is infinite if most runs ended before the cluster had recovered.
    fn recovery_seconds(&self) -> f64 {
        self.median(|run| run.recovered_after_s.map_or(f64::INFINITY, |seconds| seconds as f64))
    }

    fn missed_targets(&self, cpu_percent: f64) -> Vec<&'static str> {
        let goodputs = self.spread(|run| run.goodput_share);
        let goodput = if self.runs.is_noisy() { goodputs.min } else { goodputs.median };
        let captured = self.median(|run| run.captured_share);
        let unknown = self.median(|run| run.unknown_share);
        let not_offered = self.median(|run| run.not_offered_share);
        let mut targets = vec![
            ("no election", self.elections == 0),
            ("no failed health probe", self.probes_failed == 0),
            ("the load generator to keep up", not_offered <= NOT_OFFERED_SHARE_MAX),
            ("recovery within 15 s", self.recovery_seconds() <= 15.0),
        ];
        if cpu_percent >= CPU_PERCENT_MIN {
            match self.via {
                _ if matches!(self.via.sender(), Sender::Library(_)) => targets.extend([
                    ("goodput of at least 90 %", goodput >= 0.9),
                    ("99 % of the holds to be captured", captured >= 0.99),
                    ("under 2 % unknown outcomes", unknown < 0.02),
                    ("recovery within 3 s", self.recovery_seconds() <= 3.0),
                    (
                        "a median latency within 1.2 s",
                        self.spike.clients_count > 20 || self.median(|run| run.p50_ms) <= 1_200.0,
                    ),
                ]),
                Via::Grpc => targets.extend([
                    ("goodput of at least 80 %", goodput >= 0.8),
                    ("95 % of the posts and voids to succeed", captured >= 0.95),
                    ("a p99 latency under 1 s", self.median(|run| run.p99_ms) < 1_000.0),
                ]),
                Via::GrpcRetries => targets.extend([
                    ("goodput of at least 80 %", goodput >= 0.8),
                    ("under 10 % unknown outcomes", unknown < 0.1),
                ]),
                _ => {}
            }
        }
        targets.into_iter().filter(|(_, is_met)| !is_met).map(|(target, _)| target).collect()
    }

    fn cells(&self) -> [String; 13] {
        let percent = |result: fn(&Measurement) -> f64| format!("{:.1} %", 100.0 * self.median(result));
        let recovery_seconds = self.recovery_seconds();
        let has_bystander = self.runs.reported().all(|run| run.result.bystander_share.is_some());
        let capacities = Spread::of(self.runs.reported().map(|run| run.capacities.mean())).expect("a row has runs");
        let goodput = if self.runs.is_noisy() {
            let Spread { min, max, .. } = self.spread(|run| 100.0 * run.goodput_share);
            format!("{min:.1} to {max:.1} %")
        } else {
            percent(|run| run.goodput_share)
        };
        [
            self.name(),
            self.runs.discarded_count().to_string(),
            format!("{}/s", text::grouped(capacities.median as u64)),
            goodput,
            percent(|run| run.captured_share),
            percent(|run| run.unknown_share),
            percent(|run| run.refused_by_client_share),
            percent(|run| run.refused_by_node_share),
            format!("{:.0} ms", self.median(|run| run.p50_ms)),
            format!("{:.0} ms", self.median(|run| run.p99_ms)),
            if recovery_seconds.is_finite() { format!("{recovery_seconds} s") } else { "none".into() },
            if has_bystander { percent(|run| run.bystander_share.unwrap_or(0.0)) } else { "-".into() },
            format!("{} MiB", self.memory_mib),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{capacity::drift::Capacities, overload::measurement::tests::SPIKE};

    const STEADY: Capacities = Capacities { before: 10, after: 10 };

    fn row(capacities: Capacities, goodput_shares: [f64; 3]) -> Row {
        let good = Measurement { captured_share: 1.0, recovered_after_s: Some(1), ..Measurement::default() };
        let mut row = Row::new(Via::Go, SPIKE);
        for goodput_share in goodput_shares {
            row.runs.add(capacities, Measurement { goodput_share, ..good.clone() });
        }
        row
    }

    #[test]
    fn the_targets_apply_to_the_median() {
        assert!(row(STEADY, [0.2, 0.9, 1.0]).missed_targets(100.0).is_empty());
        assert_eq!(row(STEADY, [0.2, 0.8, 1.0]).missed_targets(100.0), ["goodput of at least 90 %"]);
    }

    #[test]
    fn after_three_discarded_runs_the_whole_range_must_meet_the_target() {
        let noisy = row(Capacities { after: 20, ..STEADY }, [0.2, 0.9, 1.0]);
        assert_eq!(noisy.cells()[3], "20.0 to 100.0 %");
        assert_eq!(noisy.missed_targets(100.0), ["goodput of at least 90 %"]);
    }

    #[test]
    fn starved_nodes_must_only_recover_without_an_election() {
        assert!(row(STEADY, [0.2; 3]).missed_targets(20.0).is_empty());
        assert_eq!(Row { elections: 1, ..row(STEADY, [0.2; 3]) }.missed_targets(20.0), ["no election"]);
    }
}
