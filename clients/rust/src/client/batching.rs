//! Batches concurrent small calls: while a request is in flight, further calls gather for the next one.
//!
//! ```text
//! call ─► queue ─► (a free slot) ─► the newest calls, as one request ─► to each its own results
//!           └─► (up to half of its time) ─► refused
//! ```
//!
//! If no request is in flight, a call is sent at once, together with any calls that were made at the same moment. With
//! more callers or slower responses, requests become larger instead of more numerous. A node executes seven times as
//! many transfers in batches as one by one.
//!
//! If that isn't enough, a batch is limited to the size that can be answered in time. The newest calls then go first,
//! because the oldest calls would be too late. If a node refuses a very small batch for overload, the next calls are
//! held back for as long as the node has asked. Posts and voids are never held back in this way.
//!
//! A *guest* is an urgent call that waits in the queue of other calls, to save a request. A guest that would be delayed
//! there is evicted unsent, and its caller moves it to its own queue (`step_queues`).
//!
//! Invariants
//! * A call has the results and errors that it would have had alone. A batch that a node refuses because of one call is
//!   sent again call by call. There are two exceptions:
//!   * If a node can't look up a repeated chain, the outcome of the whole batch is unknown.
//!   * A batch counts as a whole against a quota and against its tenant's limit of lookups. So a call may be refused
//!     although it would just have fitted alone.
//! * A call is answered by its deadline. A batch ends at the earliest deadline of its calls, so each call of a batch
//!   has between half and twice as much time left as the newest call.
//! * A call that ends while it is queued is never sent. A call that ends later doesn't affect the rest of its batch.
//! * Separate sender tasks hold the slots, so a caller that isn't polled delays no other caller.
//!
//! Not here: retries (`retry`), and how an overloaded node limits what it starts (`node/src/limits/concurrency.rs`).

use std::{
    collections::VecDeque,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use jangbu_ledger::{
    Account, AccountId, CreateTransferStatus, LEGS_MAX, STEPS_MAX, Step, StepResult, Transfer, TransferFlags,
};
use jangbu_proto::{batch::EVENTS_MAX, reason};
use tokio::{
    sync::{Semaphore, oneshot},
    task::yield_now,
    time::{Instant, sleep, timeout, timeout_at},
};

use super::step_queues::Class;
use crate::{
    AppliedAt, Client, ClientError, Created, Read,
    attempts::Kind,
    retry::{Reply, overloaded},
};

/// The maximum number of requests in flight, when the queued calls don't fit into one request. Such requests hold one
/// slot each. A request that takes the whole queue at once holds all slots, so that later calls gather.
const SLOTS: u32 = 4;

/// A response is late if it takes this much longer than the fastest response. Only one request is then in flight at a
/// time, because with thousands of clients, each further request per client lengthens the node's queue.
pub(super) const LATE: Duration = Duration::from_millis(100);

/// The most of a response time that counts as distance. A client that starts amid an overload sees no fast response.
const DISTANCE_US_MAX: u64 = 150_000;

/// The most transfers or ids of a call that is batched. A request costs a node as much as some six transfers, so larger
/// calls would save little.
const CALL_ITEMS_MAX: usize = 16;

/// The most calls of a batch of transfers or ids, so that it fits into one request.
const CALLS_MAX: usize = EVENTS_MAX / CALL_ITEMS_MAX;

/// The lowest limit on the calls of a batch. With fewer calls, a request costs more than its transfers.
const CALLS_MIN: usize = 32;

/// The number of calls up to which refusing a batch costs a node about as much as executing it.
const CALLS_FEW: usize = 4;

/// A batch should be answered within its calls' time limit divided by this number. If each client sends only as much as
/// is answered within that target, the load of all clients together is answered within the target too.
const LATENCY_TARGET_DIVISOR: u32 = 5;

/// How often a sender task yields without a new call before it sends a batch. The number is small, as the callers may
/// never call again.
const YIELDS_MAX: usize = 8;

/// A call with at most this time limit doesn't wait for urgent calls, because a mere burst of them could outlast it.
const SHORT_DEADLINE: Duration = Duration::from_secs(1);

/// How often a sender task checks whether a backlog of urgent calls has ended. It is short compared with [`LATE`].
const BACKLOG_POLL_INTERVAL: Duration = Duration::from_millis(5);

type Outcome<R> = Result<R, ClientError>;

/// How a queued call has ended.
pub(super) struct Delivery<R> {
    pub(super) outcome: Outcome<R>,
    /// Whether the call was evicted, or was in a [mixed](Kind::Mixed) request. A refusal is then not final.
    pub(super) may_resend: bool,
}

/// Whether a call belongs to the queue in which it waits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Member,
    Guest,
}

