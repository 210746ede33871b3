//! Connections are made in time, kept alive, retried with backoff, and closed when their server stops.

mod tls;

use std::{
    collections::VecDeque,
    convert::Infallible,
    sync::{Arc, Mutex},
};

use futures_util::{StreamExt, stream};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::{mpsc, oneshot},
    time::{Instant, advance, sleep, timeout},
};
use tonic::{Code, Request, Response, Status, server::NamedService, service::Routes};

use super::*;
use jangbu_proto::cluster::v1::{DigestsReply, DigestsRequest, Envelope, peer_client::PeerClient};

/// Answers every call with ABORTED, once `hold` has a permit. With the header `keep`, it takes a mebibyte after a
/// second.
#[derive(Clone)]
struct Echo {
    hold: Arc<tokio::sync::Semaphore>,
}

impl NamedService for Echo {
    const NAME: &'static str = "cluster.v1.Peer";
}

impl tower::Service<http::Request<tonic::body::Body>> for Echo {
    type Response = http::Response<tonic::body::Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut std::task::Context<'_>) -> std::task::Poll<Result<(), Infallible>> {
        std::task::Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<tonic::body::Body>) -> Self::Future {
        let hold = self.hold.clone();
        Box::pin(async move {
            let mut kept = Vec::<u8>::new();
            if request.headers().contains_key("keep") {
                sleep(Duration::from_secs(1)).await;
                kept.reserve(1 << 20);
            }
            let _unread = request;
            let _kept = std::hint::black_box(kept);
            let _permit = hold.acquire().await;
            Ok(Status::new(Code::Aborted, "echo").into_http())
        })
    }
}

async fn ask(channel: &Channel) -> Result<Response<DigestsReply>, Status> {
    let request = DigestsRequest { envelope: Some(Envelope::default()), with_history: false };
    PeerClient::new(channel.clone()).digests(Request::new(request)).await
}

/// Whether the call reached [`Echo`].
fn is_echo<T: std::fmt::Debug>(outcome: Result<T, Status>) -> bool {
    matches!(outcome, Err(status) if status.code() == Code::Aborted)
}

/// A server of [`Echo`] on in-memory connections.
struct Served {
    connections: mpsc::UnboundedSender<Io>,
    stop: oneshot::Sender<()>,
    hold: Arc<tokio::sync::Semaphore>,
    ended: tokio::task::JoinHandle<()>,
}

fn served(settings: Http2Settings, grace: Duration) -> Served {
    let (connections, incoming) = mpsc::unbounded_channel();
    let incoming =
        stream::unfold(
            incoming,
            |mut incoming| async move { Some((Incoming::from(incoming.recv().await?), incoming)) },
        );
    let listener = Listener { address: "memory:1".into(), incoming: incoming.boxed() };
    let hold = Arc::new(tokio::sync::Semaphore::new(1_000));
    let (stop, stopped) = oneshot::channel::<()>();
    let echo = Echo { hold: hold.clone() };
    let ended = tokio::spawn(async move {
        let stop = async { stopped.await.unwrap_or(()) };
        serve(Server::new(Routes::new(echo)), listener, &settings, Arc::default(), stop, grace).await
    });
    Served { connections, stop, hold, ended }
}

/// A transport whose connections the test prepares, one by one.
#[derive(Default)]
struct Script {
    connects: Mutex<Vec<Instant>>,
    prepared: Mutex<VecDeque<Io>>,
}

impl Transport for Script {
    fn listen(&self, _: String) -> BoxFuture<'static, io::Result<Listener>> {
        unreachable!("no test listens here")
    }

    /// The next prepared connection; without one the connection is refused.
    fn connect(&self, _: String) -> BoxFuture<'static, io::Result<Io>> {
        self.connects.lock().unwrap().push(Instant::now());
        let prepared = self.prepared.lock().unwrap().pop_front();
        Box::pin(async move { prepared.ok_or_else(|| io::ErrorKind::ConnectionRefused.into()) })
    }
}

impl Script {
    fn prepare(&self, connection: Io) {
        self.prepared.lock().unwrap().push_back(connection);
    }

    fn connects(&self) -> Vec<Instant> {
        self.connects.lock().unwrap().clone()
    }
}

