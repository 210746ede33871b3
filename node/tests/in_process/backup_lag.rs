//! The metric of the backup's lag follows the entries that a backup has archived, not the time of its report.

use jangbu_proto::cluster::v1::RecordBackupRequest;

use crate::harness::{Cluster, until};

async fn lag_seconds(cluster: &Cluster) -> u64 {
    cluster.metric(1, "jangbu_backup_lag_seconds").await
}

async fn applied_index(cluster: &Cluster) -> u64 {
    cluster.status(1).await.expect("it answers").applied_index
}

async fn report_backup(cluster: &Cluster, log_index: u64) {
    let report = RecordBackupRequest { log_index, location: "location".into() };
    cluster.operator(1).await.record_backup(report).await.expect("it is recorded");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backup_lags_until_it_has_reported_the_last_change() {
    let cluster = Cluster::with_accounts(1).await;
    until(async || lag_seconds(&cluster).await, |lag: &u64| *lag > 0).await;

    report_backup(&cluster, applied_index(&cluster).await).await;
    until(async || lag_seconds(&cluster).await, |lag: &u64| *lag == 0).await;

    let before_payment = applied_index(&cluster).await;
    cluster.pay(1, 1, 1).await;
    report_backup(&cluster, before_payment).await;
    until(async || lag_seconds(&cluster).await, |lag: &u64| *lag > 0).await;
}
