//! The routes of paper notes and of merchants.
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
    Answer, Call, HISTORY_LIMIT_DEFAULT, HistoryQuery, Listener, Number, answer, history_answer, made_answer, number,
    operation, purchase_json,
};
use crate::{
    actor::Actor,
    chart::Kind,
    note::{Code, Serial},
    problem::Problem,
    service::{MerchantBalance, NoteState},
    statement::Aged,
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

pub(super) async fn sell(State(Listener { api, .. }): State<Listener>, Path(id): Path<String>, call: Call) -> Answer {
    let (id, (actor, body)) = (operation(&id)?, call.with_body::<SaleBody>()?);
    let serial = |(index, text): (usize, &String)| {
        text.parse().map_err(|error| Problem::malformed(&format!("serials[{index}]"), error))
    };
    let serials: Vec<Serial> = body.serials.iter().enumerate().map(serial).collect::<Result<_, _>>()?;
    let (made, sale) = api.run(Function::Purchase, api.vouchers.sell_notes(actor, id, body.wallet.0, &serials)).await?;
    Ok(made_answer(made, purchase_json(id, sale, api.valid_until(Form::Paper, sale.day))))
}

pub(super) async fn check(State(Listener { api, .. }): State<Listener>, call: Call) -> Answer {
    let (actor, body) = call.with_body::<CheckBody>()?;
    let Aged { age_ms, value: note } =
        api.run_within(&api.checks, Function::Inquiry, api.vouchers.check_note(actor, &code(&body.code)?)).await?;
    let redemption = note.end.filter(|_| note.state == NoteState::Redeemed);
    let redeemer = redemption.as_ref().map(|it| Kind::Merchant.beside(it.credit_account_id));
    let body = json!({
        "serial": note.serial.to_string(),
        "amount": note.serial.amount().to_string(),
        "status": note.state.name(),
        "valid_until": note.valid_until.map(|day| day.to_string()),
        "redeemed_at": redemption.map(|it| it.timestamp.to_string()),
        "redeemed_here": matches!(actor, Actor::Merchant(number) if redeemer == Some(api.vouchers.chart.merchant(number))),
        "age_ms": age_ms,
    });
    Ok(answer(StatusCode::OK, body))
}

pub(super) async fn redeem(State(Listener { api, .. }): State<Listener>, Path(id): Path<String>, call: Call) -> Answer {
    let (id, (actor, body)) = (operation(&id)?, call.with_body::<RedemptionBody>()?);
    let (made, note) =
        api.run(Function::Paper, api.vouchers.redeem(actor, id, body.merchant.0, &code(&body.code)?)).await?;
    let body = json!({
        "id": id.to_string(),
        "status": "paid",
        "serial": note.serial.to_string(),
        "amount": note.serial.amount().to_string(),
        "at": note.end.map(|it| it.timestamp.to_string()),
    });
    Ok(made_answer(made, body))
}

pub(super) async fn name(
    State(Listener { api, .. }): State<Listener>,
    Path(merchant): Path<String>,
    call: Call,
) -> Answer {
    let (merchant, _) = (number("merchant", &merchant)?, call.without_input()?);
    let name = api.run(Function::Inquiry, api.vouchers.merchant_name(merchant)).await?;
    Ok(answer(StatusCode::OK, json!({"merchant": merchant.to_string(), "name": name})))
}

pub(super) async fn balance(
    State(Listener { api, .. }): State<Listener>,
    Path(merchant): Path<String>,
    call: Call,
) -> Answer {
    let (number, actor) = (number("merchant", &merchant)?, call.without_input()?);
    let found = api.run(Function::Inquiry, api.vouchers.merchant_balance(actor, number)).await?;
    let MerchantBalance { merchant, paper_cap_left, next_payout } = found.value;
    let [unpaid, paper_unpaid] = merchant.unpaid();
    let body = json!({
        "merchant": number.to_string(),
        "name": merchant.sales.text.memo(),
        "unpaid": unpaid.to_string(),
        "paper_unpaid": paper_unpaid.to_string(),
        "held": merchant.sales.credits_pending.0.to_string(),
        "debt": merchant.owes().to_string(),
        "paper_cap_left": paper_cap_left.to_string(),
        "frozen": merchant.is_frozen(),
        "next_payout": next_payout.map(|(day, amount)| json!({"day": day.to_string(), "amount": amount.to_string()})),
        "age_ms": found.age_ms,
    });
    Ok(answer(StatusCode::OK, body))
}

pub(super) async fn history(
    State(Listener { api, .. }): State<Listener>,
    Path(merchant): Path<String>,
    call: Call,
) -> Answer {
    let (merchant, (actor, query)) = (number("merchant", &merchant)?, call.with_query::<HistoryQuery>()?);
    let limit = query.limit.unwrap_or(HISTORY_LIMIT_DEFAULT);
    Ok(history_answer(
        &api,
        api.run(Function::Inquiry, api.vouchers.merchant_history(actor, merchant, limit, query.before)).await?,
    ))
}

fn code(text: &str) -> Result<Code, Problem> {
    text.parse().map_err(|error| Problem::malformed("code", error))
}
