//! Tests declared ledgers and named accounts through HTTP and gRPC: opening, retries, limits and names in responses.
//!
//! Not here: the formats of names (`proto/src/names/tests.rs`), and tenants (`tests/cluster`).

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::stream;
use jangbu_ledger::{AccountId, StepStatus};
use jangbu_node::Environment;
use jangbu_proto::{
    cluster::v1::{DeclareLedger, DeclareLedgerRequest, Resource, TakeSnapshotRequest},
    jangbu::v1::{self, AccountKind, AccountType, Declaration, TransferKind, submit_reply::Outcome},
    reason::{MALFORMED, QUOTA_EXCEEDED, WRONG_VERSION},
};
use jangbu_raft_store::{blocking::Work, control::VERSION_WITH_NAMES};
use serde_json::{Value, json};
use tonic::{Code, Request};

use crate::{
    harness::{Cluster, intercepted, reason, slow_elections, uint},
    http::Answer,
    quotas::hold_back,
};

pub const EUR: u32 = 978;
const WALLET_CODE: u32 = 11;
const PAYMENT_CODE: u32 = 21;

pub fn declaration(name: &str, number: u32) -> Declaration {
    let kind = |name: &str, code: u32, account_type: AccountType, key: &str| AccountKind {
        name: name.into(),
        code,
        r#type: account_type.into(),
        key: key.into(),
        ..AccountKind::default()
    };
    let accounts = vec![
        kind("bank", 10, AccountType::Asset, ""),
        kind("wallet", WALLET_CODE, AccountType::Liability, "text"),
        kind("promo", 12, AccountType::Liability, "text"),
        AccountKind { must_exist: true, ..kind("shop", 13, AccountType::Liability, "text") },
    ];
    let transfer = |name: &str, code: u32| TransferKind { name: name.into(), code, label: String::new() };
    let transfers = vec![transfer("payment", PAYMENT_CODE), transfer("fee", 22)];
    let currency = "EUR".into();
    Declaration { name: name.into(), number, currency, accounts, transfers, revision: 1, ..Declaration::default() }
}

impl Cluster {
    pub async fn with_eur(count: u64) -> Self {
        let cluster = Self::of(count).await;
        cluster.declare_through(1, declaration("eur", EUR)).await;
        cluster
    }

    pub async fn declare_through(&self, id: u64, declaration: Declaration) {
        let declare = Some(DeclareLedger { declaration: Some(declaration), correct: false });
        self.operator(id).await.declare_ledger(DeclareLedgerRequest { declare }).await.expect("it is declared");
    }

    /// Sends a request for a path below the ledger `eur` to node 1.
    pub async fn in_eur(&self, method: &str, path: &str, body: Option<&Value>) -> Answer {
        self.http(1, method, &format!("/v1/ledgers/eur/{path}"), body).await
    }

    async fn pay_in_eur(&self, transaction_id: &str, from: &str, to: &str) -> Answer {
        self.in_eur("PUT", &format!("transactions/{transaction_id}"), Some(&payment(from, to))).await
    }

    async fn is_open(&self, name: &str) -> bool {
        let answer = self.in_eur("GET", &format!("accounts/{name}"), None).await;
        assert_eq!(answer.status, 200, "{answer:?}");
        answer.body["account"]["timestamp"] != "0"
    }
}

pub fn id_of(name: &str) -> String {
    AccountId::named(EUR, name).to_string()
}

/// Returns the body of a payment of 5, which asks for its legs.
fn payment(from: &str, to: &str) -> Value {
    json!({"items": [{"amount": "5", "sources": [{"account_id": from}], "to": to}], "include_legs": true})
}

fn numeric_payment(from: &str, to: &str) -> Value {
    let mut body = payment(&id_of(from), &id_of(to));
    body["items"][0]["code"] = json!(PAYMENT_CODE);
    body
}

/// Returns the gRPC form of [`payment`], without its legs.
fn grpc_payment(ledger: &str, transaction_id: &str, from: &str, to: &str) -> v1::CreateTransactionStepsRequest {
    let sources = vec![v1::Source { account_name: from.into(), ..Default::default() }];
    let item = v1::Item { amount: uint(5), sources, to_name: to.into(), ..Default::default() };
    let step = v1::Step {
        ledger_name: ledger.into(),
        transaction_id: transaction_id.into(),
        action: Some(v1::step::Action::Pay(v1::step::Pay { items: vec![item] })),
        ..Default::default()
    };
    v1::CreateTransactionStepsRequest { steps: vec![step] }
}

