//! The test environment of the service: a ledger in memory, the bank, and time.
//!
//! Each call crosses to the other side and back. On each crossing time passes, a response can be lost, and the service
//! can end.

use std::{
    future::pending,
    pin::pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use jangbu_client::{
    Account, AccountFilter, AccountFilterFlags, AccountId, Amount, BookedStep, ClientError, CreateAccountStatus,
    CreateTransferStatus, ItemTotal, Name, Page, PendingState, PostedBalance, QueryFilter, Read, ReadAt, Step,
    StepKind, StepResult, Transaction, TransactionLookup, TransactionState, Transfer, TransferFlags, TransferId,
    item_amounts,
};
use jangbu_ledger::{Books, EventNumber, HashKey, IdState, LegRange, RecordKind, StepKey, StepOutcome, StepRecord};
use jangbu_vouchers::{
    audit::{Audit, Report},
    bank::{Bank, NoResponse, SimulatedBank, Statement, file::PayoutFile},
    chart::{Chart, Kind, code},
    ledger::{Freshness, Ledger},
    note::{Code, Serial, SigningKey},
    secret::Secret,
    service::Vouchers,
    terms::{Day, Scheme},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

pub(crate) type Service = Vouchers<World, World>;

/// The price of a purchase, or the rest of a refund, that a person confirms who accepts any amount.
pub(crate) const ANY: u128 = u128::MAX;

/// 2025-03-01 10:00 in Korea.
pub(crate) const MORNING: u64 = 1_740_790_800_000_000_000;

/// How far a write advances the ledger's time, so that each of its events can have a timestamp of its own.
const WRITE_NS: u64 = 10_000;

/// A request or a response has not arrived.
struct Lost;

/// The ledger, the bank and the clock of a test. Clones share all three.
#[derive(Clone)]
pub(crate) struct World(Arc<Inner>);

struct Inner {
    books: Mutex<Books>,
    bank: SimulatedBank,
    faults: Mutex<Faults>,
    random: Mutex<StdRng>,
    /// When the runtime's clock began, in nanoseconds since the Unix epoch.
    began_at: AtomicU64,
    began: Instant,
    crossings: AtomicU64,
    listed_count: AtomicU64,
    /// Signals that the crossing `kill_at` or `pause_at` is reached.
    stopped: Notify,
}

/// The faults that a test injects. By default there are none.
#[derive(Clone, Copy, Default)]
pub(crate) struct Faults {
    /// The longest time of a crossing.
    pub(crate) delay_ms: u64,
    /// The share of requests and responses that are lost, both of the ledger and of the bank.
    pub(crate) lost_percent: u32,
    /// Stale balances still show an open purchase of this amount.
    pub(crate) stale_purchase: u128,
    pub(crate) bank_refuses: bool,
    pub(crate) bank_is_silent: bool,
    /// The service ends at this crossing, counted from 1. With 0, it never ends.
    pub(crate) kill_at: u64,
    /// The crossing at which [`World::interleave`] pauses its operation.
    pub(crate) pause_at: u64,
}

impl World {
    pub(crate) fn new(seed: u64) -> World {
        World(Arc::new(Inner {
            books: Mutex::new(Books::new(hash_key())),
            bank: SimulatedBank::default(),
            faults: Mutex::default(),
            random: Mutex::new(StdRng::seed_from_u64(seed)),
            began_at: AtomicU64::new(MORNING),
            began: Instant::now(),
            crossings: AtomicU64::new(0),
            listed_count: AtomicU64::new(0),
            stopped: Notify::new(),
        }))
    }

    /// Returns a new instance of the service that hasn't touched the ledger yet.
    pub(crate) fn instance(&self, secret: &Secret) -> Service {
        let mut scheme = Scheme::parse(include_str!("../../terms.toml")).expect("the terms are right");
        scheme.paper_keys.push(printer().public_key());
        // Tests find the edges of other rules with payments of 1 won.
        scheme.payment_minimum = 1;

        let world = self.clone();
        let clock = Arc::new(move || world.now());
        let world = self.clone();
        let entropy = Arc::new(move || world.random(0..u64::MAX));
        Vouchers::new(self.clone(), self.clone(), scheme, secret, clock, entropy)
    }

    /// Returns a new instance of the service, which has set up merchants 1 to 9 without faults.
    pub(crate) async fn service(&self) -> Service {
        let service = self.instance(&Secret::new([1; 32]));
        let faults = self.set_faults(Faults::default());
        service.set_up(&(1..10).collect::<Vec<_>>()).await.expect("it can be repeated");
        self.set_faults(faults);
        service
    }

    /// Replaces the faults, restarts the count of crossings, and returns the previous faults.
    pub(crate) fn set_faults(&self, faults: Faults) -> Faults {
        self.0.crossings.store(0, Relaxed);
        std::mem::replace(&mut *self.0.faults.lock().unwrap(), faults)
    }

    /// Returns the number of calls to the ledger and the bank since the faults were last set.
    pub(crate) fn calls_count(&self) -> u64 {
        self.0.crossings.load(Relaxed) / 2
    }

    /// Returns how many transfers all queries have listed since the last call.
    pub(crate) fn take_listed_count(&self) -> u64 {
        self.0.listed_count.swap(0, Relaxed)
    }

    /// Runs an operation, and returns its output. Returns `None` if the service ends first, because of `kill_at`.
    pub(crate) async fn until_killed<T>(&self, operation: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            ended = operation => Some(ended),
            () = self.0.stopped.notified() => None,
        }
    }

    /// Pauses `operation` at a crossing, counted from 1, runs `other` to its end, and resumes `operation`. Returns both
    /// outputs, or `None` if the operation has fewer crossings.
    pub(crate) async fn interleave<T, U>(
        &self,
        pause_at: u64,
        operation: impl Future<Output = T>,
        other: impl Future<Output = U>,
    ) -> Option<(T, U)> {
        let faults = self.faults();
        self.set_faults(Faults { pause_at, ..faults });
        let mut operation = pin!(operation);
        let has_ended = self.until_killed(&mut operation).await.is_some();
        self.set_faults(faults);
        if has_ended {
            return None;
        }
        let other = other.await;
        Some((operation.await, other))
    }

    /// Returns the time in nanoseconds since the Unix epoch.
    pub(crate) fn now(&self) -> u64 {
        self.0.began_at.load(Relaxed) + self.0.began.elapsed().as_nanos() as u64
    }

    /// Advances the wall clock. The runtime's timers don't notice.
    pub(crate) fn wait(&self, time: Duration) {
        self.0.began_at.fetch_add(time.as_nanos() as u64, Relaxed);
    }

    /// Advances the wall clock to 10:00 of a later day.
    pub(crate) fn wait_for(&self, day: Day) {
        self.wait(Duration::from_nanos(day.start() - self.now()) + Duration::from_secs(10 * 3_600));
    }

    pub(crate) fn random(&self, range: std::ops::Range<u64>) -> u64 {
        self.0.random.lock().unwrap().random_range(range)
    }

    /// Checks the rules over all transfers. `with_bank` also checks that the bank has moved exactly what the ledger
    /// says.
    pub(crate) fn audit(&self, service: &Service, with_bank: bool) -> Report {
        audit(service, &self.all_transfers(), with_bank.then(|| self.0.bank.statement()))
    }

    /// Audits the ledger against the bank, and asserts that there is no breach.
    #[track_caller]
    pub(crate) fn clean_audit(&self, service: &Service) -> Report {
        let report = self.audit(service, true);
        assert!(report.breaches.is_empty(), "{report:#?}");
        report
    }

    /// Returns all transfers, oldest first.
    pub(crate) fn all_transfers(&self) -> Vec<Transfer> {
        let books = self.books();
        let events = (0..).map_while(|number| books.recent_event(EventNumber(number)));
        events.filter(|event| event.kind.records_transfer()).map(|event| event.transfer.clone()).collect()
    }

    pub(crate) fn all_accounts(&self) -> Vec<Account> {
        self.books().accounts().collect()
    }

    pub(crate) fn account(&self, id: AccountId) -> Account {
        self.books().account(id).expect("the account exists")
    }

    /// Opens an empty wallet, as an import does.
    pub(crate) async fn open_wallet(&self, chart: &Chart, number: u128) {
        let statuses = self.create_accounts(&[chart.account(Kind::Wallet, number)]).await.expect("it answers");
        assert_eq!(statuses, [CreateAccountStatus::Created]);
    }

    /// Creates single transfers, past the service.
    pub(crate) async fn create_transfers(
        &self,
        transfers: &[Transfer],
    ) -> Result<Vec<CreateTransferStatus>, ClientError> {
        let create = |books: &mut Books, time| {
            let mut results = Vec::new();
            books.create_transfers(time, transfers, &mut results);
            results.iter().map(|result| result.status).collect()
        };
        self.write(create).await
    }

    /// Freezes or unfreezes an account, past the service.
    pub(crate) async fn set_frozen(&self, chart: &Chart, account: AccountId, is_frozen: bool) {
        let id = TransferId(self.random(1..u64::MAX).into());
        let flags = if is_frozen { TransferFlags::FREEZING } else { TransferFlags::UNFREEZING };
        let against = if account == chart.trust { chart.subsidy } else { chart.trust };
        let control = Transfer { flags, ..single_transfer(chart, id, account, against, 0, code::RECORD) };
        assert_eq!(self.create_transfers(&[control]).await.expect("it answers"), [CreateTransferStatus::Created]);
    }

    /// Sends a payout file to the bank, and returns its answer.
    pub(crate) fn pay_merchants(&self, file: &PayoutFile, is_rejected: bool) -> PayoutFile {
        self.0.bank.pay_merchants(file.clone(), || is_rejected)
    }

    pub(crate) fn bank_statement(&self) -> Statement {
        self.0.bank.statement()
    }

    /// Locks the books, and expires the pending transfers that are due.
    fn books(&self) -> std::sync::MutexGuard<'_, Books> {
        let mut books = self.0.books.lock().unwrap();
        let now = self.now().max(books.head().last_timestamp + 1);
        let mut due = Vec::new();
        books.due(now, usize::MAX, &mut due);
        if !due.is_empty() {
            books.expire(now + due.len() as u64, due.len());
        }
        books
    }

    fn faults(&self) -> Faults {
        *self.0.faults.lock().unwrap()
    }

    /// Carries a request or a response across the network. Never returns if the service ends at this crossing.
    async fn cross(&self) -> Result<(), Lost> {
        let faults = self.faults();
        let crossing = self.0.crossings.fetch_add(1, Relaxed) + 1;
        if crossing == faults.kill_at {
            self.0.stopped.notify_one();
            return pending().await;
        }
        if crossing == faults.pause_at {
            self.0.stopped.notify_one();
            // Any wait hands control to `interleave`, which doesn't poll this call until it resumes it.
            sleep(Duration::from_millis(1)).await;
        }

        if faults.delay_ms > 0 {
            let delay_us = self.random(0..faults.delay_ms * 1_000);
            sleep(Duration::from_micros(delay_us)).await;
        }

        let is_lost = faults.lost_percent > 0 && self.random(0..100) < u64::from(faults.lost_percent);
        if is_lost { Err(Lost) } else { Ok(()) }
    }

    /// Reads the books, between the crossings of the request and of the response.
    async fn read<T>(&self, read: impl FnOnce(&Books) -> T) -> Result<Read<T>, ClientError> {
        let unavailable = |Lost| ClientError::Unavailable { reason: String::new(), message: "lost".into() };
        self.cross().await.map_err(unavailable)?;
        let response = {
            let books = self.books();
            let timestamp = books.head().last_timestamp;
            let at = ReadAt { log_index: timestamp, term: 1, timestamp, staleness_ns: 0 };
            Read { at, value: read(&books) }
        };
        self.cross().await.map_err(unavailable)?;
        Ok(response)
    }

    /// Reads a page of transfers, and counts them as listed.
    async fn list(&self, find: impl FnOnce(&Books) -> Vec<Transfer>) -> Result<Read<Page<Transfer>>, ClientError> {
        let page = self.read(|books| Page { items: find(books), scanned_to: 0 }).await?;
        self.0.listed_count.fetch_add(page.value.items.len() as u64, Relaxed);
        Ok(page)
    }

    /// Changes the books, between the crossings of the request and of the response. `write` gets the log time.
    async fn write<T>(&self, write: impl FnOnce(&mut Books, u64) -> T) -> Result<T, ClientError> {
        let unknown = |message: &str| ClientError::OutcomeUnknown { ids: vec![1], message: message.into() };
        self.cross().await.map_err(|Lost| unknown("the request is lost"))?;
        let response = {
            let mut books = self.books();
            let time = self.now().max(books.head().last_timestamp) + WRITE_NS;
            write(&mut books, time)
        };
        self.cross().await.map_err(|Lost| unknown("the response is lost"))?;
        Ok(response)
    }

    /// Calls the bank, between the crossings of the request and of the response.
    async fn call_bank<T>(&self, act: impl FnOnce(&SimulatedBank, Faults) -> T) -> Result<T, NoResponse> {
        let faults = self.faults();
        if faults.bank_is_silent {
            return Err(NoResponse);
        }

        self.cross().await.map_err(|Lost| NoResponse)?;
        let response = act(&self.0.bank, faults);
        self.cross().await.map_err(|Lost| NoResponse)?;
        Ok(response)
    }
}

