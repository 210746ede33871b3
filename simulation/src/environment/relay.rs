//! Intercepts gRPC calls between clients and nodes, to record, duplicate, damage, lose or cut them.
//!
//! ```text
//!     client ── duplex ── relay (a gRPC server and client on the client's host) ── turmoil's network ── node
//!                           │ asks for each message
//!                           ▼
//!                     MessageFaults        replayer (on a host of its own) ── earlier calls, once more ──> node
//! ```
//!
//! Messages pass whole and undecoded, whatever the service. A relay costs two more connections, so only runs whose plan
//! needs one have it.
//!
//! Invariants
//! * When the connection on one side ends, so does the other: a relay keeps nothing alive that would be dead without
//!   it.
//! * A client receives one response for each message that it sent, duplicates or not.
//!
//! Not here: which faults there are (`message_faults.rs`).

use std::{
    collections::{BTreeMap, VecDeque},
    io,
    marker::PhantomData,
    pin::Pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use bytes::{Buf, BufMut, Bytes};
use futures_util::{StreamExt, future::BoxFuture, stream, stream::BoxStream};
use http::uri::PathAndQuery;
use jangbu_proto::PEER_MESSAGE_BYTES_MAX;
use jangbu_raft_store::manifest;
use jangbu_transport::{Channel, Io, Listener, Server, Transport, channel, serve};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::timeout,
};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::{
    Request, Response, Status, Streaming,
    body::Body,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    server::NamedService,
    service::Routes,
};
use tower::Service;

use super::{SimTransport, http2};
use crate::{
    marks,
    message_faults::{Incident, MessageFaults, RecordedCall, SnapshotFault, host_of},
    plan::End,
    recorder::{Phase, Recorder},
    time::now_ns,
};

/// Bytes on their way within a host.
const DUPLEX_BYTES: usize = 256 << 10;

/// Messages recorded from the beginning of a stream; votes have one.
const RECORDED_MESSAGES_MAX: usize = 8;

/// A deadline for replayed calls. No client waits for them.
const REPLAY_MAX: Duration = Duration::from_secs(3);

/// Puts a relay in front of a connection. Must be called on the client's host.
pub fn intercept(faults: MessageFaults, from: &str, to: String, connection: Io) -> Io {
    let (near, far) = tokio::io::duplex(DUPLEX_BYTES);
    let closed = CancellationToken::new();
    let upstream = Linked { io: connection, _close_other: closed.clone().drop_guard() };
    let once = Arc::new(Once(Mutex::new(Some(Box::new(upstream)))));
    let channel = channel(once, &to, &http2()).expect("it was an address a moment ago");
    let link =
        Link { faults, from: from.into(), to: to.clone(), channel, closed: closed.clone(), is_stuck: Arc::default() };
    let incoming = stream::iter([(Box::new(far) as Io).into()]).chain(stream::pending()).boxed();
    let listener = Listener { address: to, incoming };
    let ended = closed.clone();
    tokio::spawn(async move {
        let routes = Routes::new(Relay::<Peer>::new(link.clone()))
            .add_service(Relay::<Operator>::new(link.clone()))
            .add_service(Relay::<Ledger>::new(link));
        serve(Server::new(routes), listener, &http2(), Arc::default(), ended.cancelled_owned(), Duration::ZERO).await;
    });
    Box::new(Linked { io: Box::new(near), _close_other: closed.drop_guard() })
}

/// An intercepted connection.
#[derive(Clone)]
struct Link {
    faults: MessageFaults,
    from: String,
    to: String,
    channel: Channel,
    /// Ends the connection on both sides.
    closed: CancellationToken,
    /// A message was lost, so TCP delivers nothing that follows.
    is_stuck: Arc<AtomicBool>,
}

