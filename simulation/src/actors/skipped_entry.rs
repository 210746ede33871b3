//! Leaves a skipped entry in the logs of a stopped cluster, and then retries the payments that the entry holds.
//!
//! No known request stops the replicas, so there is none for `jangbu skip-entry` to find. This actor writes what that
//! command would leave: an entry at the end of the log that is marked as skipped, and that no replica has applied.

use std::{sync::Arc, time::Duration};

use jangbu_proto::{
    batch::{self, BatchBuilder},
    request::PackedRequest,
};
use jangbu_raft_store::{Command, Entry, Fatal, LogId, LogSetup, LogStore, vfs::Vfs};
use openraft::{
    EntryPayload,
    entry::RaftEntry as _,
    storage::{IOFlushed, RaftLogStorage as _},
};

use super::{call_until_served, client_config, connect, named, small_payment};
use crate::{
    auditor::{codes, records::*},
    client_adapter::{linked_steps, step_out},
    environment::{SimBlocking, WorkDelays},
    marks,
    random::Rng,
    recorder::Recorder,
    time::{EPOCH_NS, now_ns},
    workload::single_leg_payment,
};

/// This actor's number among the clients.
const NUMBER: u32 = 8_800;

/// The log of a node that is down.
pub struct StoppedLog {
    pub node: usize,
    pub setup: LogSetup,
    pub disk: Arc<dyn Vfs>,
}

/// Appends a skipped request to `logs`, which are a majority and end with the entry `last`. The request has a lone
/// payment and a group. Once the nodes are back, checks that the retries of both are refused.
pub async fn skip_and_retry(recorder: Recorder, seed: u64, logs: Vec<StoppedLog>, last: LogId) {
    recorder.data().callers_running += 1;
    let config = named(NUMBER, client_config(seed, "retry of a skipped step", Duration::from_secs(5), 100));
    let client = connect(logs.iter().map(|log| log.node), config);

    // The three names derive from the log index, so that they are new each time that this fault occurs.
    let first_name = 3 * last.index as Name;
    let mut sent = vec![payment(first_name)];
    sent.extend(linked_steps(&[payment(first_name + 1), payment(first_name + 2)]));
    let entry = skipped_entry(LogId { index: last.index + 1, ..last }, &sent);
    for log in logs {
        append_durably(seed, log, entry.clone()).await;
    }

    let answer = call_until_served(&recorder, &client, NUMBER, &Op::CreateSteps(sent)).await;
    let Answer::Written { steps: results, .. } = answer else { unreachable!("the request is a write") };
    recorder.mark(&marks::SKIPPED_RETRIED);
    if let Some(result) = results.iter().find(|result| result.status != codes::step::SKIPPED) {
        let text = format!("the retry of a skipped step got {}", codes::step_status_name(result.status));
        recorder.violation("a_skipped_step_never_runs", text);
    }
    recorder.data().callers_running -= 1;
}

/// Opens the log of a stopped node, appends an entry, and waits until the entry is synced.
async fn append_durably(seed: u64, stopped: StoppedLog, entry: Entry) {
    let StoppedLog { setup, disk, .. } = stopped;
    let blocking = Arc::new(SimBlocking::new(WorkDelays::new(Rng::new(seed, "skipping"), 0)));
    let mut log = LogStore::open(setup, disk, blocking, Fatal::default()).await.expect("the log is intact");
    log.append([entry], IOFlushed::noop()).await.expect("the entry follows the log's last");
    log.synced().await.expect("the disk works");
}

/// Returns a payment that the rules would accept.
fn payment(name: Name) -> Step {
    let Transfer { debit_account_id, credit_account_id, amount, ledger, .. } = small_payment(0);
    single_leg_payment(TransactionId { ledger, name }, debit_account_id, credit_account_id, amount)
}

/// Returns a log entry that has these steps as its only request, and is marked as skipped.
fn skipped_entry(log_id: LogId, steps: &[Step]) -> Entry {
    let steps = Vec::from_iter(steps.iter().map(step_out));
    let request = PackedRequest::of_steps(&steps).expect("the steps are valid");
    let mut builder = BatchBuilder::new();
    builder.push(request.operation, &request.packed);
    let body = batch::skipped(&builder.finish(EPOCH_NS + now_ns())).expect("the batch has a request");
    Entry::new(log_id, EntryPayload::Normal(Command(body)))
}
