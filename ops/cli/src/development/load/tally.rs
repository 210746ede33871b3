//! The outcomes of a load's requests, by class and by the second in which they were due: counts, latency and pauses.
//!
//! Invariants
//! * Every request that was offered is answered, refused or failed.
//! * Quantiles are latencies that were measured: every response is kept.

use std::{
    borrow::Cow,
    collections::BTreeMap,
    iter::once,
    ops::Range,
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize};

/// What became of one request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The request got a response, which may be a refusal by the ledger's rules.
    Answered,
    /// The request was refused because of overload. Nothing was done.
    Refused,
    /// The request failed for the given reason. It may have been carried out.
    Failed(Cow<'static, str>),
    /// The request wasn't sent, because too many were in flight or the driver was far behind. It counts as failed.
    NotSent,
}

impl Outcome {
    pub fn failed(why: impl Into<Cow<'static, str>>) -> Outcome {
        Outcome::Failed(why.into())
    }
}

pub struct Tally {
    pub began: Instant,
    /// When the last request ended, whatever its outcome.
    ended: Instant,
    /// Failed requests, by reason.
    pub failures: BTreeMap<Cow<'static, str>, u64>,
    /// The counts, by the second in which requests were due and by their class.
    buckets: BTreeMap<(usize, usize), Bucket>,
}

#[derive(Default)]
struct Bucket {
    offered: u64,
    refused: u64,
    not_sent: u64,
    sent_late: u64,
    answers: Vec<Answer>,
}

/// The arrival time and the latency of a response.
#[derive(Clone, Copy, Debug)]
pub struct Answer {
    pub at: Instant,
    pub latency: Duration,
    pub class: usize,
}

impl Tally {
    pub fn new(began: Instant) -> Tally {
        Tally { began, ended: began, failures: BTreeMap::new(), buckets: BTreeMap::new() }
    }

    pub fn record(&mut self, class: usize, due: Instant, latency: Duration, outcome: Outcome) {
        self.ended = self.ended.max(due + latency);
        let bucket = self.bucket(class, due);
        bucket.offered += 1;
        match outcome {
            Outcome::Answered => bucket.answers.push(Answer { at: due + latency, latency, class }),
            Outcome::Refused => bucket.refused += 1,
            Outcome::Failed(why) => *self.failures.entry(why).or_default() += 1,
            Outcome::NotSent => {
                bucket.not_sent += 1;
                *self.failures.entry("not_sent".into()).or_default() += 1;
            }
        }
    }

    pub fn sent_late(&mut self, class: usize, due: Instant) {
        self.bucket(class, due).sent_late += 1;
    }

    fn bucket(&mut self, class: usize, due: Instant) -> &mut Bucket {
        self.buckets.entry(((due - self.began).as_secs() as usize, class)).or_default()
    }

    /// Adds the tally of another driver, which began within milliseconds of this one. The later start is kept.
    pub fn add(&mut self, other: Tally) {
        self.began = self.began.max(other.began);
        self.ended = self.ended.max(other.ended);
        for (why, count) in other.failures {
            *self.failures.entry(why).or_default() += count;
        }
        for (key, other) in other.buckets {
            let bucket = self.buckets.entry(key).or_default();
            bucket.offered += other.offered;
            bucket.refused += other.refused;
            bucket.not_sent += other.not_sent;
            bucket.sent_late += other.sent_late;
            bucket.answers.extend(other.answers);
        }
    }

    /// Returns the number of seconds from the start to the last request that was due.
    pub fn seconds_count(&self) -> usize {
        self.buckets.keys().next_back().map_or(0, |(second, _)| second + 1)
    }

    /// Returns the class and the counts of each bucket in these seconds.
    fn during(&self, seconds: Range<usize>) -> impl Iterator<Item = (usize, &Bucket)> {
        let buckets = self.buckets.range((seconds.start, 0)..(seconds.end.max(seconds.start), 0));
        buckets.map(|((_, class), bucket)| (*class, bucket))
    }

    pub fn not_sent(&self, seconds: Range<usize>) -> u64 {
        self.during(seconds).map(|(_, bucket)| bucket.not_sent).sum()
    }

    pub fn late(&self, seconds: Range<usize>) -> u64 {
        self.during(seconds).map(|(_, bucket)| bucket.sent_late).sum()
    }

    /// Sums up the requests of one class that were due in these seconds.
    pub fn summary(&self, class: usize, seconds: Range<usize>) -> ClassSummary {
        let mut offered = 0;
        let mut refused = 0;
        let mut latencies = Vec::new();
        for (_, bucket) in self.during(seconds).filter(|(of, _)| *of == class) {
            offered += bucket.offered;
            refused += bucket.refused;
            latencies.extend(bucket.answers.iter().map(|answer| answer.latency));
        }
        let answered = latencies.len() as u64;
        let Quantiles { p50_ms, p99_ms, .. } = Quantiles::of(latencies);
        ClassSummary { offered, answered, refused, failed: offered - answered - refused, p50_ms, p99_ms }
    }

