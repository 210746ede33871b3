//! Concurrent steps of different kinds against an in-memory node.

use std::iter::repeat_n;

use futures_util::future::join_all;
use tokio::{task::JoinHandle, time::sleep};
use tonic::Code;

use super::*;
use crate::{
    Amount, ClientConfig, STEPS_MAX, Selection, Step, StepResult, StepStatus, Steps,
    fake::{Act, Cluster, LEDGER_AT_ITS_QUOTA, LEDGER_NOT_GRANTED, fare, unknown},
    reason,
};

const MOMENT: Duration = Duration::from_millis(1);

/// The duration of a slow response, and the delay that an overloaded node asks for.
const SLOW: Duration = Duration::from_millis(800);

type Started = JoinHandle<Result<Vec<StepResult>, ClientError>>;

/// Returns a hold whose amount is the ride's number.
fn hold(ride: u128) -> Step {
    Steps::new(1).hold(&format!("ride-{ride}"), [fare(ride)], 0).unwrap()
}

fn pay(ride: u128) -> Step {
    Steps::new(1).pay(&format!("ride-{ride}"), [fare(ride)]).unwrap()
}

fn capture(ride: u128) -> Step {
    Steps::new(1).capture(&format!("ride-{ride}"), Selection::All).unwrap()
}

fn capture_with_sources(ride: u128) -> Step {
    Steps::new(1).capture(&format!("ride-{ride}"), Selection::Listed(vec![fare(ride)])).unwrap()
}

fn void(ride: u128) -> Step {
    Steps::new(1).void(&format!("ride-{ride}")).unwrap()
}

fn refund(ride: u128) -> Step {
    Steps::new(1).refund(&format!("ride-{ride}"), "1", Selection::All).unwrap()
}

fn group(first: Step, second: Step) -> [Step; 2] {
    [Step { linked: true, ..first }, second]
}

fn overload() -> Act {
    Act::Fail(reason::overloaded("full", SLOW))
}

fn low_disk() -> Act {
    Act::Fail(reason::status(Code::FailedPrecondition, reason::LOW_DISK_SPACE, "the disk is full"))
}

/// Returns a cluster in which the rides 1 to 100 are held, and its client.
async fn with_holds() -> (Cluster, Client) {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let holds: Vec<Step> = (1..=100).map(hold).collect();
    client.create_steps(&holds).await.unwrap();
    (cluster, client)
}

fn start(client: &Client, steps: impl Into<Vec<Step>>) -> Started {
    let client = client.clone();
    let steps: Vec<Step> = steps.into();
    tokio::spawn(async move { client.create_steps(&steps).await })
}

/// Waits for calls that must be booked, and returns the amount of the first step of each.
async fn booked(calls: impl IntoIterator<Item = Started>) -> Vec<u128> {
    let mut amounts = Vec::new();
    for call in calls {
        let results = call.await.unwrap().unwrap();
        assert!(results.iter().all(|result| result.status == StepStatus::Created), "{results:?}");
        let (_, amount) = &results[0].items[0];
        amounts.push(amount.0);
    }
    amounts
}

/// Returns the requests after that of [`with_holds`], each as the initials of its steps' kinds.
fn requests(cluster: &Cluster) -> Vec<String> {
    let initial = |step: &Step| format!("{:?}", step.kind()).remove(0);
    let received = cluster.nodes[0].received();
    received[1..].iter().map(|request| request.steps().iter().map(initial).collect()).collect()
}

#[tokio::test(start_paused = true)]
async fn all_steps_and_groups_but_refunds_share_a_request_while_responses_are_prompt() {
    let (cluster, client) = with_holds().await;
    let steps = [pay(101), hold(102), capture(1), void(2), capture_with_sources(3)].map(|step| start(&client, [step]));
    let raised = start(&client, group(void(4), hold(103)));
    join_all([start(&client, [refund(200)]), start(&client, group(refund(201), pay(104)))]).await;
    assert_eq!(booked(steps).await, [101, 102, 1, 2, 3]);
    assert_eq!(booked([raised]).await, [4]);
    let mut sent = requests(&cluster);
    sent.sort();
    assert_eq!(sent, ["PHCVCVH", "RRP"]);
}

