//! Property test: sends random requests to a replica and to a reference model, and compares the responses. The model
//! keeps all its data in memory, and answers queries with a full scan.
//!
//! Flushes, index merges, crashes and snapshots happen at random points, and must not affect any response.

use bytes::Bytes;
use jangbu_ledger::*;
use jangbu_proto::{
    batch::{Batch, Kind as BodyKind, Operation, RepliesBuilder},
    convert::{PendingOutcome, REFUNDS_LISTED_MAX, event_result},
};
use jangbu_raft_store::{
    control::VERSION_MAX,
    testing::Dice,
    {MissingStart, StateConfig, StateReader},
};
use openraft::{EntryPayload, storage::RaftStateMachine};

use crate::{
    harness::*,
    snapshots::{raise_version, transfer_and_install},
};

/// The same requests on books that keep everything in memory.
pub(crate) struct Model {
    pub(crate) books: Books,
}

impl Model {
    pub(crate) fn apply(&mut self, body: &Bytes) -> Bytes {
        let batch = Batch::parse(body.clone()).unwrap();
        if batch.kind() == BodyKind::Expiry {
            self.expire(batch.time());
            return Bytes::new();
        }
        if batch.kind() == BodyKind::Skipped {
            for request in batch.requests() {
                self.books.skip_steps(&request.steps);
            }
            return Bytes::new();
        }
        let mut replies = RepliesBuilder::new();
        for (time, request) in batch.stamped(self.books.head().last_timestamp) {
            match request.operation {
                Operation::CreateAccounts => {
                    let events: Vec<Account> = request.packed.accounts().collect();
                    let mut results = Vec::new();
                    self.books.create_accounts(time, &events, &mut results);
                    replies.push(time, results.iter().map(event_result));
                }
                Operation::CreateTransfers => {
                    let events: Vec<Transfer> = request.packed.transfers().collect();
                    let mut results = Vec::new();
                    self.books.create_transfers(time, &events, &mut results);
                    replies.push(time, results.iter().map(event_result));
                }
                Operation::CreateSteps => {
                    let mut outcomes = Vec::new();
                    self.books.create_steps(time, &request.steps, &mut outcomes);
                    replies.push_steps(time, &outcomes);
                }
            }
        }
        replies.finish()
    }

    fn expire(&mut self, time: u64) {
        let now = time.max(self.books.head().last_timestamp + 1);
        let mut due = Vec::new();
        self.books.due(now, StateConfig::default().expiries_per_entry_max, &mut due);
        match due.len() as u64 {
            0 => self.books.advance(now),
            count => drop(self.books.expire(now + count - 1, due.len())),
        }
    }

    pub(crate) fn events(&self) -> impl DoubleEndedIterator<Item = &JournalEvent> {
        (0..self.books.head().next_event.0).map(|number| self.books.recent_event(EventNumber(number)).unwrap())
    }

    fn transfers(&self, reversed: bool) -> Vec<&JournalEvent> {
        let mut events: Vec<&JournalEvent> = self.events().filter(|event| event.kind.records_transfer()).collect();
        if reversed {
            events.reverse();
        }
        events
    }
}

/// The reference of many records: more than a search reads at once.
const SHARED: &str = "shared";

/// Seeded requests, valid and not.
struct Workload {
    dice: Dice,
    time: u64,
    next_id: u128,
    accounts: u128,
    ids: Vec<u128>,
    pendings: Vec<u128>,
    /// For retries.
    sent: Vec<Transfer>,
}

impl Workload {
    fn new(seed: u64) -> Workload {
        Workload {
            dice: Dice(seed),
            time: SECOND,
            next_id: 1,
            accounts: 0,
            ids: Vec::new(),
            pendings: Vec::new(),
            sent: Vec::new(),
        }
    }

    fn body(&mut self) -> Bytes {
        self.time += self.dice.below(SECOND / 2);
        // The clock of a new leader may be behind: log time must ascend all the same.
        let time = if self.dice.one_in(10) { self.time - SECOND / 3 } else { self.time };
        match self.dice.below(12) {
            0 => accounts_body(time, &self.new_accounts()),
            1 => expiry_body(time),
            2 if self.dice.one_in(3) => self.imported(time),
            _ => {
                let count = 1 + self.dice.below(60);
                let mut transfers: Vec<Transfer> = (0..count).map(|_| self.transfer()).collect();
                transfers.last_mut().unwrap().flags.0 &= !TransferFlags::LINKED.0;
                self.sent.extend_from_slice(&transfers);
                transfers_body(time, &transfers)
            }
        }
    }

