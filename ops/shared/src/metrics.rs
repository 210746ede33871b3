//! Serves a program's Prometheus metrics.

use std::future::ready;

use axum::{Router, routing::get};
use http::header::CONTENT_TYPE;
use prometheus_client::{encoding::text::encode, registry::Registry};
use tokio::net::TcpListener;

use crate::failure::{During as _, Failure};

const MEDIA_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

#[derive(clap::Args)]
pub struct MetricsListener {
    /// Serve Prometheus metrics at /metrics of this address, by plain HTTP without authentication.
    #[arg(long, value_name = "HOST:PORT")]
    metrics_listen: Option<String>,
}

impl MetricsListener {
    /// With an address, serves `/metrics` until the process ends, from a registry that is made for each request.
    pub async fn serve(&self, registry: impl Fn() -> Registry + Clone + Send + Sync + 'static) -> Result<(), Failure> {
        let Some(address) = self.metrics_listen.as_deref() else { return Ok(()) };
        let listener = TcpListener::bind(address).await.during(|| format!("--metrics-listen {address}"))?;
        let address = listener.local_addr()?;
        tracing::info!(%address, "serving metrics");
        let page = move || {
            let mut text = String::new();
            encode(&mut text, &registry()).expect("writing to a String cannot fail");
            ready(([(CONTENT_TYPE, MEDIA_TYPE)], text))
        };
        let router: Router = Router::new().route("/metrics", get(page));
        tokio::spawn(axum::serve(listener, router).into_future());
        Ok(())
    }
}
