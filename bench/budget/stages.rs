//! The stages of the payment path, each on the same transfers: single-phase, between ten thousand accounts, with
//! ascending ids unless a stage says otherwise.
//!
//! ```text
//!     decode        a typed request, from the bytes of its message to packed records
//!     apply         the rules of money, with deduplication, journal and digest
//!     encode        the response, to the bytes of its message
//!     log_record    the entry in the log, up to the kernel
//!     state_write   applying and flushing through the store: the rules again, pages, runs, and RocksDB
//!     random_ids    the same with random ids and no memory for filters: each request reads their pages from RocksDB
//!     repeated_ids  requests that repeat flushed transfers with random ids, likewise without memory for filters
//!     text_…        four of these stages, on transfers with a reference of 20 bytes and a memo of 40
//!     transaction   like state_write, for a payment with two splits; its three legs count as one transfer
//!     order         that payment, from the bytes of its request to the bytes of a reply without legs
//!     named_order   like order, with names for the ledger, the kinds and the four accounts, which are open
//!     ride          like order, for a hold and its capture with two splits; both steps count as one transfer
//! ```
//!
//! Calls shipped code in the way the node does. Not here: gRPC, Raft, the network, and RocksDB's own compactions: how
//! far they get before a stage ends is chance.

use std::path::Path;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use jangbu_ledger::{
    Account, AccountId, Action, Amount, Author, Books, CreateTransferStatus, HashKey, Item, ItemAmount, Name, Portion,
    STEPS_MAX, Selection, Source, Split, Step, StepResult, StepStatus, Text, Transfer, TransferId,
};
use jangbu_proto::batch::{Batch, BatchBuilder, EventResult, Operation, Packed, Replies, RepliesBuilder};
use jangbu_proto::chart::Charts;
use jangbu_proto::convert;
use jangbu_proto::jangbu::v1;
use jangbu_proto::names::Resolver;
use jangbu_proto::request::PackedRequest;
use jangbu_raft_store::blocking::{Blocking, Lane, Lanes, Work};
use jangbu_raft_store::engine::rocks::RocksEngines;
use jangbu_raft_store::{
    ChecksumKey, Command, Entry, Fatal, Keys, LogConfig, LogSetup, LogStore, StateConfig, Store, StoreConfig, StoreEnv,
    TypeConfig, log_id, vfs::StdVfs,
};
use openraft::EntryPayload;
use openraft::storage::{IOFlushed, RaftLogStorage as _, RaftSnapshotBuilder as _, RaftStateMachine as _};
use openraft::type_config::TypeConfigExt as _;
use prost::Message as _;

use crate::names;

/// The author of all requests, because a node records one for each.
static AUTHOR: LazyLock<Author> = LazyLock::new(|| Author::new("token:checkout").expect("the name is valid"));

/// A request of medium size, so that the cost per request is included.
pub(crate) const TRANSFERS_PER_ROUND: u64 = 1_024;
const ACCOUNTS_COUNT: u64 = 10_000;
/// Small enough that a short run flushes, merges, and does all that a long one does.
const FLUSH_EVENTS: usize = 16 << 10;
/// After so many rounds the second flush has begun, so the first has ended.
const TWO_FLUSHES_ROUNDS: u64 = 2 * FLUSH_EVENTS as u64 / TRANSFERS_PER_ROUND;
/// More than are in memory between two flushes, so that the index by reference meets few of them twice.
const TEXTS_COUNT: u64 = 4 * FLUSH_EVENTS as u64;
/// As in `StoreEnv::production`.
const CACHE_BYTES: usize = 64 << 20;
const TIME: u64 = 1_700_000_000_000_000_000;

#[derive(Clone, Copy)]
pub(crate) enum Stage {
    Decode,
    Apply,
    Encode,
    LogRecord,
    StateWrite,
    RandomIds,
    RepeatedIds,
    TextDecode,
    TextApply,
    TextLogRecord,
    TextStateWrite,
    Transaction,
    Order,
    NamedOrder,
    Ride,
}

