//! Checks the invariants of transactions that the change events show by themselves.
//!
//! These checks use neither the responses nor the model, so they also notice a mistake that the model shares with the
//! product.
//!
//! Not here: attempts, the amounts of legs and the isolation of ledgers, which only the replay can check (`steps.rs`).

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Violation,
    records::{transfer_flags as tf, *},
};

/// A violation, and the log time of the chain that shows it.
pub(super) struct TimedViolation {
    pub(super) violation: Violation,
    pub(super) log_time: u64,
}

/// Returns the first violation, if there is one.
pub(super) fn check(events: &[ChangeEvent]) -> Option<TimedViolation> {
    let mut journal = Journal::default();
    for chain in events.split_inclusive(|event| !event.continues) {
        if let Err(invariant) = journal.add_chain(chain) {
            let ChangeEvent { number, transfer, .. } = &chain[0];
            let subject = transfer.leg.map_or(format!("transfer {}", transfer.id), |leg| leg.key().to_string());
            let last = number + chain.len() as u64 - 1;
            let text = format!("Change events {number} to {last}, which begin with {subject}, violate this invariant.");
            let violation = Violation { invariant, text, call: None };
            return Some(TimedViolation { violation, log_time: chain[0].timestamp });
        }
    }
    None
}

/// What the change events so far have shown.
#[derive(Default)]
struct Journal {
    booked: BTreeSet<StepKey>,
    /// The ids of the legs of each open hold.
    open_holds: BTreeMap<TransactionId, BTreeSet<u128>>,
    /// The end of each ledger's closed period.
    closed_until: BTreeMap<u32, u64>,
}

impl Journal {
    /// Adds the events that `continues` joins. The error is the name of the invariant that they violate.
    fn add_chain(&mut self, chain: &[ChangeEvent]) -> Result<(), &'static str> {
        if chain[0].kind == EXPIRED || chain[0].transfer.leg.is_none() {
            return self.add(chain);
        }

        let ends_step = |event: &ChangeEvent| event.transfer.leg.is_some_and(|leg| leg.index + 1 == leg.count);
        for step in chain.split_inclusive(ends_step) {
            self.add(step)?;
        }

        let has_only_legs = chain.iter().all(|event| event.kind != EXPIRED && event.transfer.leg.is_some());
        let is_consecutive = chain.windows(2).all(|pair| pair[0].timestamp + 1 == pair[1].timestamp);
        require(has_only_legs && is_consecutive, "a_group_is_one_chain")
    }

    /// Adds the events of one step, one expiry, or one chain of plain transfers.
    fn add(&mut self, events: &[ChangeEvent]) -> Result<(), &'static str> {
        let transfers = Vec::from_iter(events.iter().map(|event| event.transfer));
        for closing in transfers.iter().filter(|transfer| transfer.flags & tf::CLOSING_PERIOD != 0) {
            self.closed_until.insert(closing.ledger, closing.user_data_64);
        }

        let Some(first) = transfers.iter().find_map(|transfer| transfer.leg) else { return Ok(()) };
        let ids = BTreeSet::from_iter(transfers.iter().map(|transfer| transfer.id));
        if events[0].kind == EXPIRED {
            require(is_whole(events, first), "a_hold_ends_whole")?;
            return self.end_hold(first.transaction, ids);
        }

        require(is_whole(events, first), "a_step_is_whole")?;
        let is_new_key = self.booked.insert(first.key());
        require(is_new_key, "a_key_has_one_effect")?;

        if let Some(&closed_until) = self.closed_until.get(&first.transaction.ledger) {
            require(first.effective_at > closed_until, "a_closed_period_stays")?;
        }
        for item in BookedItem::list(&transfers) {
            require(splits_fit(&item), "splits_fit_their_item")?;
        }

        match first.step {
            StepKind::Hold => {
                self.open_holds.insert(first.transaction, ids);
            }
            StepKind::Capture | StepKind::Void => {
                let ends = transfers.iter().filter(|transfer| transfer.flags & (tf::POST | tf::VOID) != 0);
                self.end_hold(first.transaction, ends.map(|end| end.pending_id).collect())?;
            }
            StepKind::Pay | StepKind::Refund(_) => {}
        }
        Ok(())
    }

    /// Ends a hold, which must be open and have exactly the legs with the ids `ended`.
    fn end_hold(&mut self, id: TransactionId, ended: BTreeSet<u128>) -> Result<(), &'static str> {
        let held = self.open_holds.remove(&id);
        require(held == Some(ended), "a_hold_ends_whole")
    }
}

/// Returns whether the events are about all legs of one step, in order, and follow each other by one nanosecond.
fn is_whole(events: &[ChangeEvent], first: Leg) -> bool {
    if events.len() != usize::from(first.count) {
        return false;
    }
    events.iter().enumerate().all(|(index, event)| {
        let Some(leg) = event.transfer.leg else { return false };
        let is_next_leg = leg.key() == first.key() && usize::from(leg.index) == index;
        is_next_leg && event.timestamp == events[0].timestamp + index as u64
    })
}

/// Returns whether an item's splits together move no more than its sources.
fn splits_fit(item: &BookedItem) -> bool {
    let mut rest = item.amount();
    for split in &item.splits {
        if split.amount > rest {
            return false;
        }
        rest -= split.amount;
    }
    true
}

fn require(holds: bool, invariant: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(invariant) }
}
