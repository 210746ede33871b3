//! The test driver: runs each request against both the ledger and the reference model, and compares their results and
//! states. It also simulates the storage layer.

use std::collections::{BTreeMap, BTreeSet};

use jangbu_ledger::{
    Account, AccountFlags, AccountId, Amount, Books, Counts, CreateResult, Digest, EventKind, EventNumber, HashKey,
    Head, IdState, JournalEvent, PendingState, RecordKind, Sealed, Side, Slot, TIMESTAMP_MAX, Transfer, TransferFlags,
    TransferId,
};

use crate::generators::{Pause, Step};
use crate::model::{Answer, FROZEN, Fate, Model, REFUND};

#[derive(Clone, Debug)]
pub(crate) enum Request {
    Accounts(u64, Vec<Account>),
    Transfers(u64, Vec<Transfer>),
    Expire(u64, usize),
    Advance(u64),
}

/// A simple store: what was flushed.
#[derive(Default)]
struct Disk {
    head: Option<Head>,
    /// As they were when they were first flushed; `restore` rolls them forward.
    accounts: Vec<Account>,
    events: Vec<JournalEvent>,
    ids: BTreeMap<TransferId, IdState>,
    resolutions: BTreeMap<EventNumber, PendingState>,
    expiries: BTreeSet<(u64, EventNumber)>,
    /// By original: the sum of its refunds.
    refunded: BTreeMap<EventNumber, Amount>,
}

impl Disk {
    fn flush(&mut self, sealed: &Sealed, accounts: &[Account]) {
        assert_eq!(sealed.first.0 as usize, self.events.len(), "a seal begins where the one before ended");
        for event in &sealed.events {
            if event.kind != EventKind::Expired {
                self.ids.insert(event.transfer.id, IdState::Event(EventNumber(self.events.len() as u64)));
            }
            self.events.push(event.clone());
        }
        assert_eq!(sealed.head.next_event.0 as usize, self.events.len());
        for id in &sealed.burnt {
            assert_eq!(self.ids.insert(*id, IdState::Burnt), None, "an id is burnt once, or used once");
        }
        assert!(sealed.resolutions.is_sorted_by_key(|(pending, _)| *pending));
        for (pending, state) in &sealed.resolutions {
            assert_eq!(self.resolutions.insert(*pending, *state), None, "a pending transfer is resolved once");
        }
        for expiry in &sealed.expiries_added {
            assert!(self.expiries.insert(*expiry), "an expiry is added once");
        }
        for expiry in &sealed.expiries_removed {
            assert!(self.expiries.remove(expiry), "an expiry that is removed exists");
        }
        for ((original, _), sum) in &sealed.indexes.refunds {
            self.refunded.insert(*original, *sum);
        }
        self.accounts.extend_from_slice(&accounts[self.accounts.len()..]);
        self.head = Some(sealed.head.clone());
    }

    fn restore(&self, key: HashKey) -> Option<Books> {
        let mut accounts: Vec<_> = self.accounts.iter().map(Account::record).collect();
        let hashes: Vec<_> = accounts.iter().map(|account| key.hash(account.id.0)).collect();
        let mut books = Books::with_account_ids(key, &hashes);
        for side in self.events.iter().flat_map(|event| [&event.debit, &event.credit]) {
            accounts[side.slot.0 as usize].set_side(side);
        }
        books.restore_accounts(accounts);
        for (slot, account) in (0..).map(Slot).zip(&self.accounts).filter(|(_, account)| !account.text.is_empty()) {
            books.restore_account_text(slot, account.text.clone());
        }
        for event in &self.events {
            if let Some(limit) = event.transfer.limit() {
                books.restore_limit(event.debit.slot, limit);
            }
            if let Some(closed_until) = event.transfer.closed_until() {
                books.restore_closed_until(event.transfer.ledger, closed_until);
            }
        }
        for (expires_at, pending) in &self.expiries {
            books.restore_expiry(*expires_at, *pending, self.events[pending.0 as usize].transfer.ledger);
        }
        if let Some(last) = self.events.last() {
            books.restore_last_event(EventNumber(self.events.len() as u64 - 1), last);
        }
        books.restore_head(self.head.clone()?);
        Some(books)
    }

    fn load_event(&self, number: EventNumber, books: &mut Books) {
        let transfer = self.events[number.0 as usize].transfer.clone();
        let is_pending = transfer.flags.contains(TransferFlags::PENDING);
        let state = self.resolutions.get(&number).copied().unwrap_or(PendingState::Open);
        books.load_transfer(number, transfer, is_pending.then_some(state));
    }
}

