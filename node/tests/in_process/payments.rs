//! Tests the write path: payments through each node, retries, batching, expiry, linked chains and streams.

use std::time::Duration;

use futures_util::{StreamExt, future::join_all, stream};
use jangbu_ledger::{CreateTransferStatus, TransferFlags};
use jangbu_proto::{
    batch::{EVENTS_MAX, RECORD_BYTES},
    convert::{pack_accounts, pack_transfers, view_of_applied},
    jangbu::v1::{
        Account, CreateAccountsRequest, CreateTransfersRequest, Operation, SubmitRequest, ledger_client::LedgerClient,
        submit_reply::Outcome,
    },
};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, transport::Channel};

use crate::harness::{CREATED, Cluster, EXISTS, PATIENCE, pay_once, payment, uint};

#[tokio::test(flavor = "multi_thread")]
async fn a_payment_through_each_node_is_seen_on_all() {
    let cluster = Cluster::with_accounts(3).await;
    for node in 1..=3 {
        cluster.pay(node, node.into(), 10).await;
        for reader in 1..=3 {
            assert_eq!(cluster.paid(reader, None).await.unwrap(), u128::from(node) * 10, "read at {reader}");
        }
    }
    cluster.until_equal().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retried_payment_is_made_once_and_reports_exists() {
    let cluster = Cluster::with_accounts(3).await;
    let first = pay_once(&mut cluster.ledger(1).await, 7, 10).await.unwrap();
    assert_eq!(first.results[0].status, CREATED);
    for node in 1..=3 {
        let different = pay_once(&mut cluster.ledger(node).await, 7, 11).await.unwrap();
        assert_eq!(different.results[0].status, CreateTransferStatus::ExistsWithDifferentAmount.code());
        let again = pay_once(&mut cluster.ledger(node).await, 7, 10).await.unwrap();
        assert_eq!((again.results[0].status, again.results[0].timestamp), (EXISTS, first.results[0].timestamp));
    }
    assert_eq!(cluster.paid(3, None).await.unwrap(), 10);
    cluster.until_equal().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn many_callers_share_entries() {
    let cluster = Cluster::with_accounts(3).await;
    let before = cluster.until_applied_everywhere().await;
    let follower = cluster.a_follower().await;
    join_all((0..200).map(|id| cluster.pay(follower, 100 + id, 1))).await;
    assert_eq!(cluster.paid(1, None).await.unwrap(), 200);
    let entries = cluster.until_applied_everywhere().await - before;
    assert!(entries < 150, "200 concurrent payments took {entries} entries");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_packed_stream_answers_many_requests_by_tag_and_stays_open_after_malformed_ones() {
    let cluster = Cluster::with_accounts(3).await;
    let follower = cluster.a_follower().await;
    let requests = (0..50_u64).map(|tag| {
        let transfers = (0..10).map(|n| payment(1 + u128::from(tag) * 10 + n, 1)).collect();
        let records = pack_transfers(&CreateTransfersRequest { transfers }).expect("good transfers").packed.records;
        SubmitRequest { tag, operation: Operation::CreateTransfers as i32, records, ..Default::default() }
    });
    let malformed = |tag, operation, bytes_count: usize| SubmitRequest {
        tag,
        operation,
        records: vec![0; bytes_count].into(),
        ..Default::default()
    };
    let transfers = Operation::CreateTransfers as i32;
    let malformed_requests = [
        malformed(50, 0, RECORD_BYTES),
        malformed(51, 77, RECORD_BYTES),
        malformed(52, transfers, 0),
        malformed(53, transfers, RECORD_BYTES - 1),
        malformed(54, transfers, (EVENTS_MAX + 1) * RECORD_BYTES),
    ];
    let requests = stream::iter(malformed_requests.into_iter().chain(requests));
    let replies = cluster.ledger(follower).await.submit(requests).await.unwrap().into_inner();
    let mut seen = Vec::new();
    for reply in replies.collect::<Vec<_>>().await {
        let reply = reply.unwrap();
        match reply.outcome.unwrap() {
            Outcome::Applied(applied) => assert_eq!((applied.events_count, applied.exceptions.len()), (10, 0)),
            Outcome::Steps(_) => panic!("no steps were sent"),
            Outcome::Failure(failure) => {
                let field = match reply.tag {
                    50..=51 => "operation",
                    52..=54 => "records",
                    tag => panic!("request {tag} is valid: {failure:?}"),
                };
                assert_eq!((failure.code, failure.reason.as_str()), (Code::InvalidArgument as i32, "MALFORMED"));
                assert!(failure.message.contains(field), "{failure:?}");
            }
        }
        seen.push(reply.tag);
    }
    seen.sort_unstable();
    assert_eq!(seen, (0..55).collect::<Vec<_>>());
    assert_eq!(cluster.paid(follower, None).await.unwrap(), 500);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_chain_gets_the_same_results_from_a_call_and_a_stream() {
    let cluster = Cluster::with_accounts(1).await;
    let chain = |last_amount| {
        let mut transfers = vec![payment(1, 10), payment(2, 20), payment(3, last_amount)];
        transfers[..2].iter_mut().for_each(|transfer| transfer.flags = TransferFlags::LINKED.0.into());
        CreateTransfersRequest { transfers }
    };
    let mut ledger = cluster.ledger(1).await;
    let created = ledger.create_transfers(chain(30)).await.unwrap().into_inner().results;
    for (last_amount, last) in [(30, EXISTS), (31, CreateTransferStatus::ExistsWithDifferentAmount.code())] {
        let called = ledger.create_transfers(chain(last_amount)).await.unwrap().into_inner().results;
        assert_eq!(called.iter().map(|result| result.status).collect::<Vec<_>>(), [EXISTS, EXISTS, last]);
        assert_eq!(called[1].timestamp, created[1].timestamp);

        let records = pack_transfers(&chain(last_amount)).unwrap().packed.records;
        let request =
            SubmitRequest { tag: 1, operation: Operation::CreateTransfers as i32, records, ..Default::default() };
        let mut replies = ledger.submit(stream::iter([request])).await.unwrap().into_inner();
        let Some(Outcome::Applied(applied)) = replies.message().await.unwrap().unwrap().outcome else {
            panic!("the request wasn't applied");
        };
        let (_, streamed) = view_of_applied(&applied, 3).unwrap();
        assert_eq!(streamed.results().map(|result| result.status).collect::<Vec<_>>(), [EXISTS, EXISTS, last]);
    }
    assert_eq!(cluster.paid(1, None).await.unwrap(), 60);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_with_one_id_twice_fails_and_none_of_it_exists() {
    let cluster = Cluster::with_accounts(1).await;
    // The last event of a chain differs by its flags.
    for mut transfers in [vec![payment(1, 10), payment(1, 10), payment(2, 20)], vec![payment(1, 10), payment(1, 10)]] {
        let count = transfers.len();
        transfers[..count - 1].iter_mut().for_each(|transfer| transfer.flags = TransferFlags::LINKED.0.into());
        let reply = cluster.ledger(1).await.create_transfers(CreateTransfersRequest { transfers }).await.unwrap();
        let statuses: Vec<u32> = reply.into_inner().results.iter().map(|result| result.status).collect();
        assert_eq!(statuses, vec![CreateTransferStatus::LinkedEventFailed.code(); count]);
    }
    assert_eq!(cluster.paid(1, None).await.unwrap(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_waits_for_a_leader_is_withdrawn_when_its_stream_is_dropped() {
    // Neither the batcher nor the deadline ends the request while this test waits.
    let cluster = Cluster::fresh(1, |config| config.limits.queue_wait_ms_max = 60_000).await;
    let deadline = Instant::now() + Duration::from_secs(40);
    let until_queued = async |count: u64| {
        while cluster.metric(1, "jangbu_queue_requests").await != count {
            assert!(Instant::now() < deadline, "waited in vain for {count} queued requests");
            sleep(Duration::from_millis(20)).await;
        }
    };
    let accounts = vec![Account { id: uint(1), ledger: 1, code: 1, ..Account::default() }];
    let records = pack_accounts(&CreateAccountsRequest { accounts }).expect("a good account").packed.records;
    let request = SubmitRequest {
        tag: 1,
        operation: Operation::CreateAccounts as i32,
        records,
        deadline_ms: 60_000,
        ..Default::default()
    };
    let mut ledger = cluster.ledger(1).await;
    let replies = ledger.submit(stream::iter([request])).await.unwrap();
    until_queued(1).await;
    drop(replies);
    until_queued(0).await;
    // Fails if account 1 exists.
    cluster.initialized().await.open_accounts().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_waiting_for_a_dead_leader_block_no_later_call() {
    let mut cluster = Cluster::with_accounts(3).await;
    let leader = cluster.leader(1).await;
    let follower = cluster.a_follower().await;
    // More callers than entries may be in flight, all forwarded to a leader that dies under them.
    let client = cluster.ledger(follower).await;
    let callers = (0..64).map(|id| try_to_pay(client.clone(), 1_000 + id));
    let calls = tokio::spawn(join_all(callers.collect::<Vec<_>>()));
    cluster.kill(leader).await;
    let began = Instant::now();
    cluster.pay(follower, 1, 1).await;
    let paused = began.elapsed();
    assert!(paused < Duration::from_secs(5), "a payment after the leader's death took {paused:?}");
    timeout(PATIENCE, calls).await.unwrap().unwrap();
}

impl Cluster {
    /// Waits until all have applied the same; returns how much.
    async fn until_applied_everywhere(&self) -> u64 {
        self.until_equal().await;
        self.status(1).await.expect("it answers").applied_index
    }
}

/// Whatever becomes of it: the test is about the others.
async fn try_to_pay(mut ledger: LedgerClient<Channel>, id: u128) {
    let _ = pay_once(&mut ledger, id, 1).await;
}
