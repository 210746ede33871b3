//! A consumer that continues from its cursor receives each change event that matches its filter: once, in order, with
//! its number. Each event says whether the consumer's next event belongs to the same chain.
//!
//! The reference is the final state, whose events the auditor compares with those of its own ledger, numbers included.
//!
//! Not here: that the consumer never gets `HISTORY_CHANGED` (`actors/consumer.rs`).

use crate::auditor::{difference::describe_row, records::ChangeEvent};

pub const NAME: &str = "each_event_arrives_once";

/// The filter of a consumer that reads the events of all ledgers.
const ALL_LEDGERS: u32 = 0;

/// Describes the first difference between what the consumer of `ledger` has received and `all` events of the final
/// state, if there is one. The ledger 0 stands for all ledgers.
pub fn check(ledger: u32, received: &[ChangeEvent], all: &[ChangeEvent]) -> Option<String> {
    let expected = events_of_ledger(ledger, all);

    // The consumer reads after the final state was taken, and more pending transfers may have expired by then.
    let last_in_state = received.iter().rposition(|event| event.number < all.len() as u64);
    let compared_count = last_in_state.map_or(0, |last| last + 1);
    let received = &received[..compared_count];

    for index in 0..received.len().max(expected.len()) {
        let actual = received.get(index);
        let due = expected.get(index);
        if actual != due {
            return Some(format!("the consumer of ledger {ledger} got a wrong event: {}", describe_row(actual, due)));
        }
    }
    None
}

/// Returns the events as a consumer of one ledger gets them: a chain ends with its last event of that ledger.
fn events_of_ledger(ledger: u32, all: &[ChangeEvent]) -> Vec<ChangeEvent> {
    let mut events: Vec<ChangeEvent> = Vec::new();
    for chain in all.split_inclusive(|event| !event.continues) {
        events.extend(chain.iter().filter(|event| ledger == ALL_LEDGERS || event.transfer.ledger == ledger));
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

    /// Returns events with these numbers. Even numbers are of ledger 1, and odd numbers of ledger 2.
    fn events(numbers: &[u64]) -> Vec<ChangeEvent> {
        let event = |&number: &u64| ChangeEvent {
            number,
            timestamp: number + 1,
            kind: 0,
            continues: false,
            author: None,
            transfer: Transfer { ledger: 1 + number as u32 % 2, ..Transfer::default() },
            debit_account: Account::default(),
            credit_account: Account::default(),
        };
        numbers.iter().map(event).collect()
    }

    #[test]
    fn a_missing_repeated_reordered_or_foreign_event_is_found() {
        let holds = |ledger, received: &[u64]| check(ledger, &events(received), &events(&[0, 1, 2])).is_none();
        assert!(holds(ALL_LEDGERS, &[0, 1, 2]));
        assert!(holds(1, &[0, 2]));
        assert!(holds(2, &[1, 3]), "event 3 came after the final state");

        assert!(!holds(ALL_LEDGERS, &[0, 2]));
        assert!(!holds(ALL_LEDGERS, &[0, 1]));
        assert!(!holds(ALL_LEDGERS, &[0, 1, 2, 2]));
        assert!(!holds(ALL_LEDGERS, &[0, 2, 1]));
        assert!(!holds(1, &[0, 1, 2]));
    }
}
