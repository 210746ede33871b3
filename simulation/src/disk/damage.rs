//! Damages the files of a simulated disk, and fails the reads that meet the damage.
//!
//! Not here: what a node must do about the damage (`cluster/damage.rs`).

use std::{
    io,
    ops::Range,
    path::{Path, PathBuf},
};

use jangbu_raft_store::manifest;

use super::{
    Inner, SimDisk,
    changes::{File, used_bytes},
    log_tail::segment_number,
};
use crate::plan::{DamageKind, DataFile};

/// The size of a block of the file system.
const BLOCK_BYTES: usize = 4 << 10;

/// A passing fault that affects some reads of one kind of file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadFault {
    pub file: DataFile,
    pub percent: u64,
}

/// A part of a file that has lasting damage.
pub(super) struct BadRange {
    /// The file's index in `Inner::files`.
    file: usize,
    bytes: Range<usize>,
    is_unreadable: bool,
    /// Whether a process has read from the range since it was damaged.
    was_read: bool,
}

/// A copy of a file, with which damage can be undone.
pub struct SavedFile {
    path: PathBuf,
    index: usize,
    contents: File,
}

/// Returns whether the file at `path` is of this kind. All segments count as both the newest and an older one.
fn is_of_kind(path: &Path, kind: DataFile) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let directory = path.parent().unwrap_or(path).to_string_lossy();
    let is_in_snapshot = directory.contains("/snapshots/snap-");
    let is_in_state = directory.contains("/state-");
    match kind {
        DataFile::NewestSegment | DataFile::OlderSegment => segment_number(path).is_some(),
        DataFile::SpareSegment => name.starts_with("spare-"),
        DataFile::Anchor => name == "ANCHOR",
        DataFile::Identity => name == "identity",
        DataFile::Current => name == "CURRENT",
        DataFile::StateTable => is_in_state,
        DataFile::SharedTable => name.ends_with(".sst"),
        DataFile::SnapshotTable => is_in_snapshot && name != manifest::FILE_NAME,
        DataFile::SnapshotManifest => is_in_snapshot && name == manifest::FILE_NAME,
        DataFile::RepairRecord => matches!(&*name, "digests" | "repairs" | "unconfirmed"),
    }
}

impl SimDisk {
    /// Returns the path of a random file of this kind that is durable and has no second link.
    pub fn pick_file(&self, kind: DataFile) -> Option<PathBuf> {
        let newest_segment = self.durable_log_tail()?.path;
        let Inner { names, durable_names, rng, .. } = &mut *self.lock();
        let mut candidates = Vec::new();
        for (path, file) in durable_names.iter() {
            let has_right_age = match kind {
                DataFile::NewestSegment => *path == newest_segment,
                DataFile::OlderSegment => *path < newest_segment,
                _ => true,
            };
            let links_count = names.values().filter(|other| *other == file).count();
            if is_of_kind(path, kind) && has_right_age && names.get(path) == Some(file) && links_count == 1 {
                candidates.push(path);
            }
        }
        if candidates.is_empty() { None } else { Some(rng.pick(&candidates).to_path_buf()) }
    }

    /// Durably damages a random place in the used part of a file. Returns the range of the affected bytes.
    pub fn damage(&self, path: &Path, kind: DamageKind) -> Range<usize> {
        let records_end = self.durable_records(path).last().map(|record| record.end);
        let Inner { files, names, durable_names, bad_ranges, rng, .. } = &mut *self.lock();
        let file_index = durable_names[path];
        let file = &mut files[file_index];
        let used = records_end.unwrap_or_else(|| used_bytes(&file.durable)).max(1);

        // Damage near the end is the hardest to tell from an interrupted write.
        let first_offset = if rng.percent(30) { used.saturating_sub(512) } else { 0 };
        let offset = rng.range(first_offset as u64, used as u64 - 1) as usize;
        let block_start = offset / BLOCK_BYTES * BLOCK_BYTES;
        let bytes = match kind {
            DamageKind::FlippedBit => offset..offset + 1,
            DamageKind::Truncated => offset..used,
            DamageKind::Deleted => 0..used,
            _ => block_start..block_start + BLOCK_BYTES,
        };

        let is_zeroed = rng.percent(50);
        let garbage = Vec::from_iter((0..BLOCK_BYTES).map(|_| if is_zeroed { 0 } else { rng.next_u64() as u8 }));
        for contents in [&mut file.durable, &mut file.bytes] {
            let affected = contents.iter_mut().take(bytes.end).skip(bytes.start);
            match kind {
                DamageKind::FlippedBit => affected.for_each(|byte| *byte ^= 0x10),
                DamageKind::OverwrittenBlock => affected.zip(&garbage).for_each(|(byte, new)| *byte = *new),
                DamageKind::Truncated => contents.truncate(offset),
                _ => {}
            }
        }
        if kind == DamageKind::Deleted {
            names.remove(path);
            durable_names.remove(path);
        }
        let is_unreadable = kind == DamageKind::UnreadableBlock;
        bad_ranges.push(BadRange { file: file_index, bytes: bytes.clone(), is_unreadable, was_read: false });
        bytes
    }

