//! Finds the names that a response shows beside the numbers of its ledgers, accounts and codes.
//!
//! Invariants
//! * An account's name is shown only if the caller was granted the account's ledger. A refused request can contain the
//!   id of any account.
//! * A reference counts as a name only if it hashes to the account's id.
//! * No account is looked up for a record whose ledger isn't declared, or for an id outside the range of named ids.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::FutureExt as _;
use jangbu_ledger::AccountId;
use jangbu_proto::{
    chart::Charts,
    jangbu::v1::{AccountNames, Declaration, TransferNames},
    names::NamedAccount,
};
use jangbu_raft_store::StateReader;

use super::LedgerService;
use crate::auth::authorization::Authorization;

/// Finds the names for one response. It looks up each account at most once.
pub struct Namer<'a> {
    state: &'a StateReader,
    caller: &'a Authorization,
    /// The accounts that the request named. They needn't exist, or this replica may not have them yet.
    requested: &'a [NamedAccount],
    /// The declarations, once a record has needed them.
    charts: Option<Arc<Charts>>,
    account_names: BTreeMap<AccountId, String>,
}

impl LedgerService {
    /// Returns the namer for the response to a caller whose request has named the `requested` accounts.
    pub fn namer<'a>(&'a self, caller: &'a Authorization, requested: &'a [NamedAccount]) -> Namer<'a> {
        Namer { state: &self.state, caller, requested, charts: None, account_names: BTreeMap::new() }
    }
}

impl Namer<'_> {
    /// Returns the names of an account, or `None` if its ledger isn't declared.
    pub fn account(&mut self, id: AccountId, ledger: u32, code: u16, reference: &str) -> Option<AccountNames> {
        let declaration = self.declaration(ledger)?;
        Some(AccountNames {
            ledger_name: declaration.name.clone(),
            name: if id.has_name(ledger, reference) { reference.to_owned() } else { String::new() },
            kind: declaration.account_kind_with_code(code).map(|kind| kind.name.clone()).unwrap_or_default(),
        })
    }

    /// Returns the names of a transfer, or `None` if its ledger isn't declared.
    pub fn transfer(&mut self, ledger: u32, code: u16, debit: AccountId, credit: AccountId) -> Option<TransferNames> {
        let ledger_name = self.declaration(ledger)?.name.clone();
        let kind = self.transfer_kind(ledger, code);
        let debit_account_name = self.account_name(Some(debit));
        let credit_account_name = self.account_name(Some(credit));
        Some(TransferNames { ledger_name, kind, debit_account_name, credit_account_name })
    }

    /// Returns the name of a kind of transfer. It is empty if the ledger declares no kind with this code.
    pub fn transfer_kind(&mut self, ledger: u32, code: u16) -> String {
        let kind = self.declaration(ledger).and_then(|declaration| declaration.transfer_kind_with_code(code));
        kind.map(|kind| kind.name.clone()).unwrap_or_default()
    }

    /// Returns the name of an account. It is empty if there is no account, or if the account has no name.
    pub fn account_name(&mut self, id: Option<AccountId>) -> String {
        let Some(id) = id.filter(|id| id.is_in_named_range()) else { return String::new() };
        if let Some(name) = self.account_names.get(&id) {
            return name.clone();
        }
        let name = self.stored_name(id).or_else(|| self.requested_name(id)).unwrap_or_default();
        self.account_names.insert(id, name.clone());
        name
    }

    fn stored_name(&self, id: AccountId) -> Option<String> {
        let lookup = self.state.lookup_accounts(vec![id]).now_or_never().expect("all accounts are in memory");
        let account = lookup.ok()?.value.pop()?;
        let reference = account.text.reference();
        let is_shown = self.caller.includes(account.ledger) && id.has_name(account.ledger, reference);
        is_shown.then(|| reference.to_owned())
    }

    fn requested_name(&self, id: AccountId) -> Option<String> {
        self.requested.iter().find(|account| account.id == id).map(|account| account.name.clone())
    }

    fn declaration(&mut self, ledger: u32) -> Option<&Declaration> {
        self.charts.get_or_insert_with(|| self.state.charts()).get(ledger)
    }
}
