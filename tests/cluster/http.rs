//! The HTTP API over TLS and HTTP/2: each route is open to the roles of its gRPC call.

use std::sync::Arc;

use bytes::Bytes;
use jangbu_tests::{Certs, Cluster, Settings, Sizes, until_ok};
use jangbu_transport::Transport;
use serde_json::Value;
use tonic::codegen::http::Request;

const ONE: Settings = Settings { nodes_count: 1, sizes: Sizes::Small, tls: true };
const ROLES: [&str; 8] = ["reader", "writer", "freezer", "account-admin", "operator", "auditor", "admin", "backup"];

/// The documented roles of each route, written down independently of the node's table. `None`: open to all.
fn promised(method: &str, path: &str) -> Option<&'static [&'static str]> {
    match (method, path) {
        (_, "/v1/" | "/v1/openapi.json") => None,
        ("get", "/v1/ledgers") => Some(&ROLES),
        ("put", "/v1/accounts/{id}") | ("post", "/v1/accounts") => Some(&["writer"]),
        ("put", "/v1/ledgers/{ledger}/accounts/{name}") => Some(&["writer"]),
        ("put" | "post", _) if path.contains("/transactions") => Some(&["writer"]),
        ("put", _) | ("post", "/v1/transfers") => Some(&["writer", "freezer", "account-admin"]),
        _ => Some(&["reader", "writer", "freezer", "account-admin", "auditor"]),
    }
}

/// Sends one request over HTTP/2, and returns the status and the JSON of the response.
pub(crate) async fn call(
    transport: &Arc<dyn Transport>,
    address: &str,
    method: &str,
    path: &str,
    body: &str,
) -> Result<(u16, Value), String> {
    let io = transport.connect(address.to_owned()).await.map_err(|error| error.to_string())?;
    let (sender, connection) = h2::client::handshake(io).await.map_err(|error| error.to_string())?;
    tokio::spawn(async move { drop(connection.await) });
    let mut request = Request::builder().method(method.to_uppercase().as_str()).uri(format!("https://{address}{path}"));
    request = request.header("content-type", "application/json");
    if let Some(token) = transport.token() {
        request = request.header("authorization", format!("Bearer {}", token.current().reveal()));
    }
    let request = request.body(()).expect("a request");
    let mut sender = sender.ready().await.map_err(|error| error.to_string())?;
    let (answer, mut sending) = sender.send_request(request, false).map_err(|error| error.to_string())?;
    // An error: it was answered before its body arrived.
    let _ = sending.send_data(Bytes::from(body.to_owned()), true);
    let answer = answer.await.map_err(|error| error.to_string())?;
    let status = answer.status().as_u16();
    let mut incoming = answer.into_body();
    let mut text = Vec::new();
    while let Some(data) = incoming.data().await {
        let data = data.map_err(|error| error.to_string())?;
        let _ = incoming.flow_control().release_capacity(data.len()); // the stream has ended
        text.extend_from_slice(&data);
    }
    Ok((status, serde_json::from_slice(&text).unwrap_or_default()))
}

