//! The addresses of the nodes, and the choice of the one to call.
//!
//! Any node accepts any request, so a client uses the first node in its list. A node that fails is avoided for a while.
//! Then a single call tests the node, and the other calls return when the node has answered.
//!
//! If all nodes have failed, the node whose avoidance ends first is tried. But a node that is only overloaded comes
//! before a node that may be down. It also comes before a node that has never replied, because thousands of clients
//! that all connect to further nodes would overload those nodes too. Only a retry or a hedge tries such a node.

use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use jangbu_proto::{
    Malformed,
    jangbu::v1::{BatchGetAccountTransfersReply, BatchGetAccountTransfersRequest, SubmitReply, SubmitRequest},
};
use jangbu_transport::{CallStream, Channel, Http2Settings, Transport, channel};
use tokio::time::Instant;

use crate::{attempts::Kind, cluster_pin::ClusterPin};

/// How long a failed node is avoided at first, on average: about as long as a restart or an election takes.
const AVOIDED_FOR_MIN: Duration = Duration::from_secs(1);

/// The longest time for which a node is avoided. Each failed test doubles the time, as a test may delay a call.
const AVOIDED_FOR_MAX: Duration = Duration::from_secs(16);

/// The keepalive interval and timeout of a client with several endpoints, whose calls leave a silent node anyway. With
/// a shorter time, clients with few calls would ping with each call, and would all reconnect when a node is slow.
const KEEPALIVE: Duration = Duration::from_secs(10);

pub(crate) struct Endpoints {
    endpoints: Vec<Arc<Endpoint>>,
    health: Mutex<Vec<Health>>,
}

#[derive(Clone, Default)]
struct Health {
    /// When the node may be tested again, or `None` if the node hasn't failed since its last answer.
    avoided_until: Option<Instant>,
    avoided_for: Duration,
    /// Whether the node's last failure was a refusal for overload.
    is_overloaded: bool,
    /// When the node last answered a call, for each kind of call.
    answered_at: [Option<Instant>; Kind::COUNT],
}

impl Health {
    /// Returns whether the node has neither answered nor refused a call, so that there is probably no connection.
    fn has_never_replied(&self) -> bool {
        !self.is_overloaded && self.answered_at.iter().all(Option::is_none)
    }

    fn is_avoided(&self) -> bool {
        self.avoided_until.is_some_and(|until| until > Instant::now())
    }

    /// Begins a period in which the node is avoided. `random`, from 0 to 1, varies the length of the first period, so
    /// that clients that failed together don't return together.
    fn avoid(&mut self, random: f64) {
        if self.avoided_until.is_none() {
            self.avoided_for = AVOIDED_FOR_MIN.mul_f64(0.5 + random);
        }
        self.avoided_until = Some(Instant::now() + self.avoided_for);
    }
}

/// The order in which nodes are chosen. Within a variant, the node whose avoidance ends first is chosen.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Preference {
    Healthy,
    Overloaded { avoided_until: Option<Instant> },
    PossiblyDown { avoided_until: Option<Instant> },
}

/// The connection to one node.
pub(crate) struct Endpoint {
    pub(crate) address: String,
    pub(crate) channel: Channel,
    /// The client's cluster, which all endpoints share.
    pub(crate) cluster: ClusterPin,
    pub(crate) submits: CallStream<SubmitRequest, SubmitReply>,
    pub(crate) histories: CallStream<BatchGetAccountTransfersRequest, BatchGetAccountTransfersReply>,
}

impl Endpoint {
    pub(crate) fn new(address: String, channel: Channel, cluster: ClusterPin) -> Self {
        Self { address, channel, cluster, submits: CallStream::default(), histories: CallStream::default() }
    }
}

