//! Result of the comparison: medians over the rounds, spreads, ratios.
//!
//! Invariants
//! * Ratios are between medians of the same workload in the same run.

use std::collections::BTreeMap;

use jangbu_cli::development::load::tally::Quantiles;
use jangbu_program::output;
use serde::Serialize;

use super::{
    measure::{Outcome, Place, Recovery},
    system::PLACES,
    workload::all_rows,
};
use crate::results::{Spread, machine, short};

const OURS: &str = "jangbu";

#[derive(Debug, Default, Serialize)]
pub struct Report {
    pub machine: String,
    pub rounds: u32,
    /// Duration of each measurement.
    pub seconds: u32,
    /// Duration of the whole run.
    pub seconds_taken: u64,
    /// Why the run is incomplete.
    pub cut_short: Option<String>,
    pub failed_rounds: Vec<FailedRound>,
    pub outcomes: Vec<Outcome>,
    pub recoveries: Vec<Recovery>,
}

/// A round of another system that ended early. What was measured before the failure counts.
#[derive(Debug, Serialize)]
pub struct FailedRound {
    pub system: String,
    pub round: u32,
    pub cause: String,
}

impl FailedRound {
    pub fn text(&self) -> String {
        format!("Failed: {}, round {}: {}", self.system, self.round, self.cause)
    }
}

impl Report {
    pub fn new(rounds: u32, seconds: u32) -> Report {
        Report { machine: machine(), rounds, seconds, ..Report::default() }
    }

    /// Completes the latest outcome of a workload on a system.
    pub fn add_while_killed(&mut self, system: &str, row: &str, per_second: f64) {
        let latest = self.outcomes.iter_mut().rfind(|outcome| (outcome.system, outcome.row) == (system, row));
        latest.expect("its highest rate was measured before").per_second_while_killed = Some(per_second);
    }

