//! Handles SIGINT, SIGTERM and SIGHUP: an interrupted command reports what is done, what may be done, and what to type
//! next.
//!
//! ```text
//!     a change is requested    ──►  pending         if the command ends now, the outcome is unknown
//!     its reply arrives        ──►  completed
//!     a signal arrives         ──►  the command is dropped, with its temporary files ──► report, exit
//! ```
//!
//! Commands record their steps here and don't listen to signals themselves. A command that must clean up asynchronously
//! (stop its nodes, store what it has read) asks for a [`graceful_shutdown`] instead of being dropped.
//!
//! Invariants
//! * A change that was requested and not answered is never reported as undone.
//! * Input that a signal has cut off isn't taken for complete, if its reader calls [`check`] at its end.
//! * A second signal ends the process immediately. The first signal does so if the command blocks its thread for half a
//!   second (`YIELD_MAX`). A command that still has to clean up gets ten more seconds (`CLEANUP_MAX`).
//! * A signal that the parent process had ignored (`nohup`, a script's background job) stays ignored.
//!
//! Not here: what a killed process leaves behind. Files and directories get their final names by linking or renaming
//! (`atomic_file`).

use std::{
    io,
    sync::{
        LazyLock, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicI32, Ordering},
    },
    time::Duration,
};

use tokio::{
    signal::unix::{SignalKind, signal},
    sync::{mpsc, watch},
    time::sleep,
};

use crate::{
    failure::{Failure, Kind},
    output, temporary_directory,
};

/// A command that blocks its thread is given up after this time: Ctrl-C should end it soon.
const YIELD_MAX: Duration = Duration::from_millis(500);

/// Additional time for a command that has temporary directories to remove or a graceful shutdown to finish.
const CLEANUP_MAX: Duration = Duration::from_secs(10);

const SIGNALS: [Kind; 3] = [Kind::HungUp, Kind::Interrupted, Kind::Terminated];

/// The steps of the running command. They are global, like signals, because a process runs one command.
static STEPS: Mutex<Steps> = Mutex::new(Steps::NEW);

/// The first signal that arrived.
static RECEIVED: LazyLock<watch::Sender<Option<Kind>>> = LazyLock::new(|| watch::Sender::new(None));

/// The number of the last signal, or 0. The handler itself sets it, while `RECEIVED` waits for a worker of the runtime.
static CAUGHT: AtomicI32 = AtomicI32::new(0);

/// What the command has done so far, for the report of an interruption.
#[derive(Debug)]
struct Steps {
    completed: Vec<String>,
    /// How much is done of work that has no distinct steps.
    progress: Option<String>,
    /// The change that was requested, and whose reply hasn't arrived.
    pending: Option<String>,
    advice: Option<String>,
    /// What the command finishes after a signal. This is set only while a graceful shutdown is wanted.
    graceful: Option<&'static str>,
    /// The command has ended, or its future was dropped, or it is shutting down gracefully.
    has_yielded: bool,
}

impl Steps {
    const NEW: Steps = Steps {
        completed: Vec::new(),
        progress: None,
        pending: None,
        advice: None,
        graceful: None,
        has_yielded: false,
    };

    fn text(&self) -> String {
        let mut parts = Vec::new();
        if !self.completed.is_empty() {
            parts.push(format!("done: {}", self.completed.join(", ")));
        }
        if let Some(progress) = &self.progress {
            parts.push(progress.clone());
        }
        if let Some(pending) = &self.pending {
            parts.push(format!("outcome unknown, may have completed: {pending}"));
        }
        if parts.is_empty() { "nothing was changed".into() } else { parts.join("; ") }
    }

    fn failure(&self, signal: Kind) -> Failure {
        let advice = self.advice.as_deref().unwrap_or("run the command again: completed work is not repeated");
        Failure::new(signal, format!("{}; {}", name(signal), self.text())).advise(advice)
    }
}

fn steps() -> MutexGuard<'static, Steps> {
    STEPS.lock().unwrap_or_else(PoisonError::into_inner)
}

fn name(signal: Kind) -> &'static str {
    match signal {
        Kind::HungUp => "hung up (SIGHUP)",
        Kind::Terminated => "terminated (SIGTERM)",
        _ => "interrupted",
    }
}

