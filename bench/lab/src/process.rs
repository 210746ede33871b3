//! Starts and ends the programs of the other systems: as their own user, and with all their child processes.

use std::{
    fs,
    os::unix::{fs::MetadataExt as _, process::CommandExt as _},
    path::Path,
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result};
use jangbu_cli::development::dev;
use jangbu_cluster::process::{self, Lifetime, ProcessHandle, Stat};

/// The user of a program that refuses to run as root.
#[derive(Clone, Copy, Debug)]
pub struct User {
    pub uid: u32,
    pub gid: u32,
}

impl User {
    /// The user and group `nobody`.
    const NOBODY: User = User { uid: 65_534, gid: 65_534 };

    /// Returns the owner of an installation, which may be in a private home directory, or `nobody` if root owns it.
    ///
    /// Returns `None` if this process doesn't run as root: then the program runs as the same user.
    pub fn instead_of_root(installation: &Path) -> Result<Option<User>> {
        // SAFETY: it only reads a number of this process.
        if unsafe { libc::geteuid() } != 0 {
            return Ok(None);
        }
        let metadata = fs::metadata(installation).with_context(|| installation.display().to_string())?;
        match metadata.uid() {
            0 => Ok(Some(User::NOBODY)),
            uid => Ok(Some(User { uid, gid: metadata.gid() })),
        }
    }
}

/// Returns the ids of those processes that were started and haven't ended.
pub fn running_pids(processes: &[Option<ProcessHandle>]) -> Vec<u32> {
    processes.iter().flatten().filter(|process| process.is_running()).map(|process| process.pid).collect()
}

/// Gives a directory to the user that will work in it.
pub fn own(directory: &Path, user: Option<User>) -> Result<()> {
    let Some(user) = user else { return Ok(()) };
    std::os::unix::fs::chown(directory, Some(user.uid), Some(user.gid)).with_context(|| directory.display().to_string())
}

pub fn start(
    program: &Path,
    arguments: &[&str],
    directory: &Path,
    log: &Path,
    user: Option<User>,
) -> Result<ProcessHandle> {
    let mut command = Command::new(program);
    command.args(arguments).current_dir(directory);
    if let Some(user) = user {
        command.uid(user.uid).gid(user.gid);
    }
    process::start(command, Lifetime::OfParent, log).with_context(|| program.display().to_string())
}

/// Sends a signal and waits until the process has ended, after `retry timeout` by SIGKILL.
pub async fn end(process: ProcessHandle, signal: libc::c_int, retry_timeout: Duration) -> Result<()> {
    process.signal(signal)?;
    if !dev::wait_ended(&process, retry_timeout).await {
        process.kill()?;
        dev::wait_ended(&process, retry_timeout).await;
    }
    Ok(())
}

/// Ends a process and all its descendants by SIGKILL, like a power failure. All have ended when it returns: a new
/// process might otherwise find their shared memory in use, and refuse to start.
pub async fn kill_tree(process: ProcessHandle, retry_timeout: Duration) -> Result<()> {
    let descendants: Vec<u32> = crate::usage::tree(process.pid).into_iter().skip(1).collect();
    end(process, libc::SIGKILL, retry_timeout).await?;
    for pid in &descendants {
        // SAFETY: `kill` takes two numbers; these were its descendants a moment ago.
        unsafe { libc::kill(*pid as libc::pid_t, libc::SIGKILL) };
    }
    let ended = async {
        while descendants.iter().any(|pid| is_running(*pid)) {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    let _ = tokio::time::timeout(retry_timeout, ended).await; // the next start reports what is wrong
    Ok(())
}

fn is_running(pid: u32) -> bool {
    Stat::read(pid).is_some_and(|stat| !stat.has_ended())
}

/// Without a runtime, on drop. Signals more than once, as a program that is starting may miss one; at last SIGKILL.
pub fn end_blocking(process: ProcessHandle, signal: libc::c_int) {
    for signal in [signal, signal, signal, signal, signal, libc::SIGKILL] {
        let _ = process.signal(signal); // fails if it has ended
        for _ in 0..50 {
            if !process.is_running() {
                return;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(program: &str, arguments: &[&str]) -> ProcessHandle {
        super::start(Path::new(program), arguments, &std::env::temp_dir(), Path::new("/dev/null"), None).unwrap()
    }

    #[tokio::test]
    async fn killing_a_tree_ends_all_descendants() {
        let process = start("sh", &["-c", "sleep 1000 & sleep 1000"]);
        let started = || crate::usage::tree(process.pid);
        while started().iter().filter(|pid| is_running(**pid)).count() < 3 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let all = started();
        kill_tree(process, Duration::from_secs(10)).await.unwrap();
        assert!(!all.into_iter().any(is_running));
    }

    #[tokio::test]
    async fn a_process_ends_on_request() {
        let process = start("sleep", &["1000"]);
        end(process, libc::SIGTERM, Duration::from_secs(10)).await.unwrap();
        assert!(!process.is_running());
    }

    #[test]
    fn a_process_that_ignores_the_signal_ends_all_the_same() {
        let process = start("sh", &["-c", "trap '' QUIT; while :; do sleep 0.1; done"]);
        end_blocking(process, libc::SIGQUIT);
        assert!(!process.is_running());
    }
}
