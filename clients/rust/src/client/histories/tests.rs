//! Concurrent history reads against in-memory nodes.

use std::time::Duration;

use futures_util::future::join_all;
use jangbu_ledger::{AccountFilterFlags, AccountId, Action, Amount, ItemAmount, Name, Source, Step};
use tokio::time::sleep;

use super::*;
use crate::fake::{Cluster, payment};

fn newest(account: u128, limit: u32) -> AccountFilter {
    AccountFilter::newest(AccountId(account), limit)
}

async fn read_together(client: &Client, filters: &[AccountFilter]) -> Vec<Result<Read<Page<Transfer>>, ClientError>> {
    join_all(filters.iter().map(|filter| client.get_account_transfers(filter))).await
}

#[tokio::test(start_paused = true)]
async fn each_concurrent_read_has_the_result_that_it_would_have_had_alone() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    client.create_transfers(&[payment(1, 10), payment(2, 20)]).await.unwrap();
    let item = jangbu_ledger::Item {
        name: Name::EMPTY,
        amount: ItemAmount::Exactly(Amount(30)),
        code: Some(1),
        to: Some(AccountId(2)),
        sources: vec![Source::new(AccountId(1))],
        splits: Vec::new(),
    };
    let order = Step::new(1, Name::new("order").unwrap(), Action::Pay { items: vec![item] });
    client.create_steps(&[order]).await.unwrap();

    let batched = [newest(1, 1), newest(999, 10), newest(2, 100)];
    let flags = newest(1, 10).flags.with(AccountFilterFlags::POSTED_ONLY);
    let posted_only = AccountFilter { flags, ..newest(1, 10) };
    let separate = [newest(1, 0), newest(1, 101), AccountFilter { code: 1, ..newest(1, 10) }, posted_only];
    let filters = [batched.as_slice(), separate.as_slice()].concat();
    let results = read_together(&client, &filters).await;
    assert_eq!(cluster.nodes[0].lookups_count(), 1 + separate.len());
    assert!(results[0].as_ref().unwrap().value.items[0].text.leg().is_some());
    for (filter, result) in filters.iter().zip(results) {
        assert_eq!(result, client.get_account_transfers(filter).await);
    }
}

#[tokio::test(start_paused = true)]
async fn more_reads_than_fit_into_a_request_are_split() {
    let cluster = Cluster::start(1).await;
    let results = read_together(&cluster.client(), &[newest(1, 100); convert::BATCH_FILTERS_MAX + 2]).await;
    assert!(results.iter().all(Result::is_ok));
    assert_eq!(cluster.nodes[0].lookups_count(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_busy_client_reuses_a_stream_until_its_node_fails() {
    let cluster = Cluster::start(2).await;
    let client = cluster.client();
    let filters = [newest(1, 10), newest(2, 10)];
    for _ in 0..20 {
        assert!(read_together(&client, &filters).await.iter().all(Result::is_ok));
        sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(cluster.nodes[0].lookups_count(), 20);
    assert_eq!(cluster.nodes[0].history_streams_count(), 3, "two batches precede the open stream");

    cluster.nodes[0].die();
    sleep(Duration::from_millis(1)).await;
    assert!(read_together(&client, &filters).await.iter().all(Result::is_ok));
    assert_eq!(cluster.nodes[1].lookups_count(), 1);
}

#[test]
fn a_reply_with_a_missing_page_is_invalid() {
    assert_eq!(decode_pages(&BatchReply::default(), 2).unwrap_err().field, "pages");
}
