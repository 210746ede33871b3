//! Tests that flushing the state to disk and reloading it reproduces the in-memory state, for every kind of entry.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use jangbu_ledger::{Account, AccountFlags, AccountId, ChangeEventsFilter, Cursor, Transfer, TransferFlags};
use jangbu_proto::{
    batch::{admin, skipped},
    cluster::v1::{AdminCommand, CreateToken, DeclareLedger, Quota, Resource, RevokeToken, Role, Token, admin_command},
    entry::NodeInfo,
    jangbu::v1::{Declaration, TransferKind},
};
use jangbu_raft_store::{
    Command, Entry, StateConfig,
    control::{VERSION_MAX, VERSION_MIN, VERSION_WITH_NAMES, VERSION_WITH_REVISED_IMPORTS, backup_note},
    log_id,
};
use openraft::{EntryPayload, Membership, storage::RaftStateMachine};
use prost::Message as _;

use crate::{
    authors::{accounts_body_by, transfers_body_by},
    harness::*,
    snapshots::raise_version,
    transactions::{capture, hold, pay, steps_body},
};

#[test]
fn a_replica_that_restarts_after_every_entry_equals_one_that_never_restarts() {
    for kind in KINDS {
        for initial_version in VERSION_MIN..=VERSION_MAX {
            let mut running = Replica::new(kind, StateConfig::default());
            let mut restarting = Replica::new(kind, StateConfig::default());

            for (index, payload) in (0..).zip(log_with_every_kind_of_entry(initial_version)) {
                let context = format!("{kind:?}, initial version {initial_version}, entry {index}");
                let entry = Entry { log_id: log_id(1, 1, index), payload };
                let replies = apply(running.store(), entry.clone()).unwrap();
                assert_eq!(apply(restarting.store(), entry).unwrap(), replies, "{context}");

                restarting.snapshot();
                restarting.store = None;
                restarting.store = Some(restarting.try_open().unwrap());
                assert_same_state(&mut restarting, &mut running, &context);
            }
            assert!(restarting.store().reader.charts().named("eur").is_some());
        }
    }
}

#[test]
fn each_entry_gets_the_rules_of_its_cluster_version_also_in_a_replay() {
    let unnamed = |name| account(AccountId::named(1, name).0);
    let named = Account { text: text("named", ""), ..unnamed("named") };
    let mut replica = Replica::new(Kind::Memory, StateConfig::default());
    replica.apply(membership(&[1]));
    replica.apply_body(raise_version(VERSION_WITH_NAMES - 1));
    replica.apply_body(accounts_body(SECOND, &[unnamed("before")]));
    replica.apply_body(raise_version(VERSION_WITH_NAMES));
    replica.apply_body(accounts_body(SECOND, &[unnamed("after"), named]));
    replica.crash_and_replay();

    let reader = &replica.store().reader;
    assert_eq!(reader.accounts_count(), 2);
    let listed = now(reader.unnamed_accounts_in_named_range(10));
    assert_eq!(Vec::from_iter(listed.iter().map(|account| account.id)), [unnamed("before").id]);
}

#[test]
fn an_import_must_follow_the_last_expiry_also_after_a_restart() {
    let hold = Transfer { flags: TransferFlags::PENDING, timeout: 2, ..transfer(1, 1, 2, 100) };
    let import = |timestamp| Transfer { flags: TransferFlags::IMPORTED, timestamp, ..transfer(2, 1, 2, 100) };
    let mut replica = Replica::new(Kind::Memory, StateConfig::default());
    replica.apply(membership(&[1]));
    replica.apply_body(raise_version(VERSION_WITH_REVISED_IMPORTS - 1));
    replica.apply_body(accounts_body(SECOND, &[account(1), account(2)]));
    replica.apply_body(transfers_body(12 * SECOND, &[hold]));
    replica.apply_body(expiry_body(15 * SECOND));
    replica.apply_body(raise_version(VERSION_WITH_REVISED_IMPORTS));
    replica.snapshot();
    replica.crash_and_replay();

    replica.apply_body(transfers_body(17 * SECOND, &[import(13 * SECOND)]));
    assert_eq!(replica.store().reader.head().last_transfer_timestamp, 12 * SECOND);
    replica.apply_body(transfers_body(18 * SECOND, &[import(16 * SECOND)]));
    assert_eq!(replica.store().reader.head().last_transfer_timestamp, 16 * SECOND);
}

