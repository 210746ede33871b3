//! A bidirectional stream with many requests in flight, for high throughput.
//!
//! ```text
//! submit ─► (a free slot in the window) ─► driver ─► node
//!                                            ▲         │
//! PendingReply ◄─────────────────────────────┴─ reply ◄┘      if it is lost, all unanswered requests go to another node
//! ```
//!
//! A request waits for a slot in the window, which limits how far a producer gets ahead of the cluster. Replies come in
//! any order. When the stream breaks, or the node is silent for longer than usual, the requests without a reply are
//! submitted again to another node, with the same ids and in the same order; those that were carried out before return
//! `exists`.
//!
//! Invariants
//! * Each [`PendingReply`] completes once, by its deadline, even if the stream is dropped before.
//! * A request is submitted byte for byte the same each time.

use std::{
    collections::BTreeMap,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use jangbu_ledger::{Account, CreateResult, Transfer};
use jangbu_proto::{
    batch::{self, Operation, Packed, ReplyView},
    convert::{self, CreateStatus},
    jangbu::v1::{self, AppliedAt, submit_reply::Outcome},
    reason,
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot},
    time::{Instant, sleep_until, timeout_at},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::{
    Client, ClientError, SessionToken,
    attempts::Kind,
    client::stub,
    response_time::ResponseTime,
    retry::{Next, RetryPolicy, classify},
};

/// The settings of a packed stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StreamConfig {
    /// The most requests in flight. Eight full ones keep a connection busy over ten milliseconds of distance.
    pub window: usize,
    /// The time limit of a request, all attempts together, without the wait for a slot in the window.
    pub deadline: Duration,
}

impl Default for StreamConfig {
    fn default() -> Self {
        Self { window: 8, deadline: Duration::from_secs(5) }
    }
}

/// A stream of packed requests. When it is dropped, what is in flight completes.
pub struct PackedStream {
    submissions: mpsc::Sender<Submission>,
    slots: Arc<Semaphore>,
    deadline: Duration,
}

/// A request in flight: await it for its reply.
#[derive(Debug)]
pub struct PendingReply {
    reply: oneshot::Receiver<Result<PackedReply, ClientError>>,
    records: Bytes,
}

/// The reply to a packed request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PackedReply {
    /// The log position at which the request was applied; after a retry, that of the last attempt.
    pub at: AppliedAt,
    pub reply: ReplyView,
    /// Whether it was submitted more than once. Events that the first attempt created then return `exists`.
    pub resubmitted: bool,
}

impl PackedReply {
    /// One result per event, in the request's order.
    pub fn results<S: CreateStatus>(&self) -> Vec<CreateResult<S>> {
        convert::results_of(&self.reply)
    }
}

impl PackedStream {
    pub(crate) fn open(client: Client, config: StreamConfig) -> Self {
        assert!(config.window > 0, "without a slot no request would ever be sent");
        let (submissions, submitted) = mpsc::channel(config.window);
        tokio::spawn(Driver::new(client, submitted, config.window).run());
        Self { submissions, slots: Arc::new(Semaphore::new(config.window)), deadline: config.deadline }
    }

    /// Submits 1 to 8,189 packed events. Waits for a slot in the window.
    pub async fn submit(&self, operation: Operation, packed: Packed) -> Result<PendingReply, ClientError> {
        batch::events_count(packed.records.len()).map_err(ClientError::InvalidRequest)?;
        packed.check().map_err(ClientError::InvalidRequest)?;
        let Packed { records, texts } = packed;
        let slot = self.slots.clone().acquire_owned().await.expect("the semaphore is never closed");
        let (sender, reply) = oneshot::channel();
        let deadline = Instant::now() + self.deadline;
        let submission =
            Submission { operation, records: records.clone(), texts, deadline, reply: sender, _slot: slot };
        let sent = self.submissions.send(submission).await;
        assert!(sent.is_ok(), "the driver runs as long as the stream exists");
        Ok(PendingReply { reply, records })
    }

