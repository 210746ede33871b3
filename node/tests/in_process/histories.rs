//! Tests the `BatchGetAccountTransfers` stream, which returns the transfer histories of several accounts.

use futures_util::stream;
use jangbu_proto::{
    cluster::v1::TakeSnapshotRequest,
    convert,
    jangbu::v1::{self, ledger_client::LedgerClient},
    reason,
};
use tonic::transport::Endpoint;

use crate::harness::{Cluster, local, uint};

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_returns_the_pages_of_single_queries_until_a_request_fails() {
    let cluster = Cluster::with_accounts(1).await;
    for id in 1..=3 {
        cluster.pay(1, id, 10).await;
    }
    let mut ledger = cluster.ledger(1).await;
    let filter = |id, limit| v1::AccountFilter { account_id: uint(id), limit, flags: 7, ..Default::default() };
    let filters = vec![filter(1, 2), filter(999, 10), filter(2, 10)];

    let mut expected = Vec::new();
    for filter in &filters {
        let request = v1::GetAccountTransfersRequest { filter: Some(*filter), read: None };
        let reply = ledger.get_account_transfers(request).await.unwrap().into_inner();
        expected.push(convert::transfers(&reply.transfers).unwrap());
    }
    assert_eq!(expected.iter().map(Vec::len).collect::<Vec<_>>(), [2, 0, 3]);

    let valid = v1::BatchGetAccountTransfersRequest { filters, ..Default::default() };
    let too_long = v1::BatchGetAccountTransfersRequest { filters: vec![filter(1, 101)], ..Default::default() };
    let requests = stream::iter([valid.clone(), valid, too_long]);
    let mut replies = ledger.batch_get_account_transfers(requests).await.unwrap().into_inner();
    for _ in 0..2 {
        let reply = replies.message().await.unwrap().expect("each request has a reply");
        let pages: Vec<_> = reply.pages.iter().map(|page| convert::unpack_page(page).unwrap()).collect();
        assert_eq!(pages, expected);
    }
    let refused = replies.message().await.unwrap_err();
    assert_eq!(reason::details(&refused).field.unwrap().field, "filters[0].limit");
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_that_are_not_read_do_not_block_other_queries() {
    let cluster = Cluster::with_accounts(1).await;
    // Each snapshot flushes, so the oldest payments are only on disk.
    for id in 1..=3 {
        cluster.pay(1, id, 10).await;
        cluster.operator(1).await.take_snapshot(TakeSnapshotRequest {}).await.unwrap();
    }
    let filter = v1::AccountFilter { account_id: uint(1), limit: 10, flags: 7, ..Default::default() };
    let read = Some(v1::ReadOptions { consistency: local() });

    // With this window, the node can't send any reply completely.
    let endpoint = Endpoint::from_shared(format!("http://{}", cluster.nodes[&1].client_address)).unwrap();
    let mut stalled = LedgerClient::new(endpoint.initial_stream_window_size(1).connect().await.unwrap());
    let batch = v1::BatchGetAccountTransfersRequest { filters: vec![filter; 8], read, deadline_ms: 0 };
    let mut unread = Vec::new();
    for _ in 0..50 {
        unread.push(stalled.batch_get_account_transfers(stream::iter(vec![batch.clone(); 12])).await.unwrap());
        let request = v1::GetAccountTransfersRequest { filter: Some(filter), read };
        let reply = cluster.ledger(1).await.get_account_transfers(request).await.unwrap();
        assert_eq!(reply.into_inner().transfers.len(), 3);
    }
}
