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
///
/// After an unknown outcome, no error says that nothing was done: a retry's error says nothing about earlier attempts.
pub async fn retry_every<T, F>(
    interval: Duration,
    patience: Duration,
    mut call: impl FnMut() -> F,
) -> Result<T, ClientError>
where
    F: Future<Output = Result<T, ClientError>>,
{
    let began = Instant::now();
    let mut ids_in_doubt = None;
    let last = loop {
        let error = match call().await {
            Err(error) => error,
            done => return done,
        };
        if !error.is_transient() || began.elapsed() >= patience {
            break error;
        }
        let mut pause = interval;
        match error {
            ClientError::Overloaded { retry_after, .. } => pause = retry_after.max(interval),
            ClientError::OutcomeUnknown { ids, .. } => ids_in_doubt = Some(ids),
            _ => {}
        }
        tokio::time::sleep(pause).await;
    };
    match ids_in_doubt {
        Some(ids) if last.nothing_was_done() => {
            Err(ClientError::OutcomeUnknown { ids, message: format!("of an earlier attempt; the last one: {last}") })
        }
        _ => Err(last),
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

    #[tokio::test]
    async fn an_unknown_outcome_is_not_hidden_by_later_errors() {
        let mut errors = vec![
            ClientError::at_limit("full"),
            ClientError::Unavailable { reason: String::new(), message: String::new() },
            ClientError::OutcomeUnknown { ids: vec![1], message: String::new() },
        ];
        let result = retry_every(Duration::ZERO, Duration::MAX, || ready(Err::<(), _>(errors.pop().unwrap()))).await;
        assert!(matches!(&result, Err(ClientError::OutcomeUnknown { ids, .. }) if *ids == [1]), "{result:?}");
    }
}
