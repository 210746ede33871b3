//! `jangbu-vouchers`: serves vouchers, prepares the ledger for them, checks their rules, or simulates the bank.

use std::{
    fs::OpenOptions,
    io::{BufWriter, Read as _, Write as _},
    net::SocketAddr,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
    time::Duration,
};

use clap::{Args, Parser, Subcommand};
use futures_util::future::try_join_all;
use jangbu_client::{Client, ClientConfig, ClientError, EVENTS_MAX, QueryFilter, system_clock, system_entropy};
use jangbu_proto::json::parse_number;
use jangbu_shared::{
    atomic_file,
    credentials::{Credentials, plain_text},
};
use jangbu_vouchers::{
    api::{self, Access, Api},
    audit::Audit,
    bank::http::{self, HttpBank},
    opening::Import,
    recovery::ABANDONED_AFTER,
    secret::Secret,
    service::{Failure, PURCHASES_MAX, Vouchers},
    terms::Scheme,
};
use tokio::{
    net::{TcpListener, TcpSocket, lookup_host},
    runtime,
    signal::unix::{SignalKind, signal},
    sync::Semaphore,
    time::{MissedTickBehavior, interval, sleep},
};

type Error = Box<dyn std::error::Error + Send + Sync>;

/// Connections that may wait to be accepted. A crowd exceeds the default of 128, and TCP then tries again only after a second.
const BACKLOG: u32 = 4_096;

/// Ready sockets that an idle worker, and a busy one, take from the kernel at once. tokio's default of 1,024 overflows a worker's
/// queue of 256 tasks into one that is seldom polled. Under overload, each step of an admitted request (its batch, the connection
/// to the ledger, its response) would wait there behind thousands of requests that will be refused.
const IO_EVENTS_MAX: usize = 128;
const BUSY_IO_EVENTS_MAX: usize = 8;

const RECOVER_EVERY: Duration = Duration::from_secs(5);
const CHECK_SECRET_EVERY: Duration = Duration::from_millis(500);

/// A service for digital gift vouchers on top of Jangbu.
#[derive(Parser)]
#[command(version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Writes a new secret to a file that only its owner can read: the service's secret, or the token of a gateway.
    NewSecret {
        /// It must not exist yet.
        file: PathBuf,
    },
    /// Records the secret's check value, opens the accounts of the service and of merchants, and pays the budgets in. May be repeated.
    Setup {
        #[command(flatten)]
        cluster: Cluster,
        /// A file with the number of a merchant on each line; `-`: standard input.
        #[arg(long)]
        merchants: Option<PathBuf>,
    },
    /// Serves the HTTP API and the web page. Any number of instances may run.
    Serve {
        #[command(flatten)]
        cluster: Cluster,
        #[command(flatten)]
        options: ServeOptions,
    },
    /// Converts the lots of another operator to accounts.csv and transfers.csv for `jangbu import`, and counts those that aren't
    /// refundable. Changes nothing in the ledger.
    PrepareImport {
        #[command(flatten)]
        cluster: Cluster,
        /// CSV with the header wallet,lot,remaining,purchase_amount,subsidy,purchase_day; `-`: standard input. A lot whose last
        /// three cells are empty isn't refundable.
        lots: PathBuf,
        /// The directory for the two files. It must not exist yet.
        #[arg(long)]
        out: PathBuf,
    },
    /// Prints the ledger's ids of wallets or merchants as CSV, for imports and settlement.
    Ids {
        #[command(flatten)]
        cluster: Cluster,
        /// A file with the number of a wallet on each line; `-`: standard input.
        #[arg(long, required_unless_present = "merchants", conflicts_with = "merchants")]
        wallets: Option<PathBuf>,
        /// The same with numbers of merchants.
        #[arg(long)]
        merchants: Option<PathBuf>,
    },
    /// Checks the rules over the whole ledger. Exit code 1 if one is violated.
    Audit {
        #[command(flatten)]
        cluster: Cluster,
        /// Compares with what this (simulated) bank has moved; only while nothing is in progress.
        #[arg(long)]
        bank: Option<String>,
    },
    /// Simulates the bank. Its state is in memory only.
    Bank {
        #[arg(long, default_value = "127.0.0.1:7500")]
        listen: String,
    },
}

