//! Sliding windows over one account's payments, in bounded memory.
//!
//! Payments are summed in buckets, which are merged as they age: 5 minutes for the last hour, hours for the last day, then days. So a
//! window begins at the edge of a bucket:
//!
//! | window | the present … | and the … before |
//! |---|---|---|
//! | `1h` | 5 minutes | 11 |
//! | `1d` | hour | 23 |
//! | `7d`, `30d` | day | 6, 29 |
//!
//! Invariants
//! * Totals depend only on the payments in their window, so a replay of 30 days rebuilds them exactly.
//! * A series has at most 12 + 24 + 30 buckets.

/// Seconds since 1970 in local time.
pub(crate) type Time = u64;

pub(crate) const SECOND_NS: u64 = 1_000_000_000;
pub(crate) const HOUR: Time = 3_600;
pub(crate) const DAY: Time = 24 * HOUR;
const STEP: Time = 300;

pub(crate) const WINDOWS: [&str; 4] = ["1h", "1d", "7d", "30d"];
/// Each takes two bytes in every bucket.
pub(crate) const SIGNALS_MAX: usize = 4;

/// For each signal, the time at which a payer is counted in a payee's windows, if it is.
pub(crate) type SignalTimes = [Option<Time>; SIGNALS_MAX];

/// Where the windows begin, in the order of `WINDOWS`.
pub(crate) fn starts(now: Time) -> [Time; 4] {
    [(STEP, 11), (HOUR, 23), (DAY, 6), (DAY, 29)].map(|(unit, count)| (now / unit).saturating_sub(count) * unit)
}

#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Totals {
    pub(crate) count: f64,
    pub(crate) sum: f64,
    pub(crate) signals: [f64; SIGNALS_MAX],
}

impl Totals {
    pub(crate) fn mean(&self) -> f64 {
        self.sum / self.count.max(1.0)
    }
}

/// Oldest first.
#[derive(Default)]
pub(crate) struct Series(Vec<Bucket>);

#[derive(Clone, Copy)]
struct Bucket {
    /// In steps.
    start: u32,
    count: u32,
    sum: u64,
    signals: [u16; SIGNALS_MAX],
}

impl Series {
    /// `now` never goes back.
    pub(crate) fn add(&mut self, now: Time, amount: u64) {
        let [hour, day, _, month] = starts(now).map(steps);
        self.0.retain(|bucket| bucket.start >= month);
        // Most accounts have a few buckets, and doubling would waste a third of all memory.
        self.0.reserve_exact(1);
        self.0.push(Bucket { start: steps(now), count: 1, sum: amount, signals: [0; SIGNALS_MAX] });
        for bucket in self.0.iter_mut().take_while(|bucket| bucket.start < hour) {
            bucket.start -= bucket.start % steps(if bucket.start < day { DAY } else { HOUR });
        }
        self.0.dedup_by(|later, bucket| {
            if later.start == bucket.start {
                bucket.count = bucket.count.saturating_add(later.count);
                bucket.sum = bucket.sum.saturating_add(later.sum);
                bucket.signals =
                    std::array::from_fn(|index| bucket.signals[index].saturating_add(later.signals[index]));
            }
            later.start == bucket.start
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
        self.0.iter_mut().rfind(|bucket| bucket.start <= steps(at))
    }

    /// In the order of `WINDOWS`.
    pub(crate) fn totals(&self, now: Time) -> [Totals; 4] {
        let (mut buckets, mut totals) = (self.0.iter().rev().peekable(), Totals::default());
        starts(now).map(|start| {
            while let Some(bucket) = buckets.next_if(|bucket| bucket.start >= steps(start)) {
                totals.count += f64::from(bucket.count);
                totals.sum += bucket.sum as f64;
                totals.signals.iter_mut().zip(bucket.signals).for_each(|(total, count)| *total += f64::from(count));
            }
            totals
        })
    }

    /// Whether it has nothing in any window.
    pub(crate) fn is_idle(&self, now: Time) -> bool {
        self.0.last().is_none_or(|last| last.start < steps(starts(now)[3]))
    }
}

fn steps(time: Time) -> u32 {
    (time / STEP) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn totals_are_those_of_the_payments_in_each_window_and_memory_is_bounded() {
        let (mut series, mut payments, mut now, mut random) = (Series::default(), Vec::new(), 20_000 * DAY, 1_u64);
        for round in 0..12_000 {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            now += (random >> 33) % if round < 11_000 { 600 } else { 3 * DAY };
            let (amount, is_marked) = (random >> 50, random >> 63 == 1);
            series.add(now, amount);
            series.move_signals(SignalTimes::default(), [None, is_marked.then_some(now), None, None]);
            payments.push((now, amount, is_marked));
            if round % 5 == 4 {
                let (paid_at, amount, is_marked) = payments.remove((random >> 24) as usize % payments.len());
                series.subtract(paid_at, 1, amount);
                series.move_signals([None, is_marked.then_some(paid_at), None, None], SignalTimes::default());
            }
            let at = now + (random >> 20) % 2 * (random >> 40) % DAY;
            let expected = starts(at).map(|start| {
                let within = || payments.iter().rev().take_while(|it| it.0 >= start);
                let marked = within().filter(|it| it.2).count() as f64;
                let sum = within().map(|it| it.1 as f64).sum();
                Totals { count: within().count() as f64, sum, signals: [0.0, marked, 0.0, 0.0] }
            });
            assert_eq!(series.totals(at), expected, "round {round}");
            assert!(series.0.capacity() <= 67);
        }
        assert!(!series.is_idle(now + 29 * DAY) && series.is_idle(now + 30 * DAY));
    }
}
