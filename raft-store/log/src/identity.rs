//! The identity file, which ties a data directory to one node and one cluster, and the lock file, which keeps other
//! processes out of the directory.
//!
//! ```text
//! <data_dir>/lock        locked for as long as the node is running
//! <data_dir>/identity    { magic u32, version u32, node_id u64, incarnation [u8; 16], log_fingerprint u64,
//!                          has_cluster u8, status u8, zero [u8; 6], cluster_id [u8; 16],
//!                          status-specific data, predecessor ids [[u8; 16]], checksum u32 }
//! ```
//!
//! The *incarnation* is a random id that is generated when the directory is initialized. A node whose directory was
//! wiped gets a new incarnation, so the cluster can detect the wipe and refuse to let the node rejoin under its old
//! node id.
//!
//! On its first start, a node creates the log and the state, then writes the identity file, and only then uses the log.
//! This order makes data loss detectable. If the identity file exists, the log and the state must exist too. If the log
//! contains records, the identity file must exist.
//!
//! The identity file also stores the log's *fingerprint*, a value that distinguishes this log from any other. Log
//! recovery rejects files with a different fingerprint, because a log that was copied from another node may be missing
//! entries that this node has acknowledged.
//!
//! Invariants
//! * A directory's node id and incarnation never change. Its cluster changes only in a disaster recovery
//!   (`jangbu recover`), which creates a new cluster that can *supersede* the old cluster.
//! * A directory can never be used in its old cluster again after it has been marked as superseded, or after a disaster
//!   recovery has begun in it.
//! * Two processes never have the same directory open at the same time.
//!
//! Not here: which nodes belong to the cluster (the membership is stored in the Raft log).

mod open_file;
mod side_files;

use std::{
    collections::BTreeMap,
    fmt,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

use bytes::{Buf, BufMut};
pub(crate) use open_file::OpenIdentity;
pub use side_files::SideFile;

use crate::{
    error::StoreError,
    log::has_records,
    vfs::{Vfs, create_dir_durable, read_file},
};

const MAGIC: u32 = u32::from_le_bytes(*b"JBID");
/// The format of the whole directory. It is raised with the format of the log or the state, so that a directory of
/// another format is refused before they are read. A new format needs a migration and a fixture (`tests/fixtures`).
const FORMAT_VERSION: u32 = 11;
/// The oldest format that `jangbu upgrade convert` reads.
pub const CONVERTIBLE_FORMAT_MIN: u32 = 5;
/// The length of the identity file of an active directory without predecessors.
const BYTES_MIN: usize = 68;
/// The number of zeros between the status and the cluster id.
const PADDING_BYTES: usize = 6;

/// The contents of a data directory's identity file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Identity {
    pub node_id: u64,
    /// A random value that was drawn when the directory was initialized.
    pub incarnation: [u8; 16],
    /// The id of the node's cluster, or `None` until the node has joined one.
    pub cluster_id: Option<[u8; 16]>,
}

/// Whether a node may start with a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DirectoryStatus {
    Active,
    /// The directory's cluster was replaced by the cluster `successor` in a recovery. The data can still be read.
    Superseded {
        successor: [u8; 16],
    },
    /// A recovery has begun in this directory and hasn't finished. Any log entries after `last_index` were written by
    /// that recovery, and aren't part of the old cluster's history.
    Recovering {
        last_index: u64,
    },
}

/// Everything that the identity file holds.
#[derive(Debug, Clone)]
struct IdentityFile {
    identity: Identity,
    log_fingerprint: u64,
    status: DirectoryStatus,
    /// The ids of the clusters that recoveries of this directory have superseded, oldest first.
    predecessors: Vec<[u8; 16]>,
}

/// A locked data directory; unlocked when the last clone is dropped.
#[derive(Clone)]
pub struct DataDirectory(Arc<Inner>);

struct Inner {
    dir: PathBuf,
    node_id: u64,
    /// The identity file as it is on disk, or `None` until the directory is initialized.
    file: Mutex<Option<IdentityFile>>,
    open_file: Arc<OpenIdentity>,
    side_files: BTreeMap<SideFile, Vec<u8>>,
    vfs: Arc<dyn Vfs>,
    _lock: Box<dyn Send + Sync>,
}

