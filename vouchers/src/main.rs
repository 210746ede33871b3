//! `jangbu-vouchers`: serves vouchers, prepares the ledger for them, checks their rules, or simulates the bank.

use std::{
    io::Read as _,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
    time::Duration,
};

use clap::{Args, Parser, Subcommand};
use jangbu_client::{
    CertificateFiles, ChangeEventsFilter, Client, ClientAuth, ClientConfig, EVENTS_MAX, TcpTransport, TlsCredentials,
    TlsFiles, TlsTransport, Transport, system_clock, system_entropy,
};
use jangbu_proto::token::BearerToken;
use jangbu_vouchers::{
    api::{self, Api},
    audit::Audit,
    bank::http::{self, HttpBank},
    recovery::ABANDONED_AFTER,
    service::{PURCHASES_MAX, Vouchers},
    terms::Scheme,
};
use tokio::{
    net::{TcpListener, TcpSocket, lookup_host},
    signal::unix::{SignalKind, signal},
    sync::Semaphore,
    time::{MissedTickBehavior, interval},
};

type Error = Box<dyn std::error::Error + Send + Sync>;

/// Connections that may wait to be accepted. A crowd exceeds the default of 128, and TCP then tries again only after a second.
const BACKLOG: u32 = 4_096;

const RECOVER_EVERY: Duration = Duration::from_secs(5);

/// A service for digital gift vouchers on top of Jangbu.
#[derive(Parser)]
#[command(version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Opens the accounts of the service and of merchants, and pays the budgets in. May be repeated.
    Setup {
        #[command(flatten)]
        cluster: Cluster,
        /// A file with the number of a merchant on each line; `-`: standard input.
        #[arg(long)]
        merchants: Option<PathBuf>,
    },
    /// Serves the HTTP API and the page for people. As many instances as you like.
    Serve {
        #[command(flatten)]
        cluster: Cluster,
        /// host:port; behind what authenticates people and ends TLS.
        #[arg(long, default_value = "127.0.0.1:7600")]
        listen: String,
        /// The address of the (simulated) bank.
        #[arg(long, default_value = "127.0.0.1:7500")]
        bank: String,
        /// Payments in progress at once; more are refused.
        #[arg(long, default_value_t = 256)]
        payments_max: usize,
        /// Purchases, refunds and compensations in progress at once; more are refused. Few, as each takes several calls to the
        /// ledger, and one that fails half-way must be reversed. More for a slow bank.
        #[arg(long, default_value_t = PURCHASES_MAX)]
        purchases_max: usize,
        /// Inquiries in progress at once; more are refused.
        #[arg(long, default_value_t = 256)]
        inquiries_max: usize,
    },
    /// Checks the rules over the whole ledger. Ends with 1 if one is broken.
    Audit {
        #[command(flatten)]
        cluster: Cluster,
        /// Compares with what this (simulated) bank has moved; only while nothing is in progress.
        #[arg(long)]
        bank: Option<String>,
    },
    /// Simulates the bank. It forgets everything when it ends.
    Bank {
        #[arg(long, default_value = "127.0.0.1:7500")]
        listen: String,
    },
}

#[derive(Args)]
struct Cluster {
    /// Client addresses of the nodes, host:port, separated by commas; the first is preferred.
    #[arg(long, required = true, value_delimiter = ',', env = "JANGBU_ENDPOINTS")]
    endpoints: Vec<String>,
    /// The certificate authority that signed the nodes' certificates (PEM). Default: plain text.
    #[arg(long, env = "JANGBU_CA")]
    ca: Option<PathBuf>,
    /// The service's client certificate (PEM), for the roles reader and writer.
    #[arg(long, requires_all = ["ca", "key"], env = "JANGBU_CERT")]
    cert: Option<PathBuf>,
    /// Its private key (PEM).
    #[arg(long, requires = "cert", env = "JANGBU_KEY")]
    key: Option<PathBuf>,
    /// A file with a bearer token, to use instead of a certificate.
    #[arg(long, requires = "ca", env = "JANGBU_TOKEN_FILE")]
    token_file: Option<PathBuf>,
    /// The time limit of each call to the ledger, in milliseconds; inquiries have two seconds. Under overload it decides how long
    /// payments take. Default: 1,000 to serve, else 10,000.
    #[arg(long)]
    timeout_ms: Option<u64>,
    /// Sends each call to the ledger by itself, however many wait. For experiments.
    #[arg(long)]
    no_batching: bool,
    /// The terms of the scheme (TOML).
    #[arg(long)]
    terms: PathBuf,
}

