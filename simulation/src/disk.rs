//! An in-memory disk for each host: loses unsynced writes in a crash, tears partial ones, and fails when the plan says
//! so.
//!
//! It implements the product's own disk interface (`jangbu_raft_store::vfs`), so the code under test runs unchanged.
//! Turmoil has a simulated file system as well; this one exists because a fault must affect one host at a planned time,
//! and because the durable part of a crashed host's log must be readable from outside.
//!
//! Invariants
//! * What `sync_data` covered survives every crash. What it did not may survive whole, in part, or not at all.
//! * A name survives once its directory was synced; before that it may be lost.
//! * A handle of an ended process changes nothing any more: destructors run in a crash too.
//! * After a failed sync the unsynced writes stay visible and never become durable, as on Linux.
//! * A trap crashes the process at exactly the step that springs it: nothing that follows reaches the disk.
//!
//! Not here: how long a disk takes (`environment::SimBlocking`), and RocksDB, which has files of its own.

mod changes;
mod damage;
mod inner;
mod log_tail;
mod mount;
mod tears;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard},
};

use changes::{File, NameChange};
use damage::BadRange;
pub use damage::{ReadFault, SavedFile};
use jangbu_raft_store::vfs::Vfs;
pub use log_tail::LogTail;
use mount::{ANY_INCARNATION, Mount};
pub use tears::{LogTrap, Moment};

use crate::{
    plan::{RoomFor, Step, Survival},
    random::Rng,
};

/// The disk of one host. Clones are the same disk.
#[derive(Clone)]
pub struct SimDisk(Arc<Mutex<Inner>>);

/// The state of a disk. Directories, names and contents each exist twice: as a process sees them, and as they are
/// durable.
struct Inner {
    /// All files that were ever created. An index in this list serves as an inode number.
    files: Vec<File>,
    dirs: BTreeSet<PathBuf>,
    durable_dirs: BTreeSet<PathBuf>,
    /// The index in `files` that each path refers to.
    names: BTreeMap<PathBuf, usize>,
    durable_names: BTreeMap<PathBuf, usize>,
    unsynced_names: Vec<NameChange>,
    locks: BTreeSet<PathBuf>,
    /// The incarnation that last locked the data directory.
    last_locker: Option<u64>,
    /// Whether a process has locked the data directory again, until that was reported.
    reopened: bool,
    /// The number of the current process. It rises with each crash, which invalidates all mounts and handles.
    incarnation: u64,
    rng: Rng,
    faults: DiskFaults,
    bad_ranges: Vec<BadRange>,
    /// The free space of a low disk. It is not among `faults`, because the node stays healthy.
    low_space: Option<RoomFor>,
    stats: DiskStats,
    trap: Option<Trap>,
    /// The step at which the power failed, until it was reported.
    sprung: Option<Step>,
    log_trap: Option<LogTrap>,
    /// Whether the log's trap has sprung, until that was reported.
    log_trap_sprung: bool,
}

/// The durable directories and files of a disk at one moment.
pub struct SavedDisk {
    dirs: BTreeSet<PathBuf>,
    files: BTreeMap<PathBuf, Vec<u8>>,
}

/// A planned power failure at one operation of the disk.
#[derive(Debug, Clone)]
struct Trap {
    step: Step,
    survival: Survival,
}

/// The current faults of a disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskFaults {
    /// Writes that need space fail.
    pub full: bool,
    /// Syncs fail.
    pub sync_fails: bool,
    pub failing_reads: Option<ReadFault>,
    /// These reads silently return one wrong bit.
    pub wrong_reads: Option<ReadFault>,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct DiskStats {
    pub syncs: u64,
    pub writes: u64,
    pub bytes_written: u64,
    /// Operations that failed because of a fault.
    pub failures: u64,
    /// Unsynced writes that a crash tore or lost.
    pub writes_lost: u64,
    /// Torn writes that end with random bytes.
    pub garbage: u64,
    /// Reads that returned a bit that was wrong.
    pub flips: u64,
    /// How often another state directory came into use.
    pub state_switches: u64,
    /// How often an existing log segment was opened for writing.
    pub segments_opened: u64,
}

impl DiskStats {
    /// Returns how many operations a passing fault has failed or falsified.
    pub fn disturbances(&self) -> u64 {
        self.failures + self.flips
    }
}

impl SimDisk {
    pub fn new(rng: Rng) -> Self {
        let root = BTreeSet::from([PathBuf::from("/")]);
        Self(Arc::new(Mutex::new(Inner {
            files: Vec::new(),
            dirs: root.clone(),
            durable_dirs: root,
            names: BTreeMap::new(),
            durable_names: BTreeMap::new(),
            unsynced_names: Vec::new(),
            locks: BTreeSet::new(),
            last_locker: None,
            reopened: false,
            incarnation: 0,
            rng,
            faults: DiskFaults::default(),
            bad_ranges: Vec::new(),
            low_space: None,
            stats: DiskStats::default(),
            trap: None,
            sprung: None,
            log_trap: None,
            log_trap_sprung: false,
        })))
    }

