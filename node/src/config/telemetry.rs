//! The sections `[logging]` and `[tracing]` of the configuration.

use serde::Deserialize;
use tracing_subscriber::filter::{LevelFilter, Targets};

use super::{check_address, within};

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Logging {
    /// What is written: levels by target, such as `info` or `jangbu_node=debug,info`.
    pub filter: String,
    pub format: LogFormat,
}

impl Logging {
    pub fn targets(&self) -> Result<Targets, String> {
        let refused = |why: String| {
            format!("logging.filter = \"{}\" is not a list of LEVEL and TARGET=LEVEL: {why}", self.filter)
        };
        // The parser takes any word that isn't a level for a target, so a misspelt level would switch the log off.
        let is_no_level = |word: &&str| !word.contains('=') && word.parse::<LevelFilter>().is_err();
        if let Some(word) = self.filter.split(',').find(is_no_level) {
            return Err(refused(format!("`{word}` is not one of off, error, warn, info, debug, trace")));
        }
        self.filter.parse::<Targets>().map_err(|error| refused(error.to_string()))
    }
}

impl Default for Logging {
    fn default() -> Self {
        // openraft logs every tick and step; of its messages only errors are useful to an operator.
        Self { filter: "info,openraft=error".into(), format: LogFormat::Text }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    Text,
    Json,
}

/// Traces of single calls, for an OpenTelemetry collector.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Tracing {
    /// Where spans are sent: an OTLP/gRPC receiver, http://host:port, in plain text. Absent: nothing is traced.
    pub endpoint: Option<String>,
    /// How many of a million calls are traced if the caller hasn't decided (header `traceparent`). 0 to 1,000,000.
    pub samples_per_million: u32,
    /// Spans waiting for export, each under a kilobyte; more are dropped. 512 to 1,000,000.
    pub queue_max: usize,
}

impl Default for Tracing {
    fn default() -> Self {
        // The largest cluster then traces some dozens of calls a second, which shows where time is spent.
        Self { endpoint: None, samples_per_million: 1_000, queue_max: 2_048 }
    }
}

impl Tracing {
    pub(super) fn check(&self) -> Result<(), String> {
        if let Some(endpoint) = &self.endpoint {
            let address = endpoint.strip_prefix("http://").ok_or_else(|| {
                format!(
                    "tracing.endpoint = \"{endpoint}\" is not in http://host:port format: spans are sent in plain \
                    text to a collector that runs alongside the node"
                )
            })?;
            check_address("tracing.endpoint", address)?;
        }
        within("tracing.samples_per_million", self.samples_per_million.into(), 0, 1_000_000)?;
        within("tracing.queue_max", self.queue_max as u64, 512, 1_000_000)
    }
}

#[cfg(test)]
mod tests {
    use crate::config::tests::{SMALLEST, read};

    #[test]
    fn an_invalid_log_filter_is_refused_by_name() {
        let with = |filter: &str| read(&format!("{SMALLEST}\n[logging]\nfilter = \"{filter}\""));
        assert!(with("warn,jangbu_node=debug").is_ok());
        for filter in ["jangbu_node=loud", "inof", "info,jangbu_node"] {
            assert!(with(filter).unwrap_err().contains("logging.filter"), "{filter}");
        }
    }

    #[test]
    fn the_tracing_endpoint_must_be_plain_http() {
        let with = |setting: &str| read(&format!("{SMALLEST}\n[tracing]\n{setting}"));
        assert!(with("endpoint = \"http://127.0.0.1:4317\"").is_ok());
        for endpoint in ["https://127.0.0.1:4317", "127.0.0.1:4317", "http://nowhere"] {
            let error = with(&format!("endpoint = \"{endpoint}\"")).unwrap_err();
            assert!(error.contains("tracing.endpoint"), "{error}");
        }
        assert!(with("samples_per_million = 1000001").unwrap_err().contains("tracing.samples_per_million"));
    }
}
