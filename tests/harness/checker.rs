//! Checks a history against every replica, one by one.
//!
//! 1. Each unknown outcome is resolved as a client would: by sending the transfer again with the same id.
//! 2. On each replica, what was acknowledged exists, with the body that was sent and the timestamp that was returned;
//!    what was refused or not done doesn't.
//! 3. On each replica, every balance is the sum of the acknowledged transfers, counted independently, and there is no
//!    other event. This detects transfers that were applied twice.
//! 4. All replicas at one log index: equal digests, kept and recounted; debits equal credits; no account over its
//!    limit.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use jangbu_ledger::{Account, AccountId, CreateTransferStatus, Transfer, TransferFlags, TransferId};
use jangbu_proto::{cluster::v1::VerifyReply, convert::Consistency};

use crate::{
    cluster::Cluster,
    history::{History, SentTransfer, TransferOutcome},
    wait::{until, until_ok},
    workload::ACCOUNTS,
};

/// The most ids in one request.
const IDS_MAX: usize = 8_189;

/// Checks every node of the cluster; all must run. Panics at the first violation.
pub async fn check_history(cluster: &mut Cluster, history: &History) {
    resolve_unknown_outcomes(cluster, history).await;
    cluster.until_serving().await;

    let payments = history.payments();
    let expected = tally(&payments);
    for id in cluster.ids() {
        assert_nothing_lost(cluster, id, &payments).await;
        assert_nothing_duplicated(cluster, id, &expected, history.acknowledged_count()).await;
    }
    replicas_agree(cluster).await;
}

/// Compares digests, totals and limits only; for tests that do more than a [`crate::Workload`].
pub async fn replicas_agree(cluster: &Cluster) {
    let verify = async || verify_at_one_index(cluster).await;
    let reports = until("all replicas are verified at one log index", verify).await;

    let (first_id, first) = reports.first_key_value().expect("the cluster has a node");
    for (id, report) in &reports {
        assert_eq!(report.digest, first.digest, "node {id}'s state differs from node {first_id}'s");
        assert_eq!(report.digest, report.digest_recount, "node {id} kept another digest than it counts afresh");
        assert_eq!(report.accounts_over_limit, 0, "accounts over their limit at node {id}");
        for totals in &report.totals {
            assert_eq!(totals.debits_posted, totals.credits_posted, "posted, ledger {} at node {id}", totals.ledger);
            assert_eq!(totals.debits_pending, totals.credits_pending, "pending, ledger {} at node {id}", totals.ledger);
        }
    }
}

/// Returns each node's report by its id, or `None` unless all nodes have responded at the same log index.
async fn verify_at_one_index(cluster: &Cluster) -> Option<BTreeMap<u64, VerifyReply>> {
    let mut reports = BTreeMap::new();
    let mut log_indexes = BTreeSet::new();
    for id in cluster.ids() {
        let report = cluster.client(id).verify(false).await.ok()?;
        log_indexes.insert(report.log_index);
        reports.insert(id, report);
    }
    (log_indexes.len() == 1).then_some(reports)
}

/// Sends the transfers with an unknown outcome again, to any node, until their outcomes are known.
async fn resolve_unknown_outcomes(cluster: &Cluster, history: &History) {
    for transfers in history.unknown().chunks(IDS_MAX) {
        let mut nodes = cluster.ids().into_iter().cycle();
        let reply = until_ok(format!("the outcomes of {} transfers are known", transfers.len()), async || {
            let client = cluster.client(nodes.next().expect("a cycle has no end"));
            client.create_transfers(transfers, Duration::from_secs(5)).await
        })
        .await;

        assert_eq!(reply.results.len(), transfers.len(), "one result per event");
        for (transfer, result) in transfers.iter().zip(&reply.results) {
            let status = CreateTransferStatus::from_code(result.status).expect("the node answers with known statuses");
            history.answered(transfer.id, status, result.timestamp);
        }
    }
}

