//! Catalogue of a backup repository: the full backups, and how far the archived log continues each of them.
//!
//! Invariants
//! * A full backup exists once its record does, which is written last.
//! * After a full backup, the log can be restored up to the first gap between segments.
//! * A part of the log that wasn't listed is never reported as a gap, nor as restorable.
//! * A damaged record takes away one full backup, never the others.
//! * Field names are JSON keys: a renamed field keeps its key with `#[serde(rename)]`.
//!
//! Not here: the format of a segment (`ops/formats/src/backup/segment.rs`).

use clap::ValueEnum;
use jangbu_formats::backup::{
    repository::Repository,
    segment::{LogId, Span},
};
use jangbu_program::{
    failure::{Failure, Kind},
    output,
};
use jangbu_raft_store::manifest::Manifest;
use serde::{Deserialize, Serialize};

use super::{log_listing::LogListing, read_ahead::ReadAhead};
use crate::recovery::old_formats;

const FORMAT: u32 = 2;

/// How much of a file one object holds: what an interruption costs at most, and what memory holds of a file.
pub const PIECE_BYTES: u64 = 8 << 20;

/// A full backup: a snapshot with its manifest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FullBackup {
    pub format: u32,
    pub last: LogId,
    /// The log time of the state.
    pub timestamp: u64,
    /// The digest of the ledger's state, in hexadecimal.
    pub digest: String,
    pub events_count: u64,
    /// The time of the backup, by the clock of the machine that made the backup.
    pub taken_at: u64,
    pub node_id: u64,
    /// The total size of the snapshot's files.
    pub bytes: u64,
    /// The first and last index of the log that was archived since the previous full backup. Only this tells a deleted
    /// segment from entries that the node had purged.
    pub log_before: Option<(u64, u64)>,
    /// The snapshot's manifest, as replicas exchange it.
    manifest: String,
}

impl FullBackup {
    /// Creates the record of a full backup from the manifest that the node sent.
    pub fn new(manifest: &[u8], timestamp: u64, node_id: u64, taken_at: u64) -> Result<FullBackup, Failure> {
        let parsed = parse(manifest)?;
        let Some(last) = parsed.last_log_id() else {
            return Err(Failure::general("the node's snapshot is empty")
                .advise("initialize the cluster first: jangbu cluster init"));
        };
        Ok(FullBackup {
            format: FORMAT,
            last: LogId { term: last.leader_id.term, node_id: last.leader_id.node_id, index: last.index },
            timestamp,
            digest: parsed.digest.clone(),
            events_count: parsed.events_count,
            taken_at,
            node_id,
            bytes: parsed.files.iter().map(|file| file.bytes).sum(),
            log_before: None,
            manifest: String::from_utf8_lossy(manifest).into_owned(),
        })
    }

    pub fn name(&self) -> String {
        record_name(self.last.index, self.last.term)
    }

    pub fn manifest_bytes(&self) -> &[u8] {
        self.manifest.as_bytes()
    }

    pub fn manifest(&self) -> Result<Manifest, Failure> {
        parse(self.manifest.as_bytes())
    }

    /// Returns the name and size of each object that holds a piece of this backup's files.
    pub fn pieces(&self) -> Result<Vec<(String, u64)>, Failure> {
        let manifest = self.manifest()?;
        Ok(manifest.files.iter().flat_map(|file| named_pieces(&file.xxh3_128, file.bytes)).collect())
    }

    pub async fn put(&self, repository: &Repository) -> Result<(), Failure> {
        let json = serde_json::to_vec(self).map_err(std::io::Error::other)?;
        repository.put(&self.name(), &json).await
    }

    /// Decodes an intact record. A record that this binary doesn't understand is an error, because `prune` would remove
    /// its pieces if it were ignored.
    fn decode(repository: &Repository, name: &str, record: &[u8]) -> Result<FullBackup, Failure> {
        let full: FullBackup =
            serde_json::from_slice(record).map_err(|error| repository.damaged(name, &error.to_string()))?;
        if full.format != FORMAT && full.format != old_formats::backup::RECORD_FORMAT {
            let message =
                format!("{name} has backup format {}, but this binary reads only format {FORMAT}", full.format);
            return Err(Failure::general(message).advise("use the version of jangbu that wrote the backup"));
        }
        Ok(full)
    }
}

