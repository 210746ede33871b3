//! Compares an instance's clock with the cluster's.
//!
//! The instance's clock decides the day, and so the monthly limit, the discount, the refund period and a note's expiry.
//! The cluster's time is taken from a fresh write. A read wouldn't do, as log time doesn't advance on an idle cluster.
//!
//! Terms
//! * An *instance* is one running process of this service.
//! * *Log time* is the cluster's time as of the last entry that a replica has applied.
//!
//! Invariants
//! * An operation that depends on the day calls `check_clock` before it changes anything. No inquiry calls it.

use std::sync::{Mutex, MutexGuard, PoisonError};

use jangbu_client::ClientError;

use super::{Failure, Vouchers, booking::require_booked};
use crate::{bank::Bank, ledger::Ledger, terms::Day, transaction::operation};

const SECOND_NS: u64 = 1_000_000_000;
/// Clocks may differ by this much, which is far more than synchronised clocks do.
const SKEW_NS_MAX: u64 = 60 * SECOND_NS;
/// A comparison is reused for this long, so that few operations wait for one. A clock that jumps further ends it too.
const COMPARISON_AGE_NS_MAX: u64 = 10 * SECOND_NS;

#[derive(Default)]
pub(super) struct ClockCheck {
    is_disabled: bool,
    last: Mutex<Option<Comparison>>,
}

#[derive(Clone, Copy)]
struct Comparison {
    /// The comparison ended at this time, by the instance's clock.
    at: u64,
    clocks_agree: bool,
}

impl ClockCheck {
    fn lock_last(&self) -> MutexGuard<'_, Option<Comparison>> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<L: Ledger, B: Bank> Vouchers<L, B> {
    /// Returns an instance that trusts its clock, for a simulation that sets clocks apart on purpose.
    pub fn without_clock_check(mut self) -> Self {
        self.clock_check.is_disabled = true;
        self
    }

    /// Returns today by the instance's clock.
    pub fn today(&self) -> Day {
        Day::at((self.clock)())
    }

    /// Returns today by the cluster's clock, for commands, which may run on any machine. Blocks on a quorum.
    pub(super) async fn ledger_today(&self) -> Result<Day, Failure> {
        Ok(Day::at(self.ledger_time().await?))
    }

    /// Fails if the instance's clock is far from the cluster's. May block on a quorum.
    pub(crate) async fn check_clock(&self) -> Result<(), Failure> {
        if self.clock_check.is_disabled {
            return Ok(());
        }
        let last = *self.clock_check.lock_last();
        let comparison = match last {
            Some(last) if (self.clock)().abs_diff(last.at) <= COMPARISON_AGE_NS_MAX => last,
            _ => self.compare_clocks().await?,
        };
        if comparison.clocks_agree { Ok(()) } else { Err(Failure::WrongClock) }
    }

    /// Compares the instance's clock with the cluster's, and stores the result for reuse. Blocks on a quorum.
    async fn compare_clocks(&self) -> Result<Comparison, Failure> {
        let cluster_ns = match self.ledger_time().await {
            // Only the write that reads the time is in doubt. The caller's operation hasn't begun, so it wasn't done.
            Err(Failure::Ledger(ClientError::OutcomeUnknown { message, .. })) => {
                return Err(ClientError::Unavailable { reason: String::new(), message }.into());
            }
            time => time?,
        };

        // The time that the call took is ignored: its deadline is much shorter than the allowed skew.
        let instance_ns = (self.clock)();
        let is_close = instance_ns.abs_diff(cluster_ns) <= SKEW_NS_MAX;
        // After a fault of the nodes' clocks, log time stays ahead for hours. That is harmless within a day.
        let is_behind_within_day = instance_ns < cluster_ns && Day::at(instance_ns) == Day::at(cluster_ns);
        let clocks_agree = is_close || is_behind_within_day;
        if !clocks_agree {
            let ahead_s = (i128::from(instance_ns) - i128::from(cluster_ns)) / i128::from(SECOND_NS);
            tracing::error!(%ahead_s, "refusing operations that depend on the date: {}", Failure::WrongClock);
        }

        let comparison = Comparison { at: instance_ns, clocks_agree };
        *self.clock_check.lock_last() = Some(comparison);
        Ok(comparison)
    }

    /// Writes a record, and returns its timestamp. Blocks on a quorum.
    async fn ledger_time(&self) -> Result<u64, Failure> {
        let id = self.chart.id(operation::CLOCK, self.nonces.next(), &[]);
        let result = self.book(vec![self.steps.with_legs().pay(&id, [self.chart.record()])?]).await?;
        require_booked(&result)?;
        Ok(result.legs[0].timestamp)
    }
}
