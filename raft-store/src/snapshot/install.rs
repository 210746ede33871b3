//! Atomically replaces the replica's state with a received snapshot, by switching the pointer file `CURRENT`.
//!
//! While the new state is being opened, the accounts of both states are in memory.
//!
//! Invariants
//! * The new state is opened and compared with its manifest before `CURRENT` points to it.
//! * A crash before the rename of `CURRENT` leaves the old state in use, and a crash after the rename leaves the new
//!   state in use. The next startup removes the unused state.
//! * A snapshot is refused if it belongs to another cluster or group, or is older than the applied state.
//!
//! Not here: receiving the snapshot (`receive.rs`).

use std::{io, path::Path, sync::Arc};

use jangbu_raft_log::{
    error::StoreError,
    manifest::{Manifest, hex},
    type_config::{LogId, SnapshotMeta},
    vfs::{OpenMode, Vfs},
};

use super::{CHUNK_BYTES, SnapshotData, Snapshots, file_name, is_immutable};
use crate::{
    engine, flush::Flusher, flushed_state::FlushedState, group_directory::GroupDirectory, state::ReplicaState,
};

/// A state that was created from a snapshot, and that `CURRENT` now names.
pub(crate) struct Installed {
    /// The number of the state's directory.
    pub(crate) number: u64,
    pub(crate) state: ReplicaState,
    pub(crate) flusher: Flusher,
}

/// Refuses a snapshot that isn't the one that `meta` announced, or that ends before the last applied entry.
pub(crate) fn check(snapshot: &SnapshotData, meta: &SnapshotMeta, applied: Option<LogId>) -> Result<(), StoreError> {
    let manifest = snapshot.description();
    let refuse = |reason: String| Err(StoreError::Refused { path: snapshot.dir().to_owned(), reason });
    if manifest.last_log_id() != meta.last_log_id {
        return refuse(format!(
            "the snapshot ends at {:?}, but was announced as {:?}",
            manifest.last_log_id(),
            meta.last_log_id
        ));
    }
    match applied {
        Some(applied) if manifest.last_index() < applied.index => refuse(format!(
            "the snapshot ends at entry {}, but entry {} has already been applied",
            manifest.last_index(),
            applied.index
        )),
        _ => Ok(()),
    }
}

impl Snapshots {
    /// Returns the reason to refuse a snapshot, if it belongs to another cluster or group.
    pub(crate) fn foreign(&self, group: u32, cluster_id: &str) -> Option<String> {
        let shared = self.shared();
        if group != shared.group {
            return Some(format!("it belongs to group {group}, but this is group {}", shared.group));
        }
        let own = hex(&shared.identity.identity().cluster_id?);
        if cluster_id != own {
            return Some(format!("it belongs to cluster {cluster_id:?}, but this is cluster {own}"));
        }
        None
    }

    /// Creates a state from a snapshot and switches to it. Blocks on the disk.
    pub(crate) fn install(&self, snapshot: &SnapshotData, id_filter_bytes: usize) -> Result<Installed, StoreError> {
        let manifest = snapshot.description();
        if let Some(reason) = self.foreign(manifest.group, &manifest.cluster_id) {
            return Err(StoreError::Refused { path: snapshot.dir().to_owned(), reason });
        }

        let directory = &self.shared().directory;
        let number = self.state_number() + 1;
        let dir = directory.make_state(number)?;
        self.link_files(snapshot, &dir)?;
        let (state, flusher) = open_state(directory, number, id_filter_bytes)?;
        check_is_described(&state, snapshot.description(), &dir)?;

        // The snapshot is kept before the switch, because the log is purged afterwards, and a follower that lacks those
        // entries needs the snapshot. After a crash between the two steps, the snapshot is ahead of the state, and the
        // next start removes it.
        self.keep_installed(snapshot, number)?;
        directory.switch(number)?;
        // The received directory can go: the kept snapshot has the same files.
        if snapshot.dir().starts_with(directory.incoming()) {
            directory.remove(snapshot.dir())?;
        }
        tracing::info!(state = %dir.display(), index = snapshot.description().last_index(), "installed a snapshot");
        Ok(Installed { number, state, flusher })
    }

