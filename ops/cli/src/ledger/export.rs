//! `jangbu export`: writes accounts, transfers, expiries and postings as of one log entry, as CSV or Parquet.
//!
//! ```text
//!     state_copy           a snapshot of the cluster, or a backup  ──►  a copy of the state as of one entry
//!     formats/src/export   tables and manifest                     ──►  sums, compared with the replicas' digest
//! ```
//!
//! Invariants
//! * Everything is as of one entry, and the digest of what was written is the one that the replicas kept there, or the
//!   export fails.
//! * A directory under its final name is complete. Until then its name ends with `.exporting`; it is locked, and
//!   removed after an interruption or by the next export.
//! * Memory doesn't grow with the number of transfers.
//!
//! Not here: restoring a cluster, which needs a backup (`recovery/backup`).

pub mod state_copy;

use std::{
    collections::HashMap,
    fs, io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc::{self, Receiver, SyncSender},
    },
    thread,
    time::Instant,
};

use clap::Args;
use jangbu_cluster::{connection::GlobalOptions, private_directory};
use jangbu_formats::export::{
    columns::{Expiry, Row as _, TransferRow},
    manifest::{self, DeclaredLedger, Manifest, Sums, Tally},
    names::Names,
    postings::PostingRow,
    table::{Format, Written},
};
use jangbu_ledger::{Account, AccountId, Digest, EventNumber, JournalEvent};
use jangbu_program::{
    charts::name_of,
    clock,
    failure::{Failure, IoContext as _, Kind},
    interruption, output, progress,
    temporary_directory::TemporaryDirectory,
    text,
};
use jangbu_proto::chart::Charts;
use jangbu_raft_store::{StoreError, export_reader::ExportReader};
use serde::Serialize;

use self::state_copy::StateCopy;
use crate::recovery::{
    backup::{LocationArguments, megabytes, restore::Moment},
    new_node::sync_directory,
};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  # the cluster's current state
  jangbu export books-2026-11 --format parquet
  # the state at a given time, from a backup
  jangbu export books --from /mnt/backup/bank --time 2026-11-23T09:00:00Z

Writes accounts, transfers, expiries, postings and manifest.json. To compute totals, sum the postings, because \
transfers also include holds and voids. Requires the operator role for all ledgers, and enough disk space next to \
OUT for a copy of the state. An interrupted export leaves no files behind.")]
pub struct Arguments {
    /// The output directory. It must be empty or not yet exist, and can't be a symbolic link or a mount point.
    #[arg(value_name = "OUT")]
    pub out: PathBuf,
    /// The format of the tables: csv or parquet.
    #[arg(long, value_name = "FORMAT", value_parser = format, default_value = "csv")]
    pub format: Format,
    /// Export from a backup instead of the running cluster. Specify a directory or s3://BUCKET/PREFIX.
    #[arg(long, value_name = "LOCATION")]
    pub from: Option<String>,
    /// With --from, a file containing the backup encryption key.
    #[arg(long, value_name = "FILE", env = "JANGBU_BACKUP_KEY_FILE", hide_env_values = true)]
    pub key_file: Option<PathBuf>,
    /// With --from, export the state as of this log entry. Default: everything in the backup.
    #[arg(long, value_name = "INDEX", conflicts_with = "time", requires = "from")]
    pub index: Option<u64>,
    /// With --from, export the state as of this log time (RFC 3339, or nanoseconds since 1970).
    #[arg(long, value_name = "TIME", value_parser = text::timestamp, requires = "from")]
    pub time: Option<u64>,
    /// Rate limit for reading from the node, in MiB per second. The default doesn't slow down transfers.
    #[arg(long, value_name = "MIB", default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub rate: u32,
}

fn format(text: &str) -> Result<Format, String> {
    Format::ALL
        .into_iter()
        .find(|format| format.name() == text)
        .ok_or_else(|| format!("`{text}` is neither csv nor parquet"))
}

#[derive(Serialize)]
struct Report {
    directory: PathBuf,
    #[serde(flatten)]
    manifest: Manifest,
    seconds: f64,
}

impl Arguments {
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        let began = Instant::now();
        let work = Work::beside(&self.out)?;
        let copy = work.directory.path().join(COPY);
        let state = self.copy_state(global, &copy).await?;
        let mut shutdown = interruption::graceful_shutdown("");

