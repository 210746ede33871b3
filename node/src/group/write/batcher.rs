//! Batches the requests of many callers into few log entries, whose size and delay are bounded.
//!
//! ```text
//! callers ─► admission ─► priority queues ─► one entry ─┬─► proposer   (if this node is the leader)
//!                               ▲                       └─► forwarder  (if another node is the leader)
//!                               └─ requeued if the entry definitely wasn't proposed ─┘
//! ```
//!
//! A *submission* holds the requests of one caller, which is a client or a forwarding node. An *event* is one account
//! or transfer in a request. A transaction step counts as one event for each transfer that it is expected to book, and
//! `ENTRY_RECORDS_MAX` bounds the worst case. An entry is *in flight* from when it is sent until that attempt ends.
//!
//! **Batching.** Calls that are received together reach the queues together (`inbox.rs`). If no entry is in flight, the
//! queued submissions are sent immediately, or after a short wait that lets the previous entry's callers send their
//! next requests (`linger.rs`). If an entry is in flight, submissions accumulate until that entry completes, the next
//! entry is full, or the oldest submission has waited long enough. That wait is about half of the extra latency that
//! load currently adds to an entry (`entry_latency.rs`), up to a configured maximum. A submission forwarded by a
//! distant node was already batched on that node, so it doesn't wait again.
//!
//! **Retries.** Some failures, such as a refused connection or a refusal by a deposed leader, prove that an entry never
//! reached any log. The entry's submissions then return to the front of their queues, and are retried until their
//! deadlines. An entry with an unknown outcome isn't retried here. A retry couldn't move money twice, but if the first
//! attempt had succeeded, the retry would report `exists`, as if another caller had made the transfer. The retry is
//! therefore left to the caller, which knows what it has sent.
//!
//! **Overload.** A submission that has waited too long is refused. If the oldest submission in a queue has waited
//! longer than `LATE`, the queue switches to LIFO order, because in FIFO order every caller would time out before
//! getting a response. Neither rule applies to the highest-priority queue, which holds forwarded submissions and the
//! posts and voids of pending transfers. To prevent starvation, if that queue fills a whole entry, new transfers go
//! first in the next entry.
//!
//! **A lost leader.** If no entry completes for longer than a failover takes, the batcher assumes that the leader is
//! unreachable or has lost its quorum. It then sends one entry at a time as a probe, and immediately refuses all other
//! submissions, so that their callers can try another node. If this node is the leader and has committed entries that
//! aren't applied yet, the refusal reports overload instead of a lost quorum.
//!
//! Invariants
//! * A submission is either cancelled by its caller or claimed by the batcher for an entry, but never both (`Ticket`).
//!   This guarantees that a submission that fails with `NOT_PROPOSED` never reaches the log.
//! * Cancelling a call doesn't free capacity early. Even if all of an entry's callers cancel, the entry stays in flight
//!   until it has had time to be applied. Until then, its requests count against the admission limits.
//! * Requests are never split or merged, and all requests of a submission go into the same entry.
//! * A forwarded submission is proposed on this node or returned to its sender. It is never forwarded again.
//!
//! Not here: which requests are admitted (`limits.rs`), timestamps (`proposer.rs`).

use std::{
    collections::VecDeque,
    mem,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU8, Ordering},
    },
    time::Duration,
};

use futures_util::future::Either;
use jangbu_proto::{
    batch::{BatchBuilder, EVENTS_MAX},
    reason,
    request::{PackedRequest, Priority},
};
use jangbu_raft_store::LogStats;
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::{Instant, sleep, sleep_until},
};
use tokio_util::task::TaskTracker;

use super::{
    EntryReplies, ProposalOutcome,
    entry_latency::EntryLatency,
    forwarder::Forwarder,
    linger::Linger,
    proposer::Proposer,
    trace::{EntryObserver, WriteTrace},
};
use crate::{
    error::{CallError, shutting_down},
    group::{
        inbox::{self, Announce},
        known_leader::{Leadership, Route},
    },
    limits::{
        concurrency::ConcurrencyLimit,
        write_capacity::{QueueSlot, WriteCapacity},
    },
    process::Process,
    telemetry::{metrics::Metrics, traces::TraceContext},
};

/// The size up to which requests share an entry, including their headers. It has room for 8,189 events without text. A
/// request that is larger because of its text gets an entry of its own.
const ENTRY_BYTES_MAX: usize = 1 << 20;