fn through(script: &Arc<Script>) -> Channel {
    channel(script.clone(), "node:1", &Http2Settings::default()).expect("it is an address")
}

// --- channels

#[tokio::test(start_paused = true)]
async fn a_refused_connection_never_spins() {
    let script = Arc::new(Script::default());
    let channel = through(&script);
    let started = Instant::now();
    while started.elapsed() < Duration::from_secs(10) {
        // Without a pause of its own.
        assert!(ask(&channel).await.is_err());
    }
    let connects = script.connects();
    assert!((40..50).contains(&connects.len()), "{} attempts in ten seconds", connects.len());
    assert_eq!(connects[1] - connects[0], Duration::from_millis(20), "the second one soon");
}

#[tokio::test(start_paused = true)]
async fn a_restarted_node_is_found_within_the_longest_backoff() {
    let script = Arc::new(Script::default());
    let channel = through(&script);
    for _ in 0..20 {
        assert!(ask(&channel).await.is_err());
    }
    let back_at = Instant::now();
    let served = served(Http2Settings::default(), Duration::ZERO);
    let (here, there) = tokio::io::duplex(1 << 16);
    served.connections.send(Box::new(there)).unwrap();
    script.prepare(Box::new(here));
    assert!(is_echo(ask(&channel).await));
    assert!(back_at.elapsed() <= Duration::from_millis(250), "{:?}", back_at.elapsed());
}

#[tokio::test(start_paused = true)]
async fn connections_that_are_accepted_and_dropped_back_off_as_well() {
    let script = Arc::new(Script::default());
    let channel = through(&script);
    for _ in 0..1_000 {
        script.prepare(Box::new(tokio::io::duplex(1 << 16).0));
    }
    let started = Instant::now();
    while started.elapsed() < Duration::from_secs(10) {
        assert!(ask(&channel).await.is_err());
    }
    assert!(script.connects().len() < 50, "{} attempts in ten seconds", script.connects().len());
}

#[tokio::test(start_paused = true)]
async fn after_a_quiet_time_the_first_attempt_is_made_at_once() {
    let script = Arc::new(Script::default());
    let channel = through(&script);
    for _ in 0..20 {
        assert!(ask(&channel).await.is_err());
    }
    sleep(Duration::from_secs(5)).await;
    let asked_at = Instant::now();
    assert!(ask(&channel).await.is_err());
    assert_eq!(*script.connects().last().unwrap(), asked_at);
}

#[tokio::test(start_paused = true)]
async fn an_unresponsive_connection_is_closed() {
    let script = Arc::new(Script::default());
    let channel = through(&script);
    let served = served(Http2Settings::default(), Duration::ZERO);
    let (here, cable) = tokio::io::duplex(1 << 16);
    let (plug, there) = tokio::io::duplex(1 << 16);
    served.connections.send(Box::new(there)).unwrap();
    script.prepare(Box::new(here));
    let unplug = joined(cable, plug);
    assert!(is_echo(ask(&channel).await));
    unplug.send(()).unwrap();
    let asked_at = Instant::now();
    assert!(!is_echo(ask(&channel).await));
    // A ping after a second of silence, and two seconds for its response.
    assert!(asked_at.elapsed() <= Duration::from_millis(3_100), "{:?}", asked_at.elapsed());
}

/// Carries bytes between two streams until it is unplugged; then both ends stay open and silent.
fn joined(mut one: tokio::io::DuplexStream, mut other: tokio::io::DuplexStream) -> oneshot::Sender<()> {
    let (unplug, unplugged) = oneshot::channel();
    tokio::spawn(async move {
        tokio::select! {
            _ = tokio::io::copy_bidirectional(&mut one, &mut other) => {}
            _ = unplugged => {}
        }
        std::future::pending::<()>().await;
        drop((one, other));
    });
    unplug
}