impl Ledger for World {
    async fn create_accounts(&self, accounts: &[Account]) -> Result<Vec<CreateAccountStatus>, ClientError> {
        let create = |books: &mut Books, time| {
            let mut results = Vec::new();
            books.create_accounts(time, accounts, &mut results);
            results.iter().map(|result| result.status).collect()
        };
        self.write(create).await
    }

    async fn create_steps(&self, steps: &[Step]) -> Result<Vec<StepResult>, ClientError> {
        Step::validate_request(steps).expect("the service sends valid steps");
        let create = |books: &mut Books, time| {
            let mut outcomes = Vec::new();
            books.create_steps(time, steps, &mut outcomes);
            steps.iter().zip(outcomes).map(|(step, outcome)| step_result(books, step, outcome)).collect()
        };
        self.write(create).await
    }

    async fn accounts(&self, ids: &[AccountId], freshness: Freshness) -> Result<Read<Vec<Account>>, ClientError> {
        let stale = if freshness == Freshness::Stale { self.faults().stale_purchase } else { 0 };
        let outdated = |now: Account| Account { credits_pending: Amount(now.credits_pending.0 + stale), ..now };
        self.read(|books| ids.iter().filter_map(|id| books.account(*id)).map(outdated).collect()).await
    }

    async fn balance_at(&self, id: AccountId, at: u64, _: Freshness) -> Result<Option<PostedBalance>, ClientError> {
        let sums = |books: &Books| {
            assert!(at < self.now() || at <= books.head().last_timestamp, "a node refuses a time that isn't past");
            let slot = books.slot(id).filter(|slot| books.account_at(*slot).timestamp <= at)?;
            let unposted = TransferFlags::PENDING.with(TransferFlags::VOID_PENDING_TRANSFER);
            let mut sums = PostedBalance { debits_posted: Amount::ZERO, credits_posted: Amount::ZERO };
            for (_, event) in books.history(slot).filter(|(_, event)| event.kind.records_transfer()) {
                let transfer = &event.transfer;
                if transfer.timestamp <= at && !transfer.flags.intersects(unposted) {
                    let is_debit = transfer.debit_account_id == id;
                    let sum = if is_debit { &mut sums.debits_posted } else { &mut sums.credits_posted };
                    sum.0 += transfer.amount.0;
                }
            }
            Some(sums)
        };
        Ok(self.read(sums).await?.value)
    }

