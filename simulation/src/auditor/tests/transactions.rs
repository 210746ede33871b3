//! Hand-written histories of transactions.

use super::*;
use crate::auditor::codes::step as sc;

const ID: TransactionId = TransactionId { ledger: 1, name: 17 };

fn step(action: Action) -> Step {
    let body = Body { action, effective_at: None, paid_by: None, text: Text::default() };
    Step {
        transaction: ID,
        attempt: 1,
        body,
        fingerprint: 7,
        conditions: Vec::new(),
        linked: false,
        group_fingerprint: None,
        include_legs: true,
    }
}

/// Returns an item that account 1 pays to account 2, with two legs if the amount is above 500.
fn fare(amount: u128) -> Item {
    let source = |max| Source { account_id: AccountId(1), max, up_to_balance: false };
    let sources = vec![source(Some(Amount(500))), source(None)];
    Item { code: Some(3), to: Some(AccountId(2)), sources, ..Item::held(1, ItemAmount::Exactly(Amount(amount))) }
}

fn hold() -> Step {
    step(Action::Hold { items: vec![fare(2_000)], timeout: 1 })
}

/// Returns a model in which a fare is held, captured with three splits, and partly refunded.
fn ride() -> Model {
    let portions = [Portion::Share { numerator: 19, denominator: 119 }, Portion::Amount(Amount(401)), Portion::Rest];
    let splits = portions.map(|portion| Split { account_id: AccountId(3), code: 4, portion }).into();
    let mut model = model();
    model.create_step(100, &hold());
    model.create_step(200, &step(Action::Capture(vec![Item { splits, ..fare(2_150) }])));
    model.create_step(300, &step(Action::Refund { id: 4, items: vec![(1, ItemAmount::Exactly(Amount(700)))] }));
    model
}

#[test]
fn a_ride_is_split_and_refunded_in_proportion() {
    let amounts = Vec::from_iter(books_of(&ride()).events.iter().map(|event| event.transfer.amount));
    assert_eq!(amounts[..2], [500, 1_500], "the hold has two sources");
    assert_eq!(amounts[2..8], [500, 1_500, 150, 343, 401, 1_406], "the capture has three sources and three splits");
    assert_eq!(amounts[8..], [111, 130, 459, 150, 550], "the refund takes from each split, and repays two sources");
}

#[test]
fn a_void_reports_what_it_released_and_a_capture_what_it_posted() {
    let small_capture = Action::Capture(vec![Item::held(1, ItemAmount::Exactly(Amount(300)))]);
    for (action, amount) in [(Action::Void, 2_000), (small_capture, 300)] {
        let mut model = model();
        model.create_step(100, &hold());
        assert_eq!(model.create_step(200, &step(action)).items, [BookedAmount { name: 1, amount }]);
    }
}

#[test]
fn an_item_that_finds_nothing_refuses_only_a_step_that_moves_nothing() {
    let empty_wallet = Source { account_id: AccountId(3), max: None, up_to_balance: true };
    let sweep = Item { name: 2, amount: ItemAmount::All, sources: vec![empty_wallet], ..fare(0) };

    let booked = model().create_step(100, &step(Action::Pay(vec![sweep.clone(), fare(5)])));
    assert_eq!(booked.items, [BookedAmount { name: 2, amount: 0 }, BookedAmount { name: 1, amount: 5 }]);

    let refused = model().create_step(100, &step(Action::Pay(vec![fare(0), sweep])));
    let Some(Refusal::Attempt { cause, .. }) = refused.refusal else { panic!("the payment is refused") };
    assert_eq!(cause, Cause::of_account(sc::SOURCES_INSUFFICIENT, 2, 3));
}

#[test]
fn a_lack_of_funds_names_the_source_that_ran_out() {
    let mut model = model();
    model.create_transfers(20, &[pay(1, 1, 3, 4)]);
    let wallet = Source { account_id: AccountId(3), max: None, up_to_balance: true };
    let subsidy = Source { account_id: AccountId(1), max: Some(Amount(1)), up_to_balance: false };

    let refused = model.create_step(100, &step(Action::Pay(vec![Item { sources: vec![wallet, subsidy], ..fare(7) }])));
    let Some(Refusal::Attempt { cause, .. }) = refused.refusal else { panic!("the payment is refused") };
    let breach = Some(Breach { limit: 0_i128.into(), before: 4_i128.into(), after: (-2_i128).into() });
    assert_eq!(cause, Cause { breach, ..Cause::of_account(sc::SOURCES_INSUFFICIENT, 1, 3) });
}

