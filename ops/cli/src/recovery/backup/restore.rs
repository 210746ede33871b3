//! `jangbu backup restore`: creates the data directory of a new cluster's first node from a backup.
//!
//! 1. Picks the newest full backup before the wanted moment, and the log segments after it.
//! 2. Marks the directory as unfinished, copies the files into it, and applies log entries up to the moment.
//! 3. Compares the digest with the recorded one at the end of each segment, and with the next one after the moment.
//! 4. Makes the node its new cluster's only member, with writes suspended, and removes the mark.
//!
//! Invariants
//! * If a digest differs from the recorded one, the restore fails.
//! * It reaches the wanted moment, or fails: it never stops at a gap unless `--index` names an entry before it.
//! * It continues only a restore of the same full backup, and only one that hasn't passed the wanted moment.
//! * No node starts with the directory until the restore is complete.
//! * The cluster has a new id, and its audit trail records what it was restored from.
//!
//! Not here: how snapshot and entries become a state (`raft_store::restore`), and how a backup of an old format is
//! converted (`old_formats.rs`).

use std::{
    path::{Path, PathBuf},
    time::Instant,
};

use bytes::Bytes;
use clap::Args;
use jangbu_cluster::connection::GlobalOptions;
use jangbu_formats::backup::{
    repository::Repository,
    segment::{Segment, Span, StateMark},
};
use jangbu_program::{
    failure::{Failure, Kind},
    interruption, output, progress, text,
};
use jangbu_proto::entry::NodeInfo;
use jangbu_raft_store::{
    Identity, LogId, StoreError,
    restore::{RestoreError, Restoring},
    type_config::decode_entry,
};
use serde::Serialize;

use super::{
    LocationArguments,
    catalog::{Catalog, FullBackup, LogScope, PIECE_BYTES, named_pieces},
    read_ahead::ReadAhead,
    verify,
};
use crate::recovery::{
    Divergence,
    new_node::{self, NewNode, check_node_id},
    old_formats::{self, replay::Replay, workspace::Workspace},
};

/// How many segments after the wanted moment are searched for a recorded digest, at most: their changes are kept in
/// memory.
const SEGMENTS_AHEAD_MAX: usize = 16;

#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    pub location: LocationArguments,
    #[command(flatten)]
    pub node: NewNode,
    /// Restore up to this log entry. Default: everything in the backup.
    #[arg(long, value_name = "INDEX", conflicts_with = "time")]
    pub index: Option<u64>,
    /// Restore up to this log time (RFC 3339, or nanoseconds since 1970), and omit everything after it.
    #[arg(long, value_name = "TIME", value_parser = text::timestamp)]
    pub time: Option<u64>,
}

/// The moment to restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    End,
    Index(u64),
    Time(u64),
}

impl Moment {
    /// Returns the moment that `--index` or `--time` names, or the end if neither is given.
    pub fn of(index: Option<u64>, time: Option<u64>) -> Moment {
        match (index, time) {
            (Some(index), _) => Moment::Index(index),
            (_, Some(time)) => Moment::Time(time),
            _ => Moment::End,
        }
    }
}

/// The result of a restore.
#[derive(Debug, Serialize)]
pub struct Restored {
    pub directory: PathBuf,
    pub node_id: u64,
    pub cluster_id: String,
    /// The id of the cluster that was backed up.
    pub source_cluster_id: String,
    /// The last restored log entry of the old cluster.
    pub log_index: u64,
    /// The log time of the last restored event.
    pub time: String,
    pub digest: String,
    pub events_count: u64,
    /// The indexes at which the digest was compared with a recorded one: the last up to `log_index`, and the first
    /// after it.
    pub verified_at: Vec<u64>,
    pub seconds: f64,
}

impl Restored {
    /// Returns a sentence that says at which entries the restored digest was verified.
    pub fn proof(&self) -> String {
        let Some(last) = self.verified_at.last() else {
            return "no digest was compared: none is recorded after the point where this attempt resumed".to_owned();
        };
        let proven: Vec<String> = self.verified_at.iter().map(|index| text::grouped(*index)).collect();
        let mut proof = format!("matches the recorded digest at entry {}", proven.join(" and at entry "));
        if *last < self.log_index {
            proof.push_str(
                "; no later digest is recorded, so later entries were verified only by their checksums and order",
            );
        }
        proof
    }
}

