//! Changes to files and directories that are not durable yet, and what a power failure leaves of them.

use std::{
    collections::BTreeMap,
    ops::Range,
    path::{Path, PathBuf},
};

use super::DiskStats;
use crate::{plan::Survival, random::Rng};

/// Writes are torn between sectors.
pub(super) const SECTOR_BYTES: usize = 512;

/// The share of torn writes whose last sector holds random bytes.
const GARBAGE_PERCENT: u64 = 30;

#[derive(Default, Clone)]
pub(super) struct File {
    /// The contents that a process reads.
    pub(super) bytes: Vec<u8>,
    /// The contents that survive any crash.
    pub(super) durable: Vec<u8>,
    /// The changes since the last sync, oldest first.
    pub(super) unsynced: Vec<Change>,
}

/// A change to the contents of a file.
#[derive(Clone)]
pub(super) enum Change {
    Write { offset: usize, bytes: Vec<u8> },
    Length(usize),
}

/// An atomic change to directories. A rename has both parts.
#[derive(Clone)]
pub(super) struct NameChange {
    pub(super) removed: Option<PathBuf>,
    pub(super) added: Option<DirEntry>,
}

#[derive(Clone)]
pub(super) struct DirEntry {
    pub(super) path: PathBuf,
    /// The file's index in `Inner::files`.
    pub(super) file: usize,
}

impl File {
    /// Keeps, tears or loses each unsynced change, as a power failure does.
    pub(super) fn lose_power(&mut self, survival: Survival, rng: &mut Rng, stats: &mut DiskStats) {
        #[derive(Clone, Copy)]
        enum Fate {
            Kept,
            Torn,
            Lost,
        }

        for change in std::mem::take(&mut self.unsynced) {
            let fate = *rng.pick(&[Fate::Kept, Fate::Torn, Fate::Lost]);
            let survivor = match (survival, fate) {
                (Survival::Some, Fate::Kept) => Some(change),
                (Survival::Some, Fate::Torn) => change.torn(&self.durable, rng, stats),
                _ => None,
            };
            match survivor {
                Some(change) => change.apply(&mut self.durable),
                None => stats.writes_lost += 1,
            }
        }
        self.bytes = self.durable.clone();
    }
}

impl Change {
    pub(super) fn apply(&self, bytes: &mut Vec<u8>) {
        match self {
            Change::Write { offset, bytes: written } => {
                let end = offset + written.len();
                if bytes.len() < end {
                    bytes.resize(end, 0);
                }
                bytes[*offset..end].copy_from_slice(written);
            }
            Change::Length(length) => bytes.resize(*length, 0),
        }
    }

    /// Returns the part of a write that reached the disk, if any: a random number of sectors from its beginning. The
    /// last of these sectors may hold garbage.
    fn torn(&self, durable: &[u8], rng: &mut Rng, stats: &mut DiskStats) -> Option<Self> {
        let Change::Write { offset, bytes } = self else { return None };
        let sectors_max = (bytes.len() / SECTOR_BYTES) as u64 + 1;
        let kept_sectors = rng.range(0, sectors_max) as usize;
        if kept_sectors == 0 || bytes.is_empty() {
            return None;
        }

        // The write may begin in the middle of its first sector.
        let kept_bytes = (kept_sectors * SECTOR_BYTES - offset % SECTOR_BYTES).min(bytes.len());
        let mut kept = bytes[..kept_bytes].to_vec();
        if rng.percent(GARBAGE_PERCENT) {
            garble_last_sector(&mut kept, *offset, durable, rng);
            stats.garbage += 1;
        }
        Some(Change::Write { offset: *offset, bytes: kept })
    }
}

/// Fills the last sector of a write at `write_offset` with random bytes. A byte that is durable with the same value
/// stays intact, because recovery writes synced records again.
fn garble_last_sector(written: &mut [u8], write_offset: usize, durable: &[u8], rng: &mut Rng) {
    let end = write_offset + written.len();
    let start = sector_of(end - 1).start.max(write_offset);
    for offset in (start..end).rev() {
        let byte = &mut written[offset - write_offset];
        if durable.get(offset).copied() != Some(*byte) {
            *byte = rng.next_u64() as u8;
        }
    }
}

impl NameChange {
    pub(super) fn link(path: &Path, file: usize) -> Self {
        Self { removed: None, added: Some(DirEntry { path: path.into(), file }) }
    }

    pub(super) fn unlink(path: &Path) -> Self {
        Self { removed: Some(path.into()), added: None }
    }

    pub(super) fn rename(from: &Path, to: &Path, file: usize) -> Self {
        Self { removed: Some(from.into()), added: Some(DirEntry { path: to.into(), file }) }
    }

    pub(super) fn apply(&self, names: &mut BTreeMap<PathBuf, usize>) {
        if let Some(removed) = &self.removed {
            names.remove(removed);
        }
        if let Some(added) = &self.added {
            names.insert(added.path.clone(), added.file);
        }
    }

    /// Returns whether this change adds or removes a name directly in `dir`.
    pub(super) fn touches(&self, dir: &Path) -> bool {
        let removes_there = self.removed.as_ref().is_some_and(|path| path.parent() == Some(dir));
        let adds_there = self.added.as_ref().is_some_and(|entry| entry.path.parent() == Some(dir));
        removes_there || adds_there
    }
}

/// Returns the offsets of the sector that contains `offset`.
pub(super) fn sector_of(offset: usize) -> Range<usize> {
    let start = offset - offset % SECTOR_BYTES;
    start..start + SECTOR_BYTES
}

/// Returns the length without the zeros at the end, which are the unused part of a preallocated file.
pub(super) fn used_bytes(bytes: &[u8]) -> usize {
    let last_used = bytes.iter().rposition(|byte| *byte != 0);
    last_used.map_or(0, |offset| offset + 1)
}
