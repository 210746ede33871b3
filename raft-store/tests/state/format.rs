//! Tests that a stored state fixture, written in format version 11, can still be opened, to catch unintended format
//! changes.
//!
//! To create the fixture for a new format, run
//! `UPDATE_FIXTURES=1 cargo test -p jangbu-raft-store --test state a_fixture`, and then update `DIGEST` below.

use std::path::{Path, PathBuf};

use jangbu_ledger::{AccountId, Amount, TransferId};

use crate::{
    authors::{accounts_body_by, transfers_body_by},
    harness::*,
};

/// The digest of the fixture's state.
const DIGEST: &str = "a30722206968f3411efbfab41245398b";

fn fixture() -> PathBuf {
    PathBuf::from("tests/fixtures/format-11")
}

fn write_fixture() {
    let mut replica = Replica::new(Kind::Rocks, tiny());
    replica.store().directory.join([7; 16]).unwrap();
    replica.apply(membership(&[1, 2, 3]));
    let accounts: Vec<_> = (1..=5).map(account).collect();
    replica.apply_body(accounts_body_by("token:setup", &accounts));
    for entry in 0..12u128 {
        let transfers: Vec<_> =
            (0..20).map(|n| transfer(1 + entry * 20 + n, 1 + n % 5, 1 + (n + 1) % 5, entry)).collect();
        replica.apply_body(transfers_body_by("token:shop", &transfers));
    }
    drop(replica.snapshot());
    replica.store = None;
    std::fs::remove_dir_all(fixture()).ok();
    copy(replica.dir.path(), &fixture());
}

/// Copies a directory without RocksDB's messages and the log's spare files.
fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        let path = entry.path();
        let to = to.join(&name);
        if path.is_dir() {
            copy(&path, &to);
        } else if !["LOG", "LOCK", "lock", "OPTIONS", "spare"].iter().any(|start| name.starts_with(start)) {
            std::fs::copy(&path, &to).unwrap();
        }
    }
}

#[test]
fn a_fixture_of_this_format_opens_and_holds_what_was_put_into_it() {
    if std::env::var_os("UPDATE_FIXTURES").is_some() {
        write_fixture();
    }
    let mut replica = Replica::new(Kind::Rocks, tiny());
    replica.store = None;
    replica.dir = tempfile::tempdir().unwrap();
    copy(&fixture(), replica.dir.path());
    replica.store = Some(replica.try_open().unwrap());

    let store = replica.store();
    assert_eq!(store.directory.identity().cluster_id, Some([7; 16]));
    assert_eq!(store.reader.highest_node_id(), 3);
    assert_eq!(store.reader.backed_up_at(), 0);
    let report = now(store.reader.verify(None)).unwrap().unwrap();
    assert_eq!(report.at.log_index, 14);
    assert_eq!((report.accounts_count, report.events_count), (5, 240));
    assert_eq!(report.digest_recount, report.at.digest);
    let digest: String = report.at.digest.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(digest, DIGEST);
    // Each account was debited and credited four times an entry, by 0 to 11.
    for account in now(store.reader.lookup_accounts((1..=5).map(AccountId).collect())).unwrap().value {
        assert_eq!((account.debits_posted, account.credits_posted), (Amount(264), Amount(264)));
    }
    let transfers =
        now(store.reader.lookup_transfers(vec![TransferId(1), TransferId(240), TransferId(241)])).unwrap().value;
    assert_eq!(transfers.iter().map(|transfer| transfer.amount.0).collect::<Vec<_>>(), [0, 11]);
    let snapshot = now(openraft::storage::RaftStateMachine::get_current_snapshot(&mut store.state)).unwrap().unwrap();
    assert_eq!(snapshot.meta.last_log_id.unwrap().index, 14);
}
