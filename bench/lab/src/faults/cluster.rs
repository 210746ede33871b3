//! The faults, and a cluster that can have them.

use std::{
    fs::File,
    time::{Duration, Instant},
};

use jangbu_tests::{Addresses, Cluster, Settings, Signal, Sizes, until};

use super::disk::{self, FrozenDisk, StoppedThread};
use crate::network::{CLIENTS, Network, Packets, Path, address, around, between, run};

/// A fault, and how soon clients are served in spite of it.
#[derive(Clone, Copy)]
pub(crate) struct Fault {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    pub(crate) recovery: Recovery,
}

impl Fault {
    /// Returns whether the fault kills a node because that node is the leader.
    pub(crate) fn kills_leader(&self) -> bool {
        matches!(self.kind, Kind::LeaderKilled | Kind::FollowerTakesNoConnections | Kind::FollowerCertificateExpired)
    }
}

/// What a cluster has to do before it serves again.
#[derive(Clone, Copy)]
pub(crate) enum Recovery {
    /// Nothing that takes longer than an election: the fault is noticed at once, or needs no other leader.
    AtOnce,
    /// To wait until the lease of a silent leader has expired.
    AfterLease,
    /// To notice that a leader is heard and gets nothing done.
    AfterStall,
    /// To start a process, which reads its files.
    AfterStart,
}

impl Recovery {
    /// The bound of the median wait, in milliseconds.
    pub(crate) fn bound_ms(self, distance: &str) -> f64 {
        let [loopback, metro] = match self {
            Recovery::AtOnce => [250.0, 250.0],
            Recovery::AfterLease => [1_000.0, 1_800.0],
            // A few election timeouts more.
            Recovery::AfterStall => [3_000.0, 6_000.0],
            Recovery::AfterStart => [2_000.0, 2_000.0],
        };
        if distance == "loopback" { loopback } else { metro }
    }
}

#[derive(Clone, Copy)]
pub(crate) enum Kind {
    LeaderKilled,
    LeaderStopped,
    LeaderIsolated,
    LeaderCutFromPeers,
    LeaderNotHeard,
    LeaderDeaf,
    LeaderFarAway,
    LeaderDiskFrozen,
    LeaderLogThreadStopped,
    LeaderLosesLargePackets,
    LeaderCutFromFollower,
    FollowerKilled,
    FollowerStopped,
    FollowerIsolated,
    FollowerTakesNoConnections,
    FollowerCertificateExpired,
    AllKilled,
}

const fn fault(name: &'static str, kind: Kind, recovery: Recovery) -> Fault {
    Fault { name, kind, recovery }
}

/// In the order of the table.
pub(crate) const FAULTS: [Fault; 17] = [
    fault("leader killed", Kind::LeaderKilled, Recovery::AtOnce),
    fault("leader stopped (SIGSTOP)", Kind::LeaderStopped, Recovery::AfterLease),
    fault("leader isolated, from clients too", Kind::LeaderIsolated, Recovery::AfterLease),
    fault("leader cut from peers, not from clients", Kind::LeaderCutFromPeers, Recovery::AfterLease),
    fault("leader hears, isn't heard", Kind::LeaderNotHeard, Recovery::AfterLease),
    fault("leader is heard, doesn't hear", Kind::LeaderDeaf, Recovery::AfterLease),
    fault("leader 50 ms away", Kind::LeaderFarAway, Recovery::AtOnce),
    fault("leader's disk frozen", Kind::LeaderDiskFrozen, Recovery::AtOnce),
    fault("leader's log thread hangs", Kind::LeaderLogThreadStopped, Recovery::AtOnce),
    fault("leader's large packets to peers lost", Kind::LeaderLosesLargePackets, Recovery::AfterStall),
    fault("leader and a follower cut from each other", Kind::LeaderCutFromFollower, Recovery::AfterLease),
    fault("follower killed", Kind::FollowerKilled, Recovery::AtOnce),
    fault("follower stopped (SIGSTOP)", Kind::FollowerStopped, Recovery::AtOnce),
    fault("follower isolated, from clients too", Kind::FollowerIsolated, Recovery::AtOnce),
    fault("no new connections to a follower; leader restarted", Kind::FollowerTakesNoConnections, Recovery::AfterStall),
    fault("follower's certificate expired; leader restarted", Kind::FollowerCertificateExpired, Recovery::AfterStall),
    fault("all killed, started at once", Kind::AllKilled, Recovery::AfterStart),
];

