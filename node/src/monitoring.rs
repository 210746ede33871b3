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
//! * Callers aren't authenticated, so connections are few and short, and a new one replaces an old one (`config.rs`).

use std::{fmt::Display, future::pending, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use http::{HeaderValue, Method, Request, Response, StatusCode, header::CONTENT_TYPE};
use jangbu_transport::{Handler, Http2Settings, Listener, RequestBody, serve_http};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep_until},
};

use crate::health::{Check, Health};

const METRICS_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const TEXT_TYPE: &str = "text/plain; charset=utf-8";

/// Between two scrapes: metrics are encoded on the threads of Raft, which a flood of scrapes must not keep busy.
const SCRAPE_PAUSE: Duration = Duration::from_millis(10);

struct Monitoring {
    health: Arc<Health>,
    next_scrape_at: Mutex<Instant>,
}

pub async fn serve(listener: Listener, settings: Http2Settings, health: Arc<Health>) {
    let monitoring = Arc::new(Monitoring { health, next_scrape_at: Mutex::new(Instant::now()) });
    serve_http(monitoring, listener, &settings, pending(), Duration::ZERO).await;
}

impl Handler for Monitoring {
    fn answer(self: Arc<Self>, request: Request<RequestBody>) -> BoxFuture<'static, Response<Bytes>> {
        let (head, _) = request.into_parts();
        async move { self.respond(&head.method, head.uri.path(), head.uri.query().unwrap_or_default()).await }.boxed()
    }
}

impl Monitoring {
    async fn respond(&self, method: &Method, path: &str, query: &str) -> Response<Bytes> {
        let is_verbose = query.split('&').any(|parameter| parameter.split('=').next() == Some("verbose"));
        let (status, text) = match path {
            // Not 405: a gRPC client takes 404 as UNIMPLEMENTED, and then tells its user that the port is wrong.
            _ if !matches!(*method, Method::GET | Method::HEAD) => (StatusCode::NOT_FOUND, String::new()),
            "/metrics" => return response(StatusCode::OK, METRICS_TYPE, self.scrape().await),
            "/livez" | "/startupz" => (StatusCode::OK, "ok\n".to_owned()),
            "/readyz" => ready(&self.health, is_verbose).await,
            "/readyz/payments" => verdict("payments fail", self.health.payments_fail_because()),
            "/readyz/stale" => verdict("not ready", self.health.stale_reads_fail_because()),
            _ => (StatusCode::NOT_FOUND, String::new()),
        };
        response(status, TEXT_TYPE, text)
    }

    async fn scrape(&self) -> String {
        let mut next_scrape_at = self.next_scrape_at.lock().await;
        sleep_until(*next_scrape_at).await;
        let text = self.health.process.metrics.encode(self.health.readings());
        *next_scrape_at = Instant::now() + SCRAPE_PAUSE;
        text
    }
}

fn response(status: StatusCode, content_type: &'static str, text: String) -> Response<Bytes> {
    let mut response = Response::new(Bytes::from(text));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

async fn ready(health: &Health, is_verbose: bool) -> (StatusCode, String) {
    let checks = health.check().await;
    let because = checks.iter().find_map(|check| check.outcome.as_ref().err());
    let (status, mut text) = verdict("not ready", because);
    if is_verbose {
        text.extend(checks.iter().map(line));
        let because = health.payments_fail_because();
        text += &because.map_or("[+] payments\n".to_owned(), |because| format!("[-] payments: {because}\n"));
        text.extend(health.warnings().iter().map(|warning| format!("[!] {warning}\n")));
        let now = health.readings();
        text += &format!("role: {}\n", health.role());
        text += &format!("term: {}\napplied: {}\nlast log: {}\n", now.term, now.applied_index, now.last_log_index);
        text += &format!("log time ahead of the clocks: {:.1?}\n", now.log_time_ahead);
        text += &now.staleness.map_or("staleness: unknown\n".into(), |staleness| format!("staleness: {staleness:?}\n"));
    }
    (status, text)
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
