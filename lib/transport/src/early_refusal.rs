//! Refuses calls by their HTTP/2 frames, at about a thirtieth of the cost of a refusal by hyper and tonic.
//!
//! The filter sits between the connection and hyper. While no call is refused, it only follows the boundaries of
//! frames. Under overload, it reads the path of each call, and the call's message if that is small. hyper sees nothing
//! of a refused call, and the client gets a prepared response.
//!
//! ```text
//! client ─► inbox ─┬─────────────► hyper    admitted calls, pings, settings, and what isn't understood here
//!                  └► refused call
//!                       │
//! client ◄─ outbox ◄────┘                   written between two frames of hyper's
//! ```
//!
//! System calls cost more than refusals. So if a call is refused before the retry time of an earlier refusal, reading
//! from its connection *pauses*. After the pause, all that the client has sent is read and answered at once.
//!
//! Under overload the client may open more streams than hyper would serve, because calls that wait for a stream grow
//! stale where the server can't see them.
//!
//! The client and hyper compress headers with a shared table, which a dropped frame must not change (`hpack`). So while
//! calls are refused, the table is *withheld*: the client is asked not to use it (SETTINGS_HEADER_TABLE_SIZE). Until
//! the client complies, hyper gets its calls.
//!
//! Invariants
//! * hyper sees each frame from its first byte to its last, or not at all, and all frames that aren't of refused calls.
//! * hyper sees each block of headers that changes the table.
//! * The client gets back the flow-control window that dropped data has used.
//! * Calls that arrive together wait for their messages together, for one read. A client cancels queued calls without
//!   sending their messages; if each waited in turn, the inbox would never shrink.
//! * What is stored for a client has a limit. Beyond it, hyper gets the calls.
//!
//! Not here: which calls are refused (`node/src/api/early_refusal.rs`), malformed frames (hyper answers them).

mod frame;
mod hpack;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    io::{self, IoSlice},
    mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::StreamExt;
use jangbu_proto::reason;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    task::{coop::has_budget_remaining, yield_now},
    time::{Instant, Sleep, sleep},
};
use tokio_util::io::poll_read_buf;
use tonic::Status;

use self::frame::{
    ACK, CONTINUATION, DATA, END_HEADERS, END_STREAM, HEAD_BYTES, HEADERS, Head, PRIORITY, PRIORITY_BYTES, Position,
    RST_STREAM, SETTINGS, WINDOW_UPDATE,
};
use crate::{ConnectionInfo, Incoming, Io, Listener, connection::PREFACE_BYTES};

/// The shortest time that a refusal may ask a client to wait.
pub const RETRY_AFTER_MIN: Duration = Duration::from_secs(1);

/// The most bytes of one read. A call whose headers are longer is left to hyper.
const INBOX_BYTES: usize = 16 * 1024;

/// The size of a new inbox, which is enough for a few calls. With thousands of connections most reads bring no more,
/// and a small block is much cheaper to allocate.
const FIRST_READ_BYTES: usize = 1_000;

/// How many bytes are read, if they have arrived, before any call among them is decided. A client may send the headers
/// of hundreds of calls before the first message.
const BACKLOG_BYTES: usize = 6 * INBOX_BYTES;

/// The size up to which a frame counts as small. The headers of a single payment are shorter, and so is its message.
const SMALL_FRAME_BYTES: usize = 400;

/// If a pause is longer than this, the calls that have arrived during it count as late.
const LATE: Duration = Duration::from_millis(200);

/// The limit of the outbox. While a client leaves this much unread, its calls are left to hyper, which limits unread
/// responses. The refusals of one read must fit, and are several times as long as their calls' headers.
const OUTBOX_BYTES_MAX: usize = 8 * BACKLOG_BYTES;

/// The number of calls that a client may have open while calls are refused. A refused call takes only a few bytes.
const STREAMS_UNDER_OVERLOAD: u32 = 4_096;

