//! Encodes HTTP errors as problem details (RFC 9457), with extra fields. In every error, `reason` identifies the cause,
//! and `done` says whether the request may have taken effect.
//!
//! Invariants
//! * If the outcome is unknown or the error is internal, `done` has the value `perhaps`. Such a response never includes
//!   a `Retry-After` header.

use std::time::Duration;

use bytes::Bytes;
use http::{
    HeaderValue, Response, StatusCode,
    header::{ALLOW, CACHE_CONTROL, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE},
};
use jangbu_ledger::{
    CreateAccountStatus, CreateTransferStatus, Name, Step, StepKind, StepResult, StepStatus, TransactionState,
};
use jangbu_proto::{
    Malformed, explain_with_name,
    reason::{self, IDS_MAX},
};
use jangbu_transport::BodyError;
use serde::Serialize;
use serde_json::{Map, Value};

use super::routes::NoRoute;
use crate::{
    error::CallError,
    service::{EventOutcome, EventStatus},
};

/// There is no such account, transfer, transaction or route.
pub(super) const NOT_FOUND: &str = "NOT_FOUND";

/// A client that finds no node ready may come back after this time.
const UNAVAILABLE_RETRY: Duration = Duration::from_secs(1);

/// What is known of the request's effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Done {
    No,
    /// This call did nothing; an earlier one with the same id may have.
    NotByThisCall,
    Perhaps,
}

#[derive(Debug, Serialize)]
pub struct Problem {
    #[serde(rename = "type")]
    kind: &'static str,
    title: &'static str,
    #[serde(serialize_with = "as_number")]
    status: StatusCode,
    detail: String,
    reason: &'static str,
    /// The id in the request's path.
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    field: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ids: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    retry_after_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    limit: Option<&'static str>,
    done: Done,
    /// What the response would have held otherwise, such as `read_at`.
    #[serde(flatten)]
    more: Map<String, Value>,
    #[serde(skip)]
    retry_after: Option<Duration>,
    #[serde(skip)]
    allowed: Option<String>,
}

fn as_number<S: serde::Serializer>(status: &StatusCode, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_u16(status.as_u16())
}

/// Returns advice to append to the name of a status, or an empty string if the name says enough.
fn explanation(status: EventStatus) -> &'static str {
    use CreateTransferStatus as Status;
    use EventStatus::{Account, Transfer};
    match status {
        Transfer(Status::AmountMustBeZero) => "; a control transfer doesn't move money: specify a limit in `limit`",
        Transfer(Status::AccountHasNoLimit) => {
            "; only an account with a `…_must_not_exceed_…` flag can have an overdraft limit"
        }
        Transfer(Status::AccountNotFreezable) => {
            "; a freeze blocks debits, but an account with `credits_must_not_exceed_debits` spends through credits: \
             close the account instead"
        }
        Transfer(Status::OriginalNotFound) => "; `original_id` doesn't refer to an existing transfer",
        Transfer(Status::OriginalDiffers) => {
            "; a refund must use the same ledger as the original transfer, with the accounts swapped"
        }
        Transfer(Status::OriginalNotRefundable) => {
            "; specify a single-phase transfer, or the transfer that posted a pending transfer"
        }
        Transfer(Status::ExceedsRefundableAmount) => {
            "; see `refunded` on the original transfer for the amount already refunded"
        }
        Transfer(Status::BelongsToTransaction) => {
            "; capture, void or refund the transaction instead of one of its legs"
        }
        Transfer(Status::DebitAccountFrozen) => "; once the account is unfrozen, retry with a new id",
        Account(CreateAccountStatus::ImportedEventTimestampMustNotRegress)
        | Transfer(Status::ImportedEventTimestampMustNotRegress) => {
            "; an imported record must be newer than all records of the same kind in the cluster, and a transfer must \
             also be newer than the last expiry"
        }
        _ => "",
    }
}

