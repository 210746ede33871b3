//! Creates, names and recycles the log's segment files.
//!
//! ```text
//! 000000000007.segment   segment number 7, the seventh segment that this log has created
//! spare-000000000003     a file that will become a segment; it contains zeros, or the records of a purged segment
//! ```
//!
//! The suffix isn't `.log`, because clean-up jobs delete such files.
//!
//! A segment file is never shortened or moved while it is part of the log. When all its entries have been purged, the
//! file becomes a *spare*, which is later reused as a new segment. A spare's blocks are already allocated, so a sync
//! doesn't wait for the file system's journal.
//!
//! Invariants
//! * A segment number is never reused. Checksums cover the number, so the stale records in a reused file are never
//!   mistaken for new records.
//! * A file's directory entry is durable before anything is written into the file.
//! * A file isn't reused while it is being read.
//! * A missing spare or purged segment is not an error, because its contents aren't needed.

use std::{
    io::{self, IoSlice},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use super::{Log, record::ChecksumKey};
use crate::{
    blocking::{Lane, run_blocking},
    error::StoreError,
    vfs::{OpenMode, Vfs, VfsFile},
};

/// How much is written at once when a spare is filled with zeros.
const FILL_BYTES: usize = 1 << 20;

/// An open segment file.
pub(crate) struct Segment {
    pub(super) sequence: u64,
    /// The position of the file's first byte.
    pub(super) start: u64,
    /// The checksum key, which is the same for all segments of a log.
    pub(super) key: ChecksumKey,
    pub(super) path: PathBuf,
    pub(super) file: Box<dyn VfsFile>,
    /// Whether a read has failed. A bad block would prevent a start if the file became the newest segment again.
    pub(super) has_failed_read: AtomicBool,
    /// The file's length when it was opened. The log never shortens a segment.
    pub(super) opened_bytes: u64,
    /// Whether the file was truncated, or was deleted and couldn't be copied back (`lost_files.rs`).
    pub(super) is_lost: AtomicBool,
}

impl Segment {
    pub(super) fn new(
        sequence: u64,
        start: u64,
        key: ChecksumKey,
        path: PathBuf,
        file: Box<dyn VfsFile>,
    ) -> Result<Self, StoreError> {
        let opened_bytes = file.len().map_err(|error| StoreError::io("open", &path, error))?;
        let (has_failed_read, is_lost) = (AtomicBool::new(false), AtomicBool::new(false));
        Ok(Self { sequence, start, key, path, file, has_failed_read, opened_bytes, is_lost })
    }

    pub(super) fn is_lost(&self) -> bool {
        self.is_lost.load(Ordering::Relaxed)
    }

    /// Marks the segment as lost if its file was truncated. An error is ignored, because it may be transient.
    pub(super) fn check_length(&self) {
        if self.file.len().is_ok_and(|bytes| bytes < self.opened_bytes) {
            self.is_lost.store(true, Ordering::Relaxed);
        }
    }

    pub(super) fn read_at(&self, bytes: &mut [u8], offset: u64) -> Result<usize, StoreError> {
        self.file.read_at(bytes, offset).map_err(|error| {
            self.has_failed_read.store(true, Ordering::Relaxed);
            StoreError::log_read(&self.path, error)
        })
    }

    pub(super) fn sync(&self) -> Result<(), StoreError> {
        self.file.sync_data().map_err(|error| StoreError::io("sync", &self.path, error))
    }
}

/// The files that can become segments.
#[derive(Default)]
pub(super) struct Spares {
    /// The spare files that can be used now.
    ready: Vec<PathBuf>,
    /// The segments that are purged, but perhaps still being read.
    purged: Vec<Arc<Segment>>,
    /// The number in the name of the newest spare.
    number: u64,
}

/// The kind of a file in the log's directory, by its name.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Name {
    Segment(u64),
    Spare(u64),
    Unknown,
}

