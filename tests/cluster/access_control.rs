//! Authentication and authorization of every call: certificates, roles, ledgers and tokens.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{StreamExt, future::join_all, stream};
use jangbu_ledger::{Account, AccountId, Transfer, TransferFlags, TransferId};
use jangbu_proto::{
    batch::Packed,
    cluster::v1::{self as cluster, Envelope, RevokeTokenRequest, Vote, VoteRequest, peer_client::PeerClient},
    jangbu::v1 as wire,
    reason,
    token::BearerToken,
};
use jangbu_tests::{
    ACCOUNTS, Addresses, Certs, Cluster, Consistency, DEADLINE, LEDGER, NodeClient, Settings, Signal, Workload,
    check_history, open_accounts, payment, until,
};
use jangbu_transport::{CertificateFiles, Channel, Http2Settings, Transport, channel};
use prost::Message as _;
use prost_types::FileDescriptorProto;
use serde_json::{Value, json};
use tonic::{Code, Request, Status, codegen::http::uri::PathAndQuery};
use tonic_prost::ProstCodec;
use tonic_reflection::pb::v1::{
    ServerReflectionRequest, server_reflection_client::ServerReflectionClient,
    server_reflection_request::MessageRequest, server_reflection_response::MessageResponse,
};

use crate::command::{CONFLICT, DENIED, SUCCESS, USAGE, exits};

const SECURED: Settings = Settings { nodes_count: 3, sizes: jangbu_tests::Sizes::Small, tls: true };
const ONE: Settings = Settings { nodes_count: 1, ..SECURED };

const ROLES: [&str; 8] = ["reader", "writer", "freezer", "account-admin", "operator", "auditor", "admin", "backup"];

/// The documented roles of each call, written down independently of the node's table.
fn promised(call: &str) -> Option<&'static [&'static str]> {
    Some(match call {
        "jangbu.v1.Ledger/CreateAccounts"
        | "jangbu.v1.Ledger/CreateTransactionSteps"
        | "jangbu.v1.Ledger/OpenNamedAccount" => &["writer"],
        "jangbu.v1.Ledger/CreateTransfers" | "jangbu.v1.Ledger/CreateTransfer" | "jangbu.v1.Ledger/Submit" => {
            &["writer", "freezer", "account-admin"]
        }
        "jangbu.v1.Ledger/LookupAccounts"
        | "jangbu.v1.Ledger/LookupTransfers"
        | "jangbu.v1.Ledger/GetAccountTransfers"
        | "jangbu.v1.Ledger/BatchGetAccountTransfers"
        | "jangbu.v1.Ledger/GetNamedAccount"
        | "jangbu.v1.Ledger/GetStepStatement"
        | "jangbu.v1.Ledger/ListAccounts"
        | "jangbu.v1.Ledger/GetStatement"
        | "jangbu.v1.Ledger/GetTransfer"
        | "jangbu.v1.Ledger/GetTransaction"
        | "jangbu.v1.Ledger/LookupRefusals"
        | "jangbu.v1.Ledger/GetAccountBalances"
        | "jangbu.v1.Ledger/GetBalanceAt"
        | "jangbu.v1.Ledger/QueryAccounts"
        | "jangbu.v1.Ledger/QueryTransfers"
        | "jangbu.v1.Ledger/GetChangeEvents" => &["reader", "writer", "freezer", "account-admin", "auditor"],
        "cluster.v1.Operator/Status" | "cluster.v1.Operator/Audit" => &["operator", "auditor", "admin", "backup"],
        "cluster.v1.Operator/Identify"
        | "cluster.v1.Operator/Verify"
        | "cluster.v1.Operator/ListQuotas"
        | "cluster.v1.Operator/ListTokens" => &["operator", "auditor", "admin"],
        "cluster.v1.Operator/CreateToken" | "cluster.v1.Operator/RevokeToken" | "cluster.v1.Operator/DeclareLedger" => {
            &["admin"]
        }
        "cluster.v1.Operator/Initialize"
        | "cluster.v1.Operator/AddMember"
        | "cluster.v1.Operator/PromoteMember"
        | "cluster.v1.Operator/UpdateMember"
        | "cluster.v1.Operator/LocateMembers"
        | "cluster.v1.Operator/RemoveMember"
        | "cluster.v1.Operator/MoveLeader"
        | "cluster.v1.Operator/Drain"
        | "cluster.v1.Operator/FinalizeUpgrade"
        | "cluster.v1.Operator/ForgetBackup"
        | "cluster.v1.Operator/AcceptClock"
        | "cluster.v1.Operator/AcknowledgeLogTime"
        | "cluster.v1.Operator/SetQuota"
        | "cluster.v1.Operator/ChangeSuspension" => &["operator", "admin"],
        "cluster.v1.Operator/ReadSnapshot"
        | "cluster.v1.Operator/ReadLog"
        | "cluster.v1.Operator/RecordBackup"
        | "cluster.v1.Operator/ReportBackup"
        | "cluster.v1.Operator/TakeSnapshot" => &["operator", "admin", "backup"],
        "jangbu.v1.Ledger/ListLedgers" | "grpc.reflection.v1.ServerReflection/ServerReflectionInfo" => &ROLES,
        _ => return None,
    })
}

/// Calls that need no role.
fn is_for_anybody(call: &str) -> bool {
    call.starts_with("grpc.health.v1.Health/")
}