pub fn parse(manifest: &[u8]) -> Result<Manifest, Failure> {
    Manifest::parse(manifest).map_err(|malformed| {
        Failure::general(malformed.to_string())
            .advise("this binary may be older than the node's binary; check with `jangbu version`")
    })
}

fn record_name(index: u64, term: u64) -> String {
    format!("full/{index:020}-{term}")
}

fn record_index(name: &str) -> Option<u64> {
    name.strip_prefix("full/")?.split_once('-')?.0.parse().ok()
}

/// Returns what [`Catalog::last_archived`] would, without reading any object.
pub async fn last_listed(repository: &Repository) -> Result<u64, Failure> {
    let records = repository.list("full").await?;
    let segments = repository.list("log").await?;
    let of_records = records.keys().filter_map(|name| record_index(name));
    let of_segments = segments.keys().filter_map(|name| Some(Span::parse(name)?.last));
    Ok(of_records.chain(of_segments).max().unwrap_or(0))
}

/// Returns whether a backup writes a record or a piece of a file under this name.
pub fn is_record_or_piece(name: &str) -> bool {
    let record = || {
        let (index, term) = name.strip_prefix("full/")?.split_once('-')?;
        Some(record_name(index.parse().ok()?, term.parse().ok()?))
    };
    let piece = || {
        let (file, piece) = name.strip_prefix("files/")?.split_once('/')?;
        let (xxh3_128, bytes) = file.split_once('-')?;
        let xxh3_128 = format!("{:032x}", u128::from_str_radix(xxh3_128, 16).ok()?);
        Some(piece_name(&xxh3_128, bytes.parse().ok()?, piece.parse().ok()?))
    };
    record().or_else(piece).is_some_and(|written| written == name)
}

/// Returns the name of the object with a piece of a file.
pub fn piece_name(xxh3_128: &str, bytes: u64, piece: u64) -> String {
    format!("files/{xxh3_128}-{bytes}/{piece:04}")
}

/// Returns the number and size of each piece of a file; an empty file has none.
pub fn pieces(bytes: u64) -> impl Iterator<Item = (u64, u64)> {
    (0..bytes.div_ceil(PIECE_BYTES)).map(move |piece| (piece, PIECE_BYTES.min(bytes - piece * PIECE_BYTES)))
}

/// Returns the name and size of each piece of a file.
pub fn named_pieces(xxh3_128: &str, bytes: u64) -> impl Iterator<Item = (String, u64)> {
    pieces(bytes).map(move |(piece, length)| (piece_name(xxh3_128, bytes, piece), length))
}

/// How much of the log a catalogue lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LogScope {
    /// No segment.
    None,
    /// The oldest segments, and those after the newest full backup. If those exceed about a day, only the newest.
    Recent,
    /// Every segment.
    All,
}

/// The contents of a repository.
pub struct Catalog {
    /// The full backups whose records are intact, oldest first.
    pub fulls: Vec<FullBackup>,
    pub log: LogListing,
    pub damaged: Vec<DamagedRecord>,
}

/// An object among the records of full backups that fails its checksum or authentication.
pub struct DamagedRecord {
    pub name: String,
    message: String,
}

impl DamagedRecord {
    /// Returns the log index in the record's name.
    pub fn index(&self) -> Option<u64> {
        record_index(&self.name)
    }
}

impl Catalog {
    /// Reads the records of all full backups, and lists the log segments. Damaged records are collected, not an error.
    pub async fn read(repository: &Repository, scope: LogScope) -> Result<Catalog, Failure> {
        let mut fulls = Vec::new();
        let mut damaged = Vec::new();
        let records = repository.list("full").await?;
        let mut reader = ReadAhead::new(repository, records.clone());
        for name in records.into_keys() {
            match reader.get(&name).await {
                Ok(record) => fulls.push(FullBackup::decode(repository, &name, &record)?),
                Err(Failure { kind: Kind::Unhealthy, message, .. }) => damaged.push(DamagedRecord { name, message }),
                Err(failure) => return Err(failure),
            }
        }
        fulls.sort_by_key(|full| full.last);
        let log = match scope {
            LogScope::None => LogListing::nothing(),
            LogScope::Recent => LogListing::ends(repository, fulls.last().map_or(0, |full| full.last.index)).await?,
            LogScope::All => LogListing::all(repository).await?,
        };
        let mut catalog = Catalog { fulls, log, damaged };
        // A skipped segment may close the gap. If it doesn't, more segments may have been lost.
        if !catalog.log.skipped.is_empty() && !catalog.lost_segments().is_empty() {
            catalog.log = LogListing::all(repository).await?;
        }
        Ok(catalog)
    }

