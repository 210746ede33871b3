//! Merges an export's transfers and expiries into what an import sends: plain transfers and steps, in order of time.
//!
//! Invariants
//! * A leg is never returned as a transfer, and a step is returned whole or not at all.
//! * An expiry becomes a void with the expiry's timestamp: a transfer for a pending transfer, and a step for a hold.

use std::{collections::HashMap, iter::Peekable};

use jangbu_archive::export::columns::Expiry;
use jangbu_ledger::{StepKind, Transfer, TransferFlags, TransferId};
use jangbu_shared::failure::Failure;

use super::{
    imported,
    step::{RebuiltStep, damaged, leg_of},
};

/// The rows of an export's transfers and expiries that are not read yet.
pub(super) struct History<T: Iterator, E: Iterator> {
    transfers: Peekable<T>,
    expiries: Peekable<E>,
    /// The high half of the ids of the transfers that void expired pending transfers.
    salt: u64,
    /// The legs of each open hold that has a timeout, by the id of its first leg.
    expiring_holds: HashMap<TransferId, Vec<Transfer>>,
}

/// The kind of the earliest row. A row that can't be read counts as a plain one, and fails when it is taken.
#[derive(PartialEq)]
enum Next {
    Transfer,
    Expiry,
    Leg { count: u8 },
    ExpiryOfLeg(TransferId),
    End,
}

impl<T, E> History<T, E>
where
    T: Iterator<Item = Result<Transfer, Failure>>,
    E: Iterator<Item = Result<Expiry, Failure>>,
{
    pub(super) fn new(transfers: T, expiries: E, salt: u64) -> History<T, E> {
        History { transfers: transfers.peekable(), expiries: expiries.peekable(), salt, expiring_holds: HashMap::new() }
    }

    pub(super) fn is_finished(&mut self) -> bool {
        self.peek() == Next::End
    }

    /// Reads all rows, and fails if one can't be read or a step can't be rebuilt.
    pub(super) fn check(mut self) -> Result<(), Failure> {
        while !self.is_finished() {
            self.next_transfer()?;
            self.next_steps(1)?;
        }
        Ok(())
    }

    /// Returns the next plain transfer, unless a step comes before it.
    pub(super) fn next_transfer(&mut self) -> Result<Option<Transfer>, Failure> {
        match self.peek() {
            Next::Transfer => Ok(self.transfers.next().transpose()?.map(imported)),
            Next::Expiry => Ok(self.expiries.next().transpose()?.map(|expiry| void(&expiry, self.salt))),
            Next::Leg { .. } | Next::ExpiryOfLeg(_) | Next::End => Ok(None),
        }
    }

    /// Returns the steps before the next plain transfer, at most `count_max`.
    pub(super) fn next_steps(&mut self, count_max: usize) -> Result<Vec<RebuiltStep>, Failure> {
        let mut steps = Vec::new();
        while steps.len() < count_max {
            match self.peek() {
                Next::Leg { count } => steps.push(self.take_step(count)?),
                Next::ExpiryOfLeg(id) => steps.push(self.take_expiry_of_hold(id)?),
                Next::Transfer | Next::Expiry | Next::End => break,
            }
        }
        Ok(steps)
    }

    fn peek(&mut self) -> Next {
        let of_transfer = |transfer: &Transfer| match transfer.text.leg() {
            Some(leg) => Next::Leg { count: leg.count },
            None => Next::Transfer,
        };
        match (self.transfers.peek(), self.expiries.peek()) {
            (None, None) => Next::End,
            (Some(Err(_)), _) => Next::Transfer,
            (Some(Ok(transfer)), None) => of_transfer(transfer),
            (Some(Ok(transfer)), Some(Ok(expiry))) if transfer.timestamp < expiry.timestamp => of_transfer(transfer),
            (_, Some(Ok(expiry))) if expiry.pending_id.is_reserved() => Next::ExpiryOfLeg(expiry.pending_id),
            (_, Some(_)) => Next::Expiry,
        }
    }

    fn take_step(&mut self, legs_count: u8) -> Result<RebuiltStep, Failure> {
        let legs: Vec<Transfer> = self.transfers.by_ref().take(legs_count.into()).collect::<Result<_, _>>()?;
        if leg_of(&legs[0]).step == StepKind::Hold && legs[0].timeout != 0 {
            self.expiring_holds.insert(legs[0].id, legs.clone());
        }
        for leg in legs.iter().filter(|leg| leg.flags.intersects(TransferFlags::RESOLVING)) {
            self.expiring_holds.remove(&leg.pending_id);
        }
        RebuiltStep::of_legs(legs)
    }

    fn take_expiry_of_hold(&mut self, first_leg: TransferId) -> Result<RebuiltStep, Failure> {
        let Some(held) = self.expiring_holds.remove(&first_leg) else {
            return Err(damaged(first_leg, "it has expired, but no open hold with a timeout begins with it"));
        };
        let expiries: Vec<Expiry> = self.expiries.by_ref().take(held.len()).collect::<Result<_, _>>()?;
        RebuiltStep::of_expiry(&held, &expiries)
    }
}

