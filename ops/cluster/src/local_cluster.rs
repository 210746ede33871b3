//! A local development cluster: its directory, its configuration and its ports.
//!
//! ```text
//!     jangbu-dev/
//!       certs/                certificate authorities and certificates; without it the nodes use plain text
//!       cluster.toml          the nodes, their ports, the binary they run
//!       node-1/config.toml    jangbud's configuration
//!       node-1/data/          its data_dir
//!       node-1/log            its output
//!       node-1/pid            its process, while it runs
//! ```
//!
//! Invariants
//! * `cluster.toml` is written last: a directory with it is complete.
//! * The directory is this user's alone: `cluster.toml` names a binary to execute.
//! * Ports are chosen once, so that a restarted node keeps its addresses.
//! * `cluster.toml` has the addresses with which each node was last started, also after an edit of its `config.toml`.

mod listen;

use std::{
    fs, io,
    net::TcpListener,
    path::{Path, PathBuf},
    time::Duration,
};

use jangbu_program::{
    atomic_file,
    credentials::{self, Credentials, SharedTransport},
    failure::{Failure, IoContext as _, Kind},
    issuer::{self, Files},
    operator::{ConnectLimit, Operator},
};
use jangbu_proto::identity::Grant;
use serde::{Deserialize, Serialize};

use self::listen::Listen;
use crate::{
    private_directory::{self, is_taken},
    process::ProcessHandle,
};

pub const DEFAULT: &str = "jangbu-dev";
const DESCRIPTION: &str = "cluster.toml";

/// The directory that holds the certificates while they are made. It is created first, also without TLS, and so marks
/// an interrupted creation.
const UNFINISHED_CERTS: &str = "certs.making";

/// A local cluster, as `cluster.toml` describes it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LocalCluster {
    #[serde(skip)]
    pub path: PathBuf,
    /// The binary that the nodes run.
    pub jangbud: PathBuf,
    /// The first port, if the user chose it when the cluster was created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_port: Option<u16>,
    pub nodes: Vec<Node>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Node {
    pub id: u64,
    pub data_center: String,
    /// The node's client address. Like the other addresses, it has the form host:port.
    pub client: String,
    pub peer: String,
    pub metrics: String,
    /// The address of the HTTP API, if the node serves it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api: Option<String>,
}

impl Node {
    fn host(&self) -> &str {
        let host = self.client.rsplit_once(':').map_or(self.client.as_str(), |(host, _)| host);
        host.trim_start_matches('[').trim_end_matches(']')
    }
}

/// Options of a new cluster.
pub struct ClusterSpec<'a> {
    pub nodes_count: usize,
    /// The data centres, which are assigned to the nodes round-robin.
    pub data_centers: &'a [String],
    /// The hosts to listen on, which are assigned to the nodes round-robin.
    pub hosts: &'a [String],
    /// The first of the consecutive ports that the nodes get. Without it, free ports are chosen.
    pub first_port: Option<u16>,
    pub jangbud: PathBuf,
    pub network: &'a str,
    /// Additional settings for each node's configuration: `section.key` and value.
    pub settings: &'a [(String, String)],
    /// Whether the nodes use plain text instead of TLS.
    pub plaintext: bool,
}

/// The settings of a node's listeners, in the order in which they get their ports.
const LISTENERS: [&str; 4] = ["listen.client", "listen.peer", "listen.metrics", "listen.api"];