    /// Returns a reader that expects these segments of the catalogue to be asked for, in this order.
    pub fn reader<'a>(&self, repository: &'a Repository, spans: &[Span]) -> ReadAhead<'a> {
        ReadAhead::new(repository, spans.iter().map(|span| (span.name(), self.log.segments[span])))
    }

    /// Returns the index after which all segments were listed.
    pub fn listed_after(&self) -> u64 {
        if self.log.skipped.is_empty() { 0 } else { self.log.skipped.end - 1 }
    }

    /// Returns a message for each full backup with a piece that is missing or has the wrong size. Reads no piece.
    pub async fn incomplete_fulls(&self, repository: &Repository) -> Result<Vec<String>, Failure> {
        let stored_pieces = repository.list("files").await?;
        // A concurrent `prune` removes a record before its pieces, so this later listing omits the pruned backups.
        let records = repository.list("full").await?;
        let mut messages = Vec::new();
        for full in self.fulls.iter().filter(|full| records.contains_key(&full.name())) {
            let mut missing = full.pieces()?;
            missing.retain(|(name, bytes)| stored_pieces.get(name) != Some(bytes));
            if let Some((name, _)) = missing.first() {
                messages.push(format!(
                    "the full backup at entry {} is missing {} piece(s), such as {}",
                    full.last.index,
                    missing.len(),
                    repository.named(name)
                ));
            }
        }
        Ok(messages)
    }

    /// Prints the damaged records, for a command that goes on without them.
    pub fn warn_of_damage(&self) {
        for record in &self.damaged {
            output::note(format!("ignored: {}", record.message));
        }
    }

    pub fn newest(&self) -> Option<&FullBackup> {
        self.fulls.last()
    }

    /// Returns the segments with the entries after `index`, in order, up to the first gap.
    pub fn segments_after(&self, index: u64) -> Vec<Span> {
        let mut chain = Vec::new();
        let mut end = index;
        // Segments may overlap. Each round takes those that begin without a gap, and keeps the one that reaches
        // furthest. The list is read only once, because `--follow` stores a million segments a month.
        let mut spans = self.log.segments.keys().peekable();
        loop {
            let reached = std::iter::from_fn(|| spans.next_if(|span| span.first <= end + 1));
            let furthest = reached.filter(|span| span.last > end).max_by_key(|span| span.last);
            match furthest {
                None => return chain,
                Some(span) => {
                    end = span.last;
                    chain.push(*span);
                }
            }
        }
    }

    /// Returns the last entry that can be restored from a full backup of entry `index`.
    pub fn restorable_to(&self, index: u64) -> u64 {
        self.segments_after(index).last().map_or(index, |span| span.last)
    }

    /// Returns the last entry that any object is named after, whether it can be restored or not.
    pub fn last_archived(&self) -> u64 {
        let of_fulls = self.fulls.iter().map(|full| full.last.index);
        let of_damaged = self.damaged.iter().filter_map(DamagedRecord::index);
        self.log.segments.keys().map(|span| span.last).chain(of_fulls).chain(of_damaged).max().unwrap_or(0)
    }

    /// Returns the first and last index of each gap after the oldest full backup. What is missing at the end can't be
    /// known.
    pub fn gaps(&self) -> Vec<(u64, u64)> {
        let index = |full: Option<&FullBackup>| full.map_or(0, |full| full.last.index);
        let mut end = index(self.fulls.first());
        let newest = index(self.newest());
        let mut gaps = Vec::new();
        for span in self.log.segments.keys() {
            if span.first > end + 1 {
                gaps.push((end + 1, span.first - 1));
            }
            end = end.max(span.last);
        }
        if newest > end {
            gaps.push((end + 1, newest));
        }
        gaps.retain(|(_, last)| !self.log.skipped.contains(last));
        gaps
    }

    /// Returns a message for each damaged record, and for each gap where segments were lost.
    pub fn faults(&self) -> Vec<String> {
        self.damaged.iter().map(|record| record.message.clone()).chain(self.lost_segments()).collect()
    }

    /// Returns a message for each gap where segments were lost. A gap isn't a loss if the
    /// node had purged those entries. `backup run` then continues after a new full backup, so such a gap ends at a full
    /// backup, and none of its entries was ever archived.
    pub fn lost_segments(&self) -> Vec<String> {
        let ends_with_full = |last: u64| self.fulls.iter().any(|full| full.last.index == last);
        let archived = || self.fulls.iter().filter_map(|full| full.log_before);
        let was_archived = |first: u64, last: u64| archived().any(|(from, to)| from <= last && first <= to);

        let mut faults = Vec::new();
        for (first, last) in self.gaps() {
            let was_purged_by_node = ends_with_full(last) && !was_archived(first, last);
            if !was_purged_by_node {
                faults.push(format!("log: entries {first} to {last} are missing"));
            }
        }
        faults
    }
}