/// A transfer to create, a step to book, or the id of an account to look up.
pub(crate) trait Item: Clone + Send + Sync + 'static {
    /// The reply to a request.
    type Reply: Send + 'static;

    /// The most calls of a batch, so that it fits into one request.
    const CALLS_MAX: usize = CALLS_MAX;

    /// The most items of a request.
    const ITEMS_MAX: usize = EVENTS_MAX;

    /// Returns the id by which an unknown outcome names the item, if the item has a numeric id.
    fn id(&self) -> Option<u128>;

    /// Returns whether a small call may share a request. For that, the call's results and those of the rest of the
    /// request must not depend on each other.
    fn can_be_batched(items: &[Self]) -> bool;

    /// Returns whether a request with the items of these two calls is [mixed](Kind::Mixed).
    fn differ_in_urgency(_: &[Self], _: &[Self]) -> bool {
        false
    }

    fn send(client: &Client, kind: Kind, items: &[Self]) -> impl Future<Output = Outcome<Self::Reply>> + Send;

    /// Splits the reply to the last `items` off the reply to a batch.
    fn split_off(reply: &mut Self::Reply, items: &[Self]) -> Self::Reply;
}

impl Item for Transfer {
    type Reply = Reply<Created<CreateTransferStatus>>;

    fn id(&self) -> Option<u128> {
        Some(self.id.0)
    }

    fn can_be_batched(transfers: &[Self]) -> bool {
        // An open chain would go on in the next call.
        let is_chain_closed = transfers.last().is_some_and(|last| !last.flags.contains(TransferFlags::LINKED));
        // The first transfer of a request decides whether all of its transfers are imported.
        // A control transfer needs another role than a payment, and a request is refused as a whole.
        let unbatchable_flags = TransferFlags::IMPORTED.with(TransferFlags::CONTROL);
        is_chain_closed && !transfers.iter().any(|transfer| transfer.flags.intersects(unbatchable_flags))
    }

    fn send(client: &Client, kind: Kind, transfers: &[Self]) -> impl Future<Output = Outcome<Self::Reply>> + Send {
        client.create_transfers_now(kind, transfers)
    }

    fn split_off(reply: &mut Self::Reply, transfers: &[Self]) -> Self::Reply {
        let Reply { value: reply, in_doubt } = reply;
        let at = reply.at;
        // The timestamp is that of the request's last event, and each event takes one nanosecond. So the rest of the
        // batch ends earlier by the number of transfers that are split off.
        reply.at.timestamp = reply.at.timestamp.saturating_sub(transfers.len() as u64);
        let value = Created { at, results: reply.results.split_off(reply.results.len() - transfers.len()) };
        Reply { value, in_doubt: *in_doubt }
    }
}

impl Item for Step {
    type Reply = Reply<(AppliedAt, Vec<StepResult>)>;

    const CALLS_MAX: usize = STEPS_MAX;
    const ITEMS_MAX: usize = STEPS_MAX;

    fn id(&self) -> Option<u128> {
        None
    }

    fn can_be_batched(steps: &[Self]) -> bool {
        let groups_count = steps.iter().filter(|step| !step.linked).count();
        groups_count == 1 && Class::of(steps) != Class::EndsHoldWithRefund
    }