fn listed_payment(transaction_id: &str, from: &str, to: &str) -> Value {
    let mut step = payment(from, to);
    step["ledger_name"] = json!("eur");
    step["transaction_id"] = json!(transaction_id);
    step["step"] = json!("pay");
    step
}

#[track_caller]
pub fn assert_problem(answer: &Answer, status: u16, reason: &str) {
    assert_eq!((answer.status, answer.body["reason"].as_str()), (status, Some(reason)), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn all_forms_of_a_step_are_retries_of_each_other_and_responses_have_names() {
    let cluster = Cluster::with_eur(3).await;
    let created = cluster.pay_in_eur("top-up", "bank", "wallet:alice").await;
    assert_eq!(created.status, 201, "{created:?}");
    let leg = &created.body["legs"][0];
    let names = ["ledger_name", "kind", "debit_account_name", "credit_account_name"].map(|field| leg[field].clone());
    assert_eq!(names, ["eur", "payment", "bank", "wallet:alice"]);

    let numeric = numeric_payment("bank", "wallet:alice");
    assert_eq!(cluster.http(2, "PUT", "/v1/ledgers/978/transactions/top-up", Some(&numeric)).await.status, 200);
    let mut ledger = cluster.ledger(3).await;
    let request = grpc_payment("eur", "top-up", "bank", "wallet:alice");
    let unary = ledger.create_transaction_steps(request.clone()).await.unwrap().into_inner();
    assert_eq!(unary.results[0].status, StepStatus::Exists.code());
    let submitted = v1::SubmitRequest { steps: Some(request), ..Default::default() };
    let mut replies = ledger.submit(stream::iter([submitted])).await.unwrap().into_inner();
    let outcome = replies.message().await.unwrap().unwrap().outcome;
    assert!(matches!(&outcome, Some(Outcome::Steps(reply)) if reply.results == unary.results), "{outcome:?}");

    let request =
        v1::GetTransactionRequest { ledger_name: "eur".into(), transaction_id: "top-up".into(), ..Default::default() };
    let transaction = ledger.get_transaction(request).await.unwrap().into_inner().transaction.unwrap();
    assert_eq!(transaction.steps[0].legs[0].names.as_ref().unwrap().credit_account_name, "wallet:alice");

    let wallet = cluster.in_eur("GET", "accounts/wallet%3Aalice", None).await.body["account"].clone();
    assert_eq!(["name", "kind", "balance"].map(|field| wallet[field].clone()), ["wallet:alice", "wallet", "5"]);
    let statement = cluster.http(1, "GET", &format!("/v1/accounts/{}/transfers", id_of("bank")), None).await;
    assert_eq!(statement.body["transfers"][0]["credit_account_name"], "wallet:alice");
    let events = cluster.http(1, "GET", "/v1/events", None).await;
    assert_eq!(events.body["events"][0]["debit_account"]["name"], "bank");
    let ledgers = cluster.http(1, "GET", "/v1/ledgers", None).await;
    assert_eq!(ledgers.body["ledgers"][0]["accounts"][1]["type"], "liability");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_step_opens_only_the_accounts_that_it_needs_even_if_it_is_refused() {
    let cluster = Cluster::with_eur(1).await;
    let mut order = payment("wallet:bob", "wallet:carol");
    order["items"][0]["sources"] =
        json!([{"account_id": "promo:bob", "up_to_balance": true}, {"account_id": "wallet:bob"}]);
    let overdrawn = cluster.in_eur("PUT", "transactions/order", Some(&order)).await;
    assert_problem(&overdrawn, 422, "exceeds_credits");
    assert!(overdrawn.body["detail"].as_str().unwrap().contains("`wallet:bob`"), "{overdrawn:?}");
    assert_eq!(cluster.in_eur("GET", "transactions/order", None).await.body["refusal"]["account_name"], "wallet:bob");
    assert!(cluster.is_open("wallet:bob").await && !cluster.is_open("promo:bob").await);

    // The retry is the same step, although its optional source has been opened meanwhile.
    assert_eq!(cluster.pay_in_eur("grant", "bank", "promo:bob").await.status, 201);
    assert_problem(&cluster.in_eur("PUT", "transactions/order", Some(&order)).await, 422, "exceeds_credits");

    let mistyped = cluster.pay_in_eur("a", "bank", "shop:luigi").await;
    assert_problem(&mistyped, 422, "account_not_found");
    assert_eq!(mistyped.body["refusal"]["account_name"], "shop:luigi");
    for status in [201, 200] {
        assert_eq!(cluster.in_eur("PUT", "accounts/shop:luigi", None).await.status, status);
    }
    assert_eq!(cluster.pay_in_eur("b", "bank", "shop:luigi").await.status, 201);

    let steps = [listed_payment("c", "bank", "wallet:dave"), listed_payment("d", "bank", "wallet:None")];
    let malformed = cluster.http(1, "POST", "/v1/transactions", Some(&json!({"steps": steps}))).await;
    assert_problem(&malformed, 400, MALFORMED);
    assert_eq!(malformed.body["field"], "steps[1].items[0].to");
    assert!(!cluster.is_open("wallet:dave").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_account_must_match_its_kind_but_may_be_closed_frozen_or_given_a_limit() {
    let cluster = Cluster::with_eur(1).await;
    assert_eq!(cluster.pay_in_eur("top-up", "bank", "wallet:alice").await.status, 201);
    let changes = [
        json!({"flags": ["setting_limit"], "limit": "7"}),
        json!({"flags": ["freezing"]}),
        json!({"flags": ["unfreezing"]}),
        json!({"flags": ["pending", "closing_debit"], "amount": "0"}),
    ];
    for (id, mut change) in (1..).zip(changes) {
        change["debit_account_id"] = json!(id_of("wallet:alice"));
        change["credit_account_id"] = json!(id_of("bank"));
        change["ledger"] = json!(EUR);
        change["code"] = json!(1);
        let changed = cluster.http(1, "PUT", &format!("/v1/transfers/{id}"), Some(&change)).await;
        assert_eq!(changed.status, 201, "{changed:?}");
        assert_eq!(cluster.pay_in_eur("top-up", "bank", "wallet:alice").await.status, 200);
        assert_eq!(cluster.in_eur("PUT", "accounts/wallet:alice", None).await.status, 200);
    }
    assert_problem(&cluster.pay_in_eur("again", "bank", "wallet:alice").await, 422, "credit_account_already_closed");

    let unlimited = json!({"ledger": EUR, "code": WALLET_CODE, "reference": "wallet:eve"});
    let path = format!("/v1/accounts/{}", id_of("wallet:eve"));
    assert_eq!(cluster.http(1, "PUT", &path, Some(&unlimited)).await.status, 201);
    assert_problem(&cluster.pay_in_eur("overdraft", "wallet:eve", "bank").await, 400, "REFUSED");
    assert_problem(&cluster.in_eur("PUT", "accounts/wallet:eve", None).await, 400, "REFUSED");
    assert_problem(&cluster.in_eur("GET", "accounts/wallet:eve", None).await, 400, "REFUSED");

    // A client must not be told that nothing was done if the numeric form has been booked.
    let numeric = numeric_payment("wallet:eve", "bank");
    assert_eq!(cluster.in_eur("PUT", "transactions/overdraft", Some(&numeric)).await.status, 201);
    assert_eq!(cluster.pay_in_eur("overdraft", "wallet:eve", "bank").await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_capture_that_names_the_payee_of_a_held_item_keeps_its_code() {
    let cluster = Cluster::with_eur(1).await;
    let held = json!({"amount": "10", "code": 7, "sources": [{"account_id": "bank"}], "to": "wallet:alice"});
    let hold = json!({"items": [held], "hold": {}});
    assert_eq!(cluster.in_eur("PUT", "transactions/ride", Some(&hold)).await.status, 201);
    for (to, status) in [("wallet:alice".to_owned(), 201), (id_of("wallet:alice"), 200)] {
        let capture = json!({"items": [{"amount": "10", "to": to}]});
        assert_eq!(cluster.in_eur("PUT", "transactions/ride/capture", Some(&capture)).await.status, status);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_of_accounts_refuses_only_the_steps_that_need_a_new_account() {
    let cluster = Cluster::with_eur(1).await;
    assert_eq!(cluster.pay_in_eur("top-up", "bank", "wallet:alice").await.status, 201);
    cluster.set_quota(Resource::Accounts, Some(EUR), 3).await;
    let mut linked = listed_payment("c", "bank", "wallet:alice");
    linked["linked"] = json!(true);
    let steps = json!({"steps": [
        listed_payment("a", "bank", "wallet:bob"),
        listed_payment("b", "bank", "wallet:carol"),
        linked,
        listed_payment("d", "bank", "wallet:carol"),
        {"ledger_name": "eur", "transaction_id": "b", "step": "refund", "refund_id": "r", "all": true},
        listed_payment("e", "bank", "wallet:alice"),
    ]});
    let statuses = async || {
        let answer = cluster.http(1, "POST", "/v1/transactions", Some(&steps)).await;
        Vec::from_iter(answer.body["results"].as_array().unwrap().iter().map(|result| result["status"].clone()))
    };
    let full = "quota_exceeded";
    assert_eq!(statuses().await, ["created", full, full, full, full, "created"]);
    assert_problem(&cluster.pay_in_eur("b", "bank", "wallet:carol").await, 403, "QUOTA_EXCEEDED");

    cluster.set_quota(Resource::Accounts, Some(EUR), 4).await;
    assert_eq!(statuses().await, ["exists", "created", "created", "created", "created", "exists"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exhausted_quota_does_not_reveal_whether_another_ledger_has_a_named_account() {
    let cluster = Cluster::with_eur(1).await;
    cluster.open_accounts().await;
    cluster.set_quota(Resource::Accounts, Some(1), 2).await;
    let in_ledger_1 = (AccountId::named(EUR, "wallet:alice").0, 1);
    let existing = (1, 1);

    for is_open in [false, true] {
        if is_open {
            assert_eq!(cluster.in_eur("PUT", "accounts/wallet:alice", None).await.status, 201);
        }
        assert_eq!(cluster.is_open("wallet:alice").await, is_open);
        assert_eq!(cluster.accounts(1, &[in_ledger_1]).await.unwrap_err(), QUOTA_EXCEEDED);
        assert_eq!(cluster.accounts(1, &[in_ledger_1, existing]).await.unwrap(), ["quota_exceeded", "exists"]);
    }

    // A retry in the account's own ledger still passes an exhausted quota.
    cluster.set_quota(Resource::Accounts, Some(EUR), 1).await;
    assert_eq!(cluster.in_eur("PUT", "accounts/wallet:alice", None).await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_follower_opens_an_account_again_and_never_calls_a_declared_ledger_unknown() {
    let gates: [Arc<Mutex<Option<Vec<Work>>>>; 3] = Default::default();
    let kept = gates.clone();
    let environment_of = move |id: u64| {
        let held = kept[id as usize - 1].clone();
        intercepted(Environment::production(), move |lane, work| hold_back(&held, lane, work))
    };
    let cluster = Cluster::in_environments(3, slow_elections, environment_of).await;
    let leader = cluster.leader(1).await;
    let follower = cluster.a_follower().await;
    cluster.declare_through(leader, declaration("eur", EUR)).await;
    cluster.open_accounts().await;
    cluster.pay(leader, 1, 1).await;
    cluster.until_equal().await;
    cluster.operator(follower).await.take_snapshot(TakeSnapshotRequest {}).await.unwrap();

    // The follower reads the repeated id from its disk, and applies nothing from there on.
    let gate = &gates[follower as usize - 1];
    *gate.lock().unwrap() = Some(Vec::new());
    cluster.pay(leader, 1, 1).await;
    cluster.declare_through(leader, declaration("usd", 840)).await;
    for (node, transaction_id) in [(leader, "a"), (follower, "b")] {
        let request = grpc_payment("eur", transaction_id, "bank", "wallet:alice");
        let reply = cluster.ledger(node).await.create_transaction_steps(request).await.unwrap().into_inner();
        assert_eq!(reply.results[0].status, StepStatus::Created.code());
    }

    let in_usd = || Request::new(grpc_payment("usd", "a", "bank", "wallet:alice"));
    let mut impatient = in_usd();
    impatient.set_timeout(Duration::from_millis(300));
    let unanswered = cluster.ledger(follower).await.create_transaction_steps(impatient).await.unwrap_err();
    assert_ne!(reason(&unanswered), MALFORMED);

    let held = gate.lock().unwrap().take();
    held.into_iter().flatten().for_each(|work| work());
    cluster.until_ready(follower).await;
    cluster.until_equal().await;
    let reply = cluster.ledger(follower).await.create_transaction_steps(in_usd()).await.unwrap().into_inner();
    assert_eq!(reply.results[0].status, StepStatus::Created.code());
}

#[tokio::test(flavor = "multi_thread")]
async fn before_the_upgrade_is_finalized_a_name_gets_an_error_that_says_so() {
    let cluster = Cluster::adjusted(1, |config| config.limits.cluster_version_max = VERSION_WITH_NAMES - 1).await;
    let request = grpc_payment("eur", "a", "bank", "wallet:alice");
    let error = cluster.ledger(1).await.create_transaction_steps(request).await.unwrap_err();
    assert_eq!((error.code(), reason(&error).as_str()), (Code::FailedPrecondition, WRONG_VERSION));
    assert!(error.message().contains("jangbu upgrade finalize"), "{error}");
    assert_problem(&cluster.http(1, "GET", "/v1/ledgers/978/accounts/bank", None).await, 400, WRONG_VERSION);
    assert_eq!(cluster.http(1, "GET", "/v1/ledgers", None).await.body["ledgers"], json!([]));
}
