//! Provides linearizable reads (Raft's ReadIndex), and stale reads whose staleness has a known bound.
//!
//! A *round* gets the leader's commit index, and has a quorum confirm that the leader still leads. A linearizable read
//! waits for a round, waits until this replica has applied the round's index, and then reads the local state. One round
//! serves all reads that are waiting when it starts. A read that arrives later waits for the next round.
//!
//! If the leader and one follower form a quorum, as they do with three voters, the leader doesn't have to send a
//! heartbeat to every follower:
//! * When a follower asks for the commit index, it includes its current vote. A vote for this leader proves that the
//!   follower still recognized the leader after the round started, so the leader doesn't need to ask another node.
//! * For its own reads, the leader sends a heartbeat to only one follower (`read_confirmer.rs`).
//!
//! Rounds also measure staleness. Suppose that a round starts at time t on this node's clock, and returns index R. Then
//! every entry that was committed before t has an index of at most R. Any state that includes entry R was therefore up
//! to date at time t, and its staleness is at most the time since t.
//!
//! To compute its staleness, a read must use a round whose index had already been applied to the state that was read. A
//! newer round may have finished in the meantime, but says nothing about that state. Heartbeats can't be used to bound
//! staleness: a heartbeat may have been delayed for a minute, or may come from a deposed leader.
//!
//! Invariants
//! * A linearizable read never uses a round that started before the read arrived.
//! * A round succeeds only if a quorum has recognized the leader since the round started. The evidence comes from
//!   heartbeat responses or from the requesting follower's vote, never from a clock or a lease.
//! * The reported staleness is an upper bound, and is measured only with this node's monotonic clock.
//!
//! Not here: reading the state (`raft_store::StateReader`).

mod read_confirmer;

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use jangbu_proto::{cluster::v1::ReadIndexRequest, convert::Consistency, entry::NodeInfo, reason};
use jangbu_raft_store::{AppliedPoint, LeaderId, LogId, LogStats, Raft, StateReader, Vote, panics::poisoned};
use openraft::{ReadPolicy, async_runtime::WatchReceiver as _, errors::RaftError};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch},
    time::{Instant, MissedTickBehavior, interval, sleep, sleep_until, timeout_at},
};

use self::read_confirmer::ReadConfirmer;
use crate::{
    error::CallError,
    group::{
        applied_index::AppliedIndex,
        inbox::{self, Announce},
        known_leader::{self, Leadership, Route},
        membership::answered_since,
    },
    limits::concurrency::ConcurrencyLimit,
    peers::{Peers, Purpose, convert},
    process::{Process, Tasks},
    status::quorum,
    telemetry::metrics::{self, Metrics},
};

/// The most rounds that run at the same time. Several may run, so that a slow round doesn't delay later reads.
const ROUNDS_MAX: usize = 4;

/// The least time between the starts of two rounds while a round is in flight. Reads that arrive meanwhile share the
/// next round. An earlier start would gain little, because the leader sends one heartbeat at a time.
const GATHER: Duration = Duration::from_millis(8);

/// The pause between attempts of one round while no leader can be confirmed.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// The least staleness at which a node counts as cut off. Under load, a round can take a second.
const CUT_OFF_MIN: Duration = Duration::from_secs(2);

/// The staleness that a node reports if it hasn't finished a round since it started.
const STALENESS_UNKNOWN: u64 = u64::MAX;

pub struct Reader {
    client: Arc<ReadIndexClient>,
    rounds: inbox::Sender<Waiter>,
    applied: AppliedIndex,
    leadership: watch::Receiver<Leadership>,
    /// The newest round whose index is applied here.
    fresh: Mutex<Option<Confirmed>>,
    slots: Arc<Semaphore>,
    metrics: Arc<Metrics>,
    /// The staleness above which this node refuses linearizable reads at once, so that callers can try another node.
    cut_off_after: Duration,
}

/// Which state a read saw.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadAt {
    pub log_index: u64,
    pub term: u64,
    /// The log time of the last entry that the state includes.
    pub timestamp: u64,
    /// An upper bound of the state's staleness. It is 0 for a linearizable read, and `STALENESS_UNKNOWN` if no bound is
    /// known.
    pub staleness_ns: u64,
}

/// The result of a round.
#[derive(Debug, Clone, Copy)]
struct Confirmed {
    /// When the round started.
    asked: Instant,
    /// A log id that includes everything committed before the round started.
    read_log_id: LogId,
}

