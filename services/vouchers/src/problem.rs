//! Errors of the HTTP API, in the form of the ledger's own (`docs/reference/http.md`): problem details with a `reason`,
//! and whether anything was done.

use std::time::Duration;

use axum::{
    http::{
        HeaderValue, StatusCode,
        header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE},
    },
    response::{IntoResponse, Response},
};
use jangbu_client::{ClientError, reason};
use serde::Serialize;
use serde_json::json;

use crate::service::Failure;

const RETRY: Duration = Duration::from_secs(1);

/// An error response.
#[derive(Debug)]
pub struct Problem {
    status: StatusCode,
    reason: String,
    detail: String,
    done: Done,
    retry_after: Option<Duration>,
}

/// What a failed call says about its operation.
#[derive(Debug, Serialize)]
#[serde(rename_all = "snake_case")]
enum Done {
    /// This call did nothing, and says nothing about earlier calls.
    No,
    /// The operation was refused, or its id was used before.
    NotByThisCall,
    /// The outcome is unknown, and the caller must retry with the same id.
    Perhaps,
}

impl Problem {
    fn new(status: StatusCode, reason: &str, detail: impl ToString, done: Done) -> Self {
        Self { status, reason: reason.into(), detail: detail.to_string(), done, retry_after: None }
    }

    /// Reports invalid input. `what` names the field.
    pub fn malformed(what: &str, error: impl ToString) -> Self {
        let detail = format!("{what}: {}", error.to_string());
        Self::new(StatusCode::BAD_REQUEST, reason::MALFORMED, detail, Done::No)
    }

    /// Reports a body that hasn't arrived. The status isn't 400, which a caller takes as final: a retry may succeed.
    pub fn incomplete_body() -> Self {
        let detail = "the request body was truncated or didn't arrive in time";
        Self::new(StatusCode::REQUEST_TIMEOUT, "INCOMPLETE_BODY", detail, Done::No).retry_after(RETRY)
    }

    /// Reports that the gateway's token or the actor is missing.
    pub fn unauthenticated(detail: &str) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, reason::NO_IDENTITY, detail, Done::No)
    }

    pub fn forbidden(detail: &str) -> Self {
        Self::new(StatusCode::FORBIDDEN, "FORBIDDEN", detail, Done::No)
    }

    /// Reports that the request was approved in another sign-in than the one in which it has arrived.
    pub fn session_changed() -> Self {
        let detail = "Voucher-Approved-By: is missing, or names another person or an earlier sign-in";
        Self::new(StatusCode::CONFLICT, "SESSION_CHANGED", detail, Done::No)
    }

    pub fn not_json() -> Self {
        Self::new(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            reason::MALFORMED,
            "Content-Type: must be application/json",
            Done::No,
        )
    }

    pub fn not_found(detail: &str) -> Self {
        Self::new(StatusCode::NOT_FOUND, "NOT_FOUND", detail, Done::No)
    }

    /// Reports that too many requests are in progress.
    pub fn overloaded() -> Self {
        let detail = "too many requests are in progress";
        Self::new(StatusCode::TOO_MANY_REQUESTS, reason::OVERLOADED, detail, Done::No).retry_after(RETRY)
    }

    /// Reports that no node has answered since the service's start.
    pub fn starting() -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "UNAVAILABLE", "the ledger hasn't responded yet", Done::No)
            .retry_after(RETRY)
    }

    fn retry_after(self, delay: Duration) -> Self {
        Self { retry_after: Some(delay), ..self }
    }
}

impl From<Failure> for Problem {
    /// Chooses the response to a failure. Details that callers must not learn are left out of it.
    fn from(failure: Failure) -> Self {
        let detail = match &failure {
            // The client library's messages name nodes and credentials.
            Failure::Ledger(_) => "the call to the ledger didn't complete".into(),
            Failure::PartlyDone(_) => "the operation is partially complete; its next step failed".into(),
            other => other.to_string(),
        };
        if let Failure::Ledger(ClientError::NotAllowed { message, .. }) = &failure {
            tracing::warn!(cause = %message, "the ledger refused a call");
        }

        let new = |status, reason: &str, done| Self::new(status, reason, &detail, done);
        let unavailable = |reason: &str| new(StatusCode::SERVICE_UNAVAILABLE, reason, Done::No).retry_after(RETRY);
        let unknown = || new(StatusCode::GATEWAY_TIMEOUT, reason::OUTCOME_UNKNOWN, Done::Perhaps);
        match failure {
            Failure::Forbidden(why) => Self::forbidden(why),
            Failure::Invalid { field, reason } => Self::malformed(field, reason),
            Failure::Refused(refusal) => new(StatusCode::UNPROCESSABLE_ENTITY, refusal.reason, Done::NotByThisCall),
            Failure::Conflict(reason) => new(StatusCode::CONFLICT, reason, Done::NotByThisCall),
            Failure::NotFound => new(StatusCode::NOT_FOUND, "NOT_FOUND", Done::No),
            Failure::Declined(_) => new(StatusCode::UNPROCESSABLE_ENTITY, "declined", Done::NotByThisCall),
            Failure::TooManyAttempts => new(StatusCode::TOO_MANY_REQUESTS, "TOO_MANY_ATTEMPTS", Done::No),
            Failure::TooManyHolds => new(StatusCode::TOO_MANY_REQUESTS, "TOO_MANY_HOLDS", Done::No),
            Failure::Contended => unavailable("CONTENDED"),
            Failure::WrongClock => unavailable("WRONG_CLOCK"),
            Failure::Bank(_) | Failure::PartlyDone(_) => unknown(),
            Failure::Unexpected(_) | Failure::WrongSecret | Failure::NotSetUp => {
                // The detail names ids of the ledger, which no caller may learn.
                tracing::error!(%detail, "an operation failed");
                Self::new(
                    StatusCode::INTERNAL_SERVER_ERROR,
                    reason::INTERNAL,
                    "see the service log for details",
                    Done::Perhaps,
                )
            }
            Failure::Ledger(error) => match error {
                ClientError::InvalidRequest(_) => new(StatusCode::BAD_REQUEST, reason::MALFORMED, Done::No),
                ClientError::Overloaded { retry_after, .. } => {
                    new(StatusCode::TOO_MANY_REQUESTS, reason::OVERLOADED, Done::No).retry_after(retry_after)
                }
                ClientError::Unavailable { reason, .. } | ClientError::NotAllowed { reason, .. } => {
                    let is_from_node = !reason.is_empty() && reason != ClientError::HANDSHAKE_REFUSED;
                    unavailable(if is_from_node { &reason } else { "UNAVAILABLE" })
                }
                ClientError::OutcomeUnknown { .. }
                | ClientError::InvalidReply(_)
                | ClientError::HistoryChanged { .. } => unknown(),
            },
        }
    }
}

impl IntoResponse for Problem {
    /// Renders the problem as JSON, with the headers that ask for a token or a later retry.
    fn into_response(self) -> Response {
        let mut body = json!({
            "type": "about:blank",
            "title": self.status.canonical_reason(),
            "status": self.status.as_u16(),
            "detail": self.detail,
            "reason": self.reason,
            "done": self.done,
        });
        let mut response = (self.status, [(CONTENT_TYPE, "application/problem+json")]).into_response();
        if self.status == StatusCode::UNAUTHORIZED {
            response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        if let Some(delay) = self.retry_after {
            body["retry_after_ms"] = (delay.as_millis() as u64).into();
            let seconds = delay.as_secs_f64().ceil().max(1.0) as u64;
            response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
        }
        *response.body_mut() = body.to_string().into();
        response
    }
}
