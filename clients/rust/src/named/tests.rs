//! The messages of named steps, and their retries. The tests with real nodes resolve the names.

use jangbu_ledger::{Amount, Fingerprint, Portion, Requirement, StepStatus};

use super::*;
use crate::fake::{Act, Cluster, fare, unknown};

fn numeric_fare(amount: u128) -> Item {
    Item::new("fare", amount).from(AccountId(1)).to(AccountId(2)).code(1)
}

#[tokio::test(start_paused = true)]
async fn a_step_with_only_numbers_has_the_message_of_a_numeric_step() {
    let client = Cluster::start(1).await.client();
    let text = Text::new("order-7", "lunch").unwrap();
    let requirement = Requirement::MaxDebits(Amount(9));
    let time = 1_800_000_000_000_000_000;

    let mut item = fare(0);
    item.sources.push(crate::Source { max: Some(Amount(0)), ..crate::Source::up_to_balance(AccountId(3)) });
    item.splits.push(crate::Split { account_id: AccountId(4), code: 5, portion: Portion::Rest });
    let steps = Steps::new(1).with_attempt(2).with_text(text.clone()).with_effective_at(time).with_legs();
    let steps = steps.with_conditions([crate::Condition::new(AccountId(1), requirement)]);
    let expected = steps.capture("a", Selection::Listed(vec![item])).unwrap();

    let item = numeric_fare(0).from(Source::up_to_balance(AccountId(3)).max(0));
    let item = item.split(Split::new(AccountId(4), Portion::Rest).code(5));
    let ledger = client.ledger(1).with_attempt(2).with_text(text).with_effective_at(time).with_legs();
    let ledger = ledger.with_conditions([Condition::new(AccountId(1), requirement)]);
    let step = ledger.step("a", Action::Capture { items: Selection::Listed(vec![item]) }).unwrap();
    assert_eq!(step, Step::from(expected));
    assert!(!step.only_ends_a_hold());
}

#[tokio::test(start_paused = true)]
async fn only_a_refund_has_the_account_that_pays_for_it() {
    let ledger = Cluster::start(1).await.client().ledger(1);
    let refund = || Action::Refund { refund_id: "case-4".to_owned(), items: Selection::All };
    let steps = Steps::new(1).with_paid_by(AccountId(3));
    let expected = steps.refund("a", "case-4", Selection::All).unwrap();
    assert_eq!(expected.paid_by, Some(AccountId(3)));
    assert_eq!(steps.void("a").unwrap().paid_by, None);
    assert_eq!(ledger.with_paid_by(AccountId(3)).step("a", refund()).unwrap(), Step::from(expected));

    let message = ledger.with_paid_by("goodwill").step("a", refund()).unwrap().to_wire();
    let Some(v1::step::Action::Refund(sent)) = message.action else { panic!("the step isn't a refund") };
    assert_eq!((sent.paid_by, sent.paid_by_name.as_str()), (None, "goodwill"));
}

#[tokio::test(start_paused = true)]
async fn steps_are_batched_and_retried_and_never_linked_to_another_call() {
    let cluster = Cluster::start(2).await;
    cluster.nodes[0].script([Act::DoAndFail(unknown())]);
    let client = cluster.client();
    let ledger = client.ledger(1);
    let paid = tokio::try_join!(ledger.pay("a", [numeric_fare(5)]), ledger.pay("b", [numeric_fare(7)])).unwrap();
    assert_eq!(cluster.nodes[0].received()[0].steps().len(), 2);
    assert_eq!((paid.0.status, paid.1.status), (StepStatus::Exists, StepStatus::Exists));
    assert_eq!(cluster.moved(), Amount(12));

    let open_link = ledger.step("c", Action::Void).unwrap().linked(true);
    assert!(matches!(client.create_named_steps(&[open_link]).await, Err(ClientError::InvalidRequest(_))));
}

#[tokio::test(start_paused = true)]
async fn an_older_node_has_no_declarations() {
    let cluster = Cluster::start(1).await;
    assert_eq!(cluster.client().ledgers().await, Ok(Vec::new()));
}

#[test]
fn a_refusal_shows_the_name_of_its_account() {
    let status = StepStatus::DebitAccountFrozen;
    let refusal = StepRefusal {
        attempt: 1,
        fingerprint: Fingerprint([0; 16]),
        cause: status,
        timestamp: 0,
        step_index: None,
        item: None,
        account_id: Some(AccountId(2)),
        breach: None,
    };
    let refusal = Some(Box::new(refusal));
    let error = StepError::Refused { status, cause: status, refusal, next_attempt: Some(2), state: None };
    let message = Error { error, account_name: Some("wallet:alice".to_owned()) }.to_string();
    assert!(message.contains("wallet:alice") && !message.contains("account 2"), "{message}");
}
