//! Tests that the backup lag depends on which entries a backup has stored, not on when the backup last reported.

use jangbu_proto::cluster::v1::{ForgetBackupRequest, RecordBackupRequest, ReportBackupRequest};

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

/// Returns whether each continuous backup lags, in the order of their locations.
async fn lagging(cluster: &Cluster) -> Vec<bool> {
    let backups = cluster.status(1).await.expect("it answers").continuous_backups;
    backups.iter().map(|backup| backup.lag_s > 0).collect()
}

async fn report_everything(cluster: &Cluster, location: &str) {
    let report = ReportBackupRequest {
        log_index: applied_index(cluster).await,
        location: location.into(),
        has_lost_history: false,
    };
    cluster.operator(1).await.report_backup(report).await.expect("it is noted");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_continuous_backup_is_monitored_across_restarts_until_it_is_forgotten() {
    let mut cluster = Cluster::with_accounts(1).await;
    report_everything(&cluster, "a \"quoted\" path").await;
    report_everything(&cluster, "b").await;
    cluster.pay(1, 1, 1).await;
    until(async || lagging(&cluster).await, |lagging| lagging == &[true, true]).await;

    let index_before = applied_index(&cluster).await;
    report_everything(&cluster, "b").await;
    until(async || lagging(&cluster).await, |lagging| lagging == &[true, false]).await;
    assert_eq!(applied_index(&cluster).await, index_before, "a report isn't written to the log");
    let series = r#"jangbu_continuous_backup_lag_seconds{node="1",location="a \"quoted\" path"}"#;
    assert!(cluster.get(1, "/metrics").await.contains(series));

    cluster.stop(1).await;
    cluster.start(1).await;
    until(async || lagging(&cluster).await, |lagging| lagging == &[true, true]).await;
    assert_eq!(cluster.metric(1, "jangbu_continuous_backup_reporting").await, 0);

    let mut operator = cluster.operator(1).await;
    operator.forget_backup(ForgetBackupRequest { location: "c".into() }).await.expect_err("it isn't monitored");
    operator.forget_backup(ForgetBackupRequest { location: "b".into() }).await.expect("it is forgotten");
    until(async || lagging(&cluster).await, |lagging| lagging == &[true]).await;
}
