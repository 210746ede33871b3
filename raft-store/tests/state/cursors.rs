//! Tests queries that need to examine more events than a single call is allowed to. A client that follows the returned
//! cursors must get every match exactly once, and must eventually reach the end. Also tests that a long in-memory
//! search doesn't prevent the replica from applying entries.

use std::{ops::Range, pin::pin};

use futures_util::FutureExt as _;
use jangbu_ledger::{
    Account, AccountFilter, AccountFilterFlags, AccountFlags, AccountId, ChangeEventsFilter, Cursor, EVENTS_MAX,
    QueryFilter, QueryFilterFlags, Transfer, TransferFlags, TransferId,
};
use jangbu_raft_store::{StateConfig, reader::EXAMINED_MAX};

use crate::harness::*;

/// More events than one call examines.
const MANY: u128 = EXAMINED_MAX as u128 + 5_000;

/// Of the transfers that the queries look for.
const WANTED: u16 = 7;

fn wanted(id: u128) -> Transfer {
    Transfer { code: WANTED, ..transfer(id, 1, 2, 1) }
}

/// A replica that flushes only for a snapshot.
fn replica(accounts: &[Account]) -> Replica {
    let mut replica = Replica::new(Kind::Memory, StateConfig { flush_events: 1 << 20, ..StateConfig::default() });
    replica.apply_body(accounts_body(SECOND, accounts));
    replica
}

fn create(replica: &mut Replica, time: u64, ids: Range<u128>, transfer: impl Fn(u128) -> Transfer) {
    for transfers in ids.map(transfer).collect::<Vec<_>>().chunks(EVENTS_MAX) {
        replica.apply_body(transfers_body(time, transfers));
    }
}

fn list(replica: &mut Replica, since: u64, until: u64) -> Vec<u128> {
    search(replica, "", since, until)
}

/// The ids of the wanted transfers in a range of time (0: open), which must be the same in both directions.
fn search(replica: &mut Replica, reference: &str, since: u64, until: u64) -> Vec<u128> {
    let [forward, mut backward] = [QueryFilterFlags::NONE, QueryFilterFlags::REVERSED].map(|flags| {
        let mut filter = QueryFilter {
            code: WANTED,
            timestamp_min: since,
            timestamp_max: until,
            limit: 100,
            flags,
            ..Default::default()
        };
        filter.reference = reference.into();
        let mut ids = Vec::new();
        loop {
            let page = now(replica.store().reader.query_transfers(filter.clone())).unwrap().value;
            ids.extend(page.items.iter().map(|transfer| transfer.id.0));
            if page.scanned_to == 0 {
                return ids;
            }
            let range = filter.timestamp_min..=if filter.timestamp_max == 0 { u64::MAX } else { filter.timestamp_max };
            assert!(range.contains(&page.scanned_to), "the cursor {} is outside {filter:?}", page.scanned_to);
            match filter.is_reversed() {
                false => filter.timestamp_min = page.scanned_to + 1,
                true => filter.timestamp_max = page.scanned_to - 1,
            }
        }
    });
    backward.reverse();
    assert_eq!(forward, backward);
    forward
}

#[test]
fn a_list_continues_over_any_number_of_expiries() {
    let replica = &mut replica(&[account(1), account(2)]);
    let hold = |id| Transfer { flags: TransferFlags::PENDING, timeout: 1, ..transfer(id, 1, 2, 1) };
    create(replica, 2 * SECOND, 1..2, wanted);
    create(replica, 3 * SECOND, 10..10 + MANY, hold);
    while replica.store().reader.next_expiry().is_some() {
        replica.apply_body(expiry_body(10 * SECOND));
    }
    create(replica, 20 * SECOND, 2..3, wanted);
    for place in ["in memory", "on disk"] {
        assert_eq!(list(replica, 0, 0), [1, 2], "{place}");
        assert_eq!(list(replica, 5 * SECOND, 0), [2], "{place}");
        assert_eq!(list(replica, 0, 15 * SECOND), [1], "{place}");
        assert!(list(replica, 5 * SECOND, 15 * SECOND).is_empty(), "{place}");
        replica.snapshot();
    }
}

