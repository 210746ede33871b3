//! Partitions and hanging disks, with real processes: as many faults of `jangbu-lab faults` as fit into a minute.

use std::process::Command;

use jangbu_tests::jangbu_lab;

/// The exit status of a program that can't run here (`bench/lab/src/faults.rs`).
const CANNOT_RUN: i32 = 77;

#[test]
fn payments_go_on_through_partitions_and_hanging_disks() {
    let mut faults = Command::new(jangbu_lab());
    faults.args(["faults", "--network", "loopback", "--times", "1", "--hold", "0s"]);
    faults.args(["leader stopped", "leader isolated", "cut from", "doesn't hear", "large packets", "frozen"]);
    let output = faults.output().expect("it starts");
    let table = String::from_utf8_lossy(&output.stdout);
    let words = String::from_utf8_lossy(&output.stderr);
    if output.status.code() == Some(CANNOT_RUN) {
        eprintln!(
            "SKIPPED: only root may make networks and disks. Partitions and hanging disks were NOT tested.\n{words}"
        );
        return;
    }
    assert!(output.status.success(), "{}\n{words}\n{table}", output.status);
    println!("{table}");
}
