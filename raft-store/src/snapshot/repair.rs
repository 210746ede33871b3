//! Replaces a corrupt state with a verified snapshot, and keeps the log and the vote.
//!
//! 1. The node puts a snapshot in `repair/`: either its own newest snapshot, or one that it fetches from a peer.
//! 2. Once the snapshot is verified and durable, its directory is renamed to `replacement/`.
//! 3. The next time that the store is loaded, the replacement is installed as a new state directory.
//!
//! The replacement may be older than the corrupt state, because the log supplies the entries that follow it.
//!
//! Invariants
//! * `replacement/` never holds an unverified snapshot, because the rename is atomic. After a crash, each step can
//!   safely be repeated.
//! * The corrupt state is deleted only after its replacement has loaded.
//! * The node's Raft vote never moves backwards.
//! * A log entry is removed only if the replacement already includes it, or if it conflicts with the replacement's
//!   committed history.
//!
//! Not here: which peer is trusted, and fetching its snapshot (`node/src/integrity/repair.rs`).

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    pin::pin,
    sync::{Arc, Mutex, MutexGuard},
};

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use jangbu_raft_log::{
    LogId, LogStore, Remedy, StoreError, Vote,
    blocking::{Lane, run_blocking},
    manifest::{self, Manifest},
    panics::poisoned,
    type_config::StoredMembership,
    vfs::{read_file, replace_file},
};
use openraft::{EntryPayload, RaftLogReader as _, storage::RaftLogStorage as _};

use super::{
    SnapshotData, Snapshots,
    install::{self, Installed},
    is_intact, newest_stored, read_manifest,
    receive::{Incoming, ReceiveError},
};
use crate::{group_directory::GroupDirectory, state::DigestHistory};

/// The files of a group's repairs. Clones share everything. The async methods block on the disk.
#[derive(Clone)]
pub struct Repair {
    snapshots: Snapshots,
    log: LogStore,
    /// When each repair began, in seconds since the Unix epoch, by the number of the corrupt state.
    began_at_s: Arc<Mutex<BTreeMap<u64, u128>>>,
    /// The number of the first state that is an unconfirmed copy. Later states may be derived from it.
    first_unconfirmed: Arc<Mutex<Option<u64>>>,
}

impl Repair {
    pub(crate) fn open(snapshots: Snapshots, log: LogStore) -> Repair {
        let directory = &snapshots.shared().directory;
        let began_at_s = read_pairs(directory, &directory.repairs()).unwrap_or_default();
        let first_unconfirmed = match read_pairs(directory, &directory.unconfirmed()) {
            Some(pairs) => pairs.into_keys().next(),
            // The damaged file may have named any state.
            None => Some(0),
        };
        Repair {
            snapshots,
            log,
            began_at_s: Arc::new(Mutex::new(began_at_s)),
            first_unconfirmed: Arc::new(Mutex::new(first_unconfirmed)),
        }
    }

    /// Returns the index that a state must have applied, so that the log can supply all later entries.
    pub fn index_min(&self) -> u64 {
        self.log.stats().purged_index().unwrap_or(0)
    }

    /// Returns the number of completed repairs that began after a time, given in seconds since the Unix epoch.
    pub fn count_since(&self, since_s: u64) -> usize {
        let state_in_use = self.snapshots.state_number();
        self.began_at_s().range(..state_in_use).filter(|(_, at_s)| **at_s >= since_s.into()).count()
    }

    /// Records that the repair of the state in use begins at `now_s`, in seconds since the Unix epoch.
    pub async fn record_start(&self, now_s: u64) {
        let state_in_use = self.snapshots.state_number();
        self.began_at_s().insert(state_in_use, now_s.into());
        let pairs = self.began_at_s().clone();
        self.write_or_warn(GroupDirectory::repairs, pairs).await;
    }

    /// Forgets an unfinished repair of the state in use, and removes its files.
    pub async fn cancel(&self) -> Result<(), StoreError> {
        let state_in_use = self.snapshots.state_number();
        let had_begun = self.began_at_s().remove(&state_in_use).is_some();
        if had_begun {
            let pairs = self.began_at_s().clone();
            self.write_or_warn(GroupDirectory::repairs, pairs).await;
        }
        let remove = |directory: &GroupDirectory| {
            directory.remove(&directory.replacement())?;
            directory.remove(&directory.repair())
        };
        self.with_directory(remove).await
    }

    /// Returns whether the state in use is a copy of a peer's that the other voters have yet to confirm.
    pub fn is_unconfirmed_copy(&self) -> bool {
        let first_unconfirmed = *self.first_unconfirmed();
        first_unconfirmed.is_some_and(|first| first <= self.snapshots.state_number())
    }

    /// Durably records that the next state will be an unconfirmed copy of the state of node `source`.
    pub async fn expect_unconfirmed_copy(&self, source: u64) -> Result<(), StoreError> {
        let next_state = self.snapshots.state_number() + 1;
        let first = *self.first_unconfirmed().get_or_insert(next_state);
        self.write(GroupDirectory::unconfirmed, BTreeMap::from([(first, source.into())])).await
    }

