//! Delays the refusals of a client that retries without waiting, by the time that it was asked to wait.
//!
//! Each quick refusal would bring such a client's next attempt, and multiply the load. It is recognised by sending a
//! refused message again too early. Its calls are admitted like any others.

use std::{
    collections::VecDeque,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::time::{Instant, Sleep, sleep_until};

use super::{RefusalFrame, STREAMS_UNDER_OVERLOAD};

/// The shortest time that a refusal may ask a client to wait.
pub const RETRY_AFTER_MIN: Duration = Duration::from_secs(1);

/// How long a client's refusals are delayed after it has retried too early.
const PENALTY: Duration = Duration::from_secs(5);

/// The interval at which refused messages are sampled, and at which delayed refusals are sent together.
const STEP: Duration = Duration::from_millis(100);

/// The length of the longest message that is kept as a sample.
const SAMPLE_BYTES_MAX: usize = 1_024;

/// The most refusals that are delayed at once. The client must keep some streams for its next calls, which would grow
/// stale if they had to wait for a stream.
const DELAYED_MAX: usize = STREAMS_UNDER_OVERLOAD as usize * 3 / 4;

/// Detects the early retries of one connection, and holds its delayed refusals.
#[derive(Debug, Default)]
pub(super) struct Tarpit {
    /// Samples of refused messages, each with the time from which it may be sent again.
    samples: VecDeque<(Instant, Box<[u8]>)>,
    /// The end of the client's penalty, if it has ever retried too early.
    delays_until: Option<Instant>,
    /// The delayed refusals, sorted by stream, and therefore also by the time at which they are due.
    delayed: VecDeque<Delayed>,
    timer: Option<Pin<Box<Sleep>>>,
}

#[derive(Debug)]
pub(super) struct Delayed {
    pub(super) stream: u32,
    pub(super) response: Arc<RefusalFrame>,
    due: Instant,
}

impl Tarpit {
    /// Notes a refused message that only a retry would repeat. If it equals a recent sample, the client's penalty
    /// begins.
    pub(super) fn observe(&mut self, message: &[u8]) {
        let now = Instant::now();
        self.samples.retain(|(allowed_from, _)| now < *allowed_from);
        if self.samples.iter().any(|(_, sample)| **sample == *message) {
            self.delays_until = Some(now + PENALTY);
        }
        let allowed_from = now + RETRY_AFTER_MIN;
        if message.len() <= SAMPLE_BYTES_MAX && self.samples.back().is_none_or(|(last, _)| allowed_from - *last >= STEP)
        {
            self.samples.push_back((allowed_from, message.into()));
        }
    }

    /// Keeps a refusal for later if the client has a penalty and there is room. Returns false if the caller must send
    /// the refusal now.
    pub(super) fn delay(&mut self, stream: u32, response: &Arc<RefusalFrame>) -> bool {
        let delays = self.delays_until.is_some_and(|until| Instant::now() < until) && self.delayed.len() < DELAYED_MAX;
        if delays {
            self.delayed.push_back(Delayed {
                stream,
                response: response.clone(),
                due: Instant::now() + RETRY_AFTER_MIN,
            });
        }
        delays
    }

    /// Forgets the delayed refusal of a call that was cancelled. Returns whether there was such a refusal.
    pub(super) fn cancel(&mut self, stream: u32) -> bool {
        let place = self.delayed.binary_search_by_key(&stream, |delayed| delayed.stream);
        place.map(|place| self.delayed.remove(place)).is_ok()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.delayed.is_empty()
    }

    /// Takes the refusals that are due.
    pub(super) fn poll_due(&mut self, cx: &mut Context<'_>) -> Poll<impl Iterator<Item = Delayed>> {
        let Some(first) = self.delayed.front() else { return Poll::Pending };
        ready!(self.timer.get_or_insert_with(|| Box::pin(sleep_until(first.due + STEP))).as_mut().poll(cx));
        self.timer = None;
        let now = Instant::now();
        let count = self.delayed.partition_point(|delayed| delayed.due <= now);
        Poll::Ready(self.delayed.drain(..count))
    }
}
