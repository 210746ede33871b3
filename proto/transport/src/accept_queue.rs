//! Hands out new connections: a few at a time, and the newest first.
//!
//! A TLS handshake takes as long as many calls. When more clients connect than a server can serve, all handshakes at once would take
//! so long that each client has given up when its own is complete. So most of them wait, which costs nothing, and some are closed.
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
    time::Instant,
};
use tokio_util::sync::PollSemaphore;

use crate::Incoming;

/// Connections that may begin their handshakes at once: enough to keep some CPUs busy.
const STARTING_MAX: usize = 8;

/// Connections that may wait. They take file descriptors.
const WAITING_MAX: usize = 1_024;

/// Most clients wait for a connection for a second.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// The most file descriptors that the connections of a server with this limit take, waiting ones included.
pub fn descriptors_max(connections_max: usize) -> usize {
    // One more is open while it is accepted, and one until the connection that it replaces has closed.
    connections_max + waiting_max(connections_max) + 2
}

fn waiting_max(connections_max: usize) -> usize {
    (connections_max / 2).clamp(1, WAITING_MAX)
}

pub(crate) struct AcceptQueue {
    incoming: BoxStream<'static, Incoming>,
    /// The newest at the back.
    waiting: VecDeque<(Instant, Incoming)>,
    waiting_max: usize,
    starting: PollSemaphore,
}

impl AcceptQueue {
    pub(crate) fn new(incoming: BoxStream<'static, Incoming>, connections_max: usize) -> Self {
        let starting = PollSemaphore::new(Arc::new(Semaphore::new(STARTING_MAX)));
        Self { incoming, waiting: VecDeque::new(), waiting_max: waiting_max(connections_max), starting }
    }
}

impl Stream for AcceptQueue {
    /// The permit is dropped when the connection's handshake has begun.
    type Item = (Incoming, OwnedSemaphorePermit);

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Self { incoming, waiting, waiting_max, starting } = self.get_mut();
        while let Poll::Ready(accepted) = incoming.poll_next_unpin(cx) {
            let Some(accepted) = accepted else { return Poll::Ready(None) };
            waiting.push_back((Instant::now(), accepted));
            if waiting.len() > *waiting_max {
                waiting.pop_front();
            }
        }
        while waiting.front().is_some_and(|(since, _)| since.elapsed() > WAIT_MAX) {
            waiting.pop_front();
        }
        if waiting.is_empty() {
            return Poll::Pending;
        }
        let permit = ready!(starting.poll_acquire(cx)).expect("it is never closed");
        let (_, newest) = waiting.pop_back().expect("it isn't empty");
        Poll::Ready(Some((newest, permit)))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt as _, stream};
    use tokio::time::advance;

    use super::*;
    use crate::{ConnectionInfo, Io};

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
        let mut queue = AcceptQueue::new(connections(20), 100);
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
        let mut queue = AcceptQueue::new(connections(20), 100);
        let starting: Vec<_> = std::iter::from_fn(|| next(&mut queue)).collect();
        advance(2 * WAIT_MAX).await;
        drop(starting);
        assert!(next(&mut queue).is_none());
    }
}
