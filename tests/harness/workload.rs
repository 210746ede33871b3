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
    /// Transfers in one request.
    pub batch_count: usize,
    /// The deadline of one request, retries by the library included.
    pub deadline: Duration,
    /// Between a response and the next request.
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
    eased: AtomicBool,
}

/// The pause between two requests after [`Workload::slow_down`]: many times what a request takes.
const EASE: Duration = Duration::from_millis(100);

/// When a client sent each request that was acknowledged, and when it received the response, in the order of the
/// responses.
#[derive(Default)]
pub struct AnswerTimes(Mutex<Vec<(Instant, Instant)>>);

impl AnswerTimes {
    /// Records a response that was received now.
    pub fn add(&self, sent_at: Instant) {
        self.lock().push((sent_at, Instant::now()));
    }

    /// From `since` to the first response to a request that was sent after it.
    pub fn resumed_after(&self, since: Instant) -> Option<Duration> {
        let times = self.lock();
        let later = &times[times.partition_point(|(_, answered_at)| *answered_at < since)..];
        later.iter().find(|(sent_at, _)| *sent_at >= since).map(|(_, answered_at)| *answered_at - since)
    }

    fn lock(&self) -> MutexGuard<'_, Vec<(Instant, Instant)>> {
        self.0.lock().expect("the lock is not poisoned")
    }
}

impl Workload {
    /// Starts clients at every node.
    pub async fn start(cluster: &Cluster) -> Workload {
        Workload::start_at(cluster, &cluster.ids(), Payments::default()).await
    }

    /// Starts clients at these nodes only; each begins with another one of them.
    pub async fn start_at(cluster: &Cluster, nodes: &[u64], payments: Payments) -> Workload {
        open_accounts(cluster, nodes[0]).await;
        Workload::go_on_at(cluster, nodes, payments, History::default())
    }

    /// The same with new clients that add to the history of earlier ones.
    pub fn go_on_at(cluster: &Cluster, nodes: &[u64], payments: Payments, history: History) -> Workload {
        let answer_times = (0..payments.callers_count).map(|_| Arc::default()).collect();
        let mut workload =
            Workload { history: Arc::new(history), pace: Arc::default(), callers: Vec::new(), answer_times };
        for (number, answer_times) in workload.answer_times.iter().enumerate() {
            let mut endpoints: Vec<String> =
                nodes.iter().map(|id| cluster.node(*id).addresses.client.clone()).collect();
            endpoints.rotate_left(number % nodes.len());
            let transport = transport(cluster.certs.as_ref(), Principal::Service);
            let config = ClientConfig { deadline: payments.deadline, transport, ..ClientConfig::default() };
            let client = Client::connect(endpoints, config).expect("the harness made these addresses");
            let caller = Caller { client, history: workload.history.clone(), answer_times: answer_times.clone() };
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

    /// The times from one acknowledgement to the next, for those after `since`.
    pub fn latencies(&self, since: Instant) -> Latencies {
        let mut waits = Vec::new();
        for answer_times in &self.answer_times {
            let answer_times = answer_times.lock();
            waits.extend(answer_times.windows(2).filter(|pair| pair[1].1 > since).map(|pair| pair[1].1 - pair[0].1));
        }
        waits.sort_unstable();
        Latencies(waits)
    }

    /// From `since` until each client had a response to a request that it sent after it. `None`: one still waits.
    pub fn resumed_after(&self, since: Instant) -> Option<Duration> {
        let waits: Option<Vec<_>> = self.answer_times.iter().map(|times| times.resumed_after(since)).collect();
        waits?.into_iter().max()
    }

    /// Slows the clients down, so that a lagging node can catch up.
    pub fn slow_down(&self) {
        self.pace.eased.store(true, Ordering::Relaxed);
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

/// In ascending order. A client is sequential, so each is also the duration of a request with its retries.
pub struct Latencies(Vec<Duration>);

impl Latencies {
    /// For runs with `--nocapture`.
    pub fn print(&self, when: &str) {
        let at = |share: f64| self.0.get((self.0.len() as f64 * share) as usize).copied().unwrap_or_default();
        let p50 = at(0.5);
        let p99 = at(0.99);
        let longest = self.0.last().copied().unwrap_or_default();
        println!("{when}: {} requests, p50 {p50:.1?}, p99 {p99:.1?}, longest {longest:.1?}", self.0.len());
    }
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

/// A transfer with a new id between two test accounts.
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

struct Caller {
    client: Client,
    history: Arc<History>,
    answer_times: Arc<AnswerTimes>,
}

impl Caller {
    /// Every fourth request makes pending transfers, and the next posts them.
    async fn pay(self, payments: Payments, pace: Arc<Pace>) {
        for round in 1u64.. {
            if pace.stopped.load(Ordering::Relaxed) {
                return;
            }
            let pause = if pace.eased.load(Ordering::Relaxed) { EASE } else { payments.pause };
            // Also no time at all would take until the clock's next tick.
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
            let mut batch: Vec<Transfer> = (0..payments.batch_count).map(|i| payment(1 + i as u128)).collect();
            if !round.is_multiple_of(4) {
                self.ask(&batch).await;
                continue;
            }
            batch.iter_mut().for_each(|transfer| transfer.flags = TransferFlags::PENDING);
            let posts: Vec<Transfer> = self.ask(&batch).await.into_iter().map(post).collect();
            if !posts.is_empty() {
                self.ask(&posts).await;
            }
        }
    }

    /// Sends one request and records the outcome; returns the transfers that were done.
    async fn ask(&self, batch: &[Transfer]) -> Vec<TransferId> {
        batch.iter().for_each(|transfer| self.history.asked(transfer));
        let sent_at = Instant::now();
        let error = match self.client.create_transfers(batch).await {
            Ok(reply) => {
                self.answer_times.add(sent_at);
                return self.answered(batch, &reply.results);
            }
            Err(error) => error,
        };
        self.history.trouble(error.to_string());
        match error {
            ClientError::InvalidRequest(_)
            | ClientError::NotAllowed { .. }
            | ClientError::InvalidReply(_)
            | ClientError::HistoryChanged { .. } => {
                panic!("a lawful request was answered: {error}")
            }
            ClientError::OutcomeUnknown { .. } => {}
            ClientError::Overloaded { .. } | ClientError::Unavailable { .. } => {
                batch.iter().for_each(|transfer| self.history.told(transfer.id, TransferOutcome::NotDone));
                // Without a quorum this may be the immediate response to everything.
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
        Vec::new()
    }

    fn answered(&self, batch: &[Transfer], results: &[CreateResult<CreateTransferStatus>]) -> Vec<TransferId> {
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