/// A call in progress: what the client has sent of it.
struct Call {
    link: Link,
    /// Until it is handed over for replays.
    recorded: Option<RecordedCall>,
    messages: u64,
    /// For each message that is unanswered, in order: whether it is a duplicate, whose response the client must not
    /// see.
    duplicates: Arc<Mutex<VecDeque<bool>>>,
    next_duplicate: Option<Bytes>,
    /// A stream of entries or heartbeats, in which each message has its response.
    is_append: bool,
    can_duplicate: bool,
    snapshot_fault: Option<SnapshotFault>,
    tampered: Arc<Mutex<Option<SnapshotFault>>>,
}

impl Link {
    async fn call(
        self,
        path: PathAndQuery,
        request: Request<Streaming<Bytes>>,
    ) -> Result<Response<BoxStream<'static, Result<Bytes, Status>>>, Status> {
        let (metadata, _, sent) = request.into_parts();
        let recorded =
            RecordedCall { to: self.to.clone(), path: path.clone(), metadata: metadata.clone(), messages: Vec::new() };
        let is_append = path.path().ends_with("/Append");
        let call = Call {
            link: self.clone(),
            messages: 0,
            duplicates: Arc::default(),
            next_duplicate: None,
            is_append,
            can_duplicate: is_append || recorded.is_snapshot(),
            snapshot_fault: recorded.is_snapshot().then(|| self.faults.take_snapshot_fault()).flatten(),
            recorded: Some(recorded),
            tampered: Arc::default(),
        };
        let (duplicates, tampered) = (call.duplicates.clone(), call.tampered.clone());
        let forwarded = stream::unfold((call, sent), |(mut call, mut sent)| async move {
            let message = call.next(&mut sent).await?;
            Some((message, (call, sent)))
        });
        let mut client = client(self.channel.clone());
        let out = Request::from_parts(metadata, Default::default(), forwarded);
        let response = match client.ready().await {
            Ok(()) => client.streaming(out, path, Raw).await,
            Err(error) => Err(Status::from_error(Box::new(error))),
        };
        let link = self.clone();
        let response = match response {
            Ok(response) => response,
            Err(status) => return Err(link.failed(status, &tampered).await),
        };
        let answers = stream::unfold(Some((response.into_inner(), link)), move |state| {
            let (duplicates, tampered) = (duplicates.clone(), tampered.clone());
            async move {
                let (mut answers, link) = state?;
                loop {
                    let is_duplicate = || is_append && duplicates.lock().expect(HELD).pop_front() == Some(true);
                    match answers.message().await {
                        Ok(Some(_)) if is_duplicate() => continue,
                        Ok(Some(answer)) => return Some((Ok(answer), Some((answers, link)))),
                        Ok(None) => return None,
                        Err(status) => return Some((Err(link.failed(status, &tampered).await), None)),
                    }
                }
            }
        });
        Ok(Response::new(answers.boxed()))
    }

    /// Passes on the node's own error. An error of the network ends the connection on both sides instead.
    async fn failed(&self, status: Status, tampered: &Mutex<Option<SnapshotFault>>) -> Status {
        if std::error::Error::source(&status).is_some() {
            self.closed.cancel();
            std::future::pending::<()>().await;
        }
        if let Some(fault) = *tampered.lock().expect(HELD) {
            self.faults.report(Incident::Refused { fault, why: status.message().to_owned() });
        }
        status
    }
}

const HELD: &str = "the lock is not poisoned";

impl Call {
    /// The next message for the node.
    async fn next(&mut self, sent: &mut Streaming<Bytes>) -> Option<Bytes> {
        if let Some(duplicate) = self.next_duplicate.take() {
            self.duplicates.lock().expect(HELD).push_back(true);
            return Some(duplicate);
        }
        // A broken call ends like a finished one here; the end of the connection tells them apart.
        let Ok(Some(mut message)) = sent.message().await else { return None };
        self.messages += 1;
        self.record(&message);
        self.tamper(&mut message).await;
        if self.is_lost(&message) {
            std::future::pending::<()>().await;
        }
        self.duplicates.lock().expect(HELD).push_back(false);
        // A duplicate of a call's first message is a replay of the whole call (`MessageFaults::record`).
        let is_stream = self.messages > 1 && self.can_duplicate;
        if is_stream && self.link.faults.duplicates(&self.link.to) {
            self.next_duplicate = Some(message.clone());
        }
        Some(message)
    }

