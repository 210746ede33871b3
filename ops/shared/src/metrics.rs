//! Serves a program's Prometheus metrics.

use std::{future::ready, net::SocketAddr};

use axum::{Router, routing::get};
use http::header::CONTENT_TYPE;
use prometheus_client::{encoding::text::encode, registry::Registry};
use tokio::net::TcpListener;

use crate::Failure;

const MEDIA_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Serves `/metrics` until the process ends, from a registry that is made for each request. Returns the address that it listens on.
pub async fn serve(
    address: &str,
    registry: impl Fn() -> Registry + Clone + Send + Sync + 'static,
) -> Result<SocketAddr, Failure> {
    let listener = TcpListener::bind(address).await;
    let listener = listener.map_err(|error| Failure::general(format!("--metrics-listen {address}: {error}")))?;
    let address = listener.local_addr()?;
    let page = move || {
        let mut text = String::new();
        encode(&mut text, &registry()).expect("writing to a String cannot fail");
        ready(([(CONTENT_TYPE, MEDIA_TYPE)], text))
    };
    let router: Router = Router::new().route("/metrics", get(page));
    tokio::spawn(axum::serve(listener, router).into_future());
    Ok(address)
}
