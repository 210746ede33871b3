//! The peer port: a certificate alone opens nothing, and a node that was away catches up from a leader that it doesn't
//! know.

use std::{collections::VecDeque, net::SocketAddr, sync::Arc, time::Duration};

use futures_util::{Stream, stream};
use jangbu_proto::{
    cluster::v1::{
        AppendRequest, CreateTokenRequest, Envelope, ForwardRequest, ReadIndexRequest, RevokeTokenRequest, Role, Token,
        UpdateMemberRequest, Vote, operator_client::OperatorClient, peer_client::PeerClient,
    },
    reason,
};
use jangbu_tests::{Cluster, Payments, Sizes, Workload, check_history, until, until_ok};
use jangbu_transport::{Channel, Http2Settings, channel};
use prost::Message as _;
use tokio::{net::TcpSocket, sync::mpsc, task::JoinSet, time::sleep};
use tonic::{Code, Request, Status, metadata::MetadataValue};
use tonic_prost::ProstCodec;

use crate::command::{SUCCESS, exits, exits_at};

/// The calls of `cluster.v1.Operator` that the peer port serves, written down independently of the node's list.
const SERVED: [&str; 12] = [
    "AddMember",
    "ChangeSuspension",
    "CreateToken",
    "DeclareLedger",
    "FinalizeUpgrade",
    "Identify",
    "MoveLeader",
    "PromoteMember",
    "RemoveMember",
    "RevokeToken",
    "SetQuota",
    "UpdateMember",
];

/// Keeps silent connections open to `address`, from 1,000 loopback addresses in turn, until it is dropped.
async fn connect_silently(address: SocketAddr) {
    // More than the port keeps, so that each new connection makes it close one.
    const OPEN_MAX: usize = 200;
    let mut open = VecDeque::new();
    for number in (0..1_000_u16).cycle().take(100_000) {
        let [high, low] = number.to_be_bytes();
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(SocketAddr::from(([127, 1, high, low], 0))).unwrap();
        open.extend(socket.connect(address).await.ok());
        if open.len() > OPEN_MAX {
            open.pop_front();
        }
        sleep(Duration::from_millis(1)).await;
    }
}