/// Returns a sentence that says why a step had no effect, and how to go on. `account_name` is the name of the
/// refusal's account, or is empty.
fn step_explanation(step: &Step, result: &StepResult, account_name: &str) -> String {
    let Some(refusal) = &result.refusal else {
        if result.booked
            && let Some(state) = result.state
        {
            let meaning = match state {
                TransactionState::Posted if step.kind() == StepKind::Capture => {
                    "a tip or an extra charge needs its own transaction"
                }
                TransactionState::Posted => "GET the transaction to see the amounts paid and refunded",
                TransactionState::Held => "nothing has been paid yet, so capture or void it",
                TransactionState::Voided | TransactionState::Expired => "nothing is paid or reserved",
            };
            return format!(
                "the step was already booked with a different body, and the transaction is {}: {meaning}",
                state.name()
            );
        }
        return format!("the step was refused: {}", result.status);
    };
    let mut detail = explain_with_name(result.status, refusal, account_name);
    match refusal.next_attempt() {
        Some(next) if !refusal.cause.is_final_state() => {
            detail += &format!("; the refusal is stored for attempt {}", refusal.attempt);
            detail += &format!(": to have the step re-evaluated, resend it with `attempt` {next}");
        }
        _ => detail += "; no further attempt can succeed",
    }
    detail
}

/// Explains why the group of linked steps at the start of `results` had no effect.
fn group_explanation(steps: &[Step], results: &[StepResult], account_name: &str) -> String {
    let first = &results[0];
    match first.status {
        StepStatus::ExistsWithDifferentBody => {
            "all linked steps were already booked, at least one with a different body: see `results`".to_owned()
        }
        StepStatus::StepAlreadyBooked => {
            let index = results.iter().position(|result| result.booked).unwrap_or_default();
            format!("another request has booked steps[{index}], so its group can never be booked: see `results`")
        }
        _ => {
            let index = first.refusal.as_ref().and_then(|refusal| refusal.step_index).unwrap_or_default();
            format!(
                "steps[{index}] and its linked steps: {}",
                step_explanation(&steps[usize::from(index)], first, account_name)
            )
        }
    }
}

impl Problem {
    fn new(status: StatusCode, reason: &'static str, detail: impl Into<String>, done: Done) -> Self {
        Self {
            kind: "about:blank",
            title: status.canonical_reason().unwrap_or_default(),
            status,
            detail: detail.into(),
            reason,
            id: None,
            field: None,
            ids: Vec::new(),
            retry_after_ms: None,
            limit: None,
            done,
            more: Map::new(),
            retry_after: None,
            allowed: None,
        }
    }

    pub fn malformed(status: StatusCode, malformed: Malformed) -> Self {
        let detail = malformed.to_string();
        Self { field: Some(malformed.field), ..Self::new(status, reason::MALFORMED, detail, Done::No) }
    }

    pub fn not_found(what: &str, id: u128) -> Self {
        Self::new(StatusCode::NOT_FOUND, NOT_FOUND, format!("{what} {id} not found"), Done::No).about(id)
    }

    /// Returns the problem for an event that the rules refuse: 409 if its id is already used, and 422 otherwise.
    pub fn refused(outcome: &EventOutcome) -> Self {
        let status = outcome.status;
        let (code, detail) = if let Some(field) = status.differing_field() {
            let field = if field == "text" { "reference` or `memo" } else { field };
            let detail =
                format!("the id already exists with a different `{field}`: to create a new record, use a new id");
            (StatusCode::CONFLICT, detail)
        } else if status == EventStatus::Transfer(CreateTransferStatus::IdAlreadyFailed) {
            let detail = "an earlier attempt with this id was refused, and the id can't be reused: retry with a new id";
            (StatusCode::CONFLICT, detail.to_owned())
        } else {
            let detail = format!("the ledger refused the request: {}{}", status.name(), explanation(status));
            (StatusCode::UNPROCESSABLE_ENTITY, detail)
        };
        Self::new(code, status.name(), detail, Done::NotByThisCall)
    }

