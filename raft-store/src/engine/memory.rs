//! An in-memory key-value engine for simulations, which keeps flushed rows separate from unflushed changes.
//!
//! Dropping the engine simulates a crash: only the flushed rows survive, in the factory that opened the engine. A
//! checkpoint is written through the [`Vfs`], so that a simulated disk can lose or tear it. Like a RocksDB checkpoint,
//! it consists of an immutable `.sst` file and a `MANIFEST` that lists that file. Installing a snapshot hard-links the
//! former and copies the latter.
//!
//! Invariants
//! * If a state was installed from a checkpoint, it can be opened only if the checkpoint's files are intact.
//! * Rows that are flushed after the installation aren't written to the simulated disk. The factory keeps them in
//!   memory, so they survive every simulated crash.
//!
//! The engine isn't optimized. A flush moves rows from one tree to another, which is fast enough for the thousands of
//! rows in a simulation.

use std::{
    collections::BTreeMap,
    ops::Bound,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, RwLock,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use jangbu_raft_log::{
    error::StoreError,
    vfs::{Vfs, create_dir_durable, read_file, replace_file},
};
use xxhash_rust::xxh3::xxh3_64;

use super::{Change, Engine, EngineFactory, Row, RowRef, Rows, Staged, Usage, WriteBatch};
use crate::schema::Family;

/// The file of a checkpoint that holds the name of its image.
const MANIFEST_FILE: &str = "MANIFEST";

/// The values of a state, by their family and key.
pub type Image = BTreeMap<(Family, Vec<u8>), Bytes>;
/// The changes since the last flush. A value of `None` marks a deleted row.
type Overlay = BTreeMap<(Family, Vec<u8>), Option<Bytes>>;

/// Keeps the flushed rows of every directory, over any number of simulated crashes.
pub struct MemoryEngines {
    vfs: Arc<dyn Vfs>,
    states: Arc<Mutex<States>>,
    /// The number of checkpoints so far, which gives each image a unique name.
    checkpoints_count: Arc<AtomicU64>,
}

type States = BTreeMap<PathBuf, DurableState>;

struct DurableState {
    rows: Arc<RwLock<Image>>,
    began_as_checkpoint: bool,
}

impl DurableState {
    /// Returns a copy that later flushes don't change.
    fn copy(&self) -> DurableState {
        let rows = self.rows.read().expect(POISONED).clone();
        DurableState { rows: Arc::new(RwLock::new(rows)), ..*self }
    }
}

/// The flushed rows of every directory at one moment.
pub struct SavedRows(States);

impl MemoryEngines {
    pub fn new(vfs: Arc<dyn Vfs>) -> MemoryEngines {
        MemoryEngines { vfs, states: Arc::default(), checkpoints_count: Arc::default() }
    }

    /// Returns a factory that shares these flushed rows, and uses the disk that a crash left.
    pub fn on(&self, vfs: Arc<dyn Vfs>) -> MemoryEngines {
        MemoryEngines { vfs, states: self.states.clone(), checkpoints_count: self.checkpoints_count.clone() }
    }

    /// Returns a copy of the flushed rows of every directory, as a snapshot of the disk would hold them.
    pub fn save(&self) -> SavedRows {
        SavedRows(self.states().iter().map(|(dir, state)| (dir.clone(), state.copy())).collect())
    }

    /// Replaces all flushed rows by an earlier copy. No engine may be open.
    pub fn restore(&self, saved: SavedRows) {
        *self.states() = saved.0;
    }

    /// Lets `access` read or change the flushed rows of the engine in `dir`, as a fault of the disk could. Returns
    /// `None` if there is no such engine.
    pub fn with_flushed_rows<T>(&self, dir: &Path, access: impl FnOnce(&mut Image) -> T) -> Option<T> {
        let states = self.states();
        let mut rows = states.get(dir)?.rows.write().expect(POISONED);
        Some(access(&mut rows))
    }

    fn states(&self) -> MutexGuard<'_, States> {
        self.states.lock().expect("no holder of this lock panics: it only moves pointers")
    }

    fn engine_over(&self, durable: Arc<RwLock<Image>>) -> Arc<dyn Engine> {
        Arc::new(MemoryEngine {
            vfs: self.vfs.clone(),
            checkpoints_count: self.checkpoints_count.clone(),
            images: RwLock::new(Images { durable, overlay: Overlay::new() }),
        })
    }
}

