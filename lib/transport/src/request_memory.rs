//! Limits the time and the memory of a gRPC request, from its headers until it has ended.
//!
//! A message is held in memory until its last byte has arrived. Without a limit, a client could start one of the
//! largest on each of its calls, finish none, and have them all held forever. So each message reserves its length from
//! its connection's memory before more of it is read. While there is none left, HTTP/2 flow control holds the sender
//! back. A request that stalls fails its call.
//!
//! ```text
//! frame ─► complete messages       ─► passed on
//!       └► the start of another one ─► reserves its full length ─► passed on; released when it is complete
//! ```
//!
//! Invariants
//! * A message reserves its full length up front, so reservations can't deadlock.
//! * A connection waits for its own messages only.
//! * The message of a unary call is decoded only once its request has ended: decoded, it may be many times as large.
//!
//! Not here: how large one message may be (tonic's own limit, set with each service), how long its lists
//! (`proto::codec`).

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body::{Body, Frame, SizeHint};
use jangbu_proto::{Malformed, reason};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, Sleep, sleep_until},
};
use tonic::{Code, Status};

/// The most memory for the incomplete messages of one connection: four of the largest messages, or sixteen full
/// batches. More wouldn't help, because messages arrive faster than they are processed.
pub const BYTES_MAX: usize = 16 * 1024 * 1024;

/// The length of gRPC's prefix of each message: one byte that says whether it is compressed, and four bytes of length.
const PREFIX_BYTES: usize = 5;

/// The memory for the incomplete requests of one connection. Each permit of the semaphore is one byte.
#[derive(Debug)]
pub(crate) struct RequestMemory(Arc<Semaphore>);

impl Default for RequestMemory {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(BYTES_MAX)))
    }
}

impl RequestMemory {
    pub(crate) fn semaphore(&self) -> Arc<Semaphore> {
        self.0.clone()
    }
}

/// The properties of a call that a server must know to limit it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CallKind {
    pub messages: Messages,
    /// Whether a stopping server needn't wait for the call, as with health checks and reflection.
    pub is_auxiliary: bool,
    /// The most bytes that the call's service keeps in a task that can't be [metered](crate::ConnectionInfo::metered),
    /// because a library spawns it. They count as the connection's memory until the request is dropped.
    pub unmetered_bytes: usize,
}

/// How many messages a request may have, and how they are limited in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Messages {
    /// The request has exactly one message, and must end within the timeout.
    Unary,
    /// The request has any number of messages. Each must begin within the timeout after the one before, and be complete
    /// within another timeout.
    Stream,
    /// The request has any number of messages. Each must be complete within the timeout, but the time between two
    /// messages is for the service to limit.
    UntimedStream,
}

/// A request body whose messages are limited in time, and reserve their connection's memory.
pub(crate) struct LimitedBody<B> {
    body: B,
    meter: Meter,
    /// An allocation of [`CallKind::unmetered_bytes`], which makes them count as the connection's memory. It is never
    /// written.
    _placeholder: Vec<u8>,
}

/// Follows the messages of one request, reserves their memory, and times them out.
struct Meter {
    messages: Messages,
    memory: Arc<Semaphore>,
    prefix: Prefix,
    /// The bytes that the current message lacks.
    missing: usize,
    /// The number of messages that have arrived completely.
    completed_count: u64,
    /// The reservation that the current message waits for.
    reserving: Option<BoxFuture<'static, OwnedSemaphorePermit>>,
    /// The reservation that the current message holds.
    reserved: Option<OwnedSemaphorePermit>,
    /// A frame that waits for its message's reservation, or for the end of a unary request.
    held: Option<Bytes>,
    has_ended: bool,
    timeout: Duration,
    /// The start of the current wait, from which the timeout runs.
    waiting_since: Option<Instant>,
    /// The timer of the timeout. It isn't reset with each message, but only when it fires too early.
    timer: Option<Pin<Box<Sleep>>>,
}

/// The prefix of the next message, of which `count` bytes have arrived.
#[derive(Default)]
struct Prefix {
    bytes: [u8; PREFIX_BYTES],
    count: usize,
}

