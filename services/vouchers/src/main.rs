//! `jangbu-vouchers`: serves vouchers, prepares the ledger for them, prints notes, pays merchants, checks their rules,
//! or simulates the bank.

mod commands;

use std::{
    fmt::Write as _,
    io::{Read as _, Write as _},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::{Arc, OnceLock},
    time::Duration,
};

use clap::{Arg, Args, Parser, Subcommand};
use futures_util::future::try_join_all;
use jangbu_client::{Client, ClientConfig, ClientError, EVENTS_MAX, QueryFilter, system_clock, system_entropy};
use jangbu_program::{
    atomic_file, connection,
    credentials::open_token_file,
    failure::{self, Kind},
    interruption::{self, signalled},
    metrics::{MeteredAllocator, MetricsListener},
    output::Stdout,
    program::{self, print},
    small_file::{self, read_secret},
    text,
};
use jangbu_vouchers::{
    api::{self, Access, Api},
    audit::Audit,
    bank::http::{self, HttpBank},
    chart, lists,
    metrics::Metrics,
    notices::Notices,
    opening::{self, Import},
    recovery::ABANDONED_AFTER,
    secret::Secret,
    service::{Failure, PURCHASES_MAX, Shop, Vouchers},
    status::{ROUND, Status},
    terms::Scheme,
};
use serde_json::json;
use tokio::{
    net::{TcpListener, TcpSocket, lookup_host},
    runtime,
    sync::Semaphore,
    time::{MissedTickBehavior, interval, sleep},
};

#[global_allocator]
static ALLOCATOR: MeteredAllocator = MeteredAllocator;

type Error = Box<dyn std::error::Error + Send + Sync>;

/// How long `expire` and `settle` repeat a call that fails for a transient reason, before they give up.
const JOB_RETRY_TIMEOUT: Duration = Duration::from_secs(600);

/// The number of connections that may wait to be accepted. A crowd exceeds the default of 128, and TCP then tries again
/// only after a second.
const BACKLOG: u32 = 4_096;

/// The number of ready sockets that an idle worker, and a busy one, take from the kernel at once. tokio's default of
/// 1,024 overflows a worker's queue of 256 tasks into one that is seldom polled. Under overload, each step of an
/// admitted request (its batch, the connection to the ledger, its response) would wait there behind thousands of
/// requests that will be refused.
const IO_EVENTS_MAX: usize = 128;
const BUSY_IO_EVENTS_MAX: usize = 8;

const RECOVER_EVERY: Duration = Duration::from_secs(5);
const CHECK_SECRET_EVERY: Duration = Duration::from_millis(500);

/// A gift voucher service built on Jangbu.
#[derive(Parser)]
#[command(version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Write a new secret to a file that only its owner can read. Use it as the service's secret or as a gateway token.
    NewSecret {
        /// The file to create. It must not already exist.
        file: PathBuf,
    },
    /// Record the secret's check value, open the service and merchant accounts, and fund the budgets. Safe to repeat.
    Setup {
        #[command(flatten)]
        cluster: Cluster,
        /// A CSV file without a header, or `-` for standard input. Each row has the form `12`, `12,Shop name`, or
        /// `12/5,Shop name`, where 5 is the trade number. The name and trade can't be changed later.
        #[arg(long)]
        merchants: Option<PathBuf>,
    },
    /// Serve the HTTP API and the web pages. You can run any number of instances.
    #[command(mut_arg("timeout", payment_deadline))]
    Serve {
        #[command(flatten)]
        cluster: Cluster,
        #[command(flatten)]
        options: Box<ServeOptions>,
    },
    /// Print, cancel and expire paper notes.
    #[command(subcommand)]
    Paper(commands::Paper),
    /// Move the value of expired digital vouchers to the budget. Run this daily. Exits with code 7 if a wallet was
    /// skipped.
    Expire(commands::Expire),
    /// Pay merchants the amounts due and print the payout file for the bank, or book the bank's response.
    Settle(commands::Settle),
    /// Convert lots from another operator to accounts.csv and transfers.csv for `jangbu import`, and count the lots
    /// that aren't refundable. Doesn't modify the ledger.
    PrepareImport {
        #[command(flatten)]
        cluster: Cluster,
        /// A CSV file with the columns wallet, lot, remaining, purchase_amount, subsidy and purchase_day, or `-` for
        /// standard input. A lot without the last three values isn't refundable.
        lots: PathBuf,
        /// The directory to write the two files to. It must not already exist.
        #[arg(long)]
        out: PathBuf,
    },
    /// Print the ledger ids of wallets or merchants as CSV, for imports and freezes.
    Ids {
        #[command(flatten)]
        cluster: Cluster,
        /// A file with one wallet number per line, or `-` for standard input.
        #[arg(long, required_unless_present = "merchants", conflicts_with = "merchants")]
        wallets: Option<PathBuf>,
        /// A file of merchants, in the same format as for `setup`.
        #[arg(long)]
        merchants: Option<PathBuf>,
        /// Write the wallets' ids to this new file, which only its owner can read, and add opening_transfer_id. Anyone
        /// who has an unused opening_transfer_id and write access to the ledger can credit that wallet up to the
        /// holding cap.
        #[arg(long, value_name = "FILE", conflicts_with = "merchants")]
        out: Option<PathBuf>,
    },
    /// Check the entire ledger against the rules. Exits with code 3 if a rule is violated.
    Audit {
        #[command(flatten)]
        cluster: Cluster,
        /// Compare the ledger with the records of this (simulated) bank. Use this only while no operations are in
        /// progress.
        #[arg(long)]
        bank: Option<String>,
    },
    /// Simulate the bank. Its state is kept only in memory.
    Bank {
        #[arg(long, default_value = "127.0.0.1:7500")]
        listen: String,
    },
}