impl EngineFactory for MemoryEngines {
    fn create(&self, dir: &Path) -> Result<Arc<dyn Engine>, StoreError> {
        self.open(dir)
    }

    fn open(&self, dir: &Path) -> Result<Arc<dyn Engine>, StoreError> {
        let image = read_image(self.vfs.as_ref(), dir)?;
        let has_checkpoint = image.is_some();

        let mut states = self.states();
        let state = states.entry(dir.to_owned()).or_insert_with(|| DurableState {
            rows: Arc::new(RwLock::new(image.unwrap_or_default())),
            began_as_checkpoint: has_checkpoint,
        });
        if state.began_as_checkpoint && !has_checkpoint {
            return Err(StoreError::corrupt(format!("{} is missing", dir.join(MANIFEST_FILE).display())));
        }
        Ok(self.engine_over(state.rows.clone()))
    }

    fn open_read_only(&self, dir: &Path) -> Result<Arc<dyn Engine>, StoreError> {
        if self.states().contains_key(dir) {
            return self.open(dir);
        }
        let image = read_image(self.vfs.as_ref(), dir)?.unwrap_or_default();
        Ok(self.engine_over(Arc::new(RwLock::new(image))))
    }

    fn forget(&self, dir: &Path) {
        self.states().remove(dir);
    }
}

pub struct MemoryEngine {
    vfs: Arc<dyn Vfs>,
    checkpoints_count: Arc<AtomicU64>,
    images: RwLock<Images>,
}

struct Images {
    durable: Arc<RwLock<Image>>,
    overlay: Overlay,
}

const POISONED: &str = "no holder of this lock panics: it only moves rows";

#[derive(Clone, Copy, PartialEq)]
enum Direction {
    Forward,
    Backward,
}

impl Images {
    fn get(&self, key: &(Family, Vec<u8>)) -> Option<Bytes> {
        match self.overlay.get(key) {
            Some(change) => change.clone(),
            None => self.durable.read().expect(POISONED).get(key).cloned(),
        }
    }

    /// Returns the row at `key`, or else the family's nearest row in a direction. Changes in the overlay take
    /// precedence over flushed rows, and deleted rows are skipped.
    fn nearest(&self, family: Family, key: &[u8], direction: Direction) -> Option<Row> {
        let forward = direction == Direction::Forward;
        let durable = self.durable.read().expect(POISONED);
        let mut bound = Bound::Included((family, key.to_vec()));
        loop {
            let (flushed, changed) = if forward {
                let range = (bound.clone(), Bound::Unbounded);
                (durable.range(range.clone()).next(), self.overlay.range(range).next())
            } else {
                let range = (Bound::Unbounded, bound.clone());
                (durable.range(range.clone()).next_back(), self.overlay.range(range).next_back())
            };
            let overlay_first = match (flushed, changed) {
                (_, None) => false,
                (None, Some(_)) => true,
                (Some((flushed, _)), Some((changed, _))) if forward => changed <= flushed,
                (Some((flushed, _)), Some((changed, _))) => changed >= flushed,
            };
            let (at, value) = if overlay_first {
                changed.map(|(at, value)| (at, value.clone()))?
            } else {
                flushed.map(|(at, value)| (at, Some(value.clone())))?
            };
            if at.0 != family {
                return None;
            }
            match value {
                Some(value) => return Some((at.1.clone(), value)),
                None => bound = Bound::Excluded(at.clone()),
            }
        }
    }