    /// Returns the problem for a request whose events were all refused. The status of `cause` becomes its reason.
    pub fn all_refused(cause: &EventOutcome) -> Self {
        let detail = format!(
            "the ledger refused every event in the request: {}{}",
            cause.status.name(),
            explanation(cause.status)
        );
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, cause.status.name(), detail, Done::NotByThisCall)
    }

    /// Returns the problem for a step that had no effect.
    pub fn step_refused(step: &Step, result: &StepResult, account_name: &str) -> Self {
        Self::of_step_status(result.status, step_explanation(step, result, account_name))
    }

    /// Returns the problem for a repeated hold whose funds are no longer reserved.
    pub fn hold_ended(result: &StepResult) -> Self {
        let detail = match result.state {
            Some(TransactionState::Voided) => "the hold was voided, so nothing is paid or reserved",
            Some(TransactionState::Expired) => "the hold has expired, so nothing is paid or reserved",
            _ => "the hold was already captured, so nothing is reserved: don't charge or fulfil it again",
        };
        Self::new(StatusCode::CONFLICT, result.status.name(), detail.to_owned(), Done::NotByThisCall)
    }

    /// Returns the problem for a request in which no step had an effect. It explains the first step or group.
    pub fn all_steps_refused(steps: &[Step], results: &[StepResult], account_name: &str) -> Self {
        let explanation = match steps[0].linked {
            true => group_explanation(steps, results, account_name),
            false => format!("steps[0]: {}", step_explanation(&steps[0], &results[0], account_name)),
        };
        Self::of_step_status(results[0].status, format!("no step took effect; {explanation}"))
    }

    /// Returns a problem with 409 if a key or an attempt is used already, and with 422 otherwise.
    fn of_step_status(status: StepStatus, detail: String) -> Self {
        let code = match status {
            StepStatus::ExistsWithDifferentBody | StepStatus::StepAlreadyBooked | StepStatus::AttemptAlreadyRefused => {
                StatusCode::CONFLICT
            }
            _ => StatusCode::UNPROCESSABLE_ENTITY,
        };
        Self::new(code, status.name(), detail, Done::NotByThisCall)
    }

    pub fn transaction_not_found(ledger: u32, transaction_id: &Name) -> Self {
        let detail = format!("transaction {transaction_id} not found in ledger {ledger}");
        Self::new(StatusCode::NOT_FOUND, NOT_FOUND, detail, Done::No).about_transaction(transaction_id)
    }

    /// Names the transaction in the request's path, as [`Problem::about`] names a record.
    pub fn about_transaction(mut self, transaction_id: &Name) -> Self {
        self.more.insert("transaction_id".to_owned(), transaction_id.as_str().into());
        self
    }

    /// Names the id in the request's path, so that a client can tell this error from that of another request.
    pub fn about(self, id: u128) -> Self {
        Self { id: Some(id.to_string()), ..self }
    }

    /// Adds what the response would have held otherwise, except `status`, which in a problem is the HTTP status code.
    pub fn with(mut self, more: &impl Serialize) -> Self {
        if let Ok(Value::Object(more)) = serde_json::to_value(more) {
            self.more.extend(more);
            self.more.remove("status");
        }
        self
    }

    fn retry_after(self, delay: Duration) -> Self {
        Self { retry_after: Some(delay), ..self }
    }

    pub fn into_response(self) -> Response<Bytes> {
        let body = serde_json::to_vec(&self).expect("it is plain data");
        let mut response = Response::new(Bytes::from(body));
        *response.status_mut() = self.status;
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        if let Some(delay) = self.retry_after {
            headers.insert(RETRY_AFTER, HeaderValue::from(delay.as_millis().div_ceil(1_000).max(1) as u64));
        }
        if let Some(allowed) = self.allowed.and_then(|allowed| HeaderValue::try_from(allowed).ok()) {
            headers.insert(ALLOW, allowed);
        }
        if self.status == StatusCode::UNAUTHORIZED {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response
    }
}

