//! Hand-written histories of steps with conditions.

use super::*;
use crate::{auditor::codes::step as sc, client_adapter::linked_steps, workload::single_leg_payment};

/// Returns a payment from account 1 to account 2, with one condition on account 1.
fn payment(name: Name, amount: u128, requirement: Requirement) -> Step {
    let step = single_leg_payment(TransactionId { ledger: 1, name }, 1, 2, amount);
    Step { conditions: vec![Condition { account_id: AccountId(1), requirement }], ..step }
}

fn minus(magnitude: u128) -> SignedAmount {
    SignedAmount::new(true, Amount(magnitude))
}

#[test]
fn a_bound_is_inclusive_and_is_checked_after_the_legs() {
    let cases = [
        (Requirement::MinBalance(minus(AMOUNT_MAX)), CREATED),
        (Requirement::MinBalance(minus(AMOUNT_MAX - 1)), sc::BELOW_MIN_BALANCE),
        (Requirement::MaxBalance(minus(AMOUNT_MAX)), CREATED),
        (Requirement::MaxBalance(SignedAmount::new(false, Amount(1))), CREATED),
        (Requirement::MaxDebits(Amount(AMOUNT_MAX)), CREATED),
        (Requirement::MaxDebits(Amount(AMOUNT_MAX - 1)), sc::ABOVE_MAX_DEBITS),
        (Requirement::MaxCredits(Amount(0)), CREATED),
    ];
    for (requirement, status) in cases {
        let mut model = model();
        assert_eq!(model.create_step(100, &payment(1, AMOUNT_MAX, requirement)).status, status, "{requirement:?}");
        assert_eq!(model.events_count(), usize::from(status == CREATED), "{requirement:?}");
    }
}

#[test]
fn a_member_sees_the_earlier_members_of_its_group_but_not_the_later_ones() {
    let unchanged = payment(1, 5, Requirement::Unchanged(Balances::default()));
    let capped = payment(2, 5, Requirement::MaxDebits(Amount(10)));
    let status_of = |members: [Step; 2]| model().create_group(100, &linked_steps(&members))[0].status;
    assert_eq!(status_of([unchanged.clone(), capped.clone()]), CREATED);
    assert_eq!(status_of([capped, unchanged]), sc::ACCOUNT_CHANGED);
}

#[test]
fn lost_legs_are_explained_only_by_a_call_whose_conditions_hold() {
    let too_strict = payment(1, 5, Requirement::MaxDebits(Amount(4)));
    let booked = payment(1, 5, Requirement::MaxDebits(Amount(5)));
    let mut model = Model::default();
    let accounts = vec![account(1, 0), account(2, 0)];
    let created = model.create_accounts(10, &accounts);
    model.create_step(100, &booked);

    let history = vec![
        call(Op::CreateAccounts(accounts), 0, written(1, 10, created)),
        call(Op::CreateSteps(vec![too_strict]), 10, Answer::Unknown("late".into())),
        call(Op::CreateSteps(vec![booked]), 20, Answer::Unknown("late".into())),
    ];
    let mut run = Run { history, books: books_of(&model) };
    assert_eq!(violated(&run), NO_VIOLATIONS);

    run.history.truncate(2);
    assert!(violated(&run).contains(&"the_state_matches_the_responses"));
}