impl DataDirectory {
    /// Locks the directory, creating it if needed, and reads its identity. Blocks on a disk. Fails if another process
    /// has the directory open, if it belongs to another node, or if it has lost its identity.
    pub fn open(vfs: Arc<dyn Vfs>, dir: &Path, node_id: u64) -> Result<Self, StoreError> {
        create_dir_durable(&*vfs, dir).map_err(|error| StoreError::io("create the data directory", dir, error))?;
        let lock = vfs.lock(&dir.join("lock")).map_err(|error| match error.kind() {
            std::io::ErrorKind::WouldBlock => StoreError::DirectoryInUse { path: dir.to_owned() },
            _ => StoreError::io("lock the data directory", dir, error),
        })?;

        let path = dir.join("identity");
        let file = if vfs.exists(&path) {
            // The process that wrote the file may have crashed before its name was durable.
            vfs.sync_dir(dir).map_err(|error| StoreError::io("sync", dir, error))?;
            Some(read(&*vfs, &path)?)
        } else if has_used_log(&*vfs, dir)? {
            return Err(StoreError::damaged(path, 0, "the file is missing, but this directory contains a node's log"));
        } else {
            None
        };
        if let Some(other) = file.as_ref().map(|file| file.identity.node_id)
            && other != node_id
        {
            let reason = format!(
                "this directory belongs to node {other}, but the configuration specifies node {node_id}. Correct \
                 node_id or data_dir; a node's data can't be used under a different id"
            );
            return Err(refused(&path, reason));
        }

        // A directory without an identity is new, even if another node has left side files in it.
        let side_files = if file.is_some() { side_files::read_all(&*vfs, dir) } else { BTreeMap::new() };
        let open_file = OpenIdentity::open(vfs.clone(), dir.into(), file.as_ref().map(encode));
        let open_file = Arc::new(open_file.map_err(|error| StoreError::io("open", &path, error))?);
        let inner = Inner { dir: dir.into(), node_id, file: Mutex::new(file), open_file, side_files, vfs, _lock: lock };
        Ok(Self(Arc::new(inner)))
    }

    /// Locks the directory of a stopped node, whichever node's it is, and creates nothing. Blocks on a disk.
    pub fn open_existing(vfs: Arc<dyn Vfs>, dir: &Path) -> Result<Self, StoreError> {
        let path = dir.join("identity");
        if !vfs.exists(&path) {
            return Err(refused(dir, "this is not a node's data directory: it has no `identity` file"));
        }
        let node_id = read(&*vfs, &path)?.identity.node_id;
        Self::open(vfs, dir, node_id)
    }

    /// Returns whether log and state were created in this directory before.
    pub fn is_initialized(&self) -> bool {
        self.get().is_some()
    }

    /// Returns the directory's identity. Panics if the directory isn't initialized.
    pub fn identity(&self) -> Identity {
        self.file().identity
    }

    /// Returns the fingerprint of this directory's log, or `None` if the directory isn't initialized.
    pub fn log_fingerprint(&self) -> Option<u64> {
        self.get().map(|file| file.log_fingerprint)
    }

    /// Returns whether a node may start with this directory. One that isn't initialized is active.
    pub fn status(&self) -> DirectoryStatus {
        self.get().map_or(DirectoryStatus::Active, |file| file.status)
    }

    /// Returns the ids of the clusters that recoveries of this directory have superseded, oldest first.
    pub fn predecessors(&self) -> Vec<[u8; 16]> {
        self.file().predecessors
    }

    /// Fails unless a node may start with this directory.
    pub fn check_active(&self) -> Result<(), StoreError> {
        let reason = match self.status() {
            DirectoryStatus::Active => return Ok(()),
            DirectoryStatus::Superseded { successor } => superseded_message(&successor),
            DirectoryStatus::Recovering { .. } => {
                "a recovery was interrupted; run the same `jangbu recover` command again to finish it".to_owned()
            }
        };
        Err(refused(&self.0.dir, reason))
    }

    /// Records that log and state were created: from now on their absence is a loss. Blocks on a disk.
    pub fn initialize(&self, incarnation: [u8; 16], log_fingerprint: u64) -> Result<(), StoreError> {
        assert!(!self.is_initialized(), "a directory is initialized once");
        let identity = Identity { node_id: self.0.node_id, incarnation, cluster_id: None };
        let status = DirectoryStatus::Active;
        self.write(IdentityFile { identity, log_fingerprint, status, predecessors: Vec::new() })
    }

