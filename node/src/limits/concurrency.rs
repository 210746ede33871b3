//! An adaptive concurrency limit for client calls. It admits only as much work as can meet a latency target.
//!
//! By Little's law, work in progress = throughput × latency. The limit therefore decreases while responses take longer
//! than the target, and increases while they are faster. It adapts to the machine, the mix of calls and other processes
//! on the machine, and needs no configuration.
//!
//! A call is checked against the limit twice, and either check can refuse it:
//! 1. The first check (`reserve`) runs on the raw HTTP/2 frames, before the call is decoded. Refusing a call here is
//!    cheap.
//! 2. The second check (`start`) runs when the decoded call reaches the service. Refusing a call here costs a third as
//!    much as serving it.
//!
//! Hundreds of calls are read from the network together, long before the first of them starts. The first check
//! therefore *reserves* capacity for each call. Otherwise they would all pass that check, only to be refused by the
//! more expensive one.
//!
//! Under overload, the node also pauses reading from a connection after refusing one of its calls
//! ([`ConcurrencyLimit::pause`]), and throttles new connections ([`ConcurrencyLimit::admit_connection`]).
//!
//! If there is no capacity, batches (calls with many events or ids) and HTTP/1.1 calls wait briefly (`waiting.rs`).
//! Other calls are refused immediately.
//!
//! Terms
//! * A call is *admitted* once it has a reservation or has started. It has *started* once it has reached the service.
//! * *Work* is the estimated cost of a call (see `Demand`). A *tick* is the interval between adjustments of the limit.
//!
//! Invariants
//! * Every class of calls, such as imports or reads, gets some capacity, however many calls arrive (`shares.rs`).
//! * The limit doesn't decrease while writes are completely stalled, for example because there is no leader or the disk
//!   hangs. When writes resume, the backlog may lower the limit briefly.
//! * Distant peers and slow disks don't lower the limit, because the latency target allows for the time that a write
//!   takes on an idle cluster.
//!
//! Not here: decoding the raw frames (`api/early_refusal.rs`), and the limit on the memory of queued writes
//! (`limits/write_capacity.rs`). The rationale is in docs/internals/decisions/0021-overload.md.

mod handshake_bucket;
mod handshakes;
mod shares;
mod waiting;

