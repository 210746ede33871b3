//! The RocksDB engine and its options. RocksDB's write-ahead log is disabled, because unflushed changes are replayed
//! from the Raft log.
//!
//! Each option has one of three purposes: to uphold an invariant of [`super::Engine`] (atomic flush, no flush on
//! close), to bound memory, or to avoid work that this workload doesn't need. Writes are infrequent and large, have
//! ascending keys, and come from one thread.
//!
//! Not here: what is written, and when (`flush.rs`).

use std::{
    collections::BTreeSet,
    io::ErrorKind as IoErrorKind,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use jangbu_raft_log::error::StoreError;
use rocksdb::{
    BlockBasedOptions, Cache, ColumnFamily, ColumnFamilyDescriptor, DB, DBCompressionType, DBRawIterator, ErrorKind,
    FlushOptions, IngestExternalFileOptions, LiveFile, Options, ReadOptions, SstFileWriter, WriteOptions,
    checkpoint::Checkpoint,
};

use super::{
    Change, DAMAGE_MARKER, Engine, EngineFactory, Row, RowRef, Rows, SCAN_AHEAD_BYTES, Staged, Usage, Visit,
    WriteBatch, deleted_files,
};
use crate::{codec::verify_checksum, schema::Family, snapshot::is_immutable};

/// The size of a memtable. It is far above what one flush writes (about 30 MiB per 256 k events), so that RocksDB never
/// flushes by itself.
const WRITE_BUFFER_BYTES: usize = 1 << 30;

/// Compaction moves whole files of the ascending families; this is how much it moves, or drops, at a time.
const FILE_BYTES: u64 = 64 << 20;

/// The size of a table's block. It is small, so that reading one page of 3 KiB reads little else.
const BLOCK_BYTES: usize = 4 << 10;

/// The size of a block of accounts. It is large, because their pages are only read sequentially.
const ACCOUNTS_BLOCK_BYTES: usize = 64 << 10;

/// The size of a file of accounts, about a fifth of a compressed stripe. Files are small, because compaction also
/// rewrites the accounts that share a file with either end of a stripe.
const ACCOUNTS_FILE_BYTES: u64 = 1 << 20;

/// The directory, in the database's, of tables that are not yet part of it.
const STAGED_DIR: &str = "staged";

/// The size of the accounts' base level, which exceeds what all accounts take. Only pages of accounts are rewritten
/// often. With a single level beneath the newest files, compaction moves each version once, not once per level.
const ACCOUNTS_LEVEL_BYTES: u64 = 1 << 40;

/// The default limit of open tables: half of a process's usual soft limit. Other tables are reopened when read.
const OPEN_FILES_DEFAULT: usize = 512;

/// The highest limit of open tables, which take a few KiB of memory each. Ten billion transfers need fewer tables.
const OPEN_FILES_MAX: usize = 200_000;

/// The number of keys in one batched read, as in RocksDB's own batches. Their blocks are pinned in memory, and are
/// still in the CPU's cache when they are visited.
const KEYS_PER_READ: usize = 32;

/// The number of RocksDB's background threads: one may move files while the other flushes.
const BACKGROUND_JOBS: i32 = 2;

/// RocksDB starts a write-back after this many bytes, so that dirty pages don't gather for one long stall.
const BYTES_PER_SYNC: u64 = 1 << 20;

/// The cache of an engine that doesn't use the shared one. It needs room only for the indexes of a few tables.
const PRIVATE_CACHE_BYTES: usize = 8 << 20;

#[derive(Clone)]
pub struct RocksEngines {
    /// The cache of blocks and of tables' indexes, shared by all engines that this factory opens.
    cache: Cache,
    compacts: bool,
    open_files_max: i32,
}

impl RocksEngines {
    pub fn new(cache_bytes: usize) -> RocksEngines {
        RocksEngines {
            cache: Cache::new_lru_cache(cache_bytes),
            compacts: true,
            open_files_max: OPEN_FILES_DEFAULT as i32,
        }
    }

    /// Sets how many files each state keeps open. One that is opened read-only keeps half as many.
    pub fn with_open_files_max(self, count: usize) -> RocksEngines {
        RocksEngines { open_files_max: count.min(OPEN_FILES_MAX) as i32, ..self }
    }

    /// Turns compaction off, so that in a simulation the set of files doesn't depend on RocksDB's own threads.
    pub fn without_compaction(self) -> RocksEngines {
        RocksEngines { compacts: false, ..self }
    }
}

impl RocksEngines {
    fn families(&self, compacts: bool) -> impl IntoIterator<Item = ColumnFamilyDescriptor> {
        Family::ALL.map(|family| {
            let mut options = family_options(family, &self.cache);
            options.set_disable_auto_compactions(!compacts);
            ColumnFamilyDescriptor::new(family.name(), options)
        })
    }

    fn open_with(&self, options: &Options, dir: &Path) -> Result<Arc<dyn Engine>, StoreError> {
        let is_damaged = dir.join(DAMAGE_MARKER).exists();
        let db = DB::open_cf_descriptors(options, dir, self.families(self.compacts && !is_damaged))
            .map_err(|error| failed("opening the state", dir, error))?;
        clear_staged(&dir.join(STAGED_DIR))?;
        Ok(Arc::new(RocksEngine { is_compaction_paused: is_damaged.into(), ..self.engine(db, dir) }))
    }

    fn engine(&self, db: DB, dir: &Path) -> RocksEngine {
        RocksEngine {
            db,
            dir: dir.to_owned(),
            cache: self.cache.clone(),
            staged_count: AtomicU64::new(0),
            rows: Mutex::default(),
            compacts: self.compacts,
            copying_back: Mutex::new(()),
            is_compaction_paused: AtomicBool::new(false),
        }
    }
}

impl std::fmt::Debug for RocksEngine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "RocksEngine({})", self.dir.display())
    }
}

