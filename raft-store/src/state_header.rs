//! The header of the durable state: its last applied entry and membership, written in the same atomic batch as the
//! state itself.
//!
//! Not here: the identity of the node and its cluster (`raft-store/log/src/identity.rs`).

use bytes::Bytes;
use jangbu_control::{VERSION_MAX, VERSION_MIN};
use jangbu_ledger::{Digest, EventNumber, Head};
use jangbu_proto::entry;
use jangbu_raft_log::{
    error::StoreError,
    type_config::{LogId, StoredMembership, decode_membership, encode_membership, log_id},
};

use crate::{
    codec::{self, Decoder, Put},
    engine::{Engine, get_checksummed},
    schema::{Family, STATE_HEADER},
};

/// The header that each flush writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateHeader {
    /// The last entry that was applied to the state.
    pub applied: Option<LogId>,
    /// The membership as of that entry.
    pub membership: StoredMembership,
    /// The highest id in all memberships ever applied: ids are never reused.
    pub highest_node_id: u64,
    pub head: Head,
    pub accounts_count: u32,
    pub authors_count: u32,
    /// The first event that each stripe of accounts may not reflect (`accounts.rs`).
    pub stripes: Vec<EventNumber>,
    /// The cluster's version (`jangbu_control`). A binary that doesn't know it refuses the state.
    pub version: u32,
}

impl StateHeader {
    /// The header of an empty state.
    pub fn start() -> StateHeader {
        StateHeader {
            applied: None,
            membership: StoredMembership::default(),
            highest_node_id: 0,
            head: Head::START,
            accounts_count: 0,
            authors_count: 0,
            stripes: Vec::new(),
            version: VERSION_MIN,
        }
    }

    /// Reads the header of a state; that of an empty one if nothing was flushed yet.
    pub fn read(engine: &dyn Engine) -> Result<StateHeader, StoreError> {
        match get_checksummed(engine, Family::Meta, STATE_HEADER)? {
            None => Ok(StateHeader::start()),
            Some(payload) => {
                let header = StateHeader::decode(&payload)
                    .ok_or_else(|| codec::corrupt(Family::Meta, STATE_HEADER, "is not a valid state header"))?;
                check_version(header.version)?;
                Ok(header)
            }
        }
    }

    pub fn applied_index(&self) -> u64 {
        self.applied.map_or(0, |id| id.index)
    }

    /// Returns the voters. During a membership change, these are the voters of both configurations.
    pub fn voters(&self) -> Vec<u64> {
        self.membership.voter_ids().collect()
    }

    /// Encodes the header's fields in the order of their declaration.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_log_id(&mut out, self.applied);
        put_log_id(&mut out, *self.membership.log_id());
        let membership = encode_membership(self.membership.membership()).encode();
        out.put_u32(membership.len() as u32);
        out.extend_from_slice(&membership);
        out.put_u64(self.highest_node_id);
        put_head(&mut out, &self.head);
        out.put_u32(self.accounts_count);
        out.put_u32(self.authors_count);
        out.put_u32(self.stripes.len() as u32);
        for stripe in &self.stripes {
            out.put_u64(stripe.0);
        }
        // Binaries that don't know versions read and write version 1, without this field; with it, they refuse the
        // state.
        if self.version > VERSION_MIN {
            out.put_u32(self.version);
        }
        out
    }

    /// Decodes what [`Self::encode`] wrote. Returns `None` if the payload is malformed.
    pub fn decode(payload: &[u8]) -> Option<StateHeader> {
        let mut decoder = Decoder::new(payload);
        let applied = take_log_id(&mut decoder)?;
        let membership_at = take_log_id(&mut decoder)?;
        let membership_bytes = decoder.u32()? as usize;
        let membership = entry::Membership::parse(Bytes::copy_from_slice(decoder.bytes(membership_bytes)?)).ok()?;
        let header = StateHeader {
            applied,
            membership: StoredMembership::new(membership_at, decode_membership(membership).ok()?),
            highest_node_id: decoder.u64()?,
            head: take_head(&mut decoder)?,
            accounts_count: decoder.u32()?,
            authors_count: decoder.u32()?,
            stripes: (0..decoder.u32()?).map(|_| decoder.u64().map(EventNumber)).collect::<Option<_>>()?,
            version: if decoder.is_empty() { VERSION_MIN } else { decoder.u32()? },
        };
        decoder.is_empty().then_some(header)
    }
}

