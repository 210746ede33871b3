//! Fatal storage errors ([`StoreError`]), and the latch that keeps the first such error ([`Fatal`]). These errors stop
//! the replica, and are never returned to clients.
//!
//! Each error says what happened, where, and what the operator can do. [`StoreError::remedy`] says what the node does.
//! The failed operation must not be retried in the open store: a replica that can't trust its disk stops, and recovers
//! through a restart or a snapshot.
//!
//! Not here: requests that the accounting rules refuse (the statuses in `ledger`), and cluster failures (`NodeError` in
//! `node`).

use std::{
    fmt, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use rustix::io::Errno;
use tokio::sync::watch;

/// An error after which a replica can't go on.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The operating system returned an error. After a failed write or sync the disk's contents are unknown, so nothing
    /// is retried.
    #[error("{doing} {}: {source}", path.display())]
    Io { doing: &'static str, path: PathBuf, source: io::Error },

    /// The operating system failed to read a file of the log. Unlike a failed write, this has changed nothing on disk.
    #[error("read {}: {source}", path.display())]
    LogRead { path: PathBuf, source: io::Error },

    /// Durable data is missing or not what was written.
    #[error(
        "damaged data in {} at byte {offset}: {reason}. This replica must not vote or serve requests with this data. \
         {advice}",
        path.display()
    )]
    Damaged { path: PathBuf, offset: u64, reason: String, advice: &'static str },

    /// A file of the state is missing or unreadable, or doesn't match its checksums. A node repairs such a state.
    #[error("damaged state: {0}")]
    Corrupt(Damage),

    /// The state's values match their checksums, but can't be decoded or contradict each other. The cause may be a bug
    /// that all replicas share, so a node doesn't repair such a state.
    #[error("damaged state: {0}. This replica must not serve requests. {REPLACE_ADVICE}")]
    DamagedState(String),

    /// The state's engine returned an error.
    #[error("{doing} {}: {reason}", path.display())]
    Engine { doing: &'static str, path: PathBuf, reason: String },

    /// The directory belongs to another node, cluster or version, or its contents don't allow the operation.
    #[error("{}: {reason}", path.display())]
    Refused { path: PathBuf, reason: String },

    /// Another process has locked the data directory.
    #[error("{}: another process has this data directory open", path.display())]
    DirectoryInUse { path: PathBuf },

    /// The cluster was raised to a version that this binary doesn't know: the state, an entry or a snapshot is of that
    /// version.
    #[error(
        "the cluster is at version {version}, but this binary supports only up to {version_max}: start the newer \
         binary again"
    )]
    TooNew { version: u32, version_max: u32 },

    /// This replica's state can't be trusted any more.
    #[error("fenced: {0}")]
    Fenced(String),
}

/// What a node does after a [`StoreError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// The node opens its store again, because the fault may have passed, or may be in data that isn't needed.
    Retry,
    /// The node replaces its state with a snapshot.
    Repair,
    /// The node stops, because its data can't be trusted and it can't repair that data.
    Fence,
    /// The node stops. Its data may be intact, so it can be started again once the cause is fixed.
    Exit,
}

/// Damage to the files of a state or of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    pub kind: DamageKind,
    /// A description for the operator.
    pub detail: String,
}

/// Whether [`Damage`] can pass by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DamageKind {
    /// The disk has failed to read a file. The data may still be intact.
    ReadError,
    /// Data is wrong or missing.
    Permanent,
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.detail)
    }
}

/// The advice to an operator whose node has damaged data.
pub const REPLACE_ADVICE: &str = "Keep the directory for analysis, and replace this node with one that has a new \
    node_id and an empty data_dir (jangbu node replace); the other replicas have its data. If they have been lost too, \
    restore a backup.";

impl StoreError {
    /// Returns what a node does after this error.
    pub fn remedy(&self) -> Remedy {
        match self {
            // Shared storage can fail for seconds without losing data. If the error lasts, the state is repaired.
            Self::Corrupt(Damage { kind: DamageKind::ReadError, .. }) => Remedy::Retry,
            // A snapshot and the log can rebuild the state.
            Self::Corrupt(Damage { kind: DamageKind::Permanent, .. }) => Remedy::Repair,
            // Recovery skips a damaged log segment if the snapshot covers it, and otherwise refuses the log.
            Self::Damaged { .. } => Remedy::Retry,
            // Recovery treats an unreadable segment like a damaged one.
            Self::LogRead { .. } if self.is_read_error() => Remedy::Retry,
            // Recovery can't fix a lack of memory or permissions.
            Self::LogRead { .. } => Remedy::Exit,
            // After a failed write or sync, the disk's contents are unknown.
            Self::Io { .. } | Self::Engine { .. } => Remedy::Exit,
            // All replicas may share the bug that has caused it, so another replica's copy may be no better.
            Self::DamagedState(_) => Remedy::Fence,
            // The replica is already known to be untrustworthy.
            Self::Fenced(_) => Remedy::Fence,
            // Only the operator can choose the right directory, or stop the other process.
            Self::Refused { .. } | Self::DirectoryInUse { .. } => Remedy::Exit,
            // Only a newer binary can read the data.
            Self::TooNew { .. } => Remedy::Exit,
        }
    }

    pub fn io(doing: &'static str, path: impl Into<PathBuf>, source: io::Error) -> Self {
        Self::Io { doing, path: path.into(), source }
    }

    pub(crate) fn log_read(path: &Path, source: io::Error) -> Self {
        Self::LogRead { path: path.to_owned(), source }
    }

    /// Returns the error for wrong or missing data in a state or a snapshot.
    pub fn corrupt(detail: String) -> Self {
        Self::Corrupt(Damage { kind: DamageKind::Permanent, detail })
    }

