//! Requests that stop every node at each start: an operator skips them on all nodes, and the cluster serves again
//! without having executed them.

use std::{collections::BTreeSet, path::Path, sync::Arc};

use jangbu_ledger::{CreateTransferStatus, Transfer};
use jangbu_proto::batch::{BatchBuilder, Operation, Packed, TIME_MAX};
use jangbu_raft_store::{
    ChecksumKey, Command, Entry, Fatal, LogConfig, LogSetup, LogStore, TypeConfig, blocking::Lanes, log_id, vfs::StdVfs,
};
use jangbu_tests::{DEADLINE, Payments, Workload, check_history, payment, until};
use openraft::{
    EntryPayload,
    storage::{IOFlushed, RaftLogStorage as _},
    type_config::TypeConfigExt as _,
};
use serde_json::Value;

use crate::backup::{Bank, restored};
use crate::command::{CONFLICT, SUCCESS, exits, exits_standalone, json_standalone};

/// The assertion that the planted requests violate: the second of them would be later than log time can be.
const ASSERTION: &str = "log time fits in 63 bits";

#[tokio::test(flavor = "multi_thread")]
async fn requests_that_stop_every_node_are_skipped_on_all_and_a_retry_learns_of_it() {
    let mut bank = Bank::open(3).await;
    let workload = Workload::start_at(&bank.cluster, &[1, 2, 3], Payments::default()).await;
    workload.until_progress(300, "before anything happens").await;
    let history = workload.stop().await;
    let paid = payment(3);
    history.asked(&paid);
    let answer = bank
        .cluster
        .client(1)
        .create_transfers(std::slice::from_ref(&paid), DEADLINE)
        .await
        .expect("the cluster serves");
    assert_eq!(answer.results[0].status, CreateTransferStatus::Created.code());
    let _archiver = bank.follow("archiver.log");
    // After that, the archiver adds nothing to the log.
    until("the full backup is in the audit trail", async || {
        let trail = exits(SUCCESS, &bank.cluster, &["audit", "list"]).stdout;
        ["to entry", "log read"].iter().all(|words| String::from_utf8_lossy(&trail).contains(words)).then_some(())
    })
    .await;
    let cluster = &mut bank.cluster;
    until("all logs end with the same entry", async || {
        let mut ends = BTreeSet::new();
        for id in cluster.ids() {
            let status = cluster.status(id).await;
            ends.extend([status.last_log_index, status.applied_index]);
        }
        (ends.len() == 1).then_some(())
    })
    .await;
    cluster.kill_all();
    let poison = [payment(5), payment(7)];
    let entry = [&poison[0], &poison[1], &paid, &poison[0]].map(Transfer::clone);
    let mut planted = BTreeSet::new();
    for id in cluster.ids() {
        planted.insert(plant(&cluster.node(id).data, &entry).await);
    }
    assert_eq!(planted.len(), 1, "the logs were equal");
    let index = planted.pop_first();

    // No restart helps.
    cluster.start_all();
    let stopped = until("a majority has stopped at the same assertion", async || {
        let stopped = cluster.ids().into_iter().filter(|id| cluster.node(*id).output().contains(ASSERTION));
        Some(stopped.collect::<Vec<_>>()).filter(|stopped| stopped.len() >= 2)
    })
    .await;
    for id in stopped {
        let ended = cluster.node_ended(id, "its state machine has panicked").await;
        ended.assert_gave_up_saying(&["jangbud: panicked at", ASSERTION]);
    }
    cluster.kill_all();

    // What an operator types on each machine, and what each prints.
    let dirs: Vec<String> = cluster.ids().into_iter().map(|id| cluster.node(id).data.display().to_string()).collect();
    let mut codes = Vec::new();
    for dir in &dirs {
        let (said, refused) = exits_standalone(CONFLICT, &["skip-entry", dir, "-o", "json"]);
        assert!(refused.contains("nothing was changed") && refused.contains("--codes"), "{refused}");
        let told: Value = serde_json::from_str(&said).expect("JSON");
        assert_eq!((told["index"].as_u64(), told["marked"].as_bool()), (index, Some(false)), "{told}");
        assert!(told["failure"].as_str().is_some_and(|failure| failure.contains(ASSERTION)), "{told}");
        assert_eq!(told["transfers"][1]["id"], poison[1].id.to_string(), "{told}");
        assert_eq!(told["transfers"].as_array().map(Vec::len), Some(2), "each once, without the retry: {told}");
        assert_eq!(told["transfers_existing"][0]["id"], paid.id.to_string(), "{told}");
        codes.push(told["code"].as_str().expect("a code").to_owned());
    }
    let (_, refused) = exits_standalone(CONFLICT, &["skip-entry", &dirs[0], "--codes", &codes[..2].join(",")]);
    assert!(refused.contains("the code for node 3 is missing"), "{refused}");
    let running = std::net::TcpListener::bind(&cluster.node(3).addresses.peer).expect("its port is free");
    let (_, refused) =
        exits_standalone(CONFLICT, &["skip-entry", &dirs[0], "--codes", &codes[..2].join(","), "--without", "3"]);
    assert!(refused.contains("node 3 is accepting connections"), "{refused}");
    drop(running);
    let wrong = format!("{},{},3:00000000", codes[0], codes[1]);
    let (_, refused) = exits_standalone(CONFLICT, &["skip-entry", &dirs[0], "--codes", &wrong]);
    assert!(refused.contains("node 3 has 00000000"), "{refused}");
    for dir in dirs.iter().chain(&dirs[..1]) {
        let told = json_standalone(&["skip-entry", dir, "--codes", &codes.join(",")]);
        assert_eq!(told["marked"], true, "{told}");
    }

    cluster.start_all();
    cluster.until_serving().await;
    exits(SUCCESS, cluster, &["audit", "verify"]);
    let trail = exits(SUCCESS, cluster, &["audit", "list"]);
    assert!(String::from_utf8_lossy(&trail.stdout).contains("skip-entry"), "{trail:?}");

    // The full backup is from before the entry, so a restore applies the mark.
    bank.archives(bank.status().await.applied_index).await;
    let again = restored(&bank).await;
    let retried = again.client(4).create_transfers(&poison, DEADLINE).await.expect("it stops no replica");
    assert!(
        retried.results.iter().all(|result| result.status == CreateTransferStatus::IdAlreadyFailed.code()),
        "{retried:?}"
    );

    let cluster = &mut bank.cluster;
    cluster.new_node(4).start();
    cluster.add_member(4).await;
    // Their clients don't know what became of them, and try again.
    poison.iter().for_each(|transfer| history.asked(transfer));
    check_history(cluster, &history).await;
}

