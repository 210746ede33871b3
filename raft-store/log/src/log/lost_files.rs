//! Detects log files that were deleted, moved or replaced while open, and restores them by copying from the open file
//! descriptors.
//!
//! Writes to an unlinked file succeed, but are lost when the process exits. The node therefore checks periodically that
//! each path still refers to the file that the node has open.
//!
//! In the table below, the *anchor* is the file that records how far the log has been synced (`anchor.rs`). The
//! *identity file* ties the data directory to its node (`identity.rs`), and a *spare* is a segment file that is waiting
//! to be reused.
//!
//! | what is lost                           | what the node does                                                    |
//! |----------------------------------------|-----------------------------------------------------------------------|
//! | an unpurged segment, or the anchor     | restores the file; if that fails, pauses log writes and keeps trying  |
//! | the log directory or the identity file | pauses log writes until the directory or file reappears               |
//! | a file of the state, beyond repair     | pauses log writes for as long as the repair reports the file          |
//! | a spare or a purged segment            | nothing, because the file's contents aren't needed (`segment.rs`)     |
//!
//! A segment can't be restored if its file was truncated. Nor can a segment other than the newest be restored if
//! reading through its descriptor fails. In both cases, the log reports the segment as lost and keeps running, so that
//! the node can take a snapshot and purge the segment. Until then, peers and backups get none of its committed entries.
//!
//! While writes are paused, the log doesn't acknowledge any records. To the rest of the node, this looks like a stalled
//! disk.
//!
//! Invariants
//! * Directories and the identity file are never recreated, because they may still exist on a volume that was
//!   unmounted.
//! * A lost file is never a fatal error. Stopping would close the file descriptors, which may be the only remaining way
//!   to read the data.
//! * Files are copied on the thread that writes the log, so no record is written during a copy.
//! * The anchor is restored before the segments. If the node crashes before all segments are restored, recovery can
//!   then tell from the anchor that the log is incomplete.
//!
//! Not here: detecting lost state files and snapshot files (`raft-store/src/reader/scrub.rs`).

use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::time::Instant;

use super::{
    Log, LogStats,
    anchor::{Anchor, anchor_path},
    segment::{Segment, set_aside},
};
use crate::{
    blocking::{Lane, run_blocking},
    error::StoreError,
    vfs::{OpenMode, Vfs, VfsFile},
};

/// How many bytes of a segment are copied at a time.
const COPIED_BYTES: usize = 1 << 20;

/// The results of the checks.
#[derive(Default)]
pub(super) struct LostFiles {
    /// The reason why the writer must pause, if it must.
    pub(super) unresolved: Option<String>,
    /// The description of a missing file of the state, while no snapshot can repair the state.
    of_state: Option<String>,
    /// The last file that was copied back, and when.
    last_copy: Option<(PathBuf, Instant)>,
}

impl LogStats {
    /// Returns why the log acknowledges nothing, if files are lost that it can't copy back.
    pub fn lost_files(&self) -> Option<String> {
        self.0.memory().lost_files.unresolved.clone()
    }

    /// Returns the path of a segment that can't be copied back, if there is one. A start needs it to be purged.
    pub fn lost_segment(&self) -> Option<PathBuf> {
        let memory = self.0.memory();
        let lost = memory.segments.iter().find(|segment| segment.is_lost())?;
        Some(lost.path.clone())
    }

    /// Returns the last lost file that was copied back, unless that was longer than `period` ago.
    pub fn file_copied_back_within(&self, period: Duration) -> Option<PathBuf> {
        let (path, copied_at) = self.0.memory().lost_files.last_copy.clone()?;
        (copied_at.elapsed() < period).then_some(path)
    }
}

impl Log {
    /// Checks the paths, copies lost files back, and pauses or resumes the writer. Blocks on a disk.
    pub(crate) async fn check_files(self: &Arc<Self>) {
        // Payments don't wait for the Spare lane, and no segment is recycled while the check runs there.
        let log = self.clone();
        let check = move || {
            log.check_lengths();
            log.has_lost_files()
        };
        if !run_blocking(&*self.blocking, Lane::Spare, check).await {
            return;
        }
        let log = self.clone();
        let resolve = move || match log.copy_back_lost_files().and_then(|()| log.check_state_files()) {
            Ok(()) => log.resume_writer(),
            Err(error) => log.pause_writer(&error),
        };
        run_blocking(&*self.blocking, Lane::Log, resolve).await;
    }

    pub(crate) fn set_lost_state_file(&self, description: Option<String>) {
        self.memory().lost_files.of_state = description;
    }

    /// Fails while a file of the state is reported as lost.
    fn check_state_files(&self) -> Result<(), StoreError> {
        match self.memory().lost_files.of_state.clone() {
            Some(description) => Err(StoreError::corrupt(description)),
            None => Ok(()),
        }
    }

    /// Rewrites a truncated identity, and marks truncated segments as lost. The next check retries after an error.
    fn check_lengths(&self) {
        if let Some(identity) = &self.identity
            && matches!(identity.rewrite_if_truncated(), Ok(true))
        {
            self.report_copy(&identity.path());
        }
        let segments = self.memory().segments.clone();
        for segment in segments {
            segment.check_length();
        }
    }

    /// Returns the segments that must be at their paths, each with its place in the log. The newest one always must.
    fn required_segments(&self) -> Vec<(usize, Arc<Segment>)> {
        let segments = self.memory().segments.clone();
        let newest_place = segments.len() - 1;
        let is_required = |place: usize, segment: &Segment| place == newest_place || !segment.is_lost();
        segments.into_iter().enumerate().filter(|(place, segment)| is_required(*place, segment)).collect()
    }

