//! Batches concurrent small calls: while a request is in flight, further calls gather for the next one.
//!
//! ```text
//! call ─► queue ─► (a free slot) ─► the newest calls, as one request ─► to each its own results
//!           └─► (up to half of its time) ─► refused
//! ```
//!
//! With nothing in flight a call is sent at once: alone, or with those made at the same moment. With more callers or later responses,
//! requests grow instead of their number; and a node does seven times as many transfers in batches as one by one. If even that
//! isn't enough, they grow no further than can be answered in time, and the newest calls go first: the oldest would be too late.
//! With too few calls to batch, a refusal holds the next ones back for as long as the node has asked; never posts and voids.
//!
//! Invariants
//! * A call's results and errors are those that it would have had alone. What a node refuses because of one call is sent again
//!   call by call. Two exceptions: if a node can't look up a repeated chain, the outcome of its whole batch is unknown;
//!   and a batch meets a quota or its tenant's limit of lookups as a whole, so a call may be refused that alone would just have fitted.
//! * A call is answered by its deadline. A batch ends at the earliest deadline of its calls, so only calls with similar deadlines
//!   share one: none has less than half or more than twice the time of the newest.
//! * A call that ends before it is sent never is; after that, the others are unaffected. Slots belong to tasks of their own, so a
//!   caller that isn't polled delays no other.
//!
//! Not here: retries (`retry`), and how an overloaded node limits what it starts (`node/src/concurrency_limit.rs`).

use std::{
    collections::VecDeque,
    mem,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use jangbu_ledger::{Account, AccountId, CreateTransferStatus, Transfer, TransferFlags};
use jangbu_proto::{batch::EVENTS_MAX, reason};
use tokio::{
    sync::{Semaphore, oneshot},
    task::yield_now,
    time::{Instant, sleep, timeout, timeout_at},
};

use crate::{
    Client, ClientError, Created, Read,
    attempts::Kind,
    retry::{Reply, overloaded},
};

/// The most requests in flight, of calls that didn't fit into one. A request that leaves no call behind takes all slots.
const SLOTS: u32 = 4;

/// If a response takes longer, one request is in flight at a time: the queue of a node with thousands of clients is as long as the
/// number of their requests. Within a region, answers take a tenth of it.
const LATE: Duration = Duration::from_millis(100);

/// The most transfers or ids of a call that is batched. A request costs a node as much as some six transfers, so larger calls
/// would save little.
const CALL_ITEMS_MAX: usize = 16;

/// The most calls of a batch, so that it fits into one request.
const CALLS_MAX: usize = EVENTS_MAX / CALL_ITEMS_MAX;

/// The least that a batch may be limited to: with fewer calls, a request costs more than its transfers.
const CALLS_MIN: usize = 32;

/// Refusing a batch of no more calls costs a node about as much as their transfers would.
const CALLS_FEW: usize = 4;

/// The part of its calls' time within which a batch should be answered. If each client sends as much as is answered within a fifth
/// of the time, then so is everything that all of them send.
const TIME_PART: u32 = 5;

/// How often other tasks may run before a batch is sent. Few, as the callers may not return at all.
const TURNS_MAX: usize = 8;

type Outcome<R> = Result<R, ClientError>;

/// A transfer to create, or the id of an account to look up.
pub(crate) trait Item: Clone + Send + Sync + 'static {
    /// The reply to a request.
    type Reply: Send + 'static;

    fn id(&self) -> u128;

    /// Whether the results of a call and those of the rest of its request don't depend on each other.
    fn are_independent(items: &[Self]) -> bool;

    fn send(client: &Client, kind: Kind, items: &[Self]) -> impl Future<Output = Outcome<Self::Reply>> + Send;

    /// Splits the reply to the last `items` off the reply to a batch.
    fn split_off(reply: &mut Self::Reply, items: &[Self]) -> Self::Reply;
}

impl Item for Transfer {
    type Reply = Reply<Created<CreateTransferStatus>>;

    fn id(&self) -> u128 {
        self.id.0
    }