    fn differ_in_urgency(steps: &[Self], other_steps: &[Self]) -> bool {
        Class::of(steps) != Class::of(other_steps)
    }

    fn send(client: &Client, kind: Kind, steps: &[Self]) -> impl Future<Output = Outcome<Self::Reply>> + Send {
        client.create_steps_now(kind, steps)
    }

    fn split_off(reply: &mut Self::Reply, steps: &[Self]) -> Self::Reply {
        let (at, results) = &mut reply.value;
        let value = (*at, results.split_off(results.len() - steps.len()));
        // The rest of the batch ends earlier by the nanoseconds that these steps take. A step that a limit has refused
        // isn't in the log, and takes none.
        let (_, own_results) = &value;
        let admitted = own_results.iter().filter(|result| reason::of_not_admitted(result.status.code()).is_none());
        at.timestamp = at.timestamp.saturating_sub((admitted.count() * LEGS_MAX) as u64);
        Reply { value, in_doubt: reply.in_doubt }
    }
}

impl Item for AccountId {
    type Reply = Read<Vec<Account>>;

    fn id(&self) -> Option<u128> {
        Some(self.0)
    }

    fn can_be_batched(_: &[Self]) -> bool {
        true
    }

    fn send(client: &Client, _: Kind, ids: &[Self]) -> impl Future<Output = Outcome<Self::Reply>> + Send {
        client.lookup_accounts_now(ids)
    }

    fn split_off(reply: &mut Self::Reply, ids: &[Self]) -> Self::Reply {
        let accounts = &mut reply.value;
        // Accounts come in the order of the ids, so from the end each id is either the next one found or absent.
        let mut start = accounts.len();
        for id in ids.iter().rev() {
            if start > 0 && accounts[start - 1].id == *id {
                start -= 1;
            }
        }
        Read { at: reply.at, value: accounts.split_off(start) }
    }
}

/// The queue for the calls of one kind, and the state that decides the size and the pace of its batches.
pub(crate) struct Batcher<T: Item> {
    kind: Kind,
    /// The batchers whose backlog this batcher waits for.
    more_urgent: Vec<Arc<Batcher<T>>>,
    slots: Semaphore,
    /// The time of the fastest successful request, which is mostly the distance between the data centres.
    fastest_us: AtomicU64,
    /// Whether the last response was late ([`LATE`]), or was a refusal for overload.
    is_late: AtomicBool,
    /// Whether the last batch was refused for overload, or was late and had left calls in the queue.
    has_excess: AtomicBool,
    /// The most calls of the next batch.
    calls_max: AtomicUsize,
    queue: Mutex<Queue<T>>,
}

struct Queue<T: Item> {
    /// The waiting calls, with the newest call at the back.
    calls: VecDeque<Call<T>>,
    /// Whether a task waits for a slot to send the next batch.
    has_sender: bool,
    /// Whether a guest has arrived since the last eviction. It saves searching a long queue.
    may_have_guests: bool,
    /// The number of callers of the last batch that may be about to call again.
    returning_count: usize,
}

struct Call<T: Item> {
    /// The call's items. They are moved into the request while that is in flight.
    items: Vec<T>,
    items_count: usize,
    role: Role,
    client: Client,
    deadline: Instant,
    /// Whether the call was claimed: by a sender task to send it, or by the caller to give up. The first claim wins.
    is_claimed: Arc<AtomicBool>,
    /// Whether the call was in a batch that was refused, and may have been the cause.
    must_go_alone: bool,
    reply: oneshot::Sender<Delivery<T::Reply>>,
}

/// The calls that were taken from the queue for one request.
struct Batch<T: Item> {
    calls: Vec<Call<T>>,
    has_left_calls_behind: bool,
}

