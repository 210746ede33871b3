//! HTTP GET for a node's metrics and health checks, which are served without TLS.

use std::time::Duration;

use http::{Request, StatusCode};
use jangbu_program::{http_client, tls::Trust};

use crate::nodes::Node;

/// The size limit of a response, which is far above the size of a node's metrics.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// Returns the node's address for metrics: the host of its endpoint, and the port in its status.
pub fn metrics_address(node: &Node) -> Option<String> {
    let port = node.status.as_ref().map(|status| status.metrics_port).filter(|port| *port > 0)?;
    let (host, _) = node.endpoint.rsplit_once(':')?;
    Some(format!("{host}:{port}"))
}

/// Returns status and body of the response; `None` on any error or timeout.
pub async fn get(address: &str, path: &str, limit: Duration) -> Option<(StatusCode, String)> {
    let client = http_client::direct(Trust::Nothing, limit).ok()?;
    let request = Request::get(format!("http://{address}{path}")).body(String::new()).ok()?;
    let response = http_client::exchange(&client, request, RESPONSE_BYTES_MAX).await.ok()?;
    Some((response.status(), String::from_utf8_lossy(response.body()).into_owned()))
}
