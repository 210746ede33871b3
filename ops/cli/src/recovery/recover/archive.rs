//! The entries that a backup can add to a survivor's log.
//!
//! A backup holds only entries that a node had applied, so all of them are committed.

use jangbu_formats::backup::{
    repository::Repository,
    segment::{self, Segment, Span},
};
use jangbu_program::{
    failure::{Failure, Kind},
    progress,
};
use jangbu_raft_store::{
    Entry, LogId, log_id,
    recover::{History, Recovery},
    type_config::decode_entry,
};
use openraft::EntryPayload;

use super::store_failure;
use crate::recovery::backup::{
    catalog::{Catalog, LogScope},
    verify,
};

/// The backup of the survivor's cluster.
pub(super) struct Archive {
    repository: Repository,
    catalog: Catalog,
    /// The newest entry in the backup, or `None` if the backup is empty.
    pub end: Option<LogId>,
}

/// What a backup adds to a survivor's history.
#[derive(Default)]
pub(super) struct Addition {
    /// The segments that hold the missing entries, in order.
    spans: Vec<Span>,
    /// The number of entries that only the backup has.
    pub entries_count: u64,
    /// The number of the survivor's uncommitted entries that conflict with the backup.
    pub dropped_count: u64,
}

impl Archive {
    /// Finds the end of the backup. Fails if the newest object is damaged.
    pub(super) async fn read(repository: Repository) -> Result<Archive, Failure> {
        let catalog = Catalog::read(&repository, LogScope::All).await?;
        catalog.warn_of_damage();
        let end_index = catalog.last_archived();
        let newest_full = catalog.newest().map(|full| full.last).filter(|last| last.index == end_index);
        let newest_span = catalog.log.segments.keys().find(|span| span.last == end_index);
        let end = match (newest_full, newest_span) {
            (Some(last), _) => Some(last),
            (None, Some(span)) => Some(verify::segment(&repository, *span).await?.last),
            (None, None) if end_index == 0 => None,
            (None, None) => {
                let message = format!("the newest full backup, at entry {end_index}, is damaged");
                return Err(Failure::new(Kind::Unhealthy, message)
                    .advise("see \"A damaged backup\" in docs/operating/recovery.md"));
            }
        };
        let end = end.map(|end| log_id(end.term, end.node_id, end.index));
        Ok(Archive { repository, catalog, end })
    }

    /// Returns the location and the last entry, with which a later command can tell whether the backup has grown.
    pub(super) fn extent(&self) -> Result<(String, u64), Failure> {
        Ok((self.repository.canonical_location()?, self.catalog.last_archived()))
    }

    /// Returns the highest node id in the full backups, and in the log after the newest of them.
    pub(super) async fn highest_node_id(&self) -> Result<u64, Failure> {
        let mut ids = Vec::new();
        for full in &self.catalog.fulls {
            let meta = full.manifest()?.meta().map_err(|malformed| Failure::general(malformed.to_string()))?;
            ids.extend(meta.last_membership.nodes().map(|(id, _)| *id));
        }
        let spans = self.catalog.segments_after(self.catalog.newest().map_or(0, |full| full.last.index));
        let bar = progress::bar("checking the backup", spans.len() as u64);
        let mut reader = self.catalog.reader(&self.repository, &spans);
        for span in spans {
            for (_, encoded) in reader.segment(span).await?.entries {
                if let Ok(Entry { payload: EntryPayload::Membership(membership), .. }) = decode_entry(encoded) {
                    ids.extend(membership.nodes().map(|(id, _)| *id));
                }
            }
            bar.inc(1);
        }
        bar.finish_and_clear();
        Ok(ids.into_iter().max().unwrap_or(0))
    }

    /// Returns the entry with which a history would end after [`Self::complete`].
    pub(super) fn last_entry_with(&self, history: &History) -> LogId {
        match self.end {
            Some(end) if !history.includes_committed(end) => end,
            _ => history.last().log_id,
        }
    }

    /// Returns whether the backup has entries that the history is missing, but not all entries that lead up to them.
    pub(super) fn has_gap_after(&self, history: &History) -> bool {
        let reachable = self.catalog.restorable_to(history.committed().log_id.index);
        self.end.is_some_and(|end| !history.includes_committed(end) && reachable < end.index)
    }

    /// Adds the backup's entries to a history, in memory only. Reads and checks every segment that it needs.
    pub(super) async fn complete(&self, history: &mut History) -> Result<Addition, Failure> {
        let Some(end) = self.end else { return Ok(Addition::default()) };
        if history.includes_committed(end) {
            history.commit_through(end);
            return Ok(Addition::default());
        }

        let spans = self.catalog.segments_after(history.committed().log_id.index);
        let mut addition = Addition { spans: spans.clone(), ..Addition::default() };
        let bar = progress::bar("checking the backup", spans.len() as u64);
        let mut reader = self.catalog.reader(&self.repository, &spans);
        for span in spans {
            let segment = reader.segment(span).await?;
            add_segment(history, segment, &mut addition).map_err(|why| self.repository.damaged(&span.name(), &why))?;
            bar.inc(1);
        }
        bar.finish_and_clear();
        Ok(addition)
    }

    /// Writes the entries that [`Self::complete`] has found to the survivor's log.
    pub(super) async fn copy(&self, addition: &Addition, recovery: &mut Recovery) -> Result<(), Failure> {
        let bar = progress::bar("copying entries from the backup", addition.spans.len() as u64);
        let mut reader = self.catalog.reader(&self.repository, &addition.spans);
        for span in &addition.spans {
            let segment = reader.segment(*span).await?;
            let entries = segment.entries.into_iter().map(|(_, entry)| entry);
            recovery.add_committed(entries).await.map_err(store_failure)?;
            bar.inc(1);
        }
        bar.finish_and_clear();
        Ok(())
    }
}

/// Adds a segment's entries after the history's last committed entry. The error says what is wrong with the segment.
fn add_segment(history: &mut History, segment: Segment, addition: &mut Addition) -> Result<(), String> {
    let LogId { leader_id, index } = history.committed().log_id;
    if !segment.continues(segment::LogId { term: leader_id.term, node_id: leader_id.node_id, index }) {
        return Err(format!("its history doesn't include the committed entry {index}"));
    }
    for (_, encoded) in segment.entries.into_iter().filter(|(entry_index, _)| *entry_index > index) {
        let entry = decode_entry(encoded).map_err(|malformed| malformed.to_string())?;
        if !history.includes_committed(entry.log_id) {
            addition.entries_count += 1;
        }
        let dropped_count = history.add_committed(&entry).map_err(|malformed| malformed.to_string())?;
        addition.dropped_count += dropped_count as u64;
    }
    Ok(())
}
