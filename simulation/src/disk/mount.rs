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
    inner::{gone, not_found, place_of},
    log_tail::segment_number,
};
use crate::plan::{Act, Place, RoomFor};

/// A mount with this number never ends.
pub(super) const ANY_LIFE: u64 = u64::MAX;

/// The size that every disk reports.
const SIZE_BYTES: u64 = 1 << 40;

/// The default margin of a disk of that size (docs/operating/quotas.md).
const MARGIN_BYTES: u64 = 2 << 30;

/// The reserve for 64 pending transfers.
const FEW_HOLDS_BYTES: u64 = 64 << 10;

/// The disk as one process sees it.
pub(super) struct Mount {
    disk: SimDisk,
    life: u64,
}

impl Mount {
    pub(super) fn new(disk: &SimDisk, life: u64) -> Self {
        Self { disk: disk.clone(), life }
    }
}

struct Handle {
    disk: SimDisk,
    life: u64,
    file: usize,
    place: Option<Place>,
    is_segment: bool,
}

struct LockGuard {
    disk: SimDisk,
    life: u64,
    path: PathBuf,
}

impl Drop for LockGuard {
    fn drop(&mut self) {
        let mut inner = self.disk.lock();
        if inner.life == self.life {
            inner.locks.remove(&self.path);
        }
    }
}

fn alive(disk: &SimDisk, life: u64) -> io::Result<MutexGuard<'_, Inner>> {
    let inner = disk.lock();
    if life == ANY_LIFE || inner.life == life { Ok(inner) } else { Err(gone()) }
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
        let mut inner = alive(&self.disk, self.life)?;
        let place = place_of(path);
        let file = match mode {
            OpenMode::Create => inner.step(Act::Create, place, |inner| inner.create(path))?,
            _ => inner.file(path)?,
        };
        let is_segment = segment_number(path).is_some();
        if is_segment && matches!(mode, OpenMode::Write) {
            inner.stats.segments_opened += 1;
        }
        Ok(Box::new(Handle { disk: self.disk.clone(), life: self.life, file, place, is_segment }))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        let inner = alive(&self.disk, self.life)?;
        if !inner.dirs.contains(dir) {
            return Err(not_found(dir));
        }
        let mut paths: Vec<PathBuf> =
            inner.names.keys().chain(&inner.dirs).filter(|path| path.parent() == Some(dir)).cloned().collect();
        paths.sort();
        Ok(paths)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut inner = alive(&self.disk, self.life)?;
        inner.dirs.extend(path.ancestors().map(PathBuf::from));
        Ok(())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        alive(&self.disk, self.life)?.step(Act::Rename, place_of(to), |inner| {
            inner.must_have_dir_of(to)?;
            if inner.dirs.contains(from) {
                return inner.rename_dir(from, to);
            }
            let file = inner.file(from)?;
            inner.rename(NameChange { removed: Some(from.into()), made: Some((to.into(), file)) });
            inner.stats.switched += u64::from(place_of(to) == Some(Place::Current));
            Ok(())
        })
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        alive(&self.disk, self.life)?.step(Act::Link, place_of(to), |inner| {
            inner.must_have_dir_of(to)?;
            let file = inner.file(from)?;
            inner.rename(NameChange { removed: None, made: Some((to.into(), file)) });
            Ok(())
        })
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        alive(&self.disk, self.life)?.step(Act::Remove, place_of(path), |inner| {
            inner.file(path)?;
            inner.rename(NameChange { removed: Some(path.into()), made: None });
            Ok(())
        })
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut inner = alive(&self.disk, self.life)?;
        if !inner.dirs.contains(path) {
            return Err(not_found(path));
        }
        let doomed: Vec<PathBuf> = inner.names.keys().filter(|name| name.starts_with(path)).cloned().collect();
        for name in doomed {
            inner.rename(NameChange { removed: Some(name), made: None });
        }
        inner.dirs.retain(|dir| !dir.starts_with(path));
        Ok(())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        alive(&self.disk, self.life)?.step(Act::SyncDirectory, place_of(dir), |inner| inner.sync_dir(dir))
    }

    fn exists(&self, path: &Path) -> bool {
        alive(&self.disk, self.life).is_ok_and(|inner| inner.names.contains_key(path) || inner.dirs.contains(path))
    }

    fn len(&self, path: &Path) -> io::Result<u64> {
        let inner = alive(&self.disk, self.life)?;
        Ok(inner.files[inner.file(path)?].bytes.len() as u64)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        let mut inner = alive(&self.disk, self.life)?;
        if !inner.locks.insert(path.into()) {
            return Err(io::Error::new(io::ErrorKind::WouldBlock, "locked"));
        }
        Ok(Box::new(LockGuard { disk: self.disk.clone(), life: self.life, path: path.into() }))
    }
}

impl VfsFile for Handle {
    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut inner = alive(&self.disk, self.life)?;
        let percent = inner.faults.reads_fail_percent;
        if percent > 0 && inner.rng.percent(percent) {
            return Err(inner.failing("reading failed"));
        }
        let file = &inner.files[self.file].bytes;
        let start = (offset as usize).min(file.len());
        let count = bytes.len().min(file.len() - start);
        bytes[..count].copy_from_slice(&file[start..start + count]);
        inner.flip(&mut bytes[..count]);
        Ok(count)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        alive(&self.disk, self.life)?.step(Act::Write, self.place, |inner| {
            let end = offset as usize + bytes.len();
            if inner.faults.full && end > inner.files[self.file].bytes.len() {
                return Err(inner.full());
            }
            inner.stats.writes += 1;
            inner.stats.bytes_written += bytes.len() as u64;
            inner.change(self.file, Change::Write { offset: offset as usize, bytes: bytes.to_vec() });
            Ok(())
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        if self.is_segment && alive(&self.disk, self.life)?.spring_log_trap(self.file) {
            return Err(gone());
        }
        alive(&self.disk, self.life)?.step(Act::Sync, self.place, |inner| {
            let failing = inner.faults.sync_fails;
            let file = &mut inner.files[self.file];
            let unsynced = std::mem::take(&mut file.unsynced);
            if failing {
                return Err(inner.failing("syncing failed"));
            }
            unsynced.iter().for_each(|change| change.apply(&mut file.durable));
            inner.stats.syncs += 1;
            Ok(())
        })
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        let mut inner = alive(&self.disk, self.life)?;
        inner.change(self.file, Change::Length(bytes as usize));
        Ok(())
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        let mut inner = alive(&self.disk, self.life)?;
        if inner.faults.full {
            return Err(inner.full());
        }
        let length = inner.files[self.file].bytes.len().max(bytes as usize);
        inner.change(self.file, Change::Length(length));
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        let inner = alive(&self.disk, self.life)?;
        Ok(inner.files[self.file].bytes.len() as u64)
    }
}
