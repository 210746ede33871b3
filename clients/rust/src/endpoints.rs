//! The addresses of the nodes, and the choice of the one to call.
//!
//! Any node accepts any request, so a client uses the first in its list. One that fails is avoided for a while; then a
//! single call tests it, and the others follow when it has answered. If all have failed, the oldest failure is retried;
//! but a node that is only overloaded comes before one that may be gone, and before one that has never answered: thousands of
//! clients that all connect to further nodes would overload those, too. Only a retry or a hedge tries such a node.

use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use jangbu_proto::{
    Malformed,
    jangbu::v1::{SubmitReply, SubmitRequest},
};
use jangbu_transport::{CallStream, Channel, Http2Settings, Transport, channel};
use tokio::time::Instant;

use crate::{attempts::Kind, cluster_pin::ClusterPin};

/// How long a failed node is avoided at first, on average: about as long as a restart or an election takes.
const AVOIDED_FOR_MIN: Duration = Duration::from_secs(1);

/// How long it is avoided at most. Each test that fails doubles the time, as it may delay a call.
const AVOIDED_FOR_MAX: Duration = Duration::from_secs(16);

/// The silence before a ping, and the time for its response, where calls can leave a silent node by themselves. With less, clients
/// with few calls ping with each, and all reconnect when a node is behind.
const KEEPALIVE: Duration = Duration::from_secs(10);

pub(crate) struct Endpoints {
    endpoints: Vec<Arc<Endpoint>>,
    health: Mutex<Vec<Health>>,
}

#[derive(Clone, Default)]
struct Health {
    /// `None`: it has answered since its last failure.
    avoided_until: Option<Instant>,
    avoided_for: Duration,
    /// Whether its last failure was a refusal for overload.
    is_overloaded: bool,
    /// When it last answered a call, for each kind.
    answered_at: [Option<Instant>; Kind::COUNT],
}

impl Health {
    /// Whether it has neither answered nor refused a call, so that there is probably no connection.
    fn has_never_replied(&self) -> bool {
        !self.is_overloaded && self.answered_at.iter().all(Option::is_none)
    }

    fn is_avoided(&self) -> bool {
        self.avoided_until.is_some_and(|until| until > Instant::now())
    }
}

pub(crate) struct Endpoint {
    pub(crate) address: String,
    pub(crate) channel: Channel,
    /// The same for all endpoints of a client.
    pub(crate) cluster: ClusterPin,
    pub(crate) submits: CallStream<SubmitRequest, SubmitReply>,
}

impl Endpoints {
    /// `addresses`: at least one host:port. Makes no connection yet.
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
        let endpoint = |(index, address): (usize, String)| match channel(transport.clone(), &address, http2) {
            Ok(channel) => {
                Ok(Arc::new(Endpoint { address, channel, cluster: cluster.clone(), submits: CallStream::default() }))
            }
            Err(refusal) => Err(Malformed::new(format!("endpoints[{index}]"), refusal.reason)),
        };
        let endpoints = addresses.into_iter().enumerate().map(endpoint).collect::<Result<Vec<_>, _>>()?;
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

    /// The index of the one to call now: of those with the least `cost`, the first that isn't avoided.
    pub(crate) fn pick<C: Ord>(&self, cost: impl Fn(usize) -> C) -> usize {
        let health = self.lock();
        let is_any_overloaded = health.iter().any(|health| health.is_avoided() && health.is_overloaded);
        let rank = |index: &usize| {
            let health = &health[*index];
            let is_second_choice = health.is_avoided() || (is_any_overloaded && health.has_never_replied());
            (cost(*index), is_second_choice.then_some((!health.is_overloaded, health.avoided_until)))
        };
        (0..self.len()).min_by_key(rank).expect("there is at least one")
    }

    /// Notes that a call is sent to this one. If it was avoided until now, other calls go elsewhere until it has
    /// answered.
    pub(crate) fn mark_tried(&self, index: usize) {
        let health = &mut self.lock()[index];
        if health.avoided_until.is_some() && !health.is_avoided() {
            health.avoided_for = (health.avoided_for * 2).min(AVOIDED_FOR_MAX);
            health.avoided_until = Some(Instant::now() + health.avoided_for);
        }
    }

    /// Notes that this one has answered a call.
    pub(crate) fn mark_healthy(&self, index: usize, kind: Kind) {
        let health = &mut self.lock()[index];
        health.avoided_until = None;
        health.answered_at[kind as usize] = Some(Instant::now());
    }

    /// Whether this one has answered a call of this kind since then.
    pub(crate) fn has_answered_since(&self, index: usize, kind: Kind, since: Instant) -> bool {
        self.lock()[index].answered_at[kind as usize] > Some(since)
    }

    /// `random`, from 0 to 1: clients that were refused together must not return together.
    pub(crate) fn mark_failed(&self, index: usize, random: f64) {
        self.avoid(index, random, false);
    }

    /// The same for a node that has refused a call for overload.
    pub(crate) fn mark_overloaded(&self, index: usize, random: f64) {
        self.avoid(index, random, true);
    }

    fn avoid(&self, index: usize, random: f64, is_overloaded: bool) {
        let health = &mut self.lock()[index];
        health.is_overloaded = is_overloaded;
        if health.avoided_until.is_none() {
            health.avoided_for = AVOIDED_FOR_MIN.mul_f64(0.5 + random);
        }
        health.avoided_until = Some(Instant::now() + health.avoided_for);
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
