//! A TCP relay on loopback that delays each direction by half of a round trip. Many kernels lack `tc netem`.
//!
//! Each direction of a connection has a thread that reads and a thread that writes, so that data in flight doesn't
//! delay later data. They are threads, because tokio's timer rounds up to a whole millisecond.
//!
//! Not here: packet loss, limits on bandwidth, and a delay of TCP's own handshake and acknowledgements.

use std::{
    io::{self, Read as _, Write as _},
    net::{Shutdown, SocketAddr, TcpStream},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use tokio::{net::TcpListener, task::spawn_blocking};
use tokio_util::task::AbortOnDropHandle;

/// The size of one read. It holds several TLS records.
const CHUNK_BYTES_MAX: usize = 64 * 1024;

/// The most reads in flight in one direction. Only a receiver that has stopped lets the queue grow this long.
const CHUNKS_MAX: usize = 4_096;

/// The number of pings that measure a round trip. They take about a second at 60 ms.
const PINGS_COUNT: usize = 21;

/// A relay accepts connections until it is dropped. A connection's threads end when both sides have closed it.
pub struct Relay {
    pub address: SocketAddr,
    _acceptor: AbortOnDropHandle<()>,
}

impl Relay {
    /// Starts a relay to `target`, which is host:port.
    pub async fn start(target: String, round_trip: Duration) -> io::Result<Relay> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let acceptor = tokio::spawn(async move {
            while let Ok((caller, _)) = listener.accept().await {
                // If the target doesn't listen yet, the caller sees a closed connection and tries again.
                let _ = connect(caller, &target, round_trip / 2).await;
            }
        });
        Ok(Relay { address, _acceptor: AbortOnDropHandle::new(acceptor) })
    }
}

async fn connect(caller: tokio::net::TcpStream, target: &str, delay: Duration) -> io::Result<()> {
    let target = into_blocking(tokio::net::TcpStream::connect(target).await?)?;
    let caller = into_blocking(caller)?;
    forward(caller.try_clone()?, target.try_clone()?, delay);
    forward(target, caller, delay);
    Ok(())
}

/// Returns a stream that a thread can use, and that sends small writes at once.
fn into_blocking(stream: tokio::net::TcpStream) -> io::Result<TcpStream> {
    let stream = stream.into_std()?;
    stream.set_nonblocking(false)?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Starts the threads that write each chunk of data `delay` after it was read.
fn forward(mut from: TcpStream, mut to: TcpStream, delay: Duration) {
    let (queue, chunks) = mpsc::sync_channel::<(Instant, Vec<u8>)>(CHUNKS_MAX);
    thread::spawn(move || {
        let mut buffer = vec![0; CHUNK_BYTES_MAX];
        while let Ok(length) = from.read(&mut buffer) {
            let due_at = Instant::now() + delay;
            if length == 0 || queue.send((due_at, buffer[..length].to_vec())).is_err() {
                break;
            }
        }
    });
    thread::spawn(move || {
        for (due_at, chunk) in chunks {
            thread::sleep(due_at.saturating_duration_since(Instant::now()));
            if to.write_all(&chunk).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Write); // the receiver may have closed the connection already
    });
}

/// Returns the median time that a byte takes through a relay and back, which includes the relay's own overhead.
pub async fn measure_round_trip(round_trip: Duration) -> io::Result<Duration> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let relay = Relay::start(listener.local_addr()?.to_string(), round_trip).await?;
    let near = into_blocking(tokio::net::TcpStream::connect(relay.address).await?)?;
    let (far, _) = listener.accept().await?;
    let far = into_blocking(far)?;
    spawn_blocking(move || median_ping(near, far)).await.map_err(io::Error::other)?
}

fn median_ping(mut near: TcpStream, mut far: TcpStream) -> io::Result<Duration> {
    let mut times = Vec::new();
    let mut byte = [0_u8];
    for _ in 0..PINGS_COUNT {
        let began = Instant::now();
        near.write_all(&byte)?;
        far.read_exact(&mut byte)?;
        far.write_all(&byte)?;
        near.read_exact(&mut byte)?;
        times.push(began.elapsed());
    }
    times.sort();
    Ok(times[PINGS_COUNT / 2])
}
