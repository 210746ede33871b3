//! Lets the verification of credentials read the tokens and suspensions of this replica.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use jangbu_proto::cluster::v1::Token;
use jangbu_raft_store::StateReader;
use tokio::time::Instant;

use crate::{auth::credentials::Tokens, error::CallError, group::read_index::Reader};

pub struct ReplicaTokens {
    pub state: StateReader,
    pub reader: Arc<Reader>,
}

impl Tokens for ReplicaTokens {
    fn token(&self, id: &str) -> Option<Token> {
        self.state.token(id)
    }

    fn is_suspended(&self, name: &str) -> bool {
        self.state.read_suspension(|suspension| suspension.is_identity_suspended(name))
    }

    fn log_time_ns(&self) -> u64 {
        self.state.applied().timestamp
    }

    fn has_caught_up(&self) -> bool {
        self.reader.staleness().is_some()
    }

    fn catch_up(&self, deadline: Instant) -> BoxFuture<'_, Result<(), CallError>> {
        Box::pin(self.reader.check(deadline))
    }
}
