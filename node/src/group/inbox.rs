//! A channel from the clients' runtime to Raft's runtime, which wakes its receiver once for many items.
//!
//! Raft's threads have the higher priority. If each item woke the receiver, every call would cost two context switches,
//! and would start an entry or a read round before the calls that have arrived with it could join. The first item
//! therefore starts a task on its sender's runtime, which *announces* the items once the other ready tasks have run. On
//! an idle node, that takes a few microseconds.
//!
//! Invariants
//! * Every item is announced, whatever becomes of the call that has sent it.
//! * The receiver may take items before they are announced, and gets them in the order in which they were sent.

use std::{
    iter, mem,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::{
    sync::{Notify, mpsc},
    task::yield_now,
    time::Instant,
};

use crate::error::{CallError, shutting_down};

/// How many times at most an announcement yields to other tasks. More yields don't make the batches larger.
const YIELDS_MAX: usize = 4;

/// The delay after which an announcement doesn't yield again. On an overloaded node, a single yield takes longer.
const DELAY_MAX: Duration = Duration::from_millis(5);

/// Creates an unbounded channel.
pub fn channel<T>() -> (Sender<T>, Receiver<T>) {
    let (sender, receiver) = mpsc::unbounded_channel();
    let signal = Arc::<Signal>::default();
    (Sender { items: sender, signal: signal.clone() }, Receiver { items: receiver, signal })
}

/// When an item wakes the receiver.
#[derive(Clone, Copy)]
pub enum Announce {
    /// The item is a client's call, which other calls may join.
    AfterReadyTasks,
    /// The item comes from a peer or from this node, and must not wait for the clients' runtime.
    Immediately,
}

#[derive(Default)]
struct Signal {
    announced: Notify,
    /// The number of items since the last announcement. While it is above zero, an [`Announcement`] exists.
    unannounced_count: AtomicUsize,
}

pub struct Sender<T> {
    items: mpsc::UnboundedSender<T>,
    signal: Arc<Signal>,
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Self { items: self.items.clone(), signal: self.signal.clone() }
    }
}

impl<T> Sender<T> {
    /// Sends an item. Needs a runtime, and fails if the node has stopped.
    pub fn send(&self, item: T, announce: Announce) -> Result<(), CallError> {
        self.items.send(item).map_err(|_| shutting_down())?;
        match announce {
            Announce::Immediately => self.signal.announced.notify_one(),
            Announce::AfterReadyTasks => {
                let is_first = self.signal.unannounced_count.fetch_add(1, Ordering::AcqRel) == 0;
                if is_first {
                    tokio::spawn(Announcement(self.signal.clone()).after_ready_tasks());
                }
            }
        }
        Ok(())
    }
}

/// Wakes the receiver when it is dropped, which also happens if its runtime shuts down.
struct Announcement(Arc<Signal>);

impl Announcement {
    /// Yields for as long as other tasks send more items.
    async fn after_ready_tasks(self) {
        let began = Instant::now();
        let mut count = 1;
        for _ in 0..YIELDS_MAX {
            yield_now().await;
            let earlier_count = mem::replace(&mut count, self.0.unannounced_count.load(Ordering::Acquire));
            if count == earlier_count || began.elapsed() > DELAY_MAX {
                return;
            }
        }
    }
}

impl Drop for Announcement {
    fn drop(&mut self) {
        // Unlike a store, a swap makes the counted items visible to this thread, and so to the receiver.
        self.0.unannounced_count.swap(0, Ordering::AcqRel);
        self.0.announced.notify_one();
    }
}

pub struct Receiver<T> {
    items: mpsc::UnboundedReceiver<T>,
    signal: Arc<Signal>,
}

impl<T> Receiver<T> {
    /// Waits for an announcement. Its items may have been taken already.
    pub async fn announced(&self) {
        self.signal.announced.notified().await;
    }

    /// Takes the items that have been sent.
    pub fn drain(&mut self) -> impl Iterator<Item = T> {
        iter::from_fn(|| self.items.try_recv().ok())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::runtime::{Builder, Runtime};

    use super::*;

    fn runtime() -> Runtime {
        Builder::new_current_thread().enable_time().start_paused(true).build().unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn the_items_of_ready_tasks_are_announced_together() {
        let (sender, mut receiver) = channel();
        for item in 0..10 {
            let sender = sender.clone();
            tokio::spawn(async move {
                for _ in 0..item / 5 {
                    yield_now().await;
                }
                sender.send(item, Announce::AfterReadyTasks).unwrap();
            });
        }
        receiver.announced().await;
        assert_eq!(receiver.drain().count(), 10);
    }

    #[test]
    fn an_immediate_announcement_does_not_wait_for_a_busy_runtime() {
        let (sender, mut receiver) = channel();
        let busy = runtime();
        let _entered = busy.enter();
        sender.send(1, Announce::AfterReadyTasks).unwrap();
        assert!(receiver.announced().now_or_never().is_none());
        sender.send(2, Announce::Immediately).unwrap();
        assert!(receiver.announced().now_or_never().is_some());
        assert_eq!(Vec::from_iter(receiver.drain()), [1, 2]);
    }

    #[test]
    fn items_are_announced_after_a_senders_runtime_has_shut_down() {
        let (sender, mut receiver) = channel();
        for item in 0..2 {
            runtime().block_on(async { sender.send(item, Announce::AfterReadyTasks).unwrap() });
            assert!(receiver.announced().now_or_never().is_some());
            assert_eq!(Vec::from_iter(receiver.drain()), [item]);
        }
    }
}
