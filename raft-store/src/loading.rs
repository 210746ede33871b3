//! Loads a large state in the background, so that its replica votes and takes entries from the start.
//!
//! ```text
//! placeholder  no accounts; follows the committed entries for members and tokens alone ───────┬─► replaced
//! loader       reads the accounts (Load lane) ─► applies the log until it has caught up ──────┘
//! ```
//!
//! openraft takes the entries that the placeholder has followed as applied. For anything else that it asks, it waits for the loader.
//!
//! Invariants
//! * A placeholder applies no request, is never flushed, and answers no query: each would take its empty books for the real ones.
//! * Its log index and digest are those of the last flush, so other replicas can be compared with it.
//! * It knows of tokens and members as soon as any replica would.
//! * The loader applies exactly the entries that the placeholder has followed.
//! * A failure of the loader stops the replica, whether or not anything waits for it.
//!
//! Not here: reading the accounts (`flushed_state/books.rs`), what a node does meanwhile (`node/src/group/loading.rs`).

use std::{
    io, mem,
    panic::AssertUnwindSafe,
    pin::pin,
    sync::{Arc, Mutex, MutexGuard},
};

use futures_util::{FutureExt as _, TryStreamExt as _, future::BoxFuture};
use jangbu_ledger::Books;
use jangbu_proto::batch::{Batch, Kind};
use jangbu_raft_log::{Command, Entry, LogId, StoreError, type_config::StoredMembership};
use openraft::{
    EntryPayload, LogIdOptionExt as _, RaftLogReader as _,
    storage::{RaftLogStorage as _, RaftStateMachine as _},
};
use tokio::{sync::watch, task::JoinHandle};

use crate::{
    panics::{critical_task, poisoned},
    state::ReplicaState,
    state_machine::{StateMachine, apply_to_control},
};

/// With no more entries left the loader has caught up, and later ones wait for it.
const BACKLOG_ENTRIES_MAX: u64 = 16;

/// The accounts, which are being read.
pub(crate) type LoadingBooks = BoxFuture<'static, Result<Books, StoreError>>;

/// What a placeholder waits for.
pub(crate) struct Loading {
    backlog: Arc<Mutex<Backlog>>,
    loader: JoinHandle<Result<StateMachine, Arc<StoreError>>>,
}

/// The entries that are left to the loader.
struct Backlog {
    last: Option<LogId>,
    /// Once set, `last` stays, and the placeholder may be replaced at any moment.
    is_closed: bool,
}

impl Loading {
    /// The last entry that the placeholder has followed.
    pub(crate) fn last(&self) -> Option<LogId> {
        lock(&self.backlog).last
    }
}

impl StateMachine {
    /// Makes this machine, whose books have no accounts, a placeholder, and starts the loader. Reads the log since the last flush.
    pub(crate) async fn start_loading(
        &mut self,
        books: LoadingBooks,
        is_loading: watch::Sender<bool>,
    ) -> Result<(), StoreError> {
        let (flushed, control) = {
            let state = self.shared.read();
            (state.flushed.clone(), state.control.clone())
        };
        let last = self.follow_log(flushed.header.applied).await?;
        let backlog = Arc::new(Mutex::new(Backlog { last, is_closed: false }));
        let (new_machine, placeholder, fatal, left) =
            (self.factory(), self.shared.clone(), self.fatal.clone(), backlog.clone());
        let load = async move {
            let mut machine = new_machine(ReplicaState::new(books.await?, control, flushed));
            machine.catch_up(&left).await?;
            // From here on readers see it.
            mem::swap(&mut *placeholder.write(), &mut *machine.shared.write());
            (machine.flushes.shared, machine.shared) = (placeholder.clone(), placeholder);
            is_loading.send_replace(false);
            Ok(machine)
        };
        let loader = tokio::spawn(AssertUnwindSafe(critical_task(load)).catch_unwind().map(move |loaded| {
            let panicked = |_| Err(StoreError::Fenced("a panic while the log was applied again".into()));
            loaded.unwrap_or_else(panicked).map_err(|error| fatal.raise(error))
        }));
        self.loading = Some(Loading { backlog, loader });
        Ok(())
    }

