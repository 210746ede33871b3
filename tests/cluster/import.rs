//! `jangbu import` of CSV files: it creates all rows or none, keeps their dates, and can be repeated.
//!
//! Not here: what needs no cluster (`ops/cli/tests/command.rs`).

mod statements;

use std::{fs, process::Output};

use jangbu_tests::{Cluster, Settings, until};
use serde_json::{Value, json};

use crate::command::{CONFLICT, SUCCESS, UNHEALTHY, USAGE, exits};

const HEADER: &str = "id,debit_account_id,credit_account_id,amount,ledger,code";

/// Account 2 can't be overdrawn.
const ACCOUNTS: &str = "id,ledger,code,flags\n1,1,1,\n2,1,1,debits_must_not_exceed_credits\n";

#[tokio::test(flavor = "multi_thread")]
async fn a_row_that_would_be_refused_stops_the_import_and_burns_no_id() {
    let cluster = one_node().await;
    let wrong = format!("{HEADER}\n11,1,2,100,1,1\n12,2,1,500,1,1\n13,1,9,5,1,1\n");
    for options in ["--dry-run", ""] {
        let report = import(CONFLICT, &cluster, ACCOUNTS, &wrong, options);
        let expected = [
            (3, "exceeds_credits (account 2)"),
            (4, "credit_account_not_found (account 9); other rows for this account aren't listed"),
        ];
        assert_eq!(problems(&report), expected, "{options}");
        assert_eq!(read(&cluster, "account list"), json!([]), "{options}");
    }
    let corrected = format!("{HEADER}\n11,1,2,100,1,1\n12,2,1,50,1,1\n13,1,2,5,1,1\n");
    assert_eq!(import(SUCCESS, &cluster, ACCOUNTS, &corrected, "")["loaded"]["transfers_created"], 3);
    assert_eq!(read(&cluster, "account show 2")[0]["balance"], "55");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_id_that_is_burnt_already_is_named_before_anything_is_created() {
    let cluster = one_node().await;
    run(CONFLICT, &cluster, "transfer create --id 12 --from 1 --to 2 --amount 5 --ledger 1 --code 1");
    let transfers = format!("{HEADER}\n11,1,2,5,1,1\n12,1,2,5,1,1\n");
    for options in ["--dry-run", ""] {
        let report = import(CONFLICT, &cluster, ACCOUNTS, &transfers, options);
        assert!(matches!(problems(&report)[..], [(3, reason)] if reason.starts_with("id_already_failed")), "{report}");
    }
    assert_eq!(read(&cluster, "account list"), json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pending_transfer_of_the_ledger_is_posted_by_a_row_and_only_once() {
    let cluster = one_node().await;
    import(SUCCESS, &cluster, ACCOUNTS, &format!("{HEADER}\n11,1,2,100,1,1\n"), "");
    run(SUCCESS, &cluster, "transfer create --id 12 --from 2 --to 1 --amount 80 --ledger 1 --code 1 --pending");
    let post = |id: u32| format!("{HEADER},flags,pending_id\n{id},2,1,30,1,1,post_pending_transfer,12\n");
    // Only what the post releases covers this row.
    import(SUCCESS, &cluster, ACCOUNTS, &(post(13) + "14,2,1,60,1,1,,\n"), "");
    let account = &read(&cluster, "account show 2")[0];
    assert_eq!([&account["balance"], &account["debits_pending"]], ["10", "0"]);
    let again = import(CONFLICT, &cluster, ACCOUNTS, &post(15), "--dry-run");
    assert_eq!(problems(&again), [(2, "pending_transfer_already_posted")]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_is_not_created_again_by_other_options_for_its_id() {
    let cluster = one_node().await;
    let rows = format!("{HEADER}\n11,1,2,100,1,1\n0011,1,2,27,1,1\n");
    import(USAGE, &cluster, ACCOUNTS, &rows, "");
    import(SUCCESS, &cluster, ACCOUNTS, &format!("{HEADER}\n11,1,2,100,1,1\n"), "");
    import(SUCCESS, &cluster, ACCOUNTS, &rows, "--text-ids");
    let derived =
        command(&cluster, ACCOUNTS, "debit_account_id,credit_account_id,amount,ledger,code,memo\n1,2,5,1,1,a\n");
    run(USAGE, &cluster, &format!("{derived} --map id=amount --id-from memo"));
    for memo in ["memo", " memo"] {
        let arguments = derived.split_whitespace().chain(["--id-from", "amount", "--id-from", memo]);
        exits(SUCCESS, &cluster, &arguments.collect::<Vec<_>>());
    }
    assert_eq!(read(&cluster, "account show 2")[0]["balance"], "132");
}

#[tokio::test(flavor = "multi_thread")]
async fn dates_are_kept_and_given_up_only_on_request() {
    let cluster = one_node().await;
    let dated = |rows: &str| format!("{HEADER},timestamp\n{rows}");
    let history = |period: &str| -> Value {
        let transfers = read(&cluster, &format!("account history 2 {period}"));
        transfers.as_array().expect("a list").iter().map(|transfer| transfer["id"].clone()).collect()
    };
    let january = dated("11,1,2,5,1,1,2020-01-01\n12,1,2,5,1,1,2020-01-02\n13,1,2,5,1,1,2020-01-03\n");
    assert_eq!(import(SUCCESS, &cluster, ACCOUNTS, &january, "--time-zone Asia/Seoul")["dates"], "kept");
    assert_eq!(history("--since 2020-01-01T15:00:00Z --until 2020-01-02T14:59:59Z"), json!(["12"]));
    import(SUCCESS, &cluster, ACCOUNTS, &dated("14,1,2,5,1,1,2020-02-01T00:00:00Z\n"), "");
    assert_eq!(import(SUCCESS, &cluster, ACCOUNTS, &january, "--time-zone Asia/Seoul")["warnings"], json!([]));
    let earlier = import(SUCCESS, &cluster, ACCOUNTS, &dated("14,1,2,5,1,1,2020-01-20T00:00:00Z\n"), "");
    assert!(earlier["warnings"].to_string().contains("1 row(s), such as line 2"), "{earlier}");
    let reused = import(CONFLICT, &cluster, ACCOUNTS, &dated("14,1,2,5,1,1,2020-02-02T00:00:00Z\n"), "");
    assert!(problems(&reused)[0].1.starts_with("exists_with_different_timestamp"), "{reused}");

    run(SUCCESS, &cluster, "transfer create --id 15 --from 1 --to 2 --amount 5 --ledger 1 --code 1");
    let march = dated("16,1,2,5,1,1,2020-03-01T00:00:00Z\n");
    for options in ["--dry-run", ""] {
        let refused = run(CONFLICT, &cluster, &format!("{} {options}", command(&cluster, ACCOUNTS, &march)));
        let message = String::from_utf8_lossy(&refused.stderr);
        assert!(message.contains("transfer 15") && message.contains("--reset-timestamps"), "{message}");
    }
    assert_eq!(import(SUCCESS, &cluster, ACCOUNTS, &march, "--reset-timestamps")["dates"], "not_kept");
    assert_eq!(history("--until 2021-01-01T00:00:00Z"), json!(["11", "12", "13", "14"]));
    assert_eq!(history("--since 2021-01-01T00:00:00Z"), json!(["15", "16"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_are_imported_on_their_local_days_in_summer_and_winter() {
    let cluster = one_node().await;
    let dated = |times: &[&str]| {
        let rows: Vec<String> = times.iter().zip(11..).map(|(time, id)| format!("{id},1,2,5,1,1,{time}")).collect();
        format!("{HEADER},timestamp\n{}\n", rows.join("\n"))
    };
    let berlin = "--time-zone Europe/Berlin";
    let skipped_and_repeated = dated(&["2024-01-31 23:30", "2024-03-31 02:30", "2024-10-27 02:30"]);
    let refused = import(USAGE, &cluster, ACCOUNTS, &skipped_and_repeated, berlin);
    assert!(matches!(problems(&refused)[..], [(3, _), (4, _)]), "{refused}");

    let times = ["2024-03-31 23:30", "2024-04-01 00:30", "2024-06-30 23:30", "2024-10-27 00:30", "2024-10-27 23:30"];
    import(SUCCESS, &cluster, ACCOUNTS, &dated(&times), berlin);
    let until_july = read(&cluster, "account history 2 --until 2024-06-30T23:59:59+02:00");
    assert_eq!(until_july.as_array().expect("a list").len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_transfer_that_the_credential_cannot_see_burns_no_id() {
    let cluster = one_node().await;
    let dated = |rows: &str| format!("{HEADER},timestamp\n{rows}");
    let of_ledger_2 = dated("1,3,4,5,2,1,2020-01-01T00:00:00Z\n2,3,4,5,2,1,2020-03-01T00:00:00Z\n");
    import(SUCCESS, &cluster, &format!("{ACCOUNTS}3,2,1,\n4,2,1,\n"), &of_ledger_2, "");
    let directory = &cluster.certs.as_ref().expect("it is secured").dir;
    let path = |name: &str| directory.join(name).display().to_string();
    let ca = path("client-authority.crt");
    let token = path("shop.token");
    run(SUCCESS, &cluster, &format!("token create shop --role writer --ledgers 1 --out {token}"));

    // Only the first row is earlier than transfer 2, and the second needs its money.
    let rows = dated("11,1,2,5,1,1,2020-02-01T00:00:00Z\n12,2,1,5,1,1,2020-04-01T00:00:00Z\n");
    let as_shop = format!("--ca {ca} --token-file {token}");
    let tried = import(SUCCESS, &cluster, ACCOUNTS, &rows, &format!("{as_shop} --dry-run"));
    assert!(tried["warnings"][0].as_str().is_some_and(|it| it.contains("all ledgers")), "{tried}");
    let refused = run(CONFLICT, &cluster, &format!("{} {as_shop}", command(&cluster, ACCOUNTS, &rows)));
    assert!(String::from_utf8_lossy(&refused.stderr).contains("--reset-timestamps"), "{refused:?}");
    assert_eq!(loaded(&import(SUCCESS, &cluster, ACCOUNTS, &rows, &format!("{as_shop} --reset-timestamps"))), (2, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_that_is_longer_than_a_request_stops_the_import_before_anything_is_created() {
    let cluster = one_node().await;
    let rows = format!("{HEADER},flags\n11,1,2,5,1,1,\n12,1,2,5,1,1,linked\n13,1,2,5,1,1,linked\n14,1,2,5,1,1,\n");
    for options in ["--dry-run", ""] {
        let refused = run(USAGE, &cluster, &format!("{} --batch 2 {options}", command(&cluster, ACCOUNTS, &rows)));
        assert!(String::from_utf8_lossy(&refused.stderr).contains("doesn't fit in one request"), "{refused:?}");
        assert_eq!(read(&cluster, "account list"), json!([]), "{options}");
    }
    assert_eq!(loaded(&import(SUCCESS, &cluster, ACCOUNTS, &rows, "--batch 3")), (4, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_import_resumes_with_its_dates_and_without_duplicates() {
    const ROWS: u64 = 10_000;
    let cluster = one_node().await;
    let date = |row: u64| (1_577_836_800 + 60 * row) * 1_000_000_000;
    let accounts = format!("id,ledger,code,balance\n1,7,1,-{ROWS}.00\n2,7,1,{ROWS}.00\n");
    let rows: String = (1..=ROWS).map(|row| format!("{row},1,2,1.00,7,1,{}\n", date(row))).collect();
    let transfers = format!("nr,debit_account_id,credit_account_id,amount,ledger,code,time\n{rows}");
    let unmapped = import(USAGE, &cluster, &accounts, &transfers, "--scale 2");
    assert!(problems(&unmapped)[0].1.contains("--map id=COLUMN"), "{unmapped}");

    let options = "--scale 2 --map id=nr --map timestamp=time";
    let slowly = format!("{} {options} --batch 1", command(&cluster, &accounts, &transfers));
    let slowly: Vec<&str> = slowly.split_whitespace().collect();
    let importing = cluster.start_command(&[1], &slowly, &cluster.node(1).data.with_file_name("import.log"));
    until("a part of it is there", async || (cluster.status(1).await.events_count >= 50).then_some(())).await;
    importing.kill();

    let report = import(SUCCESS, &cluster, &accounts, &transfers, options);
    let (created, there) = loaded(&report);
    assert!(there >= 50 && created > 0 && created + there == ROWS, "{report}");
    assert_eq!(report["end_balance_mismatches"], json!([]));
    for row in [1, there, there + 1, ROWS] {
        assert_eq!(read(&cluster, &format!("transfer show {row}"))[0]["timestamp"], date(row).to_string());
    }
    assert_eq!(loaded(&import(SUCCESS, &cluster, &accounts, &transfers, options)), (0, ROWS));
    assert_eq!(cluster.status(1).await.events_count, ROWS);
    run(SUCCESS, &cluster, "verify --audit --timeout 60s");
}

#[tokio::test(flavor = "multi_thread")]
async fn imports_into_active_accounts_report_only_true_differences() {
    let cluster = one_node().await;
    let there_and_differing = |code: i32, rows: &str, end: u32| {
        // Requests of two would end between the linked accounts.
        let accounts = format!("id,ledger,code,flags,balance\n40,1,1,,\n41,1,1,linked,-{end}\n42,1,1,,{end}\n");
        let report = import(code, &cluster, &accounts, &format!("{HEADER},flags\n{rows}"), "--batch 2");
        (loaded(&report).1, report["end_balance_mismatches"].as_array().expect("a list").len())
    };
    let november = "1,41,42,30,1,1,linked\n2,41,42,70,1,1,\n";
    let december = "3,41,42,50,1,1,\n";
    assert_eq!(there_and_differing(SUCCESS, november, 100), (0, 0));
    run(SUCCESS, &cluster, "transfer create --id 900 --from 41 --to 42 --amount 5 --ledger 1 --code 1");
    assert_eq!(there_and_differing(SUCCESS, november, 100), (2, 0), "typed again after a payment");
    assert_eq!(there_and_differing(SUCCESS, december, 155), (0, 0), "the next month");
    assert_eq!(there_and_differing(UNHEALTHY, december, 150), (1, 2), "both recorded balances are wrong");
    assert_eq!(there_and_differing(SUCCESS, november, 100), (2, 0), "last month's once more");
}

/// Reads a bank's statement of account 1.
const STATEMENT: &str = "--set debit_account_id=2 --set credit_account_id=1 --set ledger=1 --set code=1 --scale 2 \
    --map signed_amount=Amount --map timestamp=Date --time-zone Asia/Seoul --id-from Date";

const UNLIMITED: &str = "id,ledger,code\n1,1,1\n2,1,1\n";

#[tokio::test(flavor = "multi_thread")]
async fn equal_rows_of_a_statement_are_each_loaded_once() {
    let cluster = one_node().await;
    let fares = "Date,Text,Amount\n2020-12-01,Tram,-3.20\n2020-12-01,Tram,-3.20\n";
    let options = format!("{STATEMENT} --id-from Text --id-from Amount");
    for expected in [(2, 0), (0, 2)] {
        assert_eq!(loaded(&import(SUCCESS, &cluster, UNLIMITED, fares, &options)), expected);
    }
    assert_eq!(read(&cluster, "account show 1")[0]["balance"], "-640");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_with_the_derived_id_of_an_earlier_file_shows_in_the_end_balance() {
    let cluster = one_node().await;
    let options = format!("{STATEMENT} --id-from Balance --map credit_balance_after=Balance");
    let morning = "Date,Amount,Balance\n2020-12-01,100.00,100.00\n2020-12-02,-20.00,80.00\n";
    import(SUCCESS, &cluster, UNLIMITED, morning, &options);
    // A refund, and the same purchase again.
    let evening = "Date,Amount,Balance\n2020-12-02,20.00,100.00\n2020-12-02,-20.00,80.00\n";
    let differing =
        json!([{"account_id": "1", "key": "1", "recorded": "80.00", "balance": "100.00", "difference": "-20.00"}]);
    for dry_run in ["--dry-run", ""] {
        let report = import(UNHEALTHY, &cluster, UNLIMITED, evening, &format!("{options} {dry_run}"));
        assert_eq!(report["end_balance_mismatches"], differing, "{dry_run}");
        assert!(report["loaded"].is_null(), "nothing is created");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_row_gets_the_decimals_and_the_time_zone_of_its_declared_ledger() {
    let cluster = one_node().await;
    let accounts = "id,ledger,code\n1,410,1\n2,410,1\n3,978,1\n4,978,1\n";
    let rows = format!("{HEADER},timestamp\n1,1,2,5000,410,1,2020-01-02\n2,3,4,12.50,978,1,2020-01-02\n");
    let assert_refused = |options: &str, reason: &str| {
        let refused = run(USAGE, &cluster, &format!("{} {options}", command(&cluster, accounts, &rows)));
        assert!(String::from_utf8_lossy(&refused.stderr).contains(reason), "{refused:?}");
    };
    assert_refused("--scale 2", "several undeclared ledgers: 410, 978");
    declare(&cluster, "name = 'eur'\nnumber = 978\ncurrency = 'EUR'\ndecimals = 2\ntime_zone = 'Europe/Berlin'");
    assert_refused("--in-currency", "aren't declared: 410");
    declare(&cluster, "name = 'krw'\nnumber = 410\ncurrency = 'KRW'\ndecimals = 0\ntime_zone = 'Asia/Seoul'");
    assert_refused("--scale 2", "ledger 410 is declared with 0 decimals");
    assert_eq!(read(&cluster, "account list"), json!([]));

    import(SUCCESS, &cluster, accounts, &rows, "--in-currency");
    for (id, amount, midnight) in [(1, "5000", "1577890800000000000"), (2, "1250", "1577919600000000000")] {
        let transfer = &read(&cluster, &format!("transfer show {id}"))[0];
        assert_eq!([&transfer["amount"], &transfer["timestamp"]], [amount, midnight]);
    }

    // By default, amounts are minor units. A ledger's name derives the same ids as its number.
    let statement = "debit_account_id,credit_account_id,amount,code,day\n3,4,50,1,2020-02-01\n";
    for (ledger, expected) in [("978", (1, 0)), ("eur", (0, 1))] {
        let options = format!("--set ledger={ledger} --map timestamp=day --id-from ledger --id-from day");
        assert_eq!(loaded(&import(SUCCESS, &cluster, accounts, statement, &options)), expected);
    }
    assert_eq!(read(&cluster, "account show 4")[0]["balance"], "1300");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_amount_in_the_currency_is_not_booked_as_minor_units_of_a_declared_ledger() {
    let cluster = one_node().await;
    declare(&cluster, "name = 'eur'\nnumber = 978\ncurrency = 'EUR'\ndecimals = 2");
    let accounts = "id,ledger,code\n1,978,1\n2,978,1\n";
    let rows = |amount: &str| format!("{HEADER}\n1,1,2,\"{amount}\",978,1\n");
    for (amount, options, reason) in [
        ("€1,250.00", "--currency € --amount-format 1,234.56", "specify --in-currency"),
        ("50,00", "--amount-format 1.234,56", "specify --in-currency"),
        ("€50", "--currency €", "specify --in-currency"),
        ("50 EUR", "--currency EUR", "specify --in-currency"),
        ("50.00 USD", "--currency USD --in-currency", "is declared in EUR"),
    ] {
        let refused = run(USAGE, &cluster, &format!("{} {options}", command(&cluster, accounts, &rows(amount))));
        assert!(String::from_utf8_lossy(&refused.stdout).contains(reason), "{refused:?}");
    }
    assert_eq!(read(&cluster, "account list"), json!([]));

    import(SUCCESS, &cluster, accounts, &rows("€1,250.00"), "--currency € --amount-format 1,234.56 --in-currency");
    let in_cents = import(SUCCESS, &cluster, accounts, &rows("125,000"), "--amount-format 1,234.56");
    assert_eq!(loaded(&in_cents), (0, 1));
}

/// Applies a declaration that is given as TOML.
pub(crate) fn declare(cluster: &Cluster, declaration: &str) {
    let path = cluster.node(1).data.with_file_name("ledger.toml");
    fs::write(&path, declaration).expect("it is written");
    run(SUCCESS, cluster, &format!("ledger apply {}", path.display()));
}

async fn one_node() -> Cluster {
    Cluster::start_with(Settings { nodes_count: 1, ..Settings::default() }).await
}

/// Writes both files, and returns the command that imports them.
fn command(cluster: &Cluster, accounts: &str, transfers: &str) -> String {
    let file = |name: &str, content: &str| {
        let path = cluster.node(1).data.with_file_name(name);
        fs::write(&path, content).expect("it is written");
        path.display().to_string()
    };
    format!("import {} --format csv --accounts {}", file("transfers.csv", transfers), file("accounts.csv", accounts))
}

/// Imports files with these contents, checks the exit code, and returns the report.
fn import(code: i32, cluster: &Cluster, accounts: &str, transfers: &str, options: &str) -> Value {
    let output = run(code, cluster, &format!("{} {options} -o json", command(cluster, accounts, transfers)));
    serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {output:?}"))
}

fn run(code: i32, cluster: &Cluster, line: &str) -> Output {
    exits(code, cluster, &line.split_whitespace().collect::<Vec<_>>())
}

fn read(cluster: &Cluster, line: &str) -> Value {
    serde_json::from_slice(&run(SUCCESS, cluster, &format!("{line} -o json")).stdout).expect("JSON was asked for")
}

/// The line and the reason of each.
fn problems(report: &Value) -> Vec<(u64, &str)> {
    let problems = report["problems"].as_array().expect("a list").iter();
    problems.map(|it| (it["line"].as_u64().expect("a number"), it["reason"].as_str().expect("a text"))).collect()
}

/// How many transfers were created, and how many were there already.
fn loaded(report: &Value) -> (u64, u64) {
    let count = |name: &str| report["loaded"][name].as_u64().expect("a number");
    (count("transfers_created"), count("transfers_existing"))
}