/// The nodes' connections all come from one address, so it is the one with the most anonymous connections whenever they
/// reconnect.
#[tokio::test(flavor = "multi_thread")]
async fn silent_connections_from_many_addresses_do_not_keep_the_nodes_apart() {
    let mut cluster = Cluster::start().await;
    let workload = Workload::start(&cluster).await;
    let mut strangers = JoinSet::new();
    for id in cluster.ids() {
        strangers.spawn(connect_silently(cluster.node(id).addresses.peer.parse().unwrap()));
    }
    workload.until_progress(100, "while the stranger fills the peer ports").await;
    for _ in 0..2 {
        let leader = cluster.leader().await;
        cluster.node_mut(leader).kill();
        workload.until_progress(100, "after the leader was killed").await;
        cluster.node_mut(leader).start();
        cluster.until_serving().await;
    }
    assert!(strangers.try_join_next().is_none(), "the stranger is still connecting");
    drop(strangers);
    check_history(&mut cluster, &workload.stop().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_node_is_refused_on_every_call_and_on_every_open_stream() {
    let mut cluster = Cluster::start_with_slow_elections().await;
    let leader = cluster.leader().await;
    let gone = cluster.other_than(&[leader]);
    let thief = KeyHolder::of(&cluster, gone, leader).await;
    cluster.node_mut(gone).kill();

    // While it is a member, it opens streams, and a call whose message it holds back.
    let mut peer = PeerClient::new(thief.channel.clone());
    let envelope = Some(thief.envelope.clone());
    let append = |term| AppendRequest {
        envelope: envelope.clone(),
        vote: Some(Vote { term, node_id: gone, committed: true }),
        ..AppendRequest::default()
    };
    let (creations, requests) = open::<CreateTokenRequest>();
    let mut grpc = tonic::client::Grpc::new(thief.channel.clone());
    let request = thief.request(requests);
    let creating = tokio::spawn(async move {
        grpc.ready().await.expect("the port is open");
        let path = "/cluster.v1.Operator/CreateToken".parse().expect("a path");
        grpc.client_streaming(request, path, ProstCodec::<CreateTokenRequest, ()>::default()).await
    });
    let (reads, requests) = open();
    let mut read_indexes = peer.read_index_stream(requests).await.expect("a member may").into_inner();
    let read = ReadIndexRequest { envelope: envelope.clone(), vote: None };
    reads.send(read.clone()).expect("it is open");
    read_indexes.message().await.expect("a member may");
    let (forwards, requests) = open();
    let mut forwarded = peer.forward_stream(requests).await.expect("a member may").into_inner();
    // Raft keeps an append stream open only for the present leader's vote: the other follower gets that.
    let follower = cluster.other_than(&[leader, gone]);
    let at_follower = KeyHolder::of(&cluster, gone, follower).await;
    let term = cluster.status(leader).await.term;
    let (appends, requests) = open();
    let vote = Some(Vote { term, node_id: leader, committed: true });
    appends.send(AppendRequest { envelope: Some(at_follower.envelope), vote, ..append(0) }).expect("it is open");
    let mut appended = PeerClient::new(at_follower.channel).append(requests).await.expect("a member may").into_inner();
    appended.message().await.expect("a member may");

    cluster.remove_member(gone).await;
    let removed_at = cluster.status(leader).await.applied_index;
    let has_applied = async || (cluster.status(follower).await.applied_index >= removed_at).then_some(());
    until("the follower knows that the removal is committed", has_applied).await;
    creations.send(token("late")).expect("it is open");
    drop(creations);
    reads.send(read).expect("it is open");
    forwards.send(ForwardRequest { envelope: envelope.clone(), ..ForwardRequest::default() }).expect("it is open");
    appends.send(append(term + 1_000)).expect("it is open");
    let answers = [
        creating.await.expect("no panic").map(drop),
        read_indexes.message().await.map(drop),
        forwarded.message().await.map(drop),
        appended.message().await.map(drop),
    ];
    for (stream, answer) in answers.into_iter().enumerate() {
        assert_eq!(refusal(answer), reason::NOT_A_MEMBER, "stream {stream}");
    }
    assert_eq!(cluster.status(follower).await.term, term);
    thief.is_refused_everything(reason::NOT_A_MEMBER).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_was_never_a_member_or_names_another_cluster_id_is_refused_on_every_call() {
    let mut cluster = Cluster::start_with_slow_elections().await;
    cluster.certs.as_ref().expect("it has TLS").node(9);
    for id in cluster.ids() {
        let stranger = KeyHolder::of(&cluster, 9, id).await;
        // Also after the node has asked the others about it.
        for _ in 0..3 {
            stranger.is_refused_everything(reason::NOT_A_MEMBER).await;
        }
    }
    let leader = cluster.leader().await;
    let mut namesake = KeyHolder::of(&cluster, cluster.other_than(&[leader]), leader).await;
    namesake.envelope.cluster_id = vec![9; 16].into();
    namesake.is_refused_everything(reason::WRONG_CLUSTER).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_gets_only_the_forwarded_calls_and_the_audit_trail_names_it() {
    let mut cluster = Cluster::start_with_slow_elections().await;
    let leader = cluster.leader().await;
    let follower = cluster.other_than(&[leader]);
    let member = KeyHolder::of(&cluster, follower, leader).await;
    for method in methods(include_str!("../../proto/cluster/v1/operator.proto")) {
        if !SERVED.contains(&method) {
            assert_eq!(refusal(member.call("Operator", method).await), reason::ROLE_MISSING, "{method}");
        }
    }

    // It may name any caller, but not another node.
    let mut operator = OperatorClient::new(member.channel.clone());
    operator.create_token(member.request(token("forged"))).await.expect("a member is believed");
    let envelope = Envelope { from_node: cluster.other_than(&[leader, follower]), ..member.envelope.clone() };
    let as_another = KeyHolder { envelope, ..member }.request(token("other"));
    assert_eq!(refusal(operator.create_token(as_another).await.map(drop)), reason::WRONG_NODE);
    let revoke = RevokeTokenRequest { token_id: "forged".into() };
    cluster.client(follower).admin().revoke_token(revoke).await.expect("the follower forwards it");
    cluster.client(leader).admin().create_token(token("direct")).await.expect("an admin may");

    let listed = exits_at(SUCCESS, &cluster, &[leader], &["audit", "list", "--last", "3", "-o", "json"]);
    let records: Vec<serde_json::Value> = serde_json::from_slice(&listed.stdout).expect("JSON was asked for");
    let callers: Vec<_> =
        records.iter().map(|record| (record["actor"].as_str(), record["forwarded_by"].as_u64())).collect();
    let admin = Some("test-admin");
    assert_eq!(callers, [(Some("anna"), Some(follower)), (admin, Some(follower)), (admin, None)]);
    let listed = exits(SUCCESS, &cluster, &["audit", "list"]);
    assert!(String::from_utf8_lossy(&listed.stdout).contains(&format!("{leader} via {follower}")), "{listed:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_was_away_catches_up_from_a_leader_that_it_does_not_know() {
    let mut cluster = Cluster::start().await;
    let workload = Workload::start_at(&cluster, &[1, 2], Payments::default()).await;
    cluster.node_mut(3).kill();
    cluster.new_node(4).start();
    cluster.add_member(4).await;
    workload.until_progress(100, "without node 3").await;
    let history = workload.stop().await;
    cluster.move_leader(4).await;

    // At a new address, so that the leader must first identify it.
    cluster.node_mut(3).change_addresses(Sizes::Small);
    cluster.node_mut(3).start();
    assert_eq!(cluster.status(3).await.members.len(), 3, "it doesn't know node 4");
    let moved = UpdateMemberRequest { peer_address: cluster.node(3).addresses.peer.clone() };
    until_ok("node 3 is found", async || cluster.client(4).operator().update_member(moved.clone()).await).await;
    cluster.until_serving().await;
    check_history(&mut cluster, &history).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_was_away_elects_a_candidate_that_it_does_not_know_when_all_it_knows_are_gone() {
    let mut cluster = Cluster::start().await;
    let workload = Workload::start_at(&cluster, &[1, 2], Payments::default()).await;
    cluster.node_mut(3).kill();
    workload.until_progress(100, "without node 3").await;
    let history = workload.stop().await;
    for id in [4, 5] {
        cluster.new_node(id).start();
        cluster.add_member(id).await;
    }
    cluster.move_leader(4).await;
    for id in [1, 2] {
        cluster.remove_member(id).await;
        drop(cluster.detach(id));
    }

    // Of the voters 3, 4 and 5, node 4 can lead only by the vote of node 3.
    cluster.node_mut(4).kill();
    cluster.node_mut(5).kill();
    cluster.node_mut(3).start();
    cluster.node_mut(4).start();
    cluster.until_serving().await;
    cluster.node_mut(5).start();
    cluster.until_serving().await;
    check_history(&mut cluster, &history).await;
}

/// An attacker who has a node's key, and knows all that belongs in an envelope.
pub(crate) struct KeyHolder {
    pub(crate) channel: Channel,
    pub(crate) envelope: Envelope,
}

impl KeyHolder {
    /// Connects to the peer port of node `to`, with the key of node `from`.
    pub(crate) async fn of(cluster: &Cluster, from: u64, to: u64) -> KeyHolder {
        let certs = cluster.certs.as_ref().expect("it has TLS");
        let status = cluster.status(to).await;
        let incarnation = |id| {
            let mut nodes = status.members.iter().filter_map(|member| member.node.as_ref());
            nodes.find(|node| node.node_id == id).map_or(vec![7; 16].into(), |node| node.incarnation.clone())
        };
        let envelope = Envelope {
            cluster_id: status.cluster_id.clone(),
            from_node: from,
            from_incarnation: incarnation(from),
            to_node: to,
            to_incarnation: incarnation(to),
            ..Envelope::default()
        };
        let transport = Arc::new(certs.peer_transport(certs.files(&format!("node-{from}-peer"))));
        let channel = channel(transport, &cluster.node(to).addresses.peer, &Http2Settings::default());
        KeyHolder { channel: channel.expect("an address"), envelope }
    }

    /// Returns a request with the headers of a forwarded call.
    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        let headers = request.metadata_mut();
        headers.insert_bin("jangbu-envelope-bin", MetadataValue::from_bytes(&self.envelope.encode_to_vec()));
        headers.insert("jangbu-caller", MetadataValue::from_static("anna"));
        request
    }

    /// Makes a call whose message has at most an envelope.
    pub(crate) async fn call(&self, service: &str, method: &str) -> Result<(), Status> {
        let envelope = ForwardRequest { envelope: Some(self.envelope.clone()), ..ForwardRequest::default() };
        // The envelope is field 1 of each message between nodes, and of the offer that is field 1 of a snapshot's first
        // message.
        let field_1: Vec<u8> = match (service, method) {
            ("Operator", _) => Vec::new(),
            (_, "InstallSnapshot") => envelope.encode_to_vec(),
            _ => self.envelope.encode_to_vec(),
        };
        let mut grpc = tonic::client::Grpc::new(self.channel.clone());
        grpc.ready().await.expect("the port is open");
        let path = format!("/cluster.v1.{service}/{method}").parse().expect("a path");
        grpc.unary(self.request(field_1), path, ProstCodec::<Vec<u8>, ()>::default()).await.map(drop)
    }

    async fn is_refused_everything(&self, why: &str) {
        for method in methods(include_str!("../../proto/cluster/v1/peer.proto")) {
            assert_eq!(refusal(self.call("Peer", method).await), why, "{method}");
        }
        for method in methods(include_str!("../../proto/cluster/v1/operator.proto")) {
            let why = if SERVED.contains(&method) { why } else { reason::ROLE_MISSING };
            assert_eq!(refusal(self.call("Operator", method).await), why, "{method}");
        }
    }
}

/// The names of the calls in a .proto file.
pub(crate) fn methods(proto: &str) -> Vec<&str> {
    let calls = proto.lines().filter_map(|line| line.trim().strip_prefix("rpc ")?.split_once('('));
    let names: Vec<&str> = calls.map(|(name, _)| name).collect();
    assert!(names.len() >= 11, "{names:?}");
    names
}

/// The two ends of a stream of requests.
fn open<T: Send + 'static>() -> (mpsc::UnboundedSender<T>, impl Stream<Item = T> + Send + 'static) {
    let (sender, mut receiver) = mpsc::unbounded_channel();
    (sender, stream::poll_fn(move |cx| receiver.poll_recv(cx)))
}

fn token(id: &str) -> CreateTokenRequest {
    let token =
        Token { token_id: id.into(), secret_hash: vec![7; 32].into(), role: Role::Writer.into(), ..Token::default() };
    CreateTokenRequest { token: Some(token) }
}

/// Returns the reason of a PERMISSION_DENIED, or the debug text of any other response.
pub(crate) fn refusal(answer: Result<(), Status>) -> String {
    match answer {
        Err(status) if status.code() == Code::PermissionDenied => reason::details(&status).reason,
        other => format!("{other:?}"),
    }
}
