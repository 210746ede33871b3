//! Keeps the nodes on one CPU and this program with its other children on another, so that neither slows the other.
//!
//! The nodes may have a part of their CPU only: then the other one can send many times what they can answer. A script
//! that confines itself and then executes the node program stands in for it, so that no thread of it ever runs
//! elsewhere.

use std::{
    fs, io,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
    sync::OnceLock,
    time::Duration,
};

use jangbu_program::{
    failure::{Failure, IoContext as _},
    output,
};

const NODES_CPU: u32 = 0;
const LOAD_CPU: u32 = 1;

/// The time in which the nodes may use up their part. Short, so that they are never stopped for long.
const PERIOD_US: u64 = 10_000;

/// Ten times the usual: what runs beside the nodes doesn't take their part.
const SHARES: u64 = 10_240;
const WEIGHT: u64 = 1_000;

pub struct Confinement {
    /// Starts a node in its place.
    pub program: PathBuf,
    pub cpu_percent: f64,
    jangbud: PathBuf,
    /// Removed on drop.
    quota: Option<Quota>,
    newcomers: OnceLock<Quota>,
}

impl Confinement {
    /// `cpu`: the nodes' share of their CPU, in millionths. Without the right to limit them, they get all of it.
    pub fn new(directory: &Path, jangbud: &Path, cpu: u32) -> Result<Confinement, Failure> {
        let own_id = std::process::id().to_string();
        let pinned = Command::new("taskset").args(["-a", "-c", "-p", &LOAD_CPU.to_string(), &own_id]).output();
        if !pinned.during(|| "taskset".into())?.status.success() {
            return Err(Failure::general("two CPUs are required: one for the nodes and one for the clients"));
        }
        let quota = match (cpu < 1_000_000).then(|| Quota::new("nodes", cpu)).transpose() {
            Ok(quota) => quota,
            Err(error) => {
                output::note(format!("failed to limit the nodes' CPU usage, so they get a whole CPU: {error}"));
                None
            }
        };
        let confinement = Confinement {
            program: directory.join("jangbud"),
            cpu_percent: if quota.is_some() { f64::from(cpu) / 1e4 } else { 100.0 },
            jangbud: jangbud.to_owned(),
            quota,
            newcomers: OnceLock::new(),
        };
        confinement.write_program(confinement.quota.as_ref()).during(|| confinement.program.display().to_string())?;
        Ok(confinement)
    }

    /// Gives the nodes that start from now on a share of their own, so many times the first nodes'. In one share with
    /// those, catching up would take the leader's CPU, which a new machine can't.
    pub fn separate_newcomers(&self, factor: f64) -> io::Result<()> {
        if self.quota.is_none() || self.newcomers.get().is_some() {
            return Ok(());
        }
        let quota = Quota::new("newcomers", (self.cpu_percent * factor * 1e4) as u32)?;
        self.write_program(Some(self.newcomers.get_or_init(|| quota)))
    }

    fn write_program(&self, quota: Option<&Quota>) -> io::Result<()> {
        let join = quota.map_or(String::new(), |quota| format!("echo $$ > '{}'\n", quota.processes().display()));
        let script = format!("#!/bin/sh -e\n{join}exec taskset -c {NODES_CPU} '{}' \"$@\"\n", self.jangbud.display());
        fs::write(&self.program, script)?;
        fs::set_permissions(&self.program, fs::Permissions::from_mode(0o755))
    }
}

/// A control group that limits CPU time.
struct Quota(PathBuf);

impl Quota {
    fn new(name: &str, cpu: u32) -> io::Result<Quota> {
        let root = Path::new("/sys/fs/cgroup");
        let version_1 = Path::new("/sys/fs/cgroup/cpu");
        let is_version_1 = version_1.join("tasks").exists();
        if !is_version_1 {
            fs::write(root.join("cgroup.subtree_control"), "+cpu")?;
        }
        let parent = if is_version_1 { version_1 } else { root };
        let group = parent.join(format!("jangbu-dev-{}-{name}", std::process::id()));
        fs::create_dir(&group)?;
        let quota = Quota(group);
        quota.set(cpu)?;
        Ok(quota)
    }

    fn set(&self, cpu: u32) -> io::Result<()> {
        let quota_us = PERIOD_US * u64::from(cpu) / 1_000_000;
        let write = |name, limit: String| fs::write(self.0.join(name), limit);
        if self.0.join("cpu.max").exists() {
            write("cpu.max", format!("{quota_us} {PERIOD_US}"))?;
            return write("cpu.weight", WEIGHT.to_string());
        }
        let limits = [("cpu.cfs_period_us", PERIOD_US), ("cpu.cfs_quota_us", quota_us), ("cpu.shares", SHARES)];
        limits.into_iter().try_for_each(|(name, limit)| write(name, limit.to_string()))
    }

    fn processes(&self) -> PathBuf {
        self.0.join("cgroup.procs")
    }
}

impl Drop for Quota {
    fn drop(&mut self) {
        // Processes that have just ended are still members for a moment.
        for _ in 0..100 {
            match fs::remove_dir(&self.0) {
                Ok(()) => return,
                Err(_) => std::thread::sleep(Duration::from_millis(10)),
            }
        }
        output::note(format!("failed to remove {}", self.0.display()));
    }
}
