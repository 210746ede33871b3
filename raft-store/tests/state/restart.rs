//! Tests restarts: which state is recovered, and how much work the recovery takes.

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use futures_util::FutureExt;
use jangbu_ledger::{
    Account, AccountFilter, AccountFilterFlags, AccountFlags, AccountId, Amount, CreateTransferStatus, EVENTS_MAX,
    Transfer, TransferFlags, TransferId,
};
use jangbu_proto::{batch::Replies, convert::REFUNDS_LISTED_MAX};
use jangbu_raft_store::{
    Command, Entry, StateConfig, StoreEnv, StoreError,
    accounts::ACCOUNTS_PER_STRIPE,
    blocking::Lane,
    engine::{Engine, EngineFactory, Row, RowRef, Rows, Staged, Usage, WriteBatch, memory::MemoryEngines},
    log_id,
    schema::{self, Family},
    testing::ManualLanes,
    vfs::StdVfs,
};
use openraft::{
    EntryPayload,
    storage::{IOFlushed, RaftLogStorage},
};

use crate::harness::*;

/// Counts the rows that are read, and the seeks. A range of rows takes one seek.
struct Counting {
    inner: Arc<dyn EngineFactory>,
    rows: Arc<AtomicU64>,
    seeks: Arc<AtomicU64>,
}

struct CountingEngine {
    inner: Arc<dyn Engine>,
    rows: Arc<AtomicU64>,
    seeks: Arc<AtomicU64>,
}

impl EngineFactory for Counting {
    fn create(&self, dir: &Path) -> Result<Arc<dyn Engine>, StoreError> {
        self.inner.create(dir)
    }
    fn open(&self, dir: &Path) -> Result<Arc<dyn Engine>, StoreError> {
        Ok(Arc::new(CountingEngine {
            inner: self.inner.open(dir)?,
            rows: self.rows.clone(),
            seeks: self.seeks.clone(),
        }))
    }
    fn open_read_only(&self, dir: &Path) -> Result<Arc<dyn Engine>, StoreError> {
        self.inner.open_read_only(dir)
    }
    fn forget(&self, dir: &Path) {
        self.inner.forget(dir);
    }
}

impl CountingEngine {
    fn count(&self) {
        self.rows.fetch_add(1, Ordering::Relaxed);
        self.seeks.fetch_add(1, Ordering::Relaxed);
    }
}

struct CountingRows<'e> {
    inner: Box<dyn Rows + 'e>,
    engine: &'e CountingEngine,
}

impl Rows for CountingRows<'_> {
    fn next(&mut self) -> Result<Option<RowRef<'_>>, StoreError> {
        self.engine.rows.fetch_add(1, Ordering::Relaxed);
        self.inner.next()
    }
}

impl Engine for CountingEngine {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.count();
        self.inner.get(family, key)
    }
    fn at_or_before(&self, family: Family, key: &[u8]) -> Result<Option<Row>, StoreError> {
        self.count();
        self.inner.at_or_before(family, key)
    }
    fn at_or_after(&self, family: Family, key: &[u8]) -> Result<Option<Row>, StoreError> {
        self.count();
        self.inner.at_or_after(family, key)
    }
    fn rows<'e>(&'e self, family: Family, from: &[u8], to: &[u8], ahead_bytes: usize) -> Box<dyn Rows + 'e> {
        self.seeks.fetch_add(1, Ordering::Relaxed);
        Box::new(CountingRows { inner: self.inner.rows(family, from, to, ahead_bytes), engine: self })
    }
    fn write(&self, batch: WriteBatch) -> Result<(), StoreError> {
        self.inner.write(batch)
    }
    fn flush(&self) -> Result<(), StoreError> {
        self.inner.flush()
    }
    fn stage(&self, batch: WriteBatch) -> Result<Staged, StoreError> {
        self.inner.stage(batch)
    }
    fn ingest(&self, family: Family, parts: Vec<Staged>) -> Result<(), StoreError> {
        self.inner.ingest(family, parts)
    }
    fn delete_unreferenced(&self, family: Family, from: &[u8], to: &[u8]) -> Result<(), StoreError> {
        self.inner.delete_unreferenced(family, from, to)
    }
    fn checkpoint(&self, dir: &Path) -> Result<(), StoreError> {
        self.inner.checkpoint(dir)
    }
    fn scrub(&self) -> Result<(), StoreError> {
        self.inner.scrub()
    }
    fn usage(&self) -> Usage {
        self.inner.usage()
    }
}

