//! Hostile clients: they are cut off, cost a bounded amount of memory, and don't affect others.

use std::{
    io,
    path::Path,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures_util::{future::join_all, stream};
use h2::{SendStream, client::ResponseFuture};
use jangbu_ledger::{Account, AccountId};
use jangbu_proto::{
    jangbu::v1::{QueryAccountsRequest, QueryFilter, SubmitRequest},
    reason,
};
use jangbu_tests::{
    Cluster, Consistency, DEADLINE, LEDGER, NodeClient, Process, Settings, Sizes, Workload, check_history, jangbud,
    until,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpSocket, TcpStream},
    time::timeout,
};
use tonic::{
    Code,
    codegen::http::{Request, Version},
};

/// The most memory that an attack may cost: far more than any of these tests needs, far less than what is tried.
const GROWTH_MAX_KIB: u64 = 400 * 1024;

/// Starts a cluster of one node, with `limits` as the section `[limits]` of its configuration.
pub(crate) async fn cluster(limits: &str, tls: bool) -> Cluster {
    let mut cluster = Cluster::not_started(Settings { nodes_count: 1, sizes: Sizes::Small, tls });
    cluster.node(1).adjust(&format!("[limits]\n{limits}\n"));
    cluster.start_all();
    cluster.initialize().await;
    cluster.until_serving().await;
    cluster
}

/// Runs an attack during a workload: it must go on without errors, and the node's memory must not grow.
async fn assert_harmless(mut cluster: Cluster, harm: impl AsyncFnOnce(&Cluster)) {
    let workload = Workload::start(&cluster).await;
    workload.until_progress(50, "before anything happens").await;
    let before = memory_kib(&cluster);
    harm(&cluster).await;
    workload.until_progress(50, "after the harm").await;
    let grown = memory_kib(&cluster).saturating_sub(before);
    assert!(grown < GROWTH_MAX_KIB, "the node grew by {grown} KiB");
    println!("the node grew by {grown} KiB");
    check_history(&mut cluster, &workload.stop().await).await;
}

fn memory_kib(cluster: &Cluster) -> u64 {
    status_kib(cluster, "VmRSS:")
}

fn peak_memory_kib(cluster: &Cluster) -> u64 {
    status_kib(cluster, "VmHWM:")
}

fn status_kib(cluster: &Cluster, field: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", cluster.node(1).pid())).expect("it runs");
    let line = status.lines().find(|line| line.starts_with(field)).expect("Linux says so");
    line.split_whitespace().nth(1).and_then(|number| number.parse().ok()).expect("a number")
}

type Sender = h2::client::SendRequest<Bytes>;

/// A bare HTTP/2 connection, and how it ends.
async fn http2(address: &str, window: u32) -> (Sender, tokio::task::JoinHandle<Result<(), h2::Error>>) {
    let io = connect_from_elsewhere(address).await.expect("the port is open");
    let mut builder = h2::client::Builder::new();
    builder.initial_window_size(window).max_concurrent_reset_streams(100_000);
    let (sender, connection) = builder.handshake::<_, Bytes>(io).await.expect("HTTP/2 is spoken");
    (sender, tokio::spawn(connection))
}

/// From another address than the workload's: without TLS, that is another identity.
async fn connect_from_elsewhere(address: &str) -> io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind("127.0.0.2:0".parse().expect("an address"))?;
    socket.connect(address.parse().expect("an address")).await
}

/// The ports for gRPC and for the HTTP API.
fn ports(cluster: &Cluster) -> [&str; 2] {
    let addresses = &cluster.node(1).addresses;
    [&addresses.client, &addresses.api]
}

fn call(cluster: &Cluster, path: &str) -> Request<()> {
    let uri = format!("http://{}{path}", cluster.node(1).addresses.client);
    let request = Request::post(uri).version(Version::HTTP_2).header("content-type", "application/grpc");
    request.header("te", "trailers").body(()).expect("a request")
}

