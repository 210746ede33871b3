//! Forwards a batch of requests from this node to the leader.
//!
//! The leader puts the whole batch into one log entry, and returns a reply for each request. If the call fails, the
//! forwarder decides whether the leader may have proposed the batch. If the connection couldn't be established, or the
//! leader explicitly refused the batch, then the batch definitely wasn't proposed. After any other failure the outcome
//! is unknown.
//!
//! Not here: retries (`batcher.rs`).

use std::{error::Error, sync::Arc, time::Duration};

use jangbu_proto::{
    batch::{BatchBuilder, Replies},
    cluster::v1::{ForwardReply, ForwardRequest},
    entry::NodeInfo,
    reason,
};
use tokio::time::Instant;
use tonic::{Code, ConnectError, Status};

use super::{EntryReplies, ProposalOutcome};
use crate::{
    error::CallError,
    peers::{Peers, Purpose},
};

/// The most that is subtracted from the callers' deadline, so that the leader's response arrives before it.
const RETURN_MARGIN_MAX: Duration = Duration::from_millis(10);

pub struct Forwarder {
    peers: Arc<Peers>,
}

impl Forwarder {
    pub fn new(peers: Arc<Peers>) -> Self {
        Self { peers }
    }

    /// Sends a batch to the leader, and returns its outcome. Blocks on the leader and its quorum. The leader is told
    /// the deadline, but the caller must enforce it.
    pub async fn forward(
        &self,
        leader: u64,
        node: &NodeInfo,
        builder: BatchBuilder,
        trace_contexts: Vec<String>,
        deadline: Instant,
    ) -> ProposalOutcome {
        let requests_count = builder.len();
        let link = self.peers.link(leader, node, Purpose::Append);
        let left = deadline.saturating_duration_since(Instant::now());
        let left = left - RETURN_MARGIN_MAX.min(left / 10);
        let request = ForwardRequest {
            envelope: Some(link.envelope()),
            // The leader sets the time.
            requests: builder.finish(0),
            deadline_ms: left.as_millis() as u32,
            trace_contexts,
        };
        let client = match link.client() {
            Ok(client) => client,
            Err(_) => return ProposalOutcome::NotProposed,
        };
        link.unserved_calls().note_attempt();
        let outcome = match link.forward(client, request).await {
            Ok(reply) => applied(reply, requests_count),
            Err(status) => failed(&status),
        };
        if matches!(outcome, ProposalOutcome::Applied(_) | ProposalOutcome::Refused(CallError::Overloaded { .. })) {
            link.unserved_calls().note_served();
        }
        outcome
    }
}

fn applied(reply: ForwardReply, requests_count: usize) -> ProposalOutcome {
    match Replies::parse(reply.replies) {
        Ok(replies) if replies.len() == requests_count => ProposalOutcome::Applied(EntryReplies {
            log_index: reply.log_index,
            term: reply.term,
            replies: replies.into_views(),
        }),
        // The batch was applied, but this node can't decode the results.
        _ => ProposalOutcome::Unknown,
    }
}

/// Returns the outcome of a call that has failed. It is unknown unless the status proves that nothing was proposed.
fn failed(status: &Status) -> ProposalOutcome {
    let details = reason::details(status);
    match details.reason.as_str() {
        reason::NOT_LEADER
        | reason::NO_LEADER
        | reason::NO_QUORUM
        | reason::NOT_READY
        | reason::SHUTTING_DOWN
        | reason::FENCED
        | reason::NOT_PROPOSED => ProposalOutcome::NotProposed,
        reason::OVERLOADED => ProposalOutcome::Refused(CallError::Overloaded {
            what: "too many requests at the leader",
            retry_after: details.retry_after.unwrap_or(Duration::from_millis(100)),
        }),
        // This node was removed and doesn't know yet: callers would wait in vain here, and any other node can serve
        // them.
        _ if status.code() == Code::PermissionDenied => {
            let message = "this node is no longer a member of the cluster; use another node";
            ProposalOutcome::Refused(CallError::unavailable(reason::NOT_READY, message))
        }
        // This node's certificate may have expired. The leader has read nothing of the request.
        _ if status.code() == Code::Unauthenticated => {
            let message = "the leader doesn't accept this node's certificate; nothing was done; use another node";
            ProposalOutcome::Refused(CallError::unavailable(reason::NOT_READY, message))
        }
        _ if never_connected(status) => ProposalOutcome::NotProposed,
        _ => ProposalOutcome::Unknown,
    }
}

/// Returns whether the call failed because no connection was made, in which case nothing was proposed.
fn never_connected(status: &Status) -> bool {
    let mut cause: Option<&(dyn Error + 'static)> = status.source();
    while let Some(error) = cause {
        if error.is::<ConnectError>() {
            return true;
        }
        cause = error.source();
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forwarding_fails_fast_if_the_leader_refuses_this_node() {
        let removed = reason::status(Code::PermissionDenied, reason::NOT_A_MEMBER, "node 3 is being removed");
        for status in [removed, Status::unauthenticated("the certificate has expired")] {
            let outcome = failed(&status);
            assert!(matches!(
                outcome,
                ProposalOutcome::Refused(CallError::Unavailable { reason: reason::NOT_READY, .. })
            ));
        }
    }
}
