//! Fatal storage errors ([`StoreError`]), and the latch that keeps the first such error ([`Fatal`]). These errors stop
//! the replica, and are never returned to clients.
//!
//! Each error says what happened, where, and what the operator can do. The failed operation must not be retried: a
//! replica that can't trust its disk stops, and recovers through a restart or a snapshot.
//!
//! Not here: requests that the accounting rules refuse (the statuses in `ledger`), and cluster failures (`NodeError` in
//! `node`).

use std::{io, path::PathBuf, sync::Arc};

use jangbu_proto::phrases::DAMAGED_STATE;
use rustix::io::Errno;
use tokio::sync::watch;

/// An error after which a replica can't go on.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The operating system returned an error. After a failed write or sync the disk's contents are unknown, so nothing
    /// is retried.
    #[error("{doing} {}: {source}", path.display())]
    Io { doing: &'static str, path: PathBuf, source: io::Error },

    /// Durable data is missing or not what was written.
    #[error(
        "damaged data in {} at byte {offset}: {reason}. This replica must not vote or serve requests with this data. \
         {advice}",
        path.display()
    )]
    Damaged { path: PathBuf, offset: u64, reason: String, advice: &'static str },

    /// A file of the state is missing or unreadable, or doesn't match its checksums. A node repairs such a state.
    #[error("{DAMAGED_STATE} {0}")]
    Corrupt(String),

    /// The state's values match their checksums, but can't be decoded or contradict each other. The cause may be a bug
    /// that all replicas share, so a node doesn't repair such a state.
    #[error("{DAMAGED_STATE} {0}. This replica must not serve requests. {REPLACE_ADVICE}")]
    DamagedState(String),

    /// The state's engine returned an error.
    #[error("{doing} {}: {reason}", path.display())]
    Engine { doing: &'static str, path: PathBuf, reason: String },

    /// The directory belongs to another node, cluster or version, or is in use.
    #[error("{}: {reason}", path.display())]
    Refused { path: PathBuf, reason: String },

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

/// The advice to an operator whose node has damaged data.
pub const REPLACE_ADVICE: &str = "Keep the directory for analysis, and replace this node with one that has a new \
    node_id and an empty data_dir (jangbu node replace); the other replicas have its data. If they have been lost too, \
    restore a backup.";

impl StoreError {
    pub fn io(doing: &'static str, path: impl Into<PathBuf>, source: io::Error) -> Self {
        Self::Io { doing, path: path.into(), source }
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
            Self::Io { source, .. } => source.kind() == io::ErrorKind::NotFound,
            _ => false,
        }
    }

    /// Returns whether a read has failed because of the disk, as opposed to a lack of memory or permissions. Only
    /// meaningful for the error of a read.
    pub fn is_read_error(&self) -> bool {
        let Self::Io { source, .. } = self else { return false };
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
