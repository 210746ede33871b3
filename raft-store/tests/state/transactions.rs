//! Tests the storage of transactions: what each step reads from disk, how that compares with the estimate made before
//! the step runs, and how results are paginated.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use jangbu_ledger::{
    AccountId, Action, Amount, ChangeEventsFilter, Cursor, EventNumber, Item, ItemAmount, LegRange, Name, RefundItem,
    STEPS_MAX, Selection, Source, Step, StepStatus, Transaction, TransactionLookup, Transfer, TransferFlags,
};
use jangbu_proto::{
    batch::{BatchBuilder, Replies, skipped},
    request::PackedRequest,
};
use jangbu_raft_store::{StateConfig, flushed_state::FlushedState, runs::RunKind};
use openraft::EntryPayload;

use crate::{harness::*, restart::count_seeks};

pub(crate) fn name(name: impl ToString) -> Name {
    name.to_string().parse().unwrap()
}

/// Returns a body with as many requests as these steps need.
pub(crate) fn steps_body(time: u64, steps: &[Step]) -> Bytes {
    let mut batch = BatchBuilder::new();
    for steps in steps.chunks(STEPS_MAX) {
        let request = PackedRequest::of_steps(steps).unwrap();
        batch.push(request.operation, &request.packed);
    }
    batch.finish(time)
}

pub(crate) fn statuses_of(replies: Bytes) -> Vec<StepStatus> {
    let replies = Replies::parse(replies).unwrap();
    replies.iter().flat_map(|reply| reply.step_outcomes()).map(|outcome| outcome.status).collect()
}

fn send(replica: &mut Replica, steps: &[Step]) -> Vec<StepStatus> {
    statuses_of(replica.apply_body(steps_body(SECOND, steps)))
}

fn book(replica: &mut Replica, steps: &[Step]) {
    assert_eq!(send(replica, steps), vec![StepStatus::Created; steps.len()]);
}

/// Returns items of 10,000 that are named by their index, and book one leg each.
fn items(count: usize) -> Vec<Item> {
    let item = |index| Item {
        name: name(index),
        amount: ItemAmount::Exactly(Amount(10_000)),
        code: Some(1),
        to: Some(AccountId(2)),
        sources: vec![Source::new(AccountId(1))],
        splits: Vec::new(),
    };
    (0..count).map(item).collect()
}

pub(crate) fn pay(id: usize, legs_count: usize) -> Step {
    Step::new(1, name(id), Action::Pay { items: items(legs_count) })
}

pub(crate) fn hold(id: usize, legs_count: usize) -> Step {
    Step::new(1, name(id), Action::Hold { items: items(legs_count), timeout: 1 })
}

pub(crate) fn capture(id: usize) -> Step {
    Step::new(1, name(id), Action::Capture { items: Selection::All })
}

/// Returns a refund of one unit of each of the first items.
fn refund_of(id: usize, refund_id: usize, legs_count: usize) -> Step {
    let item = |index| RefundItem { name: name(index), amount: ItemAmount::Exactly(Amount(1)) };
    let items = Selection::Listed((0..legs_count).map(item).collect());
    Step::new(1, name(id), Action::Refund { refund_id: name(refund_id), items })
}

fn replica_with(config: StateConfig) -> Replica {
    let mut replica = Replica::new(Kind::Memory, config);
    replica.apply_body(accounts_body(SECOND, &[account(1), account(2)]));
    replica
}

/// Flushes, and applies an entry, with which the books drop what was flushed.
fn flush(replica: &mut Replica) {
    replica.snapshot();
    replica.apply(EntryPayload::Blank);
}

/// What some steps are charged, and how many pages and ranges of rows they then read.
#[derive(Debug, PartialEq)]
struct Cost {
    lookups: u64,
    seeks: u64,
}

