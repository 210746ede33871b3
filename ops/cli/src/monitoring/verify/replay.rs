//! Replays all change events, and checks that every transfer moved money once, and as acknowledged.
//!
//! This is an independent check from what any client can read: it shares no code with the ledger's rules.
//!
//! Each event is read once. Memory holds the accounts, open pending transfers, the acknowledged transfers, and a
//! bounded number of transfer ids. Further ids go to temporary files (`transfer_ids.rs`).
//!
//! It checks that
//! * events are in strictly increasing time;
//! * each transfer id moves money once;
//! * an account's balances after an event are those after its last event, changed by this event only;
//! * no account exceeds the limit that its last control transfer set;
//! * an account is frozen from a freeze to its unfreeze, and its debits don't grow meanwhile;
//! * the refunds of a transfer never exceed it;
//! * the legs of a step are consecutive and complete, and so are the expiries of a hold's legs;
//! * a closed period only grows, and no later transfer is effective in it;
//! * every acknowledged transfer exists once, as acknowledged;
//! * every acknowledged step is booked once. Its legs are among the acknowledged transfers.
//!
//! Not here: reading the events (`verify.rs`).

use std::{
    collections::{HashMap, HashSet},
    io, mem,
};

use jangbu_client::ChangeEvent;
use jangbu_ledger::{Account, AccountFlags, AccountId, EventKind, StepKey, Transfer, TransferFlags, TransferId};

use super::transfer_ids::{Record, TransferIds};

/// An account's pending debits, posted debits, pending credits and posted credits, or changes to these sums. Changes
/// are added modulo 2^128, because an amount may take all 128 bits.
type Sums = [u128; 4];

#[derive(Default)]
pub struct Replay {
    /// The acknowledged transfers that have had no event so far.
    acknowledged: HashMap<TransferId, Transfer>,
    /// How often each acknowledged step was booked in the events so far.
    step_bookings: HashMap<StepKey, u64>,
    ids: TransferIds,
    balances: HashMap<AccountId, Sums>,
    /// Whether the first event is included, so that every account begins at zero.
    from_the_start: bool,
    /// Amounts of open pending transfers.
    holds: HashMap<TransferId, u128>,
    /// Overdraft limits and freezes, as the control transfers so far have left them.
    limits: HashMap<AccountId, u128>,
    frozen: HashSet<AccountId>,
    /// The previous event, if it was of a leg that isn't the last of its step.
    unfinished_step: Option<ChangeEvent>,
    /// The time up to which each ledger's books are closed.
    closed_until: HashMap<u32, u64>,
    last_timestamp: u64,
    pub events_count: u64,
    /// Acknowledged transfers without an event.
    pub lost: Vec<TransferId>,
    /// Transfers with a second event, and the first leg of each repeated booking of an acknowledged step.
    pub duplicated: Vec<TransferId>,
    /// Transfers that differ from what was acknowledged.
    pub altered: Vec<TransferId>,
    /// Accounts whose balances don't follow from their events.
    pub balance_mismatches: Vec<AccountId>,
    /// Accounts that exceeded their limit.
    pub over_limit: Vec<AccountId>,
    /// Accounts whose debits grew while they were frozen, or whose flag doesn't follow from their control transfers.
    pub freeze_violations: Vec<AccountId>,
    /// Refunds of more than was left of their original.
    pub over_refunded: Vec<TransferId>,
    /// Legs that lack the previous or the next leg of their step.
    pub step_violations: Vec<TransferId>,
    /// Transfers that are effective in a period that was closed before them, or that don't advance its end.
    pub period_violations: Vec<TransferId>,
    pub out_of_order_count: u64,
}

impl Replay {
    /// Creates a replay. `from_the_start` says whether the events begin with the cluster's first event.
    pub fn new(acknowledged: Vec<Transfer>, from_the_start: bool) -> Replay {
        let mut replay = Replay { from_the_start, ..Replay::default() };
        replay.acknowledged.reserve(acknowledged.len());
        for transfer in acknowledged {
            replay.add_acknowledged(transfer);
        }
        replay
    }

