//! The metadata that ties a transfer to its transaction. A transfer that a transaction step has booked is called a
//! *leg*.

use super::{Fingerprint, LEGS_MAX, Name, StepKey, StepKind};
use crate::Invalid;

/// A leg's place in its transaction. It is stored as a part of the transfer's [`Text`](crate::Text).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leg {
    pub transaction_id: Name,
    pub step: StepKind,
    /// The refund's id is empty in the legs of other steps.
    pub refund_id: Name,
    pub item: Name,
    pub role: LegRole,
    /// The leg's position among the legs of its step, from 0.
    pub index: u8,
    /// The number of legs of the step, from 1 to [`LEGS_MAX`].
    pub count: u8,
    /// The time at which the step counts in reports, in nanoseconds since the Unix epoch.
    pub effective_at: u64,
    /// Only the first leg of a step has the step's fingerprint.
    pub fingerprint: Option<Fingerprint>,
}

impl Leg {
    /// Returns the key of the leg's step. `ledger` is that of the leg's transfer.
    pub fn step_key(&self, ledger: u32) -> StepKey {
        StepKey::new(ledger, self.transaction_id.clone(), self.step, self.refund_id.clone())
    }

    /// Returns whether no further leg of the same step follows.
    pub fn is_last(&self) -> bool {
        usize::from(self.index) + 1 == usize::from(self.count)
    }

    /// Checks that the fields agree with each other.
    pub(crate) fn validate(&self) -> Result<(), Invalid> {
        let refuse = |field, reason| Err(Invalid { field, reason });
        if self.transaction_id.is_empty() {
            return refuse("leg.transaction_id", "must not be empty");
        }
        if self.refund_id.is_empty() == (self.step == StepKind::Refund) {
            return refuse("leg.refund_id", "must be set in a refund, and in no other step");
        }
        if usize::from(self.count) > LEGS_MAX {
            return refuse("leg.count", "must not exceed 64");
        }
        if self.index >= self.count {
            return refuse("leg.index", "must be less than the number of legs");
        }
        if self.fingerprint.is_some() != (self.index == 0) {
            return refuse("leg.fingerprint", "must be set in the first leg, and in no other leg");
        }
        Ok(())
    }
}

/// What a leg does within its item. A leg that posts, voids or refunds another leg has that leg's role. The number is
/// the stored value, and the wire value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum LegRole {
    /// A source pays the item's account `to`.
    Source = 1,
    /// The item's account `to` pays a split. In a refund, a split or the account `paid_by` pays `to`.
    Split = 2,
}

impl LegRole {
    pub const ALL: [LegRole; 2] = [LegRole::Source, LegRole::Split];

    pub const fn code(self) -> u8 {
        self as u8
    }

    pub fn from_code(code: u8) -> Option<LegRole> {
        LegRole::ALL.into_iter().find(|role| role.code() == code)
    }

    pub const fn name(self) -> &'static str {
        match self {
            LegRole::Source => "source",
            LegRole::Split => "split",
        }
    }

    pub fn named(name: &str) -> Option<LegRole> {
        LegRole::ALL.into_iter().find(|role| role.name() == name)
    }
}
