//! Hand-written histories: for each invariant, one that keeps it and one that violates it.

mod conditions;
mod groups;
mod transactions;

use super::{
    codes::transfer as tc,
    records::{account_flags as af, transfer_flags as tf, *},
    *,
};
use crate::time::NS_PER_SECOND;

const NO_VIOLATIONS: [&str; 0] = [];

fn account(id: u128, flags: u16) -> Account {
    Account { id, ledger: 1, code: 1, flags, ..Account::default() }
}

fn pay(id: u128, from: u128, to: u128, amount: u128) -> Transfer {
    Transfer { id, debit_account_id: from, credit_account_id: to, amount, ledger: 1, code: 1, ..Transfer::default() }
}

fn flagged(transfer: Transfer, flags: u16) -> Transfer {
    Transfer { flags, ..transfer }
}

fn post(id: u128, pending_id: u128, amount: u128) -> Transfer {
    Transfer { id, pending_id, amount, flags: tf::POST, ..Transfer::default() }
}

fn void(id: u128, pending_id: u128) -> Transfer {
    Transfer { id, pending_id, flags: tf::VOID, ..Transfer::default() }
}

/// Returns a model with the accounts 1 (unlimited), 2 (debits limited, history) and 3 (debits limited).
fn model() -> Model {
    let mut model = Model::default();
    let limited = af::DEBITS_MUST_NOT_EXCEED_CREDITS;
    let created = model.create_accounts(10, &[account(1, 0), account(2, limited | af::HISTORY), account(3, limited)]);
    assert!(created.iter().all(|outcome| outcome.status == CREATED));
    model
}

fn statuses(outcomes: &[Outcome]) -> Vec<u32> {
    outcomes.iter().map(|outcome| outcome.status).collect()
}

/// An account's posted credits less its posted debits, and its pending debits.
#[derive(Debug, PartialEq)]
struct Funds {
    posted: u128,
    reserved: u128,
}

fn funds(model: &Model, id: u128) -> Funds {
    let account = model.account(id).unwrap();
    Funds { posted: account.credits_posted - account.debits_posted, reserved: account.debits_pending }
}

#[test]
fn a_balance_is_spent_once_and_the_refused_id_is_burnt() {
    let mut model = model();
    model.create_transfers(20, &[pay(1, 1, 2, 5)]);
    let outcomes = model.create_transfers(30, &[pay(2, 2, 3, 5), pay(3, 2, 3, 1), pay(3, 2, 3, 1)]);
    assert_eq!(statuses(&outcomes), [CREATED, tc::EXCEEDS_CREDITS, tc::ID_ALREADY_FAILED]);
    assert_eq!(outcomes[2].timestamp, 30);
    assert_eq!(funds(&model, 2), Funds { posted: 0, reserved: 0 });
}

#[test]
fn pending_credits_cannot_be_spent() {
    let mut model = model();
    model.create_transfers(20, &[flagged(pay(1, 1, 2, 5), tf::PENDING)]);
    assert_eq!(statuses(&model.create_transfers(30, &[pay(2, 2, 3, 1)])), [tc::EXCEEDS_CREDITS]);
}

#[test]
fn a_broken_chain_restores_the_transfer_it_posted() {
    let mut model = model();
    model.create_transfers(20, &[pay(1, 1, 2, 5), flagged(pay(2, 2, 3, 4), tf::PENDING)]);
    let linked_post = flagged(post(3, 2, AMOUNT_MAX), tf::POST | tf::LINKED);
    let overdraft = pay(4, 2, 3, 100);
    let outcomes = model.create_transfers(30, &[linked_post, overdraft, void(5, 2)]);
    assert_eq!(statuses(&outcomes), [tc::LINKED_EVENT_FAILED, tc::EXCEEDS_CREDITS, CREATED]);
    assert_eq!(funds(&model, 2), Funds { posted: 5, reserved: 0 });
}

#[test]
fn an_open_chain_is_reported_at_its_last_event() {
    let mut model = model();
    let chain = |id| flagged(pay(id, 1, 2, 1), tf::LINKED);
    assert_eq!(
        statuses(&model.create_transfers(30, &[chain(1), chain(2)])),
        [tc::LINKED_EVENT_FAILED, tc::LINKED_EVENT_CHAIN_OPEN]
    );
    assert!(model.transfer(1).is_none());
}

