//! `jangbu dev`: a whole cluster on this machine, in one directory.
//!
//! Each node is a real process with its own data directory and synced writes; data centres are only names. Several
//! clusters can run side by side, each in its own directory.
//!
//! Not here: the directory's layout, and finding processes again (`local_cluster.rs`, `process.rs` in `ops/cluster`).

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use clap::{Args, Subcommand};
use jangbu_cluster::{
    local_cluster::{self, ClusterSpec, LocalCluster, Node},
    process::{self, Lifetime, ProcessHandle},
};
use jangbu_program::{
    credentials::Credentials,
    failure::{Failure, IoContext as _, Kind},
    interruption,
    operator::Operator,
    output::{self, Output},
    small_file, text,
};
use jangbu_proto::cluster::v1::StatusReply;
use serde::{Deserialize, Serialize};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start the cluster in a directory, creating the cluster if it doesn't exist.
    #[command(after_help = "Examples:
  # three nodes in ./jangbu-dev
  jangbu dev start
  # five nodes in another directory
  jangbu dev start --dir /tmp/a --nodes 5
  # print the endpoints for use in scripts
  jangbu dev start -o json
  # gRPC on port 7400, and the HTTP API on 7403
  jangbu dev start --nodes 1 --port 7400

Ports are assigned when the cluster is created; `jangbu dev env` prints the addresses.
For a listener on all interfaces (--set listen.api=0.0.0.0:7403), the loopback address is printed.
A new cluster needs a directory that is empty or doesn't exist.
A cluster keeps the options that it was created with, and refuses to start with different options.")]
    Start(StartArgs),
    /// Stop all nodes gracefully.
    #[command(after_help = "Examples:
  jangbu dev stop
  # also delete the directory and all its data
  jangbu dev stop --remove")]
    Stop(StopArgs),
    /// Show which nodes are running, and their state.
    Status(DirArg),
    /// Print shell variables containing the cluster's addresses, id and credentials.
    #[command(after_help = "Examples:
  # use `jangbu` from any directory, or run the client library examples
  eval \"$(jangbu dev env)\"
  jangbu ledger apply clients/rust/examples/eur.toml
  python3 clients/python/examples/pay.py

JANGBU_GRPC_ENDPOINTS and JANGBU_HTTP_ENDPOINTS contain the comma-separated addresses of the two APIs.
JANGBU_CLUSTER_ID is read from a node, so the cluster must be running.
The certificate has all roles.")]
    Env(DirArg),
    /// Kill a node with SIGKILL to simulate a crash.
    #[command(after_help = "Examples:
  jangbu dev kill 2
  jangbu dev kill busan
  jangbu dev kill leader")]
    Kill(NodeArgs),
    /// Restart a node, or start all stopped nodes.
    #[command(after_help = "Examples:
  jangbu dev restart 2
  # start all stopped nodes
  jangbu dev restart")]
    Restart(RestartArgs),
}

#[derive(Debug, Args)]
pub struct DirArg {
    /// The cluster directory.
    #[arg(long, value_name = "DIR", default_value = local_cluster::DEFAULT)]
    pub dir: PathBuf,
}

#[derive(Debug, Args)]
pub struct StartArgs {
    #[command(flatten)]
    pub dir: DirArg,
    /// Number of nodes. The cluster tolerates the failure of fewer than half of them. Default: 3.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=9))]
    pub nodes: Option<u8>,
    /// Data centre names, assigned to the nodes round-robin. Default: seoul,daejeon,busan.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub data_centers: Option<Vec<String>>,
    /// The first port. Each node uses four consecutive ports: gRPC, peer, metrics and HTTP API. Default: any free
    /// ports.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    pub port: Option<u16>,
    /// Path to the node binary. Default: `jangbud` in the same directory as this binary.
    #[arg(long, value_name = "PATH", env = "JANGBU_JANGBUD")]
    pub jangbud: Option<PathBuf>,
    /// Preset for the timeouts between nodes: loopback, metro or continent. Default: loopback.
    #[arg(long, value_name = "NAME")]
    pub network: Option<String>,
    /// An additional setting for every node, such as limits.reads_max=100. May be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    pub set: Vec<(String, String)>,
    /// A file with `[[oidc]]` sections for every node. A relative `keys_file` is resolved against the current
    /// directory.
    #[arg(long, value_name = "FILE", value_parser = oidc_setting, conflicts_with = "plaintext")]
    pub oidc: Option<(String, String)>,
    /// Use plaintext connections without authentication. Default: TLS, with certificates in the cluster directory.
    #[arg(long)]
    pub plaintext: bool,
    /// Don't initialize the cluster; use `jangbu cluster init` or `jangbu member add` later.
    #[arg(long)]
    pub no_init: bool,
}

