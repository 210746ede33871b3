//! Places actors on hosts, and gives each link the latency of its distance.
//!
//! turmoil spends time on every host and every link in every step, so actors share hosts: there is one for each
//! [`Site`] that has an actor. Each node has a host of its own.
//!
//! Not here: the distances (`plan/places.rs`), faults of links (`network.rs`).

use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use tokio::sync::mpsc;

use super::Cluster;
use crate::{
    links::Link,
    plan::{DataCenter, Latency},
};

/// Where an actor runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Site {
    /// The actor is in this data centre, and is cut off with it.
    In(DataCenter),
    /// The actor is near to all nodes, and is always outside of a lost data centre.
    Outside,
    /// The actor is near to all nodes, and its links suffer no faults.
    Observers,
}

impl Site {
    pub(super) fn host(self) -> String {
        match self {
            Site::In(data_center) => data_center.to_string(),
            Site::Outside => "outside".into(),
            Site::Observers => "observers".into(),
        }
    }
}

/// The host of all actors of one site.
pub(super) struct SharedHost {
    /// The names of the actors, in the order in which they were added.
    pub(super) actors: Vec<String>,
    spawner: mpsc::UnboundedSender<LocalBoxFuture<'static, ()>>,
}

impl Cluster<'_> {
    /// Starts an actor in the next step.
    pub(super) fn spawn_at(&mut self, site: Site, name: String, actor: impl Future<Output = ()> + 'static) {
        if !self.shared_hosts.contains_key(&site) {
            self.add_shared_host(site);
        }
        let host = self.shared_hosts.get_mut(&site).expect("the site has a host");
        host.actors.push(name);
        let sent = host.spawner.send(Box::pin(actor));
        assert!(sent.is_ok(), "a shared host runs as long as the cluster");
    }

    /// Adds the host of a site. The host spawns each actor that it receives as a task.
    fn add_shared_host(&mut self, site: Site) {
        let (spawner, mut spawned) = mpsc::unbounded_channel::<LocalBoxFuture<'static, ()>>();
        let host = site.host();
        self.sim.client(host.as_str(), async move {
            while let Some(actor) = spawned.recv().await {
                // The task needn't be joined: under turmoil, a panic of any task fails the step.
                tokio::task::spawn_local(actor);
            }
            Ok(())
        });
        self.shared_hosts.insert(site, SharedHost { actors: Vec::new(), spawner });

        for node in &self.nodes {
            self.set_added_delay(&Link::new(&node.name, &host), Duration::ZERO);
        }
        if site != Site::Observers {
            self.callers.push(host);
        }
    }

    /// Gives a link the latency of its distance, plus a random delay of up to `added_max`.
    pub(super) fn set_added_delay(&self, link: &Link, added_max: Duration) {
        let from = link.from.as_str();
        let to = link.to.as_str();
        let latency = match (self.data_center_of_host(from), self.data_center_of_host(to)) {
            (Some(here), Some(there)) if self.has_distances => self.plan.network.latency(here, there),
            _ => Latency::NEAR,
        };
        // The first call sets the minimum and the maximum. turmoil has no call for the minimum alone.
        self.sim.set_link_latency(from, to, latency.min);
        self.sim.set_link_max_message_latency(from, to, latency.max + added_max);
    }

    /// Gives each link of a node the latency of its distance, plus a random delay of up to `added_max`.
    pub(super) fn set_added_delay_of(&self, node_index: usize, added_max: Duration) {
        for link in self.all_links_of(node_index) {
            self.set_added_delay(&link, added_max);
        }
    }

    /// Makes all links near once the cluster has recovered. The final checks make their calls one after the other, and
    /// would otherwise take most of a run's time.
    pub(super) fn drop_distances_after_recovery(&mut self) {
        let has_recovered = self.recorder.data().has_recovered;
        if has_recovered && self.has_distances {
            self.has_distances = false;
            self.reset_delays_and_losses();
        }
    }

    /// Returns the hosts of the callers in these data centres.
    pub(super) fn caller_hosts_in(&self, data_centers: &[DataCenter]) -> Vec<String> {
        let sites = data_centers.iter().copied().map(Site::In);
        sites.filter(|site| self.shared_hosts.contains_key(site)).map(Site::host).collect()
    }

    /// Returns the data centre of a node's or a shared host, or `None` for a host that is near to all nodes.
    fn data_center_of_host(&self, host: &str) -> Option<DataCenter> {
        match self.nodes.iter().position(|node| node.name == host) {
            Some(node_index) => Some(DataCenter::of_node(node_index)),
            None => DataCenter::ALL.into_iter().find(|data_center| Site::In(*data_center).host() == host),
        }
    }
}