    /// Submits 1 to 8,189 accounts. Waits for a slot in the window.
    pub async fn submit_accounts(&self, accounts: &[Account]) -> Result<PendingReply, ClientError> {
        accounts.iter().try_for_each(convert::check_no_limit).map_err(ClientError::InvalidRequest)?;
        self.submit(Operation::CreateAccounts, Packed::of_accounts(accounts)).await
    }

    /// Submits 1 to 8,189 transfers. Waits for a slot in the window.
    pub async fn submit_transfers(&self, transfers: &[Transfer]) -> Result<PendingReply, ClientError> {
        self.submit(Operation::CreateTransfers, Packed::of_transfers(transfers)).await
    }
}

impl Future for PendingReply {
    type Output = Result<PackedReply, ClientError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let reply = std::task::ready!(Pin::new(&mut self.reply).poll(cx));
        // The driver completes each request unless the runtime ends.
        Poll::Ready(reply.unwrap_or_else(|_| Err(unknown(&self.records, "the runtime has ended"))))
    }
}

fn unknown(records: &[u8], message: impl Into<String>) -> ClientError {
    ClientError::OutcomeUnknown { ids: convert::record_ids(records).collect(), message: message.into() }
}

struct Submission {
    operation: Operation,
    records: Bytes,
    texts: Bytes,
    deadline: Instant,
    reply: oneshot::Sender<Result<PackedReply, ClientError>>,
    _slot: OwnedSemaphorePermit,
}

/// A request without a reply yet.
struct Unanswered {
    submission: Submission,
    attempts_count: u32,
    /// An earlier attempt may have been carried out, or may still be.
    in_doubt: bool,
    state: State,
    /// Why the last attempt failed.
    error: ClientError,
}

enum State {
    /// On the stream since then.
    Sent(Instant),
    /// To be sent at this time.
    Due(Instant),
}

/// The task that owns the stream and the requests in flight.
struct Driver {
    client: Client,
    submitted: mpsc::Receiver<Submission>,
    window: usize,
    /// By tag, which is the order of submission.
    unanswered: BTreeMap<u64, Unanswered>,
    next_tag: u64,
    /// The [`PackedStream`] was dropped.
    closed: bool,
    /// Streams in a row that broke without a single reply.
    failures_count: u32,
    /// Of this stream alone: large requests take longer.
    response_time: ResponseTime,
    /// When the last reply arrived on this stream.
    heard_at: Instant,
}

/// Why the driver leaves a stream.
enum End {
    /// All requests have a reply, and no more will come.
    Finished,
    Broken,
}

impl Driver {
    fn new(client: Client, submitted: mpsc::Receiver<Submission>, window: usize) -> Self {
        Self {
            client,
            submitted,
            window,
            unanswered: BTreeMap::new(),
            next_tag: 1,
            closed: false,
            failures_count: 0,
            response_time: ResponseTime::default(),
            heard_at: Instant::now(),
        }
    }

    async fn run(mut self) {
        while self.has_work().await {
            let endpoints = &self.client.retrier().endpoints;
            let index = endpoints.pick(|_| ());
            endpoints.mark_tried(index);
            let end = match self.connect(index).await {
                Some((requests, replies)) => self.exchange(index, requests, replies).await,
                None => End::Broken,
            };
            match end {
                End::Finished => return,
                // The connection was idle: no request is late because of it.
                End::Broken if self.unanswered.is_empty() => {}
                End::Broken => self.back_off(index).await,
            }
        }
    }

    /// Waits for a request; false if no more will come.
    async fn has_work(&mut self) -> bool {
        if self.unanswered.is_empty() && !self.closed {
            match self.submitted.recv().await {
                Some(submission) => self.take(submission),
                None => self.closed = true,
            }
        }
        // The deadlines of all submitted requests apply, whether a node can be reached or not.
        while let Ok(submission) = self.submitted.try_recv() {
            self.take(submission);
        }
        !self.unanswered.is_empty()
    }

