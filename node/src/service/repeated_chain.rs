//! Recognises the retry of a linked chain that was created before, and answers `exists` for each of its events.
//!
//! The ledger answers `exists` to the first event of such a chain and `linked_event_failed` to the others, which reads
//! as if the chain had failed. So the others are looked up, and compared with what was sent as the ledger itself
//! compares.
//!
//! Invariants
//! * An event gets `exists` only if it stands in the ledger with the same body.
//! * If that can't be found out, the outcome is unknown: no answer says that nothing stands.

use std::collections::BTreeMap;

use jangbu_ledger::{
    Account, AccountId, CreateAccountStatus, CreateResult, CreateTransferStatus, Transfer, TransferFlags, TransferId,
};
use jangbu_proto::{
    batch::Operation,
    convert::{Consistency, CreateStatus, record_ids, results_of, unpack_accounts, unpack_transfers},
    request::PackedRequest,
    retried_chain,
};

use super::{CallContext, Created, LedgerService};
use crate::error::CallError;

/// The result of one event, whichever kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EventOutcome {
    /// The name of its status.
    pub status: &'static str,
    pub timestamp: u64,
}

impl EventOutcome {
    /// Whether the event stands in the ledger, by this request or an earlier one.
    pub fn stands(&self) -> bool {
        self.status == CreateTransferStatus::Created.name() || self.status == CreateTransferStatus::Exists.name()
    }
}

impl LedgerService {
    /// Creates accounts or transfers, and returns the outcome of each event. Blocks on a quorum; for a chain that was
    /// sent before, twice.
    pub async fn create_or_find(
        &self,
        call: &CallContext,
        request: PackedRequest,
    ) -> Result<(Created, Vec<EventOutcome>), CallError> {
        let (operation, records) = (request.operation, request.records.clone());
        let created = self.create(call, request).await?;
        let outcomes = match operation {
            Operation::CreateAccounts => self.find_accounts(call, unpack_accounts(&records).collect(), &created).await,
            Operation::CreateTransfers => {
                self.find_transfers(call, unpack_transfers(&records).collect(), &created).await
            }
        };
        // The request itself was answered: only what stood before isn't known.
        let outcomes = outcomes.map_err(|_| CallError::OutcomeUnknown { ids: record_ids(&records).collect() })?;
        Ok((created, outcomes))
    }

    async fn find_accounts(
        &self,
        call: &CallContext,
        events: Vec<Account>,
        created: &Created,
    ) -> Result<Vec<EventOutcome>, CallError> {
        let mut results = results::<CreateAccountStatus>(created)?;
        let unresolved = retried_chain::unresolved(&events, &results);
        if !unresolved.is_empty() {
            let ids: Vec<AccountId> = unresolved.iter().map(|index| events[*index].id).collect();
            let (_, found) = self.lookup_accounts(call, Consistency::Linearizable, ids).await?;
            let found: BTreeMap<AccountId, Account> = found.into_iter().map(|found| (found.id, found)).collect();
            for index in unresolved {
                let existing = found.get(&events[index].id);
                let existing = existing
                    .filter(|existing| events[index].status_of_repetition(existing) == CreateAccountStatus::Exists);
                if let Some(Account { timestamp, .. }) = existing {
                    results[index] = CreateResult { status: CreateAccountStatus::Exists, timestamp: *timestamp };
                }
            }
        }
        let outcome = |result: CreateResult<CreateAccountStatus>| EventOutcome {
            status: result.status.name(),
            timestamp: result.timestamp,
        };
        Ok(results.into_iter().map(outcome).collect())
    }

    async fn find_transfers(
        &self,
        call: &CallContext,
        events: Vec<Transfer>,
        created: &Created,
    ) -> Result<Vec<EventOutcome>, CallError> {
        let mut results = results::<CreateTransferStatus>(created)?;
        let unresolved = retried_chain::unresolved(&events, &results);
        if !unresolved.is_empty() {
            let ids = unresolved.iter().flat_map(|index| [events[*index].id, events[*index].pending_id]);
            let ids: Vec<TransferId> = ids.filter(|id| *id != TransferId::ZERO).collect();
            let (_, found) = self.lookup_transfers(call, Consistency::Linearizable, ids).await?;
            let found: BTreeMap<TransferId, Transfer> = found.into_iter().map(|found| (found.id, found)).collect();
            for index in unresolved {
                if let Some(timestamp) = repeats(&events[index], &found) {
                    results[index] = CreateResult { status: CreateTransferStatus::Exists, timestamp };
                }
            }
        }
        let outcome = |result: CreateResult<CreateTransferStatus>| EventOutcome {
            status: result.status.name(),
            timestamp: result.timestamp,
        };
        Ok(results.into_iter().map(outcome).collect())
    }
}

/// The timestamp of the transfer that this event repeats, if it does.
fn repeats(event: &Transfer, found: &BTreeMap<TransferId, Transfer>) -> Option<u64> {
    let existing = found.get(&event.id)?;
    let resolves = TransferFlags::POST_PENDING_TRANSFER.with(TransferFlags::VOID_PENDING_TRANSFER);
    // Only a post or void has one; any other is compared without.
    let pending = match event.flags.intersects(resolves) {
        true => found.get(&event.pending_id)?,
        false => existing,
    };
    let status = event.status_of_repetition(existing, || pending);
    (status == CreateTransferStatus::Exists).then_some(existing.timestamp)
}

fn results<S: CreateStatus>(created: &Created) -> Result<Vec<CreateResult<S>>, CallError> {
    results_of(&created.reply).map_err(|malformed| CallError::internal(malformed.to_string()))
}

#[cfg(test)]
mod tests {
    use jangbu_ledger::{AccountId, Amount};

    use super::*;

    #[test]
    fn an_event_repeats_what_stands_only_with_the_same_body() {
        let held = Transfer {
            id: TransferId(1),
            debit_account_id: AccountId(10),
            credit_account_id: AccountId(20),
            amount: Amount(100),
            ledger: 700,
            code: 1,
            flags: TransferFlags::PENDING,
            timestamp: 5,
            ..Transfer::default()
        };
        let (id, pending_id, flags) = (TransferId(2), TransferId(1), TransferFlags::POST_PENDING_TRANSFER);
        let posted = Transfer { id, pending_id, flags, timestamp: 6, ..held };
        let found = BTreeMap::from([(held.id, held), (posted.id, posted)]);
        assert_eq!(repeats(&Transfer { timestamp: 0, ..held }, &found), Some(5));
        assert_eq!(repeats(&Transfer { amount: Amount(99), ..held }, &found), None);
        assert_eq!(repeats(&Transfer { id: TransferId(3), ..held }, &found), None);
        // What a post leaves out is that of the pending transfer.
        let post = Transfer { id, pending_id, flags, amount: Amount::MAX, ..Transfer::default() };
        assert_eq!(repeats(&post, &found), Some(6));
        assert_eq!(repeats(&Transfer { amount: Amount(1), ..post }, &found), None);
    }
}
