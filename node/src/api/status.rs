//! Converts call errors to gRPC statuses, using the standard `google.rpc` error details (`proto::reason`).

use jangbu_proto::reason;
use tonic::{Code, Status};

use crate::{error::CallError, telemetry::traces::SpanError};

pub fn code(error: &CallError) -> Code {
    match error {
        CallError::Malformed(_) => Code::InvalidArgument,
        CallError::Overloaded { .. } | CallError::TenantLookups { .. } => Code::ResourceExhausted,
        CallError::Unavailable { .. } => Code::Unavailable,
        CallError::NotProposed | CallError::OutcomeUnknown { .. } => Code::DeadlineExceeded,
        CallError::Unauthenticated { .. } => Code::Unauthenticated,
        CallError::Denied { .. } | CallError::PeerRefused { .. } => Code::PermissionDenied,
        CallError::Precondition { .. } | CallError::HistoryChanged { .. } | CallError::WrongCluster { .. } => {
            Code::FailedPrecondition
        }
        CallError::Internal { .. } => Code::Internal,
    }
}

/// Returns what the span of a failed call records, whichever protocol the call came by.
pub fn span_error(error: &CallError) -> SpanError {
    let code = code(error);
    SpanError { code: code as i32, description: code.description() }
}

pub fn to_status(error: CallError) -> Status {
    let code = code(&error);
    let message = error.to_string();
    match error {
        CallError::Malformed(malformed) => reason::malformed(&malformed),
        CallError::Overloaded { retry_after, .. } => reason::overloaded(message, retry_after),
        CallError::TenantLookups { retry_after } => {
            reason::limit_exceeded(reason::TENANT_LOOKUPS, message, retry_after)
        }
        CallError::HistoryChanged { last_common } => reason::history_changed(message, last_common),
        CallError::WrongCluster { cluster_id } => reason::wrong_cluster(message, cluster_id),
        CallError::NotProposed => reason::status(code, reason::NOT_PROPOSED, message),
        CallError::OutcomeUnknown { ids } => reason::outcome_unknown(message, ids.into_iter()),
        CallError::Unavailable { reason, .. }
        | CallError::Unauthenticated { reason, .. }
        | CallError::Denied { reason, .. }
        | CallError::Precondition { reason, .. } => reason::status(code, reason, message),
        CallError::PeerRefused { reason, notice, .. } => reason::peer_refused(reason, message, &notice),
        CallError::Internal { .. } => reason::status(code, reason::INTERNAL, message),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use jangbu_proto::Malformed;

    use super::*;

    #[test]
    fn the_limit_on_a_tenants_lookups_is_an_overload_with_a_name() {
        let details = reason::details(&to_status(CallError::TenantLookups { retry_after: Duration::ZERO }));
        assert_eq!(details.reason, reason::OVERLOADED);
        assert_eq!(details.limit.as_deref(), Some(reason::TENANT_LOOKUPS));
    }

    #[test]
    fn metrics_name_an_error_as_its_status_does() {
        let errors = [
            CallError::Malformed(Malformed::new("field", "is missing")),
            CallError::Overloaded { what: "calls", retry_after: Duration::ZERO },
            CallError::unavailable(reason::NO_LEADER, ""),
            CallError::NotProposed,
            CallError::outcome_unknown(),
            CallError::unauthenticated(reason::NO_IDENTITY, ""),
            CallError::denied(reason::ROLE_MISSING, ""),
            CallError::precondition(reason::LAGGING, ""),
            CallError::internal(""),
        ];
        for error in errors {
            let kind = error.kind();
            assert_eq!(format!("{:?}", to_status(error).code()), kind);
        }
    }
}
