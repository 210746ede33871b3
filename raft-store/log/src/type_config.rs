//! openraft's type parameters, and the conversion of its entries to and from our encoding (`proto::entry`).
//!
//! Invariants
//! * openraft's own serialisation is never used, either on disk or on the wire.
//!
//! Not here: what a command means (`proto::batch`, `raft-store/src/state_machine.rs`).

use std::fmt;

use bytes::Bytes;
use jangbu_proto::{
    Malformed,
    entry::{self, NodeInfo, Payload},
};
use openraft::{EntryPayload, OptionalSend, entry::RaftEntry};

use crate::{responder::ObservedResponder, runtime::Runtime};

/// The type parameters of openraft, which are the same in production and in simulation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TypeConfig;

/// This implementation is written by hand, because openraft's macro accepts only openraft's own responder.
impl openraft::RaftTypeConfig for TypeConfig {
    type D = Command;
    type R = AppliedEntry;
    type NodeId = u64;
    type Node = NodeInfo;
    type Term = u64;
    type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, u64>;
    type Vote = openraft::impls::Vote<Self::LeaderId>;
    type Membership = openraft::Membership<u64, NodeInfo>;
    type MembershipEdit = openraft::ChangeMembers<u64, NodeInfo>;
    type Payload = EntryPayload<Command, Self::Membership>;
    type Entry = openraft::Entry<LeaderId, Self::Payload>;
    type Responder<T>
        = ObservedResponder<T>
    where
        T: OptionalSend + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: OptionalSend + 'static;
    type AsyncRuntime = Runtime;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

pub type LeaderId = openraft::type_config::alias::CommittedLeaderIdOf<TypeConfig>;
pub type LogId = openraft::type_config::alias::LogIdOf<TypeConfig>;
pub type Vote = openraft::type_config::alias::VoteOf<TypeConfig>;
pub type Entry = openraft::type_config::alias::EntryOf<TypeConfig>;
pub type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<TypeConfig>;
pub type StoredMembership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;

/// The body of an entry (`proto::batch`): the requests of many callers, packed.
#[derive(Clone, PartialEq, Eq)]
pub struct Command(pub Bytes);

/// The result of applying an entry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AppliedEntry {
    pub log_index: u64,
    pub term: u64,
    /// The encoded replies (`proto::batch`), one for each request. They are empty for an entry without requests.
    pub replies: Bytes,
}

/// Shows only the length: a body may be a megabyte.
impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Command({self})")
    }
}

pub fn log_id(term: u64, node_id: u64, index: u64) -> LogId {
    LogId { leader_id: LeaderId { term, node_id }, index }
}

/// Encodes `entry`, and returns its header and its payload. A command's body is not copied.
pub fn encode_entry(entry: &Entry) -> ([u8; entry::HEADER_BYTES], Bytes) {
    let payload = match &entry.payload {
        EntryPayload::Blank => Payload::Blank,
        EntryPayload::Normal(Command(body)) => Payload::Command(body.clone()),
        EntryPayload::Membership(membership) => Payload::Membership(encode_membership(membership)),
    };
    let LogId { leader_id, index } = entry.log_id;
    entry::Entry { term: leader_id.term, node_id: leader_id.node_id, index, payload }.encode_parts()
}

/// Decodes an entry. A command's body stays a slice of `bytes`, and is not copied.
pub fn decode_entry(bytes: Bytes) -> Result<Entry, Malformed> {
    let entry = entry::Entry::parse(bytes)?;
    let payload = match entry.payload {
        Payload::Blank => EntryPayload::Blank,
        Payload::Command(body) => EntryPayload::Normal(Command(body)),
        Payload::Membership(membership) => EntryPayload::Membership(decode_membership(membership)?),
    };
    Ok(Entry::new(log_id(entry.term, entry.node_id, entry.index), payload))
}

pub fn encode_membership(membership: &openraft::Membership<u64, NodeInfo>) -> entry::Membership {
    entry::Membership {
        configs: membership.get_joint_config().to_vec(),
        nodes: membership.nodes().map(|(id, node)| (*id, node.clone())).collect(),
    }
}

pub fn decode_membership(membership: entry::Membership) -> Result<openraft::Membership<u64, NodeInfo>, Malformed> {
    openraft::Membership::new(membership.configs, membership.nodes)
        .map_err(|error| Malformed::new("membership", error.to_string()))
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;

    fn round_trip(payload: EntryPayload<Command, openraft::Membership<u64, NodeInfo>>) {
        let before = Entry::new(log_id(3, 7, 42), payload);
        let (header, payload) = encode_entry(&before);
        let after = decode_entry([&header[..], &payload].concat().into()).unwrap();
        assert_eq!(after, before);
    }

    #[test]
    fn every_kind_of_entry_decodes_as_it_was_encoded() {
        round_trip(EntryPayload::Blank);
        round_trip(EntryPayload::Normal(Command(Bytes::from_static(b"body"))));
        let nodes: BTreeMap<u64, NodeInfo> = (1..=4)
            .map(|id| {
                (id, NodeInfo { peer_address: format!("h{id}:1"), incarnation: [id as u8; 16], ..NodeInfo::default() })
            })
            .collect();
        let configs = vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([2, 3, 4])];
        round_trip(EntryPayload::Membership(openraft::Membership::new(configs, nodes).unwrap()));
    }
}
