//! The replica's state behind one read-write lock: the ledger's in-memory data (`Books`), and the view of the on-disk
//! state as of the last flush. Together they always represent one log index.
//!
//! Invariants
//! * Only the state machine's task modifies the state. The records that this task loads for an entry therefore can't
//!   change before the entry is executed.
//! * The two parts are updated together after a flush, so a reader sees each change event in exactly one of them.
//! * The write lock is held to execute an entry or to hand the write buffers to a flush, never during disk I/O.
//!
//! Not here: applying entries (`state_machine.rs`), and queries (`reader.rs`).

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, RwLock, RwLockReadGuard, RwLockWriteGuard},
};

use jangbu_control::{ControlState, VERSION_MAX, VERSION_MIN};
use jangbu_ledger::{Books, Digest, EventNumber, Head, Totals};
use jangbu_raft_log::{
    error::StoreError,
    panics::poisoned,
    type_config::{LogId, StoredMembership},
};
use tokio::sync::oneshot;

use crate::{accounts::ACCOUNTS_PER_STRIPE, flushed_state::FlushedState, refusals::Refusals};

/// A page of change events ends once it has this much text. Each event carries the text of its transfer and of both
/// accounts, so a full page of the longest texts would take several times as long to encode as any other response.
pub const PAGE_TEXT_BYTES_MAX: usize = 1 << 20;

/// By default, the digest is recorded at every index that is a multiple of this, for replicas to compare. It is a
/// power of two.
pub const DIGEST_INTERVAL: u64 = 1_024;

/// The number of digests that are kept. At 1,000 entries a second they cover the last 17 minutes.
pub const DIGESTS_MAX: usize = 1_024;

/// The digests that one replica has computed, by log index.
pub type DigestHistory = BTreeMap<u64, [u8; 16]>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateConfig {
    /// A flush is due after this many events, burnt ids, refused steps and new accounts. At the default they take about
    /// 50 MiB of memory, and twice that during a flush.
    pub flush_events: usize,
    /// A flush is due after this many bytes of applied log, which a restart has to replay. It limits refused and
    /// repeated events, which gather nothing but may each read the disk: the default is twice the log of `flush_events`
    /// transfers. The legs that steps book count as if they were in the log.
    pub flush_log_bytes: u64,
    /// The memory budget of the Bloom filters, which take two bytes per transfer id and per step. Lookups, retries and
    /// steps load filters; new ids that grow with time don't. Filters beyond the budget are read from disk.
    pub id_filter_bytes: usize,
    /// The newest cluster version that this replica takes part in; lower than [`VERSION_MAX`] only where an upgrade is
    /// rehearsed.
    pub version_max: u32,
    /// How many accounts one stripe has (`accounts.rs`): a multiple of the accounts of a page. A state doesn't record
    /// this number, so all replicas must use the same one for ever. Only a simulation changes it.
    pub accounts_per_stripe: usize,
    /// A page of change events ends with this much text. It is above 0, and only a simulation changes it.
    pub page_text_bytes_max: usize,
    /// The most pending transfers that one expiry entry expires: by default as many as a full request has. If more are
    /// due, the leader proposes the next expiry entry at once. An entry exceeds this number only to complete the legs
    /// of a hold. All replicas must use the same number, and only a simulation changes it.
    pub expiries_per_entry_max: usize,
    /// The capacity of the cache of open pending transfers. At the default it takes 24 MiB without text, and twice that
    /// during a flush. Only a simulation changes it.
    pub cached_pendings_max: usize,
    /// Replicas compare their digests at the multiples of this index. Only a simulation changes it.
    pub digest_interval: u64,
}

impl Default for StateConfig {
    fn default() -> StateConfig {
        StateConfig {
            flush_events: 128 << 10,
            flush_log_bytes: 32 << 20,
            id_filter_bytes: 1 << 30,
            version_max: VERSION_MAX,
            accounts_per_stripe: ACCOUNTS_PER_STRIPE,
            page_text_bytes_max: PAGE_TEXT_BYTES_MAX,
            expiries_per_entry_max: 8_189,
            cached_pendings_max: 128 << 10,
            digest_interval: DIGEST_INTERVAL,
        }
    }
}

/// The last applied entry, and the state's digest there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AppliedPoint {
    pub log_index: u64,
    pub term: u64,
    /// Log time.
    pub timestamp: u64,
    pub digest: [u8; 16],
}

/// An applied point with the audit trail's hash. A backup records the mark, and a restore must reproduce it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateMark {
    pub at: AppliedPoint,
    pub audit_hash: [u8; 32],
}