#[tokio::test(flavor = "multi_thread")]
async fn each_route_is_open_to_exactly_the_roles_of_its_call() {
    let cluster = Cluster::start_with(ONE).await;
    let certs: Certs = cluster.certs.clone().expect("it is secured");
    let address = cluster.node(1).addresses.api.clone();
    let anonymous = certs.transport(None);
    let document = async || call(&anonymous, &address, "get", "/v1/openapi.json", "").await;
    let (_, document) = until_ok("the document is open to all", document).await;
    let paths = document["paths"].as_object().expect("it names the routes");
    let routes: Vec<(String, String)> = paths
        .iter()
        .flat_map(|(path, methods)| {
            let methods = methods.as_object().expect("methods").keys();
            methods.map(|method| (method.clone(), path.clone())).collect::<Vec<_>>()
        })
        .collect();
    assert!(routes.len() >= 15, "{routes:?}");

    let mut callers = vec![("no credentials".to_owned(), anonymous.clone(), None)];
    callers.extend(
        ROLES.map(|role| (role.to_owned(), certs.transport(Some(certs.client(role, role, "all"))), Some(role))),
    );
    let tokens = crate::access_control::all_tokens(&cluster, &certs).await;
    callers.extend(tokens.into_iter().map(|(caller, token, role)| (caller, certs.transport_with_token(&token), role)));
    for (caller, transport, role) in &callers {
        for (method, path) in &routes {
            let segments: Vec<&str> =
                path.split('/').map(|part| if part.starts_with('{') { "1" } else { part }).collect();
            let answer = call(transport, &address, method, &segments.join("/"), "{}").await;
            let (status, body) = answer.unwrap_or_else(|error| panic!("{caller}: {method} {path}: {error}"));
            let is_let_in = !matches!(status, 401 | 403);
            let wanted = promised(method, path).is_none_or(|roles| role.is_some_and(|role| roles.contains(&role)));
            assert_eq!(is_let_in, wanted, "{caller}: {method} {path}: {status} {body}");
            if !is_let_in {
                let reason = match caller.as_str() {
                    _ if role.is_some() => "ROLE_MISSING",
                    "token expired" => "IDENTITY_EXPIRED",
                    "token revoked" => "IDENTITY_REVOKED",
                    _ => "NO_IDENTITY",
                };
                assert_eq!((&body["reason"], &body["done"]), (&reason.into(), &"no".into()), "{method} {path}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_of_some_ledgers_gets_their_change_events_and_no_others() {
    let cluster = Cluster::start_with(ONE).await;
    let certs: Certs = cluster.certs.clone().expect("it is secured");
    let address = cluster.node(1).addresses.api.clone();
    let all = certs.transport(Some(certs.client("all", "writer", "all")));
    for ledger in [700, 710] {
        for id in [ledger, ledger + 1] {
            let account = format!(r#"{{"ledger": {ledger}, "code": 1, "flags": ["history"]}}"#);
            let (status, body) = call(&all, &address, "put", &format!("/v1/accounts/{id}"), &account).await.unwrap();
            assert_eq!(status, 201, "{body}");
        }
        let from = ledger;
        let to = ledger + 1;
        let payment = format!(
            r#"{{"debit_account_id": "{from}", "credit_account_id": "{to}", "amount": "5", "ledger": {ledger}, "code": 1}}"#
        );
        let (status, body) = call(&all, &address, "put", &format!("/v1/transfers/{ledger}"), &payment).await.unwrap();
        assert_eq!(status, 201, "{body}");
    }
    let some = certs.transport(Some(certs.client("some", "reader", "710")));
    let ledgers = async |caller: &Arc<dyn Transport>| {
        let (status, body) = call(caller, &address, "get", "/v1/events", "").await.expect("a response");
        assert_eq!(status, 200, "{body}");
        let events = body["events"].as_array().expect("events").clone();
        events.iter().map(|event| event["transfer"]["ledger"].as_u64().expect("a ledger")).collect::<Vec<_>>()
    };
    assert_eq!(ledgers(&all).await, [700, 710]);
    assert_eq!(ledgers(&some).await, [710]);
    let (status, _) = call(&some, &address, "get", "/v1/accounts/700", "").await.expect("a response");
    assert_eq!(status, 404, "an account of another ledger is as if it didn't exist");
    for list in ["transfers", "balances"] {
        for (account, expected) in [(700, (404, None)), (710, (200, Some(1)))] {
            let (status, body) =
                call(&some, &address, "get", &format!("/v1/accounts/{account}/{list}"), "").await.unwrap();
            assert_eq!((status, body[list].as_array().map(Vec::len)), expected, "{list} of {account}: {body}");
        }
    }
    let head = call(&some, &address, "head", "/v1/accounts/710", "").await;
    assert_eq!(head, Ok((200, Value::Null)), "the response to HEAD has no body");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_identity_over_its_limit_gets_429_and_others_are_served() {
    let cluster = crate::hostile_clients::cluster("identity_calls_per_second = 20", true).await;
    let certs: Certs = cluster.certs.clone().expect("it is secured");
    let [greedy, modest] = ["greedy", "modest"].map(|name| certs.transport(Some(certs.client(name, "reader", "all"))));
    let ask = async |caller: &Arc<dyn Transport>| {
        call(caller, &cluster.node(1).addresses.api, "get", "/v1/accounts?read=local", "").await.expect("a response")
    };
    // No more at once than may begin their handshakes: a busy node closes connections that wait.
    let mut answers = Vec::new();
    for _ in 0..12 {
        answers.extend(futures_util::future::join_all((0..8).map(|_| ask(&greedy))).await);
    }
    let (_, refusal) = answers.iter().find(|(status, _)| *status == 429).expect("some are refused");
    assert!(refusal["done"] == "no" && refusal["retry_after_ms"].is_u64(), "{refusal}");
    assert_eq!(ask(&modest).await.0, 200);
}
