//! Corrects the results of a retried chain of linked events (accounts or transfers), so that each event gets the status
//! that it would get if it were sent alone.
//!
//! The ledger aborts a chain at the first event whose id exists, and returns `linked_event_failed` for the others. That
//! wrongly suggests that they were never created. So this module looks up the later events, and compares them as the
//! ledger would. An event that is found gets `exists` if it matches the stored record, and otherwise the status that
//! names the first field that differs.
//!
//! Invariants
//! * An event gets `exists` only if it was already in the ledger with the same fields. A duplicate of an earlier event
//!   in the same chain doesn't qualify, because the ledger rolls that event back.
//! * The lookup runs after the write, so it can find a record that another request created in the meantime. Such a
//!   record is ignored, because its timestamp is later than the event's. An imported record is the exception: it has a
//!   historical timestamp, so it isn't ignored, and the event can wrongly get `exists`.
//! * Events are compared only with records in ledgers to which the caller has access.
//! * The extra lookup happens only if the request contains a retried chain.

use std::collections::BTreeMap;

use jangbu_ledger::{
    Account, AccountFlags, AccountId, CreateAccountStatus, CreateTransferStatus, Transfer, TransferFlags, TransferId,
};
use jangbu_proto::{
    batch::{EventResult, Operation, Packed, Replies, RepliesBuilder, ReplyView},
    convert::Consistency,
};

use super::{CallContext, EventStatus, LedgerService};
use crate::error::CallError;

/// The code of `linked_event_failed`, which is the same for accounts and transfers.
const LINKED_EVENT_FAILED: u32 = CreateTransferStatus::LinkedEventFailed.code();

/// The status of an event whose id exists, and the timestamp of the existing record.
#[derive(Debug, PartialEq, Eq)]
struct Repetition {
    status: u32,
    timestamp: u64,
}

pub(super) fn has_failed_chain(reply: &ReplyView) -> bool {
    reply.exceptions().any(|exception| exception.result.status == LINKED_EVENT_FAILED)
}

impl LedgerService {
    /// Returns the corrected reply to `packed`. Blocks on a quorum if it repeats a chain.
    pub(super) async fn correct_repeated_chains(
        &self,
        call: &CallContext,
        operation: Operation,
        packed: &Packed,
        reply: ReplyView,
    ) -> Result<ReplyView, CallError> {
        let mut results: Vec<EventResult> = reply.results().collect();
        let Doubtful { unresolved, undone } = find_doubtful(operation, packed, &results);
        if unresolved.is_empty() && undone.is_empty() {
            return Ok(reply);
        }

        // The events of a request have consecutive timestamps, and the reply has that of the last event.
        let last = results.len() - 1;
        let timestamp_of = |index: usize| reply.timestamp - (last - index) as u64;
        for index in undone {
            results[index] = EventResult { status: LINKED_EVENT_FAILED, timestamp: timestamp_of(index) };
        }

        let repetitions = match operation {
            _ if unresolved.is_empty() => Vec::new(),
            Operation::CreateAccounts => self.compare_accounts(call, packed, &unresolved).await?,
            Operation::CreateTransfers => self.compare_transfers(call, packed, &unresolved).await?,
            Operation::CreateSteps => unreachable!("steps are never linked"),
        };
        for (index, repetition) in unresolved.into_iter().zip(repetitions) {
            // The lookup reads a later state, which may have records that were created after this event.
            if let Some(Repetition { status, timestamp }) = repetition
                && timestamp < timestamp_of(index)
            {
                results[index].status = status;
                if EventStatus::from_code(operation, status).existed_already() {
                    results[index].timestamp = timestamp;
                }
            }
        }

        let mut replies = RepliesBuilder::new();
        replies.push(reply.timestamp, results.into_iter());
        Ok(Replies::parse(replies.finish()).expect("it was built here").into_views().remove(0))
    }

    /// Looks up the accounts at these indexes of a request, and compares each with its stored record, if it has one.
    async fn compare_accounts(
        &self,
        call: &CallContext,
        packed: &Packed,
        indexes: &[usize],
    ) -> Result<Vec<Option<Repetition>>, CallError> {
        let events: Vec<Account> = packed.accounts().collect();
        let ids: Vec<AccountId> = indexes.iter().map(|index| events[*index].id).collect();
        let (_, found) = self.lookup_accounts(call, Consistency::Linearizable, ids).await?;
        let found: BTreeMap<AccountId, Account> = found.into_iter().map(|found| (found.id, found)).collect();
        Ok(indexes.iter().map(|index| compare_account(&events[*index], &found)).collect())
    }

