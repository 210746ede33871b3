//! Hands out new connections: a few at a time, and the newest first.
//!
//! A TLS handshake takes as long as many calls. If a server began the handshakes of more clients than it can serve,
//! each would take so long that its client had given up before the end. So most new connections wait in this queue,
//! which costs no CPU, and those that wait too long are closed.
//!
//! A port may also have a [`ConnectionGate`], which limits the rate of handshakes. A connection that the gate doesn't
//! admit goes on waiting, unread: if it were closed at once, its client would only connect again.
//!
//! Invariants
//! * Nothing is read from a connection that waits, or written to it. So when it is closed, its client knows that no
//!   request was sent.
//!
//! Not here: how many connections may be open (`connection_limit.rs`).

use std::{
    collections::VecDeque,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures_util::{Stream, StreamExt as _, stream::BoxStream};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, Sleep, sleep},
};
use tokio_util::sync::PollSemaphore;

use crate::{ConnectionInfo, Incoming};

/// The number of connections that may begin their handshakes at once. It is enough to keep several CPUs busy.
const STARTING_MAX: usize = 8;

/// The most connections that may wait. Each takes a file descriptor.
const WAITING_MAX: usize = 1_024;

/// How long a connection may wait at a port without a gate. Most clients give up connecting after a second.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// How long a connection may wait at a port with a gate. The HTTP libraries wait this long for a connection, so closing
/// it earlier would only make them open another.
const GATED_WAIT_MAX: Duration = Duration::from_secs(2);

/// The length of a round. In each round, a gate is asked once for each waiting connection.
const ROUND: Duration = Duration::from_millis(20);

/// Decides whether a new connection may begin its handshake now.
pub trait ConnectionGate: Send + Sync + 'static {
    /// Returns whether the client's handshake may begin now. If not, the connection waits, and the gate is asked again
    /// in the next round.
    fn admits(&self, client: &ConnectionInfo) -> bool;

    /// Ends a round. A round begins when the gate is asked, and is meant to last 20 ms. `scheduling_delay` is how much
    /// longer it has lasted, because no thread was free to end it.
    fn end_round(&self, scheduling_delay: Duration);

    /// Notes that a connection was closed before its handshake, while it waited or because of the connection limit.
    fn note_closed(&self);
}

/// Returns the most file descriptors that a server with this connection limit takes, waiting connections included.
pub fn descriptors_max(connections_max: usize) -> usize {
    // One more is open while it is accepted, and one until the connection that it replaces has closed.
    connections_max + waiting_max(connections_max) + 2
}

fn waiting_max(connections_max: usize) -> usize {
    (connections_max / 2).clamp(1, WAITING_MAX)
}

/// An accepted connection whose handshake hasn't begun.
struct WaitingConnection {
    accepted_at: Instant,
    connection: Incoming,
}

/// A stream of the connections that may begin their handshakes.
pub(crate) struct AcceptQueue {
    incoming: BoxStream<'static, Incoming>,
    /// The waiting connections, with the newest at the back.
    waiting: VecDeque<WaitingConnection>,
    waiting_max: usize,
    /// The permits to begin a handshake, [`STARTING_MAX`] in all.
    starting: PollSemaphore,
    gate: Option<Arc<dyn ConnectionGate>>,
    /// How many of `waiting`, from its front, the gate has refused in this round.
    refused_count: usize,
    /// The end of the current round. There are no rounds without a gate, or while no connections arrive.
    round: Option<Pin<Box<Sleep>>>,
}

impl AcceptQueue {
    pub(crate) fn new(
        incoming: BoxStream<'static, Incoming>,
        connections_max: usize,
        gate: Option<Arc<dyn ConnectionGate>>,
    ) -> Self {
        Self {
            incoming,
            waiting: VecDeque::new(),
            waiting_max: waiting_max(connections_max),
            starting: PollSemaphore::new(Arc::new(Semaphore::new(STARTING_MAX))),
            gate,
            refused_count: 0,
            round: None,
        }
    }

    fn close_oldest(&mut self) {
        self.waiting.pop_front();
        self.refused_count = self.refused_count.saturating_sub(1);
        if let Some(gate) = &self.gate {
            gate.note_closed();
        }
    }

    fn close_overdue(&mut self) {
        let wait_max = if self.gate.is_some() { GATED_WAIT_MAX } else { WAIT_MAX };
        while self.waiting.front().is_some_and(|oldest| oldest.accepted_at.elapsed() > wait_max) {
            self.close_oldest();
        }
    }

    /// Takes the newest connection that the gate admits. Connections that the gate has refused in this round are
    /// skipped.
    fn take_newest_admitted(&mut self) -> Option<Incoming> {
        for index in (self.refused_count..self.waiting.len()).rev() {
            let client = &self.waiting[index].connection.info;
            if self.gate.as_ref().is_none_or(|gate| gate.admits(client)) {
                return self.waiting.remove(index).map(|waiting| waiting.connection);
            }
        }
        None
    }

    /// Ends the current round if its time is over, so that the gate is asked again for the connections that it has
    /// refused.
    fn end_round_if_due(&mut self, cx: &mut Context<'_>) {
        let Some(gate) = &self.gate else { return };
        let Some(round) = &mut self.round else { return };
        if round.as_mut().poll(cx).is_ready() {
            gate.end_round(round.deadline().elapsed());
            self.refused_count = 0;
            self.round = None;
        }
    }
}

impl Stream for AcceptQueue {
    /// A connection with its permit, which must be dropped when the connection's handshake has begun.
    type Item = (Incoming, OwnedSemaphorePermit);

