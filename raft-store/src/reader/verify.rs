//! Verifies the state: recomputes its digest, and checks the checksums of everything on disk.

use std::{collections::BTreeMap, sync::Arc};

use jangbu_ledger::{Digest, EventNumber, Totals};
use jangbu_raft_log::{
    blocking::{Lane, run_blocking},
    error::StoreError,
};
use tokio::sync::Mutex;

use super::StateReader;
use crate::{
    engine::{Scrubbed, scrub},
    flushed_state::FlushedState,
    state::AppliedPoint,
};

/// The number of events that a recount reads at a time. It is a multiple of the events of a page.
const RECOUNT_EVENTS: u64 = 32_768;

/// The result of recomputing the digest from all data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifyReport {
    /// The point that was verified, with the digest that was maintained while entries were applied.
    pub at: AppliedPoint,
    /// The digest that was recomputed from all accounts, pages of the journal, burnt ids, refused steps and authors.
    pub digest_recount: [u8; 16],
    pub totals: BTreeMap<u32, Totals>,
    pub accounts_over_limit: u64,
    pub accounts_count: u64,
    pub events_count: u64,
}

impl StateReader {
    /// Recomputes the digest at `at_index`, or else at the last applied index. Waits for an index that is not applied
    /// yet. Returns `None` if the state is already past the index.
    ///
    /// The accounts are read between two entries, which delays the later one by 20 to 30 ns per account. The journal is
    /// read concurrently, by one thread for all verifications.
    pub async fn verify(&self, at_index: Option<u64>) -> Result<Option<VerifyReport>, StoreError> {
        let asked = self.shared.write().recount_input_at(at_index);
        let Ok(input) = asked.await else {
            return Ok(None);
        };

        let header = &input.flushed.header;
        let mut journal = input.recent_digest;
        let mut from = 0;
        while from < header.head.next_event.0 {
            let to = (from + RECOUNT_EVENTS).min(header.head.next_event.0);
            let flushed = input.flushed.clone();
            let piece = move || recount(&flushed, from, to);
            journal = journal.wrapping_add(self.in_turn(&self.recounting, Lane::Read, piece).await?);
            from = to;
        }

        let flushed = input.flushed.clone();
        let authors = move || flushed.authors().map(|authors| authors.digest());
        journal = journal.wrapping_add(self.in_turn(&self.recounting, Lane::Read, authors).await?);

        let flushed = input.flushed.clone();
        let refused = self.in_turn(&self.recounting, Lane::Read, move || flushed.refused_digest());
        // The burnt ids, refused steps and new authors since the last flush are taken from the digest itself.
        let refused_since =
            input.head.digest.journal.wrapping_sub(header.head.digest.journal).wrapping_sub(input.recent_digest);
        journal = journal.wrapping_add(refused.await?).wrapping_add(refused_since);

        Ok(Some(VerifyReport {
            at: input.at,
            digest_recount: Digest { accounts: input.accounts_digest, journal }.to_bytes(),
            totals: input.totals.clone(),
            accounts_over_limit: input.accounts_over_limit,
            accounts_count: input.accounts_count,
            events_count: input.head.next_event.0,
        }))
    }

    /// Returns the number of accounts and events that [`Self::verify`] reads between two entries.
    pub fn recount_records_count(&self) -> u64 {
        self.shared.read().recount_records_count()
    }

    /// Reads everything that was flushed and verifies the checksums: the engine's own, then each value's. Unlike
    /// [`Self::verify`] it covers the indexes and unreferenced data. Reads the whole state twice, on a thread of its
    /// own.
    pub async fn scrub(&self) -> Result<Scrubbed, StoreError> {
        let flushed = self.shared.read().flushed.clone();
        self.in_turn(&self.scrubbing, Lane::Scrub, move || scrub(&*flushed.engine)).await
    }

    /// Reads the disk when no other work holds `turn`. A lane does its work even if the caller is gone, so callers wait
    /// here instead.
    async fn in_turn<T: Send + 'static>(
        &self,
        turn: &Arc<Mutex<()>>,
        lane: Lane,
        work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let turn = turn.clone().lock_owned().await;
        let work = move || {
            let _turn = turn;
            work()
        };
        run_blocking(&*self.blocking, lane, self.handling_errors(work)).await
    }
}

/// Returns the sum of the digests of the events in `from..to`.
fn recount(flushed: &FlushedState, from: u64, to: u64) -> Result<u128, StoreError> {
    let mut sum = 0u128;
    let mut numbers = (from..).map(EventNumber);
    flushed.each_page(EventNumber(from)..EventNumber(to), &mut |events| {
        let digests = events.iter().zip(&mut numbers).map(|(event, number)| Digest::of_event(number, event));
        sum = digests.fold(sum, u128::wrapping_add);
    })?;
    Ok(sum)
}