impl Stage {
    pub(crate) const ALL: [Stage; 15] = [
        Stage::Decode,
        Stage::Apply,
        Stage::Encode,
        Stage::LogRecord,
        Stage::StateWrite,
        Stage::RandomIds,
        Stage::RepeatedIds,
        Stage::TextDecode,
        Stage::TextApply,
        Stage::TextLogRecord,
        Stage::TextStateWrite,
        Stage::Transaction,
        Stage::Order,
        Stage::NamedOrder,
        Stage::Ride,
    ];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Stage::Decode => "decode",
            Stage::Apply => "apply",
            Stage::Encode => "encode",
            Stage::LogRecord => "log_record",
            Stage::StateWrite => "state_write",
            Stage::RandomIds => "random_ids",
            Stage::RepeatedIds => "repeated_ids",
            Stage::TextDecode => "text_decode",
            Stage::TextApply => "text_apply",
            Stage::TextLogRecord => "text_log_record",
            Stage::TextStateWrite => "text_state_write",
            Stage::Transaction => "transaction",
            Stage::Order => "order",
            Stage::NamedOrder => "named_order",
            Stage::Ride => "ride",
        }
    }

    /// Enough to average out noise.
    pub(crate) const fn rounds(self) -> u64 {
        match self {
            Stage::Decode | Stage::Encode | Stage::TextDecode => 64,
            // On a busy machine, the log may fill one more spare segment with zeros. That must fit in the tolerance.
            Stage::LogRecord | Stage::TextLogRecord => 256,
            Stage::Apply | Stage::TextApply => 128,
            // Eight flushes, then sixteen.
            Stage::StateWrite | Stage::TextStateWrite => 128,
            // Four flushes, then eight: the difference is taken on top of several runs.
            Stage::RandomIds => 64,
            Stage::RepeatedIds => TWO_FLUSHES_ROUNDS,
            // Four flushes, then eight.
            Stage::Transaction | Stage::Order | Stage::NamedOrder => 24,
            // A ride has four legs, so it needs fewer rounds for as many flushes.
            Stage::Ride => 16,
        }
    }

    pub(crate) fn run(self, rounds: u64) {
        match self {
            Stage::Decode => decode(rounds, transfers),
            Stage::Apply => apply(rounds, transfers),
            Stage::Encode => encode(rounds),
            Stage::LogRecord => block_on(log_record(rounds, plain_body)),
            Stage::StateWrite => block_on(state_write(rounds, plain_body)),
            Stage::RandomIds => block_on(random_ids(rounds)),
            Stage::RepeatedIds => block_on(repeated_ids(rounds)),
            Stage::TextDecode => decode(rounds, text_transfers),
            Stage::TextApply => apply(rounds, text_transfers),
            Stage::TextLogRecord => block_on(log_record(rounds, text_body)),
            Stage::TextStateWrite => block_on(state_write(rounds, text_body)),
            Stage::Transaction => block_on(transaction(rounds)),
            Stage::Order | Stage::NamedOrder => block_on(serve_steps(self, rounds, &[payment])),
            Stage::Ride => block_on(serve_steps(self, rounds, &[hold, capture])),
        }
    }
}

fn block_on(work: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime of one thread").block_on(work);
}

fn decode(rounds: u64, transfers: impl Fn(u64) -> Vec<Transfer>) {
    let message = Bytes::from(convert::transfers_to_wire(&transfers(0)).encode_to_vec());
    for _ in 0..rounds {
        let request = v1::CreateTransfersRequest::decode(message.clone()).expect("it was encoded just now");
        let records = convert::pack_transfers(&request).expect("they are well formed");
        std::hint::black_box(records);
    }
}

