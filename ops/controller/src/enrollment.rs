//! The enrolment port: its messages, and the server that queues the requests of authenticated pods for the next round.
//!
//! `POST /v1/enroll` takes an [`EnrollRequest`] and the pod's token as a bearer token. It responds with an
//! [`EnrollReply`], or with a `message` and the status 401 (token), 400 (body) or 503 (refused for now).
//!
//! Invariants
//! * Any pod may reach the port. Without a node's token, a request causes no call, no log line and no buffered body.
//! * A pod has at most one request in the queue.
//! * Only the public key of a request gets into a certificate.

use std::{
    collections::BTreeMap,
    future::pending,
    mem,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Method, Request, Response, StatusCode, header::AUTHORIZATION};
use jangbu_jwt::KeySet;
use jangbu_program::{Failure, clock, failure::IoContext as _};
use jangbu_transport::{Handler, Http2Settings, RequestBody, TlsTransport, Transport as _, serve_http};
use prometheus_client::metrics::counter::Counter;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::oneshot;

use crate::{
    config::{Config, ENROLLMENT_PORT},
    token::{self, Expected},
};

pub(crate) const PATH: &str = "/v1/enroll";

const BODY_BYTES_MAX: usize = 4 << 10;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct EnrollRequest {
    /// A random number that was stored on the volume before its first request.
    pub(crate) volume_id: u64,
    pub(crate) contents: Contents,
    /// The key to certify (P-256, PEM). The private key never leaves the pod.
    pub(crate) public_key: String,
    /// The version of the keyrings that the volume's certificates are from. It is empty if there are none.
    pub(crate) version: String,
    /// Whether the pod wants new certificates even if that version is current.
    pub(crate) is_renewal_due: bool,
}

/// What a pod has found on its volume.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Contents {
    /// The volume has no data, or only an unfinished restore.
    Empty,
    /// The volume has a data directory and no identity, as after a restore.
    Data,
    /// The volume has the identity of this node.
    Node { id: u64 },
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum EnrollReply {
    Enrolled(Box<Enrolled>),
    /// The volume's certificates are current.
    Unchanged,
    /// The pod must restore the backup as this node, and then ask again.
    Restore(Assignment),
    /// The volume's node was removed by a scale-down. The pod must delete its data, and then ask again.
    Discard,
}

/// A node's id and location.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Assignment {
    pub(crate) node_id: u64,
    pub(crate) peer_address: String,
    pub(crate) client_address: String,
    pub(crate) data_center: String,
}

/// All that a node needs to start, but the private key of its request.
#[derive(Serialize, Deserialize)]
pub(crate) struct Enrolled {
    pub(crate) assignment: Assignment,
    /// The cluster's name in certificates.
    pub(crate) cluster: String,
    /// The version of the keyrings.
    pub(crate) version: String,
    pub(crate) client: PortCertificates,
    pub(crate) peer: PortCertificates,
    /// The CAs by which clients verify the node (PEM).
    #[serde(rename = "server_authority")]
    pub(crate) server_ca: String,
    pub(crate) renew_after_s: u64,
}

/// The certificate that a port shows, and the CAs that it trusts (PEM).
#[derive(Serialize, Deserialize)]
pub(crate) struct PortCertificates {
    pub(crate) certificate: String,
    /// The key of a supplied certificate. Otherwise the certificate is for the key of the request.
    pub(crate) key: Option<String>,
    #[serde(rename = "authority")]
    pub(crate) ca: String,
}

#[cfg(test)]
impl EnrollRequest {
    pub(crate) fn of_volume(volume_id: u64, contents: Contents) -> EnrollRequest {
        EnrollRequest { volume_id, contents, public_key: String::new(), version: String::new(), is_renewal_due: true }
    }
}

/// A request that waits for its reply, or for the message of its refusal.
pub(crate) struct Queued {
    pub(crate) request: EnrollRequest,
    pub(crate) reply: oneshot::Sender<Result<EnrollReply, String>>,
}

pub(crate) struct EnrollmentPort {
    expected: Expected,
    keys: Mutex<KeySet>,
    queue: Mutex<BTreeMap<String, Queued>>,
    denied: Counter,
}

