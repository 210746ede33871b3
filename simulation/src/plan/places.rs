//! The data centres of a plan, and the distances between them.
//!
//! Not here: the hosts in each data centre, and their links (`cluster/places.rs`).

use std::{fmt, time::Duration};

use jangbu_node::config;
use serde::{Deserialize, Serialize};

use super::Plan;

/// A data centre, which has nodes and clients.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "kebab-case")]
pub enum DataCenter {
    Seoul,
    Busan,
    Daejeon,
}

impl DataCenter {
    pub const ALL: [DataCenter; 3] = [DataCenter::Seoul, DataCenter::Busan, DataCenter::Daejeon];

    /// Returns the data centre of the node with this index, which counts from 0.
    pub fn of_node(index: usize) -> DataCenter {
        Self::ALL[index % Self::ALL.len()]
    }
}

impl fmt::Display for DataCenter {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            DataCenter::Seoul => "seoul",
            DataCenter::Busan => "busan",
            DataCenter::Daejeon => "daejeon",
        })
    }
}

/// The one-way latency of a link. Most messages take little more than the minimum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Latency {
    pub min: Duration,
    pub max: Duration,
}

impl Latency {
    /// The latency within a data centre.
    pub const NEAR: Latency = Latency::from_millis(0, 2);

    const fn from_millis(min: u64, max: u64) -> Latency {
        Latency { min: Duration::from_millis(min), max: Duration::from_millis(max) }
    }
}

/// How far apart the data centres are.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum Network {
    #[default]
    Metro,
    Continent,
}

impl Network {
    /// Returns the nodes' setting for these distances.
    pub fn setting(self) -> config::Network {
        match self {
            Network::Metro => config::Network::Metro,
            Network::Continent => config::Network::Continent,
        }
    }

    /// Returns the latency between two data centres. Daejeon lies between Seoul and Busan.
    pub fn latency(self, a: DataCenter, b: DataCenter) -> Latency {
        use DataCenter::{Busan, Daejeon, Seoul};
        if a == b {
            return Latency::NEAR;
        }
        match (self, a.min(b), a.max(b)) {
            (Network::Metro, Seoul, Busan) => Latency::from_millis(2, 5),
            (Network::Metro, _, _) => Latency::from_millis(1, 4),
            (Network::Continent, Seoul, Busan) => Latency::from_millis(35, 45),
            (Network::Continent, Seoul, Daejeon) => Latency::from_millis(12, 22),
            (Network::Continent, _, _) => Latency::from_millis(25, 35),
        }
    }

    /// Returns the longest round trip on a link without faults.
    pub fn round_trip_max(self) -> Duration {
        2 * self.latency(DataCenter::Seoul, DataCenter::Busan).max
    }

    /// Converts a time that suits `metro` to this network, in proportion to the nodes' election timeouts. No other
    /// timeout of a node grows more with the distance.
    pub fn scale_ms(self, metro_ms: u64) -> u64 {
        let election_ms = |network: Network| network.setting().timings().election_max.as_millis() as u64;
        metro_ms * election_ms(self) / election_ms(Network::Metro)
    }

    /// Converts a duration as [`Self::scale_ms`] does.
    pub fn scale(self, on_metro: Duration) -> Duration {
        Duration::from_millis(self.scale_ms(on_metro.as_millis() as u64))
    }
}

impl fmt::Display for Network {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            Network::Metro => "metro",
            Network::Continent => "continent",
        })
    }
}

impl Plan {
    /// Returns the data centre of the client with this index, or of the further caller with this number. Unless the
    /// plan names a data centre, clients are placed by the same rule as nodes.
    pub fn data_center_of_client(&self, index: usize) -> DataCenter {
        let named = self.clients.get(index).and_then(|client| client.data_center);
        named.unwrap_or(DataCenter::of_node(index))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_are_within_the_range_of_the_nodes_setting() {
        for (network, range_ms) in [(Network::Metro, 1..=10), (Network::Continent, 10..=100)] {
            assert!(range_ms.contains(&network.round_trip_max().as_millis()));
            for node in 0..3 {
                let here = DataCenter::of_node(node);
                let there = DataCenter::of_node(node + 1);
                let latency = network.latency(here, there);
                assert_eq!(latency, network.latency(there, here));
                assert!(range_ms.contains(&(2 * latency.min.as_millis())));
                assert!(2 * latency.max <= network.round_trip_max());
            }
        }
    }

    #[test]
    fn about_a_quarter_of_the_long_plans_span_a_continent() {
        let count = (0..1_000).map(Plan::long).filter(|plan| plan.network == Network::Continent).count();
        assert!((180..=330).contains(&count), "{count}");
    }
}