fn plain_entry(replica: &mut Replica, entry: u128) {
    let transfers: Vec<_> = (0..50).map(|n| transfer(1 + entry * 50 + n, 1 + n % 40, 1 + (n + 1) % 40, 1)).collect();
    replica.apply_body(transfers_body(SECOND, &transfers));
}

/// A replica with 40 accounts, and the number of rows that it has read.
fn counting_replica() -> (Replica, Arc<AtomicU64>) {
    let rows = Arc::new(AtomicU64::new(0));
    let mut replica = Replica::new(Kind::Memory, tiny());
    let memory = Arc::new(MemoryEngines::new(Arc::new(StdVfs)));
    replica.store = None;
    replica.dir = tempfile::tempdir().unwrap();
    replica.engines = Arc::new(Counting { inner: memory, rows: rows.clone(), seeks: Arc::default() });
    replica.store = Some(replica.try_open().unwrap());
    let accounts: Vec<_> = (1..=40).map(account).collect();
    replica.apply_body(accounts_body(SECOND, &accounts));
    (replica, rows)
}

/// Restarts a replica, and returns the number of its seeks from then on.
pub(crate) fn count_seeks(replica: &mut Replica) -> Arc<AtomicU64> {
    let seeks = Arc::new(AtomicU64::new(0));
    replica.engines = Arc::new(Counting { inner: replica.engines.clone(), rows: Arc::default(), seeks: seeks.clone() });
    replica.crash_and_replay();
    seeks
}

fn history(account: u128) -> AccountFilter {
    let flags = AccountFilterFlags::DEBITS.with(AccountFilterFlags::CREDITS);
    AccountFilter { account_id: AccountId(account), limit: 100, flags, ..AccountFilter::default() }
}

#[test]
fn imported_accounts_share_one_search_for_transfers_with_their_timestamps() {
    let (mut replica, rows) = counting_replica();
    let pages = 100 * 50 / 32;
    (0..100).for_each(|entry| plain_entry(&mut replica, entry));
    let first = SECOND + 1;
    let last = replica.store().reader.applied().timestamp;
    replica.snapshot();
    replica.crash_and_replay();
    rows.store(0, Ordering::Relaxed);
    let imported = |timestamp| Account { flags: AccountFlags::IMPORTED, timestamp, ..account(timestamp.into()) };
    let accounts: Vec<_> = (first..=last).rev().map(imported).collect();
    replica.apply_body(accounts_body(2 * SECOND, &accounts));
    let read = rows.load(Ordering::Relaxed);
    assert!(read <= 2 * pages, "{read} reads of {pages} pages");
    let ids = accounts.iter().map(|account| account.id).collect();
    assert_eq!(now(replica.store().reader.lookup_accounts(ids)).unwrap().value, [], "a transfer has each timestamp");
}

#[test]
fn an_id_that_is_repeated_within_an_entry_is_read_once() {
    let (mut replica, rows) = counting_replica();
    plain_entry(&mut replica, 0);
    replica.snapshot();
    replica.crash_and_replay();
    rows.store(0, Ordering::Relaxed);
    replica.apply_body(transfers_body(SECOND, &vec![transfer(1, 1, 2, 1); 90]));
    assert_eq!(rows.load(Ordering::Relaxed), 3, "a page of the filter, one of the run and one of the journal");
}

