//! The layout of a Raft group's directory, including the pointer to the current state and the *fence* file.
//!
//! The fence file prevents a replica from starting. A replica writes this file if it discovers that its state has
//! diverged, that it has lost acknowledged entries, or that the leader's log contradicts entries that it has committed.
//!
//! ```text
//! group-0/CURRENT          the name of the active state directory, and a checksum: "state-3 8bca2f31"
//! group-0/state-3/         the key-value engine's files
//! group-0/state-3/DAMAGED  damage that was found in this state: "[permanent] " or "[read error] ", and a description
//! group-0/snapshots/       complete snapshots in snap-<index>-<term>[.<n>]/, and an unfinished snapshot in building/
//! group-0/incoming/        a snapshot that is being received
//! group-0/repair/          a snapshot that is being fetched to repair the state
//! group-0/replacement/     a verified snapshot that will replace a damaged state
//! group-0/repairs          the start time of each repair
//! group-0/unconfirmed      marks a state that was copied from a peer, until the other voters have confirmed the copy
//! group-0/digests          recent checksums (digests) of this replica's state
//! group-0/FENCED           the fence file, which contains the reason why this replica must not start
//! ```
//!
//! Invariants
//! * A new state directory takes effect by an atomic rename of `CURRENT`, after all its files are durable. A crash
//!   therefore leaves either the old state or the new state.
//! * At startup, after the state has loaded, other state directories and incomplete files are removed. Interrupted
//!   snapshot transfers are kept, so that they can be resumed.
//!
//! Not here: the log (`raft-store/log/src/log`), and which node the data directory belongs to
//! (`raft-store/log/src/identity.rs`).

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use jangbu_raft_log::{
    error::{Damage, DamageKind, REPLACE_ADVICE, StoreError},
    vfs::{Vfs, create_dir_durable, read_file, replace_file},
};
use tokio::sync::watch;

use crate::engine::{DAMAGE_MARKER, EngineFactory};

/// The prefixes that give the kind of damage in a [`DAMAGE_MARKER`] file. Earlier versions treat them as text.
const READ_ERROR_PREFIX: &str = "[read error] ";
const PERMANENT_PREFIX: &str = "[permanent] ";

#[derive(Clone)]
pub struct GroupDirectory {
    pub vfs: Arc<dyn Vfs>,
    pub engines: Arc<dyn EngineFactory>,
    dir: PathBuf,
    /// The damage that was found in the state in use, if any.
    pub(crate) damage: watch::Sender<Option<Damage>>,
}

impl GroupDirectory {
    pub fn new(vfs: Arc<dyn Vfs>, engines: Arc<dyn EngineFactory>, dir: PathBuf) -> GroupDirectory {
        GroupDirectory { vfs, engines, dir, damage: watch::Sender::new(None) }
    }

    pub fn log(&self) -> PathBuf {
        self.dir.join("log")
    }

    pub fn snapshots(&self) -> PathBuf {
        self.dir.join("snapshots")
    }

    pub fn incoming(&self) -> PathBuf {
        self.dir.join("incoming")
    }

    pub fn repair(&self) -> PathBuf {
        self.dir.join("repair")
    }

    pub fn replacement(&self) -> PathBuf {
        self.dir.join("replacement")
    }

    pub fn repairs(&self) -> PathBuf {
        self.dir.join("repairs")
    }

    pub fn unconfirmed(&self) -> PathBuf {
        self.dir.join("unconfirmed")
    }

    pub fn digests(&self) -> PathBuf {
        self.dir.join("digests")
    }

    pub fn state(&self, number: u64) -> PathBuf {
        self.dir.join(format!("state-{number}"))
    }

    /// Returns the number of the state in use. Creates the first state's directory unless one `must_exist`.
    /// Blocks on a disk.
    pub fn prepare(&self, must_exist: bool) -> Result<u64, StoreError> {
        self.refuse_if_fenced()?;
        for dir in [self.dir.clone(), self.snapshots(), self.incoming()] {
            self.io("creating", &dir, create_dir_durable(&*self.vfs, &dir))?;
        }
        match self.current()? {
            Some(number) => Ok(number),
            None if must_exist => {
                Err(StoreError::damaged(self.pointer(), 0, "the pointer to the state directory is missing"))
            }
            None => {
                self.make_state(0)?;
                self.switch(0)?;
                Ok(0)
            }
        }
    }

    /// Marks a state as damaged for later starts. A failure is only logged, because the damage will be found again.
    pub(crate) fn write_damage(&self, number: u64, damage: &Damage) {
        let prefix = match damage.kind {
            DamageKind::ReadError => READ_ERROR_PREFIX,
            DamageKind::Permanent => PERMANENT_PREFIX,
        };
        let mark = format!("{prefix}{damage}");
        if let Err(error) = replace_file(&*self.vfs, &self.state(number).join(DAMAGE_MARKER), mark.as_bytes()) {
            tracing::warn!(%error, "failed to mark the state as damaged");
        }
    }

    /// Publishes the damage that was found in a state before this start, if any.
    pub(crate) fn load_damage(&self, number: u64) {
        let marker = self.state(number).join(DAMAGE_MARKER);
        if self.vfs.exists(&marker) {
            let bytes = read_file(&*self.vfs, &marker).unwrap_or_default();
            let mark = String::from_utf8_lossy(&bytes);
            let (kind, detail) = parse_damage_mark(&mark);
            let detail = format!("{detail} (detected during a previous run)");
            self.damage.send_replace(Some(Damage { kind, detail }));
        }
    }

    /// Renames a verified snapshot's directory to `replacement`. Durable when it returns.
    pub(crate) fn make_replacement(&self, verified: &Path) -> Result<(), StoreError> {
        self.remove(&self.replacement())?;
        self.io("renaming", verified, self.vfs.rename(verified, &self.replacement()))?;
        self.io("syncing", &self.dir, self.vfs.sync_dir(&self.dir))
    }

