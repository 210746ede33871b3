//! Hand-written histories of linked steps.

use super::*;
use crate::{
    auditor::codes::step as sc,
    client_adapter::{labelled_step, linked_steps},
};

fn step(name: Name, action: Action) -> Step {
    let body = Body { action, effective_at: None, paid_by: None, text: Text::default() };
    Step { include_legs: true, ..labelled_step(TransactionId { ledger: 1, name }, 1, body) }
}

fn goods(payer: u128, payee: u128, amount: u128) -> Vec<Item> {
    let sources = vec![Source::new(AccountId(payer))];
    vec![Item {
        code: Some(1),
        to: Some(AccountId(payee)),
        sources,
        ..Item::held(0, ItemAmount::Exactly(Amount(amount)))
    }]
}

/// Returns a payment into the wallet, which is account 2.
fn top_up(name: Name, amount: u128) -> Step {
    step(name, Action::Pay(goods(1, 2, amount)))
}

/// Returns a hold on the wallet that lasts one second.
fn hold(name: Name, amount: u128) -> Step {
    step(name, Action::Hold { items: goods(2, 3, amount), timeout: 1 })
}

/// Executes the steps as one group, and returns the first member's result.
fn together(model: &mut Model, now: u64, members: &[Step]) -> StepResult {
    model.create_group(now, &linked_steps(members)).remove(0)
}

/// Returns a run in which the response to the group `lost` is lost, and the group `answered` follows.
fn run_with_lost_response(lost: &[Step], answered: &[Step]) -> Run {
    let lost = linked_steps(lost);
    let answered = linked_steps(answered);
    let mut model = Model::default();
    let accounts = vec![account(1, 0), account(2, af::DEBITS_MUST_NOT_EXCEED_CREDITS), account(3, 0)];
    let created = model.create_accounts(10, &accounts);
    model.create_group(1_000, &lost);
    let steps = model.create_group(2_000, &answered);

    let timestamp = 2_000 + steps_time_ns(&answered) - 1;
    let answer = Answer::Written { log_index: 3, term: 1, timestamp, results: Vec::new(), steps };
    let history = vec![
        call(Op::CreateAccounts(accounts), 0, written(1, 10, created)),
        call(Op::CreateSteps(lost), 10, Answer::Unknown("late".into())),
        call(Op::CreateSteps(answered), 20, answer),
    ];
    Run { history, books: books_of(&model) }
}

#[test]
fn a_group_is_one_chain_whose_holds_expire_separately() {
    let mut model = model();
    assert_eq!(together(&mut model, 1_000, &[top_up(1, 5), hold(2, 2), hold(3, 3)]).status, CREATED);
    model.expire(LEG_IDS + 1_001, 2 * NS_PER_SECOND).unwrap();
    model.expire(LEG_IDS + 1_002, 2 * NS_PER_SECOND + 1).unwrap();

    let mut events = books_of(&model).events;
    let continues = Vec::from_iter(events.iter().map(|event| event.continues));
    assert_eq!(continues, [true, true, false, false, false]);
    assert!(stored_legs::check(&events).is_none());
    events[2].timestamp += 1;
    assert_eq!(stored_legs::check(&events).unwrap().violation.invariant, "a_group_is_one_chain");
}

#[test]
fn a_refusal_binds_its_attempt_of_the_group_in_any_order() {
    let mut model = model();
    let members = [top_up(1, 5), hold(2, 6)];
    let refused = together(&mut model, 1_000, &members);
    assert_eq!(refused.status, tc::EXCEEDS_CREDITS);
    assert!(matches!(refused.refusal, Some(Refusal::Attempt { step_index: Some(1), .. })));
    assert_eq!(model.events_count(), 0);

    model.create_step(2_000, &top_up(3, 100));
    assert_eq!(together(&mut model, 3_000, &members), refused);
    let reordered = together(&mut model, 4_000, &[hold(2, 6), top_up(1, 5)]);
    assert_eq!(reordered.status, sc::ATTEMPT_ALREADY_REFUSED);
    assert!(matches!(reordered.refusal, Some(Refusal::Attempt { step_index: Some(0), .. })));

    let second_attempt = members.map(|member| Step { attempt: 2, ..member });
    assert_eq!(together(&mut model, 5_000, &second_attempt).status, CREATED);
}

