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

/// The size of the buffer between a client and its relay.
const DUPLEX_BYTES: usize = 256 << 10;

/// How many messages from the beginning of a stream are recorded for replays. A vote has only one.
const RECORDED_MESSAGES_MAX: usize = 8;

/// A deadline for replayed calls. No client waits for them.
const REPLAY_MAX: Duration = Duration::from_secs(3);

/// The last message of a snapshot transfer has at most this size, so a larger message after the offer is a chunk.
const SNAPSHOT_END_BYTES_MAX: usize = 64;

/// A snapshot's manifest begins with these bytes, and fills the rest of the offer.
const MANIFEST_START: &[u8] = b"{\"format\"";

const NOT_POISONED: &str = "the lock is not poisoned";

/// Puts a relay in front of a connection, and returns the end that the client uses instead. Must be called on the
/// client's host.
pub fn intercept(faults: MessageFaults, from: &str, to: String, connection: Io) -> Io {
    let (client_end, relay_end) = tokio::io::duplex(DUPLEX_BYTES);
    let closed = CancellationToken::new();

    // Towards the node, the relay is a gRPC client on the given connection.
    let upstream = GuardedIo { io: connection, _close_other: closed.clone().drop_guard() };
    let transport = Arc::new(SingleConnection(Mutex::new(Some(Box::new(upstream)))));
    let channel = channel(transport, &to, &http2()).expect("the address of an open connection is valid");
    let link =
        Link { faults, from: from.into(), to: to.clone(), channel, closed: closed.clone(), is_stuck: Arc::default() };

    // Towards the client, the relay is a gRPC server that accepts exactly one connection.
    let downstream: Io = Box::new(relay_end);
    let incoming = stream::iter([downstream.into()]).chain(stream::pending()).boxed();
    let listener = Listener { address: to, incoming };
    let ended = closed.clone();
    tokio::spawn(async move {
        let routes = Routes::new(Relay::<Peer>::new(link.clone()))
            .add_service(Relay::<Operator>::new(link.clone()))
            .add_service(Relay::<Ledger>::new(link));
        serve(Server::new(routes), listener, &http2(), Arc::default(), ended.cancelled_owned(), Duration::ZERO).await;
    });

    Box::new(GuardedIo { io: Box::new(client_end), _close_other: closed.drop_guard() })
}

/// An intercepted connection.
#[derive(Clone)]
struct Link {
    faults: MessageFaults,
    /// The client's host.
    from: String,
    /// The node's address, as host:port.
    to: String,
    channel: Channel,
    /// Ends the connection on both sides.
    closed: CancellationToken,
    /// A message was lost, so TCP delivers nothing that follows.
    is_stuck: Arc<AtomicBool>,
}

/// The request stream of a call in progress.
struct Call {
    link: Link,
    /// The call's first messages, until they are saved for replays.
    recorded: Option<RecordedCall>,
    /// How many messages the client has sent.
    messages_count: u64,
    /// A copy of the previous message, which the node receives next.
    next_duplicate: Option<Bytes>,
    can_duplicate: bool,
    /// The fault that this snapshot transfer has yet to suffer.
    snapshot_fault: Option<SnapshotFault>,
    shared: Arc<SharedCallState>,
}

/// The state that the request stream of a call shares with its response stream.
#[derive(Default)]
struct SharedCallState {
    /// Whether the call is a stream of entries or heartbeats, in which each message has its response.
    is_append: bool,
    /// The messages that the node has yet to answer, oldest first.
    unanswered: Mutex<VecDeque<Forwarded>>,
    /// The fault that has changed a message of this snapshot transfer.
    tampered: Mutex<Option<SnapshotFault>>,
}

#[derive(PartialEq, Eq)]
enum Forwarded {
    Original,
    Duplicate,
}

type Responses = BoxStream<'static, Result<Bytes, Status>>;

impl Link {
    /// Forwards a call to the node, and returns the responses for the client.
    async fn call(self, path: PathAndQuery, request: Request<Streaming<Bytes>>) -> Result<Response<Responses>, Status> {
        let (metadata, _, from_client) = request.into_parts();
        let recorded =
            RecordedCall { to: self.to.clone(), path: path.clone(), metadata: metadata.clone(), messages: Vec::new() };
        let call = Call::begin(self.clone(), recorded);
        let shared = call.shared.clone();
        let to_node = stream::unfold((call, from_client), |(mut call, mut from_client)| async move {
            let message = call.next(&mut from_client).await?;
            Some((message, (call, from_client)))
        });

        let mut client = client(self.channel.clone());
        let forwarded = Request::from_parts(metadata, Default::default(), to_node);
        let response = match client.ready().await {
            Ok(()) => client.streaming(forwarded, path, Raw).await,
            Err(error) => Err(Status::from_error(Box::new(error))),
        };

        let from_node = match response {
            Ok(response) => response.into_inner(),
            Err(status) => return Err(self.forward_error(status, &shared).await),
        };
        Ok(Response::new(self.forward_responses(from_node, shared)))
    }

