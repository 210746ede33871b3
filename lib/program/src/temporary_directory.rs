//! Temporary directories that are removed on drop, also when a command is interrupted.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use crate::output;

/// A directory that is removed with its content on drop, unless it was renamed.
pub struct TemporaryDirectory(PathBuf);

/// The number of temporary directories that haven't been dropped yet.
static COUNT: AtomicUsize = AtomicUsize::new(0);

/// Returns whether a directory would be left behind if the process ended now.
pub(crate) fn any_exists() -> bool {
    COUNT.load(Ordering::Relaxed) > 0
}

/// The pause between two attempts to remove a directory.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

const ATTEMPTS_MAX: u32 = 20;

impl TemporaryDirectory {
    /// Takes ownership of a directory that exists.
    pub fn new(directory: PathBuf) -> TemporaryDirectory {
        COUNT.fetch_add(1, Ordering::Relaxed);
        TemporaryDirectory(directory)
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Removes the directory, and repeats that until an attempt finds it absent. Threads of a dropped command may still
    /// create files in it.
    fn remove(&self) {
        let mut last_error = None;
        for _ in 0..ATTEMPTS_MAX {
            match fs::remove_dir_all(&self.0) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return,
                removed => last_error = removed.err(),
            }
            std::thread::sleep(RETRY_INTERVAL);
        }
        if let Some(error) = last_error {
            output::note(format!("failed to remove {}: {error}", self.0.display()));
        }
    }
}

impl Drop for TemporaryDirectory {
    fn drop(&mut self) {
        self.remove();
        COUNT.fetch_sub(1, Ordering::Relaxed);
    }
}
