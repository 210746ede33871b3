//! The open loop of `jangbu load`: each request is sent when it is due, whether or not earlier ones were answered.
//!
//! There is a thread per CPU, with its own driver, connections and share of the requests.
//!
//! Invariants
//! * No call lasts longer than `--retry-timeout` from when it was due.

use std::{
    sync::Arc,
    thread::available_parallelism,
    time::{Duration, Instant},
};

use clap::Args;
use futures_util::{StreamExt as _, stream};
use jangbu_client::{Client, id};
use jangbu_cluster::connection;
use jangbu_ledger::{EVENTS_MAX, STEPS_MAX};
use jangbu_program::{credentials::SharedTransport, failure::Failure};

use super::{
    Run,
    driver::{self, Pace, Schedule, Step},
    request::{self, Request, Results},
    tally::{Outcome, Tally},
    workload::Workload,
};

#[derive(Clone, Copy, Debug, Args)]
pub struct OpenLoop {
    /// Run an open loop: send this many requests per second across all clients, on a fixed schedule. Default: closed
    /// loop.
    #[arg(long = "rate", value_name = "REQUESTS", required = false, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    pub per_second: u32,
    /// With --rate, the maximum number of in-flight requests. Requests over this limit aren't sent, and count as
    /// failed. Each in-flight request uses about 10 KB of memory.
    #[arg(long, value_name = "REQUESTS", default_value_t = 50_000, requires = "per_second",
          value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub in_flight_max: u32,
}

const PREPARATION_TIMEOUT: Duration = Duration::from_secs(10);

/// The most pending transfers that are created before the load; they take 13 requests and 13 MB of memory. Further
/// posts and voids use pending transfers that the load itself has created. The same limit applies to the holds of
/// transactions, which take about 800 requests.
const HOLDS_MAX: f64 = 100_000.0;

/// The number of connections that are opened concurrently before the load.
const CONNECTING_MAX: usize = 32;

/// A client of an open loop, with its own connections.
pub trait Sender {
    /// Sends a request, and ends by `deadline`.
    fn send(&self, request: &Request, deadline: Instant) -> impl Future<Output = Result<Results, Outcome>>;

    /// Returns the number of connections to open before the load.
    fn connections_count(&self) -> usize {
        1
    }
}

impl Sender for Client {
    async fn send(&self, request: &Request, deadline: Instant) -> Result<Results, Outcome> {
        let client = self.with_deadline(deadline.saturating_duration_since(Instant::now()));
        // Boxed, so that a call that isn't sent is small.
        Box::pin(request.send(&client)).await.map_err(request::outcome)
    }
}

/// The load of a run: its steps follow each other on the same connections.
#[derive(Clone)]
pub struct Load {
    pub run: Arc<Run>,
    pub steps: Vec<Step>,
    pub in_flight_max: u32,
    /// The nodes through which pending transfers are created before the load.
    pub endpoints: Vec<String>,
    pub transport: SharedTransport,
}

impl Load {
    /// Sends all requests. `connect` makes the client with a given number.
    pub async fn send<S, C>(self, connect: C) -> Result<Tally, Failure>
    where
        S: Sender + 'static,
        C: Fn(usize) -> Result<S, Failure> + Clone + Send + 'static,
    {
        let clients_count = self.run.arguments.clients as usize;
        let threads_count = available_parallelism()?.get().min(clients_count);
        let mut threads = Vec::new();
        for number in 0..threads_count {
            let load = self.clone();
            let connect = connect.clone();
            threads.push(driver::on_thread(move || async move {
                let clients = (number..clients_count).step_by(threads_count).map(connect);
                let clients = clients.collect::<Result<Vec<S>, Failure>>()?;
                load.send_share(&clients, number, threads_count).await
            }));
        }
        let mut tally = Tally::new(self.run.began);
        for thread in threads {
            tally.add(thread.await??);
        }
        self.run.finish()?;
        Ok(tally)
    }

    /// Sends one thread's share of the load, through its clients in turn.
    async fn send_share<S: Sender>(
        &self,
        clients: &[S],
        number: usize,
        threads_count: usize,
    ) -> Result<Tally, Failure> {
        let mut workload = self.run.workload(number);
        self.create_holds(&mut workload, threads_count).await?;
        open_connections(clients, &Request::Lookup(workload.accounts_to_read())).await;

        let mut clients = clients.iter().cycle();
        let send = |request: Request, deadline: Instant| {
            let client = clients.next().expect("there is at least one");
            async move {
                let result = client.send(&request, deadline).await;
                (request, result)
            }
        };
        let schedule = Schedule::new(&self.steps, number, threads_count);
        let pace = Pace::open(Instant::now(), schedule, (self.in_flight_max as usize).div_ceil(threads_count));
        Ok(self.run.drive(pace.with_retry_timeout(self.run.arguments.retry_timeout), workload, || id().0, send).await)
    }

    /// Creates the pending transfers or holds that the load will post, void or capture, as under overload too few new
    /// ones are acknowledged.
    async fn create_holds(&self, workload: &mut Workload, threads_count: usize) -> Result<(), Failure> {
        let arguments = &self.run.arguments;
        let requests_count: f64 = self.steps.iter().map(|step| step.per_second * step.lasts.as_secs_f64()).sum();
        let share = (1.0 - f64::from(arguments.read) / 1e6) * f64::from(arguments.two_phase) / 1e6 / 2.0;
        let count = (requests_count * share * f64::from(arguments.batch)).min(HOLDS_MAX) as usize / threads_count;
        let client = connection::client(&self.endpoints, arguments.cluster_id, PREPARATION_TIMEOUT, &self.transport)?;
        let client = client.with_retry_timeout(PREPARATION_TIMEOUT);
        let next_id = || arguments.ids.generate(|| id().0);
        if arguments.transactions {
            let holds = workload.rides(count, next_id);
            for holds in holds.chunks(STEPS_MAX) {
                let results = client.create_steps(holds).await?;
                self.run.record_steps(workload, holds, &results);
            }
            return Ok(());
        }
        let holds = workload.holds(count, next_id);
        for holds in holds.chunks(EVENTS_MAX) {
            let created = client.create_transfers(holds).await?;
            self.run.record(workload, holds, &created.results);
        }
        Ok(())
    }
}

/// Opens the connections by sending lookups. A connection that fails here is opened by its first request.
async fn open_connections<S: Sender>(clients: &[S], lookup: &Request) {
    let connections = clients.iter().flat_map(|client| std::iter::repeat_n(client, client.connections_count()));
    let open = stream::iter(connections).for_each_concurrent(CONNECTING_MAX, |client| async move {
        let _ = client.send(lookup, Instant::now() + PREPARATION_TIMEOUT).await;
    });
    open.await;
}
