//! Steps of transactions against in-memory nodes. `tests/cluster/transactions.rs` has the cases after a crash.

use std::time::Duration;

use futures_util::future::join_all;

use super::*;
use crate::{
    Amount, STEPS_MAX,
    fake::{Act, Cluster, LEDGER_AT_ITS_QUOTA, LEDGER_NOT_GRANTED, fare, unknown},
    reason,
};

#[tokio::test(start_paused = true)]
async fn concurrent_payments_share_requests_and_each_gets_its_own_result() {
    let cluster = Cluster::start(1).await;
    let orders = &cluster.client().transactions(1);
    join_all((1..=300).map(|amount| async move {
        let result = orders.pay(&format!("order-{amount}"), [fare(amount)]).await.unwrap();
        assert_eq!(result.items[0].1, Amount(amount));
    }))
    .await;
    let requests_count = cluster.nodes[0].received().len();
    assert!((300usize.div_ceil(STEPS_MAX)..10).contains(&requests_count), "{requests_count} requests");
}

#[tokio::test(start_paused = true)]
async fn only_the_steps_of_a_batch_that_ask_for_legs_get_them() {
    let cluster = Cluster::start(1).await;
    let orders = cluster.client().transactions(1);
    let with_legs = orders.with_legs();
    let (plain, detailed) = tokio::try_join!(orders.pay("a", [fare(5)]), with_legs.pay("b", [fare(7)])).unwrap();
    assert_eq!(cluster.nodes[0].received().len(), 1);
    assert!(plain.booked && plain.legs.is_empty(), "{plain:?}");
    assert_eq!(detailed.legs[0].amount, Amount(7));

    let repeated = with_legs.pay("a", [fare(5)]).await.unwrap();
    assert_eq!((repeated.status, repeated.legs.len()), (StepStatus::Exists, 1));
    assert_eq!(repeated.items, plain.items);
}

#[tokio::test(start_paused = true)]
async fn a_distant_cluster_does_not_count_as_overloaded() {
    let cluster = Cluster::start(1).await;
    cluster.nodes[0].script(std::iter::repeat_n(Act::Slow(Duration::from_millis(130)), 100));
    let orders = &cluster.client().transactions(1);
    let holds = (0..4_000).map(|number| async move { orders.hold(&format!("ride-{number}"), [fare(1)], 0).await });
    let failed_count = join_all(holds).await.iter().filter(|held| held.is_err()).count();
    assert_eq!(failed_count, 0);
}

