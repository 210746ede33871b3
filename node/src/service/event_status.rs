//! A common interface to the result statuses of accounts and of transfers, for code that handles both.
//!
//! Not here: the statuses and their meanings (`ledger/src/status.rs`).

use jangbu_ledger::{CreateAccountStatus, CreateTransferStatus};
use jangbu_proto::{batch::Operation, convert::CreateStatus as _};

/// The status of an account or of a transfer. The same code means different things for the two.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventStatus {
    Account(CreateAccountStatus),
    Transfer(CreateTransferStatus),
}

impl EventStatus {
    /// Decodes a status. A leader of a newer version may answer with a code that is unknown here, which is a refusal.
    pub fn from_code(operation: Operation, code: u32) -> Self {
        match operation {
            Operation::CreateAccounts => Self::Account(CreateAccountStatus::from_wire(code)),
            Operation::CreateTransfers => Self::Transfer(CreateTransferStatus::from_wire(code)),
            Operation::CreateSteps => unreachable!("the reply to steps has outcomes, and no results of events"),
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Account(status) => status.name(),
            Self::Transfer(status) => status.name(),
        }
    }

    /// Returns whether this request created the record.
    pub fn is_created(self) -> bool {
        matches!(self, Self::Account(CreateAccountStatus::Created) | Self::Transfer(CreateTransferStatus::Created))
    }

    /// Returns whether the record was created earlier, with the same fields.
    pub fn existed_already(self) -> bool {
        matches!(self, Self::Account(CreateAccountStatus::Exists) | Self::Transfer(CreateTransferStatus::Exists))
    }

    /// Returns whether the event was refused because another event of its chain was.
    pub fn failed_with_its_chain(self) -> bool {
        match self {
            Self::Account(status) => status == CreateAccountStatus::LinkedEventFailed,
            Self::Transfer(status) => status == CreateTransferStatus::LinkedEventFailed,
        }
    }

    /// Returns whether a record has the event's id already, with the same fields or with others.
    pub fn is_id_taken(self) -> bool {
        match self {
            Self::Account(status) => status.is_id_taken(),
            Self::Transfer(status) => status.is_id_taken(),
        }
    }

    /// Returns the first field in which the event differs from the record that has its id.
    pub fn differing_field(self) -> Option<&'static str> {
        match self {
            Self::Account(status) => status.differing_field(),
            Self::Transfer(status) => status.differing_field(),
        }
    }
}
