//! A client that fills a ledger to its quota of accounts during all faults, and the invariant `quotas_refuse_rightly`.
//!
//! The client sets the quota once. In each round it reads the ledger's accounts from one node. Then it sends a new
//! account, an existing one, or both, to the same node or to another.
//!
//! Invariants
//! * An account that exists is never refused.
//! * A new account is refused only if the ledger is full.
//! * A node that has shown a full ledger creates no further account, unless it has restarted. Other nodes may be stale,
//!   and then they may exceed the quota (docs/internals/decisions/0030-quotas.md).
//!
//! Not here: that a refused account isn't created, and that the rest of its request is applied (`auditor.rs`).

use std::{cell::RefCell, rc::Rc, time::Duration};

use jangbu_client::{Client, ClientError};
use jangbu_proto::{
    cluster::v1::{Quota, Resource, SetQuotaRequest},
    reason,
};
use tokio::time::sleep;

use super::{
    CallerConfig, PAGE_ROWS, Retries, first_id,
    operator_api::{OperatorApi, Stub},
    recorded_call,
};
use crate::{
    auditor::{QUOTA_LEDGER, codes, records::*},
    client_adapter,
    invariants::QUOTAS_REFUSE_RIGHTLY,
    marks,
    random::Rng,
    recorder::{Phase, Recorder},
    time::now_ns,
};

/// The client's number. The ids of its accounts derive from it.
pub const NUMBER: u32 = 8_600;

/// The ledger's quota of accounts. The client reaches it in the first seconds of a run.
const ACCOUNTS_MAX: usize = 6;

/// The longest pause between two rounds.
const PAUSE_MS_MAX: u64 = 200;

struct QuotaClient {
    recorder: Recorder,
    rng: Rng,
    /// One client for each node. None of them retries, so each response is that of a known node.
    clients: Vec<Client>,
    /// A number for each node that changes whenever the node stops or starts.
    incarnations: Rc<RefCell<Vec<u64>>>,
    last_id: u128,
    /// Whether a new account was refused in an earlier round.
    was_refused: bool,
}

/// Plays rounds until the load ends.
pub async fn fill_ledger(recorder: Recorder, config: CallerConfig, incarnations: Rc<RefCell<Vec<u64>>>) {
    let mut client = QuotaClient {
        recorder: recorder.clone(),
        rng: Rng::new(config.seed, "quota"),
        clients: config.single_node_clients(),
        incarnations,
        last_id: first_id(NUMBER),
        was_refused: false,
    };
    let operator = OperatorApi::new(config.nodes.clone(), config.deadline, 1);
    let mut is_quota_set = false;

    recorder.data().callers_running += 1;
    while recorder.phase() <= Phase::Load {
        sleep(Duration::from_millis(client.rng.range(1, PAUSE_MS_MAX))).await;
        if !recorder.is_under_load() {
            continue;
        }
        if is_quota_set {
            client.play_round().await;
        } else {
            is_quota_set = set_quota(&operator).await;
        }
    }
    recorder.data().callers_running -= 1;
}

/// Returns whether the quota was set. A cluster of the older version has no quotas, and refuses until its version is
/// raised.
async fn set_quota(operator: &OperatorApi) -> bool {
    let quota =
        Quota { resource: Resource::Accounts.into(), ledger: Some(QUOTA_LEDGER), max: Some(ACCOUNTS_MAX as u64) };
    operator.call(Stub::set_quota, SetQuotaRequest { quota: Some(quota) }).await.is_ok()
}

