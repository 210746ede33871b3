//! Replays all change events, and checks that every transfer moved money once, and as acknowledged.
//!
//! Pure: events in, problems out. An independent check from what any client can read: it shares no code with the ledger's rules.
//!
//! To detect an id that moves money twice, ids must be kept in memory: 0.5 GiB at a time. With more ids, all events are read again for each
//! further share. Memory also holds the accounts, open pending transfers, and the acknowledged transfers.
//!
//! It checks that
//! * events are in strictly increasing time;
//! * each transfer id moves money once;
//! * an account's balances after an event are those after its last event, changed by this event only;
//! * every acknowledged transfer exists once, as acknowledged.
//!
//! Not here: reading the events (`verify.rs`).

use std::collections::{HashMap, HashSet};

use jangbu_client::ChangeEvent;
use jangbu_ledger::{Account, AccountId, EventKind, Transfer, TransferId};

/// An account's four sums, or changes to them. All arithmetic is modulo 2^128, as an amount may take all 128 bits.
type Sums = [u128; 4];

#[derive(Default)]
pub struct Replay {
    acknowledged: HashMap<TransferId, Transfer>,
    /// Ids of the current share.
    seen: HashSet<TransferId>,
    /// Which share of the ids is in memory, of how many.
    share: u64,
    shares: u64,
    balances: HashMap<AccountId, Sums>,
    /// Whether the first event is included, so that every account begins at zero.
    from_the_start: bool,
    /// Amounts of open pending transfers.
    holds: HashMap<TransferId, u128>,
    last_timestamp: u64,
    pub events_count: u64,
    /// Acknowledged transfers without an event.
    pub lost: Vec<TransferId>,
    pub doubled: Vec<TransferId>,
    /// Transfers that differ from what was acknowledged.
    pub altered: Vec<TransferId>,
    /// Accounts whose balances don't follow from their events.
    pub unexplained: Vec<AccountId>,
    pub out_of_order_count: u64,
}

/// Ids in memory at a time: about 0.5 GiB.
pub const IDS_AT_ONCE: u64 = 12 << 20;

impl Replay {
    /// `from_the_start`: the first event is included. `shares`: how often all events will be passed.
    pub fn new(acknowledged: Vec<Transfer>, from_the_start: bool, shares: u64) -> Replay {
        assert!(shares > 0, "there is at least one pass");
        let acknowledged = acknowledged.into_iter().map(|transfer| (transfer.id, transfer)).collect();
        Replay { acknowledged, from_the_start, shares, ..Replay::default() }
    }

    pub fn event(&mut self, event: &ChangeEvent) {
        if event.kind != EventKind::Expired && self.is_of_share(event.transfer.id) {
            self.transfer(&event.transfer);
        }
        if self.share == 0 {
            self.events_count += 1;
            self.out_of_order_count += u64::from(event.timestamp <= self.last_timestamp);
            self.last_timestamp = event.timestamp;
            self.balances(event);
        }
    }

    /// After all events were passed. True if another pass is needed.
    pub fn finish_pass(&mut self) -> bool {
        let lost = self.acknowledged.keys().filter(|id| self.is_of_share(**id) && !self.seen.contains(id));
        let lost: Vec<TransferId> = lost.copied().collect();
        self.lost.extend(lost);
        self.lost.sort_unstable();
        self.seen.clear();
        self.share += 1;
        self.share < self.shares
    }

    fn is_of_share(&self, id: TransferId) -> bool {
        id.0 % u128::from(self.shares) == u128::from(self.share)
    }

    fn transfer(&mut self, transfer: &Transfer) {
        if !self.seen.insert(transfer.id) {
            self.doubled.push(transfer.id);
            return;
        }
        if self.acknowledged.get(&transfer.id).is_some_and(|acknowledged| acknowledged != transfer) {
            self.altered.push(transfer.id);
        }
    }

    fn balances(&mut self, event: &ChangeEvent) {
        let Some([pending, posted]) = self.effect(event) else { return };
        let sides = [(&event.debit_account, [pending, posted, 0, 0]), (&event.credit_account, [0, 0, pending, posted])];
        for (account, change) in sides {
            let after = sums(account);
            let before = self.balances.insert(account.id, after);
            let Some(before) = before.or(self.from_the_start.then_some([0; 4])) else { continue };
            if (0..4).any(|i| before[i].wrapping_add(change[i]) != after[i]) {
                self.unexplained.push(account.id);
            }
        }
    }

    /// By how much an event changes the pending and the posted sums. `None`: it resolves a pending transfer from before the first event,
    /// whose amount is unknown.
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