fn apply(rounds: u64, transfers: impl Fn(u64) -> Vec<Transfer>) {
    let mut books = Books::new(HashKey::new([1; 16]));
    books.advance(TIME);
    let accounts: Vec<Account> = (0..ACCOUNTS_COUNT).map(account).collect();
    for accounts in accounts.chunks(1_000) {
        let time = books.head().last_timestamp + accounts.len() as u64;
        books.create_accounts(time, accounts, &mut Vec::new());
    }
    let mut unresolved = Vec::new();
    let mut results = Vec::new();
    for round in 0..rounds {
        let transfers = transfers(round);
        unresolved.clear();
        results.clear();
        books.unresolved_ids(&transfers, &mut unresolved);
        books.set_author(&AUTHOR);
        books.create_transfers(books.head().last_timestamp + 1_000_000, &transfers, &mut results);
        assert!(results.iter().all(|result| result.status == CreateTransferStatus::Created));
        if books.recent_events_count() > FLUSH_EVENTS {
            books.seal();
            books.forget_sealed();
        }
    }
}

fn encode(rounds: u64) {
    let at = v1::AppliedAt { log_index: 1, ..v1::AppliedAt::default() };
    for round in 0..rounds {
        let timestamp = TIME + round * TRANSFERS_PER_ROUND;
        let results = (1..=TRANSFERS_PER_ROUND).map(|place| EventResult {
            timestamp: timestamp - TRANSFERS_PER_ROUND + place,
            status: CreateTransferStatus::Created.code(),
        });
        let mut replies = RepliesBuilder::new();
        replies.push(timestamp, results.collect::<Vec<_>>().into_iter());
        let replies = Replies::parse(replies.finish()).expect("they were built just now");
        for reply in replies.iter() {
            std::hint::black_box(convert::create_transfers_reply(at, reply).encode_to_vec());
        }
    }
}

async fn log_record(rounds: u64, body: impl Fn(u64) -> Bytes) {
    let directory = tempfile::tempdir().expect("a directory to write to");
    // Segments that a short run fills.
    let config = LogConfig { segment_bytes: 1 << 20, ..LogConfig::default() };
    let setup = LogSetup {
        dir: directory.path().join("log"),
        group: 0,
        config,
        must_exist: false,
        snapshot_index: None,
        new_key: ChecksumKey::new([1; 16]),
        owner: None,
    };
    let lanes = Arc::new(Lanes::new("budget"));
    let mut log = LogStore::open(setup, Arc::new(StdVfs), lanes, Fatal::default()).await.expect("a log");
    for round in 0..rounds {
        let (done, durable) = TypeConfig::oneshot();
        log.append([entry(round, body(round))], IOFlushed::signal(done)).await.expect("appended");
        durable.await.expect("answered").expect("durable");
        // As behind a snapshot: segments are reused, not created.
        log.purge(log_id(1, 1, round)).await.expect("purged");
    }
}

async fn state_write(rounds: u64, body: impl Fn(u64) -> Bytes) {
    let directory = tempfile::tempdir().expect("a directory to write to");
    let mut store = open(directory.path(), StateConfig::default().id_filter_bytes).await;
    for round in 0..rounds {
        std::hint::black_box(apply_next(&mut store, body(round)).await);
    }
}

async fn transaction(rounds: u64) {
    let directory = tempfile::tempdir().expect("a directory to write to");
    let mut store = open(directory.path(), StateConfig::default().id_filter_bytes).await;
    for round in 0..rounds {
        let first = round * TRANSFERS_PER_ROUND;
        let payments: Vec<Step> = (first..first + TRANSFERS_PER_ROUND).map(payment).collect();
        let mut batch = BatchBuilder::new();
        for steps in payments.chunks(STEPS_MAX) {
            batch.push_by(
                &AUTHOR,
                Operation::CreateSteps,
                &PackedRequest::of_steps(steps).expect("they are valid").packed,
            );
        }
        std::hint::black_box(apply_next(&mut store, batch.finish(TIME)).await);
    }
    assert_eq!(store.reader.head().next_event.0, 3 * rounds * TRANSFERS_PER_ROUND, "each payment books three legs");
}

