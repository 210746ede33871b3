//! A client against in-memory nodes with scripted faults.

use std::{ops::RangeInclusive, time::Duration};

use futures_util::future::join_all;
use jangbu_ledger::{AccountFilterFlags, Amount, Cursor, TransferFlags};
use jangbu_proto::batch::EVENTS_MAX;
use tokio::time::{Instant, sleep};
use tonic::Status;

use super::*;
use crate::fake::{Act, Cluster, drawn_acts, no_leader, payment, unknown};

fn statuses(created: &Created<CreateTransferStatus>) -> Vec<CreateTransferStatus> {
    created.results.iter().map(|result| result.status).collect()
}

fn ids_in_doubt<T: std::fmt::Debug>(outcome: Result<T, ClientError>) -> Vec<u128> {
    match outcome {
        Err(ClientError::OutcomeUnknown { ids, .. }) => ids,
        other => panic!("the outcome must be unknown, not {other:?}"),
    }
}

// --- choosing a node

#[tokio::test(start_paused = true)]
async fn a_payment_is_answered_by_the_first_node() {
    let cluster = Cluster::start(3).await;
    let created = cluster.client().create_transfers(&[payment(1, 15)]).await.unwrap();
    assert_eq!(statuses(&created), [CreateTransferStatus::Created]);
    assert_eq!(created.at.log_index, 101);
    assert_eq!(cluster.moved(), Amount(15));
    assert_eq!(cluster.nodes[0].received().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn when_a_node_is_down_the_next_one_is_used_at_once_and_for_a_while() {
    let mut cluster = Cluster::start(3).await;
    cluster.nodes[0].die();
    let client = cluster.client();
    let started = Instant::now();
    client.create_transfers(&[payment(1, 1)]).await.unwrap();
    assert!(started.elapsed() < Duration::from_millis(5), "{:?}", started.elapsed());
    cluster.start_node(0).await;
    client.create_transfers(&[payment(2, 1)]).await.unwrap();
    assert_eq!(received_counts(&cluster), [0, 2, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_call_fails_over_from_a_leaderless_node() {
    let cluster = Cluster::start(2).await;
    cluster.nodes[0].script([Act::Fail(no_leader())]);
    let created = cluster.client().create_transfers(&[payment(1, 1)]).await.unwrap();
    assert_eq!(statuses(&created), [CreateTransferStatus::Created]);
    assert_eq!(cluster.nodes[1].received().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_deadline_that_passes_before_a_retry_reports_the_last_error() {
    let cluster = Cluster::start(1).await;
    cluster.nodes[0].script([Act::Fail(jangbu_proto::reason::overloaded("full", Duration::from_millis(500)))]);
    let client = unbatched(&cluster);
    let transfers = [payment(1, 1)];
    let oversleep = async {
        sleep(Duration::from_millis(100)).await;
        tokio::time::advance(Duration::from_secs(600)).await;
    };
    let (outcome, ()) = tokio::join!(client.create_transfers(&transfers), oversleep);
    assert!(matches!(outcome, Err(ClientError::Overloaded { .. })), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn a_deadline_that_passes_during_a_retry_reports_the_earlier_error_too() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let mut first = Some(no_leader());
    let outcome = client.retrier().call::<(), _>(client.retry_policy(), Kind::Read, |_, _| {
        let failure = first.take();
        async move {
            match failure {
                Some(status) => Err(status),
                None => std::future::pending().await,
            }
        }
    });
    let error = outcome.await.unwrap_err().read_error().to_string();
    assert!(error.contains("no reply in time") && error.contains("no leader is known"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_new_client_leaves_a_silent_node_after_half_a_second() {
    let cluster = Cluster::start(2).await;
    cluster.nodes[0].set_silent(true);
    let took = pay(&cluster.client(), 1..=1).await;
    assert!((500..510).contains(&took.as_millis()), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn hundreds_of_callers_of_a_node_that_dies_are_served_by_another_at_once() {
    let cluster = Cluster::start(3).await;
    let client = unbatched(&cluster);
    cluster.nodes[0].script(std::iter::repeat_n(Act::Hang, 100).chain([Act::DoAndDie]));
    // Every third sends a chain.
    let chain = |id| vec![Transfer { flags: TransferFlags::LINKED, ..payment(id, 1) }, payment(id + 1, 1)];
    let transfers =
        |call: u128| if call.is_multiple_of(3) { chain(1 + 2 * call) } else { vec![payment(1 + 2 * call, 1)] };
    let calls: Vec<Vec<Transfer>> = (0..500).map(transfers).collect();
    let started = Instant::now();
    for created in join_all(calls.iter().map(|transfers| client.create_transfers(transfers))).await {
        let statuses = statuses(&created.unwrap());
        // A fake node doesn't correct the later results of a repeated chain.
        assert!(matches!(statuses[0], CreateTransferStatus::Created | CreateTransferStatus::Exists), "{statuses:?}");
    }
    assert!(started.elapsed() < Duration::from_secs(1), "{:?}", started.elapsed());
    assert_eq!(cluster.moved(), Amount(500 + 167));
}

// --- silent and slow nodes

/// Makes payments one after the other. Returns the longest time that one took.
async fn pay(client: &Client, ids: RangeInclusive<u128>) -> Duration {
    let mut longest = Duration::ZERO;
    for id in ids {
        let started = Instant::now();
        client.create_transfers(&[payment(id, 1)]).await.unwrap();
        longest = longest.max(started.elapsed());
    }
    longest
}

fn unbatched(cluster: &Cluster) -> Client {
    Client::connect(cluster.addresses(), ClientConfig { batching: false, ..cluster.config() }).unwrap()
}

/// A client that has learned that nodes answer at once, and doesn't batch. Payments 1 to 20 are made.
async fn experienced(cluster: &Cluster) -> Client {
    let client = unbatched(cluster);
    pay(&client, 1..=20).await;
    client
}

/// Calls of two linked payments each, with ids from 1,001 on.
async fn pay_at_once(client: &Client, calls_count: u128) -> Duration {
    let chain = |id| [Transfer { flags: TransferFlags::LINKED, ..payment(id, 1) }, payment(id + 1, 1)];
    let calls: Vec<_> = (0..calls_count).map(|call| chain(1_001 + 2 * call)).collect();
    let started = Instant::now();
    for created in join_all(calls.iter().map(|transfers| client.create_transfers(transfers))).await {
        created.unwrap();
    }
    started.elapsed()
}

fn received_counts(cluster: &Cluster) -> Vec<usize> {
    cluster.nodes.iter().map(|node| node.received().len()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_silent_node_delays_one_call_and_is_used_again_when_it_answers() {
    let cluster = Cluster::start(3).await;
    let client = experienced(&cluster).await;
    cluster.nodes[0].set_silent(true);
    let longest = pay(&client, 21..=40).await;
    assert!((100..110).contains(&longest.as_millis()), "{longest:?}");
    assert_eq!(received_counts(&cluster), [21, 20, 0]);

    cluster.nodes[0].set_silent(false);
    sleep(Duration::from_secs(2)).await;
    assert!(pay(&client, 41..=60).await < Duration::from_millis(5));
    assert_eq!(received_counts(&cluster), [41, 20, 0]);
    assert_eq!(cluster.moved(), Amount(60));
}

/// Only new requests refill the retry budget, and a client that batches sends none while it waits.
#[tokio::test(start_paused = true)]
async fn a_silent_node_is_left_even_if_a_slow_period_has_used_up_the_budget() {
    for slow_calls_count in 1..=5 {
        let cluster = Cluster::start(3).await;
        let client = cluster.client();
        pay(&client, 1..=20).await;

        // Hedges are wasted while all nodes are slow.
        cluster.nodes[1..].iter().for_each(|node| node.set_silent(true));
        for id in 21..21 + slow_calls_count {
            cluster.nodes[0].script([Act::Slow(Duration::from_millis(500))]);
            pay(&client, id..=id).await;
        }
        cluster.nodes[1..].iter().for_each(|node| node.set_silent(false));

        cluster.nodes[0].set_silent(true);
        let longest = pay(&client, 101..=120).await;
        assert!(longest < Duration::from_millis(2_100), "{longest:?} after {slow_calls_count} slow calls");
    }
}

#[tokio::test(start_paused = true)]
async fn a_payment_across_a_one_way_partition_moves_money_once() {
    let cluster = Cluster::start(3).await;
    let client = experienced(&cluster).await;
    cluster.nodes[0].script(std::iter::repeat_n(Act::DoLate(Duration::ZERO), 100));
    let longest = pay(&client, 21..=40).await;
    assert!(longest < Duration::from_millis(110), "{longest:?}");
    assert_eq!(cluster.moved(), Amount(40));
    let first = &cluster.nodes[0].received()[20];
    let second = &cluster.nodes[1].received()[0];
    assert_eq!(first.packed, second.packed, "byte for byte the same");
}

#[tokio::test(start_paused = true)]
async fn the_first_nodes_late_reply_counts_if_the_others_are_silent() {
    let cluster = Cluster::start(3).await;
    let client = experienced(&cluster).await;
    cluster.nodes[0].script([Act::Slow(Duration::from_secs(1))]);
    cluster.nodes[1..].iter().for_each(|node| node.set_silent(true));
    let started = Instant::now();
    let created = client.create_transfers(&[payment(21, 1)]).await.unwrap();
    assert_eq!(statuses(&created), [CreateTransferStatus::Created]);
    assert!((1_000..1_010).contains(&started.elapsed().as_millis()), "{:?}", started.elapsed());
    assert_eq!(received_counts(&cluster), [21, 1, 1], "each was asked once");
}

#[tokio::test(start_paused = true)]
async fn after_an_election_retries_continue_past_the_faulty_node() {
    let cluster = Cluster::start(3).await;
    let client = experienced(&cluster).await;
    cluster.nodes.iter().for_each(|node| node.script([Act::FailLate(Duration::from_secs(1), unknown())]));
    cluster.nodes[0].script([Act::Hang]);
    let took = pay(&client, 21..=21).await;
    assert!(took < Duration::from_millis(1_500), "{took:?}");
}

/// The others have refused their hedges before the election, so the retry is the last attempt, and goes to the faulty
/// node.
#[tokio::test(start_paused = true)]
async fn after_an_election_the_last_attempt_is_hedged() {
    let cluster = Cluster::start(3).await;
    let client = experienced(&cluster).await;
    cluster.nodes[0].script([Act::FailLate(Duration::from_secs(2), unknown()), Act::Hang]);
    cluster.nodes[1..].iter().for_each(|node| node.script([Act::FailLate(Duration::from_millis(400), no_leader())]));
    let took = pay(&client, 21..=21).await;
    assert!(took < Duration::from_millis(2_500), "{took:?}");
}

/// The ways in which a node fails a call while the cluster is replacing a stalled leader.
fn failures_before_an_election() -> [Status; 3] {
    [no_leader(), unknown(), reason::overloaded("the leader is behind", Duration::from_millis(100))]
}

/// A leader whose disk hangs never responds, not even after it has been replaced.
#[tokio::test(start_paused = true)]
async fn a_call_leaves_a_silent_node_even_if_every_other_node_has_failed_it() {
    for failure in failures_before_an_election() {
        for silent_index in 0..3 {
            let cluster = Cluster::start(3).await;
            let client = experienced(&cluster).await.with_deadline(Duration::from_secs(30));
            for (index, node) in cluster.nodes.iter().enumerate() {
                if index == silent_index {
                    node.set_silent(true);
                } else {
                    node.script([Act::Fail(failure.clone())]);
                }
            }

            let started = Instant::now();
            let outcome = client.create_transfers(&[payment(21, 1)]).await;
            let case = format!("node {silent_index} is silent, and the others respond with: {}", failure.message());
            assert!(outcome.is_ok(), "{case}: {outcome:?}");
            assert!(started.elapsed() < Duration::from_secs(6), "{case}: {:?}", started.elapsed());
            assert_eq!(cluster.moved(), Amount(21), "{case}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_that_waits_at_a_silent_node_backs_off_from_the_nodes_that_fail_it() {
    for failure in failures_before_an_election() {
        let cluster = Cluster::start(3).await;
        let client = experienced(&cluster).await.with_deadline(Duration::from_secs(30));
        cluster.nodes[0].set_silent(true);
        for node in &cluster.nodes[1..] {
            node.script(std::iter::repeat_n(Act::Fail(failure.clone()), 1_000));
        }

        let outcome = client.create_transfers(&[payment(21, 1)]).await;
        assert_eq!(ids_in_doubt(outcome), [21]);
        let received = received_counts(&cluster);
        assert!(received[1] + received[2] <= 12, "{received:?} with: {}", failure.message());
    }
}

/// A leader that can't replicate is replaced after 4.5 s. It then accepts the retry, but can't forward it.
#[tokio::test(start_paused = true)]
async fn a_call_keeps_enough_budget_to_leave_a_stalled_leader_after_the_election() {
    let cluster = Cluster::start(3).await;
    let client = experienced(&cluster).await.with_deadline(Duration::from_secs(10));
    let elected_after = Duration::from_millis(4_500);
    cluster.nodes[0].script([Act::FailLate(elected_after, unknown()), Act::Hang]);
    for node in &cluster.nodes[1..] {
        node.script([Act::FailLate(Duration::from_secs(2), no_leader())]);
        node.script(std::iter::repeat_n(Act::Fail(no_leader()), 1_000));
    }

    let elect = async {
        sleep(elected_after).await;
        cluster.nodes[1..].iter().for_each(|node| node.clear_script());
    };
    let (took, ()) = tokio::join!(pay(&client, 21..=21), elect);
    assert!(took < Duration::from_secs(5), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn after_an_election_the_next_calls_avoid_the_old_leader() {
    let cluster = Cluster::start(3).await;
    let client = experienced(&cluster).await;
    // They are asked after 0, 0.1 and 0.3 s, and learn of the new leader at about the same time.
    for (node, after_ms) in cluster.nodes.iter().zip([1_000, 910, 720]) {
        node.script([Act::FailLate(Duration::from_millis(after_ms), unknown())]);
    }
    cluster.nodes[0].script(std::iter::repeat_n(Act::Hang, 10));
    pay(&client, 21..=21).await;
    let took = pay(&client, 22..=30).await;
    assert!(took < Duration::from_millis(5), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_lookup_at_a_silent_node_is_answered_by_another() {
    let cluster = Cluster::start(2).await;
    let client = experienced(&cluster).await;
    cluster.nodes[0].set_silent(true);
    let started = Instant::now();
    client.lookup_accounts(&[AccountId(1)]).await.unwrap();
    assert!((100..110).contains(&started.elapsed().as_millis()), "{:?}", started.elapsed());
}

/// The leader is silent, and the others report unknown outcomes when they have elected another.
#[tokio::test(start_paused = true)]
async fn hundreds_of_callers_of_a_silent_leader_are_served_as_soon_as_there_is_another() {
    let cluster = Cluster::start(3).await;
    let client = experienced(&cluster).await;
    cluster.nodes[0].set_silent(true);
    let elected_after = Duration::from_millis(400);
    cluster.nodes[1].script(std::iter::repeat_n(Act::FailLate(elected_after, unknown()), 3));
    let took = pay_at_once(&client, 300).await;
    assert!((500..600).contains(&took.as_millis()), "{took:?}");
    assert_eq!(cluster.moved(), Amount(20 + 600));
}

#[tokio::test(start_paused = true)]
async fn when_all_nodes_are_slow_the_load_is_not_doubled() {
    let cluster = Cluster::start(3).await;
    let client = experienced(&cluster).await;
    for node in &cluster.nodes {
        node.script(std::iter::repeat_n(Act::Slow(Duration::from_millis(400)), 1_000));
    }
    pay_at_once(&client, 300).await;
    pay(&client, 21..=120).await;
    let received = received_counts(&cluster);
    let hedges_count = received.iter().sum::<usize>() - 420;
    assert!((1..=3 + 420 / 30).contains(&hedges_count), "{received:?}");
    assert!(received[0] >= 400, "it isn't the first node's fault: {received:?}");
}

#[tokio::test(start_paused = true)]
async fn when_all_nodes_are_very_slow_the_budget_is_overdrawn_by_only_one_hedge() {
    let cluster = Cluster::start(3).await;
    let client = experienced(&cluster).await;
    for node in &cluster.nodes {
        node.script(std::iter::repeat_n(Act::Slow(Duration::from_secs(3)), 1_000));
    }
    pay_at_once(&client, 200).await;
    pay(&client, 21..=120).await;
    let received = received_counts(&cluster);
    let hedges_count = received.iter().sum::<usize>() - 320;
    assert!((1..=4 + 320 / 30).contains(&hedges_count), "{received:?}");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_answers_other_calls_is_not_avoided_for_a_late_reply() {
    let cluster = Cluster::start(2).await;
    let client = &experienced(&cluster).await;
    cluster.nodes[0].script([Act::Slow(Duration::from_secs(1))]);
    let late = async {
        let created = client.create_transfers(&[payment(21, 1)]).await.unwrap();
        assert_eq!(statuses(&created), [CreateTransferStatus::Created], "the other node was first");
    };
    let others = async {
        for id in 22..=50 {
            sleep(Duration::from_millis(10)).await;
            pay(client, id..=id).await;
        }
    };
    tokio::join!(late, others);
    assert_eq!(received_counts(&cluster), [50, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_flaps_delays_few_calls() {
    let cluster = Cluster::start(3).await;
    let client = experienced(&cluster).await;
    let mut late_count = 0;
    let mut id = 21;
    for second in 0..120 {
        cluster.nodes[0].set_silent(second % 30 < 10);
        for _ in 0..50 {
            let took = pay(&client, id..=id).await;
            assert!(took < Duration::from_millis(110), "{took:?}");
            late_count += usize::from(took > Duration::from_millis(5));
            id += 1;
            sleep(Duration::from_millis(20) - took.min(Duration::from_millis(20))).await;
        }
    }
    assert!(late_count <= 20, "{late_count} of 6,000: up to five in 10 seconds of silence");
    assert!(received_counts(&cluster)[0] > 500, "it is used again each time");
}

// --- the same ids

#[tokio::test(start_paused = true)]
async fn a_payment_whose_reply_was_lost_moves_money_once() {
    let cluster = Cluster::start(3).await;
    cluster.nodes[0].script([Act::DoAndDie]);
    let created = cluster.client().create_transfers(&[payment(1, 15), payment(2, 1)]).await.unwrap();
    assert_eq!(statuses(&created), [CreateTransferStatus::Exists; 2]);
    assert_eq!(cluster.moved(), Amount(16));
    let first = &cluster.nodes[0].received()[0];
    let second = &cluster.nodes[1].received()[0];
    assert_eq!(first.packed, second.packed, "byte for byte the same");
}

#[tokio::test(start_paused = true)]
async fn an_unknown_outcome_is_resolved_by_a_retry() {
    for act in [Act::DoAndFail(unknown()), Act::Fail(unknown())] {
        let cluster = Cluster::start(2).await;
        cluster.nodes[0].script([act]);
        cluster.client().create_transfers(&[payment(1, 15)]).await.unwrap();
        assert_eq!(cluster.moved(), Amount(15));
    }
}

// --- when to stop

#[tokio::test(start_paused = true)]
async fn an_invalid_request_is_sent_once() {
    let cluster = Cluster::start(2).await;
    let refusal = Malformed::new("transfers[0].code", "is odd");
    cluster.nodes[0].script([Act::Fail(reason::malformed(&refusal))]);
    let outcome = cluster.client().create_transfers(&[payment(1, 1)]).await;
    assert_eq!(outcome, Err(ClientError::InvalidRequest(refusal)));
    assert_eq!([cluster.nodes[0].received().len(), cluster.nodes[1].received().len()], [1, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_request_too_large_or_empty_is_invalid() {
    let cluster = Cluster::start(1).await;
    for events_count in [0, EVENTS_MAX + 1] {
        let outcome = cluster.client().create_transfers(&vec![payment(1, 1); events_count]).await;
        assert!(
            matches!(&outcome, Err(ClientError::InvalidRequest(refusal)) if refusal.field == "transfers"),
            "{outcome:?}"
        );
    }
    // Above the limit of a message it isn't decoded.
    let outcome = cluster.client().create_transfers(&vec![payment(u128::MAX, 1); 100_000]).await;
    assert!(matches!(&outcome, Err(ClientError::InvalidRequest(refusal)) if refusal.field == "message"), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn with_all_nodes_down_nothing_was_done_and_the_deadline_holds() {
    let cluster = Cluster::start(3).await;
    cluster.nodes.iter().for_each(|node| node.die());
    let started = Instant::now();
    let error = cluster.client().create_transfers(&[payment(1, 1)]).await.unwrap_err();
    assert!(matches!(error, ClientError::Unavailable { .. }), "{error:?}");
    assert!(error.nothing_was_done());
    assert!(started.elapsed() <= Duration::from_secs(5), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn while_one_node_runs_balances_can_be_read_although_payments_fail() {
    let cluster = Cluster::start(3).await;
    cluster.nodes[..2].iter().for_each(|node| node.die());
    let no_quorum = reason::status(Code::Unavailable, reason::NO_QUORUM, "no quorum");
    cluster.nodes[2].script(std::iter::repeat_n(Act::Fail(no_quorum), 10_000));
    let client = cluster.client();
    let local = client.with_consistency(Consistency::Local);
    for id in 1..=100 {
        client.create_transfers(&[payment(id, 1)]).await.unwrap_err();
        assert_eq!(local.lookup_accounts(&[AccountId(1)]).await.expect("node 3 answers").value.len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn attempts_to_connect_are_bounded() {
    let cluster = Cluster::start(3).await;
    cluster.nodes.iter().for_each(|node| node.die());
    let client = cluster.client();
    client.create_transfers(&[payment(1, 1)]).await.unwrap_err();
    let started = Instant::now();
    client.create_transfers(&[payment(2, 1)]).await.unwrap_err();
    assert!(started.elapsed() < Duration::from_secs(1), "the budget is used up: {:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn attempts_are_bounded() {
    let cluster = Cluster::start(2).await;
    for node in &cluster.nodes {
        node.script(std::iter::repeat_n(Act::Fail(no_leader()), 100));
    }
    let error = cluster.client().create_transfers(&[payment(1, 1)]).await.unwrap_err();
    assert!(matches!(&error, ClientError::Unavailable { reason, .. } if reason == reason::NO_LEADER), "{error:?}");
    assert_eq!(received_counts(&cluster), [2, 2]);
}

#[tokio::test(start_paused = true)]
async fn the_deadline_holds_while_a_node_hangs_and_the_node_knows_it() {
    let cluster = Cluster::start(1).await;
    cluster.nodes[0].script(std::iter::repeat_n(Act::Hang, 10));
    let client = cluster.client().with_deadline(Duration::from_secs(3));
    let started = Instant::now();
    let outcome = client.create_transfers(&[payment(7, 1), payment(8, 1)]).await;
    assert_eq!(ids_in_doubt(outcome), [7, 8]);
    assert!((3_000..=3_001).contains(&started.elapsed().as_millis()), "{:?}", started.elapsed());
    let received = cluster.nodes[0].received();
    assert_eq!(received.iter().map(|request| request.header("grpc-timeout")).collect::<Vec<_>>(), [Some("3000000u")]);
}

#[tokio::test(start_paused = true)]
async fn a_later_error_does_not_override_an_unknown_outcome() {
    let cluster = Cluster::start(1).await;
    let failures = std::iter::repeat_n(Act::Fail(no_leader()), 100);
    cluster.nodes[0].script([Act::DoAndFail(unknown())].into_iter().chain(failures));
    let outcome = cluster.client().create_transfers(&[payment(5, 1)]).await;
    assert_eq!(ids_in_doubt(outcome), [5]);
    assert!(cluster.recorded(5));
}

#[tokio::test(start_paused = true)]
async fn an_overloaded_node_is_retried_after_its_delay_and_others_before() {
    let refusal = Act::Fail(reason::overloaded("the queue is full", Duration::from_millis(300)));
    for refusals_count in 1..=3 {
        let cluster = Cluster::start(3).await;
        cluster.nodes[..refusals_count].iter().for_each(|node| node.script([refusal.clone()]));
        let client = cluster.client();
        let took = pay(&client, 1..=1).await.as_millis();
        let received = received_counts(&cluster);
        if refusals_count < 3 {
            assert!(took <= 310 * refusals_count as u128, "{took} ms");
            assert_eq!(received[..=refusals_count], vec![1; refusals_count + 1]);
            pay(&client, 2..=2).await;
            assert_eq!(received_counts(&cluster)[refusals_count], 2, "those that refused are avoided");
        } else {
            assert!((300..=1_210).contains(&took), "{took} ms");
            assert_eq!(received.iter().sum::<usize>(), 4);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_lasting_overload_is_reported_with_its_delay() {
    let cluster = Cluster::start(1).await;
    let overloaded = reason::overloaded("the queue is full", Duration::from_secs(4));
    cluster.nodes[0].script(std::iter::repeat_n(Act::Fail(overloaded), 10));
    let started = Instant::now();
    let error = cluster.client().create_transfers(&[payment(1, 1)]).await.unwrap_err();
    let expected = ClientError::Overloaded {
        retry_after: Duration::from_secs(4),
        message: "the queue is full".into(),
        is_local: false,
        is_lookup_limit: false,
    };
    assert_eq!(error, expected);
    assert!(started.elapsed() <= Duration::from_secs(5));
}

#[tokio::test(start_paused = true)]
async fn the_retry_budget_bounds_load_amplification() {
    let cluster = Cluster::start(1).await;
    cluster.nodes[0].script(std::iter::repeat_n(Act::Fail(no_leader()), 100_000));
    let client = cluster.client();
    for id in 1..=2_000 {
        client.create_transfers(&[payment(id, 1)]).await.unwrap_err();
    }
    let received_count = cluster.nodes[0].received().len();
    assert!((2_200..=2_220).contains(&received_count), "{received_count}: the calls, the initial budget, and a tenth");
}

#[tokio::test(start_paused = true)]
async fn an_overloaded_node_gets_few_requests() {
    let cluster = Cluster::start(1).await;
    let client = &cluster.client().with_deadline(Duration::from_secs(1));
    let overloaded = reason::overloaded("busy", Duration::from_millis(200));
    cluster.nodes[0].script(std::iter::repeat_n(Act::Fail(overloaded), 10_000));
    let calls = (0..2_000).map(|number| async move {
        sleep(Duration::from_millis(number)).await;
        client.create_transfers(&[payment(1 + u128::from(number), 1)]).await.unwrap_err()
    });
    assert!(join_all(calls).await.iter().all(|error| matches!(error, ClientError::Overloaded { .. })));
    let received_count = cluster.nodes[0].received().len();
    assert!(received_count < 60, "{received_count} requests for 2,000 calls");
}

/// The main invariant of this crate, over many histories: what is reported as done was done once, and what is reported
/// as not done never is.
#[tokio::test(start_paused = true)]
async fn outcomes_are_correct_under_random_faults() {
    let mut done_count = 0;
    let mut not_done_count = 0;
    let mut unknown_count = 0;
    for seed in 0..300 {
        let cluster = Cluster::start(3).await;
        for (node, seed) in cluster.nodes.iter().zip(seed * 3..) {
            node.script(drawn_acts(seed, seed as usize % 24));
        }
        let client = &cluster.client();
        // One after the other, or batched.
        let callers_count = if seed % 2 == 0 { 1 } else { 20 };
        let mut outcomes = Vec::new();
        for _ in 0..4 {
            let next = outcomes.len() as u128 + 1;
            let calls = (next..next + callers_count).map(|id| async move {
                sleep(Duration::from_millis(id as u64 % 7)).await;
                let started = Instant::now();
                let outcome = client.create_transfers(&[payment(id, 1)]).await;
                assert!(started.elapsed() <= Duration::from_millis(5_001), "seed {seed}: {:?}", started.elapsed());
                (id, outcome)
            });
            outcomes.extend(join_all(calls).await);
        }
        // What is still in progress completes.
        sleep(Duration::from_secs(10)).await;
        let recorded_count = outcomes.iter().filter(|(id, _)| cluster.recorded(*id)).count();
        assert_eq!(cluster.moved(), Amount(recorded_count as u128), "seed {seed}: each moved money once");
        for (id, outcome) in outcomes {
            match outcome {
                Ok(created) => {
                    use CreateTransferStatus::{Created, Exists};
                    let status = created.results[0].status;
                    assert!(matches!(status, Created | Exists), "seed {seed}: {status}");
                    assert!(cluster.recorded(id), "seed {seed}: {id} is done, and not there");
                    done_count += 1;
                }
                Err(ClientError::OutcomeUnknown { ids, .. }) => {
                    assert_eq!(ids, [id], "seed {seed}");
                    unknown_count += 1;
                }
                Err(error) => {
                    assert!(error.nothing_was_done(), "seed {seed}: {error}");
                    assert!(!cluster.recorded(id), "seed {seed}: {id} is not done, and there");
                    not_done_count += 1;
                }
            }
        }
    }
    // The histories are of every kind, else this would prove little.
    assert!(
        done_count > 500 && not_done_count > 50 && unknown_count > 50,
        "{done_count} {not_done_count} {unknown_count}"
    );
}

// --- reads

#[tokio::test(start_paused = true)]
async fn lookups_return_the_order_of_the_ids() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    client.create_transfers(&[payment(1, 10), payment(2, 20)]).await.unwrap();
    let found = client.lookup_transfers(&[TransferId(2), TransferId(9), TransferId(1)]).await.unwrap();
    assert_eq!(found.at.log_index, 101);
    assert_eq!(found.value.iter().map(|transfer| transfer.id.0).collect::<Vec<_>>(), [2, 1]);
    let accounts = client.lookup_accounts(&[AccountId(2), AccountId(1)]).await.unwrap().value;
    assert_eq!(accounts.iter().map(|account| account.id.0).collect::<Vec<_>>(), [2, 1]);
    assert_eq!(accounts[0].credits_posted, Amount(30));
}

#[tokio::test(start_paused = true)]
async fn an_incomplete_scan_reports_where_it_stopped() {
    let cluster = Cluster::start(1).await;
    let mut filter =
        AccountFilter { account_id: AccountId(1), limit: 1, flags: AccountFilterFlags::DEBITS, ..Default::default() };
    let page = cluster.client().get_account_transfers(&filter).await.unwrap().value;
    assert_eq!(page, Page { items: Vec::new(), scanned_to: 77 });
    filter.limit = 0;
    let outcome = cluster.client().get_account_transfers(&filter).await;
    assert!(
        matches!(&outcome, Err(ClientError::InvalidRequest(refusal)) if refusal.field == "filter.limit"),
        "{outcome:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_client_reads_its_own_writes_at_bounded_staleness() {
    let cluster = Cluster::start(2).await;
    let client = cluster.client();
    client.create_transfers(&[payment(1, 1)]).await.unwrap();
    cluster.nodes[0].lags(1);
    let bounded = client.with_consistency(Consistency::BoundedStaleness(Duration::from_secs(10)));
    assert_eq!(bounded.lookup_transfers(&[TransferId(1)]).await.unwrap().at.log_index, 101, "another node is used");

    cluster.nodes[1].lags(1);
    let error = bounded.lookup_transfers(&[TransferId(1)]).await.unwrap_err();
    assert!(matches!(&error, ClientError::Unavailable { reason, .. } if reason == reason::STALE), "{error:?}");

    let local = client.with_consistency(Consistency::Local);
    assert_eq!(
        local.lookup_transfers(&[TransferId(1)]).await.unwrap().at.log_index,
        100,
        "a local read promises nothing"
    );
}

#[tokio::test(start_paused = true)]
async fn a_session_can_be_passed_on() {
    let cluster = Cluster::start(2).await;
    let writer = cluster.client();
    writer.create_transfers(&[payment(1, 1)]).await.unwrap();
    cluster.nodes[0].lags(1);
    let reader = cluster.client().with_consistency(Consistency::BoundedStaleness(Duration::from_secs(10)));
    assert_eq!(reader.lookup_transfers(&[TransferId(1)]).await.unwrap().at.log_index, 100);
    reader.observe(&writer.session());
    assert_eq!(reader.lookup_transfers(&[TransferId(1)]).await.unwrap().at.log_index, 101);
}

#[tokio::test(start_paused = true)]
async fn unknown_outcomes_can_be_resolved() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    client.create_transfers(&[payment(1, 10), payment(3, 30)]).await.unwrap();
    let resolutions = client.resolve(&[TransferId(3), TransferId(2), TransferId(1)]).await.unwrap();
    assert!(matches!(&resolutions[0], Resolution::Recorded(transfer) if transfer.amount == Amount(30)));
    assert_eq!(resolutions[1], Resolution::NotRecorded(TransferId(2)));
    assert!(matches!(&resolutions[2], Resolution::Recorded(transfer) if transfer.amount == Amount(10)));
}

#[tokio::test(start_paused = true)]
async fn an_incomplete_reply_is_invalid() {
    let cluster = Cluster::start(1).await;
    let mut follower = cluster.client().follow(ChangeEventsFilter::after(Cursor::START));
    // A node without cursors would ignore the start, and send the first page again and again.
    for (read_at, field) in [(None, "read_at"), (Some(ReadAt::default()), "cursor")] {
        cluster.nodes[0].set_events_reply(v1::GetChangeEventsReply { read_at, ..Default::default() });
        let error = follower.next_page().await.unwrap_err();
        assert_eq!(error, ClientError::InvalidReply(Malformed::new(field, "is missing")));
    }
}

async fn next_ids(follower: &mut EventStream) -> Vec<u128> {
    follower.next_page().await.unwrap().events.iter().map(|event| event.transfer.id.0).collect()
}

#[tokio::test(start_paused = true)]
async fn a_long_poll_is_not_hedged() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client();
    let mut follower = client.follow(ChangeEventsFilter::after(Cursor::START));
    assert!(next_ids(&mut follower).await.is_empty());
    let pay = async {
        sleep(Duration::from_millis(1_900)).await;
        client.create_transfers(&[payment(1, 1)]).await.unwrap();
    };
    assert_eq!(tokio::join!(next_ids(&mut follower), pay).0, [1]);
    assert_eq!(cluster.nodes.iter().map(|node| node.lookups_count()).collect::<Vec<_>>(), [2, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_follower_continues_at_its_cursor_when_its_node_dies() {
    let cluster = Cluster::start(2).await;
    let client = cluster.client();
    client.create_transfers(&[payment(1, 1), payment(2, 1)]).await.unwrap();
    let mut follower = client.follow(ChangeEventsFilter::after(Cursor::START));
    assert_eq!([next_ids(&mut follower).await, next_ids(&mut follower).await], [[1], [2]]);
    let die = async {
        sleep(Duration::from_millis(100)).await;
        cluster.nodes[0].die();
    };
    assert!(tokio::join!(next_ids(&mut follower), die).0.is_empty());
    client.create_transfers(&[payment(3, 1)]).await.unwrap();
    assert_eq!(next_ids(&mut follower).await, [3]);
}

#[test]
fn calls_can_be_spawned() {
    fn is_send<T: Send>(_: impl FnOnce(&'static Client) -> T) {}
    is_send(|client| client.create_accounts(&[]));
    is_send(|client| client.create_transfers(&[]));
    is_send(|client| client.lookup_accounts(&[]));
    is_send(|client| client.lookup_transfers(&[]));
    is_send(|client| client.resolve(&[]));
}