#[test]
fn a_refund_skips_items_of_zero_but_must_move_money() {
    let mut model = model();
    model.create_step(100, &step(Action::Pay(vec![fare(5), Item { name: 2, ..fare(0) }])));

    let nothing = Action::Refund { id: 1, items: vec![(1, ItemAmount::Exactly(Amount(0))), (2, ItemAmount::All)] };
    assert_eq!(model.create_step(200, &step(nothing)).status, tc::EXCEEDS_REFUNDABLE_AMOUNT);
    let both = Action::Refund { id: 2, items: vec![(1, ItemAmount::All), (2, ItemAmount::All)] };
    assert_eq!(model.create_step(300, &step(both)).items, [BookedAmount { name: 1, amount: 5 }]);
}

#[test]
fn a_repeated_step_must_have_its_amounts_and_has_legs_exactly_on_request() {
    let is_accepted = |include_legs: bool, change: fn(&mut StepResult)| {
        let mut model = Model::default();
        let accounts = vec![account(1, 0), account(2, 0)];
        let created = model.create_accounts(10, &accounts);
        model.create_step(100, &hold());
        let mut steps = vec![model.create_step(200, &hold())];
        change(&mut steps[0]);

        let answer = Answer::Written { log_index: 3, term: 1, timestamp: 263, results: Vec::new(), steps };
        let history = vec![
            call(Op::CreateAccounts(accounts), 0, written(1, 10, created)),
            call(Op::CreateSteps(vec![hold()]), 10, Answer::Unknown("late".into())),
            call(Op::CreateSteps(vec![Step { include_legs, ..hold() }]), 20, answer),
        ];
        violated(&Run { history, books: books_of(&model) }).is_empty()
    };
    assert!(is_accepted(true, |_| {}));
    assert!(is_accepted(false, |result| result.legs.clear()));
    assert!(!is_accepted(false, |_| {}));
    assert!(!is_accepted(true, |result| result.legs.clear()));
    assert!(!is_accepted(true, |result| result.items.clear()));
    assert!(!is_accepted(true, |result| result.booked = false));
}

#[test]
fn damaged_legs_violate_their_invariant() {
    let violated_by = |damage: fn(&mut Vec<ChangeEvent>)| {
        let mut events = books_of(&ride()).events;
        damage(&mut events);
        stored_legs::check(&events).map(|found| found.violation.invariant)
    };
    // The events 0 and 1 are the hold, 2 to 4 the capture's sources, 5 to 7 its splits, and the rest the refund.
    assert_eq!(violated_by(|_| {}), None);
    assert_eq!(violated_by(|events| events[0].continues = false), Some("a_step_is_whole"));
    assert_eq!(violated_by(|events| events.extend_from_within(8..)), Some("a_key_has_one_effect"));
    assert_eq!(violated_by(|events| events[5].transfer.amount += 1), Some("splits_fit_their_item"));
    assert_eq!(violated_by(|events| events[3].transfer.flags = tf::LINKED), Some("a_hold_ends_whole"));

    let close_first = |events: &mut Vec<ChangeEvent>| {
        let transfer = Transfer { user_data_64: 100, ..control(9, 2, tf::CLOSING_PERIOD, 0) };
        events.insert(0, ChangeEvent { transfer, continues: false, ..events[0] });
    };
    assert_eq!(violated_by(close_first), Some("a_closed_period_stays"));
}

#[test]
fn legs_a_refusal_or_a_void_without_a_response_need_a_call_with_an_unknown_outcome() {
    let refused = step(Action::Pay(vec![Item { to: Some(AccountId(99)), ..fare(5) }]));
    // Each case has a step whose response is lost, and the status that a hold gets after that step.
    for (lost, status) in
        [(hold(), tc::EXISTS), (refused, sc::ATTEMPT_ALREADY_REFUSED), (step(Action::Void), sc::TRANSACTION_VOIDED)]
    {
        let mut model = Model::default();
        let accounts = vec![account(1, 0), account(2, 0)];
        let created = model.create_accounts(10, &accounts);
        model.create_step(100, &lost);
        let steps = vec![model.create_step(200, &hold())];
        assert_eq!(steps[0].status, status);

        let answer = Answer::Written { log_index: 3, term: 1, timestamp: 263, results: Vec::new(), steps };
        let history = vec![
            call(Op::CreateAccounts(accounts), 0, written(1, 10, created)),
            call(Op::CreateSteps(vec![lost]), 10, Answer::Unknown("late".into())),
            call(Op::CreateSteps(vec![hold()]), 20, answer),
        ];
        let mut run = Run { history, books: books_of(&model) };
        assert_eq!(violated(&run), NO_VIOLATIONS);

        run.history[1].answer = Answer::Unavailable("no leader".into());
        assert!(violated(&run).contains(&"every_result_is_right"));
    }
}
