//! Reads the data directory of a stopped node of an old format: its identity, its state and its unflushed log entries.
//!
//! The node's own code verifies the log, and so tells a torn write from damage. Before format 10, that code is given a
//! temporary copy of the log with the current file names and headers.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use jangbu_raft_store::{
    ChecksumKey, Entry, StoreError, UNFINISHED_RESTORE_FILE,
    engine::rocks::RocksEngines,
    group_directory::GroupDirectory,
    log::{
        Inspection, RecoveryRules, inspect_part,
        record::{self, HEADER_BYTES, Header, SegmentHeader},
    },
    recover::History,
    restore::{RestoreError, Restoring},
    vfs::StdVfs,
};

use super::{
    FORMATS, OldFormat,
    replay::{Replay, unreadable_entry},
    state::OldState,
    workspace::Workspace,
};

/// A node of these formats has one Raft group.
const GROUP: u32 = 0;

/// The version in the header of a log segment, before format 10 and from format 10 on.
const OLD_LOG_VERSION: u32 = 2;
const LOG_VERSION: u32 = 3;

/// The size of a slot of the anchor in format 9, without its checksum. Each slot has a page of its own.
const ANCHOR_SLOT_BYTES: usize = 44;
const ANCHOR_PAGE_BYTES: usize = 4 << 10;

/// The directory of a stopped node. It stays locked, so that no node can start with it, until this value is dropped.
pub(in crate::recovery) struct OldDirectory {
    pub(in crate::recovery) path: PathBuf,
    pub(in crate::recovery) format: OldFormat,
    pub(in crate::recovery) node_id: u64,
    pub(in crate::recovery) cluster_id: [u8; 16],
    group: GroupDirectory,
    _lock: File,
}

/// What a node has stored of its cluster's history.
pub(in crate::recovery) struct Replica {
    pub(in crate::recovery) history: History,
    /// The log entries after the flushed state, whether or not the node knew that they were committed.
    pub(in crate::recovery) entries: Vec<Entry>,
    state: OldState,
}

/// Returns whether `dir` is the data directory of a node of an old format.
pub(in crate::recovery) fn is_old_directory(dir: &Path) -> bool {
    let identity = fs::read(dir.join("identity")).unwrap_or_default();
    format_number(&identity).is_some_and(|number| number <= *FORMATS.end())
}

impl OldDirectory {
    /// Locks a directory, and reads its identity. Refuses a directory with which its own version wouldn't start.
    pub(in crate::recovery) fn open(path: &Path) -> Result<OldDirectory, StoreError> {
        let refuse = |reason: &str| StoreError::Refused { path: path.to_owned(), reason: reason.to_owned() };
        let lock_path = path.join("lock");
        let lock = File::open(&lock_path).map_err(|error| StoreError::io("open", &lock_path, error))?;
        lock.try_lock().map_err(|_| StoreError::DirectoryInUse { path: path.to_owned() })?;

        let identity_path = path.join("identity");
        let identity = fs::read(&identity_path).map_err(|error| StoreError::io("read", &identity_path, error))?;
        let damaged = || StoreError::damaged(&identity_path, 0, "the checksum does not match");
        let number = format_number(&identity).ok_or_else(damaged)?;
        let Some(format) = OldFormat::new(number) else {
            let (first, last) = FORMATS.into_inner();
            return Err(refuse(&format!("it has format {number}, but only formats {first} to {last} are converted")));
        };

        // The node id and the incarnation follow the format, and from format 10 on, so does the log's fingerprint.
        let node_id = u64::from_le_bytes(field(&identity, 8).ok_or_else(damaged)?);
        let flags_at = if format.has_current_layout() { 40 } else { 32 };
        let [has_cluster, status] = field(&identity, flags_at).ok_or_else(damaged)?;
        let cluster_id = field(&identity, flags_at + 8).ok_or_else(damaged)?;
        if has_cluster == 0 {
            return Err(refuse("its node has never joined a cluster"));
        }
        // Earlier formats kept this file after a restore had finished.
        let is_restoring = format.has_current_layout() && path.join(UNFINISHED_RESTORE_FILE).exists();
        if status != 0 || is_restoring {
            return Err(refuse("its cluster was superseded, or a recovery or a restore was interrupted in it"));
        }

        let engines = Arc::new(RocksEngines::new(0));
        let group = GroupDirectory::new(Arc::new(StdVfs), engines, path.join(format!("group-{GROUP}")));
        if let Some(reason) = group.fence()? {
            return Err(refuse(&format!("this replica was fenced: {reason}")));
        }
        if group.replacement().exists() || group.unconfirmed().exists() {
            return Err(refuse("a repair of its state is unfinished"));
        }
        Ok(OldDirectory { path: path.to_owned(), format, node_id, cluster_id, group, _lock: lock })
    }

    /// Opens the state, and verifies the whole log. Blocks on the disk.
    pub(in crate::recovery) fn read(&self, workspace: &Workspace) -> Result<Replica, RestoreError> {
        let refuse = |reason: &str| StoreError::Refused { path: self.path.clone(), reason: reason.to_owned() };
        let number = self.group.current()?.ok_or_else(|| refuse("it has no state: the CURRENT file doesn't exist"))?;
        let state = OldState::open(&self.group.state(number), self.format)?;

        let flushed_index = state.header.applied.map(|applied| applied.index);
        let Inspection { committed, entries, .. } = self.read_log(workspace, flushed_index)?;
        let history = History::new(&state.header, Default::default(), &entries, committed).map_err(unreadable_entry)?;
        let history = history.ok_or_else(|| refuse("its log is empty"))?;
        Ok(Replica { history, entries, state })
    }

