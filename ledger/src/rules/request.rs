//! Executes the events (accounts or transfers) of a request in order, and each chain of linked events atomically.
//!
//! A *chain* is a series of events with the flag `linked`, ended by the first event without the flag. If an event
//! fails, the whole chain is rolled back. That event returns its own status, and the others return
//! `linked_event_failed`. The events after the chain are unaffected.
//!
//! Invariants
//! * If the last event of a request has the flag `linked`, it returns `linked_event_chain_open`, even if its chain has
//!   already failed.
//! * If a transfer fails for a reason that could go away later, such as `exceeds_credits`, its id is *burnt*: it can't
//!   be used again. The id stays burnt even though the transfer's chain is rolled back. The other ids in the chain
//!   remain usable.

use alloc::vec::Vec;

use super::event::Event;
use super::{imported, log_time};
use crate::books::{PREFETCHED_AT_ONCE, Savepoint};
use crate::{Books, CreateResult};

/// The open chain.
struct Chain {
    /// The index of the chain's first result.
    first: usize,
    /// The state before the chain. It is taken when the chain fails and is undone.
    savepoint: Option<Savepoint>,
}

/// Runs the events of a request at `time`, and adds one result for each.
pub(super) fn run<E: Event>(books: &mut Books, time: u64, events: &[E], results: &mut Vec<CreateResult<E::Status>>) {
    let Some(first) = events.first() else { return };
    let mut chain: Option<Chain> = None;
    let mut looked_up = Vec::with_capacity(PREFETCHED_AT_ONCE.min(events.len()));

    for (index, event) in events.iter().enumerate() {
        // The accounts of several events are looked up together, so that their cache misses overlap.
        if index % PREFETCHED_AT_ONCE == 0 {
            looked_up.clear();
            looked_up.extend(events[index..].iter().take(PREFETCHED_AT_ONCE).map(|event| event.look_up(books)));
        }
        let resolved = looked_up[index % PREFETCHED_AT_ONCE];

        let is_last = index + 1 == events.len();
        let at = log_time(time, events.len(), index);
        if event.is_linked() && chain.is_none() {
            chain = Some(Chain { first: results.len(), savepoint: Some(books.open_chain()) });
        }
        let has_failed = chain.as_ref().is_some_and(Chain::has_failed);

        let result = if event.is_linked() && is_last {
            CreateResult { timestamp: at, status: E::LINKED_EVENT_CHAIN_OPEN }
        } else if has_failed {
            CreateResult { timestamp: at, status: E::LINKED_EVENT_FAILED }
        } else {
            match imported::event_time(event, first.is_imported(), time, at) {
                Ok(event_time) => event.create(books, resolved, event_time),
                Err(status) => CreateResult { timestamp: at, status },
            }
        };
        results.push(result);

        if result.status != E::CREATED {
            if let Some(chain) = &mut chain {
                chain.fail::<E>(books, at, results);
            }
            // The id is burnt after the chain was undone, so that it stays burnt.
            event.burn(books, result.status);
        }

        let ends_chain = !event.is_linked() || is_last;
        if ends_chain {
            if chain.as_ref().is_some_and(|chain| !chain.has_failed()) {
                books.keep_chain();
            }
            chain = None;
        }
    }
}

impl Chain {
    fn has_failed(&self) -> bool {
        self.savepoint.is_none()
    }

    /// Undoes the chain, and changes the results of its earlier events to `linked_event_failed`. The event that failed
    /// has the last of `results`, and the log time `at`. Does nothing if the chain has failed before.
    fn fail<E: Event>(&mut self, books: &mut Books, at: u64, results: &mut [CreateResult<E::Status>]) {
        let Some(savepoint) = self.savepoint.take() else {
            return;
        };
        books.undo_chain(savepoint);

        // Going back from the failed event, each event is one nanosecond earlier.
        let failed = results.len() - 1;
        let before = results[self.first..failed].iter_mut().rev();
        for (result, timestamp) in before.zip((0..at).rev()) {
            *result = CreateResult { timestamp, status: E::LINKED_EVENT_FAILED };
        }
    }
}