    /// In the order in which they were measured.
    fn systems(&self) -> Vec<&'static str> {
        let mut systems: Vec<&'static str> = Vec::new();
        for outcome in &self.outcomes {
            if !systems.contains(&outcome.system) {
                systems.push(outcome.system);
            }
        }
        systems
    }

    fn rows(&self) -> Vec<&'static str> {
        let is_there = |name: &&str| self.outcomes.iter().any(|outcome| outcome.row == *name);
        all_rows().map(|row| row.name).filter(is_there).collect()
    }

    /// The outcome of each round.
    fn rounds_of(&self, row: &str, system: &str) -> impl Iterator<Item = &Outcome> {
        self.outcomes.iter().filter(move |outcome| outcome.row == row && outcome.system == system)
    }

    fn spread(&self, row: &str, system: &str, metric: impl Fn(&Outcome) -> f64) -> Option<Spread> {
        Spread::of(self.rounds_of(row, system).map(metric))
    }

    fn rate(&self, row: &str, system: &str) -> Option<Spread> {
        self.spread(row, system, |outcome| outcome.per_second)
    }

    /// The rate of Jangbu relative to the best other system.
    fn ratio(&self, row: &str) -> Option<f64> {
        let ours = self.rate(row, OURS)?.median;
        let others = self.systems().into_iter().filter(|system| *system != OURS);
        let best = others.filter_map(|system| self.rate(row, system)).map(|spread| spread.median).reduce(f64::max)?;
        Some(ours / best)
    }

    pub fn text(&self) -> String {
        let Report { machine, rounds, seconds, .. } = self;
        let minutes = self.seconds_taken.div_ceil(60);
        let heading = format!("{machine}; {rounds} rounds, each measurement {seconds} s, {minutes} min in all");
        let mut parts = vec![format!("{heading}\nmedian (min–max)")];
        if let Some(cause) = &self.cut_short {
            parts.push(format!("Incomplete: {cause}"));
        }
        parts.extend(self.failed_rounds.iter().map(FailedRound::text));
        if !self.outcomes.is_empty() {
            parts.push(format!(
                "Operations (orders, rides, transfers or reads) per second; the replicas' CPU time per request\n{}",
                self.rates_text()
            ));
            if self.outcomes.iter().all(|outcome| outcome.open.is_some()) {
                parts.push(format!("Latency in ms at 80 % of that rate, p50 / p99 / p99.9\n{}", self.latency_text()));
                parts.push(format!("Throughput after a follower is killed\n{}", self.killed_text()));
            } else {
                parts.push(format!("Latency in ms at that rate, p50 / p99 / p99.9\n{}", self.latency_text()));
            }
            parts.push(format!("Reads at each replica: per second, p50 / p99 in ms\n{}", self.places_text()));
            parts.push(format!(
                "Per operation and replica: CPU in µs, bytes written; memory of the largest replica\n{}",
                self.cost_text()
            ));
        }
        if !self.recoveries.is_empty() {
            parts.push(format!("Recovery, in ms. From its start, a killed replica serves (a payment and a balance), and has caught up\n{}", self.recovery_text()));
        }
        parts.join("\n\n")
    }

    fn rates_text(&self) -> String {
        self.table(
            &["to the best other"],
            |row, system| {
                let cpu_us = self.spread(row, system, |outcome| outcome.cpu_us_per_request)?;
                Some(format!("{}; {} µs", self.rate(row, system)?.text(), short(cpu_us.median)))
            },
            |row| vec![self.ratio(row).map_or("-".into(), |ratio| format!("{ratio:.2} x"))],
        )
    }

    fn latency_text(&self) -> String {
        let cell = |row: &str, system: &str| {
            let at = |quantile: fn(&Quantiles) -> f64| {
                self.spread(row, system, |outcome| quantile(&outcome.open.unwrap_or(outcome.closed)))
                    .map(|spread| short(spread.median))
            };
            let p50 = at(|quantiles| quantiles.p50_ms)?;
            let p99 = at(|quantiles| quantiles.p99_ms)?;
            Some(format!("{p50} / {p99} / {}", at(|quantiles| quantiles.p999_ms)?))
        };
        self.table(&[], cell, |_| vec![])
    }

    fn killed_text(&self) -> String {
        let cell = |row: &str, system: &str| {
            Some(Spread::of(self.rounds_of(row, system).filter_map(|outcome| outcome.per_second_while_killed))?.text())
        };
        self.table(&[], cell, |_| vec![])
    }

    fn places_text(&self) -> String {
        let mut lines = Vec::new();
        for (row, system) in
            self.rows().into_iter().flat_map(|row| self.systems().into_iter().map(move |system| (row, system)))
        {
            let cells: Vec<String> = PLACES.iter().filter_map(|place| self.place_text(row, system, place)).collect();
            if !cells.is_empty() {
                lines.push([row.to_string(), system.to_string()].into_iter().chain(cells).collect::<Vec<_>>());
            }
        }
        output::table(&[&["row", "system"], PLACES.as_slice()].concat(), lines)
    }

    fn place_text(&self, row: &str, system: &str, place: &str) -> Option<String> {
        let median = |metric: fn(&Place) -> f64| {
            let places = self.rounds_of(row, system).flat_map(|outcome| &outcome.places);
            Some(short(Spread::of(places.filter(|measured| measured.place == place).map(metric))?.median))
        };
        let rate = median(|place| place.per_second)?;
        let p50 = median(|place| place.closed.p50_ms)?;
        Some(format!("{rate}, {p50} / {}", median(|place| place.closed.p99_ms)?))
    }

    fn cost_text(&self) -> String {
        let cell = |row: &str, system: &str| {
            let median = |metric: fn(&Outcome) -> f64| Some(short(self.spread(row, system, metric)?.median));
            Some(format!(
                "{} µs, {} B, {} MiB",
                median(|outcome| outcome.cpu_us_per_operation_and_replica)?,
                median(|outcome| outcome.bytes_written_per_operation_and_replica)?,
                median(|outcome| outcome.memory_mib_largest_replica)?
            ))
        };
        self.table(&[], cell, |_| vec![])
    }

    /// A line per workload, a column per system, and additional columns.
    fn table(
        &self,
        more: &[&str],
        cell: impl Fn(&str, &str) -> Option<String>,
        beside: impl Fn(&str) -> Vec<String>,
    ) -> String {
        let systems = self.systems();
        let heading: Vec<&str> =
            std::iter::once("row").chain(systems.iter().copied()).chain(more.iter().copied()).collect();
        let lines = self.rows().into_iter().map(|row| {
            let cells = systems.iter().map(|system| cell(row, system).unwrap_or_else(|| "-".into()));
            std::iter::once(row.to_string()).chain(cells).chain(beside(row)).collect::<Vec<_>>()
        });
        output::table(&heading, lines)
    }

    fn recovery_text(&self) -> String {
        let mut systems: BTreeMap<&str, Vec<&Recovery>> = BTreeMap::new();
        for recovery in &self.recoveries {
            systems.entry(recovery.system).or_default().push(recovery);
        }
        let text = |values: Vec<f64>| Spread::of(values).map_or("-".into(), |spread| spread.text());
        let lines = systems.into_iter().map(|(system, recoveries)| {
            [
                system.to_string(),
                text(recoveries.iter().filter_map(|recovery| recovery.leader_killed_pause_ms).collect()),
                text(recoveries.iter().filter_map(|recovery| recovery.start_after_crash_serving_ms).collect()),
                text(recoveries.iter().map(|recovery| recovery.start_after_crash_ms).collect()),
                text(recoveries.iter().filter_map(|recovery| recovery.immediate_restart_serving_ms).collect()),
                text(recoveries.iter().map(|recovery| recovery.immediate_restart_ms).collect()),
            ]
        });
        let heading = [
            "system",
            "pause when the leader is killed",
            "down 3 s: serves",
            "down 3 s: caught up",
            "restarted at once: serves",
            "restarted at once: caught up",
        ];
        output::table(&heading, lines)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE_CALLER: &str = "transfers, 1 caller";

    fn report(rates: &[(&'static str, &'static str, f64)]) -> Report {
        let mut report = Report::new(1, 1);
        for (row, system, per_second) in rates {
            report.outcomes.push(Outcome {
                row,
                system,
                per_second: *per_second,
                cpu_us_per_request: 0.0,
                closed: Quantiles::default(),
                open: None,
                per_second_while_killed: None,
                places: Vec::new(),
                cpu_us_per_operation_and_replica: 0.0,
                bytes_written_per_operation_and_replica: 0.0,
                memory_mib_largest_replica: 0.0,
            });
        }
        report
    }

    #[test]
    fn a_ratio_is_to_the_best_of_the_others() {
        let report = report(&[
            (ONE_CALLER, "jangbu", 3_000.0),
            (ONE_CALLER, "postgres", 1_000.0),
            (ONE_CALLER, "tigerbeetle", 1_500.0),
            ("transfers, 16 callers", "jangbu", 5.0),
        ]);
        assert_eq!(report.ratio(ONE_CALLER), Some(2.0));
        assert_eq!(report.ratio("transfers, 16 callers"), None, "no other system was measured");
    }

    #[test]
    fn a_failed_round_is_reported_and_not_counted_as_zero() {
        let mut report = report(&[(ONE_CALLER, "postgres", 5.0), (ONE_CALLER, "postgres", 5.0)]);
        report.add_while_killed("postgres", ONE_CALLER, 4.0);
        report.failed_rounds.push(FailedRound { system: "postgres".into(), round: 1, cause: "no answer".into() });
        assert!(report.text().contains("Failed: postgres, round 1: no answer"));
        assert!(report.killed_text().contains("4.00 (4.00–4.00)"));
    }
}
