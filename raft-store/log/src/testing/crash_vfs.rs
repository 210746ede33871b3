//! An in-memory file system that simulates a crash at a chosen operation, including the loss of unsynced data.
//!
//! Every change to a file's contents, name or length is a numbered operation. Operation number `die_at` doesn't happen,
//! and all later operations fail, as if the process had died. [`CrashVfs::restart`] then returns a state that a real
//! disk could have after that crash.
//!
//! Invariants
//! * Synced data always survives a restart.
//! * Each unsynced write may independently be kept, torn or lost.
//! * Unsynced directory changes (creating, renaming or removing a file) survive in order: a crash keeps the changes up
//!   to some point, and loses the rest. It may keep all of them, or none.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard},
};

use super::Dice;
use crate::vfs::{OpenMode, Vfs, VfsFile};

/// A torn write is torn between sectors.
const SECTOR_BYTES: usize = 512;

/// What a crash does to unsynced data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Survival {
    /// The power failed: all of it is lost.
    Lost,
    /// The process died, the machine didn't: all of it is there, and none of it is synced.
    Kept,
    /// All of it is there, but the last write of each file is torn.
    TornLast(u64),
    /// Each write is there, torn, or lost, by a seed.
    Some(u64),
}

/// A handle of an in-memory disk. Clones share the disk.
#[derive(Clone, Default)]
pub struct CrashVfs(Arc<Mutex<Disk>>);

#[derive(Default)]
struct Disk {
    files: Vec<File>,
    dirs: BTreeSet<PathBuf>,
    /// Maps each path to its index in `files`.
    names: BTreeMap<PathBuf, usize>,
    durable_names: BTreeMap<PathBuf, usize>,
    unsynced_names: Vec<NameChange>,
    operations: u64,
    die_at: Option<u64>,
    fail_at: Option<u64>,
    /// Counts of operations that were done.
    syncs: u64,
    reads: u64,
    corrupt_read: Option<CorruptRead>,
    bad_byte: Option<BadByte>,
}

/// A byte that fails the next reads that include it.
struct BadByte {
    file: usize,
    offset: u64,
    failures_left: u64,
}

/// A read that returns one wrong bit.
#[derive(Clone, Copy)]
struct CorruptRead {
    read: u64,
    seed: u64,
}

#[derive(Default, Clone)]
struct File {
    bytes: Vec<u8>,
    durable: Vec<u8>,
    unsynced: Vec<Change>,
}

#[derive(Clone)]
enum Change {
    Write { offset: usize, bytes: Vec<u8> },
    Length(usize),
}

/// A change of directory entries, which becomes durable when one of `dirs` is synced.
#[derive(Clone)]
struct NameChange {
    dirs: BTreeSet<PathBuf>,
    removed: Option<PathBuf>,
    made: Option<(PathBuf, usize)>,
}

struct Handle {
    disk: CrashVfs,
    file: usize,
}

impl Change {
    fn apply(&self, file: &mut Vec<u8>) {
        match self {
            Self::Write { offset, bytes } => {
                let end = offset + bytes.len();
                if file.len() < end {
                    file.resize(end, 0);
                }
                file[*offset..end].copy_from_slice(bytes);
            }
            Self::Length(length) => file.resize(*length, 0),
        }
    }

    /// Returns what is left of this change if it is torn: a write keeps a random prefix.
    fn cut(&self, dice: &mut Dice) -> Self {
        match self {
            Self::Write { offset, bytes } => {
                let to_sector_end = SECTOR_BYTES - offset % SECTOR_BYTES;
                let sectors = (bytes.len().saturating_sub(to_sector_end)).div_ceil(SECTOR_BYTES) as u64 + 1;
                let first_bytes = if dice.one_in(2) { 0 } else { to_sector_end };
                let kept = first_bytes + SECTOR_BYTES * dice.below(sectors) as usize;
                Self::Write { offset: *offset, bytes: bytes[..kept.min(bytes.len())].to_vec() }
            }
            Self::Length(length) => Self::Length(*length),
        }
    }
}

impl NameChange {
    fn apply(&self, names: &mut BTreeMap<PathBuf, usize>) {
        if let Some(removed) = &self.removed {
            names.remove(removed);
        }
        if let Some((path, file)) = &self.made {
            names.insert(path.clone(), *file);
        }
    }
}

impl CrashVfs {
    /// The operation with this number does not happen, and nothing after it does.
    pub fn die_at(&self, operation: u64) {
        self.disk().die_at = Some(operation);
    }

    /// The operation with this number fails with an error; later ones work.
    pub fn fail_at(&self, operation: u64) {
        self.disk().fail_at = Some(operation);
    }

