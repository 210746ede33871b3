//! The requests that backup commands send to a bucket: they are concurrent, and don't grow with the old log.

use jangbu_formats::backup::segment::Span;
use jangbu_tests::{Process, Storage, jangbu, until};
use serde_json::Value;

use super::{Bank, ask, restore};
use crate::command::SUCCESS;

const LOCATION: &str = "s3://money/bank";
const RUN: [&str; 4] = ["backup", "run", LOCATION, "--unencrypted"];
const LIST: [&str; 5] = ["backup", "list", LOCATION, "-o", "json"];

/// Returns the key of a segment with one entry.
fn segment_key(index: u64) -> String {
    format!("bank/{}", Span { first: index, last: index }.name())
}

fn take_count(storage: &Storage, method: &str) -> usize {
    storage.take_requests().iter().filter(|request| *request == method).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_are_read_and_removed_concurrently_and_without_a_head_request() {
    let bank = Bank::open(1).await;
    let storage = Storage::start().await;
    let environment = bank.with_storage(storage.environment());
    ask(&environment, SUCCESS, &[], &RUN);
    storage.take_requests();
    ask(&environment, SUCCESS, &[], &["backup", "verify", LOCATION]);
    assert_eq!(take_count(&storage, "HEAD"), 0);

    storage.insert((1..=200).map(segment_key));
    storage.insert((0..20).map(|piece| format!("bank/files/{:032x}-1/{piece:04}", 0)));
    let into = bank.location.with_file_name("into").display().to_string();
    for (method, prefix, command) in [
        ("GET", "bank/log/", vec!["backup", "verify", LOCATION]),
        ("GET", "bank/log/", restore(LOCATION, &into, &[])),
        ("DELETE", "bank/files/", vec!["backup", "prune", LOCATION, "--keep", "1"]),
    ] {
        storage.hang_under(method, prefix);
        let before = storage.unanswered_count();
        let running = Process::start_in(&environment, None, &jangbu(), &command, &bank.location.with_file_name("log"));
        until("16 requests are in flight", async || (storage.unanswered_count() >= before + 16).then_some(())).await;
        running.kill();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn run_and_list_skip_the_middle_of_a_long_log_and_claim_nothing_about_it() {
    let bank = Bank::open(1).await;
    let storage = Storage::start().await;
    let environment = bank.with_storage(storage.environment());
    let ask = |arguments: &[&str]| ask(&environment, SUCCESS, &[], arguments).0;
    ask(&RUN);
    storage.insert((1..=3_000).map(segment_key));
    assert_eq!(ask(&LIST)["backups"][0]["restorable_to"], 3_000);

    // This log has 120 pages.
    storage.insert((3_001..=120_000).map(segment_key));
    storage.remove(&segment_key(70_000));
    for command in [&RUN[..], &LIST[..]] {
        storage.take_requests();
        ask(command);
        let pages_count = take_count(&storage, "LIST");
        assert!(pages_count < 90, "{command:?} has listed {pages_count} pages");
    }
    let listed = ask(&LIST);
    assert_eq!(listed["backups"][0]["restorable_to"], Value::Null, "{listed}");
    assert_eq!(listed["all_segments_checked"], false, "{listed}");
    assert_eq!(listed["last_listed"], 120_000, "{listed}");
    storage.take_requests();
    ask(&[&LIST[..], &["--segments", "none"]].concat());
    assert_eq!(take_count(&storage, "LIST"), 3, "only the records, twice, and the pieces are listed");

    // A gap at the end of the log is noticed, and then the whole log is checked.
    storage.remove(&segment_key(119_990));
    let listed = ask(&LIST);
    assert_eq!(listed["backups"][0]["restorable_to"], 69_999, "{listed}");
    assert_eq!(listed["faults"].as_array().map(Vec::len), Some(2), "{listed}");
}
