//! The encoding of a log entry, on disk and between replicas.
//!
//! ```text
//! entry       header 32 { term u64, node_id u64, index u64, payload u8, zero [u8; 7] }, then the payload
//! blank       nothing: the first entry of a new leader's term
//! command     a body (`batch`)
//! membership  { version u8 = 2, zero [u8; 3], configs_count u32 }
//!             per config { voters_count u32, zero u32 }, then the voters' ids, u64, ascending
//!             { nodes_count u32, read_replicas_count u32 }
//!             per node { node_id u64, incarnation [u8; 16], cluster_version_max u32 }, ascending by id,
//!             each with three texts { bytes u16, UTF-8 }: peer address, client address, data centre
//!             then the read replicas' ids, u64, ascending
//! ```
//!
//! All integers are little-endian. There is no length and no checksum: the log record or peer message that holds an
//! entry has both.
//!
//! Invariants
//! * An entry has one encoding: what is decoded encodes to the same bytes.
//!
//! Not here: openraft's types, which `raft-log` converts from and to these.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use bytes::{BufMut, Bytes, BytesMut};

use crate::{Malformed, reader::Reader};

/// The bytes before the payload.
pub const HEADER_BYTES: usize = 32;

const MEMBERSHIP_VERSION: u8 = 2;

/// The longest text of a member. Its length is stored as a u16.
const TEXT_BYTES_MAX: usize = u16::MAX as usize;

/// One record of the replicated log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The term of the leader that proposed the entry.
    pub term: u64,
    /// The leader that proposed the entry.
    pub node_id: u64,
    /// The entry's index in the log.
    pub index: u64,
    pub payload: Payload,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Payload {
    Blank,
    /// A body (`batch`), not parsed.
    Command(Bytes),
    Membership(Membership),
}

/// The voters and learners of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Membership {
    /// The sets of voters. There is one set, or two during a change of membership (joint consensus).
    pub configs: Vec<BTreeSet<u64>>,
    /// All members by their ids, both voters and learners.
    pub nodes: BTreeMap<u64, NodeInfo>,
}

/// What a cluster records of each member.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeInfo {
    /// The `host:port` of the member's peer port.
    pub peer_address: String,
    /// The `host:port` of the member's client port.
    pub client_address: String,
    pub data_center: String,
    /// A random number that was drawn when the member's data directory was created, so that a wiped node isn't taken
    /// for the member.
    pub incarnation: [u8; 16],
    /// The newest cluster version that the member's binary supported when this record was made. A new cluster begins at
    /// the lowest of its initial members' values. An upgrade doesn't update the record, so ask the node itself for its
    /// present value.
    pub cluster_version_max: u32,
    /// Whether the member is a read replica: a learner whose certificate lets it only follow the log. It never votes.
    pub read_replica: bool,
}

impl fmt::Display for NodeInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} in {}", self.peer_address, self.data_center)
    }
}

impl Entry {
    pub fn encode(&self) -> Bytes {
        let (header, payload) = self.encode_parts();
        let mut bytes = BytesMut::with_capacity(HEADER_BYTES + payload.len());
        bytes.put_slice(&header);
        bytes.put_slice(&payload);
        bytes.freeze()
    }

    /// Encodes the header and the payload separately, so that a command's bytes aren't copied.
    pub fn encode_parts(&self) -> ([u8; HEADER_BYTES], Bytes) {
        let (kind, payload) = match &self.payload {
            Payload::Blank => (0, Bytes::new()),
            Payload::Command(body) => (1, body.clone()),
            Payload::Membership(membership) => (2, membership.encode()),
        };

        let mut header = [0; HEADER_BYTES];
        let mut rest = &mut header[..];
        rest.put_u64_le(self.term);
        rest.put_u64_le(self.node_id);
        rest.put_u64_le(self.index);
        rest.put_u8(kind);
        (header, payload)
    }

    /// Parses an entry. A command's body is neither parsed nor copied: it stays a slice of `bytes`.
    pub fn parse(bytes: Bytes) -> Result<Self, Malformed> {
        let mut reader = Reader::new(bytes, "entry");
        let term = reader.u64("term")?;
        let node_id = reader.u64("node_id")?;
        let index = reader.u64("index")?;
        let kind = reader.u8("payload")?;
        reader.expect(0, 7, "reserved")?;

        let rest = reader.take(reader.remaining(), "payload")?;
        let payload = match kind {
            0 if rest.is_empty() => Payload::Blank,
            0 => return Err(reader.malformed("payload", "must be empty in a blank entry")),
            1 => Payload::Command(rest),
            2 => Payload::Membership(Membership::parse(rest)?),
            other => return Err(reader.malformed("payload", format!("unknown payload {other}"))),
        };
        Ok(Self { term, node_id, index, payload })
    }
}

