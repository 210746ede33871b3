//! Stores an incoming snapshot file by file, so that an interrupted transfer loses at most the current file.
//!
//! ```text
//! incoming/snap-<index>-<term>/jangbu.manifest      the manifest, which lists the snapshot's files
//!                               000012.sst           a file that is complete, verified and synced
//!                               000013.sst.part      a partly received file
//! ```
//!
//! Invariants
//! * A received snapshot is opened, read and compared with its manifest before it is acknowledged. If it is invalid, it
//!   is refused, and the replica keeps its state.
//! * The suffix `.part` is removed only after the file has been verified against its checksum and synced.
//! * If this replica has already applied the snapshot's entries and stored them durably, it tells the sender, and
//!   nothing is transferred.
//! * If this binary doesn't support the snapshot's version, the replica stops, because it can no longer follow the
//!   cluster.
//! * Files from an interrupted transfer are reused only if the new transfer has an identical manifest. Reused files are
//!   verified again.
//!
//! Not here: the network stream (`node/src/group/snapshot_receiver.rs`), and installing the snapshot (`install.rs`).

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use jangbu_proto::Malformed;
use jangbu_raft_log::{
    blocking::{Lane, run_blocking},
    error::{Fatal, StoreError},
    log::LogStats,
    manifest::{self, FileInfo, Manifest},
    vfs::{OpenMode, VfsFile, read_file, replace_file},
};

use super::{Snapshot, SnapshotData, Snapshots, checksum, install};
use crate::{group_directory::GroupDirectory, state::SharedState};

#[derive(Debug, thiserror::Error)]
pub enum ReceiveError {
    /// The sender's message is invalid; nothing is lost.
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// Every file matches its checksum, and together they are not a valid state.
    #[error("the snapshot doesn't match its manifest: {0}")]
    Unusable(String),
    /// All entries of the snapshot are applied here, but aren't durable yet.
    #[error("all entries in the snapshot are already applied on this node and will soon be durable; offer it again")]
    TooSoon,
    /// An error of this node's disk.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl ReceiveError {
    /// Returns whether the sender's data is invalid, so that the sender should verify its own files.
    pub fn is_senders_fault(&self) -> bool {
        matches!(self, Self::Malformed(_) | Self::Unusable(_))
    }
}

/// The response to an offer.
#[allow(clippy::large_enum_variant, reason = "one for each snapshot that is offered")]
pub enum OfferResponse {
    /// This replica durably has everything that the snapshot holds.
    Here,
    Wanted(Box<Incoming>),
}

/// Receives snapshots, one at a time: `begin` removes what another one left.
#[derive(Clone)]
pub struct SnapshotReceiver {
    snapshots: Snapshots,
    shared: SharedState,
    log: LogStats,
    /// The newest cluster version that this replica takes part in.
    version_max: u32,
    fatal: Fatal,
}

impl SnapshotReceiver {
    pub(crate) fn new(
        snapshots: Snapshots,
        shared: SharedState,
        log: LogStats,
        version_max: u32,
        fatal: Fatal,
    ) -> SnapshotReceiver {
        SnapshotReceiver { snapshots, shared, log, version_max, fatal }
    }

    /// Returns this replica's newest snapshot, whether it was built here or received.
    pub fn newest(&self) -> Option<SnapshotData> {
        self.snapshots.newest().map(|newest| newest.snapshot)
    }

    /// Handles the offer of a snapshot: validates its manifest, and begins or resumes receiving it, unless this replica
    /// has applied its entries already. Blocks on the disk.
    pub async fn begin(&self, offered: Bytes) -> Result<OfferResponse, ReceiveError> {
        let header = Manifest::header(&offered)?;
        if let Some(reason) = self.snapshots.foreign(header.group, &header.cluster_id) {
            return Err(Malformed::new("manifest", reason).into());
        }
        self.check_version(header.format)?;

        let manifest = Manifest::parse(&offered)?;
        if manifest.last_index() <= self.shared.read().applied.map_or(0, |id| id.index) {
            return if manifest.last_index() <= self.durable_index() {
                Ok(OfferResponse::Here)
            } else {
                Err(ReceiveError::TooSoon)
            };
        }

        let root = self.snapshots.shared().directory.incoming();
        Ok(OfferResponse::Wanted(Box::new(Incoming::begin(&self.snapshots, root, manifest, offered).await?)))
    }
}

impl SnapshotReceiver {
    /// Stops the replica if a snapshot's cluster version is too new: only a newer binary can follow the cluster then.
    fn check_version(&self, version: u32) -> Result<(), StoreError> {
        if version <= self.version_max {
            return Ok(());
        }
        let too_new = || StoreError::TooNew { version, version_max: self.version_max };
        self.fatal.raise(too_new());
        Err(too_new())
    }

    /// The last applied index that is durable: in the log, in the state, or in a snapshot behind which the log was
    /// purged.
    fn durable_index(&self) -> u64 {
        let flushed = self.shared.read().flushed.header.applied_index();
        let logged = self.log.last_durable_index().max(self.log.purged_index());
        logged.map_or(flushed, |logged| logged.max(flushed))
    }
}

