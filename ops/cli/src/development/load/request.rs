//! A request to the ledger under load: its class, and how the client library sends it.

use jangbu_client::{Client, ClientError};
use jangbu_ledger::{
    AccountId, CreateResult, CreateTransferStatus, Step, StepKind, StepResult, Transfer, TransferFlags,
};

use super::tally::Outcome;

pub enum Request {
    Lookup(Vec<AccountId>),
    Create(Vec<Transfer>),
    Steps(Vec<Step>),
}

/// The results of a request: one for each transfer or step, and none for a lookup.
pub enum Results {
    Lookup,
    Transfers(Vec<CreateResult<CreateTransferStatus>>),
    Steps(Vec<StepResult>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// The request only posts or voids pending transfers, or only captures holds.
    Finish,
    /// The request has at least one transfer or step that is not a post, a void or a capture.
    Pay,
    /// The request looks up balances.
    Read,
}

impl Request {
    pub fn class(&self) -> Class {
        let finishing = TransferFlags::POST_PENDING_TRANSFER.with(TransferFlags::VOID_PENDING_TRANSFER);
        match self {
            Request::Lookup(_) => Class::Read,
            Request::Create(transfers) if transfers.iter().all(|transfer| transfer.flags.intersects(finishing)) => {
                Class::Finish
            }
            Request::Steps(steps) if steps.iter().all(|step| step.kind() == StepKind::Capture) => Class::Finish,
            Request::Create(_) | Request::Steps(_) => Class::Pay,
        }
    }

    pub async fn send(&self, client: &Client) -> Result<Results, ClientError> {
        match self {
            Request::Lookup(ids) => client.lookup_accounts(ids).await.map(|_| Results::Lookup),
            Request::Create(transfers) => {
                client.create_transfers(transfers).await.map(|created| Results::Transfers(created.results))
            }
            Request::Steps(steps) => client.create_steps(steps).await.map(Results::Steps),
        }
    }
}

/// Returns the outcome of a request that ended with this error.
pub(super) fn outcome(error: ClientError) -> Outcome {
    match error {
        ClientError::Overloaded { .. } => Outcome::Refused,
        error => Outcome::failed(error_name(&error)),
    }
}

/// Returns the name under which the report counts an error.
pub(super) fn error_name(error: &ClientError) -> &'static str {
    match error {
        ClientError::InvalidRequest(_) => "malformed",
        ClientError::Overloaded { .. } => "overloaded",
        ClientError::Unavailable { .. } => "unavailable",
        ClientError::OutcomeUnknown { .. } => "outcome_unknown",
        ClientError::NotAllowed { .. } => "not_allowed",
        ClientError::HistoryChanged { .. } => "history_changed",
        ClientError::InvalidReply(_) => "invalid_reply",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_only_finishes_if_all_of_its_transfers_do() {
        let create = |flags: &[TransferFlags]| {
            Request::Create(flags.iter().map(|flags| Transfer { flags: *flags, ..Transfer::default() }).collect())
        };
        use TransferFlags as Flags;
        assert_eq!(create(&[Flags::POST_PENDING_TRANSFER, Flags::VOID_PENDING_TRANSFER]).class(), Class::Finish);
        assert_eq!(create(&[Flags::POST_PENDING_TRANSFER, Flags::PENDING]).class(), Class::Pay);
        assert_eq!(Request::Lookup(Vec::new()).class(), Class::Read);
    }
}