pub(crate) struct World {
    pub(crate) books: Books,
    key: HashKey,
    pub(crate) model: Model,
    disk: Disk,
    /// The requests since the last seal that was flushed.
    log: Vec<Request>,
    sealed: Option<(std::sync::Arc<Sealed>, Vec<Account>, usize)>,
    /// How often each status was returned, for accounts (`true`) and for transfers.
    pub(crate) met: BTreeMap<(bool, &'static str), usize>,
    /// All transfers requested so far, for retries.
    pub(crate) asked: Vec<Transfer>,
    pub(crate) next_id: u128,
}

impl World {
    pub(crate) fn new(start: u64) -> World {
        let key = HashKey::new([1; 16]);
        let mut books = Books::new(key);
        books.advance(start);
        World {
            books,
            key,
            model: Model::default(),
            disk: Disk::default(),
            log: vec![Request::Advance(start)],
            sealed: None,
            met: BTreeMap::new(),
            asked: Vec::new(),
            next_id: 100,
        }
    }

    pub(crate) fn run(start: u64, steps: &[Step]) -> World {
        let mut world = World::new(start);
        world.open_accounts();
        for step in steps {
            if world.take(step).is_none() {
                break;
            }
        }
        world.restart();
        world
    }

    /// Creates valid accounts first, so that many of the requests succeed. There is time between them for imports.
    pub(crate) fn open_accounts(&mut self) {
        for (place, flags) in [0, 2, 4, 8, 0, 2].into_iter().enumerate() {
            let flags = AccountFlags(flags);
            let account = Account { id: AccountId(place as u128 + 1), ledger: 1, code: 1, flags, ..Account::default() };
            self.request(Request::Accounts(self.last_timestamp() + 10, vec![account]));
        }
    }

    pub(crate) fn last_timestamp(&self) -> u64 {
        self.books.head().last_timestamp
    }

    /// Returns `None` if the highest timestamp was reached.
    fn take(&mut self, step: &Step) -> Option<()> {
        match step {
            Step::Accounts(pause, imported, recipes) => {
                let time = self.time(pause, recipes.len())?;
                let accounts =
                    recipes.iter().enumerate().map(|(place, recipe)| recipe.make(self, time, place, *imported));
                let accounts = accounts.collect();
                self.request(Request::Accounts(time, accounts));
            }
            Step::Transfers(pause, imported, recipes) => {
                let time = self.time(pause, recipes.len())?;
                let mut transfers = Vec::new();
                for (place, recipe) in recipes.iter().enumerate() {
                    let transfer = recipe.make(self, &transfers, time, place, *imported);
                    transfers.push(transfer);
                }
                if let Some(last) = transfers.last_mut()
                    && last.id.0 % 4 != 0
                {
                    last.flags.0 &= !TransferFlags::LINKED.0;
                }
                self.asked.extend_from_slice(&transfers);
                self.request(Request::Transfers(time, transfers));
            }
            Step::Expire(pause, limit) => {
                // Transfers that expire together may exceed the limit, and each needs a nanosecond.
                let time = self.time(pause, self.model.open().len().max(*limit))?;
                self.request(Request::Expire(time, *limit));
            }
            Step::Seal => self.seal(),
            Step::Flush => self.flush(),
            Step::Restart => self.restart(),
        }
        Some(())
    }

    fn time(&self, pause: &Pause, count: usize) -> Option<u64> {
        let earliest = self.last_timestamp() + count as u64;
        let time = match pause {
            Pause::None => earliest,
            Pause::For(nanoseconds) => earliest.saturating_add(*nanoseconds),
            Pause::UntilExpiry(offset) => match self.books.next_expiry() {
                Some(expires_at) => expires_at.saturating_add_signed(*offset).max(earliest),
                None => earliest,
            },
        };
        (time <= TIMESTAMP_MAX).then_some(time)
    }

    pub(crate) fn request(&mut self, request: Request) {
        let events_before = self.model.happened.len();
        let answers = apply(&mut self.books, &self.disk, &request);
        let expected = match &request {
            Request::Accounts(time, events) => self.model.create_accounts(*time, events),
            Request::Transfers(time, events) => self.model.create_transfers(*time, events),
            Request::Expire(time, limit) => vec![("expired", self.model.expire(*time, *limit) as u64)],
            Request::Advance(_) => Vec::new(),
        };
        assert_eq!(answers, expected, "the results equal the model's, for {request:?}");
        for (status, _) in answers {
            *self.met.entry((matches!(request, Request::Accounts(_, _)), status)).or_default() += 1;
        }
        let (Request::Accounts(time, _)
        | Request::Transfers(time, _)
        | Request::Expire(time, _)
        | Request::Advance(time)) = &request;
        assert_eq!(self.last_timestamp(), *time);
        self.log.push(request);
        self.check_events(events_before);
        self.check();
    }