/// How long a certificate is valid that is to expire: enough for a node to start with it and to connect to its peers.
const CERTIFICATE_VALID: Duration = Duration::from_secs(8);

/// A cluster in which each node has a network and a disk that can fail.
pub(crate) struct FaultyCluster<'a> {
    /// Dropped before the nodes, which can't end before.
    frozen: Option<FrozenDisk>,
    pub(super) stopped: Option<StoppedThread>,
    pub(crate) nodes: Cluster,
    network: &'a Network,
    distance: &'static str,
    killed: Option<u64>,
    expired: Option<u64>,
    /// They last as long as the files are open, or mounted.
    _disks: Vec<File>,
}

impl<'a> FaultyCluster<'a> {
    /// Returns when the nodes serve.
    pub(crate) async fn start(network: &'a Network, distance: &'static str, disks: Vec<File>) -> FaultyCluster<'a> {
        FaultyCluster::start_with(network, distance, disks, |_| String::new()).await
    }

    /// Starts a node for each disk. `settings` returns additional TOML for the configuration of the node with this id.
    pub(super) async fn start_with(
        network: &'a Network,
        distance: &'static str,
        disks: Vec<File>,
        settings: impl Fn(u64) -> String,
    ) -> FaultyCluster<'a> {
        let nodes_count = disks.len() as u64;
        let mut nodes = Cluster::not_started(Settings { nodes_count, sizes: Sizes::Shipped, tls: true });
        for (id, disk) in nodes.ids().into_iter().zip(&disks) {
            renew_certificate(&nodes, id);
            let [client, peer, metrics, api] = [7400, 7401, 7402, 7403].map(|port| format!("{}:{port}", address(id)));
            let node_client = nodes.client_at(&client);
            let node = nodes.node_mut(id);
            disk::mount(disk, &node.data);
            node.client = node_client;
            node.addresses = Addresses { client, peer, metrics, api };
            node.configure(Sizes::Shipped);
            node.adjust(&settings(id));
        }
        let (frozen, stopped, killed, expired) = Default::default();
        let mut cluster = FaultyCluster { frozen, stopped, nodes, network, distance, killed, expired, _disks: disks };
        cluster.nodes.ids().into_iter().for_each(|id| cluster.start_node(id));
        cluster.nodes.initialize().await;
        cluster.nodes.until_serving().await;
        cluster
    }

    /// Kills the nodes and frees their disks, which would otherwise stay mounted until this program exits.
    pub(super) fn remove(mut self) {
        self.nodes.kill_all();
        for id in self.nodes.ids() {
            run("umount", &[&self.nodes.node(id).data.display().to_string()], "");
        }
    }

    pub(super) fn start_node(&mut self, id: u64) {
        self.start_node_in(id, &[]);
    }

    /// Starts a node with additional environment variables.
    pub(super) fn start_node_in(&mut self, id: u64, environment: &[(&str, String)]) {
        let mut environment = environment.to_vec();
        environment.push(("JANGBU__NETWORK", self.distance.to_owned()));
        self.network.at_node(id, || self.nodes.node_mut(id).start_in(&environment, None));
    }

    pub(super) fn restart(&mut self, ids: &[u64]) {
        ids.iter().for_each(|id| self.nodes.node_mut(*id).kill());
        ids.iter().for_each(|id| self.start_node(*id));
    }

    /// Returns when the fault is there, with the nodes whose clients must be served nevertheless.
    pub(crate) async fn begin(&mut self, fault: &Fault) -> Vec<u64> {
        let ids = self.nodes.ids();
        let leader = self.nodes.leader().await;
        let follower = self.nodes.other_than(&[leader]);
        let peers: Vec<u64> = ids.iter().copied().filter(|id| *id != leader).collect();
        let everyone = |ill: u64| ids.iter().copied().filter(|id| *id != ill).chain([CLIENTS]).collect::<Vec<u64>>();
        let network = self.network;
        // Returns the node that may refuse its clients.
        let lose = |ill: u64, packets: Packets, paths: &[Path]| {
            network.lose(packets, paths);
            ill
        };
        let ill = match fault.kind {
            Kind::LeaderKilled => self.kill(leader),
            Kind::LeaderStopped => self.stop(leader),
            Kind::LeaderIsolated => lose(leader, Packets::All, &around(leader, ids.len())),
            Kind::LeaderCutFromPeers => lose(leader, Packets::All, &between(leader, &peers)),
            Kind::LeaderNotHeard => lose(leader, Packets::All, &[Path { from: vec![leader], to: everyone(leader) }]),
            Kind::LeaderDeaf => lose(leader, Packets::All, &[Path { from: everyone(leader), to: vec![leader] }]),
            Kind::LeaderFarAway => {
                network.move_away(leader);
                leader
            }
            Kind::LeaderDiskFrozen => {
                self.frozen = Some(FrozenDisk::freeze(&self.nodes.node(leader).data));
                leader
            }
            Kind::LeaderLogThreadStopped => {
                self.stopped = Some(StoppedThread::named(self.nodes.node(leader).pid(), "-log"));
                leader
            }
            Kind::LeaderLosesLargePackets => lose(leader, Packets::Large, &[Path { from: vec![leader], to: peers }]),
            // A node that can't reach the leader may refuse; a client that knows the others must be served.
            Kind::LeaderCutFromFollower => lose(follower, Packets::All, &between(leader, &[follower])),
            Kind::FollowerKilled => self.kill(follower),
            Kind::FollowerStopped => self.stop(follower),
            Kind::FollowerIsolated => lose(follower, Packets::All, &around(follower, ids.len())),
            Kind::FollowerTakesNoConnections => {
                let others: Vec<u64> = ids.iter().copied().filter(|id| *id != follower).collect();
                network.lose(Packets::Opening, &between(follower, &others));
                self.restart(&[leader]);
                follower
            }
            Kind::FollowerCertificateExpired => {
                self.let_certificate_expire(follower).await;
                self.restart(&[leader]);
                follower
            }
            Kind::AllKilled => {
                self.restart(&ids);
                return ids;
            }
        };
        ids.into_iter().filter(|id| *id != ill).collect()
    }

    pub(super) fn kill(&mut self, id: u64) -> u64 {
        // Without waiting for its end, which would be part of what clients feel.
        self.nodes.node(id).signal(Signal::Kill);
        self.killed = Some(id);
        id
    }

    fn stop(&self, id: u64) -> u64 {
        self.nodes.node(id).signal(Signal::Pause);
        id
    }

    /// The connections that the node has by then go on.
    async fn let_certificate_expire(&mut self, id: u64) {
        self.expired = Some(id);
        self.nodes.certs.as_ref().expect("the cluster has certificates").expiring_node(id, CERTIFICATE_VALID);
        let signed_at = Instant::now();
        self.restart(&[id]);
        self.nodes.until_serving().await;
        assert!(signed_at.elapsed() < CERTIFICATE_VALID, "node {id} started too late to connect with its certificate");
        // Certificates count in whole seconds.
        let expired = CERTIFICATE_VALID + Duration::from_secs(1);
        until("the certificate has expired", async || (signed_at.elapsed() > expired).then_some(())).await;
    }

    /// Ends every fault.
    pub(crate) fn repair(&mut self) {
        self.network.repair();
        self.frozen = None;
        self.stopped = None;
        if let Some(id) = self.killed.take() {
            self.restart(&[id]);
        }
        if let Some(id) = self.expired.take() {
            renew_certificate(&self.nodes, id);
        }
        for id in self.nodes.ids() {
            assert!(self.nodes.node_mut(id).runs(), "node {id} has ended by itself");
            self.nodes.node(id).signal(Signal::Resume);
        }
    }
}

fn renew_certificate(nodes: &Cluster, id: u64) {
    let certs = nodes.certs.as_ref().expect("the cluster has certificates");
    certs.make(&["node", &id.to_string(), "--host", &address(id), "--renew"]);
}
