//! Counts the calls of one connection, and the memory that its client makes the server hold.
//!
//! | memory                                                   | counted by                                     |
//! |----------------------------------------------------------|------------------------------------------------|
//! | TLS and HTTP: buffers, queued frames, headers, and tasks | the allocator (`allocator`)                    |
//! | messages and bodies, as they arrive                      | a [`Charge`] (`request_memory`, `http_server`) |
//! | the buffers that a gRPC stream keeps                     | a [`Charge`] (each of its two bodies)          |
//! | unread responses                                         | a [`Charge`] (`unread_responses`)              |
//! | replies that a service has queued                        | a [`Charge`] (the service)                     |
//!
//! Invariants
//! * A port's total is the sum over its attached connections, each as it was last measured.
//!
//! Not here: what happens when a port's total is too high (`connection_limit.rs`).

use std::{
    mem,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::time::Instant;

use crate::allocator::Owner;

/// So much of what is allocated is part of every connection, and limited by their number.
const FIXED_BYTES: usize = 64 * 1024;

/// The buffer that tonic allocates for each direction of a call, and the futures that wait on it.
pub(crate) const STREAM_BUFFER_BYTES: usize = 12 * 1024;

#[derive(Debug, Default)]
pub(crate) struct Usage {
    owner: Arc<Owner>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The total that this connection is attached to.
    port_bytes: Option<Arc<AtomicUsize>>,
    /// Charged and measured.
    bytes: usize,
    measured_bytes: usize,
    /// Without auxiliary ones.
    calls_count: usize,
    last_call_ended_at: Option<Instant>,
}

impl State {
    /// Replaces one part of the connection's memory.
    fn replace(&mut self, old_bytes: usize, new_bytes: usize) {
        self.bytes = self.bytes - old_bytes + new_bytes;
        if let Some(port_bytes) = self.port_bytes.as_ref().filter(|_| old_bytes != new_bytes) {
            port_bytes.fetch_add(new_bytes.wrapping_sub(old_bytes), Ordering::Relaxed);
        }
    }
}

impl Drop for State {
    /// What was measured of a closed connection is freed with the last of its calls.
    fn drop(&mut self) {
        self.replace(self.bytes, 0);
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

    pub(crate) fn owner(&self) -> &Arc<Owner> {
        &self.owner
    }

    /// Brings the allocator's part up to date.
    pub(crate) fn measure(&self) {
        let mut state = self.lock();
        let new_bytes = self.owner.bytes().saturating_sub(FIXED_BYTES);
        let old_bytes = mem::replace(&mut state.measured_bytes, new_bytes);
        state.replace(old_bytes, new_bytes);
    }

    /// Whether it has had no call, other than auxiliary ones, for so long.
    pub(crate) fn is_idle_for(&self, time: Duration) -> bool {
        let state = self.lock();
        state.calls_count == 0 && state.last_call_ended_at.is_none_or(|at| at.elapsed() >= time)
    }

    pub(crate) fn charge(self: &Arc<Self>, bytes: usize) -> Charge {
        let mut charge = Charge { usage: self.clone(), bytes: 0 };
        charge.raise_to(bytes);
        charge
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

/// Memory that is counted until this is dropped.
pub struct Charge {
    usage: Arc<Usage>,
    bytes: usize,
}

impl Charge {
    /// Never lowers it: buffers keep their largest size.
    pub(crate) fn raise_to(&mut self, bytes: usize) {
        if bytes > self.bytes {
            self.usage.lock().replace(self.bytes, bytes);
            self.bytes = bytes;
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        if self.bytes > 0 {
            self.usage.lock().replace(self.bytes, 0);
        }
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
