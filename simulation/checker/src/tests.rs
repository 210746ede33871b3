//! Small histories, written by hand. In each, wallet 7 has received 10 units by time 3.

use std::{ops::Range, time::Duration};

use serde_json::{Value, json};

use crate::{Exit, History, Report, TIMEOUT, judge};

fn call(time: Range<i64>, operation: &str, request: Value, response: Value) -> Value {
    json!({
        "call": 0, "client": "c0", "invoked_ns": time.start, "returned_ns": time.end, "operation": operation,
        "consistency": "linearizable", "may_retry": false, "request": [request], "response": response,
    })
}

fn response(status: &str) -> Value {
    match status {
        "unknown" | "unavailable" => json!({ "outcome": status }),
        _ => json!({ "outcome": "written", "results": [{ "status": status }] }),
    }
}

fn top_up(time: Range<i64>, id: &str) -> Value {
    let request = json!({ "id": id, "debit_account_id": "1", "credit_account_id": "7", "amount": "10" });
    call(time, "create_transfers", request, response("created"))
}

fn transfer(time: Range<i64>, id: &str, amount: u32, status: &str) -> Value {
    let request = json!({ "id": id, "debit_account_id": "7", "credit_account_id": "1", "amount": amount.to_string() });
    call(time, "create_transfers", request, response(status))
}

fn payment(time: Range<i64>, id: &str, amount: u32, status: &str) -> Value {
    let item = json!({ "amount": amount.to_string(), "sources": [{ "account_id": "7" }], "to": "1" });
    let request = json!({ "id": id, "attempt": 1, "action": { "kind": "pay", "items": [item] } });
    call(time, "create_steps", request, response(status))
}

/// Returns a lookup of wallet 7 that sees 10 units received, and `spent` units spent.
fn read(time: Range<i64>, spent: u32) -> Value {
    let row = json!({ "id": "7", "credits_posted": "10", "debits_posted": spent.to_string() });
    call(time, "lookup_accounts", json!("7"), json!({ "outcome": "read", "rows": [row] }))
}

/// Returns a history that creates the unlimited account 1 and wallet 7, tops the wallet up, and then has `calls`.
fn file(calls: &[Value]) -> String {
    let setup = [
        json!({ "format": "jangbu-history-2", "calls": calls.len() + 3 }),
        call(0..1, "create_accounts", json!({ "id": "1" }), response("created")),
        call(0..1, "create_accounts", json!({ "id": "7", "flags": 2 }), response("created")),
        top_up(2..3, "100"),
    ];
    Vec::from_iter(setup.iter().chain(calls).map(Value::to_string)).join("\n")
}

fn report(calls: &[Value]) -> Report {
    judge(&History::parse(&file(calls)).unwrap(), TIMEOUT)
}

#[track_caller]
fn accepts(calls: &[Value]) {
    assert_eq!(report(calls).exit, Exit::Success);
}

#[track_caller]
fn rejects(calls: &[Value]) {
    assert_eq!(report(calls).exit, Exit::NotLinearizable);
}

#[test]
fn exactly_one_of_two_racers_gets_the_last_money() {
    accepts(&[transfer(4..8, "101", 10, "exceeds_credits"), payment(5..9, "102", 10, "created")]);
    rejects(&[transfer(4..8, "101", 10, "created"), payment(5..9, "102", 10, "created")]);
    rejects(&[transfer(4..8, "101", 10, "exceeds_credits"), payment(5..9, "102", 10, "exceeds_credits")]);
}

#[test]
fn a_rejection_names_the_wallet_and_the_payment() {
    let text = report(&[transfer(4..5, "101", 8, "created"), payment(6..7, "102", 8, "created"), read(8..9, 16)]).text;
    assert!(text.starts_with("NOT LINEARIZABLE: wallet 7\n"), "{text}");
    assert!(text.lines().nth(2).unwrap().ends_with("[id 102, 8 from 7 to 1: created]"), "{text}");
}

#[test]
fn a_stale_read_is_rejected_and_equal_times_are_concurrent() {
    rejects(&[transfer(4..5, "101", 3, "created"), read(6..7, 0)]);
    accepts(&[transfer(4..5, "101", 3, "created"), read(5..7, 0)]);
}

#[test]
fn an_id_is_booked_once() {
    accepts(&[transfer(4..5, "101", 3, "created"), transfer(6..7, "101", 3, "exists"), read(8..9, 3)]);
    rejects(&[transfer(4..5, "101", 3, "created"), transfer(6..7, "101", 3, "created")]);
    rejects(&[transfer(4..5, "101", 3, "created"), transfer(6..7, "101", 3, "unknown"), read(8..9, 6)]);
}