/// Applies steps that must all get one status. Charging them loads the filters, whose reads are not counted.
fn cost_of(replica: &mut Replica, seeks: &AtomicU64, steps: &[Step], status: StepStatus) -> Cost {
    let lookups = now(replica.store().reader.step_lookups(steps)).unwrap() as u64;
    seeks.store(0, Ordering::Relaxed);
    assert_eq!(send(replica, steps), vec![status; steps.len()]);
    Cost { lookups, seeks: seeks.load(Ordering::Relaxed) }
}

#[test]
fn a_new_payment_and_the_capture_of_a_cached_hold_read_no_disk() {
    let mut replica = replica_with(StateConfig::default());
    let seeks = count_seeks(&mut replica);
    book(&mut replica, &[hold(1, 64)]);
    flush(&mut replica);
    let cost = cost_of(&mut replica, &seeks, &[pay(2, 3), capture(1)], StepStatus::Created);
    assert_eq!(cost, Cost { lookups: 0, seeks: 0 });

    flush(&mut replica);
    assert_eq!(send(&mut replica, &[Step::new(1, name(1), Action::Void)]), [StepStatus::TransactionPosted]);
}

#[test]
fn retries_of_a_large_payment_share_one_read_of_its_first_leg() {
    let mut replica = replica_with(StateConfig::default());
    let seeks = count_seeks(&mut replica);
    book(&mut replica, &[pay(1, 64)]);
    flush(&mut replica);
    let cost = cost_of(&mut replica, &seeks, &vec![pay(1, 1); 100], StepStatus::ExistsWithDifferentBody);
    assert_eq!(cost, Cost { lookups: 1, seeks: 2 }, "a page of the run and one of the journal, as for a stored id");
}

/// A stored id is charged one lookup for two seeks.
#[test]
fn the_refund_of_a_large_capture_is_charged_for_its_reads_however_many_refunds_came_before() {
    let mut replica = replica_with(StateConfig::default());
    let seeks = count_seeks(&mut replica);
    // The payments make the hold and the capture lie in three pages each.
    book(&mut replica, &[pay(2, 1), hold(1, 64), pay(3, 32), capture(1), pay(4, 32)]);
    for round in 0..3 {
        flush(&mut replica);
        let refunds: Vec<Step> = (0..10).map(|index| refund_of(1, 10 * round + index, 64)).collect();
        let cost = cost_of(&mut replica, &seeks, &refunds, StepStatus::Created);
        assert_eq!(cost, Cost { lookups: 20, seeks: 8 }, "a page of the run, six of the journal, and the sums");
    }
}

#[test]
fn a_hold_that_the_full_cache_has_cut_is_captured_whole() {
    let mut replica = replica_with(StateConfig { flush_events: 1 << 20, ..StateConfig::default() });
    book(&mut replica, &[hold(1, 3), hold(2, 3)]);
    let pending = |id| Transfer { flags: TransferFlags::PENDING, ..transfer(id, 1, 2, 1) };
    let pendings: Vec<Transfer> = (1..=131_072 - 5).map(pending).collect();
    for request in pendings.chunks(8_000) {
        replica.apply_body(transfers_body(SECOND, request));
    }
    flush(&mut replica);

    let reader = replica.store().reader.clone();
    assert_eq!([1, 2].map(|id| now(reader.step_lookups(&[capture(id)])).unwrap()), [1, 0]);
    book(&mut replica, &[capture(1), capture(2)]);
    assert_eq!(reader.head().pendings_open, pendings.len() as u64);
}