    fn are_independent(transfers: &[Self]) -> bool {
        // An open chain would go on in the next call. The first transfer of a request decides whether all are imported.
        // A control transfer needs another role than a payment, and a request is refused as a whole.
        transfers.last().is_some_and(|last| !last.flags.contains(TransferFlags::LINKED))
            && !transfers
                .iter()
                .any(|transfer| transfer.flags.intersects(TransferFlags::IMPORTED.with(TransferFlags::CONTROL)))
    }

    fn send(client: &Client, kind: Kind, transfers: &[Self]) -> impl Future<Output = Outcome<Self::Reply>> + Send {
        client.create_transfers_now(kind, transfers)
    }

    fn split_off(reply: &mut Self::Reply, transfers: &[Self]) -> Self::Reply {
        let Reply { value: reply, in_doubt } = reply;
        let at = reply.at;
        // That of the last event. Each event has one of its own.
        reply.at.timestamp = reply.at.timestamp.saturating_sub(transfers.len() as u64);
        let value = Created { at, results: reply.results.split_off(reply.results.len() - transfers.len()) };
        Reply { value, in_doubt: *in_doubt }
    }
}

impl Item for AccountId {
    type Reply = Read<Vec<Account>>;

    fn id(&self) -> u128 {
        self.0
    }

    fn are_independent(_: &[Self]) -> bool {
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
            start -= usize::from(start > 0 && accounts[start - 1].id == *id);
        }
        Read { at: reply.at, value: accounts.split_off(start) }
    }
}

/// Sends the calls of one kind.
pub(crate) struct Batcher<T: Item> {
    kind: Kind,
    slots: Semaphore,
    /// Whether the last response took longer than [`LATE`].
    is_late: AtomicBool,
    /// Whether the last batch was refused, or was late and had left calls behind.
    has_excess: AtomicBool,
    /// The most calls of the next batch.
    calls_max: AtomicUsize,
    queue: Mutex<Queue<T>>,
}

struct Queue<T: Item> {
    /// The newest at the back.
    calls: VecDeque<Call<T>>,
    /// Whether a task waits for a slot to send the next batch.
    is_attended: bool,
    /// Callers of the last batch that may be about to call again.
    returning_count: usize,
}

struct Call<T: Item> {
    items: Vec<T>,
    client: Client,
    deadline: Instant,
    /// Set by the first of two: the task that sends it, or the caller when it gives up.
    is_settled: Arc<AtomicBool>,
    /// Whether it was refused together with others.
    is_suspect: bool,
    reply: oneshot::Sender<Outcome<T::Reply>>,
}

impl<T: Item> Call<T> {
    /// Whether both can be sent with one request.
    fn suits(&self, other: &Self) -> bool {
        let now = Instant::now();
        let (left, others_left) = (self.deadline - now, other.deadline - now);
        let is_similar = left <= 2 * others_left && others_left <= 2 * left;
        is_similar && self.client.consistency == other.client.consistency && !self.is_suspect && !other.is_suspect
    }
}

impl<T: Item> Batcher<T> {
    pub(crate) fn new(kind: Kind) -> Arc<Self> {
        let queue = Queue { calls: VecDeque::new(), is_attended: false, returning_count: 0 };
        let slots = Semaphore::new(SLOTS as usize);
        let (is_late, calls_max) = (AtomicBool::new(false), AtomicUsize::new(CALLS_MAX));
        Arc::new(Self { kind, slots, is_late, has_excess: false.into(), calls_max, queue: Mutex::new(queue) })
    }

