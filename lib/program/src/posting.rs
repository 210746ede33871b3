//! Postings: the two sides of a transfer that has moved money. They are rows of the SQL copy and of exports.
//!
//! Invariants
//! * The amounts of an account's postings add up to its posted credits less its posted debits.
//! * The amounts of a transfer's postings add up to 0.

use std::fmt;

use jangbu_ledger::{AccountId, Amount, Leg, Transfer, TransferFlags, TransferId};

/// What a transfer has posted to one of its two accounts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Posting<'a> {
    /// The number of the transfer's change event.
    pub event_number: u64,
    pub account_id: AccountId,
    pub amount: SignedAmount,
    pub ledger: u32,
    /// The code of the transfer.
    pub code: u16,
    /// The timestamp of the transfer, in nanoseconds since the Unix epoch.
    pub booked_at: u64,
    /// The time at which the posting counts in reports, in nanoseconds since the Unix epoch.
    pub effective_at: u64,
    pub transfer_id: TransferId,
    /// The account on the other side of the transfer.
    pub counter_account_id: AccountId,
    pub is_refund: bool,
    /// The reference of the transfer, which is empty if it has none.
    pub reference: &'a str,
    /// The memo of the transfer, which is empty if it has none.
    pub memo: &'a str,
    /// The transaction, step, item and role, if the transfer is a leg.
    pub leg: Option<&'a Leg>,
}

impl<'a> Posting<'a> {
    /// Returns the debit and then the credit of a recorded transfer. Holds, voids, control transfers and amounts of 0
    /// make no postings. Nor does the event of an expiry, whose transfer is the hold.
    pub fn of(event_number: u64, transfer: &'a Transfer) -> Option<[Posting<'a>; 2]> {
        let not_posted = TransferFlags::PENDING.with(TransferFlags::VOID_PENDING_TRANSFER).with(TransferFlags::CONTROL);
        if transfer.flags.intersects(not_posted) || transfer.amount == Amount::ZERO {
            return None;
        }

        let debit = Posting {
            event_number,
            account_id: transfer.debit_account_id,
            amount: SignedAmount::Debit(transfer.amount),
            ledger: transfer.ledger,
            code: transfer.code,
            booked_at: transfer.timestamp,
            effective_at: transfer.effective_at(),
            transfer_id: transfer.id,
            counter_account_id: transfer.credit_account_id,
            is_refund: transfer.flags.contains(TransferFlags::REFUND),
            reference: transfer.text.reference(),
            memo: transfer.text.memo(),
            leg: transfer.text.leg(),
        };
        let credit = Posting {
            account_id: transfer.credit_account_id,
            amount: SignedAmount::Credit(transfer.amount),
            counter_account_id: transfer.debit_account_id,
            ..debit
        };
        Some([debit, credit])
    }
}

/// An amount with its side, which no `i128` can hold. A debit is printed as a negative number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignedAmount {
    Debit(Amount),
    Credit(Amount),
}

impl fmt::Display for SignedAmount {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SignedAmount::Debit(amount) => write!(formatter, "-{}", amount.0),
            SignedAmount::Credit(amount) => write!(formatter, "{}", amount.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn transfer(amount: Amount, flags: TransferFlags) -> Transfer {
        let debit_account_id = AccountId(1);
        let credit_account_id = AccountId(2);
        Transfer { debit_account_id, credit_account_id, amount, flags, ..Transfer::default() }
    }

    #[test]
    fn posted_money_is_negative_for_the_payer_and_positive_for_the_payee() {
        for flags in [TransferFlags::default(), TransferFlags::POST_PENDING_TRANSFER, TransferFlags::REFUND] {
            let transfer = transfer(Amount::MAX, flags);
            let [debit, credit] = Posting::of(7, &transfer).unwrap();
            assert_eq!((debit.account_id, debit.counter_account_id), (AccountId(1), AccountId(2)));
            assert_eq!((credit.account_id, credit.counter_account_id), (AccountId(2), AccountId(1)));
            assert_eq!(debit.amount.to_string(), format!("-{}", u128::MAX));
            assert_eq!(credit.amount.to_string(), u128::MAX.to_string());
            assert_eq!(credit.is_refund, flags == TransferFlags::REFUND);
        }
    }

    #[test]
    fn a_transfer_that_moves_no_money_makes_no_postings() {
        for flags in [TransferFlags::PENDING, TransferFlags::VOID_PENDING_TRANSFER, TransferFlags::SETTING_LIMIT] {
            assert_eq!(Posting::of(7, &transfer(Amount(5), flags)), None, "{flags:?}");
        }
        assert_eq!(Posting::of(7, &transfer(Amount::ZERO, TransferFlags::default())), None);
    }
}
