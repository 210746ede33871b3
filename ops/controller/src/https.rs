//! A client for JSON over HTTPS that authenticates with a service account token. It uses no proxy.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;
use http::{
    Method, Request, Response,
    header::{AUTHORIZATION, CONTENT_TYPE},
};
use jangbu_program::{
    Failure,
    failure::Kind,
    http_client::{self, Client},
    small_file,
    tls::Trust,
};
use serde::de::DeserializeOwned;
use serde_json::Value;

const CALL_LIMIT: Duration = Duration::from_secs(20);

/// The size limit of a response. It is enough for a list of a thousand pods.
const RESPONSE_BYTES_MAX: usize = 32 << 20;

pub(crate) struct Https {
    client: Client,
    address: String,
    /// The token is read for each call, because the kubelet replaces it.
    token_file: PathBuf,
}

impl Https {
    pub(crate) fn new(address: &str, ca_file: &Path, token_file: &Path) -> Result<Https, Failure> {
        let client = http_client::direct(Trust::File(ca_file), CALL_LIMIT)?;
        Ok(Https { client, address: address.to_owned(), token_file: token_file.to_owned() })
    }

    /// Makes a call, and returns its response whatever the status is.
    pub(crate) async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Response<Bytes>, Failure> {
        let url = format!("https://{}{path}", self.address);
        let failed = |why: String| Failure::new(Kind::Unavailable, format!("{url}: {why}"));
        let token = small_file::read(&self.token_file)?;
        let content_type = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
        let request = Request::builder()
            .method(method)
            .uri(&url)
            .header(AUTHORIZATION, format!("Bearer {}", token.trim()))
            .header(CONTENT_TYPE, content_type)
            .body(body.map(Value::to_string).unwrap_or_default())
            .map_err(|error| failed(error.to_string()))?;
        http_client::exchange(&self.client, request, RESPONSE_BYTES_MAX).await
    }
}

/// Parses the body of a successful response. Any other response is a failure with the `message` of its body.
pub(crate) fn parse<T: DeserializeOwned>(path: &str, response: &Response<Bytes>) -> Result<T, Failure> {
    if !response.status().is_success() {
        let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let message = body["message"].as_str().unwrap_or_default();
        return Err(Failure::general(format!("{path}: {}: {message}", response.status())));
    }
    serde_json::from_slice(response.body()).map_err(|error| Failure::general(format!("{path}: {error}")))
}

/// Returns host:port, with an IPv6 address in brackets.
pub(crate) fn address(host: &str, port: impl std::fmt::Display) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}