/// The most refused calls of one connection whose requests haven't ended.
const UNFINISHED_MAX: usize = STREAMS_UNDER_OVERLOAD as usize;

/// The flow-control window of dropped data is given back in parts of this size, which is half of HTTP/2's default
/// window.
const WINDOW_PART_BYTES: u32 = 32 * 1024;

/// The largest frame that every client accepts.
const RESPONSE_BYTES_MAX: usize = 16 * 1024;

/// The default size of the table for headers, which hyper keeps.
const TABLE_BYTES: u32 = 4_096;

/// Decides which calls are refused early.
pub trait EarlyRefusal: Send + Sync + 'static {
    /// Returns the paths of the calls that may be refused (`/package.Service/Method`).
    fn paths(&self) -> &'static [&'static str];

    /// Returns whether calls are refused at the moment. It is called at each read of each connection.
    ///
    /// The result should last for seconds: a change costs every busy connection a SETTINGS frame and the contents of
    /// its table for headers.
    fn is_active(&self) -> bool;

    /// Returns how long a connection isn't read after its calls were refused. The connection's pings wait, too.
    fn pause(&self) -> Duration;

    /// Decides whether to refuse a call. Some calls bypass this method, so the service must also be able to refuse by
    /// itself.
    fn decide(&self, call: &EarlyCall<'_>) -> Verdict;
}

/// A call, as far as its frames show it.
pub struct EarlyCall<'a> {
    pub client: &'a ConnectionInfo,
    /// The index of the call's path in [`EarlyRefusal::paths`].
    pub path: usize,
    /// The call's message, unless it is long, compressed or missing.
    pub message: Option<&'a [u8]>,
    /// Whether the message hasn't followed its headers, or wasn't searched for because of a backlog.
    pub is_message_missing: bool,
    /// Whether the call may have waited through a long pause. Refusing such a call causes no further pause, so that the
    /// next calls are fresh.
    pub is_late: bool,
    /// Whether the connection has a backlog of newer calls, or nearly as many calls in progress as the server allows.
    /// Beyond that number, HTTP/2 resets calls.
    pub is_connection_full: bool,
}

/// The decision on a call.
pub enum Verdict {
    /// The call goes to the service, which decides.
    Pass,
    /// The call goes to the service, and the reservation is held until the service has had its turn.
    Admit(Reservation),
    /// The call is dropped, and the client gets this response.
    Refuse(Arc<RefusalFrame>),
}

type Reservation = Box<dyn Send>;

/// A response without a message, ready to be sent many times.
#[derive(Debug)]
pub struct RefusalFrame {
    bytes: Bytes,
    retry_after: Duration,
}

impl RefusalFrame {
    /// Encodes `status` as a HEADERS frame that ends its stream. Panics if the status doesn't fit into one frame.
    pub fn new(status: Status) -> Self {
        let retry_after = reason::details(&status).retry_after.unwrap_or(RETRY_AFTER_MIN);
        let block = hpack::response(status.into_http::<()>().headers());
        assert!(block.len() <= RESPONSE_BYTES_MAX, "a refusal fits into one frame: {} bytes", block.len());
        let mut frame = BytesMut::new();
        frame::write(&mut frame, HEADERS, END_STREAM | END_HEADERS, 0, &block);
        Self { bytes: frame.freeze(), retry_after }
    }

    /// Appends the frame to `out`, with `stream` as its stream id.
    fn write(&self, out: &mut BytesMut, stream: u32) {
        let start = out.len();
        out.extend_from_slice(&self.bytes);
        out[start..][HEAD_BYTES - 4..HEAD_BYTES].copy_from_slice(&stream.to_be_bytes());
    }
}

