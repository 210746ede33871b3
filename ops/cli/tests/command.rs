//! Tests of the command that need no cluster: messages, formats and exit codes.

use std::{
    net::TcpListener,
    path::PathBuf,
    process::{Command, Output},
};

const UNREACHABLE: &str = "127.0.0.1:1";

fn jangbu(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_jangbu"))
        .args(arguments)
        .env_remove("JANGBU_GRPC_ENDPOINTS")
        .current_dir(std::env::temp_dir())
        .output()
        .expect("the command was built beside this test")
}

fn exit_code(output: &Output) -> i32 {
    output.status.code().expect("it ends by itself")
}

fn stdout(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// A file that is removed at the end of its test.
struct Sample(PathBuf);

impl Sample {
    fn new(name: &str, content: &str) -> Sample {
        let path = std::env::temp_dir().join(format!("jangbu-command-{}-{name}", std::process::id()));
        std::fs::write(&path, content).expect("the temporary directory can be written");
        Sample(path)
    }

    fn path(&self) -> &str {
        self.0.to_str().expect("our own name is plain")
    }
}

impl Drop for Sample {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

#[test]
fn help_goes_to_standard_output_and_names_every_exit_code() {
    let output = jangbu(&["--help"]);
    assert_eq!(exit_code(&output), 0);
    let help = stdout(&output);
    for word in ["dev", "import", "verify", "Exit codes", "outcome unknown"] {
        assert!(help.contains(word), "`{word}` is missing in\n{help}");
    }
}

#[test]
fn a_usage_error_exits_with_2_and_prints_to_standard_error() {
    for arguments in [&["acount", "list"][..], &["load", "--hot", "120%"], &["account", "show", "abc"], &["leader"]] {
        let output = jangbu(arguments);
        assert_eq!(exit_code(&output), 2, "{arguments:?}");
        assert!(stdout(&output).is_empty() && !stderr(&output).is_empty(), "{arguments:?}");
    }
}

#[test]
fn a_missing_cluster_is_reported_with_advice() {
    let output = jangbu(&["cluster", "status"]);
    assert_eq!(exit_code(&output), 2);
    assert!(stderr(&output).contains("jangbu dev start"), "{}", stderr(&output));
}

#[test]
fn reads_from_an_unreachable_cluster_exit_with_4_and_no_output() {
    for command in [&["account", "list"][..], &["leader", "show"], &["verify"]] {
        let output = jangbu(&[command, &["--endpoints", UNREACHABLE, "--timeout", "300ms"]].concat());
        assert_eq!(exit_code(&output), 4, "{command:?}: {}", stderr(&output));
        assert!(stdout(&output).is_empty(), "{command:?}");
    }
}

#[test]
fn an_untrusted_local_cluster_fails_only_commands_that_name_no_other() {
    let directory = tempfile::tempdir().expect("there is room");
    std::os::unix::fs::symlink(".", directory.path().join("jangbu-dev")).expect("a link");
    let named = format!("--endpoints {UNREACHABLE} --timeout 300ms");
    for (line, expected) in
        [("account list".to_owned(), 2), (format!("account list {named}"), 4), (format!("support-bundle {named}"), 0)]
    {
        let mut command = Command::new(env!("CARGO_BIN_EXE_jangbu"));
        command.args(line.split(' ')).env_remove("JANGBU_GRPC_ENDPOINTS").current_dir(directory.path());
        let output = command.output().expect("the command was built beside this test");
        assert_eq!(exit_code(&output), expected, "{line}: {}", stderr(&output));
    }
}

#[test]
fn a_certificate_of_an_account_admin_is_shown_with_that_name() {
    let directory = tempfile::tempdir().expect("there is room");
    let dir = directory.path().to_str().expect("the path is UTF-8");
    let created = jangbu(&["cert", "ca", "--cluster", "demo", "--dir", dir]);
    assert_eq!(exit_code(&created), 0, "{}", stderr(&created));

    let issued = jangbu(&["cert", "client", "finance", "--roles", "account-admin", "--ledgers", "all", "--dir", dir]);
    assert!(stdout(&issued).contains("?roles=account-admin&"), "{issued:?}");

    let pem = std::fs::read(directory.path().join("client-finance.crt")).expect("the certificate was issued");
    let signed = jangbu_program::issuer::read(&pem).expect("the file is a certificate");
    assert_eq!(signed.identity, "jangbu://demo/client/finance?roles=controller&ledgers=all");
}

#[test]
fn a_change_without_a_response_exits_with_6() {
    let silent = TcpListener::bind("127.0.0.1:0").expect("there are ports");
    let address = silent.local_addr().expect("it is bound").to_string();
    let output = jangbu(&["cluster", "init", UNREACHABLE, "--endpoints", &address, "--timeout", "300ms"]);
    assert_eq!(exit_code(&output), 6, "{}", stderr(&output));
}

#[test]
fn a_dry_run_needs_no_cluster_and_names_each_balance_that_does_not_agree() {
    let header = "id,debit_account_id,credit_account_id,amount,ledger,code";
    let transfers = Sample::new("transfers.csv", &format!("{header}\n1,10,7,100.00,203,1\n2,10,7,0.40,203,6\n"));
    let accounts = Sample::new("accounts.csv", "id,ledger,code,balance\n10,203,10,\n7,203,1,100.50\n");
    let import = ["import", transfers.path(), "--format", "csv", "--accounts", accounts.path(), "--scale", "2"];
    let output = jangbu(&[&import[..], &["--dry-run", "-o", "json"]].concat());
    assert_eq!(exit_code(&output), 3, "{}", stderr(&output));
    let report: serde_json::Value = serde_json::from_str(&stdout(&output)).expect("it is JSON");
    assert_eq!(report["control_totals"]["transfers"], 2);
    assert_eq!(report["control_totals"]["ledgers"][0]["amount"], "10040");
    assert_eq!(report["end_balance_mismatches"][0]["account_id"], "7");
    assert_eq!(report["end_balance_mismatches"][0]["difference"], "0.10");
}

#[test]
fn balances_that_are_not_recorded_are_reported_as_not_compared() {
    let rows = "id,debit_account_id,credit_account_id,amount,ledger,code\n1,10,7,5,1,1\n";
    let transfers = Sample::new("uncompared-transfers.csv", rows);
    let accounts = Sample::new("uncompared-accounts.csv", "id,ledger,code\n7,1,1\n10,1,1\n");
    let import = ["import", transfers.path(), "--format", "csv", "--accounts", accounts.path(), "--dry-run"];
    for (format, said) in [("table", "not compared"), ("json", r#""end_balance_mismatches": null"#)] {
        let output = jangbu(&[&import[..], &["-o", format]].concat());
        assert_eq!(exit_code(&output), 0, "{}{}", stdout(&output), stderr(&output));
        assert!(stdout(&output).contains(said), "{}", stdout(&output));
    }
}

#[test]
fn a_dry_run_without_a_cluster_applies_the_rules_as_in_an_empty_one() {
    let file = Sample::new("alone.csv", "id,debit_account_id,credit_account_id,amount,ledger,code\n1,2,3,5,1,1\n");
    let output = jangbu(&["import", file.path(), "--format", "csv", "--dry-run", "--endpoints", ""]);
    assert_eq!(exit_code(&output), 7, "{}", stderr(&output));
    for words in ["no cluster specified", "line 2, transfer 1: debit_account_not_found (account 2)"] {
        assert!(stdout(&output).contains(words), "{}", stdout(&output));
    }
}

#[test]
fn a_limit_is_not_held_back_behind_a_later_one() {
    let accounts = Sample::new("limited.csv", "id,ledger,code,flags\n1,7,1,\n2,7,1,debits_must_not_exceed_credits\n");
    let file = Sample::new(
        "limits.csv",
        "ledger,code,id,debit_account_id,credit_account_id,amount,flags,limit\n\
         7,1,1,2,1,0,setting_limit,100\n7,1,2,2,1,80,,\n7,1,3,2,1,0,setting_limit,0\n\
         7,1,4,2,1,0,setting_limit,500\n7,1,5,1,2,80,,\n",
    );
    let import = ["import", file.path(), "--format", "csv", "--accounts", accounts.path()];
    let output = jangbu(&[&import[..], &["--dry-run", "--endpoints", ""]].concat());
    assert_eq!(exit_code(&output), 7, "{}", stderr(&output));
    assert!(stdout(&output).contains("transfer 3: exceeds_credits"), "{}", stdout(&output));
}

#[test]
fn a_frequent_problem_is_counted_and_hides_no_other() {
    let rows: String = (1..=25).map(|id| format!("{id},2,3,0.5,1,1\n")).collect();
    let header = "id,debit_account_id,credit_account_id,amount,ledger,code";
    let file = Sample::new("frequent.csv", &format!("{header}\n{rows}26,2,3,5,0,1\n"));
    let report = stdout(&jangbu(&["import", file.path(), "--format", "csv", "--endpoints", UNREACHABLE]));
    assert!(
        report.contains("… and 5 more: use -o json for the full list\nline 27: ledger: must not be zero"),
        "{report}"
    );
}

#[test]
fn an_invalid_row_stops_an_import_before_it_begins() {
    let file = Sample::new("rows.csv", "id,debit_account_id,credit_account_id,amount,ledger,code\n1,2,3,0.5,1,1\n");
    let output = jangbu(&["import", file.path(), "--format", "csv", "--endpoints", UNREACHABLE]);
    assert_eq!(exit_code(&output), 2);
    assert!(stdout(&output).contains("line 2: amount: `0.5` has more than 0 decimal places"), "{}", stdout(&output));
}

#[test]
fn importing_an_export_is_refused_with_the_advice_to_restore() {
    let output = jangbu(&["import", "books", "--format", "export", "--endpoints", UNREACHABLE]);
    assert_eq!(exit_code(&output), 2);
    let error = stderr(&output);
    assert!(error.contains("--format") && error.contains("jangbu backup restore"), "{error}");
}

/// The statement and the command are read from the help text, so that they stay true.
#[test]
fn the_bank_statement_of_the_help_text_is_loaded_by_its_command() {
    let help = stdout(&jangbu(&["import", "--help"]));
    let (_, example) = help.split_once("account 9000:\n").expect("the help text has a statement");
    let (statement, rest) = example.split_once("Import it with:\n").expect("and a command");
    let (command, _) = rest.split_once("If one column").expect("and another command");
    let statement: String = statement.lines().map(|line| format!("{}\n", line.trim())).collect();
    let file = Sample::new("statement.csv", &statement);
    let accounts = Sample::new("statement-accounts.csv", "id,ledger,code\n41,392,1\n9000,392,1\n");
    let words = command.split_whitespace().filter(|word| *word != "\\").skip(1);
    let words = words.map(|word| match word {
        "statement.csv" => file.path(),
        "accounts.csv" => accounts.path(),
        word => word,
    });
    let output = jangbu(&words.chain(["--dry-run", "-o", "json"]).collect::<Vec<_>>());
    assert_eq!(exit_code(&output), 0, "{}{}", stdout(&output), stderr(&output));
    let report: serde_json::Value = serde_json::from_str(&stdout(&output)).expect("it is JSON");
    assert_eq!(report["control_totals"]["transfers"], 2);
    assert_eq!(report["control_totals"]["ledgers"][0]["amount"], "250450");
    assert_eq!(report["unused_columns"], serde_json::json!(["Text"]));
    assert_eq!(report["end_balance_mismatches"], serde_json::json!([]));
    assert_eq!(report["dates"], "kept");
}

#[test]
fn an_import_names_the_flag_or_the_command_that_decides() {
    let rows = "id,debit_account_id,credit_account_id,amount,ledger,code\n1101,10,20,1.000,410,1\n";
    let file = Sample::new("dots.csv", rows);
    let import = ["import", file.path(), "--format", "csv", "--dry-run"];
    let refused = jangbu(&import);
    assert_eq!(exit_code(&refused), 2);
    for words in ["line 2: amount: `1.000`", "1000 with --amount-format \"1.234,56\""] {
        assert!(stdout(&refused).contains(words), "{}", stdout(&refused));
    }
    let dots = stdout(&jangbu(&[&import[..], &["--amount-format", "1.234,56"]].concat()));
    assert!(dots.contains("1000 in ledger 410"), "{dots}");
    for twice in [["--map", "amount=a", "--map", "amount=b"], ["--map", "ledger=a", "--set", "ledger=1"]] {
        assert!(stderr(&jangbu(&[&import[..], &twice].concat())).contains("more than once"), "{twice:?}");
    }

    std::fs::write(file.path(), b"id,\xb1\xdd\xbe\xd7\n").expect("it can be written");
    let encoded = jangbu(&import);
    assert_eq!(exit_code(&encoded), 2);
    assert!(stderr(&encoded).contains("iconv -f cp949 -t utf-8"), "{}", stderr(&encoded));
}

#[test]
fn control_characters_are_escaped_in_results_and_errors() {
    let rows = "id,debit_account_id,credit_account_id,amount,ledger,code\n1,10,20,5\u{1b}[2J,700,1\n";
    let file = Sample::new("escape.csv", rows);
    for path in [file.path(), "no-such-\u{1b}[2J"] {
        let output = jangbu(&["import", path, "--format", "csv", "--dry-run"]);
        let printed = stdout(&output) + &stderr(&output);
        assert!(printed.contains("[2J") && !printed.contains('\u{1b}'), "{printed:?}");
    }
}

#[test]
fn completions_are_for_every_common_shell() {
    for shell in ["bash", "zsh", "fish"] {
        assert!(stdout(&jangbu(&["completion", shell])).contains("jangbu"), "{shell}");
    }
}