fn payment_deadline(timeout: Arg) -> Arg {
    timeout.default_value("1s").help("Deadline for each call (inquiries use 2s). Limits payment latency under overload")
}

#[derive(Args)]
struct ServeOptions {
    /// The host:port for users and merchants. Put it behind a gateway that authenticates them and terminates TLS.
    #[arg(long, default_value = "127.0.0.1:7600")]
    listen: String,
    /// A file containing that gateway's bearer token, created by `new-secret`.
    #[arg(long, required_unless_present = "dev")]
    gateway_token_file: Option<PathBuf>,
    /// The host:port for the operator. By default, the operator routes aren't served.
    #[arg(long)]
    operator_listen: Option<String>,
    /// A file containing the bearer token for the operator listener, created by `new-secret`.
    #[arg(long, requires = "operator_listen")]
    operator_token_file: Option<PathBuf>,
    /// A host name, without a port, that callers use to reach the service. May be repeated. Loopback names are always
    /// accepted.
    #[arg(long)]
    host: Vec<String>,
    /// Development mode, without a gateway or tokens. Callers, including the web pages, can act as any actor. Allowed
    /// only on loopback addresses.
    #[arg(long, conflicts_with_all = ["gateway_token_file", "operator_token_file", "host"])]
    dev: bool,
    /// The address of the (simulated) bank.
    #[arg(long, default_value = "127.0.0.1:7500")]
    bank: String,
    /// A TOML file containing the operator's notices. Each notice is a `[[notices]]` section with `at`, `ko`, `en`, and
    /// optionally `resolved = true`. The file is reloaded every three seconds. If it doesn't exist, no notices are
    /// shown.
    #[arg(long)]
    notice_file: Option<PathBuf>,
    /// Concurrency limit for payments. Requests over the limit are refused.
    #[arg(long, default_value_t = 256)]
    payments_max: usize,
    /// Concurrency limit for redemptions of notes. The default is low, so that retried redemptions can't starve
    /// payments.
    #[arg(long, default_value_t = 8)]
    redemptions_max: usize,
    /// Concurrency limit for purchases, refunds and compensations. The default is low because each of these requires
    /// several calls to the ledger, and must be reversed if it fails partway. Increase the limit if the bank is slow.
    #[arg(long, default_value_t = PURCHASES_MAX)]
    purchases_max: usize,
    /// Concurrency limit for inquiries and, separately, for note checks. Requests over the limit are refused.
    #[arg(long, default_value_t = 256)]
    inquiries_max: usize,
    #[command(flatten)]
    replicas: ReadReplicas,
    /// Close each connection after a response once it reaches about this age, such as 30s, so that a connection-level
    /// load balancer can use new instances. Default: no limit.
    #[arg(long, value_name = "DURATION", value_parser = text::duration)]
    connection_age_max: Option<Duration>,
    /// After a shutdown signal, fail /readyz but keep serving for this long, while the load balancer removes this
    /// instance.
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = text::duration)]
    shutdown_delay: Duration,
    #[command(flatten)]
    metrics: MetricsListener,
}