impl Listener {
    /// Refuses calls on the listener's connections before the server reads them. `streams_max` is the server's limit of
    /// concurrent calls on one connection.
    pub fn with_early_refusal(self, refusal: Arc<dyn EarlyRefusal>, streams_max: u32) -> Self {
        let calls = Arc::new(hpack::Calls::new(refusal.paths()));
        let incoming = self.incoming.map(move |Incoming { io, info }| {
            let io = RefusingIo::new(io, info.clone(), refusal.clone(), calls.clone(), streams_max);
            Incoming { io: Box::new(io), info }
        });
        Self { address: self.address, incoming: incoming.boxed() }
    }
}

/// The message of a unary call.
enum Message<'a> {
    Complete(&'a [u8]),
    /// The message's frame has arrived only in part.
    Incomplete,
    /// No frame of the message has arrived.
    Absent,
    /// The message is too long to wait for, compressed, or in several frames.
    Unknown,
}

impl<'a> Message<'a> {
    /// Finds a call's message in `inbox`, which begins with the call's HEADERS frame. Other frames are skipped, because
    /// clients send the headers of several calls before their messages.
    fn find(call: Head, inbox: &'a [u8]) -> Self {
        let mut rest = &inbox[HEAD_BYTES + call.length..];
        for _ in 0..UNFINISHED_MAX {
            let Some(head) = Head::parse(rest) else { break };
            if head.kind == DATA && head.stream == call.stream {
                let is_plain = head.flags & !END_STREAM == 0 && head.length <= INBOX_BYTES;
                return match rest.get(HEAD_BYTES..HEAD_BYTES + head.length) {
                    Some(data) if is_plain => Self::decode(data),
                    None if is_plain => Self::Incomplete,
                    _ => Self::Unknown,
                };
            }
            let Some(next) = rest.get(HEAD_BYTES + head.length..) else { break };
            rest = next;
        }
        Self::Absent
    }

    /// Decodes the payload of a DATA frame. gRPC's prefix says whether the message is compressed, and how long it is.
    fn decode(data: &'a [u8]) -> Self {
        match data {
            [0, a, b, c, d, message @ ..] if u32::from_be_bytes([*a, *b, *c, *d]) as usize == message.len() => {
                Self::Complete(message)
            }
            _ => Self::Unknown,
        }
    }
}

/// A connection on which calls are refused.
struct RefusingIo {
    io: Io,
    client: ConnectionInfo,
    refusal: Arc<dyn EarlyRefusal>,
    calls: Arc<hpack::Calls>,
    /// The position in the client's frames, up to which they were passed to hyper or dropped.
    inbound: Position,
    /// The position in hyper's frames, up to which they were written.
    outbound: Position,
    session: Session,
    filter: Filter,
    /// The reservations of the calls that hyper gets with the current read.
    reservations: Vec<Reservation>,
}

/// The state of the HTTP/2 session, as it follows from the frames that hyper and the client have exchanged.
#[derive(Debug, Default)]
struct Session {
    /// The most calls that hyper serves at once.
    streams_max: u32,
    /// The latest stream that hyper knows.
    latest: u32,
    /// The number of hyper's SETTINGS frames that the client has yet to acknowledge.
    unacknowledged: u32,
    /// Whether hyper has begun a block of headers, which no other frame may interrupt.
    is_in_headers: bool,
    /// Whether hyper has sent headers since it acknowledged the client's latest settings. If those settings change the
    /// table for responses, the next headers must confirm the change, and only hyper can do that.
    is_settled: bool,
}

impl Session {
    /// Notes a frame that hyper gets from the client.
    fn received(&mut self, head: Head) {
        match head.kind {
            HEADERS => self.latest = self.latest.max(head.stream),
            SETTINGS if head.has(ACK) => self.unacknowledged = self.unacknowledged.saturating_sub(1),
            _ => {}
        }
    }

    /// Notes a frame that hyper has sent to the client.
    fn sent(&mut self, head: Head) {
        match head.kind {
            HEADERS | CONTINUATION => {
                self.is_in_headers = !head.has(END_HEADERS);
                self.is_settled = true;
            }
            SETTINGS if head.has(ACK) => self.is_settled = false,
            SETTINGS => self.unacknowledged += 1,
            _ => {}
        }
    }
}

