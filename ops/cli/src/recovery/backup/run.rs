//! `jangbu backup run`: makes a full backup, and archives the log before and after it.
//!
//! 1. Archives the log from where the archive ends, before a new snapshot lets the node purge it.
//! 2. Stores the newest snapshot: its missing pieces, then its record.
//! 3. Archives the log after that; with --follow continuously, each segment within a few seconds.
//!
//! Invariants
//! * A new location is encrypted, unless --unencrypted is specified. A key is never generated: it could be lost.
//! * The archived log has no gap as long as the node still has the next entries; otherwise that is reported, and the
//!   log continues after a new full backup.
//! * A file's last piece is stored only when the file has the checksum that the node gave for it.
//! * A piece that is stored already is read and checked before a new full backup relies on it.
//! * A lost marker, piece or listed segment is reported. Without --follow, the command fails after its backup is
//!   stored.
//! * A segment is stored, and progress is recorded in the cluster, only while the location has this cluster's marker.
//! * Nothing of another cluster is stored, though one may come to answer at the same address.
//! * With --follow, a node, a leader or the storage may be away for a while: it retries, and changes to another node.
//! * With --follow, a refused token ends nothing: the backup waits for a new token in the token file.
//!
//! Not here: restoring (`restore.rs`).

use std::{
    collections::BTreeMap,
    path::PathBuf,
    time::{Duration, Instant},
};

use bytes::Bytes;
use clap::Args;
use indicatif::ProgressBar;
use jangbu_cluster::connection::GlobalOptions;
use jangbu_formats::backup::{
    repository::{Location, Repository},
    segment::{Builder, LogId, StateMark},
};
use jangbu_program::{
    clock::now_ns,
    failure::{Cause, Failure, Kind},
    interruption::{self, Shutdown},
    operator,
    output::{self, Output},
    progress, text,
};
use jangbu_proto::{
    cluster::v1::{ReadLogReply, ReadLogRequest, ReadSnapshotReply},
    reason,
};
use jangbu_raft_store::manifest::FileInfo;
use serde::Serialize;
use sha2::{Digest as _, Sha256};
use tokio::{
    task::JoinHandle,
    time::{sleep, sleep_until},
};
use xxhash_rust::xxh3::Xxh3;

use super::{
    LocationArguments,
    catalog::{Catalog, FullBackup, LogScope, PIECE_BYTES, named_pieces, piece_name, pieces},
    megabytes,
    read_ahead::ReadAhead,
    reporter::Reporter,
    snapshot_reader::{RateLimit, SnapshotReader, SnapshotSource},
};
use crate::recovery::old_formats;

/// A segment is stored when it has this size, before `--interval` is over.
const SEGMENT_BYTES: usize = 8 << 20;

/// How often `--follow` records its progress in the audit trail, where each record stays permanently.
const RECORD_INTERVAL: Duration = Duration::from_secs(300);

/// How often `--follow` records its progress while the cluster is idle.
const IDLE_RECORD_INTERVAL: Duration = Duration::from_secs(3_600);

/// The pause between two attempts of `--follow`.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The pause after a refused token. It is longer than other pauses, because a node logs and limits refused tokens.
const TOKEN_RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// The least time between two reports that the backup waits for a token.
const TOKEN_REPORT_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    pub location: LocationArguments,
    /// Create a new location without a key. Anyone who can read the location can then read every reference and memo.
    #[arg(long, env = "JANGBU_BACKUP_UNENCRYPTED", value_parser = clap::builder::BoolishValueParser::new())]
    pub unencrypted: bool,
    /// Keep archiving the log until interrupted (Ctrl-C or SIGTERM).
    #[arg(long)]
    pub follow: bool,
    /// With --follow, how long to collect entries before storing them, such as 2s.
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = text::duration)]
    pub interval: Duration,
    /// Rate limit for reading from the node, in MiB per second. The default doesn't slow down transfers. With --follow,
    /// the log is read without a limit.
    #[arg(long, value_name = "MIB", default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub rate: u32,
}