    /// Binds the directory to a cluster. Blocks on a disk. Does nothing if the directory belongs to that cluster
    /// already, and fails if it belongs to another.
    pub fn join(&self, cluster_id: [u8; 16]) -> Result<(), StoreError> {
        let identity = self.identity();
        match identity.cluster_id {
            Some(same) if same == cluster_id => Ok(()),
            Some(other) => Err(refused(
                &self.0.dir,
                format!("this directory belongs to cluster {}, not to {}", Hex(&other), Hex(&cluster_id)),
            )),
            None => {
                let identity = Identity { cluster_id: Some(cluster_id), ..identity };
                self.write(IdentityFile { identity, ..self.file() })
            }
        }
    }

    /// Records that the cluster `successor` has superseded this directory's cluster. Blocks on a disk.
    pub fn mark_superseded(&self, successor: [u8; 16]) -> Result<(), StoreError> {
        self.write(IdentityFile { status: DirectoryStatus::Superseded { successor }, ..self.file() })
    }

    /// Adds clusters to those that this directory's cluster has superseded. Blocks on a disk.
    pub fn add_predecessors(&self, cluster_ids: &[[u8; 16]]) -> Result<(), StoreError> {
        let mut file = self.file();
        file.predecessors.retain(|id| !cluster_ids.contains(id));
        file.predecessors.extend(cluster_ids);
        self.write(file)
    }

    /// Records that a recovery has begun, which keeps the log up to `last_index`. Blocks on a disk.
    pub fn begin_recovery(&self, last_index: u64) -> Result<(), StoreError> {
        self.write(IdentityFile { status: DirectoryStatus::Recovering { last_index }, ..self.file() })
    }

    /// Atomically moves the directory to a new cluster, and lets a node start with it again. Blocks on a disk.
    pub fn finish_recovery(&self, cluster_id: [u8; 16], predecessors: Vec<[u8; 16]>) -> Result<(), StoreError> {
        assert!(matches!(self.status(), DirectoryStatus::Recovering { .. }), "the recovery has begun");
        let identity = Identity { cluster_id: Some(cluster_id), ..self.identity() };
        self.write(IdentityFile { identity, status: DirectoryStatus::Active, predecessors, ..self.file() })
    }

    /// Returns whether the identity was deleted or replaced, or its volume was unmounted. Blocks on a disk.
    pub fn is_lost(&self) -> bool {
        self.0.open_file.is_lost()
    }

    /// Returns the open identity file, which doesn't keep the directory locked.
    pub(crate) fn open_file(&self) -> Arc<OpenIdentity> {
        self.0.open_file.clone()
    }

