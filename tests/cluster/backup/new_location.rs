//! A new backup location needs a key or `--unencrypted`. An existing location stays as it was created.

use std::fs;

use super::{Bank, ask};
use crate::command::{DENIED, SUCCESS, UNHEALTHY, USAGE};

/// Runs `backup run` with only these options, asserts its exit code, and returns its standard error.
fn back_up(bank: &Bank, expected: i32, options: &[&str]) -> String {
    let location = bank.location();
    let arguments = [&["backup", "run", location.as_str()][..], options].concat();
    let (_, told) = ask(&bank.cluster.environment(&[1], &["backup"]), expected, &[], &arguments);
    told
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_new_location_needs_unencrypted() {
    let bank = Bank::open(1).await;
    for options in [&[][..], &["--follow"][..]] {
        let told = back_up(&bank, USAGE, options);
        assert!(told.contains("openssl rand") && told.contains("--unencrypted"), "{told}");
        assert!(!bank.location.exists(), "the refusal has created the directory");
    }

    back_up(&bank, SUCCESS, &["--unencrypted"]);
    back_up(&bank, SUCCESS, &["--unencrypted"]);
    back_up(&bank, SUCCESS, &[]);

    // A location that has lost its marker isn't new.
    fs::remove_file(bank.location.join("jangbu-backup")).expect("the marker exists");
    back_up(&bank, UNHEALTHY, &[]);
    back_up(&bank, SUCCESS, &[]);
}

#[tokio::test(flavor = "multi_thread")]
async fn unencrypted_is_refused_with_a_key_and_for_an_encrypted_location() {
    let bank = Bank::open(1).await;
    let key = bank.location.with_file_name("backup.key").display().to_string();
    fs::write(&key, "5a".repeat(32)).expect("the test's directory takes files");
    let told = back_up(&bank, USAGE, &["--unencrypted", "--key-file", &key]);
    assert!(told.contains("can't be combined"), "{told}");
    assert!(!bank.location.exists(), "the refusal has created the directory");

    back_up(&bank, SUCCESS, &["--key-file", &key]);
    let told = back_up(&bank, DENIED, &["--unencrypted"]);
    assert!(told.contains("is encrypted with key"), "{told}");
}
