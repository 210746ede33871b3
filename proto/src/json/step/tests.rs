//! Steps are read as they are written, and each malformed field is refused by its path.

use jangbu_ledger::{Portion, Requirement};

use super::*;

const ITEM: &str = r#"{"name": "fare", "amount": "20", "code": 3, "to": "9",
    "sources": [{"account_id": "1", "max": "0"}, {"account_id": "0x2", "up_to_balance": true}],
    "splits": [{"account_id": "3", "code": 7, "share": "19/119"}, {"account_id": "4", "code": 5, "amount": "0"},
               {"account_id": "5", "code": 4, "rest": true}]}"#;

fn named(text: &str) -> Name {
    text.parse().unwrap()
}

/// Reads a step, and checks on the way that a valid step survives its conversion to protobuf and back.
fn one(route: StepRoute, body: &str) -> Result<Step, Malformed> {
    let step = read_step(978, named("ride-17"), route, body.as_bytes())?;
    assert_eq!(Step::try_from(&v1::Step::from(&step)).as_ref(), Ok(&step));
    Ok(step)
}

fn listed(fields: &str, count: usize) -> Result<Vec<Step>, Malformed> {
    let step = format!(r#"{{{fields}, "ledger": 978, "transaction_id": "ride-17"}}"#);
    read_steps(format!(r#"{{"steps": [{}]}}"#, vec![step; count].join(",")).as_bytes())
}

#[test]
fn every_field_of_a_payment_is_read() {
    let fields = format!(
        r#""items": [{ITEM}], "attempt": 2, "effective_at": "2001-09-09T01:46:40Z", "reference": "A-17", "memo": "m""#
    );
    let split = |account, code, portion| Split { account_id: AccountId(account), code, portion };
    let item = Item {
        name: named("fare"),
        amount: ItemAmount::Exactly(Amount(20)),
        code: Some(3),
        to: Some(AccountId(9)),
        sources: vec![
            Source { max: Some(Amount::ZERO), ..Source::new(AccountId(1)) },
            Source::up_to_balance(AccountId(2)),
        ],
        splits: vec![
            split(3, 7, Portion::Share { numerator: 19, denominator: 119 }),
            split(4, 5, Portion::Amount(Amount::ZERO)),
            split(5, 4, Portion::Rest),
        ],
    };
    let expected = Step {
        attempt: 2,
        effective_at: Some(1_000_000_000_000_000_000),
        text: Text::new("A-17", "m").unwrap(),
        ..Step::new(978, named("ride-17"), Action::Pay { items: vec![item] })
    };
    assert_eq!(one(StepRoute::PayOrHold, &format!("{{{fields}}}")), Ok(expected.clone()));
    assert_eq!(listed(&format!(r#"{fields}, "step": "pay""#), 1), Ok(vec![expected]));
}

#[test]
fn the_route_and_the_body_select_the_action() {
    let action = |route, body: &str| one(route, body).unwrap().action;
    let items = r#""items": [{"amount": "all", "code": 1, "to": "9", "sources": [{"account_id": "1", "max": "5"}]}]"#;
    let hold = |options: &str| action(StepRoute::PayOrHold, &format!(r#"{{{items}, "hold": {options}}}"#));
    assert!(matches!(hold("{}"), Action::Hold { timeout: 0, .. }));
    assert!(matches!(hold(r#"{"timeout": 60}"#), Action::Hold { timeout: 60, .. }));
    assert_eq!(action(StepRoute::Void, ""), Action::Void);
    assert_eq!(action(StepRoute::Capture, r#"{"all": true}"#), Action::Capture { items: Selection::All });

    let refund = |body| action(StepRoute::Refund(named("r")), body);
    assert_eq!(refund(r#"{"all": true}"#), Action::Refund { refund_id: named("r"), items: Selection::All });
    let items = Selection::Listed(vec![RefundItem { name: Name::EMPTY, amount: ItemAmount::All }]);
    assert_eq!(refund(r#"{"items": [{"amount": "all"}]}"#), Action::Refund { refund_id: named("r"), items });
}

#[test]
fn asking_for_legs_does_not_change_the_fingerprint() {
    let step = one(StepRoute::Void, r#"{"include_legs": true}"#).unwrap();
    assert!(step.include_legs);
    assert_eq!(step.fingerprint(), one(StepRoute::Void, "").unwrap().fingerprint());
    assert_eq!(listed(r#""step": "void", "include_legs": true"#, 1), Ok(vec![step]));
}

/// Reads a capture with one condition on account 7, which has these other fields.
fn conditional(fields: &str) -> Result<Step, Malformed> {
    one(StepRoute::Capture, &format!(r#"{{"all": true, "conditions": [{{"account_id": "7"{fields}}}]}}"#))
}

#[test]
fn each_kind_of_condition_is_read_and_does_not_change_the_fingerprint() {
    let unchanged = r#", "unchanged": {"debits_pending": "1", "debits_posted": "2", "credits_pending": "3", "credits_posted": "4"}"#;
    let [debits_pending, debits_posted, credits_pending, credits_posted] = [1, 2, 3, 4].map(Amount);
    let balances = Balances { debits_pending, debits_posted, credits_pending, credits_posted };
    let lowest = format!(r#", "min_balance": "-{}""#, u128::MAX);
    let unconditional = one(StepRoute::Capture, r#"{"all": true}"#).unwrap();

    for (fields, requirement) in [
        (lowest.as_str(), Requirement::MinBalance(SignedAmount::new(true, Amount::MAX))),
        (r#", "max_balance": "0""#, Requirement::MaxBalance(Amount::ZERO.into())),
        (r#", "max_debits": "0""#, Requirement::MaxDebits(Amount::ZERO)),
        (r#", "max_credits": "9""#, Requirement::MaxCredits(Amount(9))),
        (unchanged, Requirement::Unchanged(balances)),
    ] {
        let step = conditional(fields).unwrap();
        assert_eq!(step.conditions, [Condition::new(AccountId(7), requirement)]);
        assert_eq!(step.fingerprint(), unconditional.fingerprint());
    }
}

#[test]
fn a_malformed_condition_is_refused_by_the_path_of_its_field() {
    for (fields, field) in [
        ("", "min_balance"),
        (r#", "min_balance": -1"#, "min_balance"),
        (r#", "min_balance": "--1""#, "min_balance"),
        (r#", "max_debits": "-1""#, "max_debits"),
        (r#", "min_balance": "1", "max_balance": "2""#, "max_balance"),
        (r#", "min_debits": "1""#, "min_debits"),
        (r#", "unchanged": {"debits_pending": "0"}"#, "unchanged.debits_posted"),
    ] {
        assert_eq!(conditional(fields).unwrap_err().field, format!("conditions[0].{field}"), "{fields}");
    }

    let nine = [r#"{"account_id": "7", "max_debits": "1"}"#; 9].join(",");
    let error = listed(&format!(r#""step": "capture", "all": true, "conditions": [{nine}]"#), 1).unwrap_err();
    assert_eq!(error.field, "steps[0].conditions");
}

#[test]
fn a_malformed_item_is_refused_by_the_path_of_its_field() {
    for (right, wrong, field) in [
        (r#""amount": "20","#, "", "amount"),
        (r#""20""#, "20", "amount"),
        (r#""20""#, r#""20", "amount": "20""#, "amount"),
        (r#""fare""#, r#""a fare""#, "name"),
        (r#""max": "0""#, r#""max": null"#, "sources[0].max"),
        (r#""max""#, r#""min""#, "sources[0].min"),
        (r#""sources": ["#, r#""sources": ["1", "#, "sources[0]"),
        ("19/119", "0.19", "splits[0].share"),
        ("19/119", "1/0", "splits[0].share"),
        (r#", "amount": "0""#, "", "splits[1].amount"),
        (r#""amount": "0""#, r#""amount": "0", "share": "1/2""#, "splits[1].share"),
        (r#""rest": true"#, r#""rest": true, "amount": "1""#, "splits[2].rest"),
    ] {
        let body = format!(r#"{{"items": [{}]}}"#, ITEM.replace(right, wrong));
        assert_eq!(one(StepRoute::PayOrHold, &body).unwrap_err().field, format!("items[0].{field}"), "{wrong}");
    }
}

#[test]
fn a_step_that_would_need_a_guess_is_refused() {
    for (body, field) in [
        ("", "body"),
        ("[]", "body"),
        ("{}", "items"),
        (r#"{"items": {}}"#, "items"),
        (r#"{"all": false}"#, "all"),
        (r#"{"all": true, "items": []}"#, "items"),
        (r#"{"all": true, "items": [{"amount": "1"}]}"#, "all"),
        (r#"{"all": true, "attempt": 0}"#, "attempt"),
        (r#"{"all": true, "effective_at": "1790000000"}"#, "effective_at"),
        (r#"{"all": true, "hold": {}}"#, "hold"),
    ] {
        assert_eq!(one(StepRoute::Capture, body).unwrap_err().field, field, "{body}");
    }
    for (field, _) in RESTRICTED_FIELDS {
        let error = listed(&format!(r#""step": "void", "{field}": "x""#), 1).unwrap_err();
        assert_eq!(error.field, format!("steps[0].{field}"));
    }
}

#[test]
fn the_size_of_a_request_is_bounded_while_it_is_parsed() {
    assert_eq!(listed(r#""step": "void""#, STEPS_MAX).unwrap().len(), STEPS_MAX);
    assert_eq!(listed(r#""step": "void""#, STEPS_MAX + 1).unwrap_err().field, "steps");
    let endless = format!(r#""items": [{}"#, "{},".repeat(10_000));
    assert_eq!(listed(&endless, 1).unwrap_err().field, "steps[0]");
    assert_eq!(one(StepRoute::Void, &"[".repeat(100_000)).unwrap_err().field, "body");
}

#[test]
fn the_published_vectors_of_fingerprints_hold() {
    let vectors = include_str!("../../../../ledger/tests/vectors/fingerprints.txt");
    let lines: Vec<&str> = vectors.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
    assert!(!lines.is_empty() && lines.len().is_multiple_of(3));
    for [json, hashed, fingerprint] in lines.as_chunks().0 {
        let step = super::read_steps(format!(r#"{{"steps": [{json}]}}"#).as_bytes()).unwrap().remove(0);
        assert_eq!(step.fingerprint().to_string(), *fingerprint, "{json}");

        let mut bytes = Vec::new();
        step.encode(&mut bytes);
        let encoded: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert!(encoded.ends_with(hashed), "{json}");
    }
}
