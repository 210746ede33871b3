//! Tests the HTTP query for an account's open holds (pending transfers).

use serde_json::Value;

use crate::{
    harness::{Cluster, payment},
    quotas::{hold, post},
};

async fn get(cluster: &Cluster, path: &str) -> Value {
    let answer = cluster.http(1, "GET", path, None).await;
    assert_eq!(answer.status, 200, "{answer:?}");
    answer.body
}

fn ids(page: &Value) -> Vec<&str> {
    let transfers = page["transfers"].as_array().unwrap();
    transfers.iter().map(|transfer| transfer["id"].as_str().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hold_behind_3000_payments_takes_one_call() {
    let cluster = Cluster::with_accounts(1).await;
    let mut transfers = vec![hold(1), hold(2), post(3, 2)];
    transfers.extend((1_000..4_000).map(|id| payment(id, 1)));
    assert_eq!(cluster.transfers(1, &transfers).await.unwrap(), vec!["created"; transfers.len()]);

    for account in [1, 2] {
        let page = get(&cluster, &format!("/v1/accounts/{account}/transfers?open=true")).await;
        assert_eq!(ids(&page), ["1"]);
        assert_eq!(page.get("next"), None);
    }
    let credits = get(&cluster, "/v1/accounts/1/transfers?open=true&side=credit").await;
    assert!(ids(&credits).is_empty(), "{credits}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_page_leaves_out_a_hold_that_has_ended_meanwhile() {
    let cluster = Cluster::with_accounts(1).await;
    cluster.transfers(1, &[hold(1), hold(2), hold(3), hold(4)]).await.unwrap();
    let first = get(&cluster, "/v1/accounts/1/transfers?open=true&limit=2").await;
    assert_eq!(ids(&first), ["4", "3"]);

    cluster.transfers(1, &[post(5, 2)]).await.unwrap();
    let second = get(&cluster, first["next"].as_str().unwrap()).await;
    assert_eq!(ids(&second), ["1"]);
    assert_eq!(second.get("next"), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_parameter_that_contradicts_open_is_refused_by_its_name() {
    let cluster = Cluster::with_accounts(1).await;
    for (path, field) in [
        ("/v1/accounts/1/transfers?open=true&reversed=false", "reversed"),
        ("/v1/accounts/1/transfers?open=true&control=true", "control"),
        ("/v1/accounts/1/transfers?open=yes", "open"),
        ("/v1/transfers?open=true", "open"),
    ] {
        let answer = cluster.http(1, "GET", path, None).await;
        assert_eq!(answer.status, 400, "{answer:?}");
        assert_eq!(answer.body["field"], field);
    }
}
