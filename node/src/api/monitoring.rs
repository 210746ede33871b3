//! Serves metrics and health checks over HTTP.
//!
//! ```text
//! /metrics            Prometheus text
//! /livez              200 while the process runs; depends on no other node
//! /readyz[?verbose]   200 if a linearizable read succeeds here within two seconds; otherwise 503 and the reason.
//!                     With `verbose`, each check is listed with its time in milliseconds
//! /readyz/payments    200 if writes through this node succeed; otherwise 503 and the reason
//! /readyz/stale       200 if this node can serve stale reads with a known staleness, even without a quorum
//! ```
//!
//! This port opens before the node loads its state. Until the node has started, `/livez` answers 200, and every other
//! path answers 503 with "it is loading its state".
//!
//! Invariants
//! * `/livez` succeeds while the state is loading. A failed probe would cause a restart, which would only start the
//!   load again.
//! * `/livez` never depends on other nodes, because restarting nodes after a loss of quorum makes the outage worse.
//! * Callers aren't authenticated, so connections are limited in number and duration. At the limit, the node closes an
//!   old connection to make room for a new one (`config/ports.rs`).

mod readings;

use std::{
    fmt::Display,
    future::pending,
    sync::{Arc, RwLock},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use http::{HeaderValue, Method, Request, Response, StatusCode, header::CONTENT_TYPE};
use jangbu_raft_store::panics::{critical_task, poisoned};
use jangbu_transport::{Handler, Http2Settings, Listener, RateLimiter, RequestBody, serve_http};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep},
};
use tokio_util::task::AbortOnDropHandle;

use crate::{group::Group, status::health::REQUIREMENTS};

const METRICS_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const TEXT_TYPE: &str = "text/plain; charset=utf-8";

/// The least time between two scrapes. Metrics are encoded on Raft's threads, which scrapes must not keep busy.
pub(crate) const SCRAPE_PAUSE: Duration = Duration::from_millis(10);

/// How long the read of `/readyz` may take: longer than an election on one machine or in a metropolis and than a read
/// under overload, shorter than the timeouts of most load balancers.
pub const PROOF_LIMIT: Duration = Duration::from_secs(2);

/// The open monitoring port. Dropping it closes the port.
pub struct MonitoringPort {
    /// The host and the port that were bound.
    pub address: String,
    monitoring: Arc<Monitoring>,
    _server: AbortOnDropHandle<()>,
}

impl MonitoringPort {
    /// Starts to serve the port for a node that is loading its state.
    pub fn serve(listener: Listener, settings: Http2Settings) -> Self {
        let address = listener.address.clone();
        let monitoring = Arc::new(Monitoring::default());
        let handler = monitoring.clone();
        let server = tokio::spawn(critical_task(async move {
            serve_http(handler, listener, &settings, pending(), Duration::ZERO).await;
        }));
        Self { address, monitoring, _server: AbortOnDropHandle::new(server) }
    }

    /// Reports on `group` from now on, or that the node is loading its state if it is `None`.
    pub fn report(&self, group: Option<Arc<Group>>) {
        *self.monitoring.group.write().unwrap_or_else(poisoned) = group;
    }
}

#[derive(Default)]
struct Monitoring {
    /// The node's group, or `None` while the node loads its state.
    group: RwLock<Option<Arc<Group>>>,
    scrapes: Mutex<RateLimiter>,
}

impl Handler for Monitoring {
    fn answer(self: Arc<Self>, request: Request<RequestBody>) -> BoxFuture<'static, Response<Bytes>> {
        let (head, _) = request.into_parts();
        async move { self.respond(&head.method, head.uri.path(), head.uri.query().unwrap_or_default()).await }.boxed()
    }
}

impl Monitoring {
    /// Routes a request to the endpoints that the head of this file lists.
    async fn respond(&self, method: &Method, path: &str, query: &str) -> Response<Bytes> {
        if !matches!(*method, Method::GET | Method::HEAD) {
            // Not 405: a gRPC client takes 404 as UNIMPLEMENTED, and then tells its user that the port is wrong.
            return response(StatusCode::NOT_FOUND, TEXT_TYPE, String::new());
        }

        let is_verbose = query.split('&').any(|parameter| parameter.split('=').next() == Some("verbose"));
        let group = self.group.read().unwrap_or_else(poisoned).clone();
        let (status, text) = match (path, &group) {
            ("/livez", _) => (StatusCode::OK, "ok\n".to_owned()),
            (_, None) => verdict("not ready", Some("it is loading its state")),
            ("/metrics", Some(group)) => return response(StatusCode::OK, METRICS_TYPE, self.scrape(group).await),
            ("/readyz", Some(group)) => ready(group, is_verbose).await,
            ("/readyz/payments", Some(group)) => verdict("payments fail", group.status().payments_fail_because()),
            ("/readyz/stale", Some(group)) => verdict("not ready", group.status().stale_reads_fail_because()),
            _ => (StatusCode::NOT_FOUND, String::new()),
        };
        response(status, TEXT_TYPE, text)
    }

