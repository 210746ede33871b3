//! An open loop: each request is sent when it is due, whether or not earlier ones were answered.
//!
//! ```text
//!     each thread:  schedule ─► workload ─► client ─► call in flight ─► tally, journal
//! ```
//!
//! There is a thread per processor, with its own runtime, connections and share of the requests, so that sending takes no lock that
//! another thread holds. One timer serves all requests; they are sent up to a millisecond late, as its resolution is no finer.
//!
//! ```text
//!     client      the kinds of clients, and how each retries;  grpc_connection, http_client
//!     transport   counts what is really sent
//!     tally       what became of the requests;  report: for people and programs
//! ```
//!
//! Invariants
//! * Latency counts from when a request was due, however late it was sent.
//! * A request that isn't answered within `--patience` has failed. No call lasts longer.
//! * A request that can't be sent, because too many are in flight or this program is far behind, has been offered and has failed.

pub mod client;
mod grpc_connection;
mod http_client;
pub mod report;
pub mod tally;
pub mod transport;

use std::{
    sync::Arc,
    thread::available_parallelism,
    time::{Duration, Instant},
};

use clap::Args;
use futures_util::{StreamExt as _, stream, stream::FuturesUnordered};
use jangbu_client::id;
use jangbu_ledger::{AccountId, CreateResult, CreateTransferStatus, EVENTS_MAX, Transfer, TransferFlags};
use tokio::time::sleep_until;

use super::{
    Run,
    workload::{Shape, Workload},
};
use crate::{
    connection,
    credentials::SharedTransport,
    error::Failure,
    import::run::retry,
    load::open_loop::{
        client::{Kind, LoadClient},
        tally::{Class, Tallies},
        transport::CountingTransport,
    },
};

#[derive(Clone, Copy, Debug, Args)]
pub struct OpenLoop {
    /// Open loop: send so many requests per second, over all clients, each when it is due. Default: closed loop.
    #[arg(long = "rate", value_name = "REQUESTS", required = false, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    pub per_second: u32,
    /// With --rate: how the clients behave.
    #[arg(long, value_enum, default_value_t, requires = "per_second")]
    pub client: Kind,
    /// With --rate: the most requests in flight. Those that are due beyond it aren't sent, and count as failed. Each takes some 10 KB.
    #[arg(long, value_name = "REQUESTS", default_value_t = 50_000, requires = "per_second",
          value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub in_flight_max: u32,
}

/// A rate, and how long it lasts.
#[derive(Clone, Copy, Debug)]
pub struct Step {
    pub per_second: f64,
    pub lasts: Duration,
}

/// Requests that are sent later than this were delayed by more than the timer: this program is too slow for the rate.
const LATE: Duration = Duration::from_millis(10);

/// Beyond this delay only posts and voids are sent. If this program tried to catch up, it would read answers too late, and blame
/// the nodes.
const BEHIND: Duration = Duration::from_millis(50);

/// Sends the requests of all steps, one step after the other on the same connections.
pub async fn run(
    run: &Arc<Run>,
    open: OpenLoop,
    steps: &[Step],
    endpoints: &[String],
    transport: &SharedTransport,
) -> Result<Tallies, Failure> {
    let clients_count = run.arguments.clients as usize;
    let threads_count = available_parallelism()?.get().min(clients_count);
    let threads: Vec<_> = (0..threads_count)
        .map(|number| {
            let sender = Sender {
                run: run.clone(),
                open,
                steps: steps.to_vec(),
                endpoints: endpoints.to_vec(),
                transport: Arc::new(CountingTransport::new(transport.clone())),
                number,
                threads_count,
            };
            tokio::task::spawn_blocking(move || {
                // All calls are polled by one task, which would use up its budget with a few of them and poll the rest in vain.
                let load = tokio::task::coop::unconstrained(sender.send());
                // All connections have their turn before more is sent.
                tokio::runtime::Builder::new_current_thread()
                    .event_interval(10_000)
                    .enable_all()
                    .build()?
                    .block_on(load)
            })
        })
        .collect();
    let mut tallies = Tallies::new(Instant::now());
    for thread in threads {
        tallies.add(thread.await.map_err(|error| Failure::general(format!("a thread failed: {error}")))??);
    }
    if let Some(journal) = &run.journal {
        journal.finish()?;
    }
    Ok(tallies)
}

/// One thread's share of the load.
struct Sender {
    run: Arc<Run>,
    open: OpenLoop,
    steps: Vec<Step>,
    endpoints: Vec<String>,
    transport: Arc<CountingTransport>,
    number: usize,
    threads_count: usize,
}

pub enum Request {
    Lookup(Vec<AccountId>),
    Create(Vec<Transfer>),
}

/// One per transfer; none for a lookup.
pub type Results = Vec<CreateResult<CreateTransferStatus>>;

/// Why a request has no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unanswered {
    /// For overload, by a node or by the library itself. Nothing was done.
    Refused,
    Failed(&'static str),
}

