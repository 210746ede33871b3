//! A caller of some ledgers sees nothing of the others, and calls that wait are limited and end with their credential.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use jangbu_ledger::{Account, AccountId, Transfer, TransferFlags};
use jangbu_proto::{
    cluster::v1::{
        AuditRequest, CreateTokenRequest, EntryId, ListTokensRequest, ReadLogRequest, RevokeTokenRequest, Role,
        TakeSnapshotRequest, Token, VerifyRequest,
    },
    jangbu::v1 as wire,
    reason,
    token::BearerToken,
};
use jangbu_tests::{
    ACCOUNTS, Certs, Cluster, Consistency, DEADLINE, LEDGER, NodeClient, Process, Settings, Sizes, jangbu,
    open_accounts, payment, until,
};
use jangbu_transport::Transport;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    task::JoinSet,
    time::timeout,
};
use tonic::{Code, Request, Status, codegen::http};

use crate::{
    access_control::{bearer, create},
    http::call,
    names::{declaration, declare},
};

/// The tenant's ledger and its account. The test accounts and their payments are of another ledger.
const OWN: u32 = LEDGER + 1;
const OWN_ACCOUNT: AccountId = AccountId(901);

/// One node with both ledgers.
struct Bank {
    cluster: Cluster,
    certs: Certs,
    /// Has every role, and all ledgers.
    root: NodeClient,
}

impl Bank {
    async fn open() -> Bank {
        Bank::with("").await
    }

    /// `storage`: more lines for that section, the last of the configuration.
    async fn with(storage: &str) -> Bank {
        let mut cluster = Cluster::not_started(Settings { nodes_count: 1, sizes: Sizes::Small, tls: true });
        cluster.node(1).adjust(storage);
        cluster.start_all();
        cluster.initialize().await;
        cluster.until_serving().await;
        let certs = cluster.certs.clone().expect("it is secured");
        let root = certs.transport(Some(certs.client("tenants-root", "writer,auditor,admin", "all")));
        let root = NodeClient::new(root, &cluster.node(1).addresses.client);
        open_accounts(&cluster, 1).await;
        let own = Account { id: OWN_ACCOUNT, ledger: OWN, code: 1, ..Account::default() };
        root.create_accounts(&[own], DEADLINE).await.expect("it serves");
        Bank { cluster, certs, root }
    }

    /// A new token; without `ledgers`, of all.
    async fn token(&self, name: &str, role: &str, ledgers: &[u32]) -> Arc<dyn Transport> {
        create(&self.root, &bearer(name), role, ledgers.to_vec(), 0).await;
        self.certs.transport_with_token(&bearer(name))
    }

    async fn client(&self, name: &str, role: &str, ledgers: &[u32]) -> NodeClient {
        NodeClient::new(self.token(name, role, ledgers).await, &self.cluster.node(1).addresses.client)
    }

    async fn revoke(&self, name: &str) {
        self.root.operator().revoke_token(RevokeTokenRequest { token_id: name.into() }).await.expect("it exists");
    }

    async fn pay(&self, count: usize) {
        let transfers: Vec<Transfer> = (0..count)
            .map(|_| Transfer { debit_account_id: ACCOUNTS[0], credit_account_id: ACCOUNTS[1], ..payment(1) })
            .collect();
        self.root.create_transfers(&transfers, DEADLINE).await.expect("it serves");
    }

    async fn get(&self, caller: &Arc<dyn Transport>, path: &str) -> (u16, Value) {
        call(caller, &self.cluster.node(1).addresses.api, "get", path, "").await.expect("a response")
    }
}

