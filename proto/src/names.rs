//! Resolves the names in a request to numbers: those of ledgers, accounts and kinds of transfer.
//!
//! The JSON and gRPC parsers pass each name to a [`Resolver`], and return steps that have only numbers. The resolver
//! collects the named accounts, so that the node can open them.
//!
//! Invariants
//! * A name's number depends only on the request, and on the parts of a declaration that never change. A named step
//!   therefore has the fingerprint of its numeric form.
//! * A ledger that the caller wasn't granted gets the same error as a ledger that isn't declared.
//! * A request without names causes no lookup and no allocation.
//! * No error repeats an account's key, or more than the start of a long text.
//!
//! Not here: opening the accounts (`node/src/service/opening.rs`), names in responses (`node/src/service/naming.rs`).

mod key;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use jangbu_ledger::{Account, AccountFlags, AccountId, Name, Text};

use crate::{
    Malformed,
    chart::{Charts, NAME_BYTES_MAX, PAYMENT_KIND, is_word},
    jangbu::v1::Declaration,
    json::shortened,
};

/// The length at which an error stops listing kinds. A gRPC status must fit into the headers of a response.
const LISTED_BYTES_MAX: usize = 600;

/// An account that a request names, with the fields that its kind requires.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedAccount {
    pub id: AccountId,
    pub ledger: u32,
    pub name: String,
    pub code: u16,
    /// The flag that limits the account's balance, if its kind has one.
    pub flags: AccountFlags,
    /// Whether a step must not open the account.
    pub must_exist: bool,
}

impl NamedAccount {
    /// Returns the account as it is before its first transfer, without a timestamp.
    pub fn to_account(&self) -> Account {
        let text = Text::new(&self.name, "").expect("a valid name is a valid reference");
        Account { id: self.id, ledger: self.ledger, code: self.code, flags: self.flags, text, ..Account::default() }
    }

    /// Returns whether the existing account with this id matches its kind. Only fields that never change are compared,
    /// so closing or freezing an account, or changing its overdraft limit, doesn't affect the retry of a step.
    pub fn matches(&self, existing: &Account) -> bool {
        let limit_flags = AccountFlags(existing.flags.0 & AccountFlags::LIMITED.0);
        existing.ledger == self.ledger
            && existing.code == self.code
            && limit_flags == self.flags
            && existing.text.reference() == self.name
    }
}

/// Resolves the names of one request. The default resolver knows no ledger, and so accepts only numbers.
///
/// An error of the type `String` is to be read after the name of a field.
#[derive(Debug, Default)]
pub struct Resolver<'a> {
    charts: Option<&'a Charts>,
    /// The caller's ledgers, or `None` if the caller may use all ledgers.
    granted: Option<&'a [u32]>,
    /// The ledger in which names are resolved.
    ledger: u32,
    /// The declaration of `ledger`, once a name has needed it.
    declaration: Option<&'a Declaration>,
    accounts: Vec<NamedAccount>,
    /// The ids of the accounts without a key, by ledger and code. Most steps of a request repeat these accounts.
    keyless_ids: BTreeMap<(u32, u16), AccountId>,
    has_unknown_name: bool,
}

