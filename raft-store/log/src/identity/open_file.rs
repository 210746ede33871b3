//! Keeps the identity file open, to detect that the data directory was emptied, unmounted or replaced.
//!
//! Invariants
//! * A missing identity file is never recreated. The file may be missing because the data volume was unmounted, in
//!   which case a new file would be written to the wrong volume.
//!
//! Not here: what a node does while the file is missing (`log/lost_files.rs`).

use std::{
    io,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard},
};

use crate::vfs::{OpenMode, Vfs, VfsFile, read_file, replace_file};

/// The identity file of a data directory. Each method blocks on a disk.
pub(crate) struct OpenIdentity {
    vfs: Arc<dyn Vfs>,
    dir: PathBuf,
    /// The open file, or `None` until the directory is initialized. The lock is held while the file is replaced.
    held: Mutex<Option<Held>>,
}

struct Held {
    file: Box<dyn VfsFile>,
    contents: Vec<u8>,
}

impl OpenIdentity {
    /// Opens the identity in `dir`, which has these `contents`. They are `None` if the directory isn't initialized.
    pub(super) fn open(vfs: Arc<dyn Vfs>, dir: PathBuf, contents: Option<Vec<u8>>) -> io::Result<Self> {
        let identity = Self { vfs, dir, held: Mutex::new(None) };
        if let Some(contents) = contents {
            let file = identity.vfs.open(&identity.path(), OpenMode::Read)?;
            *identity.held() = Some(Held { file, contents });
        }
        Ok(identity)
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.dir.join("identity")
    }

    /// Returns whether the path still leads to the open file.
    pub(crate) fn is_in_place(&self) -> io::Result<bool> {
        self.held().as_ref().map_or(Ok(true), |held| held.file.is_at(&self.path()))
    }

    /// Holds the file that is at the path now, if that is an exact copy of the identity. The caller must know that the
    /// rest of the directory isn't a copy too, because it would be outdated.
    pub(crate) fn adopt_copy(&self) {
        if let Some(held) = self.held().as_mut()
            && let Ok(copy) = self.open_copy(&held.contents)
        {
            held.file = copy;
        }
    }

    /// Returns whether the identity is known to be gone. An error doesn't count, because it may be transient.
    pub(crate) fn is_lost(&self) -> bool {
        matches!(self.is_in_place(), Ok(false))
    }

    /// Writes the contents again if the file is in place, but was truncated. Returns whether it did.
    pub(crate) fn rewrite_if_truncated(&self) -> io::Result<bool> {
        let mut guard = self.held();
        let Some(held) = guard.as_mut() else { return Ok(false) };
        if held.file.len()? >= held.contents.len() as u64 || !held.file.is_at(&self.path())? {
            return Ok(false);
        }
        replace_file(&*self.vfs, &self.path(), &held.contents)?;
        held.file = self.vfs.open(&self.path(), OpenMode::Read)?;
        Ok(true)
    }

    /// Atomically and durably replaces the file's contents. Fails if the file is gone.
    pub(super) fn write(&self, contents: Vec<u8>) -> io::Result<()> {
        if !self.is_in_place()? {
            return Err(io::ErrorKind::NotFound.into());
        }
        let mut guard = self.held();
        if let Some(held) = guard.as_mut() {
            // The new file may get its name even if a later step fails.
            held.contents.clone_from(&contents);
        }
        replace_file(&*self.vfs, &self.path(), &contents)?;
        let file = self.vfs.open(&self.path(), OpenMode::Read)?;
        *guard = Some(Held { file, contents });
        Ok(())
    }

    /// Opens the file that is at the path now, and makes it durable. Fails unless the file has these `contents`.
    fn open_copy(&self, contents: &[u8]) -> io::Result<Box<dyn VfsFile>> {
        let file = self.vfs.open(&self.path(), OpenMode::Read)?;
        if read_file(&*self.vfs, &self.path())? != contents {
            return Err(io::ErrorKind::InvalidData.into());
        }
        file.sync_data()?;
        self.vfs.sync_dir(&self.dir)?;
        Ok(file)
    }

    fn held(&self) -> MutexGuard<'_, Option<Held>> {
        self.held.lock().expect("nothing under this lock panics")
    }
}
