//! Retries a call within a retry budget: on one node after another, until there is a reply, a final error, or no time
//! left.
//!
//! ```text
//! attempt ─► reply                                      ─► return it
//!         ├► malformed, not allowed                     ─► return the error
//!         ├► token refused, and its file has a new one  ─► retry on the same node at once
//!         ├► unavailable, connection refused or broken  ─► retry on another node at once
//!         ├► a node of another cluster                  ─► retry on another node at once
//!         ├► outcome unknown                            ─► retry at once; the call is now in doubt
//!         ├► overloaded                                 ─► retry on another node, after a random part of the delay
//!         │                                                that the node asks for; on the same node after the delay
//!         └► silent for longer than usual               ─► ask another node as well, and return the first reply
//! ```
//!
//! After each node was tried once, attempts are separated by exponential backoff with full jitter, so that callers that
//! failed together don't retry together. After a refusal for overload, a connection that can't be made counts as
//! another refusal.
//!
//! Silence doesn't prove that a node has failed: all may be slow. So only a few calls ask another node as well (they
//! are hedged). If that one answers first, and the silent node has answered no other call meanwhile, it is avoided, and
//! the other calls leave it, too.
//!
//! Retries and hedges can keep an overloaded cluster overloaded, so they take from a small budget. Three kinds are
//! free:
//! * An attempt that leaves a failed node for a node that hasn't failed lately. It only moves load, and adds none. If
//!   all nodes have failed, attempts aren't free, because they could keep the nodes busy with handshakes.
//! * A read's attempt on each other node, after a connection was refused.
//! * The retry after the first unknown outcome. The leader was lost, and the reporting node knows the new leader.
//!
//! Only new calls refill the budget, and a client that batches sends none while it waits. If a slow period has used up
//! the budget, a call that has waited for long may therefore overdraw it by one hedge, which later calls repay.
//!
//! Invariants
//! * A call in doubt (an attempt may have been carried out) never ends with an error that says that nothing was done.
//! * When everything fails, retries add a tenth to the load instead of multiplying it: each call refills the budget by
//!   a tenth. When everything is slow, hedges add a thirtieth.
//!
//! Not here: requests (`client`), the choice of the node (`endpoints`), how long is longer than usual
//! (`response_time`), and repeating a call that has failed (`retry_timer`).

use std::{
    error::Error,
    ops::ControlFlow,
    sync::{Arc, Mutex},
    time::Duration,
};

use jangbu_proto::{Malformed, reason};
use jangbu_transport::HandshakeRefused;
use tokio::time::{Instant, timeout_at};
use tonic::{Code, ConnectError, Response, Status};

use crate::{
    ClientError,
    attempts::{Attempt, Attempts, Kind, Sent, TimeLimit},
    endpoints::{Endpoint, Endpoints},
    environment::Entropy,
    response_time::ResponseTime,
};

/// The limit of the first random pause.
const PAUSE_MIN: Duration = Duration::from_millis(20);

/// The highest limit of a random pause: about as long as an election takes.
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// The retries that each call adds to the budget.
const BUDGET_SHARE: f64 = 0.1;

/// The most retries in the budget. Thousands of clients have one each, so it is small.
const BUDGET_MAX: f64 = 10.0;

/// The cost of a hedge, where a retry costs 1. A hedge costs more because it duplicates an attempt that may succeed.
/// The budget is enough for three hedges, so a call can leave two silent nodes of five.
const HEDGE_COST: f64 = 3.0;

/// How long a node must be silent before a hedge may overdraw the budget. An overloaded node refuses a call sooner, and
/// an election usually ends sooner.
const OVERDRAFT_AFTER: Duration = Duration::from_secs(2);

/// How long a call's failed attempts keep it from leaving a silent node, counted from its latest attempt. Replacing a
/// stalled leader takes nearly this long. Earlier hedges would spend the budget that the call needs after the election.
const FAILURES_EXPIRE_AFTER: Duration = Duration::from_secs(5);

/// The pause before a call that can't be hedged yet checks again.
const HOLD_PAUSE: Duration = Duration::from_millis(50);

/// The limits of a call.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RetryPolicy {
    /// The time limit for all attempts together.
    pub(crate) deadline: Duration,
    /// The maximum number of attempts that reach a node.
    pub(crate) attempts_max: u32,
}

#[derive(Debug)]
pub(crate) struct Reply<T> {
    pub(crate) value: T,
    /// Whether an earlier attempt of this call may have been carried out.
    pub(crate) in_doubt: bool,
}

