//! A *group*: consecutive transaction steps in a request that are linked, and so are booked atomically.
//!
//! Not here: how a group is executed (`rules/step/group.rs`).

use alloc::{string::String, vec::Vec};
use core::fmt::Write as _;

use sha2::{Digest as _, Sha256};

use super::{Fingerprint, Name, Step, StepKey, key::KeyKind};

/// A run of steps with the flag `linked`, and the step that follows them. A *lone* step is linked to no other step, and
/// is the only member of its group.
#[derive(Clone, Copy, Debug)]
pub struct StepGroup<'a> {
    members: &'a [Step],
}

impl<'a> StepGroup<'a> {
    /// Iterates over the groups of one or more [valid](Step::validate_request) requests, in order.
    pub fn all_of(steps: &'a [Step]) -> impl Iterator<Item = StepGroup<'a>> {
        steps.split_inclusive(ends_group).map(StepGroup::new)
    }

    fn new(members: &'a [Step]) -> StepGroup<'a> {
        StepGroup { members }
    }

    /// Returns the group's steps in the order of the request. There is at least one.
    pub fn members(self) -> &'a [Step] {
        self.members
    }

    pub fn is_lone_step(self) -> bool {
        self.members.len() == 1
    }

    /// Returns the attempt, which all members share.
    pub fn attempt(self) -> u16 {
        self.members[0].attempt
    }

    /// Returns the key under which the group's refusals are stored. It depends on the set of the members' keys, and not
    /// on their order. For a lone step it is that step's key.
    pub fn key(self) -> StepKey {
        if let [step] = self.members {
            return step.key();
        }
        let keys = self.sorted_keys();
        let mut bytes = Vec::new();
        for key in &keys {
            key.encode(&mut bytes);
        }
        let mut hash = String::with_capacity(Name::BYTES_MAX);
        for byte in Sha256::digest(&bytes) {
            write!(hash, "{byte:02x}").expect("a string takes any text");
        }
        StepKey {
            ledger: keys[0].ledger,
            transaction_id: keys[0].transaction_id.clone(),
            kind: KeyKind::Group,
            refund_id: Name::new(&hash).expect("64 hexadecimal digits are a name"),
        }
    }

    pub(crate) fn sorted_keys(self) -> Vec<StepKey> {
        let mut keys: Vec<StepKey> = self.members.iter().map(Step::key).collect();
        keys.sort_unstable();
        keys
    }

    /// Returns the hash of the members' fingerprints, in the order of the request.
    pub fn fingerprint(self) -> Fingerprint {
        let fingerprints: Vec<u8> = self.members.iter().flat_map(|step| step.fingerprint().0).collect();
        Fingerprint::of(&fingerprints)
    }
}

fn ends_group(step: &Step) -> bool {
    !step.linked
}
