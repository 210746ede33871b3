//! Tests the query for an account's open holds (pending transfers). The tests compare the results with a reference
//! model, and check how much data the query reads.

use std::{ops::Range, sync::atomic::Ordering};

use jangbu_ledger::{
    AccountFilter, AccountFilterFlags, AccountId, Action, Amount, ChangeEventsFilter, Cursor, EVENTS_MAX, EventKind,
    EventsStart, Item, ItemAmount, Selection, Source, Step, Transfer, TransferFlags, TransferId,
};
use jangbu_raft_store::{
    StateConfig,
    reader::{EXAMINED_MAX, Page},
    testing::Dice,
};

use crate::{
    cursors::interrupted,
    harness::*,
    restart::count_seeks,
    transactions::{name, steps_body},
};

const BOTH_SIDES: AccountFilterFlags = AccountFilterFlags::DEBITS.with(AccountFilterFlags::CREDITS);
const OPEN: AccountFilterFlags = AccountFilterFlags::OPEN.with(AccountFilterFlags::REVERSED);

/// This many events are more than one call examines.
const MANY: u128 = EXAMINED_MAX as u128 + 1_000;

fn holds_of(account_id: u128) -> AccountFilter {
    AccountFilter { account_id: AccountId(account_id), limit: 100, flags: OPEN.with(BOTH_SIDES), ..Default::default() }
}

fn hold(id: u128) -> Transfer {
    Transfer { flags: TransferFlags::PENDING, ..transfer(id, 1, 2, 10) }
}

fn void(id: u128, pending_id: u128) -> Transfer {
    let flags = TransferFlags::VOID_PENDING_TRANSFER;
    Transfer { id: TransferId(id), pending_id: TransferId(pending_id), flags, ..Transfer::default() }
}

fn replica_with(kind: Kind, flush_events: usize) -> Replica {
    let mut replica = Replica::new(kind, StateConfig { flush_events, ..StateConfig::default() });
    replica.apply_body(accounts_body(SECOND, &[account(1), account(2), account(3)]));
    replica
}

/// Returns a replica that flushes only for a snapshot.
fn replica() -> Replica {
    replica_with(Kind::Memory, 1 << 20)
}

fn create(replica: &mut Replica, transfers: &[Transfer]) {
    for request in transfers.chunks(EVENTS_MAX) {
        replica.apply_body(transfers_body(2 * SECOND, request));
    }
}

fn pay(replica: &mut Replica, ids: Range<u128>) {
    let payments: Vec<Transfer> = ids.map(|id| transfer(id, 1, 2, 1)).collect();
    create(replica, &payments);
}

/// Flushes until memory has no event of account 1.
fn move_to_disk(replica: &mut Replica) {
    for id in 1_000_000..1_000_004 {
        create(replica, &[transfer(id, 2, 3, 1)]);
        replica.snapshot();
    }
}

fn read(replica: &mut Replica, filter: AccountFilter) -> Page<Transfer> {
    now(replica.store().reader.get_account_transfers(filter)).unwrap().value
}

fn ids(page: &Page<Transfer>) -> Vec<u128> {
    page.items.iter().map(|hold| hold.id.0).collect()
}

/// The open holds of all accounts, according to the change events.
#[derive(Default)]
struct Model {
    /// The open holds, oldest first.
    holds: Vec<Transfer>,
    cursor: Cursor,
    ended_by: Vec<EventKind>,
}

impl Model {
    fn follow(&mut self, replica: &mut Replica) {
        let filter = ChangeEventsFilter { start: EventsStart::After(self.cursor), limit: 1_000, ..Default::default() };
        let page = now(replica.store().reader.change_events(filter, |_| true)).unwrap().value.unwrap();
        assert!(!page.has_more);
        self.cursor = page.cursor;
        for event in page.events {
            match event.kind {
                EventKind::SinglePhase => {}
                EventKind::Pending => self.holds.push(event.transfer),
                EventKind::Posted | EventKind::Voided => self.end(event.transfer.pending_id, event.kind),
                EventKind::Expired => self.end(event.transfer.id, event.kind),
            }
        }
    }

    fn end(&mut self, id: TransferId, kind: EventKind) {
        let index = self.holds.iter().position(|hold| hold.id == id).expect("only an open hold ends");
        self.holds.remove(index);
        self.ended_by.push(kind);
    }

    fn page(&self, filter: &AccountFilter) -> Page<Transfer> {
        let matching = self.holds.iter().rev().filter(|hold| hold.amount != Amount::ZERO && filter.matches(hold));
        Page { items: matching.take(filter.limit as usize).cloned().collect(), scanned_to: 0 }
    }
}

