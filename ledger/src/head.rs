//! `Head`: the ledger's counters, latest timestamps and state digest (checksum) after a request. A restart resumes from
//! these values.

use crate::{Digest, EventNumber};

/// The counters and the digest after a request. With the accounts and the open expiries it is all that a restart needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Head {
    pub next_event: EventNumber,
    /// The log time of the last event, accepted or refused.
    pub last_timestamp: u64,
    /// The highest timestamp of an account; after imports it may be behind log time. It is 0 if there is none.
    pub last_account_timestamp: u64,
    /// The highest timestamp of a transfer; after imports it may be behind log time. It is 0 if there is none.
    pub last_transfer_timestamp: u64,
    /// How many pending transfers are neither posted, voided nor expired.
    pub pendings_open: u64,
    pub digest: Digest,
}

impl Head {
    /// The head of empty books.
    pub const START: Head = Head {
        next_event: EventNumber(0),
        last_timestamp: 0,
        last_account_timestamp: 0,
        last_transfer_timestamp: 0,
        pendings_open: 0,
        digest: Digest::EMPTY,
    };
}
