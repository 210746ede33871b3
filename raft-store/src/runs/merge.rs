//! LSM compaction for the secondary indexes: merges four sorted runs at one level into a single run at the next level.
//! Merges are incremental, and advance by a bounded *step* after each flush.
//!
//! ```text
//! four runs at level 0 -> one run at level 1
//! four runs at level 1 -> one run at level 2, and so on
//! ```
//!
//! Each level has at most one merge in progress. After a flush of n key-value pairs, every merge advances by at least
//! 1.25 n pairs (`step_pairs`), so a merge finishes before four more runs arrive at its level. A level therefore
//! normally has at most seven runs, and the work after a flush is bounded, however long the history is. Larger steps
//! would only delay the entries that wait for the next flush.
//!
//! A restart discards any merges in progress. A large merge can take months, so starting it again may cause runs to
//! pile up at its level. If a level has more than seven runs, its merge takes larger steps to catch up: twice the usual
//! size with eight runs, four times with nine, and so on, up to 64 times.
//!
//! A merge writes its output to separate files, which are ingested when the merge finishes. The engine never rewrites
//! them.
//!
//! Invariants
//! * A crash during a merge doesn't leave any output behind. A crash just after a merge leaves a run that isn't yet in
//!   the *catalogue* (the list of live runs), and that run is deleted at startup.
//! * A merge's input runs are kept until the on-disk catalogue no longer lists them and all readers have finished with
//!   them.
//! * A merge neither adds nor loses a pair.
//!
//! Not here: when a step is taken (`flush/flusher.rs`).

use std::sync::{Arc, Weak};

use jangbu_raft_log::error::StoreError;

use super::{Catalogue, Pages, Pair, Run, RunInfo, RunKind, RunRows, RunWriter};
use crate::{
    engine::{Engine, Rows, Staged, WriteBatch},
    schema::{self, CATALOGUE, Family, RunPart},
};

/// The number of runs that one merge combines. Fewer would mean more merging, and more would mean more runs to search.
const RUNS_PER_MERGE: usize = 4;

/// The most runs that a level has while its merges keep up.
const RUNS_PER_LEVEL: usize = 2 * RUNS_PER_MERGE - 1;

/// How often the step of a lagging merge doubles at most. A step of 64 times the usual size takes some tenths of a
/// second, for which a cluster at full load waits.
const DOUBLINGS_MAX: usize = 6;

/// Runs of this level stay as they are: each has 4^6 flushes, half a billion events.
const LEVEL_MAX: u8 = 6;

/// The fewest pairs that a step moves, so that merges also end when flushes are small.
const STEP_PAIRS_MIN: u64 = 4_096;

/// The size of a staged file, which a merge gathers in memory.
const FILE_BYTES: usize = 4 << 20;

/// The merges in progress, and the runs that wait to be deleted.
#[derive(Default)]
pub struct Merges {
    active: Vec<Merge>,
    retired: Vec<(u64, Weak<()>)>,
}

impl Merges {
    /// Deletes the inputs of finished merges that have no reader. Call it only after a flush, because until then the
    /// catalogue on disk still lists them.
    pub fn delete_retired(&mut self, engine: &dyn Engine, catalogue: &Catalogue) -> Result<(), StoreError> {
        self.retired.retain(|(_, readers)| readers.strong_count() > 0);
        let read = self.retired.iter().map(|(run, _)| *run);
        delete_between(engine, catalogue.all().map(|run| run.info.id).chain(read).collect())
    }

    /// Begins the merges that are due, and advances all merges. `flushed` is the number of pairs of each kind that the
    /// last flush wrote.
    pub fn step(
        &mut self,
        engine: &dyn Engine,
        catalogue: &mut Catalogue,
        flushed: [u64; RunKind::ALL.len()],
    ) -> Result<(), StoreError> {
        for kind in RunKind::ALL {
            for level in 0..LEVEL_MAX {
                self.begin_if_due(catalogue, kind, level);
            }
        }
        let mut index = 0;
        while index < self.active.len() {
            let Merge { kind, level, .. } = self.active[index];
            let runs = catalogue.of(kind).iter().filter(|run| run.info.level == level).count();
            let doublings = runs.saturating_sub(RUNS_PER_LEVEL).min(DOUBLINGS_MAX);
            let budget = step_pairs(flushed[kind as usize]) << doublings;
            if self.active[index].advance(engine, budget)? {
                let done = self.active.swap_remove(index);
                self.finish(engine, catalogue, done)?;
            } else {
                index += 1;
            }
        }
        Ok(())
    }