struct Ended {
    request: Request,
    due: Duration,
    sent: Duration,
    ended: Duration,
    result: Result<Results, Unanswered>,
}

impl Sender {
    async fn send(self) -> Result<Tallies, Failure> {
        let arguments = &self.run.arguments;
        let seed = arguments.seed.wrapping_mul(1_000_003).wrapping_add(self.number as u64);
        let mut workload = Workload::new(Shape::of(arguments, self.run.id), seed);
        self.create_holds(&mut workload).await?;
        let clients = self.clients()?;
        let connections_count = match self.open.client {
            Kind::ConnectionStorm => 0,
            Kind::Http | Kind::HttpRetryStorm => http_client::CONNECTIONS_MAX,
            Kind::Library | Kind::Backoff | Kind::RetryStorm => 1,
        };
        connect(&clients, connections_count, workload.accounts_to_read()).await;

        let in_flight_max = (self.open.in_flight_max as usize).div_ceil(self.threads_count);
        let mut next_client = clients.iter().cycle();
        let mut schedule = Schedule::new(&self.steps, self.number, self.threads_count);
        let mut due = schedule.next();
        self.transport.take();
        let began = Instant::now();
        let (mut tallies, mut acknowledged) = (Tallies::new(began), Vec::new());
        let mut calls = FuturesUnordered::new();
        let timer = sleep_until((began + due.unwrap_or_default()).into());
        tokio::pin!(timer);
        loop {
            let now = began.elapsed();
            let has_waited = due.is_some_and(|due| due <= now);
            while let Some(at) = due.filter(|due| *due <= now) {
                if !self.run.may_send() {
                    due = None;
                    break;
                }
                let request = match workload.is_read() {
                    true => Request::Lookup(workload.accounts_to_read()),
                    false => Request::Create(workload.transfers(|| id().0)),
                };
                let is_sent = calls.len() < in_flight_max && (now - at < BEHIND || request.class() == Class::Finish);
                tallies.offered(request.class(), at, is_sent);
                if is_sent {
                    let client = next_client.next().expect("there is at least one");
                    calls.push(call(client, request, began, at, arguments.patience));
                }
                due = schedule.next();
            }
            if has_waited {
                tallies.sent(now, self.transport.take());
                if let Some(journal) = &self.run.journal {
                    journal.acknowledged(&acknowledged)?;
                }
                acknowledged.clear();
                timer.as_mut().reset((began + due.unwrap_or(now)).into());
            }
            tokio::select! {
                biased;
                Some(ended) = calls.next() => {
                    for transfer in self.ended(ended, &mut tallies) {
                        workload.acknowledged(&transfer);
                        acknowledged.push(transfer);
                    }
                }
                () = &mut timer, if due.is_some() => {}
                else => break,
            }
        }
        tallies.sent(began.elapsed(), self.transport.take());
        if let Some(journal) = &self.run.journal {
            journal.acknowledged(&acknowledged)?;
        }
        Ok(tallies)
    }

    /// Records what became of a request. Returns its transfers that exist now.
    fn ended(&self, ended: Ended, tallies: &mut Tallies) -> Vec<Transfer> {
        let Ended { request, due, sent, ended, result } = ended;
        let latency = ended.saturating_sub(due);
        if sent > due + LATE {
            tallies.late(due);
        }
        match &result {
            Ok(_) if latency <= self.run.arguments.patience => tallies.answered(request.class(), due, latency),
            Ok(_) => tallies.failed("late"),
            Err(Unanswered::Refused) => tallies.refused(request.class(), due),
            Err(Unanswered::Failed(why)) => tallies.failed(why),
        }
        // Also what was answered too late: the journal has every acknowledged transfer.
        let (Request::Create(transfers), Ok(results)) = (&request, &result) else { return Vec::new() };
        let acknowledged = super::acknowledged(transfers, results, &mut tallies.refused_by_ledger);
        self.run.acknowledge(acknowledged.len() as u64);
        acknowledged
    }

    /// This thread's clients. They prefer the nodes in turn.
    fn clients(&self) -> Result<Vec<LoadClient>, Failure> {
        let numbers = (self.number..self.run.arguments.clients as usize).step_by(self.threads_count);
        let nodes = if self.open.client.is_http() { &self.run.arguments.api } else { &self.endpoints };
        let client = |number: usize| {
            let mut endpoints = nodes.clone();
            endpoints.rotate_left(number % nodes.len());
            LoadClient::new(self.open.client, &endpoints, self.run.arguments.patience, self.transport.clone())
        };
        numbers.map(client).collect()
    }

