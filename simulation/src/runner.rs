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
    process::{Child, Command, ExitStatus, Stdio},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use crate::{plan::Plan, recorder::Violation, run::Outcome, system_clock};

/// Starts the line on which a child reports its outcome.
pub const OUTCOME_MARK: &str = "OUTCOME ";

/// Starts the line on which a child reports the simulated time of a panic, in nanoseconds.
const PANIC_MARK: &str = "PANIC ";

/// Real time after which a run is killed and has failed. A run takes seconds; this allows for a busy machine, and ends
/// an endless loop.
const CHILD_MAX: Duration = Duration::from_secs(1_800);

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
    let outcome = match child(plan) {
        Ok(child) => wait(child, plan.seed),
        Err(error) => failed(plan.seed, "process", format!("the run could not be started: {error}"), 0),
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

fn start(index: usize, plan: Plan, sender: mpsc::Sender<Finished>) {
    thread::spawn(move || {
        let outcome = run_in_child(&plan);
        let _ = sender.send(Finished { index, plan, outcome });
    });
}

fn child(plan: &Plan) -> std::io::Result<Child> {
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

fn wait(mut child: Child, seed: u64) -> Outcome {
    let id = child.id();
    let (done, is_done) = mpsc::channel::<()>();
    let watchdog = thread::spawn(move || {
        if is_done.recv_timeout(CHILD_MAX) == Err(mpsc::RecvTimeoutError::Timeout) {
            // The child was not waited for yet, so the id is still its own.
            let _ = Command::new("kill").args(["-KILL", &id.to_string()]).status();
        }
    });
    let mut stderr = child.stderr.take().expect("it is piped");
    let errors = thread::spawn(move || {
        let mut text = String::new();
        let _ = stderr.read_to_string(&mut text);
        text
    });
    let stdout = BufReader::new(child.stdout.take().expect("it is piped"));
    let mut outcome = None;
    let mut panic_ns: Option<u64> = None;
    for line in stdout.lines().map_while(Result::ok) {
        if let Some(text) = line.strip_prefix(PANIC_MARK) {
            panic_ns = panic_ns.or(text.parse().ok());
        }
        if let Some(text) = line.strip_prefix(OUTCOME_MARK) {
            outcome = serde_json::from_str::<Outcome>(text).ok();
        }
    }
    let (status, cpu_us) = wait_for_end(child);
    let _ = done.send(());
    let _ = watchdog.join();
    let errors = errors.join().unwrap_or_default();
    let outcome = match (outcome, status) {
        (Some(outcome), Ok(status)) if status.success() => outcome,
        (_, status) => {
            let status = status.map_or_else(|error| error.to_string(), |status| status.to_string());
            let panic = errors.lines().filter(|line| !line.trim().is_empty()).take(3).collect::<Vec<_>>().join(" | ");
            failed(seed, "the_process_lives", format!("the run ended with {status}: {panic}"), panic_ns.unwrap_or(0))
        }
    };
    Outcome { cpu_us, ..outcome }
}

/// Waits for a child. Returns how it ended, and its CPU time in microseconds, which doesn't depend on other load.
fn wait_for_end(child: Child) -> (std::io::Result<ExitStatus>, u64) {
    let mut status = 0;
    // SAFETY: all zeros is a `rusage`; both pointers are to values that live here. The child has not been waited for,
    // so the id is its own.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    let id = unsafe { libc::wait4(child.id() as libc::pid_t, &raw mut status, 0, &raw mut usage) };
    if id < 0 {
        return (Err(std::io::Error::last_os_error()), 0);
    }
    let us = |time: libc::timeval| time.tv_sec as u64 * 1_000_000 + time.tv_usec as u64;
    (Ok(ExitStatus::from_raw(status)), us(usage.ru_utime) + us(usage.ru_stime))
}

fn failed(seed: u64, invariant: &str, text: String, at_ns: u64) -> Outcome {
    let violation = Violation { invariant: invariant.into(), text, at_ns, call: None };
    Outcome { seed, violations: vec![violation], ..Outcome::default() }
}

/// Returns the commit from which this binary was built (`build.rs`).
pub fn commit() -> String {
    env!("JANGBU_SIM_COMMIT").into()
}
