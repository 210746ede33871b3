//! The product's disk interface for one process of a host.

use std::{
    io,
    path::{Path, PathBuf},
    sync::MutexGuard,
};

use jangbu_raft_store::vfs::{OpenMode, Space, Vfs, VfsFile};

use super::{
    Inner, SimDisk,
    changes::{Change, NameChange},
    inner::{not_found, place_of, process_crashed},
    log_tail::segment_number,
};
use crate::plan::{Act, Place, RoomFor};

/// A mount with this incarnation stays valid across crashes.
pub(super) const ANY_INCARNATION: u64 = u64::MAX;

/// The size that every disk reports.
const SIZE_BYTES: u64 = 1 << 40;

/// The default margin of a disk of that size (docs/operating/quotas.md).
const MARGIN_BYTES: u64 = 2 << 30;

/// The reserve for 64 pending transfers.
const FEW_HOLDS_BYTES: u64 = 64 << 10;

/// The disk as one process sees it.
pub(super) struct Mount {
    disk: SimDisk,
    incarnation: u64,
}

impl Mount {
    pub(super) fn new(disk: &SimDisk, incarnation: u64) -> Self {
        Self { disk: disk.clone(), incarnation }
    }
}

/// An open file.
struct Handle {
    disk: SimDisk,
    incarnation: u64,
    file: usize,
    /// The path at which the file was opened.
    path: PathBuf,
    place: Option<Place>,
    /// Whether the file is a segment of the log.
    is_segment: bool,
}

/// A file lock. A crash releases all locks, so the guard of a crashed process must not release its successor's lock.
struct LockGuard {
    disk: SimDisk,
    incarnation: u64,
    path: PathBuf,
}

impl Drop for LockGuard {
    fn drop(&mut self) {
        let mut inner = self.disk.lock();
        if inner.incarnation == self.incarnation {
            inner.locks.remove(&self.path);
        }
    }
}

/// Locks the disk for an operation of a process. Fails if that process has crashed.
fn lock_if_alive(disk: &SimDisk, incarnation: u64) -> io::Result<MutexGuard<'_, Inner>> {
    let inner = disk.lock();
    if incarnation == ANY_INCARNATION || inner.incarnation == incarnation { Ok(inner) } else { Err(process_crashed()) }
}

