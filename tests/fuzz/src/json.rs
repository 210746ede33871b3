//! Bodies of the HTTP API.

use jangbu_proto::{
    Malformed,
    batch::EVENTS_MAX,
    convert,
    json::{self, ACCOUNT_FIELDS, AccountView, TransferView},
    request::PackedRequest,
};
use serde_json::json;

/// Each reader gets the body. What is accepted is the same when it is written and read again; a refusal is short.
pub fn http_json(body: &[u8]) {
    for transfers in [json::read_transfers(body), json::read_transfer(body, 7)].into_iter().filter_map(accepted) {
        let views: Vec<_> = transfers.packed.transfers().map(|it| TransferView::from(&it)).collect();
        assert_eq!(json::read_transfers(json!({ "transfers": views }).to_string().as_bytes()), Ok(transfers));
    }
    for accounts in [json::read_accounts(body), json::read_account(body, 7)].into_iter().filter_map(accepted) {
        assert_eq!(json::read_accounts(accounts_body(&accounts).as_bytes()), Ok(accounts));
    }
    if let Some(steps) = accepted(json::read_steps(body))
        && let Some(request) = accepted(PackedRequest::of_steps(&steps))
    {
        assert_eq!(convert::steps(&convert::steps_to_wire(&steps)).as_ref(), Ok(&steps));
        let logged = steps.into_iter().map(|step| jangbu_ledger::Step { include_legs: false, ..step });
        assert_eq!(request.steps(), Vec::from_iter(logged));
    }
    if let Some(ids) = accepted(json::read_ids(body)) {
        assert!((1..=EVENTS_MAX).contains(&ids.len()));
        let texts: Vec<_> = ids.iter().map(u128::to_string).collect();
        assert_eq!(json::read_ids(json!({ "ids": texts }).to_string().as_bytes()), Ok(ids));
    }
}

pub(crate) fn accepted<T>(read: Result<T, Malformed>) -> Option<T> {
    read.inspect_err(|refusal| assert!(refusal.to_string().len() < 2_000, "{refusal}")).ok()
}

/// Without the fields that the ledger maintains.
fn accounts_body(accounts: &PackedRequest) -> String {
    let views = accounts.packed.accounts().map(|account| {
        let mut view = json!(AccountView::from(&account));
        view.as_object_mut().expect("it is one").retain(|field, _| ACCOUNT_FIELDS.contains(&field.as_str()));
        view
    });
    json!({ "accounts": views.collect::<Vec<_>>() }).to_string()
}
