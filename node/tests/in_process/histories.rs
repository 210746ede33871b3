use futures_util::stream;
use jangbu_proto::{convert, jangbu::v1, reason};

use crate::harness::{Cluster, uint};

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
