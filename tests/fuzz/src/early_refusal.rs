//! Early refusal between a client and a server of the `h2` crate.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU8, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use h2::{SendStream, client::ResponseFuture};
use http::{HeaderMap, Request, Response};
use jangbu_proto::reason;
use jangbu_transport::{EarlyCall, EarlyRefusal, Incoming, Io, Listener, RefusalFrame, Verdict};
use tokio::time::{sleep, timeout};

/// Only the first can be refused.
const PATHS: [&str; 2] = ["/jangbu.v1.Ledger/CreateTransfers", "/jangbu.v1.Ledger/Submit"];

/// A call is refused or reaches the server, never both, and the server gets the headers that the client has sent.
///
/// The first byte chooses where the byte stream is cut. Each further pair is a step of the client or of the overload,
/// and its argument.
pub fn early_refusal(bytes: &[u8]) {
    let Some((cut, steps)) = bytes.split_first() else { return };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    let steps = &steps[..steps.len().min(512)];
    runtime.expect("it needs no resources").block_on(run(1 + usize::from(*cut).pow(2), steps.as_chunks().0));
}

async fn run(pipe_bytes: usize, steps: &[[u8; 2]]) {
    let (client_end, server_end) = tokio::io::duplex(pipe_bytes.max(32));
    let overload = Arc::new(Overload::default());
    let served = Arc::new(Mutex::new(BTreeSet::new()));
    let incoming = stream::iter([Incoming::from(Box::new(server_end) as Io)]).boxed();
    let mut listener = Listener { address: String::new(), incoming }.with_early_refusal(overload.clone(), 256);
    let io = listener.incoming.next().await.expect("it is admitted").io;
    let server = tokio::spawn(serve(io, served.clone()));
    let (mut client, connection) = h2::client::handshake(client_end).await.expect("the server answers");
    tokio::spawn(connection);

    let mut calls: Vec<(ResponseFuture, SendStream<Bytes>)> = Vec::new();
    for &[step, argument] in steps {
        let index = usize::from(argument) % calls.len().max(1);
        // Steps on calls that have ended fail, and change nothing.
        match (step % 8, calls.get_mut(index).map(|(_, body)| body)) {
            (0 | 1, _) => {
                let Ok(ready) = timeout(Duration::from_secs(1), client.clone().ready()).await else { break };
                let Ok(ready) = ready else { break };
                client = ready;
                let Ok(mut call) = client.send_request(request(calls.len(), argument), false) else { break };
                if step % 8 == 0 {
                    drop(call.1.send_data(message(argument), true));
                }
                calls.push(call);
            }
            (2, Some(body)) => drop(body.send_data(message(step), step >= 128)),
            (3, Some(body)) if step < 224 => body.send_reset(h2::Reason::CANCEL),
            (3, Some(body)) => drop(body.send_trailers(HeaderMap::new())),
            (4, _) => overload.is_active.store(argument >= 64, Relaxed),
            (5, _) => overload.verdicts.store(argument, Relaxed),
            (6, _) => overload.pause_ms.store(argument, Relaxed),
            _ => sleep(Duration::from_millis(1 + 8 * u64::from(argument))).await,
        }
    }

    let mut refused = BTreeSet::new();
    for (number, (response, _body)) in calls.into_iter().enumerate() {
        let Ok(Ok(response)) = timeout(Duration::from_secs(5), response).await else { continue };
        match response.headers().get("number") {
            Some(answered) => assert_eq!(answered, number.to_string().as_str(), "a response is that to its call"),
            None => _ = refused.insert(number),
        }
    }
    sleep(Duration::from_secs(5)).await;
    server.abort();
    assert!(!server.await.is_err_and(|error| error.is_panic()), "the server has panicked");
    let served = served.lock().expect("nothing has panicked");
    assert!(served.is_disjoint(&refused), "refused: {refused:?}, served: {served:?}");
}

/// Its header `shape` says what the others must be: one of a few values, which use the table for headers, or a block of
/// several frames.
fn request(number: usize, shape: u8) -> Request<()> {
    let request = Request::post(format!("http://node{}", path(shape))).header("content-type", "application/grpc");
    let request = request.header("number", number).header("shape", u16::from(shape)).header("filler", filler(shape));
    request.body(()).expect("it is well formed")
}

fn path(shape: u8) -> &'static str {
    PATHS[usize::from(shape % 5 == 4)]
}

fn filler(shape: u8) -> String {
    "#".repeat(if shape == u8::MAX { 20_000 } else { usize::from(shape % 4) * 300 })
}

/// Of up to twice the size that early refusal reads.
fn message(size: u8) -> Bytes {
    let length = u32::from(size).pow(2) / 2;
    [&[0][..], &length.to_be_bytes(), &vec![size; length as usize]].concat().into()
}

/// Answers each call at once, with its number.
async fn serve(io: Io, served: Arc<Mutex<BTreeSet<usize>>>) {
    let handshake = h2::server::Builder::new().max_concurrent_streams(256).handshake::<_, Bytes>(io);
    let Ok(mut connection) = handshake.await else { return };
    while let Some(Ok((request, mut respond))) = connection.accept().await {
        let header = |name| request.headers()[name].to_str().expect("it is ASCII");
        let number = header("number").parse().expect("a number");
        let shape = header("shape").parse().expect("a byte");
        assert_eq!((request.uri().path(), header("filler")), (path(shape), filler(shape).as_str()));
        assert!(served.lock().expect("nothing has panicked").insert(number), "call {number} arrives once");
        let response = Response::builder().header("number", number).body(()).expect("it is well formed");
        drop(respond.send_response(response, true));
    }
}

#[derive(Default)]
struct Overload {
    is_active: AtomicBool,
    /// One bit for each of the next calls, in a circle: whether it is admitted.
    verdicts: AtomicU8,
    pause_ms: AtomicU8,
}

impl EarlyRefusal for Overload {
    fn paths(&self) -> &'static [&'static str] {
        &PATHS[..1]
    }

    fn is_active(&self) -> bool {
        self.is_active.load(Relaxed)
    }

    fn pause(&self) -> Duration {
        Duration::from_millis(self.pause_ms.load(Relaxed).into())
    }

    fn decide(&self, _: &EarlyCall<'_>) -> Verdict {
        let verdicts = self.verdicts.load(Relaxed);
        self.verdicts.store(verdicts.rotate_right(1), Relaxed);
        match verdicts & 1 {
            1 => Verdict::Pass,
            _ => Verdict::Refuse(Arc::new(RefusalFrame::new(reason::overloaded("full", Duration::from_millis(500))))),
        }
    }
}
