//! Tracks the responses of a connection that its client has yet to read.
//!
//! HTTP/2 holds back what the client's flow-control window has no space for. A client that sends requests and never
//! reads costs itself nothing and the server the memory of all responses, forever, as long as it answers pings. So each
//! response is tracked until its last byte is written to the connection. One that waits too long closes its connection
//! (`connection`), and a connection with too many waiting gets RESOURCE_EXHAUSTED instead of more responses
//! (`grpc_server`).
//!
//! Invariants
//! * Waiting for the service isn't the client's fault, and isn't counted: a quiet stream may stay open forever.

use std::{
    collections::BTreeMap,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use tokio::time::Instant;

use crate::usage::OpenCall;

/// The unread bytes at which a connection's calls are refused. This is several of the largest responses, so a client
/// that reads at all never has as much waiting.
pub const BYTES_MAX: usize = 64 * 1024 * 1024;

/// The number of unread parts of responses at which a connection's calls are refused, if the oldest part is also late.
pub const PARTS_MAX: usize = 64;

/// A part of a response is late when it has been unread for this long.
pub const PARTS_LATE: Duration = Duration::from_secs(1);

/// The responses of one connection that are ready and not yet written to it.
#[derive(Debug, Default)]
pub(crate) struct UnreadResponses(Mutex<Unread>);

#[derive(Debug, Default)]
struct Unread {
    /// The number that the next part of a response gets.
    next: u64,
    /// The time at which each unread part became ready, by the part's number. The oldest part is first.
    since: BTreeMap<u64, Instant>,
    bytes: usize,
}

impl Unread {
    fn oldest(&self) -> Option<Duration> {
        self.since.first_key_value().map(|(_, since)| since.elapsed())
    }
}

impl UnreadResponses {
    /// Returns how long the oldest unread part has waited, or `None` if nothing is unread.
    pub(crate) fn oldest(&self) -> Option<Duration> {
        self.lock().oldest()
    }

    /// Returns whether so much is unread that further calls must be refused.
    pub(crate) fn are_too_many(&self) -> bool {
        let unread = self.lock();
        let parts_are_late = unread.oldest().is_some_and(|oldest| oldest >= PARTS_LATE);
        (unread.since.len() >= PARTS_MAX && parts_are_late) || unread.bytes >= BYTES_MAX
    }

    pub(crate) fn bytes(&self) -> usize {
        self.lock().bytes
    }

    fn track(self: &Arc<Self>, bytes: usize) -> Tracker {
        let mut unread = self.lock();
        let number = unread.next;
        unread.next += 1;
        unread.bytes += bytes;
        unread.since.insert(number, Instant::now());
        Tracker { responses: self.clone(), number, bytes }
    }

    fn lock(&self) -> MutexGuard<'_, Unread> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Counts a part of a response as unread until the tracker is dropped.
struct Tracker {
    responses: Arc<UnreadResponses>,
    number: u64,
    bytes: usize,
}

impl Drop for Tracker {
    fn drop(&mut self) {
        let mut unread = self.responses.lock();
        unread.since.remove(&self.number);
        unread.bytes -= self.bytes;
    }
}

/// A frame's data, which HTTP/2 drops once it is written.
struct TrackedBytes {
    bytes: Bytes,
    _tracker: Tracker,
}

impl AsRef<[u8]> for TrackedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// A response body whose frames are tracked until they are written.
pub(crate) struct TrackedBody<B> {
    body: B,
    unread: Arc<UnreadResponses>,
    /// Tracks the wait until HTTP/2 asks for the next frame, which it doesn't while the client's window is full.
    not_taken: Option<Tracker>,
    _call: OpenCall,
}

impl<B> TrackedBody<B> {
    pub(crate) fn new(body: B, unread: Arc<UnreadResponses>, call: OpenCall) -> Self {
        let not_taken = Some(unread.track(0));
        Self { body, unread, not_taken, _call: call }
    }

    fn track(&self, bytes: Bytes) -> Bytes {
        let _tracker = self.unread.track(bytes.len());
        Bytes::from_owner(TrackedBytes { bytes, _tracker })
    }
}

impl<B> Body for TrackedBody<B>
where
    B: Body<Data = Bytes> + Unpin,
{
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let this = &mut *self;
        this.not_taken = None;
        let Some(frame) = ready!(Pin::new(&mut this.body).poll_frame(cx)?) else { return Poll::Ready(None) };
        this.not_taken = Some(this.unread.track(0));
        let tracked_frame = frame.map_data(|bytes| this.track(bytes));
        Poll::Ready(Some(Ok(tracked_frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