/// Asserts that node `id` has each acknowledged transfer, and no transfer that was refused or not done.
async fn assert_nothing_lost(cluster: &Cluster, id: u64, payments: &[SentTransfer]) {
    for chunk in payments.chunks(IDS_MAX) {
        let ids: Vec<TransferId> = chunk.iter().map(|sent| sent.transfer.id).collect();
        let (_, found) = until_ok(format!("node {id} looks up {} transfers", ids.len()), async || {
            cluster.client(id).transfers(&ids, Consistency::Local).await
        })
        .await;
        let found: BTreeMap<TransferId, Transfer> = found.into_iter().map(|transfer| (transfer.id, transfer)).collect();

        for SentTransfer { transfer, outcome } in chunk {
            match (outcome, found.get(&transfer.id)) {
                (TransferOutcome::Acknowledged { timestamp }, Some(stored)) => {
                    assert_eq!(stored.timestamp, *timestamp, "node {id} gives {} another timestamp", transfer.id);
                    assert_same_body(transfer, stored, id);
                }
                (TransferOutcome::Acknowledged { .. }, None) => {
                    panic!("LOST: node {id} doesn't know the acknowledged {}", transfer.id)
                }
                (TransferOutcome::Refused(_) | TransferOutcome::NotDone, Some(_)) => {
                    panic!("node {id} did {}, though it said {outcome:?}", transfer.id)
                }
                (TransferOutcome::Refused(_) | TransferOutcome::NotDone, None) => {}
                (TransferOutcome::Unknown, _) => unreachable!("all outcomes were resolved"),
            }
        }
    }
}

/// Asserts that node `id` has stored a transfer as it was sent.
fn assert_same_body(sent: &Transfer, stored: &Transfer, id: u64) {
    if sent.flags.contains(TransferFlags::POST_PENDING_TRANSFER) {
        // A post inherits from the pending transfer what it leaves open.
        assert_eq!((sent.pending_id, sent.flags), (stored.pending_id, stored.flags), "node {id}, {}", sent.id);
    } else {
        assert_eq!(*sent, Transfer { timestamp: 0, ..stored.clone() }, "node {id} keeps {} with another body", sent.id);
    }
}

/// Asserts that node `id` has the expected balances and number of events. A transfer that was applied twice changes
/// both.
async fn assert_nothing_duplicated(
    cluster: &Cluster,
    id: u64,
    expected: &BTreeMap<AccountId, Tally>,
    events_count: usize,
) {
    let (_, accounts) = until_ok(format!("node {id} looks up the accounts"), async || {
        cluster.client(id).accounts(&ACCOUNTS, Consistency::Local).await
    })
    .await;
    for account in &accounts {
        let expected = expected.get(&account.id).copied().unwrap_or_default();
        assert_eq!(Tally::of(account), expected, "node {id}: account {} isn't the sum of its payments", account.id);
    }
    assert_eq!(accounts.len(), ACCOUNTS.len(), "node {id} lacks accounts");

    let status = cluster.status(id).await;
    assert_eq!(status.events_count, events_count as u64, "node {id}: as many events as acknowledged payments");
}

/// The four balances of an account, counted by the test.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Tally {
    debits_pending: u128,
    debits_posted: u128,
    credits_pending: u128,
    credits_posted: u128,
}

impl Tally {
    fn of(account: &Account) -> Tally {
        Tally {
            debits_pending: account.debits_pending.0,
            debits_posted: account.debits_posted.0,
            credits_pending: account.credits_pending.0,
            credits_posted: account.credits_posted.0,
        }
    }
}

/// Computes the balances after a workload's acknowledged transfers, which are single-phase, pending, or posted in full.
fn tally(payments: &[SentTransfer]) -> BTreeMap<AccountId, Tally> {
    let mut acknowledged: BTreeMap<TransferId, &Transfer> = BTreeMap::new();
    for SentTransfer { transfer, outcome } in payments {
        if matches!(outcome, TransferOutcome::Acknowledged { .. }) {
            acknowledged.insert(transfer.id, transfer);
        }
    }

    let mut tallies: BTreeMap<AccountId, Tally> = BTreeMap::new();
    let mut posted_ids = Vec::new();
    for transfer in acknowledged.values() {
        if transfer.flags.contains(TransferFlags::POST_PENDING_TRANSFER) {
            posted_ids.push(transfer.pending_id);
        } else if transfer.flags.contains(TransferFlags::PENDING) {
            tallies.entry(transfer.debit_account_id).or_default().debits_pending += transfer.amount.0;
            tallies.entry(transfer.credit_account_id).or_default().credits_pending += transfer.amount.0;
        } else {
            tallies.entry(transfer.debit_account_id).or_default().debits_posted += transfer.amount.0;
            tallies.entry(transfer.credit_account_id).or_default().credits_posted += transfer.amount.0;
        }
    }

    // Posts are counted last, because a post's id may be lower than that of its pending transfer.
    for pending_id in posted_ids {
        let pending = acknowledged.get(&pending_id).expect("only an acknowledged pending transfer is posted");
        let debit = tallies.entry(pending.debit_account_id).or_default();
        debit.debits_pending -= pending.amount.0;
        debit.debits_posted += pending.amount.0;
        let credit = tallies.entry(pending.credit_account_id).or_default();
        credit.credits_pending -= pending.amount.0;
        credit.credits_posted += pending.amount.0;
    }
    tallies
}