impl Name {
    pub(super) fn of(path: &Path) -> Self {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        if let Some(digits) = name.strip_suffix(".segment")
            && let Ok(sequence) = digits.parse()
        {
            return Self::Segment(sequence);
        }
        if let Some(digits) = name.strip_prefix("spare-")
            && let Ok(number) = digits.parse()
        {
            return Self::Spare(number);
        }
        Self::Unknown
    }
}

pub(super) fn segment_path(dir: &Path, sequence: u64) -> PathBuf {
    dir.join(format!("{sequence:012}.segment"))
}

/// Creates an empty segment, from `spare` if there is one. Its name is durable when this returns; blocks on a disk.
pub(super) fn create(
    vfs: &dyn Vfs,
    dir: &Path,
    spare: Option<PathBuf>,
    sequence: u64,
    start: u64,
    key: ChecksumKey,
    segment_bytes: u64,
) -> Result<Segment, StoreError> {
    let path = segment_path(dir, sequence);
    let make = || -> io::Result<Box<dyn VfsFile>> {
        set_aside(vfs, &path)?;
        let has_spare = match &spare {
            Some(spare) => ignore_not_found(vfs.rename(spare, &path))?,
            None => false,
        };
        let file = vfs.open(&path, if has_spare { OpenMode::Write } else { OpenMode::Create })?;
        if file.len()? < segment_bytes {
            file.allocate(segment_bytes)?;
        }
        vfs.sync_dir(dir)?;
        Ok(file)
    };
    let file = make().map_err(|error| StoreError::io("create a log segment", &path, error))?;
    Segment::new(sequence, start, key, path, file)
}

/// Renames any file that occupies a segment's path. The file isn't deleted, because its origin is unknown.
pub(super) fn set_aside(vfs: &dyn Vfs, path: &Path) -> io::Result<()> {
    if vfs.exists(path) {
        vfs.rename(path, &set_aside_path(path))?;
    }
    Ok(())
}

/// Returns the path to which [`set_aside`] renames a file.
pub(super) fn set_aside_path(path: &Path) -> PathBuf {
    path.with_extension("replaced")
}