/// The state of filtering one connection. It is in use from the start of an overload until no frame of a refused call
/// can arrive any more, and is empty otherwise.
#[derive(Debug, Default)]
struct Filter {
    is_on: bool,
    /// The bytes that were read from the client, and are neither passed to hyper nor dropped yet.
    inbox: BytesMut,
    /// The position of the inbox's end in the client's frames.
    inbox_end: Position,
    /// The stream of the latest call that has arrived.
    arrived: u32,
    /// The stream of the latest call that had arrived before the last read. The calls up to this one have waited one
    /// read for their messages.
    waited: u32,
    /// The number of reads in a row that have filled the inbox with small frames.
    full_reads_count: u32,
    /// The pause that must end before the next read.
    pause: Option<Pin<Box<Sleep>>>,
    /// The time from which the client may retry, by the index of the refused path.
    retry_at: BTreeMap<usize, Instant>,
    /// Whether, since the last pause, a call was refused that came before its time in `retry_at`.
    is_pause_due: bool,
    /// Whether calls count as late. They do from the start of a long pause until the calls of that pause are decided.
    is_late: bool,
    /// The streams whose cancellation is in the inbox.
    cancelled: BTreeSet<u32>,
    /// Whether the current frame is dropped.
    is_dropping: bool,
    /// The filter's own frames that have yet to be written to the client.
    outbox: BytesMut,
    /// The stream of the latest refused call.
    latest: u32,
    /// The refused calls whose requests haven't ended, sorted by stream.
    unfinished: VecDeque<Unfinished>,
    /// The streams of the calls that hyper has got through the filter and hasn't answered.
    passed: BTreeSet<u32>,
    /// The bytes of dropped data that have yet to be given back to the connection's flow-control window.
    dropped_bytes: u32,
    /// Whether the client was asked not to use the table for headers.
    is_table_withheld: bool,
    /// Whether the client has yet to acknowledge the filter's last SETTINGS frame.
    is_acknowledgement_due: bool,
    /// Whether the client has set the size of the table for headers to 0, and hyper knows that.
    is_table_off: bool,
}

/// A refused call whose request hasn't ended.
#[derive(Debug)]
struct Unfinished {
    stream: u32,
    /// The bytes of dropped data that have yet to be given back to this stream's flow-control window.
    dropped_bytes: u32,
}

impl Filter {
    /// Asks the client not to use the table for headers and allows it more streams, or takes both back.
    fn withhold_table(&mut self, is_withheld: bool, session: &Session) {
        // hyper's own settings come first, so the next acknowledgement is ours.
        let may_ask = session.is_settled && session.unacknowledged == 0 && !self.is_acknowledgement_due;
        if may_ask && is_withheld != self.is_table_withheld {
            let table_bytes = if is_withheld { 0 } else { TABLE_BYTES };
            let streams_max = if is_withheld { STREAMS_UNDER_OVERLOAD } else { session.streams_max };
            frame::write(&mut self.outbox, SETTINGS, 0, 0, &frame::settings(table_bytes, streams_max));
            self.is_table_withheld = is_withheld;
            self.is_acknowledgement_due = true;
        }
    }

    /// Notes the calls and cancellations among the last `read_bytes` of the inbox, which were just read. Also counts
    /// the reads that indicate a backlog.
    fn note_arrivals(&mut self, read_bytes: usize) {
        self.waited = self.arrived;
        let mut frames_count = 0;
        self.inbox_end.advance(&self.inbox[self.inbox.len() - read_bytes..], |head| {
            frames_count += 1;
            match head.kind {
                HEADERS => self.arrived = self.arrived.max(head.stream),
                RST_STREAM => _ = self.cancelled.insert(head.stream),
                _ => {}
            }
        });

        if self.inbox.len() >= BACKLOG_BYTES && read_bytes <= frames_count * SMALL_FRAME_BYTES {
            self.full_reads_count = self.full_reads_count.saturating_add(1);
        } else if has_budget_remaining() {
            // A read that tokio's task budget has cut short doesn't reset the count, because more may be waiting.
            self.full_reads_count = 0;
        }
    }