    async fn query_accounts(&self, filter: &QueryFilter, _: Freshness) -> Result<Vec<Account>, ClientError> {
        assert!(filter.validate().is_ok() && !filter.is_reversed(), "{filter:?}");
        let find = |books: &Books| -> Vec<Account> {
            books.accounts().filter(|account| filter.matches_account(account)).take(filter.limit as usize).collect()
        };
        Ok(self.read(find).await?.value)
    }

    async fn transaction(&self, ledger: u32, id: &Name, _: Freshness) -> Result<Read<TransactionLookup>, ClientError> {
        let opening = StepKey::new(ledger, id.clone(), StepKind::Pay, Name::EMPTY);
        self.read(|books| look_up_transaction(books, &opening)).await
    }

    async fn transfers(&self, ids: &[TransferId]) -> Result<Vec<Transfer>, ClientError> {
        let transfer = |books: &Books, id: &TransferId| match books.recent_id(*id)? {
            IdState::Event(number) => Some(transfer_at(books, number).clone()),
            IdState::Burnt => None,
        };
        let find = |books: &Books| -> Vec<Transfer> { ids.iter().filter_map(|id| transfer(books, id)).collect() };
        Ok(self.read(find).await?.value)
    }

    async fn query_transfers(&self, filter: &QueryFilter, _: Freshness) -> Result<Read<Page<Transfer>>, ClientError> {
        filter.validate().expect("the service sends valid filters");
        assert!(!filter.reference.is_empty(), "a query without a reference scans the whole ledger");
        self.list(|books| transfers_by_reference(books, filter)).await
    }