#[derive(Args, Default)]
struct ReadReplicas {
    /// A comma-separated list of read replica client addresses (host:port). The replicas serve balance and history
    /// inquiries. If they fail, the service falls back to --endpoints.
    #[arg(long, value_name = "ADDRESSES", value_delimiter = ',', env = "JANGBU_READ_ENDPOINTS")]
    read_endpoints: Vec<String>,
    /// A file containing a reader token for --read-endpoints. Read replicas never receive the token from --token-file,
    /// because a replica could replay it against a voter.
    #[arg(long, value_name = "FILE", env = "JANGBU_READ_TOKEN_FILE", hide_env_values = true)]
    read_token_file: Option<PathBuf>,
}

#[derive(Args)]
#[group(skip)] // clap names a group after its struct, and `nodes` has the same name
struct Cluster {
    #[command(flatten)]
    nodes: connection::Cluster,
    /// Disable client-side batching of calls to the ledger. Intended for experiments.
    #[arg(long)]
    no_batching: bool,
    #[command(flatten)]
    files: Files,
}

#[derive(Args)]
#[command(next_help_heading = None::<&str>)]
struct Files {
    /// The terms of the scheme (TOML).
    #[arg(long)]
    terms: PathBuf,
    /// The file containing the secret from which all ledger ids are derived. Back it up, because wallets can't be found
    /// without it.
    #[arg(long, env = "JANGBU_VOUCHERS_SECRET_FILE", hide_env_values = true)]
    secret_file: PathBuf,
}

impl Cluster {
    fn connect(&self, replicas: &ReadReplicas) -> Result<Client, Error> {
        let read_token_file = replicas.read_token_file.as_deref();
        let read_token = read_token_file.map(|path| open_token_file("--read-token-file", path)).transpose()?;
        let read_endpoints = replicas.read_endpoints.clone();
        let config = ClientConfig { batching: !self.no_batching, read_endpoints, read_token, ..self.nodes.config()? };
        Ok(Client::connect(&self.nodes.endpoints, config)?)
    }

    fn vouchers(&self, client: Client, bank: &str) -> Result<Vouchers<Client, HttpBank>, Error> {
        let bank = HttpBank::new(bank.into());
        let secret = self.files.secret()?;
        Ok(Vouchers::new(client, bank, self.files.scheme()?, &secret, system_clock(), system_entropy()))
    }

    /// Connects and checks the secret, for a command that needs no bank. Blocks on a node.
    async fn checked(&self) -> Result<Vouchers<Client, HttpBank>, Error> {
        let vouchers = self.vouchers(self.connect(&ReadReplicas::default())?, "")?;
        vouchers.check_secret().await?;
        Ok(vouchers)
    }

    /// Does what [`Self::checked`] does, for a job whose calls must wait out an overload or a failover.
    async fn checked_for_job(&self) -> Result<Vouchers<Client, HttpBank>, Error> {
        let client = self.connect(&ReadReplicas::default())?;
        // A wrong address or token is reported at once.
        match self.vouchers(client.clone(), "")?.check_secret().await {
            Ok(()) | Err(Failure::Ledger(ClientError::Overloaded { .. })) => {}
            Err(failure) => return Err(failure.into()),
        }
        let vouchers = self.vouchers(client.with_retry_timeout(JOB_RETRY_TIMEOUT), "")?;
        vouchers.check_secret().await?;
        Ok(vouchers)
    }
}

impl Files {
    fn scheme(&self) -> Result<Scheme, Error> {
        let scheme = Scheme::parse(&small_file::read_toml(&self.terms)?);
        Ok(scheme.map_err(|error| failure::Failure::usage(format!("{}: {error}", self.terms.display())))?)
    }

    fn secret(&self) -> Result<Secret, Error> {
        Ok(read_secret(&self.secret_file, Secret::parse)?)
    }
}

fn main() -> ExitCode {
    let mut runtime = runtime::Builder::new_multi_thread();
    runtime.max_io_events_per_tick(IO_EVENTS_MAX).max_io_events_per_busy_tick(BUSY_IO_EVENTS_MAX);
    program::service(&mut runtime, |cli: Cli| async move { run(cli.command).await.map_err(explain) })
}