#[test]
fn an_expiry_of_many_holds_reads_each_page_once() {
    let (mut replica, rows) = counting_replica();
    let hold = |id| Transfer { flags: TransferFlags::PENDING, timeout: 1, ..transfer(id, 1, 2, 1) };
    replica.apply_body(transfers_body(SECOND, &(1..=96).map(hold).collect::<Vec<_>>()));
    replica.snapshot();
    replica.crash_and_replay();
    rows.store(0, Ordering::Relaxed);
    replica.apply_body(expiry_body(3 * SECOND));
    assert_eq!((rows.load(Ordering::Relaxed), replica.store().reader.next_expiry()), (3, None));
}

#[test]
fn a_history_reads_each_page_once() {
    let (mut replica, rows) = counting_replica();
    plain_entry(&mut replica, 0);
    replica.snapshot();
    replica.crash_and_replay();
    rows.store(0, Ordering::Relaxed);
    let found = now(replica.store().reader.get_account_transfers(history(5))).unwrap().value.items;
    assert_eq!(found.iter().map(|transfer| transfer.id.0).collect::<Vec<_>>(), [4, 5, 44, 45]);
    assert_eq!(rows.load(Ordering::Relaxed), 2, "a page of the run and one of the journal; the rest is in the tail");
}

#[test]
fn a_flushed_pending_transfer_is_posted_without_the_disk_and_only_once() {
    let (mut replica, rows) = counting_replica();
    replica.apply_body(transfers_body(SECOND, &[Transfer { flags: TransferFlags::PENDING, ..transfer(1, 1, 2, 5) }]));
    let mut rows_to_post = |id| {
        replica.snapshot();
        rows.store(0, Ordering::Relaxed);
        let flags = TransferFlags::POST_PENDING_TRANSFER;
        replica.apply_body(transfers_body(
            SECOND,
            &[Transfer { flags, pending_id: TransferId(1), ..transfer(id, 1, 2, 5) }],
        ));
        rows.load(Ordering::Relaxed)
    };
    assert_eq!(rows_to_post(2), 0);
    assert_ne!(rows_to_post(3), 0, "it has left the cache");
    let payee = now(replica.store().reader.lookup_accounts(vec![AccountId(2)])).unwrap().value.remove(0);
    assert_eq!(payee.credits_posted.0, 5);
}

fn statuses(replica: &mut Replica, transfers: &[Transfer]) -> Vec<CreateTransferStatus> {
    let replies = Replies::parse(replica.apply_body(transfers_body(SECOND, transfers))).unwrap();
    let codes = replies.iter().flat_map(|reply| reply.results().map(|result| result.status));
    codes.map(|code| CreateTransferStatus::from_code(code).unwrap()).collect()
}

/// The cache of open pending transfers is empty after a restart: replicas with and without it must agree.
#[test]
fn the_text_of_a_flushed_hold_is_compared_with_and_without_a_restart() {
    use CreateTransferStatus::{Created, Exists, ExistsWithDifferentText};
    let hold = |text| Transfer { flags: TransferFlags::PENDING, timeout: 1, text, ..transfer(1, 1, 2, 5) };
    let digests = [false, true].map(|restarts| {
        let (mut replica, _) = counting_replica();
        let attempts = [text("A-17", "apples"), text("A-17", "pears"), text("", "")].map(hold);
        assert_eq!(statuses(&mut replica, &attempts[..1]), [Created]);
        replica.snapshot();
        if restarts {
            replica.crash_and_replay();
        }
        assert_eq!(statuses(&mut replica, &attempts), [Exists, ExistsWithDifferentText, ExistsWithDifferentText]);
        // The expiry's change event repeats the text, and the digest covers that.
        replica.apply_body(expiry_body(3 * SECOND));
        assert_eq!(replica.store().reader.next_expiry(), None);
        replica.digest()
    });
    assert_eq!(digests[0], digests[1]);
}

