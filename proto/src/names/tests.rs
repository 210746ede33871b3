//! Tests the rules by which names resolve. `node/tests/in_process/names.rs` tests them through gRPC and HTTP.

use super::*;
use crate::jangbu::v1::{AccountKind, AccountType, TransferKind};

const UUID: &str = "550e8400-e29b-41d4-a716-446655440000";

fn charts() -> Charts {
    let liability = |name: &str, code: u32, key: &str| AccountKind {
        name: name.into(),
        code,
        r#type: AccountType::Liability.into(),
        key: key.into(),
        ..AccountKind::default()
    };
    let accounts = vec![
        AccountKind { r#type: AccountType::Asset.into(), ..liability("bank", 1, "") },
        liability("wallet", 2, "text"),
        liability("promo", 3, "uuid:text"),
        AccountKind { unlimited: true, ..liability("card", 4, "text") },
        AccountKind { numeric: true, ..liability("legacy", 5, "") },
    ];
    let transfer = |name: &str, code: u32| TransferKind { name: name.into(), code, ..TransferKind::default() };
    let transfers = vec![transfer("payment", 1), transfer("food", 2), transfer("fee", 3)];
    let eur = Declaration { name: "eur".into(), number: 978, accounts, transfers, ..Declaration::default() };
    Charts::from_iter([Declaration { name: "usd".into(), number: 840, ..eur.clone() }, eur])
}

fn in_eur(charts: &Charts) -> Resolver<'_> {
    let mut resolver = Resolver::new(charts, None);
    assert_eq!(resolver.select_ledger(0, "eur"), Ok(978));
    resolver
}

#[test]
fn a_name_resolves_in_the_selected_ledger_and_only_a_liability_is_limited() {
    let charts = charts();
    let mut resolver = in_eur(&charts);
    for name in ["bank", "wallet:alice", "card:A.b_c-1", &format!("promo:{UUID}:2027-03"), "bank"] {
        assert_eq!(resolver.account(name), Ok(AccountId::named(978, name)));
    }
    resolver.select_ledger(840, "").unwrap();
    assert_eq!(resolver.account("bank"), Ok(AccountId::named(840, "bank")));

    let is_limited = |account: &NamedAccount| account.flags == AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS;
    assert_eq!(Vec::from_iter(resolver.into_accounts().iter().map(is_limited)), [false, true, false, true, false]);
}

#[test]
fn a_key_that_would_open_the_wrong_account_is_refused_without_catching_up() {
    let charts = charts();
    let mut resolver = in_eur(&charts);
    let upper_case = format!("promo:{}:a", UUID.to_uppercase());
    let too_long = format!("wallet:{}", "a".repeat(58));
    let of_wallets = ["wallet", "wallet:", "wallet:None", "wallet:undefined", "wallet:a b", "wallet:a:b", &too_long];
    for name in of_wallets.into_iter().chain(["bank:", "bank:1", "legacy", &upper_case, &format!("promo:{UUID}")]) {
        assert!(resolver.account(name).is_err(), "{name}");
    }
    assert!(!resolver.has_unknown_name());
    assert!(resolver.account(&too_long[..NAME_BYTES_MAX]).is_ok());
}

#[test]
fn an_unknown_kind_is_refused_with_the_known_ones() {
    let charts = charts();
    let mut resolver = in_eur(&charts);
    assert!(resolver.account("walet:alice").unwrap_err().ends_with("use one of bank, wallet, promo, card"));
    assert!(resolver.transfer_code("tip").unwrap_err().ends_with("use one of payment, food, fee"));
    assert!(resolver.has_unknown_name());
}

#[test]
fn another_tenants_ledger_is_refused_like_an_undeclared_one() {
    let errors = |charts: &Charts| {
        let mut resolver = Resolver::new(charts, Some(&[840]));
        let by_name = resolver.select_ledger(0, "eur").unwrap_err();
        resolver.select_ledger(978, "").unwrap();
        (by_name, resolver.account("x").unwrap_err(), resolver.transfer_code("x").unwrap_err())
    };
    assert_eq!(errors(&charts()), errors(&Charts::default()));
}

#[test]
fn only_a_leg_to_a_name_has_a_default_kind() {
    let charts = charts();
    let mut resolver = in_eur(&charts);
    for (code, kind, is_payee_named, item, expected) in [
        (None, None, true, "", Some(1)),
        (None, None, true, "food:2", Some(2)),
        (None, Some("fee"), true, "food", Some(3)),
        (None, Some("fee"), false, "food", Some(3)),
        (Some(9), None, true, "food", Some(9)),
        (None, None, false, "food", None),
    ] {
        assert_eq!(resolver.leg_code(code, kind, is_payee_named, &Name::new(item).unwrap()), Ok(expected), "{item}");
    }
    assert!(resolver.leg_code(Some(3), Some("fee"), true, &Name::EMPTY).is_err());
    assert!(resolver.leg_code(None, None, true, &Name::new("tip").unwrap()).is_err());
    assert!(resolver.select_ledger(978, "eur").is_err());
}