use std::{
    collections::VecDeque,
    iter::Sum,
    net::IpAddr,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use jangbu_raft_store::panics::poisoned;
use jangbu_transport::RETRY_AFTER_MIN;
use tokio::{
    sync::oneshot,
    task::yield_now,
    time::{Instant, timeout},
};

pub use self::shares::{Demand, is_single_control};
use self::{
    handshakes::Handshakes,
    shares::Shares,
    waiting::{Position, Waiter, Waiting},
};
use crate::{config::SLOW_SYNC, environment::Entropy, error::CallError, telemetry::metrics::Metrics};

/// How often the limit is adjusted.
const TICK: Duration = Duration::from_millis(100);
/// The number of recent ticks whose measurements an adjustment uses.
const TICKS: usize = 5;
/// How many ticks in a row must be a little late before a node that isn't refusing calls lowers its limit. A short
/// pause of the disk or of the machine isn't an overload.
const LATE_TICKS_MIN: u32 = 3;

/// The part of its error by which a tick corrects the limit. The measurement lags by some three ticks, so more would
/// swing.
const GAIN: f64 = 0.2;

/// The most by which a tick raises the limit.
const GROWTH_MAX: f64 = 1.25;

/// While responses are late, the limit is at most so many times the work that is done within the target. More than 1,
/// because calls end in batches: on average less is in progress than may be.
const HEADROOM: f64 = 1.5;

/// A burst may bring so many times the work that was in progress at the last overload: it is done within twice the
/// target.
const BURST: f64 = 2.0;

/// The lowest limit, which is the work of 80 single payments. Less work forms no queue, and would leave the node idle
/// while it waits for disks and peers.
const LIMIT_MIN: f64 = 800.0;

/// The limit that a node assumes until its first overload, which is the work of two full requests. Without a bound, one
/// tenant's first burst could fill the write queue.
const OVERLOAD_LIMIT_INITIAL: f64 = 16_400.0;

/// The latency target grows by this many times the base latency. A write waits for the sync or the round trip that is
/// in progress, and then for its own.
const BASE_LATENCIES_PER_WRITE: u32 = 2;

/// How long early refusal stays on after a call was refused. Switching it on and off isn't free.
const REFUSES_FOR: Duration = Duration::from_secs(5);

/// Late calls show an overload only if at least this many are in progress.
const LATE_CALLS_MIN: f64 = 8.0;

/// How many times connections are read only to refuse calls, for each call that is answered.
const REFUSING_READS: f64 = 0.3;
/// The number of refusing reads for each answered call above which pauses grow beyond [`PAUSE_LONG`].
const REFUSING_READS_MAX: f64 = 0.7;

/// The most that one connection adds to the others' pauses: while hardly any call ends, the node waits for something
/// else than its CPU.
const PAUSE_STEP_MAX: Duration = Duration::from_millis(10);

/// The usual bound on a pause. Most callers wait for a second, so after a longer pause even posts and voids are late.
const PAUSE_LONG: Duration = Duration::from_millis(700);

/// The longest pause. A node closes a connection if it hasn't read the response to its ping within ten seconds.
const PAUSE_MAX: Duration = Duration::from_secs(8);

/// Pauses exceed [`PAUSE_LONG`] only if a quorum has answered within this time. Under overload it does so a few times.
const QUORUM_AGE_MAX: Duration = Duration::from_millis(400);

/// The quorum counts as lost after this time without a response. Even a node that is far behind gets one sooner.
const QUORUM_LOST: Duration = Duration::from_secs(2);

/// The longest that a batch waits for capacity. A waiting batch holds back its client's next batch at no cost, whereas
/// a refused batch must be received again. After 2 s, the Rust library would suspect that the node has failed.
const BATCH_WAIT_MAX: Duration = Duration::from_millis(1_500);

/// The longest that another call waits for capacity. Most of its callers give up after a second, without saying so.
const SINGLE_CALL_WAIT_MAX: Duration = Duration::from_millis(700);

/// Tasks that wait so long for a thread show that threads are short.
const TURN_LATE: Duration = Duration::from_millis(10);

/// The longest that a refused caller is asked to wait.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(10);

pub struct ConcurrencyLimit {
    entropy: Arc<dyn Entropy>,
    metrics: Arc<Metrics>,
    /// Whether a call was refused lately.
    is_refusing: AtomicBool,
    /// Whether stale reads yield to other tasks before they run ([`WorkSlot::take_turn`]).
    takes_turns: AtomicBool,
    /// The controller's state, which is absent if overload control is turned off.
    state: Option<Mutex<State>>,
}

struct State {
    /// The target for the mean latency, without the allowance for the base latency.
    target: Duration,
    /// How long a write takes without load (`group/write/entry_latency.rs`).
    base_latency: Duration,
    /// The calls that have started.
    started: Shares,
    /// The calls that have started or have a reservation.
    admitted: Shares,
    waiting: Waiting,
    /// The work that may be in progress, in the units of [`Demand`].
    limit: f64,
    /// The limit at the last overload.
    overload_limit: f64,
    /// When the state was last locked. The holder of the lock uses it as the current time.
    changed_at: Instant,
    tick_began: Instant,
    tick: Tick,
    recent: VecDeque<Tick>,
    late_ticks_count: u32,
    refused_at: Option<Instant>,
    retry_after: Duration,
    /// The end of the latest pause.
    paused_until: Instant,
    /// When a quorum last answered an entry or a read round.
    quorum_at: Instant,
    /// The handshakes of each [`ClientPort`]. They are counted apart, so that a storm of connections at one port
    /// doesn't use up the other port's handshakes.
    handshakes: [Handshakes; 2],
}

#[derive(Debug, Clone, Copy)]
pub enum ClientPort {
    Grpc,
    Http,
}

/// A call's place in the queue of its class. Dropping it removes the call from the queue.
struct QueuedCall<'a> {
    limit: &'a ConcurrencyLimit,
    class_index: usize,
    position: Position,
}

