//! The keyed hash (SipHash-1-3) for all hash tables and Bloom filters that hold client-chosen values, such as ids.
//!
//! The secret key prevents hash flooding. With a public hash function, a client could compute ids that share a bucket,
//! and so slow down lookups on every replica.
//!
//! Invariants
//! * Results, change events and the state digest don't depend on the secret key, so replicas may use different keys.
//! * The key is never printed.
//!
//! Not here: generating the key, and storing it with the files that depend on it (`raft-store`).

use core::{fmt, hash::BuildHasher};

use siphasher::sip::SipHasher13;

use crate::{Name, StepKey};

/// The number that keeps the lists of refunds apart from the [`RecordKind`]s in the index of references.
const REFUNDS_LIST: u8 = 2;

/// The secret key of the hash.
#[derive(Clone, Copy)]
pub struct HashKey(SipHasher13);

/// The keyed hash of an account's or a transfer's id, or of a step's key.
#[derive(Clone, Copy, Debug)]
pub struct IdHash(pub u64);

/// What a reference belongs to. Each kind has keys of its own in the index of references.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordKind {
    Account = 0,
    Transfer = 1,
}

impl HashKey {
    /// Creates a key. Where clients choose ids, `secret` must be random.
    pub fn new(secret: [u8; 16]) -> HashKey {
        HashKey(SipHasher13::new_with_key(&secret))
    }

    pub fn secret(&self) -> [u8; 16] {
        self.0.key()
    }

    /// Returns the hash of an id. With one key it is the same on every machine, because the store's files hold these
    /// hashes.
    #[inline]
    pub fn hash(&self, id: u128) -> IdHash {
        IdHash(self.0.hash(&id.to_le_bytes()))
    }

    /// Returns the index key of the records that have this reference in this ledger. Ledger 0 means all ledgers. Each
    /// ledger has its own keys, so that a search in one ledger never scans the records of another.
    pub fn reference_key(&self, kind: RecordKind, ledger: u32, reference: &str) -> u64 {
        self.list_key(kind as u8, ledger, reference)
    }

    /// Returns the key under which the index of references lists the first event of each refund of a transaction.
    pub fn refunds_key(&self, ledger: u32, transaction_id: &Name) -> u64 {
        self.list_key(REFUNDS_LIST, ledger, transaction_id.as_str())
    }

    fn list_key(&self, list: u8, ledger: u32, name: &str) -> u64 {
        let name = self.0.hash(name.as_bytes());
        self.hash(u128::from(name) << 64 | u128::from(ledger) << 32 | u128::from(list)).0
    }

    /// Returns the hash of a step's key. With one hash key it is the same on every machine.
    pub fn step_hash(&self, key: &StepKey) -> IdHash {
        let mut buffer = [0; StepKey::ENCODED_BYTES_MAX];
        let length = key.encode_into(&mut buffer);
        IdHash(self.0.hash(&buffer[..length]))
    }
}

impl BuildHasher for HashKey {
    type Hasher = SipHasher13;

    fn build_hasher(&self) -> SipHasher13 {
        self.0
    }
}

impl fmt::Debug for HashKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HashKey").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use alloc::{collections::BTreeSet, format, vec::Vec};

    use super::*;

    #[test]
    fn ids_that_share_a_bucket_under_one_key_are_spread_under_another() {
        let bucket = |key: HashKey, id: u128| key.hash(id).0 % 1_024;
        let known = HashKey::new([0; 16]);
        let secret = HashKey::new([1; 16]);
        let colliding: Vec<u128> = (0..).filter(|id| bucket(known, *id) == 0).take(100).collect();
        let buckets: BTreeSet<u64> = colliding.iter().map(|id| bucket(secret, *id)).collect();
        assert!(buckets.len() > 85, "{} buckets for 100 ids", buckets.len());
    }

    #[test]
    fn the_hash_of_a_step_is_that_of_its_encoded_key() {
        let secret = HashKey::new([1; 16]);
        for (id_bytes, refund_id_bytes) in [(1, 0), (7, 3), (Name::BYTES_MAX, Name::BYTES_MAX)] {
            let transaction_id = Name::new(&"t".repeat(id_bytes)).unwrap();
            let refund_id = Name::new(&"r".repeat(refund_id_bytes)).unwrap();
            let key = StepKey::new(700, transaction_id, crate::StepKind::Refund, refund_id);
            let mut bytes = Vec::new();
            key.encode(&mut bytes);
            assert_eq!(secret.step_hash(&key).0, secret.0.hash(&bytes));
        }
    }

    #[test]
    fn the_key_is_not_printed() {
        assert_eq!(format!("{:?}", HashKey::new([7; 16])), "HashKey { .. }");
    }
}