#[derive(Serialize)]
struct Report {
    location: String,
    cluster_id: String,
    node_id: u64,
    log_index: u64,
    digest: String,
    /// The size of the snapshot.
    bytes: String,
    /// The number of bytes that had to be copied.
    bytes_new: String,
    full_seconds: f64,
    /// The last entry that can be restored.
    restorable_to: u64,
    /// The log time of the full backup.
    #[serde(skip)]
    timestamp: u64,
}

impl Report {
    /// Describes a full backup for which nothing was copied.
    fn of(repository: &Repository, source: &SnapshotSource, full: &FullBackup) -> Report {
        Report {
            location: repository.location().to_owned(),
            cluster_id: source.status.cluster_id.clone(),
            node_id: source.status.node_id,
            log_index: full.last.index,
            digest: full.digest.clone(),
            bytes: full.bytes.to_string(),
            bytes_new: "0".into(),
            full_seconds: 0.0,
            restorable_to: full.last.index,
            timestamp: full.timestamp,
        }
    }
}

/// Progress of `--follow`, as JSON.
#[derive(Serialize)]
struct Archived {
    archived_to: u64,
    behind_ms: u64,
}

impl Arguments {
    /// Makes a full backup, and archives the log to its end. With `--follow`, it archives until a signal arrives, and
    /// retries after temporary failures.
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        if self.unencrypted && self.location.key_file.is_some() {
            return Err(Failure::usage("--unencrypted can't be combined with a key")
                .advise("remove --unencrypted or JANGBU_BACKUP_UNENCRYPTED, or --key-file or JANGBU_BACKUP_KEY_FILE"));
        }
        let mut token_wait = TokenWait::new(global, self.follow);
        loop {
            // `back_up` itself waits only while it follows the log. A start or a full backup begins again.
            match self.back_up(global, &mut token_wait).await {
                Err(failure) if token_wait.can_cure(&failure) => token_wait.report(&failure),
                // The cluster may be away, or the file half written, just when the next attempt is made.
                Err(failure) if token_wait.has_begun() && (is_temporary(&failure) || global.transport().is_err()) => {
                    output::note(format!("waiting: {failure}"));
                }
                ended => return ended,
            }
            sleep(TOKEN_RETRY_INTERVAL).await;
        }
    }

    async fn back_up(&self, global: &GlobalOptions, token_wait: &mut TokenWait) -> Result<(), Failure> {
        let location = self.location.location()?;
        let mut source = SnapshotSource::choose(global, previous_source_node(&location).await?).await?;
        let lost_marker = location.lost_marker().await?;
        self.check_new_location(&location).await?;
        let repository = location.claim(&source.status.cluster_id).await?;
        interruption::progress(format!(
            "data already stored in {} is kept and won't be copied again",
            repository.location()
        ));
        let canonical_location = repository.canonical_location()?;
        let cluster_id = repository.cluster_id().parse().expect("the location has the id that a node reported");
        let mut archiver = LogArchiver {
            repository: &repository,
            reporter: self.follow.then(|| Reporter::start(global, cluster_id, canonical_location.clone())),
            location: canonical_location,
            interval: self.interval,
            rate_limit: RateLimit::new(self.rate),
            is_log_paced: !self.follow,
            last_archived: LogId { term: 0, node_id: 0, index: 0 },
            last_entry: None,
            output: global.output,
            spinner: progress::spinner(format!("reading the contents of {}", repository.location())),
            follow: false,
            newest_full: LogId { term: 0, node_id: 0, index: 0 },
            recorded_at: tokio::time::Instant::now(),
            recorded_index: 0,
        };
        let mut shutdown = interruption::graceful_shutdown("storing the log entries that were read");
        // If no new full backup can be made, a restore needs the whole log after the last one.
        let scope = if source.status.state_damage.is_empty() { LogScope::Recent } else { LogScope::All };
        let catalog = shutdown.or(Catalog::read(&repository, scope)).await?;
        let mut losses = Vec::from_iter(lost_marker);
        losses.extend(shutdown.or(catalog.incomplete_fulls(&repository)).await?);
        if !catalog.lost_segments().is_empty() {
            // A concurrent `prune` may have removed segments after the records were listed, so the loss is confirmed.
            losses.extend(shutdown.or(Catalog::read(&repository, scope)).await?.lost_segments());
        }
        for loss in &losses {
            archiver.spinner.suspend(|| output::note(format!("warning: {loss}")));
        }
        // A damaged node sends no snapshot, but its log can continue a complete backup.
        let is_log_only = self.follow && losses.is_empty() && !source.status.state_damage.is_empty();
        let continued = catalog.newest().filter(|_| is_log_only).map(|full| Report::of(&repository, &source, full));
        archiver.resume(catalog, &source, &mut shutdown).await?;
        let mut report = match continued {
            Some(report) => {
                let note = "warning: every ready node has damaged state; continuing without a new full backup";
                archiver.spinner.suspend(|| output::note(note));
                report
            }
            None => shutdown.or(self.make_full_backup(&repository, &source, &mut archiver)).await?,
        };
        archiver.follow = self.follow;
        archiver.show_progress(report.timestamp)?;
        if self.follow {
            let note = format!("the full backup of cluster {} is stored; following its log", repository.cluster_id());
            archiver.spinner.suspend(|| output::note(note));
            archiver.record_in_cluster(&source).await?;
        }

        // The loop yields false if a signal arrives while it waits to retry: the archive may then lag behind.
        let is_current = loop {
            match archiver.archive_log(&source, &mut shutdown).await {
                Ok(()) => break true,
                Err(failure) if is_purged(&failure) && archiver.last_archived < archiver.newest_full => {
                    archiver.skip_purged_entries()
                }
                Err(failure) if token_wait.can_cure(&failure) => {
                    archiver.spinner.suspend(|| token_wait.report(&failure));
                    if shutdown.requested_within(TOKEN_RETRY_INTERVAL).await {
                        break false;
                    }
                }
                Err(failure) if self.follow && is_temporary(&failure) => {
                    archiver.spinner.suspend(|| output::note(format!("waiting: {failure}")));
                    if shutdown.requested_within(RETRY_INTERVAL).await {
                        break false;
                    }
                    // Another node may answer by then.
                    match shutdown.or(SnapshotSource::choose(global, Some(source.status.node_id))).await {
                        Ok(chosen) => source = chosen,
                        Err(failure) => {
                            archiver.spinner.suspend(|| output::note(format!("no other node is available: {failure}")))
                        }
                    }
                    if is_purged(&failure) {
                        report = shutdown.or(self.make_full_backup(&repository, &source, &mut archiver)).await?;
                    }
                }
                Err(failure) => return Err(failure),
            }
        };
        archiver.spinner.finish_and_clear();
        // The record resets the metric of the backup's lag.
        if is_current {
            archiver.record_in_cluster(&source).await?;
        } else {
            output::note(
                "warning: the backup was waiting to retry when it stopped, so it may be missing the most recent \
                 changes",
            );
        }
        // Only a signal ends `--follow`: that is success.
        if !self.follow {
            shutdown.check()?;
        }
        report.restorable_to = archiver.archived_to();
        output::show(global.output, &report, text_of)?;
        if self.follow || losses.is_empty() { Ok(()) } else { Err(objects_vanished(&repository)) }
    }

    /// Fails if the location is new, and neither a key nor `--unencrypted` was specified.
    async fn check_new_location(&self, location: &Location) -> Result<(), Failure> {
        if self.unencrypted || self.location.key_file.is_some() {
            return Ok(());
        }
        if location.lost_marker().await?.is_some() || location.open().await?.is_some() {
            return Ok(());
        }
        let why = format!("{} is a new backup location, so it needs an encryption key", self.location.location);
        Err(Failure::usage(why).advise(
            "create a key with `(umask 077; openssl rand -hex 32 > backup.key)`, and specify it with --key-file. Keep \
             a copy away from the backup, which can't be restored without it. To store the backup in plain text \
             instead, specify --unencrypted",
        ))
    }

    /// Makes a full backup. The log continues from it, unless the archived log already reaches further.
    async fn make_full_backup(
        &self,
        repository: &Repository,
        source: &SnapshotSource,
        archiver: &mut LogArchiver<'_>,
    ) -> Result<Report, Failure> {
        for _ in 0..RESTARTS_MAX {
            match self.copy_snapshot(repository, source, archiver).await {
                Err(failure) if failure.is_caused_by(Cause::SnapshotReplaced) => {
                    archiver.spinner.suspend(|| output::note(format!("starting again: {}", failure.message)));
                }
                done => return done,
            }
        }
        self.copy_snapshot(repository, source, archiver).await
    }

    /// Makes one attempt at a full backup. It reuses the pieces that earlier attempts have stored.
    async fn copy_snapshot(
        &self,
        repository: &Repository,
        source: &SnapshotSource,
        archiver: &mut LogArchiver<'_>,
    ) -> Result<Report, Failure> {
        let began = Instant::now();
        archiver.spinner.set_message(format!("waiting for a snapshot from node {}", source.status.node_id));
        source.snapshot().await?;
        // The pieces are listed before the snapshot is opened: a long listing would leave that call idle.
        let stored_pieces = repository.list("files").await?;
        let mut reader = SnapshotReader::open(&source.operator).await?;
        let first = reader.describe().await?;
        let mut full = FullBackup::new(&first.manifest, first.timestamp, source.status.node_id, now_ns())?;
        if archiver.newest_full < archiver.last_archived {
            full.log_before = Some((archiver.newest_full.index + 1, archiver.last_archived.index));
        }
        repository.check_cluster(&full.manifest()?.cluster_id)?;
        let bytes_new =
            copy_files(repository, &stored_pieces, &mut reader, &full, &mut archiver.rate_limit, &archiver.spinner)
                .await?;
        full.put(repository).await?;
        check_pieces(repository, &full).await?;
        archiver.newest_full = full.last;
        if archiver.last_archived.index == 0 {
            archiver.last_archived = full.last;
        }
        Ok(Report {
            bytes_new: bytes_new.to_string(),
            full_seconds: began.elapsed().as_secs_f64(),
            ..Report::of(repository, source, &full)
        })
    }
}

