//! Batches concurrent small calls: while a request is in flight, further calls gather for the next request.
//!
//! ```text
//! call ─► queue ─► (a free slot) ─► as many calls as fit, in one request ─► to each its own results
//!           └─► (a new write, after half of its time) ─► refused
//! ```
//!
//! If no request is in flight, a call is sent immediately, together with any calls that were made at the same moment.
//! With more callers or slower responses, requests become larger instead of more numerous. A node executes seven times
//! as many transfers in batches as one by one. A *slot* is the right to have a request in flight. The further slots
//! serve the calls that don't fit into one request, and those that have waited long for a response.
//!
//! The rule for a backlog is the same in all libraries. It is in clients/README.md, under "Overload".
//!
//! A *guest* is an urgent call that waits in the queue of other calls, to save a request. A guest that would be delayed
//! there is evicted unsent, and its caller moves it to its own queue (`step_queues`).
//!
//! Invariants
//! * A call has the results and errors that it would have had alone. If a refusal may have been caused by another call
//!   of its batch, the call is sent again alone. The exception is a repeated chain of transfers: if a node can't look
//!   it up, the outcome of the whole batch is unknown.
//! * A call is answered by its deadline. A batch ends at the earliest deadline of its calls, so each call of a batch
//!   has between half and twice as much time left as the first call that was taken for it.
//! * A call that ends while it is queued is never sent. A call that ends later doesn't affect the rest of its batch.
//! * Separate sender tasks hold the slots, so a caller that isn't polled delays no other caller.
//!
//! Not here: retries (`retry`), and how an overloaded node limits what it starts (`node/src/limits/concurrency.rs`).