    fn new_accounts(&mut self) -> Vec<Account> {
        let count = 1 + self.dice.below(40) as u128;
        let first = self.accounts + 1;
        self.accounts += count;
        let flags = [AccountFlags::NONE, AccountFlags::HISTORY, AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS];
        (first..first + count)
            .map(|id| Account {
                flags: flags[self.dice.below(3) as usize],
                code: 1 + self.dice.below(3) as u16,
                ledger: ledger_of(id),
                text: self.text(),
                ..account(id)
            })
            .collect()
    }

    fn reference(&mut self) -> String {
        if self.dice.one_in(3) { SHARED.to_owned() } else { format!("주문-{}", self.dice.below(100)) }
    }

    fn text(&mut self) -> Text {
        let reference = if self.dice.one_in(2) { self.reference() } else { String::new() };
        text(&reference, &"가".repeat([0, 0, 3, 85][self.dice.below(4) as usize]))
    }

    fn imported(&mut self, time: u64) -> Bytes {
        let stamps = (1..=3).map(|n| time - SECOND / 2 + n);
        let transfers: Vec<Transfer> =
            stamps.map(|timestamp| Transfer { timestamp, flags: TransferFlags::IMPORTED, ..self.plain() }).collect();
        transfers_body(time, &transfers)
    }

    fn plain(&mut self) -> Transfer {
        let id = self.new_id();
        let accounts = self.accounts as u64 + 1;
        let debit = 1 + self.dice.below(accounts) as u128;
        let near = 1 + self.dice.below(accounts) as u128;
        let ledger = ledger_of(debit);
        let credit = (1..=near).rfind(|id| ledger_of(*id) == ledger).unwrap_or(near);
        let amount = self.dice.below(1_000) as u128;
        Transfer {
            user_data_64: self.dice.below(4),
            code: 1 + self.dice.below(2) as u16,
            ledger,
            text: self.text(),
            ..transfer(id, debit, credit, amount)
        }
    }

    fn transfer(&mut self) -> Transfer {
        let mut transfer = self.plain();
        match self.dice.below(12) {
            0 | 1 => {
                transfer.flags = TransferFlags::PENDING;
                transfer.timeout = self.dice.below(30) as u32;
                self.pendings.push(transfer.id.0);
            }
            2 | 3 => {
                let pending = self.choose(Choice::Pending);
                let flags = [TransferFlags::POST_PENDING_TRANSFER, TransferFlags::VOID_PENDING_TRANSFER];
                transfer = Transfer {
                    id: transfer.id,
                    pending_id: TransferId(pending),
                    amount: if self.dice.one_in(2) { Amount::MAX } else { Amount(0) },
                    flags: flags[self.dice.below(2) as usize],
                    text: self.text(),
                    ..Transfer::default()
                };
            }
            // An id that was used, with this body or near it.
            4 => transfer.id = TransferId(self.choose(Choice::Any)),
            5 => transfer.flags = TransferFlags::LINKED,
            6 => transfer.flags = TransferFlags::BALANCING_DEBIT,
            7 => {
                let amount = if self.dice.one_in(8) { u128::MAX } else { self.dice.below(60).into() };
                transfer =
                    Transfer { text: self.text(), ..refund(transfer.id.0, self.choose(Choice::Original), amount) };
            }
            8 if self.dice.one_in(2) => {
                transfer.flags = TransferFlags::SETTING_LIMIT;
                transfer.amount = Amount::ZERO;
                transfer.user_data_128 = [0, 500, 2_000, u128::MAX][self.dice.below(4) as usize];
            }
            // Of a few accounts, so that they are unfrozen again.
            8 => {
                transfer.flags = [TransferFlags::FREEZING, TransferFlags::UNFREEZING][self.dice.below(2) as usize];
                transfer.debit_account_id = AccountId(1 + self.dice.below(3) as u128);
                transfer.credit_account_id = AccountId(4);
                transfer.ledger = 1;
                transfer.amount = Amount::ZERO;
            }
            9 if !self.sent.is_empty() => {
                transfer = self.sent[self.dice.below(self.sent.len() as u64) as usize].clone();
                if self.dice.one_in(3) {
                    transfer.text = self.text();
                }
            }
            _ => {}
        }
        transfer
    }

