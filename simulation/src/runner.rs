//! Executes many runs, each in a child process, several at a time.
//!
//! tokio's task ids are process-global and decide the order in which a crash drops tasks; a panic under turmoil's
//! borrow ends in an abort. So each run has its own process, and a process that ends by a signal has failed.
//!
//! Not here: the run itself (`run.rs`).

#![expect(clippy::disallowed_methods, reason = "runs are processes, and these watch them in real time")]

use std::{
    io::{BufRead, BufReader, Read, Write},
    os::unix::process::ExitStatusExt,
    process::{Child, ChildStdout, Command, ExitStatus, Stdio},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use crate::{plan::Plan, recorder::Violation, run::Outcome, system_clock};

/// Starts the line on which a child reports its outcome.
pub const OUTCOME_PREFIX: &str = "OUTCOME ";

/// Starts the line on which a child reports the simulated time of a panic, in nanoseconds.
const PANIC_MARK: &str = "PANIC ";

/// Real time after which a run is killed and has failed. A run takes seconds; this allows for a busy machine, and ends
/// an endless loop.
const CHILD_TIMEOUT: Duration = Duration::from_secs(1_800);

/// How many lines of a crashed child's standard error are reported. They have the place and the message of a panic.
const ERROR_LINES_MAX: usize = 3;

/// What a child has reported on its standard output.
#[derive(Default)]
struct ChildReport {
    outcome: Option<Outcome>,
    /// The simulated time of the first panic.
    panic_ns: Option<u64>,
}

struct ChildExit {
    status: std::io::Result<ExitStatus>,
    /// The child's CPU time, which doesn't depend on other load.
    cpu_us: u64,
}

/// A run that has ended.
pub struct Finished {
    /// The position of the plan among all plans.
    pub index: usize,
    pub plan: Plan,
    pub outcome: Outcome,
}

/// Runs one plan in its own process and waits for it.
pub fn run_in_child(plan: &Plan) -> Outcome {
    let began = Instant::now();
    let outcome = match spawn_child(plan) {
        Ok(child) => wait(child, plan.seed),
        Err(error) => failed(plan.seed, "process", format!("failed to start the run: {error}"), 0),
    };
    Outcome { real_ms: began.elapsed().as_millis() as u64, ..outcome }
}

/// Runs all plans, or as many as begin before `until`. Calls `report` for each run that has ended.
pub fn run_all(
    plans: impl Iterator<Item = Plan>,
    jobs: usize,
    until: Option<Instant>,
    mut report: impl FnMut(Finished),
) {
    let (sender, receiver) = mpsc::channel();
    let mut plans = plans.enumerate();
    let mut running_count = 0;
    loop {
        while running_count < jobs && until.is_none_or(|until| Instant::now() < until) {
            let Some((index, plan)) = plans.next() else { break };
            start(index, plan, sender.clone());
            running_count += 1;
        }
        if running_count == 0 {
            return;
        }
        report(receiver.recv().expect("a sender is kept here"));
        running_count -= 1;
    }
}

/// Makes this child process tell its parent the simulated time of a panic.
pub fn report_time_of_panic() {
    let print_panic = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if let Some(elapsed) = system_clock::elapsed() {
            let _ = writeln!(std::io::stdout(), "{PANIC_MARK}{}", elapsed.as_nanos());
        }
        print_panic(panic);
    }));
}

/// Returns the outcome of a run that is panicking in this thread.
pub fn outcome_of_panic(seed: u64, message: &str) -> Outcome {
    let at_ns = system_clock::elapsed().unwrap_or_default().as_nanos() as u64;
    failed(seed, "the_process_lives", message.replace('\n', " "), at_ns)
}

/// Exits with 1. Runs no exit handlers, because they would destroy what the runtimes and RocksDB still use.
pub fn exit_as_failed() -> ! {
    // SAFETY: `_exit` has no preconditions.
    unsafe { libc::_exit(1) }
}

/// Runs a plan in the background, and sends its outcome to `sender`.
fn start(index: usize, plan: Plan, sender: mpsc::Sender<Finished>) {
    thread::spawn(move || {
        let outcome = run_in_child(&plan);
        let _ = sender.send(Finished { index, plan, outcome });
    });
}