impl From<CallError> for Problem {
    fn from(error: CallError) -> Self {
        let detail = error.to_string();
        let new = |status, reason, done| Self::new(status, reason, detail.clone(), done);
        match error {
            CallError::Malformed(malformed) => malformed.into(),
            CallError::Overloaded { retry_after, .. } | CallError::TenantLookups { retry_after } => {
                let problem = new(StatusCode::TOO_MANY_REQUESTS, reason::OVERLOADED, Done::No).retry_after(retry_after);
                let limit = matches!(error, CallError::TenantLookups { .. }).then_some(reason::TENANT_LOOKUPS);
                Self { retry_after_ms: Some(retry_after.as_millis() as u64), limit, ..problem }
            }
            // Clients retry 429 and 5xx, which is useless until an operator has made room.
            CallError::Precondition { reason: limit @ (reason::QUOTA_EXCEEDED | reason::LOW_DISK_SPACE), .. } => {
                new(StatusCode::FORBIDDEN, limit, Done::No)
            }
            // A retry is useless here too, and 400 is the usual HTTP code for gRPC's FAILED_PRECONDITION.
            CallError::Precondition { reason: cause @ (reason::WRONG_VERSION | reason::REFUSED), .. } => {
                new(StatusCode::BAD_REQUEST, cause, Done::No)
            }
            CallError::Unavailable { reason, .. } | CallError::Precondition { reason, .. } => {
                new(StatusCode::SERVICE_UNAVAILABLE, reason, Done::No).retry_after(UNAVAILABLE_RETRY)
            }
            CallError::HistoryChanged { last_common } => new(StatusCode::CONFLICT, reason::HISTORY_CHANGED, Done::No)
                .with(&serde_json::json!({ "last_common": last_common.to_string() })),
            CallError::WrongCluster { cluster_id } => {
                new(StatusCode::PRECONDITION_FAILED, reason::WRONG_CLUSTER, Done::No)
                    .with(&serde_json::json!({ "cluster_id": cluster_id.to_string() }))
            }
            CallError::NotProposed => {
                new(StatusCode::SERVICE_UNAVAILABLE, reason::NOT_PROPOSED, Done::No).retry_after(UNAVAILABLE_RETRY)
            }
            CallError::OutcomeUnknown { ids } => {
                let ids = ids.iter().take(IDS_MAX).map(u128::to_string).collect();
                Self { ids, ..new(StatusCode::GATEWAY_TIMEOUT, reason::OUTCOME_UNKNOWN, Done::Perhaps) }
            }
            CallError::Unauthenticated { reason, .. } => new(StatusCode::UNAUTHORIZED, reason, Done::No),
            CallError::Denied { reason, .. } => new(StatusCode::FORBIDDEN, reason, Done::No),
            CallError::PeerRefused { .. } => new(StatusCode::FORBIDDEN, reason::NOT_A_MEMBER, Done::No),
            CallError::Internal { .. } => new(StatusCode::INTERNAL_SERVER_ERROR, reason::INTERNAL, Done::Perhaps),
        }
    }
}

impl From<Malformed> for Problem {
    fn from(malformed: Malformed) -> Self {
        Self::malformed(StatusCode::BAD_REQUEST, malformed)
    }
}

impl From<BodyError> for Problem {
    fn from(error: BodyError) -> Self {
        let status = match &error {
            BodyError::TooLarge { .. } => StatusCode::PAYLOAD_TOO_LARGE,
            BodyError::TimedOut(_) => StatusCode::REQUEST_TIMEOUT,
            BodyError::Broken(_) => StatusCode::BAD_REQUEST,
        };
        Self { field: Some("body".into()), ..Self::new(status, reason::MALFORMED, error.to_string(), Done::No) }
    }
}

