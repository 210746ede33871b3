//! Lists the segments of the archived log, or only those at its two ends.
//!
//! `--follow` stores a million segments a month, and a bucket lists a thousand in a request, in ascending order only.
//! So the recent segments are found by a binary search.

use std::{collections::BTreeMap, ops::Range};

use jangbu_formats::backup::{repository::Repository, segment::Span};
use jangbu_program::failure::Failure;

/// The number of objects that S3 lists in one request.
const PAGE_OBJECTS: usize = 1_000;

/// How many segments are listed before the entry of interest, at least. Segments of concurrent backups overlap, so the
/// segment that reaches furthest needn't be the one that begins last.
const MARGIN_SEGMENTS: usize = 100;

/// The most segments that are listed after the newest full backup. `--follow` stores up to 43,200 a day.
const RECENT_SEGMENTS_MAX: usize = 50_000;

/// The listed segments of a log.
pub struct LogListing {
    /// The size of each segment.
    pub segments: BTreeMap<Span, u64>,
    /// The segments that begin at these indexes weren't listed.
    pub skipped: Range<u64>,
}

impl LogListing {
    pub fn nothing() -> LogListing {
        LogListing { segments: BTreeMap::new(), skipped: 0..u64::MAX }
    }

    pub async fn all(repository: &Repository) -> Result<LogListing, Failure> {
        list_from(repository, 0, usize::MAX).await
    }

    /// Lists the oldest segments, which a lifecycle rule would expire first, and those after the full backup of entry
    /// `full_index`. If too many segments follow that backup, it lists only the newest of them.
    pub async fn ends(repository: &Repository, full_index: u64) -> Result<LogListing, Failure> {
        let mut oldest = list_from(repository, 0, PAGE_OBJECTS).await?;
        if oldest.skipped.is_empty() {
            return Ok(oldest);
        }
        let start = index_shortly_before(repository, full_index).await?;
        let mut recent = list_from(repository, start, RECENT_SEGMENTS_MAX).await?;
        if !recent.skipped.is_empty() {
            let start = index_shortly_before(repository, u64::MAX).await?;
            recent = list_from(repository, start, usize::MAX).await?;
        }
        if let Some(first) = recent.segments.keys().next() {
            oldest.skipped.end = first.first;
        }
        oldest.segments.append(&mut recent.segments);
        Ok(oldest)
    }
}

/// Returns an index such that at least `MARGIN_SEGMENTS` segments, and less than a page of them, begin between it and
/// `index`. Returns 0 if there aren't that many. `u64::MAX` stands for the end of the log.
async fn index_shortly_before(repository: &Repository, index: u64) -> Result<u64, Failure> {
    let mut low = 0;
    let mut high = index;
    while high - low > 1 {
        // The probes double until they have passed the end of the log.
        let step = if high == u64::MAX { low.max(PAGE_OBJECTS as u64) } else { u64::MAX };
        let probe = low + step.min((high - low) / 2);
        let page = list_from(repository, probe, PAGE_OBJECTS).await?;
        match page.segments.keys().filter(|span| (probe..=index).contains(&span.first)).count() {
            0..MARGIN_SEGMENTS => high = probe,
            MARGIN_SEGMENTS..PAGE_OBJECTS => return Ok(probe),
            _ => low = probe,
        }
    }
    Ok(low)
}

/// Lists up to `count_max` of the segments that begin at `index` or later.
async fn list_from(repository: &Repository, index: u64, count_max: usize) -> Result<LogListing, Failure> {
    let after = (index > 0).then(|| Span { first: index, last: 0 }.name());
    let listing = repository.list_part("log", after.as_deref(), count_max).await?;
    let segments: BTreeMap<Span, u64> =
        listing.objects.into_iter().filter_map(|(name, bytes)| Some((Span::parse(&name)?, bytes))).collect();
    let next = segments.keys().next_back().map_or(index, |last| last.first.saturating_add(1));
    let skipped = if listing.is_complete { 0..0 } else { next..u64::MAX };
    Ok(LogListing { segments, skipped })
}
