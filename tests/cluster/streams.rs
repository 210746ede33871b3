//! The packed stream: the same guarantees as single calls.

use std::collections::BTreeMap;

use futures_util::{StreamExt as _, stream};
use jangbu_ledger::{CreateResult, CreateTransferStatus, Transfer};
use jangbu_proto::{
    batch::Packed,
    convert,
    jangbu::v1::{Applied, Operation, SubmitRequest, submit_reply::Outcome},
};
use jangbu_tests::{Cluster, History, check_history, open_accounts, payment};
use tokio::sync::mpsc;
use tonic::Code;

const WINDOW: usize = 8;
const BATCH_COUNT: usize = 50;

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_stays_open_while_the_leader_is_killed_and_each_request_is_answered() {
    let mut cluster = Cluster::start().await;
    open_accounts(&cluster, 1).await;
    let leader = cluster.leader().await;
    let asked = cluster.other_than(&[leader]);
    let history = History::default();

    let (requests, receiver) = mpsc::channel(WINDOW);
    let requests_stream = stream::unfold(receiver, async |mut receiver| Some((receiver.recv().await?, receiver)));
    let mut replies = cluster.client(asked).ledger().submit(Box::pin(requests_stream)).await.unwrap().into_inner();

    let mut in_flight: BTreeMap<u64, Vec<Transfer>> = BTreeMap::new();
    let mut applied_count = 0;
    for tag in 0..WINDOW as u64 {
        let batch = new_batch(&history);
        requests.send(request(tag, &batch)).await.unwrap();
        in_flight.insert(tag, batch);
    }
    for next_tag in WINDOW as u64.. {
        if in_flight.is_empty() {
            break;
        }
        let reply = replies.next().await.expect("the stream stays open").expect("the stream never fails");
        let batch = in_flight.remove(&reply.tag).expect("a reply has the tag of a request, once");
        let again = match reply.outcome.expect("a reply has an outcome") {
            Outcome::Applied(applied) => {
                record(&history, &batch, &applied);
                applied_count += 1;
                if applied_count == 20 {
                    cluster.node_mut(leader).kill();
                }
                (applied_count < 100).then(|| new_batch(&history))
            }
            Outcome::Steps(_) => unreachable!("no steps were sent"),
            Outcome::Failure(failure) => {
                let passing = [Code::Unavailable as i32, Code::DeadlineExceeded as i32];
                assert!(passing.contains(&failure.code), "{failure:?}");
                // The same ids, whatever became of them.
                Some(batch)
            }
        };
        if let Some(batch) = again {
            requests.send(request(next_tag, &batch)).await.unwrap();
            in_flight.insert(next_tag, batch);
        }
    }
    drop(requests);
    assert!(replies.next().await.is_none(), "the stream ends when its requests end");

    cluster.node_mut(leader).start();
    check_history(&mut cluster, &history).await;
}

fn new_batch(history: &History) -> Vec<Transfer> {
    let batch: Vec<Transfer> = (0..BATCH_COUNT).map(|_| payment(3)).collect();
    batch.iter().for_each(|transfer| history.asked(transfer));
    batch
}

fn request(tag: u64, batch: &[Transfer]) -> SubmitRequest {
    let Packed { records, texts } = Packed::of_transfers(batch);
    SubmitRequest { tag, operation: Operation::CreateTransfers.into(), records, texts, deadline_ms: 3_000, steps: None }
}

fn record(history: &History, batch: &[Transfer], applied: &Applied) {
    let (_, reply) = convert::view_of_applied(applied, batch.len()).expect("a node answers with what makes sense");
    let results: Vec<CreateResult<CreateTransferStatus>> = convert::results_of(&reply);
    for (transfer, result) in batch.iter().zip(results) {
        history.answered(transfer.id, result.status, result.timestamp);
    }
}
