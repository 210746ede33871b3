//! Clients that send transfers through the client library, and record their outcomes.
//!
//! Each client is sequential: it sends a request, waits for the response, records it, and sends the next. It uses only
//! the nodes that it was given.

use std::{
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use jangbu_client::{Client, ClientConfig, ClientError, id};
use jangbu_ledger::{
    Account, AccountFlags, AccountId, Amount, CreateResult, CreateTransferStatus, Transfer, TransferFlags, TransferId,
};
use tokio::task::JoinHandle;

use crate::{
    certs::{Principal, transport},
    cluster::Cluster,
    history::{History, TransferOutcome},
    wait::{until, until_ok},
};

/// The ledger of all test accounts.
pub const LEDGER: u32 = 1;

/// The test accounts. None has a limit, so every transfer between two of them is valid; the first keeps a history of
/// its balances.
pub const ACCOUNTS: [AccountId; 8] = {
    let mut ids = [AccountId(0); 8];
    let mut i = 0;
    while i < ids.len() {
        ids[i] = AccountId(1 + i as u128);
        i += 1;
    }
    ids
};

/// The size and the pace of a workload.
#[derive(Debug, Clone, Copy)]
pub struct Payments {
    pub callers_count: usize,
    /// The number of transfers in one request.
    pub batch_count: usize,
    /// The deadline of one request, retries by the library included.
    pub deadline: Duration,
    /// The time between a response and the next request.
    pub pause: Duration,
}

impl Default for Payments {
    fn default() -> Self {
        Self { callers_count: 4, batch_count: 5, deadline: Duration::from_secs(2), pause: Duration::ZERO }
    }
}

/// Running clients.
pub struct Workload {
    pub history: Arc<History>,
    pace: Arc<Pace>,
    callers: Vec<JoinHandle<()>>,
    answer_times: Vec<Arc<AnswerTimes>>,
}

/// The pace of all clients, which the test can change.
#[derive(Default)]
struct Pace {
    stopped: AtomicBool,
    slowed: AtomicBool,
}

/// The pause between two requests after [`Workload::slow_down`]: many times what a request takes.
const SLOWED_PAUSE: Duration = Duration::from_millis(100);

/// The pause after a request that the cluster couldn't serve. Without a quorum, every request may fail at once.
const UNAVAILABLE_PAUSE: Duration = Duration::from_millis(20);

/// One in this many of a client's batches is two-phase.
const TWO_PHASE_EVERY: u64 = 4;

struct RoundTrip {
    sent_at: Instant,
    answered_at: Instant,
}

/// When a client sent each request that was acknowledged, and when it received the response, in the order of the
/// responses.
#[derive(Default)]
pub struct AnswerTimes(Mutex<Vec<RoundTrip>>);

impl AnswerTimes {
    /// Records a response that was received now.
    pub fn add(&self, sent_at: Instant) {
        self.lock().push(RoundTrip { sent_at, answered_at: Instant::now() });
    }

    /// Returns the time from `since` to the first response to a request that was sent after `since`.
    pub fn resumed_after(&self, since: Instant) -> Option<Duration> {
        let trips = self.lock();
        let earlier_count = trips.partition_point(|trip| trip.answered_at < since);
        let first = trips[earlier_count..].iter().find(|trip| trip.sent_at >= since)?;
        Some(first.answered_at - since)
    }

    fn lock(&self) -> MutexGuard<'_, Vec<RoundTrip>> {
        self.0.lock().expect("the lock is not poisoned")
    }
}

impl Workload {
    /// Starts clients at every node.
    pub async fn start(cluster: &Cluster) -> Workload {
        Workload::start_at(cluster, &cluster.ids(), Payments::default()).await
    }

    /// Creates the test accounts, and starts clients that use only these nodes. The clients begin at different nodes.
    pub async fn start_at(cluster: &Cluster, nodes: &[u64], payments: Payments) -> Workload {
        open_accounts(cluster, nodes[0]).await;
        Workload::continue_at(cluster, nodes, payments, History::default())
    }