/// Appends transfers to a stopped node's log, of which the second can't be applied. Returns the entry's index.
async fn plant(data_dir: &Path, poison: &[Transfer]) -> u64 {
    let setup = LogSetup {
        dir: data_dir.join("group-0/log"),
        group: 0,
        config: LogConfig::default(),
        must_exist: true,
        snapshot_index: None,
        new_key: ChecksumKey::new([1; 16]),
        owner: None,
    };
    let lanes = Arc::new(Lanes::new("plant"));
    let opened = LogStore::open(setup, Arc::new(StdVfs), lanes, Fatal::default()).await;
    let mut log = opened.expect("it is a node's log");
    let last = log.get_log_state().await.expect("it can be read").last_log_id.expect("it has entries");
    let mut batch = BatchBuilder::new();
    batch.push(Operation::CreateTransfers, &Packed::of_transfers(poison));
    let entry = Entry {
        log_id: log_id(last.leader_id.term, last.leader_id.node_id, last.index + 1),
        payload: EntryPayload::Normal(Command(batch.finish(TIME_MAX))),
    };
    let (done, durable) = TypeConfig::oneshot();
    log.append([entry], IOFlushed::signal(done)).await.expect("it takes an entry");
    durable.await.expect("the log is open").expect("it is durable");
    last.index + 1
}
