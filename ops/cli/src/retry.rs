//! Retries a call while the cluster is unavailable or the outcome is unknown. Safe for writes, as the ids stay the same.

use std::time::{Duration, Instant};

use jangbu_client::ClientError;

use crate::{connection, error::Failure};

/// Between attempts: long enough not to add load, short compared with a failover.
const INTERVAL: Duration = Duration::from_millis(100);

/// Retries for a command, and adds advice and an exit code to the last error.
pub async fn retry<T, F>(patience: Duration, call: impl FnMut() -> F) -> Result<T, Failure>
where
    F: Future<Output = Result<T, ClientError>>,
{
    retry_every(INTERVAL, patience, call).await.map_err(connection::failure)
}

/// Retries until `patience` is over. Waits `interval` between attempts, or longer if an overloaded node asks for it.
pub async fn retry_every<T, F>(
    interval: Duration,
    patience: Duration,
    mut call: impl FnMut() -> F,
) -> Result<T, ClientError>
where
    F: Future<Output = Result<T, ClientError>>,
{
    let began = Instant::now();
    loop {
        let pause = match call().await {
            Err(error) if began.elapsed() >= patience => return Err(error),
            Err(ClientError::Overloaded { retry_after, .. }) => retry_after.max(interval),
            Err(ClientError::Unavailable { .. } | ClientError::OutcomeUnknown { .. }) => interval,
            result => return result,
        };
        tokio::time::sleep(pause).await;
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[tokio::test]
    async fn only_temporary_errors_are_retried_and_only_until_patience_is_over() {
        let unknown = || ClientError::OutcomeUnknown { ids: vec![1], message: String::new() };
        let succeeds = async |first: ClientError, patience: Duration| {
            let mut results = vec![Ok(()), Err(first)];
            retry_every(Duration::ZERO, patience, || ready(results.pop().unwrap())).await.is_ok()
        };
        assert!(succeeds(unknown(), Duration::MAX).await);
        assert!(!succeeds(unknown(), Duration::ZERO).await);
        assert!(!succeeds(ClientError::at_limit("full"), Duration::MAX).await);
    }
}