    /// Queues all connections that have arrived. Then yields the newest one that the gate admits, as soon as a permit
    /// is free.
    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let queue = self.get_mut();
        while let Poll::Ready(accepted) = queue.incoming.poll_next_unpin(cx) {
            let Some(accepted) = accepted else { return Poll::Ready(None) };
            queue.waiting.push_back(WaitingConnection { accepted_at: Instant::now(), connection: accepted });
            if queue.waiting.len() > queue.waiting_max {
                queue.close_oldest();
            }
        }

        loop {
            queue.close_overdue();
            queue.end_round_if_due(cx);
            if queue.waiting.len() == queue.refused_count {
                // No connection waits, or the gate has refused them all. A new connection or the end of the round wakes
                // the task.
                return Poll::Pending;
            }

            let permit = ready!(queue.starting.poll_acquire(cx)).expect("it is never closed");
            if queue.gate.is_some() && queue.round.is_none() {
                queue.round = Some(Box::pin(sleep(ROUND)));
            }
            match queue.take_newest_admitted() {
                Some(connection) => return Poll::Ready(Some((connection, permit))),
                None => queue.refused_count = queue.waiting.len(),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering},
    };

    use futures_util::{FutureExt as _, stream};
    use tokio::time::advance;

    use super::*;
    use crate::Io;

    fn connections(count: u8) -> BoxStream<'static, Incoming> {
        let connection = |number: u8| {
            let (io, _) = tokio::io::duplex(1);
            Incoming { io: Box::new(io) as Io, info: ConnectionInfo::from([10, 0, 0, number].into()) }
        };
        stream::iter((0..count).map(connection)).chain(stream::pending()).boxed()
    }

    /// The last byte of the next one's address.
    fn next(queue: &mut AcceptQueue) -> Option<(u8, OwnedSemaphorePermit)> {
        let (incoming, permit) = queue.next().now_or_never()??;
        match incoming.info.address() {
            Some(std::net::IpAddr::V4(address)) => Some((address.octets()[3], permit)),
            other => panic!("{other:?}"),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn handshakes_are_bounded_and_start_newest_first() {
        let mut queue = AcceptQueue::new(connections(20), 100, None);
        let mut starting: Vec<_> = std::iter::from_fn(|| next(&mut queue)).collect();
        assert_eq!(starting.iter().map(|(number, _)| *number).collect::<Vec<_>>(), [19, 18, 17, 16, 15, 14, 13, 12]);
        starting.truncate(6);
        assert_eq!(
            [next(&mut queue).map(|(number, _)| number), next(&mut queue).map(|(number, _)| number)],
            [Some(11), Some(10)]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn abandoned_connections_are_closed() {
        let mut queue = AcceptQueue::new(connections(20), 100, None);
        let starting: Vec<_> = std::iter::from_fn(|| next(&mut queue)).collect();
        advance(2 * WAIT_MAX).await;
        drop(starting);
        assert!(next(&mut queue).is_none());
    }

    /// Admits as many connections as it has tokens, and always that of address 0.
    #[derive(Default)]
    struct Bucket {
        tokens: AtomicUsize,
        closed_count: AtomicUsize,
        scheduling_delays: Mutex<Vec<Duration>>,
    }

    impl ConnectionGate for Bucket {
        fn admits(&self, client: &ConnectionInfo) -> bool {
            let take = |tokens: usize| tokens.checked_sub(1);
            client.address() == Some([10, 0, 0, 0].into())
                || self.tokens.try_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok()
        }

        fn end_round(&self, scheduling_delay: Duration) {
            self.scheduling_delays.lock().unwrap().push(scheduling_delay);
        }

        fn note_closed(&self) {
            self.closed_count.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_that_the_gate_refuses_waits_holds_up_no_other_and_is_closed_only_later() {
        let bucket = Arc::new(Bucket::default());
        let mut queue = AcceptQueue::new(connections(5), 100, Some(bucket.clone()));
        let mut admitted = || std::iter::from_fn(|| next(&mut queue)).map(|(number, _)| number).collect::<Vec<_>>();
        assert_eq!(admitted(), [0], "it is the oldest, and passes those that are refused");

        advance(GATED_WAIT_MAX / 2).await;
        bucket.tokens.store(2, Ordering::Relaxed);
        assert_eq!(admitted(), [4, 3]);
        assert_eq!(bucket.closed_count.load(Ordering::Relaxed), 0);

        advance(GATED_WAIT_MAX).await;
        bucket.tokens.store(2, Ordering::Relaxed);
        assert!(admitted().is_empty());
        assert_eq!(bucket.closed_count.load(Ordering::Relaxed), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn the_gate_learns_how_late_a_round_has_ended_and_an_idle_port_has_no_rounds() {
        let bucket = Arc::new(Bucket::default());
        let mut queue = AcceptQueue::new(connections(1), 100, Some(bucket.clone()));
        assert!(next(&mut queue).is_some());
        let delay = Duration::from_millis(70);
        for _ in 0..2 {
            advance(ROUND + delay).await;
            assert!(next(&mut queue).is_none());
        }
        assert_eq!(*bucket.scheduling_delays.lock().unwrap(), [delay]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_gate_is_asked_again_without_a_new_connection() {
        let bucket = Arc::new(Bucket::default());
        let mut queue = AcceptQueue::new(connections(2), 100, Some(bucket.clone()));
        let _first = queue.next().await;
        let second = tokio::spawn(async move { queue.next().await.is_some() });
        sleep(ROUND / 2).await;
        bucket.tokens.store(1, Ordering::Relaxed);
        assert!(tokio::time::timeout(2 * ROUND, second).await.expect("the queue wakes itself").unwrap());
    }
}
