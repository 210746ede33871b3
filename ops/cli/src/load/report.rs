//! Result of a closed loop.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{
    Run,
    measurements::{Latency, Measurements, Pause, Second},
};
use crate::{
    error::{Failure, Kind},
    output, text,
};

#[derive(Debug, Serialize)]
pub struct Report {
    pub run_id: String,
    pub mode: &'static str,
    pub clients: u32,
    pub batch: u32,
    pub packed: bool,
    /// From the first request to the last answer.
    pub seconds: f64,
    pub requests: u64,
    pub transfers_acknowledged: u64,
    pub transfers_per_second: f64,
    /// Refused by the ledger's rules, by status.
    pub transfers_refused: BTreeMap<&'static str, u64>,
    pub reads: u64,
    pub reads_per_second: f64,
    /// Errors by kind; each was retried.
    pub errors: BTreeMap<&'static str, u64>,
    /// Requests with an unknown outcome that a retry resolved.
    pub unknown_resolved: u64,
    /// Requests whose outcome stayed unknown.
    pub unknown_left: u64,
    pub latency: Latency,
    pub read_latency: Latency,
    /// The longest time without an acknowledged transfer, over all clients.
    pub longest_pause: Pause,
    /// Acknowledged transfers by the preferred node of the client.
    pub by_endpoint: BTreeMap<String, u64>,
    pub timeline: Vec<Second>,
    pub journal: Option<String>,
}

impl Report {
    pub fn of(run: &Run, measurements: Measurements) -> Report {
        let arguments = &run.arguments;
        let seconds = measurements.last_answer.map_or(0.0, |last| (last - run.began).as_secs_f64());
        let per_second = |count: u64| if seconds > 0.0 { (count as f64 / seconds * 10.0).round() / 10.0 } else { 0.0 };
        Report {
            run_id: run.id.to_string(),
            mode: "closed",
            clients: arguments.clients,
            batch: arguments.batch,
            packed: arguments.packed,
            seconds,
            requests: measurements.requests,
            transfers_acknowledged: measurements.acknowledged,
            transfers_per_second: per_second(measurements.acknowledged),
            reads: measurements.reads,
            reads_per_second: per_second(measurements.reads),
            latency: Latency::of(&measurements.latency),
            read_latency: Latency::of(&measurements.read_latency),
            longest_pause: measurements.longest_pause(run.began),
            timeline: measurements.timeline(run.began),
            transfers_refused: measurements.refused,
            errors: measurements.errors,
            unknown_resolved: measurements.unknown_resolved,
            unknown_left: measurements.unknown_left,
            by_endpoint: measurements.by_endpoint,
            journal: arguments.journal.as_ref().map(|path| path.display().to_string()),
        }
    }

    pub fn verdict(&self) -> Result<(), Failure> {
        if self.unknown_left > 0 {
            let message = format!("the outcome of {} request(s) is still unknown", self.unknown_left);
            return Err(Failure::new(Kind::OutcomeUnknown, message).advise("use a longer --patience"));
        }
        if self.requests + self.reads == 0 {
            return Err(Failure::new(Kind::Unavailable, "no request was answered")
                .advise("see which nodes answer: jangbu cluster health"));
        }
        Ok(())
    }

    pub fn text(&self) -> String {
        let rate = |count: u64, per_second: f64| format!("{} ({per_second:.0}/s)", text::grouped(count));
        let mut pairs = vec![
            ("transfers acknowledged", rate(self.transfers_acknowledged, self.transfers_per_second)),
            ("requests", text::grouped(self.requests)),
            ("latency", self.latency.text()),
            ("longest pause", self.longest_pause.text()),
        ];
        if self.reads > 0 {
            pairs.push(("reads", rate(self.reads, self.reads_per_second)));
            pairs.push(("read latency", self.read_latency.text()));
        }
        let counts = |name, counts: &BTreeMap<&'static str, u64>| {
            let text = |(kind, count): (&&str, &u64)| (name, format!("{kind}: {}", text::grouped(*count)));
            counts.iter().map(text).collect::<Vec<_>>()
        };
        let through = |(endpoint, count): (&String, &u64)| format!("{endpoint}: {}", text::grouped(*count));
        pairs.extend(self.by_endpoint.iter().map(|entry| ("acknowledged through", through(entry))));
        pairs.extend(counts("refused", &self.transfers_refused));
        pairs.extend(counts("retried after", &self.errors));
        pairs.push(("unknown outcomes, resolved", text::grouped(self.unknown_resolved)));
        if self.unknown_left > 0 {
            pairs.push(("unknown outcomes, unresolved", text::grouped(self.unknown_left)));
        }
        output::pairs(pairs)
    }
}
