//! Result of an open loop, for people and programs.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{
    OpenLoop,
    client::Kind,
    tally::{Summary, Tallies},
};
use crate::{
    error::{Failure, Kind as FailureKind},
    load::Run,
    output, text,
};

#[derive(Debug, Serialize)]
pub struct Report {
    pub run_id: String,
    pub mode: &'static str,
    pub client: Kind,
    pub clients: u32,
    pub batch: u32,
    /// Requests per second.
    pub rate: u32,
    #[serde(flatten)]
    pub total: Summary,
    pub sent_per_offered: f64,
    /// Requests that failed, by reason.
    pub failures: BTreeMap<&'static str, u64>,
    /// Transfers that the ledger's rules refused, by status. Their requests were answered.
    pub transfers_refused: BTreeMap<&'static str, u64>,
    /// By the second in which requests were due.
    pub timeline: Vec<Summary>,
    pub journal: Option<String>,
}

impl Report {
    pub fn of(run: &Run, open: OpenLoop, tallies: &Tallies) -> Report {
        let seconds_count = tallies.seconds_count();
        let total = tallies.summary(0..seconds_count);
        Report {
            run_id: run.id.to_string(),
            mode: "open",
            client: open.client,
            clients: run.arguments.clients,
            batch: run.arguments.batch,
            rate: open.per_second,
            sent_per_offered: total.sent_per_offered(),
            total,
            failures: tallies.failures.clone(),
            transfers_refused: tallies.refused_by_ledger.clone(),
            timeline: (0..seconds_count).map(|second| tallies.summary(second..second + 1)).collect(),
            journal: run.arguments.journal.as_ref().map(|path| path.display().to_string()),
        }
    }

    pub fn verdict(&self) -> Result<(), Failure> {
        match self.total.all(|class| class.answered) {
            0 => Err(Failure::new(FailureKind::Unavailable, "no request was answered")
                .advise("see which nodes answer: jangbu cluster health")),
            _ => Ok(()),
        }
    }

    pub fn text(&self) -> String {
        let seconds = self.total.all(|class| class.offered) as f64 / f64::from(self.rate);
        let rate = |count: u64| format!("{} ({:.0}/s)", text::grouped(count), count as f64 / seconds);
        let rows =
            self.total.classes.named().into_iter().filter(|(_, class)| class.offered > 0).map(|(name, class)| {
                [
                    name.to_string(),
                    rate(class.offered),
                    rate(class.answered),
                    rate(class.refused),
                    rate(class.failed),
                    format!("{:.1}", class.p50_ms),
                    format!("{:.1}", class.p99_ms),
                ]
            });
        let heading = ["requests", "offered", "answered", "refused", "failed", "p50 ms", "p99 ms"];
        let mut pairs = vec![("requests sent per offered one", format!("{:.2}", self.sent_per_offered))];
        let counts = [
            ("not sent: too many in flight, or far too late", self.total.not_sent),
            ("sent late: the rate is too high for this machine", self.total.late),
        ];
        pairs.extend(counts.iter().filter(|(_, count)| *count > 0).map(|(what, count)| (*what, text::grouped(*count))));
        for (what, counts) in [("failed", &self.failures), ("refused by the ledger", &self.transfers_refused)] {
            pairs.extend(counts.iter().map(|(kind, count)| (what, format!("{kind}: {}", text::grouped(*count)))));
        }
        format!("{}\n\n{}", output::table(&heading, rows), output::pairs(pairs))
    }
}
