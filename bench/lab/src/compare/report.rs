//! The result of the comparison: medians over the rounds, spreads, ratios and targets.
//!
//! The tables are Markdown, in the format of `docs/benchmarks.md`.
//!
//! Invariants
//! * Ratios are between medians of the same run.

use jangbu_program::text::grouped;
use serde::Serialize;

use super::{
    measure::{Failover, Outcome},
    workload::{
        Access, BALANCES_48, BALANCES_200, HISTORIES, ORDERS, ORDERS_48, ORDERS_200, PYTHON_ORDERS, PYTHON_RIDES,
        RIDES, ROWS, Row, Work,
    },
};
use crate::results::{Spread, machine, short};

const OURS: &str = "jangbu";
const POSTGRES: &str = "postgres";
const TIGERBEETLE: &str = "tigerbeetle";
const SYSTEMS: [&str; 3] = [OURS, POSTGRES, TIGERBEETLE];
const SYSTEMS_HEADING: &str = "Jangbu | PostgreSQL | TigerBeetle";

/// A lower bound for Jangbu's rate in a workload, divided by the rate of a baseline.
struct Target {
    row: Row,
    baseline: Baseline,
    ratio_min: f64,
}

enum Baseline {
    /// The same workload on another system.
    System(&'static str),
    /// PostgreSQL's highest rate for the same work, with any number of workers. A connection pooler could approach it.
    BestOfPostgres,
}

const TARGETS: [Target; 10] = [
    Target { row: ORDERS_48, baseline: Baseline::BestOfPostgres, ratio_min: 3.0 },
    Target { row: ORDERS_200, baseline: Baseline::BestOfPostgres, ratio_min: 3.0 },
    Target { row: BALANCES_48, baseline: Baseline::BestOfPostgres, ratio_min: 1.3 },
    Target { row: BALANCES_200, baseline: Baseline::BestOfPostgres, ratio_min: 1.3 },
    Target { row: ORDERS, baseline: Baseline::System(POSTGRES), ratio_min: 5.0 },
    Target { row: ORDERS, baseline: Baseline::System(TIGERBEETLE), ratio_min: 2.5 },
    Target { row: RIDES, baseline: Baseline::System(TIGERBEETLE), ratio_min: 2.5 },
    Target { row: PYTHON_ORDERS, baseline: Baseline::System(TIGERBEETLE), ratio_min: 2.5 },
    Target { row: PYTHON_RIDES, baseline: Baseline::System(TIGERBEETLE), ratio_min: 2.5 },
    Target { row: HISTORIES, baseline: Baseline::System(POSTGRES), ratio_min: 1.1 },
];

/// The target for the p99.9 latency of orders, as the median of the rounds.
const ORDERS_P999_MS_MAX: f64 = 130.0;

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
    pub failovers: Vec<Failover>,
}

