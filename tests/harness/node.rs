//! A node: its directory, its addresses, and its process while it runs.

use std::{
    fs,
    net::{TcpListener, UdpSocket},
    ops::Range,
    path::{Path, PathBuf},
    process::Stdio,
    sync::Mutex,
};

use crate::{
    binaries::jangbud,
    certs::Certs,
    node_client::NodeClient,
    process::{Ended, Process, Signal},
};

/// The addresses of a node's listeners, each as `host:port`.
#[derive(Debug, Clone)]
pub struct Addresses {
    pub client: String,
    pub peer: String,
    pub metrics: String,
    pub api: String,
}

impl Addresses {
    pub fn free() -> Addresses {
        Addresses { client: free_address(), peer: free_address(), metrics: free_address(), api: free_address() }
    }
}

/// The sizes of flushes, log segments, snapshots and purges.
#[derive(Debug, Clone, Copy)]
pub enum Sizes {
    /// The smallest that a node takes, so that flushes, new segments, snapshots and purges all happen within a test's
    /// few seconds.
    Small,
    /// As shipped.
    Shipped,
}

const SMALL_STORAGE: &str = "
[storage]
flush_events = 1000
log_segment_bytes = 1048576
snapshot_after_log_bytes = 1048576
log_retention_entries = 100
absent_voter_log_bytes = 0
digest_interval_ms = 500
";

/// A node, running or not.
pub struct Node {
    pub id: u64,
    /// The node's data directory.
    pub data: PathBuf,
    pub addresses: Addresses,
    /// A client of the node's client port.
    pub client: NodeClient,
    /// The node's configuration file.
    pub config: PathBuf,
    log: PathBuf,
    process: Option<Process>,
    certs: Option<Certs>,
}

impl Node {
    /// Prepares a node with its files in `directory`, and doesn't start it.
    pub fn new(id: u64, directory: &Path, sizes: Sizes, certs: Option<&Certs>) -> Node {
        let addresses = Addresses::free();
        if let Some(certs) = certs {
            certs.node(id);
        }
        let node = Node {
            id,
            data: directory.join(format!("node-{id}")),
            client: NodeClient::of_principals(certs, &addresses.client),
            addresses,
            config: directory.join(format!("node-{id}.toml")),
            log: directory.join(format!("node-{id}.log")),
            process: None,
            certs: certs.cloned(),
        };
        node.configure(sizes);
        node
    }

    /// Gives the node new addresses from its next start on.
    pub fn change_addresses(&mut self, sizes: Sizes) {
        self.addresses = Addresses::free();
        self.client = NodeClient::of_principals(self.certs.as_ref(), &self.addresses.client);
        self.configure(sizes);
    }

    /// Writes the configuration file, which the node reads at its next start.
    pub fn configure(&self, sizes: Sizes) {
        let Addresses { client, peer, metrics, api } = &self.addresses;
        let id = self.id;
        let data = self.data.display();
        let storage = match sizes {
            Sizes::Small => SMALL_STORAGE,
            Sizes::Shipped => "",
        };
        let tls = match &self.certs {
            Some(certs) => certs.settings(id),
            None => "[tls]\nmode = \"off\"\n".into(),
        };
        let toml = format!(
            r#"node_id = {id}
data_dir = "{data}"
data_center = "dc-{id}"
network = "loopback"

[listen]
client = "{client}"
peer = "{peer}"
metrics = "{metrics}"
api = "{api}"

{tls}
{storage}"#
        );
        fs::write(&self.config, toml).expect("the test's directory is writable");
    }

    /// Appends `toml` to the configuration file.
    pub fn adjust(&self, toml: &str) {
        let config = fs::read_to_string(&self.config).expect("it was configured");
        fs::write(&self.config, format!("{config}\n{toml}")).expect("the test's directory is writable");
    }

    pub fn start(&mut self) {
        self.start_in(&[], None);
    }

    /// Starts the node with more environment variables. If `errors` is given, standard error goes there instead of to
    /// the log.
    pub fn start_in(&mut self, environment: &[(&str, String)], errors: Option<Stdio>) {
        assert!(self.process.is_none(), "node {} runs already", self.id);
        let config = self.config.display().to_string();
        let arguments = ["--config", &config];
        self.process = Some(Process::start_in(environment, errors, &jangbud(), &arguments, &self.log));
    }

