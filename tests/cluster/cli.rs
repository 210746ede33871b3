//! The operator's command: output, exit codes, and the common procedures.

use std::{ffi::OsStr, os::unix::ffi::OsStrExt as _, path::Path, process::Command, time::Duration};

use jangbu_tests::{Cluster, Payments, Process, Settings, Sizes, Workload, check_history, jangbud, until};

use crate::command::{
    CONFLICT, SUCCESS, UNAVAILABLE, UNHEALTHY, USAGE, exits, exits_standalone, json_output, run_command,
    run_command_at, until_healthy,
};

#[tokio::test(flavor = "multi_thread")]
async fn commands_detect_and_replace_a_dead_node_and_verify_the_ledger() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let dead = cluster.other_than(&[leader]);
    let others: Vec<u64> = cluster.ids().into_iter().filter(|id| *id != dead).collect();
    let workload = Workload::start_at(&cluster, &others, Payments::default()).await;
    workload.until_progress(100, "before anything happens").await;
    until_healthy(&cluster).await;

    // A voter is not a replacement, under any of its names.
    let voter = cluster.node(leader).addresses.peer.clone();
    let alias = voter.replace("127.0.0.1", "localhost");
    for with in [&[&voter, "--dry-run"][..], &[&voter], &[&alias]] {
        let refused = exits(CONFLICT, &cluster, &[&["node", "replace", &dead.to_string()], with].concat());
        assert!(String::from_utf8_lossy(&refused.stderr).contains("is already a voter"), "{with:?}: {refused:?}");
    }

    cluster.node_mut(dead).kill();
    until("the dead node is noticed", async || {
        (run_command(&cluster, &["cluster", "health"]).status.code() == Some(UNHEALTHY)).then_some(())
    })
    .await;
    let unverified = String::from_utf8(exits(UNHEALTHY, &cluster, &["audit", "verify"]).stderr).unwrap();
    assert!(unverified.contains(&format!("not verified: {}", cluster.node(dead).addresses.client)), "{unverified}");
    let verified = String::from_utf8(run_command(&cluster, &["verify", "--allow-absent"]).stdout).unwrap();
    let absent = |line: &str| line.contains("not compared") && line.contains(&cluster.node(dead).addresses.client);
    assert!(verified.lines().any(absent), "{verified}");
    cluster.new_node(4).start();
    let fresh = cluster.node(4).addresses.peer.clone();
    until("the fresh node answers", async || cluster.client(4).status().await.ok()).await;
    // A node without a quorum is passed over, although it is named first.
    until("the leader is found", async || {
        run_command_at(&cluster, &[4, leader], &["leader", "show"]).status.success().then_some(())
    })
    .await;
    // It advertises another name than the one that is typed.
    let typed = fresh.replace("127.0.0.1", "localhost");
    exits(SUCCESS, &cluster, &["member", "add", &typed, "--promote", "--timeout", "60s"]);
    exits(SUCCESS, &cluster, &["member", "remove", &dead.to_string()]);
    let _dead = cluster.detach(dead);
    let repeated = exits(SUCCESS, &cluster, &["member", "remove", &dead.to_string()]);
    assert!(String::from_utf8_lossy(&repeated.stderr).contains("wasn't a member"));
    until_healthy(&cluster).await;
    exits(CONFLICT, &cluster, &["member", "promote", "99"]);
    exits(USAGE, &cluster, &["cluster", "halth"]);

    let history = workload.stop().await;
    exits(SUCCESS, &cluster, &["verify", "--audit", "--deep", "--timeout", "60s"]);
    check_history(&mut cluster, &history).await;

    let last = cluster.leader().await;
    for id in cluster.ids().into_iter().filter(|id| *id != last) {
        cluster.node_mut(id).kill();
    }
    until("stale state is shown with a note", async || {
        let listed = exits(SUCCESS, &cluster, &["member", "list"]);
        String::from_utf8_lossy(&listed.stderr).contains("may be stale").then_some(())
    })
    .await;
    exits(UNAVAILABLE, &cluster, &["leader", "show"]);
    cluster.kill_all();
    exits(UNAVAILABLE, &cluster, &["cluster", "health", "--timeout", "2s"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn member_update_accepts_a_new_address_only_for_the_same_node() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let moved = cluster.other_than(&[leader]);
    let third = cluster.other_than(&[leader, moved]);
    let workload = Workload::start_at(&cluster, &[leader, third], Payments::default()).await;
    workload.until_progress(100, "before anything happens").await;
    cluster.node_mut(moved).kill();
    cluster.node_mut(moved).change_addresses(Sizes::Small);
    let peer = cluster.node(moved).addresses.peer.clone();
    exits(UNAVAILABLE, &cluster, &["member", "update", &peer]);

    cluster.node_mut(moved).start();
    until("it answers at its new address", async || cluster.client(moved).status().await.ok()).await;
    until("it says what to do", async || {
        cluster.node(moved).output().contains(&format!("jangbu member update {peer}")).then_some(())
    })
    .await;
    // The node at an address must be a member: this one is fresh, and that one is of another cluster.
    cluster.new_node(4).start();
    until("the fresh node answers", async || cluster.client(4).status().await.ok()).await;
    let stranger = cluster.detach(4);
    exits(CONFLICT, &cluster, &["member", "update", &stranger.addresses.peer]);
    let foreign = cluster.start_foreign().await;
    exits(CONFLICT, &cluster, &["member", "update", &foreign.node(1).addresses.peer]);

    exits(SUCCESS, &cluster, &["member", "update", &peer]);
    exits(SUCCESS, &cluster, &["member", "update", &peer]);
    cluster.until_serving().await;
    let listed = exits(SUCCESS, &cluster, &["member", "list"]);
    assert!(String::from_utf8_lossy(&listed.stdout).contains(&peer));
    // It counts again, and every node knows its address: without the leader, the two others need each other.
    workload.until_progress(100, "with the node that moved").await;
    cluster.node_mut(leader).kill();
    workload.until_progress(100, "on the votes of the third and the one that moved").await;
    cluster.node_mut(leader).start();
    cluster.until_serving().await;
    until_healthy(&cluster).await;
    check_history(&mut cluster, &workload.stop().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn member_update_reconnects_a_cluster_whose_addresses_all_changed() {
    let mut cluster = Cluster::start().await;
    let workload = Workload::start_at(&cluster, &cluster.ids(), Payments::default()).await;
    workload.until_progress(100, "before anything happens").await;
    let history = workload.stop().await;
    let foreign = cluster.start_foreign().await;
    cluster.kill_all();
    // The addresses of a lost site don't refuse connections: they stay silent.
    let mut old_addresses = Vec::new();
    for id in cluster.ids() {
        old_addresses.push(std::net::TcpListener::bind(&cluster.node(id).addresses.peer).unwrap());
        cluster.node_mut(id).change_addresses(Sizes::Small);
    }
    cluster.start_all();
    let peers: Vec<String> = cluster.ids().into_iter().map(|id| cluster.node(id).addresses.peer.clone()).collect();
    for id in cluster.ids() {
        until("it answers at its new address", async || cluster.client(id).status().await.ok()).await;
    }

    let [first, second, third] = &peers[..] else { panic!("three nodes") };
    let refused = |named: [&str; 2], why: &str| {
        let output = exits(CONFLICT, &cluster, &[&["member", "update"][..], &named].concat());
        let complained = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(complained.contains(named[1]) && complained.contains(why), "{complained}");
    };
    refused([first, first], "is specified twice");
    refused([first, &foreign.node(1).addresses.peer], "is in another cluster");

    exits(SUCCESS, &cluster, &["member", "update", first, second, third, "--timeout", "60s"]);
    cluster.until_serving().await;
    let listed = exits(SUCCESS, &cluster, &["member", "list"]);
    let listed = String::from_utf8_lossy(&listed.stdout);
    assert!(peers.iter().all(|peer| listed.contains(peer)), "{listed}");
    // The addresses are in the log: a restart needs no command.
    cluster.kill_all();
    cluster.start_all();
    cluster.until_serving().await;
    check_history(&mut cluster, &history).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn json_output_is_machine_readable() {
    let cluster = Cluster::start().await;
    for question in [&["cluster", "status"][..], &["cluster", "health"], &["member", "list"], &["verify"]] {
        json_output(&cluster, question);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn arguments_that_would_reach_more_than_they_name_are_refused_or_warned_of() {
    let start = || Cluster::start_with(Settings { nodes_count: 1, tls: false, ..Settings::default() });
    let one = start().await;
    let other = start().await;
    let both = [&one, &other].map(|cluster| cluster.node(1).addresses.client.clone()).join(",");
    for command in [&["verify"][..], &["member", "remove", "9"], &["token", "revoke", "shop"]] {
        assert!(
            exits_standalone(CONFLICT, &[command, &["--endpoints", &both]].concat()).1.contains("different clusters")
        );
    }
    assert!(exits_standalone(USAGE, &["verify", "--endpoints", ""]).1.contains("is empty"));
    exits(USAGE, &one, &["account", "list", "--until", "1970-01-01T00:00:00Z"]);
    let drain = exits(SUCCESS, &one, &["node", "drain", "1", "--dry-run"]);
    assert!(String::from_utf8_lossy(&drain.stderr).contains("no other node is ready"), "{drain:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn another_cluster_at_the_address_of_the_last_leader_is_not_changed() {
    let settings = |nodes_count| Settings { nodes_count, tls: false, ..Settings::default() };
    let mut cluster = Cluster::start_with(settings(3)).await;
    let mut other = Cluster::not_started(settings(1));
    let leader = cluster.leader().await;
    let survivor = cluster.other_than(&[leader]);
    for id in [cluster.other_than(&[leader, survivor]), leader] {
        cluster.node_mut(id).kill();
    }
    let foreign = other.node_mut(1);
    foreign.addresses.client = cluster.node(leader).addresses.client.clone();
    foreign.client = cluster.client_at(&foreign.addresses.client);
    foreign.configure(Sizes::Small);
    foreign.start();
    other.initialize().await;
    other.until_serving().await;

    exits_standalone(UNAVAILABLE, &["member", "remove", "9", "--endpoints", &cluster.node(survivor).addresses.client]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fresh_node_does_not_stand_in_for_a_member() {
    let settings = |nodes_count| Settings { nodes_count, tls: false, ..Settings::default() };
    let mut cluster = Cluster::start_with(settings(3)).await;
    let mut fresh = Cluster::not_started(settings(1));
    fresh.start_all();
    until("the fresh node answers", async || fresh.client(1).status().await.ok()).await;
    // With the leading zero its address sorts first, whatever its port.
    let first = fresh.node(1).addresses.client.replace(':', ":0");
    let both = format!("{first},{}", cluster.node(1).addresses.client);

    exits_standalone(SUCCESS, &["node", "drain", "1", "--endpoints", &both]);
    assert!(cluster.status(1).await.draining);

    cluster.node_mut(2).kill();
    cluster.node_mut(3).kill();
    let (listed, _) = exits_standalone(SUCCESS, &["member", "list", "--endpoints", &both]);
    assert!(listed.contains(&cluster.node(2).addresses.peer), "{listed}");

    cluster.node_mut(1).kill();
    cluster.node_mut(2).start();
    until("a member answers", async || cluster.client(2).status().await.ok()).await;
    let both = format!("{first},{}", cluster.node(2).addresses.client);
    for command in ["undrain", "drain"] {
        exits_standalone(UNAVAILABLE, &["node", command, "1", "--endpoints", &both]);
    }
    assert!(!fresh.status(1).await.draining);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_empty_state_of_a_fresh_node_is_neither_listed_nor_verified() {
    let mut fresh = Cluster::not_started(Settings { nodes_count: 1, tls: false, ..Settings::default() });
    fresh.start_all();
    until("the fresh node answers", async || fresh.client(1).status().await.ok()).await;
    let lists = ["member", "token", "audit"].map(|noun| (UNAVAILABLE, noun, "list"));
    for (expected, noun, verb) in
        lists.into_iter().chain([(UNAVAILABLE, "quota", "show"), (UNHEALTHY, "audit", "verify")])
    {
        let (_, error) = exits_standalone(expected, &[noun, verb, "--endpoints", &fresh.node(1).addresses.client]);
        assert!(error.contains("is not in a cluster"), "{noun} {verb}: {error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transfer_of_leadership_to_a_dead_voter_fails() {
    let mut cluster = Cluster::start_with(Settings { tls: false, ..Settings::default() }).await;
    let leader = cluster.leader().await;
    let dead = cluster.other_than(&[leader]);
    let is_replicated = async || {
        let members = cluster.status(leader).await.members;
        members.into_iter().find(|member| member.node.as_ref().is_some_and(|node| node.node_id == dead))?.lag_entries
    };
    until("the voter has answered the leader", is_replicated).await;
    cluster.node_mut(dead).kill();
    exits_standalone(
        CONFLICT,
        &["leader", "move", &dead.to_string(), "--endpoints", &cluster.node(leader).addresses.client],
    );
}

#[tokio::test]
async fn a_misspelt_setting_is_refused_by_name_before_a_node_starts() {
    let cluster = Cluster::not_started(Settings::default());
    let check = |setting: &str| {
        let config = cluster.node(1).config.display().to_string();
        Command::new(jangbud()).args(["--config", &config, "--check", "--set", setting]).output().expect("it starts")
    };
    assert_eq!(check("limits.reads_max=7").status.code(), Some(SUCCESS));
    let refused = check("limits.reads_maximum=7");
    assert_eq!(refused.status.code(), Some(USAGE));
    assert!(String::from_utf8_lossy(&refused.stderr).contains("reads_maximum"), "{refused:?}");
    assert!(!cluster.node(1).data.exists(), "checking makes nothing");
}

#[tokio::test]
async fn an_error_in_the_settings_names_the_variables_and_flags_that_override_the_file() {
    let cluster = Cluster::not_started(Settings::default());
    let mut check = Command::new(jangbud());
    check.arg("--config").arg(&cluster.node(1).config);
    check.args(["--check", "--set", "network=metro"]);
    check.env("JANGBU__LIMITS__READS_MAX", "0");
    let refused = check.output().expect("it starts");
    assert_eq!(refused.status.code(), Some(USAGE));
    let error = String::from_utf8_lossy(&refused.stderr);
    assert!(error.contains("JANGBU__LIMITS__READS_MAX"), "{error}");
    assert!(error.contains("--set network"), "{error}");
}

#[tokio::test]
async fn a_variable_that_is_not_utf_8_is_refused_only_if_it_is_a_setting() {
    let cluster = Cluster::not_started(Settings::default());
    for (name, expected) in [("OTHER", SUCCESS), ("JANGBU__DATA_CENTER", USAGE)] {
        let mut check = Command::new(jangbud());
        check.arg("--config").arg(&cluster.node(1).config).arg("--check").env(name, OsStr::from_bytes(b"\xff"));
        assert_eq!(check.output().expect("it starts").status.code(), Some(expected), "{name}");
    }
}

#[tokio::test]
async fn checking_a_configuration_reads_its_certificates() {
    let cluster = Cluster::not_started(Settings { nodes_count: 1, tls: true, ..Settings::default() });
    let mut check = Command::new(jangbud());
    check.arg("--config").arg(&cluster.node(1).config).arg("--check");
    assert_eq!(check.output().expect("it starts").status.code(), Some(SUCCESS));
    cluster.certs.as_ref().expect("it is secured").expiring_node(1, Duration::ZERO);
    let warned = check.output().expect("it starts");
    assert_eq!(warned.status.code(), Some(SUCCESS), "the node can start with it");
    assert!(String::from_utf8_lossy(&warned.stderr).contains("peer.crt: the certificate has expired"), "{warned:?}");
    let refused = check.args(["--set", "tls.peer.certificate=mistyped.crt"]).output().expect("it starts");
    assert_eq!(refused.status.code(), Some(USAGE));
    assert!(String::from_utf8_lossy(&refused.stderr).contains("mistyped.crt"), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_low_file_descriptor_limit_is_reported_at_startup() {
    let cluster = Cluster::not_started(Settings { nodes_count: 1, ..Settings::default() });
    let config = &cluster.node(1).config;
    // Sets the hard limit, too: the node raises the soft one by itself.
    let command = format!("ulimit -n 600; exec '{}' --config '{}'", jangbud().display(), config.display());
    let node = Process::start(Path::new("/bin/sh"), &["-c", &command], &config.with_extension("log"));
    until("it warns", async || node.output().contains("the open file limit is too low").then_some(())).await;
    node.kill();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_is_set_by_command_refuses_an_account_and_is_in_the_audit_trail() {
    let cluster = Cluster::start_with(Settings { nodes_count: 1, ..Settings::default() }).await;
    let printed = |arguments: &[&str]| String::from_utf8(exits(SUCCESS, &cluster, arguments).stdout).unwrap();
    let create = ["account", "create", "--ledger", "77", "--code", "1"];
    printed(&["quota", "set", "accounts", "1", "--ledger", "77"]);
    printed(&create);
    let refused = String::from_utf8(exits(CONFLICT, &cluster, &create).stderr).unwrap();
    assert!(refused.contains("ledger 77 has reached its quota of accounts"), "{refused}");
    let rows: serde_json::Value = serde_json::from_str(&printed(&["quota", "show", "-o", "json"])).unwrap();
    let full = serde_json::json!({"resource": "accounts", "ledger": "77", "used": 1, "max": 1, "is_default": false});
    assert!(rows.as_array().unwrap().contains(&full), "{rows}");
    printed(&["quota", "set", "accounts", "default", "--ledger", "77"]);
    printed(&create);
    assert!(printed(&["audit", "list"]).contains("quota set"));
}