#[test]
fn refusals_cause_flushes_and_all_attempts_of_a_key_share_one_pair() {
    let mut replica = replica_with(tiny());
    let attempts: Vec<Step> = (1..=300).map(|attempt| Step { attempt, ..capture(1) }).collect();
    for request in attempts.chunks(100) {
        assert_eq!(send(&mut replica, request), [StepStatus::TransactionNotFound; 100]);
    }
    replica.crash_and_replay();
    assert_eq!(replica.store().reader.flushed_index(), 4);
    let statuses = send(&mut replica, &attempts[298..]);
    assert_eq!(statuses, [StepStatus::AttemptAlreadyRefused, StepStatus::TransactionNotFound]);

    replica.store = None;
    let engine = replica.engines.open(&replica.dir.path().join("group-0").join("state-0")).unwrap();
    let flushed = FlushedState::open(engine, None).unwrap();
    assert_eq!(flushed.catalogue.of(RunKind::Steps).iter().map(|run| run.info.pairs).sum::<u64>(), 1);
}

#[test]
fn the_text_that_each_leg_repeats_counts_towards_a_flush() {
    let flushed_index = |memo: &str| {
        let mut replica = replica_with(StateConfig { flush_log_bytes: 20_000, ..StateConfig::default() });
        book(&mut replica, &[Step { text: text("", memo), ..pay(1, 64) }]);
        replica.apply(EntryPayload::Blank);
        replica.store().reader.flushed_index()
    };
    assert_eq!(flushed_index(""), 0);
    assert_eq!(flushed_index(&"m".repeat(255)), 2);
}

#[test]
fn a_flushed_state_ignores_the_refusals_and_refunded_sums_of_later_flushes() {
    let mut replica = replica_with(StateConfig::default());
    book(&mut replica, &[pay(1, 2), refund_of(1, 1, 1)]);
    send(&mut replica, &[capture(2)]);
    flush(&mut replica);
    replica.store = None;
    let dir = replica.dir.path().join("group-0").join("state-0");
    let first = FlushedState::open(replica.engines.open(&dir).unwrap(), None).unwrap();
    let refused_digest = first.refused_digest().unwrap();

    replica.crash_and_replay();
    book(&mut replica, &[refund_of(1, 2, 2)]);
    send(&mut replica, &[Step { attempt: 2, ..capture(2) }]);
    flush(&mut replica);
    replica.store = None;
    let second = FlushedState::open(replica.engines.open(&dir).unwrap(), None).unwrap();
    let first = FlushedState { engine: second.engine.clone(), ..first };

    let paid = LegRange { first: EventNumber(0), count: 2 };
    assert_eq!(first.refunded_sums(paid).unwrap(), [Amount(1), Amount(0)]);
    assert_eq!(second.refunded_sums(paid).unwrap(), [Amount(2), Amount(1)]);
    assert_eq!(first.refused_digest().unwrap(), refused_digest);
    assert_ne!(second.refused_digest().unwrap(), refused_digest);
}

#[test]
fn a_skipped_step_never_runs_and_a_booked_one_stands() {
    let mut replica = replica_with(StateConfig::default());
    book(&mut replica, &[pay(1, 2)]);
    flush(&mut replica);
    replica.apply_body(skipped(&steps_body(SECOND, &[pay(1, 2), pay(2, 2)])).unwrap());
    flush(&mut replica);
    let statuses = send(&mut replica, &[pay(1, 2), pay(2, 2), Step { attempt: 2, ..pay(2, 2) }]);
    assert_eq!(statuses, [StepStatus::Exists, StepStatus::Skipped, StepStatus::Created]);
}

#[test]
fn the_refusal_of_a_group_outlives_flushes_and_skips() {
    let mut replica = replica_with(StateConfig::default());
    let refused = [Step { linked: true, ..pay(1, 2) }, capture(2)];
    let never_run = [Step { linked: true, ..pay(1, 2) }, pay(3, 2)];
    assert_eq!(send(&mut replica, &refused), [StepStatus::TransactionNotFound; 2]);
    book(&mut replica, &[hold(2, 1)]);
    flush(&mut replica);
    replica.apply_body(skipped(&steps_body(SECOND, &refused)).unwrap());
    replica.apply_body(skipped(&steps_body(SECOND, &never_run)).unwrap());
    flush(&mut replica);

    assert_eq!(send(&mut replica, &refused), [StepStatus::TransactionNotFound; 2]);
    assert_eq!(send(&mut replica, &never_run), [StepStatus::Skipped; 2]);
    book(&mut replica, &refused.map(|step| Step { attempt: 2, ..step }));
}