/// Returns whether an operation has succeeded. A missing file or directory is not an error.
fn ignore_not_found(result: io::Result<()>) -> io::Result<bool> {
    match result {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

impl Spares {
    /// Takes over the spares that were found at start-up. `number` is the highest number in their names.
    pub(super) fn new(ready: Vec<PathBuf>, number: u64) -> Self {
        Self { ready, purged: Vec::new(), number }
    }

    fn next_path(&mut self, dir: &Path) -> PathBuf {
        self.number += 1;
        dir.join(format!("spare-{:012}", self.number))
    }

    pub(super) fn take(&mut self) -> Option<PathBuf> {
        self.ready.pop()
    }
}

impl Log {
    /// Queues work on the Spare lane that turns purged segments into spares.
    pub(super) fn retire(self: &Arc<Self>, purged: Vec<Arc<Segment>>) {
        self.spares().purged.extend(purged);
        let log = self.clone();
        drop(self.blocking.run(Lane::Spare, Box::new(move || log.recycle())));
    }

    /// Queues work on the Spare lane that creates a spare if there is none, before the next segment needs it.
    pub(super) fn replenish(self: &Arc<Self>) {
        let log = self.clone();
        drop(self.blocking.run(Lane::Spare, Box::new(move || log.fill_spare())));
    }

    /// Creates a spare if there is none, and returns whether one is ready. Blocks on a disk.
    pub(crate) async fn prepare_spare(self: &Arc<Self>) -> bool {
        let log = self.clone();
        run_blocking(&*self.blocking, Lane::Spare, move || log.fill_spare()).await;
        !self.spares().ready.is_empty()
    }

    /// Durably removes the files of segments that recovery has skipped. Blocks on a disk.
    pub(crate) async fn remove_skipped(self: &Arc<Self>, paths: Vec<PathBuf>) -> Result<(), StoreError> {
        let log = self.clone();
        let remove = move || {
            for path in paths {
                log.vfs.remove_file(&path).map_err(|error| StoreError::io("remove", &path, error))?;
            }
            log.vfs.sync_dir(&log.dir).map_err(|error| StoreError::io("sync", &log.dir, error))
        };
        run_blocking(&*self.blocking, Lane::Spare, remove).await
    }

    /// Recycles the purged segments that no reader holds. The others are kept for the next call.
    fn recycle(&self) {
        let purged = std::mem::take(&mut self.spares().purged);
        for segment in purged {
            if Arc::strong_count(&segment) > 1 {
                self.spares().purged.push(segment);
            } else if let Err(error) = ignore_not_found(self.recycle_one(&segment)) {
                // A disk that can't rename a file is not safe to write to.
                self.fatal.raise(StoreError::io("reuse a purged log segment", &segment.path, error));
                return;
            }
        }
    }

    /// Renames a purged segment to a spare, or removes it if there are enough spares or it may have a bad block.
    ///
    /// The change is durable when this returns. The segment may have been purged because it is damaged, and would
    /// prevent the next start if a power failure brought it back.
    fn recycle_one(&self, segment: &Segment) -> io::Result<()> {
        if matches!(segment.file.is_at(&segment.path), Ok(false)) {
            return Ok(());
        }
        let is_suspect = segment.has_failed_read.load(Ordering::Relaxed) || segment.is_lost();
        if is_suspect || self.spares().ready.len() >= self.config.spares_max {
            self.vfs.remove_file(&segment.path)?;
        } else {
            let spare = self.spares().next_path(&self.dir);
            self.vfs.rename(&segment.path, &spare)?;
            self.spares().ready.push(spare);
        }
        self.vfs.sync_dir(&self.dir)
    }

    /// Creates a spare full of zeros, unless one is ready or spares are turned off. A failure is only logged.
    fn fill_spare(&self) {
        let path = {
            let mut spares = self.spares();
            if self.config.spares_max == 0 || !spares.ready.is_empty() {
                return;
            }
            spares.next_path(&self.dir)
        };
        match self.fill(&path) {
            Ok(()) => self.spares().ready.push(path),
            // Nothing depends on a spare. If the disk is full, creating the next segment fails with that error.
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "cannot create a spare log segment");
                let _may_not_exist = self.vfs.remove_file(&path);
            }
        }
    }

    fn fill(&self, path: &Path) -> io::Result<()> {
        let file = self.vfs.open(path, OpenMode::Create)?;
        fill(&*file, self.config.segment_bytes)?;
        self.vfs.sync_dir(&self.dir)
    }
}

/// Fills a segment's file with zeros, which are durable when this returns.
///
/// The zeros are written piece by piece, past the page cache. If they reached the disk all at once, other syncs would
/// wait for all of them.
pub(super) fn fill(file: &dyn VfsFile, segment_bytes: u64) -> io::Result<()> {
    file.allocate(segment_bytes)?;
    let zeros = vec![0; FILL_BYTES.min(segment_bytes as usize)];
    let mut offset = 0;
    while offset < segment_bytes {
        let count = zeros.len().min((segment_bytes - offset) as usize);
        file.write_vectored_at(&[IoSlice::new(&zeros[..count])], offset)?;
        offset += count as u64;
    }
    file.sync_data()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kind_of_a_file_follows_from_its_name() {
        let dir = Path::new("/log");
        assert_eq!(Name::of(&segment_path(dir, 7)), Name::Segment(7));
        assert_eq!(Name::of(&Spares::default().next_path(dir)), Name::Spare(1));
        assert_eq!(Name::of(Path::new("/log/notes.txt")), Name::Unknown);
        assert_eq!(Name::of(Path::new("/log/x.log")), Name::Unknown);
    }
}