        let cluster_id = state.cluster_id.clone();
        let contents = state.contents.clone();
        let charts = state.charts.clone();
        let directory = work.directory.path().to_owned();
        let format = self.format;
        let ended = Arc::new(AtomicBool::new(false));
        let watched = ended.clone();
        let mut writing =
            tokio::task::spawn_blocking(move || write(&contents, charts, cluster_id, format, &directory, &watched));
        let written = tokio::select! {
            biased;
            () = shutdown.requested() => {
                ended.store(true, Ordering::Relaxed);
                let _ = writing.await; // the directory is removed next: no thread may write there
                return Err(shutdown.failure());
            }
            written = &mut writing => written,
        };
        let manifest = written.map_err(|error| Failure::general(error.to_string()))??;
        drop(state);
        fs::remove_dir_all(&copy).during(|| copy.display().to_string())?;
        finish_directory(work.directory.path(), &self.out)?;
        let report = Report { directory: self.out, manifest, seconds: began.elapsed().as_secs_f64() };
        output::show(global.output, &report, text_of)
    }

    async fn copy_state(&self, global: &GlobalOptions, work: &Path) -> Result<StateCopy, Failure> {
        let Some(location) = &self.from else { return state_copy::of_cluster(global, work, self.rate).await };
        let location = LocationArguments { location: location.clone(), key_file: self.key_file.clone() };
        state_copy::of_backup(&location.existing(global).await?, Moment::of(self.index, self.time), work).await
    }
}

fn interrupted() -> Failure {
    Failure::general("interrupted: nothing was exported").advise("run the command again")
}

fn text_of(report: &Report) -> String {
    let Report { directory, manifest, seconds } = report;
    let bytes: u64 = manifest.files.iter().map(|file| file.bytes).sum();
    let of_transfers = manifest.sums.transfers_count as f64 / seconds.max(f64::EPSILON);
    let mut pairs = vec![
        ("directory", directory.display().to_string()),
        ("cluster", manifest.cluster_id.clone()),
        ("as of", format!("entry {}, log time {}", text::grouped(manifest.log_index), manifest.time)),
        ("state digest", format!("{}, matches the replicas", manifest.state_digest)),
        ("balances digest", manifest.sums.balances_digest.clone()),
        ("accounts", text::grouped(manifest.sums.accounts_count)),
        ("transfers", text::grouped(manifest.sums.transfers_count)),
        ("expiries", text::grouped(manifest.sums.expiries_count)),
    ];
    for ledger in &manifest.sums.ledgers {
        let sums = format!(
            "debits and credits are each {} posted, {} pending; transfers total {}",
            ledger.debits_posted, ledger.debits_pending, ledger.transfers_amount
        );
        let title = match manifest.declarations.iter().find(|declared| declared.ledger == ledger.ledger) {
            Some(declared) => format!("{} ({}), in minor units", declared.name, ledger.ledger),
            None => ledger.ledger.to_string(),
        };
        pairs.push(("ledger", format!("{title}: {sums}")));
    }
    pairs.push(("took", format!("{seconds:.1} s, {}; {of_transfers:.0} transfers per second", megabytes(bytes))));
    output::pairs(pairs)
}

/// Renames a complete directory to its final name. Durable when it returns.
fn finish_directory(work: &Path, into: &Path) -> Result<(), Failure> {
    // `DIR/.` can't be removed or replaced.
    let into = into.components().as_path();
    // The target is empty or doesn't exist.
    let _ = fs::remove_dir(into);
    fs::rename(work, into).during(|| format!("renaming {}", work.display()))?;
    sync_directory(into.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new(".")))
}

/// The directory to write to, `OUT.exporting`, locked until this is dropped.
struct Work {
    directory: TemporaryDirectory,
    /// The lock on the directory. The operating system releases it even if the process is killed.
    _lock: fs::File,
}

/// The subdirectory of `OUT.exporting` that holds the copied state.
const COPY: &str = "books";

impl Work {
    fn beside(out: &Path) -> Result<Work, Failure> {
        let path = private_directory::work_path(out, "exporting")?;
        private_directory::create(&path)?;
        let lock = fs::File::open(&path).during(|| path.display().to_string())?;
        if lock.try_lock().is_err() {
            return Err(Failure::new(Kind::Conflict, format!("another export is running in {}", path.display()))
                .advise("wait for it to finish, or specify another directory"));
        }
        clear(&path)?;
        Ok(Work { directory: TemporaryDirectory::new(path), _lock: lock })
    }
}

