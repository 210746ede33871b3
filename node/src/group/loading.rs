//! Serves while a large state is loaded in the background (`raft-store/src/loading.rs`).
//!
//! ```text
//! votes, entries   taken at once: the node counts towards the quorum
//! payments         forwarded to the leader, as always
//! balances         looked up at the leader
//! other reads      refused as NOT_READY, so that their callers ask another node
//! ```
//!
//! Invariants
//! * A node that loads stands for no election and isn't given the leadership: it could apply nothing.
//!
//! Not here: when a node is ready (`health.rs`).

use std::sync::Arc;

use jangbu_ledger::{Account, AccountId, Amount, Text};
use jangbu_proto::{
    Malformed,
    cluster::v1::{LookupReply, LookupRequest},
    convert::Consistency,
    reason,
};
use jangbu_raft_store::{Raft, Read, StateReader};
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

use crate::{
    error::CallError,
    group::{
        leadership::{self, Leadership, Route},
        read_index::{ReadAt, Reader, check_staleness},
    },
    peers::{Peers, Purpose},
    process::Tasks,
};

/// Keeps this node from standing for election until its state is loaded.
pub fn defer_elections(raft: &Raft, state: &StateReader, tasks: &Tasks) {
    if !state.is_loading() {
        return;
    }
    tracing::info!(accounts = state.accounts_count(), "loading the accounts; payments and balances go to the leader");
    raft.runtime_config().elect(false);
    let (raft, state, began) = (raft.clone(), state.clone(), Instant::now());
    tasks.spawn(async move {
        state.loaded().await;
        tracing::info!(took = ?began.elapsed(), "the accounts are loaded");
        raft.runtime_config().elect(true);
    });
}

/// Refuses what needs the accounts while they are being loaded.
pub fn check_loaded(state: &StateReader) -> Result<(), CallError> {
    if state.is_loading() { Err(still_loading()) } else { Ok(()) }
}

/// Refuses a read that no quorum confirms on a node that has yet to receive its cluster's state. It would report an empty ledger.
pub fn check_has_state(state: &StateReader) -> Result<(), CallError> {
    if state.has_state() {
        return Ok(());
    }
    let message = "this node has no state yet: it is in no cluster, or is still joining one; use another";
    Err(CallError::unavailable(reason::NOT_READY, message))
}

/// Refuses a read of this replica as it is, unless it has a state and has loaded it.
pub fn check_readable(state: &StateReader) -> Result<(), CallError> {
    check_has_state(state)?;
    check_loaded(state)
}

fn still_loading() -> CallError {
    CallError::unavailable(reason::NOT_READY, "this node has just started and is loading its accounts; use another")
}

/// Looks accounts up at the leader.
#[derive(Clone)]
pub struct LeaderLookup {
    pub peers: Arc<Peers>,
    pub leadership: watch::Receiver<Leadership>,
}

impl LeaderLookup {
    /// A linearizable read, which is fresh enough for any consistency. Blocks on the leader and its quorum.
    pub async fn accounts(
        &self,
        ids: &[AccountId],
        consistency: Consistency,
        deadline: Instant,
    ) -> Result<(ReadAt, Vec<Account>), CallError> {
        let asked = Instant::now();
        // Leaves the caller time for another node.
        let deadline = deadline.min(asked + self.peers.common.timings.read_index_max());
        let reply = timeout_at(deadline, self.ask(ids, deadline)).await.ok().flatten().ok_or_else(still_loading)?;
        let accounts = decode_accounts(&reply.accounts).ok_or_else(still_loading)?;
        if let Consistency::BoundedStaleness(max) = consistency {
            check_staleness(Some(asked.elapsed()), max)?;
        }
        let staleness_ns = if consistency == Consistency::Linearizable { 0 } else { asked.elapsed().as_nanos() as u64 };
        let at = ReadAt { log_index: reply.log_index, term: reply.term, timestamp: reply.timestamp, staleness_ns };
        Ok((at, accounts))
    }

    async fn ask(&self, ids: &[AccountId], deadline: Instant) -> Option<LookupReply> {
        let Route::There(id, node) = leadership::known(&mut self.leadership.clone(), deadline).await? else {
            return None;
        };
        let link = self.peers.link(id, &node, Purpose::Append);
        let account_ids = ids.iter().flat_map(|id| id.0.to_le_bytes()).collect();
        let request = LookupRequest { envelope: Some(link.envelope()), account_ids };
        Some(link.client().ok()?.lookup(request).await.ok()?.into_inner())
    }
}

/// The leader's side of [`LeaderLookup`]. Blocks on a quorum.
pub async fn answer(
    reader: &Reader,
    state: &StateReader,
    request: &LookupRequest,
    deadline: Instant,
) -> Result<LookupReply, CallError> {
    let (ids, []) = request.account_ids.as_chunks() else {
        return Err(Malformed::new("account_ids", "is not 16 bytes for each").into());
    };
    check_loaded(state)?;
    let _permit = reader.prepare(Consistency::Linearizable, deadline).await?;
    let ids = ids.iter().map(|id| AccountId(u128::from_le_bytes(*id))).collect();
    let Read { at, value } = state.lookup_accounts(ids).await?;
    let accounts = encode_accounts(&value).into();
    Ok(LookupReply { accounts, log_index: at.log_index, term: at.term, timestamp: at.timestamp })
}

/// Each account as its record, its limit and its text.
fn encode_accounts(accounts: &[Account]) -> Vec<u8> {
    let (mut bytes, mut record) = (Vec::new(), [0; Account::BYTES]);
    for account in accounts {
        account.encode(&mut record);
        bytes.extend_from_slice(&record);
        bytes.extend_from_slice(&account.limit.0.to_le_bytes());
        account.text.encode(&mut bytes);
    }
    bytes
}

fn decode_accounts(mut bytes: &[u8]) -> Option<Vec<Account>> {
    let mut accounts = Vec::new();
    while !bytes.is_empty() {
        let (record, rest) = bytes.split_first_chunk()?;
        let (limit, rest) = rest.split_first_chunk()?;
        bytes = rest;
        let (limit, text) = (Amount(u128::from_le_bytes(*limit)), Text::decode(&mut bytes).ok()?);
        accounts.push(Account { limit, text, ..Account::decode(record) });
    }
    Some(accounts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accounts_from_the_leader_have_their_limit_and_text() {
        let text = Text::new("wallet:7", "Fruit shop").unwrap();
        let accounts =
            [Account { id: AccountId(7), limit: Amount::MAX, text, ..Account::default() }, Account::default()];
        let bytes = encode_accounts(&accounts);
        assert_eq!(decode_accounts(&bytes).unwrap(), accounts);
        assert_eq!(decode_accounts(&bytes[..bytes.len() - 1]), None);
    }
}
