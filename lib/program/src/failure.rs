//! Errors for people and scripts: a message, advice, and an exit code.
//!
//! Invariants
//! * Exit codes are an interface: a new kind gets a new number.
//! * After a change was requested, no failure claims that nothing happened ([`Kind::OutcomeUnknown`]).

use std::{path::Path, process::ExitCode};

use crate::output::{Output, note};

/// Why a command did not succeed. The number is the exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Any other error.
    General = 1,
    /// The command line, or a file it names, is invalid.
    Usage = 2,
    /// A check found a problem.
    Unhealthy = 3,
    /// No node answers, or no leader, or no quorum. Nothing was done.
    Unavailable = 4,
    /// The node doesn't accept the credentials, or they don't allow the call. Nothing was done.
    Denied = 5,
    /// The change may or may not have been made. Repeating it with the same ids is safe.
    OutcomeUnknown = 6,
    /// The change was refused by the ledger's rules or by the cluster's state. Nothing was changed.
    Conflict = 7,
    /// A signal has ended the command. The exit code for each signal is 128 plus its number, as shells report it. The
    /// message says what was done by then.
    HungUp = 129,
    Interrupted = 130,
    Terminated = 143,
}

impl Kind {
    pub(crate) fn exit_code(self) -> ExitCode {
        ExitCode::from(self as u8)
    }

    pub fn is_signal(self) -> bool {
        matches!(self, Kind::HungUp | Kind::Interrupted | Kind::Terminated)
    }
}

/// The list of exit codes for `--help`.
pub const EXIT_CODES: &str = "\
Exit codes:
  0  success
  1  error
  2  invalid command line or input file
  3  unhealthy: a check found a problem
  4  unavailable: no node, no leader or no quorum; nothing was done
  5  not authenticated or not authorized; nothing was done
  6  outcome unknown: the request may have been applied; retrying with the same ids is safe
  7  refused by the ledger's rules or by the state of the cluster
  129, 130, 143  interrupted by SIGHUP, Ctrl-C or SIGTERM: see standard error for progress and next steps
  141  standard output was closed (broken pipe); the command's result is unknown
";

/// The cause of a failure, for code that handles it differently from other failures of its [`Kind`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The call was never sent, because connecting timed out.
    ConnectTimeout,
    /// The node can't check the caller's token without a quorum.
    TokenUnchecked,
    /// The node belongs to another cluster than the one that the command is working with.
    WrongCluster,
    /// A verification has found that the node's state is damaged.
    StateDamaged,
    /// The node has purged the requested log entries, or its state is past the requested index.
    IndexGone,
    /// The node has replaced a snapshot whose download was interrupted.
    SnapshotReplaced,
    /// The ledger's history, or its transparency log, isn't what was signed.
    HistoryAltered,
}

/// An error for a person: what failed, what to do next, and the exit code.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    pub kind: Kind,
    pub message: String,
    /// What to do next.
    pub advice: Option<String>,
    pub cause: Option<Cause>,
    /// Whether a node hasn't accepted the caller's credential at all, as after its expiry. A new token can cure that.
    pub is_unauthenticated: bool,
    /// Whether the cluster is unavailable because a handshake was refused, as with a wrong CA. A service retries, as
    /// the cause may be one node's expired certificate. A program that gives up exits as for [`Kind::Denied`].
    pub is_handshake_refused: bool,
}

impl Failure {
    pub fn new(kind: Kind, message: impl Into<String>) -> Failure {
        let message = message.into();
        Failure { kind, message, advice: None, cause: None, is_unauthenticated: false, is_handshake_refused: false }
    }

    pub fn general(message: impl Into<String>) -> Failure {
        Failure::new(Kind::General, message)
    }

    pub fn usage(message: impl Into<String>) -> Failure {
        Failure::new(Kind::Usage, message)
    }

    /// Returns the failure for a file that the command line names, and that can't be read.
    pub fn unreadable(path: &Path, error: &std::io::Error) -> Failure {
        Failure::usage(format!("failed to read {}: {error}", path.display()))
    }

    pub fn advise(mut self, advice: impl Into<String>) -> Failure {
        self.advice = Some(advice.into());
        self
    }

    pub fn caused_by(mut self, cause: Cause) -> Failure {
        self.cause = Some(cause);
        self
    }

    pub fn is_caused_by(&self, cause: Cause) -> bool {
        self.cause == Some(cause)
    }

    /// Prints message and advice to standard error; with `--output json`, as one line of JSON.
    pub fn report(&self) -> ExitCode {
        let Failure { message, advice, .. } = self;
        let kind = self.reported_kind();
        if Output::requested() == Output::Json {
            note(serde_json::json!({"error": message, "advice": advice, "exit_code": kind as u8}).to_string());
        } else {
            let advice = advice.as_ref().map(|advice| format!("\n  -> {advice}")).unwrap_or_default();
            let prefix = if kind.is_signal() { "" } else { "error: " };
            note(format!("{prefix}{message}{advice}"));
        }
        kind.exit_code()
    }

    /// Returns the kind whose number is the exit code.
    pub(crate) fn reported_kind(&self) -> Kind {
        match self.kind {
            Kind::Unavailable if self.is_handshake_refused => Kind::Denied,
            kind => kind,
        }
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Failure {
        Failure::general(error.to_string())
    }
}

/// Returns the message of an error's innermost source. A library's outermost error often says only "client error".
pub fn root_cause(error: &dyn std::error::Error) -> String {
    let mut root = error;
    while let Some(source) = root.source() {
        root = source;
    }
    root.to_string()
}

/// Adds context to an I/O error, which doesn't name its file.
pub trait IoContext<T> {
    fn during(self, what: impl FnOnce() -> String) -> Result<T, Failure>;
}

impl<T> IoContext<T> for std::io::Result<T> {
    fn during(self, what: impl FnOnce() -> String) -> Result<T, Failure> {
        self.map_err(|error| Failure::general(format!("{}: {error}", what())))
    }
}
