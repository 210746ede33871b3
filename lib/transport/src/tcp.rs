//! The operating system's TCP.

#[cfg(feature = "server")]
mod listener;

use std::{
    io,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use futures_util::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use tokio::{
    net::{TcpStream, lookup_host},
    time::timeout,
};

use crate::{Io, Transport, resolver};

/// The time within which all addresses of a name are tried. A `connect_timeout` must be at least twice as long, so that
/// the last address has time for its handshake. The shortest one, between the nodes of one machine, is 250 ms.
pub const ALL_ADDRESSES_WITHIN: Duration = Duration::from_millis(120);

/// The transport over the operating system's TCP, in plain text.
#[derive(Debug, Clone, Copy, Default)]
pub struct TcpTransport;

impl Transport for TcpTransport {
    #[cfg(feature = "server")]
    fn listen(&self, address: String) -> BoxFuture<'static, io::Result<crate::Listener>> {
        Box::pin(listener::listen(address))
    }

    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Io>> {
        Box::pin(async move {
            let addresses: Vec<SocketAddr> = resolver::SYSTEM.resolve(&address).await?;
            Ok(Box::new(connect_to_any(&addresses).await?) as Io)
        })
    }

    fn resolve(&self, address: String) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
        Box::pin(async move { resolver::SYSTEM.resolve(&address).await })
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
    let mut last_error = io::Error::new(io::ErrorKind::InvalidInput, "the address didn't resolve to any host");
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

fn without_delay(stream: TcpStream) -> TcpStream {
    // Small messages must not wait for the acknowledgement of the one before (Nagle). If this fails, the socket is
    // dead, and the next read reports that.
    let _ = stream.set_nodelay(true);
    // By default, the kernel queues megabytes ahead of a ping, and the keepalive then closes a slow connection. This
    // limit doesn't apply to data in flight, so it doesn't reduce the throughput over long distances.
    #[cfg(target_os = "linux")]
    let _ = socket2::SockRef::from(&stream).set_tcp_notsent_lowat(crate::FRAME_BYTES_MAX);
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
