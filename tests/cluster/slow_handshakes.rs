//! Operator commands through a relay that delays each TLS handshake.

use std::{process::Command, thread, time::Duration};

use jangbu_tests::{Cluster, Settings, jangbu};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    time::sleep,
};

use crate::command::{SUCCESS, assert_exit_code, output_of};

const TIMEOUT: &str = "8s";

/// The delay of each handshake. It exceeds a quarter of [`TIMEOUT`].
const DELAY: Duration = Duration::from_millis(2_200);

#[tokio::test(flavor = "multi_thread")]
async fn a_handshake_that_fits_into_the_timeout_succeeds() {
    let cluster = Cluster::start_with(Settings { nodes_count: 1, ..Settings::default() }).await;
    let relay = slow_relay(cluster.node(1).addresses.client.clone()).await;

    // The first command chooses one node, and the second command asks all nodes.
    thread::scope(|threads| {
        for [noun, verb] in [["token", "list"], ["cluster", "status"]] {
            let arguments = [noun, verb, "--endpoints", &relay, "--timeout", TIMEOUT];
            let environment = cluster.environment(&[1], &arguments);
            threads.spawn(move || {
                let output = output_of(Command::new(jangbu()).args(arguments).envs(environment));
                assert_exit_code(SUCCESS, &output, &arguments);
            });
        }
    });
}

/// Starts a relay that forwards each connection to `target` after [`DELAY`], and returns the relay's address.
async fn slow_relay(target: String) -> String {
    // The node's certificate is valid for its own host.
    let (host, _port) = target.rsplit_once(':').expect("the address has a port");
    let listener = TcpListener::bind(format!("{host}:0")).await.expect("there is a free port");
    let address = listener.local_addr().expect("the listener is bound").to_string();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let target = target.clone();
            tokio::spawn(async move {
                sleep(DELAY).await;
                let mut node = TcpStream::connect(target).await?;
                copy_bidirectional(&mut client, &mut node).await
            });
        }
    });
    address
}