    fn take(&mut self, submission: Submission) {
        let unanswered = Unanswered {
            submission,
            attempts_count: 0,
            in_doubt: false,
            state: State::Due(Instant::now()),
            error: ClientError::unavailable("no node could be reached"),
        };
        self.unanswered.insert(self.next_tag, unanswered);
        self.next_tag += 1;
        self.client.retrier().budget.refill();
    }

    async fn connect(&mut self, index: usize) -> Option<(mpsc::Sender<v1::SubmitRequest>, Streaming<v1::SubmitReply>)> {
        let node = self.client.retrier().endpoints.get(index).clone();
        let limit = self.next_deadline().min(Instant::now() + self.silence_max());
        let refusal = loop {
            let (requests, outgoing) = mpsc::channel(self.window);
            match timeout_at(limit, stub(&node).submit(ReceiverStream::new(outgoing))).await.ok()? {
                Ok(replies) => return Some((requests, replies.into_inner())),
                // The node has only told the cluster's id.
                Err(status) if node.cluster.learn_from(&status) => {}
                Err(status) => break status,
            }
        };
        // Nothing was sent on it yet, so no request is in doubt.
        let error = classify(&refusal).error.at(&node.address);
        for unanswered in self.unanswered.values_mut() {
            unanswered.error = error.clone();
        }
        None
    }

    /// Sends what is due and receives replies, until the stream breaks or all requests are done.
    async fn exchange(
        &mut self,
        index: usize,
        requests: mpsc::Sender<v1::SubmitRequest>,
        mut replies: Streaming<v1::SubmitReply>,
    ) -> End {
        self.heard_at = Instant::now();
        // This node can't serve any requests. It gets no more, and time to say so of those that it has.
        let mut is_leaving = false;
        loop {
            self.expire();
            is_leaving = is_leaving || !self.send_due(&requests);
            if is_leaving && self.silent_at().is_none() {
                return End::Broken;
            }
            if self.unanswered.is_empty() && self.closed {
                return End::Finished;
            }
            let (next_event, idle) = (self.next_event(is_leaving), self.unanswered.is_empty());
            tokio::select! {
                biased;
                reply = replies.message() => match reply {
                    Ok(Some(reply)) => {
                        self.client.retrier().endpoints.mark_healthy(index, Kind::Write);
                        self.failures_count = 0;
                        self.heard_at = Instant::now();
                        is_leaving |= self.receive(reply) == Stream::Leave;
                    }
                    Ok(None) => return End::Broken,
                    Err(status) => {
                        self.take_back_unread(&status);
                        return End::Broken;
                    }
                },
                submission = self.submitted.recv(), if !self.closed => match submission {
                    Some(submission) => self.take(submission),
                    None => self.closed = true,
                },
                () = sleep_until(next_event), if !idle => {
                    if self.silent_at().is_some_and(|silent_at| silent_at <= Instant::now()) {
                        if is_leaving || self.may_leave(index) {
                            return End::Broken;
                        }
                        // Checked again after the same time.
                        self.heard_at = Instant::now();
                    }
                }
            }
        }
    }

    /// A node that ends a stream because it stops, or because the stream was idle, has answered all requests that it has read.
    /// The others count as never sent.
    fn take_back_unread(&mut self, status: &Status) {
        if ![reason::SHUTTING_DOWN, reason::NOT_PROPOSED].contains(&reason::details(status).reason.as_str()) {
            return;
        }
        for unanswered in self.unanswered.values_mut().filter(|unanswered| matches!(unanswered.state, State::Sent(_))) {
            unanswered.attempts_count -= 1;
            unanswered.state = State::Due(Instant::now());
            unanswered.error = classify(status).error;
        }
    }

