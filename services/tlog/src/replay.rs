//! Builds the tree from the cluster's change events, for the writer and the auditor.
//!
//! Neither keeps a state between rounds. Each round resumes at the last tile of a signed checkpoint, reads that tile's
//! events again, and must reach the signed root. That one comparison checks the stored right edge, the salt, and that
//! the cluster's history still ends as it did.

use std::{future::ready, mem, pin::pin};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use jangbu_client::{
    ChangeEvent, ChangeEvents, ChangeEventsFilter, Client, ClientError, EVENTS_MAX, EventsStart, has_gaps,
};
use jangbu_program::{Failure, connection, failure::Kind, text::grouped};

use crate::{
    log::{Log, alarm},
    note::Signed,
    record::Salts,
    tree::{File, Tree, WIDTH},
};

/// How many tiles are read or written at the same time. Each tile waits for a sync or a round trip.
const FILES_AT_ONCE: usize = 16;

/// The number of events between two reports of progress, which is some seconds of work.
const PROGRESS_EVENTS: u64 = 1_000_000;

/// A log, and what its entries are made from.
pub(crate) struct Source {
    pub(crate) log: Log,
    pub(crate) client: Client,
    pub(crate) salts: Salts,
}

/// How many of the events up to a signed checkpoint are read again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Depth {
    /// Only the events of the checkpoint's last tile are read.
    Incremental,
    /// All events are read.
    Full,
}

/// A tree that grows as the cluster's events are read.
pub(crate) struct Replay<'a> {
    source: &'a Source,
    pub(crate) tree: Tree,
    /// Where the next read starts. After the first event this is a cursor, so that all events are of one history.
    start: EventsStart,
}

