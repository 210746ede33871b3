//! Opens a bucket of an S3-compatible service.
//!
//! `object_store` signs the requests, sends them by reqwest, and retries them. It is handed the reqwest clients of
//! `http_client.rs`, because the client that it would configure follows redirects, reads responses of any size, and
//! sends the requests for a machine's credentials through a proxy.
//!
//! Invariants
//! * Each upload has a checksum, unless a variable switches that off. A bucket with Object Lock demands the checksum.
//!
//! Not here: the checks of the environment variables (`s3/variables.rs`).

mod credentials;
mod credentials_file;
mod rejections;
mod variables;

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use http::{StatusCode, Uri};
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use object_store::{
    ClientOptions,
    aws::{AmazonS3, AmazonS3Builder, AwsCredentialProvider, Checksum},
    client::{HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService},
    path,
};

pub(super) use self::rejections::LastingRejection;
use self::{
    credentials::CheckedCredentials, credentials_file::CredentialsFile, rejections::Rejections, variables::Variable,
};
use super::{Storage, unusable};
use crate::{
    failure::Failure,
    http_client::{self, Client},
    tls::Trust,
};

/// The timeout of a call with its whole response. It allows for 8 MiB at 140 KB/s.
const CALL_LIMIT: Duration = Duration::from_secs(60);

/// The size of the largest response, just above the largest object of a backup (64 MiB). A limit is needed because a
/// response is held in memory, and the service may be another party's.
const RESPONSE_BYTES_MAX: usize = 65 << 20;

/// The most bytes of an error's body that a message quotes.
const QUOTED_BYTES_MAX: usize = 1_024;

const CHECKSUM_HEADER: &str = "x-amz-checksum-sha256";

/// The error for an upload with a checksum that the service doesn't implement. It holds the response's body.
#[derive(Debug, thiserror::Error)]
#[error(
    "501 Not Implemented: {0}; if the service doesn't support checksums, set \
     AWS_REQUEST_CHECKSUM_CALCULATION=when_required"
)]
pub(super) struct UnsupportedUpload(String);

/// The error for a response of more than `RESPONSE_BYTES_MAX`.
#[derive(Debug, thiserror::Error)]
#[error("the response is too large: length limit exceeded")]
pub(super) struct OversizedResponse;

/// Returns the storage at `bucket_path`, which is BUCKET or BUCKET/PREFIX. Doesn't connect yet.
pub(super) fn bucket(bucket_path: &str) -> Result<Storage, Failure> {
    let location = format!("s3://{bucket_path}");
    let (bucket, prefix) = bucket_path.split_once('/').unwrap_or((bucket_path, ""));
    let prefix = path::Path::parse(prefix).map_err(|error| unusable(&location, error))?;
    if !variables::fits_in_host_name(bucket) {
        return Err(unusable(
            &location,
            "a bucket name can contain only letters, digits, dots, hyphens and underscores",
        ));
    }

    let variables = variables::read()?;
    let clients = Clients {
        external: http_client::external(Trust::System, CALL_LIMIT)?,
        direct: http_client::direct(Trust::System, CALL_LIMIT)?,
        credential_endpoints: variables.iter().filter_map(Variable::credential_endpoint).collect(),
        rejections: Arc::default(),
    };
    // Not every service that speaks S3 can delete many objects in one call.
    let mut builder =
        AmazonS3Builder::new().with_bucket_name(bucket).with_http_connector(clients).with_disable_bulk_delete(true);
    if variables::wants_checksums()? {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }

    let credentials: AwsCredentialProvider = match CredentialsFile::from_environment(&variables)? {
        Some(file) => Arc::new(file),
        None => {
            variables::check_use_of_role(&variables)?;
            // Only a store that was built tells where its credentials come from.
            Arc::new(CheckedCredentials(build(&builder, &variables)?.credentials().clone()))
        }
    };
    let builder = builder.with_credentials(credentials);
    Ok(Storage::Bucket { store: Arc::new(build(&builder, &variables)?), prefix })
}

/// Applies the variables, and builds the store.
///
/// The errors of `object_store` name no variable. So the failure names the variable without which the store can be
/// built. If there is no such variable, because several are wrong, it names all.
fn build(builder: &AmazonS3Builder, variables: &[Variable]) -> Result<AmazonS3, Failure> {
    let build_without = |omitted: Option<&str>| {
        let mut builder = builder.clone();
        for variable in variables.iter().filter(|variable| Some(variable.name.as_str()) != omitted) {
            builder = builder.with_config(variable.key, &variable.value);
        }
        builder.build().map_err(|error| error.to_string())
    };
    build_without(None).map_err(|error| {
        let mut names: Vec<&str> = variables.iter().map(|variable| variable.name.as_str()).collect();
        let at_fault = names.iter().copied().find(|name| build_without(Some(name)).is_ok());
        if let Some(name) = at_fault {
            names = vec![name];
        }
        variables::invalid(&names.join(" or "), &format!("can't be used: {error}"))
    })
}

