//! The attempts of one call, of which several may be in flight.
//!
//! Not here: when another attempt is made, and what a failed attempt shows (`retry`).

use std::{future::poll_fn, pin::Pin, task::Poll, time::Duration};

use jangbu_proto::{convert::Consistency, less_answer_margin};
use tokio::time::Instant;
use tonic::Request;

/// What a call does. It decides which other calls show that a node still answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A linearizable read.
    Read,
    /// A read that needs no quorum. It is answered sooner than other calls, and while they wait for a leader.
    StaleRead,
    /// A write. Its ids keep a retry from having a second effect.
    Write,
    /// A write that only posts and voids pending transfers. An overloaded node admits these for longest.
    PostOrVoid,
    /// A batch of writes that differ in urgency. After a refusal for overload it is split, instead of being retried.
    Mixed,
}

impl Kind {
    pub(crate) const COUNT: usize = 5;

    pub(crate) fn of_read(consistency: Consistency) -> Self {
        if consistency == Consistency::Linearizable { Self::Read } else { Self::StaleRead }
    }
}

/// The time that a node has for an attempt. The node drops a request that it can't start in time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TimeLimit(pub(crate) Duration);

impl TimeLimit {
    pub(crate) fn request<M>(self, message: M) -> Request<M> {
        let mut request = Request::new(message);
        request.set_timeout(self.0);
        request
    }

    /// Returns the limit for a request on a stream, in milliseconds. The node uses that number unchanged, so the time
    /// that the response needs to reach the client is subtracted here.
    pub(crate) fn deadline_ms(self) -> u32 {
        less_answer_margin(self.0).as_millis().clamp(1, u32::MAX.into()) as u32
    }
}

/// The attempts of one call. `F` is the future of a reply.
pub(crate) struct Attempts<F> {
    /// All attempts so far, the oldest first.
    sent: Vec<Sent>,
    /// The attempts that have no reply yet, the oldest first.
    pub(crate) in_flight: Vec<Attempt<F>>,
    /// The number of attempts that count against the call's maximum, because they may have reached a node.
    pub(crate) received_count: u32,
    /// Whether an attempt that has ended may have been carried out.
    pub(crate) in_doubt: bool,
}

pub(crate) struct Attempt<F> {
    pub(crate) node: usize,
    pub(crate) sent_at: Instant,
    /// The version of the client's token when the attempt began.
    pub(crate) token_version: u64,
    /// The attempt's position among the attempts of its call, from 0.
    number: usize,
    reply: Pin<Box<F>>,
}

/// Where and when an attempt was sent.
#[derive(Clone, Copy)]
pub(crate) struct Sent {
    pub(crate) node: usize,
    pub(crate) sent_at: Instant,
}

impl<F> Attempt<F> {
    pub(crate) fn sent(&self) -> Sent {
        Sent { node: self.node, sent_at: self.sent_at }
    }
}

impl<F> Default for Attempts<F> {
    fn default() -> Self {
        Self { sent: Vec::new(), in_flight: Vec::new(), received_count: 0, in_doubt: false }
    }
}

impl<F> Attempts<F> {
    pub(crate) fn begin(&mut self, node: usize, token_version: u64, reply: F) {
        self.sent.push(Sent { node, sent_at: Instant::now() });
        self.received_count += 1;
        self.in_flight.push(Attempt {
            node,
            sent_at: Instant::now(),
            token_version,
            number: self.count() - 1,
            reply: Box::pin(reply),
        });
    }

    pub(crate) fn count(&self) -> usize {
        self.sent.len()
    }

    pub(crate) fn count_at(&self, node: usize) -> usize {
        self.sent.iter().filter(|sent| sent.node == node).count()
    }

    /// Returns the most recent attempt, whether it has ended or not. Panics if no attempt was sent.
    pub(crate) fn latest(&self) -> Sent {
        *self.sent.last().expect("a call begins with an attempt")
    }

    /// Returns the attempts that were sent before `attempt`, whether they have ended or not.
    pub(crate) fn before(&self, attempt: &Attempt<F>) -> impl Iterator<Item = Sent> {
        self.sent[..attempt.number].iter().copied()
    }

    pub(crate) fn is_in_flight_at(&self, node: usize) -> bool {
        self.in_flight.iter().any(|attempt| attempt.node == node)
    }

    /// Returns whether any attempt may have been carried out.
    pub(crate) fn maybe_done(&self) -> bool {
        self.in_doubt || !self.in_flight.is_empty()
    }

    /// Waits until an attempt ends, and returns the attempt with its output. Waits for ever if none is in flight.
    pub(crate) async fn next(&mut self) -> (Attempt<F>, F::Output)
    where
        F: Future,
    {
        poll_fn(|cx| {
            for (place, attempt) in self.in_flight.iter_mut().enumerate() {
                if let Poll::Ready(output) = attempt.reply.as_mut().poll(cx) {
                    return Poll::Ready((self.in_flight.remove(place), output));
                }
            }
            Poll::Pending
        })
        .await
    }
}