    /// Starts the node under `strace`, which fails its reads of `file` with EIO. `when` selects the reads of each
    /// thread in strace's syntax: `1+` means all, and `1..2` the first two.
    pub fn start_with_failing_reads(&mut self, file: &Path, when: &str) {
        assert!(self.process.is_none(), "node {} runs already", self.id);
        let file = file.display().to_string();
        let binary = jangbud().display().to_string();
        let config = self.config.display().to_string();
        let inject = format!("--inject=pread64:error=EIO:when={when}");
        // With -D, the node is the child process, and gets the signals.
        let tracing = ["-D", "-f", "-o", "/dev/null", "--trace=pread64", "-P", &file, &inject];
        let arguments = [&tracing[..], &[binary.as_str(), "--config", config.as_str()]].concat();
        self.process = Some(Process::start(Path::new("strace"), &arguments, &self.log));
    }

    pub fn runs(&mut self) -> bool {
        self.process.as_mut().is_some_and(|process| process.exit_status().is_none())
    }

    /// Returns whether the node was started, and its end hasn't been waited for.
    pub(crate) fn has_process(&self) -> bool {
        self.process.is_some()
    }

    /// Sends SIGKILL, and returns when the process has ended.
    pub fn kill(&mut self) {
        self.take_process().kill();
    }

    pub fn signal(&self, signal: Signal) {
        self.process().signal(signal);
    }

    /// Waits until the node has ended by itself. `because` is the expected cause, for the message of a timeout.
    pub async fn ended(&mut self, because: &str) -> Ended {
        let because = format!("node {}: {because}", self.id);
        self.take_process().ended(&because).await
    }

    /// Returns the node's output since its last start.
    pub fn output(&self) -> String {
        self.process().output()
    }

    pub fn pid(&self) -> u32 {
        self.process().pid()
    }

    /// Removes the data directory of a stopped node.
    pub fn wipe(&mut self) {
        assert!(self.process.is_none(), "node {} still runs", self.id);
        fs::remove_dir_all(&self.data).expect("its directory can be removed");
    }

    /// Returns the last lines of the node's log, over all its starts.
    pub fn log_tail(&self, lines: usize) -> String {
        let bytes = fs::read(&self.log).unwrap_or_default();
        let log = String::from_utf8_lossy(&bytes);
        let skipped = log.lines().count().saturating_sub(lines);
        log.lines().skip(skipped).map(|line| format!("    {line}\n")).collect()
    }

    fn process(&self) -> &Process {
        self.process.as_ref().unwrap_or_else(|| panic!("node {} doesn't run", self.id))
    }

    fn take_process(&mut self) -> Process {
        self.process.take().unwrap_or_else(|| panic!("node {} doesn't run", self.id))
    }
}

/// Returns a free address that no other test takes, not even while its node is stopped.
pub(crate) fn free_address() -> String {
    static UNUSED_PORTS: Mutex<Range<u16>> = Mutex::new(0..0);

    let mut unused_ports = UNUSED_PORTS.lock().expect("the lock is not poisoned");
    loop {
        let Some(port) = unused_ports.next() else {
            *unused_ports = claim_ports();
            continue;
        };
        let address = format!("127.0.0.1:{port}");
        if TcpListener::bind(&address).is_ok() {
            return address;
        }
    }
}

/// Claims a block of TCP ports, by holding the UDP port with the block's first number until this process ends. Other
/// test processes then skip the block.
fn claim_ports() -> Range<u16> {
    /// The range lies below the system's ephemeral ports and those of `jangbu dev`.
    const PORTS: Range<u16> = 10_000..20_000;
    const BLOCK_PORTS: u16 = 25;

    loop {
        let blocks_count = (PORTS.end - PORTS.start) / BLOCK_PORTS;
        let first = PORTS.start + BLOCK_PORTS * rand::random_range(0..blocks_count);
        if let Ok(claim) = UdpSocket::bind(("127.0.0.1", first)) {
            std::mem::forget(claim);
            return first..first + BLOCK_PORTS;
        }
    }
}
