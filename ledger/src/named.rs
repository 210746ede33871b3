//! The ids of *named accounts*, such as `wallet:alice`.
//!
//! ```text
//! id = 0x00004A424E41 (48 bits) ‖ the first 80 bits of SHA-256(ledger as u32 big-endian ‖ name)
//! ```
//!
//! A named account stores its name as its reference, so there is no index of names.
//!
//! Not here: which names a ledger has (`proto/src/chart.rs`).

use sha2::{Digest as _, Sha256};

use crate::AccountId;

/// The first six bytes of every named id. The last four of them spell `JBNA`.
const PREFIX: [u8; 6] = *b"\0\0JBNA";

impl AccountId {
    /// Returns the id of the account with this name in a ledger.
    pub fn named(ledger: u32, name: &str) -> AccountId {
        let hash = Sha256::new().chain_update(ledger.to_be_bytes()).chain_update(name).finalize();
        let mut bytes = [0; 16];
        let (prefix, rest) = bytes.split_at_mut(PREFIX.len());
        prefix.copy_from_slice(&PREFIX);
        rest.copy_from_slice(&hash[..rest.len()]);
        AccountId(u128::from_be_bytes(bytes))
    }

    /// Returns whether the id is in the range of named accounts. An account that was created before cluster version 3
    /// can have such an id without having a name.
    pub fn is_in_named_range(self) -> bool {
        self.0.to_be_bytes().starts_with(&PREFIX)
    }

    /// Returns whether `reference` is the name of the account with this id in a ledger.
    pub fn has_name(self, ledger: u32, reference: &str) -> bool {
        self.is_in_named_range() && self == AccountId::named(ledger, reference)
    }
}
