//! The addresses on which a local node will listen, as its configuration gives them.
//!
//! Invariants
//! * Every address has a fixed port. With port 0 the node would pick a port that no command could find.

use std::{collections::BTreeMap, env, io, net::TcpListener};

use jangbu_program::failure::{Failure, Kind};

use super::Node;

/// The settings `listen.*` of one node. Each address has the form host:port.
pub(super) struct Listen {
    node_id: u64,
    client: String,
    peer: String,
    metrics: String,
    api: Option<String>,
}

impl Listen {
    /// Reads the addresses from a node's configuration. As in the node, the environment overrides the configuration.
    pub(super) fn read(node_id: u64, config: &toml::Table) -> Result<Listen, Failure> {
        let invalid = |name: &str| {
            Failure::usage(format!("listen.{name} of node {node_id} must be HOST:PORT, with a port from 1 to 65535"))
        };
        let optional = |name: &str| match setting(config, name) {
            None => Ok(None),
            Some(toml::Value::String(address)) if has_fixed_port(&address) => Ok(Some(address)),
            Some(_) => Err(invalid(name)),
        };
        let required = |name: &str| -> Result<String, Failure> { optional(name)?.ok_or_else(|| invalid(name)) };
        Ok(Listen {
            node_id,
            client: required("client")?,
            peer: required("peer")?,
            metrics: required("metrics")?,
            api: optional("api")?,
        })
    }

    /// Describes the node, with the addresses at which this machine reaches it.
    pub(super) fn node(&self, data_center: &str) -> Node {
        Node {
            id: self.node_id,
            data_center: data_center.to_owned(),
            client: reachable(&self.client),
            peer: reachable(&self.peer),
            metrics: reachable(&self.metrics),
            api: self.api.as_deref().map(reachable),
        }
    }

    /// Returns each address with the name of its setting.
    fn named(&self) -> Vec<(&'static str, &str)> {
        let mut named =
            vec![("client", self.client.as_str()), ("peer", self.peer.as_str()), ("metrics", self.metrics.as_str())];
        if let Some(api) = &self.api {
            named.push(("api", api.as_str()));
        }
        named
    }
}

/// Fails if two listeners have the same address, or with `Kind::Conflict` if a port is in use.
///
/// Other reasons why an address can't be bound are left to the node, which may run in another network namespace.
pub(super) fn check_free(nodes: &[Listen]) -> Result<(), Failure> {
    let mut settings_by_address: BTreeMap<String, String> = BTreeMap::new();
    for node in nodes {
        for (name, address) in node.named() {
            let setting = format!("listen.{name} of node {}", node.node_id);
            if let Some(other) = settings_by_address.insert(reachable(address), setting.clone()) {
                return Err(Failure::usage(format!("{other} and {setting} can't both use {address}")));
            }
            if TcpListener::bind(address).is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse) {
                return Err(Failure::new(Kind::Conflict, format!("{setting}: {address} is in use by another process")));
            }
        }
    }
    Ok(())
}

/// Returns the value of the setting `listen.NAME`.
fn setting(config: &toml::Table, name: &str) -> Option<toml::Value> {
    match env::var(format!("JANGBU__LISTEN__{}", name.to_uppercase())) {
        Ok(address) => Some(toml::Value::String(address)),
        Err(_) => config.get("listen")?.get(name).cloned(),
    }
}

fn has_fixed_port(address: &str) -> bool {
    let Some((host, port)) = address.rsplit_once(':') else { return false };
    !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port != 0)
}

/// Replaces the address of all interfaces by the loopback address, which the nodes' certificates name.
fn reachable(address: &str) -> String {
    match address.rsplit_once(':') {
        Some(("0.0.0.0", port)) => format!("127.0.0.1:{port}"),
        Some(("[::]", port)) => format!("[::1]:{port}"),
        _ => address.to_owned(),
    }
}
