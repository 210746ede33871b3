//! Concurrent calls of one client against in-memory nodes.

use futures_util::{future::join_all, poll};
use jangbu_ledger::{Amount, Text, TransferId};
use jangbu_proto::{convert::Consistency, reason};
use tokio::time::{sleep, timeout};

use super::*;
use crate::fake::{Act, Cluster, LEDGER_AT_ITS_QUOTA, LEDGER_NOT_GRANTED, LEDGER_OF_A_NEW_RULE, payment};

/// How long responses take.
const ANSWER: Duration = Duration::from_millis(50);

/// Keeps a request in flight for 50 ms, with payment 1.
async fn occupy(cluster: &Cluster, client: &Client) {
    cluster.nodes[0].script([Act::Slow(ANSWER)]);
    let client = client.clone();
    tokio::spawn(async move { client.create_transfers(&[payment(1, 1)]).await });
    sleep(Duration::from_millis(1)).await;
    assert_eq!(cluster.nodes[0].received().len(), 1);
}

fn batch_sizes(cluster: &Cluster) -> Vec<usize> {
    cluster.nodes[0].received().iter().map(|request| request.transfers().len()).collect()
}

fn post(id: u128) -> Transfer {
    Transfer { flags: TransferFlags::POST_PENDING_TRANSFER, ..payment(id, 1) }
}

/// Makes five batches of calls at once, on a node that takes 1.5 s for each request. The deadline is 5 s.
async fn backlog(cluster: &Cluster, transfer: fn(u128) -> Transfer) -> Vec<Outcome<Created<CreateTransferStatus>>> {
    cluster.nodes[0].script(std::iter::repeat_n(Act::Slow(Duration::from_millis(1_500)), 5));
    let client = &cluster.client();
    let ids = 1..=5 * CALLS_MAX as u128;
    join_all(ids.map(|id| async move { client.create_transfers(&[transfer(id)]).await })).await
}

fn status(created: Outcome<Created<CreateTransferStatus>>) -> CreateTransferStatus {
    created.expect("it was answered").results[0].status
}

#[tokio::test(start_paused = true)]
async fn a_lone_caller_is_not_delayed() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let started = Instant::now();
    for id in 1..=100 {
        client.create_transfers(&[payment(id, 1)]).await.unwrap();
    }
    assert!(started.elapsed() < Duration::from_millis(5), "{:?}", started.elapsed());
    assert_eq!(cluster.nodes[0].received().len(), 100);
}

#[tokio::test(start_paused = true)]
async fn batches_grow_with_latency() {
    for (answer_ms, requests_expected) in [(1, 200..=400), (50, 8..=10), (200, 3..=8)] {
        let cluster = Cluster::start(1).await;
        let client = &cluster.client();
        let answer = Duration::from_millis(answer_ms);
        cluster.nodes[0].script(std::iter::repeat_n(Act::Slow(answer), 400));
        let waits = join_all((0..400).map(|number| async move {
            sleep(Duration::from_millis(number)).await;
            let called = Instant::now();
            client.create_transfers(&[payment(1 + u128::from(number), 1)]).await.unwrap();
            called.elapsed()
        }));
        let longest = waits.await.into_iter().max();
        assert!(longest <= Some(2 * answer), "{answer:?}: {longest:?}");
        let requests_count = cluster.nodes[0].received().len();
        assert!(requests_expected.contains(&requests_count), "{answer:?}: {requests_count} requests");
        assert_eq!(cluster.moved(), Amount(400));
    }
}

#[tokio::test(start_paused = true)]
async fn each_call_gets_its_own_results() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    occupy(&cluster, &client).await;
    let transfers =
        |call: u128| -> Vec<Transfer> { (0..=call % 3).map(|place| payment(100 + call * 3 + place, 1)).collect() };
    let calls: Vec<Vec<Transfer>> = (0..20).map(transfers).collect();
    let created = join_all(calls.iter().map(|transfers| client.create_transfers(transfers))).await;
    for (transfers, created) in calls.iter().zip(created) {
        let Created { at, results } = created.unwrap();
        assert_eq!(results.len(), transfers.len());
        for (transfer, result) in transfers.iter().zip(&results) {
            let found = client.lookup_transfers(&[transfer.id]).await.unwrap().value;
            assert_eq!((result.status, result.timestamp), (CreateTransferStatus::Created, found[0].timestamp));
        }
        assert_eq!(at.timestamp, results.last().unwrap().timestamp);
    }
    assert_eq!(cluster.nodes[0].received().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn payments_are_batched_with_their_text_and_control_transfers_are_not() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let freeze = Transfer { flags: TransferFlags::FREEZING, ..payment(1, 0) };
    let order = Transfer { text: Text::new("A-17", "사과").unwrap(), ..payment(3, 1) };
    let calls = [[payment(2, 1)], [freeze.clone()], [order.clone()]];
    for created in join_all(calls.iter().map(|transfers| client.create_transfers(transfers))).await {
        created.unwrap();
    }
    let mut received: Vec<_> = cluster.nodes[0].received().iter().map(|request| request.transfers()).collect();
    received.sort_by_key(Vec::len);
    assert_eq!(received, [vec![freeze], vec![payment(2, 1), order]]);
}

