//! Loads a large state in the background, so that its replica votes and takes entries from the start.
//!
//! ```text
//! stand-in   header, tokens and members as of the commit index; no accounts ─────────────┬─► replaced; entries are applied again
//! loader     read the accounts (Load lane) ─► apply the log up to the commit index ──────┘
//! ```
//!
//! The commit index is the one that the log had at the start. openraft is told that it is applied; whatever it asks for after that
//! waits until it is.
//!
//! Invariants
//! * A stand-in applies no entry, is never flushed, and answers no query: each would take its empty books for the real ones.
//! * Its log index and digest are those of the last flush, so other replicas can be compared with it.
//! * It admits no token and no member that this replica had seen revoked or removed before it stopped.
//! * A failure of the loader stops the replica, whether or not anything waits for it.
//!
//! Not here: reading the accounts (`flushed_state/books.rs`), what a node does meanwhile (`node/src/group/loading.rs`).

use std::{io, panic::AssertUnwindSafe, pin::pin, sync::Arc};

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
    state::ReplicaState,
    state_machine::{StateMachine, apply_to_control},
};

/// The accounts, which are being read.
pub(crate) type LoadingBooks = BoxFuture<'static, Result<Books, StoreError>>;

/// What a stand-in waits for.
pub(crate) struct Loading {
    /// The last entry that the loader applies.
    pub(crate) until: Option<LogId>,
    loader: JoinHandle<Result<StateMachine, Arc<StoreError>>>,
}

impl StateMachine {
    /// Makes this machine, whose books have no accounts, a stand-in, and starts the loader. Reads the log since the last flush.
    pub(crate) async fn start_loading(
        &mut self,
        books: LoadingBooks,
        is_loading: watch::Sender<bool>,
    ) -> Result<(), StoreError> {
        let (flushed, control) = {
            let state = self.shared.read();
            (state.flushed.clone(), state.control.clone())
        };
        let until = self.log.read_committed().await.map_err(unreadable)?.max(flushed.header.applied);
        let entries = flushed.header.applied.next_index()..until.next_index();
        let mut log = self.log.clone();
        let mut last = flushed.header.applied;
        {
            let mut entries = pin!(log.entries_stream(entries.clone()).await);
            while let Some(entry) = entries.try_next().await.map_err(unreadable)? {
                last = Some(entry.log_id);
                self.look_ahead(entry)?;
            }
        }
        if last != until {
            return Err(StoreError::DamagedState(format!("the log ends at {last:?}, and {until:?} was committed")));
        }
        let (twin, stand_in, fatal) = (self.twin(), self.shared.clone(), self.fatal.clone());
        let load = async move {
            let mut machine = twin(ReplicaState::new(books.await?, control, flushed));
            let entries = log.entries_stream(entries).await.map_ok(|entry| (entry, None));
            machine.apply(pin!(entries)).await.map_err(unreadable)?;
            // From here on readers see it.
            std::mem::swap(&mut *stand_in.write(), &mut *machine.shared.write());
            (machine.flushes.shared, machine.shared) = (stand_in.clone(), stand_in);
            is_loading.send_replace(false);
            Ok(machine)
        };
        let loader = tokio::spawn(AssertUnwindSafe(load).catch_unwind().map(move |loaded| {
            let panicked = |_| Err(StoreError::Fenced("a panic while the log was applied again".into()));
            loaded.unwrap_or_else(panicked).map_err(|error| fatal.raise(error))
        }));
        self.loading = Some(Loading { until, loader });
        Ok(())
    }

    /// Makes a machine with the same files as this one, for another state.
    fn twin(&self) -> impl FnOnce(ReplicaState) -> StateMachine + use<> {
        let (flusher, snapshots, log) = (self.flushes.flusher.clone(), self.snapshots.clone(), self.log.clone());
        let (config, blocking, fatal) = (self.config.clone(), self.blocking.clone(), self.fatal.clone());
        move |state| StateMachine::new(state, flusher, snapshots, log, config, blocking, fatal)
    }

    /// Follows an entry's changes of members and tokens. The times in its audit record may differ from the real ones.
    fn look_ahead(&self, Entry { log_id, payload }: Entry) -> Result<(), StoreError> {
        let mut state = self.shared.write();
        match payload {
            EntryPayload::Blank => {}
            EntryPayload::Membership(members) => state.adopt_membership(StoredMembership::new(Some(log_id), members)),
            EntryPayload::Normal(Command(body)) => {
                let batch = Batch::parse(body);
                let batch = batch.map_err(|error| StoreError::unreadable_entry(log_id.index, &error.to_string()))?;
                if batch.kind() == Kind::Admin {
                    apply_to_control(&mut state, log_id, batch.time(), batch.admin(), self.config.version_max)?;
                }
            }
        }
        Ok(())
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
}

/// Damage has been raised with its own cause by then.
fn unreadable(error: io::Error) -> StoreError {
    StoreError::Fenced(error.to_string())
}
