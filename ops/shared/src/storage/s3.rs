//! HTTP client for S3-compatible services, on hyper and rustls.
//!
//! `object_store` signs requests, parses responses and retries. Its own HTTP client would link TLS 1.2 into every
//! binary of the workspace, so it is given this one.
//!
//! The client is configured by the usual variables: AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_SESSION_TOKEN,
//! AWS_REGION, AWS_ENDPOINT, or by the machine's role.
//!
//! Invariants
//! * Connections use TLS 1.3 with the system's certificate authorities. Plain text is allowed only if
//!   AWS_ALLOW_HTTP=true.
//!
//! Not here: the connections (`dialer.rs`).

use std::{io, sync::Arc, time::Duration};

use http_body_util::{BodyExt as _, Limited};
use hyper_util::client::legacy::Client;
use object_store::{
    ClientConfigKey, ClientOptions,
    aws::AmazonS3Builder,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse, HttpService,
    },
    path,
};
use tokio::time::timeout;

use super::Storage;
use crate::dialer::{Dialer, root_cause};

/// The timeout of a call with its whole response. It allows for 8 MiB at 140 KB/s.
const CALL_LIMIT: Duration = Duration::from_secs(60);

/// The size of the largest response, just above the largest object of a backup (64 MiB). A limit is needed because a
/// response is held in memory, and the service may be another party's.
const RESPONSE_BYTES_MAX: usize = 65 << 20;

/// Returns the storage at `location`, which is BUCKET or BUCKET/PREFIX.
pub(super) fn bucket(location: &str) -> Result<Storage, object_store::Error> {
    let (bucket, prefix) = location.split_once('/').unwrap_or((location, ""));
    let prefix = path::Path::parse(prefix)?;
    let builder = AmazonS3Builder::from_env().with_bucket_name(bucket).with_http_connector(Connector);
    // Not every service that speaks S3 can delete many objects in one call.
    let builder = builder.with_disable_bulk_delete(true);
    Ok(Storage::Bucket { store: Arc::new(builder.build()?), prefix })
}

#[derive(Debug)]
struct Connector;

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let plain_allowed = options.get_config_value(&ClientConfigKey::AllowHttp).as_deref() == Some("true");
        let plain_text_advice = if plain_allowed { None } else { Some("set AWS_ALLOW_HTTP=true") };
        let dialer = Dialer::new(plain_text_advice);
        let dialer = dialer.map_err(|error| object_store::Error::Generic { store: "S3", source: error.into() })?;
        Ok(HttpClient::new(HttpClientService(dialer.client())))
    }
}

struct HttpClientService(Client<Dialer, HttpRequestBody>);

impl std::fmt::Debug for HttpClientService {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("HttpClientService")
    }
}

#[async_trait::async_trait]
impl HttpService for HttpClientService {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let answered = async {
            let response = self.0.request(request).await.map_err(|error| {
                let kind = if error.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Request };
                HttpError::new(kind, io::Error::other(root_cause(&error)))
            })?;
            let (parts, body) = response.into_parts();
            let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await;
            let body = body.map_err(|error| HttpError::new(HttpErrorKind::Interrupted, io::Error::other(error)))?;
            Ok(HttpResponse::from_parts(parts, body.to_bytes().into()))
        };
        timeout(CALL_LIMIT, answered).await.map_err(|late| HttpError::new(HttpErrorKind::Timeout, late))?
    }
}