#[tokio::test(start_paused = true)]
async fn two_calls_with_the_same_id_move_money_once() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let calls = [[payment(1, 1)], [payment(1, 1)], [payment(1, 2)]];
    let statuses =
        join_all(calls.iter().map(|transfers| client.create_transfers(transfers))).await.into_iter().map(status);
    use CreateTransferStatus::{Created, Exists, ExistsWithDifferentAmount};
    assert_eq!(statuses.collect::<Vec<_>>(), [Created, Exists, ExistsWithDifferentAmount]);
    assert_eq!(cluster.nodes[0].received().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn no_call_is_refused_because_of_another() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let mut calls: Vec<[Transfer; 1]> = (1..=100).map(|id| [payment(id, 1)]).collect();
    calls[70][0].ledger = LEDGER_NOT_GRANTED;
    let mut outcomes = join_all(calls.iter().map(|transfers| client.create_transfers(transfers))).await;
    let refused = outcomes.remove(70);
    assert!(
        matches!(&refused, Err(ClientError::NotAllowed { reason, .. }) if reason == reason::LEDGER_NOT_GRANTED),
        "{refused:?}"
    );
    assert!(outcomes.into_iter().map(status).all(|status| status == CreateTransferStatus::Created));
}

#[tokio::test(start_paused = true)]
async fn a_call_that_is_sent_again_after_a_refusal_keeps_its_deadline() {
    let cluster = Cluster::start(1).await;
    let refusal = reason::malformed(&jangbu_proto::Malformed::new("transfers[0].code", "is odd"));
    cluster.nodes[0].script([Act::FailLate(5 * ANSWER, refusal), Act::Slow(ANSWER), Act::Hang]);
    let deadline = 9 * ANSWER;
    let client = cluster.client().with_deadline(deadline);
    let calls = [[payment(1, 1)], [payment(2, 1)]];
    let started = Instant::now();
    let outcomes = join_all(calls.iter().map(|transfers| client.create_transfers(transfers))).await;
    assert!(started.elapsed() < deadline + ANSWER, "{:?}", started.elapsed());
    assert_eq!(outcomes.iter().flatten().count(), 1, "{outcomes:?}");
}