/// Awaits the reply to a change. The step `what` is pending until the reply arrives, and completed if the reply is
/// `Ok`.
pub async fn track<T>(what: impl Into<String>, reply: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let what = what.into();
    steps().pending = Some(what.clone());
    let reply = reply.await;
    steps().pending = None;
    if reply.is_ok() {
        completed(what);
    }
    reply
}

/// Records a completed step.
pub fn completed(what: impl Into<String>) {
    steps().completed.push(what.into());
}

/// Records how much is done, in place of the last such record.
pub fn progress(what: impl Into<String>) {
    steps().progress = Some(what.into());
}

/// Sets what to type after an interruption. Default: the same command again.
pub fn advise(what: impl Into<String>) {
    steps().advice = Some(what.into());
}

/// Forgets all steps: they were undone.
pub fn rolled_back() {
    let mut steps = steps();
    *steps = Steps { graceful: steps.graceful, has_yielded: steps.has_yielded, ..Steps::NEW };
}

/// Fails with the report of the interruption if a signal has arrived, unless a graceful shutdown is wanted.
///
/// Call it after reading a file that may be a pipe, before acting on it: Ctrl-C also ends the pipe's writer, and a
/// blocking read then returns the end of the file.
pub fn check() -> Result<(), Failure> {
    let caught = CAUGHT.load(Ordering::SeqCst);
    let steps = steps();
    match SIGNALS.into_iter().find(|kind| number(*kind) == caught) {
        Some(signal) if steps.graceful.is_none() => Err(steps.failure(signal)),
        _ => Ok(()),
    }
}

/// Returns whether a signal has arrived, even if the runtime hasn't reported it to [`signalled`] yet.
pub fn has_caught_signal() -> bool {
    CAUGHT.load(Ordering::SeqCst) != 0
}

/// While this exists, a signal doesn't drop the command's future: the command has to notice the signal and end.
pub struct Shutdown(());

/// Asks for a graceful shutdown, for as long as the returned guard exists.
///
/// After a signal, `finishing` tells the user what the command still does. If it is empty, nothing is printed.
pub fn graceful_shutdown(finishing: &'static str) -> Shutdown {
    steps().graceful = Some(finishing);
    Shutdown(())
}

impl Shutdown {
    /// Returns when a signal has arrived.
    pub async fn requested(&mut self) {
        signalled().await;
    }

    /// Waits for a signal for at most `limit`, and returns whether one has arrived.
    pub async fn requested_within(&mut self, limit: Duration) -> bool {
        tokio::time::timeout(limit, self.requested()).await.is_ok()
    }

    /// Returns the result of `work`. Fails with the report of the interruption if a signal arrives first.
    pub async fn or<T>(&mut self, work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
        interruptible(work).await?
    }

    /// Fails with the report of the interruption if a signal has arrived.
    pub fn check(&self) -> Result<(), Failure> {
        if RECEIVED.borrow().is_some() { Err(self.failure()) } else { Ok(()) }
    }

    /// Returns the report of the interruption, with which the command should end after a signal.
    pub fn failure(&self) -> Failure {
        steps().failure(RECEIVED.borrow().unwrap_or(Kind::Interrupted))
    }
}

impl Drop for Shutdown {
    fn drop(&mut self) {
        steps().graceful = None;
    }
}

/// Waits until a signal has arrived, and returns the first signal.
pub async fn signalled() -> Kind {
    let mut received = RECEIVED.subscribe();
    received.wait_for(Option::is_some).await.ok().and_then(|signal| *signal).unwrap_or(Kind::Interrupted)
}

/// Returns the output of `work`. Fails with the report of the interruption if a signal arrives first, or has already
/// arrived.
///
/// This is for commands that have asked for a graceful shutdown. Any other command is dropped at a signal.
pub async fn interruptible<T>(work: impl Future<Output = T>) -> Result<T, Failure> {
    tokio::select! {
        biased;
        signal = signalled() => Err(steps().failure(signal)),
        done = work => Ok(done),
    }
}

/// Runs work that goes on until it is stopped, and may be dropped at any time. A signal ends it with success.
pub async fn until_signal(work: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    let _shutdown = graceful_shutdown("");
    interruptible(work).await.unwrap_or(Ok(()))
}

