//! `jangbu support-bundle`: collects diagnostic data of a cluster in one file, without secrets.
//!
//! ```text
//!     README.txt                    what is missing, and why
//!     cluster/{health,status}.json  as the nodes report it
//!     node-1/{readyz,metrics}.txt   from its monitoring port
//!     node-1/config.toml            its configuration without secrets and comments
//!     node-1/log.txt                the end of its output
//!     node-1/inspect.json           of a stopped node: the newest log entries, vote, snapshots and state
//!     here/1-NAME/                  the last three, for the first file of --config or --log
//! ```
//!
//! Invariants
//! * Secrets are redacted, in settings by name and in text by pattern. Accounts and transfers aren't included.
//! * Data that can't be collected is listed in the README, and doesn't prevent the rest.

use std::{
    fs::File,
    io::{Read as _, Seek as _, SeekFrom},
    path::{Path, PathBuf},
    sync::LazyLock,
};

use clap::Args;
use jangbu_cluster::{
    connection::GlobalOptions,
    health::Health,
    http,
    local_cluster::{self, LocalCluster},
    nodes,
};
use jangbu_program::{
    atomic_file, clock,
    failure::{Failure, IoContext as _},
    output,
};
use regex::{Captures, Regex};
use serde::Serialize;

use crate::monitoring::inspect;

#[derive(Debug, Args)]
#[command(
    after_help = "On a node's machine, specify the node's files. The files of the cluster in ./jangbu-dev are found \
automatically.

Examples:
  jangbu support-bundle
  jangbu support-bundle --config /etc/jangbu/node.toml --log /var/log/jangbu.log
  journalctl -u jangbud -n 5000 > node.log; jangbu support-bundle --log node.log --file /tmp/bundle.tar"
)]
pub struct Arguments {
    /// The output file, which must not already exist.
    #[arg(long, value_name = "FILE", default_value = "jangbu-support.tar")]
    pub file: PathBuf,
    /// A node's configuration file. If the node is stopped, its data_dir is also inspected. May be repeated.
    #[arg(long, value_name = "FILE")]
    pub config: Vec<PathBuf>,
    /// A node's log file. May be repeated.
    #[arg(long, value_name = "FILE")]
    pub log: Vec<PathBuf>,
    /// How much to include from the end of each log, in KiB.
    #[arg(long, value_name = "KIB", default_value_t = 1_024, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    pub log_kib: u32,
}

/// The files of one node.
struct Source {
    name: String,
    config: Option<PathBuf>,
    log: Option<PathBuf>,
}

#[derive(Serialize)]
struct Made {
    file: PathBuf,
    files: Vec<String>,
    not_collected: Vec<String>,
}

impl Arguments {
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        let mut bundle = Bundle::default();
        self.ask_cluster(global, &mut bundle).await;
        for Source { name, config, log } in self.sources(&mut bundle) {
            if let Some(config) = config {
                bundle.add_config(&name, &config);
            }
            if let Some(log) = log {
                bundle.add_log(&name, &log, u64::from(self.log_kib) << 10);
            }
        }
        let made = bundle.write(&self.file)?;
        output::show(global.output, &made, |made| {
            let missing = made.not_collected.iter().map(|what| format!("\n- missing: {what}"));
            format!("{}: {} files{}", made.file.display(), made.files.len(), missing.collect::<String>())
        })
    }

    /// Adds the cluster's status and health, and each node's metrics and readiness, to the bundle.
    async fn ask_cluster(&self, global: &GlobalOptions, bundle: &mut Bundle) {
        let nodes = match nodes::ask_all(global).await {
            Ok(nodes) => nodes,
            Err(failure) => return bundle.missing("node status", &failure.message),
        };
        bundle.add_json("cluster/status.json", &nodes);
        bundle.add_json("cluster/health.json", &Health::of(&nodes));
        for node in &nodes {
            let Some(status) = &node.status else {
                bundle.missing(&node.endpoint, node.error.as_deref().unwrap_or("no response"));
                continue;
            };
            let Some(address) = http::metrics_address(node) else {
                bundle.missing(&format!("metrics of node {}", status.node_id), "its monitoring port is disabled");
                continue;
            };
            for (path, file) in [("/metrics", "metrics.txt"), ("/readyz?verbose", "readyz.txt")] {
                match http::get(&address, path, global.timeout).await {
                    Some((_, body)) => bundle.add(format!("node-{}/{file}", status.node_id), redact(&body)),
                    None => bundle.missing(&format!("http://{address}{path}"), "no response"),
                }
            }
        }
    }

    /// Returns the files named by --config and --log. If none is named, returns those of the development cluster.
    fn sources(&self, bundle: &mut Bundle) -> Vec<Source> {
        let mut sources = Vec::new();
        if self.config.is_empty() && self.log.is_empty() {
            match LocalCluster::open(Path::new(local_cluster::DEFAULT)) {
                Ok(Some(cluster)) => {
                    for node in &cluster.nodes {
                        sources.push(Source {
                            name: format!("node-{}", node.id),
                            config: Some(cluster.config_path(node)),
                            log: Some(cluster.log_path(node)),
                        });
                    }
                }
                Ok(None) => {}
                Err(failure) => bundle.missing(local_cluster::DEFAULT, &failure.message),
            }
        }
        for (index, path) in self.config.iter().enumerate() {
            sources.push(Source { name: directory_of(index, path), config: Some(path.clone()), log: None });
        }
        for (index, path) in self.log.iter().enumerate() {
            sources.push(Source { name: directory_of(index, path), config: None, log: Some(path.clone()) });
        }
        sources
    }
}

