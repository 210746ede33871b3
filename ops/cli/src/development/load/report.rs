//! The result of `jangbu load`, as text and JSON.

use std::{borrow::Cow, collections::BTreeMap, fmt::Display, ops::Range, time::Duration};

use jangbu_program::{
    failure::{Failure, Kind},
    output, text,
};
use serde::{Deserialize, Serialize};

use super::{
    Run,
    request::Class,
    tally::{ClassSummary, Quantiles, Tally},
};

#[derive(Debug, Serialize)]
pub struct Report {
    pub run_id: String,
    /// The requests per second of an open loop. A closed loop has no rate.
    pub rate: Option<u32>,
    pub clients: u32,
    pub batch: u32,
    /// The time from the first request to the end of the last, answered or not.
    pub seconds: f64,
    /// The number of acknowledged transfers. With `--transactions`, these are the legs of the steps.
    pub transfers_acknowledged: u64,
    pub transfers_per_second: f64,
    /// The number of transfers that the ledger's rules refused, by status. Their requests were answered.
    pub transfers_refused: BTreeMap<&'static str, u64>,
    /// The counts of steps, which only a run with `--transactions` has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub steps: Option<StepCounts>,
    #[serde(flatten)]
    pub total: Summary,
    /// Failed requests, by reason.
    pub failures: BTreeMap<Cow<'static, str>, u64>,
    /// The number of failed attempts in a closed loop, by kind.
    pub errors: BTreeMap<&'static str, u64>,
    /// The number of requests in a closed loop with an unknown outcome that a retry resolved.
    pub unknown_resolved: u64,
    /// The number of requests in a closed loop whose outcome stayed unknown.
    pub unknown_left: u64,
    /// The number of answered requests in a closed loop, by the preferred node of the client.
    pub by_endpoint: BTreeMap<String, u64>,
    /// The latency of writes, including retries.
    pub latency: Quantiles,
    /// The longest time without a response to a write, over all clients.
    pub longest_pause: Pause,
    /// A summary for each second, of the requests that were due in it.
    pub timeline: Vec<Summary>,
    pub ack_log: Option<String>,
}

/// The results of a run's payments, holds and captures.
#[derive(Debug, Serialize)]
pub struct StepCounts {
    pub acknowledged: u64,
    pub per_second: f64,
    /// The number of steps that the ledger's rules refused, by status. Their requests were answered.
    pub refused: BTreeMap<&'static str, u64>,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub struct Pause {
    pub ms: f64,
    /// The beginning of the pause, in seconds from the start of the run.
    pub at_second: f64,
}

impl Report {
    pub fn of(run: &Run, tally: &Tally, by_endpoint: BTreeMap<String, u64>) -> Report {
        let arguments = &run.arguments;
        let counts = run.counts();
        let total = Summary::of(tally, 0..tally.seconds_count());
        let writes = tally.answers(|answer| answer.class != Class::Read as usize);
        let seconds = (writes.until - writes.from).as_secs_f64();
        let has_writes = total.classes.pay.offered + total.classes.finish.offered > 0;
        let (paused_at, pause) = if has_writes { writes.longest_pause() } else { (tally.began, Duration::ZERO) };
        let steps = arguments.transactions.then(|| StepCounts {
            acknowledged: run.steps_acknowledged(),
            per_second: per_second(run.steps_acknowledged(), seconds),
            refused: counts.steps_refused.clone(),
        });
        Report {
            run_id: run.id.to_string(),
            rate: arguments.rate.map(|open| open.per_second),
            clients: arguments.clients,
            batch: arguments.batch,
            seconds,
            transfers_acknowledged: run.acknowledged(),
            transfers_per_second: per_second(run.acknowledged(), seconds),
            transfers_refused: counts.refused.clone(),
            steps,
            total,
            failures: tally.failures.clone(),
            errors: counts.errors.clone(),
            unknown_resolved: counts.unknown_resolved,
            unknown_left: counts.unknown_left,
            by_endpoint,
            latency: writes.quantiles(),
            longest_pause: Pause {
                ms: pause.as_micros() as f64 / 1e3,
                at_second: (paused_at - tally.began).as_secs_f64(),
            },
            timeline: (0..tally.seconds_count()).map(|second| Summary::of(tally, second..second + 1)).collect(),
            ack_log: arguments.ack_log.as_ref().map(|path| path.display().to_string()),
        }
    }

