//! A busy client against in-memory nodes with scripted faults.

use std::{fs, time::Duration};

use jangbu_ledger::{AccountId, Amount, CreateTransferStatus, Text};
use tempfile::NamedTempFile;
use tokio::time::{sleep, timeout};

use super::*;
use crate::{
    Client, ClientConfig, ClientError, StepError, TokenSource,
    fake::{Act, Cluster, fare, payment},
    read_endpoints::WithToken,
};

const MOMENT: Duration = Duration::from_millis(1);

/// Makes a payment, and returns whether the first node got it on a stream.
async fn is_streamed(cluster: &Cluster, client: &Client) -> bool {
    let created = client.create_transfers(&[payment(client.next_id(), 1)]).await.unwrap();
    assert_eq!(created.results[0].status, CreateTransferStatus::Created);
    sleep(MOMENT).await;
    cluster.nodes[0].received().last().unwrap().header("grpc-timeout").is_none()
}

/// A client with an open stream, after three payments of 1.
async fn busy_client(cluster: &Cluster, attempts_max: u32) -> Client {
    let client = Client::connect(cluster.addresses(), ClientConfig { attempts_max, ..cluster.config() }).unwrap();
    for expected in [false, false, true] {
        assert_eq!(is_streamed(cluster, &client).await, expected);
    }
    client
}