#[test]
fn a_statement_of_posted_money_continues_over_any_number_of_holds() {
    let replica = &mut replica(&[account(1), account(2)]);
    let last = 100_000 + MANY;
    create(replica, 2 * SECOND, 100_000..last + 1, |id| {
        let flags = if id == 100_000 || id == last { TransferFlags::NONE } else { TransferFlags::PENDING };
        Transfer { flags, ..transfer(id, 1, 2, 1) }
    });
    // Takes the holds out of memory, because only a scan of the disk stops early.
    create_and_flush(replica);

    // Each line has the transfer's id, and the posted debits after it.
    let oldest_first = [(100_000, 1), (last, 2), (50_000, 3), (50_001, 4), (50_002, 5)];
    for order in [AccountFilterFlags::NONE, AccountFilterFlags::REVERSED] {
        let flags = AccountFilterFlags::DEBITS.with(AccountFilterFlags::POSTED_ONLY).with(order);
        let mut filter = AccountFilter { account_id: AccountId(1), limit: 1_000, flags, ..Default::default() };
        let first = now(replica.store().reader.get_account_statement(filter)).unwrap().value;
        assert_ne!(first.scanned_to, 0, "one call doesn't examine all holds");

        match filter.is_reversed() {
            false => filter.timestamp_min = first.scanned_to + 1,
            true => filter.timestamp_max = first.scanned_to - 1,
        }
        let second = now(replica.store().reader.get_account_statement(filter)).unwrap().value;
        assert_eq!(second.scanned_to, 0);

        let lines = first.items.iter().chain(&second.items);
        let mut lines: Vec<_> = lines.map(|(transfer, after)| (transfer.id.0, after.debits_posted.0)).collect();
        if filter.is_reversed() {
            lines.reverse();
        }
        assert_eq!(lines, oldest_first);
    }
}

#[test]
fn a_search_continues_over_any_number_of_transfers_with_its_reference() {
    let replica = &mut replica(&[account(1), account(2)]);
    let last = 10 + MANY;
    let shared = text("shared", "");
    create(replica, 2 * SECOND, 10..last + 1, |id| {
        let transfer = if id == 10 || id == last { wanted(id) } else { transfer(id, 1, 2, 1) };
        Transfer { text: shared.clone(), ..transfer }
    });
    for place in ["in memory", "on disk"] {
        assert_eq!(search(replica, "shared", 0, 0), [10, last], "{place}");
        replica.snapshot();
    }
}

#[test]
fn a_list_of_imported_transfers_continues_at_their_own_timestamps() {
    let imported = |id| Account { flags: AccountFlags::IMPORTED, timestamp: id as u64, ..account(id) };
    let replica = &mut replica(&[imported(1), imported(2)]);
    let first = 10;
    let last = 10 + MANY;
    create(replica, 2 * SECOND, first..last + 1, |id| {
        let transfer = if id == first || id == last { wanted(id) } else { transfer(id, 1, 2, 1) };
        Transfer { flags: TransferFlags::IMPORTED, timestamp: id as u64, ..transfer }
    });
    for place in ["in memory", "on disk"] {
        assert_eq!(list(replica, 0, 0), [first, last], "{place}");
        assert_eq!(list(replica, last as u64, 0), [last], "{place}");
        assert_eq!(list(replica, 0, first as u64), [first], "{place}");
        replica.snapshot();
    }
}

#[test]
fn a_history_includes_imported_transfers_that_are_dated_after_their_events() {
    let replica = &mut replica(&[account(1), account(2)]);
    let time = 2 * SECOND;
    let flags = TransferFlags::IMPORTED;
    // The first three get the log times `time` to `time + 2`. The others are refused: they don't precede the request.
    create(replica, time, 1..11, |id| Transfer { flags, timestamp: time + 5 + id as u64, ..wanted(id) });
    for place in ["in memory", "on disk"] {
        let flags = AccountFilterFlags::DEBITS;
        let timestamp_min = time + 7;
        let filter = AccountFilter { account_id: AccountId(1), timestamp_min, limit: 10, flags, ..Default::default() };
        let page = now(replica.store().reader.get_account_transfers(filter)).unwrap().value;
        assert_eq!(Vec::from_iter(page.items.iter().map(|transfer| transfer.id.0)), [2, 3], "{place}");
        assert_eq!(list(replica, timestamp_min, 0), [2, 3], "{place}");
        replica.snapshot();
    }
}

