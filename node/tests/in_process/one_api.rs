//! Tests that gRPC and HTTP return the same responses to the same sequence of requests.
//!
//! The writes go to two clusters, one per protocol. The reads all go to the same cluster, so that even the timestamps
//! in the responses must match.

use jangbu_ledger::{AccountId, ChangeEventsFilter, CreateAccountStatus, CreateTransferStatus, Cursor, EventsStart};
use jangbu_proto::{
    convert,
    jangbu::v1,
    json::{self, AccountView, BalanceAtView, BalanceView, ChangeEventView, TransferView},
};
use serde::Serialize;
use serde_json::{Value, json};

use crate::harness::{Cluster, number, uint};

#[tokio::test(flavor = "multi_thread")]
async fn grpc_and_http_give_the_same_responses() {
    let (cluster, other) = tokio::join!(Cluster::of(1), Cluster::of(1));
    let mut by_grpc = Vec::new();
    let mut by_http = Vec::new();
    for (path, body) in writes() {
        by_grpc.extend(write_by_grpc(&cluster, path, &body).await);
        let answer = other.http(1, "POST", path, Some(&body)).await.body;
        by_http.extend(answer["results"].as_array().expect("results").iter().map(|result| {
            let text = |field: &str| result[field].as_str().expect("a string").to_owned();
            (text("status"), text("timestamp"))
        }));
    }
    assert_eq!(comparable(&by_grpc), comparable(&by_http));
    let statuses: Vec<&str> = by_grpc.iter().map(|(status, _)| status.as_str()).collect();
    assert_eq!(statuses[2..8], ["exceeds_credits", "id_already_failed", "created", "created", "exists", "exists"]);
    assert_eq!(statuses[10..], ["created", "created"]);

    let same = async |path: &str, by_grpc: Value| {
        let ids = path.contains("lookup").then(|| json!({"ids": ["2", "1", "9", "99"]}));
        let mut by_http = cluster.http(1, if ids.is_some() { "POST" } else { "GET" }, path, ids.as_ref()).await.body;
        assert!(by_http.as_object_mut().expect("an object").remove("read_at").is_some(), "{path}: {by_http}");
        assert_eq!(by_grpc, by_http, "{path}");
    };
    let accounts = |wire: &[v1::Account]| {
        let accounts = convert::accounts(wire).expect("accounts");
        json!({"accounts": views::<_, AccountView>(&accounts)})
    };
    let transfers = |wire: &[v1::Transfer]| {
        let transfers = convert::transfers(wire).expect("transfers");
        json!({"transfers": views::<_, TransferView>(&transfers)})
    };
    let mut grpc = cluster.ledger(1).await;

    let ids = [2, 1, 9, 99].map(number).to_vec();
    let reply = grpc.lookup_accounts(v1::LookupAccountsRequest { ids: ids.clone(), read: None }).await;
    same("/v1/accounts/lookup", accounts(&ok(reply).accounts)).await;
    let reply = grpc.lookup_transfers(v1::LookupTransfersRequest { ids: ids.clone(), read: None }).await;
    same("/v1/transfers/lookup", transfers(&ok(reply).transfers)).await;

    let reply = grpc.lookup_refusals(v1::LookupRefusalsRequest { ids, read: None }).await;
    let refusal = convert::refusals(&ok(reply).refusals).expect("refusals").pop().expect("transfer 9 was refused");
    let mut refused = json!(TransferView::from(&refusal.transfer));
    refused["status"] = json!(refusal.status.name());
    same("/v1/refusals/lookup", json!({"transfers": [refused]})).await;

    let request = v1::GetTransferRequest { id: uint(3), read: None };
    let found = convert::transfer_details(&ok(grpc.get_transfer(request).await)).expect("well-formed");
    let convert::TransferDetails { transfer: hold, outcome, .. } = found.expect("it exists");
    let Some(convert::PendingOutcome { state, by: Some(by) }) = outcome else { panic!("it was posted") };
    let pending =
        json!({"state": json::pending_state_name(state), "by": by.id.to_string(), "amount": by.amount.to_string()});
    assert_eq!(pending, json!({"state": "posted", "by": "4", "amount": "5"}));
    same("/v1/transfers/3", json!({"transfer": TransferView::from(&hold), "pending": pending})).await;

    let of_account =
        |id, flags| Some(v1::AccountFilter { account_id: uint(id), limit: 100, flags, ..Default::default() });
    for (flags, query, rows_count) in [(3, "", 4), (6, "?side=credit&reversed=true", 4), (1, "?side=debit", 0)] {
        let request = v1::GetStatementRequest { filter: of_account(2, flags), read: None };
        let mut rows = Vec::new();
        for (transfer, after) in convert::statement(&ok(grpc.get_statement(request).await)).expect("rows") {
            let mut row = json!(TransferView::from(&transfer));
            row["balance_after"] = json!(json::difference(after.credits_posted.0, after.debits_posted.0));
            rows.push(row);
        }
        assert_eq!(rows.len(), rows_count, "{query}");
        same(&format!("/v1/accounts/2/transfers{query}"), json!({"transfers": rows})).await;
    }
    let reply = grpc.get_account_balances(v1::GetAccountBalancesRequest { filter: of_account(1, 3), read: None }).await;
    let balances = convert::balances(&ok(reply).balances);
    assert_eq!(balances.len(), 4);
    same("/v1/accounts/1/balances", json!({"balances": views::<_, BalanceView>(&balances)})).await;

    // Account 2 has no flag `history`. The last time is after the idle cluster's last event.
    let time_of = |result: usize| by_grpc[result].1.parse::<u64>().expect("a timestamp");
    let opened = time_of(1);
    let paid = time_of(4);
    let of_time = |at| v1::GetBalanceAtRequest { account_id: uint(2), at, read: None };
    let idle = ok(grpc.get_balance_at(of_time(opened)).await).read_at.expect("a position").timestamp + 1;
    for (at, credits) in [(opened, 0), (paid - 1, 0), (paid, 10), (hold.timestamp, 30), (by.timestamp, 35), (idle, 35)]
    {
        let posted = convert::balance_at(&ok(grpc.get_balance_at(of_time(at)).await)).expect("the account existed");
        assert_eq!((posted.debits_posted.0, posted.credits_posted.0), (0, credits), "at {at}");
        same(&format!("/v1/accounts/2/balance?at={at}"), json!(BalanceAtView::new(AccountId(2), at, posted))).await;
    }
    assert_eq!(ok(grpc.get_balance_at(of_time(opened - 1)).await).balance, None);
    let early = cluster.http(1, "GET", "/v1/accounts/2/balance?at=1971-01-01T09:00:00+09:00", None).await;
    assert_eq!(early.body["reason"], "NOT_FOUND");
    for at in [0, idle + 3_600_000_000_000, u64::MAX] {
        let status = grpc.get_balance_at(of_time(at)).await.expect_err("it is not a past time");
        assert!(status.code() == tonic::Code::InvalidArgument && status.message().contains("at: must"), "{status}");
        assert_eq!(cluster.http(1, "GET", &format!("/v1/accounts/2/balance?at={at}"), None).await.body["field"], "at");
    }

    let filter = Some(v1::QueryFilter { ledger: 700, limit: 100, ..Default::default() });
    let reply = grpc.query_accounts(v1::QueryAccountsRequest { filter: filter.clone(), read: None }).await;
    same("/v1/accounts?ledger=700", accounts(&ok(reply).accounts)).await;
    let reply = grpc.query_transfers(v1::QueryTransfersRequest { filter, read: None }).await;
    same("/v1/transfers?ledger=700", transfers(&ok(reply).transfers)).await;

    let held = Cursor { number: 2, timestamp: hold.timestamp };
    let end = Cursor { number: 3, timestamp: by.timestamp };
    let all = ChangeEventsFilter::after(Cursor::START);
    for (query, filter, expected) in [
        ("ledger=700".to_owned(), ChangeEventsFilter { ledger: 700, ..all }, (4, end, false)),
        ("ledger=701".to_owned(), ChangeEventsFilter { ledger: 701, ..all }, (0, end, false)),
        ("limit=3".to_owned(), ChangeEventsFilter { limit: 3, ..all }, (3, held, true)),
        (
            format!("until={}", hold.timestamp),
            ChangeEventsFilter { timestamp_max: hold.timestamp, ..all },
            (3, held, false),
        ),
        (format!("cursor={held}"), ChangeEventsFilter::after(held), (1, end, false)),
        ("number_min=1".to_owned(), ChangeEventsFilter { start: EventsStart::Number(1), ..all }, (3, end, false)),
        (
            format!("transfer_id={}", hold.id),
            ChangeEventsFilter { start: EventsStart::Transfer(hold.id), ..all },
            (2, end, false),
        ),
    ] {
        let filter = Some(convert::change_events_filter_to_wire(&filter));
        let reply = ok(grpc.get_change_events(v1::GetChangeEventsRequest { filter, ..Default::default() }).await);
        let page = convert::change_events(&reply).expect("events");
        assert_eq!((page.events.len(), page.cursor, page.has_more), expected, "{query}");
        let events = views::<_, ChangeEventView>(&page.events);
        let by_grpc = json!({"events": events, "cursor": page.cursor.to_string(), "has_more": page.has_more});
        same(&format!("/v1/events?{query}"), by_grpc).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn both_protocols_tell_an_empty_page_from_an_absent_account_and_a_missing_flag() {
    let cluster = with_two_accounts().await;
    let mut grpc = cluster.ledger(1).await;
    let filter_of = |id| Some(v1::AccountFilter { account_id: uint(id), limit: 1, flags: 3, ..Default::default() });

    for (id, exists) in [(1, true), (9, false)] {
        let filter = filter_of(id);
        let transfers = ok(grpc.get_account_transfers(v1::GetAccountTransfersRequest { filter, read: None }).await);
        let statement = ok(grpc.get_statement(v1::GetStatementRequest { filter, read: None }).await);
        let balances = ok(grpc.get_account_balances(v1::GetAccountBalancesRequest { filter, read: None }).await);
        assert_eq!([transfers.account_found, statement.account_found, balances.account_found], [exists; 3]);
        for list in ["transfers", "balances"] {
            let by_http = cluster.http(1, "GET", &format!("/v1/accounts/{id}/{list}"), None).await;
            assert_eq!(by_http.status, if exists { 200 } else { 404 }, "{list} of {id}");
        }
    }

    let request = v1::GetAccountBalancesRequest { filter: filter_of(2), read: None };
    let status = grpc.get_account_balances(request).await.expect_err("account 2 has no flag `history`");
    assert!(status.code() == tonic::Code::InvalidArgument && status.message().contains("`history`"), "{status}");
    let by_http = cluster.http(1, "GET", "/v1/accounts/2/balances", None).await;
    assert_eq!(by_http.status, 400);
    assert_eq!(by_http.body["field"], "id");
}

#[tokio::test(flavor = "multi_thread")]
async fn both_protocols_return_the_amount_that_a_single_transfer_moved() {
    let cluster = with_two_accounts().await;
    let mut grpc = cluster.ledger(1).await;
    let transfer = |from: &str, to: &str, amount: &str, flags: &[&str]| {
        json!({
            "debit_account_id": from, "credit_account_id": to, "amount": amount,
            "ledger": 700, "code": 1, "flags": flags,
        })
    };
    for (id, body, moved) in [
        (1, transfer("1", "2", "10", &[]), Some(10)),
        (2, transfer("2", "1", "99", &["balancing_debit"]), Some(10)),
        (3, transfer("2", "1", "99", &["balancing_debit"]), Some(0)),
        (4, transfer("2", "1", "99", &[]), None),
        (5, transfer("1", "2", "8", &["pending"]), Some(8)),
        (6, json!({"pending_id": "5", "flags": ["void_pending_transfer"]}), Some(8)),
    ] {
        let request = json::read_transfer(body.to_string().as_bytes(), id).expect("a transfer");
        let transfer = request.packed.transfers().next().as_ref().map(convert::transfer_to_wire);
        let by_grpc = ok(grpc.create_transfer(v1::CreateTransferRequest { transfer }).await);
        assert_eq!(by_grpc.amount, moved.map(number), "transfer {id}");
        // This is a retry, which returns the same amount.
        let by_http = cluster.http(1, "PUT", &format!("/v1/transfers/{id}"), Some(&body)).await;
        assert_eq!(by_http.body["amount"], json!(moved.map(|amount| amount.to_string())), "transfer {id}");
    }
}

/// Starts a node with account 1, which has the flag `history`, and account 2, which can't be overdrawn.
async fn with_two_accounts() -> Cluster {
    let cluster = Cluster::of(1).await;
    let (path, accounts) = writes().remove(0);
    write_by_grpc(&cluster, path, &accounts).await;
    cluster
}

/// Two accounts; a refusal and its burnt id; a chain, repeated, then with another amount; a hold that is posted.
fn writes() -> Vec<(&'static str, Value)> {
    let transfer = |id: &str, (from, to): (&str, &str), amount: &str, flags: &[&str]| {
        json!({
            "id": id, "debit_account_id": from, "credit_account_id": to, "amount": amount,
            "ledger": 700, "code": 1, "flags": flags, "reference": format!("order-{id}"),
        })
    };
    let there = ("1", "2");
    let back = ("2", "1");
    let accounts = json!({"accounts": [
        {"id": "1", "ledger": 700, "code": 1, "flags": ["history"], "reference": "bank", "memo": "은행"},
        {"id": "2", "ledger": 700, "code": 1, "flags": ["debits_must_not_exceed_credits"]},
    ]});
    let chain = |amount: &str| vec![transfer("1", there, "10", &["linked"]), transfer("2", there, amount, &[])];
    let requests = [
        vec![transfer("9", back, "1", &[])],
        vec![transfer("9", back, "1", &[])],
        chain("20"),
        chain("20"),
        chain("21"),
        vec![transfer("3", there, "8", &["pending"])],
        vec![json!({"id": "4", "pending_id": "3", "amount": "5", "flags": ["post_pending_transfer"]})],
    ];
    let transfers = requests.map(|transfers| ("/v1/transfers", json!({"transfers": transfers})));
    [("/v1/accounts", accounts)].into_iter().chain(transfers).collect()
}

/// The status and the timestamp of each event.
async fn write_by_grpc(cluster: &Cluster, path: &str, body: &Value) -> Vec<(String, String)> {
    let mut grpc = cluster.ledger(1).await;
    let body = body.to_string();
    if path == "/v1/accounts" {
        let accounts: Vec<_> = json::read_accounts(body.as_bytes()).expect("accounts").packed.accounts().collect();
        let reply = ok(grpc.create_accounts(convert::accounts_to_wire(&accounts)).await);
        let name = |code| CreateAccountStatus::from_code(code).expect("a status").name().to_owned();
        return reply.results.iter().map(|result| (name(result.status), result.timestamp.to_string())).collect();
    }
    let transfers: Vec<_> = json::read_transfers(body.as_bytes()).expect("transfers").packed.transfers().collect();
    let reply = ok(grpc.create_transfers(convert::transfers_to_wire(&transfers)).await);
    let name = |code| CreateTransferStatus::from_code(code).expect("a status").name().to_owned();
    reply.results.iter().map(|result| (name(result.status), result.timestamp.to_string())).collect()
}

/// Replaces each timestamp by the index of the first result that has it.
fn comparable(results: &[(String, String)]) -> Vec<(&str, Option<usize>)> {
    let first = |timestamp: &String| results.iter().position(|(_, other)| other == timestamp);
    results.iter().map(|(status, timestamp)| (status.as_str(), first(timestamp))).collect()
}

fn views<'a, T, V: From<&'a T> + Serialize>(items: &'a [T]) -> Value {
    json!(items.iter().map(V::from).collect::<Vec<_>>())
}

fn ok<T>(reply: Result<tonic::Response<T>, tonic::Status>) -> T {
    reply.expect("a reply").into_inner()
}
