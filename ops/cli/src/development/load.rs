//! `jangbu load`: generates load, and measures what clients see.
//!
//! ```text
//!     driver, tally            the load driver and its measurements, for any protocol; the lab uses them too
//!     workload, request        the requests: accounts, amounts, hot accounts, two-phase transfers. Pure, from a seed
//!     steps                    the orders and rides of `--transactions`
//!     closed_loop, open_loop   the clients of each mode
//!     ack_log                  the acknowledged transfers or steps, for `jangbu verify --acknowledged`
//!     report                   the result
//! ```
//!
//! A closed loop shows what a cluster can do: it never offers more. An open loop (`--rate`) shows what happens when
//! more arrives than that, and how long a pause of the cluster is for those who wait.
//!
//! Invariants
//! * In a closed loop, a request is retried with the same ids until its outcome is known or `--retry-timeout` is over.
//! * Only acknowledged transfers and steps are counted, and all of them are in the ack log.

pub mod ack_log;
mod closed_loop;
pub mod driver;
pub mod open_loop;
pub mod report;
pub mod request;
mod steps;
pub mod tally;
pub mod workload;

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock,
        atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use clap::{Args, ValueEnum, builder::ArgPredicate};
use futures_util::FutureExt as _;
use jangbu_client::{Client, ClusterId};
use jangbu_cluster::connection::{self, GlobalOptions};
use jangbu_ledger::{
    Account, CreateAccountStatus, CreateResult, CreateTransferStatus, EVENTS_MAX, STEPS_MAX, StepResult, StepStatus,
    Transfer,
};
use jangbu_program::{
    charts::LedgerArgument,
    credentials::SharedTransport,
    failure::{Failure, Kind},
    interruption, output, progress, text,
};
use tokio::task::JoinHandle;

use self::{
    ack_log::{AckLog, Content},
    driver::{Call, Pace, Step},
    open_loop::{Load, OpenLoop},
    report::{Report, Summary},
    request::{Class, Request, Results},
    tally::{Outcome, Tally},
    workload::{Shape, Workload},
};
use crate::common::named_options::one_ledger;

/// The options of `jangbu load`, before the ledger's name is resolved.
#[derive(Debug, Args)]
pub struct Command {
    #[command(flatten)]
    arguments: Arguments,
    /// The name or number of the ledger of the accounts.
    #[arg(long, default_value = "700", value_parser = one_ledger)]
    ledger: LedgerArgument,
}

impl Command {
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        self.arguments.check()?;
        let ledger = self.ledger.look_up(&global.client()?).await?;
        Arguments { ledger, ..self.arguments }.run(global).await
    }
}

#[derive(Clone, Debug, Args)]
#[command(after_help = "Examples:
  jangbu load                                          16 clients, one transfer per request, 10 seconds
  jangbu load --clients 4 --batch 8189                 full batches
  jangbu load --rate 2000 --duration 1m                open loop: 2,000 requests per second, regardless of latency
  jangbu load --batch 8000 --ids random                random ids, which cost more as the ledger grows
  jangbu load --hot 10% --two-phase 20% --read 90%     a hot account, two-phase transfers, and mostly reads
  jangbu load --transactions                           payments with one source and two splits
  jangbu load --transactions --two-phase 100%          holds, and their captures with two splits
  jangbu load --ack-log acks && jangbu verify --acknowledged acks")]