/// The most records that an entry creates, even if each capture, void and refund books 64 legs. The number of legs is
/// only certain when the entry is applied, so the estimate that is limited to `EVENTS_MAX` can be too low.
///
/// The worst case is 511 such steps, or 32,756 records: a quarter of a flush, and 2.6 MiB of items in the replies. A
/// replica applies an entry without yielding, so a much larger entry could delay heartbeats enough for an election.
const ENTRY_RECORDS_MAX: usize = 4 * EVENTS_MAX;

/// How often submissions whose callers gave up are removed while nothing can be sent: they must not use up the
/// capacity.
const SWEEP_EVERY: Duration = Duration::from_millis(50);

/// The wait after which a submission is late. It is the time of a few entries, so that a burst keeps its order.
const LATE: Duration = Duration::from_millis(100);

/// How long a [`Silence`] is remembered after the last attempt to send an entry. By then the leader may be reachable
/// again, so later submissions wait for a response instead of being refused at once.
const SILENCE_MEMORY: Duration = Duration::from_secs(10);

/// The pause before the retry of an entry that wasn't proposed. A change of the leader ends the pause early.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The time that callers may need to send their next request after a response, beside the latency that load adds. It
/// allows for a hop through a nearby node.
const RETURN_TIME: Duration = Duration::from_millis(2);

/// How long an entry is awaited at least, for each record that it may create, up to `EVENTS_MAX` records: many times
/// what the most expensive record takes to apply. If large entries were given up at their callers' deadlines, short
/// deadlines would fill the log faster than it is applied.
const AWAITED_PER_RECORD: Duration = Duration::from_millis(1);

/// Accepts requests, from clients and from nodes that forward them. Cheap to clone.
#[derive(Clone)]
pub struct Batcher {
    inbox: inbox::Sender<Submission>,
    leadership: watch::Receiver<Leadership>,
}

impl Batcher {
    /// Starts the batcher's task. Needs a runtime.
    pub fn start(
        process: &Process,
        leadership: watch::Receiver<Leadership>,
        proposer: Arc<Proposer>,
        log: LogStats,
    ) -> Self {
        let Process { config, write_capacity, metrics, background, .. } = process;
        // Unbounded, because admission bounds what can be in it.
        let (inbox, submissions) = inbox::channel();
        let (finished_sender, finished) = mpsc::unbounded_channel();
        let batch_loop = BatchLoop {
            queues: Default::default(),
            waiting: Size::default(),
            in_flight: 0,
            epoch: 0,
            led_since: Instant::now(),
            wait_max: config.limits.queue_wait_max(),
            silence: None,
            silence_max: process.peers.common.timings.takeover_max().max(config.limits.queue_wait_max()),
            paused_until: None,
            swept_at: Instant::now(),
            launched_at: Instant::now(),
            is_turn_of_new_work: false,
            has_forwarded: false,
            may_hold_forwarded: false,
            linger_max: config.limits.linger_max(),
            entry_latency: EntryLatency::default(),
            log,
            linger: Linger::default(),
            in_flight_max: config.limits.entries_in_flight_max,
            write_capacity: write_capacity.clone(),
            concurrency: process.concurrency.clone(),
            leadership: leadership.clone(),
            dispatcher: Arc::new(Dispatcher {
                proposer,
                forwarder: Forwarder::new(process.peers.clone()),
                leadership: leadership.clone(),
                lease: process.peers.common.timings.election_max,
                answer_margin: process.peers.common.timings.election_min / 2,
            }),
            metrics: metrics.clone(),
            tasks: background.tracker.clone(),
            finished_sender,
        };
        background.spawn(batch_loop.run(submissions, finished));
        Self { inbox, leadership }
    }