#[test]
fn posting_part_releases_the_rest_and_a_retry_exists() {
    let mut model = model();
    model.create_transfers(20, &[pay(1, 1, 2, 9), flagged(pay(2, 2, 3, 9), tf::PENDING)]);
    let outcomes = model.create_transfers(30, &[post(3, 2, 4), post(3, 2, 4), post(3, 2, AMOUNT_MAX), void(4, 2)]);
    assert_eq!(
        statuses(&outcomes),
        [CREATED, tc::EXISTS, tc::EXISTS_WITH_DIFFERENT_AMOUNT, tc::PENDING_TRANSFER_ALREADY_POSTED]
    );
    assert_eq!(funds(&model, 2), Funds { posted: 5, reserved: 0 });
}

#[test]
fn expiry_is_exact_for_a_post_and_waits_for_the_sweep_for_balances() {
    let mut model = model();
    let held = Transfer { timeout: 1, ..flagged(pay(2, 1, 3, 9), tf::PENDING) };
    model.create_transfers(20, &[held]);
    assert_eq!(statuses(&model.create_transfers(20 + NS_PER_SECOND, &[post(3, 2, 4)])), [tc::PENDING_TRANSFER_EXPIRED]);
    assert_eq!(model.account(3).unwrap().credits_pending, 9);
    assert!(model.expire(2, 21 + NS_PER_SECOND).is_ok());
    assert_eq!(model.account(3).unwrap().credits_pending, 0);
    assert!(model.expire(2, 22 + NS_PER_SECOND).is_err());
}

#[test]
fn a_sweep_out_of_order_is_noticed() {
    let mut model = model();
    let held = |id, timeout| Transfer { timeout, ..flagged(pay(id, 1, 3, 9), tf::PENDING) };
    model.create_transfers(20, &[held(2, 2), held(3, 1)]);
    assert!(model.expire(2, 5 * NS_PER_SECOND).unwrap_err().contains("before transfer 3"));
}

#[test]
fn balancing_clips_and_closing_is_undone_by_a_void() {
    let mut model = model();
    model.create_transfers(20, &[pay(1, 1, 2, 9)]);
    let outcomes = model.create_transfers(
        40,
        &[
            flagged(pay(2, 2, 3, 100), tf::BALANCING_DEBIT),
            flagged(pay(2, 2, 3, 50), tf::BALANCING_DEBIT),
            flagged(pay(3, 3, 1, 0), tf::PENDING | tf::CLOSING_DEBIT),
            pay(4, 3, 1, 1),
            void(5, 3),
            pay(6, 3, 1, 1),
        ],
    );
    assert_eq!(statuses(&outcomes), [CREATED, tc::EXISTS, CREATED, tc::DEBIT_ACCOUNT_ALREADY_CLOSED, CREATED, CREATED]);
    assert_eq!(model.transfer(2).unwrap().amount, 9);
}

fn account_filter(account_id: u128, flags: AccountFilterFlags) -> AccountFilter {
    AccountFilter { account_id: AccountId(account_id), limit: 9, flags, ..AccountFilter::default() }
}

#[test]
fn a_filter_selects_open_holds_or_posted_transfers() {
    let mut model = model();
    let hold = |id, amount| flagged(pay(id, 1, 2, amount), tf::PENDING);
    let holds = [hold(1, 5), hold(2, 5), hold(3, 5), hold(4, 0)];
    model.create_transfers(20, &holds);
    model.create_transfers(30, &[post(5, 1, 5), void(6, 2), pay(7, 1, 2, 0), pay(8, 1, 2, 1)]);

    let ids = |flag: AccountFilterFlags| {
        let filter = account_filter(2, AccountFilterFlags::CREDITS.with(AccountFilterFlags::REVERSED).with(flag));
        let Rows::Transfers(rows) = model.answer(&Op::AccountTransfers(filter), 0) else { panic!() };
        Vec::from_iter(rows.iter().map(|row| row.id))
    };
    assert_eq!(ids(AccountFilterFlags::OPEN), [3]);
    assert_eq!(ids(AccountFilterFlags::POSTED_ONLY), [8, 5]);
}

#[test]
fn history_answers_with_the_balance_after_each_transfer() {
    let mut model = model();
    model.create_transfers(20, &[pay(1, 1, 2, 9)]);
    model.create_transfers(30, &[pay(2, 2, 3, 4)]);
    let filter = account_filter(2, AccountFilterFlags::DEBITS.with(AccountFilterFlags::CREDITS));
    let Rows::Balances(rows) = model.answer(&Op::AccountBalances(filter), 0) else { panic!() };
    assert_eq!(Vec::from_iter(rows.iter().map(|row| row.debits_posted)), [0, 4]);
    assert_eq!(Vec::from_iter(rows.iter().map(|row| row.credits_posted)), [9, 9]);

    // Account 3 keeps no history.
    let other = account_filter(3, filter.flags);
    assert_eq!(model.answer(&Op::AccountBalances(other), 0), Rows::Balances(vec![]));
}