#[derive(Debug)]
pub(crate) struct FailedCall {
    /// The last attempt's error.
    error: ClientError,
    /// Whether any attempt may have been carried out.
    in_doubt: bool,
    /// What became of the latest attempt that may have been carried out.
    doubt: String,
}

impl FailedCall {
    pub(crate) fn read_error(self) -> ClientError {
        self.error
    }

    /// Returns the error of a write: an unknown outcome if any attempt may have been carried out, else the last error.
    pub(crate) fn write_error(self, ids: impl FnOnce() -> Vec<u128>) -> ClientError {
        if self.in_doubt { ClientError::in_doubt(ids(), &self.doubt, &self.error) } else { self.error }
    }
}

fn message_of(error: &ClientError) -> String {
    match error {
        ClientError::Overloaded { message, .. }
        | ClientError::Unavailable { message, .. }
        | ClientError::OutcomeUnknown { message, .. }
        | ClientError::NotAllowed { message, .. } => message.clone(),
        ClientError::InvalidRequest(malformed) | ClientError::InvalidReply(malformed) => malformed.to_string(),
        ClientError::HistoryChanged { .. } => error.to_string(),
    }
}

/// Makes the calls of a client.
pub(crate) struct Retrier {
    pub(crate) endpoints: Endpoints,
    budget: RetryBudget,
    /// The response time of calls that need a quorum.
    quorum_response_time: ResponseTime,
    stale_read_response_time: ResponseTime,
    entropy: Entropy,
}

/// A call in progress.
struct Call<F> {
    kind: Kind,
    policy: RetryPolicy,
    deadline: Instant,
    attempts: Attempts<F>,
    /// When to retry, if an attempt has failed.
    retry_at: Option<Instant>,
    /// The node for the next attempt, instead of the usual choice. It has just told the cluster's id, refused an old
    /// token, or learnt of a new leader. In the last case, a node that wasn't asked yet might be the old leader.
    retry_node: Option<usize>,
    /// The error of the latest attempt that has failed.
    last_error: Option<ClientError>,
    /// What became of the latest attempt that may have been carried out. It is empty if there is no such attempt.
    doubt: String,
    /// The latest refusal for overload.
    refusal: Option<FailedAttempt>,
    earlier_errors: EarlierErrors,
}

/// The errors of a call's attempts that may explain its failure better than the last attempt does.
#[derive(Default)]
struct EarlierErrors {
    /// The latest refusal by a node of another cluster.
    wrong_cluster: Option<ClientError>,
    /// The latest handshake that was refused.
    refused_handshake: Option<ClientError>,
    /// The latest reply in which a node said why it is unavailable.
    unavailable_node: Option<ClientError>,
}

impl EarlierErrors {
    fn record(&mut self, error: ClientError) {
        let latest = match &error {
            ClientError::NotAllowed { reason, .. } if reason == reason::WRONG_CLUSTER => &mut self.wrong_cluster,
            ClientError::Unavailable { reason, .. } => match reason.as_str() {
                "" => return,
                ClientError::HANDSHAKE_REFUSED => &mut self.refused_handshake,
                _ => &mut self.unavailable_node,
            },
            _ => return,
        };
        *latest = Some(error);
    }

    /// Returns the error to report instead of a last "unavailable", if there is a better one.
    fn explanation(&self, in_doubt: bool) -> Option<ClientError> {
        // After a restore the client's own nodes are gone, and only the new ones can say what to do.
        if self.wrong_cluster.is_some() {
            return self.wrong_cluster.clone();
        }
        if self.refused_handshake.is_none() || in_doubt {
            return None;
        }
        // A node that is down or silent must not hide that the client has the wrong CA. But a node that has replied
        // proves that the CA is right.
        self.unavailable_node.clone().or_else(|| self.refused_handshake.clone())
    }
}

/// How a failed attempt relates to the other attempts of its call.
#[derive(Clone, Copy)]
struct CountedFailure {
    /// Whether this attempt is the first that has ended and may have been carried out.
    is_first_doubt: bool,
    /// Whether the attempt has ended because the leader was lost, while other attempts still wait.
    is_one_of_several: bool,
}