impl Drop for QueuedCall<'_> {
    fn drop(&mut self) {
        if let Some(mut state) = self.limit.lock() {
            state.waiting.remove(self.class_index, self.position);
        }
    }
}

/// How far an admitted call has come.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The call's frames have arrived, but it hasn't reached the service.
    Reserved,
    Started,
}

/// The measurements of one tick, or the sum of several.
#[derive(Debug, Clone, Copy, Default)]
struct Tick {
    seconds: f64,
    /// The integral of the work in progress over time.
    work_seconds: f64,
    work_done: u64,
    calls_done: u64,
    writes_done: u64,
    refused_count: u64,
}

impl<'a> Sum<&'a Tick> for Tick {
    fn sum<I: Iterator<Item = &'a Tick>>(ticks: I) -> Self {
        ticks.fold(Self::default(), |sum, tick| Self {
            seconds: sum.seconds + tick.seconds,
            work_seconds: sum.work_seconds + tick.work_seconds,
            work_done: sum.work_done + tick.work_done,
            calls_done: sum.calls_done + tick.calls_done,
            writes_done: sum.writes_done + tick.writes_done,
            refused_count: sum.refused_count + tick.refused_count,
        })
    }
}

/// A call is refused, and nothing was done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Refused {
    pub retry_after: Duration,
}

impl From<Refused> for CallError {
    fn from(Refused { retry_after }: Refused) -> Self {
        Self::Overloaded { what: "more calls than this node can serve within its latency target", retry_after }
    }
}

impl ConcurrencyLimit {
    /// Creates a limit whose target for the mean latency is `target`. Without a target, every call is admitted.
    pub fn new(target: Option<Duration>, entropy: Arc<dyn Entropy>, metrics: Arc<Metrics>) -> Arc<Self> {
        let state = target.map(|target| Mutex::new(State::new(target)));
        Arc::new(Self { entropy, metrics, is_refusing: false.into(), takes_turns: false.into(), state })
    }

    /// Starts a call, which counts as work until the slot is dropped.
    pub fn start(self: &Arc<Self>, demand: Demand) -> Result<WorkSlot, Refused> {
        self.admit(demand, Stage::Started)
    }

    /// Starts a call, after a short wait for capacity if necessary.
    ///
    /// `reserve_memory` is called only if the call must wait. The call holds the reservation while it waits, and is
    /// refused immediately if there is none.
    pub async fn start_or_wait<R>(
        self: &Arc<Self>,
        demand: Demand,
        deadline: Instant,
        reserve_memory: impl FnOnce() -> Option<R>,
    ) -> Result<WorkSlot, Refused> {
        let demand = demand.waiting();
        if !self.has_capacity(demand)
            && let Some(_memory) = reserve_memory()
            && let Some(slot) = self.wait(demand, deadline).await
        {
            return Ok(slot);
        }
        // Either there is capacity, or this is the last attempt.
        self.start(demand)
    }

    fn has_capacity(&self, demand: Demand) -> bool {
        self.lock().is_none_or(|state| state.started.has_capacity(demand, state.limit))
    }