/// Returns a control transfer for an account. Only the flag `SETTING_LIMIT` uses `limit`.
fn control(id: u128, account: u128, flags: u16, limit: u128) -> Transfer {
    Transfer { flags, user_data_128: limit, ..pay(id, account, 1, 0) }
}

fn refund(id: u128, pending_id: u128, amount: u128) -> Transfer {
    Transfer { id, pending_id, amount, flags: tf::REFUND, ..Transfer::default() }
}

#[test]
fn a_freeze_burns_debits_and_allows_credits_and_posts() {
    let mut model = model();
    model.create_transfers(20, &[pay(1, 1, 2, 9), flagged(pay(2, 2, 3, 4), tf::PENDING)]);
    let freeze = control(3, 2, tf::FREEZING, 0);
    let unfreeze = control(7, 2, tf::UNFREEZING, 0);
    let debit = pay(4, 2, 3, 1);
    assert_eq!(
        statuses(&model.create_transfers(30, &[freeze, debit, pay(5, 1, 2, 1), post(6, 2, 4), unfreeze, debit])),
        [CREATED, tc::DEBIT_ACCOUNT_FROZEN, CREATED, CREATED, CREATED, tc::ID_ALREADY_FAILED]
    );

    let filter = account_filter(2, AccountFilterFlags::DEBITS.with(AccountFilterFlags::CONTROL));
    assert_eq!(model.answer(&Op::AccountTransfers(filter), 0).count(), 2);
}

#[test]
fn a_limit_bounds_the_overdraft_and_is_not_lowered_below_it() {
    let mut model = model();
    let limit = |id, limit| control(id, 2, tf::SETTING_LIMIT, limit);
    assert_eq!(
        statuses(&model.create_transfers(20, &[limit(1, 5), pay(2, 2, 3, 5), pay(3, 2, 3, 1), limit(4, 4)])),
        [CREATED, CREATED, tc::EXCEEDS_CREDITS, tc::EXCEEDS_CREDITS]
    );

    // A chain that fails takes its new limit back.
    model.create_transfers(30, &[flagged(limit(5, 9), tf::SETTING_LIMIT | tf::LINKED), pay(6, 2, 3, 5)]);
    assert_eq!(model.account(2).unwrap().limit, 5);
}

#[test]
fn refunds_add_up_to_their_original_without_those_of_failed_chains() {
    let mut model = model();
    model.create_transfers(20, &[pay(1, 1, 2, 9), refund(2, 1, 4)]);
    model.create_transfers(30, &[flagged(refund(3, 1, 2), tf::REFUND | tf::LINKED), refund(4, 1, 4)]);
    let rest = |id| refund(id, 1, AMOUNT_MAX);
    assert_eq!(
        statuses(&model.create_transfers(40, &[rest(5), rest(5), rest(6), refund(7, 2, 1)])),
        [CREATED, tc::EXISTS, tc::EXCEEDS_REFUNDABLE_AMOUNT, tc::ORIGINAL_NOT_REFUNDABLE]
    );

    let Rows::Details(rows) = model.answer(&Op::GetTransfer(1), 0) else { panic!() };
    assert_eq!(rows[0].refunded, 9);
    assert_eq!(Vec::from_iter(rows[0].refunds.iter().map(|refund| refund.amount)), [5, 4]);

    let before = Balance { debits_posted: 4, credits_posted: 9, ..Balance::default() };
    assert_eq!(model.answer(&Op::BalanceAt { account_id: 2, at: 30 }, 0), Rows::Balances(vec![before]));
}

#[test]
fn text_is_compared_and_found_but_not_inherited() {
    let mut model = model();
    let plain = flagged(pay(1, 1, 2, 9), tf::PENDING);
    let held = Transfer { text: Text { reference: 1, memo: 2 }, ..plain };
    assert_eq!(
        statuses(&model.create_transfers(20, &[held, held, plain, post(2, 1, 9)])),
        [CREATED, tc::EXISTS, tc::EXISTS_WITH_DIFFERENT_TEXT, CREATED]
    );
    let filter = QueryFilter { reference: 1, limit: 9, ..QueryFilter::default() };
    assert_eq!(model.answer(&Op::QueryTransfers(filter), 0), Rows::Transfers(vec![Transfer { timestamp: 17, ..held }]));
}

