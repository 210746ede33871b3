//! The HTTP handlers for transactions: book one step (such as a hold or a capture) or a list of steps, and read a
//! transaction.
//!
//! Invariants
//! * A 200 or 201 response to a PUT means that the step took effect exactly as requested. For a hold, it also means
//!   that the funds are still reserved.
//! * The error response for a refused step includes the fields of a normal result, so its `booked` and `state` fields
//!   show what is currently in effect.

use bytes::Bytes;
use http::StatusCode;
use jangbu_ledger::{Name, StepKind, StepResult, StepStatus, TransactionLookup, TransactionState};
use jangbu_proto::{
    Malformed,
    convert::name_from_wire,
    json::{self, StepRefusalView, StepResultView, StepRoute, TransactionView},
};
use percent_encoding::percent_decode_str;
use serde::Serialize;

use super::{Answer, ReadAtView, json_response, ok};
use crate::{
    api::http::{
        parameters::{Parameters, ledger_number_or_name},
        problem::Problem,
        routes::Placeholders,
    },
    auth::operations::StepEndpoint,
    service::{CallContext, LedgerService, Resolved},
};

/// The values in a path below a ledger: that of a transaction, of one of its steps, or of a named account. A value that
/// the path doesn't have is 0 or empty.
#[derive(Debug, Default)]
pub struct LedgerPath {
    pub(super) ledger: u32,
    pub(super) ledger_name: String,
    pub(super) account_name: String,
    transaction_id: Name,
    refund_id: Name,
}

impl LedgerPath {
    pub fn parse(placeholders: &Placeholders<'_>) -> Result<Self, Malformed> {
        let mut path = Self::default();
        let Some(ledger) = placeholders.ledger else { return Ok(path) };
        (path.ledger, path.ledger_name) =
            ledger_number_or_name(ledger).map_err(|reason| Malformed::new("ledger", reason))?;
        path.account_name = percent_decode_str(placeholders.name.unwrap_or_default()).decode_utf8_lossy().into_owned();
        path.transaction_id = name_in_path("transaction_id", placeholders.transaction_id.unwrap_or_default())?;
        path.refund_id = name_in_path("refund_id", placeholders.refund_id.unwrap_or_default())?;
        Ok(path)
    }
}

/// Parses a segment of a path as a name. A name needs no escaping, but most HTTP libraries escape its colons.
pub fn name_in_path(field: &str, segment: &str) -> Result<Name, Malformed> {
    name_from_wire(field, &percent_decode_str(segment).decode_utf8_lossy())
}

/// Books the step that a path names. The response is a problem if the step doesn't take effect.
pub(super) async fn create_step(
    service: &LedgerService,
    call: &CallContext,
    endpoint: StepEndpoint,
    path: LedgerPath,
    body: Bytes,
) -> Answer {
    #[derive(Serialize)]
    struct Created {
        #[serde(flatten)]
        result: StepResultView,
        log_index: String,
    }
    let route = match endpoint {
        StepEndpoint::PayOrHold => StepRoute::PayOrHold,
        StepEndpoint::Capture => StepRoute::Capture,
        StepEndpoint::Void => StepRoute::Void,
        StepEndpoint::Refund => StepRoute::Refund(path.refund_id),
    };
    let ledger = service.resolve_ledger(call, "ledger", path.ledger, &path.ledger_name).await?;
    let resolved = service.resolve(call, body, |body, names| {
        json::read_named_step(ledger, path.transaction_id.clone(), route.clone(), body, names)
    });
    let Resolved { value: step, accounts } = resolved.await?;

    let created = service.create_named_steps(call, std::slice::from_ref(&step), &accounts).await?;
    let result = created.results.first().expect("one step, one result");
    let result_view = service.namer(&call.caller, &accounts).result_view(&step, result);
    let view = Created { result: result_view, log_index: created.log_index.to_string() };
    let is_ended_hold = step.kind() == StepKind::Hold && result.state != Some(TransactionState::Held);
    Ok(match result.status {
        StepStatus::Created => json_response(StatusCode::CREATED, &view),
        StepStatus::Exists if is_ended_hold => Problem::hold_ended(result).with(&view).into_response(),
        StepStatus::Exists => ok(&view),
        _ => Problem::step_refused(&step, result, refused_account_name(&view.result)).with(&view).into_response(),
    })
}