    pub fn save_file(&self, path: &Path) -> SavedFile {
        let inner = self.lock();
        let index = inner.durable_names[path];
        SavedFile { path: path.to_owned(), index, contents: inner.files[index].clone() }
    }

    /// Gives a file the name and the contents that it had when it was saved.
    pub fn restore_file(&self, SavedFile { path, index, contents }: SavedFile) {
        let mut inner = self.lock();
        inner.forget_damage(index, 0..usize::MAX);
        inner.files[index] = contents;
        inner.names.insert(path.clone(), index);
        inner.durable_names.insert(path, index);
    }

    /// Returns the inode number of the file that would be at `path` after a power failure, if there is one.
    pub fn inode(&self, path: &Path) -> Option<usize> {
        self.lock().durable_names.get(path).copied()
    }

    /// Returns the last log index of the newest snapshot on this disk, from its name `snap-<index>-<term>`.
    pub fn newest_snapshot_index(&self) -> Option<u64> {
        let inner = self.lock();
        let manifests = inner.names.keys().filter(|path| is_of_kind(path, DataFile::SnapshotManifest));
        manifests.filter_map(|path| path.parent()?.file_name()?.to_str()?.split('-').nth(1)?.parse().ok()).max()
    }

    /// Returns whether a process has read from a damaged part of the file with this inode number.
    pub fn was_damage_read(&self, inode: usize) -> bool {
        self.lock().bad_ranges.iter().any(|bad| bad.file == inode && bad.was_read)
    }
}

impl Inner {
    /// Applies the damage to a read from `offset`, whose result is in `read`.
    pub(super) fn disturb_read(&mut self, path: &Path, file: usize, offset: usize, read: &mut [u8]) -> io::Result<()> {
        let mut is_unreadable = false;
        for bad in self.bad_ranges.iter_mut().filter(|bad| bad.file == file) {
            if bad.bytes.start < offset + read.len() && offset < bad.bytes.end {
                bad.was_read = true;
                is_unreadable |= bad.is_unreadable;
            }
        }
        if is_unreadable {
            return Err(io::Error::other("reading failed at a bad block, on purpose"));
        }

        if self.strikes(self.faults.failing_reads, path) {
            return Err(self.injected_error("reading failed"));
        }
        if self.strikes(self.faults.wrong_reads, path) && used_bytes(read) > 0 {
            let flipped_offset = self.rng.below(used_bytes(read) as u64) as usize;
            read[flipped_offset] ^= 1 << self.rng.below(8);
            self.stats.flips += 1;
        }
        Ok(())
    }

    /// Returns a file's contents, with zeros in place of its unreadable blocks.
    pub(super) fn readable_bytes(&self, file: usize) -> Vec<u8> {
        let mut bytes = self.files[file].bytes.clone();
        for bad in self.bad_ranges.iter().filter(|bad| bad.file == file && bad.is_unreadable) {
            bytes.iter_mut().take(bad.bytes.end).skip(bad.bytes.start).for_each(|byte| *byte = 0);
        }
        bytes
    }

    fn strikes(&mut self, fault: Option<ReadFault>, path: &Path) -> bool {
        fault.is_some_and(|fault| is_of_kind(path, fault.file) && self.rng.percent(fault.percent))
    }

    /// Forgets the damage within a part of a file that is overwritten.
    pub(super) fn forget_damage(&mut self, file: usize, written: Range<usize>) {
        let is_covered = |bad: &BadRange| written.start <= bad.bytes.start && bad.bytes.end <= written.end;
        self.bad_ranges.retain(|bad| bad.file != file || !is_covered(bad));
    }
}