impl<T: Item> Call<T> {
    /// Returns whether both calls read in the same way and have similar deadlines, and neither must be sent alone.
    fn can_share_request_with(&self, other: &Self) -> bool {
        let now = Instant::now();
        let time_left = self.deadline - now;
        let other_time_left = other.deadline - now;
        let is_similar = time_left <= 2 * other_time_left && other_time_left <= 2 * time_left;
        let reads_alike = self.client.consistency == other.client.consistency
            && self.client.uses_read_endpoints == other.client.uses_read_endpoints;
        is_similar && reads_alike && !self.must_go_alone && !other.must_go_alone
    }

    /// Ends a call that has had no effect, with [`ClientError::Overloaded`].
    fn refuse(self, message: &str) {
        let _ = self.reply.send(Delivery { outcome: Err(overloaded(message)), may_resend: self.role == Role::Guest });
    }
}

impl<T: Item> Batcher<T> {
    pub(crate) fn new(kind: Kind) -> Arc<Self> {
        Self::giving_way_to(kind, Vec::new())
    }

    /// Returns a batcher that sends nothing while one of the `more_urgent` batchers has a backlog.
    pub(super) fn giving_way_to(kind: Kind, more_urgent: Vec<Arc<Self>>) -> Arc<Self> {
        let queue = Queue { calls: VecDeque::new(), has_sender: false, may_have_guests: false, returning_count: 0 };
        let slots = Semaphore::new(SLOTS as usize);
        Arc::new(Self {
            kind,
            more_urgent,
            slots,
            fastest_us: AtomicU64::new(DISTANCE_US_MAX),
            is_late: AtomicBool::new(false),
            has_excess: AtomicBool::new(false),
            calls_max: AtomicUsize::new(T::CALLS_MAX),
            queue: Mutex::new(queue),
        })
    }

    /// Queues a call for a batch, and waits for its outcome. A call that can't be batched is sent directly.
    ///
    /// A call that stays in the queue for too long fails with [`ClientError::Overloaded`], and is never sent.
    pub(crate) async fn call(self: &Arc<Self>, client: &Client, items: &[T]) -> Outcome<T::Reply> {
        if !Self::accepts(client, items) {
            // Boxed, so that the future of a small call is small.
            return Box::pin(T::send(client, self.kind, items)).await;
        }
        self.call_as(Role::Member, client, items).await.outcome
    }

    /// Returns whether a call may be queued.
    pub(super) fn accepts(client: &Client, items: &[T]) -> bool {
        let is_small = (1..=CALL_ITEMS_MAX).contains(&items.len());
        is_small && T::can_be_batched(items) && client.is_batching()
    }

    /// Queues a call that the batcher [accepts](Self::accepts), and waits for it to end.
    pub(super) async fn call_as(self: &Arc<Self>, role: Role, client: &Client, items: &[T]) -> Delivery<T::Reply> {
        let (reply, mut delivery) = oneshot::channel();
        let is_claimed = Arc::new(AtomicBool::new(false));
        let called_at = Instant::now();
        let deadline = called_at + client.deadline;
        self.enqueue(Call {
            items: items.to_vec(),
            items_count: items.len(),
            role,
            client: client.clone(),
            deadline,
            is_claimed: is_claimed.clone(),
            must_go_alone: false,
            reply,
        });

        // A call that is sent after half of its time would hardly be answered in time. If there are more calls than can
        // be sent, the newest calls fill the batches, so this call gives up sooner.
        let is_hurried = self.has_excess.load(Ordering::Relaxed) && self.kind != Kind::PostOrVoid;
        let queue_wait_max = match role {
            Role::Guest => LATE.min(client.deadline / LATENCY_TARGET_DIVISOR),
            Role::Member if is_hurried => client.deadline / 4,
            Role::Member => client.deadline / 2,
        };
        let send_by = called_at + queue_wait_max;
        let ended = |_| Delivery { outcome: Err(unknown(items, "the runtime has shut down")), may_resend: false };
        // The claim is checked again at the deadline, because the calls of a refused batch return to the queue.
        for limit in [send_by, deadline] {
            if let Ok(delivery) = timeout_at(limit, &mut delivery).await {
                return delivery.unwrap_or_else(ended);
            }
            let was_sent = is_claimed.swap(true, Ordering::Relaxed);
            if !was_sent {
                let outcome = Err(overloaded("earlier requests are still in flight or were refused"));
                return Delivery { outcome, may_resend: role == Role::Guest };
            }
        }
        // The call is in flight, and its batch ends by the call's deadline.
        delivery.await.unwrap_or_else(ended)
    }

