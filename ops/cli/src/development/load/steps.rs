//! Builds the steps that `jangbu load --transactions` sends, and compares their legs with what was sent.
//!
//! An order is a payment with three legs: one source and two splits. A ride is a hold, and its capture with two splits.
//!
//! Not here: the choice of accounts and amounts (`workload.rs`).

use jangbu_ledger::{
    AccountId, Action, Amount, Item, ItemAmount, Name, Portion, Selection, Source, Split, Step, Transfer,
};

const SOURCE_CODE: u16 = 1;
const SPLIT_CODE: u16 = 2;

/// Each split gets the amount divided by this number.
const SPLIT_DIVISOR: u128 = 10;

/// Returns an item without splits. A small amount is raised, because a split of 0 would book no leg.
pub(super) fn item(payer: AccountId, payee: AccountId, amount: Amount) -> Item {
    Item {
        name: Name::EMPTY,
        amount: ItemAmount::Exactly(Amount(amount.0.max(SPLIT_DIVISOR))),
        code: Some(SOURCE_CODE),
        to: Some(payee),
        sources: vec![Source::new(payer)],
        splits: Vec::new(),
    }
}

/// Returns the payment of an item, with a split for each recipient.
pub(super) fn order(ledger: u32, id: u128, item: Item, recipients: [AccountId; 2]) -> Step {
    let items = vec![with_splits(item, recipients)];
    step_with_legs(ledger, transaction_id(id), Action::Pay { items })
}

/// Returns a hold that never expires.
pub(super) fn hold(ledger: u32, id: u128, item: Item) -> Step {
    step_with_legs(ledger, transaction_id(id), Action::Hold { items: vec![item], timeout: 0 })
}

/// Returns the capture of a hold's whole amount, with a split for each recipient.
pub(super) fn capture(hold: &Step, recipients: [AccountId; 2]) -> Step {
    // An overloaded node prefers only captures without sources.
    let item = Item { sources: Vec::new(), ..hold.items()[0].clone() };
    let items = Selection::Listed(vec![with_splits(item, recipients)]);
    step_with_legs(hold.ledger, hold.transaction_id.clone(), Action::Capture { items })
}

/// Returns whether `legs` belong to a step from this module, and have the accounts and amounts that the step names.
pub(super) fn is_booked_as_sent(step: &Step, legs: &[Transfer]) -> bool {
    let item = &step.items()[0];
    let Some((source_leg, split_legs)) = legs.split_first() else { return false };
    let Some(place) = source_leg.text.leg() else { return false };

    let step_matches = place.transaction_id == step.transaction_id && place.step == step.kind();
    let source_matches = item.sources.iter().all(|source| source.account_id == source_leg.debit_account_id)
        && item.to == Some(source_leg.credit_account_id)
        && item.amount == ItemAmount::Exactly(source_leg.amount);
    let splits_match = item.splits.iter().zip(split_legs).all(|(split, leg)| {
        item.to == Some(leg.debit_account_id)
            && split.account_id == leg.credit_account_id
            && split.portion == Portion::Amount(leg.amount)
    });
    step_matches && source_matches && splits_match && split_legs.len() == item.splits.len()
}

/// Returns a step that requests its legs, because the load verifies them and writes them to the ack log.
fn step_with_legs(ledger: u32, transaction_id: Name, action: Action) -> Step {
    Step { include_legs: true, ..Step::new(ledger, transaction_id, action) }
}

fn with_splits(item: Item, recipients: [AccountId; 2]) -> Item {
    let ItemAmount::Exactly(amount) = item.amount else { unreachable!("the items of a load have exact amounts") };
    let portion = Portion::Amount(Amount(amount.0 / SPLIT_DIVISOR));
    let splits = recipients.map(|account_id| Split { account_id, code: SPLIT_CODE, portion });
    Item { splits: splits.to_vec(), ..item }
}

/// Formats a unique number as a transaction id. The fixed width keeps time-ordered numbers in order.
fn transaction_id(id: u128) -> Name {
    Name::new(&format!("load-{id:032x}")).expect("37 letters, digits and hyphens are a valid name")
}

#[cfg(test)]
pub(super) mod tests {
    use jangbu_ledger::{Leg, LegRole, Text};

    use super::*;

    /// Returns an order of 500, and the legs that it books.
    pub(crate) fn booked_order(id: u128) -> (Step, Vec<Transfer>) {
        let [payer, payee, courier, fees] = [1, 2, 3, 4].map(AccountId);
        let step = order(7, id, item(payer, payee, Amount(500)), [courier, fees]);
        let leg = |index: u8, debit_account_id: AccountId, credit_account_id: AccountId, amount: u128| {
            let place = Leg {
                transaction_id: step.transaction_id.clone(),
                step: step.kind(),
                refund_id: Name::EMPTY,
                item: Name::EMPTY,
                role: if index == 0 { LegRole::Source } else { LegRole::Split },
                index,
                count: 3,
                effective_at: 5,
                fingerprint: (index == 0).then(|| step.fingerprint()),
            };
            let text = Text::NONE.with_leg(place).unwrap();
            Transfer { debit_account_id, credit_account_id, amount: Amount(amount), text, ..Transfer::default() }
        };
        let legs = vec![leg(0, payer, payee, 500), leg(1, payee, courier, 50), leg(2, payee, fees, 50)];
        (step, legs)
    }

    #[test]
    fn legs_that_differ_from_the_sent_step_are_detected() {
        let (step, legs) = booked_order(1);
        assert!(is_booked_as_sent(&step, &legs));
        let (other_step, _) = booked_order(2);
        assert!(!is_booked_as_sent(&other_step, &legs));

        let changes: [fn(&mut Transfer); 3] = [
            |leg| leg.amount = Amount(9),
            |leg| leg.debit_account_id = AccountId(9),
            |leg| leg.credit_account_id = AccountId(9),
        ];
        for index in 0..legs.len() {
            assert!(!is_booked_as_sent(&step, &legs[..index]));
            for change in changes {
                let mut changed = legs.clone();
                change(&mut changed[index]);
                assert!(!is_booked_as_sent(&step, &changed));
            }
        }
    }
}
