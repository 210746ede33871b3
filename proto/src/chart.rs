//! The *charts* of declared ledgers: their declarations, indexed by name and by number.
//!
//! Not here: which declarations and changes are valid (`raft-store/control/src/ledgers.rs`), and resolving the names in
//! a request (`names.rs`).

use std::{collections::BTreeMap, sync::Arc};

use jangbu_ledger::AccountId;

use crate::{
    convert::u128_from_wire,
    jangbu::v1::{AccountKind, AccountType, Declaration, TransferKind},
};

/// The kind of transfer that every declaration has. An item without a name or a kind has this kind.
pub const PAYMENT_KIND: &str = "payment";

/// The first code that `jangbu ledger apply` assigns to a kind.
pub const ASSIGNED_CODE_MIN: u32 = 32_768;

/// The longest name of a ledger, a kind or an account. An account's name must fit into its reference.
pub const NAME_BYTES_MAX: usize = 64;

/// The most digits after the decimal point. 10^38 is the largest power of ten that fits in 128 bits.
pub const DECIMALS_MAX: u32 = 38;

/// The declarations of a cluster. A clone shares them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Charts {
    by_number: BTreeMap<u32, Arc<Declaration>>,
    numbers_by_name: BTreeMap<String, u32>,
}

impl Charts {
    /// Adds a declaration, or replaces the one with the same number.
    pub fn insert(&mut self, declaration: Declaration) {
        self.numbers_by_name.insert(declaration.name.clone(), declaration.number);
        self.by_number.insert(declaration.number, Arc::new(declaration));
    }

    pub fn get(&self, number: u32) -> Option<&Declaration> {
        self.by_number.get(&number).map(Arc::as_ref)
    }

    pub fn named(&self, name: &str) -> Option<&Declaration> {
        self.get(*self.numbers_by_name.get(name)?)
    }

    /// Returns the declarations in the order of their numbers.
    pub fn iter(&self) -> impl Iterator<Item = &Declaration> {
        self.by_number.values().map(Arc::as_ref)
    }

    pub fn is_empty(&self) -> bool {
        self.by_number.is_empty()
    }
}

impl FromIterator<Declaration> for Charts {
    fn from_iter<T: IntoIterator<Item = Declaration>>(declarations: T) -> Charts {
        let mut charts = Charts::default();
        for declaration in declarations {
            charts.insert(declaration);
        }
        charts
    }
}

impl Declaration {
    pub fn account_kind(&self, name: &str) -> Option<&AccountKind> {
        self.accounts.iter().find(|kind| kind.name == name)
    }

    pub fn account_kind_with_code(&self, code: u16) -> Option<&AccountKind> {
        self.accounts.iter().find(|kind| kind.code == u32::from(code))
    }

    pub fn transfer_kind(&self, name: &str) -> Option<&TransferKind> {
        self.transfers.iter().find(|kind| kind.name == name)
    }

    pub fn transfer_kind_with_code(&self, code: u16) -> Option<&TransferKind> {
        self.transfers.iter().find(|kind| kind.code == u32::from(code))
    }

    /// Returns the free text that describes an account, if the declaration has any.
    pub fn label_of(&self, id: AccountId) -> Option<&str> {
        let found = self.labels.iter().find(|label| u128_from_wire(&label.account_id) == id.0);
        found.map(|label| label.text.as_str())
    }
}

impl AccountKind {
    /// Returns whether the balance of these accounts is debits minus credits, rather than credits minus debits.
    pub fn is_debit_side(&self) -> bool {
        matches!(self.r#type(), AccountType::Asset | AccountType::Expense)
    }

    /// Returns whether named accounts of this kind have the flag that keeps their debits from exceeding their credits.
    pub fn is_limited(&self) -> bool {
        !self.is_debit_side() && !self.unlimited
    }
}

/// Returns whether a text can name a ledger or a kind: `[a-z][a-z0-9_]*`. Such a text is never a number or an id.
pub fn is_word(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
    text.len() <= NAME_BYTES_MAX
        && text.starts_with(|first: char| first.is_ascii_lowercase())
        && text.bytes().all(is_allowed)
}

/// Returns whether a text is meant as an account's name rather than as its id: whether it is `kind` or `kind:key`.
pub fn is_account_name(text: &str) -> bool {
    is_word(text.split_once(':').map_or(text, |(kind, _key)| kind))
}
