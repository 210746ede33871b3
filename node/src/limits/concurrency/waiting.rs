//! The queues of calls that are waiting for capacity under the concurrency limit, one queue for each class of calls.
//!
//! Posts and voids of pending transfers start first, in FIFO order. The other classes use LIFO order, because during a
//! long overload the oldest calls would complete only after their callers have timed out.
//!
//! Invariants
//! * When a call completes, the capacity that it frees can go to the next waiting call for the same ledger, even if
//!   many calls for other ledgers are ahead in the queue.
//!
//! Not here: how long a call waits (`concurrency.rs`), the memory of waiting calls (`limits/write_capacity.rs`).

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::oneshot;

use super::{
    WorkSlot,
    shares::{CLASSES_COUNT, Demand, Owner},
};

/// A call that waits for capacity.
pub(super) struct Waiter {
    pub(super) demand: Demand,
    pub(super) sender: oneshot::Sender<WorkSlot>,
}

/// A waiter's position in its queue. The waiter with the lowest position starts first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position(i64);

#[derive(Default)]
pub(super) struct Waiting {
    queues: [Queue; CLASSES_COUNT],
    /// The number of calls that have ever been queued.
    arrivals_count: i64,
    /// The number of waiting calls that aren't batches.
    single_calls_count: usize,
}

#[derive(Default)]
struct Queue {
    waiters: BTreeMap<Position, Waiter>,
    /// An index of `waiters`, which finds the first waiter of a ledger.
    by_owner: BTreeSet<(Owner, Position)>,
}

impl Waiting {
    pub(super) fn push(&mut self, waiter: Waiter) -> Position {
        let demand = waiter.demand;
        self.arrivals_count += 1;
        self.single_calls_count += usize::from(!demand.is_batch());
        let position = Position(if demand.is_post_or_void() { self.arrivals_count } else { -self.arrivals_count });
        let queue = &mut self.queues[demand.class_index()];
        queue.waiters.insert(position, waiter);
        queue.by_owner.insert((demand.owner, position));
        position
    }

    /// Removes and returns a waiter, unless it has left its queue already.
    pub(super) fn remove(&mut self, class_index: usize, position: Position) -> Option<Waiter> {
        let queue = &mut self.queues[class_index];
        let waiter = queue.waiters.remove(&position)?;
        queue.by_owner.remove(&(waiter.demand.owner, position));
        self.single_calls_count -= usize::from(!waiter.demand.is_batch());
        Some(waiter)
    }

    /// Removes and returns the next waiter that has capacity, now that a call of `owner` has ended.
    pub(super) fn pop_startable(&mut self, owner: Owner, has_capacity: impl Fn(Demand) -> bool) -> Option<Waiter> {
        for (class_index, queue) in self.queues.iter().enumerate() {
            let Some((&first, _)) = queue.waiters.first_key_value() else { continue };
            let mut candidates = [Some(first), queue.first_of(owner)].into_iter().flatten();
            if let Some(position) = candidates.find(|position| has_capacity(queue.waiters[position].demand)) {
                return self.remove(class_index, position);
            }
        }
        None
    }

    /// Returns whether single calls are waiting. Those are HTTP/1.1 calls, each of which occupies a connection.
    pub(super) fn has_single_calls(&self) -> bool {
        self.single_calls_count > 0
    }
}

impl Queue {
    fn first_of(&self, owner: Owner) -> Option<Position> {
        let mut of_owner = self.by_owner.range((owner, Position(i64::MIN))..=(owner, Position(i64::MAX)));
        of_owner.next().map(|&(_, position)| position)
    }
}
