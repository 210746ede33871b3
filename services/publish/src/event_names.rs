//! Adds the names of declared ledgers to change events, as the HTTP API does.
//!
//! A declared name never changes. So the publisher reads the declarations again only if a name is missing.

use jangbu_client::{Account, ChangeEvent};
use jangbu_program::charts::name_of;
use jangbu_proto::{
    chart::Charts,
    jangbu::v1::{AccountNames, TransferNames},
    json::ChangeEventView,
};

/// Returns whether `charts` has the event's ledger, and the kinds of its transfer and of both accounts.
pub(crate) fn are_known(event: &ChangeEvent, charts: &Charts) -> bool {
    let Some(declaration) = charts.get(event.transfer.ledger) else { return false };
    let has_kind = |account: &Account| declaration.account_kind_with_code(account.code).is_some();
    declaration.transfer_kind_with_code(event.transfer.code).is_some()
        && has_kind(&event.debit_account)
        && has_kind(&event.credit_account)
}

/// Returns the JSON form of an event, with its names if its ledger is declared.
pub(crate) fn view(event: &ChangeEvent, charts: &Charts) -> ChangeEventView {
    let view = ChangeEventView::from(event);
    let Some(declaration) = charts.get(event.transfer.ledger) else { return view };
    let [debit, credit] = [&event.debit_account, &event.credit_account].map(|account| AccountNames {
        ledger_name: declaration.name.clone(),
        name: name_of(account).unwrap_or_default().to_owned(),
        kind: declaration.account_kind_with_code(account.code).map(|kind| kind.name.clone()).unwrap_or_default(),
    });
    let kind = declaration.transfer_kind_with_code(event.transfer.code);
    let transfer = TransferNames {
        ledger_name: declaration.name.clone(),
        kind: kind.map(|kind| kind.name.clone()).unwrap_or_default(),
        debit_account_name: debit.name.clone(),
        credit_account_name: credit.name.clone(),
    };
    ChangeEventView {
        transfer: view.transfer.with_names(transfer),
        debit_account: view.debit_account.with_names(debit),
        credit_account: view.credit_account.with_names(credit),
        ..view
    }
}
