//! Serializes the declaration of a ledger to JSON.

use serde::Serialize;

use crate::{
    convert::u128_from_wire,
    jangbu::v1::{AccountKind, AccountLabel, AccountType, Declaration, TransferKind},
};

/// The JSON form of a declaration.
#[derive(Debug, Serialize)]
pub struct DeclarationView<'a> {
    name: &'a str,
    number: u32,
    currency: &'a str,
    decimals: u32,
    time_zone: &'a str,
    accounts: Vec<AccountKindView<'a>>,
    transfers: Vec<TransferKindView<'a>>,
    labels: Vec<LabelView<'a>>,
    label: &'a str,
    revision: String,
}

impl<'a> From<&'a Declaration> for DeclarationView<'a> {
    fn from(declaration: &'a Declaration) -> Self {
        Self {
            name: &declaration.name,
            number: declaration.number,
            currency: &declaration.currency,
            decimals: declaration.decimals,
            time_zone: &declaration.time_zone,
            accounts: declaration.accounts.iter().map(account_kind_view).collect(),
            transfers: declaration.transfers.iter().map(transfer_kind_view).collect(),
            labels: declaration.labels.iter().map(label_view).collect(),
            label: &declaration.label,
            revision: declaration.revision.to_string(),
        }
    }
}

#[derive(Debug, Serialize)]
struct AccountKindView<'a> {
    name: &'a str,
    code: u32,
    r#type: &'static str,
    key: &'a str,
    unlimited: bool,
    must_exist: bool,
    numeric: bool,
    label: &'a str,
}

fn account_kind_view(kind: &AccountKind) -> AccountKindView<'_> {
    let type_name = match kind.r#type() {
        AccountType::Unspecified => "unspecified",
        AccountType::Asset => "asset",
        AccountType::Liability => "liability",
        AccountType::Equity => "equity",
        AccountType::Revenue => "revenue",
        AccountType::Expense => "expense",
    };
    AccountKindView {
        name: &kind.name,
        code: kind.code,
        r#type: type_name,
        key: &kind.key,
        unlimited: kind.unlimited,
        must_exist: kind.must_exist,
        numeric: kind.numeric,
        label: &kind.label,
    }
}

#[derive(Debug, Serialize)]
struct TransferKindView<'a> {
    name: &'a str,
    code: u32,
    label: &'a str,
}

fn transfer_kind_view(kind: &TransferKind) -> TransferKindView<'_> {
    TransferKindView { name: &kind.name, code: kind.code, label: &kind.label }
}

#[derive(Debug, Serialize)]
struct LabelView<'a> {
    account_id: String,
    text: &'a str,
}

fn label_view(label: &AccountLabel) -> LabelView<'_> {
    LabelView { account_id: u128_from_wire(&label.account_id).to_string(), text: &label.text }
}