/// Runs a query, and `meanwhile` when it first yields.
pub(crate) fn interrupted<T>(query: impl Future<Output = T>, meanwhile: impl FnOnce()) -> T {
    let mut query = pin!(query);
    assert!(query.as_mut().now_or_never().is_none(), "it yields");
    meanwhile();
    now(query)
}

#[test]
fn a_query_of_many_accounts_yields_and_includes_those_created_meanwhile() {
    let wanted = |id| Account { code: WANTED, ..account(id) };
    for (flags, expected) in [(QueryFilterFlags::NONE, [1, 50_000]), (QueryFilterFlags::REVERSED, [50_000, 1])] {
        let replica = &mut replica(&[wanted(1)]);
        for accounts in (2..20_000).map(account).collect::<Vec<_>>().chunks(EVENTS_MAX) {
            replica.apply_body(accounts_body(2 * SECOND, accounts));
        }
        let reader = replica.store().reader.clone();
        let query = reader.query_accounts(QueryFilter { code: WANTED, limit: 10, flags, ..Default::default() });
        let read = interrupted(query, || {
            replica.apply_body(accounts_body(3 * SECOND, &[wanted(50_000)]));
        });
        assert_eq!(read.unwrap().value.iter().map(|account| account.id.0).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn a_query_of_accounts_examines_only_its_time_range() {
    let replica = &mut replica(&[account(1)]);
    for accounts in (2..40_000).map(account).collect::<Vec<_>>().chunks(EVENTS_MAX) {
        replica.apply_body(accounts_body(2 * SECOND, accounts));
    }
    let reader = replica.store().reader.clone();
    let middle = now(reader.lookup_accounts(vec![AccountId(20_000)])).unwrap().value[0].timestamp;
    for (flags, expected) in
        [(QueryFilterFlags::NONE, [20_000, 20_001]), (QueryFilterFlags::REVERSED, [20_001, 20_000])]
    {
        let filter =
            QueryFilter { timestamp_min: middle, timestamp_max: middle + 1, limit: 10, flags, ..Default::default() };
        let read = reader.query_accounts(filter).now_or_never().expect("it ends within one chunk");
        assert_eq!(read.unwrap().value.iter().map(|account| account.id.0).collect::<Vec<_>>(), expected);
    }
}

/// Creates a wanted transfer, and takes all earlier ones out of memory.
fn create_and_flush(replica: &mut Replica) {
    for id in 50_000..50_003 {
        create(replica, 9 * SECOND, id..id + 1, wanted);
        replica.snapshot();
    }
}

#[test]
fn a_query_of_a_busy_account_yields_and_finds_what_was_flushed_meanwhile() {
    let debits = AccountFilterFlags::DEBITS;
    for (flags, expected) in [(debits, [1, 9_999]), (debits.with(AccountFilterFlags::REVERSED), [9_999, 1])] {
        let replica = &mut replica(&[account(1), account(2)]);
        create(replica, 2 * SECOND, 1..10_000, |id| match id {
            1 | 9_999 => wanted(id),
            _ => transfer(id, 1, 2, 1),
        });
        let reader = replica.store().reader.clone();
        let filter = AccountFilter { account_id: AccountId(1), code: WANTED, limit: 10, flags, ..Default::default() };
        let page = interrupted(reader.get_account_transfers(filter), || create_and_flush(replica)).unwrap().value;
        assert_eq!(page.items.iter().map(|transfer| transfer.id.0).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn all_pages_of_a_batch_are_from_the_state_in_which_it_began() {
    let replica = &mut replica(&[account(1), account(2)]);
    create(replica, 2 * SECOND, 1..10_000, wanted);
    let reader = replica.store().reader.clone();
    // The first query is long enough to yield.
    let filters = [EVENTS_MAX as u32, 10].map(|limit| AccountFilter::newest(AccountId(1), limit));
    let alone = filters.map(|filter| now(reader.get_account_transfers(filter)).unwrap());

    let batch = reader.batch_get_account_transfers(filters.to_vec(), 1, |_| true);
    let read = interrupted(batch, || create_and_flush(replica)).unwrap();
    assert_eq!(read.at, alone[0].at);
    assert_eq!(read.value, alone.map(|single| single.value));
}

#[test]
fn a_scan_of_recent_transfers_yields_and_finds_what_was_flushed_meanwhile() {
    for (flags, expected) in [(QueryFilterFlags::NONE, [1, 9_999]), (QueryFilterFlags::REVERSED, [9_999, 1])] {
        let replica = &mut replica(&[account(1), account(2)]);
        create(replica, 2 * SECOND, 1..10_000, |id| match id {
            1 | 9_999 => wanted(id),
            _ => transfer(id, 1, 2, 1),
        });
        let reader = replica.store().reader.clone();
        let filter = QueryFilter { code: WANTED, limit: 10, flags, ..Default::default() };
        let page = interrupted(reader.query_transfers(filter), || create_and_flush(replica)).unwrap().value;
        assert_eq!(page.items.iter().map(|transfer| transfer.id.0).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn the_search_for_a_post_yields_and_finds_it_if_it_was_flushed_meanwhile() {
    let replica = &mut replica(&[account(1), account(2)]);
    let pending_id = TransferId(1);
    let flags = TransferFlags::POST_PENDING_TRANSFER;
    create(replica, 2 * SECOND, 1..5_000, |id| match id {
        1 => Transfer { flags: TransferFlags::PENDING, ..transfer(id, 1, 2, 1) },
        2 => Transfer { pending_id, flags, ..transfer(id, 1, 2, 1) },
        _ => transfer(id, 1, 2, 1),
    });
    let reader = replica.store().reader.clone();
    let details =
        interrupted(reader.transfer_details(pending_id, |_| true), || create_and_flush(replica)).unwrap().value;
    assert_eq!(details.unwrap().outcome.unwrap().by.unwrap().id, TransferId(2));
}

#[test]
fn a_page_of_change_events_with_much_text_ends_early_at_a_cursor() {
    let long = text(&"r".repeat(64), &"m".repeat(255));
    let replica = &mut replica(&[1, 2].map(|id| Account { text: long.clone(), ..account(id) }));
    create(replica, 2 * SECOND, 10..2_010, |id| Transfer { text: long.clone(), ..transfer(id, 1, 2, 1) });
    let reader = replica.store().reader.clone();
    let page = |cursor| now(reader.change_events(ChangeEventsFilter::after(cursor), |_| true)).unwrap().value.unwrap();
    let first = page(Cursor::START);
    let second = page(first.cursor);
    assert_eq!((first.events.len(), first.has_more, second.events.len(), second.has_more), (1_096, true, 904, false));
}

/// Returns the length of each page of all change events, and whether its last chain continues.
fn pages(replica: &mut Replica, limit: u32) -> Vec<(usize, bool)> {
    let reader = replica.store().reader.clone();
    let mut cursor = Cursor::START;
    let mut pages = Vec::new();
    loop {
        let filter = ChangeEventsFilter { limit, ..ChangeEventsFilter::after(cursor) };
        let page = now(reader.change_events(filter, |_| true)).unwrap().value.unwrap();
        pages.push((page.events.len(), page.events.last().unwrap().continues));
        if !page.has_more {
            return pages;
        }
        cursor = page.cursor;
    }
}

fn linked_if(is_linked: bool, id: u128) -> Transfer {
    let flags = if is_linked { TransferFlags::LINKED } else { TransferFlags::NONE };
    Transfer { flags, ..transfer(id, 1, 2, 1) }
}

#[test]
fn a_page_of_change_events_ends_between_chains_and_exceeds_its_limit_only_for_the_first() {
    let replica = &mut replica(&[1, 2].map(account));
    create(replica, 2 * SECOND, 1..1_201, |id| linked_if(id % 3 != 0, id));
    assert_eq!(pages(replica, 500), [(498, false), (498, false), (204, false)]);
    assert_eq!(pages(replica, 1), [(3, false); 400]);
}

#[test]
fn only_a_chain_with_more_text_than_a_page_holds_is_cut() {
    let long = text(&"r".repeat(64), &"m".repeat(255));
    let replica = &mut replica(&[1, 2].map(account));
    create(replica, 2 * SECOND, 9_000..9_001, wanted);
    create(replica, 3 * SECOND, 1..8_190, |id| Transfer { text: long.clone(), ..linked_if(id < 8_189, id) });
    assert_eq!(pages(replica, 8_189), [(1, false), (3_288, true), (3_288, true), (1_613, false)]);
}