    /// Returns whether a file is lost, or the writer is paused. Errors are ignored, because they may be transient.
    fn has_lost_files(&self) -> bool {
        let is_paused = self.memory().lost_files.unresolved.is_some();
        let segments = self.required_segments();
        is_paused
            || self.check_state_files().is_err()
            || self.identity.as_ref().is_some_and(|identity| identity.is_lost())
            || matches!(self.is_anchor_in_place(), Ok(false))
            || segments.iter().any(|(_, segment)| matches!(segment.file.is_at(&segment.path), Ok(false)))
    }

    /// Fails with a "not found" error unless the log's directory exists within this node's data directory. Call this
    /// before creating a file.
    pub(super) fn check_directory(&self) -> Result<(), StoreError> {
        let is_directory_lost = self.vfs.list(&self.dir).is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
        let lost_path = match &self.identity {
            Some(identity) if identity.is_lost() => identity.path(),
            _ if is_directory_lost => self.dir.clone(),
            _ => return Ok(()),
        };
        let error = io::Error::new(io::ErrorKind::NotFound, "it was deleted, replaced or unmounted");
        Err(StoreError::io("find", lost_path, error))
    }

    /// Succeeds only if every path is known to lead to its open file afterwards.
    fn copy_back_lost_files(&self) -> Result<(), StoreError> {
        if let Some(identity) = &self.identity {
            if identity.is_lost() {
                // The anchor proves that this is still the same directory, and not an older copy of it.
                match self.is_anchor_in_place() {
                    Ok(true) => identity.adopt_copy(),
                    Ok(false) => self.disable_outdated_copy()?,
                    Err(_) => {}
                }
            }
            // An error must not count as the identity's return.
            identity.is_in_place().map_err(|error| StoreError::io("check", identity.path(), error))?;
        }
        self.check_directory()?;

        let anchor = anchor_path(&self.dir);
        if !self.is_anchor_in_place().map_err(|error| StoreError::io("check", &anchor, error))? {
            self.recreate_anchor()?;
            self.report_copy(&anchor);
        }

        let newest_place = self.memory().segments.len() - 1;
        for (place, segment) in self.required_segments() {
            let path = &segment.path;
            if segment.file.is_at(path).map_err(|error| StoreError::io("check", path, error))? {
                continue;
            }
            let copied = copy_back(&*self.vfs, &self.dir, &segment);
            let file = match copied.map_err(|error| StoreError::io("copy back", path, error)) {
                Err(error) if place < newest_place && error.is_read_error() => {
                    tracing::error!(%error, "a deleted segment of the log can't be copied back");
                    segment.is_lost.store(true, Ordering::Relaxed);
                    continue;
                }
                copied => copied?,
            };
            let copy = Arc::new(Segment::new(segment.sequence, segment.start, segment.key, path.clone(), file)?);
            copy.is_lost.store(segment.is_lost(), Ordering::Relaxed);
            self.redirect_writer(&copy);
            // Only the Log lane adds and removes segments, so the place is still valid.
            self.memory().segments[place] = copy;
            self.report_copy(path);
        }
        Ok(())
    }

    /// Prevents a start from a copy of this log that has taken the place of the data directory.
    fn disable_outdated_copy(&self) -> Result<(), StoreError> {
        let fingerprint = self.memory().fingerprint();
        if Anchor::read(&*self.vfs, &self.dir)?.is_none_or(|anchor| anchor.log_fingerprint != fingerprint) {
            return Ok(());
        }
        let path = anchor_path(&self.dir);
        tracing::error!(path = %path.display(), "an outdated copy has replaced the data directory; renaming its anchor");
        let dir = path.parent().expect("the path ends with a file name");
        let renamed = set_aside(&*self.vfs, &path).and_then(|()| self.vfs.sync_dir(dir));
        renamed.map_err(|error| StoreError::io("rename", &path, error))
    }

    fn report_copy(&self, path: &Path) {
        tracing::error!(path = %path.display(), "a file of this node was deleted or replaced, and was copied back");
        self.memory().lost_files.last_copy = Some((path.to_owned(), Instant::now()));
    }
}

/// Copies a segment from its open file to its path, and opens the copy. The copy is durable when this returns.
fn copy_back(vfs: &dyn Vfs, dir: &Path, segment: &Segment) -> io::Result<Box<dyn VfsFile>> {
    let unfinished = dir.join("copy.unfinished");
    if vfs.exists(&unfinished) {
        vfs.remove_file(&unfinished)?;
    }
    let copy = vfs.open(&unfinished, OpenMode::Create)?;
    if let Err(error) = copy_contents(&*segment.file, &*copy) {
        // The disk may be full.
        let _may_not_exist = vfs.remove_file(&unfinished);
        return Err(error);
    }
    set_aside(vfs, &segment.path)?;
    vfs.rename(&unfinished, &segment.path)?;
    vfs.sync_dir(dir)?;

    let file = vfs.open(&segment.path, OpenMode::Write)?;
    if copy.is_at(&segment.path)? { Ok(file) } else { Err(io::Error::other("the copy was replaced too")) }
}

/// Copies and syncs a whole file. Each piece is read twice, because a wrong read would damage the copy permanently.
fn copy_contents(from: &dyn VfsFile, to: &dyn VfsFile) -> io::Result<()> {
    let mut piece = vec![0; COPIED_BYTES];
    let mut again = vec![0; COPIED_BYTES];
    for offset in (0..from.len()?).step_by(COPIED_BYTES) {
        let count = from.read_at(&mut piece, offset)?;
        let count_again = from.read_at(&mut again, offset)?;
        if piece[..count] != again[..count_again] {
            return Err(io::Error::other("the disk returned different data on a second read"));
        }
        to.write_all_at(&piece[..count], offset)?;
    }
    to.sync_data()
}
