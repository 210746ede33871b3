//! Runs the released Rust program and the released example configuration against the current build.

mod wallet;

use std::{collections::HashMap, fs, process::Command};

use jangbu_client::ClusterId;
use jangbu_tests::{Certs, Cluster, Ended, Settings, jangbud};

const EXAMPLE: &str = include_str!("jangbud.toml");

#[tokio::test(flavor = "multi_thread")]
async fn the_released_rust_program_still_works() {
    let cluster = Cluster::start_with(Settings { nodes_count: 1, ..Settings::default() }).await;
    // The command `transaction` gets a writer's certificate, which the program needs too.
    let mut environment: HashMap<_, _> = cluster.environment(&cluster.ids(), &["transaction"]).into_iter().collect();
    let cluster_id = ClusterId(cluster.status(1).await.cluster_id[..].try_into().expect("a cluster id has 16 bytes"));
    environment.insert("JANGBU_CLUSTER_ID", cluster_id.to_string());
    wallet::run(&environment).await.expect("the program succeeds");
}

#[test]
fn the_released_configuration_is_still_valid() {
    check(EXAMPLE).assert_clean();
    check(&with_all_settings(EXAMPLE)).assert_clean();
}

#[test]
fn the_check_refuses_an_unknown_setting() {
    // This setting is commented out, so the test also proves that such settings are checked.
    let renamed = EXAMPLE.replace("# worker_threads = ", "# unknown_setting = ");
    check(&with_all_settings(&renamed)).assert_gave_up_saying(&["unknown field `unknown_setting`"]);
}

/// Uncomments each line of the form `# key = value` or `# [[table]]`.
fn with_all_settings(config: &str) -> String {
    let is_setting = |text: &str| text.starts_with("[[") || text.split(' ').nth(1) == Some("=");
    let lines = config.lines().map(|line| match line.strip_prefix("# ") {
        Some(text) if is_setting(text) => text,
        _ => line,
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Runs `jangbud --check` on a configuration, with new certificates in a temporary directory instead of `/etc/jangbu`.
fn check(config: &str) -> Ended {
    let directory = tempfile::tempdir().expect("there is room for tests");
    let certs = Certs { dir: directory.path().join("certs") };
    certs.make(&["ca", "--cluster", "payments"]);
    certs.make(&["node", "1", "--host", "node1.example.org"]);
    fs::copy(certs.dir.join("client-authority.crt"), certs.dir.join("company-ca.crt")).expect("the CA was created");

    let file = directory.path().join("jangbud.toml");
    let config = config.replace("/etc/jangbu", &certs.dir.to_string_lossy());
    fs::write(&file, config).expect("the directory is writable");
    let output = Command::new(jangbud()).arg("--config").arg(&file).arg("--check").output().expect("jangbud starts");
    Ended { status: output.status, output: String::from_utf8_lossy(&output.stderr).into_owned() }
}
