//! Runs the configurations of `docs/operating/oidc.md` with self-signed tokens in the shapes of their providers.

use std::fs;

use jangbu_jwt::{TOKEN_BYTES_MAX, testing::Signer};
use jangbu_proto::cluster::v1::RevokeTokenRequest;
use jangbu_tests::{LEDGER, NodeClient};
use serde_json::{Value, json};
use tonic::Code;

use super::{Fixture, claims_with, now_s, open_stream, pay};
use crate::{
    access_control::{bearer, create},
    command::{SUCCESS, exits},
};

const GUIDE: &str = include_str!("../../../docs/operating/oidc.md");

/// A provider's key, and a node with the guide's configuration for that provider.
struct Provider {
    fixture: Fixture,
    signer: Signer,
    header: Value,
}

impl Provider {
    /// Starts a node with the configuration under `heading`. The provider's tokens have `header`, and its published key
    /// has `key_fields` besides its id and its numbers.
    async fn start(heading: &str, header: Value, key_fields: Value) -> Self {
        let (_, section) = GUIDE.split_once(&format!("\n### {heading}\n")).expect("the guide has the heading");
        let (_, block) = section.split_once("```toml\n").expect("the section has a configuration");
        let (config, _) = block.split_once("```").expect("the configuration ends");
        let config = config.replace("[700]", &format!("[{LEDGER}]"));

        let signer = Signer::with_algorithm(header["kid"].as_str().unwrap(), "RS256");
        let key = changed(&signer.public_key(), key_fields);
        let keys = json!({"keys": [key]}).to_string();
        Self { fixture: Fixture::with_config(1, Some(keys), &config).await, signer, header }
    }

    fn sign(&self, claims: &Value) -> String {
        self.signer.sign_bytes(self.header.to_string().as_bytes(), claims.to_string().as_bytes())
    }

    async fn assert_pays(&self, claims: &Value) {
        let token = self.sign(claims);
        pay(&self.fixture.client(1, &token)).await.unwrap();
        assert_eq!(self.fixture.http_get(&token, "/v1/accounts/1").await.0, 200);
    }

    async fn assert_only_reads(&self, claims: &Value) {
        let token = self.sign(claims);
        assert_eq!(pay(&self.fixture.client(1, &token)).await.unwrap_err().code(), Code::PermissionDenied);
        assert_eq!(self.fixture.http_get(&token, "/v1/accounts/1").await.0, 200);
    }

    async fn assert_refused(&self, claims: &Value, expected_status: u16, why: &str) {
        let token = self.sign(claims);
        let refused = pay(&self.fixture.client(1, &token)).await.expect_err(why);
        assert!(refused.message().contains(why), "{refused:?}");
        assert_eq!(self.fixture.http_get(&token, "/v1/accounts/1").await.0, expected_status, "{why}");
    }
}

/// Returns an object with `changes` applied. A null removes its field.
fn changed(object: &Value, changes: Value) -> Value {
    let mut fields = object.as_object().unwrap().clone();
    fields.extend(changes.as_object().unwrap().clone());
    fields.retain(|_, value| !value.is_null());
    Value::Object(fields)
}

fn guid(number: u32) -> String {
    format!("{number:08x}-5b1e-4c7a-9d3f-8e2a6c4b0f17")
}

