//! *Side files*: small files beside the identity, for facts that only this node needs.
//!
//! ```text
//! <data_dir>/<name>    { contents, checksum u32 }
//! ```
//!
//! A binary ignores the side files that it doesn't know, so a new one needs no new directory format.
//!
//! Invariants
//! * A node can run without any side file. A file that is damaged or unreadable counts as missing.

use std::{collections::BTreeMap, path::Path};

use super::DataDirectory;
use crate::{
    error::StoreError,
    vfs::{Vfs, read_file, replace_file},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SideFile {
    /// The log positions that the other members have reported (`node/src/peers/log_positions.rs`).
    LogPositions,
    /// The `cluster.v1.PendingRecovery` of which this node is the survivor (`raft-store/src/recover.rs`).
    PendingRecovery,
    /// The id of the cluster and the incarnation, if this node has learned of its removal from that cluster.
    Removed,
}

impl SideFile {
    const ALL: [SideFile; 3] = [SideFile::LogPositions, SideFile::PendingRecovery, SideFile::Removed];

    fn name(self) -> &'static str {
        match self {
            SideFile::LogPositions => "log-positions",
            SideFile::PendingRecovery => "pending-recovery",
            SideFile::Removed => "removed",
        }
    }
}

/// Returns the contents of the intact side files in `dir`. Blocks on a disk.
pub(super) fn read_all(vfs: &dyn Vfs, dir: &Path) -> BTreeMap<SideFile, Vec<u8>> {
    let mut files = BTreeMap::new();
    for file in SideFile::ALL {
        let path = dir.join(file.name());
        if !vfs.exists(&path) {
            continue;
        }
        let bytes = read_file(vfs, &path).unwrap_or_default();
        match bytes.split_last_chunk() {
            Some((contents, checksum)) if checksum_of(file, contents) == *checksum => {
                files.insert(file, contents.to_vec());
            }
            _ => tracing::warn!(path = %path.display(), "ignoring a damaged file; check the disk"),
        }
    }
    files
}

/// Returns a checksum that includes the file's name, so that four zeros aren't a valid file.
fn checksum_of(file: SideFile, contents: &[u8]) -> [u8; 4] {
    crc32c::crc32c_append(crc32c::crc32c(file.name().as_bytes()), contents).to_le_bytes()
}

impl DataDirectory {
    /// Returns the contents that a side file had when the directory was opened, or `None` if it was missing.
    pub fn side_file(&self, file: SideFile) -> Option<&[u8]> {
        self.0.side_files.get(&file).map(Vec::as_slice)
    }

    /// Returns whether the node had recorded its removal from its cluster when the directory was opened.
    pub fn was_removed(&self) -> bool {
        self.side_file(SideFile::Removed).is_some_and(|contents| contents == self.removal_record())
    }

    /// Records that the node was removed from its cluster. Blocks on a disk.
    pub fn mark_removed(&self) -> Result<(), StoreError> {
        self.write_side_file(SideFile::Removed, &self.removal_record())
    }

    /// Returns the contents of [`SideFile::Removed`]. They don't match after a recovery, or in a new directory.
    fn removal_record(&self) -> Vec<u8> {
        let identity = self.identity();
        [identity.cluster_id.unwrap_or_default(), identity.incarnation].concat()
    }

    /// Atomically and durably replaces a side file. Blocks on a disk.
    pub fn write_side_file(&self, file: SideFile, contents: &[u8]) -> Result<(), StoreError> {
        let path = self.0.dir.join(file.name());
        // If the volume was unmounted or the directory was replaced, the file would end up in the wrong directory.
        if self.is_lost() {
            return Err(StoreError::io("write", path, std::io::ErrorKind::NotFound.into()));
        }
        let bytes = [contents, &checksum_of(file, contents)].concat();
        replace_file(&*self.0.vfs, &path, &bytes).map_err(|error| StoreError::io("write", path, error))
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, sync::Arc};

    use super::*;
    use crate::vfs::StdVfs;

    #[test]
    fn a_damaged_side_file_counts_as_missing() {
        let dir = tempfile::tempdir().unwrap();
        let open = || DataDirectory::open(Arc::new(StdVfs), dir.path(), 7).unwrap();
        open().initialize([1; 16], 5).unwrap();
        open().write_side_file(SideFile::Removed, b"abc").unwrap();
        assert_eq!(open().side_file(SideFile::Removed), Some(&b"abc"[..]));

        let path = dir.path().join("removed");
        let mut flipped = fs::read(&path).unwrap();
        flipped[0] ^= 1;
        for damaged in [flipped, vec![0; 4], Vec::new()] {
            fs::write(&path, damaged).unwrap();
            assert_eq!(open().side_file(SideFile::Removed), None);
        }
    }
}
