//! The one test with a cluster of real processes that runs before each commit. The others are in `tests/cluster`.

use jangbu_tests::{Cluster, kill_the_leader_under_load};

#[tokio::test(flavor = "multi_thread")]
async fn payments_go_on_when_the_leader_is_killed_under_load() {
    kill_the_leader_under_load(Cluster::start().await).await;
}