    async fn account_transfers(
        &self,
        filter: &AccountFilter,
        _: Freshness,
    ) -> Result<Read<Page<Transfer>>, ClientError> {
        filter.validate().expect("the service sends valid filters");
        self.list(|books| transfers_of_account(books, filter)).await
    }
}

impl Bank for World {
    async fn take(&self, id: u128, wallet: u128, amount: u128) -> Result<bool, NoResponse> {
        self.call_bank(|bank, faults| bank.take(id, wallet, amount, faults.bank_refuses)).await
    }

    async fn give_back(&self, id: u128, wallet: u128, amount: u128) -> Result<(), NoResponse> {
        self.call_bank(|bank, _| bank.give_back(id, wallet, amount)).await
    }

    async fn pay_out(&self, id: u128, wallet: u128, amount: u128) -> Result<(), NoResponse> {
        let is_paid = self.call_bank(|bank, _| bank.pay_out(id, wallet, amount)).await?;
        if is_paid { Ok(()) } else { Err(NoResponse) }
    }
}

fn hash_key() -> HashKey {
    HashKey::new([1; 16])
}

fn transfer_at(books: &Books, number: EventNumber) -> &Transfer {
    &books.recent_event(number).expect("all events are in memory").transfer
}

fn legs_at(books: &Books, range: LegRange) -> Vec<Transfer> {
    range.numbers().map(|number| transfer_at(books, number).clone()).collect()
}

