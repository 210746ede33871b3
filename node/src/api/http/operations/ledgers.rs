//! The HTTP handlers for declared ledgers: list the declarations, and read or open a named account.

use jangbu_proto::{Malformed, jangbu::v1, json::DeclarationView, names::NamedAccount};
use serde::Serialize;

use super::{Answer, FoundAccount, ReadAtView, created_one, ok, transactions::LedgerPath, views};
use crate::{
    api::http::parameters::Parameters,
    error::CallError,
    service::{CallContext, LedgerService},
};

pub(super) async fn list_ledgers(service: &LedgerService, call: &CallContext, mut parameters: Parameters) -> Answer {
    #[derive(Serialize)]
    struct Ledgers<'a> {
        ledgers: Vec<DeclarationView<'a>>,
        read_at: ReadAtView,
    }
    let consistency = parameters.consistency()?;
    parameters.end()?;
    let (at, declarations) = service.list_ledgers(call, consistency).await?;
    Ok(ok(&Ledgers { ledgers: views(&declarations), read_at: at.into() }))
}

pub(super) async fn get_named_account(
    service: &LedgerService,
    call: &CallContext,
    mut parameters: Parameters,
    path: LedgerPath,
) -> Answer {
    let consistency = parameters.consistency()?;
    parameters.end()?;
    let named = resolve(service, call, path).await?;
    let (at, account) = service.get_named_account(call, consistency, &named).await?;
    let account = service.namer(&call.caller, &[]).account_view(&account);
    Ok(ok(&FoundAccount { account, read_at: at.into() }))
}

pub(super) async fn open_named_account(
    service: &LedgerService,
    call: &CallContext,
    path: LedgerPath,
    body: &[u8],
) -> Answer {
    if !matches!(body.trim_ascii(), b"" | b"{}") {
        return Err(Malformed::new("body", "must be empty: the account's kind determines its fields").into());
    }
    let named = resolve(service, call, path).await?;
    let created = service.open_named_account(call, &named).await?;
    Ok(created_one(named.id.0, &created, None))
}

async fn resolve(service: &LedgerService, call: &CallContext, path: LedgerPath) -> Result<NamedAccount, CallError> {
    let account = v1::NamedAccount { ledger: path.ledger, ledger_name: path.ledger_name, name: path.account_name };
    service.resolve_account(call, "ledger", account).await
}
