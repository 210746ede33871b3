//! Counts the calls of one connection, and the memory that its client makes the server hold.
//!
//! | memory                              | counted by                                      |
//! |-------------------------------------|-------------------------------------------------|
//! | a call and its headers              | [`OpenCall`]                                    |
//! | messages and bodies, as they arrive | a [`Charge`] (`request_memory`, `http_server`)  |
//! | the buffers that a stream keeps     | a [`Charge`] (each of its two bodies)           |
//! | unread responses                    | a [`Charge`] (`unread_responses`)               |
//! | replies that a service has queued   | a [`Charge`] (the service)                      |
//! | hyper's read buffer                 | a [`Charge`] (`server`)                         |
//! | frames that HTTP/2 has queued       | the backlog                                     |
//! | the slots of that queue             | the most DATA frames that the backlog has had   |
//!
//! HTTP/2 doesn't report what it has queued, so the backlog is an estimate: the bytes read from the connection, less those that
//! request bodies have taken. Headers and pings are never taken: so what has stayed in it for [`BACKLOG_AGE`] is written off
//! when no body is [`Paused`]. Its DATA frames are counted in the same way: each takes a slot, however few its bytes, and the
//! slots are freed only with the connection.
//!
//! Invariants
//! * A port's total is the sum over its attached connections.
//!
//! Not here: what happens when a port's total is too high (`connection_limit.rs`).

use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use http::Request;
use tokio::time::Instant;

/// A call's entries in HTTP/2, and its task.
const CALL_BYTES: usize = 2 * 1024;

/// A header's entry in a map, beside its name and value.
const HEADER_BYTES: usize = 80;

/// A frame's slot in HTTP/2's queue, which grows by doubling.
const SLOT_BYTES: usize = 256;

/// The buffer that tonic allocates for each direction of a call, and the futures that wait on it.
pub(crate) const STREAM_BUFFER_BYTES: usize = 12 * 1024;

/// Within this time a task that was woken for a frame has run, and has taken the frame or paused its body.
pub(crate) const BACKLOG_AGE: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub(crate) struct Usage(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The total that this connection is attached to.
    port_bytes: Option<Arc<AtomicUsize>>,
    /// Including the backlog.
    bytes: usize,
    backlog_bytes: usize,
    /// The lowest that the backlog has been since the last write-off.
    backlog_bytes_min: usize,
    /// The DATA frames in the backlog; their lowest number since the last write-off; their highest ever.
    frames_count: usize,
    frames_count_min: usize,
    frames_count_max: usize,
    written_off_at: Option<Instant>,
    paused_count: usize,
    /// Without auxiliary ones.
    calls_count: usize,
    last_call_ended_at: Option<Instant>,
}

impl State {
    fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
        if let Some(port_bytes) = &self.port_bytes {
            port_bytes.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    fn subtract(&mut self, bytes: usize) {
        self.bytes -= bytes;
        if let Some(port_bytes) = self.port_bytes.as_ref().filter(|_| bytes > 0) {
            port_bytes.fetch_sub(bytes, Ordering::Relaxed);
        }
    }

    fn reduce_backlog(&mut self, bytes: usize, frames_count: usize) {
        self.frames_count = self.frames_count.saturating_sub(frames_count);
        self.frames_count_min = self.frames_count_min.min(self.frames_count);
        let bytes = bytes.min(self.backlog_bytes);
        self.backlog_bytes -= bytes;
        self.backlog_bytes_min = self.backlog_bytes_min.min(self.backlog_bytes);
        self.subtract(bytes);
    }

    fn write_off_backlog(&mut self) {
        if self.paused_count == 0 && self.written_off_at.is_none_or(|at| at.elapsed() >= BACKLOG_AGE) {
            self.reduce_backlog(self.backlog_bytes_min, self.frames_count_min);
            self.frames_count_min = self.frames_count;
            (self.backlog_bytes_min, self.written_off_at) = (self.backlog_bytes, Some(Instant::now()));
        }
    }
}

impl Drop for State {
    /// The backlog of a closed connection is freed with the last of its calls.
    fn drop(&mut self) {
        self.subtract(self.bytes);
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

    pub(crate) fn open_call<B>(self: &Arc<Self>, request: &Request<B>, is_auxiliary: bool) -> OpenCall {
        let uri = request.uri();
        let target = uri.path_and_query().map_or(0, |target| target.as_str().len());
        let authority = uri.authority().map_or(0, |authority| authority.as_str().len());
        let headers = request.headers().iter().map(|(name, value)| HEADER_BYTES + name.as_str().len() + value.len());
        let bytes = CALL_BYTES + target + authority + headers.sum::<usize>();
        let mut state = self.lock();
        state.add(bytes);
        state.calls_count += usize::from(!is_auxiliary);
        OpenCall { usage: self.clone(), bytes, is_auxiliary }
    }

    /// Adds bytes that were read from the connection to the backlog.
    pub(crate) fn read(&self, bytes: usize) {
        let mut state = self.lock();
        state.backlog_bytes += bytes;
        state.add(bytes);
    }

    /// Adds a DATA frame that was read from the connection to the backlog.
    pub(crate) fn read_data_frame(&self) {
        let mut state = self.lock();
        state.frames_count += 1;
        if state.frames_count > state.frames_count_max {
            state.frames_count_max += 1;
            state.add(SLOT_BYTES);
        }
    }

    /// Removes a frame of so many bytes, which a request body has taken, from the backlog.
    pub(crate) fn taken(&self, bytes: usize) {
        self.lock().reduce_backlog(bytes, 1);
    }

    /// Writes off the old part of the backlog, unless a body is paused.
    pub(crate) fn write_off_backlog(&self) {
        self.lock().write_off_backlog();
    }

    pub(crate) fn pause(self: &Arc<Self>) -> Paused {
        self.lock().paused_count += 1;
        Paused(self.clone())
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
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
            self.usage.lock().add(bytes - self.bytes);
            self.bytes = bytes;
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        if self.bytes > 0 {
            self.usage.lock().subtract(self.bytes);
        }
    }
}

/// A call from its headers to the end of its response.
pub(crate) struct OpenCall {
    usage: Arc<Usage>,
    bytes: usize,
    is_auxiliary: bool,
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        let mut state = self.usage.lock();
        state.subtract(self.bytes);
        state.write_off_backlog();
        if !self.is_auxiliary {
            state.calls_count -= 1;
            state.last_call_ended_at = Some(Instant::now());
        }
    }
}

/// A request body for which HTTP/2 may be holding frames, or the buffers that they were read into.
pub(crate) struct Paused(Arc<Usage>);

impl Drop for Paused {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.paused_count -= 1;
        state.write_off_backlog();
    }
}
