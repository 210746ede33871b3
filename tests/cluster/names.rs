//! A tenant can't learn, claim or block another tenant's names, and declarations survive a restore and a recovery.
//!
//! Not here: the rules of names (`node/tests`), and the commands that declare ledgers (`ledger_commands.rs`).

use std::sync::Arc;

use jangbu_ledger::AccountId;
use jangbu_proto::{
    chart::PAYMENT_KIND,
    cluster::v1::{DeclareLedger, DeclareLedgerRequest},
    jangbu::v1::{AccountKind, AccountType, Declaration, ListLedgersRequest, TransferKind},
    reason,
};
use jangbu_tests::{Cluster, NodeClient, Settings, Sizes, fixture::new_node_options};
use jangbu_transport::Transport;
use serde_json::{Value, json};
use tonic::Status;

use crate::{
    command::{SUCCESS, exits, json_standalone},
    recover::recover,
};

const OWN: u32 = 701;
const FOREIGN: u32 = 702;
const UNDECLARED: u32 = 703;

/// Returns a first declaration, with the kinds `bank` and `wallet`.
pub(crate) fn declaration(name: &str, number: u32) -> Declaration {
    let kind = |name: &str, code: u32, account_type: AccountType, key: &str| AccountKind {
        name: name.into(),
        code,
        r#type: account_type.into(),
        key: key.into(),
        ..AccountKind::default()
    };
    Declaration {
        name: name.into(),
        number,
        currency: "EUR".into(),
        decimals: 2,
        accounts: vec![kind("bank", 10, AccountType::Asset, ""), kind("wallet", 11, AccountType::Liability, "text")],
        transfers: vec![TransferKind { name: PAYMENT_KIND.into(), code: 1, label: String::new() }],
        revision: 1,
        ..Declaration::default()
    }
}

pub(crate) async fn declare(admin: &NodeClient, declaration: Declaration) -> Result<(), Status> {
    let declare = Some(DeclareLedger { declaration: Some(declaration), correct: false });
    admin.admin().declare_ledger(DeclareLedgerRequest { declare }).await?;
    Ok(())
}

async fn declarations(client: &NodeClient) -> Vec<Declaration> {
    client.ledger().list_ledgers(ListLedgersRequest { read: None }).await.expect("it serves").into_inner().ledgers
}

fn payment(from: &str, to: &str) -> Value {
    json!({ "items": [{ "amount": "500", "code": 1, "sources": [{ "account_id": from }], "to": to }] })
}

fn transfer(debit: &str, credit: &str) -> Value {
    json!({ "debit_account_id": debit, "credit_account_id": credit, "amount": "1", "ledger": OWN, "code": 1 })
}

/// A client of one node, over both protocols.
struct Caller {
    grpc: NodeClient,
    transport: Arc<dyn Transport>,
    api_address: String,
}

impl Caller {
    /// Creates a writer and admin of these ledgers.
    fn new(cluster: &Cluster, name: &str, ledgers: &str) -> Caller {
        let certs = cluster.certs.as_ref().expect("the cluster has TLS");
        let transport = certs.transport(Some(certs.client(name, "writer,admin", ledgers)));
        let addresses = &cluster.node(1).addresses;
        let grpc = NodeClient::new(transport.clone(), &addresses.client);
        Caller { grpc, transport, api_address: addresses.api.clone() }
    }

    async fn call(&self, method: &str, path: &str, body: &Value) -> (u16, Value) {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        crate::http::call(&self.transport, &self.api_address, method, path, &body).await.expect("a response")
    }

    async fn pay(&self, ledger: &str, id: &str, from: &str, to: &str) {
        let path = format!("/v1/ledgers/{ledger}/transactions/{id}");
        let (status, body) = self.call("put", &path, &payment(from, to)).await;
        assert_eq!(status, 201, "{body}");
    }

