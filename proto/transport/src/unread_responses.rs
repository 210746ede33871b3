//! Tracks the responses of a connection that its client has yet to read.
//!
//! HTTP/2 holds back what the client's flow-control window has no space for. A client that sends requests and never reads costs
//! itself nothing and the server the memory of all responses, forever, as long as it answers pings. So each response is tracked
//! until its last byte is written to the connection. One that waits too long closes its connection (`connection`), and a connection
//! with too many waiting gets RESOURCE_EXHAUSTED instead of more responses (`grpc_server`).
//!
//! Invariants
//! * Waiting for the service isn't the client's fault, and isn't counted: a quiet stream may stay open forever.
//! * All of a response that HTTP/2 can keep counts as the connection's memory: headers and trailers are copied, data is charged.

use std::{
    collections::BTreeMap,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue};
use http_body::{Body, Frame, SizeHint};
use tokio::time::Instant;

use crate::{
    ConnectionInfo,
    allocator::with_owner,
    usage::{Charge, OpenCall, STREAM_BUFFER_BYTES, Usage},
};

/// Several of the largest responses: a client that reads at all never has as much waiting.
const BYTES_MAX: usize = 64 * 1024 * 1024;

/// This many unread parts of responses are no sign of harm, …
const PARTS_MAX: usize = 64;
/// … unless none of them was read for this long.
const PARTS_LATE: Duration = Duration::from_secs(1);

/// gRPC's libraries accept no more of all headers together. tonic quotes parts of a request in its errors, whatever their length.
const STATUS_MESSAGE_BYTES_MAX: usize = 8 * 1024;

/// A copy that shares no value with the service's headers, so that it is measured as the connection's memory (`allocator`).
pub(crate) fn copy_headers(headers: &HeaderMap) -> HeaderMap {
    let copies = headers.iter().map(|(name, value)| {
        let copy = match value.len() > STATUS_MESSAGE_BYTES_MAX && name == "grpc-message" {
            true => HeaderValue::from_static("the error's message is too long to be sent"),
            false => HeaderValue::from_bytes(value.as_bytes()).expect("they are the bytes of a value"),
        };
        (name.clone(), copy)
    });
    copies.collect()
}

/// The responses of one connection that are ready and not yet written to it.
#[derive(Debug, Default)]
pub(crate) struct UnreadResponses(Mutex<Unread>);

#[derive(Debug, Default)]
struct Unread {
    next: u64,
    /// By number, which is the order in which they became ready.
    since: BTreeMap<u64, Instant>,
    bytes: usize,
}

impl Unread {
    fn oldest(&self) -> Option<Duration> {
        self.since.first_key_value().map(|(_, since)| since.elapsed())
    }
}

impl UnreadResponses {
    /// How long the oldest has waited.
    pub(crate) fn oldest(&self) -> Option<Duration> {
        self.lock().oldest()
    }

    /// Whether so much is unread that further calls must be refused.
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
        Tracker { of: self.clone(), number, bytes }
    }

    fn lock(&self) -> MutexGuard<'_, Unread> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Counts something as unread until it is dropped.
struct Tracker {
    of: Arc<UnreadResponses>,
    number: u64,
    bytes: usize,
}

impl Drop for Tracker {
    fn drop(&mut self) {
        let mut unread = self.of.lock();
        unread.since.remove(&self.number);
        unread.bytes -= self.bytes;
    }
}

/// A frame's data, which HTTP/2 drops once it is written.
struct TrackedBytes {
    bytes: Bytes,
    _tracker: Tracker,
    _charge: Charge,
    _buffer: Arc<Mutex<Charge>>,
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
    /// From when the next frame could be taken until it is: HTTP/2 has no space for it.
    not_taken: Option<Tracker>,
    usage: Arc<Usage>,
    frame_bytes_max: usize,
    /// A stream keeps the buffer of its largest reply. So does each later frame, which may be a slice of it.
    buffer: Arc<Mutex<Charge>>,
    _call: OpenCall,
}

impl<B> TrackedBody<B> {
    pub(crate) fn new(body: B, client: &ConnectionInfo, call: OpenCall) -> Self {
        let (unread, usage) = (client.unread_responses().clone(), client.usage().clone());
        let not_taken = Some(unread.track(0));
        let buffer = Arc::new(Mutex::new(usage.charge(0)));
        Self { body, unread, not_taken, frame_bytes_max: 0, buffer, usage, _call: call }
    }

    fn charge_buffer(&self) {
        let mut buffer = self.buffer.lock().unwrap_or_else(PoisonError::into_inner);
        buffer.raise_to(STREAM_BUFFER_BYTES + self.frame_bytes_max);
    }

    fn track(&mut self, bytes: Bytes) -> Bytes {
        self.charge_buffer();
        self.frame_bytes_max = self.frame_bytes_max.max(bytes.len());
        let (_tracker, _charge) = (self.unread.track(bytes.len()), self.usage.charge(bytes.len()));
        Bytes::from_owner(TrackedBytes { bytes, _tracker, _charge, _buffer: self.buffer.clone() })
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
        let frame = match with_owner(None, || Pin::new(&mut this.body).poll_frame(cx)) {
            Poll::Ready(Some(Ok(frame))) => frame,
            Poll::Ready(end) => return Poll::Ready(end),
            Poll::Pending => {
                this.charge_buffer();
                return Poll::Pending;
            }
        };
        this.not_taken = Some(this.unread.track(0));
        Poll::Ready(Some(Ok(match frame.trailers_ref() {
            Some(trailers) => Frame::trailers(copy_headers(trailers)),
            None => frame.map_data(|bytes| this.track(bytes)),
        })))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt as _, stream};
    use http_body_util::{BodyExt as _, StreamBody};

    use super::*;

    #[test]
    fn a_frame_or_trailers_that_outlive_their_body_stay_counted() {
        const MIB: usize = 1 << 20;
        let client = ConnectionInfo::default();
        let mut buffer = Bytes::from(vec![0; MIB + 1]);
        let trailers = ["grpc-message", "other"].map(|name| (name.parse().unwrap(), "x".repeat(MIB).parse().unwrap()));
        let frames =
            [Frame::data(buffer.split_to(MIB)), Frame::data(buffer), Frame::trailers(trailers.into_iter().collect())];
        let body = StreamBody::new(stream::iter(frames.map(Ok::<_, ()>)));
        let mut body = TrackedBody::new(body, &client, client.usage().open_call(false));
        let [large, small, trailers] =
            with_owner(Some(client.usage().owner()), || [(); 3].map(|()| body.frame().now_or_never().unwrap()));
        drop((body, large));
        assert_eq!((client.usage().bytes() / MIB, client.usage().owner().bytes() / MIB), (1, 1));
        drop((small, trailers));
        assert_eq!((client.usage().bytes(), client.usage().owner().bytes() / MIB), (0, 0));
    }
}