#[derive(Args)]
struct ServeOptions {
    /// host:port for users and merchants; behind the gateway that authenticates them and ends TLS.
    #[arg(long, default_value = "127.0.0.1:7600")]
    listen: String,
    /// A file with the bearer token of that gateway, from `new-secret`.
    #[arg(long, required_unless_present = "dev")]
    gateway_token_file: Option<PathBuf>,
    /// host:port for the operator. Default: the operator's routes aren't served.
    #[arg(long)]
    operator_listen: Option<String>,
    /// A file with the bearer token for that listener, from `new-secret`.
    #[arg(long, requires = "operator_listen")]
    operator_token_file: Option<PathBuf>,
    /// A host name, without port, by which callers reach the service. May be repeated; names of loopback are always accepted.
    #[arg(long)]
    host: Vec<String>,
    /// Development mode: no gateway and no tokens; any caller, and the page, chooses its actor. On loopback only.
    #[arg(long, conflicts_with_all = ["gateway_token_file", "operator_token_file", "host"])]
    dev: bool,
    /// The address of the (simulated) bank.
    #[arg(long, default_value = "127.0.0.1:7500")]
    bank: String,
    /// Concurrency limit of payments; further ones are refused.
    #[arg(long, default_value_t = 256)]
    payments_max: usize,
    /// Concurrency limit of purchases, refunds and compensations. Low, as each takes several calls to the
    /// ledger, and one that fails half-way must be reversed. Raise it for a slow bank.
    #[arg(long, default_value_t = PURCHASES_MAX)]
    purchases_max: usize,
    /// Concurrency limit of inquiries; further ones are refused.
    #[arg(long, default_value_t = 256)]
    inquiries_max: usize,
}

#[derive(Args)]
struct Cluster {
    /// Client addresses of the nodes, host:port, separated by commas; the first is preferred.
    #[arg(long, required = true, value_delimiter = ',', env = "JANGBU_ENDPOINTS")]
    endpoints: Vec<String>,
    #[command(flatten)]
    credentials: Credentials,
    /// The deadline of each call to the ledger, in milliseconds; inquiries have two seconds. Under overload it bounds
    /// payment latency. Default: 1,000 to serve, else 10,000.
    #[arg(long)]
    timeout_ms: Option<u64>,
    /// Disables client-side batching of calls to the ledger. For experiments.
    #[arg(long)]
    no_batching: bool,
    /// The terms of the scheme (TOML).
    #[arg(long)]
    terms: PathBuf,
    /// The file with the secret from which all ids in the ledger are derived. Back it up: without it no wallet can be found.
    #[arg(long, env = "JANGBU_VOUCHERS_SECRET_FILE")]
    secret_file: PathBuf,
}

impl Cluster {
    fn connect(&self) -> Result<Client, Error> {
        let deadline = Duration::from_millis(self.timeout_ms.unwrap_or(10_000));
        let config = ClientConfig {
            deadline,
            batching: !self.no_batching,
            transport: self.credentials.transport()?.unwrap_or_else(plain_text),
            ..ClientConfig::default()
        };
        Ok(Client::connect(&self.endpoints, config)?)
    }

    fn scheme(&self) -> Result<Scheme, Error> {
        Ok(Scheme::parse(&read(&self.terms)?).map_err(|error| format!("{}: {error}", self.terms.display()))?)
    }

    fn vouchers(&self, bank: &str) -> Result<Vouchers<Client, HttpBank>, Error> {
        let (bank, secret) = (HttpBank::new(bank.into()), secret(&self.secret_file)?);
        Ok(Vouchers::new(self.connect()?, bank, self.scheme()?, &secret, system_clock(), system_entropy()))
    }
}