impl Arguments {
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        let moment = Moment::of(self.index, self.time);
        let NewNode { into, node_id, .. } = &self.node;
        self.node.check_directory()?;
        interruption::progress(format!("restored so far: {}", into.display()));
        let repository = self.location.existing(global).await?;
        let restored = restore(&repository, moment, into, *node_id, self.node.info()).await?;
        output::show(global.output, &restored, text_of)
    }
}

/// Returns the report of a restore, followed by the operator's next steps.
fn text_of(restored: &Restored) -> String {
    let pairs = output::pairs([
        ("directory", restored.directory.display().to_string()),
        ("new cluster", restored.cluster_id.clone()),
        ("backup of cluster", restored.source_cluster_id.clone()),
        (Divergence::LABEL, Divergence { log_index: restored.log_index, time: restored.time.clone() }.to_string()),
        ("digest", restored.digest.clone()),
        ("verified", restored.proof()),
        ("took", format!("{:.1} s", restored.seconds)),
    ]);
    format!("{pairs}\n\n{}", new_node::instructions(restored.node_id, &restored.directory))
}

/// Creates the data directory of a new cluster's only node, with the state at `moment`.
pub async fn restore(
    repository: &Repository,
    moment: Moment,
    into: &Path,
    node_id: u64,
    node: NodeInfo,
) -> Result<Restored, Failure> {
    let began = Instant::now();
    let plan = Plan::make(repository, moment).await?;
    plan.check_node_id(node_id)?;
    let mut restorer = Restorer::open(repository, &plan, into, node_id).await?;
    restorer.copy_files().await?;
    let (at, mark) = restorer.apply_entries().await?;
    let divergence = Divergence::new(at.index, mark.timestamp);
    let detail = format!(
        "of cluster {} from {}, digest {}; {} {divergence}",
        repository.cluster_id(),
        repository.location(),
        mark.digest,
        Divergence::LABEL,
    );
    let identity = restorer.create_cluster(at, node, detail).await?;
    let verified_at = restorer.verified_at;
    let events_count = restorer.events_count;
    drop(restorer.restoring);
    new_node::mark_finished(into)?;
    Ok(Restored {
        directory: into.to_owned(),
        node_id,
        cluster_id: text::hex(&identity.cluster_id.unwrap_or_default()),
        source_cluster_id: repository.cluster_id().to_owned(),
        log_index: at.index,
        time: divergence.time,
        digest: mark.digest,
        events_count,
        verified_at,
        seconds: began.elapsed().as_secs_f64(),
    })
}

/// Restores a state to read, in a directory that no node starts with.
pub async fn restore_state(
    repository: &Repository,
    moment: Moment,
    work: &Path,
    node_id: u64,
) -> Result<Restoring, Failure> {
    let plan = Plan::make(repository, moment).await?;
    let mut restorer = Restorer::open(repository, &plan, work, node_id).await?;
    restorer.copy_files().await?;
    restorer.apply_entries().await?;
    Ok(restorer.restoring)
}

/// The full backup to start with, and the log segments after it.
struct Plan {
    catalog: Catalog,
    full: FullBackup,
    spans: Vec<Span>,
    /// The index of the last entry in the full backup and the segments.
    end: u64,
    moment: Moment,
}

impl Plan {
    /// Chooses the newest full backup that isn't after `moment`, and the segments that continue it. Fails if they are
    /// known not to reach that moment.
    async fn make(repository: &Repository, moment: Moment) -> Result<Plan, Failure> {
        let catalog = Catalog::read(repository, LogScope::All).await?;
        catalog.warn_of_damage();
        let is_early_enough = |full: &&FullBackup| match moment {
            Moment::End => true,
            Moment::Index(index) => full.last.index <= index,
            Moment::Time(time) => full.timestamp <= time,
        };
        let Some(full) = catalog.fulls.iter().rfind(is_early_enough).cloned() else {
            return Err(too_early(repository, catalog.fulls.first()));
        };
        let spans = catalog.segments_after(full.last.index);
        let end = spans.last().map_or(full.last.index, |span| span.last);
        match moment {
            Moment::End if catalog.last_archived() > end => return Err(gap(end, catalog.last_archived())),
            Moment::Index(index) if index > end => {
                return Err(too_late(format!("entry {index} isn't in the backup, which ends at entry {end}")));
            }
            Moment::Time(time) => {
                let known_to = match spans.last() {
                    None => full.timestamp,
                    Some(span) => {
                        verify::segment(repository, *span).await?.mark.map_or(u64::MAX, |mark| mark.timestamp)
                    }
                };
                if known_to < time {
                    return Err(ends_before_time(end, known_to));
                }
            }
            _ => {}
        }
        Ok(Plan { catalog, full, spans, end, moment })
    }

