//! Refuses a client's request if it specifies a cluster id other than this node's (`jangbu_proto::cluster_id`).
//!
//! The check runs after authorization, because the error message reveals this cluster's id.
//!
//! Not here: the same check between nodes (`peers/envelope.rs`).

use http::HeaderMap;
use jangbu_proto::{
    Malformed,
    cluster_id::{ClusterId, HEADER, UNKNOWN},
    reason,
};

use crate::error::CallError;

/// Refuses a request whose headers name a cluster, unless it is `own`. `own` is `None` while the node is in no cluster.
pub fn check_cluster(headers: &HeaderMap, own: Option<[u8; 16]>) -> Result<(), CallError> {
    let mut values = headers.get_all(HEADER).iter();
    let Some(value) = values.next() else { return Ok(()) };
    if values.next().is_some() {
        return Err(Malformed::new(HEADER, "is specified more than once").into());
    }
    let named = match value.to_str().unwrap_or_default() {
        UNKNOWN => None,
        text => {
            let refusal = |error: Malformed| Malformed::new(HEADER, format!("{}, or `{UNKNOWN}`", error.reason));
            Some(text.parse::<ClusterId>().map_err(refusal)?)
        }
    };
    let Some(cluster_id) = own.map(ClusterId) else {
        let message = "this node is not in a cluster yet; create one (jangbu cluster init) or add the node to one";
        return Err(CallError::unavailable(reason::NOT_READY, message));
    };
    if named == Some(cluster_id) { Ok(()) } else { Err(CallError::WrongCluster { cluster_id }) }
}

/// Returns whether a request asks for the cluster's id, which the error of [`check_cluster`] contains.
pub fn asks_for_cluster_id(headers: &HeaderMap) -> bool {
    headers.get(HEADER).is_some_and(|value| value == UNKNOWN)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: ClusterId = ClusterId([7; 16]);

    fn check(values: &[&str], own: Option<ClusterId>) -> Result<(), CallError> {
        let mut headers = HeaderMap::new();
        for value in values {
            headers.append(HEADER, value.parse().expect("a header's value"));
        }
        check_cluster(&headers, own.map(|id| id.0))
    }

    #[test]
    fn only_a_request_for_this_cluster_or_for_any_is_served() {
        let own = OWN.to_string();
        assert!(check(&[], Some(OWN)).is_ok());
        assert!(check(&[&own], Some(OWN)).is_ok());
        for other in [UNKNOWN, &ClusterId([8; 16]).to_string()] {
            assert!(matches!(check(&[other], Some(OWN)), Err(CallError::WrongCluster { cluster_id: OWN })));
        }
        assert!(matches!(check(&[UNKNOWN], None), Err(CallError::Unavailable { reason: reason::NOT_READY, .. })));
    }

    #[test]
    fn a_malformed_or_repeated_header_is_refused() {
        let own = OWN.to_string();
        for values in [&["7"][..], &[""], &[&own, &own]] {
            assert!(matches!(check(values, Some(OWN)), Err(CallError::Malformed(_))), "{values:?}");
        }
    }
}