    /// Returns whether a clone of this value also keeps the directory locked.
    pub fn has_clones(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    fn get(&self) -> Option<IdentityFile> {
        self.0.file.lock().expect("only copies are made under this lock").clone()
    }

    fn file(&self) -> IdentityFile {
        self.get().expect("a store initializes its directory before it returns it")
    }

    fn write(&self, file: IdentityFile) -> Result<(), StoreError> {
        let path = self.0.dir.join("identity");
        self.0.open_file.write(encode(&file)).map_err(|error| StoreError::io("write", path, error))?;
        *self.0.file.lock().expect("only copies are made under this lock") = Some(file);
        Ok(())
    }
}

/// Returns the reason why a node of a superseded cluster doesn't run, and what the operator should do.
pub fn superseded_message(successor: &[u8; 16]) -> String {
    format!(
        "this node's cluster was superseded by cluster {} in a recovery, so the node has stopped permanently. Its data \
         directory may hold payments that the new cluster is missing: see docs/operating/rebooking.md before you \
         destroy it",
        Hex(successor)
    )
}

/// Returns whether the log of any group in the data directory has records.
fn has_used_log(vfs: &dyn Vfs, dir: &Path) -> Result<bool, StoreError> {
    for path in vfs.list(dir).map_err(|error| StoreError::io("list", dir, error))? {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        if let Some(digits) = name.strip_prefix("group-")
            && let Ok(group) = digits.parse::<u32>()
            && has_records(vfs, &path.join("log"), group)?
        {
            return Ok(true);
        }
    }
    Ok(false)
}

fn refused(path: &Path, reason: impl Into<String>) -> StoreError {
    StoreError::Refused { path: path.into(), reason: reason.into() }
}

fn encode(file: &IdentityFile) -> Vec<u8> {
    let IdentityFile { identity, log_fingerprint, status, predecessors } = file;
    let (status_code, status_data) = match status {
        DirectoryStatus::Active => (0, Vec::new()),
        DirectoryStatus::Superseded { successor } => (1, successor.to_vec()),
        DirectoryStatus::Recovering { last_index } => (2, last_index.to_le_bytes().to_vec()),
    };

    let mut bytes = Vec::with_capacity(BYTES_MIN);
    bytes.put_u32_le(MAGIC);
    bytes.put_u32_le(FORMAT_VERSION);
    bytes.put_u64_le(identity.node_id);
    bytes.put_slice(&identity.incarnation);
    bytes.put_u64_le(*log_fingerprint);
    bytes.put_u8(identity.cluster_id.is_some() as u8);
    bytes.put_u8(status_code);
    bytes.put_bytes(0, PADDING_BYTES);
    bytes.put_slice(&identity.cluster_id.unwrap_or_default());
    bytes.put_slice(&status_data);
    bytes.put_slice(predecessors.as_flattened());
    bytes.put_u32_le(crc32c::crc32c(&bytes));
    bytes
}

/// Reads an identity file. A wrong checksum, length or magic number is damage, and a file of another format is refused.
fn read(vfs: &dyn Vfs, path: &Path) -> Result<IdentityFile, StoreError> {
    let bytes = read_file(vfs, path).map_err(|error| StoreError::io("read", path, error))?;
    let damaged = |reason| Err(StoreError::damaged(path, 0, reason));
    let Some((contents, checksum)) = bytes.split_last_chunk() else { return damaged("the file is too short") };
    if crc32c::crc32c(contents) != u32::from_le_bytes(*checksum) {
        return damaged("the checksum does not match");
    }

    let mut rest = contents;
    if rest.len() < 2 * size_of::<u32>() || rest.get_u32_le() != MAGIC {
        return damaged("this is not an identity file");
    }
    let version = rest.get_u32_le();
    if version != FORMAT_VERSION {
        return Err(refused(path, other_format_message(path.parent().unwrap_or(path), version)));
    }

    if bytes.len() < BYTES_MIN {
        return damaged("the file is too short");
    }
    match decode(rest) {
        Some(file) => Ok(file),
        None => damaged("the status is unknown, or the length is wrong"),
    }
}

/// Returns the reason why a directory of another format is refused, and what the operator should do.
fn other_format_message(dir: &Path, version: u32) -> String {
    let advice = if (CONVERTIBLE_FORMAT_MIN..FORMAT_VERSION).contains(&version) {
        format!(
            "Convert it as described in docs/operating/upgrade.md: jangbu upgrade convert {} --into NEW_DIR --node-id \
             NEW_ID --peer-address HOST:PORT --client-address HOST:PORT",
            dir.display()
        )
    } else {
        "Run the binary that wrote it, and don't change or remove the directory".to_owned()
    };
    format!("this data directory has format {version}, but this binary reads only format {FORMAT_VERSION}. {advice}")
}

/// Decodes the fields between the version and the checksum.
fn decode(mut rest: &[u8]) -> Option<IdentityFile> {
    let node_id = rest.get_u64_le();
    let incarnation = take_id(&mut rest)?;
    let log_fingerprint = rest.try_get_u64_le().ok()?;
    let has_cluster = rest.get_u8() == 1;
    let status_code = rest.get_u8();
    rest.advance(PADDING_BYTES);
    let cluster_id = take_id(&mut rest)?;
    let identity = Identity { node_id, incarnation, cluster_id: has_cluster.then_some(cluster_id) };

    let status = match status_code {
        0 => DirectoryStatus::Active,
        1 => DirectoryStatus::Superseded { successor: take_id(&mut rest)? },
        2 => DirectoryStatus::Recovering { last_index: rest.try_get_u64_le().ok()? },
        _ => return None,
    };
    let (predecessors, []) = rest.as_chunks() else { return None };
    Some(IdentityFile { identity, log_fingerprint, status, predecessors: predecessors.to_vec() })
}

fn take_id(bytes: &mut &[u8]) -> Option<[u8; 16]> {
    let mut id = [0; 16];
    bytes.try_copy_to_slice(&mut id).ok()?;
    Some(id)
}

struct Hex<'a>(&'a [u8]);

