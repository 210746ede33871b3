//! The directory into which an old state is converted.
//!
//! A conversion can't be resumed. Each attempt first removes what an earlier attempt has left.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use jangbu_program::failure::{Failure, IoContext as _, Kind};
use jangbu_raft_store::{
    UNFINISHED_RESTORE_FILE,
    restore::{RestoreError, Restoring},
};

use super::{replay::Replay, state::OldState};
use crate::recovery::new_node;

/// The subdirectory for temporary copies of old files.
const SCRATCH: &str = "old-format";

/// A new node's directory, which is marked as unfinished. No other conversion can use it until this value is dropped.
pub(in crate::recovery) struct Workspace {
    pub(super) dir: PathBuf,
    _lock: File,
}

impl Workspace {
    /// Claims a directory that is empty, or that holds an unfinished conversion of the same `source`.
    pub(in crate::recovery) fn claim(dir: &Path, source: &str) -> Result<Workspace, Failure> {
        new_node::claim_directory(dir, source)?;
        let mark = dir.join(UNFINISHED_RESTORE_FILE);
        let lock = File::open(&mark).during(|| mark.display().to_string())?;
        if lock.try_lock().is_err() {
            return Err(Failure::new(Kind::Conflict, format!("another command is writing to {}", dir.display()))
                .advise("wait until it has finished"));
        }

        for name in [SCRATCH, "group-0", "identity"] {
            let path = dir.join(name);
            remove_if_present(&path).during(|| format!("removing {}", path.display()))?;
        }
        Ok(Workspace { dir: dir.to_owned(), _lock: lock })
    }

    /// Returns an empty directory for temporary files, which [`Self::convert`] removes.
    pub(super) fn scratch(&self) -> io::Result<PathBuf> {
        let scratch = self.dir.join(SCRATCH);
        remove_if_present(&scratch)?;
        fs::create_dir(&scratch)?;
        Ok(scratch)
    }

    /// Makes `state` the state of the new node. Blocks on the disk.
    pub(super) async fn convert(&self, state: OldState, node_id: u64) -> Result<(Restoring, Replay), RestoreError> {
        let mut digest_change = 0;
        let random_ids = (rand::random(), rand::random());
        let restoring = Restoring::with_state(&self.dir, node_id, random_ids, |engine| {
            digest_change = state.write_into(engine)?;
            Ok(())
        })
        .await?;
        remove_if_present(&self.dir.join(SCRATCH))?;
        Ok((restoring, Replay::new(state.format, digest_change)))
    }
}

fn remove_if_present(path: &Path) -> io::Result<()> {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
