//! Tests the identity checks on calls between nodes, with callers that claim a false identity, are unknown, or belong
//! to another cluster.

use std::time::Duration;

use jangbu_proto::{
    cluster::v1::{
        AppendRequest, ConditionRequest, DigestsRequest, EchoRequest, Envelope, ForwardRequest, IdentifyRequest,
        ProbeRequest, ReadIndexRequest, RecordRequest, SupersedeRequest, TransferLeaderRequest, Vote, VoteRequest,
        peer_client::PeerClient,
    },
    reason::details,
};
use tonic::{Code, Status};

use crate::harness::{Cluster, channel, long_leases, reason, until};

impl Cluster {
    /// What node `from` would say to node `to`.
    pub async fn envelope(&self, from: u64, to: u64) -> Envelope {
        let identify = async |id: u64| self.operator(id).await.identify(IdentifyRequest {}).await.unwrap().into_inner();
        let sender = identify(from).await;
        let receiver = identify(to).await;
        Envelope {
            cluster_id: sender.cluster_id,
            from_node: from,
            from_incarnation: sender.node.unwrap().incarnation,
            to_node: to,
            to_incarnation: receiver.node.unwrap().incarnation,
            ..Envelope::default()
        }
    }

    pub async fn digests(&self, to: u64, envelope: Option<Envelope>) -> Result<(), Status> {
        let mut peer = PeerClient::new(channel(&self.nodes[&to].peer_address));
        peer.digests(DigestsRequest { envelope, with_history: false }).await.map(|_| ())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_false_identity_is_refused_by_name() {
    let cluster = Cluster::of(3).await;
    let right = cluster.envelope(1, 2).await;
    cluster.digests(2, Some(right.clone())).await.expect("a member is let in");

    let other = vec![9; 16];
    let wrong = [
        ("WRONG_CLUSTER", Envelope { cluster_id: other.clone().into(), ..right.clone() }),
        ("WRONG_NODE", Envelope { to_node: 3, ..right.clone() }),
        ("WRONG_NODE", Envelope { from_node: 2, ..right.clone() }),
        ("WRONG_INCARNATION", Envelope { from_incarnation: other.clone().into(), ..right.clone() }),
        ("WRONG_INCARNATION", Envelope { to_incarnation: other.into(), ..right.clone() }),
    ];
    for (why, envelope) in wrong {
        let status = cluster.digests(2, Some(envelope)).await.unwrap_err();
        assert_eq!((status.code(), reason(&status).as_str()), (Code::PermissionDenied, why), "{status:?}");
    }
    let status = cluster.digests(2, None).await.unwrap_err();
    assert_eq!(details(&status).field.unwrap().field, "envelope");
    let status = cluster.digests(2, Some(Envelope { group: 1, ..right })).await.unwrap_err();
    assert_eq!(details(&status).field.unwrap().field, "envelope.group");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_peer_call_requires_a_valid_envelope() {
    let cluster = Cluster::of(3).await;
    let wrong = Envelope { cluster_id: vec![9; 16].into(), ..cluster.envelope(1, 2).await };
    let mut peer = PeerClient::new(channel(&cluster.nodes[&2].peer_address));
    let envelope = Some(wrong);
    // A vote high enough to win, if it were looked at.
    let vote = Some(Vote { term: 1_000, node_id: 1, committed: true });
    let asked = VoteRequest { envelope: envelope.clone(), vote, last_log_id: None, leadership_transfer_from: vote };
    let append = AppendRequest { envelope: envelope.clone(), vote, ..AppendRequest::default() };
    let transfer =
        TransferLeaderRequest { envelope: envelope.clone(), from_leader: vote, to_node: 2, last_log_id: None };
    let answers = [
        peer.vote(asked.clone()).await.map(|_| ()),
        peer.pre_vote(asked).await.map(|_| ()),
        peer.append(futures_util::stream::iter([append])).await.map(|_| ()),
        peer.transfer_leader(transfer).await.map(|_| ()),
        peer.read_index(ReadIndexRequest { envelope: envelope.clone(), vote: None }).await.map(|_| ()),
        peer.forward(ForwardRequest { envelope: envelope.clone(), ..ForwardRequest::default() }).await.map(|_| ()),
        peer.condition(ConditionRequest { envelope: envelope.clone(), requires_quorum: false }).await.map(|_| ()),
        peer.supersede(SupersedeRequest { envelope: envelope.clone(), accepts_data_loss: true }).await.map(|_| ()),
        peer.probe(ProbeRequest { envelope: envelope.clone() }).await.map(|_| ()),
        peer.echo(EchoRequest { envelope: envelope.clone(), ..EchoRequest::default() }).await.map(|_| ()),
        peer.digests(DigestsRequest { envelope, with_history: false }).await.map(|_| ()),
    ];
    for (call, answer) in answers.into_iter().enumerate() {
        assert_eq!(reason(&answer.unwrap_err()), "WRONG_CLUSTER", "call {call}");
    }
    assert!(cluster.status(2).await.unwrap().term < 1_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_node_gets_only_rafts_calls_and_only_from_a_node_that_may_have_missed_it() {
    let mut cluster = Cluster::adjusted(3, long_leases).await;
    let envelope = Some(Envelope { from_node: 9, ..cluster.envelope(2, 1).await });
    assert_eq!(reason(&cluster.digests(1, envelope.clone()).await.unwrap_err()), "NOT_A_MEMBER");

    cluster.kill(2).await;
    cluster.kill(3).await;
    until(async || cluster.digests(1, envelope.clone()).await, Result::is_ok).await;
    let mut peer = PeerClient::new(channel(&cluster.nodes[&1].peer_address));
    let answers = [
        peer.read_index(ReadIndexRequest { envelope: envelope.clone(), vote: None }).await.map(drop),
        peer.forward(ForwardRequest { envelope: envelope.clone(), ..ForwardRequest::default() }).await.map(drop),
        peer.record(RecordRequest { envelope, command: None }).await.map(drop),
    ];
    for (call, answer) in answers.into_iter().enumerate() {
        assert_eq!(reason(&answer.unwrap_err()), "NOT_A_MEMBER", "call {call}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_has_voted_for_another_confirms_no_read() {
    let mut cluster = Cluster::adjusted(3, long_leases).await;
    let leader = cluster.leader(1).await;
    let follower = cluster.a_follower().await;
    let envelope = Some(cluster.envelope(follower, leader).await);
    let term = cluster.status(leader).await.expect("it runs").term;
    for id in (1..=3).filter(|id| *id != leader) {
        cluster.kill(id).await;
    }
    let mut peer = PeerClient::new(channel(&cluster.nodes[&leader].peer_address));
    for vote in [Some(Vote { term: term + 1, node_id: follower, committed: false }), None] {
        let mut request = tonic::Request::new(ReadIndexRequest { envelope: envelope.clone(), vote });
        request.set_timeout(Duration::from_millis(300));
        peer.read_index(request).await.expect_err("no quorum follows this leader");
    }
}
