//! `jangbu backup verify`: reads everything in a repository, and reports what is missing or damaged.
//!
//! Checks every object's checksum or authentication tag, every file's checksum, and that log entries are consecutive
//! and of one history. Only a restore proves more (`test_restore.rs`).

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Write},
};

use jangbu_cluster::connection::GlobalOptions;
use jangbu_formats::backup::{
    repository::Repository,
    segment::{LogId, Segment, Span},
};
use jangbu_program::{
    failure::{Failure, Kind},
    output, progress, text,
};
use serde::Serialize;
use xxhash_rust::xxh3::Xxh3;

use super::{
    LocationArguments,
    catalog::{Catalog, FullBackup, LogScope, named_pieces},
    megabytes,
    read_ahead::ReadAhead,
    recorded_end::RecordedEnd,
};

#[derive(Serialize)]
struct Report {
    location: String,
    cluster_id: String,
    full_backups_count: usize,
    segments_count: usize,
    bytes_read: String,
    /// The last entry that can be restored from the newest full backup, if there are no faults.
    restorable_to: u64,
    recorded_to: RecordedEnd,
    /// The first and last index of each range of entries that is missing between segments.
    gaps: Vec<(u64, u64)>,
    /// The messages about missing or damaged objects.
    faults: Vec<String>,
}

/// Reads a single segment of the log.
pub async fn segment(repository: &Repository, span: Span) -> Result<Segment, Failure> {
    ReadAhead::new(repository, []).segment(span).await
}

/// Verifies a repository and prints the report. Fails if there is a fault or no full backup, or if the cluster doesn't
/// confirm the repository's end.
pub async fn run(arguments: &LocationArguments, global: &GlobalOptions) -> Result<(), Failure> {
    let repository = arguments.existing(global).await?;
    // The cluster is asked first, so that all that it has recorded is stored when the repository is listed.
    let recorded = RecordedEnd::ask(global, &repository).await;
    let report = read_all(&repository, recorded.as_ref().ok().copied().unwrap_or_default()).await?;
    output::show(global.output, &report, text_of)?;
    match report.faults.len() {
        0 if report.full_backups_count == 0 => {
            Err(Failure::new(Kind::Unhealthy, format!("{}: no full backup found", report.location))
                .advise("take a full backup: jangbu backup run LOCATION"))
        }
        0 => recorded?.check(report.restorable_to),
        count => Err(Failure::new(Kind::Unhealthy, format!("{count} object(s) are missing or damaged")).advise(
            "take a new full backup now, in another location; if the cluster is lost, see \"A damaged backup\" \
                in docs/operating/recovery.md",
        )),
    }
}

/// Reads and checks every file and log segment. An object that fails becomes a fault in the report.
async fn read_all(repository: &Repository, recorded_to: RecordedEnd) -> Result<Report, Failure> {
    let catalog = Catalog::read(repository, LogScope::All).await?;
    let spans: Vec<Span> = catalog.log.segments.keys().copied().collect();
    let mut report = Report {
        location: repository.location().to_owned(),
        cluster_id: repository.cluster_id().to_owned(),
        full_backups_count: catalog.fulls.len(),
        segments_count: spans.len(),
        bytes_read: String::new(),
        restorable_to: catalog.newest().map_or(0, |full| catalog.restorable_to(full.last.index)),
        recorded_to,
        gaps: catalog.gaps(),
        faults: catalog.faults(),
    };
    let files = files_of(&catalog.fulls)?;
    let bar = progress::bar("verifying", (files.len() + spans.len()) as u64);
    let mut bytes_read = 0;
    let mut pieces = reader_of(repository, &files);
    for (xxh3_128, bytes) in files {
        match read_file(&mut pieces, &xxh3_128, bytes, io::sink()).await {
            Ok(()) => bytes_read += bytes,
            Err(failure) => report.faults.push(failure.message),
        }
        bar.inc(1);
    }
    // A cluster whose nodes were rolled back to disk snapshots reuses its indexes; only the log ids differ.
    let mut ends: BTreeMap<u64, LogId> = catalog.fulls.iter().map(|full| (full.last.index, full.last)).collect();
    let mut segments = catalog.reader(repository, &spans);
    for span in &spans {
        match segments.segment(*span).await {
            Ok(segment) => {
                bytes_read += segment.entries.iter().map(|(_, entry)| entry.len() as u64).sum::<u64>();
                let mut ends_within = ends.range(segment.after.index..=span.last);
                if let Some((index, _)) = ends_within.find(|(_, end)| !segment.continues(**end)) {
                    let why = format!("its history diverges from the object that ends at entry {index}");
                    report.faults.push(repository.damaged(&span.name(), &why).message);
                }
                ends.entry(span.last).or_insert(segment.last);
            }
            Err(failure) => report.faults.push(failure.message),
        }
        bar.inc(1);
    }
    bar.finish_and_clear();
    report.bytes_read = bytes_read.to_string();
    Ok(report)
}

/// Returns the checksum and size of each distinct file in these full backups.
pub fn files_of(fulls: &[FullBackup]) -> Result<BTreeSet<(String, u64)>, Failure> {
    let mut files = BTreeSet::new();
    for full in fulls {
        files.extend(full.manifest()?.files.into_iter().map(|file| (file.xxh3_128, file.bytes)));
    }
    Ok(files)
}

/// Returns a reader that expects the pieces of these files to be asked for.
pub fn reader_of<'a>(repository: &'a Repository, files: &BTreeSet<(String, u64)>) -> ReadAhead<'a> {
    ReadAhead::new(repository, files.iter().flat_map(|(xxh3_128, bytes)| named_pieces(xxh3_128, *bytes)))
}

/// Reads a file's pieces, writes them to `copy`, and compares the file's checksum.
pub async fn read_file(
    reader: &mut ReadAhead<'_>,
    xxh3_128: &str,
    bytes: u64,
    mut copy: impl Write,
) -> Result<(), Failure> {
    let mut hasher = Xxh3::new();
    for (name, length) in named_pieces(xxh3_128, bytes) {
        let data = reader.piece(&name, length).await?;
        hasher.update(&data);
        copy.write_all(&data)?;
    }
    if text::hex(&hasher.digest128().to_be_bytes()) == xxh3_128 {
        return Ok(());
    }
    let name = format!("files/{xxh3_128}-{bytes}");
    Err(reader.repository.damaged(&name, "its pieces don't match the checksum in its name"))
}

fn text_of(report: &Report) -> String {
    let mut not_archived: Vec<String> = report.gaps.iter().map(|(first, last)| format!("{first} to {last}")).collect();
    // The cluster confirms only how far it was archived. It may have committed any number of entries since.
    not_archived.push(format!("any after {}", report.restorable_to));
    let unless = if report.faults.is_empty() { "" } else { ", unless an object listed below is needed" };
    let mut text = output::pairs([
        ("location", report.location.clone()),
        ("backup of cluster", report.cluster_id.clone()),
        ("full backups", report.full_backups_count.to_string()),
        ("log segments", report.segments_count.to_string()),
        ("read", megabytes(report.bytes_read.parse().unwrap_or(0))),
        ("restorable to entry", format!("{}{unless}", text::grouped(report.restorable_to))),
        ("recorded in the cluster", report.recorded_to.to_string()),
        ("entries not archived", not_archived.join(", ")),
        ("missing or damaged", report.faults.len().to_string()),
    ]);
    text.extend(report.faults.iter().map(|fault| format!("\n- {fault}")));
    text
}