/// Serves transactions that consist of one step of each of the `kinds`.
async fn serve_steps(stage: Stage, rounds: u64, kinds: &[fn(u64) -> Step]) {
    let has_names = matches!(stage, Stage::NamedOrder);
    // Encoding a request is the client's cost. Both measured runs encode the same requests, so that cost cancels out.
    let encoded_rounds = rounds.max(2 * stage.rounds());
    let requests: Vec<Vec<Bytes>> = (0..encoded_rounds).map(|round| step_requests(round, kinds, has_names)).collect();

    let directory = tempfile::tempdir().expect("a directory to write to");
    let mut store = open(directory.path(), StateConfig::default().id_filter_bytes).await;
    let charts = names::charts();
    if has_names {
        for accounts in names::accounts(&charts, ACCOUNTS_COUNT).chunks(1_000) {
            let mut batch = BatchBuilder::new();
            batch.push_by(&AUTHOR, Operation::CreateAccounts, &Packed::of_accounts(accounts));
            apply_next(&mut store, batch.finish(TIME)).await;
        }
    }
    for message in requests[..rounds as usize].iter().flatten() {
        std::hint::black_box(serve_request(&mut store, &charts, message).await);
    }
}

/// Returns the encoded requests of one round.
fn step_requests(round: u64, kinds: &[fn(u64) -> Step], has_names: bool) -> Vec<Bytes> {
    let first = round * TRANSFERS_PER_ROUND;
    let mut steps = Vec::new();
    for kind in kinds {
        steps.extend((first..first + TRANSFERS_PER_ROUND).map(kind));
    }
    let encode = |steps: &[Step]| {
        let mut request = convert::steps_to_wire(steps);
        if has_names {
            names::replace_numbers(&mut request);
        }
        Bytes::from(request.encode_to_vec())
    };
    steps.chunks(STEPS_MAX).map(encode).collect()
}

/// Decodes a request of new steps, applies it as one entry, and returns the encoded reply.
async fn serve_request(store: &mut Store, charts: &Charts, message: &[u8]) -> Vec<u8> {
    let request = v1::CreateTransactionStepsRequest::decode(message).expect("it was encoded just now");
    let mut resolver = Resolver::new(charts, None);
    let steps = convert::named_steps(&request, &mut resolver).expect("they are well formed");
    let named = resolver.into_accounts();
    if !named.is_empty() {
        names::look_up(&store.reader, &named).await;
    }
    let request = PackedRequest::of_steps(&steps).expect("they are valid");
    let mut batch = BatchBuilder::new();
    batch.push_by(&AUTHOR, Operation::CreateSteps, &request.packed);

    let replies = apply_next(store, batch.finish(TIME)).await;
    let reply = Replies::parse(replies).expect("they were built just now").into_views().remove(0);
    let applied_at = Some(convert::applied_at(1, 1, &reply));
    let mut results = Vec::with_capacity(steps.len());
    for outcome in reply.into_step_outcomes() {
        assert_eq!(outcome.status, StepStatus::Created);
        let result = StepResult {
            status: outcome.status,
            state: outcome.state,
            booked: true,
            items: outcome.items,
            legs: Vec::new(),
            balances: Vec::new(),
            refusal: None,
        };
        results.push(v1::StepResult::from(&result));
    }
    v1::CreateTransactionStepsReply { applied_at, results }.encode_to_vec()
}

fn payment(number: u64) -> Step {
    step(number, Action::Pay { items: vec![item(number)] })
}

fn hold(number: u64) -> Step {
    let held = Item { splits: Vec::new(), ..item(number) };
    step(number, Action::Hold { items: vec![held], timeout: 0 })
}

fn capture(number: u64) -> Step {
    let captured = Item { code: None, to: None, sources: Vec::new(), ..item(number) };
    step(number, Action::Capture { items: Selection::Listed(vec![captured]) })
}