/// Removes what a killed export has left. Fails if there is anything else.
fn clear(directory: &Path) -> Result<(), Failure> {
    let failed = || directory.display().to_string();
    let tables = [Account::TABLE, TransferRow::TABLE, Expiry::TABLE, PostingRow::TABLE];
    let is_table = |name: &str| {
        let named = |format: &Format| tables.iter().any(|table| name == format!("{table}.{}", format.name()));
        Format::ALL.iter().any(named)
    };
    let left = fs::read_dir(directory).and_then(|entries| entries.collect::<io::Result<Vec<_>>>()).during(failed)?;
    let is_ours = |name: &str| [COPY, manifest::FILE_NAME].contains(&name) || is_table(name);
    if let Some(other) = left.iter().find(|entry| !entry.file_name().to_str().is_some_and(is_ours)) {
        return Err(Failure::new(Kind::Conflict, format!("{} is not part of an export", other.path().display()))
            .advise("move it, or specify another directory"));
    }
    for entry in left {
        let path = entry.path();
        let removed = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        removed.during(|| path.display().to_string())?;
    }
    Ok(())
}

/// Writes all tables, then the manifest. Blocks on the disk.
fn write(
    contents: &ExportReader,
    charts: Arc<Charts>,
    cluster_id: String,
    format: Format,
    directory: &Path,
    ended: &AtomicBool,
) -> Result<Manifest, Failure> {
    let mut copying = Copying { contents, ended, tally: Tally::default(), digest: Digest::EMPTY };
    let mut manifest = outline(contents, cluster_id, format);
    manifest.declarations = charts.iter().map(DeclaredLedger::from).collect();
    let (accounts_file, account_names) = copying.accounts(format, directory, charts.clone())?;
    manifest.files.push(accounts_file);
    let names = Arc::new(Names { charts, accounts: account_names });
    manifest.files.extend(copying.events(format, directory, &names)?);
    copying.check_digest()?;
    manifest.pendings_expiring_count = contents.pendings_expiring().map_err(unreadable)?;
    manifest.sums = copying.tally.finish();
    manifest.write(directory)?;
    Ok(manifest)
}

/// Returns the manifest, as yet without files, sums and declarations.
fn outline(contents: &ExportReader, cluster_id: String, format: Format) -> Manifest {
    Manifest {
        format_version: manifest::FORMAT_VERSION,
        format,
        cluster_id,
        log_index: contents.log_index(),
        time: text::timestamp_text(contents.timestamp()),
        timestamp: contents.timestamp().to_string(),
        state_digest: text::hex(&contents.digest().to_bytes()),
        exported_at: text::timestamp_text(clock::now_ns()),
        pendings_open_count: contents.pendings_open(),
        pendings_expiring_count: 0,
        sums: Sums::default(),
        files: Vec::new(),
        declarations: Vec::new(),
    }
}

fn unreadable(error: StoreError) -> Failure {
    Failure::general(error.to_string())
}

/// The most pieces of events that wait for the thread that writes the postings. They take 24 MiB and fill one Parquet
/// row group, so the other tables can advance while that thread encodes a group.
const QUEUED_PIECES_MAX: usize = 8;

/// Writes the postings of all events, which arrive in pieces and in order, beginning with the first event.
fn write_postings(
    format: Format,
    directory: &Path,
    names: &Arc<Names>,
    pieces: Receiver<Vec<JournalEvent>>,
) -> Result<Written, Failure> {
    let mut postings = format.create::<PostingRow>(directory, names)?;
    for (number, event) in (0u64..).zip(pieces.into_iter().flatten()) {
        if event.kind.records_transfer() {
            for posting in PostingRow::of(number, &event.transfer) {
                postings.push(&posting)?;
            }
        }
    }
    postings.finish()
}

/// Writes the tables, and sums them up.
struct Copying<'a> {
    contents: &'a ExportReader,
    ended: &'a AtomicBool,
    tally: Tally,
    /// The digest of everything that was written.
    digest: Digest,
}

