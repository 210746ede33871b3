//! Serves metrics and health checks over HTTP.
//!
//! ```text
//! /metrics            Prometheus text
//! /livez              200 while the process runs; depends on no other node
//! /startupz           200 once the state is open, though its accounts may be loading; until then the port is closed
//! /readyz[?verbose]   200 if a balance can be read here: a linearizable read succeeds within two seconds; otherwise 503 and the reason.
//!                     Verbose: each check on its line, with its time in milliseconds
//! /readyz/payments    200 if payments get through from here; otherwise 503 and the reason
//! /readyz/stale       200 if a balance can be read here with its age, also without a quorum
//! ```
//!
//! Invariants
//! * Liveness and start-up never depend on other nodes: restarting nodes because a quorum is lost makes it worse.

use std::{fmt::Display, future::pending, io, sync::Arc};

use axum::{
    Router,
    extract::{Query, State},
    http::{StatusCode, header::CONTENT_TYPE},
    response::IntoResponse,
    routing::get,
};
use futures_util::StreamExt;
use jangbu_transport::{Io, Listener};
use serde::Deserialize;

use crate::{
    health::{Check, Health},
    metrics::Metrics,
};

const METRICS_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

#[derive(Clone)]
struct Sources {
    health: Arc<Health>,
    metrics: Arc<Metrics>,
}

#[derive(Deserialize)]
struct Verbose {
    verbose: Option<String>,
}

pub async fn serve(listener: Listener, health: Arc<Health>, metrics: Arc<Metrics>) {
    let router = Router::new()
        .route("/metrics", get(show_metrics))
        .route("/livez", get(|| async { "ok\n" }))
        .route("/startupz", get(|| async { "ok\n" }))
        .route("/readyz", get(ready))
        .route("/readyz/payments", get(payments))
        .route("/readyz/stale", get(stale_reads))
        .with_state(Sources { health, metrics });
    let ended = axum::serve(HttpListener(listener), router).await;
    ended.unwrap_or_else(|error| tracing::error!(%error, "the HTTP port is closed"));
}

/// Adapts our listener to axum.
struct HttpListener(Listener);

impl axum::serve::Listener for HttpListener {
    type Io = Io;
    type Addr = String;

    async fn accept(&mut self) -> (Io, String) {
        match self.0.incoming.next().await {
            Some(arrival) => (arrival.io, String::new()),
            // The address is lost: no connection will arrive any more.
            None => pending().await,
        }
    }

    fn local_addr(&self) -> io::Result<String> {
        Ok(self.0.address.clone())
    }
}

async fn show_metrics(State(sources): State<Sources>) -> impl IntoResponse {
    ([(CONTENT_TYPE, METRICS_TYPE)], sources.metrics.encode(sources.health.readings()))
}

async fn ready(State(sources): State<Sources>, Query(query): Query<Verbose>) -> (StatusCode, String) {
    let checks = sources.health.check().await;
    let because = checks.iter().find_map(|check| check.outcome.as_ref().err());
    let (status, mut text) = verdict("not ready", because);
    if query.verbose.is_some() {
        text.extend(checks.iter().map(line));
        let because = sources.health.payments_fail_because();
        text += &because.map_or("[+] payments\n".to_owned(), |because| format!("[-] payments: {because}\n"));
        text.extend(sources.health.warnings().iter().map(|warning| format!("[!] {warning}\n")));
        let now = sources.health.readings();
        text += &format!("role: {}\n", sources.health.role());
        text += &format!("term: {}\napplied: {}\nlast log: {}\n", now.term, now.applied_index, now.last_log_index);
        text += &format!("log time ahead of the clocks: {:.1?}\n", now.log_time_ahead);
        text += &now.staleness.map_or("staleness: unknown\n".into(), |staleness| format!("staleness: {staleness:?}\n"));
    }
    (status, text)
}

async fn stale_reads(State(sources): State<Sources>) -> (StatusCode, String) {
    verdict("not ready", sources.health.stale_reads_fail_because())
}

async fn payments(State(sources): State<Sources>) -> (StatusCode, String) {
    verdict("payments fail", sources.health.payments_fail_because())
}

fn verdict(failure: &str, because: Option<impl Display>) -> (StatusCode, String) {
    match because {
        None => (StatusCode::OK, "ok\n".to_owned()),
        Some(because) => (StatusCode::SERVICE_UNAVAILABLE, format!("{failure}: {because}\n")),
    }
}

/// `[+] leader 0.004 ms` or `[-] leader 0.004 ms: no leader is known`.
fn line(check: &Check) -> String {
    let (sign, because) = match &check.outcome {
        Ok(()) => ('+', String::new()),
        Err(because) => ('-', format!(": {because}")),
    };
    format!("[{sign}] {} {:.3} ms{because}\n", check.name, check.took.as_secs_f64() * 1_000.0)
}