/// Books a list of steps. The response is a problem only if no step takes effect.
pub(super) async fn create_steps(service: &LedgerService, call: &CallContext, body: Bytes) -> Answer {
    #[derive(Serialize)]
    struct Created {
        results: Vec<StepResultView>,
        refused_count: usize,
        log_index: String,
    }
    let resolved = service.resolve(call, body, |body, names| json::read_named_steps(body, names));
    let Resolved { value: steps, accounts } = resolved.await?;

    let created = service.create_named_steps(call, &steps, &accounts).await?;
    let mut namer = service.namer(&call.caller, &accounts);
    let is_refused = |result: &&StepResult| !matches!(result.status, StepStatus::Created | StepStatus::Exists);
    let view = Created {
        results: steps.iter().zip(&created.results).map(|(step, result)| namer.result_view(step, result)).collect(),
        refused_count: created.results.iter().filter(is_refused).count(),
        log_index: created.log_index.to_string(),
    };
    if view.refused_count < steps.len() {
        return Ok(ok(&view));
    }
    let problem = Problem::all_steps_refused(&steps, &created.results, refused_account_name(&view.results[0]));
    Ok(problem.with(&view).into_response())
}

fn refused_account_name(result: &StepResultView) -> &str {
    result.refusal.as_ref().map_or("", |refusal| refusal.account_name.as_str())
}

/// Responds with a page of a transaction, or with 404 and the latest refusal under its id.
pub(super) async fn get_transaction(
    service: &LedgerService,
    call: &CallContext,
    mut parameters: Parameters,
    path: LedgerPath,
) -> Answer {
    #[derive(Serialize)]
    struct Found {
        #[serde(flatten)]
        transaction: TransactionView,
        #[serde(skip_serializing_if = "Option::is_none")]
        next: Option<String>,
        read_at: ReadAtView,
    }
    #[derive(Serialize)]
    struct Absent {
        #[serde(skip_serializing_if = "Option::is_none")]
        refusal: Option<StepRefusalView>,
        read_at: ReadAtView,
    }
    let consistency = parameters.consistency()?;
    let cursor = parameters.optional_number("cursor")?;
    parameters.end()?;

    let ledger = service.resolve_ledger(call, "ledger", path.ledger, &path.ledger_name).await?;
    let transaction_id = path.transaction_id;
    let (at, lookup) = service.get_transaction(call, consistency, ledger, transaction_id.clone(), cursor).await?;
    let mut namer = service.namer(&call.caller, &[]);
    let refusal = match &lookup {
        TransactionLookup::Found(found) => {
            let mut transaction = TransactionView::new(ledger, &transaction_id, found);
            for (view, step) in transaction.steps.iter_mut().zip(&found.steps) {
                view.legs = namer.with_leg_names(std::mem::take(&mut view.legs), &step.legs);
            }
            transaction.refusal = found.refusal.as_ref().map(|refusal| namer.refusal_view(refusal.cause, refusal));
            let next = found.next.map(|cursor| parameters.url_with("cursor", &cursor.to_string()));
            return Ok(ok(&Found { transaction, next, read_at: at.into() }));
        }
        TransactionLookup::Refused(refusal) => Some(namer.refusal_view(refusal.cause, refusal)),
        TransactionLookup::Absent => None,
    };
    let problem = Problem::transaction_not_found(ledger, &transaction_id);
    Ok(problem.with(&Absent { refusal, read_at: at.into() }).into_response())
}
