//! Builds, retains and removes Raft snapshots. A snapshot is a RocksDB checkpoint of the state with a manifest, and is
//! sent to nodes that are too far behind to catch up from the log.
//!
//! To build a snapshot, the node:
//!
//! 1. Flushes the state, and creates a checkpoint, which hard-links the state's SST files.
//! 2. Reads the state's header from the checkpoint.
//! 3. Computes the checksums of the files that are new since the previous snapshot, and verifies their contents.
//! 4. Writes the manifest, and renames the directory into place.
//!
//! A node that is offered a snapshot requests the files that it lacks, and verifies them (`snapshot/receive.rs`). It
//! then creates a new state directory from those files, and switches to that directory (`snapshot/install.rs`).
//!
//! Invariants
//! * The manifest's log id, membership and digest are read back from the checkpoint, not taken from memory.
//! * A snapshot is built in a temporary directory, and is renamed into place as the last step. Any snapshot directory
//!   under `snapshots/` that has a manifest is therefore complete and durable.
//! * Building a snapshot is incremental: if a file was already in the previous snapshot, its checksum is reused.
//! * An SST file's contents are verified when its checksum is first computed. If verification fails, the state is
//!   marked as damaged. A node doesn't send snapshots while its state is damaged.
//! * The newest snapshot is kept. An older snapshot is kept only while it is being read.
//!
//! Not here: when to build a snapshot (`node`), and sending it (`node/src/peers`).

pub mod install;
pub mod receive;
pub mod repair;

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;
use jangbu_raft_log::{
    blocking::{Blocking, Lane, run_blocking},
    error::{Damage, DamageKind, Fatal, StoreError},
    identity::DataDirectory,
    manifest::{self, FileInfo, Manifest, hex},
    type_config::{SnapshotMeta, TypeConfig, encode_membership},
    vfs::{OpenMode, VfsFile, read_file},
};
use openraft::storage::RaftSnapshotBuilder;
use xxhash_rust::xxh3::Xxh3;

use crate::{engine::Engine, flush::Flushing, group_directory::GroupDirectory, state_header::StateHeader};

/// openraft's type for a snapshot with its place in the log.
pub type Snapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotData>;

/// The size of one read when a file is checksummed or copied.
const CHUNK_BYTES: usize = 1 << 20;

/// The name of the directory in which a snapshot is built.
const BUILDING: &str = "building";

/// A complete snapshot on this node's disk. Clones are cheap; its directory stays while one of them lives.
#[derive(Clone)]
pub struct SnapshotData(Arc<Inner>);

struct Inner {
    dir: PathBuf,
    manifest: Manifest,
    manifest_bytes: Bytes,
    /// Whether this snapshot is known to be damaged, or to end before the log begins.
    is_useless_for_repair: AtomicBool,
    directory: GroupDirectory,
    blocking: Arc<dyn Blocking>,
}

impl std::fmt::Debug for SnapshotData {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SnapshotData({})", self.0.dir.display())
    }
}

impl SnapshotData {
    /// The encoded manifest, to be offered to a receiver.
    pub fn manifest(&self) -> Bytes {
        self.0.manifest_bytes.clone()
    }

    pub fn description(&self) -> &Manifest {
        &self.0.manifest
    }

    pub fn dir(&self) -> &Path {
        &self.0.dir
    }

    /// Returns whether damage was found in this node's state. The snapshot shares its tables, so it must not be sent.
    pub fn is_of_damaged_state(&self) -> bool {
        self.0.directory.damage.borrow().is_some()
    }

    /// Opens the snapshot, and returns the log time of its state. Blocks on the disk.
    pub async fn timestamp(&self) -> Result<u64, StoreError> {
        let this = self.clone();
        let read = run_blocking(&*self.0.blocking, Lane::Read, move || {
            let engine = this.0.directory.engines.open_read_only(&this.0.dir)?;
            Ok(StateHeader::read(&*engine)?.head.last_timestamp)
        });
        read.await
    }

