//! Tests the concurrency limit against a simulated CPU with a FIFO queue.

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
    let request = convert::transfers_to_wire(&[Transfer { ledger, flags, ..Transfer::default() }]);
    Demand::write(&convert::pack_transfers(&request).expect("it is well formed"))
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
    let _calls: Vec<_> = (0..500).map(|_| limit.start(payment(1)).expect("no limit yet")).collect();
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
async fn reads_admitted_before_the_limit_fell_leave_a_share_to_other_ledgers() {
    let limit = limit();
    let read = |ledger| Demand::read(Consistency::Linearizable, Scope::from_key(ledger), 1);
    let _burst: Vec<_> = (0..900).map(|_| limit.start(read(1)).expect("no limit yet")).collect();
    limit.lock().expect("it is on").limit = 1.0;
    assert!(limit.start(read(1)).is_err() && limit.start(read(2)).is_ok());
}

#[tokio::test(start_paused = true)]
async fn reads_waiting_for_a_leader_do_not_block_stale_reads() {
    let limit = learned_limit();
    let waiting: Vec<_> = (0..1_000).flat_map(|_| limit.start(lookup(Consistency::Linearizable))).collect();
    assert!(waiting.len() < 1_000 && limit.start(lookup(Consistency::Local)).is_ok());
}

#[tokio::test(start_paused = true)]
async fn entries_are_paced_only_while_many_calls_are_slow() {
    let mut cpu = Cpu::new(payment(2));
    for (load, is_paced) in [(0.2, false), (3.0, true), (0.2, false)] {
        cpu.offer([load, 0.0], 20).await;
        assert_eq!(cpu.limit.pace(false, 0) > Duration::ZERO, is_paced, "{load} x");
    }
}

#[tokio::test(start_paused = true)]
async fn the_latency_of_the_network_causes_no_pacing() {
    for (latency_ms, base_ms, is_paced) in [(80, 0, true), (80, 50, false), (190, 190, true)] {
        let limit = limit();
        limit.set_base_latency(Duration::from_millis(base_ms));
        for _ in 0..20 {
            let _calls: Vec<_> = (0..20).flat_map(|_| limit.start(payment(1))).collect();
            advance(Duration::from_millis(latency_ms)).await;
        }
        assert_eq!(limit.pace(false, 0) > Duration::ZERO, is_paced, "{latency_ms} ms, {base_ms} without load");
    }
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
async fn calls_that_may_wait_start_in_order_or_are_refused_in_time() {
    let limit = learned_limit();
    let began = Instant::now();
    let like_them = payment(1).waiting().expect("it is small");
    let mut started: Vec<_> = std::iter::from_fn(|| limit.start(like_them).ok()).collect();
    let wait = |ms| limit.start_or_wait(payment(1), began + Duration::from_millis(ms));
    let free_capacity = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        started.pop();
        assert!(limit.start(like_them).is_err(), "a newer call doesn't take the place");
        assert!(limit.start(payment(1)).is_ok(), "calls that don't wait have a share");
    };
    let (hurried, first, second, ()) = tokio::join!(biased; wait(40), wait(5_000), wait(100), free_capacity);
    assert_eq!([hurried.is_ok(), first.is_ok(), second.is_ok()], [false, true, false]);
    assert_eq!(began.elapsed().as_millis(), 75);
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
    // Calls that may wait have a share of their own.
    let http_payment = payment(1).waiting().expect("it is small");
    let _in_progress: Vec<WorkSlot> = std::iter::from_fn(|| limit.start(http_payment).ok()).collect();
    assert_eq!(admitted_count(&limit, ClientPort::Http), 1_000);

    let mut waiting = Box::pin(limit.start_or_wait(payment(1), Instant::now() + Duration::from_secs(5)));
    assert!(futures_util::FutureExt::now_or_never(&mut waiting).is_none());
    assert_eq!(admitted_count(&limit, ClientPort::Http), 16);
    assert_eq!(admitted_count(&limit, ClientPort::Grpc), 16, "each port has a bucket of its own");

    advance(QUORUM_LOST + TICK).await;
    assert_eq!(admitted_count(&limit, ClientPort::Http), 1_000);
}
