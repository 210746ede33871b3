//! Authorises each call before its service sees it, and before a byte of its message is read.
//!
//! Invariants
//! * A connection with too many unread responses gets no further calls until some are read (`unread_responses`).
//! * A request is limited in time and memory until it has ended (`request_memory`).
//!
//! Not here: who may make which call (`node/src/authorization.rs`).

use std::{
    future::{Ready, ready},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready as polled},
    time::Duration,
};

use futures_util::future::Either;
use http::{Extensions, HeaderMap, HeaderValue, Request, Response, header::DATE};
use jangbu_proto::reason;
use tonic::Status;
use tower::{Layer, Service};

use crate::{
    ConnectionInfo,
    request_memory::{Messages, MeteredBody},
    unread_responses::TrackedBody,
    usage::OpenCall,
};

/// When a client with too many unread responses may try again.
const UNREAD_RETRY: Duration = Duration::from_millis(500);

/// Decides which calls a server accepts.
pub trait Authorizer: Send + Sync + 'static {
    /// Accepts or refuses a call of `path` (`/package.Service/Method`). What it adds to `extensions`, the service finds in
    /// its request.
    fn authorize(
        &self,
        client: &ConnectionInfo,
        path: &str,
        headers: &HeaderMap,
        extensions: &mut Extensions,
    ) -> Result<(), Status>;

    /// Whether authorised clients are trusted to complete their messages; all others are held to `request_memory`.
    fn trusts_clients(&self) -> bool {
        false
    }

    /// The limits that apply to a call of `path`.
    fn call_kind(&self, _path: &str) -> CallKind {
        CallKind { messages: Messages::UntimedStream, is_auxiliary: false }
    }
}

/// What a server must know of a call to limit it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CallKind {
    pub messages: Messages,
    /// Health and reflection: a stopping server doesn't wait for them.
    pub is_auxiliary: bool,
}

/// Accepts every call.
pub(crate) struct NoAuth;

impl Authorizer for NoAuth {
    fn authorize(&self, _: &ConnectionInfo, _: &str, _: &HeaderMap, _: &mut Extensions) -> Result<(), Status> {
        Ok(())
    }
}

/// Puts an authorizer, and the limits on a connection's memory, before the services of a server.
#[derive(Clone)]
pub struct AuthLayer {
    pub(crate) authorizer: Arc<dyn Authorizer>,
    /// How long a request message may take from its first byte to its last, and a stream may be idle.
    pub(crate) message_timeout: Duration,
    /// Whether responses carry a constant `date`: hyper keeps an existing one, and would otherwise read the clock.
    pub(crate) fixed_date: bool,
}

impl<S> Layer<S> for AuthLayer {
    type Service = AuthService<S>;
    fn layer(&self, inner: S) -> AuthService<S> {
        AuthService { inner, layer: self.clone() }
    }
}

#[derive(Clone)]
pub struct AuthService<S> {
    inner: S,
    layer: AuthLayer,
}

impl<S, RequestBody, Body> Service<Request<RequestBody>> for AuthService<S>
where
    S: Service<Request<MeteredBody<RequestBody>>, Response = Response<Body>>,
    Body: Default,
{
    type Response = Response<TrackedBody<Body>>;
    type Error = S::Error;
    type Future = Either<ResponseFuture<S::Future>, Ready<Result<Self::Response, S::Error>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        Poll::Ready(polled!(self.inner.poll_ready(cx)))
    }

    fn call(&mut self, mut request: Request<RequestBody>) -> Self::Future {
        let AuthLayer { authorizer, message_timeout, fixed_date } = &self.layer;
        let mut extensions = Extensions::new();
        let client = request.extensions().get::<ConnectionInfo>().cloned().unwrap_or_default();
        let kind = authorizer.call_kind(request.uri().path());
        let call = client.usage().open_call(&request, kind.is_auxiliary);
        let authorized = match client.unread_responses().are_too_many() {
            false => authorizer.authorize(&client, request.uri().path(), request.headers(), &mut extensions),
            true => Err(reason::overloaded(
                "too many responses on this connection are unread: read them first",
                UNREAD_RETRY,
            )),
        };
        match authorized {
            Ok(()) => {
                request.extensions_mut().extend(extensions);
                let request = request.map(|body| match authorizer.trusts_clients() {
                    true => MeteredBody::trusted(body),
                    false => MeteredBody::new(body, &client, kind.messages, *message_timeout),
                });
                let response = Box::pin(self.inner.call(request));
                Either::Left(ResponseFuture { response, client, call: Some(call), fixed_date: *fixed_date })
            }
            Err(status) => Either::Right(ready(Ok(tracked(status.into_http(), &client, call, *fixed_date)))),
        }
    }
}

/// Tracks the body of its response.
pub struct ResponseFuture<F> {
    response: Pin<Box<F>>,
    client: ConnectionInfo,
    /// Until the response takes it.
    call: Option<OpenCall>,
    fixed_date: bool,
}

impl<F, Body, Error> Future for ResponseFuture<F>
where
    F: Future<Output = Result<Response<Body>, Error>>,
{
    type Output = Result<Response<TrackedBody<Body>>, Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let response = polled!(self.response.as_mut().poll(cx))?;
        let call = self.call.take().expect("a future is ready once");
        Poll::Ready(Ok(tracked(response, &self.client, call, self.fixed_date)))
    }
}

/// The response, whose body is tracked until its client has read it.
pub(crate) fn tracked<Body>(
    mut response: Response<Body>,
    client: &ConnectionInfo,
    call: OpenCall,
    fixed_date: bool,
) -> Response<TrackedBody<Body>> {
    if fixed_date {
        response.headers_mut().insert(DATE, HeaderValue::from_static("Thu, 01 Jan 1970 00:00:00 GMT"));
    }
    response.map(|body| TrackedBody::new(body, client.unread_responses().clone(), client.usage().clone(), call))
}