impl EngineFactory for RocksEngines {
    fn create(&self, dir: &Path) -> Result<Arc<dyn Engine>, StoreError> {
        let mut options = database_options(self.open_files_max);
        options.create_if_missing(true);
        options.create_missing_column_families(true);
        self.open_with(&options, dir)
    }

    fn open(&self, dir: &Path) -> Result<Arc<dyn Engine>, StoreError> {
        self.open_with(&database_options(self.open_files_max), dir)
    }

    fn open_read_only(&self, dir: &Path) -> Result<Arc<dyn Engine>, StoreError> {
        let mut options = Options::default();
        options.set_max_open_files(self.open_files_max / 2);
        options.set_skip_stats_update_on_db_open(true);
        let db =
            DB::open_cf_descriptors_read_only(&options, dir, self.families(false), false).map_err(
                |error| match error.kind() {
                    // A truncated manifest may not list all column families.
                    ErrorKind::InvalidArgument => corrupt("opening", dir, &error),
                    _ => read_failed("opening", dir, error),
                },
            )?;
        Ok(Arc::new(self.engine(db, dir)))
    }

    fn open_uncached(&self, dir: &Path) -> Result<Arc<dyn Engine>, StoreError> {
        RocksEngines { cache: Cache::new_lru_cache(PRIVATE_CACHE_BYTES), ..*self }.open_read_only(dir)
    }

    fn forget(&self, _dir: &Path) {}
}

fn database_options(open_files_max: i32) -> Options {
    let mut options = Options::default();
    // All families must become durable together. Without a write-ahead log, only an atomic flush ensures that.
    options.set_atomic_flush(true);
    // Closing the database must be like a crash: nothing becomes durable except by our own flush.
    options.set_avoid_flush_during_shutdown(true);
    options.set_paranoid_checks(true);
    options.set_force_consistency_checks(true);
    options.set_allow_concurrent_memtable_write(false);
    options.set_max_open_files(open_files_max);
    options.set_max_background_jobs(BACKGROUND_JOBS);
    options.set_bytes_per_sync(BYTES_PER_SYNC);
    options.set_skip_stats_update_on_db_open(true);
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
    options.set_keep_log_file_num(4);
    options.set_max_log_file_size(4 << 20);
    options
}

