//! Counts the calls of one connection, and the memory that its client makes the server hold.
//!
//! A connection's memory is all that its own task and the tasks of its calls have allocated and not yet freed (`allocator`): buffers
//! of TLS and HTTP, messages, and whatever a service keeps while a call waits. What other threads allocate for a call is not.
//!
//! Invariants
//! * The port's limit is enforced whenever one of these tasks has run, so also while all clients are silent.
//! * A port's total is the sum over its attached connections, each as it was last measured.
//!
//! Not here: what happens when a port's total is too high (`connection_limit.rs`).

use std::{
    fmt,
    future::poll_fn,
    pin::pin,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::time::Instant;

use crate::{
    allocator::{Owner, with_owner},
    connection_limit::ConnectionLimit,
};

/// So much of what is allocated is part of every connection, and limited by their number.
const FIXED_BYTES: usize = 64 * 1024;

#[derive(Default)]
pub(crate) struct Usage {
    owner: Arc<Owner>,
    /// That of the port which has accepted the connection.
    pub(crate) limit: OnceLock<Arc<ConnectionLimit>>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The total that this connection is attached to.
    port_bytes: Option<Arc<AtomicUsize>>,
    /// As last measured.
    bytes: usize,
    /// Without auxiliary ones.
    calls_count: usize,
    last_call_ended_at: Option<Instant>,
}

impl State {
    fn set_bytes(&mut self, bytes: usize) {
        if let Some(port_bytes) = self.port_bytes.as_ref().filter(|_| bytes != self.bytes) {
            port_bytes.fetch_add(bytes.wrapping_sub(self.bytes), Ordering::Relaxed);
        }
        self.bytes = bytes;
    }
}

impl Drop for State {
    /// What was measured of a closed connection is freed with the last of its calls.
    fn drop(&mut self) {
        self.set_bytes(0);
    }
}

/// Without the limit, which lists its connections.
impl fmt::Debug for Usage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.state.fmt(formatter)
    }
}

impl Usage {
    /// Makes this connection count towards one of a port's totals.
    pub(crate) fn attach(&self, port_bytes: Arc<AtomicUsize>) {
        let mut state = self.lock();
        port_bytes.fetch_add(state.bytes, Ordering::Relaxed);
        state.port_bytes = Some(port_bytes);
    }

    /// Takes it out of that total.
    pub(crate) fn detach(&self) {
        let mut state = self.lock();
        if let Some(port_bytes) = state.port_bytes.take() {
            port_bytes.fetch_sub(state.bytes, Ordering::Relaxed);
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.lock().bytes
    }

    pub(crate) fn measure(&self) {
        self.lock().set_bytes(self.owner.bytes().saturating_sub(FIXED_BYTES));
    }

    /// Measures this connection. If the port then holds too much, this one or others are closed.
    pub(crate) fn enforce_memory(&self) {
        self.measure();
        if let Some(limit) = self.limit.get() {
            limit.enforce_memory();
        }
    }

    /// What `future` allocates counts as this connection's memory. That doesn't extend to the tasks that it spawns.
    pub(crate) async fn metered<F: Future>(self: Arc<Self>, future: F) -> F::Output {
        let mut future = pin!(future);
        poll_fn(|cx| {
            let polled = with_owner(&self.owner, || future.as_mut().poll(cx));
            self.enforce_memory();
            polled
        })
        .await
    }

    /// Returns memory that makes the connection hold so much.
    #[cfg(test)]
    pub(crate) fn allocate(&self, bytes: usize) -> Vec<u8> {
        let block = with_owner(&self.owner, || Vec::with_capacity(FIXED_BYTES + bytes - self.owner.bytes()));
        self.measure();
        std::hint::black_box(block)
    }

    /// Whether it has had no call, other than auxiliary ones, for so long.
    pub(crate) fn is_idle_for(&self, time: Duration) -> bool {
        let state = self.lock();
        state.calls_count == 0 && state.last_call_ended_at.is_none_or(|at| at.elapsed() >= time)
    }

    pub(crate) fn open_call(self: &Arc<Self>, is_auxiliary: bool) -> OpenCall {
        OpenCall((!is_auxiliary).then(|| {
            self.lock().calls_count += 1;
            self.clone()
        }))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A call from its headers to the end of its response. `None`: an auxiliary one, which isn't counted.
pub(crate) struct OpenCall(Option<Arc<Usage>>);

impl Drop for OpenCall {
    fn drop(&mut self) {
        let Some(mut state) = self.0.as_ref().map(|usage| usage.lock()) else { return };
        state.calls_count -= 1;
        state.last_call_ended_at = Some(Instant::now());
    }
}