    /// Queues a call, and returns its slot. Returns `None` if the wait times out, or is no longer necessary.
    async fn wait(&self, demand: Demand, deadline: Instant) -> Option<WorkSlot> {
        let (sender, receiver) = oneshot::channel();
        let position = {
            let mut state = self.lock()?;
            // Only the end of a call starts waiters, and the last call may have ended just now.
            if state.started.has_capacity(demand, state.limit) {
                return None;
            }
            state.waiting.push(Waiter { demand, sender })
        };
        let _queued = QueuedCall { limit: self, class_index: demand.class_index(), position };

        // Half of the call's time is left for the work.
        let wait_max = if demand.is_batch() { BATCH_WAIT_MAX } else { SINGLE_CALL_WAIT_MAX };
        let wait = wait_max.min((deadline - Instant::now()) / 2);
        timeout(wait, receiver).await.ok()?.ok()
    }

    /// Keeps the place of a call that is about to start. Reservations count against each other, and never against a
    /// start.
    pub fn reserve(self: &Arc<Self>, demand: Demand) -> Result<WorkSlot, Refused> {
        self.admit(demand, Stage::Reserved)
    }

    fn admit(self: &Arc<Self>, demand: Demand, stage: Stage) -> Result<WorkSlot, Refused> {
        if let Some(mut state) = self.lock() {
            let shares = if stage == Stage::Started { &state.started } else { &state.admitted };
            if !shares.has_capacity(demand, state.limit) {
                self.metrics.shed(demand.class_name());
                state.refused_at = Some(state.changed_at);
                return Err(state.refuse());
            }
            state.admitted.add(demand);
            if stage == Stage::Started {
                state.started.add(demand);
            }
        }
        Ok(WorkSlot { limit: self.clone(), demand, stage })
    }

    /// Refuses a call for the state of its connection, whatever the limit is. That doesn't prolong an overload.
    pub fn refuse(&self, class_name: &'static str) -> Refused {
        self.metrics.shed(class_name);
        match self.lock() {
            Some(mut state) => state.refuse(),
            None => Refused { retry_after: RETRY_AFTER_MIN },
        }
    }

    /// Whether calls are refused, or were a moment ago.
    pub fn is_refusing(&self) -> bool {
        self.is_refusing.load(Ordering::Relaxed)
    }

    /// Sets how long a write takes without load, which raises the latency target. It counts up to one second.
    pub fn set_base_latency(&self, latency: Duration) {
        if let Some(mut state) = self.lock() {
            state.base_latency = latency.min(SLOW_SYNC);
        }
    }

    /// Notes that an entry or a read round was answered. Calls don't show that: they also end when they fail.
    pub fn note_quorum(&self) {
        if let Some(mut state) = self.lock() {
            state.quorum_at = state.changed_at;
        }
    }

    /// Returns how long a connection isn't read after a refusal. Each pause is scheduled to end after the previous one,
    /// so refused connections together cost a fixed part of the node's time, however many they are.
    pub fn pause(&self) -> Duration {
        let Some(mut state) = self.lock() else { return Duration::ZERO };
        let recent: Tick = state.recent.iter().sum();
        let now = state.changed_at;
        let interval = |reads: f64| {
            Duration::from_secs_f64(recent.seconds / recent.calls_done.max(1) as f64 / reads).min(PAUSE_STEP_MAX)
        };
        let last = state.paused_until.saturating_duration_since(now);
        let mut pause = (last + interval(REFUSING_READS)).min(PAUSE_LONG);
        // Without a leader, long pauses would gain nothing, and outlast the election.
        if now - state.quorum_at < QUORUM_AGE_MAX {
            pause = pause.max(last + interval(REFUSING_READS_MAX)).min(PAUSE_MAX);
        }
        state.paused_until = now + pause.max(last);
        pause
    }

    /// Whether a new connection gets its handshake now.
    ///
    /// The node's calls show an overload if it has a quorum, and either is far behind or has single HTTP calls that
    /// wait for capacity. `handshakes.rs` decides from that, and from how long tasks wait for a thread.
    pub fn admit_connection(&self, port: ClientPort, from: Option<IpAddr>) -> bool {
        let Some(mut state) = self.lock() else { return true };
        let is_overloaded = state.has_quorum() && (state.waiting.has_single_calls() || state.is_far_behind());
        state.handshakes[port as usize].admit(from, is_overloaded)
    }