#[test]
fn a_refused_id_stays_refused_after_a_top_up() {
    let refused = || transfer(4..5, "101", 15, "exceeds_credits");
    accepts(&[refused(), top_up(6..7, "102"), transfer(8..9, "101", 15, "id_already_failed")]);
    rejects(&[refused(), top_up(6..7, "102"), transfer(8..9, "101", 15, "created")]);
    let refused_payment = |time| payment(time, "101", 15, "exceeds_credits");
    accepts(&[refused_payment(4..5), top_up(6..7, "102"), refused_payment(8..9)]);
}

#[test]
fn an_unknown_write_takes_effect_later_or_never() {
    let unknown = || transfer(4..5, "101", 3, "unknown");
    accepts(&[unknown(), read(6..7, 0)]);
    accepts(&[unknown(), read(6..7, 0), read(8..9, 3)]);
    accepts(&[unknown(), read(6..7, 0), transfer(8..9, "101", 3, "created")]);
    accepts(&[unknown(), read(6..7, 3), transfer(8..9, "101", 3, "exists")]);
    rejects(&[unknown(), read(6..7, 3), transfer(8..9, "101", 3, "created")]);
    rejects(&[unknown(), read(6..7, 3), read(8..9, 0)]);
}

#[test]
fn an_unavailable_write_has_no_effect() {
    rejects(&[transfer(4..5, "101", 3, "unavailable"), read(6..7, 3)]);
}

#[test]
fn only_a_call_that_may_retry_can_find_its_own_write() {
    let mut found = [transfer(4..5, "101", 3, "exists")];
    rejects(&found);
    found[0]["may_retry"] = json!(true);
    accepts(&found);
}

#[test]
fn input_that_the_model_does_not_cover_is_refused() {
    let good = file(&[transfer(4..5, "101", 3, "exists"), read(6..7, 3)]);
    assert!(History::parse(&good).is_ok());
    let without_last_line = good[..good.rfind('\n').unwrap()].to_owned();
    let without_last_byte = good[..good.len() - 1].to_owned();
    let one_id_with_two_bodies = good.replace("100", "101");
    for bad in [
        String::new(),
        without_last_line,
        without_last_byte,
        good.replace("lookup_accounts", "query_accounts"),
        good.replace("exists", "debit_account_frozen"),
        good.replace("linearizable", "local"),
        good.replace("\"amount\"", "\"flags\":2,\"amount\""),
        one_id_with_two_bodies,
    ] {
        assert!(History::parse(&bad).is_err(), "{bad}");
    }
}

#[test]
fn a_timeout_is_neither_a_pass_nor_a_rejection() {
    // No order explains the read, and the search would have to try subsets of 60 open writes to learn that.
    let mut calls = Vec::from_iter((0..60).map(|id| transfer(4..5, &id.to_string(), 1, "unknown")));
    calls.push(read(6..7, 11));
    let history = History::parse(&file(&calls)).unwrap();
    assert_eq!(judge(&history, Duration::from_millis(20)).exit, Exit::TimedOut);
}

#[test]
fn ambiguous_accounts_ids_and_rows_are_refused() {
    let mut two_rows = read(4..5, 0);
    let row = two_rows["response"]["rows"][0].clone();
    two_rows["response"]["rows"] = json!([row, { "id": "7", "debits_posted": "20" }]);
    for forged in [
        call(4..5, "create_accounts", json!({ "id": "7" }), response("created")),
        call(4..5, "create_accounts", json!({ "id": "07" }), response("created")),
        top_up(4..5, "0100"),
        two_rows,
    ] {
        let text = file(&[forged]);
        assert!(History::parse(&text).is_err(), "{text}");
    }
}

#[test]
fn a_wrong_read_names_the_failed_write_with_the_matching_amount_first() {
    let calls = [
        transfer(4..5, "101", 3, "unavailable"),
        transfer(6..7, "102", 2, "unavailable"),
        transfer(8..9, "103", 1, "created"),
        read(10..11, 4),
        transfer(12..13, "104", 3, "unavailable"),
    ];
    let text = report(&calls).text;
    assert!(text.contains("differs by +0 received and +3 spent"), "{text}");
    assert!(text.find("id 101").unwrap() < text.find("id 102").unwrap(), "{text}");
    assert!(!text.contains("id 103") && !text.contains("id 104"), "{text}");
}