    fn choose(&mut self, choice: Choice) -> u128 {
        let from = match choice {
            Choice::Pending => &self.pendings[..],
            // Few, so that each has refunds in several flushes.
            Choice::Original if self.dice.one_in(2) => &self.ids[..self.ids.len().min(40)],
            Choice::Original | Choice::Any => &self.ids[..],
        };
        if from.is_empty() { 7 } else { from[self.dice.below(from.len() as u64) as usize] }
    }

    /// Some ids grow with time, others are all over the place.
    fn new_id(&mut self) -> u128 {
        self.next_id += 1;
        let id = if self.dice.one_in(2) { self.next_id } else { u128::from(self.dice.roll()) << 64 | self.next_id };
        self.ids.push(id);
        id
    }
}

enum Choice {
    Pending,
    Original,
    Any,
}

fn ledger_of(account: u128) -> u32 {
    if account.is_multiple_of(5) { 2 } else { 1 }
}

/// Follows a query from page to page, to its end.
fn all_pages<T>(mut filter: QueryFilter, timestamp: fn(&T) -> u64, page: impl Fn(QueryFilter) -> Vec<T>) -> Vec<T> {
    let mut all = Vec::new();
    // A range that is used up is invalid.
    while filter.validate().is_ok() {
        let items = page(filter.clone());
        assert!(items.len() <= filter.limit as usize);
        let last = items.get(filter.limit as usize - 1).map(timestamp);
        all.extend(items);
        match last {
            None => break,
            Some(last) if filter.is_reversed() => filter.timestamp_max = last - 1,
            Some(last) => filter.timestamp_min = last + 1,
        }
    }
    all
}

struct Trial {
    replica: Replica,
    model: Model,
    work: Workload,
}

impl Trial {
    fn new(kind: Kind, config: StateConfig, seed: u64) -> Trial {
        let mut trial = Trial {
            replica: Replica::new(kind, config),
            model: Model { books: Books::new(HashKey::new([7; 16])) },
            work: Workload::new(seed),
        };
        trial.replica.apply_body(raise_version(VERSION_MAX));
        trial.model.books.advance(trial.replica.store().reader.head().last_timestamp);
        let accounts = accounts_body(SECOND, &trial.work.new_accounts());
        trial.apply(accounts);
        trial
    }

    fn apply(&mut self, body: Bytes) {
        let expected = self.model.apply(&body);
        assert_eq!(self.replica.apply_body(body), expected, "every event is answered as the model does");
        let head = self.replica.store().reader.head();
        assert_eq!(
            head,
            self.model.books.head(),
            "after entry {:?}",
            self.replica.log.last().map(|entry| entry.log_id)
        );
    }

    fn run(&mut self, entries: u64) {
        for entry in 0..entries {
            match self.work.dice.below(40) {
                0 => drop(self.replica.apply(EntryPayload::Blank)),
                1 => drop(self.replica.apply(membership(&[1, 2, 3 + entry]))),
                2 => self.replica.crash_and_replay(),
                3 => drop(self.replica.snapshot()),
                _ => {}
            }
            let body = self.work.body();
            self.apply(body);
            if self.work.dice.one_in(25) {
                self.compare_answers();
            }
        }
        self.compare_answers();
        let report = now(self.replica.store().reader.verify(None)).unwrap().unwrap();
        assert_eq!(report.digest_recount, report.at.digest, "what is stored is what was applied");
        assert_eq!(report.accounts_over_limit, 0);
        assert!(report.totals.values().all(Totals::balance));
    }

    /// Continues on a new replica, which gets the state as a snapshot.
    fn replace_replica(&mut self, kind: Kind) {
        let mut fresh = Replica::new(kind, self.replica.config.clone());
        self.replica.apply(membership(&[1, 2, 3]));
        transfer_and_install(&self.replica.snapshot(), fresh.store()).unwrap();
        fresh.log = self.replica.log.clone();
        fresh.replies = self.replica.replies.clone();
        // The old store ends before its directory is removed.
        self.replica.store = None;
        self.replica = fresh;
    }