impl ClusterSpec<'_> {
    /// Returns the nodes with their addresses, which `settings` may override. Fails if a port is in use.
    fn nodes(&self) -> Result<Vec<Node>, Failure> {
        let mut nodes = Vec::new();
        let mut addresses = Vec::new();
        for (index, ports) in self.ports()?.chunks(LISTENERS.len()).enumerate() {
            let host = &self.hosts[index % self.hosts.len()];
            let mut config = toml::Table::new();
            for (key, port) in LISTENERS.into_iter().zip(ports) {
                set(&mut config, key, &format!("{host}:{port}"));
            }
            for (key, value) in self.settings {
                set(&mut config, key, value);
            }
            let listen = Listen::read(index as u64 + 1, &config)?;
            nodes.push(listen.node(&self.data_centers[index % self.data_centers.len()]));
            addresses.push(listen);
        }
        let advice =
            "choose other ports; --port gives each node its own ports, whereas --set gives all nodes the same port";
        listen::check_free(&addresses).map_err(|failure| failure.advise(advice))?;
        Ok(nodes)
    }

    /// Returns a port for each listener of each node.
    fn ports(&self) -> Result<Vec<u16>, Failure> {
        let count = self.nodes_count * LISTENERS.len();
        let Some(first) = self.first_port else { return free_ports(count).during(|| "looking for free ports".into()) };
        let ports: Vec<u16> = (first..=u16::MAX).take(count).collect();
        if ports.len() < count {
            return Err(Failure::usage(format!("--port {first} is too high: the cluster needs {count} ports")));
        }
        Ok(ports)
    }
}

/// The cluster's name in its certificates.
const CLUSTER: &str = "dev";