impl fmt::Display for Hex<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vfs::{OpenMode, StdVfs, replace_file};

    fn open(dir: &Path, node_id: u64) -> Result<DataDirectory, StoreError> {
        DataDirectory::open(Arc::new(StdVfs), dir, node_id)
    }

    #[test]
    fn a_directory_keeps_its_identity() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node");
        let directory = open(&path, 7).unwrap();
        assert!(!directory.is_initialized());
        directory.initialize([1; 16], 5).unwrap();
        directory.join([2; 16]).unwrap();
        directory.join([2; 16]).unwrap();
        assert!(directory.join([3; 16]).unwrap_err().to_string().contains("belongs to cluster 02020202"));
        drop(directory);
        let identity = open(&path, 7).unwrap().identity();
        assert_eq!(identity, Identity { node_id: 7, incarnation: [1; 16], cluster_id: Some([2; 16]) });
    }

    #[test]
    fn a_superseded_directory_is_inactive_until_a_recovery_has_finished() {
        let dir = tempfile::tempdir().unwrap();
        let reopen = || open(dir.path(), 7).unwrap();
        reopen().initialize([1; 16], 5).unwrap();
        reopen().join([2; 16]).unwrap();

        reopen().mark_superseded([3; 16]).unwrap();
        assert!(reopen().check_active().unwrap_err().to_string().contains("superseded by cluster 03030303"));
        reopen().begin_recovery(40).unwrap();
        assert_eq!(reopen().status(), DirectoryStatus::Recovering { last_index: 40 });
        assert!(reopen().check_active().is_err());

        reopen().finish_recovery([4; 16], vec![[2; 16]]).unwrap();
        let recovered = reopen();
        recovered.check_active().unwrap();
        assert_eq!((recovered.identity().cluster_id, recovered.predecessors()), (Some([4; 16]), vec![[2; 16]]));
    }

    #[test]
    fn a_directory_is_refused_under_another_id_and_while_in_use() {
        let dir = tempfile::tempdir().unwrap();
        let directory = open(dir.path(), 7).unwrap();
        directory.initialize([1; 16], 5).unwrap();
        assert!(open(dir.path(), 7).err().unwrap().to_string().contains("another process"));
        drop(directory);
        assert!(open(dir.path(), 8).err().unwrap().to_string().contains("belongs to node 7"));
    }

    #[test]
    fn a_directory_of_another_format_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let identity = Identity { node_id: 7, incarnation: [1; 16], cluster_id: None };
        let status = DirectoryStatus::Active;
        let mut bytes = encode(&IdentityFile { identity, log_fingerprint: 5, status, predecessors: Vec::new() });
        bytes[4] = 1;
        // Earlier formats were shorter.
        bytes.truncate(BYTES_MIN - 12);
        bytes.put_u32_le(crc32c::crc32c(&bytes));
        replace_file(&StdVfs, &dir.path().join("identity"), &bytes).unwrap();
        let error = open(dir.path(), 7).err().unwrap().to_string();
        assert!(error.contains("has format 1, but this binary reads only"), "{error}");
        assert!(error.contains("Run the binary that wrote it"), "{error}");
    }

    #[test]
    fn any_flipped_bit_is_noticed() {
        let dir = tempfile::tempdir().unwrap();
        open(dir.path(), 7).unwrap().initialize([1; 16], 5).unwrap();
        let file = StdVfs.open(&dir.path().join("identity"), OpenMode::Write).unwrap();
        let mut bytes = [0; BYTES_MIN];
        assert_eq!(file.read_at(&mut bytes, 0).unwrap(), BYTES_MIN);
        for bit in 0..BYTES_MIN * 8 {
            let mut flipped = bytes;
            flipped[bit / 8] ^= 1 << (bit % 8);
            file.write_all_at(&flipped, 0).unwrap();
            assert!(matches!(open(dir.path(), 7), Err(StoreError::Damaged { .. })), "bit {bit}");
        }
    }
}