/// Returns the bundle's directory for a file of --config or --log. The directories are numbered in the order of the
/// options, because the files of several nodes usually have the same name.
fn directory_of(index: usize, path: &Path) -> String {
    let stem = path.file_stem().unwrap_or_default().to_string_lossy();
    format!("here/{}-{stem}", index + 1)
}

#[derive(Default)]
struct Bundle {
    files: Vec<(String, String)>,
    missing: Vec<String>,
}

impl Bundle {
    fn add(&mut self, name: String, content: String) {
        self.files.push((name, content));
    }

    fn add_json(&mut self, name: &str, value: &impl Serialize) {
        match serde_json::to_string_pretty(value) {
            Ok(json) => self.add(name.into(), redact(&json)),
            Err(error) => self.missing(name, &error.to_string()),
        }
    }

    fn missing(&mut self, what: &str, why: &str) {
        // Some reasons begin with the name.
        let text = if why.starts_with(what) { why.to_string() } else { format!("{what}: {why}") };
        self.missing.push(redact(&text));
    }

    fn add_config(&mut self, name: &str, path: &Path) {
        let read = jangbu_transport::small_file::read_toml(path).map_err(|error| error.to_string());
        // The parser's error would quote the line, which may contain a secret.
        let parsed = read.and_then(|text| text.parse::<toml::Table>().map_err(|_| "it is not valid TOML".to_string()));
        let mut table = match parsed {
            Ok(table) => table,
            Err(why) => return self.missing(&path.display().to_string(), &why),
        };
        if let Some(data_dir) = table.get("data_dir").and_then(toml::Value::as_str) {
            self.add_inspection(name, Path::new(data_dir));
        }
        redact_settings(&mut table);
        self.add(format!("{name}/config.toml"), redact(&table.to_string()));
    }

    fn add_inspection(&mut self, name: &str, data_dir: &Path) {
        let what = data_dir.display().to_string();
        match Inspection::of(data_dir) {
            Ok(inspection) => self.add_json(&format!("{name}/inspect.json"), &inspection),
            Err(failure) => self.missing(&what, &failure.message),
        }
    }

    fn add_log(&mut self, name: &str, path: &Path, bytes_max: u64) {
        match tail(path, bytes_max) {
            Ok(text) => self.add(format!("{name}/log.txt"), redact(&text)),
            Err(error) => self.missing(&path.display().to_string(), &error.to_string()),
        }
    }