/// Decides whether the backup waits for a new token, and reports the wait.
struct TokenWait {
    /// The file in which a new token can arrive. It is `None` without `--follow`, because a script awaits such a run.
    file: Option<PathBuf>,
    reported_at: Option<Instant>,
}

impl TokenWait {
    fn new(global: &GlobalOptions, follow: bool) -> TokenWait {
        let file = if follow { global.credentials.renewable_token_file() } else { None };
        TokenWait { file, reported_at: None }
    }

    fn can_cure(&self, failure: &Failure) -> bool {
        self.file.is_some() && failure.is_unauthenticated
    }

    fn has_begun(&self) -> bool {
        self.reported_at.is_some()
    }

    fn report(&mut self, refusal: &Failure) {
        let Some(file) = &self.file else { return };
        if self.reported_at.is_none_or(|at| at.elapsed() >= TOKEN_REPORT_INTERVAL) {
            output::note(format!("waiting for a new token in {}: {refusal}", file.display()));
            self.reported_at = Some(Instant::now());
        }
    }
}

fn text_of(report: &Report) -> String {
    let bytes = |text: &str| megabytes(text.parse().unwrap_or(0));
    output::pairs([
        ("location", report.location.clone()),
        ("cluster", report.cluster_id.clone()),
        ("read from", format!("node {}", report.node_id)),
        (
            "full backup",
            format!(
                "as of entry {}, digest {}; {} ({} new) in {:.1} s",
                text::grouped(report.log_index),
                report.digest,
                bytes(&report.bytes),
                bytes(&report.bytes_new),
                report.full_seconds
            ),
        ),
        ("log", format!("up to entry {}", text::grouped(report.restorable_to))),
    ])
}

