//! Tests that the statuses, flags and error reasons in the OpenAPI document match those in the node's code.
//!
//! The client libraries are generated from these lists. If a test fails, update `openapi.json`, and then run
//! `python3 clients/generate`.

use std::collections::BTreeSet;

use jangbu_ledger::{
    AccountFlags, CreateAccountStatus, CreateTransferStatus, LegRole, StepKind, StepStatus, TransactionState,
    TransferFlags,
};
use jangbu_proto::reason;
use serde_json::Value;

use super::problem::NOT_FOUND;

/// Asserts that the schema at `path` lists exactly the `expected` names, in any order.
#[track_caller]
fn assert_lists(path: &str, expected: impl IntoIterator<Item = &'static str>) {
    let document: Value = serde_json::from_str(include_str!("openapi.json")).expect("the document is JSON");
    let schema = document.pointer(&format!("/components/schemas/{path}")).expect("the schema exists");
    let list = schema["enum"].as_array().or(schema["x-extensible-enum"].as_array());
    let documented: BTreeSet<&str> = list.expect("the schema is an enum").iter().filter_map(Value::as_str).collect();
    let expected: BTreeSet<&str> = expected.into_iter().collect();

    let different: Vec<_> = documented.symmetric_difference(&expected).collect();
    assert!(different.is_empty(), "{path} in openapi.json and the node differ in {different:?}");
}

/// Returns numbers that include the code of every status. `ALL` would lack the statuses that no rule returns.
fn codes() -> impl Iterator<Item = u32> {
    (0..10_000).chain([u32::MAX])
}

fn account_statuses(is_selected: fn(CreateAccountStatus) -> bool) -> impl Iterator<Item = &'static str> {
    let statuses = codes().filter_map(CreateAccountStatus::from_code);
    statuses.filter(move |status| is_selected(*status)).map(CreateAccountStatus::name)
}

fn transfer_statuses(is_selected: fn(CreateTransferStatus) -> bool) -> impl Iterator<Item = &'static str> {
    let statuses = codes().filter_map(CreateTransferStatus::from_code);
    statuses.filter(move |status| is_selected(*status)).map(CreateTransferStatus::name)
}

#[test]
fn the_document_lists_every_status() {
    assert_lists("AccountStatus", account_statuses(|_| true));
    assert_lists("TransferStatus", transfer_statuses(|_| true));
    assert_lists("StepStatus", codes().filter_map(StepStatus::from_code).map(StepStatus::name));
}

#[test]
fn the_document_lists_the_steps_states_and_roles_of_transactions() {
    assert_lists("StepKind", StepKind::ALL.map(StepKind::name));
    assert_lists("NewStep/properties/step", StepKind::ALL.map(StepKind::name));
    assert_lists("TransactionState", TransactionState::ALL.map(TransactionState::name));
    assert_lists("Leg/properties/role", LegRole::ALL.map(LegRole::name));
}

#[test]
fn the_document_says_which_statuses_burn_an_id() {
    assert_lists("BurningStatus", transfer_statuses(CreateTransferStatus::is_transient));
}

#[test]
fn the_document_groups_the_other_statuses_as_the_node_does() {
    assert_lists("AtLimitStatus", transfer_statuses(|status| reason::of_not_admitted(status.code()).is_some()));

    let of_accounts = account_statuses(|status| status.differing_field().is_some());
    let of_transfers = transfer_statuses(|status| status.differing_field().is_some());
    assert_lists("ConflictStatus", of_accounts.chain(of_transfers));

    // The node has no use for this group, which only selects the advice in a library's error message.
    let all = account_statuses(|_| true).chain(transfer_statuses(|_| true));
    assert_lists("ImportStatus", all.filter(|name| name.starts_with("imported_event_")));
}

#[test]
fn the_document_lists_every_flag() {
    assert_lists("TransferFlag", TransferFlags::ALL.names());
    assert_lists("Transfer/properties/flags/items", TransferFlags::ALL.names());
    assert_lists("Account/properties/flags/items", AccountFlags::ALL.names());
    assert_lists("NewAccount/properties/flags/items", AccountFlags::ALL.without(AccountFlags::FROZEN).names());
}

/// The reasons of administration and of calls between nodes, which have no HTTP route.
const REASONS_WITHOUT_ROUTE: &[&str] = &[
    reason::NOT_LEADER,
    reason::WRONG_NODE,
    reason::WRONG_INCARNATION,
    reason::ALREADY_INITIALIZED,
    reason::NOT_INITIALIZED,
    reason::NODE_IN_USE,
    reason::UNKNOWN_NODE,
    reason::MEMBERSHIP_BUSY,
    reason::LAGGING,
    reason::NO_QUORUM_LEFT,
    reason::GONE_BY,
    reason::HISTORY_DIFFERS,
    reason::SNAPSHOT_UNUSABLE,
    reason::STATE_DAMAGED,
];

#[test]
fn the_document_lists_the_reasons_that_a_client_can_get() {
    let reasons = reason::ALL.iter().copied().filter(|reason| !REASONS_WITHOUT_ROUTE.contains(reason));
    assert_lists("Reason", reasons.chain([NOT_FOUND]));
}
