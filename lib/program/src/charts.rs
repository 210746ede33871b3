//! Reads the cluster's declarations and the names of accounts, and resolves a ledger that an option names.
//!
//! Invariants
//! * An account's reference counts as its name only if it hashes to the account's id.
//!
//! Not here: the declarations' types (`jangbu_proto::chart`), and their file format (`ops/cli/src/ledger/declaration`).

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    str::FromStr,
};

use jangbu_client::{Client, ClientError, EVENTS_MAX};
use jangbu_ledger::{Account, AccountId};
use jangbu_proto::chart::{self, Charts};

use crate::failure::Failure;

/// The message with which the hidden option `--names` fails.
pub const NAMES_FILE_REMOVED: &str = "--names was removed, because ledgers are now declared in the cluster; convert \
    the file with `jangbu ledger from-names FILE`, review the result, and apply it with `jangbu ledger apply`";

/// Reads the declarations of the ledgers that the client was granted.
pub async fn read(client: &Client) -> Result<Charts, ClientError> {
    Ok(client.ledgers().await?.into_iter().collect())
}

/// Returns the account's name, such as `wallet:alice`, if it is a named account.
pub fn name_of(account: &Account) -> Option<&str> {
    let reference = account.text.reference();
    account.id.has_name(account.ledger, reference).then_some(reference)
}

/// Reads the names of those accounts that exist and have a name. It makes no call if no id is in the named range.
pub async fn account_names(
    client: &Client,
    ids: impl IntoIterator<Item = AccountId>,
) -> Result<BTreeMap<AccountId, String>, ClientError> {
    let distinct: BTreeSet<AccountId> = ids.into_iter().filter(|id| id.is_in_named_range()).collect();
    let ids = Vec::from_iter(distinct);
    let mut names = BTreeMap::new();
    for batch in ids.chunks(EVENTS_MAX) {
        for account in client.lookup_accounts(batch).await?.value {
            if let Some(name) = name_of(&account) {
                names.insert(account.id, name.to_owned());
            }
        }
    }
    Ok(names)
}

/// A ledger as an option gives it: by its number, or by its declared name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LedgerArgument {
    Number(u32),
    Name(String),
}

impl LedgerArgument {
    /// Returns the ledger's number. A number needn't be declared.
    pub fn resolve(&self, charts: &Charts) -> Result<u32, Failure> {
        match self {
            LedgerArgument::Number(number) => Ok(*number),
            LedgerArgument::Name(name) => charts.named(name).map(|declaration| declaration.number).ok_or_else(|| {
                Failure::usage(format!("ledger `{name}` isn't declared, or you don't have access to it")).advise(
                    "check `jangbu ledger list`, or declare the ledger with `jangbu ledger apply`; an upgraded cluster \
                     first needs `jangbu upgrade finalize`",
                )
            }),
        }
    }

    /// Returns the ledger's number. It reads the declarations only if the ledger is given by its name.
    pub async fn look_up(&self, client: &Client) -> Result<u32, Failure> {
        match self {
            LedgerArgument::Number(number) => Ok(*number),
            LedgerArgument::Name(_) => self.resolve(&read(client).await?),
        }
    }
}

impl FromStr for LedgerArgument {
    type Err = String;

    fn from_str(text: &str) -> Result<LedgerArgument, String> {
        if chart::is_word(text) {
            return Ok(LedgerArgument::Name(text.to_owned()));
        }
        text.parse().map(LedgerArgument::Number).map_err(|_| {
            format!("`{text}` is not a ledger: use its number, or its declared name in lower case, such as eur")
        })
    }
}

impl fmt::Display for LedgerArgument {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LedgerArgument::Number(number) => number.fmt(f),
            LedgerArgument::Name(name) => name.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use jangbu_ledger::Text;

    use super::*;

    #[test]
    fn a_reference_is_a_name_only_if_it_hashes_to_the_id() {
        let id = AccountId::named(978, "wallet:alice");
        let account =
            |ledger, reference| Account { id, ledger, text: Text::new(reference, "").unwrap(), ..Account::default() };
        assert_eq!(name_of(&account(978, "wallet:alice")), Some("wallet:alice"));
        assert_eq!(name_of(&account(978, "wallet:bob")), None);
        assert_eq!(name_of(&account(410, "wallet:alice")), None);
    }
}