    /// Creates the pending transfers that will be posted or voided, as under overload too few new ones are acknowledged.
    async fn create_holds(&self, workload: &mut Workload) -> Result<(), Failure> {
        let arguments = &self.run.arguments;
        let requests_count: f64 = self.steps.iter().map(|step| step.per_second * step.lasts.as_secs_f64()).sum();
        let share = (1.0 - f64::from(arguments.read) / 1e6) * f64::from(arguments.two_phase) / 1e6 / 2.0;
        let count = (requests_count * share * f64::from(arguments.batch)).min(HOLDS_MAX) as usize / self.threads_count;
        let transport: SharedTransport = self.transport.clone();
        let client = connection::client(&self.endpoints, PREPARATION_TIMEOUT, &transport)?;
        let holds = workload.holds(count, || id().0);
        for holds in holds.chunks(EVENTS_MAX) {
            let created = retry(PREPARATION_TIMEOUT, || client.create_transfers(holds)).await?;
            let created = super::acknowledged(holds, &created.results, &mut Default::default());
            created.iter().for_each(|hold| workload.acknowledged(hold));
            if let Some(journal) = &self.run.journal {
                journal.acknowledged(&created)?;
            }
        }
        Ok(())
    }
}

const PREPARATION_TIMEOUT: Duration = Duration::from_secs(10);

/// 13 requests, and 13 MB of memory. Later ones are those that were acknowledged meanwhile.
const HOLDS_MAX: f64 = 100_000.0;

/// Opens the connections before the load begins, some at a time. One that fails is opened by its first request.
async fn connect(clients: &[LoadClient], connections_count: usize, accounts: Vec<AccountId>) {
    const AT_ONCE: usize = 32;
    let lookup = &Request::Lookup(accounts);
    let connections = clients.iter().flat_map(|client| std::iter::repeat_n(client, connections_count));
    let connect = stream::iter(connections).for_each_concurrent(AT_ONCE, |client| async move {
        let _ = client.call(lookup, Instant::now() + PREPARATION_TIMEOUT).await;
    });
    connect.await;
}

async fn call(client: &LoadClient, request: Request, began: Instant, due: Duration, patience: Duration) -> Ended {
    let sent = began.elapsed();
    let result = client.call(&request, began + due + patience).await;
    Ended { request, due, sent, ended: began.elapsed(), result }
}

impl Request {
    fn class(&self) -> Class {
        let finishing = TransferFlags::POST_PENDING_TRANSFER.with(TransferFlags::VOID_PENDING_TRANSFER);
        match self {
            Request::Lookup(_) => Class::Read,
            Request::Create(transfers) if transfers.iter().all(|transfer| transfer.flags.intersects(finishing)) => {
                Class::Finish
            }
            Request::Create(_) => Class::Pay,
        }
    }
}

/// When each request of a thread is due, from the start.
pub struct Schedule {
    /// Each step's end, and the time between two requests of this thread.
    steps: Vec<(Duration, Duration)>,
    next: Duration,
}

impl Schedule {
    pub fn new(steps: &[Step], thread: usize, threads_count: usize) -> Schedule {
        let mut end = Duration::ZERO;
        let steps: Vec<_> = steps
            .iter()
            .map(|step| {
                end += step.lasts;
                (end, Duration::from_secs_f64(threads_count as f64 / step.per_second))
            })
            .collect();
        let next =
            steps.first().map_or(Duration::ZERO, |(_, interval)| *interval * thread as u32 / threads_count as u32);
        Schedule { steps, next }
    }
}

impl Iterator for Schedule {
    type Item = Duration;

    fn next(&mut self) -> Option<Duration> {
        let due = self.next;
        let (_, interval) = self.steps.iter().find(|(end, _)| due < *end)?;
        self.next += *interval;
        Some(due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn due_ms(steps: &[(f64, u64)], thread: usize, threads_count: usize) -> Vec<u128> {
        let step = |(per_second, ms): &(f64, u64)| Step { per_second: *per_second, lasts: Duration::from_millis(*ms) };
        let steps: Vec<Step> = steps.iter().map(step).collect();
        Schedule::new(&steps, thread, threads_count).map(|due| due.as_millis()).collect()
    }

    #[test]
    fn requests_are_due_at_the_rate_of_their_step() {
        assert_eq!(due_ms(&[(10.0, 200), (20.0, 100), (5.0, 400)], 0, 1), [0, 100, 200, 250, 300, 500]);
        assert_eq!(due_ms(&[], 0, 1), [0; 0]);
    }

    #[test]
    fn threads_send_in_turn() {
        assert_eq!(due_ms(&[(10.0, 400)], 0, 2), [0, 200]);
        assert_eq!(due_ms(&[(10.0, 400)], 1, 2), [100, 300]);
    }

    #[test]
    fn a_request_only_finishes_if_all_of_its_transfers_do() {
        let create = |flags: &[TransferFlags]| {
            Request::Create(flags.iter().map(|flags| Transfer { flags: *flags, ..Transfer::default() }).collect())
        };
        use TransferFlags as Flags;
        assert_eq!(create(&[Flags::POST_PENDING_TRANSFER, Flags::VOID_PENDING_TRANSFER]).class(), Class::Finish);
        assert_eq!(create(&[Flags::POST_PENDING_TRANSFER, Flags::PENDING]).class(), Class::Pay);
        assert_eq!(Request::Lookup(Vec::new()).class(), Class::Read);
    }
}
