//! Builds the items of a step, in which names and numbers can be mixed.

use jangbu_ledger::{AccountId, Portion};
use jangbu_proto::{convert::u128_to_wire, jangbu::v1};

/// An account's name, such as `wallet:alice`, or its id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AccountRef {
    Id(AccountId),
    Name(String),
}

/// A part of a payment, hold or capture that can be refunded alone. The fields are those of [`crate::Item`].
#[derive(Clone, Debug, PartialEq)]
#[must_use]
pub struct Item(pub(super) v1::Item);

/// An account that pays whatever the preceding sources of an item didn't cover.
#[derive(Clone, Debug, PartialEq)]
#[must_use]
pub struct Source(v1::Source);

/// An account that receives part of an item.
#[derive(Clone, Debug, PartialEq)]
#[must_use]
pub struct Split(v1::Split);

impl Item {
    /// Creates an item with an amount in minor units. The name may be empty.
    pub fn new(name: &str, amount: u128) -> Self {
        Self(v1::Item { name: name.to_owned(), amount: number(amount), ..Default::default() })
    }

    /// Creates an item whose amount is [all that is available](crate::ItemAmount::All).
    pub fn all(name: &str) -> Self {
        Self(v1::Item { name: name.to_owned(), all: true, ..Default::default() })
    }

    /// Adds a paying account or a [`Source`]. The sources pay in the order in which they were added.
    pub fn from(mut self, source: impl Into<Source>) -> Self {
        self.0.sources.push(source.into().0);
        self
    }

    /// Sets the account that receives what the splits leave.
    pub fn to(mut self, payee: impl Into<AccountRef>) -> Self {
        (self.0.to, self.0.to_name) = payee.into().into_wire();
        self
    }

    /// Sets the kind of transfer. If the payee has a name, the default is the item's name up to its first colon, or
    /// `payment` if the item's name is empty.
    pub fn kind(mut self, kind: &str) -> Self {
        self.0.kind = kind.to_owned();
        self
    }

    /// Sets the code of the transfers, instead of a kind.
    pub fn code(mut self, code: u16) -> Self {
        self.0.code = Some(code.into());
        self
    }

    /// Adds a split.
    pub fn split(mut self, split: Split) -> Self {
        self.0.splits.push(split.0);
        self
    }
}

impl Source {
    /// Creates a source that pays the whole remaining amount.
    pub fn new(account: impl Into<AccountRef>) -> Self {
        let (account_id, account_name) = account.into().into_wire();
        Self(v1::Source { account_id, account_name, max: None, up_to_balance: false })
    }

    /// Creates a source that pays at most its available balance.
    pub fn up_to_balance(account: impl Into<AccountRef>) -> Self {
        Self(v1::Source { up_to_balance: true, ..Self::new(account).0 })
    }

    /// Limits the amount that the source pays.
    pub fn max(mut self, max: u128) -> Self {
        self.0.max = number(max);
        self
    }
}

impl Split {
    /// Creates a split that receives a fixed amount, a share or the rest.
    pub fn new(payee: impl Into<AccountRef>, portion: Portion) -> Self {
        let (account_id, account_name) = payee.into().into_wire();
        let mut split = v1::Split { account_id, account_name, ..Default::default() };
        match portion {
            Portion::Amount(amount) => split.amount = number(amount.0),
            Portion::Share { numerator, denominator } => split.share = Some(v1::Share { numerator, denominator }),
            Portion::Rest => split.rest = true,
        }
        Self(split)
    }

    /// Creates a split that receives a fraction of the item's amount.
    pub fn share(payee: impl Into<AccountRef>, numerator: u64, denominator: u64) -> Self {
        Self::new(payee, Portion::Share { numerator, denominator })
    }

    /// Sets the kind of transfer. If the payee has a name, the default is the same as for [`Item::kind`].
    pub fn kind(mut self, kind: &str) -> Self {
        self.0.kind = kind.to_owned();
        self
    }

    /// Sets the code of the transfer, instead of a kind.
    pub fn code(mut self, code: u16) -> Self {
        self.0.code = code.into();
        self
    }
}

impl<A: Into<AccountRef>> From<A> for Source {
    fn from(account: A) -> Self {
        Self::new(account)
    }
}

impl AccountRef {
    /// Returns the id field and the name field of a message.
    pub(super) fn into_wire(self) -> (Option<v1::Uint128>, String) {
        match self {
            Self::Id(id) => (number(id.0), String::new()),
            Self::Name(name) => (None, name),
        }
    }
}

/// Encodes a number even if it is zero, because an unset amount or limit means something else.
fn number(number: u128) -> Option<v1::Uint128> {
    Some(u128_to_wire(number).unwrap_or_default())
}

impl From<AccountId> for AccountRef {
    fn from(id: AccountId) -> Self {
        Self::Id(id)
    }
}

impl From<&str> for AccountRef {
    fn from(name: &str) -> Self {
        Self::Name(name.to_owned())
    }
}

impl From<&String> for AccountRef {
    fn from(name: &String) -> Self {
        Self::Name(name.clone())
    }
}

impl From<String> for AccountRef {
    fn from(name: String) -> Self {
        Self::Name(name)
    }
}