    /// Fails unless `node_id` is above the ids of the snapshot's members. Members that joined later are checked when
    /// the cluster is created.
    fn check_node_id(&self, node_id: u64) -> Result<(), Failure> {
        let meta = self.full.manifest()?.meta().map_err(|malformed| Failure::general(malformed.to_string()))?;
        let used = meta.last_membership.nodes().map(|(id, _)| *id).max().unwrap_or(0);
        check_node_id(node_id, used)
    }
}

fn too_early(repository: &Repository, oldest: Option<&FullBackup>) -> Failure {
    match oldest {
        None => Failure::new(Kind::Unhealthy, format!("{}: no full backup found", repository.location()))
            .advise("take a full backup: jangbu backup run LOCATION"),
        Some(full) => Failure::new(
            Kind::Conflict,
            format!(
                "the oldest full backup is at entry {}, log time {}: nothing earlier can be restored",
                full.last.index,
                text::timestamp_text(full.timestamp)
            ),
        )
        .advise("check what can be restored: jangbu backup list LOCATION"),
    }
}

fn gap(end: u64, last_archived: u64) -> Failure {
    let why = format!(
        "the backup has entries up to {last_archived}, but entry {} is missing: nothing after entry {end} can be \
         restored",
        end + 1
    );
    Failure::new(Kind::Unhealthy, why).advise(format!(
        "look for the missing object in another copy (jangbu backup list LOCATION); to discard all later transfers, \
         use --index {end}"
    ))
}

fn ends_before_time(end: u64, timestamp: u64) -> Failure {
    too_late(format!("the backup ends at entry {end}, log time {}", text::timestamp_text(timestamp)))
}

fn too_late(why: String) -> Failure {
    Failure::new(Kind::Conflict, why).advise(
        "omit --index and --time to restore everything, or check what can be restored: jangbu backup list LOCATION",
    )
}

/// A file of the full backup that isn't completely copied yet.
struct MissingFile {
    name: String,
    /// The number of bytes that an earlier attempt has copied.
    offset: u64,
    /// The name and the size of each remaining piece.
    pieces: Vec<(String, u64)>,
}

/// A restore in progress.
struct Restorer<'a> {
    repository: &'a Repository,
    plan: &'a Plan,
    restoring: Restoring,
    /// What applies the entries of a backup of an old format.
    replay: Option<Replay>,
    /// The lock on the directory into which a backup of an old format is converted.
    _workspace: Option<Workspace>,
    work: &'a Path,
    verified_at: Vec<u64>,
    /// The number of events in the restored state, without the entries that are applied only to verify it.
    events_count: u64,
}

