//! Tests of declarations. The refusals are hashed into the audit trail, so never reword an expected message.

use jangbu_proto::{
    cluster::v1::{AdminCommand, admin_command::Command},
    convert::u128_to_wire,
    jangbu::v1::TransferKind,
};

use super::*;
use crate::{ControlState, VERSION_MAX, VERSION_WITH_NAMES, check_fields};

/// A change to a valid declaration, and the refusal that it causes.
type Case = (fn(&mut Declaration), &'static str);

fn eur(revision: u64) -> Declaration {
    let wallet = AccountKind {
        name: "wallet".into(),
        code: 7,
        r#type: AccountType::Liability.into(),
        key: "uuid:text".into(),
        ..AccountKind::default()
    };
    let transfer_kind = |name: &str, code| TransferKind { name: name.into(), code, label: String::new() };
    Declaration {
        name: "eur".into(),
        number: 978,
        currency: "EUR".into(),
        decimals: 2,
        // No time zone database has this name.
        time_zone: "Mars/Olympus_Mons".into(),
        accounts: vec![wallet],
        transfers: vec![transfer_kind("payment", 1), transfer_kind("fee", 2)],
        labels: vec![AccountLabel { account_id: u128_to_wire(5), text: "Bank".into() }],
        label: String::new(),
        revision,
    }
}

fn command(declaration: Declaration, correct: bool) -> AdminCommand {
    let declare = DeclareLedger { declaration: Some(declaration), correct };
    AdminCommand { command: Some(Command::DeclareLedger(declare)), ..AdminCommand::default() }
}

/// Applies a declaration, and returns the refusal, which the check before a proposal must have predicted.
fn declare(control: &mut ControlState, declaration: Declaration, correct: bool) -> String {
    let command = command(declaration, correct);
    let predicted = control.check(&command).err().unwrap_or_default();
    assert_eq!(control.apply(1, 1, &command.encode_to_vec(), VERSION_MAX).unwrap().refused, predicted);
    predicted
}

fn with_eur() -> ControlState {
    let mut control = ControlState::default();
    control.begin_at_version(VERSION_WITH_NAMES);
    assert_eq!(declare(&mut control, eur(1), false), "");
    control
}

fn assert_refusals(cases: &[Case]) {
    let mut control = with_eur();
    for (change, refusal) in cases {
        let mut declaration = eur(2);
        change(&mut declaration);
        assert_eq!(declare(&mut control, declaration, false), *refusal);
        assert!(control.charts().iter().eq([&eur(1)]), "{refusal}");
    }
}

#[test]
fn a_malformed_declaration_is_refused() {
    assert_refusals(&[
        (|d| d.name = "Eur".into(), "name: must match [a-z][a-z0-9_]* and be at most 64 bytes long"),
        (|d| d.number = 0, "number: must not be 0"),
        (|d| d.currency.clear(), "currency: must be 1 to 64 bytes long"),
        (|d| d.decimals = 39, "decimals: must be at most 38"),
        (|d| d.time_zone = "../UTC".into(), "time_zone: must be empty or an IANA name, such as Europe/Berlin"),
        (|d| d.label = "\n".into(), "label: must be at most 4096 bytes long, without control characters"),
        (|d| d.accounts[0].code = 65_536, "accounts[0].code: must be between 1 and 65535"),
        (|d| d.accounts[0].r#type = 9, "accounts[0].type: must be asset, liability, equity, revenue or expense"),
        (
            |d| d.accounts[0].key = "text:".into(),
            "accounts[0].key: must consist of the parts text and uuid, separated by colons",
        ),
        (|d| d.accounts[0].key = "uuid:uuid".into(), "accounts[0].key: makes every name longer than 64 bytes"),
        (|d| d.transfers[1].name = "payment".into(), "transfers[1].name: payment is declared twice"),
        (|d| d.transfers[1].code = 1, "transfers[1].code: 1 belongs to two kinds"),
        (|d| d.transfers.clear(), "transfers: must include the kind payment"),
        (|d| d.labels[0].account_id = None, "labels[0].account_id: is missing"),
        (|d| d.labels.extend_from_within(..), "labels[1].account_id: 5 has two labels"),
    ]);
}

#[test]
fn a_change_that_would_alter_the_meaning_of_a_name_is_refused() {
    assert_refusals(&[
        (
            |d| d.revision = 1,
            "revision: must be 2, but is 1; read the ledger's declaration again, and repeat the change",
        ),
        (|d| d.name = "euro".into(), "name: ledger 978 has the name eur, which can't change"),
        (|d| (d.number, d.revision) = (979, 1), "name: ledger 978 has the name eur already"),
        (
            |d| d.currency = "USD".into(),
            "currency: a change reinterprets the ledger's records, so it requires --correct",
        ),
        (|d| d.decimals = 0, "decimals: a change reinterprets the ledger's records, so it requires --correct"),
        (|d| d.time_zone.clear(), "time_zone: a change reinterprets the ledger's records, so it requires --correct"),
        (|d| d.accounts.clear(), "accounts.wallet: a kind can't be removed"),
        (|d| d.accounts[0].code = 8, "accounts.wallet.code: can't change; declare a new kind instead"),
        (|d| d.accounts[0].numeric = true, "accounts.wallet.code: can't change; declare a new kind instead"),
        (|d| d.accounts[0].r#type = 1, "accounts.wallet.type: can't change; declare a new kind instead"),
        (|d| d.accounts[0].key.clear(), "accounts.wallet.key: can't change; declare a new kind instead"),
        (|d| d.accounts[0].unlimited = true, "accounts.wallet.unlimited: can't change; declare a new kind instead"),
        (|d| d.transfers.truncate(1), "transfers.fee: a kind can't be removed"),
        (|d| d.transfers[1].code = 3, "transfers.fee.code: can't change; declare a new kind instead"),
    ]);
}

#[test]
fn an_extended_and_corrected_declaration_is_stored() {
    let mut control = with_eur();
    let before = control.charts().clone();
    let mut changed = Declaration { decimals: 3, labels: Vec::new(), ..eur(2) };
    changed.accounts[0].must_exist = true;
    changed.transfers.push(TransferKind { name: "tip".into(), code: 3, label: "Tips".into() });
    assert_eq!(declare(&mut control, changed.clone(), true), "");
    assert_eq!(ControlState::decode(&control.encode()).unwrap().charts().named("eur"), Some(&changed));
    assert_eq!(before.named("eur"), Some(&eur(1)));
}

#[test]
fn an_older_cluster_version_refuses_declarations() {
    let mut control = ControlState::default();
    control.begin_at_version(VERSION_WITH_NAMES - 1);
    assert_eq!(declare(&mut control, eur(1), false), "a declaration requires cluster version 3");
}

#[test]
fn the_sizes_of_one_declaration_and_of_all_are_limited() {
    let huge = Declaration { label: "x".repeat(50_000), ..Declaration::default() };
    let refusal = check_fields(&command(huge, false)).unwrap_err().to_string();
    assert_eq!(refusal, "declaration: is 50004 bytes long; the maximum is 49152, so remove labels");

    let label = |id: u128| AccountLabel { account_id: u128_to_wire(id), text: "x".repeat(4_000) };
    let labels = Vec::from_iter((1..=12).map(label));
    let large = |number| Declaration { name: format!("l{number}"), number, labels: labels.clone(), ..eur(1) };
    let mut control = with_eur();
    for number in 1..=86 {
        assert_eq!(declare(&mut control, large(number), false), "");
    }
    let refusal = declare(&mut control, large(87), false);
    assert_eq!(refusal, "all declarations together would exceed 4194304 bytes; remove labels");
    assert_eq!(declare(&mut control, Declaration { revision: 2, ..large(1) }, false), "", "it replaces itself");
}