/// Starts `jangbu-sim one`, and writes the plan to its standard input.
fn spawn_child(plan: &Plan) -> std::io::Result<Child> {
    let mut child = Command::new(std::env::current_exe()?)
        .arg("one")
        .env_remove("JANGBU_SIM_TELL")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let text = serde_json::to_string(plan)?;
    child.stdin.take().expect("it is piped").write_all(text.as_bytes())?;
    Ok(child)
}

/// Waits for a child, and returns its outcome. A child that crashes or exceeds its timeout has failed.
fn wait(mut child: Child, seed: u64) -> Outcome {
    let id = child.id();
    let (done, is_done) = mpsc::channel::<()>();
    let watchdog = thread::spawn(move || {
        if is_done.recv_timeout(CHILD_TIMEOUT) == Err(mpsc::RecvTimeoutError::Timeout) {
            // The child was not waited for yet, so the id is still its own.
            let _ = Command::new("kill").args(["-KILL", &id.to_string()]).status();
        }
    });
    // Both pipes are read at once, so that the child never blocks on a full pipe.
    let mut stderr = child.stderr.take().expect("it is piped");
    let errors = thread::spawn(move || {
        let mut text = String::new();
        let _ = stderr.read_to_string(&mut text);
        text
    });

    let report = read_report(child.stdout.take().expect("it is piped"));
    let exit = wait_for_exit(child);
    let _ = done.send(());
    let _ = watchdog.join();
    let errors = errors.join().unwrap_or_default();

    let has_succeeded = exit.status.as_ref().is_ok_and(ExitStatus::success);
    let outcome = match report.outcome {
        Some(outcome) if has_succeeded => outcome,
        _ => failed(seed, "the_process_lives", describe_crash(&exit, &errors), report.panic_ns.unwrap_or(0)),
    };
    Outcome { cpu_us: exit.cpu_us, ..outcome }
}

/// Reads a child's standard output until the child closes it.
fn read_report(stdout: ChildStdout) -> ChildReport {
    let mut report = ChildReport::default();
    for line in BufReader::new(stdout).lines().map_while(Result::ok) {
        if let Some(text) = line.strip_prefix(PANIC_MARK)
            && report.panic_ns.is_none()
        {
            report.panic_ns = text.parse().ok();
        }
        if let Some(text) = line.strip_prefix(OUTCOME_PREFIX) {
            report.outcome = serde_json::from_str::<Outcome>(text).ok();
        }
    }
    report
}

fn describe_crash(exit: &ChildExit, stderr: &str) -> String {
    let status = match &exit.status {
        Ok(status) => status.to_string(),
        Err(error) => error.to_string(),
    };
    let lines = stderr.lines().filter(|line| !line.trim().is_empty());
    let first_lines = Vec::from_iter(lines.take(ERROR_LINES_MAX));
    format!("the process terminated with {status}: {}", first_lines.join(" | "))
}

/// Waits until a child has ended. It uses `wait4`, because the standard library doesn't report a child's CPU time.
fn wait_for_exit(child: Child) -> ChildExit {
    let mut status = 0;
    // SAFETY: all zeros is a `rusage`; both pointers are to values that live here. The child has not been waited for,
    // so the id is its own.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    let id = unsafe { libc::wait4(child.id() as libc::pid_t, &raw mut status, 0, &raw mut usage) };
    if id < 0 {
        return ChildExit { status: Err(std::io::Error::last_os_error()), cpu_us: 0 };
    }
    let us = |time: libc::timeval| time.tv_sec as u64 * 1_000_000 + time.tv_usec as u64;
    ChildExit { status: Ok(ExitStatus::from_raw(status)), cpu_us: us(usage.ru_utime) + us(usage.ru_stime) }
}

/// Returns an outcome that has nothing but one violation.
fn failed(seed: u64, invariant: &str, text: String, at_ns: u64) -> Outcome {
    let violation = Violation { invariant: invariant.into(), text, at_ns, call: None };
    Outcome { seed, violations: vec![violation], ..Outcome::default() }
}

/// Returns the commit from which this binary was built (`build.rs`).
pub fn commit() -> String {
    env!("JANGBU_SIM_COMMIT").into()
}
