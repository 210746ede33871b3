//! Tests the concurrency limit against a simulated CPU with a FIFO queue.

use futures_util::{FutureExt as _, future::BoxFuture};
use jangbu_ledger::{Transfer, TransferFlags};
use jangbu_proto::convert::{self, Consistency};
use tokio::time::advance;

use super::*;
use crate::limits::tenant::Scope;

const TARGET: Duration = Duration::from_millis(200);

struct NoRandomness;

impl Entropy for NoRandomness {
    fn next_u64(&self) -> u64 {
        0
    }
}

fn limit() -> Arc<ConcurrencyLimit> {
    ConcurrencyLimit::new(Some(TARGET), Arc::new(NoRandomness), Metrics::new(1))
}

/// With capacity for a hundred payments.
fn learned_limit() -> Arc<ConcurrencyLimit> {
    let limit = limit();
    limit.lock().expect("it is on").limit = 100.0 * payment(1).work as f64;
    limit
}

fn transfer(ledger: u32, flags: TransferFlags) -> Demand {
    transfers(1, ledger, flags)
}

fn transfers(count: usize, ledger: u32, flags: TransferFlags) -> Demand {
    let request = convert::transfers_to_wire(&vec![Transfer { ledger, flags, ..Transfer::default() }; count]);
    Demand::write(&convert::pack_transfers(&request).expect("it is well formed"), Scope::AllLedgers)
}

/// Returns a batch with the work of ten payments.
fn batch(ledger: u32, flags: TransferFlags) -> Demand {
    transfers(91, ledger, flags)
}

/// Starts calls that may wait until one is refused, and returns their slots.
fn fill(limit: &Arc<ConcurrencyLimit>, demand: Demand) -> Vec<WorkSlot> {
    std::iter::from_fn(|| limit.start(demand.waiting()).ok()).collect()
}

type WaitingCall<'a> = BoxFuture<'a, Result<WorkSlot, Refused>>;

/// Makes a call that must wait for capacity.
fn queue(limit: &Arc<ConcurrencyLimit>, demand: Demand) -> WaitingCall<'_> {
    let mut call = limit.start_or_wait(demand, Instant::now() + Duration::from_secs(5), || Some(())).boxed();
    assert!(started(&mut call).is_none());
    call
}

fn started(call: &mut WaitingCall<'_>) -> Option<WorkSlot> {
    call.now_or_never().map(|result| result.expect("it isn't refused"))
}

fn payment(ledger: u32) -> Demand {
    transfer(ledger, TransferFlags::NONE)
}

fn lookup(consistency: Consistency) -> Demand {
    Demand::read(consistency, Scope::from_key(1), 1)
}

/// Work that the CPU does in a millisecond: 4,000 payments a second.
const WORK_PER_MS: f64 = 40.0;

/// The part of its work that a call costs before it starts, and that a refusal by frames costs.
const RECEIVED: f64 = 0.3;
const REFUSED_BY_FRAMES: f64 = 0.01;

/// Calls are read in bursts, as from a connection that has rested.
const READ_EVERY_MS: u64 = 20;

/// Calls of two kinds, which are received, then started, then answered.
struct Cpu {
    limit: Arc<ConcurrencyLimit>,
    demands: [Demand; 2],
    queue: VecDeque<(Instant, usize, Step)>,
    credit: f64,
    work_in_time: [u64; 2],
    latency_max: Duration,
}

enum Step {
    Receive { _reservation: Option<WorkSlot> },
    Answer { _started: WorkSlot },
}

impl Cpu {
    /// For payments of ledger 1, and other calls.
    fn new(other: Demand) -> Self {
        let (queue, credit, work_in_time, latency_max) = Default::default();
        Self { limit: limit(), demands: [payment(1), other], queue, credit, work_in_time, latency_max }
    }

    fn arrive(&mut self, kind: usize) {
        let demand = self.demands[kind];
        match self.limit.is_refusing().then(|| self.limit.reserve(demand)).transpose() {
            Ok(_reservation) => self.queue.push_back((Instant::now(), kind, Step::Receive { _reservation })),
            Err(_) => self.credit -= demand.work as f64 * REFUSED_BY_FRAMES,
        }
    }

    fn run_for_a_millisecond(&mut self) {
        self.credit = (self.credit + WORK_PER_MS).min(WORK_PER_MS);
        while self.credit > 0.0 {
            let Some((arrived_at, kind, step)) = self.queue.pop_front() else { return };
            let demand = self.demands[kind];
            match step {
                Step::Receive { .. } => {
                    self.credit -= demand.work as f64 * RECEIVED;
                    if let Ok(_started) = self.limit.start(demand) {
                        self.queue.push_back((arrived_at, kind, Step::Answer { _started }));
                    }
                }
                Step::Answer { .. } => {
                    self.credit -= demand.work as f64 * (1.0 - RECEIVED);
                    let latency = arrived_at.elapsed();
                    self.latency_max = self.latency_max.max(latency);
                    self.work_in_time[kind] += if latency < Duration::from_secs(1) { demand.work } else { 0 };
                }
            }
        }
    }

