//! Measures how the store's costs change as history grows: applies transfers through the state machine, without Raft.
//!
//! ```text
//! cargo run --release -p jangbu-raft-store --example apply -- [transfers] [accounts] [time|random] \
//!     [filter MiB] [cache MiB] [plain|distinct|same]
//! ```
//!
//! For each ten million transfers: microseconds of CPU per transfer, background included, less what it takes to make
//! the requests; the pauses; memory and disk. After the second ten million and at the end: what a restart, lookups and
//! a repeated request take. The state is in a temporary directory under the current one, so that it lies on a real
//! disk.
//!
//! With `distinct` or `same` each transfer has a reference of 20 bytes, its own or that of all, and a memo of 40.
//! Searches by reference are then timed too.

#![allow(clippy::disallowed_methods, reason = "a measurement reads the real clock")]

use std::{
    error::Error,
    ops::Range,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use jangbu_ledger::{
    Account, AccountFilter, AccountFilterFlags, AccountId, Amount, QueryFilter, Text, Transfer, TransferId,
};
use jangbu_proto::batch::{BatchBuilder, Operation, Packed};
use jangbu_raft_store::{
    Command, Entry, Keys, StateConfig, Store, StoreConfig, StoreEnv, engine::rocks::RocksEngines, log_id,
};
use openraft::{
    EntryPayload,
    storage::{RaftSnapshotBuilder, RaftStateMachine},
};

/// The number of events in a request.
const EVENTS: u64 = 8_000;

/// Transfers in one line of the report.
const PERIOD: u64 = 10_000_000;

/// The number of timed queries of each kind. As many queries before them warm the caches.
const QUERIES: u64 = 5_000;

/// The limit of open tables, as in a node whose limit of file descriptors is 65,536.
const OPEN_TABLES_MAX: usize = 14_000;

const MEMO: &str = "Two kilograms of apples, delivered today";

#[derive(Clone, Copy, PartialEq)]
enum References {
    None,
    Distinct,
    Same,
}

struct Setup {
    accounts: u64,
    random_ids: bool,
    id_filter_bytes: usize,
    cache_bytes: usize,
    references: References,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let argument = |place| std::env::args().nth(place);
    let number = |place, default: u64| argument(place).map_or(Ok(default), |text| text.parse());
    let transfers = number(1, 2 * PERIOD)?;
    let setup = Setup {
        accounts: number(2, 1_000_000)?,
        random_ids: argument(3).as_deref() == Some("random"),
        id_filter_bytes: (number(4, 1_024)? as usize) << 20,
        cache_bytes: (number(5, 64)? as usize) << 20,
        references: match argument(6).as_deref() {
            None | Some("plain") => References::None,
            Some("distinct") => References::Distinct,
            Some("same") => References::Same,
            Some(other) => return Err(format!("{other}: expected plain, distinct or same").into()),
        },
    };
    allocate_like_a_node();
    let dir = tempfile::tempdir_in(".")?;
    let mut store = setup.open(dir.path()).await?;
    for first in (1..=setup.accounts).step_by(EVENTS as usize) {
        apply(&mut store, accounts_body(first, setup.accounts)).await?;
    }
    println!("transfers  CPU µs  time µs  p99 ms  max ms  RSS MiB  filters MiB  filter reads  written B  disk B");
    for first in (0..transfers).step_by(PERIOD as usize) {
        let end = transfers.min(first + PERIOD);
        setup.fill(&mut store, first..end).await?;
        if end == 2 * PERIOD || end == transfers {
            store = setup.restart(store, dir.path()).await?;
            setup.query(&mut store, end).await?;
        }
    }
    let report = timed("verify", store.reader.verify(None)).await?.expect("nothing is applied meanwhile");
    assert_eq!(report.digest_recount, report.at.digest);
    println!("  {} MiB of memory at most", rss("VmHWM:"));
    Ok(())
}

impl Setup {
    async fn open(&self, dir: &Path) -> Result<Store, Box<dyn Error>> {
        let config = StoreConfig {
            node_id: 1,
            data_dir: dir.to_owned(),
            new_incarnation: [1; 16],
            new_keys: Keys::new([2; 16], [3; 16]),
            group: 0,
            log: Default::default(),
            state: StateConfig { id_filter_bytes: self.id_filter_bytes, ..StateConfig::default() },
        };
        let engines = Arc::new(RocksEngines::new(self.cache_bytes).with_open_files_max(OPEN_TABLES_MAX));
        Ok(jangbu_raft_store::open(config, StoreEnv { engines, ..StoreEnv::production() }).await?)
    }

    /// Creates these transfers, and prints their line.
    async fn fill(&self, store: &mut Store, transfers: Range<u64>) -> std::io::Result<()> {
        let mut making = Duration::ZERO;
        let mut pauses = Vec::new();
        let cpu_before = cpu();
        let written_before = io("write_bytes:");
        let started = Instant::now();
        let reads_before = store.reader.filter_usage().page_reads;
        for first in transfers.clone().step_by(EVENTS as usize) {
            let made = cpu_of(libc::CLOCK_THREAD_CPUTIME_ID);
            let body = self.transfers_body(first..first + EVENTS);
            making += cpu_of(libc::CLOCK_THREAD_CPUTIME_ID) - made;
            let began = Instant::now();
            apply(store, body).await?;
            pauses.push(began.elapsed());
        }
        pauses.sort();
        let count = (transfers.end - transfers.start) as f64;
        let filters = store.reader.filter_usage();
        println!(
            "{:>7} M  {:>6.2}  {:>7.2}  {:>6.0}  {:>6.0}  {:>7}  {:>4} of {:>3}  {:>12.3}  {:>9.0}  {:>6}",
            transfers.end / 1_000_000,
            ms(cpu() - cpu_before - making) * 1e3 / count,
            ms(started.elapsed() - making) * 1e3 / count,
            ms(pauses[pauses.len() * 99 / 100]),
            ms(pauses[pauses.len() - 1]),
            rss("VmRSS:"),
            filters.memory_bytes >> 20,
            filters.total_bytes >> 20,
            (filters.page_reads - reads_before) as f64 / count,
            (io("write_bytes:") - written_before) as f64 / count,
            store.reader.usage().disk_bytes / transfers.end,
        );
        Ok(())
    }

    /// After a snapshot, as there is no log to replay.
    async fn restart(&self, mut store: Store, dir: &Path) -> Result<Store, Box<dyn Error>> {
        drop(timed("snapshot", store.state.get_snapshot_builder().await.build_snapshot()).await?);
        let digest = store.reader.applied().digest;
        drop(store);
        // SAFETY: it only returns free memory to the kernel, as the end of a process would.
        unsafe { libc::malloc_trim(0) };
        let store = timed("opening", self.open(dir)).await?;
        assert_eq!(digest, store.reader.applied().digest);
        Ok(store)
    }

    /// Reads what was stored before a restart, so none of it is among the recent events.
    async fn query(&self, store: &mut Store, stored: u64) -> std::io::Result<()> {
        let old = |first: u64| (first..first + EVENTS).map(move |n| mixed(!n) % stored);
        timed("first request, of stored ids", apply(store, self.transfers_body(old(0)))).await?;
        timed("second request, of stored ids", apply(store, self.transfers_body(old(EVENTS)))).await?;
        let by_id = async |query| {
            let found = store.reader.lookup_transfers(vec![self.transfer_id(query % stored)]).await;
            assert_eq!(found.expect("nothing is damaged").value.len(), 1);
        };
        measure_queries("lookup by id", by_id).await;
        let flags = AccountFilterFlags::DEBITS.with(AccountFilterFlags::CREDITS).with(AccountFilterFlags::REVERSED);
        let newest = async |query| {
            let account_id = AccountId(account_id(1 + query % self.accounts));
            let filter = AccountFilter { account_id, limit: 10, flags, ..AccountFilter::default() };
            store.reader.get_account_transfers(filter).await.expect("nothing is damaged");
        };
        measure_queries("an account's newest ten", newest).await;
        if self.references != References::None {
            measure_searches(store, "hit", true, |query| self.reference(query % stored)).await;
            measure_searches(store, "miss", false, |query| format!("other-{:014}", query % stored)).await;
        }
        Ok(())
    }

    fn reference(&self, n: u64) -> String {
        format!("order-{:014}", if self.references == References::Same { 0 } else { n })
    }

    fn transfers_body(&self, numbers: impl Iterator<Item = u64>) -> bytes::Bytes {
        let transfers = numbers.map(|n| {
            let debit = mixed(n) % self.accounts;
            let credit = (debit + 1 + mixed(n ^ 0x5555) % (self.accounts - 1)) % self.accounts;
            Transfer {
                id: self.transfer_id(n),
                debit_account_id: AccountId(account_id(debit + 1)),
                credit_account_id: AccountId(account_id(credit + 1)),
                amount: Amount(u128::from(1 + n % 1_000)),
                ledger: 1,
                code: 1,
                text: match self.references {
                    References::None => Text::NONE,
                    _ => Text::new(&self.reference(n), MEMO).expect("both are short and printable"),
                },
                ..Transfer::default()
            }
        });
        body(Operation::CreateTransfers, &Packed::of_transfers(&Vec::from_iter(transfers)))
    }

    fn transfer_id(&self, n: u64) -> TransferId {
        let high = if self.random_ids { mixed(!n) } else { n };
        TransferId(u128::from(high) << 64 | u128::from(mixed(n)))
    }
}

async fn timed<T>(what: &str, work: impl Future<Output = T>) -> T {
    let began = Instant::now();
    let result = work.await;
    println!("  {what}: {:.0} ms", ms(began.elapsed()));
    result
}

/// `query` gets a random number. Reads are system calls: those of indexes and of opening tables count too.
async fn measure_queries(what: &str, query: impl AsyncFn(u64)) {
    let mut before = (cpu(), 0);
    for n in 0..2 * QUERIES {
        if n == QUERIES {
            before = (cpu(), io("syscr:"));
        }
        query(mixed(n << 32)).await;
    }
    let us = ms(cpu() - before.0) * 1e3 / QUERIES as f64;
    let reads = (io("syscr:") - before.1) as f64 / QUERIES as f64;
    println!("  {what}: {us:.0} µs of CPU, {reads:.1} reads");
}

/// Times searches for the first ten transfers with a reference, without warming the caches. `reference` gets a random
/// number.
async fn measure_searches(store: &Store, what: &str, exists: bool, reference: impl Fn(u64) -> String) {
    let mut times = Vec::new();
    for n in 0..QUERIES {
        let filter =
            QueryFilter { reference: reference(mixed(n << 24)), ledger: 1, limit: 10, ..QueryFilter::default() };
        let began = Instant::now();
        let found = store.reader.query_transfers(filter).await.expect("nothing is damaged");
        times.push(began.elapsed());
        assert_ne!(found.value.items.is_empty(), exists);
    }
    times.sort();
    let median = ms(times[times.len() / 2]);
    let max = ms(times[times.len() - 1]);
    println!("  search by reference, {what}: median {median:.2} ms, max {max:.2} ms");
}

async fn apply(store: &mut Store, body: bytes::Bytes) -> std::io::Result<()> {
    let index = store.reader.applied().log_index + 1;
    let entry = Entry { log_id: log_id(1, 1, index), payload: EntryPayload::Normal(Command(body)) };
    store.state.apply_alone(entry).await.map(drop)
}

fn accounts_body(first: u64, last: u64) -> bytes::Bytes {
    let accounts = (first..=last).take(EVENTS as usize);
    let accounts =
        accounts.map(|id| Account { id: AccountId(account_id(id)), ledger: 1, code: 1, ..Account::default() });
    body(Operation::CreateAccounts, &Packed::of_accounts(&Vec::from_iter(accounts)))
}

fn body(operation: Operation, packed: &Packed) -> bytes::Bytes {
    let mut batch = BatchBuilder::new();
    batch.push(operation, packed);
    batch.finish(1_700_000_000_000_000_000)
}

fn account_id(n: u64) -> u128 {
    u128::from(mixed(n)) << 64 | u128::from(n)
}

/// SplitMix64.
fn mixed(n: u64) -> u64 {
    let mixed = n.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// As `jangbud` does at its start: large buffers come and go with every flush, and must not go back to the kernel each
/// time.
fn allocate_like_a_node() {
    // SAFETY: called before other threads allocate; it sets two numbers.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, 32 << 20);
        libc::mallopt(libc::M_TRIM_THRESHOLD, i32::MAX);
    }
}

fn cpu() -> Duration {
    cpu_of(libc::CLOCK_PROCESS_CPUTIME_ID)
}

fn cpu_of(clock: libc::clockid_t) -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the call fills the structure in, or fails and leaves it as it is.
    unsafe { libc::clock_gettime(clock, &mut time) };
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

fn io(field: &str) -> u64 {
    line("/proc/self/io", field)
}

fn rss(field: &str) -> u64 {
    line("/proc/self/status", field) / 1024
}

fn line(path: &str, field: &str) -> u64 {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let found = text.lines().find_map(|line| line.strip_prefix(field));
    found.and_then(|rest| rest.split_whitespace().next()?.parse().ok()).unwrap_or(0)
}

fn ms(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}