/// A run in which calls follow one another, ten simulated nanoseconds apart.
struct Run {
    history: Vec<Call>,
    books: Books,
}

/// Returns a call that begins at the simulated time `at`, and is answered five nanoseconds later.
fn call(op: Op, at: u64, answer: Answer) -> Call {
    Call { client: 0, op, level: Level::Linearizable, invoked_ns: at, answered_ns: at + 5, answer, retried: false }
}

fn written(log_index: u64, timestamp: u64, results: Vec<Outcome>) -> Answer {
    Answer::Written { log_index, term: 1, timestamp, results, steps: Vec::new() }
}

/// Returns a correct run of three calls: two accounts are created, 5 is paid with the id 7, and the payee is read.
fn good_run() -> Run {
    let accounts = vec![account(1, 0), account(2, 0)];
    let transfers = vec![pay(7, 1, 2, 5)];
    let mut model = Model::default();
    let created = model.create_accounts(10, &accounts);
    let paid = model.create_transfers(20, &transfers);
    let lookup = Op::LookupAccounts(vec![2]);
    let rows = model.answer(&lookup, 0);
    let read = Answer::Read { log_index: 2, timestamp: 20, staleness_ns: 0, rows, scanned_to: 0 };
    Run {
        history: vec![
            call(Op::CreateAccounts(accounts), 0, written(1, 10, created)),
            call(Op::CreateTransfers(transfers), 10, written(2, 20, paid)),
            call(lookup, 20, read),
        ],
        books: books_of(&model),
    }
}

fn books_of(model: &Model) -> Books {
    Books {
        names_after: None,
        accounts: model.accounts().to_vec(),
        events: (0..model.events_count()).map(|index| model.event(index)).collect(),
    }
}

/// Audits a run, and returns the names of the invariants that it violates.
fn violated(run: &Run) -> Vec<&'static str> {
    let verdict = audit(&run.history, &run.books, None, &Limits::default());
    verdict.violations.iter().map(|violation| violation.invariant).collect()
}

#[test]
fn a_good_run_passes() {
    let run = good_run();
    let verdict = audit(&run.history, &run.books, None, &Limits::default());
    assert!(verdict.violations.is_empty(), "{:?}", verdict.violations);
    assert_eq!(verdict.writes, 2);
    assert_eq!(verdict.reads, 1);
    assert_eq!(verdict.unacknowledged_attempts, 0);
}

#[test]
fn a_wrong_response_is_found() {
    let mut run = good_run();
    run.history[1].answer = written(2, 20, vec![Outcome { status: tc::EXCEEDS_CREDITS, timestamp: 20 }]);
    assert!(violated(&run).contains(&"every_result_is_right"));
}

#[test]
fn a_lost_acknowledged_payment_is_found() {
    let mut run = good_run();
    run.books.events.clear();
    assert!(violated(&run).contains(&"the_state_matches_the_responses"));
}

#[test]
fn a_wrong_author_is_found() {
    let mut run = good_run();
    run.books.events[0].author = Some(Author(1));
    assert_eq!(violated(&run), ["the_state_matches_the_responses"]);

    let mut run = good_run();
    run.books.accounts[0].author = None;
    assert_eq!(violated(&run), ["the_state_matches_the_responses"]);
}

#[test]
fn an_unrequested_payment_is_found() {
    let mut run = good_run();
    let mut phantom = run.books.events[0];
    phantom.transfer.id = 99;
    phantom.timestamp = 30;
    run.books.events.push(phantom);
    assert!(violated(&run).contains(&"no_phantom"));
}

#[test]
fn a_payment_under_another_id_is_traced_to_its_call() {
    let mut run = good_run();
    run.books.events[0].transfer.id = 99;
    let violations = audit(&run.history, &run.books, None, &Limits::default()).violations;
    let phantom = violations.iter().find(|violation| violation.invariant == "no_phantom").unwrap();
    assert_eq!(phantom.call, Some(1));
    assert!(phantom.text.contains("log time 20") && phantom.text.ends_with("to id 7"), "{}", phantom.text);
}