    fn add_acknowledged(&mut self, transfer: Transfer) {
        if let Some(key) = step_begun_by(&transfer) {
            self.step_bookings.insert(key, 0);
        }
        // Of two different records with one id, at most one can match the event.
        if self.acknowledged.get(&transfer.id).is_some_and(|earlier| *earlier != transfer) {
            self.altered.push(transfer.id);
        } else {
            self.acknowledged.insert(transfer.id, transfer);
        }
    }

    /// Returns the number of steps to which the acknowledged transfers belong.
    pub fn acknowledged_steps_count(&self) -> u64 {
        self.step_bookings.len() as u64
    }

    /// Checks the next event. Fails only if a temporary file can't be written.
    pub fn event(&mut self, event: &ChangeEvent) -> io::Result<()> {
        self.events_count += 1;
        self.out_of_order_count += u64::from(event.timestamp <= self.last_timestamp);
        self.last_timestamp = event.timestamp;
        if event.kind != EventKind::Expired {
            self.transfer(&event.transfer, event.kind)?;
        }
        if self.from_the_start {
            self.refund(&event.transfer)?;
            self.freezes(event);
            self.limits(event);
            self.steps(event);
            self.periods(event);
        }
        self.count_booking(event);
        self.balances(event);
        Ok(())
    }

    /// Completes the findings after the last event. Blocks while it reads the temporary files.
    pub fn finish(mut self) -> io::Result<Replay> {
        self.lost = self.acknowledged.keys().copied().collect();
        self.lost.sort_unstable();
        self.step_violations.extend(self.unfinished_step.take().map(|event| event.transfer.id));
        let findings = mem::take(&mut self.ids).finish()?;
        self.duplicated.extend(findings.duplicated);
        self.over_refunded = findings.over_refunded;
        Ok(self)
    }

    fn transfer(&mut self, transfer: &Transfer, kind: EventKind) -> io::Result<()> {
        if self.acknowledged.remove(&transfer.id).is_some_and(|acknowledged| acknowledged != *transfer) {
            self.altered.push(transfer.id);
        }
        let is_original = matches!(kind, EventKind::SinglePhase | EventKind::Posted)
            && !transfer.flags.contains(TransferFlags::REFUND);
        let refundable = if is_original { transfer.amount.0 } else { 0 };
        self.ids.add(Record::Transfer { id: transfer.id, refundable })
    }

    fn refund(&mut self, transfer: &Transfer) -> io::Result<()> {
        let Some(original_id) = transfer.original_id() else { return Ok(()) };
        self.ids.add(Record::Refund { original_id, amount: transfer.amount.0, refund_id: transfer.id })
    }

    /// Tracks freezes, and records the accounts that break one. Call it before `balances`, which replaces the earlier
    /// sums that this check needs.
    fn freezes(&mut self, event: &ChangeEvent) {
        if event.transfer.flags.contains(TransferFlags::FREEZING) {
            self.frozen.insert(event.debit_account.id);
        } else if event.transfer.flags.contains(TransferFlags::UNFREEZING) {
            self.frozen.remove(&event.debit_account.id);
        }
        let debits = |sums: &Sums| sums[0].saturating_add(sums[1]);
        for account in [&event.debit_account, &event.credit_account] {
            let is_frozen = self.frozen.contains(&account.id);
            let has_paid = is_frozen && debits(&sums(account)) > self.balances.get(&account.id).map_or(0, debits);
            if has_paid || is_frozen != account.flags.contains(AccountFlags::FROZEN) {
                self.freeze_violations.push(account.id);
            }
        }
    }

    /// Tracks overdraft limits, and records the accounts that exceed their limit after the event.
    fn limits(&mut self, event: &ChangeEvent) {
        if let Some(limit) = event.transfer.limit() {
            self.limits.insert(event.debit_account.id, limit.0);
        }
        for account in [&event.debit_account, &event.credit_account] {
            let limit = self.limits.get(&account.id).copied().unwrap_or(0);
            let exceeds = |flag, pending: u128, posted: u128, other_side: u128| {
                account.flags.contains(flag) && pending.saturating_add(posted).saturating_sub(other_side) > limit
            };
            let [debits_pending, debits_posted, credits_pending, credits_posted] = sums(account);
            if exceeds(AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS, debits_pending, debits_posted, credits_posted)
                || exceeds(AccountFlags::CREDITS_MUST_NOT_EXCEED_DEBITS, credits_pending, credits_posted, debits_posted)
            {
                self.over_limit.push(account.id);
            }
        }
    }