/// A snapshot that is being received.
pub struct Incoming {
    /// The state of the files. It is `None` while the snapshot lane works on it, or if that work was cancelled.
    reception: Option<Reception>,
    wants: Vec<(String, u64)>,
    snapshots: Snapshots,
}

impl Incoming {
    /// Begins or resumes receiving a snapshot into a directory under `root`. Blocks on the disk.
    pub(super) async fn begin(
        snapshots: &Snapshots,
        root: PathBuf,
        manifest: Manifest,
        offered: Bytes,
    ) -> Result<Incoming, ReceiveError> {
        let begun = snapshots.on_lane(move |snapshots| Reception::begin(snapshots, &root, manifest, &offered));
        let (reception, wants) = begun.await?;
        Ok(Incoming { reception: Some(reception), wants, snapshots: snapshots.clone() })
    }

    /// The missing files, each with the offset from which on it is missing.
    pub fn wants(&self) -> Vec<(String, u64)> {
        self.wants.clone()
    }

    /// Returns how many bytes have yet to be received, or 0 if a write was cancelled.
    pub fn missing_bytes(&self) -> u64 {
        let Some(reception) = &self.reception else { return 0 };
        let missing =
            |info: &FileInfo| reception.partial.get(&info.name).map_or(0, |partial| info.bytes - partial.bytes);
        reception.manifest.files.iter().map(missing).fold(0, u64::saturating_add)
    }

    /// Writes the next bytes of a file; each file's must be in order. Blocks on the disk.
    pub async fn write(&mut self, file: &str, offset: u64, data: Bytes) -> Result<(), ReceiveError> {
        let file = file.to_owned();
        self.with_reception(move |reception| reception.write(&file, offset, &data)).await
    }

    /// Verifies the complete snapshot; removes an invalid one, which may be offered again. Blocks on the disk, for two
    /// reads of everything.
    pub async fn finish(mut self) -> Result<Snapshot, ReceiveError> {
        self.with_reception(|reception| reception.finish()).await?;
        let reception = self.reception.take().expect("it comes back from every piece of work");
        let snapshot = self.snapshots.data(reception.dir, reception.manifest);
        Ok(Snapshot { meta: snapshot.meta(), snapshot })
    }

    /// Lends the reception to `work` in the snapshot lane. If this future is dropped meanwhile, all later calls fail.
    async fn with_reception<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&mut Reception) -> Result<T, ReceiveError> + Send + 'static,
    ) -> Result<T, ReceiveError> {
        let Some(mut reception) = self.reception.take() else {
            return Err(Malformed::new("chunk", "an earlier chunk was aborted").into());
        };
        let (reception, done) = run_blocking(&*self.snapshots.shared().blocking, Lane::Snapshot, move || {
            let done = work(&mut reception);
            (reception, done)
        })
        .await;
        self.reception = Some(reception);
        done
    }
}

struct Reception {
    directory: GroupDirectory,
    dir: PathBuf,
    manifest: Manifest,
    /// Incomplete files: their length so far, and the open file after the first chunk.
    partial: BTreeMap<String, Partial>,
}

#[derive(Default)]
struct Partial {
    bytes: u64,
    file: Option<Box<dyn VfsFile>>,
}

impl Reception {
    /// Prepares the snapshot's directory, and reuses what an earlier attempt left. Also returns the missing files, each
    /// with the offset at which the sender should continue.
    fn begin(
        snapshots: &Snapshots,
        root: &Path,
        manifest: Manifest,
        offered: &[u8],
    ) -> Result<(Reception, Vec<(String, u64)>), ReceiveError> {
        let directory = snapshots.shared().directory.clone();
        if !directory.vfs.exists(root) {
            directory.create(root)?;
        }
        let dir = root.join(manifest.directory_name());
        let mut reception = Reception { directory, dir, manifest, partial: BTreeMap::new() };
        reception.clear_others(root, offered)?;
        for info in reception.manifest.files.clone() {
            if let Some(bytes) = reception.missing_from(&info)? {
                reception.partial.insert(info.name, Partial { bytes, file: None });
            }
        }
        reception.complete_full_length_files()?;

        let mut wants = Vec::new();
        for info in &reception.manifest.files {
            if let Some(partial) = reception.partial.get(&info.name) {
                wants.push((info.name.clone(), partial.bytes));
            }
        }
        Ok((reception, wants))
    }

    /// Removes the incoming snapshots with another manifest, and creates this snapshot's directory if it is missing.
    fn clear_others(&self, root: &Path, offered: &[u8]) -> Result<(), StoreError> {
        let directory = &self.directory;
        let manifest = self.dir.join(manifest::FILE_NAME);
        for path in directory.io("listing", root, directory.vfs.list(root))? {
            let same = path == self.dir
                && directory.vfs.exists(&manifest)
                && read_file(&*directory.vfs, &manifest).is_ok_and(|bytes| bytes == offered);
            if !same {
                directory.remove(&path)?;
            }
        }
        if !directory.vfs.exists(&self.dir) {
            directory.create(&self.dir)?;
            directory.io("writing", &manifest, replace_file(&*directory.vfs, &manifest, offered))?;
        }
        Ok(())
    }