#[test]
fn a_stale_linearizable_read_is_found() {
    let mut run = good_run();
    let rows = Rows::Accounts(vec![Account { timestamp: 10, author: Some(Author(0)), ..account(2, 0) }]);
    run.history[2].answer = Answer::Read { log_index: 1, timestamp: 10, staleness_ns: 0, rows, scanned_to: 0 };
    assert_eq!(violated(&run), ["a_linearizable_read_sees_what_was_answered"]);

    run.history[2].level = Level::Local;
    assert_eq!(violated(&run), ["a_stale_read_is_no_staler_than_it_says"]);

    let Answer::Read { staleness_ns, .. } = &mut run.history[2].answer else { panic!() };
    *staleness_ns = 10;
    assert_eq!(violated(&run), NO_VIOLATIONS, "it said that it is stale");
}

#[test]
fn an_unknown_outcome_may_take_effect_but_an_unavailable_call_may_not() {
    let mut run = good_run();
    run.history[1].answer = Answer::Unknown("no response in time".into());
    assert_eq!(violated(&run), NO_VIOLATIONS);
    assert_eq!(audit(&run.history, &run.books, None, &Limits::default()).unacknowledged_attempts, 1);

    run.history[1].answer = Answer::Unavailable("no leader".into());
    assert_eq!(violated(&run)[0], "nothing_done_means_nothing_done");
}

#[test]
fn an_unknown_outcome_may_not_have_happened_either() {
    let mut run = good_run();
    run.history[1].answer = Answer::Unknown("no response in time".into());
    run.history.truncate(2);
    run.books.events.clear();
    for account in &mut run.books.accounts {
        account.debits_posted = 0;
        account.credits_posted = 0;
    }
    assert_eq!(violated(&run), NO_VIOLATIONS);
}

#[test]
fn a_payment_ordered_before_an_earlier_response_is_found() {
    let mut run = good_run();
    // The same transfer again, sent last, answered with a place in the log before the first.
    let again =
        call(run.history[1].op.clone(), 40, written(2, 15, vec![Outcome { status: tc::EXISTS, timestamp: 20 }]));
    run.history.push(again);
    assert!(violated(&run).contains(&"a_write_comes_after_what_was_answered"));
}

/// Another client repeated a transfer whose response had been lost, and was answered first.
#[test]
fn an_effect_is_attributed_to_the_earlier_of_two_candidate_calls() {
    let mut run = good_run();
    let mut model = Model::default();
    model.create_accounts(10, &[account(1, 0), account(2, 0)]);
    model.create_transfers(20, &[pay(7, 1, 2, 5)]);
    let other = model.create_transfers(30, &[pay(8, 1, 2, 5)]);
    run.books = books_of(&model);

    let lost = run.history[1].op.clone();
    let exists = || vec![Outcome { status: tc::EXISTS, timestamp: 20 }];
    let retried = |at, until, answer| Call { answered_ns: until, retried: true, ..call(lost.clone(), at, answer) };
    run.history.truncate(1);
    run.history.push(call(Op::CreateTransfers(vec![pay(8, 1, 2, 5)]), 20, written(3, 30, other)));
    run.history.push(retried(30, 35, written(4, 40, exists())));
    run.history.push(retried(10, 60, written(5, 50, exists())));
    assert_eq!(violated(&run), NO_VIOLATIONS);

    // Now both candidates began after the response with the log time 30, so neither can have had the log time 20.
    run.history[3].invoked_ns = 36;
    assert_eq!(violated(&run), ["a_write_comes_after_what_was_answered"]);
}

#[test]
fn an_id_said_to_have_failed_needs_an_attempt_that_can_have_failed() {
    let mut model = Model::default();
    let accounts = vec![account(1, 0), account(2, af::DEBITS_MUST_NOT_EXCEED_CREDITS)];
    let created = model.create_accounts(10, &accounts);
    let failed = Outcome { status: tc::ID_ALREADY_FAILED, timestamp: 20 };
    let mut run = Run {
        history: vec![
            call(Op::CreateAccounts(accounts), 0, written(1, 10, created)),
            call(Op::CreateTransfers(vec![pay(7, 2, 1, 5)]), 10, written(2, 20, vec![failed])),
        ],
        books: books_of(&model),
    };
    assert_eq!(violated(&run), ["every_result_is_right"]);

    run.history[1].retried = true;
    assert_eq!(violated(&run), NO_VIOLATIONS);
}

