//! A cluster of several nodes on this machine.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    path::Path,
    sync::Arc,
    thread,
};

use jangbu_proto::cluster::v1::{
    AddMemberRequest, InitializeRequest, MoveLeaderRequest, PromoteMemberRequest, RemoveMemberRequest, StatusReply,
};
use jangbu_transport::Transport;
use tempfile::TempDir;

use crate::{
    binaries::{jangbu, scratch_dir},
    certs::{Certs, Principal, transport},
    node::{Node, Sizes},
    node_client::NodeClient,
    process::{Ended, Process, Signal},
    wait::{until, until_ok},
};

/// How many lines of each node's log are printed when a test fails.
const LOG_TAIL_LINES: usize = 40;

/// The configuration of a cluster under test.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    pub nodes_count: u64,
    pub sizes: Sizes,
    /// Whether the cluster has TLS, and each client the least privilege. A test that needs plain text says why.
    pub tls: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self { nodes_count: 3, sizes: Sizes::Small, tls: true }
    }
}

/// A cluster and the directory that holds it. Dropping it kills the nodes and removes the directory.
pub struct Cluster {
    sizes: Sizes,
    pub certs: Option<Certs>,
    nodes: BTreeMap<u64, Node>,
    directory: TempDir,
}

impl Cluster {
    /// Starts three nodes, and returns when they serve.
    pub async fn start() -> Cluster {
        Cluster::start_with(Settings::default()).await
    }

    /// Starts a cluster, and returns when every node serves.
    pub async fn start_with(settings: Settings) -> Cluster {
        Cluster::not_started(settings).started().await
    }

    /// Starts another cluster of one node, whose certificates are those of this cluster: only its cluster id tells it
    /// apart.
    pub async fn start_foreign(&self) -> Cluster {
        let mut foreign = Cluster::not_started(Settings { nodes_count: 0, sizes: self.sizes, tls: false });
        foreign.certs = self.certs.clone();
        foreign.new_node(1);
        foreign.started().await
    }

    async fn started(mut self) -> Cluster {
        self.start_all();
        self.initialize().await;
        self.until_serving().await;
        self
    }

    /// Starts three nodes that replace a silent leader only after seconds: for tests in which the leader must stay the
    /// same, also on a machine that stalls.
    pub async fn start_with_slow_elections() -> Cluster {
        let mut cluster = Cluster::not_started(Settings::default());
        let long_timeouts = [("JANGBU__NETWORK", "continent".to_owned())];
        for node in cluster.nodes.values_mut() {
            node.start_in(&long_timeouts, None);
        }
        cluster.initialize().await;
        cluster.until_serving().await;
        cluster
    }

    /// Prepares the certificates and the nodes' configuration files, and starts no node.
    pub fn not_started(settings: Settings) -> Cluster {
        let directory =
            tempfile::Builder::new().prefix("cluster-").tempdir_in(scratch_dir()).expect("there is room for tests");
        let certs = settings.tls.then(|| Certs::with_principals(&directory.path().join("certs")));

        let mut cluster = Cluster { sizes: settings.sizes, certs, nodes: BTreeMap::new(), directory };
        for id in 1..=settings.nodes_count {
            cluster.new_node(id);
        }
        cluster
    }

    /// Bootstraps the cluster from all its nodes, which must have been started.
    pub async fn initialize(&self) {
        let peer_addresses: Vec<String> = self.nodes.values().map(|node| node.addresses.peer.clone()).collect();
        let client = &self.node(self.ids()[0]).client;
        until_ok("the nodes become a cluster", async || {
            let request = InitializeRequest { peer_addresses: peer_addresses.clone(), ..Default::default() };
            client.operator().initialize(request).await
        })
        .await;
    }

    /// Returns a transport to the client ports that authenticates as a writer of all ledgers.
    pub fn transport(&self) -> Arc<dyn Transport> {
        transport(self.certs.as_ref(), Principal::Writer)
    }

