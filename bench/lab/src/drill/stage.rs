//! Where a drill takes place: three data centres, the voucher service with its bank, and what is done to them.
//!
//! ```text
//!     jangbu-drill/
//!       cluster.toml, node-1/ …     as with `jangbu dev` (`LocalCluster`); nodes 4 and 5 start later
//!       service-1.log, bank.log …   the output of the other programs, which end with the stage
//!       secret, gateway-token …     of the voucher service
//!       terms.toml, sign.key        the plan's terms, with the key that signs the drill's notes
//!       people-accounts.csv …       the balances that are imported
//! ```

use std::{
    cell::Cell,
    fmt,
    path::PathBuf,
    process::{Command, Output, Stdio},
    time::{Duration, Instant},
};

use jangbu_cli::{
    cluster_admin::member,
    development::{dev, load::tally::Outcome},
};
use jangbu_client::id;
use jangbu_cluster::{
    connection::GlobalOptions,
    http,
    local_cluster::{ClusterSpec, LocalCluster, Node, free_ports},
    process::{self, Lifetime, ProcessHandle},
};
use jangbu_migrate::import;
use jangbu_program::{
    credentials::Credentials,
    failure::{Failure, IoContext as _, Kind},
    text,
};
use jangbu_proto::identity::{Grant, Ledgers, Role};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::sleep;

use super::{
    balances::{self, LEDGER, Wallet},
    people::{self, MERCHANTS_COUNT},
    shops::{NOTE_AMOUNT, RETRY},
    status,
};
use crate::{
    confinement::Confinement,
    http_pool::request_with,
    network::{self, Network, Packets},
};

pub const DATA_CENTERS: [&str; 3] = ["seoul", "daejeon", "busan"];

/// Nodes at the beginning; all others join later.
const INITIAL_MEMBERS_COUNT: usize = 3;
const NODES_COUNT: usize = 5;

const SERVICES_COUNT: usize = 2;

/// For preparations, changes and checks, which may take place under load.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Longer than the service leaves an interrupted purchase alone.
const SETTLED_MAX: Duration = Duration::from_secs(90);

/// Requests in progress that a service without overload control takes on.
const NO_LIMIT: &str = "1000000";

/// Files in the drill's directory.
const SECRET: &str = "secret";
const GATEWAY_TOKEN: &str = "gateway-token";
const OPERATOR_TOKEN: &str = "operator-token";
const SIGNING_KEY: &str = "sign.key";
const TERMS: &str = "terms.toml";

/// Within a person's monthly limit.
const NOTES_PER_SALE: usize = 20;

/// The programs, and how they are set. All stages of a drill share it.
pub struct Setting {
    pub jangbud: PathBuf,
    pub vouchers: PathBuf,
    pub terms: PathBuf,
    pub has_overload_control: bool,
    /// The first nodes' share of their CPU, in millionths.
    pub cpu: u32,
    /// Has a namespace for each data centre. `None`: all nodes use loopback.
    pub network: Option<Network>,
}

pub struct Stage<'a> {
    pub setting: &'a Setting,
    dir: PathBuf,
    cluster: LocalCluster,
    confinement: &'a Confinement,
    services: Vec<Service>,
    /// The refusals that killed instances had counted.
    refusals_of_killed: Cell<Refusals>,
    bank: String,
    bank_process: Option<ProcessHandle>,
    /// The operator's listener, of the instance that is never killed.
    counter: String,
    /// For the ledger of the vouchers alone: the service and imports write, the service's audit reads.
    writer: Credentials,
    reader: Credentials,
    /// The cluster, for an operator's commands and checks.
    pub global: GlobalOptions,
}

struct Service {
    address: String,
    metrics: String,
    process: Cell<Option<ProcessHandle>>,
}

/// The number of requests that each layer has refused for overload.
#[derive(Clone, Copy, Default, Serialize)]
pub struct Refusals {
    service: u64,
    library: u64,
    node: u64,
}