impl Copying<'_> {
    /// Writes the accounts, and adds them to the digest and the sums. Also returns the names of the named accounts.
    fn accounts(
        &mut self,
        format: Format,
        directory: &Path,
        charts: Arc<Charts>,
    ) -> Result<(Written, HashMap<AccountId, String>), Failure> {
        let mut sink = format.create::<Account>(directory, &Arc::new(Names { charts, ..Names::default() }))?;
        let mut account_names = HashMap::new();
        let bar = progress::bar(Account::TABLE, self.contents.accounts_count());
        let mut next = 0;
        loop {
            let accounts = self.contents.accounts(next).map_err(unreadable)?;
            if accounts.is_empty() {
                bar.finish_and_clear();
                return Ok((sink.finish()?, account_names));
            }
            next += accounts.len() as u64;
            for account in &accounts {
                self.digest.add_account(account);
                self.tally.account(account);
                sink.push(account)?;
                if let Some(name) = name_of(account) {
                    account_names.insert(account.id, name.to_owned());
                }
            }
            bar.inc(accounts.len() as u64);
            self.check_interruption()?;
        }
    }

    /// Writes the transfers, the expiries and the postings. The postings have their own thread, because they have twice
    /// as many rows as the transfers.
    fn events(&mut self, format: Format, directory: &Path, names: &Arc<Names>) -> Result<[Written; 3], Failure> {
        let (sender, receiver) = mpsc::sync_channel(QUEUED_PIECES_MAX);
        thread::scope(|scope| {
            let postings_thread = scope.spawn(move || write_postings(format, directory, names, receiver));
            let other_tables = self.transfers_and_expiries(format, directory, names, sender);
            // This result is checked first, because a failure of that thread also makes the other tables fail.
            let postings = postings_thread.join().expect("writing the postings doesn't panic")?;
            let [transfers, expiries] = other_tables?;
            Ok([transfers, expiries, postings])
        })
    }

    /// Writes each event as a transfer or an expiry, adds it to the digest and the sums, and sends it to `postings`.
    fn transfers_and_expiries(
        &mut self,
        format: Format,
        directory: &Path,
        names: &Arc<Names>,
        postings: SyncSender<Vec<JournalEvent>>,
    ) -> Result<[Written; 2], Failure> {
        let authors = self.contents.authors().map_err(unreadable)?;
        self.digest.journal = self.digest.journal.wrapping_add(authors.digest());

        let mut transfers = format.create::<TransferRow>(directory, names)?;
        let mut expiries = format.create::<Expiry>(directory, names)?;
        let bar = progress::bar("events", self.contents.events_count());
        let mut next = 0;
        loop {
            let events = self.contents.events(EventNumber(next)).map_err(unreadable)?;
            if events.is_empty() {
                bar.finish_and_clear();
                // The postings can finish while these two tables do.
                drop(postings);
                return Ok([transfers.finish()?, expiries.finish()?]);
            }
            for event in &events {
                self.digest.add_event(EventNumber(next), event);
                if event.kind.records_transfer() {
                    self.tally.transfer(&event.transfer);
                    let author = authors.get(event.author);
                    transfers.push(&TransferRow { transfer: event.transfer.clone(), author })?;
                } else {
                    let expiry = Expiry { pending_id: event.transfer.id, timestamp: event.timestamp };
                    self.tally.expiry(&expiry);
                    expiries.push(&expiry)?;
                }
                next += 1;
            }
            bar.inc(events.len() as u64);
            postings.send(events).map_err(|_| Failure::general("failed to write the postings"))?;
            self.check_interruption()?;
        }
    }

    fn check_interruption(&self) -> Result<(), Failure> {
        if self.ended.load(Ordering::Relaxed) { Err(interrupted()) } else { Ok(()) }
    }

    /// Compares the digest of what was written with the one that the replicas kept.
    fn check_digest(&mut self) -> Result<(), Failure> {
        self.digest.journal = self.digest.journal.wrapping_add(self.contents.refused_digest().map_err(unreadable)?);
        let kept = self.contents.digest();
        if self.digest == kept {
            return Ok(());
        }
        let counted = text::hex(&self.digest.to_bytes());
        let kept = text::hex(&kept.to_bytes());
        Err(Failure::new(
            Kind::Unhealthy,
            format!("the exported state has digest {counted}, but the replicas have {kept}"),
        )
        .advise("nothing was exported; check the source node: jangbu verify --deep"))
    }
}
