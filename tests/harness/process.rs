//! A child process: starts, signals and ends it.

use std::{
    env,
    fs::{self, File, OpenOptions},
    io::Write as _,
    os::unix::process::{CommandExt as _, ExitStatusExt as _},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
};

use crate::wait::until;

/// The signals that tests send.
#[derive(Debug, Clone, Copy)]
pub enum Signal {
    /// SIGTERM: stop in good order.
    Terminate,
    /// SIGINT: Ctrl-C.
    Interrupt,
    /// SIGKILL.
    Kill,
    /// SIGSTOP: pause.
    Pause,
    /// SIGCONT: resume.
    Resume,
}

/// Returns a command that inherits no `AWS_` variable. Such a variable could lead a test to a real bucket.
pub fn command_without_aws_variables(binary: &Path) -> Command {
    let mut command = Command::new(binary);
    for (name, _) in env::vars_os() {
        if name.as_encoded_bytes().starts_with(b"AWS_") {
            command.env_remove(name);
        }
    }
    command
}

/// A child process, running or ended. Dropping it kills it.
pub struct Process {
    child: Child,
    log: PathBuf,
    /// Where the output of this process begins in the log, which is shared by all starts of a node.
    log_from: u64,
}

impl Process {
    /// Starts `binary`, with both its outputs appended to `log`.
    pub fn start(binary: &Path, arguments: &[&str], log: &Path) -> Process {
        Process::start_in(&[], None, binary, arguments, log)
    }

    /// Starts `binary` with more environment variables. If `errors` is given, standard error goes there instead of to
    /// `log`.
    pub fn start_in(
        environment: &[(&str, String)],
        errors: Option<Stdio>,
        binary: &Path,
        arguments: &[&str],
        log: &Path,
    ) -> Process {
        let mut output = open_log(log);
        let log_from = output.metadata().expect("the log was just opened").len();
        writeln!(output, "--- {} {}", binary.display(), arguments.join(" ")).expect("the log is writable");

        let to_log = || Stdio::from(output.try_clone().expect("a file descriptor can be cloned"));
        let mut command = command_without_aws_variables(binary);
        command.args(arguments).envs(environment.iter().map(|(name, value)| (name, value)));
        command.stdin(Stdio::null()).stdout(to_log()).stderr(errors.unwrap_or_else(to_log));
        // SAFETY: between fork and exec only a system call is made, which is safe to call there.
        unsafe {
            // A test binary that is killed can't clean up; its children then die with the thread that started them.
            command.pre_exec(|| {
                libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL);
                Ok(())
            });
        }

        let child = command.spawn().unwrap_or_else(|error| panic!("{} doesn't start: {error}", binary.display()));
        Process { child, log: log.to_owned(), log_from }
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends a signal. For [`Signal::Pause`], also waits until all threads have stopped.
    pub fn signal(&self, signal: Signal) {
        let number = match signal {
            Signal::Terminate => libc::SIGTERM,
            Signal::Interrupt => libc::SIGINT,
            Signal::Kill => libc::SIGKILL,
            Signal::Pause => libc::SIGSTOP,
            Signal::Resume => libc::SIGCONT,
        };
        let pid = i32::try_from(self.pid()).expect("Linux's pids fit");
        // SAFETY: a plain system call. The child was not waited for yet, so the pid is still its own.
        let result = unsafe { libc::kill(pid, number) };
        assert_eq!(result, 0, "{signal:?} can't be sent to {pid}: {}", std::io::Error::last_os_error());

        if matches!(signal, Signal::Pause) {
            while !is_paused(pid) {
                std::thread::yield_now();
            }
        }
    }

    /// Sends SIGKILL, and returns when the process has ended.
    pub fn kill(mut self) {
        self.kill_and_wait();
    }

    fn kill_and_wait(&mut self) {
        // An error means that it has ended by itself.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Returns the exit status, or `None` while the process runs.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("a child can be waited for")
    }

    /// Waits until the process has ended by itself. `because` is the expected cause, for the message of a timeout.
    pub async fn ended(mut self, because: &str) -> Ended {
        let status = until(format!("the process ends because {because}"), async || self.exit_status()).await;
        Ended { status, output: self.output() }
    }

    /// Returns the output of this process so far.
    pub fn output(&self) -> String {
        let all = fs::read(&self.log).unwrap_or_default();
        let from = usize::try_from(self.log_from).expect("a log fits in memory").min(all.len());
        String::from_utf8_lossy(&all[from..]).into_owned()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill_and_wait();
    }
}

/// The exit status and the output of a process.
#[derive(Debug)]
pub struct Ended {
    pub status: ExitStatus,
    pub output: String,
}

impl Ended {
    /// Asserts that the process has ended with success.
    pub fn assert_clean(&self) {
        assert!(self.status.success(), "ended with {} instead of 0; it said:\n{}", self.status, self.output);
    }

    /// Asserts that the process has ended by itself with an error, and that its output contains each of `expected`.
    pub fn assert_gave_up_saying(&self, expected: &[&str]) {
        assert!(!self.status.success(), "ended with success; it said:\n{}", self.output);
        assert!(self.status.signal().is_none(), "crashed ({}); it said:\n{}", self.status, self.output);
        for word in expected {
            assert!(self.output.contains(word), "never said `{word}`; it said:\n{}", self.output);
        }
    }
}

fn open_log(path: &Path) -> File {
    let opened = OpenOptions::new().create(true).append(true).open(path);
    opened.unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Returns whether each thread of a process has stopped. On a busy machine, some run on for a moment after SIGSTOP.
fn is_paused(pid: i32) -> bool {
    let Ok(threads) = fs::read_dir(format!("/proc/{pid}/task")) else { return true };
    // The states are: stopped, stopped by a tracer, zombie, dead.
    threads.flatten().all(|thread| matches!(thread_state(&thread.path()), Some('T' | 't' | 'Z' | 'X')))
}

/// Reads a thread's state from its directory in /proc, whose file `stat` begins like `123 (name) T`.
fn thread_state(directory: &Path) -> Option<char> {
    let stat = fs::read_to_string(directory.join("stat")).ok()?;
    let (_, after_name) = stat.rsplit_once(") ")?;
    after_name.chars().next()
}