use std::{
    collections::VecDeque,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use jangbu_ledger::{Account, AccountId, CreateTransferStatus, LEGS_MAX, STEPS_MAX, Transfer, TransferFlags};
use jangbu_proto::batch::EVENTS_MAX;
use tokio::{
    sync::{Semaphore, oneshot},
    task::yield_now,
    time::{Instant, sleep, timeout, timeout_at},
};

use super::{
    is_all_at_limit,
    steps::{AppliedSteps, Class, OutgoingStep, limit_of},
};
use crate::{
    Client, ClientError, Created, Read,
    attempts::Kind,
    retry::{Reply, overloaded},
};

/// A new batch waits for the requests in flight for at most its first call's time limit divided by this number.
/// Otherwise, callers that wait for their results would divide into groups with a request each, which costs a quarter
/// of the throughput.
const IDLE_WAIT_DIVISOR: u32 = 10;

/// The number of batches of a backlog, of which the last takes the oldest calls. Otherwise, workers that call again
/// after each result would overtake the other workers indefinitely.
const OLDEST_FIRST_INTERVAL: usize = 8;

/// The most transfers or ids of a call that is batched. A request costs a node as much as some six transfers, so larger
/// calls would save little.
const CALL_ITEMS_MAX: usize = 16;

/// The most calls of a batch of transfers or ids, so that it fits into one request.
const CALLS_MAX: usize = EVENTS_MAX / CALL_ITEMS_MAX;

/// The longest that a guest waits, and the response time beyond which the queues for steps separate.
pub(super) const LATE: Duration = Duration::from_millis(100);

/// A guest's wait, and the backoff after a refusal, last at most a call's time limit divided by this number.
const SHORT_WAIT_DIVISOR: u32 = 5;

/// How often a sender task yields without a new call before it sends a batch. The number is small, as the callers may
/// never call again.
const YIELDS_MAX: usize = 8;

type Outcome<R> = Result<R, ClientError>;

/// How a queued call has ended.
pub(super) struct Delivery<R> {
    pub(super) outcome: Outcome<R>,
    /// Whether the call was evicted, or was in a [mixed](Kind::Mixed) request. A refusal is then not final.
    pub(super) may_resend: bool,
}

/// What a sender task tells a caller.
enum Notice<R> {
    Ended(Delivery<R>),
    /// The call has had no effect, and might not have been refused in a request of its own.
    SendAlone,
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

    /// Returns whether a quota or low disk space has kept a call out of the log, so that it has had no effect.
    fn is_at_limit(_: &Self::Reply) -> bool {
        false
    }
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

    fn is_at_limit(reply: &Self::Reply) -> bool {
        !reply.in_doubt && is_all_at_limit(&reply.value.results)
    }
}

impl<S: OutgoingStep> Item for S {
    type Reply = Reply<AppliedSteps>;

    const CALLS_MAX: usize = STEPS_MAX;
    const ITEMS_MAX: usize = STEPS_MAX;

    fn id(&self) -> Option<u128> {
        None
    }

    fn can_be_batched(steps: &[Self]) -> bool {
        let groups_count = steps.iter().filter(|step| !step.is_linked()).count();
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
        let admitted = own_results.iter().filter(|result| limit_of(result).is_none());
        at.timestamp = at.timestamp.saturating_sub((admitted.count() * LEGS_MAX) as u64);
        Reply { value, in_doubt: reply.in_doubt }
    }

    fn is_at_limit(reply: &Self::Reply) -> bool {
        let (_, results) = &reply.value;
        !reply.in_doubt && results.iter().all(|result| limit_of(result).is_some())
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

/// The queue for the calls of one kind.
pub(crate) struct Batcher<T: Item> {
    kind: Kind,
    slots: Semaphore,
    slots_count: u32,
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
    /// The number of consecutive batches that left calls in the queue.
    backlog_batches_count: usize,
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
    reply: oneshot::Sender<Notice<T::Reply>>,
}

/// The calls that were taken from the queue for one request.
struct Batch<T: Item> {
    calls: Vec<Call<T>>,
    has_left_calls_behind: bool,
}

impl<T: Item> Call<T> {
    /// Returns whether both calls read in the same way and have similar deadlines.
    fn can_share_request_with(&self, other: &Self) -> bool {
        let now = Instant::now();
        let time_left = self.deadline - now;
        let other_time_left = other.deadline - now;
        let is_similar = time_left <= 2 * other_time_left && other_time_left <= 2 * time_left;
        let reads_alike = self.client.consistency == other.client.consistency
            && self.client.uses_read_endpoints == other.client.uses_read_endpoints;
        is_similar && reads_alike
    }

    fn notify(self, notice: Notice<T::Reply>) {
        // Sending fails only if the caller has dropped its future.
        let _ = self.reply.send(notice);
    }
}

impl<T: Item> Batcher<T> {
    pub(crate) fn new(kind: Kind, slots_count: u32) -> Arc<Self> {
        let queue = Queue {
            calls: VecDeque::new(),
            has_sender: false,
            may_have_guests: false,
            returning_count: 0,
            backlog_batches_count: 0,
        };
        Arc::new(Self { kind, slots: Semaphore::new(slots_count as usize), slots_count, queue: Mutex::new(queue) })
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
        let (reply, mut notice) = oneshot::channel();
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
            reply,
        });

        let queue_wait_max = match role {
            Role::Guest => LATE.min(client.deadline / SHORT_WAIT_DIVISOR),
            // A write that is sent after half of its time would often end with an unknown outcome.
            Role::Member if self.kind == Kind::Write => client.deadline / 2,
            Role::Member => client.deadline,
        };
        let notice = match timeout_at(called_at + queue_wait_max, &mut notice).await {
            Ok(notice) => notice,
            // The call is in flight, and its batch ends by the call's deadline.
            Err(_) if is_claimed.swap(true, Ordering::Relaxed) => notice.await,
            Err(_) => {
                let outcome = Err(overloaded("the call waited too long in the client's queue"));
                return Delivery { outcome, may_resend: role == Role::Guest };
            }
        };

        let outcome = match notice {
            Ok(Notice::Ended(delivery)) => return delivery,
            Ok(Notice::SendAlone) if Instant::now() < deadline => {
                Box::pin(async { T::send(&client.until(deadline), self.kind, items).await }).await
            }
            Ok(Notice::SendAlone) => Err(overloaded("the call's batch was refused, and there is no time to retry")),
            Err(_) => Err(unknown(items, "the runtime has shut down")),
        };
        Delivery { outcome, may_resend: false }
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
                Role::Guest => {
                    let outcome = Err(overloaded("the call's queue is congested"));
                    call.notify(Notice::Ended(Delivery { outcome, may_resend: true }));
                }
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
            self.spawn_sender(call.client.deadline / IDLE_WAIT_DIVISOR);
        }
        queue.returning_count = queue.returning_count.saturating_sub(1);
        queue.may_have_guests |= call.role == Role::Guest;
        queue.calls.push_back(call);
    }

    fn spawn_sender(self: &Arc<Self>, idle_wait_max: Duration) {
        tokio::spawn(self.clone().send_next(idle_wait_max));
    }

    /// Waits up to `idle_wait_max` for the requests in flight to end, and then for a slot. Sends the next batch, and
    /// gives each call its outcome.
    async fn send_next(self: Arc<Self>, idle_wait_max: Duration) {
        if !idle_wait_max.is_zero() {
            drop(timeout(idle_wait_max, self.slots.acquire_many(self.slots_count)).await);
        }
        let _slot = self.slots.acquire().await.expect("the semaphore is never closed");
        self.let_callers_return().await;
        let Batch { mut calls, has_left_calls_behind } = self.take();
        if has_left_calls_behind {
            self.evict_guests();
            self.spawn_sender(Duration::ZERO);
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
        let outcome = T::send(&sender, kind, &items).await;

        let mut backoff = None;
        if let Err(ClientError::Overloaded { retry_after, .. }) = &outcome {
            let backoff_max = (calls[0].client.deadline / SHORT_WAIT_DIVISOR).min(*retry_after);
            backoff = Some(sender.retrier().random_up_to(backoff_max));
        }
        self.deliver(calls, items, kind, outcome);

        // The slot stays taken during the backoff, because the next batch would meet the same overload.
        if let Some(backoff) = backoff {
            sleep(backoff).await;
        }
    }

    /// Gives each call its part of the outcome of a request, from the last call to the first.
    fn deliver(&self, mut calls: Vec<Call<T>>, mut items: Vec<T>, kind: Kind, mut outcome: Outcome<T::Reply>) {
        let has_shared_request = calls.len() > 1;
        self.lock().returning_count = calls.len();
        while let Some(mut call) = calls.pop() {
            let first_item = items.len() - call.items_count;
            call.items.extend(items.drain(first_item..));
            let call_outcome = match &mut outcome {
                Ok(reply) => Ok(T::split_off(reply, &call.items)),
                Err(ClientError::OutcomeUnknown { message, .. }) => Err(unknown(&call.items, message)),
                Err(error) => Err(error.clone()),
            };
            let may_differ_alone = match &call_outcome {
                // Other calls of the batch may have taken room that they didn't use.
                Ok(reply) => T::is_at_limit(reply),
                Err(error) => may_be_caused_by_one_call(error),
            };
            if has_shared_request && may_differ_alone {
                call.notify(Notice::SendAlone);
            } else {
                call.notify(Notice::Ended(Delivery { outcome: call_outcome, may_resend: kind == Kind::Mixed }));
            }
        }
    }

    /// Yields, so that the callers that were just answered can join the next batch. Many of them call again at once.
    /// Without this wait, two batches of half the size would alternate.
    async fn let_callers_return(&self) {
        let is_complete = |queue: &Queue<T>| queue.returning_count == 0 || queue.calls.len() >= T::CALLS_MAX;
        let mut idle_yields_count = 0;
        while idle_yields_count < YIELDS_MAX {
            if is_complete(&self.lock()) {
                return;
            }
            let queued_count = self.lock().calls.len();
            yield_now().await;
            if self.lock().calls.len() <= queued_count {
                idle_yields_count += 1;
            }
        }
    }

    /// Takes the calls of the next request, in their order of arrival, and drops abandoned calls. If calls are left in
    /// the queue, the caller of this function must start another sender task.
    fn take(&self) -> Batch<T> {
        let mut queue = self.lock();
        let is_turn_of_oldest = (queue.backlog_batches_count + 1).is_multiple_of(OLDEST_FIRST_INTERVAL);
        let takes_newest = self.kind != Kind::PostOrVoid && !is_turn_of_oldest;

        let mut batch: Vec<Call<T>> = Vec::new();
        let mut items_count = 0;
        let mut skipped = Vec::new();
        while batch.len() < T::CALLS_MAX
            && let Some(call) = if takes_newest { queue.calls.pop_back() } else { queue.calls.pop_front() }
        {
            if batch.first().is_some_and(|first| !first.can_share_request_with(&call)) {
                skipped.push(call);
                continue;
            }
            if items_count + call.items_count > T::ITEMS_MAX {
                skipped.push(call);
                break;
            }
            // Once the call is claimed here, its caller can no longer report that nothing was done.
            let has_caller_given_up = call.reply.is_closed() || call.is_claimed.swap(true, Ordering::Relaxed);
            if !has_caller_given_up {
                items_count += call.items_count;
                batch.push(call);
            }
        }

        for call in skipped.into_iter().rev() {
            if takes_newest {
                queue.calls.push_back(call);
            } else {
                queue.calls.push_front(call);
            }
        }
        if takes_newest {
            batch.reverse();
        }
        let has_left_calls_behind = !queue.calls.is_empty();
        queue.has_sender = has_left_calls_behind;
        queue.backlog_batches_count = if has_left_calls_behind { queue.backlog_batches_count + 1 } else { 0 };
        Batch { calls: batch, has_left_calls_behind }
    }

    fn lock(&self) -> MutexGuard<'_, Queue<T>> {
        self.queue.lock().expect("the lock is not poisoned")
    }
}

/// Returns whether a single call may have caused the error of its batch. That isn't so for a quota or low disk space,
/// where a node refuses a whole request only if it refuses each event.
fn may_be_caused_by_one_call(error: &ClientError) -> bool {
    match error {
        ClientError::NotAllowed { .. } => !error.is_at_limit(),
        ClientError::InvalidRequest(_) => true,
        // One call with a repeated id can exceed this limit for its whole batch.
        ClientError::Overloaded { is_lookup_limit, .. } => *is_lookup_limit,
        _ => false,
    }
}

fn unknown<T: Item>(items: &[T], message: &str) -> ClientError {
    ClientError::OutcomeUnknown { ids: items.iter().filter_map(T::id).collect(), message: message.to_owned() }
}

#[cfg(test)]
mod tests;