    /// Records the legs at which a step is cut.
    fn steps(&mut self, event: &ChangeEvent) {
        let leg = event.transfer.text.leg();
        match self.unfinished_step.take() {
            Some(previous) if !is_next_leg(&previous, event) => self.step_violations.push(previous.transfer.id),
            None if leg.is_some_and(|leg| leg.index != 0) => self.step_violations.push(event.transfer.id),
            _ => {}
        }
        if leg.is_some_and(|leg| !leg.is_last()) {
            self.unfinished_step = Some(event.clone());
        }
    }

    /// Records an acknowledged step that is booked again. Its legs would get new ids, so only its key reveals that.
    fn count_booking(&mut self, event: &ChangeEvent) {
        // An expiry repeats the legs of its hold.
        if event.kind == EventKind::Expired {
            return;
        }
        let Some(key) = step_begun_by(&event.transfer) else { return };
        let Some(count) = self.step_bookings.get_mut(&key) else { return };
        *count += 1;
        if *count > 1 {
            self.duplicated.push(event.transfer.id);
        }
    }

    /// Tracks closed periods, and records the transfers that change one.
    fn periods(&mut self, event: &ChangeEvent) {
        // An expiry repeats its pending transfer, which may be older than the closing.
        if event.kind == EventKind::Expired {
            return;
        }
        let transfer = &event.transfer;
        let time = transfer.closed_until().unwrap_or(transfer.effective_at());
        if self.closed_until.get(&transfer.ledger).is_some_and(|closed_until| time <= *closed_until) {
            self.period_violations.push(transfer.id);
        } else if let Some(closed_until) = transfer.closed_until() {
            self.closed_until.insert(transfer.ledger, closed_until);
        }
    }

    /// Records the accounts whose sums aren't their previous sums plus the event's effect.
    fn balances(&mut self, event: &ChangeEvent) {
        let Some([pending, posted]) = self.effect(event) else { return };
        let sides = [(&event.debit_account, [pending, posted, 0, 0]), (&event.credit_account, [0, 0, pending, posted])];
        for (account, change) in sides {
            let after = sums(account);
            let before = self.balances.insert(account.id, after);
            let before = match before {
                Some(before) => before,
                None if self.from_the_start => [0; 4],
                None => continue,
            };
            if (0..4).any(|i| before[i].wrapping_add(change[i]) != after[i]) {
                self.balance_mismatches.push(account.id);
            }
        }
    }

    /// Tracks open holds, and returns the event's change to the pending and to the posted sums. Returns `None` if the
    /// event resolves an unknown hold, such as one from before the first event.
    fn effect(&mut self, event: &ChangeEvent) -> Option<[u128; 2]> {
        let amount = event.transfer.amount.0;
        match event.kind {
            EventKind::SinglePhase => Some([0, amount]),
            EventKind::Pending => {
                self.holds.insert(event.transfer.id, amount);
                Some([amount, 0])
            }
            EventKind::Posted => {
                self.release(event, event.transfer.pending_id).map(|held| [held.wrapping_neg(), amount])
            }
            EventKind::Voided => self.release(event, event.transfer.pending_id).map(|held| [held.wrapping_neg(), 0]),
            EventKind::Expired => self.release(event, event.transfer.id).map(|held| [held.wrapping_neg(), 0]),
        }
    }

    /// Closes a hold, and returns its amount. If the hold is unknown, adopts the event's balances, so that later events
    /// can still be checked.
    fn release(&mut self, event: &ChangeEvent, hold: TransferId) -> Option<u128> {
        let held = self.holds.remove(&hold);
        if held.is_none() {
            if self.from_the_start {
                self.balance_mismatches.push(event.debit_account.id); // resolved twice, or never pending
            }
            for account in [&event.debit_account, &event.credit_account] {
                self.balances.insert(account.id, sums(account));
            }
        }
        held
    }
}