/// A failure of another system in one round. The round's other results count.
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

    fn rows(&self) -> Vec<&'static str> {
        let is_there = |name: &&str| self.outcomes.iter().any(|outcome| outcome.row == *name);
        ROWS.iter().map(|row| row.name).filter(is_there).collect()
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

    fn best_rate_of_postgres(&self, work: Work) -> Option<Spread> {
        let rows = ROWS.iter().filter(|row| row.access == Access::Workers && row.work == work);
        let rates = rows.filter_map(|row| self.rate(row.name, POSTGRES));
        rates.max_by(|one, other| one.median.total_cmp(&other.median))
    }

    /// The rate of Jangbu relative to the best other system.
    fn ratio(&self, row: &str) -> Option<f64> {
        let ours = self.rate(row, OURS)?.median;
        let others = [POSTGRES, TIGERBEETLE].into_iter();
        let best = others.filter_map(|system| self.rate(row, system)).map(|spread| spread.median).reduce(f64::max)?;
        Some(ours / best)
    }

    pub fn text(&self) -> String {
        let Report { machine, rounds, seconds, .. } = self;
        let minutes = self.seconds_taken.div_ceil(60);
        let heading = format!("{machine}; {rounds} rounds, {seconds} s per measurement, {minutes} min in total");
        let mut parts = vec![format!("{heading}\nmedian (min–max)")];
        if let Some(cause) = &self.cut_short {
            parts.push(format!("Incomplete: {cause}"));
        }
        parts.extend(self.failed_rounds.iter().map(FailedRound::text));
        if !self.outcomes.is_empty() {
            parts.push(self.rates_table());
            parts.push(self.table("latency, median / p99 / p99.9", Report::latency_cell));
            parts.push(self.table("CPU time of all replicas per request", Report::cpu_cell));
            parts.push(self.targets_table());
        }
        for system in SYSTEMS {
            let failovers = self.failovers.iter().filter(|failover| failover.system == system);
            if let Some(pause) = Spread::of(failovers.map(|failover| failover.pause_ms)) {
                parts.push(format!("Failover time of {system} after its leader is killed: {} ms", pause.text()));
            }
        }
        parts.join("\n\n")
    }

    fn rates_table(&self) -> String {
        let mut lines = vec![format!("| workload | {SYSTEMS_HEADING} | ratio |\n|---|--:|--:|--:|--:|")];
        for row in self.rows() {
            let ratio = self.ratio(row).map_or("-".into(), short);
            lines.push(format!("{} {ratio} |", self.line(row, Report::rate_cell)));
        }
        lines.join("\n")
    }

    fn targets_table(&self) -> String {
        let verdict = |is_met: bool| if is_met { "met" } else { "**missed**" };
        let mut lines = vec!["| measure | result | target | verdict |\n|---|--:|--:|---|".to_owned()];
        for Target { row, baseline, ratio_min } in TARGETS {
            let (against, base) = match baseline {
                Baseline::System(system) => (system, self.rate(row.name, system)),
                Baseline::BestOfPostgres => ("the best of postgres", self.best_rate_of_postgres(row.work)),
            };
            let Some((ours, base)) = self.rate(row.name, OURS).zip(base) else { continue };
            let ratio = ours.median / base.median;
            let verdict = verdict(ratio >= ratio_min);
            lines.push(format!("| {}, against {against} | {ratio:.2} × | {ratio_min} × | {verdict} |", row.name));
        }
        if let Some(p999) = self.spread(ORDERS.name, OURS, |outcome| outcome.latency.p999_ms) {
            let verdict = verdict(p999.median <= ORDERS_P999_MS_MAX);
            lines.push(format!("| p99.9 of orders | {} ms | {ORDERS_P999_MS_MAX} ms | {verdict} |", p999.text()));
        }
        lines.join("\n")
    }

    /// Returns a table with a line for each workload, and a column for each system.
    fn table(&self, title: &str, cell: Cell) -> String {
        let mut lines = vec![format!("| {title} | {SYSTEMS_HEADING} |\n|---|--:|--:|--:|")];
        lines.extend(self.rows().into_iter().map(|row| self.line(row, cell)));
        lines.join("\n")
    }

    fn line(&self, row: &str, cell: Cell) -> String {
        let cells = SYSTEMS.map(|system| cell(self, row, system).unwrap_or_else(|| "-".into()));
        format!("| {row} | {} |", cells.join(" | "))
    }

    fn rate_cell(&self, row: &str, system: &str) -> Option<String> {
        let Spread { median, min, max } = self.rate(row, system)?;
        Some(format!("{} ({}–{})", rounded(median), rounded(min), rounded(max)))
    }

    fn latency_cell(&self, row: &str, system: &str) -> Option<String> {
        let p50 = self.spread(row, system, |outcome| outcome.latency.p50_ms)?.median;
        let p99 = self.spread(row, system, |outcome| outcome.latency.p99_ms)?.median;
        let p999 = self.spread(row, system, |outcome| outcome.latency.p999_ms)?.median;
        Some(format!("{} / {} / {} ms", short(p50), short(p99), short(p999)))
    }

    fn cpu_cell(&self, row: &str, system: &str) -> Option<String> {
        let cpu_us = self.spread(row, system, |outcome| outcome.cpu_us_per_request)?.median;
        Some(format!("{} µs", short(cpu_us)))
    }
}

/// Formats the result of a workload on a system, or returns `None` if it wasn't measured.
type Cell = fn(&Report, &str, &str) -> Option<String>;

/// Formats a rate as a whole number with three significant digits.
fn rounded(rate: f64) -> String {
    let mut unit: f64 = 1.0;
    while rate / unit >= 1_000.0 {
        unit *= 10.0;
    }
    grouped(((rate / unit).round() * unit) as u128)
}

#[cfg(test)]
mod tests {
    use jangbu_cli::development::load::tally::Quantiles;

    use super::*;

    const ONE_WORKER: &str = "orders, 1 worker";

    fn report(rates: &[(&'static str, &'static str, f64)]) -> Report {
        let mut report = Report::new(1, 1);
        for (row, system, per_second) in rates {
            report.outcomes.push(Outcome {
                row,
                system,
                per_second: *per_second,
                cpu_us_per_request: 0.0,
                latency: Quantiles::default(),
            });
        }
        report
    }

    #[test]
    fn a_ratio_is_to_the_best_of_the_others() {
        let report = report(&[
            (ONE_WORKER, "jangbu", 3_000.0),
            (ONE_WORKER, "postgres", 1_000.0),
            (ONE_WORKER, "tigerbeetle", 1_500.0),
            ("transfers, 16 callers", "jangbu", 5.0),
        ]);
        assert_eq!(report.ratio(ONE_WORKER), Some(2.0));
        assert_eq!(report.ratio("transfers, 16 callers"), None, "no other system was measured");
    }

    #[test]
    fn a_failed_round_is_reported_and_not_counted_as_zero() {
        let mut report = report(&[(ONE_WORKER, "postgres", 5.0), (ONE_WORKER, "postgres", 5.0)]);
        report.failed_rounds.push(FailedRound { system: "postgres".into(), round: 1, cause: "no answer".into() });
        assert!(report.text().contains("Failed: postgres, round 1: no answer"));
        assert!(report.text().contains("| orders, 1 worker | - | 5 (5–5) | - | - |"));
    }

    #[test]
    fn a_target_has_a_verdict_only_if_its_baseline_was_measured() {
        let report = report(&[
            (ORDERS.name, OURS, 700.0),
            (ORDERS_200.name, OURS, 2_000.0),
            (ORDERS_200.name, POSTGRES, 500.0),
            (ORDERS_48.name, POSTGRES, 1_000.0),
        ]);
        let table = report.targets_table();
        assert!(table.contains("200 workers, against the best of postgres | 2.00 × | 3 × | **missed** |"), "{table}");
        assert!(!table.contains(TIGERBEETLE), "{table}");
    }
}
