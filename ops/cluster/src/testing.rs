//! Nodes and samples for the tests of this crate, of the command and of the console.

use std::time::Instant;

use jangbu_proto::cluster::v1::{MemberStatus, NodeInfo, StatusReply};

use crate::{
    nodes::Node,
    sample::{Metrics, NodeSample, Sample},
};

/// Returns a ready node in a cluster of three voters.
pub fn node(id: u64, role: &str, digest: u8) -> Node {
    one_of(3, id, role, digest)
}

/// Returns a ready node in a cluster of the voters 1 to `voters`.
pub fn one_of(voters: u64, id: u64, role: &str, digest: u8) -> Node {
    let members = (1..=voters).map(|node_id| MemberStatus {
        node: Some(NodeInfo { node_id, ..NodeInfo::default() }),
        voter: true,
        ..MemberStatus::default()
    });
    let reply = StatusReply {
        node: Some(NodeInfo { node_id: id, ..NodeInfo::default() }),
        cluster_id: vec![1; 16].into(),
        role: role.into(),
        term: 2,
        applied_index: 9,
        digest: vec![digest; 16].into(),
        ready: true,
        members: members.collect(),
        ..StatusReply::default()
    };
    Node::responding(format!("127.0.0.1:{id}"), reply)
}

/// Returns a node that hasn't responded.
pub fn gone(endpoint: &str) -> Node {
    Node::absent(endpoint.into(), "refused".into())
}

/// Returns a sample of a leader with metrics, a follower without metrics, and a node that is down.
///
/// The leader has served `quick` payments within 1 ms and `slow` payments within 2 ms, and has shed `slow` calls.
pub fn sample(at: Instant, events: u64, quick: u64, slow: u64) -> Sample {
    let metrics = format!(
        "jangbu_shed_total{{node=\"1\",class=\"start\"}} {slow}\n\
         jangbu_disk_free_bytes{{node=\"1\"}} 25\njangbu_disk_size_bytes{{node=\"1\"}} 100\n\
         jangbu_call_duration_seconds_bucket{{le=\"0.001\",node=\"1\",method=\"create_transfers\"}} {quick}\n\
         jangbu_call_duration_seconds_bucket{{le=\"0.002\",node=\"1\",method=\"create_transfers\"}} {all}\n\
         jangbu_call_duration_seconds_bucket{{le=\"+Inf\",node=\"1\",method=\"create_transfers\"}} {all}\n\
         jangbu_call_duration_seconds_bucket{{le=\"+Inf\",node=\"1\",method=\"query_transfers\"}} 1000000\n",
        all = quick + slow,
    );
    let mut leader = node(1, "Leader", 7);
    leader.status.as_mut().expect("it has responded").events_count = events;
    let mut follower = node(2, "Follower", 7);
    follower.status.as_mut().expect("it has responded").events_count = events;
    Sample {
        at,
        nodes: vec![
            NodeSample { node: leader, metrics: Some(Metrics::parse(&metrics)) },
            NodeSample { node: follower, metrics: None },
            NodeSample { node: gone("10.0.0.3:7400"), metrics: None },
        ],
    }
}