    /// A workload that is refused wherever it goes proves nothing.
    fn has_seen_life(&self) {
        let mut kinds = [0; 5];
        self.model.events().for_each(|event| kinds[event.kind.code() as usize] += 1);
        assert!(kinds[0] > 500 && kinds[1..].iter().all(|count| *count > 20), "{kinds:?} events of each kind");
        for name in ["refund", "freezing", "unfreezing", "setting_limit"] {
            let flag = TransferFlags::named(name).unwrap();
            let count = self.model.events().filter(|event| event.transfer.flags.contains(flag)).count();
            assert!(count > 5, "{count} transfers with {name}");
        }
    }

    fn compare_answers(&mut self) {
        for _ in 0..5 {
            self.compare_lookups();
            self.compare_account_queries();
            self.compare_queries();
            self.compare_searches();
            self.compare_details();
            self.compare_change_events();
        }
    }

    fn compare_lookups(&mut self) {
        let ids: Vec<TransferId> =
            (0..20).map(|_| TransferId(self.work.choose(Choice::Any))).chain([TransferId(u128::MAX - 9)]).collect();
        let answer = now(self.replica.store().reader.lookup_transfers(ids.clone())).unwrap();
        let expected: Vec<Transfer> = ids
            .iter()
            .filter_map(|id| match self.model.books.recent_id(*id) {
                Some(IdState::Event(number)) => Some(self.model.books.recent_event(number).unwrap().transfer.clone()),
                _ => None,
            })
            .collect();
        assert_eq!(answer.value, expected);

        let ids: Vec<AccountId> =
            (0..20).map(|_| AccountId(1 + self.work.dice.below(self.work.accounts as u64 + 3) as u128)).collect();
        let answer = now(self.replica.store().reader.lookup_accounts(ids.clone())).unwrap();
        let expected: Vec<Account> = ids.iter().filter_map(|id| self.model.books.account(*id)).collect();
        assert_eq!(answer.value, expected);
    }

    fn some_time(&mut self) -> u64 {
        match self.work.dice.below(3) {
            0 => 0,
            _ => SECOND + self.work.dice.below(self.work.time),
        }
    }

    fn some_range(&mut self) -> (u64, u64) {
        let min = self.some_time();
        let max = self.some_time();
        if max == 0 { (min, max) } else { (min.min(max), min.max(max)) }
    }

    fn compare_account_queries(&mut self) {
        let sides = [
            AccountFilterFlags::DEBITS,
            AccountFilterFlags::CREDITS,
            AccountFilterFlags::DEBITS.with(AccountFilterFlags::CREDITS),
        ];
        let mut flags = sides[self.work.dice.below(3) as usize];
        if self.work.dice.one_in(2) {
            flags = flags.with(AccountFilterFlags::REVERSED);
        }
        if self.work.dice.one_in(6) {
            flags = flags.with(AccountFilterFlags::CONTROL);
        }
        let (timestamp_min, timestamp_max) = self.some_range();
        let filter = AccountFilter {
            account_id: AccountId(1 + self.work.dice.below(self.work.accounts as u64 + 1) as u128),
            user_data_64: self.work.dice.below(4),
            timestamp_min,
            timestamp_max,
            limit: 1 + self.work.dice.below(200) as u32,
            flags,
            ..AccountFilter::default()
        };
        filter.validate().unwrap();
        let events: Vec<&JournalEvent> = self
            .model
            .transfers(filter.is_reversed())
            .into_iter()
            .filter(|event| filter.matches(&event.transfer))
            .take(filter.limit as usize)
            .collect();
        let expected: Vec<Transfer> = events.iter().map(|event| event.transfer.clone()).collect();
        let reader = self.replica.store().reader.clone();
        let answer = now(reader.get_account_transfers(filter)).unwrap();
        assert_eq!((answer.value.scanned_to, &answer.value.items), (0, &expected), "{filter:?}");
        let newest = AccountFilter::newest(filter.account_id, filter.limit);
        let batch = now(reader.batch_get_account_transfers(vec![newest], 1, |_| true)).unwrap();
        assert_eq!(batch.value, [now(reader.get_account_transfers(newest)).unwrap().value], "{newest:?}");

        let slot = self.model.books.slot(filter.account_id);
        let slot = slot.filter(|slot| self.model.books.account_at(*slot).flags.contains(AccountFlags::HISTORY));
        let expected: Vec<AccountBalance> = slot.map_or(Vec::new(), |slot| {
            events.iter().map(|event| AccountBalance::after(event, slot).unwrap()).collect()
        });
        assert_eq!(now(reader.get_account_balances(filter)).unwrap().value.items, expected);
    }

