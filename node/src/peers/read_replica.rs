//! Validates the responses of a read replica (an untrusted, non-voting member) before openraft processes them.
//!
//! openraft trusts every member. A higher vote in a response deposes the leader, and a log id that wasn't in the
//! request can make the leader panic. An attacker with a read replica's private key must not be able to do either.
//!
//! Invariants
//! * Only two responses from a read replica reach openraft: that it accepted a request, or that it is missing the entry
//!   that precedes the request's entries. A read replica can't retract an earlier acknowledgement.
//! * Ignoring a read replica's vote is safe, because a read replica is never part of a quorum. A deposed leader learns
//!   of its successor from the voters.
//!
//! Not here: the calls that a read replica may make (`api/authentication.rs`), its snapshots (`snapshot_sender.rs`).

use jangbu_raft_store::{LogId, TypeConfig};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};

/// The two log ids that a response to a request may name.
#[derive(Debug, Clone, Copy)]
pub struct SentRange {
    /// The entry before the request's entries.
    previous: Option<LogId>,
    /// The request's last entry. Without entries, it equals `previous`.
    last: Option<LogId>,
}

impl SentRange {
    pub fn of(request: &AppendEntriesRequest<TypeConfig>) -> Self {
        let last_entry = request.entries.last().map(|entry| entry.log_id);
        Self { previous: request.prev_log_id, last: last_entry.or(request.prev_log_id) }
    }

    /// Returns whether openraft may see this response of a read replica, which has `acknowledged` an entry before.
    pub fn allows(&self, response: &AppendResult<TypeConfig>, acknowledged: Option<LogId>) -> bool {
        match response {
            Ok(matched) => *matched == self.last,
            Err(AppendError::Conflict { log_id, .. }) => Some(*log_id) == self.previous && self.previous > acknowledged,
            Err(AppendError::HigherVote(_)) => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use jangbu_raft_store::{Vote, log_id};

    use super::*;

    #[test]
    fn a_response_must_fit_its_request() {
        let entry = |index| Some(log_id(1, 1, index));
        let conflict = |index| Err(AppendError::Conflict { log_id: log_id(1, 1, index), hint: None });
        let sent = SentRange { previous: entry(7), last: entry(9) };
        assert!(sent.allows(&Ok(entry(9)), entry(7)));
        assert!(sent.allows(&conflict(7), entry(6)));

        assert!(!sent.allows(&Ok(entry(10)), None), "entry 10 wasn't sent");
        assert!(!sent.allows(&conflict(3), None), "entry 3 wasn't named");
        assert!(!sent.allows(&conflict(7), entry(7)), "entry 7 was acknowledged");
        assert!(!sent.allows(&Err(AppendError::HigherVote(Vote::new(9, 2))), None));
        assert!(!SentRange { previous: None, last: None }.allows(&conflict(0), None));
    }
}