pub struct ReplicaState {
    pub books: Books,
    pub applied: Option<LogId>,
    pub membership: StoredMembership,
    /// The highest node id in all memberships that were ever applied.
    pub highest_node_id: u64,
    pub control: ControlState,
    pub flushed: Arc<FlushedState>,
    pub refusals: Refusals,
    /// The value of [`StateConfig::digest_interval`].
    pub(crate) digest_interval: u64,
    digests: VecDeque<(u64, [u8; 16])>,
    /// The digests after the last entries, so that two replicas share an index even between two of `digests`.
    recent_digests: VecDeque<(u64, [u8; 16])>,
    /// The digests that this replica computed before its last start, up to the state that it loaded.
    pub(crate) saved_digests: DigestHistory,
    /// Callers that wait for the state at an index that is not applied yet.
    recounts_waiting: BTreeMap<u64, Vec<oneshot::Sender<Arc<RecountInput>>>>,
}

/// What recomputing the digest needs of the state at one index.
pub struct RecountInput {
    pub at: AppliedPoint,
    pub head: Head,
    pub accounts_digest: u128,
    pub totals: BTreeMap<u32, Totals>,
    pub accounts_over_limit: u64,
    pub accounts_count: u64,
    /// The digest of the events since the last flush, recomputed from those events.
    pub recent_digest: u128,
    pub flushed: Arc<FlushedState>,
}

impl ReplicaState {
    /// The state as it was flushed.
    pub fn new(books: Books, control: ControlState, flushed: Arc<FlushedState>) -> ReplicaState {
        let header = &flushed.header;
        ReplicaState {
            books,
            applied: header.applied,
            membership: header.membership.clone(),
            highest_node_id: header.highest_node_id,
            control,
            refusals: Refusals::default(),
            digest_interval: DIGEST_INTERVAL,
            digests: VecDeque::new(),
            recent_digests: VecDeque::new(),
            saved_digests: DigestHistory::new(),
            recounts_waiting: BTreeMap::new(),
            flushed,
        }
    }

    pub fn point(&self) -> AppliedPoint {
        let head = self.books.head();
        AppliedPoint {
            log_index: self.applied.map_or(0, |id| id.index),
            term: self.applied.map_or(0, |id| id.leader_id.term),
            timestamp: head.last_timestamp,
            digest: head.digest.to_bytes(),
        }
    }

    pub fn mark(&self) -> StateMark {
        StateMark { at: self.point(), audit_hash: self.control.last_hash() }
    }

    /// Records that an entry was applied, keeps the digest if one is due, and serves the recounts that wait for it.
    pub fn advance(&mut self, id: LogId) {
        assert!(self.applied.is_none_or(|applied| applied.index < id.index), "the applied log id never moves back");
        self.applied = Some(id);
        let digest = self.whole_digest();
        if self.recent_digests.len() == DIGEST_INTERVAL as usize {
            self.recent_digests.pop_front();
        }
        self.recent_digests.push_back((id.index, digest));
        if id.index.is_multiple_of(self.digest_interval) {
            self.digests.push_back((id.index, digest));
            if self.digests.len() > DIGESTS_MAX {
                self.digests.pop_front();
            }
        }

        // Callers that wait for an index that a snapshot skipped get none.
        while let Some(waiting) = self.recounts_waiting.first_entry().filter(|waiting| *waiting.key() <= id.index) {
            let (index, callers) = waiting.remove_entry();
            if index == id.index && callers.iter().any(|caller| !caller.is_closed()) {
                let input = self.recount_input();
                for caller in callers {
                    drop(caller.send(input.clone()));
                }
            }
        }
    }

    /// Returns the digest that replicas compare: the books' digest plus the last audit hash, which covers the whole
    /// control state. That hash is zero before the first administrative command.
    fn whole_digest(&self) -> [u8; 16] {
        let books = u128::from_le_bytes(self.books.head().digest.to_bytes());
        let trail = *self.control.last_hash().first_chunk().expect("a hash has 32 bytes");
        books.wrapping_add(u128::from_le_bytes(trail)).to_le_bytes()
    }

    /// Recomputes the digests of the accounts and events in memory: a few tens of nanoseconds for each.
    fn recount_input(&self) -> Arc<RecountInput> {
        let head = self.books.head();
        let accounts = self.books.accounts().map(|account| Digest::of_account(&account));
        let recent = (self.books.recent_first().0..head.next_event.0).map(EventNumber);
        let recent = recent.map(|number| {
            let event = self.books.recent_event(number).expect("events since the last flush are in memory");
            Digest::of_event(number, event)
        });
        Arc::new(RecountInput {
            at: self.point(),
            accounts_digest: accounts.fold(0, u128::wrapping_add),
            recent_digest: recent.fold(0, u128::wrapping_add),
            totals: self.books.totals(),
            accounts_over_limit: self.books.accounts_over_limit() as u64,
            accounts_count: self.books.accounts_count() as u64,
            flushed: self.flushed.clone(),
            head,
        })
    }

