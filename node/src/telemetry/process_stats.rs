//! Reads this process's CPU time, memory and open files, and the free space of its disk, from the operating system.
//!
//! Invariants
//! * A statistic that can't be read stays 0 and doesn't affect the others.
//!
//! Not here: the node's own statistics (`monitoring/readings.rs`).

use std::{fs, path::Path};

use jangbu_raft_store::vfs::{StdVfs, Vfs as _};

/// The statistics at one moment.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ProcessStats {
    /// The CPU time of all threads, in user and kernel mode.
    pub cpu_seconds: f64,
    pub resident_bytes: u64,
    /// The lowest memory limit of the process's control groups, or the machine's memory.
    pub memory_limit_bytes: u64,
    pub open_fds: u64,
    pub max_fds: u64,
    /// The start time of the process, in seconds since the Unix epoch.
    pub start_seconds: f64,
    /// What this process can still write to the disk that holds its data.
    pub disk_free_bytes: u64,
    pub disk_size_bytes: u64,
}

impl ProcessStats {
    pub fn read(data_dir: &Path) -> Self {
        let mut machine = Self::default();
        machine.read_proc_stat();
        machine.open_fds = open_fds();
        machine.max_fds = max_fds();
        machine.memory_limit_bytes = memory_limit_bytes().unwrap_or(0);
        let space = StdVfs.space(data_dir).unwrap_or_default();
        machine.disk_free_bytes = space.free_bytes;
        machine.disk_size_bytes = space.size_bytes;
        machine
    }

    /// Reads the CPU time, the start time and the resident memory from `/proc/self/stat`.
    fn read_proc_stat(&mut self) {
        let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
        // The command's name is in parentheses, and may itself hold spaces and parentheses. Fields are counted from
        // behind the name, so index 0 is field 3 of proc(5).
        let Some((_, fields)) = stat.rsplit_once(')') else { return };
        let fields: Vec<u64> = fields.split_whitespace().map(|field| field.parse().unwrap_or(0)).collect();
        if fields.len() < 22 {
            return;
        }
        let user_ticks = fields[11];
        let kernel_ticks = fields[12];
        let start_ticks = fields[19];
        let resident_pages = fields[21];

        // SAFETY: sysconf only reads numbers of the system.
        let ticks_per_second = unsafe { libc::sysconf(libc::_SC_CLK_TCK) } as f64;
        // SAFETY: sysconf only reads numbers of the system.
        let page_bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) } as u64;
        self.cpu_seconds = (user_ticks + kernel_ticks) as f64 / ticks_per_second;
        self.start_seconds = boot_seconds() + start_ticks as f64 / ticks_per_second;
        self.resident_bytes = resident_pages * page_bytes;
    }
}

/// Returns when the machine was started, in seconds since the Unix epoch.
fn boot_seconds() -> f64 {
    let stat = fs::read_to_string("/proc/stat").unwrap_or_default();
    let boot = stat.lines().find_map(|line| line.strip_prefix("btime "));
    boot.and_then(|seconds| seconds.trim().parse().ok()).unwrap_or(0.0)
}

/// Returns the number of open file descriptors. Since Linux 6.2 that is the size of `/proc/self/fd`, which spares
/// listing thousands of connections at each scrape. Older kernels report the size 0.
fn open_fds() -> u64 {
    match fs::metadata("/proc/self/fd").map_or(0, |directory| directory.len()) {
        0 => fs::read_dir("/proc/self/fd").map_or(0, |entries| entries.count() as u64),
        count => count,
    }
}

fn max_fds() -> u64 {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: getrlimit fills the struct it is given, which lives here.
    let done = unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &mut limit) };
    if done == 0 { limit.rlim_cur } else { 0 }
}

/// Allows this process as many open files and connections as its hard limit, and returns how many. The soft limit is
/// often 1,024, for programs that use select(2); this one doesn't.
pub fn raise_max_fds() -> u64 {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: both calls only use the struct they are given, which lives here.
    unsafe {
        if libc::getrlimit(libc::RLIMIT_NOFILE, &mut limit) == 0 {
            limit.rlim_cur = limit.rlim_max;
            libc::setrlimit(libc::RLIMIT_NOFILE, &limit);
        }
    }
    max_fds()
}

/// Returns the lowest memory limit of this process's control groups and their ancestors, at most the machine's memory.
pub fn memory_limit_bytes() -> Option<u64> {
    memory_limit_in(|path| fs::read_to_string(path).unwrap_or_default())
}

