//! Idempotency: a transfer id has at most one effect, however often and wherever it is sent.

use std::time::Duration;

use jangbu_ledger::{CreateTransferStatus as Status, Transfer};
use jangbu_tests::{Cluster, History, Signal, check_history, open_accounts, payment, until};
use tonic::Code;
use tonic_types::StatusExt as _;

const DEADLINE: Duration = Duration::from_secs(10);

#[tokio::test(flavor = "multi_thread")]
async fn the_same_id_sent_to_two_nodes_at_once_moves_money_once() {
    let mut cluster = Cluster::start().await;
    open_accounts(&cluster, 1).await;
    let history = History::default();
    for round in 0..100u64 {
        let transfer = payment(7);
        history.asked(&transfer);
        let one = 1 + round % 3;
        let other = 1 + (round + 1) % 3;
        let (a, b) = tokio::join!(
            cluster.client(one).create_transfers(std::slice::from_ref(&transfer), DEADLINE),
            cluster.client(other).create_transfers(std::slice::from_ref(&transfer), DEADLINE),
        );
        let a = a.unwrap().results[0];
        let b = b.unwrap().results[0];
        let mut statuses = [a.status, b.status];
        statuses.sort_unstable();
        assert_eq!(statuses, [Status::Exists.code(), Status::Created.code()], "one created it, one found it");
        assert_eq!(a.timestamp, b.timestamp, "both speak of the same transfer");
        history.answered(transfer.id, Status::Created, a.timestamp);
    }
    check_history(&mut cluster, &history).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_outcome_names_its_ids_and_is_resolved_by_a_retry() {
    let mut cluster = Cluster::start_with_slow_elections().await;
    open_accounts(&cluster, 1).await;
    let leader = cluster.leader().await;
    let followers: Vec<u64> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
    let history = History::default();
    let transfer = payment(7);
    history.asked(&transfer);

    // The leader proposes, and there is no quorum.
    followers.iter().for_each(|id| cluster.node(*id).signal(Signal::Pause));
    let short = Duration::from_millis(200);
    let unknown = cluster.client(leader).create_transfers(std::slice::from_ref(&transfer), short).await.unwrap_err();
    followers.iter().for_each(|id| cluster.node(*id).signal(Signal::Resume));

    assert_eq!(unknown.code(), Code::DeadlineExceeded, "{unknown}");
    let info = unknown.get_details_error_info().expect("an error tells its reason");
    assert_eq!(info.reason, "OUTCOME_UNKNOWN");
    let named = info.metadata.values().any(|ids| ids.contains(&transfer.id.to_string()));
    assert!(named, "the ids whose outcome is unknown are named: {:?}", info.metadata);

    check_history(&mut cluster, &history).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_id_stays_refused_after_every_node_has_restarted() {
    let mut cluster = Cluster::start().await;
    open_accounts(&cluster, 1).await;
    let nowhere = Transfer { debit_account_id: jangbu_ledger::AccountId(999), ..payment(7) };
    let first = cluster.client(1).create_transfers(std::slice::from_ref(&nowhere), DEADLINE).await.unwrap().results[0];
    assert_eq!(first.status, Status::DebitAccountNotFound.code());

    cluster.kill_all();
    cluster.start_all();
    cluster.until_serving().await;
    let again = until("the refused id is asked again", async || {
        cluster.client(2).create_transfers(std::slice::from_ref(&nowhere), DEADLINE).await.ok()
    })
    .await;
    assert_eq!(again.results[0].status, Status::IdAlreadyFailed.code());
    check_history(&mut cluster, &History::default()).await;
}