pub struct Arguments {
    /// Send transaction steps instead of transfers: payments with two splits, plus holds and captures if --two-phase is
    /// set. The other options then apply to steps, and --batch is limited to 127.
    #[arg(long)]
    pub transactions: bool,
    /// How long to send new requests.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = text::duration)]
    pub duration: Duration,
    /// Stop after this many transfers, even if --duration hasn't elapsed.
    #[arg(long, value_name = "TRANSFERS")]
    pub count: Option<u64>,
    /// Number of accounts. Missing accounts are created.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(2..=10_000_000))]
    pub accounts: u64,
    /// Transfers per request.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=8_189))]
    pub batch: u32,
    /// Number of clients. In a closed loop, each client has one request in flight. In an open loop, each client has its
    /// own connection.
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub clients: u32,
    #[command(flatten)]
    pub rate: Option<OpenLoop>,
    /// The fraction of transfers that debit a single hot account, such as 10% or 0.1.
    #[arg(long, value_name = "SHARE", default_value = "0", value_parser = text::share)]
    pub hot: u32,
    /// The fraction of transfers that are created as pending and later posted or voided.
    #[arg(long, value_name = "SHARE", default_value = "0", value_parser = text::share)]
    pub two_phase: u32,
    /// The fraction of requests that read balances (linearizable).
    #[arg(long, value_name = "SHARE", default_value = "0", value_parser = text::share)]
    pub read: u32,
    /// The kind of transfer ids or transaction ids.
    #[arg(long, value_name = "KIND", value_enum, default_value_t)]
    pub ids: Ids,
    /// Use only this node, identified by its 1-based position in the endpoint list. May be repeated. Default: all
    /// nodes, round-robin.
    #[arg(long, value_name = "N")]
    pub node: Vec<usize>,
    /// Write every acknowledged transfer or step to this file.
    #[arg(long, value_name = "FILE")]
    pub ack_log: Option<PathBuf>,
    /// The ledger of the accounts.
    #[arg(skip)]
    pub ledger: u32,
    /// Random seed for accounts and amounts. It doesn't affect ids.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// How long to retry a request. In an open loop, this is measured from the scheduled send time. Default: 30s, or 1s
    /// with --rate.
    #[arg(long, value_name = "DURATION", default_value = "30s", hide_default_value = true, value_parser = text::duration,
          default_value_if("per_second", ArgPredicate::IsPresent, "1s"))]
    pub retry_timeout: Duration,
    /// The global option `--cluster-id`.
    #[arg(skip)]
    pub cluster_id: Option<ClusterId>,
}

/// The kind of transfer ids. Neither depends on the seed, so ids are unique across runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Ids {
    /// Time-ordered, like the ids that the client libraries generate.
    #[default]
    Time,
    /// Unordered, like version 4 UUIDs and derived ids.
    Random,
}

impl Ids {
    /// Returns a new id of this kind.
    pub fn generate(self, time_ordered: impl FnOnce() -> u128) -> u128 {
        match self {
            Ids::Time => time_ordered(),
            Ids::Random => rand::random_range(1..u128::MAX),
        }
    }
}

/// The state that all clients of a run share.
pub struct Run {
    pub arguments: Arguments,
    /// The run's id, which its transfers carry in `user_data_128`. The legs of steps don't carry it.
    pub id: u128,
    pub began: Instant,
    ack_log: Option<AckLog>,
    /// Why the run has failed: the ack log is incomplete, or a step was not booked as it was sent.
    failure: OnceLock<Failure>,
    /// The number of transfers or steps that `--count` still allows. It is unused without that option.
    left: AtomicI64,
    stopped: AtomicBool,
    acknowledged: AtomicU64,
    steps_acknowledged: AtomicU64,
    counts: Mutex<Counts>,
}

/// The rare events of a run; see [`Report`].
#[derive(Default)]
struct Counts {
    refused: BTreeMap<&'static str, u64>,
    steps_refused: BTreeMap<&'static str, u64>,
    errors: BTreeMap<&'static str, u64>,
    unknown_resolved: u64,
    unknown_left: u64,
}

/// What a request of steps has booked.
#[derive(Default)]
struct Booked {
    steps_count: u64,
    legs_count: u64,
}

/// The clients of a closed loop: the preferred node and the task of each.
pub type Workers = Vec<(String, JoinHandle<Tally>)>;

impl Run {
    fn new(arguments: Arguments) -> Result<Run, Failure> {
        let id = u128::from(rand::random::<u64>().max(1));
        let content = if arguments.transactions { Content::Steps } else { Content::Transfers };
        Ok(Run {
            id,
            began: Instant::now(),
            ack_log: arguments.ack_log.as_deref().map(|path| AckLog::create(path, id, content)).transpose()?,
            failure: OnceLock::new(),
            counts: Mutex::default(),
            left: AtomicI64::new(arguments.count.map_or(0, |count| i64::try_from(count).unwrap_or(i64::MAX))),
            stopped: AtomicBool::new(false),
            acknowledged: AtomicU64::new(0),
            steps_acknowledged: AtomicU64::new(0),
            arguments,
        })
    }