impl LocalCluster {
    /// Reads the description of the cluster in `path`. Returns `None` if there is no cluster.
    pub fn open(path: &Path) -> Result<Option<LocalCluster>, Failure> {
        if fs::symlink_metadata(path).is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
            return Ok(None);
        }
        private_directory::check(path)?;
        let text = match fs::read_to_string(path.join(DESCRIPTION)) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error).during(|| path.join(DESCRIPTION).display().to_string()),
        };
        let cluster: LocalCluster = toml::from_str(&text).map_err(|error| {
            Failure::general(format!("{}: {error}", path.join(DESCRIPTION).display()))
                .advise("remove the directory and start again: jangbu dev start")
        })?;
        let path = fs::canonicalize(path).during(|| path.display().to_string())?;
        Ok(Some(LocalCluster { path, ..cluster }))
    }

    pub fn existing(path: &Path) -> Result<LocalCluster, Failure> {
        LocalCluster::open(path)?.ok_or_else(|| {
            Failure::new(Kind::Usage, format!("no cluster found in {}", path.display()))
                .advise("create a cluster with `jangbu dev start`, or specify its directory with --dir")
        })
    }

    /// Creates the directory of a new cluster: chooses ports, and writes configurations and certificates. It starts no
    /// node. If a port is in use, it creates nothing.
    pub fn create(path: &Path, spec: &ClusterSpec) -> Result<LocalCluster, Failure> {
        let nodes = spec.nodes()?;
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent).during(|| parent.display().to_string())?;
        }
        private_directory::create(path)?;
        let path = fs::canonicalize(path).during(|| path.display().to_string())?;
        let cluster = LocalCluster { path, jangbud: spec.jangbud.clone(), first_port: spec.first_port, nodes };
        fs::create_dir_all(cluster.path.join(UNFINISHED_CERTS)).during(|| cluster.path.display().to_string())?;
        for node in &cluster.nodes {
            cluster.write_config(node, spec)?;
        }
        cluster.make_certs(spec.plaintext)?;
        cluster.write_description()?;
        Ok(cluster)
    }

    fn write_description(&self) -> Result<(), Failure> {
        let path = self.path.join(DESCRIPTION);
        let text = toml::to_string(self).expect("the value is serializable");
        atomic_file::replace(&path, text.as_bytes(), 0o644).during(|| path.display().to_string())
    }

    /// Records the addresses that these nodes will have when they start, because their configuration may have been
    /// edited. A running node keeps its addresses. Fails with `Kind::Conflict` if a port is in use.
    pub fn update_addresses(&mut self, node_ids: &[u64]) -> Result<(), Failure> {
        let mut nodes = self.nodes.clone();
        let mut addresses = Vec::new();
        for node in &mut nodes {
            if node_ids.contains(&node.id) && self.process(node).is_none() {
                let listen = Listen::read(node.id, &self.read_config(node)?)?;
                *node = listen.node(&node.data_center);
                addresses.push(listen);
            }
        }
        let advice = format!("free the port, or choose another in {}/node-*/config.toml", self.path.display());
        listen::check_free(&addresses).map_err(|failure| failure.advise(advice))?;
        if nodes != self.nodes {
            self.nodes = nodes;
            self.write_description()?;
        }
        Ok(())
    }

    /// Fails if a directory without a cluster has content, which [`Self::remove`] would delete; that of an interrupted
    /// [`Self::create`] is accepted.
    pub fn check_empty(path: &Path) -> Result<(), Failure> {
        if !is_taken(path)? || path.join(UNFINISHED_CERTS).exists() {
            return Ok(());
        }
        Err(Failure::new(Kind::Conflict, format!("{} isn't empty and doesn't contain a cluster", path.display()))
            .advise(
                "specify a new or empty directory with --dir, because `jangbu dev stop --remove` deletes \
                everything in it",
            ))
    }

    /// Issues the cluster's certificates, unless it uses plain text. Those of an interrupted attempt are removed.
    fn make_certs(&self, plaintext: bool) -> Result<(), Failure> {
        let certs = self.certs();
        let unfinished = self.path.join(UNFINISHED_CERTS);
        fs::remove_dir_all(&unfinished).during(|| unfinished.display().to_string())?;
        if plaintext {
            return Ok(());
        }
        issuer::for_local_cluster(&unfinished, CLUSTER, self.nodes.iter().map(|node| (node.id, node.host())))?;
        fs::rename(&unfinished, &certs).during(|| certs.display().to_string())
    }

    /// Removes the directory with all data. `cluster.toml` is removed last, so that an interrupted removal can be
    /// repeated.
    pub fn remove(&self) -> Result<(), Failure> {
        let failed = || self.path.display().to_string();
        for entry in fs::read_dir(&self.path).during(failed)? {
            let entry = entry.during(failed)?;
            let path = entry.path();
            match entry.file_type().during(failed)?.is_dir() {
                true => fs::remove_dir_all(&path).during(|| path.display().to_string())?,
                false if path.ends_with(DESCRIPTION) => {}
                false => fs::remove_file(&path).during(|| path.display().to_string())?,
            }
        }
        fs::remove_dir_all(&self.path).during(failed)
    }

    pub fn config_path(&self, node: &Node) -> PathBuf {
        self.node_path(node).join("config.toml")
    }

    pub fn log_path(&self, node: &Node) -> PathBuf {
        self.node_path(node).join("log")
    }

    pub fn pid_path(&self, node: &Node) -> PathBuf {
        self.node_path(node).join("pid")
    }

    pub fn node_path(&self, node: &Node) -> PathBuf {
        self.path.join(format!("node-{}", node.id))
    }

    fn certs(&self) -> PathBuf {
        self.path.join("certs")
    }

    /// Returns the credentials of the client with all roles. They are empty if the cluster uses plain text.
    pub fn credentials(&self) -> Credentials {
        let certs = self.certs();
        if !certs.exists() {
            return Credentials::default();
        }
        self.credentials_with(Files::client(&certs, issuer::DEV_CLIENT))
    }

    /// Issues a certificate that grants no more than this. The cluster must use TLS.
    pub fn issue_credentials(&self, grant: Grant) -> Result<Credentials, Failure> {
        let own = issuer::client(&self.certs(), grant, issuer::Validity { days: 365, renew: false })?;
        Ok(self.credentials_with(own))
    }

    fn credentials_with(&self, own: Files) -> Credentials {
        Credentials {
            ca: Some(Files::client_ca(&self.certs()).certificate),
            cert: Some(own.certificate),
            key: Some(own.key),
            ..Credentials::default()
        }
    }

    pub fn transport(&self) -> Result<SharedTransport, Failure> {
        Ok(self.credentials().transport()?.unwrap_or_else(credentials::plain_text))
    }

    /// Returns a client of one node's operator API.
    pub fn operator(&self, node: &Node, timeout: Duration) -> Result<Operator, Failure> {
        // Handshakes on loopback are fast, so a node that doesn't complete one is paused.
        Operator::with_connect_limit(&self.transport()?, &node.client, timeout, ConnectLimit::Short)
    }

    /// Returns the node's process, if it is running.
    pub fn process(&self, node: &Node) -> Option<ProcessHandle> {
        ProcessHandle::running(&self.pid_path(node), &self.config_path(node).to_string_lossy())
    }

    pub fn client_addresses(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.client.clone()).collect()
    }

    /// Finds a node by its id or data centre.
    pub fn node(&self, name: &str) -> Result<&Node, Failure> {
        let found = self.nodes.iter().find(|node| node.id.to_string() == name || node.data_center == name);
        found.ok_or_else(|| {
            let known: Vec<String> =
                self.nodes.iter().map(|node| format!("{} ({})", node.id, node.data_center)).collect();
            Failure::usage(format!("node `{name}` not found")).advise(format!("the nodes are: {}", known.join(", ")))
        })
    }

    /// Returns whether every node's configuration has these values already.
    pub fn has_settings(&self, settings: &[(String, String)]) -> bool {
        self.nodes.iter().all(|node| {
            let config = self.read_config(node).unwrap_or_default();
            let mut changed = config.clone();
            for (key, value) in settings {
                set(&mut changed, key, value);
            }
            changed == config
        })
    }

    fn read_config(&self, node: &Node) -> Result<toml::Table, Failure> {
        let path = self.config_path(node);
        let text = jangbu_program::small_file::read_toml(&path)?;
        text.parse::<toml::Table>().map_err(|error| Failure::usage(format!("{}: {error}", path.display())))
    }

    /// Writes a node's configuration file, and creates its data directory.
    fn write_config(&self, node: &Node, spec: &ClusterSpec) -> Result<(), Failure> {
        let mut config = toml::Table::new();
        let data_dir = self.node_path(node).join("data");
        let mut settings = vec![
            ("node_id", node.id.to_string()),
            ("data_dir", data_dir.display().to_string()),
            ("data_center", node.data_center.clone()),
            ("network", spec.network.to_string()),
            ("listen.client", node.client.clone()),
            ("listen.peer", node.peer.clone()),
            ("listen.metrics", node.metrics.clone()),
        ];
        if let Some(address) = &node.api {
            settings.push(("listen.api", address.clone()));
        }
        settings.extend(self.tls(node, spec.plaintext));
        for (key, value) in &settings {
            set(&mut config, key, value);
        }
        // The user's settings come last, so that they override the others.
        for (key, value) in spec.settings {
            set(&mut config, key, value);
        }

        // A node that listens on all interfaces must be told at which address it is reached.
        for (port, reachable) in [("client", &node.client), ("peer", &node.peer)] {
            let address_in = |section: &str| config.get(section)?.get(port)?.as_str();
            if address_in("listen") != Some(reachable.as_str()) && address_in("advertise").is_none() {
                set(&mut config, &format!("advertise.{port}"), reachable);
            }
        }

        fs::create_dir_all(&data_dir).during(|| data_dir.display().to_string())?;
        let path = self.config_path(node);
        atomic_file::replace(&path, config.to_string().as_bytes(), 0o644).during(|| path.display().to_string())
    }

    /// Returns a node's TLS settings, as pairs of a dotted key and a value.
    fn tls(&self, node: &Node, plaintext: bool) -> Vec<(&'static str, String)> {
        if plaintext {
            return vec![("tls.mode", "off".into())];
        }
        let certs = self.certs();
        let client = Files::node_to_clients(&certs, node.id);
        let peer = Files::node_to_peers(&certs, node.id);
        let path = |path: PathBuf| path.display().to_string();
        vec![
            ("tls.mode", "on".into()),
            ("tls.cluster", CLUSTER.into()),
            // A client may use a token instead. Without either, it may only ask whether the node is ready.
            ("tls.client_certificates", "optional".into()),
            ("tls.client.certificate", path(client.certificate)),
            ("tls.client.key", path(client.key)),
            ("tls.client.ca", path(Files::client_ca(&certs).certificate)),
            ("tls.peer.certificate", path(peer.certificate)),
            ("tls.peer.key", path(peer.key)),
            ("tls.peer.ca", path(Files::peer_ca(&certs).certificate)),
        ]
    }
}

