//! A client of a closed loop: sends one request after the other, and retries each until its outcome is known.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use jangbu_client::{Client, ClientError, PackedStream, StreamConfig};
use jangbu_ledger::{CreateResult, CreateTransferStatus, Transfer};

use super::{Run, measurements::Measurements, workload::Workload};

pub struct Worker {
    run: Arc<Run>,
    client: Client,
    stream: Option<PackedStream>,
    endpoint: String,
    workload: Workload,
    measurements: Measurements,
}

/// Between attempts: long enough not to add load, short compared with a failover.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

impl Worker {
    pub fn new(run: Arc<Run>, client: Client, endpoint: String, workload: Workload) -> Worker {
        let stream = run.arguments.packed.then(|| client.stream(StreamConfig::default()));
        Worker { run, client, stream, endpoint, workload, measurements: Measurements::new() }
    }

    pub async fn work(mut self) -> Measurements {
        while self.run.may_send() && self.run.began.elapsed() < self.run.arguments.duration {
            if self.workload.is_read() {
                self.read().await;
            } else {
                self.pay().await;
            }
        }
        self.measurements
    }

    async fn read(&mut self) {
        let ids = self.workload.accounts_to_read();
        let began = Instant::now();
        let give_up = began + self.run.arguments.patience;
        while Instant::now() < give_up {
            match self.client.lookup_accounts(&ids).await {
                Ok(_) => return self.measurements.read(began, Instant::now()),
                Err(error) => self.after(&error).await,
            }
        }
    }

    /// Sends the same transfers until their outcome is known.
    async fn pay(&mut self) {
        let client = self.client.clone();
        let transfers = self.workload.transfers(|| client.next_id());
        let began = Instant::now();
        let give_up = began + self.run.arguments.patience;
        let mut is_unknown = false;
        loop {
            match self.ask(&transfers).await {
                Ok(results) => {
                    self.measurements.unknown_resolved += u64::from(is_unknown);
                    return self.answered(began, &transfers, &results);
                }
                Err(error) => {
                    is_unknown |= !error.nothing_was_done();
                    self.after(&error).await;
                }
            }
            if Instant::now() >= give_up {
                self.measurements.unknown_left += u64::from(is_unknown);
                return;
            }
        }
    }

    async fn ask(&self, transfers: &[Transfer]) -> Result<Vec<CreateResult<CreateTransferStatus>>, ClientError> {
        let Some(stream) = &self.stream else {
            return self.client.create_transfers(transfers).await.map(|created| created.results);
        };
        Ok(stream.submit_transfers(transfers).await?.await?.results())
    }

    fn answered(&mut self, began: Instant, transfers: &[Transfer], results: &[CreateResult<CreateTransferStatus>]) {
        let acknowledged = super::acknowledged(transfers, results, &mut self.measurements.refused);
        self.measurements.answered(began, Instant::now(), acknowledged.len() as u32);
        *self.measurements.by_endpoint.entry(self.endpoint.clone()).or_default() += acknowledged.len() as u64;
        self.run.acknowledge(acknowledged.len() as u64);
        acknowledged.iter().for_each(|transfer| self.workload.acknowledged(transfer));
        if let Some(journal) = &self.run.journal
            && let Err(failure) = journal.acknowledged(&acknowledged)
        {
            // Without a complete journal, the run can't be verified.
            crate::output::note(format!("the journal can't be written: {failure}"));
            self.run.stop();
        }
    }

    async fn after(&mut self, error: &ClientError) {
        self.measurements.error(kind(error), Instant::now());
        let pause = match error {
            ClientError::Overloaded { retry_after, .. } => (*retry_after).max(RETRY_INTERVAL),
            _ => RETRY_INTERVAL,
        };
        tokio::time::sleep(pause).await;
    }
}

/// For the report.
pub(super) fn kind(error: &ClientError) -> &'static str {
    match error {
        ClientError::InvalidRequest(_) => "malformed",
        ClientError::Overloaded { .. } => "overloaded",
        ClientError::Unavailable { .. } => "unavailable",
        ClientError::OutcomeUnknown { .. } => "outcome_unknown",
        ClientError::NotAllowed { .. } => "not_allowed",
        ClientError::InvalidReply(_) => "unintelligible",
    }
}