impl Refusals {
    /// Adds the counts in an instance's metrics.
    fn add(&mut self, metrics: &str) {
        let count = |outcome: &str| -> u64 {
            let label = format!("outcome=\"{outcome}\"}} ");
            metrics.lines().filter_map(|line| line.split_once(&label)?.1.parse::<u64>().ok()).sum()
        };
        self.service += count("shed");
        self.library += count("shed_by_library");
        self.node += count("shed_by_node");
    }

    pub fn since(self, earlier: Refusals) -> Refusals {
        Refusals {
            service: self.service - earlier.service,
            library: self.library - earlier.library,
            node: self.node - earlier.node,
        }
    }
}

impl fmt::Display for Refusals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [service, library, node] = [self.service, self.library, self.node].map(text::grouped);
        write!(f, "refused for overload: {service} by the service, {library} by the library, {node} by the nodes")
    }
}

impl<'a> Stage<'a> {
    /// Starts the first nodes, the bank and the service.
    pub async fn set(setting: &'a Setting, dir: PathBuf, confinement: &'a Confinement) -> Result<Stage<'a>, Failure> {
        let host = |number| if setting.network.is_some() { network::address(number) } else { "127.0.0.1".into() };
        let mut settings = Vec::new();
        if !setting.has_overload_control {
            settings.push(("limits.overload_control".into(), "false".into()));
        }
        let spec = ClusterSpec {
            nodes_count: NODES_COUNT,
            data_centers: &DATA_CENTERS.map(String::from),
            hosts: &[1, 2, 3].map(host),
            jangbud: confinement.program.clone(),
            network: "metro",
            settings: &settings,
            plaintext: false,
            first_port: None,
        };
        let cluster = LocalCluster::create(&dir, &spec)?;
        let endpoints = cluster.client_addresses()[..INITIAL_MEMBERS_COUNT].to_vec();
        let issue = |name: &str, roles: &[Role], ledgers| {
            cluster.issue_credentials(Grant { name: name.into(), roles: roles.iter().copied().collect(), ledgers })
        };
        let writer = issue("vouchers", &[Role::Writer], Ledgers::Only(vec![LEDGER]))?;
        let reader = issue("vouchers-audit", &[Role::Reader], Ledgers::Only(vec![LEDGER]))?;
        let credentials = issue("operator", &[Role::Operator, Role::Auditor], Ledgers::All)?;
        let global =
            GlobalOptions { endpoints, cluster_id: None, credentials, timeout: TIMEOUT, output: Default::default() };
        let address = |port| format!("127.0.0.1:{port}");
        let ports = free_ports(2 + 2 * SERVICES_COUNT).during(|| "looking for free ports".into())?;
        let service = |ports: &[u16]| Service {
            address: address(ports[0]),
            metrics: address(ports[1]),
            process: Cell::new(None),
        };
        let bank = address(ports[0]);
        let counter = address(ports[1]);
        let services = ports[2..].chunks(2).map(service).collect();
        let mut stage = Stage {
            setting,
            dir,
            cluster,
            confinement,
            services,
            refusals_of_killed: Cell::default(),
            bank,
            bank_process: None,
            counter,
            writer,
            reader,
            global,
        };

        stage.start_nodes(&stage.cluster.nodes[..INITIAL_MEMBERS_COUNT])?;
        dev::initialize(&stage.cluster, &stage.cluster.nodes[..INITIAL_MEMBERS_COUNT], TIMEOUT).await?;
        stage.until_ready(&stage.cluster.nodes[..INITIAL_MEMBERS_COUNT]).await?;
        stage.bank_process = Some(stage.start_program("bank", &["bank", "--listen", &stage.bank])?);
        stage.set_up().await?;
        for number in 0..SERVICES_COUNT {
            stage.start_service(number).await?;
        }
        // An instance listens before the ledger has answered it.
        match status::becomes_ok(&stage.services()).await {
            true => Ok(stage),
            false => Err(Failure::general("the voucher service's status isn't ok, even without load")
                .advise("check service-1.log and service-2.log in the drill's directory")),
        }
    }

    pub fn services(&self) -> Vec<String> {
        self.services.iter().map(|service| service.address.clone()).collect()
    }

    fn start_nodes(&self, nodes: &[Node]) -> Result<(), Failure> {
        nodes.iter().try_for_each(|node| match &self.setting.network {
            Some(network) => network.at_node(data_center(node), || dev::spawn(&self.cluster, node)),
            None => dev::spawn(&self.cluster, node),
        })
    }

    async fn until_ready(&self, nodes: &[Node]) -> Result<(), Failure> {
        for node in nodes {
            dev::wait_ready(&self.cluster, node, TIMEOUT).await?;
        }
        Ok(())
    }
}

