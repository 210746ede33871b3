//! HTTP GET for a node's metrics and health checks, which are served without TLS; and a client for load (`pool`).

pub mod pool;

use std::time::Duration;

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

use crate::nodes::Node;

/// Far more than a node's metrics.
const RESPONSE_BYTES_MAX: u64 = 4 << 20;

/// The node's address for metrics: the host of its endpoint, and the port in its status.
pub fn address(node: &Node) -> Option<String> {
    let port = node.status.as_ref().map(|status| status.http_port).filter(|port| *port > 0)?;
    let (host, _) = node.endpoint.rsplit_once(':')?;
    Some(format!("{host}:{port}"))
}

/// Returns head and body of the response; `None` on any error or timeout.
pub async fn get(address: &str, path: &str, limit: Duration) -> Option<(String, String)> {
    let response = async {
        let mut connection = TcpStream::connect(address).await.ok()?;
        let request = format!("GET {path} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n");
        connection.write_all(request.as_bytes()).await.ok()?;
        let mut answer = Vec::new();
        connection.take(RESPONSE_BYTES_MAX).read_to_end(&mut answer).await.ok()?;
        let answer = String::from_utf8_lossy(&answer);
        let (head, body) = answer.split_once("\r\n\r\n")?;
        Some((head.to_string(), body.to_string()))
    };
    timeout(limit, response).await.ok()?
}
