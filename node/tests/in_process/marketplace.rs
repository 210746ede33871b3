//! Tests the calls that a marketplace needs, through HTTP and gRPC: refunds with `paid_by`, statements by step, the
//! balances in a result, lists of accounts, and repeated holds.
//!
//! Not here: the amounts of refunds (`ledger/tests/paid_by.rs`), and tenants (`tests/cluster`).

use futures_util::future::join_all;
use jangbu_proto::{
    convert,
    jangbu::v1,
    json::LineView,
    reason::{MALFORMED, WRONG_VERSION},
};
use jangbu_raft_store::control::VERSION_WITH_PAID_BY;
use serde_json::{Value, json};

use crate::{
    harness::Cluster,
    http::Answer,
    names::{EUR, assert_problem, declaration, id_of},
    transactions::column,
};

/// Returns the body of a payment from Alice to Luigi, of which a quarter is a fee.
fn order(amount: u32) -> Value {
    let fee = json!({"account_id": "wallet:fees", "kind": "fee", "share": "1/4"});
    let sources = json!([{"account_id": "wallet:alice"}]);
    json!({"items": [{"amount": amount.to_string(), "sources": sources, "to": "wallet:luigi", "splits": [fee]}]})
}

fn hold(amount: u32) -> Value {
    let sources = json!([{"account_id": "wallet:alice"}]);
    json!({"hold": {}, "items": [{"amount": amount.to_string(), "sources": sources, "to": "wallet:luigi"}]})
}

impl Cluster {
    async fn with_funded_alice(count: u64) -> Self {
        let cluster = Self::with_eur(count).await;
        cluster.top_up("alice", 10_000).await;
        cluster
    }

    async fn top_up(&self, key: &str, amount: u32) {
        let item =
            json!({"amount": amount.to_string(), "sources": [{"account_id": "bank"}], "to": format!("wallet:{key}")});
        self.book(&format!("top-up-{key}"), json!({"items": [item]})).await;
    }

    async fn put_step(&self, path: &str, body: Value) -> Answer {
        self.in_eur("PUT", &format!("transactions/{path}"), Some(&body)).await
    }

    async fn book(&self, path: &str, body: Value) -> Value {
        let answer = self.put_step(path, body).await;
        assert_eq!(answer.status, 201, "{answer:?}");
        answer.body
    }

    /// Returns one list from all pages of a path below the ledger `eur`, and the number of pages.
    async fn all_pages(&self, path: &str, list: &str) -> (Value, usize) {
        let mut page = self.in_eur("GET", path, None).await;
        let mut elements = Vec::new();
        for pages_count in 1..1_000 {
            assert_eq!(page.status, 200, "{page:?}");
            elements.extend(page.body[list].as_array().unwrap().iter().cloned());
            let Some(next) = page.body["next"].as_str() else { return (elements.into(), pages_count) };
            page = self.http(1, "GET", next, None).await;
        }
        panic!("the pages of {path} don't end");
    }