/// Returns the result that a node builds from a step's outcome.
fn step_result(books: &Books, step: &Step, outcome: StepOutcome) -> StepResult {
    let StepOutcome { status, state, record, .. } = outcome;
    let mut result = StepResult {
        status,
        state,
        booked: false,
        items: Vec::new(),
        legs: Vec::new(),
        refusal: None,
        balances: Vec::new(),
    };
    match record {
        Some(StepRecord::Booked(range)) => {
            let legs = legs_at(books, range);
            result.booked = true;
            result.items = item_amounts(&legs);
            if step.include_legs {
                result.legs = legs;
            }
        }
        Some(StepRecord::Refused(refusal)) => result.refusal = Some(refusal),
        None => {}
    }
    result
}

/// Reads the transaction that has this opening key. Refund steps aren't listed, because the service makes none.
fn look_up_transaction(books: &Books, key: &StepKey) -> TransactionLookup {
    let record = |key: &StepKey| books.recent_step(key, hash_key().step_hash(key)).cloned();
    let opening = match record(key) {
        Some(StepRecord::Booked(range)) => range,
        Some(StepRecord::Refused(refusal)) if refusal.is_final() => {
            let state = TransactionState::Voided;
            let voided = Transaction { state, items: Vec::new(), steps: Vec::new(), next: None, refusal: None };
            return TransactionLookup::Found(voided);
        }
        Some(StepRecord::Refused(refusal)) => return TransactionLookup::Refused(refusal),
        None => return TransactionLookup::Absent,
    };
    let [capture, void] = [key.capture(), key.void()].map(|key| match record(&key) {
        Some(StepRecord::Booked(range)) => Some(range),
        Some(StepRecord::Refused(_)) | None => None,
    });

    let ranges = [Some(opening), capture, void].into_iter().flatten();
    let steps: Vec<BookedStep> = ranges.map(|range| booked_step(legs_at(books, range))).collect();
    let last = steps.last().expect("the opening step is booked");
    let state = match last.kind {
        StepKind::Hold => TransactionState::of_unresolved_hold(&last.legs[0], books.head().last_timestamp),
        StepKind::Void => TransactionState::Voided,
        StepKind::Pay | StepKind::Capture | StepKind::Refund => TransactionState::Posted,
    };
    let items = item_totals(books, capture.unwrap_or(opening));
    TransactionLookup::Found(Transaction { state, items, steps, next: None, refusal: None })
}

