//! Reports each attempt to the application, for its metrics, logs and traces.
//!
//! Invariants
//! * Each attempt is reported exactly once, also if it is abandoned.
//! * The application's hook can't change the outcome of a call, not even by a panic.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use futures_util::FutureExt as _;
use jangbu_proto::reason;
use tokio::time::Instant;
use tonic::Status;

use crate::{endpoints::Endpoint, headers::Headers};

/// A callback that is invoked after each attempt ([`ClientConfig::on_attempt`](crate::ClientConfig::on_attempt)).
pub type AttemptHook = Arc<dyn Fn(&AttemptReport) + Send + Sync>;

/// A report on a finished attempt, that is, a single request to a single node.
#[derive(Debug, Clone)]
pub struct AttemptReport {
    /// The node's address, as `host:port`.
    pub address: String,
    /// The name of the RPC in `ledger.proto`, such as `CreateTransfers`.
    pub method: &'static str,
    /// The attempt number within the request, starting at 1.
    pub number: u32,
    /// How long the attempt took, including any time spent waiting for a connection.
    pub duration: Duration,
    pub outcome: AttemptOutcome,
    headers: Headers,
}

/// The outcome of an attempt. Only the result of the whole call indicates whether a write took effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AttemptOutcome {
    /// The node replied. The reply may contain refusals by the ledger's rules.
    Replied,
    /// The attempt failed. `reason` is one of the constants in [`crate::reason`], or empty if no node replied.
    Failed { reason: String, message: String },
    /// The client stopped waiting, because the deadline expired, another node replied first, or the call was dropped.
    Abandoned,
}

impl AttemptReport {
    /// Returns a request header that was added with [`Client::with_headers`](crate::Client::with_headers).
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)
    }
}

/// Counts and reports the attempts of one request.
pub(crate) struct Observer<'a> {
    pub(crate) hook: Option<&'a AttemptHook>,
    pub(crate) method: &'static str,
    pub(crate) headers: &'a Headers,
    pub(crate) attempts_count: u32,
}

impl Observer<'_> {
    /// Returns the future of an attempt at `node`, which reports the attempt when it ends or is dropped.
    pub(crate) fn observe<T, F>(&mut self, node: &Endpoint, attempt: F) -> impl Future<Output = F::Output> + use<T, F>
    where
        F: Future<Output = Result<T, Status>>,
    {
        self.attempts_count += 1;
        let in_flight = self.hook.map(|hook| {
            let report = AttemptReport {
                address: node.address.clone(),
                method: self.method,
                number: self.attempts_count,
                duration: Duration::ZERO,
                outcome: AttemptOutcome::Abandoned,
                headers: self.headers.clone(),
            };
            // Boxed, so that the attempts of a client without a hook stay small.
            Box::new(InFlight { hook: hook.clone(), began: Instant::now(), report })
        });
        attempt.inspect(move |result| {
            let Some(mut in_flight) = in_flight else { return };
            in_flight.report.outcome = match result {
                Ok(_) => AttemptOutcome::Replied,
                Err(status) => {
                    AttemptOutcome::Failed { reason: reason::details(status).reason, message: status.message().into() }
                }
            };
        })
    }
}

/// An attempt in flight, which is reported when this value is dropped.
struct InFlight {
    hook: AttemptHook,
    began: Instant,
    report: AttemptReport,
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.report.duration = self.began.elapsed();
        // A panic would lose the replies to all calls of a batch. The panic handler has printed its message.
        let _ = catch_unwind(AssertUnwindSafe(|| (self.hook)(&self.report)));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;
    use crate::{
        AccountId, Client, ClientConfig,
        fake::{Act, Cluster, no_leader, payment},
    };

    fn client_with(cluster: &Cluster, hook: AttemptHook) -> Client {
        Client::connect(cluster.addresses(), ClientConfig { on_attempt: Some(hook), ..cluster.config() }).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn failed_abandoned_and_successful_attempts_are_each_reported_once() {
        let cluster = Cluster::start(3).await;
        cluster.nodes[0].script([Act::Fail(no_leader())]);
        cluster.nodes[1].script([Act::Hang]);
        let reports = Arc::new(Mutex::new(Vec::new()));
        let collected = reports.clone();
        let client = client_with(&cluster, Arc::new(move |report| collected.lock().unwrap().push(report.clone())));
        let client = client.with_headers([("traceparent", "mine")]).unwrap();
        client.create_transfers(&[payment(1, 1)]).await.unwrap();
        client.lookup_accounts(&[AccountId(1)]).await.unwrap();

        let reports = reports.lock().unwrap();
        let seen: Vec<_> = reports.iter().map(|it| (it.method, it.number, it.outcome.clone())).collect();
        let failed = AttemptOutcome::Failed { reason: reason::NO_LEADER.into(), message: "no leader is known".into() };
        let expected = [
            ("CreateTransfers", 1, failed),
            ("CreateTransfers", 3, AttemptOutcome::Replied),
            ("CreateTransfers", 2, AttemptOutcome::Abandoned),
            ("LookupAccounts", 1, AttemptOutcome::Replied),
        ];
        assert_eq!(seen, expected);
        assert_eq!(reports[2].address, "n2:1");
        assert!(reports.iter().all(|report| report.header("traceparent") == Some("mine")));
    }

    #[tokio::test(start_paused = true)]
    async fn a_hook_that_panics_does_not_fail_the_payment() {
        let cluster = Cluster::start(1).await;
        let client = client_with(&cluster, Arc::new(|_| panic!("the hook is broken")));
        client.create_transfers(&[payment(1, 1)]).await.unwrap();
    }
}
