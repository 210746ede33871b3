//! The setting `network`, and the timings of Raft and of the connections between nodes that follow from it.

use std::time::Duration;

use serde::Deserialize;

/// How far apart the nodes of a cluster are.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Network {
    /// One machine: round trips under a millisecond.
    #[default]
    Loopback,
    /// Data centres of one metropolitan area: round trips of 1 to 10 ms.
    Metro,
    /// Data centres of one continent: round trips of 10 to 100 ms.
    Continent,
}

/// The slowest sync of a log with which a cluster is guaranteed to stay available.
pub(crate) const SLOW_SYNC: Duration = Duration::from_secs(1);

/// The intervals and timeouts that follow from the distance between the nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(test, derive(Default))]
pub struct Timings {
    /// How often a leader sends a heartbeat.
    pub heartbeat: Duration,
    /// The lower end of the election timeout. A follower starts a pre-vote when it has had no heartbeat for the lease
    /// plus a random election timeout. A leader whose process has died is noticed at once (`fast_failover.rs`).
    pub election_min: Duration,
    /// The upper end of the election timeout, which is also the lease. No node votes for another candidate for this
    /// long after the leader's last heartbeat. A leader that has had no quorum for this long accepts no more writes.
    pub election_max: Duration,
    /// How long it may take to open a connection to a peer.
    pub connect_timeout: Duration,
    /// How often an idle connection is probed.
    pub keepalive_interval: Duration,
    /// How long a probe may be unanswered before its connection counts as dead.
    pub keepalive_timeout: Duration,
    /// How long an append may be unanswered before its connection is replaced. Like `keepalive_timeout`, it is
    /// prolonged on a slow link (`peers/link_health.rs`).
    pub progress_timeout: Duration,
    /// How long a snapshot transfer may make no progress before it is restarted; it resumes where it was.
    pub snapshot_progress_timeout: Duration,
    /// How often, at least, a replica asks for the leader's commit index, so that it knows its own staleness.
    pub freshness_interval: Duration,
    /// How long responses may take on average before calls are refused for overload. The target is well above the two
    /// round trips and the sync that a single call takes. The slowest responses take twice the average and more.
    pub latency_target: Duration,
}

impl Timings {
    /// Returns the time within which a stopped leader is nearly always replaced.
    pub fn takeover_max(&self) -> Duration {
        4 * self.election_max
    }

    /// Returns how long to wait for a read index. A leader that takes longer may be dead.
    pub fn read_index_max(&self) -> Duration {
        2 * self.election_max
    }

    /// Returns how long the response to a vote or a heartbeat is awaited. The peer may first have to sync two votes,
    /// each behind an earlier sync. The keepalive detects a dead connection sooner.
    pub fn response_max(&self) -> Duration {
        self.election_max + 4 * SLOW_SYNC
    }

    /// Returns how long a disk may sync nothing before it counts as hung. A merely slow disk pauses for a second.
    pub fn disk_hang(&self) -> Duration {
        2 * self.progress_timeout
    }
}

impl Network {
    pub fn timings(self) -> Timings {
        let ms = Duration::from_millis;
        match self {
            // A leader that hangs is replaced after 350 to 440 ms. Three nodes and their load on two cores delay a
            // heartbeat by 100 ms now and then: shorter timeouts would depose healthy leaders.
            Self::Loopback => Timings {
                heartbeat: ms(40),
                election_min: ms(130),
                election_max: ms(220),
                connect_timeout: ms(250),
                keepalive_interval: ms(500),
                keepalive_timeout: ms(1_000),
                progress_timeout: ms(1_000),
                snapshot_progress_timeout: ms(10_000),
                freshness_interval: ms(100),
                latency_target: ms(160),
            },
            // A leader that hangs is replaced after 0.85 to 1.1 s: at least eight heartbeats.
            Self::Metro => Timings {
                heartbeat: ms(100),
                election_min: ms(300),
                election_max: ms(550),
                connect_timeout: ms(500),
                keepalive_interval: ms(1_000),
                keepalive_timeout: ms(2_000),
                progress_timeout: ms(2_000),
                snapshot_progress_timeout: ms(20_000),
                freshness_interval: ms(250),
                latency_target: ms(160),
            },
            Self::Continent => Timings {
                heartbeat: ms(250),
                election_min: ms(1_500),
                election_max: ms(3_000),
                connect_timeout: ms(1_500),
                keepalive_interval: ms(2_000),
                keepalive_timeout: ms(4_000),
                progress_timeout: ms(6_000),
                snapshot_progress_timeout: ms(60_000),
                freshness_interval: ms(500),
                latency_target: ms(500),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peers_last_address_has_time_to_connect_on_every_network() {
        for network in [Network::Loopback, Network::Metro, Network::Continent] {
            assert!(network.timings().connect_timeout >= 2 * jangbu_transport::ALL_ADDRESSES_WITHIN, "{network:?}");
        }
    }

    #[test]
    fn elections_leave_room_for_heartbeats_on_every_network() {
        for network in [Network::Loopback, Network::Metro, Network::Continent] {
            let timings = network.timings();
            assert!(timings.heartbeat * 2 < timings.election_min, "{network:?}");
            assert!(timings.election_min < timings.election_max, "{network:?}");
        }
    }
}
