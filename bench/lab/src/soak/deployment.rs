//! The processes of a soak: three nodes, the continuous backup, the publisher, PostgreSQL and Prometheus.
//!
//! All clients use TLS with certificates that outlast any run. PostgreSQL listens on the loopback interface of the
//! lab's own network namespace, where its usual port is free and no other user can connect.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, bail, ensure};
use jangbu_cluster::process::ProcessHandle;
use jangbu_program::output;
use jangbu_tests::{Cluster, DEADLINE, Process, Signal, jangbu, until, until_ok_with_progress};
use tokio_postgres::{Client, NoTls};

use super::{
    alerts::Prometheus,
    report::Resources,
    schedule::{Fault, SPARED_NODE},
};
use crate::{
    faults::{NODES_COUNT, cluster::FaultyCluster, disk},
    network::Network,
    postgres::Programs,
    process,
    usage::Usage,
};

pub const DATABASE_URL: &str = "postgres://postgres@127.0.0.1:5432/postgres?sslmode=disable";

/// The default of a node's `network` setting.
const DISTANCE: &str = "metro";

/// The running processes. Dropping a deployment ends them, and saves the nodes' logs.
pub struct Deployment<'a> {
    pub cluster: FaultyCluster<'a>,
    pub backup: Service,
    pub publisher: Service,
    database: Database,
    prometheus: Prometheus,
    pub backup_location: String,
    /// The directory for all data but that of the nodes.
    pub directory: PathBuf,
    pub logs: PathBuf,
}

impl<'a> Deployment<'a> {
    /// Starts all processes, and returns when each of them is ready.
    pub async fn start(network: &'a Network, directory: &Path, logs: &Path) -> Result<Deployment<'a>> {
        // PostgreSQL runs as another user.
        fs::set_permissions(directory, Permissions::from_mode(0o755))?;
        let mut database = Database::create(directory.join("postgres"), logs).await?;
        database.start().await?;

        let cluster = FaultyCluster::start(network, DISTANCE, disk::make(NODES_COUNT)).await;
        let prometheus = Prometheus::start(&cluster.nodes, &directory.join("prometheus"), logs).await?;
        let backup_location = directory.join("backup").display().to_string();
        fs::create_dir(&backup_location)?;
        let mut deployment = Deployment {
            backup: Service::backup(&cluster.nodes, &backup_location, logs),
            publisher: Service::publisher(&cluster.nodes, logs),
            cluster,
            database,
            prometheus,
            backup_location,
            directory: directory.to_owned(),
            logs: logs.to_owned(),
        };
        deployment.backup.start().await?;
        deployment.publisher.start().await?;
        Ok(deployment)
    }

    pub fn ack_log(&self) -> PathBuf {
        self.directory.join("acks")
    }

    /// Begins a fault.
    pub async fn begin(&mut self, fault: Fault) -> Result<()> {
        match fault {
            Fault::Cluster(fault) => {
                let nodes = &mut self.cluster.nodes;
                if fault.kills_leader() && nodes.leader().await == SPARED_NODE {
                    let successor = nodes.other_than(&[SPARED_NODE]);
                    nodes.move_leader(successor).await;
                }
                self.cluster.begin(&fault).await;
            }
            Fault::BackupKilled => self.backup.process().signal(Signal::Kill),
            Fault::BackupStopped => self.backup.process().signal(Signal::Pause),
            Fault::PublisherKilled => self.publisher.process().signal(Signal::Kill),
            Fault::PublisherStopped => self.publisher.process().signal(Signal::Pause),
            Fault::PostgresKilled => process::kill_tree(self.database.server(), DEADLINE).await?,
        }
        Ok(())
    }

    /// Ends a fault, and waits until all nodes serve.
    pub async fn repair(&mut self, fault: Fault) -> Result<()> {
        match fault {
            Fault::Cluster(_) => self.cluster.repair(),
            Fault::BackupKilled => self.backup.start().await?,
            Fault::BackupStopped => self.backup.process().signal(Signal::Resume),
            Fault::PublisherKilled => self.publisher.start().await?,
            Fault::PublisherStopped => self.publisher.process().signal(Signal::Resume),
            Fault::PostgresKilled => self.database.start().await?,
        }
        self.cluster.nodes.until_serving().await;
        Ok(())
    }

    /// Fails if a process has exited. Call it only between faults.
    pub fn check_running(&mut self) -> Result<()> {
        for id in self.cluster.nodes.ids() {
            ensure!(self.cluster.nodes.node_mut(id).runs(), "node {id} has exited");
        }
        ensure!(self.database.server().is_running(), "PostgreSQL has exited");
        self.prometheus.check_running()?;
        self.backup.check_running()?;
        self.publisher.check_running()
    }

    /// Measures all processes except Prometheus, always in the same order.
    pub fn resources(&self) -> Result<Vec<Resources>> {
        let mut all = Vec::new();
        for id in self.cluster.nodes.ids() {
            let node = self.cluster.nodes.node(id);
            all.push(Resources::measure(&format!("node {id}"), node.pid(), Some(node.data.as_path()))?);
        }
        let repository = Path::new(&self.backup_location);
        let database = self.database.directory.as_path();
        all.push(Resources::measure(self.backup.name, self.backup.process().pid(), Some(repository))?);
        all.push(Resources::measure(self.publisher.name, self.publisher.process().pid(), None)?);
        all.push(Resources::measure("PostgreSQL", self.database.server().pid, Some(database))?);
        Ok(all)
    }
}

impl Drop for Deployment<'_> {
    /// Copies the nodes' logs from the file system that vanishes with this program.
    fn drop(&mut self) {
        for id in self.cluster.nodes.ids() {
            let path = self.logs.join(format!("node-{id}.log"));
            if let Err(error) = fs::write(&path, self.cluster.nodes.node(id).log_tail(usize::MAX)) {
                output::note(format!("failed to write {}: {error}", path.display()));
            }
        }
    }
}