    /// Whether this message is lost, or an earlier one of its connection was.
    fn is_lost(&self, message: &Bytes) -> bool {
        let Link { faults, from, to, is_stuck, .. } = &self.link;
        if self.is_append && faults.loses(from, message) && !is_stuck.swap(true, Ordering::Relaxed) {
            faults.report(Incident::LargeLost { from: from.clone(), to: to.clone() });
        }
        is_stuck.load(Ordering::Relaxed)
    }

    fn record(&mut self, message: &Bytes) {
        let Some(recorded) = &mut self.recorded else { return };
        recorded.messages.push(message.clone());
        if recorded.messages.len() >= RECORDED_MESSAGES_MAX {
            self.hand_over();
        }
    }

    fn hand_over(&mut self) {
        if let Some(recorded) = self.recorded.take().filter(|recorded| !recorded.messages.is_empty()) {
            self.link.faults.record(recorded);
        }
    }

    async fn tamper(&mut self, message: &mut Bytes) {
        match self.snapshot_fault {
            Some(SnapshotFault::Cut { end, after }) if self.messages > after => {
                let host = match end {
                    End::Sender => self.link.from.clone(),
                    End::Receiver => host_of(&self.link.to).to_owned(),
                };
                self.snapshot_fault = None;
                self.link.faults.report(Incident::Cut { end, host });
                // Nothing passes any more until that host has died.
                std::future::pending::<()>().await;
            }
            // The last message of a transfer is too short to be a chunk.
            Some(SnapshotFault::Damage) if self.messages > 1 && message.len() > 64 => {
                *message = self.link.faults.flip_bit(message);
                self.tampered(SnapshotFault::Damage, Incident::Damaged);
            }
            Some(SnapshotFault::Foreign) => {
                if let Some(forged) = of_another_cluster(message) {
                    *message = forged;
                    self.tampered(SnapshotFault::Foreign, Incident::Foreign);
                }
            }
            _ => {}
        }
    }

    fn tampered(&mut self, fault: SnapshotFault, incident: Incident) {
        self.snapshot_fault = None;
        *self.tampered.lock().expect(HELD) = Some(fault);
        self.link.faults.report(incident);
    }
}

impl Drop for Call {
    /// A client that has its response ends the call without another message.
    fn drop(&mut self) {
        self.hand_over();
    }
}

/// A snapshot offer with another cluster's id in its manifest, and a valid checksum. The manifest is
/// text and keeps its length, so nothing around it has to be understood.
fn of_another_cluster(offer: &Bytes) -> Option<Bytes> {
    let start = offer.windows(9).position(|bytes| bytes == b"{\"format\"")?;
    let mut manifest = manifest::Manifest::parse(&offer[start..]).ok()?;
    manifest.cluster_id = manifest.cluster_id.chars().map(|digit| if digit == '0' { '1' } else { '0' }).collect();
    let forged = manifest.encode();
    let mut bytes = offer.to_vec();
    bytes[start..].copy_from_slice(&forged);
    Some(bytes.into())
}

/// Repeats earlier calls when they are due. Runs on the observers' host: a late message has no connection any more.
pub async fn replayer(recorder: Recorder, faults: MessageFaults) {
    let mut channels: BTreeMap<String, Channel> = BTreeMap::new();
    while recorder.phase() != Phase::Done {
        tokio::time::sleep(Duration::from_millis(1)).await;
        for call in faults.take_due(now_ns()) {
            let channel = channels.entry(call.to.clone()).or_insert_with(|| {
                let transport = Arc::new(SimTransport::default());
                channel(transport, &call.to, &http2()).expect("it was an address when it was recorded")
            });
            tokio::task::spawn_local(replay(recorder.clone(), channel.clone(), call));
        }
    }
}