    /// Verifies the whole log, and returns it with its entries after `flushed_index`. Blocks on the disk.
    pub(super) fn read_log(
        &self,
        workspace: &Workspace,
        flushed_index: Option<u64>,
    ) -> Result<Inspection, RestoreError> {
        let log_dir = match self.format.has_current_layout() {
            true => self.group.log(),
            false => self.copy_log(&workspace.scratch()?)?,
        };
        let rules =
            RecoveryRules { must_exist: self.format.has_anchor(), snapshot_index: flushed_index, ..Default::default() };
        let first_index = flushed_index.map_or(0, |index| index + 1);
        let log = inspect_part(&StdVfs, &log_dir, GROUP, rules, first_index..u64::MAX, usize::MAX)?.inspection;

        let has_gap = log.purged.is_some_and(|purged| purged.index >= first_index);
        if log.vote.is_none() || has_gap {
            let reason = "its log is missing, or doesn't continue its state".into();
            return Err(StoreError::Refused { path: self.path.clone(), reason }.into());
        }
        Ok(log)
    }

    /// Copies the log and its anchor into `scratch`, in the current layout. Returns the copy's directory.
    fn copy_log(&self, scratch: &Path) -> io::Result<PathBuf> {
        let copy = scratch.join("log");
        fs::create_dir(&copy)?;
        for file in fs::read_dir(self.group.log())? {
            let path = file?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            if let Some(digits) = name.strip_suffix(".log")
                && let Ok(sequence) = digits.parse()
            {
                let mut segment = fs::read(&path)?;
                raise_log_version(&mut segment, sequence);
                fs::write(copy.join(format!("{sequence:012}.segment")), segment)?;
            }
        }

        let anchor = self.group.log().with_file_name("ANCHOR");
        if self.format.has_anchor() && anchor.exists() {
            let slots: Vec<u8> = fs::read(anchor)?.chunks(ANCHOR_PAGE_BYTES).flat_map(convert_anchor_slot).collect();
            fs::write(scratch.join("ANCHOR"), slots)?;
        }
        Ok(copy)
    }
}

impl Replica {
    /// Returns the index of the last entry that is part of the flushed state.
    pub(in crate::recovery) fn flushed_index(&self) -> Option<u64> {
        self.state.header.applied.map(|applied| applied.index)
    }

    /// Makes the flushed state the state of a new node. Blocks on the disk.
    pub(in crate::recovery) async fn convert_state(
        self,
        workspace: &Workspace,
        node_id: u64,
    ) -> Result<(Restoring, Replay), RestoreError> {
        workspace.convert(self.state, node_id).await
    }
}

/// Returns the format in an identity file, or `None` if the file is damaged.
fn format_number(identity: &[u8]) -> Option<u32> {
    let contents = without_checksum(identity)?;
    field(contents.strip_prefix(b"JBID")?, 0).map(u32::from_le_bytes)
}

/// Gives a segment's header the current version. An invalid header stays as it is, for the log's recovery to evaluate.
fn raise_log_version(segment: &mut [u8], sequence: u64) {
    let (Some(position), Some(key)) = (field(segment, 16), field(segment, HEADER_BYTES + 8)) else { return };
    let key = ChecksumKey::new(key);
    let Ok(first) = record::parse(segment, key, sequence, u64::from_le_bytes(position), GROUP) else { return };
    if first.body().len() != SegmentHeader::BYTES || !first.body().starts_with(&OLD_LOG_VERSION.to_le_bytes()) {
        return;
    }

    let header = first.header;
    let body = &mut segment[HEADER_BYTES..][..SegmentHeader::BYTES];
    body[..size_of::<u32>()].copy_from_slice(&LOG_VERSION.to_le_bytes());
    let header = Header { body_checksum: key.of_body(&[body]), ..header };
    segment[..HEADER_BYTES].copy_from_slice(&header.encode(key));
}

/// Adds a log fingerprint of 0, which isn't compared, to a slot of the anchor. An invalid slot becomes an empty page.
fn convert_anchor_slot(page: &[u8]) -> Vec<u8> {
    let mut converted = Vec::new();
    if let Some(slot) = page.get(..ANCHOR_SLOT_BYTES + size_of::<u32>()).and_then(without_checksum) {
        converted = [slot, &0_u64.to_le_bytes()].concat();
        converted.extend(crc32c::crc32c(&converted).to_le_bytes());
    }
    converted.resize(ANCHOR_PAGE_BYTES, 0);
    converted
}

/// Returns the bytes that precede a final CRC-32C, or `None` if they don't match it.
fn without_checksum(bytes: &[u8]) -> Option<&[u8]> {
    let (contents, checksum) = bytes.split_last_chunk()?;
    (crc32c::crc32c(contents) == u32::from_le_bytes(*checksum)).then_some(contents)
}

fn field<const BYTES: usize>(bytes: &[u8], offset: usize) -> Option<[u8; BYTES]> {
    bytes.get(offset..)?.first_chunk().copied()
}