/// Gives an error its exit code.
fn explain(error: Error) -> failure::Failure {
    if let Some(explained) = error.downcast_ref::<failure::Failure>() {
        return explained.clone();
    }
    if let Some(error) = error.downcast_ref::<ClientError>() {
        return connection::failure(error.clone());
    }
    let kind = match error.downcast_ref::<Failure>() {
        Some(Failure::Ledger(error)) => return connection::failure(error.clone()),
        Some(Failure::Refused(_) | Failure::Conflict(_) | Failure::Declined(_)) => Kind::Conflict,
        Some(Failure::WrongSecret | Failure::NotSetUp) => Kind::Conflict,
        Some(Failure::PartlyDone(_)) => Kind::OutcomeUnknown,
        _ => Kind::General,
    };
    failure::Failure::new(kind, error.to_string())
}

async fn run(command: Command) -> Result<(), Error> {
    match command {
        Command::NewSecret { file } => atomic_file::create_line(&file, 0o600, &Secret::generate())?,
        Command::Setup { cluster, merchants } => {
            let merchants = match merchants {
                Some(path) => lists::read_shops(&path)?,
                None => Vec::new(),
            };
            let vouchers = cluster.vouchers(cluster.connect(&ReadReplicas::default())?, "")?;
            vouchers.set_up(&[]).await?;
            vouchers.open_merchants(&merchants).await?;
            let text = format!("the service accounts and {} merchants are set up", merchants.len());
            print(&json!({"merchants": merchants.len()}), &text)?;
        }
        Command::Serve { cluster, options } => serve(cluster, *options).await?,
        Command::Paper(command) => command.run().await?,
        Command::Expire(command) => command.run().await?,
        Command::Settle(command) => command.run().await?,
        Command::PrepareImport { cluster, lots, out } => prepare_import(&cluster, &lots, &out).await?,
        Command::Ids { cluster, wallets, merchants, out } => write_ids(&cluster, wallets, merchants, out).await?,
        Command::Audit { cluster, bank } => audit(&cluster, bank).await?,
        Command::Bank { listen } => {
            let served = http::serve(bind(resolve(&listen).await?, false)?, system_entropy());
            interruption::until_signal(async { served.await.map_err(failure::Failure::from) }).await?;
        }
    }
    Ok(())
}

/// Runs the listeners, the status and recovery, until a signal arrives or the check of the secret fails.
async fn serve(cluster: Cluster, options: ServeOptions) -> Result<(), Error> {
    let _shutdown = interruption::graceful_shutdown("finishing the requests in progress");
    let listeners = options.listeners(&cluster.files.secret()?).await?;
    let client = cluster.connect(&options.replicas)?;
    let status = Status::default();
    status.set_notices(read_notices(options.notice_file.as_deref())?);
    let api = Arc::new(Api {
        vouchers: cluster.vouchers(client.without_read_endpoints(), &options.bank)?,
        inquirer: cluster.vouchers(client, "")?,
        payments: Semaphore::new(options.payments_max),
        redemptions: Semaphore::new(options.redemptions_max),
        purchases: Semaphore::new(options.purchases_max),
        inquiries: Semaphore::new(options.inquiries_max),
        checks: Semaphore::new(options.inquiries_max),
        status,
        metrics: Metrics::default(),
        connection_age_max: options.connection_age_max,
        secret_checked: OnceLock::new(),
        shutting_down: OnceLock::new(),
    });
    let scraped = api.clone();
    options.metrics.serve(move || scraped.metrics.registry(&scraped.status.report())).await?;

    // If no node answers, the status and the pages are served meanwhile.
    if check_secret(&api).await? {
        api.status.end_round(api.probe().await);
    }
    tokio::spawn(keep_status(api.clone(), options.notice_file));

    let mut servers = Vec::new();
    for (address, access) in listeners {
        let socket = bind(address, access.is_for_operator)?;
        servers.push(api::serve(socket, api.clone(), access, shutdown(api.clone(), options.shutdown_delay)));
    }
    tokio::select! {
        served = try_join_all(servers) => Ok(served.map(drop)?),
        failure = recover(&api) => Err(failure.into()),
    }
}

/// Waits for a signal, announces the shutdown to callers, and returns after `delay`, when the listeners are to close.
async fn shutdown(api: Arc<Api>, delay: Duration) {
    signalled().await;
    _ = api.shutting_down.set(());
    sleep(delay).await;
}

