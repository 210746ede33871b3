//! The configuration: every setting with its unit, its bounds and the reason for its default.
//!
//! Flags override environment variables (`JANGBU__SECTION__KEY`), which override the configuration file (TOML). Unknown
//! keys are rejected, because a misspelt setting would otherwise be silently ignored.
//!
//! This file reads and checks the whole configuration. Its child modules define the sections.
//!
//! Not here: the command line (`main.rs`), how the storage settings are used (`raft-store`).

mod limits;
pub mod oidc;
mod ports;
mod storage;
mod telemetry;
mod timings;
mod tls;

use std::{collections::BTreeMap, path::PathBuf};

use serde::Deserialize;

use self::oidc::ProviderConfig;
pub(crate) use self::timings::SLOW_SYNC;
pub use self::{
    limits::Limits,
    ports::{Advertise, Listen},
    storage::{CacheSizes, StateOverrides, Storage},
    telemetry::{LogFormat, Logging, Tracing},
    timings::{Network, Timings},
    tls::{ClientCertificates, Tls, TlsFiles, TlsMode},
};
#[cfg(test)]
pub(crate) use self::{limits::REQUESTS_BYTES_MIN, ports::ANONYMOUS_CONNECTIONS_MAX};

/// The prefix of environment variables.
pub const ENVIRONMENT_PREFIX: &str = "JANGBU__";

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeConfig {
    /// This node's id: 1 or more, never used by another node of the cluster, past or present.
    pub node_id: u64,
    /// The directory of everything this node keeps. One process at a time.
    pub data_dir: PathBuf,
    /// The name of this node's data centre, for operators and for placement. At most 64 bytes.
    #[serde(default)]
    pub data_center: String,
    /// Whether this voter is the last choice among the voters that are fit to lead.
    #[serde(default)]
    pub avoid_leadership: bool,
    /// How far apart the nodes are; it sets every timeout between them.
    #[serde(default)]
    pub network: Network,
    pub listen: Listen,
    /// Where others reach this node, if it isn't where it listens.
    #[serde(default)]
    pub advertise: Advertise,
    /// The TLS settings. Their `mode` has no default: plain text must be configured explicitly.
    #[serde(default)]
    pub tls: Tls,
    /// The OpenID Connect providers whose tokens are accepted.
    #[serde(default)]
    pub oidc: Vec<ProviderConfig>,
    #[serde(default)]
    pub limits: Limits,
    #[serde(default)]
    pub storage: Storage,
    #[serde(default)]
    pub logging: Logging,
    #[serde(default)]
    pub tracing: Tracing,
    /// The overrides of the state's thresholds, which only a simulation sets.
    #[serde(skip)]
    pub state_overrides: StateOverrides,
}

impl NodeConfig {
    /// Reads the settings from TOML, overlays them with `environment` (name and value) and then with `overrides`
    /// (dotted key and value), and checks the result.
    pub fn read(
        toml: &str,
        environment: impl IntoIterator<Item = (String, String)>,
        overrides: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, String> {
        let mut table: toml::Table = toml.parse().map_err(|error: toml::de::Error| error.to_string())?;
        let from_environment: BTreeMap<String, String> =
            environment.into_iter().filter_map(|(name, value)| Some((dotted_key(&name)?, value))).collect();
        for (key, value) in from_environment.into_iter().chain(overrides) {
            overlay(&mut table, &key, &value)?;
        }
        let config: Self = table.try_into().map_err(|error: toml::de::Error| error.to_string())?;
        config.check()?;
        Ok(config)
    }

    /// Checks all settings, and returns a message about the first invalid one.
    pub fn check(&self) -> Result<(), String> {
        within("node_id", self.node_id, 1, u64::MAX - 1)?;
        within("data_center (bytes)", self.data_center.len() as u64, 0, 64)?;
        self.check_addresses()?;
        self.tls.check(&self.listen)?;
        if !self.oidc.is_empty() && !self.tls.is_on() {
            return Err("oidc requires tls.mode = \"on\": without TLS, every caller has full access".into());
        }
        oidc::check(&self.oidc)?;
        self.check_limits()?;
        self.check_storage()?;
        self.logging.targets()?;
        self.tracing.check()
    }
}

/// Returns the setting that an environment variable names: `JANGBU__LIMITS__READS_MAX` is `limits.reads_max`.
fn dotted_key(name: &str) -> Option<String> {
    Some(name.strip_prefix(ENVIRONMENT_PREFIX)?.to_lowercase().replace("__", "."))
}

/// The settings that are always strings, even if their text looks like a number or a boolean.
const NAME_SETTINGS: [&str; 3] = ["data_center", "data_dir", "tls.cluster"];

/// Sets the dotted `key` in `table`, and creates missing sections. `text` becomes an integer or a boolean if it parses
/// as one, and otherwise a string.
fn overlay(table: &mut toml::Table, key: &str, text: &str) -> Result<(), String> {
    let (sections, name) = match key.rsplit_once('.') {
        Some((sections, name)) => (sections.split('.').collect(), name),
        None => (vec![], key),
    };
    let mut place = table;
    for section in sections {
        place = place
            .entry(section)
            .or_insert_with(|| toml::Value::Table(toml::Table::new()))
            .as_table_mut()
            .ok_or_else(|| format!("{key}: `{section}` is a setting, not a section"))?;
    }

    let value = if NAME_SETTINGS.contains(&key) {
        toml::Value::String(text.to_owned())
    } else if let Ok(number) = text.parse::<i64>() {
        toml::Value::Integer(number)
    } else if let Ok(boolean) = text.parse::<bool>() {
        toml::Value::Boolean(boolean)
    } else {
        toml::Value::String(text.to_owned())
    };
    place.insert(name.to_owned(), value);
    Ok(())
}

fn within(name: &str, value: u64, min: u64, max: u64) -> Result<(), String> {
    if value < min || value > max {
        return Err(format!("{name} = {value} is not between {min} and {max}"));
    }
    Ok(())
}

fn check_address(name: &str, address: &str) -> Result<(), String> {
    match address.rsplit_once(':') {
        Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => Ok(()),
        _ => Err(format!("{name} = \"{address}\" is not in host:port format")),
    }
}

#[cfg(test)]
mod tests {
    use jangbu_raft_store::{LogConfig, StateConfig};