    /// Begins to merge the oldest runs of a kind and level, if there are enough and no such merge is in progress.
    fn begin_if_due(&mut self, catalogue: &mut Catalogue, kind: RunKind, level: u8) {
        if self.active.iter().any(|merge| merge.kind == kind && merge.level == level) {
            return;
        }
        let inputs: Vec<RunInfo> = catalogue
            .of(kind)
            .iter()
            .map(|run| run.info.clone())
            .filter(|info| info.level == level)
            .take(RUNS_PER_MERGE)
            .collect();
        if inputs.len() == RUNS_PER_MERGE {
            let id = catalogue.next_merged_id();
            self.active.push(Merge::begin(id, inputs));
        }
    }

    fn finish(&mut self, engine: &dyn Engine, catalogue: &mut Catalogue, done: Merge) -> Result<(), StoreError> {
        let Merge { kind, inputs, writer, mut output, .. } = done;
        let merged = writer.finish(&mut output);
        engine.ingest(Family::Runs, output.into_parts(engine)?)?;
        for run in replace(catalogue.of_mut(kind), &inputs, merged) {
            self.retired.push((run.info.id, run.readers()));
        }
        let mut batch = WriteBatch::new();
        batch.put_checksummed(Family::Meta, CATALOGUE, catalogue.encode());
        engine.write(batch)
    }
}

/// How many pairs a merge moves after a flush of `flushed` pairs.
fn step_pairs(flushed: u64) -> u64 {
    (flushed + flushed / 4).max(STEP_PAIRS_MIN)
}

/// Deletes everything before and between these runs.
pub fn delete_between(engine: &dyn Engine, mut kept: Vec<u64>) -> Result<(), StoreError> {
    kept.sort_unstable();
    let mut from = 0;
    for run in kept {
        if from < run {
            let last = schema::run_key(run - 1, RunPart::Filter, u64::MAX, u64::MAX);
            engine.delete_unreferenced(Family::Runs, &schema::run_key(from, RunPart::Page, 0, 0), &last)?;
        }
        from = run + 1;
    }
    Ok(())
}

/// Replaces the inputs by the merged run, and returns them.
fn replace(runs: &mut Vec<Arc<Run>>, inputs: &[RunInfo], merged: Arc<Run>) -> Vec<Arc<Run>> {
    let at = runs.iter().position(|run| run.info.id == inputs[0].id).expect("only its own merge takes a run out");
    runs.splice(at..at + inputs.len(), [merged]).collect()
}

struct Merge {
    kind: RunKind,
    level: u8,
    inputs: Vec<RunInfo>,
    readers: Vec<InputReader>,
    /// The pairs that are being moved.
    window: Vec<Pair>,
    writer: RunWriter,
    output: MergeOutput,
}

/// The output of a merge so far. Pages and filters go into separate files, because the keys of a file must ascend.
#[derive(Default)]
struct MergeOutput {
    pages: WriteBatch,
    filters: WriteBatch,
    parts: Vec<Staged>,
}

impl RunRows for MergeOutput {
    fn put_page(&mut self, key: &[u8], payload: Vec<u8>) {
        self.pages.put_checksummed(Family::Runs, key, payload);
    }

    fn put_filter(&mut self, key: &[u8], payload: Vec<u8>) {
        self.filters.put_checksummed(Family::Runs, key, payload);
    }
}

impl MergeOutput {
    /// Stages what has reached the size of a file.
    fn spill(&mut self, engine: &dyn Engine, file_bytes: usize) -> Result<(), StoreError> {
        for rows in [&mut self.pages, &mut self.filters] {
            if rows.value_bytes() >= file_bytes {
                self.parts.push(engine.stage(std::mem::take(rows))?);
            }
        }
        Ok(())
    }

    fn into_parts(mut self, engine: &dyn Engine) -> Result<Vec<Staged>, StoreError> {
        self.spill(engine, 1)?;
        Ok(self.parts)
    }
}

/// Reads one of the runs that are merged.
struct InputReader {
    pages: Pages,
    page: Vec<Pair>,
    /// The number of the page's pairs that were moved to the output.
    moved: usize,
}

impl InputReader {
    fn of(info: &RunInfo) -> InputReader {
        InputReader { pages: Pages::of(info.clone()), page: Vec::new(), moved: 0 }
    }

    /// Reads the next page if this one is used up.
    fn fill(&mut self, rows: &mut dyn Rows) -> Result<(), StoreError> {
        if self.moved == self.page.len() {
            self.moved = 0;
            self.pages.next(rows, &mut self.page)?;
        }
        Ok(())
    }

    /// Moves all pairs up to `border`, inclusive.
    fn move_up_to(&mut self, border: Pair, window: &mut Vec<Pair>) {
        let rest = &self.page[self.moved..];
        let count = rest.partition_point(|pair| *pair <= border);
        window.extend_from_slice(&rest[..count]);
        self.moved += count;
    }
}