    /// Returns the disk for a process that starts now. The mount fails after the next crash.
    pub fn mount(&self) -> Arc<dyn Vfs> {
        Arc::new(Mount::new(self, self.lock().incarnation))
    }

    /// Returns a mount that survives crashes, for code that outlives all processes, such as the in-memory state
    /// engines.
    pub fn mount_across_crashes(&self) -> Arc<dyn Vfs> {
        Arc::new(Mount::new(self, ANY_INCARNATION))
    }

    /// Returns a new disk with the files of one directory and of its parent, as a power failure would leave them now.
    /// The parent of the log's directory has the anchor.
    pub fn durable_image(&self, dir: &Path) -> SimDisk {
        let inner = self.lock();
        let image = SimDisk::new(Rng::new(0, "image"));
        let mut copy = image.lock();
        copy.dirs = inner.durable_dirs.clone();
        for (path, file) in &inner.durable_names {
            if path.parent() == Some(dir) || path.parent() == dir.parent() {
                let copied_file = copy.files.len();
                copy.files.push(File { bytes: inner.files[*file].durable.clone(), ..File::default() });
                copy.names.insert(path.clone(), copied_file);
            }
        }
        drop(copy);
        image
    }

    /// Ends the process that used the disk; the next one finds what survived.
    pub fn crash(&self, survival: Survival) {
        self.lock().crash(survival);
    }

    /// Lets the power fail at this step.
    pub fn set_trap(&self, step: Step, survival: Survival) {
        self.lock().trap = Some(Trap { step, survival });
    }

    /// Takes the step at which the power failed since the last call.
    pub fn take_sprung_step(&self) -> Option<Step> {
        self.lock().sprung.take()
    }

    /// Returns whether a process has reopened its data directory since the last call.
    pub fn take_reopened(&self) -> bool {
        std::mem::take(&mut self.lock().reopened)
    }

    pub fn remove_trap(&self) {
        self.lock().trap = None;
    }

    /// Replaces the disk by an empty one.
    pub fn wipe(&self) {
        let mut inner = self.lock();
        let root = BTreeSet::from([PathBuf::from("/")]);
        inner.files.clear();
        inner.bad_ranges.clear();
        inner.dirs = root.clone();
        inner.durable_dirs = root;
        inner.names.clear();
        inner.durable_names.clear();
        inner.unsynced_names.clear();
        inner.locks.clear();
        inner.incarnation += 1;
    }

    /// Returns a snapshot of the whole disk: what a power failure would leave now.
    pub fn save(&self) -> SavedDisk {
        let inner = self.lock();
        let mut files = BTreeMap::new();
        for (path, file) in &inner.durable_names {
            let has_durable_dir = path.parent().is_some_and(|dir| inner.durable_dirs.contains(dir));
            if has_durable_dir {
                files.insert(path.clone(), inner.files[*file].durable.clone());
            }
        }
        SavedDisk { dirs: inner.durable_dirs.clone(), files }
    }

    /// Replaces the disk by an earlier snapshot of it.
    pub fn restore(&self, saved: SavedDisk) {
        self.wipe();
        let mut inner = self.lock();
        inner.dirs = saved.dirs.clone();
        inner.durable_dirs = saved.dirs;
        for (path, bytes) in saved.files {
            let file = inner.files.len();
            inner.files.push(File { durable: bytes.clone(), bytes, unsynced: Vec::new() });
            inner.names.insert(path.clone(), file);
            inner.durable_names.insert(path, file);
        }
    }

    pub fn set_faults(&self, faults: DiskFaults) {
        self.lock().faults = faults;
    }

    /// Lets the disk report little free space, or plenty again with `None`.
    pub fn set_low_space(&self, room_for: Option<RoomFor>) {
        self.lock().low_space = room_for;
    }

    pub fn faults(&self) -> DiskFaults {
        self.lock().faults
    }

    pub fn stats(&self) -> DiskStats {
        self.lock().stats
    }

    /// Removes a file or a directory, if it exists, regardless of the disk's faults.
    pub fn remove_durably(&self, path: &Path) {
        let inner = &mut *self.lock();
        for names in [&mut inner.names, &mut inner.durable_names] {
            names.retain(|name, _| !name.starts_with(path));
        }
        for dirs in [&mut inner.dirs, &mut inner.durable_dirs] {
            dirs.retain(|dir| !dir.starts_with(path));
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().expect("the lock is not poisoned")
    }
}