/// Runs a command until it ends or a signal arrives.
///
/// After a signal, a command that has asked for a graceful shutdown runs on to its end. Any other command is dropped,
/// and the failure reports its steps.
pub(crate) async fn run(command: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    tokio::spawn(enforce_exit(listen()?));
    // Tokio misses a signal that arrives between the installation of `catch` and that of its own handler.
    check()?;

    let mut command = Box::pin(command);
    let signal = tokio::select! {
        biased;
        ended = &mut command => {
            steps().has_yielded = true;
            return ended;
        }
        signal = signalled() => signal,
    };

    let graceful = {
        let mut steps = steps();
        steps.has_yielded = true;
        steps.graceful
    };
    if let Some(finishing) = graceful {
        if !finishing.is_empty() {
            output::note(format!("{}: {finishing}; send a second signal to exit immediately", name(signal)));
        }
        return command.await;
    }
    drop(command);
    Err(steps().failure(signal))
}

/// Ends the process on a second signal, or if the command doesn't yield. Runs on another thread than the command.
async fn enforce_exit(mut signals: mpsc::UnboundedReceiver<Kind>) {
    let Some(first) = signals.recv().await else { return };
    RECEIVED.send_replace(Some(first));
    tokio::select! {
        // A closed channel is not a signal: it means that the command has ended, and the runtime with it.
        Some(_) = signals.recv() => {}
        () = command_blocks(first) => {}
    }
    let failure = steps().failure(first);
    let _ = failure.report();
    // SAFETY: `_exit` takes a number and doesn't return. The usual exit would run destructors that other threads still
    // depend on.
    unsafe { libc::_exit(failure.kind as libc::c_int) }
}

/// Returns if the command hasn't reacted to a signal in the time that it is allowed. Otherwise this never returns.
async fn command_blocks(signal: Kind) {
    sleep(YIELD_MAX).await;
    let must_clean_up = {
        let steps = steps();
        !steps.has_yielded && (steps.graceful.is_some() || temporary_directory::any_exists())
    };
    if must_clean_up {
        output::note(format!(
            "{}: stopping as soon as possible; send a second signal to exit immediately",
            name(signal)
        ));
        sleep(CLEANUP_MAX).await;
    }
    if steps().has_yielded {
        std::future::pending().await
    }
}

/// Installs a handler for each signal that isn't ignored, and returns a channel of the signals that arrive.
fn listen() -> io::Result<mpsc::UnboundedReceiver<Kind>> {
    let (sender, signals) = mpsc::unbounded_channel();
    for kind in SIGNALS {
        let number = number(kind);
        if is_ignored(number) {
            continue;
        }
        // Tokio's handler, which replaces this one, calls it first.
        // SAFETY: `catch` has the signature of a handler, and an atomic store is async-signal-safe.
        unsafe { libc::signal(number, catch as *const () as libc::sighandler_t) };
        let mut stream = signal(SignalKind::from_raw(number))?;
        let sender = sender.clone();
        tokio::spawn(async move {
            while stream.recv().await.is_some() {
                let _ = sender.send(kind); // fails only while the process ends
            }
        });
    }
    Ok(signals)
}

extern "C" fn catch(number: libc::c_int) {
    CAUGHT.store(number, Ordering::SeqCst);
}

/// Returns a signal's number. By convention, its exit code is 128 plus that number.
fn number(signal: Kind) -> libc::c_int {
    signal as libc::c_int - 128
}

fn is_ignored(number: libc::c_int) -> bool {
    // SAFETY: all zeros is a valid `sigaction`; the call writes the current one into it and, given no new one, changes
    // nothing.
    unsafe {
        let mut current: libc::sigaction = std::mem::zeroed();
        libc::sigaction(number, std::ptr::null(), &raw mut current) == 0 && current.sa_sigaction == libc::SIG_IGN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interruption_reports_progress_unknown_outcomes_and_advice() {
        let mut steps = Steps::NEW;
        let message = |steps: &Steps| steps.failure(Kind::Interrupted).message;
        assert_eq!(message(&steps), "interrupted; nothing was changed");
        steps.pending = Some("the removal of node 1".into());
        assert_eq!(message(&steps), "interrupted; outcome unknown, may have completed: the removal of node 1");
        steps.completed = vec!["node 4 is a member".into(), "node 4 votes".into()];
        assert_eq!(
            message(&steps),
            "interrupted; done: node 4 is a member, node 4 votes; outcome unknown, may have completed: \
             the removal of node 1"
        );
        assert!(steps.failure(Kind::Terminated).advice.unwrap().contains("again"));
        steps.advice = Some("jangbu dev stop".into());
        assert_eq!(steps.failure(Kind::Terminated).advice.unwrap(), "jangbu dev stop");
    }
}