    /// Writes the bundle and its README to a new tar file, which only its owner can read.
    fn write(mut self, path: &Path) -> Result<Made, Failure> {
        let mut readme = format!(
            "Support bundle created by jangbu {}. Secrets are redacted, and no accounts or transfers are included.\n",
            env!("CARGO_PKG_VERSION")
        );
        readme.extend(self.missing.iter().map(|what| format!("\nmissing: {what}")));
        self.files.insert(0, ("README.txt".into(), readme));
        let mut archive = tar::Builder::new(Vec::new());
        let now = clock::now_ns() / 1_000_000_000;
        for (name, content) in &self.files {
            let mut header = tar::Header::new_gnu();
            header.set_size(content.len() as u64);
            header.set_mode(0o600);
            header.set_mtime(now);
            let added = archive.append_data(&mut header, format!("jangbu-support/{name}"), content.as_bytes());
            added.during(|| path.display().to_string())?;
        }
        let archive = archive.into_inner().during(|| path.display().to_string())?;
        atomic_file::create(path, &archive, 0o600).map_err(|error| {
            Failure::usage(format!("{}: {error}", path.display()))
                .advise("specify another file with --file, or remove the existing file")
        })?;
        let files = self.files.into_iter().map(|(name, _)| name).collect();
        Ok(Made { file: path.to_path_buf(), files, not_collected: self.missing })
    }
}

#[derive(Serialize)]
struct Inspection {
    log: inspect::Log,
    vote: inspect::VoteRecord,
    snapshots: Vec<inspect::Snapshot>,
    state: inspect::State,
}

impl Inspection {
    fn of(data_dir: &Path) -> Result<Inspection, Failure> {
        let inspector = inspect::open(&inspect::DataDir { dir: data_dir.to_path_buf() })?;
        Ok(Inspection {
            log: inspect::Log::newest(&inspector, 50)?,
            vote: inspect::VoteRecord::read(&inspector)?,
            snapshots: inspect::snapshots(&inspector)?,
            state: inspect::State::read(&inspector)?,
        })
    }
}

/// Reads the last `bytes_max` bytes of a file, and drops the first line if it may be incomplete.
fn tail(path: &Path, bytes_max: u64) -> std::io::Result<String> {
    let mut file = File::open(path)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(bytes_max)))?;
    let mut bytes = Vec::new();
    file.take(bytes_max).read_to_end(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes).into_owned();
    Ok(match text.split_once('\n') {
        Some((_, whole_lines)) if length > bytes_max => whole_lines.to_string(),
        _ => text,
    })
}

const REDACTED: &str = "(redacted)";

/// Returns whether a setting's name suggests a secret. A path to a file that holds a secret isn't secret.
fn is_secret(name: &str) -> bool {
    let name = name.to_lowercase();
    let says_so =
        ["secret", "password", "passphrase", "token", "credential", "key"].iter().any(|word| name.contains(word));
    let is_path = ["_file", "_path", "_dir"].iter().any(|end| name.ends_with(end));
    says_so && !is_path
}

/// Redacts settings whose names suggest secrets.
fn redact_settings(table: &mut toml::Table) {
    for (name, value) in table.iter_mut() {
        match value {
            _ if is_secret(name) => *value = REDACTED.into(),
            toml::Value::Table(inner) => redact_settings(inner),
            toml::Value::Array(values) => {
                values.iter_mut().filter_map(toml::Value::as_table_mut).for_each(redact_settings);
            }
            _ => {}
        }
    }
}