impl EnrollmentPort {
    pub(crate) fn new(config: &Config, denied: Counter) -> Arc<EnrollmentPort> {
        let subject = |role| format!("system:serviceaccount:{}:{}", config.namespace, config.name_of(role));
        let expected =
            Expected { audience: config.controller_host(), subjects: vec![subject("voter"), subject("replica")] };
        Arc::new(EnrollmentPort { expected, keys: Mutex::default(), queue: Mutex::default(), denied })
    }

    /// Starts a task that serves the port until the process ends.
    pub(crate) async fn start(self: Arc<Self>, transport: TlsTransport) -> Result<(), Failure> {
        let transport = transport.accepting_http1();
        // An IPv6 socket also accepts IPv4, but some machines have no IPv6.
        let listener = match transport.listen(format!("[::]:{ENROLLMENT_PORT}")).await {
            Ok(listener) => Ok(listener),
            Err(_) => transport.listen(format!("0.0.0.0:{ENROLLMENT_PORT}")).await,
        };
        let listener = listener.during(|| format!("port {ENROLLMENT_PORT}"))?;
        let settings = Http2Settings {
            connections_max: 512,
            connections_per_address_max: 8,
            connections_bytes_max: 32 << 20,
            streams_max: 4,
            ..Http2Settings::default()
        };
        tokio::spawn(async move { serve_http(self, listener, &settings, pending(), Duration::ZERO).await });
        Ok(())
    }

    pub(crate) fn set_keys(&self, keys: KeySet) {
        *self.keys.lock().expect("no holder panics") = keys;
    }

    /// Empties the queue, and returns its requests by the UIDs of their pods.
    pub(crate) fn take_requests(&self) -> BTreeMap<String, Queued> {
        mem::take(&mut self.queue.lock().expect("no holder panics"))
    }

    /// Returns the UID of the pod that has sent a request.
    fn authenticate(&self, request: &Request<RequestBody>) -> Result<String, String> {
        let header = request.headers().get(AUTHORIZATION).and_then(|header| header.to_str().ok());
        let token = header.and_then(|header| header.strip_prefix("Bearer ")).ok_or("a bearer token is required")?;
        let keys = self.keys.lock().expect("no holder panics");
        token::verify(&keys, token, &self.expected, clock::now_s())
    }

    async fn respond(self: Arc<Self>, request: Request<RequestBody>) -> Response<Bytes> {
        if request.method() != Method::POST || request.uri().path() != PATH {
            request.into_body().discard().await;
            return refusal(StatusCode::NOT_FOUND, &format!("only POST {PATH} is supported"));
        }
        let pod_uid = match self.authenticate(&request) {
            Ok(pod_uid) => pod_uid,
            Err(why) => {
                self.denied.inc();
                request.into_body().discard().await;
                return refusal(StatusCode::UNAUTHORIZED, &why);
            }
        };
        let request = match read(request.into_body()).await {
            Ok(request) => request,
            Err(why) => return refusal(StatusCode::BAD_REQUEST, &why),
        };
        let (reply, replied) = oneshot::channel();
        self.queue.lock().expect("no holder panics").insert(pod_uid, Queued { request, reply });
        match replied.await {
            Ok(Ok(reply)) => Response::new(json!(reply).to_string().into()),
            Ok(Err(why)) => refusal(StatusCode::SERVICE_UNAVAILABLE, &why),
            Err(_) => {
                refusal(StatusCode::SERVICE_UNAVAILABLE, "failed to process the request: check the controller's log")
            }
        }
    }
}

impl Handler for EnrollmentPort {
    fn answer(self: Arc<Self>, request: Request<RequestBody>) -> BoxFuture<'static, Response<Bytes>> {
        Box::pin(self.respond(request))
    }
}

async fn read(body: RequestBody) -> Result<EnrollRequest, String> {
    let body = body.read(BODY_BYTES_MAX).await.map_err(|error| error.to_string())?;
    serde_json::from_slice(&body).map_err(|error| error.to_string())
}

fn refusal(status: StatusCode, message: &str) -> Response<Bytes> {
    let mut response = Response::new(json!({"message": message}).to_string().into());
    *response.status_mut() = status;
    response
}
