//! The test environment of the service: a ledger in memory, the bank, and time.
//!
//! Each call crosses to the other side and back. On each crossing time passes, a response can be lost, and the service
//! can end.

use std::{
    future::pending,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use jangbu_client::{
    Account, AccountFilter, AccountId, Amount, ClientError, CreateAccountStatus, CreateTransferStatus, Page,
    PostedBalance, QueryFilter, Read, ReadAt, Transfer, TransferFlags, TransferId,
};
use jangbu_ledger::{Books, EventNumber, HashKey, IdState};
use jangbu_vouchers::{
    audit::{Audit, Report},
    bank::{Bank, NoResponse, SimulatedBank, Statement, file::PayoutFile},
    chart::{Chart, code},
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
    killed: Notify,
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
}

impl World {
    pub(crate) fn new(seed: u64) -> World {
        World(Arc::new(Inner {
            books: Mutex::new(Books::new(HashKey::new([1; 16]))),
            bank: SimulatedBank::default(),
            faults: Mutex::default(),
            random: Mutex::new(StdRng::seed_from_u64(seed)),
            began_at: AtomicU64::new(MORNING),
            began: Instant::now(),
            crossings: AtomicU64::new(0),
            listed_count: AtomicU64::new(0),
            killed: Notify::new(),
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

    /// Returns how many transfers the histories of accounts have listed since the last call.
    pub(crate) fn take_listed_count(&self) -> u64 {
        self.0.listed_count.swap(0, Relaxed)
    }

    /// Runs an operation, and returns its output. Returns `None` if the service ends first, because of `kill_at`.
    pub(crate) async fn until_killed<T>(&self, operation: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            ended = operation => Some(ended),
            () = self.0.killed.notified() => None,
        }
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

    /// Freezes or unfreezes an account, past the service.
    pub(crate) async fn set_frozen(&self, chart: &Chart, account: AccountId, is_frozen: bool) {
        let id = TransferId(self.random(1..u64::MAX).into());
        let flags = if is_frozen { TransferFlags::FREEZING } else { TransferFlags::UNFREEZING };
        let control = Transfer { flags, ..chart.transfer(id, account, chart.trust, 0, code::CHECK) };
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
            self.0.killed.notify_one();
            return pending().await;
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

    async fn create_transfers(&self, transfers: &[Transfer]) -> Result<Vec<CreateTransferStatus>, ClientError> {
        let create = |books: &mut Books, time| {
            let mut results = Vec::new();
            books.create_transfers(time, transfers, &mut results);
            results.iter().map(|result| result.status).collect()
        };
        self.write(create).await
    }

    async fn accounts(&self, ids: &[AccountId]) -> Result<Vec<Account>, ClientError> {
        Ok(self.read(|books| ids.iter().filter_map(|id| books.account(*id)).collect()).await?.value)
    }

    async fn balances(&self, ids: &[AccountId]) -> Result<Read<Vec<Account>>, ClientError> {
        let stale = self.faults().stale_purchase;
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

    async fn query_accounts(&self, filter: &QueryFilter) -> Result<Read<Vec<Account>>, ClientError> {
        assert!(filter.validate().is_ok() && !filter.is_reversed(), "{filter:?}");
        let limit = filter.limit as usize;
        self.read(|books| books.accounts().filter(|account| filter.matches_account(account)).take(limit).collect())
            .await
    }

    async fn oldest_account(&self, ledger: u32, code: u16) -> Result<Option<Account>, ClientError> {
        let matches = |account: &Account| account.ledger == ledger && account.code == code;
        Ok(self.read(|books| books.accounts().find(matches)).await?.value)
    }

    async fn transfers(&self, ids: &[TransferId]) -> Result<Read<Vec<Transfer>>, ClientError> {
        let transfer = |books: &Books, id: &TransferId| match books.recent_id(*id)? {
            IdState::Event(number) => Some(books.recent_event(number)?.transfer.clone()),
            IdState::Burnt => None,
        };
        self.read(|books| ids.iter().filter_map(|id| transfer(books, id)).collect()).await
    }

    async fn stale_transfers(&self, ids: &[TransferId]) -> Result<Read<Vec<Transfer>>, ClientError> {
        self.transfers(ids).await
    }

    async fn account_transfers(&self, filter: &AccountFilter) -> Result<Read<Page<Transfer>>, ClientError> {
        filter.validate().expect("the service sends valid filters");
        let page = self.read(|books| Page { items: matching_transfers(books, filter), scanned_to: 0 }).await?;
        self.0.listed_count.fetch_add(page.value.items.len() as u64, Relaxed);
        Ok(page)
    }

    async fn statement(&self, filter: &AccountFilter) -> Result<Read<Page<Transfer>>, ClientError> {
        self.account_transfers(filter).await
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

/// Returns the transfers of an account that match `filter`, in the filter's order and up to its limit.
fn matching_transfers(books: &Books, filter: &AccountFilter) -> Vec<Transfer> {
    let Some(slot) = books.slot(filter.account_id) else { return Vec::new() };
    let mut transfers = Vec::new();
    for (_, event) in books.history(slot) {
        if event.kind.records_transfer() && filter.matches(&event.transfer) {
            transfers.push(&event.transfer);
        }
    }

    // An account's history begins with its newest event.
    if !filter.is_reversed() {
        transfers.reverse();
    }
    transfers.into_iter().take(filter.limit as usize).cloned().collect()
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
