//! `jangbu reconcile` names every difference between an account and a bank's statement.

use std::fs;

use jangbu_client::{Client, ClientConfig};
use jangbu_ledger::{
    Account, AccountFlags, AccountId, Amount, CreateAccountStatus, CreateTransferStatus, Text, Transfer, TransferFlags,
    TransferId,
};
use jangbu_tests::{Cluster, DEADLINE, Settings};
use serde_json::Value;
use tempfile::TempDir;

use crate::command::{GENERAL, SUCCESS, UNHEALTHY, USAGE, exits};

/// Agrees with `create_history`. The bank books 103 and 105 a day later than the ledger.
const STATEMENT: &str = "Date,Id,Order,Amount,Balance
1970-01-10,102,B,20.00,120.00
1970-01-11,103,C,-3.00,117.00
1970-01-11,104,D,4.00,121.00
1970-01-12,105,E,-5.00,116.00
";

/// Imports the transfers of account 41 with account 9, at days and hours of January 1970 in UTC+9.
/// `last`: the amounts of further transfers on the 12th.
async fn create_history(cluster: &Cluster, last: &[i128]) {
    let config = ClientConfig { transport: cluster.transport(), deadline: DEADLINE, ..ClientConfig::default() };
    let client = Client::connect([cluster.node(1).addresses.client.clone()], config).unwrap();
    let accounts = [9, 41].map(|id: u64| Account {
        id: AccountId(id.into()),
        ledger: 1,
        code: 1,
        flags: AccountFlags::IMPORTED,
        timestamp: id,
        ..Account::default()
    });
    let created = client.create_accounts(&accounts).await.unwrap();
    assert!(created.results.iter().all(|result| result.status == CreateAccountStatus::Created));
    let transfer = |id: u128, reference: &str, amount: i128, day: u64, hour: u64| Transfer {
        id: TransferId(id),
        debit_account_id: AccountId(if amount < 0 { 41 } else { 9 }),
        credit_account_id: AccountId(if amount < 0 { 9 } else { 41 }),
        amount: Amount(amount.unsigned_abs()),
        ledger: 1,
        code: 1,
        flags: TransferFlags::IMPORTED,
        timestamp: ((day - 1) * 24 + hour - 9) * 3_600 * 1_000_000_000,
        text: Text::new(reference, "").unwrap(),
        ..Transfer::default()
    };
    let hold = TransferFlags::IMPORTED.with(TransferFlags::PENDING);
    let transfers = [
        transfer(101, "A", 10_000, 2, 12),
        transfer(102, "B", 2_000, 10, 12),
        transfer(103, "C", -300, 10, 23),
        transfer(104, "D", 400, 11, 1),
        Transfer { flags: hold, ..transfer(200, "H", -999, 11, 12) },
        transfer(105, "E", -500, 11, 23),
    ];
    let last = last.iter().zip(1..).map(|(amount, hour)| transfer((300 + hour).into(), "Z", *amount, 12, hour));
    let transfers: Vec<_> = transfers.into_iter().chain(last).collect();
    let created = client.create_transfers(&transfers).await.unwrap();
    assert!(created.results.iter().all(|result| result.status == CreateTransferStatus::Created));
}

