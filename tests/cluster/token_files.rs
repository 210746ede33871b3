//! Commands that outlive their token, because the token's file is rotated.

use std::{fs, path::PathBuf, time::Duration};

use jangbu_ledger::{Text, Transfer};
use jangbu_tests::{Cluster, Process, Settings, Signal, Sizes, open_accounts, payment, until, until_ok};

use crate::command::{SUCCESS, exits};

fn path(cluster: &Cluster, name: &str) -> PathBuf {
    cluster.certs.as_ref().expect("it is secured").dir.join(name)
}

/// Puts a new token into the token file, and revokes the previous token.
fn rotate(cluster: &Cluster, number: u32) {
    let name = format!("job-{number}");
    let file = path(cluster, &name).display().to_string();
    exits(SUCCESS, cluster, &["token", "create", &name, "--role", "backup", "--ledgers", "all", "--out", &file]);
    fs::rename(file, path(cluster, "token")).unwrap();
    if number > 0 {
        exits(SUCCESS, cluster, &["token", "revoke", &format!("job-{}", number - 1)]);
    }
}

fn start(cluster: &Cluster, arguments: &[&str]) -> Process {
    let ca = path(cluster, "client-authority.crt").display().to_string();
    let token_file = path(cluster, "token").display().to_string();
    let arguments = [arguments, &["--ca", &ca, "--token-file", &token_file, "-o", "json"]].concat();
    cluster.start_command(&[1], &arguments, &path(cluster, &format!("{}.log", arguments[0])))
}

/// Makes payments whose memos can't be compressed much, so that a snapshot has several mebibytes.
async fn fill(cluster: &Cluster) {
    let client = cluster.client(1);
    let large_payment = |_| {
        let memo: String = (0..255).map(|_| rand::random_range('0'..='z')).collect();
        Transfer { text: Text::new("", &memo).unwrap(), ..payment(1) }
    };
    for _ in 0..4 {
        let transfers: Vec<_> = (0..4_000).map(large_payment).collect();
        until_ok("it pays", async || client.create_transfers(&transfers, Duration::from_secs(10)).await).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_reopens_its_streams_with_the_new_token() {
    let cluster = Cluster::start_with(Settings { nodes_count: 1, sizes: Sizes::Shipped, tls: true }).await;
    open_accounts(&cluster, 1).await;
    fill(&cluster).await;
    rotate(&cluster, 0);
    let location = path(&cluster, "backups").display().to_string();
    let backup = start(&cluster, &["backup", "run", &location, "--follow", "--interval", "100ms", "--rate", "1"]);

    // The token changes all the time: while the snapshot is read, and while the log is followed.
    let mut number = 0;
    until("the backup has stored several segments", async || {
        number += 1;
        rotate(&cluster, number);
        tokio::time::sleep(Duration::from_millis(300)).await;
        (backup.output().matches("archived_to").count() > 5).then_some(())
    })
    .await;
    backup.signal(Signal::Terminate);
    backup.ended("it was told to").await.assert_clean();
    exits(SUCCESS, &cluster, &["backup", "verify", &location]);
}
