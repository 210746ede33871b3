//! Replays requests of accounts and transfers of which a limit has refused a part.
//!
//! A node replaces each refused event by a *blank*, which has no id and creates nothing. So the other events keep their
//! timestamps.
//!
//! Not here: whether a refusal was right (`limits.rs`).

use std::ops::Range;

use super::{
    Auditor, codes,
    codes::transfer::{LINKED_EVENT_CHAIN_OPEN, LINKED_EVENT_FAILED},
    records::*,
};

impl Auditor<'_> {
    /// Applies a request of accounts with its blanks to the model, and returns the expected outcomes.
    pub(super) fn create_admitted_accounts(
        &mut self,
        timestamp: u64,
        call: usize,
        events: &[Account],
        results: &[Outcome],
    ) -> Vec<Outcome> {
        let exists = |id| self.model.accounts().iter().any(|account| account.id == id);
        let blanked = self.blanked(call, results, exists);
        let mut admitted = events.to_vec();
        for &index in &blanked {
            admitted[index] = Account { flags: events[index].flags & account_flags::IMPORTED, ..Account::default() };
        }
        let outcomes = self.model.create_accounts(timestamp, &admitted);
        with_refusals(outcomes, &blanked, results)
    }

    /// Applies a request of transfers with its blanks to the model, and returns the expected outcomes.
    pub(super) fn create_admitted_transfers(
        &mut self,
        timestamp: u64,
        call: usize,
        events: &[Transfer],
        results: &[Outcome],
    ) -> Vec<Outcome> {
        let blanked = self.blanked(call, results, |id| self.model.is_known(id));
        let admitted = blank_transfers(events, &blanked);
        let outcomes = self.model.create_transfers(timestamp, &admitted);
        with_refusals(outcomes, &blanked, results)
    }

    /// Returns the indexes of the blanks of an answered request. `is_used` tells whether an id was used before it.
    fn blanked(&self, call: usize, results: &[Outcome], is_used: impl Fn(u128) -> bool) -> Vec<usize> {
        let op = &self.history[call].op;
        let mut blanked = Vec::new();
        for chain in chains_of(op) {
            // If a chain has failed, its first event with a status of its own is the cause.
            let Some(cause) = chain.clone().find(|index| results[*index].status != LINKED_EVENT_FAILED) else {
                continue;
            };
            if codes::is_limit(results[cause].status) {
                blanked.extend(chain);
            } else if cause > chain.start && self.limits.may_refuse(op) {
                // The new events before a used id are blanked without a status that says so. Their chain fails anyway.
                let fails_anyway = is_used(op.event_id(cause)) || results[cause].status == LINKED_EVENT_CHAIN_OPEN;
                if fails_anyway {
                    let may_have_been_new = |index: &usize| {
                        let id = op.event_id(*index);
                        !is_used(id) || self.is_sent_concurrently(id, call)
                    };
                    blanked.extend((chain.start..cause).take_while(may_have_been_new));
                }
            }
        }
        blanked
    }

    /// Returns whether another attempt may have used an id after the node had checked this call against its limits.
    fn is_sent_concurrently(&self, id: u128, call: usize) -> bool {
        let own = &self.history[call];
        self.history.iter().enumerate().any(|(index, other)| {
            let begins_before_end = other.invoked_ns <= own.answered_ns;
            let ends_after_start = index != call && other.answered_ns >= own.invoked_ns;
            let may_overlap = begins_before_end && (ends_after_start || other.may_have_unanswered_attempt());
            let has_id = |event_index: usize| other.op.event_id(event_index) == id;
            may_overlap && (0..other.op.events_count()).any(has_id)
        })
    }

    /// Returns the indexes of the possible blanks of an unanswered request that began at log time `first_at`. These are
    /// the chains without an effect. If such a chain has burnt an id instead, a later response shows that.
    pub(super) fn blanked_without_response(&self, first_at: u64, call: usize, events: &[Transfer]) -> Vec<usize> {
        let op = &self.history[call].op;
        if !self.limits.may_refuse(op) {
            return Vec::new();
        }

        let has_effect = |index: usize| {
            let stored = self.event_at.get(&(first_at + index as u64));
            stored.is_some_and(|stored| stored.transfer.id == events[index].id)
        };
        let mut blanked = Vec::new();
        for chain in chains_of(op) {
            if !chain.clone().any(has_effect) {
                blanked.extend(chain);
            }
        }
        blanked
    }
}

/// Returns the indexes of each chain of a request. An event that isn't linked counts as a chain.
pub(super) fn chains_of(op: &Op) -> Vec<Range<usize>> {
    let mut chains = Vec::new();
    let mut start = 0;
    while start < op.events_count() {
        let chain = op.chain_of(start);
        start = chain.end;
        chains.push(chain);
    }
    chains
}

/// Returns the events with a blank at each of the indexes `blanked`.
pub(super) fn blank_transfers(events: &[Transfer], blanked: &[usize]) -> Vec<Transfer> {
    let mut admitted = events.to_vec();
    for &index in blanked {
        admitted[index] = Transfer { flags: events[index].flags & transfer_flags::IMPORTED, ..Transfer::default() };
    }
    admitted
}

/// Gives each blank its expected status: the limit that the response names, or else the failure of its chain.
fn with_refusals(mut expected: Vec<Outcome>, blanked: &[usize], results: &[Outcome]) -> Vec<Outcome> {
    for &index in blanked {
        let status = results[index].status;
        expected[index].status = if codes::is_limit(status) { status } else { LINKED_EVENT_FAILED };
    }
    expected
}