impl Vfs for Mount {
    fn space(&self, _path: &Path) -> Option<Space> {
        let free_bytes = match self.disk.lock().low_space {
            None => SIZE_BYTES / 2,
            Some(RoomFor::FewHolds) => MARGIN_BYTES + FEW_HOLDS_BYTES,
            Some(RoomFor::Splits) => MARGIN_BYTES / 4 * 3,
            Some(RoomFor::Nothing) => MARGIN_BYTES / 4,
        };
        Some(Space { free_bytes, size_bytes: SIZE_BYTES })
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn VfsFile>> {
        let mut inner = lock_if_alive(&self.disk, self.incarnation)?;
        let place = place_of(path);
        let file = match mode {
            OpenMode::Create => inner.step(Act::Create, place, |inner| inner.create(path))?,
            _ => inner.file(path)?,
        };
        let is_segment = segment_number(path).is_some();
        if is_segment && matches!(mode, OpenMode::Write) {
            inner.stats.segments_opened += 1;
        }
        let disk = self.disk.clone();
        Ok(Box::new(Handle { disk, incarnation: self.incarnation, file, path: path.into(), place, is_segment }))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        let inner = lock_if_alive(&self.disk, self.incarnation)?;
        if !inner.dirs.contains(dir) {
            return Err(not_found(dir));
        }
        let all_paths = inner.names.keys().chain(&inner.dirs);
        let mut paths: Vec<PathBuf> = all_paths.filter(|path| path.parent() == Some(dir)).cloned().collect();
        paths.sort();
        Ok(paths)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut inner = lock_if_alive(&self.disk, self.incarnation)?;
        inner.dirs.extend(path.ancestors().map(PathBuf::from));
        Ok(())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut inner = lock_if_alive(&self.disk, self.incarnation)?;
        inner.step(Act::Rename, place_of(to), |inner| {
            inner.check_parent_exists(to)?;
            if inner.dirs.contains(from) {
                inner.rename_dir(from, to);
                return Ok(());
            }
            let file = inner.file(from)?;
            let is_rewritten = !inner.names.contains_key(to) && inner.stats.state_switches > 0;
            inner.change_name(NameChange::rename(from, to, file));
            // Bad blocks don't follow a segment that is reused.
            inner.forget_damage(file, 0..usize::MAX);
            // The file `CURRENT` names the state directory that is in use. Rewriting a deleted one is no switch.
            if place_of(to) == Some(Place::Current) && !is_rewritten {
                inner.stats.state_switches += 1;
            }
            Ok(())
        })
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut inner = lock_if_alive(&self.disk, self.incarnation)?;
        inner.step(Act::Link, place_of(to), |inner| {
            inner.check_parent_exists(to)?;
            let file = inner.file(from)?;
            inner.change_name(NameChange::link(to, file));
            Ok(())
        })
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let mut inner = lock_if_alive(&self.disk, self.incarnation)?;
        inner.step(Act::Remove, place_of(path), |inner| {
            inner.file(path)?;
            inner.change_name(NameChange::unlink(path));
            Ok(())
        })
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut inner = lock_if_alive(&self.disk, self.incarnation)?;
        if !inner.dirs.contains(path) {
            return Err(not_found(path));
        }
        let names_inside: Vec<PathBuf> = inner.names.keys().filter(|name| name.starts_with(path)).cloned().collect();
        for name in names_inside {
            inner.change_name(NameChange::unlink(&name));
        }
        inner.dirs.retain(|dir| !dir.starts_with(path));
        Ok(())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut inner = lock_if_alive(&self.disk, self.incarnation)?;
        inner.step(Act::SyncDirectory, place_of(dir), |inner| inner.sync_dir(dir))
    }

    fn exists(&self, path: &Path) -> bool {
        let Ok(inner) = lock_if_alive(&self.disk, self.incarnation) else { return false };
        inner.names.contains_key(path) || inner.dirs.contains(path)
    }

    fn len(&self, path: &Path) -> io::Result<u64> {
        let inner = lock_if_alive(&self.disk, self.incarnation)?;
        Ok(inner.files[inner.file(path)?].bytes.len() as u64)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        let mut inner = lock_if_alive(&self.disk, self.incarnation)?;
        let was_free = inner.locks.insert(path.into());
        if !was_free {
            return Err(io::Error::new(io::ErrorKind::WouldBlock, "locked"));
        }
        if inner.last_locker.replace(self.incarnation) == Some(self.incarnation) {
            inner.reopened = true;
        }
        Ok(Box::new(LockGuard { disk: self.disk.clone(), incarnation: self.incarnation, path: path.into() }))
    }
}

impl VfsFile for Handle {
    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut inner = lock_if_alive(&self.disk, self.incarnation)?;
        let file = &inner.files[self.file].bytes;
        let start = (offset as usize).min(file.len());
        let count = bytes.len().min(file.len() - start);
        bytes[..count].copy_from_slice(&file[start..start + count]);
        inner.disturb_read(&self.path, self.file, start, &mut bytes[..count])?;
        Ok(count)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut inner = lock_if_alive(&self.disk, self.incarnation)?;
        inner.step(Act::Write, self.place, |inner| {
            let end = offset as usize + bytes.len();
            if inner.faults.full && end > inner.files[self.file].bytes.len() {
                return Err(inner.disk_full_error());
            }
            inner.forget_damage(self.file, offset as usize..end);
            inner.stats.writes += 1;
            inner.stats.bytes_written += bytes.len() as u64;
            inner.change(self.file, Change::Write { offset: offset as usize, bytes: bytes.to_vec() });
            Ok(())
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut inner = lock_if_alive(&self.disk, self.incarnation)?;
        if self.is_segment {
            inner.spring_log_trap(self.file)?;
        }

        inner.step(Act::Sync, self.place, |inner| {
            // A failed sync forgets these changes too, so that no later sync makes them durable.
            let unsynced = std::mem::take(&mut inner.files[self.file].unsynced);
            if inner.faults.sync_fails {
                return Err(inner.injected_error("syncing failed"));
            }
            for change in unsynced {
                change.apply(&mut inner.files[self.file].durable);
            }
            inner.stats.syncs += 1;
            Ok(())
        })
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        let mut inner = lock_if_alive(&self.disk, self.incarnation)?;
        inner.change(self.file, Change::Length(bytes as usize));
        Ok(())
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        let mut inner = lock_if_alive(&self.disk, self.incarnation)?;
        if inner.faults.full {
            return Err(inner.disk_full_error());
        }
        let length = inner.files[self.file].bytes.len().max(bytes as usize);
        inner.change(self.file, Change::Length(length));
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        let inner = lock_if_alive(&self.disk, self.incarnation)?;
        Ok(inner.files[self.file].bytes.len() as u64)
    }

    fn is_at(&self, path: &Path) -> io::Result<bool> {
        let inner = lock_if_alive(&self.disk, self.incarnation)?;
        Ok(inner.names.get(path) == Some(&self.file))
    }
}