    pub(crate) async fn call(self: &Arc<Self>, client: &Client, items: &[T]) -> Outcome<T::Reply> {
        let is_small = (1..=CALL_ITEMS_MAX).contains(&items.len());
        if !is_small || !T::are_independent(items) || !client.is_batching() {
            // Boxed, so that the future of a small call is small.
            return Box::pin(T::send(client, self.kind, items)).await;
        }
        let (reply, mut outcome) = oneshot::channel();
        let is_settled = Arc::new(AtomicBool::new(false));
        let called_at = Instant::now();
        let deadline = called_at + client.deadline;
        self.enqueue(Call {
            items: items.to_vec(),
            client: client.clone(),
            deadline,
            is_settled: is_settled.clone(),
            is_suspect: false,
            reply,
        });
        // What is sent later would hardly be answered in time; and if not all can be sent, the newest are enough.
        let is_hurried = self.has_excess.load(Ordering::Relaxed) && self.kind != Kind::Finish;
        let send_by = called_at + client.deadline / if is_hurried { 4 } else { 2 };
        let ended = |_| Err(unknown(items, "the runtime has ended"));
        // Checked again at the deadline: a call that was refused together with others is back in the queue.
        for limit in [send_by, deadline] {
            match timeout_at(limit, &mut outcome).await {
                Ok(outcome) => return outcome.unwrap_or_else(ended),
                Err(_) if is_settled.swap(true, Ordering::Relaxed) => {}
                Err(_) => return Err(overloaded("earlier requests have no response yet, or were refused")),
            }
        }
        outcome.await.unwrap_or_else(ended)
    }

    fn enqueue(self: &Arc<Self>, call: Call<T>) {
        let mut queue = self.lock();
        // While the newest go first, those whose callers have given up would remain.
        while queue.calls.front().is_some_and(|oldest| oldest.reply.is_closed()) {
            queue.calls.pop_front();
        }
        if !mem::replace(&mut queue.is_attended, true) {
            self.attend(call.client.clone(), SLOTS);
        }
        queue.returning_count = queue.returning_count.saturating_sub(1);
        queue.calls.push_back(call);
    }

    fn attend(self: &Arc<Self>, client: Client, slots_count: u32) {
        tokio::spawn(self.clone().send_next(client, slots_count));
    }

    /// Waits for so many slots, sends the newest calls, and gives each its outcome.
    async fn send_next(self: Arc<Self>, client: Client, slots_count: u32) {
        let slots = async { self.slots.acquire_many(slots_count).await.expect("the semaphore is never closed") };
        let mut slots = match self.kind {
            // They release money, and go without a slot rather than too late.
            Kind::Finish => timeout(client.deadline / TIME_PART, slots).await.ok(),
            _ => Some(slots.await),
        };
        self.let_callers_return().await;
        let (mut calls, are_any_left) = self.take();
        if are_any_left {
            let is_late = self.is_late.load(Ordering::Relaxed);
            slots = slots.and_then(|mut slots| slots.split(1));
            self.attend(client, if is_late { SLOTS } else { 1 });
        }
        let Some(deadline) = calls.iter().map(|call| call.deadline).min() else { return };
        let items: Vec<T> = calls.iter().flat_map(|call| &call.items).cloned().collect();
        let sent_at = Instant::now();
        let mut outcome = T::send(&calls[0].client.until(deadline), self.kind, &items).await;
        let took = sent_at.elapsed();
        let limit = calls[0].client.deadline / TIME_PART;
        // Posts and voids are limited later, so the others give way to them. But they alone can be too many: those of old pending
        // transfers read the disk.
        self.limit_next(calls.len(), took, if self.kind == Kind::Finish { limit * 3 } else { limit });
        let retry_after = match &outcome {
            Err(ClientError::Overloaded { retry_after, .. }) => Some(*retry_after),
            _ => None,
        };
        // Those that call meanwhile join the next batch, and the newest of them are served first.
        let pause = retry_after.map(|delay| calls[0].client.retrier().random_up_to(delay.min(limit)));
        let are_few = calls.len() <= CALLS_FEW && self.kind != Kind::Finish;
        let held_until = retry_after.filter(|_| are_few).map(|delay| Instant::now() + delay);
        self.is_late.store(took > LATE || pause.is_some(), Ordering::Relaxed);
        self.has_excess.store((took > LATE && are_any_left) || pause.is_some(), Ordering::Relaxed);
        let is_refused = outcome.as_ref().is_err_and(may_be_of_one_call);
        self.lock().returning_count = calls.len();
        while let Some(call) = calls.pop() {
            if is_refused && items.len() > call.items.len() {
                if call.deadline <= Instant::now() {
                    let _ = call.reply.send(Err(overloaded("its batch was refused, and no time is left")));
                    continue;
                }
                call.is_settled.store(false, Ordering::Relaxed);
                self.enqueue(Call { is_suspect: true, ..call });
                continue;
            }
            let outcome = match &mut outcome {
                Ok(reply) => Ok(T::split_off(reply, &call.items)),
                Err(ClientError::OutcomeUnknown { message, .. }) => Err(unknown(&call.items, message)),
                Err(error) => Err(error.clone()),
            };
            let _ = call.reply.send(outcome); // a caller that has gone misses nothing
        }
        if let Some(pause) = pause {
            sleep(pause).await;
        }
        if let Some(until) = held_until {
            self.hold_back(until).await;
        }
        drop(slots);
    }