struct Waiter {
    deadline: Instant,
    answer: oneshot::Sender<Confirmed>,
}

/// Permission to read what is applied here now.
pub struct ReadPermit {
    consistency: Consistency,
    /// The newest round whose index was applied when permission was given: later reads are at least as fresh.
    fresh: Option<Confirmed>,
    _slot: OwnedSemaphorePermit,
}

impl Reader {
    /// Starts the rounds. Needs a runtime.
    pub fn start(
        process: &Process,
        raft: Raft,
        log: LogStats,
        applied: AppliedIndex,
        leadership: watch::Receiver<Leadership>,
    ) -> Arc<Self> {
        let peers = process.peers.clone();
        let tasks = &process.background;
        let timings = peers.common.timings.clone();
        let freshness_interval = timings.freshness_interval;
        let (rounds, waiters) = inbox::channel();
        let client = Arc::new(ReadIndexClient {
            raft,
            log,
            peers,
            leadership: leadership.clone(),
            read_confirmer: Default::default(),
            leader_fault: Mutex::default(),
        });
        tasks.spawn(run_rounds(client.clone(), waiters, tasks.clone(), process.concurrency.clone()));
        let reader = Arc::new(Self {
            client,
            rounds,
            applied,
            leadership,
            fresh: Mutex::default(),
            slots: Arc::new(Semaphore::new(process.config.limits.reads_max)),
            metrics: process.metrics.clone(),
            cut_off_after: timings.takeover_max().max(CUT_OFF_MIN),
        });
        tasks.spawn(reader.clone().stay_fresh(freshness_interval));
        reader
    }

    /// Waits until the state here satisfies this consistency. Linearizable reads block on a quorum.
    pub async fn prepare(&self, consistency: Consistency, deadline: Instant) -> Result<ReadPermit, CallError> {
        let slot = self.slots.clone().try_acquire_owned().map_err(|_| {
            self.metrics.shed(metrics::READS);
            CallError::Overloaded { what: "too many reads in flight", retry_after: Duration::from_millis(50) }
        })?;
        match consistency {
            Consistency::Local if self.is_starting_read_replica() => {
                let message = "this read replica hasn't caught up yet; use another node";
                return Err(CallError::unavailable(reason::NOT_READY, message));
            }
            Consistency::Local => {}
            // The rounds of `stay_fresh` go on and notice when a leader can be reached again.
            Consistency::Linearizable if self.staleness().is_some_and(|staleness| staleness > self.cut_off_after) => {
                return Err(self.unconfirmed());
            }
            Consistency::Linearizable => self.catch_up(deadline, Announce::AfterReadyTasks).await?,
            Consistency::BoundedStaleness(max) => {
                // A round is cheap; but a bounded read doesn't wait long for one that no leader answers.
                if self.staleness().is_none_or(|staleness| staleness > max) {
                    let _ = self.catch_up(deadline.min(Instant::now() + max), Announce::AfterReadyTasks).await;
                }
                check_staleness(self.staleness(), max)?;
            }
        }
        Ok(ReadPermit { consistency, fresh: self.fresh(), _slot: slot })
    }

    /// Waits until this replica has applied everything that was committed before this call. Unlike a read, it doesn't
    /// count against `reads_max`, so a busy node still passes a readiness check. Blocks on a quorum.
    pub async fn check(&self, deadline: Instant) -> Result<(), CallError> {
        self.catch_up(deadline, Announce::Immediately).await
    }

    /// Returns the log position and the staleness of the state that a read saw. Fails if the read has a staleness
    /// bound, and the state has exceeded it since the permit was given.
    pub fn read_at(&self, permit: &ReadPermit, at: &AppliedPoint) -> Result<ReadAt, CallError> {
        let staleness = || staleness_of(newest_covered(self.fresh(), permit.fresh, at.log_index));
        let staleness_ns = match permit.consistency {
            Consistency::Linearizable => 0,
            Consistency::Local => in_ns(staleness()),
            Consistency::BoundedStaleness(max) => {
                check_staleness(staleness(), max)?;
                in_ns(staleness())
            }
        };
        Ok(ReadAt { log_index: at.log_index, term: at.term, timestamp: at.timestamp, staleness_ns })
    }

    /// Returns an upper bound of this replica's staleness, or `None` if it hasn't caught up with a round since it
    /// started.
    pub fn staleness(&self) -> Option<Duration> {
        staleness_of(self.fresh())
    }