impl Membership {
    pub fn encode(&self) -> Bytes {
        let mut bytes = BytesMut::new();
        bytes.put_u8(MEMBERSHIP_VERSION);
        bytes.put_bytes(0, 3);
        bytes.put_u32_le(self.configs.len() as u32);
        for voters in &self.configs {
            bytes.put_u32_le(voters.len() as u32);
            bytes.put_u32_le(0);
            for id in voters {
                bytes.put_u64_le(*id);
            }
        }

        let read_replicas = self.nodes.iter().filter(|(_, node)| node.read_replica);
        bytes.put_u32_le(self.nodes.len() as u32);
        bytes.put_u32_le(read_replicas.clone().count() as u32);
        for (id, node) in &self.nodes {
            bytes.put_u64_le(*id);
            bytes.put_slice(&node.incarnation);
            bytes.put_u32_le(node.cluster_version_max);
            put_text(&mut bytes, &node.peer_address);
            put_text(&mut bytes, &node.client_address);
            put_text(&mut bytes, &node.data_center);
        }
        for (id, _) in read_replicas {
            bytes.put_u64_le(*id);
        }
        bytes.freeze()
    }

    pub fn parse(bytes: Bytes) -> Result<Self, Malformed> {
        let mut reader = Reader::new(bytes, "membership");
        reader.expect(MEMBERSHIP_VERSION as u64, 1, "version")?;
        reader.expect(0, 3, "reserved")?;

        let mut membership = Self::default();
        for _ in 0..reader.u32("configs_count")? {
            membership.configs.push(read_voters(&mut reader)?);
        }

        let nodes_count = reader.u32("nodes_count")?;
        let read_replicas_count = reader.u32("read_replicas_count")?;
        for _ in 0..nodes_count {
            let id = reader.u64("node_id")?;
            let node = NodeInfo {
                incarnation: reader.take(16, "incarnation")?[..].try_into().expect("16 bytes were taken"),
                cluster_version_max: reader.u32("cluster_version_max")?,
                peer_address: read_text(&mut reader, "peer_address")?,
                client_address: read_text(&mut reader, "client_address")?,
                data_center: read_text(&mut reader, "data_center")?,
                read_replica: false,
            };
            let last_id = membership.nodes.keys().next_back().copied();
            check_ascending(&reader, "node_id", last_id, id)?;
            membership.nodes.insert(id, node);
        }

        let mut last_id = None;
        for _ in 0..read_replicas_count {
            let id = reader.u64("read_replica")?;
            check_ascending(&reader, "read_replica", last_id, id)?;
            last_id = Some(id);
            match membership.nodes.get_mut(&id) {
                Some(node) => node.read_replica = true,
                None => return Err(reader.malformed("read_replica", format!("{id} is not a member"))),
            }
        }
        reader.end()?;
        Ok(membership)
    }
}

fn read_voters(reader: &mut Reader) -> Result<BTreeSet<u64>, Malformed> {
    let voters_count = reader.u32("voters_count")?;
    reader.expect(0, 4, "reserved")?;
    let mut voters = BTreeSet::new();
    for _ in 0..voters_count {
        let id = reader.u64("voter")?;
        check_ascending(reader, "voter", voters.last().copied(), id)?;
        voters.insert(id);
    }
    Ok(voters)
}

/// Checks that ids strictly ascend. Otherwise one membership would have several encodings.
fn check_ascending(reader: &Reader, field: &str, last: Option<u64>, next: u64) -> Result<(), Malformed> {
    match last {
        Some(last) if last >= next => {
            Err(reader.malformed(field, format!("{next} follows {last}: ids must be in ascending order")))
        }
        _ => Ok(()),
    }
}

fn put_text(bytes: &mut BytesMut, text: &str) {
    assert!(text.len() <= TEXT_BYTES_MAX, "an address is checked when a node joins");
    bytes.put_u16_le(text.len() as u16);
    bytes.put_slice(text.as_bytes());
}

fn read_text(reader: &mut Reader, field: &str) -> Result<String, Malformed> {
    let count = reader.u16(field)? as usize;
    let bytes = reader.take(count, field)?;
    String::from_utf8(bytes.to_vec()).map_err(|_| reader.malformed(field, "is not UTF-8"))
}

#[cfg(test)]
mod tests {
    use proptest::{
        collection::{btree_map, btree_set, vec},
        prelude::*,
    };