/// Redacts what looks like a secret in a text: private keys, tokens, credentials in URLs, and values whose names
/// suggest one, as `name=value`, `name: value` or `"name":"value"`.
fn redact(text: &str) -> String {
    static PATTERNS: LazyLock<[Regex; 4]> = LazyLock::new(|| {
        [
            r"(?s)-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(?:-----END [A-Z ]*PRIVATE KEY-----|\z)",
            r"(?i)\b(bearer\s+|authorization\W+basic\s+)[^\s\x22,}]+",
            // An API token, the credentials in a URL, or a JWT, which begins with `{"` in base64.
            r"\b(jangbu\.\S+?\.)[0-9a-f]{64}|(://)[^\s\x22]+(@)|eyJ[\w-]+\.[\w.-]+",
            // The value is quoted, perhaps escaped or truncated, or extends to the next space. A bracket opens no
            // value.
            r#"(?i)([\w.-]*(?:secret|password|passphrase|token|credential|key)[\w.-]*)(\\?"?\s*[=:]\s*)(\\?"[^"\n]*"?|'[^'\n]*'?|[^\s,}&{\["'][^\s,}&]*)"#,
        ]
        .map(|pattern| Regex::new(pattern).expect("it is a constant"))
    });
    let [private_key, bearer, bare, named] = &*PATTERNS;
    let text = private_key.replace_all(text, REDACTED);
    let text = bearer.replace_all(&text, |found: &Captures<'_>| format!("{}{REDACTED}", &found[1]));
    let text = bare.replace_all(&text, format!("${{1}}${{2}}{REDACTED}${{3}}"));
    let struck = named.replace_all(&text, |found: &Captures<'_>| match is_secret(&found[1]) {
        true => format!("{}{}{REDACTED}", &found[1], &found[2]),
        false => found[0].to_string(),
    });
    struck.into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_redacted() {
        for line in [
            "authorization: Bearer HUSH",
            "sent eyJhbGciOiJFUzI1NiJ9.HUSH.HUSH-HUSH",
            "Authorization: bearer HUSH, and more",
            "{\"fields\":{\"token\":\"HUSH\",\"node\":1}}",
            "INFO token=HUSH user=kim",
            "password = HUSH",
            "api_key: HUSH",
            "\"client_secret\": \"HUSH\"",
            "-----BEGIN PRIVATE KEY-----\nHUSH\n-----END PRIVATE KEY-----\n",
            "-----BEGIN EC PRIVATE KEY-----HUSH-----END EC PRIVATE KEY-----",
            "cut off in the middle: -----BEGIN PRIVATE KEY-----\nHUSH",
            "{\"message\":\"said Bearer HUSH\"}",
            "{\"message\":\"was told {\\\"token\\\":\\\"HUSH\\\"}\"}",
            "cut off: \"token\":\"HUSH",
            "password='HUSH HUSH'",
            "Authorization: Basic HUSH",
            "endpoint = \"https://kim:a/HUSH@example.org/traces\"",
        ] {
            let kept = redact(line);
            assert!(!kept.contains("HUSH"), "{line} became {kept}");
            assert!(kept.contains(REDACTED), "{line} became {kept}");
        }
    }

    #[test]
    fn a_token_is_redacted_wherever_it_stands() {
        assert_eq!(redact(&format!("got jangbu.shop.{}.", "a0".repeat(32))), format!("got jangbu.shop.{REDACTED}."));
    }

    #[test]
    fn other_text_is_not_redacted() {
        for line in [
            "2026-11-23T01:02:03Z INFO jangbu_node::leadership: leadership term=3 leader=1\n",
            "{\"level\":\"INFO\",\"fields\":{\"message\":\"serving\",\"node_id\":1}}\n",
            "key_file = \"/etc/jangbu/node.key\"\n",
            "-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----\n",
            "",
            "no line's end",
        ] {
            assert_eq!(redact(line), line);
        }
    }

    #[test]
    fn settings_are_redacted_by_name_and_comments_are_removed() {
        let mut table: toml::Table =
            "# hush\n[tls]\nkey_file = \"/k\"\nkey = \"HUSH\"\n[[users]]\nname = \"kim\"\ntoken_hash = \"HUSH\"\n"
                .parse()
                .unwrap();
        redact_settings(&mut table);
        let kept = table.to_string();
        assert!(!kept.to_lowercase().contains("hush"), "{kept}");
        assert!(kept.contains("/k") && kept.contains("kim"), "{kept}");
    }

    #[test]
    fn files_with_the_same_name_get_directories_of_their_own() {
        let arguments = Arguments {
            file: PathBuf::new(),
            config: vec!["a/node.toml".into(), "b/node.toml".into(), "c/node-2.toml".into()],
            log: vec!["a/node.log".into(), "b/node.log".into()],
            log_kib: 1,
        };
        let sources = arguments.sources(&mut Bundle::default());
        let names: Vec<&str> = sources.iter().map(|source| source.name.as_str()).collect();
        assert_eq!(names, ["here/1-node", "here/2-node", "here/3-node-2", "here/1-node", "here/2-node"]);
    }

    #[test]
    fn a_log_is_cut_at_the_beginning_of_a_line() {
        let path = std::env::temp_dir().join(format!("jangbu-tail-{}", std::process::id()));
        std::fs::write(&path, "first\nsecond\nthird\n").unwrap();
        assert_eq!(tail(&path, 8).unwrap(), "third\n");
        assert_eq!(tail(&path, 100).unwrap(), "first\nsecond\nthird\n");
        std::fs::remove_file(path).unwrap();
    }
}