#[tokio::test(flavor = "multi_thread")]
async fn differences_are_written_through_a_link_only_if_the_user_names_it() {
    let cluster = Cluster::start_with(Settings { nodes_count: 1, ..Settings::default() }).await;
    create_history(&cluster, &[]).await;
    let directory = TempDir::new().unwrap();
    let [statement, link, key] =
        ["statement.csv", "differences.csv", "backup.key"].map(|name| directory.path().join(name));
    fs::write(&statement, STATEMENT).unwrap();
    let options = "--account 41 --day 1970-01-11 --scale 2 --time-zone Asia/Seoul --map timestamp=Date \
                   --map signed_amount=Amount";
    let always = ["reconcile", statement.to_str().unwrap(), "--map", "id=Id"];
    for out in [vec!["--out", link.to_str().unwrap()], vec![]] {
        // A named file with other content is refused.
        fs::write(&key, if out.is_empty() { "secret" } else { "" }).unwrap();
        let _ = fs::remove_file(&link);
        std::os::unix::fs::symlink(&key, &link).unwrap();
        let arguments: Vec<&str> = always.into_iter().chain(options.split(' ')).chain(out.iter().copied()).collect();
        exits(UNHEALTHY, &cluster, &arguments);
        assert!(fs::read_to_string(&link).unwrap().contains("missing"));
        assert_eq!(fs::read_to_string(&key).unwrap() == "secret", out.is_empty());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn amounts_that_a_balance_cannot_hold_are_not_compared() {
    let cluster = Cluster::start_with(Settings { nodes_count: 1, ..Settings::default() }).await;
    // They differ by one, and both lie before the period and its grace.
    create_history(&cluster, &[i128::MAX, i128::MIN]).await;
    let directory = TempDir::new().unwrap();
    let statement = directory.path().join("statement.csv");
    fs::write(&statement, "Date,Amount,Balance\n1970-01-16,0.01,116.01\n1970-01-16,-0.01,116.00\n").unwrap();
    let options = "--account 41 --day 1970-01-16 --grace 2d --scale 2 --time-zone Asia/Seoul --map timestamp=Date \
                   --map signed_amount=Amount --map credit_balance_after=Balance";
    let arguments: Vec<&str> =
        ["reconcile", statement.to_str().unwrap()].into_iter().chain(options.split(' ')).collect();
    let refusal = exits(UNHEALTHY, &cluster, &arguments).stderr;
    assert!(String::from_utf8_lossy(&refusal).contains("too large to compare"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_statement_is_reconciled_with_its_account() {
    let cluster = Cluster::start_with(Settings { nodes_count: 1, ..Settings::default() }).await;
    create_history(&cluster, &[]).await;
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("statement.csv");
    let run = |code: i32, statement: &str, options: &str| {
        fs::write(&path, statement).unwrap();
        let reading = "--scale 2 --time-zone Asia/Seoul --map timestamp=Date --map signed_amount=Amount -o json";
        let options = options.split(' ').chain(reading.split(' '));
        let arguments: Vec<&str> = ["reconcile", path.to_str().unwrap()].into_iter().chain(options).collect();
        exits(code, &cluster, &arguments)
    };
    // "KIND KEY DIFFERENCE, …", sorted.
    let differences = |code: i32, statement: &str, options: &str| {
        let report: Value = serde_json::from_slice(&run(code, statement, options).stdout).unwrap();
        let line = |line: &Value| ["kind", "key", "difference"].map(|field| line[field].as_str().unwrap()).join(" ");
        let mut lines: Vec<String> = report["differences"].as_array().unwrap().iter().map(line).collect();
        lines.sort();
        lines.join(", ")
    };

    let day = "--account 41 --day 1970-01-11";
    let daily = format!("{day} --grace 2d --map credit_balance_after=Balance");
    let by_id = format!("{daily} --map id=Id");
    for options in [&by_id, &format!("{daily} --map reference=Order"), &daily] {
        assert_eq!(differences(SUCCESS, STATEMENT, options), "", "{options}");
    }
    let without_grace = differences(UNHEALTHY, STATEMENT, &format!("{day} --map id=Id"));
    assert_eq!(without_grace, "extra 105 5.00, missing 103 -3.00");
    let asset = "--account 9 --debit-normal --day 1970-01-11 --grace 2d --map id=Id --map credit_balance_after=Balance";
    assert_eq!(differences(SUCCESS, STATEMENT, asset), "");

    let never_booked = STATEMENT.replace("1970-01-12,105,E,-5.00,116.00\n", "");
    assert_eq!(differences(SUCCESS, &never_booked, &by_id), "in_transit 105 5.00");
    let longer = by_id.replace("--day 1970-01-11", "--since 1970-01-10 --until 1970-01-20");
    assert_eq!(differences(UNHEALTHY, &never_booked, &longer), "balance 41 5.00, extra 105 5.00");

    let other_amount = never_booked.replace("4.00,121.00", "4.50,121.50");
    let found = differences(UNHEALTHY, &other_amount, &by_id);
    assert_eq!(found, "balance 41 0.50, different 104 0.50, in_transit 105 5.00");
    let unbalanced = run(UNHEALTHY, &STATEMENT.replace("120.00", "120.01"), &by_id);
    let report: Value = serde_json::from_slice(&unbalanced.stdout).unwrap();
    let reason = "the balance of account 41 is recorded as 117.00, but the rows add up to 117.01";
    assert_eq!(report["differences"][0]["field"], reason);
    assert_eq!(report["unused_columns"], serde_json::json!(["Order"]));

    let reversed = "Date,Amount,debit_account_id,credit_account_id\n1970-01-11,4.00,41,9\n1970-01-11,5.00,41,9\n";
    assert!(String::from_utf8_lossy(&run(USAGE, reversed, day).stderr).contains("specifies the direction"));
    let sides = format!("{day} --map debit_account_id=debit_account_id --map credit_account_id=credit_account_id");
    assert_eq!(differences(UNHEALTHY, reversed, &sides), "extra 1970-01-11 -4.00, missing 1970-01-11 -4.00");
    run(USAGE, &reversed.replace(",9\n", ",41\n"), &sides);
    assert_eq!(differences(SUCCESS, STATEMENT, &by_id.replace("41", "text:41")), "");
    for spelling in ["041", "text:41"] {
        run(USAGE, STATEMENT, &format!("{by_id} --text-ids --set debit_account_id={spelling}"));
    }

    assert_eq!(differences(SUCCESS, "Date,Id,Amount,Balance\n", &by_id), "in_transit 104 -4.00, in_transit 105 5.00");

    let invalid = run(USAGE, &STATEMENT.replace("4.00", "four"), &by_id);
    assert!(String::from_utf8_lossy(&invalid.stderr).contains("line 4"));
    let flagged = run(USAGE, "Date,Amount,Flags\n1970-01-11,4.00,pending\n", &format!("{day} --map flags=Flags"));
    assert!(String::from_utf8_lossy(&flagged.stderr).contains("line 2: a statement row can't have flags"));
    let elsewhen = run(USAGE, &STATEMENT.replace("1970-01", "1970-02"), &by_id);
    assert!(String::from_utf8_lossy(&elsewhen.stderr).contains("outside the period"));
    let misdated = run(USAGE, &STATEMENT.replace("1970-01-11,103", "2007-01-11,103"), &by_id);
    assert!(String::from_utf8_lossy(&misdated.stderr).contains("line 3: dated after the period"));
    fs::write(&path, "signed_amount\n400\n").unwrap();
    let options = "--account 41 --day 1970-01-11 --time-zone UTC --grace 2d".split(' ');
    let undated: Vec<&str> = ["reconcile", path.to_str().unwrap()].into_iter().chain(options).collect();
    assert!(String::from_utf8_lossy(&exits(USAGE, &cluster, &undated).stderr).contains("require a date for each row"));
    run(GENERAL, STATEMENT, &by_id.replace("41", "42"));
}
