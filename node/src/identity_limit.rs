//! Limits how many long calls of one kind each identity may have open on this node.
//!
//! Not here: an identity's calls per second (`authorization.rs`), the load of the whole node (`concurrency_limit.rs`).

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{Mutex, MutexGuard},
    time::Duration,
};

use jangbu_raft_store::panics::poisoned;

use crate::{authorization::Authorization, error::CallError};

/// When a refused caller may try again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// A caller's name; without TLS, where callers have none, its address.
type Identity = (String, Option<IpAddr>);

pub struct IdentityLimit {
    calls_max: usize,
    /// What a refusal says there are too many of.
    what: &'static str,
    /// Only identities that have open calls.
    open: Mutex<BTreeMap<Identity, usize>>,
}

/// One open call.
pub struct IdentityPermit<'a> {
    limit: &'a IdentityLimit,
    identity: Identity,
}

impl IdentityLimit {
    pub fn new(calls_max: usize, what: &'static str) -> Self {
        Self { calls_max, what, open: Mutex::default() }
    }

    pub fn acquire(&self, caller: &Authorization) -> Result<IdentityPermit<'_>, CallError> {
        let identity = (caller.name().to_owned(), caller.address().filter(|_| !caller.is_authenticated()));
        let mut open = self.open();
        let count = open.entry(identity.clone()).or_default();
        if *count >= self.calls_max {
            return Err(CallError::Overloaded { what: self.what, retry_after: RETRY_AFTER });
        }
        *count += 1;
        Ok(IdentityPermit { limit: self, identity })
    }

    fn open(&self) -> MutexGuard<'_, BTreeMap<Identity, usize>> {
        self.open.lock().unwrap_or_else(poisoned)
    }
}

impl Drop for IdentityPermit<'_> {
    fn drop(&mut self) {
        let mut open = self.limit.open();
        match open.get_mut(&self.identity) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(open.remove(&self.identity)),
        }
    }
}