    /// Removes all guests from the queue, and tells their callers that they weren't sent.
    pub(super) fn evict_guests(&self) {
        let mut queue = self.lock();
        if !queue.may_have_guests {
            return;
        }
        queue.may_have_guests = false;
        for call in std::mem::take(&mut queue.calls) {
            match call.role {
                Role::Member => queue.calls.push_back(call),
                Role::Guest => call.refuse("the call's queue is congested"),
            }
        }
    }

    /// Announces that an unknown number of calls is about to arrive, so that the first of them isn't sent alone.
    pub(super) fn expect_callers(&self) {
        self.lock().returning_count = T::CALLS_MAX;
    }

    /// Adds a call to the queue, and starts a sender task unless one is waiting already.
    fn enqueue(self: &Arc<Self>, call: Call<T>) {
        let mut queue = self.lock();
        // Batches take the newest calls, so old calls whose callers have given up would otherwise stay in the queue.
        while queue.calls.front().is_some_and(|oldest| oldest.reply.is_closed()) {
            queue.calls.pop_front();
        }
        if !queue.has_sender {
            queue.has_sender = true;
            self.spawn_sender(call.client.clone(), SLOTS);
        }
        queue.returning_count = queue.returning_count.saturating_sub(1);
        queue.may_have_guests |= call.role == Role::Guest;
        queue.calls.push_back(call);
    }

    fn spawn_sender(self: &Arc<Self>, client: Client, slots_count: u32) {
        tokio::spawn(self.clone().send_next(client, slots_count));
    }

    /// Waits for `slots_count` slots, sends the newest calls as one request, and gives each call its outcome.
    ///
    /// The response time decides the size of the next batch. After a refusal for overload, the task backs off.
    async fn send_next(self: Arc<Self>, client: Client, slots_count: u32) {
        let slots = async { self.slots.acquire_many(slots_count).await.expect("the semaphore is never closed") };
        let mut slots = match self.kind {
            // Posts and voids release money, so they are sent without a slot rather than too late.
            Kind::PostOrVoid => timeout(client.deadline / LATENCY_TARGET_DIVISOR, slots).await.ok(),
            _ => Some(slots.await),
        };

        self.let_callers_return().await;
        while self.must_give_way() {
            self.evict_guests();
            sleep(BACKLOG_POLL_INTERVAL).await;
        }
        let Batch { mut calls, has_left_calls_behind } = self.take();
        if has_left_calls_behind {
            self.evict_guests();
            // This task keeps one slot, and releases the others. If responses are late, the next task needs all slots,
            // so it waits for this request. Posts and voids don't wait, because they must catch up with their holds.
            let must_wait = self.is_late.load(Ordering::Relaxed) && self.kind != Kind::PostOrVoid;
            if let Some(mut acquired) = slots.take() {
                slots = acquired.split(1);
            }
            self.spawn_sender(client, if must_wait { SLOTS } else { 1 });
        }

        let Some(deadline) = calls.iter().map(|call| call.deadline).min() else { return };
        let is_mixed = calls.iter().any(|call| T::differ_in_urgency(&calls[0].items, &call.items));
        let kind = if is_mixed { Kind::Mixed } else { self.kind };
        let mut items = Vec::with_capacity(calls.len());
        for call in &mut calls {
            items.append(&mut call.items);
        }
        let mut sender = calls[0].client.until(deadline);
        for call in &calls[1..] {
            sender.headers.keep_common(&call.client.headers);
        }
        let sent_at = Instant::now();
        let outcome = T::send(&sender, kind, &items).await;
        let took = sent_at.elapsed();

        let latency_target = calls[0].client.deadline / LATENCY_TARGET_DIVISOR;
        // Batches of posts and voids shrink only at a higher latency, so other transfers give way to them. They do need
        // a limit, because posting or voiding an old pending transfer reads the disk.
        let latency_max = if self.kind == Kind::PostOrVoid { latency_target * 3 } else { latency_target };
        self.resize_next_batch(calls.len(), took, latency_max);

        let mut pause = None;
        let mut held_until = None;
        if let Err(ClientError::Overloaded { retry_after, .. }) = &outcome {
            pause = Some(calls[0].client.retrier().random_up_to(latency_target.min(*retry_after)));
            if calls.len() <= CALLS_FEW && self.kind != Kind::PostOrVoid {
                held_until = Some(Instant::now() + *retry_after);
            }
        }
        if outcome.is_ok() {
            self.fastest_us.fetch_min(took.as_micros() as u64, Ordering::Relaxed);
        }
        let was_late = took > self.late_after();
        let is_overloaded = pause.is_some();
        self.is_late.store(was_late || is_overloaded, Ordering::Relaxed);
        self.has_excess.store((was_late && has_left_calls_behind) || is_overloaded, Ordering::Relaxed);

        self.deliver(calls, items, kind, outcome);

        // The slots stay taken during the backoff, so that the calls which arrive meanwhile gather for the next batch.
        if let Some(pause) = pause {
            sleep(pause).await;
        }
        if let Some(until) = held_until {
            self.hold_back(until).await;
        }
        drop(slots);
    }

