//! Commands that are interrupted while a change to the cluster is in progress: they report what was done, what may have
//! been done, and what to type next.
//!
//! ```text
//!     jangbu ──► three fake nodes that report a healthy cluster
//!                  └─ the change is requested: the call is recorded, and never answered ──► SIGINT, SIGTERM
//! ```
//!
//! Not here: what real nodes make of such a change (`interrupted_commands.rs`).

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use jangbu_proto::cluster::v1::{DrainReply, MemberStatus, NodeInfo, StatusReply};
use jangbu_tests::{DEADLINE, Process, Signal, jangbu};
use tempfile::TempDir;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::mpsc,
    time::timeout,
};
use tonic::codegen::http::{HeaderMap, HeaderValue, Response};

use crate::hostile_clients::framed;
use crate::interrupted_commands::{INTERRUPTED, TERMINATED, interrupted};

/// The command line, the call that is not answered, and what the command reports about it.
const CHANGES: &[(&str, &str, &str)] = &[
    ("cluster init 127.0.0.1:1", "Initialize", "may have completed: the creation of the cluster"),
    ("token create shop --role reader --ledgers all", "CreateToken", "may have completed: token shop"),
    ("token revoke shop", "RevokeToken", "may have completed: the revocation of token shop"),
    ("member add 127.0.0.1:9", "AddMember", "may have completed: the addition of 127.0.0.1:9"),
    ("member update 127.0.0.1:9", "UpdateMember", "may have completed: the address change to 127.0.0.1:9"),
    ("member promote 2", "PromoteMember", "may have completed: the promotion of node 2"),
    ("member remove 2", "RemoveMember", "may have completed: the removal of node 2"),
    ("node drain 2", "Drain", "may have completed: the drain"),
    ("node undrain 2", "Drain", "may have completed: the cancellation of the drain"),
    (
        "node decommission 2 --force",
        "RemoveMember",
        "done: the drain; outcome unknown, may have completed: the removal of node 2",
    ),
    ("node replace 2 127.0.0.1:9", "AddMember", "may have completed: the addition of 127.0.0.1:9"),
    ("leader move 2", "MoveLeader", "may have completed: the transfer of leadership to node 2"),
    ("upgrade finalize", "FinalizeUpgrade", "may have completed: the cluster version upgrade"),
];

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_change_reports_an_unknown_outcome() {
    for (signal, code) in [(Signal::Interrupt, INTERRUPTED), (Signal::Terminate, TERMINATED)] {
        join_all(CHANGES.iter().map(|(line, call, told)| is_cut_off(line, call, told, signal, code))).await;
    }
}

async fn is_cut_off(line: &str, call: &str, told: &str, signal: Signal, code: i32) {
    let (asked, mut calls) = mpsc::unbounded_channel();
    let endpoints = fake_nodes(call, asked).await;
    let directory = TempDir::new().expect("a temporary directory");
    let arguments: Vec<&str> = line.split(' ').chain(["--timeout", "60s"]).collect();
    let environment = [("JANGBU_GRPC_ENDPOINTS", endpoints)];
    let running = Process::start_in(&environment, None, &jangbu(), &arguments, &directory.path().join("log"));
    let heard = timeout(DEADLINE, calls.recv()).await;
    assert_eq!(heard.ok().flatten().as_deref(), Some(call), "jangbu {line}: {}", running.output());
    let ended = interrupted(running, signal).await;
    assert_eq!(ended.status.code(), Some(code), "jangbu {line}: {}", ended.output);
    assert!(ended.output.contains(told), "jangbu {line} never says `{told}`: {}", ended.output);
    assert!(ended.output.contains("\n  -> "), "jangbu {line} doesn't say what to do next: {}", ended.output);
}

/// Starts three fake nodes of one cluster, the first of which leads; reports the call that isn't answered by its name.
async fn fake_nodes(silent_at: &str, asked: mpsc::UnboundedSender<String>) -> String {
    let bind = async |_| TcpListener::bind("127.0.0.1:0").await.expect("there are ports");
    let listeners = join_all((1..=3).map(bind)).await;
    let addresses: Vec<String> =
        listeners.iter().map(|node| node.local_addr().expect("it is bound").to_string()).collect();
    for (listener, id) in listeners.into_iter().zip(1..) {
        let node =
            Arc::new(FakeNode { status: status(id, &addresses), silent_at: silent_at.into(), asked: asked.clone() });
        tokio::spawn(async move {
            while let Ok((connection, _)) = listener.accept().await {
                tokio::spawn(node.clone().serve(connection));
            }
        });
    }
    addresses.join(",")
}

/// Returns the status that node `id` would report in a healthy cluster at these addresses, which node 1 leads.
pub(crate) fn status(id: u64, addresses: &[String]) -> StatusReply {
    let node = |(address, node_id): (&String, u64)| NodeInfo {
        node_id,
        client_address: address.clone(),
        peer_address: address.clone(),
        data_center: format!("dc-{node_id}"),
        ..NodeInfo::default()
    };
    let nodes: Vec<NodeInfo> = addresses.iter().zip(1..).map(node).collect();
    let member = |node: &NodeInfo| MemberStatus {
        node: Some(node.clone()),
        voter: true,
        lag_entries: Some(0),
        ..MemberStatus::default()
    };
    StatusReply {
        node: nodes.iter().find(|node| node.node_id == id).cloned(),
        cluster_id: Bytes::from_static(&[7; 16]),
        role: if id == 1 { "Leader" } else { "Follower" }.into(),
        term: 1,
        leader_id: 1,
        members: nodes.iter().map(member).collect(),
        ready: true,
        cluster_version: 1,
        cluster_version_max: 2,
        ..StatusReply::default()
    }
}

struct FakeNode {
    status: StatusReply,
    silent_at: String,
    asked: mpsc::UnboundedSender<String>,
}

impl FakeNode {
    async fn serve(self: Arc<Self>, connection: TcpStream) {
        let Ok(mut calls) = h2::server::handshake(connection).await else { return };
        // What is dropped is reset.
        let mut held = Vec::new();
        while let Some(Ok((request, mut respond))) = calls.accept().await {
            let call = request.uri().path().rsplit('/').next().unwrap_or_default().to_owned();
            match self.answer(&call) {
                Some(answer) => answered(&mut respond, answer).expect("the caller waits for it"),
                None => drop(self.asked.send(call)), // the test may have ended
            }
            held.push((request, respond));
        }
    }

    fn answer(&self, call: &str) -> Option<Bytes> {
        match call {
            _ if call == self.silent_at => None,
            "Status" => Some(framed(&self.status)),
            "Drain" => Some(framed(&DrainReply::default())),
            _ => None,
        }
    }
}

/// Sends a successful gRPC response with this framed message.
pub(crate) fn answered(respond: &mut h2::server::SendResponse<Bytes>, answer: Bytes) -> Result<(), h2::Error> {
    let head = Response::builder().header("content-type", "application/grpc").body(()).expect("a head");
    let mut body = respond.send_response(head, false)?;
    body.send_data(answer, false)?;
    body.send_trailers(HeaderMap::from_iter([("grpc-status".parse().expect("a name"), HeaderValue::from_static("0"))]))
}