fn family_options(family: Family, cache: &Cache) -> Options {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    table.set_block_size(if family == Family::Accounts { ACCOUNTS_BLOCK_BYTES } else { BLOCK_BYTES });
    table.set_cache_index_and_filter_blocks(true);
    table.set_pin_l0_filter_and_index_blocks_in_cache(true);

    let mut options = Options::default();
    options.set_block_based_table_factory(&table);
    options.set_write_buffer_size(WRITE_BUFFER_BYTES);
    options.set_target_file_size_base(if family == Family::Accounts { ACCOUNTS_FILE_BYTES } else { FILE_BYTES });
    options.set_max_bytes_for_level_base(if family == Family::Accounts {
        ACCOUNTS_LEVEL_BYTES
    } else {
        4 * FILE_BYTES
    });
    options.set_compression_type(match family {
        // Accounts have many zeros, and compress to a third. LZ4 costs less than writing the bytes that it saves.
        Family::Accounts => DBCompressionType::Lz4,
        // The values of these families are packed already.
        Family::Meta | Family::Journal | Family::Runs | Family::Rows => DBCompressionType::None,
    });
    options
}

/// Removes what a crash left staged.
fn clear_staged(dir: &Path) -> Result<(), StoreError> {
    let cleared = match std::fs::remove_dir_all(dir) {
        Err(error) if error.kind() != IoErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => std::fs::create_dir(dir),
    };
    cleared.map_err(|error| StoreError::io("clearing", dir, error))
}

/// Removes a checkpoint's option files, since options are set at each opening, and its empty write-ahead log.
fn remove_unneeded_files(checkpoint: &Path) -> std::io::Result<()> {
    for entry in std::fs::read_dir(checkpoint)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if name.starts_with("OPTIONS-") || name.ends_with(".log") {
            std::fs::remove_file(&path)?;
        }
    }
    Ok(())
}

pub struct RocksEngine {
    db: DB,
    dir: PathBuf,
    cache: Cache,
    /// The number of files that were staged so far, which names the next file.
    staged_count: AtomicU64,
    /// The buffer of the batch that is being written. It is reused, so that a flush needn't get tens of megabytes of
    /// zeroed memory from the operating system.
    rows: Mutex<rocksdb::WriteBatch>,
    /// Whether compaction runs while it isn't paused.
    compacts: bool,
    is_compaction_paused: AtomicBool,
    /// Held while deleted tables are copied back, which the scrubber and a snapshot may attempt simultaneously.
    copying_back: Mutex<()>,
}

impl RocksEngine {
    fn family(&self, family: Family) -> &ColumnFamily {
        self.db.cf_handle(family.name()).expect("every family was made when the database was opened")
    }

    fn failed(&self, doing: &'static str, error: rocksdb::Error) -> StoreError {
        failed(doing, &self.dir, error)
    }

    fn read_failed(&self, error: rocksdb::Error) -> StoreError {
        read_failed("reading", &self.dir, error)
    }

    /// Returns the paths of the live tables, of RocksDB's file `CURRENT`, and of the manifest that `CURRENT` names.
    fn needed_files(&self) -> Result<Vec<PathBuf>, StoreError> {
        let tables = self.db.live_files().map_err(|error| self.failed("listing the tables of", error))?;
        let mut paths: Vec<PathBuf> = tables.iter().map(|table| self.dir.join(file_name(table))).collect();
        let current = self.dir.join("CURRENT");
        if let Ok(manifest) = std::fs::read_to_string(&current) {
            paths.push(self.dir.join(manifest.trim_end()));
        }
        paths.push(current);
        Ok(paths)
    }

