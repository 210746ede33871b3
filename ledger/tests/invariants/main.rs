//! Property tests of the ledger's invariants: runs random requests, and compares the results with a reference model
//! (`model.rs`).
//!
//! Ids, accounts, amounts and times are drawn from small ranges, so that edge cases are frequent: retries with one
//! field changed, chains that fail late, limits, balancing, closing, frozen accounts, refunds, references and memos,
//! imports, expiry at the exact nanosecond, and amounts near 2^128. Between requests, the test acts as the storage
//! layer: it flushes and drops write buffers, loads records on demand, and restarts from the flushed state.
//!
//! Invariants
//! * The ledger and the model agree on the status and timestamp of every result, on every account, and on every change
//!   event and its balances.
//! * After each event, debits equal credits and no account exceeds its limit.
//! * The refunds of a transfer never exceed its amount, and a frozen account's debits never increase.
//! * Results don't depend on which records are in memory, or on whether there was a restart.
//! * The incrementally maintained digest (state checksum) equals a digest recomputed from scratch.

mod generators;
mod model;
mod world;

use std::collections::BTreeMap;

use generators::{scenario, wild_record};
use jangbu_ledger::{Account, CreateAccountStatus, CreateTransferStatus, Transfer};
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::{FileFailurePersistence, TestRunner};
use world::{Request, World};

const SECOND: u64 = 1_000_000_000;

proptest! {
    #![proptest_config(ProptestConfig {
        failure_persistence: Some(Box::new(FileFailurePersistence::WithSource("regressions"))),
        ..ProptestConfig::default()
    })]

    #[test]
    fn the_books_do_what_the_model_does((start, steps) in scenario()) {
        World::run(start, &steps);
    }

    #[test]
    fn no_bytes_make_the_books_panic_or_stray_from_the_model(
        requests in prop::collection::vec((any::<bool>(), prop::collection::vec(wild_record(), 1..6)), 1..20)
    ) {
        let mut world = World::new(SECOND);
        world.open_accounts();
        for (accounts, records) in requests {
            let time = world.last_timestamp() + records.len() as u64;
            if accounts {
                world.request(Request::Accounts(time, records.iter().map(Account::decode).collect()));
            } else {
                world.request(Request::Transfers(time, records.iter().map(Transfer::decode).collect()));
            }
        }
    }

    #[test]
    fn no_byte_of_a_record_is_lost_or_made_up(bytes in prop::array::uniform32(any::<[u8; 4]>())) {
        let bytes: [u8; 128] = bytes.concat().try_into().expect("4 x 32 bytes are 128");
        let mut again = [0; 128];
        Account::decode(&bytes).encode(&mut again);
        prop_assert_eq!(bytes, again);
        again.fill(0);
        Transfer::decode(&bytes).encode(&mut again);
        prop_assert_eq!(bytes, again);
    }
}

/// A property test proves nothing about cases that it never generates.
#[test]
fn the_random_requests_meet_every_status() {
    let mut runner = TestRunner::deterministic();
    let mut met = BTreeMap::new();
    for _ in 0..1_000 {
        let (start, steps) = scenario().new_tree(&mut runner).expect("a scenario can be made").current();
        for (status, count) in World::run(start, &steps).met {
            *met.entry(status).or_insert(0) += count;
        }
    }
    let accounts = CreateAccountStatus::ALL.iter().map(|status| (true, status.name()));
    let transfers = CreateTransferStatus::ALL.iter().map(|status| (false, status.name()));
    let missed: Vec<_> = accounts.chain(transfers).filter(|status| !met.contains_key(status)).collect();
    assert!(missed.is_empty(), "never met: {missed:?}; met: {met:#?}");
}
