//! Adds the names and references of accounts to a response, so that a page can say who paid whom.
//!
//! Invariants
//! * Accounts are looked up with the viewer's own client, and nothing is cached. So a refused transfer that names an
//!   account of another ledger reveals nothing about that account.
//! * Only the declaration of an account's own ledger can name it.

use std::collections::{BTreeMap, BTreeSet};

use jangbu_client::{Client, ClientError};
use jangbu_ledger::{Account, AccountId, EVENTS_MAX};
use jangbu_program::charts;
use jangbu_proto::chart::Charts;
use serde::Serialize;
use serde_json::{Map, Value};

/// Each field that names an account, and the field that gets the account's reference.
const FIELDS: [(&str, &str); 4] = [
    ("debit_account_id", "debit_account_reference"),
    ("credit_account_id", "credit_account_reference"),
    ("account_id", "account_reference"),
    ("counterparty_id", "counterparty_reference"),
];

type Object = Map<String, Value>;

/// Returns a response as JSON in which each account's id has the account's reference beside it. The response
/// also gets the field `account_names`, with the label or else the name of each account that has one, by id.
pub(crate) async fn with_references(client: &Client, response: impl Serialize) -> Result<Value, ClientError> {
    let mut json = serde_json::to_value(response).expect("the value is serializable");
    let mut ids = BTreeSet::new();
    for_each_object(&mut json, &mut |object| {
        ids.extend(FIELDS.iter().filter_map(|(id_field, _)| account_id(object, id_field)));
        // Only an account has posted sums.
        if object.contains_key("debits_posted") {
            ids.extend(account_id(object, "id"));
        }
    });

    let charts = if ids.is_empty() { Charts::default() } else { charts::read(client).await? };
    let mut references = BTreeMap::new();
    let mut names = Object::new();
    for ids in Vec::from_iter(ids).chunks(EVENTS_MAX) {
        for account in client.lookup_accounts(ids).await?.value {
            references.insert(account.id, account.text.reference().to_owned());
            if let Some(name) = shown_name(&charts, &account) {
                names.insert(account.id.to_string(), name.into());
            }
        }
    }

    for_each_object(&mut json, &mut |object| {
        for (id_field, reference_field) in FIELDS {
            if let Some(reference) = account_id(object, id_field).and_then(|id| references.get(&id)) {
                object.insert(reference_field.to_owned(), reference.as_str().into());
            }
        }
    });
    json["account_names"] = names.into();
    Ok(json)
}

/// Returns an account's label, or else its name. Any writer can derive a named id from any text, so a name counts only
/// if it begins with the declared kind of its account.
fn shown_name<'a>(charts: &'a Charts, account: &'a Account) -> Option<&'a str> {
    let declaration = charts.get(account.ledger)?;
    declaration.label_of(account.id).or_else(|| {
        let kind = declaration.account_kind_with_code(account.code).filter(|kind| !kind.numeric)?;
        charts::name_of(account).filter(|name| name.split(':').next() == Some(kind.name.as_str()))
    })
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