    use super::*;

    fn node() -> impl Strategy<Value = NodeInfo> {
        (".{0,20}", ".{0,20}", ".{0,8}", any::<[u8; 16]>(), any::<u32>(), any::<bool>()).prop_map(
            |(peer_address, client_address, data_center, incarnation, cluster_version_max, read_replica)| NodeInfo {
                peer_address,
                client_address,
                data_center,
                incarnation,
                cluster_version_max,
                read_replica,
            },
        )
    }

    fn payload() -> impl Strategy<Value = Payload> {
        let membership = (vec(btree_set(any::<u64>(), 0..6), 0..3), btree_map(any::<u64>(), node(), 0..6))
            .prop_map(|(configs, nodes)| Payload::Membership(Membership { configs, nodes }));
        let command = vec(any::<u8>(), 0..300).prop_map(|body| Payload::Command(body.into()));
        prop_oneof![Just(Payload::Blank), command, membership]
    }

    proptest! {
        #[test]
        fn an_entry_decodes_to_itself(term: u64, node_id: u64, index: u64, payload in payload()) {
            let entry = Entry { term, node_id, index, payload };
            prop_assert_eq!(Entry::parse(entry.encode()), Ok(entry));
        }

        #[test]
        fn one_entry_has_one_encoding(payload in payload(), at: prop::sample::Index, bit in 0u8..8) {
            let bytes = Entry { term: 1, node_id: 2, index: 3, payload }.encode();
            let mut flipped = bytes.to_vec();
            let at = at.index(flipped.len());
            flipped[at] ^= 1 << bit;
            if let Ok(entry) = Entry::parse(flipped.clone().into()) {
                prop_assert_eq!(entry.encode().to_vec(), flipped);
            }
        }

        #[test]
        fn no_bytes_make_the_parser_panic(kind in 0u8..4, rest in vec(any::<u8>(), 0..200)) {
            let bytes = [&[0; 24][..], &[kind, 0, 0, 0, 0, 0, 0, 0], &[MEMBERSHIP_VERSION, 0, 0, 0], &rest].concat();
            let _ = Entry::parse(bytes.into());
        }
    }

    #[test]
    fn the_layout_of_an_entry_is_fixed() {
        let entry = Entry { term: 1, node_id: 2, index: 3, payload: Payload::Command(Bytes::from_static(b"body")) };
        let mut expected = [0; 36];
        expected[0] = 1;
        expected[8] = 2;
        expected[16] = 3;
        expected[24] = 1;
        expected[32..].copy_from_slice(b"body");
        assert_eq!(entry.encode()[..], expected);
    }

    #[test]
    fn the_layout_of_a_membership_is_fixed() {
        let node = NodeInfo {
            peer_address: "p:1".into(),
            client_address: "c:2".into(),
            data_center: "a".into(),
            incarnation: [7; 16],
            cluster_version_max: 9,
            read_replica: false,
        };
        let membership = Membership { configs: vec![[1].into(), [1, 2].into()], nodes: [(1, node)].into() };
        let expected = [
            &[2, 0, 0, 0, 2, 0, 0, 0][..],
            &[1, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0],
            &[2, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0],
            &[1, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0],
            &[7; 16],
            &[9, 0, 0, 0],
            b"\x03\0p:1\x03\0c:2\x01\0a",
        ];
        assert_eq!(membership.encode(), expected.concat());
    }

    #[test]
    fn voters_and_nodes_out_of_order_are_refused() {
        let voters = |ids: [u8; 2]| {
            let id = |id: u8| [id, 0, 0, 0, 0, 0, 0, 0];
            [[2, 0, 0, 0, 1, 0, 0, 0], [2, 0, 0, 0, 0, 0, 0, 0], id(ids[0]), id(ids[1]), [0; 8]].concat()
        };
        assert!(Membership::parse(voters([1, 2]).into()).is_ok());
        assert_eq!(Membership::parse(voters([2, 1]).into()).unwrap_err().field, "membership.voter");
        assert_eq!(Membership::parse(voters([1, 1]).into()).unwrap_err().field, "membership.voter");
    }

    #[test]
    fn a_truncated_or_too_long_entry_is_refused() {
        let blank = Entry { term: 1, node_id: 2, index: 3, payload: Payload::Blank }.encode();
        assert_eq!(Entry::parse(blank.slice(..31)).unwrap_err().field, "entry.reserved");
        let longer: Bytes = [&blank[..], &[0]].concat().into();
        assert_eq!(Entry::parse(longer).unwrap_err().field, "entry.payload");
    }
}
