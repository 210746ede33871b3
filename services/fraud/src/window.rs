//! Sliding windows over one account's payments, in bounded memory.
//!
//! Payments are summed in buckets, which are merged as they age: 5 minutes for the last hour, hours for the last day,
//! then days. So a window begins at the edge of a bucket:
//!
//! | window | covers |
//! |---|---|
//! | `1h` | the present 5 minutes, and the 55 minutes before |
//! | `1d` | the present hour, and the 23 hours before |
//! | `7d` | today, and the 6 days before |
//! | `30d` | today, and the 29 days before |
//!
//! Days are local, so a day may have 23 or 25 hours. Hours and minutes are elapsed time.
//!
//! Terms
//! * A *series* is a list of buckets, oldest first. A bucket's start is counted in *steps* of 5 minutes.
//! * A *signal* is a condition in the rules' file. It *marks* the payments for which it holds, and a payee's windows
//!   count the payers of marked payments.
//!
//! Invariants
//! * Totals depend only on the payments in their window, so a replay of 30 days rebuilds them exactly.
//! * A series has at most 12 + 25 + 30 buckets.

use jangbu_program::time_zone::TimeZone;
use jiff::Span;

/// A time in seconds since the Unix epoch. Unlike a local time, it never goes back.
pub(crate) type Time = u64;

pub(crate) const SECOND_NS: u64 = 1_000_000_000;
pub(crate) const HOUR: Time = 3_600;
pub(crate) const DAY: Time = 24 * HOUR;
/// The length of the shortest bucket.
const STEP: Time = 300;
const WEEK_DAYS: usize = 7;
const MONTH_DAYS: usize = 30;

/// The most signals that the rules may define. Each signal takes two bytes in every bucket.
pub(crate) const SIGNALS_MAX: usize = 4;

/// The time at which a payer is counted in a payee's windows, for each signal that has marked one of its payments.
pub(crate) type SignalTimes = [Option<Time>; SIGNALS_MAX];

/// One value for each of the four windows.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct PerWindow<T> {
    pub(crate) hour: T,
    pub(crate) day: T,
    pub(crate) week: T,
    pub(crate) month: T,
}

impl<T> PerWindow<T> {
    /// Converts each value, in order from the shortest window to the longest.
    fn map<U>(self, mut convert: impl FnMut(T) -> U) -> PerWindow<U> {
        PerWindow {
            hour: convert(self.hour),
            day: convert(self.day),
            week: convert(self.week),
            month: convert(self.month),
        }
    }

    /// Returns each value with the name that its window has in features.
    pub(crate) fn named(&self) -> [(&'static str, &T); 4] {
        [("1h", &self.hour), ("1d", &self.day), ("7d", &self.week), ("30d", &self.month)]
    }
}

/// The time at which windows end, with the local days that they cover. The days are looked up only once a day.
#[derive(Clone, Copy, Default)]
pub(crate) struct Moment {
    pub(crate) time: Time,
    /// The start of each day of the longest window, from today backwards.
    day_starts: [Time; MONTH_DAYS],
    /// The start of the next day.
    tomorrow: Time,
}

impl Moment {
    /// Moves to another time. `zone` must be the same in every call.
    pub(crate) fn move_to(&mut self, time: Time, zone: &TimeZone) {
        self.time = time;
        if (self.today()..self.tomorrow).contains(&time) {
            return;
        }
        let today = zone.day(time * SECOND_NS);
        let start_after = |days: i64| zone.start_of_day(today.saturating_add(Span::new().days(days))) / SECOND_NS;
        self.day_starts = std::array::from_fn(|days_ago| start_after(-(days_ago as i64)));
        self.tomorrow = start_after(1);
    }

    /// Returns the start of the present day.
    pub(crate) fn today(&self) -> Time {
        self.day_starts[0]
    }

    /// Returns the time at which each window begins.
    pub(crate) fn starts(&self) -> PerWindow<Time> {
        PerWindow {
            hour: (self.time / STEP).saturating_sub(11) * STEP,
            day: self.start_of_hour(self.time.saturating_sub(23 * HOUR)),
            week: self.day_starts[WEEK_DAYS - 1],
            month: self.day_starts[MONTH_DAYS - 1],
        }
    }

    /// Returns the start of the day of an earlier time. A time before all windows is returned as it is.
    fn start_of_day(&self, time: Time) -> Time {
        let days_ago = self.day_starts.partition_point(|start| *start > time);
        self.day_starts.get(days_ago).copied().unwrap_or(time)
    }

    /// Returns the start of the hour of an earlier time. Hours count from the start of their day, so that no hour spans
    /// two days in a zone such as Asia/Kolkata.
    fn start_of_hour(&self, time: Time) -> Time {
        time - (time - self.start_of_day(time)) % HOUR
    }
}

/// The number and the sum of the payments in a window.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Totals {
    pub(crate) count: f64,
    pub(crate) sum: f64,
    /// The number of payers whose payments each signal has marked.
    pub(crate) signals: [f64; SIGNALS_MAX],
}

impl Totals {
    pub(crate) fn mean(&self) -> f64 {
        self.sum / self.count.max(1.0)
    }
}

/// A time series of payments, as buckets from the oldest to the newest.
#[derive(Default)]
pub(crate) struct Series(Vec<Bucket>);

#[derive(Clone, Copy)]
struct Bucket {
    /// The time at which the bucket begins, in units of `STEP`.
    start: u32,
    count: u32,
    sum: u64,
    signals: [u16; SIGNALS_MAX],
}

