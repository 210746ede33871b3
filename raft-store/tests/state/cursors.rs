//! Queries that examine more events than one call may: their cursors lead to every match once, and then to the end.

use std::ops::Range;

use jangbu_ledger::{Account, AccountFlags, EVENTS_MAX, QueryFilter, QueryFilterFlags, Transfer, TransferFlags};
use jangbu_raft_store::{StateConfig, reader::EXAMINED_MAX};

use crate::harness::*;

const SECOND: u64 = 1_000_000_000;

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

/// The ids of the wanted transfers in a range of time (0: open), which must be the same in both directions.
fn list(replica: &mut Replica, since: u64, until: u64) -> Vec<u128> {
    let [forward, mut backward] = [QueryFilterFlags::NONE, QueryFilterFlags::REVERSED].map(|flags| {
        let (timestamp_min, timestamp_max) = (since, until);
        let mut filter =
            QueryFilter { code: WANTED, timestamp_min, timestamp_max, limit: 100, flags, ..Default::default() };
        let mut ids = Vec::new();
        loop {
            let page = now(replica.store().reader.query_transfers(filter)).unwrap().value;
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
        replica.apply_body(pulse_body(10 * SECOND));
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
fn a_list_of_imported_transfers_continues_at_their_own_timestamps() {
    let imported = |id| Account { flags: AccountFlags::IMPORTED, timestamp: id as u64, ..account(id) };
    let replica = &mut replica(&[imported(1), imported(2)]);
    let (first, last) = (10, 10 + MANY);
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