    /// Waits for as long as a node has asked, or until enough calls have gathered. Thousands of clients with few calls each gain
    /// nothing from batches: they can only send less.
    async fn hold_back(&self, until: Instant) {
        while Instant::now() < until && self.lock().calls.len() <= CALLS_FEW {
            sleep(LATE.min(until - Instant::now())).await;
        }
    }

    /// Lets the callers that were just answered run first. Many call again at once; without them, two batches of half the size would
    /// take turns.
    async fn let_callers_return(&self) {
        let is_complete = |queue: &Queue<T>| queue.returning_count == 0 || queue.calls.len() >= CALLS_MAX;
        for _ in 0..TURNS_MAX {
            if is_complete(&self.lock()) || self.is_late.load(Ordering::Relaxed) {
                return;
            }
            yield_now().await;
        }
    }

    /// By Little's law, as many calls are answered within `limit` as are now, times `limit` through the time that it took.
    fn limit_next(&self, calls_count: usize, took: Duration, limit: Duration) {
        let in_time = (calls_count as f64 * limit.div_duration_f64(took)) as usize;
        // A small batch that is in time says nothing against a large one.
        let calls_max = if took > limit { in_time } else { in_time.max(self.calls_max.load(Ordering::Relaxed)) };
        self.calls_max.store(calls_max.clamp(CALLS_MIN, CALLS_MAX), Ordering::Relaxed);
    }

    /// Takes the newest calls that can be sent together, in their order. Also returns whether any are left.
    fn take(&self) -> (Vec<Call<T>>, bool) {
        let mut queue = self.lock();
        let (mut batch, mut others) = (Vec::<Call<T>>::new(), VecDeque::new());
        let calls_max = self.calls_max.load(Ordering::Relaxed);
        while batch.len() < calls_max
            && let Some(call) = queue.calls.pop_back()
        {
            match batch.first() {
                Some(newest) if !newest.suits(&call) => others.push_front(call),
                _ if call.reply.is_closed() || call.is_settled.swap(true, Ordering::Relaxed) => {}
                _ => batch.push(call),
            }
        }
        queue.calls.append(&mut others);
        queue.is_attended = !queue.calls.is_empty();
        batch.reverse();
        (batch, queue.is_attended)
    }

    fn lock(&self) -> MutexGuard<'_, Queue<T>> {
        self.queue.lock().expect("the lock is not poisoned")
    }
}

/// Whether one call may have caused the error of its batch. At a limit a node refuses a whole request only if it refuses each event.
fn may_be_of_one_call(error: &ClientError) -> bool {
    match error {
        ClientError::NotAllowed { reason: why, .. } => why != reason::QUOTA_EXCEEDED && why != reason::LOW_DISK_SPACE,
        error => matches!(error, ClientError::InvalidRequest(_)),
    }
}

fn unknown<T: Item>(items: &[T], message: &str) -> ClientError {
    ClientError::OutcomeUnknown { ids: items.iter().map(T::id).collect(), message: message.to_owned() }
}

#[cfg(test)]
mod tests;
