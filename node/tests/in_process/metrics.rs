//! Checks the metrics reference, the alerts and the dashboards against the metrics that a running cluster exports.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use jangbu_ledger::Step;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::{
    harness::{Cluster, PATIENCE},
    transactions::{legs_of_one, linked, step},
};

/// Whether a metric is of a service, whose own tests compare it with what the service exports.
fn is_of_a_service(name: &str) -> bool {
    ["jangbu_publish_", "jangbu_tlog_", "jangbu_fraud_", "jangbu_vouchers_", "jangbu_controller_"]
        .iter()
        .any(|prefix| name.starts_with(prefix))
}

/// Name and type, as told by any of the nodes.
async fn exported(cluster: &Cluster) -> BTreeMap<String, String> {
    let mut families = BTreeMap::new();
    for id in cluster.nodes.keys() {
        let metrics = cluster.get(*id, "/metrics").await;
        for line in metrics.lines().filter_map(|line| line.strip_prefix("# TYPE ")) {
            let (name, kind) = line.split_once(' ').expect("a name and a type");
            // OpenMetrics names the family; what is asked for has the suffix.
            let suffix = match kind {
                "counter" => "_total",
                "info" => "_info",
                _ => "",
            };
            families.insert(format!("{name}{suffix}"), kind.to_owned());
        }
    }
    families
}