/// Computes [`memory_limit_bytes`] from the files that `read` returns.
///
/// A group without a limit has no effect: its file holds `max` (version 2), which doesn't parse, or a huge number
/// (version 1).
fn memory_limit_in(read: impl Fn(&Path) -> String) -> Option<u64> {
    let groups = read(Path::new("/proc/self/cgroup"));
    let limit_of = |controller: &str, root: &str, file: &str| {
        // A line is `0::/path` in version 2, and `4:memory:/path` in version 1.
        let own_group = groups.lines().find_map(|line| {
            let (_hierarchy_id, controller_and_path) = line.split_once(':')?;
            controller_and_path.strip_prefix(controller)
        });
        let own_group = Path::new(own_group.unwrap_or_default());
        let files = own_group.ancestors().map(|group| Path::new(root).join(group).join(file));
        files.filter_map(|path| read(&path).trim().parse::<u64>().ok()).min()
    };
    let version_2 = limit_of(":/", "/sys/fs/cgroup", "memory.max");
    let version_1 = limit_of("memory:/", "/sys/fs/cgroup/memory", "memory.limit_in_bytes");

    let memory = read(Path::new("/proc/meminfo"));
    let total = memory.lines().find_map(|line| line.strip_prefix("MemTotal:")?.strip_suffix("kB"));
    let total_kib = total.and_then(|total| total.trim().parse::<u64>().ok());
    [version_2, version_1, total_kib.map(|kib| kib << 10)].into_iter().flatten().min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stats_of_this_process_are_plausible() {
        let directory = std::env::temp_dir();
        let mut burnt = 0u64;
        while ProcessStats::read(&directory).cpu_seconds == 0.0 {
            burnt = (0..1_000_000).fold(burnt, |sum, number| sum ^ (sum << 1) ^ number);
        }
        let machine = ProcessStats::read(&directory);
        let now = fs::metadata("/proc/self").and_then(|told| told.modified()).expect("Linux");
        let now = now.duration_since(std::time::UNIX_EPOCH).expect("after 1970").as_secs_f64();
        assert!((now - 86_400.0..now + 2.0).contains(&machine.start_seconds), "{} at {now}", machine.start_seconds);
        assert!((1 << 20..64 << 30).contains(&machine.resident_bytes), "{machine:?}");
        assert!(machine.resident_bytes < machine.memory_limit_bytes, "{machine:?}");
        assert!(machine.open_fds >= 3 && machine.open_fds <= machine.max_fds, "{machine:?}");
        assert!(machine.disk_free_bytes > 0 && machine.disk_free_bytes <= machine.disk_size_bytes, "{machine:?}");
    }

    #[test]
    fn the_memory_limit_is_the_lowest_of_the_control_groups_and_the_machine() {
        let limit = |groups: &str| {
            let files = [
                ("/proc/self/cgroup", groups),
                ("/proc/meminfo", "MemTotal:  8 kB\n"),
                ("/sys/fs/cgroup/a/memory.max", "2000\n"),
                ("/sys/fs/cgroup/a/b/memory.max", "max\n"),
                ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n"),
                ("/sys/fs/cgroup/memory/c/memory.limit_in_bytes", "3000\n"),
            ];
            memory_limit_in(|path| files.iter().filter(|file| Path::new(file.0) == path).map(|file| file.1).collect())
        };
        assert_eq!(limit("0::/a/b\n"), Some(2_000));
        assert_eq!(limit("5:cpu:/a\n4:memory:/c\n0::/\n"), Some(3_000));
        assert_eq!(limit("0::/\n"), Some(8_192));
    }

    #[test]
    fn the_open_file_limit_is_raised_to_the_hard_limit() {
        let raised = raise_max_fds();
        let limits = fs::read_to_string("/proc/self/limits").expect("Linux");
        let of_files = limits.lines().find(|line| line.starts_with("Max open files")).expect("it is listed");
        let [soft, hard] = [3, 4].map(|at| of_files.split_whitespace().nth(at).expect("a limit"));
        assert_eq!((soft, soft), (hard, raised.to_string().as_str()));
    }

    #[test]
    fn a_missing_disk_does_not_affect_other_stats() {
        let machine = ProcessStats::read(Path::new("/no/such/directory"));
        assert_eq!((machine.disk_free_bytes, machine.disk_size_bytes), (0, 0));
        assert!(machine.resident_bytes > 0);
    }
}
