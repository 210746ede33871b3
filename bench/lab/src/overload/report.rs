//! Result of the overload experiment: a table for each kind of client, or JSON.

use jangbu_cli::development::load::{report::Summary, tally::ClassSummary};
use jangbu_program::{output, text};
use serde::Serialize;

use super::client::Kind;
use crate::results::{self, machine};

/// If more requests than this aren't sent, a step shows the limits of this program, not those of the nodes.
const NOT_SENT_MAX: f64 = 0.05;

#[derive(Debug, Serialize)]
pub struct Report {
    pub machine: String,
    pub connections: u32,
    /// Duration of each step.
    pub seconds: u32,
    /// What the nodes had together, of one CPU.
    pub cpu_percent: f64,
    /// Why the run is incomplete.
    pub cut_short: Option<String>,
    pub curves: Vec<Curve>,
}

/// What one kind of client got, on its own cluster.
#[derive(Debug, Serialize)]
pub struct Curve {
    pub client: Kind,
    /// The highest goodput, in requests per second.
    pub capacity: f64,
    pub steps: Vec<StepResult>,
    /// The step after them, with less than the capacity.
    pub recovery: Option<StepResult>,
    /// When enough payments were answered again, in seconds after the last step; absent: not within the time measured.
    pub recovered_after_s: Option<usize>,
    pub elections: u64,
    /// Health probes that failed, as Kubernetes makes them.
    pub probes_failed: u64,
    /// Accounts that were imported beside.
    pub imported: u64,
    /// The most that a node has used.
    pub memory_mib: u64,
    /// What `jangbu verify --acknowledged` has found.
    pub problems: Vec<String>,
}

#[derive(Debug, Serialize)]
pub struct StepResult {
    /// The offered load, in multiples of the capacity.
    pub multiple: f64,
    pub seconds: u32,
    /// Of all nodes together.
    pub cpu_seconds: f64,
    /// The payments of a modest client in another ledger.
    pub bystander: ClassSummary,
    /// Requests on the connections, with retries. Fewer than were offered if a client holds some back.
    pub sent: u64,
    #[serde(flatten)]
    pub summary: Summary,
}

/// After how many seconds enough payments are answered, and remain so.
pub fn recovered_after(seconds: impl Iterator<Item = Summary>) -> Option<usize> {
    results::recovered_after(seconds.map(|second| {
        let pay = second.classes.pay;
        let finish = second.classes.finish;
        (pay.answered + finish.answered, pay.offered + finish.offered)
    }))
}

impl Report {
    pub fn new(connections: u32, seconds: u32) -> Report {
        Report { machine: machine(), connections, seconds, cpu_percent: 100.0, cut_short: None, curves: Vec::new() }
    }

    fn settings(&self) -> String {
        format!(
            "three nodes with {:.0} % of one CPU, {} connections, {} s per step",
            self.cpu_percent, self.connections, self.seconds
        )
    }

    pub fn text(&self) -> String {
        let mut parts = vec![format!("{}\n{}", self.machine, self.settings())];
        parts.extend(self.cut_short.iter().map(|cause| format!("Incomplete: {cause}")));
        parts.extend(self.curves.iter().map(Curve::text));
        parts.join("\n\n")
    }
}

impl StepResult {
    /// Transfers answered per second: payments, posts and voids.
    fn paid(&self) -> f64 {
        self.per_second(self.summary.classes.pay.answered + self.summary.classes.finish.answered)
    }

    fn per_second(&self, count: u64) -> f64 {
        count as f64 / f64::from(self.seconds)
    }

    /// Returns the CPU time of all nodes for each answered call, in microseconds. It includes the cost of refusals.
    fn cpu_us_per_call(&self) -> Option<f64> {
        let answered = self.summary.all(|class| class.answered);
        (answered > 0).then(|| self.cpu_seconds * 1e6 / answered as f64)
    }

    /// Whether this program was too slow for the step.
    fn is_beyond_this_program(&self) -> bool {
        let offered = self.summary.all(|class| class.offered) as f64;
        self.summary.not_sent as f64 > offered * NOT_SENT_MAX
    }
}

