//! Schedules flushes, which write the in-memory changes to disk as one atomic batch while further entries are applied.
//!
//! As with an LSM tree's memtable, the write buffers are first made read-only (*sealed*), and are then written by a
//! background thread (the *Flush lane*):
//!
//! 1. The state machine seals the buffers, and continues to apply entries. Lookups still search the sealed buffers.
//! 2. The Flush lane writes one batch that contains the new pages, index runs, other rows and the state's header. It
//!    makes the batch durable, and then does a bounded amount of index compaction (`runs/merge.rs`).
//! 3. The state machine switches to the new view of the disk (`FlushedState`), and drops the sealed buffers.
//!
//! Invariants
//! * A batch contains all sealed buffers, together with the header that records the last applied entry. After a crash,
//!   the disk therefore reflects either the whole flush or none of it.
//! * An entry's changes are flushed only after the entry is durable in the log.
//! * Timing never affects where in the log a flush begins, or what the flush writes. Both depend only on the entries,
//!   restarts and snapshots. If a flush is still running when the next one is due, the state machine waits for it
//!   before applying more entries.
//! * Memory use is bounded: at most two sets of buffers (one sealed, one being filled) and one batch exist at a time.
//!
//! Not here: building the batch (`flush/flusher.rs`).

mod flusher;

use std::{
    ops::Range,
    sync::{Arc, Mutex},
};

pub use flusher::Flusher;
use futures_util::future::{BoxFuture, FutureExt, Shared};
use jangbu_ledger::{AuthorNumber, Sealed, Slot, Step, StepOutcome, StepRecord, StepStatus};
use jangbu_proto::{batch::RECORD_BYTES, cluster::v1::AuditRecord};
use jangbu_raft_log::{
    LogStore,
    blocking::{Blocking, Lane, run_blocking},
    error::{Fatal, StoreError},
};

use crate::{
    accounts,
    flushed_state::{FlushedState, rows},
    state::{ReplicaState, SharedState, StateConfig},
    state_header::StateHeader,
};

/// What each step counts towards a flush, beside its own bytes. A step may take 15 bytes of the log, and yet read
/// several keys from disk when a restart replays it.
const STEP_BYTES: usize = 2 * RECORD_BYTES;

/// A flush in progress; returns the flushed state, or the cause of the failure.
pub(crate) type Flushing = Shared<BoxFuture<'static, Result<Arc<FlushedState>, Arc<StoreError>>>>;

/// Starts and finishes the flushes of a state machine, one at a time.
pub(crate) struct Flushes {
    shared: SharedState,
    log: LogStore,
    blocking: Arc<dyn Blocking>,
    fatal: Fatal,
    flusher: Arc<Mutex<Flusher>>,
    in_progress: Option<Flushing>,
    /// The size of the entries that were applied since the last flush began.
    log_bytes: u64,
    /// The number of accounts when the last flush began.
    accounts_sealed: usize,
}

impl Flushes {
    pub(crate) fn new(
        flusher: Flusher,
        shared: SharedState,
        log: LogStore,
        blocking: Arc<dyn Blocking>,
        fatal: Fatal,
    ) -> Flushes {
        let accounts_sealed = shared.read().books.accounts_count();
        let flusher = Arc::new(Mutex::new(flusher));
        Flushes { shared, log, blocking, fatal, flusher, in_progress: None, log_bytes: 0, accounts_sealed }
    }

    /// Counts the body of an applied entry towards the next flush.
    pub(crate) fn count(&mut self, body_bytes: usize) {
        self.log_bytes += body_bytes as u64;
    }

    /// Counts applied steps towards the next flush, and their new legs as if these were transfers in the log. Each leg
    /// repeats its step's text, so the log's size alone wouldn't bound the size of the flush's batch.
    pub(crate) fn count_steps(&mut self, steps: &[Step], outcomes: &[StepOutcome]) {
        for (step, outcome) in steps.iter().zip(outcomes) {
            self.count(STEP_BYTES);
            if let (StepStatus::Created, Some(StepRecord::Booked(legs))) = (outcome.status, &outcome.record) {
                let ids_bytes = step.transaction_id.as_str().len() + step.refund_id().as_str().len();
                let text_bytes = step.text.reference().len() + step.text.memo().len();
                self.count(usize::from(legs.count) * (RECORD_BYTES + ids_bytes + text_bytes));
            }
        }
    }

    /// Starts a flush if enough has gathered. Waits for the previous flush, if that is still in progress.
    pub(crate) async fn start_if_due(&mut self, config: &StateConfig) -> Result<(), StoreError> {
        let gathered = {
            let books = &self.shared.read().books;
            let refused_count = books.recent_burnt_count() + books.recent_step_refusals_count();
            books.recent_events_count() + refused_count + books.accounts_count() - self.accounts_sealed
        };
        if gathered >= config.flush_events || self.log_bytes >= config.flush_log_bytes {
            let _in_progress = self.start(config).await?;
        }
        Ok(())
    }

