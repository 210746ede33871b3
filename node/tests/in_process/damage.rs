//! Tests that a node detects damaged files, never serves damaged data, and repairs itself where that is safe.
//!
//! The tests are in the submodules, and this file contains their shared helpers.

mod bad_block;
mod every_file;
mod repair;

use std::{
    fs,
    ops::RangeInclusive,
    path::{Path, PathBuf},
};

use jangbu_node::NodeConfig;
use jangbu_proto::{
    cluster::v1::{TakeSnapshotRequest, VerifyRequest},
    jangbu::v1::{CreateTransfersRequest, LookupTransfersRequest, ReadOptions, Transfer},
};
use tonic::Status;

use crate::harness::{CREATED, Cluster, EXISTS, is_transient, local, number, payment, until};

/// Makes the scrubber start its passes in quick succession.
fn scrub_often(config: &mut NodeConfig) {
    config.storage.scrub_pause_ms = 100;
}

/// Keeps the scrubber from starting a pass during a test.
fn never_scrub(config: &mut NodeConfig) {
    config.storage.scrub_pause_ms = 3_600_000;
}

/// Returns a transfer of amount 1 with a unique memo, by which a test can find the transfer in a file.
fn marked_payment(id: u128) -> Transfer {
    Transfer { memo: format!("payment-{id:08}"), ..payment(id, 1) }
}

/// Sends marked payments as one request, until the request is acknowledged.
async fn pay_batch(cluster: &Cluster, through: u64, ids: RangeInclusive<u128>) {
    let request = CreateTransfersRequest { transfers: ids.map(marked_payment).collect() };
    let send = async || cluster.ledger(through).await.create_transfers(request.clone()).await;
    until(send, |response| match response {
        Ok(reply) => {
            let results = &reply.get_ref().results;
            assert!(results.iter().all(|result| [CREATED, EXISTS].contains(&result.status)), "{results:?}");
            true
        }
        Err(status) => {
            assert!(is_transient(status), "{status:?}");
            false
        }
    })
    .await;
}

async fn until_applied(cluster: &Cluster, id: u64, payments_count: u128) {
    cluster.until(id, "it has applied the payments", |status| u128::from(status.events_count) >= payments_count).await;
}

async fn take_snapshot(cluster: &Cluster, id: u64) {
    cluster.operator(id).await.take_snapshot(TakeSnapshotRequest {}).await.expect("the node takes a snapshot");
}

/// Reads the marked payments 1 to `count` from a node's own state, and then verifies everything that the node stores.
/// Returns an error if the node refuses a call, or has yet to apply the payments. Panics if it returns wrong data.
async fn read_everything(cluster: &Cluster, id: u64, count: u128) -> Result<(), Status> {
    let read = Some(ReadOptions { consistency: local() });
    let request = LookupTransfersRequest { ids: (1..=count).map(number).collect(), read };
    let transfers = cluster.ledger(id).await.lookup_transfers(request).await?.into_inner().transfers;
    for (found, expected) in transfers.iter().zip((1..=count).map(marked_payment)) {
        assert_eq!(found.id, expected.id);
        assert_eq!(found.debit_account_id, expected.debit_account_id);
        assert_eq!(found.credit_account_id, expected.credit_account_id);
        assert_eq!(found.amount, expected.amount);
        assert_eq!(found.memo, expected.memo);
    }
    if transfers.len() as u128 != count {
        return Err(Status::not_found(format!("the node has {} of {count} payments", transfers.len())));
    }

    let report = cluster.operator(id).await.verify(VerifyRequest { log_index: 0, deep: true }).await?.into_inner();
    assert_eq!(report.digest, report.digest_recount);
    assert_eq!(report.totals[0].debits_posted, report.events_count.to_string());
    assert_eq!(report.totals[0].credits_posted, report.events_count.to_string());
    Ok(())
}

/// Returns the sorted paths of all files and directories under `directory`. A directory precedes its contents.
fn paths_under(directory: &Path) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    // A running node may remove a directory at any time.
    let Ok(entries) = fs::read_dir(directory) else { return paths };
    for entry in entries.flatten() {
        let path = entry.path();
        if path.is_dir() {
            paths.extend(paths_under(&path));
        }
        paths.push(path);
    }
    paths.sort();
    paths
}

fn files_under(directory: &Path) -> Vec<PathBuf> {
    paths_under(directory).into_iter().filter(|path| path.is_file()).collect()
}

fn file_name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).expect("the path ends in a UTF-8 name")
}
