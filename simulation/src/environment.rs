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
use jangbu_node::environment::{Clock, Entropy};
use jangbu_raft_store::blocking::{Blocking, LANES, Lane, Work};
use jangbu_transport::{Http2Settings, Incoming, Io, Listener, Transport};
use tokio::sync::oneshot;

use crate::{
    cpu::{Core, Cpu},
    message_faults::MessageFaults,
    random::Rng,
    time::{EPOCH_NS, now_ns},
};

pub const CLIENT_PORT: u16 = 7400;
pub const PEER_PORT: u16 = 7401;
pub const API_PORT: u16 = 7403;

pub fn http2() -> Http2Settings {
    Http2Settings {
        keepalive_interval: Duration::from_millis(500),
        keepalive_timeout: Duration::from_millis(1_000),
        connect_timeout: Duration::from_millis(500),
        ..Http2Settings::default()
    }
}

/// The simulated network. Addresses are host:port, with turmoil's host names.
#[derive(Clone, Default)]
pub struct SimTransport {
    /// The client's host and the faults on its messages, if the plan has any.
    pub relayed: Option<(String, MessageFaults)>,
    pub cpu: Cpu,
}

impl Transport for SimTransport {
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
        let Self { relayed, cpu } = self.clone();
        Box::pin(async move {
            if let (Some((host, faults)), Some((to, port))) = (&relayed, address.rsplit_once(':'))
                && port.parse() != Ok(CLIENT_PORT)
                && faults.blocks(host, to)
            {
                return std::future::pending().await;
            }
            let connection = Box::new(turmoil::net::TcpStream::connect(address.as_str()).await?) as Io;
            let connection = cpu.throttle(Core::Peers, connection);
            Ok(match relayed {
                Some((host, faults)) => relay::intercept(faults, &host, address, connection),
                None => connection,
            })
        })
    }
}

/// The wall clock of one host. Clones are the same clock.
#[derive(Clone, Default)]
pub struct SimClock(Arc<Mutex<Skew>>);

/// A clock with a smaller error counts as right. `log_time_is_right` allows for it, and a node tolerates much more.
const CLOCK_ERROR_NS: u64 = 100_000_000;

#[derive(Debug, Clone, Copy, Default)]
struct Skew {
    offset_ns: i64,
    /// Parts per million, since `drift_since_ns`.
    drift_ppm: i64,
    drift_since_ns: u64,
    /// The last reading, which is the only one outside the simulation.
    last_ns: u64,
}

impl SimClock {
    pub fn jump(&self, ns: i64) {
        let mut skew = self.0.lock().expect("the lock is not poisoned");
        skew.offset_ns = skew.offset_ns.saturating_add(ns);
    }

    /// From now on the clock runs fast by `ppm`. What it gained until now stays.
    pub fn drift(&self, ppm: i64, at_ns: u64) {
        let mut skew = self.0.lock().expect("the lock is not poisoned");
        skew.offset_ns += gained(&skew, at_ns);
        (skew.drift_ppm, skew.drift_since_ns) = (ppm, at_ns);
    }

    /// Whether it is off by less than two good clocks may differ.
    pub fn is_right(&self, at_ns: u64) -> bool {
        let skew = self.0.lock().expect("the lock is not poisoned");
        (skew.offset_ns + gained(&skew, at_ns)).unsigned_abs() < CLOCK_ERROR_NS
    }

    /// Sets the clock right.
    pub fn repair(&self) {
        *self.0.lock().expect("the lock is not poisoned") = Skew::default();
    }
}

fn gained(skew: &Skew, at_ns: u64) -> i64 {
    (i128::from(at_ns.saturating_sub(skew.drift_since_ns)) * i128::from(skew.drift_ppm) / 1_000_000) as i64
}