    /// Returns the node's responses as a stream for the client. The stream ends after its first error.
    fn forward_responses(&self, from_node: Streaming<Bytes>, shared: Arc<SharedCallState>) -> Responses {
        let responses = stream::unfold(Some((from_node, self.clone(), shared)), |state| async move {
            let (mut from_node, link, shared) = state?;
            match shared.next_response(&mut from_node).await {
                Ok(Some(response)) => Some((Ok(response), Some((from_node, link, shared)))),
                Ok(None) => None,
                Err(status) => {
                    let status = link.forward_error(status, &shared).await;
                    Some((Err(status), None))
                }
            }
        });
        responses.boxed()
    }

    /// Passes on the node's own error. An error of the network ends the connection on both sides instead, and this
    /// function then never returns.
    async fn forward_error(&self, status: Status, shared: &SharedCallState) -> Status {
        let is_network_error = std::error::Error::source(&status).is_some();
        if is_network_error {
            self.closed.cancel();
            std::future::pending::<()>().await;
        }
        if let Some(fault) = *shared.tampered.lock().expect(NOT_POISONED) {
            self.faults.report(Incident::Refused { fault, why: status.message().to_owned() });
        }
        status
    }
}

impl SharedCallState {
    fn note_forwarded(&self, message: Forwarded) {
        self.unanswered.lock().expect(NOT_POISONED).push_back(message);
    }

    /// Returns the node's next response. Skips the responses to duplicates, which the client must not see.
    async fn next_response(&self, from_node: &mut Streaming<Bytes>) -> Result<Option<Bytes>, Status> {
        while let Some(response) = from_node.message().await? {
            let answered = self.unanswered.lock().expect(NOT_POISONED).pop_front();
            let answers_duplicate = self.is_append && answered == Some(Forwarded::Duplicate);
            if !answers_duplicate {
                return Ok(Some(response));
            }
        }
        Ok(None)
    }
}

impl Call {
    /// Begins a call. A snapshot transfer takes the fault that waits for the next transfer, if there is one.
    fn begin(link: Link, recorded: RecordedCall) -> Self {
        let is_append = recorded.method() == "Append";
        let is_snapshot = recorded.is_snapshot();
        let snapshot_fault = if is_snapshot { link.faults.take_snapshot_fault() } else { None };
        Self {
            link,
            recorded: Some(recorded),
            messages_count: 0,
            next_duplicate: None,
            can_duplicate: is_append || is_snapshot,
            snapshot_fault,
            shared: Arc::new(SharedCallState { is_append, ..SharedCallState::default() }),
        }
    }

    /// Returns the next message for the node, with the active faults applied. Never returns if the message is lost.
    async fn next(&mut self, from_client: &mut Streaming<Bytes>) -> Option<Bytes> {
        if let Some(duplicate) = self.next_duplicate.take() {
            self.shared.note_forwarded(Forwarded::Duplicate);
            return Some(duplicate);
        }

        // A broken call ends like a finished one here; the end of the connection tells them apart.
        let Ok(Some(mut message)) = from_client.message().await else { return None };
        self.messages_count += 1;
        self.record(&message);

        self.tamper(&mut message).await;
        self.lose_if_large(&message);
        if self.link.is_stuck.load(Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }

        self.shared.note_forwarded(Forwarded::Original);
        // A duplicate of a call's first message is a replay of the whole call (`MessageFaults::record`).
        let may_duplicate = self.messages_count > 1 && self.can_duplicate;
        if may_duplicate && self.link.faults.draw_duplicate(&self.link.to) {
            self.next_duplicate = Some(message.clone());
        }
        Some(message)
    }

    /// Marks the connection as stuck if a fault loses this message for its size. Reports only the first such loss.
    fn lose_if_large(&self, message: &Bytes) {
        let Link { faults, from, to, is_stuck, .. } = &self.link;
        if self.shared.is_append && faults.loses(from, message) {
            let was_stuck = is_stuck.swap(true, Ordering::Relaxed);
            if !was_stuck {
                faults.report(Incident::LargeLost { from: from.clone(), to: to.clone() });
            }
        }
    }

