//! Accepts TCP connections.

use std::{io, net::SocketAddr, time::Duration};

use futures_util::{StreamExt, stream};
use tokio::net::{TcpListener, TcpSocket, lookup_host};

use super::without_delay;
use crate::{ConnectionInfo, Incoming, Listener};

/// The number of connections that may wait to be accepted. Linux reduces it to net.core.somaxconn.
const BACKLOG: u32 = 1_024;

/// The pause after an accept error for lack of file descriptors or memory: long enough not to spin, short enough to
/// recover soon.
const EXHAUSTED_PAUSE: Duration = Duration::from_millis(100);

pub(super) async fn listen(address: String) -> io::Result<Listener> {
    let listener = bind(&address).await?;
    let address = listener.local_addr()?.to_string();
    let incoming = stream::unfold(listener, |listener| async move {
        let incoming = accept(&listener).await;
        Some((incoming, listener))
    });
    Ok(Listener { address, incoming: incoming.boxed() })
}

/// Resolves `address`, and listens on the first result that can be bound. Returns the last error if none can.
async fn bind(address: &str) -> io::Result<TcpListener> {
    let mut failure = io::Error::new(io::ErrorKind::InvalidInput, "the address didn't resolve to any host");
    for address in lookup_host(address).await? {
        match bind_one(address) {
            Ok(listener) => return Ok(listener),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

fn bind_one(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // A restarted node can bind its port although connections of the former process linger in the kernel.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Waits for the next connection. Retries after every error, because none is a reason to stop listening.
async fn accept(listener: &TcpListener) -> Incoming {
    loop {
        match listener.accept().await {
            Ok((stream, from)) => {
                // An IPv6 socket shows an IPv4 caller as ::ffff:10.0.0.1, by which nobody would search a log.
                let info = ConnectionInfo::from(from.ip().to_canonical());
                return Incoming { io: Box::new(without_delay(stream)), info };
            }
            Err(error) if concerns_one_connection(&error) => {}
            Err(error) => {
                tracing::warn!(%error, "failed to accept a connection; retrying");
                tokio::time::sleep(EXHAUSTED_PAUSE).await;
            }
        }
    }
}

/// Returns whether an accept error leaves the next attempt unaffected, as when a client disconnects before it is
/// accepted.
fn concerns_one_connection(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset | io::ErrorKind::Interrupted
    )
}