fn step(number: u64, action: Action) -> Step {
    let id = Name::new(&format!("order-{number:014}")).expect("it is a valid name");
    Step::new(1, id, action)
}

/// Returns an item that is paid through the clearing account 0, with a fee for account 1, and the rest for a seller.
fn item(number: u64) -> Item {
    let customer = |choice: u64| account_id(2 + mixed(choice) % (ACCOUNTS_COUNT - 2));
    let fee = Split { account_id: account_id(1), code: 2, portion: Portion::Share { numerator: 3, denominator: 100 } };
    let seller = Split { account_id: customer(!number), code: 3, portion: Portion::Rest };
    Item {
        name: Name::EMPTY,
        amount: ItemAmount::Exactly(Amount(u128::from(100 + number % 1_000))),
        code: Some(1),
        to: Some(account_id(0)),
        sources: vec![Source::new(customer(number))],
        splits: vec![fee, seller],
    }
}

async fn random_ids(rounds: u64) {
    let directory = tempfile::tempdir().expect("a directory to write to");
    let mut store = open(directory.path(), 0).await;
    for round in 0..rounds {
        let page_reads = store.reader.filter_usage().page_reads;
        std::hint::black_box(apply_next(&mut store, transfers_body(&random_transfers(round))).await);
        let has_read = store.reader.filter_usage().page_reads > page_reads;
        assert!(has_read || round < TWO_FLUSHES_ROUNDS, "each request reads pages of filters");
    }
}

async fn repeated_ids(rounds: u64) {
    let directory = tempfile::tempdir().expect("a directory to write to");
    let mut store = open(directory.path(), 0).await;
    for round in 0..TWO_FLUSHES_ROUNDS {
        apply_next(&mut store, transfers_body(&random_transfers(round))).await;
    }
    // Flushes the rest, and waits for it.
    let mut builder = store.state.get_snapshot_builder().await;
    drop(builder.build_snapshot().await.expect("a snapshot"));
    for round in 0..rounds {
        let page_reads = store.reader.filter_usage().page_reads;
        let replies = apply_next(&mut store, transfers_body(&random_transfers(round % TWO_FLUSHES_ROUNDS))).await;
        assert!(store.reader.filter_usage().page_reads > page_reads, "each request reads pages of filters");
        for reply in Replies::parse(replies).expect("they were built just now").iter() {
            assert!(reply.results().all(|result| result.status == CreateTransferStatus::Exists.code()));
        }
    }
}

/// Runs each flush in the calling thread. In the background it would end at another entry in each run, and the last one
/// perhaps not before the process does.
struct SynchronousFlush(Lanes);

impl Blocking for SynchronousFlush {
    fn run(&self, lane: Lane, work: Work) -> BoxFuture<'static, ()> {
        if lane != Lane::Flush {
            return self.0.run(lane, work);
        }
        work();
        Box::pin(std::future::ready(()))
    }
}

/// Opens a new store, and creates the accounts.
async fn open(directory: &Path, id_filter_bytes: usize) -> Store {
    let config = StoreConfig {
        node_id: 1,
        data_dir: directory.to_owned(),
        new_incarnation: [1; 16],
        new_keys: Keys::new([2; 16], [3; 16]),
        group: 0,
        log: LogConfig::default(),
        state: StateConfig { flush_events: FLUSH_EVENTS, id_filter_bytes, ..StateConfig::default() },
    };
    let env = StoreEnv {
        log_vfs: Arc::new(StdVfs),
        state_vfs: Arc::new(StdVfs),
        engines: Arc::new(RocksEngines::new(CACHE_BYTES).without_compaction()),
        blocking: Arc::new(SynchronousFlush(Lanes::new("budget"))),
    };
    let mut store = jangbu_raft_store::open(config, env).await.expect("a store");
    let accounts: Vec<Account> = (0..ACCOUNTS_COUNT).map(account).collect();
    for accounts in accounts.chunks(1_000) {
        apply_next(&mut store, body(Operation::CreateAccounts, accounts, Account::encode)).await;
    }
    store
}