    /// The read with this number returns one wrong bit; the data itself is unchanged.
    pub fn lie_at(&self, read: u64, seed: u64) {
        self.disk().corrupt_read = Some(CorruptRead { read, seed });
    }

    /// The next `count` reads that include this byte fail.
    pub fn fail_reads(&self, path: &Path, offset: u64, count: u64) {
        let mut disk = self.disk();
        let file = disk.names[path];
        disk.bad_byte = Some(BadByte { file, offset, failures_left: count });
    }

    /// How many reads there have been.
    pub fn reads(&self) -> u64 {
        self.disk().reads
    }

    /// How many operations there have been.
    pub fn operations(&self) -> u64 {
        self.disk().operations
    }

    /// How many syncs of files there have been.
    pub fn syncs(&self) -> u64 {
        self.disk().syncs
    }

    /// Returns the disk that the next process finds. This disk is not changed.
    pub fn restart(&self, survival: Survival) -> Self {
        let disk = self.disk();
        let mut dice = Dice(match survival {
            // The machine went on: what was not synced still is not.
            Survival::Kept => return Self(Arc::new(Mutex::new(disk.after_process_crash()))),
            Survival::Lost => 0,
            Survival::TornLast(seed) | Survival::Some(seed) => seed,
        });

        let names_kept = match survival {
            Survival::Lost => 0,
            Survival::Kept | Survival::TornLast(_) => disk.unsynced_names.len(),
            Survival::Some(_) => dice.below(disk.unsynced_names.len() as u64 + 1) as usize,
        };
        let mut names = disk.durable_names.clone();
        for change in &disk.unsynced_names[..names_kept] {
            change.apply(&mut names);
        }

        let files = disk.files.iter().map(|file| file.survive(survival, &mut dice)).collect();
        // A file that comes back has its directory, whatever was done to that in the meantime.
        let mut dirs = disk.dirs.clone();
        dirs.extend(names.keys().flat_map(|name| name.ancestors().skip(1)).map(Path::to_path_buf));
        Self(Arc::new(Mutex::new(Disk { files, dirs, durable_names: names.clone(), names, ..Disk::default() })))
    }

    /// Corrupts a byte, durably.
    pub fn flip(&self, path: &Path, offset: u64) {
        let mut disk = self.disk();
        let file = disk.names[path];
        let File { bytes, durable, .. } = &mut disk.files[file];
        bytes[offset as usize] ^= 0x10;
        if let Some(byte) = durable.get_mut(offset as usize) {
            *byte ^= 0x10;
        }
    }

    /// Removes a file as if the disk had lost it, durably.
    pub fn lose(&self, path: &Path) {
        let mut disk = self.disk();
        disk.names.remove(path);
        disk.durable_names.remove(path);
    }

    pub fn contents(&self, path: &Path) -> Vec<u8> {
        let disk = self.disk();
        disk.files[disk.names[path]].bytes.clone()
    }

    fn disk(&self) -> MutexGuard<'_, Disk> {
        self.0.lock().expect("a test that panics is over")
    }

    /// Counts an operation, and locks the disk for it. Returns an error if the operation must not happen.
    fn begin(&self) -> io::Result<MutexGuard<'_, Disk>> {
        let mut disk = self.disk();
        let number = disk.operations;
        disk.operations += 1;
        if disk.die_at.is_some_and(|die_at| number >= die_at) {
            return Err(io::Error::other("the process is dead"));
        }
        if disk.fail_at == Some(number) {
            return Err(io::Error::from_raw_os_error(libc::EIO));
        }
        Ok(disk)
    }

    /// Locks the disk for a read, which doesn't count as an operation. Returns an error if the process has died.
    fn alive(&self) -> io::Result<MutexGuard<'_, Disk>> {
        let disk = self.disk();
        match disk.die_at.is_some_and(|die_at| disk.operations > die_at) {
            true => Err(io::Error::other("the process is dead")),
            false => Ok(disk),
        }
    }
}

impl File {
    /// Returns this file after a crash: its durable bytes, with the unsynced changes that survive.
    fn survive(&self, survival: Survival, dice: &mut Dice) -> Self {
        let mut bytes = self.durable.clone();
        let last_write = self.unsynced.iter().rposition(|change| matches!(change, Change::Write { .. }));
        for (index, change) in self.unsynced.iter().enumerate() {
            match survival {
                Survival::Lost => {}
                Survival::Kept => change.apply(&mut bytes),
                Survival::TornLast(_) if Some(index) == last_write => change.cut(dice).apply(&mut bytes),
                Survival::TornLast(_) => change.apply(&mut bytes),
                Survival::Some(_) => match dice.below(3) {
                    0 => change.apply(&mut bytes),
                    1 => change.cut(dice).apply(&mut bytes),
                    _ => {}
                },
            }
        }
        Self { durable: bytes.clone(), bytes, unsynced: Vec::new() }
    }