    /// Verifies the rows of one table, including those that a newer table has replaced or deleted. `live_numbers` has
    /// the file numbers of all tables.
    fn verify_table(&self, table: &LiveFile, live_numbers: Arc<BTreeSet<u64>>) -> Result<(), StoreError> {
        let family = Family::ALL.into_iter().find(|family| family.name() == table.column_family_name);
        let (Some(family), Some(first), Some(last)) = (family, &table.start_key, &table.end_key) else { return Ok(()) };
        let number = file_number(table);

        let mut options = ReadOptions::default();
        options.set_readahead_size(SCAN_AHEAD_BYTES);
        options.set_iterate_upper_bound([last.as_slice(), &[0]].concat());
        options.fill_cache(false);
        #[allow(deprecated, reason = "no other option keeps an iterator from skipping the blocks of deleted rows")]
        options.set_ignore_range_deletions(true);
        // An ingested table doesn't record its final file number, so only the key range selects it.
        options.set_table_filter(move |properties| {
            let recorded = properties.orig_file_number();
            Some(recorded) == number || !live_numbers.contains(&recorded)
        });
        let mut iterator = self.db.raw_iterator_cf_opt(self.family(family), options);
        iterator.seek(first);
        let mut rows = RocksRows { engine: self, iterator, must_advance: false };
        while let Some((key, value)) = rows.next()? {
            verify_checksum(family, key, value)?;
        }
        Ok(())
    }

    /// Returns a copy of the iterator's current row, or `None` if the iterator has run out of rows.
    fn row(&self, iterator: &DBRawIterator<'_>) -> Result<Option<Row>, StoreError> {
        match iterator.item() {
            Some((key, value)) => Ok(Some((key.to_vec(), Bytes::copy_from_slice(value)))),
            None => iterator.status().map(|()| None).map_err(|error| self.read_failed(error)),
        }
    }
}

/// Returns the name of a table's file, which RocksDB reports with a leading slash.
fn file_name(table: &LiveFile) -> &str {
    table.name.trim_start_matches('/')
}

fn file_number(table: &LiveFile) -> Option<u64> {
    file_name(table).strip_suffix(".sst")?.parse().ok()
}

struct RocksRows<'e> {
    engine: &'e RocksEngine,
    iterator: DBRawIterator<'e>,
    /// Whether the iterator's current row has been returned.
    must_advance: bool,
}

impl Rows for RocksRows<'_> {
    fn next(&mut self) -> Result<Option<RowRef<'_>>, StoreError> {
        if std::mem::replace(&mut self.must_advance, true) {
            self.iterator.next();
        }
        if self.iterator.valid() {
            return Ok(self.iterator.item());
        }
        // An exhausted iterator must not be advanced, even if this method is called again.
        self.must_advance = false;
        self.iterator.status().map(|()| None).map_err(|error| self.engine.read_failed(error))
    }
}

/// Returns whether a missing file is a table, and was copied back. Its snapshots may have been deleted along with it.
fn copy_back_table(path: &Path) -> bool {
    if !is_immutable(&path.to_string_lossy()) {
        return false;
    }
    let copied = deleted_files::copy_back(path);
    match &copied {
        Ok(()) => tracing::error!(path = %path.display(), "a table of the state was deleted, and was copied back"),
        Err(error) => tracing::error!(path = %path.display(), %error, "failed to copy a deleted table back"),
    }
    copied.is_ok()
}

fn failed(doing: &'static str, dir: &Path, error: rocksdb::Error) -> StoreError {
    // Flushes, compactions and checkpoints read too, and their directory may be away for a moment. Neither changes any
    // data, so the state may turn out to be intact. RocksDB reports the call and its error only as text.
    let says = |text: &str| error.as_ref().contains(text);
    let is_read_error = says("Input/output error") && (says("While pread") || says("While reading file"));
    let is_directory_away = says("No such file or directory") && says("While open a file for appending");
    if is_read_error || is_directory_away {
        return StoreError::unreadable_file(dir, error);
    }
    if error.kind() == ErrorKind::Corruption || says("No such file or directory") {
        return corrupt(doing, dir, &error);
    }
    StoreError::Engine { doing, path: dir.to_owned(), reason: error.into_string() }
}

