//! The declared ledger of the experiments that use named accounts: a bank, and wallets that can't be overdrawn.

use jangbu_proto::{
    chart::PAYMENT_KIND,
    jangbu::v1::{AccountKind, AccountType, Declaration, TransferKind},
};
use jangbu_tests::LEDGER;

pub const LEDGER_NAME: &str = "eur";
pub const PAYMENT_CODE: u16 = 1;

pub fn declaration() -> Declaration {
    let bank =
        AccountKind { name: "bank".into(), code: 1, r#type: AccountType::Asset.into(), ..AccountKind::default() };
    let wallet = AccountKind {
        name: "wallet".into(),
        code: 2,
        r#type: AccountType::Liability.into(),
        key: "text".into(),
        ..AccountKind::default()
    };
    Declaration {
        name: LEDGER_NAME.into(),
        number: LEDGER,
        currency: "EUR".into(),
        accounts: vec![bank, wallet],
        transfers: vec![TransferKind { name: PAYMENT_KIND.into(), code: PAYMENT_CODE.into(), label: String::new() }],
        revision: 1,
        ..Declaration::default()
    }
}