impl Drop for Stage<'_> {
    fn drop(&mut self) {
        let services = self.services.iter().filter_map(|service| service.process.get());
        for process in services.chain(self.bank_process) {
            let _ = process.kill(); // it has exited by itself
        }
    }
}

/// The voucher service.
impl Stage<'_> {
    /// Starts the program of the vouchers. It inherits the load's CPU, as production doesn't run it on the nodes.
    fn start_program(&self, name: &str, arguments: &[&str]) -> Result<ProcessHandle, Failure> {
        let mut command = Command::new(&self.setting.vouchers);
        command.args(arguments);
        let log = self.dir.join(format!("{name}.log"));
        process::start(command, Lifetime::OfParent, &log).during(|| self.setting.vouchers.display().to_string())
    }

    async fn start_service(&self, number: usize) -> Result<(), Failure> {
        let service = &self.services[number];
        let options = self.options(&self.writer, number);
        let token = self.path(GATEWAY_TOKEN);
        let mut arguments = vec!["serve", "--listen", &service.address, "--gateway-token-file", &token];
        arguments.extend(["--bank", &self.bank, "--metrics-listen", &service.metrics]);
        let operator_token = self.path(OPERATOR_TOKEN);
        if number == SERVICES_COUNT - 1 {
            arguments.extend(["--operator-listen", &self.counter, "--operator-token-file", &operator_token]);
        }
        arguments.extend(options.iter().map(String::as_str));
        if !self.setting.has_overload_control {
            arguments.extend(["--payments-max", NO_LIMIT, "--purchases-max", NO_LIMIT, "--inquiries-max", NO_LIMIT]);
            arguments.extend(["--redemptions-max", NO_LIMIT, "--no-batching"]);
        }
        let name = format!("service-{}", number + 1);
        service.process.set(Some(self.start_program(&name, &arguments)?));
        let deadline = Instant::now() + TIMEOUT;
        while http::get(&service.address, "/livez", TIMEOUT).await.is_none() {
            if Instant::now() > deadline || !service.process.get().is_some_and(|process| process.is_running()) {
                let log = self.dir.join(format!("{name}.log"));
                return Err(Failure::general(format!("{name} isn't responding: {}", dev::last_log_message(&log))));
            }
            sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    /// The options that name the cluster, the terms and the secret. The node at index `first` is preferred.
    fn options(&self, credentials: &Credentials, first: usize) -> Vec<String> {
        let mut endpoints = self.global.endpoints.clone();
        endpoints.rotate_left(first);
        let Credentials { ca, cert, key, .. } = credentials.clone();
        let terms = Some(self.dir.join(TERMS));
        let secret = Some(self.dir.join(SECRET));
        let files = [("ca", ca), ("cert", cert), ("key", key), ("terms", terms), ("secret-file", secret)];
        let files = files.into_iter().filter_map(|(option, file)| Some(format!("--{option}={}", file?.display())));
        files.chain([format!("--endpoints={}", endpoints.join(","))]).collect()
    }

    /// Runs the program of the vouchers to its end, and returns its output.
    async fn run_program(&self, arguments: &[&str], options: &[String]) -> Result<Output, Failure> {
        let mut command = tokio::process::Command::new(&self.setting.vouchers);
        let output = command.args(arguments).args(options).stdin(Stdio::null()).kill_on_drop(true).output().await;
        output.during(|| self.setting.vouchers.display().to_string())
    }

    /// The same for a command that must succeed; returns what it printed.
    async fn prepare(&self, arguments: &[&str], options: &[String]) -> Result<String, Failure> {
        let output = self.run_program(arguments, options).await?;
        match output.status.success() {
            true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
            false => Err(failed(arguments[0], &output)),
        }
    }

    /// Runs a command that must succeed and that writes to `--out`. Returns the file's text, and removes the file.
    async fn prepare_file(&self, arguments: &[&str], options: &[String]) -> Result<String, Failure> {
        let path = self.path(&format!("{}.csv", arguments[0]));
        let mut options = options.to_vec();
        options.push(format!("--out={path}"));
        self.prepare(arguments, &options).await?;
        let text = std::fs::read_to_string(&path).during(|| path.clone())?;
        std::fs::remove_file(&path).during(|| path.clone())?;
        Ok(text)
    }

    async fn set_up(&self) -> Result<(), Failure> {
        for name in [SECRET, GATEWAY_TOKEN, OPERATOR_TOKEN] {
            self.prepare(&["new-secret", &self.path(name)], &[]).await?;
        }
        let key = self.prepare(&["paper", "new-key", &self.path(SIGNING_KEY)], &[]).await?;
        let terms = std::fs::read_to_string(&self.setting.terms).during(|| self.setting.terms.display().to_string())?;
        let terms = terms.replace("paper_keys = [", &format!("paper_keys = [\"{}\", ", key.trim()));
        std::fs::write(self.path(TERMS), terms).during(|| self.path(TERMS))?;
        let merchants = self.write_numbers("merchants", MERCHANTS_COUNT)?;
        self.prepare(&["setup", "--merchants", &merchants], &self.options(&self.writer, 0)).await.map(drop)
    }

    /// Lets the service derive the ids of the wallets from 1 to `count`.
    pub async fn wallets(&self, count: u64) -> Result<Vec<Wallet>, Failure> {
        let numbers = self.write_numbers("wallets", count)?;
        let csv = self.prepare_file(&["ids", "--wallets", &numbers], &self.options(&self.reader, 0)).await?;
        let wallets = Wallet::parse_all(&csv).filter(|wallets| wallets.len() as u64 == count);
        wallets.ok_or_else(|| Failure::general("jangbu-vouchers ids: expected one row of output per wallet"))
    }

    /// Prints notes, and sells them to the first of the wallets from 1 to `buyers_count`. Returns their codes: signed
    /// and short in turn.
    pub async fn sell_notes(&self, count: u64, buyers_count: u64) -> Result<Vec<String>, Failure> {
        let files = [("terms", TERMS), ("secret-file", SECRET), ("signing-key", SIGNING_KEY)];
        let mut options = Vec::from(files.map(|(option, name)| format!("--{option}={}", self.path(name))));
        options.extend([format!("--amount={NOTE_AMOUNT}"), format!("--count={count}")]);
        let csv = self.prepare_file(&["paper", "print", "--series=DRILL", "--url=http://localhost"], &options).await?;
        // serial,amount,short_code,url; the signed code is the URL's fragment.
        let rows: Vec<Vec<&str>> = csv.lines().skip(1).map(|row| row.split([',', '#']).collect()).collect();
        if rows.len() as u64 != count || rows.iter().any(|row| row.len() != 5) {
            return Err(Failure::general("jangbu-vouchers paper print: expected one row of output per note"));
        }
        let counter = people::pools(std::slice::from_ref(&self.counter));
        let fields = people::fields(&self.token(OPERATOR_TOKEN)?, "operator");
        for (rows, wallet) in rows.chunks(NOTES_PER_SALE).zip((1..=buyers_count).cycle()) {
            let serials: Vec<&str> = rows.iter().map(|row| row[0]).collect();
            let body = json!({"wallet": wallet.to_string(), "serials": serials}).to_string();
            let request = request_with("PUT", &format!("/v1/paper-sales/{}", id().0), &fields, &body);
            let deadline = Instant::now() + TIMEOUT;
            loop {
                match people::send(&counter, wallet, &request, Instant::now()).await {
                    (Some(200 | 201), _) => break,
                    (_, outcome) if outcome != Outcome::Answered && Instant::now() < deadline => sleep(RETRY).await,
                    (status, _) => {
                        let why = status.map_or("no response".into(), |status| format!("status {status}"));
                        return Err(Failure::general(format!("the sale of notes to wallet {wallet} failed: {why}")));
                    }
                }
            }
        }
        Ok(rows.iter().zip([4usize, 2].into_iter().cycle()).map(|(row, column)| String::from(row[column])).collect())
    }

    /// Returns the refusals that all instances have counted so far.
    pub async fn refusals(&self) -> Result<Refusals, Failure> {
        let mut refusals = self.refusals_of_killed.get();
        for service in &self.services {
            refusals.add(&metrics_of(service).await?);
        }
        Ok(refusals)
    }

    /// What the service requires of the gateway in front of it.
    pub fn gateway_token(&self) -> Result<String, Failure> {
        self.token(GATEWAY_TOKEN)
    }

    fn token(&self, name: &str) -> Result<String, Failure> {
        let path = self.path(name);
        Ok(std::fs::read_to_string(&path).during(|| path.clone())?.trim().into())
    }

    /// Writes a file with the numbers from 1 to `count`, and returns its path.
    fn write_numbers(&self, name: &str, count: u64) -> Result<String, Failure> {
        let path = self.path(name);
        let numbers: String = (1..=count).map(|number| format!("{number}\n")).collect();
        std::fs::write(&path, numbers).during(|| path.clone())?;
        Ok(path)
    }

    fn path(&self, name: &str) -> String {
        self.dir.join(name).display().to_string()
    }
}

/// The events of a drill.
impl Stage<'_> {
    /// Imports wallets: first a file with errors, of which nothing may be loaded. Returns what is to be said about it.
    pub async fn import(&self, name: &str, wallets: &[Wallet], has_errors: bool) -> Result<String, Failure> {
        let importer = GlobalOptions { credentials: self.writer.clone(), ..self.global.clone() };
        let mut named = String::new();
        if has_errors {
            let (arguments, planted) = balances::write(&self.dir, &format!("{name}-with-errors"), wallets, true)?;
            let report = arguments.report_of(&importer).await?;
            let lines: Vec<u64> = report.problems.iter().map(|row| row.line).collect();
            let balance = planted.balance.map(|account| account.to_string());
            let is_named = report.differing().iter().any(|found| Some(&found.account_id) == balance.as_ref());
            if lines != planted.lines || !is_named {
                return Err(Failure::new(
                    Kind::Unhealthy,
                    format!("the import didn't report the errors on lines {:?}", planted.lines),
                ));
            }
            named =
                format!("{} errors were reported before any data was loaded; once they were fixed, ", lines.len() + 1);
        }
        let (arguments, _) = balances::write(&self.dir, name, wallets, false)?;
        let report: import::report::Report = arguments.report_of(&importer).await?;
        if report.check().is_err() {
            return Err(Failure::new(
                Kind::Unhealthy,
                format!("the import of {name} is incomplete:\n{}", report.text()),
            ));
        }
        Ok(format!("{named}{} balances were imported and reconciled", text::grouped(wallets.len() as u64)))
    }

    /// Adds two nodes, and makes voters of them in one change.
    pub async fn grow(&self) -> Result<String, Failure> {
        let nodes = &self.cluster.nodes[INITIAL_MEMBERS_COUNT..];
        self.confinement.separate_newcomers(nodes.len() as f64 / INITIAL_MEMBERS_COUNT as f64)?;
        self.start_nodes(nodes)?;
        for node in nodes {
            dev::wait_answering(&self.cluster, node, TIMEOUT).await?;
        }
        let peers: Vec<String> = nodes.iter().map(|node| node.peer.clone()).collect();
        let deadline = Instant::now() + TIMEOUT;
        // An operator types it again if the leader changes meanwhile.
        while let Err(failure) = member::add(&self.global, peers.clone(), true).await {
            if Instant::now() > deadline {
                return Err(failure);
            }
            sleep(Duration::from_millis(200)).await;
        }
        self.until_ready(nodes).await?;
        Ok(format!("two nodes joined, and the cluster now has {NODES_COUNT} voters"))
    }

    /// Cuts off the data centre of the leader for some time.
    pub async fn silence_leader(&self, lasts: Duration) -> Result<String, Failure> {
        let leader = dev::leader(&self.cluster, TIMEOUT).await?;
        let number = data_center(leader);
        let lost = self.cluster.nodes.iter().filter(|node| data_center(node) == number);
        let processes: Vec<ProcessHandle> = lost.filter_map(|node| self.cluster.process(node)).collect();
        let signal = |signal| processes.iter().try_for_each(|process| process.signal(signal));
        if let Some(network) = &self.setting.network {
            network.lose(Packets::All, &network::around(number, DATA_CENTERS.len()));
            sleep(lasts).await;
            network.repair();
        } else {
            signal(libc::SIGSTOP)?;
            sleep(lasts).await;
            signal(libc::SIGCONT)?;
        }
        Ok(match processes.len() {
            1 => format!("the leader, in {}, was unreachable", leader.data_center),
            count => {
                format!("{count} nodes in {}, including the leader, were unreachable", leader.data_center)
            }
        })
    }

    /// Kills an instance of the service, and starts it again.
    pub async fn kill_service(&self, lasts: Duration) -> Result<String, Failure> {
        let mut refusals = self.refusals_of_killed.get();
        refusals.add(&metrics_of(&self.services[0]).await?);
        self.refusals_of_killed.set(refusals);
        if let Some(process) = self.services[0].process.take() {
            process.kill()?;
        }
        sleep(lasts).await;
        self.start_service(0).await?;
        Ok("one of the two user-facing service instances was killed".into())
    }

    /// The rules that were broken, as the voucher service's own audit of the whole ledger finds. Waits until the
    /// service has finished or reversed the purchases that were interrupted.
    pub async fn breaches(&self) -> Result<Vec<String>, Failure> {
        #[derive(Deserialize)]
        struct Audit {
            breaches: Vec<String>,
        }
        let deadline = Instant::now() + SETTLED_MAX;
        loop {
            let output = self.run_program(&["audit", "--bank", &self.bank], &self.options(&self.reader, 0)).await?;
            let audit: Audit = serde_json::from_slice(&output.stdout).map_err(|_| failed("audit", &output))?;
            if audit.breaches.is_empty() || Instant::now() > deadline {
                return Ok(audit.breaches);
            }
            sleep(Duration::from_secs(1)).await;
        }
    }

    /// Describes the conditions under which the results were measured.
    pub fn machine(&self) -> String {
        let silence = if self.setting.network.is_some() { "packets are dropped" } else { "processes are paused" };
        format!(
            "Each node has {:.1} % of a CPU. During a data centre outage, {silence}.",
            self.confinement.cpu_percent / INITIAL_MEMBERS_COUNT as f64
        )
    }

    /// Waits until all nodes serve again.
    pub async fn recovered(&self) -> Result<(), Failure> {
        let runs = |node: &&Node| self.cluster.process(node).is_some();
        let nodes: Vec<Node> = self.cluster.nodes.iter().filter(runs).cloned().collect();
        self.until_ready(&nodes).await
    }
}

async fn metrics_of(service: &Service) -> Result<String, Failure> {
    match http::get(&service.metrics, "/metrics", TIMEOUT).await {
        Some((_, metrics)) => Ok(metrics),
        None => Err(Failure::general("failed to read the voucher service's metrics")),
    }
}

fn failed(command: &str, output: &Output) -> Failure {
    Failure::general(format!("jangbu-vouchers {command}: {}", String::from_utf8_lossy(&output.stderr).trim()))
}

/// The number of a node's data centre, from 1.
fn data_center(node: &Node) -> u64 {
    (node.id - 1) % DATA_CENTERS.len() as u64 + 1
}