#[test]
fn all_refunds_count_across_flushes_and_restarts_and_the_newest_are_listed() {
    let (mut replica, _) = counting_replica();
    replica.apply_body(transfers_body(SECOND, &[transfer(1, 1, 2, 150)]));
    for first in [100, 150, 200] {
        replica.snapshot();
        replica.crash_and_replay();
        let refunds: Vec<_> = (first..first + 50).map(|id| refund(id, 1, 1)).collect();
        assert_eq!(statuses(&mut replica, &refunds), [CreateTransferStatus::Created; 50]);
    }
    for place in ["partly in memory", "on disk"] {
        assert_eq!(statuses(&mut replica, &[refund(300, 1, 1)]), [CreateTransferStatus::ExceedsRefundableAmount]);
        let details = now(replica.store().reader.transfer_details(TransferId(1), |_| true)).unwrap().value.unwrap();
        let listed: Vec<u128> = details.refunds.iter().map(|refund| refund.id.0).collect();
        let newest: Vec<u128> = (100..250).rev().take(REFUNDS_LISTED_MAX).collect();
        assert_eq!((details.refunded, listed), (Amount(150), newest), "{place}");
        replica.snapshot();
    }
}

#[test]
fn pending_transfers_beyond_the_cache_are_posted_from_the_disk_and_expire_after_a_restart() {
    // The cache holds 131,072.
    const COUNT: u128 = 132_000;
    let (mut replica, rows) = counting_replica();
    let hold = |id| Transfer { flags: TransferFlags::PENDING, timeout: 10, ..transfer(id, 1, 2, 1) };
    for holds in (1..=COUNT).map(hold).collect::<Vec<_>>().chunks(EVENTS_MAX) {
        replica.apply_body(transfers_body(SECOND, holds));
    }
    replica.snapshot();
    let mut rows_to_post = |pending| {
        rows.store(0, Ordering::Relaxed);
        let flags = TransferFlags::POST_PENDING_TRANSFER;
        let pending_id = TransferId(pending);
        let post = Transfer { flags, pending_id, ..transfer(COUNT + pending, 1, 2, 1) };
        replica.apply_body(transfers_body(SECOND, &[post]));
        rows.load(Ordering::Relaxed)
    };
    assert_ne!(rows_to_post(1), 0, "the oldest has left the cache");
    assert_eq!(rows_to_post(COUNT), 0);
    replica.crash_and_replay();
    replica.apply_body(expiry_body(20 * SECOND));
    let payee = now(replica.store().reader.lookup_accounts(vec![AccountId(2)])).unwrap().value.remove(0);
    assert_eq!(payee.credits_posted.0, 2);
    assert!((1..COUNT - 2).contains(&payee.credits_pending.0), "one entry expires a part of them: {payee:?}");
}

#[test]
fn a_missing_page_is_damage_and_not_a_shorter_history() {
    for (kind, page) in KINDS.into_iter().flat_map(|kind| [(kind, 0), (kind, 2)]) {
        let mut replica = Replica::new(kind, tiny());
        replica.apply_body(accounts_body(SECOND, &(1..=40).map(account).collect::<Vec<_>>()));
        (0..2).for_each(|entry| plain_entry(&mut replica, entry));
        replica.store = None;
        let engine = replica.engines.open(&replica.dir.path().join("group-0/state-0")).unwrap();
        let mut batch = WriteBatch::new();
        batch.delete(Family::Journal, &schema::journal_page(page));
        engine.write(batch).and_then(|()| engine.flush()).unwrap();
        drop(engine);
        let error = now(replica.try_open().unwrap().reader.get_account_transfers(history(5))).unwrap_err();
        assert!(error.to_string().contains(&format!("page {page} of the journal is missing")), "{error}");
    }
}

