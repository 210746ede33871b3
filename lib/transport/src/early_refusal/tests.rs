//! Refusals between a real gRPC client and server, and on byte streams that are cut anywhere.

use std::{
    convert::Infallible,
    future::{pending, poll_fn},
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use futures_util::{
    FutureExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use http::{Extensions, HeaderMap};
use http_body::Body as _;
use jangbu_proto::{
    cluster::v1::{ForwardRequest, peer_client::PeerClient},
    reason,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex},
    time::{sleep, timeout},
};
use tonic::{Code, Request, body::Body, server::NamedService, service::Routes};

use super::*;
use crate::{Authorizer, Channel, ConnectionInfo, Http2Settings, Server, Transport, channel, serve};

const PATH: &str = "/cluster.v1.Peer/Forward";
const STREAMS_MAX: u32 = 256;

fn refusal() -> Status {
    let mut status = reason::overloaded("too many calls: 100 %", Duration::from_millis(500));
    status.metadata_mut().insert("detail", "12".parse().expect("it is ASCII"));
    status
}

/// Refuses calls while it is on, except for one in `admits_one_in`.
struct Gate {
    is_on: AtomicBool,
    asked: AtomicUsize,
    refused: AtomicUsize,
    admits_one_in: usize,
    status: Status,
    response: Arc<RefusalFrame>,
    /// The last message that it was asked about.
    message: Mutex<Option<Vec<u8>>>,
    pause_ms: AtomicUsize,
    late: AtomicUsize,
    /// Calls of a full connection without their messages.
    unseen: AtomicUsize,
    /// Each reservation is a clone.
    reservations: Arc<()>,
}

impl Gate {
    fn new(is_on: bool, admits_one_in: usize) -> Arc<Self> {
        let (asked, refused) = Default::default();
        let response = Arc::new(RefusalFrame::new(refusal()));
        Arc::new(Self {
            is_on: is_on.into(),
            asked,
            refused,
            admits_one_in,
            status: refusal(),
            response,
            message: Mutex::default(),
            pause_ms: 0.into(),
            late: 0.into(),
            unseen: 0.into(),
            reservations: Arc::default(),
        })
    }
}

impl EarlyRefusal for Gate {
    fn paths(&self) -> &'static [&'static str] {
        &["/cluster.v1.Peer/Digests", PATH]
    }

    fn is_active(&self) -> bool {
        self.is_on.load(Relaxed)
    }

    fn pause(&self) -> Duration {
        Duration::from_millis(self.pause_ms.load(Relaxed) as u64)
    }

    fn decide(&self, call: &EarlyCall<'_>) -> Verdict {
        assert_eq!(self.paths()[call.path], PATH);
        *self.message.lock().expect("nothing panics") = call.message.map(<[u8]>::to_vec);
        self.unseen.fetch_add((call.is_connection_full && call.is_message_missing).into(), Relaxed);
        self.late.fetch_add(call.is_late.into(), Relaxed);
        let is_its_turn = || self.asked.fetch_add(1, Relaxed) % self.admits_one_in == self.admits_one_in - 1;
        if !self.is_active() || (is_its_turn() && !call.is_connection_full) {
            let has_runtime = tokio::runtime::Handle::try_current().is_ok();
            return if has_runtime { Verdict::Admit(Box::new(self.reservations.clone())) } else { Verdict::Pass };
        }
        self.refused.fetch_add(1, Relaxed);
        Verdict::Refuse(self.response.clone())
    }
}

// --- between a client and a server

/// Answers with ABORTED and some headers of the request, once all of its message has arrived.
#[derive(Clone)]
struct Echo;

impl NamedService for Echo {
    const NAME: &'static str = "cluster.v1.Peer";
}

impl tower::Service<http::Request<Body>> for Echo {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let (head, mut body) = request.into_parts();
        Box::pin(async move {
            let mut received = 0;
            while let Some(frame) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
                match frame {
                    Ok(frame) => received += frame.into_data().map_or(0, |data| data.len()),
                    Err(status) => return Ok(status.into_http()),
                }
            }
            let header =
                |name: &'static str| head.headers.get(name).map_or("", |value| value.to_str().expect("it is ASCII"));
            let is_complete = received > header("bytes").parse().unwrap_or(0);
            Ok(Status::aborted(format!("{} {} {is_complete}", header("number"), header("ledger"))).into_http())
        })
    }
}