    /// Keeps the snapshot as this node's newest, to be sent to others.
    fn keep_installed(&self, snapshot: &SnapshotData, state_number: u64) -> Result<(), StoreError> {
        let directory = &self.shared().directory;
        if snapshot.dir().starts_with(directory.snapshots()) {
            return Ok(());
        }
        let building = directory.snapshots().join("building");
        directory.remove(&building)?;
        directory.create(&building)?;
        self.link_files(snapshot, &building)?;
        // The new state's snapshots must inherit these checksums. New ones would hide damage that occurs in between.
        let manifest = Manifest { source: self.source(state_number), ..snapshot.description().clone() };
        let dir = self.put_in_place(&building, &manifest)?;
        self.keep(dir, manifest);
        Ok(())
    }

    /// Links or copies a snapshot's files into another directory: tables are linked, files that the engine may change
    /// are copied. Durable when it returns.
    pub(super) fn link_files(&self, snapshot: &SnapshotData, to: &Path) -> Result<(), StoreError> {
        let directory = &self.shared().directory;
        for file in &snapshot.description().files {
            let from = snapshot.dir().join(&file.name);
            let to = to.join(&file.name);
            directory.io("linking", &to, link_or_copy(&*directory.vfs, &from, &to))?;
        }
        directory.io("syncing", to, directory.vfs.sync_dir(to))
    }
}

/// Hard-links an immutable file. Copies and syncs any other file.
fn link_or_copy(vfs: &dyn Vfs, from: &Path, to: &Path) -> io::Result<()> {
    if is_immutable(&file_name(from)) {
        return vfs.hard_link(from, to);
    }
    let from = vfs.open(from, OpenMode::Read)?;
    let to = vfs.open(to, OpenMode::Create)?;
    let mut bytes = vec![0; CHUNK_BYTES];
    let mut offset = 0;
    loop {
        let count = from.read_at(&mut bytes, offset)?;
        if count == 0 {
            return to.sync_data();
        }
        to.write_all_at(&bytes[..count], offset)?;
        offset += count as u64;
    }
}

fn check_is_described(state: &ReplicaState, manifest: &Manifest, dir: &Path) -> Result<(), StoreError> {
    if hex(&state.point().digest) == manifest.digest && state.applied == manifest.last_log_id() {
        return Ok(());
    }
    Err(StoreError::damaged(dir, 0, "the received state doesn't match its manifest"))
}

/// Verifies that a received directory holds the state that its manifest describes; reads all of it and changes nothing.
/// Checksums alone don't prove that: the sender's files may have been damaged before they were taken. Blocks on the
/// disk.
pub(crate) fn try_open(directory: &GroupDirectory, dir: &Path, manifest: &Manifest) -> Result<(), StoreError> {
    let engine = directory.engines.open_read_only(dir)?;
    engine::scrub(&*engine)?;
    let flushed = Arc::new(FlushedState::open(engine, None)?);
    check_is_described(&ReplicaState::new(flushed.restore_books()?, flushed.control()?, flushed), manifest, dir)
}

/// Opens the state in a directory and loads its accounts. Blocks on the disk.
fn open_state(
    directory: &GroupDirectory,
    number: u64,
    id_filter_bytes: usize,
) -> Result<(ReplicaState, Flusher), StoreError> {
    let engine = directory.engines.open(&directory.state(number))?;
    let (flusher, flushed) = Flusher::new(FlushedState::open(engine, None)?, id_filter_bytes)?;
    let state = ReplicaState::new(flushed.restore_books()?, flushed.control()?, flushed);
    Ok((state, flusher))
}