    /// Applies the requests in one entry, in order, before `deadline`. Blocks on a quorum.
    pub async fn submit(
        &self,
        requests: Vec<PackedRequest>,
        permit: QueueSlot,
        deadline: Instant,
        trace: TraceContext,
    ) -> Result<EntryReplies, CallError> {
        let size = Size::of(&requests);
        let ticket = Ticket::new();
        let (reply, answer) = oneshot::channel();
        let caller = WaitingCaller(ticket.clone());
        let trace = WriteTrace::begin(trace);
        let announce = if permit.is_forwarded { Announce::Immediately } else { Announce::AfterReadyTasks };
        let submission = Submission { requests, size, arrived: Instant::now(), deadline, ticket, reply, trace, permit };
        self.inbox.send(submission, announce)?;
        tokio::select! {
            biased;
            answer = answer => match answer {
                Ok(answer) => answer,
                Err(_) => Err(self.unanswered(&caller, deadline)),
            },
            () = sleep_until(deadline) => Err(self.unanswered(&caller, deadline)),
        }
    }

    /// Gives up a submission that has got no response, and returns its error. The outcome is unknown if the batcher has
    /// claimed the submission. Otherwise nothing was done, and the error says why.
    fn unanswered(&self, caller: &WaitingCaller, deadline: Instant) -> CallError {
        if !caller.give_up() {
            return CallError::outcome_unknown();
        }
        if Instant::now() < deadline {
            return shutting_down();
        }
        match self.leadership.borrow().route() {
            Route::Unknown => no_leader(),
            // The last leader can't be reached, or has lost its quorum.
            _ if caller.0.was_given_back.load(Ordering::Acquire) => no_quorum(),
            Route::Here | Route::There(..) => CallError::NotProposed,
        }
    }
}

/// The requests of one caller, which go into the same log entry.
struct Submission {
    requests: Vec<PackedRequest>,
    size: Size,
    arrived: Instant,
    deadline: Instant,
    ticket: Arc<Ticket>,
    reply: oneshot::Sender<Result<EntryReplies, CallError>>,
    trace: WriteTrace,
    permit: QueueSlot,
}

/// The size of some requests. Their events, records and bytes count against the bounds of an entry.
#[derive(Debug, Clone, Copy, Default)]
struct Size {
    requests: usize,
    /// The number of records that the requests are expected to create.
    events: usize,
    /// The number of records that the requests create in the worst case.
    records_max: usize,
    bytes: usize,
}

impl Size {
    fn of(requests: &[PackedRequest]) -> Self {
        // The weight also includes work that creates no record, such as checking conditions.
        let expected_count = |request: &PackedRequest| request.weight.min(request.records_count_max) as usize;
        Self {
            requests: requests.len(),
            events: requests.iter().map(expected_count).sum(),
            records_max: requests.iter().map(|request| request.records_count_max as usize).sum(),
            bytes: requests.iter().map(PackedRequest::bytes_in_body).sum(),
        }
    }

    fn plus(self, other: Self) -> Self {
        Self {
            requests: self.requests + other.requests,
            events: self.events + other.events,
            records_max: self.records_max + other.records_max,
            bytes: self.bytes + other.bytes,
        }
    }

    fn minus(self, other: Self) -> Self {
        Self {
            requests: self.requests - other.requests,
            events: self.events - other.events,
            records_max: self.records_max - other.records_max,
            bytes: self.bytes - other.bytes,
        }
    }

    fn fits_one_entry(self) -> bool {
        self.events <= EVENTS_MAX && self.records_max <= ENTRY_RECORDS_MAX && self.bytes <= ENTRY_BYTES_MAX
    }
}

/// The state of a submission, shared by its caller and the batcher: it waits until either the caller gives up or the
/// batcher claims it for an entry.
struct Ticket {
    state: AtomicU8,
    /// Whether an attempt to send the submission has failed without proposing it.
    was_given_back: AtomicBool,
}

const WAITING: u8 = 0;
const CLAIMED: u8 = 1;
const GIVEN_UP: u8 = 2;

impl Ticket {
    fn new() -> Arc<Self> {
        Arc::new(Self { state: AtomicU8::new(WAITING), was_given_back: AtomicBool::new(false) })
    }

    fn claim(&self) -> bool {
        self.turn(WAITING, CLAIMED)
    }

    fn is_given_up(&self) -> bool {
        self.state.load(Ordering::Acquire) == GIVEN_UP
    }

    /// Returns a claimed submission to the queue: it was provably not proposed.
    fn give_back(&self) {
        self.was_given_back.store(true, Ordering::Release);
        assert!(self.turn(CLAIMED, WAITING), "only a claimed submission is given back");
    }