    /// Returns whether calls arrive faster than they are read. The oldest calls are then decided without a look at
    /// their messages. If all were served in the order of arrival, each would be served after its caller had given up,
    /// even long after the overload.
    fn has_backlog(&self) -> bool {
        self.full_reads_count > 1
    }

    /// Notes the headers of a call that hyper won't see.
    fn drop_call(&mut self, head: Head) {
        self.latest = head.stream;
        if !head.has(END_STREAM) {
            self.unfinished.push_back(Unfinished { stream: head.stream, dropped_bytes: 0 });
        }
    }

    /// Returns whether a frame belongs to a refused call, and so must be dropped. If it does, counts its data for flow
    /// control, and forgets the call if the frame ends its request.
    fn drop_rest_of_call(&mut self, head: Head, session: &Session) -> bool {
        let unfinished = self.unfinished.binary_search_by_key(&head.stream, |call| call.stream);
        // After its end, a request may still be cancelled. hyper ignores that on streams older than the latest that it
        // knows; on newer ones it would close the connection.
        let is_unknown_to_hyper = session.latest < head.stream && head.stream <= self.latest;
        if unfinished.is_err() && !is_unknown_to_hyper {
            return false;
        }

        let data_bytes = if head.kind == DATA { head.length as u32 } else { 0 };
        self.dropped_bytes = self.dropped_bytes.saturating_add(data_bytes);
        if let Ok(index) = unfinished {
            if head.kind == RST_STREAM || (head.kind == DATA && head.has(END_STREAM)) {
                self.unfinished.remove(index);
            } else {
                let call = &mut self.unfinished[index];
                call.dropped_bytes = call.dropped_bytes.saturating_add(data_bytes);
                return_window(&mut self.outbox, head.stream, &mut call.dropped_bytes, WINDOW_PART_BYTES);
            }
        }
        true
    }

    /// Returns whether hyper can get the client's bytes directly again. `frame_left` is the number of bytes that remain
    /// of the current frame.
    fn is_over(&self, frame_left: usize, session: &Session) -> bool {
        let is_table_back = !self.is_table_withheld && !self.is_acknowledgement_due;
        let is_empty = self.inbox.is_empty() && self.outbox.is_empty() && self.unfinished.is_empty();
        is_table_back && is_empty && self.latest <= session.latest && !(self.is_dropping && frame_left > 0)
    }
}

/// Gives `dropped_bytes` back to the flow-control window of `stream`, if they have reached `part_bytes` and the outbox
/// has room. Stream 0 means the whole connection.
fn return_window(outbox: &mut BytesMut, stream: u32, dropped_bytes: &mut u32, part_bytes: u32) {
    if *dropped_bytes >= part_bytes && outbox.len() < OUTBOX_BYTES_MAX {
        frame::write(outbox, WINDOW_UPDATE, 0, stream, &dropped_bytes.to_be_bytes());
        *dropped_bytes = 0;
    }
}

impl RefusingIo {
    fn new(
        io: Io,
        client: ConnectionInfo,
        refusal: Arc<dyn EarlyRefusal>,
        calls: Arc<hpack::Calls>,
        streams_max: u32,
    ) -> Self {
        let inbound = Position::new(PREFACE_BYTES);
        let outbound = Position::new(0);
        let session = Session { streams_max, ..Session::default() };
        let filter = Filter::default();
        Self { io, client, refusal, calls, inbound, outbound, session, filter, reservations: Vec::new() }
    }