impl<F> Call<F> {
    /// Records whether a failed attempt puts the call in doubt, and whether it counts against the maximum of attempts.
    fn count_failure(&mut self, failure: &FailedAttempt) -> CountedFailure {
        let attempts = &mut self.attempts;
        let is_first_doubt = failure.maybe_done && !attempts.in_doubt;
        attempts.in_doubt |= failure.maybe_done;

        // Attempts that waited together for a lost leader count as one. Otherwise a single retry might be left, and
        // might go to the lost leader.
        let is_one_of_several = failure.next == Next::AnyNode && !attempts.in_flight.is_empty();
        if !failure.was_sent || is_one_of_several {
            attempts.received_count -= 1;
        }
        CountedFailure { is_first_doubt, is_one_of_several }
    }

    /// Stops counting the failed attempts if the call has only waited for a long time. The other nodes refuse a call
    /// while they replace a stalled leader, and the call would otherwise wait for that leader until its deadline.
    fn expire_failures(&mut self) {
        let attempts = &mut self.attempts;
        if attempts.latest().sent_at.elapsed() >= FAILURES_EXPIRE_AFTER {
            attempts.received_count = attempts.in_flight.len() as u32;
        }
    }

    /// Gives up the attempts in flight and any retry. An abandoned attempt may still be carried out.
    fn abandon_attempts(&mut self) {
        self.attempts.in_doubt = self.attempts.maybe_done();
        self.attempts.in_flight.clear();
        self.retry_at = None;
    }

    /// Returns the failure with which the call ends. An earlier error replaces "unavailable" if it says more.
    fn failed(&self, error: ClientError) -> FailedCall {
        let error = match error {
            ClientError::Unavailable { .. } => self.earlier_errors.explanation(self.attempts.in_doubt).unwrap_or(error),
            _ => error,
        };
        FailedCall { error, in_doubt: self.attempts.maybe_done(), doubt: self.doubt.clone() }
    }
}

impl Retrier {
    pub(crate) fn new(endpoints: Endpoints, entropy: Entropy) -> Self {
        Self {
            endpoints,
            budget: RetryBudget::full(),
            quorum_response_time: ResponseTime::default(),
            stale_read_response_time: ResponseTime::default(),
            entropy,
        }
    }

    fn response_time(&self, kind: Kind) -> &ResponseTime {
        match kind {
            Kind::StaleRead => &self.stale_read_response_time,
            Kind::Read | Kind::Write | Kind::PostOrVoid | Kind::Mixed => &self.quorum_response_time,
        }
    }