    fn turn(&self, from: u8, to: u8) -> bool {
        self.state.compare_exchange(from, to, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }
}

/// The caller's side of a ticket. Dropping it gives the submission up, unless the batcher has claimed it.
struct WaitingCaller(Arc<Ticket>);

impl WaitingCaller {
    /// Gives up, unless the batcher has claimed the submission. Returns true if nothing was or will be proposed.
    fn give_up(&self) -> bool {
        self.0.turn(WAITING, GIVEN_UP)
    }
}

impl Drop for WaitingCaller {
    fn drop(&mut self) {
        self.give_up();
    }
}

/// Sends entries to this node's log or to the leader.
struct Dispatcher {
    proposer: Arc<Proposer>,
    forwarder: Forwarder,
    leadership: watch::Receiver<Leadership>,
    /// How long the response of a replaced leader is still awaited, if that leader may be alive.
    answer_margin: Duration,
    /// The leader's lease. A replaced leader on another node gets no margin if it hasn't answered for this long.
    lease: Duration,
}

impl Dispatcher {
    /// Gets the requests into the log, here or at the leader. Blocks on a quorum, at most until `deadline`.
    async fn send(
        &self,
        route: Route,
        builder: BatchBuilder,
        observer: &EntryObserver,
        deadline: Instant,
    ) -> ProposalOutcome {
        let (leader, attempt) = match &route {
            Route::Here => {
                let this_node = self.leadership.borrow().this_node;
                (this_node, Either::Left(self.proposer.propose(builder, observer.write_observer())))
            }
            Route::There(id, node) => {
                (*id, Either::Right(self.forwarder.forward(*id, node, builder, observer.trace_contexts(), deadline)))
            }
            Route::Unknown => return ProposalOutcome::NotProposed,
        };
        tokio::select! {
            biased;
            outcome = attempt => outcome,
            // It may be in the log, and the old leader may be cut off from the new one for long.
            () = self.replaced(leader) => ProposalOutcome::Unknown,
            () = sleep_until(deadline) => ProposalOutcome::Unknown,
        }
    }

    /// Waits until a node other than `leader` leads. If the old leader may still answer, waits for `answer_margin`
    /// more.
    async fn replaced(&self, leader: u64) {
        let mut leadership = self.leadership.clone();
        let sent_at = Instant::now();
        // The wait fails only when the node stops.
        let _ = leadership.wait_for(|now| now.leader_id().is_some_and(|id| id != leader)).await;
        if leader == leadership.borrow().this_node || sent_at.elapsed() < self.lease {
            sleep(self.answer_margin).await;
        }
    }
}

/// A period in which entries were sent and none was answered. With a healthy leader it lasts for one entry's latency.
struct Silence {
    since: Instant,
    last_attempt: Instant,
}

/// The report of an entry's task to the batcher's loop.
struct Finished {
    /// The epoch in which the entry was sent.
    epoch: u64,
    requests_count: usize,
    took: Duration,
    attempt: Attempt,
}

/// How the attempt to send an entry has ended.
struct Attempt {
    /// Whether the leader has answered, with replies or with a refusal.
    is_answered: bool,
    /// The submissions to retry because they were provably not proposed, in their original order.
    returned: Vec<Submission>,
    /// When the outcome arrived, which is before any caller got its response.
    ended_at: Instant,
}

/// The batcher's task, which owns the queues and decides when an entry is sent.
struct BatchLoop {
    queues: [VecDeque<Submission>; Priority::ALL.len()],
    /// The total size of the submissions in all queues.
    waiting: Size,
    /// The number of entries that were sent in this epoch and are still in flight.
    in_flight: usize,
    /// The number of leadership changes so far. Entries that were sent in an earlier epoch don't delay new entries.
    epoch: u64,
    /// When the current epoch began. Waits count from then, so that requests which waited for an election aren't late.
    led_since: Instant,
    /// How long a new transfer may wait in its queue before it is refused.
    wait_max: Duration,
    silence: Option<Silence>,
    /// How long a silence, or a time without a leader, may last before queued submissions are refused.
    silence_max: Duration,
    /// The end of the pause after an attempt that was not proposed.
    paused_until: Option<Instant>,
    swept_at: Instant,
    /// When the latest entry was sent.
    launched_at: Instant,
    /// Whether posts and voids have filled the latest entry. Four requests of 127 captures do that, so a few callers
    /// could otherwise keep all payments waiting.
    is_turn_of_new_work: bool,
    /// Whether another node has forwarded requests since the latest entry was sent.
    has_forwarded: bool,
    /// Whether the queues may hold a forwarded submission. If it is false, they needn't be searched for one.
    may_hold_forwarded: bool,
    /// The longest time that an entry is delayed so that more requests can join it.
    linger_max: Duration,
    entry_latency: EntryLatency,
    log: LogStats,
    linger: Linger,
    in_flight_max: usize,
    write_capacity: Arc<WriteCapacity>,
    concurrency: Arc<ConcurrencyLimit>,
    leadership: watch::Receiver<Leadership>,
    dispatcher: Arc<Dispatcher>,
    metrics: Arc<Metrics>,
    tasks: TaskTracker,
    finished_sender: mpsc::UnboundedSender<Finished>,
}

impl BatchLoop {
    /// Sends the entries that are due, and waits for the next event or timer, until the node stops.
    async fn run(
        mut self,
        mut submissions: inbox::Receiver<Submission>,
        mut finished: mpsc::UnboundedReceiver<Finished>,
    ) {
        loop {
            let wake = self.launch_what_is_due();
            tokio::select! {
                biased;
                changed = self.leadership.changed() => match changed {
                    Ok(()) => self.begin_epoch(),
                    Err(_) => return,
                },
                Some(finished) = finished.recv() => {
                    self.enqueue_arrived(&mut submissions);
                    self.finish(finished);
                }
                () = submissions.announced() => {}
                () = sleep_until(wake.unwrap_or_else(Instant::now)), if wake.is_some() => {}
            }
            self.enqueue_arrived(&mut submissions);
        }
    }