    /// Reads straight into hyper's buffer, and only follows the boundaries of the frames.
    fn poll_read_directly(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let filled_before = buf.filled().len();
        ready!(Pin::new(&mut self.io).poll_read(cx, buf))?;
        self.inbound.advance(&buf.filled()[filled_before..], |head| self.session.received(head));
        Poll::Ready(Ok(()))
    }

    /// Reads through the inbox until there are bytes for hyper, and sends the filter's own frames meanwhile. Turns the
    /// filter off once the overload is over and nothing of a refused call remains.
    fn poll_read_filtered(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let filled_before = buf.filled().len();
        loop {
            self.empty_inbox(buf);
            if buf.filled().len() > filled_before {
                self.hold_reservations();
                return Poll::Ready(Ok(()));
            }

            let is_active = self.refusal.is_active();
            self.filter.withhold_table(is_active, &self.session);
            let part_bytes = if is_active { WINDOW_PART_BYTES } else { 1 };
            return_window(&mut self.filter.outbox, 0, &mut self.filter.dropped_bytes, part_bytes);
            self.try_empty_outbox(cx)?;
            if !is_active && self.filter.is_over(self.inbound.left, &self.session) {
                self.filter = Filter::default();
                return self.poll_read_directly(cx, buf);
            }

            let Poll::Ready(read_bytes) = self.poll_fill_inbox(cx)? else {
                // Free the empty buffers: there may be thousands of connections, and most of them are idle.
                let Filter { inbox, outbox, .. } = &mut self.filter;
                for idle in [inbox, outbox].into_iter().filter(|buffer| buffer.is_empty()) {
                    *idle = BytesMut::new();
                }
                return Poll::Pending;
            };
            if read_bytes == 0 {
                return Poll::Ready(Ok(()));
            }
        }
    }

    /// Holds the reservations until their calls have reached the service. hyper is about to spawn a task for each call
    /// that it gets, and the task that is spawned here yields so that it ends after those have run.
    fn hold_reservations(&mut self) {
        let reservations = mem::take(&mut self.reservations);
        if !reservations.is_empty() {
            tokio::spawn(async move {
                yield_now().await;
                drop(reservations);
            });
        }
    }

    /// Reads what has arrived into the inbox, after the pause that is due. Returns the number of bytes read, which is 0
    /// if the client has closed the connection.
    fn poll_fill_inbox(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let filter = &mut self.filter;
        // A pause begins only with an empty inbox, so that a call which has begun to arrive doesn't wait.
        if filter.pause.is_none() && filter.inbox.is_empty() {
            let pause = if mem::take(&mut filter.is_pause_due) { self.refusal.pause() } else { Duration::ZERO };
            filter.pause = (!pause.is_zero()).then(|| Box::pin(sleep(pause)));
            filter.is_late = pause > LATE;
        }
        if let Some(pause) = &mut filter.pause {
            ready!(pause.as_mut().poll(cx));
            filter.pause = None;
        }

        let mut read_bytes = 0;
        while read_bytes == 0 || filter.inbox.len() < BACKLOG_BYTES {
            if filter.inbox.len() == filter.inbox.capacity() {
                filter.inbox.reserve(if filter.inbox.is_empty() { FIRST_READ_BYTES } else { INBOX_BYTES });
            }
            match poll_read_buf(Pin::new(&mut self.io), cx, &mut (&mut filter.inbox).limit(INBOX_BYTES))? {
                Poll::Pending if read_bytes == 0 => return Poll::Pending,
                Poll::Pending | Poll::Ready(0) => break,
                Poll::Ready(bytes) => read_bytes += bytes,
            }
        }
        filter.note_arrivals(read_bytes);
        Poll::Ready(Ok(read_bytes))
    }

