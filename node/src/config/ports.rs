//! The sections `[listen]` and `[advertise]` of the configuration, and the connection settings of each port.
//!
//! The ports share the process's file descriptors with the store, so the limit on open files also limits connections.

use std::time::Duration;

use jangbu_transport::{Http2Settings, descriptors_max};
use serde::Deserialize;

use super::{NodeConfig, check_address};

/// The most connections of the peer port, and of the monitoring port. A cluster and its monitoring use far fewer.
const INTERNAL_CONNECTIONS_MAX: usize = 256;

/// The most connections of a port that have yet to authenticate. An honest client authenticates with its first call.
pub(crate) const ANONYMOUS_CONNECTIONS_MAX: usize = 1_000;

/// The file descriptors that are kept from the ports, for state tables, log segments and connections to other nodes.
const RESERVED_DESCRIPTORS: usize = 1_500;

/// The address (host:port) of each listener. Port 0 picks a free port.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Listen {
    pub client: String,
    pub peer: String,
    /// The address of the monitoring port, which serves metrics and health over HTTP. The port is optional.
    pub metrics: Option<String>,
    /// The address of the optional HTTP/JSON API, which uses the client port's certificates and authorization.
    pub api: Option<String>,
}

/// The addresses (host:port) at which clients and peers reach this node.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Advertise {
    pub client: Option<String>,
    pub peer: Option<String>,
}

impl NodeConfig {
    /// Checks that each address is host:port, and that a listener on all interfaces has an advertised address.
    pub(super) fn check_addresses(&self) -> Result<(), String> {
        check_address("listen.client", &self.listen.client)?;
        check_address("listen.peer", &self.listen.peer)?;
        let optional_addresses = [
            ("listen.metrics", &self.listen.metrics),
            ("listen.api", &self.listen.api),
            ("advertise.client", &self.advertise.client),
            ("advertise.peer", &self.advertise.peer),
        ];
        for (name, address) in optional_addresses {
            if let Some(address) = address {
                check_address(name, address)?;
            }
        }

        let advertised_ports = [
            ("peer", &self.listen.peer, &self.advertise.peer),
            ("client", &self.listen.client, &self.advertise.client),
        ];
        for (name, address, advertised) in advertised_ports {
            if advertised.is_none() && (address.starts_with("0.0.0.0:") || address.starts_with("[::]:")) {
                return Err(format!(
                    "listen.{name} = \"{address}\" isn't an address that other machines can connect to: set \
                     advertise.{name}"
                ));
            }
        }
        Ok(())
    }

    /// Returns the settings of connections between nodes.
    pub fn http2(&self) -> Http2Settings {
        let timings = self.network.timings();
        let connections_max = self.limits.connections_max.min(INTERNAL_CONNECTIONS_MAX);
        Http2Settings {
            keepalive_interval: timings.keepalive_interval,
            keepalive_timeout: timings.keepalive_timeout,
            keepalive_while_idle: true,
            connect_timeout: timings.connect_timeout,
            // The backoff is short, because a request that waits to connect to a dead leader can't go to the new
            // leader.
            connect_backoff_max: timings.heartbeat,
            connections_max,
            anonymous_connections_max: Some(anonymous_max(connections_max)),
            // Nodes are trusted, and no other caller gets past the TLS handshake.
            connections_bytes_max: usize::MAX,
            connections_per_address_max: self.limits.connections_per_address_max,
            stall_timeout: Duration::from_millis(self.limits.client_stall_ms_max),
            ..Http2Settings::default()
        }
    }

    /// Returns the connection settings of the ports for clients. Pings are rare here: each costs a write and a read,
    /// there may be thousands of clients, and a dead client's connection only takes memory.
    pub fn http2_of_clients(&self) -> Http2Settings {
        Http2Settings {
            keepalive_interval: Duration::from_secs(20),
            keepalive_timeout: Duration::from_secs(10),
            connections_max: self.limits.connections_max,
            anonymous_connections_max: Some(anonymous_max(self.limits.connections_max)),
            connections_bytes_max: self.limits.connections_bytes_max,
            ..self.http2()
        }
    }

    /// Returns the connection settings of the monitoring port, whose connections all stay anonymous.
    pub fn http2_of_monitoring(&self) -> Http2Settings {
        let stall_timeout = Duration::from_secs(10);
        Http2Settings { connections_bytes_max: 16 << 20, stall_timeout, streams_max: 4, ..self.http2() }
    }

    /// Returns the highest `limits.connections_max`, up to the configured value, with which the ports leave the store
    /// its reserved file descriptors. `allowed` is the process's limit on open files, of which at most half is
    /// reserved.
    pub fn connections_that_fit(&self, allowed: usize) -> usize {
        let available = allowed - RESERVED_DESCRIPTORS.min(allowed / 2);
        (1..=self.limits.connections_max).rfind(|max| self.descriptors_of_ports(*max) <= available).unwrap_or(1)
    }

    /// Returns how many tables a state may keep open: a third of the file descriptors that the ports leave. Two states
    /// are open while a snapshot is installed. The last third is for a snapshot being verified, the log, and
    /// connections to other nodes.
    pub fn tables_that_fit(&self, allowed: usize) -> usize {
        allowed.saturating_sub(self.descriptors_of_ports(self.limits.connections_max)) / 3
    }

    /// Returns the most file descriptors that all ports together use under the limit `connections_max`.
    fn descriptors_of_ports(&self, connections_max: usize) -> usize {
        let client_ports_count = if self.listen.api.is_some() { 2 } else { 1 };
        let internal_ports_count = if self.listen.metrics.is_some() { 2 } else { 1 };
        client_ports_count * descriptors_max(connections_max)
            + internal_ports_count * descriptors_max(connections_max.min(INTERNAL_CONNECTIONS_MAX))
    }
}

/// Returns how many of a port's connections may be unauthenticated. It is at most half of them, so that unauthenticated
/// callers can't lock out authenticated clients.
fn anonymous_max(connections_max: usize) -> usize {
    (connections_max / 2).clamp(1, ANONYMOUS_CONNECTIONS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::{SMALLEST, read};

    #[test]
    fn the_ports_leave_the_store_its_file_descriptors() {
        let config = read(include_str!("../../jangbud.example.toml")).unwrap();
        assert_eq!(config.connections_that_fit(65_536), config.limits.connections_max);
        for (allowed, reserved) in [(500, 250), (4_096, RESERVED_DESCRIPTORS), (20_000, RESERVED_DESCRIPTORS)] {
            let mut fitted = config.clone();
            fitted.limits.connections_max = config.connections_that_fit(allowed);
            let ports =
                [fitted.http2_of_clients(), fitted.http2_of_clients(), fitted.http2(), fitted.http2_of_monitoring()];
            let taken: usize = ports.iter().map(|port| descriptors_max(port.connections_max)).sum();
            assert!((reserved..reserved + 10).contains(&(allowed - taken)), "{taken} of {allowed}");
            assert_eq!(fitted.tables_that_fit(allowed), (allowed - taken) / 3);
        }
        assert!(config.tables_that_fit(65_536) > 14_000, "tables get what the ports don't need");
    }

    #[test]
    fn an_address_without_a_port_is_refused() {
        let error = NodeConfig::read(SMALLEST, [], [("listen.peer".into(), "localhost".into())]).unwrap_err();
        assert_eq!(error, "listen.peer = \"localhost\" is not in host:port format");
    }
}