#[tokio::test(flavor = "multi_thread")]
async fn keycloak_grants_by_nested_roles() {
    let header = json!({"alg": "RS256", "typ": "JWT", "kid": "a"});
    let keycloak = Provider::start("Keycloak", header, json!({"alg": "RS256", "use": "sig"})).await;
    let service = json!({
        "iss": "https://login.example.com/realms/corp", "aud": ["jangbu-payments", "account"], "azp": "checkout",
        "iat": now_s(), "exp": now_s() + 300, "jti": guid(1), "typ": "Bearer", "acr": "1", "scope": "profile email",
        "sub": guid(2), "preferred_username": "service-account-checkout", "email_verified": false,
        "realm_access": {"roles": ["offline_access", "default-roles-corp", "jangbu-writer"]},
        "resource_access": {"account": {"roles": ["manage-account", "view-profile"]}},
    });
    keycloak.assert_pays(&service).await;
    keycloak.assert_refused(&changed(&service, json!({"aud": "account"})), 401, "audience").await;

    let person = changed(&service, json!({"preferred_username": "minji", "realm_access": {"roles": ["support"]}}));
    keycloak.assert_only_reads(&person).await;
    keycloak.assert_refused(&changed(&person, json!({"realm_access": null})), 403, "`oidc:corp:minji`").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn entra_grants_by_200_groups_and_an_overage_is_explained() {
    let tenant = "11111111-1111-1111-1111-111111111111";
    let issuer = format!("https://login.microsoftonline.com/{tenant}/v2.0");
    let header = json!({"typ": "JWT", "alg": "RS256", "kid": "a"});
    let key_fields = json!({"use": "sig", "x5t": "a", "x5c": ["MIIC"], "issuer": issuer});
    let entra = Provider::start("Microsoft Entra ID", header, key_fields).await;
    let service = json!({
        "iss": issuer, "aud": "22222222-2222-2222-2222-222222222222", "tid": tenant, "azp": guid(1), "azpacr": "2",
        "iat": now_s() - 300, "nbf": now_s() - 300, "exp": now_s() + 86_400, "ver": "2.0",
        "oid": "33333333-3333-3333-3333-333333333333", "sub": "33333333-3333-3333-3333-333333333333",
        "aio": "a".repeat(300), "rh": "r".repeat(60), "uti": "u".repeat(22),
    });
    entra.assert_pays(&service).await;
    entra.assert_refused(&changed(&service, json!({"aud": guid(2)})), 401, "audience").await;

    let person = changed(&service, json!({"oid": guid(3), "sub": "s".repeat(43), "name": "Kim Minji", "scp": "a b"}));
    let mut groups: Vec<String> = (0..199).map(guid).collect();
    entra.assert_refused(&changed(&person, json!({"groups": groups})), 403, &guid(3)).await;
    groups.push("44444444-4444-4444-4444-444444444444".into());
    entra.assert_only_reads(&changed(&person, json!({"groups": groups}))).await;

    let sources = json!({"src1": {"endpoint": "https://graph.test/getMemberObjects"}});
    for overage in [json!({"_claim_names": {"groups": "src1"}, "_claim_sources": sources}), json!({"hasgroups": true})]
    {
        entra.assert_refused(&changed(&person, overage.clone()), 403, "groups overage").await;
        entra.assert_pays(&changed(&service, overage)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn okta_grants_by_client_and_by_group() {
    let header = json!({"kid": "a", "alg": "RS256"});
    let okta = Provider::start("Okta", header, json!({"alg": "RS256", "use": "sig"})).await;
    let service = json!({
        "iss": "https://example.okta.com/oauth2/aus1example", "aud": "api://jangbu-payments", "ver": 1, "jti": "AT.a",
        "iat": now_s(), "exp": now_s() + 3_600, "cid": "0oa1checkout", "sub": "0oa1checkout", "scp": ["payments"],
    });
    okta.assert_pays(&service).await;
    okta.assert_refused(&changed(&service, json!({"aud": "api://default"})), 401, "audience").await;

    let person = changed(&service, json!({"sub": "minji@example.com", "uid": "00u1", "groups": ["Everyone"]}));
    okta.assert_refused(&person, 403, "`oidc:corp:minji@example.com`").await;
    okta.assert_only_reads(&changed(&person, json!({"groups": ["Everyone", "Customer Support"]}))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cognito_grants_by_scope_without_aud_and_by_group() {
    let issuer = "https://cognito-idp.eu-west-1.amazonaws.com/eu-west-1_Example";
    let header = json!({"kid": "a+b/c=", "alg": "RS256"});
    let cognito = Provider::start("Amazon Cognito", header, json!({"alg": "RS256", "use": "sig"})).await;
    let service = json!({
        "iss": issuer, "sub": "1checkoutclientid", "client_id": "1checkoutclientid", "token_use": "access",
        "auth_time": now_s(), "iat": now_s(), "exp": now_s() + 3_600, "version": 2, "jti": guid(1),
        "scope": "jangbu-payments/read jangbu-payments/write",
    });
    cognito.assert_pays(&service).await;
    cognito.assert_refused(&changed(&service, json!({"scope": "jangbu-payments/writer"})), 403, "no rule").await;
    for client_id in [json!("3other"), json!("2consoleclientid"), Value::Null] {
        cognito.assert_refused(&changed(&service, json!({"client_id": client_id})), 401, "audience").await;
    }

    let person = json!({
        "iss": issuer, "aud": "2consoleclientid", "sub": guid(2), "token_use": "id", "event_id": guid(3),
        "auth_time": now_s(), "iat": now_s(), "exp": now_s() + 3_600,
        "cognito:username": "minji", "cognito:groups": ["support"],
    });
    cognito.assert_only_reads(&person).await;
    cognito.assert_refused(&changed(&person, json!({"cognito:groups": null})), 403, "`oidc:people:minji`").await;
}

/// Returns a token that is less than one group short of the size limit.
fn longest_token(signer: &Signer, subject: &str, group: &str) -> String {
    let mut claims = claims_with("sub", subject);
    claims["groups"] = (0..400).map(guid).collect();
    claims["groups"][0] = json!(group);
    loop {
        let token = signer.sign(&claims);
        if token.len() <= TOKEN_BYTES_MAX {
            return token;
        }
        claims["groups"].as_array_mut().unwrap().pop();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_longest_token_works_over_each_protocol_through_a_follower_and_from_a_file() {
    let signer = Signer::new("a");
    let mut fixture = Fixture::start(3, Some(&signer)).await;
    let leader = fixture.cluster.leader().await;
    let follower = fixture.cluster.other_than(&[leader]);
    let token = longest_token(&signer, "shop", "staff");
    let shop = fixture.client(follower, &token);
    pay(&shop).await.unwrap();
    assert_eq!(fixture.http_get(&token, "/v1/accounts/1").await.0, 200);
    let at_leader = fixture.client(leader, &token);
    let mut pay_on_stream = open_stream(&at_leader).await;
    pay_on_stream().await.unwrap();

    let certs = fixture.cluster.certs.as_ref().unwrap();
    let ca = certs.dir.join("client-authority.crt").display().to_string();
    let file = certs.dir.join("shop.token").display().to_string();
    fs::write(&file, &token).unwrap();
    exits(SUCCESS, &fixture.cluster, &["--ca", &ca, "--token-file", &file, "account", "show", "1"]);

    let by_certificate = certs.transport(Some(certs.client("boss", "admin", "all")));
    let boss = NodeClient::new(by_certificate, &fixture.cluster.node(leader).addresses.client);
    create(&boss, &bearer("leaked"), "writer", vec![], 0).await;
    let admin = fixture.client(follower, &longest_token(&signer, "anna", "admins"));
    admin.operator().revoke_token(RevokeTokenRequest { token_id: "leaked".into() }).await.unwrap();
}
