//! Tests transactions through HTTP and gRPC: booked steps, refused steps and malformed steps.
//!
//! Not here: tenants (`service.rs`), and steps that run into a quota (`quotas.rs`) or low disk space (`disk_space.rs`).

use futures_util::stream;
use jangbu_ledger::{Amount, Name, Step, StepResult, Transaction};
use jangbu_proto::{
    convert,
    jangbu::v1,
    json::{StepResultView, TransactionView, read_steps},
};
use serde_json::{Value, json};
use tonic::Status;

use crate::{
    harness::{Cluster, local, reason, slow_elections},
    quotas::Outcome,
};

const RIDE: &str = "/v1/ledgers/1/transactions/ride-17";

/// Returns a step of ledger 1, given the body of its PUT. A refund has its `refund_id` in `body`.
pub fn step(transaction_id: &str, kind: &str, body: Value) -> Step {
    let list = json!({"steps": [listed(transaction_id, kind, body)]});
    read_steps(list.to_string().as_bytes()).expect("the step is valid").remove(0)
}

pub fn linked(step: Step) -> Step {
    Step { linked: true, ..step }
}

pub fn with_legs(step: Step) -> Step {
    Step { include_legs: true, ..step }
}

fn listed(transaction_id: &str, kind: &str, mut body: Value) -> Value {
    body["ledger"] = json!(1);
    body["transaction_id"] = json!(transaction_id);
    body["step"] = json!(kind);
    body
}

/// Returns the body of a payment from account 1 to account 2, with this many legs of one unit.
pub fn legs_of_one(count: usize) -> Value {
    let sources = vec![json!({"account_id": "1", "max": "1"}); count];
    json!({"items": [{"amount": "all", "code": 1, "to": "2", "sources": sources}]})
}

impl Cluster {
    pub async fn step_results(&self, id: u64, steps: &[Step]) -> Result<Vec<StepResult>, Status> {
        let reply = self.ledger(id).await.create_transaction_steps(convert::steps_to_wire(steps)).await?.into_inner();
        Ok(reply.results.iter().map(|result| result.try_into().expect("it is well-formed")).collect())
    }

    pub async fn steps(&self, id: u64, steps: &[Step]) -> Outcome {
        let results = self.step_results(id, steps).await.map_err(|status| reason(&status))?;
        Ok(results.iter().map(|result| result.status.name()).collect())
    }
}

/// Returns one field of each element of a list.
pub fn column(list: &Value, field: &str) -> Value {
    list.as_array().expect("a list").iter().map(|element| element[field].clone()).collect()
}