#[test]
fn an_address_must_be_host_and_port() {
    let script: Arc<dyn Transport> = Arc::new(Script::default());
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let _entered = runtime.enter();
    for address in ["localhost:1", "10.0.0.1:65535", "[::1]:80", "node-1.example:3001"] {
        assert!(channel(script.clone(), address, &Http2Settings::default()).is_ok(), "{address}");
    }
    for address in ["", "localhost", ":1", "a:b", "a:1/x", "a:99999", "http://a:1", "a b:1", "a@b:1"] {
        let refusal = channel(script.clone(), address, &Http2Settings::default()).err().map(|refusal| refusal.field);
        assert_eq!(refusal.as_deref(), Some("address"), "{address}");
    }
}

// --- servers

async fn connected(served: &Served) -> Channel {
    let script = Arc::new(Script::default());
    let (here, there) = tokio::io::duplex(1 << 16);
    script.prepare(Box::new(here));
    served.connections.send(Box::new(there)).unwrap();
    let channel = through(&script);
    assert!(is_echo(ask(&channel).await));
    channel
}

#[tokio::test(start_paused = true)]
async fn a_stopping_server_lets_calls_in_progress_finish() {
    let served = served(Http2Settings::default(), Duration::from_secs(5));
    let channel = connected(&served).await;
    let held = served.hold.clone().acquire_many_owned(1_000).await.unwrap();
    let call = tokio::spawn(async move { ask(&channel).await });
    sleep(Duration::from_millis(10)).await;
    served.stop.send(()).unwrap();
    sleep(Duration::from_secs(1)).await;
    assert!(!served.ended.is_finished());
    drop(held);
    assert!(is_echo(call.await.unwrap()));
    served.ended.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_stopping_server_aborts_calls_after_the_grace_period() {
    let served = served(Http2Settings::default(), Duration::from_secs(5));
    let channel = connected(&served).await;
    let _held = served.hold.clone().acquire_many_owned(1_000).await.unwrap();
    let call = tokio::spawn(async move { ask(&channel).await });
    sleep(Duration::from_millis(10)).await;
    let stopped_at = Instant::now();
    served.stop.send(()).unwrap();
    served.ended.await.unwrap();
    assert!((5_000..5_100).contains(&stopped_at.elapsed().as_millis()), "{:?}", stopped_at.elapsed());
    assert!(!is_echo(call.await.unwrap()));
}

#[tokio::test(start_paused = true)]
async fn a_stopping_server_does_not_wait_for_connections_without_calls() {
    let settings = Http2Settings { keepalive_interval: Duration::from_secs(60), ..Http2Settings::default() };
    // Nothing; a client that doesn't answer the ping after GOAWAY; one that stops amid a frame.
    for sent in [Vec::new(), preface(), [preface(), vec![0, 1, 0, 0xff, 0, 0, 0, 0, 0]].concat()] {
        let served = served(settings.clone(), Duration::from_secs(10));
        let _connection = raw(&served, &sent).await;
        sleep(Duration::from_millis(10)).await;
        served.stop.send(()).unwrap();
        timeout(Duration::from_millis(500), served.ended).await.expect("it stops at once").unwrap();
    }
}

/// With empty settings.
fn preface() -> Vec<u8> {
    [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &[0, 0, 0, 4, 0, 0, 0, 0, 0]].concat()
}

/// A connection on which these bytes were sent.
async fn raw(served: &Served, bytes: &[u8]) -> tokio::io::DuplexStream {
    let (mut here, there) = tokio::io::duplex(1 << 16);
    served.connections.send(Box::new(there)).unwrap();
    here.write_all(bytes).await.unwrap();
    here
}

#[tokio::test(start_paused = true)]
async fn large_frames_that_are_begun_on_many_connections_take_bounded_memory() {
    let served = served(Http2Settings { connections_bytes_max: 4 << 20, ..Http2Settings::default() }, Duration::ZERO);
    let honest = connected(&served).await;
    // The head of a frame of the largest size, of an unknown type.
    let begun = [&preface()[..], &FRAME_BYTES_MAX.to_be_bytes()[1..], &[0xff, 0, 0, 0, 0, 0]].concat();
    let mut connections = Vec::new();
    for _ in 0..100 {
        connections.push(raw(&served, &begun).await);
    }
    let mut open_count = 0;
    for connection in &mut connections {
        let closed = timeout(Duration::from_millis(10), connection.read_to_end(&mut Vec::new())).await.is_ok();
        open_count += usize::from(!closed);
    }
    // The first 64 KiB of a connection don't count, so each counts with between 64 and 128 KiB.
    assert!((32..=64).contains(&open_count), "{open_count}");
    assert!(is_echo(ask(&honest).await));
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Each of these clients sends much less than the limit between two pauses, or in all.
#[tokio::test(start_paused = true)]
async fn whatever_http2_keeps_for_a_client_counts_as_its_memory() {
    const DATA: u8 = 0;
    const HEADERS: u8 = 1;
    const END_STREAM: u8 = 1;
    const END_HEADERS: u8 = 4;
    let path = b"/cluster.v1.Peer/Digests";
    let headers = [&[0x83, 0x86, 0x04, path.len() as u8][..], path].concat();
    let call = |round: u32| frame(HEADERS, END_HEADERS, 2 * round + 1, &headers);
    let byte = frame(DATA, 0, 1, &[0]);
    let bytes_that_keep_their_buffers = |_| [byte.clone(), frame(0xff, 0, 0, &[0; 16_000])].concat().repeat(4);
    let bytes_that_take_slots = |_| byte.repeat(300);
    let fields = [&b"\x40\x01a\x00"[..], &[0xbe; 1_900]].concat();
    let trailers = |round| frame(HEADERS, END_HEADERS | END_STREAM, 2 * round + 1, &fields);
    let attacks: [&dyn Fn(u32) -> Vec<u8>; 4] =
        [&|_| Vec::new(), &bytes_that_keep_their_buffers, &bytes_that_take_slots, &trailers];
    for (number, attack) in attacks.into_iter().enumerate() {
        let keepalive_interval = Duration::from_secs(3_600);
        let settings = Http2Settings { connections_bytes_max: 2 << 20, keepalive_interval, ..Default::default() };
        let served = served(settings, Duration::ZERO);
        let _held = served.hold.clone().acquire_many_owned(1_000).await.unwrap();
        let mut connection = raw(&served, &preface()).await;
        let mut is_open = true;
        for round in 0..100 {
            is_open &= connection.write_all(&[call(round), attack(round)].concat()).await.is_ok();
            sleep(Duration::from_secs(1)).await;
        }
        assert_eq!(is_open, number == 0, "attack {number}");
    }
}

#[tokio::test(start_paused = true)]
async fn what_a_waiting_call_keeps_counts_as_memory_while_its_client_is_silent() {
    const HEADERS: u8 = 1;
    const END_HEADERS: u8 = 4;
    let headers = b"\x83\x86\x04\x18/cluster.v1.Peer/Digests\x00\x04keep\x00";
    for (calls_count, is_closed) in [(3, false), (5, true)] {
        let keepalive_interval = Duration::from_secs(3_600);
        let settings = Http2Settings { connections_bytes_max: 4 << 20, keepalive_interval, ..Default::default() };
        let served = served(settings, Duration::ZERO);
        let _held = served.hold.clone().acquire_many_owned(1_000).await.unwrap();
        let calls = (0..calls_count).flat_map(|number| frame(HEADERS, END_HEADERS, 2 * number + 1, headers));
        let mut connection = raw(&served, &[preface(), calls.collect()].concat()).await;
        let closed = timeout(Duration::from_millis(1_100), connection.read_to_end(&mut Vec::new())).await;
        assert_eq!(closed.is_ok(), is_closed, "{calls_count} calls");
    }
}

#[tokio::test(start_paused = true)]
async fn dropping_a_server_leaves_no_connection() {
    let served = served(Http2Settings::default(), Duration::from_secs(5));
    let channel = connected(&served).await;
    let _held = served.hold.clone().acquire_many_owned(1_000).await.unwrap();
    let call = tokio::spawn(async move { ask(&channel).await });
    sleep(Duration::from_millis(10)).await;
    served.ended.abort();
    let outcome = timeout(Duration::from_millis(10), call).await.expect("it is cut off at once").unwrap();
    assert!(!is_echo(outcome));
}

#[tokio::test(start_paused = true)]
async fn a_server_at_its_connection_limit_refuses_the_next_one() {
    let settings = Http2Settings { connections_max: 1, ..Http2Settings::default() };
    let served = served(settings, Duration::ZERO);
    let first = connected(&served).await;
    let (mut here, there) = tokio::io::duplex(1 << 16);
    served.connections.send(Box::new(there)).unwrap();
    assert_eq!(here.read(&mut [0; 1]).await.unwrap(), 0, "closed without a reply");
    assert!(is_echo(ask(&first).await));
    drop(first);
    advance(Duration::from_millis(10)).await;
    connected(&served).await;
}

/// As in a TLS handshake that never ends: the server's first write doesn't complete.
#[tokio::test(start_paused = true)]
async fn silent_connections_keep_no_other_waiting() {
    let served = served(Http2Settings::default(), Duration::ZERO);
    let (_silent, ends): (Vec<_>, Vec<_>) = (0..100).map(|_| tokio::io::duplex(1)).unzip();
    ends.into_iter().for_each(|end| served.connections.send(Box::new(end)).unwrap());
    sleep(Duration::from_millis(10)).await;
    timeout(Duration::from_millis(100), connected(&served)).await.expect("it is served at once");
}

#[tokio::test(start_paused = true)]
async fn a_client_that_sends_no_preface_is_disconnected() {
    let settings = Http2Settings { connections_max: 1, ..Http2Settings::default() };
    for sent in ["", "PRI * HTTP/2.0"] {
        let served = served(settings.clone(), Duration::ZERO);
        let (mut here, there) = tokio::io::duplex(1 << 16);
        served.connections.send(Box::new(there)).unwrap();
        let called_at = Instant::now();
        here.write_all(sent.as_bytes()).await.unwrap();
        let mut heard = Vec::new();
        here.read_to_end(&mut heard).await.unwrap();
        assert_eq!(called_at.elapsed().as_secs(), 10, "{sent}");
        connected(&served).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_that_has_sent_its_preface_may_stay_idle() {
    let served = served(Http2Settings::default(), Duration::ZERO);
    let channel = connected(&served).await;
    sleep(Duration::from_secs(3_600)).await;
    let _none_left_to_connect_with = served.connections;
    assert!(is_echo(ask(&channel).await));
}

#[tokio::test(start_paused = true)]
async fn an_old_connection_ends_without_a_failed_call() {
    let connection_age_max = Some(Duration::from_secs(30));
    let served = served(Http2Settings { connection_age_max, ..Http2Settings::default() }, Duration::ZERO);
    let script = Arc::new(Script::default());
    let channel = through(&script);
    for connections_count in 1..=3 {
        let (here, there) = tokio::io::duplex(1 << 16);
        script.prepare(Box::new(here));
        served.connections.send(Box::new(there)).unwrap();
        // The third call finds its connection old.
        for _ in 0..3 {
            assert!(is_echo(ask(&channel).await));
            assert_eq!(script.connects().len(), connections_count);
            sleep(Duration::from_secs(20)).await;
        }
    }
}

// --- TCP

#[tokio::test]
async fn tcp_listens_at_a_free_port_and_takes_it_again() {
    let mut listener = TcpTransport.listen("127.0.0.1:0".into()).await.unwrap();
    let address = listener.address.clone();
    assert_ne!(address, "127.0.0.1:0");
    let (here, there) = tokio::join!(TcpTransport.connect(address.clone()), listener.incoming.next());
    let mut here = here.unwrap();
    let mut there = there.unwrap().io;
    here.write_all(b"hello").await.unwrap();
    let mut heard = [0; 5];
    there.read_exact(&mut heard).await.unwrap();
    assert_eq!(&heard, b"hello");
    // The end that closes first keeps the port in TIME_WAIT for a minute; a restarted node must get it all the same.
    drop((there, listener));
    assert_eq!(here.read(&mut heard).await.unwrap(), 0);
    drop(here);
    assert_eq!(TcpTransport.listen(address.clone()).await.unwrap().address, address);
}

#[tokio::test]
async fn tcp_refuses_an_address_in_use() {
    let listener = TcpTransport.listen("127.0.0.1:0".into()).await.unwrap();
    let error = TcpTransport.listen(listener.address.clone()).await.err().expect("the address is in use");
    assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
}