    /// Starts clients at these nodes that add to the history of earlier clients. The test accounts must exist.
    pub fn continue_at(cluster: &Cluster, nodes: &[u64], payments: Payments, history: History) -> Workload {
        let mut workload = Workload {
            history: Arc::new(history),
            pace: Arc::default(),
            callers: Vec::new(),
            answer_times: Vec::new(),
        };
        for number in 0..payments.callers_count {
            let mut endpoints = nodes.to_vec();
            endpoints.rotate_left(number % nodes.len());
            let client = library_client(cluster, &endpoints, payments.deadline);

            let caller = Caller { client, history: workload.history.clone(), answer_times: Arc::default() };
            workload.answer_times.push(caller.answer_times.clone());
            workload.callers.push(tokio::spawn(caller.pay(payments, workload.pace.clone())));
        }
        workload
    }

    /// Waits until this many more transfers were acknowledged.
    pub async fn until_progress(&self, more_count: usize, when: &str) {
        let enough = self.history.acknowledged_count() + more_count;
        until(format!("{more_count} more payments are acknowledged {when}"), async || {
            (self.history.acknowledged_count() >= enough).then_some(())
        })
        .await;
    }

    /// Returns the times from one acknowledgement of a client to its next, for the acknowledgements after `since`.
    pub fn latencies(&self, since: Instant) -> Latencies {
        let mut waits = Vec::new();
        for answer_times in &self.answer_times {
            let trips = answer_times.lock();
            for (previous, trip) in trips.iter().zip(trips.iter().skip(1)) {
                if trip.answered_at > since {
                    waits.push(trip.answered_at - previous.answered_at);
                }
            }
        }
        waits.sort_unstable();
        Latencies(waits)
    }

    /// Returns the time from `since` until each client had a response to a request that it sent after `since`. Returns
    /// `None` while a client still waits.
    pub fn resumed_after(&self, since: Instant) -> Option<Duration> {
        let waits: Option<Vec<_>> = self.answer_times.iter().map(|times| times.resumed_after(since)).collect();
        waits?.into_iter().max()
    }

    /// Slows the clients down, so that a lagging node can catch up.
    pub fn slow_down(&self) {
        self.pace.slowed.store(true, Ordering::Relaxed);
    }

    /// Stops the clients after their current request.
    pub async fn stop(self) -> History {
        self.pace.stopped.store(true, Ordering::Relaxed);
        for caller in self.callers {
            caller.await.expect("a caller must not panic");
        }
        Arc::into_inner(self.history).expect("the callers are gone")
    }
}

/// The times between a client's acknowledgements, in ascending order. A client is sequential, so each time is also the
/// duration of a request with its retries.
pub struct Latencies(Vec<Duration>);

impl Latencies {
    /// Prints a summary, for runs with `--nocapture`.
    pub fn print(&self, when: &str) {
        let p50 = self.quantile(0.5);
        let p99 = self.quantile(0.99);
        let longest = self.0.last().copied().unwrap_or_default();
        println!("{when}: {} requests, p50 {p50:.1?}, p99 {p99:.1?}, longest {longest:.1?}", self.0.len());
    }

    fn quantile(&self, share: f64) -> Duration {
        let index = (self.0.len() as f64 * share) as usize;
        self.0.get(index).copied().unwrap_or_default()
    }
}

/// Returns a client with the Rust library that knows only these nodes, and begins with the first of them.
pub fn library_client(cluster: &Cluster, nodes: &[u64], deadline: Duration) -> Client {
    let endpoints: Vec<String> = nodes.iter().map(|id| cluster.node(*id).addresses.client.clone()).collect();
    let transport = transport(cluster.certs.as_ref(), Principal::Service);
    let config = ClientConfig { deadline, transport, learns_cluster_id: true, ..ClientConfig::default() };
    Client::connect(endpoints, config).expect("the harness made these addresses")
}

/// Creates the test accounts, if they don't exist yet.
pub async fn open_accounts(cluster: &Cluster, at: u64) {
    let accounts = ACCOUNTS.map(|id| Account {
        id,
        ledger: LEDGER,
        code: 1,
        flags: if id == ACCOUNTS[0] { AccountFlags::HISTORY } else { AccountFlags::NONE },
        ..Account::default()
    });
    until_ok("the accounts are open", async || {
        cluster.client(at).create_accounts(&accounts, Duration::from_secs(2)).await
    })
    .await;
}