/// Returns the key of a step, if the transfer is that step's first leg.
fn step_begun_by(transfer: &Transfer) -> Option<StepKey> {
    let leg = transfer.text.leg()?;
    (leg.index == 0).then(|| leg.step_key(transfer.ledger))
}

/// Returns whether two events book, or expire, consecutive legs of one step.
fn is_next_leg(previous: &ChangeEvent, next: &ChangeEvent) -> bool {
    let (Some(previous_leg), Some(next_leg)) = (previous.transfer.text.leg(), next.transfer.text.leg()) else {
        return false;
    };
    next_leg.step_key(next.transfer.ledger) == previous_leg.step_key(previous.transfer.ledger)
        && next_leg.index == previous_leg.index + 1
        && next_leg.count == previous_leg.count
        && next.kind.records_transfer() == previous.kind.records_transfer()
}

fn sums(account: &Account) -> Sums {
    [account.debits_pending, account.debits_posted, account.credits_pending, account.credits_posted]
        .map(|amount| amount.0)
}

#[cfg(test)]
mod tests {
    use jangbu_ledger::{Amount, Fingerprint, Leg, LegRole, Name, StepKind, Text};

    use super::*;

    fn account(id: u128, sums: [u128; 4]) -> Account {
        let [debits_pending, debits_posted, credits_pending, credits_posted] = sums.map(Amount);
        let id = AccountId(id);
        Account { id, debits_pending, debits_posted, credits_pending, credits_posted, ..Account::default() }
    }

    fn event(kind: EventKind, transfer: Transfer, debit: [u128; 4], credit: [u128; 4]) -> ChangeEvent {
        ChangeEvent {
            continues: false,
            author: Default::default(),
            number: 0,
            timestamp: transfer.timestamp,
            kind,
            transfer,
            debit_account: account(1, debit),
            credit_account: account(2, credit),
        }
    }

    fn transfer(id: u128, amount: u128) -> Transfer {
        Transfer { id: TransferId(id), amount: Amount(amount), timestamp: id as u64, ..Transfer::default() }
    }

    fn audited(acknowledged: &[Transfer], events: &[ChangeEvent]) -> Replay {
        let mut audit = Replay::new(acknowledged.to_vec(), true);
        for event in events {
            audit.event(event).unwrap();
        }
        audit.finish().unwrap()
    }

    fn payment() -> ChangeEvent {
        event(EventKind::SinglePhase, transfer(10, 5), [0, 5, 0, 0], [0, 0, 0, 5])
    }

    #[test]
    fn acknowledged_transfers_applied_once_pass() {
        let audit = audited(&[transfer(10, 5)], &[payment()]);
        assert_eq!((audit.lost.len(), audit.duplicated.len()), (0, 0));
        assert!(audit.altered.is_empty() && audit.balance_mismatches.is_empty());
    }

    #[test]
    fn a_missing_acknowledged_transfer_is_reported_as_lost() {
        assert_eq!(audited(&[transfer(10, 5), transfer(11, 5)], &[payment()]).lost, [TransferId(11)]);
    }

    #[test]
    fn one_id_with_two_events_is_duplicated() {
        let again = ChangeEvent {
            timestamp: 20,
            debit_account: account(1, [0, 10, 0, 0]),
            credit_account: account(2, [0, 0, 0, 10]),
            ..payment()
        };
        assert_eq!(audited(&[], &[payment(), again]).duplicated, [TransferId(10)]);
    }

    #[test]
    fn an_amount_other_than_acknowledged_is_altered() {
        assert_eq!(audited(&[transfer(10, 6)], &[payment()]).altered, [TransferId(10)]);
    }

    #[test]
    fn a_balance_that_moved_twice_for_one_event_is_unexplained() {
        let moved_twice = event(EventKind::SinglePhase, transfer(10, 5), [0, 10, 0, 0], [0, 0, 0, 5]);
        assert_eq!(audited(&[], &[moved_twice]).balance_mismatches, [AccountId(1)]);
    }

