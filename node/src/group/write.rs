//! The write path: appends clients' requests to the Raft log, either directly or by forwarding them to the leader.
//!
//! ```text
//! requests ─► batcher ─► one batch ─┬─ this node leads ────► proposer ─► Raft ─► StateMachine::apply_requests
//!                                   └─ another node leads ─► forwarder ─► the leader's batcher
//! ```

pub mod batcher;
mod entry_latency;
pub mod forwarder;
pub mod linger;
pub mod proposer;
pub mod trace;

use jangbu_proto::batch::ReplyView;

use crate::error::CallError;

/// The replies to requests that were applied in one log entry.
#[derive(Debug, Clone)]
pub struct EntryReplies {
    pub log_index: u64,
    pub term: u64,
    /// The replies, one for each request, in the order of the requests.
    pub replies: Vec<ReplyView>,
}

/// How one attempt to get an entry into the log ended.
pub enum ProposalOutcome {
    Applied(EntryReplies),
    /// The entry is provably in no log, and may be tried again.
    NotProposed,
    /// The entry is in no log, and trying again is useless.
    Refused(CallError),
    /// The entry may or may not be in the log.
    Unknown,
}