#[tokio::test(start_paused = true)]
async fn a_busy_client_makes_one_unary_call_a_second_and_an_idle_one_opens_no_stream() {
    let cluster = Cluster::start(1).await;
    let client = busy_client(&cluster, 1).await;
    let mut unary_count = 0;
    for _ in 0..3_500 {
        unary_count += u32::from(!is_streamed(&cluster, &client).await);
    }
    assert_eq!(unary_count, 3);
    sleep(Duration::from_secs(3)).await;
    for _ in 0..30 {
        assert!(!is_streamed(&cluster, &client).await);
        sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_busy_client_sends_text_on_its_stream() {
    let cluster = Cluster::start(1).await;
    let transfers = [payment(1, 1), Transfer { text: Text::new("A-17", "사과").unwrap(), ..payment(2, 1) }];
    busy_client(&cluster, 1).await.create_transfers(&transfers).await.unwrap();
    let received = cluster.nodes[0].received().pop().unwrap();
    assert_eq!((received.header("grpc-timeout"), received.transfers()), (None, transfers.to_vec()));
}

#[tokio::test(start_paused = true)]
async fn a_busy_client_sends_steps_on_its_stream_unless_they_have_headers() {
    let cluster = Cluster::start(1).await;
    let client = busy_client(&cluster, 1).await;
    let paid = client.transactions(1).with_legs().pay("a", [fare(5)]).await.unwrap();
    assert_eq!(paid.legs[0].amount, Amount(5));
    assert_eq!(cluster.nodes[0].received().last().unwrap().header("grpc-timeout"), None);

    client.with_headers([("baggage", "b")]).unwrap().transactions(1).pay("b", [fare(5)]).await.unwrap();
    assert_eq!(cluster.nodes[0].received().last().unwrap().header("baggage"), Some("b"));
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_breaks_leaves_its_step_in_doubt() {
    let cluster = Cluster::start(1).await;
    let client = busy_client(&cluster, 1).await;
    cluster.nodes[0].script([Act::DoAndDie]);
    let outcome = client.transactions(1).pay("a", [fare(10)]).await;
    assert!(matches!(outcome, Err(StepError::Client(ClientError::OutcomeUnknown { .. }))), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_late_or_refuses_gets_unary_calls() {
    for act in [Act::Slow(Duration::from_millis(150)), Act::Fail(reason::overloaded("full", MOMENT))] {
        let cluster = Cluster::start(1).await;
        let client = busy_client(&cluster, 1).await;
        let is_refusal = matches!(act, Act::Fail(_));
        cluster.nodes[0].script([act]);
        let outcome = client.create_transfers(&[payment(1, 1)]).await;
        assert_eq!(matches!(outcome, Err(ClientError::Overloaded { retry_after: MOMENT, .. })), is_refusal);
        for _ in 0..100 {
            assert!(!is_streamed(&cluster, &client).await);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_breaks_leaves_its_request_in_doubt() {
    let cluster = Cluster::start(1).await;
    let client = busy_client(&cluster, 1).await;
    cluster.nodes[0].script([Act::DoAndDie]);
    let outcome = client.create_transfers(&[payment(1, 10)]).await;
    assert!(matches!(&outcome, Err(ClientError::OutcomeUnknown { ids, .. }) if *ids == [1]), "{outcome:?}");
    assert_eq!(cluster.moved(), Amount(13));
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_broke_while_it_was_idle_leaves_nothing_in_doubt() {
    let cluster = Cluster::start(1).await;
    let client = busy_client(&cluster, 1).await;
    cluster.nodes[0].die();
    sleep(MOMENT).await;
    let error = client.create_transfers(&[payment(1, 10)]).await.unwrap_err();
    assert!(error.nothing_was_done(), "{error:?}");
}

#[tokio::test(start_paused = true)]
async fn the_late_reply_to_an_abandoned_request_is_given_to_no_other() {
    let cluster = Cluster::start(1).await;
    let client = busy_client(&cluster, 1).await;
    cluster.nodes[0].script([Act::Slow(10 * MOMENT), Act::Slow(20 * MOMENT)]);
    let node = client.retrier().endpoints.get(0);
    let limit = TimeLimit(Duration::from_secs(1));
    timeout(MOMENT, create_transfers(node.clone(), limit, &client.headers, &[payment(1, 1)])).await.unwrap_err();
    let to_nowhere = Transfer { credit_account_id: AccountId(9), ..payment(2, 1) };
    let reply = create_transfers(node.clone(), limit, &client.headers, &[to_nowhere]).await.unwrap().into_inner();
    assert_eq!(reply.results[0].status, CreateTransferStatus::CreditAccountNotFound.code());
}

#[tokio::test(start_paused = true)]
async fn an_empty_request_of_a_busy_client_is_refused_by_its_field() {
    let cluster = Cluster::start(1).await;
    let outcome = busy_client(&cluster, 1).await.create_transfers(&[]).await;
    assert!(matches!(&outcome, Err(ClientError::InvalidRequest(it)) if it.field == "transfers"), "{outcome:?}");
}

/// Returns a client and its token file, which has the token `a.b.old`.
fn client_with_token_file(cluster: &Cluster, attempts_max: u32) -> (Client, NamedTempFile) {
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, "a.b.old").unwrap();
    let token = Some(TokenSource::file(file.path()).unwrap());
    let transport = Arc::new(WithToken { inner: cluster.config().transport, token });
    let config = ClientConfig { transport, attempts_max, ..cluster.config() };
    (Client::connect(cluster.addresses(), config).unwrap(), file)
}

fn expired() -> Act {
    Act::Fail(reason::status(tonic::Code::Unauthenticated, reason::IDENTITY_EXPIRED, "the token has expired"))
}

#[tokio::test(start_paused = true)]
async fn a_token_that_expires_on_a_stream_fails_no_call_if_its_file_has_a_new_one() {
    let cluster = Cluster::start(1).await;
    let (client, file) = client_with_token_file(&cluster, 1);
    while !is_streamed(&cluster, &client).await {}

    fs::write(&file, "a.b.new").unwrap();
    cluster.nodes[0].script([expired(), expired()]);
    assert!(!is_streamed(&cluster, &client).await);
    assert_eq!(cluster.nodes[0].received().last().unwrap().header("authorization").unwrap(), "Bearer a.b.new");
}

#[tokio::test(start_paused = true)]
async fn a_refused_token_is_final_if_its_file_is_unchanged() {
    let cluster = Cluster::start(1).await;
    let (client, _file) = client_with_token_file(&cluster, 4);
    cluster.nodes[0].script([expired()]);
    let outcome = client.create_transfers(&[payment(1, 1)]).await;
    assert!(matches!(outcome, Err(ClientError::NotAllowed { .. })), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn a_call_in_doubt_stays_in_doubt_if_the_new_token_is_refused_too() {
    let cluster = Cluster::start(1).await;
    let (client, file) = client_with_token_file(&cluster, 4);
    fs::write(&file, "a.b.new").unwrap();
    cluster.nodes[0].script([Act::Fail(Status::internal("broken")), expired(), expired()]);
    let outcome = client.create_transfers(&[payment(1, 1)]).await;
    assert!(matches!(outcome, Err(ClientError::OutcomeUnknown { .. })), "{outcome:?}");
    assert_eq!(cluster.nodes[0].received().len(), 3);
}