impl Merge {
    fn begin(id: u64, inputs: Vec<RunInfo>) -> Merge {
        let kind = inputs[0].kind;
        let level = inputs[0].level;
        let least = inputs.iter().map(|info| info.ids.0).min().expect("a merge has inputs");
        let greatest = inputs.iter().map(|info| info.ids.1).max().expect("a merge has inputs");
        let readers = inputs.iter().map(InputReader::of).collect();
        let pairs = inputs.iter().map(|info| info.pairs).sum();
        let writer = RunWriter::new(id, kind, level + 1, pairs, (least, greatest));
        Merge { kind, level, inputs, readers, window: Vec::new(), writer, output: MergeOutput::default() }
    }

    /// Moves `budget` pairs to the output, and up to a page of each run more. Returns whether the merge is complete.
    fn advance(&mut self, engine: &dyn Engine, budget: u64) -> Result<bool, StoreError> {
        let mut rows: Vec<Box<dyn Rows>> = self.readers.iter().map(|reader| reader.pages.rows(engine)).collect();
        let mut moved = 0;
        while moved < budget {
            for (reader, rows) in self.readers.iter_mut().zip(&mut rows) {
                reader.fill(rows.as_mut())?;
            }
            // Up to the least of the pages' last pairs, all pairs are in memory.
            let Some(border) = self.readers.iter().filter_map(|reader| reader.page.last()).min().copied() else {
                return Ok(true);
            };

            self.window.clear();
            for reader in &mut self.readers {
                reader.move_up_to(border, &mut self.window);
            }
            // Each run's part ascends: the standard library's stable sort finds that, and only merges them.
            self.window.sort();
            for pair in &self.window {
                self.writer.push(*pair, &mut self.output);
            }
            moved += self.window.len() as u64;
            self.output.spill(engine, FILE_BYTES)?;
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use jangbu_raft_log::vfs::StdVfs;

    use super::*;
    use crate::{
        engine::{EngineFactory as _, memory::MemoryEngines},
        runs::{Cursor, pair},
    };

    /// Large enough that the least a step moves is of no account.
    const FLUSHED: u64 = 8_000;

    fn flush_and_step(engine: &dyn Engine, catalogue: &mut Catalogue, merges: &mut Merges, first: u64) {
        let mut batch = WriteBatch::new();
        let mut writer = RunWriter::new(catalogue.next_run_id(), RunKind::History, 0, FLUSHED, (0, 0));
        (0..FLUSHED).for_each(|n| writer.push(pair(n, first + n), &mut batch));
        catalogue.of_mut(RunKind::History).push(writer.finish(&mut batch));
        engine.write(batch).unwrap();
        engine.flush().unwrap();
        merges.delete_retired(engine, catalogue).unwrap();
        merges.step(engine, catalogue, [0, FLUSHED, 0, 0, 0]).unwrap();
    }

    #[test]
    fn merges_keep_all_pairs_and_at_most_seven_runs_per_level() {
        let dir = tempfile::tempdir().unwrap();
        let engine = MemoryEngines::new(Arc::new(StdVfs)).open(dir.path()).unwrap();
        let mut catalogue = Catalogue::default();
        let mut merges = Merges::default();
        let flushes = 150;
        for flush in 0..flushes {
            flush_and_step(engine.as_ref(), &mut catalogue, &mut merges, flush * FLUSHED);
            for level in 0..LEVEL_MAX {
                let runs = catalogue.of(RunKind::History).iter().filter(|run| run.info.level == level).count();
                assert!(runs <= 7, "{runs} runs of level {level} after {} flushes", flush + 1);
            }
        }
        assert!(catalogue.of(RunKind::History).iter().any(|run| run.info.level == 3), "64 flushes are one run");
        let mut values = Vec::new();
        for run in catalogue.of(RunKind::History) {
            let mut cursor = Cursor::new(run.info.clone(), pair(77, 0), pair(77, u64::MAX));
            while let Some(found) = cursor.next(engine.as_ref()).unwrap() {
                values.push(found.value);
            }
        }
        assert_eq!(values, (0..flushes).map(|flush| flush * FLUSHED + 77).collect::<Vec<_>>());
    }

    #[test]
    fn merges_that_restarts_interrupt_again_and_again_still_end() {
        let dir = tempfile::tempdir().unwrap();
        let engine = MemoryEngines::new(Arc::new(StdVfs)).open(dir.path()).unwrap();
        let mut catalogue = Catalogue::default();
        for start in 0..30 {
            let mut merges = Merges::default();
            for flush in start * 5..(start + 1) * 5 {
                flush_and_step(engine.as_ref(), &mut catalogue, &mut merges, flush * FLUSHED);
            }
            let runs = catalogue.of(RunKind::History).iter().filter(|run| run.info.level == 1).count();
            assert!(runs <= 10, "{runs} runs of level 1 after {start} restarts");
        }
    }
}