    /// Calls `attempt` until it succeeds, with a node and the time that it has. Waits for nodes, up to the deadline.
    pub(crate) async fn call<T, F>(
        &self,
        policy: RetryPolicy,
        kind: Kind,
        mut attempt: impl FnMut(Arc<Endpoint>, TimeLimit) -> F,
    ) -> Result<Reply<T>, FailedCall>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let deadline = Instant::now() + policy.deadline;
        let mut call = Call {
            kind,
            policy,
            deadline,
            attempts: Attempts::default(),
            retry_at: None,
            retry_node: None,
            last_error: None,
            doubt: String::new(),
            refusal: None,
            earlier_errors: EarlierErrors::default(),
        };
        self.budget.refill();
        loop {
            let node = call.retry_node.take().unwrap_or_else(|| self.next_node(&call.attempts));
            let endpoint = self.endpoints.get(node);
            let time_limit = TimeLimit(deadline.saturating_duration_since(Instant::now()));
            self.endpoints.mark_tried(node);
            let reply = attempt(endpoint.clone(), time_limit);
            call.attempts.begin(node, endpoint.channel.token_version(), reply);
            if let ControlFlow::Break(outcome) = self.wait_for_attempts(&mut call).await {
                return outcome;
            }
        }
    }

    /// Waits for the attempts in flight. Returns `Break` with the call's outcome, or `Continue` when a retry or a hedge
    /// is due.
    async fn wait_for_attempts<T, F>(&self, call: &mut Call<F>) -> ControlFlow<Result<Reply<T>, FailedCall>>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        // The wait before a hedge doubles for each node that is silent already, because all nodes may be slow.
        let silent_count = call.attempts.in_flight.len() as u32 - 1;
        let mut hedge_at = Instant::now() + self.response_time(call.kind).limit() * (1 << silent_count.min(10));
        loop {
            let next_at = call.retry_at.unwrap_or(hedge_at).min(call.deadline);
            match timeout_at(next_at, call.attempts.next()).await {
                Ok((attempt, Ok(response))) => {
                    self.note_success(call, &attempt);
                    let reply = Reply { value: response.into_inner(), in_doubt: call.attempts.maybe_done() };
                    return ControlFlow::Break(Ok(reply));
                }
                Ok((attempt, Err(status))) => {
                    let endpoint = self.endpoints.get(attempt.node);
                    if endpoint.cluster.learn_from(&status) || had_outdated_token(endpoint, &attempt, &status) {
                        // The node has only told the cluster's id or refused an old token, which is not an attempt.
                        call.attempts.received_count -= 1;
                        call.retry_at = None;
                        call.retry_node = Some(attempt.node);
                        return ControlFlow::Continue(());
                    }

                    let error = self.note_failure(call, &attempt, &status);
                    if call.retry_at.is_none() && call.attempts.in_flight.is_empty() {
                        return ControlFlow::Break(Err(call.failed(error)));
                    }
                    call.last_error = Some(error);
                }
                Err(_) if Instant::now() >= call.deadline => {
                    let error = self.note_deadline(call);
                    return ControlFlow::Break(Err(call.failed(error)));
                }
                Err(_) => {
                    let is_retry_due = call.retry_at.take().is_some();
                    if is_retry_due {
                        return ControlFlow::Continue(());
                    }

                    call.expire_failures();
                    if self.may_hedge(call) {
                        return ControlFlow::Continue(());
                    }
                    hedge_at = Instant::now() + HOLD_PAUSE;
                }
            }
        }
    }

    /// Updates the nodes' health and the response time after `attempt` has succeeded.
    fn note_success<F>(&self, call: &Call<F>, attempt: &Attempt<F>) {
        // The earlier attempts should have been answered first, so their nodes are avoided if they are silent. That
        // includes attempts that ended with an election: one of their nodes is the faulty leader, and the next call may
        // have no budget left to leave that node.
        let overtaken = call.attempts.before(attempt).filter(|sent| !self.endpoints.is_avoided(sent.node));
        self.avoid_silent(call.kind, overtaken);
        self.response_time(call.kind).observe(attempt.sent_at.elapsed());
        self.endpoints.mark_healthy(attempt.node, call.kind);
    }

    /// Avoids the nodes that are still silent at the call's deadline, and returns the call's error.
    fn note_deadline<F>(&self, call: &mut Call<F>) -> ClientError {
        let silent = &call.attempts.in_flight;
        self.avoid_silent(call.kind, silent.iter().map(Attempt::sent));

        let addresses: Vec<_> = silent.iter().map(|attempt| self.address(attempt)).collect();
        let silence = format!("no reply in time from {}", addresses.join(", "));
        if !addresses.is_empty() {
            call.doubt.clone_from(&silence);
        }
        match call.last_error.take() {
            // A retry was due, and this task woke too late for it.
            Some(error) if addresses.is_empty() => error,
            // The last attempt may still wait to connect, after a refused handshake for example.
            Some(error) => ClientError::unavailable(format!("{silence}; previous error: {}", message_of(&error))),
            None => ClientError::unavailable(silence),
        }
    }

    /// Updates the call and the node's health after a failed attempt, and sets `call.retry_at` if a retry should
    /// follow. Returns the attempt's error, which becomes the call's error if no other attempt is left.
    fn note_failure<F>(&self, call: &mut Call<F>, attempt: &Attempt<F>, status: &Status) -> ClientError {
        let address = self.address(attempt);
        let mut failure = classify(status);
        tracing::debug!(address, ?failure, "an attempt failed");
        call.earlier_errors.record(failure.error.clone().at(address));
        if failure.maybe_done {
            call.doubt = message_of(&failure.error.clone().at(address));
        } else if failure.next == Next::Stop
            && let Some(unanswered) = call.attempts.in_flight.last()
        {
            call.doubt = format!("no reply from {}", self.address(unanswered));
        }

        let counted = call.count_failure(&failure);
        if Instant::now() >= call.deadline {
            // The deadline may have been very short, so the node is avoided only if it was silent for unusually long.
            self.avoid_silent(call.kind, [attempt.sent()]);
        } else {
            self.update_health(attempt.node, failure.next);
            match failure.next {
                Next::After(_) => call.refusal = Some(failure.clone()),
                Next::Stop => call.abandon_attempts(),
                Next::OtherNode | Next::AnyNode => {}
            }
        }

        // Overloaded nodes close most new connections, so a failed connection after a refusal counts as a refusal too.
        if let Some(refusal) = &call.refusal
            && !failure.was_sent
        {
            failure.next = refusal.next;
            failure.error = refusal.error.clone();
        }
        self.schedule_retry(call, attempt.node, &failure, counted);
        failure.error.at(address)
    }

    /// Records what a failed attempt says about its node, for the choice of nodes by all calls.
    fn update_health(&self, node: usize, next: Next) {
        match next {
            Next::OtherNode => self.avoid(node),
            Next::After(_) => self.endpoints.mark_overloaded(node, self.random()),
            Next::AnyNode | Next::Stop => {}
        }
    }

    /// Sets the time and the node of the call's next attempt, if the attempt that has failed at `node` may be retried.
    fn schedule_retry<F>(&self, call: &mut Call<F>, node: usize, failure: &FailedAttempt, counted: CountedFailure) {
        let CountedFailure { is_first_doubt, is_one_of_several } = counted;
        let attempts = &call.attempts;
        let retry_at = Instant::now() + self.pause(failure.next, attempts.count());
        // A read may try to connect to each node once: even the last running node can serve stale reads.
        let is_read = matches!(call.kind, Kind::Read | Kind::StaleRead);
        let is_free_read = is_read && !failure.was_sent && attempts.count() < self.endpoints.len();
        // The captures of a mixed request must not back off with its holds (`client/step_queues.rs`).
        let must_be_split = call.kind == Kind::Mixed && matches!(failure.next, Next::After(_));
        // The last condition may spend from the budget, so it is checked only if all others hold.
        let may_retry = call.retry_at.is_none()
            && !must_be_split
            && retry_at < call.deadline
            && (attempts.in_flight.is_empty() || is_one_of_several || self.has_alternative(attempts))
            && attempts.received_count < call.policy.attempts_max
            && (is_free_read || self.may_retry(failure.next, is_first_doubt));
        if may_retry {
            call.retry_at = Some(retry_at);
            call.retry_node = if is_one_of_several { Some(node) } else { None };
        }
    }

    /// Returns whether a failed attempt may be retried. Spends from the budget unless the retry is free.
    fn may_retry(&self, next: Next, is_first_doubt: bool) -> bool {
        let is_free = match next {
            Next::OtherNode => self.endpoints.has_healthy(),
            Next::AnyNode => is_first_doubt,
            Next::After(_) => false,
            Next::Stop => return false,
        };
        is_free || self.budget.spend(1.0)
    }

    /// Returns whether a call whose nodes are silent may ask another node as well. May spend from the budget.
    fn may_hedge<F>(&self, call: &Call<F>) -> bool {
        let configured = call.policy.attempts_max;
        if configured < 3 {
            // A client with so few attempts asks only one node at a time.
            return false;
        }

        let next = self.next_node(&call.attempts);
        let attempts_max = if !call.attempts.in_doubt {
            // One attempt is kept for a retry, because nodes report unknown outcomes when another leader was elected.
            configured - 1
        } else {
            // The retry after an unknown outcome may go to the old leader, so even the last attempt can be hedged.
            configured.saturating_add(1)
        };
        (!self.endpoints.has_never_replied(next) || self.is_worth_a_handshake(call))
            && call.attempts.received_count < attempts_max
            && self.has_alternative(&call.attempts)
            && self.may_leave(call.attempts.in_flight[0].sent(), next)
    }

    /// Returns whether a hedge should open a new connection. It shouldn't if the silent node has replied before, and so
    /// is probably just busy, and if a handshake and a reply at the current pace would end after the deadline.
    fn is_worth_a_handshake<F>(&self, call: &Call<F>) -> bool {
        let silent = call.attempts.in_flight[0].node;
        self.endpoints.has_never_replied(silent)
            || Instant::now() + 2 * self.response_time(call.kind).limit() < call.deadline
    }

    /// Whether a node is left that isn't silent, and hasn't just failed this call.
    fn has_alternative<F>(&self, attempts: &Attempts<F>) -> bool {
        let next = self.next_node(attempts);
        !attempts.is_in_flight_at(next) && (attempts.count_at(next) == 0 || !self.endpoints.is_avoided(next))
    }

    /// Returns whether the request of an unanswered attempt may be sent to the node `next` as well. The hedge is free
    /// if only the silent node is known to have failed. Otherwise it spends from the budget.
    fn may_leave(&self, silent: Sent, next: usize) -> bool {
        if self.endpoints.is_avoided(silent.node) && !self.endpoints.is_avoided(next) {
            true
        } else if silent.sent_at.elapsed() >= OVERDRAFT_AFTER {
            self.budget.overdraw(HEDGE_COST)
        } else {
            self.budget.spend(HEDGE_COST)
        }
    }

    /// Returns the node for a call's next attempt. It prefers nodes at which the call has no attempt in flight, and
    /// among those the nodes that the call has tried least often.
    fn next_node<F>(&self, attempts: &Attempts<F>) -> usize {
        self.endpoints.pick(|node| (attempts.is_in_flight_at(node), attempts.count_at(node)))
    }

    /// Avoids the node of each attempt that is overdue, unless the node has answered another call of this kind
    /// meanwhile. One overdue attempt proves no failure, because an overloaded node answers the newest requests first.
    fn avoid_silent(&self, kind: Kind, attempts: impl IntoIterator<Item = Sent>) {
        let limit = self.response_time(kind).limit();
        for Sent { node, sent_at } in attempts {
            if sent_at.elapsed() >= limit && !self.endpoints.has_answered_since(node, kind, sent_at) {
                self.avoid(node);
            }
        }
    }

    fn address<F>(&self, attempt: &Attempt<F>) -> &str {
        &self.endpoints.get(attempt.node).address
    }

    /// Makes calls use other nodes than `node` for a while.
    fn avoid(&self, node: usize) {
        self.endpoints.mark_failed(node, self.random());
    }

    /// Returns the pause before the next attempt of a call that has made `attempts_count` attempts.
    fn pause(&self, next: Next, attempts_count: usize) -> Duration {
        // The count is 0 until each node could be tried once. From then on, it rises by one with each attempt.
        let rounds = attempts_count.saturating_sub(self.endpoints.len() - 1) as u32;
        match next {
            // Callers that were refused together must not retry together, and none on the same node before the delay is
            // over.
            Next::After(delay) if rounds == 0 => self.random_up_to(delay),
            Next::After(delay) => delay + self.random_up_to(delay),
            Next::OtherNode | Next::AnyNode | Next::Stop if rounds == 0 => Duration::ZERO,
            Next::OtherNode | Next::AnyNode | Next::Stop => self.jitter(rounds),
        }
    }

    /// Returns a random pause whose bound doubles with each round of backoff. `rounds` is at least 1.
    fn jitter(&self, rounds: u32) -> Duration {
        let bound = PAUSE_MIN.saturating_mul(1 << (rounds - 1).min(10)).min(PAUSE_MAX);
        self.random_up_to(bound)
    }

    pub(crate) fn random_up_to(&self, bound: Duration) -> Duration {
        bound.mul_f64(self.random())
    }

    /// Returns a random number from 0 to 1.
    fn random(&self) -> f64 {
        // An `f64` has 53 significant bits.
        ((self.entropy)() >> 11) as f64 / (1u64 << 53) as f64
    }
}