    /// Records a change in the overlay. Deleting a range marks each of its rows as deleted.
    fn apply(&mut self, change: Change) {
        match change {
            Change::Put { family, key, value } => {
                self.overlay.insert((family, key.into_vec()), Some(value.into()));
            }
            Change::Delete { family, key } => {
                self.overlay.insert((family, key.into_vec()), None);
            }
            Change::DeleteRange { family, from, to } => {
                let range = (family, from.into_vec())..(family, to.into_vec());
                let durable = self.durable.read().expect(POISONED);
                let flushed: Vec<_> = durable.range(range.clone()).map(|(key, _)| key.clone()).collect();
                let unflushed: Vec<_> = self.overlay.range(range).map(|(key, _)| key.clone()).collect();
                self.overlay.extend(flushed.into_iter().chain(unflushed).map(|key| (key, None)));
            }
        }
    }

    fn flush(&mut self) {
        let mut durable = self.durable.write().expect(POISONED);
        for (key, change) in std::mem::take(&mut self.overlay) {
            match change {
                Some(value) => durable.insert(key, value),
                None => durable.remove(&key),
            };
        }
    }
}

struct MemoryRows<'e> {
    engine: &'e MemoryEngine,
    family: Family,
    next: Vec<u8>,
    to: Vec<u8>,
    row: Option<Row>,
}

impl Rows for MemoryRows<'_> {
    fn next(&mut self) -> Result<Option<RowRef<'_>>, StoreError> {
        let row = self.engine.at_or_after(self.family, &self.next)?.filter(|(key, _)| *key < self.to);
        if let Some((key, _)) = &row {
            self.next.clone_from(key);
            self.next.push(0);
        }
        self.row = row;
        Ok(self.row.as_ref().map(|(key, value)| (key.as_slice(), value.as_ref())))
    }
}

impl Engine for MemoryEngine {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        Ok(self.images.read().expect(POISONED).get(&(family, key.to_vec())))
    }

    fn at_or_before(&self, family: Family, key: &[u8]) -> Result<Option<Row>, StoreError> {
        Ok(self.images.read().expect(POISONED).nearest(family, key, Direction::Backward))
    }

    fn at_or_after(&self, family: Family, key: &[u8]) -> Result<Option<Row>, StoreError> {
        Ok(self.images.read().expect(POISONED).nearest(family, key, Direction::Forward))
    }

    fn rows<'e>(&'e self, family: Family, from: &[u8], to: &[u8], _: usize) -> Box<dyn Rows + 'e> {
        Box::new(MemoryRows { engine: self, family, next: from.to_vec(), to: to.to_vec(), row: None })
    }

    fn write(&self, batch: WriteBatch) -> Result<(), StoreError> {
        let mut images = self.images.write().expect(POISONED);
        for change in batch.changes {
            images.apply(change);
        }
        Ok(())
    }

    fn flush(&self) -> Result<(), StoreError> {
        self.images.write().expect(POISONED).flush();
        Ok(())
    }

    fn stage(&self, batch: WriteBatch) -> Result<Staged, StoreError> {
        let row = |change| match change {
            Change::Put { key, value, .. } => (key.into_vec(), Bytes::from(value)),
            Change::Delete { .. } | Change::DeleteRange { .. } => unreachable!("only puts are written aside"),
        };
        let rows: Vec<Row> = batch.changes.into_iter().map(row).collect();
        assert!(rows.is_sorted_by(|(before, _), (after, _)| before < after), "what is written aside ascends");
        Ok(Staged::Rows(rows))
    }

    fn ingest(&self, family: Family, parts: Vec<Staged>) -> Result<(), StoreError> {
        let images = self.images.write().expect(POISONED);
        let mut durable = images.durable.write().expect(POISONED);
        for part in parts {
            let Staged::Rows(rows) = part else { unreachable!("this engine stages rows") };
            durable.extend(rows.into_iter().map(|(key, value)| ((family, key), value)));
        }
        Ok(())
    }

    fn delete_unreferenced(&self, family: Family, from: &[u8], to: &[u8]) -> Result<(), StoreError> {
        let range = (family, from.to_vec())..=(family, to.to_vec());
        let mut images = self.images.write().expect(POISONED);
        images.overlay.extract_if(range.clone(), |_, _| true).for_each(drop);
        images.durable.write().expect(POISONED).extract_if(range, |_, _| true).for_each(drop);
        Ok(())
    }

    fn checkpoint(&self, dir: &Path) -> Result<(), StoreError> {
        let rows = {
            let mut images = self.images.write().expect(POISONED);
            images.flush();
            images.durable.read().expect(POISONED).clone()
        };
        let number = self.checkpoints_count.fetch_add(1, Ordering::Relaxed);
        let image = encode_image(&rows);
        // An image that was received from a peer may have the same number.
        let name = format!("{number:06}-{:016x}.sst", xxh3_64(&image));
        let path = dir.join(&name);
        create_dir_durable(self.vfs.as_ref(), dir)
            .and_then(|()| replace_file(self.vfs.as_ref(), &path, &image))
            .and_then(|()| replace_file(self.vfs.as_ref(), &dir.join(MANIFEST_FILE), name.as_bytes()))
            .map_err(|error| StoreError::io("writing a checkpoint", &path, error))
    }

    fn scrub(&self) -> Result<(), StoreError> {
        Ok(())
    }

    fn usage(&self) -> Usage {
        let images = self.images.read().expect(POISONED);
        let flushed: usize = images.durable.read().expect(POISONED).values().map(Bytes::len).sum();
        let unflushed: usize = images.overlay.values().flatten().map(Bytes::len).sum();
        Usage { memory_bytes: (flushed + unflushed) as u64, disk_bytes: 0 }
    }
}

