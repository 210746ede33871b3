//! Compares the shipped rules with the auditor's model on generated requests, without a cluster.

use std::collections::BTreeSet;

use jangbu_ledger as product;

use super::*;
use crate::{
    auditor::model::Model,
    client_adapter::{account_in, account_out, outcomes_in, step_out, step_result_in, transfer_out},
    plan::HABITS,
    time::{EPOCH_NS, NS_PER_SECOND},
};

/// The least log time between two entries. No request here takes as long.
const GAP_NS_MIN: u64 = 10_000;

#[test]
fn the_rules_and_the_auditor_agree_on_every_step() {
    let mut statuses = BTreeSet::new();
    for seed in 0..30 {
        compare(seed, &[Habit::Transact], 300, &mut statuses);
        compare(seed, &[Habit::Transact, Habit::Link], 300, &mut statuses);
        compare(seed, &[Habit::Transact, Habit::Require], 200, &mut statuses);
    }
    assert_eq!(statuses.range(2_000..CREATED).count(), 22, "all that only steps have, but `skipped`: {statuses:?}");
}

#[test]
fn the_rules_and_the_auditor_agree_on_every_result() {
    let mut statuses = BTreeSet::new();
    let habits = Vec::from_iter(HABITS.iter().copied().filter(|habit| !habit.sends_steps()));
    for seed in 0..60 {
        compare(seed, &habits, 400, &mut statuses);
    }
    assert!(statuses.len() >= 62, "{} statuses were seen: {statuses:?}", statuses.len());
    assert_eq!(
        statuses.range(1_000..CREATED).count(),
        14,
        "all of freezes, limits, refunds and text, except exists_with_different_original_id: {statuses:?}"
    );
}

/// Applies the requests of one seed to the rules and to the model, and asserts that all results and the final accounts
/// are equal. Adds the statuses of transfers and steps to `statuses`.
fn compare(seed: u64, habits: &[Habit], requests_count: usize, statuses: &mut BTreeSet<u32>) {
    let tuning = Plan::quiet(seed, 3, 0).tuning;
    let workload = Rc::new(RefCell::new(Workload::new(&tuning)));
    let plan = ClientPlan { habits: habits.into(), think_ms: 1, events_max: 12, data_center: None };
    let mut generator = Generator::new(0, plan, seed, workload.clone());
    let mut rng = Rng::new(seed, "times");
    let mut books = product::Books::new(product::HashKey::new([1; 16]));
    let mut model = Model::default();
    model.has_revised_imports = true;
    let mut time = EPOCH_NS;
    let initial_requests = workload.borrow().initial_requests();

    for index in 0..requests_count {
        let op = initial_requests.get(index).cloned().unwrap_or_else(|| generator.request().op);
        if matches!(op, Op::LookupAccounts(_)) {
            // Conditions are drawn from the sums that were read.
            let rows = model.answer(&op, 0);
            let answer = Answer::Read { log_index: 0, timestamp: time, staleness_ns: 0, rows, scanned_to: 0 };
            workload.borrow_mut().learn(&op, &answer);
        }
        if !op.is_write() {
            continue;
        }

        time = next_time(&mut rng, time, &op, books.next_expiry());
        let is_expiry_due = books.next_expiry().is_some_and(|at| at <= time);
        if is_expiry_due && rng.percent(70) {
            expire(&mut books, &mut model, time);
            time += GAP_NS_MIN;
        }

        books.set_author(&product::Author::new(&model.author.to_string()).unwrap());
        let mut results = Vec::new();
        let mut steps = Vec::new();
        if let Op::CreateSteps(sent) = &op {
            steps = compare_steps(&mut books, &mut model, time, sent);
            statuses.extend(steps.iter().map(|result| result.status));
        } else {
            results = create_in_model(&mut model, time, &op);
            let actual = create_in_books(&mut books, time, &op);
            assert_eq!(actual, results, "seed {seed}, request {index}: {op:?}");
        }
        if matches!(op, Op::CreateTransfers(_)) {
            statuses.extend(results.iter().map(|result| result.status));
        }

        let answer = Answer::Written { log_index: 0, term: 0, timestamp: time, results, steps };
        workload.borrow_mut().learn(&op, &answer);
    }

    let actual: Vec<Account> = books.accounts().map(|account| account_in(&account)).collect();
    assert_eq!(actual, model.accounts(), "seed {seed}");
}