#[derive(Debug, Args)]
pub struct StopArgs {
    #[command(flatten)]
    pub dir: DirArg,
    /// Also delete the directory and all its data.
    #[arg(long)]
    pub remove: bool,
}

#[derive(Debug, Args)]
pub struct NodeArgs {
    /// A node id, a data centre, or `leader`.
    pub node: String,
    #[command(flatten)]
    pub dir: DirArg,
}

#[derive(Debug, Args)]
pub struct RestartArgs {
    /// A node id or a data centre. Default: all stopped nodes.
    pub node: Option<String>,
    #[command(flatten)]
    pub dir: DirArg,
}

impl StartArgs {
    /// Returns the options for three nodes in `path`, with default settings.
    pub fn three_in(path: &Path) -> StartArgs {
        StartArgs {
            dir: DirArg { dir: path.to_path_buf() },
            nodes: Some(3),
            data_centers: None,
            port: None,
            jangbud: None,
            network: None,
            set: Vec::new(),
            oidc: None,
            plaintext: false,
            no_init: false,
        }
    }

    /// Refuses options that an existing cluster doesn't have. Equal ones are accepted, so that a command can be
    /// repeated.
    fn check_against(&self, cluster: &LocalCluster) -> Result<(), Failure> {
        let binary = self.jangbud.as_deref().map(|path| jangbud(Some(path))).transpose()?;
        let are_assigned = |names: &[String]| {
            cluster.nodes.iter().zip(names.iter().cycle()).all(|(node, name)| node.data_center == *name)
        };
        let has_network = |name: &str| cluster.has_settings(&[("network".to_string(), name.to_string())]);
        let agreements = [
            ("--nodes", self.nodes.is_none_or(|count| usize::from(count) == cluster.nodes.len())),
            ("--data-centers", self.data_centers.as_deref().is_none_or(are_assigned)),
            ("--port", self.port.is_none() || self.port == cluster.first_port),
            ("--jangbud", binary.is_none_or(|binary| binary == cluster.jangbud)),
            ("--network", self.network.as_deref().is_none_or(has_network)),
            ("--set", self.set.is_empty() || cluster.has_settings(&self.set)),
            ("--oidc", cluster.has_settings(self.oidc.as_slice())),
            ("--plaintext", !self.plaintext || cluster.credentials().are_none()),
        ];
        let Some((option, _)) = agreements.iter().find(|(_, agrees)| !agrees) else { return Ok(()) };
        let dir = output::shell_word(self.dir.dir.display());
        Err(Failure::usage(format!("{option} doesn't match the existing cluster in {dir}; nothing was changed"))
            .advise(format!(
                "omit the option, or first delete the cluster and its data: jangbu dev stop --remove --dir {dir}; to \
                 change a setting, stop the cluster and edit {dir}/node-*/config.toml"
            )))
    }
}

fn key_value(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or_else(|| format!("`{text}`: expected KEY=VALUE"))?;
    Ok((key.to_string(), value.to_string()))
}

/// Reads a file of `[[oidc]]` sections, and returns them as a key and a value like those of `--set`.
fn oidc_setting(path: &str) -> Result<(String, String), Failure> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Sections {
        oidc: Vec<toml::Table>,
    }
    let text = small_file::read(Path::new(path))?;
    let mut sections: Sections = toml::from_str(&text).map_err(|error| Failure::usage(error.to_string()))?;
    for section in &mut sections.oidc {
        // Each node runs in a directory of its own.
        if let Some(toml::Value::String(keys_file)) = section.get_mut("keys_file") {
            *keys_file = std::path::absolute(keys_file.as_str())?.display().to_string();
        }
    }
    Ok(("oidc".to_string(), toml::Value::from(sections.oidc).to_string()))
}

