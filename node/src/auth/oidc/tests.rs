//! Tests OIDC authentication: the rules, token lifetimes, audiences, the cache and the settings.

use std::fs;

use jangbu_jwt::testing::{Signer, key_set_json};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::*;
use crate::NodeConfig;

const NOW_S: u64 = 100_000;

const PROVIDER: &str = r#"
    [[oidc]]
    name = "corp"
    issuer = "https://login.test"
    audience = "ours"
    keys_file = "keys.json"
    rules = [
        { subject = "shop", roles = ["writer"], ledgers = [700] },
        { group = "read-1", roles = ["reader"], ledgers = [1] },
        { group = "read-2", roles = ["reader"], ledgers = [2] },
        { group = "write-2", roles = ["writer"], ledgers = [2] },
        { group = "read-all", roles = ["reader"], ledgers = "all" },
    ]
"#;

const EXAMPLE: &str = include_str!("../../../jangbud.example.toml");

fn read(providers: &str) -> Result<NodeConfig, String> {
    NodeConfig::read(&format!("{EXAMPLE}{providers}"), [], [])
}

/// Returns valid claims, with `changes` applied.
fn claims(changes: Value) -> Value {
    let mut claims = json!({"iss": "https://login.test", "aud": "ours", "sub": "shop", "exp": NOW_S + 600});
    claims.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    claims
}

struct Fixture {
    oidc: Oidc,
    signer: Signer,
    file: NamedTempFile,
}

impl Fixture {
    fn new(providers: &str) -> Self {
        let signer = Signer::new("first");
        let file = NamedTempFile::new().unwrap();
        fs::write(&file, key_set_json(&[&signer])).unwrap();
        let config = read(&providers.replace("keys.json", file.path().to_str().unwrap())).unwrap();
        Self { oidc: Oidc::open(&config.oidc, Metrics::new(1)), signer, file }
    }

    fn write_keys(&self, text: &str) {
        fs::write(&self.file, text).unwrap();
        self.oidc.refresh();
    }

    fn token(&self, changes: Value) -> String {
        self.signer.sign(&claims(changes))
    }

    /// Returns the grant of a token on a new connection, or the reason of its refusal.
    fn grant(&self, token: &str) -> Result<Arc<Grant>, &'static str> {
        match self.oidc.authenticate(&ConnectionInfo::default(), token, NOW_S) {
            Ok(jwt) => Ok(jwt.grant.clone()),
            Err(CallError::Unauthenticated { reason, .. } | CallError::Unavailable { reason, .. }) => Err(reason),
            Err(other) => panic!("{other}"),
        }
    }
}

#[test]
fn rules_are_united_only_where_that_grants_nothing_more() {
    let fixture = Fixture::new(PROVIDER);
    for (groups, granted) in [
        (json!(null), " on "),
        (json!(["shop", "READ-1", "read"]), " on "),
        (json!("read-1"), "reader on 1"),
        (json!(["read-1", "read-2"]), "reader on 1+2"),
        (json!(["read-2", "write-2"]), "reader+writer on 2"),
        (json!(["read-1", "read-all"]), "reader on all"),
        (json!(["write-2", "read-1"]), "reader on 1"),
        (json!(["write-2", "read-all"]), "writer on 2"),
    ] {
        let grant = fixture.grant(&fixture.token(json!({"sub": "read-all", "groups": groups}))).unwrap();
        assert_eq!(format!("{} on {}", grant.roles, grant.ledgers), granted, "{groups}");
    }
}

#[test]
fn a_name_is_printable_and_bounded() {
    let fixture = Fixture::new(PROVIDER);
    let name = |subject: &str| fixture.grant(&fixture.token(json!({"sub": subject}))).map(|grant| grant.name.clone());
    assert_eq!(name("a:b|c@d").unwrap(), "oidc:corp:a:b|c@d");
    assert_eq!(name("é \n%0A").unwrap(), "oidc:corp:%C3%A9%20%0A%250A");
    assert_eq!(name(&"a".repeat(256)), Err(reason::NO_IDENTITY));
}

#[test]
fn the_lifetime_counts_from_the_issue_or_else_from_now() {
    let fixture = Fixture::new(PROVIDER);
    assert!(fixture.grant(&fixture.token(json!({"exp": NOW_S + 86_400}))).is_ok());
    for changes in [json!({"exp": NOW_S + 86_401}), json!({"iat": NOW_S - 86_000})] {
        assert_eq!(fixture.grant(&fixture.token(changes)), Err(reason::NO_IDENTITY));
    }
}

#[test]
fn one_issuer_may_have_several_audiences() {
    let second = PROVIDER.replace("corp", "people").replace("ours", "console");
    let fixture = Fixture::new(&format!("{PROVIDER}{second}"));
    assert_eq!(fixture.grant(&fixture.token(json!({"aud": ["console"]}))).unwrap().name, "oidc:people:shop");
}

#[test]
fn one_audience_may_be_in_the_claims_of_two_providers() {
    let second = PROVIDER.replace("corp", "services") + "audience_claim = 'client_id'";
    let fixture = Fixture::new(&format!("{PROVIDER}{second}"));
    let token = fixture.token(json!({"aud": null, "client_id": "ours"}));
    assert_eq!(fixture.grant(&token).unwrap().name, "oidc:services:shop");
}

