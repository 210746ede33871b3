//! The attempts of one call, of which several may be in flight.
//!
//! Not here: when there is another one, and what a failed one shows (`retry`).

use std::{future::poll_fn, pin::Pin, task::Poll, time::Duration};

use jangbu_proto::{convert::Consistency, less_answer_margin};
use tokio::time::Instant;
use tonic::Request;

/// What a call does. It decides which other calls show that a node still answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Read,
    /// A read that needs no quorum. It is answered sooner than other calls, and while they wait for a leader.
    StaleRead,
    /// Retries have no further effect: the ids prevent it.
    Write,
    /// A write that only posts and voids pending transfers. An overloaded node admits these for longest.
    Finish,
}

impl Kind {
    pub(crate) const COUNT: usize = 4;

    pub(crate) fn of_read(consistency: Consistency) -> Self {
        if consistency == Consistency::Linearizable { Self::Read } else { Self::StaleRead }
    }
}

/// The time that a node has for an attempt. It drops a request that it can't start in time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TimeLimit(pub(crate) Duration);

impl TimeLimit {
    pub(crate) fn request<M>(self, message: M) -> Request<M> {
        let mut request = Request::new(message);
        request.set_timeout(self.0);
        request
    }

    /// For a request on a stream, where the node takes it literally: less the time that its response needs to get here.
    pub(crate) fn deadline_ms(self) -> u32 {
        less_answer_margin(self.0).as_millis().clamp(1, u32::MAX.into()) as u32
    }
}

/// `F` is the future of a reply.
pub(crate) struct Attempts<F> {
    /// The node of each, by index, and when it was sent.
    nodes: Vec<(usize, Instant)>,
    /// Those without a reply, the oldest first.
    pub(crate) in_flight: Vec<Attempt<F>>,
    /// How many reached a node, or may have.
    pub(crate) received_count: u32,
    /// Whether one that has ended may have been carried out.
    pub(crate) in_doubt: bool,
}

pub(crate) struct Attempt<F> {
    pub(crate) node: usize,
    pub(crate) sent_at: Instant,
    /// From 0.
    number: usize,
    reply: Pin<Box<F>>,
}

impl<F> Default for Attempts<F> {
    fn default() -> Self {
        Self { nodes: Vec::new(), in_flight: Vec::new(), received_count: 0, in_doubt: false }
    }
}

impl<F> Attempts<F> {
    pub(crate) fn begin(&mut self, node: usize, reply: F) {
        self.nodes.push((node, Instant::now()));
        self.received_count += 1;
        self.in_flight.push(Attempt {
            node,
            sent_at: Instant::now(),
            number: self.count() - 1,
            reply: Box::pin(reply),
        });
    }

    pub(crate) fn count(&self) -> usize {
        self.nodes.len()
    }

    pub(crate) fn count_at(&self, node: usize) -> usize {
        self.nodes.iter().filter(|(tried, _)| *tried == node).count()
    }

    /// Those that were sent before `attempt`, ended or not: their nodes, and when.
    pub(crate) fn before(&self, attempt: &Attempt<F>) -> impl Iterator<Item = (usize, Instant)> {
        self.nodes[..attempt.number].iter().copied()
    }

    pub(crate) fn is_in_flight_at(&self, node: usize) -> bool {
        self.in_flight.iter().any(|attempt| attempt.node == node)
    }

    /// Whether any may have been carried out.
    pub(crate) fn maybe_done(&self) -> bool {
        self.in_doubt || !self.in_flight.is_empty()
    }

    /// Waits until one ends, which is for ever if none is in flight. Returns it with its output.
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