    /// Creates an empty directory for a state, durable; removes an earlier one of that number.
    pub fn make_state(&self, number: u64) -> Result<PathBuf, StoreError> {
        let dir = self.state(number);
        self.remove(&dir)?;
        self.create(&dir)?;
        Ok(dir)
    }

    /// Durably creates a directory within the group's directory. Fails if the group's directory is missing, because its
    /// volume may be unmounted.
    pub(crate) fn create(&self, dir: &Path) -> Result<(), StoreError> {
        self.io("listing", &self.dir, self.vfs.list(&self.dir))?;
        self.io("creating", dir, create_dir_durable(&*self.vfs, dir))
    }

    /// Returns whether the group's directory is known to be missing.
    pub(crate) fn is_lost(&self) -> bool {
        self.is_missing_directory(&self.dir)
    }

    pub(crate) fn is_missing_directory(&self, dir: &Path) -> bool {
        self.vfs.list(dir).is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound)
    }

    /// Returns whether a file is known to be missing. Any other error doesn't count, because it may be transient.
    pub(crate) fn is_missing(&self, path: &Path) -> bool {
        self.vfs.len(path).is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound)
    }

    /// Makes this the state in use. Durable when it returns.
    pub fn switch(&self, number: u64) -> Result<(), StoreError> {
        let pointer = self.pointer();
        self.io("writing", &pointer, replace_file(&*self.vfs, &pointer, name_with_checksum(number).as_bytes()))
    }

    /// Removes a directory if it exists.
    pub fn remove(&self, dir: &Path) -> Result<(), StoreError> {
        self.engines.forget(dir);
        if self.vfs.exists(dir) {
            self.io("removing", dir, self.vfs.remove_dir_all(dir))?;
        }
        Ok(())
    }

    /// Prevents any further start with this state. Durable when it returns.
    pub fn write_fence(&self, reason: &str) -> Result<(), StoreError> {
        let fence = self.dir.join("FENCED");
        self.io("writing", &fence, replace_file(&*self.vfs, &fence, reason.as_bytes()))
    }

    fn refuse_if_fenced(&self) -> Result<(), StoreError> {
        match self.fence()? {
            None => Ok(()),
            Some(reason) => Err(StoreError::Refused {
                path: self.dir.join("FENCED"),
                reason: format!("this replica was fenced: {reason}. {REPLACE_ADVICE}"),
            }),
        }
    }

    /// Returns the reason for which this replica was fenced, or `None` if it may start.
    pub fn fence(&self) -> Result<Option<String>, StoreError> {
        let fence = self.dir.join("FENCED");
        if !self.vfs.exists(&fence) {
            return Ok(None);
        }
        let reason = self.io("reading", &fence, read_file(&*self.vfs, &fence))?;
        Ok(Some(String::from_utf8_lossy(&reason).into_owned()))
    }

    pub(crate) fn pointer(&self) -> PathBuf {
        self.dir.join("CURRENT")
    }

    /// Returns the number of the state in use, or `None` if there is no file `CURRENT`.
    pub fn current(&self) -> Result<Option<u64>, StoreError> {
        let pointer = self.pointer();
        if !self.vfs.exists(&pointer) {
            return Ok(None);
        }
        let bytes = self.io("reading", &pointer, read_file(&*self.vfs, &pointer))?;
        // All other states are removed: a wrong number would delete the one in use.
        let number = std::str::from_utf8(&bytes)
            .ok()
            .and_then(|text| text.strip_suffix('\n')?.strip_prefix("state-"))
            .and_then(|text| text.split(' ').next()?.parse().ok())
            .filter(|number| name_with_checksum(*number).as_bytes() == bytes);
        number.map(Some).ok_or_else(|| {
            StoreError::damaged(&pointer, 0, "it doesn't point to a state, or its checksum doesn't match")
        })
    }

    /// Removes all states but the one in use, and what a finished repair has left.
    pub(crate) fn remove_other_states(&self, current: u64) -> Result<(), StoreError> {
        self.remove(&self.replacement())?;
        if self.damage.borrow().is_none() {
            self.remove(&self.repair())?;
        }
        let in_use = self.state(current);
        for path in self.io("listing", &self.dir, self.vfs.list(&self.dir))? {
            let is_state =
                path.file_name().and_then(|name| name.to_str()).is_some_and(|name| name.starts_with("state-"));
            if is_state && path != in_use {
                tracing::info!(path = %path.display(), "removing a state that is not in use");
                self.remove(&path)?;
            }
        }
        Ok(())
    }

    /// Adds the path to an error.
    pub fn io<T>(&self, doing: &'static str, path: &Path, result: std::io::Result<T>) -> Result<T, StoreError> {
        result.map_err(|error| StoreError::io(doing, path, error))
    }
}

/// The contents of `CURRENT`.
fn name_with_checksum(number: u64) -> String {
    let name = format!("state-{number}");
    format!("{name} {:08x}\n", crc32c::crc32c(name.as_bytes()))
}

/// Splits the text of a [`DAMAGE_MARKER`] file into the kind of damage and its description.
fn parse_damage_mark(mark: &str) -> (DamageKind, &str) {
    if let Some(detail) = mark.strip_prefix(READ_ERROR_PREFIX) {
        (DamageKind::ReadError, detail)
    } else if let Some(detail) = mark.strip_prefix(PERMANENT_PREFIX) {
        (DamageKind::Permanent, detail)
    } else if mark.contains("is unreadable:") {
        // Earlier versions stored no kind, and described every read error with these words.
        (DamageKind::ReadError, mark)
    } else {
        (DamageKind::Permanent, mark)
    }
}
