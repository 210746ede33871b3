//! The simulated environment behind the product's interfaces: network, clocks, randomness, and lanes for blocking work.
//!
//! ```text
//!     node, client ── Transport ── turmoil's network          Clock ──── simulated time, wall time off as planned
//!                  ── Vfs ──────── disk.rs                    Entropy ── the seed
//!                  ── Blocking ─── a simulated wait, then the work, on the host's own thread
//! ```
//!
//! Invariants
//! * Nothing here depends on real time, real threads or real randomness.
//! * A lane does its work in order. Work that hasn't begun when the host crashes is lost.
//!
//! Not here: which faults happen, and when (`plan.rs`, `cluster.rs`).

pub mod relay;

use std::{
    collections::VecDeque,
    io,
    net::Ipv4Addr,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use futures_util::{StreamExt as _, future::BoxFuture, stream};
use jangbu_node::{clock::Clock, environment::Entropy};
use jangbu_proto::token::BearerToken;
use jangbu_raft_store::blocking::{Blocking, LANES, Lane, Work};
use jangbu_transport::{Http2Settings, Incoming, Io, Listener, TokenSource, Transport};
use tokio::sync::oneshot;

use crate::{
    cpu::{Core, Cpu},
    message_faults::{MessageFaults, host_of},
    random::Rng,
    time::{EPOCH_NS, NS_PER_MS, now_ns},
    wires::Wires,
};

pub const CLIENT_PORT: u16 = 7400;
pub const PEER_PORT: u16 = 7401;

/// Returns the HTTP/2 settings of actors and relays. Their timeouts are short, so that a cut link shows early in a run.
pub fn http2() -> Http2Settings {
    Http2Settings {
        keepalive_interval: Duration::from_millis(500),
        keepalive_timeout: Duration::from_millis(1_000),
        connect_timeout: Duration::from_millis(500),
        ..Http2Settings::default()
    }
}

/// Returns a token with this name. Simulated nodes take it for the caller's name, and ignore the secret.
pub fn token_named(name: &str) -> TokenSource {
    BearerToken::new(name, Default::default()).expect("the name is valid").to_secret().into()
}

/// The simulated network. Addresses are host:port, with turmoil's host names.
#[derive(Clone, Default)]
pub struct SimTransport {
    /// Outgoing connections pass through a relay if the plan has faults on messages.
    pub relay: Option<RelayConfig>,
    pub cpu: Cpu,
    /// The links to other nodes, if this is the transport of a node.
    pub wires: Option<Wires>,
    /// The token that gives a client its name.
    pub token: Option<TokenSource>,
}

/// What a relay needs to apply faults to the connections that one host opens.
#[derive(Clone)]
pub struct RelayConfig {
    /// The name of the host that opens the connections.
    pub host: String,
    pub faults: MessageFaults,
}

impl SimTransport {
    /// Returns whether a firewall fault drops a new connection to `address`. The client port is never blocked.
    fn is_firewalled(&self, address: &str) -> bool {
        if self.wires.as_ref().is_some_and(|wires| wires.is_blocked(host_of(address))) {
            return true;
        }
        let Some(RelayConfig { host, faults }) = &self.relay else { return false };
        let Some((other_host, port)) = address.rsplit_once(':') else { return false };
        port.parse() != Ok(CLIENT_PORT) && faults.blocks(host, other_host)
    }
}

impl Transport for SimTransport {
    fn token(&self) -> Option<&TokenSource> {
        self.token.as_ref()
    }

    fn listen(&self, address: String) -> BoxFuture<'static, io::Result<Listener>> {
        let cpu = self.cpu.clone();
        Box::pin(async move {
            let port = address.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
            let port = port.ok_or_else(|| io::Error::other(format!("{address} is not host:port")))?;
            let listener = turmoil::net::TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await?;

            let incoming = stream::unfold(listener, |listener| async move {
                loop {
                    if let Ok((connection, _)) = listener.accept().await {
                        return Some((connection, listener));
                    }
                }
            });
            let core = if port == PEER_PORT { Core::Peers } else { Core::Clients };
            let incoming = incoming.map(move |connection| Incoming::from(cpu.throttle(core, Box::new(connection))));
            Ok(Listener { address, incoming: Box::pin(incoming) })
        })
    }

    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Io>> {
        let transport = self.clone();
        Box::pin(async move {
            if transport.is_firewalled(&address) {
                // A firewall sends no refusal, so only the caller's timeout ends the attempt.
                return std::future::pending().await;
            }

            let connection = Box::new(turmoil::net::TcpStream::connect(address.as_str()).await?) as Io;
            let connection = transport.cpu.throttle(Core::Peers, connection);
            let connection = match transport.relay {
                Some(RelayConfig { host, faults }) => relay::intercept(faults, &host, address.clone(), connection),
                None => connection,
            };
            Ok(match transport.wires {
                Some(wires) => wires.carry(host_of(&address), connection),
                None => connection,
            })
        })
    }
}