    async fn balance_of(&self, name: &str) -> Value {
        self.in_eur("GET", &format!("accounts/{name}"), None).await.body["account"]["balance"].clone()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn racing_goodwill_refunds_stop_at_the_cap_and_leave_the_payees_unchanged() {
    let cluster = Cluster::with_funded_alice(3).await;
    cluster.book("order", order(2_150)).await;
    let body = json!({"items": [{"amount": "350"}], "paid_by": "bank"});
    let paths = Vec::from_iter((0..9).map(|case| format!("/v1/ledgers/eur/transactions/order/refunds/{case}")));
    let refunds =
        paths.iter().zip([1, 2, 3].repeat(3)).map(|(path, node)| cluster.http(node, "PUT", path, Some(&body)));
    let booked_count = join_all(refunds).await.iter().filter(|answer| answer.status == 201).count();

    assert_eq!(booked_count, 6);
    for (name, balance) in [("alice", "9950"), ("luigi", "1613"), ("fees", "537")] {
        assert_eq!(cluster.balance_of(&format!("wallet:{name}")).await, balance, "{name}");
    }
    let (lines, _) = cluster.all_pages("accounts/wallet:luigi/statement", "lines").await;
    assert_eq!(column(&lines, "step"), json!(["pay"]), "the seller had no part in the refunds");
    cluster.until_equal().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_named_payer_is_opened_and_obeys_its_limit() {
    let cluster = Cluster::with_funded_alice(1).await;
    cluster.book("order", order(100)).await;
    let refused = cluster.put_step("order/refunds/1", json!({"all": true, "paid_by": "wallet:new"})).await;
    assert_problem(&refused, 422, "exceeds_credits");
    assert_eq!(refused.body["refusal"]["account_name"], "wallet:new");
    assert_problem(&cluster.put_step("order/capture", json!({"all": true, "paid_by": "bank"})).await, 400, MALFORMED);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_statement_has_the_same_lines_with_any_page_size_and_in_both_apis() {
    let cluster = Cluster::with_funded_alice(1).await;
    cluster.book("a", order(400)).await;
    cluster.book("b", hold(900)).await;
    let fee = json!({"account_id": "wallet:fees", "kind": "fee", "amount": "1"});
    cluster.book("b/capture", json!({"items": [{"amount": "800", "splits": vec![fee; 60]}]})).await;
    cluster.book("open", hold(5)).await;
    cluster.book("a/refunds/r", json!({"items": [{"amount": "40"}]})).await;
    let single = json!({"debit_account_id": id_of("wallet:luigi"), "credit_account_id": id_of("bank"), "amount": "7",
        "ledger": EUR, "code": 9});
    assert_eq!(cluster.http(1, "PUT", "/v1/transfers/77", Some(&single)).await.status, 201);

    let path = "accounts/wallet:luigi/statement";
    let (lines, _) = cluster.all_pages(path, "lines").await;
    assert_eq!(column(&lines, "step"), json!([null, "refund", "capture", "pay"]));
    assert_eq!(column(&lines, "amount"), json!(["-7", "-30", "740", "300"]));
    assert_eq!(column(&lines, "balance_after"), json!(["1003", "1010", "1040", "300"]));
    assert_eq!((&lines[0]["transfer_id"], &lines[1]["refund_id"]), (&json!("77"), &json!("r")));
    assert_eq!(lines[2]["counterparty_name"], "wallet:alice");
    assert_eq!(column(&lines[2]["by_kind"], "kind"), json!(["payment", "fee"]));
    assert_eq!(column(&lines[2]["by_kind"], "amount"), json!(["800", "-60"]));

    for (limit, pages_count) in [(1, 4), (2, 2), (3, 2), (4, 1)] {
        assert_eq!(cluster.all_pages(&format!("{path}?limit={limit}"), "lines").await, (lines.clone(), pages_count));
    }
    let by_id = format!("accounts/{}/statement", id_of("wallet:luigi"));
    assert_eq!(cluster.all_pages(&by_id, "lines").await.0, lines);

    // A bound between two legs of the capture takes or leaves the whole step.
    let capture_at: u64 = lines[2]["timestamp"].as_str().unwrap().parse().unwrap();
    let (older, _) = cluster.all_pages(&format!("{path}?until={}", capture_at + 5), "lines").await;
    let (newer, _) = cluster.all_pages(&format!("{path}?since={}", capture_at + 6), "lines").await;
    assert_eq!((older, newer), (json!([lines[2], lines[3]]), json!([lines[0], lines[1]])));

    let account = Some(v1::NamedAccount { ledger: 0, ledger_name: "eur".into(), name: "wallet:luigi".into() });
    let request = v1::GetStepStatementRequest { account, ..Default::default() };
    let reply = cluster.ledger(1).await.get_step_statement(request).await.unwrap().into_inner();
    let by_grpc = convert::step_statement(&reply).unwrap().unwrap();
    assert_eq!(json!(Vec::from_iter(by_grpc.lines.iter().map(LineView::from))), lines);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unused_name_has_an_empty_statement_and_an_id_of_another_ledger_has_none() {
    let cluster = Cluster::with_funded_alice(1).await;
    assert_eq!(cluster.all_pages("accounts/wallet:nobody/statement", "lines").await.0, json!([]));
    let elsewhere = format!("/v1/ledgers/1/accounts/{}/statement", id_of("wallet:alice"));
    assert_eq!(cluster.http(1, "GET", &elsewhere, None).await.status, 404);
    assert_problem(&cluster.in_eur("GET", "accounts/bank/statement?limit=1001", None).await, 400, MALFORMED);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_result_has_the_balances_of_the_time_of_its_step() {
    let cluster = Cluster::with_funded_alice(1).await;
    cluster.book("held", hold(50)).await;
    let mut body = order(400);
    assert_eq!(cluster.book("plain", body.clone()).await["balances"], Value::Null);

    body["include_legs"] = json!(true);
    let balances = cluster.book("with-legs", body.clone()).await["balances"].clone();
    assert_eq!(column(&balances, "account_name"), json!(["wallet:alice", "wallet:luigi", "wallet:fees"]));
    assert_eq!(column(&balances, "balance"), json!(["9200", "600", "200"]));
    assert_eq!(column(&balances, "debits_pending"), json!(["50", "0", "0"]));

    cluster.book("later", order(4)).await;
    assert_eq!(cluster.put_step("with-legs", body).await.body["balances"], balances);
}

#[tokio::test(flavor = "multi_thread")]
async fn accounts_are_listed_by_kind_and_balance() {
    let cluster = Cluster::with_eur(1).await;
    cluster.declare_through(1, declaration("usd", 840)).await;
    assert_eq!(cluster.http(1, "PUT", "/v1/ledgers/usd/accounts/wallet:a", None).await.status, 201);
    for (key, amount) in [("a", 0), ("b", 5), ("c", 6), ("d", 9)] {
        cluster.top_up(key, amount).await;
    }
    for (query, names) in [
        ("kind=wallet&limit=3", json!(["wallet:a", "wallet:b", "wallet:c", "wallet:d"])),
        ("kind=wallet&min_balance=6&limit=1", json!(["wallet:c", "wallet:d"])),
        ("kind=wallet&max_balance=0", json!(["wallet:a"])),
        ("kind=bank&min_balance=-20&max_balance=-20", json!(["bank"])),
        ("kind=bank&min_balance=-19", json!([])),
    ] {
        let (accounts, _) = cluster.all_pages(&format!("accounts?{query}"), "accounts").await;
        assert_eq!(column(&accounts, "name"), names, "{query}");
    }
    for query in ["", "?kind=walet", "?kind=wallet&min_balance=1.00", "?kind=wallet&min_balance=2&max_balance=1"] {
        assert_problem(&cluster.in_eur("GET", &format!("accounts{query}"), None).await, 400, MALFORMED);
    }

    let min_balance = Some(convert::signed_amount_to_wire(5.into()));
    let request =
        v1::ListAccountsRequest { ledger: EUR, kind: "wallet".into(), min_balance, limit: 2, ..Default::default() };
    let mut ledger = cluster.ledger(1).await;
    let first = ledger.list_accounts(request.clone()).await.unwrap().into_inner();
    let request = v1::ListAccountsRequest { since: first.next_since, ..request };
    let second = ledger.list_accounts(request).await.unwrap().into_inner();
    assert_eq!((first.accounts.len(), second.accounts[0].reference.as_str(), second.next_since), (2, "wallet:d", 0));

    let events = cluster.http(1, "GET", "/v1/events?ledger=usd", None).await;
    assert_eq!((events.status, &events.body["events"]), (200, &json!([])));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_hold_succeeds_only_while_it_is_held() {
    let cluster = Cluster::with_funded_alice(1).await;
    for (id, ending, body, state, words) in [
        ("a", "capture", json!({"all": true}), "posted", "already captured"),
        ("b", "void", json!({}), "voided", "was voided"),
    ] {
        cluster.book(id, hold(10)).await;
        assert_eq!(cluster.put_step(id, hold(10)).await.status, 200);
        cluster.book(&format!("{id}/{ending}"), body).await;

        let repeated = cluster.put_step(id, hold(10)).await;
        assert_problem(&repeated, 409, "exists");
        assert_eq!(repeated.body["state"], state);
        assert!(repeated.body["detail"].as_str().unwrap().contains(words), "{repeated:?}");
    }

    let mut listed = hold(10);
    listed["ledger"] = json!(EUR);
    listed["transaction_id"] = json!("a");
    listed["step"] = json!("hold");
    let in_list = cluster.http(1, "POST", "/v1/transactions", Some(&json!({"steps": [listed]}))).await;
    assert_eq!((in_list.status, &in_list.body["results"][0]["status"]), (200, &json!("exists")));

    let with_tip = cluster.put_step("a/capture", json!({"items": [{"amount": "12"}]})).await;
    assert!(with_tip.body["detail"].as_str().unwrap().contains("needs its own transaction"), "{with_tip:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn version_4_enables_paid_by_and_keeps_the_decline_of_a_voided_order() {
    let older = Cluster::adjusted(1, |config| config.limits.cluster_version_max = VERSION_WITH_PAID_BY - 1).await;
    older.declare_through(1, declaration("eur", EUR)).await;
    let newer = Cluster::with_eur(1).await;

    for (cluster, is_newer) in [(older, false), (newer, true)] {
        assert_problem(&cluster.put_step("order", hold(10)).await, 422, "exceeds_credits");
        cluster.book("order/void", json!({})).await;
        assert_eq!(cluster.put_step("order/void", json!({})).await.status, 200);
        assert_problem(&cluster.put_step("order", hold(10)).await, 422, "transaction_voided");

        let found = cluster.in_eur("GET", "transactions/order", None).await.body;
        assert_eq!(found["state"], "voided");
        let refund = cluster.put_step("other/refunds/1", json!({"all": true, "paid_by": "bank"})).await;
        if is_newer {
            let refusal = ["cause", "account_name", "next_attempt"].map(|field| found["refusal"][field].clone());
            assert_eq!(json!(refusal), json!(["exceeds_credits", "wallet:alice", null]));
            assert_problem(&refund, 422, "transaction_not_found");
        } else {
            assert_eq!(found["refusal"], Value::Null);
            assert_problem(&refund, 400, WRONG_VERSION);
            assert!(refund.body["detail"].as_str().unwrap().contains("jangbu upgrade finalize"), "{refund:?}");
        }
    }
}