impl<'a> Replay<'a> {
    pub(crate) fn from_start(source: &'a Source) -> Replay<'a> {
        Replay { source, tree: Tree::default(), start: EventsStart::Number(0) }
    }

    /// Resumes at a checkpoint, after checking the checkpoint against the cluster's events.
    pub(crate) async fn at(source: &'a Source, checkpoint: &Signed, depth: Depth) -> Result<Replay<'a>, Failure> {
        let last_leaf = checkpoint.size.saturating_sub(1);
        let first = match depth {
            Depth::Incremental => last_leaf - last_leaf % WIDTH as u64,
            Depth::Full => 0,
        };
        let tree = Tree::resume(first, source.log.tiles_above(first, checkpoint.size).await?);
        let mut replay = Replay { source, tree, start: EventsStart::Number(first) };
        replay.check_up_to(checkpoint).await?;
        Ok(replay)
    }

    /// Advances to a checkpoint, and fails unless the events give the stored tiles and the signed root.
    pub(crate) async fn check_up_to(&mut self, checkpoint: &Signed) -> Result<(), Failure> {
        let log = &self.source.log;
        let size = checkpoint.size;
        self.advance(size, |file| log.compare(file)).await?;
        if self.tree.size() < size {
            let count = self.tree.size();
            return Err(alarm(format!("the cluster has {count} events, but a checkpoint was signed for {size}")));
        }
        for file in self.tree.partial_tiles() {
            log.compare(file).await?;
        }
        if self.tree.root() != checkpoint.root {
            return Err(alarm(format!("the first {size} events don't match the root that was signed for them")));
        }
        Ok(())
    }

    /// Advances to a checkpoint without reading tiles, and returns whether the events give the signed root.
    pub(crate) async fn reaches(&mut self, checkpoint: &Signed) -> Result<bool, Failure> {
        if self.tree.size() < checkpoint.size {
            self.advance(checkpoint.size, |_| ready(Ok(()))).await?;
        }
        Ok(self.tree.size() == checkpoint.size && self.tree.root() == checkpoint.root)
    }

    /// Reads the cluster's first event that isn't in the tree.
    pub(crate) async fn next_event(&self) -> Result<Option<ChangeEvent>, Failure> {
        let filter = ChangeEventsFilter { start: self.start, limit: 1, ..ChangeEventsFilter::default() };
        let page = self.source.client.get_change_events(&filter).await.map_err(failure)?.value;
        self.check_complete(&page)?;
        Ok(page.events.into_iter().next())
    }

    /// Appends events until the tree has `size_max` leaves, or the cluster has no more. Each tile that fills is passed
    /// to `handle`.
    pub(crate) async fn advance<F>(&mut self, size_max: u64, handle: impl Fn(File) -> F) -> Result<(), Failure>
    where
        F: Future<Output = Result<(), Failure>>,
    {
        let handle_all = |files| for_each_file(files, &handle);
        let limit = (size_max - self.tree.size()).min(EVENTS_MAX as u64) as u32;
        let filter = ChangeEventsFilter { start: self.start, limit, ..ChangeEventsFilter::default() };
        let mut changes = self.source.client.follow(filter);
        let mut filled = Vec::new();
        let mut has_more = true;
        while has_more && self.tree.size() < size_max {
            // The next page is read while the tiles of the previous page are handled.
            let page = async { changes.next_page().await.map_err(failure) };
            let (page, ()) = tokio::try_join!(page, handle_all(mem::take(&mut filled)))?;
            self.check_complete(&page)?;

            // A page may exceed its limit, to complete a chain.
            for event in page.events.iter().take_while(|event| event.number < size_max) {
                if matches!(self.start, EventsStart::After(last) if event.timestamp <= last.timestamp) {
                    return Err(alarm(format!(
                        "event {} has a timestamp that isn't later than that of the previous event",
                        event.number
                    )));
                }
                self.tree.append(&self.source.salts.record(event).entry(), &mut filled);
                self.start = EventsStart::After(event.cursor());
                // Each round reads the last tile again, in a short page. That must not repeat the report.
                if page.events.len() > WIDTH && self.tree.size().is_multiple_of(PROGRESS_EVENTS) {
                    eprintln!("at event {}", grouped(self.tree.size()));
                }
            }
            has_more = page.has_more;
        }
        handle_all(filled).await
    }

    /// Fails if the page that follows the tree leaves out an event.
    fn check_complete(&self, page: &ChangeEvents) -> Result<(), Failure> {
        if has_gaps(page, self.tree.size()) {
            let failure = Failure::new(Kind::Denied, "the events have gaps, but the log must cover all ledgers");
            return Err(failure.advise("use a credential that can read all ledgers"));
        }
        if page.has_more && page.events.is_empty() {
            return Err(alarm(format!("the cluster is withholding event {}", self.tree.size())));
        }
        Ok(())
    }
}

/// Returns how many of the cluster's events, from the first on, equal the entries that a checkpoint covers.
///
/// The entries come from the log's bundles. The operator controls those files, so they count only if they give the
/// checkpoint's root. Each bundle is read once, for both the root and the comparison, because the operator could
/// exchange it between two reads.
pub(crate) async fn unchanged_count(source: &Source, checkpoint: &Signed) -> Result<u64, Failure> {
    let Source { log, client, salts } = source;
    let size = checkpoint.size;
    let filter =
        ChangeEventsFilter { start: EventsStart::Number(0), limit: EVENTS_MAX as u32, ..ChangeEventsFilter::default() };
    let mut changes = client.follow(filter);
    let mut events = Vec::<ChangeEvent>::new().into_iter();
    let mut has_more = true;

    let mut tree = Tree::default();
    let mut count = 0;
    let bundles = stream::iter((0..size).step_by(WIDTH)).map(|leaf| log.entries(leaf, size));
    let mut bundles = pin!(bundles.buffered(FILES_AT_ONCE));
    while let Some(entries) = bundles.try_next().await? {
        for entry in entries {
            // After the first difference the count falls behind, and the entries only serve to compute the root.
            if count == tree.size() {
                if has_more && events.as_slice().is_empty() {
                    let page = changes.next_page().await.map_err(failure)?;
                    has_more = page.has_more;
                    events = page.events.into_iter();
                }
                if let Some(event) = events.next()
                    && salts.record(&event).entry() == entry
                {
                    count += 1;
                }
            }
            tree.append(&entry, &mut Vec::new());
        }
    }

    if tree.root() != checkpoint.root {
        return Err(alarm("the log's files were rewritten or damaged, and don't match the cosigned root"));
    }
    Ok(count)
}

/// Handles several files at the same time. Results are taken in order, so the earliest file's failure is returned.
pub(crate) async fn for_each_file<F>(files: Vec<File>, handle: impl Fn(File) -> F) -> Result<(), Failure>
where
    F: Future<Output = Result<(), Failure>>,
{
    stream::iter(files).map(handle).buffered(FILES_AT_ONCE).try_collect().await
}

/// Converts an error of the client. A changed history becomes an alarm.
fn failure(error: ClientError) -> Failure {
    match error {
        ClientError::HistoryChanged { last_common } => alarm(format!(
            "the cluster has lost events: its history ends before or differs at event {}",
            last_common.next_number()
        )),
        error => connection::failure(error),
    }
}