/// Refuses a state of an unknown version.
fn check_version(version: u32) -> Result<(), StoreError> {
    if version <= VERSION_MAX {
        return Ok(());
    }
    Err(StoreError::TooNew { version, version_max: VERSION_MAX })
}

fn put_log_id(out: &mut Vec<u8>, id: Option<LogId>) {
    out.put_u8(u8::from(id.is_some()));
    let id = id.unwrap_or_else(|| log_id(0, 0, 0));
    out.put_u64(id.leader_id.term);
    out.put_u64(id.leader_id.node_id);
    out.put_u64(id.index);
}

/// Reads an optional log id. The outer `None` means that the payload is too short.
fn take_log_id(decoder: &mut Decoder<'_>) -> Option<Option<LogId>> {
    let present = decoder.u8()? == 1;
    let id = log_id(decoder.u64()?, decoder.u64()?, decoder.u64()?);
    Some(present.then_some(id))
}

fn put_head(out: &mut Vec<u8>, head: &Head) {
    out.put_u64(head.next_event.0);
    out.put_u64(head.last_timestamp);
    out.put_u64(head.last_account_timestamp);
    out.put_u64(head.last_transfer_timestamp);
    out.put_u64(head.pendings_open);
    let mut digest = [0; Digest::BYTES];
    head.digest.encode(&mut digest);
    out.extend_from_slice(&digest);
}

fn take_head(decoder: &mut Decoder<'_>) -> Option<Head> {
    Some(Head {
        next_event: EventNumber(decoder.u64()?),
        last_timestamp: decoder.u64()?,
        last_account_timestamp: decoder.u64()?,
        last_transfer_timestamp: decoder.u64()?,
        pendings_open: decoder.u64()?,
        digest: Digest::decode(decoder.bytes(Digest::BYTES)?.try_into().ok()?),
    })
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;

    #[test]
    fn the_voters_of_a_joint_membership_are_those_of_both_configurations() {
        let nodes = BTreeMap::from([1, 2].map(|id| (id, entry::NodeInfo::default())));
        let joint = openraft::Membership::new(vec![BTreeSet::from([1, 2]), BTreeSet::from([1])], nodes).unwrap();
        let header = StateHeader { membership: StoredMembership::new(None, joint), ..StateHeader::start() };
        assert_eq!(header.voters(), [1, 2]);
    }

    #[test]
    fn a_header_decodes_as_it_was_encoded() {
        let nodes = BTreeMap::from([(7, entry::NodeInfo { peer_address: "a:1".into(), ..Default::default() })]);
        let membership = openraft::Membership::new(vec![BTreeSet::from([7])], nodes).unwrap();
        let header = StateHeader {
            applied: Some(log_id(3, 7, 99)),
            membership: StoredMembership::new(Some(log_id(1, 7, 5)), membership),
            highest_node_id: 9,
            head: Head { next_event: EventNumber(12), last_timestamp: 34, pendings_open: 5, ..Head::START },
            accounts_count: 6,
            authors_count: 3,
            stripes: vec![EventNumber(1), EventNumber(12)],
            version: 2,
        };
        assert_eq!(StateHeader::decode(&header.encode()).as_ref(), Some(&header));
        let first = StateHeader { version: 1, ..header };
        assert_eq!(StateHeader::decode(&first.encode()), Some(first));
        assert_eq!(StateHeader::decode(&StateHeader::start().encode()), Some(StateHeader::start()));
    }
}