    /// Returns the number of accounts and events that a recount reads under the lock.
    pub fn recount_records_count(&self) -> u64 {
        self.books.accounts_count() as u64 + (self.books.head().next_event.0 - self.books.recent_first().0)
    }

    /// Returns a channel that receives the input of a recount as soon as `index` is applied, or at once if `index` is
    /// `None`. The channel closes without a value if the state is past the index.
    pub fn recount_input_at(&mut self, index: Option<u64>) -> oneshot::Receiver<Arc<RecountInput>> {
        self.recounts_waiting.retain(|_, callers| {
            callers.retain(|caller| !caller.is_closed());
            !callers.is_empty()
        });

        let (caller, answer) = oneshot::channel();
        let applied = self.applied.map_or(0, |id| id.index);
        match index {
            Some(index) if index > applied => self.recounts_waiting.entry(index).or_default().push(caller),
            Some(index) if index < applied => drop(caller),
            _ => drop(caller.send(self.recount_input())),
        }
        answer
    }

    /// Takes over a committed membership. The first one also sets the cluster version, and is refused if that is above
    /// `version_max`.
    pub fn adopt_membership(&mut self, membership: StoredMembership, version_max: u32) -> Result<(), StoreError> {
        if let Some(version) = initial_cluster_version(&membership) {
            if version > version_max {
                return Err(StoreError::TooNew { version, version_max });
            }
            self.control.begin_at_version(version);
        }
        let highest = membership.nodes().map(|(id, _)| *id).max().unwrap_or(0);
        self.highest_node_id = self.highest_node_id.max(highest);
        self.membership = membership;
        Ok(())
    }

    /// Returns the periodic and the recent digests, including the saved ones that haven't aged out.
    pub fn digest_history(&self) -> DigestHistory {
        let applied_index = self.point().log_index;
        let mut history = self.saved_digests.clone();
        history.retain(|index, _| {
            let intervals_kept = if index.is_multiple_of(DIGEST_INTERVAL) { DIGESTS_MAX as u64 } else { 1 };
            index + intervals_kept * DIGEST_INTERVAL > applied_index
        });
        history.extend(self.digests.iter().chain(&self.recent_digests).copied());
        history.insert(applied_index, self.whole_digest());
        history
    }

    /// Returns the recorded digests with their log indexes, newest last.
    pub fn digests(&self) -> Vec<(u64, [u8; 16])> {
        self.digests.iter().copied().collect()
    }
}

/// The cluster version at which a cluster begins, if `membership` is the first entry of its log: the newest version
/// that all its initial members support. `None` for any later membership.
pub(crate) fn initial_cluster_version(membership: &StoredMembership) -> Option<u32> {
    if membership.log_id().as_ref()?.index != 0 {
        return None;
    }
    let supported_by_all = membership.nodes().map(|(_, node)| node.cluster_version_max).min()?;
    Some(supported_by_all.max(VERSION_MIN))
}

/// The state under its lock. A panic in a decision may leave the books half changed: no other task may use them then.
#[derive(Clone)]
pub struct SharedState(Arc<RwLock<ReplicaState>>);

impl SharedState {
    pub fn new(state: ReplicaState) -> SharedState {
        SharedState(Arc::new(RwLock::new(state)))
    }

    pub fn read(&self) -> RwLockReadGuard<'_, ReplicaState> {
        self.0.read().unwrap_or_else(poisoned)
    }

    pub fn write(&self) -> RwLockWriteGuard<'_, ReplicaState> {
        self.0.write().unwrap_or_else(poisoned)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Keys, LogConfig, StoreConfig, StoreEnv, engine::memory::MemoryEngines, log_id, vfs::StdVfs};

    #[tokio::test]
    async fn callers_of_one_index_share_a_recount_and_cancelled_ones_are_forgotten() {
        let dir = tempfile::tempdir().unwrap();
        let config = StoreConfig {
            node_id: 1,
            data_dir: dir.path().to_owned(),
            new_incarnation: [1; 16],
            new_keys: Keys::new([1; 16], [2; 16]),
            group: 0,
            log: LogConfig { segment_bytes: 64 << 10, ..LogConfig::default() },
            state: StateConfig::default(),
        };
        let env = StoreEnv { engines: Arc::new(MemoryEngines::new(Arc::new(StdVfs))), ..StoreEnv::production() };
        let store = crate::open(config, env).await.unwrap();
        let mut state = store.state.shared.write();
        for index in 1..100 {
            drop(state.recount_input_at(Some(index)));
        }
        let [mut one, mut other] = [(); 2].map(|()| state.recount_input_at(Some(1)));
        assert_eq!(state.recounts_waiting.values().flatten().count(), 2);
        state.advance(log_id(1, 1, 1));
        assert!(Arc::ptr_eq(&one.try_recv().unwrap(), &other.try_recv().unwrap()));
    }
}
