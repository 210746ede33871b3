//! Replays the accounts that nodes have opened for names.
//!
//! No response has the log time of an opening, so it is taken from the final state.
//!
//! Invariants
//! * An opened account has the fields of its kind.
//! * A step opens only the accounts that it needs, which excludes optional sources and `must_exist` kinds. It may do so
//!   whatever its response is, even "nothing was done".
//! * When the ledger executes a new named step, all accounts that the step needs are open.

use super::{
    Auditor, ReplayItem,
    chart::{self, NAMING_CLIENT, NamedAccount, OPENING_CLIENT},
    records::*,
};

pub const NAME: &str = "names_open_their_accounts";

/// Returns whether a node has created this account for a name.
pub(super) fn was_opened(account: &Account) -> bool {
    matches!(account.author, Some(Author(NAMING_CLIENT | OPENING_CLIENT)))
}

/// Returns the accounts that the named form of these steps must open.
fn needed_accounts(steps: &[Step]) -> Vec<AccountId> {
    let mut ids = Vec::new();
    for step in steps {
        let (Action::Pay(items) | Action::Hold { items, .. } | Action::Capture(items)) = &step.body.action else {
            continue;
        };
        for item in items {
            let required = (0..item.sources.len()).filter(|index| !chart::is_optional_source(item, *index));
            ids.extend(required.map(|index| item.sources[index].account_id));
            ids.extend(item.to);
            ids.extend(item.splits.iter().map(|split| split.account_id));
        }
    }
    ids.retain(|id| NamedAccount::find(*id).is_some_and(|named| !named.kind.must_exist));
    ids
}

impl Auditor<'_> {
    pub(super) fn find_openings(&self) -> Vec<ReplayItem> {
        let opened = self.books.accounts.iter().enumerate().filter(|(_, account)| was_opened(account));
        opened.map(|(index, account)| ReplayItem::Opening { timestamp: account.timestamp, account: index }).collect()
    }

    /// Creates an opened account in the model from its kind. The comparison of the final states checks its fields.
    pub(super) fn replay_opening(&mut self, timestamp: u64, index: usize) {
        let stored = self.books.accounts[index];
        let named = NamedAccount::find(AccountId(stored.id));
        let Some(named) = named.filter(|named| self.model.has_names && self.was_requested(named, timestamp)) else {
            let text = format!("account {} was opened at log time {timestamp}, but no call explains that", stored.id);
            return self.violate(NAME, None, text);
        };
        self.model.author = Author(if named.kind.must_exist { OPENING_CLIENT } else { NAMING_CLIENT });
        self.model.create_accounts(timestamp, &[named.to_account()]);
    }

    /// Returns whether a call that began in time needs this account. Explicit openings aren't in the history, so only
    /// their author shows them.
    fn was_requested(&self, named: &NamedAccount, timestamp: u64) -> bool {
        if named.kind.must_exist {
            return true;
        }
        let id = named.id();
        self.history.iter().filter(|call| call.client == NAMING_CLIENT).any(|call| {
            let Op::CreateSteps(steps) = &call.op else { return false };
            needed_accounts(steps).contains(&id) && self.responses.newest_before(call.invoked_ns).timestamp < timestamp
        })
    }

    /// Checks that the model has the accounts of a group that `call` has sent, if it was sent with names. A stored
    /// result needs no accounts, so a node returns it even if a limit prevents their opening.
    pub(super) fn check_accounts_are_open(&mut self, call: usize, members: &[Step]) {
        if self.history[call].client != NAMING_CLIENT || !self.model.is_undecided(members) {
            return;
        }
        if let Some(id) = needed_accounts(members).into_iter().find(|id| self.model.account(id.0).is_none()) {
            self.violate(NAME, Some(call), format!("a named step was executed before account {} was opened", id.0));
        }
    }
}