/// Applies the next entry, and returns its replies.
async fn apply_next(store: &mut Store, body: Bytes) -> Bytes {
    let index = store.reader.applied().log_index + 1;
    store.state.apply_alone(entry(index, body)).await.expect("applied").replies
}

fn entry(index: u64, body: Bytes) -> Entry {
    Entry { log_id: log_id(1, 1, index), payload: EntryPayload::Normal(Command(body)) }
}

fn plain_body(round: u64) -> Bytes {
    transfers_body(&transfers(round))
}

fn text_body(round: u64) -> Bytes {
    let mut batch = BatchBuilder::new();
    batch.push_by(&AUTHOR, Operation::CreateTransfers, &Packed::of_transfers(&text_transfers(round)));
    parsed(batch.finish(TIME))
}

fn transfers_body(transfers: &[Transfer]) -> Bytes {
    parsed(body(Operation::CreateTransfers, transfers, Transfer::encode))
}

/// Reads a body, as the node does before applying it.
fn parsed(body: Bytes) -> Bytes {
    Batch::parse(body.clone()).expect("it was built just now");
    body
}

fn body<T>(operation: Operation, records: &[T], encode: impl Fn(&T, &mut [u8; 128])) -> Bytes {
    let mut bytes = vec![0; records.len() * 128];
    for (record, place) in records.iter().zip(bytes.as_chunks_mut().0) {
        encode(record, place);
    }
    let mut batch = BatchBuilder::new();
    batch.push_by(&AUTHOR, operation, &Packed { records: bytes.into(), texts: Bytes::new() });
    batch.finish(TIME)
}

fn account(number: u64) -> Account {
    Account { id: account_id(number), ledger: 1, code: 1, ..Account::default() }
}

fn transfers(round: u64) -> Vec<Transfer> {
    let first = round * TRANSFERS_PER_ROUND;
    let transfer = |number: u64| {
        let debit = mixed(number) % ACCOUNTS_COUNT;
        let credit = (debit + 1 + mixed(!number) % (ACCOUNTS_COUNT - 1)) % ACCOUNTS_COUNT;
        Transfer {
            id: TransferId(u128::from(number + 1) << 64 | u128::from(mixed(number))),
            debit_account_id: account_id(debit),
            credit_account_id: account_id(credit),
            amount: Amount(u128::from(1 + number % 1_000)),
            ledger: 1,
            code: 1,
            ..Transfer::default()
        }
    };
    (first..first + TRANSFERS_PER_ROUND).map(transfer).collect()
}

/// The same with the halves of each id swapped: the scattered one decides the order.
fn random_transfers(round: u64) -> Vec<Transfer> {
    let mut transfers = transfers(round);
    transfers.iter_mut().for_each(|transfer| transfer.id.0 = transfer.id.0.rotate_left(64));
    transfers
}

/// The same with text. It is made once: that is the client's cost.
fn text_transfers(round: u64) -> Vec<Transfer> {
    static TEXTS: LazyLock<Vec<Text>> = LazyLock::new(|| {
        let text =
            |number: u64| Text::new(&format!("order-{number:014}"), &format!("Payment for the order {number:018}"));
        (0..TEXTS_COUNT).map(|number| text(number).expect("it is within the bounds")).collect()
    });
    let mut transfers = transfers(round);
    let texts = &TEXTS[(round * TRANSFERS_PER_ROUND % TEXTS_COUNT) as usize..];
    transfers.iter_mut().zip(texts).for_each(|(transfer, text)| transfer.text = text.clone());
    transfers
}

/// Ids as they come from outside: in no order.
fn account_id(number: u64) -> AccountId {
    AccountId(u128::from(mixed(number)) << 64 | u128::from(number + 1))
}

/// SplitMix64: scatters, the same way each time.
fn mixed(number: u64) -> u64 {
    let mixed = number.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}
