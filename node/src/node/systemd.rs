//! Notifies the service manager of this process's state, using systemd's protocol, `sd_notify(3)`.
//!
//! ```text
//! READY=1       the state is loaded and the ports are open; only now does the manager start its watchdog
//! WATCHDOG=1    sent twice per WatchdogSec interval, as long as the Raft core responds
//! STOPPING=1    the process was told to stop, and is draining
//! ```
//!
//! Each notification is one datagram to the socket in NOTIFY_SOCKET. If that variable isn't set, nothing is sent.
//!
//! Invariants
//! * Sending never blocks. If the socket's buffer is full, the datagram is dropped.
//!
//! Not here: readiness for clients (`status/health.rs`). A node sends `READY=1` even if it can't reach a quorum.

use std::{
    env, io,
    os::{
        linux::net::SocketAddrExt as _,
        unix::net::{SocketAddr, UnixDatagram},
    },
    time::Duration,
};

use futures_util::future::BoxFuture;
use tokio::time::{interval, timeout};

/// The service manager that started this process, if there is one.
pub struct ServiceManager {
    socket: Option<UnixDatagram>,
    /// The manager kills a process that hasn't notified it for this long.
    watchdog: Option<Duration>,
}

impl ServiceManager {
    /// Reads the socket and the watchdog's interval from the environment.
    pub fn from_environment() -> Self {
        let mut socket = None;
        if let Ok(name) = env::var("NOTIFY_SOCKET") {
            match connect(&name) {
                Ok(connected) => socket = Some(connected),
                Err(error) => tracing::warn!(name, %error, "failed to open the service manager's socket"),
            }
        }

        let number = |name| env::var(name).ok()?.parse::<u64>().ok();
        let is_for_us = number("WATCHDOG_PID").is_none_or(|pid| pid == u64::from(std::process::id()));
        let watchdog = match number("WATCHDOG_USEC") {
            Some(micros) if is_for_us && micros > 0 => Some(Duration::from_micros(micros)),
            _ => None,
        };
        Self { socket, watchdog }
    }

    pub fn notify(&self, state: &str) {
        if let Some(socket) = &self.socket {
            // A failure is ignored, because the node must go on even if the manager doesn't read.
            let _ = socket.send(state.as_bytes());
        }
    }

    /// Resets the watchdog for as long as `proof` completes in time. Returns at once if there is no watchdog.
    pub async fn keep_watchdog(&self, proof: impl Fn() -> BoxFuture<'static, ()>) {
        let Some(watchdog) = self.watchdog else { return };
        let mut ticks = interval(watchdog / 2);
        loop {
            ticks.tick().await;
            match timeout(watchdog / 2, proof()).await {
                Ok(()) => self.notify("WATCHDOG=1"),
                Err(_) => {
                    tracing::error!("the Raft core did not respond in time: not resetting the watchdog")
                }
            }
        }
    }
}

/// Connects to the socket `name`, which is a path, or `@` followed by the name of an abstract socket.
fn connect(name: &str) -> io::Result<UnixDatagram> {
    let address = match name.strip_prefix('@') {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(name)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.connect_addr(&address)?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    fn manager(name: &str, watchdog: Duration) -> (UnixDatagram, ServiceManager) {
        let name = format!("jangbu-{name}-{}", std::process::id());
        let address = SocketAddr::from_abstract_name(&name).unwrap();
        let hears = UnixDatagram::bind_addr(&address).unwrap();
        hears.set_nonblocking(true).unwrap();
        (hears, ServiceManager { socket: Some(connect(&format!("@{name}")).unwrap()), watchdog: Some(watchdog) })
    }

    fn heard(socket: &UnixDatagram) -> Vec<String> {
        let next = || {
            let mut bytes = [0; 64];
            let count = socket.recv(&mut bytes).ok()?;
            Some(String::from_utf8_lossy(&bytes[..count]).into_owned())
        };
        std::iter::from_fn(next).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn the_watchdog_is_notified_twice_an_interval_while_the_core_responds() {
        let (hears, manager) = manager("alive", Duration::from_secs(10));
        let told = manager.keep_watchdog(|| async {}.boxed());
        assert!(timeout(Duration::from_secs(21), told).await.is_err(), "it never ends");
        assert_eq!(heard(&hears), vec!["WATCHDOG=1"; 5]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_watchdog_is_not_notified_while_the_core_hangs() {
        let (hears, manager) = manager("hung", Duration::from_secs(10));
        let told = manager.keep_watchdog(|| std::future::pending().boxed());
        assert!(timeout(Duration::from_secs(50), told).await.is_err());
        assert_eq!(heard(&hears), Vec::<String>::new());
    }

    #[test]
    fn a_manager_that_does_not_read_blocks_nothing() {
        let (_hears_nothing, manager) = manager("deaf", Duration::from_secs(10));
        for _ in 0..10_000 {
            manager.notify("WATCHDOG=1");
        }
    }
}
