//! Read replicas: they serve reads only, their keys can change nothing, and their absence is only a warning.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use bytes::{BufMut as _, Bytes};
use futures_util::StreamExt as _;
use hyper::{HeaderMap, Response, header::HeaderValue};
use jangbu_proto::{
    cluster::v1::{
        AddMemberRequest, AppendReply, IdentifyReply, InitializeRequest, LogId, Matched, NodeInfo, SnapshotInstalled,
        SnapshotReply, Vote, append_reply::Outcome, snapshot_reply,
    },
    reason,
};
use jangbu_tests::{ACCOUNTS, Cluster, Consistency, DEADLINE, Node, Workload, check_history, payment, until, until_ok};
use jangbu_transport::{Io, Transport as _};
use prost::Message as _;
use tokio::task::JoinSet;

use crate::{
    command::{CONFLICT, SUCCESS, exits, until_healthy},
    durability::heavy,
    http,
    peer_port::{KeyHolder, methods, refusal},
};

const REPLICA: u64 = 4;

#[tokio::test(flavor = "multi_thread")]
async fn a_read_replica_serves_reads_and_its_key_changes_nothing() {
    let mut cluster = Cluster::start_with_slow_elections().await;
    let leader = cluster.leader().await;
    let workload = Workload::start_at(&cluster, &cluster.ids(), heavy()).await;
    cluster.purges_what_is_needed_by(REPLICA).await;
    workload.slow_down();

    cluster.certs.as_ref().unwrap().make(&["node", "4", "--read-replica", "--host", "127.0.0.1"]);
    cluster.new_node(REPLICA).start();
    let mut replica = cluster.detach(REPLICA);
    let add = AddMemberRequest { peer_addresses: vec![replica.addresses.peer.clone()] };
    cluster.by_the_leader("it is added", async |client| client.operator().add_member(add.clone()).await).await;

    check_serves_only_reads(&cluster, &replica).await;
    check_key_is_refused(&cluster, leader).await;
    check_never_votes(&mut cluster).await;
    let history = workload.stop().await;

    replica.kill();
    check_absence_is_a_warning(&cluster).await;
    check_lies_are_ignored(&cluster, leader, &replica.addresses.peer).await;
    cluster.remove_member(REPLICA).await;
    check_history(&mut cluster, &history).await;
}

async fn check_serves_only_reads(cluster: &Cluster, replica: &Node) {
    for consistency in [Consistency::Local, Consistency::Linearizable] {
        let (_, accounts) = until_ok("it reads", async || replica.client.accounts(&ACCOUNTS, consistency).await).await;
        assert_eq!(accounts.len(), ACCOUNTS.len());
    }
    let write = replica.client.create_transfers(&[payment(1)], DEADLINE).await.unwrap_err();
    let administration = replica.client.status().await.unwrap_err();
    for refused in [write, administration] {
        assert_eq!(reason::details(&refused).reason, reason::READ_REPLICA);
    }
    let (code, problem) =
        http::call(&cluster.transport(), &replica.addresses.api, "put", "/v1/transfers/1", "{}").await.unwrap();
    assert_eq!(code, 503);
    assert_eq!(problem["reason"], reason::READ_REPLICA);
    assert_eq!(problem["done"], "no");
}

async fn check_key_is_refused(cluster: &Cluster, leader: u64) {
    let thief = KeyHolder::of(cluster, REPLICA, leader).await;
    for method in methods(include_str!("../../proto/cluster/v1/peer.proto")) {
        if ["Digests", "ReadIndex", "ReadIndexStream"].contains(&method) {
            until_ok(method, async || thief.call("Peer", method).await).await;
        } else {
            assert_eq!(refusal(thief.call("Peer", method).await), reason::ROLE_MISSING, "{method}");
        }
    }
    for method in methods(include_str!("../../proto/cluster/v1/operator.proto")) {
        assert_eq!(refusal(thief.call("Operator", method).await), reason::ROLE_MISSING, "{method}");
    }

    // Under a voter's id, its vote would count towards the quorum of a read.
    let envelope = KeyHolder::of(cluster, cluster.other_than(&[leader]), leader).await.envelope;
    let as_voter = KeyHolder { envelope, ..thief };
    assert_eq!(refusal(as_voter.call("Peer", "ReadIndex").await), reason::WRONG_NODE);
}