    #[test]
    fn holds_posted_in_part_voided_and_expired_are_followed() {
        let resolve = |id, pending, amount| Transfer { pending_id: TransferId(pending), ..transfer(id, amount) };
        let events = [
            event(EventKind::Pending, transfer(1, 9), [9, 0, 0, 0], [0, 0, 9, 0]),
            event(EventKind::Posted, resolve(2, 1, 4), [0, 4, 0, 0], [0, 0, 0, 4]),
            event(EventKind::Pending, transfer(3, 5), [5, 4, 0, 0], [0, 0, 5, 4]),
            event(EventKind::Voided, resolve(4, 3, 5), [0, 4, 0, 0], [0, 0, 0, 4]),
            event(EventKind::Pending, transfer(5, 2), [2, 4, 0, 0], [0, 0, 2, 4]),
            ChangeEvent { timestamp: 9, ..event(EventKind::Expired, transfer(5, 2), [0, 4, 0, 0], [0, 0, 0, 4]) },
        ];
        let audit = audited(&[], &events);
        assert!(audit.balance_mismatches.is_empty() && audit.duplicated.is_empty(), "{:?}", audit.balance_mismatches);
        assert_eq!((audit.events_count, audit.out_of_order_count), (6, 0));
    }

    #[test]
    fn holds_of_any_amount_are_followed() {
        for amount in [1 << 127, u128::MAX] {
            let held = event(EventKind::Pending, transfer(1, amount), [amount, 0, 0, 0], [0, 0, amount, 0]);
            let resolve = Transfer { pending_id: TransferId(1), ..transfer(2, amount) };
            for end in [
                event(EventKind::Posted, resolve.clone(), [0, amount, 0, 0], [0, 0, 0, amount]),
                event(EventKind::Voided, resolve, [0; 4], [0; 4]),
                event(EventKind::Expired, transfer(1, amount), [0; 4], [0; 4]),
            ] {
                assert!(
                    audited(&[], &[ChangeEvent { timestamp: 1, ..held.clone() }, end]).balance_mismatches.is_empty()
                );
            }
        }
    }

    #[test]
    fn a_hold_resolved_twice_is_unexplained() {
        let resolve = |id| Transfer { pending_id: TransferId(1), ..transfer(id, 9) };
        let events = [
            event(EventKind::Pending, transfer(1, 9), [9, 0, 0, 0], [0, 0, 9, 0]),
            event(EventKind::Posted, resolve(2), [0, 9, 0, 0], [0, 0, 0, 9]),
            event(EventKind::Voided, resolve(3), [0, 9, 0, 0], [0, 0, 0, 9]),
        ];
        assert_eq!(audited(&[], &events).balance_mismatches, [AccountId(1)]);
    }

    /// An event after which account 1 has these flags, and has paid this much to account 2.
    fn paid(transfer: Transfer, flags: AccountFlags, sum: u128) -> ChangeEvent {
        let mut event = event(EventKind::SinglePhase, transfer, [0, sum, 0, 0], [0, 0, 0, sum]);
        event.debit_account.flags = flags;
        event
    }

    #[test]
    fn an_account_may_draw_its_limit_and_no_more() {
        let limited = AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS;
        let limit = Transfer { flags: TransferFlags::SETTING_LIMIT, user_data_128: 5, ..transfer(1, 0) };
        let events = [paid(limit, limited, 0), paid(transfer(2, 5), limited, 5), paid(transfer(3, 1), limited, 6)];
        assert!(audited(&[], &events[..2]).over_limit.is_empty());
        assert_eq!(audited(&[], &events).over_limit, [AccountId(1)]);
        assert_eq!(audited(&[], &events[1..2]).over_limit, [AccountId(1)]);
    }

    #[test]
    fn a_frozen_account_pays_only_after_its_unfreeze() {
        let control = |id, flags| Transfer { flags, ..transfer(id, 0) };
        let freeze = || paid(control(1, TransferFlags::FREEZING), AccountFlags::FROZEN, 0);
        let unfreeze = paid(control(2, TransferFlags::UNFREEZING), AccountFlags::NONE, 0);
        assert!(audited(&[], &[freeze(), unfreeze, payment()]).freeze_violations.is_empty());
        for after in [paid(transfer(3, 5), AccountFlags::FROZEN, 5), paid(transfer(3, 0), AccountFlags::NONE, 0)] {
            assert_eq!(audited(&[], &[freeze(), after]).freeze_violations, [AccountId(1)]);
        }
    }