fn objects_vanished(repository: &Repository) -> Failure {
    let location = repository.location();
    let message = format!("the new backup is complete, but objects from earlier backups have vanished from {location}");
    Failure::new(Kind::Unhealthy, message).advise(
        "check whether a lifecycle rule expires objects: see \"Objects have vanished\" in docs/operating/backup.md",
    )
}

/// Returns the node that was read for the newest full backup. Fails if that backup has an old format.
async fn previous_source_node(location: &Location) -> Result<Option<u64>, Failure> {
    let Some(repository) = location.open().await? else { return Ok(None) };
    let catalog = Catalog::read(&repository, LogScope::None).await?;
    let Some(newest) = catalog.newest() else { return Ok(None) };
    if old_formats::backup::format_of(&repository, newest).is_some() {
        let why = format!("{} contains backups of an old format, which can only be restored", repository.location());
        return Err(Failure::new(Kind::Conflict, why).advise("use another location for new backups"));
    }
    Ok(Some(newest.node_id))
}

/// How often a full backup begins again because it has lost its snapshot with its token.
const RESTARTS_MAX: usize = 5;

/// Returns whether a retry can succeed. What was refused is refused again.
fn is_temporary(failure: &Failure) -> bool {
    is_purged(failure) || matches!(failure.kind, Kind::Unavailable | Kind::General)
}

