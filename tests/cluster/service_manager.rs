//! Readiness, liveness and logs, as a service manager sees them.

use std::{
    fs,
    net::TcpStream,
    os::unix::net::UnixDatagram,
    process::{Command, Stdio},
};

use jangbu_tests::{Cluster, Settings, Signal, Workload, check_history, until};

use crate::access_control::{http_get, metrics};

#[tokio::test(flavor = "multi_thread")]
async fn the_service_manager_gets_ready_watchdog_and_stopping_notifications() {
    let mut cluster = Cluster::not_started(Settings { nodes_count: 1, ..Settings::default() });
    let path = cluster.node(1).config.with_extension("notify");
    let manager = UnixDatagram::bind(&path).expect("a socket");
    manager.set_nonblocking(true).expect("a socket");
    let environment = [("NOTIFY_SOCKET", path.display().to_string()), ("WATCHDOG_USEC", "200000".into())];
    cluster.node_mut(1).start_in(&environment, None);

    // A node in no cluster yet is ready and alive: it waits to be added.
    assert_eq!(next_words(&manager).await, "READY=1");
    assert_eq!(cluster.client(1).status().await.expect("ready means that its ports are open").role, "Uninitialized");
    for _ in 0..3 {
        assert_eq!(next_words(&manager).await, "WATCHDOG=1");
    }
    cluster.node(1).signal(Signal::Terminate);
    until("it says that it stops", async || (manager_hears(&manager)? == "STOPPING=1").then_some(())).await;
    cluster.node_ended(1, "it was told to").await.assert_clean();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_load_hangs_is_alive_but_not_ready_and_ends_on_sigterm() {
    let mut cluster = Cluster::not_started(Settings { nodes_count: 1, ..Settings::default() });
    cluster.node_mut(1).start();
    cluster.initialize().await;
    cluster.until_serving().await;
    cluster.node_mut(1).kill();

    // Opening a named pipe that has no writer blocks, as a disk that hangs does.
    let state_pointer = cluster.node(1).data.join("group-0/CURRENT");
    let saved_pointer = cluster.node(1).config.with_extension("pointer");
    fs::rename(&state_pointer, &saved_pointer).expect("the node has a state");
    assert!(Command::new("mkfifo").arg(&state_pointer).status().expect("mkfifo is there").success());
    cluster.node_mut(1).start();

    let addresses = &cluster.node(1).addresses;
    until("its peer port shows that it runs", async || TcpStream::connect(&addresses.peer).ok()).await;
    assert!(http_get(&addresses.metrics, "/livez").starts_with("HTTP/1.1 200"));
    for path in ["/readyz", "/readyz/payments", "/readyz/stale", "/metrics"] {
        let response = http_get(&addresses.metrics, path);
        assert!(response.starts_with("HTTP/1.1 503") && response.contains("loading"), "{path}: {response}");
    }
    TcpStream::connect(&addresses.client).expect_err("clients are refused, not kept waiting");

    cluster.node(1).signal(Signal::Terminate);
    let ended = cluster.node_ended(1, "it was told to").await;
    ended.assert_clean();
    assert!(ended.output.contains("stopped while loading the state"), "{}", ended.output);

    fs::rename(&saved_pointer, &state_pointer).expect("the pipe can be replaced");
    cluster.node_mut(1).start();
    cluster.until_serving().await;
    cluster.kill_all();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocked_log_reader_delays_no_payment_and_dropped_lines_are_counted() {
    let mut cluster = Cluster::not_started(Settings::default());
    // Pipes hold 64 KiB; no process ever reads these.
    let mut unread = Vec::new();
    let talkative = [("JANGBU__LOGGING__FILTER", "trace".to_owned()), ("JANGBU__LOGGING__FORMAT", "json".to_owned())];
    for id in cluster.ids() {
        let (reader, writer) = std::io::pipe().expect("a pipe");
        cluster.node_mut(id).start_in(&talkative, Some(Stdio::from(writer)));
        unread.push(reader);
    }
    cluster.initialize().await;
    cluster.until_serving().await;
    let workload = Workload::start(&cluster).await;
    for id in cluster.ids() {
        let address = cluster.node(id).addresses.metrics.clone();
        until(format!("node {id} has lost lines"), async || (lines_lost(&address) > 0).then_some(())).await;
    }
    workload.until_progress(100, "while the logs of all nodes are stuck").await;
    // A node that was told to stop ends, whether or not its last messages are read.
    let leader = cluster.leader().await;
    cluster.node(leader).signal(Signal::Terminate);
    cluster.node_ended(leader, "it was told to").await.assert_clean();
    workload.until_progress(100, "without the node that went").await;

    // Its log goes to its file again.
    cluster.node_mut(leader).start();
    cluster.until_serving().await;
    check_history(&mut cluster, &workload.stop().await).await;
    drop(unread);
}

#[tokio::test(flavor = "multi_thread")]
async fn json_log_lines_name_their_node_and_term() {
    let mut cluster = Cluster::not_started(Settings { nodes_count: 1, ..Settings::default() });
    cluster.node_mut(1).start_in(&[("JANGBU__LOGGING__FORMAT", "json".to_owned())], None);
    cluster.initialize().await;
    cluster.until_serving().await;
    let leading = async || cluster.node(1).output().contains("\"leader\":1").then(|| cluster.node(1).output());
    let words = until("it says that it leads", leading).await;
    // The harness has written the first line; the last may be on its way.
    let whole = words.split_inclusive('\n').filter(|line| line.ends_with('\n') && !line.starts_with("---"));
    let mut terms = Vec::new();
    for line in whole {
        let line: serde_json::Value = serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"));
        assert_eq!(line["node_id"], 1, "{line}");
        assert!(line["level"].is_string() && line["fields"]["message"].is_string(), "{line}");
        terms.push(line["term"].as_u64().expect("each line has a term"));
    }
    assert_eq!(terms.first(), Some(&0), "before there was a cluster");
    assert_eq!(terms.last(), Some(&cluster.status(1).await.term), "{terms:?}");
    cluster.kill_all();
}

async fn next_words(manager: &UnixDatagram) -> String {
    until("the node says something to its service manager", async || manager_hears(manager)).await
}

fn manager_hears(manager: &UnixDatagram) -> Option<String> {
    let mut bytes = [0; 64];
    let count = manager.recv(&mut bytes).ok()?;
    Some(String::from_utf8_lossy(&bytes[..count]).into_owned())
}

fn lines_lost(metrics_address: &str) -> u64 {
    let metrics = metrics(metrics_address);
    let line = metrics.lines().find(|line| line.starts_with("jangbu_log_lines_lost_total{")).expect("it is told");
    line.rsplit(' ').next().and_then(|count| count.parse().ok()).expect("a number")
}
