//! Scrubs the state and its newest snapshot: verifies their checksums in small steps, so that the caller can limit the
//! rate.
//!
//! A pass first checks that no file is missing, because reads alone wouldn't reveal this: a deleted file stays readable
//! while it is open. The pass then checks the snapshot's files against its manifest, and the state's values against
//! their checksums. The snapshot and the state share most SST files, but both checks are needed: only the file check
//! covers every byte of a file, and only the value check covers files that are newer than the snapshot.
//!
//! Invariants
//! * A pass terminates even while the state grows, because it covers only the files and key ranges that already
//!   existed.
//! * Damage is reported only if two reads both show it. An error during a pass never stops the replica.
//!
//! Not here: the rate, and scrubbing the log (`node/src/integrity/scrubber.rs`).

use jangbu_raft_log::{
    blocking::{Lane, run_blocking},
    error::StoreError,
    manifest,
};

use super::StateReader;
use crate::{
    codec::verify_checksum,
    engine::{AFTER_ALL_KEYS, Engine},
    group_directory::GroupDirectory,
    schema::Family,
    snapshot::{Snapshots, is_immutable, is_intact},
    state_header::StateHeader,
};

/// How many bytes of values one step reads.
const STEP_BYTES: u64 = 1 << 20;

/// One pass over the state and its newest snapshot.
pub struct ScrubPass {
    reader: StateReader,
    /// The parts that have yet to be read, the next one last.
    parts: Vec<Part>,
    /// An estimate of the bytes that the whole pass reads.
    pub bytes_estimate: u64,
}

/// The result of one step of a [`ScrubPass`].
pub struct ScrubStep {
    pub bytes: u64,
    /// The name of a damaged file that only the snapshot has. A new snapshot repairs such damage.
    pub damaged_snapshot_file: Option<String>,
    rest: Option<Part>,
}

enum Part {
    FileNames,
    /// Every block of every table. This part is a single step, so its rate can't be limited.
    AllTables,
    SnapshotFile(String),
    Family(Family),
    Values {
        family: Family,
        from: Vec<u8>,
        last: Vec<u8>,
    },
}

impl ScrubPass {
    pub fn new(reader: &StateReader) -> ScrubPass {
        let mut parts = Vec::from(Family::ALL.map(Part::Family));
        let mut bytes_estimate = reader.usage().disk_bytes;
        if let Some(newest) = reader.snapshots.newest() {
            for file in &newest.snapshot.description().files {
                parts.push(Part::SnapshotFile(file.name.clone()));
                bytes_estimate += file.bytes;
            }
        }
        parts.push(Part::FileNames);
        ScrubPass { reader: reader.clone(), parts, bytes_estimate }
    }

    /// Verifies one file or about 1 MiB of values, and blocks on the disk. Returns `None` at the end of the pass.
    /// Damage to the state is recorded ([`StateReader::damage`]), and returned as [`StoreError::Corrupt`].
    pub async fn step(&mut self) -> Result<Option<ScrubStep>, StoreError> {
        let Some(part) = self.parts.pop() else { return Ok(None) };
        let reader = self.reader.clone();
        let work = move || {
            let state_number = reader.snapshots.state_number();
            let result = verify(&reader, &part).or_else(|_| verify(&reader, &part));
            if let Err(StoreError::Corrupt(damage)) = &result {
                reader.record_damage_of(state_number, damage);
            }
            result
        };
        let mut step = run_blocking(&*self.reader.blocking, Lane::Scrub, work).await?;
        self.parts.extend(step.rest.take());
        Ok(Some(step))
    }
}

impl StateReader {
    /// Runs a pass at full speed, and returns whether the whole state is readable and intact. Blocks on the disk.
    pub async fn is_intact(&self) -> bool {
        let mut pass = ScrubPass::new(self);
        pass.parts.insert(0, Part::AllTables);
        loop {
            match pass.step().await {
                Ok(Some(_)) => {}
                Ok(None) => return true,
                Err(_) => return false,
            }
        }
    }

    /// Describes a file of the state that is missing, and can't be copied back. Blocks on the disk.
    pub async fn missing_file(&self) -> Option<String> {
        let engine = self.shared.read().flushed.engine.clone();
        let check = move |snapshots: &Snapshots| {
            snapshots.check_directory()?;
            engine.check_files()
        };
        match self.snapshots.on_lane(check).await {
            Err(StoreError::Corrupt(damage)) => Some(damage.detail),
            // The log notices a lost directory itself, and other errors may be transient.
            Ok(()) | Err(_) => None,
        }
    }

    /// Builds a snapshot of what was flushed, even if a file of the state is missing, because a checkpoint doesn't need
    /// every file. Does nothing if the state was never flushed. Blocks on the disk, but never waits for the log.
    pub async fn snapshot_flushed_state(&self) -> Result<(), StoreError> {
        let state_number = self.snapshots.state_number();
        let engine = self.shared.read().flushed.engine.clone();
        let build = move |snapshots: &Snapshots| {
            snapshots.check_directory()?;
            rewrite_lost_pointer(snapshots);
            if StateHeader::read(&*engine)?.applied.is_some() {
                snapshots.build_from_checkpoint(&*engine, state_number)?;
            }
            Ok::<_, StoreError>(())
        };
        self.snapshots.on_lane(build).await
    }
}