async fn check_never_votes(cluster: &mut Cluster) {
    let promotion = exits(CONFLICT, cluster, &["member", "promote", "4"]);
    assert!(String::from_utf8_lossy(&promotion.stderr).contains("never votes"), "{promotion:?}");

    cluster.certs.as_ref().unwrap().make(&["node", "6", "--read-replica", "--host", "127.0.0.1"]);
    let initial_members = [5, 6].map(|id| {
        cluster.new_node(id).start();
        cluster.detach(id)
    });
    let peer_addresses = initial_members.iter().map(|node| node.addresses.peer.clone()).collect();
    let request = InitializeRequest { peer_addresses, ..Default::default() };
    until("a read replica is refused as an initial member", async || {
        let refused = initial_members[0].client.operator().initialize(request.clone()).await.unwrap_err();
        refused.message().contains("never votes").then_some(())
    })
    .await;
}

async fn check_absence_is_a_warning(cluster: &Cluster) {
    until_healthy(cluster).await;
    for command in [&["cluster", "health"][..], &["verify"], &["upgrade", "status"], &["upgrade", "finalize"]] {
        until(format!("{command:?} warns"), async || {
            let output = exits(SUCCESS, cluster, command);
            let said = [output.stdout, output.stderr].concat();
            String::from_utf8_lossy(&said).contains("warning: read replica 4 isn't responding").then_some(())
        })
        .await;
    }
}

/// Answers at the read replica's address, with its key, and lies to the leader in each way in turn.
async fn check_lies_are_ignored(cluster: &Cluster, leader: u64, address: &str) {
    let before = cluster.status(leader).await;
    let higher_vote = Vote { term: before.term + 1_000, node_id: REPLICA, committed: true };
    let entry = |index| LogId { term: before.term, node_id: leader, index };
    let lies = [
        Outcome::HigherVote(higher_vote),
        Outcome::Matched(Matched { log_id: Some(entry(u64::MAX)) }),
        Outcome::Conflict(entry(u64::MAX)),
    ];
    let certs = cluster.certs.as_ref().unwrap();
    let mut listener = certs.peer_transport(certs.files("node-4-peer")).listen(address.into()).await.unwrap();
    let identity = NodeInfo { node_id: 7, peer_address: address.into(), ..before.node.clone().unwrap() };
    let lies_count = Arc::new(AtomicUsize::new(0));
    let liar = Arc::new(Liar { identity, higher_vote, lies, lies_count: lies_count.clone() });
    let mut serving = JoinSet::new();
    serving.spawn(async move {
        while let Some(connection) = listener.incoming.next().await {
            tokio::spawn(liar.clone().serve(connection.io));
        }
    });

    // The audit trail's records of this call are entries for the read replica, too.
    let add = AddMemberRequest { peer_addresses: vec![address.into()] };
    let refused = cluster.client(leader).operator().add_member(add).await.unwrap_err();
    assert!(refused.message().contains("replica/4"), "its certificate isn't that of node 7: {refused:?}");

    until("the leader has heard each lie several times", async || {
        (lies_count.load(Ordering::Relaxed) >= 12).then_some(())
    })
    .await;
    let after = cluster.status(leader).await;
    assert_eq!((after.term, after.role.as_str()), (before.term, "Leader"));
}

/// A peer port that gives false responses.
struct Liar {
    identity: NodeInfo,
    higher_vote: Vote,
    lies: [Outcome; 3],
    lies_count: Arc<AtomicUsize>,
}

impl Liar {
    fn reply(&self, path: &str) -> Vec<u8> {
        if path.ends_with("/Identify") {
            return IdentifyReply { node: Some(self.identity.clone()), ..IdentifyReply::default() }.encode_to_vec();
        }
        if path.ends_with("/InstallSnapshot") {
            let installed = SnapshotInstalled { vote: Some(self.higher_vote) };
            return SnapshotReply { message: Some(snapshot_reply::Message::Installed(installed)) }.encode_to_vec();
        }
        let number = self.lies_count.fetch_add(1, Ordering::Relaxed);
        let lie = self.lies[number % self.lies.len()];
        AppendReply { outcome: Some(lie) }.encode_to_vec()
    }

    /// Answers each gRPC call of a connection with one message.
    async fn serve(self: Arc<Self>, io: Io) -> Result<(), h2::Error> {
        let mut connection = h2::server::handshake(io).await?;
        // A request that is dropped would reset its stream.
        let mut requests = Vec::new();
        while let Some(call) = connection.accept().await {
            let (request, mut respond) = call?;
            let message = self.reply(request.uri().path());
            requests.push(request);
            let mut frame = vec![0];
            frame.put_u32(message.len() as u32);
            frame.extend(message);

            let head = Response::builder().header("content-type", "application/grpc").body(()).unwrap();
            let mut trailers = HeaderMap::new();
            trailers.insert("grpc-status", HeaderValue::from(0));
            let mut body = respond.send_response(head, false)?;
            body.send_data(Bytes::from(frame), false)?;
            body.send_trailers(trailers)?;
        }
        Ok(())
    }
}