    /// Returns the number of transfers acknowledged so far, including the legs of steps.
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::Relaxed)
    }

    /// Returns the number of steps acknowledged so far.
    pub fn steps_acknowledged(&self) -> u64 {
        self.steps_acknowledged.load(Ordering::Relaxed)
    }

    /// Sends no new requests; those in flight are finished.
    pub fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
    }

    /// Returns whether another request may be sent, and deducts its transfers or steps from `--count`.
    fn may_send(&self) -> bool {
        let batch = i64::from(self.arguments.batch);
        !self.stopped.load(Ordering::Relaxed)
            && (self.arguments.count.is_none() || self.left.fetch_sub(batch, Ordering::Relaxed) > 0)
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().expect("counting doesn't panic")
    }

    /// Returns the workload of the driver with this number.
    fn workload(&self, number: usize) -> Workload {
        let seed = self.arguments.seed.wrapping_mul(1_000_003).wrapping_add(number as u64);
        Workload::new(Shape::of(&self.arguments, self.id), seed)
    }

    /// Drives a workload. `send` gets each request with its deadline, and returns it with its results.
    async fn drive<F: Future<Output = (Request, Result<Results, Outcome>)>>(
        &self,
        pace: Pace,
        workload: Workload,
        next_id: impl Fn() -> u128,
        mut send: impl FnMut(Request, Instant) -> F,
    ) -> Tally {
        let workload = &Mutex::new(workload);
        let next = move |due: Instant| {
            if !self.may_send() {
                return None;
            }
            let request = workload.lock().expect("it doesn't panic").request(|| self.arguments.ids.generate(&next_id));
            let class = request.class();
            let outcome = send(request, due + self.arguments.retry_timeout).map(move |ended| match ended {
                (Request::Create(transfers), Ok(Results::Transfers(results))) => {
                    let count = self.record(&mut workload.lock().expect("it doesn't panic"), &transfers, &results);
                    self.acknowledged.fetch_add(count, Ordering::Relaxed);
                    Outcome::Answered
                }
                (Request::Steps(sent), Ok(Results::Steps(results))) => {
                    let booked = self.record_steps(&mut workload.lock().expect("it doesn't panic"), &sent, &results);
                    self.steps_acknowledged.fetch_add(booked.steps_count, Ordering::Relaxed);
                    self.acknowledged.fetch_add(booked.legs_count, Ordering::Relaxed);
                    Outcome::Answered
                }
                (_, result) => result.err().unwrap_or(Outcome::Answered),
            });
            // Nodes prefer posts, voids and captures under overload, which only shows if they are sent.
            Some(Call { class: class as usize, may_skip: class != Class::Finish, outcome })
        };
        driver::drive(pace, next).await
    }

    /// Logs the transfers that exist now, and returns their number. Counts the statuses of the others.
    fn record(
        &self,
        workload: &mut Workload,
        sent: &[Transfer],
        results: &[CreateResult<CreateTransferStatus>],
    ) -> u64 {
        let mut acknowledged = Vec::with_capacity(sent.len());
        for (transfer, result) in sent.iter().zip(results) {
            match result.status {
                // Ids are unique, so `exists` means that an earlier attempt succeeded.
                CreateTransferStatus::Created | CreateTransferStatus::Exists => {
                    acknowledged.push(Transfer { timestamp: result.timestamp, ..transfer.clone() });
                }
                status => *self.counts().refused.entry(status.name()).or_default() += 1,
            }
        }
        for transfer in &acknowledged {
            workload.acknowledged(transfer);
        }
        self.log(&acknowledged);
        acknowledged.len() as u64
    }

    /// Logs the steps that are booked now. Counts the statuses of the others.
    fn record_steps(&self, workload: &mut Workload, sent: &[jangbu_ledger::Step], results: &[StepResult]) -> Booked {
        let mut booked = Booked::default();
        for (step, result) in sent.iter().zip(results) {
            // Ids are unique, so `exists` means that an earlier attempt succeeded.
            if !matches!(result.status, StepStatus::Created | StepStatus::Exists) {
                *self.counts().steps_refused.entry(result.status.name()).or_default() += 1;
                continue;
            }
            // The ack log has only the response, so `jangbu verify` can't make this comparison.
            if !steps::is_booked_as_sent(step, &result.legs) {
                let message = format!("the legs of transaction {} differ from what was sent", step.transaction_id);
                self.fail(Failure::new(Kind::Unhealthy, message).advise("stop writing, and run jangbu verify --audit"));
            }
            workload.step_acknowledged(step);
            self.log(&result.legs);
            booked.steps_count += 1;
            booked.legs_count += result.legs.len() as u64;
        }
        booked
    }

    /// Appends transfers or legs to the ack log, if there is one.
    fn log(&self, acknowledged: &[Transfer]) {
        if let Some(Err(failure)) = self.ack_log.as_ref().map(|log| log.acknowledged(acknowledged)) {
            // Without a complete ack log, the run can't be verified.
            self.fail(failure);
        }
    }

    /// Stops the run, which then ends with its first failure.
    fn fail(&self, failure: Failure) {
        let _ = self.failure.set(failure);
        self.stop();
    }

    /// Flushes the ack log, or returns the run's failure.
    fn finish(&self) -> Result<(), Failure> {
        match self.failure.get() {
            Some(failure) => Err(failure.clone()),
            None => self.ack_log.as_ref().map_or(Ok(()), AckLog::finish),
        }
    }
}