    /// Ends a round of a port's accept queue, whose timer has waited for a thread for `scheduling_delay`.
    pub fn end_accept_round(&self, port: ClientPort, scheduling_delay: Duration) {
        if let Some(mut state) = self.lock() {
            state.handshakes[port as usize].end_round(scheduling_delay);
        }
    }

    /// Locks the state, and ends the tick if it is due. Returns `None` if overload control is turned off.
    fn lock(&self) -> Option<MutexGuard<'_, State>> {
        let mut state = self.state.as_ref()?.lock().unwrap_or_else(poisoned);
        if state.advance(Instant::now()) {
            self.is_refusing.store(state.is_refusing(), Ordering::Relaxed);
            self.takes_turns.store(true, Ordering::Relaxed);
            if state.is_refusing() {
                // Callers that were refused together must not return together.
                let random = (self.entropy.next_u64() % 1_024) as f64 / 1_024.0;
                state.retry_after = state.retry_after().mul_f64(1.0 + random / 2.0);
            }
        }
        Some(state)
    }
}

impl State {
    fn new(target: Duration) -> Self {
        let now = Instant::now();
        Self {
            target,
            base_latency: Duration::ZERO,
            started: Shares::default(),
            admitted: Shares::default(),
            waiting: Waiting::default(),
            limit: OVERLOAD_LIMIT_INITIAL * BURST,
            overload_limit: OVERLOAD_LIMIT_INITIAL,
            changed_at: now,
            tick_began: now,
            tick: Tick::default(),
            recent: VecDeque::new(),
            late_ticks_count: 0,
            refused_at: None,
            retry_after: RETRY_AFTER_MIN,
            paused_until: now,
            quorum_at: now,
            handshakes: [Handshakes::new(), Handshakes::new()],
        }
    }

    /// Adds the elapsed time to the current tick. If the tick is over, adjusts the limit unless writes are stalled, and
    /// returns `true`.
    fn advance(&mut self, now: Instant) -> bool {
        self.tick.work_seconds += self.admitted.work() as f64 * (now - self.changed_at).as_secs_f64();
        self.changed_at = now;
        if now - self.tick_began < TICK {
            return false;
        }
        self.tick.seconds = (now - self.tick_began).as_secs_f64();
        self.tick_began = now;
        for handshakes in &mut self.handshakes {
            handshakes.refill(self.tick.calls_done, self.tick.seconds);
        }
        let is_stalled = self.tick.writes_done == 0 && self.started.has_writes();
        self.recent.push_back(std::mem::take(&mut self.tick));
        if self.recent.len() > TICKS {
            self.recent.pop_front();
        }
        if !is_stalled {
            self.adjust();
        }
        true
    }

    /// Sets the limit from the recent ticks. The limit rises while the mean latency is within the target,
    /// and falls once the latency has clearly exceeded the target.
    fn adjust(&mut self) {
        let recent: Tick = self.recent.iter().sum();
        if recent.work_done == 0 {
            return;
        }

        // The mean latency follows from Little's law.
        let latency = recent.work_seconds / recent.work_done as f64;
        let target = (self.target + self.base_latency * BASE_LATENCIES_PER_WRITE).as_secs_f64();
        tracing::trace!(latency, target, limit = self.limit, ?recent, "adjusted the concurrency limit");

        // This much work in progress would take exactly the target time, at the recent throughput.
        let at_target = recent.work_done as f64 / recent.seconds * target;
        let corrected = self.limit * (1.0 + GAIN * (target / latency - 1.0)).min(GROWTH_MAX);
        if latency <= target {
            self.late_ticks_count = 0;
            let burst_max = self.overload_limit.max(at_target) * BURST;
            self.limit = corrected.min(burst_max).max(at_target).max(LIMIT_MIN);
            return;
        }
        self.late_ticks_count += 1;
        if self.late_ticks_count >= LATE_TICKS_MIN || latency > 2.0 * target || self.is_refusing() {
            self.limit = corrected.clamp(at_target / HEADROOM, at_target * HEADROOM).max(LIMIT_MIN);
            // The remembered limit falls by at most 1 % in a tick.
            self.overload_limit = self.limit.max(self.overload_limit * 0.99);
        }
    }