    /// Returns whether this node is a read replica that hasn't caught up since it started, and so serves no reads.
    fn is_starting_read_replica(&self) -> bool {
        self.client.peers.common.identity.info.read_replica && self.fresh().is_none()
    }

    pub fn staleness_ns(&self) -> u64 {
        in_ns(self.staleness())
    }

    /// Returns why the leader on another node completes no writes, as it reported in the last round.
    pub fn leader_fault(&self) -> Option<String> {
        self.client.leader_fault.lock().unwrap_or_else(poisoned).clone()
    }

    /// Returns a log id that includes everything committed before `peer` read its `vote`. Without a vote, it includes
    /// everything committed before this call. Blocks on a quorum.
    pub async fn confirm(&self, peer: u64, vote: Option<Vote>, deadline: Instant) -> Result<LogId, CallError> {
        // The lease proves nothing here: it only spares openraft its heartbeats.
        if let Some(Vote { leader_id, .. }) = vote
            && let Some(id) = self.client.read_log_id(ReadPolicy::LeaseRead).await
            && id.leader_id == leader_id
            && self.client.is_quorum(leader_id, &BTreeSet::from([peer]))
        {
            return Ok(id);
        }
        Ok(self.round(deadline, Announce::Immediately).await?.read_log_id)
    }

    /// Waits until everything committed before this call is applied here. Blocks on a quorum.
    async fn catch_up(&self, deadline: Instant, announce: Announce) -> Result<(), CallError> {
        let confirmed = self.round(deadline, announce).await?;
        if !self.applied.reached(confirmed.read_log_id.index, deadline).await {
            return Err(CallError::unavailable(reason::STALE, "this replica hasn't caught up yet; use another node"));
        }
        let mut fresh = self.fresh.lock().unwrap_or_else(poisoned);
        if fresh.is_none_or(|fresh| fresh.asked < confirmed.asked) {
            *fresh = Some(confirmed);
        }
        Ok(())
    }

    async fn round(&self, deadline: Instant, announce: Announce) -> Result<Confirmed, CallError> {
        let (answer, confirmed) = oneshot::channel();
        self.rounds.send(Waiter { deadline, answer }, announce)?;
        match timeout_at(deadline, confirmed).await {
            Ok(Ok(confirmed)) => Ok(confirmed),
            _ => Err(self.unconfirmed()),
        }
    }

    /// Waits until an entry after `log_index` is applied here.
    pub async fn applied_past(&self, log_index: u64) {
        self.applied.past(log_index).await;
    }

    fn unconfirmed(&self) -> CallError {
        match self.leadership.borrow().route() {
            Route::Unknown => {
                CallError::unavailable(reason::NO_LEADER, "no leader is known; stale reads are available")
            }
            _ => CallError::unavailable(reason::NO_QUORUM, "no quorum confirmed the leader; stale reads are available"),
        }
    }

    fn fresh(&self) -> Option<Confirmed> {
        *self.fresh.lock().unwrap_or_else(poisoned)
    }

    /// Keeps the staleness known and small while there are no reads.
    async fn stay_fresh(self: Arc<Self>, every: Duration) {
        let mut ticks = interval(every);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            if self.staleness().is_none_or(|staleness| staleness >= every) && self.leadership.borrow().leader.is_some()
            {
                // A replica that applies slowly needs time for this round before the next one.
                let _ = self.check(Instant::now() + every * 20).await;
            }
        }
    }
}

/// Returns the round that bounds the staleness of a read at `log_index`. That is `last` if the read saw its index, and
/// otherwise the round that was the newest when the read was admitted.
fn newest_covered(last: Option<Confirmed>, at_admission: Option<Confirmed>, log_index: u64) -> Option<Confirmed> {
    last.filter(|last| last.read_log_id.index <= log_index).or(at_admission)
}

fn staleness_of(fresh: Option<Confirmed>) -> Option<Duration> {
    fresh.map(|fresh| fresh.asked.elapsed())
}

fn in_ns(staleness: Option<Duration>) -> u64 {
    staleness.map_or(STALENESS_UNKNOWN, |staleness| staleness.as_nanos() as u64)
}

/// Refuses a read on a node that has yet to receive its cluster's state, because it would report an empty ledger.
pub fn check_has_state(state: &StateReader) -> Result<(), CallError> {
    if state.has_state() {
        return Ok(());
    }
    let message = "this node has no state yet: it isn't in a cluster or is still joining one; use another node";
    Err(CallError::unavailable(reason::NOT_READY, message))
}