    /// Leaves an entry to the loader. False: there is none, or it takes no more.
    pub(crate) fn leave_to_loader(&self, entry: &Entry) -> Result<bool, StoreError> {
        let backlog = self.loading.as_ref().map(|loading| lock(&loading.backlog));
        let Some(mut backlog) = backlog.filter(|backlog| !backlog.is_closed) else { return Ok(false) };
        self.follow(entry)?;
        backlog.last = Some(entry.log_id);
        Ok(true)
    }

    /// Waits until this is the real state machine.
    pub(crate) async fn finish_loading(&mut self) -> Result<(), Arc<StoreError>> {
        if let Some(Loading { loader, .. }) = &mut self.loading {
            if let Some(cause) = self.fatal.cause() {
                return Err(cause);
            }
            let cancelled = |_| Err(self.fatal.raise(StoreError::Fenced("the loader was stopped".into())));
            *self = loader.await.unwrap_or_else(cancelled)?;
        }
        Ok(())
    }

    /// Follows the entries after `flushed` that the log knows to be committed; returns the last.
    async fn follow_log(&self, flushed: Option<LogId>) -> Result<Option<LogId>, StoreError> {
        let (mut log, mut last) = (self.log.clone(), flushed);
        let committed = log.read_committed().await.map_err(unreadable)?.max(flushed);
        let mut entries = pin!(log.entries_stream(flushed.next_index()..committed.next_index()).await);
        while let Some(entry) = entries.try_next().await.map_err(unreadable)? {
            self.follow(&entry)?;
            last = Some(entry.log_id);
        }
        if last != committed {
            return Err(StoreError::DamagedState(format!("the log ends at {last:?}, and {committed:?} was committed")));
        }
        Ok(last)
    }

    /// Takes over an entry's changes of members and tokens. The times in its audit record may differ from the real ones.
    fn follow(&self, Entry { log_id, payload }: &Entry) -> Result<(), StoreError> {
        let mut state = self.shared.write();
        match payload {
            EntryPayload::Blank => {}
            EntryPayload::Membership(members) => {
                state
                    .adopt_membership(StoredMembership::new(Some(*log_id), members.clone()), self.config.version_max)?;
            }
            EntryPayload::Normal(Command(body)) => {
                let batch = Batch::parse(body.clone());
                let batch = batch.map_err(|error| StoreError::unreadable_entry(log_id.index, &error.to_string()))?;
                if batch.kind() == Kind::Admin {
                    apply_to_control(&mut state, *log_id, batch.time(), batch.admin(), self.config.version_max)?;
                }
            }
        }
        Ok(())
    }

    /// Returns a constructor of a machine with the same files as this one, for another state.
    fn factory(&self) -> impl FnOnce(ReplicaState) -> StateMachine + use<> {
        let (flusher, snapshots, log) = (self.flushes.flusher.clone(), self.snapshots.clone(), self.log.clone());
        let (config, blocking, fatal) = (self.config.clone(), self.blocking.clone(), self.fatal.clone());
        move |state| StateMachine::new(state, flusher, snapshots, log, config, blocking, fatal)
    }

    /// Applies the backlog, which grows meanwhile, and closes it.
    async fn catch_up(&mut self, backlog: &Mutex<Backlog>) -> Result<(), StoreError> {
        let mut log = self.log.clone();
        loop {
            let first = self.shared.read().applied.next_index();
            let (last, is_closed) = {
                let mut backlog = lock(backlog);
                backlog.is_closed = backlog.last.next_index() - first <= BACKLOG_ENTRIES_MAX;
                (backlog.last, backlog.is_closed)
            };
            let entries = log.entries_stream(first..last.next_index()).await.map_ok(|entry| (entry, None));
            self.apply(pin!(entries)).await.map_err(unreadable)?;
            assert_eq!(self.shared.read().applied, last, "committed entries stay in the log until they are applied");
            if is_closed {
                return Ok(());
            }
        }
    }
}

fn lock(backlog: &Mutex<Backlog>) -> MutexGuard<'_, Backlog> {
    backlog.lock().unwrap_or_else(poisoned)
}

/// Damage has been raised with its own cause by then.
fn unreadable(error: io::Error) -> StoreError {
    StoreError::Fenced(error.to_string())
}