fn main() -> ExitCode {
    tracing_subscriber::fmt().with_ansi(false).with_writer(std::io::stderr).init();
    let runtime = runtime::Builder::new_multi_thread()
        .enable_all()
        .max_io_events_per_tick(IO_EVENTS_MAX)
        .max_io_events_per_busy_tick(BUSY_IO_EVENTS_MAX)
        .build();
    match runtime.map_err(Error::from).and_then(|runtime| runtime.block_on(run(Cli::parse().command))) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(command: Command) -> Result<ExitCode, Error> {
    match command {
        Command::NewSecret { file } => new_secret(&file).map_err(|error| format!("{}: {error}", file.display()))?,
        Command::Setup { cluster, merchants } => {
            let merchants = merchants.map_or(Ok(Vec::new()), |path| numbers(&path))?;
            cluster.vouchers("")?.set_up(&merchants).await?;
            println!("{} merchants and the accounts of the service are open", merchants.len());
        }
        Command::Serve { cluster, options } => serve(cluster, options).await?,
        Command::PrepareImport { cluster, lots, out } => prepare_import(&cluster, &lots, &out).await?,
        Command::Ids { cluster, wallets, merchants } => print_ids(&cluster, wallets, merchants).await?,
        Command::Audit { cluster, bank } => return audit(&cluster, bank).await,
        Command::Bank { listen } => http::serve(bind(resolve(&listen).await?, "")?, system_entropy()).await?,
    }
    Ok(ExitCode::SUCCESS)
}

fn new_secret(path: &Path) -> std::io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    writeln!(file, "{}", Secret::generate())?;
    file.sync_all()
}

async fn serve(mut cluster: Cluster, options: ServeOptions) -> Result<(), Error> {
    cluster.timeout_ms.get_or_insert(1_000);
    let listeners = options.listeners(&secret(&cluster.secret_file)?).await?;
    let vouchers = cluster.vouchers(&options.bank)?;
    await_secret_check(&vouchers).await?;
    let bounds = [options.payments_max, options.purchases_max, options.inquiries_max];
    let [payments, purchases, inquiries] = bounds.map(Semaphore::new);
    let api = Arc::new(Api { vouchers, payments, purchases, inquiries });
    tokio::spawn(recover(api.clone()));
    let mut servers = Vec::new();
    for (address, access) in listeners {
        let mut stop = signal(SignalKind::terminate())?;
        let socket = bind(address, if access.is_for_operator { "operator: " } else { "" })?;
        servers.push(api::serve(socket, api.clone(), access, async move { _ = stop.recv().await }));
    }
    try_join_all(servers).await?;
    Ok(())
}

impl ServeOptions {
    /// Returns the address of each listener, and who may call it.
    async fn listeners(&self, service_secret: &Secret) -> Result<Vec<(SocketAddr, Access)>, Error> {
        let public = (Some(&self.listen), &self.gateway_token_file, false);
        let operator = (self.operator_listen.as_ref(), &self.operator_token_file, true);
        let (mut listeners, mut secrets) = (Vec::new(), vec![service_secret.clone()]);
        for (address, token_file, is_for_operator) in [public, operator] {
            let Some(address) = address else { continue };
            let (address, token) = (resolve(address).await?, token_file.as_deref().map(secret).transpose()?);
            match &token {
                None if !self.dev => return Err("--operator-listen needs --operator-token-file".into()),
                None if !address.ip().is_loopback() => {
                    return Err(
                        format!("--dev lets any caller choose its actor, and {address} isn't on loopback").into()
                    );
                }
                None => {}
                Some(token) if secrets.contains(token) => {
                    return Err("the secret and the tokens must all differ".into());
                }
                Some(token) => secrets.push(token.clone()),
            }
            listeners.push((address, Access { is_for_operator, token, hosts: self.host.clone() }));
        }
        Ok(listeners)
    }
}

/// Checks the secret as soon as a node answers: the service may start before its cluster does.
async fn await_secret_check(vouchers: &Vouchers<Client, HttpBank>) -> Result<(), Failure> {
    loop {
        match vouchers.check_secret().await {
            Err(Failure::Ledger(error @ (ClientError::Unavailable { .. } | ClientError::Overloaded { .. }))) => {
                tracing::warn!(%error, "the check of the secret will be tried again");
                sleep(CHECK_SECRET_EVERY).await;
            }
            checked => return checked,
        }
    }
}

/// Finishes what interrupted operations left, of this instance and of others.
async fn recover(api: Arc<Api>) {
    let mut due = interval(RECOVER_EVERY);
    due.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        due.tick().await;
        match api.vouchers.recover(ABANDONED_AFTER).await {
            Ok(recovered) if recovered != Default::default() => tracing::info!(?recovered, "recovery"),
            Ok(_) => {}
            Err(error) => tracing::warn!(%error, "recovery will be tried again"),
        }
    }
}

