//! Checks the deployment files in `ops/deploy` against the node's configuration.
//!
//! Not here: rendering the Helm chart (`ops/deploy/tests`).

use std::{fs, path::Path, time::Duration};

use jangbu_node::{NodeConfig, api::monitoring::PROOF_LIMIT, config::CacheSizes};
use jangbu_proto::cluster::v1::Resource;
use jangbu_raft_store::control::Quotas;
use yaml_rust2::YamlLoader;

fn deployed(path: &str) -> String {
    let path = Path::new("../ops/deploy").join(path);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

#[test]
fn the_default_quotas_fit_into_the_memory_that_the_chart_gives_a_node() {
    let values = YamlLoader::load_from_str(&deployed("helm/values.yaml")).expect("this is YAML").remove(0);
    let config = NodeConfig::read(include_str!("../../jangbud.example.toml"), [], []).expect("the example is good");
    let max = |resource| Quotas::default().max(resource, None);
    // As docs/operating/quotas.md says, with full text on every account.
    let state_bytes = (330 + 740) * max(Resource::Accounts) + 70 * max(Resource::Pendings);
    for nodes in ["voters", "readReplicas"] {
        let limit = values[nodes]["resources"]["limits"]["memory"].as_str().and_then(|it| it.strip_suffix("Gi"));
        let limit_bytes = limit.expect("a limit in Gi").parse::<u64>().expect("a number") << 30;
        let CacheSizes { id_filter_bytes, block_cache_bytes } = config.storage.cache_sizes(limit_bytes as usize);
        let needed_bytes = state_bytes + (1 << 30) + (id_filter_bytes + block_cache_bytes) as u64;
        assert!(needed_bytes < limit_bytes / 10 * 8, "{nodes}: {needed_bytes} bytes would set off the alert at 80 %");
    }
}

#[test]
fn the_readiness_probe_of_the_chart_waits_for_the_response() {
    let template = deployed("helm/templates/_node.tpl");
    let (_, probe) = template.split_once("readinessProbe:").expect("a probe");
    let seconds = probe.lines().find_map(|line| line.trim().strip_prefix("timeoutSeconds: ")).expect("a timeout");
    assert!(Duration::from_secs(seconds.parse().expect("a number")) > PROOF_LIMIT);
}

#[test]
fn the_systemd_unit_uses_notify_and_waits_for_the_drain() {
    let unit = deployed("systemd/jangbud.service");
    let setting = |name: &str| {
        let line = unit.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
        line.unwrap_or_else(|| panic!("{name} is missing"))
    };
    assert_eq!(setting("Type"), "notify");
    assert_eq!(setting("TimeoutStartSec"), "infinity", "loading the state has no time limit");
    assert_eq!(setting("RestartPreventExitStatus"), "2", "a wrong configuration doesn't fix itself");
    assert!(setting("WatchdogSec").parse::<u64>().expect("seconds") >= 10);
    let config = NodeConfig::read(include_str!("../../jangbud.example.toml"), [], []).expect("the example is good");
    let patience = Duration::from_secs(setting("TimeoutStopSec").parse().expect("seconds"));
    assert!(patience >= config.limits.drain_max() + Duration::from_secs(10), "{patience:?}");
    assert_eq!(config.data_dir, Path::new("/var/lib").join(setting("StateDirectory")));
}

#[test]
fn the_systemd_unit_retries_for_minutes_without_a_tight_loop_and_then_gives_up() {
    let unit = deployed("systemd/jangbud.service");
    let number = |name: &str| -> u64 {
        let value = unit.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
        value.unwrap_or_else(|| panic!("{name} is missing")).parse().expect("a number")
    };
    let pause_seconds = number("RestartSec");
    let retry_seconds = pause_seconds * (number("StartLimitBurst") - 1);
    assert!(pause_seconds >= 5, "a node that must stay down would restart in a tight loop");
    assert!(retry_seconds >= 120, "an address may be assigned a minute late");
    assert!(number("StartLimitIntervalSec") >= 2 * retry_seconds, "the limit would never be reached");
    assert!(!unit.contains("\nExecStartPre="), "RestartPreventExitStatus doesn't apply to that command");
}

#[test]
fn the_image_starts_the_node_with_its_ports_and_its_directory() {
    let image = deployed("container/Containerfile");
    let config = NodeConfig::read(include_str!("../../jangbud.example.toml"), [], []).expect("the example is good");
    let metrics = config.listen.metrics.expect("a monitoring port");
    let ports = [config.listen.client, config.listen.peer, metrics]
        .map(|address| address.split(':').nth(1).unwrap().to_owned());
    assert!(image.contains(&format!("EXPOSE {}", ports.join(" "))));
    assert!(image.contains(&format!("VOLUME {}", config.data_dir.display())));
}
