//! Plain gRPC clients, one at each node: payments without retries, and linearizable reads of what was acknowledged.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use jangbu_ledger::{CreateTransferStatus, TransferId};
use jangbu_tests::{AnswerTimes, Cluster, Consistency, History, NodeClient, payment};
use tokio::{
    task::{JoinHandle, JoinSet},
    time::{MissedTickBehavior, interval, sleep},
};

/// A payment begins this often, whether or not earlier ones were answered: a client that waited for them would measure
/// its own deadline.
const INTERVAL: Duration = Duration::from_millis(20);

/// Of a payment. Many times what one takes in a healthy cluster.
const DEADLINE: Duration = Duration::from_millis(500);

/// Running clients.
pub(crate) struct PlainClients {
    answer_times: BTreeMap<u64, Arc<AnswerTimes>>,
    is_stopped: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<()>>,
}

/// What all of them share.
#[derive(Clone)]
struct Shared {
    history: Arc<History>,
    newest: Arc<Mutex<Option<TransferId>>>,
    is_stopped: Arc<AtomicBool>,
}

impl PlainClients {
    pub(crate) fn start(cluster: &Cluster, history: &Arc<History>) -> PlainClients {
        let is_stopped = Arc::<AtomicBool>::default();
        let shared = Shared { history: history.clone(), newest: Arc::default(), is_stopped: is_stopped.clone() };
        let mut clients = PlainClients { answer_times: BTreeMap::new(), is_stopped, tasks: Vec::new() };
        for id in cluster.ids() {
            let (client, answer_times) = (cluster.client(id), Arc::<AnswerTimes>::default());
            clients.tasks.push(tokio::spawn(shared.clone().pay(client.clone(), answer_times.clone())));
            clients.tasks.push(tokio::spawn(shared.clone().read(client.clone())));
            clients.answer_times.insert(id, answer_times);
        }
        clients
    }

    /// From `since` until each of these nodes has acknowledged a payment that was sent to it after that.
    pub(crate) fn resumed_after(&self, nodes: &[u64], since: Instant) -> Option<Duration> {
        let waits: Option<Vec<_>> = nodes.iter().map(|id| self.answer_times[id].resumed_after(since)).collect();
        waits?.into_iter().max()
    }

    /// The longest that one of these nodes acknowledged nothing from `since` until now.
    pub(crate) fn longest_pause(&self, nodes: &[u64], since: Instant) -> Duration {
        nodes.iter().map(|id| self.answer_times[id].longest_pause(since)).max().unwrap_or_default()
    }

    /// Stops them. Panics if one has seen a wrong answer.
    pub(crate) async fn stop(self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        for task in self.tasks {
            task.await.expect("an answer was wrong: see above");
        }
    }
}

impl Shared {
    async fn pay(self, client: NodeClient, answer_times: Arc<AnswerTimes>) {
        let mut due = interval(INTERVAL);
        due.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut payments = JoinSet::new();
        while !self.is_stopped.load(Ordering::Relaxed) {
            due.tick().await;
            payments.spawn(self.clone().pay_once(client.clone(), answer_times.clone()));
            while let Some(ended) = payments.try_join_next() {
                ended.expect("an answer was wrong: see above");
            }
        }
        payments.shutdown().await;
    }

    /// Whatever the error is, the outcome counts as unknown.
    async fn pay_once(self, client: NodeClient, answer_times: Arc<AnswerTimes>) {
        let transfer = payment(1);
        self.history.asked(transfer);
        let sent_at = Instant::now();
        let Ok(reply) = client.create_transfers(&[transfer], DEADLINE).await else { return };
        answer_times.add(sent_at);
        let result = reply.results[0];
        let status = CreateTransferStatus::from_code(result.status).expect("the node answers with known statuses");
        self.history.answered(transfer.id, status, result.timestamp);
        *self.newest.lock().expect("nothing here panics while it holds the lock") = Some(transfer.id);
    }

    async fn read(self, client: NodeClient) {
        while !self.is_stopped.load(Ordering::Relaxed) {
            let newest = *self.newest.lock().expect("nothing here panics while it holds the lock");
            if let Some(id) = newest
                && let Ok((_, found)) = client.transfers(&[id], Consistency::Linearizable).await
            {
                assert_eq!(found.len(), 1, "a linearizable read missed the acknowledged transfer {id}");
            }
            sleep(INTERVAL).await;
        }
    }
}
