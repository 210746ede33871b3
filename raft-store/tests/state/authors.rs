//! Tests that the caller (*author*) of each request is recorded, and survives flushes, restarts and snapshots.

use bytes::Bytes;
use jangbu_ledger::{Account, AccountId, Author, Authors, ChangeEventsFilter, Cursor, Transfer, TransferFlags};
use jangbu_proto::batch::{BatchBuilder, Operation, Packed, skipped};

use crate::{harness::*, snapshots::transfer_and_install};

pub(crate) fn accounts_body_by(name: &str, accounts: &[Account]) -> Bytes {
    let mut batch = BatchBuilder::new();
    batch.push_by(&Author::new(name).unwrap(), Operation::CreateAccounts, &Packed::of_accounts(accounts));
    batch.finish(SECOND)
}

pub(crate) fn transfers_body_by(name: &str, transfers: &[Transfer]) -> Bytes {
    let mut batch = BatchBuilder::new();
    push_transfers(&mut batch, name, transfers);
    batch.finish(2 * SECOND)
}

fn push_transfers(batch: &mut BatchBuilder, name: &str, transfers: &[Transfer]) {
    batch.push_by(&Author::new(name).unwrap(), Operation::CreateTransfers, &Packed::of_transfers(transfers));
}

fn payment(id: u128) -> Transfer {
    transfer(id, 1, 2, 1)
}

/// Returns a replica in which `setup` has created two accounts.
fn with_accounts(kind: Kind) -> Replica {
    let mut replica = Replica::new(kind, tiny());
    replica.apply(membership(&[1, 2, 3]));
    replica.apply_body(accounts_body_by("setup", &[account(1), account(2)]));
    replica
}

/// Checks the authors of all events and of an account, and recomputes the digest.
fn assert_authors(replica: &mut Replica, expected: &[&str]) {
    let reader = replica.store().reader.clone();
    let page = now(reader.change_events(ChangeEventsFilter::after(Cursor::START), |_| true)).unwrap().value.unwrap();
    let authors: Vec<&str> = page.events.iter().map(|event| event.author.as_str()).collect();
    assert_eq!(authors, expected);
    assert_eq!(page.events[0].debit_account.reserved, 0);

    let accounts = now(reader.lookup_accounts(vec![AccountId(1)])).unwrap().value;
    assert_eq!(accounts[0].author.as_str(), "setup");
    assert_eq!(accounts[0].reserved, 0);

    let report = now(reader.verify(None)).unwrap().unwrap();
    assert_eq!(report.digest_recount, report.at.digest);
}

#[test]
fn each_request_of_an_entry_has_its_own_author_and_an_expiry_has_none() {
    let mut replica = with_accounts(Kind::Memory);
    let hold = Transfer { flags: TransferFlags::PENDING, timeout: 1, ..payment(3) };
    let mut batch = BatchBuilder::new();
    push_transfers(&mut batch, "ann", &[payment(1)]);
    push_transfers(&mut batch, "bob", &[payment(2)]);
    push_transfers(&mut batch, "ann", &[hold]);
    replica.apply_body(batch.finish(2 * SECOND));
    replica.apply_body(expiry_body(9 * SECOND));
    assert_authors(&mut replica, &["ann", "bob", "ann", ""]);
}

#[test]
fn a_request_that_creates_nothing_adds_no_author() {
    let mut replica = with_accounts(Kind::Memory);
    replica.apply_body(transfers_body_by("ann", &[payment(1)]));
    replica.apply_body(transfers_body_by("retried", &[payment(1)]));
    replica.apply_body(accounts_body_by("retried", &[account(1)]));
    let failing_chain = [Transfer { flags: TransferFlags::LINKED, ..payment(2) }, transfer(3, 1, 99, 1)];
    replica.apply_body(transfers_body_by("refused", &failing_chain));
    replica.apply_body(skipped(&transfers_body_by("skipped", &[payment(4)])).unwrap());
    assert_eq!(replica.store().reader.read_authors(Authors::count), 2);

    replica.apply_body(transfers_body_by("bob", &[payment(5)]));
    assert_authors(&mut replica, &["ann", "bob"]);
}

#[test]
fn authors_outlast_flushes_restarts_and_snapshots() {
    for kind in KINDS {
        let mut leader = with_accounts(kind);
        leader.apply_body(transfers_body_by("oidc:corp:ann", &[payment(1)]));
        drop(leader.snapshot());
        leader.apply_body(transfers_body_by("bob", &[payment(2)]));
        leader.crash_and_replay();

        let mut follower = Replica::new(kind, tiny());
        transfer_and_install(&leader.snapshot(), follower.store()).unwrap();
        follower.log = leader.log.clone();
        for replica in [&mut leader, &mut follower] {
            replica.apply_body(transfers_body_by("eve", &[payment(3)]));
            replica.apply_body(transfers_body_by("bob", &[payment(4)]));
            assert_authors(replica, &["oidc:corp:ann", "bob", "eve", "bob"]);
            assert_eq!(replica.store().reader.read_authors(|authors| authors.subjects_count("corp")), 1);
        }
        assert_eq!(leader.digest(), follower.digest());
    }
}

#[test]
fn replicas_that_differ_only_in_a_name_have_different_digests() {
    let digests = ["ann", "bob"].map(|name| {
        let mut replica = with_accounts(Kind::Memory);
        replica.apply_body(transfers_body_by(name, &[payment(1)]));
        replica.digest()
    });
    assert_ne!(digests[0], digests[1]);
}
