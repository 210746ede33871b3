//! Runs blocking work, mainly disk I/O, on dedicated threads outside the async runtime.
//!
//! A [`Lane`] is a queue for one class of work. [`Lanes`] gives each lane its own thread, so that a log write never
//! waits behind a snapshot. The simulator instead runs the work inline after a simulated delay, because a simulated
//! disk can only be accessed from the thread that runs its host.
//!
//! Invariants
//! * Work is queued when `run` is called, and runs even if the returned future is dropped.
//! * A lane runs one job at a time, in FIFO order. The exception is [`Lane::Read`], which is an unordered thread pool.
//! * A panic in a lane terminates the process, because partly completed disk work can't be trusted. The exception is
//!   again [`Lane::Read`], which mainly runs client queries. If one of its jobs panics, the panic propagates to the
//!   task that is waiting for that job.

use std::{
    collections::VecDeque,
    future::Future,
    panic::{AssertUnwindSafe, catch_unwind},
    process,
    sync::{Arc, Condvar, Mutex},
    thread,
};

use futures_util::future::BoxFuture;
use tokio::sync::oneshot;

use crate::panics::critical;

/// The number of threads of [`Lane::Read`]. There are several, so that one slow scan doesn't hold up all other reads.
pub const READ_THREADS: usize = 4;

/// A class of blocking work, which has a queue of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lane {
    /// Writes and syncs the log, and does nothing else, because each acknowledged payment waits for this lane.
    Log,
    /// Prepares log segments before they are needed, recycles purged segments, and updates the log's anchor.
    Spare,
    /// Flushes the state to disk.
    Flush,
    /// Builds, sends, receives and installs snapshots, and loads the state when a node starts.
    Snapshot,
    /// Reads what applying an entry needs, such as old ids. The lane is separate, so that no query delays a payment.
    Apply,
    /// Reads what isn't in memory, for queries and for sending snapshots.
    Read,
    /// Reads all stored data, to verify that it is still what was written. No other work waits behind these reads.
    Scrub,
    /// Reads entries that have left the log's cache. A commit or an apply may wait for these reads, so they must not
    /// wait for a query.
    Entries,
}

/// All lanes, in the order of their numbers.
pub const LANES: [Lane; 8] =
    [Lane::Log, Lane::Spare, Lane::Flush, Lane::Snapshot, Lane::Apply, Lane::Read, Lane::Scrub, Lane::Entries];

impl Lane {
    /// Returns whether this lane may run at a low priority, because payments don't wait for it.
    ///
    /// A payment waits for a flush only if the next flush is due before this one has ended, and by then the node has
    /// nothing else to do.
    fn can_wait(self) -> bool {
        matches!(self, Lane::Spare | Lane::Flush | Lane::Snapshot | Lane::Scrub)
    }
}

/// The nice value of lanes that can wait: where threads outnumber CPUs, they get a tenth of the others' share.
const NICENESS: i32 = 10;

/// Lowers the calling thread's priority.
fn lower_priority() {
    // SAFETY: the call takes only integers, and changes only this thread's priority. Where that is forbidden, the
    // failure costs only speed.
    unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, NICENESS) };
}

/// A piece of blocking work.
pub type Work = Box<dyn FnOnce() + Send>;

/// Runs blocking work in lanes, on real threads or in a simulation.
pub trait Blocking: Send + Sync + 'static {
    /// Queues `work` in `lane`. The future is ready once the work is done.
    fn run(&self, lane: Lane, work: Work) -> BoxFuture<'static, ()>;
}

/// Queues `work` in `lane`, like [`Blocking::run`]. The future waits for the lane, and returns the work's result.
pub fn run_blocking<T: Send + 'static>(
    blocking: &dyn Blocking,
    lane: Lane,
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = T> + Send + 'static {
    let (sender, receiver) = oneshot::channel();
    let done = blocking.run(lane, Box::new(move || drop(sender.send(work()))));
    async move {
        done.await;
        receiver.await.expect("a lane is done after its work has sent the result")
    }
}

/// The lanes of production, with several threads for [`Lane::Read`] and one thread for each other lane.
pub struct Lanes {
    queues: Vec<Arc<Queue>>,
}

/// The work of one lane. It isn't a channel, because several threads take from [`Lane::Read`].
#[derive(Default)]
struct Queue {
    waiting: Mutex<Waiting>,
    changed: Condvar,
}

#[derive(Default)]
struct Waiting {
    work: VecDeque<Work>,
    /// The number of threads that wait for work. It is counted because waking is a system call even if no thread
    /// sleeps.
    idle: usize,
    closed: bool,
}

