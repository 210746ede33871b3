//! The error reasons of all calls, and their encoding in a gRPC status.
//!
//! The gRPC code gives the kind of error to clients in any language; `ErrorInfo.reason` gives the exact one, by which
//! our own client decides what to do. What the rules of the ledger refuse is not an error: it is a status inside an OK
//! reply.
//!
//! | code                | reasons                                                | done? | what to do                |
//! |---------------------|--------------------------------------------------------|-------|---------------------------|
//! | INVALID_ARGUMENT    | MALFORMED (with BadRequest)                            | no    | correct the request       |
//! | RESOURCE_EXHAUSTED  | OVERLOADED (with RetryInfo)                            | no    | retry after the delay     |
//! | UNAVAILABLE         | NO_LEADER, NO_QUORUM, NOT_LEADER, STALE, NOT_READY,    | no    | retry, here or at another |
//! |                     | SHUTTING_DOWN, FENCED, READ_REPLICA, SUSPENDED,        |       | node                      |
//! |                     | STATE_DAMAGED                                          |       |                           |
//! | DEADLINE_EXCEEDED   | NOT_PROPOSED                                           | no    | retry                     |
//! | DEADLINE_EXCEEDED   | OUTCOME_UNKNOWN (with the ids)                         | maybe | retry with the same ids   |
//! | UNAUTHENTICATED     | NO_IDENTITY, IDENTITY_EXPIRED, IDENTITY_REVOKED        | no    | use another certificate   |
//! |                     |                                                        |       | or token                  |
//! | PERMISSION_DENIED   | WRONG_CLUSTER, WRONG_NODE, WRONG_INCARNATION,          | no    | an operator must look     |
//! |                     | NOT_A_MEMBER (between nodes, with a StopNotice)        |       |                           |
//! | PERMISSION_DENIED   | ROLE_MISSING, LEDGER_NOT_GRANTED                       | no    | ask for the grant         |
//! | FAILED_PRECONDITION | ALREADY_INITIALIZED, NOT_INITIALIZED, NODE_IN_USE,     | no    | the message says          |
//! |                     | UNKNOWN_NODE, MEMBERSHIP_BUSY, LAGGING, NO_QUORUM_LEFT,|       |                           |
//! |                     | GONE_BY, HISTORY_DIFFERS, SNAPSHOT_UNUSABLE,           |       |                           |
//! |                     | WRONG_VERSION, REFUSED                                 |       |                           |
//! | FAILED_PRECONDITION | QUOTA_EXCEEDED, LOW_DISK_SPACE                         | no    | an operator must make room|
//! | FAILED_PRECONDITION | HISTORY_CHANGED (with the last common event)           | no    | an operator must look     |
//! | FAILED_PRECONDITION | WRONG_CLUSTER (with the node's cluster id)             | no    | see `cluster_id`          |
//! | INTERNAL            | INTERNAL                                               | maybe | an operator must look     |
//! | any                 | none: from a gRPC library or a proxy                   | maybe | retry with the same ids   |
//!
//! Invariants
//! * After a proposal was sent, no error says that nothing happened: it is OUTCOME_UNKNOWN (or INTERNAL).
//! * The same error has the same bytes: no map of random order is encoded.
//!
//! Not here: which error of a node gets which reason (`node/src/api/status.rs`).

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use jangbu_ledger::{CreateTransferStatus, Cursor};
use prost::Message;
use prost_types::Any;
use tonic::{Code, Status};
use tonic_types::pb;

use crate::{Malformed, cluster, cluster_id::ClusterId, jangbu::v1};

