//! A test double for the I/O threads (`blocking.rs`). It runs queued jobs on the test's own thread, and only when the
//! test asks.
//!
//! This makes a test reproducible, and lets it control whether a write is queued before or after a sync.

use std::{
    collections::VecDeque,
    future::Future,
    sync::{Arc, Mutex},
};

use futures_util::future::BoxFuture;
use tokio::sync::oneshot;

use crate::blocking::{Blocking, Lane, Work};

/// A queue of the work of all lanes, oldest first. Clones share the queue.
#[derive(Clone, Default)]
pub struct ManualLanes(Arc<Mutex<VecDeque<(Lane, Work)>>>);

impl ManualLanes {
    /// Does the oldest piece of work of `lane`. Returns `false` if the lane has none.
    pub fn step(&self, lane: Lane) -> bool {
        let oldest = {
            let mut waiting = self.0.lock().expect("work is not done under this lock");
            let index = waiting.iter().position(|(other, _)| *other == lane);
            index.and_then(|index| waiting.remove(index))
        };
        let Some((_, work)) = oldest else { return false };
        work();
        true
    }

    /// Does all work, and what it queues, in order.
    pub fn drain(&self) {
        loop {
            let next = self.0.lock().expect("work is not done under this lock").pop_front();
            match next {
                Some((_, work)) => work(),
                None => return,
            }
        }
    }

    /// Drops all work, as when the process dies.
    pub fn clear(&self) {
        let forgotten = std::mem::take(&mut *self.0.lock().expect("work is not done under this lock"));
        drop(forgotten);
    }

    /// Polls `future` to its end, doing all work meanwhile.
    pub async fn finish<T>(&self, future: impl Future<Output = T>) -> T {
        let mut future = std::pin::pin!(future);
        loop {
            tokio::select! {
                biased;
                output = &mut future => return output,
                () = std::future::ready(()) => self.drain(),
            }
            tokio::task::yield_now().await;
        }
    }
}

impl Blocking for ManualLanes {
    fn run(&self, lane: Lane, work: Work) -> BoxFuture<'static, ()> {
        let (sender, receiver) = oneshot::channel();
        let work: Work = Box::new(move || {
            work();
            let _receiver_may_be_gone = sender.send(());
        });
        self.0.lock().expect("work is not done under this lock").push_back((lane, work));
        Box::pin(async move { receiver.await.expect("a test that forgets work awaits none of it") })
    }
}
