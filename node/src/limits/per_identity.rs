//! Limits how many long-running calls of one kind, such as long polls, each identity may have open on this node.
//!
//! Not here: per-identity rate limits (`authorization.rs`), the node-wide limit (`limits/concurrency.rs`).

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{Mutex, MutexGuard},
    time::Duration,
};

use jangbu_raft_store::panics::poisoned;

use crate::error::CallError;

/// When a refused caller may try again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// What tells callers apart.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct IdentityKey {
    pub name: String,
    /// The address is set only for unauthenticated callers, which have no names of their own.
    pub address: Option<IpAddr>,
}

pub struct IdentityLimit {
    calls_max: usize,
    /// The name of the limited calls, for the message of a refusal.
    what: &'static str,
    /// The number of open calls of each identity that has any.
    open: Mutex<BTreeMap<IdentityKey, usize>>,
}

/// A call that counts against its identity until this value is dropped.
pub struct OpenCall<'a> {
    limit: &'a IdentityLimit,
    identity: IdentityKey,
}

impl IdentityLimit {
    pub fn new(calls_max: usize, what: &'static str) -> Self {
        Self { calls_max, what, open: Mutex::default() }
    }

    pub fn acquire(&self, identity: IdentityKey) -> Result<OpenCall<'_>, CallError> {
        let mut open = self.open();
        let count = open.entry(identity.clone()).or_default();
        if *count >= self.calls_max {
            return Err(CallError::Overloaded { what: self.what, retry_after: RETRY_AFTER });
        }
        *count += 1;
        Ok(OpenCall { limit: self, identity })
    }

    fn open(&self) -> MutexGuard<'_, BTreeMap<IdentityKey, usize>> {
        self.open.lock().unwrap_or_else(poisoned)
    }
}

impl Drop for OpenCall<'_> {
    fn drop(&mut self) {
        let mut open = self.limit.open();
        match open.get_mut(&self.identity) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(open.remove(&self.identity)),
        }
    }
}