impl Command {
    pub async fn run(self, output: Output, timeout: Duration) -> Result<(), Failure> {
        match self {
            Command::Start(args) => run_start(&args, output, timeout).await,
            Command::Stop(args) => run_stop(&args, output, timeout).await,
            Command::Status(args) => run_status(&args, output, timeout).await,
            Command::Env(args) => run_env(&args, output, timeout).await,
            Command::Kill(args) => run_kill(&args, output, timeout).await,
            Command::Restart(args) => run_restart(&args, output, timeout).await,
        }
    }
}

async fn run_start(args: &StartArgs, output: Output, timeout: Duration) -> Result<(), Failure> {
    let dir = output::shell_word(args.dir.dir.display());
    interruption::advise(format!(
        "to continue, run jangbu dev start --dir {dir}; to stop the running nodes, run jangbu dev stop --dir {dir}"
    ));
    let started = start(args, timeout).await?;
    output::show(output, &started, started_text)
}

async fn run_stop(args: &StopArgs, output: Output, timeout: Duration) -> Result<(), Failure> {
    let cluster = LocalCluster::existing(&args.dir.dir)?;
    stop(&cluster, timeout).await?;
    if args.remove {
        cluster.remove()?;
    }

    let stopped = Stopped { stopped: true, removed: args.remove };
    let state = if args.remove { "stopped and removed" } else { "stopped" };
    output::show(output, &stopped, |_| format!("{} is {state}", cluster.path.display()))
}

async fn run_status(args: &DirArg, output: Output, timeout: Duration) -> Result<(), Failure> {
    let cluster = LocalCluster::existing(&args.dir)?;
    let status = status(&cluster, timeout).await;
    output::show(output, &status, status_text)?;
    status.verdict()
}

async fn run_env(args: &DirArg, output: Output, timeout: Duration) -> Result<(), Failure> {
    let cluster = LocalCluster::existing(&args.dir)?;
    let mut variables = variables(&cluster);
    if let Ok(id) = cluster_id(&cluster, timeout).await {
        variables.insert("JANGBU_CLUSTER_ID", id);
    } else {
        output::note("JANGBU_CLUSTER_ID is omitted, because no running node belongs to a cluster");
    }
    output::show(output, &variables, |variables| {
        let lines = variables.iter().map(|(name, value)| format!("export {name}={}", output::shell_word(value)));
        lines.collect::<Vec<_>>().join("\n")
    })
}

async fn run_kill(args: &NodeArgs, output: Output, timeout: Duration) -> Result<(), Failure> {
    let cluster = LocalCluster::existing(&args.dir.dir)?;
    let node = match args.node.as_str() {
        "leader" => leader(&cluster, timeout).await?,
        name => cluster.node(name)?,
    };
    kill(&cluster, node, timeout).await?;

    let node_id = node.id;
    output::show(output, &Killed { node_id }, |_| {
        format!("node {node_id} ({}) was killed; start it again with `jangbu dev restart {node_id}`", node.data_center)
    })
}

/// Stops and starts the named node. If no node is named, starts all nodes that don't run.
async fn run_restart(args: &RestartArgs, output: Output, timeout: Duration) -> Result<(), Failure> {
    let mut cluster = LocalCluster::existing(&args.dir.dir)?;
    if let Some(name) = &args.node {
        let node = cluster.node(name)?;
        let node_id = node.id;
        stop_nodes(&cluster, std::slice::from_ref(node), timeout).await?;
        update_addresses(&mut cluster, &[node_id]).await?;
        restart(&cluster, cluster.node(name)?, timeout).await?;
    } else {
        spawn_all(&mut cluster).await?;
        for node in &cluster.nodes {
            wait_ready(&cluster, node, timeout).await?;
        }
    }

    let status = status(&cluster, timeout).await;
    output::show(output, &status, status_text)
}

#[derive(Debug, Serialize)]
pub struct Started {
    pub directory: PathBuf,
    pub endpoints: Vec<String>,
    pub nodes: Vec<Node>,
    pub ready_after_ms: u64,
    /// A command that reads over HTTP.
    #[serde(skip)]
    curl: String,
}

#[derive(Serialize)]
struct Stopped {
    stopped: bool,
    removed: bool,
}