async fn prepare_import(cluster: &Cluster, lots: &Path, out: &Path) -> Result<(), Error> {
    let vouchers = cluster.vouchers("")?;
    vouchers.check_secret().await?;
    let invalid = |problems: Vec<String>| {
        format!("{} is invalid, and nothing was written:\n{}", lots.display(), problems.join("\n"))
    };
    let import = Import::read(&read(lots)?, &vouchers.chart, &vouchers.scheme, vouchers.today()).map_err(invalid)?;
    let above_cap = vouchers.lots_above_cap(&import).await?;
    if !above_cap.is_empty() {
        return Err(invalid(above_cap).into());
    }
    let write = |name: &str, csv: String| atomic_file::create(&out.join(name), csv.as_bytes(), 0o600);
    std::fs::create_dir(out)
        .and_then(|()| write("accounts.csv", import.accounts_csv()))
        .and_then(|()| write("transfers.csv", import.transfers_csv()))
        .map_err(|error| format!("{}: {error}", out.display()))?;
    println!("{}", import.summary());
    Ok(())
}

async fn print_ids(cluster: &Cluster, wallets: Option<PathBuf>, merchants: Option<PathBuf>) -> Result<(), Error> {
    let vouchers = cluster.vouchers("")?;
    vouchers.check_secret().await?;
    let (chart, mut output) = (&vouchers.chart, BufWriter::new(std::io::stdout().lock()));
    if let Some(wallets) = wallets.as_deref().map(numbers).transpose()? {
        writeln!(output, "wallet,account_id,trust_account_id,opening_transfer_id")?;
        for number in wallets {
            let account = chart.wallet(number);
            writeln!(output, "{number},{account},{},{}", chart.trust, chart.opening_id(account))?;
        }
    }
    if let Some(merchants) = merchants.as_deref().map(numbers).transpose()? {
        writeln!(output, "merchant,account_id")?;
        for number in merchants {
            writeln!(output, "{number},{}", chart.merchant(number))?;
        }
    }
    Ok(output.flush()?)
}

async fn audit(cluster: &Cluster, bank: Option<String>) -> Result<ExitCode, Error> {
    let (client, vouchers) = (cluster.connect()?, cluster.vouchers("")?);
    vouchers.check_secret().await?;
    let mut audit = Audit::new(&vouchers.scheme, &vouchers.chart);
    let mut filter = QueryFilter { ledger: vouchers.scheme.ledger, limit: EVENTS_MAX as u32, ..QueryFilter::default() };
    loop {
        let page = client.query_transfers(&filter).await?.value;
        page.items.iter().for_each(|transfer| audit.transfer(transfer));
        match page.items.last().map_or(0, |last| last.timestamp).max(page.scanned_to) {
            0 => break,
            reached => filter.timestamp_min = reached + 1,
        }
    }
    let statement = match bank {
        Some(address) => Some(HttpBank::new(address).statement().await?),
        None => None,
    };
    let report = audit.finish(statement);
    println!("{}", serde_json::to_string_pretty(&report)?);
    Ok(if report.breaches.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

async fn resolve(address: &str) -> Result<SocketAddr, Error> {
    let mut found = lookup_host(address).await.map_err(|error| format!("{address}: {error}"))?;
    Ok(found.next().ok_or_else(|| format!("{address}: the name has no address"))?)
}

/// Listens, and prints the address after `label`.
fn bind(address: SocketAddr, label: &str) -> Result<TcpListener, Error> {
    let listen = || {
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        socket.listen(BACKLOG)
    };
    let listener = listen().map_err(|error| format!("{address}: {error}"))?;
    println!("{label}listening on {}", listener.local_addr()?);
    Ok(listener)
}

fn numbers(path: &Path) -> Result<Vec<u128>, Error> {
    let number = |(index, line): (usize, &str)| {
        parse_number(line.trim()).map_err(|error| format!("{}, line {}: {error}", path.display(), index + 1).into())
    };
    read(path)?.lines().enumerate().map(number).collect()
}

fn secret(path: &Path) -> Result<Secret, Error> {
    Ok(Secret::parse(&read(path)?).map_err(|error| format!("{}: {error}", path.display()))?)
}

fn read(path: &Path) -> Result<String, Error> {
    let mut text = String::new();
    let read = match path.as_os_str() == "-" {
        true => std::io::stdin().read_to_string(&mut text),
        false => std::fs::File::open(path).and_then(|mut file| file.read_to_string(&mut text)),
    };
    read.map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(text)
}