/// Returns whether the node has refused the attempt's token, and the token file has another token by now.
fn had_outdated_token<F>(endpoint: &Endpoint, attempt: &Attempt<F>, status: &Status) -> bool {
    if !is_credential_refused(status) {
        return false;
    }
    endpoint.channel.reload_token();
    endpoint.channel.token_version() != attempt.token_version
}

/// Returns whether a node has done nothing, because it doesn't accept the caller's credential.
pub(crate) fn is_credential_refused(status: &Status) -> bool {
    status.code() == Code::Unauthenticated && !classify(status).maybe_done
}

/// The error of a call that this client doesn't send, to spare the node.
pub(crate) fn overloaded(cause: &str) -> ClientError {
    let message = format!("overloaded: {cause}; retry in {PAUSE_MAX:?}");
    ClientError::Overloaded { retry_after: PAUSE_MAX, message, is_local: true, is_lookup_limit: false }
}

/// A failed attempt, classified by what the client can conclude and do.
#[derive(Debug, Clone)]
struct FailedAttempt {
    /// Whether the attempt may have been carried out.
    maybe_done: bool,
    /// Whether there was a connection to send the request on.
    was_sent: bool,
    next: Next,
    /// The call's error if this was the last attempt and nothing was done.
    error: ClientError,
}

