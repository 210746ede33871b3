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

/// Clones are the same world.
#[derive(Clone)]
pub(crate) struct World(Arc<Inner>);

struct Inner {
    books: Mutex<Books>,
    bank: SimulatedBank,
    manners: Mutex<Manners>,
    random: Mutex<StdRng>,
    /// When the runtime's clock began, in nanoseconds since the Unix epoch.
    began_at: AtomicU64,
    began: Instant,
    crossings: AtomicU64,
    listed_count: AtomicU64,
    killed: Notify,
}

/// How the world behaves.
#[derive(Clone, Copy, Default)]
pub(crate) struct Manners {
    /// The longest time of a crossing.
    pub(crate) delay_ms: u64,
    /// Of all responses of ledger and bank.
    pub(crate) lost_percent: u32,
    /// Stale balances still show an open purchase of this amount.
    pub(crate) stale_purchase: u128,
    pub(crate) bank_refuses: bool,
    pub(crate) bank_is_silent: bool,
    /// The service ends at this crossing, counted from 1.
    pub(crate) kill_at: u64,
}

impl World {
    pub(crate) fn new(seed: u64) -> World {
        World(Arc::new(Inner {
            books: Mutex::new(Books::new(HashKey::new([1; 16]))),
            bank: SimulatedBank::default(),
            manners: Mutex::default(),
            random: Mutex::new(StdRng::seed_from_u64(seed)),
            began_at: AtomicU64::new(MORNING),
            began: Instant::now(),
            crossings: AtomicU64::new(0),
            listed_count: AtomicU64::new(0),
            killed: Notify::new(),
        }))
    }

    /// A new instance of the service that hasn't touched the ledger yet.
    pub(crate) fn instance(&self, secret: &Secret) -> Service {
        let clock = self.clone();
        let entropy = self.clone();
        let mut scheme = Scheme::parse(include_str!("../../terms.toml")).expect("the terms are right");
        scheme.paper_keys.push(printer().public_key());
        // Tests find the edges of other rules with payments of 1 won.
        scheme.payment_minimum = 1;
        let clock = Arc::new(move || clock.now());
        let entropy = Arc::new(move || entropy.random(0..u64::MAX));
        Vouchers::new(self.clone(), self.clone(), scheme, secret, clock, entropy)
    }

    /// A new instance of the service, with merchants 1 to 9.
    pub(crate) async fn service(&self) -> Service {
        let service = self.instance(&Secret::new([1; 32]));
        let manners = self.behave(Manners::default());
        service.set_up(&(1..10).collect::<Vec<_>>()).await.expect("it can be repeated");
        self.behave(manners);
        service
    }

    /// Returns how it behaved before.
    pub(crate) fn behave(&self, manners: Manners) -> Manners {
        self.0.crossings.store(0, Relaxed);
        std::mem::replace(&mut *self.0.manners.lock().unwrap(), manners)
    }

    /// How many transfers the histories of accounts have returned since the last call.
    pub(crate) fn take_listed_count(&self) -> u64 {
        self.0.listed_count.swap(0, Relaxed)
    }