#[derive(Serialize)]
struct Killed {
    node_id: u64,
}

fn started_text(started: &Started) -> String {
    let rows = started.nodes.iter().map(|node| {
        let api = node.api.clone().unwrap_or_else(|| "-".into());
        let metrics = format!("http://{}/metrics", node.metrics);
        [node.id.to_string(), node.data_center.clone(), node.client.clone(), api, metrics]
    });
    format!(
        "{}\n\nready after {} ms; `jangbu` finds the cluster automatically in this directory; to use it from elsewhere \
         or with the client library examples, run:\n  eval \"$(jangbu dev env --dir {})\"",
        output::table(&["node", "data centre", "endpoint (gRPC)", "HTTP API", "metrics"], rows),
        started.ready_after_ms,
        output::shell_word(started.directory.display()),
    ) + &started.curl
}

/// Returns shell commands that set the credentials outside of the directory.
pub fn exports(cluster: &LocalCluster) -> String {
    let Credentials { ca, cert, key, .. } = cluster.credentials();
    let named = [("JANGBU_CA", ca), ("JANGBU_CERT", cert), ("JANGBU_KEY", key)];
    let line = |(name, file): (&str, Option<PathBuf>)| {
        Some(format!("\n  export {name}={}", output::shell_word(file?.display())))
    };
    named.into_iter().filter_map(line).collect()
}

/// Returns the environment variables that `jangbu` and the examples of the libraries read.
fn variables(cluster: &LocalCluster) -> BTreeMap<&'static str, String> {
    let Credentials { ca, cert, key, .. } = cluster.credentials();
    let scheme = if ca.is_some() { "" } else { "http://" };
    let http_endpoints: Vec<String> =
        cluster.nodes.iter().filter_map(|node| node.api.as_ref()).map(|api| format!("{scheme}{api}")).collect();

    let mut variables = BTreeMap::new();
    variables.insert("JANGBU_GRPC_ENDPOINTS", cluster.client_addresses().join(","));
    variables.insert("JANGBU_HTTP_ENDPOINTS", http_endpoints.join(","));
    for (name, file) in [("JANGBU_CA", ca), ("JANGBU_CERT", cert), ("JANGBU_KEY", key)] {
        if let Some(file) = file {
            variables.insert(name, file.display().to_string());
        }
    }
    variables
}

/// Asks the running nodes for the cluster's id. The directory doesn't record the id, because a recovery changes it.
pub async fn cluster_id(cluster: &LocalCluster, timeout: Duration) -> Result<String, Failure> {
    for node in &cluster.nodes {
        if cluster.process(node).is_some()
            && let Ok(status) = ask(cluster, node, timeout).await
            && !status.cluster_id.is_empty()
        {
            return Ok(text::hex(&status.cluster_id));
        }
    }
    Err(Failure::new(Kind::Unavailable, "no running node belongs to a cluster"))
}

/// Returns a command that shows how to reach the HTTP API. It only reads, because tutorials and imports need an empty
/// cluster.
fn curl(cluster: &LocalCluster) -> String {
    let Some(api) = cluster.nodes.iter().find_map(|node| node.api.as_ref()) else { return String::new() };
    let Credentials { ca, cert, key, .. } = cluster.credentials();
    let scheme = if ca.is_some() { "https" } else { "http" };
    let named = [("--cacert", ca), ("--cert", cert), ("--key", key)];
    let option =
        |(name, file): (&str, Option<PathBuf>)| Some(format!(" {name} {}", output::shell_word(file?.display())));
    let options: String = named.into_iter().filter_map(option).collect();
    format!(
        "\n\nto list the accounts over HTTP (docs/reference/http.md):\n  curl{options} {scheme}://{api}/v1/accounts"
    )
}