    /// Returns a new client of the node at `address`.
    pub fn client_at(&self, address: &str) -> NodeClient {
        NodeClient::of_principals(self.certs.as_ref(), address)
    }

    /// Returns the environment variables for `jangbu` with these arguments: the endpoints of `nodes`, and a certificate
    /// with the least privilege for the command, unless the arguments name credentials. A backup is unencrypted, unless
    /// the arguments name a key.
    pub fn environment(&self, nodes: &[u64], arguments: &[&str]) -> Vec<(&'static str, String)> {
        let mut environment = Vec::new();
        let has_credentials = arguments.iter().any(|argument| ["--ca", "--token-file"].contains(argument));
        if !has_credentials && let Some(certs) = &self.certs {
            environment.extend(certs.environment(Principal::of_command(arguments)));
        }

        if arguments.contains(&"backup") && arguments.contains(&"run") && !arguments.contains(&"--key-file") {
            environment.push(("JANGBU_BACKUP_UNENCRYPTED", "true".to_owned()));
        }

        let endpoints: Vec<&str> = nodes.iter().map(|id| self.node(*id).addresses.client.as_str()).collect();
        environment.push(("JANGBU_GRPC_ENDPOINTS", endpoints.join(",")));
        environment
    }

    /// Starts `jangbu` in the background, with the variables of [`Cluster::environment`].
    pub fn start_command(&self, nodes: &[u64], arguments: &[&str], log: &Path) -> Process {
        Process::start_in(&self.environment(nodes, arguments), None, &jangbu(), arguments, log)
    }

    // --- nodes

    pub fn ids(&self) -> Vec<u64> {
        self.nodes.keys().copied().collect()
    }

    pub fn node(&self, id: u64) -> &Node {
        &self.nodes[&id]
    }

    pub fn node_mut(&mut self, id: u64) -> &mut Node {
        self.nodes.get_mut(&id).unwrap_or_else(|| panic!("there is no node {id}"))
    }

    pub fn client(&self, id: u64) -> &NodeClient {
        &self.node(id).client
    }

    /// Adds a fresh node that doesn't run yet and is not a member.
    pub fn new_node(&mut self, id: u64) -> &mut Node {
        let node = Node::new(id, self.directory.path(), self.sizes, self.certs.as_ref());
        let replaced = self.nodes.insert(id, node);
        assert!(replaced.is_none(), "there is a node {id} already");
        self.node_mut(id)
    }

    /// Takes a node out of this cluster, so that the checker ignores it.
    pub fn detach(&mut self, id: u64) -> Node {
        self.nodes.remove(&id).unwrap_or_else(|| panic!("there is no node {id}"))
    }

    pub fn start_all(&mut self) {
        self.nodes.values_mut().for_each(Node::start);
    }

    /// Kills all nodes at the same moment, and returns when their processes have ended.
    pub fn kill_all(&mut self) {
        let started: Vec<&mut Node> = self.nodes.values_mut().filter(|node| node.has_process()).collect();
        // All nodes get the signal before the first is waited for. Otherwise the others would elect a leader meanwhile.
        for node in &started {
            node.signal(Signal::Kill);
        }
        for node in started {
            node.kill();
        }
    }

    /// Returns the lowest node id that is not among `these`.
    pub fn other_than(&self, these: &[u64]) -> u64 {
        self.ids().into_iter().find(|id| !these.contains(id)).expect("there is another node")
    }

    /// Returns the ids of the nodes whose processes haven't ended.
    fn running(&mut self) -> BTreeSet<u64> {
        let mut ids = BTreeSet::new();
        for node in self.nodes.values_mut() {
            if node.runs() {
                ids.insert(node.id);
            }
        }
        ids
    }

    // --- members

    /// Makes a fresh node a voter: adds it as a learner, lets it catch up, and promotes it.
    pub async fn add_member(&mut self, id: u64) {
        let peer_address = self.node(id).addresses.peer.clone();
        self.by_the_leader(format!("node {id} is listed"), async |client| {
            client.operator().add_member(AddMemberRequest { peer_addresses: vec![peer_address.clone()] }).await
        })
        .await;
        // The leader refuses this until the node has caught up.
        self.by_the_leader(format!("node {id} votes"), async |client| {
            client.operator().promote_member(PromoteMemberRequest { node_ids: vec![id] }).await
        })
        .await;
    }