    fn compare_queries(&mut self) {
        let (timestamp_min, timestamp_max) = self.some_range();
        let filter = QueryFilter {
            user_data_64: self.work.dice.below(4),
            code: self.work.dice.below(3) as u16,
            timestamp_min,
            timestamp_max,
            limit: 1 + self.work.dice.below(300) as u32,
            flags: QueryFilterFlags(self.work.dice.below(2) as u32),
            ..QueryFilter::default()
        };
        filter.validate().unwrap();
        let reader = self.replica.store().reader.clone();
        let matching = self
            .model
            .transfers(filter.is_reversed())
            .into_iter()
            .map(|event| &event.transfer)
            .filter(|transfer| filter.matches(transfer));
        let expected: Vec<Transfer> = matching.take(filter.limit as usize).cloned().collect();
        assert_eq!(now(reader.query_transfers(filter.clone())).unwrap().value.items, expected, "{filter:?}");

        let mut accounts: Vec<Account> = self.model.books.accounts().collect();
        if filter.is_reversed() {
            accounts.reverse();
        }
        let expected: Vec<Account> = accounts
            .into_iter()
            .filter(|account| filter.matches_account(account))
            .take(filter.limit as usize)
            .collect();
        assert_eq!(now(reader.query_accounts(filter)).unwrap().value, expected);
    }

    fn compare_searches(&mut self) {
        let (timestamp_min, timestamp_max) = self.some_range();
        let reference = self.work.reference();
        let filter = QueryFilter {
            limit: 1 + self.work.dice.below(if reference == SHARED { 300 } else { 4 }) as u32,
            reference,
            ledger: self.work.dice.below(3) as u32,
            code: self.work.dice.below(2) as u16,
            timestamp_min,
            timestamp_max,
            flags: QueryFilterFlags(self.work.dice.below(2) as u32),
            ..QueryFilter::default()
        };
        let reader = self.replica.store().reader.clone();
        let transfers = self.model.transfers(filter.is_reversed()).into_iter().map(|event| &event.transfer);
        let expected: Vec<Transfer> = transfers.filter(|transfer| filter.matches(transfer)).cloned().collect();
        let page = |filter: QueryFilter| now(reader.query_transfers(filter)).unwrap().value.items;
        assert_eq!(all_pages::<Transfer>(filter.clone(), |transfer| transfer.timestamp, page), expected, "{filter:?}");

        let mut expected: Vec<Account> =
            self.model.books.accounts().filter(|account| filter.matches_account(account)).collect();
        if filter.is_reversed() {
            expected.reverse();
        }
        let page = |filter: QueryFilter| now(reader.query_accounts(filter)).unwrap().value;
        assert_eq!(all_pages::<Account>(filter.clone(), |account| account.timestamp, page), expected, "{filter:?}");
    }

    fn compare_details(&mut self) {
        for choice in [Choice::Pending, Choice::Original, Choice::Original, Choice::Any] {
            let id = TransferId(self.work.choose(choice));
            let details = now(self.replica.store().reader.transfer_details(id, |_| true)).unwrap().value;
            let Some(IdState::Event(number)) = self.model.books.recent_id(id) else {
                assert!(details.is_none(), "{id} was refused");
                continue;
            };
            let details = details.expect("it was created");
            assert_eq!(details.transfer, self.model.books.recent_event(number).unwrap().transfer);
            let newest_first = self.model.transfers(true).into_iter().map(|event| &event.transfer);
            let naming = newest_first.filter(|transfer| transfer.pending_id == id).cloned();
            let (mut refunds, mut resolving): (Vec<Transfer>, Vec<Transfer>) =
                naming.partition(|transfer| transfer.flags.contains(TransferFlags::REFUND));
            let state = self.model.books.recent_pending_state(number);
            assert_eq!(details.outcome, state.map(|state| PendingOutcome { state, by: resolving.pop() }));
            assert_eq!(details.refunded.0, refunds.iter().map(|refund| refund.amount.0).sum::<u128>());
            refunds.truncate(REFUNDS_LISTED_MAX);
            assert_eq!(details.refunds, refunds);
        }
    }