/// Draws the log time of a request, up to about a second after `previous`.
fn next_time(rng: &mut Rng, previous: u64, op: &Op, next_expiry: Option<u64>) -> u64 {
    let earliest = previous + GAP_NS_MIN;
    let delay_ns_max = *rng.clone().pick(&[1_000, NS_PER_SECOND]);
    let time = earliest + rng.below(delay_ns_max);

    // Steps that would pass an expiry are moved onto it, so that the hold expires within the request's nanoseconds.
    let has_steps = matches!(op, Op::CreateSteps(_));
    match next_expiry {
        Some(expiry) if has_steps && (earliest..time).contains(&expiry) => expiry + rng.below(op.log_time_ns()),
        _ => time,
    }
}

/// Creates accounts or transfers by the shipped rules.
fn create_in_books(books: &mut product::Books, time: u64, op: &Op) -> Vec<Outcome> {
    match op {
        Op::CreateAccounts(events) => {
            let mut results = Vec::new();
            books.create_accounts(time, &events.iter().map(account_out).collect::<Vec<_>>(), &mut results);
            outcomes_in(&results)
        }
        Op::CreateTransfers(events) => {
            let mut results = Vec::new();
            books.create_transfers(time, &events.iter().map(transfer_out).collect::<Vec<_>>(), &mut results);
            outcomes_in(&results)
        }
        _ => unreachable!("the request has accounts or transfers"),
    }
}

/// Creates accounts or transfers in the auditor's model.
fn create_in_model(model: &mut Model, time: u64, op: &Op) -> Vec<Outcome> {
    match op {
        Op::CreateAccounts(events) => model.create_accounts(time, events),
        Op::CreateTransfers(events) => model.create_transfers(time, events),
        _ => unreachable!("the request has accounts or transfers"),
    }
}

/// Applies steps to the rules and to the model, asserts that the results are equal, and returns them.
fn compare_steps(books: &mut product::Books, model: &mut Model, time: u64, steps: &[Step]) -> Vec<StepResult> {
    let sent = Vec::from_iter(steps.iter().map(step_out));
    product::Step::validate_request(&sent).unwrap();
    let mut outcomes = Vec::new();
    books.create_steps(time, &sent, &mut outcomes);

    let mut expected: Vec<StepResult> = Vec::new();
    for members in groups_of(steps) {
        // The request ends at `time`, so a group begins as much earlier as it and the later groups take.
        let remaining_steps = &steps[expected.len()..];
        let now = time + 1 - steps_time_ns(remaining_steps);
        expected.extend(model.create_group(now, members));
    }

    assert_eq!(outcomes.len(), expected.len());
    for (index, outcome) in outcomes.into_iter().enumerate() {
        assert_eq!(step_result(books, outcome), expected[index], "step {index} of {steps:?}");
    }
    expected
}

/// Returns the result that a client would get for a step that requests its legs.
fn step_result(books: &product::Books, outcome: product::StepOutcome) -> StepResult {
    let product::StepOutcome { status, state, record, items } = outcome;
    let mut actual = product::StepResult {
        status,
        state,
        booked: false,
        items,
        legs: Vec::new(),
        balances: Vec::new(),
        refusal: None,
    };
    match record {
        Some(product::StepRecord::Booked(range)) => {
            actual.legs.extend(range.numbers().map(|leg| books.recent_event(leg).unwrap().transfer.clone()));
            actual.booked = true;
            // The rules return amounts only for a new booking. For a repeat, a node derives them from the legs.
            if status != product::StepStatus::Created {
                actual.items = product::item_amounts(&actual.legs);
            }
        }
        Some(product::StepRecord::Refused(refusal)) => actual.refusal = Some(refusal),
        None => {}
    }
    step_result_in(&actual)
}

/// Lets the rules expire the holds that are due at `time`. The model must accept each of these expiries.
fn expire(books: &mut product::Books, model: &mut Model, time: u64) {
    let first = books.head().next_event;
    let count = books.expire(time, 100) as u64;
    for offset in 0..count {
        let event = books.recent_event(product::EventNumber(first.0 + offset)).expect("it just happened");
        model.expire(event.transfer.id.0, event.timestamp).unwrap();
    }
}
