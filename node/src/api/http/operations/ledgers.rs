//! The HTTP handlers for declared ledgers: list the declarations or the accounts of a kind, read or open a named
//! account, and read a statement.

use jangbu_ledger::AccountId;
use jangbu_proto::{
    Malformed,
    chart::is_account_name,
    jangbu::v1,
    json::{DeclarationView, LineView, parse_id},
    names::NamedAccount,
};
use serde::Serialize;

use super::{Accounts, Answer, FoundAccount, ReadAtView, absent, created_one, ok, transactions::LedgerPath, views};
use crate::{
    api::http::parameters::Parameters,
    error::CallError,
    service::{AccountListQuery, CallContext, LedgerService, StatementAccount, StatementQuery},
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

pub(super) async fn list_accounts(
    service: &LedgerService,
    call: &CallContext,
    mut parameters: Parameters,
    path: LedgerPath,
) -> Answer {
    let consistency = parameters.consistency()?;
    let kind = parameters.text("kind")?;
    let min_balance = parameters.signed_amount("min_balance")?;
    let max_balance = parameters.signed_amount("max_balance")?;
    let since = parameters.start_time("since")?;
    let limit = parameters.limit()?;
    parameters.end()?;
    if kind.is_empty() {
        return Err(Malformed::new("kind", "is missing").into());
    }

    let ledger = service.resolve_ledger(call, "ledger", path.ledger, &path.ledger_name).await?;
    let query = AccountListQuery { ledger, kind, min_balance, max_balance, since, limit };
    let (at, list) = service.list_accounts(call, consistency, query).await?;
    let accounts = service.namer(&call.caller, &[]).account_views(&list.accounts);
    let next = list.next_since.map(|since| parameters.url_with_bound("since", since));
    Ok(ok(&Accounts { accounts, next, read_at: at.into() }))
}

pub(super) async fn get_statement(
    service: &LedgerService,
    call: &CallContext,
    mut parameters: Parameters,
    path: LedgerPath,
) -> Answer {
    #[derive(Serialize)]
    struct Found {
        lines: Vec<LineView>,
        #[serde(skip_serializing_if = "Option::is_none")]
        next_until: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        next: Option<String>,
        read_at: ReadAtView,
    }
    let consistency = parameters.consistency()?;
    let query = StatementQuery {
        since: parameters.start_time("since")?,
        until: parameters.end_time("until")?,
        limit: parameters.limit()?,
    };
    parameters.end()?;

    let account = statement_account(service, call, path).await?;
    let (at, statement) = service.get_step_statement(call, consistency, &account, query).await?;
    let Some(statement) = statement else { return Ok(absent("account", account.id().0, at)) };
    Ok(ok(&Found {
        lines: views(&statement.lines),
        next_until: statement.next_until.map(|until| until.to_string()),
        next: statement.next_until.map(|until| parameters.url_with_bound("until", until)),
        read_at: at.into(),
    }))
}

/// Returns the account of a statement, whose path has either its name or its id.
async fn statement_account(
    service: &LedgerService,
    call: &CallContext,
    path: LedgerPath,
) -> Result<StatementAccount, CallError> {
    if is_account_name(&path.account_name) {
        return resolve(service, call, path).await.map(StatementAccount::Named);
    }
    let id = parse_id(&path.account_name).map_err(|reason| Malformed::new("name", reason))?;
    let ledger = service.resolve_ledger(call, "ledger", path.ledger, &path.ledger_name).await?;
    Ok(StatementAccount::Numeric { ledger, id: AccountId(id) })
}

async fn resolve(service: &LedgerService, call: &CallContext, path: LedgerPath) -> Result<NamedAccount, CallError> {
    let account = v1::NamedAccount { ledger: path.ledger, ledger_name: path.ledger_name, name: path.account_name };
    service.resolve_account(call, "ledger", account).await
}
