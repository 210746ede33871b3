//! The services continue from the files that each older version wrote: its transparency log and its publisher's cursor.
//!
//! Not here: its data directory and its backups (`tests/stored_data`), whose tests don't need the services' binaries.

use jangbu_tests::fixture::{Fixture, assert_includes};

use crate::command::SUCCESS;

#[tokio::test(flavor = "multi_thread")]
async fn the_receipt_of_an_older_binary_is_verified_and_its_log_is_continued() {
    for old in Fixture::all() {
        let cluster = old.start(false).await;
        let proven = old.ask_json(SUCCESS, &cluster, "jangbu-tlog verify --policy policy 112.tlog-proof -o json");
        assert_includes(&proven, &old.recorded("receipt.json"));

        let audit =
            "jangbu-tlog audit tlog --policy policy --signing-key auditor.key --salt-file salt --out cosigned --full";
        let before = old.ask(SUCCESS, &cluster, audit).stdout;
        old.ask(SUCCESS, &cluster, "jangbu transfer create --id 9000 --from 1 --to 2 --amount 1 --ledger 410 --code 1");
        let written =
            old.ask(SUCCESS, &cluster, "jangbu-tlog write tlog --signing-key log.key --salt-file salt").stdout;
        assert_ne!(written, before);
        assert_eq!(old.ask(SUCCESS, &cluster, audit).stdout, written);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cursor_of_an_older_binary_leads_to_the_same_message() {
    for old in Fixture::all() {
        let cluster = old.start(false).await;
        let publish = "jangbu-publish exec --cursor-file cursor --ledger 410 --once -- cat";
        assert_includes(&old.ask_json(SUCCESS, &cluster, publish), &old.recorded("message.json"));
    }
}
