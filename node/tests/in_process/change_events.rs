//! Tests the change stream: long polls over gRPC, and the rejection of a cursor that doesn't match this cluster's
//! history of events.

use jangbu_ledger::{ChangeEventsFilter, Cursor};
use jangbu_proto::{
    convert::{self, ChangeEvents, Consistency},
    jangbu::v1::{GetChangeEventsRequest, ledger_client::LedgerClient},
    reason,
};
use serde_json::json;
use tokio::{task::JoinSet, time::timeout};
use tonic::{Code, Status, transport::Channel};

use crate::harness::{Cluster, PATIENCE};

async fn read(
    mut ledger: LedgerClient<Channel>,
    cursor: Cursor,
    consistency: Consistency,
    wait_ms: u32,
) -> Result<ChangeEvents, Status> {
    let filter = Some(convert::change_events_filter_to_wire(&ChangeEventsFilter::after(cursor)));
    let request = GetChangeEventsRequest { filter, read: Some(convert::consistency_to_wire(consistency)), wait_ms };
    Ok(convert::change_events(ledger.get_change_events(request).await?.get_ref()).expect("a whole reply"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cursor_of_another_history_is_refused_but_a_stale_replica_does_not_judge_beyond_its_end() {
    let cluster = Cluster::with_accounts(1).await;
    cluster.pay(1, 1, 5).await;
    cluster.pay(1, 2, 5).await;
    let ledger = cluster.ledger(1).await;
    let page = read(ledger.clone(), Cursor::START, Consistency::Linearizable, 0).await.expect("a page");
    let first = page.events[0].cursor();
    let last = page.cursor;
    let replaced = Cursor { number: 1, ..first };
    let lost = Cursor { number: 2, timestamp: last.timestamp + 1 };
    let changed = (Code::FailedPrecondition, 409, reason::HISTORY_CHANGED);
    for (cursor, (consistency, name), (code, http_status, why), last_common) in [
        (replaced, (Consistency::Local, "local"), changed, Some(first)),
        (lost, (Consistency::Linearizable, "linearizable"), changed, Some(last)),
        (lost, (Consistency::Local, "local"), (Code::Unavailable, 503, reason::STALE), None),
    ] {
        let status = read(ledger.clone(), cursor, consistency, 0).await.expect_err("it is refused");
        let details = reason::details(&status);
        assert_eq!((status.code(), details.reason.as_str(), details.last_common), (code, why, last_common));
        let answer = cluster.http(1, "GET", &format!("/v1/events?cursor={cursor}&read={name}"), None).await;
        assert_eq!((answer.status, &answer.body["reason"]), (http_status, &json!(why)), "{answer:?}");
        assert_eq!(answer.body["last_common"], json!(last_common.map(|cursor| cursor.to_string())));
    }
}

type Polls = JoinSet<Result<ChangeEvents, Status>>;

/// Starts one long poll more than the limit. Its refusal shows that the others wait.
async fn waiting_polls(cluster: &Cluster, cursor: Cursor) -> Polls {
    let ledger = cluster.ledger(1).await;
    let mut polls: Polls = (0..17).map(|_| read(ledger.clone(), cursor, Consistency::Local, 60_000)).collect();
    let refused = polls.join_next().await.expect("there are 17").expect("no panic").expect_err("16 may wait");
    assert_eq!(refused.code(), Code::ResourceExhausted, "{refused:?}");
    polls
}

async fn pages(polls: Polls) -> Vec<ChangeEvents> {
    let ended = timeout(PATIENCE / 2, polls.join_all()).await.expect("they end before their wait is over");
    ended.into_iter().map(|page| page.expect("a page")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn long_polls_over_grpc_are_limited_and_end_with_a_payment_or_when_the_node_stops() {
    let mut cluster = Cluster::with_accounts(1).await;
    let polls = waiting_polls(&cluster, Cursor::START).await;
    let over_http = cluster.try_http(1, "GET", "/v1/events?wait=1s", None).await;
    assert_eq!(over_http.map(|answer| answer.status), Some(429), "both protocols count together");
    cluster.pay(1, 1, 5).await;
    let woken = pages(polls).await;
    assert!(woken.iter().all(|page| page.events.len() == 1), "{woken:?}");

    let cursor = woken[0].cursor;
    let polls = waiting_polls(&cluster, cursor).await;
    let (stopped, ()) = tokio::join!(pages(polls), cluster.stop(1));
    assert!(stopped.iter().all(|page| page.events.is_empty() && page.cursor == cursor), "{stopped:?}");
}