async fn replay(recorder: Recorder, channel: Channel, call: RecordedCall) {
    let (to, method, is_snapshot) = (host_of(&call.to).to_owned(), call.method().to_owned(), call.is_snapshot());
    let done = timeout(REPLAY_MAX, repeat(channel, call)).await;
    let answer = match &done {
        Ok(Ok(answers)) => format!("{answers} answers"),
        Ok(Err(status)) => format!("{:?}: {}", status.code(), status.message()),
        Err(_) => "no response".into(),
    };
    recorder.line("replayer", "again", format!("{method} is sent to {to} again: {answer}"));
    if let Ok(Ok(answers)) = done {
        recorder.mark(&marks::HEARD_AGAIN);
        // A node that needs the snapshot asks for its files first.
        if is_snapshot && answers == 1 {
            recorder.mark(&marks::OLD_SNAPSHOT_KNOWN);
        }
    }
}

async fn repeat(channel: Channel, call: RecordedCall) -> Result<usize, Status> {
    let mut client = client(channel);
    client.ready().await.map_err(|error| Status::from_error(Box::new(error)))?;
    let request = Request::from_parts(call.metadata, Default::default(), stream::iter(call.messages));
    let mut answers = client.streaming(request, call.path, Raw).await?.into_inner();
    let mut count = 0;
    while answers.message().await?.is_some() {
        count += 1;
    }
    Ok(count)
}

fn client(channel: Channel) -> tonic::client::Grpc<Channel> {
    tonic::client::Grpc::new(channel)
        .max_decoding_message_size(PEER_MESSAGE_BYTES_MAX)
        .max_encoding_message_size(PEER_MESSAGE_BYTES_MAX)
}

/// The services that are relayed.
struct Peer;
struct Operator;
struct Ledger;

struct Relay<S> {
    link: Link,
    service: PhantomData<fn() -> S>,
}

impl<S> Relay<S> {
    fn new(link: Link) -> Self {
        Self { link, service: PhantomData }
    }
}

impl<S> Clone for Relay<S> {
    fn clone(&self) -> Self {
        Self::new(self.link.clone())
    }
}

impl NamedService for Relay<Peer> {
    const NAME: &'static str = "cluster.v1.Peer";
}
impl NamedService for Relay<Operator> {
    const NAME: &'static str = "cluster.v1.Operator";
}
impl NamedService for Relay<Ledger> {
    const NAME: &'static str = "jangbu.v1.Ledger";
}

impl<S> Service<http::Request<Body>> for Relay<S> {
    type Response = http::Response<Body>;
    type Error = std::convert::Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let link = self.link.clone();
        let path = request.uri().path_and_query().cloned().expect("a call has a path");
        Box::pin(async move {
            let call = tower::service_fn(move |request| Box::pin(link.clone().call(path.clone(), request)));
            let mut grpc = tonic::server::Grpc::new(Raw)
                .max_decoding_message_size(PEER_MESSAGE_BYTES_MAX)
                .max_encoding_message_size(PEER_MESSAGE_BYTES_MAX);
            Ok(grpc.streaming(call, request).await)
        })
    }
}

/// A codec that leaves messages as bytes.
#[derive(Clone, Copy)]
struct Raw;

impl Codec for Raw {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Raw;
    type Decoder = Raw;

    fn encoder(&mut self) -> Raw {
        Raw
    }

    fn decoder(&mut self) -> Raw {
        Raw
    }
}

impl Encoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        into.put(item);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining())))
    }
}

/// A connection that closes another when it ends.
struct Linked {
    io: Io,
    _close_other: DropGuard,
}

impl AsyncRead for Linked {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buf)
    }
}

impl AsyncWrite for Linked {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

/// A transport that connects once, by the one connection that it holds.
struct Once(Mutex<Option<Io>>);

impl Transport for Once {
    fn listen(&self, _: String) -> BoxFuture<'static, io::Result<Listener>> {
        unreachable!("one end of a connection does not listen")
    }

    fn connect(&self, _: String) -> BoxFuture<'static, io::Result<Io>> {
        let connection = self.0.lock().expect(HELD).take();
        Box::pin(async { connection.ok_or_else(|| io::ErrorKind::NotConnected.into()) })
    }
}