    fn release(&mut self, event: &ChangeEvent, hold: TransferId) -> Option<u128> {
        let held = self.holds.remove(&hold);
        if held.is_none() {
            if self.from_the_start {
                self.unexplained.push(event.debit_account.id); // resolved twice, or never pending
            }
            for account in [&event.debit_account, &event.credit_account] {
                self.balances.insert(account.id, sums(account));
            }
        }
        held
    }
}

fn sums(account: &Account) -> Sums {
    [account.debits_pending, account.debits_posted, account.credits_pending, account.credits_posted]
        .map(|amount| amount.0)
}

#[cfg(test)]
mod tests {
    use jangbu_ledger::Amount;

    use super::*;

    fn account(id: u128, sums: [u128; 4]) -> Account {
        let [debits_pending, debits_posted, credits_pending, credits_posted] = sums.map(Amount);
        let id = AccountId(id);
        Account { id, debits_pending, debits_posted, credits_pending, credits_posted, ..Account::default() }
    }

    fn event(kind: EventKind, transfer: Transfer, debit: [u128; 4], credit: [u128; 4]) -> ChangeEvent {
        ChangeEvent {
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
        let [at_once, in_shares] = [1, 3].map(|shares| {
            let mut audit = Replay::new(acknowledged.to_vec(), true, shares);
            for _ in 0..shares {
                events.iter().for_each(|event| audit.event(event));
                audit.finish_pass();
            }
            audit
        });
        let findings = |audit: &Replay| (audit.lost.clone(), audit.doubled.clone(), audit.altered.clone());
        assert_eq!(findings(&at_once), findings(&in_shares), "several passes find the same");
        assert_eq!((&at_once.unexplained, at_once.events_count), (&in_shares.unexplained, in_shares.events_count));
        at_once
    }

    fn payment() -> ChangeEvent {
        event(EventKind::SinglePhase, transfer(10, 5), [0, 5, 0, 0], [0, 0, 0, 5])
    }

    #[test]
    fn acknowledged_transfers_applied_once_pass() {
        let audit = audited(&[transfer(10, 5)], &[payment()]);
        assert_eq!((audit.lost.len(), audit.doubled.len()), (0, 0));
        assert!(audit.altered.is_empty() && audit.unexplained.is_empty());
    }

    #[test]
    fn a_missing_acknowledged_transfer_is_reported_as_lost() {
        assert_eq!(audited(&[transfer(10, 5), transfer(11, 5)], &[payment()]).lost, [TransferId(11)]);
    }

    #[test]
    fn one_id_with_two_events_is_doubled() {
        let again = ChangeEvent {
            timestamp: 20,
            debit_account: account(1, [0, 10, 0, 0]),
            credit_account: account(2, [0, 0, 0, 10]),
            ..payment()
        };
        assert_eq!(audited(&[], &[payment(), again]).doubled, [TransferId(10)]);
    }

    #[test]
    fn an_amount_other_than_acknowledged_is_altered() {
        assert_eq!(audited(&[transfer(10, 6)], &[payment()]).altered, [TransferId(10)]);
    }

    #[test]
    fn a_balance_that_moved_twice_for_one_event_is_unexplained() {
        let moved_twice = event(EventKind::SinglePhase, transfer(10, 5), [0, 10, 0, 0], [0, 0, 0, 5]);
        assert_eq!(audited(&[], &[moved_twice]).unexplained, [AccountId(1)]);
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
        assert!(audit.unexplained.is_empty() && audit.doubled.is_empty(), "{:?}", audit.unexplained);
        assert_eq!((audit.events_count, audit.out_of_order_count), (6, 0));
    }

    #[test]
    fn holds_of_any_amount_are_followed() {
        for amount in [1 << 127, u128::MAX] {
            let held = event(EventKind::Pending, transfer(1, amount), [amount, 0, 0, 0], [0, 0, amount, 0]);
            let resolve = Transfer { pending_id: TransferId(1), ..transfer(2, amount) };
            for end in [
                event(EventKind::Posted, resolve, [0, amount, 0, 0], [0, 0, 0, amount]),
                event(EventKind::Voided, resolve, [0; 4], [0; 4]),
                event(EventKind::Expired, transfer(1, amount), [0; 4], [0; 4]),
            ] {
                assert!(audited(&[], &[ChangeEvent { timestamp: 1, ..held }, end]).unexplained.is_empty());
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
        assert_eq!(audited(&[], &events).unexplained, [AccountId(1)]);
    }

    #[test]
    fn a_replay_that_begins_later_accepts_the_first_balance() {
        let mut audit = Replay::new(Vec::new(), false, 1);
        audit.event(&event(EventKind::SinglePhase, transfer(10, 5), [0, 105, 0, 0], [0, 0, 0, 205]));
        assert!(audit.unexplained.is_empty());
    }
}
