//! Starts processes that outlive the command, and finds them again by a pid file.
//!
//! Invariants
//! * Only a process that this directory started is ever signalled: id, start time and command line must match the pid
//!   file.
//! * No process runs without a pid file: it writes its id there itself before it executes the binary. If the starting
//!   command is killed before it has added the start time, id and command line identify the process.
//! * A process that has ended but isn't reaped counts as ended.

use std::{
    ffi::{CStr, CString},
    fs::{self, File},
    io,
    os::unix::{ffi::OsStrExt as _, process::CommandExt as _},
    path::Path,
    process::{Command, Stdio},
};

use jangbu_program::atomic_file;

/// Identifies a process by id and start time, as ids are reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProcessHandle {
    pub pid: u32,
    /// The start time of the process, in clock ticks since boot.
    started: u64,
}

/// When a started process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifetime<'a> {
    /// The process runs until it is signalled. This pid file identifies it for later commands.
    Detached(&'a Path),
    /// The process gets SIGKILL when the thread that started it ends. That thread must be the main thread, or live as
    /// long.
    OfParent,
}

/// Starts a binary with its output appended to `log`, in its own process group: a Ctrl-C at the terminal doesn't reach
/// it.
pub fn start(mut command: Command, lifetime: Lifetime<'_>, log: &Path) -> io::Result<ProcessHandle> {
    let log = File::options().create(true).append(true).open(log)?;
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).process_group(0);
    match lifetime {
        // SAFETY: between fork and exec only a system call is made, which is safe to call there.
        Lifetime::OfParent => unsafe {
            command.pre_exec(|| match libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL) {
                0 => Ok(()),
                _ => Err(io::Error::last_os_error()),
            });
        },
        Lifetime::Detached(file) => write_pid_file(&mut command, file)?,
    }
    let child = command.spawn()?;
    let pid = child.id();
    // The state is read before the child is reaped, so that a child that exits at once is reported by its log, like one
    // that exits later.
    let stat = Stat::read(pid).ok_or_else(|| io::Error::other("it exited immediately"))?;
    // Reaps the child if it ends first.
    std::thread::spawn(move || {
        let mut child = child;
        let _ = child.wait();
    });
    let handle = ProcessHandle { pid, started: stat.started };
    wait_for_command_line(pid);
    if let Lifetime::Detached(file) = lifetime {
        handle.write(file)?;
    }
    Ok(handle)
}

/// Makes the new process write its id into a file, right before it executes the binary.
fn write_pid_file(command: &mut Command, file: &Path) -> io::Result<()> {
    let path = CString::new(file.as_os_str().as_bytes())?;
    // SAFETY: `write_own_pid` makes system calls alone, and allocates nothing.
    unsafe { command.pre_exec(move || write_own_pid(&path)) };
    Ok(())
}