#[tokio::test(start_paused = true)]
async fn each_wave_of_callers_shares_one_request() {
    for callers_count in [33, 64, 100] {
        let (cluster, client) = with_holds().await;
        let callers = (1..=callers_count).map(|ride: u128| {
            let client = client.clone();
            let mut steps = [capture(ride), hold(100 + ride), pay(200 + ride)];
            steps.rotate_left(ride as usize % 3);
            tokio::spawn(async move {
                for step in steps {
                    client.create_steps(&[step]).await.unwrap();
                }
            })
        });
        join_all(callers).await.into_iter().for_each(Result::unwrap);
        let sizes: Vec<usize> = requests(&cluster).iter().map(String::len).collect();
        assert_eq!(sizes, [callers_count as usize; 3]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_group_is_never_split_between_requests() {
    let (cluster, client) = with_holds().await;
    let calls: Vec<_> = (101..=200).map(|ride| start(&client, group(pay(ride), hold(100 + ride)))).collect();
    assert_eq!(booked(calls).await, Vec::from_iter(101..=200u128));
    let mut sent = requests(&cluster);
    sent.sort();
    assert_eq!(sent, ["PH".repeat(100 - STEPS_MAX / 2), "PH".repeat(STEPS_MAX / 2)]);
}

#[tokio::test(start_paused = true)]
async fn captures_and_voids_of_a_refused_request_are_resent_without_backoff_and_get_their_own_results() {
    for (refusal, is_hold_retried) in [(overload(), true), (low_disk(), false)] {
        let (cluster, client) = with_holds().await;
        cluster.nodes[0].script([refusal]);
        let started = Instant::now();
        let [captured, held, voided] = [capture(1), hold(101), void(2)].map(|step| start(&client, [step]));
        assert_eq!(booked([captured, voided]).await, [1, 2]);
        assert_eq!(started.elapsed(), Duration::ZERO);
        assert_eq!(requests(&cluster), ["CHV", "VC"]);
        assert_eq!(held.await.unwrap().is_ok(), is_hold_retried);
    }
}

#[tokio::test(start_paused = true)]
async fn a_resent_call_stays_in_doubt_if_it_is_refused_again() {
    let (cluster, client) = with_holds().await;
    cluster.nodes[0].script([Act::DoAndFail(unknown()), overload(), low_disk(), low_disk()]);
    for call in [capture(1), hold(101)].map(|step| start(&client, [step])) {
        let outcome = call.await.unwrap();
        assert!(matches!(outcome, Err(ClientError::OutcomeUnknown { .. })), "{outcome:?}");
    }
    assert_eq!(requests(&cluster).len(), 4);
    assert_eq!(cluster.moved(), Amount(1));
}

#[tokio::test(start_paused = true)]
async fn a_client_without_retries_does_not_resend_a_call_in_doubt() {
    let (cluster, _) = with_holds().await;
    let client = Client::connect(cluster.addresses(), ClientConfig { attempts_max: 1, ..cluster.config() }).unwrap();
    cluster.nodes[0].script([Act::DoAndFail(unknown())]);
    join_all([capture(1), hold(101)].map(|step| start(&client, [step]))).await;
    assert_eq!(requests(&cluster), ["CH"]);
}

#[tokio::test(start_paused = true)]
async fn the_conflict_or_limit_of_one_step_hides_no_other_result() {
    let in_ledger = |ledger| Step { ledger, ..hold(102) };
    for faulty in [pay(2), in_ledger(LEDGER_AT_ITS_QUOTA), in_ledger(LEDGER_NOT_GRANTED)] {
        let (_cluster, client) = with_holds().await;
        let [captured, failed, held] = [capture(1), faulty.clone(), hold(101)].map(|step| start(&client, [step]));
        assert_eq!(booked([captured, held]).await, [1, 101]);
        assert_eq!(failed.await.unwrap(), client.create_steps(&[faulty]).await);
    }
}

#[tokio::test(start_paused = true)]
async fn the_queues_separate_for_a_while_after_a_refusal_or_a_late_response() {
    for act in [low_disk(), Act::Slow(2 * LATE)] {
        let (cluster, client) = with_holds().await;
        cluster.nodes[0].script([act]);
        let _ = client.create_steps(&[hold(101)]).await;
        booked([capture(1), capture_with_sources(2), hold(102)].map(|step| start(&client, [step]))).await;
        sleep(SEPARATION_MIN).await;
        booked([capture(3), hold(103)].map(|step| start(&client, [step]))).await;
        let sizes: Vec<usize> = requests(&cluster).iter().map(String::len).collect();
        assert_eq!(sizes, [1, 1, 1, 1, 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn captures_and_their_groups_do_not_expire_behind_a_slow_request() {
    let (cluster, client) = with_holds().await;
    booked([start(&client, [pay(101)])]).await;
    cluster.nodes[0].script([Act::Slow(SLOW), Act::Slow(SLOW)]);
    let slow = [hold(102), refund(200)].map(|step| start(&client, [step]));
    sleep(MOMENT).await;

    let hurried = client.with_deadline(3 * LATE);
    let calls = [
        start(&hurried, [capture(1)]),
        start(&hurried, group(void(2), hold(103))),
        start(&hurried, group(void(3), refund(101))),
    ];
    assert_eq!(booked(calls).await, [1, 2, 3]);
    assert!(!slow.iter().any(JoinHandle::is_finished));
}

#[tokio::test(start_paused = true)]
async fn a_step_that_meets_a_limit_in_a_batch_is_sent_again_alone() {
    let (cluster, client) = with_holds().await;
    let at_quota = Step { ledger: LEDGER_AT_ITS_QUOTA, ..hold(102) };
    join_all([pay(101), at_quota].map(|step| start(&client, [step]))).await;
    assert_eq!(requests(&cluster), ["PH", "H"]);
}

#[tokio::test(start_paused = true)]
async fn the_lookup_limit_of_a_batch_refuses_no_step_that_would_pass_alone() {
    let delay = Duration::from_secs(60);
    let named = reason::limit_exceeded(reason::TENANT_LOOKUPS, "any wording", delay);
    let of_previous_release =
        reason::overloaded("overloaded: too many lookups of stored ids for this ledger; retry in 60s", delay);
    for refusal in [named, of_previous_release] {
        let (cluster, client) = with_holds().await;
        cluster.nodes[0].script([Act::Fail(refusal)]);
        booked([pay(101), pay(102)].map(|step| start(&client, [step]))).await;
        assert_eq!(requests(&cluster), ["PP", "P", "P"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_sudden_spike_sheds_holds_but_no_capture() {
    let (cluster, client) = with_holds().await;
    cluster.nodes[0].script([overload()]);
    cluster.nodes[0].script(repeat_n(Act::Slow(SLOW), 1_000));
    let earlier: Vec<_> = (1..=100).map(|ride| start(&client, [capture(ride)])).collect();
    let rides = (101..=3_000).map(|ride| {
        let client = client.clone();
        tokio::spawn(async move {
            let held = client.create_steps(&[hold(ride)]).await;
            match &held {
                Ok(_) => assert!(client.create_steps(&[capture(ride)]).await.unwrap()[0].booked),
                Err(error) => assert!(error.nothing_was_done(), "{error}"),
            }
            held.is_ok()
        })
    });
    let were_held: Vec<bool> = join_all(rides).await.into_iter().map(Result::unwrap).collect();
    assert!(were_held.contains(&true) && were_held.contains(&false));
    booked(earlier).await;
}