    fn check_events(&self, first: usize) {
        assert_eq!(self.books.head().next_event.0 as usize, self.model.happened.len());
        for (number, expected) in self.model.happened.iter().enumerate().skip(first) {
            let number = EventNumber(number as u64);
            let event = self.books.recent_event(number).expect("what has just happened is in memory");
            assert_eq!(event.timestamp, expected.timestamp);
            assert_eq!(event.kind.code(), expected.kind);
            assert_eq!(event.transfer, expected.transfer);
            assert_eq!(event.pending.map(|pending| pending.0 as usize), expected.pending);
            for (side, id, expected) in [
                (event.debit, event.transfer.debit_account_id, expected.debit),
                (event.credit, event.transfer.credit_account_id, expected.credit),
            ] {
                assert_eq!(self.model.accounts[side.slot.0 as usize].id, id);
                let [debits_pending, debits_posted, credits_pending, credits_posted] = expected.sums;
                assert_eq!(side.flags.0, expected.flags);
                assert_eq!(side.balances.debits_pending.0, debits_pending);
                assert_eq!(side.balances.debits_posted.0, debits_posted);
                assert_eq!(side.balances.credits_pending.0, credits_pending);
                assert_eq!(side.balances.credits_posted.0, credits_posted);
                let debits = debits_pending.checked_add(debits_posted).expect("an account's debits fit");
                let credits = credits_pending.checked_add(credits_posted).expect("an account's credits fit");
                let is_within = |sum: u128, other_side| sum.saturating_sub(other_side) <= expected.limit;
                assert!(expected.flags & 2 == 0 || is_within(debits, credits_posted), "the limit on debits holds");
                assert!(expected.flags & 4 == 0 || is_within(credits, debits_posted), "the limit on credits holds");
            }
        }
    }

    fn check(&self) {
        let head = self.books.head();
        assert_eq!(self.books.accounts_count(), self.model.accounts.len());
        for (place, created) in self.model.accounts.iter().enumerate() {
            let [debits_pending, debits_posted, credits_pending, credits_posted] =
                self.model.sums_of(created.id.0).map(Amount);
            let flags = AccountFlags(self.model.flags_of(created.id.0));
            let limit = Amount(self.model.limit_of(created.id.0));
            let expected = Account {
                debits_pending,
                debits_posted,
                credits_pending,
                credits_posted,
                flags,
                limit,
                ..created.clone()
            };
            assert_eq!(self.books.account(created.id), Some(expected));
            assert_eq!(self.books.slot(created.id), Some(Slot(place as u32)));
            self.check_account_events(Slot(place as u32), created.id);
        }
        assert_eq!(head.last_account_timestamp, self.model.accounts.last().map_or(0, |account| account.timestamp));
        assert_eq!(head.last_transfer_timestamp, self.model.transfers.last().map_or(0, |transfer| transfer.timestamp));
        assert_eq!(head.pendings_open as usize, self.model.open().len());
        assert_eq!(self.books.next_expiry(), self.model.next_expiry());
        assert!(self.books.totals().values().all(|totals| totals.balance()), "debits equal credits");
        assert_eq!(self.books.accounts_over_limit(), 0, "no account breaks its limit");
        assert_eq!(head.digest, self.recount(), "the running digest equals the recomputed one");
        self.check_ids();
        self.check_usage();
        self.check_refunds();
        self.check_freezes();
    }

    /// The change events that the books have made, from memory or from the disk.
    fn events(&self) -> impl Iterator<Item = (EventNumber, &JournalEvent)> {
        (0..self.books.head().next_event.0).map(EventNumber).map(|number| {
            (number, self.books.recent_event(number).unwrap_or_else(|| &self.disk.events[number.0 as usize]))
        })
    }

    /// Refunds never exceed their original, and memory and disk together know their sum.
    fn check_refunds(&self) {
        let mut sums = BTreeMap::<TransferId, Amount>::new();
        for (_, refund) in self.events().filter(|(_, event)| event.transfer.flags.0 & REFUND != 0) {
            let sum = sums.entry(refund.transfer.pending_id).or_default();
            *sum = sum.checked_add(refund.transfer.amount).expect("the refunds of a transfer fit together");
        }
        for (number, original) in self.events() {
            let sum = sums.get(&original.transfer.id).copied();
            assert!(sum.unwrap_or_default() <= original.transfer.amount, "refunds never exceed their original");
            let recent = self.books.recent_refunds(number).next().map(|(_, sum)| sum);
            assert_eq!(recent.or(self.disk.refunded.get(&number).copied()), sum);
        }
    }