/// The wall clock of one host. Clones are the same clock.
#[derive(Clone, Default)]
pub struct SimClock(Arc<Mutex<Skew>>);

/// A clock with a smaller error counts as right. `log_time_is_right` allows for it, and a node tolerates much more.
const CLOCK_ERROR_NS: u64 = 100 * NS_PER_MS;

/// How a host's wall clock differs from simulated time.
#[derive(Debug, Clone, Copy, Default)]
struct Skew {
    offset_ns: i64,
    /// How fast the clock has gained since `drift_since_ns`, in parts per million.
    drift_ppm: i64,
    drift_since_ns: u64,
    /// The last reading. The clock repeats it outside of a host's step, where turmoil has no time.
    last_ns: u64,
}

impl SimClock {
    /// Moves the clock forward, or back if `ns` is negative.
    pub fn jump(&self, ns: i64) {
        let mut skew = self.skew();
        skew.offset_ns = skew.offset_ns.saturating_add(ns);
    }

    /// Lets the clock run fast by `ppm` from `at_ns` on. The clock keeps what it has gained until then.
    pub fn drift(&self, ppm: i64, at_ns: u64) {
        let mut skew = self.skew();
        skew.offset_ns = skew.error_ns(at_ns);
        skew.drift_ppm = ppm;
        skew.drift_since_ns = at_ns;
    }

    /// Returns whether the clock is off by less than two good clocks may differ.
    pub fn is_right(&self, at_ns: u64) -> bool {
        self.skew().error_ns(at_ns).unsigned_abs() < CLOCK_ERROR_NS
    }

    /// Sets the clock right.
    pub fn repair(&self) {
        *self.skew() = Skew::default();
    }

    fn skew(&self) -> MutexGuard<'_, Skew> {
        self.0.lock().expect("the lock is not poisoned")
    }
}

impl Skew {
    /// Returns how far the clock is ahead at the simulated time `at_ns`, by its offset and its drift together.
    fn error_ns(&self, at_ns: u64) -> i64 {
        let drifting_ns = i128::from(at_ns.saturating_sub(self.drift_since_ns));
        let gained_ns = drifting_ns * i128::from(self.drift_ppm) / 1_000_000;
        self.offset_ns + gained_ns as i64
    }
}

impl Clock for SimClock {
    fn wall_ns(&self) -> u64 {
        let mut skew = self.skew();
        if let Some(elapsed) = turmoil::sim_elapsed() {
            let elapsed_ns = elapsed.as_nanos() as u64;
            skew.last_ns = (EPOCH_NS + elapsed_ns).saturating_add_signed(skew.error_ns(elapsed_ns));
        }
        skew.last_ns
    }

    fn uptime_ns(&self) -> u64 {
        now_ns()
    }
}

/// The randomness of one host.
pub struct SimEntropy(Mutex<Rng>);

impl SimEntropy {
    pub fn new(rng: Rng) -> Self {
        Self(Mutex::new(rng))
    }
}

impl Entropy for SimEntropy {
    fn next_u64(&self) -> u64 {
        self.0.lock().expect("the lock is not poisoned").next_u64()
    }
}

/// How long blocking work takes on a host. Faults can slow the work down or pause it. Clones share their state.
#[derive(Clone)]
pub struct WorkDelays(Arc<Mutex<DelayState>>);