    /// The responses that `keep` selects, from the start until the last request ended: an outage at the end is part of
    /// the period.
    pub fn answers(&self, keep: impl Fn(&Answer) -> bool) -> Answers {
        let all = self.buckets.values().flat_map(|bucket| &bucket.answers);
        let mut answers: Vec<Answer> = all.copied().filter(keep).collect();
        answers.sort_unstable_by_key(|answer| answer.at);
        Answers { from: self.began, until: self.ended, answers }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClassSummary {
    pub offered: u64,
    /// The number of requests that were answered within the timeout.
    pub answered: u64,
    /// The number of requests that were refused because of overload, and had no effect.
    pub refused: u64,
    /// The number of requests that were not sent, timed out or got an error. Their outcome may be unknown.
    pub failed: u64,
    /// The median latency of the answered requests.
    pub p50_ms: f64,
    pub p99_ms: f64,
}

/// The responses of a period, in the order of their arrival.
pub struct Answers {
    pub from: Instant,
    pub until: Instant,
    pub answers: Vec<Answer>,
}

impl Answers {
    /// Returns the responses that arrived from `from` to `until`, inclusive.
    pub fn between(&self, from: Instant, until: Instant) -> Answers {
        let first = self.answers.partition_point(|answer| answer.at < from);
        let end = self.answers.partition_point(|answer| answer.at <= until);
        Answers { from, until, answers: self.answers[first..end.max(first)].to_vec() }
    }

    /// Returns the responses of one class.
    pub fn of(&self, class: usize) -> Answers {
        let of_class = self.answers.iter().filter(|answer| answer.class == class);
        Answers { from: self.from, until: self.until, answers: of_class.copied().collect() }
    }

    pub fn per_second(&self) -> f64 {
        let seconds = (self.until - self.from).as_secs_f64();
        if seconds > 0.0 { self.answers.len() as f64 / seconds } else { 0.0 }
    }

    pub fn quantiles(&self) -> Quantiles {
        Quantiles::of(self.answers.iter().map(|answer| answer.latency).collect())
    }

    /// The start and the length of each time without a response, including those before the first and after the last.
    pub fn pauses(&self) -> impl Iterator<Item = (Instant, Duration)> {
        let times = once(self.from).chain(self.answers.iter().map(|answer| answer.at)).chain(once(self.until));
        times.clone().zip(times.skip(1)).map(|(from, until)| (from, until.saturating_duration_since(from)))
    }

    pub fn longest_pause(&self) -> (Instant, Duration) {
        self.pauses().max_by_key(|(_, length)| *length).expect("a period has a start and an end")
    }
}

#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Quantiles {
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub p999_ms: f64,
    pub max_ms: f64,
}

impl Quantiles {
    fn of(mut latencies: Vec<Duration>) -> Quantiles {
        latencies.sort_unstable();
        let at = |share: f64| {
            let rank = (latencies.len() as f64 * share).ceil() as usize;
            latencies.get(rank.saturating_sub(1)).map_or(0.0, |latency| latency.as_nanos() as f64 / 1e6)
        };
        Quantiles { p50_ms: at(0.5), p99_ms: at(0.99), p999_ms: at(0.999), max_ms: at(1.0) }
    }

    pub fn text(&self) -> String {
        let Quantiles { p50_ms, p99_ms, p999_ms, max_ms } = self;
        format!("p50 {p50_ms:.2} ms, p99 {p99_ms:.2} ms, p99.9 {p999_ms:.2} ms, max {max_ms:.2} ms")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Requests that are all due at the start, and answered after so many milliseconds.
    fn answered(began: Instant, ms: impl IntoIterator<Item = u32>) -> Tally {
        let mut tally = Tally::new(began);
        ms.into_iter().for_each(|ms| tally.record(0, began, ms * MS, Outcome::Answered));
        tally
    }

    #[test]
    fn each_request_counts_in_the_second_in_which_it_was_due() {
        let began = Instant::now();
        let mut tally = answered(began, 1..=50);
        let mut other = answered(began, 51..=100);
        other.record(0, began + 2_500 * MS, MS, Outcome::NotSent);
        other.record(1, began + 2_500 * MS, MS, Outcome::Refused);
        tally.add(other);
        let first = ClassSummary { offered: 100, answered: 100, refused: 0, failed: 0, p50_ms: 50.0, p99_ms: 99.0 };
        assert_eq!((tally.summary(0, 0..1), tally.summary(0, 1..2)), (first, ClassSummary::default()));
        assert_eq!((tally.summary(0, 1..9).failed, tally.summary(1, 1..9).refused), (1, 1));
        assert_eq!((tally.not_sent(1..9), tally.seconds_count()), (1, 3));
    }

    #[test]
    fn the_longest_pause_is_over_all_drivers_and_counts_from_the_start() {
        let began = Instant::now();
        let mut tally = answered(began, [400, 500, 700]);
        assert_eq!(tally.answers(|_| true).longest_pause(), (began, 400 * MS));
        tally.add(answered(began, [250, 1_080]));
        assert_eq!(tally.answers(|_| true).longest_pause(), (began + 700 * MS, 380 * MS));
    }

    #[test]
    fn an_outage_that_lasts_to_the_end_is_a_pause_and_lowers_the_rate() {
        let began = Instant::now();
        let mut tally = answered(began, [100, 200]);
        let mut other = Tally::new(began);
        other.record(0, began + 1_000 * MS, 1_000 * MS, Outcome::failed("unavailable"));
        tally.add(other);
        let answers = tally.answers(|_| true);
        assert_eq!((answers.longest_pause(), answers.per_second()), ((began + 200 * MS, 1_800 * MS), 1.0));
    }

    #[test]
    fn a_period_has_only_the_responses_that_arrived_in_it() {
        let began = Instant::now();
        let some = answered(began, [100, 500, 900]).answers(|_| true).between(began + 400 * MS, began + 800 * MS);
        assert_eq!((some.answers.len(), some.per_second()), (1, 2.5));
    }
}
