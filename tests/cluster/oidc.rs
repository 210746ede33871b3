//! Callers with the tokens of an OpenID Connect provider, whose keys the tests hold.

mod authors;
mod providers;

use std::{
    fs,
    path::PathBuf,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures_util::{StreamExt, future::join_all};
use jangbu_jwt::{
    TOKEN_BYTES_MAX,
    testing::{Signer, key_set_json},
};
use jangbu_ledger::Transfer;
use jangbu_proto::{
    Secret,
    batch::Packed,
    cluster::v1::{CreateTokenRequest, RevokeTokenRequest},
    jangbu::v1::{self as wire, submit_reply::Outcome},
    reason,
};
use jangbu_tests::{Cluster, LEDGER, NodeClient, Settings, Sizes, open_accounts, payment, until, until_ok};
use jangbu_transport::Transport;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use crate::{
    access_control::{bearer, create, metrics},
    clock_jumps::{FakeClocks, JUMP_S},
    command::{SUCCESS, exits},
};

const PATIENCE: Duration = Duration::from_secs(20);

/// The `keys_file` of every configuration, here and in the guide. A fixture replaces it with a temporary file.
const KEYS_FILE: &str = "/var/lib/jangbu-oidc/corp.json";

/// A cluster with accounts, which accepts the tokens of one provider.
struct Fixture {
    cluster: Cluster,
    keys_file: PathBuf,
}

impl Fixture {
    /// Starts the cluster. Without a signer, the file of keys is missing.
    async fn start(nodes_count: u64, signer: Option<&Signer>) -> Self {
        let provider = format!(
            r#"
            [[oidc]]
            name = "corp"
            issuer = "https://login.test"
            audience = "ours"
            keys_file = "{KEYS_FILE}"
            [[oidc.rules]]
            subject = "shop"
            roles = ["writer"]
            ledgers = [{LEDGER}]
            [[oidc.rules]]
            group = "admins"
            roles = ["admin"]
            ledgers = "all"
            "#
        );
        let keys = signer.map(|signer| key_set_json(&[signer]));
        Self::with_config(nodes_count, keys, &provider).await
    }

    /// Starts a cluster with the `[[oidc]]` sections of `config`, and with `keys` as the text of its file of keys.
    async fn with_config(nodes_count: u64, keys: Option<String>, config: &str) -> Self {
        let mut cluster = Cluster::not_started(Settings { nodes_count, sizes: Sizes::Small, tls: true });
        let keys_file = cluster.certs.as_ref().unwrap().dir.join("corp.json");
        if let Some(keys) = keys {
            fs::write(&keys_file, keys).unwrap();
        }
        let config = config.replace(KEYS_FILE, keys_file.to_str().unwrap());
        for id in cluster.ids() {
            cluster.node(id).adjust(&config);
        }
        cluster.start_all();
        cluster.initialize().await;
        cluster.until_serving().await;
        open_accounts(&cluster, 1).await;
        Self { cluster, keys_file }
    }

    fn publish(&self, signers: &[&Signer]) {
        fs::write(&self.keys_file, key_set_json(signers)).unwrap();
    }

    fn transport(&self, token: &str) -> Arc<dyn Transport> {
        self.cluster.certs.as_ref().unwrap().transport_with_secret(Secret::new(token))
    }

    fn client(&self, node: u64, token: &str) -> NodeClient {
        NodeClient::new(self.transport(token), &self.cluster.node(node).addresses.client)
    }

    async fn http_get(&self, token: &str, path: &str) -> (u16, Value) {
        crate::http::call(&self.transport(token), &self.cluster.node(1).addresses.api, "get", path, "").await.unwrap()
    }
}

fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

fn claims() -> Value {
    json!({"iss": "https://login.test", "aud": "ours", "sub": "shop", "iat": now_s(), "exp": now_s() + 3_600})
}

fn claims_with(name: &str, value: impl Into<Value>) -> Value {
    let mut claims = claims();
    claims[name] = value.into();
    claims
}

async fn pay(client: &NodeClient) -> Result<(), Status> {
    client.create_transfers(&[payment(1)], PATIENCE).await.map(drop)
}

/// Opens a stream. Returns a function that pays on it, and whose error is the reason of the refusal.
async fn open_stream(client: &NodeClient) -> impl AsyncFnMut() -> Result<(), String> {
    let (requests, receiver) = mpsc::channel(1);
    let mut replies = client.ledger().submit(ReceiverStream::new(receiver)).await.unwrap().into_inner();
    async move || {
        let Packed { records, texts } = Packed::of_transfers(&[payment(1)]);
        let operation = wire::Operation::CreateTransfers as i32;
        requests.send(wire::SubmitRequest { operation, records, texts, ..Default::default() }).await.unwrap();
        match replies.next().await.unwrap().unwrap().outcome.unwrap() {
            Outcome::Applied(_) | Outcome::Steps(_) => Ok(()),
            Outcome::Failure(failure) => Err(failure.reason),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_valid_token_with_a_rule_is_accepted_over_either_protocol() {
    let signer = Signer::new("a");
    let fixture = Fixture::start(1, Some(&signer)).await;
    let valid = signer.sign(&claims());
    let shop = fixture.client(1, &valid);
    pay(&shop).await.unwrap();
    assert_eq!(fixture.http_get(&valid, "/v1/accounts/1").await.0, 200);
    let elsewhere = shop.create_transfers(&[Transfer { ledger: LEDGER + 1, ..payment(1) }], PATIENCE).await;
    assert_eq!(reason::details(&elsewhere.unwrap_err()).reason, reason::LEDGER_NOT_GRANTED);

    let mut endless = claims();
    endless.as_object_mut().unwrap().remove("exp");
    for (token, expected, why) in [
        (signer.forge_unsigned(&claims()), reason::NO_IDENTITY, "signed with RSA"),
        (signer.forge_with_public_key(&claims()), reason::NO_IDENTITY, "signed with RSA"),
        (Signer::new("a").sign(&claims()), reason::NO_IDENTITY, "signature"),
        (signer.sign(&claims_with("aud", "theirs")), reason::NO_IDENTITY, "audience"),
        (signer.sign(&claims_with("iss", "https://other.test")), reason::NO_IDENTITY, "issuer"),
        (signer.sign(&endless), reason::NO_IDENTITY, "`exp`"),
        (signer.sign(&claims_with("padding", "a".repeat(TOKEN_BYTES_MAX))), reason::NO_IDENTITY, "too long"),
        (signer.sign(&claims_with("exp", now_s() - 1)), reason::IDENTITY_EXPIRED, "expired"),
        (
            signer.sign(&claims_with("sub", "stranger")),
            reason::ROLE_MISSING,
            "no rule matches its subject or groups, so `oidc:corp:stranger`",
        ),
    ] {
        let refused = pay(&fixture.client(1, &token)).await.expect_err(why);
        assert_eq!(reason::details(&refused).reason, expected, "{refused:?}");
        assert!(refused.message().contains(why), "{refused:?}");
        let (_, problem) = fixture.http_get(&token, "/v1/accounts/1").await;
        assert_eq!(problem["reason"], expected, "{problem}");

        let node = fixture.cluster.node(1);
        let shown = format!("{refused:?}{problem}{}{}", node.output(), metrics(&node.addresses.metrics));
        assert!(!shown.contains(token.split('.').nth(1).unwrap()), "{why}: the token is shown");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_expires_on_an_open_stream_and_in_a_long_poll() {
    let signer = Signer::new("a");
    let fixture = Fixture::start(1, Some(&signer)).await;
    let token = signer.sign(&claims_with("exp", now_s() + 5));
    let shop = fixture.client(1, &token);
    let mut pay_on_stream = open_stream(&shop).await;

    // No payment is made before the poll ends, so it waits for longer than the token lives.
    let filter = Some(wire::ChangeEventsFilter { limit: 1, ..Default::default() });
    let poll = wire::GetChangeEventsRequest { filter, read: None, wait_ms: 5_500 };
    let refused = shop.ledger().get_change_events(poll).await.unwrap_err();
    assert_eq!(reason::details(&refused).reason, reason::IDENTITY_EXPIRED, "{refused:?}");
    assert_eq!(pay_on_stream().await.unwrap_err(), reason::IDENTITY_EXPIRED);
    assert_eq!(fixture.http_get(&token, "/v1/accounts/1").await.0, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_from_before_and_after_an_ignored_clock_jump_are_accepted() {
    let clocks = FakeClocks::new();
    let signer = Signer::new("a");
    let mut fixture = Fixture::start(3, Some(&signer)).await;
    clocks.restart_and_jump(&mut fixture.cluster).await;

    for issued_at_s in [now_s(), now_s() + JUMP_S] {
        let mut claims = claims_with("iat", issued_at_s);
        claims["exp"] = json!(issued_at_s + 3_600);
        let shop = fixture.client(1, &signer.sign(&claims));
        until_ok(format!("a token issued at {issued_at_s} is accepted"), async || pay(&shop).await).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_arrive_and_are_rotated_without_a_restart() {
    let fixture = Fixture::start(1, None).await;
    let old_key = Signer::new("old");
    let new_key = Signer::new("new");
    let old = fixture.client(1, &old_key.sign(&claims()));
    let new = fixture.client(1, &new_key.sign(&claims()));
    assert_eq!(pay(&old).await.unwrap_err().code(), Code::Unavailable);
    assert!(fixture.cluster.node(1).output().contains("failed to load oidc.keys_file"));

    fixture.publish(&[&old_key]);
    until_ok("the first key is in use", async || pay(&old).await).await;
    let mut pay_on_stream = open_stream(&old).await;
    assert_eq!(pay(&new).await.unwrap_err().code(), Code::Unavailable);

    fixture.publish(&[&old_key, &new_key]);
    until_ok("both keys are in use", async || pay(&new).await).await;
    pay_on_stream().await.unwrap();

    fixture.publish(&[&new_key]);
    let refused = until("the old key is withdrawn", async || pay(&old).await.err()).await;
    assert_eq!(refused.code(), Code::Unauthenticated);
    assert_eq!(pay_on_stream().await.unwrap_err(), reason::IDENTITY_REVOKED);
    pay(&new).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_metric_shows_when_usable_keys_were_last_fetched() {
    let fixture = Fixture::start(1, None).await;
    let has_line =
        |wanted: &str| metrics(&fixture.cluster.node(1).addresses.metrics).lines().any(|line| line == wanted);
    let series = r#"jangbu_oidc_keys_fetched_timestamp_seconds{node="1",provider="corp"}"#;
    let shows = |at_s: u64| has_line(&format!("{series} {at_s}"));
    assert!(shows(0));

    fixture.publish(&[&Signer::new("a")]);
    for at_s in [1_000, 2_000] {
        fs::File::open(&fixture.keys_file).unwrap().set_modified(UNIX_EPOCH + Duration::from_secs(at_s)).unwrap();
        until("the metric has the file's time", async || shows(at_s).then_some(())).await;
    }

    fs::write(&fixture.keys_file, "<html>").unwrap();
    let unusable = r#"jangbu_oidc_key_files_unusable{node="1"} 1"#;
    until("the damage is noticed", async || has_line(unusable).then_some(())).await;
    assert!(shows(2_000));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_admin_is_named_in_the_audit_trail_and_creates_no_api_token() {
    let signer = Signer::new("a");
    let mut fixture = Fixture::start(3, Some(&signer)).await;
    let leader = fixture.cluster.leader().await;
    let certs = fixture.cluster.certs.as_ref().unwrap();
    let by_certificate = certs.transport(Some(certs.client("boss", "admin", "all")));
    let boss = NodeClient::new(by_certificate, &fixture.cluster.node(leader).addresses.client);
    create(&boss, &bearer("leaked"), "writer", vec![], 0).await;

    // A follower forwards the longest subject, of characters that no header may have.
    let mut claims = claims_with("sub", "é\n".repeat(85));
    claims["groups"] = json!(["admins"]);
    let admin = fixture.client(fixture.cluster.other_than(&[leader]), &signer.sign(&claims));
    admin.operator().revoke_token(RevokeTokenRequest { token_id: "leaked".into() }).await.unwrap();
    let name = format!("\"oidc:corp:{}\"", "%C3%A9%0A".repeat(85));
    until("the audit trail names the subject", async || {
        let trail = exits(SUCCESS, &fixture.cluster, &["audit", "list", "-o", "json"]);
        String::from_utf8_lossy(&trail.stdout).contains(&name).then_some(())
    })
    .await;

    let refused = admin.operator().create_token(CreateTokenRequest::default()).await.unwrap_err();
    assert!(refused.message().contains("would outlive the sign-in"), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flood_of_forged_tokens_stops_neither_cached_nor_new_tokens() {
    const ROUNDS_COUNT: usize = 10;
    const FORGED_PER_ROUND: usize = 200;

    let signer = Signer::new("a");
    let fixture = Fixture::start(1, Some(&signer)).await;
    let cached = fixture.client(1, &signer.sign(&claims()));
    let forgers = [(); 4].map(|()| fixture.client(1, &Signer::new("a").sign(&claims())));
    let mut checked_count = 0;
    for round in 0..ROUNDS_COUNT {
        let rotated = fixture.client(1, &signer.sign(&claims_with("jti", round)));
        let flood = join_all(forgers.iter().cycle().take(FORGED_PER_ROUND).map(pay));
        let (forged, by_cached, by_rotated) = tokio::join!(flood, pay(&cached), pay(&rotated));
        by_cached.unwrap();
        by_rotated.unwrap();
        let refusals = forged.into_iter().map(|answer| answer.expect_err("the token is forged"));
        checked_count += refusals.filter(|refusal| refusal.code() == Code::Unauthenticated).count();
    }
    assert!((1..ROUNDS_COUNT * FORGED_PER_ROUND / 2).contains(&checked_count), "{checked_count} were checked");
}