type NextFrame = Option<Result<Frame<Bytes>, Status>>;

impl<B> LimitedBody<B> {
    /// Limits `body`, whose messages reserve from `memory`, the request memory of their connection.
    pub(crate) fn new(body: B, memory: &RequestMemory, kind: CallKind, timeout: Duration) -> Self {
        let meter = Meter {
            messages: kind.messages,
            memory: memory.semaphore(),
            prefix: Prefix::default(),
            missing: 0,
            completed_count: 0,
            reserving: None,
            reserved: None,
            held: None,
            has_ended: false,
            timeout,
            waiting_since: None,
            timer: None,
        };
        Self { body, meter, _placeholder: Vec::with_capacity(kind.unmetered_bytes) }
    }
}

impl Meter {
    /// Returns the next data frame of `body`, once the message that the frame leaves incomplete has reserved its
    /// memory. The frame that completes a unary call's message is held back until the request has ended.
    fn poll_frame<B>(&mut self, body: &mut B, cx: &mut Context<'_>) -> Poll<NextFrame>
    where
        B: Body<Data = Bytes, Error = Status> + Unpin,
    {
        loop {
            if let Some(reserving) = &mut self.reserving {
                self.reserved = Some(ready!(reserving.as_mut().poll(cx)));
                self.reserving = None;
            }

            let awaits_end = self.is_unary() && self.completed_count > 0 && !self.has_ended;
            if !awaits_end && let Some(data) = self.held.take() {
                return Poll::Ready(Some(Ok(Frame::data(data))));
            }
            if self.has_ended {
                return Poll::Ready(None);
            }

            let frame = ready!(Pin::new(&mut *body).poll_frame(cx)).transpose()?;
            match frame.map(Frame::into_data) {
                Some(Ok(data)) if data.is_empty() => {}
                Some(Ok(data)) => self.receive(data)?,
                // The body ends, with or without trailers. They mean nothing in a gRPC request.
                Some(Err(_)) | None => {
                    self.has_ended = true;
                    self.reserved = None;
                }
            }
        }
    }

    /// Holds a data frame to be passed on, and begins to reserve memory for a message that starts in it and is
    /// incomplete. Fails if a unary request has a second message.
    fn receive(&mut self, data: Bytes) -> Result<(), Status> {
        let completed_before = self.completed_count;
        let was_between_messages = self.is_between_messages();
        let started = self.scan(&data);

        if self.is_unary() {
            let begun_count = self.completed_count + u64::from(!self.is_between_messages());
            if begun_count > 1 {
                return Err(reason::malformed(&Malformed::new("request", "contains more than one message")));
            }
        } else if self.completed_count > completed_before {
            // A message of a stream is complete: its memory is released, and the timeout starts again.
            self.reserved = None;
            self.waiting_since = None;
        } else if was_between_messages {
            // A message of a stream has begun, and gets a full timeout.
            self.waiting_since = None;
        }

        if let Some(length) = started {
            // A message above tonic's limit is refused as soon as its prefix is read; until then it takes all the
            // memory.
            let reserving = self.memory.clone().acquire_many_owned(length.min(BYTES_MAX) as u32);
            self.reserving = Some(Box::pin(async move { reserving.await.expect("it is never closed") }));
        }
        self.held = Some(data);
        Ok(())
    }

    /// Follows the boundaries of messages through a frame, and counts the complete messages. If a message's prefix ends
    /// in this frame and the message doesn't, returns that message's length.
    fn scan(&mut self, mut frame: &[u8]) -> Option<usize> {
        let mut started = None;
        while !frame.is_empty() {
            let wanted_bytes = if self.missing > 0 { self.missing } else { PREFIX_BYTES - self.prefix.count };
            let (part, rest) = frame.split_at(wanted_bytes.min(frame.len()));
            frame = rest;
            if self.missing > 0 {
                self.missing -= part.len();
            } else {
                self.prefix.bytes[self.prefix.count..][..part.len()].copy_from_slice(part);
                self.prefix.count += part.len();
                if self.prefix.count == PREFIX_BYTES {
                    let [_, length @ ..] = std::mem::take(&mut self.prefix).bytes;
                    self.missing = u32::from_be_bytes(length) as usize;
                    started = Some(self.missing);
                }
            }
            if self.is_between_messages() {
                self.completed_count += 1;
            }
        }
        if self.missing > 0 { started } else { None }
    }

    /// Returns the status with which the call fails, once it has waited too long for the client or for memory.
    fn poll_timeout(&mut self, cx: &mut Context<'_>) -> Poll<Status> {
        if self.messages == Messages::UntimedStream && self.is_between_messages() {
            return Poll::Pending;
        }

        let deadline = *self.waiting_since.get_or_insert_with(Instant::now) + self.timeout;
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        ready!(timer.as_mut().poll(cx));
        if timer.deadline() < deadline {
            // The timer was set for an earlier wait.
            timer.as_mut().reset(deadline);
            ready!(timer.as_mut().poll(cx));
        }

        let what = if !self.is_between_messages() {
            "a request message was incomplete"
        } else if self.is_unary() {
            "the request was unfinished"
        } else {
            "the stream was idle"
        };
        Poll::Ready(reason::status(
            Code::DeadlineExceeded,
            reason::NOT_PROPOSED,
            format!("{what} for {:?}", self.timeout),
        ))
    }

    fn is_unary(&self) -> bool {
        self.messages == Messages::Unary
    }

    fn is_between_messages(&self) -> bool {
        self.missing == 0 && self.prefix.count == 0
    }
}

impl<B> Body for LimitedBody<B>
where
    B: Body<Data = Bytes, Error = Status> + Unpin,
{
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<NextFrame> {
        let Self { body, meter, .. } = self.get_mut();
        match meter.poll_frame(body, cx) {
            Poll::Pending => meter.poll_timeout(cx).map(|status| Some(Err(status))),
            next => next,
        }
    }

    fn is_end_stream(&self) -> bool {
        self.meter.held.is_none() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::{
        sync::mpsc,
        time::{advance, timeout},
    };

    use super::*;
    use crate::ConnectionInfo;

    const TIMEOUT: Duration = Duration::from_secs(30);

    /// Yields the frames that are sent to it, and ends when the sender is dropped.
    struct Frames(mpsc::UnboundedReceiver<Vec<u8>>);

    impl Body for Frames {
        type Data = Bytes;
        type Error = Status;
        fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<NextFrame> {
            self.0.poll_recv(cx).map(|bytes| Some(Ok(Frame::data(bytes?.into()))))
        }
    }

    fn prefix(length: usize) -> Vec<u8> {
        [&[0][..], &(length as u32).to_be_bytes()].concat()
    }

    fn message(length: usize) -> Vec<u8> {
        [prefix(length), vec![7; length]].concat()
    }

    fn limited(
        client: &ConnectionInfo,
        messages: Messages,
        frames: impl IntoIterator<Item = Vec<u8>>,
    ) -> (mpsc::UnboundedSender<Vec<u8>>, LimitedBody<Frames>) {
        let (sender, receiver) = mpsc::unbounded_channel();
        frames.into_iter().for_each(|frame| sender.send(frame).unwrap());
        (
            sender,
            LimitedBody::new(
                Frames(receiver),
                client.request_memory(),
                CallKind { messages, is_auxiliary: false, unmetered_bytes: 0 },
                TIMEOUT,
            ),
        )
    }

    async fn next(body: &mut LimitedBody<Frames>) -> Option<Result<Bytes, Status>> {
        let frame = std::future::poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await?;
        Some(frame.map(|frame| frame.into_data().expect("data")))
    }

    /// Reads until the body fails; `None`: it doesn't.
    async fn failure(body: &mut LimitedBody<Frames>) -> Option<Status> {
        loop {
            if let Err(status) = timeout(2 * TIMEOUT, next(body)).await.ok()?? {
                return Some(status);
            }
        }
    }

    fn available(client: &ConnectionInfo) -> usize {
        client.request_memory().0.available_permits()
    }

    #[tokio::test]
    async fn complete_messages_reserve_nothing_wherever_frames_are_cut() {
        let stream = [message(3), message(0), message(1)].concat();
        for cut in 1..stream.len() {
            tokio::task::yield_now().await;
            let client = ConnectionInfo::default();
            let (first, rest) = stream.split_at(cut);
            let (_open, mut body) = limited(&client, Messages::Stream, [first.to_vec(), rest.to_vec()]);
            let mut through = Vec::new();
            for _ in 0..2 {
                through.extend(next(&mut body).now_or_never().unwrap().unwrap().unwrap());
            }
            assert_eq!(through, stream, "cut at {cut}");
            assert_eq!(available(&client), BYTES_MAX, "cut at {cut}");
        }
    }

    #[tokio::test]
    async fn a_message_reserves_its_full_length_or_waits() {
        let client = ConnectionInfo::default();
        let large = BYTES_MAX / 2 + 1;
        let (_one, mut one) = limited(&client, Messages::Stream, [prefix(large), vec![0; large]]);
        let (_other, mut other) = limited(&client, Messages::Stream, [prefix(large)]);
        assert!(next(&mut one).now_or_never().is_some());
        assert!(next(&mut other).now_or_never().is_none(), "there is no memory for both");
        assert!(next(&mut one).now_or_never().is_some(), "what has reserved its length continues");
        assert!(
            next(&mut other).now_or_never().is_some(),
            "the first message is complete, and has released its memory"
        );
        drop(other);
        assert_eq!(available(&client), BYTES_MAX, "a dropped call releases its memory");
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_stalls_at_any_byte_fails_as_not_proposed() {
        let whole = message(3);
        for messages in [Messages::Unary, Messages::Stream, Messages::UntimedStream] {
            for sent in 0..=whole.len() {
                let (_open, mut body) = limited(&ConnectionInfo::default(), messages, [whole[..sent].to_vec()]);
                let may_wait = messages == Messages::UntimedStream && [0, whole.len()].contains(&sent);
                let reason = failure(&mut body).await.map(|status| reason::details(&status).reason);
                assert_eq!(
                    reason.as_deref(),
                    (!may_wait).then_some(reason::NOT_PROPOSED),
                    "{messages:?}, {sent} bytes"
                );
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_new_message_gives_a_stream_more_time() {
        let (sender, mut body) = limited(&ConnectionInfo::default(), Messages::Stream, []);
        for frame in [message(1), message(1), prefix(100), vec![7]] {
            assert!(next(&mut body).now_or_never().is_none());
            advance(TIMEOUT * 2 / 3).await;
            assert!(next(&mut body).now_or_never().is_none());
            sender.send(frame).unwrap();
            next(&mut body).await.unwrap().unwrap();
        }
        let last_byte_at = Instant::now();
        assert!(failure(&mut body).await.is_some());
        assert!(last_byte_at.elapsed() < TIMEOUT / 2, "{:?}", last_byte_at.elapsed());
    }

    #[tokio::test]
    async fn a_unary_message_is_held_and_stays_reserved_until_its_request_ends() {
        let client = ConnectionInfo::default();
        let (sender, mut body) = limited(&client, Messages::Unary, [prefix(100), vec![7; 100]]);
        assert_eq!(next(&mut body).await.unwrap().unwrap(), prefix(100));
        assert!(next(&mut body).now_or_never().is_none());
        assert_eq!(available(&client), BYTES_MAX - 100);
        drop(sender);
        assert_eq!(next(&mut body).await.unwrap().unwrap(), vec![7; 100]);
        assert!(next(&mut body).await.is_none());
        assert_eq!(available(&client), BYTES_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn a_unary_request_with_a_second_message_is_refused() {
        for frames in [vec![message(1), message(0)], vec![[message(1), message(1)].concat()], vec![message(0), vec![0]]]
        {
            let (_open, mut body) = limited(&ConnectionInfo::default(), Messages::Unary, frames);
            assert_eq!(next(&mut body).await.unwrap().unwrap_err().code(), Code::InvalidArgument);
        }
    }
}
