//! The error that the console sends to a browser, with its HTTP status.

use http::StatusCode;
use jangbu_client::{ClientError, reason};
use jangbu_cluster::connection;
use jangbu_program::failure::{Failure, Kind};
use serde::Serialize;

/// The reason why a request has failed, which the browser shows to its user.
#[derive(Debug, Serialize)]
pub(crate) struct Problem {
    #[serde(skip)]
    pub(crate) status: StatusCode,
    /// The kind of failure: `sign_in`, `no_token`, `denied`, `suspended`, `absent`, `unavailable`, `busy`, `too_long`
    /// or `error`.
    kind: &'static str,
    message: String,
}

impl Problem {
    pub(crate) fn new(status: StatusCode, kind: &'static str, message: impl Into<String>) -> Problem {
        Problem { status, kind, message: message.into() }
    }

    pub(crate) fn malformed(message: impl Into<String>) -> Problem {
        Problem::new(StatusCode::BAD_REQUEST, "error", message)
    }

    pub(crate) fn absent() -> Problem {
        Problem::new(
            StatusCode::NOT_FOUND,
            "absent",
            "no record with this id was found, or you don't have access to its ledger",
        )
    }
}

impl From<Failure> for Problem {
    fn from(failure: Failure) -> Problem {
        let (status, kind) = match failure.kind {
            Kind::Denied => (StatusCode::FORBIDDEN, "denied"),
            Kind::Unavailable => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
            Kind::Usage => (StatusCode::BAD_REQUEST, "error"),
            _ => (StatusCode::BAD_GATEWAY, "error"),
        };
        Problem::new(status, kind, failure.message)
    }
}

impl From<ClientError> for Problem {
    fn from(error: ClientError) -> Problem {
        const NO_LONGER_VALID: [&str; 3] = [reason::NO_IDENTITY, reason::IDENTITY_EXPIRED, reason::IDENTITY_REVOKED];
        match &error {
            ClientError::NotAllowed { reason, message } if NO_LONGER_VALID.contains(&reason.as_str()) => {
                Problem::new(StatusCode::UNAUTHORIZED, "sign_in", message)
            }
            _ if is_suspended(&error) => Problem::new(StatusCode::FORBIDDEN, "suspended", error.to_string()),
            ClientError::HistoryChanged { .. } => {
                Problem::new(StatusCode::CONFLICT, "history_changed", error.to_string())
            }
            _ => connection::failure(error).into(),
        }
    }
}

/// Returns whether a read has failed because an operator has suspended the caller's identity.
pub(crate) fn is_suspended(error: &ClientError) -> bool {
    matches!(error, ClientError::Unavailable { reason, .. } if reason == reason::SUSPENDED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suspended_identity_is_not_reported_as_an_outage() {
        let kind = |reason: &str| {
            let error = ClientError::Unavailable { reason: reason.into(), message: String::new() };
            Problem::from(error).kind
        };
        assert_eq!(kind(reason::SUSPENDED), "suspended");
        assert_eq!(kind(reason::NO_LEADER), "unavailable");
    }
}