impl Arguments {
    async fn run(mut self, global: &GlobalOptions) -> Result<(), Failure> {
        let cluster_id = global.cluster_id;
        self.cluster_id = cluster_id;
        let endpoints = self.chosen(&global.endpoints()?)?;
        let transport = global.transport()?;
        let report = if let Some(OpenLoop { per_second, in_flight_max }) = self.rate {
            let steps = vec![Step { per_second: per_second.into(), lasts: self.duration }];
            let timeout = self.retry_timeout;
            let run = self.prepare(&endpoints, global.timeout, &transport).await?;
            let load = Load {
                run: run.clone(),
                steps,
                in_flight_max,
                endpoints: endpoints.clone(),
                transport: transport.clone(),
            };
            let connect =
                move |number: usize| connection::client(&rotated(&endpoints, number), cluster_id, timeout, &transport);
            Report::of(&run, &watched(&run, load.send(connect)).await?, BTreeMap::new())
        } else {
            let (run, workers) = self.begin(&endpoints, global.timeout, &transport).await?;
            watched(&run, finish(&run, workers)).await?
        };
        output::show(global.output, &report, Report::text)?;
        report.verdict()
    }

    /// Refuses options that contradict each other.
    fn check(&self) -> Result<(), Failure> {
        if self.transactions && self.batch as usize > STEPS_MAX {
            let message = format!("--batch {}: a request can contain at most {STEPS_MAX} steps", self.batch);
            return Err(Failure::usage(message).advise("use a smaller --batch with --transactions"));
        }
        Ok(())
    }

    fn chosen(&self, endpoints: &[String]) -> Result<Vec<String>, Failure> {
        if self.node.is_empty() {
            return Ok(endpoints.to_vec());
        }
        let chosen = self.node.iter().map(|place| {
            let endpoint = place.checked_sub(1).and_then(|index| endpoints.get(index));
            let missing = || Failure::usage(format!("--node {place}: there are only {} endpoints", endpoints.len()));
            endpoint.cloned().ok_or_else(missing)
        });
        chosen.collect()
    }

    /// Creates the accounts.
    pub async fn prepare(
        self,
        endpoints: &[String],
        timeout: Duration,
        transport: &SharedTransport,
    ) -> Result<Arc<Run>, Failure> {
        let client = connection::client(endpoints, self.cluster_id, timeout, transport)?;
        interruption::track("the accounts", create_accounts(&self, &client, timeout)).await?;
        Ok(Arc::new(Run::new(self)?))
    }