struct DelayState {
    rng: Rng,
    /// The longest delay that is added to each piece of work throughout the run. It doesn't count as a fault.
    usual_extra_ms: u64,
    /// The longest delay that a fault adds to each piece of work.
    slow_ms: u64,
    /// The exact delay that a fault adds to each piece of work, by lane.
    lane_delays_ms: [u64; LANES.len()],
    /// No work begins before this time.
    paused_until_ns: u64,
    /// Nothing is written before this time. What is in memory can be read and applied.
    disk_hangs_until_ns: u64,
}

impl DelayState {
    /// Returns the time before which no work of the lane begins.
    fn blocked_until_ns(&self, lane: Lane) -> u64 {
        match lane {
            Lane::Log | Lane::Spare | Lane::Flush | Lane::Snapshot => {
                self.paused_until_ns.max(self.disk_hangs_until_ns)
            }
            Lane::Apply | Lane::Read | Lane::Scrub | Lane::Entries => self.paused_until_ns,
        }
    }
}

/// How soon paused work notices that it may go on.
const PAUSE_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// On a slow host, each piece of work suffers at least this share of the longest delay.
const SLOW_PERCENT_MIN: u64 = 30;

impl WorkDelays {
    pub fn new(rng: Rng, usual_extra_ms: u64) -> Self {
        Self(Arc::new(Mutex::new(DelayState {
            rng,
            usual_extra_ms,
            slow_ms: 0,
            lane_delays_ms: Default::default(),
            paused_until_ns: 0,
            disk_hangs_until_ns: 0,
        })))
    }

    /// Delays each piece of work by up to `ms`.
    pub fn slow_down(&self, ms: u64) {
        self.state().slow_ms = ms;
    }

    /// Delays all work until this time, unless it is delayed for longer already.
    pub fn pause_until(&self, ns: u64) {
        let mut state = self.state();
        state.paused_until_ns = state.paused_until_ns.max(ns);
    }

    /// Delays all writes until this time, unless they are delayed for longer already.
    pub fn hang_disk_until(&self, ns: u64) {
        let mut state = self.state();
        state.disk_hangs_until_ns = state.disk_hangs_until_ns.max(ns);
    }

    /// Delays each piece of work of one lane by `ms`. The change also applies to work that is waiting already.
    pub fn delay_lane(&self, lane: Lane, ms: u64) {
        self.state().lane_delays_ms[lane as usize] = ms;
    }

    /// Makes a pause or a hang that is in progress last until [`Self::repair`].
    pub fn prolong_stalls(&self, now_ns: u64) {
        let state = &mut *self.state();
        for until_ns in [&mut state.paused_until_ns, &mut state.disk_hangs_until_ns] {
            if *until_ns > now_ns {
                *until_ns = u64::MAX;
            }
        }
    }

    /// Ends all delays.
    pub fn repair(&self) {
        let mut state = self.state();
        state.slow_ms = 0;
        state.lane_delays_ms.fill(0);
        state.paused_until_ns = 0;
        state.disk_hangs_until_ns = 0;
    }

    /// Returns whether no fault delays any work at this time.
    pub fn are_usual(&self, at_ns: u64) -> bool {
        let state = self.state();
        let is_slow = state.slow_ms > 0 || state.lane_delays_ms.iter().any(|ms| *ms > 0);
        !is_slow && at_ns >= state.blocked_until_ns(Lane::Log)
    }

    /// Waits for as long as one piece of work takes, and then until no fault blocks the lane.
    async fn delay(&self, lane: Lane) {
        tokio::time::sleep(self.draw_duration(lane)).await;
        let began_ns = now_ns();
        let due_ns = || {
            let state = self.state();
            let delay_ns = state.lane_delays_ms[lane as usize] * NS_PER_MS;
            state.blocked_until_ns(lane).max(began_ns + delay_ns)
        };
        while now_ns() < due_ns() {
            tokio::time::sleep(PAUSE_POLL_INTERVAL).await;
        }
    }

