//! HTTP GET for a node's metrics and health checks, which are served without TLS.

use std::time::Duration;

use bytes::Bytes;
use http::{Request, StatusCode, header::HOST};
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper_util::rt::TokioIo;
use tokio::{net::TcpStream, time::timeout};

use crate::common::nodes::Node;

/// The size limit of a response, which is far above the size of a node's metrics.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// Returns the node's address for metrics: the host of its endpoint, and the port in its status.
pub fn address(node: &Node) -> Option<String> {
    let port = node.status.as_ref().map(|status| status.http_port).filter(|port| *port > 0)?;
    let (host, _) = node.endpoint.rsplit_once(':')?;
    Some(format!("{host}:{port}"))
}

/// Returns status and body of the response; `None` on any error or timeout.
pub async fn get(address: &str, path: &str, limit: Duration) -> Option<(StatusCode, String)> {
    let exchange = async {
        let io = TokioIo::new(TcpStream::connect(address).await.ok()?);
        let (mut sender, connection) = hyper::client::conn::http1::handshake::<_, Empty<Bytes>>(io).await.ok()?;
        // Ends when the sender and the response are dropped.
        tokio::spawn(connection);
        let request = Request::get(path).header(HOST, address).body(Empty::new()).ok()?;
        let (head, body) = sender.send_request(request).await.ok()?.into_parts();
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await.ok()?.to_bytes();
        Some((head.status, String::from_utf8_lossy(&body).into_owned()))
    };
    timeout(limit, exchange).await.ok()?
}