impl Lanes {
    /// Starts the threads of all lanes. Their names begin with `name`, so that `top -H` distinguishes groups and nodes.
    pub fn new(name: &str) -> Self {
        let mut queues = Vec::new();
        for lane in LANES {
            let queue = Arc::new(Queue::default());
            let threads_count = if lane == Lane::Read { READ_THREADS } else { 1 };
            for _ in 0..threads_count {
                spawn_thread(name, lane, queue.clone());
            }
            queues.push(queue);
        }
        Self { queues }
    }
}

/// Starts a thread that does the work of `queue`.
fn spawn_thread(name: &str, lane: Lane, queue: Arc<Queue>) {
    thread::Builder::new()
        .name(format!("{name}-{lane:?}").to_lowercase())
        .spawn(move || {
            if lane.can_wait() {
                lower_priority();
            }
            queue.work(lane);
        })
        .expect("a node that cannot start a handful of threads cannot start at all");
}

impl Blocking for Lanes {
    fn run(&self, lane: Lane, work: Work) -> BoxFuture<'static, ()> {
        let (sender, receiver) = oneshot::channel();
        self.queues[lane as usize].push(Box::new(move || {
            work();
            let _receiver_may_be_gone = sender.send(());
        }));
        Box::pin(async move { receiver.await.expect("the work has panicked in its lane") })
    }
}

impl Drop for Lanes {
    /// Closes the queues. The threads finish what is queued, and then end.
    fn drop(&mut self) {
        for queue in &self.queues {
            queue.close();
        }
    }
}

impl Queue {
    fn push(&self, work: Work) {
        let mut waiting = self.waiting.lock().expect("no work is done under this lock");
        waiting.work.push_back(work);
        let is_awaited = waiting.idle > 0;
        drop(waiting);
        if is_awaited {
            self.changed.notify_one();
        }
    }

    fn close(&self) {
        self.waiting.lock().expect("no work is done under this lock").closed = true;
        self.changed.notify_all();
    }

    /// Does the queued work until the queue is closed and empty. A panic aborts the process, except in [`Lane::Read`].
    fn work(&self, lane: Lane) {
        while let Some(work) = self.pop() {
            if lane == Lane::Read {
                let _reported_by_its_task = catch_unwind(AssertUnwindSafe(work));
            } else if catch_unwind(AssertUnwindSafe(|| critical(work))).is_err() {
                process::abort();
            }
        }
    }

    /// Waits for the next piece of work. Returns `None` once the queue is closed and empty.
    fn pop(&self) -> Option<Work> {
        let mut waiting = self.waiting.lock().expect("no work is done under this lock");
        loop {
            match waiting.work.pop_front() {
                Some(work) => return Some(work),
                None if waiting.closed => return None,
                None => {
                    waiting.idle += 1;
                    waiting = self.changed.wait(waiting).expect("no work is done under this lock");
                    waiting.idle -= 1;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_lane_keeps_its_order_and_returns_results() {
        let lanes = Lanes::new("test");
        let seen = Arc::new(Mutex::new(Vec::new()));
        let answers: Vec<_> = (0..100)
            .map(|n| {
                let seen = seen.clone();
                run_blocking(&lanes, Lane::Log, move || {
                    seen.lock().unwrap().push(n);
                    n * 2
                })
            })
            .collect();
        assert_eq!(futures_util::future::join_all(answers).await, (0..100).map(|n| n * 2).collect::<Vec<_>>());
        assert_eq!(*seen.lock().unwrap(), (0..100).collect::<Vec<_>>());
    }

    #[tokio::test]
    async fn every_lane_but_that_of_queries_is_critical() {
        let lanes = Lanes::new("test");
        for lane in LANES {
            assert_eq!(run_blocking(&lanes, lane, crate::panics::is_critical).await, lane != Lane::Read, "{lane:?}");
        }
    }

    #[tokio::test]
    async fn a_panic_of_a_query_ends_its_task_and_no_thread() {
        let lanes = Lanes::new("test");
        for _ in 0..=READ_THREADS {
            let query = tokio::spawn(run_blocking::<()>(&lanes, Lane::Read, || panic!("a bug in a query")));
            assert!(query.await.unwrap_err().is_panic());
        }
        assert_eq!(run_blocking(&lanes, Lane::Read, || 7).await, 7);
    }

    #[tokio::test]
    async fn work_is_done_even_if_its_future_is_dropped() {
        let lanes = Lanes::new("test");
        let (sender, receiver) = oneshot::channel();
        drop(lanes.run(Lane::Flush, Box::new(move || sender.send(7).unwrap())));
        drop(lanes);
        assert_eq!(receiver.await, Ok(7));
    }
}
