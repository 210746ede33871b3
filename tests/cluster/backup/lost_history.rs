//! If all volumes are rolled back, only the backup can tell that the cluster has lost history.

use jangbu_tests::{open_accounts, until};

use super::Bank;
use crate::{
    command::{CONFLICT, SUCCESS, exits, run_command},
    restored_disk::{copy_directory, copy_running_node, pay_at},
};

const LOST_HISTORY: &str = "the cluster has lost history";

/// More than the entries that a start and a backup add to the log.
const LOST_PAYMENTS_COUNT: usize = 30;

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_reports_lost_history_and_health_fails_until_it_is_forgotten() {
    let mut bank = Bank::open(1).await;
    let location = bank.location();
    let run = ["backup", "run", &location];
    let disk_snapshot = bank.location.with_file_name("disk-snapshot");
    open_accounts(&bank.cluster, 1).await;
    copy_running_node(bank.cluster.node(1), &disk_snapshot);
    for _ in 0..LOST_PAYMENTS_COUNT {
        pay_at(&bank.cluster, 1).await;
    }
    exits(SUCCESS, &bank.cluster, &run);
    let lost_index = bank.status().await.applied_index;

    for (index_min, evidence) in [(0, "the cluster's log ends at"), (lost_index + 1, "their histories differ")] {
        bank.cluster.kill_all();
        copy_directory(&disk_snapshot, &bank.cluster.node(1).data);
        bank.cluster.start_all();
        bank.cluster.until_serving().await;
        while bank.status().await.applied_index < index_min {
            pay_at(&bank.cluster, 1).await;
        }

        let said = String::from_utf8(exits(CONFLICT, &bank.cluster, &run).stderr).unwrap();
        assert!(said.contains(LOST_HISTORY) && said.contains(evidence), "{said}");
        until_health_reports_the_loss(&bank, true).await;
        bank.cluster.kill_all();
        bank.cluster.start_all();
        bank.cluster.until_serving().await;
        until_health_reports_the_loss(&bank, true).await;

        exits(SUCCESS, &bank.cluster, &["backup", "forget", &location]);
        until_health_reports_the_loss(&bank, false).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_history_is_reported_even_if_the_new_entries_have_the_same_ids() {
    let mut bank = Bank::open(1).await;
    let location = bank.location();
    let run = ["backup", "run", &location];
    let disk_snapshot = bank.location.with_file_name("disk-snapshot");
    open_accounts(&bank.cluster, 1).await;
    bank.cluster.kill_all();
    copy_directory(&bank.cluster.node(1).data, &disk_snapshot);

    // Both histories begin with a start from the same directory, so they have the same term and leader.
    for (payments_count, exit_code) in [(1, SUCCESS), (LOST_PAYMENTS_COUNT, CONFLICT)] {
        bank.cluster.kill_all();
        copy_directory(&disk_snapshot, &bank.cluster.node(1).data);
        bank.cluster.start_all();
        bank.cluster.until_serving().await;
        for _ in 0..payments_count {
            pay_at(&bank.cluster, 1).await;
        }
        let said = String::from_utf8(exits(exit_code, &bank.cluster, &run).stderr).unwrap();
        assert_eq!(said.contains("has different contents"), exit_code == CONFLICT, "{said}");
    }
}

async fn until_health_reports_the_loss(bank: &Bank, is_expected: bool) {
    let verb = if is_expected { "reports" } else { "no longer reports" };
    until(format!("the health check {verb} the loss"), async || {
        let output = run_command(&bank.cluster, &["cluster", "health"]);
        let is_reported = String::from_utf8_lossy(&output.stdout).contains(LOST_HISTORY);
        assert!(!is_reported || !output.status.success(), "{output:?}");
        (is_reported == is_expected).then_some(())
    })
    .await;
}