/// Encodes each row as family u8, key length u32, value length u32, key and value, and appends an xxh3-64 checksum.
fn encode_image(rows: &Image) -> Vec<u8> {
    let mut out = Vec::new();
    for ((family, key), value) in rows {
        out.push(*family as u8);
        out.extend_from_slice(&(key.len() as u32).to_le_bytes());
        out.extend_from_slice(&(value.len() as u32).to_le_bytes());
        out.extend_from_slice(key);
        out.extend_from_slice(value);
    }
    let checksum = xxh3_64(&out);
    out.extend_from_slice(&checksum.to_le_bytes());
    out
}

/// Reads the image that a checkpoint left in `dir`. Returns `None` if the directory has no checkpoint.
fn read_image(vfs: &dyn Vfs, dir: &Path) -> Result<Option<Image>, StoreError> {
    let read = |path: &Path| read_file(vfs, path).map_err(|error| StoreError::io("reading", path, error));
    let manifest = dir.join(MANIFEST_FILE);
    if !vfs.exists(&manifest) {
        return Ok(None);
    }
    let name = read(&manifest)?;
    let path = dir.join(String::from_utf8_lossy(&name).as_ref());
    match decode_image(&read(&path)?) {
        Some(image) => Ok(Some(image)),
        None => Err(StoreError::corrupt(format!("{} doesn't match its checksum", path.display()))),
    }
}

fn decode_image(bytes: &[u8]) -> Option<Image> {
    let (covered, checksum) = bytes.split_at_checked(bytes.len().checked_sub(8)?)?;
    if xxh3_64(covered).to_le_bytes() != checksum {
        return None;
    }
    let mut rows = Image::new();
    let mut decoder = crate::codec::Decoder::new(covered);
    while !decoder.is_empty() {
        let family = Family::from_u8(decoder.u8()?)?;
        let key_bytes = decoder.u32()? as usize;
        let value_bytes = decoder.u32()? as usize;
        let key = decoder.bytes(key_bytes)?.to_vec();
        rows.insert((family, key), Bytes::copy_from_slice(decoder.bytes(value_bytes)?));
    }
    Some(rows)
}