    /// Gives each call its part of the outcome of a request, from the last call to the first. If one of several calls
    /// may have caused a refusal, each call is queued again instead, to be sent alone.
    fn deliver(
        self: &Arc<Self>,
        mut calls: Vec<Call<T>>,
        mut items: Vec<T>,
        kind: Kind,
        mut outcome: Outcome<T::Reply>,
    ) {
        let is_refused = outcome.as_ref().is_err_and(may_be_caused_by_one_call);
        let has_shared_request = calls.len() > 1;
        self.lock().returning_count = calls.len();
        while let Some(mut call) = calls.pop() {
            let first_item = items.len() - call.items_count;
            call.items.extend(items.drain(first_item..));
            if is_refused && has_shared_request {
                // A guest is queued again by its caller, in its own queue.
                if call.role == Role::Guest || call.deadline <= Instant::now() {
                    call.refuse("the call's batch was refused, and there is no time to retry");
                    continue;
                }
                call.is_claimed.store(false, Ordering::Relaxed);
                self.enqueue(Call { must_go_alone: true, ..call });
                continue;
            }

            let call_outcome = match &mut outcome {
                Ok(reply) => Ok(T::split_off(reply, &call.items)),
                Err(ClientError::OutcomeUnknown { message, .. }) => Err(unknown(&call.items, message)),
                Err(error) => Err(error.clone()),
            };
            // Sending fails only if the caller has dropped its future.
            let _ = call.reply.send(Delivery { outcome: call_outcome, may_resend: kind == Kind::Mixed });
        }
    }

    /// Returns the time after which a response is late.
    fn late_after(&self) -> Duration {
        Duration::from_micros(self.fastest_us.load(Ordering::Relaxed)) + LATE
    }

    /// Returns whether the next batch must wait for more urgent calls. A node can prefer only the captures that it has
    /// received, so it would keep admitting holds while their captures expire in the client.
    fn must_give_way(&self) -> bool {
        let has_short_deadline = |call: &Call<T>| call.client.deadline <= SHORT_DEADLINE && !call.reply.is_closed();
        self.more_urgent.iter().any(|batcher| batcher.has_backlog())
            && !self.lock().calls.iter().any(has_short_deadline)
    }

    /// Returns whether enough calls for a batch are queued, and either the last response or the oldest call is late.
    fn has_backlog(&self) -> bool {
        let queue = self.lock();
        if queue.calls.len() < CALLS_MIN {
            return false;
        }
        let oldest = &queue.calls[0];
        let called_at = oldest.deadline - oldest.client.deadline;
        self.is_late.load(Ordering::Relaxed) || called_at.elapsed() > self.late_after()
    }

