//! A consumer that continues from its cursor receives each change event that matches its filter: once, in order, with
//! its number. Each event says whether the consumer's next event belongs to the same chain.
//!
//! The reference is the final state, whose events the auditor compares with those of its own ledger, numbers included.
//!
//! Not here: that the consumer never gets `HISTORY_CHANGED` (`actors/consumer.rs`).

use crate::auditor::records::ChangeEvent;

pub const NAME: &str = "each_event_arrives_once";

/// Returns what is wrong, if anything is. `ledger`: the consumer's filter; 0 is all ledgers.
pub fn check(ledger: u32, received: &[ChangeEvent], all: &[ChangeEvent]) -> Option<String> {
    let expected = events_of_ledger(ledger, all);
    let mut expected = expected.iter();
    // The consumer reads last, and pending transfers may have expired by then.
    let end = received.iter().rposition(|event| event.number < all.len() as u64).map_or(0, |last| last + 1);
    let mut received = received[..end].iter();
    loop {
        match (received.next(), expected.next()) {
            (None, None) => return None,
            (actual, due) if actual == due => {}
            (actual, due) => return Some(format!("the consumer of ledger {ledger} got {actual:?} instead of {due:?}")),
        }
    }
}

/// Returns the events as a consumer of one ledger gets them: a chain ends with its last event of that ledger.
fn events_of_ledger(ledger: u32, all: &[ChangeEvent]) -> Vec<ChangeEvent> {
    let mut events: Vec<ChangeEvent> = Vec::new();
    for chain in all.split_inclusive(|event| !event.continues) {
        events.extend(chain.iter().filter(|event| ledger == 0 || event.transfer.ledger == ledger));
        if let Some(last) = events.last_mut() {
            last.continues = false;
        }
    }
    events
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auditor::records::{Account, Transfer};

    /// Even numbers are of ledger 1, odd ones of ledger 2.
    fn events(numbers: &[u64]) -> Vec<ChangeEvent> {
        let event = |&number: &u64| ChangeEvent {
            number,
            timestamp: number + 1,
            kind: 0,
            continues: false,
            transfer: Transfer { ledger: 1 + number as u32 % 2, ..Transfer::default() },
            debit_account: Account::default(),
            credit_account: Account::default(),
        };
        numbers.iter().map(event).collect()
    }

    #[test]
    fn a_missing_repeated_reordered_or_foreign_event_is_found() {
        let holds = |ledger, received: &[u64]| check(ledger, &events(received), &events(&[0, 1, 2])).is_none();
        assert!(holds(0, &[0, 1, 2]) && holds(1, &[0, 2]) && holds(2, &[1, 3]));
        assert!(!holds(0, &[0, 2]) && !holds(0, &[0, 1]));
        assert!(!holds(0, &[0, 1, 2, 2]));
        assert!(!holds(0, &[0, 2, 1]));
        assert!(!holds(1, &[0, 1, 2]));
    }
}
