//! Corrects the results of a linked chain that was retried after it had been created.
//!
//! The retry of such a chain returns `exists` for its first event and `linked_event_failed` for the others, as if the chain had
//! failed. So after an attempt of unknown outcome the others are looked up, and those that exist get `exists` as well.

use jangbu_ledger::{
    Account, AccountFlags, CreateAccountStatus, CreateResult, CreateTransferStatus, Transfer, TransferFlags,
};

use crate::convert::CreateStatus;

/// An account or a transfer.
pub trait Record: Copy {
    type Status: CreateStatus + PartialEq;
    const EXISTS: Self::Status;
    const LINKED_EVENT_FAILED: Self::Status;

    fn id(&self) -> u128;
    fn timestamp(&self) -> u64;
    fn is_linked(&self) -> bool;

    /// Whether `existing` was created from this event, as the ledger compares them. `found` has the pending transfer of a post or void.
    fn has_become(&self, existing: &Self, found: &[Self]) -> bool;
}

impl Record for Account {
    type Status = CreateAccountStatus;
    const EXISTS: CreateAccountStatus = CreateAccountStatus::Exists;
    const LINKED_EVENT_FAILED: CreateAccountStatus = CreateAccountStatus::LinkedEventFailed;

    fn id(&self) -> u128 {
        self.id.0
    }

    fn timestamp(&self) -> u64 {
        self.timestamp
    }

    fn is_linked(&self) -> bool {
        self.flags.contains(AccountFlags::LINKED)
    }

    fn has_become(&self, existing: &Self, _: &[Self]) -> bool {
        // It may have been closed since.
        let open = |account: &Self| Self { flags: account.flags.without(AccountFlags::CLOSED), ..*account };
        open(self).status_of_repetition(&open(existing)) == Self::EXISTS
    }
}

impl Record for Transfer {
    type Status = CreateTransferStatus;
    const EXISTS: CreateTransferStatus = CreateTransferStatus::Exists;
    const LINKED_EVENT_FAILED: CreateTransferStatus = CreateTransferStatus::LinkedEventFailed;

    fn id(&self) -> u128 {
        self.id.0
    }

    fn timestamp(&self) -> u64 {
        self.timestamp
    }

    fn is_linked(&self) -> bool {
        self.flags.contains(TransferFlags::LINKED)
    }

    fn has_become(&self, existing: &Self, found: &[Self]) -> bool {
        // A post or void inherits its unset fields; any other transfer is compared without a pending one.
        let resolves = TransferFlags::POST_PENDING_TRANSFER.with(TransferFlags::VOID_PENDING_TRANSFER);
        let pending = match self.flags.intersects(resolves) {
            true => found.iter().find(|pending| pending.id == self.pending_id),
            false => Some(existing),
        };
        pending.is_some_and(|pending| self.status_of_repetition(existing, || pending) == Self::EXISTS)
    }
}

/// The indexes of the events to look up after a retry: those that failed because their chain has an event that exists already.
pub fn unresolved<R: Record>(events: &[R], results: &[CreateResult<R::Status>]) -> Vec<usize> {
    let mut unresolved = Vec::new();
    for chain in chains(events) {
        if results[chain.clone()].iter().any(|result| result.status == R::EXISTS) {
            unresolved.extend(chain.filter(|index| results[*index].status == R::LINKED_EVENT_FAILED));
        }
    }
    unresolved
}

/// Sets the result `exists` for the unresolved events that were found with the same body. `found` also has the pending transfers that
/// they post or void.
pub fn resolve<R: Record>(events: &[R], unresolved: &[usize], found: &[R], results: &mut [CreateResult<R::Status>]) {
    for index in unresolved {
        let event = &events[*index];
        let existing = found.iter().find(|existing| existing.id() == event.id());
        if let Some(existing) = existing.filter(|existing| event.has_become(existing, found)) {
            results[*index] = CreateResult { status: R::EXISTS, timestamp: existing.timestamp() };
        }
    }
}