    fn enqueue_arrived(&mut self, submissions: &mut inbox::Receiver<Submission>) {
        for submission in submissions.drain() {
            self.enqueue(submission);
        }
    }

    fn enqueue(&mut self, submission: Submission) {
        self.has_forwarded |= submission.permit.is_forwarded;
        self.may_hold_forwarded |= submission.permit.is_forwarded;
        self.waiting = self.waiting.plus(submission.size);
        self.queues[submission.permit.priority as usize].push_back(submission);
    }

    /// Forgets what was known about the previous leader, including the entries in flight to it.
    fn begin_epoch(&mut self) {
        self.epoch += 1;
        self.led_since = Instant::now();
        self.silence = None;
        self.in_flight = 0;
        self.entry_latency = EntryLatency::default();
        self.linger.forget();
        self.paused_until = None;
    }

    /// Records the end of an entry, and puts the submissions to retry back at the front of their queues. An entry that
    /// was sent to an earlier leader says nothing about the current leader's latency or silence.
    fn finish(&mut self, finished: Finished) {
        let Attempt { is_answered, returned, ended_at } = finished.attempt;
        if finished.epoch == self.epoch {
            self.in_flight -= 1;
            let now = Instant::now();
            if is_answered {
                self.entry_latency.record(finished.took, now);
                // The fastest entry takes up to a minute to show that the disks have become slow.
                self.concurrency.set_base_latency(self.entry_latency.base().max(self.log.recent_sync_time()));
                self.concurrency.note_quorum();
                self.silence = if self.in_flight > 0 { Some(Silence { since: now, last_attempt: now }) } else { None };
            }
            if !returned.is_empty() {
                self.paused_until = Some(now + RETRY_PAUSE);
            } else if self.in_flight == 0 {
                let until = now + (self.entry_latency.beyond_base() + RETURN_TIME).min(self.linger_max);
                // Later submissions may come from this entry's callers, which must not be counted twice.
                let earlier = self.queues.iter().flatten().filter(|submission| submission.arrived < ended_at);
                let earlier_count = earlier.map(|submission| submission.size.requests).sum();
                self.linger.answered(finished.requests_count, earlier_count, until);
            }
        }

        for submission in returned.into_iter().rev() {
            self.waiting = self.waiting.plus(submission.size);
            self.queues[submission.permit.priority as usize].push_front(submission);
        }
        if self.is_cut_off(Instant::now()) {
            self.refuse_all();
        }
    }

    /// Sends the entries that are due. Returns when to check again, if nothing happens before.
    fn launch_what_is_due(&mut self) -> Option<Instant> {
        let route = self.leadership.borrow().route();
        if !matches!(route, Route::Here) && mem::take(&mut self.may_hold_forwarded) {
            self.refuse_forwarded();
        }
        self.launch_entries(&route)
    }