    /// After a stream broke: the requests on it are in doubt, and due again after a pause, on another node.
    async fn back_off(&mut self, index: usize) {
        let retrier = self.client.retrier();
        retrier.avoid(index);
        self.failures_count += 1;
        let again_at = Instant::now() + retrier.pause(Next::OtherNode, self.failures_count as usize);
        let attempts_max = self.retry_policy().attempts_max;
        let is_out_of_retries = |_: &u64, unanswered: &mut Unanswered| {
            let was_sent = matches!(unanswered.state, State::Sent(_));
            let is_first_doubt = !unanswered.in_doubt;
            if was_sent {
                unanswered.in_doubt = true;
                unanswered.state = State::Due(again_at);
                unanswered.error = ClientError::unavailable("the stream broke");
            }
            was_sent && !(unanswered.attempts_count < attempts_max && retrier.may_retry(Next::AnyNode, is_first_doubt))
        };
        for (_, unanswered) in self.unanswered.extract_if(.., is_out_of_retries) {
            unanswered.fail();
        }
        sleep_until(again_at.min(self.next_deadline())).await;
        self.expire();
    }

    /// Fails the requests whose deadline has passed.
    fn expire(&mut self) {
        let now = Instant::now();
        for (_, unanswered) in self.unanswered.extract_if(.., |_, unanswered| unanswered.submission.deadline <= now) {
            unanswered.fail();
        }
    }

    /// Sends the requests that are due. False: the stream is closed.
    fn send_due(&mut self, requests: &mpsc::Sender<v1::SubmitRequest>) -> bool {
        let now = Instant::now();
        for (tag, unanswered) in &mut self.unanswered {
            if !matches!(unanswered.state, State::Due(at) if at <= now) {
                continue;
            }
            match requests.try_send(unanswered.submission.request(*tag, unanswered.submission.deadline - now)) {
                Ok(()) => {
                    unanswered.attempts_count += 1;
                    unanswered.state = State::Sent(now);
                }
                // The connection is busy: tried again after the next reply, or in a millisecond.
                Err(mpsc::error::TrySendError::Full(_)) => {
                    unanswered.state = State::Due(now + Duration::from_millis(1));
                }
                Err(mpsc::error::TrySendError::Closed(_)) => return false,
            }
        }
        true
    }

    /// Completes or retries the request of a reply. Returns whether to stay on this stream.
    fn receive(&mut self, reply: v1::SubmitReply) -> Stream {
        let Some(unanswered) = self.unanswered.remove(&reply.tag) else {
            // Its deadline has passed before.
            return Stream::Stay;
        };
        match reply.outcome {
            Some(Outcome::Applied(applied)) => {
                if let State::Sent(sent_at) = unanswered.state {
                    self.response_time.observe(sent_at.elapsed());
                }
                self.applied(unanswered, &applied);
                Stream::Stay
            }
            Some(Outcome::Failure(failure)) => self.failed(reply.tag, unanswered, &failure),
            None => {
                unanswered.fail_in_doubt("a reply without an outcome");
                Stream::Stay
            }
        }
    }

    fn applied(&mut self, unanswered: Unanswered, applied: &v1::Applied) {
        let events_count = unanswered.submission.records.len() / batch::RECORD_BYTES;
        let reply = match convert::view_of_applied(applied, events_count) {
            Ok((at, reply)) => {
                self.client.observe(&SessionToken { log_index: at.log_index });
                let limit = || reply.exceptions().find_map(|it| reason::of_not_admitted(it.result.status));
                match unanswered.in_doubt.then(limit).flatten() {
                    // The earlier attempt may still create what this one wasn't admitted for.
                    Some(limit) => {
                        Err(unknown(&unanswered.submission.records, ClientError::at_limit(limit).to_string()))
                    }
                    None => Ok(PackedReply { at, reply, resubmitted: unanswered.attempts_count > 1 }),
                }
            }
            Err(refusal) => Err(ClientError::InvalidReply(refusal)),
        };
        unanswered.submission.complete(reply);
    }