    fn compare_change_events(&mut self) {
        let (timestamp_min, timestamp_max) = self.some_range();
        let mut dice = Dice(self.work.dice.roll());
        let events: Vec<&JournalEvent> = self.model.events().collect();
        let start_at = if dice.one_in(3) { 0 } else { dice.below(events.len() as u64 + 1) as usize };
        let start = match (dice.below(3), events.get(start_at)) {
            (0, Some(event)) if event.kind.records_transfer() => EventsStart::Transfer(event.transfer.id),
            (1, _) => EventsStart::Number(start_at as u64),
            _ => EventsStart::After(cursor_before(&events, start_at)),
        };
        let ledger = dice.below(3) as u32;
        let limit = 1 + dice.below(300) as usize;
        let filter = ChangeEventsFilter { start, timestamp_min, timestamp_max, ledger, limit: limit as u32 };
        let reader = self.replica.store().reader.clone();
        compare_missing_starts(&reader, &events, &mut dice);
        let page = now(reader.change_events(filter, |_| true)).unwrap().value.unwrap();

        let (expected, is_complete) = expected_page(&events, start_at, &filter);
        let actual: Vec<_> = page.events.iter().map(|event| (event.number as usize, event.continues)).collect();
        assert_eq!(actual, expected, "{filter:?}");
        let next = page.cursor.next_number() as usize;
        assert_eq!(page.cursor, cursor_before(&events, next));
        assert!(page.has_more || is_complete, "{filter:?}");
        assert!(!page.has_more || next > start_at, "a read makes progress: {filter:?}");
        let unlimited = ChangeEventsFilter { limit: u32::MAX, ..filter };
        let behind_cursor = expected_page(&events, next, &unlimited).0;
        assert_eq!([actual, behind_cursor].concat(), expected_page(&events, start_at, &unlimited).0, "{filter:?}");
        for event in &page.events {
            let expected = events[event.number as usize];
            assert_eq!(
                (event.timestamp, event.kind, &event.transfer),
                (expected.timestamp, expected.kind, &expected.transfer)
            );
            assert_eq!(event.debit_account.balances(), expected.debit.balances);
            assert_eq!(event.credit_account.balances(), expected.credit.balances);
            assert_eq!(event.debit_account.flags, expected.debit.flags);
            assert_eq!(event.debit_account.id, expected.transfer.debit_account_id);
            assert_eq!(event.debit_account.text, self.model.books.account_text(expected.debit.slot));
            assert_eq!(event.debit_account.limit, Amount::ZERO);
        }
    }
}

/// Returns the number and `continues` of each event of a page, and whether no further event matches.
fn expected_page(events: &[&JournalEvent], start_at: usize, filter: &ChangeEventsFilter) -> (Vec<(usize, bool)>, bool) {
    let timestamp_max = if filter.timestamp_max == 0 { u64::MAX } else { filter.timestamp_max };
    let is_linked =
        |event: &JournalEvent| event.kind.records_transfer() && event.transfer.flags.contains(TransferFlags::LINKED);
    let matches = |number: &usize| *number >= start_at && [0, events[*number].transfer.ledger].contains(&filter.ledger);
    let numbers: Vec<usize> = (0..events.len()).collect();
    let mut page = Vec::new();
    for chain in numbers.split_inclusive(|number| !is_linked(events[*number])) {
        let visible: Vec<usize> = chain.iter().copied().filter(matches).collect();
        if visible.is_empty() || !(filter.timestamp_min..=timestamp_max).contains(&events[chain[0]].timestamp) {
            continue;
        }
        if !page.is_empty() && page.len() + visible.len() > filter.limit as usize {
            return (page, false);
        }
        page.extend(visible.iter().map(|number| (*number, Some(number) != visible.last())));
    }
    (page, true)
}

fn cursor_before(events: &[&JournalEvent], next: usize) -> Cursor {
    let behind = |number: usize| Cursor { number: number as u64, timestamp: events[number].timestamp };
    next.checked_sub(1).map_or(Cursor::START, behind)
}