impl<'a> Resolver<'a> {
    /// Creates a resolver for a caller that was `granted` these ledgers, or all ledgers if that is `None`.
    pub fn new(charts: &'a Charts, granted: Option<&'a [u32]>) -> Resolver<'a> {
        Resolver { charts: Some(charts), granted, ..Resolver::default() }
    }

    /// Selects the ledger of the names that follow, and returns its number. The ledger is given either by its `number`
    /// or by its `name`. The other argument must be 0 or empty.
    #[inline]
    pub fn select_ledger(&mut self, number: u32, name: &str) -> Result<u32, String> {
        let number = if name.is_empty() { number } else { self.number_of_ledger(number, name)? };
        if number != self.ledger {
            self.ledger = number;
            self.declaration = None;
        }
        Ok(number)
    }

    /// Returns the id of a named account in the selected ledger, and adds the account to [`Self::into_accounts`].
    pub fn account(&mut self, name: &str) -> Result<AccountId, String> {
        if name.len() > NAME_BYTES_MAX {
            return Err(format!("must not be longer than {NAME_BYTES_MAX} bytes"));
        }
        let (kind_name, key) = match name.split_once(':') {
            Some((kind_name, key)) => (kind_name, Some(key)),
            None => (name, None),
        };
        let declaration = self.declaration()?;
        let Some(kind) = declaration.account_kind(kind_name) else {
            let known = declaration.accounts.iter().filter(|kind| !kind.numeric).map(|kind| kind.name.as_str());
            return Err(self.unknown_kind(declaration, "account", kind_name, known));
        };
        if kind.numeric {
            return Err(format!("the kind `{kind_name}` has an explicit code, so its accounts have ids and no names"));
        }
        key::check(kind, key)?;

        let ledger = self.ledger;
        let code = declared_code(kind.code);
        if key.is_none()
            && let Some(id) = self.keyless_ids.get(&(ledger, code))
        {
            return Ok(*id);
        }
        let id = AccountId::named(ledger, name);
        if key.is_none() {
            self.keyless_ids.insert((ledger, code), id);
        }
        let flags = if kind.is_limited() { AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS } else { AccountFlags::NONE };
        self.accounts.push(NamedAccount {
            id,
            ledger,
            name: name.to_owned(),
            code,
            flags,
            must_exist: kind.must_exist,
        });
        Ok(id)
    }

    /// Returns the code of a kind of account in the selected ledger. The kind's accounts may be named or numeric.
    pub fn account_code(&mut self, kind_name: &str) -> Result<u16, String> {
        let declaration = self.declaration()?;
        let Some(kind) = declaration.account_kind(kind_name) else {
            let known = declaration.accounts.iter().map(|kind| kind.name.as_str());
            return Err(self.unknown_kind(declaration, "account", kind_name, known));
        };
        Ok(declared_code(kind.code))
    }

    /// Returns the code of a kind of transfer in the selected ledger.
    pub fn transfer_code(&mut self, kind_name: &str) -> Result<u16, String> {
        let declaration = self.declaration()?;
        let Some(kind) = declaration.transfer_kind(kind_name) else {
            let known = declaration.transfers.iter().map(|kind| kind.name.as_str());
            return Err(self.unknown_kind(declaration, "transfer", kind_name, known));
        };
        Ok(declared_code(kind.code))
    }

    /// Returns whether a name was refused that a newer declaration could have.
    pub fn has_unknown_name(&self) -> bool {
        self.has_unknown_name
    }

    /// Returns the named accounts in the order of the request. An account may be listed more than once.
    pub fn into_accounts(self) -> Vec<NamedAccount> {
        self.accounts
    }

    /// Returns the code of an item or a split, which may have a `code` or a `kind`. If it has neither, but
    /// `has_default` is set, its kind follows from the item's name.
    ///
    /// Only a leg to a named account has a default. A captured item without sources has none, because it is a held
    /// item, which keeps its code.
    #[inline]
    pub(crate) fn leg_code(
        &mut self,
        code: Option<u16>,
        kind: Option<&str>,
        has_default: bool,
        item: &Name,
    ) -> Result<Option<u16>, Malformed> {
        let resolved = match (code, kind) {
            (Some(_), Some(_)) => Err("must not be set together with `code`".to_owned()),
            (None, Some(kind)) => self.transfer_code(kind),
            (None, None) if has_default => self.default_code(item),
            (_, None) => return Ok(code),
        };
        resolved.map(Some).map_err(|reason| Malformed::new("kind", reason))
    }

    fn default_code(&mut self, item: &Name) -> Result<u16, String> {
        let kind = match item.as_str().split_once(':') {
            Some((kind, _)) => kind,
            None if item.is_empty() => PAYMENT_KIND,
            None => item.as_str(),
        };
        self.transfer_code(kind).map_err(|reason| format!("defaults to the item's name, but {reason}"))
    }

    fn number_of_ledger(&mut self, number: u32, name: &str) -> Result<u32, String> {
        if number != 0 {
            return Err("must not be set together with `ledger`".to_owned());
        }
        if !is_word(name) {
            return Err(format!("`{}` is not a ledger's name, which must match [a-z][a-z0-9_]*", shortened(name)));
        }
        let found = self.charts.and_then(|charts| charts.named(name));
        Ok(self.visible(found, &format_args!("`{name}`"))?.number)
    }

    /// Returns the declaration of the selected ledger.
    fn declaration(&mut self) -> Result<&'a Declaration, String> {
        if let Some(declaration) = self.declaration {
            return Ok(declaration);
        }
        let ledger = self.ledger;
        let found = self.charts.and_then(|charts| charts.get(ledger));
        let declaration = self.visible(found, &ledger).map_err(|reason| format!("is a name, but {reason}"))?;
        self.declaration = Some(declaration);
        Ok(declaration)
    }

    /// Returns a declaration that was `found`, if the caller was granted its ledger.
    fn visible(
        &mut self,
        found: Option<&'a Declaration>,
        ledger: &dyn std::fmt::Display,
    ) -> Result<&'a Declaration, String> {
        if let Some(declaration) = found
            && self.granted.is_none_or(|granted| granted.contains(&declaration.number))
        {
            return Ok(declaration);
        }
        self.has_unknown_name = true;
        Err(format!("ledger {ledger} isn't declared, or isn't granted to the caller; see `jangbu ledger apply`"))
    }

    fn unknown_kind<'k>(
        &mut self,
        declaration: &Declaration,
        record: &str,
        kind: &str,
        known: impl Iterator<Item = &'k str>,
    ) -> String {
        self.has_unknown_name = true;
        let mut list = known.collect::<Vec<_>>().join(", ");
        if list.len() > LISTED_BYTES_MAX {
            list.truncate(list.floor_char_boundary(LISTED_BYTES_MAX));
            list.push('…');
        }
        let advice = if list.is_empty() { "it has none".to_owned() } else { format!("use one of {list}") };
        format!("`{}` is not a kind of {record} in ledger `{}`; {advice}", shortened(kind), declaration.name)
    }
}

fn declared_code(code: u32) -> u16 {
    u16::try_from(code).expect("the codes of a declaration were checked before it was stored")
}