    /// Reads up to `bytes_max` bytes of one of the snapshot's files, or nothing at its end. Blocks on the disk.
    pub async fn read(&self, file: &str, offset: u64, bytes_max: usize) -> Result<Bytes, StoreError> {
        let Some(info) = self.0.manifest.file(file) else {
            let reason = format!("this snapshot has no file {file:?}");
            return Err(StoreError::Refused { path: self.0.dir.clone(), reason });
        };
        // The receiver chooses the offset. One that the system refuses must not look like a fault of the disk.
        let offset = offset.min(info.bytes);
        let count = (info.bytes - offset).min(bytes_max as u64) as usize;
        let this = self.clone();
        let path = self.0.dir.join(file);
        let read = run_blocking(&*self.0.blocking, Lane::Read, move || {
            let mut bytes = vec![0; count];
            let file = this.0.directory.vfs.open(&path, OpenMode::Read);
            let count = file.and_then(|file| file.read_at(&mut bytes, offset));
            bytes.truncate(this.0.directory.io("reading", &path, count)?);
            Ok(bytes.into())
        });
        read.await
    }

    pub(crate) fn set_useless_for_repair(&self) {
        self.0.is_useless_for_repair.store(true, Ordering::Relaxed);
    }

    fn index(&self) -> u64 {
        self.0.manifest.last_index()
    }

    fn meta(&self) -> SnapshotMeta {
        self.0.manifest.meta().expect("a manifest is checked when it is parsed, and made of what was checked")
    }
}

/// The snapshots of one group. Clones share everything.
#[derive(Clone)]
pub struct Snapshots {
    shared: Arc<Shared>,
}

pub(crate) struct Shared {
    pub(crate) directory: GroupDirectory,
    pub(crate) identity: DataDirectory,
    pub(crate) group: u32,
    pub(crate) blocking: Arc<dyn Blocking>,
    /// This lock is held while the mark on a damaged state changes, so that its file and its memory agree.
    pub(crate) marking: Mutex<()>,
    kept: Mutex<Kept>,
}

#[derive(Default)]
struct Kept {
    newest: Option<SnapshotData>,
    /// The number of the state in use.
    state: u64,
    older: Vec<(PathBuf, Weak<Inner>)>,
    /// The snapshots whose manifests couldn't be read at the start. The next snapshot makes them obsolete.
    unreadable: Vec<PathBuf>,
    old_states: Vec<(PathBuf, Weak<dyn Engine>)>,
}

impl Snapshots {
    /// Creates an empty set of snapshots. `state` is the number of the state in use.
    pub(crate) fn new(
        directory: GroupDirectory,
        identity: DataDirectory,
        group: u32,
        state: u64,
        blocking: Arc<dyn Blocking>,
    ) -> Snapshots {
        let kept = Mutex::new(Kept { state, ..Kept::default() });
        Snapshots { shared: Arc::new(Shared { directory, identity, group, blocking, marking: Mutex::new(()), kept }) }
    }

    /// Keeps the loaded state and the newest snapshot that isn't ahead of it, and removes all other states and
    /// snapshots. A newer snapshot whose manifest can't be read stays until another replaces it. Blocks on the disk.
    pub(crate) fn remove_obsolete_files(&self, applied_index: u64) -> Result<(), StoreError> {
        let directory = &self.shared.directory;
        let newest = newest_stored(directory, applied_index)?.map(|(dir, manifest)| self.data(dir, manifest));
        for path in directory.io("listing", &directory.snapshots(), directory.vfs.list(&directory.snapshots()))? {
            let newest_dir = newest.as_ref().map(SnapshotData::dir);
            if Some(path.as_path()) == newest_dir {
                continue;
            }
            // The names sort by log index.
            if Some(path.as_path()) > newest_dir && may_be_usable(directory, &path, applied_index) {
                self.kept().unreadable.push(path);
            } else {
                directory.remove(&path)?;
            }
        }
        self.kept().newest = newest;
        directory.remove_other_states(self.state_number())
    }