#[test]
fn a_refusal_must_have_its_time_and_the_value_before_the_whole_group() {
    let violated_by = |before: i128, timestamp: u64| {
        let mut run = run_with_lost_response(&[top_up(3, 1)], &[top_up(1, 5), hold(2, 8)]);
        let Answer::Written { steps, .. } = &mut run.history[2].answer else { panic!("the group is answered") };
        for result in steps {
            let Some(Refusal::Attempt { cause, timestamp: shown, .. }) = &mut result.refusal else {
                panic!("the group is refused")
            };
            cause.breach = Some(Breach { limit: 0_i128.into(), before: before.into(), after: (-2_i128).into() });
            *shown = timestamp;
        }
        violated(&run)
    };
    assert_eq!(violated_by(1, 2_000), NO_VIOLATIONS);
    assert_eq!(violated_by(6, 2_000), ["every_result_is_right"], "the wallet has 6 only after the first member");
    assert_eq!(violated_by(1, 2_001), ["every_result_is_right"]);
}

#[test]
fn members_of_a_refused_group_book_alone_and_are_then_reported() {
    let mut model = model();
    let members = [top_up(1, 5), hold(2, 6)];
    together(&mut model, 1_000, &members);
    assert_eq!(model.create_step(2_000, &top_up(1, 5)).status, CREATED);
    assert_eq!(together(&mut model, 3_000, &members).status, sc::STEP_ALREADY_BOOKED);
    assert_eq!(model.create_step(4_000, &hold(2, 5)).status, CREATED);
    assert_eq!(together(&mut model, 5_000, &members).status, sc::EXISTS_WITH_DIFFERENT_BODY);
    assert_eq!(together(&mut model, 6_000, &[hold(2, 5), top_up(1, 5)]).status, tc::EXISTS);
}

#[test]
fn a_linked_void_needs_a_hold_that_is_open_at_the_end_of_the_group() {
    let mut model = model();
    let void_with_top_up = |name| [step(1, Action::Void), top_up(name, 5)];
    assert_eq!(together(&mut model, 1_000, &void_with_top_up(2)).status, sc::TRANSACTION_NOT_FOUND);
    model.create_step(2_000, &top_up(3, 5));
    assert_eq!(model.create_step(3_000, &hold(1, 5)).status, CREATED);

    // A group of two steps takes 128 ns, so this group ends in the nanosecond in which the hold expires.
    let expires_at = 3_000 + NS_PER_SECOND;
    assert_eq!(together(&mut model, expires_at - 127, &void_with_top_up(4)).status, sc::TRANSACTION_EXPIRED);
}

#[test]
fn what_a_group_finds_without_a_response_needs_a_call_with_an_unknown_outcome() {
    let booked = vec![top_up(1, 5), hold(2, 5)];
    let refused_in_other_order = vec![hold(2, 5), top_up(1, 5)];
    let given_up = vec![step(2, Action::Void)];
    for lost in [&booked, &refused_in_other_order, &given_up] {
        let mut run = run_with_lost_response(lost, &booked);
        assert_eq!(violated(&run), NO_VIOLATIONS);
        run.history[1].answer = Answer::Unavailable("no leader".into());
        assert!(violated(&run).contains(&"every_result_is_right"));
    }
}

#[test]
fn a_step_that_was_denied_but_booked_is_reported_with_its_call() {
    let mut run = run_with_lost_response(&[top_up(1, 7)], &[top_up(2, 5)]);
    run.history[1].answer = Answer::Unavailable("no leader".into());
    let violations = audit(&run.history, &run.books, None, &Limits::default()).violations;
    assert_eq!((violations[0].invariant, violations[0].call), ("nothing_done_means_nothing_done", Some(1)));
}

#[test]
fn an_unanswered_group_explains_nothing_that_only_a_lone_step_leaves() {
    let booked = top_up(1, 7);
    let refused = hold(1, 5);
    let given_up = step(1, Action::Void);
    for lost in [booked, refused, given_up] {
        let group = [lost, top_up(2, 5)];
        let mut run = run_with_lost_response(&group[..1], &[top_up(1, 5)]);
        assert_eq!(violated(&run), NO_VIOLATIONS);
        run.history[1].op = Op::CreateSteps(linked_steps(&group));
        assert!(violated(&run).contains(&"every_result_is_right"));
    }
}
