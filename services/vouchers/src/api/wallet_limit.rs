//! Bounds the concurrent purchases, refunds, cancels, withdrawals and card payments of one actor for one wallet.
//!
//! These operations take several calls to the ledger. Without this bound, the calls for one wallet could hold all
//! shared permits.
//!
//! Terms
//! * The *actor* is the person, merchant or operator on whose behalf a call is made.
//!
//! Invariants
//! * No actor's calls count against another actor.
//! * An entry lasts only as long as its calls.

use std::{
    collections::HashMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use crate::{actor::Actor, problem::Problem};

/// The most concurrent calls of one actor for one wallet. It leaves room for retries that overlap their first attempt.
const CALLS_MAX: usize = 4;

/// An actor and the number of a wallet.
type Key = (Actor, u128);

#[derive(Default)]
pub(super) struct WalletLimit {
    calls: Mutex<HashMap<Key, usize>>,
}

/// A call in progress, which counts until this value is dropped.
pub(super) struct WalletPermit<'a> {
    limit: &'a WalletLimit,
    key: Key,
}

impl WalletLimit {
    pub(super) fn admit(&self, actor: Actor, wallet: u128) -> Result<WalletPermit<'_>, Problem> {
        let key = (actor, wallet);
        let mut calls = self.lock();
        let count = calls.entry(key).or_default();
        if *count >= CALLS_MAX {
            return Err(Problem::overloaded());
        }
        *count += 1;
        Ok(WalletPermit { limit: self, key })
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Key, usize>> {
        self.calls.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for WalletPermit<'_> {
    fn drop(&mut self) {
        let mut calls = self.limit.lock();
        match calls.get_mut(&self.key) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                calls.remove(&self.key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use axum::{
        http::{StatusCode, header::RETRY_AFTER},
        response::IntoResponse as _,
    };

    use super::*;

    #[test]
    fn the_limit_is_per_actor_and_wallet_and_entries_end_with_their_calls() {
        let limit = WalletLimit::default();
        let shop = Actor::Merchant(12);
        let mut permits: Vec<_> = (0..CALLS_MAX).map(|_| limit.admit(shop, 7).unwrap()).collect();
        let Err(problem) = limit.admit(shop, 7) else { panic!("a call beyond the limit was admitted") };
        let refusal = problem.into_response();
        assert_eq!(refusal.status(), StatusCode::TOO_MANY_REQUESTS);
        assert!(refusal.headers().contains_key(RETRY_AFTER));
        for (actor, wallet) in [(Actor::Person(7), 7), (Actor::Merchant(13), 7), (shop, 8)] {
            assert!(limit.admit(actor, wallet).is_ok());
        }
        permits.truncate(CALLS_MAX - 1);
        assert!(limit.admit(shop, 7).is_ok());
        drop(permits);
        assert!(limit.lock().is_empty());
    }
}
