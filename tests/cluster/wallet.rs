//! Text, overdraft limits, freezes and refunds through the operator's command, with tokens of one role and one ledger.

use std::{fs::File, process::Command};

use jangbu_tests::{Cluster, Settings, Sizes, jangbu};
use serde_json::Value;

use crate::command::{CONFLICT, DENIED, GENERAL, SUCCESS, USAGE, exits};

/// Runs commands with one token.
struct Caller<'a> {
    cluster: &'a Cluster,
    ca: String,
    token_file: String,
}

impl<'a> Caller<'a> {
    fn new(cluster: &'a Cluster, role: &str) -> Caller<'a> {
        let directory = &cluster.certs.as_ref().expect("it is secured").dir;
        let path = |name: &str| directory.join(name).display().to_string();
        let ca = path("client-authority.crt");
        let token_file = path(&format!("{role}.token"));
        exits(SUCCESS, cluster, &["token", "create", role, "--role", role, "--ledgers", "7", "--out", &token_file]);
        Caller { cluster, ca, token_file }
    }

    /// Returns standard output, then standard error.
    fn run(&self, code: i32, line: &str) -> String {
        let credentials = ["--ca", self.ca.as_str(), "--token-file", self.token_file.as_str()];
        let output = exits(code, self.cluster, &line.split(' ').chain(credentials).collect::<Vec<_>>());
        String::from_utf8([output.stdout, output.stderr].concat()).expect("it is text")
    }

    fn shows(&self, code: i32, line: &str, parts: &[&str]) {
        let output = self.run(code, line);
        assert!(parts.iter().all(|part| output.contains(part)), "jangbu {line} lacks one of {parts:?}:\n{output}");
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(SUCCESS, &format!("{line} -o json"))).expect("JSON was asked for")
    }
}

/// Account 1 is the bank, 2 a wallet that holds 100, and 3 a shop.
async fn start() -> Cluster {
    let cluster = Cluster::start_with(Settings { nodes_count: 1, sizes: Sizes::Small, tls: true }).await;
    for line in [
        "account create --id 1 --ledger 7 --code 1 --reference =1+1",
        "account create --id 2 --ledger 7 --code 2 --debits-must-not-exceed-credits --reference wallet:2 --memo 지갑",
        "account create --id 3 --ledger 7 --code 3",
        "transfer create --id 10 --from 1 --to 2 --amount 100 --ledger 7 --code 1",
    ] {
        exits(SUCCESS, &cluster, &line.split(' ').collect::<Vec<_>>());
    }
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn a_payment_whose_result_cannot_be_written_names_its_id() {
    let cluster = start().await;
    let line = payment(11, 5);
    let arguments: Vec<&str> = line.split(' ').collect();
    let mut command = Command::new(jangbu());
    command.args(&arguments).envs(cluster.environment(&[1], &arguments));
    let output = command.stdout(File::create("/dev/full").expect("Linux has it")).output().expect("it starts");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(6) && said.contains("transfer 11 (created)"), "{output:?}");
}

