//! The results as tables: the waits of clients, the bounds that are broken, and what the health check reported.

use jangbu_program::output;

use super::{health::Finding, slowness::Report};

/// From this many waits on, their median is judged. Of fewer, only those that didn't end.
const JUDGED_COUNT: usize = 5;

/// How long clients waited for their next acknowledgement after a fault, in milliseconds: the longest of the plain
/// clients at healthy nodes, and the longest of those with the client library. Infinite: as long as the fault lasted.
pub(crate) type Waits = [f64; 2];

/// Returns the longer wait for each kind of client.
pub(crate) fn longer(left: Waits, right: Waits) -> Waits {
    [left[0].max(right[0]), left[1].max(right[1])]
}

/// A row for each fault at each distance.
#[derive(Default)]
pub(crate) struct Table {
    rows: Vec<[String; 6]>,
    slowness_rows: Vec<[String; 5]>,
    health_rows: Vec<[String; 3]>,
    pub(crate) has_broken_bounds: bool,
    pub(crate) has_missed_faults: bool,
}

impl Table {
    /// Adds the waits of all repetitions of a fault, of which there is at least one.
    ///
    /// `longest` has the longest waits at any time while the fault lasted.
    pub(crate) fn add(&mut self, name: &str, distance: &str, bound_ms: f64, waits: &[Waits], longest: Waits) {
        let [plain, library] = [0, 1].map(|clients: usize| {
            let mut sorted: Vec<f64> = waits.iter().map(|waits| waits[clients]).collect();
            sorted.sort_by(f64::total_cmp);
            let median = sorted[sorted.len() / 2];
            let worst = sorted[sorted.len() - 1];
            // The worst may take twice as long, as one vote may be split.
            let is_late = median > bound_ms || worst > 2.0 * bound_ms;
            let is_broken = worst.is_infinite() || (is_late && sorted.len() >= JUDGED_COUNT);
            self.has_broken_bounds |= is_broken;
            format!("{median:.0} / {worst:.0}{}", if is_broken { " TOO LONG" } else { "" })
        });
        let longest_ms = longest[0].max(longest[1]);
        self.has_broken_bounds |= longest_ms.is_infinite();
        let pause = if longest_ms.is_infinite() { "TOO LONG".to_owned() } else { format!("{longest_ms:.0}") };
        self.rows.push([distance.into(), name.into(), plain, library, bound_ms.to_string(), pause]);
    }

    pub(super) fn add_slowness(&mut self, name: &str, distance: &str, report: &Report) {
        self.has_broken_bounds |= !report.is_as_expected;
        let recovery = report.recovered_after.map_or("-".to_owned(), |time| format!("{} s", time.as_secs()));
        let verdict = if report.is_as_expected { "passed" } else { "FAILED" };
        let elections = report.elections_count.to_string();
        self.slowness_rows.push([distance.into(), name.into(), elections, recovery, verdict.into()]);
    }

    pub(super) fn add_health(&mut self, name: &str, distance: &str, finding: &Finding) {
        self.has_missed_faults |= matches!(finding, Finding::Missed);
        let text = match finding {
            Finding::Reported(problem) => format!("reported: {problem}"),
            Finding::Harmless(reason) => format!("harmless: {reason}"),
            Finding::Missed => "NOT REPORTED".to_owned(),
        };
        self.health_rows.push([distance.into(), name.into(), text]);
    }

    pub(crate) fn text(&self) -> String {
        let mut tables = Vec::new();
        if !self.rows.is_empty() {
            tables.push(self.waits_text());
        }
        if !self.slowness_rows.is_empty() {
            let header = ["network", "fault", "elections", "90 % served after", "result"];
            tables.push(output::table(&header, self.slowness_rows.clone()));
        }
        if !self.health_rows.is_empty() {
            tables.push(output::table(&["network", "fault", "cluster health"], self.health_rows.clone()));
        }
        tables.join("\n\n")
    }

    fn waits_text(&self) -> String {
        format!(
            "{}\nTime from the fault to the next acknowledged payment, in milliseconds (median / worst). The limit \
             applies to the median; the worst case may be up to twice the limit. The longest pause is measured over \
             the entire duration of the fault.",
            output::table(
                &["network", "fault", "plain gRPC", "client library", "limit", "longest pause"],
                self.rows.clone()
            )
        )
    }
}