    /// Records that the other voters have confirmed the state in use.
    pub async fn confirm_copy(&self) {
        self.write_or_warn(GroupDirectory::unconfirmed, BTreeMap::new()).await;
        *self.first_unconfirmed() = None;
    }

    /// Saves this replica's digests outside its state, so that they can confirm a peer when the state is unreadable.
    pub async fn save_digests(&self, digests: DigestHistory) {
        let pairs = digests.into_iter().map(|(index, digest)| (index, u128::from_le_bytes(digest))).collect();
        self.write_or_warn(GroupDirectory::digests, pairs).await;
    }

    pub async fn saved_digests(&self) -> DigestHistory {
        let pairs = self.with_directory(|directory| read_pairs(directory, &directory.digests())).await;
        pairs.unwrap_or_default().into_iter().map(|(index, digest)| (index, digest.to_le_bytes())).collect()
    }

    /// Returns the newest membership, from the snapshot's manifest and the log. It is empty if neither has one.
    pub async fn membership(&self) -> Result<StoredMembership, StoreError> {
        let snapshot = self.snapshots.on_lane(own_snapshot).await?;
        let mut membership = snapshot.as_ref().map(|snapshot| snapshot.meta().last_membership).unwrap_or_default();
        let covered_index = snapshot.map(|snapshot| snapshot.index()).max(self.log.stats().purged_index());

        let mut log = self.log.clone();
        let mut entries = pin!(log.entries_stream(covered_index.map_or(0, |index| index + 1)..).await);
        while let Some(entry) = entries.try_next().await.map_err(log_failed)? {
            if let EntryPayload::Membership(newer) = entry.payload {
                membership = StoredMembership::new(Some(entry.log_id), newer);
            }
        }
        Ok(membership)
    }

    /// Makes this node's newest snapshot the replacement. Reads all of it, and fails unless it is intact.
    pub async fn use_own_snapshot(&self) -> Result<(), StoreError> {
        let index_min = self.index_min();
        let verify_and_link = move |snapshots: &Snapshots| {
            let directory = &snapshots.shared().directory;
            let unusable = |reason: String| StoreError::Refused { path: directory.snapshots(), reason };
            let snapshot = own_snapshot(snapshots)?.filter(|snapshot| snapshot.index() >= index_min);
            let snapshot = snapshot.ok_or_else(|| unusable("no snapshot is contiguous with the log".into()))?;
            let verified = verify(directory, &snapshot);
            if verified.as_ref().is_err_and(|error| error.remedy() == Remedy::Repair) {
                snapshot.set_useless_for_repair();
            }
            verified?;

            let copy = directory.repair().join("own");
            directory.remove(&copy)?;
            directory.create(&copy)?;
            snapshots.link_files(&snapshot, &copy)?;
            let path = copy.join(manifest::FILE_NAME);
            directory.io("writing", &path, replace_file(&*directory.vfs, &path, &snapshot.manifest()))?;
            directory.make_replacement(&copy)
        };
        // On the snapshot lane, this long read would keep the node from taking snapshots.
        let snapshots = self.snapshots.clone();
        run_blocking(&*self.snapshots.shared().blocking, Lane::Scrub, move || verify_and_link(&snapshots)).await
    }

    /// Begins or resumes receiving a peer's snapshot, whose manifest must describe the state at `index`.
    pub async fn receive(&self, offered: Bytes, index: u64) -> Result<Incoming, ReceiveError> {
        let manifest = Manifest::parse(&offered)?;
        let root = self.snapshots.shared().directory.repair();
        let refuse = |reason| Err(StoreError::Refused { path: root.clone(), reason }.into());
        if let Some(reason) = self.snapshots.foreign(manifest.group, &manifest.cluster_id) {
            return refuse(reason);
        }
        if manifest.last_index() != index {
            return refuse(format!("the snapshot ends at entry {} instead of {index}", manifest.last_index()));
        }
        Incoming::begin(&self.snapshots, root, manifest, offered).await
    }

    /// Verifies a peer's complete snapshot, and makes it the replacement.
    pub async fn use_received_snapshot(&self, incoming: Incoming) -> Result<(), ReceiveError> {
        let received = incoming.finish().await?.snapshot;
        Ok(self.with_directory(move |directory| directory.make_replacement(received.dir())).await?)
    }

