//! A client's request to create accounts or transfers: its packed records, and a summary for authorisation and admission.
//!
//! The summary is made once, when the request arrives, so that no later step has to decode the records again.

use std::collections::BTreeMap;

use jangbu_ledger::{Account, AccountFlags, Transfer, TransferFlags};

use crate::{
    Malformed,
    batch::{self, Operation, Packed, RECORD_BYTES, RequestView},
    identity::{Role, Roles},
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PackedRequest {
    pub operation: Operation,
    /// 1 to [`EVENTS_MAX`](batch::EVENTS_MAX).
    pub events_count: u32,
    pub packed: Packed,
    /// For each of its events, the weakest role that may send it.
    pub roles: Roles,
    /// The last of its events' priorities.
    pub priority: Priority,
    pub ledgers: RequestLedgers,
    /// The events that count against a quota: accounts, and pending transfers with a timeout.
    pub counted_count: u32,
    /// The pending transfers, with or without a timeout. Each needs disk space for its post, void or expiry.
    pub pendings_count: u32,
}

/// Which requests are admitted first under overload. Lower is sooner.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Priority {
    /// Posts and voids, whose money is already held, and freezes, which can't wait.
    PostOrVoid = 0,
    /// New transfers and accounts.
    Start = 1,
    /// Imports of past records.
    Import = 2,
}

impl Priority {
    pub const ALL: [Priority; 3] = [Priority::PostOrVoid, Priority::Start, Priority::Import];

    pub fn name(self) -> &'static str {
        match self {
            Self::PostOrVoid => "finish",
            Self::Start => "start",
            Self::Import => "import",
        }
    }

    fn of_account(account: &Account) -> Self {
        if account.flags.contains(AccountFlags::IMPORTED) { Self::Import } else { Self::Start }
    }

    fn of_transfer(transfer: &Transfer) -> Self {
        match transfer.flags {
            flags if flags.contains(TransferFlags::IMPORTED) => Self::Import,
            flags if flags.intersects(TransferFlags::RESOLVING.with(TransferFlags::FREEZING)) => Self::PostOrVoid,
            _ => Self::Start,
        }
    }
}

/// The ledgers named by a request's events. Nearly always one, which takes no allocation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestLedgers {
    first: u32,
    /// The index of the first event of each further ledger.
    others: BTreeMap<u32, u32>,
}

impl RequestLedgers {
    /// The ledger of the first event.
    pub fn first(&self) -> u32 {
        self.first
    }

    /// Each of them once.
    pub fn iter(&self) -> impl Iterator<Item = u32> {
        std::iter::once(self.first).chain(self.others.keys().copied())
    }

    /// The first event, by index, whose ledger isn't `allowed`; and that ledger. Ledger 0 is of a post or void that leaves its
    /// ledger to the pending transfer.
    pub fn first_outside(&self, allowed: impl Fn(u32) -> bool) -> Option<(u32, u32)> {
        let others = self.others.iter().map(|(ledger, index)| (*index, *ledger));
        std::iter::once((0, self.first)).chain(others).filter(|(_, ledger)| !allowed(*ledger)).min()
    }
}

impl PackedRequest {
    /// Fails unless `packed` holds 1 to [`EVENTS_MAX`](batch::EVENTS_MAX) whole records, and valid texts.
    pub fn new(operation: Operation, packed: Packed) -> Result<Self, Malformed> {
        let events_count = batch::events_count(packed.records.len())?;
        packed.check()?;
        Ok(RequestView { operation, events_count, packed }.into())
    }
}

impl From<RequestView> for PackedRequest {
    fn from(RequestView { operation, events_count, packed }: RequestView) -> Self {
        let events = packed.records.as_chunks::<RECORD_BYTES>().0.iter();
        let mut roles = Roles::NONE;
        let mut pendings_count = 0;
        let (priority, ledgers, counted_count) = match operation {
            Operation::CreateAccounts => summarize(events.map(|record| {
                let account = Account::decode(record);
                roles = roles.with(Role::Writer);
                (Priority::of_account(&account), account.ledger, true)
            })),
            Operation::CreateTransfers => summarize(events.map(|record| {
                let transfer = Transfer::decode(record);
                roles = roles.with(Role::weakest_for(transfer.flags));
                pendings_count += u32::from(transfer.flags.contains(TransferFlags::PENDING));
                (Priority::of_transfer(&transfer), transfer.ledger, transfer.is_pending_with_timeout())
            })),
        };
        Self { operation, events_count, packed, roles, priority, ledgers, counted_count, pendings_count }
    }
}

/// `events` is advanced in one place, so that it is inlined and decodes only the fields that are needed.
fn summarize(events: impl Iterator<Item = (Priority, u32, bool)>) -> (Priority, RequestLedgers, u32) {
    let (mut priority, mut counted_count) = (Priority::PostOrVoid, 0);
    let (mut first, mut others) = (None, BTreeMap::new());
    for (index, (event_priority, ledger, is_counted)) in events.enumerate() {
        counted_count += u32::from(is_counted);
        priority = priority.max(event_priority);
        if ledger != *first.get_or_insert(ledger) {
            others.entry(ledger).or_insert(index as u32);
        }
    }
    (priority, RequestLedgers { first: first.expect("a request has at least one event"), others }, counted_count)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(transfers: &[(TransferFlags, u32)]) -> PackedRequest {
        let transfer = |&(flags, ledger)| Transfer { flags, ledger, ..Transfer::default() };
        let packed = Packed::of_transfers(&Vec::from_iter(transfers.iter().map(transfer)));
        PackedRequest::new(Operation::CreateTransfers, packed).expect("the records are whole")
    }

    #[test]
    fn a_request_needs_a_role_for_each_of_its_events() {
        use TransferFlags as Flags;
        let roles = |flags: &[Flags]| request(&Vec::from_iter(flags.iter().map(|flags| (*flags, 1)))).roles.to_string();
        assert_eq!(roles(&[Flags::NONE, Flags::REFUND]), "writer");
        assert_eq!(roles(&[Flags::FREEZING, Flags::UNFREEZING.with(Flags::LINKED)]), "freezer");
        assert_eq!(roles(&[Flags::FREEZING.with(Flags::SETTING_LIMIT), Flags::PENDING]), "writer+controller");
    }

    #[test]
    fn a_request_has_the_last_of_its_events_priorities() {
        use TransferFlags as Flags;
        let priority = |flags: &[Flags]| request(&flags.iter().map(|flags| (*flags, 1)).collect::<Vec<_>>()).priority;
        assert_eq!(priority(&[Flags::POST_PENDING_TRANSFER, Flags::VOID_PENDING_TRANSFER]), Priority::PostOrVoid);
        assert_eq!(priority(&[Flags::FREEZING]), Priority::PostOrVoid);
        assert_eq!(priority(&[Flags::POST_PENDING_TRANSFER, Flags::PENDING]), Priority::Start);
        assert_eq!(priority(&[Flags::IMPORTED, Flags::NONE, Flags::POST_PENDING_TRANSFER]), Priority::Import);
    }

    #[test]
    fn the_first_event_outside_the_allowed_ledgers_is_found() {
        let ledgers = request(&[700, 720, 700, 710, 720].map(|ledger| (TransferFlags::NONE, ledger))).ledgers;
        assert_eq!(ledgers.first_outside(|ledger| ledger >= 700), None);
        assert_eq!(ledgers.first_outside(|ledger| ledger == 700), Some((1, 720)));
        assert_eq!(ledgers.first_outside(|ledger| ledger != 710), Some((3, 710)));
        assert_eq!(ledgers.first_outside(|_| false), Some((0, 700)));
    }
}