    /// Looks up the transfers at these indexes of a request, and compares each with its stored record, if it has one.
    async fn compare_transfers(
        &self,
        call: &CallContext,
        packed: &Packed,
        indexes: &[usize],
    ) -> Result<Vec<Option<Repetition>>, CallError> {
        let events: Vec<Transfer> = packed.transfers().collect();
        let ids = indexes.iter().flat_map(|index| [events[*index].id, events[*index].named_id()]);
        let ids: Vec<TransferId> = ids.filter(|id| *id != TransferId::ZERO).collect();
        let (_, found) = self.lookup_transfers(call, Consistency::Linearizable, ids).await?;
        let found: BTreeMap<TransferId, Transfer> = found.into_iter().map(|found| (found.id, found)).collect();
        Ok(indexes.iter().map(|index| compare_transfer(&events[*index], &found)).collect())
    }
}

/// The indexes of events whose status would mislead.
#[derive(Default)]
struct Doubtful {
    /// These events failed because an earlier event of their chain has an id that exists.
    unresolved: Vec<usize>,
    /// These events repeat the id of an earlier event of their own chain. Their status says that the id is taken, but
    /// the earlier event was undone with the chain.
    undone: Vec<usize>,
}

/// Walks through the chains of a request, and finds the events whose status must be corrected.
fn find_doubtful(operation: Operation, packed: &Packed, results: &[EventResult]) -> Doubtful {
    let ids: Vec<u128> = packed.ids().collect();
    let linked: Vec<bool> = match operation {
        Operation::CreateAccounts => {
            packed.accounts().map(|event| event.flags.contains(AccountFlags::LINKED)).collect()
        }
        Operation::CreateTransfers => {
            packed.transfers().map(|event| event.flags.contains(TransferFlags::LINKED)).collect()
        }
        Operation::CreateSteps => unreachable!("steps are never linked"),
    };

    let mut doubtful = Doubtful::default();
    let mut chain_start = 0;
    let mut follows_taken_id = false;
    for (index, result) in results.iter().enumerate() {
        let status = EventStatus::from_code(operation, result.status);
        if follows_taken_id && result.status == LINKED_EVENT_FAILED {
            doubtful.unresolved.push(index);
        } else if status.is_id_taken() && ids[chain_start..index].contains(&ids[index]) {
            doubtful.undone.push(index);
        }

        if !linked[index] {
            // This event ends its chain.
            chain_start = index + 1;
            follows_taken_id = false;
        } else if status.is_id_taken() {
            follows_taken_id = true;
        }
    }
    doubtful
}

fn compare_account(event: &Account, found: &BTreeMap<AccountId, Account>) -> Option<Repetition> {
    let existing = found.get(&event.id)?;
    // The account may have been closed or reopened between the write and the lookup.
    let open = |account: &Account| Account { flags: account.flags.without(AccountFlags::CLOSED), ..account.clone() };
    let status: CreateAccountStatus = open(event).status_of_repetition(&open(existing));
    Some(Repetition { status: status.code(), timestamp: existing.timestamp })
}

/// Compares a transfer with the stored one of the same id, if there is one. `found` also has the transfer that a post,
/// void or refund names, from which the event inherits its unset fields.
fn compare_transfer(event: &Transfer, found: &BTreeMap<TransferId, Transfer>) -> Option<Repetition> {
    // The ledger refuses such an event before it compares anything, although a lookup finds the leg.
    if event.id.is_reserved() || event.named_id().is_reserved() {
        return None;
    }
    let existing = found.get(&event.id)?;
    let has_pending = event.named_id() != TransferId::ZERO && event.named_id() == existing.named_id();
    let pending = if has_pending { found.get(&event.named_id())? } else { existing };
    let status = event.status_of_repetition(existing, || pending);
    Some(Repetition { status: status.code(), timestamp: existing.timestamp })
}

#[cfg(test)]
mod tests {
    use jangbu_ledger::{Amount, CreateTransferStatus::*, Text};

    use super::*;

