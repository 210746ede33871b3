//! Amounts of money, with checked arithmetic only.
//!
//! An amount has no `+` or `-` operator, so the caller must handle overflow and underflow explicitly.
//!
//! Invariants
//! * Arithmetic never wraps around. [`Amount::fraction`] is the only operation that rounds.

use core::{cmp::Ordering, fmt};

/// A number of the smallest units of a ledger's currency, from 0 to 2^128 - 1.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(transparent)]
pub struct Amount(pub u128);

impl Amount {
    pub const ZERO: Amount = Amount(0);
    /// The largest amount. In a post it means the whole reserved amount, and in a refund all that is not refunded yet.
    pub const MAX: Amount = Amount(u128::MAX);

    pub fn is_zero(self) -> bool {
        self.0 == 0
    }

    /// Returns `None` if the sum does not fit.
    pub fn checked_add(self, other: Amount) -> Option<Amount> {
        self.0.checked_add(other.0).map(Amount)
    }

    /// Returns `None` if the difference is below zero.
    pub fn checked_sub(self, other: Amount) -> Option<Amount> {
        self.0.checked_sub(other.0).map(Amount)
    }

    /// Returns [`Amount::MAX`] if the sum does not fit.
    pub fn saturating_add(self, other: Amount) -> Amount {
        Amount(self.0.saturating_add(other.0))
    }

    /// Returns zero if the difference is below zero.
    pub fn saturating_sub(self, other: Amount) -> Amount {
        Amount(self.0.saturating_sub(other.0))
    }

    /// Returns this amount times `numerator / denominator`, rounded down. The product may exceed 128 bits.
    ///
    /// Panics unless the fraction is from 0 to 1.
    pub fn fraction(self, numerator: u128, denominator: u128) -> Amount {
        assert!(denominator != 0 && numerator <= denominator, "a fraction of an amount is from 0 to 1");
        let (low, high) = self.0.carrying_mul(numerator, 0);
        if high == 0 {
            return Amount(low / denominator);
        }

        // Long division, one bit at a time. The quotient fits into 128 bits, so `high` is below the denominator.
        let mut remainder = high;
        let mut quotient = 0;
        for bit in (0..u128::BITS).rev() {
            let (doubled, has_overflowed) = remainder.overflowing_add(remainder);
            remainder = doubled | ((low >> bit) & 1);
            if has_overflowed || remainder >= denominator {
                remainder = remainder.wrapping_sub(denominator);
                quotient |= 1 << bit;
            }
        }
        Amount(quotient)
    }
}

impl fmt::Display for Amount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for Amount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// An amount with a sign, from -(2^128 - 1) to 2^128 - 1. Every difference of two [`Amount`]s fits into it, which isn't
/// true of `i128`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SignedAmount {
    /// Zero is never negative.
    is_negative: bool,
    magnitude: Amount,
}

impl SignedAmount {
    /// Creates `-magnitude` if `is_negative` is true, and `magnitude` otherwise.
    pub fn new(is_negative: bool, magnitude: Amount) -> SignedAmount {
        SignedAmount { is_negative: is_negative && !magnitude.is_zero(), magnitude }
    }

    /// Returns `minuend - subtrahend`.
    pub fn difference(minuend: Amount, subtrahend: Amount) -> SignedAmount {
        SignedAmount::new(minuend < subtrahend, Amount(minuend.0.abs_diff(subtrahend.0)))
    }

    pub fn is_negative(self) -> bool {
        self.is_negative
    }

    /// Returns the absolute value.
    pub fn magnitude(self) -> Amount {
        self.magnitude
    }

    /// Returns how far the amount is above zero, or zero if it isn't.
    pub(crate) fn positive_part(self) -> Amount {
        if self.is_negative { Amount::ZERO } else { self.magnitude }
    }

    /// Returns how far the amount is below zero, or zero if it isn't.
    pub(crate) fn negative_part(self) -> Amount {
        if self.is_negative { self.magnitude } else { Amount::ZERO }
    }
}

impl From<Amount> for SignedAmount {
    fn from(amount: Amount) -> SignedAmount {
        SignedAmount::new(false, amount)
    }
}

impl From<i128> for SignedAmount {
    fn from(number: i128) -> SignedAmount {
        SignedAmount::new(number < 0, Amount(number.unsigned_abs()))
    }
}

impl Ord for SignedAmount {
    fn cmp(&self, other: &SignedAmount) -> Ordering {
        match (self.is_negative, other.is_negative) {
            (false, false) => self.magnitude.cmp(&other.magnitude),
            (true, true) => other.magnitude.cmp(&self.magnitude),
            (false, true) => Ordering::Greater,
            (true, false) => Ordering::Less,
        }
    }
}

impl PartialOrd for SignedAmount {
    fn partial_cmp(&self, other: &SignedAmount) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for SignedAmount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.is_negative { "-" } else { "" };
        write!(f, "{sign}{}", self.magnitude)
    }
}

#[cfg(test)]
mod tests {
    use super::{Amount, SignedAmount};

    #[test]
    fn signed_amounts_are_ordered_over_their_whole_range() {
        let lowest = SignedAmount::difference(Amount::ZERO, Amount::MAX);
        let within_i128 = [i128::MIN, -2, -1, 0, 1, i128::MAX].map(SignedAmount::from);
        let ascending = [&[lowest][..], &within_i128, &[Amount::MAX.into()]].concat();
        assert!(ascending.is_sorted_by(|lower, higher| lower < higher));
        assert_eq!(SignedAmount::new(true, Amount::ZERO), SignedAmount::from(0));
    }

    #[test]
    fn a_sum_that_does_not_fit_is_not_an_amount() {
        assert_eq!(Amount::MAX.checked_add(Amount(1)), None);
        assert_eq!(Amount(2).checked_add(Amount(3)), Some(Amount(5)));
    }

    #[test]
    fn nothing_goes_below_zero() {
        assert_eq!(Amount(2).checked_sub(Amount(3)), None);
        assert_eq!(Amount(3).checked_sub(Amount(2)), Some(Amount(1)));
        assert_eq!(Amount(2).saturating_sub(Amount(3)), Amount::ZERO);
        assert_eq!(Amount(3).saturating_sub(Amount(2)), Amount(1));
    }

    #[test]
    fn an_amount_prints_as_its_number() {
        assert_eq!(alloc::format!("{} {:?}", Amount(15), Amount(0)), "15 0");
        assert!(Amount::ZERO.is_zero() && !Amount(1).is_zero());
    }
}