/// Defines a constant for each reason, whose value is its own name, and the list of all reasons.
macro_rules! reasons {
    ($($(#[$doc:meta])* $reason:ident,)+) => {
        $($(#[$doc])* pub const $reason: &str = stringify!($reason);)+

        /// All reasons that this module defines.
        pub const ALL: &[&str] = &[$($reason),+];
    };
}

reasons! {
    /// The request can't be decoded, or breaks a limit.
    MALFORMED,

    /// The node has more load than capacity.
    OVERLOADED,

    /// The request would create more accounts, or pending transfers with a timeout, than a quota allows.
    QUOTA_EXCEEDED,
    /// No quorum has the disk space for new accounts and transfers.
    LOW_DISK_SPACE,

    /// A cursor names a change event that the cluster doesn't have: a restore has removed it, or it is of another
    /// cluster.
    HISTORY_CHANGED,

    /// No leader is known.
    NO_LEADER,
    /// The leader can't reach a quorum, and so can't be sure that it still leads.
    NO_QUORUM,
    /// This replica isn't the leader (between replicas only; clients may call any node).
    NOT_LEADER,
    /// This replica is staler than the read allows.
    STALE,
    /// This node is still starting, or in no cluster yet.
    NOT_READY,
    /// This node is shutting down.
    SHUTTING_DOWN,
    /// This replica has taken itself out of service because it can't be trusted.
    FENCED,
    /// This node is a read replica, which takes no writes and no administration.
    READ_REPLICA,
    /// An operator has suspended the cluster's writes, or the caller's identity.
    SUSPENDED,
    /// A verification has found that this replica's state is damaged (for operators only).
    STATE_DAMAGED,

    /// The deadline passed before the request was proposed.
    NOT_PROPOSED,
    /// The request was proposed, and may or may not have been applied.
    OUTCOME_UNKNOWN,

    /// The sender belongs to another cluster, or has named another one in its request.
    WRONG_CLUSTER,
    /// The message is addressed to another node.
    WRONG_NODE,
    /// The sender's data directory isn't the one that joined the cluster: the node was wiped or replaced.
    WRONG_INCARNATION,
    /// The sender isn't a member of the cluster.
    NOT_A_MEMBER,

    /// The client has neither a valid certificate nor a valid token.
    NO_IDENTITY,
    /// The client's certificate or token has expired.
    IDENTITY_EXPIRED,
    /// The client's token was revoked.
    IDENTITY_REVOKED,
    /// The client has none of the roles that the call requires.
    ROLE_MISSING,
    /// The client has no access to this ledger.
    LEDGER_NOT_GRANTED,

    /// The node is in a cluster already.
    ALREADY_INITIALIZED,
    /// The node is in no cluster yet.
    NOT_INITIALIZED,
    /// The node to be added belongs to a cluster, or its id was used before.
    NODE_IN_USE,
    /// No member has this id.
    UNKNOWN_NODE,
    /// Another change of the membership is in progress.
    MEMBERSHIP_BUSY,
    /// The node hasn't caught up yet.
    LAGGING,
    /// Too few voters would remain.
    NO_QUORUM_LEFT,
    /// The requested log index is no longer available.
    GONE_BY,
    /// The log has another entry at the caller's index, or the whole cluster's log ends before that index.
    HISTORY_DIFFERS,

    /// The cluster's version doesn't support this yet, or a node's binary doesn't support the cluster's version.
    WRONG_VERSION,

    /// An administrative action was refused; the message says why.
    REFUSED,

    /// The files of a snapshot arrived intact, but its state can't be opened (between replicas only).
    SNAPSHOT_UNUSABLE,

    /// The node failed because of a bug.
    INTERNAL,
}

/// The value of `ErrorInfo.domain` in every error that a node sends.
pub const DOMAIN: &str = "jangbu";

/// The `limit` of an OVERLOADED error for a tenant that has exceeded its rate of disk lookups.
pub const TENANT_LOOKUPS: &str = "tenant_lookups";

/// How many ids an OUTCOME_UNKNOWN lists: about 4 KB, well within the limit on headers.
pub const IDS_MAX: usize = 100;

/// Returns the reason that corresponds to an event's status code, if the node didn't admit the event. The codes are the
/// same for accounts and transfers.
pub fn of_not_admitted(status: u32) -> Option<&'static str> {
    match CreateTransferStatus::from_code(status)? {
        CreateTransferStatus::QuotaExceeded => Some(QUOTA_EXCEEDED),
        CreateTransferStatus::LowDiskSpace => Some(LOW_DISK_SPACE),
        _ => None,
    }
}

/// Returns a status with a reason and a message.
pub fn status(code: Code, reason: &str, message: impl Into<String>) -> Status {
    compose(code, message.into(), vec![error_info(reason, BTreeMap::new())])
}

/// Returns the status INVALID_ARGUMENT, with the field in BadRequest.
pub fn malformed(malformed: &Malformed) -> Status {
    let violation = pb::bad_request::FieldViolation {
        field: malformed.field.clone(),
        description: malformed.reason.clone(),
        ..Default::default()
    };
    let bad_request = pb::BadRequest { field_violations: vec![violation] };
    let details = vec![error_info(MALFORMED, BTreeMap::new()), any(BAD_REQUEST, &bad_request)];
    compose(Code::InvalidArgument, malformed.to_string(), details)
}

/// Returns the status PERMISSION_DENIED for a peer, with the notice that tells the peer whether it must stop.
pub fn peer_refused(reason: &str, message: impl Into<String>, notice: &cluster::v1::StopNotice) -> Status {
    let details = vec![error_info(reason, BTreeMap::new()), any(STOP_NOTICE, notice)];
    compose(Code::PermissionDenied, message.into(), details)
}

/// Returns the status FAILED_PRECONDITION, with the cursor in ErrorInfo's metadata.
pub fn history_changed(message: impl Into<String>, last_common: Cursor) -> Status {
    let metadata = BTreeMap::from([(LAST_COMMON.to_owned(), last_common.to_string())]);
    compose(Code::FailedPrecondition, message.into(), vec![error_info(HISTORY_CHANGED, metadata)])
}

/// Returns the status FAILED_PRECONDITION, with the id of the node's cluster in ErrorInfo's metadata.
pub fn wrong_cluster(message: impl Into<String>, cluster_id: ClusterId) -> Status {
    let metadata = BTreeMap::from([(CLUSTER_ID.to_owned(), cluster_id.to_string())]);
    compose(Code::FailedPrecondition, message.into(), vec![error_info(WRONG_CLUSTER, metadata)])
}

/// Returns the status RESOURCE_EXHAUSTED, with the delay in RetryInfo.
pub fn overloaded(message: impl Into<String>, retry_after: Duration) -> Status {
    overloaded_with(message.into(), retry_after, BTreeMap::new())
}

/// Returns the status of [`overloaded`], with the name of the exceeded limit in ErrorInfo's metadata.
pub fn limit_exceeded(limit: &str, message: impl Into<String>, retry_after: Duration) -> Status {
    let metadata = BTreeMap::from([(LIMIT.to_owned(), limit.to_owned())]);
    overloaded_with(message.into(), retry_after, metadata)
}

fn overloaded_with(message: String, retry_after: Duration, metadata: BTreeMap<String, String>) -> Status {
    let retry_delay =
        prost_types::Duration { seconds: retry_after.as_secs() as i64, nanos: retry_after.subsec_nanos() as i32 };
    let retry_info = pb::RetryInfo { retry_delay: Some(retry_delay) };
    let details = vec![error_info(OVERLOADED, metadata), any(RETRY_INFO, &retry_info)];
    compose(Code::ResourceExhausted, message, details)
}

/// Returns the status DEADLINE_EXCEEDED, with the ids in ErrorInfo's metadata: `ids_count`, `first_id`, `last_id`, and
/// up to [`IDS_MAX`] of them in `ids`, in the request's order.
pub fn outcome_unknown(message: impl Into<String>, ids: impl ExactSizeIterator<Item = u128> + Clone) -> Status {
    let mut metadata = BTreeMap::from([("ids_count".to_owned(), ids.len().to_string())]);
    if let Some(first) = ids.clone().next() {
        let last = ids.clone().last().expect("there is a first");
        let listed: Vec<String> = ids.take(IDS_MAX).map(|id| id.to_string()).collect();
        metadata.insert("first_id".to_owned(), first.to_string());
        metadata.insert("last_id".to_owned(), last.to_string());
        metadata.insert("ids".to_owned(), listed.join(","));
    }
    compose(Code::DeadlineExceeded, message.into(), vec![error_info(OUTCOME_UNKNOWN, metadata)])
}

/// Converts a status to the form in which a packed stream carries it.
pub fn failure(status: &Status) -> v1::Failure {
    let details = details(status);
    v1::Failure {
        code: status.code() as i32,
        reason: details.reason,
        message: status.message().to_owned(),
        retry_after_ms: details.retry_after.map_or(0, |delay| u32::try_from(delay.as_millis()).unwrap_or(u32::MAX)),
        limit: details.limit.unwrap_or_default(),
    }
}

/// What a status says beyond its code and message.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ErrorDetails {
    /// The reason, which is empty if no node sent the error: a connection broke, or a proxy answered.
    pub reason: String,
    pub retry_after: Option<Duration>,
    /// The name of the exceeded limit, which may come with OVERLOADED.
    pub limit: Option<String>,
    /// The first field that BadRequest names.
    pub field: Option<Malformed>,
    /// The notice that comes with a node's refusal of a peer.
    pub stop_notice: Option<cluster::v1::StopNotice>,
    /// The cursor of the last event that both histories share, which comes with HISTORY_CHANGED.
    pub last_common: Option<Cursor>,
    /// The id of the node's cluster, which comes with WRONG_CLUSTER if the request has named a cluster.
    pub cluster_id: Option<ClusterId>,
}

/// Decodes the details of a status. Those that can't be decoded are left out.
pub fn details(status: &Status) -> ErrorDetails {
    let mut details = ErrorDetails::default();
    let rpc_status = pb::Status::decode(status.details()).unwrap_or_default();
    for detail in rpc_status.details {
        match detail.type_url.as_str() {
            ERROR_INFO => {
                let info = decoded::<ErrorInfo>(&detail).filter(is_ours).unwrap_or_default();
                details.last_common = info.metadata.get(LAST_COMMON).and_then(|cursor| cursor.parse().ok());
                details.cluster_id = info.metadata.get(CLUSTER_ID).and_then(|id| id.parse().ok());
                details.limit = info.metadata.get(LIMIT).cloned();
                details.reason = info.reason;
            }
            RETRY_INFO => details.retry_after = decoded(&detail).and_then(retry_delay),
            BAD_REQUEST => details.field = decoded(&detail).and_then(first_violation),
            STOP_NOTICE => details.stop_notice = decoded(&detail),
            _ => {}
        }
    }
    details
}

/// Returns the status that [`failure`] was made from, without ids.
pub fn status_of_failure(failure: &v1::Failure) -> Status {
    let code = Code::from_i32(failure.code);
    let retry_after = Duration::from_millis(failure.retry_after_ms.into());
    match failure.reason.as_str() {
        OVERLOADED if failure.limit.is_empty() => overloaded(&failure.message, retry_after),
        OVERLOADED => limit_exceeded(&failure.limit, &failure.message, retry_after),
        reason => status(code, reason, &failure.message),
    }
}

fn is_ours(info: &ErrorInfo) -> bool {
    info.domain == DOMAIN
}

fn retry_delay(info: pb::RetryInfo) -> Option<Duration> {
    info.retry_delay.and_then(|delay| delay.try_into().ok())
}

fn first_violation(bad_request: pb::BadRequest) -> Option<Malformed> {
    let violation = bad_request.field_violations.into_iter().next()?;
    Some(Malformed::new(violation.field, violation.description))
}

const LAST_COMMON: &str = "last_common";
const CLUSTER_ID: &str = "cluster_id";
const LIMIT: &str = "limit";

const ERROR_INFO: &str = "type.googleapis.com/google.rpc.ErrorInfo";
const RETRY_INFO: &str = "type.googleapis.com/google.rpc.RetryInfo";
const BAD_REQUEST: &str = "type.googleapis.com/google.rpc.BadRequest";
const STOP_NOTICE: &str = "type.googleapis.com/cluster.v1.StopNotice";

/// A `google.rpc.ErrorInfo` whose metadata is sorted. The type in tonic-types has a HashMap, whose random order would
/// be encoded.
#[derive(Clone, PartialEq, Message)]
struct ErrorInfo {
    #[prost(string, tag = "1")]
    reason: String,
    #[prost(string, tag = "2")]
    domain: String,
    #[prost(btree_map = "string, string", tag = "3")]
    metadata: BTreeMap<String, String>,
}

fn error_info(reason: &str, metadata: BTreeMap<String, String>) -> Any {
    any(ERROR_INFO, &ErrorInfo { reason: reason.to_owned(), domain: DOMAIN.to_owned(), metadata })
}

fn any(type_url: &str, message: &impl Message) -> Any {
    Any { type_url: type_url.to_owned(), value: message.encode_to_vec() }
}

fn decoded<M: Message + Default>(detail: &Any) -> Option<M> {
    M::decode(&detail.value[..]).ok()
}

fn compose(code: Code, message: String, details: Vec<Any>) -> Status {
    let status = pb::Status { code: code as i32, message: message.clone(), details };
    Status::with_details(code, message, Bytes::from(status.encode_to_vec()))
}

#[cfg(test)]
mod tests {
    use tonic_types::StatusExt;

    use super::*;

    #[test]
    fn a_malformed_field_is_named_in_bad_request() {
        let refusal = Malformed::new("transfers[3].code", "65536 is above 65,535");
        let status = malformed(&refusal);
        assert_eq!(status.code(), Code::InvalidArgument);
        assert_eq!(
            details(&status),
            ErrorDetails { reason: MALFORMED.into(), field: Some(refusal), ..ErrorDetails::default() }
        );
        let bad_request = status.get_details_bad_request().expect("google.rpc clients can read it");
        assert_eq!(bad_request.field_violations[0].field, "transfers[3].code");
    }

    #[test]
    fn an_overload_says_when_to_retry() {
        let status = overloaded("the queue is full", Duration::from_millis(250));
        assert_eq!(status.code(), Code::ResourceExhausted);
        assert_eq!(details(&status).retry_after, Some(Duration::from_millis(250)));
        assert_eq!(status.get_details_retry_info().and_then(|info| info.retry_delay), Some(Duration::from_millis(250)));
    }

    #[test]
    fn an_unknown_outcome_names_its_ids_within_a_bound() {
        let status =
            outcome_unknown("the leader is gone", (1..=8_189).map(|id| u128::MAX - id).collect::<Vec<_>>().into_iter());
        let info = status.get_details_error_info().expect("google.rpc clients can read it");
        assert_eq!(info.reason, OUTCOME_UNKNOWN);
        assert_eq!(info.domain, DOMAIN);
        assert_eq!(info.metadata["ids_count"], "8189");
        assert_eq!(info.metadata["first_id"], (u128::MAX - 1).to_string());
        assert_eq!(info.metadata["last_id"], (u128::MAX - 8_189).to_string());
        assert_eq!(info.metadata["ids"].split(',').count(), IDS_MAX);
        assert!(status.details().len() < 6 * 1024);
    }

    #[test]
    fn the_refusal_of_a_peer_carries_its_notice() {
        let notice = cluster::v1::StopNotice {
            cluster_id: Bytes::from_static(&[7; 16]),
            removed_by: Some(cluster::v1::LogId { term: 3, node_id: 2, index: 40 }),
            predecessor_cluster_ids: vec![Bytes::from_static(&[6; 16])],
            log_position: 0,
        };
        let status = peer_refused(NOT_A_MEMBER, "node 3 was removed", &notice);
        assert_eq!(status.code(), Code::PermissionDenied);
        assert_eq!(
            details(&status),
            ErrorDetails { reason: NOT_A_MEMBER.into(), stop_notice: Some(notice), ..ErrorDetails::default() }
        );
    }

    #[test]
    fn the_same_error_has_the_same_bytes() {
        let bytes = || outcome_unknown("unknown", [3, 1, 2].into_iter()).details().to_vec();
        assert_eq!(bytes(), bytes());
    }

    #[test]
    fn an_error_survives_the_packed_stream() {
        for status in [
            overloaded("full", Duration::from_millis(40)),
            limit_exceeded(TENANT_LOOKUPS, "too many", Duration::from_millis(40)),
            status(Code::Unavailable, NO_LEADER, "no leader is known"),
            outcome_unknown("unknown", [1].into_iter()),
        ] {
            let back = status_of_failure(&failure(&status));
            assert_eq!(back.code(), status.code());
            assert_eq!(back.message(), status.message());
            assert_eq!(details(&back), details(&status));
        }
    }

    #[test]
    fn an_error_of_another_system_has_no_reason() {
        assert_eq!(details(&Status::unavailable("connection refused")), ErrorDetails::default());
        assert_eq!(
            details(&Status::with_details(Code::Unavailable, "", Bytes::from_static(b"\xff"))),
            ErrorDetails::default()
        );
    }
}
