//! Decides whether a call that has failed is made again, until a retry timeout is over.
//!
//! A call gives up after a few attempts, which suits a caller for whom a person waits. A job such as an import must
//! outlast an outage, so it repeats the whole call. Repeating a write is safe, because its ids stay the same.
//!
//! Invariants
//! * After an unknown outcome, no error says that nothing was done: a later error says nothing about an earlier call.
//!
//! Not here: the attempts of one call, and the choice of their nodes (`retry`).

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::ClientError;

/// The default pause before a call is repeated: long enough not to add load, and short compared with a failover.
const PAUSE: Duration = Duration::from_millis(100);

/// Tracks the retry timeout of a call, and whether any of its failures had an unknown outcome.
///
/// Most callers only need [`Client::with_retry_timeout`](crate::Client::with_retry_timeout), which uses this timer. Use
/// the timer directly to inspect each error or to set the retry delay. In that case, a result with `quota_exceeded` or
/// `low_disk_space` is final only if [`RetryTimer::is_in_doubt`] is false.
#[derive(Debug)]
pub struct RetryTimer {
    started_at: Instant,
    timeout: Duration,
    pause: Duration,
    /// The latest unknown outcome of the write, if it has had one.
    doubt: Option<Doubt>,
}

/// The fields of a [`ClientError::OutcomeUnknown`].
#[derive(Debug)]
struct Doubt {
    ids: Vec<u128>,
    message: String,
}

impl RetryTimer {
    /// Starts the timer. Call this before making the first call.
    pub fn start(timeout: Duration) -> Self {
        Self { started_at: Instant::now(), timeout, pause: PAUSE, doubt: None }
    }

    /// Sets the delay before the call is repeated. An overloaded node can request a longer delay.
    pub fn with_pause(self, pause: Duration) -> Self {
        Self { pause, ..self }
    }

    /// Waits until it is time to repeat a call that failed with `error`.
    ///
    /// If `error` isn't transient or the timeout has elapsed, returns the error to report instead.
    pub async fn wait_or_give_up(&mut self, error: ClientError) -> Result<(), ClientError> {
        if !error.is_transient() || self.started_at.elapsed() >= self.timeout {
            return Err(self.final_error(error));
        }

        let mut pause = self.pause;
        match error {
            ClientError::Overloaded { retry_after, .. } => pause = pause.max(retry_after),
            ClientError::OutcomeUnknown { ids, message } => self.doubt = Some(Doubt { ids, message }),
            _ => {}
        }
        sleep(pause).await;
        Ok(())
    }

    /// Returns whether an earlier call had an unknown outcome, and may therefore still take effect.
    pub fn is_in_doubt(&self) -> bool {
        self.doubt.is_some()
    }

    /// Returns the last error, unless that error would hide an earlier unknown outcome.
    fn final_error(&self, last: ClientError) -> ClientError {
        match &self.doubt {
            Some(doubt) if last.nothing_was_done() => ClientError::in_doubt(doubt.ids.clone(), &doubt.message, &last),
            _ => last,
        }
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;
    use crate::{
        Account, AccountId, Amount, Client, ClientConfig, Transfer,
        fake::{Act, Cluster, LEDGER_AT_ITS_QUOTA, no_leader, payment, unknown},
        reason,
    };

    const TIMEOUT: Duration = Duration::from_secs(10);

    /// Returns a client whose calls have one attempt, so that each retry is due to the retry timeout.
    fn retrying_client(cluster: &Cluster) -> Client {
        let config = ClientConfig { attempts_max: 1, ..cluster.config() };
        Client::connect(cluster.addresses(), config).unwrap().with_retry_timeout(TIMEOUT)
    }

    #[tokio::test(start_paused = true)]
    async fn reads_and_writes_outlast_an_outage_that_is_longer_than_their_deadline() {
        let cluster = Cluster::start(1).await;
        let client = retrying_client(&cluster).with_deadline(TIMEOUT / 10);
        let accounts = [Account { id: AccountId(3), ledger: 1, code: 1, ..Account::default() }];
        let transfers = [payment(1, 15)];
        let ids = [AccountId(1)];

        cluster.nodes[0].set_silent(true);
        let end_outage = async {
            sleep(TIMEOUT / 2).await;
            cluster.nodes[0].set_silent(false);
            Ok(())
        };
        tokio::try_join!(
            client.create_accounts(&accounts),
            client.create_transfers(&transfers),
            client.lookup_accounts(&ids),
            end_outage,
        )
        .unwrap();
        assert_eq!(cluster.moved(), Amount(15));
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_is_repeated_at_the_pace_that_the_node_asks_for_until_the_timeout_is_over() {
        let cluster = Cluster::start(1).await;
        cluster.nodes[0].script(vec![Act::Fail(reason::overloaded("full", TIMEOUT * 2 / 5)); 10]);
        let outcome = retrying_client(&cluster).create_transfers(&[payment(1, 15)]).await;
        assert!(matches!(outcome, Err(ClientError::Overloaded { .. })), "{outcome:?}");
        assert_eq!(cluster.nodes[0].received().len(), 4);
    }

    #[tokio::test(start_paused = true)]
    async fn an_unknown_outcome_is_not_hidden_by_later_errors() {
        let cluster = Cluster::start(1).await;
        let refusal = reason::status(Code::FailedPrecondition, reason::QUOTA_EXCEEDED, "full");
        cluster.nodes[0].script([Act::DoAndFail(unknown()), Act::Fail(no_leader()), Act::Fail(refusal)]);
        let outcome = retrying_client(&cluster).create_transfers(&[payment(1, 15)]).await;
        assert!(matches!(&outcome, Err(ClientError::OutcomeUnknown { ids, .. }) if *ids == [1]), "{outcome:?}");
        assert_eq!(cluster.nodes[0].received().len(), 3, "only transient errors are retried");
    }

    #[tokio::test(start_paused = true)]
    async fn an_unknown_outcome_quotes_only_the_attempt_in_doubt() {
        let cluster = Cluster::start(1).await;
        let refusal = reason::status(Code::FailedPrecondition, reason::QUOTA_EXCEEDED, "nothing was done");
        for client in [cluster.client(), retrying_client(&cluster)] {
            cluster.nodes[0].script([Act::Fail(unknown()), Act::Fail(no_leader()), Act::Fail(refusal.clone())]);
            let message = client.create_transfers(&[payment(1, 15)]).await.unwrap_err().to_string();
            assert!(message.contains("the leader is gone") && message.contains(reason::QUOTA_EXCEEDED), "{message}");
            assert!(!message.contains("nothing was done"), "{message}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_unknown_outcome_is_not_hidden_by_a_repetition_that_is_admitted_in_part() {
        let cluster = Cluster::start(1).await;
        cluster.nodes[0].script([Act::Fail(unknown())]);
        let transfers = [payment(1, 15), Transfer { ledger: LEDGER_AT_ITS_QUOTA, ..payment(2, 1) }];
        let outcome = retrying_client(&cluster).create_transfers(&transfers).await;
        assert!(matches!(outcome, Err(ClientError::OutcomeUnknown { .. })), "{outcome:?}");
    }
}