/// The outcomes of a payment and of a transfer beyond its quota, which share a batch.
async fn beside_a_full_ledger(cluster: &Cluster) -> [Outcome<Created<CreateTransferStatus>>; 2] {
    let client = cluster.client();
    let calls = [[payment(1, 1)], [Transfer { ledger: LEDGER_AT_ITS_QUOTA, ..payment(2, 1) }]];
    join_all(calls.iter().map(|transfers| client.create_transfers(transfers))).await.try_into().unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_call_beyond_its_quota_is_refused_alone_and_no_other_call_is_resent() {
    let cluster = Cluster::start(1).await;
    let [paid, refused] = beside_a_full_ledger(&cluster).await;
    assert_eq!(status(paid), CreateTransferStatus::Created);
    assert_eq!(refused, Err(ClientError::at_limit(reason::QUOTA_EXCEEDED)));
    cluster.nodes[0].script([Act::Fail(reason::status(tonic::Code::FailedPrecondition, reason::LOW_DISK_SPACE, ""))]);
    for outcome in beside_a_full_ledger(&cluster).await {
        assert!(matches!(&outcome, Err(ClientError::NotAllowed { reason, .. }) if reason == reason::LOW_DISK_SPACE));
    }
    assert_eq!(batch_sizes(&cluster), [2, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn an_unknown_status_leaves_the_other_results_of_its_batch() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let calls = [[payment(1, 1)], [Transfer { ledger: LEDGER_OF_A_NEW_RULE, ..payment(2, 1) }]];
    let outcomes = join_all(calls.iter().map(|transfers| client.create_transfers(transfers))).await;
    let statuses: Vec<_> = outcomes.into_iter().map(status).collect();
    assert_eq!(statuses, [CreateTransferStatus::Created, CreateTransferStatus::Unknown(99)]);
    assert_eq!(cluster.nodes[0].received().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_quota_does_not_resolve_an_attempt_in_doubt() {
    let cluster = Cluster::start(1).await;
    cluster.nodes[0].script([Act::Fail(crate::fake::unknown())]);
    let [paid, in_doubt] = beside_a_full_ledger(&cluster).await;
    assert_eq!(status(paid), CreateTransferStatus::Created);
    assert!(matches!(&in_doubt, Err(ClientError::OutcomeUnknown { ids, .. }) if *ids == [2]), "{in_doubt:?}");
}

#[tokio::test(start_paused = true)]
async fn an_unknown_outcome_names_the_ids_of_its_call() {
    let cluster = Cluster::start(1).await;
    cluster.nodes[0].script(std::iter::repeat_n(Act::Hang, 50));
    let client = cluster.client().with_deadline(Duration::from_secs(1));
    let calls = [vec![payment(7, 1)], vec![payment(8, 1), payment(9, 1)]];
    let outcomes = join_all(calls.iter().map(|transfers| client.create_transfers(transfers))).await;
    for (outcome, expected) in outcomes.into_iter().zip([vec![7], vec![8, 9]]) {
        assert!(matches!(&outcome, Err(ClientError::OutcomeUnknown { ids, .. }) if *ids == expected), "{outcome:?}");
    }
    assert_eq!(cluster.nodes[0].received()[0].transfers().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_call_is_dropped_from_its_batch() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    occupy(&cluster, &client).await;
    let dropped = [payment(100, 1)];
    let impatient = [payment(101, 1)];
    let patient = [payment(102, 1)];
    let hurried = client.with_deadline(Duration::from_millis(10));
    let (dropped, impatient, patient) = tokio::join!(
        timeout(Duration::from_millis(1), client.create_transfers(&dropped)),
        hurried.create_transfers(&impatient),
        client.create_transfers(&patient),
    );
    assert!(dropped.is_err());
    assert!(matches!(impatient, Err(ClientError::Overloaded { .. })), "{impatient:?}");
    assert_eq!(status(patient), CreateTransferStatus::Created);
    assert_eq!([100, 101, 102].map(|id| cluster.recorded(id)), [false, false, true]);
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_is_not_polled_delays_no_other() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let calls: Vec<[Transfer; 1]> = (1..=20).map(|id| [payment(id, 1)]).collect();
    let mut stalled: Vec<_> = calls.iter().map(|transfers| Box::pin(client.create_transfers(transfers))).collect();
    for call in &mut stalled {
        assert!(poll!(call).is_pending());
        sleep(Duration::from_millis(1)).await;
    }
    let started = Instant::now();
    client.create_transfers(&[payment(21, 1)]).await.unwrap();
    assert!(started.elapsed() < Duration::from_millis(5), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_backlog_is_sent_newest_first_and_refused_after_half_of_the_deadline() {
    let cluster = Cluster::start(1).await;
    let outcomes = backlog(&cluster, |id| payment(id, 1)).await;
    let (oldest, newer) = outcomes.split_at(CALLS_MAX);
    assert!(oldest.iter().all(|outcome| matches!(outcome, Err(ClientError::Overloaded { is_local: true, .. }))));
    assert!(newer.iter().all(Result::is_ok));
    assert_eq!(batch_sizes(&cluster), [CALLS_MAX; 4]);
    assert!(cluster.nodes[0].received().iter().all(|request| request.transfers().is_sorted_by_key(|it| it.id.0)));
}

#[tokio::test(start_paused = true)]
async fn posts_are_sent_oldest_first_and_wait_for_their_whole_deadline() {
    let cluster = Cluster::start(1).await;
    assert!(backlog(&cluster, post).await.iter().all(Result::is_ok));
    let first_ids = cluster.nodes[0].received().into_iter().map(|request| request.transfers()[0].id.0);
    assert!(first_ids.is_sorted());
}

#[tokio::test(start_paused = true)]
async fn workers_that_wait_for_their_results_do_not_starve_each_other() {
    let cluster = Cluster::start(1).await;
    cluster.nodes[0].script(std::iter::repeat_n(Act::Slow(ANSWER), 1_000));
    let client = cluster.client().with_deadline(Duration::from_secs(2));
    let stop_at = Instant::now() + Duration::from_millis(1_200);
    let workers = (0..4 * CALLS_MAX).map(|_| {
        let client = client.clone();
        tokio::spawn(async move {
            while Instant::now() < stop_at {
                client.create_transfers(&[payment(client.next_id(), 1)]).await.unwrap();
            }
        })
    });
    join_all(workers).await.into_iter().for_each(Result::unwrap);
}

#[tokio::test(start_paused = true)]
async fn a_post_is_not_refused_because_the_one_before_is_late() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    cluster.nodes[0].script([Act::Slow(Duration::from_secs(4))]);
    let post_after = async |id, delay| {
        sleep(delay).await;
        client.create_transfers(&[post(id)]).await
    };
    tokio::try_join!(post_after(1, Duration::ZERO), post_after(2, ANSWER)).unwrap();
}

#[tokio::test(start_paused = true)]
async fn whole_chains_are_batched_with_payments_and_posts_are_not() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let pending: Vec<Transfer> =
        (1..=10).map(|id| Transfer { flags: TransferFlags::PENDING, ..payment(id, 1) }).collect();
    client.create_transfers(&pending).await.unwrap();
    let post = |id| Transfer {
        id: TransferId(10 + id),
        pending_id: TransferId(id),
        amount: Amount::MAX,
        flags: TransferFlags::POST_PENDING_TRANSFER,
        ..Transfer::default()
    };
    let chain = |id| vec![Transfer { flags: TransferFlags::LINKED, ..payment(id, 1) }, payment(id + 1, 1)];
    let posts = (1..=10).map(|id| vec![post(id)]);
    let payments = (21..=30).map(|id| vec![payment(id, 1)]);
    let calls: Vec<Vec<Transfer>> = posts.chain(payments).chain([chain(31), chain(33)]).collect();
    for created in join_all(calls.iter().map(|transfers| client.create_transfers(transfers))).await {
        assert_eq!(status(created), CreateTransferStatus::Created);
    }
    let received = &cluster.nodes[0].received()[1..];
    let mut sizes: Vec<_> = received.iter().map(|request| request.transfers().len()).collect();
    sizes.sort();
    assert_eq!(sizes, [10, 14]);
}

#[tokio::test(start_paused = true)]
async fn a_chain_that_is_open_or_fails_affects_no_other_call() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let linked = |id| Transfer { flags: TransferFlags::LINKED, ..payment(id, 1) };
    let calls = [vec![linked(1)], vec![payment(2, 1)], vec![linked(3), payment(0, 1)], vec![payment(4, 1)]];
    let created = join_all(calls.iter().map(|transfers| client.create_transfers(transfers))).await;
    use CreateTransferStatus::{Created, LinkedEventChainOpen, LinkedEventFailed};
    let statuses: Vec<_> = created.into_iter().map(status).collect();
    assert_eq!(statuses, [LinkedEventChainOpen, Created, LinkedEventFailed, Created]);
}

#[tokio::test(start_paused = true)]
async fn each_lookup_gets_its_own_accounts() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    // Some ids are looked up twice, and some don't exist.
    let calls: Vec<Vec<AccountId>> = (0..100).map(|call| (0..=call % 5).map(AccountId).collect()).collect();
    let found = join_all(calls.iter().map(|ids| client.lookup_accounts(ids))).await;
    for (ids, found) in calls.iter().zip(found) {
        let found: Vec<AccountId> = found.unwrap().value.iter().map(|account| account.id).collect();
        let existing: Vec<AccountId> = ids.iter().copied().filter(|id| [1, 2].contains(&id.0)).collect();
        assert_eq!(found, existing);
    }
    assert_eq!(cluster.nodes[0].lookups_count(), 1);
}

#[tokio::test(start_paused = true)]
async fn lookups_of_different_consistency_are_not_batched() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let ids = [AccountId(1)];
    let local = client.with_consistency(Consistency::Local);
    for found in join_all([&client, &local, &client].map(|client| client.lookup_accounts(&ids))).await {
        assert_eq!(found.unwrap().value.len(), 1);
    }
    assert_eq!(cluster.nodes[0].lookups_count(), 2);
}

#[tokio::test(start_paused = true)]
async fn linearizable_lookups_do_not_block_stale_ones() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    cluster.nodes[0].set_silent(true);
    let local = client.with_consistency(Consistency::Local);
    for client in std::iter::repeat_n(client, 8).chain([local]) {
        tokio::spawn(async move { client.lookup_accounts(&[AccountId(1)]).await });
        sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(cluster.nodes[0].lookups_count(), 2);
}

/// This runtime runs a task that was just spawned before those that were woken earlier.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn callers_that_return_at_once_stay_in_one_batch() {
    let cluster = Cluster::start(1).await;
    let callers = std::iter::repeat_n(cluster.client(), 16).map(|client| {
        tokio::spawn(async move {
            for _ in 0..100 {
                client.lookup_accounts(&[AccountId(1)]).await.unwrap();
            }
        })
    });
    // Spawned by the worker, so that none has a head start.
    tokio::spawn(async { join_all(callers).await }).await.unwrap().into_iter().for_each(Result::unwrap);
    assert!(cluster.nodes[0].lookups_count() < 130, "{} requests", cluster.nodes[0].lookups_count());
}
