//! The types of the *journal*, which is the sequence of all balance changes: change events, their sequence numbers, and
//! the states of pending transfers.
//!
//! The journal is the only part of the ledger that grows with history. Balances, open pending transfers and used ids
//! can be derived from it.
//!
//! Invariants
//! * Event numbers are consecutive and start at 0. Timestamps strictly increase with the event number.
//! * At most one event resolves a pending transfer, by posting, voiding or expiring it.
//!
//! Not here: where change events are stored (`recent.rs` in memory, `raft-store` on disk).

use crate::{AuthorNumber, Side, Transfer};

/// A change event's number: dense, from 0, in log order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(transparent)]
pub struct EventNumber(pub u64);

/// The kinds of change events. The number is the wire value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum EventKind {
    SinglePhase = 0,
    Pending = 1,
    Posted = 2,
    Voided = 3,
    Expired = 4,
}

impl EventKind {
    pub const fn code(self) -> u8 {
        self as u8
    }

    pub const fn from_code(code: u8) -> Option<EventKind> {
        match code {
            0 => Some(EventKind::SinglePhase),
            1 => Some(EventKind::Pending),
            2 => Some(EventKind::Posted),
            3 => Some(EventKind::Voided),
            4 => Some(EventKind::Expired),
            _ => None,
        }
    }

    /// Returns the state that an event of this kind gives to the pending transfer it names.
    pub const fn resolves_to(self) -> Option<PendingState> {
        match self {
            EventKind::SinglePhase | EventKind::Pending => None,
            EventKind::Posted => Some(PendingState::Posted),
            EventKind::Voided => Some(PendingState::Voided),
            EventKind::Expired => Some(PendingState::Expired),
        }
    }

    /// Returns whether an event of this kind records a new transfer. An expiry repeats the pending one.
    pub const fn records_transfer(self) -> bool {
        !matches!(self, EventKind::Expired)
    }
}

/// The state of a pending transfer. The number is the stored value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum PendingState {
    Open = 0,
    Posted = 1,
    Voided = 2,
    Expired = 3,
}

impl PendingState {
    pub const fn code(self) -> u8 {
        self as u8
    }

    pub const fn from_code(code: u8) -> Option<PendingState> {
        match code {
            0 => Some(PendingState::Open),
            1 => Some(PendingState::Posted),
            2 => Some(PendingState::Voided),
            3 => Some(PendingState::Expired),
            _ => None,
        }
    }
}

/// A change event: one transfer's effect on the balances of its two accounts. Accounts are named by their slots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalEvent {
    /// The log time of the event. An imported transfer's own timestamp is before the time of its request, so it may be
    /// up to 8,187 ns later than this.
    pub timestamp: u64,
    pub kind: EventKind,
    /// The author of the request that recorded the transfer. An expiry has none.
    pub author: AuthorNumber,
    /// The transfer that was created; for an expiry the pending transfer that expired.
    pub transfer: Transfer,
    /// The event of the pending transfer that this one resolves.
    pub pending: Option<EventNumber>,
    pub debit: Side,
    pub credit: Side,
}

/// The state of a transfer id that has been used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IdState {
    /// This event recorded the transfer with the id.
    Event(EventNumber),
    /// The transfer was refused for a transient reason; the id can't be used any more.
    Burnt,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_numbers_of_kinds_and_states_lead_back_to_them() {
        for code in 0..=4 {
            assert_eq!(EventKind::from_code(code).map(EventKind::code), Some(code));
        }
        assert_eq!(EventKind::from_code(5), None);
        for code in 0..=3 {
            assert_eq!(PendingState::from_code(code).map(PendingState::code), Some(code));
        }
        assert_eq!(PendingState::from_code(4), None);
    }
}