    /// Takes frames out of the inbox: moves those that hyper must see to `buf`, and drops the others. Stops when `buf`
    /// is full, or when more bytes must arrive first.
    fn empty_inbox(&mut self, buf: &mut ReadBuf<'_>) {
        loop {
            // Pass on or drop the rest of the current frame.
            let mut taken_bytes = self.inbound.left.min(self.filter.inbox.len());
            if !self.filter.is_dropping {
                taken_bytes = taken_bytes.min(buf.remaining());
                buf.put_slice(&self.filter.inbox[..taken_bytes]);
            }
            self.filter.inbox.advance(taken_bytes);
            self.inbound.left -= taken_bytes;
            if self.inbound.left > 0 {
                return;
            }

            // Decide on the next frame. A call's headers must be complete first, unless they are too long to wait for.
            let Some(head) = Head::parse(&self.filter.inbox) else { return };
            let frame_bytes = HEAD_BYTES + head.length;
            let is_complete = self.filter.inbox.len() >= frame_bytes;
            if head.kind == HEADERS && !is_complete && frame_bytes <= INBOX_BYTES {
                return;
            }
            let Some(is_dropping) = self.drops(head) else { return };
            self.filter.is_dropping = is_dropping;
            self.inbound.left = frame_bytes;
        }
    }

    /// Decides whether the frame at the start of the inbox is dropped, and notes a frame that hyper gets. If the frame
    /// begins a refused call, the refusal is queued. Returns `None` if the decision depends on frames that have yet to
    /// arrive.
    fn drops(&mut self, head: Head) -> Option<bool> {
        if head.kind == RST_STREAM {
            self.filter.cancelled.remove(&head.stream);
        }
        let drops = match head.kind {
            HEADERS => self.refuses(head)?,
            CONTINUATION => false,
            // hyper must not see the acknowledgement of settings that the filter has sent.
            SETTINGS if head.has(ACK) => mem::take(&mut self.filter.is_acknowledgement_due),
            _ => self.filter.drop_rest_of_call(head, &self.session),
        };
        if !drops {
            match head.kind {
                HEADERS if head.stream > self.session.latest && self.filter.passed.len() < UNFINISHED_MAX => {
                    _ = self.filter.passed.insert(head.stream)
                }
                RST_STREAM => _ = self.filter.passed.remove(&head.stream),
                _ => {}
            }
            self.session.received(head);
        }
        Some(drops)
    }

    /// Returns whether the filter may put a response of its own between hyper's frames now.
    fn may_answer(&self) -> bool {
        let is_between_frames = !self.session.is_in_headers && self.outbound.is_between_frames();
        self.session.is_settled && is_between_frames && self.filter.outbox.len() < OUTBOX_BYTES_MAX
    }