/// So many are restored by two threads, and each flush leaves the pages of one stripe out of date.
#[test]
fn accounts_of_several_stripes_are_found_with_their_balances_limits_and_text_after_a_crash() {
    let count = ACCOUNTS_PER_STRIPE as u128 + 9_001;
    let mut replica = Replica::new(Kind::Rocks, tiny());
    let mut accounts: Vec<_> = (1..=count).map(account).collect();
    let wallets = || (1_000..count).step_by(1_000);
    for id in wallets() {
        let flags = AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS;
        let text = text(&format!("wallet:{id}"), "");
        accounts[id as usize - 1] = Account { flags, text, ..account(id) };
    }
    for accounts in accounts.chunks(EVENTS_MAX) {
        replica.apply_body(accounts_body(SECOND, accounts));
    }
    let all = |replica: &mut Replica| {
        now(replica.store().reader.lookup_accounts((1..=count).map(AccountId).collect())).unwrap().value
    };
    for entry in 0..3 {
        let ids = (1..=1_001).map(|n| entry * 1_001 + n);
        let mut transfers: Vec<_> = ids.map(|id| transfer(id, 1 + id * 7_919 % count, count - id % 3, id)).collect();
        // Each entry changes all limits, a third of them to zero.
        transfers.extend(wallets().map(|id| Transfer {
            flags: TransferFlags::SETTING_LIMIT,
            user_data_128: (id + entry) % 3,
            ..transfer(1_000_000 + id + entry, id, 1, 0)
        }));
        replica.apply_body(transfers_body(SECOND, &transfers));
        let before = all(&mut replica);
        assert_eq!(before.len(), accounts.len());
        assert_eq!((before[999].limit.0, before[999].text.reference()), ((1_000 + entry) % 3, "wallet:1000"));
        replica.crash_and_replay();
        assert!(all(&mut replica) == before, "after entry {entry}");
    }
}

#[test]
fn the_rows_read_at_start_do_not_grow_with_history() {
    let (mut replica, rows) = counting_replica();
    let mut counts = Vec::new();
    let mut entry = 0;
    for until in [40, 400, 1_600] {
        while entry < until {
            plain_entry(&mut replica, entry);
            entry += 1;
        }
        replica.store = None;
        rows.store(0, Ordering::Relaxed);
        replica.store = Some(replica.try_open().unwrap());
        counts.push(rows.load(Ordering::Relaxed));
        let applied = replica.applied_index();
        replica.log.truncate(applied as usize);
        replica.replies.truncate(applied as usize);
    }
    // 20, 200 and 800 flushes: only the number of runs has grown, with the logarithm.
    assert!(counts[2] < counts[0] + 60, "{counts:?}");
}

#[tokio::test]
async fn a_flush_waits_for_the_sync_of_its_own_entries_but_not_of_later_ones() {
    let dir = tempfile::tempdir().unwrap();
    let lanes = ManualLanes::default();
    let vfs = Arc::new(StdVfs);
    let env = StoreEnv {
        log_vfs: vfs.clone(),
        state_vfs: vfs,
        engines: engines(Kind::Memory),
        blocking: Arc::new(lanes.clone()),
    };
    let config = StateConfig { flush_events: 1, ..StateConfig::default() };
    let mut store = lanes.finish(jangbu_raft_store::open(store_config(dir.path(), config), env)).await.unwrap();
    let body = accounts_body(SECOND, &[account(1)]);
    let entry = Entry { log_id: log_id(1, 1, 1), payload: EntryPayload::Normal(Command(body)) };

    // A quorum has it, so it is applied; this disk doesn't have it yet.
    store.log.append([entry.clone()], IOFlushed::noop()).await.unwrap();
    let mut applying = Box::pin(store.state.apply_alone(entry));
    assert!((&mut applying).now_or_never().is_none());
    assert!(!lanes.step(Lane::Flush), "the flush waits for the log");
    while lanes.step(Lane::Log) {}
    assert!(applying.now_or_never().is_some());
    assert!(lanes.step(Lane::Flush));

    let body = accounts_body(2 * SECOND, &[account(2)]);
    let synced = Entry { log_id: log_id(1, 1, 2), payload: EntryPayload::Normal(Command(body)) };
    store.log.append([synced.clone()], IOFlushed::noop()).await.unwrap();
    while lanes.step(Lane::Log) {}
    let unsynced = Entry { log_id: log_id(1, 1, 3), payload: EntryPayload::Blank };
    store.log.append([unsynced], IOFlushed::noop()).await.unwrap();
    assert!(store.state.apply_alone(synced).now_or_never().is_some());
    assert!(lanes.step(Lane::Flush));
}

