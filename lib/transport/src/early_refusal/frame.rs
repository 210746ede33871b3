//! Parses the boundaries of HTTP/2 frames (RFC 9113, section 4.1).

use bytes::{BufMut, BytesMut};

pub(super) const HEAD_BYTES: usize = 9;

pub(super) const DATA: u8 = 0;
pub(super) const HEADERS: u8 = 1;
pub(super) const RST_STREAM: u8 = 3;
pub(super) const SETTINGS: u8 = 4;
pub(super) const WINDOW_UPDATE: u8 = 8;
pub(super) const CONTINUATION: u8 = 9;

/// A flag of SETTINGS.
pub(super) const ACK: u8 = 1;
/// A flag of DATA and HEADERS.
pub(super) const END_STREAM: u8 = 1;
/// A flag of HEADERS and CONTINUATION.
pub(super) const END_HEADERS: u8 = 4;
/// A flag of HEADERS: the block comes after [`PRIORITY_BYTES`] of priority.
pub(super) const PRIORITY: u8 = 0x20;
pub(super) const PRIORITY_BYTES: usize = 5;

/// The frame header: the nine bytes with which each frame begins.
#[derive(Debug, Clone, Copy)]
pub(super) struct Head {
    /// The length of the payload, in bytes.
    pub(super) length: usize,
    pub(super) kind: u8,
    pub(super) flags: u8,
    pub(super) stream: u32,
}

impl Head {
    /// Parses the head at the start of `bytes`. Returns `None` if there are too few bytes.
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let &[high, middle, low, kind, flags, a, b, c, d] = bytes.first_chunk::<HEAD_BYTES>()?;
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        Some(Self { length, kind, flags, stream: u32::from_be_bytes([a, b, c, d]) & !(1 << 31) })
    }

    pub(super) fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }
}

/// Appends a whole frame to `out`.
pub(super) fn write(out: &mut BytesMut, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
    out.put_uint(payload.len() as u64, 3);
    out.put_u8(kind);
    out.put_u8(flags);
    out.put_u32(stream);
    out.put_slice(payload);
}

/// A position in a stream of bytes, relative to the boundaries of its frames.
#[derive(Debug, Default)]
pub(super) struct Position {
    /// The number of bytes before the next head. It is 0 while a head is being read.
    pub(super) left: usize,
    /// A head that has arrived in part: its first `head_bytes` bytes are valid.
    head: [u8; HEAD_BYTES],
    head_bytes: usize,
}

impl Position {
    /// Returns the position that lies `left` bytes before the first frame.
    pub(super) fn new(left: usize) -> Self {
        Self { left, head: [0; HEAD_BYTES], head_bytes: 0 }
    }

    pub(super) fn is_in_head(&self) -> bool {
        self.head_bytes > 0
    }

    pub(super) fn is_between_frames(&self) -> bool {
        self.left == 0 && !self.is_in_head()
    }

    /// Moves the position past `bytes`. Calls `on_head` for each frame whose head ends among them.
    pub(super) fn advance(&mut self, mut bytes: &[u8], mut on_head: impl FnMut(Head)) {
        while !bytes.is_empty() {
            if self.left > 0 {
                let skipped_bytes = self.left.min(bytes.len());
                self.left -= skipped_bytes;
                bytes = &bytes[skipped_bytes..];
                continue;
            }

            let copied_bytes = (HEAD_BYTES - self.head_bytes).min(bytes.len());
            self.head[self.head_bytes..][..copied_bytes].copy_from_slice(&bytes[..copied_bytes]);
            self.head_bytes += copied_bytes;
            bytes = &bytes[copied_bytes..];
            if let Some(head) = Head::parse(&self.head[..self.head_bytes]) {
                self.left = head.length;
                self.head_bytes = 0;
                on_head(head);
            }
        }
    }
}

/// Returns the payload of a SETTINGS frame that sets SETTINGS_HEADER_TABLE_SIZE (1) and SETTINGS_MAX_CONCURRENT_STREAMS
/// (3).
pub(super) fn settings(table_bytes: u32, streams_max: u32) -> Vec<u8> {
    [&[0, 1][..], &table_bytes.to_be_bytes(), &[0, 3], &streams_max.to_be_bytes()].concat()
}