    /// Removes a member from the cluster, for good.
    pub async fn remove_member(&mut self, id: u64) {
        self.by_the_leader(format!("node {id} is not a member"), async |client| {
            client.operator().remove_member(RemoveMemberRequest { node_id: id, force: false }).await
        })
        .await;
    }

    /// Transfers the leadership to this node.
    pub async fn move_leader(&mut self, id: u64) {
        until(format!("node {id} leads"), async || {
            let leader = self.leader().await;
            if leader != id {
                // The leader refuses this until the node has caught up.
                let _ = self.client(leader).operator().move_leader(MoveLeaderRequest { node_id: id }).await;
            }
            (self.leader().await == id).then_some(())
        })
        .await;
    }

    /// Sends a request to the current leader until it succeeds.
    pub async fn by_the_leader<T>(
        &mut self,
        what: impl Display,
        call: impl AsyncFn(&NodeClient) -> Result<T, tonic::Status>,
    ) {
        until_ok(what, async || {
            let leader = self.leader().await;
            call(self.client(leader)).await
        })
        .await;
    }

    // --- state

    /// Waits until all running members agree on a leader, and returns its id.
    pub async fn leader(&mut self) -> u64 {
        let mut members = Vec::new();
        for id in self.running() {
            if !self.status(id).await.cluster_id.is_empty() {
                members.push(id);
            }
        }
        self.leader_among(&members).await
    }

    /// Waits until these nodes agree on the term and on a leader among them, and returns its id. Other nodes, which may
    /// be paused or outdated, aren't asked.
    pub async fn leader_among(&self, ids: &[u64]) -> u64 {
        until(format!("nodes {ids:?} agree on a leader among them"), async || {
            let mut views = BTreeSet::new();
            for id in ids {
                let status = self.client(*id).status().await.ok()?;
                views.insert((status.term, status.leader_id));
            }
            let all_agree = views.len() == 1;
            let (_term, leader) = views.pop_first()?;
            (all_agree && ids.contains(&leader)).then_some(leader)
        })
        .await
    }

    /// Waits until every running node is ready, and has applied all that any of them knew as committed at the
    /// beginning.
    pub async fn until_serving(&mut self) {
        let running = self.running();
        let mut committed_index = 0;
        for id in &running {
            committed_index = self.status(*id).await.committed_index.max(committed_index);
        }
        for id in &running {
            until(format!("node {id} is ready and has applied entry {committed_index}"), async || {
                let status = self.client(*id).status().await.ok()?;
                (status.ready && status.applied_index >= committed_index).then_some(())
            })
            .await;
        }
    }

    /// Waits until the log that a stopped node lacks is purged, so that only a snapshot can help it. Needs a running
    /// workload.
    pub async fn purges_what_is_needed_by(&mut self, stopped_id: u64) {
        let leader = self.leader().await;
        let needed = self.status(leader).await.last_log_index + 1;
        until(format!("the log that node {stopped_id} needs is purged"), async || {
            let status = self.client(leader).status().await.ok()?;
            (status.purged_index > needed).then_some(())
        })
        .await;
    }

    /// Waits until a node responds, and returns its status.
    pub async fn status(&self, id: u64) -> StatusReply {
        until(format!("node {id} tells its status"), async || self.client(id).status().await.ok()).await
    }

    /// Waits until a node has ended by itself.
    pub async fn node_ended(&mut self, id: u64, because: &str) -> Ended {
        self.node_mut(id).ended(because).await
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if !thread::panicking() {
            return;
        }
        for node in self.nodes.values() {
            eprintln!("--- the end of the log of node {} ({})", node.id, node.addresses.client);
            eprint!("{}", node.log_tail(LOG_TAIL_LINES));
        }
    }
}