    fn state(&self) -> MutexGuard<'_, DelayState> {
        self.0.lock().expect("the lock is not poisoned")
    }

    /// Draws how long one piece of work takes: the usual time of its lane, plus the delay of a slow host.
    fn draw_duration(&self, lane: Lane) -> Duration {
        let DelayState { rng, usual_extra_ms, slow_ms, .. } = &mut *self.state();
        let usual_us = match lane {
            Lane::Log => rng.range(100, 1_500),
            Lane::Apply | Lane::Read | Lane::Scrub | Lane::Entries => rng.range(0, 1_000),
            Lane::Spare | Lane::Flush => rng.range(500, 8_000),
            Lane::Snapshot => rng.range(500, 10_000),
        };
        let slow_us_max = (*usual_extra_ms + *slow_ms) * 1_000;
        let slow_us_min = slow_us_max * SLOW_PERCENT_MIN / 100;
        let slow_us = if slow_us_max > 0 { rng.range(slow_us_min, slow_us_max) } else { 0 };
        Duration::from_micros(usual_us + slow_us)
    }
}

/// The lanes of one process. A lane is a queue of blocking work, which a real node gives to threads of its own.
pub struct SimBlocking {
    lanes: [Arc<Mutex<LaneQueue>>; LANES.len()],
    delays: WorkDelays,
}

#[derive(Default)]
struct LaneQueue {
    waiting: VecDeque<Job>,
    /// Whether a task is draining this queue.
    has_worker: bool,
}

struct Job {
    work: Work,
    done: oneshot::Sender<()>,
}

impl SimBlocking {
    pub fn new(delays: WorkDelays) -> Self {
        Self { lanes: Default::default(), delays }
    }
}

impl Blocking for SimBlocking {
    fn run(&self, lane: Lane, work: Work) -> BoxFuture<'static, ()> {
        let (done, is_done) = oneshot::channel();
        let queue = self.lanes[lane as usize].clone();
        let had_worker = {
            let mut queue = queue.lock().expect("no work is done under this lock");
            queue.waiting.push_back(Job { work, done });
            std::mem::replace(&mut queue.has_worker, true)
        };

        // In a crash there is no runtime any more: the work is lost, as it would be.
        if !had_worker && let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(drain_lane(queue, lane, self.delays.clone()));
        }
        Box::pin(async move {
            // Work that was lost in a crash never completes.
            if is_done.await.is_err() {
                std::future::pending::<()>().await;
            }
        })
    }
}

/// Does the jobs of a lane in order, each after its delay, until the queue is empty.
async fn drain_lane(queue: Arc<Mutex<LaneQueue>>, lane: Lane, delays: WorkDelays) {
    loop {
        let next = {
            let mut queue = queue.lock().expect("no work is done under this lock");
            let next = queue.waiting.pop_front();
            queue.has_worker = next.is_some();
            next
        };
        let Some(Job { work, done }) = next else { return };
        delays.delay(lane).await;
        work();
        let _ = done.send(());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_disk_delays_writes() {
        let delays = WorkDelays::new(Rng::new(1, "pace"), 0);
        delays.hang_disk_until(9);
        delays.hang_disk_until(5);
        let blocked_until = |lane| delays.state().blocked_until_ns(lane);
        assert_eq!([Lane::Log, Lane::Flush, Lane::Apply, Lane::Read].map(blocked_until), [9, 9, 0, 0]);
        assert_eq!([8, 9].map(|at_ns| delays.are_usual(at_ns)), [false, true]);
        delays.pause_until(12);
        delays.pause_until(10);
        assert_eq!([Lane::Log, Lane::Apply].map(blocked_until), [12, 12]);
        delays.repair();
        assert!(delays.are_usual(0));
    }

    #[test]
    fn a_clock_is_right_until_it_has_drifted_away() {
        let clock = SimClock::default();
        clock.drift(100_000, 0);
        assert_eq!([900_000_000, 1_100_000_000].map(|at_ns| clock.is_right(at_ns)), [true, false]);
        clock.repair();
        clock.jump(-3_600_000_000_000);
        assert!(!clock.is_right(0));
    }

    #[tokio::test(start_paused = true)]
    async fn every_lane_of_the_store_does_its_work() {
        let blocking = SimBlocking::new(WorkDelays::new(Rng::new(1, "lanes"), 0));
        for lane in LANES {
            let (done, is_done) = oneshot::channel();
            blocking.run(lane, Box::new(move || done.send(lane).unwrap())).await;
            assert_eq!(is_done.await, Ok(lane));
        }
    }
}
