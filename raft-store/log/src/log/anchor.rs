//! The *anchor*: a small file outside the log's directory that records the position up to which the log is durable.
//!
//! A log whose tail was lost looks like a valid, shorter log. Recovery detects the loss because such a log ends before
//! the anchor's position. The anchor file has two slots, in separate pages. Updates alternate between the slots, and
//! readers use the newest valid slot.
//!
//! ```text
//! slot: { magic u32, segment u64, position u64, vote [u8; 24], log_fingerprint u64, checksum u32 },
//!       then zeros to the end of the page
//! ```
//!
//! Invariants
//! * A power failure can't make an intact log look damaged. The anchor is never ahead of the synced log, and if the
//!   write to one slot is torn, the other slot is still valid.
//! * Both slots are written when the log is opened and when it is closed. After a clean shutdown, the anchor therefore
//!   gives the exact end of the log even if one slot is damaged.
//! * Appends and votes never wait for the anchor, which is updated on a background thread (`Lane::Spare`).
//!
//! Not here: comparing the log with its anchor (`recovery.rs`), and the format version (`identity.rs`).

use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, MutexGuard},
};

use bytes::{Buf, BufMut};

use super::{Log, record::LogIdOrVote};
use crate::{
    blocking::Lane,
    error::StoreError,
    type_config::Vote,
    vfs::{OpenMode, PAGE_BYTES, Vfs, VfsFile, replace_file},
};

const MAGIC: u32 = u32::from_le_bytes(*b"JBAN");

const SLOTS_COUNT: usize = 2;

/// The number of bytes that a slot uses, including its checksum.
const SLOT_BYTES: usize = 56;

/// A point up to which the log is synced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Anchor {
    /// The number of the segment that holds the last synced record.
    pub(super) segment: u64,
    /// The position after the last synced record. Unlike a log index, it doesn't decrease when entries are truncated.
    pub(super) position: u64,
    /// The last vote before `position`.
    pub(super) vote: Option<Vote>,
    /// The fingerprint of the log that this anchor belongs to.
    pub(super) log_fingerprint: u64,
}

/// The anchor's file, open for updates.
pub(super) struct AnchorFile {
    path: PathBuf,
    file: Box<dyn VfsFile>,
    /// The anchor in the newest slot.
    stored: Anchor,
    /// The slot that the next update overwrites. The other slot is durable.
    next_slot: usize,
}

/// Returns the path of the anchor of the log in `log_dir`.
pub(super) fn anchor_path(log_dir: &Path) -> PathBuf {
    log_dir.with_file_name("ANCHOR")
}

impl Anchor {
    /// Reads the newest valid slot. Returns `None` if the file is missing or has no valid slot. Blocks on a disk.
    ///
    /// A slot that can't be read is an error, unless the other slot is valid.
    pub(super) fn read(vfs: &dyn Vfs, log_dir: &Path) -> Result<Option<Self>, StoreError> {
        let path = anchor_path(log_dir);
        if !vfs.exists(&path) {
            return Ok(None);
        }
        let file = vfs.open(&path, OpenMode::Read).map_err(|error| StoreError::io("open", &path, error))?;

        let mut valid_slots = Vec::new();
        let mut read_error = None;
        for slot in 0..SLOTS_COUNT {
            let mut page = [0; PAGE_BYTES];
            let mut read = || file.read_at(&mut page, (slot * PAGE_BYTES) as u64);
            // A single failure may be transient.
            match read().or_else(|_| read()) {
                Ok(count) => valid_slots.extend(Self::parse(&page[..count])),
                Err(error) => read_error = Some(StoreError::log_read(&path, error)),
            }
        }
        if let Some(error) = read_error {
            if valid_slots.is_empty() || !error.is_read_error() {
                return Err(error);
            }
            tracing::warn!(%error, "ignoring an unreadable slot of the log's anchor; check the disk");
        }
        Ok(valid_slots.into_iter().max_by_key(|anchor| anchor.position))
    }

    fn parse(page: &[u8]) -> Option<Self> {
        let (mut rest, checksum) = page.get(..SLOT_BYTES)?.split_last_chunk::<4>()?;
        if crc32c::crc32c(rest) != u32::from_le_bytes(*checksum) || rest.get_u32_le() != MAGIC {
            return None;
        }
        Some(Self {
            segment: rest.get_u64_le(),
            position: rest.get_u64_le(),
            vote: LogIdOrVote::get(&mut rest).vote(),
            log_fingerprint: rest.get_u64_le(),
        })
    }

    /// Encodes a slot as a whole page, which the kernel can write without reading it first.
    fn encode(&self) -> Vec<u8> {
        let mut page: Vec<u8> = Vec::with_capacity(PAGE_BYTES);
        page.put_u32_le(MAGIC);
        page.put_u64_le(self.segment);
        page.put_u64_le(self.position);
        LogIdOrVote::of_vote(self.vote).put(&mut page);
        page.put_u64_le(self.log_fingerprint);
        let checksum = crc32c::crc32c(&page);
        page.put_u32_le(checksum);
        page.resize(PAGE_BYTES, 0);
        page
    }
}

