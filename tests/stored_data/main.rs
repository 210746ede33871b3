//! Stored data always opens: the directory and the backups of every format hold what their own version recorded.
//!
//! The files lie in `tests/fixtures`, whose README says what is in them.
//!
//! Not here: receipts and cursors (`tests/cluster/older_version.rs`).

mod conversion;

use std::{fs, process::Command};

use jangbu_tests::{
    Cluster, Settings,
    fixture::{Fixture, RELEASED_FORMAT, assert_includes, run_expecting},
};

// The exit codes, as `jangbu --help` lists them.
const SUCCESS: i32 = 0;
const UNHEALTHY: i32 = 3;
const DENIED: i32 = 5;
const CONFLICT: i32 = 7;

#[test]
fn no_archive_has_changed() {
    let directory = Fixture::archives_dir();
    let checked = Command::new("sha256sum").args(["--check", "SHA256SUMS"]).current_dir(&directory).output().unwrap();
    assert!(checked.status.success(), "never replace an archive; add one for the new format: {checked:?}");

    let sums = fs::read_to_string(directory.join("SHA256SUMS")).unwrap();
    for entry in fs::read_dir(directory).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        assert!(!name.ends_with(".gz") || sums.contains(&format!("  {name}\n")), "add {name} to SHA256SUMS");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_format_up_to_the_current_one_has_an_archive() {
    let cluster = Cluster::start_with(Settings { nodes_count: 1, ..Settings::default() }).await;
    let identity = fs::read(cluster.node(1).data.join("identity")).unwrap();
    let current_format = u32::from_le_bytes(identity[4..8].try_into().unwrap());
    assert_eq!(Fixture::formats(), Vec::from_iter(5..=current_format), "see tests/fixtures/README.md");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_directory_of_every_format_is_whole() {
    for old in Fixture::all() {
        let cluster = old.start(false).await;
        // An unconverted directory's member still has its old address, where nothing responds.
        let expected = if old.format < RELEASED_FORMAT { SUCCESS } else { UNHEALTHY };
        check_contents(&old, &cluster, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backups_of_every_format_are_restored_whole() {
    for old in Fixture::all() {
        for location in ["backup", "backup-encrypted --key-file backup.key"] {
            let cluster = old.start_new_node(&format!("jangbu backup restore {location}"), false).await;
            check_contents(&old, &cluster, SUCCESS);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_of_every_format_reaches_the_digest_that_its_version_recorded() {
    for old in Fixture::all() {
        let line =
            "jangbu backup restore backup --into new --node-id 4 --peer-address a:1 --client-address a:2 -o json";
        let restored: serde_json::Value =
            serde_json::from_slice(&run_expecting(SUCCESS, &mut old.command(line)).stdout).unwrap();
        assert_eq!(restored["verified_at"], serde_json::json!([restored["log_index"]]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_token_of_an_older_binary_keeps_its_role_and_ledger() {
    // The archives have a token from format 8 on.
    for old in Fixture::all().filter(|old| old.format >= 8) {
        let cluster = old.start(true).await;
        let ca = cluster.certs.as_ref().expect("the cluster has TLS").dir.join("client-authority.crt");
        let with_token = |expected: i32, line: &str| {
            let mut command = old.command(&format!("jangbu {line} --token-file reader.token --ca"));
            run_expecting(expected, command.arg(&ca).envs(cluster.environment(&cluster.ids(), &["--ca"])));
        };

        with_token(SUCCESS, "account list --ledger 410");
        with_token(DENIED, "account list --ledger 998");
        with_token(DENIED, "account create --id 9000 --ledger 410 --code 1");
    }
}

/// Compares a cluster with what the archive's version recorded, and then retries and continues its payments.
fn check_contents(old: &Fixture, cluster: &Cluster, verify_exit_code: i32) {
    let accounts = old.ask_json(SUCCESS, cluster, "jangbu account show 1 2 3 4 5 6 -o json");
    assert_includes(&accounts, &old.recorded("accounts.json"));

    let verified = old.ask_json(verify_exit_code, cluster, "jangbu verify --deep -o json");
    let now = &verified["replicas"]["replicas"][0];
    let then = &old.recorded("verify.json")["replicas"]["replicas"][0];
    for field in ["accounts", "events", "ledgers"] {
        assert!(!then[field].is_null(), "{then}");
        assert_includes(&now[field], &then[field]);
    }
    assert_eq!(now["digest"], now["digest_recount"]);
    // A conversion changes the digest only if the state has a refused step.
    if !(7..RELEASED_FORMAT).contains(&old.format) {
        assert_eq!(now["digest"], then["digest"]);
    }
    old.ask(verify_exit_code, cluster, "jangbu verify --audit");

    // The rows' ids are hashes of text: with another hash, every row would be missing.
    fs::copy(Fixture::archives_dir().join("config/migrate-csv.toml"), old.path("migrate-csv.toml")).unwrap();
    old.ask(SUCCESS, cluster, "jangbu reconcile migrate-csv.toml");

    check_transfers(old, cluster);
    if old.format >= 7 {
        check_transactions(old, cluster);
    }
    // Of the two archives of format 11, only the later one has names.
    if old.name == "names" || old.format > 11 {
        check_names(old, cluster);
    }
}

fn check_transfers(old: &Fixture, cluster: &Cluster) {
    let transfer = |expected: i32, arguments: &str| {
        let output = old.ask(expected, cluster, &format!("jangbu transfer {arguments} -o json"));
        String::from_utf8(output.stdout).unwrap()
    };
    // Only the log has this transfer.
    assert!(transfer(SUCCESS, "create --id 111 --from 1 --to 2 --amount 300 --ledger 410 --code 1").contains("exists"));
    let refused = transfer(CONFLICT, "create --id 109 --from 2 --to 3 --amount 1 --ledger 410 --code 2");
    assert!(refused.contains("id_already_failed"), "{refused}");
    assert!(transfer(SUCCESS, "post 106 --id 9001").contains("created"));
}

fn check_transactions(old: &Fixture, cluster: &Cluster) {
    let transaction = |expected: i32, arguments: &str| {
        old.ask_json(expected, cluster, &format!("jangbu transaction {arguments} --ledger 978 -o json"))
    };
    assert_includes(&transaction(SUCCESS, "show ride-17"), &old.recorded("transaction.json"));

    let retried = transaction(SUCCESS, "refund ride-17 case-4 --item fare --amount 700");
    assert_eq!(retried["status"], "exists", "{retried}");

    // The fare was 1,800, of which 700 are refunded. Its split was 287, of which 111 are refunded.
    let rest = transaction(SUCCESS, "refund ride-17 case-5 --all");
    assert_eq!(rest["items"][0]["amount"], "1100", "{rest}");
    assert_eq!(rest["legs"][0]["amount"], "176", "{rest}");

    // The stored refusal is repeated although the payer now has the money.
    transaction(SUCCESS, "pay top-up --amount 5 --from 22 --to 21 --code 3");
    let pay = "pay ride-18 --amount 5 --from-balance 21 --to 22 --code 3";
    let refused = transaction(CONFLICT, pay);
    assert_eq!(refused["status"], "sources_insufficient");
    assert_eq!(refused["refusal"]["account_id"], "21", "{refused}");
    transaction(SUCCESS, &format!("{pay} --attempt 2"));

    let backdated = "pay ride-19 --amount 5 --from 21 --to 22 --code 3 --effective-at 2025-12-31T00:00:00Z";
    assert_eq!(transaction(CONFLICT, backdated)["status"], "period_closed");
}

/// The archive's flushed state has the first declaration and refund. Only its log has the second of each.
fn check_names(old: &Fixture, cluster: &Cluster) {
    let declaration = old.ask_json(SUCCESS, cluster, "jangbu ledger show gbp -o json");
    assert_includes(&declaration, &old.recorded("declaration.json"));
    assert_eq!(declaration["revision"], "2");

    let in_ledger = |expected: i32, arguments: &str| {
        old.ask_json(expected, cluster, &format!("jangbu {arguments} --ledger gbp -o json"))
    };
    assert_includes(&in_ledger(SUCCESS, "transaction show order-1"), &old.recorded("named-transaction.json"));

    let assert_balance = |name: &str, balance: &str| {
        let accounts = in_ledger(SUCCESS, &format!("account show {name}"));
        assert_includes(&accounts, &serde_json::json!([{ "name": name, "balance": balance }]));
    };
    assert_balance("wallet:alice", "3800");
    assert_balance("promo:alice", "100");
    assert_balance("goodwill", "-600");
    assert_balance("shop:luigi", "1500");
    assert_balance("fees", "200");

    // A retry matches its refund only if it has the same `paid_by`.
    for (refund, paid_by) in [("case-1 --amount 5.00", "goodwill"), ("case-2 --amount 3.00", "shop:luigi")] {
        let retry = format!("transaction refund order-1 {refund} --item meal --paid-by");
        assert_eq!(in_ledger(SUCCESS, &format!("{retry} {paid_by}"))["status"], "exists");
        assert_eq!(in_ledger(CONFLICT, &format!("{retry} bank"))["status"], "exists_with_different_body");
    }

    // The fee's split returns its tenth of the remaining 12.00, and nothing for the two earlier refunds.
    in_ledger(SUCCESS, "transaction refund order-1 case-3 --all");
    assert_balance("wallet:alice", "5000");
    assert_balance("fees", "80");
}