impl ServeOptions {
    /// Returns the address of each listener, and who may call it. Each listener needs a token of its own, except in
    /// development mode, which is confined to loopback.
    async fn listeners(&self, service_secret: &Secret) -> Result<Vec<(SocketAddr, Access)>, Error> {
        let usage = |message: &str| Err(Error::from(failure::Failure::usage(message)));
        let public = (Some(&self.listen), &self.gateway_token_file, false);
        let operator = (self.operator_listen.as_ref(), &self.operator_token_file, true);
        let mut listeners = Vec::new();
        let mut secrets = vec![service_secret.clone()];
        for (address, token_file, is_for_operator) in [public, operator] {
            let Some(address) = address else { continue };
            let address = resolve(address).await?;
            let token = token_file.as_deref().map(|path| read_secret(path, Secret::parse)).transpose()?;
            match &token {
                None if !self.dev => return usage("--operator-listen requires --operator-token-file"),
                None if !address.ip().is_loopback() => {
                    return usage(&format!(
                        "--dev lets any caller choose its actor, but {address} isn't a loopback address"
                    ));
                }
                None => {}
                Some(token) if secrets.contains(token) => {
                    return usage("the secret and the tokens must all be different");
                }
                Some(token) => secrets.push(token.clone()),
            }
            listeners.push((address, Access { is_for_operator, token, hosts: self.host.clone() }));
        }
        Ok(listeners)
    }
}

/// Checks the secret against the ledger, and then lets the API serve. Returns false if no node answers: the service may
/// start before its cluster does.
async fn check_secret(api: &Api) -> Result<bool, Failure> {
    match api.vouchers.check_secret().await {
        Ok(()) => _ = api.secret_checked.set(()),
        Err(Failure::Ledger(error @ (ClientError::Unavailable { .. } | ClientError::Overloaded { .. }))) => {
            tracing::warn!(%error, "failed to verify the secret; will retry");
        }
        Err(failure) => return Err(failure),
    }
    Ok(api.secret_checked.get().is_some())
}

/// Once in each round, reloads the operator's notices, probes the dependencies and updates the status. Never returns.
async fn keep_status(api: Arc<Api>, notice_file: Option<PathBuf>) {
    let mut due = interval(ROUND);
    due.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        due.tick().await;
        match read_notices(notice_file.as_deref()) {
            Ok(notices) => api.status.set_notices(notices),
            Err(error) => tracing::error!(%error, "failed to reload the notices; the previous ones are still served"),
        }
        api.status.end_round(api.probe().await);
    }
}

/// Reads the operator's notices. There are none if the file doesn't exist.
fn read_notices(path: Option<&Path>) -> Result<Notices, Error> {
    let Some(path) = path else { return Ok(Notices::default()) };
    if matches!(path.try_exists(), Ok(false)) {
        return Ok(Notices::default());
    }
    // The limit on a small file's size also bounds the responses, which any caller can request.
    let notices = small_file::read(path)?.parse::<Notices>();
    Ok(notices.map_err(|error| failure::Failure::usage(format!("{}: {error}", path.display())))?)
}

/// Finishes what interrupted operations left, of this instance and of others. Returns only if the check of the secret
/// fails.
async fn recover(api: &Api) -> Failure {
    while api.secret_checked.get().is_none() {
        sleep(CHECK_SECRET_EVERY).await;
        if let Err(failure) = check_secret(api).await {
            return failure;
        }
    }

    let mut due = interval(RECOVER_EVERY);
    due.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        due.tick().await;
        match api.vouchers.recover(ABANDONED_AFTER).await {
            Ok(recovered) if recovered != Default::default() => tracing::info!(?recovered, "recovery"),
            Ok(_) => {}
            Err(error) => tracing::warn!(%error, "recovery failed; will retry"),
        }
    }
}

/// Checks a file of lots, also against what the wallets hold, and writes the files for `jangbu import` to `out`.
async fn prepare_import(cluster: &Cluster, lots: &Path, out: &Path) -> Result<(), Error> {
    let vouchers = cluster.checked().await?;
    let name = lots.display().to_string();
    let import = Import::read(&name, &read(lots)?, &vouchers.chart, &vouchers.scheme, vouchers.today())?;
    opening::refuse_problems(&name, &vouchers.check_import(&import).await?)?;

    let write_files = || {
        std::fs::create_dir(out)?;
        atomic_file::create(&out.join("accounts.csv"), import.accounts_csv().as_bytes(), 0o600)?;
        atomic_file::create(&out.join("transfers.csv"), import.transfers_csv().as_bytes(), 0o600)
    };
    write_files().map_err(|error| format!("{}: {error}", out.display()))?;
    let (counts, summary) = import.summary();
    Ok(print(&counts, &summary)?)
}