    #[test]
    fn a_refund_beyond_its_original_is_reported() {
        let refund = |id, original, amount| {
            let refund =
                Transfer { flags: TransferFlags::REFUND, pending_id: TransferId(original), ..transfer(id, amount) };
            ChangeEvent { transfer: refund, ..payment() }
        };
        let refunded = |last| audited(&[], &[payment(), refund(11, 10, 3), last]).over_refunded;
        assert!(refunded(refund(12, 10, 2)).is_empty());
        for (original, amount) in [(10, 3), (11, 1), (99, 1)] {
            assert_eq!(refunded(refund(12, original, amount)), [TransferId(12)]);
        }
    }

    /// Returns the event of one of a payment's two legs, which have the ids 20 and 21, and are effective at 5.
    fn leg(transaction_id: &str, index: u8) -> ChangeEvent {
        let leg = Leg {
            transaction_id: transaction_id.parse().unwrap(),
            step: StepKind::Pay,
            refund_id: Name::EMPTY,
            item: Name::EMPTY,
            role: LegRole::Source,
            index,
            count: 2,
            effective_at: 5,
            fingerprint: (index == 0).then_some(Fingerprint::default()),
        };
        let text = Text::NONE.with_leg(leg).unwrap();
        ChangeEvent { transfer: Transfer { text, ..transfer(20 + u128::from(index), 0) }, ..payment() }
    }

    #[test]
    fn an_acknowledged_step_that_is_booked_again_with_new_leg_ids_is_duplicated() {
        let acknowledged = [leg("a", 0).transfer, leg("a", 1).transfer];
        let mut events = vec![leg("a", 0), leg("a", 1)];
        assert!(audited(&acknowledged, &events).duplicated.is_empty());
        for index in 0..2 {
            let mut again = leg("a", index);
            again.transfer.id.0 += 10;
            events.push(again);
        }
        assert_eq!(audited(&acknowledged, &events).duplicated, [TransferId(30)]);
    }

    #[test]
    fn an_acknowledged_leg_of_another_transaction_is_altered() {
        let audit = audited(&[leg("b", 0).transfer], &[leg("a", 0), leg("a", 1)]);
        assert_eq!(audit.altered, [TransferId(20)]);
    }

    #[test]
    fn a_correct_record_does_not_hide_a_wrong_record_with_the_same_id() {
        for amounts in [[5, 6], [6, 5]] {
            let acknowledged = amounts.map(|amount| transfer(10, amount));
            assert!(audited(&acknowledged, &[payment()]).altered.contains(&TransferId(10)));
        }
    }

    #[test]
    fn a_step_that_lacks_a_leg_is_reported() {
        assert!(audited(&[], &[leg("a", 0), leg("a", 1), payment()]).step_violations.is_empty());
        assert_eq!(audited(&[], &[leg("a", 0)]).step_violations, [TransferId(20)]);
        assert_eq!(audited(&[], &[leg("a", 0), leg("b", 1)]).step_violations, [TransferId(20)]);
        assert_eq!(audited(&[], &[leg("a", 0), payment(), leg("a", 1)]).step_violations, [20, 21].map(TransferId));
    }

    #[test]
    fn a_leg_in_a_closed_period_and_a_reopening_are_reported() {
        let closing = |id, closed_until| {
            let transfer = Transfer::closing_period(TransferId(id), AccountId(1), AccountId(2), closed_until);
            ChangeEvent { transfer, ..payment() }
        };
        assert!(audited(&[], &[closing(1, 4), leg("a", 0), closing(2, 5)]).period_violations.is_empty());
        assert_eq!(
            audited(&[], &[closing(1, 5), closing(2, 4), leg("a", 0)]).period_violations,
            [2, 20].map(TransferId)
        );
    }

    #[test]
    fn a_replay_that_begins_later_accepts_the_first_balance() {
        let mut audit = Replay::new(Vec::new(), false);
        audit.event(&event(EventKind::SinglePhase, transfer(10, 5), [0, 105, 0, 0], [0, 0, 0, 205])).unwrap();
        assert!(audit.balance_mismatches.is_empty());
    }
}