    /// Runs an operation until it ends or the service does; then returns nothing.
    pub(crate) async fn until_killed<T>(&self, operation: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            ended = operation => Some(ended),
            () = self.0.killed.notified() => None,
        }
    }

    pub(crate) fn now(&self) -> u64 {
        self.0.began_at.load(Relaxed) + self.0.began.elapsed().as_nanos() as u64
    }

    pub(crate) fn wait(&self, time: Duration) {
        self.0.began_at.fetch_add(time.as_nanos() as u64, Relaxed);
    }

    /// Waits until 10:00 of a later day.
    pub(crate) fn wait_for(&self, day: Day) {
        self.wait(Duration::from_nanos(day.start() - self.now()) + Duration::from_secs(10 * 3_600));
    }

    pub(crate) fn random(&self, range: std::ops::Range<u64>) -> u64 {
        self.0.random.lock().unwrap().random_range(range)
    }

    /// Checks the rules over all that happened; `bank`: also that the bank has moved just what the ledger says.
    pub(crate) fn audit(&self, service: &Service, with_bank: bool) -> Report {
        audit(service, &self.all_transfers(), with_bank.then(|| self.0.bank.statement()))
    }

    /// The audit against the bank, which must find no breach.
    #[track_caller]
    pub(crate) fn clean_audit(&self, service: &Service) -> Report {
        let report = self.audit(service, true);
        assert!(report.breaches.is_empty(), "{report:#?}");
        report
    }

    /// Oldest first.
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

    /// The books, after all that has expired by now.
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

    /// False: what crosses is lost.
    async fn cross(&self) -> bool {
        let manners = *self.0.manners.lock().unwrap();
        if self.0.crossings.fetch_add(1, Relaxed) + 1 == manners.kill_at {
            self.0.killed.notify_one();
            return pending().await;
        }
        if manners.delay_ms > 0 {
            sleep(Duration::from_micros(self.random(0..manners.delay_ms * 1_000))).await;
        }
        manners.lost_percent == 0 || self.random(0..100) >= manners.lost_percent.into()
    }

    async fn read<T>(&self, read: impl FnOnce(&Books) -> T) -> Result<Read<T>, ClientError> {
        let lost = || ClientError::Unavailable { reason: String::new(), message: "lost".into() };
        if !self.cross().await {
            return Err(lost());
        }
        let (value, at) = {
            let books = self.books();
            let timestamp = books.head().last_timestamp;
            (read(&books), ReadAt { log_index: timestamp, term: 1, timestamp, staleness_ns: 0 })
        };
        if self.cross().await { Ok(Read { at, value }) } else { Err(lost()) }
    }

    async fn write<T>(&self, write: impl FnOnce(&mut Books, u64) -> T) -> Result<T, ClientError> {
        if !self.cross().await {
            return Err(ClientError::OutcomeUnknown { ids: vec![1], message: "the request is lost".into() });
        }
        let written = {
            let mut books = self.books();
            // Room for a timestamp for each event.
            let time = self.now().max(books.head().last_timestamp) + 10_000;
            write(&mut books, time)
        };
        match self.cross().await {
            true => Ok(written),
            false => Err(ClientError::OutcomeUnknown { ids: vec![1], message: "the response is lost".into() }),
        }
    }

    async fn ask_bank<T>(&self, act: impl FnOnce(&SimulatedBank, Manners) -> T) -> Result<T, NoResponse> {
        let manners = *self.0.manners.lock().unwrap();
        if manners.bank_is_silent || !self.cross().await {
            return Err(NoResponse);
        }
        let answer = act(&self.0.bank, manners);
        if self.cross().await { Ok(answer) } else { Err(NoResponse) }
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
        let stale = self.0.manners.lock().unwrap().stale_purchase;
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
        let is_it = |account: &Account| (account.ledger, account.code) == (ledger, code);
        Ok(self.read(|books| books.accounts().find(is_it)).await?.value)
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
        let matching = |books: &Books| {
            let slot = books.slot(filter.account_id)?;
            let mut numbers: Vec<EventNumber> = books.history(slot).map(|(number, _)| number).collect();
            if !filter.is_reversed() {
                numbers.reverse();
            }
            let events = numbers.iter().filter_map(|number| books.recent_event(*number));
            let transfers = events.filter(|event| event.kind.records_transfer()).map(|event| &event.transfer);
            Some(transfers.filter(|transfer| filter.matches(transfer)).take(filter.limit as usize).cloned().collect())
        };
        let page: Read<Page<Transfer>> =
            self.read(|books| Page { items: matching(books).unwrap_or_default(), scanned_to: 0 }).await?;
        self.0.listed_count.fetch_add(page.value.items.len() as u64, Relaxed);
        Ok(page)
    }

    async fn statement(&self, filter: &AccountFilter) -> Result<Read<Page<Transfer>>, ClientError> {
        self.account_transfers(filter).await
    }
}

impl Bank for World {
    async fn take(&self, id: u128, wallet: u128, amount: u128) -> Result<bool, NoResponse> {
        self.ask_bank(|bank, manners| bank.take(id, wallet, amount, manners.bank_refuses)).await
    }

    async fn give_back(&self, id: u128, wallet: u128, amount: u128) -> Result<(), NoResponse> {
        self.ask_bank(|bank, _| bank.give_back(id, wallet, amount)).await
    }

    async fn pay_out(&self, id: u128, wallet: u128, amount: u128) -> Result<(), NoResponse> {
        self.ask_bank(|bank, _| bank.pay_out(id, wallet, amount)).await?.then_some(()).ok_or(NoResponse)
    }
}

pub(crate) fn audit(service: &Service, transfers: &[Transfer], bank: Option<Statement>) -> Report {
    let mut audit = Audit::new(&service.scheme, &service.chart);
    for transfer in transfers {
        audit.transfer(transfer);
    }
    audit.finish(bank)
}

/// The key that the service accepts.
pub(crate) fn printer() -> SigningKey {
    SigningKey::parse(&"a7".repeat(32)).expect("it has 64 digits")
}

/// A note of 10,000 won.
pub(crate) fn note(number: u32) -> Serial {
    Serial::new("A", 10_000, number).expect("it has at most 7 digits")
}

/// The code in a note's QR code.
pub(crate) fn signed(serial: Serial) -> Code {
    printer().code(410, serial).parse().expect("a printed code has a valid form")
}

/// The posted balance of an account.
pub(crate) fn balance(account: &Account) -> u128 {
    account.credits_posted.checked_sub(account.debits_posted).unwrap_or(Amount::ZERO).0
}
