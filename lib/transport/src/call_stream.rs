//! Sends calls that follow each other closely as messages of one open gRPC stream.
//!
//! A unary call opens an HTTP/2 stream: headers, routing, authorization and tasks at both ends, which cost more than a
//! small request itself. So a busy caller keeps a stream open, with one request on it at a time.
//!
//! ```text
//! call ─┬─► an idle stream is open ─► a message on it ─┬─► answered promptly ─► the stream is idle again
//!       │                                              └─► late, failed or dropped ─► the stream is closed
//!       └─► none is ─► a unary call; beside it a stream is opened, if the last call was answered a moment ago
//! ```
//!
//! Invariants
//! * No call waits for a stream to open, or fails because no stream opens.
//! * A reply belongs to the request that was just sent. It is never a late reply to an earlier request.
//! * A server that is slow or refuses calls gets unary calls, which it can refuse by their frames (`early_refusal`).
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

/// How long a stream gets new requests. The time is short, because address, certificate and membership are checked only
/// when a stream begins.
const AGE_MAX: Duration = Duration::from_secs(1);

/// A caller whose next call comes within this time is busy: its calls repay the opening of a stream many times.
const BUSY: Duration = Duration::from_millis(20);

/// A response that takes this long is late. Either the server is overloaded, or it is so far away that the cost of a
/// unary call doesn't matter.
const LATE: Duration = Duration::from_millis(100);

/// Keeps a stream open for the calls of one kind to one server. `Q` is the type of the requests, and `A` that of the
/// replies.
pub struct CallStream<Q, A>(Arc<Mutex<Slot<Q, A>>>);

struct Slot<Q, A> {
    /// The open stream, while no call uses it.
    idle: Option<OpenStream<Q, A>>,
    /// When the last response arrived, unless that response was late.
    answered_at: Option<Instant>,
    /// When the last attempt to open a stream began.
    opened_at: Option<Instant>,
}

/// One call in progress.
pub struct Call<'a, Q, A> {
    /// The stream on which to send the request. If there is none, the caller makes a unary call.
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
    /// Begins a call, and gives it the idle stream if that can be reused. Must be called within a tokio runtime.
    ///
    /// If there is no such stream and the caller is busy, `open` makes a streaming RPC in the background, for later
    /// calls. That happens at most once a second.
    pub fn begin<F>(&self, open: impl FnOnce(Requests<Q>) -> F) -> Call<'_, Q, A>
    where
        F: Future<Output = Result<Response<Streaming<A>>, Status>> + Send + 'static,
    {
        let mut slot = self.lock();
        let now = Instant::now();
        let stream = slot.idle.take().and_then(OpenStream::reusable);

        let is_busy = slot.answered_at.is_some_and(|at| now - at < BUSY);
        let may_open = slot.opened_at.is_none_or(|at| now - at >= AGE_MAX);
        if stream.is_none() && is_busy && may_open {
            slot.opened_at = Some(now);
            let owner = Self(self.0.clone());
            let opening = OpenStream::open(None, open, AGE_MAX);
            tokio::spawn(async move {
                let opened = opening.await;
                owner.lock().idle = opened.ok();
            });
        }
        Call { stream, owner: self, began: now }
    }

    /// Closes the idle stream. The caller does this when it gives up the stream's connection.
    pub fn close(&self) {
        self.lock().idle = None;
    }

    fn lock(&self) -> MutexGuard<'_, Slot<Q, A>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<Q: Send + 'static, A: Send + 'static> Call<'_, Q, A> {
    /// Ends a call that has succeeded, and keeps its stream for the next call if the response was prompt. A call that
    /// has failed is dropped instead, which closes its stream.
    pub fn succeeded(self) {
        let mut slot = self.owner.lock();
        let now = Instant::now();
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
    /// Makes the RPC, with its first request if the server wants one. Waits for the server to accept it, at most for
    /// `limit`.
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
        let all_requests = Requests(stream::iter(first).chain(rest).boxed());
        let opening = timeout(limit, open(all_requests));
        Box::pin(async move {
            let Ok(response) = opening.await else {
                return Err(Status::deadline_exceeded("timed out opening a stream to the server"));
            };
            Ok(Self { requests, replies: response?.into_inner(), opened_at })
        })
    }

    /// Sends a request and waits for its reply. After an error, or if the future is dropped, the stream must not be
    /// used again.
    pub async fn call(&mut self, request: Q) -> Result<A, Status> {
        let _ = self.requests.send(request); // if the stream has ended, the replies say why
        self.reply().await
    }

    /// Waits for the next reply. An error without details leaves open whether its request was carried out.
    pub async fn reply(&mut self) -> Result<A, Status> {
        self.replies.message().await?.ok_or_else(|| Status::unavailable("the stream ended without a reply"))
    }

    /// Returns this stream for another request, unless it is too old or has ended. All its requests must have been
    /// answered.
    pub fn reusable(mut self) -> Option<Self> {
        // No reply is due, so anything that can be read now means that the stream is over.
        if self.opened_at.elapsed() < AGE_MAX && self.replies.message().now_or_never().is_none() {
            return Some(self);
        }
        self.end();
        None
    }

    /// Ends the requests, and waits in the background for the server to end the replies. Dropping the stream would
    /// reset it, and HTTP/2 closes a connection on which many streams were reset.
    pub fn end(self) {
        let mut replies = self.replies;
        tokio::spawn(timeout(4 * AGE_MAX, async move { while let Ok(Some(_)) = replies.message().await {} }));
    }
}

/// The requests of an [`OpenStream`]. The box is wrapped, because the compiler can't prove that a future which holds
/// the bare box is `Send`.
pub struct Requests<Q>(BoxStream<'static, Q>);

impl<Q> Stream for Requests<Q> {
    type Item = Q;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Q>> {
        self.0.poll_next_unpin(cx)
    }
}