    /// Makes the replacement the state in use. Returns `None` if there is no replacement that can still be used.
    pub(crate) async fn install_replacement(&self, id_filter_bytes: usize) -> Result<Option<Installed>, StoreError> {
        let manifest = self.with_directory(|directory| read_manifest(directory, &directory.replacement())).await?;
        let Some(manifest) = manifest.filter(|manifest| manifest.last_index() >= self.index_min()) else {
            return Ok(None);
        };
        let index = manifest.last_index();
        if let Some(last) = manifest.last_log_id() {
            self.continue_log_after(last).await.map_err(log_failed)?;
        }

        let install = move |snapshots: &Snapshots| {
            let replacement = snapshots.data(snapshots.shared().directory.replacement(), manifest);
            let installed = snapshots.install(&replacement, id_filter_bytes)?;
            snapshots.kept().state = installed.number;
            Ok::<_, StoreError>(installed)
        };
        match self.snapshots.on_lane(install).await {
            Ok(installed) => {
                tracing::warn!(index, "the damaged state was repaired from a snapshot; check this node's disk");
                Ok(Some(installed))
            }
            // A crash during its removal can leave a part of a replacement that was installed already.
            Err(error) if error.is_lost_data() => {
                tracing::warn!(%error, "ignoring an incomplete replacement state");
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Makes the log continue after the committed entry `last`, as Raft does when it installs a snapshot.
    pub(crate) async fn continue_log_after(&self, last: LogId) -> io::Result<()> {
        let mut log = self.log.clone();
        if log.log_id_at(last.index) == Some(last) {
            return Ok(());
        }
        // Raft requires that no entry is of a later leader than the vote. That leader has won its election already.
        if log.stats().vote().is_none_or(|vote| vote.leader_id < last.leader_id) {
            log.save_vote(&Vote::new(last.leader_id.term, last.leader_id.node_id)).await?;
        }
        // Any later entries follow another entry than `last`, so they can never be committed.
        log.truncate_after(Some(last)).await?;
        log.purge(last).await?;
        Ok(log.synced().await?)
    }

    fn began_at_s(&self) -> MutexGuard<'_, BTreeMap<u64, u128>> {
        self.began_at_s.lock().unwrap_or_else(poisoned)
    }

    fn first_unconfirmed(&self) -> MutexGuard<'_, Option<u64>> {
        self.first_unconfirmed.lock().unwrap_or_else(poisoned)
    }

    async fn with_directory<T: Send + 'static>(&self, work: impl FnOnce(&GroupDirectory) -> T + Send + 'static) -> T {
        self.snapshots.on_lane(|snapshots| work(&snapshots.shared().directory)).await
    }

    async fn write(
        &self,
        path_of: fn(&GroupDirectory) -> PathBuf,
        pairs: BTreeMap<u64, u128>,
    ) -> Result<(), StoreError> {
        self.with_directory(move |directory| write_pairs(directory, &path_of(directory), &pairs)).await
    }

    /// Writes a file on which safety doesn't depend.
    async fn write_or_warn(&self, path_of: fn(&GroupDirectory) -> PathBuf, pairs: BTreeMap<u64, u128>) {
        if let Err(error) = self.write(path_of, pairs).await {
            tracing::warn!(%error, "failed to write a file used for repairs");
        }
    }
}

/// Returns this node's newest snapshot, even if the state isn't loaded.
fn own_snapshot(snapshots: &Snapshots) -> Result<Option<SnapshotData>, StoreError> {
    if let Some(newest) = snapshots.newest() {
        return Ok(Some(newest.snapshot));
    }
    let stored = newest_stored(&snapshots.shared().directory, u64::MAX)?;
    Ok(stored.map(|(dir, manifest)| snapshots.data(dir, manifest)))
}

/// Verifies the checksums and the contents of this node's own snapshot.
fn verify(directory: &GroupDirectory, snapshot: &SnapshotData) -> Result<(), StoreError> {
    for file in &snapshot.description().files {
        if !is_intact(directory, snapshot.dir(), file)? {
            let path = snapshot.dir().join(&file.name);
            return Err(StoreError::corrupt(format!("{} doesn't match its checksum", path.display())));
        }
    }
    install::try_open(directory, snapshot.dir(), snapshot.description())
}

pub(crate) fn log_failed(error: io::Error) -> StoreError {
    StoreError::Fenced(error.to_string())
}

/// Writes a checksum, and then two numbers on each line.
fn write_pairs(directory: &GroupDirectory, path: &Path, pairs: &BTreeMap<u64, u128>) -> Result<(), StoreError> {
    let lines: String = pairs.iter().map(|(key, value)| format!("{key} {value}\n")).collect();
    let text = format!("{}\n{lines}", crc32c::crc32c(lines.as_bytes()));
    directory.io("writing", path, replace_file(&*directory.vfs, path, text.as_bytes()))
}

/// Reads what `write_pairs` wrote. A missing file counts as empty. Returns `None` if the file is damaged.
fn read_pairs(directory: &GroupDirectory, path: &Path) -> Option<BTreeMap<u64, u128>> {
    let bytes = match read_file(&*directory.vfs, path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Some(BTreeMap::new()),
        Err(_) => return None,
    };
    let text = String::from_utf8_lossy(&bytes);
    let (checksum, lines) = text.split_once('\n').unwrap_or_default();
    if checksum.parse() != Ok(crc32c::crc32c(lines.as_bytes())) {
        return None;
    }
    let parse = |line: &str| {
        let (key, value) = line.split_once(' ')?;
        Some((key.parse().ok()?, value.parse().ok()?))
    };
    lines.lines().map(parse).collect()
}