    /// Decides on the call whose HEADERS frame begins the inbox.
    ///
    /// Returns `Some(true)` if the call is dropped: either the client has cancelled it, or it is refused and its
    /// response is queued. Returns `Some(false)` if hyper gets the call, and `None` if the decision must wait for the
    /// call's message.
    fn refuses(&mut self, head: Head) -> Option<bool> {
        let may_answer = self.may_answer();
        let session = &self.session;
        let filter = &mut self.filter;

        // Older versions of grpc-java send a priority. Padding, and blocks in several frames, are left to hyper.
        let start = HEAD_BYTES + if head.has(PRIORITY) { PRIORITY_BYTES } else { 0 };
        let is_plain = head.flags & !(END_STREAM | PRIORITY) == END_HEADERS;
        let block = if is_plain { filter.inbox.get(start..HEAD_BYTES + head.length) } else { None };
        let Some(block) = block else {
            // The block isn't parsed here, and may turn the table on again.
            filter.is_table_off = false;
            return Some(false);
        };
        // The block is parsed even if hyper gets the call in any case, because the block may resize the table.
        let path = self.calls.find(block, &mut filter.is_table_off);
        let is_new = head.stream > session.latest.max(filter.latest);
        let has_space = filter.unfinished.len() < UNFINISHED_MAX;
        let Some(path) = path else { return Some(false) };
        if !is_new || !has_space {
            return Some(false);
        }
        if filter.cancelled.contains(&head.stream) {
            filter.drop_call(head);
            return Some(true);
        }
        if !may_answer {
            return Some(false);
        }

        // Look for the call's message, except during a backlog.
        let may_wait = !head.has(END_STREAM) && head.stream > filter.waited;
        let (message, is_message_missing) = match (!filter.has_backlog()).then(|| Message::find(head, &filter.inbox)) {
            Some(Message::Complete(message)) => (Some(message), false),
            Some(Message::Unknown) => (None, false),
            Some(Message::Incomplete) => return None,
            Some(Message::Absent) if may_wait => return None,
            Some(Message::Absent) | None => (None, true),
        };

        let is_connection_full = filter.has_backlog() || filter.passed.len() > session.streams_max as usize * 3 / 4;
        let call = EarlyCall {
            client: &self.client,
            path,
            message,
            is_message_missing,
            is_late: filter.is_late,
            is_connection_full,
        };
        let response = match self.refusal.decide(&call) {
            Verdict::Pass => return Some(false),
            Verdict::Admit(reservation) => {
                self.reservations.push(reservation);
                return Some(false);
            }
            Verdict::Refuse(response) => response,
        };

        // The call is refused. If the client has returned too early, reading pauses.
        let now = Instant::now();
        let is_early = filter.retry_at.insert(path, now + response.retry_after).is_some_and(|at| now < at);
        filter.is_pause_due |= is_early && !filter.is_late && !filter.has_backlog();
        response.write(&mut filter.outbox, head.stream);
        filter.drop_call(head);
        Some(true)
    }

    /// Writes as much of the outbox as is possible without waiting. Reading must go on even if the client doesn't read
    /// now, because the client may be waiting for its own writes.
    fn try_empty_outbox(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        match self.poll_empty_outbox(cx) {
            Poll::Ready(written) => written,
            Poll::Pending => Ok(()),
        }
    }

    /// Writes and flushes the outbox, unless hyper is in the middle of a frame or of a block of headers.
    fn poll_empty_outbox(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let outbox = &mut self.filter.outbox;
        if outbox.is_empty() || self.session.is_in_headers || !self.outbound.is_between_frames() {
            return Poll::Ready(Ok(()));
        }
        while !outbox.is_empty() {
            match ready!(Pin::new(&mut self.io).poll_write(cx, outbox))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => outbox.advance(written),
            }
        }
        Pin::new(&mut self.io).poll_flush(cx)
    }
}

impl AsyncRead for RefusingIo {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        // If hyper has seen a part of a frame's head, it must see the frame.
        if !self.filter.is_on && !self.inbound.is_in_head() {
            self.filter.is_on = self.refusal.is_active();
            self.filter.inbox_end.left = self.inbound.left;
        }
        match self.filter.is_on {
            true => self.poll_read_filtered(cx, buf),
            false => self.poll_read_directly(cx, buf),
        }
    }
}

impl AsyncWrite for RefusingIo {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    /// Writes the outbox, and then hyper's bytes. Follows the frames among the written bytes, to know the session's
    /// state and which calls hyper has ended.
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = &mut *self;
        ready!(this.poll_empty_outbox(cx))?;
        let written = ready!(Pin::new(&mut this.io).poll_write_vectored(cx, bufs))?;

        let mut unscanned_bytes = written;
        for buf in bufs {
            let buf_bytes = unscanned_bytes.min(buf.len());
            this.outbound.advance(&buf[..buf_bytes], |head| {
                this.session.sent(head);
                if head.kind == RST_STREAM || (matches!(head.kind, HEADERS | DATA) && head.has(END_STREAM)) {
                    this.filter.passed.remove(&head.stream);
                }
            });
            unscanned_bytes -= buf_bytes;
        }
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_empty_outbox(cx))?;
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests;