#[tokio::test(start_paused = true)]
async fn an_error_of_one_payment_does_not_reach_the_others_of_its_batch() {
    for (ledger, expected) in
        [(LEDGER_NOT_GRANTED, reason::LEDGER_NOT_GRANTED), (LEDGER_AT_ITS_QUOTA, reason::QUOTA_EXCEEDED)]
    {
        let cluster = Cluster::start(1).await;
        let client = cluster.client();
        let [good, bad] = [1, ledger].map(|ledger| client.transactions(ledger));
        let (paid, failed) = tokio::join!(good.pay("a", [fare(5)]), bad.pay("b", [fare(7)]));
        assert_eq!(paid.unwrap().status, StepStatus::Created);
        let Err(StepError::Client(ClientError::NotAllowed { reason, .. })) = failed else { panic!("{failed:?}") };
        assert_eq!(reason, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_payment_whose_reply_is_lost_is_retried_and_moves_money_once() {
    let cluster = Cluster::start(2).await;
    cluster.nodes[0].script([Act::DoAndDie]);
    let client = cluster.client();
    let result = client.transactions(1).pay("a", [fare(5)]).await.unwrap();
    assert_eq!(result.status, StepStatus::Exists);
    assert_eq!(cluster.moved(), Amount(5));
    assert_ne!(client.session().log_index, 0);
}

#[tokio::test(start_paused = true)]
async fn a_quota_does_not_resolve_an_unknown_outcome() {
    let cluster = Cluster::start(1).await;
    cluster.nodes[0].script([Act::Fail(unknown())]);
    let failed = cluster.client().transactions(LEDGER_AT_ITS_QUOTA).hold("a", [fare(5)], 60).await;
    assert!(matches!(failed, Err(StepError::Client(ClientError::OutcomeUnknown { .. }))), "{failed:?}");
}

#[tokio::test(start_paused = true)]
async fn a_malformed_step_names_its_field_and_is_not_sent() {
    let cluster = Cluster::start(1).await;
    let orders = cluster.client().transactions(1);
    let field = |failed| match failed {
        Err(StepError::Client(ClientError::InvalidRequest(malformed))) => malformed.field,
        other => panic!("{other:?}"),
    };
    assert_eq!(field(orders.void("two words").await), "transaction_id");
    assert_eq!(field(orders.refund("a", "-", Selection::All).await), "refund_id");
    assert_eq!(field(orders.pay("a", [Item { to: None, ..fare(5) }]).await), "steps[0].items[0].to");
    assert!(cluster.nodes[0].received().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_repeated_hold_fails_once_it_has_ended_whatever_its_body() {
    let cluster = Cluster::start(1).await;
    let orders = cluster.client().transactions(1);
    orders.hold("a", [fare(5)], 0).await.unwrap();
    assert!(matches!(orders.hold("a", [fare(6)], 0).await, Err(StepError::AlreadyBooked(_))));

    orders.void("a").await.unwrap();
    for amount in [5, 6] {
        assert_eq!(orders.hold("a", [fare(amount)], 0).await, Err(StepError::HoldEnded(TransactionState::Voided)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_captured_hold_fails_alone_but_not_in_a_group() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let orders = client.transactions(1);
    orders.hold("a", [fare(5)], 0).await.unwrap();
    orders.capture("a", Selection::All).await.unwrap();

    for amount in [5, 6] {
        let error = orders.hold("a", [fare(amount)], 0).await.unwrap_err();
        assert!(error.to_string().contains("already captured"), "{error}");
        let StepError::AlreadyBooked(booked) = error else { panic!("{error:?}") };
        assert_eq!(booked.state, Some(TransactionState::Posted));
    }
    let results = client.together([Steps::new(1).hold("a", [fare(5)], 0).unwrap()]).await.unwrap();
    assert_eq!(results[0].status, StepStatus::Exists);

    let error = orders.capture("a", Selection::Listed(vec![fare(6)])).await.unwrap_err();
    assert!(error.to_string().contains("a tip or an extra charge needs its own transaction"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_payment_under_the_id_of_an_open_hold_is_refused() {
    let cluster = Cluster::start(1).await;
    let orders = cluster.client().transactions(1);
    orders.hold("a", [fare(5)], 0).await.unwrap();
    let error = orders.pay("a", [fare(5)]).await.unwrap_err();
    let is_held = matches!(error, StepError::Refused { cause: StepStatus::TransactionHeld, next_attempt: None, .. });
    assert!(is_held, "{error:?}");
    assert!(error.to_string().contains("capture or void"), "{error}");

    orders.capture("a", Selection::All).await.unwrap();
    assert!(matches!(orders.pay("a", [fare(5)]).await, Err(StepError::AlreadyBooked(_))));
}

#[tokio::test(start_paused = true)]
async fn a_payment_under_a_voided_id_fails_as_a_hold_does() {
    let cluster = Cluster::start(1).await;
    let orders = cluster.client().transactions(1);
    orders.hold("held", [fare(5)], 0).await.unwrap();
    for id in ["held", "overtaken"] {
        orders.void(id).await.unwrap();
        assert_eq!(orders.pay(id, [fare(5)]).await, Err(StepError::HoldEnded(TransactionState::Voided)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_group_reports_the_step_at_fault_with_all_results() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let orders = client.transactions(1);
    let ship_a_part = |steps: Steps| {
        let hold_the_rest = steps.hold("rest", [fare(2)], 0).unwrap();
        [hold_the_rest, steps.capture("order", Selection::All).unwrap()]
    };
    let steps = Steps::new(1).with_legs();

    let refused = client.together(ship_a_part(steps.clone())).await.unwrap_err();
    assert_eq!(refused.step_index, Some(1));
    assert!(matches!(
        refused.error,
        StepError::Refused { cause: StepStatus::TransactionNotFound, next_attempt: Some(2), .. }
    ));

    orders.hold("order", [fare(3)], 0).await.unwrap();
    let booked = client.together(ship_a_part(steps.with_attempt(2))).await.unwrap();
    assert_eq!(booked[1].state, Some(TransactionState::Posted));

    let regrouped = [steps.pay("tip", [fare(1)]).unwrap(), steps.capture("order", Selection::All).unwrap()];
    let partly_booked = client.together(regrouped).await.unwrap_err();
    assert_eq!(partly_booked.step_index, Some(1));
    assert!(matches!(partly_booked.error, StepError::Refused { cause: StepStatus::StepAlreadyBooked, .. }));

    orders.void("rest").await.unwrap();
    let ended = client.together(ship_a_part(steps)).await.unwrap_err();
    assert_eq!(ended.error, StepError::HoldEnded(TransactionState::Voided));
    assert_eq!(ended.results[1].legs, booked[1].legs);
}

#[tokio::test(start_paused = true)]
async fn a_last_step_that_is_linked_never_joins_another_callers_step() {
    let cluster = Cluster::start(1).await;
    let open_group = [Step { linked: true, ..Steps::new(1).void("order").unwrap() }];
    let error = cluster.client().create_steps(&open_group).await.unwrap_err();
    assert!(error.to_string().contains("steps[0].linked"), "{error}");
    assert!(cluster.nodes[0].received().is_empty());
}