impl Endpoints {
    /// Returns the endpoints without connecting. Fails if `addresses` is empty, or if an address isn't `host:port`.
    pub(crate) fn new(
        addresses: impl IntoIterator<Item = String>,
        transport: &Arc<dyn Transport>,
        http2: Option<Http2Settings>,
        cluster: &ClusterPin,
    ) -> Result<Self, Malformed> {
        let addresses: Vec<_> = addresses.into_iter().collect();
        let http2 = &http2.unwrap_or_else(|| match addresses.len() {
            1 => Http2Settings::default(),
            _ => Http2Settings { keepalive_interval: KEEPALIVE, keepalive_timeout: KEEPALIVE, ..Default::default() },
        });

        let mut endpoints = Vec::new();
        for (index, address) in addresses.into_iter().enumerate() {
            let channel = channel(transport.clone(), &address, http2)
                .map_err(|refusal| Malformed::new(format!("endpoints[{index}]"), refusal.reason))?;
            let endpoint = Endpoint::new(address, channel, cluster.clone());
            endpoints.push(Arc::new(endpoint));
        }
        if endpoints.is_empty() {
            return Err(Malformed::new("endpoints", "is empty"));
        }
        let health = Mutex::new(vec![Health::default(); endpoints.len()]);
        Ok(Self { endpoints, health })
    }

    pub(crate) fn len(&self) -> usize {
        self.endpoints.len()
    }

    pub(crate) fn get(&self, index: usize) -> &Arc<Endpoint> {
        &self.endpoints[index]
    }

    pub(crate) fn is_avoided(&self, index: usize) -> bool {
        self.lock()[index].is_avoided()
    }

    pub(crate) fn has_never_replied(&self, index: usize) -> bool {
        self.lock()[index].has_never_replied()
    }

    /// Whether there is a node that isn't avoided.
    pub(crate) fn has_healthy(&self) -> bool {
        !self.lock().iter().all(Health::is_avoided)
    }

    /// Returns the index of the node to call now. The least `cost` decides, then the [`Preference`], then the order of
    /// the list.
    pub(crate) fn pick<C: Ord>(&self, cost: impl Fn(usize) -> C) -> usize {
        let health = self.lock();
        let is_any_overloaded = health.iter().any(|health| health.is_avoided() && health.is_overloaded);
        let rank = |index: &usize| {
            let health = &health[*index];
            let is_second_choice = health.is_avoided() || (is_any_overloaded && health.has_never_replied());
            let preference = if !is_second_choice {
                Preference::Healthy
            } else if health.is_overloaded {
                Preference::Overloaded { avoided_until: health.avoided_until }
            } else {
                Preference::PossiblyDown { avoided_until: health.avoided_until }
            };
            (cost(*index), preference)
        };
        (0..self.len()).min_by_key(rank).expect("there is at least one")
    }

    /// Notes that a call is sent to a node. If the node's avoidance has run out, this call is the test: other calls
    /// avoid the node for twice as long as before, or until it answers.
    pub(crate) fn mark_tried(&self, index: usize) {
        let health = &mut self.lock()[index];
        if health.avoided_until.is_some() && !health.is_avoided() {
            health.avoided_for = (health.avoided_for * 2).min(AVOIDED_FOR_MAX);
            health.avoided_until = Some(Instant::now() + health.avoided_for);
        }
    }

    /// Notes that a node has answered a call, which ends its avoidance.
    pub(crate) fn mark_healthy(&self, index: usize, kind: Kind) {
        let health = &mut self.lock()[index];
        health.avoided_until = None;
        health.answered_at[kind as usize] = Some(Instant::now());
    }

    /// Returns whether a node has answered a call of this kind after `since`.
    pub(crate) fn has_answered_since(&self, index: usize, kind: Kind, since: Instant) -> bool {
        self.lock()[index].answered_at[kind as usize].is_some_and(|answered_at| answered_at > since)
    }

    /// Avoids a node that has failed. `random` is a number from 0 to 1.
    pub(crate) fn mark_failed(&self, index: usize, random: f64) {
        let health = &mut self.lock()[index];
        health.is_overloaded = false;
        health.avoid(random);
    }