impl Curve {
    pub fn text(&self) -> String {
        let rows = self.steps.iter().chain(&self.recovery).map(|step| {
            let classes = &step.summary.classes;
            let rate = |count| text::grouped(step.per_second(count).round() as u128);
            let answered = step.summary.all(|class| class.answered);
            let mark = if step.is_beyond_this_program() { " *" } else { "" };
            [
                format!("{} x{mark}", step.multiple),
                rate(step.summary.all(|class| class.offered) - step.summary.not_sent),
                rate(answered),
                percent(step.per_second(answered), self.capacity),
                text::grouped(step.paid().round() as u128),
                percent(classes.finish.answered as f64, classes.finish.offered as f64),
                rate(classes.read.answered),
                rate(step.summary.all(|class| class.refused)),
                rate(step.summary.all(|class| class.failed) - step.summary.not_sent),
                percent(step.bystander.answered as f64, step.bystander.offered as f64),
                format!("{:.0}", classes.pay.p99_ms),
                format!("{:.2}", step.sent as f64 / step.summary.all(|class| class.offered).max(1) as f64),
                format!("{:.0} %", 100.0 * step.cpu_seconds / f64::from(step.seconds)),
                step.cpu_us_per_call().map_or("-".into(), |us| format!("{us:.0}")),
            ]
        });
        let heading = [
            "load",
            "offered/s",
            "goodput/s",
            "of capacity",
            "transfers/s",
            "finished",
            "read/s",
            "refused/s",
            "failed/s",
            "bystander",
            "p99 ms",
            "sent",
            "cpu",
            "cpu µs/call",
        ];
        let mut pairs = vec![
            ("recovered to 95 %", self.recovered_after_s.map_or("no".into(), |after| format!("after {after} s"))),
            ("elections", self.elections.to_string()),
            ("failed health probes", self.probes_failed.to_string()),
            ("accounts imported under load", text::grouped(self.imported)),
            ("memory per node", format!("up to {} MiB", self.memory_mib)),
        ];
        match self.problems.is_empty() {
            true => pairs.push(("verification", "no problems found".into())),
            false => pairs.extend(self.problems.iter().map(|problem| ("PROBLEM", problem.clone()))),
        }
        let mut text = format!(
            "{}: capacity {} requests per second\n{}\n{}",
            self.client,
            text::grouped(self.capacity.round() as u128),
            output::table(&heading, rows),
            output::pairs(pairs)
        );
        if self.steps.iter().any(StepResult::is_beyond_this_program) {
            text += "\n* limited by the load generator; offered/s is the rate actually sent";
        }
        text
    }
}

fn percent(part: f64, whole: f64) -> String {
    if whole > 0.0 { format!("{:.1} %", 100.0 * part / whole) } else { "-".into() }
}

#[cfg(test)]
mod tests {
    use jangbu_cli::development::load::report::ByClass;

    use super::*;

    fn second(offered: u64, answered: u64) -> Summary {
        let pay =
            ClassSummary { offered, answered, failed: offered - answered, p99_ms: 40.0, ..ClassSummary::default() };
        Summary { classes: ByClass { pay, ..ByClass::default() }, ..Summary::default() }
    }

    fn report(answered: &[u64]) -> Report {
        let step = |(index, answered): (usize, &u64)| StepResult {
            multiple: (index + 1) as f64,
            seconds: 10,
            cpu_seconds: 2.0,
            bystander: ClassSummary::default(),
            sent: 100 * (index as u64 + 1),
            summary: second(100 * (index as u64 + 1), *answered),
        };
        let curve = Curve {
            client: Kind::Backoff,
            capacity: 10.0,
            steps: answered.iter().enumerate().map(step).collect(),
            recovery: None,
            recovered_after_s: None,
            elections: 0,
            probes_failed: 0,
            imported: 0,
            memory_mib: 100,
            problems: Vec::new(),
        };
        Report { curves: vec![curve], ..Report::new(20, 10) }
    }

    #[test]
    fn recovery_needs_goodput_to_stay_above_the_threshold() {
        let recovered = |answered: &[u64]| recovered_after(answered.iter().map(|answered| second(100, *answered)));
        assert_eq!(recovered(&[95, 100]), Some(0));
        assert_eq!(recovered(&[100, 20, 96, 100]), Some(2));
        assert_eq!(recovered(&[100, 94]), None);
        assert_eq!(recovered(&[]), None);
    }

    #[test]
    fn goodput_is_shown_relative_to_the_capacity() {
        let text = report(&[100, 100, 50]).text();
        let shares: Vec<&str> = text.lines().filter(|line| line.contains(" x ")).collect();
        assert!(shares[1].contains("100.0 %") && shares[2].contains("50.0 %"), "{text}");
    }
}
