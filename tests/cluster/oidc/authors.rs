//! The authors of writes on each path into the log, and the limit on the authors of a provider.

use jangbu_jwt::testing::{Signer, key_set_json};
use jangbu_tests::{LEDGER, until};
use serde_json::{Value, json};

use super::{Fixture, KEYS_FILE, claims_with, open_stream, pay};
use crate::access_control::metrics;

/// A cluster in which every subject of the provider is a writer.
struct Writers {
    fixture: Fixture,
    signer: Signer,
}

impl Writers {
    async fn start(nodes_count: u64, authors_max: u64) -> Self {
        let provider = format!(
            r#"
            [[oidc]]
            name = "corp"
            issuer = "https://login.test"
            audience = "ours"
            keys_file = "{KEYS_FILE}"
            authors_max = {authors_max}
            [[oidc.rules]]
            group = "writers"
            roles = ["writer"]
            ledgers = "all"
            "#
        );
        let signer = Signer::new("a");
        let fixture = Fixture::with_config(nodes_count, Some(key_set_json(&[&signer])), &provider).await;
        Self { fixture, signer }
    }

    fn token(&self, subject: &str) -> String {
        let mut claims = claims_with("sub", subject);
        claims["groups"] = json!(["writers"]);
        self.signer.sign(&claims)
    }

    /// Sends `accounts`, `transfers` or `steps` over HTTP. Returns their statuses, or the reason of the error.
    async fn create(&self, node: u64, subject: &str, kind: &str, records: &[Value]) -> Vec<String> {
        let transport = self.fixture.transport(&self.token(subject));
        let address = &self.fixture.cluster.node(node).addresses.api;
        let path = if kind == "steps" { "/v1/transactions".to_owned() } else { format!("/v1/{kind}") };
        let body = json!({ kind: records }).to_string();
        let reply = crate::http::call(&transport, address, "post", &path, &body).await.unwrap().1;
        match reply["results"].as_array() {
            Some(results) => column(results, "status"),
            None => vec![reply["reason"].as_str().unwrap().to_lowercase()],
        }
    }

    async fn read(&self, path: &str) -> Value {
        self.fixture.http_get(&self.token("reader"), path).await.1
    }

    async fn authors_of_events(&self) -> Vec<String> {
        let page = self.read("/v1/events?cursor=0-0").await;
        column(page["events"].as_array().unwrap(), "author")
    }
}

fn column(rows: &[Value], field: &str) -> Vec<String> {
    rows.iter().map(|row| row[field].as_str().unwrap().to_owned()).collect()
}

fn account(id: u64) -> Value {
    json!({"id": id.to_string(), "ledger": LEDGER, "code": 1})
}

fn transfer(id: u64, flags: &[&str]) -> Value {
    json!({"id": id.to_string(), "debit_account_id": "1", "credit_account_id": "2", "amount": "5",
           "ledger": LEDGER, "code": 1, "flags": flags})
}

fn step(kind: &str, transaction_id: &str) -> Value {
    json!({"ledger": LEDGER, "transaction_id": transaction_id, "step": kind})
}

fn hold(transaction_id: &str) -> Value {
    let mut hold = step("hold", transaction_id);
    hold["hold"] = json!({"timeout": 3600});
    hold["items"] = json!([{"amount": "5", "code": 1, "to": "2", "sources": [{"account_id": "1"}]}]);
    hold
}

/// Returns a capture that draws more than its hold, and has a split.
fn capture(transaction_id: &str) -> Value {
    let mut capture = step("capture", transaction_id);
    capture["items"] = json!([{"amount": "10", "sources": [{"account_id": "1"}],
                               "splits": [{"account_id": "3", "code": 2, "share": "1/10"}]}]);
    capture
}

fn linked(mut step: Value) -> Value {
    step["linked"] = json!(true);
    step
}

#[tokio::test(flavor = "multi_thread")]
async fn each_protocol_records_its_caller_at_the_leader_and_through_followers() {
    let writers = Writers::start(3, 100).await;
    let mut expected = Vec::new();
    for node in 1..=3 {
        let subject = format!("at-{node}");
        let author = format!("oidc:corp:{subject}");
        let id = 900 + node;
        assert_eq!(writers.create(node, &subject, "accounts", &[account(id)]).await, ["created"]);
        assert_eq!(writers.read(&format!("/v1/accounts/{id}")).await["account"]["author"], author);

        let client = writers.fixture.client(node, &writers.token(&subject));
        pay(&client).await.unwrap();
        let mut pay_on_stream = open_stream(&client).await;
        pay_on_stream().await.unwrap();
        assert_eq!(writers.create(node, &subject, "transfers", &[transfer(id, &[])]).await, ["created"]);
        assert_eq!(writers.create(node, &subject, "steps", &[hold(&subject)]).await, ["created"]);
        expected.extend(vec![author; 4]);
    }
    assert_eq!(writers.authors_of_events().await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn beyond_the_limit_a_new_subject_only_retries_and_ends_holds() {
    const FULL: &str = "quota_exceeded";
    let writers = Writers::start(1, 2).await;
    let holds = ["a", "b", "c", "d"].map(hold);
    let pendings = [transfer(1, &["pending"])];
    assert_eq!(writers.create(1, "ann", "steps", &holds).await, ["created"; 4]);
    assert_eq!(writers.create(1, "bob", "transfers", &pendings).await, ["created"]);

    // The provider is at its limit.
    assert_eq!(writers.create(1, "cy", "accounts", &[account(900)]).await, [FULL]);
    assert_eq!(writers.create(1, "cy", "transfers", &[transfer(2, &[])]).await, [FULL]);
    assert_eq!(writers.create(1, "cy", "steps", &holds).await, ["exists"; 4]);
    assert_eq!(writers.create(1, "cy", "transfers", &pendings).await, ["exists"]);

    // Admission rewrites these two requests, which must keep their authors.
    let steps = [linked(step("void", "a")), hold("e"), capture("a")];
    assert_eq!(writers.create(1, "cy", "steps", &steps).await, [FULL, FULL, "created"]);
    let mut post = transfer(3, &["post_pending_transfer"]);
    post["pending_id"] = json!("1");
    assert_eq!(writers.create(1, "dee", "transfers", &[transfer(2, &[]), post]).await, [FULL, "created"]);

    // However far the provider is beyond its limit, the end of a hold has its own author.
    let group = [linked(step("void", "b")), capture("c")];
    assert_eq!(writers.create(1, "eve", "steps", &group).await, ["created"; 2]);
    assert_eq!(writers.create(1, "fay", "steps", &[step("void", "d")]).await, ["created"]);
    assert_eq!(writers.create(1, "gil", "steps", &[hold("e")]).await, [FULL]);
    assert_eq!(writers.create(1, "ann", "steps", &[hold("e")]).await, ["created"]);

    let mut authors = writers.authors_of_events().await;
    authors.dedup();
    let expected = ["ann", "bob", "cy", "dee", "eve", "fay", "ann"].map(|subject| format!("oidc:corp:{subject}"));
    assert_eq!(authors, expected);

    let address = &writers.fixture.cluster.node(1).addresses.metrics;
    let is_ratio = |line: &str| line.starts_with("jangbu_oidc_authors_usage_ratio") && line.ends_with(" 3.0");
    until("the metric counts six subjects", async || metrics(address).lines().any(is_ratio).then_some(())).await;
}