/// Starts all nodes that don't run, initializes the cluster if it is new, and waits until every node is ready.
pub async fn start(args: &StartArgs, timeout: Duration) -> Result<Started, Failure> {
    let began = Instant::now();
    let mut cluster = match LocalCluster::open(&args.dir.dir)? {
        Some(cluster) => {
            args.check_against(&cluster)?;
            cluster
        }
        None => {
            LocalCluster::check_empty(&args.dir.dir)?;
            let data_centers = ["seoul", "daejeon", "busan"].map(String::from);
            let spec = ClusterSpec {
                nodes_count: usize::from(args.nodes.unwrap_or(3)),
                data_centers: args.data_centers.as_deref().unwrap_or(&data_centers[..]),
                jangbud: jangbud(args.jangbud.as_deref())?,
                hosts: &["127.0.0.1".to_string()],
                first_port: args.port,
                network: args.network.as_deref().unwrap_or("loopback"),
                settings: &[args.set.as_slice(), args.oidc.as_slice()].concat(),
                plaintext: args.plaintext,
            };
            LocalCluster::create(&args.dir.dir, &spec)?
        }
    };
    spawn_all(&mut cluster).await?;
    if !args.no_init {
        initialize(&cluster, &cluster.nodes, timeout).await?;
        for node in &cluster.nodes {
            wait_ready(&cluster, node, timeout).await?;
        }
    }
    Ok(Started {
        endpoints: cluster.client_addresses(),
        nodes: cluster.nodes.clone(),
        curl: curl(&cluster),
        ready_after_ms: began.elapsed().as_millis() as u64,
        directory: cluster.path,
    })
}

/// Returns the path of the node binary: the named path, or else `jangbud` beside this binary.
pub fn jangbud(named: Option<&Path>) -> Result<PathBuf, Failure> {
    let path = match named {
        Some(path) => path.to_path_buf(),
        None => std::env::current_exe()?.with_file_name("jangbud"),
    };
    std::fs::canonicalize(&path).map_err(|error| {
        Failure::usage(format!("{}: {error}", path.display()))
            .advise("build it with `cargo build --release -p jangbu-node`, or specify its path with --jangbud")
    })
}

/// Starts all nodes that don't run. If one of their ports is in use, it starts no node.
async fn spawn_all(cluster: &mut LocalCluster) -> Result<(), Failure> {
    let node_ids: Vec<u64> = cluster.nodes.iter().map(|node| node.id).collect();
    update_addresses(cluster, &node_ids).await?;
    for node in &cluster.nodes {
        spawn(cluster, node)?;
    }
    Ok(())
}