    /// Sends every request that can have a ledger's name, and returns the responses without that name.
    async fn probe_ledger(&self, name: &str) -> Vec<String> {
        let mut step = payment("bank", "wallet:alice");
        step["ledger_name"] = json!(name);
        step["transaction_id"] = json!("probe");
        step["step"] = json!("pay");
        let requests = [
            ("get", format!("/v1/ledgers/{name}/accounts/wallet:alice"), Value::Null),
            ("get", format!("/v1/ledgers/{name}/accounts/unknown_kind"), Value::Null),
            ("put", format!("/v1/ledgers/{name}/accounts/wallet:alice"), Value::Null),
            ("get", format!("/v1/ledgers/{name}/transactions/top-up"), Value::Null),
            ("put", format!("/v1/ledgers/{name}/transactions/probe"), payment("bank", "wallet:alice")),
            ("put", format!("/v1/ledgers/{name}/transactions/top-up/void"), json!({})),
            ("post", "/v1/transactions".into(), json!({ "steps": [step] })),
        ];
        self.responses_without(name, &requests).await
    }

    /// Sends the requests that can have the id of a foreign named account, and returns the responses without that id.
    async fn probe_account(&self, name: &str) -> Vec<String> {
        let id = AccountId::named(FOREIGN, name).0.to_string();
        let bank = AccountId::named(OWN, "bank").0.to_string();
        let mut conditional = payment("bank", "wallet:own");
        conditional["conditions"] = json!([{ "account_id": id, "min_balance": "0" }]);
        let mut optional = payment("bank", "wallet:own");
        optional["items"][0]["sources"] =
            json!([{ "account_id": id, "up_to_balance": true }, { "account_id": "bank" }]);

        // Each probe needs unused ids. Those that contain the account's id are removed from the responses with it.
        let step_path = |suffix: &str| format!("/v1/ledgers/own/transactions/{id}-{suffix}");
        let requests = [
            ("get", format!("/v1/accounts/{id}"), Value::Null),
            ("get", format!("/v1/accounts/{id}/transfers"), Value::Null),
            ("get", format!("/v1/accounts/{id}/balances"), Value::Null),
            ("post", "/v1/accounts/lookup".into(), json!({ "ids": [id] })),
            ("get", format!("/v1/ledgers/{FOREIGN}/accounts/{name}"), Value::Null),
            ("put", format!("/v1/accounts/{id}"), json!({ "ledger": OWN, "code": 11, "reference": name })),
            ("put", format!("/v1/accounts/{id}"), json!({ "ledger": FOREIGN, "code": 11, "reference": name })),
            ("put", format!("/v1/transfers/{id}1"), transfer(&id, &bank)),
            ("put", format!("/v1/transfers/{id}2"), transfer(&bank, &id)),
            ("put", format!("/v1/transfers/{id}3"), transfer(&id, "1")),
            ("put", step_path("from"), payment(&id, "wallet:own")),
            ("put", step_path("to"), payment("bank", &id)),
            ("put", step_path("conditional"), conditional),
            ("put", step_path("optional"), optional),
        ];
        self.responses_without(&id, &requests).await
    }

    /// Returns each response as text, without `secret` and without the fields that differ between any two calls.
    async fn responses_without(&self, secret: &str, requests: &[(&str, String, Value)]) -> Vec<String> {
        let mut responses = Vec::new();
        for (method, path, body) in requests {
            let (status, mut response) = self.call(method, path, body).await;
            remove_varying_fields(&mut response);
            responses.push(format!("{status} {response}").replace(secret, "SECRET"));
        }
        responses
    }
}

