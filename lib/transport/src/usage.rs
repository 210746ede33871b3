//! Counts the calls of one connection, and the memory that its client makes the server hold.
//!
//! A connection's memory is all that its own task and the tasks of its calls have allocated and not yet freed
//! (`allocator`): buffers of TLS and HTTP, messages, and whatever a service keeps while a call waits. What other
//! threads allocate for a call isn't counted.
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

use crate::allocator::{Owner, with_owner};

/// The memory that every connection needs. It isn't counted, because the limit on the number of connections bounds it.
const FIXED_BYTES: usize = 64 * 1024;

/// A port's limit on memory, as its connections see it. The port knows its connections, and they call back through this
/// trait.
pub(crate) trait MemoryLimit: Send + Sync {
    /// Closes connections if the port holds too much memory.
    fn enforce_memory(&self);
}

/// The calls and the memory of one connection.
#[derive(Default)]
pub(crate) struct Usage {
    owner: Arc<Owner>,
    /// The limit of the port that has accepted the connection.
    limit: OnceLock<Arc<dyn MemoryLimit>>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The total that this connection is attached to.
    port_bytes: Option<Arc<AtomicUsize>>,
    /// The connection's memory, as it was last measured.
    bytes: usize,
    /// The number of calls in progress, without auxiliary calls.
    calls_count: usize,
    last_call_ended_at: Option<Instant>,
}

impl State {
    fn set_bytes(&mut self, bytes: usize) {
        if let Some(port_bytes) = &self.port_bytes
            && bytes != self.bytes
        {
            // If the memory has shrunk, the difference wraps around, and adding it subtracts.
            port_bytes.fetch_add(bytes.wrapping_sub(self.bytes), Ordering::Relaxed);
        }
        self.bytes = bytes;
    }
}

impl Drop for State {
    /// Takes the connection's memory out of its port's total. A closed connection's state is dropped with the last of
    /// its calls.
    fn drop(&mut self) {
        self.set_bytes(0);
    }
}

/// Shows only the counters, and not the port's limit.
impl fmt::Debug for Usage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.state.fmt(formatter)
    }
}

impl Usage {
    /// Sets the limit that [`Self::enforce_memory`] enforces. Only the first call has an effect.
    pub(crate) fn set_limit(&self, limit: Arc<dyn MemoryLimit>) {
        self.limit.get_or_init(|| limit);
    }

    /// Makes this connection count towards one of a port's totals.
    pub(crate) fn attach(&self, port_bytes: Arc<AtomicUsize>) {
        let mut state = self.lock();
        port_bytes.fetch_add(state.bytes, Ordering::Relaxed);
        state.port_bytes = Some(port_bytes);
    }

    /// Takes this connection out of the total that it is attached to.
    pub(crate) fn detach(&self) {
        let mut state = self.lock();
        if let Some(port_bytes) = state.port_bytes.take() {
            port_bytes.fetch_sub(state.bytes, Ordering::Relaxed);
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.lock().bytes
    }

    /// Updates this connection's memory, and its port's total, from the allocator's count.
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

    /// Runs `future`, counts its allocations as this connection's memory, and enforces the port's limit after each
    /// poll. The tasks that `future` spawns aren't counted.
    pub(crate) async fn metered<F: Future>(self: Arc<Self>, future: F) -> F::Output {
        let mut future = pin!(future);
        poll_fn(|cx| {
            let polled = with_owner(&self.owner, || future.as_mut().poll(cx));
            self.enforce_memory();
            polled
        })
        .await
    }

    /// Allocates a block that brings the connection's measured memory to `bytes`.
    #[cfg(test)]
    pub(crate) fn allocate(&self, bytes: usize) -> Vec<u8> {
        let block = with_owner(&self.owner, || Vec::with_capacity(FIXED_BYTES + bytes - self.owner.bytes()));
        self.measure();
        std::hint::black_box(block)
    }

    /// Returns whether the connection has had no call for `time`, other than auxiliary calls.
    pub(crate) fn is_idle_for(&self, time: Duration) -> bool {
        let state = self.lock();
        state.calls_count == 0 && state.last_call_ended_at.is_none_or(|at| at.elapsed() >= time)
    }

    /// Counts a call as in progress until the result is dropped, unless the call is auxiliary.
    pub(crate) fn open_call(self: &Arc<Self>, is_auxiliary: bool) -> OpenCall {
        if is_auxiliary {
            return OpenCall::Auxiliary;
        }
        self.lock().calls_count += 1;
        OpenCall::Counted(self.clone())
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A call, from its headers to the end of its response.
pub(crate) enum OpenCall {
    /// The call keeps its connection from being idle.
    Counted(Arc<Usage>),
    /// The call isn't counted, as with a health check.
    Auxiliary,
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        let Self::Counted(usage) = self else { return };
        let mut state = usage.lock();
        state.calls_count -= 1;
        state.last_call_ended_at = Some(Instant::now());
    }
}
