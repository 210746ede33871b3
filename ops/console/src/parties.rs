//! Adds the references of accounts to a response, so that a page can say who paid whom.
//!
//! Invariants
//! * Accounts are looked up with the viewer's own client, and nothing is cached. So a refused transfer that names an
//!   account of another ledger reveals nothing about that account.

use std::collections::{BTreeMap, BTreeSet};

use jangbu_client::{Client, ClientError};
use jangbu_ledger::{AccountId, EVENTS_MAX};
use serde::Serialize;
use serde_json::{Map, Value};

/// Each field that names an account, and the field that gets the account's reference.
const FIELDS: [(&str, &str); 3] = [
    ("debit_account_id", "debit_account_reference"),
    ("credit_account_id", "credit_account_reference"),
    ("account_id", "account_reference"),
];

type Object = Map<String, Value>;

/// Returns a response as JSON in which each account's id has the account's reference beside it.
pub(crate) async fn with_references(client: &Client, response: impl Serialize) -> Result<Value, ClientError> {
    let mut json = serde_json::to_value(response).expect("the value is serializable");
    let mut ids = BTreeSet::new();
    for_each_object(&mut json, &mut |object| {
        ids.extend(FIELDS.iter().filter_map(|(id_field, _)| account_id(object, id_field)));
    });

    let mut references = BTreeMap::new();
    for ids in Vec::from_iter(ids).chunks(EVENTS_MAX) {
        for account in client.lookup_accounts(ids).await?.value {
            references.insert(account.id, account.text.reference().to_owned());
        }
    }

    for_each_object(&mut json, &mut |object| {
        for (id_field, reference_field) in FIELDS {
            if let Some(reference) = account_id(object, id_field).and_then(|id| references.get(&id)) {
                object.insert(reference_field.to_owned(), reference.as_str().into());
            }
        }
    });
    Ok(json)
}

/// Returns the id in a field, if an account can have it. A refused transfer may have any number there.
fn account_id(object: &Object, field: &str) -> Option<AccountId> {
    let id = AccountId(object.get(field)?.as_str()?.parse().ok()?);
    (id != AccountId::ZERO && id != AccountId::MAX).then_some(id)
}

fn for_each_object(json: &mut Value, visit: &mut impl FnMut(&mut Object)) {
    match json {
        Value::Array(values) => values.iter_mut().for_each(|value| for_each_object(value, visit)),
        Value::Object(object) => {
            visit(object);
            object.values_mut().for_each(|value| for_each_object(value, visit));
        }
        _ => {}
    }
}
