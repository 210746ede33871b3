//! The HTTP handlers for transactions: book one step (such as a hold or a capture) or a list of steps, and read a
//! transaction.
//!
//! Invariants
//! * A 200 or 201 response to a PUT means that the step took effect exactly as requested.
//! * The error response for a refused step includes the fields of a normal result, so its `booked` and `state` fields
//!   show what is currently in effect.

use bytes::Bytes;
use http::StatusCode;
use jangbu_ledger::{Name, Step, StepResult, StepStatus, TransactionLookup};
use jangbu_proto::{
    Malformed,
    convert::name_from_wire,
    json::{self, StepRefusalView, StepResultView, StepRoute, TransactionView, parse_number},
};
use percent_encoding::percent_decode_str;
use serde::Serialize;

use super::{Answer, ReadAtView, json_response, ok};
use crate::{
    api::http::{parameters::Parameters, problem::Problem, routes::Placeholders},
    operations::StepEndpoint,
    service::{CallContext, LedgerService},
};

/// The values in the path of a transaction or of one of its steps.
#[derive(Debug, Default)]
pub struct TransactionPath {
    ledger: u32,
    transaction_id: Name,
    /// The refund's id is empty in other paths.
    refund_id: Name,
}

impl TransactionPath {
    /// Parses the placeholders of a path. All values are empty if the path names no transaction.
    pub fn parse(placeholders: &Placeholders<'_>) -> Result<Self, Malformed> {
        let (Some(ledger), Some(transaction_id)) = (placeholders.ledger, placeholders.transaction_id) else {
            return Ok(Self::default());
        };
        Ok(Self {
            ledger: parse_number(ledger).map_err(|reason| Malformed::new("ledger", reason))?,
            transaction_id: name_in_path("transaction_id", transaction_id)?,
            refund_id: name_in_path("refund_id", placeholders.refund_id.unwrap_or_default())?,
        })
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
    path: TransactionPath,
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
    let steps = [json::read_step(path.ledger, path.transaction_id, route, &body)?];
    // The body is freed before the call waits, because it may be larger than what admission counts.
    drop(body);

    let created = service.create_steps(call, &steps).await?;
    let result = created.results.first().expect("one step, one result");
    let view = Created { result: StepResultView::new(&steps[0], result), log_index: created.log_index.to_string() };
    Ok(match result.status {
        StepStatus::Created => json_response(StatusCode::CREATED, &view),
        StepStatus::Exists => ok(&view),
        _ => Problem::step_refused(result).with(&view).into_response(),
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
    let steps: Vec<Step> = json::read_steps(&body)?;
    drop(body);

    let created = service.create_steps(call, &steps).await?;
    let is_refused = |result: &&StepResult| !matches!(result.status, StepStatus::Created | StepStatus::Exists);
    let view = Created {
        results: steps.iter().zip(&created.results).map(|(step, result)| StepResultView::new(step, result)).collect(),
        refused_count: created.results.iter().filter(is_refused).count(),
        log_index: created.log_index.to_string(),
    };
    if view.refused_count < steps.len() {
        return Ok(ok(&view));
    }
    Ok(Problem::all_steps_refused(&steps, &created.results).with(&view).into_response())
}

/// Responds with a page of a transaction, or with 404 and the latest refusal under its id.
pub(super) async fn get_transaction(
    service: &LedgerService,
    call: &CallContext,
    mut parameters: Parameters,
    path: TransactionPath,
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

    let TransactionPath { ledger, transaction_id, .. } = path;
    let (at, lookup) = service.get_transaction(call, consistency, ledger, transaction_id.clone(), cursor).await?;
    let refusal = match &lookup {
        TransactionLookup::Found(found) => {
            let transaction = TransactionView::new(ledger, &transaction_id, found);
            let next = found.next.map(|cursor| parameters.url_with("cursor", &cursor.to_string()));
            return Ok(ok(&Found { transaction, next, read_at: at.into() }));
        }
        TransactionLookup::Refused(refusal) => Some(refusal.into()),
        TransactionLookup::Absent => None,
    };
    let problem = Problem::transaction_not_found(ledger, &transaction_id);
    Ok(problem.with(&Absent { refusal, read_at: at.into() }).into_response())
}