/// What a cluster tells once it has been at work for a moment: some metrics begin with the first call or the first
/// response of a peer.
async fn exported_under_load() -> BTreeMap<String, String> {
    let cluster = Cluster::with_accounts(3).await;
    cluster.pay(1, 1, 10).await;
    let deadline = Instant::now() + PATIENCE;
    loop {
        let mut told = exported(&cluster).await;
        let last = ["jangbu_clock_offset_seconds", "jangbu_raft_replication_lag_entries"];
        if last.iter().all(|name| told.contains_key(*name)) {
            // These metrics need a provider, and so TLS. The cluster tests of OIDC read them from a node.
            told.insert("jangbu_oidc_keys_fetched_timestamp_seconds".into(), "gauge".into());
            told.insert("jangbu_oidc_authors_usage_ratio".into(), "gauge".into());
            // These metrics need a continuous backup. The tests in `backup_lag.rs` read them from a node.
            told.insert("jangbu_continuous_backup_lag_seconds".into(), "gauge".into());
            told.insert("jangbu_continuous_backup_reporting".into(), "gauge".into());
            return told;
        }
        assert!(Instant::now() < deadline, "{last:?} are missing in {:?}", told.keys());
        sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_table_of_metrics_is_what_a_running_cluster_exports() {
    let table = fs::read_to_string(repository().join("docs/reference/metrics.md")).expect("the table is there");
    let cells = table.lines().filter_map(|line| line.strip_prefix("| `")?.split_once("` | "));
    let cells = cells.filter(|(name, _)| !is_of_a_service(name));
    let described: BTreeMap<String, String> =
        cells.map(|(name, rest)| (name.to_owned(), rest.split(" |").next().expect("a type").to_owned())).collect();
    assert_eq!(exported_under_load().await, described);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_metric_in_an_alert_or_on_a_dashboard_is_exported_by_a_running_cluster() {
    let exported = exported_under_load().await;
    let mut asked = BTreeSet::new();
    for file in [&files("ops/deploy/prometheus", "yaml")[..], &files("ops/deploy/grafana", "json")].concat() {
        // These files read the SQL copy and the node exporter.
        if file.ends_with("books.json") || file.ends_with("timer-alerts.yaml") {
            continue;
        }
        let text = fs::read_to_string(&file).expect("it can be read");
        let names = names_in(&text);
        assert!(!names.is_empty(), "{} asks for nothing", file.display());
        asked.extend(names.into_iter().filter(|name| !is_of_a_service(name)));
    }
    let unknown: Vec<&String> = asked.iter().filter(|name| !exported.contains_key(base_of(name, &exported))).collect();
    assert!(unknown.is_empty(), "nobody tells {unknown:?}; told are {:?}", exported.keys());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_memory_limit_of_the_id_filters_is_the_configured_one() {
    let cluster = Cluster::adjusted(1, |config| config.storage.id_filter_bytes = Some(12_288)).await;
    assert_eq!(cluster.metric(1, "jangbu_id_filter_memory_limit_bytes").await, 12_288);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_of_only_transactions_shows_in_the_metrics() {
    let cluster = Cluster::with_accounts(1).await;
    let pay = |id: &str, legs_count: usize| step(id, "pay", legs_of_one(legs_count));
    let to_nobody = json!({"items": [{"amount": "5", "code": 1, "to": "9", "sources": [{"account_id": "1"}]}]});
    let declined = step("declined", "pay", to_nobody);

    // Each request has the status of its last step, and the total number of refusals afterwards.
    let requests = [
        (vec![pay("paid", 2), step("held", "hold", legs_of_one(3))], "created", 0),
        (vec![pay("paid", 2)], "exists", 0),
        (vec![step("never-held", "void", json!({}))], "created", 0),
        (vec![declined.clone()], "account_not_found", 1),
        // An attempt counts once, however often it is sent.
        (vec![declined.clone()], "account_not_found", 1),
        (vec![pay("declined", 1)], "attempt_already_refused", 1),
        (vec![Step { attempt: 2, ..declined.clone() }], "account_not_found", 2),
        (vec![pay("paid", 1)], "exists_with_different_body", 3),
        // A group counts once.
        (vec![linked(pay("other", 1)), declined.clone()], "account_not_found", 4),
        (vec![linked(pay("other", 1)), declined], "account_not_found", 4),
        (vec![linked(pay("other", 1)), pay("paid", 2)], "step_already_booked", 5),
    ];
    for (steps, status, refused_count) in &requests {
        assert_eq!(cluster.steps(1, steps).await.unwrap().last(), Some(status));
        assert_eq!(cluster.metric(1, "jangbu_transfers_refused_total").await, *refused_count, "after {steps:?}");
    }

    assert_eq!(cluster.metric(1, "jangbu_events_total").await, 5);
    assert_eq!(cluster.metric(1, "jangbu_pendings_open").await, 3);
    // The dashboard and the alert on payment latency select calls by this label.
    let calls = r#"jangbu_call_duration_seconds_count{node="1",method="create_transaction_steps"}"#;
    let metrics = cluster.get(1, "/metrics").await;
    assert!(metrics.contains(&format!("{calls} {}\n", requests.len())), "{metrics}");
}

#[test]
fn every_alert_has_its_page_in_the_runbook_and_every_page_its_alert() {
    let rules =
        fs::read_to_string(repository().join("ops/deploy/prometheus/alerts.yaml")).expect("the rules are there");
    let alerts: BTreeSet<String> =
        rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).map(str::to_owned).collect();
    let pages: BTreeSet<String> = files("docs/operating/runbook", "md")
        .iter()
        .map(|page| page.file_stem().expect("a name").to_string_lossy().into_owned())
        // Other pages are procedures without an alert.
        .filter(|name| name.starts_with("Jangbu"))
        .collect();
    assert_eq!(alerts, pages);
    let contents =
        fs::read_to_string(repository().join("docs/operating/runbook/README.md")).expect("the list is there");
    for alert in &alerts {
        assert!(rules.contains(&format!("docs/operating/runbook/{alert}.md")), "{alert} doesn't link to its page");
        assert!(contents.contains(&format!("({alert}.md)")), "the runbook's list lacks {alert}");
        let page =
            fs::read_to_string(repository().join(format!("docs/operating/runbook/{alert}.md"))).expect("it is there");
        for part in ["## What it means", "## What clients see", "## Diagnosis", "## What to do", "## Resolved when"] {
            assert!(page.contains(part), "{alert}.md lacks `{part}`");
        }
    }
}

/// A histogram is asked for by its parts.
fn base_of<'a>(name: &'a str, exported: &BTreeMap<String, String>) -> &'a str {
    let parts = ["_bucket", "_sum", "_count"];
    let base = parts.iter().find_map(|part| name.strip_suffix(part)).unwrap_or(name);
    if exported.get(base).is_some_and(|kind| kind == "histogram") { base } else { name }
}

/// Whatever looks like a metric of ours. Recorded series (`job:…`) are not.
fn names_in(text: &str) -> BTreeSet<String> {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && !"_:".contains(letter));
    let ours = |word: &&str| ["jangbu_", "process_"].iter().any(|prefix| word.starts_with(prefix));
    words.filter(ours).map(str::to_owned).collect()
}

fn files(directory: &str, extension: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(repository().join(directory)).unwrap_or_else(|error| panic!("{directory}: {error}"));
    let mut files: Vec<PathBuf> = entries
        .map(|entry| entry.expect("it can be listed").path())
        .filter(|path| path.extension().is_some_and(|found| found == extension))
        .collect();
    files.sort();
    files
}

fn repository() -> &'static Path {
    Path::new("..")
}
