//! The operations of a simulated disk, with its directories, faults, traps and crashes.

use std::{
    io,
    path::{Path, PathBuf},
};

use super::{
    Inner, Survival, Trap,
    changes::{Change, File, NameChange},
};
use crate::plan::{Act, Place};

/// The parts of a data directory, by the prefixes of their names. A prefix also matches the temporary file that will
/// replace a file.
const PLACES: &[(&str, Place)] = &[
    ("log", Place::Log),
    ("snapshots", Place::Snapshots),
    ("incoming", Place::Incoming),
    ("repair", Place::Incoming),
    ("replacement", Place::Incoming),
    ("identity", Place::Identity),
    ("CURRENT", Place::Current),
    ("state-", Place::State),
];

/// Returns the part of a data directory that a path belongs to. The innermost known name decides.
pub(super) fn place_of(path: &Path) -> Option<Place> {
    for component in path.components().rev() {
        let name = component.as_os_str().to_string_lossy();
        // This file isn't part of the log, and is replaced so often that it would spring the log's traps.
        if name.starts_with("log-positions") {
            return None;
        }
        for &(prefix, place) in PLACES {
            if name.starts_with(prefix) {
                return Some(place);
            }
        }
    }
    None
}

impl Inner {
    /// Ends the current process. Unless all unsynced changes are to survive, the power fails too.
    pub(super) fn crash(&mut self, survival: Survival) {
        if survival != Survival::All {
            self.lose_unsynced_names(survival);
            for file in &mut self.files {
                file.lose_power(survival, &mut self.rng, &mut self.stats);
            }
        }
        self.incarnation += 1;
        self.locks.clear();
    }

    /// Resets the directories to what a power failure leaves. Changes of names reach the disk in order, so those that
    /// survive are the oldest.
    fn lose_unsynced_names(&mut self, survival: Survival) {
        let unsynced = std::mem::take(&mut self.unsynced_names);
        if survival == Survival::Some {
            let kept_count = self.rng.range(0, unsynced.len() as u64) as usize;
            for change in &unsynced[..kept_count] {
                change.apply(&mut self.durable_names);
            }
        }

        // A file is lost with its directory.
        self.dirs = self.durable_dirs.clone();
        self.durable_names.retain(|path, _| path.parent().is_some_and(|dir| self.dirs.contains(dir)));
        self.names = self.durable_names.clone();
    }

    /// Executes an operation. If the trap waits for this operation, the power fails just before or just after it.
    pub(super) fn step<T>(
        &mut self,
        act: Act,
        place: Option<Place>,
        operation: impl FnOnce(&mut Self) -> io::Result<T>,
    ) -> io::Result<T> {
        let Some(Trap { step, survival }) = self.take_trap_if_due(act, place) else {
            return operation(self);
        };
        if !step.before {
            // The operation takes effect, but the process never sees its result.
            let _ = operation(self);
        }
        self.crash(survival);
        self.sprung = Some(step);
        Err(process_crashed())
    }

    /// Counts an operation, and takes the trap if this is the operation that the trap waits for.
    fn take_trap_if_due(&mut self, act: Act, place: Option<Place>) -> Option<Trap> {
        let step = &mut self.trap.as_mut()?.step;
        if step.act != act || place != Some(step.place) {
            return None;
        }
        if step.skip > 0 {
            step.skip -= 1;
            return None;
        }
        self.trap.take()
    }

    /// Counts a failure that a fault causes, and returns its error.
    pub(super) fn injected_error(&mut self, text: &str) -> io::Error {
        self.stats.failures += 1;
        io::Error::other(format!("{text}, on purpose"))
    }

    /// Counts a failure of a full disk, and returns its error.
    pub(super) fn disk_full_error(&mut self) -> io::Error {
        self.stats.failures += 1;
        io::Error::new(io::ErrorKind::StorageFull, "no space left on device, on purpose")
    }

    /// Returns the index of the file at `path`.
    pub(super) fn file(&self, path: &Path) -> io::Result<usize> {
        self.names.get(path).copied().ok_or_else(|| not_found(path))
    }

    /// Creates an empty file, and returns its index.
    pub(super) fn create(&mut self, path: &Path) -> io::Result<usize> {
        self.check_parent_exists(path)?;
        if self.names.contains_key(path) {
            let text = format!("{} is there already", path.display());
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, text));
        }
        if self.faults.full {
            return Err(self.disk_full_error());
        }
        self.files.push(File::default());
        let file = self.files.len() - 1;
        self.change_name(NameChange::link(path, file));
        Ok(file)
    }

    /// Makes a change of names visible. The change becomes durable when its directory is synced.
    pub(super) fn change_name(&mut self, change: NameChange) {
        change.apply(&mut self.names);
        self.unsynced_names.push(change);
    }

    /// Makes a change of contents visible. The change becomes durable when its file is synced.
    pub(super) fn change(&mut self, file: usize, change: Change) {
        let file = &mut self.files[file];
        change.apply(&mut file.bytes);
        file.unsynced.push(change);
    }

    pub(super) fn check_parent_exists(&self, path: &Path) -> io::Result<()> {
        match path.parent() {
            Some(dir) if self.dirs.contains(dir) => Ok(()),
            _ => Err(not_found(path)),
        }
    }

    /// Makes the names and the subdirectories of a directory durable.
    pub(super) fn sync_dir(&mut self, dir: &Path) -> io::Result<()> {
        if !self.dirs.contains(dir) {
            return Err(not_found(dir));
        }
        if self.faults.sync_fails {
            return Err(self.injected_error("syncing a directory failed"));
        }

        for change in std::mem::take(&mut self.unsynced_names) {
            if change.touches(dir) {
                change.apply(&mut self.durable_names);
            } else {
                self.unsynced_names.push(change);
            }
        }

        let subdirs = self.dirs.iter().filter(|path| path.parent() == Some(dir));
        self.durable_dirs.retain(|path| path.parent() != Some(dir));
        self.durable_dirs.extend(subdirs.cloned());
        Ok(())
    }

    /// Renames a directory. That is durable at once, because a journaling file system orders it before what follows.
    pub(super) fn rename_dir(&mut self, from: &Path, to: &Path) {
        // The removal of an earlier directory of that name becomes durable first.
        self.durable_names.retain(|path, _| !path.starts_with(to));
        self.unsynced_names.retain(|change| !change.touches(to));

        for dirs in [&mut self.dirs, &mut self.durable_dirs] {
            *dirs = dirs.iter().map(|path| moved(path, from, to)).collect();
        }
        for names in [&mut self.names, &mut self.durable_names] {
            *names = names.iter().map(|(path, file)| (moved(path, from, to), *file)).collect();
        }
        for change in &mut self.unsynced_names {
            if let Some(removed) = &mut change.removed {
                *removed = moved(removed, from, to);
            }
            if let Some(added) = &mut change.added {
                added.path = moved(&added.path, from, to);
            }
        }
    }
}

/// Returns what `path` becomes when the directory `from` is renamed to `to`.
fn moved(path: &Path, from: &Path, to: &Path) -> PathBuf {
    match path.strip_prefix(from) {
        Ok(rest) if rest.as_os_str().is_empty() => to.to_owned(),
        Ok(rest) => to.join(rest),
        Err(_) => path.to_owned(),
    }
}

pub(super) fn not_found(path: &Path) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("{} is not there", path.display()))
}

pub(super) fn process_crashed() -> io::Error {
    io::Error::other("the process that had this open is gone")
}
