//! Resolves host names through a cache, so that a slow or failed DNS server doesn't prevent connections.
//!
//! Each use of a name starts a lookup, unless one is running already. The caller waits briefly for it, and otherwise
//! continues with the name's last addresses. Only a name without any known address makes the caller wait longer.
//!
//! Invariants
//! * A lookup outlives the caller that started it, so the next caller benefits from a late response.
//! * A failed lookup never removes addresses.

use std::{
    collections::BTreeMap,
    io,
    net::{SocketAddr, ToSocketAddrs as _},
    sync::{Mutex, PoisonError},
    thread,
    time::{Duration, Instant},
};

use tokio::{sync::watch, time::timeout};

/// How long after its start a lookup is awaited if older addresses are known. A healthy DNS server responds sooner, so
/// the first connection after a name has moved goes to the new address.
const REFRESH_WAIT: Duration = Duration::from_millis(50);

/// A lookup that takes longer than this is logged.
const SLOW_LOOKUP: Duration = Duration::from_secs(1);

/// The most names in the cache. Beyond that, the name that was used least recently is removed.
const NAMES_MAX: usize = 1_024;

/// The cache of this process, in front of the operating system's resolver.
pub(crate) static SYSTEM: Resolver = Resolver::new(|address| Ok(address.to_socket_addrs()?.collect()));

/// A function that resolves an address (host:port), and may block.
type LookUp = fn(&str) -> io::Result<Vec<SocketAddr>>;

pub(crate) struct Resolver {
    look_up: LookUp,
    names: Mutex<BTreeMap<String, watch::Sender<Name>>>,
}

/// What is known about one name.
#[derive(Default)]
struct Name {
    /// The result of the last successful lookup.
    addresses: Vec<SocketAddr>,
    /// Why the last lookup was unsatisfactory, if it failed or was slow.
    problem: Option<String>,
    /// When the newest lookup began.
    began_at: Option<Instant>,
    is_running: bool,
}

impl Resolver {
    const fn new(look_up: LookUp) -> Self {
        Self { look_up, names: Mutex::new(BTreeMap::new()) }
    }

    /// Returns the IP addresses of `address` (host:port). Blocks on the DNS server if the name was never resolved.
    pub(crate) async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(literal) = address.parse() {
            return Ok(vec![literal]);
        }
        let mut name = self.refresh(address)?;
        let is_known = !name.borrow().addresses.is_empty();
        let running_for = name.borrow().began_at.map_or(Duration::ZERO, |at| at.elapsed());

        // Only the end of a lookup notifies the receivers.
        if is_known {
            let _ = timeout(REFRESH_WAIT.saturating_sub(running_for), name.changed()).await;
        } else {
            let _ = name.changed().await;
        }

        let name = name.borrow();
        if name.addresses.is_empty() {
            return Err(io::Error::other(
                name.problem.as_deref().unwrap_or("the hostname didn't resolve to any address"),
            ));
        }
        Ok(name.addresses.clone())
    }

    /// Starts a lookup unless one is running, and returns a receiver that is notified when the lookup ends.
    fn refresh(&self, address: &str) -> io::Result<watch::Receiver<Name>> {
        let mut names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        if names.len() >= NAMES_MAX && !names.contains_key(address) {
            let oldest = names.values().map(|name| name.borrow().began_at).min();
            names.retain(|_, name| Some(name.borrow().began_at) != oldest);
        }
        let sender = names.entry(address.to_owned()).or_default();
        let receiver = sender.subscribe();

        let mut started = Ok(());
        sender.send_if_modified(|name| {
            if !name.is_running {
                started = self.spawn_lookup(address.to_owned(), sender.clone());
                name.is_running = started.is_ok();
                name.began_at = Some(Instant::now());
            }
            false
        });
        started.map(|()| receiver)
    }

    /// Runs a lookup on a thread of its own. On tokio's blocking pool, a slow lookup would delay the process's exit.
    fn spawn_lookup(&self, address: String, name: watch::Sender<Name>) -> io::Result<()> {
        let look_up = self.look_up;
        let run = move || {
            let began_at = Instant::now();
            let result = look_up(&address);
            name.send_modify(|name| name.finish_lookup(&address, result, began_at.elapsed()));
        };
        thread::Builder::new().name("dns-lookup".into()).spawn(run).map(drop)
    }
}

impl Name {
    /// Stores the result of a lookup. Logs the first of consecutive lookups that fail or are slow.
    fn finish_lookup(&mut self, address: &str, result: io::Result<Vec<SocketAddr>>, took: Duration) {
        let problem = match result {
            Ok(addresses) => {
                self.addresses = addresses;
                (took > SLOW_LOOKUP).then(|| format!("the lookup took {took:.1?}"))
            }
            Err(error) => Some(error.to_string()),
        };
        if problem.is_some() && self.problem.is_none() {
            tracing::warn!(address, problem, known = ?self.addresses, "a DNS lookup failed or was slow");
        }
        self.problem = problem;
        self.is_running = false;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use futures_util::FutureExt as _;

    use super::*;

    type Response = io::Result<Vec<SocketAddr>>;

    /// Each lookup blocks until the test sends its response.
    static RESPONSES: Mutex<Option<mpsc::Receiver<Response>>> = Mutex::new(None);

    const NAME: &str = "n1.test:7401";

    async fn finish_lookup(resolver: &Resolver, server: &mpsc::Sender<Response>, response: Response) {
        let mut name = resolver.refresh(NAME).unwrap();
        server.send(response).unwrap();
        name.changed().await.unwrap();
    }

    #[tokio::test]
    async fn addresses_survive_a_silent_and_a_failing_server_and_follow_a_move() {
        let (server, responses) = mpsc::channel();
        *RESPONSES.lock().unwrap() = Some(responses);
        let resolver =
            Resolver::new(|_| RESPONSES.lock().unwrap().as_ref().unwrap().recv().map_err(io::Error::other)?);
        let old = vec![SocketAddr::from(([10, 0, 0, 1], 7401))];
        let new = vec![SocketAddr::from(([10, 0, 0, 2], 7401))];

        assert!(resolver.resolve(NAME).now_or_never().is_none(), "the first caller gives up");
        finish_lookup(&resolver, &server, Ok(old.clone())).await;
        assert_eq!(resolver.resolve(NAME).await.unwrap(), old, "the server is silent");

        finish_lookup(&resolver, &server, Err(io::Error::other("SERVFAIL"))).await;
        assert_eq!(resolver.resolve(NAME).await.unwrap(), old);

        finish_lookup(&resolver, &server, Ok(new.clone())).await;
        assert_eq!(resolver.resolve(NAME).await.unwrap(), new);
    }

    #[tokio::test]
    async fn a_name_that_was_never_resolved_returns_the_error_of_its_lookup() {
        let resolver = Resolver::new(|_| Err(io::Error::other("no such host")));
        assert_eq!(resolver.resolve(NAME).await.unwrap_err().to_string(), "no such host");
    }
}