    fn failed(&mut self, tag: u64, mut unanswered: Unanswered, failure: &v1::Failure) -> Stream {
        let attempt = classify(&reason::status_of_failure(failure));
        let is_first_doubt = attempt.maybe_done && !unanswered.in_doubt;
        unanswered.in_doubt |= attempt.maybe_done;
        unanswered.error = attempt.error;
        let retrier = self.client.retrier();
        let pause = match attempt.next {
            // The whole delay: the request stays on this node.
            Next::After(_) => retrier.pause(attempt.next, retrier.endpoints.len()),
            _ => retrier.jitter(unanswered.attempts_count),
        };
        let again_at = Instant::now() + pause;
        unanswered.state = State::Due(again_at);
        let retry = unanswered.attempts_count < self.retry_policy().attempts_max
            && again_at < unanswered.submission.deadline
            && retrier.may_retry(attempt.next, is_first_doubt);
        if !retry {
            unanswered.fail();
            return Stream::Stay;
        }
        self.unanswered.insert(tag, unanswered);
        if attempt.next == Next::OtherNode { Stream::Leave } else { Stream::Stay }
    }

    /// How long the node may be silent. Twice as long as in a single call, because all requests in flight are sent
    /// again; and doubled for each node that failed before it: perhaps all are slow.
    fn silence_max(&self) -> Duration {
        self.response_time.limit() * (2 << self.failures_count.min(3))
    }

    /// From when on the node counts as silent. `None`: there is nothing that it could answer.
    fn silent_at(&self) -> Option<Instant> {
        let sent_at = |unanswered: &Unanswered| match unanswered.state {
            State::Sent(sent_at) => Some(sent_at),
            State::Due(_) => None,
        };
        let oldest = self.unanswered.values().filter_map(sent_at).min()?;
        Some(self.heard_at.max(oldest) + self.silence_max())
    }

    /// Whether the requests on the stream may go to another node because this one is silent.
    fn may_leave(&self, index: usize) -> bool {
        let retrier = self.client.retrier();
        let next = retrier.endpoints.pick(|other| other == index);
        let attempts_max = self.retry_policy().attempts_max;
        next != index
            && !retrier.endpoints.is_avoided(next)
            && self.unanswered.values().all(|unanswered| unanswered.attempts_count < attempts_max)
            && retrier.may_leave(index, next)
    }

    /// When the first of the unanswered requests is due or past its deadline, or the node counts as silent.
    fn next_event(&self, is_leaving: bool) -> Instant {
        let event = |unanswered: &Unanswered| match unanswered.state {
            State::Due(at) if !is_leaving => at.min(unanswered.submission.deadline),
            _ => unanswered.submission.deadline,
        };
        self.unanswered.values().map(event).chain(self.silent_at()).min().unwrap_or_else(Instant::now)
    }

    fn next_deadline(&self) -> Instant {
        let deadlines = self.unanswered.values().map(|unanswered| unanswered.submission.deadline);
        deadlines.min().unwrap_or_else(Instant::now)
    }

    fn retry_policy(&self) -> RetryPolicy {
        self.client.retry_policy()
    }
}

#[derive(PartialEq, Eq)]
enum Stream {
    Stay,
    Leave,
}

impl Unanswered {
    fn fail(self) {
        // What is still on a stream may yet be carried out.
        let in_doubt = self.in_doubt || matches!(self.state, State::Sent(_));
        let error = match in_doubt {
            true => unknown(&self.submission.records, self.error.to_string()),
            false => self.error,
        };
        self.submission.complete(Err(error));
    }

    fn fail_in_doubt(self, message: &str) {
        let error = unknown(&self.submission.records, message);
        self.submission.complete(Err(error));
    }
}

impl Submission {
    fn request(&self, tag: u64, limit: Duration) -> v1::SubmitRequest {
        let operation = match self.operation {
            Operation::CreateAccounts => v1::Operation::CreateAccounts,
            Operation::CreateTransfers => v1::Operation::CreateTransfers,
        };
        v1::SubmitRequest {
            tag,
            operation: operation.into(),
            records: self.records.clone(),
            texts: self.texts.clone(),
            deadline_ms: u32::try_from(limit.as_millis()).unwrap_or(u32::MAX).max(1),
        }
    }

    fn complete(self, reply: Result<PackedReply, ClientError>) {
        let _ = self.reply.send(reply); // fails if the PendingReply was dropped
    }
}

#[cfg(test)]
mod tests;