/// Writes the ledger's ids of the wallets or the merchants in a file as CSV, to `out` or to standard output. The ids of
/// opening transfers are worth money, so they are written only to `out`.
async fn write_ids(
    cluster: &Cluster,
    wallets: Option<PathBuf>,
    merchants: Option<PathBuf>,
    out: Option<PathBuf>,
) -> Result<(), Error> {
    let vouchers = cluster.checked().await?;
    let chart = &vouchers.chart;
    let mut csv = String::new();
    if let Some(path) = wallets {
        let opening_column = if out.is_some() { ",opening_transfer_id" } else { "" };
        writeln!(csv, "wallet,account_id,trust_account_id{opening_column}")?;
        for number in lists::read_wallets(&path)? {
            let account = chart.wallet(number);
            write!(csv, "{number},{account},{}", chart.trust)?;
            if out.is_some() {
                write!(csv, ",{}", chart.opening_id(account, 0))?;
            }
            csv.push('\n');
        }
    }
    if let Some(path) = merchants {
        writeln!(csv, "merchant,account_id,paper_account_id,debt_account_id")?;
        for Shop { number, .. } in lists::read_shops(&path)? {
            let [sales, paper, debt] = chart::Kind::OF_MERCHANT.map(|kind| kind.beside(chart.merchant(number)));
            writeln!(csv, "{number},{sales},{paper},{debt}")?;
        }
    }
    match out {
        Some(path) => create_private(&path, &csv)?,
        None => Stdout.write_all(csv.as_bytes())?,
    }
    Ok(())
}

/// Audits all transfers of the vouchers' ledger, and prints the report. Fails if it has a breach.
async fn audit(cluster: &Cluster, bank: Option<String>) -> Result<(), Error> {
    let client = cluster.connect(&ReadReplicas::default())?;
    let vouchers = cluster.checked().await?;
    let mut audit = Audit::new(&vouchers.scheme, &vouchers.chart);
    let mut next =
        Some(QueryFilter { ledger: vouchers.scheme.ledger, limit: EVENTS_MAX as u32, ..QueryFilter::default() });
    while let Some(filter) = next {
        let page = client.query_transfers(&filter).await?.value;
        for transfer in &page.items {
            audit.transfer(transfer);
        }
        next = page.next_query_filter(&filter);
    }

    let statement = match bank {
        Some(address) => Some(HttpBank::new(address).statement().await?),
        None => None,
    };
    let is_compared = statement.is_some();
    let report = audit.finish(statement);
    print(&json!(report), &serde_json::to_string_pretty(&report)?)?;
    if report.breaches.is_empty() {
        return Ok(());
    }

    let found = failure::Failure::new(Kind::Unhealthy, format!("{} breach(es) of the rules", report.breaches.len()));
    let owed = report.owed_by_payouts;
    let advice = format!(
        "{owed} won in payouts is awaiting the bank's response: book the response with `settle --result`, then \
             run the audit again"
    );
    Err(Error::from(if is_compared && owed > 0 { found.advise(advice) } else { found }))
}

async fn resolve(address: &str) -> Result<SocketAddr, Error> {
    let mut found = lookup_host(address).await.map_err(|error| format!("{address}: {error}"))?;
    Ok(found.next().ok_or_else(|| format!("{address}: the host name didn't resolve to any address"))?)
}

/// Listens, and prints the address.
fn bind(address: SocketAddr, is_for_operator: bool) -> Result<TcpListener, Error> {
    let listen = || {
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        socket.listen(BACKLOG)
    };
    let listener = listen().map_err(|error| format!("{address}: {error}"))?;
    let address = listener.local_addr()?.to_string();
    let label = if is_for_operator { "operator: " } else { "" };
    print(&json!({"address": address, "operator": is_for_operator}), &format!("{label}listening on {address}"))?;
    Ok(listener)
}

/// Creates a file that only its owner can read, either completely or not at all. Fails if the file exists.
fn create_private(path: &Path, text: &str) -> Result<(), failure::Failure> {
    let created = atomic_file::create(path, text.as_bytes(), 0o600);
    created.map_err(|error| failure::Failure::usage(format!("failed to create {}: {error}", path.display())))
}

/// Reads a file, or standard input if the path is `-`.
fn read(path: &Path) -> Result<Vec<u8>, failure::Failure> {
    let mut bytes = Vec::new();
    let read = if path.as_os_str() == "-" {
        std::io::stdin().read_to_end(&mut bytes)
    } else {
        std::fs::File::open(path).and_then(|mut file| file.read_to_end(&mut bytes))
    };
    interruption::check()?;
    read.map_err(|error| failure::Failure::unreadable(path, &error))?;
    Ok(bytes)
}