/// How long to wait for a port that is in use. A node that was just killed holds its ports until its last thread ends.
const PORT_RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// Records the addresses of nodes that are about to start. Waits briefly for their ports to become free.
async fn update_addresses(cluster: &mut LocalCluster, node_ids: &[u64]) -> Result<(), Failure> {
    let deadline = Instant::now() + PORT_RELEASE_TIMEOUT;
    loop {
        let updated = cluster.update_addresses(node_ids);
        let is_in_use = updated.as_ref().is_err_and(|failure| failure.kind == Kind::Conflict);
        if !is_in_use || Instant::now() >= deadline {
            return updated;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Starts a node, if it doesn't run.
pub fn spawn(cluster: &LocalCluster, node: &Node) -> Result<(), Failure> {
    if cluster.process(node).is_some() {
        return Ok(());
    }
    let config = cluster.config_path(node);
    let pid = cluster.pid_path(node);
    let mut command = std::process::Command::new(&cluster.jangbud);
    command.arg("--config").arg(config).current_dir(cluster.node_path(node));
    process::start(command, Lifetime::Detached(&pid), &cluster.log_path(node))
        .during(|| format!("starting {}", cluster.jangbud.display()))?;
    interruption::completed(format!("node {} is running", node.id));
    Ok(())
}

/// Makes these nodes a cluster, through the first of them. Does nothing if any of them is already in a cluster.
pub async fn initialize(cluster: &LocalCluster, nodes: &[Node], timeout: Duration) -> Result<(), Failure> {
    for node in nodes {
        let status = wait_answering(cluster, node, timeout).await?;
        if !status.cluster_id.is_empty() {
            return Ok(());
        }
    }
    let peer_addresses = nodes.iter().map(|node| node.peer.clone()).collect();
    cluster.operator(&nodes[0], timeout)?.initialize(peer_addresses, None).await.map(drop)
}

pub async fn wait_ready(cluster: &LocalCluster, node: &Node, timeout: Duration) -> Result<(), Failure> {
    wait_for(cluster, node, timeout, |status| status.ready).await.map(drop)
}

/// Waits until a node answers, though it may be in no cluster yet.
pub async fn wait_answering(cluster: &LocalCluster, node: &Node, timeout: Duration) -> Result<StatusReply, Failure> {
    wait_for(cluster, node, timeout, |_| true).await
}

/// The pause between two checks of a node. It is short compared with the start of a node.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

async fn wait_for(
    cluster: &LocalCluster,
    node: &Node,
    timeout: Duration,
    is_reached: impl Fn(&StatusReply) -> bool,
) -> Result<StatusReply, Failure> {
    let operator = cluster.operator(node, timeout)?;
    let log = cluster.log_path(node);
    let answer = wait_for_status(&operator, || cluster.process(node).is_some(), timeout, is_reached).await;
    answer.map_err(|why| match why {
        NotServing::Exited => Failure::general(format!("node {} exited: {}", node.id, last_log_message(&log)))
            .advise(format!("read {}", log.display())),
        NotServing::TimedOut(why) => {
            Failure::new(Kind::Unavailable, format!("node {} is not ready yet: {why}", node.id))
                .advise(format!("check {}, or use a longer --timeout", log.display()))
        }
    })
}

/// Why a node hasn't reached the expected status.
#[derive(Debug)]
pub enum NotServing {
    Exited,
    /// The time ran out. The string is the node's last reason for not being ready, or the last error.
    TimedOut(String),
}

/// Polls a local node until its status satisfies `is_reached`, its process exits, or `limit` is over.
pub async fn wait_for_status(
    operator: &Operator,
    is_running: impl Fn() -> bool,
    limit: Duration,
    is_reached: impl Fn(&StatusReply) -> bool,
) -> Result<StatusReply, NotServing> {
    let deadline = Instant::now() + limit;
    loop {
        let why_not = match operator.status().await {
            Ok(status) if is_reached(&status) => return Ok(status),
            Ok(status) => status.not_ready_because,
            Err(failure) => failure.message,
        };
        if !is_running() {
            return Err(NotServing::Exited);
        }
        if Instant::now() >= deadline {
            return Err(NotServing::TimedOut(why_not));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the end of a process's log: all lines of the error with which `jangbud` exited, or else the last line.
pub fn last_log_message(log: &Path) -> String {
    let log = std::fs::read_to_string(log).unwrap_or_default();
    let lines: Vec<&str> = log.lines().filter(|line| !line.trim().is_empty()).collect();
    // An error that is followed by a log record, in JSON or with a date, is that of an earlier start.
    let is_record = |line: &str| matches!(line.as_bytes(), [b'{', ..] | [b'0'..=b'9', _, _, _, b'-', ..]);
    let is_error = |line: &str| line.starts_with("jangbud: ");
    match lines.iter().rposition(|&line| is_error(line) || is_record(line)) {
        Some(first) if is_error(lines[first]) => lines[first..].join("\n"),
        _ => lines.last().copied().unwrap_or("its log is empty").to_string(),
    }
}

/// Returns the leader. If there is none, waits up to `timeout` for an election.
pub async fn leader(cluster: &LocalCluster, timeout: Duration) -> Result<&Node, Failure> {
    let deadline = Instant::now() + timeout;
    loop {
        for node in &cluster.nodes {
            if let Ok(status) = cluster.operator(node, Duration::from_secs(1))?.status().await
                && status.role == "Leader"
                && status.leader_id == node.id
            {
                return Ok(node);
            }
        }
        if Instant::now() >= deadline {
            return Err(Failure::new(Kind::Unavailable, "there is no leader")
                .advise("check which nodes are running: jangbu dev status"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

pub async fn kill(cluster: &LocalCluster, node: &Node, timeout: Duration) -> Result<(), Failure> {
    let Some(handle) = cluster.process(node) else {
        return Err(Failure::new(Kind::Conflict, format!("node {} is not running", node.id)));
    };
    handle.kill()?;
    if !wait_ended(&handle, timeout).await {
        return Err(Failure::general(format!("process {} didn't exit", handle.pid)));
    }
    Ok(())
}

/// Starts a node and waits until it is ready.
pub async fn restart(cluster: &LocalCluster, node: &Node, timeout: Duration) -> Result<(), Failure> {
    spawn(cluster, node)?;
    wait_ready(cluster, node, timeout).await
}

pub async fn stop(cluster: &LocalCluster, timeout: Duration) -> Result<(), Failure> {
    stop_nodes(cluster, &cluster.nodes, timeout).await
}

/// Stops the cluster in a directory, if there is one.
pub async fn stop_in(dir: &Path, timeout: Duration) -> Result<(), Failure> {
    match LocalCluster::open(dir)? {
        Some(cluster) => stop(&cluster, timeout).await,
        None => Ok(()),
    }
}

/// Stops and removes the cluster in a directory, if there is one. Fails if the directory has anything else.
pub async fn clear(dir: &Path, timeout: Duration) -> Result<(), Failure> {
    if !dir.exists() {
        return Ok(());
    }
    let Some(cluster) = LocalCluster::open(dir)? else {
        return Err(Failure::usage(format!("{} exists but doesn't contain a cluster", dir.display()))
            .advise("specify another directory with --dir"));
    };
    stop(&cluster, timeout).await?;
    cluster.remove()
}

/// Runs `work`, which creates a cluster in `dir`, and returns its result as the inner result. After a signal, the
/// cluster is stopped and removed, and the outer result is an error.
pub async fn undone_if_interrupted<T>(
    dir: &Path,
    timeout: Duration,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<Result<T, Failure>, Failure> {
    interruption::advise(format!("jangbu dev stop --remove --dir {}", output::shell_word(dir.display())));
    let mut shutdown = interruption::graceful_shutdown("stopping the nodes and removing their data");
    let finished = tokio::select! {
        outcome = work => Some(outcome),
        () = shutdown.requested() => None,
    };
    if let Some(outcome) = finished {
        return Ok(outcome);
    }
    clear(dir, timeout).await?;
    interruption::rolled_back();
    Err(shutdown.failure())
}

/// Stops these nodes in parallel, and kills any that exceeds `timeout`.
///
/// Each node gets exactly one SIGTERM, because a second one makes it exit without draining.
async fn stop_nodes(cluster: &LocalCluster, nodes: &[Node], timeout: Duration) -> Result<(), Failure> {
    let mut stopping = Vec::new();
    for node in nodes {
        if let Some(handle) = cluster.process(node) {
            handle.terminate()?;
            interruption::completed(format!("node {} was signalled to stop", node.id));
            stopping.push((node, handle));
        }
    }
    for (node, handle) in stopping {
        if !wait_ended(&handle, timeout).await {
            output::note(format!("node {} didn't stop within {} s; killing it", node.id, timeout.as_secs()));
            handle.kill()?;
            wait_ended(&handle, timeout).await;
        }
    }
    Ok(())
}

/// Waits up to `timeout` for the process to end, and returns whether it has ended.
pub async fn wait_ended(handle: &ProcessHandle, timeout: Duration) -> bool {
    let deadline = Instant::now() + timeout;
    while handle.is_running() {
        if Instant::now() >= deadline {
            return false;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    true
}

#[derive(Debug, Serialize)]
pub struct ClusterStatus {
    pub directory: PathBuf,
    pub nodes: Vec<NodeStatus>,
}

#[derive(Debug, Serialize)]
pub struct NodeStatus {
    #[serde(flatten)]
    pub node: Node,
    /// The node's process id, or `None` if the node isn't running.
    pub pid: Option<u32>,
    pub ready: bool,
    pub role: String,
    pub term: u64,
    pub applied_index: u64,
    pub digest: String,
    pub not_ready_reason: String,
}

impl ClusterStatus {
    fn verdict(&self) -> Result<(), Failure> {
        match self.nodes.iter().filter(|node| !node.ready).count() {
            0 => Ok(()),
            count => Err(Failure::new(Kind::Unhealthy, format!("{count} of {} nodes are not ready", self.nodes.len()))
                .advise("start the stopped nodes: jangbu dev restart")),
        }
    }
}

/// Asks each running node for its status. A node that doesn't run or respond is reported as not ready.
async fn status(cluster: &LocalCluster, timeout: Duration) -> ClusterStatus {
    let mut nodes = Vec::with_capacity(cluster.nodes.len());
    for node in &cluster.nodes {
        let process = cluster.process(node);
        let answer = match process {
            Some(_) => ask(cluster, node, timeout).await.map_err(|failure| failure.message),
            None => Err("not running".into()),
        };
        let mut status = NodeStatus {
            node: node.clone(),
            pid: process.map(|handle| handle.pid),
            ready: false,
            role: "-".into(),
            term: 0,
            applied_index: 0,
            digest: String::new(),
            not_ready_reason: String::new(),
        };
        match answer {
            Ok(answer) => {
                status.ready = answer.ready;
                status.role = answer.role;
                status.term = answer.term;
                status.applied_index = answer.applied_index;
                status.digest = text::hex(&answer.digest);
                status.not_ready_reason = answer.not_ready_because;
            }
            Err(why) => status.not_ready_reason = why,
        }
        nodes.push(status);
    }
    ClusterStatus { directory: cluster.path.clone(), nodes }
}

async fn ask(cluster: &LocalCluster, node: &Node, timeout: Duration) -> Result<StatusReply, Failure> {
    cluster.operator(node, timeout)?.status().await
}

fn status_text(status: &ClusterStatus) -> String {
    let rows = status.nodes.iter().map(|status| {
        [
            status.node.id.to_string(),
            status.node.data_center.clone(),
            status.node.client.clone(),
            status.node.api.clone().unwrap_or_else(|| "-".into()),
            status.pid.map_or_else(|| "-".into(), |pid| pid.to_string()),
            status.role.clone(),
            status.applied_index.to_string(),
            if status.ready { "yes".into() } else { format!("no: {}", status.not_ready_reason) },
        ]
    });
    output::table(&["node", "data centre", "endpoint (gRPC)", "HTTP API", "pid", "role", "applied", "ready"], rows)
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt as _};

    use super::*;

    /// Stands in for a node, and logs each SIGTERM. Node N takes N seconds to exit.
    const SLOW_NODE: &str = r#"#!/bin/sh
trap 'echo terminated; stopping=yes' TERM
echo started
until [ "$stopping" ]; do sleep 0.05; done
sleep "$(sed -n 's/^node_id = //p' "$2")"
"#;

    #[tokio::test]
    async fn stop_sends_each_node_one_sigterm() {
        let directory = tempfile::tempdir().unwrap();
        let jangbud = directory.path().join("jangbud");
        // A child of another test could inherit an open file, which would keep it from being executed.
        let mut write = std::process::Command::new("sh");
        assert!(write.args(["-c", r#"printf %s "$1" >"$0""#]).arg(&jangbud).arg(SLOW_NODE).status().unwrap().success());
        fs::set_permissions(&jangbud, fs::Permissions::from_mode(0o755)).unwrap();
        let spec = ClusterSpec {
            nodes_count: 2,
            data_centers: &["a".to_owned()],
            hosts: &["127.0.0.1".to_owned()],
            first_port: None,
            jangbud,
            network: "loopback",
            settings: &[],
            plaintext: true,
        };
        let cluster = LocalCluster::create(&directory.path().join("cluster"), &spec).unwrap();
        let log_of = |node| fs::read_to_string(cluster.log_path(node)).unwrap();

        let timeout = Duration::from_secs(30);
        let deadline = Instant::now() + timeout;
        for node in &cluster.nodes {
            spawn(&cluster, node).unwrap();
            while log_of(node).is_empty() && Instant::now() < deadline {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        stop(&cluster, timeout).await.unwrap();

        for node in &cluster.nodes {
            assert_eq!(log_of(node), "started\nterminated\n", "node {}", node.id);
        }
    }

    #[test]
    fn the_last_log_message_is_the_whole_error_of_the_last_start() {
        let path = std::env::temp_dir().join(format!("jangbu-last-message-{}", std::process::id()));
        let error = "jangbud: invalid type\nin `network`";
        let record = "2026-01-01T00:00:00Z  INFO started";
        for (log, expected) in [
            (format!("{record}\njangbud: earlier\n{error}\n\n"), error),
            (format!("{error}\n{record}\n"), record),
            (String::new(), "its log is empty"),
        ] {
            fs::write(&path, log).unwrap();
            assert_eq!(last_log_message(&path), expected);
        }
        fs::remove_file(path).unwrap();
    }
}