    pub fn verdict(&self) -> Result<(), Failure> {
        if self.unknown_left > 0 {
            let message = format!("the outcome of {} request(s) is still unknown", self.unknown_left);
            return Err(Failure::new(Kind::OutcomeUnknown, message).advise("use a longer --retry-timeout"));
        }
        if self.total.all(|class| class.answered) == 0 {
            return Err(Failure::new(Kind::Unavailable, "no request received a response")
                .advise("check which nodes are responding: jangbu cluster health"));
        }
        Ok(())
    }

    pub fn text(&self) -> String {
        // The rates of an open loop are over its schedule, without the wait for its last requests.
        let offered = self.total.all(|class| class.offered) as f64;
        let seconds = self.rate.map_or(self.seconds, |rate| offered / f64::from(rate));
        let rate = |count: u64| format!("{} ({:.0}/s)", text::grouped(count), per_second(count, seconds));
        let classes = self.total.classes.named().into_iter().filter(|(_, class)| class.offered > 0);
        let rows = classes.map(|(name, class)| {
            let [offered, answered, refused, failed] =
                [class.offered, class.answered, class.refused, class.failed].map(rate);
            let [p50, p99] = [class.p50_ms, class.p99_ms].map(|ms| format!("{ms:.2}"));
            [name.to_string(), offered, answered, refused, failed, p50, p99]
        });
        let heading = ["requests", "offered", "answered", "refused", "failed", "p50 ms", "p99 ms"];
        let Pause { ms, at_second } = self.longest_pause;
        let mut pairs = vec![
            ("transfers acknowledged", rate(self.transfers_acknowledged)),
            ("write latency", self.latency.text()),
            ("longest pause", format!("{ms:.1} ms, {at_second:.1} s after the start")),
        ];
        if let Some(steps) = &self.steps {
            pairs.insert(0, ("steps acknowledged", rate(steps.acknowledged)));
            pairs.extend(listed("refused by the ledger", &steps.refused));
        }
        pairs.extend(listed("responses by endpoint", &self.by_endpoint));
        pairs.extend(listed("refused by the ledger", &self.transfers_refused));
        pairs.extend(listed("failed attempts", &self.errors));
        pairs.extend(listed("failed requests", &self.failures));
        let counts = [
            ("sent late: the rate is too high for this machine", self.total.late),
            ("unknown outcomes, resolved", self.unknown_resolved),
            ("unknown outcomes, unresolved", self.unknown_left),
        ];
        pairs.extend(counts.iter().filter(|(_, count)| *count > 0).map(|(what, count)| (*what, text::grouped(*count))));
        format!("{}\n\n{}", output::table(&heading, rows), output::pairs(pairs))
    }
}

fn per_second(count: u64, seconds: f64) -> f64 {
    if seconds > 0.0 { (count as f64 / seconds * 10.0).round() / 10.0 } else { 0.0 }
}

fn listed(what: &'static str, counts: &BTreeMap<impl Display, u64>) -> Vec<(&'static str, String)> {
    counts.iter().map(|(key, count)| (what, format!("{key}: {}", text::grouped(*count)))).collect()
}

/// The outcomes of the requests that were due in a range of seconds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Summary {
    #[serde(flatten)]
    pub classes: ByClass,
    /// Requests that were sent late, because the rate is too high for this machine.
    pub late: u64,
    /// Requests that weren't sent, because too many were in flight or the driver was far behind.
    pub not_sent: u64,
}

/// A summary for each [`Class`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ByClass {
    pub finish: ClassSummary,
    pub pay: ClassSummary,
    pub read: ClassSummary,
}

impl ByClass {
    fn named(&self) -> [(&'static str, &ClassSummary); 3] {
        [("finish", &self.finish), ("pay", &self.pay), ("read", &self.read)]
    }
}

impl Summary {
    pub fn of(tally: &Tally, seconds: Range<usize>) -> Summary {
        let [finish, pay, read] =
            [Class::Finish, Class::Pay, Class::Read].map(|class| tally.summary(class as usize, seconds.clone()));
        let late = tally.late(seconds.clone());
        let not_sent = tally.not_sent(seconds);
        Summary { classes: ByClass { finish, pay, read }, late, not_sent }
    }

    /// Returns the sum of `count` over all classes.
    pub fn all(&self, count: impl Fn(&ClassSummary) -> u64) -> u64 {
        self.classes.named().iter().map(|(_, class)| count(class)).sum()
    }
}
