//! What the reports of all experiments share: the machine, medians, and the definition of recovery.

use std::fs;

use jangbu_program::text;

use crate::usage;

/// A cluster has recovered from an overload when it serves this part of the offered load in every second.
const RECOVERED: f64 = 0.95;

/// Describes this machine. Call it before a run: a load average above a few tenths then means that other processes run.
pub fn machine() -> String {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    let cpus = read("/proc/cpuinfo");
    let cpu = cpus.lines().find_map(|line| line.strip_prefix("model name\t: ")).unwrap_or_default();
    let memory_gib = usage::field("/proc/meminfo", "MemTotal:").unwrap_or(0) as f64 / f64::from(1 << 20);
    let kernel = read("/proc/sys/kernel/osrelease");
    let load = read("/proc/loadavg").split_whitespace().take(3).collect::<Vec<_>>().join(" ");
    format!("{cores} cores ({cpu}), {memory_gib:.1} GiB, Linux {}, initial load average {load}", kernel.trim())
}

/// Returns after how many seconds a cluster has recovered for good, or `None` if it hasn't by the last second.
///
/// `seconds` has two counts for each second after the overload: the requests that were served in time, and those that
/// were offered.
pub fn recovered_after(seconds: impl Iterator<Item = (u64, u64)>) -> Option<usize> {
    let enough: Vec<bool> = seconds.map(|(served, offered)| served as f64 >= RECOVERED * offered as f64).collect();
    let last_bad = enough.iter().rposition(|is_enough| !is_enough);
    let recovered_after = last_bad.map_or(0, |second| second + 1);
    (recovered_after < enough.len()).then_some(recovered_after)
}

/// A metric over several samples.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Spread {
    pub median: f64,
    pub min: f64,
    pub max: f64,
}

impl Spread {
    pub fn of(values: impl IntoIterator<Item = f64>) -> Option<Spread> {
        let mut values: Vec<f64> = values.into_iter().collect();
        values.sort_by(f64::total_cmp);
        let min = *values.first()?;
        let max = *values.last()?;
        let median = (values[(values.len() - 1) / 2] + values[values.len() / 2]) / 2.0;
        Some(Spread { median, min, max })
    }

    pub fn text(&self) -> String {
        format!("{} ({}–{})", short(self.median), short(self.min), short(self.max))
    }
}

/// Three digits, and `k` for thousands.
pub fn short(value: f64) -> String {
    match value {
        _ if value >= 99_950.0 => format!("{:.0}k", value / 1e3),
        _ if value >= 9_995.0 => format!("{:.1}k", value / 1e3),
        _ if value >= 100.0 => text::grouped(value.round() as u128),
        _ if value >= 10.0 => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_lies_in_the_middle() {
        let spread = Spread::of([3.0, 1.0, 2.5]).unwrap();
        assert_eq!(spread, Spread { median: 2.5, min: 1.0, max: 3.0 });
        assert_eq!(Spread::of([4.0, 1.0]).unwrap().median, 2.5);
        assert_eq!(Spread::of([]), None);
    }

    #[test]
    fn numbers_are_written_with_three_digits() {
        let texts: Vec<String> = [0.512, 12.34, 345.6, 1_540.4, 23_568.0, 429_359.0].map(short).to_vec();
        assert_eq!(texts, ["0.51", "12.3", "346", "1,540", "23.6k", "429k"]);
    }
}