    /// Returns the error for a file of a state or of a snapshot that the disk has failed to read.
    pub fn unreadable_file(path: &Path, error: impl fmt::Display) -> Self {
        // After a rollback, an earlier version recognizes a stored read error by the words "is unreadable:".
        let detail = format!("{} is unreadable: {error}", path.display());
        Self::Corrupt(Damage { kind: DamageKind::ReadError, detail })
    }

    /// Returns the error for an entry that has a right checksum but can't be decoded. Such an entry was proposed by a
    /// later version, or by one with a bug.
    pub fn unreadable_entry(index: u64, reason: &str) -> Self {
        Self::DamagedState(format!(
            "entry {index} can't be read by this binary ({reason}); it may be older than the binary on another node"
        ))
    }

    /// Returns whether stored data is gone or has changed, as opposed to a lack of space, memory or permissions.
    pub fn is_lost_data(&self) -> bool {
        match self {
            Self::Corrupt(_) | Self::Damaged { .. } => true,
            Self::Io { source, .. } | Self::LogRead { source, .. } => source.kind() == io::ErrorKind::NotFound,
            Self::DamagedState(_)
            | Self::Engine { .. }
            | Self::Refused { .. }
            | Self::DirectoryInUse { .. }
            | Self::TooNew { .. }
            | Self::Fenced(_) => false,
        }
    }

    /// Returns whether a read has failed because of the disk, as opposed to a lack of memory or permissions. Only
    /// meaningful for the error of a read.
    pub fn is_read_error(&self) -> bool {
        let (Self::Io { source, .. } | Self::LogRead { source, .. }) = self else { return false };
        match Errno::from_io_error(source) {
            // File systems report a bad medium or a wrong checksum with any of these codes.
            Some(code) => [Errno::IO, Errno::NODATA, Errno::BADMSG, Errno::UCLEAN].contains(&code),
            None => source.kind() == io::ErrorKind::Other,
        }
    }

    pub fn damaged(path: impl Into<PathBuf>, offset: u64, reason: impl Into<String>) -> Self {
        Self::Damaged { path: path.into(), offset, reason: reason.into(), advice: REPLACE_ADVICE }
    }
}

/// Wraps the error for openraft, whose traits take `io::Error`.
impl From<StoreError> for io::Error {
    fn from(error: StoreError) -> Self {
        io::Error::other(error)
    }
}

/// Holds the first fatal error of a store; every clone sees it.
#[derive(Debug, Clone)]
pub struct Fatal(Arc<watch::Sender<Option<Arc<StoreError>>>>);

impl Default for Fatal {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(None)))
    }
}

impl Fatal {
    /// Records `error`, unless there was one before: the process has to end. Returns the first cause.
    pub fn raise(&self, error: StoreError) -> Arc<StoreError> {
        let error = Arc::new(error);
        self.0.send_if_modified(|cause| {
            let first = cause.is_none();
            if first {
                tracing::error!(%error, "fatal storage error; the store has stopped");
                *cause = Some(error);
            }
            first
        });
        self.cause().expect("a cause was just given")
    }

    pub fn cause(&self) -> Option<Arc<StoreError>> {
        self.0.borrow().clone()
    }

    /// Returns whether any clone of this value exists. Each part of an open store holds one.
    pub fn has_clones(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    /// Fails if a fatal error was raised.
    pub fn check(&self) -> io::Result<()> {
        self.cause().map_or(Ok(()), |cause| Err(io::Error::other(cause)))
    }

    /// Waits until a fatal error is raised, and returns it.
    pub async fn raised(&self) -> Arc<StoreError> {
        let mut receiver = self.0.subscribe();
        let cause = receiver.wait_for(Option::is_some).await.expect("the sender is in self");
        cause.clone().expect("waited for it")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_error_has_its_remedy() {
        let path = Path::new("file");
        let table = [
            (StoreError::unreadable_file(path, "Input/output error"), Remedy::Retry),
            (StoreError::damaged(path, 0, "wrong checksum"), Remedy::Retry),
            (StoreError::log_read(path, Errno::IO.into()), Remedy::Retry),
            (StoreError::corrupt("wrong checksum".into()), Remedy::Repair),
            // The kind decides, whatever the detail says.
            (StoreError::corrupt("/is unreadable:/file is missing".into()), Remedy::Repair),
            (StoreError::DamagedState("unbalanced".into()), Remedy::Fence),
            (StoreError::Fenced("diverged".into()), Remedy::Fence),
            (StoreError::log_read(path, Errno::NOMEM.into()), Remedy::Exit),
            (StoreError::io("sync", path, Errno::IO.into()), Remedy::Exit),
            (StoreError::Engine { doing: "flushing", path: path.into(), reason: "no space".into() }, Remedy::Exit),
            (StoreError::Refused { path: path.into(), reason: "another node's".into() }, Remedy::Exit),
            (StoreError::DirectoryInUse { path: path.into() }, Remedy::Exit),
            (StoreError::TooNew { version: 3, version_max: 2 }, Remedy::Exit),
        ];
        for (error, remedy) in table {
            assert_eq!(error.remedy(), remedy, "{error}");
        }
    }

    #[tokio::test]
    async fn the_first_cause_is_kept_and_every_clone_sees_it() {
        let fatal = Fatal::default();
        assert!(fatal.check().is_ok());
        let listener = fatal.clone();
        fatal.raise(StoreError::Fenced("first".into()));
        fatal.raise(StoreError::Fenced("second".into()));
        assert_eq!(listener.raised().await.to_string(), "fenced: first");
        assert!(listener.check().is_err());
    }
}