    /// Waits until the delay that a node has asked for is over, or until enough calls have gathered for a batch.
    /// Thousands of clients with few calls each gain nothing from batches: they can only send less.
    async fn hold_back(&self, until: Instant) {
        while Instant::now() < until && self.lock().calls.len() <= CALLS_FEW {
            sleep(LATE.min(until - Instant::now())).await;
        }
    }

    /// Yields, so that the callers that were just answered can join the next batch. Many of them call again at once.
    /// Without this wait, two batches of half the size would alternate.
    async fn let_callers_return(&self) {
        let is_complete = |queue: &Queue<T>| queue.returning_count == 0 || queue.calls.len() >= T::CALLS_MAX;
        let mut idle_yields_count = 0;
        while idle_yields_count < YIELDS_MAX {
            if is_complete(&self.lock()) || self.is_late.load(Ordering::Relaxed) {
                return;
            }
            let queued_count = self.lock().calls.len();
            yield_now().await;
            if self.lock().calls.len() <= queued_count {
                idle_yields_count += 1;
            }
        }
    }

    /// Limits the next batch to the calls that can be answered within `limit`. By Little's law, that number is the last
    /// batch's `calls_count`, times `limit`, divided by the time that the last batch `took`.
    fn resize_next_batch(&self, calls_count: usize, took: Duration, limit: Duration) {
        let in_time = (calls_count as f64 * limit.div_duration_f64(took)) as usize;
        // A batch that was in time never lowers the maximum: it may just have been small.
        let calls_max = if took > limit { in_time } else { in_time.max(self.calls_max.load(Ordering::Relaxed)) };
        self.calls_max.store(calls_max.clamp(CALLS_MIN, T::CALLS_MAX), Ordering::Relaxed);
    }

    /// Takes the newest calls that can be sent together, in their order of arrival, and drops abandoned calls. If calls
    /// are left in the queue, the caller of this function must start another sender task.
    fn take(&self) -> Batch<T> {
        let mut queue = self.lock();
        let mut batch: Vec<Call<T>> = Vec::new();
        let mut items_count = 0;
        let mut others = VecDeque::new();
        let calls_max = self.calls_max.load(Ordering::Relaxed);
        while batch.len() < calls_max
            && let Some(call) = queue.calls.pop_back()
        {
            if batch.first().is_some_and(|newest| !newest.can_share_request_with(&call)) {
                others.push_front(call);
                continue;
            }
            if items_count + call.items_count > T::ITEMS_MAX {
                queue.calls.push_back(call);
                break;
            }
            // Once the call is claimed here, its caller can no longer report that nothing was done.
            let has_caller_given_up = call.reply.is_closed() || call.is_claimed.swap(true, Ordering::Relaxed);
            if !has_caller_given_up {
                items_count += call.items_count;
                batch.push(call);
            }
        }

        queue.calls.append(&mut others);
        queue.has_sender = !queue.calls.is_empty();
        batch.reverse();
        Batch { calls: batch, has_left_calls_behind: !queue.calls.is_empty() }
    }

    fn lock(&self) -> MutexGuard<'_, Queue<T>> {
        self.queue.lock().expect("the lock is not poisoned")
    }
}

/// Returns whether a single call may have caused the error of its batch. That isn't so for a quota or low disk space,
/// where a node refuses a whole request only if it refuses each event.
fn may_be_caused_by_one_call(error: &ClientError) -> bool {
    matches!(error, ClientError::NotAllowed { .. } | ClientError::InvalidRequest(_)) && !error.is_at_limit()
}

fn unknown<T: Item>(items: &[T], message: &str) -> ClientError {
    ClientError::OutcomeUnknown { ids: items.iter().filter_map(T::id).collect(), message: message.to_owned() }
}

#[cfg(test)]
mod tests;