/// Applies a random entry whose transfer or transaction has the id `turn`. Each turn is a tenth of a second.
fn apply_random_entry(replica: &mut Replica, dice: &mut Dice, model: &Model, turn: u64) {
    let time = 2 * SECOND + turn * SECOND / 10;
    let id = u128::from(turn);
    let debit = 1 + dice.below(3) as u128;
    let credit = debit % 3 + 1;
    let payment = Transfer { code: 1 + dice.below(2) as u16, ..transfer(id, debit, credit, dice.below(5) as u128) };
    let timeout = dice.below(12) as u32;
    let body = match dice.below(10) {
        0..=2 => transfers_body(time, &[Transfer { flags: TransferFlags::PENDING, timeout, ..payment }]),
        3 => {
            let item = |item_name: &str| Item {
                name: name(item_name),
                amount: ItemAmount::Exactly(Amount(7)),
                code: Some(1),
                to: Some(AccountId(credit)),
                sources: vec![Source::new(AccountId(debit))],
                splits: Vec::new(),
            };
            let action = Action::Hold { items: vec![item("room"), item("tax")], timeout: timeout + 1 };
            steps_body(time, &[Step::new(1, name(turn), action)])
        }
        4 | 5 if !model.holds.is_empty() => {
            let hold = &model.holds[dice.below(model.holds.len() as u64) as usize];
            let is_void = dice.below(2) == 0;
            if let Some(leg) = hold.text.leg() {
                let action = if is_void { Action::Void } else { Action::Capture { items: Selection::All } };
                steps_body(time, &[Step::new(1, name(leg.transaction_id.as_str()), action)])
            } else if is_void {
                transfers_body(time, &[void(id, hold.id.0)])
            } else {
                let flags = TransferFlags::POST_PENDING_TRANSFER;
                let partial_post = Transfer { flags, amount: Amount(hold.amount.0 / 2), ..void(id, hold.id.0) };
                transfers_body(time, &[partial_post])
            }
        }
        6 => expiry_body(time),
        _ => transfers_body(time, &[payment]),
    };
    replica.apply_body(body);
}

fn random_filter(dice: &mut Dice, turn: u64) -> AccountFilter {
    let sides = [AccountFilterFlags::DEBITS, AccountFilterFlags::CREDITS, BOTH_SIDES];
    AccountFilter {
        flags: OPEN.with(sides[dice.below(3) as usize]),
        code: dice.below(3) as u16,
        timestamp_min: if dice.below(3) == 0 { dice.below(turn) * SECOND / 10 } else { 0 },
        limit: 1 + dice.below(3) as u32,
        ..holds_of(1 + dice.below(3) as u128)
    }
}

/// An entry is applied between any two pages of a list, so holds end and are flushed while they are being listed.
#[test]
fn pages_of_open_holds_match_the_model() {
    for (seed, kind) in [(1, Kind::Rocks), (2, Kind::Memory), (3, Kind::Memory), (4, Kind::Memory)] {
        let replica = &mut replica_with(kind, 16);
        let mut dice = Dice(seed);
        let mut model = Model::default();
        let mut filter = holds_of(1);
        for turn in 1..600 {
            apply_random_entry(replica, &mut dice, &model, turn);
            if turn % 170 == 0 {
                replica.crash_and_replay();
            }
            model.follow(replica);
            assert_eq!(read(replica, holds_of(1)), model.page(&holds_of(1)), "seed {seed}, turn {turn}");

            let page = read(replica, filter);
            assert_eq!(page, model.page(&filter), "seed {seed}, turn {turn}, {filter:?}");
            match page.items.last() {
                Some(last) if last.timestamp > filter.timestamp_min => filter.timestamp_max = last.timestamp - 1,
                _ => filter = random_filter(&mut dice, turn),
            }
        }
        for ending in [EventKind::Posted, EventKind::Voided, EventKind::Expired] {
            assert!(model.ended_by.contains(&ending), "seed {seed} has no hold that was {ending:?}");
        }
    }
}

#[test]
fn an_account_without_open_holds_reads_no_disk() {
    let replica = &mut replica();
    let seeks = count_seeks(replica);
    create(replica, &[hold(1), void(2, 1)]);
    pay(replica, 10..1_000);
    move_to_disk(replica);
    seeks.store(0, Ordering::Relaxed);
    assert!(read(replica, holds_of(1)).items.is_empty());
    assert_eq!(seeks.load(Ordering::Relaxed), 0);
}

#[test]
fn a_call_examines_a_bounded_history_and_no_page_goes_beyond_the_oldest_hold() {
    let replica = &mut replica();
    pay(replica, 100_000..100_000 + MANY);
    create(replica, &[hold(1)]);
    pay(replica, 200_000..200_000 + MANY);
    create(replica, &[hold(2)]);
    move_to_disk(replica);

    let first = read(replica, holds_of(1));
    assert_eq!(ids(&first), [2]);
    assert_ne!(first.scanned_to, 0);
    let second = read(replica, AccountFilter { timestamp_max: first.scanned_to - 1, ..holds_of(1) });
    assert_eq!(ids(&second), [1]);
    assert_eq!(second.scanned_to, 0);

    create(replica, &[void(3, 1)]);
    let only = read(replica, holds_of(1));
    assert_eq!(ids(&only), [2]);
    assert_eq!(only.scanned_to, 0);
}

#[test]
fn a_hold_that_is_replaced_during_a_call_is_listed_as_of_the_returned_point() {
    for is_flushed_meanwhile in [false, true] {
        let replica = &mut replica();
        create(replica, &[hold(1)]);
        pay(replica, 10..10_000);
        let reader = replica.store().reader.clone();
        let start = reader.applied();
        let replace = || {
            create(replica, &[void(2, 1), hold(3)]);
            if is_flushed_meanwhile {
                move_to_disk(replica);
            }
        };
        let listed = interrupted(reader.get_account_transfers(holds_of(1)), replace).unwrap();
        let expected = if listed.at == start { [1] } else { [3] };
        assert_eq!(ids(&listed.value), expected);
    }
}