impl ScrubStep {
    fn intact(bytes: u64, rest: Option<Part>) -> ScrubStep {
        ScrubStep { bytes, damaged_snapshot_file: None, rest }
    }
}

fn verify(reader: &StateReader, part: &Part) -> Result<ScrubStep, StoreError> {
    let snapshots = reader.snapshots.shared();
    if reader.snapshots.is_directory_lost() {
        // The files may be intact on an unmounted volume, so their absence must not start a repair.
        let path = snapshots.directory.state(reader.snapshots.state_number());
        return Err(StoreError::Refused { path, reason: "the data directory is missing".into() });
    }

    let engine = reader.shared.read().flushed.engine.clone();
    match part {
        Part::FileNames => verify_file_names(reader, &*engine),
        Part::AllTables => engine.scrub().map(|()| ScrubStep::intact(0, None)),
        Part::SnapshotFile(name) => verify_snapshot_file(reader, name),
        Part::Family(family) => match engine.at_or_before(*family, AFTER_ALL_KEYS)? {
            Some((last, _)) => verify_values(&*engine, *family, &[], &last),
            None => Ok(ScrubStep::intact(0, None)),
        },
        Part::Values { family, from, last } => verify_values(&*engine, *family, from, last),
    }
}

/// Checks that the engine's files, the pointer to the state and the snapshot's manifest exist.
fn verify_file_names(reader: &StateReader, engine: &dyn Engine) -> Result<ScrubStep, StoreError> {
    let directory = &reader.snapshots.shared().directory;
    if is_pointer_lost(directory) {
        // Installations write the pointer too, on the same lane.
        let snapshots = reader.snapshots.clone();
        drop(reader.blocking.run(Lane::Snapshot, Box::new(move || rewrite_lost_pointer(&snapshots))));
    }
    engine.check_files()?;

    let mut step = ScrubStep::intact(0, None);
    if let Some(newest) = reader.snapshots.newest()
        && directory.is_missing(&newest.snapshot.dir().join(manifest::FILE_NAME))
    {
        step.damaged_snapshot_file = Some(manifest::FILE_NAME.to_owned());
    }
    Ok(step)
}

fn is_pointer_lost(directory: &GroupDirectory) -> bool {
    directory.is_missing(&directory.pointer()) || matches!(directory.current(), Err(StoreError::Damaged { .. }))
}

/// Writes the pointer to the state in use again, because a node can't start without it. The next pass retries.
fn rewrite_lost_pointer(snapshots: &Snapshots) {
    let directory = &snapshots.shared().directory;
    let pointer = directory.pointer();
    if !is_pointer_lost(directory) {
        return;
    }
    match directory.switch(snapshots.state_number()) {
        Ok(()) => tracing::error!(path = %pointer.display(), "the pointer to the state was lost, and was rewritten"),
        Err(error) => tracing::error!(%error, "failed to rewrite the lost pointer to the state"),
    }
}

fn verify_values(engine: &dyn Engine, family: Family, from: &[u8], last: &[u8]) -> Result<ScrubStep, StoreError> {
    let after_last = [last, &[0]].concat();
    let mut rows = engine.rows(family, from, &after_last, 0);
    let mut bytes = 0;
    while let Some((key, value)) = rows.next()? {
        if bytes >= STEP_BYTES {
            return Ok(ScrubStep::intact(
                bytes,
                Some(Part::Values { family, from: key.to_vec(), last: last.to_vec() }),
            ));
        }
        verify_checksum(family, key, value)?;
        bytes += (key.len() + value.len()) as u64;
    }
    Ok(ScrubStep::intact(bytes, None))
}

/// Verifies a file of the snapshot that is now the newest, if that snapshot still has the file.
fn verify_snapshot_file(reader: &StateReader, name: &str) -> Result<ScrubStep, StoreError> {
    let directory = &reader.snapshots.shared().directory;
    let state_dir = directory.state(reader.snapshots.state_number());
    let snapshot = reader.snapshots.newest().expect("a snapshot is replaced only by another").snapshot;
    let Some(file) = snapshot.description().file(name) else { return Ok(ScrubStep::intact(0, None)) };
    match is_intact(directory, snapshot.dir(), file) {
        Ok(true) => return Ok(ScrubStep::intact(file.bytes, None)),
        Ok(false) | Err(StoreError::Corrupt(_)) => {}
        Err(error) => return Err(error),
    }

    let table = state_dir.join(name);
    if is_immutable(name) && !is_intact(directory, &state_dir, file)? && directory.vfs.exists(&table) {
        return Err(StoreError::corrupt(format!("{} doesn't match its checksum", table.display())));
    }
    Ok(ScrubStep { bytes: file.bytes, damaged_snapshot_file: Some(name.to_owned()), rest: None })
}
