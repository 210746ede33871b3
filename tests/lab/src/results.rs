//! What the reports of all experiments share: the machine, medians, and result files.

use std::{fs, path::Path};

use jangbu_ops::{
    atomic_file,
    error::{During as _, Failure},
    text,
};
use serde::Serialize;

#[derive(Debug, Serialize)]
pub struct Machine {
    cores: usize,
    memory_gib: f64,
    cpu: String,
    kernel: String,
    /// Before the run; above a few tenths, other processes were running.
    load_average: String,
}

impl Machine {
    pub fn this() -> Machine {
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
        let field = |text: &str, name: &str| {
            let line = text.lines().find(|line| line.starts_with(name)).unwrap_or_default();
            line.split_once(':').map_or(String::new(), |(_, value)| value.trim().to_string())
        };
        let memory = field(&read("/proc/meminfo"), "MemTotal");
        let kibibytes: f64 = memory.split_whitespace().next().and_then(|number| number.parse().ok()).unwrap_or(0.0);
        Machine {
            cores: std::thread::available_parallelism().map_or(0, usize::from),
            memory_gib: (kibibytes / f64::from(1 << 20) * 10.0).round() / 10.0,
            cpu: field(&read("/proc/cpuinfo"), "model name"),
            kernel: read("/proc/sys/kernel/osrelease").trim().to_string(),
            load_average: read("/proc/loadavg").split_whitespace().take(3).collect::<Vec<_>>().join(" "),
        }
    }

    pub fn text(&self) -> String {
        let Machine { cores, memory_gib, cpu, kernel, load_average } = self;
        format!("{cores} cores ({cpu}), {memory_gib} GiB, Linux {kernel}, load average before {load_average}")
    }
}

/// A figure over several samples.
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
        let (min, max) = (*values.first()?, *values.last()?);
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

pub fn json(report: &impl Serialize) -> String {
    serde_json::to_string_pretty(report).expect("it is plain data")
}

/// Writes a result to a file, if one was named.
pub fn write(path: Option<&Path>, content: impl FnOnce() -> String) -> Result<(), Failure> {
    match path {
        Some(path) => atomic_file::replace(path, content().as_bytes(), 0o644).during(|| path.display().to_string()),
        None => Ok(()),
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
    fn figures_are_written_with_three_digits() {
        let texts: Vec<String> = [0.512, 12.34, 345.6, 1_540.4, 23_568.0, 429_359.0].map(short).to_vec();
        assert_eq!(texts, ["0.51", "12.3", "346", "1,540", "23.6k", "429k"]);
    }
}
