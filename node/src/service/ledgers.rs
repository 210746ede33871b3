//! Serves the declarations of ledgers: lists them, resolves a request's names by them, and reads a named account.
//!
//! Invariants
//! * A name is reported as unknown, and the cluster's version as too low, only after a linearizable read. A lagging
//!   replica therefore never refuses a request that the leader would accept.
//! * A caller learns nothing about the declarations of ledgers that it wasn't granted.
//!
//! Not here: the rules for names (`proto/src/names.rs`), opening accounts (`opening.rs`).

use jangbu_ledger::Account;
use jangbu_proto::{
    Malformed,
    convert::Consistency,
    jangbu::v1::{self, Declaration},
    names::{NamedAccount, Resolver},
    reason,
};
use jangbu_raft_store::control::VERSION_WITH_NAMES;

use super::{CallContext, LedgerService, opening::mismatch};
use crate::{error::CallError, group::read_index::ReadAt};

/// A parsed request that has only numbers, and the accounts that it had named.
#[derive(Debug)]
pub struct Resolved<T> {
    pub value: T,
    pub accounts: Vec<NamedAccount>,
}

impl LedgerService {
    /// Returns the declarations of the caller's ledgers, in the order of their numbers.
    pub async fn list_ledgers(
        &self,
        call: &CallContext,
        consistency: Consistency,
    ) -> Result<(ReadAt, Vec<Declaration>), CallError> {
        let (at, _) = self.lookup_accounts(call, consistency, Vec::new()).await?;
        let charts = self.state.charts();
        let granted = charts.iter().filter(|declaration| call.caller.includes(declaration.number));
        Ok((at, granted.cloned().collect()))
    }

    /// Parses a message with a resolver for the caller's ledgers. Blocks on a quorum if a name is unknown here.
    ///
    /// The message is freed before the call proceeds, because it is larger than what admission counts for a write.
    pub async fn resolve<M, T>(
        &self,
        call: &CallContext,
        message: M,
        parse: impl Fn(&M, &mut Resolver<'_>) -> Result<T, Malformed>,
    ) -> Result<Resolved<T>, CallError> {
        let mut has_caught_up = false;
        loop {
            let charts = self.state.charts();
            let mut resolver = Resolver::new(&charts, call.caller.ledgers());
            match parse(&message, &mut resolver) {
                Ok(value) => return Ok(Resolved { value, accounts: resolver.into_accounts() }),
                Err(malformed) if has_caught_up || !resolver.has_unknown_name() => return Err(malformed.into()),
                Err(_) => {}
            }
            // The future is boxed, so that the usual request doesn't carry its state.
            Box::pin(self.catch_up(call)).await?;
            has_caught_up = true;
            self.check_version(VERSION_WITH_NAMES, "names require")?;
        }
    }

    /// Fails if this replica's cluster version is below `required`. The message begins with `feature_requires`.
    pub(super) fn check_version(&self, required: u32, feature_requires: &str) -> Result<(), CallError> {
        if self.state.version() >= required {
            return Ok(());
        }
        let advice = "upgrade all nodes, and then run `jangbu upgrade finalize`";
        let message = format!("{feature_requires} cluster version {required}: {advice}");
        Err(CallError::precondition(reason::WRONG_VERSION, message))
    }

    /// Returns the number of a ledger that is given by its `number` or by its `name`. `field` is the path for an error.
    pub async fn resolve_ledger(
        &self,
        call: &CallContext,
        field: &str,
        number: u32,
        name: &str,
    ) -> Result<u32, CallError> {
        if name.is_empty() {
            return Ok(number);
        }
        let resolved = self.resolve(call, (), |(), names| {
            names.select_ledger(number, name).map_err(|reason| Malformed::new(field, reason))
        });
        Ok(resolved.await?.value)
    }

    /// Resolves the name of one account. `ledger_field` is the path for an error in the ledger's name.
    pub async fn resolve_account(
        &self,
        call: &CallContext,
        ledger_field: &str,
        account: v1::NamedAccount,
    ) -> Result<NamedAccount, CallError> {
        let ledger = self.resolve_ledger(call, ledger_field, account.ledger, &account.ledger_name).await?;
        let resolved = self.resolve(call, account, |account, names| {
            let id = names.select_ledger(ledger, "").and_then(|_| names.account(&account.name));
            id.map_err(|reason| Malformed::new("name", reason))
        });
        Ok(resolved.await?.accounts.pop().expect("one name, one account"))
    }

    /// Returns a named account. If it hasn't been opened, it has zero balances and the timestamp 0. Fails if the
    /// account doesn't match its kind, because it could be overdrawn without anyone noticing.
    pub async fn get_named_account(
        &self,
        call: &CallContext,
        consistency: Consistency,
        named: &NamedAccount,
    ) -> Result<(ReadAt, Account), CallError> {
        let (at, found) = self.lookup_accounts(call, consistency, vec![named.id]).await?;
        match found.into_iter().find(|account| account.ledger == named.ledger) {
            Some(account) if named.matches(&account) => Ok((at, account)),
            Some(_) => Err(mismatch(named)),
            None => Ok((at, named.to_account())),
        }
    }

    /// Blocks on a quorum until this replica has applied all that is committed. It is admitted as a read.
    pub(super) async fn catch_up(&self, call: &CallContext) -> Result<(), CallError> {
        self.lookup_accounts(call, Consistency::Linearizable, Vec::new()).await?;
        Ok(())
    }
}