fn is_purged(failure: &Failure) -> bool {
    failure.is_caused_by(Cause::IndexGone)
}

/// Checks that all pieces exist. From now on the record protects them from `prune`, which may have run meanwhile.
async fn check_pieces(repository: &Repository, full: &FullBackup) -> Result<(), Failure> {
    let stored_pieces = repository.list("files").await?;
    match full.pieces()?.into_iter().find(|(name, bytes)| stored_pieces.get(name) != Some(bytes)) {
        None => Ok(()),
        Some((name, _)) => Err(Failure::new(
            Kind::Unhealthy,
            format!("{} was removed during the backup", repository.named(&name)),
        )
        .advise(
            "check whether `backup prune` ran at the same time, then run the command again to copy the missing objects",
        )),
    }
}

/// Copies the pieces that are missing in the repository, and returns their size.
async fn copy_files(
    repository: &Repository,
    stored_pieces: &BTreeMap<String, u64>,
    reader: &mut SnapshotReader,
    full: &FullBackup,
    rate_limit: &mut RateLimit,
    spinner: &ProgressBar,
) -> Result<u64, Failure> {
    let bar = progress::bytes("backing up", full.bytes);
    spinner.set_message("");
    let files = full.manifest()?.files;
    let reused = ReadAhead::new(repository, files.iter().flat_map(|file| reusable_pieces(file, stored_pieces)));
    let mut copier = FileCopier { repository, reused, upload: None, reader, rate_limit, bar, bytes_new: 0 };
    for file in &files {
        copier.copy_file(file, stored_pieces).await?;
    }
    copier.finish_upload().await?;
    copier.bar.finish_and_clear();
    Ok(copier.bytes_new)
}

/// Returns the name and size of each piece at the start of a file that is stored already.
fn reusable_pieces(file: &FileInfo, stored_pieces: &BTreeMap<String, u64>) -> Vec<(String, u64)> {
    named_pieces(&file.xxh3_128, file.bytes).take_while(|(name, _)| stored_pieces.contains_key(name)).collect()
}

/// Copies the files of a node's snapshot into the repository, in pieces.
struct FileCopier<'a> {
    repository: &'a Repository,
    reused: ReadAhead<'a>,
    /// The task that stores a piece while the next piece is read from the node.
    upload: Option<JoinHandle<Result<(), Failure>>>,
    reader: &'a mut SnapshotReader,
    rate_limit: &'a mut RateLimit,
    bar: ProgressBar,
    bytes_new: u64,
}