impl Bucket {
    fn merge(&mut self, other: &Bucket) {
        self.count = self.count.saturating_add(other.count);
        self.sum = self.sum.saturating_add(other.sum);
        for (total, count) in self.signals.iter_mut().zip(other.signals) {
            *total = total.saturating_add(count);
        }
    }
}

impl Series {
    /// Adds a payment, and merges or drops the buckets that have aged. `now` must never go back.
    pub(crate) fn add(&mut self, now: &Moment, amount: u64) {
        let window_starts = now.starts().map(to_steps);
        self.0.retain(|bucket| bucket.start >= window_starts.month);

        // Most accounts have a few buckets, and doubling would waste a third of all memory.
        self.0.reserve_exact(1);
        self.0.push(Bucket { start: to_steps(now.time), count: 1, sum: amount, signals: [0; SIGNALS_MAX] });

        // An aged bucket moves to the start of its hour or day. Then buckets with the same start become one.
        for bucket in self.0.iter_mut().take_while(|bucket| bucket.start < window_starts.hour) {
            let start = Time::from(bucket.start) * STEP;
            let edge =
                if bucket.start < window_starts.day { now.start_of_day(start) } else { now.start_of_hour(start) };
            bucket.start = to_steps(edge);
        }
        self.0.dedup_by(|later, earlier| {
            let is_merged = later.start == earlier.start;
            if is_merged {
                earlier.merge(later);
            }
            is_merged
        });
    }

    /// Takes back payments, or a part of a payment's amount, that were added at an earlier time.
    pub(crate) fn subtract(&mut self, at: Time, count: u32, amount: u64) {
        if let Some(bucket) = self.bucket(at) {
            bucket.count = bucket.count.saturating_sub(count);
            bucket.sum = bucket.sum.saturating_sub(amount);
        }
    }

    /// Counts a payer's signals at other times than before. Each time is that of a payment in this series.
    pub(crate) fn move_signals(&mut self, from: SignalTimes, to: SignalTimes) {
        for (times, change) in [(from, -1), (to, 1)] {
            for (signal, time) in times.into_iter().enumerate() {
                if let Some(at) = time
                    && let Some(bucket) = self.bucket(at)
                {
                    bucket.signals[signal] = bucket.signals[signal].saturating_add_signed(change);
                }
            }
        }
    }

    /// Returns the bucket of a payment that was added at this time, unless it has left all windows.
    fn bucket(&mut self, at: Time) -> Option<&mut Bucket> {
        self.0.iter_mut().rfind(|bucket| bucket.start <= to_steps(at))
    }

    /// Returns the totals of the windows that end at `now`.
    pub(crate) fn totals(&self, now: &Moment) -> PerWindow<Totals> {
        let mut newest_first = self.0.iter().rev().peekable();
        // Each window contains the shorter windows, so one running total serves all.
        let mut totals = Totals::default();
        now.starts().map(|start| {
            while let Some(bucket) = newest_first.next_if(|bucket| bucket.start >= to_steps(start)) {
                totals.count += f64::from(bucket.count);
                totals.sum += bucket.sum as f64;
                for (total, count) in totals.signals.iter_mut().zip(bucket.signals) {
                    *total += f64::from(count);
                }
            }
            totals
        })
    }

    /// Returns whether all buckets have left the longest window.
    pub(crate) fn is_idle(&self, now: &Moment) -> bool {
        self.0.last().is_none_or(|last| last.start < to_steps(now.starts().month))
    }
}

/// Converts a time to units of `STEP`.
fn to_steps(time: Time) -> u32 {
    (time / STEP) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn totals_are_those_of_the_payments_in_each_window_and_memory_is_bounded() {
        // The payments span several years, in a zone that moves its clocks by half an hour.
        let zone: TimeZone = "Australia/Lord_Howe".parse().unwrap();
        let mut last_moment = Moment::default();
        let mut moment = |time: Time| {
            last_moment.move_to(time, &zone);
            last_moment
        };
        let mut series = Series::default();
        let mut payments = Vec::new();
        let mut now = 20_000 * DAY;
        let mut random = 1_u64;
        for round in 0..12_000 {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            now += (random >> 33) % if round < 11_000 { 600 } else { 3 * DAY };
            let amount = random >> 50;
            let is_marked = random >> 63 == 1;
            series.add(&moment(now), amount);
            series.move_signals(SignalTimes::default(), [None, is_marked.then_some(now), None, None]);
            payments.push((now, amount, is_marked));
            if round % 5 == 4 {
                let (paid_at, amount, is_marked) = payments.remove((random >> 24) as usize % payments.len());
                series.subtract(paid_at, 1, amount);
                series.move_signals([None, is_marked.then_some(paid_at), None, None], SignalTimes::default());
            }
            let at = moment(now + (random >> 20) % 2 * (random >> 40) % DAY);
            let expected = at.starts().map(|start| {
                let within = || payments.iter().rev().take_while(|it| it.0 >= start);
                let marked = within().filter(|it| it.2).count() as f64;
                let sum = within().map(|it| it.1 as f64).sum();
                Totals { count: within().count() as f64, sum, signals: [0.0, marked, 0.0, 0.0] }
            });
            assert_eq!(series.totals(&at), expected, "round {round}");
            assert!(series.0.capacity() <= 68);
        }
        let noon = moment(now).today() + 12 * HOUR;
        assert!(!series.is_idle(&moment(noon + 29 * DAY)) && series.is_idle(&moment(noon + 30 * DAY)));
    }
}
