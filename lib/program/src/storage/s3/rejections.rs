//! Detects that a bucket no longer accepts the credentials, whichever status and error code it uses for that.
//!
//! Amazon S3 responds to an expired session token with status 400, and other services have their own conventions. So
//! error codes aren't interpreted. If the service does nothing but reject requests for two minutes, the error counts as
//! a denial. A long-running tool then exits with code 5, and its restart reads the credentials again.
//!
//! A server error, or a request without a response, is an outage and not a rejection.

use std::{
    sync::{Mutex, PoisonError},
    time::Duration,
};

use http::StatusCode;
use tokio::time::Instant;

/// How long rejections are retried. It is long enough for a rotated credentials file to reach a Kubernetes pod.
const REJECTIONS_LIMIT: Duration = Duration::from_secs(120);

/// The error of a request after [`REJECTIONS_LIMIT`] of rejections.
#[derive(Debug, thiserror::Error)]
#[error("every request has been rejected for two minutes, so the credentials may have expired: {status}: {body}")]
pub(in crate::storage) struct LastingRejection {
    status: StatusCode,
    body: String,
}

/// The time of the first rejection since the last response of another kind.
#[derive(Debug, Default)]
pub(super) struct Rejections(Mutex<Option<Instant>>);

impl Rejections {
    /// Records a response. Fails if it is a rejection, and all responses within the limit were rejections too.
    pub(super) fn record(&self, status: StatusCode, body: &[u8]) -> Result<(), LastingRejection> {
        let mut first_at = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // A missing object is an ordinary result, for which a tool may poll. Timeouts and throttling are outages.
        let is_unrelated =
            matches!(status, StatusCode::NOT_FOUND | StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS);
        let is_rejection = status.is_client_error() && !is_unrelated;
        if !is_rejection {
            *first_at = None;
            return Ok(());
        }
        if first_at.get_or_insert_with(Instant::now).elapsed() < REJECTIONS_LIMIT {
            return Ok(());
        }
        Err(LastingRejection { status, body: String::from_utf8_lossy(body).into_owned() })
    }
}