#[test]
fn a_cached_token_outlives_a_damaged_file_but_not_its_key() {
    let fixture = Fixture::new(PROVIDER);
    let token = fixture.token(json!({}));
    fixture.write_keys("<html>");
    assert!(fixture.grant(&token).is_ok());
    assert_eq!(fixture.oidc.metrics.oidc_key_files_unusable.get(), 1);
    for keys in [key_set_json(&[]), key_set_json(&[&Signer::new("first")])] {
        fixture.write_keys(&keys);
        assert_eq!(fixture.grant(&token), Err(reason::IDENTITY_REVOKED), "{keys}");
    }
    assert_eq!(fixture.oidc.metrics.oidc_key_files_unusable.get(), 0);
}

#[test]
fn an_unknown_key_is_worth_a_retry_only_while_the_token_is_young() {
    let fixture = Fixture::new(PROVIDER);
    let of_age = |age_s: u64| fixture.grant(&Signer::new("next").sign(&claims(json!({"iat": NOW_S - age_s}))));
    assert_eq!(of_age(KEY_ARRIVAL_S - 1), Err(reason::NOT_READY));
    assert_eq!(of_age(KEY_ARRIVAL_S), Err(reason::NO_IDENTITY));
}

#[tokio::test(start_paused = true)]
async fn forged_tokens_use_up_only_the_limit_of_their_connection() {
    let fixture = Fixture::new(PROVIDER);
    let flooded = ConnectionInfo::default();
    let send = |token: &str| fixture.oidc.authenticate(&flooded, token, NOW_S);
    let forged = Signer::new("first").sign(&claims(json!({})));
    for _ in 0..REFUSALS_BURST {
        assert!(matches!(send(&forged), Err(CallError::Unauthenticated { .. })), "a token of the burst is checked");
    }
    for _ in 0..100 {
        assert!(matches!(send(&forged), Err(CallError::Overloaded { .. })), "a later token isn't checked");
    }

    let token = fixture.token(json!({}));
    assert!(fixture.grant(&token).is_ok(), "another connection isn't limited");
    assert!(send(&token).is_ok(), "a cached token isn't limited");
    sleep(REFUSAL_COST).await;
    for id in 0..20 {
        let new_token = fixture.token(json!({"jti": id}));
        assert!(send(&new_token).is_ok(), "valid tokens don't count");
    }
}

#[test]
fn the_cache_is_bounded() {
    let fixture = Fixture::new(PROVIDER);
    let jwt = Arc::new(fixture.oidc.verify(&fixture.token(json!({})), NOW_S).unwrap());
    for number in 0..CACHED_TOKENS_MAX + 100 {
        fixture.oidc.remember(Sha256::digest(number.to_le_bytes()).into(), jwt.clone());
    }
    assert_eq!(fixture.oidc.cache.read().unwrap().len(), CACHED_TOKENS_MAX);
}

#[test]
fn a_wrong_setting_is_refused_by_name() {
    for (providers, named) in [
        (PROVIDER.replace("corp", "a:b"), "oidc[0].name"),
        (PROVIDER.replace("ours", ""), "oidc[0].audience"),
        (format!("{PROVIDER}lifetime_s_max = 0"), "oidc[0].lifetime_s_max"),
        (format!("{PROVIDER}authors_max = 0"), "oidc[0].authors_max"),
        (format!("{PROVIDER}groups_claim = 'realm_access.roles'"), "groups_claim"),
        (format!("{PROVIDER}subject_claim = 'exp'"), "subject_claim"),
        (format!("{PROVIDER}audience_claim = ''"), "audience_claim"),
        (format!("{PROVIDER}audience_claim = 'iss'"), "audience_claim"),
        (PROVIDER.replace("ours", "*"), "oidc[0].audience"),
        (PROVIDER.replace(".test", ".test/.well-known/openid-configuration"), "oidc[0].issuer"),
        (PROVIDER.replace("shop", &"a".repeat(256)), "oidc[0].rules[0].subject"),
        (PROVIDER.replace("shop", "shop "), "oidc[0].rules[0].subject"),
        (PROVIDER.replace("read-1", "read write") + "groups_claim = 'scope'", "oidc[0].rules[1].group"),
        (PROVIDER.repeat(2), "oidc[1].name"),
        (PROVIDER.replace("corp", "other") + PROVIDER, "oidc[1].issuer"),
        (PROVIDER.replace("subject =", "group = 'a', subject ="), "`subject` and `group`"),
        (PROVIDER.replace("subject", "email"), "`email`"),
        (PROVIDER.replace("writer", "king"), "`shop`: roles"),
        (PROVIDER.replace("[700]", "[]"), "`shop`: ledgers"),
        (PROVIDER.replace("[700]", "[0]"), "`shop`: ledgers"),
    ] {
        let error = read(&providers).unwrap_err();
        assert!(error.contains(named) && error.contains("oidc"), "{named}: {error}");
    }
    let plain = NodeConfig { tls: crate::config::Tls::off(), ..read(PROVIDER).unwrap() };
    assert!(plain.check().unwrap_err().contains("oidc requires tls.mode"));
}
