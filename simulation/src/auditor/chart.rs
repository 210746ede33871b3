//! The chart of the declared ledgers, and every named account that the workload may use.
//!
//! A history has only the numeric form of each step. The client's number tells whether the step was sent with names.
//!
//! Not here: the names on the wire (`client_adapter/names.rs`), and which openings are right (`openings.rs`).

use std::{collections::BTreeMap, sync::LazyLock};

use super::{
    records::{Account, AccountId, Item, Text, account_flags},
    text::{REFERENCE_BYTES_MAX, text_number},
};

pub const LEDGERS: [u32; 2] = [30, 31];

/// The number of the client that sends steps with names.
pub const NAMING_CLIENT: u32 = 8_631;

/// The number of the client that opens the accounts of `must_exist` kinds, and reads accounts by name.
pub const OPENING_CLIENT: u32 = 8_632;

/// How many accounts a kind has in each ledger. A run should still find unused ones when it ends.
pub const KEYS_COUNT: u64 = 200;

/// The code of the transfer kind `payment`. Each further revision of a declaration adds a kind with the next code.
pub const PAYMENT_CODE: u16 = 32_768;

/// The lowest id in the range of named accounts.
pub const NAMED_IDS: u128 = 0x0000_4A42_4E41 << 80;

/// A kind of account, whose key is a number.
#[derive(Clone, Copy)]
pub struct Kind {
    pub name: &'static str,
    pub code: u16,
    pub is_liability: bool,
    pub must_exist: bool,
}

pub const BANK: Kind = Kind { name: "bank", code: 40_001, is_liability: false, must_exist: false };
pub const WALLET: Kind = Kind { name: "wallet", code: 40_002, is_liability: true, must_exist: false };
pub const PROMO: Kind = Kind { name: "promo", code: 40_003, is_liability: true, must_exist: false };
pub const SHOP: Kind = Kind { name: "shop", code: 40_004, is_liability: true, must_exist: true };
pub const KINDS: [Kind; 4] = [BANK, WALLET, PROMO, SHOP];

pub struct NamedAccount {
    pub ledger: u32,
    pub kind: Kind,
    pub name: String,
}

static ACCOUNTS: LazyLock<BTreeMap<AccountId, NamedAccount>> = LazyLock::new(|| {
    let mut accounts = BTreeMap::new();
    for ledger in LEDGERS {
        for kind in KINDS {
            let with_key = |key| NamedAccount::new(ledger, kind, key);
            accounts.extend((0..KEYS_COUNT).map(with_key).map(|account| (account.id(), account)));
        }
    }
    accounts
});

impl NamedAccount {
    pub fn new(ledger: u32, kind: Kind, key: u64) -> NamedAccount {
        NamedAccount { ledger, kind, name: format!("{}:{key}", kind.name) }
    }

    pub fn find(id: AccountId) -> Option<&'static NamedAccount> {
        ACCOUNTS.get(&id)
    }

    /// Returns the id. It serves only as a label, so the auditor shares the product's hash function.
    pub fn id(&self) -> AccountId {
        AccountId::named(self.ledger, &self.name)
    }

    /// Returns the account as a node must create it.
    pub fn to_account(&self) -> Account {
        let limit = if self.kind.is_liability { account_flags::DEBITS_MUST_NOT_EXCEED_CREDITS } else { 0 };
        Account {
            id: self.id().0,
            ledger: self.ledger,
            code: self.kind.code,
            flags: limit,
            text: Text { reference: text_number(&self.name, REFERENCE_BYTES_MAX), memo: 0 },
            ..Account::default()
        }
    }
}

pub fn is_in_named_range(id: u128) -> bool {
    id >> 80 == NAMED_IDS >> 80
}

/// Returns whether an account's ledger and reference are those of the name that has its id.
pub fn has_its_name(account: &Account) -> bool {
    let Some(named) = NamedAccount::find(AccountId(account.id)) else { return false };
    named.ledger == account.ledger && named.to_account().text.reference == account.text.reference
}

/// Returns whether an item's source is *optional*: it is never opened, and pays nothing if it doesn't exist.
pub fn is_optional_source(item: &Item, index: usize) -> bool {
    let source = &item.sources[index];
    let is_last = index + 1 == item.sources.len();
    source.up_to_balance && !is_last && is_in_named_range(source.account_id.0)
}