    use super::*;

    pub(super) const SMALLEST: &str = r#"
        node_id = 1
        data_dir = "data"
        [listen]
        client = "127.0.0.1:7400"
        peer = "127.0.0.1:7401"
        [tls]
        mode = "off"
    "#;

    pub(super) fn read(toml: &str) -> Result<NodeConfig, String> {
        NodeConfig::read(toml, [], [])
    }

    #[test]
    fn a_minimal_configuration_is_valid() {
        let config = read(SMALLEST).unwrap();
        assert_eq!(config.network, Network::Loopback);
        assert_eq!(config.limits, Limits::default());
    }

    #[test]
    fn the_example_shows_every_setting_with_its_default() {
        let config = read(include_str!("../jangbud.example.toml")).unwrap();
        assert_eq!((config.limits, config.logging), (Limits::default(), Logging::default()));
        let Storage { flush_events, log_segment_bytes, log_cache_bytes, .. } = config.storage;
        let shown = Storage { flush_events, log_segment_bytes, log_cache_bytes, ..Storage::default() };
        assert_eq!(config.storage, shown);
        assert_eq!(flush_events, Some(StateConfig::default().flush_events));
        assert_eq!(log_segment_bytes, Some(LogConfig::default().segment_bytes));
        assert_eq!(log_cache_bytes, Some(LogConfig::default().cache_bytes));
        assert_eq!(config.tracing, Tracing::default());
    }

    #[test]
    fn an_unknown_key_is_refused_by_name() {
        let error = read(&format!("{SMALLEST}\n[limits]\nreads_maximum = 3")).unwrap_err();
        assert!(error.contains("reads_maximum"), "{error}");
    }

    #[test]
    fn a_setting_out_of_its_bound_is_refused_by_name() {
        let error = read(&format!("{SMALLEST}\n[limits]\nreads_max = 0")).unwrap_err();
        assert_eq!(error, "limits.reads_max = 0 is not between 1 and 100000");
    }

    #[test]
    fn flags_override_the_environment_which_overrides_the_file() {
        let environment = [("JANGBU__NODE_ID", "2"), ("JANGBU__LIMITS__READS_MAX", "7"), ("HOME", "/")]
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        let flags = [("node_id".to_owned(), "3".to_owned()), ("network".to_owned(), "metro".to_owned())];
        let config = NodeConfig::read(SMALLEST, environment, flags).unwrap();
        assert_eq!((config.node_id, config.limits.reads_max, config.network), (3, 7, Network::Metro));
    }

    #[test]
    fn a_name_may_be_a_number() {
        let config = NodeConfig::read(SMALLEST, [("JANGBU__DATA_CENTER".into(), "01".into())], []).unwrap();
        assert_eq!(config.data_center, "01");
    }
}
