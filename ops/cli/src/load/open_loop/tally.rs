//! What became of the requests of an open loop: by class, and by the second in which they were due.
//!
//! Invariants
//! * Every request that was offered is answered, refused or failed.

use std::{
    collections::BTreeMap,
    ops::Range,
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    Finish,
    Pay,
    Read,
}

/// A value for each class.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ByClass<T> {
    /// Requests that only post or void pending transfers.
    pub finish: T,
    /// All others that create transfers: payments, refunds, charges.
    pub pay: T,
    /// Lookups of balances.
    pub read: T,
}

impl<T> ByClass<T> {
    pub fn named(&self) -> [(&'static str, &T); 3] {
        [("finish", &self.finish), ("pay", &self.pay), ("read", &self.read)]
    }

    fn get_mut(&mut self, class: Class) -> &mut T {
        match class {
            Class::Finish => &mut self.finish,
            Class::Pay => &mut self.pay,
            Class::Read => &mut self.read,
        }
    }
}

pub struct Tallies {
    pub began: Instant,
    seconds: Vec<Second>,
    /// Requests that failed, by reason.
    pub failures: BTreeMap<&'static str, u64>,
    /// Transfers that the ledger's rules refused, by status. Their requests were answered.
    pub refused_by_ledger: BTreeMap<&'static str, u64>,
}

#[derive(Clone, Default)]
struct Second {
    classes: ByClass<Tally>,
    /// Requests on the connections, with retries.
    sent: u64,
    connections: u64,
    late: u64,
    not_sent: u64,
}

/// What became of requests that were due in the same time.
#[derive(Clone, Default)]
pub struct Tally {
    pub offered: u64,
    pub refused: u64,
    /// Microseconds from when a request was due to its answer.
    latencies: Vec<u32>,
}

impl Tallies {
    pub fn new(began: Instant) -> Tallies {
        Tallies { began, seconds: Vec::new(), failures: BTreeMap::new(), refused_by_ledger: BTreeMap::new() }
    }

    fn second(&mut self, at: Duration) -> &mut Second {
        let index = at.as_secs() as usize;
        if self.seconds.len() <= index {
            self.seconds.resize(index + 1, Second::default());
        }
        &mut self.seconds[index]
    }

    /// A request is due.
    pub fn offered(&mut self, class: Class, due: Duration, is_sent: bool) {
        let second = self.second(due);
        second.classes.get_mut(class).offered += 1;
        second.not_sent += u64::from(!is_sent);
    }

    pub fn answered(&mut self, class: Class, due: Duration, latency: Duration) {
        self.second(due).classes.get_mut(class).answered(latency);
    }

    pub fn refused(&mut self, class: Class, due: Duration) {
        self.second(due).classes.get_mut(class).refused += 1;
    }

    /// What is neither answered nor refused has failed; this records why.
    pub fn failed(&mut self, why: &'static str) {
        *self.failures.entry(why).or_default() += 1;
    }

    pub fn late(&mut self, due: Duration) {
        self.second(due).late += 1;
    }

    /// Connections and requests since the last time.
    pub fn sent(&mut self, at: Duration, (connections, requests): (u64, u64)) {
        let second = self.second(at);
        second.connections += connections;
        second.sent += requests;
    }

    /// Adds those of another thread. They began at the same time, except for some milliseconds.
    pub fn add(&mut self, other: Tallies) {
        // The sum is made before the threads prepare, which may take many seconds.
        self.began = self.began.max(other.began);
        for (index, other) in other.seconds.into_iter().enumerate() {
            let second = self.second(Duration::from_secs(index as u64));
            second.classes.finish.add(&other.classes.finish);
            second.classes.pay.add(&other.classes.pay);
            second.classes.read.add(&other.classes.read);
            second.sent += other.sent;
            second.connections += other.connections;
            second.late += other.late;
            second.not_sent += other.not_sent;
        }
        other.failures.into_iter().for_each(|(why, count)| *self.failures.entry(why).or_default() += count);
        for (status, count) in other.refused_by_ledger {
            *self.refused_by_ledger.entry(status).or_default() += count;
        }
    }

    pub fn seconds_count(&self) -> usize {
        self.seconds.len()
    }