    /// Returns the offset from which a file is missing, or `None` if it is complete. Removes a damaged or overlong
    /// copy.
    fn missing_from(&self, info: &FileInfo) -> Result<Option<u64>, StoreError> {
        let whole = self.dir.join(&info.name);
        let part = self.part(&info.name);
        let directory = &self.directory;
        if directory.vfs.exists(&whole) {
            if self.matches(&whole, info)? {
                return Ok(None);
            }
            directory.io("removing", &whole, directory.vfs.remove_file(&whole))?;
        }
        if directory.vfs.exists(&part) {
            let bytes = directory.io("reading", &part, directory.vfs.len(&part))?;
            if bytes <= info.bytes {
                return Ok(Some(bytes));
            }
            directory.io("removing", &part, directory.vfs.remove_file(&part))?;
        }
        Ok(Some(0))
    }

    fn complete_full_length_files(&mut self) -> Result<(), ReceiveError> {
        // A part that is as long as its file, or an empty file, gets no further chunk that would complete it.
        let whole = self
            .partial
            .iter()
            .filter(|(name, partial)| self.manifest.file(name).is_some_and(|info| info.bytes == partial.bytes));
        let names: Vec<String> = whole.map(|(name, _)| name.clone()).collect();
        for name in names {
            match self.write(&name, self.partial[&name].bytes, &[]) {
                // A crash damaged it: all of it is sent again.
                Err(ReceiveError::Malformed(_)) => drop(self.partial.insert(name, Partial::default())),
                other => other?,
            }
        }
        Ok(())
    }

    /// Appends a chunk to an incomplete file. After the file's last chunk, syncs, verifies and renames the file.
    fn write(&mut self, name: &str, offset: u64, data: &[u8]) -> Result<(), ReceiveError> {
        let Some(info) = self.manifest.file(name).cloned() else {
            return Err(Malformed::new("chunk.file", "is not in the manifest").into());
        };
        let part = self.part(name);
        let Some(partial) = self.partial.get_mut(name) else {
            return Err(Malformed::new("chunk.file", "is already complete").into());
        };
        if offset != partial.bytes {
            return Err(Malformed::new("chunk.offset", format!("is {offset}; expected {}", partial.bytes)).into());
        }
        if offset + data.len() as u64 > info.bytes {
            return Err(Malformed::new("chunk.data", "extends beyond the end of the file").into());
        }

        let directory = &self.directory;
        if partial.file.is_none() {
            let mode = if directory.vfs.exists(&part) { OpenMode::Write } else { OpenMode::Create };
            partial.file = Some(directory.io("opening", &part, directory.vfs.open(&part, mode))?);
        }
        let file = partial.file.as_ref().expect("it was just opened");
        directory.io("writing", &part, file.write_all_at(data, offset))?;
        partial.bytes += data.len() as u64;
        if partial.bytes == info.bytes {
            let synced = file.sync_data();
            if synced.is_err() {
                // Linux keeps the data readable, but no later sync writes it. So the next attempt must not reuse it.
                *partial = Partial::default();
                directory.io("removing", &part, directory.vfs.remove_file(&part))?;
            }
            directory.io("syncing", &part, synced)?;
            self.partial.remove(name);
            self.complete(&info)?;
        }
        Ok(())
    }

    /// Verifies a fully received file against its checksum, and gives it its final name. Removes it if it differs.
    fn complete(&mut self, info: &FileInfo) -> Result<(), ReceiveError> {
        let part = self.part(&info.name);
        let whole = self.dir.join(&info.name);
        let directory = &self.directory;
        if !self.matches(&part, info)? {
            directory.io("removing", &part, directory.vfs.remove_file(&part))?;
            self.partial.insert(info.name.clone(), Partial::default());
            return Err(Malformed::new("chunk.data", format!("{} doesn't match its checksum", info.name)).into());
        }
        directory.io("renaming", &part, directory.vfs.rename(&part, &whole))?;
        Ok(())
    }

    fn finish(&mut self) -> Result<(), ReceiveError> {
        if let Some(name) = self.partial.keys().next() {
            return Err(Malformed::new("end", format!("{name} is incomplete")).into());
        }
        self.directory.io("syncing", &self.dir, self.directory.vfs.sync_dir(&self.dir))?;
        match install::try_open(&self.directory, &self.dir, &self.manifest) {
            Ok(()) => Ok(()),
            Err(why) => {
                self.directory.remove(&self.dir)?;
                Err(ReceiveError::Unusable(why.to_string()))
            }
        }
    }

    fn matches(&self, path: &Path, info: &FileInfo) -> Result<bool, StoreError> {
        let directory = &self.directory;
        let file = directory.io("reading", path, directory.vfs.open(path, OpenMode::Read))?;
        let bytes = directory.io("reading", path, file.len())?;
        Ok(bytes == info.bytes && directory.io("reading", path, checksum(&*file))? == info.xxh3_128)
    }

    fn part(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.part"))
    }
}