/// Converts the error of a read, for which `EIO` means an unreadable sector. RocksDB reports only the error's text.
fn read_failed(doing: &'static str, dir: &Path, error: rocksdb::Error) -> StoreError {
    if error.as_ref().contains("Input/output error") {
        return StoreError::unreadable_file(dir, error);
    }
    // A table with a damaged footer can look like one of an unknown format.
    if error.kind() == ErrorKind::NotSupported {
        return corrupt(doing, dir, &error);
    }
    failed(doing, dir, error)
}

fn corrupt(doing: &str, dir: &Path, error: &rocksdb::Error) -> StoreError {
    StoreError::corrupt(format!("{doing} {}: {error}", dir.display()))
}

impl Engine for RocksEngine {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let value = self.db.get_pinned_cf(self.family(family), key).map_err(|error| self.read_failed(error))?;
        Ok(value.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn get_many(&self, family: Family, keys: &[&[u8]], visit: &mut Visit<'_>) -> Result<(), StoreError> {
        for keys in keys.chunks(KEYS_PER_READ) {
            for (key, value) in keys.iter().zip(self.db.batched_multi_get_cf(self.family(family), keys, false)) {
                if let Some(value) = value.map_err(|error| self.read_failed(error))? {
                    visit(key, &value)?;
                }
            }
        }
        Ok(())
    }

    fn at_or_before(&self, family: Family, key: &[u8]) -> Result<Option<Row>, StoreError> {
        let mut iterator = self.db.raw_iterator_cf(self.family(family));
        iterator.seek_for_prev(key);
        self.row(&iterator)
    }

    fn at_or_after(&self, family: Family, key: &[u8]) -> Result<Option<Row>, StoreError> {
        let mut iterator = self.db.raw_iterator_cf(self.family(family));
        iterator.seek(key);
        self.row(&iterator)
    }

    fn rows<'e>(&'e self, family: Family, from: &[u8], to: &[u8], ahead_bytes: usize) -> Box<dyn Rows + 'e> {
        let mut options = ReadOptions::default();
        options.set_readahead_size(ahead_bytes);
        options.set_iterate_upper_bound(to.to_vec());
        options.fill_cache(false);
        let mut iterator = self.db.raw_iterator_cf_opt(self.family(family), options);
        iterator.seek(from);
        Box::new(RocksRows { engine: self, iterator, must_advance: false })
    }

    fn write(&self, batch: WriteBatch) -> Result<(), StoreError> {
        let mut rows = self.rows.lock().expect("no holder of this lock panics");
        rows.clear();
        for change in batch.changes {
            match change {
                Change::Put { family, key, value } => rows.put_cf(self.family(family), key, value),
                Change::Delete { family, key } => rows.delete_cf(self.family(family), key),
                Change::DeleteRange { family, from, to } => rows.delete_range_cf(self.family(family), from, to),
            }
        }
        let mut options = WriteOptions::default();
        options.disable_wal(true);
        self.db.write_opt(&rows, &options).map_err(|error| self.failed("writing", error))
    }

    fn flush(&self) -> Result<(), StoreError> {
        let families = Family::ALL.map(|family| self.family(family));
        let mut options = FlushOptions::default();
        options.set_wait(true);
        self.db.flush_cfs_opt(&families.each_ref(), &options).map_err(|error| self.failed("flushing", error))
    }

    fn stage(&self, batch: WriteBatch) -> Result<Staged, StoreError> {
        let number = self.staged_count.fetch_add(1, Ordering::Relaxed);
        let path = self.dir.join(STAGED_DIR).join(format!("{number:06}.sst"));
        let Some(Change::Put { family, .. }) = batch.changes.first() else { unreachable!("what is staged is a put") };
        let options = family_options(*family, &self.cache);
        let write = || {
            let mut table = SstFileWriter::create(&options);
            table.open(&path)?;
            for change in &batch.changes {
                let Change::Put { key, value, .. } = change else { unreachable!("only puts are written aside") };
                table.put(key, value)?;
            }
            table.finish()
        };
        write().map_err(|error| failed("writing", &path, error))?;
        Ok(Staged::File(path))
    }

    fn ingest(&self, family: Family, parts: Vec<Staged>) -> Result<(), StoreError> {
        let path = |part| match part {
            Staged::File(path) => path,
            Staged::Rows(_) => unreachable!("this engine stages files"),
        };
        let mut options = IngestExternalFileOptions::default();
        options.set_move_files(true);
        // Only overlapping rows would need a flush, and the contract of `Engine::ingest` forbids them.
        options.set_allow_blocking_flush(false);
        let paths: Vec<PathBuf> = parts.into_iter().map(path).collect();
        let ingested = self.db.ingest_external_file_cf_opts(self.family(family), &options, paths);
        ingested.map_err(|error| self.failed("ingesting", error))
    }

    fn delete_unreferenced(&self, family: Family, from: &[u8], to: &[u8]) -> Result<(), StoreError> {
        let dropped = self.db.delete_file_in_range_cf(self.family(family), from, to);
        dropped.map_err(|error| self.failed("releasing tables", error))
    }

    fn checkpoint(&self, dir: &Path) -> Result<(), StoreError> {
        // The flush that this includes is atomic over the families, and with it the copy.
        Checkpoint::new(&self.db)
            .and_then(|checkpoint| checkpoint.create_checkpoint(dir))
            .map_err(|error| failed("creating a checkpoint in", dir, error))?;
        remove_unneeded_files(dir).map_err(|error| StoreError::io("clearing a checkpoint in", dir, error))
    }

    fn scrub(&self) -> Result<(), StoreError> {
        self.db.verify_checksum().map_err(|error| self.read_failed(error))
    }

    fn check_files(&self) -> Result<(), StoreError> {
        let _copying = self.copying_back.lock().expect("no holder of this lock panics");
        let mut missing = self.needed_files()?;
        missing.retain(|path| matches!(path.try_exists(), Ok(false)));
        // A compaction may have deleted tables since they were listed.
        let still_needed = self.needed_files()?;
        missing.retain(|path| still_needed.contains(path) && !copy_back_table(path));
        match missing.first() {
            Some(path) => Err(StoreError::corrupt(format!("{} is missing", path.display()))),
            None => Ok(()),
        }
    }

    fn verify_tables(&self, names: &BTreeSet<String>) -> Result<(), StoreError> {
        let tables = self.db.live_files().map_err(|error| self.failed("listing the tables of", error))?;
        let live_numbers: Arc<BTreeSet<u64>> = Arc::new(tables.iter().filter_map(file_number).collect());
        for table in tables.iter().filter(|table| names.contains(file_name(table))) {
            self.verify_table(table, live_numbers.clone())?;
        }
        Ok(())
    }

    fn set_compaction_paused(&self, is_paused: bool) {
        self.is_compaction_paused.store(is_paused, Ordering::Relaxed);
        let options = [("disable_auto_compactions", if is_paused || !self.compacts { "true" } else { "false" })];
        for family in Family::ALL {
            if let Err(error) = self.db.set_options_cf(self.family(family), &options) {
                tracing::warn!(%error, is_paused, "failed to pause or resume compaction");
            }
        }
    }

    fn is_compaction_paused(&self) -> bool {
        self.is_compaction_paused.load(Ordering::Relaxed)
    }

    fn usage(&self) -> Usage {
        let sum = |property: &str| -> u64 {
            Family::ALL
                .iter()
                .filter_map(|family| self.db.property_int_value_cf(self.family(*family), property).ok().flatten())
                .sum()
        };
        Usage {
            memory_bytes: sum("rocksdb.cur-size-all-mem-tables") + sum("rocksdb.estimate-table-readers-mem"),
            disk_bytes: sum("rocksdb.total-sst-files-size"),
        }
    }
}
