//! A short drill: what people were told is in the ledger, whatever fails.
//!
//! Not here: how fast it was, which a machine that runs other tests beside can't say (docs/internals/drill.md).

use std::{fs, process::Command};

use jangbu_tests::{jangbu_lab, scratch_dir};
use serde_json::Value;

use crate::command::{SUCCESS, UNHEALTHY};

/// Half a minute in which everything happens that a plan can have.
pub(crate) fn plan() -> String {
    let terms = concat!(env!("CARGO_MANIFEST_DIR"), "/../../services/vouchers/terms.toml");
    format!(
        r#"
title = "A short drill"
about = "Everything that a plan can have."
terms = "{terms}"
people = 1_000
requests = {{ balance = 70, payment = 20, purchase = 8, refund = 2 }}

[[phase]]
name = "calm"
lasts = "8s"
load = 0.5

[[phase]]
name = "rush"
lasts = "20s"
load = 3

[[phase]]
name = "calm again"
lasts = "8s"
load = 0.5

[[event]]
at = "1s"
what = "import"
accounts = 500

[[event]]
at = "3s"
what = "grow"

[[event]]
at = "12s"
what = "silence-leader"
lasts = "6s"

[[event]]
at = "22s"
what = "kill-service"
lasts = "3s"
"#
    )
}

#[test]
fn the_answers_given_in_a_drill_agree_with_the_ledger() {
    let directory =
        tempfile::Builder::new().prefix("drill-").tempdir_in(scratch_dir()).expect("there is room for tests");
    let path = |name: &str| directory.path().join(name);
    fs::write(path("plan.toml"), plan()).expect("it is written");
    let mut command = Command::new(jangbu_lab());
    command.arg("drill").arg(path("plan.toml")).arg("--dir").arg(path("drill")).arg("--report").arg(path("drill.html"));
    let output = command.args(["--once", "--cpu", "30%", "-o", "json"]).output().expect("it starts");
    let told = String::from_utf8_lossy(&output.stderr);
    assert!(matches!(output.status.code(), Some(SUCCESS | UNHEALTHY)), "{told}");

    let verdict: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {told}"));
    let checks = verdict["checks"].as_array().expect("a table");
    for what in [
        "payments confirmed to users",
        "confirmed payments lost",
        "duplicate or unrequested payments",
        "payments with the wrong amount or account",
        "paper notes redeemed by shops",
        "duplicate or unrequested redemptions",
        "redemption results that contradict the ledger",
        "voucher rules",
        "planned events",
        "replicas, balances and totals",
    ] {
        let check =
            checks.iter().find(|check| check["what"] == what).unwrap_or_else(|| panic!("no `{what}`: {verdict}"));
        assert_eq!(check["passed"], true, "{check}\n{told}");
    }
    assert!(verdict["notes"]["refused"].as_u64() > Some(0), "no copy of a note was refused: {verdict}");
    let status = verdict["status"].as_array().expect("a timeline");
    assert!(status.iter().any(|change| change["function"] == "paper" && change["state"] == "ok"), "{verdict}");
    let report = fs::read_to_string(path("drill.html")).expect("there is a report");
    assert!(report.contains("A short drill") && report.contains("</html>"));
}