fn assert_same_state(loaded: &mut Replica, in_memory: &mut Replica, context: &str) {
    macro_rules! assert_same {
        (|$store:ident| $value:expr) => {{
            let read = |$store: &mut jangbu_raft_store::Store| $value;
            assert_eq!(read(loaded.store()), read(in_memory.store()), "{context}: {}", stringify!($value));
        }};
    }
    let all_events = || ChangeEventsFilter::after(Cursor::START);

    assert_same!(|store| now(store.state.applied_state()).unwrap());
    assert_same!(|store| store.reader.highest_node_id());
    assert_same!(|store| store.reader.version());
    assert_same!(|store| store.reader.mark());
    assert_same!(|store| store.reader.head());
    assert_same!(|store| store.reader.next_expiry());
    assert_same!(|store| store.reader.tokens(|_| true));
    assert_same!(|store| store.reader.read_quotas(|quotas, usage| (quotas.clone(), usage.clone())));
    assert_same!(|store| store.reader.read_authors(|authors| authors.count()));
    assert_same!(|store| store.reader.charts());
    assert_same!(|store| store.reader.backed_up_at());
    assert_same!(|store| store.reader.backed_up_index());
    assert_same!(|store| now(store.reader.audit(1, 100)).unwrap());
    assert_same!(|store| now(store.reader.lookup_accounts((1..=3).map(AccountId).collect())).unwrap());
    assert_same!(|store| now(store.reader.change_events(all_events(), |_| true)).unwrap().value.unwrap().events);
}

/// Returns a log that begins at index 0. Its audit trail stays empty until after the first requests.
fn log_with_every_kind_of_entry(initial_version: u32) -> Vec<Payload> {
    let node = NodeInfo { cluster_version_max: initial_version, ..NodeInfo::default() };
    let initial_members = Membership::new(vec![BTreeSet::from([1])], BTreeMap::from([(1, node)])).unwrap();
    let mut log =
        vec![EntryPayload::Membership(initial_members), EntryPayload::Blank, membership(&[1, 2]), membership(&[1])];

    // The replies to the repeated requests depend on state that no read returns, such as burnt ids and closed periods.
    for body in [requests(), administration(), requests()].concat() {
        log.push(EntryPayload::Normal(Command(body)));
    }
    log
}

fn requests() -> Vec<Bytes> {
    let wallet = Account { flags: AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS, text: text("a", "b"), ..account(3) };
    let pending = Transfer { flags: TransferFlags::PENDING, timeout: 1, ..transfer(2, 1, 2, 5) };
    let overdraft = transfer(4, 3, 2, 5);
    let limit = Transfer { flags: TransferFlags::SETTING_LIMIT, user_data_128: 9, ..transfer(5, 3, 1, 0) };
    let freeze = Transfer { flags: TransferFlags::FREEZING, ..transfer(6, 3, 1, 0) };
    let closing = |id| Transfer { flags: TransferFlags::CLOSING_PERIOD, user_data_64: 1, ..transfer(id, 1, 2, 0) };
    vec![
        accounts_body_by("setup", &[account(1), account(2), wallet]),
        transfers_body_by("shop", &[transfer(1, 1, 2, 10), pending, refund(3, 1, 6), overdraft]),
        transfers_body(SECOND, &[limit, freeze, closing(7)]),
        transfers_body(SECOND, &[closing(8), refund(9, 1, 6)]),
        steps_body(SECOND, &[pay(1, 2), hold(2, 2), hold(3, 1), capture(4)]),
        steps_body(SECOND, &[capture(2)]),
        expiry_body(10 * SECOND),
        skipped(&transfers_body(SECOND, &[transfer(10, 1, 2, 1)])).unwrap(),
        transfers_body(SECOND, &[transfer(10, 1, 2, 1)]),
    ]
}

fn administration() -> Vec<Bytes> {
    let body_of = |command| {
        let command = AdminCommand { command: Some(command), ..AdminCommand::default() };
        admin(&command.encode_to_vec(), SECOND)
    };
    let secret_hash = vec![7; 32].into();
    let token = Token { token_id: "shop".into(), secret_hash, role: Role::Writer.into(), ..Token::default() };
    let quota = Quota { resource: Resource::Accounts.into(), ledger: Some(1), max: Some(10) };
    let declaration = Some(Declaration {
        name: "eur".into(),
        number: 1,
        currency: "EUR".into(),
        transfers: vec![TransferKind { name: "payment".into(), code: 1, label: String::new() }],
        revision: 1,
        ..Declaration::default()
    });
    vec![
        raise_version(VERSION_MAX),
        body_of(admin_command::Command::DeclareLedger(DeclareLedger { declaration, correct: false })),
        body_of(admin_command::Command::CreateToken(CreateToken { token: Some(token) })),
        body_of(admin_command::Command::RevokeToken(RevokeToken { token_id: "shop".into() })),
        body_of(admin_command::Command::SetQuota(quota)),
        body_of(admin_command::Command::Note(backup_note(5, "backups"))),
    ]
}
