//! A small HTTP/1.1 client with a pool of connections, for load.
//!
//! Made to send many times what a server can answer, from one processor.
//!
//! Invariants
//! * A connection has one request at a time, and is used again only after a complete response.

use std::{io, sync::Mutex};

use jangbu_program::credentials::SharedTransport;
use jangbu_transport::Io;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// A server, and the open connections to it that are free.
pub struct Pool {
    address: String,
    transport: SharedTransport,
    free: Mutex<Vec<Io>>,
}

/// More than any response to these requests.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// The text of a request; `body` may be empty.
pub fn request(method: &str, path: &str, body: &str) -> String {
    request_with(method, path, "host: jangbu\r\n", body)
}

/// The same with other header fields, among them `host`. Each ends with CRLF.
pub fn request_with(method: &str, path: &str, fields: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "{method} {path} HTTP/1.1\r\n{fields}content-type: application/json\r\ncontent-length: {length}\r\n\r\n{body}"
    )
}

impl Pool {
    pub fn new(address: String, transport: SharedTransport) -> Pool {
        Pool { address, transport, free: Mutex::default() }
    }

    /// Returns the status and the body of the response. The request must be safe to repeat: a free connection may have
    /// been closed meanwhile, and then it is sent again.
    pub async fn send(&self, request: &str) -> io::Result<(u16, Vec<u8>)> {
        let free = self.free.lock().expect("the lock is not poisoned").pop();
        if let Some(connection) = free
            && let Ok(response) = self.exchange(connection, request).await
        {
            return Ok(response);
        }
        let connection = self.transport.connect(self.address.clone()).await?;
        self.exchange(connection, request).await
    }

    async fn exchange(&self, mut connection: Io, request: &str) -> io::Result<(u16, Vec<u8>)> {
        connection.write_all(request.as_bytes()).await?;
        connection.flush().await?;
        let mut received = Vec::with_capacity(1_024);
        let head = loop {
            if connection.read_buf(&mut received).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            match Head::parse(&received) {
                Some(head) if received.len() >= head.response_bytes => break head,
                _ if received.len() > RESPONSE_BYTES_MAX => return Err(io::Error::other("the response is too long")),
                _ => {}
            }
        };
        if head.stays_open {
            self.free.lock().expect("the lock is not poisoned").push(connection);
        }
        Ok((head.status, received.split_off(head.bytes)))
    }
}

struct Head {
    status: u16,
    bytes: usize,
    /// With its body.
    response_bytes: usize,
    stays_open: bool,
}

impl Head {
    /// `None` if it isn't complete.
    fn parse(received: &[u8]) -> Option<Head> {
        let end = received.windows(4).position(|bytes| bytes == b"\r\n\r\n")?;
        let text = std::str::from_utf8(&received[..end]).ok()?;
        let (first, fields) = text.split_once("\r\n").unwrap_or((text, ""));
        let field = |name: &str| {
            let mut fields = fields.split("\r\n").filter_map(|line| line.split_once(':'));
            fields.find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
        };
        let body_bytes: usize = field("content-length").and_then(|length| length.parse().ok()).unwrap_or(0);
        Some(Head {
            status: first.split(' ').nth(1)?.parse().ok()?,
            bytes: end + 4,
            response_bytes: end + 4 + body_bytes,
            stays_open: !field("connection").is_some_and(|value| value.eq_ignore_ascii_case("close")),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_ends_where_its_head_says() {
        let response = b"HTTP/1.1 201 Created\r\nContent-Length: 5\r\ndate: today\r\n\r\n{\"a\"}";
        assert!(Head::parse(&response[..40]).is_none());
        let head = Head::parse(response).unwrap();
        assert_eq!((head.status, head.response_bytes, head.stays_open), (201, response.len(), true));
        assert!(!Head::parse(b"HTTP/1.1 503 Busy\r\nconnection: close\r\n\r\n").unwrap().stays_open);
    }
}