    /// Refuses the submissions that can't be served in time, and sends entries along `route` until none is due. Returns
    /// when to check again, or `None` if the queues are empty.
    fn launch_entries(&mut self, route: &Route) -> Option<Instant> {
        let has_leader = !matches!(route, Route::Unknown);
        loop {
            let now = Instant::now();
            let is_election_overdue = !has_leader && now - self.led_since > self.silence_max;
            // While this node is cut off, one entry at a time probes the leader.
            let is_probing = self.is_cut_off(now) && self.in_flight > 0;
            if is_election_overdue || is_probing {
                self.refuse_all();
            } else if has_leader {
                self.refuse_late(now);
            }

            let oldest = self.oldest()?;
            if !has_leader || self.in_flight >= self.in_flight_max {
                return self.sweep(now);
            }
            if let Some(paused_until) = self.paused_until
                && paused_until > now
            {
                return Some(paused_until);
            }
            let due = self.next_entry_due(oldest, now);
            if !self.is_full() && due > now {
                return Some(due);
            }

            let entry = self.next_entry(now);
            if !entry.is_empty() {
                self.launch(route.clone(), entry);
            }
        }
    }

    /// Returns when the next entry should be sent if it doesn't fill up before.
    fn next_entry_due(&mut self, oldest_arrival: Instant, now: Instant) -> Instant {
        if self.in_flight == 0 {
            return self.linger.wait_until(self.waiting.requests, now).unwrap_or(now);
        }
        let has_come_far = self.has_forwarded && !self.entry_latency.base().is_zero();
        let gathering = if has_come_far { Duration::ZERO } else { self.entry_latency.beyond_base() / 2 };
        // Entries that follow each other more closely would reach `in_flight_max`, and the next entry would then wait
        // for most of a round trip.
        let spacing = self.entry_latency.mean() / self.in_flight_max as u32;
        let due = (oldest_arrival + gathering).max(self.launched_at + spacing);
        due.min(oldest_arrival + self.linger_max)
    }

    /// Removes the submissions whose callers gave up, at most once in `SWEEP_EVERY`. Returns the time of the next
    /// sweep, or `None` if the queues are empty.
    fn sweep(&mut self, now: Instant) -> Option<Instant> {
        if self.swept_at + SWEEP_EVERY <= now {
            self.swept_at = now;
            for queue in &mut self.queues {
                queue.retain(|submission| {
                    let given_up = submission.ticket.is_given_up();
                    if given_up {
                        self.waiting = self.waiting.minus(submission.size);
                    }
                    !given_up
                });
            }
        }
        if self.queues.iter().all(VecDeque::is_empty) { None } else { Some(self.swept_at + SWEEP_EVERY) }
    }

    /// Returns the earliest arrival among the fronts of the queues, or `None` if all queues are empty.
    fn oldest(&self) -> Option<Instant> {
        self.queues.iter().filter_map(|queue| queue.front()).map(|submission| submission.arrived).min()
    }

    /// Returns whether the queues hold enough to fill an entry.
    fn is_full(&self) -> bool {
        let Size { events, records_max, bytes, .. } = self.waiting;
        events >= EVENTS_MAX || records_max >= ENTRY_RECORDS_MAX || bytes >= ENTRY_BYTES_MAX
    }

    /// Returns how long a submission has waited, not counting the time before the last change of the leadership.
    fn waited(&self, submission: &Submission, now: Instant) -> Duration {
        now.saturating_duration_since(submission.arrived.max(self.led_since))
    }

    /// Refuses new transfers that have waited too long: nothing was done, and their callers can still ask elsewhere.
    /// Refuses none while the leader is silent, because overload isn't the cause of that wait.
    fn refuse_late(&mut self, now: Instant) {
        if self.is_silent(now) {
            return;
        }
        for priority in [Priority::Start, Priority::Import] {
            while let Some(oldest) = self.queues[priority as usize].front()
                && self.waited(oldest, now) > self.wait_max
            {
                let submission = self.queues[priority as usize].pop_front().expect("the queue isn't empty");
                self.waiting = self.waiting.minus(submission.size);
                if submission.ticket.claim() {
                    let error =
                        self.write_capacity.refuse(priority, "the request waited too long in the queue", self.wait_max);
                    let _ = submission.reply.send(Err(error));
                }
            }
        }
    }