/// Sets a value under a dotted key, as a number, a boolean or an array if it parses as one.
fn set(table: &mut toml::Table, key: &str, value: &str) {
    match key.split_once('.') {
        Some((section, rest)) => {
            let inner = table.entry(section).or_insert_with(|| toml::Table::new().into());
            if let Some(inner) = inner.as_table_mut() {
                set(inner, rest, value);
            }
        }
        None => {
            let value = match (value.parse::<i64>(), value.parse::<bool>(), value.parse::<toml::Value>()) {
                (Ok(number), _, _) => number.into(),
                (_, Ok(truth), _) => truth.into(),
                (_, _, Ok(array @ toml::Value::Array(_))) => array,
                _ => value.into(),
            };
            table.insert(key.to_string(), value);
        }
    }
}

/// The ports that nodes may get. They are below the ephemeral ports (32,768 and up): while a node is down, no outgoing
/// connection may take its port.
const PORTS: std::ops::Range<u16> = 20_000..32_000;

/// Returns `count` free ports. It searches from a random port on, so that clusters that start at the same time don't
/// compete. All ports are held until the last is found, so that no port is returned twice.
pub fn free_ports(count: usize) -> io::Result<Vec<u16>> {
    let first = rand::random_range(PORTS);
    let candidates = (first..PORTS.end).chain(PORTS.start..first);
    let mut held: Vec<(u16, TcpListener)> = Vec::new();
    for port in candidates {
        if held.len() == count {
            break;
        }
        if let Ok(listener) = TcpListener::bind(("127.0.0.1", port)) {
            held.push((port, listener));
        }
    }
    if held.len() < count {
        return Err(io::Error::other(format!("fewer than {count} free ports in the range {PORTS:?}")));
    }
    Ok(held.into_iter().map(|(port, _)| port).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_directory_can_be_reopened() {
        let path = std::env::temp_dir().join(format!("jangbu-directory-{}", std::process::id()));
        assert!(LocalCluster::open(&path).unwrap().is_none());
        let made = LocalCluster::create(
            &path,
            &ClusterSpec {
                nodes_count: 3,
                data_centers: &["seoul".to_string(), "busan".to_string()],
                hosts: &["127.0.0.1".to_string()],
                first_port: None,
                jangbud: "jangbud".into(),
                network: "loopback",
                settings: &[("limits.reads_max".into(), "7".into())],
                plaintext: false,
            },
        )
        .unwrap();
        let found = LocalCluster::existing(&path).unwrap();
        assert_eq!(found.client_addresses(), made.client_addresses());
        assert_eq!(found.node("busan").unwrap().id, 2);
        assert_eq!(found.node("3").unwrap().data_center, "seoul");
        assert!(found.node("osaka").is_err());
        let config: toml::Table = fs::read_to_string(found.config_path(&found.nodes[0])).unwrap().parse().unwrap();
        assert_eq!(config["limits"]["reads_max"].as_integer(), Some(7));
        assert_eq!(config["listen"]["client"].as_str(), Some(found.nodes[0].client.as_str()));
        fs::remove_dir_all(path).unwrap();
    }
}