/// Reads all pages of a transaction.
fn pages_of(replica: &mut Replica, id: usize) -> Vec<Transaction> {
    let mut pages = Vec::new();
    let mut cursor = None;
    loop {
        let read = now(replica.store().reader.get_transaction(1, name(id), cursor)).unwrap();
        let TransactionLookup::Found(page) = read.value else { panic!("transaction {id} isn't found") };
        cursor = page.next;
        pages.push(page);
        if cursor.is_none() {
            return pages;
        }
    }
}

#[test]
fn a_transaction_is_read_in_pages_of_whole_steps_from_disk_and_memory() {
    for (legs_count, refunds_count, steps_per_page) in [(60, 20, vec![17, 4]), (1, 2_100, vec![1_024, 1_024, 53])] {
        let mut replica = replica_with(StateConfig::default());
        let refunds: Vec<Step> = (0..refunds_count).map(|refund_id| refund_of(1, refund_id, legs_count)).collect();
        book(&mut replica, &[pay(1, legs_count)]);
        book(&mut replica, &refunds[..refunds_count / 2]);
        flush(&mut replica);
        book(&mut replica, &refunds[refunds_count / 2..]);

        let pages = pages_of(&mut replica, 1);
        assert_eq!(pages.iter().map(|page| page.steps.len()).collect::<Vec<_>>(), steps_per_page);
        let listed = pages.iter().flat_map(|page| &page.steps).skip(1).map(|step| step.refund_id.clone());
        assert!(listed.eq(refunds.iter().map(Step::refund_id)));
        assert!(pages.iter().all(|page| page.items[0].refunded == Amount(refunds_count as u128)));
    }
}

/// Reads all change events in pages of at most `limit`, and returns `continues` of each event of each page.
fn continues_by_page(replica: &mut Replica, limit: u32) -> Vec<Vec<bool>> {
    let mut pages = Vec::new();
    let mut cursor = Cursor::START;
    loop {
        let filter = ChangeEventsFilter { limit, ..ChangeEventsFilter::after(cursor) };
        let page = now(replica.store().reader.change_events(filter, |_| true)).unwrap().value.unwrap();
        pages.push(page.events.iter().map(|event| event.continues).collect());
        cursor = page.cursor;
        if !page.has_more {
            return pages;
        }
    }
}

#[test]
fn a_page_of_change_events_cuts_neither_a_step_nor_the_expiry_of_a_hold() {
    let mut replica = replica_with(StateConfig::default());
    book(&mut replica, &[hold(1, 3), hold(2, 3)]);
    flush(&mut replica);
    replica.apply_body(expiry_body(3 * SECOND));
    for limit in [1, 5] {
        assert_eq!(continues_by_page(&mut replica, limit), [[true, true, false]; 4]);
    }
}

#[test]
fn the_names_of_legs_count_as_the_text_of_a_page() {
    let mut replica = replica_with(StateConfig { page_text_bytes_max: 6, ..StateConfig::default() });
    book(&mut replica, &[pay(1, 2), pay(2, 2)]);
    assert_eq!(continues_by_page(&mut replica, 100), [[true, false]; 2]);
}

#[test]
fn an_expiry_entry_exceeds_its_limit_to_complete_a_flushed_hold() {
    let mut replica = replica_with(StateConfig::default());
    let holds: Vec<Step> = (0..129).map(|id| hold(id, 64)).collect();
    book(&mut replica, &holds);
    flush(&mut replica);
    replica.apply_body(expiry_body(3 * SECOND));
    assert_eq!(replica.store().reader.head().pendings_open, 64);
}
