//! Simulates a slow CPU. turmoil's hosts are infinitely fast, so no load would overload them.
//!
//! Work is counted in bytes. When a connection has read what had arrived, or written what it had, it waits for as long
//! as the CPU needs for that; longer if other connections wait, too. Clients and peers have a core each, as a node has
//! threads for each.
//!
//! Not here: what the work really costs, and how a kernel schedules threads (`jangbu-lab overload` measures both).

use std::{
    io, mem,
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

/// The core that serves a connection.
#[derive(Clone, Copy)]
pub enum Core {
    Clients,
    Peers,
}

impl Core {
    /// Returns the longest wait on this core. With such a limit, large batches cost less for each byte, as they do on
    /// real CPUs, and the largest message is answered before a timeout that was chosen for real CPUs.
    fn wait_ns_max(self) -> u64 {
        match self {
            Core::Clients => 300 * NS_PER_MS,
            Core::Peers => 100 * NS_PER_MS,
        }
    }
}

/// The CPU of one host. Clones are the same CPU.
#[derive(Clone, Default)]
pub struct Cpu(Arc<Mutex<Cores>>);

#[derive(Default)]
struct Cores {
    /// The speed of each core, or `None` if the CPU is infinitely fast.
    bytes_per_ms: Option<u64>,
    /// For each core, when the waits of its connections end.
    busy_until_ns: [Vec<u64>; 2],
}

impl Cpu {
    /// Limits the speed of each core. `None` removes the limit.
    pub fn set_speed(&self, bytes_per_ms: Option<u64>) {
        self.cores().bytes_per_ms = bytes_per_ms;
    }

    pub fn is_slow(&self) -> bool {
        self.cores().bytes_per_ms.is_some()
    }

    /// Makes a connection as slow as this CPU is at each moment.
    pub fn throttle(&self, core: Core, io: Io) -> Io {
        let direction = || Direction { cpu: self.clone(), core, bytes: 0, wait: None };
        Box::new(Throttled { io, reading: direction(), writing: direction() })
    }

    /// Begins work on a core, and returns how long it takes. Returns `None` if the CPU is infinitely fast.
    fn work(&self, core: Core, bytes: u64) -> Option<Duration> {
        let mut cores = self.cores();
        let bytes_per_ms = cores.bytes_per_ms?;
        let now_ns = now_ns();
        let busy_until_ns = &mut cores.busy_until_ns[core as usize];
        busy_until_ns.retain(|until_ns| *until_ns > now_ns);

        // This connection shares the core with all connections that still wait.
        let sharing_count = 1 + busy_until_ns.len() as u64;
        let alone_ns = bytes * NS_PER_MS / bytes_per_ms;
        let wait_ns = (alone_ns * sharing_count).min(core.wait_ns_max());
        busy_until_ns.push(now_ns + wait_ns);
        Some(Duration::from_nanos(wait_ns))
    }

    fn cores(&self) -> MutexGuard<'_, Cores> {
        self.0.lock().expect("the lock is not poisoned")
    }
}

/// A connection that waits for its CPU after it has read or written.
struct Throttled {
    io: Io,
    reading: Direction,
    writing: Direction,
}

/// The reading or the writing half of a throttled connection.
struct Direction {
    cpu: Cpu,
    core: Core,
    /// The bytes that have passed since the last wait.
    bytes: u64,
    wait: Option<Pin<Box<Sleep>>>,
}

impl Direction {
    /// Begins to wait for as long as the CPU needs for the bytes that have passed since the last wait.
    fn begin_wait(&mut self) {
        let bytes = mem::take(&mut self.bytes);
        if bytes > 0 {
            let duration = self.cpu.work(self.core, bytes);
            self.wait = duration.map(|duration| Box::pin(sleep(duration)));
        }
    }

    fn poll_wait(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let Some(wait) = &mut self.wait {
            ready!(wait.as_mut().poll(cx));
            self.wait = None;
        }
        Poll::Ready(())
    }
}

impl AsyncRead for Throttled {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        ready!(self.reading.poll_wait(cx));
        let filled_before = buf.filled().len();
        let read = Pin::new(&mut self.io).poll_read(cx, buf);
        self.reading.bytes += (buf.filled().len() - filled_before) as u64;
        if read.is_pending() {
            self.reading.begin_wait();
        }
        read
    }
}

impl AsyncWrite for Throttled {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.writing.poll_wait(cx));
        let written = ready!(Pin::new(&mut self.io).poll_write(cx, buf))?;
        self.writing.bytes += written as u64;
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.writing.begin_wait();
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