    /// Seals the write buffers, and queues their flush. First waits for the previous flush, and for the log's sync.
    ///
    /// An entry is applied once a quorum has it, though this disk may not have it yet. If a crash left the state ahead
    /// of its log, neither the log nor a snapshot of this node would hold the entries in between.
    pub(crate) async fn start(&mut self, config: &StateConfig) -> Result<Flushing, StoreError> {
        self.finish().await?;
        // Waiting for later entries too would make a node with slow syncs fall further and further behind.
        let applied_index = self.shared.read().applied.map(|id| id.index);
        let stats = self.log.stats();
        // While the directory is missing, new tables might be written to another volume. The log waits for its return.
        if stats.last_durable_index() < applied_index || stats.lost_files().is_some() {
            self.log.synced().await?;
        }
        let input = {
            let mut state = self.shared.write();
            self.accounts_sealed = state.books.accounts_count();
            FlushInput::seal(&mut state, config)
        };
        self.log_bytes = 0;

        let flusher = self.flusher.clone();
        let fatal = self.fatal.clone();
        let work = run_blocking(&*self.blocking, Lane::Flush, move || {
            let mut flusher = flusher.lock().expect("a panic in a lane ends the process");
            flusher.flush(input).map_err(|error| fatal.raise(error))
        });
        let flushing = work.boxed().shared();
        self.in_progress = Some(flushing.clone());
        Ok(flushing)
    }

    /// Waits for the flush in progress, if any, and adopts its result.
    pub(crate) async fn finish(&mut self) -> Result<(), StoreError> {
        match self.in_progress.clone() {
            Some(flushing) => self.adopt(flushing.await),
            None => Ok(()),
        }
    }

    /// Adopts the result of a flush that has ended; waits for none.
    pub(crate) fn adopt_finished(&mut self) -> Result<(), StoreError> {
        match self.in_progress.clone().and_then(FutureExt::now_or_never) {
            Some(flushed) => self.adopt(flushed),
            None => Ok(()),
        }
    }

    /// Switches lookups to the new flushed state, and drops the sealed write buffers that it now contains.
    fn adopt(&mut self, flushed: Result<Arc<FlushedState>, Arc<StoreError>>) -> Result<(), StoreError> {
        self.in_progress = None;
        let flushed = flushed.map_err(|cause| StoreError::Fenced(cause.to_string()))?;
        let mut state = self.shared.write();
        state.books.forget_sealed();
        state.control.forget_sealed();
        state.flushed = flushed;
        Ok(())
    }

    /// Replaces the state and its flusher by newly opened ones, and returns the old state. No flush is in progress.
    pub(crate) fn replace_state(&mut self, state: ReplicaState, flusher: Flusher) -> ReplicaState {
        assert!(self.in_progress.is_none(), "the old state has no flush in progress");
        self.accounts_sealed = state.books.accounts_count();
        self.log_bytes = 0;
        self.flusher = Arc::new(Mutex::new(flusher));
        std::mem::replace(&mut *self.shared.write(), state)
    }
}

/// What one flush writes, taken out of memory between two entries.
pub struct FlushInput {
    sealed: Arc<Sealed>,
    /// Pages of accounts, with their numbers.
    accounts: Vec<(u32, Vec<u8>)>,
    /// The text of new accounts, by the first slot of each row.
    account_texts: Vec<(Slot, Vec<u8>)>,
    /// The names of new authors, by their numbers.
    authors: Vec<(AuthorNumber, Vec<u8>)>,
    header: StateHeader,
    /// The control state, once it has had a command, and its new records.
    control: Option<Vec<u8>>,
    audit: Vec<AuditRecord>,
    /// The capacity of the cache of open pending transfers, which the flush renews.
    cached_pendings_max: usize,
}

impl FlushInput {
    /// Seals the write buffers, and collects what their flush writes. This is quick enough for the write lock: it
    /// encodes at most some stripes of accounts (16 MiB each), and moves the rest.
    fn seal(state: &mut ReplicaState, config: &StateConfig) -> FlushInput {
        let StateConfig { accounts_per_stripe, cached_pendings_max, .. } = *config;
        let sealed = state.books.seal();
        let accounts_count = state.books.accounts_count();
        let plan = accounts::plan(&state.flushed.header, accounts_count, sealed.head.next_event, accounts_per_stripe);
        let pages = |range: Range<usize>| accounts::pages(range.start, &state.books.records()[range]);
        let accounts = plan.ranges.into_iter().flat_map(pages).collect();
        let header = StateHeader {
            applied: state.applied,
            membership: state.membership.clone(),
            highest_node_id: state.highest_node_id,
            head: sealed.head.clone(),
            accounts_count: accounts_count as u32,
            authors_count: state.books.authors().count(),
            stripes: plan.stripes,
            version: state.control.version(),
        };
        let new_slots = state.flushed.header.accounts_count..header.accounts_count;
        let account_texts = rows::account_text_rows(&state.books, new_slots);
        let authors = rows::author_rows(state.books.authors(), state.flushed.header.authors_count);
        let audit = state.control.seal();
        // An empty control state isn't written, because binaries of version 1 don't know its row.
        let control = if state.control.records_count() > 0 { Some(state.control.encode()) } else { None };
        FlushInput { sealed, accounts, account_texts, authors, header, control, audit, cached_pendings_max }
    }
}
