//! Counts the requests that clients really make, with their retries.
//!
//! A client may send a request several times, or hold it back. So requests are counted in the bytes written to the
//! connection: each HTTP/2 frame of type HEADERS begins a request, and in HTTP/1.1 its method does.

use std::{
    io,
    sync::{Arc, Mutex},
    time::Instant,
};

use futures_util::future::BoxFuture;
use jangbu_program::credentials::SharedTransport;
use jangbu_transport::{Io, Listener, TokenSource, Transport};
use tokio_util::io::InspectWriter;

pub struct CountingTransport {
    inner: SharedTransport,
    counts: Arc<Counts>,
}

struct Counts {
    began: Instant,
    /// Requests, by the millisecond in which they were written.
    requests: Mutex<Vec<u64>>,
}

impl Counts {
    fn index(&self, at: Instant) -> usize {
        (at - self.began).as_millis() as usize
    }

    fn add(&self, count: u64) {
        let mut requests = self.requests.lock().expect("counting doesn't panic");
        let index = self.index(Instant::now());
        requests.resize(index + 1, 0);
        requests[index] += count;
    }
}

impl CountingTransport {
    pub fn new(inner: SharedTransport) -> CountingTransport {
        CountingTransport { inner, counts: Arc::new(Counts { began: Instant::now(), requests: Mutex::default() }) }
    }

    /// The requests that were written in this period.
    pub fn requests(&self, from: Instant, until: Instant) -> u64 {
        let requests = self.counts.requests.lock().expect("counting doesn't panic");
        requests.iter().take(self.counts.index(until)).skip(self.counts.index(from)).sum()
    }
}

impl Transport for CountingTransport {
    fn listen(&self, address: String) -> BoxFuture<'static, io::Result<Listener>> {
        self.inner.listen(address)
    }

    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Io>> {
        let connecting = self.inner.connect(address);
        let counts = self.counts.clone();
        Box::pin(async move {
            let mut frames = Frames::default();
            let count = move |written: &[u8]| counts.add(frames.requests_in(written));
            Ok(Box::new(InspectWriter::new(connecting.await?, count)) as Io)
        })
    }

    fn token(&self) -> Option<&TokenSource> {
        self.inner.token()
    }
}

/// Finds the frames in what a client writes, in pieces of any length.
struct Frames {
    /// The bytes that are left of the preface or of a frame's payload.
    skip: usize,
    header: [u8; HEADER_BYTES],
    header_length: usize,
}

/// Payload length (24 bits), type, flags (8 bits each), stream (32 bits).
const HEADER_BYTES: usize = 9;
const TYPE_HEADERS: u8 = 1;
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

impl Default for Frames {
    fn default() -> Frames {
        Frames { skip: PREFACE.len(), header: [0; HEADER_BYTES], header_length: 0 }
    }
}

impl Frames {
    /// Counts the requests that begin in the next bytes.
    fn requests_in(&mut self, mut bytes: &[u8]) -> u64 {
        if bytes.starts_with(b"GET /") || bytes.starts_with(b"PUT /") {
            return 1;
        }
        let mut requests = 0;
        loop {
            let skipped = self.skip.min(bytes.len());
            self.skip -= skipped;
            bytes = &bytes[skipped..];
            let Some((byte, rest)) = bytes.split_first() else { return requests };
            self.header[self.header_length] = *byte;
            self.header_length += 1;
            bytes = rest;
            if self.header_length == HEADER_BYTES {
                let [high, middle, low, frame_type, ..] = self.header;
                self.skip = u32::from_be_bytes([0, high, middle, low]) as usize;
                self.header_length = 0;
                requests += u64::from(frame_type == TYPE_HEADERS);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(frame_type: u8, length: usize) -> Vec<u8> {
        let header = [0, (length >> 8) as u8, length as u8, frame_type, 0, 0, 0, 0, 1];
        [&header[..], &vec![TYPE_HEADERS; length]].concat()
    }

    #[test]
    fn requests_are_counted_however_the_bytes_are_divided() {
        const DATA: u8 = 0;
        const SETTINGS: u8 = 4;
        let sent =
            [PREFACE.to_vec(), frame(SETTINGS, 0), frame(TYPE_HEADERS, 300), frame(DATA, 20), frame(TYPE_HEADERS, 5)];
        let sent = sent.concat();
        for length in [1, 7, 24, 33, sent.len()] {
            let mut frames = Frames::default();
            let requests: u64 = sent.chunks(length).map(|part| frames.requests_in(part)).sum();
            assert_eq!(requests, 2, "in pieces of {length}");
        }
    }
}
