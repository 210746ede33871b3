//! Loads an OIDC provider's public keys from a file, which an external program keeps up to date.
//!
//! Invariants
//! * If the file is missing or malformed, the previous keys stay in use. A well-formed key set replaces them, even if
//!   it is empty.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, RwLock,
        atomic::{AtomicI64, Ordering},
    },
};

use jangbu_jwt::{KeySet, KeySetError};
use jangbu_raft_store::panics::poisoned;

const FILE_BYTES_MAX: u64 = 1 << 20;

pub(super) struct KeyFile {
    path: PathBuf,
    keys: RwLock<Arc<KeySet>>,
    /// Why the file couldn't be used when it was last read. A fault is logged once.
    fault: Mutex<Option<String>>,
    fetched_at_s: AtomicI64,
}

impl KeyFile {
    /// Creates an empty set of keys, which [`Self::refresh`] fills.
    pub(super) fn new(path: PathBuf) -> Self {
        Self { path, keys: RwLock::default(), fault: Mutex::default(), fetched_at_s: AtomicI64::new(0) }
    }

    pub(super) fn keys(&self) -> Arc<KeySet> {
        self.keys.read().unwrap_or_else(poisoned).clone()
    }

    /// Returns the modification time of the last usable file in seconds since the Unix epoch, or 0 if there was none.
    /// `jangbu oidc keys` sets that time at each fetch, even if the keys are the same.
    pub(super) fn fetched_at_s(&self) -> i64 {
        self.fetched_at_s.load(Ordering::Relaxed)
    }

    pub(super) fn has_fault(&self) -> bool {
        self.fault.lock().unwrap_or_else(poisoned).is_some()
    }

    pub(super) fn refresh(&self) {
        let fault = self.load().err();
        let mut logged = self.fault.lock().unwrap_or_else(poisoned);
        if fault.is_some() && fault != *logged {
            let file = self.path.display();
            let in_use_count = self.keys().len();
            tracing::warn!(%file, fault, in_use_count, "failed to load oidc.keys_file; run `jangbu oidc keys`");
        }
        *logged = fault;
    }

    fn load(&self) -> Result<(), String> {
        let (json, modified_at_s) = read(&self.path).map_err(|error| error.to_string())?;
        match KeySet::parse(&json) {
            Ok(keys) => {
                self.replace(keys);
                self.fetched_at_s.store(modified_at_s, Ordering::Relaxed);
                Ok(())
            }
            Err(error @ KeySetError::NoUsableKey) => {
                self.replace(KeySet::default());
                Err(error.to_string())
            }
            Err(error @ KeySetError::Malformed(_)) => Err(error.to_string()),
        }
    }

    fn replace(&self, keys: KeySet) {
        if *self.keys() != keys {
            let count = keys.len();
            *self.keys.write().unwrap_or_else(poisoned) = Arc::new(keys);
            tracing::info!(file = %self.path.display(), count, "loaded new keys for an OIDC provider");
        }
    }
}

/// Returns a file's contents, and its modification time in seconds since the Unix epoch.
fn read(path: &Path) -> io::Result<(Vec<u8>, i64)> {
    // Opening a pipe would block.
    let metadata = fs::metadata(path)?;
    if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("it isn't a regular file of at most {FILE_BYTES_MAX} bytes")));
    }
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok((bytes, metadata.mtime()))
}
