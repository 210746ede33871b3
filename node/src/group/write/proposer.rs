//! Timestamps batches and proposes them to Raft on the leader.
//!
//! The timestamp comes from the cluster's clock, which is called log time (`log_time.rs`). The timestamp must be chosen
//! before the entry's position in the log is known, because openraft has no hook between proposing and appending. As a
//! result, an entry's timestamp may be equal to or earlier than that of the preceding entry. When such an entry is
//! applied, its timestamp is advanced past the last one that was used (`proto::batch`). The replies carry the final
//! timestamps.
//!
//! Invariants
//! * `NotProposed` is returned only if the entry never reached any log. openraft's `ForwardToLeader` proves that,
//!   because it is returned before the append (raft_core.rs, `write_entries`, 0.10.2). Any other openraft error is
//!   reported as an unknown outcome, including `LogEntryDiscarded` for an entry that was appended and then lost.
//! * A node refuses to propose if its clock is known to be wrong and has never been confirmed by a majority since the
//!   process started (`clock/skew.rs`). In all other cases, the node proposes regardless of its clock.
//!
//! Not here: checking that this node is the leader. Raft refuses the proposal if it isn't.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use bytes::Bytes;
use jangbu_proto::{
    batch::{self, BatchBuilder, Replies},
    cluster::v1::AuditRecord,
};
use jangbu_raft_store::{
    AppliedEntry, Command, Raft,
    responder::{ObservedResponder, WriteObserver},
    type_config::TypeConfig,
};
use openraft::{
    async_runtime::WatchReceiver as _,
    errors::{ClientWriteError, Fatal, RaftError},
    raft::ClientWriteResponse,
};
use prost::Message as _;

use super::{EntryReplies, ProposalOutcome};
use crate::clock::skew::ClockSkew;

pub struct Proposer {
    raft: Raft,
    clock_skew: Arc<ClockSkew>,
    pauses_count: AtomicUsize,
}

/// A guard that refuses all proposals until it is dropped.
pub struct Pause<'a>(&'a Proposer);

impl Drop for Pause<'_> {
    fn drop(&mut self) {
        self.0.pauses_count.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Why a proposal has no result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unapplied {
    /// The entry is provably in no log.
    NotProposed,
    /// The entry may or may not be in the log.
    Unknown,
}

impl Proposer {
    pub fn new(raft: Raft, clock_skew: Arc<ClockSkew>) -> Self {
        Self { raft, clock_skew, pauses_count: AtomicUsize::new(0) }
    }

    /// Refuses new proposals, so that a successor can catch up before it takes over.
    pub fn pause(&self) -> Pause<'_> {
        self.pauses_count.fetch_add(1, Ordering::Relaxed);
        Pause(self)
    }

    /// Proposes the requests as one entry and waits until it is applied here. Blocks on a quorum, without a limit.
    ///
    /// The entry is applied in `StateMachine::apply_requests` (`raft-store/src/state_machine.rs`), on every replica;
    /// the replies of this one come back through openraft.
    pub async fn propose(&self, builder: BatchBuilder, observer: Option<Arc<dyn WriteObserver>>) -> ProposalOutcome {
        let Some(time) = self.clock_skew.timestamp() else { return ProposalOutcome::NotProposed };
        self.write(builder.finish(time), observer).await
    }

    /// Proposes an entry that expires the pending transfers that are due. Blocks on a quorum, without a time limit.
    pub async fn expire(&self) -> ProposalOutcome {
        let Some(time) = self.clock_skew.timestamp() else { return ProposalOutcome::NotProposed };
        self.write(batch::expiry(time), None).await
    }

    /// Proposes an administrative action (`cluster.v1.AdminCommand`, packed). Blocks on a quorum, without a limit.
    pub async fn administer(&self, command: &[u8]) -> Result<AuditRecord, Unapplied> {
        let time = self.clock_skew.timestamp().ok_or(Unapplied::NotProposed)?;
        let applied = self.commit(batch::admin(command, time), None).await?;
        Ok(AuditRecord::decode(applied.replies).expect("this replica wrote the record itself"))
    }

    /// Returns whether this replica has committed entries that it hasn't applied yet.
    pub fn has_unapplied_commits(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.local_committed > metrics.last_applied
    }

    async fn write(&self, body: Bytes, observer: Option<Arc<dyn WriteObserver>>) -> ProposalOutcome {
        let AppliedEntry { log_index, term, replies } = match self.commit(body, observer).await {
            Ok(applied) => applied,
            Err(Unapplied::NotProposed) => return ProposalOutcome::NotProposed,
            Err(Unapplied::Unknown) => return ProposalOutcome::Unknown,
        };
        let replies = Replies::parse(replies).expect("this replica wrote these replies itself");
        if let Some(reply) = replies.iter().last() {
            self.clock_skew.reach(reply.timestamp);
        }
        ProposalOutcome::Applied(EntryReplies { log_index, term, replies: replies.into_views() })
    }

    async fn commit(&self, body: Bytes, observer: Option<Arc<dyn WriteObserver>>) -> Result<AppliedEntry, Unapplied> {
        if self.pauses_count.load(Ordering::Relaxed) > 0 {
            return Err(Unapplied::NotProposed);
        }
        let written = match observer {
            None => self.raft.client_write(Command(body)).await,
            Some(observer) => self.write_observed(Command(body), observer).await,
        };
        match written {
            Ok(response) => Ok(response.data),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => Err(Unapplied::NotProposed),
            Err(error) => {
                tracing::warn!(%error, "the outcome of an entry is unknown");
                Err(Unapplied::Unknown)
            }
        }
    }

    /// Does what openraft's `client_write` does, and tells `observer` when the entry is committed and applied.
    #[expect(clippy::result_large_err, reason = "the result has the same type as that of `client_write`")]
    async fn write_observed(&self, command: Command, observer: Arc<dyn WriteObserver>) -> Written {
        let (responder, answer) = ObservedResponder::new(observer);
        self.raft.client_write_ff(command, Some(responder)).await.map_err(RaftError::Fatal)?;
        let answer = answer.await.map_err(|_| RaftError::Fatal(Fatal::Stopped))?;
        answer.map_err(RaftError::APIError)
    }
}

type Written = Result<ClientWriteResponse<TypeConfig>, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>;