/// The HTTP clients of one store.
#[derive(Debug, Clone)]
struct Clients {
    external: Client,
    direct: Client,
    /// The local endpoints for credentials that variables name. The default endpoints need no entry, because they use
    /// `http`, which never goes through a proxy.
    credential_endpoints: Vec<Uri>,
    rejections: Arc<Rejections>,
}

impl HttpConnector for Clients {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Clients {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let authority = request.uri().authority();
        let is_local = self.credential_endpoints.iter().any(|endpoint| endpoint.authority() == authority);
        let client = if is_local { &self.direct } else { &self.external };
        let has_checksum = request.headers().contains_key(CHECKSUM_HEADER);
        let response = HttpService::call(client, request).await.map_err(|error| explained(error.kind(), &error))?;

        let (head, body) = response.into_parts();
        let body = match Limited::new(body, RESPONSE_BYTES_MAX).collect().await {
            Ok(body) if head.status.is_success() => body.to_bytes(),
            Ok(body) => quotable_part(&body.to_bytes()),
            // The kind decides whether `object_store` retries.
            Err(error) if error.is::<LengthLimitError>() => {
                return Err(HttpError::new(HttpErrorKind::Decode, OversizedResponse));
            }
            Err(error) => return Err(explained(HttpErrorKind::Interrupted, &*error)),
        };
        self.rejections.record(head.status, &body).map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        // `object_store` would retry this response like any other server error.
        if has_checksum && head.status == StatusCode::NOT_IMPLEMENTED {
            let error = UnsupportedUpload(String::from_utf8_lossy(&body).into_owned());
            return Err(HttpError::new(HttpErrorKind::Unknown, error));
        }
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}

/// Returns an error whose message is the cause. `object_store` would print only "error sending request".
fn explained(kind: HttpErrorKind, error: &dyn std::error::Error) -> HttpError {
    HttpError::new(kind, io::Error::other(http_client::cause(error)))
}

/// Returns an error's body up to the end of its message. After the message, S3 may repeat the session token.
fn quotable_part(body: &[u8]) -> Bytes {
    let start = String::from_utf8_lossy(&body[..body.len().min(QUOTED_BYTES_MAX)]);
    let through_message = start.split_inclusive("</Message>").next().unwrap_or_default();
    Bytes::from(through_message.to_owned())
}

#[cfg(test)]
mod tests {
    use std::{
        io::{BufRead as _, BufReader, Write as _},
        net::TcpListener,
        sync::mpsc,
        thread,
    };

    use object_store::RetryConfig;
    use tokio::time;

    use super::*;

    /// Returns a bucket whose server responds to each request with the next status that the test sends it.
    fn scripted_bucket() -> (Storage, mpsc::Sender<u16>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let (sender, statuses) = mpsc::channel::<u16>();
        thread::spawn(move || {
            for status in statuses {
                let (mut stream, _) = listener.accept().unwrap();
                let is_end_of_head = |line: &io::Result<String>| line.as_ref().unwrap().is_empty();
                BufReader::new(&stream).lines().find(is_end_of_head).unwrap().unwrap();
                write!(stream, "HTTP/1.1 {status} Scripted\r\ncontent-length: 0\r\nconnection: close\r\n\r\n").unwrap();
            }
        });

        let client = http_client::direct(Trust::Nothing, CALL_LIMIT).unwrap();
        let clients = Clients {
            external: client.clone(),
            direct: client,
            credential_endpoints: Vec::new(),
            rejections: Arc::default(),
        };
        let store = AmazonS3Builder::new()
            .with_endpoint(endpoint)
            .with_bucket_name("money")
            .with_access_key_id("shop")
            .with_secret_access_key("secret")
            .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
            .with_http_connector(clients)
            .build()
            .unwrap();
        (Storage::Bucket { store: Arc::new(store), prefix: "bank".into() }, sender)
    }

    #[tokio::test]
    async fn two_minutes_of_rejections_are_a_denial_but_an_outage_is_not() {
        let (storage, statuses) = scripted_bucket();
        // Each response arrives 70 seconds after the previous response.
        for (statuses_in_order, is_denied_at_end) in [
            ([400, 400, 404], false),
            ([404, 404, 404], false),
            ([400, 400, 503], false),
            ([429, 429, 429], false),
            ([503, 503, 503], false),
            ([400, 400, 400], true),
        ] {
            let mut denials = Vec::new();
            for status in statuses_in_order {
                time::pause();
                time::advance(Duration::from_secs(70)).await;
                time::resume();
                statuses.send(status).unwrap();
                denials.push(storage.size("object").await.is_err_and(|error| error.is_denied()));
            }
            assert_eq!(denials, [false, false, is_denied_at_end], "{statuses_in_order:?}");
        }
    }
}