fn without(mut object: Value, field: &str) -> Value {
    assert!(object.as_object_mut().expect("an object").remove(field).is_some(), "{object}");
    object
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ride_is_held_captured_and_refunded_through_a_follower_by_both_protocols() {
    let cluster = Cluster::adjusted(3, slow_elections).await;
    let follower = cluster.a_follower().await;
    let ids @ [wallet, promo, clearing, vat, fees, driver] = ["1", "2", "3", "4", "5", "6"];
    let accounts = json!({"accounts": ids.map(|id| json!({"id": id, "ledger": 1, "code": 1}))});
    assert_eq!(cluster.http(follower, "POST", "/v1/accounts", Some(&accounts)).await.status, 200);
    cluster.pay(follower, 1, 500).await;

    let hold = json!({"hold": {"timeout": 3600}, "items": [
        {"name": "fare", "amount": "2000", "code": 3, "to": clearing,
         "sources": [{"account_id": promo, "up_to_balance": true}, {"account_id": wallet}]}]});
    let capture = json!({"items": [
        {"name": "fare", "amount": "2150", "sources": [{"account_id": wallet}], "splits": [
            {"account_id": vat, "share": "19/119", "code": 7},
            {"account_id": fees, "amount": "401", "code": 5},
            {"account_id": driver, "rest": true, "code": 4}]},
        {"name": "tip", "amount": "200", "code": 8, "sources": [{"account_id": wallet}], "to": driver}]});
    let refund = json!({"items": [{"name": "fare", "amount": "700"}]});
    for (kind, suffix, mut body, amounts) in [
        ("hold", "", hold, json!(["500", "1500"])),
        ("capture", "/capture", capture, json!(["500", "1500", "150", "343", "401", "1406", "200"])),
        ("refund", "/refunds/case%3A4", refund, json!(["111", "130", "459", "150", "550"])),
    ] {
        let path = format!("{RIDE}{suffix}");
        body["include_legs"] = json!(true);
        let created = cluster.http(follower, "PUT", &path, Some(&body)).await;
        assert_eq!((created.status, &created.body["booked"]), (201, &json!(true)), "{created:?}");
        assert_eq!(column(&created.body["legs"], "amount"), amounts);
        assert_eq!(created.body["legs"][0]["leg"]["step"], kind);
        let repeated = cluster.http(follower, "PUT", &path, Some(&body)).await;
        assert_eq!((repeated.status, &repeated.body["legs"]), (200, &created.body["legs"]));

        if kind == "refund" {
            body["refund_id"] = json!("case:4");
        }
        let steps = [step("ride-17", kind, body)];
        let by_grpc = cluster.step_results(follower, &steps).await.unwrap();
        assert_eq!(json!(StepResultView::new(&steps[0], &by_grpc[0])), without(repeated.body, "log_index"));
    }

    let by_http = without(cluster.http(follower, "GET", RIDE, None).await.body, "read_at");
    assert_eq!(by_http["state"], "posted");
    assert_eq!(by_http["items"][0], json!({"name": "fare", "amount": "2150", "refunded": "700"}));
    assert_eq!(column(&by_http["steps"], "step"), json!(["hold", "capture", "refund"]));
    let request = v1::GetTransactionRequest { ledger: 1, transaction_id: "ride-17".into(), ..Default::default() };
    let reply = cluster.ledger(follower).await.get_transaction(request).await.unwrap().into_inner();
    let by_grpc = Transaction::try_from(&reply.transaction.unwrap()).unwrap();
    assert_eq!(json!(TransactionView::new(1, &"ride-17".parse().unwrap(), &by_grpc)), by_http);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_statement_with_posted_only_has_no_holds_and_no_released_legs() {
    let cluster = Cluster::with_accounts(1).await;
    let steps = [
        // The capture posts one leg of the hold, and releases the other two.
        step("captured", "hold", legs_of_one(3)),
        step("captured", "capture", json!({"items": [{"amount": "1"}]})),
        step("voided", "hold", legs_of_one(1)),
        step("voided", "void", json!({})),
        step("paid", "pay", legs_of_one(1)),
        step("paid", "refund", json!({"refund_id": "1", "all": true})),
        step("open", "hold", legs_of_one(1)),
    ];
    assert_eq!(cluster.steps(1, &steps).await.unwrap(), ["created"; 7]);

    let path = "/v1/accounts/1/transfers?posted_only=true";
    let first = cluster.http(1, "GET", &format!("{path}&limit=2"), None).await.body;
    assert_eq!(column(&first["transfers"], "balance_after"), json!(["-1", "-2"]));
    let second = cluster.http(1, "GET", first["next"].as_str().unwrap(), None).await.body;
    assert_eq!(column(&second["transfers"], "balance_after"), json!(["-1"]));
    assert_eq!(second.get("next"), None);

    for excluded in ["open", "control"] {
        let answer = cluster.http(1, "GET", &format!("{path}&{excluded}=true"), None).await;
        assert_eq!((answer.status, &answer.body["field"]), (400, &json!("posted_only")));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_problem_names_the_state_and_advises_only_an_attempt_that_can_succeed() {
    let cluster = Cluster::with_accounts(1).await;
    let payment = legs_of_one(1);
    let all = json!({"all": true});
    let says = async |route: &str, body: &Value, text: &str| {
        let problem = cluster.http(1, "PUT", &format!("{RIDE}{route}"), Some(body)).await.body;
        problem["detail"].as_str().expect("it is a problem").contains(text)
    };
    cluster.steps(1, &[step("ride-17", "hold", payment.clone())]).await.unwrap();
    let while_held = [says("", &payment, "is held").await, says("/refunds/1", &all, "stored for attempt 1").await];
    cluster.steps(1, &[step("ride-17", "void", json!({}))]).await.unwrap();
    let once_voided = [says("", &payment, "is voided").await, says("/capture", &all, "no further attempt").await];
    assert_eq!([while_held, once_voided], [[true; 2]; 2]);
}

/// Returns a refusal without its `timestamp` and its `message`, which both contain the time.
fn without_time(refusal: &Value) -> Value {
    let mut fields = refusal.as_object().expect("it is a refusal").clone();
    fields.remove("timestamp").expect("a refusal has a time");
    fields.remove("message").expect("a refusal has a message");
    Value::Object(fields)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_step_says_why_and_whether_it_is_booked() {
    let cluster = Cluster::with_accounts(1).await;
    let wrong =
        json!({"items": [{"name": "fare", "amount": "5", "code": 1, "to": "9", "sources": [{"account_id": "1"}]}]});
    let refusal = cluster.http(1, "PUT", RIDE, Some(&wrong)).await.body["refusal"].clone();
    let expected =
        json!({"cause": "account_not_found", "attempt": 1, "next_attempt": 2, "item": "fare", "account_id": "9"});
    assert_eq!(without_time(&refusal), expected);

    let mut right = legs_of_one(2);
    for (method, body, code, reason, explanation) in [
        ("PUT", Some(&wrong), 422, "account_not_found", "account 9 didn't exist"),
        ("PUT", Some(&right), 409, "attempt_already_refused", "an earlier, different request was refused because"),
        ("GET", None, 404, "NOT_FOUND", "account 9 didn't exist"),
    ] {
        let problem = cluster.http(1, method, RIDE, body).await.body;
        assert_eq!((&problem["status"], &problem["reason"]), (&json!(code), &json!(reason)));
        assert_eq!(problem["transaction_id"], "ride-17");
        assert_eq!(without_time(&problem["refusal"]), expected);
        assert_eq!(problem["refusal"]["timestamp"], refusal["timestamp"]);
        assert!(problem["refusal"]["message"].as_str().unwrap().starts_with(explanation), "{problem}");
    }
    let steps = [step("ride-17", "pay", wrong.clone())];
    let by_grpc = cluster.step_results(1, &steps).await.unwrap();
    assert_eq!(json!(StepResultView::new(&steps[0], &by_grpc[0]).refusal), refusal);

    right["attempt"] = json!(2);
    let paid = cluster.http(1, "PUT", RIDE, Some(&right)).await;
    let conflict = cluster.http(1, "PUT", RIDE, Some(&wrong)).await;
    assert_eq!((paid.status, conflict.status), (201, 409));
    assert_eq!((&conflict.body["booked"], &conflict.body["items"]), (&json!(true), &paid.body["items"]));
    assert_eq!(paid.body["items"], json!([{"name": "", "amount": "2"}]));
    assert_eq!((paid.body.get("legs"), conflict.body.get("legs")), (None, None));

    let bare_void = "PUT /v1/ledgers/1/transactions/late/void HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
    assert_eq!(cluster.send(1, bare_void).await.unwrap().body["state"], "voided");
    let late = listed("late", "hold", legs_of_one(1));
    let none = cluster.http(1, "POST", "/v1/transactions", Some(&json!({"steps": [late]}))).await;
    assert_eq!(none.status, 422);
    assert_eq!(without_time(&none.body["results"][0]["refusal"]), json!({"cause": "transaction_voided"}));
    let both = json!({"steps": [late, listed("other", "pay", legs_of_one(1))]});
    let some = cluster.http(1, "POST", "/v1/transactions", Some(&both)).await;
    assert_eq!((some.status, &some.body["refused_count"]), (200, &json!(1)));
    assert_eq!(column(&some.body["results"], "booked"), json!([false, true]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_malformed_step_is_refused_by_its_field_and_stores_nothing() {
    let cluster = Cluster::with_accounts(1).await;
    for (path, body, field) in [
        ("0/transactions/a", legs_of_one(1), "ledger"),
        ("euro/transactions/a", legs_of_one(1), "ledger"),
        ("1/transactions/a%2Fb", legs_of_one(1), "transaction_id"),
        ("1/transactions/a/refunds/-1", json!({"all": true}), "refund_id"),
        ("1/transactions/a/void", json!({"all": true}), "all"),
        ("1/transactions/a", legs_of_one(0), "items[0].sources"),
    ] {
        let answer = cluster.http(1, "PUT", &format!("/v1/ledgers/{path}"), Some(&body)).await;
        assert_eq!((answer.status, &answer.body["field"]), (400, &json!(field)), "{answer:?}");
        assert_eq!(answer.body["transaction_id"] == "a", field != "transaction_id");
    }

    let valid = step("a", "pay", legs_of_one(1));
    let error = cluster.step_results(1, &[valid.clone(), Step { attempt: 0, ..valid.clone() }]).await.unwrap_err();
    assert!(error.message().contains("steps[1].attempt"), "{error}");
    assert_eq!(cluster.steps(1, &[valid]).await.unwrap(), ["created"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_with_many_legs_is_read_in_pages() {
    let cluster = Cluster::with_accounts(1).await;
    let sources = json!([{"account_id": "1"}]);
    let item = |index| json!({"name": format!("i{index}"), "amount": "99", "code": 1, "to": "2", "sources": sources});
    let returned = Vec::from_iter((0..64).map(|index| json!({"name": format!("i{index}"), "amount": "1"})));
    let refund = |index| step("ride-17", "refund", json!({"refund_id": format!("r{index}"), "items": returned}));
    let mut steps = vec![step("ride-17", "pay", json!({"items": Vec::from_iter((0..64).map(item))}))];
    steps.extend((1..=16).map(refund));
    assert_eq!(cluster.steps(1, &steps).await.unwrap(), ["created"; 17]);

    let first = cluster.http(1, "GET", &format!("{RIDE}?read=local"), None).await.body;
    let next = first["next"].as_str().expect("a page has 16 steps of 64 legs");
    assert!(next.contains("read=local"), "{next}");
    let second = cluster.http(1, "GET", next, None).await.body;
    assert_eq!((column(&second["steps"], "refund_id"), second.get("next")), (json!(["r16"]), None));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closed_period_refuses_a_backdated_step() {
    let cluster = Cluster::with_accounts(1).await;
    let closing = json!({"debit_account_id": "1", "credit_account_id": "2", "ledger": 1, "code": 1,
        "flags": ["closing_period"], "closed_until": "2001-09-09T01:46:40Z"});
    assert_eq!(cluster.http(1, "PUT", "/v1/transfers/1", Some(&closing)).await.status, 201);
    let stored = &cluster.http(1, "GET", "/v1/transfers/1", None).await.body["transfer"];
    let end = 1_000_000_000_000_000_000_u64;
    assert_eq!((&stored["closed_until"], &stored["user_data_64"]), (&json!(end.to_string()), &json!("0")));

    let backdated = |id, time| Step { effective_at: Some(time), ..step(id, "pay", legs_of_one(1)) };
    let statuses = cluster.steps(1, &[backdated("a", end), backdated("b", end + 1)]).await;
    assert_eq!(statuses.unwrap(), ["period_closed", "created"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn linked_steps_share_their_answer_through_a_follower_by_both_protocols() {
    let cluster = Cluster::with_accounts(3).await;
    let follower = cluster.a_follower().await;
    let post =
        async |steps: Value| cluster.http(follower, "POST", "/v1/transactions", Some(&json!({"steps": steps}))).await;
    let mut new_hold = listed("new", "hold", legs_of_one(2));
    new_hold["linked"] = json!(true);
    let void = listed("old", "void", json!({}));

    let unfinished = post(json!([void, new_hold])).await;
    assert_eq!(unfinished.status, 400);
    assert_eq!(unfinished.body["field"], "steps[1].linked");

    let refused = post(json!([new_hold, void])).await;
    let refusal = refused.body["results"][0]["refusal"].clone();
    let expected = json!({"cause": "transaction_not_found", "attempt": 1, "next_attempt": 2, "step_index": 1});
    assert_eq!((refused.status, without_time(&refusal)), (422, expected));
    assert_eq!(column(&refused.body["results"], "refusal"), json!([refusal, refusal]));

    let raise = [linked(step("new", "hold", legs_of_one(2))), step("old", "void", json!({}))];
    assert_eq!(cluster.steps(follower, &[step("old", "hold", legs_of_one(1))]).await.unwrap(), ["created"]);
    let repeated = cluster.step_results(follower, &raise).await.unwrap();
    assert_eq!(json!(StepResultView::new(&raise[0], &repeated[0]).refusal), refusal);
    let next_attempt = raise.map(|step| Step { attempt: 2, ..step });
    assert_eq!(cluster.steps(follower, &next_attempt).await.unwrap(), ["created"; 2]);

    let events = cluster.http(follower, "GET", "/v1/events", None).await.body;
    let continues = events["events"].as_array().unwrap().iter().map(|event| event["continues"] == true);
    assert_eq!(Vec::from_iter(continues), [false, true, true, false], "the old hold, and then the group as one chain");

    let regrouped = post(json!([new_hold, listed("tip", "pay", legs_of_one(1))])).await;
    assert_eq!(regrouped.status, 409);
    assert_eq!(regrouped.body["reason"], "step_already_booked");
    assert_eq!(column(&regrouped.body["results"], "booked"), json!([true, false]));
}

#[tokio::test(flavor = "multi_thread")]
async fn each_result_has_the_booked_amounts_and_has_legs_only_on_request() {
    let cluster = Cluster::with_accounts(3).await;
    let follower = cluster.a_follower().await;
    let pay = |id, legs_count| step(id, "pay", legs_of_one(legs_count));
    let steps = [linked(pay("a", 2)), with_legs(pay("b", 3)), pay("b", 3), pay("b", 1), with_legs(pay("a", 2))];
    let expected = [
        ("created", 2, 0),
        ("created", 3, 3),
        ("exists", 3, 0),
        ("exists_with_different_body", 3, 0),
        ("exists", 2, 2),
    ];

    let results = cluster.step_results(follower, &steps).await.unwrap();
    assert_eq!(results.len(), expected.len());
    for (result, (status, amount, legs_count)) in results.iter().zip(expected) {
        assert_eq!((result.status.name(), result.booked, result.legs.len()), (status, true, legs_count));
        assert_eq!(result.items, [(Name::EMPTY, Amount(amount))]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_stream_books_steps_unless_their_message_also_has_records() {
    let cluster = Cluster::with_accounts(1).await;
    let submit = async |request: v1::SubmitRequest| {
        let mut replies = cluster.ledger(1).await.submit(stream::iter([request])).await.unwrap().into_inner();
        replies.message().await.unwrap().unwrap().outcome.unwrap()
    };
    let steps = convert::steps_to_wire(&[with_legs(step("a", "pay", legs_of_one(2)))]);
    let request = v1::SubmitRequest { steps: Some(steps), ..Default::default() };

    let mixed = v1::SubmitRequest { records: vec![0; 128].into(), ..request.clone() };
    let v1::submit_reply::Outcome::Failure(failure) = submit(mixed).await else { panic!("it must be refused") };
    assert_eq!(failure.reason, "MALFORMED");

    let v1::submit_reply::Outcome::Steps(reply) = submit(request).await else { panic!("it must have results") };
    let result = StepResult::try_from(&reply.results[0]).unwrap();
    assert_eq!((result.status.name(), result.legs.len()), ("created", 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_books_no_further_steps_while_large_replies_are_unread() {
    const REQUESTS_COUNT: u128 = 24;
    // An unoptimized node is so slow with these requests that it would refuse some of them as an overload.
    let cluster = Cluster::adjusted(1, |config| {
        config.limits.overload_control = false;
        config.limits.queue_wait_ms_max = 60_000;
    })
    .await;
    cluster.open_accounts().await;
    let large = with_legs(step("large", "pay", legs_of_one(64)));
    let mut requests = Vec::new();
    for number in 0..REQUESTS_COUNT {
        let mut steps = vec![large.clone(); 126];
        steps.push(step(&format!("new-{number}"), "pay", legs_of_one(1)));
        let steps = Some(convert::steps_to_wire(&steps));
        requests.push(v1::SubmitRequest { steps, deadline_ms: 30_000, ..Default::default() });
    }
    let mut replies = cluster.ledger(1).await.submit(stream::iter(requests)).await.unwrap().into_inner();

    for read_count in 1..=REQUESTS_COUNT {
        let outcome = replies.message().await.unwrap().unwrap().outcome.unwrap();
        assert!(matches!(outcome, v1::submit_reply::Outcome::Steps(_)), "{outcome:?}");
        // Eight requests are in flight, and HTTP/2 buffers a few replies.
        let booked_count = cluster.paid(1, local()).await.unwrap() - 64;
        assert!(booked_count <= read_count + 14, "{booked_count} requests are booked after {read_count} replies");
    }
}
