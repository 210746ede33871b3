//! A conversion never changes the original, and refuses whatever could lose or alter a payment.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Output,
};

use jangbu_tests::{
    Cluster, Settings, Sizes,
    damage::{ENTRY_RECORD, files_ending, files_under, first_log_record, flip},
    fixture::{Fixture, NEW_NODE_ID, RELEASED_FORMAT, command_in, new_node_options, run_expecting},
    scratch_dir,
};

use crate::{CONFLICT, SUCCESS, UNHEALTHY};

const NEW_NODE: &str = "--into new --node-id 4 --peer-address a:1 --client-address a:2";

#[tokio::test(flavor = "multi_thread")]
async fn a_node_prints_the_command_and_the_original_never_changes() {
    for old in Fixture::all().filter(|old| old.format < RELEASED_FORMAT) {
        let data = old.path("data");
        let before = contents(&data);
        let mut cluster = Cluster::not_started(Settings { nodes_count: 1, ..Settings::default() });
        std::os::unix::fs::symlink(&data, &cluster.node(1).data).unwrap();
        cluster.start_all();
        let command = format!("jangbu upgrade convert {} --into", cluster.node(1).data.display());
        cluster.node_ended(1, "its format is old").await.assert_gave_up_saying(&[&command]);

        convert(SUCCESS, &old);
        assert!(contents(&data) == before, "the original has changed");
        assert_says(&convert(CONFLICT, &old), "isn't empty");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unfinished_conversion_can_be_run_again() {
    let old = Fixture::unpack(9);
    // The node id is refused only after the state has been converted and the log has been applied.
    let failing = format!("jangbu upgrade convert data {}", NEW_NODE.replace("--node-id 4", "--node-id 1"));
    assert_says(&run_expecting(2, &mut old.command(&failing)), "use an id above 1");
    assert!(old.path("new/restored-from").exists() && old.path("new/identity").exists());

    convert(SUCCESS, &old);
    assert!(!old.path("new/restored-from").exists() && !old.path("new/old-format").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_that_an_old_version_restored_is_never_overwritten() {
    let old = Fixture::unpack(9);
    let restore = format!("jangbu backup restore backup {NEW_NODE}");
    // Before format 10, this mark stayed in the directory of a running node.
    fs::write(old.path("data/restored-from"), "full/00000000000000000041-1 of this cluster\n").unwrap();
    fs::rename(old.path("data"), old.path("new")).unwrap();
    let before = contents(&old.path("new"));
    assert_says(&run_expecting(CONFLICT, &mut old.command(&restore)), "isn't empty");
    assert!(contents(&old.path("new")) == before, "the directory has changed");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_state_or_log_is_not_converted() {
    let old = Fixture::unpack(9);
    let tables = files_ending(&old.path("data/group-0/state-0"), ".sst");
    flip(tables.iter().max_by_key(|table| fs::metadata(table).unwrap().len()).unwrap(), 100);
    convert(UNHEALTHY, &old);

    let old = Fixture::unpack(8);
    let segment = old.path("data/group-0/log/000000000001.log");
    flip(&segment, first_log_record(&segment, ENTRY_RECORD).unwrap() + 100);
    assert_says(&convert(UNHEALTHY, &old), "damaged data");

    // Only the anchor shows that this log has lost its end.
    let old = Fixture::unpack(9);
    let segment = fs::File::options().write(true).open(old.path("data/group-0/log/000000000001.log")).unwrap();
    segment.set_len(8192).unwrap();
    assert_says(&convert(UNHEALTHY, &old), "ends before its anchor");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_node_is_not_converted_alone_and_a_majority_loses_nothing() {
    let mut old = start_with_accounts(3).await;
    old.until_serving().await;
    let leader = old.leader().await;
    let lagging = old.other_than(&[leader]);
    old.node_mut(lagging).kill();
    ask(SUCCESS, &old, "transaction pay late --ledger 1 --amount 7 --from 1 --to 2 --code 1");
    ask(SUCCESS, &old, "quota set accounts 77 --ledger 1");
    let mut new = Cluster::not_started(Settings { nodes_count: 0, sizes: Sizes::Small, tls: false });
    let options = new_node_options(&mut new);

    relabel_as_format_10(&old, lagging);
    assert_says(&convert_nodes(CONFLICT, &old, &[lagging], &options), "is accepting connections");
    old.kill_all();
    assert_says(&convert_nodes(CONFLICT, &old, &[lagging], &options), "may have acknowledged writes");

    relabel_as_format_10(&old, leader);
    convert_nodes(SUCCESS, &old, &[leader, lagging], &options);
    new.start_all();
    new.until_serving().await;
    ask(SUCCESS, &new, "transaction show late --ledger 1");
    assert!(String::from_utf8_lossy(&ask(SUCCESS, &new, "quota show --ledger 1").stdout).contains("77"));

    new.new_node(NEW_NODE_ID + 1).start();
    new.add_member(NEW_NODE_ID + 1).await;
    ask(SUCCESS, &new, "verify --deep");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unflushed_entry_whose_rules_have_changed_is_refused() {
    let two_sources = "transaction pay a --ledger 1 --amount 7 --from-balance 1 --from-balance 3 --to 2 --code 1";
    let backdated = "transfer create --id 1 --from 1 --to 2 --amount 7 --ledger 1 --code 1 --effective-at \
                     2025-12-31T00:00:00Z";
    for (expected, line, content) in [(CONFLICT, two_sources, "several sources"), (SUCCESS, backdated, "backdated")] {
        let mut old = start_with_accounts(1).await;
        ask(expected, &old, line);
        old.kill_all();
        relabel_as_format_10(&old, 1);

        let mut new = Cluster::not_started(Settings { nodes_count: 0, sizes: Sizes::Small, tls: false });
        let refused = convert_nodes(CONFLICT, &old, &[1], &new_node_options(&mut new));
        assert_says(&refused, content);
        assert_says(&refused, "flush the log");
        new.start_all();
        new.node_ended(NEW_NODE_ID, "it is unfinished").await.assert_gave_up_saying(&["was interrupted"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archived_entry_whose_rules_have_changed_is_restored_only_if_a_digest_confirms_it() {
    // Two payments with several sources were refused. Today, the second refusal would name another account.
    let old = Fixture::unpack_named("changed-rules", 9);
    let refused = run_expecting(CONFLICT, &mut old.command(&format!("jangbu backup restore backup {NEW_NODE}")));
    assert_says(&refused, "log entry 13 contains a step with several sources");
    assert_says(&refused, "--index 12");

    let cluster = old.start_new_node("jangbu backup restore backup --index 12", false).await;
    let pay = "jangbu transaction pay same --ledger 5 --amount 500 --from-balance 1 --from-balance 3 --to 2 --code 1";
    ask(SUCCESS, &cluster, "transaction pay funds --ledger 5 --amount 500 --from 2 --to 1 --code 1");
    assert_says(&old.ask(CONFLICT, &cluster, pay), "sources_insufficient");
}

/// Starts a cluster that won't flush its state, with the accounts 1 to 3 in ledger 1.
async fn start_with_accounts(nodes_count: u64) -> Cluster {
    let cluster = Cluster::start_with(Settings { nodes_count, sizes: Sizes::Shipped, tls: false }).await;
    for id in 1..=3 {
        ask(SUCCESS, &cluster, &format!("account create --id {id} --ledger 1 --code 1"));
    }
    cluster
}

/// Gives a stopped node's directory format 10, which differs from format 11 only in the values of a flushed state.
fn relabel_as_format_10(cluster: &Cluster, id: u64) {
    let path = cluster.node(id).data.join("identity");
    let mut identity = fs::read(&path).unwrap();
    identity[4..8].copy_from_slice(&10_u32.to_le_bytes());
    let (contents, checksum) = identity.split_last_chunk_mut().unwrap();
    *checksum = crc32c::crc32c(contents).to_le_bytes();
    fs::write(path, identity).unwrap();
}

fn convert(expected: i32, old: &Fixture) -> Output {
    run_expecting(expected, &mut old.command(&format!("jangbu upgrade convert data {NEW_NODE}")))
}

fn convert_nodes(expected: i32, old: &Cluster, ids: &[u64], options: &[String]) -> Output {
    let directories = ids.iter().map(|id| &old.node(*id).data);
    run_expecting(expected, command_in(&scratch_dir(), "jangbu upgrade convert").args(directories).args(options))
}

fn ask(expected: i32, cluster: &Cluster, arguments: &str) -> Output {
    let mut command = command_in(&scratch_dir(), &format!("jangbu {arguments}"));
    run_expecting(expected, command.envs(cluster.environment(&cluster.ids(), &[])))
}

fn assert_says(output: &Output, expected: &str) {
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(message.contains(expected), "{message}");
}

fn contents(directory: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    files_under(directory).into_iter().map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}