#[tokio::test(flavor = "multi_thread")]
async fn every_call_is_refused_to_a_client_that_was_not_granted_it() {
    let cluster = Cluster::start_with(ONE).await;
    let certs = cluster.certs.clone().expect("it is secured");
    let calls = calls_of(cluster.client(1)).await;
    assert!(calls.len() >= 29, "reflection names them all: {calls:?}");
    let unknown: Vec<&String> = calls.iter().filter(|call| !is_for_anybody(call) && promised(call).is_none()).collect();
    assert!(unknown.is_empty(), "their roles are not documented: {unknown:?}");

    let elsewhere = Certs::new(&certs.dir.join("elsewhere"));
    let foreign = elsewhere.client("foreign", &ROLES.join(","), "all");
    let strangers: Vec<(&str, Option<CertificateFiles>)> = vec![
        ("anonymous", None),
        ("wrong CA", Some(foreign)),
        ("expired", Some(certs.expired_client("late", &ROLES.join("+"), "all"))),
        (
            "another cluster",
            Some(certs.client_with_uri("other", "jangbu://other/client/a?roles=admin+writer&ledgers=all")),
        ),
        ("no identity", Some(certs.client_with_uri("nameless", "https://example.org/"))),
        ("no role", Some(certs.client_with_uri("idle", "jangbu://test/client/idle"))),
    ];
    let mut tried = 0;
    for (who, own) in strangers {
        let client = client_of(&cluster, &certs, own);
        for call in &calls {
            let answer = make(&client, call).await;
            let let_in = is_let_in(&answer);
            let wanted = is_for_anybody(call) && !["wrong CA", "expired"].contains(&who);
            assert_eq!(let_in, wanted, "{who}: {call}: {answer:?}");
            tried += 1;
        }
    }
    for role in ROLES {
        let client = client_of(&cluster, &certs, Some(certs.client(role, role, "all")));
        for call in &calls {
            let answer = make(&client, call).await;
            let wanted = is_for_anybody(call) || promised(call).is_some_and(|roles| roles.contains(&role));
            assert_eq!(is_let_in(&answer), wanted, "{role}: {call}: {answer:?}");
            if let (false, Some(status)) = (wanted, answer) {
                assert_eq!(reason::details(&status).reason, reason::ROLE_MISSING, "{role}: {call}: {status:?}");
            }
            tried += 1;
        }
    }
    let tenant = client_of(&cluster, &certs, Some(certs.client("tenant", "operator,admin,backup", "7")));
    let needs_all_ledgers = |call: &str| matches!(promised(call), Some(["operator", "admin", ..]));
    for call in calls.iter().filter(|call| needs_all_ledgers(call)) {
        let refused = make(&tenant, call).await.unwrap_or_else(|| panic!("a tenant may call {call}"));
        assert_eq!(reason::details(&refused).reason, reason::LEDGER_NOT_GRANTED, "{call}: {refused:?}");
    }
    tried += every_call_with_tokens(&cluster, &certs, &calls).await;
    println!("{} calls, {tried} times tried", calls.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn each_event_of_a_write_needs_its_role_over_every_protocol() {
    let mut cluster = Cluster::start_with(ONE).await;
    let certs = cluster.certs.clone().expect("it is secured");
    open_accounts(&cluster, 1).await;
    let [pay, freeze, unfreeze, limit] =
        [TransferFlags::NONE, TransferFlags::FREEZING, TransferFlags::UNFREEZING, TransferFlags::SETTING_LIMIT];
    // The roles of the caller, the flags of its transfers, and the roles that the refusal names.
    let rows: [(&str, &[TransferFlags], Option<&str>); 10] = [
        ("writer", &[pay, TransferFlags::REFUND], None),
        ("writer", &[pay, freeze], Some("freezer or account-admin")),
        ("writer", &[unfreeze], Some("freezer or account-admin")),
        ("writer", &[limit], Some("account-admin")),
        ("freezer", &[freeze, unfreeze], None),
        ("freezer", &[freeze.with(limit)], Some("account-admin")),
        ("freezer", &[freeze, pay], Some("writer")),
        ("account-admin", &[freeze, unfreeze, limit], None),
        ("account-admin", &[TransferFlags::REFUND], Some("writer")),
        ("writer,freezer", &[unfreeze, pay, freeze], None),
    ];
    for (row, (roles, flags, missing)) in rows.into_iter().enumerate() {
        let transport = certs.transport(Some(certs.client(&format!("row-{row}"), roles, "all")));
        let client = NodeClient::new(transport.clone(), &cluster.node(1).addresses.client);
        let transfers: Vec<Transfer> = flags.iter().map(|&flags| Transfer { flags, ..payment(0) }).collect();
        let called = client.create_transfers(&transfers, Duration::from_secs(5)).await.err();
        let streamed = submit(&client, wire::Operation::CreateTransfers, Packed::of_transfers(&transfers)).await;
        let event = |flags: &TransferFlags| {
            let mut event = json!({"id": "1", "amount": "0", "flags": Vec::from_iter(flags.names())});
            if flags.contains(TransferFlags::SETTING_LIMIT) {
                event["limit"] = json!("0");
            }
            event
        };
        let body = json!({"transfers": Vec::from_iter(flags.iter().map(event))}).to_string();
        let posted =
            crate::http::call(&transport, &cluster.node(1).addresses.api, "post", "/v1/transfers", &body).await;
        let (status, posted) = posted.expect("a response");
        assert_eq!(status, if missing.is_some() { 403 } else { 422 }, "row {row}: {posted}");
        let Some(missing) = missing else {
            assert!(called.is_none() && streamed.is_none(), "row {row}: {called:?} {streamed:?}");
            continue;
        };
        let called = called.unwrap_or_else(|| panic!("row {row} is let in"));
        assert!(called.message().contains(&format!("needs the role {missing};")), "row {row}: {called:?}");
        assert_eq!(streamed.as_deref(), Some(reason::ROLE_MISSING), "row {row}");
    }
    let account_admin = client_of(&cluster, &certs, Some(certs.client("account-admin", "account-admin", "all")));
    let streamed = submit(&account_admin, wire::Operation::CreateAccounts, Packed::of_accounts(&[Account::default()]));
    assert_eq!(streamed.await.as_deref(), Some(reason::ROLE_MISSING));
    cluster.kill_all();
}

/// Sends one request on a stream of its own; returns the reason of its failure.
async fn submit(client: &NodeClient, operation: wire::Operation, Packed { records, texts }: Packed) -> Option<String> {
    let request = wire::SubmitRequest { operation: operation as i32, records, texts, ..Default::default() };
    let mut replies = client.ledger().submit(stream::iter([request])).await.expect("the stream opens").into_inner();
    match replies.next().await.expect("a response").expect("a response").outcome.expect("an outcome") {
        wire::submit_reply::Outcome::Failure(failure) => Some(failure.reason),
        wire::submit_reply::Outcome::Applied(_) | wire::submit_reply::Outcome::Steps(_) => None,
    }
}

/// Creates a valid token of each role, and several invalid tokens. Returns each token with a description, and with its
/// role if it is valid. Needs the certificate `admin`.
pub(crate) async fn all_tokens(cluster: &Cluster, certs: &Certs) -> Vec<(String, BearerToken, Option<&'static str>)> {
    let admin = client_of(cluster, certs, Some(certs.files("client-admin")));
    let mut bearers: Vec<(String, BearerToken, Option<&str>)> = Vec::new();
    for role in ROLES {
        let token = bearer(&format!("role-{role}"));
        create(&admin, &token, role, vec![], 0).await;
        bearers.push((format!("token of a {role}"), token, Some(role)));
    }
    let never_made = bearer("never-made");
    let wrong_secret = BearerToken::new("role-admin", [1; 32]).expect("a name");
    let expired = bearer("expired");
    create(&admin, &expired, "admin", vec![], 1).await;
    let revoked = bearer("revoked");
    create(&admin, &revoked, "admin", vec![], 0).await;
    let revoke = RevokeTokenRequest { token_id: "revoked".into() };
    admin.operator().revoke_token(revoke).await.expect("it was made a moment ago");
    for (what, token) in
        [("never made", never_made), ("wrong secret", wrong_secret), ("expired", expired), ("revoked", revoked)]
    {
        bearers.push((format!("token {what}"), token, None));
    }
    bearers
}

/// Returns how many calls were made.
async fn every_call_with_tokens(cluster: &Cluster, certs: &Certs, calls: &BTreeSet<String>) -> usize {
    let mut tried = 0;
    for (who, token, role) in all_tokens(cluster, certs).await {
        let client = NodeClient::new(certs.transport_with_token(&token), &cluster.node(1).addresses.client);
        for call in calls {
            let answer = make(&client, call).await;
            let is_granted = || role.is_some_and(|role| promised(call).is_some_and(|roles| roles.contains(&role)));
            assert_eq!(is_let_in(&answer), is_for_anybody(call) || is_granted(), "{who}: {call}: {answer:?}");
            tried += 1;
        }
    }
    tried
}

/// Returns a token whose secret begins with its name. The cluster doesn't know it until [`create`] is called.
pub(crate) fn bearer(name: &str) -> BearerToken {
    let mut secret = [0x5e; 32];
    secret[..name.len()].copy_from_slice(name.as_bytes());
    BearerToken::new(name, secret).expect("a name")
}

/// Stores a token in the cluster. Empty `ledgers` grant all ledgers, and with an `expires_at` of 0 it never expires.
pub(crate) async fn create(admin: &NodeClient, token: &BearerToken, role: &str, ledgers: Vec<u32>, expires_at: u64) {
    let protobuf_name = format!("ROLE_{}", role.to_uppercase().replace('-', "_"));
    let role = cluster::Role::from_str_name(&protobuf_name).expect("a role").into();
    let token_id = token.id().to_owned();
    let secret_hash = token.hash().to_vec().into();
    let token = cluster::Token { token_id, secret_hash, role, ledgers, expires_at, ..Default::default() };
    let request = cluster::CreateTokenRequest { token: Some(token) };
    admin.operator().create_token(request).await.expect("an admin makes tokens");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_made_by_command_pays_in_its_ledger_at_every_node_until_it_is_revoked() {
    let mut cluster = Cluster::start_with(SECURED).await;
    let certs = cluster.certs.clone().expect("it is secured");
    open_accounts(&cluster, 1).await;
    let ca_file = certs.dir.join("client-authority.crt");
    let admin = certs.client("boss", "admin", "all");
    let path = |path: &std::path::Path| path.to_str().expect("plain letters").to_owned();
    let ca = path(&ca_file);
    let cert = path(&admin.certificate);
    let key = path(&admin.key);
    let as_admin = ["--ca", &ca, "--cert", &cert, "--key", &key];
    let file = path(&certs.dir.join("shop.token"));
    let ledger = LEDGER.to_string();
    let made = ["token", "create", "shop", "--role", "writer", "--ledgers", &ledger, "--out", &file, "-o", "json"];
    exits(SUCCESS, &cluster, &[&as_admin[..], &made[..]].concat());
    exits(
        CONFLICT,
        &cluster,
        &[&as_admin[..], &["token", "create", "shop", "--role", "admin", "--ledgers", "all"]].concat(),
    );
    let text = std::fs::read_to_string(&file).expect("it was written");
    let token = BearerToken::parse(text.trim()).expect("it is a token");

    let patience = Duration::from_secs(5);
    let clients: Vec<NodeClient> = cluster
        .ids()
        .into_iter()
        .map(|id| NodeClient::new(certs.transport_with_token(&token), &cluster.node(id).addresses.client))
        .collect();
    for client in &clients {
        until("the node has heard of the token", async || {
            client.create_transfers(&[payment(1)], patience).await.ok().map(drop)
        })
        .await;
        let elsewhere = Transfer { ledger: FOREIGN_LEDGER, ..payment(1) };
        let refused = client.create_transfers(&[elsewhere], patience).await.unwrap_err();
        assert_eq!(reason::details(&refused).reason, reason::LEDGER_NOT_GRANTED, "{refused:?}");
    }
    let lookup = ["--ca", &ca, "--token-file", &file, "account", "show", "1"];
    exits(SUCCESS, &cluster, &lookup);
    let denied = exits(DENIED, &cluster, &["--ca", &ca, "--token-file", &file, "quota", "set", "accounts", "9"]);
    assert!(String::from_utf8_lossy(&denied.stderr).contains("SetQuota needs the role"), "{denied:?}");

    // A client never sends a token in plain text, and a node accepts none there.
    exits(USAGE, &cluster, &["--token-file", &file, "account", "show", "1"]);

    // Revoking a token also ends streams that began with it.
    let (asking, asked) = tokio::sync::mpsc::channel(1);
    let requests = stream::unfold(asked, |mut asked| async { Some((asked.recv().await?, asked)) });
    let mut replies = clients[0].ledger().submit(requests).await.expect("a writer may").into_inner();
    let mut pay = async || {
        let mut record = [0; Transfer::BYTES];
        payment(1).encode(&mut record);
        let operation = wire::Operation::CreateTransfers as i32;
        let packed = wire::SubmitRequest { tag: 1, operation, records: record.to_vec().into(), ..Default::default() };
        asking.send(packed).await.expect("the stream is open");
        replies.next().await.expect("a response").expect("a response").outcome.expect("an outcome")
    };
    assert!(matches!(pay().await, wire::submit_reply::Outcome::Applied(_)));
    exits(SUCCESS, &cluster, &[&as_admin[..], &["token", "revoke", "shop"]].concat());
    let refused = until("the stream is told", async || match pay().await {
        wire::submit_reply::Outcome::Failure(failure) => Some(failure),
        wire::submit_reply::Outcome::Applied(_) | wire::submit_reply::Outcome::Steps(_) => None,
    })
    .await;
    assert_eq!(refused.reason, reason::IDENTITY_REVOKED);
    for client in &clients {
        let refused =
            until("the node has heard of its end", async || client.accounts(&ACCOUNTS, Consistency::Local).await.err())
                .await;
        assert_eq!(reason::details(&refused).reason, reason::IDENTITY_REVOKED, "{refused:?}");
    }
    exits(DENIED, &cluster, &lookup);

    let secret = text.trim().rsplit('.').next().expect("it has parts").to_owned();
    let trail = exits(SUCCESS, &cluster, &[&as_admin[..], &["audit", "list", "-o", "json"]].concat());
    let trail = String::from_utf8_lossy(&trail.stdout).into_owned();
    assert!(trail.contains("token create") && trail.contains("token revoke") && trail.contains("\"boss\""), "{trail}");
    for id in cluster.ids() {
        let seen = cluster.node(id).output() + &metrics(&cluster.node(id).addresses.metrics) + &trail;
        assert!(!seen.contains(&secret), "node {id} shows the secret");
    }
    cluster.kill_all();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backup_role_takes_and_verifies_backups_but_changes_nothing() {
    let cluster = Cluster::start_with(ONE).await;
    let certs = cluster.certs.clone().expect("it is secured");
    open_accounts(&cluster, 1).await;
    let [ca, token, location] =
        ["client-authority.crt", "backup.token", "backups"].map(|name| certs.dir.join(name).display().to_string());
    exits(SUCCESS, &cluster, &["token", "create", "nightly", "--role", "backup", "--ledgers", "all", "--out", &token]);
    let credentials = ["--ca", &ca, "--token-file", &token];
    let as_backup = |code: i32, arguments: &[&str]| exits(code, &cluster, &[arguments, &credentials[..]].concat());

    // `verify` fails unless the full backup was recorded in the audit trail.
    as_backup(SUCCESS, &["backup", "run", &location, "--unencrypted"]);
    as_backup(SUCCESS, &["backup", "verify", &location]);

    let follow = ["backup", "run", &location, "--follow", "--interval", "100ms", "-o", "json"];
    let log = certs.dir.join("backup.log");
    let continuous = cluster.start_command(&[1], &[&follow[..], &credentials[..]].concat(), &log);
    until("the backup follows the log", async || continuous.output().contains("following its log").then_some(())).await;
    cluster.client(1).create_transfers(&[payment(1)], DEADLINE).await.expect("the cluster accepts payments");
    let paid_index = cluster.status(1).await.applied_index;
    until("the payment is archived", async || {
        let output = continuous.output();
        let mut reports = output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        reports.any(|report| report["archived_to"].as_u64() >= Some(paid_index)).then_some(())
    })
    .await;
    continuous.signal(Signal::Terminate);
    let ended = continuous.ended("it was told to").await;
    ended.assert_clean();
    assert!(!ended.output.contains("needs the role"), "{}", ended.output);

    for command in [
        "member remove 1 --force",
        "quota set accounts 9",
        "suspend writes",
        "token create another --role writer --ledgers all",
        "transfer create --id 1 --from 1 --to 2 --amount 5 --ledger 1 --code 1",
    ] {
        let arguments: Vec<&str> = command.split(' ').collect();
        let denied = as_backup(DENIED, &arguments);
        assert!(String::from_utf8_lossy(&denied.stderr).contains("is granted backup"), "{command}: {denied:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_of_some_ledgers_neither_backs_up_nor_exports_the_books_of_all() {
    let mut cluster = Cluster::start_with(ONE).await;
    let certs = cluster.certs.clone().expect("it is secured");
    // Without credentials, or at another port: the node runs, and says what is wrong.
    let Addresses { client, metrics, .. } = cluster.node(1).addresses.clone();
    for (code, arguments, expected) in [
        (DENIED, &["cluster", "health", "--endpoints", &client], "the node speaks TLS"),
        (CONFLICT, &["cluster", "health", "--endpoints", &metrics], "client port"),
        (CONFLICT, &["account", "list", "--endpoints", &metrics], "client port"),
    ] {
        let (said, complained) = crate::command::exits_standalone(code, arguments);
        assert!(complained.contains(expected) && !said.contains("leader"), "{arguments:?}: {said}{complained}");
    }
    let ca = certs.dir.join("client-authority.crt").display().to_string();
    let out = certs.dir.join("out").display().to_string();
    for (ledgers, expected) in [("7", DENIED), ("all", SUCCESS)] {
        let operator = certs.client(&format!("operator-{ledgers}"), "operator", ledgers);
        let own = [operator.certificate, operator.key].map(|path| path.display().to_string());
        let credentials = ["--ca", &ca, "--cert", &own[0], "--key", &own[1]];
        let location = format!("{out}-backup");
        for command in [["backup", "run", &location, "--unencrypted"], ["export", &out, "--timeout", "10s"]] {
            let told = exits(expected, &cluster, &[&credentials[..], &command[..]].concat());
            let complained = String::from_utf8_lossy(&told.stderr);
            assert!(expected == SUCCESS || complained.contains("requires access to all ledgers"), "{complained}");
            assert_eq!(
                std::path::Path::new(&out).join("manifest.json").exists(),
                expected == SUCCESS && command[0] == "export"
            );
        }
    }
    cluster.kill_all();
}

#[tokio::test(flavor = "multi_thread")]
async fn endless_unauthenticated_connections_fill_no_log() {
    let mut cluster = Cluster::start_with(ONE).await;
    let attempts = (0..500).map(async |_| {
        let mut io = tokio::net::TcpStream::connect(&cluster.node(1).addresses.client).await.expect("the port is open");
        tokio::io::AsyncWriteExt::write_all(&mut io, b"GET / HTTP/1.1\r\n\r\n").await.ok()
    });
    join_all(attempts).await;
    let lines = async || cluster.node(1).output().matches("TLS handshake failed").count();
    until("the log tells of it", async || (lines().await > 0).then_some(())).await;
    assert!(cluster.client(1).status().await.is_ok(), "and others are let in");
    assert!(lines().await < 100, "{} lines of 500 attempts", lines().await);
    cluster.kill_all();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_just_started_admits_no_change_by_a_token_that_was_revoked_meanwhile() {
    let mut cluster = Cluster::start_with(SECURED).await;
    let certs = cluster.certs.clone().expect("it is secured");
    open_accounts(&cluster, 1).await;
    let leader = cluster.leader().await;
    let away = cluster.other_than(&[leader]);
    let admin = certs.transport(Some(certs.client("boss", "admin", "all")));
    let admin = NodeClient::new(admin, &cluster.node(leader).addresses.client);
    let others = [leader, cluster.other_than(&[leader, away])];
    let token = bearer("shop");
    let patience = Duration::from_secs(20);
    create(&admin, &bearer("ops"), "admin", vec![], 0).await;
    create(&admin, &token, "writer", vec![], 0).await;
    let shop = NodeClient::new(certs.transport_with_token(&token), &cluster.node(away).addresses.client);
    let ops = NodeClient::new(certs.transport_with_token(&bearer("ops")), &cluster.node(away).addresses.client);
    // The second one records in the node's log that the tokens are committed.
    for _ in 0..2 {
        until("the token pays", async || shop.create_transfers(&[payment(1)], patience).await.ok()).await;
    }
    cluster.node_mut(away).kill();
    for name in ["shop", "ops"] {
        admin.operator().revoke_token(RevokeTokenRequest { token_id: name.into() }).await.expect("it is revoked");
    }

    others.iter().for_each(|id| cluster.node(*id).signal(Signal::Pause));
    cluster.node_mut(away).start();
    until("the old state is served", async || shop.accounts(&ACCOUNTS, Consistency::Local).await.ok()).await;
    let status = async || ops.operator().status(cluster::StatusRequest {}).await;
    until("the status needs no quorum", async || status().await.ok()).await;
    // One call that the node does itself, and one that it forwards to the leader.
    let mut drain = Request::new(cluster::DrainRequest::default());
    let mut move_leader = Request::new(cluster::MoveLeaderRequest::default());
    drain.set_timeout(patience);
    move_leader.set_timeout(patience);
    let resume = async {
        // A round trip behind the changes on each connection, so that they have arrived.
        status().await.expect("the status needs no quorum");
        shop.accounts(&ACCOUNTS, Consistency::Local).await.expect("the old state is served");
        others.iter().for_each(|id| cluster.node(*id).signal(Signal::Resume));
    };
    let (paid, drained, moved, ()) = tokio::join!(
        biased;
        async { shop.create_transfers(&[payment(1)], patience).await },
        async { ops.operator().drain(drain).await.map(drop) },
        async { ops.operator().move_leader(move_leader).await.map(drop) },
        resume
    );
    paid.expect_err("the token is revoked");
    for refused in [drained, moved] {
        let refused = refused.expect_err("the token is revoked");
        assert_eq!(reason::details(&refused).reason, reason::IDENTITY_REVOKED, "{refused:?}");
    }
    cluster.kill_all();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_not_joined_sends_a_client_with_a_token_to_another() {
    let mut cluster = Cluster::not_started(ONE);
    cluster.start_all();
    let transport = cluster.certs.as_ref().expect("it is secured").transport_with_token(&bearer("shop"));
    let client = NodeClient::new(transport, &cluster.node(1).addresses.client);
    let reason = until("the node answers", async || {
        let refused = client.operator().status(cluster::StatusRequest {}).await.err()?;
        Some(reason::details(&refused).reason).filter(|reason| !reason.is_empty())
    });
    assert_eq!(reason.await, reason::NOT_READY);
    cluster.kill_all();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_without_tls_is_refused() {
    let mut cluster = Cluster::start_with(Settings { tls: false, ..ONE }).await;
    let mut request = Request::new(cluster::StatusRequest {});
    let shown = bearer("shop").to_secret();
    request
        .metadata_mut()
        .insert("authorization", format!("Bearer {}", shown.reveal()).parse().expect("plain letters"));
    let refused = cluster.client(1).operator().status(request).await.unwrap_err();
    assert_eq!(reason::details(&refused).reason, reason::NO_IDENTITY, "{refused:?}");
    cluster.kill_all();
}

/// Every `package.Service/Method` that reflection lists.
async fn calls_of(client: &NodeClient) -> BTreeSet<String> {
    let ask = async |question| {
        let request = ServerReflectionRequest { host: String::new(), message_request: Some(question) };
        let asked = stream::iter([request]);
        let mut client = ServerReflectionClient::new(client.channel());
        let mut replies = client.server_reflection_info(asked).await.expect("everybody may ask").into_inner();
        replies.next().await.expect("a response").expect("a response").message_response.expect("a response")
    };
    let MessageResponse::ListServicesResponse(services) = ask(MessageRequest::ListServices(String::new())).await else {
        panic!("a list of services was asked for")
    };
    let mut calls = BTreeSet::new();
    for service in services.service {
        let question = MessageRequest::FileContainingSymbol(service.name.clone());
        let MessageResponse::FileDescriptorResponse(files) = ask(question).await else {
            panic!("{} is described nowhere", service.name)
        };
        for file in files.file_descriptor_proto {
            let file = FileDescriptorProto::decode(&file[..]).expect("a description");
            for described in &file.service {
                let name = format!("{}.{}", file.package(), described.name());
                calls.extend(described.method.iter().map(|method| format!("{name}/{}", method.name())));
            }
        }
    }
    calls
}

fn client_of(cluster: &Cluster, certs: &Certs, own: Option<CertificateFiles>) -> NodeClient {
    NodeClient::new(certs.transport(own), &cluster.node(1).addresses.client)
}

/// Makes a call with an empty message; returns its error. `None`: it was answered, or goes on.
async fn make(client: &NodeClient, call: &str) -> Option<Status> {
    let mut client = tonic::client::Grpc::new(client.channel());
    let path: PathAndQuery = format!("/{call}").parse().expect("a path");
    let made = async {
        client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        client.unary(Request::new(()), path, ProstCodec::<(), ()>::default()).await
    };
    tokio::time::timeout(Duration::from_secs(2), made).await.ok()?.err()
}

/// Whether the call reached the service, whatever that answers to an empty message.
fn is_let_in(answer: &Option<Status>) -> bool {
    answer.as_ref().is_none_or(|status| {
        let was_refused = matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied);
        let was_hung_up_on = reason::details(status).reason.is_empty()
            && matches!(status.code(), Code::Unknown | Code::Unavailable | Code::Cancelled);
        !was_refused && !was_hung_up_on
    })
}

const FOREIGN_LEDGER: u32 = 2;

#[tokio::test(flavor = "multi_thread")]
async fn a_client_granted_one_ledger_neither_changes_nor_sees_another() {
    let mut cluster = Cluster::start_with(ONE).await;
    open_accounts(&cluster, 1).await;
    let foreign =
        [901, 902].map(|id| Account { id: AccountId(id), ledger: FOREIGN_LEDGER, code: 1, ..Account::default() });
    let patience = Duration::from_secs(5);
    cluster.client(1).create_accounts(&foreign, patience).await.unwrap();
    let elsewhere = Transfer {
        id: TransferId(77),
        debit_account_id: AccountId(901),
        credit_account_id: AccountId(902),
        ledger: FOREIGN_LEDGER,
        ..payment(77)
    };
    cluster.client(1).create_transfers(std::slice::from_ref(&elsewhere), patience).await.unwrap();

    let certs = cluster.certs.clone().expect("it is secured");
    let own = certs.client("shop", "writer,reader,auditor", &LEDGER.to_string());
    let shop = client_of(&cluster, &certs, Some(own));
    assert!(shop.create_transfers(&[payment(1)], patience).await.is_ok(), "its own ledger");
    let not_granted = |what: &str, status: Status| {
        assert_eq!(status.code(), Code::PermissionDenied, "{what}: {status:?}");
        assert_eq!(reason::details(&status).reason, reason::LEDGER_NOT_GRANTED, "{what}");
    };
    let mixed = [payment(2), Transfer { id: TransferId(78), ..elsewhere.clone() }];
    not_granted("a transfer", shop.create_transfers(&mixed, patience).await.unwrap_err());
    not_granted("an account", shop.create_accounts(&foreign, patience).await.unwrap_err());
    let unsaid = Transfer { ledger: 0, ..payment(3) };
    not_granted("a ledger left open", shop.create_transfers(&[unsaid], patience).await.unwrap_err());
    let (_, seen) = shop.transfers(&[mixed[0].id], Consistency::Linearizable).await.unwrap();
    assert!(seen.is_empty(), "of a refused request nothing was done");

    let mut record = [0; Transfer::BYTES];
    Transfer { id: TransferId(79), ..elsewhere }.encode(&mut record);
    let packed = wire::SubmitRequest {
        tag: 1,
        operation: wire::Operation::CreateTransfers as i32,
        records: record.to_vec().into(),
        ..Default::default()
    };
    let mut replies = shop.ledger().submit(stream::iter([packed])).await.unwrap().into_inner();
    let reply = replies.next().await.unwrap().unwrap();
    let Some(wire::submit_reply::Outcome::Failure(failure)) = reply.outcome else { panic!("{reply:?}") };
    assert_eq!(failure.reason, reason::LEDGER_NOT_GRANTED);

    let ids = [ACCOUNTS[0], AccountId(901)];
    let (_, accounts) = shop.accounts(&ids, Consistency::Linearizable).await.unwrap();
    assert_eq!(accounts.iter().map(|account| account.id).collect::<Vec<_>>(), [ACCOUNTS[0]]);
    let (_, transfers) = shop.transfers(&[TransferId(77)], Consistency::Linearizable).await.unwrap();
    assert!(transfers.is_empty(), "as if it weren't there");
    let filter = wire::AccountFilter {
        account_id: Some(wire::Uint128 { high: 0, low: 901 }),
        limit: 10,
        flags: 3,
        ..Default::default()
    };
    let request = wire::GetAccountTransfersRequest { filter: Some(filter), ..Default::default() };
    assert!(shop.ledger().get_account_transfers(request).await.unwrap().into_inner().transfers.is_empty());
    let newest = wire::AccountFilter { flags: 7, ..filter };
    let request = wire::BatchGetAccountTransfersRequest { filters: vec![newest], ..Default::default() };
    let mut batches = shop.ledger().batch_get_account_transfers(stream::iter([request])).await.unwrap().into_inner();
    assert_eq!(batches.next().await.unwrap().unwrap().pages, [wire::PackedPage::default()]);
    let request = wire::GetStatementRequest { filter: Some(filter), read: None };
    let statement = shop.ledger().get_statement(request).await.unwrap().into_inner();
    assert!(statement.lines.is_empty() && !statement.account_found);
    let request = wire::GetTransferRequest { id: Some(wire::Uint128 { high: 0, low: 77 }), read: None };
    assert_eq!(shop.ledger().get_transfer(request).await.unwrap().into_inner().transfer, None);
    let request = wire::GetAccountBalancesRequest { filter: Some(filter), read: None };
    assert!(shop.ledger().get_account_balances(request).await.unwrap().into_inner().balances.is_empty());
    let request = wire::GetBalanceAtRequest { account_id: filter.account_id, at: 1, read: None };
    let at = shop.ledger().get_balance_at(request).await.unwrap().into_inner().read_at.unwrap().timestamp;
    let request = wire::GetBalanceAtRequest { account_id: filter.account_id, at, read: None };
    assert_eq!(shop.ledger().get_balance_at(request).await.unwrap().into_inner().balance, None);
    for (ledger, is_granted) in [(LEDGER, true), (FOREIGN_LEDGER, false), (0, false)] {
        let filter = Some(wire::QueryFilter { ledger, limit: 10, ..Default::default() });
        let accounts =
            shop.ledger().query_accounts(wire::QueryAccountsRequest { filter: filter.clone(), read: None }).await;
        let transfers = shop.ledger().query_transfers(wire::QueryTransfersRequest { filter, read: None }).await;
        assert_eq!((accounts.is_ok(), transfers.is_ok()), (is_granted, is_granted), "ledger {ledger}");
    }
    let filter = Some(wire::ChangeEventsFilter { limit: 10, ..Default::default() });
    let events = shop.ledger().get_change_events(wire::GetChangeEventsRequest { filter, read: None, wait_ms: 0 }).await;
    let events = events.unwrap().into_inner().events;
    assert!(
        !events.is_empty() && events.iter().all(|event| event.transfer.as_ref().unwrap().ledger == LEDGER),
        "{events:?}"
    );
    let whole = cluster.client(1).verify(false).await.unwrap();
    assert_eq!(whole.accounts_count, ACCOUNTS.len() as u64 + 2);
    cluster.kill_all();
}

#[tokio::test(flavor = "multi_thread")]
async fn encrypted_payments_go_on_when_the_leader_is_killed_under_load() {
    jangbu_tests::kill_the_leader_under_load(Cluster::start_with(SECURED).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_are_replaced_under_load_without_a_dropped_request() {
    let cluster = Cluster::start_with(SECURED).await;
    let certs = cluster.certs.clone().expect("it is secured");
    open_accounts(&cluster, 1).await;
    // One attempt each, without retries, so that a dropped request is seen.
    let (stop, stopped) = tokio::sync::watch::channel(false);
    let callers: Vec<_> = cluster
        .ids()
        .into_iter()
        .map(|id| {
            let client = cluster.client(id).clone();
            let stopped = stopped.clone();
            tokio::spawn(async move {
                let mut answered: u64 = 0;
                while !*stopped.borrow() {
                    let transfer = payment(1);
                    let reply = client.create_transfers(&[transfer], Duration::from_secs(10)).await;
                    reply.unwrap_or_else(|status| panic!("node {id} dropped a request: {status:?}"));
                    answered += 1;
                }
                answered
            })
        })
        .collect();
    let old: Vec<NodeClient> = cluster.ids().into_iter().map(|id| cluster.client(id).clone()).collect();

    // The new ones expire earlier, so that the metrics show which one is in use.
    let expiry = |id: u64| {
        let metrics = metrics(&cluster.node(id).addresses.metrics);
        let is_ours = |line: &&str| line.starts_with("jangbu_certificate_expiry_") && line.contains("\"clients\"");
        let line = metrics.lines().find(is_ours).expect("it is among the metrics");
        line.rsplit(' ').next().and_then(|value| value.parse::<f64>().ok()).expect("a number")
    };
    let expiries: Vec<f64> = cluster.ids().into_iter().map(expiry).collect();
    for id in cluster.ids() {
        certs.make(&["node", &id.to_string(), "--host", "127.0.0.1", "--days", "30", "--renew"]);
    }
    let fresh = |id: u64| cluster.client_at(&cluster.node(id).addresses.client);
    for (id, old) in cluster.ids().into_iter().zip(expiries) {
        until(format!("node {id} shows its new certificate"), async || (expiry(id) < old).then_some(())).await;
        assert!(fresh(id).status().await.is_ok());
        let told = async || cluster.node(id).output().contains("loaded the new certificate files").then_some(());
        until(format!("node {id} tells of its new keys"), told).await;
    }
    for client in &old {
        assert!(client.status().await.is_ok(), "connections that are there go on");
    }
    // Nodes know each other by their identity and not by their host: they connect anew with the new ones.
    stop.send(true).unwrap();
    let answered = join_all(callers).await.into_iter().map(|answered| answered.expect("no request was dropped"));
    assert!(answered.into_iter().all(|count| count > 0));

    // What can't be used isn't taken, nor what clients would refuse.
    let files = certs.files("node-1-client-port");
    std::fs::write(&files.key, "-----BEGIN PRIVATE KEY-----\nbm8=\n-----END PRIVATE KEY-----\n").unwrap();
    certs.make(&["node", "2", "--host", "node.example", "--renew"]);
    for id in [1, 2] {
        until(format!("node {id} says so"), async || {
            cluster.node(id).output().contains("failed to load the new certificate").then_some(())
        })
        .await;
        assert!(fresh(id).status().await.is_ok());
    }
    assert!(old[0].status().await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn replacing_the_clients_ca_revokes_a_certificate_on_its_open_connection() {
    let cluster = Cluster::start_with(ONE).await;
    let certs = cluster.certs.clone().expect("it is secured");
    let stolen = certs.client("thief", "operator", "all");
    let next = Certs::new(&certs.dir.join("next"));
    next.node(1);
    let ca = certs.dir.join("client-authority.crt");
    let both = [&certs, &next].map(|of| std::fs::read_to_string(of.dir.join("client-authority.crt")).unwrap());
    std::fs::write(ca, both.concat()).unwrap();
    let thief = client_of(&cluster, &certs, Some(stolen));
    let honest = client_of(&cluster, &certs, Some(next.client("anna", "operator", "all")));
    until("the new CA is trusted", async || honest.status().await.ok()).await;
    thief.status().await.expect("so is the old one");

    for name in ["node-1-client-port.key", "node-1-client-port.crt", "client-authority.crt"] {
        std::fs::rename(next.dir.join(name), certs.dir.join(name)).unwrap();
    }
    until("the stolen certificate is refused", async || thief.status().await.err()).await;
    thief.status().await.expect_err("also on a new connection");
    honest.status().await.expect("a connection of the remaining CA goes on");
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_whose_certificates_were_renewed_in_time_outlive_the_old_ones() {
    const VALID: Duration = Duration::from_secs(12);
    let mut cluster = Cluster::not_started(SECURED);
    let certs = cluster.certs.clone().expect("it is secured");
    cluster.ids().into_iter().for_each(|id| certs.expiring_node(id, VALID));
    // Certificates count in whole seconds.
    let expired_at = Instant::now() + VALID + Duration::from_secs(2);
    cluster.start_all();
    cluster.initialize().await;
    cluster.until_serving().await;
    let warns =
        async || cluster.status(1).await.warnings.iter().any(|warning| warning.contains("certificate for peers"));
    assert!(warns().await);
    for id in cluster.ids() {
        certs.make(&["node", &id.to_string(), "--host", "127.0.0.1", "--renew"]);
    }
    until("the warning has ended", async || (!warns().await).then_some(())).await;
    until("the old certificates have expired", async || (Instant::now() > expired_at).then_some(())).await;
    for id in cluster.ids() {
        let read = async || cluster.client(id).transfers(&[TransferId(1)], Consistency::Linearizable).await.ok();
        until(format!("node {id} reaches a quorum"), read).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_warns_while_it_cannot_load_its_new_key() {
    let cluster = Cluster::start_with(ONE).await;
    let path = cluster.certs.as_ref().expect("it is secured").dir.join("node-1-peer.key");
    let key = std::fs::read(&path).unwrap();
    let warns = async || cluster.status(1).await.warnings.iter().any(|warning| warning.contains("node-1-peer.key"));

    std::fs::write(&path, "not a key").unwrap();
    until("the node warns", async || warns().await.then_some(())).await;
    assert!(cluster.status(1).await.ready);
    std::fs::write(&path, key).unwrap();
    until("the warning has ended", async || (!warns().await).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_reconnect_with_new_certificates() {
    let mut cluster = Cluster::start_with(SECURED).await;
    let certs = cluster.certs.clone().expect("it is secured");
    let workload = Workload::start(&cluster).await;
    for id in cluster.ids() {
        certs.make(&["node", &id.to_string(), "--host", "127.0.0.1", "--renew"]);
    }
    for id in cluster.ids() {
        until("loaded the new certificate files", async || {
            cluster.node(id).output().contains("loaded the new certificate files").then_some(())
        })
        .await;
    }
    let leader = cluster.leader().await;
    cluster.node_mut(leader).kill();
    workload.until_progress(200, "with new keys and without the old leader").await;
    cluster.node_mut(leader).start();
    cluster.until_serving().await;
    check_history(&mut cluster, &workload.stop().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_identified_by_its_certificate_alone() {
    let mut cluster = Cluster::start_with(SECURED).await;
    let certs = cluster.certs.clone().expect("it is secured");
    let status = cluster.status(1).await;
    let member = |id: u64| {
        let nodes = status.members.iter().filter_map(|member| member.node.as_ref());
        nodes.clone().find(|node| node.node_id == id).expect("a member").clone()
    };
    let vote_as = |from: u64| VoteRequest {
        envelope: Some(Envelope {
            cluster_id: status.cluster_id.clone(),
            from_node: from,
            from_incarnation: member(from).incarnation,
            to_node: 1,
            to_incarnation: member(1).incarnation,
            ..Envelope::default()
        }),
        // Of a term long gone: it changes nothing.
        vote: Some(Vote { term: 0, node_id: from, committed: false }),
        last_log_id: None,
        leadership_transfer_from: None,
    };
    let address = cluster.node(1).addresses.peer.clone();
    let peer = |transport: Arc<dyn Transport>| {
        PeerClient::new(channel(transport, &address, &Http2Settings::default()).expect("an address"))
    };
    let node_2 = certs.peer_transport(certs.files("node-2-peer"));

    // As a server: node 1 accepts node 2 as node 2, and not as node 3.
    let answered = peer(Arc::new(node_2.clone())).pre_vote(vote_as(2)).await;
    assert!(answered.is_ok(), "{answered:?}");
    let refused = peer(Arc::new(node_2.clone())).pre_vote(vote_as(3)).await.unwrap_err();
    assert_eq!(reason::details(&refused).reason, reason::WRONG_NODE, "{refused:?}");
    // As a client: a node that expects node 3 doesn't talk to node 1.
    assert!(peer(Arc::new(node_2.to_node(1))).pre_vote(vote_as(2)).await.is_ok());
    let refused = peer(Arc::new(node_2.to_node(3))).pre_vote(vote_as(2)).await.unwrap_err();
    assert!(refused.message().contains("expected node 3 of cluster test"), "{refused:?}");
    // A client's certificate is not accepted between nodes, nor one of another CA, nor none.
    let client = certs.peer_transport(certs.client("boss", "admin", "all"));
    until_refused_for_its_certificate(peer(Arc::new(client)), vote_as(2)).await;
    let elsewhere = Certs::new(&certs.dir.join("elsewhere"));
    elsewhere.node(2);
    let impostor = certs.peer_transport(elsewhere.files("node-2-peer"));
    until_refused_for_its_certificate(peer(Arc::new(impostor)), vote_as(2)).await;
    assert!(peer(Arc::new(jangbu_transport::TcpTransport)).pre_vote(vote_as(2)).await.is_err(), "plain text");

    // A node with another node's certificate doesn't start, and says whose it is.
    cluster.node_mut(3).kill();
    for end in ["crt", "key"] {
        std::fs::copy(certs.dir.join(format!("node-2-peer.{end}")), certs.dir.join(format!("node-3-peer.{end}")))
            .unwrap();
    }
    cluster.node_mut(3).start();
    let ended = cluster.node_ended(3, "it shows the certificate of node 2").await;
    assert!(
        ended.output.contains("must be the certificate of jangbu://test/node/3; found: jangbu://test/node/2"),
        "{}",
        ended.output
    );
}

/// The node's response follows a connection that looks open, and may be overtaken by its end.
async fn until_refused_for_its_certificate(to: PeerClient<Channel>, asked: VoteRequest) {
    until("a stranger is told why it is refused", async || {
        let refused = to.clone().pre_vote(asked.clone()).await.expect_err("a stranger is let in");
        refused.message().contains("doesn't accept the client certificate").then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_secret_is_seen_in_logs_errors_or_metrics() {
    let mut cluster = Cluster::start_with(ONE).await;
    let certs = cluster.certs.clone().expect("it is secured");
    open_accounts(&cluster, 1).await;
    certs.make(&["node", "1", "--host", "127.0.0.1", "--renew"]);
    until("loaded the new certificate files", async || {
        cluster.node(1).output().contains("loaded the new certificate files").then_some(())
    })
    .await;
    // Certificate and key mixed up, the likeliest way for a key to get into a message.
    let files = certs.files("node-1-client-port");
    let key = std::fs::read_to_string(&files.key).unwrap();
    std::fs::write(&files.certificate, &key).unwrap();
    until("it can't be used", async || {
        cluster.node(1).output().contains("failed to load the new certificate").then_some(())
    })
    .await;
    let mut secrets: Vec<String> = vec!["PRIVATE KEY".into()];
    for entry in std::fs::read_dir(&certs.dir).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|end| end == "key") {
            let text = std::fs::read_to_string(&path).unwrap();
            secrets.extend(text.lines().filter(|line| line.len() >= 40 && !line.starts_with('-')).map(String::from));
        }
    }
    assert!(secrets.len() > 5);
    let seen = cluster.node(1).output() + &metrics(&cluster.node(1).addresses.metrics);
    let leaked: Vec<&String> = secrets.iter().filter(|secret| seen.contains(*secret)).collect();
    assert!(leaked.is_empty(), "{leaked:?}");
    assert!(seen.contains("jangbu_"), "the metrics were read");
    cluster.kill_all();
}

/// The metrics at a node's monitoring port.
pub(crate) fn metrics(address: &str) -> String {
    http_get(address, "/metrics")
}

/// Returns the status line, the headers and the body of a GET at a node's monitoring port.
pub(crate) fn http_get(address: &str, path: &str) -> String {
    use std::io::{Read as _, Write as _};
    let mut connection = std::net::TcpStream::connect(address).expect("the monitoring port is open");
    let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
    connection.write_all(request.as_bytes()).expect("it listens");
    let mut text = String::new();
    connection.read_to_string(&mut text).expect("it answers");
    text
}
