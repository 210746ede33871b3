//! Serves a program's Prometheus metrics.
//!
//! Invariants
//! * Callers aren't authenticated, so connections are few, idle ones are closed, and a new one replaces an old one.
//!   Their memory is limited if the program's allocator is [`MeteredAllocator`].

use std::{
    future::{pending, ready},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{HeaderValue, Method, Request, Response, StatusCode, header::CONTENT_TYPE};
pub use jangbu_transport::MeteredAllocator;
use jangbu_transport::{Handler, Http2Settings, RequestBody, TcpTransport, Transport as _, serve_http};
use prometheus_client::{encoding::text::encode, registry::Registry};

use crate::failure::{Failure, IoContext as _};

const MEDIA_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// The most connections that are served. They are enough for all scrapers, and a small part of the 1,024 file
/// descriptors that a process usually has.
const CONNECTIONS_MAX: usize = 32;

#[derive(clap::Args)]
pub struct MetricsListener {
    /// Serve Prometheus metrics on this address at /metrics, over plain HTTP without authentication.
    #[arg(long, value_name = "HOST:PORT")]
    metrics_listen: Option<String>,
}

impl MetricsListener {
    /// Starts a task that serves `/metrics` until the process ends, and that calls `registry` for each request. Does
    /// nothing without `--metrics-listen`.
    pub async fn serve(&self, registry: impl Fn() -> Registry + Send + Sync + 'static) -> Result<(), Failure> {
        let Some(address) = self.metrics_listen.as_deref() else { return Ok(()) };
        let listener =
            TcpTransport.listen(address.to_owned()).await.during(|| format!("--metrics-listen {address}"))?;
        tracing::info!(address = %listener.address, "serving metrics");
        let page = Arc::new(Page(Box::new(registry)));
        let settings = Http2Settings {
            anonymous_connections_max: Some(CONNECTIONS_MAX),
            // This limit leaves room for the connections that are being closed.
            connections_max: 2 * CONNECTIONS_MAX,
            connections_bytes_max: 16 << 20,
            streams_max: 4,
            ..Http2Settings::default()
        };
        tokio::spawn(async move { serve_http(page, listener, &settings, pending(), Duration::ZERO).await });
        Ok(())
    }
}

struct Page(Box<dyn Fn() -> Registry + Send + Sync>);

impl Handler for Page {
    fn answer(self: Arc<Self>, request: Request<RequestBody>) -> BoxFuture<'static, Response<Bytes>> {
        let mut response = Response::new(Bytes::new());
        if matches!(*request.method(), Method::GET | Method::HEAD) && request.uri().path() == "/metrics" {
            let mut text = String::new();
            encode(&mut text, &(self.0)()).expect("writing to a String cannot fail");
            *response.body_mut() = Bytes::from(text);
            response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
        } else {
            *response.status_mut() = StatusCode::NOT_FOUND;
        }
        Box::pin(ready(response))
    }
}