    /// Runs disk work on the snapshot lane.
    pub(crate) async fn on_lane<T: Send + 'static>(&self, work: impl FnOnce(&Snapshots) -> T + Send + 'static) -> T {
        let this = self.clone();
        run_blocking(&*self.shared.blocking, Lane::Snapshot, move || work(&this)).await
    }

    /// Returns a handle on the complete snapshot in `dir`.
    fn data(&self, dir: PathBuf, manifest: Manifest) -> SnapshotData {
        let manifest_bytes = manifest.encode();
        let directory = self.shared.directory.clone();
        let blocking = self.shared.blocking.clone();
        let is_useless_for_repair = AtomicBool::new(false);
        SnapshotData(Arc::new(Inner { dir, manifest, manifest_bytes, is_useless_for_repair, directory, blocking }))
    }

    /// Publishes damage to a state. Returns false if that state is no longer in use, or was known to be damaged.
    /// Wrong data replaces an earlier read error, so that the mark can no longer be cleared.
    pub(crate) fn publish_damage(&self, state_number: u64, damage: &Damage) -> bool {
        let kept = self.kept();
        let published = &self.shared.directory.damage;
        let known_kind = published.borrow().as_ref().map(|known| known.kind);
        let is_worse = match known_kind {
            None => true,
            Some(DamageKind::ReadError) => damage.kind == DamageKind::Permanent,
            Some(DamageKind::Permanent) => false,
        };
        let is_new = kept.state == state_number && is_worse;
        if is_new {
            published.send_replace(Some(damage.clone()));
        }
        is_new
    }

    /// Returns the newest complete snapshot, in openraft's form.
    pub fn newest(&self) -> Option<Snapshot> {
        let snapshot = self.kept().newest.clone()?;
        Some(Snapshot { meta: snapshot.meta(), snapshot })
    }

    pub(crate) fn shared(&self) -> &Shared {
        &self.shared
    }

    pub(crate) fn write_fence(&self, reason: &str) {
        if let Err(error) = self.shared.directory.write_fence(reason) {
            tracing::error!(%error, "failed to write the fence file");
        }
    }

    fn kept(&self) -> std::sync::MutexGuard<'_, Kept> {
        self.shared.kept.lock().expect("nothing under this lock panics")
    }

    pub(crate) fn state_number(&self) -> u64 {
        self.kept().state
    }

    /// Makes a complete snapshot the newest, unless a newer one was installed meanwhile.
    fn keep(&self, dir: PathBuf, manifest: Manifest) -> SnapshotData {
        let snapshot = self.data(dir, manifest);
        let mut kept = self.kept();
        let overtaken = kept.newest.as_ref().is_some_and(|newest| newest.index() > snapshot.index());
        let older = if overtaken { Some(snapshot.clone()) } else { kept.newest.replace(snapshot.clone()) };
        if let Some(older) = older {
            kept.older.push((older.0.dir.clone(), Arc::downgrade(&older.0)));
        }
        for dir in std::mem::take(&mut kept.unreadable) {
            kept.older.push((dir, Weak::new()));
        }
        snapshot
    }

    /// Records that a state was installed; the one before is removed once it has no reader.
    pub(crate) fn retire_state(&self, number: u64, engine: &Arc<dyn Engine>) {
        let mut kept = self.kept();
        let old = self.shared.directory.state(kept.state);
        kept.old_states.push((old, Arc::downgrade(engine)));
        kept.state = number;
        self.shared.directory.damage.send_replace(None);
    }

    /// Removes old snapshots and states without readers. Blocks on the disk.
    pub(crate) fn sweep(&self) -> Result<(), StoreError> {
        let mut unread = Vec::new();
        {
            let mut kept = self.kept();
            let snapshots = kept.older.extract_if(.., |(_, readers)| readers.strong_count() == 0);
            unread.extend(snapshots.map(|(path, _)| path));
            let states = kept.old_states.extract_if(.., |(_, readers)| readers.strong_count() == 0);
            unread.extend(states.map(|(path, _)| path));
        }
        unread.iter().try_for_each(|path| self.shared.directory.remove(path))
    }

    /// Builds a snapshot of what was flushed to the engine of a state. Blocks on the disk.
    ///
    /// If files are damaged or missing, it returns the previous snapshot, which may be the only means to repair the
    /// state. Raft ignores a snapshot that isn't newer. It would treat an error as fatal, and the node would then close
    /// files that may be the only copy.
    fn build(&self, engine: &dyn Engine, state_number: u64) -> Result<Snapshot, StoreError> {
        let mut built = self.build_new(engine, state_number);
        if built.as_ref().is_err_and(StoreError::is_lost_data) {
            // Only the new snapshot's own files may have been deleted.
            built = self.build_new(engine, state_number);
        }
        let error = match built {
            Err(error) if error.is_lost_data() => error,
            other => return other,
        };

        tracing::warn!(%error, "failed to build a snapshot; keeping the previous one");
        // The files may be intact on an unmounted volume.
        if let StoreError::Corrupt(damage) = &error
            && !self.is_directory_lost()
        {
            self.record_damage(state_number, engine, damage);
        }
        Ok(self.newest().unwrap_or_else(|| self.empty()))
    }

    /// Returns a snapshot that includes no entry, and has no files.
    fn empty(&self) -> Snapshot {
        let snapshot = self.data(self.shared.directory.snapshots().join(BUILDING), Manifest::default());
        Snapshot { meta: SnapshotMeta::default(), snapshot }
    }

    /// Returns whether the data directory or the group's directory was deleted, moved or unmounted. Blocks on the disk.
    pub(crate) fn is_directory_lost(&self) -> bool {
        self.shared.identity.is_lost() || self.shared.directory.is_lost()
    }

    /// Returns the newest snapshot, unless it is known that it can't repair the state.
    fn newest_for_repair(&self) -> Option<Snapshot> {
        self.newest().filter(|newest| !newest.snapshot.0.is_useless_for_repair.load(Ordering::Relaxed))
    }

    fn build_new(&self, engine: &dyn Engine, state_number: u64) -> Result<Snapshot, StoreError> {
        self.check_directory()?;
        engine.check_files()?;
        self.build_from_checkpoint(engine, state_number)
    }

    /// Fails with a "not found" error if the data directory or the group's directory is lost. Blocks on the disk.
    pub(crate) fn check_directory(&self) -> Result<(), StoreError> {
        if self.is_directory_lost() {
            return Err(StoreError::io("finding", self.shared.directory.snapshots(), io::ErrorKind::NotFound.into()));
        }
        Ok(())
    }

    /// Builds a snapshot from a new checkpoint, and makes it the newest. Blocks on the disk.
    pub(crate) fn build_from_checkpoint(&self, engine: &dyn Engine, state_number: u64) -> Result<Snapshot, StoreError> {
        let directory = &self.shared.directory;
        let building = directory.snapshots().join(BUILDING);
        if directory.is_missing_directory(&directory.snapshots()) {
            directory.create(&directory.snapshots())?;
        }
        directory.remove(&building)?;
        engine.checkpoint(&building)?;

        // A block that a query has cached would hide damage on the disk.
        let checkpoint = directory.engines.open_uncached(&building)?;
        let header = StateHeader::read(&*checkpoint)?;
        let source = self.source(state_number);
        let (files, new_names) = self.describe_files(&building, &source)?;
        // The contents are verified after the checksums are computed, so that damage in between can't go unnoticed.
        match checkpoint.verify_tables(&new_names).or_else(|_| checkpoint.verify_tables(&new_names)) {
            // No better snapshot would be lost, and this one lets the node purge its log until it is repaired.
            Err(StoreError::Corrupt(damage)) if self.newest_for_repair().is_none() => {
                self.record_damage(state_number, engine, &damage);
            }
            verified => verified?,
        }
        drop(checkpoint);

        let cluster_id = self.shared.identity.identity().cluster_id;
        let manifest = Manifest {
            format: header.version,
            cluster_id: cluster_id.map(|id| hex(&id)).unwrap_or_default(),
            group: self.shared.group,
            last_log_id: header.applied.map(Into::into),
            membership_log_id: header.membership.log_id().map(Into::into),
            membership: hex(&encode_membership(header.membership.membership()).encode()),
            digest: hex(&header.head.digest.to_bytes()),
            events_count: header.head.next_event.0,
            source,
            files,
        };

        let dir = self.put_in_place(&building, &manifest)?;
        let snapshot = self.keep(dir, manifest);
        self.sweep()?;
        tracing::info!(snapshot = %snapshot.0.dir.display(), "built a snapshot");
        Ok(Snapshot { meta: snapshot.meta(), snapshot })
    }

    /// Returns a globally unique name for one of this node's states.
    fn source(&self, state_number: u64) -> String {
        let incarnation = hex(&self.shared.identity.identity().incarnation);
        format!("{incarnation}/state-{state_number}")
    }

    /// Returns the name, size and checksum of each file, and syncs the new files. A table that the newest snapshot of
    /// the same `source` also has was synced then, and keeps its checksum. Also returns the names of the new files.
    fn describe_files(&self, dir: &Path, source: &str) -> Result<(Vec<FileInfo>, BTreeSet<String>), StoreError> {
        let directory = &self.shared.directory;
        let before = self.kept().newest.clone();
        let mut files = Vec::new();
        let mut new_names = BTreeSet::new();
        for path in directory.io("listing", dir, directory.vfs.list(dir))? {
            let name = file_name(&path);
            let bytes = directory.io("reading", &path, directory.vfs.len(&path))?;
            let known = before.as_ref().map(SnapshotData::description).filter(|manifest| manifest.source == source);
            let known = known
                .and_then(|manifest| manifest.file(&name))
                .filter(|known| known.bytes == bytes && is_immutable(&name));
            let xxh3_128 = match known {
                Some(known) => known.xxh3_128.clone(),
                None => {
                    let file = directory.io("reading", &path, directory.vfs.open(&path, OpenMode::Write))?;
                    directory.io("syncing", &path, file.sync_data())?;
                    new_names.insert(name.clone());
                    checksum(&*file).map_err(|error| StoreError::unreadable_file(&path, error))?
                }
            };
            files.push(FileInfo { name, bytes, xxh3_128 });
        }
        Ok((files, new_names))
    }

    /// Writes the manifest into a complete directory and renames the directory. Durable when it returns.
    fn put_in_place(&self, complete: &Path, manifest: &Manifest) -> Result<PathBuf, StoreError> {
        let directory = &self.shared.directory;
        let path = complete.join(manifest::FILE_NAME);
        directory.io(
            "writing",
            &path,
            jangbu_raft_log::vfs::replace_file(&*directory.vfs, &path, &manifest.encode()),
        )?;
        let dir = self.unused_directory(manifest)?;
        directory.io("renaming", complete, directory.vfs.rename(complete, &dir))?;
        directory.io("syncing", &directory.snapshots(), directory.vfs.sync_dir(&directory.snapshots()))?;
        Ok(dir)
    }

    /// An unused directory name: if there is a snapshot of the same index, this one sorts after it.
    fn unused_directory(&self, manifest: &Manifest) -> Result<PathBuf, StoreError> {
        let directory = &self.shared.directory;
        let name = manifest.directory_name();
        let there = directory.io("listing", &directory.snapshots(), directory.vfs.list(&directory.snapshots()))?;
        let name = match there.iter().filter_map(|path| sequence_number(&file_name(path), &name)).max() {
            Some(highest) => format!("{name}.{:06}", highest + 1),
            None => name,
        };
        Ok(directory.snapshots().join(name))
    }
}