impl FileCopier<'_> {
    /// Stores one file. The intact pieces at its start that are stored already are reused, and the rest is read from
    /// the node. Fails if the node's file doesn't match its checksum.
    async fn copy_file(&mut self, file: &FileInfo, stored_pieces: &BTreeMap<String, u64>) -> Result<(), Failure> {
        let mut reused_count = 0;
        let mut hasher = Xxh3::new();
        for (name, bytes) in reusable_pieces(file, stored_pieces) {
            match self.reused.piece(&name, bytes).await {
                Ok(stored) => hasher.update(&stored),
                Err(damage) if damage.kind == Kind::Unhealthy => {
                    self.bar.suspend(|| output::note(format!("copying it again: {damage}")));
                    break;
                }
                Err(failure) => return Err(failure),
            }
            self.reader.keep_alive(file).await?;
            reused_count += 1;
            self.bar.inc(bytes);
        }
        let is_whole = reused_count == pieces(file.bytes).count() as u64;
        let is_intact = if is_whole {
            has_checksum(file, &hasher)
        } else {
            self.copy_from_piece(file, reused_count, hasher).await?
        };
        if is_intact {
            return Ok(());
        }

        // An earlier attempt may have stored pieces that its node's disk had damaged, so the whole file is copied
        // again.
        if reused_count > 0 && self.copy_from_piece(file, 0, Xxh3::new()).await? {
            return Ok(());
        }
        Err(Failure::new(
            Kind::Unhealthy,
            format!("{}: {} doesn't match its checksum in the snapshot", self.reader.address, file.name),
        )
        .advise(
            "the file is damaged on the node's disk: back up from another node (--endpoints), and run jangbu \
             verify --deep",
        ))
    }

    /// Copies a file from piece number `first` on; `hasher` has hashed the pieces before it. Returns whether the file
    /// matches its checksum. If it doesn't, its last piece isn't stored.
    async fn copy_from_piece(&mut self, file: &FileInfo, first: u64, mut hasher: Xxh3) -> Result<bool, Failure> {
        self.reader.ask(&file.name, first * PIECE_BYTES).await;
        let mut piece = first;
        let mut gathered = Vec::new();
        loop {
            let ReadSnapshotReply { data, end, .. } = self.reader.next().await?;
            hasher.update(&data);
            gathered.extend_from_slice(&data);
            self.bar.inc(data.len() as u64);
            self.bytes_new += data.len() as u64;
            self.rate_limit.spend(data.len()).await;
            if end {
                break;
            }
            // The last piece is stored only when the checksum of all is right.
            while gathered.len() as u64 > PIECE_BYTES {
                let rest = gathered.split_off(PIECE_BYTES as usize);
                self.start_upload(name(file, piece), gathered).await?;
                piece += 1;
                gathered = rest;
            }
        }
        if !has_checksum(file, &hasher) {
            return Ok(false);
        }
        for bytes in gathered.chunks(PIECE_BYTES as usize) {
            self.start_upload(name(file, piece), bytes.to_vec()).await?;
            piece += 1;
        }
        Ok(true)
    }

    /// Waits until the previous piece is stored, and starts to store this piece.
    async fn start_upload(&mut self, name: String, piece: Vec<u8>) -> Result<(), Failure> {
        self.finish_upload().await?;
        let repository = self.repository.clone();
        self.upload = Some(tokio::spawn(async move { repository.put(&name, &piece).await }));
        Ok(())
    }

    async fn finish_upload(&mut self) -> Result<(), Failure> {
        let Some(upload) = self.upload.take() else { return Ok(()) };
        upload.await.map_err(std::io::Error::other)?
    }
}

fn has_checksum(file: &FileInfo, hasher: &Xxh3) -> bool {
    text::hex(&hasher.digest128().to_be_bytes()) == file.xxh3_128
}

fn name(file: &FileInfo, piece: u64) -> String {
    piece_name(&file.xxh3_128, file.bytes, piece)
}

/// Copies log entries into the repository, in segments.
struct LogArchiver<'a> {
    repository: &'a Repository,
    /// The repository's name in the audit trail. It is resolved only once, because a directory may vanish.
    location: String,
    /// The task that tells the nodes what is stored. It is `None` without --follow.
    reporter: Option<Reporter>,
    interval: Duration,
    rate_limit: RateLimit,
    /// Whether `rate_limit` applies to the log too. With --follow it doesn't: the backup would fall behind a log that
    /// grows faster.
    is_log_paced: bool,
    /// The last entry that is archived.
    last_archived: LogId,
    /// The last entry that was read from the archive or from a node, with its contents.
    last_entry: Option<(LogId, Bytes)>,
    output: Output,
    spinner: ProgressBar,
    follow: bool,
    /// The last entry of the newest full backup.
    newest_full: LogId,
    /// When the progress was last recorded in the cluster.
    recorded_at: tokio::time::Instant,
    /// The last entry that the cluster has recorded as archived by this run.
    recorded_index: u64,
}