/// Makes one connection, and no second one if that is cut.
struct OneConnection(Mutex<Option<Io>>);

impl Transport for OneConnection {
    fn listen(&self, _: String) -> BoxFuture<'static, io::Result<Listener>> {
        unreachable!("no test listens here")
    }

    fn connect(&self, _: String) -> BoxFuture<'static, io::Result<Io>> {
        let connection = self.0.lock().expect("nothing panics").take();
        Box::pin(async move { connection.ok_or_else(|| io::ErrorKind::ConnectionRefused.into()) })
    }
}

fn listener(io: Io) -> Listener {
    let incoming: BoxStream<'static, Incoming> = stream::iter([Incoming::from(io)]).chain(stream::pending()).boxed();
    Listener { address: "memory:1".into(), incoming }
}

fn connected(settings: Http2Settings, gate: &Arc<Gate>) -> Channel {
    let (here, there) = duplex(1 << 16);
    let listener = listener(Box::new(there)).with_early_refusal(gate.clone(), settings.streams_max);
    let transport = OneConnection(Mutex::new(Some(Box::new(here))));
    let channel = channel(Arc::new(transport), "node:1", &settings).expect("it is an address");
    tokio::spawn(async move {
        let server = Server::new(Routes::new(Echo));
        serve(server, listener, &settings, Arc::default(), pending(), Duration::ZERO).await
    });
    channel
}

async fn call(channel: &Channel, number: usize, bytes: usize) -> Status {
    let mut request = Request::new(ForwardRequest { requests: vec![7; bytes].into(), ..ForwardRequest::default() });
    let metadata = request.metadata_mut();
    metadata.insert("number", number.into());
    metadata.insert("bytes", bytes.into());
    metadata.insert("ledger", ["main", "seoul", "busan"][number % 3].parse().expect("it is ASCII"));
    let answer = timeout(Duration::from_secs(60), PeerClient::new(channel.clone()).forward(request)).await;
    answer.expect("it is answered in time").expect_err("all responses are errors")
}

/// Whether the call was refused. Fails if the response isn't exactly that to this call.
fn is_refused(number: usize, answer: &Status) -> bool {
    if answer.code() == Code::Aborted {
        assert_eq!(answer.message(), format!("{number} {} true", ["main", "seoul", "busan"][number % 3]));
        return false;
    }
    let expected = refusal();
    assert_eq!((answer.code(), answer.message()), (expected.code(), expected.message()), "{answer}");
    assert_eq!(answer.details(), expected.details());
    assert_eq!(answer.metadata().get("detail"), expected.metadata().get("detail"));
    true
}

/// Connects, and calls until the client has learnt to do without the table for headers.
async fn refusing(settings: Http2Settings, gate: &Arc<Gate>) -> Channel {
    let channel = connected(settings, gate);
    for number in 0..100 {
        if is_refused(number, &call(&channel, number, 0).await) {
            return channel;
        }
    }
    panic!("no call is refused");
}

#[tokio::test]
async fn each_call_gets_its_response_under_intermittent_overload() {
    let gate = Gate::new(false, 5);
    let channel = connected(Http2Settings::default(), &gate);
    let answers = stream::iter(0..10_000).map(|number| {
        // Four long overloads, then many that end before every client knows of them.
        gate.is_on.store(if number < 8_000 { number % 2_000 >= 500 } else { number % 50 >= 25 }, Relaxed);
        let channel = channel.clone();
        async move { is_refused(number, &call(&channel, number, number % 700).await) }
    });
    let refused = answers.buffer_unordered(100).filter(|is_refused| std::future::ready(*is_refused)).count().await;
    assert_eq!(refused, gate.refused.load(Relaxed));
    assert!(refused > 4_000, "{refused} of 7,000, of which a fifth is admitted");
}

