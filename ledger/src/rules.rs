//! The business rules for creating accounts and transfers and for expiring pending transfers, with one rule per file.
//!
//! A rule reads the ledger's state (`Books`), runs its checks, and only then changes the state. An *event* is one
//! account or transfer in a request, and a *chain* is a series of linked events that succeed or fail together.
//!
//! ```text
//! request             executes the events in order, and each chain atomically
//!   imported          validates the timestamps of imported events
//!   create_account    creates an account
//!   create_transfer   checks that a transfer's id is unused, and calls the rule for that kind of transfer
//!     move_or_reserve   creates an ordinary or a pending transfer
//!     post_or_void      posts or voids a pending transfer
//!     refund            refunds an earlier transfer
//!     control           freezes an account, sets an overdraft limit, or closes an accounting period
//!     backdated         validates the effective time (accounting date) of a backdated transfer
//! step                books one step of a transaction, such as a payment, as ordinary transfers
//!   group             books linked steps atomically
//! expire              expires pending transfers that have timed out
//! ```
//!
//! Invariants
//! * If an event fails several checks, it gets whichever of their statuses is listed first in `status.rs`. The rules
//!   run their checks in that order.
//! * If an event's id is already in use, the event is compared with the existing record, and the status names the first
//!   field that differs. The `ledger` field is compared first, so a caller from a different ledger learns only that the
//!   id is taken.
//!
//! Not here: storing balances and ids, and rolling back a chain (`books.rs`).

use alloc::vec::Vec;

use crate::{
    Account, Books, CreateAccountStatus, CreateResult, CreateTransferStatus, LEGS_MAX, Step, StepGroup, StepOutcome,
    Transfer,
};

mod backdated;
mod control;
mod create_account;
mod create_transfer;
mod event;
mod expire;
mod imported;
mod move_or_reserve;
mod post_or_void;
mod refund;
mod request;
mod step;

impl Books {
    /// Executes a request to create accounts, and adds one result for each event to `results`, in order.
    ///
    /// The last event gets the log time `time`, and each other event is one nanosecond before the next.
    pub fn create_accounts(
        &mut self,
        time: u64,
        events: &[Account],
        results: &mut Vec<CreateResult<CreateAccountStatus>>,
    ) {
        self.begin_request(time, events.len());
        request::run(self, time, events, results);
        self.end_request(time);
    }

    /// Executes a request to create transfers, and adds one result for each event to `results`, in order.
    ///
    /// The last event gets the log time `time`, and each other event is one nanosecond before the next.
    pub fn create_transfers(
        &mut self,
        time: u64,
        events: &[Transfer],
        results: &mut Vec<CreateResult<CreateTransferStatus>>,
    ) {
        self.begin_request(time, events.len());
        request::run(self, time, events, results);
        self.end_request(time);
    }

    /// Executes a request of steps, and adds one outcome for each step to `outcomes`, in order. The request must be
    /// [valid](Step::validate_request).
    ///
    /// Each step takes [`LEGS_MAX`] nanoseconds of log time, and the last step ends at `time`. Leg `i` of a lone step,
    /// or of a whole group, gets its first nanosecond plus `i`.
    pub fn create_steps(&mut self, time: u64, steps: &[Step], outcomes: &mut Vec<StepOutcome>) {
        let nanoseconds = steps.len() * LEGS_MAX;
        self.begin_request(time, nanoseconds);
        let mut used = 0;
        for group in StepGroup::all_of(steps) {
            let first = log_time(time, nanoseconds, used);
            used += group.members().len() * LEGS_MAX;
            let group_time = step::StepTime { first, last: log_time(time, nanoseconds, used - 1) };
            match group.members() {
                [step] => outcomes.push(step::run(self, step, group_time)),
                _ => step::group::run(self, group, group_time, outcomes),
            }
        }
        self.end_request(time);
    }

    /// Stores the refusal `skipped` for steps and groups that are not executed, so that a retry can't execute them
    /// later. An attempt that has an answer keeps it. The store has loaded what the disk has under the key of each step
    /// and of each group.
    ///
    /// A skipped request takes no log time, so its refusals get the time of the last executed request.
    pub fn skip_steps(&mut self, steps: &[Step]) {
        let time = self.head().last_timestamp;
        for group in StepGroup::all_of(steps) {
            match group.members() {
                [step] => step::skip(self, step, time),
                _ => step::group::skip(self, group, time),
            }
        }
    }

    /// Expires at most `limit` of the pending transfers that are due at `time`, and returns how many it expired. It
    /// exceeds the limit only to complete the legs of a hold.
    ///
    /// They are ordered by their time of expiry, then by creation. The last expiry gets the log time `time`, and each
    /// other expiry is one nanosecond before the next.
    pub fn expire(&mut self, time: u64, limit: usize) -> usize {
        let mut due = Vec::new();
        self.due(time, limit, &mut due);
        self.begin_request(time, due.len());
        for (index, pending) in due.iter().enumerate() {
            expire::expire(self, *pending, log_time(time, due.len(), index));
        }
        self.end_request(time);
        due.len()
    }
}

/// Returns the log time of event `index` of `count` in a request at `time`.
fn log_time(time: u64, count: usize, index: usize) -> u64 {
    time - (count - index - 1) as u64
}

/// Returns `Err(status)` from the enclosing function if the condition is true.
macro_rules! refuse_if {
    ($condition:expr, $status:expr) => {
        if $condition {
            return Err($status);
        }
    };
}
use refuse_if;
