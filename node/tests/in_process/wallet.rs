//! End-to-end tests of the features that a wallet needs: references and memos, freezes, overdraft limits and refunds.

use futures_util::stream;
use jangbu_ledger::{EVENTS_MAX, Text, TransferFlags};
use jangbu_proto::{
    batch::Packed,
    convert::pack_transfers,
    jangbu::v1::{
        CreateTransfersRequest, GetTransferRequest, Operation, QueryFilter, QueryTransfersRequest, SubmitRequest,
        Transfer, submit_reply::Outcome,
    },
};
use serde_json::{Value, json};

use crate::harness::{CREATED, Cluster, PATIENCE, number, payment, uint};

fn with_text(id: u128, reference: &str, memo: &str) -> Transfer {
    Transfer { reference: reference.into(), memo: memo.into(), ..payment(id, 10) }
}

impl Cluster {
    /// Returns the status of the transfer, or the reason of the error.
    async fn put_transfer(&self, id: u32, body: Value) -> Value {
        let answer = self.http(1, "PUT", &format!("/v1/transfers/{id}"), Some(&body)).await;
        answer.body[if answer.status < 300 { "status" } else { "reason" }].clone()
    }

    async fn get_json(&self, path: &str) -> Value {
        self.http(1, "GET", path, None).await.body
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_request_with_full_text_is_forwarded_replicated_and_found_by_reference() {
    let cluster = Cluster::with_accounts(3).await;
    let mut ledger = cluster.ledger(cluster.a_follower().await).await;
    let reference = |id: u128| format!("{id:064}");
    let memo = "m".repeat(Text::MEMO_BYTES_MAX);
    let transfers = (1..=EVENTS_MAX as u128).map(|id| with_text(id, &reference(id), &memo)).collect();
    let mut request = tonic::Request::new(CreateTransfersRequest { transfers });
    request.set_timeout(PATIENCE);
    let results = ledger.create_transfers(request).await.unwrap().into_inner().results;
    assert!(results.iter().all(|result| result.status == CREATED));
    cluster.until_equal().await;

    let filter = Some(QueryFilter { reference: reference(77), limit: 10, ..QueryFilter::default() });
    let found = ledger.query_transfers(QueryTransfersRequest { filter, read: None }).await.unwrap().into_inner();
    let found: Vec<_> = found.transfers.into_iter().map(|transfer| (transfer.id, transfer.memo)).collect();
    assert_eq!(found, [(uint(77), memo)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_chain_is_compared_with_its_text_and_with_the_originals_of_its_refunds() {
    let cluster = Cluster::with_accounts(1).await;
    let paid = CreateTransfersRequest { transfers: vec![with_text(1, "A-17", "apples")] };
    let Packed { records, texts } = pack_transfers(&paid).unwrap().packed;
    let request = SubmitRequest { operation: Operation::CreateTransfers as i32, records, texts, ..Default::default() };
    let mut ledger = cluster.ledger(1).await;
    let mut replies = ledger.submit(stream::iter([request])).await.unwrap().into_inner();
    assert!(matches!(replies.message().await.unwrap().unwrap().outcome, Some(Outcome::Applied(_))));

    let chain = |memo: &str| {
        let flags = TransferFlags::REFUND.0.into();
        let memo = memo.to_owned();
        let refund = Transfer {
            id: uint(3),
            original_id: uint(1).map(Box::new),
            amount: uint(4),
            flags,
            memo,
            ..Transfer::default()
        };
        [Transfer { flags: TransferFlags::LINKED.0.into(), ..payment(2, 1) }, refund]
    };
    assert_eq!(cluster.transfers(1, &chain("bruised")).await.unwrap(), ["created", "created"]);
    assert_eq!(cluster.transfers(1, &chain("bruised")).await.unwrap(), ["exists", "exists"]);
    assert_eq!(cluster.transfers(1, &chain("late")).await.unwrap(), ["exists", "exists_with_different_text"]);

    let request = GetTransferRequest { id: Some(number(1)), read: None };
    let found = ledger.get_transfer(request).await.unwrap().into_inner();
    assert_eq!((found.transfer.unwrap().memo.as_str(), found.refunds[0].memo.as_str()), ("apples", "bruised"));
    assert_eq!(found.refunded, uint(4));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wallet_is_overdrawn_frozen_and_refunded_over_http() {
    let cluster = Cluster::with_accounts(1).await;
    let wallet = json!({"ledger": 1, "code": 1, "flags": ["debits_must_not_exceed_credits"], "reference": "wallet:3"});
    assert_eq!(cluster.http(1, "PUT", "/v1/accounts/3", Some(&wallet)).await.status, 201);
    let debit = |mut fields: Value| {
        fields["debit_account_id"] = json!("3");
        fields["credit_account_id"] = json!("1");
        fields["ledger"] = json!(1);
        fields["code"] = json!(1);
        fields
    };
    let limit = debit(json!({"flags": ["setting_limit"], "limit": "100"}));
    assert_eq!(cluster.put_transfer(1, limit).await, "created");
    assert_eq!(cluster.put_transfer(2, debit(json!({"amount": "60"}))).await, "created");
    assert_eq!(cluster.put_transfer(3, debit(json!({"flags": ["freezing"], "memo": "case 9"}))).await, "created");
    assert_eq!(cluster.put_transfer(4, debit(json!({"amount": "1"}))).await, "debit_account_frozen");
    let account = &cluster.get_json("/v1/accounts?reference=wallet%3A3").await["accounts"][0];
    assert_eq!((&account["balance"], &account["limit"]), (&json!("-60"), &json!("100")), "{account}");
    assert_eq!(account["flags"], json!(["debits_must_not_exceed_credits", "frozen"]));
    let controls = cluster.get_json("/v1/accounts/3/transfers?control=true&side=debit&reversed=true").await;
    assert_eq!([0, 1].map(|row| &controls["transfers"][row]["id"]), ["3", "1"], "{controls}");

    let refund = |amount: u128| json!({"original_id": "2", "amount": amount.to_string(), "flags": ["refund"]});
    assert_eq!(cluster.put_transfer(5, refund(20)).await, "created");
    assert_eq!(cluster.put_transfer(6, refund(41)).await, "exceeds_refundable_amount");
    let rest = cluster.http(1, "PUT", "/v1/transfers/7", Some(&refund(u128::MAX))).await;
    assert_eq!(rest.body["amount"], "40", "{rest:?}");
    let original = cluster.get_json("/v1/transfers/2").await;
    assert_eq!((&original["refunded"], &original["refunds"][0]["id"]), (&json!("60"), &json!("7")), "{original}");
    assert!(cluster.get_json("/v1/transfers/7").await.get("refunded").is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_by_reference_is_paged_over_http_and_no_error_repeats_the_reference() {
    let cluster = Cluster::with_accounts(1).await;
    let transfers = [with_text(1, "주문 &17", ""), with_text(2, "other", ""), with_text(3, "주문 &17", "")];
    assert_eq!(cluster.transfers(1, &transfers).await.unwrap(), ["created"; 3]);
    let first = cluster.get_json("/v1/transfers?reference=%EC%A3%BC%EB%AC%B8%20%2617&limit=1").await;
    let second = cluster.get_json(first["next"].as_str().expect("the page is full")).await;
    assert_eq!([&first["transfers"][0]["id"], &second["transfers"][0]["id"]], ["1", "3"]);

    for reference in ["secret".repeat(11).as_str(), "secret%0A", "a&secret", "secret&reference=secret"] {
        let refused = cluster.get_json(&format!("/v1/transfers?reference={reference}")).await;
        assert!(refused["reason"] == "MALFORMED" && !refused.to_string().contains("secret"), "{refused}");
    }
}