fn check_staleness(staleness: Option<Duration>, max: Duration) -> Result<(), CallError> {
    match staleness {
        Some(staleness) if staleness <= max => Ok(()),
        staleness => {
            let age = staleness.map_or("of unknown age".to_owned(), |staleness| format!("up to {staleness:?} old"));
            Err(CallError::unavailable(reason::STALE, format!("this replica is {age}; the read allows {max:?}")))
        }
    }
}

/// Gathers waiting reads, and starts one round for all of them when it is due. Rounds are spaced by [`GATHER`]
/// while another is in flight. At most [`ROUNDS_MAX`] run at once.
async fn run_rounds(
    client: Arc<ReadIndexClient>,
    mut waiters: inbox::Receiver<Waiter>,
    tasks: Tasks,
    concurrency: Arc<ConcurrencyLimit>,
) {
    let (ended, mut endings) = mpsc::unbounded_channel();
    let mut in_flight = 0;
    let mut waiting: Vec<Waiter> = Vec::new();
    let mut started_at = Instant::now();
    let mut due: Option<Instant> = None;
    loop {
        tokio::select! {
            biased;
            Some(is_confirmed) = endings.recv() => {
                in_flight -= 1;
                if is_confirmed {
                    concurrency.note_quorum();
                }
            }
            () = waiters.announced() => {}
            () = sleep_until(due.unwrap_or(started_at)), if due.is_some() => {}
        }
        waiting.extend(waiters.drain());

        let gather = if in_flight > 0 { GATHER } else { Duration::ZERO };
        let may_start = in_flight < ROUNDS_MAX && !waiting.is_empty();
        due = if may_start { Some(started_at + gather) } else { None };

        let now = Instant::now();
        if due.is_some_and(|due| due <= now) {
            started_at = now;
            due = None;
            in_flight += 1;
            let client = client.clone();
            let waiters = std::mem::take(&mut waiting);
            let ended = ended.clone();
            // Boxed, or its kilobytes would be copied into each wrapper of the task.
            tasks.spawn(Box::pin(async move {
                let _ = ended.send(client.round(waiters).await);
            }));
        }
    }
}

/// Asks the leader for its commit index, here or over the network.
struct ReadIndexClient {
    raft: Raft,
    log: LogStats,
    peers: Arc<Peers>,
    leadership: watch::Receiver<Leadership>,
    /// The follower that confirms this leader's reads. While one round holds the lock, other rounds ask all followers.
    read_confirmer: tokio::sync::Mutex<ReadConfirmer>,
    leader_fault: Mutex<Option<String>>,
}

impl ReadIndexClient {
    /// Answers all waiting reads once a leader is confirmed; returns false when the last of them has timed out.
    async fn round(&self, waiters: Vec<Waiter>) -> bool {
        let deadline = waiters.iter().map(|waiter| waiter.deadline).max().expect("a round has waiters");
        let confirmed = timeout_at(deadline, self.confirmed(deadline)).await;
        let Ok(Some(confirmed)) = confirmed else { return false };
        for waiter in waiters {
            let _ = waiter.answer.send(confirmed);
        }
        true
    }

    /// Asks the current leader for its commit index, and retries until a quorum confirms one. Returns `None` if no
    /// leader is known by `deadline`. The caller bounds the retries.
    async fn confirmed(&self, deadline: Instant) -> Option<Confirmed> {
        let mut leadership = self.leadership.clone();
        loop {
            let route = known_leader::known(&mut leadership, deadline).await?;
            let asked = Instant::now();
            let answer = match route {
                Route::Here => self.ask_here().await,
                Route::There(id, node) => self.ask_there(id, &node, deadline).await,
                Route::Unknown => None,
            };
            match answer {
                Some(read_log_id) => {
                    return Some(Confirmed { asked, read_log_id });
                }
                None => sleep(RETRY_PAUSE).await,
            }
        }
    }

    async fn ask_here(&self) -> Option<LogId> {
        if let Some(id) = self.ask_read_confirmer().await {
            return Some(id);
        }
        let began = Instant::now();
        let id = self.read_log_id(ReadPolicy::ReadIndex).await?;
        self.choose_read_confirmer(id.leader_id, began);
        Some(id)
    }