    fn change(&mut self, change: Change) {
        change.apply(&mut self.bytes);
        self.unsynced.push(change);
    }
}

impl Disk {
    /// Returns a copy with the same synced and unsynced data, and without counters and scheduled faults.
    fn after_process_crash(&self) -> Self {
        Self {
            files: self.files.clone(),
            dirs: self.dirs.clone(),
            names: self.names.clone(),
            durable_names: self.durable_names.clone(),
            unsynced_names: self.unsynced_names.clone(),
            ..Self::default()
        }
    }

    /// Removes a name, gives a file a new name, or does both. The change isn't durable yet.
    fn change_name(&mut self, removed: Option<&Path>, made: Option<(&Path, usize)>) {
        let parent = |path: &Path| path.parent().map(Path::to_path_buf).unwrap_or_default();
        let made_path = made.map(|(path, _)| path);
        let dirs = removed.into_iter().chain(made_path).map(parent).collect();
        let change = NameChange {
            dirs,
            removed: removed.map(Path::to_path_buf),
            made: made.map(|(path, file)| (path.to_path_buf(), file)),
        };
        change.apply(&mut self.names);
        self.unsynced_names.push(change);
    }

    fn find(&self, path: &Path) -> io::Result<usize> {
        self.names.get(path).copied().ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

impl Vfs for CrashVfs {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn VfsFile>> {
        if mode != OpenMode::Create {
            let file = self.alive()?.find(path)?;
            return Ok(Box::new(Handle { disk: self.clone(), file }));
        }
        let mut disk = self.begin()?;
        if disk.names.contains_key(path) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let file = disk.files.len();
        disk.files.push(File::default());
        disk.change_name(None, Some((path, file)));
        Ok(Box::new(Handle { disk: self.clone(), file }))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        let disk = self.alive()?;
        let paths = disk.names.keys().chain(&disk.dirs).filter(|path| path.parent() == Some(dir));
        Ok(paths.cloned().collect::<BTreeSet<_>>().into_iter().collect())
    }

    /// Directories are durable at once: losing them is losing everything in them, and no test needs that.
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut disk = self.begin()?;
        disk.dirs.extend(path.ancestors().map(Path::to_path_buf));
        Ok(())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut disk = self.begin()?;
        if disk.dirs.contains(from) {
            return disk.rename_dir(from, to);
        }
        let file = disk.find(from)?;
        disk.change_name(Some(from), Some((to, file)));
        Ok(())
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut disk = self.begin()?;
        let file = disk.find(from)?;
        disk.change_name(None, Some((to, file)));
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let mut disk = self.begin()?;
        disk.find(path)?;
        disk.change_name(Some(path), None);
        Ok(())
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut disk = self.begin()?;
        let inside: Vec<_> = disk.names.keys().filter(|name| name.starts_with(path)).cloned().collect();
        for name in &inside {
            disk.change_name(Some(name), None);
        }
        disk.dirs.retain(|dir| !dir.starts_with(path));
        Ok(())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut disk = self.begin()?;
        let changes = std::mem::take(&mut disk.unsynced_names);
        for change in changes {
            if change.dirs.contains(dir) {
                change.apply(&mut disk.durable_names);
            } else {
                disk.unsynced_names.push(change);
            }
        }
        Ok(())
    }

    fn exists(&self, path: &Path) -> bool {
        let disk = self.disk();
        disk.names.contains_key(path) || disk.dirs.contains(path)
    }

    fn len(&self, path: &Path) -> io::Result<u64> {
        let disk = self.alive()?;
        Ok(disk.files[disk.find(path)?].bytes.len() as u64)
    }

    fn lock(&self, _path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        Ok(Box::new(()))
    }
}

impl Disk {
    /// A directory moves with all that is in it, as one change.
    fn rename_dir(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let moved = |path: &Path| to.join(path.strip_prefix(from).expect("chosen by this prefix"));
        let inside: Vec<_> = self.names.keys().filter(|name| name.starts_with(from)).cloned().collect();
        for name in inside {
            let file = self.names[&name];
            self.change_name(Some(&name), Some((&moved(&name), file)));
            let change = self.unsynced_names.last_mut().expect("just pushed");
            change.dirs = [from, to].into_iter().filter_map(Path::parent).map(Path::to_path_buf).collect();
        }
        let dirs: Vec<_> = self.dirs.iter().filter(|dir| dir.starts_with(from)).cloned().collect();
        for dir in dirs {
            self.dirs.insert(if dir == from { to.to_path_buf() } else { moved(&dir) });
            self.dirs.remove(&dir);
        }
        Ok(())
    }
}

impl VfsFile for Handle {
    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut disk = self.disk.alive()?;
        if let Some(bad) = &mut disk.bad_byte
            && bad.file == self.file
            && bad.failures_left > 0
            && (offset..offset + bytes.len() as u64).contains(&bad.offset)
        {
            bad.failures_left -= 1;
            return Err(io::Error::from_raw_os_error(libc::EIO));
        }
        let file = &disk.files[self.file].bytes;
        let rest = file.get(offset as usize..).unwrap_or_default();
        let count = rest.len().min(bytes.len());
        bytes[..count].copy_from_slice(&rest[..count]);