/// A shipped binary, with the variables that name the cluster and its credentials.
pub struct Program {
    pub binary: PathBuf,
    pub environment: Vec<(&'static str, String)>,
}

impl Program {
    /// Returns `jangbu`, with the roles operator and auditor.
    pub fn jangbu(nodes: &Cluster) -> Program {
        Program { binary: jangbu(), environment: nodes.environment(&nodes.ids(), &[]) }
    }

    /// Returns `jangbu-publish`, with a new certificate for the role reader.
    fn publisher(nodes: &Cluster) -> Program {
        let certs = nodes.certs.as_ref().expect("the cluster has certificates");
        let reader = certs.client("publisher", "reader", "all");
        let mut environment = Program::jangbu(nodes).environment;
        // The last value of a variable applies.
        environment.push(("JANGBU_CERT", reader.certificate.display().to_string()));
        environment.push(("JANGBU_KEY", reader.key.display().to_string()));
        Program { binary: jangbu().with_file_name("jangbu-publish"), environment }
    }
}

/// A program that follows the cluster in the background.
pub struct Service {
    name: &'static str,
    pub program: Program,
    arguments: Vec<String>,
    /// The words that the program prints when it has finished starting.
    ready_message: &'static str,
    log: PathBuf,
    process: Option<Process>,
}

impl Service {
    fn backup(nodes: &Cluster, location: &str, logs: &Path) -> Service {
        Service {
            name: "backup",
            program: Program::jangbu(nodes),
            arguments: ["backup", "run", location, "--unencrypted", "--follow", "--output=json"]
                .map(String::from)
                .to_vec(),
            ready_message: "following its log",
            log: logs.join("backup.log"),
            process: None,
        }
    }

    fn publisher(nodes: &Cluster, logs: &Path) -> Service {
        Service {
            name: "publisher",
            program: Program::publisher(nodes),
            arguments: ["postgres", DATABASE_URL].map(String::from).to_vec(),
            ready_message: "publishing schema=",
            log: logs.join("publisher.log"),
            process: None,
        }
    }

    async fn start(&mut self) -> Result<()> {
        let arguments: Vec<&str> = self.arguments.iter().map(String::as_str).collect();
        let Program { binary, environment } = &self.program;
        let mut process = Process::start_in(environment, None, binary, &arguments, &self.log);
        until(format!("the {} is ready", self.name), async || {
            let has_exited = process.exit_status().is_some();
            (has_exited || process.output().contains(self.ready_message)).then_some(())
        })
        .await;
        self.process = Some(process);
        self.check_running()
    }

    pub fn process(&self) -> &Process {
        self.process.as_ref().expect("the service was started")
    }

    fn check_running(&mut self) -> Result<()> {
        if let Some(status) = self.process.as_mut().and_then(Process::exit_status) {
            bail!("the {} has exited ({status}): see {}", self.name, self.log.display());
        }
        Ok(())
    }
}

/// A PostgreSQL server with its default settings.
struct Database {
    programs: Programs,
    directory: PathBuf,
    log: PathBuf,
    server: Option<ProcessHandle>,
}

impl Database {
    async fn create(directory: PathBuf, logs: &Path) -> Result<Database> {
        fs::create_dir(&directory).with_context(|| directory.display().to_string())?;
        let programs = Programs::find(&directory)?;
        programs.initialize("data").await?;
        Ok(Database { programs, directory, log: logs.join("postgres.log"), server: None })
    }

    async fn start(&mut self) -> Result<()> {
        let arguments = ["-D", "data", "--listen_addresses=127.0.0.1", "--port=5432", "--unix_socket_directories="];
        self.server = Some(self.programs.start_server(&arguments, &self.log)?);
        // After a kill, the server first replays its write-ahead log.
        let cpu_seconds = async || Usage::of_tree(self.server().pid).cpu_seconds;
        until_ok_with_progress("PostgreSQL accepts connections", connect_to_database, cpu_seconds).await;
        Ok(())
    }

    fn server(&self) -> ProcessHandle {
        self.server.expect("the server was started")
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        if let Some(server) = self.server {
            process::end_blocking(server, libc::SIGQUIT);
        }
    }
}

pub async fn connect_to_database() -> Result<Client> {
    let (client, connection) = tokio_postgres::connect(DATABASE_URL, NoTls).await?;
    tokio::spawn(connection); // it ends with its client
    Ok(client)
}