impl Cluster {
    fn connect(&self) -> Result<Client, Error> {
        let deadline = Duration::from_millis(self.timeout_ms.unwrap_or(10_000));
        let config = ClientConfig {
            deadline,
            batching: !self.no_batching,
            transport: self.transport()?,
            ..ClientConfig::default()
        };
        Ok(Client::connect(&self.endpoints, config)?)
    }

    fn transport(&self) -> Result<Arc<dyn Transport>, Error> {
        let plain = Arc::new(TcpTransport);
        let Some(authority) = self.ca.clone() else { return Ok(plain) };
        let own = self.cert.clone().zip(self.key.clone());
        let own = own.map(|(certificate, key)| CertificateFiles { certificate, key });
        let credentials = TlsCredentials::open(TlsFiles { authority, own }, ClientAuth::Optional, None)?;
        let tls = TlsTransport::to_hosts(plain, credentials);
        Ok(match &self.token_file {
            Some(path) => Arc::new(tls.with_token(BearerToken::parse(read(path)?.trim())?.to_secret())),
            None => Arc::new(tls),
        })
    }

    fn scheme(&self) -> Result<Scheme, Error> {
        Ok(Scheme::parse(&read(&self.terms)?).map_err(|error| format!("{}: {error}", self.terms.display()))?)
    }

    fn vouchers(&self, bank: &str) -> Result<Vouchers<Client, HttpBank>, Error> {
        let bank = HttpBank::new(bank.into());
        Ok(Vouchers::new(self.connect()?, bank, self.scheme()?, system_clock(), system_entropy()))
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    tracing_subscriber::fmt().with_ansi(false).with_writer(std::io::stderr).init();
    match run(Cli::parse().command).await {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(command: Command) -> Result<ExitCode, Error> {
    match command {
        Command::Setup { cluster, merchants } => {
            let merchants = merchants.map_or(Ok(Vec::new()), |path| numbers(&path))?;
            cluster.vouchers("")?.set_up(&merchants).await?;
            println!("{} merchants and the accounts of the service are open", merchants.len());
        }
        Command::Serve { mut cluster, listen, bank, payments_max, purchases_max, inquiries_max } => {
            cluster.timeout_ms.get_or_insert(1_000);
            let [payments, purchases, inquiries] = [payments_max, purchases_max, inquiries_max].map(Semaphore::new);
            let api = Arc::new(Api { vouchers: cluster.vouchers(&bank)?, payments, purchases, inquiries });
            tokio::spawn(recover(api.clone()));
            let mut stop = signal(SignalKind::terminate())?;
            api::serve(bind(&listen).await?, api, async move { _ = stop.recv().await }).await?;
        }
        Command::Audit { cluster, bank } => return audit(&cluster, bank).await,
        Command::Bank { listen } => http::serve(bind(&listen).await?, system_entropy()).await?,
    }
    Ok(ExitCode::SUCCESS)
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

async fn audit(cluster: &Cluster, bank: Option<String>) -> Result<ExitCode, Error> {
    let (client, scheme) = (cluster.connect()?, cluster.scheme()?);
    let mut audit = Audit::new(&scheme);
    let mut filter = ChangeEventsFilter { limit: EVENTS_MAX as u32, ..ChangeEventsFilter::default() };
    loop {
        let events = client.get_change_events(&filter).await?.value;
        let Some(last) = events.last() else { break };
        filter.timestamp_min = last.timestamp + 1;
        events.iter().for_each(|event| audit.event(event));
    }
    let statement = match bank {
        Some(address) => Some(HttpBank::new(address).statement().await?),
        None => None,
    };
    let report = audit.finish(statement);
    println!("{}", serde_json::to_string_pretty(&report)?);
    Ok(if report.breaches.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

async fn bind(address: &str) -> Result<TcpListener, Error> {
    let listen = async {
        let address = lookup_host(address).await?.next().ok_or(std::io::ErrorKind::AddrNotAvailable)?;
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        socket.listen(BACKLOG)
    };
    let listener = listen.await.map_err(|error| format!("{address}: {error}"))?;
    println!("listening on {}", listener.local_addr()?);
    Ok(listener)
}

fn numbers(path: &Path) -> Result<Vec<u128>, Error> {
    let number = |line: &str| line.trim().parse().map_err(|_| format!("`{line}` is no number of a merchant").into());
    read(path)?.lines().map(number).collect()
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
