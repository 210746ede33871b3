//! The routes of paper notes and of merchants.
//!
//! Terms
//! * A *note* is a voucher on paper. A merchant *redeems* it to get its amount.
//! * The *actor* is the person, merchant or operator on whose behalf a call is made.
//!
//! Invariants
//! * A note's code is only ever in a body: a path would get into the gateway's log.

use axum::{
    extract::{Path, State},
    http::StatusCode,
};
use serde::Deserialize;
use serde_json::json;

use super::{
    Call, HISTORY_LIMIT_DEFAULT, Handled, HistoryQuery, Listener, Number, execution_response, history_response,
    json_response, number, operation_id, purchase_json,
};
use crate::{
    actor::Actor,
    chart::Kind,
    ledger::StaleRead,
    note::{Code, Serial},
    problem::Problem,
    service::{MerchantBalance, NoteState, Receipt},
    status::Function,
    terms::Form,
};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SaleBody {
    wallet: Number,
    serials: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CheckBody {
    code: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RedemptionBody {
    merchant: Number,
    code: String,
}

pub(super) async fn sell(State(Listener { api, .. }): State<Listener>, Path(id): Path<String>, call: Call) -> Handled {
    let id = operation_id(&id)?;
    let (actor, body) = call.with_body::<SaleBody>()?;
    let serial = |(index, text): (usize, &String)| {
        text.parse().map_err(|error| Problem::malformed(&format!("serials[{index}]"), error))
    };
    let serials: Vec<Serial> = body.serials.iter().enumerate().map(serial).collect::<Result<_, _>>()?;
    let (made, sale) = api.run(Function::Purchase, api.vouchers.sell_notes(actor, id, body.wallet.0, &serials)).await?;
    Ok(execution_response(made, purchase_json(id, sale, api.valid_until(Form::Paper, sale.day))))
}

/// Responds with a note's state. For a redeemed note it tells when, and whether by the caller, but names no other shop.
pub(super) async fn check(State(Listener { api, .. }): State<Listener>, call: Call) -> Handled {
    let (actor, body) = call.with_body::<CheckBody>()?;
    let StaleRead { age_ms, value: note } =
        api.run_within(&api.checks, Function::Inquiry, api.vouchers.check_note(actor, &code(&body.code)?)).await?;

    let redemption = if note.state == NoteState::Redeemed { note.end } else { None };
    let is_redeemed_here = match (&redemption, actor) {
        (Some(redemption), Actor::Merchant(number)) => {
            Kind::Merchant.beside(redemption.credit_account_id) == api.vouchers.chart.merchant(number)
        }
        _ => false,
    };
    let body = json!({
        "serial": note.serial.to_string(),
        "amount": note.serial.amount().to_string(),
        "status": note.state.name(),
        "valid_until": note.valid_until.map(|day| day.to_string()),
        "redeemed_at": redemption.map(|redemption| redemption.timestamp.to_string()),
        "redeemed_here": is_redeemed_here,
        "age_ms": age_ms,
    });
    Ok(json_response(StatusCode::OK, body))
}

pub(super) async fn redeem(
    State(Listener { api, .. }): State<Listener>,
    Path(id): Path<String>,
    call: Call,
) -> Handled {
    let id = operation_id(&id)?;
    let (actor, body) = call.with_body::<RedemptionBody>()?;
    let (made, note) =
        api.run(Function::Paper, api.vouchers.redeem(actor, id, body.merchant.0, &code(&body.code)?)).await?;
    let body = json!({
        "id": id.to_string(),
        "status": "paid",
        "serial": note.serial.to_string(),
        "amount": note.serial.amount().to_string(),
        "at": note.end.map(|redemption| redemption.timestamp.to_string()),
    });
    Ok(execution_response(made, body))
}

pub(super) async fn name(
    State(Listener { api, .. }): State<Listener>,
    Path(merchant): Path<String>,
    call: Call,
) -> Handled {
    let merchant = number("merchant", &merchant)?;
    call.without_input()?;
    let name = api.run(Function::Inquiry, api.inquirer.merchant_name(merchant)).await?;
    Ok(json_response(StatusCode::OK, json!({"merchant": merchant.to_string(), "name": name})))
}

/// Responds with a merchant's unpaid sales, its debt and its next payout.
pub(super) async fn balance(
    State(Listener { api, .. }): State<Listener>,
    Path(merchant): Path<String>,
    call: Call,
) -> Handled {
    let number = number("merchant", &merchant)?;
    let actor = call.without_input()?;
    let found = api.run(Function::Inquiry, api.inquirer.merchant_balance(actor, number)).await?;
    let MerchantBalance { merchant, paper_cap_left, next_payout } = found.value;
    let unpaid = merchant.unpaid();
    let body = json!({
        "merchant": number.to_string(),
        "name": merchant.sales.text.memo(),
        "unpaid": unpaid.digital.to_string(),
        "paper_unpaid": unpaid.paper.to_string(),
        "held": merchant.sales.credits_pending.0.to_string(),
        "debt": merchant.owes().to_string(),
        "paper_cap_left": paper_cap_left.to_string(),
        "frozen": merchant.is_frozen(),
        "next_payout": next_payout.map(|(day, amount)| json!({"day": day.to_string(), "amount": amount.to_string()})),
        "age_ms": found.age_ms,
    });
    Ok(json_response(StatusCode::OK, body))
}

pub(super) async fn history(
    State(Listener { api, .. }): State<Listener>,
    Path(merchant): Path<String>,
    call: Call,
) -> Handled {
    let merchant = number("merchant", &merchant)?;
    let (actor, query) = call.with_query::<HistoryQuery>()?;
    let limit = query.limit.unwrap_or(HISTORY_LIMIT_DEFAULT);
    let found = api.run(Function::Inquiry, api.inquirer.merchant_history(actor, merchant, limit, query.before)).await?;
    Ok(history_response(&api, found))
}

/// Responds with the payments that any wallet has made to a merchant under the id of a sale.
pub(super) async fn sale(
    State(Listener { api, .. }): State<Listener>,
    Path((merchant, id)): Path<(String, String)>,
    call: Call,
) -> Handled {
    let merchant = number("merchant", &merchant)?;
    let id = operation_id(&id)?;
    let actor = call.without_input()?;
    // Like the lookup of a payment, this read is a step of a sale, and waits for a quorum.
    let sale = api.run(Function::Payment, api.vouchers.sale_payments(actor, merchant, id)).await?;
    let payments = sale.payments.iter().map(|(wallet, Receipt { state, amount, at })| {
        json!({"wallet": wallet.to_string(), "status": state.name(), "amount": amount.to_string(), "at": at.to_string()})
    });
    let payments: Vec<_> = payments.collect();
    let body = json!({"payments": payments, "has_more": sale.has_more, "has_withdrawal": sale.has_withdrawal});
    Ok(json_response(StatusCode::OK, body))
}

fn code(text: &str) -> Result<Code, Problem> {
    text.parse().map_err(|error| Problem::malformed("code", error))
}