#[tokio::test]
async fn a_call_with_a_token_of_16_kib_is_refused_early_or_served() {
    let gate = Gate::new(true, usize::MAX);
    let channel = refusing(Http2Settings::default(), &gate).await;
    let token = format!("Bearer {}", "eyJhbGci".repeat(2 << 10));
    for (is_on, expected) in [(true, refusal().code()), (false, Code::Aborted)] {
        gate.is_on.store(is_on, Relaxed);
        let mut request = Request::new(ForwardRequest::default());
        request.metadata_mut().insert("authorization", token.parse().expect("it is ASCII"));
        let answer = PeerClient::new(channel.clone()).forward(request).await;
        assert_eq!(answer.expect_err("all responses are errors").code(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn connections_are_kept_alive_while_all_calls_are_refused() {
    let gate = Gate::new(true, usize::MAX);
    let channel = refusing(Http2Settings::default(), &gate).await;
    for number in 0..600 {
        assert!(is_refused(number, &call(&channel, number, 100).await));
        sleep(Duration::from_millis(100)).await;
    }
    sleep(Duration::from_secs(600)).await;
    assert!(is_refused(1, &call(&channel, 1, 100).await));
    gate.is_on.store(false, Relaxed);
    sleep(Duration::from_secs(600)).await;
    assert!(!is_refused(2, &call(&channel, 2, 100).await));
}

#[tokio::test(start_paused = true)]
async fn a_connection_pauses_after_a_refusal_and_stays_open() {
    let gate = Gate::new(true, usize::MAX);
    let channel = refusing(Http2Settings::default(), &gate).await;
    gate.pause_ms.store(700, Relaxed);
    let began = tokio::time::Instant::now();
    for number in 0..100 {
        assert!(is_refused(number, &call(&channel, number, 100).await));
    }
    // Each fresh call is followed by a pause, and that by a late call.
    assert_eq!((began.elapsed().as_secs(), gate.late.load(Relaxed)), (35, 50));
}

#[tokio::test(start_paused = true)]
async fn a_client_that_honours_the_retry_delay_is_never_paused() {
    let gate = Gate::new(true, usize::MAX);
    let channel = refusing(Http2Settings::default(), &gate).await;
    gate.pause_ms.store(700, Relaxed);
    for number in 0..10 {
        sleep(gate.response.retry_after).await;
        assert!(is_refused(number, &call(&channel, number, 100).await));
    }
    assert_eq!(gate.late.load(Relaxed), 0);
}

#[tokio::test(start_paused = true)]
async fn calls_that_were_cancelled_during_a_pause_are_neither_decided_nor_served() {
    let gate = Gate::new(true, usize::MAX);
    let channel = refusing(Http2Settings::default(), &gate).await;
    gate.pause_ms.store(700, Relaxed);
    assert!(is_refused(1, &call(&channel, 1, 100).await));
    for number in 2..6 {
        assert!(timeout(Duration::from_millis(100), call(&channel, number, 100)).await.is_err());
    }
    assert!(is_refused(6, &call(&channel, 6, 100).await));
    assert_eq!(gate.late.load(Relaxed), 1);
    gate.is_on.store(false, Relaxed);
    assert!(!is_refused(7, &call(&channel, 7, 100).await));
}

#[test]
fn hyper_gets_no_more_calls_than_it_serves_at_once() {
    let mut ends = Ends::established(&Gate::new(true, 1));
    let passes = |ends: &mut Ends, stream| {
        !ends.send(&frame(HEADERS, END_HEADERS | END_STREAM, stream, &block(PATH))).0.is_empty()
    };
    assert_eq!((3..1_000).step_by(2).filter(|stream| passes(&mut ends, *stream)).count(), 193);
    ends.answer(&frame(HEADERS, END_HEADERS | END_STREAM, 3, &[0x88]));
    ends.send(&frame(RST_STREAM, 0, 5, &[0, 0, 0, 8]));
    assert_eq!([1_001, 1_003, 1_005].map(|stream| passes(&mut ends, stream)), [true, true, false]);
}

#[tokio::test]
async fn refused_uploads_use_up_no_window() {
    let gate = Gate::new(true, 10);
    let channel = refusing(Http2Settings::default(), &gate).await;
    // Three times the connection's window.
    let calls = stream::iter(0..100).map(|number| {
        let channel = &channel;
        async move { is_refused(number, &call(channel, number, 1 << 20).await) }
    });
    let refused = calls.buffer_unordered(20).filter(|is_refused| std::future::ready(*is_refused)).count().await;
    assert!(refused >= 80, "{refused}");
    gate.is_on.store(false, Relaxed);
    for number in 0..40 {
        assert!(!is_refused(number, &call(&channel, number, 1 << 20).await));
    }
}

#[tokio::test]
async fn a_refused_request_that_exceeds_its_window_still_ends() {
    let gate = Gate::new(true, usize::MAX);
    let channel = refusing(Http2Settings { streams_max: 2, ..Http2Settings::default() }, &gate).await;
    for number in 0..6 {
        assert!(is_refused(number, &call(&channel, number, 10 << 20).await));
    }
}

#[tokio::test]
async fn cancelled_calls_leave_the_connection_intact() {
    let gate = Gate::new(true, 3);
    let channel = refusing(Http2Settings::default(), &gate).await;
    for number in 0..2_000 {
        let mut cancelled = std::pin::pin!(call(&channel, number, 100));
        for _ in 0..number % 7 {
            if cancelled.as_mut().now_or_never().is_some() {
                break;
            }
            tokio::task::yield_now().await;
        }
    }
    gate.is_on.store(false, Relaxed);
    assert!(!is_refused(1, &call(&channel, 1, 100).await));
}

// --- on byte streams

/// The client's end of a connection, and hyper's.
struct Ends {
    client: DuplexStream,
    hyper: RefusingIo,
}

impl Ends {
    fn new(gate: &Arc<Gate>) -> Self {
        let (client, there) = duplex(1 << 20);
        let calls = Arc::new(hpack::Calls::new(gate.paths()));
        Self {
            client,
            hyper: RefusingIo::new(Box::new(there), ConnectionInfo::default(), gate.clone(), calls, STREAMS_MAX),
        }
    }

    /// Sends these bytes to hyper. Returns what it sees, and what the client receives.
    fn send(&mut self, bytes: &[u8]) -> (Vec<u8>, Vec<u8>) {
        self.client.write_all(bytes).now_or_never().expect("there is space").expect("it is open");
        (available(&mut self.hyper), available(&mut self.client))
    }

    /// hyper sends these bytes.
    fn answer(&mut self, bytes: &[u8]) {
        self.hyper.write_all(bytes).now_or_never().expect("there is space").expect("it is open");
    }

    /// hyper has answered a first call, and the client does without the table for headers.
    fn established(gate: &Arc<Gate>) -> Self {
        let mut ends = Self::new(gate);
        let settings = [frame(SETTINGS, 0, 0, &[]), frame(SETTINGS, ACK, 0, &[])].concat();
        let response = frame(HEADERS, END_HEADERS | END_STREAM, 1, &[0x88]);
        let bytes = [settings, response].concat();
        ends.answer(&bytes);
        let first = [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &frame(SETTINGS, ACK, 0, &[])].concat();
        let (seen, received) = ends.send(&first);
        assert_eq!(seen, first);
        assert_eq!(received, [bytes, frame(SETTINGS, 0, 0, &frame::settings(0, STREAMS_UNDER_OVERLOAD))].concat());
        assert_eq!(ends.send(&frame(SETTINGS, ACK, 0, &[])), (vec![], vec![]));
        ends
    }
}

fn available(io: &mut (impl AsyncRead + Unpin)) -> Vec<u8> {
    let mut bytes = Vec::new();
    while let Some(read) = io.read_buf(&mut bytes).now_or_never() {
        if read.expect("it is open") == 0 {
            break;
        }
    }
    bytes
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let mut frame = BytesMut::new();
    frame::write(&mut frame, kind, flags, stream, payload);
    frame.to_vec()
}

fn block(path: &str) -> Vec<u8> {
    [&[0x83, 0x86, 0x04, path.len() as u8][..], path.as_bytes()].concat()
}

#[test]
fn frames_may_be_cut_anywhere() {
    const PING: u8 = 6;
    let plain = END_HEADERS;
    // Whether hyper sees it, and the frame.
    let frames = [
        (true, frame(PING, 0, 0, &[1; 8])),
        (false, frame(HEADERS, plain, 3, &block(PATH))),
        (true, frame(HEADERS, plain, 5, &block("/other"))),
        (false, frame(DATA, 0, 3, &[3; 40])),
        (true, frame(DATA, END_STREAM, 5, &[5; 40])),
        (true, frame(HEADERS, plain, 7, &[&[0x20][..], &block(PATH)].concat())),
        (false, frame(DATA, END_STREAM, 3, &[])),
        (false, frame(HEADERS, plain | END_STREAM | PRIORITY, 9, &[&[0; PRIORITY_BYTES][..], &block(PATH)].concat())),
        (true, frame(DATA, END_STREAM, 7, &[7; 40])),
        (false, frame(RST_STREAM, 0, 9, &[0, 0, 0, 8])),
        (true, frame(HEADERS, END_STREAM, 11, &block(PATH))),
        (true, frame(CONTINUATION, END_HEADERS, 11, &[0x83])),
        (true, frame(RST_STREAM, 0, 9, &[0, 0, 0, 8])),
        (true, frame(PING, ACK, 0, &[2; 8])),
    ];
    let sent: Vec<u8> = frames.iter().flat_map(|(_, frame)| frame).copied().collect();
    let expected: Vec<u8> =
        frames.iter().filter(|(is_seen, _)| *is_seen).flat_map(|(_, frame)| frame).copied().collect();
    let gate = Gate::new(true, usize::MAX);
    let start_of = |index: usize| frames[..index].iter().map(|(_, frame)| frame.len()).sum::<usize>();
    for cut in 0..=sent.len() {
        let mut responses = BytesMut::new();
        gate.response.write(&mut responses, 3);
        // A call that is read together with its cancellation needs no response.
        if (start_of(8)..start_of(9) + HEAD_BYTES).contains(&cut) {
            gate.response.write(&mut responses, 9);
        }
        let mut ends = Ends::established(&gate);
        let first = ends.send(&sent[..cut]);
        let second = ends.send(&sent[cut..]);
        assert_eq!([first.0, second.0].concat(), expected, "cut at {cut}");
        assert_eq!([first.1, second.1].concat(), responses, "cut at {cut}");
    }
}

#[test]
fn a_call_is_decided_by_its_message_unless_that_is_long() {
    const PING: u8 = 6;
    let gate = Gate::new(true, usize::MAX);
    let mut ends = Ends::established(&gate);
    let message = |length: u32| [&[0][..], &length.to_be_bytes(), &vec![7; length as usize]].concat();
    let data = |stream, length| frame(DATA, END_STREAM, stream, &message(length));
    for (stream, next, seen) in [
        (3, data(3, 40), Some(vec![7; 40])),
        (5, data(5, INBOX_BYTES as u32), None),
        (7, frame(DATA, END_STREAM, 7, &[1, 0, 0, 0, 1, 7]), None),
        (9, frame(PING, 0, 0, &[1; 8]), None),
    ] {
        ends.send(&frame(HEADERS, END_HEADERS, stream, &block(PATH)));
        assert_eq!(gate.refused.load(Relaxed), stream as usize / 2 - 1, "it waits for what comes next");
        ends.send(&next);
        assert_eq!(gate.refused.load(Relaxed), stream as usize / 2);
        assert_eq!(*gate.message.lock().expect("nothing panics"), seen, "stream {stream}");
    }
}

#[tokio::test(start_paused = true)]
async fn calls_that_are_read_together_are_decided_by_their_messages_and_keep_their_reservations() {
    let gate = Gate::new(true, 1);
    let mut ends = Ends::established(&gate);
    let [_, block] = blocks();
    let streams = (3..).step_by(2).take(190);
    let headers = streams.clone().flat_map(|stream| frame(HEADERS, END_HEADERS, stream, &block));
    let sent: Vec<u8> = headers.chain(streams.flat_map(|stream| frame(DATA, END_STREAM, stream, &[0; 5]))).collect();
    ends.client.write_all(&sent).await.expect("it is open");
    ends.hyper.read_u8().await.expect("it is open");
    assert_eq!(*gate.message.lock().expect("nothing panics"), Some(Vec::new()), "behind all the headers");
    assert_eq!(available(&mut ends.hyper), sent[1..]);
    assert_eq!(Arc::strong_count(&gate.reservations), 1 + 190);
    sleep(Duration::from_millis(1)).await;
    assert_eq!(Arc::strong_count(&gate.reservations), 1);
}

#[test]
fn a_backlog_of_calls_without_messages_does_not_hold_up_later_calls() {
    for (are_cancelled, decided_count) in [(true, 1), (false, 501)] {
        let gate = Gate::new(true, usize::MAX);
        let mut ends = Ends::established(&gate);
        let headers = |stream| frame(HEADERS, END_HEADERS, stream, &block(PATH));
        let streams = (3..).step_by(2).take(500);
        let resets =
            streams.clone().filter(|_| are_cancelled).map(|stream| frame(RST_STREAM, 0, stream, &[0, 0, 0, 8]));
        ends.send(&streams.map(headers).chain(resets).flatten().collect::<Vec<u8>>());
        ends.send(&[headers(2_001), frame(DATA, END_STREAM, 2_001, &[0; 5])].concat());
        assert_eq!((ends.hyper.filter.latest, gate.refused.load(Relaxed)), (2_001, decided_count));
    }
}

#[test]
fn the_middle_of_a_backlog_is_refused_unseen_and_its_newest_calls_are_decided() {
    let gate = Gate::new(true, usize::MAX);
    let mut ends = Ends::established(&gate);
    let [_, block] = blocks();
    let call =
        |stream| [frame(HEADERS, END_HEADERS, stream, &block), frame(DATA, END_STREAM, stream, &[0; 5])].concat();
    let per_read = BACKLOG_BYTES / call(3).len();
    ends.send(&(3..).step_by(2).take(per_read * 9 / 2).flat_map(call).collect::<Vec<u8>>());
    assert!(gate.unseen.load(Relaxed) > 2 * per_read);
    assert_eq!(*gate.message.lock().expect("nothing panics"), Some(Vec::new()));
}

#[test]
fn the_first_call_after_new_settings_is_left_to_hyper() {
    let gate = Gate::new(true, usize::MAX);
    let mut ends = Ends::established(&gate);
    let call = |stream| frame(HEADERS, END_HEADERS | END_STREAM, stream, &block(PATH));
    assert!(ends.send(&call(3)).0.is_empty());
    ends.answer(&frame(SETTINGS, ACK, 0, &[]));
    assert_eq!(ends.send(&call(5)), (call(5), frame(SETTINGS, ACK, 0, &[])));
    ends.answer(&frame(HEADERS, END_HEADERS | END_STREAM, 5, &[0x88]));
    assert!(ends.send(&call(7)).0.is_empty());
}

#[test]
fn after_an_overload_the_client_has_its_window_and_its_table_again() {
    let gate = Gate::new(true, usize::MAX);
    let mut ends = Ends::established(&gate);
    assert_eq!(ends.send(&frame(HEADERS, END_HEADERS, 3, &block(PATH))), (vec![], vec![]));
    let mut response = BytesMut::new();
    gate.response.write(&mut response, 3);
    assert_eq!(ends.send(&frame(DATA, END_STREAM, 3, &[0; 300])), (vec![], response.to_vec()));
    gate.is_on.store(false, Relaxed);
    let window = frame(WINDOW_UPDATE, 0, 0, &300u32.to_be_bytes());
    let cancellation = frame(RST_STREAM, 0, 3, &[0, 0, 0, 8]);
    assert_eq!(
        ends.send(&cancellation),
        (vec![], [frame(SETTINGS, 0, 0, &frame::settings(TABLE_BYTES, STREAMS_MAX)), window].concat())
    );
    assert_eq!(ends.send(&frame(SETTINGS, ACK, 0, &[])), (vec![], vec![]));
    assert!(ends.hyper.filter.is_on, "hyper doesn't know of stream 3");
    let call = frame(HEADERS, END_HEADERS | END_STREAM, 5, &block(PATH));
    assert_eq!(ends.send(&call), (call, vec![]));
    assert!(!ends.hyper.filter.is_on);
    assert_eq!(ends.send(&cancellation), (cancellation, vec![]));
}

#[test]
fn while_hyper_is_amid_a_frame_it_gets_the_calls() {
    let gate = Gate::new(true, usize::MAX);
    let mut ends = Ends::established(&gate);
    ends.answer(&frame(DATA, 0, 1, &[1; 10])[..12]);
    let call = frame(HEADERS, END_HEADERS | END_STREAM, 3, &block(PATH));
    assert_eq!(ends.send(&call).0, call);
    assert_eq!(gate.refused.load(Relaxed), 0);
}

/// Numbers that look random, and are the same in each run (xorshift).
struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 11) as usize % limit
    }

    fn bytes(&mut self, count: usize) -> Vec<u8> {
        (0..count).map(|_| self.below(256) as u8).collect()
    }

    /// Frames that a client might send, valid or not.
    fn frame(&mut self) -> Vec<u8> {
        let stream = self.below(60) as u32;
        let length = [0, 5, 8, 300, 20_000][self.below(5)];
        let payload = self.bytes(length);
        match self.below(8) {
            0 => payload,
            1 => frame(self.below(12) as u8, self.below(256) as u8, stream, &payload),
            2 => frame(HEADERS, END_HEADERS, stream, &payload),
            3 => frame(SETTINGS, ACK, 0, &[]),
            4 | 5 => frame(DATA, self.below(2) as u8, stream, &payload),
            _ => frame(HEADERS, END_HEADERS | self.below(2) as u8, stream, &block(PATH)),
        }
    }
}

#[test]
fn whatever_a_client_sends_its_frames_and_those_of_hyper_stay_whole() {
    for seed in 1..300 {
        let mut random = Random(seed);
        let gate = Gate::new(true, 1 + random.below(4));
        let mut ends = Ends::established(&gate);
        let pings: Vec<u8> = (0..200u64).flat_map(|number| frame(6, 0, 0, &number.to_be_bytes())).collect();
        let mut unsent = &pings[..];
        let mut received = Vec::new();
        while !unsent.is_empty() {
            gate.is_on.store(random.below(4) > 0, Relaxed);
            let frame = random.frame();
            let cut = random.below(frame.len() + 1);
            received.extend(ends.send(&frame[..cut]).1);
            let next = unsent.len().min(1 + random.below(60));
            ends.answer(&unsent[..next]);
            unsent = &unsent[next..];
            received.extend(ends.send(&frame[cut..]).1);
            assert!(ends.hyper.filter.inbox.len() <= 8 * INBOX_BYTES);
            assert!(ends.hyper.filter.outbox.len() <= 2 * OUTBOX_BYTES_MAX);
        }
        let mut from_hyper = Vec::new();
        let mut received = &received[..];
        while let Some(head) = Head::parse(received) {
            let (frame, rest) = received.split_at(HEAD_BYTES + head.length);
            match head.kind {
                6 => from_hyper.extend_from_slice(frame),
                HEADERS => assert_eq!(frame[HEAD_BYTES..], gate.response.bytes[HEAD_BYTES..], "seed {seed}"),
                kind => assert!([SETTINGS, WINDOW_UPDATE].contains(&kind), "seed {seed}: {head:?}"),
            }
            received = rest;
        }
        assert!(received.is_empty() && from_hyper == pings, "seed {seed}");
    }
}

#[test]
fn bytes_pass_unchanged_if_nothing_is_refused() {
    for seed in 1..300 {
        let mut random = Random(seed);
        let gate = Gate::new(false, 1);
        let mut ends = Ends::new(&gate);
        let mut sent = Vec::new();
        let mut seen = Vec::new();
        for _ in 0..50 {
            gate.is_on.store(random.below(2) > 0, Relaxed);
            let frame = random.frame();
            let cut = random.below(frame.len() + 1);
            for part in [&frame[..cut], &frame[cut..]] {
                seen.extend(ends.send(part).0);
            }
            sent.extend(frame);
        }
        assert!(sent.starts_with(&seen), "seed {seed}");
        assert!(sent.len() - seen.len() < INBOX_BYTES, "seed {seed}: only incomplete headers are held back");
    }
}

// --- the cost

impl Authorizer for Gate {
    fn authorize(&self, _: &ConnectionInfo, _: &str, _: &HeaderMap, _: &mut Extensions) -> Result<(), Status> {
        Err(self.status.clone())
    }
}

/// The headers of a call, as a client writes them for the first time, and again with the help of the table.
fn blocks() -> [Vec<u8>; 2] {
    let token = "x".repeat(60);
    let headers = [
        (":authority", "node-1.jangbu.example:3001"),
        ("te", "trailers"),
        ("content-type", "application/grpc"),
        ("user-agent", "grpc-java-netty/1.62.2"),
        ("grpc-timeout", "1999m"),
        ("authorization", token.as_str()),
    ];
    let string = |text: &str| [&[text.len() as u8][..], text.as_bytes()].concat();
    let insertions = headers.map(|(name, value)| [&[0x40][..], &string(name), &string(value)].concat()).concat();
    let literals = headers.map(|(name, value)| [&[0x00][..], &string(name), &string(value)].concat()).concat();
    [[block(PATH), insertions].concat(), [block(PATH), literals].concat()]
}

/// Prints nanoseconds per call, with both ends on one thread:
/// `cargo test --release -p jangbu-transport refusal_costs -- --ignored --nocapture`
#[test]
#[ignore = "a measurement"]
fn the_cost_of_a_refusal() {
    const AT_ONCE: u32 = 100;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("there are resources");
    let cases = [("hyper", false, false), ("hyper behind an idle filter", true, false), ("the filter", true, true)];
    for (refuses, is_filtered, is_early) in cases.into_iter().cycle().take(3 * cases.len()) {
        let gate = Gate::new(is_early, usize::MAX);
        let elapsed = runtime.block_on(async {
            let (mut client, there) = duplex(1 << 20);
            let settings = Http2Settings::default();
            let mut listener = listener(Box::new(there));
            if is_filtered {
                listener = listener.with_early_refusal(gate.clone(), STREAMS_MAX);
            }
            let server = Server::with_auth(Routes::new(Echo), gate.clone());
            let serving = serve(server, listener, &settings, Arc::default(), pending(), Duration::ZERO);
            let calling = async {
                client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.expect("it is open");
                client.write_all(&frame(SETTINGS, 0, 0, &[])).await.expect("it is open");
                let [first, literal] = blocks();
                // Six insertions: the table has them in reverse order.
                let indexed = [block(PATH), (62..68).rev().map(|index| 0x80 | index).collect()].concat();
                let mut started = Instant::now();
                let mut stream = 1;
                let mut position = Position::new(0);
                let mut bytes = Vec::with_capacity(1 << 16);
                for round in 0..1_100 {
                    if round == 100 {
                        started = Instant::now();
                    }
                    let calls = if round < 2 { 1 } else { AT_ONCE };
                    let mut batch = BytesMut::new();
                    for _ in 0..calls {
                        let block = match (round, is_early) {
                            (0, _) => &first,
                            (_, true) => &literal,
                            (_, false) => &indexed,
                        };
                        frame::write(&mut batch, HEADERS, END_HEADERS, stream, block);
                        frame::write(&mut batch, DATA, END_STREAM, stream, &[0; 150]);
                        stream += 2;
                    }
                    client.write_all(&batch).await.expect("it is open");
                    let mut responses = 0;
                    let mut settings = 0;
                    while responses < calls {
                        bytes.clear();
                        client.read_buf(&mut bytes).await.expect("it is open");
                        position.advance(&bytes, |head| {
                            responses += u32::from(head.kind == HEADERS);
                            settings += u32::from(head.kind == SETTINGS && !head.has(ACK));
                        });
                        for _ in 0..std::mem::take(&mut settings) {
                            client.write_all(&frame(SETTINGS, ACK, 0, &[])).await.expect("it is open");
                        }
                    }
                }
                started.elapsed()
            };
            tokio::select! {
                ended = serving => panic!("{ended:?}"),
                elapsed = calling => elapsed,
            }
        });
        assert_eq!(gate.refused.load(Relaxed) > 100_000, is_early);
        println!("{refuses} refuses: {} ns a call", elapsed.as_nanos() / (1_000 * u128::from(AT_ONCE)));
    }
}