/// The number of a directory among those of the same index, from 0.
fn sequence_number(directory_name: &str, first: &str) -> Option<u64> {
    match directory_name.strip_prefix(first)? {
        "" => Some(0),
        rest => rest.strip_prefix('.')?.parse().ok(),
    }
}

/// Returns whether a file is a table of RocksDB. Tables never change, and one database never reuses their names.
pub(crate) fn is_immutable(name: &str) -> bool {
    name.ends_with(".sst")
}

fn file_name(path: &Path) -> String {
    path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default()
}

/// Returns the index of the last entry of the newest snapshot on disk. Blocks on the disk, and changes nothing.
pub fn newest_index(directory: &GroupDirectory) -> Result<Option<u64>, StoreError> {
    Ok(newest_stored(directory, u64::MAX)?.map(|(_, manifest)| manifest.last_index()))
}

/// Assigns a stopped node's snapshots to the cluster `cluster_id`, because replicas refuse the snapshots of any other
/// cluster. Removes the snapshots that the node was still receiving. Blocks on the disk.
pub(crate) fn relabel(directory: &GroupDirectory, cluster_id: &[u8; 16]) -> Result<(), StoreError> {
    for dir in directory.io("listing", &directory.snapshots(), directory.vfs.list(&directory.snapshots()))? {
        let Some(manifest) = read_manifest(directory, &dir)? else { continue };
        let relabelled = Manifest { cluster_id: hex(cluster_id), ..manifest }.encode();
        let path = dir.join(manifest::FILE_NAME);
        directory.io("writing", &path, jangbu_raft_log::vfs::replace_file(&*directory.vfs, &path, &relabelled))?;
    }
    for dir in directory.io("listing", &directory.incoming(), directory.vfs.list(&directory.incoming()))? {
        directory.remove(&dir)?;
    }
    directory.remove(&directory.repair())
}