#[cfg(test)]
impl FullBackup {
    /// Returns a full backup without files, whose index and times are all `timestamp`.
    pub fn at(timestamp: u64) -> FullBackup {
        FullBackup {
            format: FORMAT,
            last: LogId { term: 1, node_id: 1, index: timestamp },
            timestamp,
            digest: String::new(),
            events_count: 0,
            taken_at: timestamp,
            node_id: 1,
            bytes: 0,
            log_before: None,
            manifest: String::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn catalog(spans: &[(u64, u64)]) -> Catalog {
        let segments = spans.iter().map(|(first, last)| (Span { first: *first, last: *last }, 0)).collect();
        Catalog { fulls: Vec::new(), log: LogListing { segments, skipped: 0..0 }, damaged: Vec::new() }
    }

    #[test]
    fn a_segment_that_was_removed_is_a_fault_and_a_log_that_the_node_had_purged_is_not() {
        let second = FullBackup { log_before: Some((11, 20)), ..FullBackup::at(50) };
        let with_fulls = |spans| Catalog { fulls: vec![FullBackup::at(10), second.clone()], ..catalog(spans) };
        let purged = with_fulls(&[(11, 20), (51, 60)]);
        assert_eq!((purged.gaps(), purged.faults().len()), (vec![(21, 50)], 0));
        let one_less = with_fulls(&[(11, 20), (31, 60)]);
        assert_eq!((one_less.gaps(), one_less.faults().len()), (vec![(21, 30)], 1));
        let before_a_purge = with_fulls(&[(11, 19), (51, 60)]);
        assert_eq!((before_a_purge.gaps(), before_a_purge.faults().len()), (vec![(20, 50)], 1));
    }

    #[test]
    fn the_log_reaches_to_the_first_gap() {
        let catalog = catalog(&[(1, 4), (5, 9), (11, 20)]);
        assert_eq!(catalog.restorable_to(0), 9);
        assert_eq!(catalog.restorable_to(6), 9, "a full backup within a segment");
        assert_eq!(catalog.restorable_to(9), 9);
        assert_eq!(catalog.restorable_to(10), 20);
        assert_eq!(catalog.restorable_to(30), 30);
        assert!(catalog.segments_after(9).is_empty());
    }

    #[test]
    fn overlapping_segments_are_read_once() {
        let catalog = catalog(&[(1, 10), (3, 5), (4, 15), (11, 12), (16, 18)]);
        let chain: Vec<(u64, u64)> = catalog.segments_after(0).iter().map(|span| (span.first, span.last)).collect();
        assert_eq!(chain, [(1, 10), (4, 15), (16, 18)]);
    }

    #[test]
    fn a_month_of_segments_is_chained_in_one_pass() {
        let spans: Vec<(u64, u64)> = (1..=1_300_000).map(|index| (index, index)).collect();
        assert_eq!(catalog(&spans).restorable_to(0), 1_300_000);
    }

    #[test]
    fn the_pieces_of_a_file_cover_it() {
        assert_eq!(pieces(0).count(), 0);
        assert_eq!(pieces(PIECE_BYTES).collect::<Vec<_>>(), [(0, PIECE_BYTES)]);
        assert_eq!(pieces(2 * PIECE_BYTES + 1).map(|(_, bytes)| bytes).sum::<u64>(), 2 * PIECE_BYTES + 1);
    }
}