#[track_caller]
fn assert_refused<T>(answer: Result<T, Status>, expected: &str) {
    let Err(status) = answer else { panic!("it was not refused with {expected}") };
    assert_eq!(reason::details(&status).reason, expected, "{status:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_auditor_of_one_ledger_sees_no_totals_digests_or_tokens_of_another() {
    let bank = Bank::open().await;
    bank.token("other", "reader", &[LEDGER]).await;
    bank.token("both", "reader", &[LEDGER, OWN]).await;
    bank.token("all", "reader", &[]).await;
    let auditor = bank.client("own", "auditor", &[OWN]).await;

    let seen = auditor.verify(false).await.unwrap();
    let whole = bank.root.verify(false).await.unwrap();
    assert_eq!(seen.totals.iter().map(|totals| totals.ledger).collect::<Vec<_>>(), [OWN]);
    assert_eq!(whole.totals.len(), 2);
    assert!(seen.digest == seen.digest_recount && seen.digest != whole.digest);
    assert_eq!(auditor.status().await.unwrap().digest, seen.digest);
    assert_refused(auditor.verify(true).await, reason::LEDGER_NOT_GRANTED);
    assert_refused(
        auditor.operator().audit(AuditRequest { from_number: 1, limit: 10 }).await,
        reason::LEDGER_NOT_GRANTED,
    );

    for (client, expected) in [(&auditor, &["own"][..]), (&bank.root, &["all", "both", "other", "own"])] {
        let tokens = client.operator().list_tokens(ListTokensRequest {}).await.unwrap().into_inner().tokens;
        assert_eq!(tokens.iter().map(|token| token.token_id.as_str()).collect::<Vec<_>>(), expected);
        assert!(tokens.iter().all(|token| token.secret_hash.is_empty()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_admin_of_one_ledger_creates_and_revokes_only_tokens_of_that_ledger() {
    let bank = Bank::open().await;
    bank.token("other", "writer", &[LEDGER]).await;
    let admin = bank.client("admin", "admin", &[OWN]).await;
    let create = async |ledgers: &[u32]| {
        let token_id = "new".into();
        let secret_hash = vec![7; 32].into();
        let role = Role::Writer.into();
        let token = Token { token_id, secret_hash, role, ledgers: ledgers.to_vec(), ..Token::default() };
        admin.operator().create_token(CreateTokenRequest { token: Some(token) }).await
    };
    let revoke = async |name: &str| admin.operator().revoke_token(RevokeTokenRequest { token_id: name.into() }).await;
    for ledgers in [&[][..], &[0], &[LEDGER], &[OWN, LEDGER]] {
        assert_refused(create(ledgers).await, reason::LEDGER_NOT_GRANTED);
    }
    for name in ["other", "absent"] {
        assert_refused(revoke(name).await, reason::LEDGER_NOT_GRANTED);
    }
    assert_eq!(create(&[OWN; 2]).await.unwrap_err().code(), Code::InvalidArgument, "a token has a bounded size");
    create(&[OWN]).await.expect("it is of its ledger");
    revoke("new").await.expect("it is of its ledger");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_admin_of_some_ledgers_gets_no_more_tokens_through_further_admins() {
    let bank = Bank::open().await;
    let admin = bank.client("admin", "admin", &[OWN, OWN + 1]).await;
    create(&admin, &bearer("deputy"), "admin", vec![OWN], 0).await;
    let deputy = bank.certs.transport_with_token(&bearer("deputy"));
    let deputy = NodeClient::new(deputy, &bank.cluster.node(1).addresses.client);
    for number in 1..200 {
        create(&admin, &bearer(&format!("own-{number}")), "reader", vec![OWN + 1], 0).await;
    }
    let token_id = "more".into();
    let secret_hash = vec![7; 32].into();
    let role = Role::Writer.into();
    let token = Token { token_id, secret_hash, role, ledgers: vec![OWN], tenant: "forged".into(), ..Token::default() };
    let more = CreateTokenRequest { token: Some(token) };
    assert_refused(deputy.operator().create_token(more.clone()).await, reason::REFUSED);
    let successor = bank.client("successor", "admin", &[OWN]).await;
    successor.operator().create_token(more).await.expect("it has a limit of its own");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revocation_succeeds_even_if_no_call_can_follow_it() {
    let bank = Bank::open().await;
    let file = bank.certs.dir.join("own.token");
    let ca = bank.certs.dir.join("client-authority.crt");
    let file = file.to_str().unwrap();
    let ca = ca.to_str().unwrap();
    let reader = bank.client("reader", "reader", &[OWN]).await;
    let address = &bank.cluster.node(1).addresses.client;
    for names in [&["first"][..], &["reader", "second"]] {
        let own = names.last().unwrap();
        bank.token(own, "admin", &[OWN]).await;
        std::fs::write(file, bearer(own).to_secret().reveal()).unwrap();
        let command = ["token", "revoke", "--endpoints", address, "--ca", ca, "--token-file", file];
        assert_eq!(crate::command::json_standalone(&[&command, names].concat()), json!({ "revoked": names }));
    }
    assert_refused(reader.accounts(&[OWN_ACCOUNT], Consistency::Linearizable).await, reason::IDENTITY_REVOKED);
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_verifications_are_limited_and_end_with_their_token() {
    let bank = Bank::open().await;
    let auditor = bank.client("own", "auditor", &[OWN]).await;
    let log_index = u32::MAX.into();
    let verify = async |_| {
        let mut request = Request::new(VerifyRequest { log_index, deep: false });
        request.set_timeout(DEADLINE);
        auditor.operator().verify(request).await
    };
    let mut calls: FuturesUnordered<_> = (0..20).map(verify).collect();
    while calls.len() > 2 {
        assert_eq!(calls.next().await.unwrap().unwrap_err().code(), Code::ResourceExhausted);
    }
    bank.root.verify(false).await.expect("other identities can verify");
    bank.revoke("own").await;
    while let Some(answer) = calls.next().await {
        assert_refused(answer, reason::IDENTITY_REVOKED);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn long_polls_are_limited_and_end_with_their_token() {
    let bank = Bank::open().await;
    let reader = bank.token("own", "reader", &[OWN]).await;
    let other = bank.token("other", "reader", &[OWN]).await;
    let mut polls: FuturesUnordered<_> = (0..17).map(|_| bank.get(&reader, "/v1/events?wait=20s")).collect();
    assert_eq!(polls.next().await.unwrap().0, 429, "the other 16 wait");
    assert_eq!(bank.get(&other, "/v1/events?wait=1ms").await.0, 200, "other identities can poll");
    bank.revoke("own").await;
    while let Some((status, body)) = polls.next().await {
        assert_eq!((status, &body["reason"]), (401, &json!(reason::IDENTITY_REVOKED)), "{body}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_that_repeats_stored_ids_is_refused_and_new_transfers_go_on() {
    repeats_stored_ids(Bank::open().await).await;
    repeats_stored_ids(Bank::with("id_filter_bytes = 0").await).await;
}

async fn repeats_stored_ids(bank: Bank) {
    let writer = bank.client("writer", "writer", &[LEDGER]).await;
    let freezer = bank.client("freezer", "freezer", &[LEDGER]).await;
    // Posts of nothing, each with two ids that are on disk.
    let stored: Vec<Transfer> = (0..8_000).map(|_| payment(1)).collect();
    bank.root.create_transfers(&stored, DEADLINE).await.expect("it serves");
    bank.root.operator().take_snapshot(TakeSnapshotRequest {}).await.expect("it flushes");
    let flags = TransferFlags::POST_PENDING_TRANSFER;
    let posts: Vec<Transfer> = stored.iter().map(|old| Transfer { flags, pending_id: old.id, ..old.clone() }).collect();
    bank.pay(1).await;

    let mut refusal = None;
    for _ in 0..10 {
        refusal = refusal.or(writer.create_transfers(&posts, DEADLINE).await.err());
    }
    assert!(refusal.expect("one is refused").message().contains("lookups of stored ids"));
    let freeze = Transfer { flags: TransferFlags::FREEZING, ..stored[0].clone() };
    freezer.create_transfers(&[freeze], DEADLINE).await.expect("a freeze is admitted, even with a stored id");
    let new: Vec<Transfer> = (0..4_000).map(|_| payment(1)).collect();
    writer.create_transfers(&new, DEADLINE).await.expect("new ids need no lookup, or few");
    bank.root.create_transfers(&posts, DEADLINE).await.expect("a writer of all ledgers has no limit");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_burst_of_slow_queries_does_not_block_the_reads_of_another_ledger() {
    let bank = Bank::open().await;
    // More events than a query examines.
    for _ in 0..9 {
        bank.pay(8_000).await;
    }
    let own = bank.token("own", "reader", &[OWN]).await;
    let other = bank.client("other", "reader", &[LEDGER]).await;
    other.accounts(&ACCOUNTS, Consistency::Linearizable).await.expect("it serves");
    let mut burst = JoinSet::new();
    // As many as `limits.reads_max`. A connection takes 256 calls.
    for _ in 0..4 {
        let client = NodeClient::new(own.clone(), &bank.cluster.node(1).addresses.client);
        for _ in 0..250 {
            let filter = wire::QueryFilter { ledger: OWN, code: 999, limit: 1, ..Default::default() };
            let mut request = Request::new(wire::QueryTransfersRequest { filter: Some(filter), read: None });
            request.set_timeout(DEADLINE);
            let mut ledger = client.ledger();
            burst.spawn(async move { ledger.query_transfers(request).await.is_ok() });
        }
    }
    // Enough for the concurrency limit to fall, while most of the burst still waits.
    let mut answered_count = 0;
    while answered_count < 200
        && let Some(is_answered) = burst.join_next().await
    {
        if is_answered.expect("no panic") {
            answered_count += 1;
            let read = other.accounts(&ACCOUNTS, Consistency::Linearizable).await;
            assert!(read.is_ok(), "after {answered_count} slow queries: {read:?}");
        }
    }
    assert!(answered_count > 0, "no slow query was answered");
}

/// Sends the headers of a call, revokes its token, sends its body, and returns the response's status and its gRPC
/// status.
async fn held_back(bank: &Bank, role: &str, address: &str, path: &str, body: Bytes) -> (u16, Option<Code>) {
    let name = path.rsplit('/').next().unwrap();
    let transport = bank.token(name, role, &[]).await;
    let (mut sender, connection) =
        h2::client::handshake(transport.connect(address.into()).await.unwrap()).await.unwrap();
    tokio::spawn(connection);
    let request = http::Request::post(format!("https://{address}{path}"))
        .header("content-type", if path.starts_with("/v1/") { "application/json" } else { "application/grpc" })
        .header("authorization", format!("Bearer {}", transport.token().unwrap().current().reveal()));
    let (response, mut sending) = sender.send_request(request.body(()).unwrap(), false).unwrap();
    // Once a later call on this connection is answered, the node has seen those headers.
    let later = http::Request::get(format!("https://{address}/v1/")).body(()).unwrap();
    sender.ready().await.unwrap().send_request(later, true).unwrap().0.await.unwrap();
    bank.revoke(name).await;
    sending.send_data(body, true).expect("the call is still open");
    let response = response.await.unwrap();
    (response.status().as_u16(), Status::from_header_map(response.headers()).map(|status| status.code()))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_whose_body_arrives_after_the_revocation_of_its_token_is_refused() {
    let bank = Bank::open().await;
    let addresses = &bank.cluster.node(1).addresses;
    let accounts = json!({ "accounts": [{ "id": "902", "ledger": OWN, "code": 1 }] }).to_string();
    assert_eq!(held_back(&bank, "writer", &addresses.api, "/v1/accounts", accounts.into()).await, (401, None));
    for call in ["CreateToken", "RevokeToken", "SetQuota", "Audit", "Status", "Identify", "Drain", "RemoveMember"] {
        let path = format!("/cluster.v1.Operator/{call}");
        let empty_message = Bytes::from_static(&[0; 5]);
        let (_, code) = held_back(&bank, "admin", &addresses.client, &path, empty_message).await;
        assert_eq!(code, Some(Code::Unauthenticated), "{call}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn change_events_of_other_ledgers_advance_the_cursor_but_cannot_be_selected() {
    let bank = Bank::open().await;
    let reader = bank.token("own", "reader", &[OWN]).await;
    bank.pay(10).await;
    let (_, all) = bank.get(&bank.token("all", "reader", &[]).await, "/v1/events").await;
    let (_, body) = bank.get(&reader, "/v1/events").await;
    assert_eq!((&body["events"], &body["cursor"]), (&json!([]), &all["cursor"]));
    assert_eq!(bank.get(&reader, &format!("/v1/events?ledger={LEDGER}")).await.0, 403);
    let foreign = all["events"][0]["transfer"]["id"].as_str().expect("an id");
    let refused = bank.get(&reader, &format!("/v1/events?transfer_id={foreign}")).await;
    assert_eq!((refused.0, &refused.1["field"]), (400, &json!("transfer_id")));
    assert_eq!(refused, bank.get(&reader, "/v1/events?transfer_id=987654321").await, "as if it didn't exist");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_stream_of_a_backup_ends_with_its_token() {
    let bank = Bank::open().await;
    let backup = bank.client("backup", "backup", &[]).await;
    let status = bank.root.status().await.unwrap();
    let after = EntryId { term: status.term, node_id: status.leader_id, index: status.applied_index };
    let request = ReadLogRequest { after: Some(after), follow: true, ..ReadLogRequest::default() };
    let mut log = backup.operator().read_log(request).await.expect("it may").into_inner();
    bank.revoke("backup").await;
    let ended = async {
        while log.message().await?.is_some() {}
        Ok::<_, Status>(())
    };
    assert_refused(timeout(DEADLINE, ended).await.expect("the stream ends"), reason::IDENTITY_REVOKED);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_history_of_another_ledger_has_no_cursor() {
    let bank = Bank::open().await;
    let reader = bank.token("own", "reader", &[OWN]).await;
    let account_id = Some(wire::Uint128 { high: (ACCOUNTS[0].0 >> 64) as u64, low: ACCOUNTS[0].0 as u64 });
    let filter = Some(wire::AccountFilter { account_id, code: 999, limit: 10, flags: 3, ..Default::default() });
    let scanned_to = async |client: &NodeClient| {
        let request = wire::GetAccountTransfersRequest { filter, ..Default::default() };
        client.ledger().get_account_transfers(request).await.unwrap().into_inner().scanned_to
    };
    while scanned_to(&bank.root).await == 0 {
        bank.pay(8_000).await;
    }
    assert_eq!(scanned_to(&NodeClient::new(reader.clone(), &bank.cluster.node(1).addresses.client)).await, 0);
    for list in ["transfers?code=999", "balances?code=999", "transfers?open=true"] {
        let (status, body) = bank.get(&reader, &format!("/v1/accounts/{}/{list}", ACCOUNTS[0].0)).await;
        assert_eq!((status, body.get("next")), (404, None), "{body}");
    }
}

/// The status and the body of a browser's request to a console.
async fn browse(address: &str, token: &BearerToken, call: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(address).await.expect("it listens");
    let headers =
        format!("host: {address}\r\nconnection: close\r\nauthorization: Bearer {}", token.to_secret().reveal());
    stream.write_all(format!("GET /api/{call} HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes()).await.expect("it reads");
    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("it answers");
    let (head, body) = response.split_once("\r\n\r\n").expect("a response");
    (head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status"), body.to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_console_shows_a_token_only_its_names_and_an_invented_token_nothing() {
    let mut bank = Bank::open().await;
    bank.token("own", "auditor", &[OWN]).await;
    bank.token("all", "reader", &[]).await;
    declare(&bank.root, declaration("own_cash", OWN)).await.expect("it is valid");
    declare(&bank.root, declaration("foreign_cash", LEDGER)).await.expect("it is valid");
    let ca = bank.certs.dir.join("client-authority.crt").display().to_string();
    let node = bank.cluster.node(1).addresses.client.clone();
    let arguments = ["console", "--listen", "127.0.0.1:0", "--ca", &ca, "--endpoints", &node, "--timeout", "2s"];
    let console = Process::start(&jangbu(), &arguments, &bank.certs.dir.join("console.log"));
    let address = until("the console listens", async || {
        Some(console.output().split_once("http://")?.1.split_once('/')?.0.to_owned())
    })
    .await;

    let (status, session) = browse(&address, &bearer("own"), "session").await;
    assert!(status == 200 && session.contains("own_cash") && !session.contains("foreign"), "{session}");
    assert!(browse(&address, &bearer("all"), "session").await.1.contains("foreign_cash"));
    for (ledger, status) in [(OWN, 200), (LEDGER, 403), (0, 403)] {
        assert_eq!(browse(&address, &bearer("own"), &format!("trial-balance?ledger={ledger}")).await.0, status);
    }
    let invented = bearer("invented");
    assert_eq!(browse(&address, &invented, "status").await.0, 401);

    bank.cluster.kill_all();
    let own = bearer("own");
    let (session, status, find, known) = tokio::join!(
        browse(&address, &invented, "session"),
        browse(&address, &invented, "status"),
        browse(&address, &invented, "find/1"),
        browse(&address, &own, "status"),
    );
    for (status, body) in [session, status, find] {
        assert!(status == 503 && !body.contains("cash") && !body.contains(&node), "{status} {body}");
    }
    assert!(known.0 == 200 && known.1.contains("no_answer"), "a token that was accepted sees the outage: {known:?}");
    console.kill();
}