#[test]
fn a_restart_opens_the_last_flush_and_the_log_brings_the_rest() {
    for kind in KINDS {
        let mut replica = Replica::new(kind, StateConfig { flush_events: 120, ..StateConfig::default() });
        let accounts: Vec<_> = (1..=40).map(account).collect();
        replica.apply_body(accounts_body(SECOND, &accounts));
        for entry in 0..30 {
            plain_entry(&mut replica, entry);
            let digest = replica.digest();
            let flushed = replica.store().reader.flushed_index();
            replica.store = None;
            replica.store = Some(replica.try_open().unwrap());
            assert!(replica.applied_index() >= flushed, "a flush that was taken over was durable");
            replica.crash_and_replay();
            assert_eq!(replica.digest(), digest);
        }
    }
}

#[test]
fn a_flush_is_due_by_bytes_of_log_as_well() {
    let config = StateConfig { flush_log_bytes: 20_000, ..StateConfig::default() };
    let mut replica = Replica::new(Kind::Memory, config);
    // Refused, so that no events gather: the log grows all the same.
    for entry in 0..10 {
        plain_entry(&mut replica, entry);
    }
    let flushed = replica.store().reader.flushed_index();
    assert!(flushed >= 6, "{flushed}");
}

#[test]
fn an_empty_pointer_or_a_lost_state_is_not_a_fresh_start() {
    let mut replica = Replica::new(Kind::Rocks, tiny());
    replica.store = None;
    let group = replica.dir.path().join("group-0");
    std::fs::write(group.join("CURRENT"), "").unwrap();
    assert!(matches!(replica.try_open().err(), Some(StoreError::Damaged { .. })));
    std::fs::remove_file(group.join("CURRENT")).unwrap();
    assert!(matches!(replica.try_open().err(), Some(StoreError::Damaged { .. })));
    std::fs::write(group.join("CURRENT"), "state-7 9d88e96e\n").unwrap();
    assert!(replica.try_open().is_err());
}

#[test]
fn a_pointer_with_a_flipped_bit_costs_no_state() {
    let mut replica = Replica::new(Kind::Rocks, tiny());
    replica.store = None;
    let group = replica.dir.path().join("group-0");
    let pointer = std::fs::read(group.join("CURRENT")).unwrap();
    // Each state that one flipped bit of the number can name exists, left by an interrupted installation.
    (1..10).for_each(|number| std::fs::create_dir_all(group.join(format!("state-{number}"))).unwrap());
    for bit in 0..pointer.len() * 8 {
        let mut flipped = pointer.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        std::fs::write(group.join("CURRENT"), &flipped).unwrap();
        assert!(replica.try_open().is_err(), "bit {bit}");
        assert!(group.join("state-0/CURRENT").exists(), "bit {bit}: the state is still there");
    }
    std::fs::write(group.join("CURRENT"), &pointer).unwrap();
    assert!(replica.try_open().is_ok());
}

#[test]
fn a_fenced_replica_stops_and_does_not_start_again() {
    let mut replica = Replica::new(Kind::Rocks, tiny());
    replica.store().reader.fence("its digest differs at entry 1,024");
    assert!(now(replica.store().reader.fatal()).to_string().contains("differs"));
    replica.store = None;
    match replica.try_open().err() {
        Some(StoreError::Refused { reason, .. }) => {
            assert!(reason.contains("its digest differs at entry 1,024"), "{reason}")
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn burnt_ids_are_flushed_as_events_are() {
    let mut replica = Replica::new(Kind::Memory, tiny());
    let without_accounts: Vec<Transfer> = (1..=100).map(|id| transfer(id, 1, 2, 1)).collect();
    replica.apply_body(transfers_body(SECOND, &without_accounts));
    replica.apply(EntryPayload::Blank);
    assert_eq!(replica.store().reader.flushed_index(), 1);
}