    /// Sums up some seconds.
    pub fn summary(&self, seconds: Range<usize>) -> Summary {
        let seconds = &self.seconds[seconds.start.min(self.seconds.len())..seconds.end.min(self.seconds.len())];
        let class = |tally: fn(&ByClass<Tally>) -> &Tally| {
            let mut sum = Tally::default();
            seconds.iter().for_each(|second| sum.add(tally(&second.classes)));
            sum.summary()
        };
        let sum = |count: fn(&Second) -> u64| seconds.iter().map(count).sum();
        Summary {
            classes: ByClass {
                finish: class(|classes| &classes.finish),
                pay: class(|classes| &classes.pay),
                read: class(|classes| &classes.read),
            },
            sent: sum(|second| second.sent),
            connections: sum(|second| second.connections),
            late: sum(|second| second.late),
            not_sent: sum(|second| second.not_sent),
        }
    }
}

impl Tally {
    pub fn answered(&mut self, latency: Duration) {
        self.latencies.push(u32::try_from(latency.as_micros()).unwrap_or(u32::MAX));
    }

    pub fn add(&mut self, other: &Tally) {
        self.offered += other.offered;
        self.refused += other.refused;
        self.latencies.extend(&other.latencies);
    }

    pub fn summary(mut self) -> ClassSummary {
        self.latencies.sort_unstable();
        let answered = self.latencies.len();
        let quantile = |share: f64| {
            let rank = (answered as f64 * share).ceil() as usize;
            self.latencies.get(rank.saturating_sub(1)).map_or(0.0, |us| f64::from(*us) / 1e3)
        };
        ClassSummary {
            offered: self.offered,
            answered: answered as u64,
            refused: self.refused,
            failed: self.offered - answered as u64 - self.refused,
            p50_ms: quantile(0.5),
            p99_ms: quantile(0.99),
        }
    }
}

/// The requests that were due in some time.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Summary {
    #[serde(flatten)]
    pub classes: ByClass<ClassSummary>,
    /// Requests that were really sent, with retries. Fewer than were offered if the library holds some back, or puts several into one.
    pub sent: u64,
    pub connections: u64,
    /// Requests that this program sent too late, because the rate is too high for its processors.
    pub late: u64,
    /// Requests that weren't sent, because too many were in flight or this program was far behind.
    pub not_sent: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClassSummary {
    pub offered: u64,
    /// Within the time that a client waits.
    pub answered: u64,
    /// For overload; nothing was done.
    pub refused: u64,
    /// Not answered in time, or with an error. The outcome may be unknown.
    pub failed: u64,
    /// Of answered requests.
    pub p50_ms: f64,
    pub p99_ms: f64,
}

impl Summary {
    /// The sum over all classes.
    pub fn all(&self, count: impl Fn(&ClassSummary) -> u64) -> u64 {
        self.classes.named().iter().map(|(_, class)| count(class)).sum()
    }

    pub fn sent_per_offered(&self) -> f64 {
        self.sent as f64 / self.all(|class| class.offered).max(1) as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn tallies() -> Tallies {
        let mut tallies = Tallies::new(Instant::now());
        for number in 1..=100 {
            tallies.offered(Class::Pay, number * MS, true);
            tallies.answered(Class::Pay, number * MS, number * MS);
        }
        tallies.offered(Class::Pay, 1_500 * MS, false);
        tallies.offered(Class::Read, 1_500 * MS, true);
        tallies.refused(Class::Read, 1_500 * MS);
        tallies.sent(1_500 * MS, (1, 306));
        tallies
    }

    #[test]
    fn each_request_counts_in_the_second_in_which_it_was_due() {
        let tallies = tallies();
        let first = tallies.summary(0..1);
        let pay = ClassSummary { offered: 100, answered: 100, refused: 0, failed: 0, p50_ms: 50.0, p99_ms: 99.0 };
        assert_eq!(first.classes, ByClass { pay, ..ByClass::default() });
        let second = tallies.summary(1..9);
        assert_eq!((second.classes.pay.failed, second.classes.read.refused, second.not_sent), (1, 1, 1));
    }

    #[test]
    fn threads_are_summed_up() {
        let mut sum = tallies();
        sum.add(tallies());
        let all = sum.summary(0..sum.seconds_count());
        assert_eq!((all.classes.pay.offered, all.classes.pay.p99_ms, all.sent_per_offered()), (202, 99.0, 3.0));
    }
}
