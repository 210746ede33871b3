//! The single payments of one payer. Sums can't tell which payment a cancel takes back, or whom a payer has paid.
//!
//! Terms
//! * A *signal* is a condition in the rules' file. It *marks* the payments for which it holds, and a payee's windows
//!   count the payers of marked payments.
//!
//! Invariants
//! * The list has the payments of the last 30 days that weren't taken back, and at most `PAYMENTS_MAX`.

use std::collections::VecDeque;

use jangbu_client::{Account, AccountId, TransferId};

use crate::window::{Moment, SIGNALS_MAX, SignalTimes, Time};

/// This limit bounds a payer's memory, and the time to judge its payment. A wallet of the voucher service can't reach
/// it with its purchases: in 30 days they are enough for 6,000 payments of the minimum.
const PAYMENTS_MAX: usize = 8_192;

/// A line of business: the payees with the same `code` and `user_data_32`, which are compared with each other.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Trade {
    pub(crate) code: u16,
    user_data_32: u32,
}

impl Trade {
    pub(crate) fn of(payee: &Account) -> Trade {
        Trade { code: payee.code, user_data_32: payee.user_data_32 }
    }
}

#[derive(Clone, Copy)]
pub(crate) struct Payment {
    pub(crate) id: TransferId,
    pub(crate) at: Time,
    pub(crate) payee: AccountId,
    pub(crate) trade: Trade,
    /// The amount is net of refunds.
    pub(crate) amount: u64,
    /// Whether the payment counts in the windows `trade` and `all`.
    pub(crate) is_in_baseline: bool,
    /// Which signals have marked the payment.
    pub(crate) signals: [bool; SIGNALS_MAX],
}

/// A payer's payments, newest first.
#[derive(Default)]
pub(crate) struct Recent(VecDeque<Payment>);

impl Recent {
    /// Adds the newest payment, and drops the payments that are too old or too many.
    pub(crate) fn push(&mut self, payment: Payment, now: &Moment) {
        let month_start = now.starts().month;
        let kept_count = self.0.partition_point(|earlier| earlier.at >= month_start);
        self.0.truncate(kept_count.min(PAYMENTS_MAX - 1));
        // Most payers have a few payments, and doubling would waste a third of their memory.
        if self.0.len() == self.0.capacity() {
            self.0.reserve_exact(1 + self.0.len() / 8);
        }
        self.0.push_front(payment);
    }

    /// Records which signals have marked the newest payment.
    pub(crate) fn mark_newest(&mut self, signals: [bool; SIGNALS_MAX]) {
        self.0[0].signals = signals;
    }

    /// Lowers a payment's amount to `rest`, or removes the payment if `rest` is 0. The newest payment has the index 0.
    pub(crate) fn reduce(&mut self, index: usize, rest: u64) {
        if rest == 0 {
            self.0.remove(index);
        } else {
            self.0[index].amount = rest;
        }
    }

    /// Returns the payments from a time on, newest first.
    pub(crate) fn since(&self, start: Time) -> impl Iterator<Item = &Payment> {
        self.0.iter().take_while(move |payment| payment.at >= start)
    }

    /// Returns whether one of today's payments counts in a trade's baseline.
    pub(crate) fn is_in_baseline_today(&self, trade: Trade, now: &Moment) -> bool {
        self.since(now.today()).any(|payment| payment.is_in_baseline && payment.trade == trade)
    }

    /// Returns when each signal has last marked a payment to a payee, within 7 days.
    pub(crate) fn signal_times(&self, payee: AccountId, now: &Moment) -> SignalTimes {
        let week_start = now.starts().week;
        let mut times = SignalTimes::default();
        for payment in self.since(week_start).filter(|payment| payment.payee == payee) {
            for (time, is_marked) in times.iter_mut().zip(payment.signals) {
                if is_marked && time.is_none() {
                    *time = Some(payment.at);
                }
            }
        }
        times
    }
}