    /// Offers so many times the capacity of each kind. Returns the parts of the capacity that were answered in time,
    /// and the longest that a call took.
    async fn offer(&mut self, loads: [f64; 2], seconds: u64) -> ([f64; 2], Duration) {
        (self.work_in_time, self.latency_max) = Default::default();
        let mut due = [0.0; 2];
        for millisecond in 0..seconds * 1_000 {
            for kind in 0..2 {
                due[kind] += loads[kind] * WORK_PER_MS / self.demands[kind].work as f64;
                while millisecond % READ_EVERY_MS == 0 && due[kind] >= 1.0 {
                    due[kind] -= 1.0;
                    // HTTP/2 limits the calls of each connection.
                    if self.queue.len() < 2_000 {
                        self.arrive(kind);
                    }
                }
            }
            self.run_for_a_millisecond();
            advance(Duration::from_millis(1)).await;
        }
        let capacity = WORK_PER_MS * 1_000.0 * seconds as f64;
        (self.work_in_time.map(|work| work as f64 / capacity), self.latency_max)
    }

    /// The same for ten seconds, once the limit has settled.
    async fn settled(&mut self, loads: [f64; 2]) -> ([f64; 2], Duration) {
        self.offer(loads, 5).await;
        self.offer(loads, 10).await
    }
}