fn remove_varying_fields(value: &mut Value) {
    match value {
        Value::Array(elements) => elements.iter_mut().for_each(remove_varying_fields),
        Value::Object(fields) => {
            fields.retain(|name, _| !matches!(name.as_str(), "log_index" | "read_at" | "timestamp"));
            fields.values_mut().for_each(remove_varying_fields);
        }
        // An explanation has the time of its refusal, in RFC 3339 and before a parenthesis.
        Value::String(text) => *text = Vec::from_iter(text.split(' ').filter(|word| !word.contains("Z)"))).join(" "),
        _ => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_cannot_learn_claim_or_block_the_names_of_another_tenant() {
    let cluster = Cluster::start_with(Settings { nodes_count: 1, sizes: Sizes::Small, tls: true }).await;
    let root = Caller::new(&cluster, "root", "all");
    let tenant = Caller::new(&cluster, "tenant", &format!("{OWN},{UNDECLARED}"));
    let neighbour = Caller::new(&cluster, "neighbour", &FOREIGN.to_string());
    declare(&root.grpc, declaration("own", OWN)).await.unwrap();
    declare(&root.grpc, declaration("acme", FOREIGN)).await.unwrap();
    tenant.pay("own", "top-up", "bank", "wallet:own").await;
    neighbour.pay("acme", "top-up", "bank", "wallet:alice").await;

    assert_eq!(declarations(&tenant.grpc).await, [declaration("own", OWN)]);
    let of_existing_ledger = tenant.probe_ledger("acme").await;
    assert_eq!(of_existing_ledger, tenant.probe_ledger("zeta").await);
    assert!(of_existing_ledger.iter().all(|response| response.starts_with("400")), "{of_existing_ledger:#?}");
    let of_existing_account = tenant.probe_account("wallet:alice").await;
    assert_eq!(of_existing_account, tenant.probe_account("wallet:bob").await);
    // Only the probe with a name is malformed, so all others have reached the ledger.
    let malformed = of_existing_account.iter().filter(|response| response.starts_with("400"));
    assert_eq!(malformed.count(), 1, "{of_existing_account:#?}");

    // A tenant's admin can neither declare a ledger nor rename its own, and isn't told which names are taken.
    let refusal = async |name: &str, number: u32, revision: u64| {
        let refused = declare(&tenant.grpc, Declaration { revision, ..declaration(name, number) }).await.unwrap_err();
        (reason::details(&refused).reason, refused.message().replace(name, "NAME"))
    };
    for (number, revision) in [(UNDECLARED, 1), (UNDECLARED, 2), (OWN, 1), (OWN, 2), (FOREIGN, 2)] {
        assert_eq!(refusal("acme", number, revision).await, refusal("zeta", number, revision).await);
    }
    assert_eq!(refusal("acme", FOREIGN, 2).await.0, reason::LEDGER_NOT_GRANTED);
    let mut extended = Declaration { revision: 2, ..declaration("own", OWN) };
    extended.transfers.push(TransferKind { name: "fee".into(), code: 2, label: String::new() });
    declare(&tenant.grpc, extended.clone()).await.expect("it may extend its own declaration");
    assert_eq!(declarations(&root.grpc).await, [extended, declaration("acme", FOREIGN)]);

    // The names that the tenant has tried to take are still free, and the neighbour's money is untouched.
    declare(&root.grpc, declaration("zeta", UNDECLARED + 1)).await.unwrap();
    neighbour.pay("acme", "gift", "wallet:alice", "wallet:bob").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_and_a_recovery_keep_the_declarations() {
    let mut cluster = Cluster::start_with(Settings { nodes_count: 1, sizes: Sizes::Shipped, tls: false }).await;
    let backup = cluster.node(1).data.with_file_name("backup").display().to_string();
    let top_up = ["transaction", "pay", "top-up", "--ledger", "eur", "--from", "bank", "--to", "wallet:alice"];
    let order = ["transaction", "pay", "order", "--ledger", "eur", "--from", "wallet:alice", "--to", "wallet:bob"];
    let amount = ["--amount", "5.00"];

    // The second declaration follows the first backup.
    let declared = [declaration("eur", OWN), declaration("usd", FOREIGN)];
    for declaration in &declared {
        declare(cluster.client(1), declaration.clone()).await.unwrap();
        exits(SUCCESS, &cluster, &[&top_up[..], &amount].concat());
        exits(SUCCESS, &cluster, &["backup", "run", &backup]);
    }

    let mut restored = Cluster::not_started(Settings { nodes_count: 0, ..Settings::default() });
    let options = new_node_options(&mut restored);
    let mut restore = vec!["backup", "restore", &backup];
    restore.extend(options.iter().map(String::as_str));
    json_standalone(&restore);
    cluster.kill_all();
    recover(&[&cluster.node(1).data.display().to_string(), "--no-backup", "--copy"]);

    for successor in [&mut restored, &mut cluster] {
        successor.start_all();
        successor.until_serving().await;
        exits(SUCCESS, successor, &["resume", "writes"]);
        assert_eq!(declarations(successor.client(successor.ids()[0])).await, declared);
        exits(SUCCESS, successor, &[&order[..], &amount].concat());
    }
}