    #[test]
    fn only_events_after_an_existing_id_of_their_chain_are_looked_up() {
        let linked = TransferFlags::LINKED;
        let last = TransferFlags::NONE;
        let chains: [&[_]; 5] = [
            &[(linked, Exists), (linked, LinkedEventFailed), (last, LinkedEventFailed)],
            &[(last, Exists)],
            &[(linked, LinkedEventFailed), (last, Exists)],
            &[(linked, ExceedsCredits), (last, LinkedEventFailed)],
            &[(linked, ExistsWithDifferentAmount), (linked, LinkedEventFailed), (linked, LinkedEventChainOpen)],
        ];
        let mut transfers = Vec::new();
        let mut results = Vec::new();
        for (id, (flags, status)) in (1..).zip(chains.concat()) {
            transfers.push(Transfer { id: TransferId(id), flags, ..Transfer::default() });
            results.push(EventResult { status: status.code(), timestamp: 1 });
        }
        assert_eq!(
            find_doubtful(Operation::CreateTransfers, &Packed::of_transfers(&transfers), &results).unresolved,
            [1, 2, 9]
        );
    }

    #[test]
    fn an_account_that_was_closed_or_frozen_since_exists() {
        let event = Account { id: AccountId(1), ledger: 1, code: 1, ..Account::default() };
        let flags = AccountFlags::CLOSED.with(AccountFlags::FROZEN);
        let found = BTreeMap::from([(event.id, Account { flags, timestamp: 5, limit: Amount(9), ..event.clone() })]);
        assert_eq!(
            compare_account(&event, &found),
            Some(Repetition { status: CreateAccountStatus::Exists.code(), timestamp: 5 })
        );
        let changed = compare_account(&Account { code: 2, ..event }, &found);
        assert_eq!(
            changed,
            Some(Repetition { status: CreateAccountStatus::ExistsWithDifferentCode.code(), timestamp: 5 })
        );
    }

    #[test]
    fn an_event_with_the_id_of_a_leg_is_not_compared_with_that_leg() {
        let event = Transfer { id: TransferId::of_leg(5), ..Transfer::default() };
        assert_eq!(compare_transfer(&event, &BTreeMap::from([(event.id, event.clone())])), None);
    }

    #[test]
    fn a_transfer_exists_only_with_the_same_body() {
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
        let id = TransferId(2);
        let pending_id = TransferId(1);
        let flags = TransferFlags::POST_PENDING_TRANSFER;
        let posted = Transfer { id, pending_id, flags, timestamp: 6, ..held.clone() };
        let refund = Transfer {
            id: TransferId(4),
            pending_id: id,
            flags: TransferFlags::REFUND,
            amount: Amount::MAX,
            ..Transfer::default()
        };
        let refunded = Transfer {
            id: refund.id,
            debit_account_id: held.credit_account_id,
            credit_account_id: held.debit_account_id,
            pending_id: id,
            flags: refund.flags,
            timestamp: 7,
            ..held.clone()
        };
        let found = BTreeMap::from([(held.id, held.clone()), (posted.id, posted), (refund.id, refunded)]);
        let compare = |event: Transfer| compare_transfer(&event, &found);
        assert_eq!(
            compare(Transfer { timestamp: 0, ..held.clone() }),
            Some(Repetition { status: Exists.code(), timestamp: 5 })
        );
        assert_eq!(
            compare(Transfer { amount: Amount(99), ..held.clone() }),
            Some(Repetition { status: ExistsWithDifferentAmount.code(), timestamp: 5 })
        );
        assert_eq!(compare(Transfer { id: TransferId(3), ..held.clone() }), None);
        let text = Text::new("A-17", "").unwrap();
        assert_eq!(
            compare(Transfer { text, ..held }),
            Some(Repetition { status: ExistsWithDifferentText.code(), timestamp: 5 })
        );
        assert_eq!(compare(refund), Some(Repetition { status: Exists.code(), timestamp: 7 }));
        // What a post leaves out is that of the pending transfer.
        let post = Transfer { id, pending_id, flags, amount: Amount::MAX, ..Transfer::default() };
        assert_eq!(compare(post.clone()), Some(Repetition { status: Exists.code(), timestamp: 6 }));
        assert_eq!(
            compare(Transfer { amount: Amount(1), ..post.clone() }),
            Some(Repetition { status: ExistsWithDifferentAmount.code(), timestamp: 6 })
        );
        let of_another = Transfer { pending_id: TransferId(9), ..post };
        assert_eq!(compare(of_another), Some(Repetition { status: ExistsWithDifferentPendingId.code(), timestamp: 6 }));
    }
}
