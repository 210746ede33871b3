//! Sends calls that follow each other closely as messages of one open gRPC stream.
//!
//! A unary call opens an HTTP/2 stream: headers, routing, authorization and tasks at both ends, which cost more than a small
//! request itself. So a busy caller keeps a stream open, with one request on it at a time.
//!
//! ```text
//! call ─┬─► an idle stream is open ─► a message on it ─┬─► answered promptly ─► the stream is idle again
//!       │                                              └─► late, failed or dropped ─► the stream is closed
//!       └─► none is ─► a unary call; beside it a stream is opened, if the last call was answered a moment ago
//! ```
//!
//! Invariants
//! * No call waits for a stream to open, or fails because none does.
//! * A reply is that to the request which was just sent, never a late one to an earlier request.
//! * A server that is slow or refuses calls gets unary ones, which it can refuse by their frames (`early_refusal`).
//!
//! Not here: deadlines, which the messages carry.

use std::{
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll},
    time::Duration,
};

use futures_util::{FutureExt as _, Stream, StreamExt as _, future::BoxFuture, stream, stream::BoxStream};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout},
};
use tonic::{Response, Status, Streaming};

/// For how long a stream gets new requests: address, certificate and membership are checked when it begins.
const AGE_MAX: Duration = Duration::from_secs(1);

/// A caller whose next call comes within this time is busy: its calls repay the opening of a stream many times.
const BUSY: Duration = Duration::from_millis(20);

/// A later response shows an overload, or a distance beside which the cost of a call doesn't matter.
const LATE: Duration = Duration::from_millis(100);

/// The calls of one kind to one server: requests `Q`, replies `A`.
pub struct CallStream<Q, A>(Arc<Mutex<Slot<Q, A>>>);

struct Slot<Q, A> {
    idle: Option<OpenStream<Q, A>>,
    /// When the last prompt response arrived.
    answered_at: Option<Instant>,
    /// When the last attempt to open a stream began.
    opened_at: Option<Instant>,
}

/// One call in progress.
pub struct Call<'a, Q, A> {
    /// `None`: it is to be made as a unary call.
    pub stream: Option<OpenStream<Q, A>>,
    owner: &'a CallStream<Q, A>,
    began: Instant,
}

impl<Q, A> Default for CallStream<Q, A> {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Slot { idle: None, answered_at: None, opened_at: None })))
    }
}

impl<Q: Send + 'static, A: Send + 'static> CallStream<Q, A> {
    /// Begins a call. `open` makes the streaming RPC, if one is due. Needs a runtime.
    pub fn begin<F>(&self, open: impl FnOnce(Requests<Q>) -> F) -> Call<'_, Q, A>
    where
        F: Future<Output = Result<Response<Streaming<A>>, Status>> + Send + 'static,
    {
        let (mut slot, now) = (self.lock(), Instant::now());
        let stream = slot.idle.take().and_then(OpenStream::reusable);
        let is_busy = slot.answered_at.is_some_and(|at| now - at < BUSY);
        if stream.is_none() && is_busy && slot.opened_at.is_none_or(|at| now - at >= AGE_MAX) {
            slot.opened_at = Some(now);
            let (owner, opening) = (Self(self.0.clone()), OpenStream::open(None, open, AGE_MAX));
            tokio::spawn(opening.map(move |opened| owner.lock().idle = opened.ok()));
        }
        Call { stream, owner: self, began: now }
    }

    /// Closes the idle stream, whose connection is given up.
    pub fn close(&self) {
        self.lock().idle = None;
    }

    fn lock(&self) -> MutexGuard<'_, Slot<Q, A>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<Q: Send + 'static, A: Send + 'static> Call<'_, Q, A> {
    /// Ends a call that has succeeded. Any other is dropped, and its stream with it.
    pub fn succeeded(self) {
        let (mut slot, now) = (self.owner.lock(), Instant::now());
        let is_prompt = now - self.began < LATE;
        slot.answered_at = is_prompt.then_some(now);
        match self.stream {
            Some(stream) if is_prompt && slot.idle.is_none() => slot.idle = Some(stream),
            Some(stream) => stream.end(),
            None => {}
        }
    }
}

/// A streaming RPC whose server answers each request with one reply.
pub struct OpenStream<Q, A> {
    requests: mpsc::UnboundedSender<Q>,
    replies: Streaming<A>,
    opened_at: Instant,
}

impl<Q: Send + 'static, A: Send + 'static> OpenStream<Q, A> {
    /// Makes the RPC, with its first request if the server wants one. Waits for the server to accept it, at most for `limit`.
    pub fn open<F>(
        first: Option<Q>,
        open: impl FnOnce(Requests<Q>) -> F,
        limit: Duration,
    ) -> BoxFuture<'static, Result<Self, Status>>
    where
        F: Future<Output = Result<Response<Streaming<A>>, Status>> + Send + 'static,
    {
        let (requests, mut queue) = mpsc::unbounded_channel();
        let opened_at = Instant::now();
        // An idle stream ends by itself, well after it could have been given a request.
        let rest = stream::poll_fn(move |cx| queue.poll_recv(cx)).take_until(sleep(2 * AGE_MAX));
        let opening = timeout(limit, open(Requests(stream::iter(first).chain(rest).boxed())));
        Box::pin(async move {
            let replies =
                opening.await.map_err(|_| Status::deadline_exceeded("the server accepts no stream"))??.into_inner();
            Ok(Self { requests, replies, opened_at })
        })
    }

    /// Sends a request and waits for its reply. After an error, or if the future is dropped, the stream must not be used again.
    pub async fn call(&mut self, request: Q) -> Result<A, Status> {
        let _ = self.requests.send(request); // if the stream has ended, the replies say why
        self.reply().await
    }

    /// Waits for the next reply. An error without details leaves open whether its request was carried out.
    pub async fn reply(&mut self) -> Result<A, Status> {
        self.replies.message().await?.ok_or_else(|| Status::unavailable("the stream has ended without a reply"))
    }

    /// Returns this stream, whose requests were all answered, unless it is old or has ended.
    pub fn reusable(mut self) -> Option<Self> {
        if self.opened_at.elapsed() < AGE_MAX && self.replies.message().now_or_never().is_none() {
            return Some(self);
        }
        self.end();
        None
    }

    /// Lets the server end it, too: HTTP/2 closes a connection on which many streams were reset.
    pub fn end(self) {
        let mut replies = self.replies;
        tokio::spawn(timeout(4 * AGE_MAX, async move { while let Ok(Some(_)) = replies.message().await {} }));
    }
}

/// The requests of an [`OpenStream`]. A type of its own, because the compiler can't prove a future `Send` that holds the box.
pub struct Requests<Q>(BoxStream<'static, Q>);

impl<Q> Stream for Requests<Q> {
    type Item = Q;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Q>> {
        self.0.poll_next_unpin(cx)
    }
}
