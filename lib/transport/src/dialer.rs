//! Opens the connections of one channel, without letting a short timeout prevent a slow handshake.
//!
//! The timeout must be short, so that callers leave a dead node quickly and notice its return. So an attempt that has
//! timed out is kept. The next call starts a new attempt alongside it, and uses whichever connects first.

use std::{
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures_util::future::{BoxFuture, Either, select};
use tokio::time::{Instant, timeout};

use crate::{Http2Settings, Io, Transport};

/// How long a slow attempt is continued. A node closes a connection whose handshake has taken 10 s.
const ATTEMPT_AGE_MAX: Duration = Duration::from_secs(8);

pub(crate) struct Dialer {
    transport: Arc<dyn Transport>,
    address: String,
    connect_timeout: Duration,
    lookup_timeout: Option<Duration>,
    /// The oldest attempt that has timed out. It makes progress only while a call waits for a connection.
    slow_attempt: Mutex<Option<Attempt>>,
}

struct Attempt {
    began_at: Instant,
    connecting: BoxFuture<'static, io::Result<Io>>,
}

impl Dialer {
    pub(crate) fn new(transport: Arc<dyn Transport>, address: &str, settings: &Http2Settings) -> Self {
        let Http2Settings { connect_timeout, lookup_timeout, .. } = *settings;
        Self { transport, address: address.to_owned(), connect_timeout, lookup_timeout, slow_attempt: Mutex::default() }
    }

    /// Returns a connection, or fails after the timeouts of the channel's settings.
    pub(crate) async fn connect(&self) -> io::Result<Io> {
        if let Some(limit) = self.lookup_timeout {
            let lookup = timeout(limit, self.transport.resolve(self.address.clone())).await;
            lookup.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "the DNS lookup timed out"))??;
        }

        let mut slow = self.slow_attempt().take().filter(|slow| slow.began_at.elapsed() < ATTEMPT_AGE_MAX);
        let mut fresh = Attempt { began_at: Instant::now(), connecting: self.transport.connect(self.address.clone()) };
        if let Ok(result) = timeout(self.connect_timeout, race(&mut slow, &mut fresh)).await {
            return result;
        }
        *self.slow_attempt() = Some(slow.unwrap_or(fresh));
        Err(io::Error::new(io::ErrorKind::TimedOut, "the connection attempt timed out"))
    }

    fn slow_attempt(&self) -> MutexGuard<'_, Option<Attempt>> {
        self.slow_attempt.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the result of the fresh attempt, unless the slow attempt succeeds first. Removes a slow attempt that fails.
async fn race(slow: &mut Option<Attempt>, fresh: &mut Attempt) -> io::Result<Io> {
    if let Some(earlier) = slow {
        match select(&mut earlier.connecting, &mut fresh.connecting).await {
            Either::Left((Ok(io), _)) => return Ok(io),
            Either::Left((Err(_), _)) => *slow = None,
            Either::Right((result, _)) => return result,
        }
    }
    fresh.connecting.as_mut().await
}

#[cfg(test)]
mod tests {
    use tokio::{io::duplex, time::sleep};

    use super::*;

    /// A network on which each handshake takes the next of these times, in milliseconds.
    struct Handshakes(Mutex<Vec<u64>>);

    impl Transport for Handshakes {
        fn connect(&self, _: String) -> BoxFuture<'static, io::Result<Io>> {
            let duration = Duration::from_millis(self.0.lock().unwrap().remove(0));
            Box::pin(async move {
                sleep(duration).await;
                Ok(Box::new(duplex(1).0) as Io)
            })
        }
    }

    /// Retries with a timeout of a second, and returns the milliseconds until a connection is open.
    async fn connected_after_ms(handshakes_ms: &[u64]) -> u128 {
        let network = Arc::new(Handshakes(Mutex::new(handshakes_ms.to_vec())));
        let dialer = Dialer::new(network, "n1:7400", &Http2Settings::default());
        let began_at = Instant::now();
        while dialer.connect().await.is_err() {}
        began_at.elapsed().as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn a_handshake_that_exceeds_the_timeout_serves_a_later_call() {
        assert_eq!(connected_after_ms(&[3_500; 4]).await, 3_500);
    }

    #[tokio::test(start_paused = true)]
    async fn a_lost_attempt_does_not_delay_the_next() {
        assert_eq!(connected_after_ms(&[3_600_000, 10]).await, 1_010);
    }
}