impl LogArchiver<'_> {
    /// Continues where the archived log ends, if the node still has the next entries.
    async fn resume(
        &mut self,
        catalog: Catalog,
        source: &SnapshotSource,
        shutdown: &mut Shutdown,
    ) -> Result<(), Failure> {
        self.spinner.suspend(|| catalog.warn_of_damage());
        let Some(newest) = catalog.newest() else { return Ok(()) };
        self.newest_full = newest.last;
        self.last_archived = newest.last;
        let after = newest.last.index.max(catalog.listed_after());
        if let Some(span) = catalog.segments_after(after).last() {
            match super::verify::segment(self.repository, *span).await {
                Ok(mut segment) => {
                    self.last_archived = segment.last;
                    self.last_entry = segment.entries.pop().map(|(_, entry)| (segment.last, entry));
                }
                // The log is archived again from the full backup on, or a new full backup follows the damage.
                Err(failure) if failure.kind == Kind::Unhealthy => {
                    self.spinner.suspend(|| output::note(failure.message))
                }
                Err(failure) => return Err(failure),
            }
        }
        match self.archive_log(source, shutdown).await {
            // The gap is reported after the full backup that comes next.
            Err(failure) if is_purged(&failure) => Ok(()),
            done => done,
        }
    }

    /// Continues from the full backup, as the node has purged the entries before it.
    fn skip_purged_entries(&mut self) {
        self.spinner.suspend(|| {
            output::note(format!(
                "the node has purged the log from entry {} onwards: you can't restore to any point between that entry \
                 and entry {}",
                self.last_archived.index + 1,
                self.newest_full.index
            ));
        });
        self.last_archived = self.newest_full;
    }

    /// Opens a stream of the entries that aren't archived yet. Returns `None` if a signal arrives first.
    async fn open_log(
        &self,
        source: &SnapshotSource,
        shutdown: &mut Shutdown,
    ) -> Result<Option<tonic::Streaming<ReadLogReply>>, Failure> {
        let opened = async {
            let after_sha256 = match &self.last_entry {
                Some((id, entry)) if *id == self.last_archived => Sha256::digest(entry).to_vec().into(),
                _ => Bytes::new(),
            };
            let request = ReadLogRequest { after: Some(self.last_archived.into()), follow: self.follow, after_sha256 };
            let replies = source.operator.read_log(request).await?;
            // The cluster is checked after the stream is open, because from then on the stream stays with one node.
            self.check_cluster(source).await.map(|()| replies)
        };
        tokio::select! {
            biased;
            () = shutdown.requested() => Ok(None),
            replies = opened => replies.map(Some),
        }
    }

    /// Archives entries to the end of the log, or until a signal arrives.
    async fn archive_log(&mut self, source: &SnapshotSource, shutdown: &mut Shutdown) -> Result<(), Failure> {
        let Some(mut replies) = self.open_log(source, shutdown).await? else { return Ok(()) };
        let mut segment = Builder::after(self.last_archived);
        let mut began = tokio::time::Instant::now();
        loop {
            let can_be_stored = !segment.is_empty() && segment.mark().is_some();
            tokio::select! {
                biased;
                () = shutdown.requested() => return self.store_segment(&mut segment).await,
                () = sleep_until(began + self.interval), if can_be_stored => self.store_segment(&mut segment).await?,
                () = sleep_until(self.next_record_at()), if self.follow && segment.is_empty() => {
                    self.record_in_cluster(source).await?;
                }
                reply = replies.message() => match reply {
                    Ok(Some(reply)) => {
                        if segment.is_empty() {
                            began = tokio::time::Instant::now();
                        }
                        self.add_reply(&mut segment, reply).await?;
                    }
                    Ok(None) if self.follow => {
                        return Err(Failure::new(Kind::Unavailable, format!("{}: the log stream ended", source.operator.address)));
                    }
                    Ok(None) => return self.store_segment(&mut segment).await,
                    Err(status) => {
                        self.store_segment(&mut segment).await?;
                        if reason::details(&status).reason == reason::HISTORY_DIFFERS {
                            return Err(self.report_lost_history(source, status.message()).await);
                        }
                        if status.code() != tonic::Code::Unauthenticated {
                            return Err(operator::failure(&source.operator.address, &status));
                        }
                        // The stream's token has ended. The node refuses a new stream unless there is a new token.
                        let Some(reopened) = self.open_log(source, shutdown).await? else { return Ok(()) };
                        replies = reopened;
                    }
                },
            }
        }
    }

    /// Adds a reply's entries and digest to the segment, and stores the segment if it is full.
    async fn add_reply(&mut self, segment: &mut Builder, reply: ReadLogReply) -> Result<(), Failure> {
        let mut bytes = 0;
        for entry in reply.entries {
            bytes += entry.len();
            segment.push(entry.clone()).map_err(invalid)?;
            self.last_entry = Some((segment.last(), entry));
        }
        if let Some(mark) = reply.mark {
            segment.record(StateMark::from(mark)).map_err(invalid)?;
        }
        if self.is_log_paced {
            self.rate_limit.spend(bytes).await;
        }
        if segment.bytes() >= SEGMENT_BYTES { self.store_segment(segment).await } else { Ok(()) }
    }

    /// Stores the segment, unless it is empty, and begins the next one.
    async fn store_segment(&mut self, segment: &mut Builder) -> Result<(), Failure> {
        if segment.is_empty() {
            return Ok(());
        }
        self.repository.check_marker().await?;
        self.repository.put(&segment.span().name(), &segment.encode()).await?;
        self.last_archived = segment.last();
        self.show_progress(segment.mark().map_or(0, |mark| mark.timestamp))?;
        *segment = Builder::after(self.last_archived);
        Ok(())
    }

    fn archived_to(&self) -> u64 {
        self.last_archived.index.max(self.newest_full.index)
    }

    fn next_record_at(&self) -> tokio::time::Instant {
        // The last record is itself an entry, also in an idle cluster.
        let is_idle = self.archived_to() <= self.recorded_index + 1;
        let interval = if is_idle { IDLE_RECORD_INTERVAL } else { RECORD_INTERVAL };
        self.recorded_at + interval
    }

    /// Fails if the node that answers now belongs to another cluster. The log of a restored or recovered cluster may
    /// even continue the archived log.
    async fn check_cluster(&self, source: &SnapshotSource) -> Result<(), Failure> {
        self.repository.check_cluster(&text::hex(&source.operator.status().await?.cluster_id))
    }

    /// Records the backup in the cluster, for the metrics of all nodes and the audit trail. The backup is valid without
    /// that, so this fails only if its marker can't be confirmed.
    async fn record_in_cluster(&mut self, source: &SnapshotSource) -> Result<(), Failure> {
        self.repository.check_marker().await?;
        self.recorded_at = tokio::time::Instant::now();
        let recorded = async {
            self.check_cluster(source).await?;
            source.operator.record_backup(self.archived_to(), self.location.clone()).await
        };
        let outcome = recorded.await;
        match outcome {
            Ok(_) => self.recorded_index = self.archived_to(),
            Err(failure) => {
                self.spinner.suspend(|| output::note(format!("failed to record the backup in the cluster: {failure}")));
            }
        }
        Ok(())
    }

    /// Tells the cluster that it has lost entries which this backup has, so that its health fails. Returns the error.
    async fn report_lost_history(&self, source: &SnapshotSource, evidence: &str) -> Failure {
        if let Err(failure) = source.operator.report_lost_history(self.location.clone()).await {
            self.spinner.suspend(|| output::note(format!("failed to record the loss in the cluster: {failure}")));
        }
        Failure::new(Kind::Conflict, format!("the cluster has lost history: {evidence}")).advise(
            "its disks may have been restored from snapshots. Run `jangbu suspend writes`, keep this backup, and see \
             \"The cluster has lost history\" in docs/operating/recovery.md",
        )
    }

    /// Shows and reports how far the log is archived. `timestamp` is the log time of the last archived event.
    fn show_progress(&self, timestamp: u64) -> Result<(), Failure> {
        let archived_to = self.archived_to();
        if let Some(reporter) = &self.reporter {
            reporter.set_stored_index(archived_to);
        }
        self.spinner.set_message(format!("archived up to entry {}", text::grouped(archived_to)));
        if self.follow && self.output == Output::Json {
            let behind_ms = now_ns().saturating_sub(timestamp) / 1_000_000;
            output::json_line(&Archived { archived_to, behind_ms })?;
        }
        Ok(())
    }
}

fn invalid(why: String) -> Failure {
    Failure::general(format!("the node sent an invalid log: {why}"))
}