#[tokio::test(start_paused = true)]
async fn goodput_stays_near_capacity_under_overload() {
    for (multiple, least) in [(0.9, 0.89), (1.5, 0.95), (3.0, 0.95), (10.0, 0.88), (20.0, 0.78)] {
        let mut cpu = Cpu::new(lookup(Consistency::Linearizable));
        let ([payments, lookups], latency) = cpu.settled([multiple / 2.0; 2]).await;
        assert!(payments + lookups > least, "{multiple} x: {payments:.2} payments, {lookups:.2} lookups");
        assert!(latency < 2 * TARGET, "{multiple} x: {latency:?}");
        let (answered, _) = cpu.offer([0.35; 2], 2).await;
        assert!(answered.iter().sum::<f64>() > 0.68, "after {multiple} x: {answered:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn reads_and_writes_do_not_starve_each_other() {
    for loads in [[1.0, 9.0], [9.0, 1.0]] {
        let ([payments, inquiries], _) = Cpu::new(lookup(Consistency::Linearizable)).settled(loads).await;
        assert!(payments > 0.5 && inquiries > 0.2, "{payments:.2} and {inquiries:.2} of {loads:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn overload_of_one_ledger_starves_neither_another_nor_posts() {
    for other in [payment(2), transfer(1, TransferFlags::POST_PENDING_TRANSFER)] {
        let ([_, answered], _) = Cpu::new(other).settled([10.0, 0.2]).await;
        assert!(answered > 0.195, "{answered:.3} of {other:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_burst_is_not_an_overload() {
    let mut cpu = Cpu::new(payment(2));
    cpu.offer([0.5, 0.0], 2).await;
    (0..500).for_each(|_| cpu.arrive(1));
    cpu.offer([0.5, 0.0], 3).await;
    assert_eq!(cpu.work_in_time[1], 500 * payment(2).work);
    assert!(!cpu.limit.is_refusing());
}

#[tokio::test(start_paused = true)]
async fn a_stall_of_writes_does_not_lower_the_limit() {
    let limit = limit();
    let _calls: Vec<_> = (0..500).map(|_| limit.start(payment(1)).expect("the initial limit is high")).collect();
    for _ in 0..50 {
        advance(TICK).await;
        drop(limit.start(lookup(Consistency::Local)).expect("reads go on"));
    }
    assert!(limit.start(payment(1)).is_ok());
    assert_eq!((0..2_000).map(|_| limit.pause()).max(), Some(PAUSE_LONG), "no pause outlasts it by much");
}

#[tokio::test(start_paused = true)]
async fn calls_read_together_are_admitted_only_up_to_the_limit() {
    let limit = learned_limit();
    let reservations: Vec<_> = (0..1_000).flat_map(|_| limit.reserve(payment(1))).collect();
    let started: Vec<_> = reservations.iter().flat_map(|_| limit.start(payment(1))).collect();
    assert_eq!((reservations.len(), started.len()), (100, 100));
}

#[tokio::test(start_paused = true)]
async fn made_up_ledgers_do_not_lift_the_limit() {
    let limit = learned_limit();
    let started: Vec<_> = (0..1_000).flat_map(|ledger| limit.start(payment(ledger))).collect();
    assert_eq!(started.len(), 150);
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_voids_leaves_a_share_to_other_ledgers() {
    let limit = learned_limit();
    let void = |ledger| transfer(ledger, TransferFlags::VOID_PENDING_TRANSFER);
    let started = [1, 2].map(|ledger| (0..1_000).flat_map(|_| limit.start(void(ledger))).collect::<Vec<_>>());
    assert_eq!(started.each_ref().map(Vec::len), [400, 200]);
}

#[tokio::test(start_paused = true)]
async fn batches_of_voids_wait_instead_of_filling_the_write_queue() {
    let limit = learned_limit();
    assert_eq!(fill(&limit, batch(1, TransferFlags::VOID_PENDING_TRANSFER)).len(), 20);
}

#[tokio::test(start_paused = true)]
async fn a_backlog_of_posts_slows_down_the_new_batches_of_only_its_own_ledger() {
    let limit = learned_limit();
    let _posts = fill(&limit, batch(1, TransferFlags::POST_PENDING_TRANSFER));
    let started = [1, 2].map(|ledger| fill(&limit, batch(ledger, TransferFlags::PENDING)));
    assert_eq!(started.each_ref().map(Vec::len), [1, 4]);
}

#[tokio::test(start_paused = true)]
async fn reads_admitted_before_the_limit_fell_leave_a_share_to_other_ledgers() {
    let limit = limit();
    let read = |ledger| Demand::read(Consistency::Linearizable, Scope::from_key(ledger), 1);
    let _burst: Vec<_> = (0..900).map(|_| limit.start(read(1)).expect("the initial limit is high")).collect();
    limit.lock().expect("it is on").limit = LIMIT_MIN;
    assert!(limit.start(read(1)).is_err() && limit.start(read(2)).is_ok());
}

#[tokio::test(start_paused = true)]
async fn reads_waiting_for_a_leader_do_not_block_stale_reads() {
    let limit = learned_limit();
    let waiting: Vec<_> = (0..1_000).flat_map(|_| limit.start(lookup(Consistency::Linearizable))).collect();
    assert!(waiting.len() < 1_000 && limit.start(lookup(Consistency::Local)).is_ok());
}

#[tokio::test(start_paused = true)]
async fn batches_count_by_their_work() {
    let limit = learned_limit();
    assert_eq!(fill(&limit, batch(1, TransferFlags::NONE)).len(), 10);
}

#[tokio::test(start_paused = true)]
async fn slow_disks_and_distance_do_not_lower_the_limit() {
    for (base_ms, is_at_minimum) in [(0, true), (200, false)] {
        let limit = limit();
        limit.set_base_latency(Duration::from_millis(base_ms));
        let mut admitted_count = 0;
        for _ in 0..100 {
            let calls: Vec<_> = (0..100).flat_map(|_| limit.start(batch(1, TransferFlags::NONE))).collect();
            admitted_count = calls.len();
            advance(Duration::from_millis(400)).await;
        }
        assert_eq!(admitted_count, if is_at_minimum { 8 } else { 100 }, "{base_ms} ms without load");
    }
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_voids_does_not_keep_out_the_freeze_that_stops_it() {
    let limit = learned_limit();
    let void = transfer(1, TransferFlags::VOID_PENDING_TRANSFER);
    let _flood: Vec<_> = std::iter::from_fn(|| limit.start(void).ok()).collect();
    assert!(limit.start(transfer(1, TransferFlags::FREEZING)).is_ok());
}

#[tokio::test(start_paused = true)]
async fn pauses_and_retry_delays_grow_with_the_refusal_rate() {
    let mut cpu = Cpu::new(payment(2));
    for (load, seconds) in [(1.5, 1), (4.4, 4), (20.0, 10)] {
        cpu.settled([load, 0.0]).await;
        assert_eq!(cpu.limit.refuse(payment(1).class_name()).retry_after.as_secs(), seconds, "{load} x");
    }
    cpu.limit.note_quorum();
    let pauses: Vec<_> = (0..30_000).map(|_| cpu.limit.pause()).collect();
    assert!(
        pauses.is_sorted() && pauses[0] < PAUSE_STEP_MAX && pauses[500] < PAUSE_LONG && pauses[29_999] == PAUSE_MAX
    );
}

#[tokio::test(start_paused = true)]
async fn the_newest_waiting_payments_and_the_oldest_waiting_posts_start_first() {
    for (flags, first) in [(TransferFlags::NONE, 2), (TransferFlags::POST_PENDING_TRANSFER, 0)] {
        let limit = learned_limit();
        let mut in_progress = fill(&limit, batch(1, flags));
        let mut calls = [(); 3].map(|()| queue(&limit, batch(1, flags)));
        in_progress.pop();
        let slots = calls.each_mut().map(started);
        assert_eq!(slots.each_ref().map(Option::is_some), [0, 1, 2].map(|index| index == first));
    }
}

#[tokio::test(start_paused = true)]
async fn a_ledger_within_its_share_does_not_wait_behind_the_newer_calls_of_another() {
    let limit = learned_limit();
    let [large, small] = [1, 2].map(|ledger| batch(ledger, TransferFlags::NONE));
    let _of_large = fill(&limit, large);
    let mut of_small = fill(&limit, small);
    let mut older = queue(&limit, small);
    let mut newer = queue(&limit, large);
    of_small.pop();
    assert!(started(&mut newer).is_none() && started(&mut older).is_some());
}

#[tokio::test(start_paused = true)]
async fn a_call_waits_briefly_and_only_if_it_has_memory() {
    let limit = learned_limit();
    let _in_progress = fill(&limit, payment(1));
    let batch = batch(1, TransferFlags::NONE);
    for (demand, deadline_ms, memory, waited_ms) in [
        (payment(1), 5_000, Some(()), 700),
        (batch, 5_000, Some(()), 1_500),
        (batch, 1_000, Some(()), 500),
        (batch, 5_000, None, 0),
    ] {
        let began = Instant::now();
        let deadline = began + Duration::from_millis(deadline_ms);
        assert!(limit.start_or_wait(demand, deadline, || memory).await.is_err());
        assert_eq!(began.elapsed().as_millis(), waited_ms);
    }
    assert!(limit.start(payment(1)).is_ok(), "calls that don't wait have a share");
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_call_leaves_its_queue() {
    let limit = learned_limit();
    let _in_progress = fill(&limit, payment(1));
    let is_any_waiting = || limit.lock().expect("it is on").waiting.has_single_calls();
    let call = queue(&limit, payment(1));
    assert!(is_any_waiting());
    drop(call);
    assert!(!is_any_waiting());
}

#[tokio::test(start_paused = true)]
async fn reads_keep_a_fifth_of_the_capacity_under_an_overload_of_posts() {
    let limit = learned_limit();
    let demands = [transfer(1, TransferFlags::POST_PENDING_TRANSFER), lookup(Consistency::Linearizable)];
    let started = demands.map(|demand| (0..1_000).flat_map(|_| limit.start(demand)).collect::<Vec<_>>());
    let [posts, inquiries] = [0, 1].map(|kind| started[kind].len() as u64 * demands[kind].work);
    assert!((posts / 4..posts / 2).contains(&inquiries), "{posts} and {inquiries}");
}

#[tokio::test(start_paused = true)]
async fn new_connections_are_limited_only_under_overload_and_with_a_quorum() {
    let mut cpu = Cpu::new(payment(2));
    for (load, has_quorum, expected) in [(3.0, true, 16..=100), (3.0, false, 1_000..=1_000), (0.2, true, 1_000..=1_000)]
    {
        cpu.settled([load, 0.0]).await;
        if has_quorum {
            cpu.limit.note_quorum();
        }
        let admitted = admitted_count(&cpu.limit, ClientPort::Grpc);
        assert!(expected.contains(&admitted), "{admitted} at {load} x");
    }
}

/// Returns how many of 1,000 new connections are admitted, if one comes in each round while threads are free.
fn admitted_count(limit: &ConcurrencyLimit, port: ClientPort) -> usize {
    let mut count = 0;
    for _ in 0..1_000 {
        limit.end_accept_round(port, Duration::ZERO);
        count += usize::from(limit.admit_connection(port, None));
    }
    count
}

#[tokio::test(start_paused = true)]
async fn new_connections_are_limited_while_calls_wait_for_capacity_but_not_without_a_quorum() {
    let limit = learned_limit();
    let _in_progress = fill(&limit, payment(1));
    let _batch = queue(&limit, batch(1, TransferFlags::NONE));
    assert_eq!(admitted_count(&limit, ClientPort::Http), 1_000, "a waiting batch needs no further connection");

    let _single_call = queue(&limit, payment(1));
    assert_eq!(admitted_count(&limit, ClientPort::Http), 16);
    assert_eq!(admitted_count(&limit, ClientPort::Grpc), 16, "each port has a bucket of its own");

    advance(QUORUM_LOST + TICK).await;
    assert_eq!(admitted_count(&limit, ClientPort::Http), 1_000);
}