fn booked_step(legs: Vec<Transfer>) -> BookedStep {
    let kind = legs[0].text.leg().expect("a step's transfers are legs").step;
    BookedStep { kind, refund_id: Name::EMPTY, legs }
}

/// Returns the items of a booked step. Each item of the service has exactly one leg.
fn item_totals(books: &Books, range: LegRange) -> Vec<ItemTotal> {
    let items = item_amounts(&legs_at(books, range));
    assert_eq!(items.len(), usize::from(range.count), "each item has one leg");
    let mut totals = Vec::new();
    for ((name, amount), number) in items.into_iter().zip(range.numbers()) {
        let refunded = books.recent_refunds(number).next().map_or(Amount::ZERO, |(_, sum)| sum);
        totals.push(ItemTotal { name, amount, refunded });
    }
    totals
}

/// Returns the transfers that match a filter with a reference, in the filter's order and up to its limit.
fn transfers_by_reference(books: &Books, filter: &QueryFilter) -> Vec<Transfer> {
    let key = hash_key().reference_key(RecordKind::Transfer, filter.ledger, &filter.reference);
    let mut numbers: Vec<u64> = books.recent_references(key, 0..books.head().next_event.0).collect();
    if filter.is_reversed() {
        numbers.reverse();
    }
    let transfers = numbers.into_iter().map(|number| transfer_at(books, EventNumber(number)));
    transfers.filter(|transfer| filter.matches(transfer)).take(filter.limit as usize).cloned().collect()
}

/// Returns the transfers of an account that match `filter`, in the filter's order and up to its limit.
fn transfers_of_account(books: &Books, filter: &AccountFilter) -> Vec<Transfer> {
    let Some(slot) = books.slot(filter.account_id) else { return Vec::new() };
    let wants_open = filter.flags.contains(AccountFilterFlags::OPEN);
    let mut transfers = Vec::new();
    for (number, event) in books.history(slot) {
        let is_open = books.recent_pending_state(number) == Some(PendingState::Open);
        let is_open_hold = is_open && !event.transfer.amount.is_zero();
        if event.kind.records_transfer() && filter.matches(&event.transfer) && (is_open_hold || !wants_open) {
            transfers.push(&event.transfer);
        }
    }

    // An account's history begins with its newest event.
    if !filter.is_reversed() {
        transfers.reverse();
    }
    transfers.into_iter().take(filter.limit as usize).cloned().collect()
}

/// Returns a transfer in the vouchers' ledger that belongs to no transaction.
pub(crate) fn single_transfer(
    chart: &Chart,
    id: TransferId,
    from: AccountId,
    to: AccountId,
    amount: u128,
    code: u16,
) -> Transfer {
    Transfer {
        id,
        debit_account_id: from,
        credit_account_id: to,
        amount: Amount(amount),
        ledger: chart.ledger,
        code,
        ..Transfer::default()
    }
}

/// Checks the rules over these transfers, and compares them with the bank's statement if there is one.
pub(crate) fn audit(service: &Service, transfers: &[Transfer], bank: Option<Statement>) -> Report {
    let mut audit = Audit::new(&service.scheme, &service.chart);
    for transfer in transfers {
        audit.transfer(transfer);
    }
    audit.finish(bank)
}

/// Returns the key that signs notes, which the service accepts.
pub(crate) fn printer() -> SigningKey {
    SigningKey::parse(&"a7".repeat(32)).expect("it has 64 digits")
}

/// Returns the serial number of a note of 10,000 won.
pub(crate) fn note(number: u32) -> Serial {
    Serial::new("A", 10_000, number).expect("it has at most 7 digits")
}

/// Returns the signed code that a note's QR code holds.
pub(crate) fn signed(serial: Serial) -> Code {
    printer().code(410, serial).parse().expect("a printed code has a valid form")
}

/// Returns an account's posted credits minus its posted debits, or 0 if the debits are higher.
pub(crate) fn balance(account: &Account) -> u128 {
    account.credits_posted.checked_sub(account.debits_posted).unwrap_or(Amount::ZERO).0
}
