//! The trait that lets `request.rs` and `imported.rs` handle accounts and transfers alike, as the *events* of a
//! request.
//!
//! Not here: the implementations (`create_account.rs`, `create_transfer.rs`).

use crate::{Books, CreateResult};

/// One account or transfer of a request.
pub(super) trait Event: Sized {
    type Status: Copy + PartialEq;
    /// What is looked up before the event's turn. It can't change within a request.
    type Resolved: Copy;

    const CREATED: Self::Status;
    const LINKED_EVENT_FAILED: Self::Status;
    const LINKED_EVENT_CHAIN_OPEN: Self::Status;
    const IMPORTED_EVENT_EXPECTED: Self::Status;
    const IMPORTED_EVENT_NOT_EXPECTED: Self::Status;
    const TIMESTAMP_MUST_BE_ZERO: Self::Status;
    const IMPORTED_EVENT_TIMESTAMP_OUT_OF_RANGE: Self::Status;
    const IMPORTED_EVENT_TIMESTAMP_MUST_NOT_ADVANCE: Self::Status;

    fn is_linked(&self) -> bool;
    fn is_imported(&self) -> bool;
    fn timestamp(&self) -> u64;

    fn look_up(&self, books: &Books) -> Self::Resolved;

    /// Decides, and records the effect if the event is accepted.
    fn create(&self, books: &mut Books, resolved: Self::Resolved, time: EventTime) -> CreateResult<Self::Status>;

    /// Burns the event's id if the status is transient, so that no retry with this id can succeed.
    fn burn(&self, books: &mut Books, status: Self::Status);
}

/// The two times of an event.
#[derive(Clone, Copy)]
pub(super) struct EventTime {
    /// The event's log time, which is unique, and used up even if the event is refused.
    pub(super) log: u64,
    /// The timestamp of the event's record: the client's for an imported event, and otherwise the log time.
    pub(super) recorded: u64,
}

/// The part of `Event` that is the same for accounts and transfers.
macro_rules! event_basics {
    ($status:ident, $flags:ident) => {
        type Status = $status;

        const CREATED: $status = $status::Created;
        const LINKED_EVENT_FAILED: $status = $status::LinkedEventFailed;
        const LINKED_EVENT_CHAIN_OPEN: $status = $status::LinkedEventChainOpen;
        const IMPORTED_EVENT_EXPECTED: $status = $status::ImportedEventExpected;
        const IMPORTED_EVENT_NOT_EXPECTED: $status = $status::ImportedEventNotExpected;
        const TIMESTAMP_MUST_BE_ZERO: $status = $status::TimestampMustBeZero;
        const IMPORTED_EVENT_TIMESTAMP_OUT_OF_RANGE: $status = $status::ImportedEventTimestampOutOfRange;
        const IMPORTED_EVENT_TIMESTAMP_MUST_NOT_ADVANCE: $status = $status::ImportedEventTimestampMustNotAdvance;

        fn is_linked(&self) -> bool {
            self.flags.contains($flags::LINKED)
        }

        fn is_imported(&self) -> bool {
            self.flags.contains($flags::IMPORTED)
        }

        fn timestamp(&self) -> u64 {
            self.timestamp
        }
    };
}
pub(super) use event_basics;
