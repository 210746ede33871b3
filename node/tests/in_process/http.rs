//! Tests the HTTP API: its routes, its errors and retried requests.

use std::time::Duration;

use jangbu_ledger::TIMESTAMP_MAX;
use jangbu_node::NodeConfig;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{Instant, sleep, timeout},
};

use crate::harness::{Cluster, PATIENCE, until};

const JSON: &str = "content-type: application/json\r\n";

/// The response to a request.
#[derive(Debug)]
pub struct Answer {
    pub status: u16,
    head: String,
    pub body: Value,
}

impl Cluster {
    pub async fn http(&self, id: u64, method: &str, path: &str, body: Option<&Value>) -> Answer {
        self.try_http(id, method, path, body).await.expect("the node answers")
    }

    /// `None`: no whole response came.
    pub async fn try_http(&self, id: u64, method: &str, path: &str, body: Option<&Value>) -> Option<Answer> {
        let body = body.map(Value::to_string).unwrap_or_default();
        let length = body.len();
        let head =
            format!("{method} {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n{JSON}content-length: {length}\r\n");
        self.send(id, &format!("{head}\r\n{body}")).await
    }

    pub async fn send(&self, id: u64, request: &str) -> Option<Answer> {
        let address = self.nodes[&id].api_address.as_deref().expect("it has an HTTP API");
        let mut stream = TcpStream::connect(address).await.ok()?;
        stream.write_all(request.as_bytes()).await.ok()?;
        let mut answer = String::new();
        timeout(PATIENCE, stream.read_to_string(&mut answer)).await.expect("it answers in time").ok()?;
        let (head, body) = answer.split_once("\r\n\r\n")?;
        let status = head.split(' ').nth(1)?.parse().ok()?;
        Some(Answer { status, head: head.to_lowercase(), body: serde_json::from_str(body).unwrap_or_default() })
    }

    /// Accounts 1 and 2 of ledger 700; the second can't be overdrawn.
    async fn open_two_accounts(&self) {
        let limited = ["debits_must_not_exceed_credits"];
        let accounts = json!({"accounts": [
            {"id": "1", "ledger": 700, "code": 1},
            {"id": "2", "ledger": 700, "code": 1, "flags": limited},
        ]});
        let opened = self.http(1, "POST", "/v1/accounts", Some(&accounts)).await;
        assert_eq!((opened.status, &opened.body["refused_count"]), (200, &json!(0)), "{opened:?}");
    }
}

fn transfer(from: u32, to: u32, amount: u32) -> Value {
    let from = from.to_string();
    let to = to.to_string();
    let amount = amount.to_string();
    json!({"debit_account_id": from, "credit_account_id": to, "amount": amount, "ledger": 700, "code": 1})
}

/// The same with another field.
fn with(mut object: Value, field: &str, value: Value) -> Value {
    object[field] = value;
    object
}

