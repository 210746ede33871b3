//! The harness's own checker detects lost, unrequested and altered transfers.

use std::time::Duration;

use jangbu_ledger::CreateTransferStatus;
use jangbu_tests::{Cluster, History, Settings, check_history, open_accounts, payment};

const DEADLINE: Duration = Duration::from_secs(5);

#[tokio::test(flavor = "multi_thread")]
#[should_panic(expected = "LOST")]
async fn the_checker_detects_a_lost_payment() {
    let mut cluster = one_node().await;
    let history = History::default();
    let lost = payment(7);
    history.asked(&lost);
    history.answered(lost.id, CreateTransferStatus::Created, 1);
    check_history(&mut cluster, &history).await;
}

#[tokio::test(flavor = "multi_thread")]
#[should_panic(expected = "isn't the sum of its payments")]
async fn the_checker_detects_an_unrequested_payment() {
    let mut cluster = one_node().await;
    cluster.client(1).create_transfers(&[payment(7)], DEADLINE).await.unwrap();
    check_history(&mut cluster, &History::default()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[should_panic(expected = "another body")]
async fn the_checker_detects_an_altered_amount() {
    let mut cluster = one_node().await;
    let history = History::default();
    let asked = payment(7);
    let done = jangbu_ledger::Transfer { amount: jangbu_ledger::Amount(8), ..asked.clone() };
    let reply = cluster.client(1).create_transfers(&[done], DEADLINE).await.unwrap();
    history.asked(&asked);
    history.answered(asked.id, CreateTransferStatus::Created, reply.results[0].timestamp);
    check_history(&mut cluster, &history).await;
}

async fn one_node() -> Cluster {
    let cluster = Cluster::start_with(Settings { nodes_count: 1, ..Settings::default() }).await;
    open_accounts(&cluster, 1).await;
    cluster
}