/// The linked chains: events that succeed or fail together, each with `linked` except the last.
fn chains<R: Record>(events: &[R]) -> impl Iterator<Item = std::ops::Range<usize>> {
    let mut start = 0;
    std::iter::from_fn(move || {
        start += events[start..].iter().position(Record::is_linked)?;
        let linked_count = events[start..].iter().take_while(|event| event.is_linked()).count();
        let end = (start + linked_count + 1).min(events.len());
        Some(std::mem::replace(&mut start, end)..end)
    })
}

#[cfg(test)]
mod tests {
    use jangbu_ledger::{Amount, TransferId};

    use super::*;

    fn transfer(id: u128, linked: bool) -> Transfer {
        let flags = if linked { TransferFlags::LINKED } else { TransferFlags::NONE };
        Transfer { id: TransferId(id), flags, ..Transfer::default() }
    }

    fn results(statuses: &[CreateTransferStatus]) -> Vec<CreateResult<CreateTransferStatus>> {
        statuses.iter().map(|status| CreateResult { status: *status, timestamp: 1 }).collect()
    }

    #[test]
    fn chains_are_runs_of_linked_events_and_the_one_that_closes_them() {
        let found = |linked: &[bool]| {
            let events: Vec<_> = (1..).zip(linked).map(|(id, linked)| transfer(id, *linked)).collect();
            chains(&events).collect::<Vec<_>>()
        };
        let (yes, no) = (true, false);
        assert_eq!(found(&[]), []);
        assert_eq!(found(&[no, no]), []);
        assert_eq!(found(&[no, yes, yes, no, no, yes, no]), [1..4, 5..7]);
        assert_eq!(found(&[yes, no, yes]), [0..2, 2..3], "an open chain ends with the request");
    }

    #[test]
    fn a_retried_chain_that_was_created_exists_as_a_whole() {
        use CreateTransferStatus::{Created, ExceedsCredits, Exists, LinkedEventFailed};
        let events = [(1, true), (2, true), (3, false), (4, false), (5, true), (6, false)];
        let events = events.map(|(id, linked)| transfer(id, linked));
        let mut results =
            results(&[Exists, LinkedEventFailed, LinkedEventFailed, Created, LinkedEventFailed, ExceedsCredits]);
        let unresolved = unresolved(&events, &results);
        assert_eq!(unresolved, [1, 2], "the other chain really failed");
        let found = [2, 3].map(|id| Transfer { timestamp: 90 + id as u64, ..events[id as usize - 1] });
        resolve(&events, &unresolved, &found, &mut results);
        assert_eq!(results[1], CreateResult { status: Exists, timestamp: 92 });
        assert_eq!(results[2], CreateResult { status: Exists, timestamp: 93 });
        assert_eq!(results[4].status, LinkedEventFailed);
    }

    #[test]
    fn a_found_transfer_must_match_the_event() {
        let exists = |event: Transfer, found: &[Transfer]| {
            let mut results = results(&[CreateTransferStatus::Exists, CreateTransferStatus::LinkedEventFailed]);
            resolve(&[transfer(1, true), event], &[1], found, &mut results);
            results[1].status == CreateTransferStatus::Exists
        };
        let event = transfer(2, false);
        assert!(exists(event, &[event]));
        assert!(!exists(event, &[Transfer { code: 9, ..event }]));
        assert!(!exists(event, &[Transfer { amount: Amount(9), ..event }]));
        assert!(!exists(event, &[Transfer { user_data_64: 9, ..event }]));

        let pending = Transfer { amount: Amount(9), flags: TransferFlags::PENDING, ..transfer(3, false) };
        let flags = TransferFlags::POST_PENDING_TRANSFER;
        let post = |amount| Transfer { pending_id: pending.id, flags, amount, ..event };
        assert!(exists(post(Amount::MAX), &[post(Amount(9)), pending]));
        assert!(!exists(post(Amount::MAX), &[post(Amount(4)), pending]), "only a part was posted");
    }
}