/// Where and when a failed attempt can be retried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Next {
    /// The error is final, so there is no retry.
    Stop,
    /// The node can't serve the call, or is down.
    OtherNode,
    /// The node is healthy, and reports that the leader was lost.
    AnyNode,
    /// The node is overloaded, and asks for this delay.
    After(Duration),
}

impl FailedAttempt {
    fn nothing_done(next: Next, error: ClientError) -> Self {
        Self { maybe_done: false, was_sent: true, next, error }
    }

    fn maybe_done(next: Next, error: ClientError) -> Self {
        Self { maybe_done: true, was_sent: true, next, error }
    }
}

/// Decides from a gRPC status whether the attempt may have been carried out, and how to retry it. After a status that
/// the client doesn't recognize, the attempt may have been carried out.
fn classify(status: &Status) -> FailedAttempt {
    let details = reason::details(status);
    let message = status.message().to_owned();
    let field = |name: &str| details.field.clone().unwrap_or_else(|| Malformed::new(name, &message));
    let unavailable = || ClientError::Unavailable { reason: details.reason.clone(), message: message.clone() };
    if let Some(last_common) = details.last_common {
        return FailedAttempt::nothing_done(Next::Stop, ClientError::HistoryChanged { last_common });
    }
    match (status.code(), details.reason.as_str()) {
        (_, reason::OUTCOME_UNKNOWN) => FailedAttempt::maybe_done(Next::AnyNode, unavailable()),
        (_, reason::INTERNAL) => FailedAttempt::maybe_done(Next::OtherNode, unavailable()),
        (_, reason::OVERLOADED) => {
            let retry_after = details.retry_after.unwrap_or(PAUSE_MAX);
            let is_lookup_limit = match details.limit.as_deref() {
                Some(limit) => limit == reason::TENANT_LOOKUPS,
                // A node of release a9a6b231 names no limit. One call could then fail the other calls of its batch.
                None => message.contains("too many lookups of stored ids for this ledger"),
            };
            let error = ClientError::Overloaded { retry_after, message, is_local: false, is_lookup_limit };
            FailedAttempt::nothing_done(Next::After(retry_after), error)
        }
        (_, reason::WRONG_CLUSTER) if details.cluster_id.is_some() => FailedAttempt::nothing_done(
            Next::OtherNode,
            ClientError::NotAllowed { reason: details.reason.clone(), message },
        ),
        (_, reason::NOT_PROPOSED | reason::NOT_LEADER) => FailedAttempt::nothing_done(Next::OtherNode, unavailable()),
        (Code::Unavailable, known) if !known.is_empty() => FailedAttempt::nothing_done(Next::OtherNode, unavailable()),
        (Code::Unavailable, _) if HandshakeRefused::caused(status) => {
            let error = ClientError::Unavailable { reason: ClientError::HANDSHAKE_REFUSED.to_owned(), message };
            FailedAttempt { was_sent: false, ..FailedAttempt::nothing_done(Next::OtherNode, error) }
        }
        (Code::Unavailable, _) if was_not_sent(status) => {
            FailedAttempt { was_sent: false, ..FailedAttempt::nothing_done(Next::OtherNode, unavailable()) }
        }
        // This status comes from tonic. Its message is empty or names an HTTP status, so a helpful one replaces it.
        (Code::Unimplemented, "") => {
            let message = "this port doesn't serve the call: use a node's client port (listen.client), not its peer or \
                           HTTP port";
            let error = ClientError::NotAllowed { reason: String::new(), message: message.to_owned() };
            FailedAttempt::nothing_done(Next::Stop, error)
        }
        (Code::InvalidArgument, _) => {
            FailedAttempt::nothing_done(Next::Stop, ClientError::InvalidRequest(field("request")))
        }
        // tonic refuses a message above the node's limit before it is decoded.
        (Code::OutOfRange, "") => {
            FailedAttempt::nothing_done(Next::Stop, ClientError::InvalidRequest(field("message")))
        }
        (
            Code::FailedPrecondition
            | Code::PermissionDenied
            | Code::Unauthenticated
            | Code::Unimplemented
            | Code::NotFound
            | Code::AlreadyExists
            | Code::OutOfRange,
            reason,
        ) => {
            let error = ClientError::NotAllowed { reason: reason.to_owned(), message };
            FailedAttempt::nothing_done(Next::Stop, error)
        }
        // The connection broke, the time ran out, or a proxy replied: the node may have received the request.
        _ => FailedAttempt::maybe_done(Next::OtherNode, unavailable()),
    }
}

