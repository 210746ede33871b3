//! Faults of the connections between nodes that turmoil doesn't offer: a bandwidth limit, and one-way firewalls.
//!
//! Both apply at the node that opens a connection. That node also sends all bulk data: entries, snapshots and
//! forwarded writes.
//!
//! Not here: cut and held links (`links.rs`), faults of single messages (`message_faults.rs`).

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard},
    task::{Context, Poll, ready},
    time::Duration,
};

use jangbu_transport::Io;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Sleep, sleep},
};

use crate::time::{NS_PER_MS, now_ns};

/// The most bytes that one connection sends on a limited link before the other connections get their turn.
const BURST_BYTES: usize = 16 << 10;

/// The outgoing links of one host. Clones share their state.
#[derive(Clone, Default)]
pub struct Wires(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The bandwidth of each link, or `None` if it is unlimited.
    kbit_per_s: Option<u64>,
    /// A further limit for each link, which only this host has.
    uplink_kbit_per_s: Option<u64>,
    /// When each link has sent all that was written to it, by the host at its other end.
    busy_until_ns: BTreeMap<String, u64>,
    /// The hosts to which this host can't open connections.
    blocked: BTreeSet<String>,
}

impl Wires {
    /// Limits the bandwidth of each link. `None` removes the limit.
    pub fn set_bandwidth(&self, kbit_per_s: Option<u64>) {
        self.state().kbit_per_s = kbit_per_s;
    }

    /// Limits the bandwidth of each link further. `None` removes that limit.
    pub fn set_uplink(&self, kbit_per_s: Option<u64>) {
        self.state().uplink_kbit_per_s = kbit_per_s;
    }

    /// Returns the lower of the two limits.
    fn bandwidth(&self) -> Option<u64> {
        let state = self.state();
        [state.kbit_per_s, state.uplink_kbit_per_s].into_iter().flatten().min()
    }

    /// Resets the connections to a host, and drops the packets of new ones.
    pub fn block(&self, host: &str) {
        self.state().blocked.insert(host.into());
    }

    pub fn unblock(&self, host: &str) {
        self.state().blocked.remove(host);
    }

    pub fn is_blocked(&self, host: &str) -> bool {
        self.state().blocked.contains(host)
    }

    /// Ends all faults.
    pub fn repair(&self) {
        *self.state() = State::default();
    }

    /// Subjects a connection to `host` to the faults of its link.
    pub fn carry(&self, host: &str, io: Io) -> Io {
        Box::new(Connection { io, wires: self.clone(), host: host.into(), sending: None })
    }

    /// Queues bytes on the link to a host, and returns the time until they have been sent.
    fn enqueue(&self, host: &str, bytes: usize, kbit_per_s: u64) -> Duration {
        let now_ns = now_ns();
        let mut state = self.state();
        let busy_until_ns = state.busy_until_ns.entry(host.into()).or_default();
        // A kilobit per second is a bit per millisecond.
        let sending_ns = bytes as u64 * 8 * NS_PER_MS / kbit_per_s;
        *busy_until_ns = now_ns.max(*busy_until_ns) + sending_ns;
        Duration::from_nanos(*busy_until_ns - now_ns)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("the lock is not poisoned")
    }
}

struct Connection {
    io: Io,
    wires: Wires,
    host: String,
    /// The time that the last write needs on a limited link. The next write waits for it.
    sending: Option<Pin<Box<Sleep>>>,
}

impl AsyncRead for Connection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buf)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        if self.wires.is_blocked(&self.host) {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        let Some(kbit_per_s) = self.wires.bandwidth() else {
            return Pin::new(&mut self.io).poll_write(cx, buf);
        };

        if let Some(sending) = &mut self.sending {
            ready!(sending.as_mut().poll(cx));
        }
        let burst = &buf[..buf.len().min(BURST_BYTES)];
        let written = ready!(Pin::new(&mut self.io).poll_write(cx, burst))?;
        let duration = self.wires.enqueue(&self.host, written, kbit_per_s);
        self.sending = Some(Box::pin(sleep(duration)));
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