impl QuotaClient {
    /// Reads the ledger's accounts, sends one request, and checks each status against what the read has shown.
    async fn play_round(&mut self) {
        let reads_at = self.draw_node();
        let writes_at = if self.rng.percent(50) { reads_at } else { self.draw_node() };
        let incarnation_before = self.incarnations.borrow()[reads_at];
        let Some(existing_ids) = self.read_ids(reads_at).await else { return };
        let is_full = existing_ids.len() >= ACCOUNTS_MAX;
        if self.was_refused && !is_full {
            self.report_violation(format!("an account was refused, and its ledger has only {}", existing_ids.len()));
        }

        let ids = self.draw_ids(&existing_ids);
        let statuses = self.create(writes_at, &ids).await;

        let is_same_process = writes_at == reads_at && self.incarnations.borrow()[reads_at] == incarnation_before;
        for (id, status) in ids.into_iter().zip(statuses) {
            let is_refused = status == codes::account::QUOTA_EXCEEDED;
            if is_refused && existing_ids.contains(&id) {
                self.report_violation(format!("n{} refused account {id}, which exists", writes_at + 1));
            } else if is_refused {
                self.was_refused = true;
                self.recorder.mark(&marks::QUOTA_REFUSED);
            } else if status == CREATED && is_full && is_same_process {
                let text = format!("n{} created account {id} after it had shown a full ledger", writes_at + 1);
                self.report_violation(text);
            }
        }
    }

    fn draw_node(&mut self) -> usize {
        self.rng.below(self.clients.len() as u64) as usize
    }

    /// Draws the ids of a request. At most one is new: the auditor explains a lost response by a request that was
    /// admitted whole.
    fn draw_ids(&mut self, existing_ids: &[u128]) -> Vec<u128> {
        let mut ids = Vec::new();
        if !existing_ids.is_empty() && self.rng.percent(60) {
            ids.push(*self.rng.pick(existing_ids));
        }
        if ids.is_empty() || self.rng.percent(60) {
            self.last_id += 1;
            ids.push(self.last_id);
        }
        self.rng.shuffle(&mut ids);
        ids
    }

    /// Returns the ids of the ledger's accounts, by a linearizable read.
    async fn read_ids(&self, node: usize) -> Option<Vec<u128>> {
        let op = Op::QueryAccounts(QueryFilter { ledger: QUOTA_LEDGER, limit: PAGE_ROWS, ..QueryFilter::default() });
        match recorded_call(&self.recorder, &self.clients[node], NUMBER, op, Level::Linearizable, Retries::Off).await {
            Answer::Read { rows: Rows::Accounts(accounts), .. } => {
                Some(accounts.iter().map(|account| account.id).collect())
            }
            _ => None,
        }
    }

    /// Sends accounts with these ids, and returns their statuses in the same order. Returns no statuses if the call
    /// fails for another reason than the quota.
    async fn create(&self, node: usize, ids: &[u128]) -> Vec<u32> {
        let account = |id: &u128| Account { id: *id, ledger: QUOTA_LEDGER, code: 1, ..Account::default() };
        let op = Op::CreateAccounts(ids.iter().map(account).collect());
        let invoked_ns = now_ns();
        let response = client_adapter::try_call(&self.clients[node], &op, Level::Linearizable).await;

        let statuses: Vec<u32> = match &response {
            Ok(Answer::Written { results, .. }) => results.iter().map(|result| result.status).collect(),
            Err(ClientError::NotAllowed { reason: why, .. }) if why == reason::QUOTA_EXCEEDED => {
                vec![codes::account::QUOTA_EXCEEDED; ids.len()]
            }
            _ => Vec::new(),
        };
        if response.is_ok() && statuses.contains(&codes::account::QUOTA_EXCEEDED) {
            self.recorder.mark(&marks::QUOTA_REFUSED_PART);
        }
        self.record(op, invoked_ns, response.unwrap_or_else(client_adapter::answer_of_error));
        statuses
    }

    /// Records a write for the auditor. If its outcome is unknown, it isn't repeated after healing: the quota could
    /// refuse it for ever.
    fn record(&self, op: Op, invoked_ns: u64, answer: Answer) {
        let unknown_count = self.recorder.data().unknown_writes.len();
        let level = Level::Linearizable;
        let call = Call { client: NUMBER, op, level, invoked_ns, answered_ns: now_ns(), answer, retried: false };
        self.recorder.call(call);
        self.recorder.data().unknown_writes.truncate(unknown_count);
    }

    fn report_violation(&self, text: String) {
        self.recorder.violation(QUOTAS_REFUSE_RIGHTLY, text);
    }
}