    fn check_freezes(&self) {
        let debits = |side: Side| side.balances.debits_pending.checked_add(side.balances.debits_posted);
        let mut last = BTreeMap::<Slot, Side>::new();
        for side in self.events().flat_map(|(_, event)| [event.debit, event.credit]) {
            if let Some(before) = last.insert(side.slot, side).filter(|before| before.flags.0 & FROZEN != 0) {
                assert!(debits(side) <= debits(before), "a frozen account's debits never grow");
            }
        }
    }

    /// A seal indexes each new record with a reference, for its ledger and for all ledgers, and nothing else.
    fn check_references(&self, sealed: &Sealed) {
        let accounts = (0u64..).zip(&self.model.accounts).skip(self.disk.accounts.len());
        let accounts = accounts.map(|(slot, account)| (RecordKind::Account, account.ledger, &account.text, slot));
        let events =
            (0u64..).zip(&self.model.happened).skip(self.disk.events.len()).filter(|(_, event)| event.kind != 4);
        let transfers =
            events.map(|(number, event)| (RecordKind::Transfer, event.transfer.ledger, &event.transfer.text, number));
        let mut expected = BTreeSet::new();
        for (kind, ledger, text, value) in accounts.chain(transfers) {
            if !text.reference().is_empty() {
                expected
                    .extend([ledger, 0].map(|ledger| (self.key.reference_key(kind, ledger, text.reference()), value)));
            }
        }
        assert_eq!(sealed.indexes.references, expected);
    }

    fn check_usage(&self) {
        let mut expected = BTreeMap::<u32, Counts>::new();
        for account in &self.model.accounts {
            expected.entry(account.ledger).or_default().accounts += 1;
        }
        let expiring: Vec<Transfer> = self.model.open().into_iter().filter(|open| open.timeout != 0).collect();
        for transfer in &expiring {
            expected.entry(transfer.ledger).or_default().expiries += 1;
        }
        let usage = self.books.usage();
        assert_eq!(usage.ledgers().map(|ledger| (ledger, usage.of(ledger))).collect::<BTreeMap<_, _>>(), expected);
        let total = Counts { accounts: self.model.accounts.len() as u64, expiries: expiring.len() as u64 };
        assert_eq!(usage.total(), total);
    }

    /// The links between an account's events in memory lead to all events that a full search finds.
    fn check_account_events(&self, slot: Slot, id: AccountId) {
        let touches = |transfer: &Transfer| transfer.debit_account_id == id || transfer.credit_account_id == id;
        let first = self.books.history_first().0 as usize;
        let expected: Vec<EventNumber> = (first..self.model.happened.len())
            .filter(|number| touches(&self.model.happened[*number].transfer))
            .map(|number| EventNumber(number as u64))
            .collect();
        let newest_first = self.books.history(slot).map(|(number, _)| number);
        assert_eq!(newest_first.collect::<Vec<_>>(), expected.into_iter().rev().collect::<Vec<_>>());
    }

    /// Memory and disk together know the state of every id and of every pending transfer.
    fn check_ids(&self) {
        for (number, happened) in self.model.happened.iter().enumerate() {
            let id = happened.transfer.id;
            let number = EventNumber(number as u64);
            if happened.kind != 4 {
                let known = self.books.recent_id(id).or_else(|| self.disk.ids.get(&id).copied());
                assert_eq!(known, Some(IdState::Event(number)));
                assert_eq!(self.books.recent_id(id).is_some(), number >= self.books.recent_first());
            }
            if happened.kind == 1 {
                let on_disk = self.disk.resolutions.get(&number).copied();
                let known = self.books.recent_pending_state(number).or(on_disk).unwrap_or(PendingState::Open);
                let expected = match self.model.fates.get(&id.0) {
                    None => PendingState::Open,
                    Some(Fate::Posted(_)) => PendingState::Posted,
                    Some(Fate::Voided) => PendingState::Voided,
                    Some(Fate::Expired) => PendingState::Expired,
                };
                assert_eq!(known, expected);
            } else {
                assert_eq!(self.books.recent_pending_state(number), None);
            }
        }
        for id in self.model.burnt.iter().copied().map(TransferId) {
            let known = self.books.recent_id(id).or_else(|| self.disk.ids.get(&id).copied());
            assert_eq!(known, Some(IdState::Burnt));
        }
    }