/// Finds the newest snapshot on disk that ends at or before `index_max`, and has an intact manifest.
fn newest_stored(directory: &GroupDirectory, index_max: u64) -> Result<Option<(PathBuf, Manifest)>, StoreError> {
    let root = directory.snapshots();
    if !directory.vfs.exists(&root) {
        return Ok(None);
    }
    // The names sort by log index.
    for path in directory.io("listing", &root, directory.vfs.list(&root))?.into_iter().rev() {
        if let Some(manifest) = read_manifest(directory, &path)?
            && manifest.last_index() <= index_max
        {
            return Ok(Some((path, manifest)));
        }
    }
    Ok(None)
}

/// Returns whether `dir` has a file that matches `info`. A file that doesn't match or can't be read is read a second
/// time. A second read error is returned as [`StoreError::Corrupt`].
pub(crate) fn is_intact(directory: &GroupDirectory, dir: &Path, info: &FileInfo) -> Result<bool, StoreError> {
    let path = dir.join(&info.name);
    let file = match directory.vfs.open(&path, OpenMode::Read) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        opened => directory.io("reading", &path, opened)?,
    };
    let matches = || checksum(&*file).map(|checksum| checksum == info.xxh3_128);
    if matches().unwrap_or(false) {
        return Ok(true);
    }
    matches().map_err(|error| StoreError::unreadable_file(&path, error))
}