#[test]
fn an_event_of_a_repeated_chain_exists_exactly_if_its_body_is_the_same() {
    // Audits a run that repeats a chain of two. The second event is repeated with `amount`, and gets `status`.
    let violated_by = |amount, status| {
        let mut model = Model::default();
        let accounts = vec![account(1, 0), account(2, 0)];
        let created = model.create_accounts(10, &accounts);
        let chain = |amount| vec![flagged(pay(7, 1, 2, 5), tf::LINKED), pay(8, 1, 2, amount)];
        let paid = model.create_transfers(20, &chain(5));
        let timestamp = if status == tc::EXISTS { 20 } else { 30 };
        let results = vec![Outcome { status: tc::EXISTS, timestamp: 19 }, Outcome { status, timestamp }];
        let again = call(Op::CreateTransfers(chain(amount)), 20, written(3, 30, results));
        let history = vec![
            call(Op::CreateAccounts(accounts), 0, written(1, 10, created)),
            call(Op::CreateTransfers(chain(5)), 10, written(2, 20, paid)),
            again,
        ];
        violated(&Run { history, books: books_of(&model) })
    };

    for (amount, right) in [(5, tc::EXISTS), (6, tc::EXISTS_WITH_DIFFERENT_AMOUNT)] {
        for status in [tc::EXISTS, tc::EXISTS_WITH_DIFFERENT_AMOUNT, tc::LINKED_EVENT_FAILED] {
            let expected = if status == right { vec![] } else { vec!["every_result_is_right"] };
            assert_eq!(violated_by(amount, status), expected);
        }
    }
}

/// The first of several calls with the id must not be taken for the one that was applied if it would have had
/// more effects than the state shows.
#[test]
fn an_effect_is_attributed_to_the_call_that_matches_the_state_exactly() {
    let mut model = Model::default();
    let accounts = vec![account(1, 0), account(2, 0)];
    let created = model.create_accounts(10, &accounts);
    let other = model.create_transfers(20, &[pay(8, 1, 2, 1)]);
    model.create_transfers(30, &[pay(7, 1, 2, 5)]);
    let after = model.create_transfers(40, &[pay(6, 1, 2, 3)]);
    let unknown = |events: Vec<Transfer>, at| call(Op::CreateTransfers(events), at, Answer::Unknown("late".into()));
    let mut run = Run {
        history: vec![
            call(Op::CreateAccounts(accounts), 0, written(1, 10, created)),
            call(Op::CreateTransfers(vec![pay(8, 1, 2, 1)]), 1, written(2, 20, other)),
            // It would have made 6 as well.
            unknown(vec![pay(6, 1, 2, 3), pay(7, 1, 2, 5)], 2),
            unknown(vec![pay(7, 1, 2, 5)], 3),
            call(Op::CreateTransfers(vec![pay(6, 1, 2, 3)]), 50, written(4, 40, after)),
        ],
        books: books_of(&model),
    };
    let verdict = audit(&run.history, &run.books, None, &Limits::default());
    assert!(verdict.violations.is_empty(), "{:?}", verdict.violations);
    assert_eq!(verdict.unacknowledged_attempts, 1);
    assert_eq!(verdict.assumed_burnt, 0);

    run.history.remove(3);
    assert_eq!(violated(&run), ["the_state_matches_the_responses"], "6 was made later, so it was never burnt");
}

/// The shorter call explains the first transfer too, but then nothing explains the second.
#[test]
fn an_effect_is_attributed_to_the_call_that_also_explains_the_next_one() {
    let mut model = Model::default();
    let accounts = vec![account(1, 0), account(2, 0)];
    let created = model.create_accounts(10, &accounts);
    let first = pay(7, 1, 2, 5);
    let second = pay(8, 1, 2, 1);
    model.create_transfers(30, &[first, second]);
    let unknown = |events: Vec<Transfer>, at| call(Op::CreateTransfers(events), at, Answer::Unknown("late".into()));
    let mut run = Run {
        history: vec![
            call(Op::CreateAccounts(accounts), 0, written(1, 10, created)),
            unknown(vec![first], 2),
            unknown(vec![first, second], 3),
        ],
        books: books_of(&model),
    };
    assert_eq!(violated(&run), NO_VIOLATIONS);

    run.history[2] = unknown(vec![pay(9, 1, 1, 1), second], 3);
    assert_eq!(violated(&run), ["the_state_matches_the_responses"], "two requests would share a log time");
}

#[test]
fn a_failed_call_names_its_outcome_once() {
    assert_eq!(call_text::describe_answer(&Answer::Unavailable("unavailable: n1".into())), "unavailable: n1");
    assert_eq!(call_text::describe_answer(&Answer::Unknown("the outcome is unknown".into())), "the outcome is unknown");
}