/// Whether there was no connection to send the request on.
fn was_not_sent(status: &Status) -> bool {
    let mut source = status.source();
    while let Some(error) = source {
        if error.is::<ConnectError>() {
            return true;
        }
        source = error.source();
    }
    false
}

/// Limits retries to a tenth of the calls in the long run.
struct RetryBudget(Mutex<f64>);

impl RetryBudget {
    fn full() -> Self {
        Self(Mutex::new(BUDGET_MAX))
    }

    /// Adds a new call's share.
    fn refill(&self) {
        let mut retries = self.lock();
        *retries = (*retries + BUDGET_SHARE).min(BUDGET_MAX);
    }

    /// Takes `count` retries from the budget if that many are left, and returns whether it did.
    fn spend(&self, count: f64) -> bool {
        let mut retries = self.lock();
        let enough = *retries >= count;
        if enough {
            *retries -= count;
        }
        enough
    }

    /// Takes `count` retries from the budget unless it is overdrawn already, and returns whether it did.
    fn overdraw(&self, count: f64) -> bool {
        let mut retries = self.lock();
        let is_allowed = *retries >= 0.0;
        if is_allowed {
            *retries -= count;
        }
        is_allowed
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, f64> {
        self.0.lock().expect("the lock is not poisoned")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_are_a_tenth_of_the_calls_in_the_long_run() {
        let budget = RetryBudget::full();
        let mut retries_count = 0;
        for _ in 0..100_000 {
            budget.refill();
            while budget.spend(1.0) {
                retries_count += 1;
            }
        }
        assert!((9_990..=10_010).contains(&retries_count), "{retries_count}: the initial budget, and a tenth");
    }

    #[test]
    fn a_refused_handshake_is_reported_only_if_no_node_has_replied() {
        let unavailable = |reason: &str| ClientError::Unavailable { reason: reason.into(), message: String::new() };
        let mut errors = EarlierErrors::default();
        errors.record(unavailable(ClientError::HANDSHAKE_REFUSED));
        errors.record(unavailable(""));
        assert_eq!(errors.explanation(false), Some(unavailable(ClientError::HANDSHAKE_REFUSED)));

        errors.record(unavailable(reason::NO_QUORUM));
        errors.record(unavailable(ClientError::HANDSHAKE_REFUSED));
        assert_eq!(errors.explanation(false), Some(unavailable(reason::NO_QUORUM)));
    }

    #[test]
    fn each_status_is_classified() {
        let classified = |code, reason: &str| classify(&reason::status(code, reason, "why"));
        for reason in [reason::NO_LEADER, reason::NO_QUORUM, reason::STALE, reason::SHUTTING_DOWN, reason::NOT_READY] {
            let failure = classified(Code::Unavailable, reason);
            assert_eq!((failure.maybe_done, failure.next), (false, Next::OtherNode), "{reason}");
        }
        let failure = classified(Code::DeadlineExceeded, reason::NOT_PROPOSED);
        assert_eq!((failure.maybe_done, failure.next), (false, Next::OtherNode));
        for reason in [reason::OUTCOME_UNKNOWN, reason::INTERNAL] {
            assert!(classified(Code::DeadlineExceeded, reason).maybe_done, "{reason}");
        }
        for reason in [reason::WRONG_CLUSTER, reason::LAGGING, reason::GONE_BY] {
            let failure = classified(Code::FailedPrecondition, reason);
            assert_eq!((failure.maybe_done, failure.next), (false, Next::Stop), "{reason}");
        }
        let malformed = classify(&reason::malformed(&Malformed::new("transfers[1].code", "too large")));
        assert_eq!(malformed.next, Next::Stop);
        assert_eq!(malformed.error, ClientError::InvalidRequest(Malformed::new("transfers[1].code", "too large")));
        let delay = Duration::from_millis(70);
        let overloaded = classify(&reason::overloaded("overloaded: full; retry in 70ms", delay));
        assert_eq!(overloaded.next, Next::After(delay));
        assert_eq!(overloaded.error.to_string(), "overloaded: full; retry in 70ms");
    }

    #[test]
    fn an_error_without_a_reason_leaves_the_call_in_doubt() {
        for code in [Code::Unavailable, Code::Cancelled, Code::Unknown, Code::Internal, Code::DeadlineExceeded] {
            assert!(classify(&Status::new(code, "a proxy says so")).maybe_done, "{code:?}");
        }
    }

    #[test]
    fn after_a_refused_connection_nothing_was_done() {
        let status = Status::from_error(Box::new(ConnectError("refused".into())));
        let failure = classify(&status);
        assert_eq!((failure.maybe_done, failure.was_sent, failure.next), (false, false, Next::OtherNode));
    }
}
