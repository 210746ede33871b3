//! A clone of a follower at another address changes nothing in the cluster that it was cloned from.

use std::time::Duration;

use jangbu_proto::cluster::v1::{ChangeSuspension, ChangeSuspensionRequest, SuspendWrites, change_suspension::Change};
use jangbu_tests::{Cluster, Node, Relay, Settings, Sizes, open_accounts, payment, until};
use tonic::Request;

use super::{copy_directory, is_booked, pay_at, start_with_long_timeouts};

/// The deadline of the calls that may get no response.
const CALL_DEADLINE: Duration = Duration::from_secs(1);

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_follower_forwards_writes_but_its_clone_does_not() {
    let mut cluster = Cluster::not_started(Settings::default());
    let mut relay = Relay::in_front_of(cluster.node(3), Duration::ZERO).await;
    for id in cluster.ids() {
        start_with_long_timeouts(cluster.node_mut(id));
    }
    cluster.initialize().await;
    cluster.until_serving().await;
    cluster.move_leader(1).await;
    open_accounts(&cluster, 1).await;
    cluster.until_serving().await;

    // The follower receives no more entries, but can still call the leader.
    relay.cut().await;
    pay_at(&cluster, 1).await;
    let forwarded = [payment(1)];
    until("the leader books a payment that was sent to the follower", async || {
        let _ = cluster.client(3).create_transfers(&forwarded, CALL_DEADLINE).await;
        is_booked(&cluster, 1, forwarded[0].id).await.then_some(())
    })
    .await;

    // The original stays down, or its growing log would stop the clone.
    cluster.node_mut(3).kill();
    let directory = tempfile::tempdir().unwrap();
    let mut clone = Node::new(3, directory.path(), Sizes::Small, cluster.certs.as_ref());
    copy_directory(&cluster.node(3).data, &clone.data);
    start_with_long_timeouts(&mut clone);
    until("the clone responds", async || clone.client.status().await.ok()).await;

    let transfers = [payment(1)];
    let change = Some(ChangeSuspension { change: Some(Change::SuspendWrites(SuspendWrites::default())) });
    let mut suspend = Request::new(ChangeSuspensionRequest { change, confirmation: None });
    suspend.set_timeout(CALL_DEADLINE);
    let mut operator = clone.client.operator();
    let (paid, suspended) =
        tokio::join!(clone.client.create_transfers(&transfers, CALL_DEADLINE), operator.change_suspension(suspend));
    assert!(paid.is_err() && suspended.is_err(), "{paid:?}, {suspended:?}");
    assert!(clone.runs());

    assert!(!is_booked(&cluster, 1, transfers[0].id).await);
    assert!(!cluster.status(1).await.suspension.is_some_and(|suspension| suspension.writes_suspended));
}