    /// Avoids a node that has refused a call for overload. `random` is a number from 0 to 1.
    pub(crate) fn mark_overloaded(&self, index: usize, random: f64) {
        let health = &mut self.lock()[index];
        health.is_overloaded = true;
        health.avoid(random);
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Health>> {
        self.health.lock().expect("the lock is not poisoned")
    }
}

#[cfg(test)]
mod tests {
    use jangbu_transport::TcpTransport;

    use super::*;

    fn three() -> Endpoints {
        let transport: Arc<dyn Transport> = Arc::new(TcpTransport);
        let addresses = ["a:1", "b:1", "c:1"].map(String::from);
        Endpoints::new(addresses, &transport, None, &ClusterPin::default()).expect("these are addresses")
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_node_is_used_again_when_one_call_has_tested_it() {
        let endpoints = three();
        assert_eq!(endpoints.pick(|_| ()), 0);
        endpoints.mark_failed(0, 0.5);
        assert_eq!(endpoints.pick(|_| ()), 1);
        for avoided_for in [1, 2, 4, 8, 16, 16].map(Duration::from_secs) {
            tokio::time::advance(avoided_for - Duration::from_millis(1)).await;
            assert_eq!(endpoints.pick(|_| ()), 1);
            tokio::time::advance(Duration::from_millis(1)).await;
            assert_eq!(endpoints.pick(|_| ()), 0);
            endpoints.mark_tried(0);
            assert_eq!(endpoints.pick(|_| ()), 1, "it hasn't answered yet");
        }
        endpoints.mark_healthy(0, Kind::Read);
        assert_eq!(endpoints.pick(|_| ()), 0);
        endpoints.mark_tried(0);
        assert_eq!(endpoints.pick(|_| ()), 0, "it isn't under test");
    }

    #[tokio::test(start_paused = true)]
    async fn when_all_have_failed_the_oldest_failure_is_retried() {
        let endpoints = three();
        for index in [1, 2, 0] {
            assert!(endpoints.has_healthy());
            endpoints.mark_failed(index, 0.5);
            tokio::time::advance(Duration::from_millis(1)).await;
        }
        assert!(!endpoints.has_healthy());
        assert_eq!(endpoints.pick(|_| ()), 1);
        endpoints.mark_failed(1, 0.5);
        assert_eq!(endpoints.pick(|_| ()), 2);
        assert_eq!(endpoints.pick(|index| index == 2), 0, "what a call has tried comes last");
        endpoints.mark_overloaded(1, 0.5);
        assert_eq!(endpoints.pick(|_| ()), 1, "it is the only one that answers");
    }

    #[tokio::test(start_paused = true)]
    async fn calls_leave_an_overloaded_node_only_for_one_that_has_answered() {
        let endpoints = three();
        endpoints.mark_overloaded(0, 0.5);
        assert_eq!(endpoints.pick(|_| ()), 0);
        assert_eq!(endpoints.pick(|index| index == 0), 1, "a retry tries another");
        endpoints.mark_healthy(2, Kind::Read);
        assert_eq!(endpoints.pick(|_| ()), 2);
    }

    #[tokio::test]
    async fn a_malformed_address_is_refused() {
        let transport: Arc<dyn Transport> = Arc::new(TcpTransport);
        let refused = |addresses: &[&str]| {
            let addresses: Vec<String> = addresses.iter().map(|address| address.to_string()).collect();
            Endpoints::new(addresses, &transport, None, &ClusterPin::default()).err().expect("it must be refused").field
        };
        assert_eq!(refused(&[]), "endpoints");
        assert_eq!(refused(&["a:1", "no port"]), "endpoints[1]");
        assert_eq!(refused(&["a"]), "endpoints[0]");
        assert_eq!(refused(&["a:1/path"]), "endpoints[0]");
    }
}
