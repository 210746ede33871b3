//! A Prometheus server that scrapes the nodes and evaluates the shipped alert rules, and the check of its alerts.
//!
//! Like PostgreSQL, it listens on the loopback interface of the lab's own network namespace. A node keeps its address
//! when it restarts, so the targets never change.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use jangbu_tests::{Cluster, DEADLINE, Process, until_ok};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::faults::NODES_COUNT;

const RULES: &str = include_str!("../../../../ops/deploy/prometheus/alerts.yaml");

const ADDRESS: &str = "127.0.0.1:9090";

/// The query for the alerts that are pending or firing now.
const CURRENT_ALERTS: &str = "ALERTS";

/// The query for the alerts that were pending or firing at any time of the run.
const ALL_ALERTS: &str = "max_over_time(ALERTS[7d])";

/// The shortest interval at which faults count as separate incidents. More frequent faults add up to one long incident,
/// which may rightly page an operator.
const SEPARATE_FAULTS_INTERVAL_MIN: Duration = Duration::from_secs(60);

/// How long a critical alert may keep firing after such an incident. It exceeds the rules' windows for failed writes.
const RESOLUTION_MAX: Duration = Duration::from_secs(10 * 60);

/// A running server. Dropping it kills the server.
pub struct Prometheus {
    process: Process,
}

/// One result of a query.
#[derive(Deserialize)]
struct Series {
    #[serde(rename = "metric")]
    labels: BTreeMap<String, String>,
}

impl Series {
    fn has(&self, label: &str, value: &str) -> bool {
        self.labels.get(label).is_some_and(|found| found == value)
    }
}

impl Prometheus {
    /// Starts a server with its files in a new `directory`, and returns when it responds to queries.
    pub async fn start(nodes: &Cluster, directory: &Path, logs: &Path) -> Result<Prometheus> {
        let targets: Vec<String> = nodes.ids().iter().map(|id| nodes.node(*id).addresses.metrics.clone()).collect();
        // JSON is valid YAML.
        let configuration = json!({
            "global": { "scrape_interval": "15s", "evaluation_interval": "15s" },
            "rule_files": ["alerts.yaml"],
            "scrape_configs": [{ "job_name": "jangbu", "static_configs": [{ "targets": targets }] }],
        });
        let configuration_file = directory.join("prometheus.yaml");
        fs::create_dir(directory).with_context(|| directory.display().to_string())?;
        fs::write(&configuration_file, configuration.to_string())?;
        fs::write(directory.join("alerts.yaml"), RULES)?;

        let arguments = [
            format!("--config.file={}", configuration_file.display()),
            format!("--storage.tsdb.path={}", directory.join("data").display()),
            format!("--web.listen-address={ADDRESS}"),
        ];
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        let process = Process::start(Path::new("prometheus"), &arguments, &logs.join("prometheus.log"));
        until_ok("Prometheus responds to queries", async || query(CURRENT_ALERTS).await).await;
        Ok(Prometheus { process })
    }

    pub fn check_running(&mut self) -> Result<()> {
        ensure!(self.process.exit_status().is_none(), "Prometheus has exited");
        Ok(())
    }
}

/// Checks that separate faults have fired no critical alert, or that the critical alerts of more frequent faults
/// resolve. Call it after the last repair. Returns the alerts that have fired, for the report.
pub async fn check(fault_interval: Duration) -> Result<String> {
    until_ok("Prometheus has scraped each node and evaluated each rule", async || check_monitoring().await).await;
    let critical = fired(ALL_ALERTS, "critical").await?;
    if fault_interval >= SEPARATE_FAULTS_INTERVAL_MIN {
        ensure!(critical.is_empty(), "short faults have fired critical alerts: {}", list(&critical));
    } else {
        until_resolved().await?;
    }
    let warnings = fired(ALL_ALERTS, "warning").await?;
    Ok(format!("critical: {}; warnings: {}", list(&critical), list(&warnings)))
}

/// Fails if a node has never been scraped, or if a rule can't be evaluated. The absence of alerts then proves nothing.
async fn check_monitoring() -> Result<()> {
    let scraped_count = query("max_over_time(jangbu_ready[7d])").await?.len();
    ensure!(scraped_count == NODES_COUNT, "there are metrics of {scraped_count} nodes");

    let data = get("rules").await?;
    for group in data["groups"].as_array().context("there are no rule groups")? {
        for rule in group["rules"].as_array().context("a group has no rules")? {
            ensure!(rule["health"] == "ok", "the rule {} hasn't been evaluated: {}", rule["name"], rule["lastError"]);
        }
    }
    Ok(())
}

/// Waits until no critical alert is firing.
async fn until_resolved() -> Result<()> {
    let began = Instant::now();
    loop {
        let firing = fired(CURRENT_ALERTS, "critical").await?;
        if firing.is_empty() {
            return Ok(());
        }
        ensure!(began.elapsed() < RESOLUTION_MAX, "critical alerts keep firing without a fault: {}", list(&firing));
        sleep(Duration::from_secs(1)).await;
    }
}

/// Returns the names of the alerts with this severity that a query finds in the state `firing`.
async fn fired(expression: &str, severity: &str) -> Result<BTreeSet<String>> {
    let mut alerts = query(expression).await?;
    alerts.retain(|alert| alert.has("alertstate", "firing") && alert.has("severity", severity));
    Ok(alerts.iter().map(|alert| alert.labels["alertname"].clone()).collect())
}

fn list(names: &BTreeSet<String>) -> String {
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}

/// Evaluates an expression, which must be valid in a URL without escaping.
async fn query(expression: &str) -> Result<Vec<Series>> {
    let mut data = get(&format!("query?query={expression}")).await?;
    Ok(serde_json::from_value(data["result"].take())?)
}

/// Calls the server's HTTP API, and returns the data of the response.
async fn get(resource: &str) -> Result<Value> {
    let path = format!("/api/v1/{resource}");
    let response = jangbu_cluster::http::get(ADDRESS, &path, DEADLINE).await;
    let (status, body) = response.context("Prometheus isn't responding: see prometheus.log")?;
    ensure!(status.is_success(), "Prometheus responded to {path} with {status}: {body}");
    let mut response: Value = serde_json::from_str(&body)?;
    Ok(response["data"].take())
}