impl AnchorFile {
    /// Atomically replaces the file by one that has `anchor` in both slots. Blocks on a disk.
    ///
    /// An existing file isn't reused: after a crash or a failed sync, a slot may be readable without being durable.
    pub(super) fn create(vfs: &dyn Vfs, log_dir: &Path, anchor: Anchor) -> Result<Self, StoreError> {
        let path = anchor_path(log_dir);
        let replaced = replace_file(vfs, &path, &anchor.encode().repeat(SLOTS_COUNT));
        replaced.map_err(|error| StoreError::io("write", &path, error))?;
        let file = vfs.open(&path, OpenMode::Write).map_err(|error| StoreError::io("open", &path, error))?;
        Ok(Self { path, file, stored: anchor, next_slot: 0 })
    }

    /// Durably removes the file, if it exists. Blocks on a disk.
    pub(super) fn remove(vfs: &dyn Vfs, log_dir: &Path) -> Result<(), StoreError> {
        let path = anchor_path(log_dir);
        if vfs.exists(&path) {
            vfs.remove_file(&path).map_err(|error| StoreError::io("remove", &path, error))?;
        }
        let dir = path.parent().expect("the path ends with a file name");
        vfs.sync_dir(dir).map_err(|error| StoreError::io("sync", dir, error))
    }

    /// Durably invalidates both slots.
    fn erase(&self) -> Result<(), StoreError> {
        let erased = self.file.write_all_at(&[0; SLOTS_COUNT * PAGE_BYTES], 0).and_then(|()| self.file.sync_data());
        erased.map_err(|error| StoreError::io("erase the replaced", &self.path, error))
    }

    /// Overwrites the older slot, and syncs it.
    fn write(&mut self, anchor: Anchor) -> Result<(), StoreError> {
        let offset = (self.next_slot * PAGE_BYTES) as u64;
        let written = self.file.write_all_at(&anchor.encode(), offset);
        written.map_err(|error| StoreError::io("write", &self.path, error))?;
        self.file.sync_data().map_err(|error| StoreError::io("sync", &self.path, error))?;
        self.stored = anchor;
        self.next_slot = (self.next_slot + 1) % SLOTS_COUNT;
        Ok(())
    }
}

impl Log {
    /// Queues an update of the anchor, if the log was synced since the last update was queued.
    pub(crate) fn update_anchor(self: &Arc<Self>) {
        let is_stale = std::mem::take(&mut self.memory().is_anchor_stale);
        if is_stale {
            let log = self.clone();
            drop(self.blocking.run(Lane::Spare, Box::new(move || log.write_anchor())));
        }
    }

    /// Writes the log's durable end to one slot, unless an earlier update has done so. A failure stops the store.
    fn write_anchor(&self) {
        let mut guard = self.anchor_file();
        let Some(file) = guard.as_mut() else { return };
        let anchor = self.memory().durable_end;
        if file.stored == anchor || self.fatal.cause().is_some() {
            return;
        }
        match file.write(anchor) {
            Ok(()) => self.memory().anchored_position = anchor.position,
            Err(error) => drop(self.fatal.raise(error)),
        }
    }

    /// Writes the log's durable end to both slots, one after the other. Blocks on a disk.
    pub(super) fn write_final_anchor(&self) -> Result<(), StoreError> {
        let mut guard = self.anchor_file();
        let anchor = self.memory().durable_end;
        match guard.as_mut() {
            Some(file) => (0..SLOTS_COUNT).try_for_each(|_| file.write(anchor)),
            None => AnchorFile::create(&*self.vfs, &self.dir, anchor).map(drop),
        }
    }

    /// Returns whether the anchor's path leads to the open file at its full length, or the log has no anchor. Blocks on
    /// a disk.
    pub(super) fn is_anchor_in_place(&self) -> io::Result<bool> {
        let guard = self.anchor_file();
        let Some(AnchorFile { file, path, .. }) = guard.as_ref() else { return Ok(true) };
        Ok(file.is_at(path)? && file.len()? >= (SLOTS_COUNT * PAGE_BYTES) as u64)
    }

    /// Writes the log's durable end to a new file at the anchor's path. Blocks on a disk.
    pub(super) fn recreate_anchor(&self) -> Result<(), StoreError> {
        let mut guard = self.anchor_file();
        let anchor = self.memory().durable_end;
        let created = AnchorFile::create(&*self.vfs, &self.dir, anchor)?;
        // The old file may return to its path along with old segments, and would then vouch for an outdated log.
        if let Some(old) = guard.as_ref() {
            old.erase()?;
        }
        *guard = Some(created);
        Ok(())
    }

    fn anchor_file(&self) -> MutexGuard<'_, Option<AnchorFile>> {
        self.anchor_file.lock().expect("a panic on the Spare lane ends the process")
    }
}
