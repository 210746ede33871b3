//! Calls the operator API of simulated nodes through the generated gRPC stub.
//!
//! Not here: repeating a step until it is done (`operator.rs`).

use std::{cell::Cell, sync::Arc, time::Duration};

use jangbu_proto::{cluster::v1::operator_client::OperatorClient, reason};
use jangbu_transport::{Channel, channel};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::{Code, Request, Response, Status};

use super::client_address;
use crate::environment::{SimTransport, http2, token_named};

pub(super) type Stub = OperatorClient<Channel>;

/// The pause between two attempts, which gives a node that has just failed a moment to recover.
const PAUSE: Duration = Duration::from_millis(20);

/// Connections to some nodes. Calls go to one of them until it fails, then to the next.
#[derive(Clone)]
pub(super) struct OperatorApi {
    stubs: Vec<Stub>,
    /// How many attempts have failed so far. It selects the node for the next attempt.
    failures_count: Cell<usize>,
    /// The time limit for all attempts of a call together.
    deadline: Duration,
    attempts_max: usize,
}

/// Creates the stub of one node. It connects at its first call.
pub(super) fn stub_of(node: usize) -> Stub {
    stub_over(SimTransport::default(), node)
}

fn stub_over(transport: SimTransport, node: usize) -> Stub {
    Stub::new(channel(Arc::new(transport), &client_address(node), &http2()).expect("the address is valid"))
}

/// Returns whether an error promises that nothing was done. After any other error, the outcome is unknown.
pub(super) fn nothing_was_done(status: &Status) -> bool {
    !matches!(reason::details(status).reason.as_str(), "" | reason::OUTCOME_UNKNOWN | reason::INTERNAL)
}

impl OperatorApi {
    pub(super) fn new(nodes: impl IntoIterator<Item = usize>, deadline: Duration, attempts_max: usize) -> Self {
        let stubs = nodes.into_iter().map(stub_of).collect();
        Self { stubs, failures_count: Cell::new(0), deadline, attempts_max }
    }

    /// Connects to one node as the caller `name`. Each call makes one attempt.
    pub(super) fn named(name: &str, node: usize, deadline: Duration) -> Self {
        let transport = SimTransport { token: Some(token_named(name)), ..SimTransport::default() };
        Self { stubs: vec![stub_over(transport, node)], failures_count: Cell::new(0), deadline, attempts_max: 1 }
    }

    pub(super) fn with_deadline(&self, deadline: Duration) -> Self {
        Self { deadline, ..self.clone() }
    }

    /// Calls a method of [`Stub`], and retries while nodes are unavailable. Blocks up to the deadline.
    pub(super) async fn call<M: Clone, T>(
        &self,
        method: impl AsyncFn(&mut Stub, Request<M>) -> Result<Response<T>, Status>,
        message: M,
    ) -> Result<T, Status> {
        let deadline = Instant::now() + self.deadline;
        let mut attempts_count = 0;
        loop {
            let mut stub = self.stubs[self.failures_count.get() % self.stubs.len()].clone();
            let mut request = Request::new(message.clone());
            request.set_timeout(deadline.saturating_duration_since(Instant::now()));
            let status = match timeout_at(deadline, method(&mut stub, request)).await {
                Ok(Ok(reply)) => return Ok(reply.into_inner()),
                Ok(Err(status)) => status,
                Err(_) => Status::deadline_exceeded("no reply in time"),
            };

            self.failures_count.set(self.failures_count.get() + 1);
            attempts_count += 1;
            if status.code() != Code::Unavailable || attempts_count == self.attempts_max {
                return Err(status);
            }
            sleep(PAUSE).await;
        }
    }
}