    /// Returns whether the leader seems to be lost, because it has answered no entry for half of `wait_max`.
    fn is_silent(&self, now: Instant) -> bool {
        self.silence.as_ref().is_some_and(|silence| now - silence.since > self.wait_max / 2)
    }

    /// Returns whether no entry was answered for longer than a failover takes.
    fn is_cut_off(&self, now: Instant) -> bool {
        self.silence.as_ref().is_some_and(|silence| now - silence.since > self.silence_max)
    }

    /// Refuses the forwarded submissions when this node doesn't lead, so that their senders retry at the new leader. A
    /// sender waits only briefly for a replaced leader ([`Dispatcher::replaced`]), and would then have to report an
    /// unknown outcome.
    fn refuse_forwarded(&mut self) {
        for queue in &mut self.queues {
            let (forwarded, local): (VecDeque<_>, VecDeque<_>) =
                queue.drain(..).partition(|submission| submission.permit.is_forwarded);
            *queue = local;
            for submission in forwarded {
                self.waiting = self.waiting.minus(submission.size);
                if submission.ticket.claim() {
                    let _ = submission.reply.send(Err(not_leader()));
                }
            }
        }
    }

    /// Refuses all queued submissions, with the reason why no entry is answered.
    fn refuse_all(&mut self) {
        let route = self.leadership.borrow().route();
        for submission in self.queues.iter_mut().flat_map(|queue| queue.drain(..)) {
            if submission.ticket.claim() {
                let error = match route {
                    Route::Unknown => no_leader(),
                    Route::Here if self.dispatcher.proposer.has_unapplied_commits() => self.write_capacity.refuse(
                        submission.permit.priority,
                        "too many entries are waiting to be applied",
                        self.silence_max,
                    ),
                    Route::Here | Route::There(..) => no_quorum(),
                };
                let _ = submission.reply.send(Err(error));
            }
        }
        self.waiting = Size::default();
    }

    /// Takes the next entry from the queues: in order of priority, as much as fits. Drops submissions whose callers
    /// gave up.
    fn next_entry(&mut self, now: Instant) -> Vec<Submission> {
        let mut entry = Vec::new();
        let mut size = Size::default();
        let is_turn_of_new_work = mem::take(&mut self.is_turn_of_new_work);
        let order =
            if is_turn_of_new_work { [Priority::Start, Priority::PostOrVoid, Priority::Import] } else { Priority::ALL };
        for priority in order {
            let oldest = self.queues[priority as usize].front();
            let newest_first = priority != Priority::PostOrVoid
                && oldest.is_some_and(|submission| self.waited(submission, now) > LATE);
            let queue = &mut self.queues[priority as usize];
            while let Some(submission) = if newest_first { queue.back() } else { queue.front() } {
                if !size.plus(submission.size).fits_one_entry() && !entry.is_empty() {
                    self.is_turn_of_new_work = priority == Priority::PostOrVoid && !is_turn_of_new_work;
                    return entry;
                }
                let submission = if newest_first { queue.pop_back() } else { queue.pop_front() };
                let submission = submission.expect("the queue isn't empty");
                self.waiting = self.waiting.minus(submission.size);
                // A submission past its deadline is dropped unclaimed, so its caller reports that nothing was done.
                if submission.deadline <= now || !submission.ticket.claim() {
                    continue;
                }
                size = size.plus(submission.size);
                entry.push(submission);
            }
        }
        entry
    }