/// Encodes a message with gRPC's length prefix.
pub(crate) fn framed(message: &impl prost::Message) -> Bytes {
    framed_bytes(&message.encode_to_vec())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_never_reads_responses_is_disconnected() {
    assert_harmless(cluster("client_stall_ms_max = 1000", false).await, async |cluster| {
        create_many_accounts(cluster).await;
        for window in [0, 100_000] {
            let (mut sender, ended) = http2(&cluster.node(1).addresses.client, window).await;
            let filter = QueryFilter { limit: 8_189, ..Default::default() };
            let asked = framed(&QueryAccountsRequest { filter: Some(filter), read: None });
            let mut unread = Vec::new();
            for _ in 0..100 {
                let Ok(ready) = sender.clone().ready().await else { break };
                sender = ready;
                let (answer, mut body) =
                    sender.send_request(call(cluster, "/jangbu.v1.Ledger/QueryAccounts"), false).expect("it is sent");
                body.send_data(asked.clone(), true).expect("it is sent");
                // Kept, and never read.
                unread.push(answer);
            }
            // Nothing at this end closes it: the calls are kept.
            let cut = timeout(DEADLINE, ended).await;
            assert!(cut.is_ok(), "window {window}: it is not cut off");
        }
        let cuts = || cluster.node(1).output().matches("isn't reading its responses").count();
        until("each connection is cut for this, and that is told", async || (cuts() == 2).then_some(())).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rapid_reset_flood_is_disconnected() {
    assert_harmless(cluster("", false).await, async |cluster| {
        for port in ports(cluster) {
            let (mut sender, ended) = http2(port, 65_535).await;
            let mut opened = 0;
            let until = Instant::now() + DEADLINE;
            while !ended.is_finished() && Instant::now() < until {
                let Ok(ready) = sender.clone().ready().await else { break };
                sender = ready;
                let path = "/jangbu.v1.Ledger/CreateTransfers";
                let Ok((_, mut body)) = sender.send_request(call(cluster, path), false) else { break };
                body.send_reset(h2::Reason::CANCEL);
                opened += 1;
            }
            let cut = timeout(DEADLINE, ended).await.expect("it is cut off").expect("no panic");
            assert!(cut.is_err(), "after {opened} calls: {cut:?}");
            println!("cut off after {opened} resets");
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_beyond_the_stream_limit_of_a_connection_are_refused() {
    assert_harmless(cluster("", false).await, async |cluster| {
        for port in ports(cluster) {
            let mut io = TcpStream::connect(port).await.expect("the port is open");
            let (path, content_type) = match port == cluster.node(1).addresses.api {
                true => ("/v1/transfers", "application/json"),
                false => ("/jangbu.v1.Ledger/CreateTransfers", "application/grpc"),
            };
            // By hand, because a client library respects the limit.
            let mut flood = PREFACE.to_vec();
            flood.extend(frame(SETTINGS, 0, 0, &[]));
            for number in 0..FLOOD {
                flood.extend(frame(HEADERS, END_HEADERS, number * 2 + 1, &begun_call(port, path, content_type)));
            }
            let (mut heard, mut words) = io.split();
            let (sent, seen) = tokio::join!(words.write_all(&flood), refusals(&mut heard));
            let Seen { refused, cut } = seen;
            assert!(refused >= FLOOD - 256 || cut, "of {FLOOD} calls {refused} are refused ({sent:?})");
            println!("{refused} of {FLOOD} calls are refused; cut off: {cut}");
        }
    })
    .await;
}

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FLOOD: u32 = 2_000;

// Kinds of frames, and flags (RFC 9113).
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
const REFUSED_STREAM: u32 = 7;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Headers of a call whose message never comes: each a literal that isn't to be remembered (RFC 7541, 6.2.2).
fn begun_call(authority: &str, path: &str, content_type: &str) -> Vec<u8> {
    let headers = [
        (":method", "POST"),
        (":scheme", "http"),
        (":path", path),
        (":authority", authority),
        ("te", "trailers"),
        ("content-type", content_type),
    ];
    let literal = |text: &str| [&[text.len() as u8], text.as_bytes()].concat();
    headers.iter().flat_map(|(name, value)| [vec![0], literal(name), literal(value)].concat()).collect()
}

struct Seen {
    refused: u32,
    cut: bool,
}

/// What the node answers, until all that is too much is refused or nothing more comes.
async fn refusals(heard: &mut (impl tokio::io::AsyncRead + Unpin)) -> Seen {
    let mut seen = Seen { refused: 0, cut: false };
    let listening = async {
        while seen.refused < FLOOD - 256 {
            let mut head = [0; 9];
            if heard.read_exact(&mut head).await.is_err() {
                seen.cut = true;
                return;
            }
            let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
            if heard.read_exact(&mut payload).await.is_err() {
                seen.cut = true;
                return;
            }
            match head[3] {
                RST_STREAM if payload == REFUSED_STREAM.to_be_bytes() => seen.refused += 1,
                GOAWAY => seen.cut = true,
                _ => {}
            }
        }
    };
    let _ = timeout(DEADLINE, listening).await; // what was seen until then counts
    seen
}

#[tokio::test(flavor = "multi_thread")]
async fn an_oversized_message_is_refused_before_its_body_arrives() {
    assert_harmless(cluster("", false).await, async |cluster| {
        for claimed in [4 * 1024 * 1024 + 1, u32::MAX] {
            let (sender, _ended) = http2(&cluster.node(1).addresses.client, 65_535).await;
            let mut sender = sender.ready().await.expect("it is open");
            let request = call(cluster, "/jangbu.v1.Ledger/CreateTransfers");
            let (answer, mut body) = sender.send_request(request, false).expect("it is sent");
            let head = [&[0][..], &claimed.to_be_bytes()].concat();
            body.send_data(head.into(), false).expect("it is sent");
            let answer = timeout(DEADLINE, answer).await.expect("a response").expect("a response");
            let status = answer.headers().get("grpc-status").expect("it is refused").clone();
            assert_eq!(status, "11", "OUT_OF_RANGE; {claimed} bytes: {answer:?}");
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn incomplete_messages_take_bounded_memory_and_time_out() {
    // Far less than the gigabyte that 256 of the largest messages are.
    const HALF_SENT_MAX_KIB: u64 = 160 * 1024;
    assert_harmless(cluster("client_stall_ms_max = 1000", false).await, async |cluster| {
        let (mut sender, _ended) = http2(&cluster.node(1).addresses.client, 65_535).await;
        let before = memory_kib(cluster);
        let almost_all = Bytes::from(vec![0; 4 * 1024 * 1024 - 100]);
        let head = [&[0][..], &(4u32 * 1024 * 1024).to_be_bytes()].concat();
        let mut answers = Vec::new();
        let mut bodies = Vec::new();
        for _ in 0..250 {
            sender = sender.ready().await.expect("it is open");
            let request = call(cluster, "/jangbu.v1.Ledger/CreateTransfers");
            let (answer, mut body) = sender.send_request(request, false).expect("it is sent");
            body.send_data(head.clone().into(), false).expect("it is sent");
            body.send_data(almost_all.clone(), false).expect("it is sent");
            answers.push(answer);
            // Kept, and never ended.
            bodies.push(body);
        }
        let mut most = 0;
        for answer in answers.drain(..12) {
            let answer = timeout(DEADLINE, answer).await.expect("its call is ended").expect("a response");
            let status = answer.headers().get("grpc-status").expect("it is refused").clone();
            assert_eq!(status, "4", "DEADLINE_EXCEEDED: {answer:?}");
            most = memory_kib(cluster).max(most);
        }
        let grown = most.saturating_sub(before);
        assert!(grown < HALF_SENT_MAX_KIB, "the node grew by {grown} KiB while 250 messages were half sent");
        println!("the node grew by {grown} KiB while 250 messages were half sent");
    })
    .await;
}

const MESSAGE_BYTES_MAX: usize = 4 << 20;

/// A gRPC message of these bytes.
fn framed_bytes(message: &[u8]) -> Bytes {
    [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat().into()
}

/// Begins a call with these bytes. `None`: the connection is closed.
async fn send(
    sender: &Sender,
    call: Request<()>,
    bytes: Bytes,
    ends: bool,
) -> Option<(ResponseFuture, SendStream<Bytes>)> {
    let (answer, mut body) = sender.clone().ready().await.ok()?.send_request(call, false).ok()?;
    body.send_data(bytes, ends).ok()?;
    Some((answer, body))
}

/// The code that a call on a new connection fails with.
async fn code_of(cluster: &Cluster, call: Request<()>, bytes: Bytes, ends: bool) -> Code {
    let (sender, _ended) = http2(&cluster.node(1).addresses.client, 65_535).await;
    let (answer, _body) = send(&sender, call, bytes, ends).await.expect("it is sent");
    let (head, mut body) = timeout(DEADLINE, answer).await.expect("it is ended").expect("a response").into_parts();
    let status = match head.headers.contains_key("grpc-status") {
        true => head.headers,
        false => timeout(DEADLINE, body.trailers()).await.expect("it is ended").unwrap().expect("it has no reply"),
    };
    Code::from_bytes(status["grpc-status"].as_bytes())
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_of_empty_elements_are_refused_before_they_are_decoded() {
    let cluster = cluster("", false).await;
    let before = peak_memory_kib(&cluster);
    for (method, element) in [
        ("CreateAccounts", &[0x0a, 0][..]),
        ("CreateTransfers", &[0x0a, 0]),
        ("LookupAccounts", &[0x0a, 0]),
        ("LookupTransfers", &[0x0a, 0]),
        ("LookupRefusals", &[0x0a, 0]),
    ] {
        let message = framed_bytes(&element.repeat(MESSAGE_BYTES_MAX / element.len()));
        let code = code_of(&cluster, call(&cluster, &format!("/jangbu.v1.Ledger/{method}")), message, true).await;
        let grown = peak_memory_kib(&cluster) - before;
        assert!(code == Code::InvalidArgument && grown < 64 << 10, "{method}: {code:?}; the node grew by {grown} KiB");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unary_calls_that_are_left_open_and_idle_streams_are_ended() {
    let cluster = cluster("client_stall_ms_max = 500", false).await;
    let unary = [
        "/jangbu.v1.Ledger/CreateTransfers",
        "/cluster.v1.Operator/Status",
        "/grpc.health.v1.Health/Check",
        "/grpc.health.v1.Health/Watch",
    ];
    let calls = unary.into_iter().flat_map(|path| [(path, Bytes::new()), (path, framed_bytes(&[]))]);
    let codes = calls.map(|(path, sent)| code_of(&cluster, call(&cluster, path), sent, false));
    assert_eq!(join_all(codes).await, [Code::DeadlineExceeded; 8]);

    let reflection = call(&cluster, "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo");
    assert_eq!(code_of(&cluster, reflection, Bytes::new(), false).await, Code::Ok);
    let mut replies = cluster.client(1).ledger().submit(stream::pending()).await.unwrap().into_inner();
    let ended = timeout(DEADLINE, replies.message()).await.expect("it is ended").unwrap_err();
    assert_eq!(reason::details(&ended).reason, reason::NOT_PROPOSED);
}

#[tokio::test(flavor = "multi_thread")]
async fn compressed_messages_and_large_ones_for_health_and_operators_are_refused() {
    let cluster = cluster("", false).await;
    // An unknown field.
    let padded = framed_bytes(&[0x78, 0].repeat(33_000));
    for path in ["/grpc.health.v1.Health/Check", "/cluster.v1.Operator/Status"] {
        assert_eq!(code_of(&cluster, call(&cluster, path), padded.clone(), true).await, Code::OutOfRange, "{path}");
    }
    let mut compressed = call(&cluster, "/jangbu.v1.Ledger/CreateTransfers");
    compressed.headers_mut().insert("grpc-encoding", "gzip".parse().expect("a header"));
    assert_eq!(code_of(&cluster, compressed, vec![1, 0, 0, 0, 0].into(), true).await, Code::Unimplemented);
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_errors_that_quote_their_requests_count_as_memory() {
    // Each is quoted in 7 kB, and there are more than the socket's buffers take.
    let encoding = [&b"\x40\x0dgrpc-encoding\x7f\xe9\x06"[..], &[0xff; 1_000]].concat();
    let cluster = cluster("connections_bytes_max = 67108864\nclient_stall_ms_max = 600000", false).await;
    let port = &cluster.node(1).addresses.client;
    let check = begun_call(port, "/grpc.health.v1.Health/Check", "application/grpc");
    let mut connections = Vec::new();
    for _ in 0..120 {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.set_recv_buffer_size(4_096).expect("it is set");
        let mut io = socket.connect(port.parse().expect("an address")).await.expect("the port is open");
        io.write_all(&[PREFACE, &frame(SETTINGS, 0, 0, &[])].concat()).await.expect("it listens");
        connections.push(io);
    }
    for round in 0..10 {
        let calls = (round * 250..(round + 1) * 250).flat_map(|number| {
            let field = if number == 0 { &encoding[..] } else { &[0xbe] };
            frame(HEADERS, END_HEADERS | END_STREAM, 2 * number + 1, &[&check[..], field].concat())
        });
        let calls: Vec<_> = calls.collect();
        for io in &mut connections {
            let _ = timeout(Duration::from_millis(10), io.write_all(&calls)).await; // it may be closed
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    until("some are closed", async || cluster.node(1).output().contains("memory limit was reached").then_some(()))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_reflection_may_queue_counts_as_memory() {
    let cluster = cluster("connections_bytes_max = 67108864\nclient_stall_ms_max = 600000", false).await;
    let path = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";
    let mut calls = Vec::new();
    for _ in 0..2 {
        let (sender, _) = http2(&cluster.node(1).addresses.client, 0).await;
        for _ in 0..200 {
            calls.push(send(&sender, call(&cluster, path), Bytes::new(), false).await);
        }
    }
    until("one is closed", async || cluster.node(1).output().contains("memory limit was reached").then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_identity_on_many_connections_takes_bounded_memory() {
    const CONNECTIONS: usize = 24;
    const LIMIT_KIB: u64 = 64 << 10;
    // An attack costs about three times the limit (docs/security/roles.md). A fourth is for that "about" and for the
    // workload.
    const GROWN_MAX_KIB: u64 = 4 * LIMIT_KIB;
    let limits = format!("connections_bytes_max = {}\nclient_stall_ms_max = 600000", LIMIT_KIB << 10);
    let half_sent = framed_bytes(&vec![0; MESSAGE_BYTES_MAX]).slice(..MESSAGE_BYTES_MAX);
    let announced = half_sent.slice(..6);
    let answered = framed(&SubmitRequest { records: vec![0; MESSAGE_BYTES_MAX - 100].into(), ..Default::default() });
    let small = framed(&SubmitRequest { records: vec![0; 32].into(), ..Default::default() });
    // Its replies are never read, so its requests stay in HTTP/2's buffers.
    let queued = Bytes::from(small.repeat(MESSAGE_BYTES_MAX / small.len()));
    for (method, bytes, window) in [
        ("CreateAccounts", announced, 65_535),
        ("CreateTransfers", half_sent, 65_535),
        ("Submit", answered, 65_535),
        ("Submit", queued, 0),
    ] {
        // A node for each attack: the peak would include what the allocator has kept of the earlier ones.
        assert_harmless(cluster(&limits, false).await, async |cluster| {
            let before = peak_memory_kib(cluster);
            let mut connections = Vec::new();
            let mut calls = Vec::new();
            for _ in 0..CONNECTIONS {
                let (sender, ended) = http2(&cluster.node(1).addresses.client, window).await;
                for _ in 0..4 {
                    calls.push(
                        send(&sender, call(cluster, &format!("/jangbu.v1.Ledger/{method}")), bytes.clone(), false)
                            .await,
                    );
                }
                connections.push((sender, ended));
            }
            let open_count = || connections.iter().filter(|(_, ended)| !ended.is_finished()).count();
            until("most connections are closed", async || (open_count() <= CONNECTIONS / 4).then_some(())).await;
            let grown = peak_memory_kib(cluster) - before;
            println!("{method}: the node grew by {grown} KiB while 384 MiB were offered");
            assert!(grown < GROWN_MAX_KIB, "{method}: the node grew by {grown} KiB");
            connections.iter().for_each(|(_, ended)| ended.abort());
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unauthenticated_connections_neither_exhaust_file_descriptors_nor_lock_others_out() {
    const ALLOWED: usize = 500;
    let cluster = Cluster::not_started(Settings { nodes_count: 1, ..Settings::default() });
    let config = &cluster.node(1).config;
    let addresses = &cluster.node(1).addresses;
    let command = format!("ulimit -n {ALLOWED}; exec '{}' --config '{}'", jangbud().display(), config.display());
    let node = Process::start(Path::new("/bin/sh"), &["-c", &command], &config.with_extension("log"));
    cluster.initialize().await;
    let mut held = Vec::new();
    for port in [&addresses.client, &addresses.api, &addresses.peer, &addresses.metrics] {
        for _ in 0..150 {
            held.push(connect_from_elsewhere(port).await.expect("the kernel lets it in"));
        }
    }
    until("a new probe is answered", async || {
        let mut probe = TcpStream::connect(&addresses.metrics).await.ok()?;
        probe.write_all(b"GET /livez HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").await.ok()?;
        last_words(probe).await.starts_with("HTTP/1.1 200").then_some(())
    })
    .await;
    jangbu_tests::until_ok("a new client is served", async || cluster.client_at(&addresses.client).status().await)
        .await;
    let open_count = std::fs::read_dir(format!("/proc/{}/fd", node.pid())).expect("it runs").count();
    assert!(open_count < ALLOWED * 3 / 4 && !node.output().contains("Too many open files"), "{open_count} are open");
    node.kill();
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_headers_are_refused() {
    assert_harmless(cluster("", false).await, async |cluster| {
        for port in ports(cluster) {
            for _ in 0..20 {
                let (sender, _ended) = http2(port, 65_535).await;
                let mut sender = sender.ready().await.expect("it is open");
                let mut request = call(cluster, "/jangbu.v1.Ledger/LookupAccounts");
                request.headers_mut().insert("x-large", "x".repeat(1 << 20).parse().expect("a header"));
                let (answer, _) = sender.send_request(request, true).expect("it is sent");
                let answer = timeout(DEADLINE, answer).await.expect("a response, or the end");
                assert!(
                    answer.as_ref().is_err() || answer.as_ref().is_ok_and(|answer| answer.status() == 431),
                    "{answer:?}"
                );
            }
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_address_does_not_take_all_connections() {
    assert_harmless(cluster("connections_per_address_max = 20", false).await, async |cluster| {
        for port in ports(cluster) {
            let connect = async || -> io::Result<TcpStream> {
                let mut io = connect_from_elsewhere(port).await?;
                let _ = io.write_all(PREFACE).await; // it may be closed already
                Ok(io)
            };
            let mut held = Vec::new();
            for _ in 0..100 {
                held.push(connect().await.expect("the kernel lets it in"));
            }
            // A node sends its settings on a connection that it accepts.
            let greeted = join_all(held.iter_mut().map(async |io| io.read_u8().await.is_ok())).await;
            assert_eq!(greeted.iter().filter(|greeted| **greeted).count(), 20);
            let told = async || cluster.node(1).output().contains("PerAddress").then_some(());
            until("the log says why", told).await;
            // Closed connections free their places.
            drop(held);
            until("there is capacity again", async || {
                let mut io = connect().await.ok()?;
                io.read_u8().await.ok().map(drop)
            })
            .await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unfinished_handshake_is_cut_off() {
    assert_harmless(cluster("", true).await, async |cluster| {
        let begun = (0..200).map(async |number: usize| {
            let mut io = TcpStream::connect(ports(cluster)[number / 100]).await.expect("the port is open");
            // The head of a handshake of 512 bytes, which never come; or nothing at all.
            if number.is_multiple_of(2) {
                io.write_all(&[0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc]).await.expect("it listens");
            }
            let mut heard = Vec::new();
            timeout(DEADLINE, io.read_to_end(&mut heard)).await.is_ok()
        });
        let ended = join_all(begun).await;
        assert!(ended.iter().all(|ended| *ended), "each is hung up on");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_identity_over_its_limit_gets_a_retry_delay_and_others_are_served() {
    let cluster = cluster("identity_calls_per_second = 100", true).await;
    let certs = cluster.certs.clone().expect("it is secured");
    let client = |own| NodeClient::new(certs.transport(Some(own)), &cluster.node(1).addresses.client);
    let greedy = client(certs.client("greedy", "reader", "all"));
    let modest = client(certs.client("modest", "reader", "all"));
    let ids = [AccountId(1)];
    let asked = join_all((0..500).map(|_| greedy.accounts(&ids, Consistency::Local))).await;
    let refused: Vec<_> = asked.into_iter().filter_map(Result::err).collect();
    assert!(refused.len() >= 200, "{} of 500 were refused", refused.len());
    for status in &refused {
        let told = reason::details(status);
        assert_eq!(told.reason, reason::OVERLOADED, "{status:?}");
        assert!(told.retry_after.is_some_and(|after| after <= Duration::from_secs(1)), "{status:?}");
    }
    assert!(modest.accounts(&ids, Consistency::Local).await.is_ok(), "others have an allowance of their own");
    let after = reason::details(&refused[0]).retry_after.expect("it was told");
    tokio::time::sleep(after).await;
    jangbu_tests::until_ok("it is served again", async || greedy.accounts(&ids, Consistency::Local).await).await;
}

// --- the HTTP API, whose callers may speak HTTP/1.1

/// A bare connection to the HTTP API, on which `words` were said.
async fn http1(cluster: &Cluster, words: &[u8]) -> TcpStream {
    let mut io = TcpStream::connect(&cluster.node(1).addresses.api).await.expect("the port is open");
    io.write_all(words).await.expect("it listens");
    io
}

/// All that the node answers until it closes the connection.
async fn last_words(mut io: TcpStream) -> String {
    let mut heard = Vec::new();
    // A reset is an end, too.
    let _ = timeout(DEADLINE, io.read_to_end(&mut heard)).await.expect("the connection is closed");
    String::from_utf8_lossy(&heard).into_owned()
}

const BEGUN_PUT: &str = "PUT /v1/transfers/1 HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\n";

#[tokio::test(flavor = "multi_thread")]
async fn unfinished_requests_over_http1_are_cut_off() {
    assert_harmless(cluster("client_stall_ms_max = 1000", false).await, async |cluster| {
        let half_a_body = format!("{BEGUN_PUT}content-length: 1000000\r\n\r\n{{\"amount\": ");
        let half_a_chunk = format!("{BEGUN_PUT}transfer-encoding: chunked\r\n\r\nfffff\r\n{{");
        let begun = (0..200).map(async |number| {
            let words = ["GET", BEGUN_PUT, &half_a_body, &half_a_chunk][number % 4];
            (number % 4, last_words(http1(cluster, words.as_bytes()).await).await)
        });
        for (kind, answer) in join_all(begun).await {
            let is_right = if kind < 2 { !answer.contains(" 200 ") } else { answer.starts_with("HTTP/1.1 408") };
            assert!(is_right, "kind {kind}: {answer}");
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn headers_without_end_over_http1_are_refused() {
    assert_harmless(cluster("", false).await, async |cluster| {
        let many = (0..10_000).map(|number| format!("x-{number}: y\r\n")).collect::<String>();
        let long = format!("x-long: {}", "y".repeat(4 << 20));
        for headers in [many, long] {
            let io = TcpStream::connect(&cluster.node(1).addresses.api).await.expect("the port is open");
            let (mut heard, mut words) = io.into_split();
            let flood = format!("GET /v1/accounts/1 HTTP/1.1\r\nhost: x\r\n{headers}");
            let said = tokio::spawn(async move {
                let _ = words.write_all(flood.as_bytes()).await; // it may be cut off at any moment
                words
            });
            let mut answer = Vec::new();
            let _ = timeout(DEADLINE, heard.read_to_end(&mut answer)).await.expect("the connection is closed");
            let answer = String::from_utf8_lossy(&answer);
            assert!(answer.is_empty() || answer.starts_with("HTTP/1.1 431"), "{answer}");
            drop(said.await);
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_pipelines_requests_and_never_reads_is_cut_off() {
    assert_harmless(cluster("client_stall_ms_max = 1000", false).await, async |cluster| {
        create_many_accounts(cluster).await;
        let asked = "GET /v1/accounts?limit=8189 HTTP/1.1\r\nhost: x\r\n\r\n".repeat(100);
        let unread = [http1(cluster, asked.as_bytes()).await, http1(cluster, asked.as_bytes()).await];
        let cuts = || cluster.node(1).output().matches("isn't reading its responses").count();
        until("each connection is cut for this, and that is told", async || (cuts() == 2).then_some(())).await;
        drop(unread);

        let api = &cluster.node(1).addresses.api;
        let (sender, ended) = http2(api, 0).await;
        let request = Request::get(format!("http://{api}/v1/accounts?limit=8189")).body(()).expect("a request");
        let _unread = sender.ready().await.expect("it is open").send_request(request, true).expect("it is sent");
        assert!(timeout(DEADLINE, ended).await.is_ok(), "over HTTP/2 it is not cut off");
    })
    .await;
}

/// What a proxy and a node could read as different requests ("request smuggling") is not a request.
#[tokio::test(flavor = "multi_thread")]
async fn a_request_whose_end_is_ambiguous_is_refused() {
    assert_harmless(cluster("", false).await, async |cluster| {
        let hidden = "GET /v1/openapi.json HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
        let length = hidden.len();
        for lengths in [
            format!("content-length: 0\r\ncontent-length: {length}\r\n"),
            "content-length: +0\r\n".to_owned(),
            "content-length: 0x0\r\n".to_owned(),
            "transfer-encoding: chunked, identity\r\n".to_owned(),
            "transfer-encoding : chunked\r\n".to_owned(),
        ] {
            let answer = last_words(http1(cluster, format!("{BEGUN_PUT}{lengths}\r\n{hidden}").as_bytes()).await).await;
            assert!(!answer.contains("\"openapi\""), "{lengths}: the hidden request was answered: {answer}");
            assert!(answer.is_empty() || answer.starts_with("HTTP/1.1 400"), "{lengths}: {answer}");
        }
        // With both, the chunks count (RFC 9112, 6.3), and the connection isn't used again.
        let both =
            format!("{BEGUN_PUT}content-length: {length}\r\ntransfer-encoding: chunked\r\n\r\n0\r\n\r\n{hidden}");
        let answer = last_words(http1(cluster, both.as_bytes()).await).await;
        assert!(answer.starts_with("HTTP/1.1 400") && !answer.contains("\"openapi\""), "{answer:.400}");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn headers_and_bodies_that_arrive_byte_by_byte_get_no_more_time() {
    assert_harmless(cluster("client_stall_ms_max = 1000", false).await, async |cluster| {
        let dripping = ["x-slow: ", "content-length: 1000000\r\n\r\n"].map(async |begun| {
            let mut io = http1(cluster, format!("{BEGUN_PUT}{begun}").as_bytes()).await;
            while io.write_all(b" ").await.is_ok() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        });
        timeout(DEADLINE, join_all(dripping)).await.expect("both connections are closed");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_oversized_body_is_refused_with_or_without_a_length() {
    assert_harmless(cluster("", false).await, async |cluster| {
        let too_many = 4 * 1024 * 1024 + 1;
        for rest in [
            format!("content-length: {too_many}\r\n\r\n"),
            format!("content-length: {}\r\n\r\n", i64::MAX),
            format!("transfer-encoding: chunked\r\n\r\nffffffff\r\n{}", " ".repeat(too_many)),
        ] {
            let answer = last_words(http1(cluster, format!("{BEGUN_PUT}{rest}").as_bytes()).await).await;
            assert!(answer.starts_with("HTTP/1.1 413"), "{rest:.40}: {answer}");
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_numbers_duplicate_keys_and_deep_nesting_are_refused_briefly() {
    assert_harmless(cluster("", false).await, async |cluster| {
        let long = |part: &str| part.repeat(2_000_000 / part.len());
        let objects = [
            (r#""amount": "340282366920938463463374607431768211456""#.to_owned(), "amount"),
            (format!(r#""amount": "{}""#, long("9")), "amount"),
            (r#""amount": "1", "ledger": 4294967297"#.to_owned(), "ledger"),
            (format!(r#""amount": "1", "ledger": {}"#, long("9")), "body"),
            (r#""amount": "1", "ledger": 1e999999999"#.to_owned(), "body"),
            (r#""amount": "1", "amount": "1000""#.to_owned(), "amount"),
            (r#""amount": "1", "\u0061mount": "1000""#.to_owned(), "amount"),
            (format!(r#""amount": "1", "flags": {}{}"#, long("["), long("]")), "body"),
            (format!(r#""amount": "1", "flags": {}1{}"#, long(r#"{"a":"#), "}".repeat(400_000)), "flags"),
            (format!(r#""amount": "1", "flags": [{}"linked"]"#, long(r#""linked","#)), "flags"),
        ];
        let bodies = objects.map(|(fields, field)| (format!("{{{fields}}}"), field));
        for (body, field) in bodies.into_iter().chain([(format!(r#""{}""#, long("\x7f")), "body")]) {
            let length = body.len();
            let request = format!("{BEGUN_PUT}connection: close\r\ncontent-length: {length}\r\n\r\n{body}");
            let answer = last_words(http1(cluster, request.as_bytes()).await).await;
            let is_refused = answer.starts_with("HTTP/1.1 400") && answer.contains(&format!(r#""field":"{field}""#));
            assert!(is_refused && answer.len() < 1_000, "{body:.60}: {answer:.1000}");
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn incomplete_bodies_on_one_connection_take_bounded_memory() {
    const BODY_BYTES: usize = 4 << 20;
    assert_harmless(cluster("client_stall_ms_max = 3000", false).await, async |cluster| {
        let api = &cluster.node(1).addresses.api;
        let (sender, _ended) = http2(api, 65_535).await;
        let before = memory_kib(cluster);
        let almost_all = Bytes::from(vec![b' '; BODY_BYTES - 1]);
        let begin = async |_| {
            let request =
                Request::post(format!("http://{api}/v1/transfers")).header("content-type", "application/json");
            let request = request.header("content-length", BODY_BYTES).body(()).expect("a request");
            let (answer, mut body) = sender.clone().send_request(request, false).expect("it is sent");
            body.send_data(almost_all.clone(), false).expect("it is sent");
            let answer = timeout(DEADLINE, answer).await.expect("it is ended").expect("a response");
            (answer.status(), memory_kib(cluster).saturating_sub(before))
        };
        for (status, grown_kib) in join_all((0..100).map(begin)).await {
            assert_eq!(status, 408);
            assert!(grown_kib < 160 << 10, "the node grew by {grown_kib} KiB while 400 MiB were offered");
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_with_too_many_unread_responses_gets_429() {
    assert_harmless(cluster("client_stall_ms_max = 600000", false).await, async |cluster| {
        create_many_accounts(cluster).await;
        let api = &cluster.node(1).addresses.api;
        let (sender, _ended) = http2(api, 0).await;
        // Each has two megabytes, so their size reaches its limit before their number does.
        let mut unread = Vec::new();
        for _ in 0..60 {
            let request = Request::get(format!("http://{api}/v1/accounts?limit=8189")).body(()).expect("a request");
            let (answer, _) = sender.clone().send_request(request, true).expect("it is sent");
            unread.push(answer.await.expect("its headers need no window"));
        }
        assert_eq!((unread[0].status().as_u16(), unread[59].status().as_u16()), (200, 429));
    })
    .await;
}

/// As many as the largest response has.
async fn create_many_accounts(cluster: &Cluster) {
    let account = |id| Account { id: AccountId(id), ledger: LEDGER, code: 1, ..Account::default() };
    let many: Vec<Account> = (10_000..18_189).map(account).collect();
    cluster.client(1).create_accounts(&many, Duration::from_secs(20)).await.expect("there is something to ask for");
}
