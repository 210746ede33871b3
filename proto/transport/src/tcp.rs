//! The operating system's TCP.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use futures_util::{StreamExt, future::BoxFuture, stream, stream::FuturesUnordered};
use tokio::{
    net::{TcpListener, TcpSocket, TcpStream, lookup_host},
    time::timeout,
};

use crate::{ConnectionInfo, Incoming, Io, Listener, Transport};

/// The number of connections that may wait to be accepted. Linux reduces it to net.core.somaxconn.
const BACKLOG: u32 = 1_024;

/// The pause after an accept error for lack of file descriptors or memory: long enough not to spin, short enough to
/// recover soon.
const EXHAUSTED_PAUSE: Duration = Duration::from_millis(100);

/// The time within which all addresses of a name are tried. It leaves the last address half of the default
/// `connect_timeout`. With two addresses, the second follows after the 250 ms that RFC 8305 recommends.
const ALL_ADDRESSES_WITHIN: Duration = Duration::from_millis(500);

/// The transport over the operating system's TCP, in plain text.
#[derive(Debug, Clone, Copy, Default)]
pub struct TcpTransport;

impl Transport for TcpTransport {
    fn listen(&self, address: String) -> BoxFuture<'static, io::Result<Listener>> {
        Box::pin(async move {
            let listener = bind(&address).await?;
            let address = listener.local_addr()?.to_string();
            let incoming = stream::unfold(listener, |listener| async move {
                let incoming = accept(&listener).await;
                Some((incoming, listener))
            });
            Ok(Listener { address, incoming: incoming.boxed() })
        })
    }

    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Io>> {
        Box::pin(async move {
            let addresses: Vec<SocketAddr> = lookup_host(address).await?.collect();
            Ok(Box::new(connect_to_any(&addresses).await?) as Io)
        })
    }
}

/// Connects to whichever address of `host` accepts first. The caller must limit the time.
pub async fn connect_tcp(host: &str, port: u16) -> io::Result<TcpStream> {
    let addresses: Vec<SocketAddr> = lookup_host((host, port)).await?.collect();
    connect_to_any(&addresses).await
}

/// Returns the first connection that one of the addresses accepts, or else the last error.
///
/// The next address is tried when an attempt has failed, or has been silent for a moment. The silent attempt goes on
/// meanwhile, because its address may only be far away ("Happy Eyeballs", RFC 8305).
async fn connect_to_any(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let head_start = ALL_ADDRESSES_WITHIN / addresses.len().max(1) as u32;
    let mut last_error = io::Error::new(io::ErrorKind::InvalidInput, "the address names no host");
    let mut untried = addresses.iter().copied();
    let mut attempts = FuturesUnordered::new();
    loop {
        if let Some(address) = untried.next() {
            attempts.push(TcpStream::connect(address));
        }
        match timeout(head_start, attempts.next()).await {
            Ok(Some(Ok(stream))) => return Ok(without_delay(stream)),
            Ok(Some(Err(error))) => last_error = error,
            Ok(None) => return Err(last_error),
            Err(_still_silent) => {}
        }
    }
}

/// Returns whether only this machine can reach an address (host:port).
pub fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Resolves `address`, and listens on the first result that can be bound. Returns the last error if none can.
async fn bind(address: &str) -> io::Result<TcpListener> {
    let mut failure = io::Error::new(io::ErrorKind::InvalidInput, "the address names no host");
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
                tracing::warn!(%error, "can't accept connections; trying again");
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

fn without_delay(stream: TcpStream) -> TcpStream {
    // Small messages must not wait for the acknowledgement of the one before (Nagle). If this fails, the socket is
    // dead, and the next read reports that.
    let _ = stream.set_nodelay(true);
    stream
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    /// Returns a socket that refuses connections, because it doesn't listen.
    fn bound_socket() -> TcpSocket {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        socket
    }

    #[tokio::test]
    async fn a_working_address_is_reached_after_silent_and_refusing_ones() {
        // Linux drops the packets for a listener whose backlog is full, as a firewall does.
        let silent = bound_socket().listen(0).unwrap();
        let _in_backlog = TcpStream::connect(silent.local_addr().unwrap()).await.unwrap();
        let refusing = bound_socket();
        let working = TcpListener::bind("127.0.0.1:0").await.unwrap();

        let addresses = [silent.local_addr(), refusing.local_addr(), silent.local_addr(), working.local_addr()];
        let connected = timeout(Duration::from_secs(30), connect_to_any(&addresses.map(Result::unwrap))).await;
        assert_eq!(connected.unwrap().unwrap().peer_addr().unwrap(), working.local_addr().unwrap());
    }

    #[tokio::test]
    async fn the_refusal_is_returned_if_all_addresses_refuse() {
        let refusing = bound_socket();
        let error = connect_to_any(&[refusing.local_addr().unwrap(); 2]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
    }
}