fn payment(id: u32, amount: u32) -> String {
    format!("transfer create --id {id} --from 2 --to 3 --amount {amount} --ledger 7 --code 1")
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_account_admin_sets_limits_and_a_frozen_account_names_its_freeze() {
    let cluster = start().await;
    let [writer, freezer, account_admin] =
        ["writer", "freezer", "account-admin"].map(|role| Caller::new(&cluster, role));
    let limit = "account set-limit 2 --limit 50 --against 1";
    let freeze = "account freeze 2 --against 1";
    writer.run(DENIED, limit);
    writer.run(DENIED, freeze);
    freezer.run(DENIED, limit);
    account_admin.run(DENIED, &payment(11, 1));
    account_admin.shows(SUCCESS, limit, &["set the limit of account 2 to 50"]);
    account_admin.shows(CONFLICT, "account set-limit 3 --limit 50 --against 1", &["account_has_no_limit"]);
    freezer.shows(GENERAL, "account freeze 9 --against 1", &["account 9 not found"]);
    writer.run(SUCCESS, &payment(11, 120));

    for status in ["created", "exists"] {
        freezer.shows(
            SUCCESS,
            &format!("{freeze} --id 20 --memo stolen"),
            &[&format!("20  {status}  froze account 2")],
        );
    }
    assert!(freezer.json(&format!("{freeze} --id 20 --memo stolen")).get("superseded").is_none());
    writer.shows(CONFLICT, &payment(12, 1), &["debit_account_frozen", "jangbu account show"]);
    // The freeze is no longer the newest control transfer.
    account_admin.run(SUCCESS, "account set-limit 2 --limit 60 --against 1");
    let shown = freezer.json("account show 2");
    let wallet = &shown[0];
    assert_eq!([&wallet["balance"], &wallet["limit"], &wallet["available"]], ["-20", "60", "0"]);
    assert_eq!([&wallet["frozen_by"]["id"], &wallet["frozen_by"]["memo"]], ["20", "stolen"]);
    freezer.shows(SUCCESS, "account show 2", &["AVAILABLE", "wallet:2", "지갑", "account 2 was frozen by", "stolen"]);
    assert_eq!(freezer.json("account history 2 --debits --control").as_array().map(Vec::len), Some(3));
    let posted = freezer.json("account history 2 --debits --posted-only");
    assert_eq!(posted.as_array().map(Vec::len), Some(1), "{posted}");
    assert_eq!(freezer.json("account history 2 --open").as_array().map(Vec::len), Some(0));

    freezer.shows(SUCCESS, "account unfreeze 2 --against 1", &["unfroze account 2"]);
    freezer.shows(SUCCESS, &format!("{freeze} --id 20 --memo stolen"), &["exists", "account 2 is not frozen because"]);
    freezer.shows(SUCCESS, &format!("{freeze} --id 20 --memo stolen -o json"), &[r#""superseded": true"#]);
    freezer.shows(CONFLICT, "account unfreeze 2 --against 1", &["debit_account_not_frozen"]);
    assert_eq!(freezer.json("account show 2")[0]["available"], "40");
    writer.run(SUCCESS, &payment(13, 40));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_payment_is_found_by_its_reference_and_refunded_up_to_its_amount() {
    let cluster = start().await;
    let [writer, reader] = ["writer", "reader"].map(|role| Caller::new(&cluster, role));
    writer.run(SUCCESS, &format!("{} --pending", payment(11, 80)));
    writer.run(SUCCESS, "transfer post 11 --id 12 --reference A-17 --memo apples");
    writer.shows(CONFLICT, "transfer post 11 --id 12 --reference A-17", &["exists_with_different_text", "--memo"]);
    let refused = writer.run(USAGE, &format!("{} --memo private\u{1b}[2J", payment(13, 1)));
    assert!(refused.contains("--memo") && !refused.contains("private"), "{refused}");

    writer.run(USAGE, "transfer refund 12 --id 13");
    writer.shows(CONFLICT, "transfer refund 11 --id 901 --all", &["original_not_refundable"]);
    writer.shows(SUCCESS, "transfer refund 12 --id 13 --amount 30 --memo bruised", &["13  created  30 refunded"]);
    let too_much = "transfer refund 12 --id 902 --amount 51";
    writer.shows(CONFLICT, too_much, &["exceeds_refundable_amount", "jangbu transfer show"]);
    let reused = "transfer refund 12 --id 13 --all --memo bruised -o json";
    writer.shows(SUCCESS, reused, &[r#""refundable": "50""#, "50 of transfer 12 is still refundable"]);
    writer.shows(SUCCESS, "transfer refund 12 --id 14 --all", &["50 refunded"]);
    assert!(writer.json("transfer refund 12 --id 14 --all").get("refundable").is_none());
    reader.shows(SUCCESS, "transfer show 12", &["A-17", "apples", "80 of 80 refunded", "bruised"]);
    let shown = reader.json("transfer show 12");
    assert_eq!([&shown[0]["refunded"], &shown[0]["refunds"][0]["id"]], ["80", "14"]);

    for (query, id) in [("transfer list --reference A-17", "12"), ("account list --reference wallet:2", "2")] {
        let found = reader.json(&format!("{query} --ledger 7"));
        assert!(found[0]["id"] == id && found[1].is_null(), "{found}");
    }
    reader.shows(DENIED, "account list", &["add --ledger"]);
    reader.shows(USAGE, "account show wallet:2", &["account list --reference"]);
    reader.shows(SUCCESS, "account list --ledger 7 --reference wallet:9", &["no matching results"]);
    reader.shows(SUCCESS, "transfer show 11", &["hold 11: posted by", "HOLD", "apples", "80 of 80 refunded"]);
    assert_eq!(reader.run(SUCCESS, "transfer show 11 12").matches("80 of 80 refunded").count(), 1);
    assert_eq!(reader.json("transfer show 11")[0]["pending"]["by"], "12");
    reader.shows(SUCCESS, "account history 2", &["A-17", "apples"]);
    reader.shows(GENERAL, "account history 999", &["account 999 not found"]);
    reader.shows(GENERAL, "account history 999 --balances", &["account 999 not found"]);
    reader.shows(SUCCESS, "account history 2 --balances", &["BALANCE", "apples"]);
    assert_eq!(reader.json("account history 2 --balances")[2]["balance_after"], "20");
    reader.shows(SUCCESS, "events", &["80  by ", "  A-17  apples", "30  by ", "  refund  bruised"]);
    let from_the_post = reader.run(SUCCESS, "events --from-transfer 12 -o json");
    let first_event: Value = serde_json::from_str(from_the_post.lines().next().unwrap()).unwrap();
    assert_eq!(first_event["transfer"]["id"], "12");
    reader.shows(SUCCESS, "events --from-transfer 12 --limit 0", &["jangbu events --from-transfer 12"]);
    reader.shows(SUCCESS, "balances --ledger 7", &["100  wallet:2\n"]);
    reader.shows(SUCCESS, "balances --ledger 7 --csv", &["balance,reference\n", ",-100,'=1+1\n", ",100,wallet:2\n"]);
}