    /// Counts an entry as in flight, and starts a task that sends it and reports its end to [`Self::finish`].
    fn launch(&mut self, route: Route, entry: Vec<Submission>) {
        let is_first_hop =
            matches!(route, Route::Here) || entry.iter().all(|submission| !submission.permit.is_forwarded);
        assert!(is_first_hop, "a request is forwarded at most once");

        self.in_flight += 1;
        let now = Instant::now();
        self.launched_at = now;
        self.has_forwarded = false;
        // A silence continues until an entry is answered. It begins anew only after a long time without attempts.
        match &mut self.silence {
            Some(silence) if self.in_flight > 1 || now - silence.last_attempt < SILENCE_MEMORY => {
                silence.last_attempt = now;
            }
            silence => *silence = Some(Silence { since: now, last_attempt: now }),
        }

        for submission in &entry {
            self.metrics.queue_wait.observe((now - submission.arrived).as_secs_f64());
        }
        self.metrics.entry(entry.iter().map(|submission| submission.size.events).sum(), entry.len());

        let dispatcher = self.dispatcher.clone();
        let finished = self.finished_sender.clone();
        let epoch = self.epoch;
        let silence_max = self.silence_max;
        let requests_count = entry.iter().map(|submission| submission.size.requests).sum();
        self.tasks.spawn(async move {
            let attempt = send_and_answer(&dispatcher, route, entry, silence_max).await;
            // If the batcher has stopped, the submissions are dropped, and their callers get an error.
            let _ = finished.send(Finished { epoch, requests_count, took: now.elapsed(), attempt });
        });
    }
}

/// Sends one entry and answers its submissions, except those that this node will retry. Blocks on a quorum.
///
/// The response is awaited for at least `silence_max`. Otherwise one caller's short deadline would look like a silent
/// leader, and other callers would be refused.
async fn send_and_answer(
    dispatcher: &Dispatcher,
    route: Route,
    mut entry: Vec<Submission>,
    silence_max: Duration,
) -> Attempt {
    let is_forwarded = !matches!(route, Route::Here);
    let observer = EntryObserver::sent(is_forwarded, entry.iter_mut().map(|submission| &mut submission.trace));

    let callers_deadline = entry.iter().map(|submission| submission.deadline).max().expect("an entry has submissions");
    let records_max: usize = entry.iter().map(|submission| submission.size.records_max).sum();
    let wait_min = silence_max.max(AWAITED_PER_RECORD * records_max.min(EVENTS_MAX) as u32);
    let deadline = callers_deadline.max(Instant::now() + wait_min);

    let mut builder = BatchBuilder::new();
    for request in entry.iter().flat_map(|submission| &submission.requests) {
        builder.push_by(&request.author, request.operation, &request.packed);
    }
    let outcome = dispatcher.send(route, builder, &observer, deadline).await;
    let ended_at = Instant::now();
    observer.ended(&outcome, entry.iter_mut().map(|submission| &mut submission.trace));

    match outcome {
        ProposalOutcome::Applied(replies) => {
            answer_each(entry, replies);
            Attempt { is_answered: true, returned: Vec::new(), ended_at }
        }
        ProposalOutcome::NotProposed => {
            let forwarded = entry.extract_if(.., |submission| submission.permit.is_forwarded);
            answer_all(forwarded.collect(), &not_leader());
            for submission in &entry {
                submission.ticket.give_back();
            }
            Attempt { is_answered: false, returned: entry, ended_at }
        }
        ProposalOutcome::Refused(error) => {
            answer_all(entry, &error);
            Attempt { is_answered: true, returned: Vec::new(), ended_at }
        }
        ProposalOutcome::Unknown => {
            answer_all(entry, &CallError::outcome_unknown());
            Attempt { is_answered: false, returned: Vec::new(), ended_at }
        }
    }
}

fn not_leader() -> CallError {
    CallError::unavailable(reason::NOT_LEADER, "this node is no longer the leader; nothing was done")
}

fn no_leader() -> CallError {
    CallError::unavailable(reason::NO_LEADER, "no leader is known; nothing was done")
}

fn no_quorum() -> CallError {
    let message =
        "the leader has no quorum, is unreachable from this node, or is too slow to respond; nothing was done";
    CallError::unavailable(reason::NO_QUORUM, message)
}

fn answer_all(entry: Vec<Submission>, error: &CallError) {
    for submission in entry {
        let _ = submission.reply.send(Err(error.clone()));
    }
}

/// Sends each submission the replies to its own requests. The entry's replies are in the order of its requests.
fn answer_each(entry: Vec<Submission>, replies: EntryReplies) {
    let EntryReplies { log_index, term, replies } = replies;
    let asked: usize = entry.iter().map(|submission| submission.requests.len()).sum();
    assert_eq!(asked, replies.len(), "an entry is answered request by request");
    let mut replies = replies.into_iter();
    for submission in entry {
        let replies = replies.by_ref().take(submission.requests.len()).collect();
        // A caller that has gone only misses its response.
        let _ = submission.reply.send(Ok(EntryReplies { log_index, term, replies }));
    }
}