        let read = disk.reads;
        disk.reads += 1;
        if let Some(corrupt_read) = disk.corrupt_read.take_if(|corrupt_read| corrupt_read.read == read) {
            let used = bytes[..count].iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
            let bit = Dice(corrupt_read.seed).below(used as u64 * 8) as usize;
            if let Some(byte) = bytes.get_mut(bit / 8) {
                *byte ^= 1 << (bit % 8);
            }
        }
        Ok(count)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let change = Change::Write { offset: offset as usize, bytes: bytes.to_vec() };
        let dies_during_write = {
            let disk = self.disk.disk();
            disk.die_at == Some(disk.operations)
        };
        if dies_during_write {
            // The write was under way when the process died: how much of it arrived is for `restart` to say.
            self.disk.disk().files[self.file].change(change.clone());
        }
        let mut disk = self.disk.begin()?;
        disk.files[self.file].change(change);
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut disk = self.disk.disk();
        if disk.fail_at == Some(disk.operations) {
            // As on Linux, the changes stay readable after a failed sync, and no later sync writes them.
            disk.files[self.file].unsynced.clear();
        }
        drop(disk);

        let mut disk = self.disk.begin()?;
        disk.syncs += 1;
        let file = &mut disk.files[self.file];
        for change in std::mem::take(&mut file.unsynced) {
            change.apply(&mut file.durable);
        }
        Ok(())
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        let mut disk = self.disk.begin()?;
        disk.files[self.file].change(Change::Length(bytes as usize));
        Ok(())
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        let mut disk = self.disk.begin()?;
        let file = &mut disk.files[self.file];
        let length = file.bytes.len().max(bytes as usize);
        file.change(Change::Length(length));
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.disk.alive()?.files[self.file].bytes.len() as u64)
    }

    fn is_at(&self, path: &Path) -> io::Result<bool> {
        Ok(self.disk.alive()?.names.get(path) == Some(&self.file))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn survivors(survival: Survival) -> Vec<u8> {
        let disk = CrashVfs::default();
        let path = Path::new("/d/f");
        disk.create_dir_all(Path::new("/d")).unwrap();
        let file = disk.open(path, OpenMode::Create).unwrap();
        disk.sync_dir(Path::new("/d")).unwrap();
        file.write_all_at(&[1; 600], 0).unwrap();
        file.sync_data().unwrap();
        file.write_all_at(&[2; 600], 600).unwrap();
        disk.restart(survival).contents(path)
    }

    #[test]
    fn synced_data_survives_and_the_rest_may() {
        assert_eq!(survivors(Survival::Lost), [1; 600]);
        assert_eq!(survivors(Survival::Kept), [[1; 600], [2; 600]].concat());
        let mut lengths: BTreeSet<usize> = BTreeSet::new();
        for seed in 0..20 {
            lengths.insert(survivors(Survival::TornLast(seed)).len());
            assert!(survivors(Survival::Some(seed)).starts_with(&[1; 600]));
        }
        assert!(lengths.len() > 1, "a write is torn in more than one place: {lengths:?}");
    }

    #[test]
    fn a_name_survives_once_its_directory_is_synced() {
        let disk = CrashVfs::default();
        let old = Path::new("/d/old");
        let new = Path::new("/d/new");
        disk.create_dir_all(Path::new("/d")).unwrap();
        disk.open(old, OpenMode::Create).unwrap();
        assert!(!disk.restart(Survival::Lost).exists(old));
        disk.sync_dir(Path::new("/d")).unwrap();
        disk.rename(old, new).unwrap();
        assert!(disk.restart(Survival::Lost).exists(old));
        assert!(disk.restart(Survival::Kept).exists(new));
    }

    #[test]
    fn no_operation_succeeds_after_a_crash() {
        let disk = CrashVfs::default();
        disk.create_dir_all(Path::new("/d")).unwrap();
        let file = disk.open(Path::new("/d/f"), OpenMode::Create).unwrap();
        disk.die_at(disk.operations());
        assert!(file.sync_data().is_err());
        assert!(file.write_all_at(b"late", 0).is_err());
        assert!(file.read_at(&mut [0], 0).is_err());
    }
}