/// Returns a transfer with a new id between two different test accounts, which are chosen at random.
pub fn payment(amount: u128) -> Transfer {
    let from = rand::random_range(0..ACCOUNTS.len());
    let to = (from + rand::random_range(1..ACCOUNTS.len())) % ACCOUNTS.len();
    Transfer {
        id: id(),
        debit_account_id: ACCOUNTS[from],
        credit_account_id: ACCOUNTS[to],
        amount: Amount(amount),
        ledger: LEDGER,
        code: 1,
        ..Transfer::default()
    }
}

/// One sequential client of a workload.
struct Caller {
    client: Client,
    history: Arc<History>,
    answer_times: Arc<AnswerTimes>,
}

impl Caller {
    /// Sends batches of transfers until the workload is stopped.
    async fn pay(self, payments: Payments, pace: Arc<Pace>) {
        for round in 1u64.. {
            if pace.stopped.load(Ordering::Relaxed) {
                return;
            }
            let pause = if pace.slowed.load(Ordering::Relaxed) { SLOWED_PAUSE } else { payments.pause };
            // Even a sleep of zero would last until the timer's next tick.
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }

            let amounts = 1..=payments.batch_count as u128;
            let batch: Vec<Transfer> = amounts.map(payment).collect();
            if round.is_multiple_of(TWO_PHASE_EVERY) {
                self.send_in_two_phases(batch).await;
            } else {
                self.send(&batch).await;
            }
        }
    }

    /// Sends the transfers as pending, and then posts those that were acknowledged.
    async fn send_in_two_phases(&self, mut batch: Vec<Transfer>) {
        for transfer in &mut batch {
            transfer.flags = TransferFlags::PENDING;
        }
        let pending_ids = self.send(&batch).await;

        let posts: Vec<Transfer> = pending_ids.into_iter().map(post).collect();
        if !posts.is_empty() {
            self.send(&posts).await;
        }
    }

    /// Sends one request, and records its outcome. Returns the ids of the acknowledged transfers.
    async fn send(&self, batch: &[Transfer]) -> Vec<TransferId> {
        for transfer in batch {
            self.history.asked(transfer);
        }

        let sent_at = Instant::now();
        match self.client.create_transfers(batch).await {
            Ok(reply) => {
                self.answer_times.add(sent_at);
                self.record_results(batch, &reply.results)
            }
            Err(error) => {
                self.handle_error(batch, error).await;
                Vec::new()
            }
        }
    }

    /// Records a request's error, and what the error says about the transfers. Panics if no fault explains the error.
    async fn handle_error(&self, batch: &[Transfer], error: ClientError) {
        self.history.record_error(error.to_string());
        match error {
            ClientError::InvalidRequest(_)
            | ClientError::NotAllowed { .. }
            | ClientError::InvalidReply(_)
            | ClientError::HistoryChanged { .. } => {
                panic!("a valid request has failed: {error}")
            }
            ClientError::OutcomeUnknown { .. } => {}
            ClientError::Overloaded { .. } | ClientError::Unavailable { .. } => {
                for transfer in batch {
                    self.history.record_outcome(transfer.id, TransferOutcome::NotDone);
                }
                tokio::time::sleep(UNAVAILABLE_PAUSE).await;
            }
        }
    }

    /// Records each transfer's result, and returns the ids of the acknowledged transfers.
    fn record_results(&self, batch: &[Transfer], results: &[CreateResult<CreateTransferStatus>]) -> Vec<TransferId> {
        assert_eq!(results.len(), batch.len(), "one result per event");
        let mut done = Vec::new();
        for (transfer, result) in batch.iter().zip(results) {
            let outcome = self.history.answered(transfer.id, result.status, result.timestamp);
            if matches!(outcome, TransferOutcome::Acknowledged { .. }) {
                done.push(transfer.id);
            }
        }
        done
    }
}

/// Returns a transfer that posts a pending transfer in full.
fn post(pending: TransferId) -> Transfer {
    Transfer {
        id: id(),
        pending_id: pending,
        amount: Amount::MAX,
        ledger: LEDGER,
        flags: TransferFlags::POST_PENDING_TRANSFER,
        ..Transfer::default()
    }
}