impl Clock for SimClock {
    fn wall_ns(&self) -> u64 {
        let mut skew = self.0.lock().expect("the lock is not poisoned");
        if let Some(elapsed) = turmoil::sim_elapsed() {
            let elapsed = elapsed.as_nanos() as u64;
            skew.last_ns = (EPOCH_NS + elapsed).saturating_add_signed(skew.offset_ns + gained(&skew, elapsed));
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

/// The lanes of one process.
pub struct SimBlocking {
    lanes: [Arc<Mutex<LaneQueue>>; LANES.len()],
    pace: Pace,
}

/// How long blocking work takes on a host. Shared with the plan, which can slow it down. Clones are the same.
#[derive(Clone)]
pub struct Pace(Arc<Mutex<PaceNow>>);

struct PaceNow {
    rng: Rng,
    slow_ms: u64,
    /// No work begins before this time.
    still_until_ns: u64,
    /// Nothing is written before this time. What is in memory can be read and applied.
    disk_hangs_until_ns: u64,
}

impl PaceNow {
    /// Before this time no work of the lane begins.
    fn blocked_until_ns(&self, lane: Lane) -> u64 {
        match lane {
            Lane::Log | Lane::Spare | Lane::Flush | Lane::Snapshot => self.still_until_ns.max(self.disk_hangs_until_ns),
            Lane::Apply | Lane::Read | Lane::Scrub | Lane::Entries => self.still_until_ns,
        }
    }
}

/// How soon paused work notices that it may go on.
const STILL: Duration = Duration::from_millis(5);

impl Pace {
    pub fn new(rng: Rng) -> Self {
        Self(Arc::new(Mutex::new(PaceNow { rng, slow_ms: 0, still_until_ns: 0, disk_hangs_until_ns: 0 })))
    }

    /// Delays each piece of work by up to `ms`.
    pub fn slow_down(&self, ms: u64) {
        self.now().slow_ms = ms;
    }

    /// Delays all work until this time, unless it is delayed for longer already.
    pub fn stand_still_until(&self, ns: u64) {
        let mut now = self.now();
        now.still_until_ns = now.still_until_ns.max(ns);
    }

    /// Delays all writes until this time, unless they are delayed for longer already.
    pub fn hang_disk_until(&self, ns: u64) {
        let mut now = self.now();
        now.disk_hangs_until_ns = now.disk_hangs_until_ns.max(ns);
    }

    /// Ends all delays.
    pub fn repair(&self) {
        let mut now = self.now();
        (now.slow_ms, now.still_until_ns, now.disk_hangs_until_ns) = (0, 0, 0);
    }

    pub fn is_usual(&self, at_ns: u64) -> bool {
        let now = self.now();
        now.slow_ms == 0 && at_ns >= now.blocked_until_ns(Lane::Log)
    }

    async fn pass(&self, lane: Lane) {
        tokio::time::sleep(self.wait(lane)).await;
        while now_ns() < self.now().blocked_until_ns(lane) {
            tokio::time::sleep(STILL).await;
        }
    }

    fn now(&self) -> MutexGuard<'_, PaceNow> {
        self.0.lock().expect("the lock is not poisoned")
    }

    fn wait(&self, lane: Lane) -> Duration {
        let PaceNow { rng, slow_ms, .. } = &mut *self.now();
        let usual_us = match lane {
            Lane::Log => rng.range(100, 1_500),
            Lane::Apply | Lane::Read | Lane::Scrub | Lane::Entries => rng.range(0, 1_000),
            Lane::Spare | Lane::Flush => rng.range(500, 8_000),
            Lane::Snapshot => rng.range(500, 10_000),
        };
        let slow_us = if *slow_ms > 0 { rng.range(*slow_ms * 300, *slow_ms * 1_000) } else { 0 };
        Duration::from_micros(usual_us + slow_us)
    }
}

#[derive(Default)]
struct LaneQueue {
    waiting: VecDeque<(Work, oneshot::Sender<()>)>,
    running: bool,
}

impl SimBlocking {
    pub fn new(pace: Pace) -> Self {
        Self { lanes: Default::default(), pace }
    }
}

impl Blocking for SimBlocking {
    fn run(&self, lane: Lane, work: Work) -> BoxFuture<'static, ()> {
        let (done, is_done) = oneshot::channel();
        let queue = self.lanes[lane as usize].clone();
        let start = {
            let mut queue = queue.lock().expect("no work is done under this lock");
            queue.waiting.push_back((work, done));
            !std::mem::replace(&mut queue.running, true)
        };
        // In a crash there is no runtime any more: the work is lost, as it would be.
        if start && let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(work_off(queue, lane, self.pace.clone()));
        }
        Box::pin(async move {
            if is_done.await.is_err() {
                std::future::pending::<()>().await;
            }
        })
    }
}

async fn work_off(queue: Arc<Mutex<LaneQueue>>, lane: Lane, pace: Pace) {
    loop {
        let next = {
            let mut queue = queue.lock().expect("no work is done under this lock");
            let next = queue.waiting.pop_front();
            queue.running = next.is_some();
            next
        };
        let Some((work, done)) = next else { return };
        pace.pass(lane).await;
        work();
        let _ = done.send(());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_disk_delays_writes() {
        let pace = Pace::new(Rng::new(1, "pace"));
        pace.hang_disk_until(9);
        pace.hang_disk_until(5);
        let blocked_until = |lane| pace.now().blocked_until_ns(lane);
        assert_eq!([Lane::Log, Lane::Flush, Lane::Apply, Lane::Read].map(blocked_until), [9, 9, 0, 0]);
        assert_eq!([8, 9].map(|at_ns| pace.is_usual(at_ns)), [false, true]);
        pace.stand_still_until(12);
        pace.stand_still_until(10);
        assert_eq!([Lane::Log, Lane::Apply].map(blocked_until), [12, 12]);
        pace.repair();
        assert!(pace.is_usual(0));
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
        let blocking = SimBlocking::new(Pace::new(Rng::new(1, "lanes")));
        for lane in LANES {
            let (done, is_done) = oneshot::channel();
            blocking.run(lane, Box::new(move || done.send(lane).unwrap())).await;
            assert_eq!(is_done.await, Ok(lane));
        }
    }
}