    async fn scrape(&self, group: &Group) -> String {
        let mut scrapes = self.scrapes.lock().await;
        if let Err(delay) = scrapes.check(Instant::now(), Duration::ZERO) {
            sleep(delay).await;
        }
        let text = group.process.metrics.encode(readings::collect(group));
        scrapes.charge(Instant::now(), SCRAPE_PAUSE);
        text
    }
}

fn response(status: StatusCode, content_type: &'static str, text: String) -> Response<Bytes> {
    let mut response = Response::new(Bytes::from(text));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// Answers `/readyz`: runs all checks, and reports the first failure. Blocks on a quorum.
async fn ready(group: &Group, is_verbose: bool) -> (StatusCode, String) {
    let checks = check(group).await;
    let mut because = checks.iter().find_map(|check| check.fails_because.clone());
    if let Some(because) = &mut because
        && group.snapshot_reception.is_in_progress()
    {
        because.push_str("; it is receiving or loading a snapshot");
    }
    let (status, mut text) = verdict("not ready", because);
    if is_verbose {
        text += &readiness_details(group, &checks);
    }
    (status, text)
}

/// One check of `/readyz`, and its result.
struct Check {
    name: &'static str,
    fails_because: Option<String>,
    took: Duration,
}

/// Checks each requirement of readiness, and then performs a linearizable read. Blocks on a quorum.
async fn check(group: &Group) -> Vec<Check> {
    let status = group.status();
    let mut checks = Vec::new();
    let mut read_can_succeed = true;
    for requirement in REQUIREMENTS {
        let began = Instant::now();
        let fails_because = (requirement.fails_because)(&status);
        if fails_because.is_some() && requirement.is_needed_for_any_read {
            read_can_succeed = false;
        }
        checks.push(Check { name: requirement.name, fails_because, took: began.elapsed() });
    }

    let began = Instant::now();
    let fails_because = if read_can_succeed {
        group.reader.check(began + PROOF_LIMIT).await.err().map(|error| error.to_string())
    } else {
        Some("not tried".into())
    };
    checks.push(Check { name: "read", fails_because, took: began.elapsed() });
    checks
}

/// Returns the lines that `/readyz?verbose` adds: each check, the problems, and this node's position in the log.
fn readiness_details(group: &Group, checks: &[Check]) -> String {
    let status = group.status();
    let mut text: String = checks.iter().map(check_line).collect();
    match status.payments_fail_because() {
        None => text += "[+] payments\n",
        Some(because) => text += &format!("[-] payments: {because}\n"),
    }
    for problem in status.problems() {
        text += &format!("[!] {}\n", problem.detail);
    }

    let now = readings::collect(group);
    text += &format!("role: {}\n", status.role());
    text += &format!("term: {}\napplied: {}\nlast log: {}\n", now.term, now.applied_index, now.last_log_index);
    text += &format!("log time ahead of the clocks: {:.1?}\n", now.log_time_ahead);
    match now.staleness {
        None => text += "staleness: unknown\n",
        Some(staleness) => text += &format!("staleness: {staleness:?}\n"),
    }
    text
}

/// Returns 503 with `failure` and its reason if `because` gives a reason, and otherwise 200.
fn verdict(failure: &str, because: Option<impl Display>) -> (StatusCode, String) {
    match because {
        None => (StatusCode::OK, "ok\n".to_owned()),
        Some(because) => (StatusCode::SERVICE_UNAVAILABLE, format!("{failure}: {because}\n")),
    }
}

/// Formats a check as `[+] leader 0.004 ms` or `[-] leader 0.004 ms: no leader is known`.
fn check_line(check: &Check) -> String {
    let took_ms = check.took.as_secs_f64() * 1_000.0;
    match &check.fails_because {
        None => format!("[+] {} {took_ms:.3} ms\n", check.name),
        Some(because) => format!("[-] {} {took_ms:.3} ms: {because}\n", check.name),
    }
}