    /// Starts the next waiting call for which there is capacity, now that a call with the demand `ended` has ended.
    fn start_waiting(&mut self, ended: Demand) -> Option<Waiter> {
        let waiter = self.waiting.pop_startable(ended.owner, |demand| self.started.has_capacity(demand, self.limit))?;
        self.admitted.add(waiter.demand);
        self.started.add(waiter.demand);
        Some(waiter)
    }

    fn refuse(&mut self) -> Refused {
        self.tick.refused_count += 1;
        Refused { retry_after: self.retry_after }
    }

    fn is_refusing(&self) -> bool {
        self.refused_at.is_some_and(|at| self.changed_at - at < REFUSES_FOR)
    }

    /// Whether many calls are late, or more than a fifth is refused.
    fn is_far_behind(&self) -> bool {
        let recent: Tick = self.recent.iter().sum();
        let work_per_call = recent.work_done as f64 / recent.calls_done as f64;
        let calls_in_progress = recent.work_seconds / recent.seconds / work_per_call;
        let are_many_late = self.late_ticks_count >= LATE_TICKS_MIN && calls_in_progress >= LATE_CALLS_MIN;
        are_many_late || (self.is_refusing() && recent.refused_count > recent.calls_done / 4)
    }

    /// Whether an entry or a read round was answered lately. Without a quorum, late calls don't show that time is
    /// short.
    fn has_quorum(&self) -> bool {
        self.changed_at - self.quorum_at <= QUORUM_LOST
    }

    /// Returns a retry delay that grows with the ratio of offered to answered calls. A caller that returns too early is
    /// only refused again.
    fn retry_after(&self) -> Duration {
        let recent: Tick = self.recent.iter().sum();
        let load = 1.0 + recent.refused_count as f64 / recent.calls_done.max(1) as f64;
        RETRY_AFTER_MIN.mul_f64(load).min(RETRY_AFTER_MAX)
    }
}

/// A call in progress, or its reservation.
pub struct WorkSlot {
    limit: Arc<ConcurrencyLimit>,
    demand: Demand,
    stage: Stage,
}

impl WorkSlot {
    /// Yields to other tasks, so that the limit measures the wait for a thread. Calls that await nothing would
    /// otherwise never be in progress together, however many are waiting. One call in each tick yields. If that takes
    /// long, or the node is refusing calls, the following calls yield too.
    pub async fn take_turn(&self) {
        let takes_turns = &self.limit.takes_turns;
        if takes_turns.load(Ordering::Relaxed) {
            let since = Instant::now();
            yield_now().await;
            takes_turns.store(since.elapsed() > TURN_LATE || self.limit.is_refusing(), Ordering::Relaxed);
        }
    }
}

impl Drop for WorkSlot {
    fn drop(&mut self) {
        let Some(mut state) = self.limit.lock() else { return };
        state.admitted.remove(self.demand);
        if self.stage == Stage::Started {
            state.started.remove(self.demand);
            state.tick.work_done += self.demand.work;
            state.tick.calls_done += 1;
            state.tick.writes_done += u64::from(self.demand.is_write());
        }

        let mut started = Vec::new();
        while let Some(waiter) = state.start_waiting(self.demand) {
            started.push(waiter);
        }
        // If a waiter has just been cancelled, its slot is dropped below, which takes the lock again.
        drop(state);
        for Waiter { demand, sender } in started {
            let _ = sender.send(WorkSlot { limit: self.limit.clone(), demand, stage: Stage::Started });
        }
    }
}

#[cfg(test)]
mod tests;
