//! The ids of *named accounts*, such as `wallet:alice`.
//!
//! ```text
//! id = 0x00004A424E41 (48 bits) ‖ the first 80 bits of SHA-256(ledger as u32 big-endian ‖ name)
//! ```
//!
//! A named account stores its name as its reference, so there is no index of names.
//!
//! Anyone can compute a named id, so these rules apply once [`Books::set_has_names`] has enabled them:
//!
//! * An account in the range can be created only under its name, so no ledger can claim another ledger's id.
//! * No result reveals whether another ledger has an account in the range.
//! * A step skips an [optional source](Item::is_source_optional) that its ledger doesn't have.
//!
//! Not here: which names a ledger has (`proto/src/chart.rs`).

use sha2::{Digest as _, Sha256};

use crate::{Account, AccountId, AccountRecord, Books, Item};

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

impl Account {
    /// Returns whether the account's reference is its name.
    pub fn is_named(&self) -> bool {
        self.id.has_name(self.ledger, self.text.reference())
    }
}

impl AccountRecord {
    /// Returns whether a transfer in `ledger` must treat this account as if it didn't exist.
    #[inline]
    pub(crate) fn is_hidden_from(&self, ledger: u32, books: &Books) -> bool {
        self.ledger != ledger && books.has_names() && self.id.is_in_named_range()
    }
}

impl Item {
    /// Returns whether the source at `index` is optional: it has a named id, pays up to its balance, and isn't the last
    /// source. An optional source pays nothing if its account doesn't exist.
    pub fn is_source_optional(&self, index: usize) -> bool {
        let source = &self.sources[index];
        source.up_to_balance && source.account_id.is_in_named_range() && index + 1 < self.sources.len()
    }
}