#[tokio::test(flavor = "multi_thread")]
async fn a_payment_by_put_is_made_once_and_distinguished_from_another_one() {
    let cluster = Cluster::of(1).await;
    cluster.open_two_accounts().await;
    let path = "/v1/transfers/0x7";
    let payment = transfer(1, 2, 50);
    let made = cluster.http(1, "PUT", path, Some(&payment)).await;
    assert_eq!((made.status, &made.body["status"], &made.body["amount"]), (201, &json!("created"), &json!("50")));
    let again = cluster.http(1, "PUT", "/v1/transfers/7", Some(&payment)).await;
    assert_eq!((again.status, &again.body["status"]), (200, &json!("exists")), "{again:?}");
    assert_eq!(again.body["timestamp"], made.body["timestamp"]);
    let another = cluster.http(1, "PUT", path, Some(&transfer(1, 2, 51))).await;
    assert_eq!((another.status, &another.body["reason"]), (409, &json!("exists_with_different_amount")));
    assert_eq!(another.body["done"], "not_by_this_call");

    let too_much = cluster.http(1, "PUT", "/v1/transfers/8", Some(&transfer(2, 1, 51))).await;
    assert_eq!((too_much.status, &too_much.body["reason"]), (422, &json!("exceeds_credits")), "{too_much:?}");
    let burnt = cluster.http(1, "PUT", "/v1/transfers/8", Some(&transfer(2, 1, 1))).await;
    assert_eq!((burnt.status, &burnt.body["reason"]), (409, &json!("id_already_failed")), "{burnt:?}");

    let account = cluster.http(1, "GET", "/v1/accounts/2", None).await;
    assert_eq!((account.status, &account.body["account"]["balance"]), (200, &json!("50")), "{account:?}");
    assert_eq!(account.body["read_at"]["staleness_ms"], 0);
    let found = cluster.http(1, "GET", "/v1/transfers/7?read=local", None).await;
    assert_eq!((found.status, &found.body["transfer"]["amount"]), (200, &json!("50")), "{found:?}");
    assert!(found.body.get("pending").is_none(), "{found:?}");
    let absent = cluster.http(1, "GET", "/v1/transfers/9", None).await;
    assert_eq!((absent.status, &absent.body["reason"]), (404, &json!("NOT_FOUND")));
    assert!(absent.body["read_at"]["log_index"].is_string(), "{absent:?}");

    let malformed = cluster.http(1, "PUT", "/v1/transfers/0xa?timeout=2", Some(&payment)).await;
    let ids = [made, again, another, too_much, burnt, absent, malformed].map(|answer| answer.body["id"].clone());
    assert_eq!(json!(ids), json!(["7", "7", "7", "8", "8", "9", "10"]), "each response names its id, in decimal");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_period_may_start_and_end_outside_the_range_of_timestamps() {
    let cluster = Cluster::of(1).await;
    cluster.open_two_accounts().await;
    assert_eq!(cluster.http(1, "PUT", "/v1/transfers/1", Some(&transfer(1, 2, 50))).await.status, 201);
    for (list, period, count) in [
        ("transfers", "since=0001-01-01T00:00:00Z&until=9999-12-31T23:59:59Z", 1),
        ("transfers", "since=9999-12-31T23:59:59Z", 0),
        ("transfers", "until=0001-01-01T00:00:00Z", 0),
        ("events", "after=0001-01-01T00:00:00Z&until=9999-12-31T23:59:59Z", 1),
        ("events", "after=9999-12-31T23:59:59Z", 0),
    ] {
        let page = cluster.http(1, "GET", &format!("/v1/{list}?{period}"), None).await;
        assert_eq!(page.body[list].as_array().map(Vec::len), Some(count), "{period}: {page:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retried_chain_reports_exists_for_its_created_events() {
    let cluster = Cluster::of(1).await;
    cluster.open_two_accounts().await;
    let event = |id: u32, amount, flags: &[&str]| {
        with(with(transfer(1, 2, amount), "id", json!(id.to_string())), "flags", json!(flags))
    };
    let chain = |last_amount| {
        let events = [event(1, 10, &["linked"]), event(2, 20, &["linked"]), event(3, last_amount, &[])];
        json!({ "transfers": events })
    };
    let statuses = |answer: &Answer| {
        let results = answer.body["results"].as_array().expect("results");
        results.iter().map(|result| result["status"].as_str().expect("a name").to_owned()).collect::<Vec<_>>()
    };
    let made = cluster.http(1, "POST", "/v1/transfers", Some(&chain(30))).await;
    assert_eq!((made.status, statuses(&made)), (200, vec!["created".to_owned(); 3]));
    let again = cluster.http(1, "POST", "/v1/transfers", Some(&chain(30))).await;
    assert_eq!((again.status, statuses(&again)), (200, vec!["exists".to_owned(); 3]));
    assert_eq!(again.body["results"][2]["timestamp"], made.body["results"][2]["timestamp"]);
    assert_eq!(again.body["refused_count"], 0);
    // Another amount is another transfer, also behind events that exist.
    let changed = cluster.http(1, "POST", "/v1/transfers", Some(&chain(31))).await;
    assert_eq!(statuses(&changed), ["exists", "exists", "exists_with_different_amount"]);
    assert_eq!(changed.body["refused_count"], 1);

    let refused =
        json!({"transfers": [event(4, 1, &["linked"]), with(event(5, 1, &[]), "credit_account_id", json!("9"))]});
    let refused = cluster.http(1, "POST", "/v1/transfers", Some(&refused)).await;
    assert_eq!((refused.status, &refused.body["reason"]), (422, &json!("credit_account_not_found")), "{refused:?}");
    assert_eq!(statuses(&refused), ["linked_event_failed", "credit_account_not_found"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_statement_has_the_balance_after_each_transfer_in_pages() {
    let cluster = Cluster::adjusted(1, small_flushes).await;
    cluster.open_two_accounts().await;
    for (id, from, to, amount) in [(1, 1, 2, 100), (2, 2, 1, 30), (3, 1, 2, 5)] {
        let paid = cluster.http(1, "PUT", &format!("/v1/transfers/{id}"), Some(&transfer(from, to, amount))).await;
        assert_eq!(paid.status, 201, "{paid:?}");
    }
    for (order, expected) in [("", ["100", "70", "75"]), ("&reversed=true", ["75", "70", "100"])] {
        let mut path = format!("/v1/accounts/2/transfers?limit=2{order}");
        let mut balances = Vec::new();
        loop {
            let page = cluster.http(1, "GET", &path, None).await;
            assert_eq!(page.status, 200, "{page:?}");
            let lines = page.body["transfers"].as_array().expect("a list").clone();
            balances.extend(lines.iter().map(|line| line["balance_after"].as_str().expect("a balance").to_owned()));
            match page.body.get("next") {
                Some(next) => path = next.as_str().expect("a URL").to_owned(),
                None => break,
            }
        }
        assert_eq!(balances, expected, "{order}");
    }
    let listed = cluster.http(1, "GET", "/v1/transfers?ledger=700&code=1", None).await;
    assert_eq!(listed.body["transfers"].as_array().map(Vec::len), Some(3), "{listed:?}");
    let accounts = cluster.http(1, "GET", "/v1/accounts?ledger=701", None).await;
    assert_eq!((accounts.status, &accounts.body["accounts"]), (200, &json!([])));
}

fn as_shipped(_: &mut NodeConfig) {}

/// What was just written is read from the disk.
fn small_flushes(config: &mut NodeConfig) {
    config.storage.flush_events = Some(1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_outcome_of_a_pending_transfer_is_read_from_memory_and_disk() {
    for adjust in [as_shipped as fn(&mut NodeConfig), small_flushes] {
        let cluster = Cluster::adjusted(1, adjust).await;
        cluster.open_two_accounts().await;
        let held =
            |timeout: u32| with(with(transfer(1, 2, 50), "flags", json!(["pending"])), "timeout", json!(timeout));
        for (id, timeout) in [(1, 0), (2, 3_600), (3, 0), (4, 1)] {
            let made = cluster.http(1, "PUT", &format!("/v1/transfers/{id}"), Some(&held(timeout))).await;
            assert_eq!(made.status, 201, "{made:?}");
        }
        let post = json!({"pending_id": "2", "amount": "20", "flags": ["post_pending_transfer"]});
        assert_eq!(cluster.http(1, "PUT", "/v1/transfers/12", Some(&post)).await.status, 201);
        let void = json!({"pending_id": "3", "flags": ["void_pending_transfer"]});
        let voided = cluster.http(1, "PUT", "/v1/transfers/13", Some(&void)).await;
        assert_eq!((voided.status, &voided.body["amount"]), (201, &json!("50")), "{voided:?}");

        let pending =
            async |id: u32| cluster.http(1, "GET", &format!("/v1/transfers/{id}"), None).await.body["pending"].clone();
        assert_eq!(pending(1).await, json!({"state": "open"}));
        let mut posted = pending(2).await;
        assert!(posted.as_object_mut().expect("an object").remove("expires_at").is_some(), "{posted}");
        assert_eq!(posted, json!({"state": "posted", "by": "12", "amount": "20"}));
        assert_eq!(pending(3).await, json!({"state": "voided", "by": "13", "amount": "50"}));
        until(async || pending(4).await, |held: &Value| held["state"] == "expired").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn change_events_are_long_polled_and_resume_at_the_cursor() {
    let cluster = Cluster::of(1).await;
    cluster.open_two_accounts().await;
    let none = cluster.http(1, "GET", "/v1/events", None).await;
    assert_eq!((none.status, &none.body["events"]), (200, &json!([])));
    let began = Instant::now();
    let payment = transfer(1, 2, 50);
    let pay = async {
        sleep(Duration::from_millis(300)).await;
        cluster.http(1, "PUT", "/v1/transfers/1", Some(&payment)).await
    };
    let (event, paid) = tokio::join!(cluster.http(1, "GET", "/v1/events?cursor=0-0&wait=60s", None), pay);
    assert_eq!(paid.status, 201);
    assert!(began.elapsed() < PATIENCE / 2, "the event ends the waiting");
    assert_eq!(event.body["events"][0]["transfer"]["id"], "1", "{event:?}");
    assert_eq!(event.body["events"][0]["credit_account"]["balance"], "50");
    let cursor = event.body["cursor"].as_str().expect("a cursor");
    assert_eq!(event.body["events"][0]["cursor"], cursor);
    let rest = cluster.http(1, "GET", &format!("/v1/events?cursor={cursor}&wait=10ms"), None).await;
    assert_eq!((&rest.body["events"], &rest.body["cursor"]), (&json!([]), &json!(cursor)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_malformed_request_is_refused_by_the_name_of_its_field() {
    let cluster = Cluster::of(1).await;
    let refused = async |method: &str, path: &str, body: Option<Value>| {
        let answer = cluster.http(1, method, path, body.as_ref()).await;
        assert!(answer.head.contains("content-type: application/problem+json"), "{answer:?}");
        assert_eq!((&answer.body["reason"], &answer.body["done"]), (&json!("MALFORMED"), &json!("no")), "{answer:?}");
        (answer.status, answer.body["field"].as_str().unwrap_or_default().to_owned())
    };
    let named = |status: u16, field: &str| (status, field.to_owned());
    assert_eq!(refused("GET", "/v1/nothing", None).await, named(404, ""));
    assert_eq!(refused("DELETE", "/v1/accounts/1", None).await, named(405, ""));
    assert_eq!(refused("GET", "/v1/accounts/one", None).await, named(400, "id"));
    assert_eq!(refused("GET", "/v1/accounts/1?reed=local", None).await, named(400, "reed"));
    assert_eq!(refused("GET", "/v1/transfers?limit=8190", None).await, named(400, "limit"));
    assert_eq!(refused("GET", "/v1/transfers?since=5&until=4", None).await, named(400, "until"));
    assert_eq!(refused("GET", &format!("/v1/events?after={TIMESTAMP_MAX}"), None).await, named(400, "after"));
    assert_eq!(refused("GET", "/v1/events?after=1766000000", None).await, named(400, "after"));
    assert_eq!(refused("GET", "/v1/events?cursor=7", None).await, named(400, "cursor"));
    assert_eq!(refused("GET", "/v1/events?cursor=0-0&number_min=0", None).await, named(400, "cursor"));
    assert_eq!(refused("GET", "/v1/events?transfer_id=7", None).await, named(400, "transfer_id"));
    assert_eq!(refused("GET", "/v1/events?wait=61s", None).await, named(400, "wait"));
    assert_eq!(refused("PUT", "/v1/transfers/1?timeout=2", Some(transfer(1, 2, 1))).await, named(400, "timeout"));
    let numeric = with(transfer(1, 2, 1), "amount", json!(100));
    assert_eq!(refused("PUT", "/v1/transfers/1", Some(numeric.clone())).await, named(400, "amount"));
    let list = json!({"transfers": [transfer(1, 2, 1), numeric]});
    assert_eq!(refused("POST", "/v1/transfers", Some(list)).await, named(400, "transfers[1].amount"));

    let text = "POST /v1/transfers HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-length: 2\r\n\r\n{}";
    assert_eq!(
        cluster.send(1, text).await.expect("a response").status,
        415,
        "a browser could send this for another site"
    );
    let length = 100 << 20;
    let large = format!("POST /v1/transfers HTTP/1.1\r\nhost: x\r\n{JSON}content-length: {length}\r\n\r\n");
    assert_eq!(cluster.send(1, &large).await.expect("a response before the body").status, 413);
    let document = cluster.http(1, "GET", "/v1/openapi.json", None).await;
    assert_eq!((document.status, &document.body["openapi"]), (200, &json!("3.1.0")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_by_the_headers_reaches_a_client_that_first_sends_a_large_body() {
    let cluster = Cluster::of(1).await;
    for (headers, length, status) in [("content-encoding: gzip\r\n", 4_usize << 20, 415_u16), ("", 8 << 20, 413)] {
        let head = format!("POST /v1/transfers HTTP/1.1\r\nhost: x\r\nconnection: close\r\n{JSON}{headers}");
        let request = format!("{head}content-length: {length}\r\n\r\n{}", " ".repeat(length));
        assert_eq!(cluster.send(1, &request).await.expect("the connection isn't reset").status, status);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn head_has_the_status_and_headers_of_get() {
    let cluster = Cluster::of(1).await;
    let answer = cluster.http(1, "HEAD", "/v1/openapi.json", None).await;
    assert_eq!((answer.status, &answer.body), (200, &Value::Null));
    assert!(answer.head.contains("content-length: ") && !answer.head.contains("content-length: 0"), "{answer:?}");
    assert_eq!(cluster.http(1, "HEAD", "/v1/accounts/1", None).await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_that_can_have_no_rows_is_an_error() {
    let cluster = Cluster::of(1).await;
    cluster.open_two_accounts().await;
    for (path, status) in [
        ("/v1/accounts/1/transfers", 200),
        ("/v1/accounts/9/transfers", 404),
        ("/v1/accounts/9/balances", 404),
        ("/v1/accounts/1/balances", 400),
        ("/v1/accounts/1/transfers?until=1766000000", 400),
    ] {
        let answer = cluster.http(1, "GET", path, None).await;
        assert_eq!(answer.status, status, "{path}: {answer:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_payment_repeated_after_the_death_of_the_leader_is_made_once() {
    let mut cluster = Cluster::of(3).await;
    cluster.open_two_accounts().await;
    let leader = cluster.leader(1).await;
    let others: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    let payment = transfer(1, 2, 50);
    // One is answered by the leader, the other is perhaps on its way when the leader dies.
    assert_eq!(cluster.http(leader, "PUT", "/v1/transfers/1", Some(&payment)).await.status, 201);
    let first =
        timeout(Duration::from_millis(1), cluster.try_http(others[0], "PUT", "/v1/transfers/2", Some(&payment)));
    drop(first.await);
    cluster.kill(leader).await;

    let deadline = Instant::now() + PATIENCE;
    for id in [1, 2] {
        loop {
            let path = format!("/v1/transfers/{id}?timeout=2s");
            match cluster.try_http(others[1], "PUT", &path, Some(&payment)).await {
                Some(Answer { status: 200 | 201, .. }) => break,
                Some(Answer { status: 429 | 503 | 504, .. }) | None => {}
                Some(answer) => panic!("transfer {id}: {answer:?}"),
            }
            assert!(Instant::now() < deadline, "transfer {id} is never acknowledged");
            sleep(Duration::from_millis(20)).await;
        }
    }
    for id in others {
        let account = cluster.http(id, "GET", "/v1/accounts/2", None).await;
        assert_eq!(account.body["account"]["balance"], "100", "node {id}: {account:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn beyond_a_quota_a_request_is_forbidden_and_an_event_among_others_has_its_status() {
    let cluster = Cluster::of(1).await;
    cluster.open_two_accounts().await;
    cluster.set_quota(jangbu_proto::cluster::v1::Resource::Pendings, Some(700), 0).await;
    let hold = with(with(transfer(1, 2, 5), "flags", json!(["pending"])), "timeout", json!(60));
    let Answer { status, body, .. } = cluster.http(1, "PUT", "/v1/transfers/7", Some(&hold)).await;
    assert_eq!((status, &body["reason"], &body["done"]), (403, &json!("QUOTA_EXCEEDED"), &json!("no")), "{body}");
    let both = json!({"transfers": [with(hold, "id", json!("7")), with(transfer(1, 2, 5), "id", json!("8"))]});
    let Answer { status, body, .. } = cluster.http(1, "POST", "/v1/transfers", Some(&both)).await;
    let statuses = [0, 1].map(|index| body["results"][index]["status"].as_str());
    assert_eq!((status, statuses), (200, [Some("quota_exceeded"), Some("created")]), "{body}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_names_another_cluster_does_nothing_and_learns_this_ones_id() {
    let cluster = Cluster::of(1).await;
    let open_account = async |cluster_id: &str| {
        let body = json!({"ledger": 700, "code": 1}).to_string();
        let head = format!(
            "PUT /v1/accounts/1 HTTP/1.1\r\nhost: x\r\nconnection: close\r\njangbu-cluster-id: {cluster_id}\r\n"
        );
        let request = format!("{head}{JSON}content-length: {}\r\n\r\n{body}", body.len());
        cluster.send(1, &request).await.expect("the node answers")
    };
    let refusal = open_account("unknown").await;
    assert_eq!(
        (refusal.status, &refusal.body["reason"], &refusal.body["done"]),
        (412, &json!("WRONG_CLUSTER"), &json!("no"))
    );
    assert_eq!(open_account(&"0".repeat(32)).await.status, 412);
    assert_eq!(open_account("ours").await.body["field"], "jangbu-cluster-id");
    assert_eq!(cluster.status(1).await.expect("it runs").accounts_count, 0);

    let own_id = refusal.body["cluster_id"].as_str().expect("the refusal names the node's cluster");
    assert_eq!(open_account(own_id).await.status, 201);
}