    fn recount(&self) -> Digest {
        let sum = |sum: u128, hash: u128| sum.wrapping_add(hash);
        let accounts = self.books.accounts().map(|account| Digest::of_account(&account)).fold(0, sum);
        let events = self.events().map(|(number, event)| Digest::of_event(number, event)).fold(0, sum);
        let journal = self.model.burnt.iter().map(|id| Digest::of_burnt(TransferId(*id))).fold(events, sum);
        Digest { accounts, journal }
    }

    fn seal(&mut self) {
        if self.sealed.is_some() {
            self.flush();
        }
        let events = self.books.recent_events_count();
        let sealed = self.books.seal();
        assert_eq!(sealed.events.len(), events);
        assert_eq!(self.books.recent_events_count(), 0);
        self.check_references(&sealed);
        self.sealed = Some((sealed, self.books.accounts().collect(), self.log.len()));
        self.check();
    }

    fn flush(&mut self) {
        if let Some((sealed, accounts, requests)) = self.sealed.take() {
            self.disk.flush(&sealed, &accounts);
            // The books reuse the lists, unless there is another reference to them.
            let held = (requests % 4 == 0).then_some(sealed);
            self.books.forget_sealed();
            drop(held);
            self.log.drain(..requests);
            self.check();
        }
    }

    /// Restarts as after a crash: from what was flushed, and the log from there on.
    fn restart(&mut self) {
        // Another key than before the restart: no result depends on it.
        let key = HashKey::new((self.disk.events.len() as u128).to_le_bytes());
        let Some(mut books) = self.disk.restore(key) else { return };
        self.key = key;
        self.sealed = None;
        // A log entry holds several requests, and what they need is loaded before the first. Expiries have an entry of
        // their own.
        let is_expiry = |request: &Request| matches!(request, Request::Expire(_, _));
        for entry in self.log.chunk_by(|before, after| !is_expiry(before) && !is_expiry(after)) {
            entry.iter().for_each(|request| load(&mut books, &self.disk, request));
            entry.iter().for_each(|request| drop(decide(&mut books, request)));
            books.unload();
        }
        assert_eq!(books.head(), self.books.head());
        assert_eq!(Vec::from_iter(books.accounts()), Vec::from_iter(self.books.accounts()));
        self.books = books;
        self.check();
    }
}

/// Runs one request as the store does.
fn apply(books: &mut Books, disk: &Disk, request: &Request) -> Vec<Answer> {
    load(books, disk, request);
    let answers = decide(books, request);
    books.unload();
    answers
}

/// Loads what memory doesn't hold.
fn load(books: &mut Books, disk: &Disk, request: &Request) {
    match request {
        Request::Accounts(_, events) => {
            let mut unresolved = Vec::new();
            books.unresolved_timestamps(events, &mut unresolved);
            for timestamp in unresolved {
                let has =
                    |event: &JournalEvent| event.kind != EventKind::Expired && event.transfer.timestamp == timestamp;
                if disk.events.iter().any(has) {
                    books.load_transfer_timestamp(timestamp);
                }
            }
        }
        Request::Transfers(_, events) => {
            let mut unresolved = Vec::new();
            books.unresolved_ids(events, &mut unresolved);
            for (id, _) in unresolved {
                match disk.ids.get(&id) {
                    Some(IdState::Event(number)) => {
                        disk.load_event(*number, books);
                        if events.iter().any(|event| event.flags.0 & REFUND != 0 && event.pending_id == id) {
                            books.load_refunded(*number, disk.refunded.get(number).copied().unwrap_or_default());
                        }
                    }
                    Some(IdState::Burnt) => books.load_burnt(id),
                    None => {}
                }
            }
        }
        Request::Expire(time, limit) => {
            let mut due = Vec::new();
            books.due(*time, *limit, &mut due);
            due.retain(|number| *number < books.recent_first());
            due.into_iter().for_each(|number| disk.load_event(number, books));
        }
        Request::Advance(_) => {}
    }
}

fn decide(books: &mut Books, request: &Request) -> Vec<Answer> {
    match request {
        Request::Accounts(time, events) => {
            let mut results = Vec::new();
            books.create_accounts(*time, events, &mut results);
            results.iter().map(|CreateResult { status, timestamp }| (status.name(), *timestamp)).collect()
        }
        Request::Transfers(time, events) => {
            let mut results = Vec::new();
            books.create_transfers(*time, events, &mut results);
            results.iter().map(|CreateResult { status, timestamp }| (status.name(), *timestamp)).collect()
        }
        Request::Expire(time, limit) => {
            let mut due = Vec::new();
            books.due(*time, *limit, &mut due);
            assert_eq!(books.expire(*time, *limit), due.len());
            vec![("expired", due.len() as u64)]
        }
        Request::Advance(time) => {
            books.advance(*time);
            Vec::new()
        }
    }
}
