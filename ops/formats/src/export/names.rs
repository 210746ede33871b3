//! The names that an export writes beside the numbers of ledgers, codes and accounts.
//!
//! Each lookup returns empty text if there is no such name.

use std::{collections::HashMap, sync::Arc};

use jangbu_ledger::AccountId;
use jangbu_proto::chart::Charts;

/// The declarations of the exported state, and the names of its accounts.
#[derive(Debug, Default)]
pub struct Names {
    pub charts: Arc<Charts>,
    /// The names of the named accounts. The table of accounts doesn't need them, because its rows have their names.
    pub accounts: HashMap<AccountId, String>,
}

impl Names {
    pub(super) fn ledger(&self, ledger: u32) -> &str {
        self.charts.get(ledger).map_or("", |declaration| declaration.name.as_str())
    }

    pub(super) fn account(&self, id: AccountId) -> &str {
        self.accounts.get(&id).map_or("", String::as_str)
    }

    pub(super) fn account_kind(&self, ledger: u32, code: u16) -> &str {
        let kind = self.charts.get(ledger).and_then(|declaration| declaration.account_kind_with_code(code));
        kind.map_or("", |kind| kind.name.as_str())
    }

    pub(super) fn transfer_kind(&self, ledger: u32, code: u16) -> &str {
        let kind = self.charts.get(ledger).and_then(|declaration| declaration.transfer_kind_with_code(code));
        kind.map_or("", |kind| kind.name.as_str())
    }
}