/// Returns whether a snapshot ends at or before `index_max`, or might do so if its manifest could be read.
fn may_be_usable(directory: &GroupDirectory, dir: &Path, index_max: u64) -> bool {
    let is_complete = file_name(dir) != BUILDING;
    match try_read_manifest(directory, dir) {
        Ok(manifest) => is_complete && manifest.is_some_and(|manifest| manifest.last_index() <= index_max),
        Err(_) => is_complete,
    }
}

/// Reads the manifest of a snapshot's directory. Returns `None` if the manifest is missing, damaged or unreadable.
fn read_manifest(directory: &GroupDirectory, dir: &Path) -> Result<Option<Manifest>, StoreError> {
    // A single failure may be transient.
    match try_read_manifest(directory, dir).or_else(|_| try_read_manifest(directory, dir)) {
        Err(error) if error.is_read_error() => {
            tracing::warn!(%error, "ignoring a snapshot whose manifest is unreadable; check the disk");
            Ok(None)
        }
        result => result,
    }
}

/// Reads the manifest of a snapshot's directory. Returns `None` if the manifest is missing or damaged.
fn try_read_manifest(directory: &GroupDirectory, dir: &Path) -> Result<Option<Manifest>, StoreError> {
    let path = dir.join(manifest::FILE_NAME);
    if !directory.vfs.exists(&path) {
        return Ok(None);
    }
    let read =
        || Ok::<_, StoreError>(Manifest::parse(&directory.io("reading", &path, read_file(&*directory.vfs, &path))?));
    // An invalid snapshot is deleted, so a wrong read must not decide it: it is read again.
    let manifest = match read()? {
        Ok(manifest) => Ok(manifest),
        Err(_) => read()?,
    };
    match manifest {
        Ok(manifest) => Ok(Some(manifest)),
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "ignoring a damaged snapshot");
            Ok(None)
        }
    }
}

fn checksum(file: &dyn VfsFile) -> io::Result<String> {
    let mut hasher = Xxh3::new();
    let mut bytes = vec![0; CHUNK_BYTES];
    let mut offset = 0;
    loop {
        let count = file.read_at(&mut bytes, offset)?;
        if count == 0 {
            return Ok(hex(&hasher.digest128().to_be_bytes()));
        }
        hasher.update(&bytes[..count]);
        offset += count as u64;
    }
}

/// Builds one snapshot, concurrently with applying entries.
pub struct SnapshotBuilder {
    snapshots: Snapshots,
    /// The flush that the snapshot is taken after.
    flushing: Result<Flushing, Arc<StoreError>>,
    /// The number of the state that was flushed.
    state_number: u64,
    fatal: Fatal,
}

impl SnapshotBuilder {
    pub(crate) fn new(
        snapshots: Snapshots,
        flushing: Result<Flushing, Arc<StoreError>>,
        fatal: Fatal,
    ) -> SnapshotBuilder {
        let state_number = snapshots.state_number();
        SnapshotBuilder { snapshots, flushing, state_number, fatal }
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let flushing = self.flushing.clone().map_err(io::Error::other)?;
        let flushed = flushing.await.map_err(io::Error::other)?;
        let snapshots = self.snapshots.clone();
        let state_number = self.state_number;
        let blocking = self.snapshots.shared.blocking.clone();
        let build = move || snapshots.build(&*flushed.engine, state_number);
        let built = run_blocking(&*blocking, Lane::Snapshot, build).await;
        built.map_err(|error| io::Error::other(self.fatal.raise(error)))
    }
}