/// Returns the void that replaces an expiry, with the expiry's timestamp. Timestamps are unique, so the id is too.
fn void(expiry: &Expiry, salt: u64) -> Transfer {
    Transfer {
        id: TransferId(u128::from(salt) << 64 | u128::from(expiry.timestamp)),
        pending_id: expiry.pending_id,
        flags: TransferFlags::VOID_PENDING_TRANSFER.with(TransferFlags::IMPORTED),
        timestamp: expiry.timestamp,
        ..Transfer::default()
    }
}

#[cfg(test)]
mod tests {
    use jangbu_ledger::{AccountId, Amount, Fingerprint, Leg, LegRole, Name, Text};

    use super::*;

    fn transfer(id: u128, timestamp: u64) -> Transfer {
        Transfer { id: TransferId(id), timestamp, timeout: 5, ..Transfer::default() }
    }

    /// Returns one of the two legs of a hold.
    fn held(index: u8) -> Transfer {
        let leg = Leg {
            transaction_id: "ride-17".parse().unwrap(),
            step: StepKind::Hold,
            refund_id: Name::EMPTY,
            item: Name::EMPTY,
            role: LegRole::Source,
            index,
            count: 2,
            effective_at: 10,
            fingerprint: (index == 0).then_some(Fingerprint([1; 16])),
        };
        let timestamp = 10 + u64::from(index);
        Transfer {
            debit_account_id: AccountId(1),
            credit_account_id: AccountId(2),
            amount: Amount(5),
            ledger: 7,
            code: 3,
            text: Text::NONE.with_leg(leg).unwrap(),
            ..transfer(TransferId::of_leg(timestamp).0, timestamp)
        }
    }

    #[test]
    fn an_expiry_is_imported_as_a_void_in_its_position() {
        let transfers = [transfer(1, 10), transfer(2, 20), transfer(3, 30)];
        let expiry = |id, timestamp| Expiry { pending_id: TransferId(id), timestamp };
        let expiries = [expiry(1, 25), expiry(3, 99)];
        let mut history = History::new(transfers.into_iter().map(Ok), expiries.into_iter().map(Ok), 7);
        let events: Vec<Transfer> = std::iter::from_fn(|| history.next_transfer().unwrap()).collect();
        let seen: Vec<(u64, u128)> = events.iter().map(|event| (event.timestamp, event.pending_id.0)).collect();
        assert_eq!(seen, [(10, 0), (20, 0), (25, 1), (30, 0), (99, 3)]);
        assert!(events.iter().all(|event| event.flags.contains(TransferFlags::IMPORTED) && event.timeout == 0));
        let voids = events.iter().filter(|event| event.flags.contains(TransferFlags::VOID_PENDING_TRANSFER));
        let ids: Vec<u128> = voids.map(|event| event.id.0).collect();
        assert_eq!(ids, [7 << 64 | 25, 7 << 64 | 99], "each has its own id, of this export");
    }

    #[test]
    fn half_a_step_and_half_an_expiry_are_refused() {
        let check = |rows: &[Transfer], expired: &[u8]| {
            let expiry = |index: &u8| Ok(Expiry { pending_id: held(*index).id, timestamp: 20 + u64::from(*index) });
            History::new(rows.iter().cloned().map(Ok), expired.iter().map(expiry), 7).check()
        };
        let hold = [held(0), held(1)];
        check(&hold, &[0, 1]).unwrap();
        for rows in [&hold[..1], &hold[1..], &[held(0), transfer(1, 11)], &[held(0), held(0)]] {
            assert!(check(rows, &[]).unwrap_err().message.contains("its step lacks a leg"));
        }
        assert!(check(&hold, &[0]).unwrap_err().message.contains("only a part of its hold"));
        assert!(check(&hold, &[1]).unwrap_err().message.contains("no open hold"));
    }

    #[test]
    fn a_leg_that_is_booked_differently_is_named_with_its_field() {
        let step = RebuiltStep::of_legs(vec![held(0), held(1)]).unwrap();
        let mut booked = step.legs.clone();
        step.check_legs(&booked).unwrap();
        booked[1].amount = Amount(6);
        let message = step.check_legs(&booked).unwrap_err().message;
        assert!(message.contains(&format!("the amount of leg {} is 6", booked[1].id)), "{message}");
    }
}
