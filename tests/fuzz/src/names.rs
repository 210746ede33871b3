//! The names of ledgers, accounts and kinds in requests.

use jangbu_ledger::{AccountId, Step};
use jangbu_proto::{
    Malformed,
    chart::{Charts, NAME_BYTES_MAX, PAYMENT_KIND, is_account_name},
    convert,
    jangbu::v1::{AccountKind, AccountType, CreateTransactionStepsRequest, Declaration, TransferKind},
    json,
    names::Resolver,
    request::PackedRequest,
};
use prost::Message as _;

use crate::json::accepted;

/// The number of `eur`, which is the only ledger that the caller was granted.
const GRANTED_LEDGER: u32 = 978;

/// Reads the bytes three times: as an account's name, as a list of steps in JSON, and as such a list in protobuf.
pub fn account_names(bytes: &[u8]) {
    let charts = charts();
    if let Ok(name) = str::from_utf8(bytes) {
        check_name(&charts, name);
    }
    check_steps(&charts, |names| json::read_named_steps(bytes, names));
    if let Ok(request) = CreateTransactionStepsRequest::decode(bytes) {
        check_steps(&charts, |names| convert::named_steps(&request, names));
    }
}

/// Checks that the resolver agrees with the model.
fn check_name(charts: &Charts, name: &str) {
    let mut resolver = Resolver::new(charts, None);
    resolver.select_ledger(0, "eur").expect("the ledger is declared");
    let expected = is_valid_name(name).then(|| AccountId::named(GRANTED_LEDGER, name));
    assert_eq!(resolver.account(name).ok(), expected);
    assert!(expected.is_none() || is_account_name(name), "JSON would read this name as an id");
}

/// Checks that a request opens only valid accounts of the caller's ledger, and is equivalent to its numeric form.
fn check_steps(charts: &Charts, read: impl Fn(&mut Resolver<'_>) -> Result<Vec<Step>, Malformed>) {
    let mut resolver = Resolver::new(charts, Some(&[GRANTED_LEDGER]));
    let named = accepted(read(&mut resolver));
    if let Ok(numeric) = read(&mut Resolver::default()) {
        assert_eq!(named, Some(numeric), "a declaration doesn't affect a request without names");
    }
    let Some(steps) = named else { return };

    for account in resolver.into_accounts() {
        assert_eq!(account.ledger, GRANTED_LEDGER);
        assert!(is_valid_name(&account.name));
        let opened = account.to_account();
        assert!(opened.is_named() && account.matches(&opened));
    }
    if PackedRequest::of_steps(&steps).is_ok() {
        assert_eq!(convert::steps(&convert::steps_to_wire(&steps)), Ok(steps));
    }
}

/// Returns two ledgers with the same kinds.
fn charts() -> Charts {
    let account = |name: &str, code: u32, key: &str| AccountKind {
        name: name.into(),
        code,
        r#type: AccountType::Liability.into(),
        key: key.into(),
        ..AccountKind::default()
    };
    let transfer = |name: &str, code: u32| TransferKind { name: name.into(), code, ..TransferKind::default() };
    let eur = Declaration {
        name: "eur".into(),
        number: GRANTED_LEDGER,
        accounts: vec![
            account("bank", 1, ""),
            account("wallet", 2, "text"),
            account("promo", 3, "uuid:text"),
            AccountKind { numeric: true, ..account("legacy", 4, "") },
        ],
        transfers: vec![transfer(PAYMENT_KIND, 1), transfer("fee", 2)],
        ..Declaration::default()
    };
    let usd = Declaration { name: "usd".into(), number: 840, ..eur.clone() };
    Charts::from_iter([eur, usd])
}

/// Returns whether a ledger of [`charts`] has this name. This function is the model of the resolver.
fn is_valid_name(name: &str) -> bool {
    let parts: Vec<&str> = name.split(':').collect();
    let has_valid_form = match parts[..] {
        ["bank"] => true,
        ["wallet", text] => is_text(text),
        ["promo", uuid, text] => is_uuid(uuid) && is_text(text),
        _ => false,
    };
    has_valid_form && name.len() <= NAME_BYTES_MAX
}

fn is_text(part: &str) -> bool {
    let is_missing = ["", "None", "null", "nil", "undefined"].contains(&part);
    !is_missing && part.chars().all(|character| character.is_ascii_alphanumeric() || "._-".contains(character))
}

fn is_uuid(part: &str) -> bool {
    let has_five_groups = part.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
    has_five_groups && part.chars().all(|character| "0123456789abcdef-".contains(character))
}
