//! Signs a person in at an OpenID Connect provider, by authorization code with PKCE (RFC 7636).
//!
//! 1. `SignIn::begin` gives the browser the provider's URL, and the random values of this attempt.
//! 2. The provider sends the browser back with a code. The page compares `state` (`web/sign-in.js`).
//! 3. `SignIn::finish` exchanges the code for a token. The page then sends that token as it would a pasted one.
//!
//! Invariants
//! * The console keeps nothing of an attempt, so any instance can finish it, and attempts can't fill the memory.
//! * The client secret goes only to the provider. No token is part of a URL or of an error.
//! * Signing in grants nothing: the nodes verify the token, and decide what it allows.

use std::{fmt::Display, path::PathBuf, time::Duration};

use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use clap::{Args, ValueEnum};
use http::{
    Method, Request, StatusCode,
    header::{AUTHORIZATION, CONTENT_TYPE},
};
use jangbu_program::{
    failure::Failure,
    oidc_provider::{Metadata, Provider, Url},
    small_file,
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use tokio::sync::{OnceCell, Semaphore};

use crate::problem::Problem;

/// The most codes that are exchanged at once. Anyone can invent codes, and each takes a connection to the provider.
const EXCHANGES_MAX: usize = 8;

/// The characters that are escaped in a parameter: all but the unreserved characters of RFC 3986.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

#[derive(Debug, Args)]
pub struct SignInArgs {
    /// Let users sign in through this OpenID Connect provider.
    #[arg(long, value_name = "URL", requires_all = ["listen", "oidc_client_id", "oidc_redirect_url"])]
    pub oidc_issuer: Option<Url>,
    /// The client id that is registered for the console with the provider.
    #[arg(long, value_name = "ID", requires = "oidc_issuer")]
    pub oidc_client_id: Option<String>,
    /// The console's URL for browsers, exactly as registered with the provider.
    #[arg(long, value_name = "URL", requires = "oidc_issuer")]
    pub oidc_redirect_url: Option<Url>,
    /// A file containing the client secret, if the provider issued one.
    #[arg(long, value_name = "FILE", requires = "oidc_issuer")]
    pub oidc_client_secret_file: Option<PathBuf>,
    /// A scope to request in addition to `openid` and `profile`, such as `groups`. Can be repeated.
    #[arg(long, value_name = "SCOPE", value_delimiter = ',', requires = "oidc_issuer")]
    pub oidc_scope: Vec<String>,
    /// Which token to send to the nodes: the ID token (whose audience is the client id) or the access token.
    #[arg(long, value_name = "KIND", value_enum, default_value_t, requires = "oidc_issuer")]
    pub oidc_token: TokenKind,
    /// The audience to request for the access token, if the provider supports the `audience` parameter.
    #[arg(long, value_name = "AUDIENCE", requires = "oidc_issuer")]
    pub oidc_audience: Option<String>,
    /// The certificate authority that signed the provider's certificate (PEM). Default: the system's CAs.
    #[arg(long, value_name = "FILE", requires = "oidc_issuer")]
    pub oidc_ca: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum TokenKind {
    #[default]
    Id,
    Access,
}

pub struct SignIn {
    provider: Provider,
    /// The metadata is fetched at the first sign-in, so that the console starts while the provider is down.
    metadata: OnceCell<Metadata>,
    client_id: String,
    client_secret_file: Option<PathBuf>,
    pub(crate) redirect_url: Url,
    scope: String,
    token_kind: TokenKind,
    audience: Option<String>,
    exchanges: Semaphore,
}

/// The address to which the browser goes, and the values that its tab keeps until it comes back.
#[derive(Serialize)]
pub(crate) struct Attempt {
    url: String,
    state: String,
    nonce: String,
    verifier: String,
}

/// What the provider has sent back, with the values that the tab has kept.
#[derive(Deserialize)]
pub(crate) struct Callback {
    code: String,
    issuer: Option<String>,
    nonce: String,
    verifier: String,
}

#[derive(Serialize)]
pub(crate) struct SignedIn {
    token: String,
    /// The person's name, which is only displayed.
    name: String,
}

/// The response of the token endpoint. It has either tokens or an error.
#[derive(Default, Deserialize)]
#[serde(default)]
struct TokenResponse {
    id_token: String,
    access_token: String,
    error: String,
}

impl SignIn {
    /// Returns `None` if the options name no provider.
    pub fn new(args: &SignInArgs, timeout: Duration) -> Result<Option<SignIn>, Failure> {
        let (Some(issuer), Some(client_id), Some(redirect_url)) =
            (&args.oidc_issuer, &args.oidc_client_id, &args.oidc_redirect_url)
        else {
            return Ok(None);
        };
        if args.oidc_audience.is_some() && args.oidc_token == TokenKind::Id {
            return Err(Failure::usage("--oidc-audience requires --oidc-token access")
                .advise("the audience of an ID token is always the client id"));
        }
        let mut scopes = vec!["openid", "profile"];
        scopes.extend(args.oidc_scope.iter().map(String::as_str));
        let sign_in = SignIn {
            provider: Provider::new(issuer.clone(), args.oidc_ca.as_deref(), timeout)?,
            metadata: OnceCell::new(),
            client_id: client_id.clone(),
            client_secret_file: args.oidc_client_secret_file.clone(),
            redirect_url: redirect_url.clone(),
            scope: scopes.join(" "),
            token_kind: args.oidc_token,
            audience: args.oidc_audience.clone(),
            exchanges: Semaphore::new(EXCHANGES_MAX),
        };
        // An unreadable file is reported now, and not at the first sign-in.
        sign_in.client_secret()?;
        Ok(Some(sign_in))
    }

    /// Returns a new attempt to sign in.
    pub(crate) async fn begin(&self) -> Result<Attempt, Problem> {
        let endpoint = endpoint("authorization_endpoint", &self.metadata().await?.authorization_endpoint)?;
        let state = random_text();
        let nonce = random_text();
        let verifier = random_text();
        let challenge = URL_SAFE_NO_PAD.encode(Sha256::digest(&verifier));
        let mut parameters = vec![
            ("response_type", "code"),
            ("client_id", self.client_id.as_str()),
            ("redirect_uri", self.redirect_url.as_str()),
            ("scope", self.scope.as_str()),
            ("state", state.as_str()),
            ("nonce", nonce.as_str()),
            ("code_challenge", challenge.as_str()),
            ("code_challenge_method", "S256"),
        ];
        if let Some(audience) = &self.audience {
            parameters.push(("audience", audience.as_str()));
        }
        let separator = if endpoint.as_str().contains('?') { '&' } else { '?' };
        let url = format!("{endpoint}{separator}{}", form(&parameters));
        Ok(Attempt { url, state, nonce, verifier })
    }

    /// Exchanges a code for the token that the nodes get. Waits for the provider.
    pub(crate) async fn finish(&self, callback: &Callback) -> Result<SignedIn, Problem> {
        let metadata = self.metadata().await?;
        let issuer = self.provider.issuer.as_str();
        let is_from_issuer = match &callback.issuer {
            Some(named) => named == issuer,
            None => !metadata.authorization_response_iss_parameter_supported,
        };
        if !is_from_issuer {
            return Err(Problem::malformed(format!("the response doesn't specify the issuer {issuer}")));
        }

        let tokens = self.exchange(&endpoint("token_endpoint", &metadata.token_endpoint)?, callback).await?;
        let claims =
            unverified_claims(&tokens.id_token).ok_or_else(|| provider_problem("the response contains no ID token"))?;
        if let Some(claim) = wrong_claim(&claims, issuer, &self.client_id, &callback.nonce) {
            return Err(provider_problem(format!("the ID token has the wrong `{claim}`")));
        }
        let token = match self.token_kind {
            TokenKind::Id => tokens.id_token,
            TokenKind::Access if unverified_claims(&tokens.access_token).is_some() => tokens.access_token,
            TokenKind::Access => return Err(provider_problem("the access token is not a JWT: use --oidc-token id")),
        };
        let name = ["name", "preferred_username", "email", "sub"].into_iter().find_map(|claim| claims[claim].as_str());
        Ok(SignedIn { token, name: name.unwrap_or_default().to_owned() })
    }

    async fn exchange(&self, endpoint: &Url, callback: &Callback) -> Result<TokenResponse, Problem> {
        let _exchanging = self.exchanges.acquire().await;
        let mut parameters = vec![
            ("grant_type", "authorization_code"),
            ("code", callback.code.as_str()),
            ("code_verifier", callback.verifier.as_str()),
            ("redirect_uri", self.redirect_url.as_str()),
        ];
        let mut request =
            Request::builder().method(Method::POST).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        match self.client_secret()? {
            Some(secret) => {
                let credentials = STANDARD.encode(format!("{}:{}", escape(&self.client_id), escape(&secret)));
                request = request.header(AUTHORIZATION, format!("Basic {credentials}"));
            }
            None => parameters.push(("client_id", self.client_id.as_str())),
        }

        let response = self.provider.send(endpoint, request, form(&parameters)).await.map_err(provider_problem)?;
        // The parser's error isn't passed on, because it could quote a token.
        let tokens: TokenResponse = serde_json::from_slice(response.body()).unwrap_or_default();
        if !response.status().is_success() {
            return Err(provider_problem(format!(
                "the authorization code was refused: {} {}",
                response.status(),
                tokens.error
            )));
        }
        Ok(tokens)
    }

    async fn metadata(&self) -> Result<&Metadata, Problem> {
        self.metadata.get_or_try_init(|| self.provider.discover()).await.map_err(provider_problem)
    }

    /// Reads the client secret. It is read for each sign-in, so that it can be replaced without a restart.
    fn client_secret(&self) -> Result<Option<String>, Failure> {
        let Some(path) = &self.client_secret_file else { return Ok(None) };
        Ok(Some(small_file::read(path)?.trim().to_owned()))
    }
}

/// Returns a JWT's claims. A token that comes straight from the token endpoint needs no check of its signature (OpenID
/// Connect Core 1.0, section 3.1.3.7).
fn unverified_claims(token: &str) -> Option<Value> {
    let payload = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    serde_json::from_slice(&payload).ok()
}

/// Returns the name of a claim that shows that an ID token belongs to another provider, client or attempt.
fn wrong_claim(claims: &Value, issuer: &str, client_id: &str, nonce: &str) -> Option<&'static str> {
    let is_for_client = match &claims["aud"] {
        Value::Array(audiences) => audiences.iter().any(|audience| audience == client_id),
        audience => audience == client_id,
    };
    let checks = [("iss", claims["iss"] == issuer), ("aud", is_for_client), ("nonce", claims["nonce"] == nonce)];
    checks.into_iter().find(|(_, is_right)| !is_right).map(|(claim, _)| claim)
}

fn endpoint(name: &str, url: &str) -> Result<Url, Problem> {
    url.parse().map_err(|why: String| provider_problem(format!("`{name}`: {why}")))
}

fn provider_problem(why: impl Display) -> Problem {
    Problem::new(StatusCode::BAD_GATEWAY, "error", format!("identity provider error: {why}"))
}

/// Returns 256 bits from a cryptographic generator, as text for a URL.
pub(crate) fn random_text() -> String {
    URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>())
}

/// Encodes parameters for a query, or for the body of a form.
fn form(parameters: &[(&str, &str)]) -> String {
    let pairs: Vec<String> = parameters.iter().map(|(name, value)| format!("{name}={}", escape(value))).collect();
    pairs.join("&")
}

fn escape(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_id_token_of_another_provider_client_or_attempt_is_refused() {
        let wrong = |claims: Value| wrong_claim(&claims, "https://a", "console", "n");
        assert_eq!(wrong(json!({"iss": "https://a", "aud": ["shop", "console"], "nonce": "n"})), None);
        assert_eq!(wrong(json!({"iss": "https://b", "aud": "console", "nonce": "n"})), Some("iss"));
        assert_eq!(wrong(json!({"iss": "https://a", "aud": "shop", "nonce": "n"})), Some("aud"));
        assert_eq!(wrong(json!({"iss": "https://a", "aud": "console"})), Some("nonce"));
    }

    #[test]
    fn a_code_cannot_add_parameters() {
        assert_eq!(form(&[("code", "a-b&scope=x y"), ("c", "+")]), "code=a-b%26scope%3Dx%20y&c=%2B");
    }
}