impl Restorer<'_> {
    /// Opens the directory for a new restore, or to continue an earlier attempt.
    async fn open<'a>(
        repository: &'a Repository,
        plan: &'a Plan,
        work: &'a Path,
        node_id: u64,
    ) -> Result<Restorer<'a>, Failure> {
        let full = &plan.full;
        let source = format!("{} of cluster {} with digest {}", full.name(), repository.cluster_id(), full.digest);
        let (restoring, replay, _workspace) = match old_formats::backup::format_of(repository, full) {
            Some(format) => {
                let workspace = Workspace::claim(work, &source)?;
                let converting = old_formats::backup::convert(repository, full, format, &workspace, node_id);
                let (restoring, replay) = converting.await?;
                (restoring, Some(replay), Some(workspace))
            }
            None => {
                new_node::claim_directory(work, &source)?;
                let random_ids = (rand::random(), rand::random());
                let opened = Restoring::open(work, node_id, random_ids, full.manifest_bytes()).await;
                (opened.map_err(|error| failed(work, error))?, None, None)
            }
        };
        Ok(Restorer { repository, plan, restoring, replay, _workspace, work, verified_at: Vec::new(), events_count: 0 })
    }

    /// Copies missing files, and opens the state. Fails if its digest isn't the snapshot's.
    async fn copy_files(&mut self) -> Result<(), Failure> {
        let manifest = self.plan.full.manifest()?;
        let bar = progress::bytes("restoring", self.plan.full.bytes);
        let mut missing = Vec::new();
        for (name, offset) in self.restoring.wants() {
            let Some(file) = manifest.file(&name) else { continue };
            if offset < file.bytes {
                let pieces = named_pieces(&file.xxh3_128, file.bytes).skip((offset / PIECE_BYTES) as usize);
                missing.push(MissingFile { name, offset, pieces: pieces.collect() });
            }
        }
        let mut reader = ReadAhead::new(self.repository, missing.iter().flat_map(|file| file.pieces.clone()));
        for MissingFile { name, mut offset, pieces } in missing {
            for (piece_name, length) in pieces {
                let piece = reader.piece(&piece_name, length).await?;
                let skip = (offset % PIECE_BYTES) as usize;
                let data = Bytes::from(piece).slice(skip..);
                let bytes = data.len() as u64;
                self.restoring.write(&name, offset, data).await.map_err(|error| failed(self.work, error))?;
                offset += bytes;
                bar.inc(bytes);
            }
        }
        bar.finish_and_clear();
        self.restoring.install().await.map_err(|error| failed(self.work, error))?;
        // Installing compares the digest. An earlier attempt may have applied entries since.
        if self.index() == manifest.last_index() {
            self.verified_at.push(manifest.last_index());
        }
        Ok(())
    }

    /// Applies log entries up to the wanted moment, and returns the log id and the digest of that state. Later entries
    /// are applied in memory only, up to the next recorded digest, which so verifies the restored state. Fails if the
    /// log ends before the moment, or if an earlier attempt has passed the moment.
    async fn apply_entries(&mut self) -> Result<(LogId, StateMark), Failure> {
        let resumed_index = self.index();
        let resumed_time = self.restoring.mark().at.timestamp;
        let bar = progress::bar("applying entries", self.plan.end);
        // This is set at the first entry after the wanted moment, to the position of the state that is then on disk.
        let mut persisted = None;
        let mut segments_ahead = 0;
        let spans: Vec<Span> = self.plan.spans.iter().copied().filter(|span| span.last >= resumed_index).collect();
        let mut reader = self.plan.catalog.reader(self.repository, &spans);
        for span in spans {
            let segment = reader.segment(span).await?;
            for (index, entry) in &segment.entries {
                if *index <= self.index() {
                    continue;
                }
                if persisted.is_none() && self.is_after_moment(*index, entry)? {
                    persisted = Some(self.persist().await?);
                }
                self.apply(entry).await.map_err(|error| self.invalid_entry(&segment, error))?;
                if persisted.is_none() {
                    self.restoring.flush_if_due().await.map_err(|error| failed(self.work, error))?;
                }
                bar.set_position(*index);
            }
            self.compare(&segment)?;
            if persisted.is_some() {
                segments_ahead += 1;
            }
            let is_verified = persisted.is_some() && segment.mark.is_some();
            if is_verified || segments_ahead == SEGMENTS_AHEAD_MAX || self.plan.moment == Moment::Index(self.index()) {
                break;
            }
        }
        bar.finish_and_clear();
        let has_passed_moment = persisted.is_some();
        let (last, mark) = match persisted {
            Some(persisted) => persisted,
            None => self.persist().await?,
        };
        self.check_old_results(last.index)?;
        let restored_further = || {
            Failure::new(
                Kind::Conflict,
                format!("{} has already been restored to entry {resumed_index}", self.work.display()),
            )
            .advise("empty it to start again")
        };
        match self.plan.moment {
            // The plan knows the time of the last segment only if that has a recorded digest.
            Moment::Time(time) if !has_passed_moment && mark.timestamp < time => {
                Err(ends_before_time(last.index, mark.timestamp))
            }
            // An earlier attempt has restored more.
            _ if resumed_index > self.plan.end => Err(restored_further()),
            Moment::Index(index) if resumed_index > index => Err(restored_further()),
            Moment::Time(time) if resumed_time > time => Err(restored_further()),
            _ => Ok((last, mark)),
        }
    }

    /// Applies an encoded entry in memory.
    async fn apply(&mut self, entry: &Bytes) -> Result<(), RestoreError> {
        let entry = decode_entry(entry.clone())?;
        match &mut self.replay {
            Some(replay) => replay.apply(&mut self.restoring, entry).await,
            None => self.restoring.apply(entry).await.map(drop),
        }
    }

    /// Fails if an entry up to `last_index` may have had another result in the old version that wrote it.
    fn check_old_results(&self, last_index: u64) -> Result<(), Failure> {
        let doubt = self.replay.as_ref().and_then(Replay::doubt);
        let Some(doubt) = doubt.filter(|doubt| doubt.log_index <= last_index) else { return Ok(()) };
        Err(Failure::new(Kind::Conflict, format!("{doubt}, and no recorded digest confirms it")).advise(format!(
            "flush the log: restore this backup with the version that wrote it, and then run `jangbu upgrade convert` \
             on the result. To discard that entry and all later ones instead, use --index {}",
            doubt.log_index - 1
        )))
    }

    fn is_after_moment(&self, index: u64, entry: &[u8]) -> Result<bool, Failure> {
        match self.plan.moment {
            Moment::End => Ok(false),
            Moment::Index(last) => Ok(index > last),
            Moment::Time(time) => {
                let entry_time = self.restoring.time_of(entry).map_err(|error| failed(self.work, error))?;
                Ok(entry_time.is_some_and(|entry_time| entry_time > time))
            }
        }
    }

    /// Writes the state to disk, and returns its last log id and its digest.
    async fn persist(&mut self) -> Result<(LogId, StateMark), Failure> {
        self.restoring.persist().await.map_err(|error| failed(self.work, error))?;
        self.events_count = self.restoring.events_count();
        let last = self.restoring.last().ok_or_else(|| Failure::general("the backup is empty"))?;
        Ok((last, mark_of(&self.restoring)))
    }

    /// Compares the digest with the one that a node recorded at the end of the segment.
    fn compare(&mut self, segment: &Segment) -> Result<(), Failure> {
        let Some(recorded) = segment.mark.as_ref().filter(|mark| mark.log_index == self.index()) else { return Ok(()) };
        let mut restored = mark_of(&self.restoring);
        if let Some(replay) = &mut self.replay {
            restored.digest = text::hex(&replay.old_digest(&self.restoring));
            if restored == *recorded {
                replay.confirm();
            } else if replay.doubt().is_some() {
                // The entry in doubt explains the difference. It matters only if it isn't after the wanted moment.
                return Ok(());
            }
        }
        if restored != *recorded {
            return Err(Failure::new(
                Kind::Unhealthy,
                format!(
                    "at entry {} the digest is {} (audit trail {}), but {} (audit trail {}) was recorded: the restored \
                     state doesn't match the state that was backed up",
                    recorded.log_index, restored.digest, restored.audit_hash, recorded.digest, recorded.audit_hash
                ),
            )
            .advise(format!(
                "nothing was restored. Use another full backup or location, and keep {} for analysis",
                self.work.display()
            )));
        }
        self.verified_at.push(recorded.log_index);
        Ok(())
    }

    fn index(&self) -> u64 {
        self.restoring.last().map_or(0, |last| last.index)
    }

    fn invalid_entry(&self, segment: &Segment, error: RestoreError) -> Failure {
        let named = Span { first: segment.after.index + 1, last: segment.last.index }.name();
        match error {
            RestoreError::Malformed(malformed) => self.repository.damaged(&named, &malformed.to_string()),
            error => failed(self.work, error),
        }
    }

    /// Creates a new cluster with this node as its only member.
    async fn create_cluster(&mut self, at: LogId, node: NodeInfo, detail: String) -> Result<Identity, Failure> {
        let identity = self.restoring.identity();
        check_node_id(identity.node_id, self.restoring.highest_node_id())?;
        new_node::create_cluster(&self.restoring, at, node, detail).await.map_err(|error| failed(self.work, error))?;
        // The report names only the last comparison up to the restored entry, and the first comparison after it.
        let before = self.verified_at.iter().rfind(|index| **index <= at.index).copied();
        let after = self.verified_at.iter().find(|index| **index > at.index).copied();
        self.verified_at = before.into_iter().chain(after).collect();
        Ok(identity)
    }
}

/// Returns the digest and position of the current state, in the form in which nodes' digests are archived.
fn mark_of(restoring: &Restoring) -> StateMark {
    let mark = restoring.mark();
    StateMark {
        log_index: mark.at.log_index,
        digest: text::hex(&mark.at.digest),
        audit_hash: text::hex(&mark.audit_hash),
        timestamp: mark.at.timestamp,
    }
}

/// Converts an error of the store's restore to a failure with advice.
pub(in crate::recovery) fn failed(work: &Path, error: RestoreError) -> Failure {
    match &error {
        RestoreError::Malformed(_) | RestoreError::Snapshot(_) => Failure::new(Kind::Unhealthy, error.to_string())
            .advise("nothing was restored. See \"A damaged backup\" in docs/operating/recovery.md"),
        RestoreError::Store(StoreError::Refused { .. } | StoreError::DirectoryInUse { .. }) => {
            Failure::new(Kind::Conflict, error.to_string()).advise(format!(
                "check whether another restore is running in {}; if not, empty the directory to start again",
                work.display()
            ))
        }
        _ => Failure::general(error.to_string())
            .advise(format!("run the command again to resume, or empty {} to start again", work.display())),
    }
}