    /// Confirms this leader by a heartbeat to one follower, and returns the log id to read at. Returns `None` if there
    /// is no read confirmer, if another round is using it, or if it doesn't confirm the leader in time.
    async fn ask_read_confirmer(&self) -> Option<LogId> {
        let mut read_confirmer = self.read_confirmer.try_lock().ok()?;
        if !read_confirmer.is_present() {
            return None;
        }
        // The lease proves nothing here: it only spares openraft its heartbeats.
        let id = self.read_log_id(ReadPolicy::LeaseRead).await?;
        let follower = read_confirmer.ask(id.leader_id).await?;
        self.is_quorum(id.leader_id, &BTreeSet::from([follower])).then_some(id)
    }

    /// Chooses a new read confirmer if it is time to. The candidates are the followers that have already answered a
    /// request sent since `began`, and that form a quorum with this leader.
    fn choose_read_confirmer(&self, leader: LeaderId, began: Instant) {
        let Ok(mut read_confirmer) = self.read_confirmer.try_lock() else { return };
        if !read_confirmer.is_due() {
            return;
        }
        let followers = answered_since(&self.raft.metrics().borrow_watched(), began);
        let members = self.raft.server_metrics().borrow_watched().membership_config.clone();
        if let Some(id) = followers.into_iter().find(|id| self.is_quorum(leader, &BTreeSet::from([*id])))
            && let Some(node) = members.membership().get_node(&id)
        {
            read_confirmer.choose(self.peers.link(id, node, Purpose::Control), began.elapsed());
        }
    }

    /// Returns whether this node's vote is still for `leader`, and this node and `followers` are a majority of the
    /// voters. In a joint configuration they must be a majority of both the old and the new voters.
    fn is_quorum(&self, leader: LeaderId, followers: &BTreeSet<u64>) -> bool {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let counts = |id| id == metrics.id || followers.contains(&id);
        metrics.vote.leader_id == leader && quorum::is_quorum(metrics.membership_config.get_joint_config(), counts)
    }

    /// Returns the log id of the last committed entry, or of this leader's first entry if that is later. So the entry
    /// is always one of this leader's. Returns `None` if openraft can't confirm that this node leads.
    async fn read_log_id(&self, policy: ReadPolicy) -> Option<LogId> {
        match self.raft.get_read_log_id(policy).await {
            Ok((read_log_id, _applied)) => Some(*read_log_id.log_id()),
            // No longer the leader, or no quorum in time: both may change.
            Err(RaftError::APIError(_)) => None,
            Err(RaftError::Fatal(_)) => std::future::pending().await,
        }
    }

    /// Asks the leader on another node. Returns the log id to read at.
    async fn ask_there(&self, id: u64, node: &NodeInfo, deadline: Instant) -> Option<LogId> {
        let link = self.peers.link(id, node, Purpose::Control);
        // A leader that doesn't answer may be dead: look for another before the deadline has passed.
        let limit = deadline.saturating_duration_since(Instant::now()).min(self.peers.common.timings.read_index_max());
        // Not from the metrics, which may lag behind a vote that was granted.
        let vote = self.log.vote().as_ref().map(convert::vote_to_wire);
        let request = ReadIndexRequest { envelope: Some(link.envelope()), vote };
        link.unserved_calls().note_attempt();
        let reply = tokio::time::timeout(limit, link.read_index(request)).await.ok()?.ok()?;
        link.unserved_calls().note_served();
        *self.leader_fault.lock().unwrap_or_else(poisoned) = reply.writes_fail_because;
        reply.read_log_id.map(convert::log_id_from_wire)
    }
}

#[cfg(test)]
mod tests {
    use jangbu_raft_store::log_id;

    use super::*;

    /// A round may confirm later entries while the response to a read is on its way.
    #[test]
    fn a_read_reports_the_staleness_of_the_state_it_read() {
        let now = Instant::now();
        let confirmed =
            |ago_ms, index| Confirmed { asked: now - Duration::from_millis(ago_ms), read_log_id: log_id(1, 1, index) };
        let asked = |last, at_admission, log_index| newest_covered(last, at_admission, log_index).map(|it| it.asked);
        let older = confirmed(90, 2_550);
        let newer = confirmed(6, 2_562);
        assert_eq!(asked(Some(newer), Some(older), 2_555), Some(older.asked));
        assert_eq!(asked(Some(newer), Some(older), 2_562), Some(newer.asked));
        assert_eq!(asked(Some(newer), None, 2_555), None);
    }
}