    /// Records a message for replays, if it is among the first of its call.
    fn record(&mut self, message: &Bytes) {
        let Some(recorded) = &mut self.recorded else { return };
        recorded.messages.push(message.clone());
        if recorded.messages.len() >= RECORDED_MESSAGES_MAX {
            self.save_recording();
        }
    }

    /// Ends the recording, and saves it for replays unless it is empty.
    fn save_recording(&mut self) {
        let Some(recorded) = self.recorded.take() else { return };
        if !recorded.messages.is_empty() {
            self.link.faults.record(recorded);
        }
    }

    /// Applies the call's snapshot fault, if this is the message that the fault waits for. Never returns after a cut.
    async fn tamper(&mut self, message: &mut Bytes) {
        match self.snapshot_fault {
            Some(SnapshotFault::Cut { end, after }) if self.messages_count > after => {
                let host = match end {
                    End::Sender => self.link.from.clone(),
                    End::Receiver => host_of(&self.link.to).to_owned(),
                };
                self.snapshot_fault = None;
                self.link.faults.report(Incident::Cut { end, host });
                // Nothing passes any more until that host has died.
                std::future::pending::<()>().await;
            }
            Some(SnapshotFault::Damage) if self.messages_count > 1 && message.len() > SNAPSHOT_END_BYTES_MAX => {
                *message = self.link.faults.flip_bit(message);
                self.note_tampered(SnapshotFault::Damage, Incident::Damaged);
            }
            Some(SnapshotFault::Foreign) => {
                if let Some(forged) = forge_foreign_offer(message) {
                    *message = forged;
                    self.note_tampered(SnapshotFault::Foreign, Incident::Foreign);
                }
            }
            _ => {}
        }
    }

    /// Notes that a fault has changed a message, so that the fault happens once and the node's refusal is attributed to
    /// it.
    fn note_tampered(&mut self, fault: SnapshotFault, incident: Incident) {
        self.snapshot_fault = None;
        *self.shared.tampered.lock().expect(NOT_POISONED) = Some(fault);
        self.link.faults.report(incident);
    }
}

impl Drop for Call {
    /// A client that has its response ends the call without another message.
    fn drop(&mut self) {
        self.save_recording();
    }
}

/// Returns a snapshot offer with another cluster's id in its manifest, and a valid checksum. Returns `None` if the
/// message is not an offer. The manifest is text and keeps its length, so nothing around it has to be decoded.
fn forge_foreign_offer(offer: &Bytes) -> Option<Bytes> {
    let start = offer.windows(MANIFEST_START.len()).position(|bytes| bytes == MANIFEST_START)?;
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

/// Sends a recorded call again, and notes the node's reaction in the trace and in the marks.
async fn replay(recorder: Recorder, channel: Channel, call: RecordedCall) {
    let to = host_of(&call.to).to_owned();
    let method = call.method().to_owned();
    let is_snapshot = call.is_snapshot();

    let done = timeout(REPLAY_MAX, send_recorded(channel, call)).await;
    let answer = match &done {
        Ok(Ok(answers)) => format!("{answers} answers"),
        Ok(Err(status)) => format!("{:?}: {}", status.code(), status.message()),
        Err(_) => "no response".into(),
    };
    recorder.line("replayer", "again", format!("{method} is sent to {to} again: {answer}"));

    if let Ok(Ok(answers)) = done {
        recorder.mark(&marks::MESSAGE_REPLAYED);
        // A node that needs the snapshot asks for its files first.
        if is_snapshot && answers == 1 {
            recorder.mark(&marks::OLD_SNAPSHOT_KNOWN);
        }
    }
}

/// Sends a recorded call, and returns the number of responses.
async fn send_recorded(channel: Channel, call: RecordedCall) -> Result<usize, Status> {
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

// These types name the services that are relayed.
struct Peer;
struct Operator;
struct Ledger;

/// A gRPC service that forwards all calls of the service `S`. It treats each method as a bidirectional stream.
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
struct GuardedIo {
    io: Io,
    _close_other: DropGuard,
}

impl AsyncRead for GuardedIo {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buf)
    }
}

impl AsyncWrite for GuardedIo {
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
struct SingleConnection(Mutex<Option<Io>>);

impl Transport for SingleConnection {
    fn listen(&self, _: String) -> BoxFuture<'static, io::Result<Listener>> {
        unreachable!("one end of a connection does not listen")
    }

    fn connect(&self, _: String) -> BoxFuture<'static, io::Result<Io>> {
        let connection = self.0.lock().expect(NOT_POISONED).take();
        Box::pin(async { connection.ok_or_else(|| io::ErrorKind::NotConnected.into()) })
    }
}
