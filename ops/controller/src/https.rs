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

#[cfg(test)]
mod tests {
    use std::fs;

    use futures_util::StreamExt as _;
    use jangbu_program::{
        credentials::plain_text,
        issuer::{self, Files},
    };
    use jangbu_transport::{CertificateFiles, ClientAuth, Io, TlsCredentials, TlsFiles, TlsTransport, Transport as _};
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

    use super::*;

    /// Responds to one request, and returns its `Authorization` header.
    async fn respond(io: Io) -> Option<String> {
        let mut stream = BufReader::new(io);
        let mut authorization = None;
        loop {
            let mut line = String::new();
            stream.read_line(&mut line).await.unwrap();
            match line.trim_end().split_once(": ") {
                Some(("authorization", value)) => authorization = Some(value.to_owned()),
                None if line.trim_end().is_empty() => break,
                _ => {}
            }
        }
        stream.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n").await.unwrap();
        stream.flush().await.unwrap();
        authorization
    }

    #[tokio::test]
    async fn each_call_sends_the_token_that_is_in_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        issuer::for_local_cluster(directory, "demo", [(1, "127.0.0.1")].into_iter()).unwrap();
        let ca = Files::client_ca(directory).certificate;
        let Files { certificate, key } = Files::node_to_clients(directory, 1);
        let files = TlsFiles { ca: ca.clone(), own: Some(CertificateFiles { certificate, key }) };
        let credentials = TlsCredentials::open(files, ClientAuth::Optional, None).unwrap();
        let server = TlsTransport::to_hosts(plain_text(), credentials).accepting_http1();
        let mut listener = server.listen("127.0.0.1:0".into()).await.unwrap();

        let token_file = directory.join("token");
        let client = Https::new(&listener.address, &ca, &token_file).unwrap();
        for token in ["first", "second"] {
            fs::write(&token_file, token).unwrap();
            let serving = async { respond(listener.incoming.next().await.unwrap().io).await };
            let (response, authorization) = tokio::join!(client.call(Method::GET, "/", None), serving);
            response.unwrap();
            assert_eq!(authorization, Some(format!("Bearer {token}")));
        }
    }
}