/// Writes the id of this process to a file, in decimal. It runs between fork and exec, so it must not allocate.
fn write_own_pid(path: &CStr) -> io::Result<()> {
    let mut digits = [0; 10];
    let mut left = std::process::id();
    let mut first = digits.len();
    while left > 0 {
        first -= 1;
        digits[first] = b'0' + (left % 10) as u8;
        left /= 10;
    }
    let text = &digits[first..];
    // SAFETY: the path ends with a zero, and what is written is as long as is said.
    let written = unsafe {
        let file = libc::open(path.as_ptr(), libc::O_WRONLY | libc::O_CREAT | libc::O_TRUNC | libc::O_CLOEXEC, 0o644);
        let written = libc::write(file, text.as_ptr().cast(), text.len());
        libc::close(file);
        written
    };
    if usize::try_from(written) == Ok(text.len()) { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Waits until a new process has a command line, or has ended. The command line is empty for a moment after the start,
/// and [`ProcessHandle::running`] needs it.
fn wait_for_command_line(pid: u32) {
    while Stat::read(pid).is_some_and(|stat| !stat.has_ended()) && command_line(pid).is_none_or(|line| line.is_empty())
    {
        std::thread::yield_now();
    }
}

fn command_line(pid: u32) -> Option<Vec<u8>> {
    fs::read(format!("/proc/{pid}/cmdline")).ok()
}

impl ProcessHandle {
    fn write(&self, path: &Path) -> io::Result<()> {
        atomic_file::replace(path, format!("{} {}\n", self.pid, self.started).as_bytes(), 0o644)
    }

    /// Returns the process in the pid file `path`, if it still runs and has `argument` on its command line.
    pub fn running(path: &Path, argument: &str) -> Option<ProcessHandle> {
        let text = fs::read_to_string(path).ok()?;
        let mut numbers = text.split_whitespace();
        let pid = numbers.next()?.parse().ok()?;
        let started: Option<u64> = numbers.next().and_then(|started| started.parse().ok());
        let handle = ProcessHandle { pid, started: started.or_else(|| Some(Stat::read(pid)?.started))? };
        let line = command_line(handle.pid)?;
        let is_named = line.split(|&byte| byte == 0).any(|word| word == argument.as_bytes());
        // An exiting process has no command line any more, but still holds its ports.
        let is_ours = is_named || (line.is_empty() && started.is_some());
        (is_ours && handle.is_running()).then_some(handle)
    }

    pub fn is_running(&self) -> bool {
        Stat::read(self.pid).is_some_and(|stat| stat.started == self.started && !stat.has_ended())
    }

    /// Sends SIGTERM, which asks for an orderly shutdown.
    pub fn terminate(&self) -> io::Result<()> {
        self.signal(libc::SIGTERM)
    }

    /// Sends SIGKILL.
    pub fn kill(&self) -> io::Result<()> {
        self.signal(libc::SIGKILL)
    }

    pub fn signal(&self, signal: libc::c_int) -> io::Result<()> {
        if !self.is_running() {
            return Ok(());
        }
        // SAFETY: `kill` takes two numbers and touches no memory of ours.
        match unsafe { libc::kill(self.pid as libc::pid_t, signal) } {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error()),
        }
    }
}

/// State of a process, from /proc.
pub struct Stat {
    state: char,
    threads_count: u64,
    started: u64,
}

impl Stat {
    /// Parses /proc/PID/stat. After the command's name in parentheses, which may itself hold spaces and parentheses,
    /// the first field is the state, the eighteenth the number of threads, and the twentieth the start.
    pub fn read(pid: u32) -> Option<Stat> {
        let text = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        let mut fields = text.rsplit_once(')')?.1.split_whitespace();
        let state = fields.next()?.chars().next()?;
        let threads_count = fields.nth(16)?.parse().ok()?;
        let started = fields.nth(1)?.parse().ok()?;
        Some(Stat { state, threads_count, started })
    }

    /// Returns whether all threads have ended. The main thread may have exited while others still hold files and ports.
    pub fn has_ended(&self) -> bool {
        matches!(self.state, 'Z' | 'X') && self.threads_count <= 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start_sleep(directory: &Path) -> ProcessHandle {
        let mut sleep = Command::new("sleep");
        sleep.arg("1000");
        start(sleep, Lifetime::Detached(&directory.join("pid")), &directory.join("log"))
            .expect("every system has sleep")
    }

    fn directory(name: &str) -> std::path::PathBuf {
        let directory = std::env::temp_dir().join(format!("jangbu-process-{name}-{}", std::process::id()));
        fs::create_dir_all(&directory).unwrap();
        directory
    }

    #[test]
    fn a_process_is_found_again_and_counts_as_ended_once_killed() {
        let directory = directory("found");
        let handle = start_sleep(&directory);
        assert_eq!(ProcessHandle::running(&directory.join("pid"), "1000"), Some(handle));
        handle.kill().unwrap();
        while handle.is_running() {
            std::thread::yield_now();
        }
        assert_eq!(ProcessHandle::running(&directory.join("pid"), "1000"), None);
        fs::remove_dir_all(directory).unwrap();
    }

    #[test]
    fn a_process_with_a_reused_pid_is_not_killed() {
        let directory = directory("same-id");
        let handle = start_sleep(&directory);
        let other = ProcessHandle { started: handle.started + 1, ..handle };
        other.kill().unwrap();
        assert!(handle.is_running());
        assert_eq!(ProcessHandle::running(&directory.join("pid"), "2000"), None, "another command line");
        handle.kill().unwrap();
        fs::remove_dir_all(directory).unwrap();
    }

    /// As after a kill of the starting command, before it added the start time.
    #[test]
    fn a_process_is_found_by_its_own_pid_file() {
        let directory = directory("alone");
        let pid_file = directory.join("pid");
        let mut command = Command::new("sleep");
        write_pid_file(command.arg("1000"), &pid_file).unwrap();
        let mut child = command.spawn().unwrap();
        assert_eq!(fs::read_to_string(&pid_file).unwrap(), child.id().to_string());
        wait_for_command_line(child.id());
        assert_eq!(ProcessHandle::running(&pid_file, "1000").map(|handle| handle.pid), Some(child.id()));
        assert_eq!(ProcessHandle::running(&pid_file, "2000"), None, "another command line");
        child.kill().unwrap();
        child.wait().unwrap();
        assert_eq!(ProcessHandle::running(&pid_file, "1000"), None);
        fs::remove_dir_all(directory).unwrap();
    }
}