/// Starts of another history, of a longer one, and at transfers that the caller can't see.
fn compare_missing_starts(reader: &StateReader, events: &[&JournalEvent], dice: &mut Dice) {
    let missing = |start| {
        let filter = ChangeEventsFilter { start, limit: 1, ..Default::default() };
        now(reader.change_events(filter, |ledger| ledger == 1)).unwrap().value.err()
    };
    let count = events.len() as u64;
    let last_common = cursor_before(events, dice.below(count + 1) as usize);
    let number = last_common.next_number() + dice.below(count + 1);
    let cursor = Cursor { number, timestamp: last_common.timestamp.max(1) };
    let is_beyond_end = number >= count;
    assert_eq!(missing(EventsStart::After(cursor)), Some(MissingStart::Event { last_common, is_beyond_end }));

    let last_common = cursor_before(events, events.len());
    assert_eq!(missing(EventsStart::Number(count + 1)), Some(MissingStart::Event { last_common, is_beyond_end: true }));

    let foreign = events.iter().map(|event| &event.transfer).find(|transfer| transfer.ledger == 2);
    for id in foreign.map(|transfer| transfer.id).into_iter().chain([TransferId(u128::MAX - 9)]) {
        assert_eq!(missing(EventsStart::Transfer(id)), Some(MissingStart::Transfer));
    }
}

#[test]
fn random_requests_match_the_in_memory_model() {
    for kind in KINDS {
        for seed in 0..if kind == Kind::Memory { 12 } else { 3 } {
            // From a flush after each entry to a few in all.
            let flush_events = [1, 33, 300, 2_000][seed as usize % 4];
            // Filters that fit, and filters that are read from disk.
            let id_filter_bytes = if seed % 2 == 0 { 1 << 20 } else { 0 };
            let config = StateConfig { flush_events, id_filter_bytes, ..StateConfig::default() };
            let mut trial = Trial::new(kind, config, seed);
            trial.run(if kind == Kind::Memory { 300 } else { 150 });
            trial.has_seen_life();
            trial.replace_replica(kind);
            trial.run(10);
        }
    }
}

/// A tenant's limit on lookups must neither end at the filters' budget, nor limit its payments beyond it.
#[test]
fn stored_ids_are_counted_and_new_ones_are_not_whatever_the_budget_for_filters() {
    for id_filter_bytes in [0, 1 << 20] {
        let mut replica = Replica::new(Kind::Memory, StateConfig { id_filter_bytes, ..tiny() });
        replica.apply_body(accounts_body(SECOND, &[account(1), account(2)]));
        let transfers = |first: u128| (first..1_001).step_by(2).map(|id| transfer(id, 1, 2, 1)).collect::<Vec<_>>();
        replica.apply_body(transfers_body(SECOND, &transfers(1)));
        drop(replica.snapshot());
        replica.crash_and_replay();
        let reader = replica.store().reader.clone();
        for (first, stored) in [(1, 500), (2, 0), (1, 500)] {
            let (count, undecided) = reader.disk_lookups(&[], &transfers(first));
            assert_eq!(count + now(reader.count_likely_stored(undecided)).unwrap(), stored);
        }
    }
}

#[test]
fn both_engines_reach_the_same_digest() {
    let digests = KINDS.map(|kind| {
        let mut trial = Trial::new(kind, tiny(), 99);
        for _ in 0..100 {
            let body = trial.work.body();
            trial.apply(body);
        }
        trial.replica.digest()
    });
    assert_eq!(digests[0], digests[1]);
}

#[test]
fn ids_of_removed_nodes_are_remembered() {
    for kind in KINDS {
        let mut replica = Replica::new(kind, tiny());
        replica.apply(membership(&[1, 2, 9]));
        replica.apply(membership(&[1, 2]));
        drop(replica.snapshot());
        replica.crash_and_replay();
        assert_eq!(replica.store().reader.highest_node_id(), 9);
        let (applied, membership) = now(replica.store().state.applied_state()).unwrap();
        assert_eq!(applied.unwrap().index, 2);
        assert_eq!(membership.voter_ids().collect::<Vec<_>>(), [1, 2]);
    }
}
