//! An HTTP client of an OpenID Connect provider, and the discovery of the provider's endpoints.
//!
//! Invariants
//! * Plain HTTP is used only on loopback ([`Url`]), and no redirect is followed.
//!
//! Not here: the provider's keys (`ops/cli/src/security/oidc.rs`), signing in (`ops/console/src/sign_in.rs`).

use std::{
    fmt,
    path::{Path, PathBuf},
    str::FromStr,
    time::Duration,
};

use bytes::Bytes;
use http::{Request, Response, Uri, header::AUTHORIZATION, request::Builder};
use jangbu_transport::is_loopback;
use serde::Deserialize;

use crate::{
    failure::{Failure, Kind},
    http_client::{self, Client},
    small_file,
    tls::Trust,
};

/// The size limit of a response. It is enough for hundreds of keys with their certificates.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// A URL that may be trusted with secrets: `https`, or `http` on loopback. It keeps its spelling, because issuers and
/// redirect URLs are compared as text.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "String")]
pub struct Url(String);

impl Url {
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns whether two URLs have the same scheme, host and port. A default port must be in both or in neither.
    pub fn has_origin_of(&self, other: &Url) -> bool {
        match (self.0.parse::<Uri>(), other.0.parse::<Uri>()) {
            (Ok(own), Ok(other)) => own.scheme() == other.scheme() && own.authority() == other.authority(),
            _ => false,
        }
    }
}

impl FromStr for Url {
    type Err = String;

    fn from_str(text: &str) -> Result<Url, String> {
        let url = http_client::parse_url(text)
            .ok_or_else(|| format!("{text:?} is not a URL of the form https://HOST/PATH"))?;
        if text.contains('#') {
            return Err(format!("{text:?} must not contain a fragment"));
        }
        let is_local = url.host_str().is_some_and(|host| is_loopback(&format!("{host}:0")));
        match url.scheme() {
            "https" => Ok(Url(text.to_owned())),
            "http" if is_local => Ok(Url(text.to_owned())),
            _ => Err(format!("{text:?} must begin with https://; http:// is allowed only on loopback")),
        }
    }
}

impl TryFrom<String> for Url {
    type Error = String;

    fn try_from(text: String) -> Result<Url, String> {
        text.parse()
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The provider's description of itself (OpenID Connect Discovery 1.0, section 3).
#[derive(Deserialize)]
pub struct Metadata {
    issuer: String,
    pub jwks_uri: Url,
    /// This endpoint is text, because a provider that signs no person in may have a placeholder here.
    #[serde(default)]
    pub authorization_endpoint: String,
    #[serde(default)]
    pub token_endpoint: String,
    /// Whether the provider names itself when it sends a browser back (RFC 9207).
    #[serde(default)]
    pub authorization_response_iss_parameter_supported: bool,
}

pub struct Provider {
    pub issuer: Url,
    client: Client,
    token_file: Option<PathBuf>,
}

impl Provider {
    /// Returns a client that trusts the certificate authorities in the file `ca`, or else those of the system.
    pub fn new(issuer: Url, ca: Option<&Path>, timeout: Duration) -> Result<Provider, Failure> {
        let client = http_client::external(ca.map_or(Trust::System, Trust::File), timeout)?;
        Ok(Provider { issuer, client, token_file: None })
    }

    /// Sets the file with the bearer token for [`Provider::get`]. The file is read for each request.
    pub fn with_token_file(self, token_file: Option<PathBuf>) -> Provider {
        Provider { token_file, ..self }
    }

    /// Fetches the provider's metadata, and checks that it names the expected issuer.
    pub async fn discover(&self) -> Result<Metadata, Failure> {
        let base = self.issuer.as_str().trim_end_matches('/');
        let url = Url(format!("{base}/.well-known/openid-configuration"));
        let metadata: Metadata = serde_json::from_slice(&self.get(&url).await?).map_err(|error| {
            Failure::general(format!("{url} is not a valid OpenID Connect discovery document: {error}"))
        })?;
        if metadata.issuer != self.issuer.as_str() {
            let message = format!("the provider's issuer is {:?}, not \"{}\"", metadata.issuer, self.issuer);
            return Err(Failure::usage(message).advise("specify the issuer exactly as the provider reports it"));
        }
        Ok(metadata)
    }

    /// Fetches a document. Fails unless the response has a status of success.
    pub async fn get(&self, url: &Url) -> Result<Bytes, Failure> {
        let mut request = Request::builder();
        if let Some(path) = &self.token_file {
            request = request.header(AUTHORIZATION, format!("Bearer {}", small_file::read(path)?.trim()));
        }
        let response = self.send(url, request, String::new()).await?;
        let kind = match response.status().as_u16() {
            200..300 => return Ok(response.into_body()),
            401 | 403 => Kind::Denied,
            429 | 500.. => Kind::Unavailable,
            _ => Kind::General,
        };
        Err(Failure::new(kind, format!("{url}: {}", response.status())))
    }

    /// Sends a request, and returns its response whatever the status is.
    pub async fn send(&self, url: &Url, request: Builder, body: String) -> Result<Response<Bytes>, Failure> {
        let request = request.uri(url.as_str()).body(body);
        let request = request.map_err(|error| Failure::general(format!("{url}: {error}")))?;
        http_client::exchange(&self.client, request, RESPONSE_BYTES_MAX).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_http_is_allowed_only_on_loopback() {
        for url in ["https://login.example.com/a?b=c", "http://127.0.0.1:9", "http://[::1]/", "http://localhost"] {
            assert!(url.parse::<Url>().is_ok(), "{url}");
        }
        for url in ["http://example.com", "http://localhost:1@example.com", "javascript://localhost/", "localhost"] {
            assert!(url.parse::<Url>().is_err(), "{url}");
        }
    }
}