impl From<NoRoute> for Problem {
    fn from(no_route: NoRoute) -> Self {
        const SEE: &str = "see /v1/openapi.json for the available routes";
        match no_route {
            NoRoute::UnknownPath => {
                Self::new(StatusCode::NOT_FOUND, reason::MALFORMED, format!("unknown path; {SEE}"), Done::No)
            }
            NoRoute::WrongMethod { allowed } => {
                let detail = format!("this path supports only {allowed}; {SEE}");
                let problem = Self::new(StatusCode::METHOD_NOT_ALLOWED, reason::MALFORMED, detail, Done::No);
                Self { allowed: Some(allowed), ..problem }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(error: CallError) -> (u16, Value, bool) {
        let response = Problem::from(error).into_response();
        let has_retry_after = response.headers().contains_key(RETRY_AFTER);
        (response.status().as_u16(), serde_json::from_slice(response.body()).expect("JSON"), has_retry_after)
    }

    #[test]
    fn an_unknown_outcome_is_reported_without_a_retry_delay() {
        let (status, body, has_retry_after) = problem(CallError::OutcomeUnknown { ids: vec![7, u128::MAX] });
        assert_eq!((status, &body["done"], has_retry_after), (504, &Value::from("perhaps"), false));
        assert_eq!(body["ids"], serde_json::json!(["7", u128::MAX.to_string()]));
        let (status, body, has_retry_after) = problem(CallError::internal("a bug"));
        assert_eq!((status, &body["done"], has_retry_after), (500, &Value::from("perhaps"), false));
    }

    #[test]
    fn an_unavailable_error_reports_that_nothing_was_done() {
        let errors = [
            (CallError::Malformed(Malformed::new("transfers[0].code", "is wrong")), 400, "MALFORMED"),
            (CallError::Overloaded { what: "calls", retry_after: Duration::from_millis(40) }, 429, "OVERLOADED"),
            (CallError::unavailable(reason::NO_LEADER, ""), 503, "NO_LEADER"),
            (CallError::NotProposed, 503, "NOT_PROPOSED"),
            (CallError::unauthenticated(reason::NO_IDENTITY, ""), 401, "NO_IDENTITY"),
            (CallError::denied(reason::ROLE_MISSING, ""), 403, "ROLE_MISSING"),
            (CallError::precondition(reason::QUOTA_EXCEEDED, ""), 403, "QUOTA_EXCEEDED"),
            (CallError::precondition(reason::LOW_DISK_SPACE, ""), 403, "LOW_DISK_SPACE"),
        ];
        for (error, code, reason) in errors {
            let (status, problem, has_retry_after) = problem(error);
            assert_eq!(
                (status, &problem["done"], &problem["reason"]),
                (code, &Value::from("no"), &Value::from(reason))
            );
            assert_eq!(has_retry_after, matches!(code, 429 | 503), "{reason}");
            assert_eq!(problem["status"], code);
            assert!(!problem.as_object().unwrap().values().any(Value::is_null), "{problem}");
        }
    }

    #[test]
    fn only_the_limit_on_a_tenants_lookups_is_named() {
        let retry_after = Duration::ZERO;
        let errors = [CallError::TenantLookups { retry_after }, CallError::Overloaded { what: "calls", retry_after }];
        assert_eq!(errors.map(|error| problem(error).1["limit"].clone()), [Value::from("tenant_lookups"), Value::Null]);
    }

    #[test]
    fn a_refusal_by_the_rules_is_a_conflict_only_where_the_id_is_taken() {
        let status = |status| {
            Problem::refused(&EventOutcome { status: EventStatus::Transfer(status), timestamp: 1 }).status.as_u16()
        };
        assert_eq!(status(CreateTransferStatus::ExistsWithDifferentAmount), 409);
        assert_eq!(status(CreateTransferStatus::IdAlreadyFailed), 409);
        assert_eq!(status(CreateTransferStatus::ExceedsCredits), 422);
        assert_eq!(status(CreateTransferStatus::LinkedEventChainOpen), 422);
    }
}
