//! Reads CPU time, memory, open files and bytes written of processes from /proc, and measures their directories.
//!
//! A replica is a process with its descendants: PostgreSQL has one process per connection.

use std::{fs, path::Path, process::Command};

use anyhow::{Context as _, Result};

/// Clock ticks per second, on every common Linux.
const TICKS_PER_SECOND: f64 = 100.0;

/// Resources that a replica has used since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Usage {
    pub cpu_seconds: f64,
    /// Sent to the disk, as the kernel counts it.
    pub bytes_written: u64,
}

impl Usage {
    /// Of a process and its descendants.
    pub fn of_tree(root: u32) -> Usage {
        let mut sum = Usage::default();
        for pid in tree(root) {
            sum.cpu_seconds += cpu_seconds(pid).unwrap_or(0.0);
            sum.bytes_written += field(&format!("/proc/{pid}/io"), "write_bytes:").unwrap_or(0);
        }
        sum
    }

    /// Usage since `before`.
    pub fn since(self, before: Usage) -> Usage {
        Usage {
            cpu_seconds: (self.cpu_seconds - before.cpu_seconds).max(0.0),
            bytes_written: self.bytes_written.saturating_sub(before.bytes_written),
        }
    }
}

/// A process and its descendants, the process first.
pub fn tree(root: u32) -> Vec<u32> {
    let mut pids = vec![root];
    let mut next = 0;
    while let Some(pid) = pids.get(next) {
        let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap_or_default();
        pids.extend(children.split_whitespace().filter_map(|child| child.parse::<u32>().ok()));
        next += 1;
    }
    pids
}

/// Of a process and its descendants; shared memory is counted once. Walks their page tables, so not while they are
/// measured.
pub fn memory_bytes(root: u32) -> u64 {
    tree(root).iter().filter_map(|pid| field(&format!("/proc/{pid}/smaps_rollup"), "Pss:")).sum::<u64>() * 1_024
}

/// Returns the number of file descriptors of a process and its descendants, which includes their sockets.
pub fn open_files_count(root: u32) -> usize {
    let listings = tree(root).into_iter().filter_map(|pid| fs::read_dir(format!("/proc/{pid}/fd")).ok());
    listings.flatten().count()
}

/// Returns the disk space of a directory. A file with several hard links, as in a node's snapshots, counts once.
pub fn disk_bytes(directory: &Path) -> Result<u64> {
    // The exit code is ignored: `du` fails if a file is removed meanwhile, and still prints the sum.
    let output = Command::new("du").args(["--summarize", "--block-size=1"]).arg(directory).output().context("du")?;
    let text = String::from_utf8_lossy(&output.stdout);
    let sum = text.split_whitespace().next().unwrap_or_default();
    sum.parse::<u64>().with_context(|| format!("du failed to measure {}", directory.display()))
}

/// The most physical memory that a process has used.
pub fn memory_bytes_max(pid: u32) -> u64 {
    field(&format!("/proc/{pid}/status"), "VmHWM:").unwrap_or(0) * 1_024
}

/// In user and kernel mode, including reaped children.
pub fn cpu_seconds(pid: u32) -> Option<f64> {
    let text = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let fields: Vec<&str> = text.rsplit_once(')')?.1.split_whitespace().collect();
    let ticks: u64 = fields.get(11..15)?.iter().filter_map(|ticks| ticks.parse::<u64>().ok()).sum();
    Some(ticks as f64 / TICKS_PER_SECOND)
}

/// The number after `name` in a file of /proc.
pub fn field(path: &str, name: &str) -> Option<u64> {
    let text = fs::read_to_string(path).ok()?;
    text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_uses_time_and_memory() {
        let pid = std::process::id();
        let before = Usage::of_tree(pid);
        let mut sum = 0u64;
        while Usage::of_tree(pid).since(before).cpu_seconds < 0.02 {
            sum = (0..1_000_000u64).fold(sum, |sum, number| std::hint::black_box(sum ^ number));
        }
        assert!(memory_bytes(pid) > 100_000);
    }

    #[test]
    fn a_process_that_has_ended_uses_nothing() {
        let mut child = std::process::Command::new("true").spawn().unwrap();
        let pid = child.id();
        child.wait().unwrap();
        assert_eq!(Usage::of_tree(pid), Usage::default());
    }
}
