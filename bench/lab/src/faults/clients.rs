//! Plain gRPC clients, one at each node: payments without retries, and linearizable reads of what was acknowledged.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use jangbu_cli::development::load::{
    driver::{self, Call, Pace, Schedule, Step},
    tally::Outcome,
};
use jangbu_ledger::{CreateTransferStatus, TransferId};
use jangbu_tests::{AnswerTimes, Cluster, Consistency, History, NodeClient, payment};
use tokio::{task::JoinSet, time::sleep};

/// A payment begins this often, whether or not earlier ones were answered: a client that waited for them would measure
/// its own deadline.
const INTERVAL: Duration = Duration::from_millis(20);

/// Running clients.
pub(crate) struct PlainClients {
    answer_times: BTreeMap<u64, Arc<AnswerTimes>>,
    tasks: JoinSet<()>,
}

/// What all of them share.
#[derive(Clone)]
struct Shared {
    history: Arc<History>,
    /// The deadline of a payment.
    deadline: Duration,
    newest: Arc<Mutex<Option<TransferId>>>,
}

impl PlainClients {
    pub(crate) fn start(cluster: &Cluster, nodes: &[u64], deadline: Duration, history: &Arc<History>) -> PlainClients {
        let shared = Shared { history: history.clone(), deadline, newest: Arc::default() };
        let mut clients = PlainClients { answer_times: BTreeMap::new(), tasks: JoinSet::new() };
        for &id in nodes {
            let client = cluster.client(id);
            let answer_times = Arc::<AnswerTimes>::default();
            clients.tasks.spawn(shared.clone().pay(client.clone(), answer_times.clone()));
            clients.tasks.spawn(shared.clone().read(client.clone()));
            clients.answer_times.insert(id, answer_times);
        }
        clients
    }

    /// From `since` until each of these nodes has acknowledged a payment that was sent to it after that.
    pub(crate) fn resumed_after(&self, nodes: &[u64], since: Instant) -> Option<Duration> {
        let waits: Option<Vec<_>> = nodes.iter().map(|id| self.answer_times[id].resumed_after(since)).collect();
        waits?.into_iter().max()
    }

    /// Stops them. Panics if one has seen a wrong answer.
    pub(crate) async fn stop(mut self) {
        self.tasks.abort_all();
        while let Some(ended) = self.tasks.join_next().await {
            assert!(!ended.is_err_and(|error| error.is_panic()), "an answer was wrong: see above");
        }
    }
}

impl Shared {
    async fn pay(self, client: NodeClient, answer_times: Arc<AnswerTimes>) {
        let schedule = Schedule::new(&[Step { per_second: 1.0 / INTERVAL.as_secs_f64(), lasts: Duration::MAX }], 0, 1);
        let next = move |_: Instant| {
            let outcome = self.clone().pay_once(client.clone(), answer_times.clone());
            Some(Call { class: 0, may_skip: true, outcome })
        };
        driver::drive(Pace::open(Instant::now(), schedule, usize::MAX), next).await;
    }

    /// Whatever the error is, the outcome counts as unknown.
    async fn pay_once(self, client: NodeClient, answer_times: Arc<AnswerTimes>) -> Outcome {
        let transfer = payment(1);
        self.history.asked(&transfer);
        let sent_at = Instant::now();
        let Ok(reply) = client.create_transfers(std::slice::from_ref(&transfer), self.deadline).await else {
            return Outcome::failed("outcome_unknown");
        };
        answer_times.add(sent_at);
        let result = reply.results[0];
        let status = CreateTransferStatus::from_code(result.status).expect("the node answers with known statuses");
        self.history.answered(transfer.id, status, result.timestamp);
        *self.newest.lock().expect("nothing here panics while it holds the lock") = Some(transfer.id);
        Outcome::Answered
    }

    async fn read(self, client: NodeClient) {
        loop {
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