    /// Creates the accounts and starts the clients of a closed loop.
    pub async fn begin(
        self,
        endpoints: &[String],
        timeout: Duration,
        transport: &SharedTransport,
    ) -> Result<(Arc<Run>, Workers), Failure> {
        let connections = connections(self.clients as usize, endpoints, self.cluster_id, timeout, transport)?;
        let run = self.prepare(endpoints, timeout, transport).await?;
        let workers = (0..run.arguments.clients as usize).map(|number| {
            let (endpoint, client) = &connections[number % connections.len()];
            (endpoint.clone(), tokio::spawn(closed_loop::run(run.clone(), client.clone(), number)))
        });
        let workers = workers.collect();
        Ok((run, workers))
    }
}

/// Awaits `result` and shows the run's progress. A signal stops new requests, and the result is still returned.
async fn watched<T>(run: &Arc<Run>, result: impl Future<Output = T>) -> T {
    let bar = progress::spinner("sending payments");
    let run = run.clone();
    let mut shutdown = interruption::graceful_shutdown("finishing in-flight requests");
    let beside = tokio::spawn(async move {
        loop {
            if shutdown.requested_within(PROGRESS_INTERVAL).await {
                run.stop();
                std::future::pending::<()>().await;
            }
            let acknowledged = text::grouped(run.acknowledged());
            interruption::progress(format!("{acknowledged} transfers acknowledged"));
            bar.set_message(format!("{acknowledged} transfers acknowledged"));
        }
    });
    let result = result.await;
    beside.abort();
    result
}

const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// The number of closed-loop clients that share a connection, as the threads of an application would.
const CLIENTS_PER_CONNECTION: usize = 32;

/// Creates connections to the nodes in turn, as many as the clients need. Each falls back to the other nodes.
fn connections(
    clients: usize,
    endpoints: &[String],
    cluster_id: Option<ClusterId>,
    timeout: Duration,
    transport: &SharedTransport,
) -> Result<Vec<(String, Client)>, Failure> {
    let count = clients.div_ceil(CLIENTS_PER_CONNECTION).next_multiple_of(endpoints.len());
    let connect = |number: usize| {
        let order = rotated(endpoints, number);
        Ok((order[0].clone(), connection::client(&order, cluster_id, timeout, transport)?))
    };
    (0..count).map(connect).collect()
}

/// Returns the endpoints in the order of preference of the client with this number.
pub fn rotated(endpoints: &[String], number: usize) -> Vec<String> {
    let mut order = endpoints.to_vec();
    order.rotate_left(number % endpoints.len());
    order
}

/// Creates the missing accounts. Retries for a short time only, to report wrong endpoints soon.
async fn create_accounts(arguments: &Arguments, client: &Client, timeout: Duration) -> Result<(), Failure> {
    let shape = Shape::of(arguments, 0);
    let account = |number| Account {
        id: shape.account_id(number),
        ledger: arguments.ledger,
        code: workload::ACCOUNT_CODE,
        ..Account::default()
    };
    let accounts: Vec<Account> = (0..arguments.accounts).map(account).collect();
    let client = client.with_retry_timeout(arguments.retry_timeout.min(timeout));
    for accounts in accounts.chunks(EVENTS_MAX) {
        let created = client.create_accounts(accounts).await?;
        let is_there =
            |status: &CreateAccountStatus| matches!(status, CreateAccountStatus::Created | CreateAccountStatus::Exists);
        if let Some(status) = created.results.iter().map(|result| result.status).find(|status| !is_there(status)) {
            return Err(Failure::new(Kind::Conflict, format!("failed to create the accounts: {}", status.name()))
                .advise("use another --ledger, or ask an operator to check its quota (jangbu quota show)"));
        }
    }
    Ok(())
}

/// Waits for all clients and sums up their measurements.
pub async fn finish(run: &Run, workers: Workers) -> Result<Report, Failure> {
    let mut total = Tally::new(run.began);
    let mut by_endpoint = BTreeMap::<String, u64>::new();
    for (endpoint, worker) in workers {
        let tally = worker.await.map_err(|error| Failure::general(format!("a client failed: {error}")))?;
        *by_endpoint.entry(endpoint).or_default() += Summary::of(&tally, 0..usize::MAX).all(|class| class.answered);
        total.add(tally);
    }
    run.finish()?;
    Ok(Report::of(run, &total, by_endpoint))
}
